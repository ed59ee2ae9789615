/**
 * Quorate for Node. Zxids, session ids and fencing tokens are `bigint`. Times are in ms, and their names end in `Ms`.
 *
 * Every function that returns a promise takes an `AbortSignal` in its options. Aborting it cancels the call, and what the
 * cluster had granted by then is released. Wrong types are a `TypeError`, wrong values a `RangeError`.
 */
/// <reference types="node" />
import type { Admin } from './types/admin'
import type { Assignment } from './types/assignment'
import type { Flags, FlagsOptions } from './types/flags'
import type * as recipes from './types/recipes'
import type { Settings, SettingsOptions } from './types/settings'
import type { Holder, Json, Lease, LockLease, Stream, Waiting } from './types/leases'
import type { RecipeClient, UntypedRecipe } from './types/typed'

export type * from './types/admin'
export type * from './types/assignment'
export type * from './types/flags'
export type * from './types/settings'
export * from './types/errors'
export type * from './types/leases'
export type * from './types/recipes'
export type * from './types/typed'

/** What a znode stores: text is written as UTF-8. */
export type Data = string | Uint8Array

/** Converts bytes for a queue, a shared value or metadata: to text if they are UTF-8, else to base64. */
export function fromBytes(data: Data): string | { base64: string }

/** Returns the bytes of `fromBytes` or of the command line. For any other value this is its JSON. */
export function toBytes(data: Json): Buffer

export interface TlsOptions {
  caFile?: string
  /** The CA's certificate as PEM text. */
  ca?: Data
  certFile?: string
  cert?: Data
  keyFile?: string
  key?: Data
  /** The name that the nodes' certificates must have, if it isn't the host's. */
  serverName?: string
}

export interface ConnectOptions extends Waiting {
  /** Name of a context of the command line, instead of a connection string. */
  context?: string
  /** Session timeout: how long the cluster keeps the session without hearing from this client. */
  timeoutMs?: number
  /** How long a call may take. */
  operationTimeoutMs?: number
  /** How long to try to connect. By default this fails as soon as no address could be reached. */
  connectTimeoutMs?: number
  /** Connects without a session, for reads and watches only. */
  sessionless?: boolean
  /**
   * Whether a new session is opened after the old one was lost. By default it is, unless the old one had created
   * ephemeral znodes. Without a new session, calls fail with SessionExpiredError until `reopen()`.
   */
  reopen?: boolean
  /**
   * The secret that `quorate token create` shows; by default the environment variable `QUORATE_TOKEN`. It is sent to another
   * machine with TLS only.
   */
  token?: string
  /** `user:password` */
  digest?: Data
  credentials?: { scheme: string; secret: Data }[]
  /** The only cluster that is accepted: its id in hex digits. */
  cluster?: string
  tls?: TlsOptions
}

/**
 * Connects, and waits for the session. The connection string is `quorate://host1,host2:port/namespace`. Without one,
 * `QUORATE_ENDPOINTS`, the context in use of the command line, or a cluster of `quorate dev` is used.
 */
export function connect(target: string | undefined, options?: ConnectOptions): Promise<Client>
export function connect(options?: ConnectOptions): Promise<Client>

/** Connects in the background: operations wait for the session. */
export function connectLazy(target: string | undefined, options?: Omit<ConnectOptions, 'signal'>): Client
export function connectLazy(options?: Omit<ConnectOptions, 'signal'>): Client

export interface Stat {
  /** Zxid of the change that created the znode. */
  czxid: bigint
  /** Zxid of the last change of its data. */
  mzxid: bigint
  /** Zxid of the last change of its list of children. */
  pzxid: bigint
  ctimeMs: number
  mtimeMs: number
  /** Number of changes of its data. */
  version: number
  /** Number of changes of its list of children. */
  cversion: number
  /** Number of changes of its ACL. */
  aversion: number
  /** The session that owns an ephemeral znode; 0n for all others. */
  ephemeralOwner: bigint
  dataLength: number
  numChildren: number
}

