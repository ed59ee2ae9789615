//! [`Handle`]: the interface to consensus for the rest of the server: proposing, waiting, reading
//! and administration.

use std::sync::atomic::{
    AtomicUsize,
    Ordering::{Acquire, Relaxed},
};
use std::sync::{Arc, Weak};
use std::time::Duration;

use arc_swap::Guard;
use bytes::Bytes;
use futures::FutureExt;
use openraft::async_runtime::WatchReceiver;
use openraft::errors::{ClientWriteError, Fatal, LinearizableReadError, RaftError};
use openraft::{ReadPolicy, ServerState};
use parking_lot::Mutex;
use quorate_model::{NodeId, Zxid};
use quorate_tree::{Command, Digest, FEATURE_LEVEL_LATEST, State, View};
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::Instant;

use crate::{
    Consensus, Error, Identity, PAYLOAD_MAX_BYTES, Payload, PeerService, Peers, StoredSnapshot,
    codec,
    log_store::Log,
    recorded::{AppliedEntries, RECORD_TRIES, Recorded, entries_of, first_entries_of},
    snapshot_store::{SnapshotFile, Store},
    snapshots::Snapshots,
    state_machine::{ApplyWorker, Published},
    status::{Leadership, Metrics},
    types::{self, Report, Types},
};

pub(super) struct Inner {
    pub(super) identity: Identity,
    pub(super) raft: Consensus,
    pub(super) apply_worker: ApplyWorker,
    pub(super) published: Arc<Published>,
    pub(super) store: Store,
    pub(super) snapshots: Arc<Snapshots>,
    pub(super) peers: Peers,
    pub(super) service: PeerService,
    pub(super) log: Weak<Log>,
    /// The last index in the log when the node started.
    pub(super) tail: Option<u64>,
    pub(super) closed: watch::Receiver<()>,
    pub(super) leadership: watch::Receiver<Leadership>,
    pub(super) lost: watch::Sender<u64>,
    /// Number of membership changes that this node is carrying out.
    pub(super) changes: Arc<AtomicUsize>,
    pub(super) tasks: Mutex<Vec<JoinHandle<()>>>,
}

/// The name of this module in the log and in `log.level`.
const LOG_TARGET: &str = "quorate_server::raft::handle";

/// The interface to consensus for the rest of the server. Cheap to clone.
#[derive(Clone)]
pub struct Handle {
    pub(super) inner: Arc<Inner>,
}

impl std::fmt::Debug for Handle {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Handle").field("identity", &self.inner.identity).finish_non_exhaustive()
    }
}

impl Handle {
    /// Returns the id of this node.
    pub fn id(&self) -> NodeId {
        self.inner.identity.id
    }

    /// Returns the id of the cluster.
    pub fn cluster(&self) -> u128 {
        self.inner.identity.cluster
    }

    /// Returns the connections to other members.
    pub fn peers(&self) -> Peers {
        self.inner.peers.clone()
    }

    /// Returns the current leader, and its changes.
    pub fn leadership(&self) -> watch::Receiver<Leadership> {
        self.inner.leadership.clone()
    }

    /// Returns the longest election timeout.
    pub fn longest_election(&self) -> Duration {
        Duration::from_millis(self.inner.raft.config().election_timeout_max)
    }

    /// Returns a view of the state at `zxid` or later. `None`: there is none yet; wait for
    /// [`Handle::viewed`] to change.
    pub fn view(&self, zxid: Zxid) -> Option<Guard<Arc<View>>> {
        self.inner.apply_worker.view(zxid)
    }

    /// Returns the newest view. It may be old: compare its zxid with [`Handle::zxid`].
    pub fn newest_view(&self) -> Guard<Arc<View>> {
        self.inner.apply_worker.newest_view()
    }

    /// Returns the zxid of the newest view, and its changes. Views are created only when a reader
    /// requests one.
    pub fn viewed(&self) -> watch::Receiver<Zxid> {
        self.inner.apply_worker.viewed()
    }

    /// Requests a view of the entries that are applied next.
    pub fn want_view(&self) {
        self.inner.published.request_view();
    }

    /// Returns the zxid of the last entry that was applied here and delivered to the sessions.
    pub fn zxid(&self) -> Zxid {
        self.inner.published.zxid()
    }

    /// Returns whether a leader lacked entries that this node knows to be committed. This node
    /// accepts nothing from such a leader.
    pub fn is_in_conflict(&self) -> bool {
        self.inner.published.conflict.load(Relaxed)
    }

    /// Returns the applied log index, and its changes; set once per batch.
    pub fn applied(&self) -> watch::Receiver<u64> {
        self.inner.published.applied.subscribe()
    }

