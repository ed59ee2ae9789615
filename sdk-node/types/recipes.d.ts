/** The standard recipes. Each handle is for one key, and making it sends nothing. */
import type { GracefulLoopOptions, Holder, Json, Lease, Stream, Waiting } from './leases'

export interface InstanceOptions {
  /** Another instance of the recipe. */
  instance?: string
}

export interface TimeoutOptions extends Waiting {
  /** The longest wait; then the call fails with OperationTimeoutError, and `retry` is `safe`. */
  timeoutMs?: number
}

export interface PermitLease extends Lease {
  /** For permits with `leaseMs`: starts the time again. */
  renew(leaseMs: number, options?: Waiting): Promise<void>
}

export interface PermitHolder extends Holder {
  permits: number
}

export interface PermitOptions extends Waiting {
  /** 1 by default. */
  permits?: number
  /** Shown to others who look at the holders; by default `host`, `pid` and `program`. */
  meta?: Json
}

export interface SemaphoreState {
  limit: number
  used: number
  pinned: boolean
}

export interface Semaphore {
  acquire(options?: PermitOptions & TimeoutOptions): Promise<PermitLease>
  /** Takes permits if they are free. With `leaseMs` they come back by themselves after that time. */
  tryAcquire(options?: PermitOptions & { leaseMs?: number }): Promise<PermitLease | null>
  withPermits<T>(
    options: (PermitOptions & TimeoutOptions) | undefined,
    body: (lease: PermitLease) => T | Promise<T>,
  ): Promise<T>
  state(options?: Waiting): Promise<SemaphoreState>
  /** Sets the number of permits, and keeps the semaphore while it isn't used. */
  resize(limit: number, options?: Waiting): Promise<SemaphoreState>
  delete(options?: Waiting): Promise<void>
  holders(options?: Waiting): Promise<PermitHolder[]>
  waiters(options?: Waiting): Promise<PermitHolder[]>
  observe(options?: Waiting): Stream<PermitHolder[]>
}

export interface Leadership extends Lease {
  /** Changes the data that others see. */
  proclaim(data: Json, options?: Waiting): Promise<void>
  /** Makes the candidate with this id the leader. This lease is lost then. */
  handOver(to: string, options?: Waiting): Promise<void>
}

export interface Leader {
  token: bigint
  /** Counts the leaders. */
  ordinal: number
  session: bigint
  holder: string
  data: Json
}

export interface Candidate {
  session: bigint
  holder: string
  priority: number
  data: Json
}

export interface CandidateOptions extends Waiting {
  /** The id under which others see this candidate. */
  id?: string
  /** For example an address. */
  data?: Json
  /** The highest leads first. */
  priority?: number
}

export interface Election {
  /** Waits until this candidate leads. */
  campaign(options?: CandidateOptions & TimeoutOptions): Promise<Leadership>
  /** Leads if there is no leader. */
  tryCampaign(options?: CandidateOptions): Promise<Leadership | null>
  withLeadership<T>(
    options: (CandidateOptions & TimeoutOptions) | undefined,
    body: (lease: Leadership) => T | Promise<T>,
  ): Promise<T>
  /**
   * Calls `body` whenever this candidate is elected, or once in each `everyMs` while it leads. `lease.signal` is aborted
   * at a loss and at the end. If the body returns, the candidate stays the leader. If it throws, the candidate resigns,
   * and campaigns again a little later.
   */
  run(
    body: (lease: Leadership) => unknown,
    options?: Omit<CandidateOptions, 'signal'> & GracefulLoopOptions & { everyMs?: number },
  ): Promise<void>
  leader(options?: Waiting): Promise<Leader | null>
  /** Lists the candidates in the order in which they would lead. */
  candidates(options?: Waiting): Promise<Candidate[]>
  /** Removes the leader, or only the one with this token. Returns it. */
  depose(options?: Waiting & { reason?: Json; token?: bigint }): Promise<Leader>
  /** Follows the leadership. No leader is left out. */
  observe(options?: Waiting): Stream<{ leader: Leader | null; reason: Json }>
}

export interface BarrierState {
  rendezVous: { waiting: number; parties: number } | null
  double: { entering: number; inside: number; leaving: number; parties: number } | null
  gate: 'open' | 'closed'
  latch: number | null
}

export interface Barrier {
  /** Rendezvous: waits until so many wait. */
  wait(parties: number, options?: TimeoutOptions): Promise<void>
  /** Double barrier: waits until so many have entered. Releasing the lease waits until all leave. */
  enter(parties: number, options?: TimeoutOptions): Promise<Lease>
  /** Closes the gate: `pass` waits. An ephemeral gate opens when this session ends. */
  close(options?: Waiting & { ephemeral?: boolean }): Promise<void>
  /** Opens the gate. Returns whether it was closed. */
  open(options?: Waiting): Promise<boolean>
  pass(options?: TimeoutOptions): Promise<void>
  /** Creates a latch that opens after so many count-downs. */
  setLatch(count: number, options?: Waiting): Promise<void>
  /** Returns what is left. */
  countDown(by?: number, options?: Waiting): Promise<number>
  waitForLatch(options?: TimeoutOptions): Promise<void>
  state(options?: Waiting): Promise<BarrierState>
}

