//! [`AccessOrder`]: the changes that can be made to grants, roles and tokens, as the log has them.
//!
//! Not here: when they are refused, and what they do (`znodes/access/changes.rs`).

use quorate_model::{Identity, access::Grant};
use serde::{Deserialize, Serialize};

/// Greatest length of the name of a role or a token, in bytes.
pub const NAME_MAX_BYTES: usize = 64;

/// A change to grants, roles or tokens.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum AccessOrder {
    /// Sets whether reading, writing and calling need a grant.
    Require(bool),
    /// Adds grants to an identity or a role; those that it already has change nothing.
    Grant {
        /// The identity or role; a role has the scheme `role`.
        to: Identity,
        /// The grants; at least one.
        grants: Vec<Grant>,
    },
    /// Removes grants from an identity or a role.
    Revoke {
        /// The identity or role.
        from: Identity,
        /// The grants; at least one, and all of them must exist.
        grants: Vec<Grant>,
    },
    /// Creates a role.
    CreateRole {
        /// Its name.
        role: String,
        /// The grants that it gives.
        grants: Vec<Grant>,
    },
    /// Removes a role, also from the identities that have it.
    RemoveRole {
        /// Its name.
        role: String,
    },
    /// Gives a role to an identity.
    Give {
        /// The role's name.
        role: String,
        /// The identity.
        to: Identity,
    },
    /// Takes a role away from an identity.
    Take {
        /// The role's name.
        role: String,
        /// The identity.
        from: Identity,
    },
    /// Creates a token.
    CreateToken {
        /// Its name.
        token: String,
        /// SHA-256 of the secret.
        hash: [u8; 32],
        /// Its grants.
        grants: Vec<Grant>,
        /// When it expires, in ms since the Unix epoch.
        expires_ms: Option<u64>,
        /// The operator's note on what it is for.
        note: String,
    },
    /// Revokes a token, with its grants and roles.
    RevokeToken {
        /// Its name.
        token: String,
    },
}

/// Whether this is a valid name of a role or a token: one that never needs quoting.
pub(crate) fn is_name(name: &str) -> bool {
    let plain = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_' | b'.');
    (1..=NAME_MAX_BYTES).contains(&name.len()) && name.bytes().all(plain)
}
