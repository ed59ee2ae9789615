//! Every metric: its name with the unit, its help text and its value. docs/reference/http.md lists
//! them.
//!
//! Values are collected when `/metrics` is read: from the state of the node ([`Numbers`]) and from
//! its counters and histograms (`server/common/src/counters.rs`). A node that belongs to no cluster
//! yet reports only its process. Labels have a bounded number of values. Not here: how anything is
//! measured.

use std::{
    fmt,
    sync::{Arc, atomic::Ordering::Relaxed},
};

use prometheus_client::{
    collector::Collector,
    encoding::{DescriptorEncoder, EncodeMetric, MetricEncoder, NoLabelSet, text},
    metrics::{MetricType, counter::ConstCounter, gauge::ConstGauge, info::Info},
    registry::{Registry, Unit},
};
use quorate_common::counters::{BUCKETS, Distribution, Meters};

use super::{FailingRecipe, Numbers, cpu_seconds, resident_bytes};
use crate::recipes::{
    backlogs::{Backlogs, LockCount, QueueCount},
    partitions::GroupCount,
};

/// A metric of each group: its name, its help text and how to read its value.
type GroupGauge = (&'static str, &'static str, fn(&GroupCount) -> u64);

const GROUP_GAUGES: [GroupGauge; 7] = [
    ("part_members", "Connected members of a group that shares partitions", |group| group.members),
    (
        "part_members_away",
        "Disconnected members of a group that may come back within their grace period",
        |group| group.members_away,
    ),
    ("part_partitions", "Partitions of a group", |group| group.partitions),
    (
        "part_unowned_partitions",
        "Partitions without an owner; alert if this stays above 0",
        |group| group.unowned,
    ),
    ("part_moving_partitions", "Partitions that are still being moved to other members", |group| {
        group.moving
    }),
    (
        "part_plan_failing",
        "On the leader: 1 while plans for a group fail, and its status has the reason",
        |group| u64::from(group.is_plan_failing),
    ),
    ("part_lag", "Reported ends minus committed offsets, summed over a group", |group| group.lag),
];

/// A metric of queues or locks: its name, its help text, its unit and how to read its value.
type BacklogGauge<T> = (&'static str, &'static str, Option<Unit>, fn(&T) -> u64);

const QUEUE_GAUGES: [BacklogGauge<QueueCount>; 4] = [
    ("queue_ready_items", "Items of a queue that can be taken", None, |queue| queue.ready),
    ("queue_in_flight_items", "Items that are being worked on", None, |queue| queue.in_flight),
    ("queue_dead_letters", "Items of a queue that have failed too often", None, |queue| queue.dead),
    (
        "queue_oldest_ready",
        "How long the oldest ready item of a queue has been ready; 0 without one",
        Some(Unit::Seconds),
        |queue| queue.oldest_seconds,
    ),
];

const LOCK_GAUGES: [BacklogGauge<LockCount>; 2] = [
    ("lock_waiters", "Waiters at all locks of a recipe instance", None, |locks| locks.waiters),
    (
        "lock_oldest_waiter",
        "How long the oldest waiter at a lock has been waiting; 0 without one",
        Some(Unit::Seconds),
        |locks| locks.oldest_seconds,
    ),
];

/// The metrics in OpenMetrics format. Without `numbers`, for a node that belongs to no cluster yet,
/// only those of the process.
pub fn encode(numbers: Option<Numbers>, meters: Arc<Meters>) -> String {
    let mut registry = Registry::with_prefix("quorate");
    registry.register(
        "build",
        "Version of the server",
        Info::new([("version", env!("CARGO_PKG_VERSION"))]),
    );
    registry.register_collector(Box::new(NodeMetrics(numbers, meters)));
    let mut text = String::new();
    text::encode(&mut text, &registry).expect("writing into memory cannot fail");
    text
}

