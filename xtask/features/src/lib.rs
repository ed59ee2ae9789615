//! Has no code, and no crate depends on it. Cargo chooses the features of dependencies for all
//! members that a command selects, so this crate's `Cargo.toml` gives `cargo run --bin quorate` the
//! features that the tests and the SDKs need. Without it, they would compile more than a hundred
//! crates a second time.
//!
//! Packages are built with `--package`, and don't get these features.
