//! The state machine on its own thread: applies entries in log order and passes the results,
//! [`Applied`](quorate_tree::Applied), to [`Deliver`].
//!
//! Guarantees: the runtime never waits for apply (rules.md 10). A chunk of entries is one job of
//! the worker, and the applied index is published once per chunk, after `Deliver::applied` of each
//! entry and before `Deliver::published`. If a reader has requested a view since the last one, a
//! new view is published before that index; otherwise one is created when a reader requests it,
//! between two chunks. An unused view would still cost each later write a copy of what it changes.
//! An entry that does not decode stops the node. A snapshot is written from a clone of the state,
//! on another worker.
//!
//! Not here: sessions, watches (behind `Deliver`), the meaning of commands (core/tree).

use std::any::Any;
use std::collections::VecDeque;
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};

use arc_swap::{ArcSwap, Guard};
use futures::stream::{Stream, StreamExt};
use openraft::storage::{ApplyResponder, EntryResponder, RaftSnapshotBuilder, RaftStateMachine};
use parking_lot::Mutex;
use quorate_common::counters::Meters;
use quorate_model::{NodeId, Zxid};
use quorate_seam::{Worker, WorkerKind};
use quorate_tree::command::{Decoder, zxid_of};
use quorate_tree::{
    Applied, FEATURE_LEVEL_INITIAL, FEATURE_LEVEL_LATEST, State, View, recipe::Recipes,
};
use tokio::sync::{oneshot, watch};
use tokio::time::Instant;

use crate::{
    Deliver, Identity, as_snapshot,
    snapshot_store::{SnapshotFile, Store},
    types::{Entry, EntryPayload, LogId, Payload, SnapshotMeta, StoredMembership, Types, term_of},
};

/// The name of this module in the log and in `log.level`.
const LOG_TARGET: &str = "quorate_server::raft::state_machine";

/// Maximum number of entries in one job: readers and clients are served after each.
const CHUNK_ENTRIES: usize = 1024;

/// Recipes run, and may recurse, on this thread (rules.md 10).
pub(super) const STACK_BYTES: usize = 32 * 1024 * 1024;

/// What the apply worker publishes for other threads.
pub(super) struct Published {
    view: ArcSwap<View>,
    /// The zxid of `view`, for readers that wait for a newer one.
    viewed: watch::Sender<Zxid>,
    /// Whether a reader has requested a view since the last one.
    view_requested: AtomicBool,
    /// Whether a job that creates a view between two chunks is queued.
    view_queued: AtomicBool,
    /// The zxid of the last entry that was applied and delivered.
    zxid: AtomicU64,
    /// Whether the node has finished starting: everything known to be committed at its start is
    /// applied.
    pub(super) open: AtomicBool,
    /// Whether a leader lacked entries that this node knows to be committed (`conflict.rs`).
    pub(super) conflict: AtomicBool,
    /// The applied log index; 0 before anything was applied.
    pub(super) applied: watch::Sender<u64>,
    /// The term of the last applied entry.
    pub(super) term: watch::Sender<u64>,
    /// Total size of the commands that were applied since the node started, in bytes.
    pub(super) bytes: AtomicU64,
    /// Number of znodes in the state.
    pub(super) znodes: AtomicU64,
    /// Total size of their data, in bytes.
    pub(super) data_bytes: AtomicU64,
    /// Size of the keys with their history, in bytes.
    pub(super) key_bytes: AtomicU64,
    /// The feature level of the state.
    pub(super) feature_level: AtomicU32,
    pub(super) fatal: watch::Sender<Option<String>>,
    /// The id of this node, for the log.
    pub(super) node: NodeId,
    pub(super) meters: Arc<Meters>,
    /// While this node leads: batches that are appended and not yet known to be held by a quorum,
    /// by their last index.
    appended: Mutex<Option<VecDeque<(u64, Instant)>>>,
}

/// Maximum number of batches whose time is recorded; there are more only if no quorum answers.
const APPENDED_MAX: usize = 1024;

