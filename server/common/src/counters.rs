//! [`Meters`]: the counters and timings of a node; `server/node/src/metrics/export.rs` exports
//! them.
//!
//! They are a fixed number of plain atomics: a request needs no lock, no allocation and no label. A
//! [`Histogram`] has buckets of doubling width, starting at a microsecond (or a byte), so that
//! counting leading zeros finds the bucket. Each node has its own set, even if a test runs several
//! nodes in one process. Counters are not read atomically together: a scrape may see a request in
//! one series and not yet in the next.
//!
//! Not here: names, units and text (`server/node/src/metrics/export.rs`), and values that are
//! computed only when metrics are read.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use quorate_model::{Code, Read, Write};

use crate::{audit::Audit, partial::PartialFrames, traces::Traces};

/// Number of buckets of a histogram: the last bounded one ends at 2^25 us, about 34 s.
pub const BUCKETS: usize = 27;

/// Progress of a starting node in applying its log again.
#[derive(Debug, Default)]
pub struct LogReplay {
    first: AtomicU64,
    last: AtomicU64,
    applied: AtomicU64,
}

impl LogReplay {
    /// Called when the log has been read: the entries after the newest snapshot are applied next,
    /// at most up to `last`.
    pub fn begin(&self, snapshot: u64, last: u64) {
        self.first.store(snapshot, Relaxed);
        self.applied.fetch_max(snapshot, Relaxed);
        self.last.store(last, Relaxed);
    }

    /// Called when all entries up to an index are applied.
    pub fn reached(&self, index: u64) {
        self.applied.store(index, Relaxed);
    }

    /// Returns the progress in percent; `None` before the log was read.
    pub fn percent(&self) -> Option<u64> {
        let first = self.first.load(Relaxed);
        let last = self.last.load(Relaxed);
        let done = self.applied.load(Relaxed).saturating_sub(first).min(last.saturating_sub(first));
        (last > first).then(|| done * 100 / (last - first))
    }
}

/// A distribution of times (in us) or sizes (in bytes).
#[derive(Debug, Default)]
pub struct Histogram {
    buckets: [AtomicU64; BUCKETS],
    sum: AtomicU64,
}

/// A copy of a [`Histogram`]'s content.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Distribution {
    /// Number of values per bucket: bucket `n` counts values below 2^n that fit in no earlier
    /// bucket; the last has no bound.
    pub buckets: [u64; BUCKETS],
    /// Sum of all values.
    pub sum: u64,
}

impl Histogram {
    /// Adds one value.
    pub fn add(&self, value: u64) {
        let bucket = (u64::BITS - value.leading_zeros()) as usize;
        self.buckets[bucket.min(BUCKETS - 1)].fetch_add(1, Relaxed);
        self.sum.fetch_add(value, Relaxed);
    }

    /// Adds one duration, in us.
    pub fn time(&self, took: Duration) {
        self.add(u64::try_from(took.as_micros()).unwrap_or(u64::MAX));
    }

    /// Returns the current content.
    pub fn read(&self) -> Distribution {
        Distribution {
            buckets: self.buckets.each_ref().map(|n| n.load(Relaxed)),
            sum: self.sum.load(Relaxed),
        }
    }
}

impl Distribution {
    /// Returns the number of values.
    pub fn count(&self) -> u64 {
        self.buckets.iter().sum()
    }
}

macro_rules! kinds {
    ($(#[$doc:meta])* $name:ident { $($kind:ident = $label:literal,)* }) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum $name {
            $(#[doc = concat!("`", $label, "`")] $kind,)*
        }

        impl $name {
            /// All kinds, in the order of the list.
            pub const ALL: &'static [Self] = &[$(Self::$kind),*];

            /// Returns the value of the metric's label.
            pub fn label(self) -> &'static str {
                match self { $(Self::$kind => $label,)* }
            }
        }
    };
}

