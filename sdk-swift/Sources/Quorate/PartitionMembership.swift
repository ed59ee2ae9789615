import Foundation
internal import QuorateNative

/// A member that joins an assignment.
public struct JoiningMember: Sendable {
    /// Its id, which is unique in the group.
    public var id: String
    /// The widest of its zones.
    public var region: String?
    /// Its zone, over which replicas are spread.
    public var zone: String?
    /// The narrowest of its zones.
    public var rack: String?
    /// Its size in proportion to others. `nil`: 1.
    public var capacity: Int?
    /// The most replicas that it takes.
    public var max: Int?
    /// What it has room for, by dimension.
    public var limits: [String: UInt64]?
    /// What resources can require.
    public var tags: [String]?
    /// What others see, such as its address.
    public var metadata: (any Encodable & Sendable)?
    /// A member that returns within this time keeps its partitions.
    public var gracePeriod: Duration?
    /// Replaces a member of the same id that another session is. ``gracePeriod`` implies it.
    public var takeover: Bool

    public init(
        _ id: String, region: String? = nil, zone: String? = nil, rack: String? = nil, capacity: Int? = nil,
        max: Int? = nil, limits: [String: UInt64]? = nil, tags: [String]? = nil,
        metadata: (any Encodable & Sendable)? = nil, gracePeriod: Duration? = nil, takeover: Bool = false
    ) {
        (self.id, self.region, self.zone, self.rack) = (id, region, zone, rack)
        (self.capacity, self.max, self.limits, self.tags) = (capacity, max, limits, tags)
        (self.metadata, self.gracePeriod, self.takeover) = (metadata, gracePeriod, takeover)
    }

    func added(to arguments: Arguments) throws -> Arguments {
        let place = arguments.with("id", id).with("region", region).with("zone", zone).with("rack", rack)
        let sized = try place.with("capacity", capacity).with("max", max).with("limits", data: limits)
        let described = try sized.with("tags", tags).with("meta", data: metadata)
        return described.with("grace_ms", gracePeriod).with("takeover", takeover)
    }
}

/// What a member is asked to do with a partition.
public struct PartitionOrder: Hashable, Sendable, Decodable {
    /// What to do.
    public enum Kind: String, Sendable, Decodable {
        /// Begin with the partition, or continue in another state or epoch.
        case acquire
        /// Stop, and confirm: the next owner waits for that.
        case release
        /// Others have it already: stop at once.
        case lost
    }

    /// What to do.
    public let kind: Kind
    /// The resource.
    public let resource: String
    /// The partition.
    public let partition: Int
    /// Send it with everything you write, so that the store can refuse older ones.
    public let epoch: UInt64
    /// For ``Kind/acquire``: `leader`, `follower`, or a state of the resource's own.
    public let state: String
    /// The id of the partition's leader, if that is another member.
    public let leader: String?

    enum CodingKeys: String, CodingKey { case order, resource, partition, epoch, state, leader }

    public init(from decoder: any Decoder) throws {
        let fields = try decoder.container(keyedBy: CodingKeys.self)
        kind = try fields.decode(Kind.self, forKey: .order)
        resource = try fields.decode(String.self, forKey: .resource)
        partition = try fields.decode(Int.self, forKey: .partition)
        epoch = try fields.id(.epoch)
        state = try fields.decodeIfPresent(String.self, forKey: .state) ?? ""
        leader = try fields.decodeIfPresent(String.self, forKey: .leader)
    }

    var arguments: Arguments {
        let place = Arguments().with("order", kind.rawValue).with("resource", resource).with("partition", partition)
        return place.with("epoch", epoch).with("state", state).with("leader", leader)
    }
}

/// Lets a transaction check that a member still owns a partition: ``Operation/checkOwned(_:)``.
public struct PartitionFence: Sendable {
    let path: String
    let token: UInt64
}

/// A member of an assignment. Iterate over it to learn what it has to do with partitions.
///
/// The loop ends when the membership is released or the task is cancelled. If the membership is lost, the loop throws
/// `leaseLost`, and all partitions are lost with it. Several tasks may confirm orders while another one waits.
public struct PartitionMembership: AsyncSequence, Sendable {
    public typealias Element = PartitionOrder

    let client: QuorateClient
    /// What holds the membership. Release it to leave the group.
    public let lease: Lease
    let orders: NativeItems

    public struct Iterator: AsyncIteratorProtocol, Sendable {
        let lease: Lease
        let orders: NativeItems

        public mutating func next() async throws -> PartitionOrder? {
            while true {
                // One by one, so that leaving the loop loses none.
                let batch = try await nextBatch { [orders] in try await orders.nextBatch(max: 1, cancellation: $0) }
                guard let order = batch.first else { return nil }
                // Orders that were read ahead are void after a loss or a release, which ends the stream.
                if lease.isHeld { return try decoded(order) as PartitionOrder }
            }
        }
    }

