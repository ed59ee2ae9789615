//! A clock on tokio's time, which tests can pause and advance. Its wall clock can be wrong, and its
//! rate can drift.
//!
//! Guarantees: `boot_ms` never goes back, even if the rate is changed. Not here: sleeping.

use crate::Clock;
use parking_lot::Mutex;
use tokio::time::Instant;

/// Wall time at which every simulation starts: 2026-01-01T00:00:00Z, in ms.
const START_WALL_MS: i64 = 1_767_225_600_000;

/// The clocks of one host.
#[derive(Debug)]
pub struct SimClock(Mutex<Inner>);

#[derive(Debug)]
struct Inner {
    /// Start of the current rate, and the value of the boot clock then, in ns.
    since: Instant,
    boot_ns: u128,
    drift_ppm: i64,
    skew_ms: i64,
}

impl Inner {
    fn boot_ns(&self) -> u128 {
        let passed = self.since.elapsed().as_nanos();
        self.boot_ns + passed * (1_000_000 + i128::from(self.drift_ppm)).max(0) as u128 / 1_000_000
    }
}

impl SimClock {
    /// Creates a correct clock that starts now; `boot_ms` is the uptime at the start, in ms.
    pub fn new(boot_ms: u64) -> SimClock {
        SimClock(Mutex::new(Inner {
            since: Instant::now(),
            boot_ns: u128::from(boot_ms) * 1_000_000,
            drift_ppm: 0,
            skew_ms: 0,
        }))
    }

    /// Sets the error of the wall clock, in ms; it may jump in either direction at any time. Does
    /// not change `boot_ms`.
    pub fn set_wall_skew_ms(&self, skew_ms: i64) {
        self.0.lock().skew_ms = skew_ms;
    }

    /// Sets the rate of both clocks from now on: 50_000 ppm is 5 % fast, -50_000 is 5 % slow.
    pub fn set_drift_ppm(&self, ppm: i64) {
        let mut inner = self.0.lock();
        inner.boot_ns = inner.boot_ns();
        inner.since = Instant::now();
        inner.drift_ppm = ppm;
    }
}

impl Clock for SimClock {
    fn wall_ms(&self) -> u64 {
        let skew = self.0.lock().skew_ms;
        (START_WALL_MS + self.boot_ms() as i64).saturating_add(skew).max(0) as u64
    }

    fn boot_ms(&self) -> u64 {
        (self.0.lock().boot_ns() / 1_000_000) as u64
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    #[tokio::test(start_paused = true)]
    async fn sim_clock_follows_paused_time_with_skew_and_drift() {
        let clock = SimClock::new(5_000);
        let wall = clock.wall_ms();
        tokio::time::advance(Duration::from_secs(1)).await;
        assert_eq!((clock.boot_ms(), clock.wall_ms() - wall), (6_000, 1_000));
        clock.set_wall_skew_ms(-3_600_000);
        assert_eq!((clock.boot_ms(), wall + 1_000 - clock.wall_ms()), (6_000, 3_600_000));
        clock.set_drift_ppm(50_000);
        assert_eq!(clock.boot_ms(), 6_000);
        tokio::time::advance(Duration::from_secs(100)).await;
        assert_eq!(clock.boot_ms(), 111_000);
        clock.set_drift_ppm(-50_000);
        tokio::time::advance(Duration::from_secs(100)).await;
        assert_eq!(clock.boot_ms(), 206_000);
    }
}
