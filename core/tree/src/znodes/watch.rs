//! [`WatchTable`]: which client watches what. Local to a node, never replicated, never in a
//! snapshot.
//!
//! Two kinds of watchers share one table. A native watch stream has a [`WatcherId`] of its own
//! (`watch` from 1, chosen by the connection) and watches one path. The ZooKeeper listener uses
//! `watch` 0 for everything that a connection registers, on any number of paths, because ZooKeeper
//! keys its watches by connection: N registrations on one path give one event. One rule serves
//! both: **one id gets one change at most once as itself and once as `ChildrenChanged`**.
//!
//! | change | goes to |
//! |---|---|
//! | Created | data watches of the path; then `ChildrenChanged` to child watches of its parent |
//! | Deleted | data and child watches of the path; then `ChildrenChanged` to child watches of its parent |
//! | DataChanged | data watches of the path |
//! | AclChanged | persistent watches that asked for it |
//!
//! A persistent watch is in both tables and stays. A recursive one also gets everything below its
//! path, and never `ChildrenChanged`. Events are filtered by the ACL in force at the change
//! (rules.md 16), and by the grants at the time of delivery. A one-shot watch is consumed even if
//! its event is filtered out, as in ZooKeeper since CVE-2024-23944.
//!
//! Costs: nothing while the table is empty, else one look-up for the path, one for its parent, and
//! one for each further ancestor only while there are recursive watches.
//!
//! Not here: queues, values, resumption from the history (the server does these), and any order
//! that a hash map gives.
//!
//! Source: ZooKeeper server/watch/WatchManager.java `triggerWatch`.

// Hash maps are banned in this crate, because their order could change replicated state. This table
// is not replicated, is accessed by key, and sorts the one list that it makes of all keys.
#![allow(clippy::disallowed_types)]

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    sync::Arc,
};

use quorate_model::{
    Acl, EventKind, Identity, Permissions, WatchKind, WatchMode, Zxid, access::Permission, path,
};

use crate::{
    types::applied::{Change, Subject},
    znodes::{access::Access, acl},
};

/// Identifies a watcher.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct WatcherId {
    /// The connection, numbered by the server. Its watches are removed when it ends.
    pub connection: u64,
    /// From 1: one native watch stream of the connection. 0: all registrations of a ZooKeeper
    /// connection together.
    pub watch: u64,
}

/// A request to watch a znode.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WatchRequest {
    /// The znode that is watched; it need not exist. A valid path.
    pub path: Arc<str>,
    /// One-shot, persistent, or persistent and recursive.
    pub mode: WatchMode,
    /// Which of ZooKeeper's two tables a one-shot watch is in; ignored for persistent ones.
    pub kind: WatchKind,
    /// Whether a persistent watch also gets `AclChanged`; ZooKeeper has no such event.
    pub acl_events: bool,
    /// Only changes after this one are reported: the zxid of the read that came with the watch.
    pub since: Zxid,
}

/// The number of watches of each kind.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct WatchCounts {
    /// One-shot, data.
    pub data: usize,
    /// One-shot, children.
    pub children: usize,
    /// Persistent.
    pub persistent: usize,
    /// Persistent and recursive.
    pub recursive: usize,
}

impl WatchCounts {
    /// All of them.
    pub fn total(&self) -> usize {
        self.data + self.children + self.persistent + self.recursive
    }

    fn of(&mut self, list: List) -> &mut usize {
        match list {
            List::Data => &mut self.data,
            List::Children => &mut self.children,
            List::Persistent => &mut self.persistent,
            List::Recursive => &mut self.recursive,
        }
    }
}

/// The mode and kind of a registration in one value.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum List {
    Data,
    Children,
    Persistent,
    Recursive,
}

impl List {
    const ALL: [Self; 4] = [Self::Data, Self::Children, Self::Persistent, Self::Recursive];

    fn of(mode: WatchMode, kind: WatchKind) -> Self {
        match (mode, kind) {
            (WatchMode::OneShot, WatchKind::Data) => Self::Data,
            (WatchMode::OneShot, WatchKind::Children) => Self::Children,
            (WatchMode::Persistent, _) => Self::Persistent,
            (WatchMode::PersistentRecursive, _) => Self::Recursive,
        }
    }

    fn one_shot(self) -> bool {
        matches!(self, Self::Data | Self::Children)
    }
}

