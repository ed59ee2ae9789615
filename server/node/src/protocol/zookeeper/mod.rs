//! ZooKeeper's wire protocol: existing clients only need to change an address.
//!
//! Steps 3 and 11 in the path of a write, for ZooKeeper's clients. They share sessions, znodes and
//! watches with native clients: each sees what the other creates. One task serves a connection,
//! reads many requests at once and writes many replies at once; a read is answered from the
//! published view without leaving the task.
//!
//! | file | what it does |
//! |---|---|
//! | `mod.rs` | accepts connections, bounded per address |
//! | `connection.rs` | opens the session; then requests in, replies and notifications out, in ZooKeeper's order |
//! | `reads.rs` | answers reads, and registers their watches |
//! | `codes.rs` | requests to writes, replies and codes to ZooKeeper's |
//! | `words.rs` | four-letter words |
//! | `commands.rs` | the AdminServer's commands |
//! | `monitor.rs` | the values that both of them return |
//!
//! It guarantees, like ZooKeeper: replies leave in the order of the requests; a notification leaves
//! before any reply that shows the reported change; a read sees the session's earlier writes.
//! docs/zookeeper.md says what differs and why. Not here: every decision about the state
//! (core/tree); TLS, which `server/common/src/listener.rs` has removed.

mod codes;
pub mod commands;
mod connection;
mod monitor;
mod reads;
pub mod words;

use std::{collections::HashMap, io, pin::pin, sync::Arc, time::Duration};

use futures::StreamExt;
use parking_lot::Mutex;
use quorate_common::{
    auth::{self, Caller},
    error::RequestError,
};
use quorate_model::{Identity, Zxid};
use quorate_seam::Stream;
use serde::{Deserialize, Serialize};
use tokio::{sync::oneshot, task::JoinSet};

use crate::protocol::AdapterServices;

/// The name of this module in the log and in `log.level`.
const LOG_TARGET: &str = "quorate_server::protocol::zookeeper";

/// Limits and options of the ZooKeeper listener.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Settings {
    /// Longest frame, in bytes (`jute.maxbuffer`).
    pub max_buffer_bytes: usize,
    /// Maximum number of connections from one address; 0 is no limit (`maxClientCnxns`).
    pub max_client_cnxns: usize,
    /// Shortest session timeout, in ms.
    pub min_session_timeout_ms: u32,
    /// Longest session timeout, in ms.
    pub max_session_timeout_ms: u32,
    /// Four-letter words that are answered; `*` is all of them (`4lw.commands.whitelist`).
    pub words: Vec<String>,
    /// Whether clients may change the members (`reconfigEnabled`).
    pub reconfig_enabled: bool,
}

/// A client's `reconfig` request, unparsed, and the client's identities; it is sent to the leader.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Reconfig {
    /// `server.N=...`, separated by commas: servers that are added, or get another role.
    pub joining: Option<String>,
    /// Numbers, separated by commas: servers that are removed.
    pub leaving: Option<String>,
    /// `server.N=...`, separated by commas or lines: all members of the new configuration; the
    /// other two fields are then ignored.
    pub members: Option<String>,
    /// The expected version of the configuration; -1: any.
    pub version: i64,
    /// The authenticated identities.
    pub identities: Vec<Identity>,
}

/// Carries out a `reconfig`; implemented in `cluster/`.
pub trait Reconfigure: Send + Sync {
    /// Starts it. The receiver gets the zxid from which on this node shows the result. It continues
    /// even if the receiver is dropped.
    fn begin(&self, request: Reconfig) -> oneshot::Receiver<Result<Zxid, RequestError>>;
}

/// Facts about the node that the adapter can't know itself, for monitoring tools.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct About {
    /// Address of the ZooKeeper port, `host:port`.
    pub address: String,
    /// The data directory.
    pub data: String,
}

