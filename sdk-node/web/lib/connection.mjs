// Requests to the nodes with the app's token, and waiting for events. Absent: what is requested.
import { QuorateError } from './values.mjs';
const RESPONSE_TIMEOUT_MS = 20_000;
/** Calls listeners. Streams and waits are made of it. */
export class Signal {
    #listeners = new Set();
    subscribe(listener) {
        this.#listeners.add(listener);
        return () => this.#listeners.delete(listener);
    }
    notify() {
        for (const listener of [...this.#listeners])
            listener();
    }
    /** Waits for the next notification, at most this long. */
    wait(timeoutMs = 2 ** 31 - 1) {
        return new Promise((resolve) => {
            const end = () => {
                clearTimeout(timer);
                unsubscribe();
                resolve();
            };
            const timer = setTimeout(end, timeoutMs);
            const unsubscribe = this.subscribe(end);
        });
    }
}
/** The nodes of a cluster, of which one is used until it fails. */
export class Connection {
    /** Notified when requests should start again or stop. */
    activity = new Signal();
    isPaused = false;
    isClosed = false;
    urls;
    #next;
    #source;
    #token;
    constructor(urls, token) {
        this.urls = urls.map((url) => url.replace(/\/$/, ''));
        this.#next = Math.floor(Math.random() * urls.length);
        this.#source = token;
    }
    async token() {
        try {
            this.#token ??= typeof this.#source === 'function' ? await this.#source() : this.#source;
            return this.#token;
        }
        catch (error) {
            throw new QuorateError('AuthFailed', `the app's function for tokens failed: ${error}`);
        }
    }
    /** Sends a request, and once more with a fresh token if the known one is refused. */
    async post(path, body, abort = new AbortController(), waitMs = 0) {
        const hadToken = this.#token !== undefined;
        const timer = setTimeout(() => abort.abort('timeout'), RESPONSE_TIMEOUT_MS + waitMs);
        try {
            return await this.#send(path, body, abort.signal).catch((error) => {
                if (hadToken && error.code === 'AuthFailed')
                    return this.#send(path, body, abort.signal);
                throw error;
            });
        }
        finally {
            clearTimeout(timer);
        }
    }
    async #send(path, body, signal) {
        const token = await this.token();
        const used = this.#next;
        const url = this.urls[used % this.urls.length];
        const headers = { 'content-type': 'application/json', ...(token && { authorization: `Bearer ${token}` }) };
        let status = 0;
        let answer;
        try {
            const response = await fetch(url + path, { method: 'POST', headers, body: JSON.stringify(body), signal });
            status = response.status;
            answer = await response.json();
            if (response.ok)
                return answer;
        }
        catch {
            // The status says enough.
        }
        if (status === 401 || status === 403)
            this.#token = undefined;
        if ((status === 0 || status >= 500) && signal.reason !== 'edit')
            this.#next = used + 1;
        const code = { 401: 'AuthFailed', 403: 'NoAuth', 429: 'Throttled' }[status] ?? 'ConnectionLoss';
        const detail = answer?.error?.detail ?? answer?.errorDetails;
        const text = detail ?? `${url}: ${status ? `status ${status}` : 'no connection'}`;
        throw new QuorateError(answer?.error?.code ?? code, text);
    }
}
