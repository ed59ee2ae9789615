import Foundation
import Quorate
import Testing

/// A switch, an object, and a text that depends on the plan.
private func document(_ on: Bool) -> String {
    """
    {"flags": {
        "checkout": {"state": "ENABLED", "variants": {"on": true, "off": false}, "defaultVariant": "\(on ? "on" : "off")"},
        "size": {"state": "ENABLED", "variants": {"all": {"width": 3}}, "defaultVariant": "all"},
        "title": {
            "state": "ENABLED", "variants": {"all": "hello", "pro": "hello for pros"}, "defaultVariant": "all",
            "targeting": {"if": [{"==": [{"var": "plan"}, "pro"]}, "pro", null]}
        }
    }}
    """
}

private struct Size: Decodable { let width: Int }

/// As on a phone: no session, and connecting in the background.
private func device(_ target: String) throws -> QuorateClient {
    try QuorateClient.connectInBackground(target, options: ConnectOptions(sessionless: true))
}

func temporaryFolder() -> URL {
    FileManager.default.temporaryDirectory.appendingPathComponent("quorate-flags-\(UUID())")
}

/// Waits for a line of a program's output.
private func nextLine(_ output: FileHandle) throws -> String {
    var line = Data()
    while let byte = try output.read(upToCount: 1), byte != Data("\n".utf8) { line += byte }
    return String(decoding: line, as: UTF8.self)
}

@Suite(.serialized) struct FlagTests {
    @Test func valuesChangesAndSnapshots() async throws {
        let publisher = try await connect()
        try await publisher.ensurePath("/flags")
        try await publisher.create("/flags/swift", document(false))
        let client = try device(try await blocking { try Cluster.shared.get().target })
        let flags = try await client.flags("swift", context: ["targetingKey": "ann"])
        #expect(try await flags.waitUntilLive())
        #expect(!flags.bool("checkout", true))
        #expect(flags.string("title", "", context: ["plan": "pro"]) == "hello for pros")
        #expect(flags.object("size", Size(width: 0)).width == 3)
        #expect(flags.names == ["checkout", "size", "title"])

        var (changes, problems) = (try flags.changes().makeAsyncIterator(), try flags.problems().makeAsyncIterator())
        let screen = try flags.snapshot()
        try await publisher.set("/flags/swift", document(true))
        #expect(try await changes.next() == ["checkout"])
        #expect(flags.bool("checkout", false) && !screen.bool("checkout", true))
        for _ in 0..<3 { #expect(flags.integer("checkout", 5) == 5) }
        #expect(try await problems.next()?.contains("checkout") == true)
        try await publisher.set("/flags/swift", "{")
        #expect(try await problems.next()?.contains("can't be used") == true)
        #expect(flags.bool("checkout", false), "the last good document counts")

        try flags.setContext(["plan": "pro"])
        #expect(try await changes.next() == ["title"])
        let found = flags.details("title", .string)
        #expect(found.variant == "pro" && found.reason == "TARGETING_MATCH" && found.source == .live)
        #expect(try flags.status().age == .zero)
        #expect(flags.details("missing", .any).errorCode == "FLAG_NOT_FOUND")

        client.pause()
        try await wait(for: "the pause") { client.state != .connected }
        try await publisher.set("/flags/swift", document(false))
        client.resume()
        #expect(try await changes.next()?.contains("checkout") == true)
    }

    @Test func anAppStartsWithoutAServer() async throws {
        let folder = temporaryFolder()
        defer { try? FileManager.default.removeItem(at: folder) }
        var cluster: Cluster? = try await blocking { try Cluster(nodes: 1) }
        let target = try #require(cluster).target
        let publisher = try await QuorateClient.connect(target)
        try await publisher.ensurePath("/flags")
        try await publisher.create("/flags/app", document(true))
        #expect(try await publisher.flags("app", cache: folder).waitUntilLive())
        let files = { try FileManager.default.contentsOfDirectory(at: folder, includingPropertiesForKeys: nil) }
        try await wait(for: "the cache") { (try? files().count) == 1 }
        try await publisher.close()
        cluster = nil

        let client = try device(target)
        let flags = try await client.flags("app", cache: folder)
        #expect(flags.bool("checkout", false))
        #expect(try flags.status().source == .cache)
        let file = try #require(try files().first)
        try Data(contentsOf: file).dropLast().write(to: file)
        let damaged = try await client.flags("app", cache: folder)
        #expect(!damaged.bool("checkout", false))
        var problems = try damaged.problems().makeAsyncIterator()
        #expect(try await problems.next()?.contains("damaged") == true)
    }

    @Test func changesEndWhenTheClientIsClosed() async throws {
        let client = try device(try await blocking { try Cluster.shared.get().target })
        var changes = try await client.flags("app").changes().makeAsyncIterator()
        try await client.close()
        #expect(try await changes.next() == nil)
    }

    @Test func aWrongNameIsRefused() async throws {
        let client = try device(try await blocking { try Cluster.shared.get().target })
        #expect(await code { _ = try await client.flags("../app") } == .badArguments)
    }

    @Test func thePhoneFollowsItsFlags() async throws {
        let (publisher, folder) = (try await connect(), temporaryFolder())
        defer { try? FileManager.default.removeItem(at: folder) }
        let target = try await blocking { try Cluster.shared.get().target }
        let (process, output) = (Process(), Pipe())
        process.executableURL = program("example-notes")
        process.arguments = ["ann", target, folder.path]
        process.standardInput = Pipe()
        process.standardOutput = output
        try process.run()
        defer { process.terminate() }
        let line = { try await blocking { try nextLine(output.fileHandleForReading) } }
        #expect(try await line() == "Welcome in grey (default)")
        #expect(try await line() == "light: ")
        try await publisher.ensurePath("/flags")
        let title = #"{"state": "ENABLED", "variants": {"a": "Hello"}, "defaultVariant": "a"}"#
        try await publisher.create("/flags/app", #"{"flags": {"title": \#(title)}}"#)
        #expect(try await line() == "Hello in grey (live)")
    }
}
