import { type Token } from './connection.mjs';
import { Flags } from './flags.mjs';
import { Settings } from './settings.mjs';
import { type Store } from './stores.mjs';
import { type Values } from './values.mjs';
export type { Conflict, Problem } from './machine.mjs';
export type { SettingsStatus } from './settings.mjs';
export { indexedDbStore, type KeyValueStorage, memoryStore, type Store, storageStore } from './stores.mjs';
export { type Edit, QuorateError } from './values.mjs';
export type { Flags, Settings };
export interface ClientOptions {
    /** A JWT, or a function that returns a fresh one whenever the last one is refused. */
    token?: Token;
    /** By default IndexedDB, or memory where there is none. */
    store?: Store;
}
export interface SettingsOptions {
    /** By default the subject of the JWT, or else `default`. Name it to start without a token. */
    user?: string;
    /** The values of keys for which the user has chosen none. They are not uploaded. */
    defaults?: Values;
    /** Keys that stay on this device. */
    local?: string[];
}
export interface FlagsOptions {
    /** Whose cached values to use; as for settings. */
    user?: string;
    /** What targeting rules know about the user or device. */
    context?: Values;
    /** Time between two requests; 60 s by default. */
    refreshMs?: number;
}
/** The way to a cluster. It pauses by itself while its page is hidden. */
export declare class Client {
    #private;
    constructor(urls: string | string[], { token, store }?: ClientOptions);
    /** Opens the settings of this app's user. Doesn't wait for the cluster. */
    settings(app: string, { user, defaults, local }?: SettingsOptions): Promise<Settings>;
    /** Opens a flag set, with the stored values if there are some. Doesn't wait for the cluster. */
    flags(set: string, { user, context, refreshMs }?: FlagsOptions): Promise<Flags>;
    /** Stops all requests until `resume`, for an app in the background. */
    pause(): void;
    resume(): void;
    /** Closes all settings and flags of this client. */
    close(): void;
}
/** Returns a client for the listeners for devices at these URLs. It makes no request yet. */
export declare const connect: (urls: string | string[], options?: ClientOptions) => Client;
