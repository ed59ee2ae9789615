//! Tests with whole nodes in one process: over loopback and real files, and over the simulated
//! network and disk in paused time.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use bytes::Bytes;
use futures::stream::{BoxStream, StreamExt};
use openraft::entry::RaftEntry;
use openraft::network::{RPCOption, RaftNetworkFactory, RaftNetworkV2};
use openraft::testing::log::{StoreBuilder, Suite};
use parking_lot::Mutex;
use quorate_model::{NodeId, Zxid};
use quorate_seam::sim::{SimDisk, SimNet, SimRandom};
use quorate_seam::{BoxFuture, Disk, Net, Open, SystemDisk, SystemNet, SystemRandom, WorkerKind};
use quorate_tree::command::OpenSession;
use quorate_tree::{
    Applied, Body, Command, Digest, FEATURE_LEVEL_LATEST, Origin, Stamp, State, recipe::NoRecipes,
};
use quorate_wal::Wal;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::sync::watch;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use tonic::Status;

use super::*;
use crate::{
    handle::Inner,
    log_store::{Log, LogStore},
    snapshot_store::Store,
    state_machine::{ApplyWorker, Published, StateMachine},
    types::{AppendRequest, Seeded, Types},
};

mod disk_space;
mod openraft_suite;
mod power_cuts;
mod silence;
mod storage;

const CLUSTER: u128 = 0xc1;
pub(super) const DEADLINE: Duration = Duration::from_secs(30);

/// Records the zxids that were applied, and how often a snapshot replaced the state before it was
/// visible to readers.
#[derive(Clone, Default)]
struct Recorder(Arc<Mutex<(Vec<Zxid>, u32)>>, Arc<OnceLock<Weak<Inner>>>);

impl Deliver for Recorder {
    fn applied(&mut self, state: &State, applied: Applied) {
        assert_eq!(state.last_zxid(), applied.zxid);
        self.0.lock().0.push(applied.zxid);
    }
    fn published(&mut self, _: &State) {}
    fn installed(&mut self, state: &State) {
        let is_published = self
            .1
            .get()
            .and_then(Weak::upgrade)
            .is_some_and(|node| node.published.zxid() >= state.last_zxid());
        self.0.lock().1 += u32::from(!is_published);
    }
}

/// Answers calls with the id of the sender, and forwarded messages with their content.
struct Echo;

impl PeerHandler for Echo {
    fn call(&self, from: NodeId, kind: u32, data: Bytes) -> BoxFuture<'_, Result<Bytes, Status>> {
        Box::pin(async move { Ok(Bytes::from(format!("{from} {kind} {}", data.len()))) })
    }
    fn forward(&self, _: NodeId, incoming: BoxStream<'static, Bytes>) -> BoxStream<'static, Bytes> {
        incoming
    }
}

/// The environment of the nodes in one test.
#[derive(Clone)]
pub(super) struct World {
    lanes: WorkerKind,
    timing: Timing,
    policy: SnapshotPolicy,
    random: Arc<dyn Random>,
}

impl World {
    pub(super) fn real() -> Self {
        let timing = Timing { heartbeat_ms: 50, election_min_ms: 300, election_max_ms: 600 };
        Self {
            lanes: WorkerKind::Thread,
            timing,
            policy: SnapshotPolicy::default(),
            random: Arc::new(SystemRandom),
        }
    }
}

pub(super) struct Node {
    world: World,
    pub(super) id: NodeId,
    dir: PathBuf,
    disk: Arc<dyn Disk>,
    net: Arc<dyn Net>,
    address: String,
    running: Option<(Handle, CancellationToken, tokio::task::JoinHandle<()>)>,
    recorder: Recorder,
}

impl Node {
    pub(super) async fn start(
        world: &World,
        id: u64,
        dir: PathBuf,
        disk: Arc<dyn Disk>,
        net: Arc<dyn Net>,
        address: &str,
    ) -> Node {
        disk.create_dir_all(&dir).unwrap();
        let world = world.clone();
        let address = address.to_owned();
        let mut node = Node {
            world,
            id: NodeId(id),
            dir,
            disk,
            net,
            address,
            running: None,
            recorder: Recorder::default(),
        };

        node.restart().await;
        node
    }

