//! Finds chains of moves: if no replica can go directly from one member to another, it may be
//! possible via others.
//!
//! This is a breadth-first search over members, so it finds a shortest chain. A step leads from a
//! member to one that may have one of its replicas. Members without a way to a goal are remembered,
//! and not examined again.
//!
//! Not here: what an improvement is. The caller decides which members are a goal.

use crate::planner::Planner;
use crate::state::{NONE, Slot, Soft, State};
use crate::{Reason, Standing};

/// Maximum number of comparisons of a replica with a member in one plan. Without a limit, it could
/// take seconds to find the last places in nearly full groups with capacities.
const WORK_MAX: usize = 5_000_000;

/// No place, or no step.
const NO_INDEX: usize = usize::MAX;

/// A member that the search has reached.
#[derive(Clone, Copy)]
struct Step {
    member: u16,
    /// The place of the replica that it would get, or [`NO_INDEX`].
    gets: usize,
    /// The previous step, or [`NO_INDEX`] at the start.
    before: usize,
}

/// A member from which a search has found no goal.
#[derive(Clone, Copy)]
struct Closed {
    soft: Soft,
    /// Whether this is true for replicas of all resources, and not only of the current one.
    always: bool,
}

impl Closed {
    /// Returns whether this is also true for a search that treats soft rules in this way.
    fn holds(self, soft: Soft) -> bool {
        self.soft == Soft::Ignore || self.soft == soft
    }
}

pub(crate) struct Search {
    queue: Vec<Step>,
    work: usize,
    seen: Vec<bool>,
    /// Members that can give away a replica of any resource in return. Others have enough of the
    /// resource of which they get one, and can only exchange it for another of its replicas.
    free: Vec<bool>,
    /// Members that haven't been reached yet, by zone. A replica examines only the zones where it
    /// may be.
    unseen: Vec<u16>,
    /// The resource that these zones belong to.
    resource: usize,
    /// Where the members of each zone begin, and how many are left.
    zones: Vec<(usize, usize)>,
    /// Zones with members that are left.
    left: Vec<u16>,
    /// Members that were reached and had no room for that replica, but may have room for others.
    revisit: Vec<u16>,
    moves: Vec<(usize, u16)>,
    roots: Vec<u16>,
    /// Members from which no search finds a goal.
    closed: Vec<Option<Closed>>,
    /// Members that are temporarily removed from their heaps.
    pub(crate) skipped: Vec<u16>,
}

impl Search {
    pub(crate) fn new(members: usize) -> Search {
        Search {
            queue: Vec::with_capacity(members),
            work: 0,
            seen: vec![false; members],
            free: vec![false; members],
            unseen: vec![0; members],
            resource: 0,
            zones: Vec::new(),
            left: Vec::new(),
            revisit: Vec::new(),
            moves: Vec::new(),
            roots: Vec::new(),
            closed: vec![None; members],
            skipped: Vec::new(),
        }
    }

    /// Resets the search. It finds only members for which `may_get` is true, and uses the zones of
    /// the resource.
    pub(crate) fn reset(&mut self, state: &State, resource: usize, may_get: impl Fn(u16) -> bool) {
        let zone = |member: u16| usize::from(state.zone(resource, member));
        self.resource = resource;
        self.queue.clear();
        self.revisit.clear();
        self.seen.fill(false);
        self.free.fill(false);
        self.zones.clear();
        self.zones.resize(state.zone_count(resource), (0, 0));

        let members = (0..state.members.len() as u16).filter(|member| may_get(*member));
        for member in members.clone() {
            self.zones[zone(member)].1 += 1;
        }

        let mut first = 0;
        for zone in &mut self.zones {
            (*zone, first) = ((first, 0), first + zone.1);
        }
        for member in members {
            let (first, count) = &mut self.zones[zone(member)];
            self.unseen[*first + *count] = member;
            *count += 1;
        }

        self.left.clear();
        self.left.extend(0..self.zones.len() as u16);
    }