impl Default for Settings {
    /// ZooKeeper's defaults.
    fn default() -> Self {
        Self {
            max_buffer_bytes: quorate_jute::codes::MAX_BUFFER_DEFAULT,
            max_client_cnxns: 60,
            min_session_timeout_ms: 4_000,
            max_session_timeout_ms: 40_000,
            words: words::WORDS_DEFAULT.split(',').map(str::to_owned).collect(),
            reconfig_enabled: false,
        }
    }
}

/// The ZooKeeper adapter of one node.
pub struct ZooKeeperService {
    services: AdapterServices,
    settings: Settings,
    about: About,
    reconfigure: Box<dyn Reconfigure>,
    traffic: monitor::Traffic,
}

impl ZooKeeperService {
    /// Creates an adapter for a node's services.
    pub fn new(
        services: AdapterServices,
        settings: Settings,
        about: About,
        reconfigure: Box<dyn Reconfigure>,
    ) -> Self {
        Self { services, settings, about, reconfigure, traffic: monitor::Traffic::default() }
    }
}

type Sources = Arc<Mutex<HashMap<String, usize>>>;

/// Counts a connection for its address until it is dropped.
struct SourceSlot {
    source: String,
    sources: Sources,
}

impl SourceSlot {
    fn admit(sources: &Sources, source: String, limit: usize) -> Option<Self> {
        let mut counts = sources.lock();
        let count = counts.entry(source.clone()).or_default();
        if limit > 0 && *count >= limit {
            return None;
        }
        *count += 1;
        drop(counts);
        Some(Self { source, sources: sources.clone() })
    }
}

impl Drop for SourceSlot {
    fn drop(&mut self) {
        let mut counts = self.sources.lock();
        if let Some(count) = counts.get_mut(&self.source) {
            *count -= 1;
            if *count == 0 {
                counts.remove(&self.source);
            }
        }
    }
}

/// Accepts connections until the task is stopped, which closes them all. `service` is called for
/// each; while it returns `None` (the node belongs to no cluster yet), a connection is closed at
/// once, as by a ZooKeeper server that does not serve.
pub async fn serve(
    accepted: impl futures::Stream<Item = io::Result<(Caller, Stream)>>,
    limit: usize,
    service: impl Fn() -> Option<Arc<ZooKeeperService>>,
) {
    let mut accepted = pin!(accepted);
    let sources = Sources::default();
    let mut tasks = JoinSet::new();

    loop {
        let next = tokio::select! { biased;
            next = accepted.next() => next,
            Some(_) = tasks.join_next() => continue,
        };

        match next {
            None => return,
            Some(Ok((caller, io))) => {
                let Some(service) = service() else { continue };
                match SourceSlot::admit(&sources, auth::of_address(&caller.address).id, limit) {
                    Some(place) => {
                        tasks.spawn(async move {
                            connection::run(&service, io, caller).await;
                            drop(place);
                        });
                    }
                    None => {
                        let peer = caller.address;
                        tracing::warn!(
                            target: LOG_TARGET,
                            peer,
                            limit,
                            "too many connections from one address: closed"
                        );
                    }
                }
            }
            Some(Err(error)) => {
                // Usually there are no free file descriptors: open connections continue; try again
                // shortly.
                tracing::warn!(target: LOG_TARGET, %error, "a connection could not be accepted");
                tokio::time::sleep(Duration::from_millis(50)).await;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_has_so_many_places_and_gets_them_back() {
        let sources = Sources::default();
        let admit = |source: &str, limit| SourceSlot::admit(&sources, source.into(), limit);
        let places: Vec<_> = (0..2).map(|_| admit("a", 2).expect("a place")).collect();
        assert!(admit("a", 2).is_none());
        assert!(admit("b", 2).is_some(), "another address has its own");
        assert!(admit("a", 0).is_some(), "0 is no limit");
        drop(places);
        assert!(admit("a", 1).is_some());
        assert!(sources.lock().is_empty());
    }
}
