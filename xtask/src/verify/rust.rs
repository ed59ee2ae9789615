//! The steps that run Rust's tests. All but `mutants` use the same build, and each test runs in one
//! step only.
//!
//! A test that needs more than the repository has `#[ignore]`, and fails if it is run without what
//! it needs. [`NEEDS`] says in which step it runs. Not here: time limits and tests that run alone
//! (`.config/nextest.toml`).

use std::{path::PathBuf, process::Command};

use anyhow::{Context, Result};
use serde_json::Value;

use super::{Report, run_tests};
use crate::{
    step::{self, Missing, cargo_command},
    strace, tools, zookeeper,
};

/// If this variable is set, the machine has no `../shared`, and even CI skips the tests that need
/// it.
const NO_SHARED_FILES: &str = "QUORATE_NO_SHARED_FILES";

/// What some ignored tests need.
struct Need {
    /// How the names of the tests begin.
    prefix: &'static str,
    step: &'static str,
    /// Installs it if possible. Fails with [`Missing`] if this machine can't have it.
    provide: fn() -> Result<()>,
}

const NEEDS: [Need; 6] = [
    Need { prefix: "upgrade::", step: "tests", provide: released_binaries },
    Need {
        prefix: "released::",
        step: "tests",
        provide: || shared_folder(shared().join("released")),
    },
    Need { prefix: "flagd::", step: "tests", provide: flagd_suite },
    Need { prefix: "migrate::", step: "zookeeper", provide: zookeeper::install },
    Need { prefix: "torture::", step: "disks", provide: strace::provide },
    Need { prefix: "disk_full::", step: "disks", provide: permission_to_mount },
];

/// The step `tests`: all tests that need neither root nor Debian's packages, and the examples in
/// the documentation.
pub(super) fn tests(report: &mut Report) -> Result<()> {
    let ignored = ignored_tests()?;
    let (chosen, provided) = choose("tests", &ignored, report);
    for test in ignored.iter().filter(|test| need_of(test).is_none()) {
        report.skip(test, "it has #[ignore], and no entry in xtask/src/verify/rust.rs");
    }

    let others: Vec<&str> =
        ignored.iter().map(String::as_str).filter(|test| !chosen.contains(test)).collect();
    let tested = run_nextest(&format!("not ({})", filter(&others)), report);

    let doc = cargo_command(&["test", "--locked", "--workspace", "--doc", "--no-fail-fast"]);
    let documented = run_tests("documentation", doc, report);
    tested.and(documented).and(provided)
}

/// The step `zookeeper`: the comparison with a real ZooKeeper, its real clients, and migrations
/// from it.
pub(super) fn zookeeper(report: &mut Report) -> Result<()> {
    zookeeper::install()?;
    let migrated = run_ignored("zookeeper", report);

    // Not with nextest, which would start a Java server for each test.
    let mut compare = cargo_command(&["test", "--locked", "--workspace", "--no-fail-fast"]);
    compare.args(["--test", "differential", "--test", "clients"]);
    migrated.and(run_tests("quorate-zookeeper-tests", compare, report))
}

/// The step `disks`: real nodes whose disks are slow, failing or full.
pub(super) fn disks(report: &mut Report) -> Result<()> {
    run_ignored("disks", report)
}

/// The step `mutants`: the simulators must find bugs that are built in on purpose. Their feature
/// changes the state machine, so it and all crates above it are compiled again. That is why it
/// isn't part of `tests`, which also should test a program without these bugs.
pub(super) fn mutants(report: &mut Report) -> Result<()> {
    let features = "quorate-sim/mutants,quorate-recipe-sim/mutants";
    let mutants = cargo_command(&[
        "test",
        "--locked",
        "--workspace",
        "--features",
        features,
        "--test",
        "mutants",
    ]);
    run_tests("mutants", mutants, report)
}

/// Runs the ignored tests of a step.
fn run_ignored(step: &str, report: &mut Report) -> Result<()> {
    let ignored = ignored_tests()?;
    let (chosen, provided) = choose(step, &ignored, report);
    if chosen.is_empty() {
        provided?;
        return Err(Missing::new("none of its tests can run on this machine").into());
    }
    run_nextest(&filter(&chosen), report).and(provided)
}

