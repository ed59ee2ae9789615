//! Runs a test runner, and counts the results in its output. It knows nextest, `cargo test`,
//! pytest, `go test -v` and Node's runner.
//!
//! Whether tests have failed is decided by the exit code, not by the output.

use std::{
    io::{BufRead, BufReader},
    process::{Command, ExitStatus},
    sync::mpsc::{self, RecvTimeoutError},
    thread,
    time::Duration,
};

use anyhow::{Context, Result, ensure};

use super::Report;
use crate::step;

/// Maximum number of lines of one panic in the summary.
const PANIC_LINES: usize = 6;

/// Runs tests, prints their output and counts them as `suite`, unless the runner names their
/// suites.
///
/// Errors: a test has failed, or none has run.
pub(crate) fn run_tests(suite: &str, mut command: Command, report: &mut Report) -> Result<()> {
    command.env("CARGO_TERM_COLOR", "never").env("NO_COLOR", "1").env_remove("FORCE_COLOR");
    step::use_test_cache(&mut command);
    let before = report.total();

    let mut reader = Reader::new(suite, report);
    let status = run_and_read(command, |line| {
        println!("{line}");
        reader.read(line);
    })?;

    ensure!(status.success(), "the tests of {suite} have failed: {status}");
    ensure!(report.total().passed > before.passed, "no test of {suite} has run");
    Ok(())
}

/// Reads the output of one command, line by line.
struct Reader<'a> {
    report: &'a mut Report,
    suite: String,
    /// How many more lines belong to the message of a panic.
    panic_lines_left: usize,
    /// Whether this is nextest, which also shows the output of each failed test's own runner.
    is_nextest: bool,
    /// Whether nextest has begun its summary, which repeats the failures.
    in_summary: bool,
}

impl<'a> Reader<'a> {
    fn new(suite: &str, report: &'a mut Report) -> Self {
        Self {
            report,
            suite: suite.to_owned(),
            panic_lines_left: 0,
            is_nextest: false,
            in_summary: false,
        }
    }

    fn read(&mut self, line: &str) {
        let line = line.trim();
        self.read_panic(line);

        self.is_nextest |= line.starts_with("Nextest run ID ");
        if self.is_nextest {
            self.read_nextest(line);
        } else {
            self.read_cargo(line);
            self.read_pytest(line);
            self.read_node(line);
            self.read_go(line);
        }
    }

    fn read_panic(&mut self, line: &str) {
        if line.starts_with("thread '") && line.contains(" panicked at ") {
            self.panic_lines_left = PANIC_LINES;
        } else if line.is_empty() || line.starts_with("note: run with") {
            self.panic_lines_left = 0;
        }

        if self.panic_lines_left > 0 {
            self.panic_lines_left -= 1;
            self.report.add_failure(line);
        }
    }

    /// Reads `PASS [   0.012s] ( 1/90) quorate-tree::it grants::a_test`.
    fn read_nextest(&mut self, line: &str) {
        let Some((status, rest)) = line.split_once(" [") else { return };
        self.in_summary |= status == "Summary";
        let Some(suite) = rest.rsplit(' ').nth(1).filter(|_| !self.in_summary) else { return };

        if matches!(status, "PASS" | "LEAK") {
            self.report.count(suite).passed += 1;
        } else if ["FAIL", "TIMEOUT", "ABORT", "SIG"]
            .iter()
            .any(|failure| status.starts_with(failure))
        {
            self.report.count(suite).failed += 1;
            self.report.add_failure(line);
        }
    }

    /// Reads `--- PASS: TestName/subtest (0.01s)`.
    fn read_go(&mut self, line: &str) {
        if line.starts_with("--- PASS: Test") {
            self.report.count(&self.suite).passed += 1;
        } else if line.starts_with("--- FAIL: Test") {
            self.report.count(&self.suite).failed += 1;
            self.report.add_failure(line);
        }
    }

    fn read_cargo(&mut self, line: &str) {
        if let Some(test) = line.strip_prefix("test ")
            && let Some((name, reason)) = test.split_once(" ... ignored")
        {
            self.report.skip(name.trim(), reason.strip_prefix(", ").unwrap_or("ignored"));
        } else if line.starts_with("test result: ") {
            self.add_counts(line);
        }
    }

