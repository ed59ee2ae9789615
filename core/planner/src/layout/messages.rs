//! [`Proposal`] and [`Delta`]: a piece of a plan on its way to the recipe, and the event that
//! reports changed partitions.
//!
//! Both contain many partitions, for which JSON would need too much fuel. Not here: how proposals
//! are applied.

use super::{
    codec::{Malformed, Reader, Writer},
    page::{Entry, REPLICAS_MAX, entry_bytes},
};

/// Version of the messages below.
const VERSION: u8 = 1;

/// Maximum number of changes in a proposal. Fewer fit into one call if they are spread over many
/// pages or resources.
pub const PROPOSAL_CHANGES_MAX: usize = 150;

/// The first byte of a proposal of the elected planner. Its token (8 bytes) and the [`Proposal`]
/// follow.
pub const PLANNER_MARK: u8 = 0x81;

/// Returns the fuel that applying one change usually needs. With limits on members (`limited`),
/// their loads are checked too, also against each resource that must be `apart`.
#[must_use]
pub fn change_fuel(replicas: u8, limited: bool, apart: usize) -> usize {
    let for_limits = if limited { 2_000 + 100 * apart } else { 0 };
    3_500 + usize::from(replicas) * (900 + for_limits)
}

/// A piece of a plan.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Proposal {
    /// The group.
    pub group: String,
    /// [`Group::inputs`](super::Group) when the plan was made.
    pub inputs: u64,
    /// Whether this is the last piece of the plan.
    pub last: bool,
    /// Whether the plan has left out some moves.
    pub more: bool,
    /// Why the plan was made, for users.
    pub cause: String,
    /// The changes.
    pub changes: Vec<Retarget>,
}

/// New members for one partition.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Retarget {
    /// The resource's id.
    pub resource: u16,
    /// The partition, from 0.
    pub partition: u32,
    /// Its epoch when the plan was made. If it has another epoch by now, it isn't changed.
    pub epoch: u64,
    /// The members that should have it, the leader first.
    pub targets: Vec<u16>,
}

impl Proposal {
    /// Encodes the arguments of `propose`.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let mut out = Writer(Vec::with_capacity(64 + 24 * self.changes.len()));
        out.byte(VERSION);
        out.text(&self.group);
        out.long(self.inputs);
        out.byte(u8::from(self.last) | u8::from(self.more) << 1);
        out.text(&self.cause);
        out.list(&self.changes, |out, change| {
            out.short(change.resource);
            out.word(change.partition);
            out.long(change.epoch);
            out.byte(change.targets.len() as u8);
            for target in &change.targets {
                out.short(*target);
            }
        });
        out.0
    }

    /// Decodes the arguments of `propose`.
    ///
    /// # Errors
    /// [`Malformed`].
    pub fn decode(bytes: &[u8]) -> Result<Proposal, Malformed> {
        let mut from = Reader(bytes);
        if from.byte()? != VERSION {
            return Err(Malformed);
        }

        let group = from.text()?;
        let inputs = from.long()?;
        let flags = from.byte()?;
        let cause = from.text()?;
        let changes = from.list(|from| {
            let resource = from.short()?;
            let partition = from.word()?;
            let epoch = from.long()?;
            let count = from.byte()?;
            if count > REPLICAS_MAX {
                return Err(Malformed);
            }
            let targets = (0..count).map(|_| from.short()).collect::<Result<_, _>>()?;
            Ok(Retarget { resource, partition, epoch, targets })
        })?;

        from.end()?;
        Ok(Proposal { group, inputs, last: flags & 1 != 0, more: flags & 2 != 0, cause, changes })
    }
}

/// Partitions of one resource that have changed, with their current state.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Delta {
    /// The resource's id.
    pub resource: u16,
    /// Replicas of each partition.
    pub replicas: u8,
    /// Partitions with their new entries, in order.
    pub entries: Vec<(u32, Entry)>,
}

/// The first byte of an event with deltas. Other events of the recipe are JSON, which begins with
/// `{`.
pub const DELTA_MARK: u8 = 1;

/// Returns the first bytes of an event with deltas. For each partition, its number and its entry
/// follow.
#[must_use]
pub fn delta_head(resource: u16, replicas: u8) -> Vec<u8> {
    let [low, high] = resource.to_le_bytes();
    vec![DELTA_MARK, low, high, replicas]
}

impl Delta {
    /// Encodes the event.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let mut out = Writer(delta_head(self.resource, self.replicas));
        for (partition, entry) in &self.entries {
            out.word(*partition);
            entry.append(&mut out.0);
        }
        out.0
    }

    /// Decodes an event.
    ///
    /// # Errors
    /// [`Malformed`].
    pub fn decode(bytes: &[u8]) -> Result<Delta, Malformed> {
        let mut from = Reader(bytes);
        if from.byte()? != DELTA_MARK {
            return Err(Malformed);
        }
        let resource = from.short()?;
        let replicas = from.byte()?;
        if !(1..=REPLICAS_MAX).contains(&replicas) {
            return Err(Malformed);
        }
        let mut entries = Vec::with_capacity(from.0.len() / (4 + entry_bytes(replicas)));
        while !from.0.is_empty() {
            let partition = from.word()?;
            entries.push((partition, Entry::read(from.take(entry_bytes(replicas))?, replicas)));
        }
        Ok(Delta { resource, replicas, entries })
    }
}
