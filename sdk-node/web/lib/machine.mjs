// The state machine of a device, as in core/client/src/settings/machine.rs: `State` is what the
// store has, `Run` what one page knows besides. Absent: I/O and clocks.
import { applyChecked, applyIfPossible, copy, EDITS_MAX, isSame } from './values.mjs';
import { KEYS_MAX, QuorateError, REQUEST_MAX_BYTES, sizeOfEdits } from './values.mjs';
const OUTBOX_MAX = 1000;
const OUTBOX_MAX_BYTES = 1024 * 1024;
const REPORTS_MAX = 128;
const UNKNOWN_AGE_MS = 2 ** 42;
/** Stands for the run of an edit that was merged into a value of others. */
const ANY_RUN = 0;
export const emptyState = () => ({
    format: 1,
    device: '0',
    lastNumber: 0,
    cluster: '',
    version: '0',
    erasedAt: '0',
    values: {},
    /** The keys whose confirmed values this store has made, with the low half of the run's id. */
    authored: {},
    local: {},
    outbox: [],
    schemaVersion: '0',
    schema: null,
    contact: null,
    conflicts: [],
    problems: [],
});
/** Ids need only differ. React Native has no `crypto`. */
const newId = () => String(2 + Math.floor(Math.random() * 2 ** 52));
/** Compares two versions, which may be too large for a number. */
const isAfter = (one, other) => one.padStart(20) > other.padStart(20);
export function report(state, code, message, edits = []) {
    state.problems = [...state.problems, { code, message, edits }].slice(-REPORTS_MAX);
}
function reportConflict(state, key, own, values) {
    if (isSame(own[key], values[key]))
        return;
    const conflict = { key, mine: own[key], theirs: values[key] };
    state.conflicts = [...state.conflicts, conflict].slice(-REPORTS_MAX);
}
/** Reports the values of this store that were replaced by edits that hadn't seen them. */
function reportLosses(state, losses, own, values) {
    const all = Object.entries(state.authored);
    const kept = all.filter(([key, run]) => {
        if (isSame(own[key], values[key]))
            return key in values || all.length <= 2 * KEYS_MAX;
        const isLost = (loss) => isAfter(loss.version, state.version) &&
            (loss.key ?? key) === key &&
            (loss.run === run || loss.run === ANY_RUN || run === ANY_RUN);
        if (!losses.some(isLost))
            return run === ANY_RUN;
        reportConflict(state, key, own, values);
        return false;
    });
    state.authored = Object.fromEntries(kept);
}
function sharedValues(state) {
    const apply = (values, { change }) => applyIfPossible(values, change.edits);
    return state.outbox.reduce(apply, copy(state.values));
}
/** Removes handled changes. Returns the values as they would be without other devices. */
function acknowledge(state, response, values) {
    let own = copy(state.values);
    state.authored = copy(state.authored);
    state.outbox = state.outbox.filter(({ device, run, change: { number, edits } }) => {
        const handled = response.runs.find((known) => known.run === run && number <= known.last);
        if (device !== response.device || !handled)
            return true;
        const outcome = handled.outcomes.find((known) => known.number === number);
        const mine = applyIfPossible(own, edits);
        if (!outcome) {
            own = mine;
            for (const { op, key } of edits) {
                state.authored[key] = op === 'set' || op === 'remove' ? Number(run) % 2 ** 32 : ANY_RUN;
            }
        }
        else if (outcome.code === 'Conflict') {
            for (const key of new Set(edits.map(({ key }) => key)))
                reportConflict(state, key, mine, values);
        }
        else {
            report(state, outcome.code, outcome.message, edits);
        }
        return false;
    });
    return own;
}
/** One load of a page, or one start of an app. */
export class Run {
    id = newId();
    defaults;
    localKeys;
    contact = null;
    constructor(defaults, localKeys) {
        this.defaults = copy(JSON.parse(JSON.stringify(defaults)));
        this.localKeys = localKeys;
    }
    /** Returns the values that the app sees. */
    values(state) {
        const shared = sharedValues(state);
        const local = copy(state.local);
        for (const key of this.localKeys) {
            if (key in local)
                shared[key] = local[key];
            else
                delete shared[key];
        }
        return copy(this.defaults, shared);
    }
    /** Makes one atomic change, or throws and leaves the state as it was. */
    edit(state, all, now) {
        const isLocal = ({ key }) => this.localKeys.includes(key);
        const local = applyChecked(state.local, all.filter(isLocal));
        const edits = all.filter((edit) => !isLocal(edit));
        if (edits.length > 0) {
            applyChecked(sharedValues(state), edits, state.schema);
            this.#enqueue(state, edits, now);
        }
        state.local = local;
    }
    #enqueue(state, edits, now) {
        // A later value of a key replaces the one before it, whether or not that was sent.
        const both = [...(state.outbox.at(-1)?.change.edits ?? []), ...edits];
        const isSet = ({ op, key }) => op === 'set' && key === edits[0].key;
        const replacesLast = edits.length === 1 && both.length === 2 && both.every(isSet);
        const kept = replacesLast ? state.outbox.slice(0, -1) : state.outbox;
        const waiting = [...kept.flatMap(({ change }) => change.edits), ...edits];
        if (kept.length >= OUTBOX_MAX || sizeOfEdits(waiting) > OUTBOX_MAX_BYTES) {
            throw new QuorateError('LimitExceeded', 'too many changes wait for the cluster; connect first');
        }
        if (state.device === '0')
            state.device = newId();
        const own = this.contact?.cluster === state.cluster ? this.contact : null;
        const contact = own ?? state.contact;
        // If the clock went back since another run's contact, only the age says when this was made.
        const passed = contact ? Math.max(own ? now.steady - own.at.steady : -1, now.wall - contact.at.wall) : -1;
        const time_ms = contact && passed >= 0 ? contact.timeMs + passed : undefined;
        const { version: base, device } = state;
        const change = { number: ++state.lastNumber, base, checked: base, time_ms, edits };
        state.outbox = [...kept, { device, run: this.id, made: now, change }];
    }
    #ageMs({ run, made }, now) {
        const age = now.wall - made.wall;
        if (run === this.id)
            return Math.max(age, now.steady - made.steady);
        return age < 0 ? UNKNOWN_AGE_MS : age;
    }
    /** Returns the next request, with the oldest changes that belong to one run and fit. */
    request(state, now) {
        const { device, run } = state.outbox[0] ?? { device: state.device, run: this.id };
        const changes = [];
        const edits = [];
        for (const pending of state.outbox) {
            edits.push(...pending.change.edits);
            const fits = edits.length <= EDITS_MAX && sizeOfEdits(edits) <= REQUEST_MAX_BYTES;
            if (pending.device !== device || pending.run !== run || !fits)
                break;
            changes.push({ ...pending.change, age_ms: this.#ageMs(pending, now) });
        }
        const { cluster, version, schemaVersion } = state;
        return { device, run, cluster, version, schema_version: schemaVersion, changes };
    }
    /** Takes in a response. One that is older than the state changes nothing. */
    receive(state, response, now) {
        const { cluster, version, created, zxid } = response;
        const isSameCluster = cluster === state.cluster;
        if (isSameCluster && (isAfter(state.version, zxid) || isAfter(state.erasedAt, zxid)))
            return;
        // The values may contain changes of the outbox, and this response wouldn't confirm them.
        if (state.outbox.length > 0 && state.outbox[0].device !== response.device)
            return;
        if (!response.values && !(isSameCluster && version === state.version))
            return;
        const values = copy(response.values ?? state.values);
        if (!isSameCluster) {
            Object.assign(state, { cluster, version: '0', erasedAt: '0', authored: {}, contact: null });
            const forgotten = { base: '0', checked: '0', time_ms: undefined };
            for (const { change } of state.outbox)
                Object.assign(change, forgotten);
        }
        if (state.version !== '0' && (created === '0' || isAfter(created, state.version))) {
            const { device, lastNumber, schemaVersion, schema } = state;
            const kept = { device, lastNumber, schemaVersion, schema };
            Object.assign(state, emptyState(), kept, { cluster, erasedAt: zxid });
            report(state, 'NotFound', 'the settings of this user were erased');
        }
        const own = acknowledge(state, response, values);
        reportLosses(state, response.losses, own, values);
        if (response.uncertain)
            this.#resolve(state, response, now);
        const isAhead = ({ last }) => last > state.lastNumber;
        if (response.device === state.device && response.runs.some(isAhead)) {
            state.device = newId();
            report(state, 'Conflict', 'the store is a copy of another one; it continues as a new device');
        }
        if (response.schema !== undefined || response.schema_version === '0') {
            state.schemaVersion = response.schema_version;
            state.schema = response.schema ?? null;
        }
        this.contact = { cluster, timeMs: response.time_ms, at: now };
        if (state.version !== version || !state.contact)
            state.contact = this.contact;
        Object.assign(state, { version, values });
    }
    /** Keeps the uncertain changes that are too young to have been applied, and drops the others. */
    #resolve(state, { uncertain, version }, now) {
        state.outbox = state.outbox.filter((pending) => {
            if (pending.run !== uncertain.run || pending.change.number > uncertain.through)
                return true;
            if (pending.run === this.id && this.#ageMs(pending, now) < uncertain.age_ms) {
                pending.change.checked = version;
                return true;
            }
            const text = 'the cluster no longer knows whether it has this change; check the values';
            report(state, 'Unknown', text, pending.change.edits);
            return false;
        });
    }
}
