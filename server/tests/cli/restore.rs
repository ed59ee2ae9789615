//! Runs the steps for restoring and moving nodes in docs/backup.md and docs/members.md exactly as
//! they are written. Only hosts, ports and folders are replaced. Each host is a separate loopback
//! address.
//!
//! Not here: certificates (`tls.rs`), clients whose cluster was restored (`node.rs`).

use std::{
    collections::BTreeMap,
    fs::{self, File},
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
    thread::sleep,
    time::{Duration, Instant},
};

use quorate_seam::free_ports;
use serde_json::Value;

use crate::support::TIMEOUT;

const BINARY: &str = env!("CARGO_BIN_EXE_quorate");
const DOCS: &str =
    concat!(include_str!("../../../docs/backup.md"), include_str!("../../../docs/members.md"));

/// Hosts db1, db2 and so on, each with a folder and at most one node.
struct Hosts {
    dir: tempfile::TempDir,
    /// The documented ports, and those of this test.
    ports: Vec<(&'static str, String)>,
    nodes: BTreeMap<String, Child>,
}

impl Hosts {
    fn new() -> Self {
        let dir = tempfile::tempdir().expect("a folder");
        let free = free_ports(3).expect("free ports").into_iter().map(|port| format!(":{port}"));
        fs::write(
            dir.path().join("quorate.toml"),
            "[listen]\nzookeeper = \"\"\n[recipes]\nstandard = false\n",
        )
        .expect("a file");
        Self {
            dir,
            ports: [":2281", ":2381", ":9181"].into_iter().zip(free).collect(),
            nodes: BTreeMap::new(),
        }
    }

    fn folder(&self, host: &str) -> PathBuf {
        self.dir.path().join(host)
    }

    fn data(&self, host: &str) -> PathBuf {
        self.folder(host).join("data")
    }

    /// Replaces the hosts, ports and folders in a documented word, for a command on `host`.
    fn argument(&self, host: &str, argument: &str) -> String {
        let mut argument =
            argument.replace("/var/lib/quorate", &self.data(host).display().to_string());
        argument = argument.replace("/etc/quorate", &self.dir.path().display().to_string());
        for (documented, here) in &self.ports {
            argument = argument.replace(documented, here);
        }
        (1..=4).fold(argument, |argument, number| {
            argument.replace(&format!("db{number}:"), &format!("127.0.0.{number}:"))
        })
    }

    fn command(&self, host: &str, line: &str) -> Command {
        let mut arguments = line.split_whitespace();
        assert_eq!(arguments.next(), Some("quorate"), "{line}");
        let mut command = Command::new(BINARY);
        fs::create_dir_all(self.folder(host)).expect("a folder");
        command
            .args(arguments.map(|argument| self.argument(host, argument)))
            .current_dir(self.dir.path())
            .stdin(Stdio::null());
        command
    }

    /// Runs a line and returns its standard output. Nodes keep running; all other commands must
    /// succeed.
    fn types(&mut self, host: &str, line: &str) -> String {
        let mut command = self.command(host, line);
        if line.starts_with("quorate serve") {
            let log = File::options()
                .create(true)
                .append(true)
                .open(self.folder(host).join("log"))
                .expect("a file");
            let errors = log.try_clone().expect("a file");
            let node = command.stdout(log).stderr(errors).spawn().expect("starts");
            assert!(self.nodes.insert(host.into(), node).is_none(), "a node runs on {host}");
            return String::new();
        }

        // Retries for a while, because a person types more slowly than a node starts.
        let deadline = Instant::now() + TIMEOUT;
        loop {
            let output = command.output().expect("runs");
            if output.status.success() {
                return String::from_utf8_lossy(&output.stdout).into_owned();
            }
            let errors = String::from_utf8_lossy(&output.stderr);
            assert!(Instant::now() < deadline, "{line}: {errors}\n{}", self.logs());
            sleep(Duration::from_millis(100));
        }
    }

    /// Runs the commands below a heading of the documentation.
    fn follow(&mut self, heading: &str) {
        let section = DOCS.split_once(&format!("## {heading}\n")).expect("a section").1;
        let block = section.split("```").nth(1).expect("a block");
        let mut host = "db1".to_owned();
        for line in block.replace("\\\n", " ").lines().filter(|line| !line.is_empty()) {
            match line.strip_prefix("# on ") {
                Some(place) => {
                    host = if place.starts_with("db") { place.into() } else { "db1".into() }
                }
                None => drop(self.types(&host, line)),
            }
        }
    }

    fn stop(&mut self, host: &str) {
        let mut node = self.nodes.remove(host).expect("runs");
        node.kill().expect("ours");
        node.wait().expect("ours");
    }

    fn logs(&self) -> String {
        let log =
            |host: &String| fs::read_to_string(self.folder(host).join("log")).unwrap_or_default();
        self.nodes.keys().map(|host| format!("{host}:\n{}\n", log(host))).collect()
    }

