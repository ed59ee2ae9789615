internal import QuorateNative

/// A partition that a member owns, for as long as the body of ``AssignmentMember/run(onProblem:_:)`` isn't cancelled.
public struct ActivePartition: Sendable {
    /// What the loop knows about it when the body begins.
    struct Place: Decodable, Sendable {
        let resource: String
        let partition: Int
        let epoch: String
        let offset: String?
    }

    let service: NativeService
    let task: UInt32
    let place: Place

    /// The resource.
    public var resource: String { place.resource }
    /// The number of the partition, from 0.
    public var partition: Int { place.partition }
    /// Send it with everything you write, so that the store can refuse the writes of an earlier owner.
    public var epoch: UInt64 { UInt64(place.epoch) ?? 0 }
    /// The offset that was committed when the body began.
    public var offset: UInt64? { place.offset.flatMap { UInt64($0) } }
    /// Whether the body may continue. This asks the clock, so it is right even before the cancellation.
    public var isHeld: Bool { service.owns(task: task) }

    /// A cancelled body may still make requests, above all to commit its last offset.
    private func request(_ name: String, _ arguments: Arguments) async throws -> String {
        try await uncancellable {
            try await service.request(task: task, name: name, args: arguments.json, cancellation: Cancellation())
        }
    }

    /// Stores how far it is processed. This is possible until the body ends, also after a release.
    public func commit(_ offset: UInt64) async throws {
        _ = try await request("commit", Arguments().with("offset", offset))
    }

    /// Reports its load, which the strategy `weighted` balances and planners see.
    public func reportLoad(_ load: UInt32) async throws {
        _ = try await request("report_load", Arguments().with("load", load))
    }

    /// Returns what ``Operation/checkOwned(_:)`` needs.
    public func fence() async throws -> PartitionFence {
        struct Fence: Decodable {
            let path: String
            let token: ID
        }
        let fence: Fence = try decoded(try await request("fence", Arguments()))
        return PartitionFence(path: fence.path, token: fence.token.number)
    }
}

/// A member of an assignment that hasn't joined yet.
public struct AssignmentMember: Sendable {
    let assignment: Assignment
    let member: JoiningMember

    /// Joins, and calls a body for each partition that this member owns, until its task is cancelled.
    ///
    /// A body is cancelled when its partition moves or is lost; the next owner waits for its end. If it throws, it is
    /// called again from the committed offset. The member joins again after an outage, and waits while an earlier session
    /// still has its id.
    public func run(
        onProblem: ProblemHandler? = nil, _ body: @escaping @Sendable (ActivePartition) async throws -> Void
    ) async throws {
        let arguments = try member.added(to: assignment.arguments)
        try await assignment.client.serve(
            "assignment.run", arguments, input: ActivePartition.Place.self, onProblem: onProblem
        ) { loop, task, place in
            guard let place else { throw CancellationError() }
            try await body(ActivePartition(service: loop, task: task, place: place))
            return ""
        }
    }
}

/// The members that a planner has chosen for one partition.
public struct PlannedPartition: Hashable, Sendable, Encodable {
    /// The resource.
    public var resource: String
    /// The partition.
    public var partition: Int
    /// The ids of the members, the owner first.
    public var members: [String]

    public init(_ resource: String, partition: Int, members: [String]) {
        self.resource = resource
        self.partition = partition
        self.members = members
    }
}

extension Assignment {
    /// Returns a member with this id, to be run.
    public func member(_ id: String) -> AssignmentMember { member(JoiningMember(id)) }

    /// The same for a member with zones, tags or other options.
    public func member(_ member: JoiningMember) -> AssignmentMember {
        AssignmentMember(assignment: self, member: member)
    }

    /// Plans the resources with the strategy `external` by a function, until its task is cancelled. Any number of
    /// processes may call this; one is elected. Partitions that a plan leaves out stay as they are.
    ///
    /// - Parameters:
    ///   - name: What `quorate part why` shows.
    ///   - timeLimit: How long one plan may take; 30 seconds by default.
    public func plan(
        name: String? = nil, timeLimit: Duration? = nil, onProblem: ProblemHandler? = nil,
        with planner: @escaping @Sendable (PlanningProblem) async throws -> [PlannedPartition]
    ) async throws {
        let all = arguments.with("name", name).with("time_limit_ms", timeLimit)
        try await client.serve("assignment.plan", all, input: PlanningProblem.self, onProblem: onProblem) {
            _, _, input in
            guard let input else { throw CancellationError() }
            return try encoded("plan", try await planner(input))
        }
    }
}
