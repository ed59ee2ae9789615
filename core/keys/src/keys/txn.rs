//! Ranges and transactions.
//!
//! A transaction has three phases. All its compares see the state before it, also the nested ones.
//! Then the chosen operations are checked, and then they run, which can't fail. Every node checks
//! the reads too: if one failed on only one node, the states would differ. Not here: the checks
//! that need no state (`request.rs`).

use std::cmp::Ordering;

use super::Keys;
use crate::{
    Compare, CompareResult, CompareTarget, DeleteRequest, Error, Operation, Outcome, PutRequest,
    RangeRequest, Response, Revision, Rights, Rows, Txn, TxnResult, Version, Written,
    request::validate_key, version::Numbers,
};

/// Greatest number of keys that the compares of one transaction may cover. It bounds the work in
/// apply.
pub const COMPARED_KEYS_MAX: u64 = 1_000_000;

/// The branch of a transaction that its compares have chosen.
struct Plan<'a> {
    succeeded: bool,
    steps: Vec<Step<'a>>,
}

enum Step<'a> {
    Range(&'a RangeRequest),
    Put(&'a PutRequest),
    Delete(&'a DeleteRequest),
    Nested(Plan<'a>),
}

/// Whether a compare holds for one key, or for a missing one.
fn holds(compare: &Compare, version: Option<&Version>) -> bool {
    let number = |field: fn(&Version) -> i64| version.map_or(0, field);
    let ordering = match (&compare.target, version) {
        (CompareTarget::Value(_), None) => return false,
        (CompareTarget::Value(value), Some(version)) => version.value().cmp(value),
        (CompareTarget::Version(wanted), _) => number(Version::version).cmp(wanted),
        (CompareTarget::Create(wanted), _) => number(Version::create_revision).cmp(wanted),
        (CompareTarget::Mod(wanted), _) => number(Version::mod_revision).cmp(wanted),
        (CompareTarget::Lease(wanted), _) => number(Version::lease).cmp(wanted),
    };

    match compare.result {
        CompareResult::Equal => ordering == Ordering::Equal,
        CompareResult::Greater => ordering == Ordering::Greater,
        CompareResult::Less => ordering == Ordering::Less,
        CompareResult::NotEqual => ordering != Ordering::Equal,
    }
}

impl Keys {
    /// Reads a range. The revision for the header is [`revision`](Self::revision), also if an older
    /// one is read.
    ///
    /// Errors: `EmptyKey`, a missing permission, `Compacted`, `FutureRevision`.
    pub fn range(&self, request: &RangeRequest, rights: &Rights) -> Result<Rows, Error> {
        validate_key(&request.range.key)?;
        rights.check_read(&request.range)?;
        Ok(Rows::new(&self.index, request, self.readable(request.revision)?))
    }

    /// Runs a transaction that [only reads](Txn::is_read_only).
    ///
    /// Errors: those of [`range`](Self::range); too many compared keys.
    pub fn read_txn(&self, txn: &Txn, rights: &Rights) -> Result<Written, Error> {
        rights.check_txn(txn, &mut |_| Ok(()))?;
        let result = self.clone().run_txn(txn)?;
        Ok(Written { revision: self.revision(), outcome: Outcome::Txn(result) })
    }

    pub(super) fn run_txn(&mut self, txn: &Txn) -> Result<TxnResult, Error> {
        let mut allowed_keys = COMPARED_KEYS_MAX;
        let plan = self.plan(txn, &mut allowed_keys)?;
        self.check_plan(&plan)?;
        Ok(self.execute(&plan, self.revision() + 1))
    }

    fn plan<'a>(&self, txn: &'a Txn, allowed_keys: &mut u64) -> Result<Plan<'a>, Error> {
        let mut succeeded = true;
        for compare in &txn.compares {
            succeeded = succeeded && self.compare(compare, allowed_keys)?;
        }

        let branch = if succeeded { &txn.success } else { &txn.failure };
        let steps = branch.iter().map(|operation| match operation {
            Operation::Range(read) => Ok(Step::Range(read)),
            Operation::Put(put) => Ok(Step::Put(put)),
            Operation::Delete(delete) => Ok(Step::Delete(delete)),
            Operation::Txn(nested) => self.plan(nested, allowed_keys).map(Step::Nested),
        });
        Ok(Plan { succeeded, steps: steps.collect::<Result<_, _>>()? })
    }

    fn compare(&self, compare: &Compare, allowed_keys: &mut u64) -> Result<bool, Error> {
        if compare.range.is_single() {
            return Ok(holds(compare, self.get(&compare.range.key)));
        }

        let count = self.index.count(&compare.range, self.revision());
        *allowed_keys = allowed_keys.checked_sub(count).ok_or(Error::TooManyOperations)?;
        if count == 0 {
            return Ok(holds(compare, None));
        }

        let mut versions = self.index.scan(&compare.range, self.revision());
        Ok(versions.all(|version| holds(compare, Some(&version))))
    }

    fn check_plan(&self, plan: &Plan<'_>) -> Result<(), Error> {
        plan.steps.iter().try_for_each(|step| match step {
            Step::Range(read) => self.readable(read.revision).map(drop),
            Step::Put(put) => self.check_put(put),
            Step::Delete(_) => Ok(()),
            Step::Nested(nested) => self.check_plan(nested),
        })
    }

    fn check_put(&self, put: &PutRequest) -> Result<(), Error> {
        if put.lease != 0 && self.lease(put.lease).is_none() {
            return Err(Error::LeaseNotFound);
        }
        if (put.ignore_value || put.ignore_lease) && self.get(&put.key).is_none() {
            return Err(Error::KeyNotFound);
        }
        Ok(())
    }

    /// Runs the steps. All their changes get `revision`.
    fn execute(&mut self, plan: &Plan<'_>, revision: Revision) -> TxnResult {
        let responses = plan.steps.iter().map(|step| match step {
            Step::Range(read) => {
                let read_at = if read.revision > 0 { read.revision } else { self.revision() };
                let rows = Rows::new(&self.index, read, read_at);
                Response::Range { revision: self.revision(), rows }
            }
            Step::Put(put) => self.put(put, revision),
            Step::Delete(delete) => self.delete(delete, revision),
            Step::Nested(nested) => Response::Txn(self.execute(nested, revision)),
        });
        TxnResult { succeeded: plan.succeeded, responses: responses.collect() }
    }

    fn put(&mut self, put: &PutRequest, revision: Revision) -> Response {
        let existing = self.get(&put.key);
        let value = existing.filter(|_| put.ignore_value).map_or(&put.value[..], Version::value);
        let numbers = Numbers {
            create_revision: existing.map_or(revision, Version::create_revision),
            mod_revision: revision,
            version: existing.map_or(0, Version::version) + 1,
            lease: existing.filter(|_| put.ignore_lease).map_or(put.lease, Version::lease),
        };

        let previous = self.change(Version::new(&put.key, value, numbers));
        Response::Put { revision, previous: previous.filter(|_| put.prev_kv) }
    }

    fn delete(&mut self, delete: &DeleteRequest, revision: Revision) -> Response {
        let previous = match delete.prev_kv {
            true => {
                Rows::new(&self.index, &RangeRequest::of(delete.range.clone()), self.revision())
            }
            false => Rows::default(),
        };

        // The scan ends before the first change, or else each change would copy its nodes.
        let doomed: Vec<Version> = self.index.scan(&delete.range, self.revision()).collect();
        for version in &doomed {
            self.change(Version::deletion(version.key(), revision));
        }
        Response::Delete { revision: self.revision(), deleted: doomed.len() as i64, previous }
    }
}
