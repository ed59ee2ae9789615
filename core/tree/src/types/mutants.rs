//! Deliberate bugs, one at a time, which the cluster simulation has to find (feature `mutants`).
//!
//! They are built in where such a bug would be: here, and in the server. The switch is per thread,
//! because a whole simulation runs in one thread. A build without the feature contains neither this
//! module nor the lines that ask it.

use std::cell::Cell;

/// A deliberate bug.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mutant {
    /// A linearizable read skips its barrier.
    StaleRead,
    /// Some changes reach no watch.
    DroppedEvent,
    /// Sessions expire too early.
    EarlyExpiry,
    /// A write that was proposed again runs again.
    DoubleApply,
}

thread_local! {
    static ON: Cell<Option<Mutant>> = const { Cell::new(None) };
}

/// Activates one bug for this thread, or none.
pub fn switch(mutant: Option<Mutant>) {
    ON.set(mutant);
}

/// Whether this bug is active.
pub fn is_on(mutant: Mutant) -> bool {
    ON.get() == Some(mutant)
}
