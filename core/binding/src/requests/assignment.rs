//! Requests of the recipe `assignment`: groups, resources, members, plans and offsets.
//!
//! Not here: memberships and routing tables, which outlast a request (`assignment.rs` above).

use std::{collections::BTreeMap, time::Duration};

use super::{Args, Handler, request, requests, to_json, with_instance, with_options};
use crate::{
    assignment::to_report_json,
    call::Call,
    client::Connection,
    lease::Lease,
    values::{Failure, Result},
};
use futures::FutureExt;
use quorate_client::{
    Client as CoreClient,
    recipes::assignment::{
        Assignment, GroupSettings, Joining, Problem, ResourceSettings, TableState,
        planner::layout::{Proposal, Retarget},
    },
};
use serde::{Deserialize, de::DeserializeOwned};
use serde_json::value::RawValue;

/// How long to wait for a plan that is due before asking again.
const PLAN_PAUSE: Duration = Duration::from_millis(20);

pub(crate) fn assignment(client: &CoreClient, args: &Args) -> Result<Assignment> {
    with_instance(client.assignment(args.text("group")?), args, Assignment::on)
}

/// A number that may come as text.
#[derive(Clone, Copy, Deserialize)]
#[serde(untagged)]
enum Number {
    Number(u64),
    #[serde(deserialize_with = "from_text")]
    Text(u64),
}

fn from_text<'de, D: serde::Deserializer<'de>>(from: D) -> std::result::Result<u64, D::Error> {
    String::deserialize(from)?.parse().map_err(serde::de::Error::custom)
}

impl Number {
    fn get(self) -> u64 {
        match self {
            Self::Number(number) | Self::Text(number) => number,
        }
    }
}

fn required<T: DeserializeOwned>(args: &Args, name: &str, expected: &str) -> Result<T> {
    args.optional(name, expected)?.ok_or_else(|| Failure::argument(name, "is missing"))
}

fn small<T: TryFrom<u64>>(args: &Args, name: &str) -> Result<Option<T>> {
    let number = args.optional_number(name)?;
    number
        .map(|number| T::try_from(number).map_err(|_| Failure::argument(name, "is too large")))
        .transpose()
}

pub(super) fn partition(args: &Args) -> Result<u32> {
    small(args, "partition")?.ok_or_else(|| Failure::argument("partition", "is missing"))
}

fn settings(args: &Args) -> Result<ResourceSettings> {
    Ok(ResourceSettings {
        partitions: small(args, "partitions")?,
        replicas: small(args, "replicas")?,
        strategy: args.optional_text("strategy")?,
        spread: args.optional_text("spread")?,
        spread_soft: args.optional("spread_soft", "true or false")?,
        tags: args.texts("tags")?,
        near: args.texts("near")?,
        member_max: small(args, "member_max")?,
        tolerance: small(args, "tolerance")?,
        apart: args.texts("apart")?,
        together: args.optional_text("together")?,
        states: args
            .optional("states", "a list of names with their counts, such as [[\"leader\",1]]")?,
        config: args.payload("config")?,
    })
}

fn group_settings(args: &Args) -> Result<GroupSettings> {
    Ok(GroupSettings {
        handover_ms: args.optional_number("handover_ms")?,
        moves_max: small(args, "moves_max")?,
        lost_max: small(args, "lost_max")?,
        step_in_ms: args.optional_number("step_in_ms")?,
        confirm_ms: args.optional_number("confirm_ms")?,
        ..GroupSettings::default()
    })
}

/// The member that `join` is asked for.
pub(crate) fn joining(client: &CoreClient, args: &Args) -> Result<Joining> {
    let joining = assignment(client, args)?.member(args.text("id")?);
    let mut joining = with_options!(
        joining, args,
        "tags" texts tags,
        "grace_ms" duration grace,
        "meta" payload meta,
    );

    if let Some(region) = args.optional_text("region")? {
        joining = joining.region(&region);
    }
    if let Some(zone) = args.optional_text("zone")? {
        joining = joining.zone(&zone);
    }
    if let Some(rack) = args.optional_text("rack")? {
        joining = joining.rack(&rack);
    }

    if let Some(capacity) = small(args, "capacity")? {
        joining = joining.capacity(capacity);
    }
    if let Some(max) = small(args, "max")? {
        joining = joining.max(max);
    }
    if let Some(limits) = args.optional("limits", "an object with a whole number for each name")? {
        joining = joining.limits(&limits);
    }
    Ok(if args.flag("takeover")? { joining.takeover() } else { joining })
}

