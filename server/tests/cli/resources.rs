//! Tests a node whose clients use up resources of the operating system: the node and its other
//! clients continue.
//!
//! Not here: full disks (`disk_full.rs`).

use std::time::{Duration, Instant};

use bytes::Bytes;
use quorate_client::Client;
use quorate_proto::{CLIENT_FRAME_MAX_BYTES, PROTOCOL, frame, v1};
use tokio::{io::AsyncWriteExt, net::TcpStream, task::JoinSet, time::timeout};

use crate::{serve::Serve, support::TIMEOUT};

/// More connections than a node with 1,024 file descriptors can have.
const IDLE: usize = 2_000;

fn one_node(dir: &tempfile::TempDir, limits: &str, flags: &[&str]) -> Serve {
    let node = Serve::start(dir.path(), limits, flags);
    node.succeeds(&["cluster", "init", "--single"]);
    node
}

/// Makes this number of writes, each within the time limit.
async fn write(client: &Client, count: usize, bytes: usize) {
    let data = Bytes::from(vec![7; bytes]);
    for _ in 0..count {
        let written = timeout(TIMEOUT, client.set("/kept", data.clone())).await;
        written.expect("a write takes no longer than usual").expect("it is accepted");
    }
}

#[tokio::test]
async fn idle_connections_leave_the_log_its_files() {
    assert!(
        quorate_seam::raise_open_files_max() > IDLE as u64 + 200,
        "this test needs more open files: ulimit -n"
    );

    let dir = tempfile::tempdir().expect("a directory");
    let mut node = one_node(&dir, "ulimit -n 1024", &[]);
    let client = Client::connect(&format!("quorate://{}", node.client)).await.expect("connects");
    client.create("/kept", "").await.expect("creates");
    for address in [&node.http, &node.peer, &node.zookeeper, &node.client] {
        let mut idle = Vec::new();
        for _ in 0..IDLE {
            // This fails if the node has closed the connection already.
            idle.push(timeout(TIMEOUT, TcpStream::connect(address)).await.expect("in time"));
        }
        // Enough data that the log has to begin a new file.
        let count = if *address == node.client { 70 } else { 3 };
        write(&client, count, 1 << 20).await;
    }

    let log = node.log().join("\n");
    assert!(node.is_running() && log.contains("too many open files: a new connection"), "{log}");
    assert!(
        log.contains("limits.connections is 20000, but this process may open only 1024 files"),
        "{log}"
    );

    // The idle connections were closed, so other clients can connect.
    let deadline = Instant::now() + TIMEOUT;
    while Client::connect(&format!("quorate://{}", node.client)).await.is_err() {
        assert!(Instant::now() < deadline, "no further client gets in");
    }
}

/// Sends a hello, and then a frame of the maximum length without its last byte.
async fn half_sent(address: String) -> std::io::Result<TcpStream> {
    let hello = v1::Hello {
        protocol: PROTOCOL,
        client: "half".into(),
        kind: Some(v1::hello::Kind::Sessionless(true)),
        ..Default::default()
    };
    let mut bytes = bytes::BytesMut::new();
    frame::put(&v1::ClientFrame { hello: Some(hello), ..Default::default() }, &mut bytes);
    let mut stream = TcpStream::connect(address).await?;
    stream.write_all(&bytes).await?;
    let length = u32::try_from(CLIENT_FRAME_MAX_BYTES).expect("fits");
    stream.write_all(&[&[frame::FIRST_BYTE][..], &length.to_be_bytes()].concat()).await?;
    stream.write_all(&vec![0; CLIENT_FRAME_MAX_BYTES - 1]).await?;
    Ok(stream)
}

#[tokio::test]
async fn half_sent_frames_take_little_memory_and_delay_no_client() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut node = one_node(&dir, "true", &[]);
    let client = Client::connect(&format!("quorate://{}", node.client)).await.expect("connects");
    client.create("/kept", "").await.expect("creates");

    // Fills the log's cache in memory before the measurement.
    write(&client, 30, 1 << 20).await;
    let before = node.resident_bytes();
    let mut halves = JoinSet::new();
    (0..150).for_each(|_| drop(halves.spawn(half_sent(node.client.clone()))));
    let mut connections = Vec::new();
    let mut most = 0;
    let deadline = Instant::now() + TIMEOUT;

    // Each frame is either sent except for its last byte, or its connection is closed in favour of
    // others. Some may have to wait until the end.
    while halves.len() > 50 {
        assert!(Instant::now() < deadline, "{} frames still wait", halves.len());
        write(&client, 1, 100).await;
        most = most.max(node.resident_bytes());
        if let Ok(Some(half)) = timeout(Duration::from_millis(20), halves.join_next()).await {
            connections.extend(half.expect("no panic"));
        }
    }

    write(&client, 2, 1 << 20).await;
    most = most.max(node.resident_bytes());
    assert!(node.is_running() && !connections.is_empty());
    assert!(most < before + 100_000_000, "memory grew from {before} to {most} bytes");
}
