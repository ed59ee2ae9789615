//! Snapshots as files: `snapshots/<index>-<term>.qs`, written and read by core/tree, listed by
//! their names.
//!
//! Guarantees: a snapshot gets its name only after its bytes are durable, and counts only once the
//! name is durable, too. It is synced every MiB while it is written, so that no log write waits for
//! a hundred megabytes of dirty pages. The newest one that verifies is used; damaged ones are
//! renamed to `.bad` and reported. A received one is verified before it gets its name, and a broken
//! transfer is resumed. A snapshot never takes the space that the log needs for its next segment:
//! before that, writing or receiving stops, and the file is removed.
//!
//! Not here: the bytes inside (core/tree `snapshot`), when to take one (`driver.rs`). All file work
//! is done on two workers of its own: one writes snapshots, which takes long, the other reads and
//! writes chunks, which is fast.

use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use parking_lot::Mutex;
use quorate_model::NodeId;
use quorate_seam::{Disk, File, Open, Worker, WorkerKind, is_shortage};
use quorate_tree::State;
use quorate_tree::snapshot::{self, SnapshotError};
use tokio::sync::oneshot;
use xxhash_rust::xxh3::Xxh3;

use crate::{
    codec::{self, Offer},
    disk_space::DiskSpace,
    types::{LogId, SnapshotMeta, log_id, term_of},
};

/// The name of this module in the log and in `log.level`.
const LOG_TARGET: &str = "quorate_server::raft::snapshot_store";

/// Size of one chunk on the network and of one read, in bytes.
pub(super) const CHUNK_BYTES: usize = 256 * 1024;

/// A file being written is made durable in steps of this size.
const SYNC_EVERY_BYTES: u64 = 1024 * 1024;

const WORKER_STACK_BYTES: usize = 2 * 1024 * 1024;

type Task = Box<dyn FnOnce() + Send>;

/// A worker for closures whose results are awaited.
pub(super) struct Background(Worker<Task>);

impl Background {
    pub(super) fn spawn(kind: &WorkerKind, name: &str) -> io::Result<Self> {
        Worker::spawn(kind, name, WORKER_STACK_BYTES, |tasks: &mut Vec<Task>| {
            tasks.drain(..).for_each(|task| task())
        })
        .map(Background)
    }

    /// Runs `work` on the worker. Errors: those of `work`, or that the worker has ended.
    async fn run<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        let (done, result) = oneshot::channel();
        self.start(move || {
            let _ = done.send(work());
        });
        result.await.unwrap_or_else(|_| Err(io::Error::other("the snapshot worker has ended")))
    }

    /// Runs `work` on the worker at a later time; does nothing if the worker has ended.
    pub(super) fn start(&self, work: impl FnOnce() + Send + 'static) {
        let _ = self.0.send(Box::new(work));
    }
}

/// A snapshot on this node's disk.
#[derive(Clone, Debug)]
pub struct StoredSnapshot {
    /// Index and term of the last entry in it.
    last: LogId,
    path: PathBuf,
    length: u64,
    hash: Arc<OnceLock<u64>>,
    /// Approximate size of the state when it was written, see [`state_bytes`]; 0 if unknown.
    state_bytes: u64,
}

/// Approximate size of a znode in a log or a snapshot, without its data, in bytes.
pub(super) const ZNODE_BYTES: u64 = 100;

/// Returns the approximate size of a state in an uncompressed snapshot, in bytes.
fn state_bytes(state: &State) -> u64 {
    let stats = state.stats();
    stats.data_bytes + ZNODE_BYTES * stats.znodes as u64 + state.keys().bytes()
}

impl StoredSnapshot {
    /// Returns the path of the file.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Returns the log index of the last entry in it.
    pub fn index(&self) -> u64 {
        self.last.index
    }

    /// Returns the term of the last entry in it.
    pub fn term(&self) -> u64 {
        term_of(&self.last)
    }

    /// Returns the size of the file, in bytes.
    pub fn length(&self) -> u64 {
        self.length
    }
}

/// The directory of snapshots. Cheap to clone.
#[derive(Clone)]
pub(super) struct Store {
    shared: Arc<Shared>,
}

