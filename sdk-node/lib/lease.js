// What a session holds: leases of the recipes, and jobs of a queue. Absent: how they are acquired (`recipes.js`).
const { finish, finishInBackground, onAbort, queue } = require('./calls')
const check = require('./check')
const { ownError, toError } = require('./errors')
const { parse, stringify, toArguments } = require('./json')
const native = require('./native')

const asyncDispose = Symbol.asyncDispose ?? Symbol.for('nodejs.asyncDispose')
const waiting = { signal: check.signal }

/** A lock, a permit, a leadership, a place at a barrier or a membership, until it is released or lost. */
class Lease {
  #native
  #lost = new AbortController()
  #released = false

  constructor(lease) {
    this.#native = lease
    // This also keeps the lease from being collected as garbage, which would release it.
    const report = (reason) => typeof reason === 'string' && this.#lost.abort(ownError('LeaseLost', reason))
    finishInBackground(lease.lost(queue)).then(report, (failure) => this.#lost.abort(toError(failure)))
  }

  /** The fencing token: every later grant has a greater one. */
  get token() {
    return this.#native.token
  }

  /** The znodes of the grant, one for each key. */
  get paths() {
    return this.#native.paths
  }

  /** The id under which the session holds it. */
  get holder() {
    return this.#native.holder
  }

  get session() {
    return this.#native.session
  }

  /** Whether it is still held. This asks the clock, so it is right even before the loss was reported. */
  get isHeld() {
    return this.#native.isHeld
  }

  /** How long it is certainly held if the cluster can't be reached. */
  get timeLeftMs() {
    return this.#native.timeLeftMs
  }

  /** Aborted with a LeaseLostError when it is lost. */
  get signal() {
    return this.#lost.signal
  }

  /** Waits until it is lost, and returns the LeaseLostError; null if it is released first. */
  async lost(options) {
    const { signal } = check.options(options, waiting)
    const reason = await finish(this.#native.lost(queue), signal)
    return typeof reason === 'string' ? ownError('LeaseLost', reason) : null
  }

  /** Releases it. The second time this does nothing. */
  async release(options) {
    const { signal } = check.options(options, waiting)
    this.#released = true
    await finish(this.#native.release(queue), signal)
  }

  /** Leaves it with the session: it is released when the session ends. */
  async keep(options) {
    const { signal } = check.options(options, waiting)
    this.#released = true
    await finish(this.#native.keep(queue), signal)
  }

  async [asyncDispose]() {
    try {
      await this.release()
    } catch (error) {
      // Nothing is left to release after a loss, which the signal has reported.
      if (!this.signal.aborted) throw error
    }
  }

  /** Makes a request that belongs to this lease. Returns JSON text. */
  static async request(lease, client, name, args, options) {
    const { signal } = check.options(options, waiting)
    return finish(client.leaseRequest(queue, lease.#native, name, toArguments(args)), signal)
  }

  /** What a member of an assignment has to do. */
  static orders(lease) {
    return lease.#native.orders()
  }

  static isReleased(lease) {
    return lease.#released
  }

  static rejoined(lease) {
    return lease.#native.rejoined
  }
}

/** An item of a queue that this session works on. It must be acknowledged, or it is given to another. */
class Job {
  #native
  #stop = new AbortController()

  constructor(job) {
    this.#native = job
    this.id = job.id
    this.token = job.token
    this.data = parse(job.data)
    this.priority = job.priority
    this.attempts = job.attempts

    // This also keeps the job from being collected as garbage, which would give it back.
    const report = (reason) => typeof reason === 'string' && this.#stop.abort(ownError('LeaseLost', reason))
    finishInBackground(job.lost(queue)).then(report, (failure) => this.#stop.abort(toError(failure)))
  }

  /** Whether the item is still this session's, by the clock. */
  get isHeld() {
    return this.#native.isHeld
  }

  get timeLeftMs() {
    return this.#native.timeLeftMs
  }

  /** Aborted with a LeaseLostError when the item is lost, and together with the signal of `run`. */
  get signal() {
    return this.#stop.signal
  }

  /** Runs `body` while the item is extended, and settles the item when the body has ended. */
  async run(body, options) {
    check.callback('body', body)
    const { signal } = check.options(options, waiting)
    const lostBefore = this.#native.keepAlive()
    if (lostBefore) throw ownError('LeaseLost', lostBefore)

    const forgetSignal = onAbort(signal, () => this.#stop.abort(signal.reason))
    let result
    try {
      signal?.throwIfAborted()
      result = await body(this)
    } catch (error) {
      const outcome = signal?.aborted ? 'cancelled' : 'failed'
      // If this fails, the item comes back after its visibility timeout. The error of the body matters more.
      const loss = await this.#finish(outcome, String(error?.message ?? error)).catch(() => null)
      throw loss ? ownError('LeaseLost', loss, { cause: error }) : error
    } finally {
      forgetSignal()
    }

    const loss = await this.#finish('done', '')
    if (loss) throw ownError('LeaseLost', loss)
    return result
  }

  /** Settles the item unless the body has done that. Returns the reason if it was lost. */
  #finish(outcome, reason) {
    return finish(this.#native.finish(queue, outcome, reason))
  }

  /** Starts the visibility timeout again. */
  async extend(options) {
    const { signal } = check.options(options, waiting)
    await finish(this.#native.extend(queue), signal)
  }

  /** Removes the item: the work is done. */
  async ack(options) {
    const { signal } = check.options(options, waiting)
    await finish(this.#native.ack(queue), signal)
  }

  /** Gives the item back as a failed attempt. Returns whether it is a dead letter now. */
  async nack(reason = null, options) {
    const { delayMs, signal } = check.options(options, { ...waiting, delayMs: check.count })
    return finish(this.#native.nack(queue, stringify(check.json('reason', reason)), delayMs), signal)
  }

  /** Acknowledges jobs. Returns the ids of those that were lost. */
  static async ackAll(jobs, options) {
    const { signal } = check.options(options, waiting)
    const areJobs = Array.isArray(jobs) && jobs.every((job) => job instanceof Job)
    if (!areJobs) throw check.refuse(TypeError, 'jobs', 'must be an array of jobs')
    const natives = jobs.map((job) => job.#native)
    return finish(native.Job.ackAll(queue, natives), signal)
  }
}

module.exports = { asyncDispose, Job, Lease }
