//! [`LocalCluster`]: real nodes inside the test's own process, on loopback ports that the system chose.
//!
//! For tests of programs that need a cluster: they need no binary and no fixed port, and nothing keeps running after
//! the test. A stopped node is silent at once, as after a crash; its directory stays, and it can be started again.
//! [`Certificates`] are like those of `quorate cert`. Behind the feature `testing`.
//!
//! Not here: faults of disk, network and clock (server/sim has them), processes (server/tests).

use std::{
    fs::Permissions,
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use anyhow::{Context, Result, anyhow, ensure};
use quorate_seam::{LaneKind, SystemClock, SystemDisk, SystemNet, SystemRandom, free_ports};
use tempfile::TempDir;
use tokio::time::{Instant, sleep};

use crate::{
    cluster::init,
    config,
    node::{Node, NodeOptions, Seams},
    offline::Member,
    tls::{self, Authority, Issued},
};

/// An election on a busy machine takes seconds; if a test waits longer than this, it has found a bug.
const PATIENCE: Duration = Duration::from_secs(30);

/// The first start compiles all standard recipes, which takes a busy machine long.
const RECIPES_PATIENCE: Duration = Duration::from_secs(120);

/// Large enough for the largest command, and fast to create: a node writes its first segments before it answers.
const LOG_SEGMENT_BYTES: u64 = 8 << 20;

/// If `QUORATE_TEST_LOG` has a filter such as `info`, writes the nodes' log to the test's output.
fn log_if_asked() {
    if let Ok(filter) = std::env::var("QUORATE_TEST_LOG") {
        // This fails if the process has a log already.
        let _ = tracing_subscriber::fmt().with_env_filter(filter).with_ansi(false).with_test_writer().try_init();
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

    /// As [`LocalCluster::start`], with options that `set` has changed; ports and directories can't be changed.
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

    async fn make(count: usize, set: fn(&mut NodeOptions), tls: impl Fn(usize) -> config::Tls) -> Result<Self> {
        log_if_asked();
        let dirs = (0..count).map(|_| TempDir::new()).collect::<std::io::Result<Vec<_>>>()?;
        let (peers, clients) = (free_addresses(count)?, free_addresses(count)?);
        let tls = (0..count).map(tls).collect();
        let mut cluster = Self { nodes: (0..count).map(|_| None).collect(), dirs, peers, clients, set, tls };
        for at in 0..count {
            cluster.restart(at).await?;
        }
        init::init(cluster.node(0)?.shell(), false).await?;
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

    /// Replaces the directory of a stopped node by a new one. `make` fills it for a node with this peer address.
    ///
    /// Errors: those of `make`.
    pub fn replace_dir(&mut self, at: usize, make: impl FnOnce(&Path, Member) -> Result<()>) -> Result<()> {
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
        let address = self.node(at)?.shell().zookeeper_address().map(str::to_owned);
        address.context("the node has no ZooKeeper port")
    }

    /// Waits until the standard recipes are installed.
    ///
    /// Errors: they are not within two minutes.
    pub async fn standard_recipes(&self) -> Result<()> {
        Ok(quorate_client::admin::Admin::new(&self.target())?.timeout(RECIPES_PATIENCE).standard_recipes().await?)
    }

    /// Waits for a leader and returns its number.
    ///
    /// Errors: there is none within 30 s.
    pub async fn leader(&self) -> Result<usize> {
        let deadline = Instant::now() + PATIENCE;
        while Instant::now() < deadline {
            for (at, node) in self.nodes.iter().enumerate() {
                let active = node.as_ref().and_then(|node| node.shell().active());
                if active.is_some_and(|active| active.handle.leadership().borrow().is_leader) {
                    return Ok(at);
                }
            }
            sleep(Duration::from_millis(10)).await;
        }
        Err(anyhow!("no leader within {} s", PATIENCE.as_secs()))
    }
}

/// Two CAs and the certificates that they sign, as files in a directory that is removed when this is dropped.
pub struct Certificates {
    dir: TempDir,
    peers: Authority,
    clients: Authority,
}

/// Long enough that there is no warning about expiry.
const VALID: Duration = Duration::from_secs(100 * 86_400);

impl Certificates {
    /// Creates the CAs.
    pub fn new() -> Self {
        let dir = TempDir::new().expect("a folder");
        let write_authority = |name: &str| {
            let ca = tls::authority(name, VALID).expect("a CA");
            std::fs::write(dir.path().join(format!("{name}.crt")), &ca.cert).expect("a file");
            Authority::read(&ca.cert, &ca.key).expect("what was made")
        };
        let (peers, clients) = (write_authority("peer-ca"), write_authority("client-ca"));
        let none = clients.revoked(None, &[]).expect("an empty list");
        std::fs::write(dir.path().join("client-ca.crl"), none).expect("a file");
        Self { dir, peers, clients }
    }

    /// Returns the certificates of a node, valid for this machine.
    pub fn node(&self, member: u64) -> config::Tls {
        let hosts = ["localhost".to_owned(), "127.0.0.1".to_owned()];
        let (cert, key) = self.issue(&format!("node-{member}-peer"), |peers, _| peers.peer(member, &hosts, VALID));
        let peer = config::TlsPeer { cert, key, ca: self.dir.path().join("peer-ca.crt"), crl: PathBuf::new() };
        let (cert, key) =
            self.issue(&format!("node-{member}-client"), |_, clients| clients.server(member, &hosts, VALID));
        let crl = self.dir.path().join("client-ca.crl");
        let client = config::TlsClient { cert, key, ca: self.client_ca(), crl, ..config::TlsClient::default() };
        config::Tls { peer, client, ..config::Tls::default() }
    }

    /// Returns certificate and key of a client.
    pub fn client(&self, name: &str) -> (PathBuf, PathBuf) {
        self.issue(name, |_, clients| clients.client(name, VALID))
    }

    /// Revokes the certificate of a client. Nodes notice it when they read their files again.
    pub fn revoke(&self, name: &str) {
        let pem = std::fs::read(self.dir.path().join(format!("{name}.crt"))).expect("it was made");
        let own = tls::certificates(&pem).expect("a certificate").remove(0).to_vec();
        let list = self.clients.revoked(None, &[own]).expect("a list");
        std::fs::write(self.dir.path().join("client-ca.crl"), list).expect("a file");
    }

    /// Returns the file with the CA of the client ports.
    pub fn client_ca(&self) -> PathBuf {
        self.dir.path().join("client-ca.crt")
    }

    /// Writes the certificate that `request` gets from the CAs (of nodes, of clients), and returns the files of
    /// certificate and key.
    pub fn issue(
        &self,
        name: &str,
        request: impl FnOnce(&Authority, &Authority) -> Result<Issued, String>,
    ) -> (PathBuf, PathBuf) {
        let Issued { cert, key } = request(&self.peers, &self.clients).expect("well-formed");
        let files = ["crt", "key"].map(|end| self.dir.path().join(format!("{name}.{end}")));
        for (file, text) in files.iter().zip([cert, key]) {
            std::fs::write(file, text).expect("a file");
            std::fs::set_permissions(file, Permissions::from_mode(0o600)).expect("ours");
        }
        let [cert, key] = files;
        (cert, key)
    }
}

impl Default for Certificates {
    fn default() -> Self {
        Self::new()
    }
}

/// Returns the real clock, randomness, disk and network.
pub fn system() -> Seams {
    Seams {
        clock: Arc::new(SystemClock),
        random: Arc::new(SystemRandom),
        disk: Arc::new(SystemDisk),
        net: Arc::new(SystemNet),
        lanes: LaneKind::Thread,
    }
}

fn free_addresses(count: usize) -> Result<Vec<String>> {
    Ok(free_ports(count)?.into_iter().map(|port| format!("127.0.0.1:{port}")).collect())
}