struct Shared {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    cluster: u128,
    keep: usize,
    build: Background,
    files: Background,
    /// All snapshots, newest last, and the metadata of the newest, the only one that is sent or
    /// installed.
    snapshots: Mutex<(Vec<StoredSnapshot>, SnapshotMeta)>,
    /// The state of the newest, read while it was verified; used by the install that follows.
    loaded: Mutex<Option<(LogId, State)>>,
    space: DiskSpace,
}

/// The result of opening the directory.
pub(super) struct Found {
    pub(super) store: Store,
    /// A sentence for each damaged file that was set aside.
    pub(super) damaged: Vec<String>,
}

impl Store {
    /// Lists the directory, which is created if it doesn't exist, and verifies the newest snapshot.
    /// Blocking.
    ///
    /// Errors: disk I/O; a snapshot of another cluster, with both ids in the sentence.
    pub(super) fn open(
        disk: Arc<dyn Disk>,
        dir: PathBuf,
        cluster: u128,
        keep: usize,
        workers: &WorkerKind,
    ) -> io::Result<Found> {
        // The directory's own name must be durable before the log purges anything that a snapshot
        // covers.
        disk.create_dir_synced(&dir)?;

        let mut names = Vec::new();
        for path in disk.list(&dir)? {
            if path.extension().is_some_and(|e| e == "tmp") {
                disk.remove(&path)?;
            } else if let Some(last) = position_of(&path) {
                names.push((last, path));
            }
        }
        names.sort();

        let mut snapshots = Vec::new();
        let mut damaged = Vec::new();
        let mut newest_of = None;
        while let Some((last, path)) = names.pop() {
            let file = disk.open(&path, Open::Read)?;
            let length = file.len()?;
            // Older ones are read only if the newest turns out to be damaged.
            if newest_of.is_none() {
                match read(&file) {
                    Ok((found, ..)) if found != cluster => {
                        let reason = format!(
                            "{} belongs to cluster {found:032x}, this node to cluster \
                             {cluster:032x}; give the node its own data directory",
                            path.display()
                        );
                        return Err(io::Error::new(io::ErrorKind::InvalidData, reason));
                    }
                    Ok((_, meta, state)) if meta.last_log_id == Some(last) => {
                        newest_of = Some((last, meta, state))
                    }
                    Ok((_, meta, _)) => {
                        let end = meta.last_log_id.map_or("nothing".into(), |id| id.to_string());
                        damaged.push(set_aside(&*disk, &path, &format!("it holds {end}"))?);
                        continue;
                    }
                    Err(e) if e.kind() == io::ErrorKind::InvalidData => {
                        damaged.push(set_aside(&*disk, &path, &e.to_string())?);
                        continue;
                    }
                    Err(e) => return Err(e),
                }
            }

            // The newest snapshot is read first.
            let of_newest = newest_of.as_ref().filter(|(newest, ..)| *newest == last);
            let state_bytes = of_newest.map_or(0, |(_, _, state)| state_bytes(state));
            snapshots.insert(
                0,
                StoredSnapshot { last, path, length, hash: Arc::default(), state_bytes },
            );
        }

        disk.sync_dir(&dir)?;
        let build = Background::spawn(workers, "snapshot-build")?;
        let files = Background::spawn(workers, "snapshot-files")?;

        let (meta, loaded) = newest_of
            .map_or_else(Default::default, |(last, meta, state)| (meta, Some((last, state))));
        let snapshots = Mutex::new((snapshots, meta));
        let loaded = Mutex::new(loaded);
        let space = DiskSpace::new(disk.clone(), dir.clone());
        let shared = Shared {
            disk,
            dir,
            cluster,
            keep: keep.max(1),
            build,
            files,
            snapshots,
            loaded,
            space,
        };
        Ok(Found { store: Store { shared: Arc::new(shared) }, damaged })
    }

    /// Returns the newest snapshot.
    pub(super) fn newest(&self) -> Option<SnapshotFile> {
        let (snapshots, meta) = &*self.shared.snapshots.lock();
        Some(SnapshotFile {
            stored: snapshots.last()?.clone(),
            meta: meta.clone(),
            store: self.clone(),
        })
    }

    /// Returns all snapshots, oldest first.
    pub(super) fn catalogue(&self) -> Vec<StoredSnapshot> {
        self.shared.snapshots.lock().0.clone()
    }

