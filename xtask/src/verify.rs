//! `cargo xtask verify`: runs all checks. Each one has a name and can be run alone. Nothing is written outside of the
//! target directory.
//!
//! Fast checks come first, and the first failure ends the run. In CI, all steps run, so that one run shows all errors.
//! At the end it lists all test suites with their number of tests, and the last line is `N passed, N failed`: the tests
//! plus the other steps.
//!
//! Not here: installing tools (`test.rs`), fixing errors (`fix.rs`).

use std::{
    collections::BTreeMap,
    io::{BufRead, BufReader},
    process::{Command, ExitStatus},
    sync::mpsc::{self, RecvTimeoutError},
    thread,
    time::{Duration, Instant},
};

use anyhow::{Context, Result, bail};

use crate::{
    console, packages, peers, plugins, reuse, sdk,
    step::{self, cargo_command},
    tidy, tools,
};

/// A check.
type Step = fn(&mut Suites) -> Result<()>;

/// All steps, in their order.
const STEPS: [(&str, Step); 14] = [
    ("fmt", |_| step::run(cargo_command(&["fmt", "--all", "--check"]))),
    ("tidy", |_| tidy::run()),
    ("deny", |_| deny()),
    ("clippy", |_| {
        let clippy = ["clippy", "--locked", "--workspace", "--all-targets", "--quiet", "--", "--deny", "warnings"];
        step::run(cargo_command(&clippy))
    }),
    ("plugins", |_| plugins::verify()),
    ("tests", tests),
    ("python", |_| sdk::python::verify()),
    ("node", |_| sdk::node::verify()),
    ("console", |_| console::verify()),
    ("swift", |_| sdk::swift::verify()),
    ("packages", |_| packages::verify()),
    ("etcd", |_| peers::verify()),
    ("mutants", |_| {
        // The whole workspace is given, so that the features are the same as in `tests`, and nothing is compiled again.
        let features = "quorate-sim/mutants,quorate-recipe-sim/mutants";
        let mutants = ["test", "--locked", "--workspace", "--features", features, "--test", "mutants"];
        step::run(cargo_command(&mutants))
    }),
    ("docs", |_| {
        let mut doc = cargo_command(&["doc", "--locked", "--workspace", "--no-deps", "--quiet"]);
        doc.env("RUSTDOCFLAGS", "--deny warnings");
        step::run(doc)
    }),
];

/// Arguments of `cargo xtask verify`.
#[derive(Debug, Default, clap::Args)]
pub(crate) struct Args {
    /// Run only these steps: fmt, tidy, deny, clippy, plugins, tests, python, node, console, swift, packages, etcd,
    /// mutants, docs.
    steps: Vec<String>,
}

/// The test results of one suite.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Count {
    passed: u64,
    failed: u64,
    ignored: u64,
}

/// The results of all suites, from cargo's output.
#[derive(Debug, Default, PartialEq, Eq)]
struct Suites {
    current: Option<String>,
    counts: BTreeMap<String, Count>,
    /// The messages of failed tests. They are repeated at the end, because a long log is often cut in the middle.
    failures: Vec<String>,
    /// How many more lines belong to the last of these messages.
    failure_lines_left: usize,
}

/// Maximum number of lines that are repeated of one failure, and of all together.
const FAILURE_LINES: usize = 6;
const ALL_FAILURE_LINES: usize = 60;

impl Suites {
    /// Reads one line of the output of `cargo test`.
    fn line(&mut self, line: &str) {
        let line = line.trim();
        if line.starts_with("thread '") && line.contains(" panicked at ") {
            self.failure_lines_left = FAILURE_LINES;
        } else if line.is_empty() || line.starts_with("note: run with") {
            self.failure_lines_left = 0;
        }
        if self.failure_lines_left > 0 && self.failures.len() < ALL_FAILURE_LINES {
            self.failure_lines_left -= 1;
            self.failures.push(line.chars().take(500).collect());
        }
        if let Some(rest) = line.strip_prefix("Running ") {
            // `unittests src/lib.rs (target/debug/deps/quorate_model-0123456789abcdef)`
            let (what, file) = rest.rsplit_once(" (").unwrap_or((rest, ""));
            let binary = file.trim_end_matches(')').rsplit('/').next().unwrap_or_default();
            let binary = binary.rsplit_once('-').map_or(binary, |(name, _)| name);
            self.current = Some(format!("{binary}: {}", what.trim_start_matches("unittests ")));
        } else if let Some(name) = line.strip_prefix("Doc-tests ") {
            self.current = Some(format!("{name}: documentation"));
        } else if let Some(rest) = line.strip_prefix("test result: ") {
            let number = |word: &str| {
                let before = rest.split(word).next().filter(|before| before.len() < rest.len())?;
                before.trim().rsplit(' ').next()?.parse::<u64>().ok()
            };
            let count = self.counts.entry(self.current.clone().unwrap_or_else(|| "unnamed".into())).or_default();
            count.passed += number(" passed").unwrap_or(0);
            count.failed += number(" failed").unwrap_or(0);
            count.ignored += number(" ignored").unwrap_or(0);
        }
    }

