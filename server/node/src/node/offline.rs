//! Commands for data directories and backups that no node is using: verify, restore, recover.
//!
//! A restore and a recovery both create a cluster of one node with a new id. Its zxids begin above
//! all that were ever used (rules.md 7), so that no version and no fencing token goes backwards.
//! The directory is locked meanwhile, and the identity is written last: before that, no node can
//! start with the directory; after that, it is complete. Not here: network access.

use std::{
    io,
    path::{Path, PathBuf},
    sync::Arc,
};

use quorate_model::{NodeId, Zxid};
use quorate_raft as raft;
use quorate_seam::{Disk, Random, SystemDisk, SystemRandom};
use quorate_tree::{
    Body, Command, Origin, OriginReply, RecipeCommand, Stamp, State,
    recipe::NoRecipes,
    snapshot::{self, Info, SnapshotError},
};

use crate::node::{
    directory::DATA,
    identity::{Identity, IdentityStore, set_aside},
};
pub use quorate_raft::Member;

pub use quorate_common::error::OfflineError;

/// The result of a restore or a recovery.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Renewed {
    /// Id of the new cluster.
    pub cluster: u128,
    /// Id of its only node.
    pub node: NodeId,
    /// Addresses of the node, as far as they are known. The node records its current ones when it
    /// starts.
    pub member: Member,
    /// The last change that the new cluster has.
    pub zxid: u64,
    /// New zxids begin above this one.
    pub base: u64,
    /// Number of restored znodes.
    pub znodes: u64,
}

/// Reads a backup as a restore would, and returns what it contains.
///
/// Errors: `Unusable` if it cannot be opened, `Damaged` with the place.
pub fn verify(file: &Path) -> Result<Info, OfflineError> {
    read(file).map(|(_, info)| info)
}

/// The directory that file systems create at the top of a new volume.
const LOST_FOUND: &str = "lost+found";

/// Creates a data directory of a new cluster of one node from a backup.
///
/// Before:  the directory is absent or empty, but for `lost+found` (refused otherwise). Errors: as
/// [`verify`]; disk I/O.
pub fn restore(file: &Path, dir: &Path, member: Member) -> Result<Renewed, OfflineError> {
    let disk: Arc<dyn Disk> = Arc::new(SystemDisk);
    let (state, _) = read(file)?;

    let used = |error| unusable(dir, error);
    if disk.exists(dir).map_err(used)?
        && let Some(other) =
            disk.list(dir).map_err(used)?.iter().find(|path| !path.ends_with(LOST_FOUND))
    {
        let text = format!(
            "data directory {} is not empty: it has {}; name another one with --data",
            dir.display(),
            other.file_name().unwrap_or_default().display()
        );
        return Err(OfflineError::Unusable(text));
    }

    disk.create_dir_all(dir).map_err(used)?;
    let _lock = disk.lock(&dir.join("lock")).map_err(used)?;
    renew(&disk, dir, NodeId(1), member, state).map_err(used)
}

/// Creates a cluster of one node from the data of a stopped node; the old data are moved into
/// `before-recover-<n>` beside the new. Log and snapshot are enough: a node whose identity is
/// damaged becomes node 1.
///
/// Errors: `Unusable` if a node is using the directory or it belongs to no cluster; `Damaged` if
/// log and snapshot are incomplete.
pub fn recover(dir: &Path, member: Option<Member>) -> Result<(Renewed, PathBuf), OfflineError> {
    recover_with(dir, member, &Omissions::default())
}

/// What a recovery leaves out, so that the new cluster doesn't stop where the old one did.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Omissions {
    /// The index of the first log entry that is left out, with all later ones.
    pub stop_before: Option<u64>,
    /// Recipe instances that are suspended, so that their hooks and timers don't run.
    pub suspend: Vec<String>,
}

/// As [`recover`], with omissions.
///
/// Errors: as [`recover`]; `Unusable` for an entry or an instance that doesn't exist. Nothing has
/// changed then.
pub fn recover_with(
    dir: &Path,
    member: Option<Member>,
    omissions: &Omissions,
) -> Result<(Renewed, PathBuf), OfflineError> {
    let disk: Arc<dyn Disk> = Arc::new(SystemDisk);
    let used = |error| unusable(dir, error);
    let [identity, log, _] = DATA.map(|name| disk.exists(&dir.join(name)));
    let named = identity.map_err(used)?;
    let logged = log.map_err(used)?;
    if !named && !logged {
        let text =
            format!("{} is no data directory of a node: it has no {}", dir.display(), DATA[0]);
        return Err(OfflineError::Unusable(text));
    }

    let _lock = disk.lock(&dir.join("lock")).map_err(|_| {
        OfflineError::Unusable(format!(
            "data directory {} is locked: a node runs on it; stop it first",
            dir.display()
        ))
    })?;

    let identity = match IdentityStore::open(&*disk, dir).and_then(|store| store.load()) {
        Err(error) if error.kind() == io::ErrorKind::InvalidData && logged => None,
        Ok(None) if !logged => {
            return Err(OfflineError::Unusable(format!(
                "{} belongs to no cluster: there is nothing to recover",
                dir.display()
            )));
        }
        read => read.map_err(used)?,
    };
    if let Some((node, why)) =
        identity.as_ref().and_then(|identity| Some((identity.node, identity.lost.as_ref()?)))
    {
        let text =
            format!("node {node} has lost its own data ({why}); recover another one that survived");
        return Err(OfflineError::Unusable(text));
    }

    let unreadable = |error: io::Error| match error.kind() {
        io::ErrorKind::InvalidInput => unusable(dir, error),
        _ => OfflineError::Damaged(format!("{}: {error}", dir.display())),
    };
    let recipes = crate::recipes::engine::host().map_err(OfflineError::Unusable)?;
    let state = raft::read_state_before(
        &disk,
        dir,
        Arc::new(SystemRandom),
        &recipes,
        omissions.stop_before,
    );
    let mut state = state.map_err(unreadable)?;
    for instance in &omissions.suspend {
        suspend(&mut state, instance)?;
    }

    let node = identity.as_ref().map_or(NodeId(1), |identity| identity.node);
    let mut known = identity.into_iter().flat_map(|identity| identity.members);
    let member = member
        .or_else(|| known.find(|(id, _)| *id == node).map(|(_, member)| member))
        .unwrap_or_default();
    // The identity is moved first: without it, no node uses the other files.
    let aside = set_aside(&*disk, dir, "before-recover", &DATA).map_err(used)?.unwrap_or_default();
    let renewed = renew(&disk, dir, node, member, state).map_err(used)?;
    Ok((renewed, aside))
}

