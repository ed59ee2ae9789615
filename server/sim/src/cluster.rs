//! [`Cluster`]: the real server's nodes on simulated disks, clocks and network, and the functions
//! that stop, pause and disturb them.
//!
//! A crashed node never acts again: its disk handles are invalid, its connections are reset, and
//! its network access is closed, so that leftover tasks of one run of a node cannot affect the
//! next. A node that stops by itself (because of a failed disk) counts as a process that has
//! exited, and is started again.
//!
//! Not here: when that happens (`faults.rs`), and any check (`invariants`), except of nodes that
//! stop or refuse to start without a reason.

use std::{
    io,
    path::Path,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use futures::FutureExt;
use parking_lot::Mutex;
use quorate_model::NodeId;
use quorate_node::{
    cluster::membership::init,
    node::{Active, Node, NodeOptions, Seams},
};
use quorate_raft::SnapshotPolicy;
use quorate_seam::{
    BoxFuture, Listener, Net, Stream, WorkerKind,
    sim::{SimClock, SimDisk, SimNet, SimRandom},
};
use tokio::time::{Instant, sleep, timeout};

/// The data directory of a node on its disk.
const DATA: &str = "/data";

/// The port on which each node serves etcd's API.
pub(crate) const ETCD_PORT: u16 = 2379;

/// Maximum simulated time in which a healthy cluster elects a leader.
const DEADLINE: Duration = Duration::from_secs(30);

/// Duration of a sync on a healthy disk.
const SYNC: Duration = Duration::from_millis(1);

/// All nodes, numbered from 0, and the network between them and their clients.
pub struct Cluster {
    /// The network with the hosts `n0`, `n1`, ... and those of clients.
    pub net: SimNet,
    slots: Vec<Slot>,
    seed: u64,
    /// Unexpected behaviour of nodes, as sentences.
    complaints: Mutex<Vec<String>>,
}

struct Slot {
    name: String,
    disk: SimDisk,
    clock: Arc<SimClock>,
    running: Mutex<Option<RunningNode>>,
    /// Number of starts so far; each start gets another seed.
    starts: Mutex<u64>,
    /// End of the current pause of the process.
    paused: Arc<Mutex<Option<Instant>>>,
    /// Whether a disk fault was armed since the last start: then the node may stop by itself.
    excused: AtomicBool,
    /// Whether the node is being started or stopped.
    busy: AtomicBool,
}

struct RunningNode {
    node: Node,
    net: Arc<SwitchedNet>,
}

/// The network access of one run of a node.
#[derive(Debug)]
struct SwitchedNet {
    inner: Arc<dyn Net>,
    open: AtomicBool,
}

impl SwitchedNet {
    fn check(&self) -> io::Result<()> {
        if self.open.load(Ordering::Relaxed) {
            Ok(())
        } else {
            Err(io::ErrorKind::NetworkDown.into())
        }
    }
}

impl Net for SwitchedNet {
    fn listen<'a>(&'a self, addr: &'a str) -> BoxFuture<'a, io::Result<Box<dyn Listener>>> {
        Box::pin(async move {
            self.check()?;
            self.inner.listen(addr).await
        })
    }

    fn connect<'a>(&'a self, addr: &'a str) -> BoxFuture<'a, io::Result<Stream>> {
        Box::pin(async move {
            self.check()?;
            let stream = self.inner.connect(addr).await?;
            self.check()?;
            Ok(stream)
        })
    }
}

/// How a process ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum End {
    /// The process is killed; the machine and its page cache remain.
    Kill,
    /// The machine loses power: data that were not synced are lost or torn.
    PowerCut,
}

impl Cluster {
    /// Creates `count` nodes on empty disks, without starting them.
    pub fn new(seed: u64, count: usize) -> Self {
        let slot = |at: usize| {
            let disk = SimDisk::new(seed ^ (at as u64 + 1) << 32);
            disk.set_sync_delay(SYNC);
            Slot {
                name: format!("n{at}"),
                disk,
                clock: Arc::new(SimClock::new(1_000_000 * (at as u64 + 1))),
                running: Mutex::default(),
                starts: Mutex::default(),
                paused: Arc::default(),
                excused: AtomicBool::new(false),
                busy: AtomicBool::new(false),
            }
        };

        Self {
            net: SimNet::new(seed.rotate_left(17)),
            slots: (0..count).map(slot).collect(),
            seed,
            complaints: Mutex::default(),
        }
    }

    /// Starts all nodes and creates the cluster.
    ///
    /// Errors: a sentence; then the simulation can't continue.
    pub async fn begin(&self) -> Result<(), String> {
        for at in 0..self.len() {
            self.start(at).await?;
        }
        let context =
            self.slots[0].running.lock().as_ref().map(|running| running.node.context().clone());
        let context = context.ok_or("node 0 is down")?;
        init::init(&context, false).await.map_err(|error| error.to_string())?;
        self.wait_leader().await
    }

