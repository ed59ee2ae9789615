//! Why a log cannot be opened. There is no repair: a node with a damaged log has to join as a new
//! one (rules.md 1).

use std::fmt;
use std::io;
use std::path::PathBuf;

/// A place in the log's files, and what is wrong there.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Place {
    /// The file.
    pub file: PathBuf,
    /// Offset in bytes.
    pub offset: u64,
    /// What is wrong there.
    pub what: String,
}

impl fmt::Display for Place {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} at byte {}: {}", self.file.display(), self.offset, self.what)
    }
}

/// Why [`crate::Wal::open`] fails.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// Data that were, or may have been, acknowledged are missing or altered. Opening again gives
    /// the same result.
    #[error("the log is damaged: {0}; do not go on under this node's old id")]
    Damaged(Place),
    /// Another process, or this one, has the directory open.
    #[error("the log is in use: {0}")]
    Locked(PathBuf),
    /// A valid file has a format that this build does not know.
    #[error(
        "{file} has log format {found}, this build reads {known}; use the build that wrote it",
        file = .file.display()
    )]
    Unsupported {
        /// The file.
        file: PathBuf,
        /// The file's version.
        found: u32,
        /// The newest version that this build knows.
        known: u32,
    },
    /// An option is out of its limits.
    #[error("bad log option: {0}")]
    Options(String),
    /// A read, write or sync failed; says nothing about the data on the disk.
    #[error("log i/o: {0}")]
    Io(#[from] io::Error),
}

impl OpenError {
    pub(crate) fn damaged(
        file: impl Into<PathBuf>,
        offset: u64,
        what: impl Into<String>,
    ) -> OpenError {
        OpenError::Damaged(Place { file: file.into(), offset, what: what.into() })
    }
}
