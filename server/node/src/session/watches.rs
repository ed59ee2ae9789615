//! [`Watches`]: the watches of this node's connections, on the apply thread.
//!
//! One table (core/tree `watch.rs`) says which watches match a change; this file records how far
//! each watch has got. A watch whose connection has a full queue falls behind: it remembers the
//! last change that it was sent and gets nothing more. When the queue has drained, it gets the rest
//! from the replicated history, or `Resync` if the history no longer goes back that far (rules.md
//! 16). So a slow reader costs a bounded amount of memory and loses nothing silently.
//!
//! ZooKeeper's watches belong to a connection as a whole. They are in the same table
//! ([`Watches::register`]), and the caller passes the zxid at which it read. Such a connection
//! cannot catch up: if it falls behind it is closed, and its client registers its watches again.
//!
//! Watches need no session. They are never in the log or in a snapshot.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, atomic::Ordering},
};

use quorate_common::{counters::Meters, error::RequestError};
use quorate_model::{
    Code, EventKind, Stat, WatchKind, WatchMode, Zxid, path::is_under, path::parent_of,
};
use quorate_tree::{
    Change, State, Subject,
    watch::{WatchCounts, WatchRequest, WatchTable, WatcherId, event_path, may_receive_event},
};

use super::{
    handle::Connection,
    missed::MissedChanges,
    outbox::{EventDetails, WatchMessage},
    work::count_visits,
};

/// Maximum number of watches of one connection; each uses some 300 bytes here.
pub const WATCHES_PER_CONNECTION_MAX: usize = 100_000;

/// Maximum size of the events that wait for a connection that cannot catch up, in bytes, estimated.
/// One entry may cause events for ten thousand ephemerals; the events share their memory with the
/// history, so the true cost is a fraction.
const ZOOKEEPER_EVENTS_MAX_BYTES: usize = 64 * 1024 * 1024;

/// Maximum number of paths that a ZooKeeper connection may watch. ZooKeeper has no such limit; this
/// one is about 200 MB.
pub const ZOOKEEPER_WATCHES_MAX: usize = 1_000_000;

/// A client's request for a watch.
#[derive(Clone, Debug)]
pub struct WatchSpec {
    /// The client's id of the watch, unique on its connection.
    pub id: u64,
    /// The watched path.
    pub path: Arc<str>,
    /// Whether the watch is one-shot or persistent, and whether it includes descendants.
    pub mode: WatchMode,
    /// For one-shot watches: whether they watch data or children.
    pub kind: WatchKind,
    /// The last change seen: (zxid, index within it); index `u32::MAX` means all of that entry.
    /// `None`: from now on.
    pub after: Option<(Zxid, u32)>,
    /// Whether changes of ACLs are sent, too.
    pub acl_events: bool,
    /// Whether events include the data as of delivery.
    pub with_values: bool,
}

/// The name of [`WatchSpec`] in 0.1.0.
#[deprecated(since = "0.2.0", note = "renamed to `WatchSpec`")]
pub type Order = WatchSpec;

#[derive(Debug)]
struct ActiveWatch {
    connection: Arc<Connection>,
    spec: WatchSpec,
    subject: Subject,
    /// The last change that was sent, or skipped by the filter.
    last_sent: (Zxid, u32),
    /// Whether the watch fell behind and has to catch up from the history.
    behind: bool,
}

/// All watches of this node.
#[derive(Default)]
pub struct Watches {
    table: WatchTable,
    /// Native watches, by connection and id.
    armed: BTreeMap<(u64, u64), ActiveWatch>,
    /// Number of native watches of each connection.
    counts: BTreeMap<u64, usize>,
    /// The keys of the watches that are behind.
    behind: BTreeSet<(u64, u64)>,
    missed: MissedChanges,
    /// Connections with ZooKeeper's watches, by their id: in the table, their watch has number 0.
    zookeeper_connections: BTreeMap<u64, Arc<Connection>>,
    /// Zxid of the last entry whose changes were sent.
    delivered: Zxid,
    /// Connections whose view was too old to register a watch; woken when the next view is
    /// published.
    waiting: BTreeMap<u64, Arc<Connection>>,
    hits: Vec<(WatcherId, EventKind)>,
    meters: Arc<Meters>,
}

