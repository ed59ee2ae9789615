// swift-tools-version: 6.0
import PackageDescription

// A package of its own, because the OpenFeature SDK for Swift builds on Apple's systems only.
let package = Package(
    name: "QuorateOpenFeature",
    platforms: [.iOS(.v16), .macOS(.v13)],
    products: [.library(name: "QuorateOpenFeature", targets: ["QuorateOpenFeature"])],
    dependencies: [
        .package(name: "Quorate", path: ".."),
        .package(url: "https://github.com/open-feature/swift-sdk", .upToNextMinor(from: "0.5.0")),
    ],
    targets: [
        .target(
            name: "QuorateOpenFeature",
            dependencies: [
                .product(name: "Quorate", package: "Quorate"),
                .product(name: "OpenFeature", package: "swift-sdk"),
            ],
            // The SDK's `EventHandler` isn't `Sendable`.
            swiftSettings: [.swiftLanguageMode(.v5)])
    ]
)
