// The settings of one user. Absent: the store and the synchronisation, which the native part does.
import Foundation
internal import QuorateNative

/// An edit of one key.
public struct SettingsEdit: Codable, Hashable, Sendable {
    /// What an edit does. The last three never conflict.
    public enum Kind: String, Codable, Sendable {
        case set, remove, add, discard, increment
    }

    /// What it does.
    public let op: Kind
    /// The key.
    public let key: String
    /// The new value, the element, or the amount.
    public let value: JSONValue

    public init(_ op: Kind, _ key: String, _ value: JSONValue = .null) {
        self.op = op
        self.key = key
        self.value = value
    }

    public init(from decoder: any Decoder) throws {
        let fields = try decoder.container(keyedBy: CodingKeys.self)
        op = try fields.decode(Kind.self, forKey: .op)
        key = try fields.decode(String.self, forKey: .key)
        value = try fields.decodeIfPresent(JSONValue.self, forKey: .value) ?? .null
    }
}

/// An edit of this device that has lost against a later one. A removed value is `nil`.
public struct SettingsConflict: Decodable, Hashable, Sendable {
    /// The key.
    public let key: String
    /// The value of this device.
    public let mine: JSONValue?
    /// The value that counts.
    public let theirs: JSONValue?
}

/// A change that was dropped, what has happened to the store, or why a request has failed.
public struct SettingsProblem: Decodable, Hashable, Sendable {
    /// The name of an error code.
    public let code: String
    /// What has happened, in a sentence.
    public let message: String
    /// The edits that were dropped, if any.
    public let edits: [SettingsEdit]
}

/// How far the settings are synchronised.
public struct SettingsStatus: Decodable, Hashable, Sendable {
    /// Number of changes that the cluster hasn't confirmed.
    public let pending: Int
    /// Whether the last request was answered, and the client isn't paused.
    public let online: Bool
    /// Why the last request has failed. The device tries again by itself.
    public let problem: SettingsProblem?
    let lastSyncMs: UInt64?

    /// When the cluster last answered.
    public var lastSync: Date? { lastSyncMs.map { Date(ms: $0) } }

    enum CodingKeys: String, CodingKey {
        case pending, online, problem
        case lastSyncMs = "last_sync_ms"
    }
}

/// The settings of one user, which follow the user across devices and work offline.
///
/// Reads use no I/O. A write is in the store when it returns, and is sent in the background. The name has a prefix
/// because SwiftUI has a type `Settings`.
public final class QuorateSettings: Sendable {
    /// Whose settings these are.
    public let user: String
    let native: NativeSettings
    let tokens: Task<Void, Never>?

    init(native: NativeSettings, user: String, tokens: Task<Void, Never>?) {
        self.native = native
        self.user = user
        self.tokens = tokens
    }

    deinit { tokens?.cancel() }

    private func request(_ name: String, _ argument: String = "") throws -> String {
        try immediate { try native.request(name: name, argument: argument) }
    }

    /// The value of a key or its default, if it has this type.
    public func get<T: Decodable>(_ key: String, as type: T.Type = T.self) -> T? {
        let found: [T]? = try? decoded(try request("get", key))
        return found?.first
    }

    /// The value of a key, or its default.
    public subscript(key: String) -> JSONValue? { self.get(key, as: JSONValue.self) }

    /// All values as they are now, with the defaults.
    public var values: [String: JSONValue] { (try? decoded(try request("values"))) ?? [:] }

    private func edit(_ op: SettingsEdit.Kind, _ key: String, _ value: some Encodable) throws {
        let json: JSONValue = try decoded(try encoded(key, value))
        try update([SettingsEdit(op, key, json)])
    }

    /// Replaces the value of a key.
    public func set(_ key: String, _ value: some Encodable) throws { try edit(.set, key, value) }

    /// Removes a key, so that its default counts again.
    public func remove(_ key: String) throws { try update([SettingsEdit(.remove, key)]) }

    /// Adds an element to a list, unless the list has it.
    public func add(_ key: String, _ item: some Encodable) throws { try edit(.add, key, item) }