    /// Waits for a leader.
    ///
    /// Errors: there is none within 30 simulated seconds.
    pub async fn wait_leader(&self) -> Result<(), String> {
        let deadline = Instant::now() + DEADLINE;
        while self.leader().is_none() {
            if Instant::now() >= deadline {
                return Err(format!("no leader within {} s", DEADLINE.as_secs()));
            }
            sleep(Duration::from_millis(20)).await;
        }
        Ok(())
    }

    /// Returns the number of nodes, running or not.
    pub fn len(&self) -> usize {
        self.slots.len()
    }

    /// Whether there are no nodes.
    pub fn is_empty(&self) -> bool {
        self.slots.is_empty()
    }

    /// Returns the host name of a node.
    pub fn name(&self, at: usize) -> &str {
        &self.slots[at].name
    }

    /// Returns the connection string of some nodes.
    pub fn target(&self, nodes: impl Iterator<Item = usize>) -> String {
        let hosts: Vec<String> = nodes.map(|at| format!("{}:2281", self.name(at))).collect();
        format!("quorate://{}", hosts.join(","))
    }

    /// Returns a node's disk, for faults.
    pub fn disk(&self, at: usize) -> &SimDisk {
        &self.slots[at].disk
    }

    /// Returns a node's clock, for faults.
    pub fn clock(&self, at: usize) -> &SimClock {
        &self.slots[at].clock
    }

    /// Returns the services of a running node.
    pub fn active(&self, at: usize) -> Option<Arc<Active>> {
        self.slots[at].running.lock().as_ref().and_then(|running| running.node.context().active())
    }

    /// Returns the running nodes with their services.
    pub fn alive(&self) -> Vec<(usize, Arc<Active>)> {
        (0..self.len()).filter_map(|at| Some((at, self.active(at)?))).collect()
    }

    /// Whether a node is running.
    pub fn is_up(&self, at: usize) -> bool {
        self.slots[at].running.lock().is_some()
    }

    /// Returns the node that leads in the highest term.
    pub fn leader(&self) -> Option<usize> {
        let leads = |(at, active): (usize, Arc<Active>)| {
            let leadership = *active.handle.leadership().borrow();
            leadership.is_leader.then_some((leadership.term, at))
        };
        self.alive().into_iter().filter_map(leads).max().map(|(_, at)| at)
    }

    /// Returns the id of a node in consensus.
    pub fn id(&self, at: usize) -> NodeId {
        NodeId(at as u64 + 1)
    }

    /// Starts a node. Does nothing if it is running.
    ///
    /// Errors: why it refuses; also recorded as a complaint, unless a disk fault explains it.
    pub async fn start(&self, at: usize) -> Result<(), String> {
        let slot = &self.slots[at];
        if self.is_up(at) || slot.busy.swap(true, Ordering::Relaxed) {
            return Ok(());
        }

        let start_number = {
            let mut starts = slot.starts.lock();
            *starts += 1;
            *starts
        };

        let disk = slot.disk.clone();
        let paused = slot.paused.clone();
        let delay = move || {
            let pause = paused
                .lock()
                .map_or(Duration::ZERO, |until| until.saturating_duration_since(Instant::now()));
            disk.sync_delay() + pause
        };
        let net =
            Arc::new(SwitchedNet { inner: self.net.host(&slot.name), open: AtomicBool::new(true) });
        let seams = Seams {
            clock: slot.clock.clone(),
            random: Arc::new(SimRandom::new(self.seed ^ (at as u64 + 1) << 40 ^ start_number << 8)),
            disk: Arc::new(slot.disk.attach()),
            net: net.clone(),
            lanes: WorkerKind::Task { delay: Arc::new(delay) },
        };

        let join = (0..self.len()).map(|at| format!("{}:2282", self.name(at))).collect();
        let options = NodeOptions {
            listen_client: format!("{}:2281", slot.name),
            listen_peer: format!("{}:2282", slot.name),
            listen_etcd: format!("{}:{ETCD_PORT}", slot.name),
            join,
            snapshots: SnapshotPolicy {
                entries: 150,
                keep_entries: 250,
                ..SnapshotPolicy::default()
            },
            log_segment_bytes: 256 << 10,
            ..NodeOptions::new(DATA)
        };

        let started = Node::start(options, seams).await;
        slot.busy.store(false, Ordering::Relaxed);
        match started {
            Ok(node) => {
                *slot.running.lock() = Some(RunningNode { node, net });
                Ok(())
            }
            Err(error) => {
                net.open.store(false, Ordering::Relaxed);
                let message = format!("{} refuses to start: {error}", slot.name);
                if slot.excused.load(Ordering::Relaxed) {
                    // The armed fault occurred while the node opened its files; the next start has
                    // a healthy disk.
                    slot.disk.restart();
                    slot.disk.kill();
                } else {
                    self.complaints.lock().push(message.clone());
                }
                Err(message)
            }
        }
    }

