//! [`Caller`]: who makes a request. [`Rights`]: what that client may do.
//!
//! Not here: how rights follow from users (`users.rs`) and from Quorate's grants (`core/tree`).

use bytes::Bytes;
use quorate_model::Identity;
use serde::{Deserialize, Serialize};

use crate::{Error, KeyRange, Operation, Txn};

/// The client that makes a request, as its node has authenticated it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Caller {
    /// The name of its etcd user: from a password, or the common name of its certificate.
    pub user: Option<String>,
    /// The version of the password with which it has authenticated, if it has used one.
    pub password_version: Option<u64>,
    /// Its identities in Quorate's access model, as they appear in the log.
    pub identities: Vec<Identity>,
}

/// A set of keys.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Allowed {
    /// No key.
    #[default]
    Nothing,
    /// The keys in these ranges, which are sorted by their first key.
    Ranges(Vec<KeyRange>),
    /// All keys.
    Everything,
}

impl Allowed {
    /// Returns the set of the keys in these ranges.
    pub fn ranges(mut ranges: Vec<KeyRange>) -> Self {
        ranges.sort_by(|left, right| left.key.cmp(&right.key));
        Self::Ranges(ranges)
    }

    /// Whether it has every key of a range. Adjacent ranges count together.
    fn covers(&self, wanted: &KeyRange) -> bool {
        let Self::Ranges(ranges) = self else { return *self == Self::Everything };

        let mut uncovered = wanted.key.clone();
        for range in ranges {
            if !range.contains(&uncovered) {
                continue;
            }
            match range.upper_limit() {
                Some(limit) if !wanted.ends_before(&limit) => uncovered = limit,
                _ => return true,
            }
        }
        false
    }

    /// Returns the upper limit of a range that has `key`; `None` if there is no such limit.
    pub(crate) fn limit_above(&self, key: &[u8]) -> Option<Bytes> {
        let Self::Ranges(ranges) = self else { return None };
        ranges.iter().find(|range| range.contains(key))?.upper_limit()
    }

    fn contains(&self, key: &[u8]) -> bool {
        let Self::Ranges(ranges) = self else { return *self == Self::Everything };
        ranges.iter().any(|range| range.contains(key))
    }
}

/// What one client may do. The default is nothing.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Rights {
    /// The keys that it may read and watch.
    pub read: Allowed,
    /// The keys that it may put and delete.
    pub write: Allowed,
    /// Whether it may compact and import, as etcd's role `root` may.
    pub is_root: bool,
    /// Whether it may list and change etcd's users and roles.
    pub manages_users: bool,
    /// Whether it may take snapshots.
    pub has_backup: bool,
    /// Whether it may move the leader.
    pub has_members: bool,
    /// Whether it hasn't authenticated, although keys need permissions. etcd has another error for
    /// such a client.
    pub is_anonymous: bool,
}

impl Rights {
    /// Returns the rights of a client that may do everything.
    pub fn all() -> Self {
        Self {
            read: Allowed::Everything,
            write: Allowed::Everything,
            is_root: true,
            manages_users: true,
            has_backup: true,
            has_members: true,
            is_anonymous: false,
        }
    }

    fn require(&self, is_allowed: bool) -> Result<(), Error> {
        match is_allowed {
            true => Ok(()),
            false if self.is_anonymous => Err(Error::UserEmpty),
            false => Err(Error::PermissionDenied),
        }
    }

    /// Checks that the client may read all keys of a range.
    pub fn check_read(&self, range: &KeyRange) -> Result<(), Error> {
        self.require(self.read.covers(range))
    }

    /// Checks that the client may write all keys of a range.
    pub fn check_write(&self, range: &KeyRange) -> Result<(), Error> {
        self.require(self.write.covers(range))
    }

    /// Checks that the client may read one key.
    pub fn check_read_key(&self, key: &[u8]) -> Result<(), Error> {
        self.require(self.read.contains(key))
    }

    /// Checks that the client may write one key.
    pub fn check_write_key(&self, key: &[u8]) -> Result<(), Error> {
        self.require(self.write.contains(key))
    }

    /// Checks that the client has authenticated, or doesn't have to.
    pub fn check_authenticated(&self) -> Result<(), Error> {
        self.require(!self.is_anonymous)
    }

    /// Checks that the client may compact and import.
    pub fn check_root(&self) -> Result<(), Error> {
        self.require(self.is_root)
    }

    /// Checks that the client may list and change users and roles.
    pub fn check_users(&self) -> Result<(), Error> {
        self.require(self.manages_users)
    }

    /// Checks that the client may take a snapshot.
    pub fn check_backup(&self) -> Result<(), Error> {
        self.require(self.has_backup)
    }

    /// Checks that the client may move the leader.
    pub fn check_members(&self) -> Result<(), Error> {
        self.require(self.has_members)
    }

    /// Checks the compares and both branches of a transaction. `check_lease` gets each Put's lease.
    pub(crate) fn check_txn(
        &self,
        txn: &Txn,
        check_lease: &mut impl FnMut(crate::LeaseId) -> Result<(), Error>,
    ) -> Result<(), Error> {
        for compare in &txn.compares {
            self.check_read(&compare.range)?;
        }

        txn.operations().try_for_each(|operation| match operation {
            Operation::Range(read) => self.check_read(&read.range),
            Operation::Put(put) => {
                self.check_write_key(&put.key)?;
                check_lease(put.lease)?;
                if put.prev_kv { self.check_read_key(&put.key) } else { Ok(()) }
            }
            Operation::Delete(delete) => {
                self.check_write(&delete.range)?;
                if delete.prev_kv { self.check_read(&delete.range) } else { Ok(()) }
            }
            Operation::Txn(nested) => self.check_txn(nested, check_lease),
        })
    }
}
