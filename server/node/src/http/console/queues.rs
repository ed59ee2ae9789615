//! Queues: their counts, waiting items and dead letters, and what operators do with them.
//!
//! Not here: finding their names (`recipes.rs`), and their history (`charts.rs`).

use quorate_client::{Client, recipes::queue::DeadLetter};
use quorate_common::error::RequestError;
use quorate_model::Code;
use serde::Deserialize;
use serde_json::{Value, json};

use super::{Answer, Refused, bad_request, writes::Change};

/// Number of dead letters in a page, and of waiting items that are shown. Each has up to 32 KiB.
const LETTERS_PAGE: u32 = 20;
const ITEMS_SHOWN: usize = 20;

/// Returns the counts of a queue, its first ready items, and the dead letters after an id.
pub(super) async fn state(
    client: &Client,
    instance: &str,
    key: &str,
    after: Option<&str>,
) -> Result<Value, Refused> {
    let queue = client.queue(key).on(instance);
    let stats = queue.stats().await?;
    let letters = dead_letters(client, instance, key, after).await?;

    // The recipe of 0.1.0 can't show its items.
    let items = match queue.peek(ITEMS_SHOWN).await {
        Err(error) if matches!(error.code(), Code::UnknownMethod | Code::Unsupported) => None,
        items => Some(items?),
    };
    Ok(json!({"stats": stats, "items": items, "dead_letters": letters.items, "next": letters.next}))
}

#[derive(Deserialize)]
struct Letters {
    items: Vec<DeadLetter>,
    #[serde(default)]
    next: Option<String>,
}

/// Returns a page of dead letters. The client's own method reads them all, which can be hundreds of
/// megabytes.
async fn dead_letters(
    client: &Client,
    instance: &str,
    key: &str,
    after: Option<&str>,
) -> Result<Letters, Refused> {
    let mut arguments = json!({"key": key, "limit": LETTERS_PAGE});
    if let Some(after) = after {
        arguments["after"] = after.into();
    }
    let answer = client.query(instance, "dead-letters", arguments.to_string()).await?;
    serde_json::from_slice(&answer.reply).map_err(|error| unreadable(instance, &error))
}

fn unreadable(instance: &str, error: &serde_json::Error) -> Refused {
    RequestError::new(
        Code::MarshallingError,
        format!("the answer of {instance} is not as expected: {error}"),
    )
    .into()
}

#[derive(Deserialize)]
pub(super) struct Selection {
    instance: String,
    key: String,
    /// A dead letter.
    id: Option<String>,
    /// All dead letters.
    #[serde(default)]
    all: bool,
}

fn no_letter() -> Refused {
    bad_request("name a dead letter with `id`")
}

/// Returns one dead letter or all to their queue.
pub(super) async fn revive(change: Change<Selection>) -> Answer {
    change
        .make(|client, Selection { instance, key, id, all }| async move {
            let queue = client.queue(&key).on(&instance);
            if all {
                return Ok(json!({"key": key, "revived": queue.revive_all().await?}));
            }
            queue.revive(id.as_deref().ok_or_else(no_letter)?).await?;
            Ok(json!({"key": key, "id": id}))
        })
        .await
}

/// Deletes a dead letter.
pub(super) async fn delete_letter(change: Change<Selection>) -> Answer {
    change
        .make(|client, Selection { instance, key, id, .. }| async move {
            client.queue(&key).on(&instance).discard(id.as_deref().ok_or_else(no_letter)?).await?;
            Ok(json!({"key": key, "id": id}))
        })
        .await
}

/// Deletes the items of a queue that wait.
pub(super) async fn purge(change: Change<Selection>) -> Answer {
    change
        .make(|client, Selection { instance, key, .. }| async move {
            Ok(json!({"key": key, "purged": client.queue(&key).on(&instance).purge().await?}))
        })
        .await
}
