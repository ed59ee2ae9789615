//! A disk in memory with the worst behaviour that POSIX allows.
//!
//! Guarantees: written bytes are pending until `sync_data`, names until `sync_dir`; a power cut
//! keeps a seeded subset of the pending changes, bytes torn at 512, each name separately; after a
//! failed sync the pages count as clean, so that a later sync succeeds and loses them (fsyncgate);
//! handles and locks end with the process or a power cut. Not here: time (a worker reads
//! `sync_delay`), permissions, torn renames, realistic performance.

use super::SimRandom;
use super::file::{SimFile, SimLock};
use super::platter::{Inode, NameOp, Node};
use crate::{Disk, File, LockGuard, Open};
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

/// The disk of one host. Clones are the same disk.
#[derive(Debug, Clone)]
pub struct SimDisk {
    pub(super) inner: Arc<Mutex<Inner>>,
    /// The process that uses this disk; `None` is valid for all processes.
    process: Option<u64>,
}

#[derive(Debug)]
pub(super) struct Inner {
    pub(super) random: SimRandom,
    /// Increased by `crash` and `kill`: older handles and locks are then invalid.
    pub(super) generation: u64,
    pub(super) down: bool,
    pub(super) inodes: BTreeMap<u64, Inode>,
    pub(super) next_inode: u64,
    pub(super) names: BTreeMap<PathBuf, Node>,
    pub(super) durable_names: BTreeMap<PathBuf, Node>,
    pub(super) pending_names: Vec<NameOp>,
    pub(super) locks: BTreeMap<PathBuf, u64>,
    pub(super) capacity: u64,
    pub(super) sync_delay: Duration,
    pub(super) syncs: u64,
    pub(super) writes: u64,
    pub(super) fail_sync: Option<u64>,
    pub(super) fail_write: Option<u64>,
    pub(super) crash_sync: Option<u64>,
    pub(super) lying: bool,
}

fn error(kind: io::ErrorKind, what: &str, path: &Path) -> io::Error {
    io::Error::new(kind, format!("{what}: {}", path.display()))
}

/// Returns EIO, as the kernel does.
pub(super) fn eio() -> io::Error {
    io::Error::from_raw_os_error(5)
}

impl Inner {
    pub(super) fn live(&self, process: Option<u64>) -> io::Result<()> {
        if self.down || process.is_some_and(|process| process != self.generation) {
            Err(eio())
        } else {
            Ok(())
        }
    }

    fn inode(&mut self, path: &Path) -> io::Result<&mut Inode> {
        match self.names.get(path) {
            Some(Node::File(id)) => Ok(self.inodes.get_mut(id).expect("names point at inodes")),
            Some(Node::Dir) => Err(error(io::ErrorKind::IsADirectory, "is a directory", path)),
            None => Err(error(io::ErrorKind::NotFound, "no such file", path)),
        }
    }

    fn name(&mut self, op: NameOp) {
        op.clone().apply(&mut self.names);
        self.pending_names.push(op);
    }

    /// Counts a sync and returns whether it fails; after a crash here the disk stays down.
    pub(super) fn sync_fails(&mut self) -> bool {
        self.syncs += 1;
        if self.crash_sync == Some(self.syncs) {
            self.crash_sync = None;
            self.down = true;
        }
        self.down || self.fail_sync == Some(self.syncs)
    }

    pub(super) fn used(&self) -> u64 {
        self.names
            .values()
            .map(|n| if let Node::File(id) = n { self.inodes[id].current.len() as u64 } else { 0 })
            .sum()
    }

    /// Frees the files without a name, a pending name or an open handle.
    fn forget(&mut self) {
        let Inner { inodes, names, durable_names, pending_names, .. } = self;
        let named: BTreeSet<Node> = names.values().chain(durable_names.values()).copied().collect();
        inodes.retain(|id, inode| {
            inode.handles > 0
                || named.contains(&Node::File(*id))
                || pending_names.iter().any(|op| op.is_of(*id))
        });
    }

    fn lose_power(&mut self) {
        let Inner { inodes, random, .. } = self;
        for inode in inodes.values_mut() {
            inode.lose(random);
            inode.current = inode.durable.clone();
        }

        for op in std::mem::take(&mut self.pending_names) {
            if self.random.below(2) == 0 {
                op.apply(&mut self.durable_names);
            }
        }

        // If a directory's name is lost, the names in it are lost, too; in sorted paths, parents
        // come first.
        let mut surviving: BTreeMap<PathBuf, Node> = BTreeMap::new();
        for (path, node) in std::mem::take(&mut self.durable_names) {
            if path.parent().is_none_or(|p| is_root(p) || surviving.get(p) == Some(&Node::Dir)) {
                surviving.insert(path, node);
            }
        }

        self.inodes.retain(|id, _| surviving.values().any(|n| *n == Node::File(*id)));
        self.names = surviving.clone();
        self.durable_names = surviving;
        self.end_process();
    }

    fn end_process(&mut self) {
        self.generation += 1;
        self.locks.clear();
        self.down = false;
        (self.fail_sync, self.fail_write, self.crash_sync) = (None, None, None);
    }
}