export interface Znode {
  path: string
  /** Empty if the znode has no data. */
  data: Buffer
  stat: Stat
}

export interface ReadOptions extends Waiting {
  /** Reads the connected node's own state, which may be a little older. By default reads are linearizable. */
  local?: boolean
}

export interface VersionOptions extends Waiting {
  /** The change is made only if this is the version. */
  version?: number
}

export interface CreateOptions {
  /** `container` znodes are deleted after their last child, `ephemeral` ones with the session. */
  mode?: 'persistent' | 'ephemeral' | 'container' | 'ttl'
  /** Selects the mode `ttl`: the znode is deleted after so long without changes and children. */
  ttlMs?: number
  /** Appends a number to the name. */
  sequential?: boolean
  /** Entries in the form `scheme:id:cdrwa`, for example `world:anyone:r`. */
  acl?: string[]
}

export interface ChildrenOptions extends ReadOptions {
  /** Only names that begin with this. */
  prefix?: string
  /** Only names that sort after this one. */
  after?: string
  /** Greatest number of children that one request reads. */
  pageSize?: number
}

export interface Change {
  /** `Emitted` by a recipe. `Resync`: changes up to `zxid` may have been missed, so read again. */
  kind: 'Created' | 'Deleted' | 'DataChanged' | 'ChildrenChanged' | 'AclChanged' | 'Emitted' | 'Resync'
  /** Empty for `Resync`. */
  path: string
  zxid: bigint
  /** Position among the changes of this zxid. */
  index: number
  /** The data at the time of delivery, with `withValues`. */
  data?: Buffer
  stat?: Stat
}

export interface WatchOptions extends Waiting {
  /** Watches the whole subtree. */
  recursive?: boolean
  /** Ends after the first change of the data, or of the list of children. */
  oneShot?: 'data' | 'children'
  /** Reports every change after this zxid, or after a change that another watch has reported. */
  since?: bigint | number | Pick<Change, 'zxid' | 'index'>
  /** Returns data and stat with each change. */
  withValues?: boolean
  aclChanges?: boolean
}

/** Made by the functions of `compare`. */
export interface Comparison {
  kind: string
  path: string
  data?: Data
  number?: bigint
}

/** Made by the functions of `step`. */
export interface Step extends Comparison {
  create?: CreateOptions
}

/** What must hold for the steps of a transaction. */
export const compare: {
  exists(path: string): Comparison
  absent(path: string): Comparison
  version(path: string, version: number): Comparison
  mzxid(path: string, zxid: bigint | number): Comparison
  czxid(path: string, zxid: bigint | number): Comparison
  data(path: string, data: Data): Comparison
  numChildren(path: string, count: number): Comparison
}

/** The steps of transactions. */
export const step: {
  create(path: string, data?: Data, options?: CreateOptions): Step
  createIfAbsent(path: string, data?: Data, options?: CreateOptions): Step
  set(path: string, data: Data, options?: { version?: number }): Step
  delete(path: string, options?: { version?: number }): Step
  check(path: string, options?: { version?: number }): Step
  checkAbsent(path: string): Step
  /** The transaction fails with GuardFailedError unless the lease is held. One step for each key of the lease. */
  guard(lease: Pick<Lease, 'paths' | 'token'>): Step[]
}

export interface Transaction {
  when?: (Comparison | Comparison[])[]
  steps?: (Step | Step[])[]
  orElse?: (Step | Step[])[]
}

export interface TransactionResult {
  /** Whether all comparisons held, so that `steps` and not `orElse` were applied. */
  succeeded: boolean
  steps: { kind: 'created' | 'existed' | 'deleted' | 'kept' | 'set' | 'checked'; path?: string; stat?: Stat }[]
}

export interface QuotaLimits {
  count?: number | null
  bytes?: number | null
  countHard?: number | null
  bytesHard?: number | null
}

export interface Reply {
  data: Buffer
  zxid: bigint
}

