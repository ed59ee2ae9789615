import Foundation
internal import QuorateNative

/// What targeting rules know about the user or device, such as `["targetingKey": "ann", "plan": "pro"]`.
public typealias FlagContext = [String: JSONValue]

/// Where a value comes from.
public enum FlagSource: String, Sendable, Decodable {
    /// The app itself.
    case appDefault = "default"
    /// The cache on disk.
    case cache
    /// The cluster, in this run of the app.
    case live
}

/// The value of a flag with all that is known about it.
public struct FlagEvaluation: Sendable {
    /// The value. `nil`: the default in the call counts.
    public let value: JSONValue?
    /// The name of the value's variant.
    public let variant: String?
    /// The reason as OpenFeature names it: `STATIC`, `TARGETING_MATCH`, `DEFAULT`, `DISABLED` or `ERROR`.
    public let reason: String
    /// Where the value comes from.
    public let source: FlagSource
    /// How old the value may be; 0 while the cluster reports every change.
    public let age: Duration?
    /// The error's code as OpenFeature names it, such as `FLAG_NOT_FOUND` or `TYPE_MISMATCH`.
    public let errorCode: String?
    /// What is wrong, in a sentence; empty if nothing is.
    public let errorMessage: String
    /// The metadata of the flag and of its set.
    public let metadata: [String: JSONValue]
}

/// The type of value that an app expects of a flag.
public enum FlagKind: String, Sendable {
    case boolean, string, integer, float, object, any
}

/// The values of all flags. Evaluation never fails: where a flag is missing, invalid or of another type, the default in the
/// call counts.
public protocol FlagValues: Sendable {
    /// The value of a flag with its reason, source and age.
    ///
    /// - Parameter context: Adds to the context of the flags, for this call.
    func details(_ name: String, _ kind: FlagKind, context: FlagContext?) -> FlagEvaluation
    /// The names of all flags, sorted.
    var names: [String] { get }
}

extension FlagValues {
    private func value<T: Decodable>(_ name: String, _ kind: FlagKind, _ fallback: T, _ context: FlagContext?) -> T {
        guard let value = details(name, kind, context: context).value else { return fallback }
        return (try? decoded(try encoded(name, value))) ?? fallback
    }

    /// A switch.
    public func bool(_ name: String, _ fallback: Bool, context: FlagContext? = nil) -> Bool {
        if case .bool(let value) = details(name, .boolean, context: context).value { value } else { fallback }
    }

    /// A text.
    public func string(_ name: String, _ fallback: String, context: FlagContext? = nil) -> String {
        details(name, .string, context: context).value?.text ?? fallback
    }

    /// A number without decimals.
    public func integer(_ name: String, _ fallback: Int, context: FlagContext? = nil) -> Int {
        value(name, .integer, fallback, context)
    }

    /// Any number.
    public func number(_ name: String, _ fallback: Double, context: FlagContext? = nil) -> Double {
        value(name, .float, fallback, context)
    }

    /// An object or an array, as a type of your own. The fallback counts too where the value doesn't fit that type.
    public func object<T: Decodable>(_ name: String, _ fallback: T, context: FlagContext? = nil) -> T {
        value(name, .object, fallback, context)
    }
}

/// All flags as they were at one moment, so that one screen is consistent.
public struct FlagSnapshot: FlagValues {
    let native: NativeFlagSnapshot

    public func details(_ name: String, _ kind: FlagKind, context: FlagContext? = nil) -> FlagEvaluation {
        // A context of JSON values can always be written, unless it has a number that JSON doesn't have.
        let context = context.flatMap { try? encoded("context", $0) }
        do {
            let found = try native.evaluate(name: name, kind: kind.rawValue, context: context)
            return FlagEvaluation(
                value: found.value.flatMap { try? decoded($0) }, variant: found.variant, reason: found.reason,
                source: FlagSource(rawValue: found.source) ?? .appDefault, age: found.ageMs.map { Duration(ms: $0) },
                errorCode: found.errorCode, errorMessage: found.errorMessage,
                metadata: (try? decoded(found.metadata)) ?? [:])
        } catch {
            return FlagEvaluation(
                value: nil, variant: nil, reason: "ERROR", source: .appDefault, age: nil, errorCode: "GENERAL",
                errorMessage: "\(QuorateError.from(error))", metadata: [:])
        }
    }

