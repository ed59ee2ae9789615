// `quorate/web`: settings and feature flags for browsers and React Native, over HTTP.
// Absent: native code, Node's modules, and everything that needs a session.
import { Connection, type Token } from './connection.mjs'
import { Flags } from './flags.mjs'
import { Run } from './machine.mjs'
import { Settings } from './settings.mjs'
import { indexedDbStore, memoryStore, type Store } from './stores.mjs'
import { QuorateError, type Values } from './values.mjs'

export type { Conflict, Problem } from './machine.mjs'
export type { SettingsStatus } from './settings.mjs'
export { indexedDbStore, type KeyValueStorage, memoryStore, type Store, storageStore } from './stores.mjs'
export { type Edit, QuorateError } from './values.mjs'
export type { Flags, Settings }

export interface ClientOptions {
  /** A JWT, or a function that returns a fresh one whenever the last one is refused. */
  token?: Token
  /** By default IndexedDB, or memory where there is none. */
  store?: Store
}

export interface SettingsOptions {
  /** By default the subject of the JWT, or else `default`. Name it to start without a token. */
  user?: string
  /** The values of keys for which the user has chosen none. They are not uploaded. */
  defaults?: Values
  /** Keys that stay on this device. */
  local?: string[]
}

export interface FlagsOptions {
  /** Whose cached values to use; as for settings. */
  user?: string
  /** What targeting rules know about the user or device. */
  context?: Values
  /** Time between two requests; 60 s by default. */
  refreshMs?: number
}

/** Returns the subject that a JWT names, without verifying it. */
function subjectOf(token: string | undefined): string | undefined {
  try {
    const bytes = atob(`${token}`.split('.')[1].replace(/-/g, '+').replace(/_/g, '/'))
    const escaped = [...bytes].map((byte) => `%${byte.charCodeAt(0).toString(16).padStart(2, '0')}`)
    return JSON.parse(decodeURIComponent(escaped.join(''))).sub
  } catch {
    return undefined
  }
}

function checkName(name: string) {
  if (/^[\w:-][\w.:-]{0,127}$/.test(name)) return name
  throw new QuorateError('BadArguments', `"${name}" is no name; expected letters, digits, - _ and .`)
}

/** The way to a cluster. It pauses by itself while its page is hidden. */
export class Client {
  #connection: Connection
  #store: Store
  #isPaused = false

  constructor(urls: string | string[], { token, store }: ClientOptions = {}) {
    const all = [urls].flat()
    const isSafe = token ? /^(https:|http:\/\/(localhost|127\.0\.0\.1|\[::1\])(:|\/|$))/ : /^https?:/
    if (all.length === 0 || !all.every((url) => isSafe.test(url))) {
      throw new QuorateError('BadArguments', 'expected https://, or http:// without a token or on this machine')
    }

    this.#connection = new Connection(all, token)
    this.#store = store ?? (typeof indexedDB === 'undefined' ? memoryStore() : indexedDbStore())
    globalThis.addEventListener?.('online', this.#follow)
    globalThis.document?.addEventListener('visibilitychange', this.#follow)
    this.#follow()
  }

  #follow = () => {
    this.#connection.isPaused = this.#isPaused || globalThis.document?.hidden === true
    this.#connection.activity.notify()
  }

  async #user(named?: string) {
    return named ?? subjectOf(await this.#connection.token()) ?? 'default'
  }

  /** Opens the settings of this app's user. Doesn't wait for the cluster. */
  async settings(app: string, { user, defaults = {}, local = [] }: SettingsOptions = {}) {
    const run = new Run(defaults, local)
    return Settings.open(this.#connection, this.#store, checkName(app), await this.#user(user), run)
  }

  /** Opens a flag set, with the stored values if there are some. Doesn't wait for the cluster. */
  async flags(set: string, { user, context = {}, refreshMs = 60_000 }: FlagsOptions = {}) {
    return Flags.open(this.#connection, this.#store, checkName(set), await this.#user(user), context, refreshMs)
  }

  /** Stops all requests until `resume`, for an app in the background. */
  pause() {
    this.#isPaused = true
    this.#follow()
  }

  resume() {
    this.#isPaused = false
    this.#follow()
  }

  /** Closes all settings and flags of this client. */
  close() {
    globalThis.removeEventListener?.('online', this.#follow)
    globalThis.document?.removeEventListener('visibilitychange', this.#follow)
    this.#connection.isClosed = true
    this.#connection.activity.notify()
  }
}

/** Returns a client for the listeners for devices at these URLs. It makes no request yet. */
export const connect = (urls: string | string[], options?: ClientOptions) => new Client(urls, options)
