//! A folder of compiled components that all processes of one user share, so that a new cluster
//! compiles nothing that an earlier one has compiled (docs/decisions/0041).
//!
//! Its files are executed as native code. So the folder and each file must belong to the user, and
//! others must not be able to write to them. Both are checked after they were opened, so a change
//! of the path can't replace them. A file begins with the SHA-256 of its name and its contents.
//! Every failure only means that the component is compiled again.
//!
//! Not here: a node's own cache and the loading of code (`cache.rs`); durability, because nothing
//! of value can be lost.

use std::{
    env,
    ffi::{CString, OsString},
    fs::{self, File},
    io::{self, Read, Write},
    os::unix::fs::{DirBuilderExt, MetadataExt},
    path::{self, Path, PathBuf},
    sync::atomic::{AtomicU64, Ordering},
    thread,
    time::{Duration, SystemTime},
};

use rustix::{
    fs::{AtFlags, Dir, Mode, OFlags, openat, renameat, statat, unlinkat},
    process::geteuid,
};
use sha2::{Digest, Sha256};

/// The end of file names. A node's own cache has another, so that neither removes the other's files
/// from a common folder.
pub(crate) const EXTENSION: &str = ".cached";

/// Size of all files together, in bytes. The standard recipes of one build need a few per cent of
/// it.
const MAX_BYTES: u64 = 256 * 1024 * 1024;

/// Each file counts with at least this size, so that the number of files is limited too.
const FILE_MIN_BYTES: u64 = 4_096;

/// Time between two attempts to get the lock of a file.
const LOCK_AGAIN: Duration = Duration::from_millis(10);

/// Attempts to get a lock, for 20 s in all. The process that holds it may be paused.
const LOCK_ATTEMPTS: u32 = 2_000;

/// Permission bits of the group and of other users: those for writing, and all.
const OTHERS_WRITE: u32 = 0o022;
const OTHERS_ANY: u32 = 0o077;

/// The open folder of a user's compiled components.
#[derive(Debug)]
pub struct UserCache {
    folder: File,
}

impl UserCache {
    /// The environment variable that names the folder. Every [`crate::Host::new`] uses the folder
    /// if it is set.
    pub const VARIABLE: &str = "QUORATE_CACHE_DIR";

    /// Returns the folder that [`Self::VARIABLE`] names.
    pub fn configured_folder() -> Option<PathBuf> {
        env::var_os(Self::VARIABLE).filter(|folder| !folder.is_empty()).map(PathBuf::from)
    }

    /// Returns the configured folder, or else the usual one of this system. `None` if the user has
    /// no home.
    pub fn folder() -> Option<PathBuf> {
        Self::configured_folder()
            .or_else(|| usual_folder(env::var_os("XDG_CACHE_HOME"), env::var_os("HOME")))
    }

    /// Opens the folder, and creates it if it is missing.
    ///
    /// Errors: it can't be created or opened, it belongs to another user, or others can write to
    /// it.
    pub fn open(path: &Path) -> io::Result<Self> {
        create_folder(path)?;

        let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::CLOEXEC;
        let folder = File::from(rustix::fs::open(path, flags, Mode::empty())?);
        let metadata = folder.metadata()?;
        if metadata.uid() != geteuid().as_raw() {
            return Err(io::Error::other("it belongs to another user"));
        }
        if metadata.mode() & OTHERS_WRITE != 0 {
            return Err(io::Error::other("other users can write to it (`chmod 700` ends that)"));
        }

        Ok(Self { folder })
    }

    /// Returns what was stored under this name, if the file is private and undamaged.
    pub(crate) fn load(&self, name: &str) -> Option<Vec<u8>> {
        let mut file = self.open_file(name, OFlags::RDONLY).ok()?;
        let metadata = file.metadata().ok()?;
        let is_private = metadata.uid() == geteuid().as_raw() && metadata.mode() & OTHERS_ANY == 0;
        if !metadata.is_file() || !is_private || metadata.len() > MAX_BYTES {
            return None;
        }

        let mut sum = [0; 32];
        let mut contents = Vec::new();
        file.read_exact(&mut sum).ok()?;
        file.read_to_end(&mut contents).ok()?;
        if sum != checksum(name, &contents) {
            return None;
        }

        // Marks the file as used. On a read-only disk that fails, and nothing is evicted there
        // either.
        let _ = file.set_modified(SystemTime::now());
        Some(contents)
    }

