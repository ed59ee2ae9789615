//! Tests rules of correctness that need an exact order of events, in a simulated cluster.
//!
//! Not here: what random schedules cover (`seeds.rs`).

use std::{sync::Arc, time::Duration};

use quorate_client::{Called, Client, State, WatchItem};
use quorate_common::counters::Op;
use quorate_model::{EventKind, PluginId};
use quorate_sim::{
    cluster::{Cluster, End},
    oracle::Oracle,
    workload::World,
};
use quorate_tree::recipe::Recipes;
use tokio::time::{Instant, sleep, timeout};

/// A recipe whose method `park` waits, and whose `free` answers the first waiting call.
const BASIC: &[u8] = include_bytes!("../../../../plugins/host/tests/guests/basic.wasm");

/// Maximum simulated time; every test here takes only seconds.
const DEADLINE: Duration = Duration::from_secs(60);

pub(crate) async fn world(seed: u64) -> Arc<World> {
    let cluster = Arc::new(Cluster::new(seed, 3));
    cluster.begin().await.expect("the cluster is created");
    Arc::new(World {
        cluster,
        oracle: Arc::new(Oracle::default()),
        stop: false.into(),
        last: parking_lot::Mutex::default(),
        seed,
    })
}

/// Returns a client of a single node, on a host of its own.
pub(crate) async fn client_of(world: &World, at: usize, host: &str, session: Duration) -> Client {
    let target = world.cluster.target(std::iter::once(at));
    world.builder(host, at as u64).timeout(session).connect(&target).await.expect("connects")
}

pub(crate) async fn others(world: &World) -> (usize, usize, usize) {
    world.cluster.wait_leader().await.expect("leads");
    let leader = world.cluster.leader().expect("leads");
    (leader, (leader + 1) % 3, (leader + 2) % 3)
}

pub(crate) async fn end(world: &World) {
    for at in 0..3 {
        world.cluster.end(at, End::Kill).await;
    }
}

async fn until(what: &str, holds: impl Fn() -> bool) {
    let deadline = Instant::now() + DEADLINE;
    while !holds() {
        assert!(Instant::now() < deadline, "{what}");
        sleep(Duration::from_millis(5)).await;
    }
}

/// The answer to the first read's barrier is delayed on its way to the follower. Meanwhile a write
/// is committed on another node, and a second read arrives. The second read must show the write,
/// although the older round finishes first.
#[tokio::test(start_paused = true)]
async fn rule_14_a_read_joins_only_a_round_that_starts_after_it() {
    for seed in 0..10 {
        let world = world(seed).await;
        let (leader, follower, _) = others(&world).await;
        let reader = client_of(&world, follower, "reader", Duration::from_secs(20)).await;
        let writer = client_of(&world, leader, "writer", Duration::from_secs(20)).await;
        writer.create("/x", "old").await.expect("creates");
        reader.get("/x").await.expect("reads");
        let from = world.cluster.name(leader).to_owned();
        let to = world.cluster.name(follower).to_owned();

        world.cluster.net.partition_one_way(&from, &to);
        let first = tokio::spawn({
            let reader = reader.clone();
            async move { reader.get("/x").await }
        });

        // The request reaches the leader, which confirms it with the other follower; only its
        // answer is held back.
        sleep(Duration::from_millis(100)).await;
        writer.set("/x", "new").await.expect("commits with the other follower");
        let second = tokio::spawn({
            let reader = reader.clone();
            async move { reader.get("/x").await }
        });

        sleep(Duration::from_millis(50)).await;
        world.cluster.net.heal_all();
        first.await.expect("runs").expect("is answered");
        let second =
            timeout(DEADLINE, second).await.expect("in time").expect("runs").expect("is answered");
        assert_eq!(second.bytes(), b"new", "seed {seed}");
        end(&world).await;
    }
}

/// A follower is cut off for longer than a read may wait. Two more reads arrive while its barrier
/// for the first one is pending, so they share the next round. The older of them gets `NoLeader`;
/// the other has time left, and is answered.
#[tokio::test(start_paused = true)]
async fn a_read_waits_for_its_own_time_not_for_that_of_the_one_before() {
    let world = world(14).await;
    let (leader, follower, other) = others(&world).await;
    let reader = client_of(&world, follower, "reader", Duration::from_secs(120)).await;
    reader.create("/x", "").await.expect("creates");
    for peer in [leader, other] {
        world.cluster.net.partition(world.cluster.name(follower), world.cluster.name(peer));
        world.cluster.net.partition("reader", world.cluster.name(peer));
    }

    let get = || {
        let reader = reader.clone();
        tokio::spawn(async move { reader.get("/x").timeout(DEADLINE).await })
    };
    let refused = || {
        let requests = world.cluster.active(follower).expect("runs").registry.meters().requests();
        let refused = requests.iter().filter(|(_, op, code, _)| *op == Op::Get && *code != "Ok");
        refused.map(|(.., count)| count).sum::<u64>()
    };

    let first = get();
    sleep(Duration::from_secs(1)).await;
    let second = get();
    sleep(Duration::from_secs(6)).await;
    let third = get();
    until("two reads are refused", || refused() > 1).await;
    world.cluster.net.heal_all();
    for read in [first, second, third] {
        // The client has repeated the reads that were refused.
        timeout(DEADLINE, read).await.expect("in time").expect("runs").expect("is answered");
    }
    assert_eq!(refused(), 2, "the third had six seconds left");
    end(&world).await;
}