export interface Member {
  id: string
  /** False while the member is away within its grace period. */
  present: boolean
  /** Null while the member is away, and in changes. */
  session: bigint | null
  token: bigint
  meta: Json
  tags: string[] | null
  /** When the grace period ends, in ms of the cluster's clock. */
  untilMs: number | null
}

export interface Membership extends Lease {
  /** Whether it was a member before and came back within its grace period. */
  readonly rejoined: boolean
  /** Changes metadata or tags. What isn't given stays. */
  update(options?: Waiting & { meta?: Json; tags?: string[] }): Promise<void>
}

export type GroupChange =
  | { kind: 'members'; members: Member[] }
  | { kind: 'joined' | 'updated'; member: Member }
  | { kind: 'left'; member: Member; reason: Json }

export interface JoinOptions extends Waiting {
  meta?: Json
  /** Others can list the members with a tag. */
  tags?: string[]
  /** How long the member stays after its session has ended, so that a restart isn't a change. */
  graceMs?: number
  /** Takes the id from another session. */
  takeover?: boolean
}

export interface Group {
  join(id: string, options?: JoinOptions): Promise<Membership>
  members(options?: Waiting & { tag?: string }): Promise<Member[]>
  expel(id: string, options?: Waiting & { reason?: Json }): Promise<void>
  /** Follows the group: first all members, then each change. */
  observe(options?: Waiting): Stream<GroupChange>
}

export interface ItemOptions {
  /** The highest is taken first. */
  priority?: number
  /** The item isn't taken before. */
  delayMs?: number
  /** While an item with this key is in the queue, another one isn't added. */
  dedup?: string
}

/** An item of a queue that this session works on. It must be acknowledged, or it is given to another. */
export interface Job<T = any> {
  readonly id: string
  /** The fencing token of this attempt. */
  readonly token: bigint
  readonly data: T
  readonly priority: number
  /** Number of this attempt, from 1. */
  readonly attempts: number
  readonly isHeld: boolean
  readonly timeLeftMs: number
  /** Aborted with a LeaseLostError when the item is lost, and together with the signal of `run`. */
  readonly signal: AbortSignal
  /**
   * Runs `body` while the item is extended, and waits for its end in any case. If it returns, the item is acknowledged.
   * If it throws, the attempt has failed; but after `options.signal` was aborted, the attempt doesn't count. If the item
   * was lost, this rejects with LeaseLostError.
   */
  run<R>(body: (job: Job<T>) => R | Promise<R>, options?: Waiting): Promise<R>
  /** Starts the visibility timeout again. */
  extend(options?: Waiting): Promise<void>
  /** Removes the item: the work is done. */
  ack(options?: Waiting): Promise<void>
  /**
   * Gives the item back as a failed attempt, for `delayMs` or else the queue's retry delay. Returns whether it is a dead
   * letter now.
   */
  nack(reason?: Json, options?: Waiting & { delayMs?: number }): Promise<boolean>
}

export interface TakeOptions extends Waiting {
  /** How long the item stays with this session if it is neither acknowledged nor extended. */
  visibilityMs?: number
  /** How long the body of `withJob` or `run` may take. Then the item is lost, as a failed attempt. */
  timeLimitMs?: number
}

export interface QueueSettings {
  /** Greatest number of items. */
  max: number
  visibilityMs: number
  /** How often an item is tried before it is a dead letter. */
  attempts: number
  /** Greatest number of dead letters. */
  deadMax: number
  /** The pause after the first failed attempt; it doubles each time. Null if the cluster's recipe has no delay. */
  retryDelayMs?: number | null
  /** The longest pause after a failed attempt. */
  retryDelayMaxMs?: number | null
}

export interface QueueStats extends QueueSettings {
  ready: number
  delayed: number
  inFlight: number
  dead: number
  /** Dead letters that were deleted because there were too many. Null if the cluster's recipe doesn't count them. */
  deadDropped?: number | null
  takers: number
  putters: number
}

