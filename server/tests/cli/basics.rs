//! Tests the command line with real processes: `dev`, an import during which the leader is killed,
//! export, backup, restore.
//!
//! Every test starts its own cluster on random ports, and kills its own processes by their ids. Not
//! here: output for people. Only JSON and exit codes are stable.

use std::{
    fs,
    io::{BufRead, BufReader},
    os::{
        linux::net::SocketAddrExt,
        unix::net::{SocketAddr, UnixDatagram},
    },
    path::Path,
    process::{Child, Command, Stdio},
};

use rustix::process::{Signal, kill_process, test_kill_process};
use serde_json::{Value, json};

use crate::{
    dev::{BINARY, Dev, pid, quorate},
    support::{TIMEOUT, wait},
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

/// Stops a cluster like Ctrl-C does.
fn interrupt(cluster: &mut Dev) {
    kill_process(pid(cluster.child.id().try_into().expect("a pid")), Signal::INT).expect("it runs");
    wait("dev ends", || cluster.child.try_wait().expect("ours").is_some());
}

/// Creates files of all sizes, always the same ones: many small ones, empty ones, and some that are
/// stored in parts.
fn files(dir: &Path, folders: usize, each: usize) {
    for folder in 0..folders {
        let below = dir.join(format!("folder {folder}"));
        fs::create_dir_all(below.join("empty")).expect("a folder");
        for number in 0..each {
            let size = match number {
                0 => 0,
                1 => 1_500_000 + folder,
                n => (n * 7919 + folder) % 3000,
            };
            let byte = |at: usize| ((at * 31 + folder * 7 + number) % 251) as u8;
            fs::write(
                below.join(format!("file-{number}")),
                (0..size).map(byte).collect::<Vec<u8>>(),
            )
            .expect("a file");
        }
    }

    // A file that begins like a manifest must still be treated as data.
    fs::write(dir.join("fake"), b"quorate-parts 1\n{}").expect("a file");
    std::os::unix::fs::symlink("/etc/passwd", dir.join("link")).expect("a link");
}

/// Returns every folder and file below `dir`, with its contents.
fn tree(dir: &Path) -> Vec<(String, Option<Vec<u8>>)> {
    let mut found = Vec::new();
    let mut waiting = vec![dir.to_path_buf()];
    while let Some(folder) = waiting.pop() {
        for entry in fs::read_dir(folder).expect("a folder") {
            let path = entry.expect("an entry").path();
            let name = path.strip_prefix(dir).expect("below").display().to_string();
            if path.is_symlink() {
                continue;
            } else if path.is_dir() {
                found.push((name, None));
                waiting.push(path);
            } else {
                found.push((name, Some(fs::read(&path).expect("a file"))));
            }
        }
    }

    found.sort();
    found
}

#[test]
fn an_import_survives_its_leader_and_comes_back_the_same() {
    let dir = tempfile::tempdir().expect("a folder");
    let source = dir.path().join("source");
    let copy = dir.path().join("copy");
    files(&source, 20, 60);
    let cluster = Dev::start(&dir.path().join("data"), &[], false);
    let leader = cluster.leader();
    let mut import = Command::new(BINARY)
        .args(["--endpoints", &cluster.endpoints, "-o", "json", "import", "dir"])
        .arg(&source)
        .args(["--at", "/docs"])
        .stdout(Stdio::piped())
        .spawn()
        .expect("import starts");
    // In the middle of the import: some of the files are stored, but not all.
    wait("the import begins", || {
        let count = cluster.run(&["ls", "/docs"]);
        count.status.success() && String::from_utf8_lossy(&count.stdout).lines().count() > 3
    });
    kill_process(pid(cluster.pids[leader - 1]), Signal::KILL).expect("the leader runs");
    let mut summary = String::new();
    BufReader::new(import.stdout.take().expect("piped")).read_line(&mut summary).expect("a line");
    assert!(import.wait().expect("ours").success(), "{summary}");
    let summary: Value = serde_json::from_str(&summary).expect("JSON");
    assert_eq!(summary["failed"], 0, "{summary}");
    assert_eq!(
        (&summary["files"], &summary["skipped_links"], &summary["in_parts"]),
        (&1201.into(), &1.into(), &21.into())
    );

    let copied = copy.to_str().expect("UTF-8");
    let exported = cluster.json(&["export", "dir", "/docs", copied]);
    assert_eq!(exported["failed"], 0, "{exported}");
    assert!(tree(&source) == tree(&copy), "what was exported is not what was imported");
    let again = cluster.run(&["export", "dir", "/docs", copied]);
    assert_eq!(again.status.code(), Some(4), "it refuses to write over files");

    // A file in parts is read as one file, and its parts are hidden.
    let big = cluster.run(&["get", "/docs/folder 3/file-1"]);
    assert!(big.stdout == fs::read(source.join("folder 3/file-1")).expect("a file"));
    let names = String::from_utf8(cluster.run(&["ls", "/docs/folder 3"]).stdout).expect("UTF-8");
    assert!(!names.contains("quorate-parts"), "{names}");

    // Import again, with one file smaller than before: nothing fails, and its old parts are
    // deleted.
    fs::write(source.join("folder 3/file-1"), b"small now").expect("a file");
    let source_text = source.to_str().expect("UTF-8");
    let again = cluster.json(&["import", "dir", source_text, "--at", "/docs"]);
    assert_eq!((&again["failed"], &again["in_parts"]), (&0.into(), &20.into()), "{again}");
    assert_eq!(cluster.run(&["get", "/docs/folder 3/file-1"]).stdout, b"small now");
    assert_eq!(
        cluster.run(&["stat", "/docs/folder 3/.quorate-parts"]).status.code(),
        Some(6),
        "old parts are removed"
    );
}

#[test]
fn commands_exit_with_the_documented_codes() {
    let dir = tempfile::tempdir().expect("a folder");
    let cluster = Dev::start(&dir.path().join("data"), &["--nodes", "1"], false);
    let code = |arguments: &[&str]| cluster.run(arguments).status.code();
    assert_eq!(code(&["create", "/a", "x"]), Some(0));
    assert_eq!(code(&["create", "/a", "x"]), Some(4));
    assert_eq!(code(&["get", "/none"]), Some(6));
    assert_eq!(code(&["set", "/a", "y", "--version", "7"]), Some(4));
    assert_eq!(code(&["get", "a"]), Some(2));
    assert_eq!(code(&["frobnicate"]), Some(2));
    assert_eq!(
        code(&["create", "/mine", "x", "--acl", "digest:ann:3y6HFOnxQ2LX0zWp4pLcjGrCf+w=:cdrwa"]),
        Some(0)
    );
    assert_eq!(code(&["get", "/mine"]), Some(5));
    assert_eq!(code(&["txn", "--if", "absent /a", "set /a z"]), Some(4));
    assert_eq!(code(&["check"]), Some(0));
    let unreachable = quorate("127.0.0.1:1", &["get", "/a", "--timeout", "500ms"]);
    assert_eq!(
        unreachable.status.code(),
        Some(3),
        "{}",
        String::from_utf8_lossy(&unreachable.stderr)
    );

    let got = cluster.json(&["get", "/a"]);
    assert_eq!((&got["data"], &got["encoding"]), (&"x".into(), &"utf8".into()));
    assert!(got["stat"]["czxid"].is_string() && got["stat"]["version"] == 0, "{got}");
    let listed = cluster.json(&["ls", "/"]);
    assert_eq!(listed, serde_json::json!(["a", "mine", "zookeeper"]));
    assert_eq!(cluster.json(&["cluster", "status"])["leader"], 1);

    // A watch with an earlier zxid reports all changes since then, one object per line.
    let from = got["stat"]["czxid"].as_str().expect("a zxid");
    assert_eq!(code(&["set", "/a", "later"]), Some(0));
    let event = cluster.json(&["watch", "/a", "--from", from, "--count", "1", "--values"]);
    assert_eq!(
        (&event["kind"], &event["path"], &event["data"]),
        (&"changed".into(), &"/a".into(), &"later".into())
    );
}

#[test]
fn an_interrupt_leaves_no_process_and_keeps_the_data() {
    let dir = tempfile::tempdir().expect("a folder");
    let data = dir.path().join("data");
    let mut first = Dev::start(&data, &[], false);
    assert!(first.run(&["create", "/kept", "x"]).status.success());
    interrupt(&mut first);
    for &node in &first.pids {
        assert!(test_kill_process(pid(node)).is_err(), "node {node} is still there");
    }
    let mut second = Dev::start(&data, &[], false);
    assert_eq!(second.endpoints, first.endpoints, "nodes keep their addresses");
    assert_eq!(second.run(&["get", "/kept"]).stdout, b"x");
    // A process that was killed can't stop its nodes, so the system kills them.
    second.child.kill().expect("ours");
    second.child.wait().expect("ours");
    for &node in &second.pids {
        wait("nodes die with dev", || test_kill_process(pid(node)).is_err());
    }
}

#[test]
fn a_backup_becomes_a_new_cluster() {
    let dir = tempfile::tempdir().expect("a folder");
    let backup = dir.path().join("b.qs");
    let data = dir.path().join("restored");
    let backup = backup.to_str().expect("UTF-8");
    let data = data.to_str().expect("UTF-8");
    let cluster = Dev::start(&dir.path().join("data"), &["--nodes", "1"], false);
    assert!(cluster.run(&["create", "/saved", "x"]).status.success());
    let saved = cluster.json(&["snapshot", "save", backup]);
    assert_eq!(
        cluster.run(&["snapshot", "save", backup]).status.code(),
        Some(4),
        "it refuses to write over a backup"
    );
    assert_eq!(cluster.json(&["snapshot", "verify", backup])["digest"], saved["digest"]);

    let ports: Vec<String> = (0..3).map(|_| free_port()).collect();
    let restored = cluster.json(&[
        "snapshot",
        "restore",
        backup,
        "--data",
        data,
        "--listen",
        &ports[0],
        "--peer-listen",
        &ports[1],
    ]);
    assert!(
        number(&restored["zxid_base"]) > number(&saved["zxid"]),
        "rules.md 7: zxids never run backwards"
    );
    let node = serve(data, &ports);
    wait("the restored node serves", || {
        quorate(&ports[0], &["get", "/saved", "--timeout", "1s"]).stdout == b"x"
    });
    let created = quorate(&ports[0], &["create", "/new", "y", "-o", "json"]);
    let created: Value = serde_json::from_slice(&created.stdout).expect("JSON");
    assert!(number(&created["stat"]["czxid"]) > number(&restored["zxid_base"]));

    // A recovery includes everything that the node knows, even what is only in its log.
    assert_eq!(
        quorate("", &["recover", "--data", data]).status.code(),
        Some(2),
        "it needs the flag as a confirmation"
    );
    let locked = quorate("", &["recover", "--force-new-cluster", "--data", data]);
    assert_eq!(
        locked.status.code(),
        Some(2),
        "a node runs on it: {}",
        String::from_utf8_lossy(&locked.stderr)
    );
    drop(node);
    let recovered = quorate("", &["recover", "--force-new-cluster", "--data", data, "-o", "json"]);
    let recovered: Value = serde_json::from_slice(&recovered.stdout).expect("JSON");
    assert!(number(&recovered["zxid_base"]) > number(&created["stat"]["czxid"]));
    let _node = serve(data, &ports);
    wait("the recovered node serves", || {
        quorate(&ports[0], &["get", "/new", "--timeout", "1s"]).stdout == b"y"
    });

    assert!(quorate(&ports[0], &["set", "/new", "y"]).status.success());
    http_answers(&ports[2]);
}

#[test]
fn the_state_of_recipes_is_in_a_backup_and_in_no_folder() {
    let dir = tempfile::tempdir().expect("a folder");
    let file = |name: &str| dir.path().join(name).display().to_string();
    let cluster = Dev::start(&dir.path().join("data"), &["--nodes", "1"], true);
    let add = ["call", "counter", "add", r#"{"key":"visits","delta":7}"#];
    assert!(cluster.run(&add).status.success());
    assert!(cluster.run(&["create", "/ours", "x"]).status.success());

    let refused = |arguments: &[&str]| {
        let output = cluster.run(arguments);
        let message = String::from_utf8(output.stderr).expect("text");
        assert_eq!(output.status.code(), Some(5), "{arguments:?}: {message}");
        assert!(message.contains("belongs to the recipes"), "{arguments:?}: {message}");
    };

    // An export from a higher path leaves the recipes out and says so. Everything else is exported.
    let done = cluster.json(&["export", "dir", "/", &file("all")]);
    assert_eq!(
        (&done["left_out"], &done["failed"]),
        (&json!(["/quorate/recipes"]), &json!(0)),
        "{done}"
    );
    assert_eq!(std::fs::read(dir.path().join("all/ours")).expect("exported"), b"x");
    assert!(!dir.path().join("all/quorate/recipes").exists());

    std::fs::create_dir_all(dir.path().join("more/recipes/counter")).expect("folders");
    for path in ["/quorate/recipes", "/quorate/recipes/counter"] {
        refused(&["export", "dir", path, &file("some")]);
        refused(&["import", "dir", &file("more"), "--at", path]);
        refused(&["set", path, "x"]);
    }

    refused(&["create", "/quorate/recipes/counter/mine", "x"]);
    refused(&["rm", "--recursive", "/quorate/recipes/lock"]);

    // Files that would be stored there are named in the error, and the command fails.
    let output = cluster.run(&["import", "dir", &file("more"), "--at", "/quorate"]);
    let message = String::from_utf8(output.stderr).expect("text");
    assert!(
        !output.status.success()
            && message.contains("/quorate/recipes: what is there belongs to the recipes"),
        "{message}"
    );

    // A backup includes the recipes with their components.
    cluster.json(&["snapshot", "save", &file("backup")]);
    drop(cluster);
    let ports: Vec<String> = (0..3).map(|_| free_port()).collect();
    let backup = file("backup");
    let data = file("restored");
    let restore = [
        "snapshot",
        "restore",
        &backup,
        "--data",
        &data,
        "--listen",
        &ports[0],
        "--peer-listen",
        &ports[1],
    ];
    assert!(quorate("", &restore).status.success());

    let _node = serve(&data, &ports);
    wait("the restored node serves", || {
        let output = quorate(
            &ports[0],
            &["query", "counter", "get", r#"{"key":"visits"}"#, "--timeout", "5s"],
        );
        String::from_utf8_lossy(&output.stdout).contains(r#""value":7"#)
    });
}

/// Checks health, metrics and reads over HTTP, and that requests for other host names are refused.
fn http_answers(address: &str) {
    let get = |path: &str, host: &str| {
        use std::io::{Read, Write};
        let mut stream = std::net::TcpStream::connect(address).expect("it listens");
        write!(stream, "GET {path} HTTP/1.1\r\nHost: {host}\r\nConnection: close\r\n\r\n")
            .expect("sent");
        let mut text = String::new();
        stream.read_to_string(&mut text).expect("an answer");
        let code: u16 =
            text.split(' ').nth(1).and_then(|code| code.parse().ok()).expect("a status");
        (code, text)
    };
    assert_eq!(get("/livez", "localhost").0, 200);

    let (code, text) = get("/readyz?verbose", "localhost");
    assert!(code == 200 && text.contains("[+] leader"), "{text}");
    let metrics = get("/metrics", "localhost").1;
    for line in [
        "quorate_raft_is_leader 1",
        "quorate_raft_fault_margin 0",
        "quorate_requests_total{op=\"get\",proto=\"native\",code=\"Ok\"} ",
        "quorate_request_seconds_count{op=\"get\",proto=\"native\",outcome=\"done\"} ",
    ] {
        assert!(
            metrics.lines().any(|found| found.starts_with(line)),
            "{line} is missing in\n{metrics}"
        );
    }

    for name in ["wal_fsync", "apply", "raft_quorum_ack", "raft_propose_duration"] {
        let start = format!("quorate_{name}_seconds_count ");
        let count = metrics.lines().find_map(|line| line.strip_prefix(&start)?.parse::<u64>().ok());
        assert!(count.is_some_and(|count| count > 0), "{name}: {count:?} in\n{metrics}");
    }

    let (code, text) = get("/v1/znode?path=/new", "localhost");
    assert!(code == 200 && text.contains(r#""data":"y""#), "{text}");
    assert!(get("/v1/children?path=/", "localhost").1.contains(r#""saved""#));
    assert!(get("/v1/status", "localhost").1.contains(r#""leader":1"#));
    assert_eq!(get("/v1/znode?path=/none", "localhost").0, 404);
    assert_eq!(get("/v1/status", "evil.example").0, 421);
    for host in ["quorate:9181", "quorate.default.svc:9181", "flags.example"] {
        assert_eq!(get("/v1/status", host).0, 200, "{host}");
    }

    // Health checks and Prometheus use the address of the pod, or a name in their network.
    assert_eq!(
        (get("/livez", "10.1.2.3:9181").0, get("/v1/status", "10.1.2.3:9181").0),
        (200, 200)
    );
    assert_eq!(get("/metrics", "quorate-0.quorate.svc:9181").0, 200);
    assert!(
        metrics.contains("text/plain; version=0.0.4")
            && metrics.contains("# TYPE quorate_requests_total counter")
    );

    let (code, page) = get("/", "localhost");
    assert!(
        code == 200 && page.contains("in service, node 1 leads") && page.contains("/metrics\n"),
        "{page}"
    );
}

fn number(text: &Value) -> u64 {
    text.as_str().and_then(|text| text.parse().ok()).expect("a number, as a string")
}

fn free_port() -> String {
    format!("127.0.0.1:{}", quorate_seam::free_ports(1).expect("a port")[0])
}

fn serve(data: &str, ports: &[String]) -> KilledOnDrop {
    let mut command = Command::new(BINARY);
    // A node whose data lack them would install them, and wouldn't be ready until then.
    command.env("QUORATE_RECIPES__STANDARD", "false");
    command.args([
        "serve",
        "--data",
        data,
        "--listen",
        &ports[0],
        "--peer-listen",
        &ports[1],
        "--http-listen",
        &ports[2],
        "--zookeeper-listen",
        "",
        "--set=listen.http_names=quorate.default.svc,flags.example",
    ]);
    KilledOnDrop(command.stderr(Stdio::null()).spawn().expect("a node starts"))
}

#[test]
fn a_pipe_that_its_reader_closes_is_no_failure() {
    let mut child = Command::new(BINARY)
        .args(["completion", "bash"])
        .stdout(Stdio::piped())
        .spawn()
        .expect("the binary runs");
    drop(child.stdout.take());
    assert!(child.wait().expect("ours").success());
}

#[test]
fn a_node_by_itself_creates_its_cluster_and_notifies_systemd() {
    let dir = tempfile::tempdir().expect("a folder");
    let path = dir.path().join("notify");
    let socket = UnixDatagram::bind(&path).expect("a short path");
    check_notifications(dir.path(), &socket, path.to_str().expect("UTF-8"));
}

#[test]
fn an_abstract_socket_gets_the_notifications_for_systemd() {
    let dir = tempfile::tempdir().expect("a folder");
    // No other test has the name of this folder.
    let name = dir.path().to_str().expect("UTF-8");
    let address = SocketAddr::from_abstract_name(name).expect("a short name");
    let socket = UnixDatagram::bind_addr(&address).expect("a free name");
    check_notifications(dir.path(), &socket, &format!("@{name}"));
}

/// Starts and stops a node that creates its own cluster, and reads its notifications from `socket`.
fn check_notifications(folder: &Path, socket: &UnixDatagram, socket_name: &str) {
    let data = folder.join("data");
    let mut command = Command::new(BINARY);
    command.args(["serve", "--set", "cluster.single=true", "--data"]).arg(&data);
    for key in ["client", "peer", "zookeeper", "http"] {
        command.args(["--set", &format!("listen.{key}=127.0.0.1:0")]);
    }
    command
        .env("QUORATE_RECIPES__STANDARD", "false")
        .env("NOTIFY_SOCKET", socket_name)
        .env("WATCHDOG_USEC", "300000");

    let mut node = KilledOnDrop(command.stderr(Stdio::null()).spawn().expect("a node starts"));
    socket.set_read_timeout(Some(TIMEOUT)).expect("a time");
    let wait_for = |wanted: &str| {
        let mut buffer = [0; 1_000];
        loop {
            let length =
                socket.recv(&mut buffer).unwrap_or_else(|error| panic!("no {wanted}: {error}"));
            if String::from_utf8_lossy(&buffer[..length]).lines().any(|line| line == wanted) {
                return;
            }
        }
    };

    wait_for("READY=1");
    let endpoint = format!("unix:{}", data.join("admin.sock").display());
    assert!(quorate(&endpoint, &["create", "/a", "b"]).status.success(), "it is ready");
    assert!(!quorate(&endpoint, &["cluster", "init", "--single"]).status.success());
    assert!(quorate(&endpoint, &["cluster", "init", "--single", "--if-new"]).status.success());

    wait_for("WATCHDOG=1");
    kill_process(pid(node.0.id().try_into().expect("a pid")), Signal::TERM).expect("it runs");
    wait_for("STOPPING=1");
    assert!(node.0.wait().expect("ours").success());
}

#[test]
fn a_wrong_configuration_gets_a_short_error() {
    let dir = tempfile::tempdir().expect("a folder");
    let file = dir.path().join("q.toml");
    fs::write(&file, "[raft]\nhartbeat_ms = 3\n").expect("a file");
    let serve = |arguments: &[&str]| {
        let output =
            Command::new(BINARY).arg("serve").args(arguments).output().expect("the binary runs");
        (output.status.code(), String::from_utf8(output.stderr).expect("UTF-8"))
    };

    let (code, text) = serve(&["--config", file.to_str().expect("UTF-8")]);
    assert_eq!(code, Some(2));
    assert!(
        text.contains("q.toml:2: unknown key raft.hartbeat_ms; did you mean raft.heartbeat_ms?"),
        "{text}"
    );

    let (code, text) = serve(&["--listen", "0.0.0.0:1"]);
    assert!(code == Some(2) && text.contains("--insecure") && text.lines().count() == 1, "{text}");
    let occupied = std::net::TcpListener::bind(("127.0.0.1", 0)).expect("a port");
    let address = occupied.local_addr().expect("bound").to_string();
    let data = dir.path().join("data");
    let (code, text) = serve(&[
        "--listen",
        &address,
        "--http-listen",
        "127.0.0.1:0",
        "--data",
        data.to_str().expect("UTF-8"),
    ]);
    assert!(code == Some(2) && text.contains("is the port taken?"), "{text}");
    assert!(text.contains(&format!("it is taken by process {}", std::process::id())), "{text}");

    let checked = Command::new(BINARY)
        .args(["serve", "--check-config", "-o", "json"])
        .output()
        .expect("the binary runs");
    let rows: Value = serde_json::from_slice(&checked.stdout).expect("JSON");
    assert!(rows.as_array().is_some_and(|rows| {
        rows.iter().any(|row| row["key"] == "raft.heartbeat_ms" && row["origin"] == "default")
    }));
}

/// If the process of a node hangs, no connection is refused and nothing is answered. The rest of
/// the cluster continues without it. When the process continues, it notices that it isn't the
/// leader any more, and returns no old data.
#[test]
fn a_leader_that_hangs_is_succeeded_and_comes_back_as_a_follower() {
    let dir = tempfile::tempdir().expect("a folder");
    let dev = Dev::start(dir.path(), &[], false);
    assert!(dev.run(&["create", "/a", "old"]).status.success());
    let hung = dev.leader();
    let endpoints: Vec<&str> = dev.endpoints.split(',').collect();
    let (hung_endpoint, others): (Vec<_>, Vec<_>) =
        endpoints.iter().enumerate().partition(|(at, _)| at + 1 == hung);
    let others: Vec<&str> = others.iter().map(|(_, endpoint)| **endpoint).collect();

    kill_process(pid(dev.pids[hung - 1]), Signal::STOP).expect("it runs");
    wait("the others continue", || {
        quorate(&others.join(","), &["set", "/a", "new"]).status.success()
    });
    kill_process(pid(dev.pids[hung - 1]), Signal::CONT).expect("it runs");
    wait("it serves again", || {
        let read = quorate(hung_endpoint[0].1, &["get", "/a"]);
        assert_ne!(read.stdout.trim_ascii(), b"old", "a linearizable read of the past");
        read.status.success() && read.stdout.trim_ascii() == b"new"
    });

    let status = quorate(hung_endpoint[0].1, &["cluster", "status", "-o", "json"]);
    let status: Value = serde_json::from_slice(&status.stdout).expect("JSON");
    assert_ne!(status["leader"].as_u64(), Some(hung as u64));
}

/// In JSON logs, the events of a session have its id and node as fields, and contain no secrets.
#[test]
fn logs_show_sessions_with_their_fields_and_no_secrets() {
    let dir = tempfile::tempdir().expect("a folder");
    let mut command = Command::new(BINARY);
    command.args(["dev", "--nodes", "1", "--random-ports", "-o", "json", "--data"]).arg(dir.path());
    command.env("QUORATE_RECIPES__STANDARD", "false");
    command.env("QUORATE_LOG__FORMAT", "json").stdout(Stdio::piped()).stdin(Stdio::null());
    let mut child = KilledOnDrop(command.spawn().expect("dev starts"));
    let mut line = String::new();
    BufReader::new(child.0.stdout.take().expect("piped")).read_line(&mut line).expect("a line");

    let ready: Value = serde_json::from_str(&line).expect("JSON");
    let endpoint = ready["endpoints"][0].as_str().expect("text").to_owned();
    let mut client = Command::new(BINARY);
    client.args([
        "--endpoints",
        &endpoint,
        "--auth",
        "digest:user:very-secret",
        "create",
        "/a",
        "hidden-value",
    ]);
    assert!(client.output().expect("runs").status.success());

    // An unknown scheme is refused immediately.
    let mut refused = Command::new(BINARY);
    refused.args([
        "--endpoints",
        &endpoint,
        "--timeout",
        "2s",
        "--auth",
        "magic:very-secret",
        "get",
        "/a",
    ]);
    assert!(!refused.output().expect("runs").status.success());

    let log = dir.path().join("node-1.log");
    let events = || -> Vec<Value> {
        let text = fs::read_to_string(&log).expect("a log");
        text.lines().filter_map(|line| serde_json::from_str(line).ok()).collect()
    };

    let find = |message: &str| events().into_iter().find(|event| event["message"] == message);
    wait("the session's end", || find("session closed").is_some());
    let opened = find("session opened").expect("logged");
    let closed = find("session closed").expect("logged");
    for event in [&opened, &closed] {
        assert!(event["node"] == "1" && number(&event["zxid"]) > 0, "{event}");
        assert_eq!(event["session"], opened["session"]);
        assert_eq!(event["level"], "INFO");
    }
    assert!(opened["peer"].as_str().is_some_and(|peer| peer.starts_with("127.0.0.1:")), "{opened}");
    assert!(number(&closed["zxid"]) > number(&opened["zxid"]));

    let leader = find("leader known").expect("logged");
    assert!(leader["leader"] == "1" && leader["term"].is_u64(), "{leader}");

    // The first event is that of a node without a cluster.
    assert!(
        events().iter().any(|event| event["message"] == "membership" && event["voters"] == "1")
    );

    let refused = find("connection refused").expect("logged");
    assert!(refused["code"] == "AuthFailed" && refused["level"] == "WARN", "{refused}");
    let text = fs::read_to_string(&log).expect("a log");
    assert!(!text.contains("very-secret") && !text.contains("hidden-value"), "secrets in the log");
    assert!(
        events().iter().all(|event| event["xid"].is_null()),
        "a quick request is worth no line"
    );
}

#[test]
fn an_invalid_migration_or_benchmark_is_refused() {
    // An unused port: errors in the arguments must be reported before anything is connected.
    let unreachable = free_port();
    let refused = |arguments: &[&str], code: i32, texts: &[&str]| {
        let output = quorate(&unreachable, &[arguments, &["--timeout", "1s"]].concat());
        let text = String::from_utf8_lossy(&output.stderr).into_owned();
        assert_eq!(output.status.code(), Some(code), "{arguments:?}: {text}");
        for expected in texts {
            assert!(text.contains(expected), "{arguments:?} does not say {expected:?}: {text}");
        }
        assert!(!text.contains("panicked"), "{arguments:?}: {text}");
    };

    let migrate = ["migrate", "zookeeper"];
    refused(&[&migrate[..], &["h:1"]].concat(), 2, &["--plan", "--cutover"]);
    refused(&[&migrate[..], &["h:1", "--plan", "--copy"]].concat(), 2, &["cannot be used with"]);
    refused(&[&migrate[..], &["h:1", "--verify", "--once"]].concat(), 2, &["--copy"]);
    refused(&[&migrate[..], &["", "--plan"]].concat(), 2, &["HOST:PORT"]);
    refused(&[&migrate[..], &["h:0", "--plan"]].concat(), 2, &["h:0", "1 to 65535"]);
    refused(&[&migrate[..], &["h:1/a/", "--plan"]].concat(), 2, &["must not end with"]);
    refused(&[&migrate[..], &["h:1/zookeeper", "--plan"]].concat(), 2, &["/zookeeper"]);
    refused(
        &[&migrate[..], &["h:1", "--plan", "--at", "/zookeeper/x"]].concat(),
        2,
        &["/zookeeper"],
    );
    refused(&[&migrate[..], &["h:1", "--plan", "--at", "x"]].concat(), 2, &["must begin with"]);
    refused(&[&migrate[..], &["h:1", "--plan", "--skip", "/a//b"]].concat(), 2, &["/a//b"]);
    refused(
        &[&migrate[..], &["h:1", "--plan", "--container", "locks/*"]].concat(),
        2,
        &["must begin with"],
    );
    for ttl in ["/a", "/a=", "/a=10", "/a=0s", "a=10s"] {
        refused(&[&migrate[..], &["h:1", "--plan", "--ttl", ttl]].concat(), 2, &[]);
    }

    // Neither of the two sides can be reached.
    refused(&[&migrate[..], &[&unreachable, "--plan"]].concat(), 3, &[&unreachable]);
    let bench = ["bench", "get", "--protocol", "zookeeper"];
    refused(&bench, 2, &["--target HOST:PORT"]);
    refused(&[&bench[..], &["--target", "h:x"]].concat(), 2, &["h:x"]);
    refused(&[&bench[..], &["--target", &unreachable]].concat(), 3, &[&unreachable]);
    refused(
        &[&bench[..], &["--target", "h:1", "--auth", "secret"]].concat(),
        2,
        &["digest:USER:PASSWORD"],
    );
    refused(&["bench", "lock", "--rate", "100"], 2, &["put, get, create and mixed"]);
    refused(&["bench", "put", "--rate", "10"], 2, &["--clients 10 or fewer"]);
    refused(&["bench", "hold"], 2, &["--protocol zookeeper"]);
    refused(&["bench", "get", "--local", "--linearizable"], 2, &["--linearizable"]);
}
