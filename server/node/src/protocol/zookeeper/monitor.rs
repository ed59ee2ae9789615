//! Values for monitoring tools about the ZooKeeper adapter, under ZooKeeper's names.
//!
//! Each connection counts its own [`Traffic`], and the counts are added up only when a tool asks,
//! so that requests share no counter. [`ZooKeeperService::facts`] returns the values for both the
//! four-letter words (`words.rs`) and the HTTP commands (`commands.rs`). Not here: Quorate's own
//! metrics (`/metrics`), and anything about native connections except their number. Source:
//! ZooKeeper server/ServerStats.java; server/command/MonitorCommand.java.

use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicI64, AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use parking_lot::Mutex;
use quorate_model::{NodeId, SessionId};
use tokio::time::Instant;

use super::ZooKeeperService;
use crate::metrics;

/// The ZooKeeper release that this server reports, for clients that choose features by it.
pub(super) const VERSION: &str =
    concat!("3.9.3-quorate, built on quorate ", env!("CARGO_PKG_VERSION"));

/// Maximum time to wait for the state: its thread may be busy with a large batch.
pub(super) const STATE_DEADLINE: Duration = Duration::from_secs(5);

/// Maximum lag, in entries, of a follower that counts as synced.
const SYNCED_LAG: u64 = 1_000;

/// Number of replies and the time that they took, in us.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Latency {
    pub(super) count: u64,
    pub(super) total: u64,
    pub(super) min: u64,
    pub(super) max: u64,
}

impl Latency {
    /// Counts a reply.
    pub(super) fn add(&mut self, took: Duration) {
        let took = took.as_micros() as u64;
        self.min = if self.count == 0 { took } else { self.min.min(took) };
        self.max = self.max.max(took);
        self.count += 1;
        self.total += took;
    }

    /// Adds the values of another.
    pub(super) fn join(&mut self, other: Self) {
        if other.count > 0 {
            self.min = if self.count == 0 { other.min } else { self.min.min(other.min) };
        }
        self.max = self.max.max(other.max);
        self.count += other.count;
        self.total += other.total;
    }

    /// Returns minimum, mean and maximum, in ms.
    pub(super) fn ms(&self) -> (u64, f64, u64) {
        let mean = if self.count == 0 { 0.0 } else { self.total as f64 / self.count as f64 / 1e3 };
        (self.min / 1_000, (mean * 1e4).round() / 1e4, self.max / 1_000)
    }
}

/// The statistics of one connection, as of its last round.
#[derive(Debug)]
pub(super) struct ConnectionStats {
    pub(super) peer: String,
    pub(super) session: SessionId,
    pub(super) timeout_ms: u64,
    pub(super) received: AtomicU64,
    pub(super) sent: AtomicU64,
    pub(super) queued: AtomicU64,
    pub(super) last_xid: AtomicI64,
    pub(super) last_zxid: AtomicU64,
    pub(super) latency: Mutex<Latency>,
}

impl ConnectionStats {
    /// Creates the statistics of a new connection.
    pub(super) fn new(peer: String, session: SessionId, timeout_ms: u64) -> Self {
        Self {
            peer,
            session,
            timeout_ms,
            received: AtomicU64::new(0),
            sent: AtomicU64::new(0),
            queued: AtomicU64::new(0),
            last_xid: AtomicI64::new(0),
            last_zxid: AtomicU64::new(0),
            latency: Mutex::default(),
        }
    }

    fn reset(&self) {
        self.received.store(0, Relaxed);
        self.sent.store(0, Relaxed);
        *self.latency.lock() = Latency::default();
    }
}

/// Numbers of packets, and latency.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Sums {
    pub(super) received: u64,
    pub(super) sent: u64,
    pub(super) queued: u64,
    pub(super) latency: Latency,
}

impl Sums {
    fn add(&mut self, line: &ConnectionStats) {
        self.received += line.received.load(Relaxed);
        self.sent += line.sent.load(Relaxed);
        self.queued += line.queued.load(Relaxed);
        self.latency.join(*line.latency.lock());
    }
}

/// The statistics of all open connections, and the sums of the closed ones.
#[derive(Debug)]
pub(super) struct Traffic {
    since: Instant,
    next: AtomicU64,
    lines: Mutex<BTreeMap<u64, Arc<ConnectionStats>>>,
    ended: Mutex<Sums>,
}

impl Default for Traffic {
    fn default() -> Self {
        Self {
            since: Instant::now(),
            next: AtomicU64::new(0),
            lines: Mutex::default(),
            ended: Mutex::default(),
        }
    }
}

/// Keeps a connection's statistics in the list until it is dropped.
pub(super) struct Counted<'a> {
    traffic: &'a Traffic,
    number: u64,
    pub(super) line: Arc<ConnectionStats>,
}

impl Drop for Counted<'_> {
    fn drop(&mut self) {
        let mut ended = self.traffic.ended.lock();
        ended.add(&self.line);
        ended.queued = 0;
        self.traffic.lines.lock().remove(&self.number);
    }
}

impl Traffic {
    /// Adds a connection.
    pub(super) fn enter(&self, line: ConnectionStats) -> Counted<'_> {
        let number = self.next.fetch_add(1, Relaxed);
        let line = Arc::new(line);
        self.lines.lock().insert(number, line.clone());
        Counted { traffic: self, number, line }
    }

    /// Returns all open connections, in the order in which they were accepted.
    pub(super) fn lines(&self) -> Vec<Arc<ConnectionStats>> {
        self.lines.lock().values().cloned().collect()
    }

    /// Returns the sums of all connections, including closed ones.
    pub(super) fn sums(&self) -> Sums {
        let mut sums = *self.ended.lock();
        self.lines().iter().for_each(|line| sums.add(line));
        sums
    }

    /// Sets all sums to zero.
    pub(super) fn reset(&self) {
        *self.ended.lock() = Sums::default();
        self.lines().iter().for_each(|line| line.reset());
    }
}

