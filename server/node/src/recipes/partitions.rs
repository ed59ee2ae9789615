//! [`groups`]: counts members and partitions of the assignment recipe's groups, for metrics and for
//! the leader, which measures how long a group takes to settle.
//!
//! The counts are the same whether or not the cluster requires grants. Not here: who owns which
//! partition; clients read that from the znodes.

use quorate_planner::layout::{
    Entry, Group, PAGE_PARTITIONS, Presence, Proposal, SEAT_BYTES, Settings, entry_bytes, lag,
    presence,
};
use quorate_tree::{View, recipe::InstanceInfo};

use super::{instances_of, plan_failures::GroupKey, planning::GroupLayout};

/// Maximum number of groups that are counted, in the order of their names: each is a label of
/// several metrics.
const GROUPS_MAX: usize = 100;

/// The counts of one group.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GroupCount {
    /// Name of the recipe's instance.
    pub instance: String,
    /// Name of the group.
    pub group: String,
    /// Number of members with a session.
    pub members: u64,
    /// Number of members without a session that are expected back.
    pub members_away: u64,
    /// Number of partitions of all resources.
    pub partitions: u64,
    /// Number of partitions without an owner.
    pub unowned: u64,
    /// Number of partitions that are still moving to the members of the plan.
    pub moving: u64,
    /// Sum of the distances from the committed offsets to the reported ends.
    pub lag: u64,
    /// Whether this node leads, and its last plan for the group has failed.
    pub is_plan_failing: bool,
}

/// The znodes and proposals of the assignment recipe.
pub(super) struct AssignmentLayout;

impl GroupLayout for AssignmentLayout {
    fn has_unowned(&self, view: &View, (instance, name): &GroupKey) -> bool {
        group(view, instance, name).is_some_and(|group| group.unowned > 0)
    }

    fn is_moving(&self, view: &View, (instance, name): &GroupKey) -> bool {
        group(view, instance, name).is_some_and(|group| group.moving > 0)
    }

    fn moves(&self, proposal: &[u8]) -> u64 {
        // Proposals of other recipes don't decode, and are not counted.
        Proposal::decode(proposal).map_or(0, |proposal| proposal.changes.len() as u64)
    }
}

/// Returns the instances that have the assignment's layout.
fn assignments(view: &View) -> impl Iterator<Item = InstanceInfo> {
    instances_of(view, "assignment")
}

/// Counts the first groups of all instances that have the assignment's layout.
pub fn groups(view: &View) -> Vec<GroupCount> {
    let mut counts = Vec::new();
    for instance in assignments(view) {
        let names = view.peek_names(&format!("{}/g", instance.facts.root));
        let room = GROUPS_MAX - counts.len();
        counts.extend(names.filter_map(|name| count(view, &instance, name)).take(room));
    }
    counts
}

/// Does the same as [`groups`], and marks or adds the groups (instance, name) whose plans fail.
pub fn groups_with_failing(view: &View, failing: &[(String, String)]) -> Vec<GroupCount> {
    let mut counts = groups(view);
    for (instance, name) in failing.iter().take(GROUPS_MAX) {
        if let Some(known) =
            counts.iter_mut().find(|known| known.instance == *instance && known.group == *name)
        {
            known.is_plan_failing = true;
        } else {
            let counted = group(view, instance, name).unwrap_or_default();
            counts.push(GroupCount {
                instance: instance.clone(),
                group: name.clone(),
                is_plan_failing: true,
                ..counted
            });
        }
    }
    counts
}

/// Counts one group; `None` if there is none, or if the instance has another layout.
pub fn group(view: &View, instance: &str, name: &str) -> Option<GroupCount> {
    count(view, &assignments(view).find(|known| known.name == instance)?, name)
}

fn count(view: &View, instance: &InstanceInfo, name: &str) -> Option<GroupCount> {
    let path = format!("{}/g/{name}", instance.facts.root);
    let resources = Group::decode(view.peek_data(&path)?).ok()?.resources;
    let mut count =
        GroupCount { instance: instance.name.clone(), group: name.into(), ..GroupCount::default() };

    let roster = view.peek_data(&format!("{path}/roster")).unwrap_or_default();
    for number in 1..roster.len() / SEAT_BYTES {
        match presence(roster, number as u16) {
            Presence::Present => count.members += 1,
            Presence::Away => count.members_away += 1,
            Presence::Gone => {}
        }
    }

    for resource in resources.iter().filter(|name| !name.is_empty()) {
        let path = format!("{path}/r/{resource}");
        let settings = Settings::decode(view.peek_data(&path)?).ok()?;
        let mut owned = 0;
        let mut settled = 0;
        for page in 0..settings.partitions.div_ceil(PAGE_PARTITIONS) {
            let data = view.peek_data(&format!("{path}/p/{page:04}")).unwrap_or_default();
            for raw in data.chunks_exact(entry_bytes(settings.replicas)) {
                let entry = Entry::read(raw, settings.replicas);
                owned += u64::from(entry.leader().is_some());
                settled += u64::from(entry.is_settled());
            }

            let offsets = view.peek_data(&format!("{path}/o/{page:04}")).unwrap_or_default();
            count.lag = count.lag.saturating_add(lag(offsets));
        }

        let partitions = u64::from(settings.partitions);
        count.partitions += partitions;
        count.unowned += partitions.saturating_sub(owned);
        count.moving += partitions.saturating_sub(settled);
    }
    Some(count)
}
