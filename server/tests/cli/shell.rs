//! Tests the command line as scripts and operators use it: pipes, signals, files that have changed,
//! names instead of ids.
//!
//! Not here: what each command does (`basics.rs`, `subcommands.rs`, `recipes_cli.rs`).

use std::{
    fs,
    io::{BufRead, BufReader, Write},
    process::{Child, Command, Output, Stdio},
};

use quorate_client::Client;
use rustix::process::{Signal, kill_process};
use serde_json::{Value, json};

use crate::{
    dev,
    dev::{BINARY, Dev, pid},
    support::wait,
};

/// Runs a command with this standard input.
fn run_with(endpoints: &str, arguments: &[&str], input: &[u8]) -> Output {
    let mut command = Command::new(BINARY);
    command.args(["--endpoints", endpoints]).args(arguments);
    let mut child = command
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .expect("the binary runs");
    child.stdin.take().expect("piped").write_all(input).expect("it reads");
    child.wait_with_output().expect("ours")
}

fn stderr(output: &Output) -> String {
    String::from_utf8_lossy(&output.stderr).into_owned()
}

#[test]
fn an_import_follows_files_that_became_folders_and_leaves_nothing_of_what_was_refused() {
    let dir = tempfile::tempdir().expect("a folder");
    let source = dir.path().join("source");
    let write = |name: &str, text: &str| fs::write(source.join(name), text).expect("a file");
    let text = |path: &std::path::Path| path.to_str().expect("UTF-8").to_owned();
    let cluster = Dev::start(&dir.path().join("data"), &["--nodes", "1"], false);
    let import = || cluster.run(&["import", "dir", &text(&source), "--at", "/c"]);
    fs::create_dir_all(source.join("d")).expect("folders");
    write("app", "A");
    write("empty", "");
    write("d/x", "B");
    assert!(import().status.success());

    fs::remove_file(source.join("app")).expect("ours");
    fs::create_dir(source.join("app")).expect("a folder");
    write("app/main", "new");
    fs::remove_file(source.join("empty")).expect("ours");
    fs::create_dir(source.join("empty")).expect("a folder");
    fs::remove_dir_all(source.join("d")).expect("ours");
    write("d", "flat");
    let again = import();
    assert_eq!(again.status.code(), Some(4), "{}", stderr(&again));
    assert!(stderr(&again).contains("/c/d has children"), "{}", stderr(&again));
    assert!(stderr(&again).contains("1 of 2 files could not be stored"), "{}", stderr(&again));
    let get = |path: &str| String::from_utf8(cluster.run(&["get", path]).stdout).expect("UTF-8");
    assert_eq!((get("/c/app"), get("/c/app/main"), get("/c/d"), get("/c/d/x")), {
        let [empty, new, old] = ["", "new", "B"].map(str::to_owned);
        (empty.clone(), new, empty, old)
    });
    let copy = text(&dir.path().join("copy"));
    assert_eq!(cluster.json(&["export", "dir", "/c", &copy])["failed"], 0, "folders have no data");
    assert!(dir.path().join("copy/empty").is_dir(), "also one that was an empty file");

    // The quota refuses a file in parts, and no parts are left behind.
    fs::remove_dir_all(&source).expect("ours");
    fs::create_dir(&source).expect("a folder");
    fs::write(source.join("large"), vec![7; 1_500_000]).expect("a file");
    assert!(cluster.run(&["create", "/q", ""]).status.success());
    assert!(cluster.run(&["setquota", "-B", "1200000", "/q"]).status.success());
    let refused = cluster.run(&["import", "dir", &text(&source), "--at", "/q"]);
    assert!(
        !refused.status.success() && stderr(&refused).contains("quota"),
        "{}",
        stderr(&refused)
    );
    assert_eq!(cluster.json(&["ls", "/q", "--all"]), json!([]));
}