    pub(super) async fn real(world: &World, id: u64, dir: &std::path::Path) -> Node {
        Self::start(
            world,
            id,
            dir.join(id.to_string()),
            Arc::new(SystemDisk),
            Arc::new(SystemNet),
            "127.0.0.1:0",
        )
        .await
    }

    fn options(&self, service: PeerService) -> Options {
        let workers = || self.world.lanes.clone();
        Options {
            identity: Identity { cluster: CLUSTER, id: self.id },
            dir: self.dir.clone(),
            disk: self.disk.clone(),
            random: self.world.random.clone(),
            net: self.net.clone(),
            log_segment_bytes: 1 << 20,
            log_lane: workers(),
            apply_lane: workers(),
            background_lane: workers(),
            deliver: Box::new(self.recorder.clone()),
            recipes: Arc::new(NoRecipes),
            timing: self.world.timing,
            snapshots: self.world.policy,
            service,
            meters: Arc::default(),
            log_expected: false,
        }
    }

    pub(super) async fn restart(&mut self) {
        self.recorder = Recorder::default();
        let listener = self.net.listen(&self.address).await.unwrap();
        self.address = listener.local_addr();
        let service = PeerService::new(Arc::new(Echo), None);
        let handle = open(self.options(service.clone())).await.unwrap();
        self.recorder.1.set(Arc::downgrade(&handle.inner)).unwrap();
        let stop = CancellationToken::new();
        let stopped = stop.clone().cancelled_owned();
        let serving = tokio::spawn(async move { service.serve(listener, stopped).await.unwrap() });
        self.running = Some((handle, stop, serving));
    }

    /// Closes the port first, as a killed process would.
    pub(super) async fn stop(&mut self) {
        let (handle, stop, serving) = self.running.take().unwrap();
        stop.cancel();
        serving.await.unwrap();
        handle.shutdown().await;
    }

    pub(super) fn handle(&self) -> &Handle {
        &self.running.as_ref().expect("the node runs").0
    }

    pub(super) fn member(&self) -> Member {
        Member {
            peer: self.address.clone(),
            client: format!("client-{}", self.id),
            http: String::new(),
        }
    }

    pub(super) async fn wait_applied(&self, index: u64) {
        let mut applied = self.handle().applied();
        let waited = timeout(DEADLINE, applied.wait_for(|&a| a >= index)).await;
        assert!(
            waited.is_ok(),
            "node {} did not apply {index}: {:?}",
            self.id,
            self.handle().metrics()
        );
    }

    pub(super) async fn facts(&self) -> (Zxid, Digest, usize) {
        let (sender, facts) = tokio::sync::oneshot::channel();
        self.handle().on_state(Box::new(move |state| {
            let _ = sender.send((state.last_zxid(), state.digest(), state.stats().sessions));
        }));
        facts.await.unwrap()
    }
}

pub(super) async fn leader<'a>(nodes: impl IntoIterator<Item = &'a Node>) -> &'a Node {
    let nodes: Vec<&Node> = nodes.into_iter().filter(|n| n.running.is_some()).collect();
    let waits = nodes.iter().map(|n| {
        let mut leadership = n.handle().leadership();
        Box::pin(async move { leadership.wait_for(|l| l.is_leader).await.map(drop) })
    });
    let (won, at, _) =
        timeout(DEADLINE, futures::future::select_all(waits)).await.expect("no leader was elected");
    won.unwrap();
    nodes[at]
}

fn init(cluster: u128) -> Bytes {
    Command { stamp: Stamp::default(), body: Body::Init { cluster, zxid_base: 0 } }.encode()
}

/// A command that changes the state: it opens a session.
pub(super) fn open_session(nonce: u128) -> Bytes {
    let body =
        OpenSession { nonce, secret_hash: [7; 32], timeout_ms: 10_000, origin: Origin::default() };
    Command { stamp: Stamp::default(), body: Body::Open(body) }.encode()
}

/// Starts `count` nodes as a new cluster.
pub(super) async fn cluster(world: &World, count: u64, dir: &std::path::Path) -> Vec<Node> {
    let mut nodes = Vec::new();
    for id in 1..=count {
        nodes.push(Node::real(world, id, dir).await);
    }
    begin(&nodes).await;
    nodes
}

