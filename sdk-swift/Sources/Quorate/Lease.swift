internal import QuorateNative

/// A lock, a permit, a leadership, a place at a barrier or a membership that this session holds.
///
/// It is held until ``release()`` or the end of the session, even if no reference is left. `withLock` and the like
/// release it for you.
public struct Lease: Sendable {
    let native: NativeLease

    init(native: NativeLease) {
        self.native = native
        native.hold()
    }

    /// The fencing token: higher for every later grant. Storage that refuses lower tokens is safe from late writers.
    public var token: UInt64 { native.token() }
    /// The znodes of the grant, one for each key.
    public var paths: [String] { native.paths() }
    /// The id under which the session holds it.
    public var holder: String { native.holder() }
    /// The session that holds it.
    public var session: UInt64 { native.session() }
    /// Whether it is still held. This asks the clock, so it is right even before the loss was reported.
    public var isHeld: Bool { native.isHeld() }
    /// How long it is certainly held if the connection is interrupted now.
    public var timeLeft: Duration { Duration(ms: native.timeLeftMs()) }

    /// Waits until the lease is lost, and returns the reason. Returns `nil` if it is released first.
    public func lost() async throws -> String? {
        try await uncancellable { [native] in try await native.lost() }
    }

    /// Releases the lease, and waits until the cluster has done so. The second time this does nothing.
    public func release() async throws { try await uncancellable { [native] in try await native.release() } }

    /// Leaves the lease with the session, so that it is released when the session ends and not earlier.
    public func keep() async throws { try await uncancellable { [native] in try await native.keep() } }

    /// Runs a body while the lease is held, and releases the lease.
    ///
    /// If the lease is lost, the body's task is cancelled, and this throws `leaseLost` when the body has ended.
    func run<T: Sendable>(_ body: @escaping @Sendable (Lease) async throws -> T) async throws -> T {
        let (result, loss) = await withTaskGroup(of: LeaseEvent<T>.self) { group in
            group.addTask {
                do { return .finished(.success(try await body(self))) } catch { return .finished(.failure(error)) }
            }
            group.addTask { .lost(try? await lost()) }
            var (result, loss): (Result<T, any Error>?, String?) = (nil, nil)
            for await event in group {
                switch event {
                case .lost(let reason):
                    loss = reason
                    if reason != nil { group.cancelAll() }
                case .finished(let finished):
                    result = finished
                    // Releasing ends the other task too.
                    do { try await release() } catch {
                        if loss == nil, case .success = finished { result = .failure(error) }
                    }
                }
            }
            return (result, loss)
        }
        if let loss { throw QuorateError.leaseLost(loss) }
        guard let result else { throw CancellationError() }
        return try result.get()
    }
}

/// What happens while a body runs under a lease.
private enum LeaseEvent<T: Sendable>: Sendable {
    case finished(Result<T, any Error>)
    /// `nil`: it was released.
    case lost(String?)
}

extension QuorateClient {
    func acquire(_ name: String, _ arguments: Arguments) async throws -> Lease {
        guard let lease = try await tryAcquire(name, arguments) else {
            throw QuorateError.badArgument(name, "no lease was granted")
        }
        return lease
    }

    func tryAcquire(_ name: String, _ arguments: Arguments) async throws -> Lease? {
        warnOfSharedRecipes()
        let lease = try await cancellable { [native] in
            try await native.acquire(name: name, args: arguments.json, cancellation: $0)
        }
        return lease.map(Lease.init(native:))
    }

    private func requestJSON(_ name: String, with lease: Lease, _ arguments: Arguments) async throws -> String {
        try await cancellable { [native] in
            try await native.leaseRequest(lease: lease.native, name: name, args: arguments.json, cancellation: $0)
        }
    }

    func request<T: Decodable>(_ name: String, with lease: Lease, _ arguments: Arguments) async throws -> T {
        try decoded(try await requestJSON(name, with: lease, arguments))
    }

    func perform(_ name: String, with lease: Lease, _ arguments: Arguments) async throws {
        _ = try await requestJSON(name, with: lease, arguments)
    }
}

/// Who holds or waits for a lock or permits.
public struct Holder<Metadata: Codable & Sendable>: Decodable, Sendable {
    /// The session.
    public let session: UInt64
    /// The id under which the session holds it.
    public let holder: String
    /// The fencing token. `nil` while the holder still waits.
    public let token: UInt64?
    /// What the holder wants others to see.
    public let metadata: Metadata?
    /// Of a lock: `exclusive` or `shared`.
    public let mode: String?
    /// Of a semaphore: the number of permits.
    public let permits: UInt64?

    enum CodingKeys: String, CodingKey { case session, holder, token, meta, mode, permits }

    public init(from decoder: any Decoder) throws {
        let fields = try decoder.container(keyedBy: CodingKeys.self)
        session = try fields.id(.session)
        holder = try fields.decode(String.self, forKey: .holder)
        token = try fields.optionalID(.token)
        metadata = try fields.decodeIfPresent(Metadata.self, forKey: .meta)
        mode = try fields.decodeIfPresent(String.self, forKey: .mode)
        permits = try fields.decodeIfPresent(UInt64.self, forKey: .permits)
    }
}
