//! [`Clock`]: the time by which a client judges whether its session is still alive.
//!
//! This file uses nothing else of the crate, so that it can be compiled alone for other systems.
//! Not here: deadlines (`session.rs`).

/// A clock that never stops and never goes back, not even while the machine sleeps. Its zero is
/// arbitrary.
pub trait Clock: Send + Sync + 'static {
    /// Returns the ms since that zero.
    fn now_ms(&self) -> u64;
}

/// The machine's clock since boot; it counts the time that a laptop or phone slept.
#[derive(Clone, Copy, Debug, Default)]
pub struct BootClock;

impl Clock for BootClock {
    // On all of these systems `Instant` stands still during sleep.
    #[cfg(any(target_os = "linux", target_os = "android", target_vendor = "apple"))]
    fn now_ms(&self) -> u64 {
        // Apple's `CLOCK_MONOTONIC` counts sleep, unlike Linux's.
        #[cfg(target_vendor = "apple")]
        let clock = rustix::time::ClockId::Monotonic;
        #[cfg(not(target_vendor = "apple"))]
        let clock = rustix::time::ClockId::Boottime;

        let now = rustix::time::clock_gettime(clock);
        now.tv_sec as u64 * 1000 + now.tv_nsec as u64 / 1_000_000
    }

    #[cfg(not(any(target_os = "linux", target_os = "android", target_vendor = "apple")))]
    fn now_ms(&self) -> u64 {
        static ZERO: std::sync::OnceLock<std::time::Instant> = std::sync::OnceLock::new();
        ZERO.get_or_init(std::time::Instant::now).elapsed().as_millis() as u64
    }
}

#[cfg(all(test, any(target_os = "linux", target_os = "android")))]
mod tests {
    use std::process::Command;

    use rustix::time::{ClockId, clock_gettime};

    use super::*;

    fn boot_seconds() -> u64 {
        clock_gettime(ClockId::Boottime).tv_sec as u64
    }

    #[test]
    fn it_is_the_time_since_boot() {
        let before = boot_seconds();
        let now = BootClock.now_ms() / 1000;
        assert!(
            (before..=boot_seconds()).contains(&now),
            "{now} s, but the machine was started {before} s ago"
        );
    }

    /// The clocks of a machine that has never slept are all equal. So this repeats the test above
    /// in a time namespace, in which they differ as after a day of sleep.
    #[test]
    fn it_counts_sleep() {
        let after_sleep = || {
            let mut command = Command::new("unshare");
            command.args(["--map-root-user", "--fork", "--time", "--boottime", "86400"]);
            command
        };
        if !after_sleep().arg("true").output().is_ok_and(|output| output.status.success()) {
            return eprintln!(
                "this test doesn't run: `unshare` can't create a time namespace here"
            );
        }

        let program = std::env::current_exe().expect("this program");
        let output =
            after_sleep().arg(program).arg("it_is_the_time_since_boot").output().expect("it runs");
        let report = String::from_utf8_lossy(&output.stdout);
        assert!(output.status.success() && report.contains("1 passed"), "{report}");
    }
}
