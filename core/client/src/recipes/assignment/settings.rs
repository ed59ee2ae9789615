//! Settings and reports of groups and resources, as the recipe takes and returns them.
//!
//! Not here: how the recipe uses them (docs/recipes/assignment.md).

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::super::{Args, Payload};

/// Settings of a resource. Those that are `None` stay as they are, or as the recipe has them by
/// default.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub struct ResourceSettings {
    /// How many partitions; they can only become more.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub partitions: Option<u32>,
    /// Number of members for each partition; 1 by default.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub replicas: Option<u8>,
    /// `range`, `round-robin`, `sticky`, `weighted` or `external`; `sticky` by default.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub strategy: Option<String>,
    /// Replicas of a partition are in different zones of this level: `region`, `zone`, `rack` or
    /// `none`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub spread: Option<String>,
    /// Whether replicas rather share a zone than stay unassigned.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub spread_soft: Option<bool>,
    /// Tags that members must have.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tags: Option<Vec<String>>,
    /// Tags of members that lead, if there is a choice.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub near: Option<Vec<String>>,
    /// Maximum number of replicas of one member; 0 for no limit.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub member_max: Option<u32>,
    /// How much imbalance is accepted before partitions move, in hundredths; 0 by default.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tolerance: Option<u32>,
    /// Resources that must not share members with this one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub apart: Option<Vec<String>>,
    /// The resource whose partitions have the same members as those of this one; empty for none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub together: Option<String>,
    /// Names of the replicas' states with their counts; the first has one member, which is the
    /// partition's owner.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub states: Option<Vec<(String, u8)>>,
    /// Data of the application.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub config: Option<Payload>,
}

/// Settings of a group, and what it reports. Those that are `None` stay as they are.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub struct GroupSettings {
    /// How long a leader may take to release a partition, in ms; 30 s by default.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub handover_ms: Option<u64>,
    /// Maximum number of replicas that move at the same time; 0 for no limit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub moves_max: Option<u32>,
    /// Number of members that may be lost before maintenance begins automatically; 0 for never.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lost_max: Option<u32>,
    /// How long partitions without an owner wait for an external planner, in ms; 10 s by default.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub step_in_ms: Option<u64>,
    /// How long a member may leave an order unconfirmed before it is expelled, in ms: at least 1 s,
    /// or 0 for no limit, which is the default.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub confirm_ms: Option<u64>,
    /// Reported only: names of the resources.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub resources: Vec<String>,
    /// Reported only: `manual` or `automatic`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub maintenance: Option<String>,
    /// Reported only: whether rebalancing is stopped.
    #[serde(default)]
    pub frozen: bool,
    /// Reported only: why a plan is due.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub planning: Option<String>,
    /// Reported only: the latest plans, the newest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub plans: Vec<PlanRecord>,
    /// Reported only: the name of the elected planner.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub planner: Option<String>,
    /// Reported only: why a plan of the external planner is due.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub planner_due: Option<String>,
    /// Reported only: for how long it has been due, in ms.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub planner_due_ms: Option<u64>,
    /// Reported only: why the last plan of the external planner has failed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub planner_failure: Option<String>,
    /// Reported only: number of releases that were ever not confirmed within `handover_ms`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub overdue_releases: Option<u64>,
}

/// The result of a plan.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub struct PlanRecord {
    /// Why it was made.
    #[serde(default)]
    pub cause: String,
    /// Partitions that got other members.
    #[serde(default)]
    pub applied: u64,
    /// Partitions that had moved since.
    #[serde(default)]
    pub outdated: u64,
    /// Partitions whose change would have broken a rule, by rule.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub refused: BTreeMap<String, u64>,
    /// The entry that carried it out.
    #[serde(default)]
    pub zxid: u64,
    /// When it was carried out, in ms of the cluster's time.
    #[serde(default)]
    pub at_ms: u64,
}

/// The settings of a resource.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub struct ResourceInfo {
    /// Its number in the group.
    pub id: u16,
    /// Number of partitions.
    pub partitions: u32,
    /// Number of members for each partition.
    pub replicas: u8,
    /// How members are chosen.
    pub strategy: String,
    /// The level of zones over which replicas are spread.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub spread: Option<String>,
    /// Whether replicas rather share a zone than stay unassigned.
    #[serde(default)]
    pub spread_soft: bool,
    /// Whether rebalancing is stopped.
    #[serde(default)]
    pub frozen: bool,
    /// Tags that members must have.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub tags: Vec<String>,
    /// Tags of members that lead, if there is a choice.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub near: Vec<String>,
    /// Maximum number of replicas of one member; 0 for no limit.
    #[serde(default)]
    pub member_max: u32,
    /// How much imbalance is accepted, in hundredths.
    #[serde(default)]
    pub tolerance: u32,
    /// Resources that must not share members with this one.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub apart: Vec<String>,
    /// The resource whose partitions have the same members as those of this one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub together: Option<String>,
    /// Leaders that were set by hand, by partition.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub pins: BTreeMap<u32, String>,
    /// Names of the replicas' states with their counts.
    #[serde(default)]
    pub states: Vec<(String, u8)>,
    /// Data of the application.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub config: Option<Payload>,
}

/// How far a partition was processed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Offset {
    /// The partition.
    pub partition: u32,
    /// The last committed offset.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub offset: Option<u64>,
    /// The end offset, if it was stored.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub end: Option<u64>,
    /// How much is left to process.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lag: Option<u64>,
}

impl ResourceSettings {
    pub(super) fn add_to(&self, args: Args) -> Args {
        args.with("partitions", self.partitions)
            .with("replicas", self.replicas)
            .with("strategy", self.strategy.clone())
            .with("spread", self.spread.clone())
            .with("spread-soft", self.spread_soft)
            .with("tags", self.tags.clone())
            .with("near", self.near.clone())
            .with("member-max", self.member_max)
            .with("tolerance", self.tolerance)
            .with("apart", self.apart.clone())
            .with("together", self.together.clone())
            .with_json("states", &self.states)
            .with_json("config", &self.config)
    }
}

impl GroupSettings {
    pub(super) fn add_to(&self, args: Args) -> Args {
        args.with("handover-ms", self.handover_ms)
            .with("moves-max", self.moves_max)
            .with("lost-max", self.lost_max)
            .with("step-in-ms", self.step_in_ms)
            .with("confirm-ms", self.confirm_ms)
    }
}
