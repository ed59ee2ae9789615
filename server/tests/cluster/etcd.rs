//! etcd's API through elections, snapshots, quotas and restores. What single requests answer is
//! compared with etcd itself in server/etcd-tests.

#[path = "../support/etcd.rs"]
mod gateway;

use std::{sync::Arc, time::Duration};

use anyhow::{Context, Result, ensure};
use futures::{
    TryStreamExt,
    future::{join_all, try_join_all},
};
use quorate_client::{Client, State, admin::Admin};
use quorate_keys::{Caller, Operation, PutRequest, Txn, Write};
use quorate_server::{
    cluster::{numbers::numbers, status::status},
    leader::read_state,
    metrics,
    node::{Active, NodeOptions, offline},
    testing::LocalCluster,
};
use serde_json::json;

use gateway::{Etcd, eventually, number};

fn with_port(options: &mut NodeOptions) {
    options.listen_etcd = "127.0.0.1:0".into();
}

fn etcd(cluster: &LocalCluster, at: usize) -> Result<Etcd> {
    Ok(Etcd(cluster.node(at)?.context().etcd_address().context("no port")?.into()))
}

fn active(cluster: &LocalCluster, at: usize) -> Result<Arc<Active>> {
    cluster.node(at)?.context().active().context("not active")
}

/// Starts three nodes, and returns the numbers of the leader and of a follower.
async fn three_nodes() -> Result<(LocalCluster, usize, usize)> {
    let cluster = LocalCluster::start_with(3, with_port).await?;
    let leader = cluster.leader().await?;
    let follower = (leader + 1) % 3;
    etcd(&cluster, follower)?.put("init", "").await?;
    Ok((cluster, leader, follower))
}

async fn wait_for_equal_digests(cluster: &LocalCluster) -> Result<()> {
    eventually(async || {
        let mut digests = Vec::new();
        for at in 0..3 {
            digests.push(read_state(&active(cluster, at)?.handle, |state| state.digest()).await);
        }
        ensure!(digests.iter().all(|digest| *digest == digests[0]), "{digests:?}");
        Ok(())
    })
    .await
}

#[tokio::test]
async fn writes_through_a_follower_happen_once_and_none_fails_in_an_election() -> Result<()> {
    let (mut cluster, leader, follower) = three_nodes().await?;
    let etcd = etcd(&cluster, follower)?;

    let writers = try_join_all((0..8).map(|_| async {
        for _ in 0..50 {
            etcd.put("same", "").await?;
        }
        anyhow::Ok(())
    }));
    let failure = async {
        while number(&etcd.get("same").await?["version"]) < 40 {}
        cluster.stop(leader).await;
        Ok(())
    };
    tokio::try_join!(writers, failure)?;

    assert_eq!(number(&etcd.get("same").await?["version"]), 400);

    // The next incarnation of a writer continues after a restart.
    cluster.restart(leader).await?;
    cluster.stop(follower).await;
    cluster.restart(follower).await?;
    assert_eq!(self::etcd(&cluster, follower)?.put("same", "").await?, 403);
    wait_for_equal_digests(&cluster).await
}

#[tokio::test]
async fn a_renewed_lease_survives_a_failover_and_another_one_ends() -> Result<()> {
    let (mut cluster, leader, follower) = three_nodes().await?;
    let etcd = etcd(&cluster, follower)?;
    etcd.lease(1, 5, "kept").await?;
    etcd.lease(2, 6, "lost").await?;
    etcd.lease(3, 3_600, "long").await?;
    assert_eq!(etcd.keep_alive(3).await?, 3_600);

    cluster.stop(leader).await;
    eventually(async || {
        assert_eq!(etcd.keep_alive(1).await?, 5);
        ensure!(etcd.get("lost").await?.is_null(), "the lease has not ended");
        Ok(())
    })
    .await?;

    assert!(!etcd.get("kept").await?.is_null());
    assert_eq!(etcd.keep_alive(2).await?, 0);
    let left = number(&etcd.call("lease/timetolive", json!({"ID": 3})).await?["TTL"]);
    assert!((3_400..=3_600).contains(&left), "{left}");
    etcd.wait_until_deleted("kept").await
}

#[tokio::test]
async fn time_without_a_majority_does_not_count_for_a_lease() -> Result<()> {
    let (mut cluster, leader, follower) = three_nodes().await?;
    let etcd = etcd(&cluster, leader)?;
    let other = (follower + 1) % 3;
    cluster.stop(other).await;
    etcd.lease(1, 4, "kept").await?;

    cluster.stop(follower).await;
    tokio::time::sleep(Duration::from_secs(5)).await;
    cluster.restart(follower).await?;

    assert_eq!(eventually(async || etcd.keep_alive(1).await).await?, 4);
    etcd.wait_until_deleted("kept").await
}