    /// Runs `f` on the apply thread between two batches; never if the node is stopping.
    pub fn on_state(&self, f: Box<dyn FnOnce(&State) + Send>) {
        self.inner.apply_worker.on_state(f);
    }

    /// Returns the feature level of what this node has applied. The cluster's level may be higher,
    /// but never lower.
    pub fn feature_level(&self) -> u32 {
        self.inner.published.feature_level.load(Acquire)
    }

    /// Checks that all members understand a command (rules.md 5). Every command passes here on its
    /// way into the log.
    ///
    /// Errors: a sentence with the level that the command needs.
    fn check_feature_level(&self, bytes: &[u8]) -> Result<(), String> {
        let reached = self.feature_level();
        if reached >= FEATURE_LEVEL_LATEST {
            return Ok(());
        }

        match Command::decode(bytes).map(|command| command.body.feature_level()) {
            Ok(needed) if needed > reached => Err(format!(
                "the command needs feature level {needed}, and the cluster has {reached}"
            )),
            _ => Ok(()),
        }
    }

    /// Proposes commands, in order, as the leader of `term`. The replies come when this node
    /// applies them. Does not block.
    ///
    /// Commands may be refused (another term, no quorum for a lease, a full queue, a stopping node)
    /// or be lost later by a change of leader. [`Handle::lost`] and [`Handle::leadership`] report
    /// that; it is then unknown whether they were committed.
    pub fn propose(&self, batch: Vec<Bytes>, term: u64) {
        let last = batch.len();
        for (n, bytes) in batch.into_iter().enumerate() {
            // Forwarded bytes may come from a broken peer. Bytes that would stop every node at
            // apply, or the log at append, must not enter the log.
            if !codec::looks_like_command(&bytes) || bytes.len() > PAYLOAD_MAX_BYTES {
                tracing::error!(
                    target: LOG_TARGET,
                    bytes = bytes.len(),
                    "a proposal is not a command; it is dropped"
                );
                continue;
            }

            if let Err(reason) = self.check_feature_level(&bytes) {
                tracing::warn!(
                    target: LOG_TARGET,
                    reason,
                    "a proposal is dropped, because it would stop members with an older release"
                );
                continue;
            }

            let mut write = self.inner.raft.write(Payload(bytes)).with_leader(term);
            if n + 1 == last {
                let lost = self.inner.lost.clone();
                let meters = self.inner.published.meters.clone();
                let started = Instant::now();
                write = write.responder(Report(Box::new(
                    move |result: openraft::raft::ClientWriteResult<Types>| {
                        if result.is_err() {
                            meters.proposals_failed.fetch_add(1, Relaxed);
                            lost.send_modify(|n| *n += 1);
                        } else {
                            meters.propose.time(started.elapsed());
                        }
                    },
                )));
            }

            // Sending is ready at once unless the queue is full. `unconstrained`, because a task
            // that has used up its budget would look the same.
            let sent = tokio::task::unconstrained(write.into_future()).now_or_never();
            if !matches!(sent, Some(Ok(()))) {
                self.inner.published.meters.proposals_failed.fetch_add(1, Relaxed);
                self.inner.lost.send_modify(|n| *n += 1);
                return;
            }
        }
    }

    /// Returns the number of batches of [`Handle::propose`] that were refused or lost: then waiting
    /// requests propose again.
    pub fn lost(&self) -> watch::Receiver<u64> {
        self.inner.lost.subscribe()
    }

    /// Proposes one command as the leader and waits until it is applied here. For rare
    /// administrative commands.
    ///
    /// Errors: `NotLeader` (if it was proposed before, its outcome is unknown), `Refused` for bytes
    /// that are not a command or need a higher feature level, `Closed`.
    pub async fn propose_wait(&self, bytes: Bytes) -> Result<u64, Error> {
        if !codec::looks_like_command(&bytes) {
            return Err(Error::Refused("these bytes are no command".into()));
        }
        self.check_feature_level(&bytes).map_err(Error::Refused)?;
        let response = self.inner.raft.client_write(Payload(bytes)).await.map_err(write_error)?;
        Ok(response.log_id.index)
    }

