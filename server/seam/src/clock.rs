//! Time: the wall clock, and a clock that only goes forward and includes the time in suspend.
//!
//! Guarantees: `boot_ms` never goes back while the machine runs, and no change of the wall clock
//! affects it. Not here: timers and sleeping, which are tokio's, so that a simulation with a paused
//! clock controls them.

use std::fmt::Debug;
use std::time::{SystemTime, UNIX_EPOCH};

/// The server's access to the time.
pub trait Clock: Send + Sync + Debug {
    /// Returns the wall clock: ms since the Unix epoch. May jump in either direction; 0 if the
    /// clock is set before 1970.
    fn wall_ms(&self) -> u64;
    /// Returns ms since boot, including suspend (CLOCK_BOOTTIME). Never goes back; only differences
    /// are meaningful.
    fn boot_ms(&self) -> u64;
}

/// The system's clocks.
#[derive(Debug, Clone, Copy, Default)]
pub struct SystemClock;

impl Clock for SystemClock {
    fn wall_ms(&self) -> u64 {
        SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |d| d.as_millis() as u64)
    }

    fn boot_ms(&self) -> u64 {
        // On macOS the clock that includes suspend is MONOTONIC; on Linux that one stops in
        // suspend, and BOOTTIME includes it.
        #[cfg(target_os = "linux")]
        let id = rustix::time::ClockId::Boottime;
        #[cfg(not(target_os = "linux"))]
        let id = rustix::time::ClockId::Monotonic;
        let t = rustix::time::clock_gettime(id);
        t.tv_sec as u64 * 1000 + t.tv_nsec as u64 / 1_000_000
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn system_clock_moves_forward_and_is_in_this_century() {
        let clock = SystemClock;
        let start = clock.boot_ms();
        let deadline = std::time::Instant::now() + std::time::Duration::from_secs(5);
        while clock.boot_ms() <= start {
            assert!(std::time::Instant::now() < deadline, "the boot clock stands still at {start}");
            std::hint::spin_loop();
        }
        assert!(clock.wall_ms() > 1_600_000_000_000);
    }
}