#[test]
fn backups_go_through_pipes() {
    let dir = tempfile::tempdir().expect("a folder");
    let cluster = Dev::start(&dir.path().join("data"), &["--nodes", "1"], false);
    assert!(cluster.run(&["create", "/saved", "x"]).status.success());
    let backup = cluster.run(&["snapshot", "save", "-"]);
    assert!(
        backup.status.success() && stderr(&backup).contains("bytes written"),
        "{}",
        stderr(&backup)
    );

    let verified = run_with("", &["snapshot", "verify", "-", "-o", "json"], &backup.stdout);
    let verified: Value = serde_json::from_slice(&verified.stdout).expect("JSON");
    assert_eq!(verified["bytes"], backup.stdout.len(), "{verified}");
    let cut = run_with("", &["snapshot", "verify", "-"], &backup.stdout[..backup.stdout.len() - 1]);
    assert_eq!(cut.status.code(), Some(1), "{}", stderr(&cut));

    // A new volume with the initial files of the file system.
    let volume = dir.path().join("volume");
    fs::create_dir_all(volume.join("lost+found")).expect("folders");
    let volume = volume.to_str().expect("UTF-8");
    let restored = run_with("", &["snapshot", "restore", "-", "--data", volume], &backup.stdout);
    assert!(restored.status.success(), "{}", stderr(&restored));

    let again = run_with("", &["snapshot", "restore", "-", "--data", volume], &backup.stdout);
    assert_eq!(again.status.code(), Some(2), "{}", stderr(&again));
}

/// A command in the background that is killed when the test ends.
struct Background(Child);

