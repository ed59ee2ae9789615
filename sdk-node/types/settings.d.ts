// The settings of one user. docs/settings.md has the rules.

export interface SettingsOptions {
  /** The folder for values and unsent changes. Without it they are only in memory. */
  store?: string
  /** By default the subject of the JWT, or else `default`. */
  user?: string
  /** The values of keys for which the user has chosen none. They are not uploaded. */
  defaults?: Record<string, unknown>
  /** Keys that stay on this device. */
  local?: string[]
  /** Returns a fresh JWT. It is called for the first request, and whenever a token is refused. */
  token?: () => string | Promise<string>
}

export type SettingsEdit =
  | { op: 'set' | 'add' | 'discard'; key: string; value: unknown }
  | { op: 'increment'; key: string; value: number }
  | { op: 'remove'; key: string }

/** An edit of this device that has lost. A value is missing if the key was removed. */
export interface SettingsConflict {
  key: string
  mine?: any
  theirs?: any
}

export interface SettingsProblem {
  /** The name of an error code. */
  code: string
  message: string
  /** The edits that were dropped, if any. */
  edits: SettingsEdit[]
}

export interface SettingsStatus {
  /** Number of changes that the cluster hasn't confirmed. */
  pending: number
  online: boolean
  lastSync: Date | null
  /** Why the last request has failed. The device tries again by itself. */
  problem: SettingsProblem | null
}

/** Reads use no I/O. A write is in the store when it returns, and is sent in the background. */
export interface Settings {
  readonly user: string
  /** The value of a key, its default, or `undefined`. */
  get(key: string): any
  readonly values: Record<string, any>
  set(key: string, value: unknown): void
  /** Removes a key, so that its default counts again. */
  remove(key: string): void
  /** Adds an element to a list, unless the list has it. Never conflicts. */
  add(key: string, element: unknown): void
  /** Removes an element from a list. Never conflicts. */
  discard(key: string, element: unknown): void
  /** Adds to a whole number. Never conflicts. */
  increment(key: string, by?: number): void
  /** Makes edits that are applied together or not at all. */
  update(edits: SettingsEdit[]): void
  /** Waits until the cluster has all changes, and this device has the cluster's values. */
  flush(options?: { timeoutMs?: number; signal?: AbortSignal }): Promise<void>
  readonly status: SettingsStatus
  readonly statuses: AsyncIterableIterator<SettingsStatus>
  /** The keys whose values have changed, from now on. */
  readonly changes: AsyncIterableIterator<string[]>
  /** The store keeps each conflict until one reader has got it. */
  readonly conflicts: AsyncIterableIterator<SettingsConflict>
  /** Dropped changes, and what has happened to the store; kept like conflicts. */
  readonly problems: AsyncIterableIterator<SettingsProblem>
  /** Stops synchronising, and ends all streams. Unsent changes stay in the store. */
  close(): void
}