/// etcd's issue 18667.
#[tokio::test]
async fn a_compacted_read_in_a_transaction_fails_on_all_nodes() -> Result<()> {
    let (cluster, leader, follower) = three_nodes().await?;
    let etcd = etcd(&cluster, follower)?;
    let revision = etcd.put("init", "next").await?;
    etcd.call("kv/compaction", json!({"revision": revision, "physical": true})).await?;

    let put = json!({"request_put": {"key": "none"}});
    let read = json!({"request_range": {"key": "init", "revision": revision - 1}});
    let refused = etcd.call("kv/txn", json!({"success": [put, read]})).await.unwrap_err();

    assert!(refused.to_string().contains("has been compacted"), "{refused}");
    assert!(self::etcd(&cluster, leader)?.get("none").await?.is_null());
    wait_for_equal_digests(&cluster).await
}

#[tokio::test]
async fn a_node_that_installs_a_snapshot_has_the_history_and_the_leases() -> Result<()> {
    let (mut cluster, leader, follower) = three_nodes().await?;
    cluster.stop(follower).await;
    let at_leader = etcd(&cluster, leader)?;
    let first = at_leader.put("seen", "AAAA").await?;
    at_leader.lease(7, 600, "seen").await?;
    at_leader.call("kv/deleterange", json!({"key": "seen"})).await?;

    let handle = active(&cluster, leader)?.handle.clone();
    let index = handle.snapshot_now().await?.index();
    eventually(async || {
        handle.purge(index).await?;
        ensure!(handle.metrics().purged >= index, "the log is still there");
        Ok(())
    })
    .await?;
    cluster.restart(follower).await?;

    // The watch may begin before the snapshot has arrived.
    let etcd = etcd(&cluster, follower)?;
    let create = json!({"create_request": {"key": "seen", "start_revision": first}});
    let mut watch = etcd.send("watch", create).await?;
    let mut revisions = Vec::new();
    while revisions.len() < 3 {
        let message = watch.next().await?;
        let events = message["events"].as_array().into_iter().flatten();
        revisions.extend(events.map(|event| number(&event["kv"]["mod_revision"])));
    }

    assert_eq!(revisions, [first, first + 1, first + 2]);
    etcd.call("kv/put", json!({"key": "seen", "lease": 7})).await?;
    wait_for_equal_digests(&cluster).await
}

#[tokio::test]
async fn a_full_key_space_refuses_no_znode_and_recovers_by_itself() -> Result<()> {
    let cluster = LocalCluster::start_with(1, |options| {
        with_port(options);
        options.etcd.quota_bytes = 1 << 20;
        options.etcd.protected_history_ms = 100;
    })
    .await?;
    let etcd = etcd(&cluster, 0)?;
    let value = "AAAA".repeat(100_000);

    // Different keys, so that no compaction helps.
    let mut puts = 0;
    let refused = loop {
        puts += 1;
        ensure!(puts < 10, "the quota has no effect");
        if let Err(refused) = etcd.put(&format!("key{puts}"), &value).await {
            break refused;
        }
    };
    assert!(refused.to_string().contains("database space exceeded"), "{refused}");
    let client = Client::connect(&cluster.target()).await?;
    client.ensure_path("/written").await?;

    etcd.call("kv/deleterange", json!({"key": "AA==", "range_end": "AA=="})).await?;
    eventually(async || etcd.put("more", &value).await).await?;
    assert!(etcd.call("maintenance/alarm", json!({})).await?["alarms"].is_null());
    Ok(())
}

#[tokio::test]
async fn a_large_list_and_a_long_delete_expire_no_session() -> Result<()> {
    const SESSION: Duration = Duration::from_secs(3);
    let (cluster, _, follower) = three_nodes().await?;
    let backend = active(&cluster, follower)?.keys.backend();
    for batch in 0..200 {
        let put = |number| PutRequest {
            key: format!("k{batch}/{number}").into(),
            ..PutRequest::default()
        };
        let success = (0..100).map(put).map(Operation::Put).collect();
        backend.write(Caller::default(), Write::Txn(Txn { success, ..Txn::default() })).await?;
    }
    let client = Client::builder().timeout(SESSION).connect(&cluster.target_of(follower)).await?;
    client.create("/held", "").ephemeral().await?;

    let etcd = etcd(&cluster, follower)?;
    let all = json!({"key": "aw==", "range_end": "bA=="});
    let list = etcd.call("kv/range", all.clone()).await?;
    assert_eq!(list["kvs"].as_array().map(Vec::len), Some(20_000));
    assert_eq!(number(&etcd.call("kv/deleterange", all).await?["deleted"]), 20_000);

    // A delete of many millions of keys occupies apply on all nodes for longer than the session.
    let nodes = [active(&cluster, 0)?, active(&cluster, 1)?, active(&cluster, 2)?];
    let occupy = |_: &_| std::thread::sleep(SESSION + Duration::from_secs(1));
    let occupied = join_all(nodes.iter().map(|node| read_state(&node.handle, occupy)));
    let (_, written) = tokio::join!(occupied, etcd.put("next", ""));
    written?;

    assert_eq!(client.ephemerals("/").await?, ["/held"]);
    assert_eq!(client.state(), State::Connected);
    Ok(())
}