impl Drop for Background {
    fn drop(&mut self) {
        // It may have exited already.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

impl Background {
    /// Starts a command, and waits for its first line.
    fn start(cluster: &Dev, arguments: &[&str]) -> (Self, String) {
        let mut command = dev::with_default_signals();
        command.args(["--endpoints", &cluster.endpoints]).args(arguments);
        let mut child =
            command.stdout(Stdio::piped()).stderr(Stdio::null()).spawn().expect("the binary runs");
        let mut line = String::new();
        BufReader::new(child.stdout.take().expect("piped")).read_line(&mut line).expect("a line");
        (Self(child), line)
    }

    fn signal(&mut self, signal: Signal) -> Option<i32> {
        kill_process(pid(self.0.id().try_into().expect("a pid")), signal).expect("it runs");
        wait("the command exits", || self.0.try_wait().expect("ours").is_some());
        self.0.wait().expect("ours").code()
    }
}

#[test]
fn an_ephemeral_znode_is_gone_when_its_command_was_stopped_by_any_signal() {
    let dir = tempfile::tempdir().expect("a folder");
    let cluster = Dev::start(&dir.path().join("data"), &["--nodes", "1"], false);
    for signal in [Signal::TERM, Signal::HUP, Signal::INT] {
        let (mut owner, line) =
            Background::start(&cluster, &["create", "/me", "10.0.0.5:80", "--ephemeral"]);
        assert_eq!(line, "/me\n", "nothing is left of the one before");
        assert_eq!(owner.signal(signal), Some(0));
        assert_eq!(cluster.run(&["stat", "/me"]).status.code(), Some(6), "{signal:?}");
    }
}

#[test]
fn members_have_names_and_sessions_have_addresses() {
    let dir = tempfile::tempdir().expect("a folder");
    let cluster = Dev::start(&dir.path().join("data"), &[], false);
    let names: Vec<Value> = cluster
        .json(&["member", "ls"])
        .as_array()
        .expect("a list")
        .iter()
        .map(|member| member["name"].clone())
        .collect();
    assert_eq!(names, ["dev-1", "dev-2", "dev-3"]);
    let next = cluster.leader() % 3 + 1;
    let after = cluster.json(&["cluster", "transfer", &format!("dev-{next}")]);
    let reachable = |member: &Value| member["reachable"] == true && member["applied_zxid"] != "0";
    assert!(after["members"].as_array().expect("a list").iter().all(reachable), "{after}");
    let unknown = cluster.run(&["member", "promote", "db9"]);
    assert_eq!(unknown.status.code(), Some(6));
    assert!(stderr(&unknown).contains("1 (dev-1), 2 (dev-2), 3 (dev-3)"), "{}", stderr(&unknown));

    // Each client is connected to one node, but every node must list it.
    let (_owner, _) = Background::start(&cluster, &["create", "/me", "", "--ephemeral"]);
    for endpoint in cluster.endpoints.split(',') {
        let listed = dev::quorate(endpoint, &["session", "ls", "-o", "json"]);
        let listed: Value = serde_json::from_slice(&listed.stdout).expect("JSON");
        assert!(
            listed[0]["address"].as_str().is_some_and(|address| address.starts_with("127.0.0.1:")),
            "{listed}"
        );
    }
}

#[test]
fn programs_get_errors_as_json() {
    let dir = tempfile::tempdir().expect("a folder");
    let cluster = Dev::start(&dir.path().join("data"), &["--nodes", "1"], false);
    let refused = |arguments: &[&str], code: &str, detail: &str| {
        let output = cluster.run(&[arguments, &["-o", "json"]].concat());
        let error: Value = serde_json::from_slice(&output.stderr)
            .unwrap_or_else(|_| panic!("{}", stderr(&output)));
        assert_eq!(error["error"]["code"], code, "{error}");
        assert!(
            error["error"]["detail"].as_str().is_some_and(|text| text.contains(detail)),
            "{error}"
        );
    };

    refused(&["get", "/none"], "NoNode", "/none: no such znode; check the path");
    refused(&["create", "/a/b"], "NoNode", "add --parents");
    refused(&["rm", "/", "--recursive"], "BadArguments", "can't be deleted");
    refused(&["session", "show", "1"], "NotFound", "no such session");
    refused(&["create", "/a", "--acl", "digest:ann:secret:r"], "Usage", "whoami");
    refused(&["get"], "Usage", "<PATH>");
    refused(&["get", "/a", "--none"], "Usage", "--none");
}

/// More waiting clients than one run of the recipe can list.
const WAITING: usize = 300;

#[tokio::test(flavor = "multi_thread")]
async fn locks_are_listed_with_their_hosts_however_many_wait() {
    let dir = tempfile::tempdir().expect("a folder");
    let cluster = Dev::start(&dir.path().join("data"), &["--nodes", "1"], true);
    let show = "exec \"$QUORATE\" lock show nightly -o json";
    let mut command = Command::new(BINARY);
    command.args(["lock", "run", "nightly", "--", "sh", "-c", show]);
    let holders = command
        .env("QUORATE", BINARY)
        .env("QUORATE_ENDPOINTS", &cluster.endpoints)
        .output()
        .expect("runs");
    let holders: Value =
        serde_json::from_slice(&holders.stdout).unwrap_or_else(|_| panic!("{}", stderr(&holders)));
    assert!(
        holders[0]["meta"]["host"].is_string() && holders[0]["meta"]["pid"].is_u64(),
        "{holders}"
    );
    assert_eq!(holders[0]["meta"]["program"], "sh");

    let client = Client::connect(&cluster.endpoints).await.expect("connects");
    let guard = client.lock("busy").acquire().await.expect("it is free");
    let now = |key: &str| cluster.run(&["lock", "run", key, "--timeout", "0s", "--", "true"]);
    assert_eq!((now("free").status.code(), now("busy").status.code()), (Some(0), Some(1)));
    assert!(stderr(&now("busy")).contains("busy: not available now"));
    let mut waiting = tokio::task::JoinSet::new();
    for _ in 0..WAITING {
        let lock = client.lock("busy");
        waiting.spawn(async move { lock.acquire().await });
    }
    wait("all of them wait", || {
        cluster.json(&["lock", "ls"]) == json!([{"key": "busy", "clients": WAITING + 1}])
    });
    let holders = cluster.json(&["lock", "show", "busy"]);
    assert_eq!(holders.as_array().map(Vec::len), Some(WAITING + 1));
    waiting.shutdown().await;
    guard.release().await.expect("it is held");

    assert!(cluster.run(&["queue", "put", "jobs", "x"]).status.success());
    assert_eq!(cluster.json(&["queue", "ls"])[0]["ready"], 1);
    assert!(cluster.run(&["counter", "add", "visits"]).status.success());
    assert_eq!(cluster.json(&["counter", "ls"]), json!([{"key": "visits", "kind": "number"}]));
    assert_eq!(cluster.json(&["elect", "ls"]), json!([]));
    assert_eq!(cluster.run(&["group", "ls", "--instance", "none"]).status.code(), Some(6));
}

#[test]
fn control_characters_of_other_clients_do_not_reach_the_terminal() {
    let dir = tempfile::tempdir().expect("a folder");
    let cluster = Dev::start(&dir.path().join("data"), &["--nodes", "1"], true);
    let meta = "\u{1b}]0;owned\u{7}\u{1b}[31mred";
    let (_member, _) =
        Background::start(&cluster, &["group", "join", "g", "--id", "m", "--meta", meta]);
    let text = cluster.run(&["group", "show", "g"]);
    let text = String::from_utf8(text.stdout).expect("UTF-8");
    assert!(text.contains("owned") && !text.contains(['\u{1b}', '\u{7}']), "{text:?}");
    assert_eq!(cluster.json(&["group", "show", "g"])[0]["meta"], meta, "programs get it as it is");
}
