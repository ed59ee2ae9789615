//! `ls` of each recipe: lists the names in use.
//!
//! The names are children of znodes of the instance, so listing them doesn't run the recipe. Only
//! recipes can write there, but all clients with permission to read can list them. Not here: the
//! state behind a name, which `show` prints.

use futures::{StreamExt, TryStreamExt, stream};
use quorate_client::{
    Client,
    recipes::{RECIPES_ROOT, json},
};
use quorate_model::Code;
use serde_json::Value;

use super::{Instance, not_found};
use crate::{Globals, connect, exit::Outcome};

/// Number of queues whose statistics are requested at the same time.
const AT_ONCE: usize = 16;

/// Returns the names below a znode of an instance, and the number of children of each.
///
/// Errors: NotFound if there is no such instance.
async fn names(client: &Client, instance: &str, folder: &str) -> Outcome<Vec<(String, u32)>> {
    let root = format!("{RECIPES_ROOT}/{instance}");
    let entries: Result<Vec<_>, _> =
        client.children(format!("{root}/{folder}")).with_stat().stream().try_collect().await;
    match entries {
        Ok(entries) => Ok(entries
            .into_iter()
            .map(|entry| (entry.name, entry.stat.unwrap_or_default().num_children))
            .collect()),
        // The recipe creates this znode together with the first name.
        Err(error) if error.code() == Code::NoNode => match client.exists(&root).await? {
            Some(_) => Ok(Vec::new()),
            None => Err(not_found(format!(
                "no recipe instance {instance:?}; see `quorate recipe list`"
            ))),
        },
        Err(error) => Err(error.into()),
    }
}

/// Lists the names below a znode, with the number of their children in a column `heading`.
pub(super) async fn show_counted(
    globals: &Globals,
    instance: &str,
    folder: &str,
    heading: &str,
) -> Outcome {
    let names = names(&connect::reader(globals).await?, instance, folder).await?;
    let rows = names.into_iter().map(|(key, count)| json!({"key": key, heading: count}));
    globals.output().show(&rows.collect::<Vec<_>>())
}

/// Lists the names of several kinds.
pub(super) async fn show_kinds(
    globals: &Globals,
    instance: &str,
    kinds: &[(&str, &str)],
) -> Outcome {
    let client = connect::reader(globals).await?;
    let mut rows: Vec<Value> = Vec::new();
    for (folder, kind) in kinds {
        let names = names(&client, instance, folder).await?;
        rows.extend(names.into_iter().map(|(key, _)| json!({"key": key, "kind": kind})));
    }
    globals.output().show(&rows)
}

/// Lists queues with the number of their items.
pub(super) async fn show_queues(globals: &Globals, instance: &Instance) -> Outcome {
    let client = connect::reader(globals).await?;
    let instance = instance.name("queue");
    let names = names(&client, instance, "q").await?;

    let rows = stream::iter(names).map(|(key, _)| {
        let queue = client.queue(&key).on(instance);
        async move {
            match queue.stats().await {
                Ok(stats) => Ok(Some(json!({
                    "key": key,
                    "ready": stats.ready,
                    "delayed": stats.delayed,
                    "in_flight": stats.in_flight,
                    "dead": stats.dead,
                }))),
                // The queue was deleted in the meantime.
                Err(error) if error.code() == Code::NotFound => Ok(None),
                Err(error) => Err(error),
            }
        }
    });

    let rows: Vec<Option<Value>> = rows.buffered(AT_ONCE).try_collect().await?;
    globals.output().show(&rows.into_iter().flatten().collect::<Vec<_>>())
}
