//! etcd's v3 API: its gRPC services and its JSON gateway, on top of the trait [`Backend`].
//!
//! Guarantees: a list or a watch needs bounded memory however slowly its client reads, and work of
//! any size lets other tasks of the thread run. Not here: what a request does to the keys
//! (`quorate-keys`), replication, listeners and TLS (the node).

mod auth;
mod authority;
mod backend;
mod body;
mod call;
mod connection;
mod health;
mod hub;
mod kv;
mod lease;
mod locks;
mod maintenance;
#[cfg(feature = "mutants")]
pub mod mutants;
mod requests;
mod routes;
mod watch;

use std::{sync::Arc, time::Duration};

use tokio_util::{sync::CancellationToken, task::TaskTracker};

pub use backend::{
    Alarm, AlarmKind, Backend, Finished, Identity, Member, NodeStatus, Peer, Pending,
};
pub use body::Body;
pub use hub::WatchCounts;
pub use routes::is_grpc_path;

/// The version of etcd whose API is served. Clients choose their features by it.
pub const ETCD_VERSION: &str = "3.7.0";

/// The settings of a [`Service`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Options {
    /// The limit of a write's request in protobuf, in bytes.
    pub request_bytes: usize,
    /// How often idle watches with `progress_notify` get a notification.
    pub progress_interval: Duration,
}

impl Default for Options {
    fn default() -> Self {
        Options { request_bytes: 1_536 << 10, progress_interval: Duration::from_secs(5) }
    }
}

/// All services of one node. Its clones share their watches, and it runs no task while it is idle.
#[derive(Clone)]
pub struct Service {
    shared: Arc<Shared>,
}

struct Shared {
    backend: Arc<dyn Backend>,
    options: Options,
    closing: CancellationToken,
    /// Fires in [`Service::drain`], and with `closing`.
    draining: CancellationToken,
    connections: TaskTracker,
    hub: Arc<hub::Hub>,
}

impl Service {
    /// Returns the services. When `closing` fires, open calls end with `server stopped`.
    pub fn new(backend: Arc<dyn Backend>, options: Options, closing: CancellationToken) -> Service {
        let hub = hub::Hub::new(backend.clone());
        let draining = closing.child_token();
        let connections = TaskTracker::new();
        let shared = Shared { backend, options, closing, draining, connections, hub };
        Service { shared: Arc::new(shared) }
    }

    /// Sends the clients to other nodes, and waits until their connections have ended. Open writes
    /// and reads are answered. Streams and waits for a lock end with `server stopped`.
    ///
    /// The caller limits the wait, which a client that reads nothing would prolong.
    pub async fn drain(&self) {
        self.shared.draining.cancel();
        self.shared.connections.close();
        self.shared.connections.wait().await;
    }

    /// Returns the number of watches, for the metrics.
    pub fn watches(&self) -> WatchCounts {
        self.shared.hub.counts()
    }
}