    /// Stores a file, either completely or not at all. Then evicts files until the folder has its
    /// size again.
    pub(crate) fn store(&self, name: &str, contents: &[u8]) {
        static WRITES: AtomicU64 = AtomicU64::new(0);
        let temporary =
            format!("{name}.{}-{}.new", std::process::id(), WRITES.fetch_add(1, Ordering::Relaxed));

        let written = self
            .open_file(&temporary, OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL)
            .and_then(|mut file| {
                file.write_all(&checksum(name, contents))?;
                file.write_all(contents)?;
                Ok(renameat(&self.folder, &temporary, &self.folder, name)?)
            });
        if written.is_err() {
            let _ = unlinkat(&self.folder, &temporary, AtFlags::empty());
        }

        // The next write tries again.
        let _ = self.evict();
    }

    /// Waits until no other process compiles the component of this name. Returns `None` if that
    /// takes too long, or if the folder can't be written: the lock only saves work.
    pub(crate) fn lock(&self, name: &str) -> Option<Lock<'_>> {
        let name = format!("{name}.lock");
        let file = self.open_file(&name, OFlags::RDWR | OFlags::CREATE).ok()?;

        for _ in 0..LOCK_ATTEMPTS {
            match file.try_lock() {
                Ok(()) => return Some(Lock { cache: self, name, file }),
                Err(fs::TryLockError::WouldBlock) => thread::sleep(LOCK_AGAIN),
                Err(fs::TryLockError::Error(_)) => break,
            }
        }
        None
    }

    /// Opens a file of the folder. Follows no link, and doesn't wait for the other end of a pipe.
    fn open_file(&self, name: &str, flags: OFlags) -> io::Result<File> {
        let flags = flags | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
        Ok(openat(&self.folder, name, flags, Mode::RUSR | Mode::WUSR)?.into())
    }

    /// Removes the files that were used least recently, including those that killed processes have
    /// left.
    fn evict(&self) -> io::Result<()> {
        let mut files = Vec::new();
        for entry in Dir::read_from(&self.folder)? {
            let name = CString::from(entry?.file_name());
            if is_cache_file(&name.to_string_lossy())
                && let Ok(stat) = statat(&self.folder, &name, AtFlags::SYMLINK_NOFOLLOW)
            {
                let bytes = u64::try_from(stat.st_size).unwrap_or_default().max(FILE_MIN_BYTES);
                files.push(((stat.st_mtime, stat.st_mtime_nsec), bytes, name));
            }
        }
        files.sort_unstable();

        let mut newer_bytes: u64 = 0;
        for (_, bytes, name) in files.iter().rev() {
            newer_bytes = newer_bytes.saturating_add(*bytes);
            if newer_bytes > MAX_BYTES {
                // Another process may have removed it just now.
                let _ = unlinkat(&self.folder, name, AtFlags::empty());
            }
        }
        Ok(())
    }
}

/// The right to compile one component. The system releases it when its process is killed.
pub(crate) struct Lock<'a> {
    cache: &'a UserCache,
    name: String,
    file: File,
}

impl Drop for Lock<'_> {
    fn drop(&mut self) {
        // A process that still waits for the removed file gets its lock, and then finds the
        // compiled component.
        let _ = unlinkat(&self.cache.folder, &self.name, AtFlags::empty());
        let _ = self.file.unlock();
    }
}

/// Returns the system's place for the cache. Relative paths are ignored, as the XDG specification
/// demands.
fn usual_folder(cache_home: Option<OsString>, home: Option<OsString>) -> Option<PathBuf> {
    let absolute =
        |value: Option<OsString>| value.map(PathBuf::from).filter(|path| path.is_absolute());
    let below_home = if cfg!(target_os = "macos") { "Library/Caches" } else { ".cache" };
    let caches = absolute(cache_home).or_else(|| Some(absolute(home)?.join(below_home)))?;
    Some(caches.join("quorate/recipes"))
}

/// Creates a missing folder, but not inside one of another user: `sudo` can keep `HOME`, and the
/// user could neither use nor remove what root creates there.
fn create_folder(path: &Path) -> io::Result<()> {
    let path = path::absolute(path)?;
    let owner =
        path.ancestors().find_map(|folder| folder.metadata().ok()).map(|metadata| metadata.uid());
    if owner.is_some_and(|owner| owner != 0 && owner != geteuid().as_raw()) {
        return Err(io::Error::other("it belongs to another user"));
    }
    fs::DirBuilder::new().recursive(true).mode(0o700).create(path)
}

/// Includes the name, so that a file that was renamed isn't run as another component.
fn checksum(name: &str, contents: &[u8]) -> [u8; 32] {
    Sha256::new().chain_update(name).chain_update(contents).finalize().into()
}

/// Whether a name is that of a compiled component, of its lock or of its temporary file. The user
/// may have named a folder that has other files, too.
fn is_cache_file(name: &str) -> bool {
    let hash = name.split('-').next().unwrap_or_default();
    hash.len() == 64
        && hash.bytes().all(|byte| byte.is_ascii_hexdigit())
        && name.contains(EXTENSION)
}