/// There is a write each millisecond, and it takes several: the log always has entries that are not
/// committed yet.
#[tokio::test(start_paused = true)]
async fn clients_can_connect_while_others_write() {
    let world = world(15).await;
    let (leader, follower, _) = others(&world).await;
    let writer = client_of(&world, leader, "writer", Duration::from_secs(20)).await;
    writer.create("/x", "").await.expect("creates");
    world.cluster.net.set_latency(Duration::from_millis(5), Duration::from_millis(10));
    let writing = tokio::spawn(async move {
        loop {
            let writer = writer.clone();
            tokio::spawn(async move { writer.set("/x", "").await });
            sleep(Duration::from_millis(1)).await;
        }
    });

    sleep(Duration::from_millis(100)).await;
    for at in [leader, follower] {
        let late = client_of(&world, at, "late", Duration::from_secs(20));
        timeout(Duration::from_secs(1), late).await.expect("is not kept waiting").close().await;
    }

    writing.abort();
    end(&world).await;
}

/// Both parts of rules.md 13: however the reports of the session's activity are lost, its client
/// must give up the session before another client sees that its ephemeral znode is gone.
#[tokio::test(start_paused = true)]
async fn rule_13_the_holder_gives_up_before_the_rival_is_notified() {
    for (seed, deposed) in [(1, true), (2, false), (3, true), (4, false)] {
        let world = world(seed).await;
        let (leader, follower, rival) = others(&world).await;
        let at = if deposed { leader } else { follower };
        let holder = client_of(&world, at, "holder", Duration::from_secs(2)).await;

        // Otherwise it would continue on another node, whose address the cluster has sent it.
        for peer in (0..3).filter(|peer| *peer != at) {
            world.cluster.net.partition("holder", world.cluster.name(peer));
        }
        let other = client_of(&world, rival, "rival", Duration::from_secs(20)).await;
        holder.create("/held", "").ephemeral().await.expect("creates");
        let mut watch = other.watch("/held").await.expect("is armed");
        sleep(Duration::from_secs(3)).await;
        assert_eq!(holder.state(), State::Connected, "pings keep it");

        if deposed {
            // The old leader still receives from its client, but from no other node, and continues
            // to answer.
            for peer in [follower, rival] {
                world.cluster.net.partition(world.cluster.name(leader), world.cluster.name(peer));
            }
        } else {
            // The follower has received the pings and fails before it has relayed them.
            world.cluster.end(follower, End::Kill).await;
        }

        let item = timeout(DEADLINE, watch.next())
            .await
            .expect("in time")
            .expect("goes on")
            .expect("no error");
        let WatchItem::Event { event, .. } = item else { panic!("a resync") };
        assert_eq!(event.kind, EventKind::Deleted);
        assert_eq!(
            holder.state(),
            State::Lost,
            "seed {seed}: the rival got the lock while the holder believed it holds"
        );
        end(&world).await;
    }
}

/// A follower receives nothing until only a snapshot can bring it up to date. A write that was
/// committed through it meanwhile gets the reply that the state recorded, and its watch gets every
/// change, once and in order.
#[tokio::test(start_paused = true)]
async fn rule_17_a_snapshot_install_loses_no_client() {
    let world = world(7).await;
    let (leader, follower, other) = others(&world).await;
    let cut_off = client_of(&world, follower, "cut-off", Duration::from_secs(120)).await;
    let writer = client_of(&world, leader, "writer", Duration::from_secs(120)).await;
    writer.create("/w", "").await.expect("creates");
    let mut watch = cut_off.watch("/w").recursive().await.expect("is armed");

    // It can still send, but receives nothing: its client's writes are committed without the
    // follower learning of it.
    for peer in [leader, other] {
        world.cluster.net.partition_one_way(world.cluster.name(peer), world.cluster.name(follower));
    }
    let pending = tokio::spawn({
        let cut_off = cut_off.clone();
        async move { cut_off.create("/meanwhile", "").timeout(DEADLINE).await }
    });
    let count = 900;

    for n in 0..count {
        writer.create(format!("/w/{n:04}"), "").await.expect("creates");
    }
    let applied = world.cluster.active(follower).expect("runs").handle.metrics().applied;
    let lead = world.cluster.active(leader).expect("runs");
    until("the log is purged beyond what the follower has", || {
        lead.handle.metrics().purged > applied
    })
    .await;

    world.cluster.net.heal_all();
    for n in 0..count {
        let item = timeout(DEADLINE, watch.next())
            .await
            .expect("in time")
            .expect("goes on")
            .expect("no error");
        let WatchItem::Event { event, .. } = item else {
            panic!("a resync, though the history covers it")
        };
        assert_eq!((event.kind, event.path), (EventKind::Created, format!("/w/{n:04}")));
    }

    let created =
        timeout(DEADLINE, pending).await.expect("in time").expect("runs").expect("is answered");
    assert_eq!(created.path, "/meanwhile");
    let behind = world.cluster.active(follower).expect("runs").handle.metrics();
    assert!(behind.snapshot > applied, "it came back by a snapshot");
    end(&world).await;
}

