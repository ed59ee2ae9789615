//! Flag sets in a cluster, as the command line and the web console publish them: with checks and a
//! history.
//!
//! Not here: the format of flags and its evaluation (`core/flags`), and how devices receive them.

pub mod difference;
pub mod history;
pub mod schema;

/// Maximum size of the message of a version, in bytes.
pub const MESSAGE_MAX_BYTES: usize = 1_000;

/// Number of versions that are kept by default.
pub const KEPT_DEFAULT: u32 = 100;
