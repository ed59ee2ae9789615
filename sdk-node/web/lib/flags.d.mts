import { type Connection } from './connection.mjs';
import type { Store } from './stores.mjs';
import { type Values } from './values.mjs';
/** Evaluation never fails: if a flag is missing or of another type, the fallback counts. */
export declare class Flags {
    #private;
    /** Where the values come from, and why the last request has failed. */
    status: {
        source: 'default' | 'cache' | 'live';
        problem: string;
    };
    private constructor();
    /** Use `client.flags`. */
    static open(connection: Connection, store: Store, set: string, user: string, context: Values, everyMs: number): Promise<Flags>;
    /** Asks the cluster now. A failure is in the status, and the values stay. */
    refresh(): Promise<void>;
    /** Replaces what targeting rules know about the user or device, and asks the cluster. */
    setContext(context: Values): Promise<void>;
    /** The value of a flag, if it has the type of the fallback. */
    get<T>(name: string, fallback: T): T;
    /** Calls a function after each request. Returns how to end that. */
    subscribe: (listener: () => void) => () => void;
}