    public func makeAsyncIterator() -> Iterator { Iterator(lease: lease, orders: orders) }

    /// Whether it was a member before, and came back within its grace period.
    public var rejoined: Bool { lease.native.rejoined() }

    /// Leaves the group. Its partitions go to others at once.
    public func release() async throws { try await lease.release() }

    /// Reports that an order was carried out. Returns `false` if it doesn't hold any more; then another one follows.
    ///
    /// The next owner waits for the confirmation of ``PartitionOrder/Kind/release``, and a follower counts only after that
    /// of ``PartitionOrder/Kind/acquire``. Confirm the others too: a member that doesn't counts as hanging, and is
    /// expelled after ``AssignmentInfo/confirm``.
    @discardableResult
    public func confirm(_ order: PartitionOrder) async throws -> Bool { try await confirm([order]) }

    /// The same for several orders. Returns `false` if one of them doesn't hold any more.
    @discardableResult
    public func confirm(_ orders: [PartitionOrder]) async throws -> Bool {
        let arguments = Arguments().with("orders", objects: orders.map(\.arguments))
        return try await client.request("assignment.confirm", with: lease, arguments)
    }

    /// Returns the partitions that this member owns, with their epochs. Throws `sessionExpired` if the membership is
    /// lost or was taken over.
    public func owned(_ resource: String) async throws -> [Int: UInt64] {
        struct Owned: Decodable {
            let partition: Int
            let epoch: ID
        }
        let arguments = Arguments().with("resource", resource)
        let owned: [Owned] = try await client.request("assignment.owned", with: lease, arguments)
        return Dictionary(uniqueKeysWithValues: owned.map { ($0.partition, $0.epoch.number) })
    }

    /// Returns what ``Operation/checkOwned(_:)`` needs. Throws `staleFence` if this member doesn't own the partition.
    public func fence(_ resource: String, partition: Int, epoch: UInt64) async throws -> PartitionFence {
        struct Fence: Decodable {
            let path: String
            let token: ID
        }
        let place = Arguments().with("resource", resource).with("partition", partition).with("epoch", epoch)
        let fence: Fence = try await client.request("assignment.fence", with: lease, place)
        return PartitionFence(path: fence.path, token: fence.token.number)
    }

    /// The same for the partition of an order.
    public func fence(_ order: PartitionOrder) async throws -> PartitionFence {
        try await fence(order.resource, partition: order.partition, epoch: order.epoch)
    }

    /// Reports the loads of its partitions, by partition. The strategy `weighted` balances them, and planners see them.
    ///
    /// Partitions that it doesn't own are ignored. So is a report in which no load has changed by more than a tenth.
    public func reportLoad(_ resource: String, _ loads: [Int: UInt32], dimension: String = "load") async throws {
        let pairs = loads.map { [Int64($0.key), Int64($0.value)] }
        let place = Arguments().with("resource", resource).with("dimension", dimension)
        try await client.perform("assignment.report_load", with: lease, try place.with("loads", data: pairs))
    }

    /// Gives its partitions to others before it stops. Another task must confirm the orders meanwhile.
    ///
    /// Returns `true` when it has none, and `false` if no member can take the rest. The next process with this id gets
    /// partitions again.
    @discardableResult
    public func drain() async throws -> Bool {
        try await client.request("assignment.drain_own", with: lease, Arguments())
    }
}

/// Who owns which partition. It is kept up to date, and answers without asking the cluster.
public struct RoutingTable: Sendable {
    let native: NativeTable

    /// Returns the owner of a key's partition, or `nil` while it has none. Kafka's Java producer
    /// chooses the same partition for a key.
    public func owner(_ resource: String, key: String) throws -> PartitionOwner? {
        try owner(resource, key: Data(key.utf8))
    }

    /// The same for any bytes.
    public func owner(_ resource: String, key: Data) throws -> PartitionOwner? {
        try immediate { try native.owner(resource: resource, key: key) }.map { try decoded($0) }
    }

    /// Returns the owner of a partition, or `nil` while it has none.
    public func owner(_ resource: String, partition: Int) throws -> PartitionOwner? {
        let partition = UInt32(clamping: partition)
        return try immediate { try native.ownerOf(resource: resource, partition: partition) }.map { try decoded($0) }
    }

    /// Returns all partitions of a resource.
    public func partitions(_ resource: String) throws -> [Partition] {
        try decoded(try immediate { try native.partitions(resource: resource) })
    }

    /// Returns the members of the group.
    public func members() throws -> [PartitionMember] { try decoded(try immediate { try native.members() }) }

    /// Reads the table again, for instance after a receiver has refused an epoch.
    public func refresh() async throws {
        try await cancellable { [native] in try await native.refresh(cancellation: $0) }
    }

    /// Returns all partitions of a resource, and then those that have changed.
    public func changes(_ resource: String) throws -> Observations<[Partition]> {
        Observations(native: try immediate { try native.changes(resource: resource) })
    }
}