pub(super) async fn begin(nodes: &[Node]) {
    let members = nodes.iter().map(|n| (n.id, n.member())).collect();
    nodes[0].handle().initialize(members).await.unwrap();
    let first = leader(nodes).await;
    first.handle().propose_wait(init(CLUSTER)).await.unwrap();
}

pub(super) async fn write(node: &Node, nonces: std::ops::Range<u128>) -> u64 {
    let mut last = 0;
    for nonce in nonces {
        last = node.handle().propose_wait(open_session(nonce)).await.unwrap();
    }
    last
}

pub(super) async fn same_facts(nodes: &[&Node], index: u64) {
    let mut first = None;
    for node in nodes {
        node.wait_applied(index).await;
        let facts = node.facts().await;
        let first = first.get_or_insert(facts);
        assert_eq!((facts.0, facts.1), (first.0, first.1), "node {} differs", node.id);
    }
}

#[tokio::test]
async fn three_nodes_elect_replicate_and_apply() {
    let dir = tempfile::tempdir().unwrap();
    let nodes = cluster(&World::real(), 3, dir.path()).await;
    let first = leader(&nodes).await;
    let term = first.handle().leadership().borrow().term;
    let before = write(first, 0..10).await;
    first.handle().propose((10..500).map(open_session).collect(), term);
    let last = before + 490;
    same_facts(&nodes.iter().collect::<Vec<_>>(), last).await;
    for node in &nodes {
        assert_eq!(node.facts().await.2, 500);
        let applied = node.recorder.0.lock().0.clone();
        assert_eq!(applied.len(), 501, "init and 500 opens");
        assert!(applied.is_sorted());
        assert_eq!(node.handle().zxid(), Zxid(last));

        let published = async {
            let mut viewed = node.handle().viewed();
            loop {
                if let Some(view) = node.handle().view(Zxid(last)) {
                    return view.zxid();
                }
                viewed.changed().await.expect("the apply worker runs");
            }
        };
        assert_eq!(timeout(DEADLINE, published).await.expect("a view is made"), Zxid(last));
        assert_eq!(node.handle().client_addresses(), ["client-1", "client-2", "client-3"]);

        let read = node.handle().read_index().await;
        if node.id == first.id {
            assert!(read.unwrap() >= last);
            assert!(node.handle().quorum_ack_age().is_some());
        } else {
            assert_eq!(read, Err(Error::NotLeader(Some(first.id))));
        }
    }

    // A proposal for another term is refused, and `lost` reports that.
    let mut lost = first.handle().lost();
    lost.borrow_and_update();
    first.handle().propose(vec![open_session(1000)], term + 1);
    timeout(DEADLINE, lost.changed()).await.unwrap().unwrap();
    assert_eq!(first.facts().await.2, 500);
}

#[tokio::test]
async fn calls_and_forwards_reach_the_handler_and_foreign_nodes_are_refused() {
    let dir = tempfile::tempdir().unwrap();
    let world = World::real();
    let nodes = cluster(&world, 2, dir.path()).await;
    let peers = nodes[0].handle().peers();
    nodes[1].wait_applied(1).await;
    let limit = Duration::from_secs(5);
    assert_eq!(
        peers.call(NodeId(2), 100, Bytes::from_static(b"abc"), limit).await.unwrap(),
        "1 100 3"
    );

    let messages = futures::stream::iter([Bytes::from_static(b"x"), Bytes::from_static(b"y")]);
    let answers: Vec<Bytes> = peers.forward(NodeId(2), messages).await.unwrap().collect().await;
    assert_eq!(answers, ["x", "y"]);
    assert_eq!(
        peers.call(NodeId(9), 100, Bytes::new(), limit).await,
        Err(PeerError::Unknown(NodeId(9)))
    );

    // A node without a cluster may only use free kinds.
    let nobody = Peers::new(Identity { cluster: 0, id: NodeId(0) }, Arc::new(SystemNet), None);
    assert_eq!(
        nobody.call_address(&nodes[1].address, 101, Bytes::new(), limit).await.unwrap(),
        "0 101 0"
    );

    // A node of another cluster is refused with both ids, for consensus and for free kinds.
    let stranger =
        Peers::new(Identity { cluster: 0xbad, id: NodeId(1) }, Arc::new(SystemNet), None);
    stranger.set_members(BTreeMap::from([(NodeId(2), nodes[1].member())]));
    for kind in [network::kind::VOTE, 100] {
        let refused =
            stranger.call(NodeId(2), kind, Bytes::new(), limit).await.unwrap_err().to_string();
        assert!(refused.contains("00000bad") && refused.contains("000000c1"), "{refused}");
    }

    let refused =
        stranger.forward(NodeId(2), futures::stream::empty()).await.err().unwrap().to_string();
    assert!(refused.contains("00000bad") && refused.contains("000000c1"), "{refused}");

    // A wrong address in the membership is noticed.
    let lost = Peers::new(Identity { cluster: CLUSTER, id: NodeId(1) }, Arc::new(SystemNet), None);
    lost.set_members(BTreeMap::from([(NodeId(3), nodes[1].member())]));
    let refused = lost.call(NodeId(3), 100, Bytes::new(), limit).await.unwrap_err().to_string();
    assert!(refused.contains("looks for node 3, this is node 2"), "{refused}");
    assert!(matches!(
        lost.forward(NodeId(3), futures::stream::empty()).await,
        Err(PeerError::Refused { .. })
    ));
}

