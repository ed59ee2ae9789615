//! What members and operators do beside orders: report loads, drain for a stop, and set offsets.
//!
//! Not here: the orders themselves (`member.rs`).

use std::{ops::Range, time::Duration};

use quorate_model::Code;
use quorate_planner::layout::Entry;

use super::{Assignment, Membership, OFFSETS_PIECE, ResourceSettings, TableState, pieces};
use crate::{recipes::Args, types::error::Result};

/// Maximum number of offsets that one call sets.
const SET_MAX: usize = 150;

/// How often a member that drains checks whether its partitions can still move.
const DRAIN_CHECK_PAUSE: Duration = Duration::from_secs(1);

impl Assignment {
    /// Creates a resource unless there is one with this name, whose settings then stay as they are.
    /// Returns whether it was created.
    pub async fn create_if_absent(
        &self,
        resource: &str,
        settings: &ResourceSettings,
    ) -> Result<bool> {
        match self.create(resource, settings).await {
            Err(error) if error.code() == Code::Conflict => Ok(false),
            created => created.map(|()| true),
        }
    }

    /// Sets the offsets of partitions to any value, whether they have owners or not.
    ///
    /// A partition with an owner gets a new epoch in the same step. So the owner can't commit what
    /// it has processed meanwhile; it gets the orders `lost` and `acquire`, and reads the offset
    /// again. A long list is stored in pieces.
    ///
    /// Errors: `NotFound`: there is no such resource or partition.
    pub async fn set_offsets(&self, resource: &str, offsets: &[(u32, u64)]) -> Result<()> {
        self.send_pairs(("set-offsets", "offsets"), self.of(resource)?, offsets, SET_MAX).await
    }

    /// Sets the offsets of all partitions of a resource, as [`Assignment::set_offsets`] does.
    pub async fn set_all_offsets(&self, resource: &str, offset: u64) -> Result<()> {
        let partitions = 0..self.resource(resource).await?.partitions;
        let offsets: Vec<_> = partitions.map(|partition| (partition, offset)).collect();
        self.set_offsets(resource, &offsets).await
    }

    /// As [`Assignment::ends`], but also accepts lower ends, for a source that was created again.
    pub async fn reset_ends(&self, resource: &str, ends: &[(u32, u64)]) -> Result<()> {
        let args = self.of(resource)?.with("reset", true);
        self.send_pairs(("ends", "offsets"), args, ends, OFFSETS_PIECE).await
    }

    /// Calls a method with a field that has a number for each partition, in pieces.
    pub(super) async fn send_pairs(
        &self,
        (method, field): (&str, &str),
        args: Args,
        pairs: &[(u32, u64)],
        limit: usize,
    ) -> Result<()> {
        let mut pairs = pairs.to_vec();
        pairs.sort_by_key(|(partition, _)| *partition);
        let pieces = pieces::by_partition(pairs.iter().map(|(partition, _)| *partition), limit);

        let call =
            |piece: Range<usize>| self.call(method, args.clone().with_json(field, &&pairs[piece]));
        pieces::send(pieces, call).await.map(drop)
    }
}

impl Membership {
    /// Reports the load of partitions that this member owns, as their weights in a dimension such
    /// as `load`. Other partitions are ignored. So is a report in which no load differs from the
    /// stored one by more than a tenth, so that regular reports don't cause regular plans.
    ///
    /// Errors: `NotOwner`: the membership is lost; `NotFound`: no such resource or partition.
    pub async fn report_load(
        &self,
        resource: &str,
        dimension: &str,
        loads: &[(u32, u32)],
    ) -> Result<()> {
        let args = self.assignment.of(resource)?.with("id", self.id()).with("dimension", dimension);
        let loads: Vec<_> = loads.iter().map(|(at, load)| (*at, u64::from(*load))).collect();
        self.assignment.send_pairs(("report", "loads"), args, &loads, OFFSETS_PIECE).await
    }

    /// Gives the partitions of this member to others, in order to stop. Orders must be confirmed
    /// meanwhile. Returns `true` when it has none, and `false` if no member can take the rest.
    ///
    /// Unlike [`Assignment::drain`], this ends with the process: the next one with this id gets
    /// partitions again.
    ///
    /// Errors: `NotOwner`: the membership is lost.
    pub async fn drain(&self) -> Result<bool> {
        let assignment = &self.assignment;
        let args = assignment.args()?.with("id", self.id());
        match assignment.call("drain", args.clone().with("stopping", true)).await {
            // Version 1.0.0 of the recipe has only one kind of drain.
            Err(error) if error.code() == Code::BadArguments => {
                assignment.call("drain", args).await?;
            }
            result => result?,
        }

        let number = self.number;
        let mut table = self.table().clone();
        loop {
            // This is read first: a plan that is no longer due shows in the partitions.
            let info = assignment.info().await?;
            let state = assignment.read_for_planning().await?;
            if entries_of(&state, number).next().is_none() {
                return Ok(true);
            }

            let is_planner_busy = info.planner.is_some()
                && info.planner_due.is_some()
                && info.planner_failure.is_none();
            if !is_planner_busy && !will_move(&state, number) {
                return Ok(false);
            }

            let is_drained = |state: &TableState| entries_of(state, number).next().is_none();
            tokio::time::sleep(DRAIN_CHECK_PAUSE / 10).await;
            let waited = tokio::time::timeout(DRAIN_CHECK_PAUSE, table.wait_for(is_drained)).await;
            waited.unwrap_or(Ok(()))?;
        }
    }
}

/// Returns the partitions that a member has.
fn entries_of(state: &TableState, member: u16) -> impl Iterator<Item = Entry> + '_ {
    let named =
        state.snapshot.resources.iter().flat_map(move |stored| stored.partitions_of(member));
    named.map(|(_, entry)| entry).filter(move |entry| entry.is_held_by(member))
}

/// Returns whether a drained member is losing a partition, or will by the next built-in plan.
fn will_move(state: &TableState, member: u16) -> bool {
    let is_present = |number: u16| state.members.get(&number).is_some_and(|known| known.present);
    let is_moving = |entry: Entry| entry.is_revoked() || entry.joining().any(is_present);
    if entries_of(state, member).any(is_moving) {
        return true;
    }

    let plan = quorate_planner::plan(&state.snapshot.problem());
    let pieces = state.snapshot.proposals("", "", &plan);
    plan.more || pieces.iter().any(|piece| !piece.changes.is_empty())
}
