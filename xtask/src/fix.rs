//! `cargo xtask fix`: changes what a program can change, so that `verify` reports only what a
//! person must decide.

use anyhow::Result;

use crate::{limits, step};

/// Writes the generated parts of the documentation, applies clippy's suggestions, and formats the
/// code.
pub(crate) fn run() -> Result<()> {
    limits::write(&step::root())?;
    let clippy =
        ["clippy", "--fix", "--workspace", "--all-targets", "--allow-dirty", "--allow-staged"];
    step::run(step::cargo_command(&clippy))?;
    step::run(step::cargo_command(&["fmt", "--all"]))?;
    // The whole workspace is named, so that what the other steps have built is used.
    let mut reference =
        step::cargo_command(&["test", "--workspace", "--quiet", "--test", "reference"]);
    reference.env("QUORATE_WRITE_DOCS", "1");
    step::run(reference)
}