/// One registration on one path.
#[derive(Clone, Copy, Debug)]
struct Listener {
    id: WatcherId,
    list: List,
    options: Options,
}

#[derive(Clone, Copy, Debug)]
struct Options {
    since: Zxid,
    acl_events: bool,
}

impl Listener {
    /// Whether it gets the change itself, `depth` levels below its path.
    fn matches_own_change(&self, depth: usize, kind: EventKind) -> bool {
        match (self.list, kind) {
            (
                List::Data | List::Persistent,
                EventKind::Created | EventKind::Deleted | EventKind::DataChanged,
            ) => depth == 0,
            (List::Children, EventKind::Deleted) => depth == 0,
            (List::Persistent, EventKind::AclChanged) => depth == 0 && self.options.acl_events,
            (List::Recursive, EventKind::AclChanged) => self.options.acl_events,
            (List::Recursive, EventKind::Created | EventKind::Deleted | EventKind::DataChanged) => {
                true
            }
            (List::Data | List::Children, EventKind::AclChanged) => false,
            (List::Children, EventKind::Created | EventKind::DataChanged) => false,
            // An emitted event changes no znode. Persistent watches of its path and recursive ones
            // above it get it.
            (List::Recursive, EventKind::Emitted) => true,
            (List::Persistent, EventKind::Emitted) => depth == 0,
            (List::Data | List::Children, EventKind::Emitted) => false,
            // Implied by the child's change, never a change of its own.
            (_, EventKind::ChildrenChanged) => false,
        }
    }

    /// Whether it gets `ChildrenChanged`, because the list of children of its path changed.
    fn matches_child_change(&self, depth: usize, kind: EventKind) -> bool {
        depth == 1
            && matches!(self.list, List::Children | List::Persistent)
            && matches!(kind, EventKind::Created | EventKind::Deleted)
    }
}

/// The registrations on one path. Most paths have one, and that one needs no allocation.
enum Listeners {
    One(Listener),
    Many(BTreeMap<(WatcherId, List), Options>),
}

impl Listeners {
    fn iter(&self) -> impl Iterator<Item = Listener> {
        let (single, many) = match self {
            Self::One(listener) => (Some(*listener), None),
            Self::Many(many) => (None, Some(many)),
        };
        let many = many.into_iter().flatten().map(|(&(id, list), &options)| Listener {
            id,
            list,
            options,
        });
        single.into_iter().chain(many)
    }

    fn len(&self) -> usize {
        match self {
            Self::One(_) => 1,
            Self::Many(many) => many.len(),
        }
    }

    /// Adds a registration and returns true if it is new. A repeated one keeps the earlier `since`,
    /// and gets ACL events if either asked for them.
    fn insert(&mut self, new: Listener) -> bool {
        if let Self::One(old) = self {
            let old = *old;
            *self = Self::Many(BTreeMap::from([((old.id, old.list), old.options)]));
        }
        let Self::Many(many) = self else { return false };
        match many.get_mut(&(new.id, new.list)) {
            Some(options) => {
                options.since = options.since.min(new.options.since);
                options.acl_events |= new.options.acl_events;
                false
            }
            None => many.insert((new.id, new.list), new.options).is_none(),
        }
    }

    /// Whether this watcher has a registration in this list.
    fn contains(&self, id: WatcherId, list: List) -> bool {
        match self {
            Self::One(single) => (single.id, single.list) == (id, list),
            Self::Many(many) => many.contains_key(&(id, list)),
        }
    }
}

#[derive(Default)]
struct Connection {
    identities: Arc<[Identity]>,
    /// (watch, path) of all its registrations; the paths are shared with the table.
    watches: BTreeSet<(u64, Arc<str>)>,
}

/// The table of one node.
#[derive(Default)]
pub struct WatchTable {
    paths: HashMap<Arc<str>, Listeners>,
    connections: HashMap<u64, Connection>,
    counts: WatchCounts,
}

impl WatchTable {
    /// Returns an empty table.
    pub fn new() -> Self {
        Self::default()
    }