    /// Reads `SKIPPED [1] tests/a.py:3: a reason`, and the last line:
    /// `1 failed, 7 passed in 3.10s`.
    fn read_pytest(&mut self, line: &str) {
        if let Some(rest) = line.strip_prefix("SKIPPED [")
            && let Some((count, rest)) = rest.split_once("] ")
            && let Some((place, reason)) = rest.split_once(": ")
        {
            (0..count.parse().unwrap_or(1)).for_each(|_| self.report.skip(place, reason));
        } else if line.starts_with("FAILED ") || line.starts_with("ERROR ") {
            self.report.add_failure(line);
        } else if line.starts_with(|first: char| first.is_ascii_digit()) && line.contains(" in ") {
            self.add_counts(line);
        }
    }

    /// Reads `﹣ a test (0.1ms) # a reason`, and the totals: `ℹ pass 7`.
    fn read_node(&mut self, line: &str) {
        if let Some((name, reason)) =
            line.strip_prefix("﹣ ").and_then(|test| test.rsplit_once(" # "))
        {
            self.report.skip(name, reason);
        } else if line.starts_with("✖ ") {
            self.report.add_failure(line);
        } else if let Some((word, number)) =
            line.strip_prefix("ℹ ").and_then(|total| total.split_once(' '))
        {
            let count = self.report.count(&self.suite);
            match (word, number.parse::<u64>()) {
                ("pass", Ok(number)) => count.passed += number,
                ("fail" | "cancelled", Ok(number)) => count.failed += number,
                _ => {}
            }
        }
    }

    /// Adds the numbers before the words `passed` and `failed`.
    fn add_counts(&mut self, line: &str) {
        let number_before = |word| line.split_once(word)?.0.rsplit(' ').next()?.parse::<u64>().ok();
        let count = self.report.count(&self.suite);
        count.passed += number_before(" passed").unwrap_or(0);
        count.failed += number_before(" failed").unwrap_or(0);
    }
}

/// How often to check whether a command has exited while it prints nothing.
const CHECK_EVERY: Duration = Duration::from_millis(200);

/// Runs a command and calls `read` with each line of its output and errors. Returns when the
/// command has exited, even if a process that it has left running still has the pipe open.
fn run_and_read(mut command: Command, mut read: impl FnMut(&str)) -> Result<ExitStatus> {
    let (reader, writer) = std::io::pipe()?;
    command.stdout(writer.try_clone()?).stderr(writer);
    let mut child =
        command.spawn().with_context(|| format!("cannot start `{}`", step::show(&command)))?;
    // The command has a copy of the pipe's writing end. If it weren't closed, the reader would wait
    // forever.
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

#[cfg(test)]
mod tests {
    use super::*;

    fn summary(output: &[&str]) -> String {
        let mut report = Report::default();
        let mut reader = Reader::new("suite", &mut report);
        output.iter().for_each(|line| reader.read(line));
        report.to_string()
    }

    #[test]
    fn each_test_of_nextest_is_counted_once() {
        let summary = summary(&[
            " Nextest run ID 7f with nextest profile: default",
            "        PASS [   0.012s] (1/3) quorate-tree::it grants::a",
            "        SLOW [>120.000s] (───) quorate-server::cli verbs::b",
            "     TIMEOUT [ 360.002s] (2/3) quorate-server::cli verbs::b",
            "        FAIL [   1.000s] (3/3) quorate-server::cli verbs::c",
            "    test result: FAILED. 0 passed; 1 failed; 0 ignored; 0 measured; 9 filtered out",
            "    thread 'verbs::c' (7) panicked at a.rs:1:2:",
            "    no leader",
            "    note: run with `RUST_BACKTRACE=1`",
            "     Summary [ 361.000s] 3 tests run: 1 passed, 1 failed, 1 timed out, 0 skipped",
            "        FAIL [   1.000s] (3/3) quorate-server::cli verbs::c",
        ]);

        assert!(summary.contains("quorate-server::cli (0 passed, 2 failed)"), "{summary}");
        assert!(
            summary.ends_with("panicked at a.rs:1:2:\n  no leader\n\n1 passed, 2 failed\n"),
            "{summary}"
        );
    }

    #[test]
    fn skipped_tests_of_the_other_runners_are_listed_and_counted_apart() {
        let cargo = [
            "test a ... ignored, needs b",
            "test result: FAILED. 3 passed; 4 failed; 1 ignored; 0 measured",
        ];
        let pytest = ["SKIPPED [1] a: needs b", "4 failed, 3 passed, 1 skipped in 3.10s"];
        let node = ["﹣ a # needs b", "ℹ pass 3", "ℹ fail 3", "ℹ cancelled 1", "ℹ skipped 1"];
        for output in [&cargo[..], &pytest, &node] {
            let summary = summary(output);
            assert!(
                summary.ends_with("skipped:\n  a: needs b\n\n3 passed, 4 failed, 1 skipped\n"),
                "{summary}"
            );
        }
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
