//! Tests partition assignment on three real nodes: each member runs in its own task, the leader
//! makes the plans, and members and leaders fail.
//!
//! Not here: all orders of events (plugins/recipes/assignment), the command line (parts_cli.rs).

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex},
    time::Duration,
};

use quorate_client::{
    Client,
    admin::Admin,
    model::{Code, PluginId, Zxid},
    recipes::assignment::{Membership, OrderKind, ResourceSettings, Table, TableState},
    step,
};
use quorate_server::{node::NodeOptions, partitions, testing::LocalCluster};
use tokio::{
    task::JoinHandle,
    time::{Instant, timeout},
};

use crate::support::TIMEOUT;

fn with_recipes(options: &mut NodeOptions) {
    options.standard_recipes = true;
}

pub(crate) async fn cluster(nodes: usize) -> LocalCluster {
    let cluster = LocalCluster::start_with(nodes, with_recipes).await.expect("nodes");
    cluster.standard_recipes().await.expect("the assignment is one of them");
    cluster
}

pub(crate) async fn client(cluster: &LocalCluster) -> Client {
    let client = Client::builder().operation_timeout(TIMEOUT).timeout(Duration::from_secs(20));
    client.connect(&cluster.target()).await.expect("a session")
}

fn settings(partitions: u32, replicas: u8) -> ResourceSettings {
    ResourceSettings {
        partitions: Some(partitions),
        replicas: Some(replicas),
        ..Default::default()
    }
}

/// The partitions that members believe to own: partition, epoch, member. Each member adds its entry
/// at once when it gets an order, so that two owners in one epoch are noticed.
type Owners = Arc<Mutex<BTreeMap<(u32, u64), String>>>;

/// Runs a worker that carries out its orders, and records what it owns.
fn work(member: Membership, owners: Owners) -> JoinHandle<()> {
    tokio::spawn(async move {
        loop {
            let order = match member.next().await {
                Ok(Some(order)) => order,
                // The session has ended, or the client is closed.
                _ => return,
            };
            if order.kind == OrderKind::Acquire && order.state == "leader" {
                let before = owners
                    .lock()
                    .expect("whole")
                    .insert((order.partition, order.epoch.0), member.id().into());
                assert!(
                    before.is_none_or(|before| before == member.id()),
                    "two owners of one epoch: {order:?}"
                );
            }

            if member.confirm(&order).await.is_err() {
                return;
            }
        }
    })
}

