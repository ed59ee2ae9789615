//! `cargo xtask verify`: runs checks by name. Each step installs what it needs into the target
//! directory.
//!
//! The steps of `cargo xtask test` come first, and the first failure ends the run. In CI, all steps
//! run, so that one run shows all errors. A step that needs something that this machine lacks is
//! skipped; in CI it fails.
//!
//! Not here: the summary (`verify/report.rs`), fixing errors (`fix.rs`).

mod output;
mod report;
mod rust;

use std::{fmt, path::PathBuf, process::Command, time::Instant};

use anyhow::{Context, Result, bail};

pub(crate) use self::{output::run_tests, report::Report};
use crate::{
    console, etcd_api, interpreters, notes, packages, peers, plugins, reuse, sdk,
    step::{self, Missing, cargo_command},
    tidy, tools,
};

/// A check and its name.
pub(crate) type Step = (&'static str, fn(&mut Report) -> Result<()>);

/// The steps of `cargo xtask test`. They need neither root nor Debian's packages, and they share
/// one build.
pub(crate) const PLAIN: [Step; 5] = [
    ("fmt", |_| step::run(cargo_command(&["fmt", "--all", "--check"]))),
    ("tidy", |_| tidy::run()),
    ("tests", rust::tests),
    ("python", sdk::python::verify),
    ("node", sdk::node::verify),
];

/// The steps that `cargo xtask test --all` adds.
pub(crate) const REMAINING: [Step; 16] = [
    ("deny", |_| deny(&["bans", "licenses", "sources"])),
    ("clippy", |_| clippy()),
    ("plugins", |_| plugins::verify()),
    ("scripts", interpreters::verify),
    ("zookeeper", rust::zookeeper),
    ("disks", rust::disks),
    ("desktop", sdk::python::verify_desktop),
    ("frameworks", sdk::frameworks::verify),
    ("console", console::verify),
    ("swift", |_| sdk::swift::verify()),
    ("notes", notes::verify),
    ("packages", packages::verify),
    ("etcd", |_| peers::verify()),
    ("etcd-api", etcd_api::verify),
    ("mutants", rust::mutants),
    ("docs", |_| docs()),
];

/// Names a file that keeps the results, so that the summary of a later command includes them.
/// `.ci/run` sets it.
const RESULTS_FILE: &str = "QUORATE_TEST_RESULTS";

/// Arguments of `cargo xtask verify`.
#[derive(Debug, Default, clap::Args)]
pub(crate) struct Args {
    /// Run only these steps: fmt, tidy, tests, python, node, deny, clippy, plugins, scripts,
    /// zookeeper, disks, desktop, frameworks, console, swift, notes, packages, etcd, etcd-api,
    /// mutants, docs.
    steps: Vec<String>,
}

/// The error after a summary with failures.
#[derive(Debug)]
pub(crate) struct StepsFailed;

impl fmt::Display for StepsFailed {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str("steps have failed")
    }
}

/// Runs the steps that were named, or all of them.
pub(crate) fn run(args: &Args) -> Result<()> {
    let mut steps = [&PLAIN[..], &REMAINING].concat();
    if let Some(unknown) =
        args.steps.iter().find(|step| !steps.iter().any(|(name, _)| name == step))
    {
        bail!("no step `{unknown}`; there are: {}", names(&steps));
    }

    steps.retain(|(name, _)| args.steps.is_empty() || args.steps.iter().any(|step| step == name));
    run_steps(&steps)
}

/// Returns the names of steps as a list.
pub(crate) fn names(steps: &[Step]) -> String {
    steps.iter().map(|(name, _)| *name).collect::<Vec<_>>().join(", ")
}

/// Runs steps, then prints a summary.
pub(crate) fn run_steps(steps: &[Step]) -> Result<()> {
    reuse::set_file_times()?;
    let file = std::env::var_os(RESULTS_FILE).map(PathBuf::from);
    let mut report = file.as_deref().map(Report::read).transpose()?.unwrap_or_default();

    let failed = run_each(steps, &mut report, step::in_ci());

    print!("{report}");
    if let Some(file) = file {
        report.write(&file)?;
    }
    if failed.is_empty() { Ok(()) } else { Err(anyhow::Error::msg(StepsFailed)) }
}

