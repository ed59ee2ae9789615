//! The commands `key` and `migrate --from-etcd`, and grants for keys.
//!
//! A second cluster stands in for etcd here. Not here: a genuine etcd (`tests/systems`).

use std::{
    io::{BufRead, BufReader},
    process::{Command, Output, Stdio},
    sync::mpsc,
};

use anyhow::Result;
use rustix::process::{Signal, kill_process};
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::{
    dev::{BINARY, Dev, pid},
    etcd::gateway::Etcd,
    support::{TIMEOUT, wait},
};

/// Starts a cluster. The folder is dropped after it.
fn start(nodes: &str) -> (TempDir, Dev) {
    let dir = tempfile::tempdir().expect("a folder");
    let dev = Dev::start(dir.path(), &["--nodes", nodes], false);
    (dir, dev)
}

fn words(line: &str) -> Vec<&str> {
    line.split(' ').collect()
}

fn json_of(dev: &Dev, line: &str) -> Value {
    dev.json(&words(line))
}

#[track_caller]
fn assert_refused(output: Output, exit: i32, text: &str) {
    let error = String::from_utf8_lossy(&output.stderr);
    assert!(
        output.status.code() == Some(exit) && error.contains(text),
        "{}: {error}",
        output.status
    );
}

#[test]
fn keys_are_written_read_listed_and_deleted() {
    let (dir, dev) = start("1");
    let run = |line: &str| dev.run(&words(line));

    assert_eq!(json_of(&dev, "key put /a/1 old --if-revision 0"), json!({"revision": "2"}));
    assert_refused(run("key put /a/1 x --if-revision 0"), 4, "exists already");
    json_of(&dev, "key put /a/1 new --if-revision 2");
    assert_refused(run("key delete /a/1 --if-revision 2"), 4, "nothing was changed");
    assert_eq!(run("key get /a/1").stdout, b"new");
    assert_eq!(run("key get /a/1 --revision 2").stdout, b"old");

    assert_refused(run("key put /endless -f /dev/zero"), 1, "/dev/zero has more than 256 MiB");
    let file = dir.path().join("value");
    let binary: Vec<u8> = (0..1_500_000).map(|at| at as u8).collect();
    std::fs::write(&file, &binary).expect("a file");
    json_of(&dev, &format!("key put /a/2 --file {}", file.display()));
    assert!(run("key get /a/2").stdout == binary);
    std::fs::write(&file, vec![0; 1_600_000]).expect("a file");
    assert_refused(
        run(&format!("key put /a/2 --file {}", file.display())),
        2,
        "etcd.request_bytes",
    );

    json_of(&dev, "key put /b x");
    let listed = json_of(&dev, "key list /a/");
    assert_eq!((&listed[0]["value"], &listed[1]["encoding"]), (&json!("new"), &json!("base64")));
    assert_eq!(json_of(&dev, "key delete --prefix /a/")["deleted"], 2);
    assert_refused(run("key get /a/1"), 6, "no such key");
    assert_refused(dev.run(&["key", "delete", "--prefix", ""]), 2, "all keys");
    assert_refused(run("key put /c x --lease 1f"), 6, "lease not found");

    assert_eq!(json_of(&dev, "key compact"), json!({"compacted": "6"}));
    assert_refused(run("key get /b --revision 5"), 6, "compacted");
    assert_refused(run("key watch --from 5"), 6, "compacted");
    assert_refused(run("key list --revision 7"), 2, "future revision");
}

#[test]
fn a_watch_misses_nothing_when_its_node_is_killed() {
    let (_dir, dev) = start("3");
    let mut command = Command::new(BINARY);
    command.args(["--endpoints", &dev.endpoints]).args(words("key watch /w/ --from 1"));
    let watcher = command.stdout(Stdio::piped()).spawn().expect("it starts");
    let mut watcher = scopeguard::guard(watcher, |mut watcher| {
        let _ = watcher.kill();
        let _ = watcher.wait();
    });

    let (sender, lines) = mpsc::channel();
    let output = BufReader::new(watcher.stdout.take().expect("piped"));
    std::thread::spawn(move || {
        output.lines().map_while(Result::ok).try_for_each(|it| sender.send(it))
    });

    json_of(&dev, "key put /w/a 1");
    assert_eq!(lines.recv_timeout(TIMEOUT).as_deref(), Ok("2 put /w/a 1"));

    // The watch uses the first endpoint.
    kill_process(pid(dev.pids[0]), Signal::KILL).expect("the node runs");
    wait("the others answer", || dev.run(&words("key get /w/a")).status.success());
    json_of(&dev, "key put /other 2");
    json_of(&dev, "key delete /w/a");
    assert_eq!(lines.recv_timeout(TIMEOUT).as_deref(), Ok("4 delete /w/a"));
}