fn offsets(args: &Args) -> Result<Vec<(u32, u64, u64)>> {
    let list: Vec<(u32, Number, Number)> =
        required(args, "offsets", "a list of [partition, offset, epoch]")?;
    Ok(list
        .into_iter()
        .map(|(partition, offset, epoch)| (partition, offset.get(), epoch.get()))
        .collect())
}

/// Reads a list with a number for each partition.
fn pairs(args: &Args, name: &str, expected: &str) -> Result<Vec<(u32, u64)>> {
    let list: Vec<(u32, Number)> = required(args, name, expected)?;
    Ok(list.into_iter().map(|(partition, number)| (partition, number.get())).collect())
}

/// Reports the loads of a member's partitions.
pub(super) fn report_load(lease: &Lease, args: &Args) -> Result<Call<String>> {
    let resource = args.text("resource")?;
    let dimension = args.optional_text("dimension")?.unwrap_or_else(|| "load".into());
    let loads: Vec<(u32, u32)> =
        required(args, "loads", "a list of [partition, load], with whole numbers from 0")?;

    Ok(lease.member_request(
        || Err(Failure::released()),
        move |member| {
            async move { Ok(to_json(&member.report_load(&resource, &dimension, &loads).await?)) }
                .boxed()
        },
    ))
}

/// Drains a member for its stop. The result says whether all its partitions have moved.
pub(super) fn drain_own(lease: &Lease) -> Call<String> {
    lease.member_request(
        || Err(Failure::released()),
        |member| async move { Ok(to_json(&member.drain().await?)) }.boxed(),
    )
}

requests! { NAMES, TABLE,
    "assignment.groups" => request!(|client, args| {
        with_instance(client.assignment(""), args, Assignment::on)?.groups().await?
    }),
    "assignment.info" => request!(|client, args| {
        to_report_json(&assignment(client, args)?.info().await?)
    }),
    "assignment.members" => request!(|client, args| {
        to_report_json(&assignment(client, args)?.members().await?)
    }),
    "assignment.resource" => request!(|client, args| {
        to_report_json(&assignment(client, args)?.resource(&args.text("resource")?).await?)
    }),
    "assignment.create" => request!(|client, args| {
        let assignment = assignment(client, args)?;
        let resource = args.text("resource")?;
        if args.flag("if_absent")? {
            assignment.create_if_absent(&resource, &settings(args)?).await.map(drop)?
        } else {
            assignment.create(&resource, &settings(args)?).await?
        }
    }),
    "assignment.configure" => request!(|client, args| {
        assignment(client, args)?.configure(&args.text("resource")?, &settings(args)?).await?
    }),
    "assignment.configure_group" => request!(|client, args| {
        assignment(client, args)?.configure_group(&group_settings(args)?).await?
    }),
    "assignment.weigh" => request!(|client, args| {
        let weights: Vec<u32> = required(args, "weights", "a list of whole numbers from 0")?;
        let dimension = args.optional_text("dimension")?.unwrap_or_else(|| "load".into());
        assignment(client, args)?.weigh(&args.text("resource")?, &dimension, &weights).await?
    }),
    "assignment.delete" => request!(|client, args| {
        assignment(client, args)?.delete(&args.text("resource")?).await?
    }),
    "assignment.delete_group" => request!(|client, args| {
        assignment(client, args)?.delete_group().await?
    }),
    "assignment.drain" => request!(|client, args| {
        assignment(client, args)?.drain(&args.text("id")?).await?
    }),
    "assignment.undrain" => request!(|client, args| {
        assignment(client, args)?.undrain(&args.text("id")?).await?
    }),
    "assignment.pin" => request!(|client, args| {
        let id = args.optional_text("id")?;
        assignment(client, args)?
            .pin(&args.text("resource")?, partition(args)?, id.as_deref())
            .await?
    }),
    "assignment.freeze" => request!(|client, args| {
        let resource = args.optional_text("resource")?;
        assignment(client, args)?.freeze(resource.as_deref(), !args.flag("undo")?).await?
    }),
    "assignment.maintenance" => request!(|client, args| {
        assignment(client, args)?.maintenance(!args.flag("undo")?).await?
    }),
    "assignment.commit" => request!(|client, args| {
        let assignment = assignment(client, args)?;
        let resource = args.text("resource")?;
        let offsets = offsets(args)?;
        if args.flag("rewind")? {
            assignment.rewind(&resource, &offsets).await?
        } else {
            assignment.commit(&resource, &offsets).await?
        }
    }),
    "assignment.ends" => request!(|client, args| {
        let assignment = assignment(client, args)?;
        let resource = args.text("resource")?;
        let ends = pairs(args, "ends", "a list of [partition, end]")?;
        if args.flag("reset")? {
            assignment.reset_ends(&resource, &ends).await?
        } else {
            assignment.ends(&resource, &ends).await?
        }
    }),
    "assignment.set_offsets" => request!(|client, args| {
        let assignment = assignment(client, args)?;
        let resource = args.text("resource")?;
        if let Some(offset) = args.optional::<Number>("all", "a whole number from 0")? {
            assignment.set_all_offsets(&resource, offset.get()).await?
        } else {
            let offsets = pairs(args, "offsets", "a list of [partition, offset]")?;
            assignment.set_offsets(&resource, &offsets).await?
        }
    }),
    "assignment.offsets" => request!(|client, args| {
        to_report_json(&assignment(client, args)?.offsets(&args.text("resource")?).await?)
    }),
    "assignment.wait_until_settled" => request!(|client, args| {
        wait_until_settled(&assignment(client, args)?, &args.text("resource")?).await?
    }),
    "assignment.problem" => request!(|client, args| {
        problem_to_json(&Problem::of_group(&assignment(client, args)?.read_for_planning().await?))
    }),
    "assignment.propose" => request!(|client, args| {
        let assignment = assignment(client, args)?;
        let proposal = proposal(assignment.group(), args, &assignment.table().await?.now())?;
        assignment.propose(&proposal).await?
    }),
}
pub(super) const ASSIGNMENT_NAMES: &[&str] = NAMES;
pub(super) const ASSIGNMENT_REQUESTS: &[(&str, Handler)] = TABLE;

