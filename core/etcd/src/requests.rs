//! Converts requests to the types of the key space.
//!
//! Only values that those types can't express are refused. Not here: `Txn::validate`, which the
//! caller runs next.

use prost::encoding::{DecodeContext, WireType, decode_key, decode_varint, skip_field};
use quorate_keys::{
    Compare, CompareResult, CompareTarget, DeleteRequest, Error, Import, ImportedLease, KeyRange,
    KeyValue, OPERATIONS_MAX, Operation, PutRequest, RangeRequest, SortOrder, SortTarget, Txn,
};

use crate::{
    etcdserverpb::{
        self as pb,
        compare::{self, TargetUnion},
        range_request,
        request_op::Request,
    },
    migration::{self, ImportRequest, import_request::Step},
    mvccpb,
};

impl TryFrom<pb::RangeRequest> for RangeRequest {
    type Error = Error;

    fn try_from(request: pb::RangeRequest) -> Result<Self, Error> {
        if request.key.is_empty() {
            return Err(Error::EmptyKey);
        }
        let sort_order = match request.sort_order.try_into().or(Err(Error::InvalidSortOption))? {
            range_request::SortOrder::None => SortOrder::None,
            range_request::SortOrder::Ascend => SortOrder::Ascend,
            range_request::SortOrder::Descend => SortOrder::Descend,
        };
        let sort_target = match request.sort_target.try_into().or(Err(Error::InvalidSortOption))? {
            range_request::SortTarget::Key => SortTarget::Key,
            range_request::SortTarget::Version => SortTarget::Version,
            range_request::SortTarget::Create => SortTarget::Create,
            range_request::SortTarget::Mod => SortTarget::Mod,
            range_request::SortTarget::Value => SortTarget::Value,
        };

        Ok(RangeRequest {
            range: KeyRange { key: request.key, end: request.range_end },
            limit: request.limit,
            revision: request.revision,
            sort_order,
            sort_target,
            keys_only: request.keys_only,
            count_only: request.count_only,
            min_mod_revision: request.min_mod_revision,
            max_mod_revision: request.max_mod_revision,
            min_create_revision: request.min_create_revision,
            max_create_revision: request.max_create_revision,
        })
    }
}

impl From<pb::PutRequest> for PutRequest {
    fn from(request: pb::PutRequest) -> Self {
        let pb::PutRequest { key, value, lease, prev_kv, ignore_value, ignore_lease } = request;
        PutRequest { key, value, lease, prev_kv, ignore_value, ignore_lease }
    }
}

impl From<pb::DeleteRangeRequest> for DeleteRequest {
    fn from(request: pb::DeleteRangeRequest) -> Self {
        let range = KeyRange { key: request.key, end: request.range_end };
        DeleteRequest { range, prev_kv: request.prev_kv }
    }
}

impl TryFrom<pb::Compare> for Compare {
    type Error = Error;

    fn try_from(request: pb::Compare) -> Result<Self, Error> {
        let unknown = || Error::Refused("a compare has an unknown result or target".to_owned());
        let result = match request.result.try_into().map_err(|_| unknown())? {
            compare::CompareResult::Equal => CompareResult::Equal,
            compare::CompareResult::Greater => CompareResult::Greater,
            compare::CompareResult::Less => CompareResult::Less,
            compare::CompareResult::NotEqual => CompareResult::NotEqual,
        };

        // A value that is missing, or is meant for another target, counts as zero or empty.
        use compare::CompareTarget as Field;
        let field = request.target.try_into().map_err(|_| unknown())?;
        let target = match (field, request.target_union) {
            (Field::Version, Some(TargetUnion::Version(value))) => CompareTarget::Version(value),
            (Field::Version, _) => CompareTarget::Version(0),
            (Field::Create, Some(TargetUnion::CreateRevision(value))) => {
                CompareTarget::Create(value)
            }
            (Field::Create, _) => CompareTarget::Create(0),
            (Field::Mod, Some(TargetUnion::ModRevision(value))) => CompareTarget::Mod(value),
            (Field::Mod, _) => CompareTarget::Mod(0),
            (Field::Value, Some(TargetUnion::Value(value))) => CompareTarget::Value(value),
            (Field::Value, _) => CompareTarget::Value(Default::default()),
            (Field::Lease, Some(TargetUnion::Lease(value))) => CompareTarget::Lease(value),
            (Field::Lease, _) => CompareTarget::Lease(0),
        };
        Ok(Compare { range: KeyRange { key: request.key, end: request.range_end }, result, target })
    }
}

