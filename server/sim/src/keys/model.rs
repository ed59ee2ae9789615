//! Runs a transaction on a map, to get the answer and the changes that it must have.
//!
//! Not here: nested transactions, options, and other conditions than those of `requests.rs`.
//! `core/keys` has a model of all of them.

use bytes::Bytes;
use quorate_etcd_proto::{
    etcdserverpb::{self as pb, compare::TargetUnion, request_op::Request, response_op::Response},
    mvccpb::KeyValue,
};
use quorate_keys::KeyRange;

use super::history::{Contents, History};

/// What a transaction does.
#[derive(Debug, Default, PartialEq)]
pub(super) struct Effect {
    pub(super) succeeded: bool,
    pub(super) responses: Vec<pb::ResponseOp>,
    pub(super) changes: Vec<KeyValue>,
}

/// Returns the header of an answer inside a transaction.
pub(super) fn inner_header(revision: i64) -> Option<pb::ResponseHeader> {
    Some(pb::ResponseHeader { revision, ..Default::default() })
}

/// Runs a transaction directly after the revision `base`. Returns `None` if that revision doesn't
/// exist, or if the transaction reads a later one.
pub(super) fn run(history: &History, base: i64, txn: &pb::TxnRequest) -> Option<Effect> {
    let mut contents = history.get(base)?.contents.clone();
    let succeeded = txn.compare.iter().all(|compare| {
        let found = contents.get(&compare.key).map_or(0, |version| version.mod_revision);
        compare.target_union == Some(TargetUnion::ModRevision(found))
    });

    let mut changes = Vec::new();
    let mut responses = Vec::new();
    for operation in if succeeded { &txn.success } else { &txn.failure } {
        let header = |changes: &[KeyValue]| inner_header(base + i64::from(!changes.is_empty()));
        let response = match operation.request.as_ref()? {
            Request::RequestRange(read) => {
                let source = match read.revision {
                    0 => &contents,
                    old => &history.get(old).filter(|_| old <= base)?.contents,
                };
                let kvs = select(source, &read.key, &read.range_end);
                let count = kvs.len() as i64;
                let header = header(&changes);
                Response::ResponseRange(pb::RangeResponse { header, kvs, more: false, count })
            }
            Request::RequestPut(put) => {
                changes.push(write(&mut contents, put, base + 1));
                Response::ResponsePut(pb::PutResponse { header: header(&changes), prev_kv: None })
            }
            Request::RequestDeleteRange(delete) => {
                let deleted = select(&contents, &delete.key, &delete.range_end);
                for version in &deleted {
                    contents.remove(&version.key);
                    changes.push(deletion(version, base + 1));
                }
                Response::ResponseDeleteRange(pb::DeleteRangeResponse {
                    header: header(&changes),
                    deleted: deleted.len() as i64,
                    prev_kvs: Vec::new(),
                })
            }
            Request::RequestTxn(_) => unreachable!("no client sends a nested transaction"),
        };
        responses.push(pb::ResponseOp { response: Some(response) });
    }
    Some(Effect { succeeded, responses, changes })
}

/// Returns the change that deletes a key at a revision.
pub(super) fn deletion(version: &KeyValue, mod_revision: i64) -> KeyValue {
    KeyValue { key: version.key.clone(), mod_revision, ..KeyValue::default() }
}

fn select(contents: &Contents, key: &Bytes, end: &Bytes) -> Vec<KeyValue> {
    let range = KeyRange { key: key.clone(), end: end.clone() };
    contents.values().filter(|version| range.contains(&version.key)).cloned().collect()
}

fn write(contents: &mut Contents, put: &pb::PutRequest, revision: i64) -> KeyValue {
    let previous = contents.get(&put.key);
    let version = KeyValue {
        key: put.key.clone(),
        create_revision: previous.map_or(revision, |previous| previous.create_revision),
        mod_revision: revision,
        version: previous.map_or(0, |previous| previous.version) + 1,
        value: put.value.clone(),
        lease: put.lease,
    };
    contents.insert(put.key.clone(), version.clone());
    version
}