/// Converts OpenMetrics to Prometheus' older text format, in which the type of a counter belongs to
/// its full name, and an info is a gauge.
pub fn to_text_format(open: &str) -> String {
    let kind = |name: &str| {
        let line = open
            .lines()
            .find_map(|line| line.strip_prefix("# TYPE ")?.strip_prefix(name)?.strip_prefix(' '));
        line.unwrap_or_default()
    };

    let mut text = String::with_capacity(open.len());
    for line in open.lines() {
        let comment = line.strip_prefix("# ").and_then(|rest| rest.split_once(' '));
        let about = comment.map(|(what, rest)| (what, rest.split_once(' ').unwrap_or((rest, ""))));
        match about {
            // `# EOF` has no second word.
            None if line.starts_with('#') => {}
            None => text += &format!("{line}\n"),
            Some(("UNIT", _)) => {}
            Some((what, (name, rest))) => {
                let (ending, rest) = match (kind(name), what) {
                    ("counter", _) => ("_total", rest),
                    ("info", "TYPE") => ("_info", "gauge"),
                    ("info", _) => ("_info", rest),
                    ("unknown", "TYPE") => ("", "untyped"),
                    _ => ("", rest),
                };
                text += &format!("# {what} {name}{ending} {rest}\n");
            }
        }
    }
    text
}

#[derive(Debug)]
struct NodeMetrics(Option<Numbers>, Arc<Meters>);

/// One histogram as the encoder needs it: upper bounds in seconds or bytes, each with the count
/// since the bound before.
pub(super) struct HistogramValues {
    sum: f64,
    count: u64,
    buckets: Vec<(f64, u64)>,
}

impl HistogramValues {
    /// `scale`: the value of one unit of the distribution. Buckets with bounds below 2^`first`
    /// units are merged into one.
    fn new(read: &Distribution, scale: f64, first: usize) -> Self {
        let (lowest, rest) = read.buckets.split_at(first + 1);
        let mut buckets = vec![((1_u64 << first) as f64 * scale, lowest.iter().sum())];
        for (at, &count) in rest.iter().enumerate() {
            let power = first + 1 + at;
            let bound =
                if power + 1 == BUCKETS { f64::INFINITY } else { (1_u64 << power) as f64 * scale };
            buckets.push((bound, count));
        }
        Self { sum: read.sum as f64 * scale, count: read.count(), buckets }
    }

    /// A histogram in seconds of a distribution in microseconds. Everything below 16 us is in the
    /// first bucket.
    pub(super) fn seconds(read: &Distribution) -> Self {
        Self::new(read, 1e-6, 4)
    }

    pub(super) fn encode(&self, mut out: MetricEncoder<'_>) -> fmt::Result {
        out.encode_histogram::<NoLabelSet>(self.sum, self.count, &self.buckets, None)
    }
}

impl Collector for NodeMetrics {
    fn encode(&self, mut out: DescriptorEncoder<'_>) -> Result<(), fmt::Error> {
        let NodeMetrics(numbers, meters) = self;
        encode_process(&mut out)?;
        let Some(now) = numbers else { return Ok(()) };

        encode_raft(&mut out, now)?;
        encode_state(&mut out, now)?;
        encode_peers(&mut out, now)?;
        encode_watches(&mut out, now)?;
        encode_certificates(&mut out, now)?;
        encode_failing_recipes(&mut out, &now.failing_recipes)?;
        encode_groups(&mut out, now)?;
        encode_backlogs(&mut out, &now.backlogs)?;
        super::keys::encode(&mut out, &now.keys)?;
        encode_counters(&mut out, now, meters)?;
        encode_histograms(&mut out, now, meters)?;
        encode_requests(&mut out, meters)
    }
}

pub(super) fn encode_gauge(
    out: &mut DescriptorEncoder<'_>,
    name: &str,
    help: &str,
    unit: Option<&Unit>,
    value: u64,
) -> fmt::Result {
    let value = ConstGauge::new(i64::try_from(value).unwrap_or(i64::MAX));
    value.encode(out.encode_descriptor(name, help, unit, MetricType::Gauge)?)
}

