//! etcd's past bugs that need several nodes and an exact order of events.
//!
//! Not here: those of one watch stream (server/etcd), and of real processes (server/tests).

use std::time::Duration;

use quorate_etcd_proto::etcdserverpb::{RangeResponse, WatchResponse};
use quorate_keys::KeyRange;
use quorate_sim::{
    LIVENESS,
    cluster::End,
    keys::{
        client::{Call, Connection},
        requests,
    },
};
use tokio::time::{sleep, timeout};

use super::{DEADLINE, compact, count, delete, grant, keep_alive, put, start, until};

/// After this many writes, the others no longer have the entries that a missing node needs.
const WRITES_FOR_SNAPSHOT: usize = 450;

async fn watch(node: &mut Connection, key: &'static str, start: i64) -> Call {
    let request = requests::watch(KeyRange::single(key), start);
    let mut stream = node.begin("Watch/Watch", &request).await.unwrap();
    assert!(next(&mut stream).await.created);
    stream
}

async fn next(stream: &mut Call) -> WatchResponse {
    timeout(LIVENESS, stream.next()).await.unwrap().unwrap()
}

/// Returns the revision and the version of each event. A deletion has the version 0.
fn events(response: WatchResponse) -> Vec<(i64, i64)> {
    let versions = response.events.into_iter().filter_map(|event| event.kv);
    versions.map(|version| (version.mod_revision, version.version)).collect()
}

/// etcd's issue 15247: the former leader's own deadline for the lease has long passed.
#[tokio::test(start_paused = true)]
async fn a_stalled_leader_revokes_no_lease_that_its_successor_renews() {
    let (cluster, leader, mut follower) = start(1).await;
    grant(&mut follower, 7, 3).await.unwrap();

    cluster.pause(leader, Duration::from_secs(10));
    for turn in 0..30 {
        if turn == 20 {
            assert_ne!(cluster.leader(), Some(leader));
            cluster.resume(leader);
        }
        assert_eq!(timeout(DEADLINE, keep_alive(&mut follower, 7)).await, Ok(3), "renewal {turn}");
        sleep(Duration::from_millis(500)).await;
    }
}

/// etcd's issues 15271, 20221 and 18089: clients come to a node that is far behind. It then
/// installs a snapshot whose boundary is a deletion.
#[tokio::test(start_paused = true)]
async fn watches_neither_go_back_nor_lose_a_deletion_when_their_node_installs_a_snapshot() {
    let (cluster, leader, _) = start(2).await;
    let lagging = (leader + 1) % 3;
    let mut ahead = Connection::open(&cluster, "c1", leader).await.unwrap();
    cluster.end(lagging, End::Kill).await;

    let created = put(&mut ahead, "deleted", 0).await.unwrap();
    let boundary = delete(&mut ahead, "deleted").await;
    compact(&mut ahead, boundary).await;
    let mut last = 0;
    for _ in 0..WRITES_FOR_SNAPSHOT {
        last = put(&mut ahead, "busy", 0).await.unwrap();
    }
    let handle = cluster.active(leader).unwrap().handle.clone();
    until("the log is purged", async || handle.metrics().purged > 0).await;

    for other in [leader, (leader + 2) % 3] {
        cluster.net.partition(cluster.name(lagging), cluster.name(other));
    }
    cluster.start(lagging).await.unwrap();
    until("the node runs", async || cluster.active(lagging).is_some()).await;
    let mut behind = Connection::open(&cluster, "c0", lagging).await.unwrap();

    let mut resumed = watch(&mut behind, "busy", last).await;
    let mut future = watch(&mut behind, "busy", last + 1).await;
    let mut at_boundary = watch(&mut behind, "deleted", boundary).await;
    let mut too_old = watch(&mut behind, "deleted", created).await;
    future.send(&requests::progress());
    cluster.heal();

    let version = WRITES_FOR_SNAPSHOT as i64;
    assert_eq!(events(next(&mut resumed).await), [(last, version)]);
    assert_eq!(events(next(&mut at_boundary).await), [(boundary, 0)]);
    assert_eq!(next(&mut too_old).await.compact_revision, boundary);

    put(&mut ahead, "busy", 0).await.unwrap();
    assert_eq!(events(next(&mut future).await), [(last + 1, version + 1)]);
    assert_eq!(next(&mut future).await.header.unwrap().revision, last + 1);
}

/// etcd's issue 20418: the leader's answer to an earlier read arrives late, and must not count for
/// a read that began after a newer write.
#[tokio::test(start_paused = true)]
async fn a_delayed_read_index_makes_no_later_read_stale() {
    let (cluster, leader, mut follower) = start(3).await;
    let slow = (leader + 1) % 3;
    let mut second = Connection::open(&cluster, "c1", slow).await.unwrap();
    let mut writer = Connection::open(&cluster, "c2", leader).await.unwrap();
    put(&mut writer, "first", 0).await.unwrap();
    assert_eq!(count(&mut follower, "first").await, 1);

    // The follower's question reaches the leader, and the answer waits. When it arrives, the slow
    // disk keeps the follower from applying the write at once.
    cluster.net.partition_one_way(cluster.name(leader), cluster.name(slow));
    cluster.disk(slow).set_sync_delay(Duration::from_millis(200));
    let all = requests::range(KeyRange::all(), 0);
    let early = follower.call::<RangeResponse>("KV/Range", &all);
    let late = async {
        sleep(Duration::from_millis(20)).await;
        put(&mut writer, "second", 0).await.unwrap();
        let healing = async {
            sleep(Duration::from_millis(20)).await;
            cluster.net.heal_all();
        };
        tokio::join!(count(&mut second, "second"), healing).0
    };

    let (early, late) = tokio::join!(early, late);
    assert_eq!(early.unwrap().count, 1, "the first read was not answered with the old index");
    assert_eq!(late, 1);
}
