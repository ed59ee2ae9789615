//! `dev --demo`: the data and the workers of a small shop, so that a first look at the web console
//! shows a cluster that is in use.
//!
//! The workers are ordinary clients in the process of `dev`. They also continue after the user has
//! broken their locks or killed their nodes. Not here: anything that a node knows about.

use std::time::Duration;

use bytes::Bytes;
use futures::future::join_all;
use quorate_cli::{Globals, exit::Outcome, keys::Connection};
use quorate_client::{
    Client, Error,
    admin::Admin,
    model::access::Grant,
    recipes::{
        assignment::{Membership, ResourceSettings},
        queue::{Configure, Item},
    },
    service::Service,
    settings::Edit,
};
use quorate_common::flags::{
    KEPT_DEFAULT,
    history::{self, Record, Set},
};
use quorate_etcd_proto::etcdserverpb::{
    LeaseGrantRequest, LeaseGrantResponse, PutRequest, PutResponse,
};
use serde_json::{Value, json};
use tokio::time::sleep;

/// The flags, in which `PERCENT` and `REST` stand for the shares of the new checkout.
const FLAGS: &str = include_str!("demo-flags.json");

/// This znode is created last, so a cluster that has it has all data.
const MARKER: &str = "/shop/config";

const PARTITIONS: u32 = 48;

/// The members of the group `orders`, with their zones.
const MEMBERS: [(&str, &str); 4] = [
    ("worker-1", "eu-west-1a"),
    ("worker-2", "eu-west-1a"),
    ("worker-3", "eu-west-1b"),
    ("worker-4", "eu-west-1b"),
];

const SECOND: Duration = Duration::from_secs(1);

