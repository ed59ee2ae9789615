//! A node without replication: the real key space behind a lock.

use std::{
    future::ready,
    sync::atomic::{AtomicBool, Ordering::Relaxed},
    time::Duration,
};

use bytes::Bytes;
use futures::{
    FutureExt, StreamExt,
    stream::{self, BoxStream},
};
use parking_lot::Mutex;
use quorate_etcd::{Alarm, Backend, Finished, Identity, Member, NodeStatus, Peer, Pending};
use quorate_keys::{
    Caller, Context, Error, Keys, LeaseId, Operation, PasswordHash, PutRequest, Rights, Txn, Write,
    Written,
};
use tokio::sync::watch;

use crate::client::bytes;

/// The time that the leader needs for a keep-alive.
pub(crate) const CONFIRMATION: Duration = Duration::from_millis(50);

pub(crate) const BACKUP_BYTES: usize = 3_000_001;

pub(crate) struct Memory {
    /// The keys, and the last zxid.
    state: Mutex<(Keys, u64)>,
    rights: Mutex<Rights>,
    has_leader: AtomicBool,
    published: watch::Sender<()>,
}

impl Memory {
    pub(crate) fn new() -> Memory {
        Memory {
            state: Mutex::new((Keys::new(), 0)),
            rights: Mutex::new(Rights::all()),
            has_leader: AtomicBool::new(true),
            published: watch::Sender::new(()),
        }
    }

    /// Writes a key without letting any task run, as a batch of entries does.
    pub(crate) fn put(&self, key: &str, value: &str) -> i64 {
        let put = PutRequest { key: bytes(key), value: bytes(value), ..PutRequest::default() };
        self.apply(&Write::Txn(Txn::of(Operation::Put(put))), &Rights::all()).unwrap().revision
    }

    fn apply(&self, write: &Write, rights: &Rights) -> Result<Written, Error> {
        let (keys, zxid) = &mut *self.state.lock();
        *zxid += 1;
        let written = keys.write(write, &Context { zxid: *zxid, rights, quota_bytes: u64::MAX });
        while keys.has_garbage() {
            keys.free();
        }
        self.published.send_replace(());
        written
    }

    pub(crate) fn lose_leader(&self) {
        self.has_leader.store(false, Relaxed);
    }

    pub(crate) fn revoke_rights(&self) {
        *self.rights.lock() = Rights::default();
    }

    pub(crate) fn is_observed(&self) -> bool {
        self.published.receiver_count() > 0
    }

    fn ttl(&self, lease: LeaseId) -> Option<i64> {
        self.keys().lease(lease).map(|lease| lease.ttl())
    }
}

impl Backend for Memory {
    fn keys(&self) -> Keys {
        self.state.lock().0.clone()
    }

    fn published(&self) -> watch::Receiver<()> {
        self.published.subscribe()
    }

    fn has_leader(&self) -> bool {
        self.has_leader.load(Relaxed)
    }

    fn identity(&self) -> Identity {
        Identity { cluster: 9, node: 1, term: 4 }
    }

    fn rights(&self, _: &Caller) -> Result<Rights, Error> {
        Ok(self.rights.lock().clone())
    }

    fn barrier(&self) -> Pending<'_, ()> {
        ready(if self.has_leader() { Ok(()) } else { Err(Error::TimedOut) }).boxed()
    }

    fn write(&self, _: Caller, write: Write) -> Pending<'_, Written> {
        ready(self.apply(&write, &self.rights.lock())).boxed()
    }

    fn keep_alive(&self, lease: LeaseId) -> Pending<'_, i64> {
        tokio::time::sleep(CONFIRMATION).map(move |()| Ok(self.ttl(lease).unwrap_or(0))).boxed()
    }

    fn time_to_live(&self, lease: LeaseId) -> Pending<'_, Option<i64>> {
        ready(Ok(self.ttl(lease))).boxed()
    }

    fn status(&self) -> NodeStatus {
        NodeStatus { leader: self.has_leader().then_some(1), ..NodeStatus::default() }
    }

    fn members(&self) -> Vec<Member> {
        vec![Member { id: 1, client_url: Some("http://node:2379".into()), ..Member::default() }]
    }

    fn alarms(&self) -> Vec<Alarm> {
        Vec::new()
    }

    fn snapshot(&self) -> Pending<'_, BoxStream<'static, Result<Bytes, Error>>> {
        let pieces: Vec<_> =
            vec![7; BACKUP_BYTES].chunks(1 << 20).map(Bytes::copy_from_slice).map(Ok).collect();
        ready(Ok(stream::iter(pieces).boxed())).boxed()
    }

    fn move_leader(&self, _: u64) -> Pending<'_, ()> {
        ready(Ok(())).boxed()
    }

    fn authenticate(&self, _: String, _: String) -> Pending<'_, String> {
        ready(Err(Error::AuthNotEnabled)).boxed()
    }

    fn hash_password(&self, _: String) -> Pending<'_, PasswordHash> {
        ready(Ok(PasswordHash { iterations: 1, salt: [0; 16], hash: [0; 32] })).boxed()
    }
}

pub(crate) struct Anonymous;

impl Peer for Anonymous {
    fn caller(&self, _: Option<&str>) -> Result<Caller, Error> {
        Ok(Caller::default())
    }

    fn finished(&self, _: &Finished<'_>) {}
}