/// Encodes the metrics that a node without a cluster has, too.
fn encode_process(out: &mut DescriptorEncoder<'_>) -> fmt::Result {
    encode_gauge(out, "up", "1 while the process is running", None, 1)?;
    if let Some(bytes) = resident_bytes() {
        encode_gauge(
            out,
            "process_resident_memory",
            "Resident memory of the process",
            Some(&Unit::Bytes),
            bytes,
        )?;
    }

    if let Some(seconds) = cpu_seconds() {
        let value = ConstCounter::new(seconds);
        let name = "process_cpu";
        let help = "CPU time of the process";
        value.encode(out.encode_descriptor(
            name,
            help,
            Some(&Unit::Seconds),
            MetricType::Counter,
        )?)?;
    }
    Ok(())
}

/// Encodes the leader, and the progress of log and snapshots.
fn encode_raft(out: &mut DescriptorEncoder<'_>, now: &Numbers) -> fmt::Result {
    let mut gauge = |name, help, unit, value| encode_gauge(out, name, help, unit, value);

    gauge(
        "raft_has_leader",
        "1 if this node knows a leader and can serve requests; alert on 0",
        None,
        now.has_leader.into(),
    )?;
    gauge("raft_is_leader", "1 if this node is the leader", None, now.is_leader.into())?;
    gauge("raft_term", "Current Raft term", None, now.term)?;

    gauge("raft_last_index", "Index of the last log entry on this node", None, now.last_index)?;
    gauge(
        "raft_commit_index",
        "Index of the last log entry that this node knows to be committed",
        None,
        now.commit_index,
    )?;
    gauge(
        "raft_applied_index",
        "Index of the last log entry that this node has applied",
        None,
        now.applied_index,
    )?;
    gauge(
        "raft_proposals_pending",
        "Log entries that are not known to be committed yet",
        None,
        now.last_index.saturating_sub(now.commit_index),
    )?;
    gauge(
        "raft_snapshot_index",
        "Index of the last log entry in the newest snapshot",
        None,
        now.snapshot_index,
    )?;
    if let Some(seconds) = now.snapshot_age_seconds {
        gauge(
            "snapshot_age",
            "Age of the newest snapshot. A cluster without writes writes none",
            Some(&Unit::Seconds),
            seconds,
        )?;
    }
    gauge("raft_log_memory", "Memory for log entries", Some(&Unit::Bytes), now.log_bytes)?;
    Ok(())
}

/// Encodes the size of the state, the clients, and the disk.
fn encode_state(out: &mut DescriptorEncoder<'_>, now: &Numbers) -> fmt::Result {
    let mut gauge = |name, help, unit, value| encode_gauge(out, name, help, unit, value);

    gauge("zxid", "zxid of the last change that this node has applied", None, now.zxid)?;
    gauge("znodes", "Number of znodes", None, now.znodes)?;
    gauge("data", "Size of the data of all znodes", Some(&Unit::Bytes), now.data_bytes)?;
    gauge(
        "digest_split",
        "1 while writes are stopped because the nodes' data differ; alert on 1",
        None,
        now.digest_split.into(),
    )?;

    gauge("sessions", "Open sessions in the cluster", None, now.sessions)?;
    gauge(
        "sessions_attached",
        "Sessions whose clients are connected to this node",
        None,
        now.attached,
    )?;
    gauge(
        "requests_inflight",
        "Requests that this node has accepted and not yet answered",
        None,
        now.inflight,
    )?;
    gauge(
        "watch_slow_consumers",
        "Connections that read their watch events too slowly; their events are held back",
        None,
        now.slow_readers,
    )?;
    gauge(
        "db_size",
        "Size of the log and the snapshots on disk",
        Some(&Unit::Bytes),
        now.stored_bytes,
    )?;
    gauge("ephemerals", "Number of ephemeral znodes", None, now.ephemerals)?;
    gauge("connections", "Client connections to this node", None, now.connections)?;
    gauge(
        "disk_low",
        "1 if the disk of this node is nearly full; alert on 1",
        None,
        now.disk_low.into(),
    )?;
    if let Some(bytes) = now.disk_free_bytes {
        gauge(
            "disk_free",
            "Free space of the file system with the data directory",
            Some(&Unit::Bytes),
            bytes,
        )?;
    }
    Ok(())
}

