//! etcd's API under faults: runs by seed, and the cases that need an exact order of events.

mod full_disk;
mod past_bugs;

use std::time::Duration;

use quorate_etcd_proto::etcdserverpb::*;
use quorate_keys::KeyRange;
use quorate_sim::{
    LIVENESS, Plan,
    cluster::{Cluster, End},
    faults::Mix,
    keys::{
        Cases,
        client::{Connection, Failure},
        requests, simulate_and_count,
    },
};
use quorate_tree::FEATURE_LEVEL_KEYS;
use tokio::time::{sleep, timeout};

const SEEDS_OF_A_MIX: u64 = 2;

/// Maximum simulated time of a call, which is less than the node's own deadline.
const DEADLINE: Duration = Duration::from_secs(6);

fn seeds_of(mixes: [Mix; 2]) {
    let mut total = Cases::new();
    for mix in mixes {
        // The first of these seeds has five nodes.
        for seed in (0..SEEDS_OF_A_MIX).map(|turn| turn * 8 + mix as u64) {
            let (verdict, cases) = simulate_and_count(&Plan { mix, ..Plan::of(seed) });
            assert!(
                verdict.violations.is_empty(),
                "{}\nfaults:\n{}\nreplay: cargo xtask sim -- --keys --seed {seed} --mix {mix}",
                verdict.violations.join("\n"),
                verdict.faults.join("\n"),
            );
            cases.into_iter().for_each(|(case, count)| *total.entry(case).or_default() += count);
        }
    }

    // Faults may prevent a rare case in a few runs.
    if mixes.contains(&Mix::None) {
        assert!(total.values().all(|count| *count > 0), "a case has never occurred: {total:?}");
    }
}

#[test]
fn promises_hold_without_faults_and_under_partitions() {
    seeds_of([Mix::None, Mix::Partition]);
}

#[test]
fn promises_hold_under_crashes_and_pauses() {
    seeds_of([Mix::Crash, Mix::Pause]);
}

#[test]
fn promises_hold_under_failing_disks_and_wrong_clocks() {
    seeds_of([Mix::Disk, Mix::Clock]);
}

#[test]
fn promises_hold_under_faults_of_the_leader_and_under_everything() {
    seeds_of([Mix::Leader, Mix::All]);
}

/// Waits until a condition is true.
async fn until(what: &str, mut condition: impl AsyncFnMut() -> bool) {
    let waiting = async {
        while !condition().await {
            sleep(Duration::from_millis(20)).await;
        }
    };
    timeout(LIVENESS, waiting).await.expect(what);
}

/// Writes a key, and returns the revision.
async fn put(node: &mut Connection, key: &'static str, lease: i64) -> Result<i64, Failure> {
    let answer: PutResponse = node.call("KV/Put", &requests::put(key, "value", lease)).await?;
    Ok(answer.header.unwrap().revision)
}

/// Returns the number of keys with a prefix.
async fn count(node: &mut Connection, prefix: &str) -> i64 {
    let request = requests::range(KeyRange::prefix(prefix.as_bytes()), 0);
    node.call::<RangeResponse>("KV/Range", &request).await.unwrap().count
}

/// Deletes a key, and returns the revision.
async fn delete(node: &mut Connection, key: &'static str) -> i64 {
    let request = requests::delete(KeyRange::single(key));
    let answer: DeleteRangeResponse = node.call("KV/DeleteRange", &request).await.unwrap();
    assert_eq!(answer.deleted, 1);
    answer.header.unwrap().revision
}

/// Compacts, and waits until the memory is freed.
async fn compact(node: &mut Connection, revision: i64) {
    let request = CompactionRequest { revision, physical: true };
    node.call::<CompactionResponse>("KV/Compact", &request).await.unwrap();
}

async fn grant(node: &mut Connection, id: i64, ttl: i64) -> Result<LeaseGrantResponse, Failure> {
    node.call("Lease/LeaseGrant", &LeaseGrantRequest { id, ttl }).await
}

/// Returns the TTL that a keep-alive has confirmed.
async fn keep_alive(node: &mut Connection, id: i64) -> i64 {
    let request = LeaseKeepAliveRequest { id };
    node.call::<LeaseKeepAliveResponse>("Lease/LeaseKeepAlive", &request).await.unwrap().ttl
}

/// Returns a new cluster, its leader, and a connection to the follower after the leader.
async fn start(seed: u64) -> (Cluster, usize, Connection) {
    let cluster = Cluster::new(seed, 3);
    cluster.begin().await.unwrap();
    let leader = cluster.leader().unwrap();

    // A new cluster reaches the feature level of keys only while all members answer.
    let has_level = |at| {
        cluster.active(at).is_some_and(|node| node.handle.feature_level() >= FEATURE_LEVEL_KEYS)
    };
    until("all nodes have the level of keys", async || (0..3).all(has_level)).await;
    let follower = Connection::open(&cluster, "c0", (leader + 1) % 3).await.unwrap();
    (cluster, leader, follower)
}

#[tokio::test(start_paused = true)]
async fn no_write_through_a_surviving_node_fails_in_an_election() {
    for seed in 0..5 {
        let (cluster, leader, mut follower) = start(seed).await;

        let writing = async {
            for revision in 2..100 {
                assert_eq!(timeout(DEADLINE, put(&mut follower, "a", 0)).await, Ok(Ok(revision)));
            }
            assert!(!cluster.is_up(leader), "the writes have ended before the fault");
        };
        let killing = async {
            sleep(Duration::from_millis(60 + seed)).await;
            cluster.end(leader, End::Kill).await;
        };
        tokio::join!(writing, killing);
    }
}
