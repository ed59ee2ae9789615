//! What all tests of the server share: one deadline, and the functions that wait for a condition.
//!
//! Not here: ports, which come from `quorate_seam::free_ports`; starting nodes (`LocalCluster`,
//! `cli/dev`, `cli/serve`).

#![allow(dead_code, reason = "each test program uses its part")]

pub(crate) mod raw;

use std::{
    fmt::Debug,
    time::{Duration, Instant},
};

/// The deadline of every wait. It is longer than anything takes on a busy machine, so reaching it
/// is a failure.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(120);

/// The pause between two attempts.
const PAUSE: Duration = Duration::from_millis(10);

/// Repeats an attempt until it succeeds, and returns its result. At the deadline, panics with the
/// last error.
pub(crate) async fn eventually<T, E: Debug, F: Future<Output = Result<T, E>>>(
    what: &str,
    mut attempt: impl FnMut() -> F,
) -> T {
    let deadline = Instant::now() + TIMEOUT;
    loop {
        match attempt().await {
            Ok(done) => return done,
            Err(error) => assert!(Instant::now() < deadline, "not in time: {what}: {error:?}"),
        }
        tokio::time::sleep(PAUSE).await;
    }
}

/// Waits until a condition is true.
pub(crate) async fn until(what: &str, mut condition: impl AsyncFnMut() -> bool) {
    let deadline = Instant::now() + TIMEOUT;
    while !condition().await {
        assert!(Instant::now() < deadline, "not in time: {what}");
        tokio::time::sleep(PAUSE).await;
    }
}

/// Like [`until`], for tests that aren't async.
#[track_caller]
pub(crate) fn wait(what: &str, mut condition: impl FnMut() -> bool) {
    let deadline = Instant::now() + TIMEOUT;
    while !condition() {
        assert!(Instant::now() < deadline, "not in time: {what}");
        std::thread::sleep(PAUSE);
    }
}

/// Prints the last lines of a node's log. The test runner shows them if the test fails.
pub(crate) fn print_log(node: &str, log: &str) {
    const LINES: usize = 60;

    let lines: Vec<&str> = log.lines().collect();
    eprintln!(
        "---- the end of the log of {node} ----\n{}",
        lines[lines.len().saturating_sub(LINES)..].join("\n")
    );
}
