//! [`Plan`]: what changes, why, and what it costs.
//!
//! Not here: how a plan is found.

use crate::{Owners, Rule};

/// The result of planning. Partitions that it doesn't name stay as they are.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Plan {
    /// The changes, in the order of resources and partitions.
    pub changes: Vec<Change>,
    /// The quality of the current assignment.
    pub before: Cost,
    /// The quality after all changes.
    pub after: Cost,
    /// Rules that no plan can keep, in order and each once per resource. New replicas never break a
    /// rule: their places stay empty instead. An existing replica that breaks a rule stays if no
    /// other member can have it.
    pub violations: Vec<Violation>,
    /// Whether something was left out, because too many replicas are moving or the search took too
    /// long. Plan again when some moves are complete.
    pub more: bool,
}

/// One partition that changes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Change {
    /// The resource's id.
    pub resource: u16,
    /// The partition, from 0.
    pub partition: u32,
    /// The members that should have it, the leader first. There are as many places as the resource
    /// has replicas.
    pub owners: Owners,
    /// The most urgent reason.
    pub reason: Reason,
}

/// Why a partition changes, the most urgent first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Reason {
    /// A place is empty, or its member is lost.
    Unassigned,
    /// A member is drained.
    Drained,
    /// A rule is broken.
    Rule(Rule),
    /// Other members have less.
    Balance,
    /// Other members lead less.
    Leaders,
}

/// How good an assignment is.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Cost {
    /// Places without an available member.
    pub unassigned: u32,
    /// Replicas that have to move for it. This is 0 for the current assignment.
    pub moves: u32,
    /// Leaders that change without a move of a replica.
    pub leader_moves: u32,
    /// The load of the most loaded member in hundredths of its fair share. 100 means even.
    pub imbalance: u32,
    /// The same for leaderships.
    pub leader_imbalance: u32,
}

/// A rule that can't be kept, with numbers that show why.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation {
    /// The resource's id.
    pub resource: u16,
    /// The rule.
    pub rule: Rule,
    /// Number of affected partitions.
    pub partitions: u32,
    /// What would be necessary: replicas, or units of a dimension.
    pub wanted: u64,
    /// What is available: members, zones, or units of a dimension.
    pub available: u64,
}