    /// Starts at a member.
    pub(crate) fn begin(&mut self, member: u16) {
        self.seen[usize::from(member)] = true;
        self.queue.push(Step { member, gets: NO_INDEX, before: NO_INDEX });
    }

    /// Reaches a member, which would get a replica.
    fn reach(&mut self, state: &State, member: u16, gets: Slot, before: usize) {
        let at = usize::from(member);
        self.free[at] |= !state.is_at_resource_max(gets.resource, member);
        let is_done = (self.free[at] && state.is_at_max(member)) || state.is_exhausted(member);
        if !self.seen[at] && !is_done {
            self.revisit.push(member);
        }
        self.seen[at] = true;
        self.queue.push(Step { member, gets: gets.place, before });
    }

    /// Returns whether the search was stopped by its limit.
    pub(crate) fn has_given_up(&self) -> bool {
        self.work >= WORK_MAX
    }

    /// Starts again, without the members that were reached.
    pub(crate) fn forget_queue(&mut self) {
        self.queue.clear();
    }

    /// Returns whether it is known that no search finds a goal from a member.
    fn is_closed(&self, member: u16, soft: Soft) -> bool {
        self.closed[usize::from(member)].is_some_and(|closed| closed.holds(soft))
    }

    /// Forgets from which members no goal is found, because members have given something away.
    pub(crate) fn open_all(&mut self) {
        self.closed.fill(None);
    }

    pub(crate) fn has_seen(&self, member: u16) -> bool {
        self.seen[usize::from(member)]
    }
}

/// Which replicas a search may move.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Scope {
    /// Replicas of all resources.
    All(Soft),
    /// Replicas of the current resource.
    Resource,
    /// Replicas of the current resource that this plan moves anyway.
    Moving,
}

impl Scope {
    /// Returns whether replicas of all resources can move, and how soft rules are treated.
    fn rules(self) -> (bool, Soft) {
        match self {
            Scope::All(soft) => (true, soft),
            Scope::Resource | Scope::Moving => (false, Soft::Keep),
        }
    }
}

impl Planner<'_> {
    /// Moves replicas so that a member can take the replica of an empty place, and returns the
    /// member.
    pub(crate) fn make_room(
        &mut self,
        slot: Slot,
        except: u16,
        soft: Soft,
        reason: Reason,
    ) -> Option<u16> {
        let state = &self.state;
        let mut zones = 0..state.zone_count(slot.resource) as u16;
        if state.spreads(slot.resource, soft) && zones.all(|zone| state.is_taken(slot, zone)) {
            return None;
        }

        let members = 0..state.members.len() as u16;
        let may = |member: &u16| {
            state.open[usize::from(*member)] && *member != except && state.fits(slot, *member, soft)
        };
        let mut roots = core::mem::take(&mut self.search.roots);
        roots.clear();
        roots.extend(members.filter(|member| !self.search.is_closed(*member, soft) && may(member)));

        let root = self.make_room_at(slot, &roots, except, soft);
        self.search.roots = roots;
        let may = root.is_some() && self.follow(reason != Reason::Unassigned);
        root.filter(|_| may)
    }

    /// Finds out how one of these members can take the replica. The moves are recorded, but not
    /// carried out.
    pub(crate) fn make_room_at(
        &mut self,
        slot: Slot,
        roots: &[u16],
        except: u16,
        soft: Soft,
    ) -> Option<u16> {
        if roots.is_empty() {
            return None;
        }
        if !self.state.lists.has_all() {
            self.state.list(None);
        }

        let state = &self.state;
        let search = &mut self.search;
        let present =
            |member: u16| state.members[usize::from(member)].standing == Standing::Present;
        let closed = core::mem::take(&mut search.closed);
        let leads_on = |member: u16| {
            !closed[usize::from(member)].is_some_and(|closed| closed.always && closed.holds(soft))
        };
        search.reset(state, slot.resource, |member| {
            member != except && present(member) && leads_on(member)
        });
        search.closed = closed;

        for root in roots {
            search.reach(state, *root, slot, NO_INDEX);
        }
        let found = search.run(state, Scope::All(soft), |_| true);
        if !found {
            // If no member is excluded, the result is true for all places.
            if (except == NONE || !present(except)) && !search.has_given_up() {
                for Step { member, gets, .. } in &search.queue {
                    // Members that could only exchange replicas of another resource may find a goal
                    // next time.
                    let always = search.free[usize::from(*member)];
                    if always || state.slot(*gets).resource == slot.resource {
                        search.closed[usize::from(*member)] = Some(Closed { soft, always });
                    }
                }
            }
            return None;
        }

        // The last move takes a replica away from one of the roots.
        search.moves.last().map(|(place, _)| state.owners[*place])
    }

    /// Carries out the chain that was found, starting at its end, so that each member has room for
    /// what it gets.
    pub(crate) fn follow(&mut self, limited: bool) -> bool {
        let state = &mut self.state;
        let moves = core::mem::take(&mut self.search.moves);
        let leaving = moves
            .iter()
            .filter(|(place, _)| state.had(state.slot(*place), state.owners[*place]))
            .count();
        let may = !limited || state.may_move(leaving as u32);
        if may {
            for (place, member) in &moves {
                let slot = state.slot(*place);
                state.take(slot);
                state.put(slot, *member);
                state.record_reason(slot, Reason::Balance);
            }
        }
        self.search.moves = moves;
        may
    }
}

