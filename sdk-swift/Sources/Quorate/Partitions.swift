import Foundation

/// A member as its group knows it.
public struct PartitionMember: Hashable, Sendable, Decodable {
    /// Its id.
    public let id: String
    /// `false`: its session has ended, and its grace period isn't over.
    public let present: Bool
    /// Whether it gives its partitions to others.
    public let drained: Bool
    /// Its zones, if it named them.
    public let region, zone, rack: String?
    /// Its size in proportion to others. `nil`: 1.
    public let capacity: Int?
    /// The most replicas that it takes.
    public let max: Int?
    /// What it has room for, by dimension.
    public let limits: [String: UInt64]?
    /// Its tags.
    public let tags: [String]?
    /// What it wants others to see, such as its address.
    public let metadata: JSONValue?
    /// How many orders it has left unconfirmed for some seconds, if any. A routing table doesn't have it.
    public let unconfirmed: Int?

    enum CodingKeys: String, CodingKey {
        case id, present, drained, region, zone, rack, capacity, max, limits, tags, unconfirmed
        case metadata = "meta"
    }
}

/// The member that owns a partition.
public struct PartitionOwner: Hashable, Sendable, Decodable {
    /// The partition.
    public let partition: Int
    /// Send it with the work. A receiver that knows another epoch refuses it; then call ``RoutingTable/refresh()``.
    public let epoch: UInt64
    /// The member.
    public let member: PartitionMember

    enum CodingKeys: String, CodingKey { case partition, epoch, member }

    public init(from decoder: any Decoder) throws {
        let fields = try decoder.container(keyedBy: CodingKeys.self)
        partition = try fields.decode(Int.self, forKey: .partition)
        epoch = try fields.id(.epoch)
        member = try fields.decode(PartitionMember.self, forKey: .member)
    }
}

/// A partition as it is now.
public struct Partition: Hashable, Sendable, Decodable {
    /// Its number.
    public let partition: Int
    /// The epoch of its owner. 0: it never had one.
    public let epoch: UInt64
    /// The owner's id.
    public let leader: String?
    /// The ids of all members that have it, the owner first.
    public let members: [String]
    /// The ids of those that will have it, if they are others.
    public let targets: [String]?

    enum CodingKeys: String, CodingKey { case partition, epoch, leader, members, targets }

    public init(from decoder: any Decoder) throws {
        let fields = try decoder.container(keyedBy: CodingKeys.self)
        partition = try fields.decode(Int.self, forKey: .partition)
        epoch = try fields.id(.epoch)
        leader = try fields.decodeIfPresent(String.self, forKey: .leader)
        members = try fields.decode([String].self, forKey: .members)
        targets = try fields.decodeIfPresent([String].self, forKey: .targets)
    }
}

/// The state of replicas, such as `leader`, and how many members of a partition have it.
public struct ReplicaState: Hashable, Sendable, Codable {
    /// Its name.
    public let name: String
    /// How many members have it.
    public let count: Int

    public init(_ name: String, _ count: Int) { (self.name, self.count) = (name, count) }

    public init(from decoder: any Decoder) throws {
        var pair = try decoder.unkeyedContainer()
        (name, count) = (try pair.decode(String.self), try pair.decode(Int.self))
    }

    public func encode(to encoder: any Encoder) throws {
        var pair = encoder.unkeyedContainer()
        try pair.encode(name)
        try pair.encode(count)
    }
}

/// Settings of a resource. Those that are `nil` stay as they are.
public struct ResourceSettings: Sendable {
    /// How members are chosen.
    public enum Strategy: String, Sendable, Decodable {
        case range, sticky, weighted
        case roundRobin = "round-robin"
        /// A planner of your own chooses.
        case external
    }

    /// Zones over which the replicas of a partition are spread.
    public enum Spread: String, Sendable, Decodable { case region, zone, rack, none }

    /// How many partitions there are. They can only become more.
    public var partitions: Int?
    /// How many members have each partition. The first is its owner.
    public var replicas: Int?
    /// How members are chosen.
    public var strategy: Strategy?
    /// Replicas of a partition are in different zones of this kind.
    public var spread: Spread?
    /// Whether replicas share a zone if there is no other.
    public var sharesZones: Bool?
    /// Tags that members must have.
    public var tags: [String]?
    /// Tags that owners have, if possible.
    public var near: [String]?
    /// The most replicas of one member. 0: no limit.
    public var maxPerMember: Int?
    /// How uneven it may stay, in percent.
    public var tolerance: Int?
    /// Resources that no member has together with this one.
    public var apart: [String]?
    /// The replicas' states. The first one has the owner.
    public var states: [ReplicaState]?
    /// Any data for the application.
    public var config: (any Encodable & Sendable)?
    /// A resource whose partitions have the same members as those of this one. Empty: none.
    public var together: String?

