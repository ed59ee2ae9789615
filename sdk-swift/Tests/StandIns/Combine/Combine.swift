// Stands for Apple's Combine on Linux: only what the provider for OpenFeature and its tests use.

/// Calls its subscribers with each value.
public struct AnyPublisher<Output, Failure: Error> {
    private let subscribe: (@escaping @Sendable (Output) -> Void) -> Void

    public init(_ subscribe: @escaping (@escaping @Sendable (Output) -> Void) -> Void) { self.subscribe = subscribe }

    public func sink(receiveValue: @escaping @Sendable (Output) -> Void) { subscribe(receiveValue) }
}
