internal import QuorateNative

/// An item that this session works on. If it is neither acknowledged nor failed, the cluster gives it to another taker.
public struct Job<Item: Codable & Sendable>: Sendable {
    let native: NativeJob

    init(native: NativeJob) {
        self.native = native
        native.hold()
    }

    /// The item's id.
    public var id: String { native.id() }
    /// The fencing token of this attempt.
    public var token: UInt64 { native.token() }
    /// The item's priority.
    public var priority: UInt64 { native.priority() }
    /// Number of this attempt, from 1.
    public var attempts: UInt64 { native.attempts() }
    /// Whether the item is still this session's.
    public var isHeld: Bool { native.isHeld() }
    /// How long the item is certainly this session's.
    public var timeLeft: Duration { Duration(ms: native.timeLeftMs()) }

    /// What was put. Throws `DecodingError` if it is no `Item`.
    public func data() throws -> Item { try decoded(native.data()) }

    /// Removes the item from the queue: the work is done.
    public func acknowledge() async throws { try await uncancellable { [native] in try await native.ack() } }

    /// Gives the item back as a failed attempt. Returns whether it is a dead letter now.
    ///
    /// - Parameter delay: How long it can't be taken; by default the queue's retry delay.
    @discardableResult
    public func fail(reason: String = "", retryAfter delay: Duration? = nil) async throws -> Bool {
        let reason = try encoded("reason", reason)
        return try await uncancellable { [native] in
            try await native.nack(reason: reason, delayMs: delay?.milliseconds)
        }
    }

    /// Starts the visibility timeout again. ``run(_:)`` does this by itself.
    public func extend() async throws { try await uncancellable { [native] in try await native.extend() } }

    /// Runs a body while the item is extended. If the body returns, the item is acknowledged. If it throws, the attempt
    /// has failed; but if the task was cancelled, the attempt doesn't count.
    ///
    /// If the item is lost, the body's task is cancelled, and this throws `leaseLost` when the body has ended.
    public func run<T: Sendable>(_ body: @Sendable (Job) async throws -> T) async throws -> T {
        if let loss = native.keepAlive() { throw QuorateError.leaseLost(loss) }

        let result: Result<T, any Error>? = await withoutActuallyEscaping(body) { body in
            await withTaskGroup(of: JobEvent<T>.self) { group in
                group.addTask { .finished(await settle { try await body(self) }) }
                // Settling the job ends this task, too.
                group.addTask { (try? await native.lost()) == nil ? .settled : .lost }

                var result: Result<T, any Error>?
                for await event in group {
                    switch event {
                    case .finished(let finished): result = finished
                    case .lost: group.cancelAll()
                    case .settled: break
                    }
                }
                return result
            }
        }

        guard let result else { throw CancellationError() }
        return try result.get()
    }

    /// Runs the work, and settles the job according to how it has ended.
    private func settle<T: Sendable>(_ work: () async throws -> T) async -> Result<T, any Error> {
        let value: T
        do {
            value = try await work()
        } catch {
            // If this fails, the item comes back after its visibility timeout. The error of the body matters more.
            let loss = try? await finish(Task.isCancelled ? "cancelled" : "failed", reason: "\(error)")
            if let loss { return .failure(QuorateError.leaseLost(loss)) }
            return .failure(error)
        }

        do {
            if let loss = try await finish("done", reason: "") { throw QuorateError.leaseLost(loss) }
            return .success(value)
        } catch {
            return .failure(error)
        }
    }

    /// Returns the reason if the job was lost.
    private func finish(_ outcome: String, reason: String) async throws -> String? {
        try await uncancellable { [native] in try await native.finish(outcome: outcome, reason: reason) }
    }
}

/// What happens while a body runs for a job.
private enum JobEvent<T: Sendable>: Sendable {
    case finished(Result<T, any Error>)
    case lost
    case settled
}
