// Runs the functions of a loop. The loop itself is in the native part, which says when a function starts and when it is
// cancelled. Absent: what each loop passes to its function (`values.js`, `recipes.js`, `consumer.js`).
const { finish, onAbort, queue, unwrap } = require('./calls')
const { ownError } = require('./errors')
const { parse, toArguments } = require('./json')

/** How long a program has to exit after SIGTERM has ended its last loop. Then it is terminated. */
const exitTimeMs = 5_000

/** The loops that SIGTERM stops. */
const terminable = new Set()
let isTerminated = false

/** A second signal ends the grace period. */
function stopAll() {
  for (const service of terminable) service.stop(isTerminated)
  isTerminated = true
}

/** Lets SIGTERM stop a loop, and returns a function that takes this back. */
function stopAtSigterm(service) {
  if (terminable.size === 0) process.on('SIGTERM', stopAll)
  terminable.add(service)
  if (isTerminated) service.stop(false)

  return () => {
    terminable.delete(service)
    if (terminable.size > 0) return
    process.off('SIGTERM', stopAll)

    // A program that does more than run loops, and has no listener of its own, must not outlive the signal.
    if (isTerminated && process.listenerCount('SIGTERM') === 0) {
      setTimeout(() => process.kill(process.pid, 'SIGTERM'), exitTimeMs).unref()
    }
  }
}

const logError = (error) => console.error('quorate:', error)

/** The running functions of one loop. */
class Tasks {
  #service
  #call
  #onError
  #running = new Map()

  constructor(service, call, onError) {
    this.#service = service
    this.#call = call
    this.#onError = onError
  }

  handle({ event, task, input, reason, text }) {
    if (event === 'start') this.#run(task, input)
    else if (event === 'cancel') this.#running.get(task)?.abort(ownError('LeaseLost', reason))
    else this.#report(Object.assign(new Error(text), { name: 'QuorateWarning', stack: text }))
  }

  #report(error) {
    // An exception of the callback must not leave a task unfinished.
    queueMicrotask(() => this.#onError(error))
  }

  async #run(task, input) {
    const cancellation = new AbortController()
    const { signal } = cancellation
    this.#running.set(task, cancellation)

    try {
      const result = await this.#call({ service: this.#service, task, input, signal })
      this.#service.finish(task, 'done', result ?? '')
    } catch (error) {
      if (!signal.aborted && error?.code !== 'LeaseLost') this.#report(error)
      this.#service.finish(task, 'failed', String(error?.message ?? error).toWellFormed())
    } finally {
      this.#running.delete(task)
    }
  }
}

/**
 * Runs the loop of this name to its end. `call` runs one task, and may return JSON text. Aborting `signal` stops the
 * loop in order; without a signal, SIGTERM does.
 */
async function serve(client, name, { signal, onError = logError, ...args }, call) {
  const service = unwrap(client.serve(name, toArguments(args)))
  const events = unwrap(service.events())
  const tasks = new Tasks(service, call, onError)
  const forget = signal ? onAbort(signal, () => service.stop(false)) : stopAtSigterm(service)

  try {
    for (;;) {
      const batch = await finish(events.next(queue, 256))
      if (batch.length === 0) return
      for (const event of batch) tasks.handle(parse(event))
    }
  } finally {
    forget()
  }
}

module.exports = { serve }
