#!/bin/sh
# Makes generated/QuorateFFI.xcframework for iOS, the iOS simulator and macOS. Package.swift then uses it. If a folder is
# given, it gets a copy as Quorate.xcframework.
#
# This needs macOS with Xcode and rustup, so the tests of this repository can't run it. First run `cargo xtask swift`, which
# writes the headers. Phones do without administration and the contexts of the command line.
set -eu
# The same versions as in Package.swift.
export IPHONEOS_DEPLOYMENT_TARGET=16.0 MACOSX_DEPLOYMENT_TARGET=13.0
package="$(cd "$(dirname "$0")/.." && pwd)"
target="${CARGO_TARGET_DIR:-$package/../target}"
headers="$target/xcframework/headers"
library=libquorate_swift.a
output="$package/generated/QuorateFFI.xcframework"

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

rm -rf "$target/xcframework" "$output"
mkdir -p "$headers"
cp "$package/generated/QuorateFFI/QuorateFFI.h" "$headers/"
echo 'module QuorateFFI { header "QuorateFFI.h" export * }' > "$headers/module.modulemap"
lipo -create -output "$target/xcframework/$library" \
    "$target/aarch64-apple-darwin/dist/$library" "$target/x86_64-apple-darwin/dist/$library"
xcodebuild -create-xcframework -output "$output" \
    -library "$target/aarch64-apple-ios/dist/$library" -headers "$headers" \
    -library "$target/aarch64-apple-ios-sim/dist/$library" -headers "$headers" \
    -library "$target/xcframework/$library" -headers "$headers"

if [ $# -gt 0 ]; then
    rm -rf "$1/Quorate.xcframework"
    mkdir -p "$1"
    cp -R "$output" "$1/Quorate.xcframework"
fi
