//! [`Bounds`]: lets a caller with limited fuel or time plan a part of a group, and stop the planner
//! early.
//!
//! Not here: what the caller does with an incomplete plan.

use core::{cell::Cell, ops::Range};

/// Number of steps after which the caller is asked again. A step is one look at a member or a
/// replica.
const STEPS_BETWEEN_CHECKS: usize = 100_000;

/// What a plan is limited to.
pub struct Bounds<'a> {
    /// The resources to plan, as positions in [`Problem::resources`](crate::Problem). The others
    /// count for rules and balance, and their replicas move only to make room. A few empty places
    /// are filled there too.
    pub resources: Range<usize>,
    /// Returns whether the planner must stop. The plan then keeps all rules, but leaves out
    /// improvements.
    pub must_stop: &'a dyn Fn() -> bool,
}

impl core::fmt::Debug for Bounds<'_> {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        f.debug_struct("Bounds").field("resources", &self.resources).finish_non_exhaustive()
    }
}

/// Counts the planner's steps, so that the caller is asked rarely.
pub(crate) struct Effort<'a> {
    must_stop: &'a dyn Fn() -> bool,
    steps: Cell<usize>,
    stopped: Cell<bool>,
}

impl<'a> Effort<'a> {
    pub(crate) fn new(must_stop: &'a dyn Fn() -> bool) -> Effort<'a> {
        Effort { must_stop, steps: Cell::new(0), stopped: Cell::new(false) }
    }

    /// Counts steps that are about to be made. Returns `false` if the planner must stop instead.
    pub(crate) fn allows(&self, steps: usize) -> bool {
        self.steps.set(self.steps.get().saturating_add(steps));
        if self.steps.get() >= STEPS_BETWEEN_CHECKS && !self.stopped.get() {
            self.steps.set(0);
            self.stopped.set((self.must_stop)());
        }

        !self.stopped.get()
    }

    /// Returns whether the caller has stopped the planner.
    pub(crate) fn is_stopped(&self) -> bool {
        self.stopped.get()
    }
}
