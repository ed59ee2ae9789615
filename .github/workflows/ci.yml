name: ci
on:
  push:
    branches: [main]
  pull_request:
  schedule:
    - cron: "0 6 * * 1"
jobs:
  advisories:
    runs-on: ubuntu-latest
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v4
      - uses: dtolnay/rust-toolchain@1.95.0
      - run: cargo xtask advisories
  apple:
    runs-on: macos-latest
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@v4
      - uses: dtolnay/rust-toolchain@1.95.0
      - run: QUORATE_SDK_PROFILE=dev cargo xtask swift
      - run: sh sdk-swift/scripts/xcframework.sh
      # A program, so that the native part is linked.
      - run: xcodebuild build -scheme example-notes -destination 'generic/platform=iOS Simulator' ARCHS=arm64
        working-directory: sdk-swift
      - run: xcodebuild build -scheme QuorateOpenFeature -destination 'generic/platform=iOS Simulator' ARCHS=arm64
        working-directory: sdk-swift/OpenFeature
  test:
    runs-on: ubuntu-latest
    # Root on Debian, with the permissions to mount and to trace: Swift, Chromium and the packages run with chroot.
    container:
      image: rust:1.95.0-trixie
      options: --privileged --init
    timeout-minutes: 120
    env:
      # The files of earlier releases and flagd's suite aren't in the repository. Their tests are listed as skipped.
      QUORATE_NO_SHARED_FILES: "1"
    steps:
      - uses: actions/checkout@v4
      - run: |
          git config --global --add safe.directory "$GITHUB_WORKSPACE"
          rustup component add rustfmt clippy
          apt-get update
          apt-get install --yes default-jdk-headless nodejs npm python3-pip python3-tk python3-venv systemd zstd
      # It installs cargo-nextest and Helm.
      - uses: mamba-org/setup-micromamba@v2
        with: { init-shell: none }
      # It builds the genuine etcd.
      - uses: actions/setup-go@v5
        with: { go-version-file: server/etcd-tests/go.mod, cache-dependency-path: server/etcd-tests/go.sum }
      # The folder in which .ci/run builds.
      - uses: actions/cache@v4
        with:
          path: |
            ~/.cache/quorate/target/debug
            ~/.cache/quorate/target/checkout.json
            /usr/local/cargo/registry
          key: test-${{ hashFiles('Cargo.lock', 'Cargo.toml') }}
          restore-keys: test-
      - run: bash .ci/run