impl Search {
    /// Searches for a goal that has room. If it finds one, `moves` contains the chain to it, the
    /// last move first.
    pub(crate) fn run(&mut self, state: &State, scope: Scope, goal: impl Fn(u16) -> bool) -> bool {
        let mut next = 0;
        while let Some(Step { member, gets, .. }) = self.queue.get(next).copied() {
            if self.work >= WORK_MAX
                || !state.effort.allows(state.total[usize::from(member)] as usize)
            {
                return false;
            }

            next += 1;
            let gets = (gets != NO_INDEX).then(|| state.slot(gets));
            let mut listed = state.lists.first(member);
            while let Some(place) = listed {
                listed = state.lists.next(place);
                let slot = state.slot(place);
                if state.pin(slot) == member
                    || (scope == Scope::Moving && state.had(slot, member))
                    || gets.is_some_and(|gets| !exchanges(state, member, gets, slot))
                {
                    continue;
                }
                if self.examine(state, next - 1, slot, scope, &goal) {
                    return true;
                }
            }
        }
        false
    }

    /// Examines where one replica can go: to a goal, or to members for the next step.
    fn examine(
        &mut self,
        state: &State,
        step: usize,
        slot: Slot,
        scope: Scope,
        goal: &impl Fn(u16) -> bool,
    ) -> bool {
        let (all, soft) = scope.rules();
        let spread = state.spreads(slot.resource, soft)
            && state.has_same_zones(slot.resource, self.resource);
        if !state.effort.allows(self.left.len() + self.revisit.len()) {
            return false;
        }

        self.work += 1 + self.revisit.len();
        let mut turn = 0;
        while let Some(zone) = self.left.get(turn).copied() {
            let (first, mut count) = self.zones[usize::from(zone)];
            let mut at = if spread && state.is_taken(slot, zone) { count } else { 0 };
            while at < count {
                self.work += 1;
                let member = self.unseen[first + at];
                if !self.has_seen(member) {
                    let admits = !all || state.admits(slot.resource, member);
                    if !admits || !state.fits(slot, member, soft) {
                        at += 1;
                        continue;
                    }
                    if goal(member)
                        && state.has_room(slot, member)
                        && self.trace(state, step, slot, member)
                    {
                        return true;
                    }
                    self.reach(state, member, slot, step);
                }
                count -= 1;
                self.unseen.swap(first + at, first + count);
            }

            self.zones[usize::from(zone)].1 = count;
            match count {
                0 => drop(self.left.swap_remove(turn)),
                _ => turn += 1,
            }
        }

        (all || state.has_capacities()) && self.examine_seen(state, step, slot, scope, goal)
    }