fn is_root(path: &Path) -> bool {
    path == Path::new("/") || path == Path::new("")
}

impl SimDisk {
    /// Creates an empty disk without a size limit.
    pub fn new(seed: u64) -> SimDisk {
        let inner = Inner {
            random: SimRandom::new(seed),
            generation: 0,
            down: false,
            inodes: BTreeMap::new(),
            next_inode: 0,
            names: BTreeMap::new(),
            durable_names: BTreeMap::new(),
            pending_names: Vec::new(),
            locks: BTreeMap::new(),
            capacity: u64::MAX,
            sync_delay: Duration::ZERO,
            syncs: 0,
            writes: 0,
            fail_sync: None,
            fail_write: None,
            crash_sync: None,
            lying: false,
        };
        SimDisk { inner: Arc::new(Mutex::new(inner)), process: None }
    }

    /// Returns the disk for one process, valid until the next `kill` or `crash`. Give this to the
    /// code under test, so that leftover tasks of an ended process cannot change the files of the
    /// next one.
    pub fn attach(&self) -> SimDisk {
        SimDisk { inner: self.inner.clone(), process: Some(self.inner.lock().generation) }
    }

    /// Simulates a power cut and a restart: a seeded subset of the pending changes is kept, all
    /// handles and locks become invalid, and armed faults are removed. The disk can be used at
    /// once.
    pub fn crash(&self) {
        self.inner.lock().lose_power();
    }

    /// Ends the process but not the machine: handles and locks become invalid, armed faults are
    /// removed, and no written data are lost.
    pub fn kill(&self) {
        self.inner.lock().end_process();
    }

    /// Restarts the disk after the crash that `crash_at_sync` has caused, as in `crash`. Otherwise
    /// only removes armed faults.
    pub fn restart(&self) {
        let mut inner = self.inner.lock();
        if inner.down {
            inner.lose_power();
        } else {
            (inner.fail_sync, inner.fail_write, inner.crash_sync) = (None, None, None);
        }
    }

    /// Lets the n-th sync from now (1 = the next, files and directories counted) fail with EIO,
    /// once. The seed decides which of its data are kept, and later syncs succeed anyway.
    pub fn fail_after_syncs(&self, n: u64) {
        let mut inner = self.inner.lock();
        inner.fail_sync = Some(inner.syncs + n);
    }

    /// Lets the n-th write from now (1 = the next) fail with EIO, once, after half of its bytes are
    /// written.
    pub fn fail_after_writes(&self, n: u64) {
        let mut inner = self.inner.lock();
        inner.fail_write = Some(inner.writes + n);
    }

    /// Lets the n-th sync from now and every later call fail with EIO until [`SimDisk::restart`].
    pub fn crash_at_sync(&self, n: u64) {
        let mut inner = self.inner.lock();
        inner.crash_sync = Some(inner.syncs + n);
    }

    /// Sets the maximum size of all files together, in bytes; beyond it, writes fail with
    /// `StorageFull` (ENOSPC).
    pub fn set_capacity(&self, bytes: u64) {
        self.inner.lock().capacity = bytes;
    }

    /// Sets the duration of one sync. [`crate::WorkerKind::Task`] uses it; the disk itself never
    /// waits.
    pub fn set_sync_delay(&self, delay: Duration) {
        self.inner.lock().sync_delay = delay;
    }

    /// Returns the duration of one sync; see [`SimDisk::set_sync_delay`].
    pub fn sync_delay(&self) -> Duration {
        self.inner.lock().sync_delay
    }

    /// Sets whether syncs succeed without making anything durable, like a drive that lies about its
    /// cache. No log survives that; it shows that a simulation detects it.
    pub fn set_lying(&self, lying: bool) {
        self.inner.lock().lying = lying;
    }

    /// Returns the number of syncs since `new`.
    pub fn syncs(&self) -> u64 {
        self.inner.lock().syncs
    }

    /// Flips one bit of a file, in the page cache and on the disk. Bit 0 is the lowest of the first
    /// byte.
    pub fn flip_bit(&self, path: &Path, bit: u64) -> io::Result<()> {
        let mut inner = self.inner.lock();
        let inode = inner.inode(path)?;
        for bytes in [&mut inode.current, &mut inode.durable] {
            if let Some(byte) = bytes.get_mut((bit / 8) as usize) {
                *byte ^= 1 << (bit % 8);
            }
        }
        Ok(())
    }

    /// Truncates a file, in the page cache and on the disk.
    pub fn truncate(&self, path: &Path, len: u64) -> io::Result<()> {
        let mut inner = self.inner.lock();
        let inode = inner.inode(path)?;
        inode.current.truncate(len as usize);
        inode.durable.truncate(len as usize);
        Ok(())
    }

    /// Returns the files and their current lengths, sorted by path.
    pub fn files(&self) -> Vec<(PathBuf, u64)> {
        let inner = self.inner.lock();
        let file = |(path, node): (&PathBuf, &Node)| match node {
            Node::File(id) => Some((path.clone(), inner.inodes[id].current.len() as u64)),
            Node::Dir => None,
        };
        inner.names.iter().filter_map(file).collect()
    }

