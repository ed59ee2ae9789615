//! [`Log`]: the entries of a cluster for `recipe shadow`, from whichever node can send them.
//!
//! A node that hangs, or is cut off from the others, closes no connection. So while no entries
//! arrive, the other nodes are asked whether they have any. Not here: applying the entries.

use std::{sync::Arc, time::Duration};

use quorate_cli::{
    Globals, admin, connect, context,
    exit::{Exit, Failure, Outcome},
};
use quorate_client::{
    hosts::Target,
    tls,
    transport::{Connect, Tcp},
};
use quorate_proto::v1;
use tonic::{Code, Status, Streaming};

/// The pause between two attempts to reach a node.
const RETRY_PAUSE: Duration = Duration::from_millis(500);

/// How long a node may send nothing before the others are asked.
const SILENCE: Duration = Duration::from_secs(2);

/// Maximum size of a batch of entries, in bytes. It is above the size of the largest entry.
const BATCH_MAX_BYTES: usize = 16 << 20;

/// An open log.
pub(super) struct Log<'a> {
    nodes: Nodes<'a>,
    /// The position in the endpoints of the node that sends the batches.
    node: usize,
    batches: Streaming<v1::LogBatch>,
    next_index: u64,
}

impl<'a> Log<'a> {
    /// Opens the log of a cluster at an entry.
    ///
    /// Errors: no node can be reached, or each one refuses.
    pub(super) async fn open(globals: &'a Globals, cluster: u128, first: u64) -> Outcome<Self> {
        let Target { hosts, tls, .. } = context::target(globals)?;
        let connector = tls::connector(tls, Arc::new(Tcp))?;
        let credentials = connect::credentials(globals)?;
        let nodes = Nodes { globals, hosts, connector, credentials, cluster };

        let (node, batches) = nodes.follow_any(0, first).await?;
        Ok(Self { nodes, node, batches, next_index: first })
    }

    /// Waits for the next entries. While no node can be reached, it keeps trying.
    ///
    /// Errors: the entries are purged, or each node that can be reached refuses.
    pub(super) async fn next_batch(&mut self) -> Outcome<v1::LogBatch> {
        let output = self.nodes.globals.output();
        loop {
            let received = tokio::select! {
                received = self.batches.message() => received.map_err(refused),
                found = self.nodes.follow_one_ahead(self.node, self.next_index) => {
                    output.remark(&format!("{} sends no entries", self.nodes.hosts[self.node]));
                    self.continue_with(found);
                    continue;
                }
            };

            match received {
                Ok(Some(batch)) => {
                    self.next_index += batch.entries.len() as u64;
                    return Ok(batch);
                }
                Err(failure) if failure.exit != Exit::Unreachable => return Err(failure),
                Ok(None) | Err(_) => {
                    output.remark("the connection is lost; trying all nodes");
                    self.reconnect().await?;
                }
            }
        }
    }

    async fn reconnect(&mut self) -> Outcome {
        loop {
            tokio::time::sleep(RETRY_PAUSE).await;
            match self.nodes.follow_any(self.node + 1, self.next_index).await {
                Err(failure) if failure.exit == Exit::Unreachable => {}
                followed => return followed.map(|found| self.continue_with(found)),
            }
        }
    }

    fn continue_with(&mut self, (node, batches): Followed) {
        self.node = node;
        self.batches = batches;
        self.nodes.globals.output().remark(&format!("continuing with {}", self.nodes.hosts[node]));
    }
}

/// The position of a node in the endpoints, and its entries.
type Followed = (usize, Streaming<v1::LogBatch>);

/// The endpoints, and what is needed to connect to them.
struct Nodes<'a> {
    globals: &'a Globals,
    hosts: Vec<String>,
    connector: Arc<dyn Connect>,
    credentials: Vec<(String, String)>,
    cluster: u128,
}

impl Nodes<'_> {
    async fn connect(&self, node: usize) -> Outcome<admin::Admin> {
        let timeout = self.globals.timeout();
        admin::connect_as(&self.connector, &self.hosts[node], &self.credentials, timeout).await
    }

    async fn follow(&self, node: usize, first_index: u64) -> Outcome<Followed> {
        let mut admin = self.connect(node).await?.max_decoding_message_size(BATCH_MAX_BYTES);
        let cluster = self.cluster.to_be_bytes().to_vec().into();
        let request = v1::FollowLogRequest { cluster, first_index };
        Ok((node, admin.follow_log(request).await.map_err(refused)?.into_inner()))
    }

    /// Follows the first node that accepts, beginning at the position `start`. The error is a
    /// node's refusal, if there was one.
    async fn follow_any(&self, start: usize, first_index: u64) -> Outcome<Followed> {
        let mut failures = Vec::new();
        for offset in 0..self.hosts.len() {
            match self.follow((start + offset) % self.hosts.len(), first_index).await {
                Ok(followed) => return Ok(followed),
                Err(failure) => failures.push(failure),
            }
        }

        let reported = failures.into_iter().min_by_key(|failure| failure.exit == Exit::Unreachable);
        Err(reported.unwrap_or_else(|| Failure::usage("no node is named; use --endpoints")))
    }

    /// Waits until another node than `silent` has applied an entry, and follows it.
    async fn follow_one_ahead(&self, silent: usize, index: u64) -> Followed {
        loop {
            tokio::time::sleep(SILENCE).await;
            for node in (0..self.hosts.len()).filter(|node| *node != silent) {
                if self.has_applied(node, index).await
                    && let Ok(followed) = self.follow(node, index).await
                {
                    return followed;
                }
            }
        }
    }

    async fn has_applied(&self, node: usize, index: u64) -> bool {
        let Ok(mut admin) = self.connect(node).await else { return false };
        let status = admin.status(v1::StatusRequest {}).await;
        status.is_ok_and(|status| status.get_ref().applied_index >= index)
    }
}

fn refused(status: Status) -> Failure {
    match status.code() {
        Code::Unimplemented => Failure::failed(
            "this node's version has no shadow runs; upgrade it, name another node with \
             --endpoints, or use `quorate recipe record` and `replay`",
        ),
        Code::OutOfRange => Failure::failed(format!(
            "the shadow run has fallen too far behind: {}; start it again, or on a faster machine",
            status.message()
        )),
        _ => admin::refused(status),
    }
}
