//! What operators do with the items that wait in a queue: show them, remove them, and revive all
//! dead letters.
//!
//! Not here: taking items, and single dead letters (`queue.rs`).

use futures::{StreamExt, TryStreamExt, stream};
use quorate_model::Code;
use serde::{Deserialize, Serialize};

use super::Queue;
use crate::{
    recipes::{Args, FromPayload, Payload, Value, check_range, payload},
    types::error::{Error, Result},
};

/// Maximum number of items that are peeked at, and in one page of them.
const PEEK_MAX: u64 = 10_000;
const PEEK_PAGE: usize = 100;

/// Number of dead letters that are being revived at the same time.
const REVIVING_MAX: usize = 16;

/// An item that can be taken now.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[serde(bound(deserialize = "D: FromPayload"))]
#[non_exhaustive]
pub struct ReadyItem<D = Value> {
    /// Its id.
    pub id: String,
    /// Its data.
    #[serde(default = "payload::null", deserialize_with = "payload::read")]
    pub data: D,
    /// Its priority.
    pub priority: u64,
    /// How often it was tried.
    pub attempts: u64,
}

impl Queue {
    /// Returns up to `max` ready items (1 to 10,000) in the order in which they would be taken,
    /// without taking them.
    ///
    /// Errors: `NotFound`: there is no such queue; `UnknownMethod`: the recipe is too old.
    pub async fn peek(&self, max: usize) -> Result<Vec<ReadyItem>> {
        self.peek_as(max).await
    }

    /// As [`Queue::peek`], with the data as another type, such as [`Payload`].
    pub async fn peek_as<D: FromPayload>(&self, max: usize) -> Result<Vec<ReadyItem<D>>> {
        #[derive(Deserialize)]
        #[serde(bound(deserialize = "D: FromPayload"))]
        struct Page<D> {
            items: Vec<ReadyItem<D>>,
            next: Option<String>,
        }

        check_range("max", max as u64, 1..=PEEK_MAX)?;
        let mut items = Vec::new();
        let mut after = None;
        loop {
            let limit = PEEK_PAGE.min(max - items.len());
            let args = Args::key(&self.key)?.with("after", after).with("limit", limit);
            let (page, _): (Page<D>, _) =
                self.instance.query("peek", args).await.map_err(explain_old_recipe)?;

            items.extend(page.items);
            after = page.next;
            if after.is_none() || items.len() >= max {
                return Ok(items);
            }
        }
    }

    /// Deletes the ready and the delayed items, and returns their number. Items in flight, dead
    /// letters, and items that are put meanwhile stay. A long queue is purged in several steps.
    ///
    /// Errors: as [`Queue::peek`].
    pub async fn purge(&self) -> Result<u64> {
        #[derive(Deserialize)]
        #[serde(rename_all = "kebab-case")]
        struct Step {
            purged: u64,
            up_to: u64,
            next: Option<String>,
        }

        let mut purged = 0;
        let mut args = Args::key(&self.key)?;
        loop {
            let step: Step =
                self.instance.call_as("purge", args.clone()).await.map_err(explain_old_recipe)?;
            purged += step.purged;

            let Some(next) = step.next else { return Ok(purged) };
            args = args.with("up-to", step.up_to).with("next", next);
        }
    }

    /// Puts all dead letters back into the queue, and returns their number. Each is revived once,
    /// even if it fails again meanwhile.
    ///
    /// Errors: `NotFound`: there is no such queue.
    pub async fn revive_all(&self) -> Result<u64> {
        let letters = self.dead_letters_as::<Payload>().await?;
        let ids: Vec<String> = letters.into_iter().map(|letter| letter.id).collect();

        let revive = |id: String| async move {
            match self.revive(&id).await {
                // Another client has revived or deleted it.
                Err(error) if error.code() == Code::NotFound => Ok(0),
                revived => revived.map(|()| 1),
            }
        };
        let revived = stream::iter(ids).map(revive).buffered(REVIVING_MAX);
        revived.try_fold(0, |sum, one| async move { Ok(sum + one) }).await
    }
}

fn explain_old_recipe(error: Error) -> Error {
    if error.code() == Code::UnknownMethod {
        return error.with_remark("this version of the recipe is too old; upgrade its instance");
    }
    error
}