/// Waits until every partition is where the plan wants it, and no member leads more than its share.
async fn settled(table: &mut Table, members: usize) -> BTreeMap<String, usize> {
    let count = |state: &TableState| {
        let stored = state.resource("r").expect("it is there");
        let mut led = BTreeMap::<String, usize>::new();
        for entry in stored
            .partitions()
            .filter(quorate_client::recipes::assignment::planner::layout::Entry::is_settled)
        {
            *led.entry(state.id_of(entry.leader().expect("it is settled"))).or_default() += 1;
        }
        led
    };

    let whole = |state: &TableState| {
        let led = count(state);
        led.len() == members
            && led.values().sum::<usize>()
                == state.resource("r").expect("there").settings.partitions as usize
    };

    if timeout(TIMEOUT, table.wait_for(whole)).await.is_err() {
        panic!("it does not settle with {members} members: {:?}", count(&table.now()));
    }
    count(&table.now())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_leader_plans_and_members_share_the_partitions_after_any_loss() {
    let mut cluster = cluster(3).await;
    let ann = client(&cluster).await;
    let group = ann.assignment("g");
    assert_eq!(group.table().await.expect_err("there is no group").code(), Code::NotFound);
    group.create("r", &settings(30, 2)).await.expect("created");
    let owners = Owners::default();
    let mut clients = BTreeMap::new();
    for id in ["a", "b", "c"] {
        let client = client(&cluster).await;
        let member = client
            .assignment("g")
            .member(id)
            .meta(format!("{id}:9092"))
            .join()
            .await
            .expect("joins");
        work(member, owners.clone());
        clients.insert(id, client);
    }
    let mut table = group.table().await.expect("a table");
    let led = settled(&mut table, 3).await;
    assert!(led.values().all(|count| *count == 10), "{led:?}");
    let owner = table.owner("r", b"customer-42").expect("a resource").expect("an owner");
    assert_eq!(
        owner.member.meta.expect("as it joined"),
        format!("{}:9092", owner.member.id).into()
    );

    // One member leaves. Other members lead its partitions at once, and the missing replicas are
    // replaced.
    clients.remove("a").expect("it is there").close().await;
    let led = settled(&mut table, 2).await;
    assert!(led.values().all(|count| *count == 15), "{led:?}");

    // The cluster's leader fails, and a new member joins.
    let leader = cluster.leader().await.expect("one leads");
    cluster.stop(leader).await;
    let joining = client(&cluster).await;
    work(joining.assignment("g").member("d").join().await.expect("joins"), owners.clone());
    let led = settled(&mut table, 3).await;
    assert!(led.values().all(|count| *count == 10), "{led:?}");
    let leader = cluster.leader().await.expect("one leads");
    let view = cluster
        .node(leader)
        .expect("it runs")
        .context()
        .active()
        .expect("it serves")
        .reader
        .clone();
    let view = view.view(Instant::now() + TIMEOUT).await.expect("a view");
    let count = partitions::groups(&view).pop().expect("a group");
    assert_eq!(
        (count.members, count.partitions, count.unowned, count.moving),
        (3, 30, 0, 0),
        "{count:?}"
    );
    let plans = group.info().await.expect("a group").plans;
    assert!(plans.iter().any(|plan| plan.cause.starts_with("d joined")), "{plans:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn what_a_former_owner_does_is_refused() {
    let cluster = cluster(1).await;
    let ann = client(&cluster).await;
    let bob = client(&cluster).await;
    let group = ann.assignment("g");
    group.create("r", &settings(1, 1)).await.expect("created");
    let first = group.member("a").join().await.expect("joins");
    let acquired = first.next().await.expect("asked").expect("open");
    assert_eq!(
        (acquired.kind, acquired.partition, acquired.state.as_str()),
        (OrderKind::Acquire, 0, "leader")
    );
    let (path, token) = first.fence("r", 0, acquired.epoch).await.expect("it owns it");
    ann.create("/work", "").await.expect("created");
    let guarded = || vec![step::guard(&path, token), step::set("/work", "done")];
    ann.multi(guarded()).await.expect("it owns it");
    group.commit("r", &[(0, 10, acquired.epoch.0)]).await.expect("it owns it");

    let second = bob.assignment("g").member("b").join().await.expect("joins");
    group.pin("r", 0, Some("b")).await.expect("pinned");
    let release = first.next().await.expect("asked").expect("open");
    assert_eq!((release.kind, release.epoch), (OrderKind::Release, acquired.epoch));
    assert!(first.confirm(&release).await.expect("answers"));
    let order = second.next().await.expect("asked").expect("open");
    assert_eq!((order.kind, order.partition), (OrderKind::Acquire, 0));
    assert!(order.epoch > acquired.epoch);

    assert_eq!(
        ann.multi(guarded()).await.expect_err("it is not the owner").code(),
        Code::GuardFailed
    );
    let stale = group.commit("r", &[(0, 11, acquired.epoch.0)]).await.expect_err("the same");
    assert_eq!(stale.code(), Code::StaleFence);
    assert_eq!(
        first.fence("r", 0, acquired.epoch).await.expect_err("the same").code(),
        Code::StaleFence
    );
    group.commit("r", &[(0, 12, order.epoch.0)]).await.expect("it owns it");
    let offsets = group.offsets("r").await.expect("offsets");
    assert_eq!((offsets[0].offset, offsets[0].lag), (Some(12), None));
    assert_eq!(second.owned("r"), [(0, Zxid(order.epoch.0))]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_table_that_is_read_again_takes_nothing_back() {
    let cluster = cluster(1).await;
    let clients = [client(&cluster).await, client(&cluster).await];
    let group = clients[0].assignment("g");
    group.create("r", &settings(40, 1)).await.expect("created");
    let mut members = vec![group.member("a").join().await.expect("joins")];
    let mut table = group.table().await.expect("a table");
    settled(&mut table, 1).await;
    let readers: Vec<_> = (0..3)
        .map(|_| {
            let table = table.clone();
            tokio::spawn(async move {
                let mut before = vec![0; 40];
                loop {
                    table.refresh().await.expect("reads");
                    let epochs = epochs(&table.now());
                    assert!(
                        before.iter().zip(&epochs).all(|(before, now)| before <= now),
                        "{before:?} {epochs:?}"
                    );
                    before = epochs;
                }
            })
        })
        .collect();

    // In each round, all partitions begin a new epoch.
    for round in 0..60 {
        let member = clients[(round + 1) % 2].assignment("g").member("a").takeover();
        members.push(member.join().await.expect("joins"));
    }

    let last = members.last().expect("many").guard().token().0;
    let newest = |state: &TableState| epochs(state).into_iter().all(|epoch| epoch >= last);
    timeout(TIMEOUT, table.wait_for(newest))
        .await
        .expect("it shows the last change")
        .expect("open");
    for reader in readers {
        assert!(!reader.is_finished(), "its assertion has failed");
        reader.abort();
    }
}

/// Starts a node whose assignment is version 1.0.0 of the recipe, as in a cluster that was
/// upgraded.
async fn cluster_with_released_recipe() -> LocalCluster {
    let cluster = LocalCluster::start(1).await.expect("a node");
    let admin = Admin::new(&cluster.target()).expect("well formed").timeout(TIMEOUT);
    let plugin = admin
        .install(&include_bytes!("../released/05db317/assignment.wasm")[..])
        .await
        .expect("admitted");
    admin
        .activate("assignment", PluginId::parse(&plugin.id).expect("a hash"), "")
        .await
        .expect("activated");
    cluster
}

async fn until_all_are_led(table: &Table) {
    let is_led = |state: &TableState| !epochs(state).contains(&0);
    timeout(TIMEOUT, table.clone().wait_for(is_led)).await.expect("it is planned").expect("open");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replaced_member_owns_nothing_and_its_successor_only_new_epochs() {
    for cluster in [cluster(1).await, cluster_with_released_recipe().await] {
        let ann = client(&cluster).await;
        let bob = client(&cluster).await;
        let group = ann.assignment("g");
        group.create("r", &settings(2_000, 1)).await.expect("created");
        let old = group.member("w").join().await.expect("joins");
        until_all_are_led(old.table()).await;

        // Joining again in the same session is no takeover.
        let _again = group.member("w").zone("a").join().await.expect("joins");
        old.table().refresh().await.expect("reads");
        let owned = old.try_owned("r").expect("a member");
        assert_eq!(owned.len(), 2_000);

        // These are more fences than one log entry can delete.
        let fences =
            owned[1_700..].iter().map(|(partition, epoch)| old.fence("r", *partition, *epoch));
        let fences = futures::future::try_join_all(fences).await.expect("it owns them");
        let new = bob.assignment("g").member("w").takeover().join().await.expect("joins");
        let token = new.guard().token();

        for (path, token) in fences.iter().rev() {
            assert_eq!(
                ann.multi(vec![step::guard(path, *token)]).await.expect_err("replaced").code(),
                Code::GuardFailed
            );
        }
        assert!(new.owned("r").iter().all(|(_, epoch)| *epoch >= token));
        old.table().refresh().await.expect("reads");
        assert_eq!(old.try_owned("r").expect_err("replaced").code(), Code::SessionExpired);
        assert_eq!(old.owned("r"), []);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_successor_does_not_own_what_the_takeover_has_not_renewed_yet() {
    let cluster = cluster(1).await;
    let ann = client(&cluster).await;
    let bob = client(&cluster).await;
    let group = ann.assignment("g");
    group.create("r", &settings(8_000, 1)).await.expect("created");
    let old = group.member("w").join().await.expect("joins");
    until_all_are_led(old.table()).await;
    let (partition, epoch) = *old.owned("r").last().expect("it owns all");

    let new = bob.assignment("g").member("w").takeover().join().await.expect("joins");
    assert!(new.owned("r").iter().all(|(_, epoch)| *epoch >= new.guard().token()));
    assert_eq!(
        group.commit("r", &[(partition, 1, epoch.0)]).await.expect_err("replaced").code(),
        Code::StaleFence
    );
    assert_eq!(
        new.fence("r", partition, epoch).await.expect_err("not its epoch").code(),
        Code::StaleFence
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn long_lists_are_sent_in_pieces_that_each_version_of_the_recipe_manages() {
    for cluster in [cluster(1).await, cluster_with_released_recipe().await] {
        let client = client(&cluster).await;
        let group = client.assignment("g");
        group.create("r", &settings(5_000, 1)).await.expect("created");
        let member = group.member("w").join().await.expect("joins");
        until_all_are_led(member.table()).await;

        let offsets = |offset: u64| {
            member.owned("r").into_iter().rev().map(move |(at, epoch)| (at, offset, epoch.0))
        };
        group
            .commit("r", &offsets(u64::MAX - 3).step_by(10).collect::<Vec<_>>())
            .await
            .expect("500 offsets");
        group.commit("r", &offsets(u64::MAX - 2).collect::<Vec<_>>()).await.expect("all offsets");
        group
            .ends("r", &(0..5_000).map(|at| (at, u64::MAX - 1)).collect::<Vec<_>>())
            .await
            .expect("all ends");
        let stored = group.offsets("r").await.expect("offsets");
        assert_eq!(stored.iter().filter(|offset| offset.lag == Some(1)).count(), 5_000);

        let weights: Vec<u32> = (0..5_000).map(|at| u32::MAX - at).collect();
        group.weigh("r", "load", &weights).await.expect("all weights");
        assert!(
            group.read_for_planning().await.expect("a group").snapshot.resources[0].weights[0]
                == weights
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_large_group_is_deleted_and_its_name_used_again() {
    let cluster = cluster(1).await;
    let client = client(&cluster).await;
    let group = client.assignment("g");
    for at in 0..400 {
        group.create(&format!("r{at}"), &settings(3, 1)).await.expect("created");
    }

    group.delete_group().await.expect("deleted");
    assert_eq!(group.table().await.expect_err("it is gone").code(), Code::NotFound);
    group.create("r", &settings(1, 1)).await.expect("it waits for the name");
    assert_eq!(group.info().await.expect("a group").resources, ["r"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn groups_are_counted_when_grants_are_required() {
    let cluster = cluster(1).await;
    client(&cluster).await.assignment("g").create("r", &settings(4, 1)).await.expect("created");
    let admin = Admin::new(&cluster.target()).expect("well formed").timeout(TIMEOUT);
    admin.require_grants(true).await.expect("an administrator");

    let reader =
        cluster.node(0).expect("it runs").context().active().expect("it serves").reader.clone();
    let view = reader.view(Instant::now() + TIMEOUT).await.expect("a view");
    let count = partitions::group(&view, "assignment", "g").expect("the planner sees the group");
    assert_eq!(count.unowned, 4);
    assert_eq!(partitions::groups(&view), [count]);
}

fn epochs(state: &TableState) -> Vec<u64> {
    state.resource("r").expect("it is there").partitions().map(|entry| entry.epoch).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lost_member_gets_no_unread_orders() {
    let cluster = cluster(1).await;
    let client = client(&cluster).await;
    let group = client.assignment("g");
    group.create("r", &settings(8, 1)).await.expect("created");
    let member = group.member("a").join().await.expect("joins");
    timeout(TIMEOUT, member.next())
        .await
        .expect("in time")
        .expect("a member")
        .expect("the first of eight orders");
    client.close().await;
    timeout(TIMEOUT, member.guard().lost()).await.expect("lost with the session");
    assert_eq!(member.next().await.expect_err("no further order").code(), Code::SessionExpired);
}