impl Published {
    pub(super) fn new(node: NodeId, meters: Arc<Meters>) -> Arc<Self> {
        Arc::new(Self {
            node,
            meters,
            appended: Mutex::default(),
            view: ArcSwap::from_pointee(State::new().view()),
            viewed: watch::Sender::new(Zxid(0)),
            view_requested: AtomicBool::new(false),
            view_queued: AtomicBool::new(false),
            zxid: AtomicU64::new(0),
            open: AtomicBool::new(false),
            conflict: AtomicBool::new(false),
            applied: watch::Sender::new(0),
            term: watch::Sender::new(0),
            bytes: AtomicU64::new(0),
            znodes: AtomicU64::new(0),
            data_bytes: AtomicU64::new(0),
            key_bytes: AtomicU64::new(0),
            feature_level: AtomicU32::new(FEATURE_LEVEL_INITIAL),
            fatal: watch::Sender::new(None),
        })
    }

    /// Returns the zxid of the last entry that was applied and delivered.
    pub(super) fn zxid(&self) -> Zxid {
        Zxid(self.zxid.load(Ordering::Acquire))
    }

    /// Requests a view at the end of the next chunk.
    pub(super) fn request_view(&self) {
        // Read before writing: under load it is already set, and the cache line stays shared
        // between the cores.
        if !self.view_requested.load(Ordering::Relaxed) {
            self.view_requested.store(true, Ordering::Relaxed);
        }
    }

    fn publish_view(&self, state: &State) {
        self.view.store(Arc::new(state.view()));
        self.viewed.send_replace(state.last_zxid());
    }

    /// Sets whether this node leads.
    pub(super) fn lead(&self, leads: bool) {
        *self.appended.lock() = leads.then(VecDeque::new);
    }

    /// Records that a batch was passed to the log.
    pub(super) fn appended(&self, last: u64, at: Instant) {
        if let Some(appended) = &mut *self.appended.lock() {
            if appended.len() == APPENDED_MAX {
                appended.pop_front();
            }
            appended.push_back((last, at));
        }
    }

    /// Records that a quorum holds everything up to an index.
    pub(super) fn committed(&self, index: u64) {
        let mut appended = self.appended.lock();
        let Some(appended) =
            appended.as_mut().filter(|a| a.front().is_some_and(|(last, _)| *last <= index))
        else {
            return;
        };
        let now = Instant::now();
        while let Some(&(last, at)) = appended.front()
            && last <= index
        {
            appended.pop_front();
            self.meters.quorum_ack.time(now - at);
        }
    }

    /// Stops the node. Only the first sentence is kept, because later failures are its
    /// consequences.
    pub(super) fn fail(&self, reason: String) {
        self.fatal.send_if_modified(|fatal| {
            let first = fatal.is_none();
            if first {
                tracing::error!(
                    target: LOG_TARGET,
                    node = %self.node,
                    reason = %reason,
                    "this node must stop"
                );
                *fatal = Some(reason);
            }
            first
        });
    }
}

/// Marks the error message about data of another cluster.
pub(super) const WRONG_CLUSTER: &str = "to another cluster:";

type OnState = Box<dyn FnOnce(&State) + Send>;

pub(super) enum Job {
    Apply {
        entries: Vec<Entry>,
        /// Responders for requests that wait until one of the entries is applied.
        waiting: Vec<ApplyResponder<Types>>,
        done: oneshot::Sender<Result<(), String>>,
    },
    OnState(OnState),
    /// Create a view of the current state, between two chunks.
    PublishView,
    #[cfg(feature = "testing")]
    Tamper(Box<dyn FnOnce(&mut State) + Send>),
    Freeze(oneshot::Sender<State>),
    Install {
        state: Box<State>,
        last: LogId,
        done: oneshot::Sender<Result<(), String>>,
    },
}

/// Passes jobs to the apply worker. Cheap to clone.
#[derive(Clone)]
pub(super) struct ApplyWorker {
    jobs: Arc<Worker<Job>>,
    published: Arc<Published>,
}

