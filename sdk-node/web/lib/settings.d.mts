import { type Connection } from './connection.mjs';
import { type Conflict, type Problem, type Run } from './machine.mjs';
import type { Store } from './stores.mjs';
import { type Edit, type Values } from './values.mjs';
export interface SettingsStatus {
    /** Number of changes that the cluster hasn't confirmed. */
    pending: number;
    online: boolean;
    lastSync: Date | null;
    /** Why the last request has failed. The device tries again by itself. */
    problem: Problem | null;
}
/** Reads use no I/O. A write is visible at once, and is in the store when its promise resolves. */
export declare class Settings {
    #private;
    readonly user: string;
    private constructor();
    /** Use `client.settings`. */
    static open(connection: Connection, store: Store, app: string, user: string, run: Run): Promise<Settings>;
    /** The value of a key, its default, or `undefined`. Don't change it in place. */
    get(key: string): any;
    /** All values. It is the same object until one of them changes. */
    get values(): Readonly<Values>;
    set(key: string, value: unknown): Promise<void>;
    /** Removes a key, so that its default counts again. */
    remove(key: string): Promise<void>;
    /** Adds an element to a list, unless the list has it. Never conflicts. */
    add(key: string, value: unknown): Promise<void>;
    /** Removes an element from a list. Never conflicts. */
    discard(key: string, value: unknown): Promise<void>;
    /** Adds to a whole number. Never conflicts. */
    increment(key: string, value?: number): Promise<void>;
    /** Makes edits that are applied together or not at all. Throws at once if they are invalid. */
    update(given: Edit[]): Promise<void>;
    /** Waits until the cluster has all changes, and this device has the cluster's values. */
    flush({ timeoutMs }?: {
        timeoutMs?: number | undefined;
    }): Promise<void>;
    get status(): SettingsStatus;
    /** Calls a function whenever values or status may have changed. Returns how to end that. */
    subscribe: (listener: () => void) => () => void;
    /** The keys whose values have changed, by this device or another, from now on. */
    get changes(): AsyncIterableIterator<string[]>;
    /** The status, and then each other one. */
    get statuses(): AsyncIterableIterator<SettingsStatus>;
    /** Edits that have lost. The store keeps each conflict until one reader has got it. */
    get conflicts(): AsyncIterableIterator<Conflict>;
    /** Dropped changes, and what has happened to the store; kept like conflicts. */
    get problems(): AsyncIterableIterator<Problem>;
    /** Stops synchronising, and ends all streams. Unsent changes stay in the store. */
    close(): void;
}