/// Runs steps and adds their results to the report. Returns the names of those that failed.
fn run_each(steps: &[Step], report: &mut Report, in_ci: bool) -> Vec<&'static str> {
    let mut failed = Vec::new();
    for &(name, check) in steps {
        if !failed.is_empty() && !in_ci {
            report.skip(&format!("the step {name}"), "an earlier step has failed");
            continue;
        }

        println!("== {name}");
        let start = Instant::now();
        let before = report.total();
        let result = check(report);

        // A step with tests is counted by them. It counts itself if it has none, or failed for
        // another reason.
        let after = report.total();
        let verdict = match result {
            Ok(()) => {
                report.count(name).passed += u64::from(after == before);
                "ok"
            }
            Err(why) if why.is::<Missing>() && !in_ci => {
                report.skip(&format!("the step {name}"), &format!("{why:#}"));
                "skipped"
            }
            Err(why) => {
                println!("{why:#}");
                report.count(name).failed += u64::from(after.failed == before.failed);
                report.add_failure(&format!("{name}: {why:#}"));
                failed.push(name);
                "FAILED"
            }
        };

        let line = format!("{name}: {verdict}, {:.1} s", start.elapsed().as_secs_f64());
        println!("== {line}");
        report.add_step(line);
    }
    failed
}

fn clippy() -> Result<()> {
    let clippy = [
        "clippy",
        "--locked",
        "--workspace",
        "--all-targets",
        "--quiet",
        "--",
        "--deny",
        "warnings",
    ];
    step::run(cargo_command(&clippy))
}

fn docs() -> Result<()> {
    let mut doc = cargo_command(&["doc", "--locked", "--workspace", "--no-deps", "--quiet"]);
    doc.env("RUSTDOCFLAGS", "--deny warnings");
    step::run(doc)
}

/// Compares all dependencies with the security advisories of RustSec. The database is downloaded,
/// so this isn't one of the steps.
pub(crate) fn advisories() -> Result<()> {
    deny(&["advisories"]).context("the advisories are at https://github.com/RustSec/advisory-db")
}

/// Checks the dependencies with `deny.toml`.
fn deny(checks: &[&str]) -> Result<()> {
    let mut check = Command::new(tools::install_deny()?);
    check.args(["--workspace", "--log-level", "error", "--locked", "check"]).args(checks);
    check.current_dir(step::root());
    step::run(check)
}

#[cfg(test)]
mod tests {
    use super::*;

    const STEPS: [Step; 4] = [
        ("good", |_| Ok(())),
        ("lacking", |_| Err(Missing::new("there is no Swift")).context("can't install")),
        ("bad", |_| bail!("a lint")),
        ("last", |_| Ok(())),
    ];

    #[test]
    fn a_step_that_did_not_run_is_not_counted_as_passed() {
        let mut report = Report::default();
        assert_eq!(run_each(&STEPS, &mut report, false), ["bad"]);

        let summary = report.to_string();
        assert!(
            summary.contains("the step lacking: can't install: there is no Swift"),
            "{summary}"
        );
        assert!(summary.ends_with("\n1 passed, 1 failed, 2 skipped\n"), "{summary}");
    }

    #[test]
    fn in_ci_all_steps_run_and_a_missing_tool_is_a_failure() {
        let mut report = Report::default();
        assert_eq!(run_each(&STEPS, &mut report, true), ["lacking", "bad"]);
        assert!(report.to_string().ends_with("\n2 passed, 2 failed\n"), "{report}");
    }

    #[test]
    fn an_unknown_step_is_named() {
        let error = run(&Args { steps: vec!["test".into()] }).expect_err("no such step");
        assert_eq!(
            error.to_string(),
            "no step `test`; there are: fmt, tidy, tests, python, node, deny, clippy, plugins, scripts, zookeeper, disks, \
             desktop, frameworks, console, swift, notes, packages, etcd, etcd-api, mutants, docs"
        );
    }
}
