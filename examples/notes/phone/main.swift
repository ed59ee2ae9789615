// The core of the notes app for a phone, where views would show what this program prints.
//
// The notes and the theme are the user's settings; the title and its colour are feature flags.
// Lines on standard input stand for taps: `add TEXT`, `done TEXT` and `theme NAME`.
import Foundation
import Quorate

/// What the app looks like before it has ever reached the cluster.
let defaults = """
    {"flags": {
        "title": {"state": "ENABLED", "variants": {"plain": "Welcome"}, "defaultVariant": "plain"},
        "accent": {"state": "ENABLED", "variants": {"grey": "grey", "blue": "blue"}, "defaultVariant": "grey"}
    }}
    """

let arguments = CommandLine.arguments.dropFirst()
guard let user = arguments.first else {
    print("usage: example-notes USER [CONNECTION STRING] [FOLDER]")
    exit(2)
}
let target = arguments.dropFirst().first
let folder =
    arguments.dropFirst(2).first.map { URL(fileURLWithPath: $0) }
    ?? FileManager.default.temporaryDirectory.appendingPathComponent("notes")

// None of these waits for the network. A long timeout lets the phone's radio sleep.
let options = ConnectOptions(sessionTimeout: .seconds(300), sessionless: true)
let client = try QuorateClient.connectInBackground(target, options: options)
let settings = try await client.settings(
    "notes", store: folder, defaults: ["theme": "light", "notes": []], user: user)
let flags = try await client.flags(
    "app", cache: folder, context: ["targetingKey": .string(user)], defaults: Data(defaults.utf8))

@MainActor func show(_ line: String) {
    FileHandle.standardOutput.write(Data("\(line)\n".utf8))
}

@MainActor func showTitle() throws {
    // One snapshot, so that all flags on a screen belong together.
    let screen = try flags.snapshot()
    let source = screen.details("title", .string).source
    show("\(screen.string("title", "")) in \(screen.string("accent", "")) (\(source.rawValue))")
}

@MainActor func showNotes() {
    let notes: [String] = settings.get("notes") ?? []
    show("\(settings["theme"]?.text ?? ""): \(notes.joined(separator: ", "))")
}

@MainActor func handle(_ line: String) throws {
    let words = line.split(separator: " ", maxSplits: 1).map(String.init)
    switch words.count == 2 ? words[0] : "" {
    case "add": try settings.add("notes", words[1])
    case "done": try settings.discard("notes", words[1])
    case "theme": try settings.set("theme", words[1])
    default: show("expected add TEXT, done TEXT or theme NAME")
    }
}

let changedFlags = try flags.changes()
let changedSettings = settings.changes
try showTitle()
showNotes()

Task { for try await _ in changedFlags { try showTitle() } }
Task { for await _ in changedSettings { showNotes() } }
Task {
    for await conflict in settings.conflicts { show("another device has changed \(conflict.key) later") }
}

let (lines, input) = AsyncStream.makeStream(of: String.self)
Thread.detachNewThread { [input] in
    while let line = readLine() { input.yield(line) }
    input.finish()
}
for await line in lines {
    do { try handle(line) } catch { show("\(error)") }
}
