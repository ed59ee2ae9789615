// The settings of one user in a page: keeps the store, the cluster and other tabs in step.
// Absent: what requests and responses mean (`machine.mts`).
import { type Connection, Signal } from './connection.mjs'
import { type Conflict, emptyState, type Problem, type Run, report, type State } from './machine.mjs'
import type { Store } from './stores.mjs'
import { checkEdits, copy, type Edit, isSame, QuorateError, type Values } from './values.mjs'

const POLL_WAIT_MS = 45_000
const RETRY_MAX_MS = 30_000

/** The codes after which another attempt would fail in the same way. */
const LASTING = ['AuthFailed', 'NoAuth', 'BadArguments', 'TooLarge', 'UnknownInstance']

export interface SettingsStatus {
  /** Number of changes that the cluster hasn't confirmed. */
  pending: number
  online: boolean
  lastSync: Date | null
  /** Why the last request has failed. The device tries again by itself. */
  problem: Problem | null
}

const now = () => ({ wall: Date.now(), steady: Math.round(performance.now()) })
const clone = <T,>(value: T): T => JSON.parse(JSON.stringify(value))

/** JSON would turn these numbers into `null`. */
function refuseNonFinite(_: string, value: unknown) {
  if (typeof value !== 'number' || Number.isFinite(value)) return value
  throw new QuorateError('BadArguments', `${value} is no JSON value`)
}

/** Reads use no I/O. A write is visible at once, and is in the store when its promise resolves. */
export class Settings {
  readonly user: string
  #connection: Connection
  #store: Store
  #app: string
  #run: Run
  #state = emptyState()
  /** The steps of edits that the store doesn't have yet. */
  #unsaved: ((state: State) => void)[] = []
  #values: Values = copy()
  #changed = new Signal()
  #wake = new Signal()
  #tabs?: BroadcastChannel
  #updates: Promise<unknown> = Promise.resolve()
  #poll?: AbortController
  #wakes = 0
  #flushes = 0
  #flushed = 0
  #failure: { flush: number; error: QuorateError } | null = null
  #isOnline = false
  #isClosed = false

  private constructor(connection: Connection, store: Store, app: string, user: string, run: Run) {
    this.user = user
    this.#connection = connection
    this.#store = store
    this.#app = app
    this.#run = run
  }

  /** Use `client.settings`. */
  static async open(connection: Connection, store: Store, app: string, user: string, run: Run) {
    const settings = new Settings(connection, store, app, user, run)
    await settings.#update(() => {})

    if (typeof document !== 'undefined' && typeof BroadcastChannel !== 'undefined') {
      settings.#tabs = new BroadcastChannel(`quorate:${app}:${user}`)
      settings.#tabs.onmessage = () => settings.#update(() => {}).catch(() => {})
    }
    settings.#follow()
    return settings
  }

