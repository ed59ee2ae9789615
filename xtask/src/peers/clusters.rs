//! [`Cluster`]: starts nodes of ZooKeeper, etcd or Quorate on loopback, and runs `quorate bench`
//! against them.
//!
//! Not here: which loads run (`loads.rs`).

use std::{
    fs,
    io::{BufRead, BufReader, Read, Write},
    net::TcpStream,
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
    thread,
    time::{Duration, Instant},
};

use anyhow::{Context, Result, ensure};
use serde_json::Value;

use crate::{etcd, step, zookeeper};

/// Time limit for starting a cluster. Starting a JVM three times on a busy machine takes long.
const DEADLINE: Duration = Duration::from_secs(90);

/// A running node.
pub(super) struct Node {
    pub(super) pid: u32,
    /// The address for ZooKeeper's protocol; `None` for etcd.
    zookeeper: Option<String>,
    /// The address for the system's own protocol.
    own: String,
}

impl Node {
    /// Returns whether the node is the leader; `None` if it doesn't serve clients.
    fn leads(&self) -> Option<bool> {
        let (answer, serves, leads) = match &self.zookeeper {
            Some(address) => (ask(address, "srvr")?, "\nMode: ", "\nMode: leader"),
            None => {
                let metrics = ask(
                    &self.own,
                    "GET /metrics HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n",
                )?;
                (metrics, "\netcd_server_has_leader 1", "\netcd_server_is_leader 1")
            }
        };
        answer.contains(serves).then(|| answer.contains(leads))
    }
}

/// Sends a request, and returns everything up to the end of the connection.
fn ask(address: &str, request: &str) -> Option<String> {
    let mut stream = TcpStream::connect(address).ok()?;
    stream.set_read_timeout(Some(Duration::from_secs(5))).ok()?;
    stream.write_all(request.as_bytes()).ok()?;
    let mut answer = String::new();
    stream.read_to_string(&mut answer).ok()?;
    Some(answer)
}

/// A cluster that is killed when this value is dropped.
pub(super) struct Cluster {
    children: Vec<Child>,
    pub(super) nodes: Vec<Node>,
    /// The binary of Quorate that measures this cluster.
    client: PathBuf,
    data: PathBuf,
}

impl Cluster {
    fn empty(client: &Path, data: &Path) -> Result<Self> {
        if data.exists() {
            fs::remove_dir_all(data)?;
        }
        fs::create_dir_all(data)?;
        Ok(Self {
            children: Vec::new(),
            nodes: Vec::new(),
            client: client.into(),
            data: data.into(),
        })
    }