export interface LockOptions extends Waiting {
  /** Other shared holders may hold it at the same time. */
  shared?: boolean
  /** Shown to others who look at the holders. Unless it is shared, the default has `host`, `pid` and `program`. */
  meta?: Json
  /** Another instance of the recipe `lock`. */
  instance?: string
}

export interface LockHolder extends Holder {
  mode: 'exclusive' | 'shared'
}

/** A connection to a cluster, with its session. Close it: otherwise its locks and ephemeral znodes stay until the timeout. */
export class Client implements AsyncDisposable {
  private constructor()
  /** Administration of the cluster. */
  readonly admin: Admin
  readonly state: 'Connecting' | 'Connected' | 'Suspended' | 'Lost' | 'Closed'
  /** The session's id; 0n without a session. */
  readonly session: bigint
  /** The session timeout as the cluster has granted it. */
  readonly sessionTimeoutMs: number
  /** The newest zxid that this client has seen. */
  readonly lastZxid: bigint

  /**
   * Closes the connection until `resume()`, for an app in the background. Calls wait meanwhile, and watches report afterwards
   * what they missed. A session ends if the pause is longer than its timeout.
   */
  pause(): void
  /** Connects again after `pause()`. */
  resume(): void
  /**
   * Returns the same client, whose requests belong to a distributed trace. `traceparent` is W3C's header of the calling span,
   * as OpenTelemetry's `propagation.inject` writes it.
   */
  traced(traceparent: string): Client
  /** Opens the feature flags and settings in `/flags/<name>`. Returns at once, also without a network. */
  flags(name: string, options?: FlagsOptions): Promise<Flags>

  /** Opens the settings of this app's user. Doesn't wait for the cluster. */
  settings(app: string, options?: SettingsOptions): Promise<Settings>

  get(path: string, options?: ReadOptions): Promise<Znode>
  /** Returns the stat, or null if there is no such znode. */
  exists(path: string, options?: ReadOptions): Promise<Stat | null>
  /** Creates a znode. The returned path has the number of a sequential one. */
  create(path: string, data?: Data, options?: CreateOptions & Waiting): Promise<{ path: string; stat: Stat }>
  set(path: string, data: Data, options?: VersionOptions): Promise<Stat>
  /** Deletes a znode without children. */
  delete(path: string, options?: VersionOptions): Promise<void>
  /** Returns the names of all children, sorted. */
  children(path: string, options?: ChildrenOptions): Promise<string[]>
  /** Lists the children page by page, on demand with their data and stat. */
  childNodes<D extends boolean = false, S extends boolean = false>(
    path: string,
    options?: ChildrenOptions & { withData?: D; withStat?: S },
  ): AsyncGenerator<
    { name: string } & (D extends true ? { data: Buffer } : unknown) & (S extends true ? { stat: Stat } : unknown),
    void
  >
  getAcl(path: string, options?: Waiting): Promise<{ acl: string[]; stat: Stat }>
  /** Replaces the ACL. `version` is compared with the `aversion` of the stat. */
  setAcl(path: string, acl: string[], options?: VersionOptions): Promise<Stat>
  /** Runs `steps` if all comparisons of `when` hold, otherwise those of `orElse`. All are applied, or none. */
  txn(transaction: Transaction, options?: Waiting): Promise<TransactionResult>
  /** Follows changes. Nothing is missed when the client reconnects to another node. */
  watch(path: string, options?: WatchOptions): Stream<Change>

  /** Creates a znode and its missing parents. */
  ensurePath(path: string, options?: Waiting): Promise<void>
  /** Deletes a znode with everything below it. Returns the number of deleted znodes. */
  deleteTree(path: string, options?: Waiting): Promise<number>
  /** Counts the znodes below a path. */
  count(path: string, options?: Waiting): Promise<number>
  /** Lists the ephemeral znodes of this session below a path. */
  ephemerals(path?: string, options?: Waiting): Promise<string[]>
  quota(path: string, options?: Waiting): Promise<{ count: number; bytes: number; limits: Required<QuotaLimits> }>
  /** Limits a subtree. Beyond `count` and `bytes` the cluster warns, beyond the hard limits it refuses writes. */
  setQuota(path: string, limits: QuotaLimits, options?: Waiting): Promise<void>

