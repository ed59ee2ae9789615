//! Tests interrupted changes of members and leaders, and unreachable peers.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use futures::FutureExt;
use openraft::{ChangeMembers, raft::ChangeMembershipRequest};
use quorate_model::NodeId;
use quorate_seam::{BoxFuture, Listener, Net, Stream, SystemDisk, SystemNet};
use tokio::time::{Instant, timeout};

use crate::{
    Error, Handle, Member,
    tests::{DEADLINE, Node, World, cluster, leader, write},
};

/// The system's TCP, which also counts refused connections.
#[derive(Debug, Default)]
struct CountingNet {
    refused: AtomicUsize,
}

impl Net for CountingNet {
    fn listen<'a>(&'a self, addr: &'a str) -> BoxFuture<'a, io::Result<Box<dyn Listener>>> {
        SystemNet.listen(addr)
    }

    fn connect<'a>(&'a self, addr: &'a str) -> BoxFuture<'a, io::Result<Stream>> {
        Box::pin(async move {
            let connected = SystemNet.connect(addr).await;
            self.refused.fetch_add(usize::from(connected.is_err()), Ordering::Relaxed);
            connected
        })
    }
}

#[tokio::test]
async fn a_failed_peer_is_tried_a_few_times_a_second() {
    let dir = tempfile::tempdir().unwrap();
    let world = World::real();
    let net = Arc::new(CountingNet::default());
    let mut nodes = Vec::new();
    for id in 1..=3 {
        let at = dir.path().join(id.to_string());
        nodes.push(
            Node::start(&world, id, at, Arc::new(SystemDisk), net.clone(), "127.0.0.1:0").await,
        );
    }

    crate::tests::begin(&nodes).await;
    let first = leader(&nodes).await.id;
    let stopped = nodes.iter().position(|node| node.id != first).unwrap();
    nodes[stopped].stop().await;
    let first = leader(&nodes).await;
    let begun = Instant::now();
    let before = net.refused.load(Ordering::Relaxed);
    let mut nonce = 0;

    while begun.elapsed() < Duration::from_secs(2) {
        write(first, nonce..nonce + 1).await;
        nonce += 1;
    }
    let tried = net.refused.load(Ordering::Relaxed) - before;

    // Two nodes with two connections each, at most one attempt of each per heartbeat (50 ms) or
    // pause (20 to 200 ms).
    assert!(tried < 200, "{tried} attempts in 2 s");
}

/// Waits until a node's membership is as wanted.
async fn wait_for_members(handle: &Handle, voters: &[u64], learners: &[u64]) {
    let expected = |votes: bool| -> BTreeSet<NodeId> {
        (if votes { voters } else { learners }).iter().copied().map(NodeId).collect()
    };

    let mut server = handle.inner.raft.server_metrics();
    let waited = timeout(DEADLINE, async {
        use openraft::async_runtime::WatchReceiver;
        loop {
            server.borrow_and_update();
            let now = handle.membership();
            let of = |votes| {
                now.members
                    .iter()
                    .filter(|m| m.voter == votes)
                    .map(|m| m.id)
                    .collect::<BTreeSet<_>>()
            };
            if !now.joint && of(true) == expected(true) && of(false) == expected(false) {
                return;
            }
            server.changed().await.expect("consensus goes on");
        }
    });

    assert!(waited.await.is_ok(), "{:?}", handle.membership());
}

#[tokio::test]
async fn a_change_of_voters_is_completed_when_the_client_has_gone() {
    let dir = tempfile::tempdir().unwrap();
    let world = World::real();
    let nodes = cluster(&world, 1, dir.path()).await;
    let first = nodes[0].handle();
    let second = Node::real(&world, 2, dir.path()).await;
    first.add_learner(second.id, second.member()).await.unwrap();
    let last = write(&nodes[0], 0..10).await;
    second.wait_applied(last).await;
    // The first poll proposes the joint membership; then the future is dropped, as when a client
    // disconnects.
    assert!(first.promote(BTreeSet::from([second.id])).now_or_never().is_none());
    wait_for_members(first, &[1, 2], &[]).await;
}

#[tokio::test]
async fn a_leader_completes_a_joint_membership_that_it_finds() {
    let dir = tempfile::tempdir().unwrap();
    let nodes = cluster(&World::real(), 3, dir.path()).await;
    let first = leader(&nodes).await;
    let stopped = nodes.iter().find(|node| node.id != first.id).unwrap().id;
    // The first half of a change, as a leader leaves it that fails between the two entries.
    let half =
        ChangeMembershipRequest::new(ChangeMembers::RemoveVoters(BTreeSet::from([stopped])), false);
    assert!(
        first.handle().inner.raft.change_membership_with_payload(half).now_or_never().is_none()
    );
    let remaining: Vec<u64> =
        nodes.iter().map(|node| node.id.0).filter(|id| *id != stopped.0).collect();
    wait_for_members(first.handle(), &remaining, &[]).await;
}

#[tokio::test]
async fn a_transfer_that_fails_leaves_a_cluster_that_elects_again() {
    let dir = tempfile::tempdir().unwrap();
    let world = World::real();
    let first = Node::real(&world, 1, dir.path()).await;
    let second = Node::real(&world, 2, dir.path()).await;

    // The second node can be reached, but can't reach the first one, so it cannot win.
    let unknown = Member { peer: "127.0.0.1:1".into(), ..first.member() };
    let members = BTreeMap::from([(first.id, unknown), (second.id, second.member())]);
    first.handle().initialize(members).await.unwrap();
    assert_eq!(leader([&first, &second]).await.id, first.id);

    write(&first, 0..10).await;
    let term = first.handle().leadership().borrow().term;
    let failed = first.handle().transfer_leader(second.id).await;
    assert!(matches!(failed, Err(Error::Timeout(_))), "{failed:?}");

    let mut leadership = first.handle().leadership();
    let again =
        timeout(DEADLINE, leadership.wait_for(|now| now.is_leader && now.term > term)).await;
    again.expect("it leads again").unwrap();
    write(&first, 10..20).await;
}
