//! etcd's API under faults: runs by seed, and the cases that need an exact order of events.

use std::time::Duration;

use quorate_etcd_proto::etcdserverpb::*;
use quorate_sim::{
    Plan,
    cluster::{Cluster, End},
    faults::Mix,
    keys::{client::Connection, simulate},
};
use tokio::time::{sleep, timeout};

const SEEDS_OF_A_MIX: u64 = 2;

/// Maximum simulated time of a call, which is less than the node's own deadline.
const DEADLINE: Duration = Duration::from_secs(6);

fn seeds_of(mixes: [Mix; 2]) {
    for mix in mixes {
        // The first of these seeds has five nodes.
        for seed in (0..SEEDS_OF_A_MIX).map(|turn| turn * 8 + mix as u64) {
            let verdict = simulate(&Plan { mix, ..Plan::of(seed) });
            assert!(
                verdict.violations.is_empty(),
                "{}\nfaults:\n{}\nreplay: cargo xtask sim -- --keys --seed {seed} --mix {mix}",
                verdict.violations.join("\n"),
                verdict.faults.join("\n"),
            );
        }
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

/// Returns a new cluster, its leader, and a connection to a follower.
async fn start(seed: u64) -> (Cluster, usize, Connection) {
    let cluster = Cluster::new(seed, 3);
    cluster.begin().await.unwrap();
    let leader = cluster.leader().unwrap();

    let joined = async {
        while cluster.alive().len() < cluster.len() {
            sleep(Duration::from_millis(20)).await;
        }
    };
    timeout(DEADLINE, joined).await.unwrap();
    let follower = Connection::open(&cluster, "c0", (leader + 1) % 3).await.unwrap();
    (cluster, leader, follower)
}

#[tokio::test(start_paused = true)]
async fn no_write_through_a_surviving_node_fails_in_an_election() {
    for seed in 0..5 {
        let (cluster, leader, mut follower) = start(seed).await;
        let put = PutRequest { key: "a".into(), ..Default::default() };
        // A new cluster reaches the feature level of keys only while all members answer.
        follower.call::<PutResponse>("KV/Put", &put).await.unwrap();

        let writing = async {
            for revision in 3..100 {
                let answer = timeout(DEADLINE, follower.call::<PutResponse>("KV/Put", &put)).await;
                assert_eq!(answer.unwrap().unwrap().header.unwrap().revision, revision);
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

/// etcd's issue 15247: the former leader's own deadline for the lease has long passed.
#[tokio::test(start_paused = true)]
async fn a_stalled_leader_revokes_no_lease_that_its_successor_renews() {
    let (cluster, leader, mut follower) = start(1).await;
    let grant = LeaseGrantRequest { id: 7, ttl: 3 };
    follower.call::<LeaseGrantResponse>("Lease/LeaseGrant", &grant).await.unwrap();

    cluster.pause(leader, Duration::from_secs(10));
    for turn in 0..30 {
        if turn == 20 {
            assert_ne!(cluster.leader(), Some(leader));
            cluster.resume(leader);
        }
        let renewal = follower.call("Lease/LeaseKeepAlive", &LeaseKeepAliveRequest { id: 7 });
        let answer: LeaseKeepAliveResponse = timeout(DEADLINE, renewal).await.unwrap().unwrap();
        assert_eq!(answer.ttl, 3, "renewal {turn}");
        sleep(Duration::from_millis(500)).await;
    }
}
