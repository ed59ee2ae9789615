import Foundation
import Quorate
import Testing

@Suite(.serialized) struct ReliabilityTests {
    @Test func cancelledAcquisitionsNeverLeakTheLock() async throws {
        let (one, two) = (try await connect(), try await connect())
        let (first, second) = (try one.lock("cancelled"), try two.lock("cancelled"))
        for moment in 0..<300 {
            let held = try await first.acquire()
            let waiting = Task { try await second.withLock { $0.token } }
            let releasing = Task { try await held.release() }
            // From before the call starts until after the grant.
            let end = ContinuousClock.now + .microseconds(moment * 10)
            while ContinuousClock.now < end { await Task.yield() }
            waiting.cancel()
            try await releasing.value
            if case .failure(let error) = await waiting.result { #expect(error is CancellationError) }
        }
        try await first.acquire(timeout: .seconds(10)).release()
        #expect(try await first.holders().isEmpty)
        #expect(try await first.waiters().isEmpty)
    }

    @Test func closingFinishesTheCallsThatWait() async throws {
        let (one, two) = (try await connect(), try await connect())
        let held = try await one.lock("closing").acquire()
        let calls = (0..<50).map { _ in Task { try await two.lock("closing").acquire() } }
        try await wait(for: "50 calls") { try await one.lock("closing").waiters().count == 50 }
        let reads = (0..<50).map { _ in Task { try await two.get("/") } }
        try await two.close()
        for call in calls {
            guard case .failure(let error as QuorateError) = await call.result else {
                throw Timeout(description: "a lock")
            }
            #expect([.clientClosed, .sessionExpired, .unknown].contains(error.code), "\(error)")
        }
        for read in reads { _ = await read.result }
        try await held.release()
    }

    @Test func aReleasedClientEndsItsSession() async throws {
        let observer = try await connect()
        var client: QuorateClient? = try await connect()
        try await client?.create("/released", mode: .ephemeral)
        var lease: Lease? = try await client?.lock("released").acquire()
        client = nil
        #expect(lease?.isHeld == true, "a lease keeps its session")
        try await lease?.release()
        lease = nil
        try await wait(for: "the end of the session") { try await observer.exists("/released") == nil }
        try await observer.lock("released").acquire(timeout: .seconds(10)).release()
    }

    @Test func aLeaseIsHeldWithoutAReference() async throws {
        let (one, two) = (try await connect(), try await connect())
        _ = try await one.lock("unreferenced").acquire()
        // A release would have been sent before this write.
        try await one.counter("unreferenced").add(1)
        #expect(try await two.lock("unreferenced").holders().count == 1)

        try await one.close()
        try await two.lock("unreferenced").acquire(timeout: .seconds(10)).release()
    }

    @Test func aLostSessionCancelsTheBodyOfALock() async throws {
        let (one, two) = (try await connect(), try await connect())
        let working = Task {
            try await one.withLock("lost") { lease in
                try await one.create("/lost")
                // Ends only because the body is cancelled.
                try await Task.sleep(for: .seconds(600))
            }
        }
        try await wait(for: "the lock") { try await two.exists("/lost") != nil }
        try await two.admin().closeSession(try #require(one.session))
        await #expect { try await working.value } throws: { ($0 as? QuorateError)?.code == .leaseLost }
        #expect(try await one.withLock("lost") { $0.isHeld }, "the client has opened a new session")
    }

    @Test func aClientStaysLostIfItAsksForThat() async throws {
        let (one, two) = (try await connect(ConnectOptions(reopensSession: false)), try await connect())
        try await two.admin().closeSession(try #require(one.session))
        try await wait(for: "the loss") { one.state == .lost }
        #expect(await code { _ = try await one.lock("stays").acquire() } == .sessionExpired)

        try await one.reopen()
        #expect(try await one.withLock("stays") { $0.isHeld })
    }

    @Test func cancellingTheTaskCancelsTheBodyAndReleasesTheLock() async throws {
        let client = try await connect()
        let working = Task {
            try await client.withLock("body") { _ in try await Task.sleep(for: .seconds(600)) }
        }
        try await wait(for: "the lock") { try await client.lock("body").holders().count == 1 }
        working.cancel()
        await #expect(throws: CancellationError.self) { try await working.value }
        #expect(try await client.lock("body").holders().isEmpty)
    }

    @Test func aFailoverLosesAndRepeatsNothing() async throws {
        let cluster = try await blocking { try Cluster(nodes: 3) }
        let client = try await QuorateClient.connect(
            cluster.target, options: ConnectOptions(operationTimeout: .seconds(60)))
        try await client.create("/failover", "-1")
        let changes = try await client.watch("/failover", withValues: true)
        let lease = try await client.lock("failover").acquire()

        let writing = Task {
            for number in 0..<300 {
                if number == 100 { cluster.send("kill 1") }
                if number == 200 {
                    cluster.send("restart 1")
                    cluster.send("kill 2")
                }
                let stat = try await client.set("/failover", "\(number)")
                #expect(stat.version == number + 1)
            }
        }

        var versions: Set<UInt64> = []
        var last = ""
        for try await change in changes where change.kind != .resync {
            #expect(versions.insert(change.zxid).inserted, "each change comes once")
            last = change.text ?? last
            if versions.count == 300 { break }
        }

        try await writing.value
        #expect(last == "299" && lease.isHeld)
        try await lease.release()
        try await client.close()
    }

    @Test func manyOperationsNeedNoMoreMemory() async throws {
        let client = try await connect()
        try await client.create("/memory", Data(count: 1000))
        func read(_ count: Int) async throws {
            try await withThrowingTaskGroup(of: Void.self) { group in
                for _ in 0..<64 {
                    group.addTask { for _ in 0..<count / 64 { _ = try await client.get("/memory", local: true) } }
                }
                try await group.waitForAll()
            }
        }
        try await read(50_000)
        // Memory is taken in steps. With a leak of 40 bytes for each operation no round would be below the limit.
        var (growth, rounds) = (Int.max, 0)
        while growth >= 2_000_000 && rounds < 10 {
            let before = try residentBytes()
            try await read(50_000)
            growth = try residentBytes() - before
            rounds += 1
        }
        #expect(growth < 2_000_000)
    }

    private func residentBytes() throws -> Int {
        #if os(Linux)
            let pages = try String(contentsOfFile: "/proc/self/statm", encoding: .utf8).split(separator: " ")
            return (Int(pages[1]) ?? 0) * 4096
        #else
            return 0
        #endif
    }
}
