//! Finds the watches that a new view affects, and wakes their streams.
//!
//! One task reads each change once, while there are subscriptions. It queues no events: it only
//! notes, for each affected watch, the first revision at which the stream has to look. So a watch
//! without a note is complete up to the hub's view, however long it has been idle. Not here:
//! reading and sending the events (`watch.rs`).

use std::{
    collections::{BTreeMap, BTreeSet},
    mem,
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use parking_lot::Mutex;
use quorate_keys::{KeyRange, Keys, Revision};
use tokio::{sync::Notify, task::yield_now, time::timeout};

use crate::Backend;

/// The changes that are looked up before other tasks may run.
const CHANGES_PER_TURN: usize = 1_024;

/// How often the task replaces its view without a notification, so that it keeps no freed history
/// in memory, and checks whether it is still needed.
const REFRESH: Duration = Duration::from_secs(1);

/// A subscription, and a watch of it.
type WatchKey = (u64, i64);

/// For each watch, the first revision with a change that it hasn't seen.
pub(crate) type Notes = BTreeMap<i64, Revision>;

/// The number of watches of a node.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct WatchCounts {
    /// All watches, including those of calls that wait for a lock or observe an election.
    pub open: u64,
    /// Those whose events are waiting for the client, or for their turn.
    pub lagging: u64,
}

/// The watches of a node.
pub(crate) struct Hub {
    backend: Arc<dyn Backend>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// The view up to which all changes are noted. It is `None` while the task isn't running.
    view: Option<Keys>,
    /// The notes for the next view, while its changes are being looked up.
    staged: Option<BTreeMap<WatchKey, Revision>>,
    index: Index,
    mailboxes: BTreeMap<u64, Mailbox>,
    /// The subscriptions that want to be woken by the next view, whatever it changes.
    expecting: BTreeSet<u64>,
    last_id: u64,
}

#[derive(Default)]
struct Mailbox {
    ranges: BTreeMap<i64, KeyRange>,
    notes: Notes,
    /// The watches that the stream has taken notes for, but not finished.
    behind: usize,
    wake: Arc<Notify>,
}

impl Hub {
    pub(crate) fn new(backend: Arc<dyn Backend>) -> Arc<Hub> {
        Arc::new(Hub { backend, state: Mutex::default() })
    }

    pub(crate) fn subscribe(self: &Arc<Self>) -> Subscription {
        let mut state = self.state.lock();
        if state.view.is_none() {
            state.view = Some(self.backend.keys());
            tokio::spawn(self.clone().run());
        }

        state.last_id += 1;
        let id = state.last_id;
        let wake = state.mailboxes.entry(id).or_default().wake.clone();
        Subscription { hub: self.clone(), id, wake }
    }

    pub(crate) fn counts(&self) -> WatchCounts {
        let mut counts = WatchCounts::default();
        for mailbox in self.state.lock().mailboxes.values() {
            counts.open += mailbox.ranges.len() as u64;
            counts.lagging += mailbox.behind.max(mailbox.notes.len()) as u64;
        }
        counts
    }

    async fn run(self: Arc<Self>) {
        let mut published = self.backend.published();
        while let Some(from) = self.begin_view() {
            let view = self.backend.keys();
            if view.revision() >= from {
                self.stage(&view, from).await;
            }
            self.state.lock().commit(view);

            if let Ok(Err(_)) = timeout(REFRESH, published.changed()).await {
                // The node is stopping, and its streams end soon.
                tokio::time::sleep(REFRESH).await;
            }
        }
    }

    /// Returns the first revision that isn't noted, or `None` if the task is no longer needed.
    fn begin_view(&self) -> Option<Revision> {
        let mut state = self.state.lock();
        if state.mailboxes.is_empty() {
            state.view = None;
        }
        let from = state.view.as_ref()?.revision() + 1;
        state.staged = Some(BTreeMap::new());
        Some(from)
    }

    async fn stage(&self, view: &Keys, from: Revision) {
        let Ok(changes) = view.changes_from(from) else {
            // Nothing says any more which keys have changed, so each watch has to look.
            let State { mailboxes, staged, .. } = &mut *self.state.lock();
            let watches = mailboxes.iter().flat_map(|(subscription, mailbox)| {
                mailbox.ranges.keys().map(move |watch| ((*subscription, *watch), from))
            });
            *staged = Some(watches.collect());
            return;
        };

        let mut changes = changes.peekable();
        loop {
            {
                let State { index, staged, .. } = &mut *self.state.lock();
                let staged = staged.get_or_insert_default();
                for change in changes.by_ref().take(CHANGES_PER_TURN) {
                    index.for_each_match(change.version.key(), |watch| {
                        staged.entry(watch).or_insert(change.version.mod_revision());
                    });
                }
            }
            if changes.peek().is_none() {
                return;
            }
            yield_now().await;
        }
    }
}

