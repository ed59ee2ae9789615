import Foundation
internal import QuorateNative

/// A condition of a transaction.
public struct Comparison: Sendable {
    let native: Step

    private init(_ kind: String, _ path: String, number: UInt64? = nil, data: Data? = nil) {
        native = Step(kind: kind, path: path, data: data, number: number, create: nil)
    }

    /// The znode exists.
    public static func exists(_ path: String) -> Comparison { Comparison("exists", path) }
    /// There is no such znode.
    public static func absent(_ path: String) -> Comparison { Comparison("absent", path) }
    /// The znode's data has this version.
    public static func version(_ path: String, _ version: Int32) -> Comparison {
        Comparison("version", path, number: UInt64(clamping: version))
    }
    /// The znode's data was changed last by this zxid.
    public static func mzxid(_ path: String, _ zxid: UInt64) -> Comparison { Comparison("mzxid", path, number: zxid) }
    /// The znode was created by this zxid.
    public static func czxid(_ path: String, _ zxid: UInt64) -> Comparison { Comparison("czxid", path, number: zxid) }
    /// The znode has these data.
    public static func data(_ path: String, _ data: Data) -> Comparison { Comparison("data", path, data: data) }
    /// The znode has so many children.
    public static func childCount(_ path: String, _ count: Int) -> Comparison {
        Comparison("num_children", path, number: UInt64(clamping: count))
    }
}

/// A step of a transaction, by a name that Foundation doesn't have too.
public typealias TransactionStep = Operation

/// A step of a transaction. In a file that imports Foundation, call it ``TransactionStep``.
public struct Operation: Sendable {
    let native: Step

    private init(
        _ kind: String, _ path: String, number: UInt64? = nil, data: Data? = nil, create: CreateOptions? = nil
    ) {
        native = Step(kind: kind, path: path, data: data, number: number, create: create)
    }

    /// Creates a znode.
    public static func create(
        _ path: String, _ data: Data = Data(), mode: CreateMode = .persistent, sequential: Bool = false,
        acl: [ACLEntry] = []
    ) -> Operation {
        Operation("create", path, data: data, create: CreateOptions(mode: mode, sequential: sequential, acl: acl))
    }

    /// Creates a znode unless it exists.
    public static func createIfAbsent(
        _ path: String, _ data: Data = Data(), mode: CreateMode = .persistent, acl: [ACLEntry] = []
    ) -> Operation {
        Operation("create_if_absent", path, data: data, create: CreateOptions(mode: mode, sequential: false, acl: acl))
    }

    /// Replaces a znode's data.
    public static func set(_ path: String, _ data: Data, version: Int32? = nil) -> Operation {
        Operation("set", path, number: version.map { UInt64(clamping: $0) }, data: data)
    }

    /// Deletes a znode without children.
    public static func delete(_ path: String, version: Int32? = nil) -> Operation {
        Operation("delete", path, number: version.map { UInt64(clamping: $0) })
    }

    /// Fails if there is no such znode, or if it has another version.
    public static func check(_ path: String, version: Int32? = nil) -> Operation {
        Operation("check", path, number: version.map { UInt64(clamping: $0) })
    }

    /// Fails if the znode exists.
    public static func checkAbsent(_ path: String) -> Operation { Operation("check_absent", path) }

    /// Fails unless the lease is held. With it, a transaction is applied only while you hold the lock.
    public static func checkHeld(_ lease: Lease) -> Operation {
        Operation("guard", lease.paths.first ?? "", number: lease.token)
    }

    /// Fails unless the member still owns the partition. ``PartitionMembership/fence(_:)`` returns what this needs.
    public static func checkOwned(_ fence: PartitionFence) -> Operation {
        Operation("guard", fence.path, number: fence.token)
    }
}

/// The result of one step.
public struct OperationResult: Hashable, Sendable {
    /// What the step did.
    public enum Kind: String, Sendable {
        case created, existed, deleted, kept, set, checked
    }

    /// What the step did.
    public let kind: Kind
    /// The path of a created znode, with its number if it is sequential. Empty for other steps.
    public let path: String
    /// The znode's stat, where there is one.
    public let stat: Stat?
}

/// The result of a transaction.
public struct TransactionResult: Hashable, Sendable {
    /// Whether all comparisons held, so that `then` was applied and not `orElse`.
    public let succeeded: Bool
    /// One result for each step that was applied.
    public let results: [OperationResult]
}

extension QuorateClient {
    /// Applies `then` if all comparisons hold, otherwise `orElse`. If a step fails, none is applied: the error has its
    /// index in ``QuorateError/step``.
    @discardableResult
    public func transaction(
        when comparisons: [Comparison] = [], then operations: [Operation], orElse: [Operation] = []
    ) async throws -> TransactionResult {
        let result = try await cancellable { [native] in
            try await native.txn(
                when: comparisons.map(\.native), then: operations.map(\.native), orElse: orElse.map(\.native),
                cancellation: $0)
        }
        let results = result.steps.map { step in
            OperationResult(
                kind: OperationResult.Kind(rawValue: step.kind) ?? .checked, path: step.path,
                stat: step.stat.map(Stat.init))
        }
        return TransactionResult(succeeded: result.succeeded, results: results)
    }
}
