import Foundation
import QuorateNative
import Testing

@testable import Quorate

@Suite struct ErrorTests {
    @Test func everyErrorCodeHasAName() {
        #expect(Set(ErrorCode.all.map(\.rawValue)) == Set(errorCodes()))
    }

    @Test func everyRequestHasAMethod() throws {
        let sources = URL(fileURLWithPath: #filePath).deletingLastPathComponent().appendingPathComponent(
            "../../Sources/Quorate")
        let files = try FileManager.default.contentsOfDirectory(at: sources, includingPropertiesForKeys: nil)
        let text = try files.map { try String(contentsOf: $0, encoding: .utf8) }.joined()
        let all = names()
        #expect(all.requests.count > 60)
        for name in all.requests {
            #expect(text.contains("request(\"\(name)\"") || text.contains("perform(\"\(name)\""), "\(name)")
        }
        for name in all.leases { #expect(text.contains("cquire(\"\(name)\""), "\(name)") }
        for name in all.leaseRequests {
            let (performs, requests) = ("perform(\"\(name)\", with: lease", "request(\"\(name)\", with: lease")
            #expect(text.contains(performs) || text.contains(requests), "\(name)")
        }
        for name in all.streams { #expect(text.contains("observe(\"\(name)\""), "\(name)") }
    }

    @Test func aPanicBecomesAnError() async throws {
        do {
            try await cancellable { _ in try await panicForTest(message: "a bug") }
            Issue.record("it panics")
        } catch let error as QuorateError {
            #expect(error.code == .internalError && error.maybeApplied && error.message.contains("a bug"))
        }
    }

    @Test(.timeLimit(.minutes(1))) func withoutAServerTheErrorNamesAddressAndReason() async throws {
        // A port that was free a moment ago.
        let port = try freePort()
        // A client that tried again until its timeout would exceed the time limit.
        let options = ConnectOptions(operationTimeout: .seconds(300))
        do {
            _ = try await QuorateClient.connect("quorate://127.0.0.1:\(port)", options: options)
            Issue.record("nobody listens there")
        } catch let error as QuorateError {
            #expect(error.code == .connectionLoss && error.message.contains("127.0.0.1:\(port)"), "\(error)")
            #expect(error.message.contains("refused"), "\(error)")
        }
    }

    @Test func wrongArgumentsAreNamed() async throws {
        let client = try await connect()
        for (subject, call) in [
            ("key", { _ = try await client.lock("a/b").acquire() }),
            ("priority", { _ = try await client.queue("q").put("x", priority: 1000) }),
            ("value", { _ = try await client.sharedValue("v").set(.null) }),
        ] as [(String, () async throws -> Void)] {
            await #expect { try await call() } throws: { error in
                (error as? QuorateError)?.code == .badArguments && (error as? QuorateError)?.subject == subject
            }
        }
    }

    @Test func argumentsAreWrittenAsJSON() throws {
        let arguments = Arguments().with("a", "\"\\\n\u{1F980}").with("a", nil as String?)
        #expect(try decoded(arguments.json) as [String: String] == ["a": "\"\\\n\u{1F980}"])
        #expect(Duration.microseconds(1).milliseconds == 1 && Duration.seconds(-1).milliseconds == 0)
        #expect(Duration.seconds(Int64.max).milliseconds == .max)
    }

    private func freePort() throws -> UInt16 {
        #if os(Linux)
            let kind = Int32(SOCK_STREAM.rawValue)
        #else
            let kind = SOCK_STREAM
        #endif
        let socket = socket(AF_INET, kind, 0)
        defer { close(socket) }
        var address = sockaddr_in()
        address.sin_family = sa_family_t(AF_INET)
        address.sin_addr.s_addr = inet_addr("127.0.0.1")
        var length = socklen_t(MemoryLayout<sockaddr_in>.size)
        return try withUnsafeMutablePointer(to: &address) { pointer in
            try pointer.withMemoryRebound(to: sockaddr.self, capacity: 1) {
                try #require(bind(socket, $0, length) == 0 && getsockname(socket, $0, &length) == 0)
            }
            return UInt16(bigEndian: pointer.pointee.sin_port)
        }
    }
}