  /** Makes one step of the state machine, on the newest state of the store. */
  #update<T>(step: (state: State) => T, done = () => {}): Promise<T> {
    const update = async () => {
      let state = this.#state
      let result!: T
      let hasChanged = false
      try {
        await this.#store.update(`settings:${this.#app}:${this.user}`, (stored) => {
          state = this.#read(stored)
          result = step(state)
          const text = JSON.stringify(state)
          hasChanged = text !== stored
          return text
        })
        this.#state = state
        if (hasChanged && !this.#isClosed) this.#tabs?.postMessage(0)
        return result
      } finally {
        done()
        this.#publish()
      }
    }
    const updated = this.#updates.then(update)
    this.#updates = updated.catch(() => {})
    return updated
  }

  /** Decodes a stored state. If it is damaged or gone, the one in memory stays. */
  #read(stored: string | null): State {
    const known = clone(this.#state)
    if (stored === null) return known

    let state: any
    try {
      state = JSON.parse(stored)
    } catch {
      // It is reported below.
    }
    if (state?.format > 1) throw new QuorateError('BadArguments', 'a newer app has written the store')
    const kind = (value: unknown) => (Array.isArray(value) ? 'array' : typeof value)
    const isIntact = ([name, empty]: [string, unknown]) =>
      empty === null ? name in state : state[name] !== null && kind(state[name]) === kind(empty)
    if (kind(state) === 'object' && state && Object.entries(emptyState()).every(isIntact)) return state

    const aside = `damaged:${this.#app}:${this.user}`
    this.#store.update(aside, () => stored).catch(() => {})
    report(known, 'DataInconsistency', `the store was damaged and is now ${aside}; changes that it had may be lost`)
    return known
  }

  /** Returns the state with the edits that are not saved yet. */
  #current(): State {
    const state = clone(this.#state)
    for (const step of this.#unsaved) {
      try {
        step(state)
      } catch {
        // The promise of that edit is rejected.
      }
    }
    return state
  }

  #publish() {
    const values = this.#run.values(this.#current())
    if (JSON.stringify(values) !== JSON.stringify(this.#values)) this.#values = values
    this.#changed.notify()
  }

  #interrupt = () => {
    this.#wakes += 1
    this.#poll?.abort('edit')
    this.#wake.notify()
  }

  async #follow() {
    const connection = this.#connection
    const unsubscribe = connection.activity.subscribe(this.#interrupt)
    let failures = 0
    while (!this.#isClosed && !connection.isClosed) {
      if (connection.isPaused) {
        this.#isOnline = false
        this.#changed.notify()
        await this.#wake.wait()
        continue
      }

      const flush = this.#flushes
      const wakes = this.#wakes
      try {
        await this.#step(flush, wakes)
        failures = 0
      } catch (thrown) {
        const error = thrown instanceof QuorateError ? thrown : new QuorateError('BadArguments', `${thrown}`)
        this.#isOnline = false
        this.#failure = { flush, error }
        this.#changed.notify()

        if (error.code === 'Throttled') await new Signal().wait(1000)
        const full = Math.min(100 * 2 ** Math.floor(++failures / connection.urls.length), RETRY_MAX_MS)
        if (wakes === this.#wakes) await this.#wake.wait((full * (1 + Math.random())) / 2)
      }
    }
    unsubscribe()
    this.close()
  }

  /** Sends one request, or waits for a change on either side. */
  async #step(flush: number, wakes: number) {
    const request = await this.#update((state) => this.#run.request(state, now()))
    const waits = request.changes.length === 0 && this.#isOnline && this.#flushed >= flush
    if (wakes !== this.#wakes) return

    const abort = new AbortController()
    const waitMs = waits ? POLL_WAIT_MS : 0
    const body = { ...request, user: this.user, wait_ms: waitMs }
    this.#poll = waits ? abort : undefined
    const sent = this.#connection.post(`/v1/settings/${this.#app}/sync`, body, abort, waitMs)
    const response = await sent.catch((error) => {
      if (!waits || wakes === this.#wakes) throw error
    })
    if (!response) return

    const next = await this.#update((state) => {
      this.#run.receive(state, response, now())
      return this.#run.request(state, now())
    })
    const head = ({ version, changes: [first] }: typeof next) => `${version} ${first?.number} ${first?.checked}`
    if (request.changes.length > 0 && head(next) === head(request)) {
      throw new QuorateError('Behind', 'the node has not taken the changes')
    }

    this.#isOnline = true
    this.#failure = null
    if (!waits && next.changes.length === 0) this.#flushed = flush
    this.#changed.notify()
  }

  /** The value of a key, its default, or `undefined`. Don't change it in place. */
  get(key: string): any {
    return this.#values[key]
  }

  /** All values. It is the same object until one of them changes. */
  get values(): Readonly<Values> {
    return this.#values
  }

  set(key: string, value: unknown) {
    return this.update([{ op: 'set', key, value }])
  }

  /** Removes a key, so that its default counts again. */
  remove(key: string) {
    return this.update([{ op: 'remove', key }])
  }

  /** Adds an element to a list, unless the list has it. Never conflicts. */
  add(key: string, value: unknown) {
    return this.update([{ op: 'add', key, value }])
  }

  /** Removes an element from a list. Never conflicts. */
  discard(key: string, value: unknown) {
    return this.update([{ op: 'discard', key, value }])
  }

  /** Adds to a whole number. Never conflicts. */
  increment(key: string, value = 1) {
    return this.update([{ op: 'increment', key, value }])
  }

  /** Makes edits that are applied together or not at all. Throws at once if they are invalid. */
  update(given: Edit[]): Promise<void> {
    if (this.#isClosed) throw new QuorateError('ClientClosed', 'the settings are closed')
    const plain: Edit[] = JSON.parse(JSON.stringify(given, refuseNonFinite))
    const edits = plain.map(({ op, key, value }) => {
      const initial = op === 'set' || op === 'remove' ? undefined : this.#run.defaults[key]
      return { op, key, value, initial }
    })
    checkEdits(edits)

    const made = now()
    const step = (state: State) => this.#run.edit(state, edits, made)
    step(this.#current())
    this.#unsaved.push(step)
    const saved = this.#update(step, () => this.#unsaved.shift())
    this.#publish()
    return saved.then(this.#interrupt)
  }

  /** Waits until the cluster has all changes, and this device has the cluster's values. */
  async flush({ timeoutMs = 30_000 } = {}): Promise<void> {
    const end = performance.now() + timeoutMs
    const flush = ++this.#flushes
    this.#interrupt()

    while (this.#flushed < flush) {
      const failure = this.#failure
      if (this.#isClosed) throw new QuorateError('ClientClosed', 'the settings are closed')
      if (failure && failure.flush >= flush && LASTING.includes(failure.error.code)) throw failure.error
      if (performance.now() >= end) {
        throw new QuorateError('OperationTimeout', `not done in time; ${failure?.error.message ?? 'no answer'}`)
      }
      await this.#changed.wait(end - performance.now())
    }
  }

  get status(): SettingsStatus {
    const contact = this.#run.contact ?? this.#state.contact
    const error = this.#failure?.error
    return {
      pending: this.#state.outbox.length + this.#unsaved.length,
      online: this.#isOnline,
      lastSync: contact && new Date(contact.at.wall),
      problem: error ? { code: error.code, message: error.message, edits: [] } : null,
    }
  }

  /** Calls a function whenever values or status may have changed. Returns how to end that. */
  subscribe = (listener: () => void) => this.#changed.subscribe(listener)

  /** Returns a stream of what `take` finds, whenever `hasNews` says that there is something. */
  async *#stream<T>(hasNews: () => boolean, take: () => T | undefined | Promise<T | undefined>) {
    while (!this.#isClosed) {
      const item = hasNews() ? await take() : await this.#changed.wait()
      if (item !== undefined) yield item as T
    }
  }

  /** The keys whose values have changed, by this device or another, from now on. */
  get changes(): AsyncIterableIterator<string[]> {
    let known = this.#values
    const take = () => {
      const keys = Object.keys(copy(known, this.#values))
      const changed = keys.filter((key) => !isSame(known[key], this.#values[key]))
      known = this.#values
      return changed.length > 0 ? changed.sort() : undefined
    }
    return this.#stream(() => known !== this.#values, take)
  }

  /** The status, and then each other one. */
  get statuses(): AsyncIterableIterator<SettingsStatus> {
    let known = ''
    const take = () => {
      known = JSON.stringify(this.status)
      return this.status
    }
    return this.#stream(() => known !== JSON.stringify(this.status), take)
  }

  /** Edits that have lost. The store keeps each conflict until one reader has got it. */
  get conflicts(): AsyncIterableIterator<Conflict> {
    const take = () => this.#update((state) => state.conflicts.shift())
    return this.#stream(() => this.#state.conflicts.length > 0, take)
  }

  /** Dropped changes, and what has happened to the store; kept like conflicts. */
  get problems(): AsyncIterableIterator<Problem> {
    const take = () => this.#update((state) => state.problems.shift())
    return this.#stream(() => this.#state.problems.length > 0, take)
  }

  /** Stops synchronising, and ends all streams. Unsent changes stay in the store. */
  close() {
    this.#isClosed = true
    this.#isOnline = false
    this.#tabs?.close()
    this.#interrupt()
    this.#changed.notify()
  }
}