/// Encodes what this node knows about the other members.
fn encode_peers(out: &mut DescriptorEncoder<'_>, now: &Numbers) -> fmt::Result {
    let margin = ConstGauge::new(now.fault_margin);
    let name = "raft_fault_margin";
    let help = "Voters that may fail before writes stop, by who answered in the last second; \
        negative: writes have stopped. Alert on 0 or less in a cluster of three or more";
    margin.encode(out.encode_descriptor(name, help, None, MetricType::Gauge)?)?;

    if !now.peers.is_empty() {
        let name = "raft_peer_rtt";
        let help = "Time that each other member took for its last answer";
        let mut family =
            out.encode_descriptor(name, help, Some(&Unit::Seconds), MetricType::Gauge)?;
        for (peer, seconds) in &now.peers {
            ConstGauge::new(*seconds)
                .encode(family.encode_family(&[("peer", peer.to_string())])?)?;
        }
    }

    if !now.lag.is_empty() {
        let mut family = out.encode_descriptor(
            "raft_follower_lag_entries",
            "On the leader: log entries that each follower still lacks",
            None,
            MetricType::Gauge,
        )?;
        for (peer, entries) in &now.lag {
            let value = ConstGauge::new(i64::try_from(*entries).unwrap_or(i64::MAX));
            value.encode(family.encode_family(&[("peer", peer.to_string())])?)?;
        }
    }
    Ok(())
}

/// Encodes the number of watches by kind.
fn encode_watches(out: &mut DescriptorEncoder<'_>, now: &Numbers) -> fmt::Result {
    let mut family = out.encode_descriptor(
        "watches",
        "Watches of clients of this node; those of kind `behind` wait for a slow client",
        None,
        MetricType::Gauge,
    )?;
    for (kind, count) in &now.watches {
        let value = ConstGauge::new(i64::try_from(*count).unwrap_or(i64::MAX));
        value.encode(family.encode_family(&[("kind", *kind)])?)?;
    }
    Ok(())
}

/// Encodes when the certificate of each listener expires.
fn encode_certificates(out: &mut DescriptorEncoder<'_>, now: &Numbers) -> fmt::Result {
    if !now.certificates.is_empty() {
        let mut family = out.encode_descriptor(
            "cert_expiry_timestamp",
            "When this node's certificates expire, in seconds since 1970",
            Some(&Unit::Seconds),
            MetricType::Gauge,
        )?;
        for (listener, expires) in &now.certificates {
            // `door` is the label's name in 0.1.0; queries of that time still use it.
            let labels = [("door", *listener), ("listener", *listener)];
            ConstGauge::new(*expires).encode(family.encode_family(&labels)?)?;
        }
    }
    Ok(())
}

/// Encodes the gauges of each group that shares partitions.
fn encode_groups(out: &mut DescriptorEncoder<'_>, now: &Numbers) -> fmt::Result {
    for (name, help, value) in GROUP_GAUGES.iter().filter(|_| !now.groups.is_empty()) {
        let mut family = out.encode_descriptor(name, help, None, MetricType::Gauge)?;
        for group in &now.groups {
            let gauge = ConstGauge::new(i64::try_from(value(group)).unwrap_or(i64::MAX));
            let labels = [("instance", group.instance.as_str()), ("group", group.group.as_str())];
            gauge.encode(family.encode_family(&labels)?)?;
        }
    }
    Ok(())
}