    /// Adds a watch. If it exists already, it keeps the earlier `since`.
    ///
    /// `subject`: the connection's current identities. They apply to all its watches from now on,
    /// as after ZooKeeper's `addauth`.
    pub fn add(&mut self, watcher: WatcherId, request: WatchRequest, subject: &Subject) {
        let WatchRequest { path, mode, kind, acl_events, since } = request;
        let list = List::of(mode, kind);
        let listener = Listener { id: watcher, list, options: Options { since, acl_events } };
        let path = self.paths.get_key_value(&path).map_or(path, |(known, _)| Arc::clone(known));
        let added = match self.paths.get_mut(&path) {
            Some(listeners) => listeners.insert(listener),
            None => self.paths.insert(Arc::clone(&path), Listeners::One(listener)).is_none(),
        };
        if added {
            *self.counts.of(list) += 1;
        }
        let connection = self.connections.entry(watcher.connection).or_default();
        connection.identities = Arc::clone(&subject.identities);
        connection.watches.insert((watcher.watch, path));
    }

    /// Sets the current identities of a connection; without effect if it has no watches.
    pub fn authenticate(&mut self, connection: u64, subject: &Subject) {
        if let Some(connection) = self.connections.get_mut(&connection) {
            connection.identities = Arc::clone(&subject.identities);
        }
    }

    /// Whether this registration exists.
    pub fn contains(
        &self,
        watcher: WatcherId,
        path: &str,
        mode: WatchMode,
        kind: WatchKind,
    ) -> bool {
        self.paths
            .get(path)
            .is_some_and(|listeners| listeners.contains(watcher, List::of(mode, kind)))
    }

    /// Number of paths that a connection watches; each watch stream counts separately.
    pub fn watches_of(&self, connection: u64) -> usize {
        self.connections.get(&connection).map_or(0, |known| known.watches.len())
    }

    /// Removes one registration, and returns whether it existed.
    pub fn cancel(
        &mut self,
        watcher: WatcherId,
        path: &str,
        mode: WatchMode,
        kind: WatchKind,
    ) -> bool {
        self.forget(watcher, path, List::of(mode, kind))
    }

    /// Removes all registrations of a watcher, and returns whether there were any.
    pub fn remove(&mut self, watcher: WatcherId) -> bool {
        let WatcherId { connection, watch } = watcher;
        let Some(known) = self.connections.get(&connection) else { return false };
        let from = (watch, Arc::from(""));
        let paths = known.watches.range(from..).take_while(|(other, _)| *other == watch);
        let paths: Vec<_> = paths.map(|(_, path)| Arc::clone(path)).collect();
        for path in &paths {
            self.forget_all(watcher, path);
        }
        !paths.is_empty()
    }

    /// Removes all watches of a connection.
    pub fn remove_connection(&mut self, connection: u64) {
        let Some(known) = self.connections.get(&connection) else { return };
        for (watch, path) in known.watches.clone() {
            self.forget_all(WatcherId { connection, watch }, &path);
        }
    }

    /// Finds the watchers that get this change, and as which event, in the order in which they must
    /// get it. Consumes one-shot watches.
    ///
    /// [`event_path`] returns the path of each event. Within a group the order is that of
    /// [`WatcherId`].
    pub fn matches(
        &mut self,
        change: &Change,
        access: &Access,
        out: &mut Vec<(WatcherId, EventKind)>,
    ) {
        if self.paths.is_empty() {
            return;
        }

        let mut own = Vec::new();
        let mut children = Vec::new();
        for (depth, at) in
            std::iter::successors(Some(&*change.path), |path| path::parent_of(path)).enumerate()
        {
            if depth > 1 && self.counts.recursive == 0 {
                break;
            }
            let Some(listeners) = self.paths.get(at) else { continue };
            for listener in listeners.iter().filter(|listener| change.zxid > listener.options.since)
            {
                if listener.matches_own_change(depth, change.kind) {
                    own.push(listener);
                } else if listener.matches_child_change(depth, change.kind) {
                    children.push(listener);
                }
            }
        }

        self.deliver(own, change.kind, &change.path, (&change.acl, access), out);
        if let (Some(acl), Some(parent)) = (&change.parent_acl, path::parent_of(&change.path)) {
            self.deliver(children, EventKind::ChildrenChanged, parent, (acl, access), out);
        }
    }

