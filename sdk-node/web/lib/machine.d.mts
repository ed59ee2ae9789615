import { type Edit, type Values } from './values.mjs';
/** The time of day, and a clock that never jumps but may stand still while the device sleeps. */
export interface Now {
    wall: number;
    steady: number;
}
/** An edit of this device that has lost. A value is missing if the key was removed. */
export interface Conflict {
    key: string;
    mine?: any;
    theirs?: any;
}
export interface Problem {
    /** The name of an error code. */
    code: string;
    message: string;
    /** The edits that were dropped, if any. */
    edits: Edit[];
}
interface Pending {
    device: string;
    run: string;
    made: Now;
    change: {
        number: number;
        base: string;
        checked: string;
        time_ms?: number;
        edits: Edit[];
    };
}
interface Contact {
    cluster: string;
    timeMs: number;
    at: Now;
}
export declare const emptyState: () => {
    format: number;
    device: string;
    lastNumber: number;
    cluster: string;
    version: string;
    erasedAt: string;
    values: Values;
    /** The keys whose confirmed values this store has made, with the low half of the run's id. */
    authored: Record<string, number>;
    local: Values;
    outbox: Pending[];
    schemaVersion: string;
    schema: any;
    contact: Contact | null;
    conflicts: Conflict[];
    problems: Problem[];
};
export type State = ReturnType<typeof emptyState>;
export declare function report(state: State, code: string, message: string, edits?: Edit[]): void;
/** One load of a page, or one start of an app. */
export declare class Run {
    #private;
    readonly id: string;
    readonly defaults: Values;
    readonly localKeys: string[];
    contact: Contact | null;
    constructor(defaults: Values, localKeys: string[]);
    /** Returns the values that the app sees. */
    values(state: State): Values;
    /** Makes one atomic change, or throws and leaves the state as it was. */
    edit(state: State, all: Edit[], now: Now): void;
    /** Returns the next request, with the oldest changes that belong to one run and fit. */
    request(state: State, now: Now): {
        device: string;
        run: string;
        cluster: string;
        version: string;
        schema_version: string;
        changes: {
            number: number;
            base: string;
            checked: string;
            time_ms?: number;
            edits: Edit[];
            age_ms: number;
        }[];
    };
    /** Takes in a response. One that is older than the state changes nothing. */
    receive(state: State, response: any, now: Now): void;
}
export {};
