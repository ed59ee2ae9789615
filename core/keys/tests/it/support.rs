//! Short forms of requests, for all tests.

use bytes::Bytes;
use quorate_keys::{
    Context, DeleteRequest, Error, KeyRange, Keys, LeaseId, Loader, Operation, PutRequest,
    RangeRequest, Rights, Txn, Version, Write, Written,
};

pub(crate) fn put(key: &str, value: &str, lease: LeaseId) -> Operation {
    let key = Bytes::from(key.to_owned());
    Operation::Put(PutRequest { key, value: value.to_owned().into(), lease, ..Default::default() })
}

pub(crate) fn delete(range: KeyRange) -> Operation {
    Operation::Delete(DeleteRequest { range, prev_kv: true })
}

pub(crate) fn write(keys: &mut Keys, write: Write) -> Result<Written, Error> {
    write.validate()?;
    keys.write(&write, &Context { zxid: 7, rights: &Rights::all(), quota_bytes: u64::MAX })
}

pub(crate) fn run(keys: &mut Keys, operation: Operation) -> Result<Written, Error> {
    write(keys, Write::Txn(Txn::of(operation)))
}

/// Returns all keys at a revision.
pub(crate) fn all_at(keys: &Keys, revision: i64) -> Result<Vec<Version>, Error> {
    let request = RangeRequest { revision, ..RangeRequest::of(KeyRange::all()) };
    Ok(keys.range(&request, &Rights::all())?.iter().collect())
}

/// Returns the key space that a snapshot of this one gives.
pub(crate) fn reloaded(keys: &Keys) -> Keys {
    let mut loader = Loader::new();
    for record in keys.records() {
        let bytes = postcard::to_stdvec(&record).unwrap();
        assert!(bytes.len() <= quorate_keys::RECORD_MAX_BYTES);
        loader.add(postcard::from_bytes(&bytes).unwrap()).unwrap();
    }

    let loaded = loader.finish().unwrap();
    assert_eq!(loaded.invariants(), Ok(()));
    assert_eq!((loaded.digest(), loaded.bytes()), (keys.digest(), keys.bytes()));
    loaded
}