/// Installs the instance `basic`. It is compiled before, in real time: simulated time would advance
/// too far meanwhile.
async fn basic(world: &World, leader: usize) {
    let host = quorate_node::recipes::engine::host().expect("an engine");
    let admitted = host.admit(BASIC).expect("a recipe");
    host.prepare(admitted.plugin, &admitted.component);
    let deadline = std::time::Instant::now() + Duration::from_secs(120);
    while !host.is_ready(admitted.plugin) {
        assert!(std::time::Instant::now() < deadline, "it is not compiled");
        std::thread::sleep(Duration::from_millis(1));
    }
    let admin = world.admin("admin", leader).expect("a node");
    let plugin = admin.install(BASIC).await.expect("it is admitted");
    admin
        .activate("basic", PluginId::parse(&plugin.id).expect("a hash"), "")
        .await
        .expect("all have compiled it");
}

/// Starts a call that parks at a node, and waits until `count` calls are parked.
async fn park(
    world: &World,
    client: &Client,
    leader: usize,
    count: u64,
) -> tokio::task::JoinHandle<Called> {
    let call = client.call("basic", "park", "").timeout(2 * DEADLINE);
    let waiting = tokio::spawn(async move { call.await.expect("is answered") });
    let admin = world.admin("admin", leader).expect("a node");
    let deadline = Instant::now() + DEADLINE;
    while admin.list_recipes(Some("basic")).await.expect("is listed").instances[0].parked < count {
        assert!(Instant::now() < deadline, "{count} calls do not park");
        sleep(Duration::from_millis(5)).await;
    }
    waiting
}

/// Two calls park through a follower. Then it receives nothing while both are answered, until only
/// a snapshot can bring it up to date. One client moves to another node and gets its answer there;
/// the other stays and gets it after the snapshot.
#[tokio::test(start_paused = true)]
async fn rule_18_a_parked_call_is_answered_after_a_snapshot_install_and_elsewhere() {
    let world = world(18).await;
    let (leader, follower, other) = others(&world).await;
    basic(&world, leader).await;
    let session = Duration::from_secs(120);
    let stays = client_of(&world, follower, "stays", session).await;

    // This client notices sooner that the node does not answer.
    let moves = client_of(&world, follower, "moves", Duration::from_secs(30)).await;
    let writer = client_of(&world, leader, "writer", session).await;
    let stay = || {
        for peer in [leader, other] {
            world.cluster.net.partition("stays", world.cluster.name(peer));
        }
    };

    stay();
    let first = park(&world, &stays, leader, 1).await;
    let second = park(&world, &moves, leader, 2).await;
    for peer in [leader, other] {
        world.cluster.net.partition_one_way(world.cluster.name(peer), world.cluster.name(follower));
    }

    // The network delivers held data when the direction is open again. These must not contain the
    // answers.
    for n in 0..4 {
        writer.create(format!("/unheard-{n}"), "").await.expect("creates");
    }
    let freed_first = writer.call("basic", "free", "first").await.expect("frees");
    let freed_second = writer.call("basic", "free", "second").await.expect("frees");
    assert_eq!((&freed_first.reply[..], &freed_second.reply[..]), (&b"1"[..], &b"1"[..]));

    writer.create("/w", "").await.expect("creates");
    for n in 0..900 {
        writer.create(format!("/w/{n:04}"), "").await.expect("creates");
    }
    let behind = world.cluster.active(follower).expect("runs");
    let applied = behind.handle.metrics().applied;
    let lead = world.cluster.active(leader).expect("runs");
    until("the log is purged beyond what the follower has", || {
        lead.handle.metrics().purged > applied
    })
    .await;
    assert!(!first.is_finished(), "the follower cannot know of it");

    world.cluster.net.partition("moves", world.cluster.name(follower));
    let answer = timeout(DEADLINE, second).await.expect("in time").expect("runs");
    assert_eq!((&answer.reply[..], answer.zxid), (&b"second"[..], freed_second.zxid));
    assert_eq!(behind.handle.metrics().applied, applied, "another node has answered");

    world.cluster.net.heal_all();
    stay();
    let answer = timeout(DEADLINE, first).await.expect("in time").expect("runs");
    assert_eq!((&answer.reply[..], answer.zxid), (&b"first"[..], freed_first.zxid));
    assert!(behind.handle.metrics().snapshot > applied, "it came back by a snapshot");

    // Each call ran only once: no other call is parked.
    let freed = writer.call("basic", "free", "nobody").await.expect("is answered");
    assert_eq!(&freed.reply[..], b"0");
    end(&world).await;
}
