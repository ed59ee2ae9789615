//! [`Snapshot`]: converts the stored state of a group to a [`Problem`], and a [`Plan`] to
//! proposals.
//!
//! Not here: reading the state. The recipe reads its znodes through its host, clients read them in
//! their session.

use std::collections::BTreeMap;

use super::{
    Entry, Group, Maintenance, PAGE_PARTITIONS, PROPOSAL_CHANGES_MAX, Proposal, Retarget,
    SEAT_BYTES, Seat, Settings, change_fuel, entry_bytes, next_with,
};
use crate::{Change, Member, Plan, Problem, Resource};

/// The fuel that a piece of a plan is meant to need in `propose`. If the estimate is too low, the
/// recipe reports the rest of the piece as outdated, and the next plan contains it again.
const PIECE_FUEL: usize = 1_500_000;

/// A piece gets this many changes even if the group leaves little fuel for them.
const PIECE_CHANGES_MIN: usize = 4;

/// Fuel for decoding and checking a change for each replica, and for finding a page, a resource and
/// one of its pins.
const CHECK_FUEL: usize = 700;
const PAGE_FUEL: usize = 6_000;
const RESOURCE_FUEL: usize = 24_000;
const PIN_FUEL: usize = 110;

/// The state of one group, as far as planning needs it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Snapshot {
    /// The group's record.
    pub group: Group,
    /// Seats of the members, by number.
    pub roster: Vec<u8>,
    /// Ids of members with their numbers. They are necessary only for pins.
    pub members: Vec<(String, u16)>,
    /// Resources, by id.
    pub resources: Vec<Stored>,
}

/// One resource with its partitions.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Stored {
    /// Its id, which is the position of its name in [`Group::resources`].
    pub id: u16,
    /// How it is assigned.
    pub settings: Settings,
    /// The entries of all its pages, one after the other.
    pub entries: Vec<u8>,
    /// The weights of the partitions, by dimension. An empty list means that none were given.
    pub weights: Vec<Vec<u32>>,
    /// The id of the resource that it is together with; `u16::MAX` if that was deleted.
    pub together: Option<u16>,
}

impl Stored {
    /// Returns one partition. If it isn't stored yet, this is a new one.
    #[must_use]
    pub fn entry(&self, partition: u32) -> Entry {
        let length = entry_bytes(self.settings.replicas);
        let start = partition as usize * length;
        Entry::read(
            self.entries.get(start..start + length).unwrap_or_default(),
            self.settings.replicas,
        )
    }

    /// Returns all partitions.
    pub fn partitions(&self) -> impl Iterator<Item = Entry> + '_ {
        (0..self.settings.partitions).map(|partition| self.entry(partition))
    }

    /// Returns the partitions that a member has or should have, with their numbers. This is faster
    /// than reading all.
    pub fn partitions_of(&self, member: u16) -> impl Iterator<Item = (u32, Entry)> + '_ {
        let mut next = 0;
        let with_number = core::iter::from_fn(move || {
            let found = next_with(member, &self.entries, self.settings.replicas, next)?;
            next = found + 1;
            Some((found as u32, self.entry(found as u32)))
        });
        let is_there = |partition: u32| partition < self.settings.partitions;
        with_number.filter(move |(partition, entry)| {
            is_there(*partition) && (entry.is_held_by(member) || entry.is_wanted_by(member))
        })
    }
}

impl Snapshot {
    /// Returns the input for the planner.
    #[must_use]
    pub fn problem(&self) -> Problem {
        // If an id is listed twice, the first one counts.
        let numbers: BTreeMap<&str, u16> =
            self.members.iter().rev().map(|(id, number)| (&**id, *number)).collect();
        let number_of = |id: &str| numbers.get(id).copied();

        let resource = |stored: &Stored| {
            let Settings { replicas, partitions, .. } = stored.settings;
            let mut owners = Vec::with_capacity(partitions as usize * usize::from(replicas));
            stored.partitions().for_each(|entry| owners.extend_from_slice(entry.targets()));
            let pins = stored.settings.pins.iter();
            Resource {
                id: stored.id,
                strategy: stored.settings.strategy,
                replicas,
                owners,
                weights: stored.weights.clone(),
                pins: pins
                    .filter_map(|(partition, id)| Some((*partition, number_of(id)?)))
                    .collect(),
                spread: stored.settings.spread,
                spread_soft: stored.settings.spread_soft,
                tags: stored.settings.tags,
                near: stored.settings.near,
                member_max: Some(stored.settings.member_max).filter(|max| *max > 0),
                apart: stored.settings.apart.clone(),
                external: stored.settings.external,
                together: stored.together,
                tolerance: if stored.settings.frozen {
                    u32::MAX
                } else {
                    stored.settings.tolerance
                },
            }
        };

        Problem {
            members: (1..self.roster.len() / SEAT_BYTES)
                .filter_map(|number| self.member(number as u16))
                .collect(),
            resources: self.resources.iter().map(resource).collect(),
            moves_max: self.group.moves_max,
            moving: self.under_way(),
            frozen: self.group.frozen || self.group.maintenance != Maintenance::Off,
            steps_in: true,
        }
    }

