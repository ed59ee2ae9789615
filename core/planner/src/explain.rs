//! [`explain`]: why a partition is at its members, and why it isn't at others.
//!
//! The explanation is about the assignment as it is given. It makes no plan and knows no earlier
//! ones. So it can't say that a member has a partition because another member was lost last week.

use crate::planner::Planner;
use crate::state::{NONE, Slot, Soft, State};
use crate::{Member, NOBODY, Problem, Standing};

/// Why a partition is at its members.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Explanation {
    /// The owners, one for each place, the leader first.
    pub owners: Vec<Owner>,
    /// All members that have no replica of the partition, in the order of the problem.
    pub others: Vec<Other>,
}

/// The member in one place of a partition, and the reason for it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Owner {
    /// The member's number, or [`NOBODY`].
    pub member: u16,
    /// Why it has the place.
    pub why: Why,
    /// Replicas of this resource that it has.
    pub replicas: u32,
    /// Partitions of this resource that it leads.
    pub leads: u32,
}

/// Why a member has a place.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Why {
    /// No member has the place. [`Explanation::others`] says why.
    Empty,
    /// The member is lost. The next plan gives the place to another member.
    Lost,
    /// The partition is pinned to the member.
    Pinned,
    /// The member is unavailable and expected back.
    Away,
    /// The member is drained and still has the replica: no plan was made yet, or no other member
    /// can have it.
    Drained,
    /// It leads because no other member of the partition has the tags of `near`.
    Near,
    /// It leads because no other member of the partition is available.
    Alone,
    /// No other member would be better, because replicas and leaderships are evenly distributed.
    Balance,
}

/// A member that has no replica of the partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Other {
    /// The member's number.
    pub member: u16,
    /// The reason why it has no replica.
    pub obstacle: Obstacle,
    /// Replicas of this resource that it has.
    pub replicas: u32,
    /// Partitions of this resource that it leads.
    pub leads: u32,
}

/// Why a member has no replica of a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Obstacle {
    /// It could have a replica, but the assignment wouldn't become better.
    None,
    /// It is unavailable, and gets nothing until it is back.
    Away,
    /// It is drained.
    Drained,
    /// Its share is 0.
    Share,
    /// It doesn't have all tags.
    Tags {
        /// The missing tags, as bits.
        missing: u64,
    },
    /// It has a resource that must be apart from this one, or is reserved for one.
    Apart {
        /// The other resource's id.
        resource: u16,
    },
    /// The only replica is pinned to another member.
    Pin {
        /// The other member's number.
        member: u16,
    },
    /// It is in the same zone as a member with a replica, and could only replace that replica.
    Spread {
        /// The other member's number.
        member: u16,
    },
    /// It has its maximum number of replicas of all resources.
    Max {
        /// Replicas that it has.
        replicas: u32,
        /// Its limit.
        max: u32,
    },
    /// It has the maximum number of replicas of this resource for one member.
    MemberMax {
        /// Replicas that it has.
        replicas: u32,
        /// The resource's limit.
        max: u32,
    },
    /// It hasn't enough capacity left.
    Capacity {
        /// The dimension, from 0.
        dimension: usize,
        /// What a replica needs.
        wanted: u64,
        /// What the member has left.
        available: u64,
    },
}

/// Explains the owners of a partition. Returns `None` if there is no such resource or partition.
pub fn explain(problem: &Problem, resource: u16, partition: u32) -> Option<Explanation> {
    let at = problem.resources.iter().position(|known| known.id == resource)?;
    let mut planner = Planner::new(problem);
    let state = &mut planner.state;
    if partition as usize >= state.parts[at].partitions {
        return None;
    }

    state.divide();
    state.enter(at);
    let state = &planner.state;

    let mut leads = vec![0; state.members.len()];
    for partition in 0..state.parts[at].partitions {
        let leader =
            state.slots(at, partition).next().map_or(NONE, |slot| state.owners[slot.place]);
        if let Some(leads) = leads.get_mut(usize::from(leader)) {
            *leads += 1;
        }
    }

    let given = problem.resources[at].owners_of(partition as usize);
    let owners = state.slots(at, partition as usize).zip(given).map(|(slot, number)| {
        let owner = state.owners[slot.place];
        let known = usize::from(owner);
        Owner {
            member: *number,
            why: why(state, slot, *number),
            replicas: state.held.get(known).copied().unwrap_or(0),
            leads: leads.get(known).copied().unwrap_or(0),
        }
    });

    let slot = state.slots(at, partition as usize).next()?;
    let others = (0..state.members.len())
        .filter(|member| !state.owners_at(slot).contains(&(*member as u16)));
    let others = others.map(|member| Other {
        member: state.members[member].number,
        obstacle: obstacle(state, slot, member as u16),
        replicas: state.held[member],
        leads: leads[member],
    });

    Some(Explanation { owners: owners.collect(), others: others.collect() })
}

