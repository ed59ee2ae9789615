//! The numbers of the last hour. Like the metrics, they need no permission.
//!
//! Not here: how they are sampled (`cluster/health/history.rs`).

use axum::{
    Json,
    extract::{Query, State},
};
use serde::Deserialize;
use serde_json::Value;

use super::Console;

#[derive(Deserialize)]
pub(super) struct HistoryQuery {
    instance: Option<String>,
    queue: Option<String>,
}

/// Returns the series of this node, or those of one queue.
pub(super) async fn history(
    State(console): State<Console>,
    Query(query): Query<HistoryQuery>,
) -> Json<Value> {
    let instance = query.instance.as_deref().unwrap_or("queue");
    Json(match &query.queue {
        Some(queue) => console.history.queue_to_json(instance, queue),
        None => console.history.to_json(),
    })
}
