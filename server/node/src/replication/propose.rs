//! [`Proposer`]: takes admitted commands to the leader's log, on every node.
//!
//! One task per node drains the queue: on the leader it stamps and proposes the commands, elsewhere
//! it sends them in one frame on the forward link. There is no timer and no task per request.
//! Nothing is answered here: replies come when the node itself applies the command. When the
//! [`Route`] changes, the waiting requests propose again (rules.md 11). Admission is bounded by
//! bytes.
//!
//! Step 5 in the path of a write. Not here: retries, replies, the order of a session's writes.

use std::{
    fmt,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
};

use bytes::{Bytes, BytesMut};
use parking_lot::Mutex;
use quorate_common::error::RequestError;
use quorate_model::{Code, NodeId, Step, Write};
use quorate_raft as raft;
use quorate_seam::{Clock, Random};
use quorate_tree::{Stamp, command};
use tokio::sync::{mpsc, watch};

use crate::replication::peer::{Link, ToLeader};

/// Maximum number of commands that are taken from the queue at once.
const DRAIN_MAX: usize = 4096;

/// The current route to the leader. Each change may have lost commands in flight.
#[derive(Clone, Debug, Default)]
pub struct Route {
    /// Increases with each change, even if only the link to the same leader was opened again.
    pub epoch: u64,
    /// The term of the leader.
    pub term: u64,
    /// The leader, if one is known.
    pub leader: Option<NodeId>,
    /// The link to it, if it is another node and reachable.
    pub link: Option<Link>,
}

#[derive(Debug)]
struct Inner {
    queue: mpsc::UnboundedSender<Bytes>,
    outstanding: AtomicUsize,
    limit: usize,
    routes: watch::Receiver<Route>,
    missing: Mutex<String>,
    write_refusal: Mutex<Option<Code>>,
    /// Why writes that add to the state are refused; `None` if they are accepted.
    full: Mutex<Option<String>>,
}

/// Accepts admitted commands.
#[derive(Clone)]
pub struct Proposer {
    inner: Arc<Inner>,
}

impl fmt::Debug for Proposer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Proposer").field("outstanding", &self.inner.outstanding).finish()
    }
}

impl Proposer {
    /// Returns a proposer and the queue that [`run`] drains. `limit`: maximum size of unanswered
    /// commands of this node, in bytes.
    pub fn new(
        routes: watch::Receiver<Route>,
        limit: usize,
    ) -> (Self, mpsc::UnboundedReceiver<Bytes>) {
        let (queue, receiver) = mpsc::unbounded_channel();
        let inner = Inner {
            queue,
            outstanding: AtomicUsize::new(0),
            limit,
            routes,
            missing: Mutex::new(String::new()),
            write_refusal: Mutex::default(),
            full: Mutex::default(),
        };
        (Self { inner: Arc::new(inner) }, receiver)
    }

    /// Queues an encoded, unstamped command. [`Proposer::reserve`] bounds its size, unless it is of
    /// a rare kind.
    pub fn send(&self, body: Bytes) {
        // Fails only while the node closes; the waiting request then ends at its own deadline.
        let _ = self.inner.queue.send(body);
    }

    /// Refuses writes from now on: with `DiskLow` all but deletes and the closing of sessions, with
    /// another code all but the closing of sessions. `None` accepts them again. Writes that were
    /// admitted before are not affected.
    pub fn refuse_writes(&self, code: Option<Code>) {
        *self.inner.write_refusal.lock() = code;
    }

    /// Refuses writes that may add to the state, with this reason. `None` accepts them again.
    pub fn set_full(&self, reason: Option<String>) {
        *self.inner.full.lock() = reason;
    }

    /// Whether writes that add to the state are refused; see [`Proposer::set_full`].
    pub fn is_full(&self) -> bool {
        self.inner.full.lock().is_some()
    }

    /// Returns the code with which writes are refused, if they are; see
    /// [`Proposer::refuse_writes`].
    pub fn write_refusal(&self) -> Option<Code> {
        *self.inner.write_refusal.lock()
    }

    /// Checks whether a write may be admitted now. A refused write has not happened and does not
    /// use up its number.
    ///
    /// Errors: `DiskLow`, `DigestSplit`; `LimitExceeded` beyond `limits.data_bytes`.
    pub fn admits(&self, effect: Effect) -> Result<(), RequestError> {
        if let Some(code) = self.write_refusal() {
            let passes =
                effect == Effect::Closes || code == Code::DiskLow && effect == Effect::Frees;
            return if passes { Ok(()) } else { Err(code.into()) };
        }
        let full = self.inner.full.lock();
        match &*full {
            Some(reason) if effect == Effect::MayAdd => {
                Err(RequestError::new(Code::LimitExceeded, reason.clone()))
            }
            _ => Ok(()),
        }
    }

    /// Counts the bytes of a command as unanswered.
    ///
    /// Errors: `Overloaded`, naming the limit.
    pub fn reserve(&self, bytes: usize) -> Result<(), RequestError> {
        let before = self.inner.outstanding.fetch_add(bytes, Ordering::Relaxed);
        if before + bytes <= self.inner.limit {
            return Ok(());
        }
        self.inner.outstanding.fetch_sub(bytes, Ordering::Relaxed);
        Err(RequestError::new(
            Code::Overloaded,
            format!(
                "too many unanswered writes on this node: {before} bytes, limit {}; try again",
                self.inner.limit
            ),
        ))
    }