/// The values that monitoring tools ask for.
#[derive(Clone, Debug)]
pub(super) struct Facts {
    pub(super) mode: &'static str,
    pub(super) zxid: u64,
    pub(super) znodes: usize,
    pub(super) ephemerals: usize,
    pub(super) sessions: usize,
    pub(super) data_bytes: u64,
    pub(super) watches: usize,
    /// Number of client connections of this node, including native ones.
    pub(super) connections: usize,
    pub(super) uptime: Duration,
    pub(super) traffic: Sums,
    /// Open files, and the limit.
    pub(super) files: Option<(u64, u64)>,
    /// On the leader: number of followers, of synced voters among them, and of synced non-voters
    /// among them.
    pub(super) followers: Option<(usize, usize, usize)>,
    pub(super) leader: Option<NodeId>,
}

impl ZooKeeperService {
    /// Whether requests are served: there was contact with a leader that has a quorum lately.
    pub(super) fn in_service(&self) -> bool {
        self.services.reads.reader().in_service()
    }

    /// Collects the values.
    pub(super) async fn facts(&self) -> Facts {
        let services = &self.services;
        let membership = services.handle.membership();
        // If the node is stopping, the last view is used.
        let fresh = services.reads.reader().view(Instant::now() + STATE_DEADLINE).await;
        let view =
            fresh.unwrap_or_else(|_| arc_swap::Guard::into_inner(services.handle.newest_view()));
        let stats = view.state_stats();

        let leadership = *services.handle.leadership().borrow();
        let mode = match leadership.is_leader {
            _ if membership.members.len() < 2 => "standalone",
            true => "leader",
            false
                if membership
                    .members
                    .iter()
                    .any(|seen| seen.id == services.registry.node() && !seen.voter) =>
            {
                "observer"
            }
            false => "follower",
        };

        let followers = (mode == "leader").then(|| {
            let own = services.registry.node();
            let last = services.handle.metrics().last_log;
            let others: Vec<_> = membership.members.iter().filter(|seen| seen.id != own).collect();
            let synced = |voter: bool| {
                let near = |matched: Option<u64>| {
                    matched.is_some_and(|matched| last.saturating_sub(matched) < SYNCED_LAG)
                };
                others.iter().filter(|seen| seen.voter == voter && near(seen.matched)).count()
            };
            (others.len(), synced(true), synced(false))
        });

        Facts {
            mode,
            zxid: view.zxid().0,
            znodes: stats.znodes,
            ephemerals: stats.ephemerals,
            sessions: stats.sessions,
            data_bytes: stats.data_bytes,
            watches: services.watches.lock().count(),
            connections: services.registry.count(),
            uptime: self.traffic.since.elapsed(),
            traffic: self.traffic.sums(),
            files: metrics::open_files(),
            followers,
            leader: leadership.leader,
        }
    }
}

impl Facts {
    /// Returns the names and values of `mntr`.
    pub(super) fn monitor(&self) -> Vec<(&'static str, String)> {
        let (min, mean, max) = self.traffic.latency.ms();
        let mut values = vec![
            ("zk_version", VERSION.to_owned()),
            ("zk_server_state", self.mode.to_owned()),
            ("zk_ephemerals_count", self.ephemerals.to_string()),
            ("zk_num_alive_connections", self.connections.to_string()),
            ("zk_avg_latency", mean.to_string()),
            ("zk_outstanding_requests", self.traffic.queued.to_string()),
            ("zk_znode_count", self.znodes.to_string()),
            ("zk_global_sessions", self.sessions.to_string()),
            ("zk_local_sessions", "0".to_owned()),
            ("zk_packets_sent", self.traffic.sent.to_string()),
            ("zk_packets_received", self.traffic.received.to_string()),
            ("zk_max_latency", max.to_string()),
            ("zk_min_latency", min.to_string()),
            ("zk_watch_count", self.watches.to_string()),
            ("zk_approximate_data_size", self.data_bytes.to_string()),
            ("zk_uptime", self.uptime.as_millis().to_string()),
        ];

        if let Some((open, allowed)) = self.files {
            values.push(("zk_open_file_descriptor_count", open.to_string()));
            values.push(("zk_max_file_descriptor_count", allowed.to_string()));
        }
        if let Some((others, synced, learners)) = self.followers {
            values.push(("zk_learners", others.to_string()));
            values.push(("zk_synced_followers", synced.to_string()));
            values.push(("zk_synced_non_voting_followers", learners.to_string()));
            values.push(("zk_synced_observers", learners.to_string()));
            values.push(("zk_pending_syncs", "0".to_owned()));
        }
        values
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sums_outlive_their_connections() {
        let traffic = Traffic::default();
        let first = traffic.enter(ConnectionStats::new("a:1".into(), SessionId(1), 10));
        first.line.received.store(3, Relaxed);
        first.line.queued.store(2, Relaxed);
        first.line.latency.lock().add(Duration::from_millis(4));
        assert_eq!(
            (traffic.sums().received, traffic.sums().queued, traffic.lines().len()),
            (3, 2, 1)
        );

        drop(first);
        let second = traffic.enter(ConnectionStats::new("a:2".into(), SessionId(2), 10));
        second.line.latency.lock().add(Duration::from_millis(8));
        let sums = traffic.sums();
        assert_eq!((sums.received, sums.queued, sums.latency.ms()), (3, 0, (4, 6.0, 8)));

        traffic.reset();
        assert_eq!(
            (traffic.sums().received, traffic.sums().latency.count, traffic.lines().len()),
            (0, 0, 1)
        );
    }
}