/// Encodes the gauges of queues and locks.
fn encode_backlogs(out: &mut DescriptorEncoder<'_>, backlogs: &Backlogs) -> fmt::Result {
    let Backlogs { queues, locks, is_incomplete } = backlogs;
    let gauge = |value: u64| ConstGauge::new(i64::try_from(value).unwrap_or(i64::MAX));

    for (name, help, unit, value) in QUEUE_GAUGES.iter().filter(|_| !queues.is_empty()) {
        let mut family = out.encode_descriptor(name, help, unit.as_ref(), MetricType::Gauge)?;
        for count in queues {
            let labels = [("recipe", count.instance.as_str()), ("queue", count.queue.as_str())];
            gauge(value(count)).encode(family.encode_family(&labels)?)?;
        }
    }

    for (name, help, unit, value) in LOCK_GAUGES.iter().filter(|_| !locks.is_empty()) {
        let mut family = out.encode_descriptor(name, help, unit.as_ref(), MetricType::Gauge)?;
        for count in locks {
            let labels = [("recipe", count.instance.as_str())];
            gauge(value(count)).encode(family.encode_family(&labels)?)?;
        }
    }

    let help = "1 if there are too many queues or locks for all their backlogs to be reported";
    encode_gauge(out, "backlogs_incomplete", help, None, u64::from(*is_incomplete))
}

/// Encodes the counters without labels, and the longest sync.
fn encode_counters(out: &mut DescriptorEncoder<'_>, now: &Numbers, meters: &Meters) -> fmt::Result {
    let mut counter = |name: &str, help: &str, unit: Option<&Unit>, value: f64| {
        let value = ConstCounter::new(value);
        value.encode(out.encode_descriptor(name, help, unit, MetricType::Counter)?)
    };

    counter("part_moves", "On the leader: partitions given to other members", None, {
        meters.part_moves.load(Relaxed) as f64
    })?;
    counter("wal_fsyncs", "Syncs of the log to the disk", None, now.syncs as f64)?;
    counter(
        "wal_written",
        "Bytes written to the log",
        Some(&Unit::Bytes),
        now.written_bytes as f64,
    )?;

    let load = |counter: &std::sync::atomic::AtomicU64| counter.load(Relaxed) as f64;
    counter(
        "raft_leader_changes",
        "Changes of the leader, as seen by this node",
        None,
        load(&meters.leader_changes),
    )?;
    // An entry's index counts all entries up to it, also over a restart.
    counter(
        "raft_proposals_committed",
        "Log entries that this node knows to be committed",
        None,
        now.commit_index as f64,
    )?;
    counter(
        "raft_proposals_applied",
        "Log entries that this node has applied",
        None,
        now.applied_index as f64,
    )?;
    counter(
        "raft_proposals_failed",
        "Batches of writes that were lost with a leader or refused, and sent again",
        None,
        load(&meters.proposals_failed),
    )?;
    counter(
        "sessions_expired",
        "Sessions that ended by their timeout or by an operator",
        None,
        load(&meters.sessions_expired),
    )?;
    counter(
        "session_moves",
        "Sessions whose clients have connected again",
        None,
        load(&meters.sessions_moved),
    )?;
    counter(
        "auth_failures",
        "Refused passwords, tokens and session secrets",
        None,
        load(&meters.auth_failures),
    )?;
    counter("watch_events", "Events sent to watches of this node", None, load(&meters.events))?;

    let longest = ConstGauge::new(now.sync_max_seconds);
    longest.encode(out.encode_descriptor(
        "wal_fsync_max",
        "Longest sync of the log since the node was started",
        Some(&Unit::Seconds),
        MetricType::Gauge,
    )?)?;
    Ok(())
}

fn encode_failing_recipes(
    out: &mut DescriptorEncoder<'_>,
    recipes: &[FailingRecipe],
) -> fmt::Result {
    if recipes.is_empty() {
        return Ok(());
    }

    let help =
        "1 for each recipe instance that is suspended or degraded, with the reason; alert on any";
    let mut family = out.encode_descriptor("recipe_failing", help, None, MetricType::Gauge)?;
    for recipe in recipes {
        let labels = [
            ("recipe", recipe.name.as_str()),
            ("status", recipe.status),
            ("reason", recipe.reason),
        ];
        ConstGauge::new(1_i64).encode(family.encode_family(&labels)?)?;
    }
    Ok(())
}

