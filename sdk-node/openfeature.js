// An OpenFeature provider for @openfeature/server-sdk. It answers from memory, so it never waits for the network. Absent: the
// OpenFeature SDK itself, which the app installs.
const { OpenFeatureEventEmitter } = require('@openfeature/server-sdk')

/** Evaluates the flags that `Client.flags` has opened. */
class QuorateProvider {
  metadata = { name: 'quorate' }
  runsOn = 'server'
  events = new OpenFeatureEventEmitter()
  #flags
  #timeoutMs
  #changes
  /** Whether the first values are still to be reported, because they weren't there in time. */
  #late = false

  constructor(flags, { timeoutMs = 5000 } = {}) {
    this.#flags = flags
    this.#timeoutMs = timeoutMs
  }

  /** Rejects if there are neither cached values nor an answer in time. Values are still used when they arrive. */
  async initialize() {
    this.#changes ??= this.#report(this.#flags.changes, this.#flags.staleness)
    if (this.#flags.status.source !== 'default') return
    if (!(await this.#flags.waitUntilLive({ timeoutMs: this.#timeoutMs }))) {
      this.#late = true
      throw new Error(this.#flags.status.problem || "the cluster didn't answer in time")
    }
  }

  async onClose() {
    this.#changes?.stop()
    this.#changes = undefined
  }

  #report(changes, staleness) {
    const reportChanges = async () => {
      for await (const flagsChanged of changes) {
        if (this.#late) this.events.emit('PROVIDER_READY', { flagsChanged })
        this.#late = false
        this.events.emit('PROVIDER_CONFIGURATION_CHANGED', { flagsChanged })
      }
    }
    const reportStaleness = async () => {
      for await (const isStale of staleness) {
        if (isStale) this.events.emit('PROVIDER_STALE', { message: this.#flags.status.problem })
        else this.events.emit('PROVIDER_READY')
      }
    }
    reportChanges()
    reportStaleness()
    return { stop: () => Promise.all([changes.return(), staleness.return()]) }
  }

  async #resolve(name, fallback, context) {
    const found = this.#flags.details(name, fallback, { context: JSON.parse(JSON.stringify(context ?? {})) })
    return {
      value: found.value,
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