    /// Examines members that were reached already, but may have other possibilities with this
    /// replica.
    fn examine_seen(
        &mut self,
        state: &State,
        step: usize,
        slot: Slot,
        scope: Scope,
        goal: &impl Fn(u16) -> bool,
    ) -> bool {
        let (all, soft) = scope.rules();
        for at in 0..self.revisit.len() {
            let member = self.revisit[at];
            let has_room = state.has_room(slot, member) && goal(member);
            let is_new = all
                && !self.free[usize::from(member)]
                && (!state.is_at_resource_max(slot.resource, member)
                    || !self.has_reached_with(state, member, slot.resource));
            let may = (has_room || is_new)
                && state.admits(slot.resource, member)
                && state.fits(slot, member, soft);

            if may && has_room && self.trace(state, step, slot, member) {
                return true;
            }
            if may && is_new {
                self.reach(state, member, slot, step);
            }
        }
        false
    }

    /// Returns whether the search has reached a member with a replica of this resource.
    fn has_reached_with(&mut self, state: &State, member: u16, resource: usize) -> bool {
        self.work += self.queue.len();
        self.queue
            .iter()
            .any(|step| step.member == member && state.slot(step.gets).resource == resource)
    }

    /// Records the chain that ends with this move. Returns whether the chain is valid: it changes
    /// each partition only once, and each member exchanges at most one replica.
    fn trace(&mut self, state: &State, step: usize, last: Slot, goal: u16) -> bool {
        self.moves.clear();
        let mut step = step;
        let mut slot = last;
        let mut to = goal;

        loop {
            let twice = self.moves.iter().any(|(place, _)| {
                let other = state.slot(*place);
                (other.resource == slot.resource && other.partition == slot.partition)
                    || state.owners[*place] == state.owners[slot.place]
            });
            let passes_goal = state.owners[slot.place] == goal;
            let may_pass = |step: &Step| {
                let gets = (step.gets != NO_INDEX && !self.moves.is_empty())
                    .then(|| state.slot(step.gets));
                gets.is_some_and(|gets| takes_more(state, goal, last, gets, slot))
            };
            if twice || (passes_goal && !self.queue.get(step).is_some_and(may_pass)) {
                return false;
            }

            // The caller fills the empty place for which the search was started.
            if state.owners[slot.place] != NONE {
                self.moves.push((slot.place, to));
            }
            let Some(Step { member, gets, before }) = self.queue.get(step).copied() else {
                return true;
            };
            if gets == NO_INDEX {
                return true;
            }
            (step, slot, to) = (before, state.slot(gets), member);
        }
    }
}

/// Returns whether a member can get one replica if it gives away another.
fn exchanges(state: &State, member: u16, gets: Slot, gives: Slot) -> bool {
    let at = usize::from(member);
    state.members[at].max.is_none_or(|max| state.total[at] <= max)
        && (gets.resource == gives.resource || !state.is_at_resource_max(gets.resource, member))
        && state.lacks(gets, member, Some(gives)).is_none()
}

/// Returns whether a member that exchanges one replica can get one more. This isn't tried with
/// capacities.
fn takes_more(state: &State, member: u16, more: Slot, gets: Slot, gives: Slot) -> bool {
    let same = |other: Slot| u32::from(other.resource == more.resource);
    let held = state.tracked(more.resource, member);
    !state.is_at_max(member)
        && !state.has_capacities()
        && state
            .given(more.resource)
            .member_max
            .is_none_or(|most| held + same(gets) < most.saturating_add(same(gives)))
}
