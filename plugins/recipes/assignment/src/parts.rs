//! [`Part`]: the resources that one plan covers, if a group is too large to be planned at once.
//!
//! A plan reads as many resources as fit into its memory. If its fuel isn't enough for them, the
//! next plans take fewer at a time. The last piece of each plan names the next part, which
//! `g/<group>/part` stores until the round over all resources is complete. Not here: making the
//! plan (`plan.rs`).

use quorate_guest::{Failure, tree};

use crate::store::{self, Store};

/// The first byte of a [`PartEnd`]. A proposal without one begins with its version, 1.
const PART_END_MARK: u8 = 0x80;

/// What a plan reads and plans.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Part {
    /// The id from which resources are read.
    pub(crate) first_read: u16,
    /// The id from which they are planned. The earlier ones only count for rules and balance.
    pub(crate) first_planned: u16,
    /// Maximum number of resources that are planned.
    pub(crate) width: u16,
}

impl Part {
    /// Returns the part with as many resources as possible, from this id on.
    pub(crate) fn starting_at(id: u16) -> Part {
        Part { first_read: id, first_planned: id, width: u16::MAX }
    }

    /// Returns the part that the next plan of a group covers.
    pub(crate) fn next_of(store: &Store) -> Result<Part, Failure> {
        Ok(read(store)?.map_or(Part::starting_at(0), |(part, _)| part))
    }

    fn encode(self) -> Vec<u8> {
        [self.first_read, self.first_planned, self.width].map(u16::to_le_bytes).concat()
    }

    fn decode(bytes: &[u8; 6]) -> Part {
        let short = |at: usize| u16::from_le_bytes([bytes[at], bytes[at + 1]]);
        Part { first_read: short(0), first_planned: short(2), width: short(4) }
    }
}

/// What the last piece of a plan says before its proposal, if the plan may be incomplete.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct PartEnd {
    /// The part to plan next; `None` if this plan ends the round.
    pub(crate) next: Option<Part>,
    /// Whether the plan has left out changes of its own part.
    pub(crate) is_unfinished: bool,
}

impl PartEnd {
    pub(crate) fn encode(self) -> Vec<u8> {
        let head = [PART_END_MARK, u8::from(self.is_unfinished), u8::from(self.next.is_some())];
        [&head[..], &self.next.unwrap_or(Part::starting_at(0)).encode()].concat()
    }

    /// Returns the end of a part, if the arguments of `propose` begin with one, and the proposal.
    pub(crate) fn split_off(bytes: &[u8]) -> (Option<PartEnd>, &[u8]) {
        match bytes.split_first_chunk::<9>() {
            Some((&[PART_END_MARK, is_unfinished, has_next, ref part @ ..], proposal)) => {
                let next = (has_next == 1).then(|| Part::decode(part));
                (Some(PartEnd { next, is_unfinished: is_unfinished == 1 }), proposal)
            }
            _ => (None, bytes),
        }
    }
}

fn path(store: &Store) -> String {
    format!("{}/part", store.path)
}

/// Returns the next part of a round that has begun, and the inputs for which all its earlier parts
/// are complete.
fn read(store: &Store) -> Result<Option<(Part, Option<u64>)>, Failure> {
    let data = tree::find(&path(store))?.map(|node| node.data).unwrap_or_default();
    let Some((part, inputs)) = data.split_first_chunk() else { return Ok(None) };
    Ok(Some((Part::decode(part), inputs.first_chunk().map(|eight| u64::from_le_bytes(*eight)))))
}

/// Records the end of a plan. `inputs` are those that it was made from, or `None` if it has left
/// something out.
///
/// If the plan ends a round, this returns the inputs for which all parts are complete.
pub(crate) fn advance(
    store: &Store,
    next: Option<Part>,
    inputs: Option<u64>,
) -> Result<Option<u64>, Failure> {
    let earlier = read(store)?.map_or(inputs, |(_, earlier)| earlier);
    let inputs = inputs.filter(|_| earlier == inputs);

    let Some(next) = next else { return store::discard(&path(store)).map(|()| inputs) };
    let mut data = next.encode();
    data.extend(inputs.into_iter().flat_map(u64::to_le_bytes));
    store::put(&path(store), &data)?;
    Ok(None)
}
