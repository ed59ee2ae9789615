//! The clients of keys: writers and readers, holders of leases, compactors and watchers.
//!
//! Each write has a value of its own, so the history shows where it went. After an error a client
//! connects to a random node. Not here: the checks (`checks`).

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use bytes::Bytes;
use parking_lot::Mutex;
use prost::{Message, Name};
use quorate_etcd_proto::etcdserverpb::{
    self as pb,
    request_op::Request::{self, RequestDeleteRange, RequestPut, RequestRange},
    response_op::Response::{ResponsePut, ResponseRange},
};
use quorate_keys::{Error, KeyRange};
use quorate_seam::sim::SimRandom;
use tokio::time::{Instant, sleep, timeout};

use super::{
    client::{Connection, Failure},
    history::is_deletion,
    model::inner_header,
    observations::{Exchange, Lease, Observations, Watched, Watcher},
    requests::{self, compare_and_swap, delete, put, range, txn},
};
use crate::workload::World;

/// The number of keys that the writers share. They are `k0`, `k1` and so on.
const SHARED_KEYS: u64 = 4;

/// The prefix of the keys that have a lease.
pub(super) const LEASED: &str = "lease-";

/// After this time the outcome of a call counts as unknown.
const CALL_DEADLINE: Duration = Duration::from_secs(4);

/// The TTL of all leases, in seconds: the shortest one.
const TTL_S: i64 = 2;

/// The part of the TTL that a holder relies on. A node's clock may run 5 % fast.
const RELIED_ON: Duration = Duration::from_millis(TTL_S as u64 * 940);

/// The refusals that the requests can cause. A new cluster lacks the feature level of keys.
const EXPECTED: [Error; 4] =
    [Error::Compacted, Error::FutureRevision, Error::LeaseNotFound, Error::NotCapable];

/// One client, on a host of its own.
pub(super) struct Client {
    world: Arc<World>,
    seen: Arc<Mutex<Observations>>,
    number: usize,
    random: SimRandom,
    connection: Option<Connection>,
    /// The number of values that it has made.
    values: u64,
}

impl Client {
    pub(super) fn new(world: &Arc<World>, seen: &Arc<Mutex<Observations>>, number: usize) -> Self {
        let random = SimRandom::new(world.seed ^ (number as u64 + 1) << 44);
        let world = world.clone();
        Client { world, seen: seen.clone(), number, random, connection: None, values: 0 }
    }

    async fn connect(&mut self) -> Result<Connection, Failure> {
        let cluster = &self.world.cluster;
        let at = self.random.below(cluster.len() as u64) as usize;
        let host = format!("c{}", self.number);
        let opened = timeout(CALL_DEADLINE, Connection::open(cluster, &host, at)).await;
        opened.ok().flatten().ok_or(Failure::Unknown)
    }

    async fn pause(&mut self, below_ms: u64) {
        sleep(Duration::from_millis(1 + self.random.below(below_ms))).await;
    }

    async fn call<A>(&mut self, method: &str, request: &impl Name) -> Result<A, Failure>
    where
        A: Message + Default,
    {
        let mut connection = match self.connection.take().filter(|_| self.random.below(10) > 0) {
            Some(connection) => connection,
            None => self.connect().await?,
        };
        let result = timeout(CALL_DEADLINE, connection.call(method, request)).await;
        let result = result.unwrap_or(Err(Failure::Unknown));

        match &result {
            Ok(_) => self.connection = Some(connection),
            Err(Failure::Unknown) => {}
            Err(refusal) if EXPECTED.into_iter().any(|error| refusal.is(error)) => {}
            Err(refusal) => self.seen.lock().unexpected.push(format!("{method}: {refusal:?}")),
        }
        result
    }

