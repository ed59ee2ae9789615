import Foundation
import QuorateNative

@testable import Quorate

/// One step of a scenario. The methods are named after the operations.
struct ScenarioStep {
    let run: ScenarioRun
    let fields: [String: JSONValue]

    private func text(_ name: String) -> String { fields[name]?.text ?? "" }
    private func flag(_ name: String) -> Bool { fields[name] == true }
    private func number(_ name: String) -> Int64? { Self.number(fields[name]) }
    private var clientName: String { fields["client"]?.text ?? "a" }
    private var version: Int32? { number("version").map { Int32($0) } }
    private var arguments: String { get throws { try encoded("args", fields["args"] ?? [:]) } }

    private static func number(_ value: JSONValue?) -> Int64? {
        if case .integer(let number) = value { number } else { value?.text.flatMap { Int64($0) } }
    }

    private static func data(_ value: JSONValue?) -> Data {
        if let text = value?["base64"]?.text { return Data(base64Encoded: text) ?? Data() }
        if let text = value?["repeat"]?.text, let count = number(value?["count"]) {
            return Data(String(repeating: text, count: Int(count)).utf8)
        }
        return Data((value?.text ?? "").utf8)
    }

    private static func shown(_ data: Data?) -> JSONValue {
        guard let data else { return .null }
        if data.count > 1000 { return ["sha256": .string(sha256(data))] }
        return String(data: data, encoding: .utf8).map { .string($0) } ?? [
            "base64": .string(data.base64EncodedString())
        ]
    }

    private static func create(_ value: JSONValue?) -> CreateOptions? {
        guard case .object(let fields) = value else { return nil }
        var acl: [String] = []
        if case .array(let lines) = fields["acl"] { acl = lines.compactMap(\.text) }
        return CreateOptions(
            mode: fields["mode"]?.text ?? "", ttlMs: UInt64(number(fields["ttl_ms"]) ?? 0),
            sequential: fields["sequential"] == true, acl: acl)
    }

    private func steps(_ name: String) -> [Step] {
        guard case .array(let steps) = fields[name] else { return [] }
        return steps.map { step in
            Step(
                kind: step["kind"]?.text ?? "", path: step["path"]?.text ?? "", data: step["data"].map(Self.data),
                number: Self.number(step["number"]).map { UInt64($0) }, create: Self.create(step["create"]))
        }
    }

    private func id(_ number: UInt64) -> JSONValue { .string("\(number)") }

    func result() async throws -> JSONValue {
        let operation = text("do")
        switch operation {
        case "connect": return try await connect()
        case "kill", "restart", "pause", "resume": run.cluster.send("\(operation) \(number("node") ?? 0)")
        case "start":
            guard case .object(let step) = fields["step"] else { throw Mismatch(description: "start needs a step") }
            await run.start(text("task"), step)
        case "finish": return try await run.tasks[text("task")]?.value ?? .null
        case "cancel": await run.tasks[text("task")]?.cancel()
        case "next": return try await run.nextChange(text("watch"))
        case "called": return try await run.nextCall(text("service"))
        case "end": try await run.loops[text("service")]?.end()
        case "stop": await run.keep(watch: text("watch"), nil)
        case "release": try await run.leases[text("lease")]?.release()
        case "lost": _ = try await run.leases[text("lease")]?.lost()
        case "ack": try await run.jobs[text("job")]?.acknowledge()
        case "nack":
            let delay = number("delay_ms").map { Duration.milliseconds($0) }
            return .bool(try await run.jobs[text("job")]?.fail(reason: text("reason"), retryAfter: delay) ?? false)
        case "edit", "values", "flush", "conflict", "problem":
            guard let settings = await run.settings[clientName] else { throw Mismatch(description: "no settings") }
            return try await result(operation, settings)
        default:
            let name = clientName
            guard let client = await run.clients[name] else { throw Mismatch(description: "no client \(name)") }
            return try await result(operation, client)
        }
        return .null
    }