impl std::fmt::Debug for Watches {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Watches").field("armed", &self.armed.len()).finish_non_exhaustive()
    }
}

impl Watches {
    /// Creates an empty set of watches.
    pub fn new(meters: Arc<Meters>) -> Self {
        Self { meters, ..Self::default() }
    }

    /// Returns the number of connections with watches.
    pub fn connections(&self) -> usize {
        self.table.connections()
    }

    /// Returns the number of watched paths.
    pub fn paths(&self) -> usize {
        self.table.paths()
    }

    /// Calls `show` with path and connection of every watch. For operators: it takes time in
    /// proportion to their number.
    pub fn each(&self, show: &mut dyn FnMut(&str, u64)) {
        self.table.each(show);
    }

    /// Returns the number of watches.
    pub fn count(&self) -> usize {
        self.by_kind().iter().map(|&(_, count)| count as usize).sum()
    }

    /// Returns the number of registered watches, in constant time.
    pub fn registered_total(&self) -> usize {
        self.table.counts().total()
    }

    /// Returns the number of registered watches of one connection.
    pub fn registered_by(&self, connection: u64) -> usize {
        self.table.watches_of(connection)
    }

    /// Returns the number of watches by kind. Those that fell behind, and have to catch up from the
    /// history, are counted as a kind of their own.
    pub fn by_kind(&self) -> Vec<(&'static str, u64)> {
        let WatchCounts { data, children, persistent, recursive } = self.table.counts();
        let behind = self.behind.len();
        [
            ("data", data),
            ("children", children),
            ("persistent", persistent),
            ("recursive", recursive),
            ("behind", behind),
        ]
        .map(|(kind, count)| (kind, count as u64))
        .into()
    }

    /// Returns the zxid of the last entry whose changes were sent. To register a watch, a caller
    /// must have read at this zxid or later, under the same lock.
    pub fn delivered_up_to(&self) -> Zxid {
        self.delivered
    }

    /// Wakes a connection when the next view is published. The caller must check the view again
    /// after this call, because a new one may just have been published.
    pub fn wait(&mut self, connection: &Arc<Connection>) {
        self.waiting.insert(connection.id, connection.clone());
    }

    /// Registers a watch for a connection as a whole; registering it twice has no effect.
    ///
    /// Before: `seen` is not below [`Watches::delivered_up_to`], so that no change is lost between
    /// the read and the watch. Errors: `LimitExceeded` beyond [`ZOOKEEPER_WATCHES_MAX`] paths;
    /// nothing was registered.
    pub fn register(
        &mut self,
        connection: &Arc<Connection>,
        seen: Zxid,
        path: &str,
        mode: WatchMode,
        kind: WatchKind,
    ) -> Result<(), RequestError> {
        if self.table.watches_of(connection.id) >= ZOOKEEPER_WATCHES_MAX {
            return Err(RequestError::new(
                Code::LimitExceeded,
                format!("too many watched paths on one connection: limit {ZOOKEEPER_WATCHES_MAX}"),
            ));
        }

        let request =
            WatchRequest { path: path.into(), mode, kind, acl_events: false, since: seen };
        self.table.add(
            WatcherId { connection: connection.id, watch: 0 },
            request,
            &connection.subject(),
        );
        self.zookeeper_connections.entry(connection.id).or_insert_with(|| connection.clone());
        Ok(())
    }

    /// Whether a connection as a whole has this watch on a path.
    pub fn registered(
        &self,
        connection: u64,
        path: &str,
        mode: WatchMode,
        kind: WatchKind,
    ) -> bool {
        self.table.contains(WatcherId { connection, watch: 0 }, path, mode, kind)
    }

