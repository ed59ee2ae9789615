export type Values = Record<string, any>;
export interface Edit {
    op: 'set' | 'remove' | 'add' | 'discard' | 'increment';
    key: string;
    value?: any;
    initial?: any;
}
/** An error with the name of a code, such as `TooLarge` or `AuthFailed`. */
export declare class QuorateError extends Error {
    name: string;
    code: string;
    constructor(code: string, message: string);
}
export declare const EDITS_MAX = 64;
export declare const REQUEST_MAX_BYTES: number;
export declare const KEYS_MAX = 512;
/** Copies values into an object in which `__proto__` and `constructor` are ordinary keys. */
export declare const copy: (...sources: Values[]) => Values;
/** Returns JSON that is the same for equal values. */
export declare function canonical(value: any, depth?: number): string;
export declare const isSame: (one: any, other: any) => boolean;
/** Returns the bytes that edits count for in a request. */
export declare function sizeOfEdits(edits: Edit[]): number;
/** Checks the limits of a change that don't depend on the document. */
export declare function checkEdits(edits: Edit[]): void;
/** Returns the values after all edits, or as they were if one fails. */
export declare function applyIfPossible(values: Values, edits: Edit[]): Values;
/** Returns the values after the edits. Throws if they break a limit or certainly the schema. */
export declare function applyChecked(before: Values, edits: Edit[], schema?: any): Values;
