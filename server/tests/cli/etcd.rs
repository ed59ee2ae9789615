//! etcd's API while the leader's process is stopped, and after it continues.

#[path = "../support/etcd.rs"]
pub(crate) mod gateway;

use anyhow::{Result, ensure};
use rustix::process::{Signal, kill_process};
use serde_json::json;

use crate::dev::{Dev, pid};
use gateway::{Etcd, eventually};

/// etcd's issues 15247 and 20418.
#[tokio::test]
async fn a_stalled_leader_ends_no_lease_and_answers_no_stale_read() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let dev = Dev::start(dir.path(), &[], false);
    let nodes: Vec<Etcd> = dev.etcd.split(',').map(|address| Etcd(address.into())).collect();
    let leader = dev.leader() - 1;
    let stalled = &nodes[leader];
    let other = &nodes[(leader + 1) % 3];
    other.put("read", "AAAA").await?;
    other.lease(1, 5, "kept").await?;
    other.lease(2, 6, "lost").await?;

    // When the longer lease has ended, the stalled leader's deadline of the other one has passed.
    kill_process(pid(dev.pids[leader]), Signal::STOP)?;
    eventually(async || {
        assert_eq!(other.keep_alive(1).await?, 5);
        ensure!(other.get("lost").await?.is_null(), "the lease has not ended");
        Ok(())
    })
    .await?;
    other.put("read", "BBBB").await?;

    // These requests wait in the socket, so they are the first that the node sees.
    let mut read = stalled.send("kv/range", json!({"key": "read"})).await?;
    let mut renewal = stalled.send("lease/keepalive", json!({"ID": 2})).await?;
    assert_eq!(other.keep_alive(1).await?, 5);
    kill_process(pid(dev.pids[leader]), Signal::CONT)?;

    assert_eq!(read.next().await?["kvs"][0]["value"], "BBBB");
    assert!(renewal.next().await?["TTL"].is_null(), "an ended lease was confirmed");
    assert_eq!(stalled.keep_alive(1).await?, 5);
    assert!(!stalled.get("kept").await?.is_null());
    Ok(())
}