    public var names: [String] { (try? native.names()) ?? [] }
}

/// Where the flags of an app stand.
public struct FlagStatus: Sendable, Decodable {
    /// Where the values come from.
    public let source: FlagSource
    /// How old the values may be. `nil` without values from the cluster, and where this device's clock went back.
    public let age: Duration?
    /// The zxid of the document's last change.
    public let version: UInt64?
    /// What is wrong at present, in a sentence; empty if nothing is.
    public let problem: String

    enum CodingKeys: String, CodingKey {
        case source, version, problem
        case age = "age_ms"
    }

    public init(from decoder: any Decoder) throws {
        let fields = try decoder.container(keyedBy: CodingKeys.self)
        source = try fields.decode(FlagSource.self, forKey: .source)
        age = try fields.decodeIfPresent(UInt64.self, forKey: .age).map { Duration(ms: $0) }
        version = try fields.optionalID(.version)
        problem = try fields.decode(String.self, forKey: .problem)
    }
}

/// The feature flags and settings of an app, which follow the cluster and work offline.
public final class Flags: FlagValues {
    let native: NativeFlags

    init(native: NativeFlags) { self.native = native }

    public func details(_ name: String, _ kind: FlagKind, context: FlagContext? = nil) -> FlagEvaluation {
        do {
            return try snapshot().details(name, kind, context: context)
        } catch {
            return FlagEvaluation(
                value: nil, variant: nil, reason: "ERROR", source: .appDefault, age: nil, errorCode: "GENERAL",
                errorMessage: "\(error)", metadata: [:])
        }
    }

    public var names: [String] { (try? snapshot().names) ?? [] }

    /// All values as they are now. They don't change for as long as you use the snapshot.
    public func snapshot() throws -> FlagSnapshot { FlagSnapshot(native: try immediate { try native.snapshot() }) }

    /// Replaces what targeting rules know about the user or device, for example after a login.
    public func setContext(_ context: FlagContext) throws {
        let json = try encoded("context", context)
        try immediate { try native.setContext(json: json) }
    }

    /// Where the values come from, how old they may be, and what is wrong.
    public func status() throws -> FlagStatus { try decoded(try immediate { try native.status() }) }

    /// The names of flags that may have another value, after each change from now on.
    public func changes() throws -> Observations<[String]> {
        Observations(native: try immediate { try native.changes() })
    }

    /// `true` when live values no longer follow the cluster, and `false` when they do again.
    public func staleness() throws -> Observations<Bool> {
        Observations(native: try immediate { try native.staleness() })
    }

    /// What is wrong, in sentences. The app continues with the values that it has.
    public func problems() throws -> Observations<String> {
        Observations(native: try immediate { try native.problems() })
    }

    /// Waits until the values come from the cluster. Returns `false` if the time is over before.
    @discardableResult
    public func waitUntilLive(timeout: Duration = .seconds(30)) async throws -> Bool {
        try await cancellable { [native] in
            try await native.waitUntilLive(timeoutMs: timeout.milliseconds, cancellation: $0)
        }
    }
}

extension QuorateClient {
    /// Opens the feature flags and settings in `/flags/<name>`. Returns at once, also without a network.
    ///
    /// - Parameters:
    ///   - cache: The folder where the newest values are kept for the next start.
    ///   - cacheOwner: Whose cache it is, such as the app or its user. Without it, a new token has a new cache.
    ///   - context: What targeting rules know about the user or device.
    ///   - defaults: A flag document that the app brings along.
    public func flags(
        _ name: String, cache: URL? = nil, cacheOwner: String? = nil, context: FlagContext = [:],
        defaults: Data? = nil
    ) async throws -> Flags {
        let context = try encoded("context", context)
        return Flags(
            native: try immediate {
                try native.flags(
                    set: name, cache: cache?.path, cacheOwner: cacheOwner, context: context, defaults: defaults)
            })
    }

    /// Closes the connection until ``resume()``, for an app in the background.
    ///
    /// Calls wait meanwhile, and watches report afterwards what they missed. A session ends if the pause is longer than its
    /// timeout.
    public func pause() { native.pause() }

    /// Connects again after ``pause()``.
    public func resume() { native.resume() }
}
