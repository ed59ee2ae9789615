//! A `dev` cluster of real processes on random ports, for tests of the command line.

#![allow(unreachable_pub)] // a module of tests: no crate is above it

use std::{
    io::{BufRead, BufReader},
    path::{Path, PathBuf},
    process::{Child, Command, Output, Stdio},
};

use rustix::process::Pid;
use serde_json::Value;

use crate::support::print_log;

pub const BINARY: &str = env!("CARGO_BIN_EXE_quorate");

/// A `dev` cluster that is killed when this value is dropped.
pub struct Dev {
    pub child: Child,
    pub endpoints: String,
    /// The addresses for ZooKeeper clients.
    pub zookeeper: String,
    /// The addresses for etcd clients.
    pub etcd: String,
    /// The addresses for HTTP.
    pub http: String,
    pub pids: Vec<i32>,
    data: PathBuf,
}

impl Dev {
    /// Starts a cluster. `recipes`: whether to wait for the standard recipes, whose znodes are then
    /// in the tree.
    pub fn start(data: &Path, flags: &[&str], recipes: bool) -> Self {
        Self::begin(data, flags, |command| {
            command.env("QUORATE_RECIPES__STANDARD", recipes.to_string());
        })
    }

    /// Starts a cluster without the standard recipes, whose nodes accept components that were
    /// signed with this key.
    pub fn trusting(data: &Path, flags: &[&str], key: &str) -> Self {
        Self::begin(data, flags, |command| {
            command
                .env("QUORATE_RECIPES__STANDARD", "false")
                .env("QUORATE_RECIPES__TRUSTED_KEYS", key);
        })
    }

    fn begin(data: &Path, flags: &[&str], set: impl FnOnce(&mut Command)) -> Self {
        let mut command = Command::new(BINARY);
        command.args(["dev", "--random-ports", "-o", "json", "--data"]).arg(data).args(flags);

        // All tests share the compiled recipes: compiling them takes a node longer than everything
        // else.
        if std::env::var_os("QUORATE_CACHE_DIR").is_none() {
            command.env("QUORATE_CACHE_DIR", concat!(env!("CARGO_TARGET_TMPDIR"), "/recipes"));
        }
        set(&mut command);
        let mut child =
            command.stdout(Stdio::piped()).stdin(Stdio::null()).spawn().expect("dev starts");
        let mut line = String::new();
        let out = child.stdout.take().expect("piped");

        BufReader::new(out).read_line(&mut line).expect("a line");
        let ready: Value =
            serde_json::from_str(&line).unwrap_or_else(|error| panic!("{error}: {line:?}"));
        let texts = |name: &str| ready[name].as_array().expect("a list").clone();
        let joined = |name: &str| {
            let all: Vec<String> =
                texts(name).iter().map(|text| text.as_str().expect("text").into()).collect();
            all.join(",")
        };

        let pids = texts("pids")
            .iter()
            .map(|pid| pid.as_i64().and_then(|pid| pid.try_into().ok()).expect("a pid"))
            .collect();
        assert!(ready["data"].is_string());

        Self {
            child,
            endpoints: joined("endpoints"),
            zookeeper: joined("zookeeper"),
            etcd: joined("etcd"),
            http: joined("http"),
            pids,
            data: data.to_owned(),
        }
    }

    pub fn run(&self, arguments: &[&str]) -> Output {
        quorate(&self.endpoints, arguments)
    }

    pub fn json(&self, arguments: &[&str]) -> Value {
        let output = self.run(&[arguments, &["-o", "json"]].concat());
        assert!(
            output.status.success(),
            "{arguments:?}: {}",
            String::from_utf8_lossy(&output.stderr)
        );
        serde_json::from_slice(&output.stdout).expect("JSON")
    }

    pub fn leader(&self) -> usize {
        let status = self.json(&["cluster", "status"]);
        status["leader"].as_u64().and_then(|id| usize::try_from(id).ok()).expect("an id")
    }
}

impl Drop for Dev {
    fn drop(&mut self) {
        // The system kills its nodes, too.
        let _ = self.child.kill();
        let _ = self.child.wait();

        if std::thread::panicking() {
            for id in 1..=self.pids.len() {
                let log = std::fs::read_to_string(self.data.join(format!("node-{id}.log")));
                print_log(&format!("node {id}"), &log.unwrap_or_else(|error| error.to_string()));
            }
        }
    }
}

pub fn pid(raw: i32) -> Pid {
    Pid::from_raw(raw).expect("not 0")
}

pub fn quorate(endpoints: &str, arguments: &[&str]) -> Output {
    let mut command = Command::new(BINARY);
    command.args(["--endpoints", endpoints]).args(arguments).env_remove("QUORATE_AUTH");
    command.output().expect("the binary runs")
}

/// Returns a command that runs `quorate` with no signal ignored. `nohup` and background jobs of
/// scripts ignore some, and `quorate` would keep that.
pub fn with_default_signals() -> Command {
    let mut command = Command::new("env");
    command.args(["--default-signal", BINARY]);
    command
}
