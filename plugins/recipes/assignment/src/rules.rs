//! [`check`]: whether a proposed assignment of one partition keeps the hard rules about single
//! partitions.
//!
//! These need only the seats of its members. Not here: rules about all partitions of a member
//! (`loads.rs`), and finding an assignment that keeps the rules.

use quorate_guest::Failure;
use quorate_planner::{
    NOBODY, Rule,
    layout::{Entry, Presence, Settings, presence, tags, zones},
};

use crate::{members, store::Store};

/// Returns the number of the member that a partition is pinned to, if there is such a member.
/// `pins` must be sorted.
pub(crate) fn pinned_member(
    store: &Store,
    pins: &[(u32, &[u8])],
    partition: u32,
) -> Result<Option<u16>, Failure> {
    let Ok(at) = pins.binary_search_by_key(&partition, |(pinned, _)| *pinned) else {
        return Ok(None);
    };
    let id = std::str::from_utf8(pins[at].1).unwrap_or_default();
    Ok(members::find(store, id)?.map(|(number, _)| number))
}

/// Checks new targets for a partition.
///
/// Errors: the rule that they would break.
pub(crate) fn check(
    roster: &[u8],
    settings: &Settings,
    pin: Option<u16>,
    targets: &[u16],
    entry: &Entry,
) -> Result<(), Rule> {
    let known = |member: &u16| *member == NOBODY || may_take(roster, entry, *member);
    if targets.len() != usize::from(settings.replicas)
        || repeats(targets)
        || !targets.iter().all(known)
    {
        return Err(Rule::Members);
    }
    // A partition isn't taken away from its owner if no one else gets it.
    if targets.iter().all(|member| *member == NOBODY) && entry.leader().is_some() {
        return Err(Rule::Members);
    }
    if pin
        .is_some_and(|member| presence(roster, member) == Presence::Present && targets[0] != member)
    {
        return Err(Rule::Pin);
    }

    // Replicas that stay where they are break no new rule.
    let stays = |member: u16| entry.is_wanted_by(member);
    let levels = if settings.spread_soft { 0 } else { usize::from(settings.spread.min(3)) };
    let zone_of = |member: u16| {
        zones(roster, member)[..levels].iter().fold(0, |all, one| all << 16 | u64::from(*one))
    };
    for (at, member) in targets.iter().enumerate().filter(|(_, member)| **member != NOBODY) {
        if settings.tags != 0
            && tags(roster, *member) & settings.tags != settings.tags
            && !stays(*member)
        {
            return Err(Rule::Tags);
        }
        if levels == 0 {
            continue;
        }

        let own = zone_of(*member);
        let shares = |other: &u16| {
            *other != NOBODY && zone_of(*other) == own && !(stays(*member) && stays(*other))
        };
        if targets[..at].iter().any(shares) {
            return Err(Rule::Spread);
        }
    }
    Ok(())
}

/// Returns whether a member can be a target: it is available, or it has the partition already.
fn may_take(roster: &[u8], entry: &Entry, member: u16) -> bool {
    match presence(roster, member) {
        Presence::Present => true,
        Presence::Away => entry.is_held_by(member) || entry.is_wanted_by(member),
        Presence::Gone => false,
    }
}

/// Returns whether a list names a member twice.
fn repeats(targets: &[u16]) -> bool {
    targets.iter().enumerate().any(|(at, one)| *one != NOBODY && targets[..at].contains(one))
}
