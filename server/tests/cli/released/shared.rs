//! Opens what both earlier releases have left in `../shared/released`, and compares it with their
//! `expected.json`.

use std::{fs, process::Command};

use serde_json::{Value, json};

use super::{operator, shared_file, znode};
use crate::serve::{BINARY, Serve};

#[tokio::test]
#[ignore = "needs ../shared/released"]
async fn all_files_of_0e1b707_open() {
    open_all_files("0e1b707").await;
}

#[tokio::test]
#[ignore = "needs ../shared/released"]
async fn all_files_of_05db317_open() {
    open_all_files("05db317").await;
}

async fn open_all_files(release: &str) {
    let expected = fs::read(shared_file(release, "expected.json")).expect("a file");
    let expected: Value = serde_json::from_slice(&expected).expect("JSON");

    open_data_directory(release, &expected).await;
    restore_backup(release, &expected).await;
    replay_recording(release);
}

/// Returns the expected znodes, except the one with the node's addresses, which differ at each
/// start.
fn znodes(expected: &Value) -> impl Iterator<Item = (&str, &Value)> {
    let znodes = expected["znodes"].as_array().expect("a list");
    assert!(znodes.len() > 700);

    let with_paths = znodes.iter().map(|znode| (znode["path"].as_str().expect("a path"), znode));
    with_paths.filter(|(path, _)| *path != "/zookeeper/config")
}

/// Whether a value has everything that it had. A later release may add fields.
fn has_all_of(now: &Value, was: &Value) -> bool {
    match (now, was) {
        (Value::Object(now), Value::Object(was)) => {
            was.iter().all(|(name, was)| now.get(name).is_some_and(|now| has_all_of(now, was)))
        }
        (Value::Array(now), Value::Array(was)) => {
            now.len() == was.len() && now.iter().zip(was).all(|(now, was)| has_all_of(now, was))
        }
        _ => now == was,
    }
}

async fn open_data_directory(release: &str, expected: &Value) {
    let dir = tempfile::tempdir().expect("a folder");
    let packed = fs::File::open(shared_file(release, "data-node1.tar.zst")).expect("a file");
    tar::Archive::new(zstd::Decoder::new(packed).expect("compressed"))
        .unpack(dir.path())
        .expect("an archive");
    let data = dir.path().join("node-1");
    let node = Serve::start(&data, "true", &[]);

    let client = operator(&data).await;
    for (path, was) in znodes(expected) {
        let mut now = znode(&client, path).await.unwrap_or_else(|| panic!("{path} is gone"));
        // The new leader plans for groups with open work, which writes the same data again.
        if path.starts_with("/quorate/recipes/assignment/") {
            now["mzxid"] = was["mzxid"].clone();
            now["version"] = was["version"].clone();
        }
        assert_eq!(&now, was, "{path}");
    }

    // Only 05db317 has stored its commands. Those of 0e1b707 run on the data in the repository.
    for (name, arguments) in expected["commands"].as_object().into_iter().flatten() {
        let mut arguments: Vec<&str> =
            arguments.as_array().expect("a list").iter().filter_map(Value::as_str).collect();
        arguments.extend([
            "-o",
            "json",
            "--auth",
            expected["auth"].as_str().expect("a credential"),
        ]);

        let output = node.run(&arguments);
        let now: Value =
            serde_json::from_slice(&output.stdout).unwrap_or_else(|_| panic!("{name}: {output:?}"));
        let was = corrected(name, &expected["shown"][name]);
        assert!(has_all_of(&now, &was), "`{name}` shows {now}, and showed {was}");
    }
}

/// Returns what the release should have shown. It showed `follower=7` for any number of replicas.
fn corrected(command: &str, shown: &Value) -> Value {
    let mut right = shown.clone();
    let states = match command {
        "part describe shop/orders" => json!(["leader=1", "follower=1"]),
        "part describe empty" => json!(["leader=1"]),
        _ => return right,
    };
    right["resources"][0]["states"] = states;
    right
}

async fn restore_backup(release: &str, expected: &Value) {
    let dir = tempfile::tempdir().expect("a folder");
    let data = dir.path().join("data");
    let mut restore = Command::new(BINARY);
    restore
        .args(["snapshot", "restore"])
        .arg(shared_file(release, "backup.qs"))
        .arg("--data")
        .arg(&data);
    let restored = restore.output().expect("the binary runs");
    assert!(restored.status.success(), "{restored:?}");

    let _node = Serve::start(&data, "true", &[]);
    let client = operator(&data).await;
    for (path, was) in znodes(expected) {
        // A restore ends all sessions, which deletes their ephemeral znodes and what they held of
        // recipes.
        if was["ephemeral_owner"] == "0" && !path.starts_with("/quorate") && path != "/kinds" {
            assert_eq!(znode(&client, path).await.as_ref(), Some(was), "{path}");
        }
    }
}

fn replay_recording(release: &str) {
    let mut replay = Command::new(BINARY);
    replay.args(["recipe", "replay"]).arg(shared_file(release, "recording.qrec"));
    replay.arg("--against").arg(shared_file(release, "rate-limiter.wasm"));

    let replayed = replay.output().expect("the binary runs");
    assert!(replayed.status.success(), "{replayed:?}");
}
