//! The node's part of etcd's API: it connects the services of server/etcd with consensus.
//!
//! | to | read |
//! |---|---|
//! | follow a write | `writer.rs`, then `delivery.rs` for its result |
//! | follow a keep-alive or an expiry | `leases.rs`, `deadlines.rs` |
//! | know when the leader compacts | `compaction.rs` |
//! | see what the services may ask | `backend.rs` |
//! | see how requests arrive | `port.rs` |
//!
//! Not here: the protocol (server/etcd), and what commands do (core/keys, core/tree).

mod auth;
mod backend;
mod barrier;
mod compaction;
mod deadlines;
mod delivery;
mod health;
mod leases;
mod members;
mod port;
mod writer;

use std::{
    sync::{Arc, Weak},
    time::Duration,
};

use futures::{FutureExt, future::BoxFuture};
use quorate_etcd::{Backend, Options, Service};
use quorate_raft as raft;
use quorate_tree::{
    Body,
    keys::{KEY_SPACE, KeyCommand},
};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

pub(crate) use delivery::{Results, with_keys};
pub use port::answer;
pub(crate) use port::{Mount, serve};

use crate::{
    node::NodeContext,
    replication::{
        propose::{Proposer, Stamper},
        read::Reader,
    },
};
use backend::NodeBackend;

/// The name of this module in the log and in `log.level`.
const LOG_TARGET: &str = "quorate_server::keys";

/// Maximum time that a request waits for the cluster; the same as in etcd.
const REQUEST_DEADLINE: Duration = Duration::from_secs(7);

/// The node's interfaces to consensus.
#[derive(Clone)]
pub(crate) struct Consensus {
    handle: raft::Handle,
    reader: Reader,
    proposer: Proposer,
    stamper: Arc<Stamper>,
}

impl Consensus {
    pub(crate) fn new(
        handle: &raft::Handle,
        reader: &Reader,
        proposer: &Proposer,
        stamper: &Arc<Stamper>,
    ) -> Self {
        Self {
            handle: handle.clone(),
            reader: reader.clone(),
            proposer: proposer.clone(),
            stamper: stamper.clone(),
        }
    }
}

/// etcd's API of a node that belongs to a cluster.
pub struct KeyService {
    service: Service,
    backend: Arc<NodeBackend>,
}

impl KeyService {
    /// Returns the service, and the tasks that must run while the node is active.
    pub(crate) fn new(
        context: &Arc<NodeContext>,
        consensus: Consensus,
        results: Results,
        closing: CancellationToken,
    ) -> (Self, Vec<BoxFuture<'static, ()>>) {
        let options = context.options();
        let random = context.seams().random.clone();
        let writer = writer::Writer::new(&consensus, random, results.incarnation.clone(), options);
        let (barrier, barrier_requests) = barrier::Barrier::new();
        let (leases, lease_requests) = leases::Leases::new(&consensus, results.deadlines.clone());

        let backend = Arc::new(NodeBackend {
            context: Arc::downgrade(context),
            consensus: consensus.clone(),
            settings: options.etcd.clone(),
            published: watch::Sender::new(()),
            writer,
            barrier,
            leases,
            members: members::Directory::new(context),
            calls: health::Calls::default(),
            compaction: compaction::Progress::default(),
        });

        let own = || backend.clone();
        let tasks = vec![
            delivery::run(own(), results).boxed(),
            writer::run(own()).boxed(),
            barrier::run(consensus.reader, barrier_requests).boxed(),
            leases::relay(own(), lease_requests).boxed(),
            leases::expire(own()).boxed(),
            compaction::run(own()).boxed(),
            members::run(own(), !options.listen_etcd.is_empty()).boxed(),
        ];

        let limits = Options {
            request_bytes: options.etcd.request_bytes,
            progress_interval: Duration::from_millis(options.etcd.progress_interval),
        };
        (Self { service: Service::new(own(), limits, closing), backend }, tasks)
    }

    /// Answers the open calls of the etcd port, and sends its clients to other nodes.
    pub(crate) async fn drain(&self) {
        self.service.drain().await;
    }

    /// Returns the keys without a protocol. The caller checks limits and the permissions of reads.
    pub fn backend(&self) -> Arc<dyn Backend> {
        self.backend.clone()
    }
}

fn body(command: KeyCommand) -> Body {
    Body::Keys { space: KEY_SPACE, command }
}

fn upgrade(context: &Weak<NodeContext>) -> Result<Arc<NodeContext>, quorate_keys::Error> {
    context.upgrade().ok_or(quorate_keys::Error::Stopped)
}
