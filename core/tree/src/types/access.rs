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
    /// Adds an issuer of JWTs, or replaces the one with this name.
    PutIssuer {
        /// Its name.
        name: String,
        /// The issuer.
        issuer: Issuer,
    },
    /// Removes an issuer, with the grants and roles of its clients.
    RemoveIssuer {
        /// Its name.
        name: String,
    },
    /// Replaces the keys of an issuer, unless it was removed or has another URL by now.
    RenewKeys {
        /// Its name.
        name: String,
        /// Where the keys were fetched.
        url: String,
        /// The keys, as JWKS.
        keys: String,
    },
}

/// A signer of JWTs that the cluster accepts.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Issuer {
    /// The claim `iss` of its tokens.
    pub issuer: String,
    /// The claim `aud` of its tokens.
    pub audience: String,
    /// Its public keys, as JWKS.
    pub keys: String,
    /// Where its keys are fetched; empty if they are fixed.
    pub url: String,
    /// The CA of that URL, as PEM; empty for those that browsers trust.
    pub ca: String,
    /// The claims that are fixed parts of the context of flags.
    pub claims: Vec<String>,
}

/// Whether this is a valid name of a role or a token: one that never needs quoting.
pub(crate) fn is_name(name: &str) -> bool {
    let plain = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_' | b'.');
    (1..=NAME_MAX_BYTES).contains(&name.len()) && name.bytes().all(plain)
}
