//! The requests of etcd's API as plain values, and the checks that need no state.
//!
//! Writes are stored in the log in this form, so fields and variants can only be added at the end.
//! Not here: what the requests do (`txn.rs`, `keys.rs`).

use std::collections::BTreeSet;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::{Error, Import, KeyRange, LeaseId, Revision, TTL_MAX_S, UserChange};

/// Greatest number of compares of a transaction, and of operations in each of its branches.
pub const OPERATIONS_MAX: usize = 128;

/// The direction in which a range is sorted.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum SortOrder {
    /// The same as `Ascend`.
    #[default]
    None,
    /// The smallest first.
    Ascend,
    /// The greatest first.
    Descend,
}

/// The field by which a range is sorted.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum SortTarget {
    /// The key.
    #[default]
    Key,
    /// The number of writes.
    Version,
    /// The revision that created the key.
    Create,
    /// The revision of the last write.
    Mod,
    /// The value.
    Value,
}

/// Reads the keys in a range. A number that is 0 has no effect.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RangeRequest {
    /// The keys.
    pub range: KeyRange,
    /// Greatest number of keys in the answer.
    pub limit: i64,
    /// The revision to read instead of the current one.
    pub revision: Revision,
    /// The direction of the order.
    pub sort_order: SortOrder,
    /// The field that gives the order.
    pub sort_target: SortTarget,
    /// Leaves out the values.
    pub keys_only: bool,
    /// Returns only the number of keys.
    pub count_only: bool,
    /// Leaves out keys that were last written before this revision.
    pub min_mod_revision: Revision,
    /// Leaves out keys that were last written after this revision.
    pub max_mod_revision: Revision,
    /// Leaves out keys that were created before this revision.
    pub min_create_revision: Revision,
    /// Leaves out keys that were created after this revision.
    pub max_create_revision: Revision,
}

impl RangeRequest {
    /// Returns the request for all current keys of a range.
    pub fn of(range: KeyRange) -> Self {
        Self { range, ..Self::default() }
    }

    /// Whether it asks for another order than that of the keys.
    pub fn is_sorted(&self) -> bool {
        self.sort_target != SortTarget::Key || self.sort_order == SortOrder::Descend
    }

    /// Whether it has one of the four filters by revision.
    pub fn is_filtered(&self) -> bool {
        self.min_mod_revision != 0
            || self.max_mod_revision != 0
            || self.min_create_revision != 0
            || self.max_create_revision != 0
    }
}

/// Writes one key.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PutRequest {
    /// The key.
    pub key: Bytes,
    /// The value.
    pub value: Bytes,
    /// The lease with which the key ends; 0 for none.
    pub lease: LeaseId,
    /// Returns the version that is replaced.
    pub prev_kv: bool,
    /// Keeps the value of the existing key.
    pub ignore_value: bool,
    /// Keeps the lease of the existing key.
    pub ignore_lease: bool,
}

/// Deletes the keys in a range.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeleteRequest {
    /// The keys.
    pub range: KeyRange,
    /// Returns the deleted versions.
    pub prev_kv: bool,
}

/// How a field of a key must relate to the value in a compare.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum CompareResult {
    /// The field equals the value.
    Equal,
    /// The field is greater than the value.
    Greater,
    /// The field is less than the value.
    Less,
    /// The field differs from the value.
    NotEqual,
}

/// The field of a key that is compared, with the value.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum CompareTarget {
    /// The number of writes.
    Version(i64),
    /// The revision that created the key.
    Create(Revision),
    /// The revision of the last write.
    Mod(Revision),
    /// The value. It never holds for a missing key.
    Value(Bytes),
    /// The lease.
    Lease(LeaseId),
}

/// A condition that must hold for all keys of a range. A missing key counts as zeros.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Compare {
    /// The keys.
    pub range: KeyRange,
    /// The relation.
    pub result: CompareResult,
    /// The field and the value.
    pub target: CompareTarget,
}

/// One step of a transaction.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Operation {
    /// A read, which sees the earlier writes of the transaction.
    Range(RangeRequest),
    /// A write of one key.
    Put(PutRequest),
    /// A deletion.
    Delete(DeleteRequest),
    /// A nested transaction. Its compares see the state before the outermost one.
    Txn(Txn),
}

/// Runs one of two lists of operations, atomically and in one revision.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Txn {
    /// The conditions.
    pub compares: Vec<Compare>,
    /// What runs if all conditions hold.
    pub success: Vec<Operation>,
    /// What runs otherwise.
    pub failure: Vec<Operation>,
}

impl Txn {
    /// Returns the transaction that runs one operation.
    pub fn of(operation: Operation) -> Self {
        Self { success: vec![operation], ..Self::default() }
    }

    /// Whether neither branch can write.
    pub fn is_read_only(&self) -> bool {
        !self.has(|operation| matches!(operation, Operation::Put(_) | Operation::Delete(_)))
    }

