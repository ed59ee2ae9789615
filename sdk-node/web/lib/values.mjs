// What an edit does to the values on a device, and the limits that a device checks before it sends
// one. Absent: most of JSON Schema, which the node checks.
/** An error with the name of a code, such as `TooLarge` or `AuthFailed`. */
export class QuorateError extends Error {
    name = 'QuorateError';
    code;
    constructor(code, message) {
        super(message);
        this.code = code;
    }
}
export const EDITS_MAX = 64;
export const REQUEST_MAX_BYTES = 96 * 1024;
export const KEYS_MAX = 512;
const KEY_MAX_BYTES = 128;
const VALUE_MAX_BYTES = 8 * 1024;
const DOCUMENT_MAX_BYTES = 64 * 1024;
const DEPTH_MAX = 32;
/** Copies values into an object in which `__proto__` and `constructor` are ordinary keys. */
export const copy = (...sources) => Object.assign(Object.create(null), ...sources);
/** Returns the length in UTF-8. Half of a surrogate pair has none, and no node would accept it. */
function bytes(text) {
    try {
        return encodeURIComponent(text).replace(/%../g, '.').length;
    }
    catch {
        throw new QuorateError('BadArguments', 'a text has half of a surrogate pair');
    }
}
/** Returns JSON that is the same for equal values. */
export function canonical(value, depth = 0) {
    if (value === null || typeof value !== 'object') {
        if (typeof value === 'string')
            bytes(value);
        return JSON.stringify(value);
    }
    if (depth >= DEPTH_MAX)
        throw new QuorateError('TooLarge', `a value has over ${DEPTH_MAX} levels`);
    const inner = (item) => canonical(item, depth + 1);
    if (Array.isArray(value))
        return `[${value.map(inner)}]`;
    const keys = Object.keys(value).sort();
    return `{${keys.map((key) => `${inner(key)}:${inner(value[key])}`)}}`;
}
export const isSame = (one, other) => canonical(one) === canonical(other);
const size = (value) => (value === undefined ? 0 : bytes(canonical(value)));
/** Returns the bytes that edits count for in a request. */
export function sizeOfEdits(edits) {
    const sizeOf = ({ key, value, initial }) => bytes(key) + size(value ?? null) + size(initial);
    return edits.reduce((sum, edit) => sum + sizeOf(edit), 0);
}
function checkValue(key, value) {
    if (size(value) <= VALUE_MAX_BYTES)
        return;
    const text = `the value of "${key}" has ${size(value)} bytes, limit ${VALUE_MAX_BYTES}`;
    throw new QuorateError('TooLarge', text);
}
/** Checks the limits of a change that don't depend on the document. */
export function checkEdits(edits) {
    for (const { op, key, value, initial } of edits) {
        if (typeof key !== 'string' || key === '' || bytes(key) > KEY_MAX_BYTES) {
            throw new QuorateError('BadArguments', `a key is text of 1 to ${KEY_MAX_BYTES} bytes`);
        }
        if (op !== 'remove' && value === undefined) {
            throw new QuorateError('BadArguments', `the value of "${key}" is missing`);
        }
        checkValue(key, value);
        checkValue(key, initial);
    }
    if (edits.length > EDITS_MAX || sizeOfEdits(edits) > REQUEST_MAX_BYTES) {
        const text = `a group has up to ${EDITS_MAX} edits and ${REQUEST_MAX_BYTES} bytes; split it`;
        throw new QuorateError('TooLarge', text);
    }
}
function edited(present, { op, key, value }) {
    const wrong = (expected) => new QuorateError('BadArguments', `"${key}" needs ${expected}`);
    if (op === 'set')
        return value;
    if (op === 'remove')
        return undefined;
    if (op === 'increment') {
        const start = present === undefined ? 0 : present;
        if (!Number.isInteger(start) || !Number.isInteger(value))
            throw wrong('whole numbers');
        if (Number.isSafeInteger(start + value))
            return start + value;
        throw new QuorateError('LimitExceeded', `"${key}" would be beyond ${Number.MAX_SAFE_INTEGER}`);
    }
    const list = present === undefined ? [] : present;
    if (op !== 'add' && op !== 'discard')
        throw wrong('set, remove, add, discard or increment');
    if (!Array.isArray(list))
        throw wrong('a list');
    const others = list.filter((element) => !isSame(element, value));
    if (op === 'discard')
        return others;
    return others.length < list.length ? list : [...list, value];
}
function apply(before, edits) {
    const values = copy(before);
    for (const edit of edits) {
        const value = edited(edit.key in values ? values[edit.key] : edit.initial, edit);
        if (value === undefined)
            delete values[edit.key];
        else
            values[edit.key] = value;
    }
    return values;
}
/** Returns the values after all edits, or as they were if one fails. */
export function applyIfPossible(values, edits) {
    try {
        return apply(values, edits);
    }
    catch {
        return values;
    }
}
/** Returns the values after the edits. Throws if they break a limit or certainly the schema. */
export function applyChecked(before, edits, schema) {
    const values = apply(before, edits);
    for (const { key } of edits.filter(({ key }) => key in values)) {
        checkValue(key, values[key]);
        const broken = brokenKeyword(schema, key, values[key]);
        if (broken)
            throw new QuorateError('BadArguments', `the schema refuses "${key}": ${broken}`);
    }
    const keys = (of) => Object.keys(of);
    const total = (of) => keys(of).reduce((sum, key) => sum + bytes(key) + size(of[key]), 0);
    const hasTooMany = keys(values).length > Math.max(KEYS_MAX, keys(before).length);
    if (hasTooMany || total(values) > Math.max(DOCUMENT_MAX_BYTES, total(before))) {
        const text = `settings have up to ${KEYS_MAX} keys and ${DOCUMENT_MAX_BYTES} bytes; remove some`;
        throw new QuorateError('LimitExceeded', text);
    }
    return values;
}
function brokenKeyword(schema, key, value) {
    if (!schema || schema.$ref)
        return undefined;
    const rule = copy(schema.properties ?? {})[key];
    if (rule === undefined) {
        const isClosed = schema.additionalProperties === false && !schema.patternProperties;
        return isClosed ? 'additionalProperties' : undefined;
    }
    if (rule.$ref)
        return undefined;
    const type = value === null ? 'null' : Array.isArray(value) ? 'array' : typeof value;
    const isOfType = (name) => name === type || (name === 'integer' && Number.isInteger(value));
    const length = type === 'string' ? [...value].length : Number.NaN;
    const broken = {
        type: rule.type !== undefined && ![rule.type].flat().some(isOfType),
        enum: rule.enum !== undefined && !rule.enum.some((allowed) => isSame(allowed, value)),
        minimum: type === 'number' && value < rule.minimum,
        maximum: type === 'number' && value > rule.maximum,
        minLength: length < rule.minLength,
        maxLength: length > rule.maxLength,
        maxItems: type === 'array' && value.length > rule.maxItems,
    };
    return Object.entries(broken).find(([, isBroken]) => isBroken)?.[0];
}