impl ApplyWorker {
    /// Starts the apply worker.
    ///
    /// Errors: the system can't start a thread.
    pub(super) fn spawn(
        kind: &WorkerKind,
        identity: Identity,
        published: Arc<Published>,
        deliver: Box<dyn Deliver>,
        recipes: Arc<dyn Recipes>,
        store: Store,
    ) -> io::Result<Self> {
        let mut applier = Applier {
            state: State::new(),
            decoder: Decoder::default(),
            identity,
            published: published.clone(),
            deliver,
            recipes,
            store,
        };

        let worker = Worker::spawn(kind, "apply", STACK_BYTES, move |jobs: &mut Vec<Job>| {
            jobs.drain(..).for_each(|job| applier.run(job));
        })?;
        Ok(Self { jobs: Arc::new(worker), published })
    }

    /// Returns a view that shows `zxid`. `None`: one is created as soon as that is applied, see
    /// [`ApplyWorker::viewed`].
    pub(super) fn view(&self, zxid: Zxid) -> Option<Guard<Arc<View>>> {
        let published = &*self.published;
        published.request_view();
        let view = published.view.load();
        if view.zxid() >= zxid {
            return Some(view);
        }
        // The current chunk may have started before the request. One job is enough for all readers;
        // the worker clears the flag before it reads the state.
        if !published.view_queued.swap(true, Ordering::AcqRel) {
            let _ = self.jobs.send(Job::PublishView);
        }
        None
    }

    /// Returns the newest view, which may be old; does not request a new one.
    pub(super) fn newest_view(&self) -> Guard<Arc<View>> {
        self.published.view.load()
    }

    /// Returns the zxid of the newest view, and its changes.
    pub(super) fn viewed(&self) -> watch::Receiver<Zxid> {
        self.published.viewed.subscribe()
    }

    /// Runs `f` between two chunks; never if the node is stopping.
    pub(super) fn on_state(&self, f: OnState) {
        let _ = self.jobs.send(Job::OnState(f));
    }

    #[cfg(feature = "testing")]
    pub(super) fn tamper(&self, f: Box<dyn FnOnce(&mut State) + Send>) {
        let _ = self.jobs.send(Job::Tamper(f));
    }

    async fn run_job<T>(&self, job: impl FnOnce(oneshot::Sender<T>) -> Job) -> io::Result<T> {
        let (done, answer) = oneshot::channel();
        self.jobs.send(job(done)).map_err(|_| ended())?;
        answer.await.map_err(|_| ended())
    }
}

/// The data of the apply worker.
struct Applier {
    state: State,
    decoder: Decoder,
    identity: Identity,
    published: Arc<Published>,
    deliver: Box<dyn Deliver>,
    recipes: Arc<dyn Recipes>,
    store: Store,
}

impl Applier {
    fn run(&mut self, job: Job) {
        match job {
            Job::Apply { entries, waiting, done } => {
                let result = self.apply(entries);
                match &result {
                    Ok(()) => waiting.into_iter().for_each(|responder| responder.send(())),
                    Err(reason) => self.published.fail(reason.clone()),
                }
                // The receiver may be gone: under little load, it doesn't wait for the result.
                let _ = done.send(result);
            }
            Job::OnState(f) => f(&self.state),
            Job::PublishView => {
                self.published.view_queued.store(false, Ordering::Release);
                if *self.published.viewed.borrow() < self.state.last_zxid() {
                    self.published.publish_view(&self.state);
                }
                // Readers that wait for a view are woken as after a chunk.
                self.deliver.published(&self.state);
            }
            #[cfg(feature = "testing")]
            Job::Tamper(f) => f(&mut self.state),
            Job::Freeze(done) => {
                let _ = done.send(self.state.clone());
            }
            Job::Install { state, last, done } => {
                if let Err(reason) = check_versions(&state, &*self.recipes) {
                    self.published.fail(reason.clone());
                    let _ = done.send(Err(reason));
                    return;
                }

                let old = std::mem::replace(&mut self.state, *state);
                self.state.prepare(&*self.recipes);
                self.deliver.installed(&self.state);
                self.published.request_view();
                self.publish(last);
                self.store.drop_later(old);
                let _ = done.send(Ok(()));
            }
        }
    }