    fn member(&self, number: u16) -> Option<Member> {
        let seat = Seat::read(&self.roster, number);
        let limit = |capacity: &u64| Some(*capacity).filter(|capacity| *capacity != u64::MAX);
        Some(Member {
            number,
            standing: seat.standing?,
            share: seat.share,
            max: Some(seat.max).filter(|max| *max > 0),
            capacity: seat.capacity.iter().map(limit).collect(),
            zones: seat.zones.to_vec(),
            tags: seat.tags,
        })
    }

    /// Returns the number of replicas that are moving to another member.
    #[must_use]
    pub fn under_way(&self) -> u32 {
        let moving = |entry: Entry| entry.joining().count() + usize::from(entry.is_revoked());
        self.resources.iter().flat_map(Stored::partitions).map(moving).sum::<usize>() as u32
    }

    /// Returns the calls of `propose` that carry out a plan. Those for partitions without an owner
    /// come first; in maintenance, there are no others.
    #[must_use]
    pub fn proposals(&self, name: &str, cause: &str, plan: &Plan) -> Vec<Proposal> {
        self.pieces(name, cause, plan).collect()
    }

    /// Does the same as [`proposals`](Snapshot::proposals), and creates each piece only when it is
    /// needed.
    pub fn pieces<'a>(
        &'a self,
        name: &'a str,
        cause: &'a str,
        plan: &'a Plan,
    ) -> impl Iterator<Item = Proposal> + 'a {
        let is_in_maintenance = self.group.maintenance != Maintenance::Off;
        let unowned = self.changes(plan).filter(|(_, _, entry)| entry.leader().is_none());
        let owned = self
            .changes(plan)
            .filter(move |(_, _, entry)| entry.leader().is_some() && !is_in_maintenance);
        let mut changes = unowned.chain(owned).peekable();

        let piece_fuel = self.piece_fuel();
        let mut piece: Vec<Retarget> = Vec::with_capacity(PROPOSAL_CHANGES_MAX);
        let mut is_complete = false;
        core::iter::from_fn(move || {
            if is_complete {
                return None;
            }

            let mut fuel = 0;
            while let Some((stored, change, entry)) = changes.peek() {
                fuel += self.added_fuel(stored, change.partition, piece.last());
                if piece.len() == PROPOSAL_CHANGES_MAX
                    || (fuel > piece_fuel && piece.len() >= PIECE_CHANGES_MIN)
                {
                    break;
                }
                let targets = change.owners.to_vec();
                piece.push(Retarget {
                    resource: stored.id,
                    partition: change.partition,
                    epoch: entry.epoch,
                    targets,
                });
                changes.next();
            }

            is_complete = changes.peek().is_none();
            Some(Proposal {
                group: name.to_owned(),
                inputs: self.group.inputs,
                last: is_complete,
                more: plan.more,
                cause: cause.to_owned(),
                // The buffer is used again, because a recipe's allocator doesn't free what a
                // growing list leaves behind.
                #[expect(clippy::drain_collect)]
                changes: piece.drain(..).collect(),
            })
        })
    }

    /// Returns the changes of a plan, each with its resource and the partition as it is now.
    fn changes<'a>(
        &'a self,
        plan: &'a Plan,
    ) -> impl Iterator<Item = (&'a Stored, &'a Change, Entry)> + 'a {
        plan.changes.chunk_by(|one, other| one.resource == other.resource).flat_map(|changes| {
            let stored = self.resources.iter().find(|stored| stored.id == changes[0].resource);
            changes
                .iter()
                .filter_map(move |change| Some((stored?, change, stored?.entry(change.partition))))
        })
    }

    /// Returns the fuel that a call of `propose` has for changes, after it has read and written the
    /// group.
    fn piece_fuel(&self) -> usize {
        let names = self.group.resources.iter().chain(&self.group.zones).chain(&self.group.tags);
        let record =
            names.map(|name| name.len() + 4).sum::<usize>() + 20 * self.group.resources.len();
        // The loads of the members are about half as large as the roster, and are written too.
        let roster = if self.group.limited { 2 * self.roster.len() } else { self.roster.len() };

        PIECE_FUEL.saturating_sub(2 * record + roster)
    }

    /// Returns the fuel that one more change adds to a piece.
    fn added_fuel(&self, stored: &Stored, partition: u32, previous: Option<&Retarget>) -> usize {
        let settings = &stored.settings;
        let previous = previous.filter(|previous| previous.resource == stored.id);

        let checking = CHECK_FUEL * (2 + usize::from(settings.replicas));
        let mut fuel =
            checking + change_fuel(settings.replicas, self.group.limited, settings.apart.len());
        if previous.is_none_or(|previous| {
            previous.partition / PAGE_PARTITIONS != partition / PAGE_PARTITIONS
        }) {
            fuel += PAGE_FUEL
                + 2 * settings.partitions.min(PAGE_PARTITIONS) as usize
                    * entry_bytes(settings.replicas);
        }
        if previous.is_none() {
            fuel += RESOURCE_FUEL + settings.config.len() + PIN_FUEL * settings.pins.len();
        }
        if previous.is_none() && self.group.limited {
            let counts =
                (2 + settings.apart.len()) * (PAGE_FUEL + self.roster.len() / SEAT_BYTES * 2);
            fuel += counts + stored.weights.iter().map(|weights| 4 * weights.len()).sum::<usize>();
        }
        fuel
    }
}
