//! Bounds the work of a run by what it has used so far.
//!
//! The cost of a step depends on the bytes that it handles, so a fixed number of steps is either
//! too many or too few. A recipe asks before each step whether the largest possible step still
//! fits, and leaves the rest to a timer at `now_ms`. The first step of a timer must always fit, or
//! the work never ends.
//!
//! A recipe that uses this module needs a cluster with feature level 6. Not here: the timer, which
//! the recipe sets.

use crate::context;

/// Fuel for what a run does after its last step: setting a timer, encoding the reply, returning.
const FINISHING_FUEL: u64 = 100_000;

/// Znodes that a run may have to write after its last step.
const FINISHING_WRITES: u32 = 4;

/// Returns whether the run can do a step that needs this much fuel, writes this many znodes,
/// answers one parked call and sends two events, and can still finish afterwards.
#[must_use]
pub fn allows(fuel: u64, writes: u32) -> bool {
    let left = context::remaining();
    left.fuel >= fuel + FINISHING_FUEL
        && left.writes >= writes + FINISHING_WRITES
        && left.completions >= 1
        && left.events > 2
}