    /// Returns the roles and peer addresses of all members, from a node on this host.
    fn members(&mut self, host: &str) -> Vec<(String, String)> {
        let listed =
            self.types(host, &format!("quorate member ls -o json --endpoints {host}:2281"));
        let listed: Value = serde_json::from_str(&listed).expect("JSON");
        let text = |member: &Value, key: &str| member[key].as_str().expect("text").to_owned();
        let members = listed.as_array().expect("a list").iter();
        let mut members: Vec<_> =
            members.map(|member| (text(member, "peer_address"), text(member, "role"))).collect();
        members.sort();
        members
    }

    fn peer(&self, host: &str) -> String {
        self.argument(host, &format!("{host}:2381"))
    }

    /// Returns the host of the leader.
    fn leader(&mut self, host: &str) -> String {
        let deadline = Instant::now() + TIMEOUT;
        loop {
            let members = self.members(host);
            let leader =
                members.into_iter().find(|(_, role)| role == "leader").map(|(peer, _)| peer);
            if let Some(host) = self.nodes.keys().find(|host| Some(self.peer(host)) == leader) {
                return host.clone();
            }
            assert!(Instant::now() < deadline, "there is no leader\n{}", self.logs());
            sleep(Duration::from_millis(100));
        }
    }
}

impl Drop for Hosts {
    fn drop(&mut self) {
        for node in self.nodes.values_mut() {
            // It may have exited already.
            let _ = node.kill();
            let _ = node.wait();
        }
    }
}

fn move_away(data: &Path) {
    fs::rename(data, data.with_extension("old")).expect("renames");
}

#[test]
fn a_cluster_of_three_is_restored_and_moved_as_the_documentation_says() {
    let mut hosts = Hosts::new();
    let all = ["db1", "db2", "db3"];
    for host in all {
        let serve = "quorate serve --data /var/lib/quorate --join db1:2381,db2:2381,db3:2381 \
                     --listen HOST:2281 --peer-listen HOST:2381 --http-listen HOST:9181 --config \
                     /etc/quorate/quorate.toml";
        hosts.types(host, &serve.replace("HOST", host));
    }
    hosts.types("db1", "quorate cluster init --endpoints db1:2281 --timeout 60s");
    hosts.types("db1", "quorate create /kept yes --endpoints db1:2281");
    hosts.types("db1", "quorate snapshot save backup.qs --endpoints db1:2281");
    for host in all {
        hosts.stop(host);
        move_away(&hosts.data(host));
    }

    hosts.follow("Restore a cluster of three");
    let voters = |hosts: &Hosts, at: [&str; 3]| at.map(|host| hosts.peer(host)).to_vec();
    let listed = hosts.members("db2");
    assert_eq!(
        listed.iter().map(|(peer, _)| peer.clone()).collect::<Vec<_>>(),
        voters(&hosts, all)
    );
    assert!(listed.iter().all(|(_, role)| role != "learner"), "{listed:?}");
    for host in all {
        assert_eq!(
            hosts.types(host, &format!("quorate get /kept --endpoints {host}:2281")).trim(),
            "yes"
        );
    }

    // Another node becomes the leader, and then fails. The restored node must still be found at its
    // new address.
    hosts.types("db1", "quorate cluster transfer --endpoints db1:2281");
    let leader = hosts.leader("db1");
    assert_ne!(leader, "db1");
    hosts.stop(&leader);
    let other = if leader == "db2" { "db3" } else { "db2" };
    hosts.types("db1", "quorate create /later yes --endpoints db1:2281 --timeout 30s");
    assert_eq!(
        hosts.types(other, &format!("quorate get /later --endpoints {other}:2281")).trim(),
        "yes"
    );
    let back = format!(
        "quorate serve --data /var/lib/quorate --join db1:2381,db2:2381,db3:2381 --listen \
         {leader}:2281 --peer-listen {leader}:2381 --http-listen {leader}:9181 --config \
         /etc/quorate/quorate.toml"
    );
    hosts.types(&leader, &back);
    assert_eq!(
        hosts.types(&leader, &format!("quorate get /later --endpoints {leader}:2281")).trim(),
        "yes"
    );

    hosts.stop("db3");
    hosts.follow("Move a node to another address");
    let deadline = Instant::now() + TIMEOUT;
    while hosts.members("db1").iter().map(|(peer, _)| peer.clone()).collect::<Vec<_>>()
        != voters(&hosts, ["db1", "db2", "db4"])
    {
        assert!(Instant::now() < deadline, "it is not recorded\n{}", hosts.logs());
        sleep(Duration::from_millis(100));
    }
    assert_eq!(hosts.types("db3", "quorate get /later --endpoints db4:2281").trim(), "yes");
    let logs = hosts.logs();
    assert!(logs.contains("a member has another address"), "{logs}");
}