    /// Drops a large value on the background worker, so that the caller does not wait for it.
    pub(super) fn drop_later<T: Send + 'static>(&self, large: T) {
        self.shared.build.start(move || drop(large));
    }

    /// Writes a copy of the state to a file and gives it its name.
    pub(super) async fn build(&self, state: State, meta: SnapshotMeta) -> io::Result<SnapshotFile> {
        let Some(last) = meta.last_log_id else {
            // Requested only at the start of a node whose log is purged and whose snapshots are
            // missing. There is nothing to write, and openraft refuses such a node as soon as it
            // misses an entry.
            let path = self.shared.dir.clone();
            let hash = Arc::default();
            let stored =
                StoredSnapshot { last: log_id(0, 0), path, length: 0, hash, state_bytes: 0 };
            return Ok(SnapshotFile { stored, meta, store: self.clone() });
        };

        let shared = self.shared.clone();
        let naming = meta.clone();
        let stored = self.shared.build.run(move || {
            let place = (&*shared.disk, &*shared.dir);
            let space = Some(&shared.space);
            let (path, length, hash) = write(place, space, shared.cluster, &naming, last, &state)?;
            let hash = Arc::new(OnceLock::from(hash));
            let state_bytes = state_bytes(&state);
            shared.name(
                &path,
                naming,
                StoredSnapshot { last, path: path.clone(), length, hash, state_bytes },
            )
        });

        Ok(SnapshotFile { stored: stored.await?, meta, store: self.clone() })
    }

    /// Returns the state in a snapshot of this store; without reading the file if it was just
    /// verified.
    pub(super) async fn load(&self, file: &SnapshotFile) -> io::Result<State> {
        if let Some((last, state)) = self.shared.loaded.lock().take()
            && last == file.stored.last
        {
            return Ok(state);
        }
        let disk = self.shared.disk.clone();
        let path = file.stored.path.clone();
        self.shared
            .files
            .run(move || read(&disk.open(&path, Open::Read)?).map(|(_, _, state)| state))
            .await
    }

    /// Copies a snapshot of another store into this one. Only openraft's test suite needs it; peers
    /// send theirs.
    pub(super) async fn adopt(&self, file: &SnapshotFile) -> io::Result<()> {
        if Arc::ptr_eq(&self.shared, &file.store.shared) {
            return Ok(());
        }

        let offer = Offer {
            vote: codec::Ballot { term: 0, node: 0, committed: false },
            last: (&file.stored.last).into(),
            length: file.stored.length,
            hash: file.hash().await?,
        };

        let mut incoming = self.receive(NodeId(0), &offer, 0).await?;
        let mut at = 0;
        while at < offer.length {
            let chunk = file.read(at).await?;
            at += chunk.len() as u64;
            incoming.write(chunk).await?;
        }
        incoming.finish().await.map(drop)
    }

    /// Returns how many bytes of an offered snapshot are already here from an interrupted transfer.
    pub(super) async fn resume_at(&self, from: NodeId, offer: &Offer) -> io::Result<u64> {
        let shared = self.shared.clone();
        let path = self.part(from, offer);
        let length = offer.length;

        self.shared
            .files
            .run(move || {
                if !shared.disk.exists(&path)? {
                    // Partial files of other snapshots will not be resumed.
                    let stale: Vec<_> = shared.disk.list(&shared.dir)?;
                    for other in stale.iter().filter(|p| p.extension().is_some_and(|e| e == "part"))
                    {
                        shared.disk.remove(other)?;
                    }
                    return Ok(0);
                }
                Ok(shared.disk.open(&path, Open::Read)?.len()?.min(length))
            })
            .await
    }

    /// Starts or resumes receiving an offered snapshot.
    ///
    /// Errors: `at` is not the offset of [`Store::resume_at`]; there is not enough space; disk I/O.
    pub(super) async fn receive(
        &self,
        from: NodeId,
        offer: &Offer,
        at: u64,
    ) -> io::Result<Incoming> {
        let shared = self.shared.clone();
        let path = self.part(from, offer);
        let length = offer.length;
        let opened = path.clone();

        let file = self
            .shared
            .files
            .run(move || {
                let space = shared.make_room(length.saturating_sub(at));
                shared.space.note_offer(length, space.is_ok());
                space?;
                let file = shared.disk.open(&opened, Open::CreateOrOpen)?;
                let have = file.len()?;
                if have < at || at > length {
                    return Err(io::Error::new(
                        io::ErrorKind::InvalidInput,
                        format!("have {have} bytes of it, not {at}"),
                    ));
                }
                file.set_len(at)?;
                Ok(file)
            })
            .await?;

        Ok(Incoming { store: self.clone(), path, file, offer: offer.clone(), at, synced: at })
    }

    /// Returns the space on the disk.
    pub(super) fn disk_space(&self) -> &DiskSpace {
        &self.shared.space
    }

    /// Returns the estimated size of the next snapshot, in bytes, for a state of `state_bytes`.
    pub(super) fn next_bytes(&self, state_bytes: u64) -> u64 {
        match self.shared.snapshots.lock().0.last() {
            None => state_bytes,
            // The compression of the old data is known; for new data, assume none.
            Some(newest) if state_bytes >= newest.state_bytes => {
                newest.length + state_bytes - newest.state_bytes
            }
            Some(newest) => {
                (u128::from(newest.length) * u128::from(state_bytes)
                    / u128::from(newest.state_bytes)) as u64
            }
        }
    }

    /// Returns the total size of the snapshots before the newest, in bytes; they can be removed to
    /// free space.
    pub(super) fn older_bytes(&self) -> u64 {
        let snapshots = self.shared.snapshots.lock();
        snapshots.0.iter().rev().skip(1).map(|older| older.length).sum()
    }

    /// Ensures that so many bytes are free besides what the log needs; removes older snapshots if
    /// necessary.
    ///
    /// Errors: `StorageFull` if that is not enough; disk I/O.
    pub(super) async fn make_room(&self, bytes: u64) -> io::Result<()> {
        let shared = self.shared.clone();
        self.shared.files.run(move || shared.make_room(bytes)).await
    }

    /// Removes the snapshots before the newest, and then runs `more`, both later on the background
    /// worker.
    pub(super) fn remove_older(&self, more: impl FnOnce() -> io::Result<()> + Send + 'static) {
        let shared = self.shared.clone();
        self.shared.files.start(move || {
            if let Err(error) = shared.remove_older().and_then(|()| more()) {
                tracing::warn!(
                    target: LOG_TARGET,
                    %error,
                    "old files could not be removed from a disk that is almost full"
                );
            }
        });
    }

    fn part(&self, from: NodeId, offer: &Offer) -> PathBuf {
        let Offer { last, length, hash, .. } = offer;
        self.shared
            .dir
            .join(format!("{from}-{}-{}-{length}-{hash:016x}.part", last.index, last.term))
    }
}

