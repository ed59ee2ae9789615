/** Feature flags and settings that follow the cluster and work offline. */
import type { Json, Stream, Waiting } from './leases'

/** An attribute of a context. Rules see a date as RFC 3339 in UTC, and bytes as text. */
export type FlagAttribute =
  | Json
  | Date
  | Uint8Array
  | readonly FlagAttribute[]
  | ReadonlySet<FlagAttribute>
  | ReadonlyMap<string, FlagAttribute>
  | { [name: string]: FlagAttribute | undefined }

/** What targeting rules know about the user or device, such as `{ targetingKey: 'ann', plan: 'pro' }`. */
export type FlagContext = { targetingKey?: string } & { [name: string]: FlagAttribute | undefined }

/** Where a value comes from: the app itself, the cache on disk, or the cluster in this run of the app. */
export type FlagSource = 'default' | 'cache' | 'live'

export interface FlagsOptions {
  /** The folder where the newest values are kept for the next start. It may begin with `~`. */
  cache?: string
  /** Whose cache it is, such as the app or its user. Without it, a new token has a new cache. */
  cacheOwner?: string
  context?: FlagContext
  /** A flag document that the app brings along: an object, or JSON. */
  defaults?: { [name: string]: Json } | string | Uint8Array
}

export interface EvaluationOptions {
  /** Adds to the context of the flags, for this call. */
  context?: FlagContext
}

/** The value of a flag with all that is known about it. */
export interface FlagEvaluation<T> {
  value: T
  variant: string | null
  reason: 'STATIC' | 'TARGETING_MATCH' | 'DEFAULT' | 'DISABLED' | 'ERROR'
  source: FlagSource
  /** How old the value may be; 0 while the cluster reports every change. */
  ageMs: number | null
  /** As OpenFeature names it, such as `FLAG_NOT_FOUND` or `TYPE_MISMATCH`. */
  errorCode: string | null
  errorMessage: string
  metadata: { [name: string]: string | number | boolean }
}

export interface FlagStatus {
  source: FlagSource
  /** How old the values may be. Null without values from the cluster, and where this device's clock went back. */
  ageMs: number | null
  /** The zxid of the document's last change. */
  version: bigint | null
  /** What is wrong at present, in a sentence; empty if nothing is. */
  problem: string
}

/**
 * The values of all flags. Evaluation never fails: where a flag is missing, invalid or of another type, the default in the
 * call counts.
 */
export interface FlagValues {
  /** A switch. */
  bool(name: string, fallback: boolean, options?: EvaluationOptions): boolean
  /** A text. */
  string(name: string, fallback: string, options?: EvaluationOptions): string
  /** Any number. */
  number(name: string, fallback: number, options?: EvaluationOptions): number
  /** An object or an array. Integers beyond 2^53 in it are `bigint`. */
  json<T extends Json>(name: string, fallback: T, options?: EvaluationOptions): T
  /** The value with its reason, source and age. The type of `fallback` is the one that the flag must have. */
  details<T extends Json>(name: string, fallback: T, options?: EvaluationOptions): FlagEvaluation<T>
  /** The names of all flags, sorted. */
  names(): string[]
}

/** The flags of an app, which follow the cluster. */
export interface Flags extends FlagValues {
  /** All values as they are now. They don't change for as long as you use the snapshot. */
  snapshot(): FlagValues
  /** Replaces what targeting rules know about the user or device, for example after a login. */
  setContext(context: FlagContext): void
  readonly status: FlagStatus
  /** The names of flags that may have another value, after each change from now on. */
  readonly changes: Stream<string[]>
  /** True when live values no longer follow the cluster, and false when they do again. */
  readonly staleness: Stream<boolean>
  /** What is wrong, in sentences. The app continues with the values that it has. */
  readonly problems: Stream<string>
  /** Waits until the values come from the cluster. Returns false if the time is over before; 30 s by default. */
  waitUntilLive(options?: Waiting & { timeoutMs?: number }): Promise<boolean>
}
