//! Grants: what an identity may do beyond the ACLs of znodes.
//!
//! A [`Grant`] is one permission on a path and on everything below it. Administrative permissions
//! concern the whole cluster, so their path is `/`. Not here: who has which grants, and what a
//! request needs (`core/tree`).

use std::{fmt, str::FromStr};

use serde::{Deserialize, Serialize};

use crate::path;

/// What a grant allows.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Permission {
    /// Reading znodes, and watching them.
    Read,
    /// Creating, changing and deleting znodes.
    Write,
    /// Calling recipe instances.
    Call,
    /// Adding and removing nodes.
    Members,
    /// Snapshots and recordings, which contain all data.
    Backup,
    /// Listing and closing sessions.
    Sessions,
    /// Installing, suspending and upgrading recipes.
    Recipes,
    /// Managing grants, roles and tokens, and reading the audit log.
    Access,
    /// All of these.
    Admin,
}

impl Permission {
    /// All of them, in the order of the documentation.
    pub const ALL: [Self; 9] = [
        Self::Read,
        Self::Write,
        Self::Call,
        Self::Members,
        Self::Backup,
        Self::Sessions,
        Self::Recipes,
        Self::Access,
        Self::Admin,
    ];

    /// Its name, as users write it.
    pub fn name(self) -> &'static str {
        match self {
            Self::Read => "read",
            Self::Write => "write",
            Self::Call => "call",
            Self::Members => "members",
            Self::Backup => "backup",
            Self::Sessions => "sessions",
            Self::Recipes => "recipes",
            Self::Access => "access",
            Self::Admin => "admin",
        }
    }

    /// Whether it concerns paths; the others concern the whole cluster.
    pub fn has_path(self) -> bool {
        matches!(self, Self::Read | Self::Write | Self::Call)
    }
}

impl fmt::Display for Permission {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// Why a text is not a permission or a grant, as a sentence for users.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct GrantError(String);

impl FromStr for Permission {
    type Err = GrantError;

    fn from_str(text: &str) -> Result<Self, GrantError> {
        Self::ALL.into_iter().find(|permission| permission.name() == text).ok_or_else(|| {
            let known = Self::ALL.map(Self::name).join(", ");
            GrantError(format!("{text:?} is no permission; there are {known}"))
        })
    }
}

/// One permission on a path and on everything below it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Grant {
    /// What is allowed.
    pub permission: Permission,
    /// A valid path.
    pub path: String,
}

impl Grant {
    /// Returns a grant, if it is valid.
    ///
    /// Errors: the path is invalid, or the permission concerns the whole cluster and the path is
    /// not `/`.
    pub fn new(permission: Permission, path: &str) -> Result<Self, GrantError> {
        path::validate(path).map_err(|error| {
            GrantError(format!("{path:?} is no path: {error}; expected one such as / or /billing"))
        })?;
        if !permission.has_path() && path != "/" {
            return Err(GrantError(format!(
                "{permission} concerns the whole cluster, not {path}; leave out the path"
            )));
        }
        Ok(Self { permission, path: path.to_owned() })
    }
}

/// `read:/config`, or `members` if the path is `/`.
impl fmt::Display for Grant {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.path == "/" {
            self.permission.fmt(f)
        } else {
            write!(f, "{}:{}", self.permission, self.path)
        }
    }
}

impl FromStr for Grant {
    type Err = GrantError;

    fn from_str(text: &str) -> Result<Self, GrantError> {
        let (permission, path) = text.split_once(':').unwrap_or((text, "/"));
        Self::new(permission.parse()?, path)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_grant_reads_as_it_is_written() {
        for text in ["read", "write:/billing", "call:/quorate/recipes/lock", "members", "admin"] {
            assert_eq!(text.parse::<Grant>().map(|grant| grant.to_string()).as_deref(), Ok(text));
        }
        assert_eq!("read:/".parse::<Grant>(), "read".parse());
        for (wrong, named) in [
            ("reed", "there are read, write"),
            ("read:", "is no path"),
            ("write:billing", "is no path"),
            ("write:/a/", "is no path"),
            ("backup:/billing", "whole cluster"),
        ] {
            let error = wrong.parse::<Grant>().expect_err(wrong);
            assert!(error.to_string().contains(named), "{wrong}: {error}");
        }
    }
}
