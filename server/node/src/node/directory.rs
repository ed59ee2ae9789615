//! [`Directory`]: the data directory of a node at its start.
//!
//! The directory is created durably and locked, and the node's identity is read from it. If the
//! identity is damaged, or is missing although there is a log, the node must not guess it (rules.md
//! 1): all data are set aside and the node starts empty, provided that there are other members that
//! can add it again. Blocking. Not here: log and state (`server/raft/src/`), joining
//! (`cluster/membership/joining.rs`).

use std::{io, path::Path};

use quorate_seam::{Disk, LockGuard};

use crate::node::{
    StartError,
    identity::{self, Identity, IdentityStore, set_aside},
};

/// The name of this module in the log and in `log.level`.
const LOG_TARGET: &str = "quorate_server::directory";

/// The files and folders with a node's data. Without the first, the identity, the others can't be
/// assigned to a node.
pub const DATA: [&str; 3] = [identity::FILE, "log", "snapshots"];

/// A data directory that is locked by this process.
pub struct Directory {
    /// Held as long as the process uses the directory.
    pub lock: LockGuard,
    /// The node's identity on disk.
    pub store: IdentityStore,
    /// The identity as it was read at the start.
    pub identity: Option<Identity>,
}

impl Directory {
    /// Locks a directory for this process, and creates it if it doesn't exist. `others`: the node
    /// was started with the addresses of other members.
    ///
    /// Errors: `Damaged` if the identity is damaged and no other member is known that could add the
    /// node again; `Unusable` for errors that say nothing about the data.
    pub fn open(disk: &dyn Disk, dir: &Path, others: bool) -> Result<Self, StartError> {
        make(disk, dir)?;
        let lock = disk.lock(&dir.join("lock")).map_err(|error| {
            let why = match error.kind() {
                io::ErrorKind::PermissionDenied => {
                    "it belongs to another user; start this node as that user, or change the owner"
                }
                _ => "is another node running on it?",
            };
            StartError::Unusable(format!(
                "data directory {} cannot be locked: {error}; {why}",
                dir.display()
            ))
        })?;

        let file = dir.join(identity::FILE);
        let refused = unusable(format!("{} cannot be opened", file.display()));
        let why = match read(disk, dir) {
            Ok((store, identity)) => {
                let orphaned =
                    identity.is_none() && disk.exists(&dir.join("log")).map_err(&refused)?;
                if !orphaned {
                    return Ok(Self { lock, store, identity });
                }
                format!("{} contains no node, but there is a log beside it", file.display())
            }
            Err(error) if error.kind() == io::ErrorKind::InvalidData => {
                format!("{} is damaged: {error}", file.display())
            }
            Err(error) => return Err(refused(error)),
        };

        let data = DATA[1..].iter().map(|name| disk.exists(&dir.join(name)));
        let data = data.collect::<io::Result<Vec<_>>>().map_err(&refused)?.contains(&true);
        // A node without a log has acknowledged nothing, so nothing is lost with its identity.
        if data && !others {
            return Err(StartError::Damaged(format!(
                "{why}; this node does not know which member it was, and --join names no other \
                 member that could add it again. `quorate recover --force-new-cluster --data {}` \
                 makes a new cluster of its log and snapshots",
                dir.display()
            )));
        }

        let aside = set_aside(disk, dir, "damaged", &DATA).map_err(unusable(format!(
            "{why}, and what is left in {} cannot be set aside",
            dir.display()
        )))?;
        let aside = aside.unwrap_or_default();
        tracing::error!(
            target: LOG_TARGET,
            "{why}; this node starts as a new one, and its old data are in {}",
            aside.display()
        );

        let (store, identity) = read(disk, dir).map_err(&refused)?;
        Ok(Self { lock, store, identity })
    }
}

fn read(disk: &dyn Disk, dir: &Path) -> io::Result<(IdentityStore, Option<Identity>)> {
    let store = IdentityStore::open(disk, dir)?;
    let identity = store.load()?;
    store.add_checksum()?;
    Ok((store, identity))
}

fn make(disk: &dyn Disk, dir: &Path) -> Result<(), StartError> {
    disk.create_dir_all(dir)
        .map_err(unusable(format!("data directory {} cannot be made", dir.display())))?;

    // The directory's own name must survive a power cut, too, even if an earlier start created it
    // and crashed before this point: a node that lost its directory would come back as one that
    // never promised anything (rules.md 1).
    for made in dir.ancestors() {
        let parent = match made.parent() {
            Some(parent) if parent.as_os_str().is_empty() => Path::new("."),
            Some(parent) => parent,
            None => break,
        };
        match disk.sync_dir(parent) {
            Ok(()) => {}
            // A directory that this user may not read existed before.
            Err(error) if made != dir && error.kind() == io::ErrorKind::PermissionDenied => break,
            Err(error) => {
                return Err(unusable(format!("directory {} cannot be synced", parent.display()))(
                    error,
                ));
            }
        }
    }
    Ok(())
}

fn unusable(what: String) -> impl Fn(io::Error) -> StartError {
    move |error| StartError::Unusable(format!("{what}: {error}"))
}