    /// Adds each watcher that may read `path` to `out` once. Consumes all one-shot watches, also of
    /// those that may not.
    fn deliver(
        &mut self,
        mut listeners: Vec<Listener>,
        kind: EventKind,
        path: &str,
        (acl, access): (&[Acl], &Access),
        out: &mut Vec<(WatcherId, EventKind)>,
    ) {
        if listeners.is_empty() {
            return;
        }

        listeners.sort_unstable_by_key(|listener| (listener.id, listener.list));
        let everyone = may_see(acl, access, &[], path);
        let mut last = None;
        for Listener { id, list, .. } in listeners {
            if last != Some(id) {
                last = Some(id);
                let reads = |known: &Connection| may_see(acl, access, &known.identities, path);
                if everyone || self.connections.get(&id.connection).is_some_and(reads) {
                    out.push((id, kind));
                }
            }
            if list.one_shot() {
                self.forget(id, path, list);
            }
        }
    }

    fn forget_all(&mut self, id: WatcherId, path: &str) {
        for list in List::ALL {
            self.forget(id, path, list);
        }
    }

    /// Removes one registration from the table, the counts and its connection.
    fn forget(&mut self, id: WatcherId, path: &str, list: List) -> bool {
        let Some((key, listeners)) = self.paths.get_key_value(path) else { return false };
        if !listeners.contains(id, list) {
            return false;
        }

        let others =
            List::ALL.into_iter().any(|other| other != list && listeners.contains(id, other));
        let key = Arc::clone(key);
        if listeners.len() == 1 {
            self.paths.remove(path);
        } else if let Some(Listeners::Many(many)) = self.paths.get_mut(path) {
            many.remove(&(id, list));
        }
        *self.counts.of(list) -= 1;

        if !others && let Some(connection) = self.connections.get_mut(&id.connection) {
            connection.watches.remove(&(id.watch, key));
            if connection.watches.is_empty() {
                self.connections.remove(&id.connection);
            }
        }
        true
    }

    /// Whether there are no watches.
    pub fn is_empty(&self) -> bool {
        self.paths.is_empty()
    }

    /// The number of watches of each kind.
    pub fn counts(&self) -> WatchCounts {
        self.counts
    }

    /// Number of watched paths.
    pub fn paths(&self) -> usize {
        self.paths.len()
    }

    /// Number of connections that have watches.
    pub fn connections(&self) -> usize {
        self.connections.len()
    }

    /// Calls `show` with the path and connection of every registration, in no order. For operators,
    /// because it visits all of them.
    pub fn each(&self, show: &mut dyn FnMut(&str, u64)) {
        self.paths.iter().for_each(|(path, listeners)| {
            listeners.iter().for_each(|listener| show(path, listener.id.connection))
        });
    }

    /// Returns the `limit` most watched paths with their numbers of watches, most first, equals by
    /// path.
    ///
    /// Visits every path, so it is for operators and not for use during a write.
    pub fn hottest(&self, limit: usize) -> Vec<(Arc<str>, usize)> {
        let mut all: Vec<_> =
            self.paths.iter().map(|(path, listeners)| (listeners.len(), path)).collect();
        all.sort_unstable_by(|a, b| b.0.cmp(&a.0).then_with(|| a.1.cmp(b.1)));
        all.truncate(limit);
        all.into_iter().map(|(count, path)| (Arc::clone(path), count)).collect()
    }
}

/// Whether a client may see events of a path, by the ACL and by its grants.
fn may_see(acl: &[Acl], access: &Access, identities: &[Identity], path: &str) -> bool {
    acl::allows(acl, identities, Permissions::READ)
        && access.allows(identities, Permission::Read, path)
}

/// Whether a client may get a change as an event of this kind.
pub fn may_receive_event(
    change: &Change,
    kind: EventKind,
    access: &Access,
    identities: &[Identity],
) -> bool {
    let acl = match kind {
        EventKind::ChildrenChanged => change.parent_acl.as_deref().unwrap_or(&change.acl),
        _ => &change.acl,
    };
    may_see(acl, access, identities, event_path(change, kind))
}

/// Returns the path of the znode that an event of this change is about: the parent for
/// `ChildrenChanged`, else the changed znode.
pub fn event_path(change: &Change, kind: EventKind) -> &str {
    match kind {
        EventKind::ChildrenChanged => path::parent_of(&change.path).unwrap_or(&change.path),
        EventKind::Created
        | EventKind::Deleted
        | EventKind::DataChanged
        | EventKind::AclChanged
        | EventKind::Emitted => &change.path,
    }
}

#[cfg(test)]
mod tests;
