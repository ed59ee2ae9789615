//! Compares what the clients of keys have seen with the history in the nodes' state.
//!
//! Every answer has a revision, so linearizability needs no search. Each violation begins with the
//! name of its property. Not here: how the observations are made (`workload.rs`).

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use quorate_etcd_proto::mvccpb::KeyValue;
use tokio::time::Instant;

/// All that the clients have seen.
#[derive(Default)]
pub(super) struct Observations {
    /// The calls that were answered, in the order in which they ended.
    pub(super) operations: Vec<Operation>,
    /// What each watcher has received, over all its connections.
    pub(super) watches: BTreeMap<usize, Vec<Watched>>,
    /// For each key with a lease, the time until which its holder has relied on it.
    pub(super) deadlines: BTreeMap<Bytes, Instant>,
}

pub(super) struct Operation {
    pub(super) begun: Instant,
    pub(super) ended: Instant,
    pub(super) revision: i64,
    pub(super) action: Action,
}

pub(super) enum Action {
    /// A write of this value.
    Put(Bytes),
    /// A linearizable read of all keys, with its result.
    Read(Vec<KeyValue>),
}

pub(super) enum Watched {
    Event(KeyValue, Instant),
    Progress(i64),
}

type Check = fn(&Observations, &[KeyValue]) -> Result<(), String>;

/// Returns the first violation of each property. `history` has all changes, in order.
pub(super) fn check(seen: &Observations, history: &[KeyValue]) -> Vec<String> {
    let checks: [(&str, Check); 5] = [
        ("written_once", written_once),
        ("linearizable", linearizable),
        ("all_events", all_events),
        ("progress", progress),
        ("lease_deadline", lease_deadline),
    ];
    let violation = |(name, check): (&str, Check)| {
        check(seen, history).err().map(|message| format!("{name}: {message}"))
    };
    checks.into_iter().filter_map(violation).collect()
}

fn is_deletion(change: &KeyValue) -> bool {
    change.version == 0
}

/// No write is in the history twice, and an acknowledged one is there at its revision.
fn written_once(seen: &Observations, history: &[KeyValue]) -> Result<(), String> {
    let mut revisions = BTreeMap::new();
    for put in history.iter().filter(|change| !is_deletion(change)) {
        if let Some(first) = revisions.insert(&put.value, put.mod_revision) {
            return Err(format!("{:?} is at {first} and at {}", put.value, put.mod_revision));
        }
    }

    for Operation { revision, action, .. } in &seen.operations {
        if let Action::Put(value) = action
            && revisions.get(value) != Some(revision)
        {
            let found = revisions.get(value);
            return Err(format!("{value:?} was acknowledged at {revision}, but is at {found:?}"));
        }
    }
    Ok(())
}

/// A read shows the state at its revision, and no call is behind one that has ended before it
/// began.
fn linearizable(seen: &Observations, history: &[KeyValue]) -> Result<(), String> {
    for Operation { begun, revision, action, .. } in &seen.operations {
        let earlier = seen.operations.iter().take_while(|other| other.ended < *begun);
        let known = earlier.map(|other| other.revision).max().unwrap_or(0);
        let least = if matches!(action, Action::Put(_)) { known + 1 } else { known };
        if *revision < least {
            return Err(format!("a call got revision {revision} after another had got {known}"));
        }

        let Action::Read(read) = action else { continue };
        let changes = history.iter().take_while(|change| change.mod_revision <= *revision);
        let state: BTreeMap<_, _> = changes.map(|change| (&change.key, change)).collect();
        if !state.into_values().filter(|change| !is_deletion(change)).eq(read) {
            return Err(format!("a read at {revision} shows another state: {read:?}"));
        }
    }
    Ok(())
}

fn events(watched: &[Watched]) -> impl Iterator<Item = (&KeyValue, Instant)> {
    watched.iter().filter_map(|item| match item {
        Watched::Event(change, at) => Some((change, *at)),
        Watched::Progress(_) => None,
    })
}

/// Each watcher has received the history: in order, once and without gaps.
fn all_events(seen: &Observations, history: &[KeyValue]) -> Result<(), String> {
    for (watcher, watched) in &seen.watches {
        let mut events = events(watched).map(|(change, _)| change);
        for expected in history.iter().map(Some).chain([None]) {
            let got = events.next();
            if got != expected {
                return Err(format!("watcher {watcher} got {got:?} instead of {expected:?}"));
            }
        }
    }
    Ok(())
}

/// A notification neither overtakes an event nor goes back behind one.
fn progress(seen: &Observations, history: &[KeyValue]) -> Result<(), String> {
    let revisions: BTreeSet<i64> = history.iter().map(|change| change.mod_revision).collect();
    for (watcher, watched) in &seen.watches {
        let mut last = None;
        for item in watched {
            match item {
                Watched::Event(change, _) => last = Some(&change.mod_revision),
                Watched::Progress(reported) if revisions.range(..=reported).next_back() != last => {
                    return Err(format!(
                        "watcher {watcher} got {reported} after the event {last:?}"
                    ));
                }
                Watched::Progress(_) => {}
            }
        }
    }
    Ok(())
}

/// No watcher sees the end of a lease while its holder may still rely on it.
fn lease_deadline(seen: &Observations, _: &[KeyValue]) -> Result<(), String> {
    let events = seen.watches.values().flat_map(|watched| events(watched));
    for (deletion, at) in events.filter(|(change, _)| is_deletion(change)) {
        if let Some(deadline) = seen.deadlines.get(&deletion.key).filter(|until| at < **until) {
            return Err(format!("{:?} was deleted {:?} too early", deletion.key, *deadline - at));
        }
    }
    Ok(())
}
