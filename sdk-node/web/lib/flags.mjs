// Feature flags that a node evaluates (OFREP). The last values are kept for starts without a
// network. Absent: the rules, which a page never gets.
import { Signal } from './connection.mjs';
import { canonical, copy } from './values.mjs';
/** Evaluation never fails: if a flag is missing or of another type, the fallback counts. */
export class Flags {
    /** Where the values come from, and why the last request has failed. */
    status = { source: 'default', problem: '' };
    #connection;
    #store;
    #set;
    #user;
    #context = {};
    #values = copy();
    #changed = new Signal();
    constructor(connection, store, set, user) {
        this.#connection = connection;
        this.#store = store;
        this.#set = set;
        this.#user = user;
    }
    /** Use `client.flags`. */
    static async open(connection, store, set, user, context, everyMs) {
        const flags = new Flags(connection, store, set, user);
        await flags.#load(context);
        flags.#follow(everyMs);
        return flags;
    }
    async #follow(everyMs) {
        while (!this.#connection.isClosed) {
            if (!this.#connection.isPaused)
                await this.refresh();
            if (!this.#connection.isClosed)
                await this.#connection.activity.wait(everyMs);
        }
    }
    /** Changes the context, and uses the stored values if they are for that one. */
    async #load(context) {
        this.#context = JSON.parse(JSON.stringify(context));
        this.#values = copy();
        this.status = { source: 'default', problem: '' };
        const loaded = this.#store.update(`flags:${this.#set}:${this.#user}`, (stored) => {
            const cached = JSON.parse(stored ?? '{}');
            if (cached.context === canonical(this.#context)) {
                this.#values = copy(cached.values);
                this.status = { source: 'cache', problem: '' };
            }
            return stored;
        });
        // The next response replaces a damaged cache.
        await loaded.catch(() => { });
    }
    /** Asks the cluster now. A failure is in the status, and the values stay. */
    async refresh() {
        const context = this.#context;
        try {
            const answer = await this.#connection.post(`/flags/${this.#set}/ofrep/v1/evaluate/flags`, { context });
            if (context !== this.#context)
                return;
            this.#values = copy(Object.fromEntries(answer.flags.map(({ key, value }) => [key, value])));
            this.status = { source: 'live', problem: '' };
            const text = JSON.stringify({ context: canonical(context), values: this.#values });
            await this.#store.update(`flags:${this.#set}:${this.#user}`, () => text);
        }
        catch (error) {
            this.status = { ...this.status, problem: error.message };
        }
        this.#changed.notify();
    }
    /** Replaces what targeting rules know about the user or device, and asks the cluster. */
    async setContext(context) {
        await this.#load(context);
        await this.refresh();
    }
    /** The value of a flag, if it has the type of the fallback. */
    get(name, fallback) {
        const value = this.#values[name];
        return value !== undefined && typeof value === typeof fallback ? value : fallback;
    }
    /** Calls a function after each request. Returns how to end that. */
    subscribe = (listener) => this.#changed.subscribe(listener);
}