    private func connect() async throws -> JSONValue {
        let node = number("node").map { "quorate://" + run.cluster.endpoints[Int($0) - 1] }
        let timeout = number("timeout_ms").map { Duration.milliseconds($0) }
        let options = ConnectOptions(
            sessionTimeout: timeout, operationTimeout: .seconds(60), sessionless: flag("sessionless"))
        let client = try await QuorateClient.connect(node ?? run.cluster.target, options: options)
        await run.keep(client: fields["client"]?.text ?? "a", client)
        return ["state": .string(client.state.rawValue)]
    }

    private func result(_ operation: String, _ settings: QuorateSettings) async throws -> JSONValue {
        switch operation {
        case "edit": try settings.update(try decoded(try encoded("edits", fields["edits"])))
        case "values": return .object(settings.values)
        case "flush": try await settings.flush(timeout: .seconds(60))
        case "conflict":
            guard let found = await settings.conflicts.first(where: { _ in true }) else { return .null }
            return ["key": .string(found.key), "mine": found.mine ?? .null, "theirs": found.theirs ?? .null]
        default:
            guard let found = await settings.problems.first(where: { _ in true }) else { return .null }
            return ["code": .string(found.code), "edits": try decoded(try encoded("edits", found.edits))]
        }
        return .null
    }

    private func result(_ operation: String, _ client: QuorateClient) async throws -> JSONValue {
        let path = text("path")
        switch operation {
        case "close": try await client.close()
        case "offline": client.pause()
        case "online": client.resume()
        case "settings":
            let defaults: [String: JSONValue] = try decoded(try encoded("defaults", fields["defaults"] ?? [:]))
            let local: [String] = try decoded(try encoded("local", fields["local"] ?? []))
            await run.keep(
                settings: clientName, try await client.settings(text("app"), defaults: defaults, local: local))
        case "create":
            let options = Self.create(.object(fields)) ?? CreateOptions(mode: "", ttlMs: 0, sequential: false, acl: [])
            let created = try await cancellable { [data = Self.data(fields["data"])] in
                try await client.native.create(path: path, data: data, options: options, cancellation: $0)
            }
            return ["path": .string(created.path)]
        case "get":
            let node = try await client.get(path, local: flag("local"))
            return [
                "data": Self.shown(node.data), "version": .integer(Int64(node.stat.version)),
                "num_children": .integer(Int64(node.stat.childCount)), "mzxid": id(node.stat.mzxid),
            ]
        case "exists":
            guard let stat = try await client.exists(path, local: flag("local")) else { return .null }
            return [
                "version": .integer(Int64(stat.version)), "num_children": .integer(Int64(stat.childCount)),
                "ephemeral": .bool(stat.ephemeralOwner != nil),
            ]
        case "set":
            let stat = try await client.set(path, Self.data(fields["data"]), version: version)
            return ["version": .integer(Int64(stat.version)), "mzxid": id(stat.mzxid)]
        case "delete": try await client.delete(path, version: version)
        case "children":
            return .array(try await client.children(path, prefix: fields["prefix"]?.text).map { .string($0) })
        case "get_acl": return .array(try await client.acl(path).acl.map { .string($0.line) })
        case "set_acl":
            let acl = Self.create(.object(fields))?.acl ?? []
            _ = try await cancellable { [version] in
                try await client.native.setAcl(path: path, acl: acl, version: version, cancellation: $0)
            }
        case "txn":
            let (when, then, orElse) = (steps("when"), steps("then"), steps("or_else"))
            let result = try await cancellable {
                try await client.native.txn(when: when, then: then, orElse: orElse, cancellation: $0)
            }
            let steps: [JSONValue] = result.steps.map { ["kind": .string($0.kind), "path": .string($0.path)] }
            return ["succeeded": .bool(result.succeeded), "steps": .array(steps)]
        case "watch":
            let after = fields["since"]?.text.flatMap { UInt64($0) }.map { WatchPosition(zxid: $0) }
            let changes = try await client.watch(
                path, recursive: flag("recursive"), after: after, withValues: flag("with_values"))
            await run.keep(watch: text("watch"), changes.makeAsyncIterator())
        case "acquire":
            let (kind, arguments) = (text("kind"), try arguments)
            let native = try await cancellable {
                try await client.native.acquire(name: kind, args: arguments, cancellation: $0)
            }
            guard let lease = native.map(Lease.init(native:)) else { return .null }
            await run.keep(lease: text("lease"), lease)
            return ["token": id(lease.token), "path": .string(lease.paths.first ?? "")]
        case "take":
            let arguments = try arguments
            let jobs = try await cancellable { try await client.native.takeJobs(args: arguments, cancellation: $0) }
            guard let job = jobs.first.map(Job<JSONValue>.init(native:)) else { return .null }
            await run.keep(job: text("job"), job)
            return ["data": try job.data(), "attempts": .integer(Int64(job.attempts))]
        case "serve": await run.serve(text("service"), client, kind: text("kind"), arguments: fields["args"])
        case "request":
            let (name, arguments) = (text("name"), try arguments)
            return try decoded(
                try await cancellable { try await client.native.request(name: name, args: arguments, cancellation: $0) }
            )
        default: throw Mismatch(description: "unknown operation \(operation)")
        }
        return .null
    }
}

