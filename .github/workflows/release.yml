# Builds the packages for all platforms when a version is tagged, and attaches them to a draft of the release.
name: release
on:
  push:
    tags: ["v*"]
  workflow_dispatch:
permissions:
  contents: read
jobs:
  linux:
    strategy:
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
    runs-on: ${{ matrix.runner }}
    # Debian 12, whatever the runner is. The packages run on systems with its glibc or a later one,
    # and it has Debian's keys, with which the libraries of the container image are checked.
    container: rust:1.95.0-bookworm
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v4
      - uses: actions/setup-node@v4
        with: { node-version: 20 }
      - run: |
          git config --global --add safe.directory "$GITHUB_WORKSPACE"
          apt-get update
          apt-get install --yes binutils debian-archive-keyring python3-venv zstd
      - run: cargo xtask dist
      - uses: actions/upload-artifact@v4
        with: { name: "${{ matrix.runner }}", path: "target/dist/quorate[-_]*", if-no-files-found: error }

  # The server runs on Linux. Programs on macOS use the SDKs, those on Windows the Node SDK.
  macos:
    runs-on: macos-15
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v4
      - uses: dtolnay/rust-toolchain@1.95.0
      - uses: actions/setup-node@v4
        with: { node-version: 20 }
      - uses: actions/setup-python@v5
        with: { python-version: "3.12" }
      - run: cargo xtask dist sdks
      - uses: actions/upload-artifact@v4
        with: { name: macos, path: "target/dist/quorate[-_]*", if-no-files-found: error }

  windows:
    runs-on: windows-2022
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v4
      - uses: dtolnay/rust-toolchain@1.95.0
      - uses: actions/setup-node@v4
        with: { node-version: 20 }
      - run: cargo build --locked --profile dist --package sdk-node
      - run: node sdk-node/scripts/pack.js target/dist/sdk_node.dll target/dist
      - uses: actions/upload-artifact@v4
        with: { name: windows, path: target/dist/quorate-win32-*.tgz, if-no-files-found: error }

  release:
    needs: [linux, macos, windows]
    if: github.ref_type == 'tag'
    runs-on: ubuntu-latest
    permissions:
      contents: write
    steps:
      - uses: actions/checkout@v4
      - uses: actions/download-artifact@v4
        with: { path: packages }
      - run: bash packaging/release/collect.sh packages dist
      - run: gh release create "$GITHUB_REF_NAME" --repo "$GITHUB_REPOSITORY" --draft --generate-notes dist/*
        env:
          GH_TOKEN: ${{ github.token }}