    /// Removes this watch of a connection. Returns whether it existed.
    pub fn unregister(
        &mut self,
        connection: u64,
        path: &str,
        mode: WatchMode,
        kind: WatchKind,
    ) -> bool {
        self.table.cancel(WatcherId { connection, watch: 0 }, path, mode, kind)
    }

    /// Updates the identities of a connection for all its watches.
    pub fn authenticated(&mut self, connection: &Connection) {
        self.table.authenticate(connection.id, &connection.subject());
    }

    /// Called when a view was published: adds the connections that waited for it to `dirty`.
    pub fn published(&mut self, dirty: &mut Vec<Arc<Connection>>) {
        let waited = std::mem::take(&mut self.waiting);
        dirty.extend(waited.into_values().filter(|connection| connection.mark_dirty()));
    }

    /// Adds a watch: sends the changes that it missed, then all later ones.
    pub fn add(&mut self, state: &State, connection: &Arc<Connection>, spec: WatchSpec) {
        if connection.outbox.is_closed() {
            // The watch may have waited for this node to catch up while its connection was closed;
            // it would never be removed.
            return;
        }

        let key = (connection.id, spec.id);
        let of_connection = self.counts.get(&connection.id).copied().unwrap_or(0);
        if of_connection >= WATCHES_PER_CONNECTION_MAX || self.armed.contains_key(&key) {
            end(connection, spec.id, Code::LimitExceeded);
            return;
        }

        let now = state.last_zxid();
        let last_sent = spec.after.unwrap_or((now, u32::MAX));
        let subject = connection.subject();
        let mut armed =
            ActiveWatch { connection: connection.clone(), spec, subject, last_sent, behind: false };
        if last_sent.0 > now {
            // The caller waits until the state has reached this zxid, so only a cluster that was
            // restored to an older state gets here.
            end(connection, armed.spec.id, Code::Behind);
            return;
        }

        if !connection.outbox.push_event(armed.spec.id, WatchMessage::Established(now)) {
            // Even this event doesn't fit: the client requests more watches than it reads events.
            connection
                .outbox
                .close(Code::Overloaded, "the client does not read the events of its watches");
            return;
        }

        if armed.spec.after.is_some() {
            let covered =
                state.history().from_cursor(armed.last_sent.0, armed.last_sent.1).is_some();
            let counter = if covered { &self.meters.resumed } else { &self.meters.resyncs };
            counter.fetch_add(1, Ordering::Relaxed);
        }
        if !catch_up(state, &mut self.missed, &mut armed) {
            return;
        }

        add_to_table(&mut self.table, &armed, now);
        if armed.behind {
            self.behind.insert(key);
        }
        self.counts.insert(connection.id, of_connection + 1);
        self.armed.insert(key, armed);
    }

    /// Removes a watch at the client's request.
    pub fn remove(&mut self, connection: u64, watch: u64) {
        if self.armed.remove(&(connection, watch)).is_none() {
            return;
        }
        self.table.remove(WatcherId { connection, watch });
        self.behind.remove(&(connection, watch));
        if let Some(count) = self.counts.get_mut(&connection) {
            *count -= 1;
        }
    }

    /// Removes all watches of a connection.
    pub fn remove_connection(&mut self, connection: u64) {
        self.table.remove_connection(connection);
        self.zookeeper_connections.remove(&connection);
        self.counts.remove(&connection);

        let keys = (connection, 0)..=(connection, u64::MAX);
        for (key, _) in self.armed.extract_if(keys, |_, _| true) {
            count_visits(1);
            self.behind.remove(&key);
        }
    }