fn why(state: &State, slot: Slot, number: u16) -> Why {
    let owner = state.owners[slot.place];
    if number == NOBODY {
        return Why::Empty;
    }
    if owner == NONE {
        return Why::Lost;
    }
    match state.members[usize::from(owner)].standing {
        Standing::Away => return Why::Away,
        Standing::Drained => return Why::Drained,
        Standing::Present => {}
    }
    if state.pin(slot) == owner {
        return Why::Pinned;
    }

    let leads = state
        .slots(slot.resource, slot.partition)
        .next()
        .is_some_and(|first| first.place == slot.place);
    let near = state.given(slot.resource).near;
    let members = state.owners_at(slot).iter().filter(|other| **other != NONE && **other != owner);
    let mut present = members
        .map(|other| state.members[usize::from(*other)])
        .filter(|other| other.standing == Standing::Present)
        .peekable();
    let is_near = |member: &Member| member.tags & near == near;

    if !leads {
        Why::Balance
    } else if present.peek().is_none() {
        // With one replica, the leader is always alone, so that would explain nothing.
        if state.parts[slot.resource].replicas > 1 { Why::Alone } else { Why::Balance }
    } else if near != 0 && is_near(state.members[usize::from(owner)]) && !present.any(is_near) {
        Why::Near
    } else {
        Why::Balance
    }
}

fn obstacle(state: &State, slot: Slot, member: u16) -> Obstacle {
    let resource = slot.resource;
    let at = usize::from(member);
    let given = state.given(resource);
    let known = state.members[at];

    match known.standing {
        Standing::Away => return Obstacle::Away,
        Standing::Drained => return Obstacle::Drained,
        Standing::Present => {}
    }

    let pin = state.pin(slot);
    if given.replicas == 1 && pin != NONE && pin != member && state.owners_at(slot).contains(&pin) {
        return Obstacle::Pin { member: state.members[usize::from(pin)].number };
    }
    if !state.has_tags(resource, member) {
        return Obstacle::Tags { missing: given.tags & !known.tags };
    }
    if let Some(other) = state.apart_from(resource, member) {
        return Obstacle::Apart { resource: state.given(other).id };
    }
    if state.shares[at] == 0 {
        return Obstacle::Share;
    }
    if state.spreads(resource, Soft::Keep) {
        let zone = state.zone(resource, member);
        let mut owners = state.owners_at(slot).iter().filter(|owner| **owner != NONE);
        if let Some(other) = owners.find(|owner| state.zone(resource, **owner) == zone) {
            return Obstacle::Spread { member: state.members[usize::from(*other)].number };
        }
    }

    match (known.max, given.member_max) {
        (Some(max), _) if state.is_at_max(member) => {
            return Obstacle::Max { replicas: state.total[at], max };
        }
        (_, Some(max)) if state.is_at_resource_max(resource, member) => {
            return Obstacle::MemberMax { replicas: state.held[at], max };
        }
        _ => {}
    }
    if let Some(dimension) = state.lacks(slot, member, None) {
        let capacity = known.capacity[dimension].unwrap_or(u64::MAX);
        return Obstacle::Capacity {
            dimension,
            wanted: u64::from(given.weight(dimension, slot.partition)),
            available: capacity.saturating_sub(state.load(dimension, member)),
        };
    }
    Obstacle::None
}
