//! Builds the requests that the clients of keys send.
//!
//! Not here: choosing them (`workload.rs`), and their expected results (`model.rs`).

use bytes::Bytes;
use quorate_etcd_proto::etcdserverpb::{
    self as pb,
    compare::{CompareResult, CompareTarget, TargetUnion},
    request_op::Request,
    watch_request::RequestUnion,
};
use quorate_keys::KeyRange;

/// Returns a read of a range at a revision, or at the current one for 0.
pub fn range(KeyRange { key, end }: KeyRange, revision: i64) -> pb::RangeRequest {
    pb::RangeRequest { key, range_end: end, revision, ..Default::default() }
}

/// Returns a write of one key, with a lease unless that is 0.
pub fn put(key: impl Into<Bytes>, value: impl Into<Bytes>, lease: i64) -> pb::PutRequest {
    pb::PutRequest { key: key.into(), value: value.into(), lease, ..Default::default() }
}

/// Returns a deletion of a range.
pub fn delete(KeyRange { key, end }: KeyRange) -> pb::DeleteRangeRequest {
    pb::DeleteRangeRequest { key, range_end: end, prev_kv: false }
}

/// Returns a transaction without conditions.
pub fn txn(operations: impl IntoIterator<Item = Request>) -> pb::TxnRequest {
    let success = operations.into_iter().map(|request| pb::RequestOp { request: Some(request) });
    pb::TxnRequest { success: success.collect(), ..Default::default() }
}

/// Returns Kubernetes' transaction: it changes a key that was last written at `mod_revision`, or is
/// missing for 0, and otherwise reads the key.
pub fn compare_and_swap(key: Bytes, mod_revision: i64, change: Request) -> pb::TxnRequest {
    let unchanged = pb::Compare {
        result: CompareResult::Equal.into(),
        target: CompareTarget::Mod.into(),
        key: key.clone(),
        target_union: Some(TargetUnion::ModRevision(mod_revision)),
        range_end: Bytes::new(),
    };
    let read = txn([Request::RequestRange(range(KeyRange::single(key), 0))]);
    pb::TxnRequest { compare: vec![unchanged], failure: read.success, ..txn([change]) }
}

/// Returns the request for a watch whose events have the previous versions.
pub fn watch(KeyRange { key, end }: KeyRange, start_revision: i64) -> pb::WatchRequest {
    let create = pb::WatchCreateRequest {
        key,
        range_end: end,
        start_revision,
        prev_kv: true,
        ..Default::default()
    };
    pb::WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) }
}

/// Returns the request for a notification of progress.
pub fn progress() -> pb::WatchRequest {
    let request = RequestUnion::ProgressRequest(pb::WatchProgressRequest {});
    pb::WatchRequest { request_union: Some(request) }
}
