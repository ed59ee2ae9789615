/// A group whose members share the partitions of its resources.
public struct Assignment: Sendable {
    let client: QuorateClient
    let arguments: Arguments

    private func of(_ resource: String) -> Arguments { arguments.with("resource", resource) }

    /// Returns the names of all groups.
    public func groups() async throws -> [String] { try await client.request("assignment.groups", arguments) }

    /// Returns the settings of the group and its latest plans.
    public func info() async throws -> AssignmentInfo { try await client.request("assignment.info", arguments) }

    /// Returns the members of the group.
    public func members() async throws -> [PartitionMember] {
        try await client.request("assignment.members", arguments)
    }

    /// Returns the settings of a resource.
    public func resource(_ resource: String) async throws -> ResourceInfo {
        try await client.request("assignment.resource", of(resource))
    }

    /// Creates a resource, and the group if it is the first. Throws `conflict` if there is one already.
    ///
    /// - Parameter ifAbsent: A resource with this name is no error, and keeps its settings.
    public func create(
        _ resource: String, _ settings: ResourceSettings = ResourceSettings(), ifAbsent: Bool = false
    ) async throws {
        let arguments = try settings.added(to: of(resource))
        try await client.perform("assignment.create", arguments.with("if_absent", ifAbsent))
    }

    /// Changes settings of a resource. Those that are `nil` stay. Partitions can only become more.
    public func configure(_ resource: String, _ settings: ResourceSettings) async throws {
        try await client.perform("assignment.configure", try settings.added(to: of(resource)))
    }

    /// Changes settings of the group. Those that are `nil` stay.
    ///
    /// - Parameters:
    ///   - handover: How long an owner may take to release a partition.
    ///   - maxMoves: How many replicas may move at once. 0: no limit.
    ///   - maxLost: How many members may be lost before maintenance begins. 0: it never does.
    ///   - stepIn: How long partitions without an owner wait for an external planner. 10 s by default.
    ///   - confirm: How long a member may leave an order unconfirmed before it is expelled. At least 1 s; 0: no limit.
    public func configureGroup(
        handover: Duration? = nil, maxMoves: Int? = nil, maxLost: Int? = nil, stepIn: Duration? = nil,
        confirm: Duration? = nil
    ) async throws {
        let settings = arguments.with("handover_ms", handover).with("moves_max", maxMoves).with("lost_max", maxLost)
        let timed = settings.with("step_in_ms", stepIn).with("confirm_ms", confirm)
        try await client.perform("assignment.configure_group", timed)
    }

    /// Sets what the partitions need of a dimension, from the first on. The strategy `weighted` balances `load`.
    public func weigh(_ resource: String, _ weights: [UInt32], dimension: String = "load") async throws {
        let arguments = try of(resource).with("dimension", dimension).with("weights", data: weights)
        try await client.perform("assignment.weigh", arguments)
    }

    /// Deletes a resource with its partitions and offsets.
    public func delete(_ resource: String) async throws { try await client.perform("assignment.delete", of(resource)) }

    /// Deletes the group with all its resources. Throws `conflict` if it has members.
    public func deleteGroup() async throws { try await client.perform("assignment.delete_group", arguments) }

    /// Joins the group. The session is a member until the lease is released.
    public func join(_ member: JoiningMember) async throws -> PartitionMembership {
        let lease = try await client.acquire("assignment", try member.added(to: arguments))
        let orders = try immediate { try lease.native.orders() }
        return PartitionMembership(client: client, lease: lease, orders: orders)
    }

    /// Runs a body while this session is a member. If the membership is lost, the body is cancelled, and this throws
    /// `leaseLost`.
    public func withMembership<T: Sendable>(
        _ member: JoiningMember, _ body: @escaping @Sendable (PartitionMembership) async throws -> T
    ) async throws -> T {
        let membership = try await join(member)
        return try await membership.lease.run { _ in try await body(membership) }
    }

    /// Gives a member's partitions to others, one after another. It stays a member without any.
    public func drain(_ id: String) async throws {
        try await client.perform("assignment.drain", arguments.with("id", id))
    }

    /// Gives partitions to a drained member again.
    public func undrain(_ id: String) async throws {
        try await client.perform("assignment.undrain", arguments.with("id", id))
    }