    /// Returns the index that must be applied before a read that begins now. A quorum round that
    /// began after the call has confirmed it.
    ///
    /// Errors: `NotLeader`, `NoQuorum`, `Closed`.
    pub async fn read_index(&self) -> Result<u64, Error> {
        let started = Instant::now();
        let term = self.inner.raft.server_metrics().borrow_watched().vote.leader_id().term;
        let index = match self.inner.raft.get_read_linearizer(ReadPolicy::ReadIndex).await {
            Ok(linearizer) => linearizer.read_log_id().index(),
            Err(RaftError::APIError(LinearizableReadError::ForwardToLeader(to))) => {
                return Err(Error::NotLeader(to.leader_id));
            }
            Err(RaftError::APIError(LinearizableReadError::QuorumNotEnough(e))) => {
                return Err(Error::NoQuorum(e.to_string()));
            }
            Err(RaftError::Fatal(fatal)) => return Err(closed(fatal)),
        };

        let acknowledgements = self.inner.peers.acknowledgements();
        let groups = self.voter_groups();
        if acknowledgements.since(term, &groups) >= Some(started) {
            return Ok(index);
        }

        // Rare: the answers that openraft counted as the quorum are older than the read
        // (`acknowledgements.rs`). Wait for the next heartbeat.
        let limit = self.longest_election();
        let mut leadership = self.leadership();
        tokio::select! { biased;
            () = acknowledgements.wait(term, &groups, started) => Ok(index),
            now = leadership.wait_for(|now| now.term != term) => match now {
                Ok(now) => Err(Error::NotLeader(now.leader)),
                Err(_) => Err(Error::Closed("while a quorum was asked".into())),
            },
            () = tokio::time::sleep(limit) => {
                Err(Error::NoQuorum(format!("no quorum answers within {} ms", limit.as_millis())))
            }
        }
    }

    /// Returns the time since this node sent the newest request that a quorum has acknowledged;
    /// `None` if it does not lead.
    pub fn quorum_ack_age(&self) -> Option<Duration> {
        let term = {
            let server = self.inner.raft.server_metrics();
            let now = server.borrow_watched();
            (now.state == ServerState::Leader).then(|| now.vote.leader_id().term)?
        };
        Some(self.inner.peers.acknowledgements().since(term, &self.voter_groups())?.elapsed())
    }

    /// Resolves when this node has applied everything that the cluster had committed when the node
    /// started: before that, local reads could show a state older than this node showed before it
    /// stopped.
    ///
    /// Errors: `Closed`.
    pub async fn recovered(&self) -> Result<(), Error> {
        // Wait until the leader reports a commit index that covers the log as it was at the start,
        // or what is left of it if a part had no quorum. Later entries do not matter: under load
        // there are always some in progress.
        let tail = self.inner.tail;
        let committed =
            |now: &openraft::RaftMetrics<Types>| now.cluster_committed.map(|id| id.index);
        let is_recovered =
            |now: &_| committed(now).is_some() && committed(now) >= now.last_log_index.min(tail);

        let now = self.inner.raft.wait(None).metrics(is_recovered, "recovered").await;
        let target = committed(&now.map_err(|e| Error::Closed(e.to_string()))?);
        let mut applied = self.applied();
        applied
            .wait_for(|&now| Some(now) >= target)
            .await
            .map(drop)
            .map_err(|e| Error::Closed(e.to_string()))
    }

    /// Returns the client addresses of all members that have one.
    pub fn client_addresses(&self) -> Vec<String> {
        let members = self.inner.peers.members();
        members.values().map(|m| m.client.clone()).filter(|address| !address.is_empty()).collect()
    }

    /// Returns numbers for status and metrics.
    pub fn metrics(&self) -> Metrics {
        let data = self.inner.raft.data_metrics();
        let data = data.borrow_watched();
        let index = |id: &Option<types::LogId>| id.as_ref().map_or(0, |id| id.index);
        let log = self.inner.log.upgrade();
        Metrics {
            term: self.inner.leadership.borrow().term,
            last_log: index(&data.last_log),
            committed: index(&data.cluster_committed),
            applied: *self.inner.published.applied.borrow(),
            snapshot: self.inner.store.newest().map_or(0, |s| s.last().index),
            purged: index(&data.purged),
            log_bytes: log.as_ref().map_or(0, |l| l.wal.bytes_in_memory()),
            log: log.map(|l| l.wal.metrics()).unwrap_or_default(),
        }
    }

    /// Returns the newest snapshot.
    pub fn latest_snapshot(&self) -> Option<StoredSnapshot> {
        self.inner.store.newest().map(|s| s.stored().clone())
    }

    /// Returns all snapshots, oldest first.
    pub fn snapshots(&self) -> Vec<StoredSnapshot> {
        self.inner.store.catalogue()
    }