impl TryFrom<pb::RequestOp> for Operation {
    type Error = Error;

    fn try_from(operation: pb::RequestOp) -> Result<Self, Error> {
        // This is etcd's error for an empty operation.
        Ok(match operation.request.ok_or(Error::KeyNotFound)? {
            Request::RequestRange(request) => Operation::Range(request.try_into()?),
            Request::RequestPut(request) => Operation::Put(request.into()),
            Request::RequestDeleteRange(request) => Operation::Delete(request.into()),
            Request::RequestTxn(request) => Operation::Txn(request.try_into()?),
        })
    }
}

impl TryFrom<pb::TxnRequest> for Txn {
    type Error = Error;

    fn try_from(request: pb::TxnRequest) -> Result<Self, Error> {
        fn convert<A, B: TryFrom<A, Error = Error>>(list: Vec<A>) -> Result<Vec<B>, Error> {
            list.into_iter().map(B::try_from).collect()
        }

        let pb::TxnRequest { compare, success, failure } = request;
        if compare.len().max(success.len()).max(failure.len()) > OPERATIONS_MAX {
            return Err(Error::TooManyOperations);
        }
        Ok(Txn {
            compares: convert(compare)?,
            success: convert(success)?,
            failure: convert(failure)?,
        })
    }
}

impl pb::TxnRequest {
    /// Returns whether it only has reads that may be stale.
    pub fn is_serializable(&self) -> bool {
        self.success.iter().chain(&self.failure).all(|operation| {
            matches!(&operation.request, Some(Request::RequestRange(read)) if read.serializable)
        })
    }

    /// Returns whether an encoded transaction has more compares and operations, at all depths
    /// together, than `limit`. Decoded, an empty one needs about a hundred times its two bytes.
    pub fn has_more_parts_than(encoded: &[u8], limit: usize) -> bool {
        /// The field of a transaction with its compares, and that of an operation with a nested
        /// one.
        const COMPARE: u32 = 1;
        const NESTED: u32 = 4;

        let mut parts = 0;
        let mut transactions = vec![encoded];
        while let Some(transaction) = transactions.pop() {
            for (field, part) in nested_fields(transaction) {
                parts += 1;
                if parts > limit {
                    return true;
                }
                if field != COMPARE {
                    let nested = nested_fields(part).filter(|(field, _)| *field == NESTED);
                    transactions.extend(nested.map(|(_, transaction)| transaction));
                }
            }
        }
        false
    }
}

/// Returns the numbers and contents of the fields that have a length, up to the first malformed
/// one.
fn nested_fields(mut message: &[u8]) -> impl Iterator<Item = (u32, &[u8])> {
    std::iter::from_fn(move || {
        loop {
            let (field, wire_type) = decode_key(&mut message).ok()?;
            if wire_type == WireType::LengthDelimited {
                let length = decode_varint(&mut message).ok()?.try_into().ok()?;
                return Some((field, message.split_off(..length)?));
            }
            skip_field(wire_type, field, &mut message, DecodeContext::default()).ok()?;
        }
    })
}

impl From<mvccpb::KeyValue> for KeyValue {
    fn from(message: mvccpb::KeyValue) -> Self {
        let mvccpb::KeyValue { key, create_revision, mod_revision, version, value, lease } =
            message;
        KeyValue { key, value, create_revision, mod_revision, version, lease }
    }
}

impl TryFrom<ImportRequest> for Import {
    type Error = Error;

    fn try_from(request: ImportRequest) -> Result<Self, Error> {
        let versions =
            |list: migration::Versions| list.versions.into_iter().map(Into::into).collect();
        let lease =
            |migration::ImportedLease { id, ttl, remaining }| ImportedLease { id, ttl, remaining };

        let unknown = || Error::Refused("this step of an import is unknown".to_owned());
        Ok(match request.step.ok_or_else(unknown)? {
            Step::Begin(revision) => Import::Begin { revision },
            Step::Keys(list) => Import::Keys(versions(list)),
            Step::Changes(list) => Import::Changes(versions(list)),
            Step::Leases(list) => Import::Leases(list.leases.into_iter().map(lease).collect()),
            Step::Finish(revision) => Import::Finish { revision },
            Step::Abort(_) => Import::Abort,
        })
    }
}
