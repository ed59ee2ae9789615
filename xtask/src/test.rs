//! `cargo xtask test`: the test command of the README. It chooses steps of `verify`, which install
//! what they need.
//!
//! It needs a Rust toolchain with rustfmt, and with clippy for `--all` (rustup's default profile).

use anyhow::Result;

use crate::{
    console, etcd, etcd_api, interpreters, packages, plugins, sdk,
    step::Missing,
    strace, tools,
    verify::{self, PLAIN, REMAINING},
    zookeeper,
};

/// Arguments of `cargo xtask test`.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Also run the linters, and the checks that need Debian's tools or root.
    #[arg(long)]
    all: bool,
    /// Run only what --all adds.
    #[arg(long, conflicts_with = "all")]
    remaining: bool,
}

/// Runs the chosen steps.
pub(crate) fn run(args: &Args) -> Result<()> {
    if args.all {
        return verify::run_steps(&[&PLAIN[..], &REMAINING].concat());
    }
    if args.remaining {
        return verify::run_steps(&REMAINING);
    }

    println!("steps: {}; --all adds: {}", verify::names(&PLAIN), verify::names(&REMAINING));
    verify::run_steps(&PLAIN)
}

/// Installs the tools of all steps, as far as this machine can have them.
pub(crate) fn tools() -> Result<()> {
    let installers: [fn() -> Result<()>; 14] = [
        || tools::install_nextest().map(drop),
        || tools::install_deny().map(drop),
        sdk::python::install_tools,
        sdk::node::install_tools,
        || sdk::display::install_tools().map(drop),
        sdk::swift::install_tools,
        plugins::install,
        || interpreters::sources::install().map(drop),
        strace::install,
        zookeeper::install,
        console::install_tools,
        || etcd::install().map(drop),
        || etcd_api::install().map(drop),
        packages::install_tools,
    ];

    for install in installers {
        match install() {
            Err(why) if why.is::<Missing>() => println!("not installed: {why:#}"),
            result => result?,
        }
    }
    Ok(())
}
