//! Tests commands that no other test needs, each as a process against a real cluster, and the
//! prompt of `dev`.
//!
//! Not here: commands with their own tests (`basics.rs`, `recipes_cli.rs`, `cert.rs`,
//! `migrate.rs`).

use std::{
    fs,
    io::{BufRead, BufReader, Read, Write},
    net::{TcpListener, TcpStream},
    path::Path,
    process::{Child, Command, Stdio},
    sync::{Arc, Mutex},
};

use serde_json::{Value, json};

use crate::{
    dev::{BINARY, Dev, quorate},
    support::wait,
};

/// A process that is killed when the test ends for any reason.
struct KilledOnDrop(Child);

impl Drop for KilledOnDrop {
    fn drop(&mut self) {
        // It may have exited already.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

#[test]
fn commands_show_the_current_state() {
    let dir = tempfile::tempdir().expect("a folder");
    let cluster = Dev::start(&dir.path().join("data"), &["--nodes", "1"], false);
    let table = [
        ("create /app/a/b/c x --parents", "/app/a/b/c\n"),
        ("create /app/d 12345", "/app/d\n"),
        ("tree /app", "/app\n├── a\n│   └── b\n│       └── c\n└── d\n"),
        ("tree /app --depth 1", "/app\n├── a\n└── d\n"),
        ("getAllChildrenNumber /app -o json", "{\"path\":\"/app\",\"count\":4}\n"),
        ("getEphemerals /", ""),
        ("setAcl /app/d world:anyone:cdr", ""),
        (
            "getAcl /app/d -o json",
            "[{\"scheme\":\"world\",\"id\":\"anyone\",\"permissions\":\"cdr\"}]\n",
        ),
        ("setquota -n 100 /app", ""),
        ("setquota -B 5000 /app", ""),
        ("delquota -n /app", ""),
        ("deleteall /app/a -o json", "{\"deleted\":3}\n"),
        ("ls /app", "d\n"),
    ];

    for (line, expected) in table {
        let output = cluster.run(&line.split(' ').collect::<Vec<_>>());
        let output_text = String::from_utf8_lossy(&output.stdout);
        let errors = String::from_utf8_lossy(&output.stderr);
        assert!(
            output.status.success() && output_text == expected,
            "{line}: {output_text}{errors}"
        );
    }

    let quota = cluster.json(&["listquota", "/app"]);
    assert_eq!(
        (&quota["count_limit"], &quota["bytes_hard_limit"]),
        (&Value::Null, &json!(5000)),
        "{quota}"
    );
    assert!(cluster.run(&["delquota", "/app"]).status.success());

    let missing = cluster.run(&["listquota", "/app"]);
    assert_eq!(missing.status.code(), Some(6), "there is none any more");
    assert!(
        String::from_utf8_lossy(&missing.stderr).contains("/app: it has no quota"),
        "the znode is there"
    );

    let before = cluster.json(&["create", "/last", ""])["stat"]["czxid"].clone();
    assert!(number(&cluster.json(&["sync"])["zxid"]) >= number(&before));
    let keys = cluster.json(&["options"]);
    assert!(
        keys.as_array()
            .is_some_and(|keys| keys.iter().any(|key| key["key"] == "raft.heartbeat_ms")),
        "{keys}"
    );
    assert!(String::from_utf8_lossy(&cluster.run(&["options"]).stdout).contains("--endpoints"));
}

#[test]
fn sessions_are_listed_and_ended() {
    let dir = tempfile::tempdir().expect("a folder");
    let cluster = Dev::start(&dir.path().join("data"), &["--nodes", "1"], false);
    let mut owner = Command::new(BINARY);
    owner.args(["--endpoints", &cluster.endpoints, "create", "/here", "--ephemeral"]);
    let mut owner = KilledOnDrop(
        owner.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().expect("it starts"),
    );
    let mut line = String::new();
    BufReader::new(owner.0.stdout.take().expect("piped")).read_line(&mut line).expect("a line");
    assert_eq!(line, "/here\n");

    let listed = cluster.json(&["session", "ls"]);
    let [session] = &listed.as_array().expect("a list")[..] else { panic!("{listed}") };
    assert_eq!((&session["node"], &session["ephemerals"]), (&json!("1"), &json!(1)), "{session}");
    let id = session["id"].as_str().expect("a text");
    assert_eq!(cluster.json(&["session", "show", id])["id"], id);
    assert_eq!(cluster.json(&["getEphemerals"]), json!([{"path": "/here", "session": id}]));
    assert_eq!(cluster.json(&["session", "close", id])["session"], id);
    assert_eq!(cluster.run(&["session", "show", id]).status.code(), Some(6));
    assert_eq!(
        cluster.run(&["stat", "/here"]).status.code(),
        Some(6),
        "its ephemeral goes with it"
    );
    assert_eq!(owner.0.wait().expect("ours").code(), Some(1), "its owner is notified");
    let mut message = String::new();
    owner.0.stderr.take().expect("piped").read_to_string(&mut message).expect("text");
    assert!(message.contains("the session was lost"), "{message}");
}

#[test]
fn members_are_added_promoted_and_removed_by_command() {
    let dir = tempfile::tempdir().expect("a folder");
    let cluster = Dev::start(&dir.path().join("data"), &[], false);
    let leader = cluster.leader();
    let next = leader as u64 % 3 + 1;
    assert_eq!(
        cluster.json(&["cluster", "transfer", &next.to_string()])["members"]
            .as_array()
            .map(Vec::len),
        Some(3)
    );
    let leads = |condition: &dyn Fn(&Value) -> bool| {
        wait("the other to lead", || {
            let output = cluster.run(&["cluster", "status", "-o", "json"]);
            serde_json::from_slice(&output.stdout)
                .is_ok_and(|status: Value| condition(&status["leader"]))
        });
    };
    leads(&|now| *now == next);
    assert!(cluster.run(&["cluster", "transfer"]).status.success());
    leads(&|now| !now.is_null() && *now != next);
    let token = cluster.json(&["cluster", "token"]);
    assert!(token["token"].as_str().is_some_and(|token| token.len() == 32), "{token}");

    // Two more nodes with empty directories, which don't know of any cluster.
    let (nodes, peers): (Vec<KilledOnDrop>, Vec<String>) =
        ["fourth", "fifth"].iter().map(|name| empty(&dir.path().join(name))).unzip();
    let member = |peer: &str| {
        let all = cluster.json(&["member", "ls"]);
        let found = all
            .as_array()
            .expect("a list")
            .iter()
            .find(|member| member["peer_address"] == peer)
            .cloned();
        found.map(|member| (member["id"].to_string(), member["role"].clone()))
    };
    wait("the node to listen", || cluster.run(&["member", "add", &peers[0]]).status.success());
    let (fourth, role) = member(&peers[0]).expect("it is one");
    assert_eq!(role, "learner");
    let run = |arguments: &[&str]| {
        let output = cluster.run(arguments);
        assert!(
            output.status.success(),
            "{arguments:?}: {}",
            String::from_utf8_lossy(&output.stderr)
        );
    };
    run(&["member", "promote", &fourth]);
    assert_ne!(member(&peers[0]).expect("it is one").1, "learner");
    wait("the node to listen", || cluster.run(&["member", "add", &peers[1]]).status.success());
    let (fifth, _) = member(&peers[1]).expect("it is one");
    run(&["member", "replace", &fourth, &fifth]);
    assert_eq!(member(&peers[0]), None);
    assert_ne!(member(&peers[1]).expect("it is one").1, "learner");
    run(&["member", "remove", &fifth]);
    assert_eq!(cluster.json(&["member", "ls"]).as_array().map(Vec::len), Some(3));
    drop(nodes);
}

/// Starts an empty node that waits to be added, and returns its peer address.
fn empty(data: &Path) -> (KilledOnDrop, String) {
    let ports = quorate_seam::free_ports(3).expect("free ports");
    let [client, peer, http] = [0, 1, 2].map(|at| format!("127.0.0.1:{}", ports[at]));
    let mut command = Command::new(BINARY);
    command.args(["serve", "--listen", &client, "--peer-listen", &peer, "--http-listen", &http]);
    command.args(["--zookeeper-listen", "", "--data"]).arg(data).stderr(Stdio::null());
    (KilledOnDrop(command.spawn().expect("a node starts")), peer)
}

#[test]
fn the_first_resource_of_a_new_cluster_waits_for_its_recipe() {
    let dir = tempfile::tempdir().expect("a folder");
    let ports = quorate_seam::free_ports(3).expect("free ports");
    let [client, peer, http] = [0, 1, 2].map(|at| format!("127.0.0.1:{}", ports[at]));
    let mut serve = Command::new(BINARY);
    serve.args(["serve", "--listen", &client, "--peer-listen", &peer, "--http-listen", &http]);
    serve.args(["--zookeeper-listen", "", "--set", "cluster.single=true", "--data"]);
    let _node = KilledOnDrop(serve.arg(dir.path()).stderr(Stdio::null()).spawn().expect("starts"));

    let run = |words: &[&str]| {
        let mut command = Command::new(BINARY);
        command.args(words).args(["--endpoints", &client, "--timeout", "5m"]);
        command.output().expect("it runs")
    };
    wait("the cluster to answer", || run(&["ls", "/"]).status.success());
    let created = run(&["part", "create", "orders", "--partitions", "2"]);
    assert!(created.status.success(), "{}", String::from_utf8_lossy(&created.stderr));
}

#[test]
fn a_benchmark_leaves_out_a_first_host_that_has_failed() {
    let dir = tempfile::tempdir().expect("a folder");
    let cluster = Dev::start(&dir.path().join("data"), &["--nodes", "1"], true);
    let scratch = dir.path().to_str().expect("UTF-8");
    let failed = format!("127.0.0.1:{}", quorate_seam::free_ports(1).expect("a free port")[0]);

    let native = cluster.endpoints.trim_start_matches("quorate://");
    for (protocol, host) in [("native", native), ("zookeeper", &cluster.zookeeper)] {
        let target = format!("{failed},{host}");
        let load = ["bench", "put", "--clients", "2", "--count", "20", "--dir", scratch];
        let output =
            cluster.run(&[&load[..], &["--protocol", protocol, "--target", &target]].concat());

        let remarks = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success(), "{remarks}");
        assert!(remarks.contains(&format!("{failed} can't be reached")), "{remarks}");
    }
    assert_eq!(cluster.json(&["ls", "/"]), json!(["quorate", "zookeeper"]));
}

#[test]
fn a_benchmark_reports_although_its_first_host_fails_during_the_load() {
    let dir = tempfile::tempdir().expect("a folder");
    let cluster = Dev::start(&dir.path().join("data"), &["--nodes", "1"], true);
    let node = cluster.endpoints.trim_start_matches("quorate://").to_owned();

    // The first host passes on three connections and is gone: the probe, the preparation, the load.
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let target = format!("{},{node}", listener.local_addr().expect("bound"));
    std::thread::spawn(move || {
        for client in listener.incoming().take(3) {
            let client = client.expect("a connection");
            let server = TcpStream::connect(&node).expect("the node listens");
            for (from, to) in [(&client, &server), (&server, &client)] {
                let mut from = from.try_clone().expect("a socket");
                let mut to = to.try_clone().expect("a socket");
                std::thread::spawn(move || std::io::copy(&mut from, &mut to));
            }
        }
    });

    let scratch = dir.path().to_str().expect("UTF-8");
    let load = ["bench", "put", "--clients", "1", "--count", "20", "--dir", scratch];
    measured("put", &cluster.json(&[&load[..], &["--target", &target]].concat()));
    assert_eq!(cluster.json(&["ls", "/"]), json!(["quorate", "zookeeper"]));
}

#[test]
fn every_load_is_measured() {
    let dir = tempfile::tempdir().expect("a folder");
    let cluster = Dev::start(&dir.path().join("data"), &["--nodes", "1"], true);
    let scratch = dir.path().to_str().expect("UTF-8");
    let tiny =
        ["--clients", "2", "--count", "20", "--seconds", "1", "--parents", "2", "--dir", scratch];
    let port = ["--protocol", "zookeeper", "--target", &cluster.zookeeper];

    // All at the same time, because each spends most of its time measuring the disk.
    std::thread::scope(|scope| {
        for load in
            ["put", "get", "create", "mixed", "watch", "session", "lock", "elect", "queue", "call"]
        {
            scope.spawn(|| measured(load, &cluster.json(&[&["bench", load], &tiny[..]].concat())));
        }
        for protocol in [&port[..], &[]] {
            let paced = [&["bench", "put", "--rate", "100"], protocol, &tiny].concat();
            let cluster = &cluster;
            scope.spawn(move || measured("put", &cluster.json(&paced)));
        }
        for load in ["hold", "get", "lock"] {
            scope.spawn(|| {
                measured(load, &cluster.json(&[&["bench", load], &port[..], &tiny].concat()))
            });
        }
    });
    assert_eq!(
        cluster.json(&["ls", "/"]),
        json!(["quorate", "zookeeper"]),
        "nothing is left behind"
    );
}

fn measured(load: &str, report: &Value) {
    assert_eq!((&report["load"], &report["failed"]), (&json!(load), &json!(0)), "{report}");
    // With --count 20, watches may receive more events until the load stops, and `hold` counts
    // sessions and watches.
    let ops = report["ops"].as_u64().expect("a number");
    assert!(ops == 20 || ops > 20 && ["watch", "hold"].contains(&load), "{report}");
    assert!(
        report["floor_before"]["fdatasync_p50_us"].as_f64().is_some_and(|time| time > 0.0),
        "{report}"
    );
}

fn number(text: &Value) -> u64 {
    text.as_str().and_then(|text| text.parse().ok()).expect("a number, as a string")
}

/// `dev` on a terminal, which `script` (of util-linux) provides.
struct Terminal {
    process: KilledOnDrop,
    output: Arc<Mutex<String>>,
}

const PROMPT: &str = "quorate dev> ";

impl Terminal {
    fn start(data: &Path) -> Self {
        let dev = format!("exec '{BINARY}' dev --random-ports --data '{}'", data.display());
        let mut command = Command::new("script");
        command.args(["--quiet", "--flush", "--return", "--command", &dev, "/dev/null"]);
        command.env("SHELL", "/bin/sh").env("QUORATE_RECIPES__STANDARD", "false");
        let mut child = command
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .expect("util-linux is here");
        let mut out = child.stdout.take().expect("piped");
        let output = Arc::new(Mutex::new(String::new()));
        let received = output.clone();

        // The thread exits together with the process.
        std::thread::spawn(move || {
            let mut bytes = [0; 4096];
            while let Ok(count @ 1..) = out.read(&mut bytes) {
                *received.lock().expect("not poisoned") +=
                    &String::from_utf8_lossy(&bytes[..count]);
            }
        });

        let terminal = Self { process: KilledOnDrop(child), output };
        terminal.until(PROMPT);
        terminal
    }

