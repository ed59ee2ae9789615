import Foundation
import QuorateNative
import Testing

@testable import Quorate

/// Runs the scenarios that all languages share. `core/binding/conformance/README.md` describes them.
@Suite struct ConformanceTests {
    struct Scenario: Decodable {
        let nodes: Int
        let steps: [[String: JSONValue]]
    }

    static let folder = URL(fileURLWithPath: #filePath).deletingLastPathComponent()
        .appendingPathComponent("../../../core/binding/conformance").standardizedFileURL

    static let names =
        (try? FileManager.default.contentsOfDirectory(atPath: folder.path))?
        .filter { $0.hasSuffix(".json") }.sorted() ?? []

    /// The scenarios use paths of their own, but the other tests don't know these.
    static let cluster = Result { try Cluster(nodes: 1) }

    @Test func thereAreScenarios() { #expect(!Self.names.isEmpty) }

    @Test(arguments: names) func theScenarioPasses(name: String) async throws {
        let text = try Data(contentsOf: Self.folder.appendingPathComponent(name))
        let scenario = try JSONDecoder().decode(Scenario.self, from: text)
        let cluster = try await blocking {
            scenario.nodes == 1 ? try Self.cluster.get() : try Cluster(nodes: scenario.nodes)
        }
        let run = ScenarioRun(cluster: cluster)
        for (index, step) in scenario.steps.enumerated() {
            do {
                _ = try await run.perform(step)
            } catch {
                Issue.record("step \(index + 1) of \(name), \(step["do"]?.text ?? ""): \(error)")
                return
            }
        }
    }
}

struct Mismatch: Error, CustomStringConvertible { let description: String }

/// What the steps of one scenario have made.
actor ScenarioRun {
    let cluster: Cluster
    var clients: [String: QuorateClient] = [:]
    var leases: [String: Lease] = [:]
    var jobs: [String: Job<JSONValue>] = [:]
    var watches: [String: Changes.Iterator] = [:]
    var tasks: [String: Task<JSONValue, any Error>] = [:]
    var loops: [String: ScenarioLoop] = [:]
    var settings: [String: QuorateSettings] = [:]
    var saved: [String: JSONValue] = [:]

    init(cluster: Cluster) { self.cluster = cluster }

    /// Runs a step as often as it says, and compares the results with what it expects.
    func perform(_ step: [String: JSONValue]) async throws -> JSONValue {
        var result = JSONValue.null
        guard case .integer(let count) = step["repeat"] ?? 1 else { throw Mismatch(description: "repeat is a number") }
        for number in 0..<count {
            let arguments = step.mapValues { prepared($0, "\(number)") }
            do {
                result = try await ScenarioStep(run: self, fields: arguments).result()
            } catch let error where arguments["fails"] != nil && !(error is Mismatch) {
                try expect(arguments["fails"] ?? .null, fields(of: error))
                continue
            }
            if let fails = arguments["fails"] { throw Mismatch(description: "\(result) instead of the error \(fails)") }
            if let expected = arguments["expect"] { try expect(expected, result) }
            if case .object(let names) = arguments["save"] {
                for (name, field) in names { saved[name] = result[field.text ?? ""] }
            }
        }
        return result
    }

    private func fields(of error: any Error) -> JSONValue {
        if error is CancellationError { return ["code": "Cancelled"] }
        guard let error = error as? QuorateError else { return .string("\(error)") }
        return [
            "code": .string(error.code.rawValue), "retry": .string(error.retry.rawValue),
            "subject": .string(error.subject),
        ]
    }

    /// Puts saved values and the number of the repetition in.
    private func prepared(_ value: JSONValue, _ number: String) -> JSONValue {
        switch value {
        case .string(let text): .string(text.replacingOccurrences(of: "$i", with: number))
        case .array(let values): .array(values.map { prepared($0, number) })
        case .object(let fields):
            // The step of a background task has repetitions of its own.
            if let name = fields["saved"]?.text, let value = saved[name] {
                value
            } else if fields["do"] != nil {
                value
            } else {
                .object(fields.mapValues { prepared($0, number) })
            }
        default: value
        }
    }

    private func expect(_ expected: JSONValue, _ actual: JSONValue) throws {
        if !matches(expected, actual) { throw Mismatch(description: "\(actual) instead of \(expected)") }
    }

    private func matches(_ expected: JSONValue, _ actual: JSONValue) -> Bool {
        switch (expected, actual) {
        case (.object(let fields), _) where fields["greater_than"] != nil:
            guard let least = UInt64(fields["greater_than"]?.text ?? ""), let id = UInt64(actual.text ?? "") else {
                return false
            }
            return id > least
        case (.object(let fields), .object(let present)):
            return fields.allSatisfy { name, value in present[name].map { matches(value, $0) } ?? (value == .null) }
        case (.array(let values), .array(let present)):
            return values.count == present.count && zip(values, present).allSatisfy { matches($0, $1) }
        default: return expected == actual
        }
    }

}
