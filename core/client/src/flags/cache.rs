//! The cached document of a flag set: one file per set, credentials and cluster, replaced as a
//! whole.
//!
//! The file begins with a line that names its format and a line of JSON about the document, which
//! follows as it is. So a newer app reads what an older one has cached. A file that is damaged is
//! renamed and reported, never used.

use std::{
    fs, io,
    path::{Path, PathBuf},
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use bytes::Bytes;
use quorate_flags::{FlagSet, MAX_BYTES};
use quorate_model::Zxid;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use crate::client::cache_key::CacheKey;

/// The first line of a file.
const FORMAT: &str = "quorate-flags 1";

/// The greatest size of a file: a document and its header.
const FILE_MAX_BYTES: u64 = MAX_BYTES as u64 + 64 * 1024;

/// The header of a file: what is known about its document.
#[derive(Debug, Serialize, Deserialize)]
struct Header {
    /// The cluster's id in hex digits.
    cluster: String,
    /// The addresses by which the app found it.
    hosts: Vec<String>,
    /// The zxid of the document's last change.
    version: u64,
    /// When the cluster last confirmed it, in seconds since the Unix epoch.
    confirmed: u64,
    sha256: String,
}

/// A document from the cache.
#[derive(Debug)]
pub(super) struct Cached {
    pub(super) document: Bytes,
    pub(super) set: FlagSet,
    pub(super) cluster: [u8; 16],
    pub(super) version: Zxid,
    /// `None`: the clock went back since.
    pub(super) age: Option<Duration>,
}

/// The place of one set's files.
#[derive(Clone, Debug)]
pub(super) struct Cache {
    folder: PathBuf,
    /// The beginning of the names of this set's files.
    prefix: String,
    key: CacheKey,
}

impl Cache {
    pub(super) fn new(folder: PathBuf, set: &str, path: &str, key: &CacheKey) -> Self {
        let mut hash = Sha256::new();
        for part in [&key.namespace, path, &key.credentials] {
            hash.update(part);
            hash.update([0]);
        }
        let prefix = format!("{set}-{}-", &hex::encode(hash.finalize())[..16]);
        Self { folder, prefix, key: key.clone() }
    }

    /// The newest document of the cluster that the client wants.
    ///
    /// Errors: a message for users, where a file is damaged or can't be read.
    pub(super) fn read(&self) -> Result<Option<Cached>, String> {
        let mut newest: Option<(u64, Cached)> = None;
        let mut problem = None;
        for file in self.files().map_err(|error| self.failure("read", &self.folder, &error))? {
            match read_file(&file) {
                Ok((header, cached)) => {
                    let wanted = match self.key.cluster {
                        Some(cluster) => cluster == cached.cluster,
                        None => header.hosts.iter().any(|host| self.key.hosts.contains(host)),
                    };
                    if wanted
                        && newest
                            .as_ref()
                            .is_none_or(|(confirmed, _)| header.confirmed > *confirmed)
                    {
                        newest = Some((header.confirmed, cached));
                    }
                }
                Err(Unusable::Unreadable(error)) => {
                    problem = Some(self.failure("read", &file, &error))
                }
                Err(Unusable::Newer) => {}
                Err(Unusable::Damaged(why)) => {
                    let aside = file.with_extension("damaged");
                    problem = Some(match fs::rename(&file, &aside) {
                        Ok(()) => format!(
                            "the cached flags were damaged ({why}) and are now {}",
                            aside.display()
                        ),
                        Err(error) => self.failure("set aside the damaged file", &file, &error),
                    });
                }
            }
        }

        match (newest, problem) {
            (Some((_, cached)), _) => Ok(Some(cached)),
            (None, Some(problem)) => Err(problem),
            (None, None) => Ok(None),
        }
    }

    /// Replaces the cached document.
    ///
    /// Errors: a message for users; the file is as before.
    pub(super) fn write(
        &self,
        cluster: [u8; 16],
        version: Zxid,
        document: &[u8],
    ) -> Result<(), String> {
        let file =
            self.folder.join(format!("{}{}.flags", self.prefix, &hex::encode(cluster)[..16]));
        let header = Header {
            cluster: hex::encode(cluster),
            hosts: self.key.hosts.clone(),
            version: version.0,
            confirmed: unix_time(),
            sha256: hex::encode(Sha256::digest(document)),
        };

        let header = serde_json::to_string(&header).expect("texts and numbers");
        let mut bytes = format!("{FORMAT}\n{header}\n").into_bytes();
        bytes.extend_from_slice(document);
        self.replace(&file, &bytes).map_err(|error| self.failure("write", &file, &error))?;

        // These files are of another cluster that had the same addresses and is gone.
        for other in self.files().into_iter().flatten().filter(|other| *other != file) {
            if read_file(&other).is_ok_and(|(header, _)| {
                header.hosts.iter().any(|host| self.key.hosts.contains(host))
            }) {
                let _ = fs::remove_file(other);
            }
        }
        Ok(())
    }

    fn replace(&self, file: &Path, bytes: &[u8]) -> io::Result<()> {
        fs::create_dir_all(&self.folder)?;
        // The name has the process id, because an app may run twice.
        let new = file.with_extension(format!("{}.new", std::process::id()));
        let written = fs::File::create(&new).and_then(|mut to| {
            io::Write::write_all(&mut to, bytes)?;
            to.sync_all()
        });
        let replaced = written.and_then(|()| fs::rename(&new, file));
        if replaced.is_err() {
            let _ = fs::remove_file(&new);
        }
        replaced
    }

    /// All files of this set and these credentials.
    fn files(&self) -> io::Result<Vec<PathBuf>> {
        let entries = match fs::read_dir(&self.folder) {
            Ok(entries) => entries,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
            Err(error) => return Err(error),
        };
        let mut files = Vec::new();
        for entry in entries {
            let entry = entry?;
            if entry
                .file_name()
                .to_str()
                .is_some_and(|name| name.starts_with(&self.prefix) && name.ends_with(".flags"))
            {
                files.push(entry.path());
            }
        }
        Ok(files)
    }

    fn failure(&self, what: &str, file: &Path, error: &io::Error) -> String {
        format!("the flags can't be cached: could not {what} {}: {error}", file.display())
    }
}

/// Why a file is not used.
#[derive(Debug)]
enum Unusable {
    Unreadable(io::Error),
    /// A newer version of the app wrote it. It stays there for that one.
    Newer,
    Damaged(&'static str),
}

fn read_file(file: &Path) -> Result<(Header, Cached), Unusable> {
    if fs::metadata(file).map_err(Unusable::Unreadable)?.len() > FILE_MAX_BYTES {
        return Err(Unusable::Damaged("it is too large"));
    }

    let bytes = fs::read(file).map_err(Unusable::Unreadable)?;
    let mut lines = bytes.splitn(3, |&byte| byte == b'\n');
    match lines.next() {
        Some(first) if first == FORMAT.as_bytes() => {}
        Some(first) if first.starts_with(b"quorate-flags ") && first.len() < 32 => {
            return Err(Unusable::Newer);
        }
        _ => return Err(Unusable::Damaged("its first line is wrong")),
    }

    let header: Option<Header> = lines.next().and_then(|line| serde_json::from_slice(line).ok());
    let (Some(header), Some(document)) = (header, lines.next()) else {
        return Err(Unusable::Damaged("its second line is wrong"));
    };

    let cluster = (hex::encode(Sha256::digest(document)) == header.sha256)
        .then(|| from_hex(&header.cluster))
        .flatten();
    let Some(cluster) = cluster else { return Err(Unusable::Damaged("its checksum is wrong")) };

    let set = FlagSet::parse(document).map_err(|_| Unusable::Damaged("it holds no flags"))?;
    let age = unix_time().checked_sub(header.confirmed).map(Duration::from_secs);
    let version = Zxid(header.version);
    let document = Bytes::copy_from_slice(document);
    Ok((header, Cached { document, set, cluster, version, age }))
}

fn unix_time() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |now| now.as_secs())
}

fn from_hex(text: &str) -> Option<[u8; 16]> {
    (text.len() == 32).then(|| u128::from_str_radix(text, 16).ok()).flatten().map(u128::to_be_bytes)
}
