//! The layout of the assignment recipe's state: the recipe writes it, clients and planners read it.
//!
//! Numbers are little-endian. Records that may grow begin with a version.
//! docs/recipes/assignment.md lists the paths.

mod codec;
mod encoded;
mod handover;
mod keys;
mod messages;
mod operations;
mod page;
mod records;
mod seats;
mod snapshot;

pub use codec::Malformed;
pub use encoded::{GroupRecord, Names, SettingsRecord};
pub use handover::Presence;
pub use keys::partition_of;
pub use messages::{
    DELTA_MARK, Delta, PLANNER_MARK, PROPOSAL_CHANGES_MAX, Proposal, Retarget, change_fuel,
    delta_head,
};
pub use operations::{OFFSET_BYTES, ORIGIN_OTHER, TimeLimits, lag, plan_names};
pub use page::{Entry, PAGE_PARTITIONS, PLACES, REPLICAS_MAX, entry_bytes, next_with, resize_page};
pub use records::{
    DIMENSIONS_MAX, Group, MEMBERS_MAX, Maintenance, SEAT_BYTES, Seat, Settings, TAGS_MAX,
    free_number, presence, retire, tags, zones,
};
pub use seats::{Backlog, backlog, set_backlog, set_token, token};
pub use snapshot::{Snapshot, Stored};

#[cfg(test)]
mod replication;
#[cfg(test)]
mod tests;
