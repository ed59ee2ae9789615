//! [`LargeSession`]: one session that holds many grants, with names and values at their limits, and
//! many calls that wait for it.
//!
//! In each round the session is ended right before the fault. So its hooks and timers are still
//! running while nodes are killed. Afterwards everything must have been handed over. Not here: the
//! order of grants, which the workers check.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use futures::future::try_join_all;
use quorate_client::{Client, admin::Admin, recipes::assignment::ResourceSettings};
use serde_json::{Value, json};
use tokio::{
    task::JoinHandle,
    time::{Instant, sleep, timeout},
};

use super::{STALL, loads::PAUSE};

/// Number of locks, semaphores, elections, memberships and items of the session: more than one hook
/// is given at once.
const HELD: usize = 34;

/// Number of readers that wait for the first lock: more than one entry serves.
const READERS: usize = 42;

const KEY_BYTES: usize = 200;
const META_BYTES: usize = 4096;
const ITEM_BYTES: usize = 32 * 1024;

/// The group whose partitions the session owns, and its number of resources.
const GROUP: &str = "large";
const RESOURCES: usize = 300;

/// The longest session timeout, so that no fault ends these sessions.
const SESSION_TIMEOUT: Duration = Duration::from_secs(300);

/// The recipes in which one client waits for another: instance, method, and the field for metadata.
const GRANTS: [(&str, &str, &str); 3] = [
    ("lock", "acquire", "meta"),
    ("semaphore", "acquire", "meta"),
    ("election", "campaign", "data"),
];

/// A session that has ended, and the client whose calls have waited for it.
pub(super) struct LargeSession {
    round: u32,
    successor: Client,
    waiting: JoinHandle<Result<()>>,
}

/// Creates the resources that the large sessions of all rounds share.
pub(super) async fn prepare(client: &Client) -> Result<()> {
    let group = client.assignment(GROUP);
    let settings = ResourceSettings { partitions: Some(3), ..Default::default() };
    let names: Vec<String> = (0..RESOURCES).map(resource).collect();
    for names in names.chunks(30) {
        try_join_all(names.iter().map(|name| group.create(name, &settings))).await?;
    }
    Ok(())
}

fn resource(number: usize) -> String {
    format!("topic-{number}")
}

/// Returns a key of the greatest length.
fn key(round: u32, number: usize) -> String {
    format!("{:k>KEY_BYTES$}", format!("{round}-{number}"))
}

/// Returns a value with structure that has nearly this many bytes.
fn value(bytes: usize) -> Value {
    let order = json!({"count": 2, "id": 1000, "sku": "A-0"});
    vec![order.clone(); (bytes - 1) / (order.to_string().len() + 1)].into()
}

async fn call(client: Client, instance: &str, method: &str, args: Value) -> Result<Value> {
    let called = client.call(instance, method, args.to_string()).timeout(2 * STALL).await;
    Ok(serde_json::from_slice(&called.with_context(|| format!("{instance}.{method}"))?.reply)?)
}

/// Returns the calls with which a client asks for all locks, semaphores and elections of a round.
fn requests(client: &Client, round: u32) -> Vec<impl Future<Output = Result<Value>> + use<>> {
    let keys = (0..HELD).map(|number| key(round, number));
    let requests = keys.flat_map(|key| GRANTS.map(|grant| (key.clone(), grant)));
    let request =
        |(key, (instance, method, field)): (String, (&'static str, &'static str, &str))| {
            call(
                client.clone(),
                instance,
                method,
                json!({"key": key, "holder": "h", field: value(META_BYTES)}),
            )
        };
    requests.map(request).collect()
}

/// Waits until a member owns all partitions of the group.
async fn owns_all(client: &Client, member: &str) -> Result<()> {
    let mut table = client.assignment(GROUP).table().await?;
    let owned = table.wait_for(|state| {
        let owns = |name: &str, partition| {
            state.owner_of(name, partition).is_some_and(|owner| owner.member.id == member)
        };
        (0..RESOURCES).map(resource).all(|name| (0..3).all(|partition| owns(&name, partition)))
    });
    Ok(timeout(STALL, owned)
        .await
        .with_context(|| format!("{member} doesn't get all partitions"))??)
}

impl LargeSession {
    /// Lets one session acquire everything and another one wait, then ends the first.
    pub(super) async fn fill_and_end(target: &str, round: u32) -> Result<Self> {
        let connect =
            || Client::builder().operation_timeout(STALL).timeout(SESSION_TIMEOUT).connect(target);
        let holder = connect().await?;
        let successor = connect().await?;

        try_join_all(requests(&holder, round)).await?;
        let name = key(round, 0);
        for number in 0..HELD {
            let member =
                json!({"group": name, "id": key(round, number), "meta": value(META_BYTES)});
            call(holder.clone(), "group", "join", member).await?;
            call(holder.clone(), "queue", "put", json!({"key": name, "data": value(ITEM_BYTES)}))
                .await?;
            call(holder.clone(), "queue", "take", json!({"key": name, "visibility-ms": 3_600_000}))
                .await?;
        }

        call(
            holder.clone(),
            "assignment",
            "join",
            json!({"group": GROUP, "id": format!("first-{round}")}),
        )
        .await?;
        owns_all(&successor, &format!("first-{round}")).await?;
        call(
            successor.clone(),
            "assignment",
            "join",
            json!({"group": GROUP, "id": format!("next-{round}")}),
        )
        .await?;

        // Readers wait for the first lock, and one call waits for each other grant.
        let reader = |number: usize| {
            let args = json!({
                "key": name,
                "holder": number.to_string(),
                "mode": "shared",
                "meta": value(META_BYTES),
            });
            call(successor.clone(), "lock", "acquire", args)
        };
        let readers = try_join_all((0..READERS).map(reader).collect::<Vec<_>>());
        let others = try_join_all(requests(&successor, round).into_iter().skip(1));
        let waiting = tokio::spawn(async { tokio::try_join!(readers, others).map(drop) });

        // Each waiting call has an ephemeral znode, and so has the membership.
        let deadline = Instant::now() + STALL;
        while successor.ephemerals("/").await?.len() < READERS + HELD * GRANTS.len() {
            ensure!(
                Instant::now() < deadline && !waiting.is_finished(),
                "the calls don't all wait"
            );
            sleep(PAUSE).await;
        }

        let session = holder.session_id().context("the holder has no session")?;
        Admin::new(target)?.timeout(STALL).close_session(session).await?;
        holder.close().await;
        Ok(Self { round, successor, waiting })
    }

    /// Checks that the successor has got everything, and ends its session too.
    pub(super) async fn check(self) -> Result<()> {
        let Self { round, successor, waiting } = self;
        timeout(STALL, waiting)
            .await
            .context("calls are still waiting for the ended session")???;
        owns_all(&successor, &format!("next-{round}")).await?;

        let name = key(round, 0);
        for _ in 0..HELD {
            let taken = call(
                successor.clone(),
                "queue",
                "take",
                json!({"key": name, "visibility-ms": 3_600_000}),
            )
            .await?;
            let item = &taken["items"][0];
            ensure!(item["data"] == value(ITEM_BYTES), "an item has changed");
            let ack = json!({"key": name, "id": item["id"], "token": item["token"]});
            call(successor.clone(), "queue", "ack", ack).await?;
        }
        call(successor.clone(), "queue", "delete", json!({"key": name})).await?;

        successor.close().await;
        Ok(())
    }
}
