//! [`Keys`]: the key space, with the functions that read it and the entry point of writes.
//!
//! Not here: transactions (`keys/txn.rs`), compaction (`keys/compaction.rs`), migration
//! (`keys/import.rs`) and snapshots (`keys/records.rs`).

use imbl::Vector;
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

use crate::{
    Change, Error, LEASE_BYTES, Lease, LeaseId, Outcome, Revision, Rights, TTL_MAX_S, TTL_MIN_S,
    Users, Version, Write, Written,
    index::Index,
    lease::{LeaseTerms, Leases},
    term,
};

pub(crate) mod compaction;
pub(crate) mod import;
pub(crate) mod records;
pub(crate) mod txn;

/// What a write needs to know about its log entry and its client.
#[derive(Clone, Copy, Debug)]
pub struct Context<'a> {
    /// The zxid of the entry.
    pub zxid: u64,
    /// What the client may do.
    pub rights: &'a Rights,
    /// From this size on, writes that need space are refused. It must come from the entry.
    pub quota_bytes: u64,
}

/// The numbers that describe a key space as a whole.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Counters {
    revision: Revision,
    /// The revision of the last compaction; -1 before the first one, so that 0 can be compacted.
    boundary: Revision,
    /// How many changes at the front have lost their previous versions.
    trimmed: usize,
    tick: u64,
    is_importing: bool,
}

impl Default for Counters {
    fn default() -> Self {
        Self { revision: 1, boundary: -1, trimmed: 0, tick: 0, is_importing: false }
    }
}

/// The sizes and the terms of some versions, added up.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Total {
    bytes: u64,
    digest: u128,
}

impl Total {
    fn add(&mut self, version: &Version) {
        self.bytes += version.bytes();
        self.digest = self.digest.wrapping_add(version.term());
    }

    fn subtract(&mut self, version: &Version) {
        self.bytes -= version.bytes();
        self.digest = self.digest.wrapping_sub(version.term());
    }
}

/// The key space. A clone is O(1), and doesn't see later changes.
#[derive(Clone, Default)]
pub struct Keys {
    counters: Counters,
    index: Index,
    /// In the order in which they were made. Each one's version is in the index.
    changes: Vector<Change>,
    leases: Leases,
    users: Users,
    /// All versions in the index.
    stored: Total,
    /// The current versions of existing keys.
    live: Total,
}

impl std::fmt::Debug for Keys {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Keys({} at revision {})", self.len(), self.revision())
    }
}

impl Keys {
    /// Returns an empty key space, which has revision 1.
    pub fn new() -> Self {
        Self::default()
    }

    /// The current revision. Each request that changes at least one key adds 1.
    pub fn revision(&self) -> Revision {
        self.counters.revision
    }

    /// The oldest revision that can be read and watched; -1 before the first compaction.
    pub fn boundary(&self) -> Revision {
        self.counters.boundary
    }

    /// The size of the keys, their history and the leases, which the quota limits.
    pub fn bytes(&self) -> u64 {
        self.stored.bytes + self.lease_bytes()
    }

    /// What would remain of [`bytes`](Self::bytes) without any history.
    pub fn live_bytes(&self) -> u64 {
        self.live.bytes + self.lease_bytes()
    }

    fn lease_bytes(&self) -> u64 {
        self.leases.by_id.len() as u64 * LEASE_BYTES
    }

    /// The number of keys that exist now.
    pub fn len(&self) -> u64 {
        self.index.live()
    }

    /// Whether no key exists now.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Whether it differs from a new key space.
    pub fn is_used(&self) -> bool {
        self.counters != Counters::default()
            || !self.leases.by_id.is_empty()
            || self.users.changes > 0
    }

    /// Whether a migration from etcd is under way. Other writes are refused meanwhile, and leases
    /// don't expire.
    pub fn is_importing(&self) -> bool {
        self.counters.is_importing
    }

    /// Returns the current version of a key.
    pub fn get(&self, key: &[u8]) -> Option<&Version> {
        self.index.current(key)
    }

    /// Returns the versions and deletions of a key that can still be read, the newest first.
    pub fn history(&self, key: &[u8]) -> impl Iterator<Item = &Version> {
        let history = self.index.get(key);
        let oldest = history.and_then(|history| history.at(self.boundary()));
        let first = oldest.map_or(self.boundary(), Version::mod_revision);

        let versions = history.into_iter().flat_map(|history| history.versions().rev());
        versions.take_while(move |version| version.mod_revision() >= first)
    }

    /// Returns the lease with this id.
    pub fn lease(&self, id: LeaseId) -> Option<&Lease> {
        self.leases.by_id.get(&id)
    }