/// Adds the data, unless an earlier start has.
pub(super) async fn add_data(globals: &Globals, target: &str) -> Outcome {
    let client = Client::connect(target).await?;
    if client.exists(MARKER).await?.is_none() {
        add_flags(&client).await?;
        add_work(&client).await?;
        add_settings(&client).await?;
        add_access(target).await?;
        add_keys(globals, target).await?;

        client.ensure_path("/shop/prices").await?;
        client.create(MARKER, r#"{"currency":"EUR","free_shipping_from":50,"open":true}"#).await?;
    }
    client.close().await;
    Ok(())
}

async fn add_flags(client: &Client) -> Outcome {
    let set = Set { client: client.clone(), name: "shop".into() };
    for (percent, message) in [(5, "Try the new checkout"), (25, "The new checkout for a quarter")]
    {
        let rest = 100 - percent;
        let document = FLAGS.replace("\"PERCENT\"", &percent.to_string());
        let document = Bytes::from(document.replace("\"REST\"", &rest.to_string()));

        let record = Record {
            who: Some("quorate dev --demo".into()),
            message: message.into(),
            sha256: history::sha256(&document),
            rollback_to: None,
            changed_ms: None,
        };
        set.publish(&set.state().await?, &document, record, KEPT_DEFAULT as usize).await?;
    }
    Ok(())
}

/// Creates the group `orders`, a queue with a backlog, and one with dead letters.
async fn add_work(client: &Client) -> Result<(), Error> {
    let settings = ResourceSettings {
        partitions: Some(PARTITIONS),
        replicas: Some(2),
        spread: Some("zone".into()),
        ..ResourceSettings::default()
    };
    client.assignment("orders").create_if_absent("orders", &settings).await?;

    let images =
        (1..=12).map(|number| Item::new(json!({"image": format!("product-{number}.jpg")})));
    client.queue("thumbnails").put_all(images).await?;

    let mails = client.queue("mails");
    mails.configure(Configure { attempts: Some(1), ..Configure::default() }).await?;
    for (order, reason) in [(1017, "the mailbox is full"), (1023, "the domain has no mail server")]
    {
        mails.put(Item::new(json!({"receipt": order}))).await?;
        mails.take().await?.fail(json!(reason)).await?;
    }
    Ok(())
}

/// Adds the keys that Patroni would keep for the shop's database.
async fn add_keys(globals: &Globals, target: &str) -> Outcome {
    let globals = Globals { endpoints: Some(target.into()), context: None, ..globals.clone() };
    let cluster = Connection::to_cluster(&globals, 0).await?;

    let month = LeaseGrantRequest { id: 0, ttl: 30 * 86_400 };
    let lease: LeaseGrantResponse = cluster.call("/etcdserverpb.Lease/LeaseGrant", month).await?;
    for (name, value, lease) in [
        ("members/db-1", r#"{"role":"replica","state":"streaming"}"#, lease.id),
        ("members/db-2", r#"{"role":"primary","state":"running"}"#, lease.id),
        ("leader", "db-1", 0),
        ("leader", "db-2", 0),
    ] {
        let key = format!("/service/shop-db/{name}").into();
        let put = PutRequest { key, value: value.into(), lease, ..PutRequest::default() };
        cluster.call::<_, PutResponse>("/etcdserverpb.KV/Put", put).await?;
    }
    Ok(())
}

async fn add_settings(client: &Client) -> Result<(), Error> {
    let app = client.user_settings("shop")?;
    for (user, theme) in [("customer-17", "dark"), ("customer-23", "light")] {
        let favourites = json!(["product-3", "product-8"]);
        let edits = vec![Edit::set("theme", json!(theme)), Edit::set("favourites", favourites)];
        app.update(user, edits).await?;
    }
    Ok(())
}

async fn add_access(target: &str) -> Result<(), Error> {
    let admin = Admin::new(target)?;
    if admin.access().await?.tokens.iter().any(|token| token.name == "storefront") {
        return Ok(());
    }

    let grants: Vec<Grant> =
        ["read:/shop", "queue:mails"].into_iter().flat_map(str::parse).collect();
    let valid = Duration::from_secs(90 * 86_400);
    admin.create_token("storefront", &grants, Some(valid), "the shop's web servers").await?;
    Ok(())
}

/// Runs all workers until this future is dropped.
pub(super) async fn run_workers(globals: &Globals, target: &str) {
    let members = MEMBERS.map(|(id, zone)| repeat(target, move |client| consume(client, id, zone)));
    let reports = ["app-1", "app-2"].map(|host| repeat(target, move |client| report(client, host)));
    let schedulers = ["app-1", "app-2", "app-3"]
        .map(|host| repeat(target, move |client| schedule(client, host)));

    globals.output().remark("The demo's workers are running; the web console shows them.");
    tokio::join!(
        join_all(members),
        join_all(reports),
        join_all(schedulers),
        repeat(target, take_orders),
        repeat(target, send_mails),
    );
}

/// Runs a worker, and starts it again with a new session whenever it ends.
async fn repeat<F: Future<Output = Result<(), Error>>>(target: &str, worker: impl Fn(Client) -> F) {
    loop {
        if let Ok(client) = Client::connect(target).await {
            // Users are meant to disturb the workers, so their errors are no news.
            let _ = worker(client.clone()).await;
            client.close().await;
        }
        sleep(SECOND).await;
    }
}

fn describe(host: &str, program: &str) -> Value {
    json!({"host": host, "program": program, "pid": std::process::id()})
}

/// Holds a lock for a while. The other host waits for it meanwhile.
async fn report(client: Client, host: &str) -> Result<(), Error> {
    let guard = client.lock("sales-report").meta(describe(host, "report")).acquire().await?;
    tokio::select! {
        () = sleep(90 * SECOND) => Ok(()),
        _ = guard.lost() => Ok(()),
    }
}

async fn schedule(client: Client, host: &str) -> Result<(), Error> {
    let election = client.election("scheduler").id(host).data(describe(host, "scheduler"));
    election.campaign().await?.lost().await;
    Ok(())
}

/// Adds orders in waves: each one is an offset in a partition, and some need a mail.
async fn take_orders(client: Client) -> Result<(), Error> {
    let group = client.assignment("orders");
    let mails = client.queue("mails");
    for round in (0..60_u64).cycle() {
        let wave = round.min(60 - round) / 6;
        let offsets = group.offsets("orders").await?;
        let ends = offsets.iter().map(|known| {
            (known.partition, known.end.unwrap_or(0) + wave + u64::from(known.partition % 4))
        });
        group.ends("orders", &ends.collect::<Vec<_>>()).await?;

        for number in 0..wave {
            mails.put(Item::new(json!({"receipt": 2_000 + 10 * round + number}))).await?;
        }
        sleep(2 * SECOND).await;
    }
    Ok(())
}

async fn send_mails(client: Client) -> Result<(), Error> {
    let send = async |_: &_| {
        sleep(Duration::from_millis(700)).await;
        Ok::<(), String>(())
    };
    client.queue("mails").work(&Service::new(), 1, send).await
}

/// Is a member of the group `orders`: accepts all partitions, and commits their offsets.
async fn consume(client: Client, id: &str, zone: &str) -> Result<(), Error> {
    let member = client.assignment("orders").member(id).zone(zone).takeover().join().await?;
    let confirm = async {
        while let Some(order) = member.next().await? {
            member.confirm(&order).await?;
        }
        Ok(())
    };

    tokio::select! {
        ended = confirm => ended,
        () = commit_offsets(&client, &member) => Ok(()),
    }
}

async fn commit_offsets(client: &Client, member: &Membership) {
    let group = client.assignment("orders");
    loop {
        sleep(5 * SECOND).await;
        let Ok(offsets) = group.offsets("orders").await else { continue };

        let progress = member.owned("orders").into_iter().filter_map(|(partition, epoch)| {
            let known = offsets.iter().find(|known| known.partition == partition)?;
            let next = known.offset.unwrap_or(0).saturating_add(14).min(known.end?);
            Some((partition, next, epoch.0))
        });
        // A partition may have moved meanwhile. The next round has the new owners.
        let _ = group.commit("orders", &progress.collect::<Vec<_>>()).await;
    }
}
