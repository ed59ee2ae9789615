//! Takes the results of commands for the keys from the apply thread to the network thread.
//!
//! They are passed on once for each batch, after its view was published. So a client that has its
//! answer finds the change in every later read on this node. Not here: answering (`writer.rs`).

use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering},
};

use quorate_keys::{Error, Written};
use quorate_model::{NodeId, Zxid};
use quorate_raft::Deliver;
use quorate_seam::Clock;
use quorate_tree::{
    Applied, State,
    keys::{KeyOutcome, KeyWriteId, KeyWriter, LeaseChange},
};
use tokio::sync::mpsc;

use super::{backend::NodeBackend, deadlines::Deadlines};

/// What the log means for this node's writer.
pub(super) enum Event {
    /// One of its writes was applied.
    Written(KeyWriteId, Box<Result<Written, Error>>),
    /// One of its writes was lost on its way to the log.
    Gap,
    /// An attempt to open an incarnation was applied, with this result.
    Opened(KeyWriter),
    /// A snapshot up to this entry has replaced the state.
    Installed(Zxid, KeyWriter),
}

/// The network thread's end.
pub(crate) struct Results {
    /// Limited by the writes that the writer has admitted, and by the rate of batches.
    batches: mpsc::UnboundedReceiver<Vec<Event>>,
    /// The incarnation whose results are wanted.
    pub(super) incarnation: Arc<AtomicU64>,
    pub(super) deadlines: Arc<Deadlines>,
}

/// The apply thread's end.
struct KeyDelivery<D> {
    sessions: D,
    node: NodeId,
    incarnation: Arc<AtomicU64>,
    deadlines: Arc<Deadlines>,
    /// `None` while the batch has changed neither keys nor permissions.
    batch: Option<Vec<Event>>,
    batches: mpsc::UnboundedSender<Vec<Event>>,
}

/// Adds the keys to the delivery for sessions. `leader_lease_ms`: how long a leader confirms
/// keep-alives after a quorum has last acknowledged it.
pub(crate) fn with_keys<D: Deliver>(
    sessions: D,
    node: NodeId,
    clock: Arc<dyn Clock>,
    leader_lease_ms: u64,
) -> (Box<dyn Deliver>, Results) {
    let (sender, batches) = mpsc::unbounded_channel();
    let deadlines = Arc::new(Deadlines::new(clock, leader_lease_ms));
    let results = Results { batches, incarnation: Arc::default(), deadlines };
    let delivery = KeyDelivery {
        sessions,
        node,
        incarnation: results.incarnation.clone(),
        deadlines: results.deadlines.clone(),
        batch: None,
        batches: sender,
    };
    (Box::new(delivery), results)
}

impl<D> KeyDelivery<D> {
    fn is_awaited(&self, id: KeyWriteId) -> bool {
        id.node == self.node && id.incarnation.0 == self.incarnation.load(Ordering::Acquire)
    }

    /// Updates the deadlines of leases, and returns the event for the writer.
    fn handle(&self, state: &State, outcome: KeyOutcome) -> Option<Event> {
        match outcome {
            KeyOutcome::Written { id, result, leases } => {
                match leases {
                    LeaseChange::None => {}
                    LeaseChange::One(lease) => self.deadlines.update(state.keys(), &[lease]),
                    LeaseChange::Any => self.deadlines.reload(state.keys()),
                }
                self.is_awaited(id).then(|| Event::Written(id, result))
            }
            KeyOutcome::Early(id) => self.is_awaited(id).then_some(Event::Gap),
            KeyOutcome::Opened { node, writer } => {
                (node == self.node).then_some(Event::Opened(writer))
            }
            KeyOutcome::Expired(leases) => {
                self.deadlines.update(state.keys(), &leases);
                None
            }
            KeyOutcome::Other => None,
        }
    }

    fn flush(&mut self) {
        if let Some(batch) = self.batch.take() {
            // Fails only while the node closes.
            let _ = self.batches.send(batch);
        }
    }
}

impl<D: Deliver> Deliver for KeyDelivery<D> {
    fn applied(&mut self, state: &State, mut applied: Applied) {
        if let Some(outcome) = &mut applied.keys {
            let event = self.handle(state, std::mem::replace(outcome, KeyOutcome::Other));
            self.batch.get_or_insert_default().extend(event);
        }

        // Open watches must check their permissions again.
        if applied.access_changed {
            self.batch.get_or_insert_default();
        }
        self.sessions.applied(state, applied);
    }

    fn published(&mut self, state: &State) {
        self.sessions.published(state);
        self.flush();
    }

    fn installed(&mut self, state: &State) {
        self.sessions.installed(state);
        self.deadlines.reload(state.keys());

        let event = Event::Installed(state.last_zxid(), state.key_writer(self.node));
        self.batch.get_or_insert_default().push(event);
        self.flush();
    }
}

/// Answers writes and wakes watches until the node closes.
pub(super) async fn run(backend: Arc<NodeBackend>, mut results: Results) {
    while let Some(batch) = results.batches.recv().await {
        // The view of a snapshot is published only after its delivery.
        if let Some(Event::Installed(zxid, _)) = batch.last() {
            let mut viewed = backend.consensus.handle.viewed();
            let _ = viewed.wait_for(|viewed| viewed >= zxid).await;
        }

        backend.writer.handle(batch);
        backend.published.send_replace(());
    }
}