    /// Sends a change to all watches that match it; `dirty` gets the connections that have
    /// something to send.
    pub fn deliver(
        &mut self,
        state: &State,
        change: &Arc<Change>,
        dirty: &mut Vec<Arc<Connection>>,
    ) {
        self.delivered = change.zxid;
        self.table.matches(change, state.access(), &mut self.hits);
        #[cfg(feature = "mutants")]
        if quorate_tree::mutants::is_on(quorate_tree::mutants::Mutant::DroppedEvent)
            && change.zxid.0.is_multiple_of(61)
        {
            self.hits.clear();
        }

        self.meters.events.fetch_add(self.hits.len() as u64, Ordering::Relaxed);
        let mut hits = std::mem::take(&mut self.hits);
        for (watcher, kind) in hits.drain(..) {
            count_visits(1);
            if watcher.watch == 0 {
                let Some(connection) = self.zookeeper_connections.get(&watcher.connection) else {
                    continue;
                };
                let message = WatchMessage::Changed { change: change.clone(), kind, details: None };
                if !connection.outbox.push_event_within(ZOOKEEPER_EVENTS_MAX_BYTES, 0, message) {
                    connection.outbox.close(
                        Code::Overloaded,
                        "the client does not read the events of its watches",
                    );
                }
                if connection.mark_dirty() {
                    dirty.push(connection.clone());
                }
                continue;
            }

            let key = (watcher.connection, watcher.watch);
            let Some(armed) = self.armed.get_mut(&key) else { continue };
            let one_shot = armed.spec.mode == WatchMode::OneShot;
            if !armed.behind {
                let details = event_details(state, armed, change, kind);
                let message = WatchMessage::Changed { change: change.clone(), kind, details };
                if armed.connection.outbox.push_event(armed.spec.id, message) {
                    armed.last_sent = (change.zxid, change.index);
                } else {
                    armed.behind = true;
                    self.behind.insert(key);
                }
                if armed.connection.mark_dirty() {
                    dirty.push(armed.connection.clone());
                }
            }

            // A one-shot that fell behind stays here until it has been sent its change; the table
            // has already removed it.
            if one_shot && !armed.behind {
                self.remove(watcher.connection, watcher.watch);
            }
        }

        self.hits = hits;
    }

    /// Sends the watches of a drained connection the changes that they missed.
    pub fn drained(&mut self, state: &State, connection: u64) {
        while let Some(&key) = self.behind.range((connection, 0)..=(connection, u64::MAX)).next() {
            count_visits(1);
            let armed =
                self.armed.get_mut(&key).expect("a watch that is removed is no longer behind");
            if !catch_up(state, &mut self.missed, armed) {
                self.remove(connection, key.1);
                continue;
            }

            add_to_table(&mut self.table, armed, state.last_zxid());
            if armed.behind {
                // The queue is full again. The other watches continue when it has drained.
                return;
            }
            self.behind.remove(&key);
        }
    }

    /// Called when a snapshot replaced the state: each watch continues after the last change that
    /// it was sent, or gets `Resync`. Connections with ZooKeeper's watches are closed: their
    /// clients connect and register again (rules.md 17).
    pub fn installed(&mut self, state: &State, dirty: &mut Vec<Arc<Connection>>) {
        self.delivered = state.last_zxid();
        for connection in self.zookeeper_connections.values() {
            connection.outbox.close(
                Code::Closing,
                "this node was brought up to date by a snapshot; connect again",
            );
        }

        self.missed = MissedChanges::default();
        self.behind.clear();

        let mut ended = Vec::new();
        for (key, armed) in &mut self.armed {
            count_visits(1);
            if catch_up(state, &mut self.missed, armed) {
                add_to_table(&mut self.table, armed, self.delivered);
            } else {
                ended.push(*key);
            }
            if armed.behind {
                self.behind.insert(*key);
            }
            if armed.connection.mark_dirty() {
                dirty.push(armed.connection.clone());
            }
        }

        for (connection, watch) in ended {
            self.remove(connection, watch);
        }
    }

