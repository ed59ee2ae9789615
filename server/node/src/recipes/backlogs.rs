//! [`Backlogs`]: counts what waits in the queues and at the locks of all instances, for metrics.
//!
//! It reads the recipes' znodes, so it runs no recipe, and works with all their versions. The work
//! and the size of the result are bounded. Not here: the lag of groups (`partitions.rs`).

use std::cmp::Reverse;

use quorate_tree::{View, recipe::InstanceInfo};

use super::instances_of;

/// Maximum number of queues, and of lock instances, in the result: each is a label of metrics.
const SERIES_MAX: usize = 100;

/// Maximum number of keys that are read for one recipe. Its instances have equal shares.
const KEYS_MAX: usize = 50_000;

/// Maximum number of a queue's ready items that are searched for the oldest one.
const READY_MAX: usize = 10_000;

/// Maximum number of a lock's holders that are skipped to find its waiters.
const HOLDERS_MAX: usize = 1_000_000;

/// The counts of one queue.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct QueueCount {
    /// Name of the recipe's instance.
    pub instance: String,
    /// Name of the queue.
    pub queue: String,
    /// Number of items that can be taken.
    pub ready: u64,
    /// Number of items that are being worked on.
    pub in_flight: u64,
    /// Number of dead letters.
    pub dead: u64,
    /// How long the oldest ready item has been ready, in seconds.
    pub oldest_seconds: u64,
}

/// The counts of all locks of one instance. Keys are often ids, so they aren't labels.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LockCount {
    /// Name of the recipe's instance.
    pub instance: String,
    /// Number of waiters. One that waits for several keys counts for each.
    pub waiters: u64,
    /// How long the oldest waiter has been waiting, in seconds.
    pub oldest_seconds: u64,
}

/// What waits in queues and at locks.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Backlogs {
    /// The queues with the most ready items and dead letters.
    pub queues: Vec<QueueCount>,
    /// The lock instances with the most waiters.
    pub locks: Vec<LockCount>,
    /// Whether a limit has kept something out of the counts that may be waiting.
    pub is_incomplete: bool,
}

impl Backlogs {
    /// Counts the backlogs at a time, in ms since 1970.
    pub fn count(view: &View, now_ms: u64) -> Self {
        let mut counter = Counter { view, now_ms, holders_left: HOLDERS_MAX, is_incomplete: false };
        let queues = counter.queues();
        let locks = counter.locks();
        Self { queues, locks, is_incomplete: counter.is_incomplete }
    }
}

struct Counter<'a> {
    view: &'a View,
    now_ms: u64,
    holders_left: usize,
    is_incomplete: bool,
}

impl<'a> Counter<'a> {
    fn children(&self, path: &str) -> u64 {
        self.view.peek(path).map_or(0, |stat| u64::from(stat.num_children))
    }

    fn age_seconds(&self, path: &str) -> u64 {
        self.view.peek(path).map_or(0, |stat| self.now_ms.saturating_sub(stat.ctime) / 1000)
    }

    /// Returns the names in a folder, as many as the share of one of `instances` allows.
    fn keys(&mut self, folder: &str, instances: usize) -> Vec<&'a str> {
        let share = KEYS_MAX.div_ceil(instances);
        self.is_incomplete |= self.children(folder) > share as u64;
        self.view.peek_names(folder).take(share).collect()
    }

    /// Keeps the counts with the largest backlogs.
    fn keep_largest<T>(&mut self, counts: &mut Vec<T>, backlog: impl Fn(&T) -> u64) {
        counts.sort_by_key(|count| Reverse(backlog(count)));
        self.is_incomplete |= counts.get(SERIES_MAX).is_some_and(|count| backlog(count) > 0);
        counts.truncate(SERIES_MAX);
    }

    fn queues(&mut self) -> Vec<QueueCount> {
        let instances: Vec<InstanceInfo> = instances_of(self.view, "queue").collect();
        let mut found = Vec::new();
        for instance in &instances {
            let folder = format!("{}/q", instance.facts.root);
            for queue in self.keys(&folder, instances.len()) {
                let path = format!("{folder}/{queue}");
                let count = QueueCount {
                    instance: instance.name.clone(),
                    queue: queue.into(),
                    ready: self.children(&format!("{path}/r")),
                    dead: self.children(&format!("{path}/x")),
                    ..QueueCount::default()
                };
                found.push((path, count));
            }
        }

        self.keep_largest(&mut found, |(_, count)| count.ready + count.dead);
        let complete = |(path, count): (String, QueueCount)| QueueCount {
            in_flight: self.children(&format!("{path}/f")),
            oldest_seconds: self.oldest_ready_seconds(&format!("{path}/r")),
            ..count
        };
        found.into_iter().map(complete).collect()
    }

    /// Returns the longest wait of the first item of each priority. The names of ready items are
    /// `<rank>-<id>`, and ids ascend.
    fn oldest_ready_seconds(&self, folder: &str) -> u64 {
        let mut previous_rank = None;
        let mut oldest = 0;
        for name in self.view.peek_names(folder).take(READY_MAX) {
            let rank = name.get(..3);
            if rank != previous_rank {
                previous_rank = rank;
                oldest = oldest.max(self.age_seconds(&format!("{folder}/{name}")));
            }
        }
        oldest
    }

    fn locks(&mut self) -> Vec<LockCount> {
        let instances: Vec<InstanceInfo> = instances_of(self.view, "lock").collect();
        let mut counts = Vec::new();
        for instance in &instances {
            let folder = format!("{}/k", instance.facts.root);
            let mut count = LockCount { instance: instance.name.clone(), ..LockCount::default() };
            for key in self.keys(&folder, instances.len()) {
                self.add_waiters(&format!("{folder}/{key}"), &mut count);
            }
            counts.push(count);
        }

        self.keep_largest(&mut counts, |count| count.waiters);
        counts
    }

    /// Counts the waiters of one key. Their names begin with `q`, and follow those of its holders.
    fn add_waiters(&mut self, path: &str, count: &mut LockCount) {
        for (holders, name) in (0..).zip(self.view.peek_names(path)) {
            if name.starts_with('q') {
                count.waiters += self.children(path).saturating_sub(holders);
                let age = self.age_seconds(&format!("{path}/{name}"));
                count.oldest_seconds = count.oldest_seconds.max(age);
                return;
            }
            if self.holders_left == 0 {
                self.is_incomplete = true;
                return;
            }
            self.holders_left -= 1;
        }
    }
}
