// The provider for OpenFeature, with the stand-ins of `Tests/StandIns`.
#if os(Linux)
    import Combine
    import Foundation
    import OpenFeature
    import Quorate
    import QuorateOpenFeature
    import Testing

    private struct Plan: EvaluationContext {
        let name: String

        func getTargetingKey() -> String { "ann" }
        func asMap() -> [String: Value] { ["plan": .string(name)] }
    }

    private let document = """
        {"flags": {"title": {
            "state": "ENABLED", "variants": {"all": "hello", "pro": "hello for pros"}, "defaultVariant": "all",
            "targeting": {"if": [{"==": [{"var": "plan"}, "pro"]}, "pro", null]}
        }}}
        """

    /// Returns the statuses that a provider reports from now on.
    private func statuses(of provider: QuorateProvider) -> AsyncStream<String>.Iterator {
        let (names, report) = AsyncStream.makeStream(of: String.self)
        provider.observe().sink { event in
            if case .stale = event { report.yield("stale") }
            if case .ready = event { report.yield("ready") }
        }
        return names.makeAsyncIterator()
    }

    @Suite(.timeLimit(.minutes(3))) struct ProviderTests {
        @Test func itUsesTheContextOfTheCallAndReportsStaleValues() async throws {
            let cluster = try await blocking { try Cluster(nodes: 1) }
            let client = try await QuorateClient.connect(cluster.target)
            try await client.ensurePath("/flags")
            try await client.create("/flags/app", document)

            let flags = try await client.flags("app")
            let provider = try QuorateProvider(flags, timeout: .seconds(60))
            var reported = statuses(of: provider)
            try await provider.initialize(initialContext: nil)

            let pro = try provider.getStringEvaluation(key: "title", defaultValue: "", context: Plan(name: "pro"))
            #expect(pro.value == "hello for pros" && pro.reason == "targetingMatch")
            let wrong = try provider.getBooleanEvaluation(key: "title", defaultValue: true, context: nil)
            #expect(wrong.value && wrong.errorCode == .typeMismatch)

            cluster.send("kill 1")
            #expect(await reported.next() == "stale")
            #expect(try provider.getStringEvaluation(key: "title", defaultValue: "", context: nil).value == "hello")
            cluster.send("restart 1")
            #expect(await reported.next() == "ready")
            withExtendedLifetime((cluster, provider)) {}
        }
    }
#endif
