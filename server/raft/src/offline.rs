//! Creates and reads the data directories of nodes that are not running.
//!
//! Blocking, on a directory that the caller has locked. A created directory has one snapshot, a log
//! that begins after it, and a vote, so that it can be opened like that of any node. No node uses
//! it before the caller writes the identity. Not here: how the state is changed (a new cluster with
//! a higher base; `node/offline.rs` of the node).

use std::{
    collections::BTreeMap,
    io,
    panic::{AssertUnwindSafe, catch_unwind},
    path::Path,
    sync::{Arc, mpsc},
};

use openraft::{Membership, StoredMembership};
use quorate_model::{NodeId, Zxid};
use quorate_seam::{Disk, Random, WorkerKind};
use quorate_tree::{State, recipe::Recipes};
use quorate_wal::Wal;

use crate::{
    codec::{self, Ballot, Position},
    network::Identity,
    snapshot_store,
    state_machine::{STACK_BYTES, step, stopped_at},
    types::{LogId, Member, SnapshotMeta},
};

/// The position of the snapshot in a created directory. Not 0: openraft itself writes that entry
/// first.
const FIRST_SNAPSHOT: Position = Position { term: 1, index: 1 };

/// Writes log and snapshot of a node that is the only voter of its cluster and has `state`.
///
/// Before:  the state is rebased to `identity.cluster`, and the directory holds no log and no
/// snapshots. Errors: disk I/O.
pub fn write_data_dir(
    disk: &Arc<dyn Disk>,
    dir: &Path,
    random: Arc<dyn Random>,
    identity: Identity,
    member: Member,
    mut state: State,
) -> io::Result<()> {
    state.skip(Zxid(state.zxid_base() + FIRST_SNAPSHOT.index));

    let membership =
        Membership::new(vec![[identity.id].into()], BTreeMap::from([(identity.id, member)]))
            .map_err(|error| io::Error::new(io::ErrorKind::InvalidInput, error.to_string()))?;
    let last = LogId::from(FIRST_SNAPSHOT);
    let meta = SnapshotMeta {
        last_log_id: Some(last),
        last_membership: StoredMembership::new(Some(last), membership),
    };

    snapshot_store::write_to_new_dir(
        &**disk,
        &dir.join("snapshots"),
        identity.cluster,
        &meta,
        &state,
    )?;

    let wal = open(disk, dir, random)?;
    wal.purge(FIRST_SNAPSHOT.index, codec::encode(&FIRST_SNAPSHOT));
    let Identity { id: NodeId(node), .. } = identity;
    wait(|done| {
        wal.save_vote(
            codec::encode(&Ballot { term: FIRST_SNAPSHOT.term, node, committed: false }),
            done,
        )
    })?;
    wal.save_committed(codec::encode(&FIRST_SNAPSHOT));
    wait(|done| wal.flush(done))
}

/// Returns the state of a stopped node: its newest snapshot with all entries of its log applied.
/// That includes entries that it does not know to be committed: they may have been acknowledged,
/// and no other node is left that knows it.
///
/// Errors: `InvalidData` if snapshot and log together have gaps.
pub fn read_state(
    disk: &Arc<dyn Disk>,
    dir: &Path,
    random: Arc<dyn Random>,
    recipes: &dyn Recipes,
) -> io::Result<State> {
    read_state_before(disk, dir, random, recipes, None)
}

/// As [`read_state`], but without the entry with the index `stop` and all later ones.
///
/// Errors: as [`read_state`]; `InvalidInput` if `stop` isn't among the entries after the snapshot.
pub fn read_state_before(
    disk: &Arc<dyn Disk>,
    dir: &Path,
    random: Arc<dyn Random>,
    recipes: &dyn Recipes,
    stop: Option<u64>,
) -> io::Result<State> {
    // The log may call recipes, which need the same stack as in apply.
    std::thread::scope(|scope| {
        let worker = std::thread::Builder::new().name("salvage".into()).stack_size(STACK_BYTES);
        let salvaged = worker.spawn_scoped(scope, || replay(disk, dir, random, recipes, stop))?;
        salvaged
            .join()
            .unwrap_or_else(|_| Err(io::Error::other("the log could not be applied; see above")))
    })
}

fn replay(
    disk: &Arc<dyn Disk>,
    dir: &Path,
    random: Arc<dyn Random>,
    recipes: &dyn Recipes,
    stop: Option<u64>,
) -> io::Result<State> {
    let damaged = |text: String| io::Error::new(io::ErrorKind::InvalidData, text);
    let (mut state, mut next) = match snapshot_store::newest_in(&**disk, &dir.join("snapshots"))? {
        Some((last, state)) => (state, last.index + 1),
        None => (State::new(), 0),
    };

    let wal = open(disk, dir, random)?;
    let mut decoder = quorate_tree::command::Decoder::default();
    let after_last = wal.last().map_or(next, |(last, _)| last + 1);
    if let Some(stop) = stop.filter(|stop| !(next..after_last).contains(stop)) {
        let text = format!(
            "entry {stop} can't be left out: the snapshot has all entries before {next}, and the \
             log ends before {after_last}; use the number from the node's error message"
        );
        return Err(io::Error::new(io::ErrorKind::InvalidInput, text));
    }

    let end = stop.unwrap_or(after_last);
    while next < end {
        let batch = wal.read(next..end, 8 << 20)?;
        match batch.first() {
            Some(first) if first.index == next => {}
            _ => {
                return Err(damaged(format!(
                    "log entry {next} is missing; use a backup, or another node's directory"
                )));
            }
        }

        for entry in batch {
            next = entry.index + 1;
            let entry =
                codec::entry(Position { term: entry.term, index: entry.index }, entry.payload)
                    .map_err(|error| damaged(error.to_string()))?;
            let applied =
                catch_unwind(AssertUnwindSafe(|| step(&mut state, &mut decoder, recipes, &entry)));
            applied
                .unwrap_or_else(|panic| Err(stopped_at(entry.log_id.index, &*panic)))
                .map_err(damaged)?;
        }
    }

    Ok(state)
}

fn open(disk: &Arc<dyn Disk>, dir: &Path, random: Arc<dyn Random>) -> io::Result<Wal> {
    let options = quorate_wal::Options {
        lane: WorkerKind::Thread,
        random,
        ..quorate_wal::Options::default()
    };
    let opened = Wal::open(disk.clone(), &dir.join("log"), options);
    opened
        .map(|(wal, _)| wal)
        .map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error.to_string()))
}

fn wait(change: impl FnOnce(quorate_wal::Done)) -> io::Result<()> {
    let (sender, receiver) = mpsc::channel();
    change(Box::new(move |result| {
        let _ = sender.send(result);
    }));
    receiver.recv().unwrap_or_else(|_| Err(io::Error::other("the log has stopped")))
}
