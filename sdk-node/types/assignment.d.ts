/** Partition assignment: the members of a group share the partitions of its resources. */
import type { Json, Lease, LoopOptions, Stream, Waiting } from './leases'

/** A partition in one epoch. Send the epoch with everything you write, so that the store can refuse older ones. */
export interface OwnedPartition {
  resource: string
  partition: number
  epoch: bigint
}

/** What a member is asked to do with a partition. */
export interface Order extends OwnedPartition {
  /**
   * `acquire`: begin with it, or continue in another state or epoch. `release`: stop, and confirm, because the next owner
   * waits for that. `lost`: others have it already, so stop at once.
   */
  kind: 'acquire' | 'release' | 'lost'
  /** For `acquire`: `leader`, `follower`, or a state of the resource's own. */
  state: string
  /** The id of the partition's leader, if that is another member. */
  leader: string | null
}

/**
 * A member of an assignment. `for await` reports what it has to do with partitions. The loop ends when the membership is
 * released. If it is lost, the loop throws LeaseLostError, and all partitions are lost with it.
 */
export interface PartitionMembership extends Lease, AsyncIterable<Order> {
  /** Whether it was a member before and came back within its grace period. */
  readonly rejoined: boolean
  /**
   * Reports that one or more orders were carried out. Returns false if one doesn't hold any more; then another follows.
   * The next owner waits for the confirmation of `release`, and a follower counts only after that of `acquire`.
   * Confirm the others too: a member that doesn't counts as hanging, and is expelled after the group's `confirmMs`.
   */
  confirm(orders: Order | Order[], options?: Waiting): Promise<boolean>
  /** Fails with `SessionExpiredError` if the membership is lost or was taken over. */
  owned(resource: string, options?: Waiting): Promise<OwnedPartition[]>
  /** For `step.guard`: the transaction is applied only while this member owns the partition. */
  fence(owned: OwnedPartition, options?: Waiting): Promise<Pick<Lease, 'paths' | 'token'>>
  /**
   * Reports the loads of its partitions in a dimension, `load` by default. Partitions that it doesn't own are ignored.
   * So is a report in which no load has changed by more than a tenth.
   */
  reportLoad(
    resource: string,
    loads: { partition: number; load: number }[],
    options?: Waiting & { dimension?: string },
  ): Promise<void>
  /**
   * Gives its partitions to others before it stops; confirm the orders meanwhile. Returns true when it has none, and
   * false if no member can take the rest. The next process with this id gets partitions again.
   */
  drain(options?: Waiting): Promise<boolean>
}

export interface MemberPlace {
  region?: string
  zone?: string
  rack?: string
  /** The most replicas that it takes. */
  max?: number
  /** What others see, such as its address. */
  meta?: Json
  /** A member that returns within this time keeps its partitions. */
  graceMs?: number
}

export interface PartitionMember extends MemberPlace {
  id: string
  /** Its number in the group. */
  number: number
  /** False: its session ended, and its grace period runs. */
  present: boolean
  /** Whether it gives its partitions to others. */
  drained: boolean
  /** Its size in proportion to others; 1 if there is none. */
  capacity?: number
  limits: Record<string, number>
  tags: string[]
  /** Orders that it has left unconfirmed for some seconds. Always 0 in a routing table. */
  unconfirmed: number
}

export interface PartitionMemberOptions extends MemberPlace, Waiting {
  /** Its size in proportion to others. 1 by default. */
  capacity?: number
  /** What it has room for, by dimension. */
  limits?: Record<string, number>
  /** What resources can require. */
  tags?: string[]
  /** Takes the id from another session. `graceMs` implies it. */
  takeover?: boolean
}

export interface PartitionOwner {
  partition: number
  /** Send it with the work. A receiver that knows another epoch refuses it; then call `refresh`. */
  epoch: bigint
  member: PartitionMember
}

export interface Partition {
  partition: number
  /** The epoch of its owner; 0n if it never had one. */
  epoch: bigint
  /** The owner's id. */
  leader: string | null
  /** The ids of all members that have it, the owner first. */
  members: string[]
  /** The ids of those that will have it, if they are others. */
  targets: string[] | null
}

/** Who owns which partition. It is kept up to date, and answers without asking the cluster. */
export interface RoutingTable {
  /**
   * Returns the owner of a key's partition; null while it has none. Keys are distributed as Kafka's
   * Java producer does it.
   */
  owner(resource: string, key: string | Uint8Array): PartitionOwner | null
  ownerOf(resource: string, partition: number): PartitionOwner | null
  partitions(resource: string): Partition[]
  members(): PartitionMember[]
  /** Reads the table again, for instance after a receiver has refused an epoch. */
  refresh(options?: Waiting): Promise<void>
  /** Follows a resource: first all partitions, then those that have changed. */
  changes(resource: string, options?: Waiting): Stream<Partition[]>
}