    /// All leases, in the order of their ids.
    pub fn leases(&self) -> impl ExactSizeIterator<Item = (LeaseId, &Lease)> {
        self.leases.by_id.iter().map(|(id, lease)| (*id, lease))
    }

    /// The leases from this id on.
    pub fn leases_from(&self, first: LeaseId) -> impl Iterator<Item = (LeaseId, &Lease)> {
        self.leases.by_id.range(first..).map(|(id, lease)| (*id, lease))
    }

    /// Whether the leader has to log ticks.
    pub fn has_long_leases(&self) -> bool {
        self.leases.long > 0
    }

    /// The number of ticks so far.
    pub fn ticks(&self) -> u64 {
        self.counters.tick
    }

    /// etcd's users and roles.
    pub fn users(&self) -> &Users {
        &self.users
    }

    /// Returns the position of the first change at or after a revision.
    fn position_of(&self, revision: Revision) -> usize {
        let search = self.changes.binary_search_by(|change| {
            change.revision().cmp(&revision).then(std::cmp::Ordering::Greater)
        });
        search.unwrap_or_else(|position| position)
    }

    /// Returns the changes from a revision on, in the order in which they were made.
    ///
    /// Errors: `Compacted` if the revision is below the boundary.
    pub fn changes_from(&self, revision: Revision) -> Result<impl Iterator<Item = Change>, Error> {
        self.changes_after(revision, 0)
    }

    /// The same without the first `skipped` changes, for going on within a large revision.
    pub fn changes_after(
        &self,
        revision: Revision,
        skipped: usize,
    ) -> Result<impl Iterator<Item = Change>, Error> {
        if revision < self.boundary() {
            return Err(Error::Compacted);
        }

        // Previous versions at the boundary are hidden at once, however far freeing has come.
        let first = self.position_of(revision).saturating_add(skipped);
        Ok((first..self.changes.len()).map(|position| {
            let Change { version, previous } = &self.changes[position];
            let previous = previous.clone().filter(|_| version.mod_revision() > self.boundary());
            Change { version: version.clone(), previous }
        }))
    }

    /// Checks that a revision can be read. Returns the current one for 0 and less.
    fn readable(&self, revision: Revision) -> Result<Revision, Error> {
        match revision {
            ..=0 => Ok(self.revision()),
            _ if revision > self.revision() => Err(Error::FutureRevision),
            _ if revision < self.boundary() => Err(Error::Compacted),
            _ => Ok(revision),
        }
    }

    /// Returns a hash of the keys at a revision, or at the current one for 0. It is the same on all
    /// nodes. The time grows with the number of changes since then.
    ///
    /// Errors: `Compacted`, `FutureRevision`.
    pub fn hash(&self, revision: Revision) -> Result<u32, Error> {
        let revision = self.readable(revision)?;

        let mut total = self.live;
        let later = self.changes.len() - self.position_of(revision + 1);
        for change in self.changes.iter().rev().take(later) {
            if !change.version.is_deletion() {
                total.subtract(&change.version);
            }
            change.previous.iter().for_each(|previous| total.add(previous));
        }
        Ok(xxh3_64(&total.digest.to_le_bytes()) as u32)
    }

    /// A hash of everything in it, for the digest of the state.
    pub fn digest(&self) -> u128 {
        let users = (self.users.is_enabled, self.users.changes, self.users.digest);
        term(
            b'k',
            &(self.counters, self.changes.len(), self.stored.digest, self.leases.digest, users),
        )
    }

    /// Applies a client's write.
    ///
    /// Errors: etcd's refusals. A refusal changes nothing.
    pub fn write(&mut self, write: &Write, context: &Context<'_>) -> Result<Written, Error> {
        let Context { zxid, rights, quota_bytes } = *context;
        self.check_permissions(write, rights)?;
        if self.is_importing() && !matches!(write, Write::Import(_) | Write::Users(_)) {
            return Err(import::writes_are_refused());
        }
        if self.bytes() >= quota_bytes && write.needs_space() {
            return Err(Error::NoSpace);
        }

        let outcome = match write {
            Write::Txn(txn) => Outcome::Txn(self.run_txn(txn)?),
            Write::Grant { id, ttl } => self.grant(*id, *ttl, zxid)?,
            Write::Compact { revision } => self.compact(*revision).map(|()| Outcome::Done)?,
            Write::Revoke { id } => self.revoke(*id).map(|()| Outcome::Done)?,
            Write::Users(change) => self.users.change(change, zxid).map(|()| Outcome::Done)?,
            Write::Import(step) => self.import(step, zxid).map(|()| Outcome::Done)?,
        };
        Ok(Written { revision: self.revision(), outcome })
    }