#[tokio::test]
async fn a_line_that_begins_with_nonsense_is_closed_and_others_go_on() {
    let dir = tempfile::tempdir().unwrap();
    let nodes = cluster(&World::real(), 2, dir.path()).await;
    nodes[1].wait_applied(1).await;
    let frames = |frame: quorate_proto::v1::Frame| {
        let mut bytes = bytes::BytesMut::new();
        quorate_proto::frame::put(&frame, &mut bytes);
        bytes.to_vec()
    };

    let too_large = vec![0, 0xff, 0xff, 0xff, 0xff];
    let no_hello = frames(network::frame(network::kind::APPEND, Bytes::from_static(b"?")));
    let unknown = frames(network::frame(77, Bytes::new()));
    for (begins, reason) in
        [(too_large, ""), (no_hello, "hello"), (unknown, "does not know lines of kind 77")]
    {
        let mut stream = SystemNet.connect(&nodes[1].address).await.unwrap();
        stream.write_all(&begins).await.unwrap();
        let mut received = Vec::new();
        // The connection may be reset because the peer did not read everything; it is closed in any
        // case.
        let _ = timeout(DEADLINE, stream.read_to_end(&mut received)).await.unwrap();
        let received = String::from_utf8_lossy(&received);
        assert!(
            received.contains(reason) && received.is_empty() == reason.is_empty(),
            "{received}"
        );
    }

    let peers = nodes[0].handle().peers();
    let answers =
        peers.forward(NodeId(2), futures::stream::iter([Bytes::from_static(b"x")])).await.unwrap();
    assert_eq!(answers.collect::<Vec<_>>().await, ["x"]);
}

#[tokio::test]
async fn a_commit_alone_is_not_answered_unless_it_is_refused() {
    let dir = tempfile::tempdir().unwrap();
    let node = Node::real(&World::real(), 2, dir.path()).await;

    // The test acts as the leader, node 1.
    let peers = Peers::new(Identity { cluster: CLUSTER, id: NodeId(1) }, Arc::new(SystemNet), None);
    let mut connection = network::Factory { peers }.new_client(NodeId(2), &node.member()).await;
    let (requests, input) = futures::channel::mpsc::unbounded();
    let append = |term: u64, entries: std::ops::Range<u64>, commit: Option<u64>| {
        let at = |index: u64| types::log_id(5, index);
        let request = AppendRequest {
            vote: types::Vote::new_committed(term, NodeId(1)),
            prev_log_id: entries.start.checked_sub(1).map(at),
            entries: entries
                .map(|index| types::Entry::new(at(index), types::EntryPayload::Blank))
                .collect(),
            leader_commit: commit.map(at),
        };
        requests.unbounded_send(request).unwrap();
    };

    let matched = |index: u64| Some(Ok(Ok(Some(types::log_id(5, index)))));
    append(5, 0..2, None);
    let mut replies = connection.stream_append(input, RPCOption::new(DEADLINE)).await.unwrap();
    assert_eq!(timeout(DEADLINE, replies.next()).await.unwrap(), matched(1));

    append(5, 2..2, Some(1));
    tokio::select! { biased;
        reply = replies.next() => panic!("{reply:?}"),
        () = node.wait_applied(1) => {}
    }

    append(5, 2..3, Some(1));
    assert_eq!(
        timeout(DEADLINE, replies.next()).await.unwrap(),
        matched(2),
        "and nothing before it"
    );

    append(4, 3..3, Some(1));
    let refused = timeout(DEADLINE, replies.next()).await.unwrap();
    assert!(matches!(refused, Some(Ok(Err(types::AppendError::HigherVote(_))))), "{refused:?}");
}