/// Encodes the histograms without labels.
fn encode_histograms(
    out: &mut DescriptorEncoder<'_>,
    now: &Numbers,
    meters: &Meters,
) -> fmt::Result {
    for (name, help, read) in [
        (
            "wal_fsync",
            "Time of each sync of the log; alert if the 99th percentile is above 0.5 s",
            now.sync_us,
        ),
        (
            "raft_propose_duration",
            "On the leader: time from proposing a batch of writes until it is applied",
            meters.propose.read(),
        ),
        (
            "raft_quorum_ack",
            "On the leader: time from logging a batch until a majority has it",
            meters.quorum_ack.read(),
        ),
        (
            "raft_election",
            "Time without a leader, each time that one was lost",
            meters.election.read(),
        ),
        (
            "raft_snapshot_install",
            "Time to install a snapshot received from another node",
            meters.snapshot_install.read(),
        ),
        ("part_plan", "On the leader: time to plan the partitions of a group", meters.plan.read()),
        (
            "part_settle",
            "On the leader: time from a change in a group until all its partitions are in place",
            meters.part_settle.read(),
        ),
        ("snapshot_write", "Time to write a snapshot", meters.snapshot.read()),
        ("apply", "Time to apply a batch of log entries", meters.apply.read()),
        (
            "watch_delivery",
            "Time from a change until its event is sent to a watch",
            meters.delivery.read(),
        ),
    ] {
        let family =
            out.encode_descriptor(name, help, Some(&Unit::Seconds), MetricType::Histogram)?;
        HistogramValues::seconds(&read).encode(family)?;
    }

    let family = out.encode_descriptor(
        "request",
        "Size of writes",
        Some(&Unit::Bytes),
        MetricType::Histogram,
    )?;
    HistogramValues::new(&meters.write_bytes.read(), 1.0, 4).encode(family)
}