    /// Returns the longest sequence of applied entries that this node still has without gaps, and
    /// the snapshot (or the empty state) before it. The entries share their bytes with the log.
    ///
    /// Errors: `Refused` if nothing was applied yet, or the log is purged faster than it is read;
    /// `Closed`.
    pub async fn recorded(&self) -> Result<Recorded, Error> {
        for _ in 0..RECORD_TRIES {
            // Read before the state, so that no snapshot is newer than the state.
            let starts: Vec<Option<StoredSnapshot>> =
                std::iter::once(None).chain(self.snapshots().into_iter().map(Some)).collect();

            let (zxid, last, digest) = self.last_applied().await?;
            if last == 0 {
                return Err(Error::Refused(
                    "nothing was applied yet, so there is nothing to record".into(),
                ));
            }

            let log = self.inner.log.upgrade().ok_or_else(closed_while_reading)?;
            for snapshot in starts {
                let first = snapshot.as_ref().map_or(0, |snapshot| snapshot.index() + 1);
                let entries = entries_of(&log.wal, first, last)
                    .map_err(|error| Error::Closed(error.to_string()))?;
                if let Some(entries) = entries {
                    return Ok(Recorded { snapshot, entries, zxid, digest });
                }
            }
        }

        Err(Error::Refused("the log is purged faster than it can be read; try again".into()))
    }

    /// Waits until this node has applied the entry `first`, and returns it with some later ones;
    /// `None` if it is purged already. The caller ends the wait when the node stops.
    ///
    /// Errors: `Closed`.
    pub async fn applied_from(&self, first: u64) -> Result<Option<AppliedEntries>, Error> {
        let mut applied = self.applied();
        applied.wait_for(|index| *index >= first).await.map_err(|_| closed_while_reading())?;

        let (_, last, digest) = self.last_applied().await?;
        let log = self.inner.log.upgrade().ok_or_else(closed_while_reading)?;
        first_entries_of(&log.wal, first, last, digest)
            .map_err(|error| Error::Closed(error.to_string()))
    }

    /// Returns zxid and index of the last applied entry, and the digest after it.
    async fn last_applied(&self) -> Result<(Zxid, u64, Digest), Error> {
        let (sender, receiver) = tokio::sync::oneshot::channel();
        self.on_state(Box::new(move |state| {
            let zxid = state.last_zxid();
            let index = zxid.0.saturating_sub(state.zxid_base());
            let _ = sender.send((zxid, index, state.digest()));
        }));
        receiver.await.map_err(|_| closed_while_reading())
    }

    /// Purges the log up to an index, but not beyond what this node has applied and its newest
    /// snapshot covers.
    ///
    /// Errors: `Closed`.
    pub async fn purge(&self, upto: u64) -> Result<(), Error> {
        let snapshot = self.latest_snapshot().map_or(0, |k| k.index());
        let upto = upto.min(snapshot).min(*self.inner.published.applied.borrow());
        self.inner.raft.trigger().purge_log(upto).await.map_err(closed)
    }

    /// Becomes a sentence when the node must exit at once: the log failed, an entry can't be
    /// applied, or consensus panicked.
    pub fn fatal(&self) -> watch::Receiver<Option<String>> {
        self.inner.published.fatal.subscribe()
    }

    /// Changes the state without a log entry, as a bug or broken memory would.
    #[cfg(feature = "testing")]
    pub fn tamper(&self, f: Box<dyn FnOnce(&mut State) + Send>) {
        self.inner.apply_worker.tamper(f);
    }

    /// Stops this node because of an error that another module found (a digest that differs from
    /// the majority's).
    pub fn fail(&self, reason: String) {
        self.inner.published.fail(reason);
    }

    /// Stops consensus and waits until the log is closed, 5 s at most. Idempotent.
    pub async fn shutdown(&self) {
        self.inner.service.detach();
        for task in self.inner.tasks.lock().drain(..) {
            task.abort();
        }
        // Fails only if openraft panicked before, which `fatal` has reported.
        let _ = self.inner.raft.shutdown().await;
        let mut closed = self.inner.closed.clone();
        // Nothing is ever sent: the channel closes when the log is dropped.
        if tokio::time::timeout(Duration::from_secs(5), closed.changed()).await.is_err() {
            tracing::warn!(
                target: LOG_TARGET,
                "the log is still in use 5 s after consensus was stopped"
            );
        }
    }
}

pub(super) fn closed(fatal: Fatal<Types>) -> Error {
    Error::Closed(fatal.to_string())
}

fn closed_while_reading() -> Error {
    Error::Closed("while its log was read".into())
}

pub(super) fn write_error(error: RaftError<Types, ClientWriteError<Types>>) -> Error {
    match error {
        RaftError::APIError(
            ClientWriteError::ForwardToLeader(to) | ClientWriteError::LogEntryDiscarded(to),
        ) => Error::NotLeader(to.leader_id),
        RaftError::APIError(other) => Error::Refused(other.to_string()),
        RaftError::Fatal(fatal) => closed(fatal),
    }
}

pub(super) fn as_snapshot(
    file: SnapshotFile,
) -> openraft::type_config::alias::SnapshotOf<Types, SnapshotFile> {
    openraft::Snapshot { meta: file.meta().clone(), snapshot: file }
}