#[tokio::test]
async fn the_audit_log_names_the_user_who_was_refused() -> Result<()> {
    let cluster = LocalCluster::start_with(1, with_port).await?;
    let etcd = etcd(&cluster, 0)?;
    etcd.call("auth/user/add", json!({"name": "root", "options": {"no_password": true}})).await?;
    etcd.call("auth/user/grant", json!({"user": "root", "role": "root"})).await?;
    etcd.call("auth/user/add", json!({"name": "ann", "password": "secret"})).await?;
    etcd.call("auth/enable", json!({})).await?;

    let answer =
        etcd.call("auth/authenticate", json!({"name": "ann", "password": "secret"})).await?;
    let token = answer["token"].as_str().context("no token")?;
    let header = format!("authorization: {token}\r\n");
    let mut refused = etcd.send_with(&header, "kv/put", json!({"key": "mine"})).await?;
    assert_eq!(refused.next().await.unwrap_err().to_string(), "etcdserver: permission denied");

    let operator = Admin::new(&cluster.target())?;
    let log: Vec<String> = operator.audit(100, false).await?.try_collect().await?;
    let entry = log.iter().find(|entry| entry.contains("etcd/Put")).context("no entry")?;
    assert!(entry.contains("etcd:ann") && entry.contains("denied"), "{entry}");
    Ok(())
}

#[tokio::test]
async fn metrics_and_status_report_the_keys() -> Result<()> {
    let cluster = LocalCluster::start_with(1, |options| {
        with_port(options);
        options.etcd.quota_bytes = 1 << 20;
    })
    .await?;
    etcd(&cluster, 0)?.put("huge", &"AAAA".repeat(400_000)).await?;

    let context = cluster.node(0)?.context();
    let text = metrics::encode(numbers(context).await, context.meters().clone());
    for line in ["keys 1", "revision 2", r#"requests_total{method="Put",code="0"} 1"#] {
        assert!(text.contains(&format!("quorate_etcd_{line}\n")), "{line}: {text}");
    }

    let warnings = status(context).await?.warnings;
    assert!(warnings.iter().any(|warning| warning.contains("puts are refused")), "{warnings:?}");
    Ok(())
}

#[tokio::test]
async fn history_is_compacted_by_age() -> Result<()> {
    let cluster = LocalCluster::start_with(1, |options| {
        with_port(options);
        options.etcd.history = 100;
    })
    .await?;
    let etcd = etcd(&cluster, 0)?;
    let old = etcd.put("aged", "AAAA").await?;
    etcd.put("aged", "BBBB").await?;

    eventually(async || {
        let read = etcd.call("kv/range", json!({"key": "aged", "revision": old})).await;
        ensure!(read.is_err_and(|error| error.to_string().contains("has been compacted")));
        Ok(())
    })
    .await?;
    assert_eq!(etcd.get("aged").await?["value"], "BBBB");
    Ok(())
}

#[tokio::test]
async fn a_restore_of_a_padded_backup_raises_the_revision_and_keeps_leases() -> Result<()> {
    let mut cluster = LocalCluster::start_with(1, with_port).await?;
    etcd(&cluster, 0)?.lease(7, 600, "kept").await?;
    let snapshot = active(&cluster, 0)?.handle.snapshot_now().await?;
    let lost = etcd(&cluster, 0)?.put("lost", "").await?;

    // `etcdctl snapshot save` writes this form.
    let mut bytes = std::fs::read(snapshot.path())?;
    bytes.resize(bytes.len().next_multiple_of(512), 0);
    bytes.extend(ring::digest::digest(&ring::digest::SHA256, &bytes).as_ref());
    let backup = tempfile::NamedTempFile::new()?;
    std::fs::write(&backup, &bytes[..bytes.len() - 1])?;
    assert!(offline::verify(backup.path()).is_err());
    std::fs::write(&backup, &bytes)?;

    cluster.stop(0).await;
    cluster.replace_dir(0, |dir, member| {
        Ok(offline::restore(backup.path(), dir, member).map(drop)?)
    })?;
    cluster.restart(0).await?;

    let etcd = etcd(&cluster, 0)?;
    assert!(etcd.put("more", "").await? > lost + 1_000_000);
    assert!(etcd.get("lost").await?.is_null());
    assert_eq!(number(&etcd.get("kept").await?["lease"]), 7);
    assert_eq!(etcd.keep_alive(7).await?, 600);
    let stale = etcd.call("kv/range", json!({"key": "kept", "revision": lost})).await.unwrap_err();
    assert!(stale.to_string().contains("has been compacted"), "{stale}");
    Ok(())
}

#[tokio::test]
async fn members_have_their_urls_and_the_port_alone_keeps_the_format_of_snapshots() -> Result<()> {
    let cluster = LocalCluster::start_with(3, with_port).await?;
    let leader = cluster.leader().await?;

    eventually(async || {
        let list = etcd(&cluster, leader)?.call("cluster/member/list", json!({})).await?;
        for at in 0..3 {
            let url = format!("http://{}", etcd(&cluster, at)?.0);
            ensure!(list["members"][at]["clientURLs"] == json!([url]), "{list}");
        }
        Ok(())
    })
    .await?;

    let snapshot = active(&cluster, leader)?.handle.snapshot_now().await?;
    let version = std::fs::read(snapshot.path())?[8];
    assert!(version < 6, "{version}");
    Ok(())
}