/// Suspends an instance, as a further entry of the old cluster's log would.
fn suspend(state: &mut State, instance: &str) -> Result<(), OfflineError> {
    let order = RecipeCommand::Suspend { instance: instance.to_owned() };
    let command = Command {
        stamp: Stamp::default(),
        body: Body::Recipe { order, origin: Origin::default() },
    };
    let applied = state.apply(Zxid(state.last_zxid().0 + 1), 0, &command, &NoRecipes);

    match applied.origins.first() {
        Some((_, OriginReply::Failed(failure))) => Err(OfflineError::Unusable(format!(
            "the recipe instance {instance} can't be suspended: {failure}"
        ))),
        _ => Ok(()),
    }
}

fn renew(
    disk: &Arc<dyn Disk>,
    dir: &Path,
    node: NodeId,
    member: Member,
    mut state: State,
) -> io::Result<Renewed> {
    let mut id = [0; 16];
    SystemRandom.fill(&mut id);
    let cluster = u128::from_be_bytes(id);

    let zxid = state.last_zxid().0;
    state.rebase(cluster);
    let base = state.zxid_base();
    let znodes = state.stats().znodes as u64;
    let renewed = Renewed { cluster, node, member: member.clone(), zxid, base, znodes };

    let link = raft::Identity { cluster, id: node };
    raft::write_data_dir(disk, dir, Arc::new(SystemRandom), link, member.clone(), state)?;
    // The log was just created: if it is missing at the first start, that is damage.
    let identity = Identity {
        cluster,
        node,
        members: vec![(node, member)],
        opened: true,
        ..Identity::default()
    };
    IdentityStore::open(&**disk, dir)?.save(&identity)?;
    Ok(renewed)
}

/// Opens a file, a pipe or, for `-`, standard input.
///
/// Errors: disk I/O.
pub fn open(file: &Path) -> io::Result<impl io::Read + use<>> {
    let opened: Box<dyn io::Read> = if file.as_os_str() == "-" {
        Box::new(io::stdin())
    } else {
        Box::new(std::fs::File::open(file)?)
    };
    Ok(io::BufReader::with_capacity(256 * 1024, opened))
}

fn read(file: &Path) -> Result<(State, Info), OfflineError> {
    let mut opened = open(file).map_err(|error| unusable(file, error))?;
    match snapshot::read(&mut opened) {
        Ok((state, _, info)) => Ok((state, info)),
        Err(SnapshotError::Io(error)) => Err(unusable(file, error)),
        Err(error) => Err(OfflineError::Damaged(format!("{}: {error}", file.display()))),
    }
}

fn unusable(path: &Path, error: io::Error) -> OfflineError {
    OfflineError::Unusable(format!("{}: {error}", path.display()))
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    fn backup(dir: &Path) -> PathBuf {
        let mut state = State::new();
        state.rebase(7);
        let file = dir.join("b.qs");
        let mut out = fs::File::create(&file).expect("a file");
        snapshot::write(&state, b"", &mut out, &mut |_| {}).expect("written");
        file
    }

    #[test]
    fn a_restored_directory_holds_the_state_of_a_new_cluster() {
        let dir = tempfile::tempdir().expect("a folder");
        let file = backup(dir.path());
        let data = dir.path().join("data");
        fs::create_dir_all(data.join("lost+found")).expect("a new volume");
        let info = verify(&file).expect("sound");
        let first = restore(&file, &data, Member::default()).expect("restored");
        assert_eq!((first.zxid, first.node), (info.zxid.0, NodeId(1)));
        assert!(first.base > first.zxid && first.cluster != 7, "rules.md 7");
        let refused = restore(&file, &data, Member::default()).expect_err("not empty");
        assert!(refused.to_string().contains("not empty"), "{refused}");
        // The restored directory can be opened, and a recovery of it raises the zxids once more.
        let (second, aside) = recover(&data, None).expect("recovered");
        assert!(second.base > first.base && second.cluster != first.cluster);
        assert!(aside.join("log").exists() && aside.join("identity.redb").exists());
        assert_eq!(second.znodes, first.znodes);
    }

    #[test]
    fn damaged_and_foreign_data_are_refused() {
        let dir = tempfile::tempdir().expect("a folder");
        let file = backup(dir.path());
        let mut bytes = fs::read(&file).expect("a file");
        let middle = bytes.len() / 2;
        bytes[middle] ^= 1;
        fs::write(&file, bytes).expect("written");
        assert!(matches!(verify(&file), Err(OfflineError::Damaged(_))));
        assert!(matches!(
            restore(&file, &dir.path().join("d"), Member::default()),
            Err(OfflineError::Damaged(_))
        ));
        assert!(!dir.path().join("d").exists(), "nothing is made of a damaged backup");
        assert!(matches!(recover(dir.path(), None), Err(OfflineError::Unusable(_))));
    }
}
