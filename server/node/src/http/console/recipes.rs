//! Recipes: instances, the names in use in an instance, the state behind a name, and any query.
//!
//! The names are children of the instance's znodes, so listing them runs no recipe. Not here:
//! the details of locks, queues and partitions, which have files of their own.

use std::collections::BTreeSet;

use axum::{
    Json,
    extract::{Path, Query, State},
};
use futures::future::try_join_all;
use quorate_client::{
    Client, Error,
    recipes::{RECIPES_ROOT, layout::KEYS_FOLDER},
};
use quorate_common::json::id;
use quorate_model::{ChildEntry, Code, namespace::split_instance};
use quorate_proto::v1;
use serde::Deserialize;
use serde_json::{Value, json};

use super::{
    Answer, Console, Refused, Visitor, bad_request, client,
    locks::{self, first},
    queues,
};
use crate::cluster::admin::recipes;

/// The standard recipes with the folders that have their names, and what these are.
const FOLDERS: &[(&str, &[(&str, &str)])] = &[
    ("lock", &[(KEYS_FOLDER, "lock")]),
    ("semaphore", &[(KEYS_FOLDER, "semaphore")]),
    ("election", &[(KEYS_FOLDER, "election")]),
    ("queue", &[("q", "queue")]),
    ("group", &[("g", "group")]),
    ("counter", &[("n", "number"), ("v", "value"), ("b", "bucket"), ("i", "ids")]),
    ("barrier", &[("w", "barrier"), ("d", "double barrier"), ("g", "gate"), ("l", "latch")]),
];

/// Number of names in a page. For queues, locks and elections, each costs queries.
const NAMES_PAGE: u32 = 100;

/// Maximum number of holders, waiters or members that are shown; their number is always complete.
const SHOWN_MAX: usize = 500;

/// Number of holders and waiters that are shown for each name in a page.
const SHOWN_IN_PAGE: usize = 3;

/// Returns the name of the recipe that an instance runs; empty if it is not active.
fn recipe_of<'a>(listed: &'a v1::ListRecipesReply, instance: &v1::Instance) -> &'a str {
    listed
        .plugins
        .iter()
        .find(|plugin| plugin.id == instance.plugin)
        .map_or("", |plugin| &plugin.name)
}

/// Lists the isolated namespaces.
pub(super) async fn namespaces(State(console): State<Console>) -> Answer {
    let listed = recipes::list(&console.context, "").await?;
    let names: BTreeSet<&str> =
        listed.instances.iter().filter_map(|instance| split_instance(&instance.name).1).collect();
    Ok(Json(json!({"namespaces": names})))
}

/// Lists the instances of all recipes, with what they have used on this node.
pub(super) async fn instances(State(console): State<Console>) -> Answer {
    let listed = recipes::list(&console.context, "").await?;
    let active = console.context.require_active()?;
    let instance = |instance: &v1::Instance| {
        let used = active.usage.of(&instance.name);
        let plugin = listed.plugins.iter().find(|plugin| plugin.id == instance.plugin);
        json!({
            "instance": instance.name,
            "recipe": recipe_of(&listed, instance),
            "version": plugin.map(|plugin| &plugin.version),
            "status": instance.status,
            "parked": instance.parked,
            "timers": instance.timers,
            "faults": instance.faults,
            "last_fault": Some(&instance.last_fault).filter(|fault| !fault.is_empty()),
            "migrating": instance.migration.is_some(),
            "runs": used.runs,
            "fuel": used.fuel,
            "most_fuel": used.most_fuel,
            "failures": used.failures,
            "last_failure": used.last_failure.map(Code::name),
        })
    };

    let instances: Vec<Value> = listed.instances.iter().map(instance).collect();
    Ok(Json(json!({
        "instances": instances,
        "standard_pending": listed.standard_pending,
        "zxid": id(listed.zxid),
    })))
}

async fn recipe_named(console: &Console, instance: &str) -> Result<String, Refused> {
    let listed = recipes::list(&console.context, instance).await?;
    Ok(listed.instances.first().map_or("", |found| recipe_of(&listed, found)).to_owned())
}

#[derive(Deserialize)]
pub(super) struct KeysQuery {
    kind: Option<String>,
    prefix: Option<String>,
    after: Option<String>,
    limit: Option<u32>,
}

