//! Groups that share partitions: members, owners, moves under way, and why a partition is where it
//! is.
//!
//! Not here: changes; the page shows their commands.

use axum::{
    Json,
    extract::{Path, Query, State},
};
use quorate_client::{
    Client,
    recipes::assignment::{Assignment, GroupSettings},
};
use quorate_common::{
    error::RequestError,
    json::partitions::{self, Counts},
};
use quorate_model::Code;
use serde::Deserialize;
use serde_json::{Value, json};

use super::{Answer, Console, Refused, Visitor, client};

/// Number of partitions in a page.
const PARTITIONS_PAGE: usize = 1_000;

/// Maximum number of groups that are listed: each costs a query.
const GROUPS_MAX: usize = 100;

#[derive(Deserialize)]
pub(super) struct InstanceQuery {
    instance: Option<String>,
    after: Option<u32>,
}

impl InstanceQuery {
    fn group(&self, client: &Client, group: &str) -> Assignment {
        client.assignment(group).on(self.instance.as_deref().unwrap_or("assignment"))
    }
}

fn no_resource(group: &str, resource: &str) -> Refused {
    let detail =
        format!("the group `{group}` has no resource `{resource}`, or not this partition of it");
    RequestError::new(Code::NotFound, detail).into()
}

/// Lists the groups.
pub(super) async fn groups(
    State(console): State<Console>,
    visitor: Visitor,
    Query(query): Query<InstanceQuery>,
) -> Answer {
    let client = client::reader(&console.context, &visitor).await?;
    let names = query.group(&client, "").groups().await?;

    let mut rows = Vec::new();
    for name in names.iter().take(GROUPS_MAX) {
        let GroupSettings { resources, maintenance, frozen, .. } =
            query.group(&client, name).info().await?;
        rows.push(json!({
            "group": name,
            "resources": resources,
            "maintenance": maintenance,
            "frozen": frozen,
        }));
    }
    Ok(Json(json!({"groups": rows, "count": names.len()})))
}

/// Returns the members of a group, and the number of partitions of each resource.
pub(super) async fn group(
    State(console): State<Console>,
    visitor: Visitor,
    Path(group): Path<String>,
    Query(query): Query<InstanceQuery>,
) -> Answer {
    let assignment = query.group(&client::reader(&console.context, &visitor).await?, &group);
    let state = assignment.read_for_planning().await?;
    let info = assignment.info().await?;

    let resources = state.snapshot.resources.iter().map(|stored| {
        let Counts { partitions, owned, moving } = Counts::of(stored);
        let name = state.name_of(stored.id);
        json!({
            "resource": name,
            "partitions": partitions,
            "unowned": partitions - owned,
            "moving": moving,
        })
    });

    Ok(Json(json!({
        "group": group,
        "maintenance": info.maintenance,
        "frozen": info.frozen,
        "members": partitions::members(&state),
        "resources": resources.collect::<Vec<_>>(),
    })))
}

/// Returns a page of the partitions of a resource.
pub(super) async fn resource(
    State(console): State<Console>,
    visitor: Visitor,
    Path((group, resource)): Path<(String, String)>,
    Query(query): Query<InstanceQuery>,
) -> Answer {
    let client = client::reader(&console.context, &visitor).await?;
    let state = query.group(&client, &group).read_for_planning().await?;
    let stored = state.resource(&resource).ok_or_else(|| no_resource(&group, &resource))?;
    let begin = query.after.map_or(0, |after| after.saturating_add(1));
    let rows = (0..).zip(stored.partitions()).skip(begin as usize).take(PARTITIONS_PAGE);
    let rows: Vec<Value> = rows
        .map(|(number, entry)| partitions::partition(&state, &resource, number, &entry))
        .collect();
    let more = (begin as usize).saturating_add(rows.len()) < stored.settings.partitions as usize;
    Ok(Json(json!({"group": group, "resource": resource, "partitions": rows, "more": more})))
}

/// Returns why a partition is where it is.
pub(super) async fn why(
    State(console): State<Console>,
    visitor: Visitor,
    Path((group, resource, partition)): Path<(String, String, u32)>,
    Query(query): Query<InstanceQuery>,
) -> Answer {
    let client = client::reader(&console.context, &visitor).await?;
    let state = query.group(&client, &group).read_for_planning().await?;
    let name = resource.clone();
    // On another thread, because this can take long for large groups, and the network's thread
    // serves other clients.
    let explained = console
        .context
        .seams()
        .lanes
        .blocking(move || partitions::explanation(&state, &name, partition))
        .await;
    Ok(Json(explained.ok_or_else(|| no_resource(&group, &resource))?))
}
