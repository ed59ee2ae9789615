//! The results of a run, and their summary. Its last line is `N passed, N failed`, with
//! `, N skipped` if there are any.
//!
//! Not here: reading the output of test runners (`output.rs`).

use std::{collections::BTreeMap, fmt, fs, path::Path};

use anyhow::{Context, Result, bail};
use serde_json::{from_str, json};

use crate::step::{self, Missing};

/// Maximum number of lines about failures in the summary.
const FAILURE_LINES_MAX: usize = 80;

/// The numbers of tests that have run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Count {
    pub(super) passed: u64,
    pub(super) failed: u64,
}

/// The results of all steps so far.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Report {
    /// By test program, or by step.
    suites: BTreeMap<String, Count>,
    /// One line for each test or step that didn't run, with the reason.
    skipped: Vec<String>,
    /// The messages of failures. They are repeated at the end, because a long log is often cut in
    /// the middle.
    failures: Vec<String>,
    /// One line for each step, with its time.
    steps: Vec<String>,
}

/// A report in its file: suites with passed and failed tests, skipped, failures, steps.
type Stored = (Vec<(String, u64, u64)>, Vec<String>, Vec<String>, Vec<String>);

impl Report {
    /// Reads the report of an earlier command. An empty file is an empty report.
    pub(super) fn read(file: &Path) -> Result<Self> {
        let text =
            fs::read_to_string(file).with_context(|| format!("can't read {}", file.display()))?;
        if text.is_empty() {
            return Ok(Self::default());
        }

        let (suites, skipped, failures, steps): Stored = from_str(&text)?;
        let suites = suites
            .into_iter()
            .map(|(name, passed, failed)| (name, Count { passed, failed }))
            .collect();
        Ok(Self { suites, skipped, failures, steps })
    }

    pub(super) fn write(&self, file: &Path) -> Result<()> {
        let suites: Vec<_> =
            self.suites.iter().map(|(name, count)| (name, count.passed, count.failed)).collect();
        Ok(fs::write(file, json!([suites, self.skipped, self.failures, self.steps]).to_string())?)
    }

    pub(super) fn count(&mut self, suite: &str) -> &mut Count {
        self.suites.entry(suite.to_owned()).or_default()
    }

    /// Notes that a test or a step didn't run.
    pub(super) fn skip(&mut self, what: &str, why: &str) {
        self.skipped.push(format!("{what}: {why}"));
    }

    /// Notes that a part of a step can't run on this machine.
    ///
    /// Errors: this is CI, which must run everything.
    pub(crate) fn skip_outside_ci(&mut self, what: &str, why: &Missing) -> Result<()> {
        if step::in_ci() {
            bail!("{what} can't run: {why}");
        }
        self.skip(what, &why.to_string());
        Ok(())
    }

    pub(super) fn add_failure(&mut self, line: &str) {
        if self.failures.len() < FAILURE_LINES_MAX {
            self.failures.push(line.chars().take(500).collect());
        }
    }

    pub(super) fn add_step(&mut self, line: String) {
        self.steps.push(line);
    }

    pub(super) fn total(&self) -> Count {
        let passed = self.suites.values().map(|count| count.passed).sum();
        let failed = self.suites.values().map(|count| count.failed).sum();
        Count { passed, failed }
    }
}

impl fmt::Display for Report {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let with_tests = self.suites.iter().filter(|(_, count)| **count != Count::default());
        let suites: Vec<String> = with_tests
            .map(|(name, count)| {
                format!("{name} ({} passed, {} failed)", count.passed, count.failed)
            })
            .collect();

        let total = self.total();
        // A test that passes may print a panic, too.
        let failures = if total.failed > 0 { &self.failures[..] } else { &[] };
        let sections = [
            ("suites", &suites[..]),
            ("steps", &self.steps),
            ("skipped", &self.skipped),
            ("failures", failures),
        ];
        for (title, lines) in sections.into_iter().filter(|(_, lines)| !lines.is_empty()) {
            writeln!(out, "\n{title}:\n  {}", lines.join("\n  "))?;
        }

        write!(out, "\n{} passed, {} failed", total.passed, total.failed)?;
        match self.skipped.len() {
            0 => writeln!(out),
            skipped => writeln!(out, ", {skipped} skipped"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_later_command_continues_the_report() {
        let file = std::env::temp_dir().join(format!("quorate-report-{}", std::process::id()));
        fs::write(&file, "").expect("writable");
        let mut report = Report::read(&file).expect("empty");
        *report.count("node") = Count { passed: 3, failed: 1 };
        report.skip("a test", "a reason");
        report.add_failure("no leader");
        report.add_step("node: FAILED, 1.0 s".into());

        report.write(&file).expect("writable");
        assert_eq!(Report::read(&file).expect("written"), report);
        fs::remove_file(file).expect("ours");
    }
}
