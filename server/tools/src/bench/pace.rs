//! [`Pace`]: the schedule of one client under `--rate`.
//!
//! An operation that starts late, because the one before it was slow, counts from the time at which
//! it was due. Otherwise a stall of a second would show in a single sample.

use std::time::{Duration, Instant};

use tokio::time::sleep_until;

use super::Args;

/// When the operations of one client are due.
pub(super) struct Pace {
    interval: Duration,
    /// The clients start one after another within the first interval.
    offset: Duration,
    next: Option<Instant>,
}

impl Pace {
    /// Returns the schedule of a client; `None` if the load runs as fast as it can.
    pub(super) fn of(args: &Args, client: usize) -> Option<Self> {
        let spacing = Duration::from_secs(1) / args.rate?;
        Some(Self { interval: spacing * args.clients, offset: spacing * client as u32, next: None })
    }

    /// Waits until the next operation is due. Returns the time from which its latency counts.
    pub(super) async fn wait(&mut self) -> Instant {
        let now = Instant::now();
        let due = self.advance(now);
        if due <= now {
            return due;
        }

        // A timer is late by up to a millisecond, which is not the cluster's latency.
        sleep_until(due.into()).await;
        Instant::now()
    }

    fn advance(&mut self, now: Instant) -> Instant {
        let due = self.next.unwrap_or(now + self.offset);
        self.next = Some(due + self.interval);
        due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stall_does_not_move_the_schedule() {
        let ms = Duration::from_millis;
        let start = Instant::now();
        let mut pace = Pace { interval: ms(10), offset: ms(3), next: None };

        let due = [0, 4, 500, 501].map(|now| pace.advance(start + ms(now)) - start);
        assert_eq!(due, [3, 13, 23, 33].map(ms));
    }
}