export interface ResourceSettings {
  /** There can only become more. */
  partitions?: number
  /** How many members have each partition. The first is its owner. 1 by default. */
  replicas?: number
  /** `sticky` by default. `external` is for `planWith`. */
  strategy?: 'range' | 'round-robin' | 'sticky' | 'weighted' | 'external'
  /** The replicas of a partition are in different zones of this kind. */
  spread?: 'region' | 'zone' | 'rack' | 'none'
  /** Replicas share a zone if there is no other. */
  spreadSoft?: boolean
  /** Members must have these tags. */
  tags?: string[]
  /** Owners have these tags, if possible. */
  near?: string[]
  /** The most replicas of one member; 0: no limit. */
  memberMax?: number
  /** How uneven it may stay, in percent. */
  tolerance?: number
  /** Resources that no member has together with this one. */
  apart?: string[]
  /** A resource whose partitions have the same members as those of this one; empty for none. */
  together?: string
  /** The names of the replicas' states with their counts, such as `{ leader: 1, follower: 2 }`. */
  states?: Record<string, number>
  /** Any JSON for the application. */
  config?: Json
}

export interface ResourceInfo extends Required<Omit<ResourceSettings, 'spread' | 'together'>> {
  together: string | null
  spread: 'region' | 'zone' | 'rack' | null
  frozen: boolean
  /** The leaders that were set with `pin`, by partition. */
  pins: Record<string, string>
}

export interface PartitionGroupSettings {
  /** How long an owner may take to release a partition. */
  handoverMs?: number
  /** How many replicas may move at once; 0: no limit. */
  movesMax?: number
  /** How many members may be lost before maintenance begins; 0: it never does. */
  lostMax?: number
  /** How long partitions without an owner wait for an external planner; 10 s by default. */
  stepInMs?: number
  /** How long a member may leave an order unconfirmed before it is expelled: at least 1 s, or 0 for no limit. */
  confirmMs?: number
}

/** What became of a plan. */
export interface AppliedPlan {
  cause: string
  /** Partitions that got other members. */
  applied: number
  /** Partitions that had moved since the plan was made. */
  outdated: number
  /** Partitions whose change would have broken a rule, by rule. */
  refused: Record<string, number>
  zxid: bigint
  atMs: number
}

export interface PartitionGroupInfo extends Required<PartitionGroupSettings> {
  resources: string[]
  maintenance: 'manual' | 'automatic' | null
  frozen: boolean
  /** Why a plan is due. */
  planning: string | null
  /** The latest plans, the newest first. */
  plans: AppliedPlan[]
  /** The name of the elected external planner. */
  planner: string | null
  /** Why a plan of the external planner is due. */
  plannerDue: string | null
  /** For how long it has been due. */
  plannerDueMs: number | null
  /** Why the last plan of the external planner has failed. */
  plannerFailure: string | null
  /** How many releases were ever not confirmed within `handoverMs`. */
  overdueReleases: number
}

export interface PartitionOffset {
  partition: number
  /** What was committed last. */
  offset: bigint | null
  /** Where the partition ends, if that was reported. */
  end: bigint | null
  lag: bigint | null
}

/** What a planner of your own needs to know. */
export interface PlanningProblem {
  /** Changes with everything that a plan depends on. */
  inputs: bigint
  members: PartitionMember[]
  resources: { resource: string; replicas: number; partitions: Partition[]; weights: Record<string, number[]> }[]
}

/** A partition that a member owns, until `signal` is aborted. */
export interface ActivePartition extends OwnedPartition {
  /** The offset that was committed when the function began. */
  readonly offset: bigint | null
  /** Aborted when the partition moves or is lost, and at the end of the loop. The next owner waits for the function. */
  readonly signal: AbortSignal
  /** Whether the function may continue. This asks the clock, so it is right even before the signal is aborted. */
  readonly isHeld: boolean
  /** Stores how far it is processed. This is possible until the function ends, also after a release. */
  commit(offset: bigint | number, options?: Waiting): Promise<void>
  /** Reports its load, which the strategy `weighted` balances and planners see. */
  reportLoad(load: number, options?: Waiting): Promise<void>
  /** For `step.guard`: the transaction is applied only while this member owns the partition. */
  fence(options?: Waiting): Promise<Pick<Lease, 'paths' | 'token'>>
}

/** A member that hasn't joined yet. */
export interface JoiningMember {
  /**
   * Joins, and calls `body` for each partition that this member owns. If it throws, it is called again from the committed
   * offset. The member joins again after an outage, and waits while an earlier session still has its id.
   */
  run(body: (partition: ActivePartition) => unknown, options?: LoopOptions): Promise<void>
}

