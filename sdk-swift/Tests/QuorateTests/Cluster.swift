import Foundation
import Quorate
import Testing

/// A cluster that a test starts. It ends when this object or the process of the tests does, because that closes its
/// standard input.
final class Cluster: Sendable {
    private struct Started: Decodable { let endpoints: [String] }

    let endpoints: [String]
    private let process: Process
    private let commands: FileHandle

    /// All nodes, as a connection string.
    var target: String { "quorate://" + endpoints.joined(separator: ",") }

    /// The cluster that most tests share.
    static let shared = Result { try Cluster(nodes: 1) }

    init(nodes: Int) throws {
        let server = try #require(ProcessInfo.processInfo.environment["QUORATE_BIN"], "QUORATE_BIN names the server")
        let (input, output) = (Pipe(), Pipe())
        process = Process()
        process.executableURL = URL(fileURLWithPath: server)
        process.arguments = ["dev", "--output", "json", "--random-ports", "--commands", "--nodes", "\(nodes)"]
        (process.standardInput, process.standardOutput) = (input, output)
        try process.run()
        // The first line of output comes when the cluster is ready.
        var line = Data()
        while !line.contains(UInt8(ascii: "\n")) {
            let more = output.fileHandleForReading.availableData
            if more.isEmpty { break }
            line += more
        }
        endpoints = try JSONDecoder().decode(Started.self, from: line).endpoints
        commands = input.fileHandleForWriting
    }

    /// Sends a command such as `kill 1`.
    func send(_ command: String) { commands.write(Data((command + "\n").utf8)) }

    deinit {
        try? commands.close()
        process.waitUntilExit()
    }
}

func connect(_ options: ConnectOptions = ConnectOptions()) async throws -> QuorateClient {
    let target = try await blocking { try Cluster.shared.get().target }
    return try await QuorateClient.connect(target, options: options)
}

/// Runs work that blocks its thread, outside of the few threads that Swift has for tasks.
func blocking<T: Sendable>(_ work: @escaping @Sendable () throws -> T) async throws -> T {
    try await withCheckedThrowingContinuation { continuation in
        DispatchQueue.global().async { continuation.resume(with: Result(catching: work)) }
    }
}

struct Timeout: Error, CustomStringConvertible { let description: String }

/// Waits until a condition holds, 30 seconds at most.
func wait(for what: String, _ condition: () async throws -> Bool) async throws {
    let deadline = ContinuousClock.now + .seconds(30)
    while !(try await condition()) {
        if ContinuousClock.now > deadline { throw Timeout(description: "still not: \(what)") }
        try await Task.sleep(for: .milliseconds(5))
    }
}

/// The code of the error that a call throws.
func code(_ call: () async throws -> Void) async -> ErrorCode? {
    do {
        try await call()
        return nil
    } catch {
        return (error as? QuorateError)?.code
    }
}
