//! Tests clusters of whole nodes over loopback and real files: one test for each rule that this
//! module keeps.
//!
//! Not here: consensus itself (`server/raft`), sessions and protocols
//! (`server/tests/cluster/node.rs`).

mod moving;
mod restore;

use std::{
    path::Path,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use bytes::Bytes;
use futures::StreamExt;
use quorate_client::{Client, Consistency};
use quorate_model::{Acl, Answer, Code, Create, CreateMode, NodeId, PluginId, Read, Write, Zxid};
use quorate_proto::{PROTOCOL, v1};
use quorate_raft::Member;
use quorate_seam::{
    Disk, FaultyDisk, SystemClock, SystemDisk, SystemNet, SystemRandom, WorkerKind,
};
use quorate_tree::{RecipeCommand, State};
use tokio::time::{Instant, sleep};

use super::wire::{Join, Promise};
use crate::{
    cluster::{
        admin::recipes,
        health::numbers::numbers,
        membership::{
            init,
            members::{MembershipChange, carry_out, token},
        },
    },
    node::{Active, Node, NodeOptions, Seams, offline},
    recipes::{signature, standard::STANDARD},
    replication::{leader::read_state, peer::ToLeader},
};

const DEADLINE: Duration = Duration::from_secs(60);

fn seams(disk: Arc<dyn Disk>) -> Seams {
    Seams {
        clock: Arc::new(SystemClock),
        random: Arc::new(SystemRandom),
        disk,
        net: Arc::new(SystemNet),
        lanes: WorkerKind::Thread,
    }
}

/// Returns free addresses: every node must know all peers before any of them is started.
fn free_addresses(count: usize) -> Vec<String> {
    let ports = quorate_seam::free_ports(count).expect("free ports");
    ports.iter().map(|port| format!("127.0.0.1:{port}")).collect()
}

struct Place {
    dir: tempfile::TempDir,
    peer: String,
    disk: Arc<dyn Disk>,
    node: Option<Node>,
}

/// Directories and addresses for nodes, some of which are running.
struct Cluster {
    places: Vec<Place>,
    join: Vec<String>,
}

impl Cluster {
    /// Starts a cluster of `count` nodes, and prepares `spare` more places.
    async fn start(count: usize, spare: usize) -> Self {
        Self::on(count, spare, |_| Arc::new(SystemDisk)).await
    }

    async fn on(count: usize, spare: usize, disk: impl Fn(usize) -> Arc<dyn Disk>) -> Self {
        let mut cluster = Self::places(count, spare, disk);
        for at in 0..count {
            cluster.up(at).await;
        }
        init::init(cluster.node(0).context(), false).await.expect("initialises");
        cluster.leader().await;
        // A majority elects the leader, so the other nodes may not know it yet.
        let has_joined = |active: Arc<Active>| {
            active.peers.members().len() == count
                && active.handle.leadership().borrow().leader.is_some()
        };
        wait("all nodes", || {
            (0..count).all(|at| cluster.active(at).is_some_and(has_joined)).then_some(())
        })
        .await;
        cluster
    }

    /// Prepares the places without starting a node.
    fn places(count: usize, spare: usize, disk: impl Fn(usize) -> Arc<dyn Disk>) -> Self {
        let peers = free_addresses(count + spare);
        let places = peers.iter().enumerate().map(|(at, peer)| Place {
            dir: tempfile::tempdir().expect("a directory"),
            peer: peer.clone(),
            disk: disk(at),
            node: None,
        });
        Self { places: places.collect(), join: peers[..count].to_vec() }
    }

    fn options(&self, at: usize) -> NodeOptions {
        NodeOptions {
            listen_peer: self.places[at].peer.clone(),
            join: self.join.clone(),
            disk_low_bytes: 1 << 20,
            ..NodeOptions::new(self.places[at].dir.path())
        }
    }

    async fn up(&mut self, at: usize) {
        self.up_with(at, self.options(at)).await;
    }

    async fn up_with(&mut self, at: usize, options: NodeOptions) {
        let deadline = Instant::now() + DEADLINE;
        let node = loop {
            match Node::start(options.clone(), seams(self.places[at].disk.clone())).await {
                Ok(node) => break node,
                // A stopped node's last connections may hold its lock for a moment.
                Err(error) if error.to_string().contains("locked") && Instant::now() < deadline => {
                    sleep(Duration::from_millis(20)).await;
                }
                Err(error) => panic!("node {at} does not start: {error}"),
            }
        };
        self.places[at].node = Some(node);
    }

    /// Stops a node as a crash would: leadership is not handed over.
    async fn down(&mut self, at: usize) {
        self.places[at].node.take().expect("running").stop().await;
    }

    fn wipe(&self, at: usize) {
        for entry in std::fs::read_dir(self.places[at].dir.path()).expect("lists") {
            let path = entry.expect("lists").path();
            if path.is_dir() { std::fs::remove_dir_all(path) } else { std::fs::remove_file(path) }
                .expect("removes");
        }
    }

    fn node(&self, at: usize) -> &Node {
        self.places[at].node.as_ref().expect("running")
    }

    fn active(&self, at: usize) -> Option<Arc<Active>> {
        self.places[at].node.as_ref()?.context().active()
    }

    fn id(&self, at: usize) -> Option<NodeId> {
        Some(self.active(at)?.identity.node)
    }

    fn leads(&self, at: usize) -> bool {
        self.active(at).is_some_and(|active| active.handle.leadership().borrow().is_leader)
    }

    async fn leader(&self) -> usize {
        wait("a leader", || (0..self.places.len()).find(|&at| self.leads(at))).await
    }

    /// Returns the voters' ids as the leader has them; empty while the voters change.
    async fn voters(&self) -> Vec<NodeId> {
        let leader = self.leader().await;
        let Some(active) = self.active(leader) else { return Vec::new() };
        let now = active.handle.membership();
        if now.joint {
            return Vec::new();
        }
        now.members.into_iter().filter(|seen| seen.voter).map(|seen| seen.id).collect()
    }

    async fn client(&self, at: usize) -> Client {
        let target = format!("quorate://{}", self.node(at).context().address().client);
        Client::connect(&target).await.expect("connects")
    }

    async fn write(&self, at: usize, path: &str) -> Zxid {
        let client = self.client(at).await;
        let (_, zxid) = client.submit_write(create(path)).await.expect("writes");
        client.close().await;
        zxid
    }

    async fn reads(&self, at: usize, path: &str) -> bool {
        let client = self.client(at).await;
        let answer = client.submit_read(Read::Get(path.into()), Consistency::Linearizable).await;
        client.close().await;
        matches!(answer, Ok((Answer::Node { .. }, _)))
    }
}

fn create(path: &str) -> Write {
    Write::Create(Create {
        path: path.into(),
        data: Some(b"x".as_slice().into()),
        acl: Acl::open(),
        ..Create::default()
    })
}

async fn wait<T>(what: &str, mut found: impl FnMut() -> Option<T>) -> T {
    let deadline = Instant::now() + DEADLINE;
    loop {
        if let Some(found) = found() {
            return found;
        }
        assert!(Instant::now() < deadline, "{what} did not come within {DEADLINE:?}");
        sleep(Duration::from_millis(20)).await;
    }
}

/// A component that an older build may have contained as `lock`.
const OLDER_LOCK: &[u8] = include_bytes!("../../../../plugins/sim/broken-lock/broken-lock.wasm");

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rule_24_a_newer_build_changes_no_standard_recipe_by_itself() {
    let mut cluster = Cluster::start(1, 0).await;
    let active = wait("an active node", || cluster.active(0).filter(|_| cluster.leads(0))).await;
    let older = recipes::admit(Bytes::from_static(OLDER_LOCK)).await.expect("admitted");
    recipes::install(&active, &older, &Bytes::new()).await.expect("logged");
    let activate = |plugin| RecipeCommand::Activate {
        instance: "lock".into(),
        plugin,
        config: Bytes::new(),
        new: false,
    };

    recipes::propose_command(&active, activate(older.plugin)).await.expect("made");
    recipes::propose_command(&active, RecipeCommand::SetEpoch { epoch: 1 })
        .await
        .expect("all are there");
    drop(active);
    cluster.down(0).await;

    // This build contains another lock, and all the other recipes.
    let options = NodeOptions { standard_recipes: true, ..cluster.options(0) };
    cluster.up_with(0, options).await;
    let active = wait("an active node", || cluster.active(0).filter(|_| cluster.leads(0))).await;

    // The task ends when it has found that there is nothing to do.
    let looked = recipes::standard(Arc::downgrade(cluster.node(0).context()));
    tokio::time::timeout(DEADLINE, looked).await.expect("it looks");
    let target = format!("quorate://{}", cluster.node(0).context().address().client);
    let admin = quorate_client::admin::Admin::new(&target).expect("well formed");
    let listed = admin.list_recipes(None).await.expect("listed");
    let [lock] = &listed.instances[..] else { panic!("{:?}", listed.instances) };
    assert_eq!(
        (lock.plugin.as_str(), lock.name.as_str()),
        (older.plugin.to_string().as_str(), "lock")
    );

    let (_, bytes) = STANDARD.iter().find(|(name, _)| *name == "lock").expect("it is one");
    let newer = recipes::admit(Bytes::from_static(bytes)).await.expect("admitted");
    assert_eq!(lock.shipped, PluginId(newer.author).to_string(), "it says that it has another one");

    // The component changes only when an operator activates another one.
    recipes::install(&active, &newer, &Bytes::new()).await.expect("logged");
    recipes::propose_command(&active, activate(newer.plugin)).await.expect("activated");
    let listed = admin.list_recipes(None).await.expect("listed");
    assert_eq!(
        (listed.instances[0].plugin.as_str(), listed.instances[0].shipped.as_str()),
        (newer.plugin.to_string().as_str(), "")
    );
    assert_eq!(listed.instances[0].previous, older.plugin.to_string());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_component_that_went_past_its_node_s_check_is_refused_where_it_is_applied() {
    let (pem, key) = signature::generate().expect("a key");
    let (stranger, _) = signature::generate().expect("another");
    let mut cluster = Cluster::start(3, 0).await;
    for at in 0..3 {
        cluster.down(at).await;
    }
    for at in 0..3 {
        let options = NodeOptions { trusted_keys: vec![key], ..cluster.options(at) };
        cluster.up_with(at, options).await;
    }

    let deadline = Instant::now() + DEADLINE;
    // The leader adds the keys to the state when all configurations have them.
    for at in 0..3 {
        let active = wait("an active node", || cluster.active(at)).await;
        while read_state(&active.handle, |state| state.trusted_keys()).await
            != Some(vec![key.bytes()])
        {
            assert!(Instant::now() < deadline, "node {at} never had the keys");
            sleep(Duration::from_millis(20)).await;
        }
    }

    let active = cluster.active(cluster.leader().await).expect("it leads");
    let admitted = recipes::admit(Bytes::from_static(OLDER_LOCK)).await.expect("admitted");
    let of_stranger = signature::sign(&stranger, &admitted).expect("signed").encode();
    for signature in [Vec::new(), of_stranger] {
        let refused = recipes::install(&active, &admitted, &signature.into())
            .await
            .expect_err("no node trusts it");
        assert_eq!(refused.code, Code::PluginRefused, "{refused}");
    }
    assert_eq!(read_state(&active.handle, |state| state.view().plugins().count()).await, Some(0));

    let good = signature::sign(&pem, &admitted).expect("signed").encode();
    recipes::install(&active, &admitted, &good.into()).await.expect("it is trusted");
    assert_eq!(read_state(&active.handle, |state| state.view().plugins().count()).await, Some(1));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rule_01_a_wiped_voter_is_a_new_node() {
    let mut cluster = Cluster::start(3, 0).await;
    let a = 0;
    let b = 1;
    let c = 2;
    cluster.down(c).await;
    cluster.leader().await;
    cluster.write(a, "/acked").await;
    let old = cluster.id(b).expect("has an id");

    cluster.down(b).await;
    cluster.wipe(b);
    cluster.down(a).await;
    cluster.up(c).await;
    cluster.up(b).await;

    // C requests votes and B asks to be added, for some election timeouts: the two must not form a
    // quorum.
    let b_waits = || {
        cluster
            .node(b)
            .context()
            .notice()
            .filter(|notice| notice.contains("last answer") && notice.contains("recover"))
    };

    let notice = wait("what B waits for", b_waits).await;
    assert!(notice.contains("quorate recover"), "{notice}");
    let until = Instant::now() + Duration::from_secs(4);
    while Instant::now() < until {
        assert!(cluster.active(b).is_none(), "the wiped node serves");
        let leader =
            cluster.active(c).and_then(|active| active.handle.leadership().borrow().leader);
        assert!(!cluster.leads(c), "C leads without what A and B acknowledged: {leader:?}");
        sleep(Duration::from_millis(20)).await;
    }
    assert!(
        cluster.active(c).expect("active").handle.read_index().await.is_err(),
        "C confirms reads"
    );

    // With A there is a majority without B, and B is added under a new id.
    cluster.up(a).await;
    let fresh = wait("a new id for B", || cluster.id(b)).await;
    assert_ne!(fresh, old);

    let deadline = Instant::now() + DEADLINE;
    loop {
        let voters = cluster.voters().await;
        if voters.len() == 3 && voters.contains(&fresh) && !voters.contains(&old) {
            break;
        }
        assert!(Instant::now() < deadline, "B does not vote: {voters:?}");
        sleep(Duration::from_millis(50)).await;
    }
    assert!(cluster.reads(b, "/acked").await, "B has what was acknowledged");

    // B's vote counts: without A, the cluster of B and C still accepts writes.
    cluster.down(a).await;
    cluster.write(b, "/later").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rule_01_a_node_without_its_log_is_replaced_by_itself() {
    let mut cluster = Cluster::start(3, 0).await;
    let a = 0;
    let b = 1;
    cluster.write(a, "/acked").await;
    let old = cluster.id(b).expect("has an id");
    cluster.down(b).await;

    // The identity remains: only it shows that there was a log.
    std::fs::remove_dir_all(cluster.places[b].dir.path().join("log")).expect("removes");
    cluster.up(b).await;
    let fresh = wait("a new id", || cluster.id(b)).await;
    assert_ne!(fresh, old);

    let joined = || {
        cluster
            .active(b)
            .filter(|active| crate::cluster::membership::joining::settled(active, fresh, Some(old)))
    };

    wait("its vote", joined).await;
    assert!(cluster.reads(b, "/acked").await);
    assert!(cluster.places[b].dir.path().join("damaged-1").exists(), "what was left is kept");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rule_06_a_cluster_is_created_from_empty_nodes_with_one_list() {
    let mut cluster = Cluster::places(3, 1, |_| Arc::new(SystemDisk));
    let refused = async |cluster: &Cluster, at: usize, expected: &[&str]| {
        let error =
            init::init(cluster.node(at).context(), false).await.expect_err("must be refused");
        assert_eq!(error.code, Code::BadArguments, "{error}");
        assert!(
            expected.iter().all(|text| error.detail.contains(text)),
            "not {expected:?}: {error}"
        );
    };

    let join = cluster.join.clone();
    cluster.up(0).await;
    cluster.up(1).await;
    refused(&cluster, 0, &[&join[2], "start it with the same --join line"]).await;

    // Nodes 0 and 1 have it in their list, but its own list lacks node 1.
    let other = vec![join[2].clone(), join[0].clone()];
    cluster.up_with(2, NodeOptions { join: other.clone(), ..cluster.options(2) }).await;
    refused(&cluster, 0, &[&join[2], &other.join(","), &join.join(","), "the same list"]).await;
    cluster.down(2).await;
    cluster.up(2).await;

    // The two nodes have promised to belong to other clusters, as if other inits had reached them
    // first.
    let members: Vec<_> =
        (0..3).map(|at| (NodeId(at as u64 + 1), cluster.node(at).context().address())).collect();
    for (at, id) in [(1, 0xa), (2, 0xb)] {
        let promise =
            Promise { cluster: id, node: NodeId(at as u64 + 1), members: members.clone() };
        init::promise(cluster.node(at).context(), promise).await.expect("it is free");
    }

    refused(&cluster, 0, &[&join[2], &format!("agreed to join cluster {:032x}", 0xb)]).await;
    for at in 1..3 {
        cluster.down(at).await;
        cluster.wipe(at);
        cluster.up(at).await;
    }

    // The failed attempts have changed nothing.
    let identity =
        init::init(cluster.node(0).context(), false).await.expect("all are fresh and agree");
    cluster.leader().await;
    let name = format!("{:032x}", identity.cluster);
    refused(&cluster, 0, &["belongs to cluster", &name]).await;
    let newcomer = vec![cluster.places[3].peer.clone(), join[0].clone()];
    cluster.up_with(3, NodeOptions { join: newcomer, ..cluster.options(3) }).await;
    refused(&cluster, 3, &[&join[0], "running cluster", &name]).await;
    cluster.write(1, "/a").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rule_06_a_later_joiner_needs_a_token_and_uses_it_up() {
    let mut cluster = Cluster::start(1, 2).await;
    let with_token = |cluster: &Cluster, at: usize, token: &str| NodeOptions {
        join_token: Some(token.into()),
        ..cluster.options(at)
    };

    let minted = token(cluster.node(0).context()).await.expect("mints");
    assert_eq!(minted.len(), 32);
    cluster.up_with(1, with_token(&cluster, 1, &"0".repeat(32))).await;
    let notice = wait("a refusal", || cluster.node(1).context().notice()).await;
    assert!(notice.contains("quorate cluster token"), "{notice}");

    cluster.down(1).await;
    cluster.up_with(1, with_token(&cluster, 1, &minted)).await;
    let id = wait("an id", || cluster.id(1)).await;
    wait("its vote", || {
        cluster
            .active(1)
            .filter(|active| crate::cluster::membership::joining::settled(active, id, None))
    })
    .await;

    cluster.up_with(2, with_token(&cluster, 2, &minted)).await;
    wait("a refusal", || {
        cluster.node(2).context().notice().filter(|notice| notice.contains("used"))
    })
    .await;
    assert!(cluster.active(2).is_none());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn members_are_added_promoted_replaced_and_removed_from_any_node() {
    let mut cluster = Cluster::start(1, 3).await;
    let first = cluster.id(0).expect("has an id");
    let context = |cluster: &Cluster, at: usize| cluster.node(at).context().clone();
    let refused = carry_out(&context(&cluster, 0), MembershipChange::Remove(first))
        .await
        .expect_err("the last voter");
    assert_eq!(refused.code, Code::NewConfigNoQuorum, "{refused}");

    cluster.write(0, "/a").await;
    for at in 1..=3 {
        // Without `join`, the node has no address to ask: only the administrator's request adds it.
        cluster.up_with(at, NodeOptions { join: Vec::new(), ..cluster.options(at) }).await;
    }

    let add =
        |at: usize, voter| MembershipChange::Add { peer: cluster.places[at].peer.clone(), voter };
    carry_out(&context(&cluster, 0), add(1, true)).await.expect("adds a voter");
    let second = cluster.id(1).expect("has an id");
    assert_eq!(cluster.voters().await, [first, second]);

    let again =
        carry_out(&context(&cluster, 1), add(1, true)).await.expect_err("it is one already");
    assert!(again.detail.contains("already"), "{again}");
    carry_out(&context(&cluster, 1), add(2, false))
        .await
        .expect("adds a learner, through a follower");
    let third = wait("an id", || cluster.id(2)).await;
    assert_eq!(cluster.voters().await, [first, second]);

    carry_out(&context(&cluster, 2), MembershipChange::Promote(third))
        .await
        .expect("promotes, through the learner");
    assert_eq!(cluster.voters().await.len(), 3);

    carry_out(&context(&cluster, 0), MembershipChange::Transfer(second)).await.expect("hands over");
    wait("the second to lead", || cluster.leads(1).then_some(())).await;
    carry_out(&context(&cluster, 0), add(3, false)).await.expect("adds a learner");
    let fourth = wait("an id", || cluster.id(3)).await;

    // The leader is replaced: it hands over first.
    carry_out(&context(&cluster, 0), MembershipChange::Replace { old: second, new: fourth })
        .await
        .expect("replaces the leader");
    let voters = cluster.voters().await;
    assert!(voters.contains(&fourth) && !voters.contains(&second), "{voters:?}");
    assert!(cluster.reads(3, "/a").await);

    cluster.down(1).await;
    cluster.down(2).await;
    cluster.leader().await;
    let refused = carry_out(&context(&cluster, 0), MembershipChange::Remove(first))
        .await
        .expect_err("one of two would be left");
    assert_eq!(refused.code, Code::NewConfigNoQuorum, "{refused}");

    carry_out(&context(&cluster, 0), MembershipChange::Remove(third))
        .await
        .expect("removes the dead one");
    assert_eq!(cluster.voters().await.len(), 2);

    let refused = carry_out(&context(&cluster, 0), MembershipChange::Promote(NodeId(99)))
        .await
        .expect_err("is no member");
    assert!(refused.detail.contains("the members are"), "{refused}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn adding_a_voter_again_promotes_the_learner_that_an_earlier_attempt_has_left() {
    let mut cluster = Cluster::start(1, 1).await;
    let first = cluster.id(0).expect("has an id");
    cluster.up_with(1, NodeOptions { join: Vec::new(), ..cluster.options(1) }).await;
    let context = cluster.node(0).context().clone();
    let add = |voter| MembershipChange::Add { peer: cluster.places[1].peer.clone(), voter };

    carry_out(&context, add(false)).await.expect("adds a learner");
    let second = wait("an id", || cluster.id(1)).await;
    let again = carry_out(&context, add(false)).await.expect_err("nothing is left to do");
    assert!(again.detail.contains("already"), "{again}");

    carry_out(&context, add(true)).await.expect("promotes it");
    assert_eq!(cluster.voters().await, [first, second]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_leader_waits_for_the_voters_that_have_not_answered_yet() {
    let disks: Vec<FaultyDisk> = (0..3).map(|_| FaultyDisk::default()).collect();
    let cluster = Cluster::on(3, 0, |at| Arc::new(disks[at].clone())).await;
    let old = cluster.leader().await;
    let new = (old + 1) % 3;
    let slow = (old + 2) % 3;
    let id = |at: usize| cluster.id(at).expect("has an id");
    // Its acknowledgement arrives long after the other two have agreed on the new leader.
    disks[slow].sync_ms.store(300, Ordering::Relaxed);
    carry_out(&cluster.node(old).context().clone(), MembershipChange::Transfer(id(new)))
        .await
        .expect("hands over");
    wait("the other to lead", || cluster.leads(new).then_some(())).await;
    carry_out(&cluster.node(new).context().clone(), MembershipChange::Remove(id(old)))
        .await
        .expect("the two that are left answer");
    assert_eq!(cluster.voters().await.len(), 2);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_removed_member_finds_out_also_after_a_restart() {
    let mut cluster = Cluster::start(3, 0).await;
    let leader = cluster.leader().await;
    let removed = (leader + 1) % 3;
    let id = cluster.id(removed).expect("has an id");
    carry_out(&cluster.node(leader).context().clone(), MembershipChange::Remove(id))
        .await
        .expect("removes");
    for _ in 0..2 {
        let reason = tokio::time::timeout(DEADLINE, cluster.node(removed).removed())
            .await
            .expect("is notified");
        assert!(reason.contains(&format!("node {id} is no member")), "{reason}");
        cluster.down(removed).await;
        cluster.up(removed).await;
    }
    cluster.write(leader, "/a").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rule_03_what_a_peer_forwards_and_is_no_command_is_dropped() {
    let cluster = Cluster::start(3, 0).await;
    let leader = cluster.leader().await;
    let follower = cluster.active((leader + 1) % 3).expect("active");
    let garbage = [&b"x"[..], &[0; 64], &[0x7f; 200]].map(Bytes::from_static);
    let proposal = postcard::to_stdvec(&ToLeader::Propose(garbage.into())).expect("fits").into();
    let barrier = postcard::to_stdvec(&ToLeader::Barrier(1)).expect("fits").into();
    let messages = futures::stream::iter([proposal, barrier]).chain(futures::stream::pending());
    let mut answers = follower
        .peers
        .forward(cluster.id(leader).expect("an id"), messages)
        .await
        .expect("takes words");

    // The barrier is answered, so the messages before it were handled.
    tokio::time::timeout(DEADLINE, answers.next())
        .await
        .expect("in time")
        .expect("the connection stays open");
    cluster.write(leader, "/a").await;
    assert!(cluster.reads((leader + 1) % 3, "/a").await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_client_that_goes_while_its_session_is_opened_leaves_nothing() {
    let mut cluster = Cluster::start(2, 0).await;
    // Without a quorum nothing can be committed, so the session can't be opened before the client
    // disconnects.
    cluster.down(1).await;
    let active = cluster.active(0).expect("active");
    let open = v1::OpenSession {
        nonce: vec![7; 16].into(),
        secret: vec![8; 32].into(),
        timeout_ms: 5_000,
    };
    let hello = v1::Hello {
        protocol: PROTOCOL,
        kind: Some(v1::hello::Kind::Open(open)),
        ..Default::default()
    };
    let frames =
        futures::stream::iter([v1::ClientFrame { hello: Some(hello), ..Default::default() }]);
    let at = format!("http://{}", cluster.node(0).context().address().client);
    let channel = tonic::transport::Endpoint::from_shared(at)
        .expect("an address")
        .connect()
        .await
        .expect("connects");
    let mut client = v1::session_client::SessionClient::new(channel);
    let asking = tokio::spawn(async move {
        client.attach(frames.chain(futures::stream::pending())).await.map(drop)
    });

    wait("its place", || (active.registry.count() == 1).then_some(())).await;
    asking.abort();
    wait("its place to be free", || (active.registry.count() == 0).then_some(())).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_join_that_failed_leaves_an_empty_node() {
    let mut cluster = Cluster::start(1, 1).await;
    cluster.up_with(1, NodeOptions { join: Vec::new(), ..cluster.options(1) }).await;

    // As if the leader had cancelled the join while its request was still on the way: the node is
    // not a member.
    let members = vec![(cluster.id(0).expect("an id"), cluster.node(0).context().address())];
    let join = Join {
        cluster: cluster.active(0).expect("active").identity.cluster,
        node: NodeId(77),
        members,
        votes: false,
        replaces: None,
    };
    let context = cluster.node(1).context().clone();

    crate::cluster::membership::joining::join(&context, join)
        .await
        .expect("accepts the request to join");
    assert_eq!(cluster.id(1), Some(NodeId(77)));
    wait("it to withdraw", || cluster.active(1).is_none().then_some(())).await;
    let info = wait("it to be empty again", || {
        futures::FutureExt::now_or_never(context.info()).filter(|i| i.dormant)
    })
    .await;
    assert!(!info.alive);

    let add = MembershipChange::Add { peer: cluster.places[1].peer.clone(), voter: true };
    carry_out(&cluster.node(0).context().clone(), add).await.expect("is taken in");
    assert_eq!(cluster.voters().await.len(), 2);
}

/// Changes the state of one node at the same zxid as the others.
fn tamper(active: &Active) {
    active.handle.tamper(Box::new(|state| {
        let at = state.last_zxid();
        *state = State::new();
        state.skip(at);
    }));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rule_26_a_diverged_node_rejoins_and_stops_the_second_time() {
    let cluster = Cluster::start(3, 0).await;
    cluster.write(0, "/before").await;

    // The leader's state is changed, so it has to hand over first.
    let outvoted = cluster.leader().await;
    let old = cluster.id(outvoted).expect("has an id");
    let healthy = (outvoted + 1) % 3;
    tamper(&cluster.active(outvoted).expect("active"));
    cluster.write(healthy, "/after").await;
    let fresh = wait("a new id", || cluster.id(outvoted).filter(|id| *id != old)).await;
    wait("its vote", || {
        cluster
            .active(outvoted)
            .filter(|active| crate::cluster::membership::joining::settled(active, fresh, Some(old)))
    })
    .await;
    assert!(cluster.reads(outvoted, "/before").await && cluster.reads(outvoted, "/after").await);

    let files = std::fs::read_dir(cluster.places[outvoted].dir.path()).expect("lists");
    let names: Vec<String> =
        files.map(|entry| entry.expect("lists").file_name().to_string_lossy().into()).collect();
    assert!(
        names.iter().any(|name| name.starts_with("dump-"))
            && names.iter().any(|name| name == "damaged-1")
    );

    tamper(&cluster.active(outvoted).expect("active"));
    cluster.write(healthy, "/again").await;
    let failure =
        tokio::time::timeout(DEADLINE, cluster.node(outvoted).failed()).await.expect("stops");
    assert!(failure.contains("was replaced before"), "{failure}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rule_26_without_a_majority_writes_stop() {
    let mut cluster = Cluster::start(2, 0).await;
    cluster.write(0, "/before").await;
    let leader = cluster.leader().await;
    tamper(&cluster.active(1 - leader).expect("active"));
    let client = cluster.client(leader).await;
    let refused = refusal(&client, Code::DigestSplit).await;
    assert!(refused.contains("no majority"), "{refused}");

    wait("the alarm on both", || {
        (alarmed_at(&cluster, 0) && alarmed_at(&cluster, 1)).then_some(())
    })
    .await;
    assert!(cluster.reads(leader, "/before").await, "reads go on");
    assert!(numbers(cluster.node(leader).context()).await.expect("a member").digest_split);

    drop(client);
    // A restart does not help: writes stay refused until a majority agrees again.
    cluster.down(leader).await;
    cluster.up(leader).await;
    let refuses_writes = |at: usize| {
        cluster
            .active(at)
            .is_some_and(|active| active.registry.proposer().write_refusal().is_some())
    };
    assert!(refuses_writes(leader), "refused before any member has answered");

    wait("still held after a comparison", || {
        (refuses_writes(0) && refuses_writes(1) && alarmed_at(&cluster, leader)).then_some(())
    })
    .await;

    // The changed node restores its state from the log, and the nodes agree.
    cluster.down(1 - leader).await;
    cluster.up(1 - leader).await;
    let refuses_writes = |at: usize| {
        cluster
            .active(at)
            .is_some_and(|active| active.registry.proposer().write_refusal().is_some())
    };

    wait("writes to go on", || (!refuses_writes(0) && !refuses_writes(1)).then_some(())).await;
    cluster.write(leader, "/after").await;
    assert!(!numbers(cluster.node(leader).context()).await.expect("a member").digest_split);
}

fn alarmed_at(cluster: &Cluster, at: usize) -> bool {
    cluster.active(at).is_some_and(|active| active.alarms.lock().join(" ").contains("digest-split"))
}

/// Writes until it is refused with a code.
async fn refusal(client: &Client, code: Code) -> String {
    let deadline = Instant::now() + DEADLINE;
    for number in 0.. {
        match client.submit_write(create(&format!("/n{number}"))).await {
            Err(error) if error.code() == code => return error.to_string(),
            outcome => {
                assert!(Instant::now() < deadline, "not refused with {code:?}, but {outcome:?}")
            }
        }
        sleep(Duration::from_millis(50)).await;
    }
    unreachable!("the deadline ends it")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rule_04_writes_are_refused_while_a_majority_is_low_and_come_back() {
    let disks: Vec<FaultyDisk> = (0..3).map(|_| FaultyDisk::default()).collect();
    let cluster = Cluster::on(3, 0, |at| Arc::new(disks[at].clone())).await;
    let client = cluster.client(0).await;
    client.submit_write(create("/old")).await.expect("writes");

    // One of three: it is reported, but writes continue.
    disks[2].free.store(1, Ordering::Relaxed);
    wait("the low disk", || cluster.active(2)?.disk_low.load(Ordering::Relaxed).then_some(()))
        .await;
    client.submit_write(create("/one-low")).await.expect("writes while one is low");
    disks[1].free.store(1, Ordering::Relaxed);
    refusal(&client, Code::DiskLow).await;
    let delete = Write::Delete { path: "/old".into(), version: -1 };

    client.submit_write(delete).await.expect("a delete frees space");
    assert!(cluster.reads(0, "/one-low").await, "reads go on");
    disks[1].free.store(1 << 40, Ordering::Relaxed);
    wait("writes", || {
        cluster.active(0)?.registry.proposer().write_refusal().is_none().then_some(())
    })
    .await;

    client.submit_write(create("/again")).await.expect("writes again");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rule_04_a_log_that_fails_ends_the_node() {
    let disk = FaultyDisk::default();
    let cluster = Cluster::on(1, 0, |_| Arc::new(disk.clone())).await;
    let client = cluster.client(0).await;
    client.submit_write(create("/good")).await.expect("writes");
    disk.broken.store(true, Ordering::Relaxed);
    let write = tokio::spawn(async move { client.submit_write(create("/lost")).await });
    let failure = tokio::time::timeout(DEADLINE, cluster.node(0).failed()).await.expect("ends");
    assert!(failure.contains("log"), "{failure}");
    write.abort();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_leader_names_the_unreachable_voters_while_there_is_no_quorum() {
    let mut cluster = Cluster::start(3, 0).await;
    let active = cluster.active(0).expect("is active");
    let detail = || active.registry.proposer().no_leader().detail;
    let [second, third] = [1, 2].map(|at| {
        format!("node {} ({})", cluster.id(at).expect("is active"), cluster.places[at].peer)
    });
    let expected =
        format!("no quorum: {second}, {third} cannot be reached; start the missing nodes");

    cluster.down(1).await;
    cluster.down(2).await;
    wait("the missing nodes in the error", || (detail() == expected).then_some(())).await;
    let deadline = Instant::now() + Duration::from_millis(100);
    let error = active.reader.barrier(deadline).await.expect_err("there is no quorum");
    assert_eq!((error.code, error.detail), (Code::NoLeader, expected));

    // One voter is still down, but the other two are a quorum.
    cluster.up(1).await;
    wait("the error without nodes", || detail().starts_with("no leader answered").then_some(()))
        .await;
}
