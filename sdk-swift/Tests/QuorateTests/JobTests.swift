import Foundation
import Quorate
import Testing

private struct Broken: Error {}

@Suite struct JobTests {
    @Test func aJobThatOutlastsItsVisibilityTimeoutRunsOnce() async throws {
        let client = try await connect()
        let queue = client.queue("slow", of: Int.self, visibility: .seconds(3))
        let rival = client.queue("slow", of: Int.self, timeout: .seconds(5))
        try await queue.put(1)

        let job = try #require(try await queue.take().first)
        let outcome = try await job.run { _ in await code { _ = try await rival.take() } }
        #expect(outcome == .operationTimeout)
        #expect(try await queue.stats().inFlight == 0)
    }

    @Test func aLostJobCancelsItsBody() async throws {
        let queue = try await connect().queue("limited", of: Int.self, timeLimit: .milliseconds(50))
        try await queue.put(1)

        let job = try #require(try await queue.take().first)
        let outcome = await code { try await job.run { _ in try await Task.sleep(for: .seconds(600)) } }
        #expect(outcome == .leaseLost)
        #expect(try await queue.take().first?.attempts == 2)
    }

    @Test func aCancellationIsNoAttemptAndAFailureIsDelayed() async throws {
        let queue = try await connect().queue("attempts", of: Int.self)
        try await queue.configure(retryDelay: .seconds(600), maxRetryDelay: .seconds(900))
        try await queue.put(1)

        let working = Task { try await queue.process { _ in try await Task.sleep(for: .seconds(600)) } }
        try await wait(for: "the job") { try await queue.stats().inFlight == 1 }
        working.cancel()
        await #expect(throws: CancellationError.self) { try await working.value }

        let job = try #require(try await queue.take().first)
        #expect(job.attempts == 1)
        await #expect(throws: Broken.self) { try await job.run { _ -> Void in throw Broken() } }
        let stats = try await queue.stats()
        #expect(stats.delayed == 1 && stats.retryDelayMs == 600_000 && stats.droppedDeadLetters == 0)
    }

    @Test func longListsArePutAndAcknowledgedInPieces() async throws {
        let queue = try await connect().queue("long-lists", of: Int.self)
        #expect(try await queue.put((0..<60).map { NewItem($0) }).ids.count == 60)

        var jobs: [Job<Int>] = []
        while jobs.count < 60 { jobs += try await queue.take(max: 24) }
        #expect(try await queue.acknowledge(jobs).isEmpty)
        #expect(try await queue.stats().inFlight == 0)
    }
}
