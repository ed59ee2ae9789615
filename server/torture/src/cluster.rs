//! [`Cluster`]: three `quorate serve` processes that can be killed and started again.
//!
//! Settings are passed by environment, and the output of each node goes to a log file. Ports are
//! free ones outside the range that the system uses for outgoing connections: otherwise a client
//! that connects to a stopped node could get the node's own port, connect to itself, and prevent
//! the node from starting again. Dropping the cluster kills running nodes.
//!
//! Not here: `quorate dev`, which handles Ctrl-C in its own way.

use std::{
    fs::{File, OpenOptions, create_dir_all},
    path::{Path, PathBuf},
    process::{Child, Command, ExitStatus, Stdio},
    time::{Duration, Instant},
};

use anyhow::{Context, Result, bail};
use quorate_seam::free_ports;
use rustix::process::{Pid, Signal, kill_process};

use crate::strace::Fault;

/// Number of nodes, all voters.
pub const NODES: usize = 3;

/// Maximum time until a new cluster can be reached.
const START: Duration = Duration::from_secs(60);

/// For tests that do not need recipes: each start of a node compiles the installed ones.
pub const WITHOUT_RECIPES: [(&str, &str); 1] = [("QUORATE_RECIPES__STANDARD", "false")];

#[derive(Debug)]
struct Node {
    quorate: PathBuf,
    data: PathBuf,
    log: PathBuf,
    client: String,
    peer: String,
    http: String,
    zookeeper: String,
    fault: Option<Fault>,
    seen: PathBuf,
    process: Option<Child>,
}

/// The processes of a cluster.
#[derive(Debug)]
pub struct Cluster {
    quorate: PathBuf,
    nodes: Vec<Node>,
    environment: &'static [(&'static str, &'static str)],
}

impl Cluster {
    /// Starts three nodes with empty data as a new cluster.
    ///
    /// Errors: a node does not start; the error names its log.
    pub async fn start(quorate: &Path, dir: &Path) -> Result<Self> {
        Self::start_with(quorate, dir, NODES, &[None; NODES], START, &WITHOUT_RECIPES).await
    }

    /// As [`Cluster::start`], with `count` nodes, a disk fault for each or none, `limit` as the
    /// time limit, and other settings.
    ///
    /// Errors: as [`Cluster::start`].
    pub async fn start_with(
        quorate: &Path,
        dir: &Path,
        count: usize,
        faults: &[Option<Fault>],
        limit: Duration,
        environment: &'static [(&'static str, &'static str)],
    ) -> Result<Self> {
        let mut ports = free_ports(4 * count)?.into_iter();
        let mut address =
            || format!("127.0.0.1:{}", ports.next().expect("as many ports as addresses"));

        let mut nodes = Vec::new();
        for (number, &fault) in (1..=count).zip(faults) {
            let data = dir.join(format!("node-{number}"));
            create_dir_all(&data).with_context(|| format!("cannot make {}", data.display()))?;
            let log = dir.join(format!("node-{number}.log"));
            let seen = dir.join(format!("node-{number}.strace"));
            let client = address();
            let peer = address();
            let http = address();
            let zookeeper = address();
            let quorate = quorate.to_path_buf();
            nodes.push(Node {
                quorate,
                data,
                log,
                client,
                peer,
                http,
                zookeeper,
                fault,
                seen,
                process: None,
            });
        }

        let mut cluster = Self { quorate: quorate.to_path_buf(), nodes, environment };
        cluster.restart_killed()?;
        cluster.init(limit).await?;
        Ok(cluster)
    }