    /// Sends watches without recent events the current zxid, so that the history still reaches back
    /// to it if they resume after a long silence.
    pub fn progress(&mut self, state: &State, dirty: &mut Vec<Arc<Connection>>) {
        // Frees the index of a past burst of resumed watches.
        self.missed = MissedChanges::default();

        let now = state.last_zxid();
        for armed in self.armed.values_mut() {
            count_visits(1);
            if armed.behind || armed.last_sent.0 >= now || armed.spec.mode == WatchMode::OneShot {
                continue;
            }
            if armed.connection.outbox.push_event(armed.spec.id, WatchMessage::Progress(now)) {
                armed.last_sent = (now, u32::MAX);
                if armed.connection.mark_dirty() {
                    dirty.push(armed.connection.clone());
                }
            }
        }
    }
}

fn end(connection: &Connection, watch: u64, code: Code) {
    // If it doesn't fit, the client notices at its next attempt: a refused watch is never added.
    let _ = connection.outbox.push_event(watch, WatchMessage::Ended(code));
}

/// Returns the stat and value that an event includes; `None` for most events.
fn event_details(
    state: &State,
    armed: &ActiveWatch,
    change: &Change,
    kind: EventKind,
) -> Option<Arc<EventDetails>> {
    let with_value =
        armed.spec.with_values && !matches!(kind, EventKind::Deleted | EventKind::Emitted);
    if !with_value && kind != EventKind::ChildrenChanged {
        return None;
    }
    let path = event_path(change, kind);
    let parent = match kind {
        EventKind::ChildrenChanged => state.stat(path).unwrap_or_default(),
        _ => Stat::default(),
    };
    let value = if with_value { state.value(&armed.subject, path) } else { None };
    Some(Arc::new(EventDetails { parent, value }))
}

/// Adds a watch to the table, if it isn't there. The table has already removed a one-shot watch
/// that was sent `Resync` instead of its change; now it waits for the next change.
fn add_to_table(table: &mut WatchTable, armed: &ActiveWatch, since: Zxid) {
    let WatchSpec { id, path, mode, kind, acl_events, .. } = &armed.spec;
    let request = WatchRequest {
        path: path.clone(),
        mode: *mode,
        kind: *kind,
        acl_events: *acl_events,
        since,
    };
    table.add(WatcherId { connection: armed.connection.id, watch: *id }, request, &armed.subject);
}

/// Sends a watch all changes in the history that it has not been sent. Returns `false` if it was a
/// one-shot and has ended.
fn catch_up(state: &State, missed: &mut MissedChanges, armed: &mut ActiveWatch) -> bool {
    let now = state.last_zxid();
    armed.behind = true;
    let Some(missed) = missed.after(state, armed.last_sent, &armed.spec.path) else {
        if armed.connection.outbox.push_event(armed.spec.id, WatchMessage::Resync(now)) {
            armed.last_sent = (now, u32::MAX);
            armed.behind = false;
        }
        return true;
    };

    for change in missed {
        count_visits(1);
        let Some(kind) = event_kind_for(&armed.spec, change) else { continue };
        if !may_receive_event(change, kind, state.access(), &armed.subject.identities) {
            continue;
        }
        let details = event_details(state, armed, change, kind);
        let message = WatchMessage::Changed { change: change.clone(), kind, details };
        if !armed.connection.outbox.push_event(armed.spec.id, message) {
            return true;
        }
        armed.last_sent = (change.zxid, change.index);
        if armed.spec.mode == WatchMode::OneShot {
            return false;
        }
    }

    armed.last_sent = armed.last_sent.max((now, u32::MAX));
    armed.behind = false;
    true
}

