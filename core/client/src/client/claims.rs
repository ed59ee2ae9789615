//! [`Claims`]: what a client holds or acquires, so that a grant is released when the last user of
//! it is gone.
//!
//! Not here: the releases (`recipes/guard.rs`).

use std::{collections::HashMap, sync::Mutex};

use bytes::Bytes;
use quorate_model::SessionId;

/// What one client holds or acquires, by session, instance and the arguments of the release, which
/// contain the id.
pub(crate) type Claims = Mutex<HashMap<ClaimId, Claim>>;

pub(crate) type ClaimId = (SessionId, String, Bytes);

#[derive(Debug, Default)]
pub(crate) struct Claim {
    /// Number of acquires under way and of guards.
    pub(crate) users: usize,
    /// Number of releases under way.
    pub(crate) releases: usize,
    /// What the users that are gone have left to do.
    pub(crate) on_drop: DropAction,
}

/// What an acquire or a guard leaves to do when it is dropped; the greatest value counts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum DropAction {
    #[default]
    Nothing,
    /// The grant must be released.
    Release,
    /// The grant stays until the session ends.
    Keep,
}