fn need_of(test: &str) -> Option<&'static Need> {
    NEEDS.iter().find(|need| test.starts_with(need.prefix))
}

/// Returns the ignored tests that a step can run, and reports its others as skipped. The error is
/// for after the run.
fn choose<'a>(
    step: &str,
    ignored: &'a [String],
    report: &mut Report,
) -> (Vec<&'a str>, Result<()>) {
    let mut chosen = Vec::new();
    let mut result = Ok(());
    for test in ignored {
        let Some(need) = need_of(test).filter(|need| need.step == step) else { continue };
        match (need.provide)().map_err(anyhow::Error::downcast::<Missing>) {
            Ok(()) => chosen.push(test.as_str()),
            // All needs of this step are files in `../shared`.
            Err(Ok(missing)) if step == "tests" && std::env::var_os(NO_SHARED_FILES).is_some() => {
                report.skip(test, &missing.to_string());
            }
            Err(Ok(missing)) => result = result.and(report.skip_outside_ci(test, &missing)),
            Err(Err(error)) => result = result.and(Err(error)),
        }
    }
    (chosen, result)
}

/// Returns nextest's expression for exactly these tests.
fn filter(tests: &[&str]) -> String {
    tests.iter().fold("none()".to_owned(), |filter, test| format!("{filter} | test(={test})"))
}

fn nextest(action: &str) -> Result<Command> {
    let mut nextest = step::cargo_tool(tools::install_nextest()?);
    nextest.args(["nextest", action, "--locked", "--workspace"]);
    Ok(nextest)
}

/// Builds all tests, and returns the names of those with `#[ignore]`.
fn ignored_tests() -> Result<Vec<String>> {
    let mut list = nextest("list")?;
    list.args(["--run-ignored", "only", "--message-format", "json"]);
    let listed: Value = serde_json::from_slice(&step::read(list)?)?;

    let suites =
        listed["rust-suites"].as_object().context("nextest has listed no test programs")?;
    let tests = suites.values().filter_map(|suite| suite["testcases"].as_object()).flatten();
    Ok(tests
        .filter(|(_, test)| test["filter-match"]["status"] == "matches")
        .map(|(name, _)| name.clone())
        .collect())
}

fn run_nextest(filter: &str, report: &mut Report) -> Result<()> {
    // Tests of whole nodes wait for elections and disks much of the time, so there are more of them
    // than cores.
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    let threads =
        std::env::var("NEXTEST_TEST_THREADS").unwrap_or_else(|_| (cores + cores / 2).to_string());

    let mut run = nextest("run")?;
    run.args(["--run-ignored", "all", "--test-threads", &threads, "--filterset", filter]);
    if std::env::var_os("QUORATE_TEST_LOG").is_none() {
        run.env("QUORATE_TEST_LOG", "info,openraft=warn");
    }
    run_tests("Rust", run, report)
}

/// The folder beside the checkout with files that are too large for the repository, or belong to
/// other projects.
fn shared() -> PathBuf {
    step::root().join("../shared")
}

fn shared_folder(folder: PathBuf) -> Result<()> {
    let why = || {
        Missing::new(format!(
            "{} is missing (CI accepts that with {NO_SHARED_FILES}=1)",
            folder.display()
        ))
    };
    if folder.is_dir() { Ok(()) } else { Err(why().into()) }
}

fn released_binaries() -> Result<()> {
    step::require(
        cfg!(all(target_os = "linux", target_arch = "x86_64")),
        "the released binaries need x86-64 Linux",
    )?;
    shared_folder(shared().join("released"))
}

fn flagd_suite() -> Result<()> {
    let outside =
        std::env::var_os("QUORATE_OUTSIDE").map_or_else(|| shared().join("outside"), PathBuf::from);
    shared_folder(outside.join("flagd"))
}

/// Checks that a process can mount a file system of its own, as root or in a user namespace.
fn permission_to_mount() -> Result<()> {
    let works = |flags| {
        let mounted =
            Command::new("unshare").args([flags, "mount", "-t", "tmpfs", "none", "/tmp"]).output();
        mounted.is_ok_and(|output| output.status.success())
    };
    step::require(
        works("-m") || works("-Urm"),
        "mounting a small file system needs root or user namespaces",
    )
}