    fn apply(&mut self, entries: Vec<Entry>) -> Result<(), String> {
        let started = Instant::now();
        let mut last = None;
        let mut bytes = 0;

        for entry in entries {
            if let EntryPayload::Normal(Payload(data)) = &entry.payload {
                bytes += data.len() as u64;
            }
            // After a panic the state is incomplete. So the panic goes on and ends the worker, and
            // nothing reads the state.
            match catch_unwind(AssertUnwindSafe(|| self.apply_entry(&entry))) {
                Ok(result) => result?,
                Err(panic) => {
                    self.published.fail(stopped_at(entry.log_id.index, &*panic));
                    resume_unwind(panic);
                }
            }
            last = Some(entry.log_id);
        }

        if let Some(last) = last {
            self.published.bytes.fetch_add(bytes, Ordering::Relaxed);
            self.publish(last);
            self.deliver.published(&self.state);
            self.published.meters.apply.time(started.elapsed());
        }
        Ok(())
    }

    fn apply_entry(&mut self, entry: &Entry) -> Result<(), String> {
        if let Some(applied) = step(&mut self.state, &mut self.decoder, &*self.recipes, entry)? {
            self.check_cluster()?;
            check_versions(&self.state, &*self.recipes)?;
            // etcd's API reads keys and permissions from the newest view, without asking for one.
            if applied.keys.is_some() || applied.access_changed {
                self.published.request_view();
            }
            self.deliver.applied(&self.state, applied);
        }
        Ok(())
    }

    fn check_cluster(&self) -> Result<(), String> {
        let Identity { cluster, id } = self.identity;
        match self.state.cluster() {
            Some(found) if found != cluster => Err(format!(
                "the log belongs {WRONG_CLUSTER} {found:032x}, node {id} to cluster \
                 {cluster:032x}; give the node its own data directory"
            )),
            _ => Ok(()),
        }
    }

    fn publish(&mut self, last: LogId) {
        if self.published.view_requested.swap(false, Ordering::Relaxed) {
            self.published.publish_view(&self.state);
        }
        let stats = self.state.stats();
        self.published.znodes.store(stats.znodes as u64, Ordering::Relaxed);
        self.published.data_bytes.store(stats.data_bytes, Ordering::Relaxed);
        self.published.key_bytes.store(self.state.keys().bytes(), Ordering::Relaxed);
        self.published.feature_level.store(self.state.feature_level(), Ordering::Release);
        self.published.zxid.store(self.state.last_zxid().0, Ordering::Release);
        self.published.applied.send_replace(last.index);
        self.published.meters.log_replay.reached(last.index);
        let term = term_of(&last);
        self.published.term.send_if_modified(|t| std::mem::replace(t, term) != term);
    }
}

/// Checks that this build supports the feature level and the engine epoch of the log; otherwise it
/// would have to guess (rules.md 5, 25).
///
/// Errors: a sentence that says what to do.
fn check_versions(state: &State, recipes: &dyn Recipes) -> Result<(), String> {
    let advice =
        "start this node with a version that the other members have: it continues where it stopped";
    let level = state.feature_level();
    if level > FEATURE_LEVEL_LATEST {
        return Err(format!(
            "the log asks for feature level {level}, this build runs {FEATURE_LEVEL_INITIAL} to \
             {FEATURE_LEVEL_LATEST}; {advice}"
        ));
    }

    let required = state.engine_epoch();
    let supported = recipes.epochs();
    // The epoch is 0 until all standard recipes are installed.
    if required == 0 || supported.contains(&required) {
        return Ok(());
    }

    Err(format!(
        "the log asks for engine epoch {required}, this build runs {} to {}; {advice}",
        supported.start(),
        supported.end()
    ))
}

