import Foundation
import Quorate
import Testing

struct Host: Codable, Equatable { var host: String, number: UInt64 }

@Suite struct RecipeTests {
    let host = Host(host: "a", number: .max)

    @Test func locksAreExclusiveOrShared() async throws {
        let (one, two) = (try await connect(), try await connect())
        let lock = try one.lock("report", metadata: host)
        let token = try await lock.withLock { [host] lease in
            #expect(lease.isHeld && lease.token > 0 && lease.timeLeft > .zero && lease.session == one.session)
            let holders = try await two.lock("report").holders(metadata: Host.self)
            #expect(
                holders.map(\.metadata) == [host] && holders[0].token == lease.token && holders[0].mode == "exclusive")
            #expect(try await two.lock("report").tryAcquire() == nil)
            #expect(
                await code { _ = try await two.lock("report").acquire(timeout: .milliseconds(1)) } == .operationTimeout)
            try await one.transaction(then: [.checkHeld(lease), .create("/locked")])
            return lease.token
        }
        let later = try await lock.acquire()
        #expect(later.token > token)
        try await lock.downgrade(later)
        let shared = try #require(try await two.lock("report", shared: true).tryAcquire())
        var observed = try two.lock("report").observe().makeAsyncIterator()
        #expect(try await observed.next()?.count == 2)
        try await later.release()
        try await later.release()
        #expect(try await observed.next()?.count == 1)
        #expect(!later.isHeld)
        try await shared.release()

        let both = try await one.lock(["x", "y"]).acquire()
        #expect(both.paths.count == 2)
        #expect(try await two.lock("y").tryAcquire() == nil)
        #expect(try await two.lock("x").waiters().isEmpty)
        try await both.keep()
        try await one.close()
        let free = try await two.lock("x").acquire()
        try await free.release()
    }

    @Test func semaphoresCountPermits() async throws {
        let client = try await connect()
        let semaphore = try client.semaphore("slots", permits: 2, limit: 3)
        try await semaphore.withPermits { (_: Lease) async throws in
            #expect(try await semaphore.state().used == 2)
            #expect(try await semaphore.tryAcquire() == nil)
            #expect(try await semaphore.holders().map(\.permits) == [2])
            #expect(try await semaphore.waiters().isEmpty)
        }
        let short = try #require(try await semaphore.tryAcquire(for: .seconds(20)))
        try await semaphore.renew(short, for: .seconds(40))
        #expect(short.isHeld)
        var observed = try semaphore.observe().makeAsyncIterator()
        #expect(try await observed.next()?.count == 1)
        try await short.release()
        #expect(try await semaphore.resize(to: 5).pinned)
        try await semaphore.delete()
        #expect(await code { _ = try await semaphore.state() } == .notFound)
    }

    @Test func electionsHaveOneLeader() async throws {
        let (one, two) = (try await connect(), try await connect())
        let (first, second) = (try one.election("leader", id: "one", data: host), try two.election("leader", id: "two"))
        let lease = try await first.campaign()
        #expect(try await second.tryCampaign() == nil)
        let next = Task { try await second.lead { lease in (lease.token, try await first.leader()?.id) } }
        try await wait(for: "the candidate") { try await first.candidates().map(\.id) == ["two"] }
        var observed = try two.election("leader").observe(data: Host.self).makeAsyncIterator()
        #expect(try await observed.next()?.leader?.data == host)
        try await first.proclaim(lease, data: Host(host: "b", number: 1))
        #expect(try await second.leader(data: Host.self)?.data?.host == "b")
        try await first.handOver(lease, to: "two")
        let (token, leader) = try await next.value
        #expect(token > lease.token && leader == "two")

        let deposed = Task { try await first.lead { _ in try await Task.sleep(for: .seconds(600)) } }
        try await wait(for: "the leader") { try await second.leader()?.id == "one" }
        #expect(try await second.depose(reason: "old").id == "one")
        await #expect { try await deposed.value } throws: { error in
            (error as? QuorateError)?.code == .leaseLost && "\(error)".contains("old")
        }
    }

    @Test func barriersLetAllContinueTogether() async throws {
        let (one, two) = (try await connect(), try await connect())
        let (here, there) = (one.barrier("start", timeout: .seconds(30)), two.barrier("start"))
        async let waiting: Void = here.wait(parties: 2)
        try await there.wait(parties: 2)
        try await waiting
        async let inside = here.withEntry(parties: 2) { $0.isHeld }
        #expect(try await there.withEntry(parties: 2) { $0.isHeld })
        #expect(try await inside)
        try await here.close()
        #expect(try await here.state().gate == "closed")
        let passing = Task { try await there.pass() }
        #expect(try await here.open())
        try await passing.value
        try await here.setLatch(2)
        let opened = Task { try await there.waitForLatch() }
        #expect(try await here.countDown() == 1)
        #expect(try await here.countDown() == 0)
        try await opened.value
    }

    @Test func queuesGiveEachItemToOneTaker() async throws {
        let client = try await connect()
        let queue = client.queue("jobs", of: Host.self, visibility: .seconds(30))
        try await queue.configure(max: 3, attempts: 2, deadLetters: 5)
        let id = try await queue.put(host, priority: 5)
        let put = try await queue.put([NewItem(host, deduplicationKey: "a"), NewItem(host, deduplicationKey: "a")])
        #expect(put.duplicates == 1 && put.ids.count == 2)
        #expect(try await queue.tryPut([NewItem(host), NewItem(host)]) == nil)
        #expect(try await queue.stats().ready == 2)

        let job = try #require(try await queue.take(max: 1).first)
        #expect(job.id == id && job.priority == 5 && job.attempts == 1 && job.isHeld && job.token > 0)
        #expect(try job.data() == host, "ids are converted only where they are ids")
        try await job.extend()
        try await job.acknowledge()

        for attempt in 1...2 {
            let job = try #require(try await queue.tryTake(max: 5).first)
            #expect(try await job.fail(reason: "no", retryAfter: .zero) == (attempt == 2))
        }
        let letter = try #require(try await queue.deadLetters().first)
        #expect(letter.reason == "no" && letter.data == host && letter.attempts == 2)
        try await queue.revive(letter.id)

        let working = Task { try await queue.process { job in try await client.create("/done", "\(job.attempts)") } }
        try await wait(for: "the work") { try await client.exists("/done") != nil }
        try await wait(for: "the acknowledgement") { try await queue.stats().inFlight == 0 }
        working.cancel()
        await #expect(throws: CancellationError.self) { try await working.value }

        #expect(await code { try await queue.discard("none") } == .notFound)
        try await queue.delete()
    }

    @Test func countersValuesBucketsAndIdsAreShared() async throws {
        let client = try await connect()
        let counter = client.counter("hits")
        #expect(try await counter.get() == nil)
        #expect(try await counter.add(5) == 5)
        #expect(await code { try await counter.add(1, within: 0...5) } == .limitExceeded)
        #expect(try await counter.set(.max) == 5)
        #expect(try await counter.compareAndSet(expected: 1, 2) == false)
        #expect(try await counter.compareAndSet(expected: .max, 2))
        try await counter.delete()

        let value = client.sharedValue("owner", of: Host.self)
        #expect(try await value.get().value == nil)
        let version = try await value.set(host, version: 0)
        #expect(try await value.get().value == host)
        #expect(await code { try await value.set(host, version: 0) } == .conflict)
        try await value.delete(version: version)

        let bucket = client.tokenBucket("mails", capacity: 2, refill: 1, every: .seconds(600))
        #expect(try await bucket.take(2) == .allowed(left: 0))
        guard case .denied(let wait) = try await bucket.take() else { throw Timeout(description: "too many tokens") }
        #expect(wait > .seconds(500))

        let (first, second) = (try await client.ids("orders").reserve(10), try await client.ids("orders").reserve())
        #expect(first.count == 10 && second.lowerBound == first.upperBound)
    }

    @Test func groupsReportTheirMembers() async throws {
        let (one, two) = (try await connect(), try await connect())
        let (here, there) = (one.group("web"), two.group("web"))
        var events = try there.observe(metadata: Host.self).makeAsyncIterator()
        guard case .members(let none) = try await events.next() else { throw Timeout(description: "no members") }
        #expect(none.isEmpty)
        let (lease, rejoined) = try await here.join(id: "a", metadata: host, tags: ["blue"])
        #expect(!rejoined && lease.holder == "a")
        guard case .joined(let member) = try await events.next() else { throw Timeout(description: "not joined") }
        #expect(member.metadata == host && member.present && member.token == lease.token && member.tags == ["blue"])
        try await here.update(id: "a", metadata: Host(host: "b", number: 0))
        guard case .updated(let changed) = try await events.next() else { throw Timeout(description: "not updated") }
        #expect(changed.metadata?.host == "b")
        #expect(try await there.members(tag: "green").isEmpty)
        try await there.expel(id: "a", reason: "late")
        guard case .left(_, let reason) = try await events.next() else { throw Timeout(description: "not left") }
        #expect(reason == "late")
        #expect(try await lease.lost()?.contains("late") == true)
        #expect(try await here.withMembership(id: "b") { $0.isHeld })
    }

    @Test func anyRecipeCanBeCalled() async throws {
        let client = try await connect()
        let reply = try await client.call("counter", "add", Data(#"{"key":"own","delta":2}"#.utf8))
        let read = try await client.query("counter", "get", Data(#"{"key":"own"}"#.utf8))
        #expect(String(decoding: read.data, as: UTF8.self).contains("2") && read.zxid >= reply.zxid)
        #expect(await code { _ = try await client.call("counter", "none") } == .unknownMethod)
    }
}
