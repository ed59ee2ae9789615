//! Tests that data of earlier releases can be opened completely: a data directory whose node was
//! killed, a backup, a recording. This file has the data that are part of the repository, `shared`
//! those beside it.
//!
//! Not here: clients and nodes of earlier releases together with the current ones. Examples of
//! their messages are in `core/proto` and `server/raft/src/codec.rs`.

mod shared;

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use quorate_client::Client;
use quorate_model::Code;
use serde_json::{Value, json};
use sha2::{Digest, Sha256};

use crate::{
    serve::{BINARY, Serve},
    support::TIMEOUT,
};

fn released(file: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/released/0e1b707").join(file)
}

/// Returns a file that a release has left in `../shared/released`. These are too large for the
/// repository.
pub(crate) fn shared_file(release: &str, file: &str) -> PathBuf {
    let path = Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("../../shared/released")
        .join(release)
        .join(file);
    assert!(
        path.exists(),
        "{} is missing; see \"Tests that need more\" in CONTRIBUTING.md",
        path.display()
    );
    path
}

/// Copies a folder, and decompresses files that end in `.zst`.
fn unpack(from: &Path, to: &Path) {
    fs::create_dir_all(to).expect("a folder");
    for entry in fs::read_dir(from).expect("a folder") {
        let path = entry.expect("readable").path();
        let to = to.join("x");
        let to = to.with_file_name(path.file_name().expect("it has one"));
        if path.is_dir() {
            unpack(&path, &to);
        } else if path.extension().is_some_and(|extension| extension == "zst") {
            let packed = fs::File::open(&path).expect("a file");
            let mut file = fs::File::create(to.with_extension("")).expect("a file");
            zstd::stream::copy_decode(packed, &mut file).expect("compressed");
        } else {
            fs::copy(&path, &to).expect("copies");
        }
    }
}

fn expected() -> Value {
    let packed = fs::read(released("expected.json.zst")).expect("a file");
    serde_json::from_slice(&zstd::stream::decode_all(&*packed).expect("compressed")).expect("JSON")
}

/// Returns a znode in the format of the expected ones; `None` if it doesn't exist.
async fn znode(client: &Client, path: &str) -> Option<Value> {
    let node = match client.get(path).await {
        Ok(node) => node,
        Err(error) if error.code() == Code::NoNode => return None,
        Err(error) => panic!("{path}: {error}"),
    };
    let acl = client.get_acl(path).await.expect("it is there").0;
    let stat = &node.stat;
    let hash = hex::encode(Sha256::digest(node.bytes()));
    let bytes = node.data.as_ref().map_or(-1, |data| data.len() as i64);
    let acl: Vec<String> =
        acl.iter().map(|entry| format!("{}:{}", entry.identity, entry.permissions.0)).collect();
    Some(json!({
        "path": path,
        "sha256": hash,
        "bytes": bytes,
        "czxid": stat.czxid.0.to_string(),
        "mzxid": stat.mzxid.0.to_string(),
        "version": stat.version, "cversion": stat.cversion, "aversion": stat.aversion,
        "ephemeral_owner": stat.ephemeral_owner.0.to_string(),
        "children": stat.num_children,
        "acl": acl,
    }))
}

/// Returns a client that may read everything.
async fn operator(data: &Path) -> Client {
    // Reads wait while the node compiles the recipes of the old state.
    let patient = Client::builder().operation_timeout(TIMEOUT).connect_timeout(TIMEOUT);
    patient.connect(&format!("unix:{}", data.join("admin.sock").display())).await.expect("connects")
}

#[tokio::test]
async fn a_data_directory_opens_with_all_that_it_held() {
    let dir = tempfile::tempdir().expect("a folder");
    unpack(&released("data"), dir.path());
    let node = Serve::start(dir.path(), "true", &[]);
    let client = operator(dir.path()).await;
    let expected = expected();
    let znodes = expected["znodes"].as_array().expect("a list");
    assert!(znodes.len() > 700);

    for was in znodes {
        let path = was["path"].as_str().expect("a path");
        assert_eq!(znode(&client, path).await.as_ref(), Some(was), "{path}");
    }
    let commands: [(&str, &[&str]); 13] = [
        ("lock nightly", &["lock", "show", "nightly"]),
        ("lock other of team-locks", &["lock", "show", "other", "--instance", "team-locks"]),
        ("semaphore gpu", &["semaphore", "show", "gpu"]),
        ("elect web", &["elect", "show", "web"]),
        ("queue jobs", &["queue", "show", "jobs"]),
        ("queue poor", &["queue", "dead", "ls", "poor"]),
        ("group workers", &["group", "show", "workers"]),
        ("barrier migration", &["barrier", "show", "migration"]),
        ("counter visits", &["counter", "get", "visits"]),
        ("counter value colour", &["counter", "value", "get", "colour"]),
        ("quota", &["quota", "ls", "/quota"]),
        ("recipes", &["recipe", "list"]),
        ("ephemerals", &["getEphemerals"]),
    ];

    for (name, arguments) in commands {
        let output = node.run(&[arguments, &["-o", "json"]].concat());
        let output: Value =
            serde_json::from_slice(&output.stdout).unwrap_or_else(|_| panic!("{name}: {output:?}"));
        assert_eq!(output, expected["shown"][name], "{name}");
    }

    let limited =
        node.run(&["call", "rate-limiter", "hit", r#"{"key":"a","limit":2,"window-ms":86400000}"#]);
    assert!(String::from_utf8_lossy(&limited.stdout).contains(r#""allowed":false"#), "{limited:?}");
}

#[tokio::test]
async fn a_backup_is_restored() {
    let dir = tempfile::tempdir().expect("a folder");
    let data = dir.path().join("data");
    let backup = released("data/snapshots/1892-1.qs");
    let restored = Command::new(BINARY)
        .args(["snapshot", "restore"])
        .arg(backup)
        .arg("--data")
        .arg(&data)
        .output();
    let restored = restored.expect("the binary runs");
    assert!(restored.status.success(), "{restored:?}");

    let _node = Serve::start(&data, "true", &[]);
    let client = operator(&data).await;

    // A restore ends all sessions, which deletes their ephemeral znodes.
    let stays = |was: &&Value| {
        let path = was["path"].as_str().expect("a path");
        was["ephemeral_owner"] == "0" && !path.starts_with("/quorate") && path != "/kinds"
    };

    for was in expected()["znodes"].as_array().expect("a list").iter().filter(stays) {
        let path = was["path"].as_str().expect("a path");
        assert_eq!(znode(&client, path).await.as_ref(), Some(was), "{path}");
    }
}

#[test]
fn a_recording_is_replayed_to_the_same_state() {
    let mut command = Command::new(BINARY);
    command.args(["recipe", "replay"]).arg(released("recording.qrec"));
    let replayed = command
        .arg("--against")
        .arg(released("rate-limiter.wasm"))
        .output()
        .expect("the binary runs");
    let digest = expected()["shown"]["status"]["digest"].as_str().expect("a digest").to_owned();
    assert!(
        replayed.status.success() && String::from_utf8_lossy(&replayed.stdout).contains(&digest),
        "{replayed:?}"
    );
}
