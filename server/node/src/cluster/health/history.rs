//! [`History`]: a few numbers of this node during the last hour, for the charts of the web console.
//!
//! It is only in memory, and has the same facts as the metrics, which need no permission. Not here:
//! longer times, which are for Prometheus.

use std::{
    collections::{HashMap, VecDeque},
    sync::{Arc, Weak, atomic::Ordering},
    time::Duration,
};

use parking_lot::Mutex;
use quorate_common::counters::BUCKETS;
use serde_json::{Value, json};
use tokio::time::{Instant, MissedTickBehavior};

use crate::{
    metrics,
    node::NodeContext,
    recipes::{backlogs::Backlogs, partitions},
};

/// Time between two samples.
const EVERY: Duration = Duration::from_secs(10);

/// Number of samples in an hour.
const SAMPLES_MAX: usize = 360;

/// The names of the series. Those that end with `_per_second` are rates of counters.
const SERIES: [&str; 15] = [
    "requests_per_second",
    "writes_per_second",
    "events_per_second",
    "cpu_seconds_per_second",
    "sync_ms",
    "follower_lag",
    "sessions",
    "watches",
    "znodes",
    "data_bytes",
    "stored_bytes",
    "memory_bytes",
    "ready_items",
    "lock_waiters",
    "partition_lag",
];

/// The position of `sync_ms` in [`SERIES`]. All before it are rates.
const SYNC_MS: usize = 4;

/// The names of an instance and of one of its queues. Samples share them.
type QueueName = Arc<(String, String)>;

/// What the node has counted at one time.
#[derive(Clone, Default)]
struct Reading {
    wall_ms: u64,
    boot_ms: u64,
    /// In the order of [`SERIES`], with the totals of counters instead of rates.
    values: [f64; SERIES.len()],
    /// The syncs of the log since the start, by their duration.
    syncs: [u64; BUCKETS],
    backlogs: Backlogs,
}

struct Sample {
    wall_ms: u64,
    values: [f64; SERIES.len()],
    /// The queues that have ready items: their number, and the age of the oldest in seconds.
    queues: Vec<(QueueName, u32, u32)>,
    /// Whether `queues` has all such queues.
    has_all_queues: bool,
}

/// The samples of the last hour, oldest first.
#[derive(Default)]
pub(crate) struct History(Mutex<VecDeque<Sample>>);

impl History {
    /// Returns the times in ms since 1970, and each series with a value for each time.
    pub(crate) fn to_json(&self) -> Value {
        let samples = self.0.lock();
        let series = SERIES.iter().enumerate().map(|(at, name)| {
            let rounded = |sample: &Sample| (sample.values[at] * 1_000.0).round() / 1_000.0;
            ((*name).to_owned(), samples.iter().map(rounded).collect::<Value>())
        });
        json!({"times_ms": times(&samples), "series": series.collect::<Value>()})
    }

    /// Returns the same for one queue. A value is null if the queue wasn't among those that were
    /// counted.
    pub(crate) fn queue_to_json(&self, instance: &str, queue: &str) -> Value {
        let samples = self.0.lock();
        let counts = |sample: &Sample| {
            let found =
                sample.queues.iter().find(|(name, ..)| name.0 == instance && name.1 == queue);
            let found = found.map(|(_, ready, oldest)| (*ready, *oldest));
            found.or(sample.has_all_queues.then_some((0, 0))).unzip()
        };

        let (ready, oldest): (Vec<Option<u32>>, Vec<Option<u32>>) =
            samples.iter().map(counts).unzip();
        let series = json!({"ready_items": ready, "oldest_seconds": oldest});
        json!({"times_ms": times(&samples), "series": series})
    }

    fn add(&self, before: &Reading, now: &Reading) {
        let seconds = now.boot_ms.saturating_sub(before.boot_ms).max(1) as f64 / 1_000.0;
        let mut values = now.values;
        for (value, before) in values.iter_mut().zip(before.values).take(SYNC_MS) {
            *value = (*value - before).max(0.0) / seconds;
        }
        values[SYNC_MS] = slow_sync_ms(&before.syncs, &now.syncs);

        let mut samples = self.0.lock();
        let known: HashMap<&(String, String), &QueueName> = samples
            .back()
            .into_iter()
            .flat_map(|sample| sample.queues.iter().map(|(name, ..)| (&**name, name)))
            .collect();
        let small = |number: u64| u32::try_from(number).unwrap_or(u32::MAX);
        let queues = now.backlogs.queues.iter().filter(|count| count.ready > 0).map(|count| {
            let name = (count.instance.clone(), count.queue.clone());
            let shared = known.get(&name).map(|name| Arc::clone(name));
            (shared.unwrap_or_else(|| name.into()), small(count.ready), small(count.oldest_seconds))
        });
        let queues = queues.collect();

        if samples.len() == SAMPLES_MAX {
            samples.pop_front();
        }
        let has_all_queues = !now.backlogs.is_incomplete;
        samples.push_back(Sample { wall_ms: now.wall_ms, values, queues, has_all_queues });
    }
}