extension ScenarioRun {
    func keep(client name: String, _ client: QuorateClient) { clients[name] = client }
    func keep(settings name: String, _ opened: QuorateSettings) { settings[name] = opened }
    func keep(lease name: String, _ lease: Lease) { leases[name] = lease }
    func keep(job name: String, _ job: Job<JSONValue>) { jobs[name] = job }
    func keep(watch name: String, _ watch: Changes.Iterator?) { watches[name] = watch }
    func start(_ name: String, _ step: [String: JSONValue]) { tasks[name] = Task { try await self.perform(step) } }

    func nextChange(_ name: String) async throws -> JSONValue {
        guard var watch = watches[name] else { throw Mismatch(description: "no watch \(name)") }
        guard let change = try await watch.next() else { return .null }
        watches[name] = watch
        return [
            "kind": .string(change.kind.rawValue), "path": .string(change.path), "zxid": .string("\(change.zxid)"),
            "data": change.text.map { .string($0) } ?? .null,
        ]
    }
}

/// The SHA-256 of data in hex digits. Foundation has none on Linux.
func sha256(_ data: Data) -> String {
    func root(_ number: Int, _ power: Double) -> UInt32 {
        let root = pow(Double(number), power)
        return UInt32((root - root.rounded(.down)) * 4_294_967_296)
    }
    let primes = (2...311).filter { number in !(2..<number).contains { number % $0 == 0 } }
    let constants = primes.map { root($0, 1 / 3) }
    var hash = primes.prefix(8).map { root($0, 1 / 2) }
    var bytes = [UInt8](data) + [0x80]
    bytes += [UInt8](repeating: 0, count: (120 - bytes.count % 64) % 64)
    bytes += withUnsafeBytes(of: UInt64(data.count * 8).bigEndian, Array.init)
    func rotated(_ word: UInt32, _ count: UInt32) -> UInt32 { word >> count | word << (32 - count) }
    var words = [UInt32](repeating: 0, count: 64)
    for block in stride(from: 0, to: bytes.count, by: 64) {
        for index in 0..<16 {
            words[index] = (0..<4).reduce(0) { $0 << 8 | UInt32(bytes[block + index * 4 + $1]) }
        }
        for index in 16..<64 {
            let (early, late) = (words[index - 15], words[index - 2])
            let first = rotated(early, 7) ^ rotated(early, 18) ^ early >> 3
            let second = rotated(late, 17) ^ rotated(late, 19) ^ late >> 10
            words[index] = words[index - 16] &+ first &+ words[index - 7] &+ second
        }
        var state = hash
        for index in 0..<64 {
            let (a, e) = (state[0], state[4])
            let choice = (e & state[5]) ^ (~e & state[6])
            let majority = (a & state[1]) ^ (a & state[2]) ^ (state[1] & state[2])
            let first = state[7] &+ (rotated(e, 6) ^ rotated(e, 11) ^ rotated(e, 25)) &+ choice
            let sum = first &+ constants[index] &+ words[index]
            state.removeLast()
            state[3] = state[3] &+ sum
            state.insert(sum &+ (rotated(a, 2) ^ rotated(a, 13) ^ rotated(a, 22)) &+ majority, at: 0)
        }
        hash = zip(hash, state).map { $0 &+ $1 }
    }
    return hash.map { word in
        let digits = String(word, radix: 16)
        return String(repeating: "0", count: 8 - digits.count) + digits
    }.joined()
}
