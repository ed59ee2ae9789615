//! [`Problem`] and [`Plan`]: what a planner of the user gets and returns, with names instead of
//! numbers.
//!
//! Not here: when the planner is called, and how its plan is proposed (`planning.rs`).

use std::collections::BTreeMap;

use quorate_planner::layout::Stored;
use serde::{Deserialize, Serialize};

use super::{Member, PartitionView, TableState};

/// What a planner needs to know.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct Problem {
    /// Changes with everything that a plan depends on.
    #[serde(serialize_with = "as_text")]
    pub inputs: u64,
    /// All members, also those that are away or drained.
    pub members: Vec<Member>,
    /// The resources to plan.
    pub resources: Vec<ResourceProblem>,
}

/// A resource as a planner sees it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct ResourceProblem {
    /// Its name.
    pub resource: String,
    /// Number of members for each partition.
    pub replicas: u8,
    /// All partitions, in order.
    pub partitions: Vec<PartitionView>,
    /// The weights that were set or reported, by dimension, from the first partition on.
    pub weights: BTreeMap<String, Vec<u32>>,
}

fn as_text<S: serde::Serializer>(number: &u64, to: S) -> Result<S::Ok, S::Error> {
    to.collect_str(number)
}

impl Problem {
    /// Creates a problem, for instance for a test of a planner.
    pub fn new(members: Vec<Member>, resources: Vec<ResourceProblem>) -> Self {
        Self { inputs: 0, members, resources }
    }

    /// Returns the problem with all resources of a group.
    pub fn of_group(state: &TableState) -> Self {
        Self::of_resources(state, |_| true)
    }

    pub(super) fn of_resources(state: &TableState, is_wanted: impl Fn(&Stored) -> bool) -> Self {
        let resources = state.snapshot.resources.iter().filter(|stored| is_wanted(stored));
        Self {
            inputs: state.snapshot.group.inputs,
            members: state.members.values().cloned().collect(),
            resources: resources.map(|stored| ResourceProblem::of(state, stored)).collect(),
        }
    }

    /// Returns the members that can get further partitions: they are present and not drained.
    pub fn available(&self) -> impl Iterator<Item = &Member> {
        self.members.iter().filter(|member| member.present && !member.drained)
    }
}

impl ResourceProblem {
    fn of(state: &TableState, stored: &Stored) -> Self {
        let partitions = (0..stored.settings.partitions).map(|at| state.view_of(stored, at));
        let weights = state.snapshot.group.dimensions.iter().zip(&stored.weights);
        let weights = weights.filter(|(_, weights)| !weights.is_empty());
        Self {
            resource: state.name_of(stored.id).to_owned(),
            replicas: stored.settings.replicas,
            partitions: partitions.collect(),
            weights: weights.map(|(name, weights)| (name.clone(), weights.clone())).collect(),
        }
    }
}

/// Which members should have which partitions. Partitions that it leaves out stay as they are.
///
/// As JSON it is a list of [`Placement`]s.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Plan(Vec<Placement>);

/// The members of one partition in a [`Plan`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Placement {
    /// The resource.
    pub resource: String,
    /// The partition.
    pub partition: u32,
    /// The ids of its members, the leader first.
    pub members: Vec<String>,
}

impl Plan {
    /// Assigns a partition to members, the leader first. The last call for a partition counts.
    pub fn assign(
        &mut self,
        resource: &str,
        partition: u32,
        members: impl IntoIterator<Item = impl Into<String>>,
    ) {
        let members = members.into_iter().map(Into::into).collect();
        self.0.push(Placement { resource: resource.into(), partition, members });
    }

    /// Returns the members by resource and partition.
    pub fn by_partition(&self) -> BTreeMap<(&str, u32), &[String]> {
        self.0.iter().map(|one| ((&*one.resource, one.partition), &*one.members)).collect()
    }
}

impl FromIterator<Placement> for Plan {
    fn from_iter<I: IntoIterator<Item = Placement>>(placements: I) -> Self {
        Self(placements.into_iter().collect())
    }
}
