// swift-tools-version: 6.0
import Foundation
import PackageDescription

let folder = Context.packageDirectory

// Each folder in `Examples` is a program.
let examples: [Target] = ["election", "lock", "notes", "queue", "watch"].map { name in
    .executableTarget(name: "example-\(name)", dependencies: ["Quorate"], path: "Examples/\(name)")
}

// Linux has neither Combine nor OpenFeature's SDK, so the provider is tested with stand-ins.
#if os(Linux)
    let providerTests: [Target] = [
        .target(name: "Combine", path: "Tests/StandIns/Combine"),
        .target(name: "OpenFeature", dependencies: ["Combine"], path: "Tests/StandIns/OpenFeature"),
        .target(
            name: "QuorateOpenFeature", dependencies: ["OpenFeature", "Quorate"],
            path: "OpenFeature/Sources/QuorateOpenFeature", swiftSettings: [.swiftLanguageMode(.v5)]),
    ]
#else
    let providerTests: [Target] = []
#endif
let tested: [Target.Dependency] = ["Quorate", "QuorateNative"] + providerTests.map { .target(name: $0.name) }

// The packaged archive has no tests.
let tests: [Target] =
    FileManager.default.fileExists(atPath: folder + "/Tests")
    ? [.testTarget(name: "QuorateTests", dependencies: tested)] + providerTests : []

// `cargo xtask swift` writes the folder `generated`, with a library for this machine. Apps for iOS
// need the XCFramework, which `scripts/xcframework.sh` adds.
let framework = "generated/QuorateFFI.xcframework"
let hasFramework = FileManager.default.fileExists(atPath: folder + "/" + framework)
let library: Target =
    hasFramework
    ? .binaryTarget(name: "QuorateFFI", path: framework)
    : .systemLibrary(name: "QuorateFFI", path: "generated/QuorateFFI")
let linking: [LinkerSetting] = hasFramework ? [] : [.unsafeFlags(["-L\(folder)/generated/lib"])]

let package = Package(
    name: "Quorate",
    platforms: [.iOS(.v16), .macOS(.v13)],
    products: [.library(name: "Quorate", targets: ["Quorate"])],
    targets: [
        library,
        // The generated code doesn't compile in the Swift 6 mode.
        .target(
            name: "QuorateNative", dependencies: ["QuorateFFI"], path: "generated/QuorateNative",
            swiftSettings: [.swiftLanguageMode(.v5)]),
        .target(
            name: "Quorate", dependencies: ["QuorateNative"],
            resources: [.copy("PrivacyInfo.xcprivacy")], linkerSettings: linking),
        .executableTarget(name: "QuorateBenchmark", dependencies: ["Quorate"]),
    ] + examples + tests
)
