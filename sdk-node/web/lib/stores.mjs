// Where the state of a device is kept: IndexedDB, a key-value storage, or memory.
// Absent: what the stored text means.
/** A store for one process, such as a React Native app. */
export function storageStore(storage) {
    let last = Promise.resolve();
    return {
        update(name, change) {
            const done = last.then(async () => {
                const stored = await storage.getItem(`quorate:${name}`);
                const text = change(stored);
                if (text !== null && text !== stored)
                    await storage.setItem(`quorate:${name}`, text);
            });
            last = done.catch(() => { });
            return done;
        },
    };
}
/** A store that ends with the page. */
export function memoryStore() {
    const texts = new Map();
    return storageStore({ getItem: (key) => texts.get(key) ?? null, setItem: texts.set.bind(texts) });
}
/** The store of browsers, which all tabs of an origin share. */
export function indexedDbStore() {
    let database;
    const open = () => new Promise((resolve, reject) => {
        const request = indexedDB.open('quorate', 1);
        request.onupgradeneeded = () => request.result.createObjectStore('texts');
        request.onsuccess = () => resolve(request.result);
        request.onerror = () => reject(request.error);
    });
    const update = (opened, ...[name, change]) => new Promise((resolve, reject) => {
        const transaction = opened.transaction('texts', 'readwrite', { durability: 'strict' });
        transaction.oncomplete = () => resolve();
        transaction.onabort = () => reject(transaction.error);
        const texts = transaction.objectStore('texts');
        const request = texts.get(name);
        request.onsuccess = () => {
            try {
                const stored = request.result ?? null;
                const text = change(stored);
                if (text !== null && text !== stored)
                    texts.put(text, name);
            }
            catch (error) {
                reject(error);
            }
        };
    });
    return {
        async update(name, change) {
            try {
                database ??= open();
                await update(await database, name, change);
            }
            catch (error) {
                // Browsers close the database when its data are cleared.
                if (error instanceof DOMException)
                    database = undefined;
                throw error;
            }
        },
    };
}