    /// Ends a node at once. Does nothing if it is not running. Returns when all of its tasks have
    /// ended.
    pub async fn end(&self, at: usize, end: End) {
        let slot = &self.slots[at];
        let Some(RunningNode { node, net }) = slot.running.lock().take() else { return };
        slot.busy.store(true, Ordering::Relaxed);
        net.open.store(false, Ordering::Relaxed);
        match end {
            End::Kill => slot.disk.kill(),
            End::PowerCut => slot.disk.crash(),
        }
        self.net.kill_host(&slot.name);
        *slot.paused.lock() = None;
        slot.excused.store(false, Ordering::Relaxed);
        // The ended process has no access to disk and network any more; this only waits for its
        // tasks.
        let _ = timeout(Duration::from_secs(10), node.stop()).await;
        slot.busy.store(false, Ordering::Relaxed);
    }

    /// Pauses a node's process for a while: it neither reads, sends, writes its log nor applies
    /// entries. Its timers continue, which is harder for the others and easier for the node itself
    /// than a real pause.
    pub fn pause(&self, at: usize, length: Duration) {
        *self.slots[at].paused.lock() = Some(Instant::now() + length);
        self.net.pause(&self.slots[at].name);
    }

    /// Ends a pause.
    pub fn resume(&self, at: usize) {
        *self.slots[at].paused.lock() = None;
        self.net.resume(&self.slots[at].name);
    }

    /// Arms a fault of a disk. After that, the node may stop by itself.
    pub fn arm(&self, at: usize, fault: impl FnOnce(&SimDisk)) {
        self.slots[at].excused.store(true, Ordering::Relaxed);
        fault(&self.slots[at].disk);
    }

    /// Removes all faults except stopped nodes: partitions, pauses, slow disks, armed faults, wrong
    /// clocks.
    pub fn heal(&self) {
        self.net.heal_all();
        for (at, slot) in self.slots.iter().enumerate() {
            self.resume(at);
            slot.disk.set_sync_delay(SYNC);
            slot.clock.set_drift_ppm(0);
            slot.clock.set_wall_skew_ms(0);
        }
    }

    /// Restarts nodes that have stopped by themselves. Called often.
    pub async fn restart_exited(self: &Arc<Self>) {
        for at in 0..self.len() {
            let slot = &self.slots[at];
            let failed = slot
                .running
                .lock()
                .as_ref()
                .and_then(|running| running.node.failed().now_or_never());
            let Some(message) = failed else { continue };

            let excused = slot.excused.load(Ordering::Relaxed);
            if !excused {
                self.complaints.lock().push(format!("{} stopped by itself: {message}", slot.name));
            }

            let cluster = self.clone();
            tokio::spawn(async move {
                // A power cut at a sync point leaves the disk down. Only ending the process would
                // restore its page cache.
                cluster.slots[at].disk.restart();
                cluster.end(at, End::Kill).await;
                sleep(Duration::from_millis(300)).await;
                let _ = cluster.start(at).await;
            });
        }
    }

    /// Starts all nodes that are not running; repeats failed starts.
    ///
    /// Errors: a node does not start within 30 simulated seconds.
    pub async fn start_all(&self) -> Result<(), String> {
        for at in 0..self.len() {
            let deadline = Instant::now() + DEADLINE;
            while !self.is_up(at) {
                if let Err(message) = self.start(at).await
                    && Instant::now() >= deadline
                {
                    return Err(message);
                }
                sleep(Duration::from_millis(50)).await;
            }
        }
        Ok(())
    }

    /// Returns the entries of a node's log as they are on its disk now: index, term, payload. Empty
    /// while the disk is down.
    pub fn log(&self, at: usize) -> Vec<quorate_wal::Entry> {
        let mut entries: Vec<quorate_wal::Entry> = Vec::new();
        let read =
            quorate_wal::inspect(&self.slots[at].disk, &Path::new(DATA).join("log"), |seen| {
                match seen.record {
                    quorate_wal::Record::Append(entry) => entries.push(entry.clone()),
                    quorate_wal::Record::TruncateAfter(last) => {
                        entries.retain(|entry| Some(entry.index) <= *last)
                    }
                    _ => {}
                }
            });
        if read.is_err() {
            entries.clear();
        }
        entries
    }

    /// Returns the behaviour of nodes that no fault explains.
    pub fn complaints(&self) -> Vec<String> {
        self.complaints.lock().clone()
    }
}