#[tokio::test]
async fn data_of_another_cluster_is_refused() {
    let dir = tempfile::tempdir().unwrap();
    let world = World::real();
    for with_snapshot in [false, true] {
        let mut node = Node::real(&world, 1, &dir.path().join(with_snapshot.to_string())).await;
        begin(std::slice::from_ref(&node)).await;
        if with_snapshot {
            node.handle().snapshot_now().await.unwrap();
        }
        node.stop().await;
        let mut options = node.options(PeerService::new(Arc::new(Echo), None));
        options.identity.cluster = 0xbad;
        let reason = open(options).await.err().unwrap();
        assert!(matches!(reason, OpenError::WrongCluster(_)), "{reason:?}");
        let reason = reason.to_string();
        assert!(reason.contains("000000c1") && reason.contains("00000bad"), "{reason}");
    }
}

#[tokio::test]
async fn a_restarted_node_has_exactly_what_was_acknowledged() {
    let dir = tempfile::tempdir().unwrap();
    let mut nodes = cluster(&World::real(), 3, dir.path()).await;
    let last = write(leader(&nodes).await, 0..100).await;
    let facts = leader(&nodes).await.facts().await;
    for node in &mut nodes {
        node.stop().await;
    }
    for node in &mut nodes {
        node.restart().await;
    }

    let now = leader(&nodes).await;
    now.wait_applied(last).await;
    assert_eq!(now.facts().await.2, facts.2);
    for node in &nodes {
        timeout(DEADLINE, node.handle().recovered()).await.unwrap().unwrap();
        assert_eq!(node.facts().await.2, 100);
        let applied: BTreeSet<Zxid> = node.recorder.0.lock().0.iter().copied().collect();
        assert_eq!(applied.len(), 101, "each command was applied once again");
    }

    let last = write(now, 100..101).await;
    same_facts(&nodes.iter().collect::<Vec<_>>(), last).await;
}

#[tokio::test]
async fn a_follower_that_was_away_catches_up() {
    let dir = tempfile::tempdir().unwrap();
    let mut nodes = cluster(&World::real(), 3, dir.path()).await;
    let first = leader(&nodes).await.id;
    let away = nodes.iter().position(|n| n.id != first).unwrap();
    nodes[away].stop().await;
    let last = write(leader(&nodes).await, 0..50).await;
    nodes[away].restart().await;
    same_facts(&nodes.iter().collect::<Vec<_>>(), last).await;
    assert_eq!(
        leader(&nodes).await.id,
        first,
        "pre-vote keeps a returning node from replacing the leader"
    );
}

#[tokio::test]
async fn a_refused_port_of_the_leader_elects_its_successor_at_once() {
    let dir = tempfile::tempdir().unwrap();
    // If the closed port were not noticed, no node would start an election within the time of this
    // test.
    let timing = Timing { heartbeat_ms: 1000, election_min_ms: 60_000, election_max_ms: 120_000 };
    let mut nodes = cluster(&World { timing, ..World::real() }, 3, dir.path()).await;
    let first = leader(&nodes).await.id;
    let last = write(leader(&nodes).await, 0..10).await;
    for node in &nodes {
        node.wait_applied(last).await;
    }
    let stopped = nodes.iter().position(|n| n.id == first).unwrap();
    nodes[stopped].stop().await;
    let second = leader(&nodes).await;
    let lowest = nodes.iter().map(|n| n.id).filter(|&id| id != first).min().unwrap();
    assert_eq!(second.id, lowest);
    write(second, 10..20).await;
    assert_eq!(second.facts().await.2, 20);
}