impl State {
    /// Shows a view and its notes to the streams, both at once.
    fn commit(&mut self, view: Keys) {
        self.view = Some(view);
        for ((subscription, watch), revision) in self.staged.take().unwrap_or_default() {
            if let Some(mailbox) = self.mailboxes.get_mut(&subscription)
                && mailbox.ranges.contains_key(&watch)
            {
                mailbox.notes.entry(watch).or_insert(revision);
                mailbox.wake.notify_one();
            }
        }
        for subscription in mem::take(&mut self.expecting) {
            if let Some(mailbox) = self.mailboxes.get(&subscription) {
                mailbox.wake.notify_one();
            }
        }
    }

    fn mailbox(&mut self, id: u64) -> &mut Mailbox {
        self.mailboxes.get_mut(&id).expect("a subscription has a mailbox")
    }
}

/// The watches of one stream. They are removed when it is dropped.
pub(crate) struct Subscription {
    hub: Arc<Hub>,
    id: u64,
    wake: Arc<Notify>,
}

impl Subscription {
    /// Adds a watch. Changes after the hub's present view are noted; the caller looks for others.
    pub(crate) fn add(&self, watch: i64, range: KeyRange) {
        let mut state = self.hub.state.lock();
        state.index.insert((self.id, watch), range.clone());
        state.mailbox(self.id).ranges.insert(watch, range);

        // Some changes of the next view may have been looked up without this watch.
        if let State { view: Some(view), staged: Some(staged), .. } = &mut *state {
            staged.insert((self.id, watch), view.revision() + 1);
        }
    }

    pub(crate) fn remove(&self, watch: i64) {
        let mut state = self.hub.state.lock();
        let mailbox = state.mailbox(self.id);
        mailbox.notes.remove(&watch);
        if let Some(range) = mailbox.ranges.remove(&watch) {
            state.index.remove((self.id, watch), &range);
        }
    }

    /// Returns the hub's view, and the notes up to it that weren't returned before. If the view is
    /// older than `expected`, the next one wakes this subscription.
    pub(crate) fn take(&self, expected: Revision) -> (Keys, Notes) {
        let mut state = self.hub.state.lock();
        let view = state.view.clone().expect("the task runs while there is a subscription");
        if view.revision() < expected {
            state.expecting.insert(self.id);
        }
        (view, mem::take(&mut state.mailbox(self.id).notes))
    }

    /// Records for the metrics how many watches have events to send.
    pub(crate) fn report_behind(&self, watches: usize) {
        self.hub.state.lock().mailbox(self.id).behind = watches;
    }

    /// Makes the next wait for [`Subscription::changed`] return at once.
    pub(crate) fn wake(&self) {
        self.wake.notify_one();
    }

    /// Waits until there may be new notes. Cancel safe.
    pub(crate) async fn changed(&self) {
        self.wake.notified().await;
    }
}

impl Drop for Subscription {
    fn drop(&mut self) {
        let mut state = self.hub.state.lock();
        for (watch, range) in state.mailboxes.remove(&self.id).unwrap_or_default().ranges {
            state.index.remove((self.id, watch), &range);
        }
    }
}

/// Finds the ranges that contain a key. Each range is filed under a prefix that all its keys share,
/// so a key needs one look-up for each length of a prefix that is in use.
#[derive(Default)]
struct Index {
    by_prefix: BTreeMap<Bytes, BTreeMap<WatchKey, KeyRange>>,
    /// For each length, the number of ranges with such a prefix. Single keys aren't counted.
    lengths: BTreeMap<usize, usize>,
}

impl Index {
    fn insert(&mut self, watch: WatchKey, range: KeyRange) {
        let prefix = shared_prefix(&range);
        if !range.is_single() {
            *self.lengths.entry(prefix.len()).or_default() += 1;
        }
        self.by_prefix.entry(prefix).or_default().insert(watch, range);
    }

    fn remove(&mut self, watch: WatchKey, range: &KeyRange) {
        let prefix = shared_prefix(range);
        if !range.is_single()
            && let Some(count) = self.lengths.get_mut(&prefix.len())
        {
            *count -= 1;
            if *count == 0 {
                self.lengths.remove(&prefix.len());
            }
        }

        if let Some(ranges) = self.by_prefix.get_mut(&prefix) {
            ranges.remove(&watch);
            if ranges.is_empty() {
                self.by_prefix.remove(&prefix);
            }
        }
    }

    fn for_each_match(&self, key: &[u8], mut found: impl FnMut(WatchKey)) {
        let shorter = self.lengths.range(..key.len()).map(|(length, _)| &key[..*length]);
        for ranges in shorter.chain([key]).filter_map(|prefix| self.by_prefix.get(prefix)) {
            for (watch, range) in ranges {
                if range.contains(key) {
                    found(*watch);
                }
            }
        }
    }
}

/// Returns a prefix of all keys in the range.
fn shared_prefix(range: &KeyRange) -> Bytes {
    let KeyRange { key, end } = range;
    let common = key.iter().zip(end).take_while(|(left, right)| left == right).count();
    let length = match (&key[common..], &end[common..]) {
        _ if range.is_single() => key.len(),
        _ if range.is_open() => 0,
        // The range of a prefix ends with the prefix's last byte plus one.
        ([first, ..], [last]) if first.checked_add(1) == Some(*last) => common + 1,
        _ => common,
    };
    key.slice(..length)
}