/// Returns the message for an entry whose application has panicked, with the way past it.
pub(super) fn stopped_at(index: u64, panic: &(dyn Any + Send)) -> String {
    let text = panic.downcast_ref::<String>().map(String::as_str);
    let reason =
        text.or_else(|| panic.downcast_ref::<&str>().copied()).unwrap_or("no reason is known");
    format!(
        "log entry {index} cannot be applied: {reason}; if every node stops at this entry, keep \
         all that came before it with `quorate recover --force-new-cluster --stop-before {index}` \
         (docs/backup.md)"
    )
}

/// Applies one entry. Returns `None` if it has no command.
///
/// Errors: a sentence for a command that this build does not know.
pub(super) fn step(
    state: &mut State,
    decoder: &mut Decoder,
    recipes: &dyn Recipes,
    entry: &Entry,
) -> Result<Option<Applied>, String> {
    let index = entry.log_id.index;
    let term = term_of(&entry.log_id);
    let zxid = zxid_of(state.zxid_base(), index);

    match &entry.payload {
        EntryPayload::Normal(Payload(data)) => {
            let command = decoder.decode(data).map_err(|e| {
                format!(
                    "log entry {index} of term {term} cannot be applied: {e}; this build is older \
                     than the one that proposed it, or the log is damaged"
                )
            })?;
            return Ok(Some(state.apply(zxid, term, &command, recipes)));
        }
        // The very first entry has index 0 and comes before all zxids.
        EntryPayload::Blank | EntryPayload::Membership(_) if zxid > state.last_zxid() => {
            state.skip(zxid)
        }
        EntryPayload::Blank | EntryPayload::Membership(_) => {}
    }
    Ok(None)
}

/// openraft's interface to the apply worker.
pub(super) struct StateMachine {
    apply_worker: ApplyWorker,
    store: Store,
    published: Arc<Published>,
    /// The last entry that was passed to the worker.
    applied: Option<LogId>,
    membership: StoredMembership,
    /// The result of the last chunk that was passed to the worker.
    under_way: Option<oneshot::Receiver<Result<(), String>>>,
}

impl StateMachine {
    pub(super) fn new(apply_worker: ApplyWorker, store: Store, published: Arc<Published>) -> Self {
        Self {
            apply_worker,
            store,
            published,
            applied: None,
            membership: StoredMembership::default(),
            under_way: None,
        }
    }

    /// Returns a copy of the state after everything that was passed to the worker so far, and the
    /// metadata for a snapshot of it.
    ///
    /// Errors: the worker has ended.
    pub(super) async fn freeze(&mut self) -> io::Result<(State, SnapshotMeta)> {
        let state = self.apply_worker.run_job(Job::Freeze).await?;
        Ok((
            state,
            SnapshotMeta { last_log_id: self.applied, last_membership: self.membership.clone() },
        ))
    }

    /// Stores the result of the current chunk for later, and waits for the one before it.
    async fn wait_for_previous(
        &mut self,
        next: Option<oneshot::Receiver<Result<(), String>>>,
    ) -> io::Result<()> {
        match std::mem::replace(&mut self.under_way, next) {
            Some(done) => done.await.map_err(|_| ended())?.map_err(io::Error::other),
            None => Ok(()),
        }
    }
}

fn ended() -> io::Error {
    io::Error::other("the apply thread has ended")
}

impl RaftStateMachine<Types> for StateMachine {
    type SnapshotData = SnapshotFile;
    type SnapshotBuilder = Builder;

    async fn applied_state(&mut self) -> io::Result<(Option<LogId>, StoredMembership)> {
        Ok((self.applied, self.membership.clone()))
    }