    fn total(&self) -> Count {
        self.counts.values().fold(Count::default(), |sum, count| Count {
            passed: sum.passed + count.passed,
            failed: sum.failed + count.failed,
            ignored: sum.ignored + count.ignored,
        })
    }
}

/// Runs the steps, then prints a summary.
pub(crate) fn run(args: &Args) -> Result<()> {
    if let Some(unknown) = args.steps.iter().find(|step| !STEPS.iter().any(|(name, _)| name == step)) {
        bail!("no step `{unknown}`; there are: {}", STEPS.map(|(name, _)| name).join(", "));
    }
    reuse::set_file_times()?;
    let mut suites = Suites::default();
    let (mut passed, mut failed) = (Vec::new(), Vec::new());
    let chosen = STEPS.iter().filter(|(name, _)| args.steps.is_empty() || args.steps.iter().any(|s| s == name));
    for (name, step) in chosen {
        if !failed.is_empty() && !step::in_ci() {
            println!("== {name}: not run");
            continue;
        }
        println!("== {name}");
        let start = Instant::now();
        match step(&mut suites) {
            Ok(()) => passed.push(*name),
            Err(why) => {
                println!("{why:#}");
                failed.push(*name);
            }
        }
        let verdict = if failed.last() == Some(name) { "FAILED" } else { "ok" };
        println!("== {name}: {verdict}, {:.1} s", start.elapsed().as_secs_f64());
    }
    report(&suites, &passed, &failed)
}

fn report(suites: &Suites, passed: &[&str], failed: &[&str]) -> Result<()> {
    if !suites.counts.is_empty() {
        println!("\nsuites:");
    }
    let (empty, full): (Vec<_>, Vec<_>) = suites.counts.iter().partition(|(_, count)| **count == Count::default());
    for (name, Count { passed, failed, ignored }) in full {
        println!("  {name}: {passed} passed, {failed} failed, {ignored} ignored");
    }
    if !empty.is_empty() {
        println!("  {} suites without tests", empty.len());
    }
    if suites.total().failed > 0 {
        println!("failures:\n  {}", suites.failures.join("\n  "));
    }
    println!("steps passed: {}; failed: {}", listed(passed), listed(failed));
    let total = suites.total();
    // The step `tests` is counted by its tests. It only counts itself if it failed without a failed test.
    let good = passed.iter().filter(|name| **name != "tests").count() as u64;
    let bad = failed.iter().filter(|name| **name != "tests" || total.failed == 0).count() as u64;
    println!("{} passed, {} failed", total.passed + good, total.failed + bad);
    if failed.is_empty() { Ok(()) } else { bail!("failed: {}", failed.join(", ")) }
}

fn listed(names: &[&str]) -> String {
    if names.is_empty() { "none".into() } else { names.join(", ") }
}

/// Runs all tests, prints their output and counts the results.
fn tests(suites: &mut Suites) -> Result<()> {
    let mut command = cargo_command(&["test", "--locked", "--workspace", "--no-fail-fast"]);
    command.env("CARGO_TERM_COLOR", "never");
    let status = run_and_read(command, |line| {
        println!("{line}");
        suites.line(line);
    })?;
    if !status.success() {
        bail!("`cargo test` failed: {status}");
    }
    if suites.total().passed == 0 {
        bail!("`cargo test` ran no test");
    }
    Ok(())
}

/// How often to check whether a command has exited while it prints nothing.
const CHECK_EVERY: Duration = Duration::from_millis(200);