/// Returns the kind of event that a change is for a watch, if any: the same rule as in the table,
/// for a single watch.
fn event_kind_for(spec: &WatchSpec, change: &Change) -> Option<EventKind> {
    let same = *change.path == *spec.path;
    let moves = matches!(change.kind, EventKind::Created | EventKind::Deleted);
    let child = moves && parent_of(&change.path) == Some(&spec.path);
    let own = change.kind != EventKind::AclChanged || spec.acl_events;

    match spec.mode {
        WatchMode::PersistentRecursive => {
            (own && is_under(&change.path, &spec.path)).then_some(change.kind)
        }
        WatchMode::Persistent if same => own.then_some(change.kind),
        WatchMode::Persistent => child.then_some(EventKind::ChildrenChanged),
        WatchMode::OneShot => match spec.kind {
            WatchKind::Data => {
                let is_data_event =
                    !matches!(change.kind, EventKind::AclChanged | EventKind::Emitted);
                (same && is_data_event).then_some(change.kind)
            }
            WatchKind::Children if same => {
                (change.kind == EventKind::Deleted).then_some(EventKind::Deleted)
            }
            WatchKind::Children => child.then_some(EventKind::ChildrenChanged),
        },
    }
}

#[cfg(test)]
mod tests {
    use std::{
        collections::VecDeque,
        task::{Context, Poll, Waker},
    };

    use bytes::Bytes;
    use quorate_model::{
        Acl, Create, CreateMode, NodeId, SessionId, Write,
        limits::{DATA_MAX_BYTES, HISTORY_MAX_CHANGES},
    };
    use quorate_tree::{
        Body, Caller, Command, Origin, Stamp,
        command::{OpenSession, zxid_of},
        recipe::NoRecipes,
    };

    use super::*;
    use crate::session::{
        outbox::{EVENTS_MAX_BYTES, Out},
        work::visits,
    };
    use quorate_common::counters::Proto;

    /// A state whose changes are sent to one connection.
    struct Bench {
        state: State,
        watches: Watches,
        connection: Arc<Connection>,
        writes: u64,
    }

    impl Bench {
        fn new() -> Self {
            let meters = Arc::new(Meters::default());
            let connection = Connection::new(
                1,
                NodeId(1),
                Proto::Native,
                String::new(),
                String::new(),
                Vec::new(),
                meters.clone(),
            );
            let mut bench = Self {
                state: State::new(),
                watches: Watches::new(meters),
                connection: connection.into(),
                writes: 0,
            };
            let origin = Origin { node: NodeId(1), ticket: 1 };

            bench.apply(Body::Open(OpenSession {
                nonce: 1,
                secret_hash: [0; 32],
                timeout_ms: 10_000,
                origin,
            }));
            bench
        }

        fn apply(&mut self, body: Body) {
            let zxid = self.state.last_zxid().next();
            let applied =
                self.state.apply(zxid, 1, &Command { stamp: Stamp::default(), body }, &NoRecipes);
            for change in &applied.changes {
                self.watches.deliver(&self.state, change, &mut Vec::new());
            }
        }

        fn write(&mut self, write: Write) {
            self.writes += 1;
            let session = SessionId(zxid_of(0, 1).0);
            let generation = 1;
            let seq = self.writes;
            let caller = Caller { session, generation, seq, acked: seq - 1, identities: [].into() };
            self.apply(Body::Write { caller, write });
        }

        fn make(&mut self, path: &str, mode: CreateMode) {
            let create = Create { path: path.into(), mode, acl: Acl::open(), ..Create::default() };
            self.write(Write::Create(create));
        }

        fn watch(&mut self, id: u64, path: &str, mode: WatchMode) {
            self.resume(id, path, mode, None);
        }

        fn resume(&mut self, id: u64, path: &str, mode: WatchMode, after: Option<(Zxid, u32)>) {
            let spec = WatchSpec {
                id,
                path: path.into(),
                mode,
                kind: WatchKind::Data,
                after,
                acl_events: false,
                with_values: false,
            };
            self.watches.add(&self.state, &self.connection, spec);
        }

