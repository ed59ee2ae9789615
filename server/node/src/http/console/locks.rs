//! Locks and elections: who holds them since when, who waits, and taking them away.
//!
//! Not here: finding their names (`recipes.rs`).

use quorate_client::{
    Client, Error,
    recipes::{RECIPES_ROOT, layout::KEYS_FOLDER},
};
use quorate_model::{Stat, Zxid};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::{Answer, Refused, parse_id, writes::Change};

/// Returns the holders and the waiters of a lock, up to `limit` of each.
pub(super) async fn lock(
    client: &Client,
    instance: &str,
    key: &str,
    limit: usize,
) -> Result<Value, Error> {
    let lock = client.lock(key).on(instance);
    let mut holders = first(lock.holders().await?, limit);
    let waiters = first(lock.waiters().await?, limit);

    let znodes = znodes(client, instance, key, limit).await;
    for holder in holders["first"].as_array_mut().into_iter().flatten() {
        add_since(holder, &znodes);
    }
    Ok(json!({"holders": holders, "waiters": waiters}))
}

/// Returns the leader of an election, and up to `limit` candidates.
pub(super) async fn election(
    client: &Client,
    instance: &str,
    key: &str,
    limit: usize,
) -> Result<Value, Error> {
    let election = client.election(key).on(instance);
    let mut leader = json!(election.leader().await?);
    let candidates = first(election.candidates().await?, limit);

    if leader.is_object() {
        add_since(&mut leader, &znodes(client, instance, key, 1).await);
    }
    Ok(json!({"leader": leader, "candidates": candidates}))
}

/// Returns the beginning of a list, with its complete length.
pub(super) fn first<T: Serialize>(mut all: Vec<T>, limit: usize) -> Value {
    let count = all.len();
    all.truncate(limit);
    json!({"count": count, "first": all})
}

/// Returns the first znodes of a key, which are those of its holders. There are none for a caller
/// that may call the recipe, but not read its znodes.
async fn znodes(client: &Client, instance: &str, key: &str, limit: usize) -> Vec<Stat> {
    let folder = format!("{RECIPES_ROOT}/{instance}/{KEYS_FOLDER}/{key}");
    let size = u32::try_from(limit).unwrap_or(u32::MAX);
    let page = client.children(folder).with_stat().page_size(size).page().await;
    page.into_iter().flat_map(|page| page.entries).filter_map(|entry| entry.stat).collect()
}

/// Adds the time of the grant, whose znode was created by the entry that its token names.
fn add_since(holder: &mut Value, znodes: &[Stat]) {
    let grant = znodes.iter().find(|stat| holder["token"] == stat.czxid.0);
    holder["since_ms"] = grant.map(|stat| stat.ctime).into();
}

#[derive(Deserialize)]
pub(super) struct TakeAway {
    instance: String,
    key: String,
    reason: String,
    /// The fencing token of the holder that the user has seen.
    token: Option<String>,
}

impl TakeAway {
    fn token(&self) -> Result<Option<Zxid>, Refused> {
        self.token.as_ref().map(|token| parse_id(token, "a fencing token").map(Zxid)).transpose()
    }
}

/// Takes a lock from its holders.
pub(super) async fn break_lock(change: Change<TakeAway>) -> Answer {
    let token = change.request.token()?;
    change
        .make(|client, TakeAway { instance, key, reason, .. }| async move {
            let broken = client.lock(&key).on(&instance).take_away(reason, token).await?;
            Ok(json!({"key": key, "broken": broken}))
        })
        .await
}

/// Makes a leader resign.
pub(super) async fn depose(change: Change<TakeAway>) -> Answer {
    let token = change.request.token()?;
    change
        .make(|client, TakeAway { instance, key, reason, .. }| async move {
            let deposed = client.election(&key).on(&instance).depose(reason, token).await?;
            Ok(json!({"key": key, "deposed": deposed}))
        })
        .await
}