    /// Returns when all but the last chunk are applied; during the node's start, when all are. To
    /// learn whether an entry is applied, ask the worker or [`Published`]. So a single entry needs
    /// no way back from the worker to the runtime, and under load the worker always has its next
    /// chunk.
    async fn apply<S>(&mut self, entries: S) -> io::Result<()>
    where
        S: Stream<Item = io::Result<EntryResponder<Types>>> + Unpin + openraft::OptionalSend,
    {
        let mut chunks = entries.ready_chunks(CHUNK_ENTRIES);
        while let Some(chunk) = chunks.next().await {
            let mut entries = Vec::with_capacity(chunk.len());
            let mut waiting = Vec::new();
            for item in chunk {
                let (entry, responder) = item?;
                self.applied = Some(entry.log_id);
                if let EntryPayload::Membership(m) = &entry.payload {
                    self.membership = StoredMembership::new(Some(entry.log_id), m.clone());
                }
                waiting.extend(responder);
                entries.push(entry);
            }

            let (done, outcome) = oneshot::channel();
            self.apply_worker
                .jobs
                .send(Job::Apply { entries, waiting, done })
                .map_err(|_| ended())?;
            self.wait_for_previous(Some(outcome)).await?;
        }

        if self.published.open.load(Ordering::Relaxed) {
            Ok(())
        } else {
            self.wait_for_previous(None).await
        }
    }

    /// openraft asks for one only after a snapshot was written (`snapshots.rs`): if openraft wrote
    /// one itself, a full disk would stop the node. `force` is set at the start of a node whose log
    /// is purged and whose snapshots are missing.
    async fn try_create_snapshot_builder(&mut self, force: bool) -> Option<Builder> {
        if force {
            return Some(self.get_snapshot_builder().await);
        }
        // A snapshot that was received but is not installed yet has a newer state than this node.
        let newest = self.store.newest().filter(|newest| Some(newest.last()) <= self.applied)?;
        Some(Builder::Written(newest))
    }

    async fn get_snapshot_builder(&mut self) -> Builder {
        Builder::New { frozen: Some(self.freeze().await.map(Box::new)), store: self.store.clone() }
    }

    async fn install_snapshot(
        &mut self,
        meta: &SnapshotMeta,
        snapshot: SnapshotFile,
    ) -> io::Result<()> {
        let Some(last) = meta.last_log_id else {
            return Err(io::Error::other("the snapshot holds nothing"));
        };

        let started = Instant::now();
        self.store.adopt(&snapshot).await?;
        let state = Box::new(self.store.load(&snapshot).await?);
        let zxid = state.last_zxid();
        self.apply_worker
            .run_job(|done| Job::Install { state, last, done })
            .await?
            .map_err(io::Error::other)?;

        let node = self.published.node;
        let took = started.elapsed();
        self.published.meters.snapshot_install.time(took);
        tracing::info!(
            target: LOG_TARGET,
            %node,
            %zxid,
            index = last.index,
            ms = took.as_millis() as u64,
            "snapshot installed"
        );

        self.applied = Some(last);
        self.membership = meta.last_membership.clone();
        Ok(())
    }

    async fn get_current_snapshot(
        &mut self,
    ) -> io::Result<Option<openraft::type_config::alias::SnapshotOf<Types, SnapshotFile>>> {
        Ok(self.store.newest().map(as_snapshot))
    }
}

/// The source of a snapshot for openraft.
pub(super) enum Builder {
    /// An existing file.
    Written(SnapshotFile),
    /// A copy of the state that still has to be written.
    New { frozen: Option<io::Result<Box<(State, SnapshotMeta)>>>, store: Store },
}

impl RaftSnapshotBuilder<Types> for Builder {
    type SnapshotData = SnapshotFile;

    async fn build_snapshot(
        &mut self,
    ) -> io::Result<openraft::type_config::alias::SnapshotOf<Types, SnapshotFile>> {
        match self {
            Self::Written(file) => Ok(as_snapshot(file.clone())),
            Self::New { frozen, store } => {
                let frozen = frozen
                    .take()
                    .ok_or_else(|| io::Error::other("this builder has built already"))?;
                let (state, meta) = *frozen?;
                Ok(as_snapshot(store.build(state, meta).await?))
            }
        }
    }
}
