//! Runs the Go module `server/etcd-tests`: the step `etcd-api`, and the comparison of speed with
//! etcd 3.7. The genuine etcd is built from the version in its `go.mod`, into `target/tools`.
//!
//! Not here: real systems (`systems.rs`), and Debian's etcd for `quorate bench` (`etcd.rs`).

use std::{
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::Result;

use crate::{
    sdk, step,
    verify::{Report, run_tests},
};

const MODULE: &str = "server/etcd-tests";

/// Returns a `go` command for a module in the repository. It never changes `go.mod`.
pub(crate) fn go(module: &str, action: &str) -> Command {
    let mut go = Command::new("go");
    go.current_dir(step::root().join(module)).args([action, "-mod=readonly", "-buildvcs=false"]);
    go
}

/// Returns a command that runs Go's tests one package at a time, without cached results.
pub(crate) fn go_test(module: &str) -> Command {
    let mut test = go(module, "test");
    test.args(["-v", "-count=1", "-p=1", "-vet=off", "-timeout=30m"]);
    test
}

/// Builds programs of the module, and returns their folder. Go compiles only what has changed.
pub(crate) fn build(packages: &str) -> Result<PathBuf> {
    let has_go = Command::new("go").arg("version").output().is_ok_and(|go| go.status.success());
    step::require(has_go, "etcd is built with Go 1.26, which this machine doesn't have")?;

    let home = step::target().join("tools/etcd-go");
    std::fs::create_dir_all(&home)?;
    let mut build = go(MODULE, "build");
    build.arg("-o").arg(&home).arg(packages);
    step::run(build)?;
    Ok(home)
}

/// Builds the genuine etcd, and returns the program.
pub(crate) fn install() -> Result<PathBuf> {
    Ok(build("./oracle")?.join("oracle"))
}

/// Names both servers in the environment of a command. `quorate` is built unless it is given.
pub(crate) fn provide_servers(command: &mut Command, quorate: Option<&Path>) -> Result<()> {
    command.env("ETCD_ORACLE", install()?);
    let quorate = match quorate {
        Some(quorate) => std::path::absolute(quorate)?,
        None => sdk::build()?.join("quorate"),
    };
    command.env("QUORATE_BINARY", quorate);
    step::use_test_cache(command);
    Ok(())
}

/// The step `etcd-api`: the comparison with a genuine etcd, and etcd's Go client.
pub(crate) fn verify(report: &mut Report) -> Result<()> {
    let mut test = go_test(MODULE);
    test.arg("./...");
    provide_servers(&mut test, None)?;
    run_tests("etcd's API", test, report)
}

/// Measures Quorate and etcd with these flags of `server/etcd-tests/bench`, and returns the table.
pub(crate) fn compare(quorate: &Path, flags: &[String]) -> Result<String> {
    let mut bench = Command::new(build("./bench")?.join("bench"));
    bench.args(flags);
    provide_servers(&mut bench, Some(quorate))?;
    Ok(String::from_utf8(step::read(bench)?)?)
}