  /** Follows the states of the session. The first item is the current state. */
  states(options?: Waiting): Stream<Client['state']>
  /** Follows what recipes send to this session, such as the reason of a loss. */
  notices(options?: Waiting): Stream<{ instance: string; zxid: bigint; payload: Json }>
  /** Returns the identities of this client, as ACLs see them. */
  identities(options?: Waiting): Promise<string[]>
  /** Waits until the connected node has caught up, for local reads after it. */
  sync(options?: Waiting): Promise<bigint>
  /** Opens a new session after the old one was lost. */
  reopen(options?: Waiting): Promise<void>

  /** Calls a method of any recipe. */
  call(instance: string, method: string, args?: Data, options?: Waiting & { timeoutMs?: number }): Promise<Reply>
  /** Runs a read-only method of any recipe. */
  query(instance: string, method: string, args?: Data, options?: ReadOptions): Promise<Reply>
  /** Returns the methods of a recipe's instance. With `typeof` a recipe in TypeScript, they have its types. */
  recipe<Of extends UntypedRecipe = UntypedRecipe>(instance: string): RecipeClient<Of>

  /** Waits for the lock of a key, or of several keys together. */
  lock(keys: string | string[], options?: LockOptions & { timeoutMs?: number }): Promise<LockLease>
  /** Acquires a lock if it is free; returns null otherwise. */
  tryLock(keys: string | string[], options?: LockOptions): Promise<LockLease | null>
  /**
   * Runs `body` while a lock is held. If the lock is lost, this rejects with LeaseLostError at once, and `lease.signal`
   * is aborted. The body runs on until it ends itself; this client's next `withLock` for the key waits for that.
   */
  withLock<T>(
    keys: string | string[],
    options: (LockOptions & { timeoutMs?: number }) | undefined,
    body: (lease: LockLease) => T | Promise<T>,
  ): Promise<T>
  lockHolders(key: string, options?: recipes.InstanceOptions & Waiting): Promise<LockHolder[]>
  /** Lists the waiting clients in the order of their turns. */
  lockWaiters(key: string, options?: recipes.InstanceOptions & Waiting): Promise<LockHolder[]>
  /** Takes a lock away from its holders, or only from the one with this token. Returns them. */
  breakLock(
    key: string,
    options?: recipes.InstanceOptions & Waiting & { reason?: Json; token?: bigint },
  ): Promise<LockHolder[]>
  /** Follows the list of holders. */
  observeLock(key: string, options?: recipes.InstanceOptions & Waiting): Stream<LockHolder[]>

  semaphore(key: string, options?: recipes.InstanceOptions & { limit?: number }): recipes.Semaphore
  election(key: string, options?: recipes.InstanceOptions): recipes.Election
  barrier(key: string, options?: recipes.InstanceOptions): recipes.Barrier
  group(name: string, options?: recipes.InstanceOptions): recipes.Group
  /** A group whose members share the partitions of its resources. */
  assignment(group: string, options?: recipes.InstanceOptions): Assignment
  queue(key: string, options?: recipes.InstanceOptions): recipes.Queue
  counter(key: string, options?: recipes.InstanceOptions): recipes.Counter
  sharedValue(key: string, options?: recipes.InstanceOptions): recipes.SharedValue
  /** A rate limit that all clients with this key share. */
  tokenBucket(key: string, rate: recipes.Rate): recipes.TokenBucket
  idRange(key: string, options?: recipes.InstanceOptions): recipes.IdRange

  /** Makes any request by its name, with JSON text as arguments and result. The other methods are easier to use. */
  requestJson(name: string, args?: string, options?: Waiting): Promise<string>
  /** Closes the session: its ephemeral znodes and leases go at once. */
  close(options?: Waiting): Promise<void>
  [Symbol.asyncDispose](): Promise<void>
}
