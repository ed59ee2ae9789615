import Foundation
internal import QuorateNative

/// Receives what the function of a loop has thrown, and other problems that the loop continues after.
public typealias ProblemHandler = @Sendable (any Error) -> Void

/// A problem that a loop continues after, such as an outage.
public struct LoopProblem: Error, Equatable, Sendable, CustomStringConvertible {
    /// What has happened, as a sentence.
    public let description: String
}

/// Writes a line to standard error.
func warn(_ text: String) {
    FileHandle.standardError.write(Data("quorate: \(text)\n".utf8))
}

/// What the native loop asks for.
private struct LoopEvent<Input: Decodable & Sendable>: Decodable, Sendable {
    let event: String
    let task: UInt32?
    let input: Input?
    let text: String?
}

/// The running functions of one loop.
private actor LoopTasks {
    private var running: [UInt32: Task<Void, Never>] = [:]

    /// The task isn't a child of the loop's, because a stop lets it continue for the grace period.
    func start(_ number: UInt32, _ work: @escaping @Sendable () async -> Void) {
        running[number] = Task.detached {
            await work()
            await self.forget(number)
        }
    }

    func cancel(_ number: UInt32) { running[number]?.cancel() }

    private func forget(_ number: UInt32) { running[number] = nil }
}

extension QuorateClient {
    /// Runs a loop of the native part to its end. `call` runs one task, and returns its result as JSON. Cancelling the
    /// calling task stops the loop in order.
    func serve<Input: Decodable & Sendable>(
        _ name: String, _ arguments: Arguments, input: Input.Type, onProblem: ProblemHandler?,
        _ call: @escaping @Sendable (NativeService, UInt32, Input?) async throws -> String
    ) async throws {
        let service = try immediate { try native.serve(name: name, args: arguments.json) }
        let events = Observations<LoopEvent<Input>>(native: try immediate { try service.events() })
        let report: ProblemHandler = onProblem ?? { warn("\($0)") }

        @Sendable func run(_ task: UInt32, _ input: Input?) async {
            do {
                service.finish(task: task, outcome: "done", detail: try await call(service, task, input))
            } catch {
                if !Task.isCancelled { report(error) }
                service.finish(task: task, outcome: "failed", detail: "\(error)")
            }
        }

        // The events are read in a task that isn't cancelled, because they continue during the stop.
        let reading = Task {
            let tasks = LoopTasks()
            for try await event in events {
                switch (event.event, event.task) {
                case ("start", let task?): await tasks.start(task) { await run(task, event.input) }
                case ("cancel", let task?): await tasks.cancel(task)
                default: report(LoopProblem(description: event.text ?? ""))
                }
            }
        }
        try await withTaskCancellationHandler {
            try await reading.value
        } onCancel: {
            service.stop(now: false)
        }
    }

    /// Warns once of a path in the connection string, which recipes ignore.
    func warnOfSharedRecipes() {
        if let warning = native.takeNamespaceWarning() { warn(warning) }
    }
}

extension Queue {
    /// Calls a body for each item, for `concurrency` items at a time. It continues after an outage, and returns when its
    /// task is cancelled and the running bodies have ended.
    ///
    /// An item is extended while its body runs, and removed when it returns. If it throws, the item is tried again with a
    /// growing delay.
    ///
    /// - Parameter grace: How long running bodies may continue after the cancellation; 20 seconds by default. Then they
    ///   are cancelled, and their items are given back without counting the attempt.
    public func work(
        concurrency: Int = 1, grace: Duration? = nil, onProblem: ProblemHandler? = nil,
        _ body: @escaping @Sendable (Job<Item>) async throws -> Void
    ) async throws {
        let arguments = arguments.with("concurrency", concurrency).with("stop_grace_ms", grace)
        try await client.serve("queue.work", arguments, input: JSONValue.self, onProblem: onProblem) { loop, task, _ in
            guard let job = loop.job(task: task) else { throw CancellationError() }
            try await body(Job(native: job))
            return ""
        }
    }
}

extension Election {
    /// Calls a body whenever this candidate is elected, until its task is cancelled. The body is cancelled when the
    /// leadership is lost, and the candidate campaigns again.
    ///
    /// If the body returns, the candidate stays the leader. If it throws, the candidate resigns, and campaigns again a
    /// little later.
    ///
    /// - Parameters:
    ///   - period: Calls the body once in each such period while this candidate leads.
    ///   - grace: How long such a call may continue after the cancellation; 20 seconds by default.
    public func run(
        every period: Duration? = nil, grace: Duration? = nil, onProblem: ProblemHandler? = nil,
        _ body: @escaping @Sendable (Lease) async throws -> Void
    ) async throws {
        let all = arguments.with("every_ms", period).with("stop_grace_ms", grace)
        try await client.serve("election.run", all, input: JSONValue.self, onProblem: onProblem) { loop, task, _ in
            guard let lease = loop.lease(task: task) else { throw CancellationError() }
            try await body(Lease(native: lease))
            return ""
        }
    }
}

#if os(Linux) || os(macOS)
    /// Runs a body, and cancels it when the process gets SIGTERM. Wrap the loops of a service in it. From the first call
    /// on, that signal no longer ends the process by itself.
    public func untilTerminated<T: Sendable>(_ body: @escaping @Sendable () async throws -> T) async throws -> T {
        signal(SIGTERM, SIG_IGN)
        let source = DispatchSource.makeSignalSource(signal: SIGTERM, queue: .global())
        let task = Task(operation: body)
        source.setEventHandler { task.cancel() }
        source.resume()
        defer { source.cancel() }

        return try await withTaskCancellationHandler {
            try await task.value
        } onCancel: {
            task.cancel()
        }
    }
#endif
