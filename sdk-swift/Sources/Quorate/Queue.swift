internal import QuorateNative

/// A queue of items that are any `Codable` type. Each item is worked on until it is acknowledged.
public struct Queue<Item: Codable & Sendable>: Sendable {
    let client: QuorateClient
    let arguments: Arguments

    /// Puts an item, and waits while the queue is full. Returns its id.
    ///
    /// - Parameters:
    ///   - priority: The highest is taken first, from 0 to 999.
    ///   - delay: Nobody takes the item earlier.
    ///   - deduplicationKey: While an item with this key is in the queue, the new one isn't added.
    @discardableResult
    public func put(
        _ item: Item, priority: UInt64 = 0, delay: Duration? = nil, deduplicationKey: String? = nil
    ) async throws -> String {
        let new = NewItem(item, priority: priority, delay: delay, deduplicationKey: deduplicationKey)
        return try await put([new]).ids.first ?? ""
    }

    /// Puts items, and waits while the queue is full. Up to 24 items with 32 KiB together are put all or none. A longer
    /// list is put in pieces, which aren't atomic: after an error with `maybeApplied`, the first ones may be in the queue.
    @discardableResult
    public func put(_ items: [NewItem<Item>]) async throws -> PutResult {
        try await client.request("queue.put", arguments.with("items", objects: try items.map { try $0.arguments() }))
    }

    /// Puts items if there is room now. Returns `nil` otherwise.
    public func tryPut(_ items: [NewItem<Item>]) async throws -> PutResult? {
        let arguments = arguments.with("items", objects: try items.map { try $0.arguments() })
        return try await client.request("queue.try_put", arguments)
    }

    /// Waits for items, and takes up to `max` of them. Cancelling the task gives up the place in the queue.
    public func take(max: Int = 1) async throws -> [Job<Item>] { try await take(arguments.with("max", max)) }

    /// Takes the items that are there now.
    public func tryTake(max: Int = 1) async throws -> [Job<Item>] {
        try await take(arguments.with("max", max).with("try", true))
    }

    private func take(_ arguments: Arguments) async throws -> [Job<Item>] {
        let jobs = try await cancellable { [native = client.native] in
            try await native.takeJobs(args: arguments.json, cancellation: $0)
        }
        return jobs.map(Job.init(native:))
    }

    /// Takes items one by one, and runs the body with each as ``Job/run(_:)`` does. This runs until its task is
    /// cancelled: neither an error of the body, nor a lost item, nor an outage ends it.
    public func process(_ body: @Sendable (Job<Item>) async throws -> Void) async throws {
        while true {
            for job in try await take(arguments.with("across_sessions", true)) {
                // The queue has the reason of a failure, and tries the item again.
                try? await job.run(body)
                try Task.checkCancellation()
            }
        }
    }

    /// Acknowledges any number of jobs in a few calls, not atomically. Returns the ids of those that were lost.
    @discardableResult
    public func acknowledge(_ jobs: [Job<Item>]) async throws -> [String] {
        try await uncancellable { try await ackJobs(jobs: jobs.map { $0.native }) }
    }

    /// Returns how many items the queue has, and its settings.
    public func stats() async throws -> QueueStats { try await client.request("queue.stats", arguments) }

    /// Changes the settings that are given, and creates the queue if there is none.
    ///
    /// - Parameter retryDelay: The pause after the first failed attempt. It doubles each time, up to `maxRetryDelay`.
    public func configure(
        max: UInt64? = nil, visibility: Duration? = nil, attempts: UInt64? = nil, deadLetters: UInt64? = nil,
        retryDelay: Duration? = nil, maxRetryDelay: Duration? = nil
    ) async throws {
        let settings = arguments.without("visibility_ms").with("max", max).with("visibility_ms", visibility)
            .with("retry_delay_ms", retryDelay).with("retry_delay_max_ms", maxRetryDelay)
        try await client.perform("queue.configure", settings.with("attempts", attempts).with("dead_max", deadLetters))
    }

    /// Returns up to `max` ready items (10,000 at most) in the order in which they would be taken. None is taken.
    public func peek(max: Int = 10) async throws -> [ReadyItem<Item>] {
        try await client.request("queue.peek", arguments.with("max", max))
    }

    /// Deletes the ready and the delayed items, and returns their number. Items in flight and dead letters stay.
    @discardableResult
    public func purge() async throws -> Int { try await client.request("queue.purge", arguments) }

    /// Returns the items that failed too often, oldest first.
    public func deadLetters() async throws -> [DeadLetter<Item>] {
        try await client.request("queue.dead_letters", arguments)
    }