/// A node that catches up after a restore has such a membership for a while, and its lines close
/// when it gets its vote.
#[tokio::test(start_paused = true)]
async fn a_refusal_at_an_outdated_address_of_the_leader_starts_no_election() {
    let net = SimNet::new(1);
    let timing = Timing { heartbeat_ms: 1000, election_min_ms: 60_000, election_max_ms: 120_000 };
    let world = World { lanes: WorkerKind::task(), timing, ..World::real() };
    let node =
        Node::start(&world, 2, "/data".into(), Arc::new(SimDisk::new(2)), net.host("n2"), "n2:1")
            .await;

    // The test acts as the leader, node 1. Nothing listens at the address that its first entry has
    // for it.
    let peers = Peers::new(Identity { cluster: CLUSTER, id: NodeId(1) }, net.host("n1"), None);
    let mut factory = network::Factory { peers };
    let outdated = Member { peer: "n1:1".into(), ..Member::default() };
    let members = BTreeMap::from([(NodeId(1), outdated), (NodeId(2), node.member())]);
    let membership =
        openraft::Membership::new(vec![members.keys().copied().collect()], members).unwrap();
    let payloads = [types::EntryPayload::Membership(membership), types::EntryPayload::Blank];

    // Each entry has a line of its own, which is closed after the answer.
    for (index, payload) in (0_u64..).zip(payloads) {
        let request = AppendRequest {
            vote: types::Vote::new_committed(5, NodeId(1)),
            prev_log_id: index.checked_sub(1).map(|before| types::log_id(5, before)),
            entries: vec![types::Entry::new(types::log_id(5, index), payload)],
            leader_commit: None,
        };
        let mut connection = factory.new_client(NodeId(2), &node.member()).await;
        let input = futures::stream::iter([request]).chain(futures::stream::pending());
        let mut replies = connection.stream_append(input, RPCOption::new(DEADLINE)).await.unwrap();
        assert_eq!(replies.next().await, Some(Ok(Ok(Some(types::log_id(5, index))))));
        drop(replies);
        drop(connection);

        // In paused time, everything that the closed line causes happens first.
        tokio::time::sleep(Duration::from_secs(5)).await;
        let leadership = *node.handle().leadership().borrow();
        assert_eq!((leadership.leader, leadership.term), (Some(NodeId(1)), 5));
    }
}

#[tokio::test(start_paused = true)]
async fn a_successor_with_a_shorter_log_is_replaced_at_once() {
    // The number of nodes, and the followers that have the last entries. Node 2 is the successor.
    for (count, complete) in [(3, vec![3]), (5, vec![3, 4]), (5, vec![4, 5]), (5, vec![3, 4, 5])] {
        let net = SimNet::new(1);
        let timing =
            Timing { heartbeat_ms: 1000, election_min_ms: 60_000, election_max_ms: 120_000 };
        let world = World { lanes: WorkerKind::task(), timing, ..World::real() };
        let mut nodes = Vec::new();
        for id in 1..=count {
            let host = format!("n{id}");
            let disk = Arc::new(SimDisk::new(id));
            nodes.push(
                Node::start(
                    &world,
                    id,
                    "/data".into(),
                    disk,
                    net.host(&host),
                    &format!("{host}:1"),
                )
                .await,
            );
        }

        begin(&nodes).await;
        let last = write(&nodes[0], 0..5).await;
        same_facts(&nodes.iter().collect::<Vec<_>>(), last).await;
        (2..=count)
            .filter(|id| !complete.contains(id))
            .for_each(|id| net.partition_one_way("n1", &format!("n{id}")));
        write(&nodes[0], 5..10).await;
        net.kill_host("n1");
        net.heal_all();
        nodes[0].stop().await;

        let second = leader(&nodes).await;
        assert!(complete.contains(&second.id.0), "node {} leads", second.id);
        write(second, 10..20).await;
        assert_eq!(second.facts().await.2, 20);
    }
}