    /// Sends and records a transaction. A Put or a Range alone is sent with its own method.
    async fn send(&mut self, request: pb::TxnRequest) -> Result<pb::TxnResponse, Failure> {
        let begun = Instant::now();
        let as_txn = |header, response| pb::TxnResponse {
            header,
            succeeded: true,
            responses: vec![pb::ResponseOp { response: Some(response) }],
        };
        let inner = |header: Option<pb::ResponseHeader>| inner_header(header?.revision);

        let is_alone = request.compare.is_empty() && request.success.len() == 1;
        let result = match request.success[0].request.as_ref().filter(|_| is_alone) {
            Some(RequestPut(put)) => self.call("KV/Put", put).await.map(|put: pb::PutResponse| {
                let header = inner(put.header);
                as_txn(put.header, ResponsePut(pb::PutResponse { header, ..put }))
            }),
            Some(RequestRange(read)) => {
                self.call("KV/Range", read).await.map(|read: pb::RangeResponse| {
                    let header = inner(read.header);
                    as_txn(read.header, ResponseRange(pb::RangeResponse { header, ..read }))
                })
            }
            _ => self.call("KV/Txn", &request).await,
        };

        let call = Exchange { begun, ended: Instant::now(), request, result: result.clone() };
        self.seen.lock().operations.push(call);
        result
    }

    /// Returns a write of a value that no other write has.
    fn new_value(&mut self, key: impl Into<Bytes>, lease: i64) -> Request {
        self.values += 1;
        RequestPut(put(key, format!("{}-{}", self.number, self.values), lease))
    }

    /// Writes a key until that is acknowledged.
    pub(super) async fn write_once(&mut self) {
        loop {
            let request = txn([self.new_value("last", 0)]);
            if self.send(request).await.is_ok() {
                return;
            }
            self.pause(200).await;
        }
    }

    /// Writes and reads until the world stops.
    pub(super) async fn work(mut self) {
        let mut known = BTreeMap::new();
        while !self.world.stopping() {
            let request = self.choose_request(&known);
            let responses = self.send(request).await.into_iter().flat_map(|txn| txn.responses);
            for response in responses.filter_map(|operation| operation.response) {
                if let ResponseRange(read) = response {
                    known.extend(read.kvs.into_iter().map(|found| (found.key, found.mod_revision)));
                }
            }
            self.pause(200).await;
        }
    }

    /// `known` has the revision of each key as this client has last read it.
    fn choose_request(&mut self, known: &BTreeMap<Bytes, i64>) -> pb::TxnRequest {
        let first = self.random.below(SHARED_KEYS);
        let [key, second, third] =
            [0, 1, 2].map(|step| Bytes::from(format!("k{}", (first + step) % SHARED_KEYS)));
        let read_all = |revision| RequestRange(range(KeyRange::all(), revision));
        let remove = |key: &Bytes| RequestDeleteRange(delete(KeyRange::single(key.clone())));

        // Half of the conditions are as fresh as those of a client with a watch.
        let expected = if self.random.below(2) == 0 {
            let history = &self.seen.lock().history;
            let current = history.get(history.newest()).and_then(|now| now.contents.get(&key));
            current.map_or(0, |version| version.mod_revision)
        } else {
            known.get(&key).copied().unwrap_or(0)
        };

        match self.random.below(20) {
            0..=4 => txn([self.new_value(key, 0)]),
            5..=8 => txn([read_all(0)]),
            9..=11 => compare_and_swap(key.clone(), expected, self.new_value(key, 0)),
            12..=13 => compare_and_swap(key.clone(), expected, remove(&key)),
            14..=15 => txn([
                self.new_value(key, 0),
                remove(&second),
                read_all(0),
                self.new_value(third, 0),
            ]),
            16 => txn([RequestDeleteRange(delete(KeyRange::prefix(b"k")))]),
            17 => txn([read_all(self.choose_revision()), read_all(0)]),
            _ => txn([self.new_value(key, 0), read_all(self.choose_revision())]),
        }
    }

    /// Returns a revision near the boundary, near the present, or between them.
    fn choose_revision(&mut self) -> i64 {
        let seen = self.seen.lock();
        let boundary = seen.certain_boundary(Instant::now());
        let newest = seen.history.newest();
        let centre = match self.random.below(4) {
            0 | 1 => boundary,
            2 => newest,
            _ => (boundary + newest) / 2,
        };
        (centre + self.random.below(5) as i64 - 2).max(1)
    }