fn is_settled(state: &TableState, resource: &str) -> bool {
    let stored = state.resource(resource);
    stored.is_some_and(|stored| {
        stored.partitions().all(|entry| entry.leader().is_some() && entry.is_settled())
    })
}

/// Waits until every partition has its owner and no other plan is due.
async fn wait_until_settled(assignment: &Assignment, resource: &str) -> Result<()> {
    let mut table = assignment.table().await?;
    loop {
        // Refuses a resource that isn't there.
        table.owner(resource, b"")?;
        table
            .wait_for(|state| is_settled(state, resource) || state.resource(resource).is_none())
            .await?;
        let info = assignment.info().await?;
        if info.planning.is_some() || (info.planner.is_some() && info.planner_due.is_some()) {
            tokio::time::sleep(PLAN_PAUSE).await;
            continue;
        }
        // The plan that isn't due any more may have moved partitions since.
        table.refresh().await?;
        if is_settled(&table.now(), resource) {
            return Ok(());
        }
    }
}

/// Returns a problem as the JSON that the SDKs' `problem()` reads.
pub(crate) fn problem_to_json(problem: &Problem) -> Box<RawValue> {
    to_report_json(problem)
}

/// Reads a proposal, in which members and resources have names.
fn proposal(group: &str, args: &Args, state: &TableState) -> Result<Proposal> {
    #[derive(Deserialize)]
    struct Change {
        resource: String,
        partition: u32,
        epoch: Number,
        members: Vec<String>,
    }

    let expected = "a list of objects with resource, partition, epoch and members";
    let changes: Vec<Change> = required(args, "changes", expected)?;

    let ids: BTreeMap<&str, u16> =
        state.snapshot.members.iter().map(|(id, number)| (id.as_str(), *number)).collect();
    let unknown = |what: &str, name: &str| {
        Failure::argument("changes", &format!("there is no {what} {name:?}"))
    };
    let change = |change: Change| {
        let stored = state
            .resource(&change.resource)
            .ok_or_else(|| unknown("resource", &change.resource))?;
        let number =
            |id: &String| ids.get(id.as_str()).copied().ok_or_else(|| unknown("member", id));
        Ok(Retarget {
            resource: stored.id,
            partition: change.partition,
            epoch: change.epoch.get(),
            targets: change.members.iter().map(number).collect::<Result<_>>()?,
        })
    };

    Ok(Proposal {
        group: group.into(),
        inputs: args.optional_number("inputs")?.unwrap_or_default(),
        last: args.optional("last", "true or false")?.unwrap_or(true),
        more: false,
        cause: args.optional_text("cause")?.unwrap_or_default(),
        changes: changes.into_iter().map(change).collect::<Result<_>>()?,
    })
}
