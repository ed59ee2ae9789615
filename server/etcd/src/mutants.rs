//! Deliberate bugs in watches, which the cluster simulation has to find (feature `mutants`).
//!
//! The switch is per thread, because a whole simulation runs in one thread. A build without the
//! feature contains neither this module nor the lines that ask it.

use std::cell::Cell;

/// A deliberate bug.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mutant {
    /// Some changes reach no watch.
    SkippedEvent,
    /// Progress is reported before the events up to its revision.
    EarlyProgress,
}

thread_local! {
    static ON: Cell<Option<Mutant>> = const { Cell::new(None) };
}

/// Activates one bug for this thread, or none.
pub fn switch(mutant: Option<Mutant>) {
    ON.set(mutant);
}

pub(crate) fn is_on(mutant: Mutant) -> bool {
    ON.get() == Some(mutant)
}
