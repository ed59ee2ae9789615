//! The kinds of warnings in the status of a cluster, by which `quorate check` judges them.
//!
//! The status carries warnings as sentences, so that clients of every release show them. A kind is
//! the beginning of its sentences. Not here: writing the sentences
//! (`server/node/src/cluster/health/warnings.rs`).

/// The beginning of a warning about a recipe instance that is suspended or degraded.
pub const RECIPE_INSTANCE: &str = "recipe instance ";

/// The beginning of a warning about members with different releases. Their version numbers may be
/// the same.
pub const RELEASES_DIFFER: &str = "the members run different releases";

/// The beginning of a warning about the keys of etcd's API.
pub const KEYS: &str = "keys: ";

/// The beginning of the warning that the keys have reached their quota.
pub const KEYS_FULL: &str = "keys: the quota";
