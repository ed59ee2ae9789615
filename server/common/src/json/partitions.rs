//! The JSON forms of groups that share partitions: members, partitions, and why a partition is
//! where it is.
//!
//! `quorate part` and the HTTP API return the same. Not here: how partitions are assigned
//! (`core/planner`).

use std::collections::BTreeMap;

use quorate_client::recipes::assignment::{
    Member, TableState,
    planner::{
        self, NOBODY, Obstacle, Rule, Violation, Why,
        layout::{Entry, Maintenance, Stored},
    },
};
use serde_json::{Value, json};

use super::id;

/// Returns how the warning about a group without a plan begins in the cluster's status. The reason
/// follows.
pub fn no_plan_warning(instance: &str, group: &str) -> String {
    format!("the group `{group}` of the recipe `{instance}` has no plan: ")
}

/// Returns a partition with its members.
pub fn partition(state: &TableState, resource: &str, partition: u32, entry: &Entry) -> Value {
    json!({
        "resource": resource,
        "partition": partition,
        "leader": entry.leader().map(|leader| state.id_of(leader)),
        "members": ids(state, entry.holders()),
        "moves_to": (!entry.is_settled())
            .then(|| ids(state, entry.targets()))
            .filter(|ids| !ids.is_empty()),
        "epoch": (entry.epoch > 0).then(|| id(entry.epoch)),
    })
}

/// Returns a row for each member, with its partitions.
pub fn members(state: &TableState) -> Vec<Value> {
    let mut leads = BTreeMap::<u16, u32>::new();
    let mut replicas = BTreeMap::<u16, u32>::new();
    for entry in state.snapshot.resources.iter().flat_map(Stored::partitions) {
        entry.leader().into_iter().for_each(|leader| *leads.entry(leader).or_default() += 1);
        entry.holders().iter().for_each(|holder| *replicas.entry(*holder).or_default() += 1);
    }

    let row = |member: &Member| {
        let condition = match (member.present, member.drained) {
            (true, false) => "present",
            (false, false) => "away",
            (true, true) => "drained",
            (false, true) => "drained, away",
        };
        json!({
            "id": member.id,
            "state": condition,
            "leads": leads.get(&member.number).unwrap_or(&0),
            "replicas": replicas.get(&member.number).unwrap_or(&0),
            "unconfirmed": (member.unconfirmed > 0).then_some(member.unconfirmed),
            "capacity": member.capacity.unwrap_or(1),
            "max": member.max,
            "region": member.region,
            "zone": member.zone,
            "rack": member.rack,
            "tags": member.tags,
            "limits": (!member.limits.is_empty()).then_some(&member.limits),
            "meta": member.meta.as_ref().map(|meta| meta.to_value()),
        })
    };

    state.members.values().map(row).collect()
}

/// Number of partitions in each condition.
#[derive(Clone, Copy, Debug, Default)]
pub struct Counts {
    /// All partitions.
    pub partitions: usize,
    /// Those with an owner.
    pub owned: usize,
    /// Those with an owner that are moving to other members.
    pub moving: usize,
}

impl Counts {
    /// Counts the partitions of a resource.
    pub fn of(stored: &Stored) -> Self {
        let mut counts = Self::default();
        for entry in stored.partitions() {
            counts.partitions += 1;
            counts.owned += usize::from(entry.leader().is_some());
            counts.moving += usize::from(entry.leader().is_some() && !entry.is_settled());
        }
        counts
    }
}

/// Returns the row for a rule that can't be met, with its numbers.
pub fn violation(state: &TableState, violation: &Violation) -> Value {
    let Violation { resource, rule, partitions, wanted, available } = violation;
    json!({
        "resource": state.name_of(*resource),
        "rule": rule.name(),
        "partitions": partitions,
        "wanted": wanted,
        "available": available,
        "about": match rule {
            Rule::Members => "each partition wants so many members; available are those that take \
                part",
            Rule::Capacity => "a replica takes so much; available is the most that a member has \
                left",
            Rule::Max => "replicas in all; available is what members take by their limits",
            Rule::Spread => "each partition wants so many zones; available are zones with members \
                that take part",
            Rule::Tags => "each partition wants so many members; available are those with the tags",
            Rule::Apart => "each partition wants so many members; available are those without the \
                other resource",
            Rule::Together => "the other resource must exist, have the same replicas and at least \
                as many partitions, and not be together with a third",
            Rule::Pin => "the member that leads by its pin cannot take the partition",
        },
    })
}

fn ids(state: &TableState, numbers: &[u16]) -> Vec<String> {
    numbers.iter().filter(|number| **number != NOBODY).map(|number| state.id_of(*number)).collect()
}

/// Describes the current condition of a partition. `is_assignable`: whether a plan would give it to
/// a member.
fn condition(state: &TableState, entry: &Entry, is_assignable: impl FnOnce() -> bool) -> String {
    let names = |numbers: Vec<u16>| {
        numbers.iter().map(|number| state.id_of(*number)).collect::<Vec<_>>().join(", ")
    };

    let Some(leader) = entry.leader() else {
        return match entry.holders().first().filter(|first| **first != NOBODY) {
            Some(away) => format!(
                "no owner: it waits for {}, which is away within its grace",
                state.id_of(*away)
            ),
            None if entry.targets().iter().any(|target| *target != NOBODY) => {
                "no owner yet: it is being assigned".into()
            }
            None if is_assignable() => "no owner yet: it waits for a plan".into(),
            None => "no owner: no member can have it".into(),
        };
    };

    let joining: Vec<u16> = entry.joining().collect();
    if entry.is_revoked() {
        format!("{} is asked to release it", state.id_of(leader))
    } else if !joining.is_empty() {
        format!("{} gets ready to follow", names(joining))
    } else if entry.is_settled() {
        "settled".into()
    } else {
        "it is moving".into()
    }
}