#[tokio::test]
async fn leadership_is_handed_over_and_members_change() {
    let dir = tempfile::tempdir().unwrap();
    let world = World::real();
    let nodes = cluster(&world, 3, dir.path()).await;
    let first = leader(&nodes).await;
    let other = nodes.iter().find(|n| n.id != first.id).unwrap();
    first.handle().transfer_leader(other.id).await.unwrap();
    let now = leader([other]).await;
    assert_eq!(
        first.handle().transfer_leader(first.id).await,
        Err(Error::NotLeader(Some(other.id)))
    );

    let fourth = Node::real(&world, 4, dir.path()).await;
    now.handle().add_learner(NodeId(4), fourth.member()).await.unwrap();
    let last = write(now, 0..10).await;
    same_facts(&[now, &fourth], last).await;
    let before = now.handle().membership();
    assert!(
        before.members.iter().any(|m| m.id == NodeId(4) && !m.voter && m.matched.is_some()),
        "{before:?}"
    );

    let leaving = nodes.iter().find(|n| n.id != now.id).unwrap().id;
    let stale = now.handle().replace(leaving, NodeId(4), Some(0)).await;
    assert!(matches!(stale, Err(Error::Refused(_))), "{stale:?}");
    let at = now.handle().replace(leaving, NodeId(4), before.index).await.unwrap();
    fourth.wait_applied(at).await;
    let after = now.handle().membership();
    assert!(!after.joint);
    assert!(after.members.iter().all(|m| m.id != leaving), "{after:?}");
    assert!(after.members.iter().any(|m| m.id == NodeId(4) && m.voter), "{after:?}");

    let refused = now.handle().promote(BTreeSet::from([NodeId(77)])).await;
    assert!(matches!(refused, Err(Error::Refused(_))), "{refused:?}");
    now.handle().remove(NodeId(4)).await.unwrap();
    assert_eq!(now.handle().membership().members.len(), 2);

    // A peer with a new address is reached there.
    let mut moved = Node::real(&world, 5, dir.path()).await;
    now.handle().add_learner(NodeId(5), moved.member()).await.unwrap();
    moved.stop().await;
    moved.address = "127.0.0.1:0".into();
    moved.restart().await;
    now.handle().add_learner(NodeId(5), moved.member()).await.unwrap();
    let last = write(now, 10..20).await;

    moved.wait_applied(last).await;
}

#[tokio::test]
async fn a_command_that_does_not_decode_stops_the_node() {
    let dir = tempfile::tempdir().unwrap();
    let nodes = cluster(&World::real(), 1, dir.path()).await;
    let mut fatal = nodes[0].handle().fatal();
    let refused = nodes[0].handle().propose_wait(Bytes::from_static(b"\xf0")).await;
    assert!(matches!(refused, Err(Error::Refused(_))), "{refused:?}");
    let _ = nodes[0].handle().propose_wait(Bytes::from_static(b"\x01 no command")).await;
    let reason =
        timeout(DEADLINE, fatal.wait_for(Option::is_some)).await.unwrap().unwrap().clone().unwrap();
    assert!(reason.contains("cannot be applied"), "{reason}");
}

#[tokio::test]
async fn an_entry_that_stops_the_node_is_named_and_can_be_left_out() {
    use quorate_tree::RecipeCommand;
    use sha2::{Digest as _, Sha256};

    let dir = tempfile::tempdir().unwrap();
    let mut nodes = cluster(&World::real(), 1, dir.path()).await;
    let handle = nodes[0].handle().clone();
    let encode = |order| Command {
        stamp: Stamp::default(),
        body: Body::Recipe { order, origin: Origin::default() },
    };

    // These nodes have no engine, so the first run of a recipe is a fault of the node.
    let plugin = quorate_model::PluginId(Sha256::digest(b"x").into());
    let bytes = Bytes::from_static(b"x");
    let put = RecipeCommand::PutPlugin {
        plugin,
        author: [0; 32],
        descriptor: <_>::default(),
        offset: 0,
        total: 1,
        bytes,
    };
    let stopping = handle.propose_wait(encode(put).encode()).await.unwrap() + 1;
    let activate =
        RecipeCommand::Activate { instance: "a".into(), plugin, config: Bytes::new(), new: true };
    handle.propose(vec![encode(activate).encode()], handle.leadership().borrow().term);

    let mut fatal = handle.fatal();
    let reason =
        timeout(DEADLINE, fatal.wait_for(Option::is_some)).await.unwrap().unwrap().clone().unwrap();
    let advice = format!("--stop-before {stopping}");
    assert!(reason.contains("no engine") && reason.contains(&advice), "{reason}");
    drop(handle);
    nodes[0].stop().await;

    let read = |stop| {
        crate::read_state_before(
            &nodes[0].disk,
            &nodes[0].dir,
            Arc::new(SystemRandom),
            &NoRecipes,
            stop,
        )
    };
    assert!(read(None).err().unwrap().to_string().contains(&advice));
    assert!(read(Some(stopping)).unwrap().has_plugin(plugin));
}

