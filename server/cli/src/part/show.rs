//! `part ls`, `describe`, `members` and `route`: show the current state of a group.
//!
//! The group is read once, without a session. Epochs and other ids are strings, because JSON
//! numbers lose digits.

use quorate_client::{
    Client,
    recipes::assignment::{
        Assignment, GroupSettings, PlanRecord, ResourceInfo, TableState, planner,
    },
};
use quorate_common::json::partitions::{self, Counts, no_plan_warning};
use quorate_proto::v1;
use serde_json::{Value, json};

use super::{Instance, Name, Target, not_found, resources, show_rows};
use crate::{
    Globals, admin, connect,
    exit::Outcome,
    output::{Output, id},
};

/// Arguments of `ls`.
#[derive(Clone, Debug, clap::Args)]
pub struct Ls {
    /// GROUP or GROUP/RESOURCE; without it, the groups are listed.
    #[arg(value_name = "GROUP[/RESOURCE]")]
    name: Option<Name>,
    /// Show only partitions that this member has or is going to get.
    #[arg(long, value_name = "ID", requires = "name")]
    member: Option<String>,
    #[command(flatten)]
    instance: Instance,
}

/// Arguments of `describe`.
#[derive(Clone, Debug, clap::Args)]
pub struct Describe {
    #[command(flatten)]
    target: Target,
}

/// Arguments of `members`.
#[derive(Clone, Debug, clap::Args)]
pub struct Members {
    #[command(flatten)]
    target: Target,
}

/// Arguments of `route`.
#[derive(Clone, Debug, clap::Args)]
#[group(id = "what", required = true, args = ["key", "partition"])]
pub struct Route {
    #[command(flatten)]
    target: Target,
    /// The key whose partition to show.
    #[arg(long)]
    key: Option<String>,
    /// Number of a partition, instead of a key.
    #[arg(long, value_name = "N")]
    partition: Option<u32>,
}

/// Returns the resources that a name refers to: the named one, or the one with the group's name, or
/// all.
fn chosen(target: &Target, state: &TableState) -> Outcome<Vec<String>> {
    let known = resources(state);
    match &target.name.resource {
        None if !known.contains(&target.name.group) => Ok(known),
        _ => Ok(vec![target.resource(&known)?]),
    }
}

pub(super) async fn ls(globals: &Globals, args: Ls) -> Outcome {
    let Ls { name, member, instance } = args;
    let output = globals.output();
    let client = connect::reader(globals).await?;
    let Some(name) = name else { return groups(output, &client, &instance).await };

    let target = Target { name, instance };
    let state = target.group(&client).read_for_planning().await?;
    if let Some(id) =
        member.as_ref().filter(|id| !state.members.values().any(|known| known.id == **id))
    {
        return Err(not_found(format!("the group `{}` has no member `{id}`", target.name.group)));
    }

    let chosen = chosen(&target, &state)?;
    let mut rows = Vec::new();
    let mut totals = Vec::new();
    for name in &chosen {
        let Some(stored) = state.resource(name) else { continue };
        for (partition, entry) in (0..).zip(stored.partitions()) {
            let row = partitions::partition(&state, name, partition, &entry);
            let of_member = |id: &String| {
                [&row["members"], &row["moves_to"]].iter().any(|ids| {
                    ids.as_array().is_some_and(|ids| ids.iter().any(|known| known == id.as_str()))
                })
            };
            if member.as_ref().is_none_or(of_member) {
                rows.push(row);
            }
        }

        let Counts { partitions, owned, moving } = Counts::of(stored);
        let unowned = partitions - owned;
        totals.push(format!(
            "{name}: {partitions} partitions, {unowned} without an owner, {moving} moving"
        ));
    }

    if chosen.len() == 1 && !output.is_json() {
        rows.iter_mut()
            .filter_map(Value::as_object_mut)
            .for_each(|row| drop(row.shift_remove("resource")));
    }
    show_rows(output, rows)?;
    totals.iter().for_each(|text| output.remark(text));
    Ok(())
}

async fn groups(output: Output, client: &Client, instance: &Instance) -> Outcome {
    let mut rows = Vec::new();
    for name in instance.group(client, "").groups().await? {
        let info = instance.group(client, &name).info().await?;
        let GroupSettings { resources, maintenance, frozen, .. } = info;
        rows.push(json!({
            "group": name,
            "resources": resources,
            "maintenance": maintenance,
            "frozen": frozen,
        }));
    }
    show_rows(output, rows)
}

pub(super) async fn members(globals: &Globals, args: Members) -> Outcome {
    let client = connect::reader(globals).await?;
    let state = args.target.group(&client).read_for_planning().await?;
    show_rows(globals.output(), partitions::members(&state))
}

pub(super) async fn route(globals: &Globals, args: Route) -> Outcome {
    let Route { target, key, partition } = args;
    let client = connect::reader(globals).await?;
    let state = target.group(&client).read_for_planning().await?;

    let resource = target.resource(&resources(&state))?;
    let count = state.resource(&resource).map_or(0, |stored| stored.settings.partitions);
    let partition = match (partition, key) {
        (Some(partition), _) => partition,
        (None, key) => planner::layout::partition_of(key.unwrap_or_default().as_bytes(), count),
    };
    check_partition(&resource, partition, count)?;

    let Some(owner) = state.owner_of(&resource, partition) else {
        let next =
            format!("`quorate part why {}/{resource} {partition}` says why", target.name.group);
        return Err(not_found(format!("partition {partition} of {resource} has no owner; {next}")));
    };

    let meta = owner.member.meta.as_ref().map(|meta| meta.to_value());
    let row = json!({
        "resource": resource,
        "partition": partition,
        "owner": owner.member.id,
        "epoch": id(owner.epoch.0),
        "meta": meta,
    });
    globals.output().show(&row)
}

