//! Tests the commands with which operators find faults: `check --before-init` and `debug bundle`.
//!
//! The nodes run on free ports of 127.0.0.1. Not here: the verdicts for each measurement
//! (`cli/before_init.rs`).

#[allow(dead_code)] // only some of its functions are used
use std::{
    collections::BTreeMap,
    fs::File,
    io::Read,
    path::Path,
    process::{Child, Command, Stdio},
};

use flate2::read::GzDecoder;
use quorate_seam::free_ports;
use serde_json::Value;
use tempfile::TempDir;

use crate::{
    dev::{BINARY, quorate},
    support::wait,
};

/// The hash of the super user's password, which must not be in a bundle.
const SUPER: &str = "super:D/InIHSb7yEEbrWz8b9l71RjZJU=";

/// Nodes that belong to no cluster yet. They are killed when this value is dropped.
struct Nodes {
    dir: TempDir,
    running: Vec<Child>,
    clients: Vec<String>,
    peers: Vec<String>,
}

impl Nodes {
    fn start() -> Self {
        let dir = tempfile::tempdir().expect("a folder");
        let ports = free_ports(9).expect("free ports");
        let addresses: Vec<String> = ports.iter().map(|port| format!("127.0.0.1:{port}")).collect();
        let [clients, peers, http] = [0, 3, 6].map(|first| addresses[first..first + 3].to_vec());
        let serve = |at: usize| {
            let mut command = Command::new(BINARY);
            command.args(["serve", "--join", &peers.join(","), "--zookeeper-listen", "", "--data"]);
            command.arg(dir.path().join(at.to_string())).args([
                "--listen",
                &clients[at],
                "--peer-listen",
                &peers[at],
            ]);
            command.args(["--http-listen", &http[at]]).env("QUORATE_AUTH__SUPER_DIGEST", SUPER);
            command
                .env("QUORATE_RECIPES__STANDARD", "false")
                .stdin(Stdio::null())
                .spawn()
                .expect("it runs")
        };

        let running = (0..3).map(serve).collect();
        Self { dir, running, clients, peers }
    }

    /// Runs `check --before-init` and returns its exit code, and the verdict and detail of each
    /// check.
    fn check(&self) -> (Option<i32>, Vec<(String, String, String)>) {
        let output = quorate(&self.clients.join(","), &["check", "--before-init", "-o", "json"]);
        let rows: Value = serde_json::from_slice(&output.stdout).unwrap_or_default();
        let text = |row: &Value, name: &str| row[name].as_str().unwrap_or_default().to_owned();
        let rows = rows.as_array().into_iter().flatten();
        (
            output.status.code(),
            rows.map(|row| (text(row, "check"), text(row, "verdict"), text(row, "detail")))
                .collect(),
        )
    }
}

impl Drop for Nodes {
    fn drop(&mut self) {
        for node in &mut self.running {
            // It may have exited already.
            let _ = node.kill();
            let _ = node.wait();
        }
    }
}

/// Returns the files of an archive.
fn unpacked(path: &Path) -> BTreeMap<String, String> {
    let mut archive = tar::Archive::new(GzDecoder::new(File::open(path).expect("it was written")));
    let entries = archive.entries().expect("an archive");
    let file = |entry: std::io::Result<tar::Entry<'_, GzDecoder<File>>>| {
        let mut entry = entry.expect("an entry");
        let mut text = String::new();
        entry.read_to_string(&mut text).expect("text");
        (entry.path().expect("a name").display().to_string(), text)
    };
    entries.map(file).collect()
}

#[test]
fn hosts_are_tested_before_there_is_a_cluster_and_bundled_afterwards() {
    let mut nodes = Nodes::start();
    // A busy disk is a warning.
    let good = |(code, rows): &(Option<i32>, Vec<_>)| {
        code.is_some_and(|code| code < 2) && !rows.is_empty()
    };
    wait("all hosts are good", || good(&nodes.check()));
    let (_, rows) = nodes.check();
    let count = |check: &str| rows.iter().filter(|(name, ..)| name == check).count();
    assert_eq!(
        ["host", "disk", "network", "clock", "join"].map(count),
        [3, 3, 6, 1, 1],
        "{rows:?}"
    );

    let init = quorate(&nodes.clients[0], &["cluster", "init"]);
    assert!(init.status.success(), "{}", String::from_utf8_lossy(&init.stderr));
    let bundle = nodes.dir.path().join("bundle.tar.gz");
    let path = bundle.display().to_string();
    // The other nodes are found through the first one.
    let written = quorate(&nodes.clients[0], &["debug", "bundle", &path, "-o", "json"]);
    let summary: Value = serde_json::from_slice(&written.stdout).expect("JSON");
    assert_eq!((&summary["nodes"], &summary["asked"]), (&3.into(), &3.into()), "{summary}");
    let files = unpacked(&bundle);
    for client in &nodes.clients {
        let file =
            |name: &str| &files[&format!("quorate-debug/{}/{name}", client.replace(':', "-"))];
        assert!(file("status.json").contains("\"leader\""));
        assert!(file("metrics.txt").contains("quorate_raft_has_leader"));
        assert!(file("log.ndjson").lines().all(|line| serde_json::from_str::<Value>(line).is_ok()));
        assert!(file("log.ndjson").contains("\"serving\""), "{}", file("log.ndjson"));
        assert!(file("settings.json").contains("QUORATE_AUTH__SUPER_DIGEST"));
    }
    assert!(files.values().all(|text| !text.contains(SUPER)), "the bundle has a secret");
    let again = quorate(&nodes.clients[0], &["debug", "bundle", &path]);
    assert_eq!(again.status.code(), Some(4), "it doesn't write over files");

    nodes.running[2].kill().expect("ours");
    nodes.running[2].wait().expect("ours");
    let (code, rows) = nodes.check();
    assert_eq!(code, Some(2));
    let unreachable = rows
        .iter()
        .filter(|(_, verdict, detail)| verdict == "critical" && detail.contains(&nodes.peers[2]));
    assert_eq!(unreachable.count(), 2, "both other nodes can't reach it: {rows:?}");
}