    /// Whether any operation of any branch, at any depth, matches.
    fn has(&self, matches: fn(&Operation) -> bool) -> bool {
        self.operations().any(|operation| match operation {
            Operation::Txn(nested) => nested.has(matches),
            _ => matches(operation),
        })
    }

    /// The operations of both branches.
    pub(crate) fn operations(&self) -> impl Iterator<Item = &Operation> {
        self.success.iter().chain(&self.failure)
    }

    /// Checks what can be checked without the state. A node does this before it proposes or reads.
    ///
    /// Errors: too many operations, an empty key, contradicting options, a key that is written
    /// twice.
    pub fn validate(&self) -> Result<(), Error> {
        self.validate_shape(OPERATIONS_MAX)?;
        Footprint::of(&self.success)?;
        Footprint::of(&self.failure)?;
        Ok(())
    }

    fn validate_shape(&self, allowed: usize) -> Result<(), Error> {
        let used = self.compares.len().max(self.success.len()).max(self.failure.len());
        let remaining = allowed.checked_sub(used).ok_or(Error::TooManyOperations)?;

        for compare in &self.compares {
            validate_key(&compare.range.key)?;
        }
        self.operations().try_for_each(|operation| match operation {
            Operation::Range(read) => validate_key(&read.range.key),
            Operation::Put(put) => validate_put(put),
            Operation::Delete(delete) => validate_key(&delete.range.key),
            Operation::Txn(nested) => nested.validate_shape(remaining),
        })
    }
}

pub(crate) fn validate_key(key: &[u8]) -> Result<(), Error> {
    if key.is_empty() { Err(Error::EmptyKey) } else { Ok(()) }
}

fn validate_put(put: &PutRequest) -> Result<(), Error> {
    validate_key(&put.key)?;
    if put.ignore_value && !put.value.is_empty() {
        return Err(Error::ValueProvided);
    }
    if put.ignore_lease && put.lease != 0 {
        return Err(Error::LeaseProvided);
    }
    Ok(())
}

/// The keys that some operations may put, and the ranges that they may delete.
#[derive(Default)]
struct Footprint<'a> {
    puts: BTreeSet<&'a [u8]>,
    deletes: Vec<&'a KeyRange>,
}

impl<'a> Footprint<'a> {
    /// Returns the footprint of a branch, unless it may change a key twice.
    fn of(branch: &'a [Operation]) -> Result<Self, Error> {
        let mut all = Self::default();
        for operation in branch {
            let mut next = Self::default();
            match operation {
                Operation::Range(_) => continue,
                Operation::Put(put) => next.puts.extend([&put.key[..]]),
                Operation::Delete(delete) => next.deletes.push(&delete.range),
                // Only one branch runs, so the two may change the same keys.
                Operation::Txn(nested) => {
                    next = Self::of(&nested.success)?;
                    next.extend(Self::of(&nested.failure)?);
                }
            }

            if !all.puts.is_disjoint(&next.puts)
                || all.deletes_a_put_of(&next)
                || next.deletes_a_put_of(&all)
            {
                return Err(Error::DuplicateKey);
            }
            all.extend(next);
        }
        Ok(all)
    }

    fn extend(&mut self, other: Self) {
        self.puts.extend(other.puts);
        self.deletes.extend(other.deletes);
    }

    fn deletes_a_put_of(&self, other: &Self) -> bool {
        !other.puts.is_empty()
            && self.deletes.iter().any(|range| {
                let first = other.puts.range(&range.key[..]..).next();
                first.is_some_and(|key| range.contains(key))
            })
    }
}

/// A client's request that changes the key space.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Write {
    /// A transaction; also a Put or a DeleteRange alone.
    Txn(Txn),
    /// Drops the history before a revision.
    Compact {
        /// The oldest revision that can still be read afterwards.
        revision: Revision,
    },
    /// Creates a lease.
    Grant {
        /// Its id; 0 lets the state choose one.
        id: LeaseId,
        /// In seconds.
        ttl: i64,
    },
    /// Ends a lease, and deletes its keys.
    Revoke {
        /// The lease.
        id: LeaseId,
    },
    /// Changes etcd's users or roles.
    Users(UserChange),
    /// One step of a migration from etcd.
    Import(Import),
}

impl Write {
    /// Checks what can be checked without the state.
    ///
    /// Errors: those of [`Txn::validate`], a TTL or a name that is too long.
    pub fn validate(&self) -> Result<(), Error> {
        match self {
            Self::Txn(txn) => txn.validate(),
            Self::Grant { ttl, .. } if *ttl > TTL_MAX_S => Err(Error::TtlTooLarge),
            Self::Users(change) => change.validate(),
            _ => Ok(()),
        }
    }

    /// Whether a full key space or disk refuses it.
    pub fn needs_space(&self) -> bool {
        match self {
            Self::Txn(txn) => txn.has(|operation| matches!(operation, Operation::Put(_))),
            Self::Grant { .. } => true,
            Self::Import(step) => step.needs_space(),
            Self::Compact { .. } | Self::Revoke { .. } | Self::Users(_) => false,
        }
    }
}
