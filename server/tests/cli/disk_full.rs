//! Fills the disks of three nodes, each with its own small file system: no node stops, deleting
//! znodes frees space, and then writes continue without intervention.
//!
//! The file systems are in memory, and belong only to the nodes' processes (`unshare`), which needs
//! the permission to mount.

use std::{
    path::Path,
    process::Command,
    time::{Duration, Instant},
};

use bytes::Bytes;
use quorate_client::Client;
use quorate_model::Code;
use tokio::time::{sleep, timeout};

use crate::{
    serve::{Serve, Three},
    support::TIMEOUT,
};

/// Size of each file system, in MB: enough for some segments of the log with 64 MiB each, and for
/// some data.
const MEGABYTES: u32 = 600;

/// Commands that run another one as root in its own mount namespace.
const UNSHARE: [&str; 2] = ["unshare -m", "unshare -Urm"];

fn way_to_mount() -> Option<&'static str> {
    let works = |way: &&&str| {
        let mount = format!("{way} mount -t tmpfs none /tmp");
        Command::new("sh").args(["-c", &mount]).output().is_ok_and(|output| output.status.success())
    };
    UNSHARE.iter().find(works).copied()
}

/// Returns a megabyte of data that can't be compressed.
fn megabyte(seed: usize) -> Bytes {
    let mut state = seed as u64 | 1 << 40;
    let next = || {
        state =
            state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (state >> 33) as u32
    };
    std::iter::repeat_with(next).take(250_000).flat_map(u32::to_le_bytes).collect()
}

/// Creates znodes until the cluster refuses because of low disk space. Returns their number.
async fn fill(client: &Client, nodes: &mut [Serve]) -> usize {
    let deadline = Instant::now() + TIMEOUT;
    for number in 0.. {
        assert!(Instant::now() < deadline, "{number} megabytes fit in the time");
        match timeout(TIMEOUT, client.create(format!("/{number}"), megabyte(number)))
            .await
            .expect("is answered")
        {
            Ok(_) => {}
            Err(error) if error.code() == Code::DiskLow => return number,
            Err(error) => panic!("{error} after {number} megabytes: {:#?}", nodes[0].log()),
        }
        for node in &mut *nodes {
            assert!(
                node.is_running(),
                "a node stopped after {number} megabytes: {:#?}",
                node.log()
            );
        }
    }

    unreachable!("the deadline ends it")
}

#[tokio::test]
#[ignore = "needs the permission to mount: `cargo xtask verify disks`"]
async fn full_disks_stop_no_node_and_deleting_frees_space() {
    let unshare = way_to_mount().expect("this machine lets tests mount a file system");
    let own = |data: &Path| {
        let mount = format!("mount -t tmpfs -o size={MEGABYTES}m none {}", data.display());
        format!("exec {unshare} sh -c '{mount} && exec \"$0\" \"$@\"' \"$0\" \"$@\"")
    };

    // The watermark must be high enough for what these clients write until it is noticed, because
    // memory is a fast disk.
    let flags = ["--set", "disk.low_bytes=128MiB", "--set", "disk.reserve_bytes=16MiB"];
    let Three { mut nodes, dirs: _kept } = Three::start(own, &flags);
    nodes[0].succeeds(&["cluster", "init"]);
    let endpoints: Vec<&str> = nodes.iter().map(|node| node.client.as_str()).collect();
    let client =
        Client::connect(&format!("quorate://{}", endpoints.join(","))).await.expect("connects");

    for round in 0..2 {
        let written = fill(&client, &mut nodes).await;
        assert!(written > 40, "only {written} megabytes in round {round}");
        for number in 0..written {
            let deleted =
                timeout(TIMEOUT, client.delete(format!("/{number}"))).await.expect("is answered");
            deleted.expect("a delete is accepted on a full disk");
        }

        let deadline = Instant::now() + TIMEOUT;
        while let Err(error) = client.create("/again", "").await {
            assert!(
                error.code() == Code::DiskLow && Instant::now() < deadline,
                "{error}: {:#?}",
                nodes[0].log()
            );
            sleep(Duration::from_millis(50)).await;
        }

        client.delete("/again").await.expect("deletes");
    }
    for node in &mut nodes {
        assert!(node.is_running(), "{:#?}", node.log());
    }
}