        /// Sends what is queued, and lets the watches catch up. Returns what each watch was sent.
        fn drain(&mut self) -> Vec<(u64, WatchMessage)> {
            let mut out = VecDeque::new();
            match self
                .connection
                .outbox
                .poll_drain(&mut Context::from_waker(Waker::noop()), &mut out)
            {
                Poll::Ready(true) => self.watches.drained(&self.state, 1),
                _ => return Vec::new(),
            }
            let message = |out| match out {
                Out::Watch { watch, message } => (watch, message),
                other => panic!("{other:?}"),
            };
            out.into_iter().map(message).collect()
        }
    }

    #[test]
    fn rule_16_a_watch_that_the_history_has_left_inside_an_entry_gets_resync() {
        let mut bench = Bench::new();
        let count = HISTORY_MAX_CHANGES + HISTORY_MAX_CHANGES / 4;
        (0..count).for_each(|n| bench.make(&format!("/{n}"), CreateMode::Ephemeral));
        bench.watch(1, "/", WatchMode::PersistentRecursive);
        assert!(matches!(bench.drain()[..], [(1, WatchMessage::Established(_))]));

        bench.write(Write::CloseSession);
        let end = bench.state.last_zxid();
        assert_eq!(bench.state.history().horizon(), end, "the entry is larger than the history");
        let messages = bench.drain();
        assert!(
            (1_000..count / 5).contains(&messages.len()),
            "{} fit, and are no longer in the history",
            messages.len()
        );
        assert!(
            matches!(bench.drain()[..], [(1, WatchMessage::Resync(zxid))] if zxid == end),
            "what is missing is not skipped"
        );
    }

    /// Work in proportion to the other watches or to the history would visit billions of entries.
    #[test]
    fn adding_resuming_and_removing_watches_does_not_grow_with_their_number() {
        // The history is read a few times before it is indexed; then each watch costs a few visits.
        let before = visits();
        let budget = 6 * HISTORY_MAX_CHANGES + 4 * WATCHES_PER_CONNECTION_MAX;
        let within_budget =
            || assert!(visits() - before <= budget, "the work grows with the state");

        let mut bench = Bench::new();
        let start = (bench.state.last_zxid(), u32::MAX);
        (1..=30_000).for_each(|id| bench.make(&format!("/{id}"), CreateMode::Persistent));

        let limit = WATCHES_PER_CONNECTION_MAX as u64;
        let mut changed = Vec::new();
        for id in 1..=limit {
            bench.resume(id, &format!("/{id}"), WatchMode::Persistent, Some(start));
            let events = bench
                .drain()
                .into_iter()
                .filter(|(_, message)| matches!(message, WatchMessage::Changed { .. }));
            changed.extend(events.map(|(id, _)| id));
            // Another client disconnects.
            bench.watches.remove_connection(0);
            within_budget();
        }
        assert!(changed.into_iter().eq(1..=30_000));
        assert!(visits() - before >= 30_000, "each change that was sent is counted");

        bench.watch(limit + 1, "/more", WatchMode::Persistent);
        assert!(matches!(bench.drain()[..], [(_, WatchMessage::Ended(Code::LimitExceeded))]));
        bench.watches.remove(1, 7);
        bench.watch(limit + 1, "/more", WatchMode::OneShot);
        bench.make("/more", CreateMode::Persistent);
        bench.watch(limit + 2, "/more", WatchMode::Persistent);
        assert!(matches!(bench.drain().last(), Some((_, WatchMessage::Established(_)))));

        bench.watches.remove_connection(1);
        assert_eq!(
            (bench.watches.count(), bench.watches.armed.len(), bench.watches.counts.len()),
            (0, 0, 0)
        );
        within_budget();
    }

