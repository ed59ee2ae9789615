//! [`plan`]: the order in which a plan is made.
//!
//! The steps run until a round changes nothing. So the last round equals the first round of the
//! next plan, and planning again after a plan was carried out proposes nothing.
//!
//! Not here: the steps, which are in the other modules.

use crate::cost;
use crate::counts::Aim;
use crate::delegated;
use crate::effort::{Bounds, Effort};
use crate::filling::Filling;
use crate::heaps::Heaps;
use crate::leaders::Leaders;
use crate::order::Sequence;
use crate::search::Search;
use crate::state::{NONE, Slot, State};
use crate::violations::Available;
use crate::{Plan, Problem, Rule, Standing, Strategy, Violation};

/// Maximum number of rounds. Two or three are usual.
const ROUNDS: usize = 16;

/// Maximum number of empty places that a plan fills outside its resources.
const OTHER_PLACES_MAX: usize = 500;

/// The state that all steps share.
pub(crate) struct Planner<'a> {
    pub(crate) state: State<'a>,
    pub(crate) heaps: Heaps,
    pub(crate) search: Search,
    /// The places that a step works on.
    pub(crate) slots: Vec<Slot>,
    pub(crate) filling: Filling,
    pub(crate) aim: Aim,
    /// The members of each zone that should give first and get first.
    pub(crate) extremes: Vec<(u16, u16)>,
    /// The number of replicas of all available members, and the sum of their shares.
    pub(crate) sums: (u64, u64),
    /// Members in the order in which a step examines them.
    pub(crate) order: Vec<u16>,
    /// Rules that couldn't be kept in this round, each with the last partition that was counted.
    pub(crate) violations: Vec<(Violation, usize)>,
    /// Members and zones that the current resource can use. They are counted when they are needed.
    pub(crate) available: Option<Available>,
    pub(crate) leaders: Leaders,
    /// The weight per share, by member.
    pub(crate) ratios: Vec<u64>,
    /// Members whose weight can't become more even by moving the current resource.
    pub(crate) settled_members: Vec<bool>,
    /// The assignment that range or round robin intends.
    pub(crate) sequence: Sequence,
}

/// Plans which members should have which partitions.
///
/// Nothing is proposed if the assignment is as good as possible or within the tolerance. The
/// function never panics, whatever the problem contains: unknown members count as lost, and invalid
/// values are ignored or reported.
pub fn plan(problem: &Problem) -> Plan {
    plan_within(problem, &Bounds { resources: 0..problem.resources.len(), must_stop: &|| false })
}

/// Does the same as [`plan`] for some of the resources, and ends early if the caller says so.
pub fn plan_within(problem: &Problem, bounds: &Bounds) -> Plan {
    if problem.resources.iter().any(|resource| resource.external || resource.together.is_some()) {
        delegated::plan(problem, bounds)
    } else {
        plan_directly(problem, bounds)
    }
}

/// Plans resources without regard to `external` and `together`.
pub(crate) fn plan_directly(problem: &Problem, bounds: &Bounds) -> Plan {
    let mut planner = Planner::new(problem);
    planner.state.planned =
        bounds.resources.start..bounds.resources.end.min(problem.resources.len());
    planner.state.effort = Effort::new(bounds.must_stop);

    // This is the largest vector. If it grew, the allocator of recipes would keep each of its
    // sizes.
    let places = planner.state.planned.clone().map(|resource| planner.state.places(resource).len());
    planner.slots.reserve_exact(places.max().unwrap_or(0));

    let mut last = planner.state.owners.clone();
    let mut settled = false;
    for round in 0..ROUNDS {
        planner.round(round == 0);
        if planner.state.effort.is_stopped() {
            break;
        }
        if planner.state.owners == last {
            settled = true;
            break;
        }
        last.copy_from_slice(&planner.state.owners);
    }
    planner.finish(settled)
}