/// Encodes the requests, connections and resumed watches by their results.
fn encode_requests(out: &mut DescriptorEncoder<'_>, meters: &Meters) -> fmt::Result {
    let help = "Time of each request. The outcome is done, refused (for example no such znode) or \
        trouble (for example no leader)";
    let mut family =
        out.encode_descriptor("request", help, Some(&Unit::Seconds), MetricType::Histogram)?;
    for (proto, op, outcome, read) in meters.request_times() {
        let labels = [("op", op.label()), ("proto", proto.label()), ("outcome", outcome.label())];
        HistogramValues::seconds(&read).encode(family.encode_family(&labels)?)?;
    }

    let mut family = out.encode_descriptor(
        "requests",
        "Requests by operation, protocol and result; alert on the codes NoLeader and Overloaded",
        None,
        MetricType::Counter,
    )?;
    for (proto, op, code, count) in meters.requests() {
        let labels = [("op", op.label()), ("proto", proto.label()), ("code", code)];
        ConstCounter::new(count).encode(family.encode_family(&labels)?)?;
    }

    let help = "Requests and connections refused because of a limit";
    let mut family =
        out.encode_descriptor("requests_throttled", help, None, MetricType::Counter)?;
    for (bound, count) in meters.throttled() {
        ConstCounter::new(count).encode(family.encode_family(&[("reason", bound.label())])?)?;
    }

    let mut family = out.encode_descriptor(
        "connections_refused",
        "Refused connections, by error code",
        None,
        MetricType::Counter,
    )?;
    for (code, count) in meters.refused_connections() {
        ConstCounter::new(count).encode(family.encode_family(&[("code", code.name())])?)?;
    }

    let mut family = out.encode_descriptor(
        "watch_resume",
        "Watches that were resumed: delta, without a gap; gap, the client has to read again",
        None,
        MetricType::Counter,
    )?;
    for (result, count) in [("delta", &meters.resumed), ("gap", &meters.resyncs)] {
        ConstCounter::new(count.load(Relaxed))
            .encode(family.encode_family(&[("result", result)])?)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use quorate_model::Code;

    use super::*;
    use quorate_common::counters::{Bound, Op, Outcome, Proto};

    #[test]
    fn the_older_text_format_keeps_the_types_of_counters() {
        let open = "# HELP q_build Version.\n# TYPE q_build info\nq_build_info{version=\"1\"} 1\n# \
            HELP q_syncs Of the log.\n# TYPE q_syncs counter\n# UNIT q_syncs seconds\n\
            q_syncs_total 3\n# TYPE q_up gauge\nq_up 1\n# EOF\n";
        let text = "# HELP q_build_info Version.\n# TYPE q_build_info gauge\n\
            q_build_info{version=\"1\"} 1\n# HELP q_syncs_total Of the log.\n# TYPE q_syncs_total \
            counter\nq_syncs_total 3\n# TYPE q_up gauge\nq_up 1\n";
        assert_eq!(to_text_format(open), text);
    }

    #[test]
    fn every_metric_has_its_prefix_and_unit() {
        let meters = Arc::new(Meters::default());
        meters.request(
            Proto::Native,
            Op::Set,
            Outcome::Refused,
            Some(Code::BadVersion),
            Duration::from_micros(20),
        );
        meters.request(
            Proto::Native,
            Op::Set,
            Outcome::Refused,
            Some(Code::BadVersion),
            Duration::from_micros(40),
        );
        meters.throttle(Bound::Connections);
        meters.refuse_connection(Code::AuthFailed);
        meters.refuse_connection(Code::NoLeader);
        meters.apply.time(Duration::from_micros(3));

        let certificates = vec![("peer", 1_800_000_000)];
        let peers = vec![(2, 0.25)];
        let numbers = Numbers {
            commit_index: 12,
            applied_index: 11,
            lag: vec![(2, 7)],
            peers,
            certificates,
            disk_free_bytes: Some(9),
            snapshot_age_seconds: Some(61),
            watches: vec![("children", 3)],
            fault_margin: -1,
            groups: vec![GroupCount {
                instance: "assignment".into(),
                group: "orders".into(),
                unowned: 3,
                is_plan_failing: true,
                ..GroupCount::default()
            }],
            ..Numbers::default()
        };
        let text = encode(Some(numbers), meters);
        for line in [
            "quorate_up 1",
            "quorate_raft_has_leader 0",
            "quorate_data_bytes 0",
            "quorate_digest_split 0",
            "quorate_snapshot_age_seconds 61",
            "quorate_watches{kind=\"children\"} 3",
            "quorate_auth_failures_total 1.0",
            "quorate_disk_free_bytes 9",
            "quorate_raft_proposals_committed_total 12.0",
            "quorate_raft_proposals_applied_total 11.0",
            "quorate_raft_follower_lag_entries{peer=\"2\"} 7",
            "quorate_cert_expiry_timestamp_seconds{door=\"peer\",listener=\"peer\"} 1800000000",
            "quorate_wal_fsyncs_total 0.0",
            "quorate_wal_fsync_seconds_count 0",
            "quorate_wal_fsync_max_seconds 0.0",
            "quorate_raft_fault_margin -1",
            "quorate_part_unowned_partitions{instance=\"assignment\",group=\"orders\"} 3",
            "quorate_part_plan_failing{instance=\"assignment\",group=\"orders\"} 1",
            "quorate_part_moves_total 0.0",
            "quorate_raft_peer_rtt_seconds{peer=\"2\"} 0.25",
            "quorate_requests_total{op=\"set\",proto=\"native\",code=\"BadVersion\"} 2",
            "quorate_requests_throttled_total{reason=\"connections\"} 1",
            "quorate_apply_seconds_bucket{le=\"0.000016\"} 1",
            "quorate_request_seconds_bucket{le=\"0.000032\",op=\"set\",proto=\"native\",outcome=\"refused\"} 1",
            "quorate_request_seconds_bucket{le=\"+Inf\",op=\"set\",proto=\"native\",outcome=\"refused\"} 2",
            "quorate_request_seconds_count{op=\"set\",proto=\"native\",outcome=\"refused\"} 2",
        ] {
            assert!(text.lines().any(|found| found == line), "{line} is missing in\n{text}");
        }
        assert!(
            text.lines().all(|line| line.starts_with('#') || line.starts_with("quorate_")),
            "{text}"
        );

        let dormant = encode(None, Arc::default());
        assert!(dormant.contains("quorate_up 1") && !dormant.contains("raft"), "{dormant}");
    }
}
