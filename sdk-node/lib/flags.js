// Feature flags and settings: defaults, then the cache, then live values. Evaluation never fails: where a flag is missing,
// invalid or of another type, the default in the call counts. Absent: evaluation itself, which the native part does.
const { finish, queue, unwrap } = require('./calls')
const check = require('./check')
const { contextJson } = require('./flag-context')
const { parse, stringify } = require('./json')
const { waiting } = require('./recipe')
const { Stream } = require('./stream')

/** Reads a context: an object, for what targeting rules know about the user or device. */
function context(name, value) {
  if (value === null || typeof value !== 'object' || Array.isArray(value)) {
    throw check.refuse(TypeError, name, "must be an object, such as { targetingKey: 'ann' }")
  }
  return contextJson(value)
}

/** Reads a flag document: an object, or JSON as text or bytes. */
function document(name, value) {
  const isObject = Object.prototype.toString.call(value) === '[object Object]'
  return isObject ? Buffer.from(stringify(value)) : check.data(name, value)
}

const opening = { cache: check.file, cacheOwner: check.text, context, defaults: document }
const evaluating = { context }

/** The type of flag that fits a default. */
function kindOf(value) {
  if (typeof value === 'boolean' || typeof value === 'string') return typeof value
  if (typeof value === 'number') return 'float'
  return value !== null && typeof value === 'object' ? 'object' : 'any'
}

/** Reads a value. Large integers are bigint, unless a number was asked for. */
function read(kind, value, fallback) {
  if (typeof value !== 'string') return fallback
  return kind === 'float' ? JSON.parse(value) : parse(value)
}

/** What flags and their snapshots have in common. */
class FlagValues {
  #snapshot

  constructor(snapshot) {
    this.#snapshot = snapshot
  }

  #evaluate(name, kind, options) {
    const more = check.options(options, evaluating).context
    const snapshot = this.#snapshot()
    const found = unwrap(snapshot.evaluate(check.text('name', name), kind, more))

    // Without this, an app that lacks a grant would use its defaults in silence.
    const refusal = found.source === 'live' ? null : snapshot.takeRefusal()
    if (refusal) process.emitWarning(refusal, 'QuorateWarning')
    return found
  }

  #value(name, kind, fallback, options) {
    const { value } = this.#evaluate(name, kind, options)
    return read(kind, value, fallback)
  }

  /** A switch. */
  bool(name, fallback, options) {
    return this.#value(name, 'boolean', fallback, options)
  }

  /** A text. */
  string(name, fallback, options) {
    return this.#value(name, 'string', fallback, options)
  }

  /** Any number. */
  number(name, fallback, options) {
    return this.#value(name, 'float', fallback, options)
  }

  /** An object or an array. */
  json(name, fallback, options) {
    return this.#value(name, 'object', fallback, options)
  }

  /** The value with its reason, source and age. The type of `fallback` is the one that the flag must have. */
  details(name, fallback, options) {
    const kind = kindOf(fallback)
    const found = this.#evaluate(name, kind, options)
    const value = read(kind, found.value, fallback)
    const { variant = null, reason, source, ageMs = null, errorCode = null, errorMessage, metadata } = found
    return { value, variant, reason, source, ageMs, errorCode, errorMessage, metadata: JSON.parse(metadata) }
  }

  /** The names of all flags, sorted. */
  names() {
    return unwrap(this.#snapshot().names())
  }
}

/** The flags of an app, which follow the cluster. */
class Flags extends FlagValues {
  #native

  constructor(native) {
    super(() => unwrap(native.snapshot()))
    this.#native = native
  }

  /** Opens a flag set. */
  static open(client, name, options) {
    return new Flags(unwrap(client.flags(check.text('name', name), check.options(options, opening))))
  }

  /** All values as they are now. They don't change for as long as you use the snapshot. */
  snapshot() {
    const snapshot = unwrap(this.#native.snapshot())
    return new FlagValues(() => snapshot)
  }

  /** Replaces what targeting rules know about the user or device, for example after a login. */
  setContext(value) {
    const failure = this.#native.setContext(context('context', value))
    if (failure) unwrap(failure)
  }

  /** Where the values come from, how old they may be, and what is wrong. */
  get status() {
    const { source, age_ms: ageMs, version, problem } = JSON.parse(unwrap(this.#native.status()))
    return { source, ageMs, version: version === null ? null : BigInt(version), problem }
  }

  /** The names of flags that may have another value, after each change from now on. */
  get changes() {
    return new Stream(Promise.resolve(unwrap(this.#native.changes())), JSON.parse)
  }

  /** True when live values no longer follow the cluster, and false when they do again. */
  get staleness() {
    return new Stream(Promise.resolve(unwrap(this.#native.staleness())), JSON.parse)
  }

  /** What is wrong, in sentences. The app continues with the values that it has. */
  get problems() {
    return new Stream(Promise.resolve(unwrap(this.#native.problems())), JSON.parse)
  }

  /** Waits until the values come from the cluster. Returns false if the time is over before. */
  async waitUntilLive(options) {
    const table = { ...waiting, timeoutMs: check.integer(0, 2 ** 32 - 1) }
    const { timeoutMs = 30_000, signal } = check.options(options, table)
    return finish(this.#native.waitUntilLive(queue, timeoutMs), signal)
  }
}

module.exports = { Flags }