impl Shared {
    fn make_room(&self, bytes: u64) -> io::Result<()> {
        self.space.check(bytes).or_else(|_| {
            self.remove_older()?;
            self.space.check(bytes)
        })
    }

    fn remove_older(&self) -> io::Result<()> {
        let removed: Vec<StoredSnapshot> = {
            let (snapshots, _) = &mut *self.snapshots.lock();
            let older = snapshots.len().saturating_sub(1);
            snapshots.drain(..older).collect()
        };
        for snapshot in &removed {
            self.disk.remove(&snapshot.path)?;
        }
        if removed.is_empty() { Ok(()) } else { self.disk.sync_dir(&self.dir) }
    }

    /// Renames a finished file to its final name and removes the oldest snapshots beyond `keep`.
    /// `new` has the file's present path.
    fn name(
        &self,
        from: &Path,
        meta: SnapshotMeta,
        new: StoredSnapshot,
    ) -> io::Result<StoredSnapshot> {
        let last = new.last;
        let path = self.dir.join(format!("{}.qs", name_of(&last)));
        self.disk.rename(from, &path)?;
        self.disk.sync_dir(&self.dir)?;

        let new = StoredSnapshot { path, ..new };
        let keep = if self.space.is_low() { 1 } else { self.keep };
        let removed: Vec<StoredSnapshot> = {
            let (snapshots, newest_meta) = &mut *self.snapshots.lock();
            snapshots.retain(|k| k.last != last);
            snapshots.push(new.clone());
            snapshots.sort_by_key(|k| k.last);
            if snapshots.last().is_some_and(|k| k.last == last) {
                *newest_meta = meta;
            }
            let surplus = snapshots.len().saturating_sub(keep);
            snapshots.drain(..surplus).collect()
        };

        for k in removed.iter().filter(|k| k.path != new.path) {
            self.disk.remove(&k.path)?;
        }
        Ok(new)
    }
}