#[tokio::test]
async fn a_migration_keeps_revisions_and_leases_and_can_be_repeated() -> Result<()> {
    let (_source_dir, source) = start("1");
    let (_target_dir, target) = start("1");
    let etcd = Etcd(source.etcd.clone());
    let line = |step: &str| format!("migrate --from-etcd http://{} {step}", source.etcd);

    // More than two pages.
    for part in 0..11 {
        let put =
            |at| json!({"request_put": {"key": format!("AA{part:03}{at:03}"), "value": "BBBB"}});
        etcd.call("kv/txn", json!({"success": (0..100).map(put).collect::<Value>()})).await?;
    }
    etcd.lease(31, 3600, "kept").await?;
    etcd.call("auth/role/add", json!({"name": "reader"})).await?;

    assert_eq!(json_of(&target, &line("--plan"))["keys"], 1101);
    assert_eq!(json_of(&target, &line("--copy")), json!({"revision": "13", "keys": 1101}));
    assert_refused(target.run(&words("key put /a 1")), 4, "--cutover");
    target.run(&words(&line("--abort")));
    assert_eq!(json_of(&target, "key list"), json!([]));
    json_of(&target, &line("--copy"));

    // The source compacts what the copy would continue with, so it begins again.
    json_of(&source, "key put /a 1");
    json_of(&source, "key compact");
    assert_refused(target.run(&words(&line("--verify"))), 4, "compacted");
    json_of(&target, &line("--copy"));
    json_of(&target, &line("--verify"));

    json_of(&source, "key put /a 2");
    json_of(&source, "key put /b 3");
    json_of(&source, "key delete /b");
    assert_eq!(json_of(&target, &line("--cutover --settle 10ms"))["revision"], "17");
    assert_eq!(json_of(&target, "key list"), json_of(&source, "key list"));
    assert_eq!(target.run(&words("key get /b --revision 16")).stdout, b"3");

    let lease = &json_of(&target, "key leases")[0];
    assert_eq!((&lease["ttl_s"], &lease["keys"]), (&json!(3600), &json!(1)), "{lease}");
    let roles = Etcd(target.etcd.clone()).call("auth/role/list", json!({})).await?;
    assert_eq!(roles["roles"], json!(["reader"]));

    assert_eq!(json_of(&target, "key put /a 4")["revision"], "18");
    assert_refused(target.run(&words(&line("--copy"))), 4, "unused key space");
    Ok(())
}

#[tokio::test]
async fn an_export_needs_an_empty_target_at_a_higher_revision() -> Result<()> {
    let (_dir, dev) = start("1");
    let (_other_dir, other) = start("1");
    let export = format!("key export --to-etcd {}", other.etcd);
    json_of(&dev, "key put /a 1");
    Etcd(dev.etcd.clone()).lease(31, 3600, "kept").await?;

    assert_refused(dev.run(&words(&export)), 4, "--bump-revision");
    for _ in 0..3 {
        json_of(&other, "key put /x 1");
    }
    assert_refused(dev.run(&words(&export)), 4, "has 1 keys");
    json_of(&other, "key delete /x");

    assert_eq!(json_of(&dev, &export), json!({"revision": "3", "keys": 2, "leases": 1}));
    assert_eq!(other.run(&words("key get /a")).stdout, b"1");
    assert_eq!(Etcd(other.etcd.clone()).get("kept").await?["lease"], "31");
    Ok(())
}

#[test]
fn a_grant_gives_only_the_keys_with_its_prefix() {
    let (_dir, dev) = start("1");
    let token =
        json_of(&dev, "token create app --grant read-keys:/app/ --grant write-keys:/app/own");
    let secret = token["secret"].as_str().expect("a secret");
    let as_app = |line: &str| dev.run(&words(&format!("{line} --auth token:{secret}")));
    json_of(&dev, "key put /app/config 1");
    assert!(dev.run(&words("access mode granted")).status.success());

    assert_refused(dev.run(&words("key get /app/config")), 5, "read-keys");
    for allowed in ["key get /app/config", "key list /app/", "key put /app/own/a 1"] {
        assert!(as_app(allowed).status.success(), "{allowed}");
    }
    for denied in ["key list /app", "key watch /", "key put /app/config 2", "key compact 2"] {
        assert_refused(as_app(denied), 5, "permission denied");
    }

    // The prefix `/` is not all keys.
    for (grant, has_all_keys) in [("write-keys /", false), ("write-keys", true)] {
        assert!(dev.run(&words(&format!("access grant token:app {grant}"))).status.success());
        assert!(as_app("key put /other 1").status.success());
        assert_eq!(as_app("key put no-slash 1").status.success(), has_all_keys, "{grant}");
    }

    assert!(dev.run(&words("token revoke app")).status.success());
    assert_refused(as_app("key get /app/config"), 5, "invalid auth token");
}
