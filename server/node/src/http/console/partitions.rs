//! Groups that share partitions: members, owners, moves under way, offsets, why a partition is
//! where it is, and the decisions of operators about them.
//!
//! Not here: plans (`plans.rs`).

use std::cmp::Reverse;

use axum::{
    Json,
    extract::{Path, Query, State},
};
use quorate_client::{
    Client,
    recipes::assignment::{Assignment, GroupSettings, Offset},
};
use quorate_common::{
    error::RequestError,
    json::{
        id,
        partitions::{self, Counts},
    },
};
use quorate_model::Code;
use serde::Deserialize;
use serde_json::{Value, json};

use super::{Answer, Console, Refused, Visitor, client, parse_id, writes::Change};

/// Number of partitions in a page.
const PARTITIONS_PAGE: usize = 1_000;

/// Number of partitions whose offsets are shown.
const OFFSETS_SHOWN: usize = 100;

/// Maximum number of groups that are listed: each costs a query.
const GROUPS_MAX: usize = 100;

#[derive(Deserialize)]
pub(super) struct InstanceQuery {
    instance: Option<String>,
    after: Option<u32>,
    /// Only the partitions that are moving or have no owner.
    #[serde(default)]
    unsettled: bool,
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
            "frozen": stored.settings.frozen,
            "pins": stored.settings.pins,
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
    let mut selected = (0..)
        .zip(stored.partitions())
        .skip(begin as usize)
        .filter(|(_, entry)| !query.unsettled || !entry.is_settled() || entry.leader().is_none());
    let rows: Vec<Value> = selected
        .by_ref()
        .take(PARTITIONS_PAGE)
        .map(|(number, entry)| partitions::partition(&state, &resource, number, &entry))
        .collect();
    let more = selected.next().is_some();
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
    let explained =
        console.compute(move || partitions::explanation(&state, &name, partition)).await;
    Ok(Json(explained.ok_or_else(|| no_resource(&group, &resource))?))
}

/// Returns the lag of a resource, and the offsets of the partitions with the largest lags.
pub(super) async fn offsets(
    State(console): State<Console>,
    visitor: Visitor,
    Path((group, resource)): Path<(String, String)>,
    Query(query): Query<InstanceQuery>,
) -> Answer {
    let client = client::reader(&console.context, &visitor).await?;
    let mut all = query.group(&client, &group).offsets(&resource).await?;
    all.retain(|known| known.offset.is_some() || known.end.is_some());
    all.sort_by_key(|known| Reverse(known.lag));

    let lag = all.iter().filter_map(|known| known.lag).fold(0, u64::saturating_add);
    let row = |known: &Offset| {
        let Offset { partition, offset, end, lag } = *known;
        json!({"partition": partition, "offset": offset.map(id), "end": end.map(id), "lag": lag})
    };
    let rows: Value = all.iter().take(OFFSETS_SHOWN).map(row).collect();
    Ok(Json(json!({"lag": lag, "count": all.len(), "offsets": rows})))
}

/// A change to a group.
#[derive(Deserialize)]
pub(super) struct InGroup<T> {
    instance: String,
    group: String,
    #[serde(flatten)]
    pub(super) what: T,
}

impl<T> InGroup<T> {
    pub(super) fn group(&self, client: &Client) -> Assignment {
        client.assignment(&self.group).on(&self.instance)
    }
}

#[derive(Deserialize)]
pub(super) struct Drain {
    member: String,
    drained: bool,
}

/// Drains a member, or lets it have partitions again.
pub(super) async fn drain(change: Change<InGroup<Drain>>) -> Answer {
    change
        .make(|client, request| async move {
            let group = request.group(&client);
            let Drain { member, drained } = &request.what;
            if *drained {
                group.drain(member).await?
            } else {
                group.undrain(member).await?
            }
            Ok(json!({}))
        })
        .await
}

#[derive(Deserialize)]
pub(super) struct Pin {
    resource: String,
    partition: u32,
    /// Without one, the pin is removed.
    member: Option<String>,
}

/// Pins a partition to a member.
pub(super) async fn pin(change: Change<InGroup<Pin>>) -> Answer {
    change
        .make(|client, request| async move {
            let Pin { resource, partition, member } = &request.what;
            request.group(&client).pin(resource, *partition, member.as_deref()).await?;
            Ok(json!({}))
        })
        .await
}

#[derive(Deserialize)]
pub(super) struct Freeze {
    /// Without one, the whole group.
    resource: Option<String>,
    frozen: bool,
}

/// Stops moves for the sake of balance, or allows them again.
pub(super) async fn freeze(change: Change<InGroup<Freeze>>) -> Answer {
    change
        .make(|client, request| async move {
            let Freeze { resource, frozen } = &request.what;
            request.group(&client).freeze(resource.as_deref(), *frozen).await?;
            Ok(json!({}))
        })
        .await
}

#[derive(Deserialize)]
pub(super) struct SetOffsets {
    resource: String,
    /// Without one, all partitions.
    partition: Option<u32>,
    offset: String,
}

/// Sets the offset of one partition or of all.
pub(super) async fn set_offsets(change: Change<InGroup<SetOffsets>>) -> Answer {
    let offset = parse_id(&change.request.what.offset, "an offset: a whole number from 0")?;
    change
        .make(|client, request| async move {
            let group = request.group(&client);
            let SetOffsets { resource, partition, .. } = &request.what;
            match partition {
                Some(partition) => group.set_offsets(resource, &[(*partition, offset)]).await?,
                None => group.set_all_offsets(resource, offset).await?,
            }
            Ok(json!({}))
        })
        .await
}