    /// Returns a second disk with the same durable content and no pending changes; for trying many
    /// kinds of damage on the same data.
    pub fn fork(&self, seed: u64) -> SimDisk {
        let fork = SimDisk::new(seed);
        let from = self.inner.lock();
        let mut to = fork.inner.lock();
        for (id, inode) in &from.inodes {
            let bytes = inode.durable.clone();
            to.inodes
                .insert(*id, Inode { current: bytes.clone(), durable: bytes, ..Inode::default() });
        }
        to.next_inode = from.next_inode;
        to.names = from.durable_names.clone();
        to.durable_names = from.durable_names.clone();
        drop(to);
        fork
    }
}

impl Disk for SimDisk {
    fn create_dir_all(&self, path: &Path) -> io::Result<()> {
        let mut inner = self.inner.lock();
        inner.live(self.process)?;
        let mut missing: Vec<&Path> =
            path.ancestors().filter(|p| !is_root(p) && !inner.names.contains_key(*p)).collect();
        while let Some(dir) = missing.pop() {
            inner.name(NameOp::Create(dir.to_owned(), Node::Dir));
        }
        Ok(())
    }

    fn open(&self, path: &Path, how: Open) -> io::Result<Arc<dyn File>> {
        let mut inner = self.inner.lock();
        inner.live(self.process)?;
        let exists = inner.names.contains_key(path);
        if exists && how == Open::CreateNew {
            return Err(error(io::ErrorKind::AlreadyExists, "exists", path));
        }

        if !exists && matches!(how, Open::CreateNew | Open::CreateOrOpen) {
            if path.parent().is_some_and(|p| !is_root(p) && inner.names.get(p) != Some(&Node::Dir))
            {
                return Err(error(io::ErrorKind::NotFound, "no such directory", path));
            }
            let id = inner.next_inode;
            inner.next_inode += 1;
            inner.inodes.insert(id, Inode::default());
            inner.name(NameOp::Create(path.to_owned(), Node::File(id)));
        }

        inner.inode(path)?;
        let Some(Node::File(id)) = inner.names.get(path).copied() else { return Err(eio()) };
        let generation = inner.generation;
        inner.inode(path)?.handles += 1;
        Ok(Arc::new(SimFile { disk: self.clone(), id, generation, writable: how != Open::Read }))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        let mut inner = self.inner.lock();
        inner.live(self.process)?;
        inner.inode(from)?;
        let node = inner.names[from];
        inner.name(NameOp::Rename(from.to_owned(), to.to_owned(), node));
        Ok(())
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        let mut inner = self.inner.lock();
        inner.live(self.process)?;
        inner.inode(path)?;
        inner.name(NameOp::Remove(path.to_owned()));
        Ok(())
    }

    fn remove_dir_all(&self, path: &Path) -> io::Result<()> {
        let mut inner = self.inner.lock();
        inner.live(self.process)?;
        let removed: Vec<PathBuf> =
            inner.names.keys().filter(|p| p.starts_with(path)).cloned().collect();
        if removed.is_empty() {
            return Err(error(io::ErrorKind::NotFound, "no such directory", path));
        }
        removed.into_iter().rev().for_each(|p| inner.name(NameOp::Remove(p)));
        Ok(())
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<PathBuf>> {
        let inner = self.inner.lock();
        inner.live(self.process)?;
        if !is_root(dir) && inner.names.get(dir) != Some(&Node::Dir) {
            return Err(error(io::ErrorKind::NotFound, "no such directory", dir));
        }
        Ok(inner.names.keys().filter(|p| p.parent() == Some(dir)).cloned().collect())
    }

    fn exists(&self, path: &Path) -> io::Result<bool> {
        let inner = self.inner.lock();
        inner.live(self.process)?;
        Ok(inner.names.contains_key(path))
    }

    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        let mut inner = self.inner.lock();
        inner.live(self.process)?;
        if inner.sync_fails() {
            return Err(eio());
        }
        for op in std::mem::take(&mut inner.pending_names) {
            if op.is_in(dir) {
                op.apply(&mut inner.durable_names);
            } else {
                inner.pending_names.push(op);
            }
        }
        inner.forget();
        Ok(())
    }

    fn free_bytes(&self, _dir: &Path) -> io::Result<u64> {
        let inner = self.inner.lock();
        Ok(inner.capacity.saturating_sub(inner.used()))
    }

    fn lock(&self, path: &Path) -> io::Result<LockGuard> {
        drop(self.open(path, Open::CreateOrOpen)?);
        let mut inner = self.inner.lock();
        if inner.locks.contains_key(path) {
            return Err(error(io::ErrorKind::WouldBlock, "is locked by another process", path));
        }
        let generation = inner.generation;
        inner.locks.insert(path.to_owned(), generation);
        Ok(Box::new(SimLock { disk: self.clone(), path: path.to_owned(), generation }))
    }
}

#[cfg(test)]
#[path = "disk_test.rs"]
mod tests;