    /// Puts a dead letter back into the queue, with all its attempts before it.
    public func revive(_ id: String) async throws { try await client.perform("queue.revive", arguments.with("id", id)) }

    /// Puts all dead letters back into the queue, and returns their number.
    @discardableResult
    public func reviveAll() async throws -> Int { try await client.request("queue.revive_all", arguments) }

    /// Deletes a dead letter.
    public func discard(_ id: String) async throws {
        try await client.perform("queue.discard", arguments.with("id", id))
    }

    /// Deletes an empty queue.
    public func delete() async throws { try await client.perform("queue.delete", arguments) }
}

/// An item that can be taken now.
public struct ReadyItem<Item: Codable & Sendable>: Decodable, Sendable {
    /// Its id.
    public let id: String
    /// What was put.
    public let data: Item
    /// Its priority.
    public let priority: UInt64
    /// How often it was tried.
    public let attempts: UInt64
}

/// An item that is put into a queue.
public struct NewItem<Item: Codable & Sendable>: Sendable {
    let item: Item
    let options: Arguments

    public init(_ item: Item, priority: UInt64 = 0, delay: Duration? = nil, deduplicationKey: String? = nil) {
        self.item = item
        options = Arguments().with("priority", priority).with("delay_ms", delay).with("dedup", deduplicationKey)
    }

    func arguments() throws -> Arguments { try options.with("data", data: item) }
}

/// The result of putting items.
public struct PutResult: Hashable, Sendable, Decodable {
    /// The ids of the items, in order. For a duplicate this is the id of the item that was there.
    public let ids: [String]
    /// How many items were there already.
    public let duplicates: UInt64
}

/// What a queue has, and its settings.
public struct QueueStats: Hashable, Sendable, Decodable {
    /// Items that can be taken now.
    public let ready: UInt64
    /// Items whose delay isn't over.
    public let delayed: UInt64
    /// Items that are worked on.
    public let inFlight: UInt64
    /// Items that failed too often.
    public let dead: UInt64
    /// Calls that wait for an item.
    public let takers: UInt64
    /// Calls that wait for room.
    public let putters: UInt64
    /// Greatest number of items.
    public let max: UInt64
    /// How long a taken item stays with its taker, in ms.
    public let visibilityMs: UInt64
    /// How often an item is tried.
    public let attempts: UInt64
    /// Greatest number of dead letters. The oldest are deleted.
    public let maxDeadLetters: UInt64
    /// Dead letters that were deleted because there were too many. `nil` if the cluster's recipe doesn't count them.
    public let droppedDeadLetters: UInt64?
    /// The pause after the first failed attempt, in ms. `nil` if the cluster's recipe has no delay.
    public let retryDelayMs: UInt64?
    /// The longest pause after a failed attempt, in ms.
    public let maxRetryDelayMs: UInt64?

    enum CodingKeys: String, CodingKey {
        case ready, delayed, dead, takers, putters, max, attempts
        case inFlight = "in_flight"
        case visibilityMs = "visibility_ms"
        case maxDeadLetters = "dead_max"
        case droppedDeadLetters = "dead_dropped"
        case retryDelayMs = "retry_delay_ms"
        case maxRetryDelayMs = "retry_delay_max_ms"
    }
}

/// An item that failed too often.
public struct DeadLetter<Item: Codable & Sendable>: Decodable, Sendable {
    /// Its id.
    public let id: String
    /// What was put.
    public let data: Item
    /// Its priority.
    public let priority: UInt64
    /// How often it was tried.
    public let attempts: UInt64
    /// Why it failed the last time.
    public let reason: JSONValue?
}

extension QuorateClient {
    /// The queue with this key.
    ///
    /// - Parameters:
    ///   - items: The type of its items.
    ///   - visibility: How long a taken item stays with this taker, unless it is extended.
    ///   - timeout: How long to wait for an item or for room.
    ///   - timeLimit: How long the body of a job may run. Then the job is lost, as a failed attempt.
    public func queue<Item: Codable & Sendable>(
        _ key: String, of items: Item.Type = JSONValue.self, visibility: Duration? = nil, timeout: Duration? = nil,
        timeLimit: Duration? = nil, instance: String? = nil
    ) -> Queue<Item> {
        warnOfSharedRecipes()
        let arguments = Arguments().with("key", key).with("visibility_ms", visibility).with("timeout_ms", timeout)
        return Queue(client: self, arguments: arguments.with("time_limit_ms", timeLimit).with("instance", instance))
    }
}
