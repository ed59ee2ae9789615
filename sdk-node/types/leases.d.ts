/** What recipes have in common: leases, streams and JSON. */
import type { LeaseLostError } from './errors'

/** Users' data: any JSON value. Integers beyond 2^53 are `bigint`. */
export type Json = null | boolean | number | string | bigint | Json[] | { [name: string]: Json | undefined }

export interface Waiting {
  /** Cancels the call. Its promise rejects with the reason of the signal. */
  signal?: AbortSignal
}

/** Options of the loops `work`, `run` and `planWith`. They continue after an outage, and reject only if that can't help. */
export interface LoopOptions {
  /** Stops the loop in order; then its promise is fulfilled. Without a signal, SIGTERM does that. */
  signal?: AbortSignal
  /** Receives what a function has thrown, and other problems that the loop continues after. By default they are logged. */
  onError?: (error: unknown) => void
}

export interface GracefulLoopOptions extends LoopOptions {
  /** How long running jobs and periodic calls may continue after a stop; 20 s by default. Then their signal is aborted. */
  stopGraceMs?: number
}

/** Changes for `for await`. The stream starts at once; leaving the loop ends it. */
export interface Stream<T> extends AsyncIterableIterator<T> {
  /** Waits until the stream is in place: changes from then on are reported. */
  ready(): Promise<void>
  next(): Promise<IteratorResult<T, undefined>>
  return(): Promise<IteratorResult<T, undefined>>
}

/** A lock, a permit, a leadership, a place at a barrier or a membership, until it is released or lost. */
export interface Lease extends AsyncDisposable {
  /** The fencing token: every later grant has a greater one. */
  readonly token: bigint
  /** The znodes of the grant, one for each key. */
  readonly paths: string[]
  /** The id under which the session holds it. */
  readonly holder: string
  readonly session: bigint
  /** Whether it is still held. This asks the clock, so it is right even before the loss was reported. */
  readonly isHeld: boolean
  /** How long it is certainly held if the cluster can't be reached. */
  readonly timeLeftMs: number
  /** Aborted with a LeaseLostError when it is lost. */
  readonly signal: AbortSignal
  /**
   * Waits until it is lost, and returns the reason; null if it is released first. Only this keeps the process alive.
   */
  lost(options?: Waiting): Promise<LeaseLostError | null>
  /** Releases it. The second time this does nothing. */
  release(options?: Waiting): Promise<void>
  /** Leaves it with the session: it is released when the session ends. */
  keep(options?: Waiting): Promise<void>
}

export interface LockLease extends Lease {
  /** Makes an exclusive lock a shared one. Its token stays. */
  downgrade(options?: Waiting): Promise<void>
}

/** A session that holds something, or waits for it. */
export interface Holder {
  session: bigint
  holder: string
  /** Null while it waits. */
  token: bigint | null
  meta: Json
}
