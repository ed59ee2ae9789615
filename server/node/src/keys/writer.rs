//! [`Writer`]: numbers the writes of etcd's clients on this node, and proposes them until they are
//! applied.
//!
//! Apply runs only the next number of the current incarnation, so a write that is proposed again
//! happens once (rules.md 11), and an election fails none. A cancelled call keeps its number. After
//! [`REQUEST_DEADLINE`] without progress all writes fail with an unknown outcome, and a new
//! incarnation voids those that are still on their way. A node that never writes opens none.
//!
//! Not here: the checks of a request (server/etcd), the way to the leader (`replication/`).

use std::{
    collections::VecDeque,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use parking_lot::Mutex;
use quorate_keys::{Caller, Error, Write, Written};
use quorate_model::{NodeId, Zxid};
use quorate_seam::Random;
use quorate_tree::{
    command::encode_body,
    keys::{KeyCommand, KeyWriteId, KeyWriter},
};
use tokio::{
    sync::{Notify, oneshot, watch},
    time::{Instant, MissedTickBehavior, interval, sleep, timeout},
};

use super::{Consensus, LOG_TARGET, REQUEST_DEADLINE, backend::NodeBackend, body, delivery::Event};
use crate::{node::NodeOptions, replication::propose::Proposer};

/// Unanswered writes are proposed again after this long without progress.
const PROPOSE_AGAIN_AFTER: Duration = Duration::from_secs(1);

/// Pause before writes are proposed again, so that one round handles many reported gaps.
const RETRY_PAUSE: Duration = Duration::from_millis(5);

type Answer = Result<Written, Error>;

struct Unanswered {
    number: u64,
    command: Bytes,
    waiter: oneshot::Sender<Answer>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Phase {
    Unused,
    /// The node waits for the incarnation with this nonce.
    Opening(u64),
    Open,
}

struct Queue {
    phase: Phase,
    /// The incarnation in the state, as far as this node has applied the log.
    incarnation: Zxid,
    /// The number of the last write that was admitted.
    last: u64,
    unanswered: VecDeque<Unanswered>,
    /// Total size of their commands.
    bytes: usize,
    /// When a write was last answered, or the node began to wait.
    progress: Instant,
    /// When writes last failed for lack of progress.
    gave_up: Option<Instant>,
}

/// The writes of this node.
pub(super) struct Writer {
    node: NodeId,
    proposer: Proposer,
    random: Arc<dyn Random>,
    quota_bytes: u64,
    /// The limit of unanswered writes. Those of sessions have one of their own.
    bytes_max: usize,
    queue: Mutex<Queue>,
    /// The incarnation whose results the apply thread passes on.
    awaited: Arc<AtomicU64>,
    opened: watch::Sender<()>,
    gap: Notify,
}

impl Writer {
    pub(super) fn new(
        consensus: &Consensus,
        random: Arc<dyn Random>,
        awaited: Arc<AtomicU64>,
        options: &NodeOptions,
    ) -> Self {
        let queue = Queue {
            phase: Phase::Unused,
            incarnation: Zxid(0),
            last: 0,
            unanswered: VecDeque::new(),
            bytes: 0,
            progress: Instant::now(),
            gave_up: None,
        };
        Self {
            node: consensus.handle.id(),
            proposer: consensus.proposer.clone(),
            random,
            quota_bytes: options.etcd.quota_bytes,
            bytes_max: options.outstanding_bytes,
            queue: Mutex::new(queue),
            awaited,
            opened: watch::Sender::new(()),
            gap: Notify::new(),
        }
    }

    /// Applies a write once. The cluster must have the feature level of keys.
    ///
    /// Errors: those of apply; `TooManyRequests`; `TimedOut` if the outcome is unknown.
    pub(super) async fn write(&self, caller: Caller, write: Write) -> Answer {
        let admitted = async {
            let mut opened = self.opened.subscribe();
            loop {
                {
                    let mut queue = self.queue.lock();
                    match queue.phase {
                        Phase::Open => return self.admit(&mut queue, caller, write),
                        Phase::Unused => self.reopen(&mut queue),
                        Phase::Opening(_) => {}
                    }
                }
                opened.changed().await.map_err(|_| Error::Stopped)?;
            }
        };

        let answer = timeout(REQUEST_DEADLINE, admitted).await.map_err(|_| Error::TimedOut)??;
        answer.await.unwrap_or(Err(Error::Stopped))
    }

    /// Returns how long ago writes last failed for lack of progress.
    pub(super) fn since_failure(&self) -> Option<Duration> {
        self.queue.lock().gave_up.map(|at| at.elapsed())
    }

    fn admit(
        &self,
        queue: &mut Queue,
        caller: Caller,
        write: Write,
    ) -> Result<oneshot::Receiver<Answer>, Error> {
        if queue.bytes >= self.bytes_max {
            return Err(Error::TooManyRequests);
        }
        if queue.unanswered.is_empty() {
            queue.progress = Instant::now();
        }

        queue.last += 1;
        let id = KeyWriteId { node: self.node, incarnation: queue.incarnation, number: queue.last };
        let command = KeyCommand::Write { id, caller, quota_bytes: self.quota_bytes, write };
        let command = encode_body(&body(command)).freeze();
        self.proposer.send(command.clone());

        let (waiter, answer) = oneshot::channel();
        queue.bytes += command.len();
        queue.unanswered.push_back(Unanswered { number: id.number, command, waiter });
        Ok(answer)
    }

    /// Handles the results of one batch of entries.
    pub(super) fn handle(&self, events: Vec<Event>) {
        let mut queue = self.queue.lock();
        for event in events {
            match event {
                Event::Written(id, result) => {
                    let is_next = id.incarnation == queue.incarnation
                        && queue.unanswered.front().is_some_and(|next| next.number == id.number);
                    if is_next {
                        queue.answer_next(*result);
                    }
                }
                Event::Gap => self.gap.notify_one(),
                Event::Opened(writer) | Event::Installed(_, writer) => {
                    self.adopt(&mut queue, writer)
                }
            }
        }
    }

    /// Continues from the writer that the state has now.
    fn adopt(&self, queue: &mut Queue, writer: KeyWriter) {
        let before = std::mem::replace(&mut queue.incarnation, writer.incarnation);
        let is_same = before == writer.incarnation;
        match queue.phase {
            Phase::Opening(nonce) if nonce == writer.nonce => {
                queue.phase = Phase::Open;
                queue.last = writer.last;
                self.awaited.store(writer.incarnation.0, Ordering::Release);
                self.opened.send_replace(());
            }
            // The attempt has named an old incarnation, because this node was behind.
            Phase::Opening(_) if !is_same => self.propose_again(queue),
            Phase::Open if !is_same => self.reopen(queue),
            // A snapshot has covered these writes, so their results are unknown.
            Phase::Open => {
                while queue.unanswered.front().is_some_and(|next| next.number <= writer.last) {
                    queue.answer_next(Err(Error::TimedOut));
                }
            }
            Phase::Opening(_) | Phase::Unused => {}
        }
    }

    /// Fails all unanswered writes, and asks for a new incarnation.
    fn reopen(&self, queue: &mut Queue) {
        while !queue.unanswered.is_empty() {
            queue.answer_next(Err(Error::TimedOut));
        }

        // The nonce of a node that has never written is 0.
        queue.phase = Phase::Opening(self.random.next_u64() | 1);
        queue.progress = Instant::now();
        self.propose_again(queue);
    }

    fn propose_again(&self, queue: &Queue) {
        if let Phase::Opening(nonce) = queue.phase {
            let open = KeyCommand::Open { node: self.node, replaces: queue.incarnation, nonce };
            self.proposer.send(encode_body(&body(open)).freeze());
        }
        for write in &queue.unanswered {
            self.proposer.send(write.command.clone());
        }
    }

    fn check_progress(&self) {
        let mut queue = self.queue.lock();
        let waited = queue.progress.elapsed();
        if waited >= REQUEST_DEADLINE && !queue.unanswered.is_empty() {
            tracing::warn!(
                target: LOG_TARGET,
                node = %self.node,
                writes = queue.unanswered.len(),
                "writes of keys have timed out; it is unknown whether they were applied"
            );
            queue.gave_up = Some(Instant::now());
            self.reopen(&mut queue);
        } else if waited >= PROPOSE_AGAIN_AFTER {
            self.propose_again(&queue);
        }
    }
}

impl Queue {
    fn answer_next(&mut self, answer: Answer) {
        if let Some(write) = self.unanswered.pop_front() {
            self.bytes -= write.command.len();
            self.progress = Instant::now();
            // The client may have cancelled its call.
            let _ = write.waiter.send(answer);
        }
    }
}

/// Proposes again what may have been lost, until the node closes.
pub(super) async fn run(backend: Arc<NodeBackend>) {
    let writer = &backend.writer;
    let mut routes = writer.proposer.routes();
    let mut lost = backend.consensus.handle.lost();
    let mut sweep = interval(PROPOSE_AGAIN_AFTER / 2);
    sweep.set_missed_tick_behavior(MissedTickBehavior::Delay);

    loop {
        tokio::select! { biased;
            _ = sweep.tick() => {
                writer.check_progress();
                continue;
            }
            changed = routes.changed() => if changed.is_err() { return },
            changed = lost.changed() => {
                if changed.is_err() { return; }
                sleep(RETRY_PAUSE).await;
                lost.mark_unchanged();
            }
            () = writer.gap.notified() => sleep(RETRY_PAUSE).await,
        }
        writer.propose_again(&writer.queue.lock());
    }
}
