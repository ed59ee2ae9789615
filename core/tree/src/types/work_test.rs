//! Counts steps that could grow with the state, so that tests can limit work without measuring
//! time.
//!
//! It exists only in the unit tests. The count is per thread, like a test.

use std::cell::Cell;

thread_local! {
    static STEPS: Cell<usize> = const { Cell::new(0) };
}

/// Counts one step.
pub(crate) fn step() {
    STEPS.set(STEPS.get() + 1);
}

/// Returns the number of steps that `work` has made.
pub(crate) fn steps_of(work: impl FnOnce()) -> usize {
    let before = STEPS.get();
    work();
    STEPS.get() - before
}