    fn check_permissions(&self, write: &Write, rights: &Rights) -> Result<(), Error> {
        match write {
            Write::Txn(txn) => {
                let mut checked = std::collections::BTreeSet::new();
                rights.check_txn(txn, &mut |id| {
                    let is_new = id != 0 && checked.insert(id);
                    if is_new { self.check_lease_permission(id, rights) } else { Ok(()) }
                })
            }
            Write::Grant { .. } => rights.check_authenticated(),
            Write::Revoke { id } => {
                rights.check_authenticated()?;
                self.check_lease_permission(*id, rights)
            }
            Write::Compact { .. } | Write::Import(_) => rights.check_root(),
            Write::Users(_) => rights.check_users(),
        }
    }

    /// Checks that a client may write all keys of a lease, as it must to use, renew or revoke it.
    pub fn check_lease_permission(&self, id: LeaseId, rights: &Rights) -> Result<(), Error> {
        let Some(lease) = self.lease(id) else { return Ok(()) };

        // Each step skips a whole permitted range, so the work doesn't grow with the lease.
        let mut next = lease.keys().next();
        while let Some(version) = next {
            rights.check_write_key(version.key())?;
            next = rights.write.limit_above(version.key()).and_then(|limit| lease.key_from(&limit));
        }
        Ok(())
    }

    /// Adds a version to the index, the totals and its lease. Returns the version that it replaces.
    fn store(&mut self, version: &Version) -> Option<Version> {
        let previous = self.index.push(version.clone());
        if let Some(previous) = &previous {
            self.live.subtract(previous);
            self.leases.detach(previous);
        }

        self.stored.add(version);
        if !version.is_deletion() {
            self.live.add(version);
            self.leases.attach(version);
        }
        previous
    }

    /// Makes one change, and moves the key space to its revision. Returns the replaced version.
    fn change(&mut self, version: Version) -> Option<Version> {
        let previous = self.store(&version);
        self.counters.revision = version.mod_revision();
        self.changes.push_back(Change { version, previous: previous.clone() });
        previous
    }

    fn grant(&mut self, requested: LeaseId, ttl: i64, zxid: u64) -> Result<Outcome, Error> {
        if ttl > TTL_MAX_S {
            return Err(Error::TtlTooLarge);
        }
        if self.lease(requested).is_some() {
            return Err(Error::LeaseExists);
        }

        let id = if requested == 0 { self.unused_lease_id(zxid) } else { requested };
        let ttl = ttl.max(TTL_MIN_S);
        self.leases.set(id, LeaseTerms { ttl, granted: zxid, renewed_tick: self.ticks() });
        Ok(Outcome::Granted { id, ttl })
    }

    /// Returns a positive id that is far from the small numbers that clients choose.
    fn unused_lease_id(&self, zxid: u64) -> LeaseId {
        let mut id = zxid as LeaseId;
        loop {
            id = (xxh3_64(&id.to_le_bytes()) >> 2 | 1 << 62) as LeaseId;
            if self.lease(id).is_none() {
                return id;
            }
        }
    }

    fn revoke(&mut self, id: LeaseId) -> Result<(), Error> {
        let lease = self.leases.remove(id).ok_or(Error::LeaseNotFound)?;

        let revision = self.revision() + 1;
        for version in lease.keys() {
            self.change(Version::deletion(version.key(), revision));
        }
        Ok(())
    }

    /// Ends a lease whose time is over, if it is still the one that the entry `granted` created.
    /// Returns whether it has ended. During a migration no lease ends.
    pub fn expire(&mut self, id: LeaseId, granted: u64) -> bool {
        let is_meant = self.lease(id).is_some_and(|lease| lease.granted() == granted);
        is_meant && !self.is_importing() && self.revoke(id).is_ok()
    }

    /// Records the renewal of a long lease, if it is still the one that the entry `granted`
    /// created. Returns whether it is.
    pub fn renew(&mut self, id: LeaseId, granted: u64) -> bool {
        let terms = self.lease(id).map(|lease| lease.terms);
        let Some(terms) = terms.filter(|terms| terms.granted == granted) else { return false };

        self.leases.set(id, LeaseTerms { renewed_tick: self.ticks(), ..terms });
        true
    }

    /// Records that at least [`TICK_S`](crate::TICK_S) seconds have passed since the last tick.
    pub fn tick(&mut self) {
        self.counters.tick += 1;
    }

    /// Prepares a restored key space: it raises the revision by `step` and compacts there, so that
    /// clients read everything again, and gives each lease its full TTL. An unused one stays
    /// unused.
    pub fn rebase(&mut self, step: u64) {
        if !self.is_used() {
            return;
        }

        let raised = self.revision().saturating_add_unsigned(step).min(crate::REVISION_MAX);
        self.counters.revision = raised.max(self.revision());
        self.counters.boundary = self.counters.revision;

        for (id, lease) in self.clone().leases() {
            self.renew(id, lease.granted());
        }
    }
}
