import Foundation
import Quorate
import Testing

/// Stands for the user's storage in the README.
private struct Store {
    func write(_ data: Data, fence: UInt64) async throws { #expect(fence > 0) }
}

/// Stands for the user's items in the README.
struct Mail: Codable, Sendable { var to: String }

/// Runs the code of the README. The last test compares it line by line.
@Suite struct ReadmeTests {
    /// A client with a namespace of its own, because the README uses common names.
    private func connectForReadme() async throws -> QuorateClient {
        let namespace = try await connect().create("/readme-", sequential: true)
        return try await QuorateClient.connect(try Cluster.shared.get().target + namespace)
    }

    @Test func connectAndErrors() async throws {
        let client = try await connectForReadme()
        try await client.create("/rate", "10")
        let node = try await client.get("/rate")
        try await client.set("/rate", "20", version: node.stat.version)
        try await client.set("/rate", "21")

        do {
            try await client.set("/rate", "30", version: 1)
        } catch let error as QuorateError where error.code == .badVersion {
            print(error.subject, error.maybeApplied)
        }
    }

    @Test func locksAndElections() async throws {
        let (client, store, data) = (try await connectForReadme(), Store(), Data())
        try await client.withLock("report") { lease in
            try await store.write(data, fence: lease.token)
        }
        @Sendable func work() async throws {}
        let election = try client.election("leader", data: ["address": "10.0.0.1:80"])
        try await election.lead { lease in
            try await work()
        }
    }

    @Test func aServiceLeadsAgainAfterALoss() async throws {
        let (client, other) = (try await connect(), try await connect())
        let election = try client.election("service", data: "host")
        let mails = client.queue("service", of: Mail.self)
        let group = client.assignment("service")
        try await group.create("orders", ResourceSettings(partitions: 1))
        let (terms, report) = AsyncStream.makeStream(of: UInt64?.self)
        let service = Task {
            @Sendable func schedule() async throws {
                report.yield(client.session)
                try await Task.sleep(for: .seconds(600))
            }
            @Sendable func send(_ mail: Mail) async throws {}
            @Sendable func consume(_ owned: ActivePartition) async throws {}
            try await withThrowingDiscardingTaskGroup { loops in
                loops.addTask { try await election.run { _ in try await schedule() } }
                loops.addTask { try await mails.work(concurrency: 8) { job in try await send(job.data()) } }
                loops.addTask { try await group.member("worker-1").run { owned in try await consume(owned) } }
            }
        }

        var sessions = terms.makeAsyncIterator()
        let first = await sessions.next() ?? nil
        try await other.admin().closeSession(try #require(first))
        let second = await sessions.next() ?? nil
        #expect(second != nil && second != first)

        service.cancel()
        try await service.value
        try await wait(for: "the member has left") { try await group.members().isEmpty }
    }

    @Test func queuesAndWatches() async throws {
        let client = try await connectForReadme()
        let (sent, report) = AsyncStream.makeStream(of: String.self)
        let working = Task {
            @Sendable func send(_ mail: Mail) async throws { report.yield(mail.to) }
            let mails = client.queue("mails", of: Mail.self)
            try await mails.put(Mail(to: "ann"), priority: 5)
            try await mails.process { job in
                try await send(job.data())
            }
        }
        var receivers = sent.makeAsyncIterator()
        #expect(await receivers.next() == "ann")
        working.cancel()
        _ = await working.result

        try await client.create("/shop")
        let watching = Task {
            for try await change in try await client.watch("/shop", recursive: true, withValues: true) {
                print(change.kind, change.path, change.text ?? "")
                return change.path
            }
            return ""
        }
        let changing = Task { while !Task.isCancelled { try await client.set("/shop", "open") } }
        #expect(try await watching.value == "/shop")
        changing.cancel()
        _ = await changing.result
    }

    @Test func partitions() async throws {
        let client = try await connectForReadme()
        let group = client.assignment("shop")
        try await group.create("orders", ResourceSettings(partitions: 8))
        try await group.withMembership(JoiningMember("worker-1", metadata: "10.0.0.1:80")) { member in
            for try await order in member {
                print(order.kind, order.partition, order.epoch)
                try await member.confirm(order)
                if order.partition == 7 { break }
            }
            let owner = try await group.table().owner("orders", key: "customer-42")
            print(owner?.member.metadata?.text ?? "", owner?.epoch ?? 0)
            #expect(owner?.member.id == "worker-1")
        }
    }

    @Test func featureFlags() async throws {
        let (client, folder) = (try await connectForReadme(), temporaryFolder())
        let flags = try await client.flags("app", cache: folder, context: ["targetingKey": "ann"])
        if flags.bool("checkout", false) { print("the new checkout") }
        let screen = try flags.snapshot()
        print(screen.string("title", "Welcome"), screen.details("title", .string).source)
        #expect(screen.string("title", "Welcome") == "Welcome")
    }

    @Test func settingsOfAUser() async throws {
        let (client, folder) = (try await connect(), temporaryFolder())
        defer { try? FileManager.default.removeItem(at: folder) }
        let settings = try await client.settings("notes", store: folder, defaults: ["theme": "light"])
        func redraw(_ keys: [String]) { settings.close() }
        let editing = Task {
            while true {
                try settings.increment("edits")
                try await settings.flush()
            }
        }
        try settings.set("theme", "dark")
        for await keys in settings.changes { redraw(keys) }
        editing.cancel()
        #expect(settings["theme"] == "dark")
    }

    @Test func theReadmeHasTheSameCode() throws {
        let tests = URL(fileURLWithPath: #filePath)
        let readme = tests.deletingLastPathComponent().appendingPathComponent("../../README.md")
        func lines(_ file: URL) throws -> [String] {
            try String(contentsOf: file, encoding: .utf8).components(separatedBy: "\n")
                .map { $0.trimmingCharacters(in: .whitespaces) }
        }
        let (tested, text) = (Set(try lines(tests)), try lines(readme))
        var (inCode, compared) = (false, 0)
        for line in text {
            if line.hasPrefix("```") {
                inCode = line == "```swift"
            } else if inCode && !line.isEmpty && !line.contains("QuorateClient.connect(") {
                #expect(tested.contains(line), "\(line)")
                compared += 1
            }
        }
        #expect(compared > 20)
    }
}