/// A snapshot that is sent, received or installed: openraft's `SnapshotData`.
#[derive(Clone)]
pub(super) struct SnapshotFile {
    stored: StoredSnapshot,
    meta: SnapshotMeta,
    store: Store,
}

impl SnapshotFile {
    pub(super) fn last(&self) -> LogId {
        self.stored.last
    }

    pub(super) fn meta(&self) -> &SnapshotMeta {
        &self.meta
    }

    pub(super) fn stored(&self) -> &StoredSnapshot {
        &self.stored
    }

    pub(super) fn length(&self) -> u64 {
        self.stored.length
    }

    /// Returns the xxh3 of the file, computed once.
    pub(super) async fn hash(&self) -> io::Result<u64> {
        if let Some(hash) = self.stored.hash.get() {
            return Ok(*hash);
        }
        let disk = self.store.shared.disk.clone();
        let path = self.stored.path.clone();
        let cell = self.stored.hash.clone();
        self.store
            .shared
            .files
            .run(move || {
                let hash = hash_of(&disk.open(&path, Open::Read)?)?;
                Ok(*cell.get_or_init(|| hash))
            })
            .await
    }

    /// Returns at most [`CHUNK_BYTES`] from an offset; empty at the end.
    pub(super) async fn read(&self, at: u64) -> io::Result<Bytes> {
        let disk = self.store.shared.disk.clone();
        let path = self.stored.path.clone();
        let length = self.stored.length.saturating_sub(at).min(CHUNK_BYTES as u64) as usize;
        self.store
            .shared
            .files
            .run(move || {
                let mut chunk = vec![0; length];
                disk.open(&path, Open::Read)?.read_exact_at(&mut chunk, at)?;
                Ok(Bytes::from(chunk))
            })
            .await
    }
}

/// A snapshot that is being received.
pub(super) struct Incoming {
    store: Store,
    path: PathBuf,
    file: Arc<dyn File>,
    offer: Offer,
    at: u64,
    synced: u64,
}

impl Incoming {
    /// Writes the next chunk. Errors: more bytes than were offered; disk I/O.
    pub(super) async fn write(&mut self, chunk: Bytes) -> io::Result<()> {
        let at = self.at;
        let end = self.at + chunk.len() as u64;
        if end > self.offer.length {
            let reason = format!("{end} bytes arrived of a snapshot of {}", self.offer.length);
            return Err(io::Error::new(io::ErrorKind::InvalidData, reason));
        }

        let sync = end - self.synced >= SYNC_EVERY_BYTES;
        let file = self.file.clone();
        let path = self.path.clone();
        let shared = self.store.shared.clone();

        let write = move || {
            if !sync {
                return file.write_all_at(&chunk, at);
            }
            shared.space.check(0)?;
            file.write_all_at(&chunk, at)?;
            file.sync_data()
        };

        let disk = self.store.shared.disk.clone();
        let written = self.store.shared.files.run(move || {
            write().inspect_err(|error| {
                // The partial file uses space that is needed now. The next transfer starts from the
                // beginning.
                if is_shortage(error) {
                    let _ = disk.remove(&path);
                }
            })
        });

        written.await?;
        self.at = end;
        if sync {
            self.synced = end;
        }
        Ok(())
    }

    /// Verifies the received file and gives it its name; its state is kept in memory for the
    /// install.
    ///
    /// Errors: incomplete (the partial file stays, for the next attempt), damaged or of another
    /// cluster (it is removed); disk I/O.
    pub(super) async fn finish(self) -> io::Result<SnapshotFile> {
        let Incoming { store, path, file, offer, at, .. } = self;
        if at < offer.length {
            let reason = format!("only {at} of {} bytes arrived", offer.length);
            return Err(io::Error::new(io::ErrorKind::UnexpectedEof, reason));
        }

        let shared = store.shared.clone();
        let stored = store.shared.files.run(move || {
            file.sync_data()?;
            let verified = verify(&file, &offer, shared.cluster);
            let (meta, state) = match verified {
                Ok(good) => good,
                Err(e) => {
                    shared.disk.remove(&path)?;
                    return Err(e);
                }
            };

            let last = LogId::from(offer.last);
            let hash = Arc::new(OnceLock::from(offer.hash));
            let state_bytes = state_bytes(&state);
            let stored = StoredSnapshot {
                last,
                path: path.clone(),
                length: offer.length,
                hash,
                state_bytes,
            };
            let stored = shared.name(&path, meta.clone(), stored)?;
            *shared.loaded.lock() = Some((last, state));
            Ok((stored, meta))
        });

        let (stored, meta) = stored.await?;
        Ok(SnapshotFile { stored, meta, store })
    }
}

