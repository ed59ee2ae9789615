export type Token = string | (() => string | Promise<string>);
/** Calls listeners. Streams and waits are made of it. */
export declare class Signal {
    #private;
    subscribe(listener: () => void): () => void;
    notify(): void;
    /** Waits for the next notification, at most this long. */
    wait(timeoutMs?: number): Promise<void>;
}
/** The nodes of a cluster, of which one is used until it fails. */
export declare class Connection {
    #private;
    /** Notified when requests should start again or stop. */
    readonly activity: Signal;
    isPaused: boolean;
    isClosed: boolean;
    readonly urls: string[];
    constructor(urls: string[], token?: Token);
    token(): Promise<string | undefined>;
    /** Sends a request, and once more with a fresh token if the known one is refused. */
    post(path: string, body: object, abort?: AbortController, waitMs?: number): Promise<any>;
}
