//! [`LocalCluster`]: real nodes inside the test's own process, on loopback ports that the system
//! chose.
//!
//! For tests of programs that need a cluster: they need no binary and no fixed port, and nothing
//! keeps running after the test. A stopped node is silent at once, as after a crash; its directory
//! stays, and it can be started again. [`Certificates`] are like those of `quorate cert`. Behind
//! the feature `testing`.
//!
//! Not here: faults of disk, network and clock (server/sim has them), processes (server/tests).

use std::{path::Path, sync::Arc, time::Duration};

use anyhow::{Context, Result, anyhow, ensure};
use quorate_seam::{SystemClock, SystemDisk, SystemNet, SystemRandom, WorkerKind, free_ports};
use tempfile::TempDir;
use tokio::time::{Instant, sleep};

use crate::{
    cluster::membership::init,
    config,
    node::{Node, NodeOptions, Seams, offline::Member},
};

pub use quorate_common::tls::testing::Certificates;

/// An election on a busy machine takes seconds; if a test waits longer than this, it has found a
/// bug.
const DEADLINE: Duration = Duration::from_secs(30);

/// The first start compiles all standard recipes, which takes a busy machine long.
const RECIPES_DEADLINE: Duration = Duration::from_secs(120);

/// Large enough for the largest command, and fast to create: a node writes its first segments
/// before it answers.
const LOG_SEGMENT_BYTES: u64 = 8 << 20;

/// If `QUORATE_TEST_LOG` has a filter such as `info`, writes the nodes' log to the test's output.
fn log_if_asked() {
    if let Ok(filter) = std::env::var("QUORATE_TEST_LOG") {
        // This fails if the process has a log already.
        let _ = tracing_subscriber::fmt()
            .with_env_filter(filter)
            .with_ansi(false)
            .with_test_writer()
            .try_init();
    }
}

/// Nodes of one cluster, numbered from 0.
#[derive(Debug)]
pub struct LocalCluster {
    nodes: Vec<Option<Node>>,
    dirs: Vec<TempDir>,
    peers: Vec<String>,
    clients: Vec<String>,
    set: fn(&mut NodeOptions),
    tls: Vec<config::Tls>,
}

impl LocalCluster {
    /// Starts and initialises `count` nodes.
    ///
    /// Errors: a node does not start.
    pub async fn start(count: usize) -> Result<Self> {
        Self::start_with(count, |_| {}).await
    }

    /// As [`LocalCluster::start`], with options that `set` has changed; ports and directories can't
    /// be changed.
    ///
    /// Errors: a node does not start.
    pub async fn start_with(count: usize, set: fn(&mut NodeOptions)) -> Result<Self> {
        Self::make(count, set, |_| config::Tls::default()).await
    }

    /// As [`LocalCluster::start`], with certificates.
    ///
    /// Errors: a node does not start.
    pub async fn secure(count: usize, tls: impl Fn(usize) -> config::Tls) -> Result<Self> {
        Self::make(count, |_| {}, tls).await
    }

    /// As [`LocalCluster::start`], with changed options and certificates.
    ///
    /// Errors: a node does not start.
    pub async fn secure_with(
        count: usize,
        set: fn(&mut NodeOptions),
        tls: impl Fn(usize) -> config::Tls,
    ) -> Result<Self> {
        Self::make(count, set, tls).await
    }

    async fn make(
        count: usize,
        set: fn(&mut NodeOptions),
        tls: impl Fn(usize) -> config::Tls,
    ) -> Result<Self> {
        log_if_asked();
        let dirs = (0..count).map(|_| TempDir::new()).collect::<std::io::Result<Vec<_>>>()?;
        let peers = free_addresses(count)?;
        let clients = free_addresses(count)?;
        let tls = (0..count).map(tls).collect();
        let mut cluster =
            Self { nodes: (0..count).map(|_| None).collect(), dirs, peers, clients, set, tls };
        for at in 0..count {
            cluster.restart(at).await?;
        }
        init::init(cluster.node(0)?.context(), false).await?;
        cluster.leader().await?;
        Ok(cluster)
    }

