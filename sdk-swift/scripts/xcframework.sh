#!/bin/sh
# Makes Quorate.xcframework for iOS, the iOS simulator and macOS, in the folder that is given.
#
# This needs macOS with Xcode and rustup, so the tests of this repository can't run it. First run `cargo xtask swift`, which
# writes the headers. Phones do without administration and the contexts of the command line.
set -eu
output="${1:?the folder for the XCFramework}"
package="$(cd "$(dirname "$0")/.." && pwd)"
target="${CARGO_TARGET_DIR:-$package/../target}"
headers="$target/xcframework/headers"
library=libquorate_swift.a

build() { # target triple, then more arguments for cargo
    triple="$1"
    shift
    rustup target add "$triple"
    cargo build --locked --profile dist --manifest-path "$package/Cargo.toml" --lib --target "$triple" "$@"
    strip -S "$target/$triple/dist/$library"
}

phone="--no-default-features --features native"
# shellcheck disable=SC2086 # several words
build aarch64-apple-ios $phone
# shellcheck disable=SC2086
build aarch64-apple-ios-sim $phone
build aarch64-apple-darwin
build x86_64-apple-darwin

rm -rf "$target/xcframework" "$output/Quorate.xcframework"
mkdir -p "$headers" "$output"
cp "$package/generated/QuorateFFI/QuorateFFI.h" "$headers/"
echo 'module QuorateFFI { header "QuorateFFI.h" export * }' > "$headers/module.modulemap"
lipo -create -output "$target/xcframework/$library" \
    "$target/aarch64-apple-darwin/dist/$library" "$target/x86_64-apple-darwin/dist/$library"
xcodebuild -create-xcframework -output "$output/Quorate.xcframework" \
    -library "$target/aarch64-apple-ios/dist/$library" -headers "$headers" \
    -library "$target/aarch64-apple-ios-sim/dist/$library" -headers "$headers" \
    -library "$target/xcframework/$library" -headers "$headers"