    /// Runs `cluster init`, again and again until all nodes listen.
    async fn init(&mut self, limit: Duration) -> Result<()> {
        let deadline = Instant::now() + limit;
        let wait = format!("{}s", limit.as_secs());
        loop {
            let mut init = Command::new(&self.quorate);
            init.args([
                "cluster",
                "init",
                "--timeout",
                &wait,
                "--endpoints",
                &self.nodes[0].client,
            ]);
            init.stdin(Stdio::null());
            let output =
                init.output().with_context(|| format!("cannot run {}", self.quorate.display()))?;
            if output.status.success() {
                return Ok(());
            }

            self.check_alive()?;
            if Instant::now() > deadline {
                bail!("`cluster init` failed: {}", String::from_utf8_lossy(&output.stderr).trim());
            }
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    }

    /// Returns a connection string with all nodes.
    pub fn target(&self) -> String {
        let hosts: Vec<&str> = self.nodes.iter().map(|node| node.client.as_str()).collect();
        format!("quorate://{}", hosts.join(","))
    }

    /// Returns a connection string with one node, counted from 0.
    pub fn endpoint(&self, node: usize) -> String {
        format!("quorate://{}", self.nodes[node].client)
    }

    /// Returns the address of one node, counted from 0, for ZooKeeper's clients.
    pub fn zookeeper(&self, node: usize) -> &str {
        &self.nodes[node].zookeeper
    }

    /// Sets the binary with which one node, counted from 0, starts from now on.
    pub fn set_binary(&mut self, node: usize, quorate: &Path) {
        self.nodes[node].quorate = quorate.to_path_buf();
    }

    /// Kills one node, counted from 0, with SIGKILL, and waits until it has exited.
    pub fn kill(&mut self, node: usize) -> Result<()> {
        if let Some(mut process) = self.nodes[node].process.take() {
            process.kill().with_context(|| format!("cannot kill node {}", node + 1))?;
            process.wait()?;
        }
        Ok(())
    }

    /// Asks one node, counted from 0, to exit cleanly, with SIGTERM; [`Cluster::ended`] returns the
    /// result.
    pub fn drain(&self, node: usize) -> Result<()> {
        self.signal(node, Signal::TERM)
    }

    /// Pauses one node, counted from 0, with SIGSTOP: its connections stay open, but it does not
    /// answer.
    pub fn pause(&self, node: usize) -> Result<()> {
        self.signal(node, Signal::STOP)
    }

    /// Continues a paused node.
    pub fn resume(&self, node: usize) -> Result<()> {
        self.signal(node, Signal::CONT)
    }

    fn signal(&self, node: usize, signal: Signal) -> Result<()> {
        let pid = self.pid(node).and_then(|pid| Pid::from_raw(pid.cast_signed()));
        let pid = pid.with_context(|| format!("node {} does not run", node + 1))?;
        kill_process(pid, signal).with_context(|| format!("cannot signal node {}", node + 1))
    }

    /// Returns the process id of a node, counted from 0, if it is running.
    pub fn pid(&self, node: usize) -> Option<u32> {
        self.nodes[node].process.as_ref().map(Child::id)
    }

    /// Kills all nodes, and only then waits for them, so that they stop at almost the same time.
    pub fn kill_all(&mut self) -> Result<()> {
        for node in &mut self.nodes {
            if let Some(process) = &mut node.process {
                process.kill()?;
            }
        }
        (0..self.nodes.len()).try_for_each(|node| self.kill(node))
    }

    /// Returns the log of a node, counted from 0.
    ///
    /// Errors: the log cannot be read.
    pub fn log(&self, node: usize) -> Result<String> {
        let log = &self.nodes[node].log;
        std::fs::read_to_string(log).with_context(|| format!("cannot read {}", log.display()))
    }

    /// Returns the file with strace's output for a node, counted from 0.
    pub fn seen(&self, node: usize) -> PathBuf {
        self.nodes[node].seen.clone()
    }

    /// Starts nodes without disk faults from now on.
    pub fn clear_faults(&mut self) {
        self.nodes.iter_mut().for_each(|node| node.fault = None);
    }

    /// Returns the exit status of a node, counted from 0, if it has exited; it may then be started
    /// again.
    pub fn ended(&mut self, node: usize) -> Result<Option<ExitStatus>> {
        let Some(process) = &mut self.nodes[node].process else { return Ok(None) };
        let status = process.try_wait()?;
        if status.is_some() {
            self.nodes[node].process = None;
        }
        Ok(status)
    }

    /// Starts every killed node again, with the same data and ports.
    pub fn restart_killed(&mut self) -> Result<()> {
        let join = self.nodes.iter().map(|node| node.peer.clone()).collect::<Vec<_>>().join(",");
        for node in self.nodes.iter_mut().filter(|node| node.process.is_none()) {
            let log: File = OpenOptions::new().create(true).append(true).open(&node.log)?;
            let mut serve = match node.fault {
                Some(fault) => fault.command(&node.quorate, &node.seen),
                None => Command::new(&node.quorate),
            };
            serve.arg("serve").stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log);
            serve.env("QUORATE_NODE__DATA", &node.data).env("QUORATE_CLUSTER__JOIN", &join);
            serve
                .env("QUORATE_LISTEN__CLIENT", &node.client)
                .env("QUORATE_LISTEN__PEER", &node.peer);
            serve.envs(self.environment.iter().copied());
            serve
                .env("QUORATE_LISTEN__HTTP", &node.http)
                .env("QUORATE_LISTEN__ZOOKEEPER", &node.zookeeper);

            node.process = Some(
                serve
                    .spawn()
                    .with_context(|| format!("cannot start {}", node.quorate.display()))?,
            );
        }
        Ok(())
    }

    /// Checks that no node has exited by itself.
    pub fn check_alive(&mut self) -> Result<()> {
        for (at, node) in self.nodes.iter_mut().enumerate() {
            if let Some(process) = &mut node.process
                && let Some(status) = process.try_wait()?
            {
                let log = std::fs::read_to_string(&node.log).unwrap_or_default();
                let last = log
                    .lines()
                    .rev()
                    .take(5)
                    .collect::<Vec<_>>()
                    .into_iter()
                    .rev()
                    .collect::<Vec<_>>()
                    .join("\n");
                bail!(
                    "node {} exited: {status}; the end of its log {}:\n{last}",
                    at + 1,
                    node.log.display()
                );
            }
        }
        Ok(())
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        // A node that has already exited can't be killed; that is fine here.
        let _ = self.kill_all();
    }
}