    /// Starts a stopped node with the same directory and ports.
    ///
    /// Errors: the node does not start.
    pub async fn restart(&mut self, at: usize) -> Result<()> {
        let mut options = NodeOptions::new(self.dirs[at].path());
        (self.set)(&mut options);
        let options = NodeOptions {
            listen_client: self.clients[at].clone(),
            listen_peer: self.peers[at].clone(),
            listen_zookeeper: "127.0.0.1:0".into(),
            join: self.peers.clone(),
            log_segment_bytes: LOG_SEGMENT_BYTES,
            tls: self.tls[at].clone(),
            ..options
        };
        self.nodes[at] = Some(Node::start(options, system()).await?);
        Ok(())
    }

    /// Stops a node as a crash would: leadership is not handed over.
    pub async fn stop(&mut self, at: usize) {
        if let Some(node) = self.nodes[at].take() {
            node.stop().await;
        }
    }

    /// Replaces the directory of a stopped node by a new one. `make` fills it for a node with this
    /// peer address.
    ///
    /// Errors: those of `make`.
    pub fn replace_dir(
        &mut self,
        at: usize,
        make: impl FnOnce(&Path, Member) -> Result<()>,
    ) -> Result<()> {
        let dir = TempDir::new()?;
        make(dir.path(), Member { peer: self.peers[at].clone(), ..Member::default() })?;
        self.dirs[at] = dir;
        Ok(())
    }

    /// Returns the data directory of a node.
    pub fn dir(&self, at: usize) -> &Path {
        self.dirs[at].path()
    }

    /// Empties the directory of a stopped node.
    ///
    /// Errors: the node is running; disk I/O.
    pub fn wipe(&mut self, at: usize) -> Result<()> {
        ensure!(self.nodes[at].is_none(), "node {at} runs");
        self.dirs[at] = TempDir::new()?;
        Ok(())
    }

    /// Returns a running node.
    ///
    /// Errors: the node was stopped.
    pub fn node(&self, at: usize) -> Result<&Node> {
        self.nodes[at].as_ref().with_context(|| format!("node {at} is stopped"))
    }

    /// Returns the endpoints of all nodes, running or not, for clients.
    pub fn target(&self) -> String {
        format!("quorate://{}", self.clients.join(","))
    }

    /// Returns the endpoint of one node, for clients.
    pub fn target_of(&self, at: usize) -> String {
        format!("quorate://{}", self.clients[at])
    }

    /// Returns the address of a node's ZooKeeper port.
    ///
    /// Errors: the node was stopped.
    pub fn zookeeper(&self, at: usize) -> Result<String> {
        let address = self.node(at)?.context().zookeeper_address().map(str::to_owned);
        address.context("the node has no ZooKeeper port")
    }

    /// Waits until the standard recipes are installed.
    ///
    /// Errors: they are not within two minutes.
    pub async fn standard_recipes(&self) -> Result<()> {
        Ok(quorate_client::admin::Admin::new(&self.target())?
            .timeout(RECIPES_DEADLINE)
            .standard_recipes()
            .await?)
    }

    /// Waits for a leader and returns its number.
    ///
    /// Errors: there is none within 30 s.
    pub async fn leader(&self) -> Result<usize> {
        let deadline = Instant::now() + DEADLINE;
        while Instant::now() < deadline {
            for (at, node) in self.nodes.iter().enumerate() {
                let active = node.as_ref().and_then(|node| node.context().active());
                if active.is_some_and(|active| active.handle.leadership().borrow().is_leader) {
                    return Ok(at);
                }
            }
            sleep(Duration::from_millis(10)).await;
        }
        Err(anyhow!("no leader within {} s", DEADLINE.as_secs()))
    }
}

/// Returns the real clock, randomness, disk and network.
pub fn system() -> Seams {
    Seams {
        clock: Arc::new(SystemClock),
        random: Arc::new(SystemRandom),
        disk: Arc::new(SystemDisk),
        net: Arc::new(SystemNet),
        lanes: WorkerKind::Thread,
    }
}

fn free_addresses(count: usize) -> Result<Vec<String>> {
    Ok(free_ports(count)?.into_iter().map(|port| format!("127.0.0.1:{port}")).collect())
}
