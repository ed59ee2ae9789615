// The settings of a user.
import Foundation
import Quorate
import Testing

@Suite struct SettingsTests {
    @Test func offlineEditsSurviveARestartAndReachTheOtherDevice() async throws {
        let folder = FileManager.default.temporaryDirectory.appendingPathComponent("\(UUID())")
        defer { try? FileManager.default.removeItem(at: folder) }
        let laptop = try await connect().settings("swift")
        let client = try await connect()

        client.pause()
        let settings = try await client.settings("swift", store: folder, defaults: ["theme": "light"])
        #expect(settings["theme"]?.text == "light")
        try settings.set("theme", "dark")
        try settings.increment("starts")
        settings.close()
        let phone = try await client.settings("swift", store: folder)
        #expect(try phone.status().pending == 2)

        let changes = laptop.changes
        client.resume()
        for await keys in changes {
            #expect(keys == ["starts", "theme"])
            break
        }
        try await phone.flush()
        #expect(laptop.values == phone.values)
        #expect(laptop.get("starts", as: Int.self) == 1)
    }

    @Test func aTokenComesFromTheFunctionOfTheApp() async throws {
        let settings = try await connect().settings("swift", token: { "qt_unknown" })
        let outcome = await code { try await settings.flush() }
        #expect(outcome == .authFailed)
    }
}