/// Describes why a member has a replica.
fn reason(why: Why) -> &'static str {
    match why {
        Why::Empty => "no member has this place; the members below say why",
        Why::Lost => "the member is lost; the next plan gives the place to another one",
        Why::Pinned => "the partition is pinned to it",
        Why::Away => "it is away and expected back",
        Why::Drained => "it is drained, and its replica has not moved yet",
        Why::Near => "no other member of the partition has the tags of `near`",
        Why::Alone => "no other member of the partition is there",
        Why::Balance => "replicas and leaderships are even like this",
    }
}

/// Describes why a member doesn't get a replica.
fn obstacle(state: &TableState, obstacle: Obstacle) -> String {
    match obstacle {
        Obstacle::None => "the partitions would not be more balanced".into(),
        Obstacle::Away => "it is away".into(),
        Obstacle::Drained => "it is drained".into(),
        Obstacle::Share => "its capacity is 0".into(),
        Obstacle::Tags { missing } => {
            let tags = state
                .snapshot
                .group
                .tags
                .iter()
                .enumerate()
                .filter(|(bit, _)| missing >> bit & 1 == 1);
            format!(
                "it has no tag {}",
                tags.map(|(_, tag)| tag.as_str()).collect::<Vec<_>>().join(", ")
            )
        }
        Obstacle::Apart { resource } => {
            format!("it is for {}, which must be apart", state.name_of(resource))
        }
        Obstacle::Pin { member } => format!("the partition is pinned to {}", state.id_of(member)),
        Obstacle::Spread { member } => format!("it is in one zone with {}", state.id_of(member)),
        Obstacle::Max { replicas, max } => {
            format!("it has {replicas} replicas, its limit is {max}")
        }
        Obstacle::MemberMax { replicas, max } => {
            format!("it has {replicas} replicas of this resource, the limit for a member is {max}")
        }
        Obstacle::Capacity { dimension, wanted, available } => {
            let name =
                state.snapshot.group.dimensions.get(dimension).map_or("load", String::as_str);
            format!("a replica takes {wanted} of `{name}`, and it has {available} left")
        }
    }
}

/// Describes what has chosen the members of a partition, unless that was the balance.
fn chooser(state: &TableState, stored: &Stored, entry: &Entry) -> Option<String> {
    if let Some(anchor) = stored.together.filter(|anchor| *anchor != u16::MAX) {
        return Some(format!("the rule `together` with {}", state.name_of(anchor)));
    }
    match state.plan_name(entry.origin).filter(|name| !name.is_empty()) {
        Some(name) => Some(format!("the plan `{name}`")),
        None if entry.origin != 0 => Some("the plan of a client".into()),
        None if stored.settings.external && entry.epoch > 0 => Some("the built-in planner".into()),
        None => None,
    }
}

/// Returns why a partition is where it is, and why it is not somewhere else; `None` if there is no
/// such partition.
pub fn explanation(state: &TableState, resource: &str, partition: u32) -> Option<Value> {
    let stored =
        state.resource(resource).filter(|stored| partition < stored.settings.partitions)?;
    let entry = stored.entry(partition);
    let explanation = planner::explain(&state.snapshot.problem(), stored.id, partition)?;

    let is_assignable =
        || explanation.others.iter().any(|other| matches!(other.obstacle, Obstacle::None));
    let chooser = chooser(state, stored, &entry);
    let because = |why: Why| match (&chooser, why) {
        (Some(chooser), Why::Balance | Why::Near | Why::Alone) => {
            format!("{chooser} has chosen it")
        }
        _ => reason(why).to_owned(),
    };
    let not_because = |hindrance: Obstacle| match (&chooser, hindrance) {
        (Some(chooser), Obstacle::None) => format!("{chooser} has not chosen it"),
        _ => obstacle(state, hindrance),
    };

    let place = |place: usize| stored.settings.state(place);
    let owners = explanation.owners.iter().enumerate().map(|(at, owner)| {
        let member = (owner.member != NOBODY).then(|| state.id_of(owner.member));
        json!({
            "state": place(at), "member": member, "because": because(owner.why),
            "replicas": owner.replicas, "leads": owner.leads,
        })
    });
    let others = explanation.others.iter().map(|other| {
        json!({
            "other_member": state.id_of(other.member),
            "not_because": not_because(other.obstacle),
            "replicas": other.replicas, "leads": other.leads,
        })
    });

    let group = &state.snapshot.group;
    let held_back = match group.maintenance {
        Maintenance::Off if group.frozen => {
            Some("the group is frozen: nothing moves for the sake of balance")
        }
        Maintenance::Off if stored.settings.frozen => {
            Some("the resource is frozen: nothing moves for the sake of balance")
        }
        Maintenance::Off => None,
        _ => Some("the group is in maintenance: only partitions without an owner are assigned"),
    };

    Some(json!({
        "resource": resource,
        "partition": partition,
        "leader": entry.leader().map(|leader| state.id_of(leader)),
        "epoch": id(entry.epoch),
        "condition": condition(state, &entry, is_assignable),
        "held_back": held_back,
        "plan": state.plan_name(entry.origin),
        "members": owners.collect::<Vec<_>>(),
        "others": others.collect::<Vec<_>>(),
    }))
}
