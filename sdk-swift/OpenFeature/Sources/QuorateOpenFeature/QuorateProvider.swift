// An OpenFeature provider for Apple's systems. The OpenFeature SDK for Swift needs Combine, which Linux doesn't have.
//
// It answers from memory, so an evaluation never waits for the network. Absent: the flags themselves and their cache, which
// `QuorateClient.flags` opens, and tracking.
#if canImport(Combine)
    import Combine
    import Foundation
    import OpenFeature
    import Quorate

    /// Evaluates the flags that `QuorateClient.flags` has opened:
    /// `OpenFeatureAPI.shared.setProvider(provider: QuorateProvider(flags))`.
    ///
    /// OpenFeature's context replaces the context of the flags. The provider sends `stale` when the cluster can't be
    /// reached, and `ready` when its values follow the cluster again.
    public final class QuorateProvider: FeatureProvider {
        public let hooks: [any Hook] = []
        public let metadata: any ProviderMetadata = Name()
        private let flags: Flags
        private let timeout: Duration
        private let events = EventHandler()
        private let following: [Task<Void, any Error>]

        /// - Parameter timeout: How long the start waits for the cluster if there are no cached values yet.
        public init(_ flags: Flags, timeout: Duration = .seconds(5)) throws {
            self.flags = flags
            self.timeout = timeout

            let changes = try flags.changes()
            let staleness = try flags.staleness()
            let followChanges = Task { [events] in
                for try await names in changes {
                    events.send(.configurationChanged(ProviderEventDetails(flagsChanged: names)))
                }
            }
            let followStaleness = Task { [events] in
                let stale = { events.send(.stale(ProviderEventDetails(message: try? flags.status().problem))) }
                do {
                    // OpenFeature reports `ready` at the start, also if the values are those of the cache.
                    if try await !flags.waitUntilLive(timeout: timeout) {
                        stale()
                        while try await !flags.waitUntilLive() {}
                        events.send(.ready(nil))
                    }
                    for try await isStale in staleness {
                        if isStale { stale() } else { events.send(.ready(nil)) }
                    }
                } catch let error as QuorateError {
                    events.send(.stale(ProviderEventDetails(message: "\(error)")))
                }
            }
            following = [followChanges, followStaleness]
        }

        deinit { for task in following { task.cancel() } }

        public func observe() -> AnyPublisher<ProviderEvent?, Never> { events.observe() }

        /// Waits for the cluster if there are no cached values. Without an answer in time the defaults of the calls are used
        /// until values arrive. It doesn't throw then, because OpenFeature would not ask a failed provider again.
        public func initialize(initialContext: (any EvaluationContext)?) async throws {
            if let initialContext { try flags.setContext(flagContext(initialContext)) }
            if try flags.status().source == .appDefault { try await flags.waitUntilLive(timeout: timeout) }
        }

        public func onContextSet(oldContext: (any EvaluationContext)?, newContext: any EvaluationContext) async throws {
            try flags.setContext(flagContext(newContext))
        }

        public func getBooleanEvaluation(key: String, defaultValue: Bool, context: (any EvaluationContext)?) throws
            -> ProviderEvaluation<Bool>
        { evaluate(key, .boolean, defaultValue, context) { $0.asBoolean() } }

        public func getStringEvaluation(key: String, defaultValue: String, context: (any EvaluationContext)?) throws
            -> ProviderEvaluation<String>
        { evaluate(key, .string, defaultValue, context) { $0.asString() } }

        public func getIntegerEvaluation(key: String, defaultValue: Int64, context: (any EvaluationContext)?) throws
            -> ProviderEvaluation<Int64>
        { evaluate(key, .integer, defaultValue, context) { $0.asInteger() } }

        public func getDoubleEvaluation(key: String, defaultValue: Double, context: (any EvaluationContext)?) throws
            -> ProviderEvaluation<Double>
        { evaluate(key, .float, defaultValue, context) { $0.asDouble() ?? $0.asInteger().map(Double.init) } }

        public func getObjectEvaluation(key: String, defaultValue: Value, context: (any EvaluationContext)?) throws
            -> ProviderEvaluation<Value>
        { evaluate(key, .object, defaultValue, context) { $0 } }

        private func evaluate<T>(
            _ name: String, _ kind: FlagKind, _ fallback: T, _ context: (any EvaluationContext)?,
            _ convert: (Value) -> T?
        ) -> ProviderEvaluation<T> {
            let found = flags.details(name, kind, context: context.map(flagContext))
            return ProviderEvaluation(
                value: found.value.flatMap { convert(openFeatureValue($0)) } ?? fallback,
                flagMetadata: found.metadata.compactMapValues(metadataValue), variant: found.variant,
                reason: reason(found).rawValue, errorCode: errorCode(found.errorCode),
                errorMessage: found.errorMessage.isEmpty ? nil : found.errorMessage)
        }
    }

    private struct Name: ProviderMetadata {
        let name: String? = "quorate"
    }

    private func reason(_ found: Quorate.FlagEvaluation) -> Reason {
        switch found.reason {
        case "ERROR": .error
        case _ where found.source == .cache: .cached
        case "STATIC": .staticReason
        case "TARGETING_MATCH": .targetingMatch
        case "DISABLED": .disabled
        default: .defaultReason
        }
    }

    private func errorCode(_ name: String?) -> OpenFeature.ErrorCode? {
        switch name {
        case nil: nil
        case "FLAG_NOT_FOUND": .flagNotFound
        case "PARSE_ERROR": .parseError
        case "TYPE_MISMATCH": .typeMismatch
        default: .general
        }
    }

    private func flagContext(_ context: any EvaluationContext) -> FlagContext {
        var fields = context.asMap().mapValues(jsonValue)
        if !context.getTargetingKey().isEmpty { fields["targetingKey"] = .string(context.getTargetingKey()) }
        return fields
    }

    private func jsonValue(_ value: Value) -> JSONValue {
        switch value {
        case .boolean(let value): .bool(value)
        case .string(let value): .string(value)
        case .integer(let value): .integer(value)
        case .double(let value): .number(value)
        case .date(let value): .string(value.ISO8601Format())
        case .list(let values): .array(values.map(jsonValue))
        case .structure(let fields): .object(fields.mapValues(jsonValue))
        case .null: .null
        }
    }

    private func openFeatureValue(_ value: JSONValue) -> Value {
        switch value {
        case .null: .null
        case .bool(let value): .boolean(value)
        case .integer(let value): .integer(value)
        case .number(let value): .double(value)
        case .string(let value): .string(value)
        case .array(let values): .list(values.map(openFeatureValue))
        case .object(let fields): .structure(fields.mapValues(openFeatureValue))
        }
    }

    private func metadataValue(_ value: JSONValue) -> FlagMetadataValue? {
        switch value {
        case .bool(let value): .boolean(value)
        case .integer(let value): .integer(value)
        case .number(let value): .double(value)
        case .string(let value): .string(value)
        default: nil
        }
    }
#endif