    /// Removes an element from a list.
    public func discard(_ key: String, _ item: some Encodable) throws {
        try edit(.discard, key, item)
    }

    /// Adds to a whole number.
    public func increment(_ key: String, by: Int = 1) throws { try edit(.increment, key, by) }

    /// Makes edits that are applied together or not at all.
    public func update(_ edits: [SettingsEdit]) throws {
        _ = try request("update", try encoded("edits", edits))
    }

    /// Waits until the cluster has all changes, and this device has the cluster's values.
    public func flush(timeout: Duration = .seconds(30)) async throws {
        try await cancellable { [native] in
            try await native.flush(timeoutMs: timeout.milliseconds, cancellation: $0)
        }
    }

    /// How far the settings are synchronised.
    public func status() throws -> SettingsStatus { try decoded(try request("status")) }

    /// The status, and then each other one.
    public var statuses: AsyncStream<SettingsStatus> { items(native, "statuses") }

    /// The keys whose values have changed, by this device or another, from now on.
    public var changes: AsyncStream<[String]> { items(native, "changes") }

    /// Edits that have lost. The store keeps each conflict until one reader has got it.
    public var conflicts: AsyncStream<SettingsConflict> { items(native, "conflicts") }

    /// Dropped changes, and what has happened to the store. They are kept like conflicts.
    public var problems: AsyncStream<SettingsProblem> { items(native, "problems") }

    /// Stops synchronising, and ends all streams. Unsent changes stay in the store.
    public func close() {
        tokens?.cancel()
        _ = try? request("close")
    }
}

/// Returns a stream that ends with the settings, or when its task is cancelled.
private func items<T: Decodable & Sendable>(_ of: NativeSettings, _ name: String) -> AsyncStream<T> {
    let stream = try? of.stream(name: name)
    let next: @Sendable () async -> T? = {
        guard let stream else { return nil }
        let batch = try? await nextBatch { try await stream.nextBatch(max: 1, cancellation: $0) }
        guard let json = batch?.first else { return nil }
        return try? decoded(json) as T
    }
    return AsyncStream(unfolding: next)
}

/// A function that returns a fresh JWT.
public typealias TokenSource = @Sendable () async throws -> String

/// Calls the app's function whenever a token is needed.
private func serveTokens(_ native: NativeSettings, _ fresh: @escaping TokenSource) async {
    for await _ in items(native, "token_requests") as AsyncStream<Bool> {
        do {
            let token = try await fresh()
            _ = try native.request(name: "token", argument: token)
        } catch {
            _ = try? native.request(name: "token_failed", argument: "\(error)")
        }
    }
}

extension QuorateClient {
    /// Opens the settings of this app's user. Doesn't wait for the cluster.
    ///
    /// - Parameters:
    ///   - store: The folder for values and unsent changes. Without it they are only in memory.
    ///   - defaults: The values of keys for which the user has chosen none.
    ///   - local: Keys that stay on this device.
    ///   - user: By default the subject of the JWT, or else `default`.
    ///   - token: Is called for the first request, and whenever a token is refused.
    public func settings(
        _ app: String, store: URL? = nil, defaults: [String: JSONValue] = [:], local: [String] = [],
        user: String? = nil, token: TokenSource? = nil
    ) async throws -> QuorateSettings {
        var options: [String: JSONValue] = [:]
        options["store"] = store.map { JSONValue.string($0.path) }
        options["user"] = user.map { JSONValue.string($0) }
        options["defaults"] = JSONValue.object(defaults)
        options["local"] = JSONValue.array(local.map { JSONValue.string($0) })
        options["has_token"] = JSONValue.bool(token != nil)
        let json = try encoded("options", options)

        let opening = try immediate { try native.settings(app: app, options: json) }
        let tokens = token.map { fresh in Task { await serveTokens(opening, fresh) } }
        do {
            let name = try await cancellable { try await opening.start(cancellation: $0) }
            return QuorateSettings(native: opening, user: name, tokens: tokens)
        } catch {
            tokens?.cancel()
            throw error
        }
    }
}