/// Lists the names in use in an instance: locks, queues, and so on. `kind` selects one kind, whose
/// pages can be read with `after`.
pub(super) async fn keys(
    State(console): State<Console>,
    visitor: Visitor,
    Path(instance): Path<String>,
    Query(query): Query<KeysQuery>,
) -> Answer {
    let recipe = recipe_named(&console, &instance).await?;
    let folders =
        FOLDERS.iter().find(|(name, _)| *name == recipe).map_or(&[][..], |(_, folders)| *folders);

    let client = client::reader(&console.context, &visitor).await?;
    let mut kinds = Vec::new();
    for (folder, kind) in
        folders.iter().filter(|(_, kind)| query.kind.as_ref().is_none_or(|only| only == kind))
    {
        let limit = query.limit.unwrap_or(NAMES_PAGE).clamp(1, NAMES_PAGE);
        let path = format!("{RECIPES_ROOT}/{instance}/{folder}");
        let mut listing = client.children(path).with_stat().page_size(limit);
        if let Some(after) = &query.after {
            listing = listing.after(after);
        }
        if let Some(prefix) = &query.prefix {
            listing = listing.prefix(prefix);
        }

        let (entries, more) = match listing.page().await {
            Ok(page) => (page.entries, page.more),
            // The recipe creates this znode together with the first name.
            Err(error) if error.code() == Code::NoNode => (Vec::new(), false),
            Err(error) => return Err(error.into()),
        };

        let rows = entries.into_iter().map(|entry| row(&client, &instance, &recipe, entry));
        let rows: Vec<Value> = try_join_all(rows).await?.into_iter().flatten().collect();
        kinds.push(json!({"kind": kind, "keys": rows, "more": more}));
    }

    Ok(Json(json!({"instance": instance, "recipe": recipe, "kinds": kinds})))
}

/// Returns a name with the number of clients, and the first of them for a lock or an election; for
/// a queue, with the number of its items. `None`: it was deleted in the meantime.
async fn row(
    client: &Client,
    instance: &str,
    recipe: &str,
    entry: ChildEntry,
) -> Result<Option<Value>, Error> {
    if recipe != "queue" {
        let count = entry.stat.map(|stat| stat.num_children);
        let key = &entry.name;
        let state = match recipe {
            "lock" => locks::lock(client, instance, key, SHOWN_IN_PAGE).await.ok(),
            "election" => locks::election(client, instance, key, SHOWN_IN_PAGE).await.ok(),
            _ => None,
        };
        return Ok(Some(json!({"key": key, "count": count, "state": state})));
    }

    match client.queue(&entry.name).on(instance).stats().await {
        Ok(stats) => Ok(Some(json!({
            "key": entry.name, "ready": stats.ready, "delayed": stats.delayed,
            "in_flight": stats.in_flight,
            "dead": stats.dead,
            "consumers": stats.takers,
        }))),
        Err(error) if error.code() == Code::NotFound => Ok(None),
        Err(error) => Err(error),
    }
}

#[derive(Deserialize)]
pub(super) struct StateQuery {
    after: Option<String>,
}

/// Returns the state behind a name: who holds a lock and who waits for it, the items of a queue,
/// and so on.
pub(super) async fn state(
    State(console): State<Console>,
    visitor: Visitor,
    Path((instance, key)): Path<(String, String)>,
    Query(query): Query<StateQuery>,
) -> Answer {
    let recipe = recipe_named(&console, &instance).await?;
    let client = client::reader(&console.context, &visitor).await?;
    let on = instance.as_str();

    let state = match recipe.as_str() {
        "lock" => locks::lock(&client, on, &key, SHOWN_MAX).await?,
        "semaphore" => {
            let semaphore = client.semaphore(&key).on(on);
            let permits = semaphore.state().await?;
            let holders = first(semaphore.holders().await?, SHOWN_MAX);
            let waiters = first(semaphore.waiters().await?, SHOWN_MAX);
            json!({
                "limit": permits.limit,
                "used": permits.used,
                "holders": holders,
                "waiters": waiters,
            })
        }
        "election" => locks::election(&client, on, &key, SHOWN_MAX).await?,
        "group" => json!({"members": first(client.group(&key).on(on).members().await?, SHOWN_MAX)}),
        "barrier" => json!({"state": client.barrier(&key).on(on).state().await?}),
        "counter" => {
            let number = client.counter(&key).on(on).get().await?;
            let value = client.shared_value(&key).on(on).get().await?;
            json!({
                "number": number.map(|number| number.to_string()),
                "value": value.value,
                "version": value.version.to_string(),
            })
        }
        "queue" => queues::state(&client, on, &key, query.after.as_deref()).await?,
        _ => {
            return Err(bad_request(format!(
                "{instance} is no standard recipe; `quorate query {instance}` reads it"
            )));
        }
    };

    Ok(Json(json!({"instance": instance, "recipe": recipe, "key": key, "state": state})))
}

#[derive(Deserialize)]
pub(super) struct Arguments {
    args: Option<String>,
}

/// Runs any query of an instance, like `quorate query`.
pub(super) async fn query(
    State(console): State<Console>,
    visitor: Visitor,
    Path((instance, method)): Path<(String, String)>,
    Query(arguments): Query<Arguments>,
) -> Answer {
    let client = client::reader(&console.context, &visitor).await?;
    let answer = client.query(&instance, &method, arguments.args.unwrap_or_default()).await?;
    let (reply, encoding) = match serde_json::from_slice::<Value>(&answer.reply) {
        Ok(reply) => (reply, json!("json")),
        Err(_) => quorate_common::json::data(Some(&answer.reply[..])),
    };
    Ok(Json(json!({"reply": reply, "encoding": encoding, "zxid": id(answer.zxid.0)})))
}
