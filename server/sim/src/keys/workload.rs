//! The clients of keys: writers and readers, holders of leases, and watchers.
//!
//! Each write has a value of its own, so the history shows where it went. After an error a client
//! connects to a random node. Not here: the checks (`checks.rs`).

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use parking_lot::Mutex;
use prost::{Message, Name};
use quorate_etcd_proto::etcdserverpb::{self as pb, watch_request::RequestUnion};
use quorate_seam::sim::SimRandom;
use tokio::time::{Instant, sleep, timeout};

use super::{
    checks::{Action, Observations, Operation, Watched},
    client::Connection,
};
use crate::workload::World;

/// The number of keys that the writers share.
const SHARED_KEYS: u64 = 4;

/// After this time the outcome of a call counts as unknown.
const CALL_DEADLINE: Duration = Duration::from_secs(4);

/// The TTL of all leases, in seconds: the shortest one.
const TTL_S: i64 = 2;

/// The part of the TTL that a holder relies on. A node's clock may run 5 % fast.
const RELIED_ON: Duration = Duration::from_millis(TTL_S as u64 * 940);

/// The first key and the end of the range of all keys.
const ALL: Bytes = Bytes::from_static(&[0]);

/// One client, on a host of its own.
pub(super) struct Client {
    world: Arc<World>,
    seen: Arc<Mutex<Observations>>,
    number: usize,
    random: SimRandom,
    connection: Option<Connection>,
}

impl Client {
    pub(super) fn new(world: &Arc<World>, seen: &Arc<Mutex<Observations>>, number: usize) -> Self {
        let random = SimRandom::new(world.seed ^ (number as u64 + 1) << 44);
        Client { world: world.clone(), seen: seen.clone(), number, random, connection: None }
    }

    async fn connect(&mut self) -> Option<Connection> {
        let cluster = &self.world.cluster;
        let at = self.random.below(cluster.len() as u64) as usize;
        let host = format!("c{}", self.number);
        timeout(CALL_DEADLINE, Connection::open(cluster, &host, at)).await.ok()?
    }

    async fn pause(&mut self, below_ms: u64) {
        sleep(Duration::from_millis(1 + self.random.below(below_ms))).await;
    }

    async fn call<A: Message + Default>(&mut self, method: &str, request: &impl Name) -> Option<A> {
        let mut connection = match self.connection.take().filter(|_| self.random.below(10) > 0) {
            Some(connection) => connection,
            None => self.connect().await?,
        };
        let answer = timeout(CALL_DEADLINE, connection.call(method, request)).await.ok()??;
        self.connection = Some(connection);
        Some(answer)
    }

    /// Writes a key. Returns whether the write was acknowledged.
    pub(super) async fn put(&mut self, key: Bytes, value: Bytes, lease: i64) -> bool {
        let begun = Instant::now();
        let request = pb::PutRequest { key, value: value.clone(), lease, ..Default::default() };
        let answer: Option<pb::PutResponse> = self.call("KV/Put", &request).await;
        let header = answer.and_then(|answer| answer.header);
        self.record(begun, header, Action::Put(value));
        header.is_some()
    }

    async fn read(&mut self) {
        let begun = Instant::now();
        let request = pb::RangeRequest { key: ALL, range_end: ALL, ..Default::default() };
        if let Some(answer) = self.call::<pb::RangeResponse>("KV/Range", &request).await {
            self.record(begun, answer.header, Action::Read(answer.kvs));
        }
    }

    fn record(&self, begun: Instant, header: Option<pb::ResponseHeader>, action: Action) {
        if let Some(pb::ResponseHeader { revision, .. }) = header {
            let operation = Operation { begun, ended: Instant::now(), revision, action };
            self.seen.lock().operations.push(operation);
        }
    }

    /// Writes and reads until the world stops.
    pub(super) async fn work(mut self) {
        let mut count = 0;
        while !self.world.stopping() {
            count += 1;
            if self.random.below(3) == 0 {
                self.read().await;
            } else {
                let key = format!("k{}", self.random.below(SHARED_KEYS));
                self.put(key.into(), format!("{}-{count}", self.number).into(), 0).await;
            }
            self.pause(150).await;
        }
    }

    /// Grants leases with one key each, renews each for a while, and then lets it expire.
    pub(super) async fn hold_leases(mut self) {
        let mut id = (self.number as i64) << 32;
        while !self.world.stopping() {
            id += 1;
            self.pause(200).await;

            let key = Bytes::from(format!("lease-{id:x}"));
            let sent = Instant::now();
            let grant = pb::LeaseGrantRequest { id, ttl: TTL_S };
            if self.call::<pb::LeaseGrantResponse>("Lease/LeaseGrant", &grant).await.is_none() {
                continue;
            }
            self.seen.lock().deadlines.insert(key.clone(), sent + RELIED_ON);
            self.put(key.clone(), key.clone(), id).await;

            for _ in 0..self.random.below(8) {
                // Some renewals arrive just when the leader decides that the lease has expired.
                self.pause(2_200).await;
                let sent = Instant::now();
                let renewal = pb::LeaseKeepAliveRequest { id };
                match self.call("Lease/LeaseKeepAlive", &renewal).await {
                    Some(pb::LeaseKeepAliveResponse { ttl: 0, .. }) => break,
                    Some(_) => self.seen.lock().deadlines.insert(key.clone(), sent + RELIED_ON),
                    None => None,
                };
            }
        }
    }

    /// Watches all keys until it is aborted. It changes the node often, and resumes as etcd's Go
    /// client does: after the last event or notification.
    pub(super) async fn watch(mut self) {
        let mut next = 1;
        loop {
            let stay = Duration::from_millis(100 + self.random.below(3_000));
            let _ = timeout(stay, self.watch_one_node(&mut next)).await;
            self.pause(300).await;
        }
    }

    async fn watch_one_node(&mut self, next: &mut i64) -> Option<()> {
        let request = |union| pb::WatchRequest { request_union: Some(union) };
        let create = request(RequestUnion::CreateRequest(pb::WatchCreateRequest {
            key: ALL,
            range_end: ALL,
            start_revision: *next,
            ..Default::default()
        }));
        let progress = request(RequestUnion::ProgressRequest(pb::WatchProgressRequest {}));

        let mut connection = self.connect().await?;
        let mut stream = connection.begin("Watch/Watch", &create).await?;
        loop {
            let response: pb::WatchResponse = stream.next().await?;
            if response.created || self.random.below(4) == 0 {
                stream.send(&progress);
            }

            let mut seen = self.seen.lock();
            let watched = seen.watches.entry(self.number).or_default();
            if response.watch_id == -1 {
                let revision = response.header?.revision;
                *next = revision + 1;
                watched.push(Watched::Progress(revision));
            }
            for version in response.events.into_iter().filter_map(|event| event.kv) {
                *next = version.mod_revision + 1;
                watched.push(Watched::Event(version, Instant::now()));
            }
        }
    }
}
