/** Keeps texts by name. */
export interface Store {
    /** Replaces a text by what `change` returns for it. No other update may come between the two. */
    update(name: string, change: (stored: string | null) => string | null): Promise<void>;
}
/** The part of React Native's AsyncStorage that a store needs. */
export interface KeyValueStorage {
    getItem(key: string): string | null | Promise<string | null>;
    setItem(key: string, value: string): unknown;
}
/** A store for one process, such as a React Native app. */
export declare function storageStore(storage: KeyValueStorage): Store;
/** A store that ends with the page. */
export declare function memoryStore(): Store;
/** The store of browsers, which all tabs of an origin share. */
export declare function indexedDbStore(): Store;