/// Runs a command and calls `read` with each line of its output and errors. Returns when the command has exited, even
/// if a process that it has left running still has the pipe open.
fn run_and_read(mut command: Command, mut read: impl FnMut(&str)) -> Result<ExitStatus> {
    let (reader, writer) = std::io::pipe()?;
    command.stdout(writer.try_clone()?).stderr(writer);
    let mut child = command.spawn().with_context(|| format!("cannot start `{}`", step::show(&command)))?;
    // The command has a copy of the pipe's writing end. If it weren't closed, the reader would wait forever.
    drop(command);
    let (sender, lines) = mpsc::channel();
    thread::spawn(move || {
        for line in BufReader::new(reader).split(b'\n').map_while(Result::ok) {
            if sender.send(line).is_err() {
                return;
            }
        }
    });
    let mut status = None;
    loop {
        match lines.recv_timeout(CHECK_EVERY) {
            Ok(line) => read(&String::from_utf8_lossy(&line)),
            Err(RecvTimeoutError::Disconnected) => break,
            // The reader has had time for the rest of the output since the command exited.
            Err(RecvTimeoutError::Timeout) if status.is_some() => {
                println!("a process that the tests started is still running");
                break;
            }
            Err(RecvTimeoutError::Timeout) => status = child.try_wait()?,
        }
    }
    Ok(status.map_or_else(|| child.wait(), Ok)?)
}

/// Checks licences, sources and duplicates of dependencies with `deny.toml`. Needs no network.
fn deny() -> Result<()> {
    run_deny(&["bans", "licenses", "sources"])
}

/// Compares all dependencies with the security advisories of RustSec. The database is downloaded, so this isn't one of
/// the steps.
pub(crate) fn advisories() -> Result<()> {
    tools::install_deny()?;
    run_deny(&["advisories"]).context("the advisories are at https://github.com/RustSec/advisory-db")
}

fn run_deny(checks: &[&str]) -> Result<()> {
    let Some(deny) = tools::find_deny() else {
        bail!("cargo-deny is missing; `cargo xtask test` installs it");
    };
    let mut check = Command::new(deny);
    check.args(["--workspace", "--log-level", "error", "--locked", "check"]).args(checks);
    check.current_dir(step::root());
    step::run(check)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn suites_are_named_and_counted() {
        let mut suites = Suites::default();
        let output = "   Compiling quorate-model v0.1.0\n     Running unittests src/lib.rs (target/debug/deps/quorate_model-00ff)\n\
                    running 2 tests\ntest a ... ok\n\
                    test result: ok. 2 passed; 0 failed; 1 ignored; 0 measured; 0 filtered out; finished in 0.00s\n\
                    \x20    Running tests/golden.rs (/tmp/t/debug/deps/golden-00ee)\n\
                    test result: FAILED. 3 passed; 4 failed; 0 ignored; 0 measured; 0 filtered out\n\
                    \x20  Doc-tests quorate_model\n\
                    test result: ok. 0 passed; 0 failed; 0 ignored; 0 measured; 0 filtered out; finished in 0.00s\n";
        output.lines().for_each(|line| suites.line(line));
        let counts: Vec<_> =
            suites.counts.iter().map(|(name, c)| (name.as_str(), c.passed, c.failed, c.ignored)).collect();
        assert_eq!(
            counts,
            [
                ("golden: tests/golden.rs", 3, 4, 0),
                ("quorate_model: documentation", 0, 0, 0),
                ("quorate_model: src/lib.rs", 2, 0, 1)
            ]
        );
        assert_eq!(suites.total(), Count { passed: 5, failed: 4, ignored: 1 });
    }

    #[test]
    fn the_messages_of_failed_tests_are_kept() {
        let mut suites = Suites::default();
        let output =
            "---- a stdout ----\n\nthread 'a' (7) panicked at a.rs:1:2:\nno leader\nnote: run with\n\nfailures:";
        output.lines().for_each(|line| suites.line(line));
        assert_eq!(suites.failures, ["thread 'a' (7) panicked at a.rs:1:2:", "no leader"]);
    }

    #[test]
    fn an_unknown_step_is_named() {
        let error = run(&Args { steps: vec!["test".into()] }).expect_err("no such step");
        assert_eq!(
            error.to_string(),
            "no step `test`; there are: fmt, tidy, deny, clippy, plugins, tests, python, node, console, swift, packages, \
             etcd, mutants, docs"
        );
    }

    #[test]
    fn a_process_that_is_left_running_does_not_delay_the_result() {
        let mut command = Command::new("sh");
        command.args(["-c", "sleep 600 & echo $!; exit 3"]);
        let mut lines = Vec::new();
        let status = run_and_read(command, |line| lines.push(line.to_owned())).expect("it runs");
        let killed = Command::new("kill").args(&lines).status().expect("it runs");
        assert!(killed.success(), "{lines:?} is still running");
        assert_eq!(status.code(), Some(3));
    }
}
