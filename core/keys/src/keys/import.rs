//! A migration from etcd, which keeps etcd's revisions and lease ids.
//!
//! It fills an unused key space with the keys at one revision, and then with each later change
//! under its own revision. A step can be repeated, so its sender needn't know whether it was
//! applied. Not here: reading from etcd (`server/tools`).

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::Keys;
use crate::{
    Error, KeyValue, LeaseId, REVISION_MAX, Revision, TTL_MAX_S, TTL_MIN_S, Version,
    lease::LeaseTerms,
};

/// A lease of the source.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ImportedLease {
    /// Its id.
    pub id: LeaseId,
    /// The TTL with which it was granted, in seconds.
    pub ttl: i64,
    /// The seconds that it has left.
    pub remaining: i64,
}

/// One step of a migration.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Import {
    /// Begins a migration into an unused key space, or discards an unfinished one and begins again.
    Begin {
        /// The revision of the source at which the keys are read.
        revision: Revision,
    },
    /// Adds keys as they are at the revision of `Begin`.
    Keys(Vec<KeyValue>),
    /// Applies later changes, in order. One revision may be spread over several steps.
    Changes(Vec<KeyValue>),
    /// Sets the TTLs of leases. A lease that only keys have named so far has the shortest TTL.
    Leases(Vec<ImportedLease>),
    /// Ends the migration. Clients can write, and the leases' time begins to run.
    Finish {
        /// The last revision of the source.
        revision: Revision,
    },
    /// Discards an unfinished migration, with all its keys and leases.
    Abort,
}

impl Import {
    pub(crate) fn needs_space(&self) -> bool {
        matches!(self, Self::Keys(_) | Self::Changes(_) | Self::Leases(_))
    }
}

fn refused(why: &str) -> Error {
    Error::Refused(why.to_owned())
}

pub(super) fn writes_are_refused() -> Error {
    refused(
        "keys are being copied from etcd and can't be written; finish with `quorate migrate \
         --from-etcd ADDRESS --cutover`",
    )
}

fn check_revision(revision: Revision, lowest: Revision) -> Result<(), Error> {
    if !(lowest..=REVISION_MAX).contains(&revision) {
        return Err(Error::Refused(format!(
            "revision {revision} can't be imported: expected {lowest} to {REVISION_MAX}"
        )));
    }
    Ok(())
}

impl Keys {
    pub(super) fn import(&mut self, step: &Import, zxid: u64) -> Result<(), Error> {
        match step {
            Import::Begin { revision } => self.begin_import(*revision),
            _ if !self.is_importing() => Err(refused(
                "no migration is under way; begin with `quorate migrate --from-etcd ADDRESS --copy`",
            )),
            Import::Keys(keys) => self.import_atomically(|draft| draft.import_keys(keys, zxid)),
            Import::Changes(changes) => {
                self.import_atomically(|draft| draft.import_changes(changes, zxid))
            }
            Import::Leases(leases) => self.import_leases(leases, zxid),
            Import::Finish { revision } => {
                check_revision(*revision, self.revision())?;
                self.counters.revision = *revision;
                self.counters.is_importing = false;
                Ok(())
            }
            Import::Abort => {
                self.discard_keys();
                Ok(())
            }
        }
    }

    fn import_atomically(
        &mut self,
        step: impl FnOnce(&mut Self) -> Result<(), Error>,
    ) -> Result<(), Error> {
        let mut draft = self.clone();
        step(&mut draft)?;
        *self = draft;
        Ok(())
    }

    fn discard_keys(&mut self) {
        let tick = self.ticks();
        *self = Self { users: std::mem::take(&mut self.users), ..Self::default() };
        self.counters.tick = tick;
    }

    fn begin_import(&mut self, revision: Revision) -> Result<(), Error> {
        check_revision(revision, 1)?;
        if !self.is_importing() && (self.revision() > 1 || self.leases().len() > 0) {
            return Err(refused(
                "this cluster's keys have been written already, so etcd's revisions can't be kept; \
                 migrate into a cluster whose key space is unused",
            ));
        }

        self.discard_keys();
        self.counters.revision = revision;
        self.counters.boundary = revision;
        self.counters.is_importing = true;
        Ok(())
    }

    /// Checks an imported version, and creates its lease if that is still unknown.
    fn admit(&mut self, imported: &KeyValue, zxid: u64) -> Result<Version, Error> {
        if !imported.is_valid() {
            return Err(Error::Refused(format!(
                "the key {:?} can't be imported: it is empty or too large, or its revisions don't fit",
                imported.key.slice(..imported.key.len().min(200))
            )));
        }

        if imported.lease != 0 && self.lease(imported.lease).is_none() {
            let terms = LeaseTerms { ttl: TTL_MIN_S, granted: zxid, renewed_tick: self.ticks() };
            self.leases.set(imported.lease, terms);
        }
        Ok(imported.into())
    }

    /// Whether a step that is repeated has stored this version before.
    fn has_version(&self, version: &Version) -> bool {
        let history = self.index.get(version.key());
        history.and_then(|history| history.written_until(version.mod_revision())) == Some(version)
    }

    fn import_keys(&mut self, keys: &[KeyValue], zxid: u64) -> Result<(), Error> {
        for imported in keys {
            let version = self.admit(imported, zxid)?;
            if self.has_version(&version) {
                continue;
            }

            let is_expected = self.changes.is_empty()
                && !version.is_deletion()
                && version.mod_revision() <= self.boundary()
                && self.index.get(version.key()).is_none();
            if !is_expected {
                return Err(out_of_order());
            }
            self.store(&version);
        }
        Ok(())
    }

    fn import_changes(&mut self, changes: &[KeyValue], zxid: u64) -> Result<(), Error> {
        for imported in changes {
            let version = self.admit(imported, zxid)?;
            if self.has_version(&version) {
                continue;
            }

            let newest = self.index.get(version.key()).map(|history| history.newest());
            let is_expected = version.mod_revision() > self.boundary()
                && version.mod_revision() >= self.revision()
                && newest.is_none_or(|newest| newest.mod_revision() < version.mod_revision())
                && (!version.is_deletion() || self.get(version.key()).is_some());
            if !is_expected {
                return Err(out_of_order());
            }
            self.change(version);
        }
        Ok(())
    }

    fn import_leases(&mut self, leases: &[ImportedLease], zxid: u64) -> Result<(), Error> {
        let ids: BTreeSet<LeaseId> = leases.iter().map(|lease| lease.id).collect();
        if ids.len() < leases.len() || ids.contains(&0) {
            return Err(refused("the ids of imported leases must differ, and must not be 0"));
        }
        if leases.iter().any(|lease| lease.ttl > TTL_MAX_S) {
            return Err(Error::TtlTooLarge);
        }

        for lease in leases {
            let ttl = lease.ttl.max(TTL_MIN_S);
            let passed_ticks = (ttl - lease.remaining.clamp(0, ttl)) / crate::TICK_S;
            let renewed_tick = self.ticks().wrapping_sub(passed_ticks as u64);
            self.leases.set(lease.id, LeaseTerms { ttl, granted: zxid, renewed_tick });
        }
        Ok(())
    }
}

fn out_of_order() -> Error {
    refused(
        "the imported keys don't continue what was copied before; make sure that only one \
         migration runs, and begin again with --copy",
    )
}
