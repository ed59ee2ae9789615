import Foundation

@testable import Quorate

/// A loop of a scenario, with the function that the README of the scenarios describes.
actor ScenarioLoop {
    private var notes: [JSONValue] = []
    private var task: Task<Void, any Error>?

    private func note(_ what: JSONValue) { notes.append(what) }

    func takeNote() -> JSONValue? {
        // A plain `nil` would be read as JSON's null.
        if notes.isEmpty { return Optional.none }
        return notes.removeFirst()
    }

    func start(_ client: QuorateClient, kind: String, arguments: JSONValue?) {
        let name = arguments?["key"]?.text ?? arguments?["group"]?.text ?? ""
        let id = arguments?["id"]?.text ?? ""
        task = Task { try await self.run(client, kind: kind, name: name, id: id) }
    }

    func end() async throws {
        task?.cancel()
        try await task?.value
    }

    private nonisolated func run(_ client: QuorateClient, kind: String, name: String, id: String) async throws {
        switch kind {
        case "queue.work":
            try await client.queue(name, of: JSONValue.self).work { job in
                await self.note(["data": try job.data(), "attempts": .integer(Int64(job.attempts))])
            }
        case "election.run":
            try await client.election(name).run { lease in
                await self.note(["token": .string("\(lease.token)")])
                try await Task.sleep(for: .seconds(600))
            }
        case "assignment.run":
            try await client.assignment(name).member(id).run { owned in
                try await owned.commit(7)
                let offset: JSONValue = owned.offset.map { JSONValue.string("\($0)") } ?? JSONValue.null
                let partition = JSONValue.integer(Int64(owned.partition))
                await self.note(["partition": partition, "epoch": .string("\(owned.epoch)"), "offset": offset])
                try await Task.sleep(for: .seconds(600))
            }
        default:
            try await client.assignment(name).plan { problem in
                await self.note(["members": .integer(Int64(problem.members.count))])
                let resource = problem.resources[0].resource
                return [PlannedPartition(resource, partition: 0, members: [problem.members[0].id])]
            }
        }
    }
}

extension ScenarioRun {
    func serve(_ name: String, _ client: QuorateClient, kind: String, arguments: JSONValue?) async {
        let loop = ScenarioLoop()
        loops[name] = loop
        await loop.start(client, kind: kind, arguments: arguments)
    }

    func nextCall(_ name: String) async throws -> JSONValue {
        let deadline = ContinuousClock.now + .seconds(60)
        while ContinuousClock.now < deadline {
            if let note = await loops[name]?.takeNote() { return note }
            try await Task.sleep(for: .milliseconds(5))
        }
        throw Mismatch(description: "no call of \(name)")
    }
}
