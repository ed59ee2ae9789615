// An OpenFeature provider for @openfeature/server-sdk. It answers from memory, so it never waits for the network. Absent: the
// OpenFeature SDK itself, which the app installs.
const { OpenFeatureEventEmitter } = require('@openfeature/server-sdk')
const { stringify } = require('./lib/json')

/** The time between two looks at flags that aren't live yet. No stream reports their source. */
const startIntervalMs = 500

/** Emits the events of a provider, from its start until it is closed. */
class Events {
  #emitter
  #flags
  #changes
  #staleness
  #timer
  #ended = false
  #isStale = false
  /** The status that OpenFeature has. While it is NOT_READY, OpenFeature would overwrite ours. */
  #status = 'NOT_READY'

  constructor(emitter, flags) {
    this.#emitter = emitter
    this.#flags = flags
    this.#changes = flags.changes
    this.#staleness = flags.staleness
    this.#followChanges()
    this.#followStaleness()
  }

  /** Takes over the status after OpenFeature has set it to the result of the start. */
  started(status) {
    const look = () => {
      const isLive = this.#flags.status.source === 'live'
      if (this.#status === 'NOT_READY') this.#status = status
      if (!this.#ended) this.#updateStatus()
      if (isLive || this.#ended) clearInterval(this.#timer)
    }
    this.#timer = setInterval(look, startIntervalMs).unref()
  }

  stop() {
    this.#end()
    this.#changes.return()
    this.#staleness.return()
  }

  #end() {
    this.#ended = true
    clearInterval(this.#timer)
  }

  async #followChanges() {
    for await (const flagsChanged of this.#changes) {
      this.#updateStatus({ flagsChanged })
      this.#emitter.emit('PROVIDER_CONFIGURATION_CHANGED', { flagsChanged })
    }

    // The stream also ends when the client is closed.
    this.#end()
  }

  async #followStaleness() {
    for await (const isStale of this.#staleness) {
      this.#isStale = isStale
      this.#updateStatus()
    }
  }

  #updateStatus(details) {
    const { source, problem } = this.#flags.status
    if (this.#status === 'NOT_READY' || source === 'default') return

    const status = this.#isStale || source === 'cache' ? 'STALE' : 'READY'
    if (status === this.#status) return

    this.#status = status
    if (status === 'STALE') this.#emitter.emit('PROVIDER_STALE', { message: problem })
    else this.#emitter.emit('PROVIDER_READY', details)
  }
}

/** Evaluates the flags that `Client.flags` has opened. */
class QuorateProvider {
  metadata = { name: 'quorate' }
  runsOn = 'server'
  events = new OpenFeatureEventEmitter()
  #flags
  #timeoutMs
  #running

  constructor(flags, { timeoutMs = 5000 } = {}) {
    this.#flags = flags
    this.#timeoutMs = timeoutMs
  }

  /** Rejects if there are neither cached values nor an answer in time. Values are still used when they arrive. */
  async initialize() {
    this.#running?.stop()
    const running = new Events(this.events, this.#flags)
    this.#running = running

    const hasValues = this.#flags.status.source !== 'default'
    if (!hasValues && !(await this.#flags.waitUntilLive({ timeoutMs: this.#timeoutMs }))) {
      running.started('ERROR')
      throw new Error(this.#flags.status.problem || "the cluster didn't answer in time")
    }
    running.started('READY')
  }

  async onClose() {
    this.#running?.stop()
  }

  async #resolve(name, fallback, context) {
    const found = this.#flags.details(name, fallback, { context: context ?? {} })
    // OpenFeature's values have no bigint.
    const mayHaveBigInt = found.value !== fallback && ['object', 'bigint'].includes(typeof found.value)
    return {
      value: mayHaveBigInt ? JSON.parse(stringify(found.value)) : found.value,
      variant: found.variant ?? undefined,
      reason: found.source === 'cache' ? 'CACHED' : found.reason,
      errorCode: found.errorCode ?? undefined,
      errorMessage: found.errorMessage || undefined,
      flagMetadata: found.metadata,
    }
  }

  resolveBooleanEvaluation(name, fallback, context) {
    return this.#resolve(name, fallback, context)
  }

  resolveStringEvaluation(name, fallback, context) {
    return this.#resolve(name, fallback, context)
  }

  resolveNumberEvaluation(name, fallback, context) {
    return this.#resolve(name, fallback, context)
  }

  resolveObjectEvaluation(name, fallback, context) {
    return this.#resolve(name, fallback, context)
  }
}

module.exports = { QuorateProvider }
