import Foundation
import Quorate
import Testing

/// `LimiterClient.swift` is what `quorate recipe stubs` prints for a new recipe in TypeScript. The example in Rust has
/// the same methods, and needs no interpreter.
@Suite struct StubTests {
    private struct Hit: Decodable { let left: Int }
    private struct Hits: Decodable { let hits: [UInt64] }

    @Test func aGeneratedClientCallsAndQueries() async throws {
        let client = try await connect()
        let path = "../../../examples/rate-limiter/rate-limiter.wasm"
        let file = URL(fileURLWithPath: path, relativeTo: URL(fileURLWithPath: #filePath))
        let installed = try await client.admin().install(file: file.standardizedFileURL.path)
        _ = try await client.admin().activate("limiter", component: installed.component)

        let limiter = LimiterClient(client)
        #expect(try await limiter.hit(key: "ann", windowMs: 3_600_000, as: Hit.self).left == 9)
        #expect(try await limiter.hit(key: "ann", limit: 3, windowMs: 3_600_000, as: Hit.self).left == 1)

        let stored: Hits = try await limiter.hits(key: "ann")
        #expect(stored.hits.count == 2)
    }
}