    fn start_node(
        &mut self,
        mut command: Command,
        own: String,
        zookeeper: Option<String>,
    ) -> Result<()> {
        let log = fs::File::create(self.data.join(format!("{}.log", self.nodes.len() + 1)))?;
        command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log);
        let child =
            command.spawn().with_context(|| format!("cannot start `{}`", step::show(&command)))?;
        self.nodes.push(Node { pid: child.id(), zookeeper, own });
        self.children.push(child);
        Ok(())
    }

    /// Starts the original ZooKeeper on ports from `base` on.
    pub(super) fn zookeeper(
        client: &Path,
        data: &Path,
        nodes: u16,
        base: u16,
        sync_limit: u32,
    ) -> Result<Self> {
        let mut cluster = Self::empty(client, data)?;
        for node in 1..=nodes {
            let dir = data.join(node.to_string());
            let port = base + node;
            fs::create_dir_all(&dir)?;
            fs::write(dir.join("myid"), node.to_string())?;

            let mut config = format!(
                "tickTime=2000\ninitLimit=60\nsyncLimit={sync_limit}\ndataDir={}\nclientPort={port}\n\
                 clientPortAddress=127.0.0.1\nmaxClientCnxns=0\nadmin.enableServer=false\n4lw.commands.whitelist=*\n",
                dir.display()
            );
            for peer in (1..=nodes).filter(|_| nodes > 1) {
                config +=
                    &format!("server.{peer}=127.0.0.1:{}:{}\n", base + 10 + peer, base + 20 + peer);
            }
            fs::write(dir.join("zoo.cfg"), config)?;

            let mut java = Command::new("java");
            java.args(["-Xmx2g", "-Dorg.slf4j.simpleLogger.defaultLogLevel=warn", "-cp"])
                .arg(zookeeper::class_path());
            java.arg("org.apache.zookeeper.server.quorum.QuorumPeerMain").arg(dir.join("zoo.cfg"));
            let address = format!("127.0.0.1:{port}");
            cluster.start_node(java, address.clone(), Some(address))?;
        }
        cluster.wait_until_ready()
    }

    /// Starts etcd with these addresses for clients and for other nodes.
    pub(super) fn etcd(
        client: &Path,
        data: &Path,
        addresses: &[String],
        peers: &[String],
    ) -> Result<Self> {
        let mut cluster = Self::empty(client, data)?;
        let program = etcd::install()?;
        for (number, address) in addresses.iter().enumerate() {
            let command =
                etcd::command(&program, &data.join(number.to_string()), address, peers, number);
            cluster.start_node(command, address.clone(), None)?;
        }
        cluster.wait_until_ready()
    }

    /// Starts Quorate with these environment variables.
    pub(super) fn quorate(
        program: &Path,
        data: &Path,
        nodes: u16,
        variables: &[(String, String)],
    ) -> Result<Self> {
        let mut cluster = Self::empty(program, data)?;
        let mut dev = Command::new(program);
        dev.args(["dev", "--random-ports", "-o", "json", "--nodes", &nodes.to_string(), "--data"])
            .arg(data.join("q"));
        // The original ZooKeeper has the same setting.
        dev.env("QUORATE_ZOOKEEPER__MAX_CLIENT_CNXNS", "0").envs(variables.iter().cloned());
        dev.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(fs::File::create(data.join("log"))?);

        let mut child =
            dev.spawn().with_context(|| format!("cannot start {}", program.display()))?;
        let out = child.stdout.take().context("it has no output")?;
        cluster.children.push(child);

        let mut line = String::new();
        BufReader::new(out).read_line(&mut line)?;
        let ready: Value = serde_json::from_str(&line).unwrap_or_default();
        let node = |at: usize| {
            Some(Node {
                pid: ready["pids"][at].as_u64()?.try_into().ok()?,
                zookeeper: Some(ready["zookeeper"][at].as_str()?.into()),
                own: ready["endpoints"][at].as_str()?.into(),
            })
        };
        let all = (0..nodes.into()).map(node).collect::<Option<_>>();
        cluster.nodes = all.with_context(|| {
            format!("`quorate dev` printed {line:?}; see {}/log", data.display())
        })?;

        cluster.wait_until_ready()
    }

    fn wait_until_ready(self) -> Result<Self> {
        let deadline = Instant::now() + DEADLINE;
        while let Some(node) = self.nodes.iter().find(|node| node.leads().is_none()) {
            let address = &node.own;
            let seconds = DEADLINE.as_secs();
            let logs = self.data.display();
            ensure!(
                Instant::now() < deadline,
                "{address} does not serve within {seconds} s; see the logs in {logs}"
            );
            thread::sleep(Duration::from_millis(100));
        }
        Ok(self)
    }

    /// Returns the CPU time that all nodes have used.
    pub(super) fn cpu_seconds(&self) -> Result<f64> {
        self.nodes.iter().map(|node| cpu_seconds(node.pid)).sum()
    }

    /// Waits until the nodes use about a tenth of a processor at most, so that they don't slow down
    /// the next measurement.
    pub(super) fn wait_until_idle(&self) -> Result<()> {
        let deadline = Instant::now() + DEADLINE;
        loop {
            let before = self.cpu_seconds()?;
            thread::sleep(Duration::from_millis(200));
            if self.cpu_seconds()? - before < 0.025 {
                return Ok(());
            }
            ensure!(
                Instant::now() < deadline,
                "the nodes are still busy {} s after a load",
                DEADLINE.as_secs()
            );
        }
    }

    /// Sends a signal to all nodes, to stop or continue them.
    pub(super) fn signal(&self, name: &str) -> Result<()> {
        self.nodes.iter().try_for_each(|node| signal(name, node.pid))
    }

    /// Kills a node that is not the leader. It stays a member.
    pub(super) fn kill_follower(&mut self) -> Result<()> {
        let at = self
            .nodes
            .iter()
            .position(|node| node.leads() == Some(false))
            .context("there is no follower")?;
        signal("KILL", self.nodes.remove(at).pid)
    }

    /// Removes the leader from the nodes that clients know, and all followers but one. With
    /// `through_leader` all stay, and the leader comes first. Returns the leader's process id.
    pub(super) fn aim_clients(&mut self, through_leader: bool) -> Result<u32> {
        let at = self
            .nodes
            .iter()
            .position(|node| node.leads() == Some(true))
            .context("there is no leader")?;
        self.nodes.swap(0, at);
        let leader = self.nodes[0].pid;

        if !through_leader {
            self.nodes.drain(..self.nodes.len() - 1);
        }
        Ok(leader)
    }

    /// Returns the directory with the data of all nodes.
    pub(super) fn data(&self) -> &Path {
        &self.data
    }

    /// Runs `quorate bench`, and returns its report.
    pub(super) fn bench(&self, protocol: &str, flags: &str) -> Result<Value> {
        let address = |node: &Node| {
            node.zookeeper.clone().filter(|_| protocol == "zookeeper").unwrap_or(node.own.clone())
        };
        let list = |item: &dyn Fn(&Node) -> String| {
            self.nodes.iter().map(item).collect::<Vec<_>>().join(",")
        };

        let mut command = Command::new(&self.client);
        command.arg("bench").args(flags.split_whitespace()).args(["-o", "json"]);
        if !flags.contains("--timeout") {
            command.args(["--timeout", "60s"]);
        }
        command.args([
            "--protocol",
            protocol,
            "--target",
            &list(&address),
            "--pids",
            &list(&|node| node.pid.to_string()),
        ]);
        command.arg("--dir").arg(&self.data).stdin(Stdio::null());
        serde_json::from_slice(&step::read(command)?).context("the benchmark's report is no JSON")
    }
}

/// Returns the CPU time that a process has used. Linux reports it in hundredths of a second.
fn cpu_seconds(pid: u32) -> Result<f64> {
    let stat = fs::read_to_string(format!("/proc/{pid}/stat"))?;
    let fields = stat.rsplit_once(") ").context("no name")?.1.split(' ');
    Ok(fields.skip(11).take(2).map(str::parse::<f64>).sum::<Result<f64, _>>()? / 100.0)
}

/// Sends a signal to a process.
pub(super) fn signal(name: &str, pid: u32) -> Result<()> {
    let status = Command::new("sh").args(["-c", &format!("kill -{name} {pid}")]).status()?;
    ensure!(status.success(), "the node with process id {pid} has exited");
    Ok(())
}

impl Drop for Cluster {
    fn drop(&mut self) {
        for child in &mut self.children {
            // The data aren't needed any more, and the processes may have exited by themselves.
            let _ = child.kill();
            let _ = child.wait();
        }
    }
}