    fn output(&self) -> String {
        self.output.lock().expect("not poisoned").clone()
    }

    /// Waits for these words. Returns all output up to them, and removes it.
    fn until(&self, text: &str) -> String {
        wait(text, || self.output().contains(text));
        let mut output = self.output.lock().expect("not poisoned");
        let end = output.find(text).expect("seen") + text.len();
        output.drain(..end).collect()
    }

    /// Types a line and returns the answer.
    fn command(&mut self, line: &str) -> String {
        let input = self.process.0.stdin.as_mut().expect("piped");
        input.write_all(format!("{line}\n").as_bytes()).expect("it reads");
        self.until(PROMPT)
    }
}

#[test]
fn the_prompt_of_dev_kills_pauses_and_restarts_nodes() {
    let dir = tempfile::tempdir().expect("a folder");
    let mut terminal = Terminal::start(dir.path());
    let layout: Value =
        serde_json::from_slice(&fs::read(dir.path().join("dev.json")).expect("kept"))
            .expect("JSON");
    let address = |node: u64| format!("127.0.0.1:{}", layout["ports"][node as usize - 1][0]);
    let status = |node: u64| -> Value {
        let output =
            quorate(&address(node), &["cluster", "status", "-o", "json", "--timeout", "2s"]);
        serde_json::from_slice(&output.stdout).unwrap_or_default()
    };

    // One request for the status can time out on a busy machine.
    let mut leader = 0;
    wait("a node leads", || {
        leader = status(1)["leader"].as_u64().unwrap_or(0);
        leader != 0
    });
    let next = leader % 3 + 1;
    assert!(terminal.command("leader").contains(&format!("node {leader} leads, term ")));
    assert!(
        terminal
            .command("frobnicate")
            .contains("kill N, restart N, pause N, resume N (N from 1 to 3)")
    );
    assert!(terminal.command("kill 4").contains("kill N, restart N"), "there is no fourth");
    let members = terminal.command("status");
    assert!((1..=3).all(|node| members.contains(&address(node))), "{members}");

    terminal.command(&format!("pause {next}"));
    let reachable = |node: u64| status(leader)["members"][node as usize - 1]["reachable"] == true;
    wait("it falls silent", || !reachable(next));
    terminal.command(&format!("resume {next}"));
    wait("it is back", || reachable(next));

    terminal.command(&format!("kill {leader}"));
    terminal.until(&format!(
        "node {leader} has exited (signal: 9 (SIGKILL)); `restart {leader}` starts it again"
    ));
    assert!(
        terminal
            .command(&format!("pause {leader}"))
            .contains(&format!("node {leader} is not running"))
    );
    wait("another leads", || {
        let answer = terminal.command("leader");
        answer.contains(" leads, term ") && !answer.contains(&format!("node {leader} leads"))
    });
    assert!(
        terminal
            .command(&format!("restart {leader}"))
            .contains(&format!("node {leader} is starting"))
    );
    wait("it serves again", || !status(leader)["leader"].is_null());

    let input = terminal.process.0.stdin.as_mut().expect("piped");
    input.write_all(b"quit\n").expect("it reads");
    wait("dev ends", || terminal.process.0.try_wait().expect("ours").is_some());
    assert!(terminal.process.0.wait().expect("ours").success());
    for node in 1..=3 {
        assert!(status(node).is_null(), "node {node} is still there");
    }
}
