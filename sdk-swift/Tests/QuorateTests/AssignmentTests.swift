import Foundation
import Quorate
import Testing

/// What a member owns, with epochs.
private actor Owned {
    var partitions: [Int: UInt64] = [:]

    func add(_ order: PartitionOrder) { partitions[order.partition] = order.epoch }
    func remove(_ order: PartitionOrder) { partitions[order.partition] = nil }
}

@Suite struct AssignmentTests {
    /// Does what a member is asked to.
    private func work(_ member: PartitionMembership, _ owned: Owned = Owned()) -> Task<Void, any Error> {
        Task {
            for try await order in member {
                if order.kind == .acquire && order.state == "leader" {
                    await owned.add(order)
                } else {
                    await owned.remove(order)
                }
                try await member.confirm(order)
            }
        }
    }

    private func next(_ member: PartitionMembership) async throws -> PartitionOrder? {
        for try await order in member { return order }
        return nil
    }

    @Test func membersSharePartitionsAndHandThemOver() async throws {
        let (one, two) = (try await connect(), try await connect())
        let group = one.assignment("shared")
        try await group.create("orders", ResourceSettings(partitions: 8, config: ["a_b": 1.5]))
        #expect(await code { try await group.create("orders") } == .conflict)

        let (first, second) = (Owned(), Owned())
        let here = try await group.join(JoiningMember("w1", zone: "a", metadata: ["port": 80]))
        let working = work(here, first)
        try await wait(for: "all partitions") { await first.partitions.count == 8 }

        let there = try await two.assignment("shared").join(JoiningMember("w2", limits: ["disk_gb": 5]))
        let helping = work(there, second)
        try await wait(for: "half of them") { await second.partitions.count == 4 }
        try await group.waitUntilSettled("orders")
        let (mine, others) = (await first.partitions, await second.partitions)
        #expect((Array(mine.keys) + Array(others.keys)).sorted() == Array(0..<8))
        #expect(try await there.owned("orders") == others)

        let members = try await group.members()
        #expect(members.map(\.id) == ["w1", "w2"] && members[0].metadata == ["port": 80] && members[0].zone == "a")
        #expect(members[1].limits == ["disk_gb": 5] && members[1].present && !members[1].drained)

        try await there.release()
        try await helping.value
        try await wait(for: "all partitions again") { await first.partitions.count == 8 }
        #expect(!here.rejoined)
        try await here.release()
        try await working.value

        let resource = try await group.resource("orders")
        #expect(resource.partitions == 8 && resource.strategy == .sticky && resource.config == ["a_b": 1.5])
        #expect(try await group.info().plans.contains { $0.cause.contains("w2 joined") })

        try await group.delete("orders")
        try await group.deleteGroup()
        #expect(try await !group.groups().contains("shared"))
    }

    @Test func aFormerOwnerIsRefused() async throws {
        let client = try await connect()
        let group = client.assignment("fenced")
        try await group.create("orders", ResourceSettings(partitions: 1))
        try await client.create("/fenced")
        let (one, two) = (try await group.join(JoiningMember("w1")), try await group.join(JoiningMember("w2")))
        try await group.pin("orders", partition: 0, to: "w1")

        let acquired = try #require(try await next(one))
        let fence = try await one.fence(acquired)
        try await client.transaction(then: [.checkOwned(fence), .set("/fenced", Data())])
        try await group.commit("orders", [ProcessedOffset(partition: 0, offset: 10, epoch: acquired.epoch)])
        try await group.ends("orders", [0: 15])

        try await group.pin("orders", partition: 0, to: "w2")
        let waiting = Task { try await next(two) }
        let release = try #require(try await next(one))
        #expect(release.kind == .release && release.epoch == acquired.epoch)
        #expect(try await one.confirm(release))
        let taken = try #require(try await waiting.value)
        #expect(taken.kind == .acquire && taken.state == "leader" && taken.epoch > acquired.epoch)

        #expect(await code { try await client.transaction(then: [.checkOwned(fence)]) } == .guardFailed)
        #expect(await code { _ = try await one.fence(acquired) } == .staleFence)
        let late = ProcessedOffset(partition: 0, offset: 11, epoch: acquired.epoch)
        #expect(await code { try await group.commit("orders", [late]) } == .staleFence)

        let back = ProcessedOffset(partition: 0, offset: 9, epoch: taken.epoch)
        #expect(await code { try await group.commit("orders", [back]) } == .conflict)
        try await group.commit("orders", [back], rewind: true)
        let offset = try #require(try await group.offsets("orders").first)
        #expect(offset.offset == 9 && offset.end == 15 && offset.lag == 6)

        try await one.release()
        try await two.release()
    }

