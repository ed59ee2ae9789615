//! The key space as a sequence of records, for snapshots, and the check of its invariants.
//!
//! The records describe it exactly, also in the middle of a compaction. Not here: framing and
//! checksums (`core/tree`).

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::{Counters, Keys, Total};
use crate::{
    Change, KeyValue, LeaseId, REQUEST_MAX_BYTES, Revision, Role, TTL_MAX_S, TTL_MIN_S, User,
    Version, lease::LeaseTerms,
};

/// No encoded record is larger, in bytes.
pub const RECORD_MAX_BYTES: usize = REQUEST_MAX_BYTES + 1024;

/// One fact of the key space. Records come in the order of these variants.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Record {
    /// The first record.
    Header {
        /// The revision, the boundary and the like.
        counters: Counters,
        /// Whether authentication is enabled.
        is_auth_enabled: bool,
        /// The number of changes of users and roles so far.
        user_changes: u64,
    },
    /// A lease, without its keys.
    Lease(LeaseId, LeaseTerms),
    /// A version or a deletion. They are in the order of the keys, and then of the revisions.
    Version(KeyValue),
    /// A change, as the key and the revision of its version.
    Change(Bytes, Revision),
    /// A user with its name.
    User(String, User),
    /// A role with its name.
    Role(String, Role),
}

impl Keys {
    /// Returns the records from which a [`Loader`] builds the same key space.
    pub fn records(&self) -> impl Iterator<Item = Record> {
        let header = Record::Header {
            counters: self.counters,
            is_auth_enabled: self.users.is_enabled,
            user_changes: self.users.changes,
        };
        let leases = self.leases().map(|(id, lease)| Record::Lease(id, lease.terms));
        let versions = self.versions().map(|version| Record::Version(version.into()));
        let changes = self.changes.iter().map(|change| {
            Record::Change(Bytes::copy_from_slice(change.version.key()), change.revision())
        });
        let users = self.users.users().map(|(name, user)| Record::User(name.into(), user.clone()));
        let roles = self.users.roles().map(|(name, role)| Record::Role(name.into(), role.clone()));

        [header].into_iter().chain(leases).chain(versions).chain(changes).chain(users).chain(roles)
    }

    fn versions(&self) -> impl Iterator<Item = &Version> {
        self.index.histories().flat_map(|history| history.versions())
    }

    /// Returns the change that the index implies for a key and a revision.
    fn change_in_index(&self, key: &[u8], revision: Revision) -> Option<Change> {
        let history = self.index.get(key)?;
        let version = history.written_until(revision).filter(|it| it.mod_revision() == revision)?;
        Some(Change { version: version.clone(), previous: history.at(revision - 1).cloned() })
    }

    /// Checks that all parts agree. It visits every version.
    ///
    /// Errors: what is wrong.
    pub fn invariants(&self) -> Result<(), String> {
        let mut stored = Total::default();
        self.versions().for_each(|version| stored.add(version));

        let mut live = Total::default();
        let current = || self.index.histories().filter_map(|history| history.at(Revision::MAX));
        current().for_each(|version| live.add(version));

        let attached = self.leases().flat_map(|(id, lease)| lease.keys().map(move |key| (id, key)));
        let mut attached_count = 0;
        let are_attached_current = attached
            .inspect(|_| attached_count += 1)
            .all(|(id, version)| version.lease() == id && self.get(version.key()) == Some(version));

        let is_implied = |change: &Change| {
            self.change_in_index(change.version.key(), change.revision()).as_ref() == Some(change)
        };
        let newer = self.versions().filter(|version| version.mod_revision() > self.boundary());

        let checks = [
            ("the index is in order", self.index.is_consistent()),
            ("the totals match the versions", stored == self.stored && live == self.live),
            ("leases have only their current keys", are_attached_current),
            (
                "each key with a lease is attached to it",
                attached_count == current().filter(|version| version.lease() != 0).count(),
            ),
            ("the changes are in order", self.changes.iter().map(Change::revision).is_sorted()),
            ("the changes match the index", self.changes.iter().all(is_implied)),
            (
                "each version after the boundary has a change",
                newer.count() == self.changes.len() - self.position_of(self.boundary() + 1),
            ),
        ];
        match checks.iter().find(|(_, holds)| !holds) {
            Some((what, _)) => Err(format!("keys: it is not true that {what}")),
            None => Ok(()),
        }
    }
}

/// Builds a key space from its records. The caller compares the digest afterwards.
#[derive(Default)]
pub struct Loader {
    keys: Keys,
    has_header: bool,
}

impl Loader {
    /// Returns a loader that expects the first record.
    pub fn new() -> Self {
        Self::default()
    }

    /// Adds the next record.
    ///
    /// Errors: what is wrong with it.
    pub fn add(&mut self, record: Record) -> Result<(), String> {
        if self.has_header == matches!(record, Record::Header { .. }) {
            return Err("keys: exactly the first record must be the header".into());
        }

        match record {
            Record::Header { counters, is_auth_enabled, user_changes } => {
                self.has_header = true;
                self.keys.counters = counters;
                self.keys.users.is_enabled = is_auth_enabled;
                self.keys.users.changes = user_changes;
            }
            Record::Lease(id, terms)
                if id == 0 || !(TTL_MIN_S..=TTL_MAX_S).contains(&terms.ttl) =>
            {
                return Err(format!("keys: the lease {id} is invalid"));
            }
            Record::Lease(id, terms) => self.keys.leases.set(id, terms),
            Record::Version(plain) => self.add_version(&plain)?,
            Record::Change(key, revision) => self.add_change(&key, revision)?,
            Record::User(name, user) => self.keys.users.set_user(&name, Some(user)),
            Record::Role(name, role) => self.keys.users.set_role(&name, Some(role)),
        }
        Ok(())
    }

    fn add_version(&mut self, plain: &KeyValue) -> Result<(), String> {
        let newest = self.keys.index.get(&plain.key).map(|history| history.newest());
        let is_valid = plain.is_valid()
            && plain.mod_revision <= self.keys.revision()
            && newest.is_none_or(|newest| newest.mod_revision() < plain.mod_revision);
        if !is_valid {
            return Err(format!("keys: a version at revision {} is invalid", plain.mod_revision));
        }

        self.keys.store(&plain.into());
        Ok(())
    }

    fn add_change(&mut self, key: &[u8], revision: Revision) -> Result<(), String> {
        let is_in_order = self.keys.changes.back().map_or(1, Change::revision) <= revision;
        let change = is_in_order.then(|| self.keys.change_in_index(key, revision)).flatten();
        let change = change.ok_or_else(|| format!("keys: a change at {revision} is invalid"))?;

        self.keys.changes.push_back(change);
        Ok(())
    }

    /// Returns the key space.
    ///
    /// Errors: the header is missing, or doesn't fit the other records.
    pub fn finish(self) -> Result<Keys, String> {
        let Counters { revision, boundary, trimmed, .. } = self.keys.counters;
        let is_valid = self.has_header
            && (1..Revision::MAX).contains(&revision)
            && (-1..=revision).contains(&boundary)
            && trimmed <= self.keys.changes.len();
        if is_valid { Ok(self.keys) } else { Err("keys: the header is invalid".into()) }
    }
}