/// Writes a snapshot under a temporary name and returns its path, length and hash. It stops if the
/// disk gets too full. After an error, no file is left.
fn write(
    (disk, dir): (&dyn Disk, &Path),
    space: Option<&DiskSpace>,
    cluster: u128,
    meta: &SnapshotMeta,
    last: LogId,
    state: &State,
) -> io::Result<(PathBuf, u64, u64)> {
    let path = dir.join(format!("{}.tmp", name_of(&last)));
    if disk.exists(&path)? {
        disk.remove(&path)?;
    }

    let fill = || {
        let mut writer = Writer { space, ..Writer::new(disk.open(&path, Open::CreateNew)?) };
        snapshot::write(state, &codec::encode_meta(cluster, meta), &mut writer, &mut |_| {})?;
        writer.finish()
    };
    let (_, length, hash) = fill().inspect_err(|_| {
        // If this fails, too, the next open removes the file.
        let _ = disk.remove(&path);
    })?;
    Ok((path, length, hash))
}

/// Creates a directory with one snapshot, for a node that is not running (`offline.rs`). Blocking.
///
/// Before:  the metadata has the position of its last entry.
pub(super) fn write_to_new_dir(
    disk: &dyn Disk,
    dir: &Path,
    cluster: u128,
    meta: &SnapshotMeta,
    state: &State,
) -> io::Result<()> {
    let last = meta.last_log_id.ok_or_else(|| io::Error::other("the snapshot holds nothing"))?;
    disk.create_dir_all(dir)?;
    let (path, ..) = write((disk, dir), None, cluster, meta, last, state)?;
    disk.rename(&path, &dir.join(format!("{}.qs", name_of(&last))))?;
    disk.sync_dir(dir)?;
    dir.parent().map_or(Ok(()), |parent| disk.sync_dir(parent))
}

/// Writes a state to a file of its own, for people to compare. The content is that of a snapshot,
/// but without its position in the log. Blocking.
///
/// Errors: disk I/O; the file exists.
pub fn dump(disk: &dyn Disk, path: &Path, state: &State) -> io::Result<()> {
    let mut writer = Writer::new(disk.open(path, Open::CreateNew)?);
    snapshot::write(state, &[], &mut writer, &mut |_| {})?;
    writer.finish()?;
    path.parent().map_or(Ok(()), |dir| disk.sync_dir(dir))
}

/// Returns the newest snapshot of a node that is not running, and its position. Blocking.
///
/// Errors: disk I/O; `InvalidData` if it is damaged (the log may no longer reach back to an older
/// one).
pub(super) fn newest_in(disk: &dyn Disk, dir: &Path) -> io::Result<Option<(LogId, State)>> {
    if !disk.exists(dir)? {
        return Ok(None);
    }
    let newest =
        disk.list(dir)?.into_iter().filter_map(|path| Some((position_of(&path)?, path))).max();
    let Some((last, path)) = newest else { return Ok(None) };
    let (_, _, state) = read(&disk.open(&path, Open::Read)?)?;
    Ok(Some((last, state)))
}

fn verify(file: &Arc<dyn File>, offer: &Offer, cluster: u128) -> io::Result<(SnapshotMeta, State)> {
    let bad = |reason: String| Err(io::Error::new(io::ErrorKind::InvalidData, reason));
    if hash_of(file)? != offer.hash {
        return bad("the received snapshot is not the one that was offered".into());
    }
    match read(file)? {
        (found, ..) if found != cluster => bad(format!(
            "the received snapshot is of cluster {found:032x}, this node of {cluster:032x}"
        )),
        (_, meta, state) if meta.last_log_id == Some(offer.last.into()) => Ok((meta, state)),
        _ => bad("the received snapshot does not end at the entry that was offered".into()),
    }
}

fn set_aside(disk: &dyn Disk, path: &Path, reason: &str) -> io::Result<String> {
    let aside = path.with_extension("bad");
    disk.rename(path, &aside)?;
    Ok(format!(
        "snapshot {} is damaged ({reason}); set aside as {}",
        path.display(),
        aside.display()
    ))
}