/** The ids of the members for some partitions, the owner first. Partitions that are left out stay as they are. */
export type Plan = { resource: string; partition: number; members: string[] }[]

/** Makes a plan. `signal` is aborted when it is no longer wanted. */
export type Planner = (problem: PlanningProblem, options: { signal: AbortSignal }) => Plan | Promise<Plan>

/** A group whose members share the partitions of its resources. */
export interface Assignment {
  groups(options?: Waiting): Promise<string[]>
  info(options?: Waiting): Promise<PartitionGroupInfo>
  members(options?: Waiting): Promise<PartitionMember[]>
  resource(resource: string, options?: Waiting): Promise<ResourceInfo>
  /**
   * Creates a resource, and the group if it is the first. It has one partition by default. With `ifAbsent`, a resource
   * with this name is no error, and keeps its settings.
   */
  create(resource: string, options?: ResourceSettings & Waiting & { ifAbsent?: boolean }): Promise<void>
  /** Changes settings of a resource. What isn't given stays. */
  configure(resource: string, options?: ResourceSettings & Waiting): Promise<void>
  configureGroup(options?: PartitionGroupSettings & Waiting): Promise<void>
  /** Sets what the partitions need of a dimension, from the first on. `load` by default: `weighted` balances it. */
  weigh(resource: string, weights: number[], options?: Waiting & { dimension?: string }): Promise<void>
  delete(resource: string, options?: Waiting): Promise<void>
  /** Deletes a group without members, with all its resources. */
  deleteGroup(options?: Waiting): Promise<void>
  join(id: string, options?: PartitionMemberOptions): Promise<PartitionMembership>
  member(id: string, options?: Omit<PartitionMemberOptions, 'signal'>): JoiningMember
  /** Gives a member's partitions to others, one after another. It stays a member without any. */
  drain(id: string, options?: Waiting): Promise<void>
  undrain(id: string, options?: Waiting): Promise<void>
  /** Makes a member the owner of a partition whenever it is present; null removes the pin. */
  pin(resource: string, partition: number, id: string | null, options?: Waiting): Promise<void>
  /** Moves no partition for the sake of balance; `undo` ends that. Without `resource` this is for the whole group. */
  freeze(options?: Waiting & { resource?: string; undo?: boolean }): Promise<void>
  /** During maintenance only partitions without an owner are assigned; `undo` ends it. */
  maintenance(options?: Waiting & { undo?: boolean }): Promise<void>
  /** Reads the routing table, and keeps it up to date as long as it is referenced. */
  table(options?: Waiting): Promise<RoutingTable>
  /** Waits until every partition has its owner, none moves, and no plan is due. */
  waitUntilSettled(resource: string, options?: Waiting): Promise<void>
  /**
   * Stores how far partitions are processed. It fails with StaleFenceError if a partition has another owner by now, and
   * with ConflictError if an offset is lower than the stored one, unless `rewind` is set. Then nothing is stored.
   */
  commit(
    resource: string,
    offsets: { partition: number; offset: bigint | number; epoch: bigint }[],
    options?: Waiting & { rewind?: boolean },
  ): Promise<void>
  /**
   * Sets offsets to any value: those of some partitions, or one for all. An owner gets a new epoch, so it can't commit
   * what it has processed meanwhile, and begins at the new offset.
   */
  setOffsets(
    resource: string,
    offsets: { partition: number; offset: bigint | number }[] | bigint | number,
    options?: Waiting,
  ): Promise<void>
  /** Stores where partitions end. The lag is counted from there. Ends go back only with `reset`. */
  ends(
    resource: string,
    ends: { partition: number; end: bigint | number }[],
    options?: Waiting & { reset?: boolean },
  ): Promise<void>
  offsets(resource: string, options?: Waiting): Promise<PartitionOffset[]>
  /** Plans the resources with the strategy `external`. Any number of processes may call this; one is elected. */
  planWith(planner: Planner, options?: LoopOptions & { name?: string; timeLimitMs?: number }): Promise<void>
  problem(options?: Waiting): Promise<PlanningProblem>
  /**
   * Proposes other members for partitions, the leader first; 150 at most. Changes that break a rule are refused one by
   * one. If `inputs` are still the same after the `last` piece of a plan, the cluster makes no plan of its own.
   */
  propose(
    changes: (OwnedPartition & { members: string[] })[],
    options?: Waiting & { inputs?: bigint; cause?: string; last?: boolean },
  ): Promise<{ applied: number; outdated: number; refused: Record<string, number> }>
}