fn times(samples: &VecDeque<Sample>) -> Vec<u64> {
    samples.iter().map(|sample| sample.wall_ms).collect()
}

/// Returns the time that 99 % of the syncs between two readings were below, in ms.
fn slow_sync_ms(before: &[u64; BUCKETS], now: &[u64; BUCKETS]) -> f64 {
    let counts = now.iter().zip(before).map(|(now, before)| now.saturating_sub(*before));
    let all: u64 = counts.clone().sum();

    let mut counted = 0;
    for (bucket, count) in counts.enumerate() {
        counted += count;
        if count > 0 && counted * 100 >= all * 99 {
            return (1_u64 << bucket) as f64 / 1_000.0;
        }
    }
    0.0
}

/// Adds samples as long as the node exists.
pub(crate) async fn run(context: Weak<NodeContext>, history: Arc<History>) {
    let mut tick = tokio::time::interval(EVERY);
    tick.set_missed_tick_behavior(MissedTickBehavior::Delay);

    let mut last: Option<Reading> = None;
    loop {
        tick.tick().await;
        let Some(context) = context.upgrade() else { return };
        let Some(now) = read(&context).await else {
            // So the first samples follow soon after the node has become active.
            tick.reset_after(Duration::from_secs(1));
            continue;
        };

        // The first sample has no rates yet, but an empty chart would show even less.
        history.add(last.as_ref().unwrap_or(&now), &now);
        last = Some(now);
    }
}

/// Returns `None` while the node has no state.
async fn read(context: &NodeContext) -> Option<Reading> {
    let active = context.active()?;
    let view = active.reader.view(Instant::now() + EVERY).await.ok()?;
    let state = view.state_stats();
    let raft = active.handle.metrics();
    let meters = context.meters();
    let wall_ms = context.seams().clock.wall_ms();
    let boot_ms = context.seams().clock.boot_ms();

    let requests: u64 = meters.requests().iter().map(|(.., count)| count).sum();
    let members = active.handle.membership().members;
    let slowest = members.iter().filter_map(|member| member.matched).min();
    let watches: u64 = active.watches.lock().by_kind().iter().map(|(_, count)| count).sum();
    let snapshots: u64 = active.handle.snapshots().iter().map(|stored| stored.length()).sum();
    drop(active);

    // With many keys this takes some ms, which clients would notice on the network's thread.
    let count = move || (Backlogs::count(&view, wall_ms), partitions::groups(&view));
    let (backlogs, groups) = context.seams().lanes.blocking(count).await;

    let values = [
        requests as f64,
        raft.applied as f64,
        meters.events.load(Ordering::Relaxed) as f64,
        metrics::cpu_seconds().unwrap_or_default(),
        0.0,
        slowest.map_or(0, |matched| raft.last_log.saturating_sub(matched)) as f64,
        state.sessions as f64,
        watches as f64,
        state.znodes as f64,
        state.data_bytes as f64,
        (raft.log.segments * context.options().log_segment_bytes + snapshots) as f64,
        metrics::resident_bytes().unwrap_or_default() as f64,
        backlogs.queues.iter().map(|count| count.ready as f64).sum(),
        backlogs.locks.iter().map(|count| count.waiters as f64).sum(),
        groups.iter().map(|count| count.lag as f64).sum(),
    ];
    Some(Reading { wall_ms, boot_ms, values, syncs: raft.log.sync_us_below, backlogs })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::recipes::backlogs::QueueCount;

    /// Returns the reading of a node that gets 5 requests a second, and syncs within 4 ms.
    fn reading(seconds: u64, ready: u64) -> Reading {
        let mut reading = Reading { boot_ms: seconds * 1_000, ..Reading::default() };
        reading.wall_ms = reading.boot_ms;
        reading.values[0] = 5.0 * seconds as f64;
        reading.syncs[12] = seconds;

        let queue =
            QueueCount { instance: "queue".into(), queue: "jobs".into(), ..QueueCount::default() };
        reading.backlogs.queues.push(QueueCount { ready, oldest_seconds: seconds, ..queue });
        reading
    }

    #[test]
    fn an_hour_is_kept_with_rates_instead_of_totals() {
        let history = History::default();
        for step in 0..400 {
            history.add(&reading(step * 10, 0), &reading(step * 10 + 10, 0));
        }

        let json = history.to_json();
        assert_eq!(json["times_ms"].as_array().map(Vec::len), Some(SAMPLES_MAX));
        assert_eq!(json["times_ms"][0], 410_000);
        assert_eq!(json["series"]["requests_per_second"][7], 5.0);
        assert_eq!(json["series"]["sync_ms"][7], 4.096);
    }

    #[test]
    fn a_queue_that_was_not_counted_has_no_value() {
        let history = History::default();
        let mut incomplete = reading(30, 0);
        incomplete.backlogs.is_incomplete = true;
        for now in [reading(10, 7), reading(20, 0), incomplete] {
            history.add(&reading(0, 0), &now);
        }

        let expected = json!({"ready_items": [7, 0, null], "oldest_seconds": [10, 0, null]});
        assert_eq!(history.queue_to_json("queue", "jobs")["series"], expected);
    }
}