    /// Ends the count that [`Proposer::reserve`] began.
    pub fn release(&self, bytes: usize) {
        self.inner.outstanding.fetch_sub(bytes, Ordering::Relaxed);
    }

    /// Returns the route to the leader, and its changes.
    pub fn routes(&self) -> watch::Receiver<Route> {
        self.inner.routes.clone()
    }

    /// Sets which voters are unreachable, for [`Proposer::no_leader`]; empty while there is a
    /// quorum.
    pub fn set_missing(&self, missing: String) {
        *self.inner.missing.lock() = missing;
    }

    /// Returns the error for a missing leader. It names the unreachable members.
    pub fn no_leader(&self) -> RequestError {
        let missing = self.inner.missing.lock();
        let detail = if missing.is_empty() {
            "no leader answered in time; an election may be under way: try again".to_owned()
        } else {
            format!("no quorum: {missing}; start the missing nodes")
        };
        RequestError::new(Code::NoLeader, detail)
    }
}

/// What a write can do to the size of the state. If one effect is refused, all later ones in this
/// list are refused too.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Effect {
    /// It closes its session.
    Closes,
    /// It can only make the state smaller.
    Frees,
    /// It can make the state larger.
    MayAdd,
}

impl From<&Write> for Effect {
    fn from(write: &Write) -> Self {
        match write {
            Write::CloseSession => Self::Closes,
            Write::Delete { .. } | Write::DeleteTree { .. } => Self::Frees,
            // Cancelling and acknowledging remove calls and answers from the state.
            Write::Cancel { .. } | Write::Acknowledge(_) => Self::Frees,
            Write::Multi(steps) if steps.iter().all(only_frees) => Self::Frees,
            _ => Self::MayAdd,
        }
    }
}

/// Whether a step can only make the state smaller.
fn only_frees(step: &Step) -> bool {
    matches!(
        step,
        Step::Delete { .. }
            | Step::DeleteIfUnchanged { .. }
            | Step::Check { .. }
            | Step::CheckAbsent { .. }
            | Step::Guard { .. }
    )
}

/// Replicated time as this node knows it: the last applied tick plus the time that the boot clock
/// has advanced since. It may be behind the leader's time, but never ahead of it (rules.md 8).
#[derive(Debug)]
pub struct Ticks {
    clock: Arc<dyn Clock>,
    anchor: Mutex<(u64, u64)>,
}

impl Ticks {
    /// Starts at zero.
    pub fn new(clock: Arc<dyn Clock>) -> Self {
        let now = clock.boot_ms();
        Self { clock, anchor: Mutex::new((0, now)) }
    }

    /// Sets the time from the tick of an applied entry.
    pub fn applied(&self, tick_ms: u64) {
        let now = self.clock.boot_ms();
        let mut anchor = self.anchor.lock();
        if tick_ms > anchor.0 + now.saturating_sub(anchor.1) {
            *anchor = (tick_ms, now);
        }
    }

    /// Returns the current tick, in ms.
    pub fn now(&self) -> u64 {
        let now = self.clock.boot_ms();
        let anchor = self.anchor.lock();
        anchor.0 + now.saturating_sub(anchor.1)
    }
}

/// Adds the leader's time and a random seed to commands (rules.md 8).
#[derive(Debug)]
pub struct Stamper {
    clock: Arc<dyn Clock>,
    ticks: Arc<Ticks>,
    seed: Mutex<u64>,
}

impl Stamper {
    /// Creates a stamper. Seeds come from a generator that is itself seeded once from `random`.
    pub fn new(clock: Arc<dyn Clock>, ticks: Arc<Ticks>, random: &dyn Random) -> Self {
        Self { clock, ticks, seed: Mutex::new(random.next_u64()) }
    }

    /// Returns the replicated time that a command proposed now would have, in ms.
    pub fn tick_ms(&self) -> u64 {
        self.ticks.now()
    }

    fn stamp(&self) -> Stamp {
        // SplitMix64 (Steele, Lea, Flood 2014): fast, and seeds need only differ, not be secret.
        let mut seed = self.seed.lock();
        *seed = seed.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut mixed = *seed;
        mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        Stamp {
            wall_ms: self.clock.wall_ms(),
            tick_ms: self.ticks.now(),
            seed: mixed ^ (mixed >> 31),
        }
    }

    /// Returns a stamped copy of an unstamped command. The copy also frees memory: forwarded bytes
    /// keep the whole receive buffer alive.
    pub fn stamped(&self, body: &Bytes) -> Bytes {
        let mut bytes = BytesMut::from(&body[..]);
        command::stamp(&mut bytes, self.stamp());
        bytes.freeze()
    }
}

/// Drains the queue until the node closes.
pub async fn run(
    node: NodeId,
    handle: raft::Handle,
    stamper: Arc<Stamper>,
    routes: watch::Receiver<Route>,
    mut queue: mpsc::UnboundedReceiver<Bytes>,
) {
    let mut batch = Vec::new();
    while queue.recv_many(&mut batch, DRAIN_MAX).await > 0 {
        let (term, leader, link) = {
            let route = routes.borrow();
            (route.term, route.leader, route.link.clone())
        };
        if leader == Some(node) {
            handle.propose(batch.drain(..).map(|body| stamper.stamped(&body)).collect(), term);
        } else if let Some(link) = link {
            link.send(ToLeader::Propose(std::mem::take(&mut batch)));
        } else {
            // There is no route to a leader: the waiting requests propose again when there is one.
            batch.clear();
        }
    }
}