/// Checks that a partition exists.
///
/// Errors: NotFound, with the valid range.
pub(super) fn check_partition(resource: &str, partition: u32, count: u32) -> Outcome {
    if partition < count {
        return Ok(());
    }
    let range = format!("there are {count}, from 0 to {}", count.saturating_sub(1));
    Err(not_found(format!("{resource} has no partition {partition}: {range}")))
}

pub(super) async fn describe(globals: &Globals, args: Describe) -> Outcome {
    let target = args.target;
    let output = globals.output();
    let client = connect::reader(globals).await?;
    let assignment = target.group(&client);
    let state = assignment.read_for_planning().await?;
    let info = assignment.info().await?;
    let has_external = state.snapshot.resources.iter().any(|stored| stored.settings.external);

    let mut group = json!({
        "group": target.name.group,
        "maintenance": info.maintenance,
        "frozen": info.frozen,
        "handover_ms": info.handover_ms,
        "moves_max": info.moves_max,
        "lost_max": info.lost_max,
        "planning": info.planning,
        "no_plan": plan_failure(globals, &target).await,
        "confirm_ms": info.confirm_ms.filter(|ms| *ms > 0),
        "overdue_releases": info.overdue_releases.filter(|count| *count > 0),
        "step_in_ms": info.step_in_ms.filter(|_| has_external),
        "planner": info.planner,
        "planner_due": info.planner_due,
        "planner_due_ms": info.planner_due_ms,
        "planner_failure": info.planner_failure,
    });

    let resources = resource_rows(&assignment, &target, &state).await?;
    let members = partitions::members(&state);
    let problems = problems(&state);
    let plans: Vec<Value> = info.plans.iter().map(|plan| plan_row(output, plan)).collect();

    if output.is_json() {
        let mut all = group;
        for (name, rows) in [
            ("resources", resources),
            ("members", members),
            ("problems", problems),
            ("plans", plans),
        ] {
            all[name] = rows.into();
        }
        return output.show(&all);
    }

    if let Some(fields) = group.as_object_mut() {
        let is_always_shown = |name: &str| {
            ["maintenance", "planning"].contains(&name) || (has_external && name == "planner")
        };
        fields.retain(|name, value| !value.is_null() || is_always_shown(name));
    }
    output.show(&group)?;
    for (title, rows) in [
        ("Resources", resources),
        ("Members", members),
        ("Rules that cannot be kept", problems),
        ("Latest plans", plans),
    ] {
        if !rows.is_empty() {
            output.line(&format!("\n{title}:"))?;
            show_rows(output, rows)?;
        }
    }
    Ok(())
}

/// Returns why the cluster's leader can't make a plan for the group, if its status says so.
pub(super) async fn plan_failure(globals: &Globals, target: &Target) -> Option<String> {
    // The rest of the answer is useful without the status, so errors are ignored.
    let status =
        admin::connect(globals).await.ok()?.status(v1::StatusRequest {}).await.ok()?.into_inner();
    let beginning = no_plan_warning(target.instance.name(), &target.name.group);
    status.warnings.iter().find_map(|warning| warning.strip_prefix(&beginning)).map(str::to_owned)
}

async fn resource_rows(
    assignment: &Assignment,
    target: &Target,
    state: &TableState,
) -> Outcome<Vec<Value>> {
    let mut rows = Vec::new();
    for name in chosen(target, state)? {
        let info: ResourceInfo = assignment.resource(&name).await?;
        let Some(stored) = state.resource(&name) else { continue };
        let Counts { partitions, owned, moving } = Counts::of(stored);

        rows.push(json!({
            "resource": name,
            "partitions": info.partitions,
            "unowned": partitions - owned,
            "moving": moving,
            "replicas": info.replicas,
            "strategy": info.strategy,
            "spread": info.spread,
            "spread_soft": info.spread_soft.then_some(true),
            "frozen": info.frozen,
            "tags": info.tags,
            "near": info.near,
            "member_max": (info.member_max > 0).then_some(info.member_max),
            "tolerance": info.tolerance,
            "apart": info.apart,
            "together": info.together,
            "pins": (!info.pins.is_empty()).then_some(&info.pins),
            "states": states(&info),
            "config": info.config.as_ref().map(|config| config.to_value()),
        }));
    }
    Ok(rows)
}

/// Returns the states with their numbers of replicas. Those that the user has set appear as they
/// were set. The default has room for the most replicas, and appears with the real number.
fn states(info: &ResourceInfo) -> Vec<String> {
    let mut states: Vec<String> =
        info.states.iter().map(|(name, count)| format!("{name}={count}")).collect();

    if states == ["leader=1", "follower=7"] {
        let followers = info.replicas.saturating_sub(1);
        states.pop();
        states.extend((followers > 0).then(|| format!("follower={followers}")));
    }
    states
}

/// Returns the rules that no plan can meet now.
fn problems(state: &TableState) -> Vec<Value> {
    let plan = planner::plan(&state.snapshot.problem());
    plan.violations.iter().map(|violation| partitions::violation(state, violation)).collect()
}

fn plan_row(output: Output, plan: &PlanRecord) -> Value {
    json!({
        "cause": plan.cause,
        "applied": plan.applied,
        "outdated": plan.outdated,
        "refused": (!plan.refused.is_empty()).then_some(&plan.refused),
        "zxid": id(plan.zxid),
        // This is the replicated time, which begins with the cluster, so tables omit it.
        "at_ms": output.is_json().then_some(plan.at_ms),
    })
}
