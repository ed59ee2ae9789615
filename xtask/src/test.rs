//! `cargo xtask test`: the test command of the README. Installs everything that a fresh machine needs, then runs
//! `verify`.
//!
//! It needs a Rust toolchain with rustfmt and clippy (rustup's default profile). CI runs only this command.

use anyhow::Result;

use crate::{console, etcd, packages, plugins, sdk, step, strace, tools, verify, zookeeper};

/// Installs the tools, then runs every step of `verify`.
pub(crate) fn run() -> Result<()> {
    tools()?;
    verify::run(&verify::Args::default())
}

/// Installs the tools that the steps need.
pub(crate) fn tools() -> Result<()> {
    tools::install_deny()?;
    plugins::install()?;
    strace::install()?;
    zookeeper::install()?;
    sdk::install_tools()?;
    console::install_tools()?;
    if step::has("apt-get") {
        etcd::install()?;
    }
    packages::install_tools()
}