    public init(
        partitions: Int? = nil, replicas: Int? = nil, strategy: Strategy? = nil, spread: Spread? = nil,
        sharesZones: Bool? = nil, tags: [String]? = nil, near: [String]? = nil, maxPerMember: Int? = nil,
        tolerance: Int? = nil, apart: [String]? = nil, states: [ReplicaState]? = nil,
        config: (any Encodable & Sendable)? = nil, together: String? = nil
    ) {
        (self.partitions, self.replicas, self.strategy, self.spread) = (partitions, replicas, strategy, spread)
        (self.sharesZones, self.tags, self.near, self.maxPerMember) = (sharesZones, tags, near, maxPerMember)
        (self.tolerance, self.apart, self.states, self.config) = (tolerance, apart, states, config)
        self.together = together
    }

    func added(to arguments: Arguments) throws -> Arguments {
        let counts = arguments.with("partitions", partitions).with("replicas", replicas)
            .with("member_max", maxPerMember).with("tolerance", tolerance)
        let rules = counts.with("strategy", strategy?.rawValue).with("spread", spread?.rawValue).with("tags", tags)
            .with("near", near).with("apart", apart).with("together", together)
        return try rules.with("spread_soft", data: sharesZones).with("states", data: states).with(
            "config", data: config)
    }
}

/// The settings of a resource. ``ResourceSettings`` describes them.
public struct ResourceInfo: Hashable, Sendable, Decodable {
    public let partitions: Int
    public let replicas: Int
    public let strategy: ResourceSettings.Strategy
    public let spread: ResourceSettings.Spread?
    public let sharesZones: Bool
    /// Whether no partition moves for the sake of balance.
    public let frozen: Bool
    public let tags: [String]?
    public let near: [String]?
    public let maxPerMember: Int
    public let tolerance: Int
    public let apart: [String]?
    public let together: String?
    /// The owners that were set with `pin`, by partition.
    public let pins: [String: String]?
    public let states: [ReplicaState]
    public let config: JSONValue?

    enum CodingKeys: String, CodingKey {
        case partitions, replicas, strategy, spread, frozen, tags, near, tolerance, apart, pins, states, config
        case together
        case sharesZones = "spread_soft"
        case maxPerMember = "member_max"
    }
}

/// What became of a plan.
public struct AppliedPlan: Hashable, Sendable, Decodable {
    /// Why it was made.
    public let cause: String
    /// How many partitions got other members.
    public let applied: Int
    /// How many partitions had moved since the plan was made.
    public let outdated: Int
    /// How many changes would have broken a rule, by rule.
    public let refused: [String: Int]?
    /// The change that applied it.
    public let zxid: UInt64
    /// When, by the cluster's clock.
    public let date: Date

    enum CodingKeys: String, CodingKey { case cause, applied, outdated, refused, zxid, at_ms }

    public init(from decoder: any Decoder) throws {
        let fields = try decoder.container(keyedBy: CodingKeys.self)
        cause = try fields.decode(String.self, forKey: .cause)
        applied = try fields.decode(Int.self, forKey: .applied)
        outdated = try fields.decode(Int.self, forKey: .outdated)
        refused = try fields.decodeIfPresent([String: Int].self, forKey: .refused)
        zxid = try fields.id(.zxid)
        date = Date(ms: try fields.decode(UInt64.self, forKey: .at_ms))
    }
}

/// The settings of a group, and what it does.
public struct AssignmentInfo: Hashable, Sendable, Decodable {
    /// The names of its resources.
    public let resources: [String]
    /// How long an owner may take to release a partition.
    public let handover: Duration
    /// How many replicas may move at once. 0: no limit.
    public let maxMoves: Int
    /// How many members may be lost before maintenance begins. 0: it never does.
    public let maxLost: Int
    /// `manual` or `automatic` during maintenance.
    public let maintenance: String?
    /// Whether no partition moves for the sake of balance.
    public let frozen: Bool
    /// Why a plan is due.
    public let planning: String?
    /// The latest plans, the newest first.
    public let plans: [AppliedPlan]
    /// How long partitions without an owner wait for an external planner.
    public let stepIn: Duration
    /// How long a member may leave an order unconfirmed. 0: no limit.
    public let confirm: Duration
    /// The name of the elected external planner.
    public let planner: String?
    /// Why a plan of the external planner is due.
    public let plannerDue: String?
    /// For how long it has been due.
    public let plannerDueFor: Duration?
    /// Why the last plan of the external planner has failed.
    public let plannerFailure: String?
    /// How many releases were ever not confirmed within ``handover``.
    public let overdueReleases: Int