/// Returns `<index>-<term>`: index first, so that a directory listing is in order.
fn name_of(last: &LogId) -> String {
    format!("{}-{}", last.index, term_of(last))
}

fn position_of(path: &Path) -> Option<LogId> {
    if path.extension()? != "qs" {
        return None;
    }
    let (index, term) = path.file_stem()?.to_str()?.split_once('-')?;
    Some(log_id(term.parse().ok()?, index.parse().ok()?))
}

fn hash_of(file: &Arc<dyn File>) -> io::Result<u64> {
    let mut hasher = Xxh3::new();
    let mut reader = Reader::new(file.clone())?;
    let mut chunk = vec![0; CHUNK_BYTES];
    loop {
        match reader.read(&mut chunk)? {
            0 => return Ok(hasher.digest()),
            n => hasher.update(&chunk[..n]),
        }
    }
}

/// Returns cluster, metadata and state, all verified. Errors: `InvalidData` for damaged bytes; disk
/// I/O.
fn read(file: &Arc<dyn File>) -> io::Result<(u128, SnapshotMeta, State)> {
    let bad =
        |e: Box<dyn std::error::Error + Send + Sync>| io::Error::new(io::ErrorKind::InvalidData, e);
    let (state, meta, _) =
        snapshot::read(&mut Reader::new(file.clone())?).map_err(|e| match e {
            SnapshotError::Io(e) => e,
            other => bad(other.into()),
        })?;
    let (cluster, meta) = codec::decode_meta(&meta).map_err(|e| bad(e.into()))?;
    Ok((cluster, meta, state))
}

/// Appends to a file through a buffer, syncs at intervals, and hashes what it wrote.
struct Writer<'a> {
    /// Checked before each sync.
    space: Option<&'a DiskSpace>,
    file: Arc<dyn File>,
    buffer: Vec<u8>,
    at: u64,
    synced: u64,
    hasher: Xxh3,
}

impl Writer<'_> {
    fn new(file: Arc<dyn File>) -> Self {
        Self {
            space: None,
            file,
            buffer: Vec::with_capacity(CHUNK_BYTES),
            at: 0,
            synced: 0,
            hasher: Xxh3::new(),
        }
    }

    fn put(&mut self) -> io::Result<()> {
        self.hasher.update(&self.buffer);
        self.file.write_all_at(&self.buffer, self.at)?;
        self.at += self.buffer.len() as u64;
        self.buffer.clear();
        if self.at - self.synced >= SYNC_EVERY_BYTES {
            self.space.map_or(Ok(()), |space| space.check(0))?;
            self.file.sync_data()?;
            self.synced = self.at;
        }
        Ok(())
    }

    fn finish(mut self) -> io::Result<(Arc<dyn File>, u64, u64)> {
        self.put()?;
        self.file.sync_data()?;
        Ok((self.file, self.at, self.hasher.digest()))
    }
}

impl Write for Writer<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let space = CHUNK_BYTES - self.buffer.len();
        let written = &bytes[..bytes.len().min(space)];
        self.buffer.extend_from_slice(written);
        if self.buffer.len() == CHUNK_BYTES {
            self.put()?;
        }
        Ok(written.len())
    }

    /// Does nothing: the buffer is written when it is full, and `finish` makes all durable.
    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Reads a file from its beginning through a buffer.
struct Reader {
    file: Arc<dyn File>,
    length: u64,
    at: u64,
    buffer: Vec<u8>,
    used: usize,
}

impl Reader {
    fn new(file: Arc<dyn File>) -> io::Result<Self> {
        let length = file.len()?;
        Ok(Self { file, length, at: 0, buffer: Vec::new(), used: 0 })
    }
}

impl Read for Reader {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        if self.used == self.buffer.len() {
            let length = (self.length - self.at).min(CHUNK_BYTES as u64) as usize;
            self.buffer.resize(length, 0);
            self.used = 0;
            self.file.read_exact_at(&mut self.buffer, self.at)?;
            self.at += length as u64;
        }
        let ready = &self.buffer[self.used..];
        let n = ready.len().min(out.len());
        out[..n].copy_from_slice(&ready[..n]);
        self.used += n;
        Ok(n)
    }
}
