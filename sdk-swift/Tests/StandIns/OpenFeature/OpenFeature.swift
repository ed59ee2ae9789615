// Stands for OpenFeature's SDK 0.5 on Linux: only the names and types that the provider uses.
import Combine
import Foundation

public enum Value: Equatable, Sendable {
    case boolean(Bool)
    case string(String)
    case integer(Int64)
    case double(Double)
    case date(Date)
    case list([Value])
    case structure([String: Value])
    case null

    public func asBoolean() -> Bool? { if case .boolean(let value) = self { value } else { nil } }
    public func asString() -> String? { if case .string(let value) = self { value } else { nil } }
    public func asInteger() -> Int64? { if case .integer(let value) = self { value } else { nil } }
    public func asDouble() -> Double? { if case .double(let value) = self { value } else { nil } }
}

public enum FlagMetadataValue {
    case boolean(Bool)
    case string(String)
    case integer(Int64)
    case double(Double)
}

public enum Reason: String {
    case staticReason, defaultReason, targetingMatch, cached, disabled, error
}

public enum ErrorCode {
    case flagNotFound, parseError, typeMismatch, general
}

public struct ProviderEvaluation<T> {
    public let value: T
    public let reason: String?
    public let errorCode: ErrorCode?

    public init(
        value: T, flagMetadata: [String: FlagMetadataValue], variant: String?, reason: String?,
        errorCode: ErrorCode?, errorMessage: String?
    ) {
        self.value = value
        self.reason = reason
        self.errorCode = errorCode
    }
}

public struct ProviderEventDetails: Sendable {
    public let flagsChanged: [String]?

    public init(flagsChanged: [String]? = nil, message: String? = nil) { self.flagsChanged = flagsChanged }
}

public enum ProviderEvent: Sendable {
    case ready(ProviderEventDetails?)
    case stale(ProviderEventDetails?)
    case configurationChanged(ProviderEventDetails?)
}

/// As in the SDK, it isn't `Sendable`.
public class EventHandler {
    private let lock = NSLock()
    private var subscribers: [@Sendable (ProviderEvent?) -> Void] = []

    public init() {}

    public func observe() -> AnyPublisher<ProviderEvent?, Never> {
        AnyPublisher { subscriber in self.lock.withLock { self.subscribers.append(subscriber) } }
    }

    public func send(_ event: ProviderEvent) {
        for subscriber in lock.withLock({ subscribers }) { subscriber(event) }
    }
}

public protocol EvaluationContext {
    func getTargetingKey() -> String
    func asMap() -> [String: Value]
}

public protocol ProviderMetadata {
    var name: String? { get }
}

public protocol FeatureProvider {}
public protocol Hook {}

/// The module Quorate has this name, too.
public protocol FlagEvaluation {}
