//! Tests new clusters that are made from a backup, or from the data of a surviving node.

use super::*;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rule_07_a_restored_backup_is_a_new_cluster_above_the_old_one() {
    let mut cluster = Cluster::start(1, 1).await;
    cluster.write(0, "/kept").await;
    let open = cluster.client(0).await;
    let Write::Create(ephemeral) = create("/gone") else { unreachable!() };
    let ephemeral = Write::Create(Create { mode: CreateMode::Ephemeral, ..ephemeral });
    open.submit_write(ephemeral).await.expect("an ephemeral");
    let old = cluster.active(0).expect("active");
    let backup = cluster.places[1].dir.path().with_extension("backup");

    std::fs::copy(old.handle.snapshot_now().await.expect("a snapshot").path(), &backup)
        .expect("copies");
    let sessions: Vec<_> =
        read_state(&old.handle, |state| state.sessions().map(|(id, _)| id).collect())
            .await
            .expect("asks");
    assert!(!sessions.is_empty());

    let after = cluster.write(0, "/after-the-backup").await;
    let place = &cluster.places[1];
    let facts = offline::verify(&backup).expect("good");
    assert!(facts.zxid < after && facts.znodes > 4);

    let at = Member { peer: place.peer.clone(), ..Member::default() };
    let identity = offline::restore(&backup, place.dir.path(), at.clone()).expect("restores");
    assert_ne!(identity.cluster, old.identity.cluster);
    let again = offline::restore(&backup, place.dir.path(), at).expect_err("it is used now");
    assert!(again.to_string().contains("not empty"), "{again}");

    cluster.down(0).await;
    cluster.up_with(1, NodeOptions { join: Vec::new(), ..cluster.options(1) }).await;
    cluster.leader().await;
    let later = cluster.write(1, "/new").await;
    assert!(later > after, "zxids and fencing tokens never run backwards");

    let new = cluster.active(1).expect("active");
    let (ended, horizon) = read_state(&new.handle, move |state| {
        (sessions.iter().all(|id| state.session(*id).is_none()), state.history().horizon())
    })
    .await
    .expect("asks");
    assert!(ended, "old sessions are lost");
    assert!(horizon > after, "old watches have to read again");
    assert!(cluster.reads(1, "/kept").await);
    assert!(!cluster.reads(1, "/after-the-backup").await && !cluster.reads(1, "/gone").await);

    let mut bytes = std::fs::read(&backup).expect("reads");
    let middle = bytes.len() / 2;
    bytes[middle] ^= 1;
    std::fs::write(&backup, bytes).expect("writes");
    assert!(offline::verify(&backup).is_err(), "damage is found");
    std::fs::remove_file(&backup).expect("removes");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rule_07_a_survivor_becomes_a_new_cluster_with_all_it_has() {
    let mut cluster = Cluster::start(3, 0).await;
    let before = cluster.write(0, "/acked").await;
    let old = cluster.active(0).expect("active").identity.cluster;
    let busy = offline::recover(cluster.places[0].dir.path(), None).expect_err("it runs");
    assert!(busy.to_string().contains("stop it first"), "{busy}");

    for at in 0..3 {
        cluster.down(at).await;
    }
    let deadline = Instant::now() + DEADLINE;
    let identity = loop {
        match offline::recover(cluster.places[0].dir.path(), None) {
            Ok((renewed, _)) => break renewed,
            // A stopped node's last connections may hold its lock for a moment.
            Err(error) => assert!(Instant::now() < deadline, "{error}"),
        }
        sleep(Duration::from_millis(20)).await;
    };
    assert_ne!(identity.cluster, old);
    assert!(
        cluster.places[0].dir.path().join("before-recover-1/log").exists(),
        "the old data are kept"
    );

    cluster.up(0).await;
    cluster.leader().await;
    assert!(cluster.reads(0, "/acked").await);
    assert!(cluster.write(0, "/new").await > before);

    // One of the others joins without data, and gets a state that does not come from this cluster's
    // log.
    cluster.wipe(1);
    cluster.up(1).await;
    let add = MembershipChange::Add { peer: cluster.places[1].peer.clone(), voter: true };
    carry_out(cluster.node(0).context(), add).await.expect("adds");
    assert!(cluster.reads(1, "/acked").await && cluster.reads(1, "/new").await);

    // The same after a restart: the restored snapshot and the log fit together.
    cluster.down(0).await;
    cluster.up(0).await;
    assert!(cluster.reads(0, "/new").await);
}