kinds! {
    /// The operation of a request, as a label.
    Op {
        Create = "create",
        Delete = "delete",
        Set = "set",
        SetAcl = "set_acl",
        Multi = "multi",
        Txn = "txn",
        DeleteTree = "delete_tree",
        CloseSession = "close_session",
        Call = "call",
        CancelCall = "cancel_call",
        AcknowledgeCalls = "acknowledge_calls",
        Get = "get",
        Exists = "exists",
        Children = "children",
        GetAcl = "get_acl",
        Ephemerals = "ephemerals",
        CountDescendants = "count_descendants",
        Quota = "quota",
        MultiRead = "multi_read",
        WhoAmI = "who_am_i",
        Sync = "sync",
        Query = "query",
        Watch = "watch",
    }
}

impl Op {
    /// Whether it changes data.
    pub fn is_write(self) -> bool {
        (self as usize) < Self::Get as usize
    }
}

impl From<&Write> for Op {
    fn from(write: &Write) -> Self {
        match write {
            Write::Create(_) => Self::Create,
            Write::Delete { .. } => Self::Delete,
            Write::Set { .. } => Self::Set,
            Write::SetAcl { .. } => Self::SetAcl,
            Write::Multi(_) => Self::Multi,
            Write::Txn { .. } => Self::Txn,
            Write::DeleteTree { .. } => Self::DeleteTree,
            Write::CloseSession => Self::CloseSession,
            Write::Call(_) => Self::Call,
            Write::Cancel { .. } => Self::CancelCall,
            Write::Acknowledge(_) => Self::AcknowledgeCalls,
        }
    }
}

impl From<&Read> for Op {
    fn from(read: &Read) -> Self {
        match read {
            Read::Get(_) => Self::Get,
            Read::Exists(_) => Self::Exists,
            Read::Children(_) => Self::Children,
            Read::GetAcl(_) => Self::GetAcl,
            Read::Ephemerals(_) => Self::Ephemerals,
            Read::CountDescendants(_) => Self::CountDescendants,
            Read::Quota(_) => Self::Quota,
            Read::Multi(_) => Self::MultiRead,
            Read::WhoAmI => Self::WhoAmI,
            Read::Sync => Self::Sync,
            Read::Query(_) => Self::Query,
        }
    }
}

kinds! {
    /// The outcome of a request: done, refused by the state machine, or failed for an operational
    /// reason.
    Outcome { Done = "done", Refused = "refused", Trouble = "trouble", }
}

kinds! {
    /// A limit that refused a request or a connection.
    Bound {
        Window = "session_window",
        Bytes = "outstanding_bytes",
        Reads = "reads_per_connection",
        Connections = "connections",
        Source = "connections_per_source",
        Descriptors = "open_files",
    }
}

kinds! {
    /// The protocol of a request.
    Proto { Native = "native", ZooKeeper = "zookeeper", }
}

const PROTOS: usize = Proto::ALL.len();
const OPS: usize = Op::ALL.len();
const OUTCOMES: usize = Outcome::ALL.len();
const CODES: usize = Code::ALL.len();

#[derive(Debug)]
struct Requests {
    /// Counted by operation, then by code; the last column is success.
    counts: [[AtomicU64; CODES + 1]; OPS],
    times: [[Histogram; OUTCOMES]; OPS],
}