export interface Queue {
  /** Puts an item; waits while the queue is full. Returns the item's id. */
  put(data: Json, options?: ItemOptions & TimeoutOptions): Promise<string>
  /** Puts an item if there is room. Returns its id, or null. */
  tryPut(data: Json, options?: ItemOptions & Waiting): Promise<string | null>
  /**
   * Puts items: all or none, if there are at most 24 with 32 KiB together. A longer list is put in pieces, which aren't
   * atomic: after an error with `maybeApplied`, the first ones may be in the queue.
   */
  putAll(
    items: ({ data: Json } & ItemOptions)[],
    options?: TimeoutOptions,
  ): Promise<{ ids: string[]; duplicates: number }>
  tryPutAll(
    items: ({ data: Json } & ItemOptions)[],
    options?: Waiting,
  ): Promise<{ ids: string[]; duplicates: number } | null>
  /** Waits for an item. */
  take<T = any>(options?: TakeOptions & TimeoutOptions): Promise<Job<T>>
  /**
   * Calls `body` for each item, for `concurrency` items at a time. An item is extended while its body runs, and removed
   * when it returns. If it throws, the item is tried again with a growing delay.
   */
  work<T = any>(
    body: (job: Job<T>) => unknown,
    options?: Omit<TakeOptions, 'signal'> & GracefulLoopOptions & { concurrency?: number },
  ): Promise<void>
  /** Waits for an item, also during an outage, and runs `body` with it as `Job.run` does. */
  withJob<T = any, R = unknown>(
    options: (TakeOptions & TimeoutOptions) | undefined,
    body: (job: Job<T>) => R | Promise<R>,
  ): Promise<R>
  /** Acknowledges any number of jobs in a few calls, not atomically. Returns the ids of those that were lost. */
  ackAll(jobs: Job[], options?: Waiting): Promise<string[]>
  /** Waits for an item, and takes up to `max` that are there. */
  takeBatch<T = any>(max: number, options?: TakeOptions & TimeoutOptions): Promise<Job<T>[]>
  /** Takes an item if there is one. */
  tryTake<T = any>(options?: TakeOptions): Promise<Job<T> | null>
  tryTakeBatch<T = any>(max: number, options?: TakeOptions): Promise<Job<T>[]>
  stats(options?: Waiting): Promise<QueueStats>
  /** Changes settings. Returns all of them. */
  configure(options?: Partial<QueueSettings> & Waiting): Promise<QueueSettings>
  /** Lists ready items in the order in which they would be taken. `max` is 10 by default, and 10,000 at most. */
  peek<T = any>(
    options?: Waiting & { max?: number },
  ): Promise<{ id: string; data: T; priority: number; attempts: number }[]>
  /** Removes the ready and the delayed items, and returns their number. Items in flight and dead letters stay. */
  purge(options?: Waiting): Promise<number>
  deadLetters(
    options?: Waiting,
  ): Promise<{ id: string; data: Json; priority: number; attempts: number; reason: Json }[]>
  /** Makes a dead letter an item again. */
  revive(id: string, options?: Waiting): Promise<void>
  /** Makes all dead letters items again. Returns their number. */
  reviveAll(options?: Waiting): Promise<number>
  /** Removes a dead letter. */
  discard(id: string, options?: Waiting): Promise<void>
  /** Deletes an empty queue. */
  delete(options?: Waiting): Promise<void>
}

/** A number of 64 bits. */
export interface Counter {
  /** Adds, if the sum is within the bounds; otherwise it fails with LimitExceededError. Returns the sum. */
  add(delta?: bigint | number, options?: Waiting & { min?: bigint | number; max?: bigint | number }): Promise<bigint>
  get(options?: Waiting): Promise<bigint | null>
  /** Returns the previous number. */
  set(value: bigint | number, options?: Waiting): Promise<bigint | null>
  /** Sets the number if it is the expected one; null expects none. */
  compareAndSet(
    expected: bigint | number | null,
    value: bigint | number,
    options?: Waiting,
  ): Promise<{ swapped: true } | { swapped: false; actual: bigint | null }>
  delete(options?: Waiting): Promise<void>
}

/** A JSON value that several sessions share. */
export interface SharedValue {
  get(options?: Waiting): Promise<{ value: Json; version: bigint }>
  /** Sets the value, if its version is the given one; 0 expects none. Returns the new version. */
  set(value: Json, options?: Waiting & { version?: bigint | number }): Promise<bigint>
  delete(options?: Waiting & { version?: bigint | number }): Promise<void>
}

export interface Rate extends InstanceOptions {
  /** Greatest number of tokens. The bucket is full at first. */
  capacity: number
  /** So many tokens come back in every period. */
  refill: number
  /** 1000 by default. */
  periodMs?: number
}

export interface TokenBucket {
  /** Takes tokens if there are enough. `retryMs`: when there will be enough. */
  take(
    tokens?: number,
    options?: Waiting,
  ): Promise<{ allowed: true; left: number } | { allowed: false; retryMs: number }>
}

/** Ids that are given out once. */
export interface IdRange {
  /** Reserves `count` ids that follow each other. Returns the first. */
  reserve(count?: number, options?: Waiting): Promise<bigint>
}