    enum CodingKeys: String, CodingKey {
        case resources, handover_ms, moves_max, lost_max, maintenance, frozen, planning, plans
        case step_in_ms, confirm_ms, planner, planner_due, planner_due_ms, planner_failure, overdue_releases
    }

    public init(from decoder: any Decoder) throws {
        let fields = try decoder.container(keyedBy: CodingKeys.self)
        resources = try fields.decodeIfPresent([String].self, forKey: .resources) ?? []
        handover = Duration(ms: try fields.decode(UInt64.self, forKey: .handover_ms))
        maxMoves = try fields.decodeIfPresent(Int.self, forKey: .moves_max) ?? 0
        maxLost = try fields.decodeIfPresent(Int.self, forKey: .lost_max) ?? 0
        maintenance = try fields.decodeIfPresent(String.self, forKey: .maintenance)
        frozen = try fields.decode(Bool.self, forKey: .frozen)
        planning = try fields.decodeIfPresent(String.self, forKey: .planning)
        plans = try fields.decodeIfPresent([AppliedPlan].self, forKey: .plans) ?? []

        stepIn = Duration(ms: try fields.decodeIfPresent(UInt64.self, forKey: .step_in_ms) ?? 10_000)
        confirm = Duration(ms: try fields.decodeIfPresent(UInt64.self, forKey: .confirm_ms) ?? 0)
        planner = try fields.decodeIfPresent(String.self, forKey: .planner)
        plannerDue = try fields.decodeIfPresent(String.self, forKey: .planner_due)
        plannerDueFor = try fields.decodeIfPresent(UInt64.self, forKey: .planner_due_ms).map { Duration(ms: $0) }
        plannerFailure = try fields.decodeIfPresent(String.self, forKey: .planner_failure)
        overdueReleases = try fields.decodeIfPresent(Int.self, forKey: .overdue_releases) ?? 0
    }
}

/// An offset that a partition's owner commits.
public struct ProcessedOffset: Hashable, Sendable {
    /// The partition.
    public var partition: Int
    /// How far it is processed.
    public var offset: UInt64
    /// The epoch in which that was done.
    public var epoch: UInt64

    public init(partition: Int, offset: UInt64, epoch: UInt64) {
        (self.partition, self.offset, self.epoch) = (partition, offset, epoch)
    }
}

/// How far a partition is processed.
public struct PartitionOffset: Hashable, Sendable, Decodable {
    /// The partition.
    public let partition: Int
    /// What was committed last.
    public let offset: UInt64?
    /// Where it ends, if that was reported.
    public let end: UInt64?
    /// How much is left.
    public let lag: UInt64?
}

/// What a planner of your own needs to know.
public struct PlanningProblem: Sendable, Decodable {
    /// A resource as a planner sees it.
    public struct Resource: Sendable, Decodable {
        /// Its name.
        public let resource: String
        /// How many members have each partition.
        public let replicas: Int
        /// All partitions.
        public let partitions: [Partition]
        /// The partitions' weights, by dimension.
        public let weights: [String: [UInt32]]
    }

    /// Changes with everything that a plan depends on.
    public let inputs: UInt64
    /// The members of the group.
    public let members: [PartitionMember]
    /// The resources of the group.
    public let resources: [Resource]

    enum CodingKeys: String, CodingKey { case inputs, members, resources }

    public init(from decoder: any Decoder) throws {
        let fields = try decoder.container(keyedBy: CodingKeys.self)
        inputs = try fields.id(.inputs)
        members = try fields.decode([PartitionMember].self, forKey: .members)
        resources = try fields.decode([Resource].self, forKey: .resources)
    }
}

/// Other members for one partition.
public struct ProposedPartition: Hashable, Sendable {
    /// The resource.
    public var resource: String
    /// The partition.
    public var partition: Int
    /// Its epoch in the ``PlanningProblem``. A partition that has another one by now is left as it is.
    public var epoch: UInt64
    /// The ids of those that will have it, the owner first.
    public var members: [String]

    public init(_ resource: String, partition: Int, epoch: UInt64, members: [String]) {
        (self.resource, self.partition, self.epoch, self.members) = (resource, partition, epoch, members)
    }
}

/// What became of a proposal.
public struct ProposalResult: Hashable, Sendable, Decodable {
    /// How many partitions got other members.
    public let applied: Int
    /// How many partitions had moved since.
    public let outdated: Int
    /// How many changes would have broken a rule, by rule.
    public let refused: [String: Int]?
}