/// The counters and timings of one node.
#[derive(Debug)]
pub struct Meters {
    by_proto: [Requests; PROTOS],
    throttled: [AtomicU64; Bound::ALL.len()],
    refused: [AtomicU64; CODES],
    /// Large requests that are still arriving, and their limit.
    pub partial: Arc<PartialFrames>,
    /// Progress of the log replay at the start.
    pub log_replay: LogReplay,
    /// Encoded sizes of admitted writes.
    pub write_bytes: Histogram,
    /// From the hand-over of a batch of proposals to consensus on the leader until they are applied
    /// there.
    pub propose: Histogram,
    /// From passing a batch of proposals to consensus on the leader until they are applied there.
    pub quorum_ack: Histogram,
    /// Applying one batch of entries.
    pub apply: Histogram,
    /// Making a plan for a recipe and proposing it.
    pub plan: Histogram,
    /// From noticing a change until all partitions of a group have the members that the plan gives
    /// them.
    pub part_settle: Histogram,
    /// Number of partitions that plans moved to other members.
    pub part_moves: AtomicU64,
    /// Writing a snapshot.
    pub snapshot: Histogram,
    /// Installing a snapshot that another node sent.
    pub snapshot_install: Histogram,
    /// From the loss of a leader until another is known.
    pub election: Histogram,
    /// Number of times that the known leader changed.
    pub leader_changes: AtomicU64,
    /// Number of batches of proposals that consensus refused or lost.
    pub proposals_failed: AtomicU64,
    /// From a change until its event is passed to the connection's writer; the longest of each
    /// batch.
    pub delivery: Histogram,
    /// Number of events sent to watches.
    pub events: AtomicU64,
    /// Number of watches that were resumed without a gap.
    pub resumed: AtomicU64,
    /// Number of watches that received `Resync`.
    pub resyncs: AtomicU64,
    /// Number of sessions that were ended by timeout or by an operator.
    pub sessions_expired: AtomicU64,
    /// Number of sessions that were attached again.
    pub sessions_moved: AtomicU64,
    /// Number of refused credentials and session secrets.
    pub auth_failures: AtomicU64,
    /// The log of denied requests and administration.
    pub audit: Audit,
    /// Spans for an OpenTelemetry collector.
    pub traces: Traces,
}

impl Default for Meters {
    fn default() -> Self {
        let requests = || Requests {
            counts: std::array::from_fn(|_| std::array::from_fn(|_| AtomicU64::new(0))),
            times: Default::default(),
        };
        Self {
            by_proto: std::array::from_fn(|_| requests()),
            throttled: Default::default(),
            refused: std::array::from_fn(|_| AtomicU64::new(0)),
            partial: Arc::default(),
            log_replay: LogReplay::default(),
            write_bytes: Histogram::default(),
            propose: Histogram::default(),
            quorum_ack: Histogram::default(),
            apply: Histogram::default(),
            plan: Histogram::default(),
            part_settle: Histogram::default(),
            part_moves: AtomicU64::new(0),
            snapshot: Histogram::default(),
            snapshot_install: Histogram::default(),
            election: Histogram::default(),
            leader_changes: AtomicU64::new(0),
            proposals_failed: AtomicU64::new(0),
            delivery: Histogram::default(),
            events: AtomicU64::new(0),
            resumed: AtomicU64::new(0),
            resyncs: AtomicU64::new(0),
            sessions_expired: AtomicU64::new(0),
            sessions_moved: AtomicU64::new(0),
            auth_failures: AtomicU64::new(0),
            audit: Audit::default(),
            traces: Traces::default(),
        }
    }
}

impl Meters {
    /// Counts a finished request; `code` is `None` for success.
    pub fn request(
        &self,
        proto: Proto,
        op: Op,
        outcome: Outcome,
        code: Option<Code>,
        took: Duration,
    ) {
        let requests = &self.by_proto[proto as usize];
        requests.counts[op as usize][code.map_or(CODES, |code| code as usize)]
            .fetch_add(1, Relaxed);
        requests.times[op as usize][outcome as usize].time(took);
    }

    /// Counts a request or connection that a limit refused.
    pub fn throttle(&self, bound: Bound) {
        self.throttled[bound as usize].fetch_add(1, Relaxed);
    }

    /// Counts a refused connection.
    pub fn refuse_connection(&self, code: Code) {
        self.refused[code as usize].fetch_add(1, Relaxed);
        if code == Code::AuthFailed {
            self.auth_failures.fetch_add(1, Relaxed);
        }
    }

    /// Returns the number of finished requests by protocol, operation and code, without zeros.
    pub fn requests(&self) -> Vec<(Proto, Op, &'static str, u64)> {
        let mut all = Vec::new();
        for (&proto, requests) in Proto::ALL.iter().zip(&self.by_proto) {
            for (&op, counts) in Op::ALL.iter().zip(&requests.counts) {
                let names = Code::ALL.iter().map(|code| code.name()).chain(["Ok"]);
                let counts = counts.iter().map(|count| count.load(Relaxed));
                all.extend(
                    names.zip(counts).filter(|(_, n)| *n > 0).map(|(name, n)| (proto, op, name, n)),
                );
            }
        }
        all
    }

