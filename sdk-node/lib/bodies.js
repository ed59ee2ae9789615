// Runs the bodies of `withLock` and the like. A promise can't be cancelled, so a body whose lease is lost may run on. The
// caller learns of the loss at once, but its next attempt waits for that body. Absent: the leases (`lease.js`).
const { onAbort } = require('./calls')
const { ownError, toError } = require('./errors')
const { asyncDispose, Lease } = require('./lease')

/** After so long a warning says why an attempt doesn't begin. */
const warnAfterMs = 10_000
const timerMaxMs = 2 ** 31 - 1

const isLost = (lease) => !lease.isHeld && !Lease.isReleased(lease)

/** The bodies that one client runs. */
class Bodies {
  /** For each body: the names of what it holds, its lease, whether its caller has left, a promise for its end. */
  #running = new Set()

  /**
   * Acquires a lease with `acquire(options)`, runs `body`, and releases the lease. If it is lost, this rejects with
   * LeaseLostError at once. `names` identify what is acquired, one for each key.
   */
  async run(names, options, acquire, body) {
    const lease = await acquire(await this.#waitForLost(names, options))

    const result = Promise.resolve(lease).then(body)
    const forget = () => this.#running.delete(entry)
    const entry = { names, lease, abandoned: false, ended: result.then(forget, forget) }
    this.#running.add(entry)

    try {
      return await hold(lease, result)
    } finally {
      // If the body still runs now, its lease was lost.
      entry.abandoned = true
    }
  }

  /** Waits until no body runs that has lost one of these names. Returns the options with the time that is left. */
  async #waitForLost(names, options) {
    const overlaps = (entry) =>
      entry.names.some((name) => names.includes(name)) && (entry.abandoned || isLost(entry.lease))
    const lost = [...this.#running].filter(overlaps)
    if (lost.length === 0) return options

    const { signal, timeoutMs } = options ?? {}
    const hasTimeout = Number.isInteger(timeoutMs) && timeoutMs <= timerMaxMs
    const problem = `an earlier body of ${names.join(', ')} still runs after its loss; end it on lease.signal`
    const started = performance.now()
    signal?.throwIfAborted()

    const warning = setTimeout(() => process.emitWarning(problem, 'QuorateWarning'), warnAfterMs)
    let timer
    let forgetSignal
    try {
      await new Promise((resolve, reject) => {
        Promise.all(lost.map((entry) => entry.ended)).then(resolve)
        forgetSignal = onAbort(signal, () => reject(signal.reason))
        if (hasTimeout) timer = setTimeout(() => reject(timedOut(problem)), timeoutMs)
      })
    } finally {
      clearTimeout(warning)
      clearTimeout(timer)
      forgetSignal?.()
    }

    if (!hasTimeout) return options
    return { ...options, timeoutMs: Math.max(1, Math.round(timeoutMs - (performance.now() - started))) }
  }
}

/** Nothing was sent, so the attempt may be repeated. */
function timedOut(problem) {
  const message = `not done in time: ${problem}`
  return toError({ code: 'OperationTimeout', retry: 'safe', subject: '', detail: problem, message })
}

/** Waits for the result of a body or the loss of its lease, and releases the lease. */
async function hold(lease, running) {
  let report
  const loss = new Promise((_, reject) => {
    report = () => reject(lease.signal.reason)
    lease.signal.addEventListener('abort', report, { once: true })
    if (lease.signal.aborted) report()
  })
  try {
    const result = await Promise.race([running, loss])
    // The clock is right even before the loss was reported.
    if (isLost(lease)) throw ownError('LeaseLost', '')
    return result
  } finally {
    lease.signal.removeEventListener('abort', report)
    // After a loss the cluster may be out of reach, so its answer isn't waited for.
    const lost = isLost(lease)
    const released = lease[asyncDispose]()
    if (lost) released.catch(() => {})
    else await released
  }
}

/** Returns the name of one key of a recipe, for `Bodies.run`. */
const leaseName = (recipe, key, options) => `${options?.instance ?? recipe} "${key}"`

module.exports = { Bodies, leaseName }
