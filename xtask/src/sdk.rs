//! The SDKs of other languages: their tools, their tests and their packages. One file for each
//! language.
//!
//! All native parts are built by one command, because cargo chooses features for the packages of a
//! command together: separate commands would compile the shared crates again. Not here: the Rust
//! client, whose tests are cargo's.

use std::path::{Path, PathBuf};

use anyhow::Result;

use crate::step::{self, cargo_command};

pub(crate) mod bench;
pub(crate) mod display;
pub(crate) mod frameworks;
pub(crate) mod node;
pub(crate) mod python;
pub(crate) mod swift;

/// Builds the native parts and the server with the profile of the tests, and returns the folder
/// that has them: `libsdk_python.so`, `libsdk_node.so`, `libquorate_swift.a` and `quorate`.
pub(crate) fn build() -> Result<PathBuf> {
    // With a test among the targets, cargo chooses the same features as for `cargo test`, and
    // compiles nothing again.
    step::run(cargo_command(&[
        "build",
        "--locked",
        "--workspace",
        "--lib",
        "--bins",
        "--test",
        "reference",
    ]))?;
    Ok(step::target().join("debug"))
}

/// Makes the packages that install without Rust, in `folder`.
pub(crate) fn make_packages(folder: &Path) -> Result<()> {
    python::make_package(folder)?;
    node::make_packages(folder)?;
    swift::make_package(folder)
}
