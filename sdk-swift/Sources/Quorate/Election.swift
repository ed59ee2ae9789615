/// An election: one candidate leads at a time.
public struct Election: Sendable {
    /// The leader.
    public struct Leader<Info: Codable & Sendable>: Decodable, Sendable {
        /// The fencing token of the leadership.
        public let token: UInt64
        /// Number of this leadership, from 1.
        public let ordinal: UInt64
        /// The leader's session.
        public let session: UInt64
        /// The leader's id.
        public let id: String
        /// What the leader wants others to see, such as its address.
        public let data: Info?

        enum CodingKeys: String, CodingKey { case token, ordinal, session, holder, data }

        public init(from decoder: any Decoder) throws {
            let fields = try decoder.container(keyedBy: CodingKeys.self)
            token = try fields.id(.token)
            ordinal = try fields.decode(UInt64.self, forKey: .ordinal)
            session = try fields.id(.session)
            id = try fields.decode(String.self, forKey: .holder)
            data = try fields.decodeIfPresent(Info.self, forKey: .data)
        }
    }

    /// A candidate that waits.
    public struct Candidate<Info: Codable & Sendable>: Decodable, Sendable {
        /// The candidate's session.
        public let session: UInt64
        /// The candidate's id.
        public let id: String
        /// The highest priority leads next.
        public let priority: UInt64
        /// What the candidate wants others to see.
        public let data: Info?

        enum CodingKeys: String, CodingKey { case session, holder, priority, data }

        public init(from decoder: any Decoder) throws {
            let fields = try decoder.container(keyedBy: CodingKeys.self)
            session = try fields.id(.session)
            id = try fields.decode(String.self, forKey: .holder)
            priority = try fields.decode(UInt64.self, forKey: .priority)
            data = try fields.decodeIfPresent(Info.self, forKey: .data)
        }
    }

    /// Who leads now.
    public struct Status<Info: Codable & Sendable>: Decodable, Sendable {
        /// The leader, if there is one.
        public let leader: Leader<Info>?
        /// Why the last leadership ended, if the cluster reported it.
        public let reason: JSONValue?
    }

    let client: QuorateClient
    let arguments: Arguments

    /// Waits until this candidate leads. Cancelling the task withdraws the candidate.
    public func campaign(timeout: Duration? = nil) async throws -> Lease {
        try await client.acquire("election", arguments.with("timeout_ms", timeout))
    }

    /// Leads if nobody does. Returns `nil` otherwise.
    public func tryCampaign() async throws -> Lease? {
        try await client.tryAcquire("election", arguments.with("try", true))
    }

    /// Runs a body while this candidate leads. If it is deposed, the body is cancelled and this throws `leaseLost`.
    public func lead<T: Sendable>(
        timeout: Duration? = nil, _ body: @escaping @Sendable (Lease) async throws -> T
    ) async throws -> T {
        try await campaign(timeout: timeout).run(body)
    }

    /// Replaces what others see of the leader.
    public func proclaim(_ lease: Lease, data: any Encodable & Sendable) async throws {
        let arguments = try arguments.without("data").with("data", data: data)
        try await client.perform("election.proclaim", with: lease, arguments)
    }

    /// Makes another candidate the leader.
    public func handOver(_ lease: Lease, to id: String) async throws {
        try await client.perform("election.hand_over", with: lease, arguments.with("to", id))
    }

    /// Returns the leader, if there is one.
    public func leader<I: Codable & Sendable>(data: I.Type = JSONValue.self) async throws -> Leader<I>? {
        try await client.request("election.leader", arguments)
    }

    /// Returns the candidates that wait.
    public func candidates<I: Codable & Sendable>(data: I.Type = JSONValue.self) async throws -> [Candidate<I>] {
        try await client.request("election.candidates", arguments)
    }

    /// Returns who leads now and after each change.
    public func observe<I: Codable & Sendable>(data: I.Type = JSONValue.self) throws -> Observations<Status<I>> {
        try client.observe("election", arguments)
    }

    /// Ends the leadership, and returns the leader that was deposed.
    ///
    /// - Parameter token: Fails with `staleFence` if the leader has another token.
    @discardableResult
    public func depose<I: Codable & Sendable>(
        reason: String = "", token: UInt64? = nil, data: I.Type = JSONValue.self
    ) async throws -> Leader<I> {
        try await client.request("election.depose", arguments.with("reason", reason).with("token", token))
    }
}

extension QuorateClient {
    /// The election with this key.
    ///
    /// - Parameters:
    ///   - id: The id of this candidate. Without it the client makes one.
    ///   - priority: The highest leads next, from 0 to 999.
    ///   - data: What others see of this candidate, such as its address.
    public func election(
        _ key: String, id: String? = nil, priority: UInt64? = nil, data: (any Encodable & Sendable)? = nil,
        instance: String? = nil
    ) throws -> Election {
        warnOfSharedRecipes()
        let arguments = Arguments().with("key", key).with("id", id).with("priority", priority)
        return Election(client: self, arguments: try arguments.with("instance", instance).with("data", data: data))
    }
}
