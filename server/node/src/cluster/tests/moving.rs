//! Tests nodes that come back at other addresses, or with damaged, copied or missing data.

use std::fs;

use quorate_seam::Random;

use super::*;
use crate::{
    cluster::{
        membership::members,
        wire::{JoinRequest, LeaderRequest},
    },
    node::identity::{FILE, Identity, IdentityStore},
};

impl Cluster {
    /// Gives a stopped node another port.
    fn relocate(&mut self, at: usize) {
        self.places[at].peer = free_addresses(1).remove(0);
    }

    /// Returns the addresses of a member in the leader's membership.
    fn recorded(&self, id: NodeId) -> Option<Member> {
        let leader = (0..self.places.len()).find(|&at| self.leads(at))?;
        let members = self.active(leader)?.handle.membership().members;
        members.into_iter().find(|seen| seen.id == id).map(|seen| seen.member)
    }

    /// Waits until the membership has the current addresses of all running nodes.
    async fn all_recorded(&self) {
        let right = || {
            let mut running = self.places.iter().filter_map(|place| place.node.as_ref());
            running
                .all(|node| {
                    let id = node.context().active().map(|active| active.identity.node);
                    id.and_then(|id| self.recorded(id)) == Some(node.context().address())
                })
                .then_some(())
        };
        wait("the new addresses in the membership", right).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_that_is_started_at_another_address_is_followed() {
    let mut cluster = Cluster::start(3, 0).await;
    cluster.write(0, "/a").await;
    let leader = cluster.leader().await;

    // A follower first, then the leader: then its successor gets the report.
    for at in [(leader + 1) % 3, leader] {
        cluster.down(at).await;
        cluster.relocate(at);
        cluster.up(at).await;
        cluster.all_recorded().await;
        assert!(cluster.reads(at, "/a").await);
    }

    // It leads at its new address, and the others find it.
    let id = cluster.id(leader).expect("has an id");
    let now = cluster.leader().await;
    if now != leader {
        carry_out(&cluster.node(now).context().clone(), MembershipChange::Transfer(id))
            .await
            .expect("hands over");
        wait("the moved one to lead", || cluster.leads(leader).then_some(())).await;
    }
    for at in 0..3 {
        assert!(cluster.reads(at, "/a").await);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cluster_whose_nodes_have_all_moved_finds_itself() {
    let mut cluster = Cluster::start(3, 0).await;
    cluster.write(0, "/a").await;
    for at in 0..3 {
        cluster.down(at).await;
        cluster.relocate(at);
    }
    // As if all machines got new IP addresses under their old names.
    cluster.join = cluster.places.iter().map(|place| place.peer.clone()).collect();
    for at in 0..3 {
        cluster.up(at).await;
    }
    cluster.all_recorded().await;
    assert!(cluster.reads(1, "/a").await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restored_node_is_recorded_where_it_is_before_others_join() {
    let mut cluster = Cluster::start(1, 3).await;
    cluster.write(0, "/kept").await;
    let snapshot =
        cluster.active(0).expect("active").handle.snapshot_now().await.expect("a snapshot");

    // The addresses that `snapshot restore` writes by default.
    let default = Member {
        peer: "127.0.0.1:2381".into(),
        client: "127.0.0.1:2281".into(),
        ..Member::default()
    };
    offline::restore(snapshot.path(), cluster.places[1].dir.path(), default).expect("restores");
    cluster.down(0).await;
    for at in 1..=3 {
        cluster.up_with(at, NodeOptions { join: Vec::new(), ..cluster.options(at) }).await;
    }
    cluster.leader().await;
    for at in 2..=3 {
        let add = MembershipChange::Add { peer: cluster.places[at].peer.clone(), voter: true };
        carry_out(cluster.node(1).context(), add).await.expect("adds");
        assert!(cluster.reads(at, "/kept").await);
    }

    let third = cluster.id(2).expect("has an id");
    carry_out(cluster.node(1).context(), MembershipChange::Transfer(third))
        .await
        .expect("hands over");
    wait("the heir to lead", || cluster.leads(2).then_some(())).await;
    assert!(cluster.reads(1, "/kept").await, "the restored one follows");

    cluster.down(2).await;
    cluster.write(3, "/later").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_copy_of_a_running_node_does_not_take_its_address() {
    let mut cluster = Cluster::start(3, 1).await;
    let copied = (cluster.leader().await + 1) % 3;
    let id = cluster.id(copied).expect("has an id");
    cluster.down(copied).await;
    copy(cluster.places[copied].dir.path(), cluster.places[3].dir.path());
    cluster.up(copied).await;
    wait("it to be back", || cluster.active(copied)?.handle.leadership().borrow().leader).await;
    let before = cluster.node(copied).context().address();
    cluster.all_recorded().await;
    cluster.up(3).await;
    let refused =
        || cluster.node(3).context().notice().filter(|notice| notice.contains("is running at"));
    let notice = wait("a refusal", refused).await;
    assert!(notice.contains(&before.peer) && notice.contains("stop one of the two"), "{notice}");
    assert_eq!(cluster.recorded(id), Some(before));
}

fn copy(from: &Path, to: &Path) {
    for entry in fs::read_dir(from).expect("lists") {
        let entry = entry.expect("lists");
        let from = entry.path();
        let to = to.join(entry.file_name());
        if from.is_dir() {
            fs::create_dir(&to).expect("a folder");
            copy(&from, &to);
        } else {
            fs::copy(&from, &to).expect("copies");
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rule_01_a_node_with_a_damaged_identity_is_a_new_node() {
    let mut cluster = Cluster::start(3, 0).await;
    cluster.write(0, "/acked").await;
    let damaged = (cluster.leader().await + 1) % 3;
    for cut in [false, true] {
        let old = cluster.id(damaged).expect("has an id");
        cluster.down(damaged).await;
        let file = cluster.places[damaged].dir.path().join(FILE);
        let mut bytes = fs::read(&file).expect("reads");
        if cut {
            bytes.truncate(bytes.len() / 2);
        } else {
            // The lowest bit of the node's number, which comes after the id of the cluster.
            let identity = IdentityStore::open(&SystemDisk, cluster.places[damaged].dir.path());
            let identity = identity.and_then(|store| store.load()).expect("whole").expect("there");
            let start = postcard::to_stdvec(&(identity.cluster, identity.node)).expect("fits");
            bytes = fs::read(&file).expect("reads");
            let places: Vec<usize> = (0..bytes.len() - start.len())
                .filter(|at| bytes[*at..].starts_with(&start))
                .collect();
            assert!(!places.is_empty());
            for at in places {
                bytes[at + start.len() - 1] ^= 1;
            }
        }

        fs::write(&file, bytes).expect("writes");
        cluster.up(damaged).await;
        let fresh = wait("a new id", || cluster.id(damaged)).await;
        assert!(fresh != old && fresh.0 > 3, "{fresh}");

        let joined = || {
            cluster.active(damaged).filter(|active| {
                crate::cluster::membership::joining::settled(active, fresh, Some(old))
            })
        };

        wait("its vote", joined).await;
        assert!(cluster.reads(damaged, "/acked").await);
    }
    assert!(
        cluster.places[damaged].dir.path().join("damaged-2").join(FILE).exists(),
        "what was left is kept"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_damaged_identity_without_other_members_names_the_next_step() {
    let mut cluster = Cluster::start(1, 0).await;
    cluster.write(0, "/acked").await;
    cluster.down(0).await;
    let dir = cluster.places[0].dir.path().to_owned();
    let file = dir.join(FILE);
    fs::write(&file, &fs::read(&file).expect("reads")[..5_000]).expect("writes");
    let deadline = Instant::now() + DEADLINE;
    let message = loop {
        match Node::start(cluster.options(0), seams(Arc::new(SystemDisk))).await {
            // A stopped node's last connections may hold its lock for a moment.
            Err(error) if error.to_string().contains("locked") && Instant::now() < deadline => {
                sleep(Duration::from_millis(20)).await;
            }
            outcome => break outcome.expect_err("refuses").to_string(),
        }
    };
    let next = format!("quorate recover --force-new-cluster --data {}", dir.display());
    assert!(message.contains(&file.display().to_string()) && message.contains(&next), "{message}");

    let (renewed, _) = offline::recover(&dir, None).expect("log and snapshots are whole");
    assert_eq!(renewed.node, NodeId(1));
    cluster.up(0).await;
    cluster.leader().await;
    assert!(cluster.reads(0, "/acked").await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_killed_while_it_joined_is_added_again() {
    let mut cluster = Cluster::start(3, 0).await;
    cluster.write(0, "/acked").await;
    let joiner = (cluster.leader().await + 1) % 3;
    let old = cluster.active(joiner).expect("active").identity.clone();
    cluster.down(joiner).await;
    cluster.wipe(joiner);

    // It was asked to join under an id that the leader removed again, because it got no answer.
    let half = Identity {
        node: NodeId(SystemRandom.next_u64() >> 33),
        joiner: true,
        votes: true,
        replaces: Some(old.node),
        founder: false,
        opened: false,
        ..old.clone()
    };
    let store = IdentityStore::open(&SystemDisk, cluster.places[joiner].dir.path()).expect("opens");

    store.save(&half).expect("writes");
    drop(store);

    // A node that waited for the leader's answer instead of asking the members would miss the
    // deadline.
    const { assert!(DEADLINE.as_secs() <= crate::cluster::membership::joining::ADD_DEADLINE.as_secs()) };

    cluster.up(joiner).await;
    let fresh = wait("another id", || cluster.id(joiner).filter(|id| *id != half.node)).await;
    let joined = || {
        cluster.active(joiner).filter(|active| {
            crate::cluster::membership::joining::settled(active, fresh, Some(old.node))
        })
    };

    wait("its vote", joined).await;
    assert!(cluster.reads(joiner, "/acked").await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_with_a_slow_disk_can_join() {
    let cluster = Cluster::start(1, 1).await;
    let disk = FaultyDisk::default();
    disk.sync_ms.store(500, Ordering::Relaxed);
    let options = NodeOptions { join: Vec::new(), ..cluster.options(1) };
    let stop = Arc::new(tokio::sync::Notify::new());
    let stopped = stop.clone();
    let (sender, started) = tokio::sync::oneshot::channel();

    // One thread for the network, as in `quorate serve`: if it waited for the disk, the node would
    // not answer.
    let node = std::thread::spawn(move || {
        let runtime =
            tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
        runtime.block_on(async {
            let node = Node::start(options, seams(Arc::new(disk.clone()))).await.expect("starts");
            sender.send(node.context().clone()).expect("the test waits");
            stopped.notified().await;
            disk.sync_ms.store(0, Ordering::Relaxed);
            node.stop().await;
        });
    });
    let context = started.await.expect("starts");
    let add = MembershipChange::Add { peer: cluster.places[1].peer.clone(), voter: false };
    let added = carry_out(cluster.node(0).context(), add).await;
    let id = context.active().map(|active| active.identity.node);

    drop(context);
    stop.notify_one();
    node.join().expect("does not panic");
    added.expect("is taken in");
    assert!(id.is_some());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_token_puts_no_healthy_member_out() {
    let mut cluster = Cluster::start(3, 1).await;
    cluster.up_with(3, NodeOptions { join: Vec::new(), ..cluster.options(3) }).await;
    let leader = cluster.leader().await;
    let context = cluster.node(leader).context().clone();
    let voters = cluster.voters().await;
    let healthy = cluster.id((leader + 1) % 3).expect("has an id");
    let address = cluster.node(3).context().address();
    let minted = token(&context).await.expect("mints");
    let request = JoinRequest { address, node: None, was: Some(healthy), token: Some(minted) };
    let refused = members::handle_request(&context, LeaderRequest::JoinRequest(request.clone()))
        .await
        .expect_err("it is running");
    assert!(refused.detail.contains(&format!("node {healthy} at")), "{refused}");

    // The member can't be replaced in two steps either.
    members::handle_request(
        &context,
        LeaderRequest::JoinRequest(JoinRequest { was: None, ..request.clone() }),
    )
    .await
    .expect("the token is good still");
    let fresh = wait("an id", || cluster.id(3)).await;
    let refused = members::handle_request(
        &context,
        LeaderRequest::JoinRequest(JoinRequest { node: Some(fresh), token: None, ..request }),
    )
    .await;
    assert!(refused.expect_err("it is running").detail.contains("is running"));
    assert!(voters.iter().all(|id| {
        cluster.active(leader).is_some_and(|active| {
            active.handle.membership().members.iter().any(|seen| seen.id == *id && seen.voter)
        })
    }));
}