    @Test func theRoutingTableAnswersLocallyAndReportsChanges() async throws {
        let (one, two) = (try await connect(), try await connect())
        let group = one.assignment("routed")
        #expect(await code { _ = try await group.table() } == .notFound)
        try await group.create("orders", ResourceSettings(partitions: 4))
        let table = try await group.table()
        #expect(try table.owner("orders", key: "customer-42") == nil)
        var changes = try table.changes("orders").makeAsyncIterator()
        #expect(try await changes.next()?.map(\.leader) == [nil, nil, nil, nil])
        let member = try await two.assignment("routed").join(JoiningMember("w1", metadata: "host:80"))
        var leaders: [Int: String?] = [:]
        while leaders.count < 4 {
            for changed in try await changes.next() ?? [] { leaders[changed.partition] = changed.leader }
        }
        #expect(leaders.values.allSatisfy { $0 == "w1" })
        let owner = try #require(try table.owner("orders", key: "customer-42"))
        #expect(owner.member.id == "w1" && owner.member.metadata?.text == "host:80")
        #expect(try table.owner("orders", partition: owner.partition) == owner)
        #expect(try table.partitions("orders")[owner.partition].epoch == owner.epoch)
        try await table.refresh()
        #expect(try table.members().count == 1)
        #expect(await code { _ = try table.owner("none", key: "a") } == .notFound)
        #expect(await code { _ = try table.owner("orders", partition: 4) } == .badArguments)
        try await member.release()
    }

    @Test func aLostSessionEndsTheLoop() async throws {
        let (one, two) = (try await connect(), try await connect())
        let group = one.assignment("lost")
        try await group.create("orders", ResourceSettings(partitions: 1))
        let working = Task {
            try await group.withMembership(JoiningMember("w1")) { member in
                for try await order in member {
                    #expect(order.kind == .acquire)
                    try await two.admin().closeSession(try #require(one.session))
                }
            }
        }
        await #expect { try await working.value } throws: { ($0 as? QuorateError)?.code == .leaseLost }
        try await one.reopen()
        let member = try await group.join(JoiningMember("w1"))
        _ = try await next(member)
        let waiting = Task { try await next(member) }
        try await two.admin().closeSession(try #require(one.session))
        await #expect { _ = try await waiting.value } throws: { ($0 as? QuorateError)?.code == .leaseLost }
    }

    @Test func aLostMemberGetsNoUnreadOrders() async throws {
        let (one, two) = (try await connect(), try await connect())
        let group = one.assignment("unread")
        try await group.create("orders", ResourceSettings(partitions: 8))
        let member = try await group.join(JoiningMember("w1"))
        _ = try await next(member)
        try await two.admin().closeSession(try #require(one.session))
        try await wait(for: "the membership is lost") { !member.lease.isHeld }
        await #expect { _ = try await next(member) } throws: { ($0 as? QuorateError)?.code == .leaseLost }
    }

    @Test func aPlannerOfYourOwnMovesPartitions() async throws {
        let client = try await connect()
        let group = client.assignment("planned")
        let states = [ReplicaState("writer", 1), ReplicaState("reader", 1)]
        try await group.create("orders", ResourceSettings(partitions: 2, replicas: 2, states: states))
        try await group.weigh("orders", [5, 7])
        let (one, two) = (try await group.join(JoiningMember("w1")), try await group.join(JoiningMember("w2")))
        let working = [work(one), work(two)]
        try await group.waitUntilSettled("orders")
        try await group.freeze()
        let problem = try await group.problem()
        let resource = try #require(problem.resources.first)
        #expect(resource.weights == ["load": [5, 7]] && problem.members.count == 2)
        let changes = resource.partitions.map { partition in
            ProposedPartition(
                "orders", partition: partition.partition, epoch: partition.epoch, members: partition.members.reversed())
        }
        let result = try await group.propose(changes, inputs: problem.inputs, cause: "a test")
        #expect(result.applied == 2 && result.outdated == 0)
        try await group.waitUntilSettled("orders")
        #expect(try await group.table().partitions("orders").map(\.leader) == changes.map(\.members[0]))
        try await one.release()
        try await two.release()
        for task in working { try await task.value }
    }

    @Test func groupsHaveSettings() async throws {
        let group = try await connect().assignment("settings")
        let settings = ResourceSettings(
            partitions: 2, strategy: .weighted, spread: .zone, sharesZones: true, tags: ["ssd"])
        try await group.create("orders", settings)
        try await group.configure("orders", ResourceSettings(partitions: 4, maxPerMember: 9, tolerance: 10))
        let resource = try await group.resource("orders")
        #expect(resource.partitions == 4 && resource.maxPerMember == 9 && resource.tolerance == 10)
        #expect(resource.spread == .zone && resource.sharesZones && resource.tags == ["ssd"])
        try await group.configureGroup(handover: .seconds(2), maxMoves: 3, maxLost: 1)
        try await group.maintenance()
        let info = try await group.info()
        #expect(info.handover == .seconds(2) && info.maxMoves == 3 && info.maxLost == 1 && info.maintenance == "manual")
        try await group.maintenance(false)
        let member = try await group.join(JoiningMember("w1", gracePeriod: .seconds(60)))
        try await group.drain("w1")
        #expect(try await group.members().first?.drained == true)
        try await group.undrain("w1")
        #expect(await code { try await group.drain("w9") } == .notFound)
        try await member.release()
    }
}