    /// Compacts until the world stops, and never beyond what the history has copied.
    pub(super) async fn compact(mut self) {
        while !self.world.stopping() {
            self.pause(2_000).await;
            let revision = self.choose_boundary();
            let request = pb::CompactionRequest { revision, physical: self.random.below(2) == 0 };

            let begun = Instant::now();
            let answer = self.call::<pb::CompactionResponse>("KV/Compact", &request).await;
            let result = answer.map(|answer| answer.header.unwrap_or_default().revision);
            let call = Exchange { begun, ended: Instant::now(), request: revision, result };
            self.seen.lock().compactions.push(call);
        }
    }

    fn choose_boundary(&mut self) -> i64 {
        let history = &self.seen.lock().history;
        let mut deleting = history.iter().filter(|(_, it)| it.changes.iter().any(is_deletion));
        match self.random.below(4) {
            0 => history.newest(),
            1 => deleting.next_back().map_or(1, |(number, _)| number),
            _ => (history.newest() - self.random.below(60) as i64).max(1),
        }
    }

    /// Grants leases with two keys each, renews each for a while, and then lets it expire.
    pub(super) async fn hold_leases(mut self) {
        let mut id = (self.number as i64) << 32;
        while !self.world.stopping() {
            id += 1;
            self.pause(200).await;

            let deadline = Instant::now() + RELIED_ON;
            let grant = pb::LeaseGrantRequest { id, ttl: TTL_S };
            if self.call::<pb::LeaseGrantResponse>("Lease/LeaseGrant", &grant).await.is_ok() {
                let lease = self.hold(id, deadline).await;
                self.seen.lock().leases.insert(id, lease);
            }
        }
    }

    async fn hold(&mut self, id: i64, mut deadline: Instant) -> Lease {
        let keys = ["b", "a"].map(|name| self.new_value(format!("{LEASED}{id:x}-{name}"), id));
        if self.send(txn(keys)).await.is_err_and(|failure| failure.is(Error::LeaseNotFound)) {
            return Lease { deadline, denied: Some(Instant::now()) };
        }

        for _ in 0..self.random.below(8) {
            // Some renewals arrive just when the leader decides that the lease has expired.
            self.pause(2_600).await;
            let sent = Instant::now();
            match self.call("Lease/LeaseKeepAlive", &pb::LeaseKeepAliveRequest { id }).await {
                Ok(pb::LeaseKeepAliveResponse { ttl: 0, .. }) => {
                    return Lease { deadline, denied: Some(Instant::now()) };
                }
                Ok(_) => deadline = sent + RELIED_ON,
                Err(_) => {}
            }
            if self.world.stopping() {
                break;
            }
        }
        Lease { deadline, denied: None }
    }

    /// Watches a range until it is aborted. It changes the node often, and resumes as etcd's Go
    /// client does: after the last event or notification. After a cancellation it resumes at the
    /// boundary.
    pub(super) async fn watch(mut self, range: KeyRange) {
        let watcher = Watcher { range: range.clone(), received: Vec::new() };
        self.seen.lock().watchers.insert(self.number, watcher);
        loop {
            let stay = Duration::from_millis(100 + self.random.below(3_000));
            if let Ok(Err(Failure::Refused(text))) = timeout(stay, self.watch_node(&range)).await {
                self.seen.lock().unexpected.push(format!("Watch: {text}"));
            }
            self.pause(600).await;
        }
    }

    async fn watch_node(&mut self, range: &KeyRange) -> Result<(), Failure> {
        let next = self.seen.lock().watchers[&self.number].next_revision();
        let mut connection = self.connect().await?;
        let mut stream =
            connection.begin("Watch/Watch", &requests::watch(range.clone(), next)).await?;

        loop {
            let response: pb::WatchResponse = stream.next().await?;
            if response.created || self.random.below(4) == 0 {
                stream.send(&requests::progress());
            }

            let message = match response {
                _ if response.compact_revision > 0 => Watched::Compacted(response.compact_revision),
                _ if response.canceled => return Err(Failure::Refused(response.cancel_reason)),
                _ if !response.events.is_empty() => Watched::Events(response.events),
                _ if response.created => continue,
                _ => Watched::Progress(response.header.unwrap_or_default().revision),
            };
            if let Some(watcher) = self.seen.lock().watchers.get_mut(&self.number) {
                watcher.received.push((Instant::now(), message));
            }
            if response.canceled {
                return Ok(());
            }
        }
    }
}