impl<'a> Planner<'a> {
    pub(crate) fn new(problem: &'a Problem) -> Planner<'a> {
        let state = State::new(problem);
        let members = state.members.len();
        let leaders = Leaders::new(members, state.pins.len());

        Planner {
            state,
            heaps: Heaps::default(),
            search: Search::new(members),
            slots: Vec::new(),
            filling: Filling::default(),
            aim: Aim::Group,
            extremes: Vec::new(),
            sums: (0, 0),
            order: Vec::with_capacity(members),
            violations: Vec::new(),
            available: None,
            leaders,
            ratios: Vec::new(),
            settled_members: vec![false; members],
            sequence: Sequence::default(),
        }
    }

    /// Runs all steps once: recovery, drains, rules, balance. The most important ones come first,
    /// because the limit on moves can end any of them.
    fn round(&mut self, first: bool) {
        self.violations.clear();
        self.state.more = false;
        self.count_earlier_sequences();
        self.state.divide();

        self.for_each_resource(Planner::recover);
        if first {
            self.recover_others();
        }
        if self.state.members.iter().any(|member| member.standing == Standing::Drained) {
            self.for_each_resource(Planner::drain);
        }
        if !self.state.problem.frozen {
            self.for_each_resource(|planner, resource| {
                planner.keep_pins(resource);
                planner.keep_rules(resource);
            });
            self.for_each_resource(|planner, resource| {
                match planner.state.given(resource).strategy {
                    Strategy::Range | Strategy::RoundRobin => planner.assign_in_order(resource),
                    Strategy::Sticky => planner.balance_by_count(resource, Aim::Resource),
                    Strategy::Weighted => planner.balance_by_weight(resource),
                }
            });
            // Each resource is balanced first. Otherwise a new member would get too much from the
            // first resources.
            self.balance_group();
        }
        self.choose_leaders(first);
    }

    /// Fills a few empty places of resources that aren't planned, so that the replicas of a lost
    /// member needn't wait until other resources are balanced.
    fn recover_others(&mut self) {
        let planned = self.state.planned.clone();
        let mut places = OTHER_PLACES_MAX;

        for resource in (0..self.state.parts.len()).filter(|resource| !planned.contains(resource)) {
            let empty =
                self.state.owners_of(resource).iter().filter(|owner| **owner == NONE).count();
            // Members are divided only among the resources that are planned.
            let is_apart = self.state.apart.from(resource).next().is_some();
            if (1..=places).contains(&empty) && !is_apart && self.state.may_pass_over(resource) {
                places -= empty;
                self.recover(resource);
            }
        }
    }

    /// Runs a step for each resource that is planned, until the planner must stop.
    fn for_each_resource(&mut self, step: impl Fn(&mut Self, usize)) {
        for resource in self.state.planned.clone() {
            if !self.state.may_pass_over(resource) {
                return;
            }
            step(self, resource);
        }
    }

    /// Records that a rule isn't kept for a partition.
    pub(crate) fn report(&mut self, slot: Slot, rule: Rule, wanted: u64, available: u64) {
        let resource = self.state.given(slot.resource).id;
        let known = self
            .violations
            .iter_mut()
            .rev()
            .find(|(known, _)| known.resource == resource && known.rule == rule);
        match known {
            Some((known, last)) => {
                known.partitions += u32::from(*last != slot.partition);
                *last = slot.partition;
            }
            None => {
                let violation = Violation { resource, rule, partitions: 1, wanted, available };
                self.violations.push((violation, slot.partition));
            }
        }
    }

    fn finish(mut self, settled: bool) -> Plan {
        let state = &self.state;
        let before = cost::measure(state, &state.before);
        let mut plan = Plan {
            before,
            after: if state.owners == state.before {
                before
            } else {
                cost::measure(state, &state.owners)
            },
            more: state.more || !settled || self.search.has_given_up(),
            ..Plan::default()
        };

        state.add_changes(&mut plan);
        // If no replica is moving, planning again would find the same.
        plan.more &= !plan.changes.is_empty() || state.problem.moving > 0;

        self.violations.sort_by_key(|(violation, _)| (violation.resource, violation.rule));
        plan.violations = self.violations.into_iter().map(|(violation, _)| violation).collect();
        plan
    }
}