    #[test]
    fn a_resumed_watch_gets_the_same_changes_with_and_without_the_index() {
        let mut bench = Bench::new();
        let paths = ["/a", "/a-b", "/a/x", "/a0", "/a/x/deep", "/a/b"];
        bench.make("/early", CreateMode::Persistent);
        let start = Some((bench.state.last_zxid(), u32::MAX));
        paths.iter().for_each(|path| bench.make(path, CreateMode::Persistent));
        (0..500).for_each(|number| bench.make(&format!("/a0/{number}"), CreateMode::Persistent));

        let missed = |bench: &mut Bench| {
            let mut seen = Vec::new();
            for path in paths.into_iter().chain(["/", "/early"]) {
                for mode in
                    [WatchMode::OneShot, WatchMode::Persistent, WatchMode::PersistentRecursive]
                {
                    bench.resume(1, path, mode, start);
                    bench.watches.remove(1, 1);
                    seen.extend(bench.drain().into_iter().filter_map(
                        |(_, message)| match message {
                            WatchMessage::Changed { change, kind, .. } => {
                                Some((path, mode, change.zxid, kind))
                            }
                            _ => None,
                        },
                    ));
                }
            }
            seen
        };
        for _ in 0..1_000 {
            bench.watches.missed.after(&bench.state, (Zxid(1), 0), "/none");
        }
        // The index has to take this change in.
        bench.write(Write::Delete { path: "/a/b".into(), version: -1 });
        assert_eq!(
            bench.watches.missed.after(&bench.state, (Zxid(1), 0), "/a").map(Iterator::count),
            Some(5)
        );

        let with_index = missed(&mut bench);
        bench.watches.missed = MissedChanges::default();
        assert_eq!(with_index, missed(&mut bench));
    }

    #[test]
    fn a_value_of_the_greatest_size_is_delivered() {
        let mut bench = Bench::new();
        bench.make("/a", CreateMode::Persistent);
        let spec = WatchSpec {
            id: 1,
            path: "/a".into(),
            mode: WatchMode::Persistent,
            kind: WatchKind::Data,
            after: None,
            acl_events: false,
            with_values: true,
        };

        bench.watches.add(&bench.state, &bench.connection, spec);
        bench.drain();
        let data = Some(Bytes::from(vec![b'x'; DATA_MAX_BYTES]));
        for _ in 0..2 {
            bench.write(Write::Set { path: "/a".into(), data: data.clone(), version: -1 });
            assert!(matches!(
                &bench.drain()[..],
                [(1, WatchMessage::Changed { details: Some(details), .. })] if details.value.is_some()
            ));
        }
    }

    #[test]
    fn a_watch_that_comes_after_its_connection_has_gone_is_not_kept() {
        let mut bench = Bench::new();
        bench.connection.outbox.drop_all();
        bench.watches.remove_connection(1);
        bench.watch(1, "/a", WatchMode::Persistent);
        assert_eq!((bench.watches.count(), bench.watches.armed.len()), (0, 0));
    }

    #[test]
    fn a_one_shot_that_missed_its_change_waits_for_the_next() {
        let mut bench = Bench::new();
        bench.make("/a", CreateMode::Persistent);
        bench.watch(1, "/a", WatchMode::OneShot);
        bench.drain();
        while bench.connection.outbox.push_event(2, WatchMessage::Progress(Zxid(1))) {}
        let set = |data: &'static [u8]| Write::Set {
            path: "/a".into(),
            data: Some(Bytes::from_static(data)),
            version: -1,
        };

        bench.write(set(b"1"));
        for n in 0..=HISTORY_MAX_CHANGES {
            bench.make(&format!("/n{n}"), CreateMode::Persistent);
        }
        assert!(bench.drain().len() > EVENTS_MAX_BYTES / 256);
        assert!(matches!(bench.drain()[..], [(1, WatchMessage::Resync(_))]));

        bench.write(set(b"2"));
        assert!(matches!(
            bench.drain()[..],
            [(1, WatchMessage::Changed { kind: EventKind::DataChanged, .. })]
        ));

        bench.write(set(b"3"));
        assert!(bench.drain().is_empty(), "it fired once");
        assert_eq!(bench.watches.count(), 0);
    }
}