    /// Returns the request times by protocol, operation and outcome, without empty ones.
    pub fn request_times(&self) -> Vec<(Proto, Op, Outcome, Distribution)> {
        let mut all = Vec::new();
        for (&proto, requests) in Proto::ALL.iter().zip(&self.by_proto) {
            for (&op, times) in Op::ALL.iter().zip(&requests.times) {
                let times = Outcome::ALL
                    .iter()
                    .zip(times)
                    .map(|(&how, times)| (proto, op, how, times.read()));
                all.extend(times.filter(|(.., times)| times.count() > 0));
            }
        }
        all
    }

    /// Returns how often each limit refused a request or connection.
    pub fn throttled(&self) -> impl Iterator<Item = (Bound, u64)> {
        Bound::ALL.iter().map(|&bound| (bound, self.throttled[bound as usize].load(Relaxed)))
    }

    /// Returns the number of refused connections by code, without zeros.
    pub fn refused_connections(&self) -> impl Iterator<Item = (Code, u64)> {
        let counts = self.refused.iter().map(|count| count.load(Relaxed));
        Code::ALL.iter().copied().zip(counts).filter(|(_, count)| *count > 0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn histogram_puts_each_value_below_its_bound() {
        let histogram = Histogram::default();
        for value in [0, 1, 2, 3, 4, 1023, 1024, u64::MAX >> 20] {
            histogram.add(value);
        }
        let read = histogram.read();
        assert_eq!(
            (read.buckets[0], read.buckets[1], read.buckets[2], read.buckets[3]),
            (1, 1, 2, 1)
        );
        assert_eq!((read.buckets[10], read.buckets[11], read.buckets[BUCKETS - 1]), (1, 1, 1));
        assert_eq!(read.count(), 8);
        histogram.time(Duration::from_millis(2));
        assert_eq!(histogram.read().buckets[11], 2, "2000 us are below 2048");
    }

    #[test]
    fn the_replay_of_a_log_is_measured_from_its_snapshot_on() {
        let replay = LogReplay::default();
        assert_eq!(replay.percent(), None);
        replay.begin(100, 300);
        assert_eq!(replay.percent(), Some(0));
        replay.reached(150);
        assert_eq!(replay.percent(), Some(25));
        replay.reached(301);
        assert_eq!(replay.percent(), Some(100));
        replay.begin(300, 300);
        assert_eq!(replay.percent(), None, "there is nothing to apply");
    }

    #[test]
    fn requests_are_counted_by_op_code_and_outcome() {
        let meters = Meters::default();
        let op = Op::from(&Write::Set { path: "/a".into(), data: None, version: -1 });
        meters.request(Proto::Native, op, Outcome::Done, None, Duration::from_micros(5));
        meters.request(
            Proto::Native,
            op,
            Outcome::Refused,
            Some(Code::BadVersion),
            Duration::from_micros(5),
        );
        meters.request(
            Proto::ZooKeeper,
            Op::from(&Read::Sync),
            Outcome::Trouble,
            Some(Code::NoLeader),
            Duration::ZERO,
        );

        let seen: Vec<_> = meters
            .requests()
            .into_iter()
            .map(|(by, op, code, n)| (by.label(), op.label(), code, n))
            .collect();
        assert_eq!(
            seen,
            [
                ("native", "set", "BadVersion", 1),
                ("native", "set", "Ok", 1),
                ("zookeeper", "sync", "NoLeader", 1)
            ]
        );

        let times: Vec<_> = meters
            .request_times()
            .into_iter()
            .map(|(_, op, how, _)| (op.label(), how.label()))
            .collect();
        assert_eq!(times, [("set", "done"), ("set", "refused"), ("sync", "trouble")]);
    }
}
