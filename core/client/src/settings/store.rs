//! [`Store`]: the file with the state of one user of one app, replaced as a whole.
//!
//! The file has three lines: its format, a checksum, and the state as JSON. Processes that share it
//! take turns by a lock on a second file. A damaged file is renamed and reported.

use std::{
    fs::{self, File},
    io::{self, Write},
    path::{Path, PathBuf},
};

use quorate_model::Code;
use sha2::{Digest, Sha256};

use super::machine::State;

/// The first line of a file.
const FORMAT: &str = "quorate-settings 1";

/// The file of a state.
#[derive(Debug)]
pub(super) struct Store {
    file: PathBuf,
    /// The bytes of the state that is in memory.
    known: Vec<u8>,
}

impl Store {
    /// Names the file of a user. Users can't be read from the names of files.
    pub(super) fn new(folder: &Path, app: &str, user: &str) -> Self {
        let hash = hex::encode(Sha256::digest([app, user].join("\n")));
        let name = format!("{}-{}.settings", app.replace(':', "-"), &hash[..32]);
        Self { file: folder.join(name), known: Vec::new() }
    }

    pub(super) fn file(&self) -> &Path {
        &self.file
    }

    /// Waits for other processes. The lock is held until the result is dropped.
    pub(super) fn lock(&self) -> io::Result<File> {
        self.file.parent().map_or(Ok(()), fs::create_dir_all)?;
        let lock = private().write(true).create(true).open(self.file.with_extension("lock"))?;
        lock.lock()?;
        Ok(lock)
    }

    /// Replaces `state` if another process has changed the file. If the file is damaged or gone,
    /// `state` stays, and is saved again.
    pub(super) fn load(&mut self, state: &mut State) -> io::Result<()> {
        let bytes = match fs::read(&self.file) {
            Ok(bytes) => bytes,
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            Err(_) if self.known.is_empty() => return Ok(()),
            Err(_) => return self.save(state),
        };
        if !bytes.is_empty() && bytes == self.known {
            return Ok(());
        }

        let text = String::from_utf8_lossy(&bytes);
        let mut lines = text.trim_start_matches('\u{feff}').lines();
        let format = lines.next().unwrap_or_default();
        let version = format.strip_prefix("quorate-settings ").map(str::parse::<u32>);
        if version.is_some_and(|version| version.is_ok_and(|version| version > 1)) {
            return Err(io::Error::other("a newer version of the app has written it"));
        }

        let checksum = lines.next().filter(|_| format == FORMAT);
        let json = lines.next().filter(|json| checksum == Some(&hex::encode(Sha256::digest(json))));
        if let Some(stored) = json.and_then(|json| serde_json::from_str(json).ok()) {
            *state = stored;
            self.known = bytes;
            return Ok(());
        }

        let aside = self.file.with_extension("damaged");
        fs::rename(&self.file, &aside)?;
        let text = format!(
            "the store was damaged and is now {}; changes that it had not sent may be lost",
            aside.display()
        );
        state.report(Code::DataInconsistency, text, Vec::new());
        self.save(state)
    }

    /// Replaces the file. When this returns, the state survives a power cut.
    pub(super) fn save(&mut self, state: &State) -> io::Result<()> {
        let json = serde_json::to_string(state)?;
        let bytes = format!("{FORMAT}\n{}\n{json}\n", hex::encode(Sha256::digest(&json)));

        let new = self.file.with_extension("new");
        let mut file = private().write(true).create(true).truncate(true).open(&new)?;
        file.write_all(bytes.as_bytes())?;
        file.sync_all()?;
        fs::rename(&new, &self.file)?;
        #[cfg(unix)]
        self.file.parent().map_or(Ok(()), |folder| File::open(folder)?.sync_all())?;

        self.known = bytes.into_bytes();
        Ok(())
    }
}

/// Returns options for a file that only its owner can read.
fn private() -> fs::OpenOptions {
    let mut options = File::options();
    #[cfg(unix)]
    std::os::unix::fs::OpenOptionsExt::mode(&mut options, 0o600);
    options
}