#[tokio::test]
async fn rule_05_a_command_above_the_feature_level_never_enters_the_log() {
    let dir = tempfile::tempdir().unwrap();
    let mut nodes = cluster(&World::real(), 1, dir.path()).await;
    let handle = nodes[0].handle().clone();
    let encode = |body| Command { stamp: Stamp::default(), body }.encode();
    let order = quorate_tree::AccessOrder::Require(false);
    let grants = encode(Body::Access { order, by: [].into(), origin: Origin::default() });

    let before = handle.propose_wait(encode(Body::Tick)).await.unwrap();
    let refused = handle.propose_wait(grants.clone()).await;
    assert!(
        matches!(&refused, Err(Error::Refused(why)) if why.contains("feature level 5")),
        "{refused:?}"
    );
    handle.propose(vec![grants.clone()], handle.leadership().borrow().term);
    assert_eq!(
        handle.propose_wait(encode(Body::Tick)).await.unwrap(),
        before + 1,
        "nothing came in between"
    );

    let raise =
        Body::SetFeature { level: quorate_tree::FEATURE_LEVEL_GRANTS, origin: Origin::default() };
    handle.propose_wait(encode(raise)).await.unwrap();
    handle.propose_wait(grants).await.unwrap();
    nodes[0].stop().await;
}

#[tokio::test]
async fn rule_05_a_feature_level_that_this_build_does_not_know_stops_the_node() {
    let dir = tempfile::tempdir().unwrap();
    let mut nodes = cluster(&World::real(), 1, dir.path()).await;
    let raise = |level| {
        let body = Body::SetFeature { level, origin: Origin::default() };
        Command { stamp: Stamp::default(), body }.encode()
    };
    nodes[0].handle().propose_wait(raise(FEATURE_LEVEL_LATEST)).await.unwrap();

    let mut fatal = nodes[0].handle().fatal();
    let _ = nodes[0].handle().propose_wait(raise(FEATURE_LEVEL_LATEST + 1)).await;
    let reason =
        timeout(DEADLINE, fatal.wait_for(Option::is_some)).await.unwrap().unwrap().clone().unwrap();
    let expected = format!(
        "asks for feature level {}, this build runs 1 to {FEATURE_LEVEL_LATEST}; start this node \
         with",
        FEATURE_LEVEL_LATEST + 1
    );
    assert!(reason.contains(&expected), "{reason}");
    nodes[0].stop().await;
}

#[tokio::test]
async fn rule_25_an_engine_epoch_that_this_build_cannot_run_stops_the_node() {
    let dir = tempfile::tempdir().unwrap();
    let mut nodes = cluster(&World::real(), 1, dir.path()).await;
    let order = |epoch| {
        let order = quorate_tree::RecipeCommand::SetEpoch { epoch };
        let body = Body::Recipe { order, origin: Origin::default() };
        Command { stamp: Stamp::default(), body }.encode()
    };

    nodes[0].handle().propose_wait(order(1)).await.unwrap();
    let mut fatal = nodes[0].handle().fatal();
    let _ = nodes[0].handle().propose_wait(order(2)).await;
    let reason =
        timeout(DEADLINE, fatal.wait_for(Option::is_some)).await.unwrap().unwrap().clone().unwrap();
    assert!(
        reason.contains("engine epoch 2, this build runs 1 to 1; start this node with a version"),
        "{reason}"
    );

    // The command is in the log, so the next start stops as well.
    nodes[0].stop().await;
    let again = match open(nodes[0].options(PeerService::new(Arc::new(Echo), None))).await {
        Err(refused) => refused.to_string(),
        Ok(handle) => {
            let mut fatal = handle.fatal();
            timeout(DEADLINE, fatal.wait_for(Option::is_some))
                .await
                .unwrap()
                .unwrap()
                .clone()
                .unwrap()
        }
    };
    assert!(again.contains(&reason), "{again}");
}