    /// Makes a member the owner of a partition whenever it is present. `nil` removes the pin.
    public func pin(_ resource: String, partition: Int, to id: String?) async throws {
        try await client.perform("assignment.pin", of(resource).with("partition", partition).with("id", id))
    }

    /// Moves no partition for the sake of balance, or does so again. Without a resource this is for the whole group.
    public func freeze(_ resource: String? = nil, _ frozen: Bool = true) async throws {
        try await client.perform("assignment.freeze", arguments.with("resource", resource).with("undo", !frozen))
    }

    /// During maintenance only partitions without an owner are assigned.
    public func maintenance(_ on: Bool = true) async throws {
        try await client.perform("assignment.maintenance", arguments.with("undo", !on))
    }

    /// Reads the routing table, and keeps it up to date as long as it is referenced.
    public func table() async throws -> RoutingTable {
        let native = try await cancellable { [client] in
            try await client.native.table(args: arguments.json, cancellation: $0)
        }
        return RoutingTable(native: native)
    }

    /// Waits until every partition has its owner, none moves, and no plan is due.
    public func waitUntilSettled(_ resource: String) async throws {
        try await client.perform("assignment.wait_until_settled", of(resource))
    }

    /// Stores how far partitions are processed, all or none.
    ///
    /// - Parameter rewind: Offsets may be lower than the stored ones. Otherwise that throws `conflict`.
    /// - Throws: `staleFence` if a partition has another owner by now.
    public func commit(_ resource: String, _ offsets: [ProcessedOffset], rewind: Bool = false) async throws {
        let arguments = try of(resource).with(
            "offsets", data: offsets.map { [UInt64($0.partition), $0.offset, $0.epoch] })
        try await client.perform("assignment.commit", arguments.with("rewind", rewind))
    }

    /// Sets offsets to any value, by partition. An owner gets a new epoch, so it can't commit what it has processed
    /// meanwhile, and begins at the new offset.
    public func setOffsets(_ resource: String, _ offsets: [Int: UInt64]) async throws {
        let pairs = offsets.map { [UInt64($0.key), $0.value] }
        try await client.perform("assignment.set_offsets", try of(resource).with("offsets", data: pairs))
    }

    /// The same with one offset for all partitions.
    public func setOffsets(_ resource: String, all offset: UInt64) async throws {
        try await client.perform("assignment.set_offsets", of(resource).with("all", offset))
    }

    /// Stores where partitions end, by partition. The lag is counted from there. Ends go back only with `reset`.
    public func ends(_ resource: String, _ ends: [Int: UInt64], reset: Bool = false) async throws {
        let pairs = ends.map { [UInt64($0.key), $0.value] }
        try await client.perform("assignment.ends", try of(resource).with("ends", data: pairs).with("reset", reset))
    }

    /// Returns how far each partition is processed.
    public func offsets(_ resource: String) async throws -> [PartitionOffset] {
        try await client.request("assignment.offsets", of(resource))
    }

    /// Returns what a planner of your own needs to know.
    public func problem() async throws -> PlanningProblem { try await client.request("assignment.problem", arguments) }

    /// Proposes other members for partitions, 150 at most. Changes that break a rule are refused one by one.
    ///
    /// - Parameters:
    ///   - inputs: Those of the ``PlanningProblem``. If they are still the same after the last piece of a plan, the
    ///     cluster makes no plan of its own.
    ///   - last: Whether this is the last piece of the plan.
    @discardableResult
    public func propose(
        _ changes: [ProposedPartition], inputs: UInt64 = 0, cause: String = "", last: Bool = true
    ) async throws -> ProposalResult {
        let changes = changes.map { change in
            Arguments().with("resource", change.resource).with("partition", change.partition)
                .with("epoch", change.epoch).with("members", change.members)
        }
        let plan = arguments.with("changes", objects: changes).with("inputs", inputs).with("cause", cause)
        return try await client.request("assignment.propose", try plan.with("last", data: last))
    }
}

extension QuorateClient {
    /// The group of this name, whose members share partitions.
    public func assignment(_ group: String, instance: String? = nil) -> Assignment {
        warnOfSharedRecipes()
        return Assignment(client: self, arguments: Arguments().with("group", group).with("instance", instance))
    }
}
