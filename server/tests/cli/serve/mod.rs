//! Runs a node in a separate process with `quorate serve`. A shell starts it and can limit its
//! resources first.

#![allow(unreachable_pub)] // a module of tests: no crate is above it

use std::{
    io::{BufRead, BufReader},
    path::Path,
    process::{Child, Command, Output, Stdio},
    sync::{Arc, Mutex},
    thread,
    time::{Duration, Instant},
};

use serde_json::Value;
use tempfile::TempDir;

use crate::support::{TIMEOUT, print_log};

pub const BINARY: &str = env!("CARGO_BIN_EXE_quorate");

/// A running `serve` that is killed when this value is dropped.
pub struct Serve {
    child: Child,
    log: Arc<Mutex<Vec<String>>>,
    pub client: String,
    pub peer: String,
    pub zookeeper: String,
    pub http: String,
}

impl Serve {
    /// Starts a node on ports that the system chooses. `limits` is shell code that runs first in
    /// the node's process, such as `ulimit -n 1024`.
    pub fn start(data: &Path, limits: &str, flags: &[&str]) -> Self {
        let mut command = Command::new("sh");
        command
            .args(["-c", &format!("{limits} && exec \"$0\" \"$@\""), BINARY, "serve", "--data"])
            .arg(data);
        for key in ["listen.client", "listen.peer", "listen.zookeeper", "listen.http"] {
            command.args(["--set", &format!("{key}=127.0.0.1:0")]);
        }
        command.args(["--set", "log.format=json"]).args(flags);
        command.env("QUORATE_RECIPES__STANDARD", "false");

        let mut child =
            command.stdin(Stdio::null()).stderr(Stdio::piped()).spawn().expect("there is a shell");
        let lines = BufReader::new(child.stderr.take().expect("piped")).lines();
        let log = Arc::new(Mutex::new(Vec::new()));
        let lines_of_thread = log.clone();

        // Reads until the node exits. If its log weren't read, the node would block.
        thread::spawn(move || {
            lines
                .map_while(Result::ok)
                .for_each(|line| lines_of_thread.lock().expect("no panic").push(line))
        });

        let mut node = Self {
            child,
            log,
            client: String::new(),
            peer: String::new(),
            zookeeper: String::new(),
            http: String::new(),
        };
        let serving = node.wait_for("serving");
        let text = |name: &str| serving[name].as_str().expect("an address").to_owned();

        (node.client, node.peer) = (text("client"), text("peer"));
        (node.zookeeper, node.http) = (text("zookeeper"), text("http"));
        node
    }

    /// Waits for the first event in the log with this message, and returns it.
    pub fn wait_for(&mut self, message: &str) -> Value {
        let deadline = Instant::now() + TIMEOUT;
        loop {
            if let Some(event) = self.events().into_iter().find(|event| event["message"] == message)
            {
                return event;
            }
            assert!(
                self.is_running() && Instant::now() < deadline,
                "no {message:?}: {:#?}",
                self.log()
            );
            thread::sleep(Duration::from_millis(10));
        }
    }

    fn events(&self) -> Vec<Value> {
        self.log().iter().filter_map(|line| serde_json::from_str(line).ok()).collect()
    }

    /// Returns all log lines so far.
    pub fn log(&self) -> Vec<String> {
        self.log.lock().expect("no panic").clone()
    }

    pub fn is_running(&mut self) -> bool {
        self.child.try_wait().expect("it is a child").is_none()
    }

    /// Returns the resident memory, in bytes.
    pub fn resident_bytes(&self) -> u64 {
        let text =
            std::fs::read_to_string(format!("/proc/{}/statm", self.child.id())).expect("it runs");
        let pages: u64 =
            text.split(' ').nth(1).and_then(|pages| pages.parse().ok()).expect("a number");
        pages * rustix::param::page_size() as u64
    }

    pub fn run(&self, arguments: &[&str]) -> Output {
        let mut command = Command::new(BINARY);
        command.args(["--endpoints", &self.client]).args(arguments).env_remove("QUORATE_AUTH");
        command.output().expect("the binary runs")
    }

    pub fn succeeds(&self, arguments: &[&str]) {
        let output = self.run(arguments);
        assert!(
            output.status.success(),
            "{arguments:?}: {}",
            String::from_utf8_lossy(&output.stderr)
        );
    }
}

/// Three nodes that know each other's addresses. `cluster init` makes them a cluster.
pub struct Three {
    pub nodes: Vec<Serve>,
    pub dirs: Vec<TempDir>,
}

impl Three {
    /// Like [`Serve::start`], with `limits` that can depend on the data directory.
    pub fn start(limits: impl Fn(&Path) -> String, flags: &[&str]) -> Self {
        let dirs: Vec<_> = (0..3).map(|_| tempfile::tempdir().expect("a directory")).collect();
        let ports = quorate_seam::free_ports(dirs.len()).expect("ports");
        let peers: Vec<String> = ports.iter().map(|port| format!("127.0.0.1:{port}")).collect();
        let start = |(dir, peer): (&TempDir, &String)| {
            let join = peers.join(",");
            let listen = format!("listen.peer={peer}");
            let flags = [&["--join", &join, "--set", &listen], flags].concat();
            Serve::start(dir.path(), &limits(dir.path()), &flags)
        };
        Self { nodes: dirs.iter().zip(&peers).map(start).collect(), dirs }
    }
}

impl Drop for Serve {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();

        if thread::panicking() {
            print_log(&self.client, &self.log().join("\n"));
        }
    }
}
