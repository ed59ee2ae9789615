//! Hooks that are too large for one run (docs/decisions/0035).
//!
//! The end of a session is reported in portions. A portion that exceeds its budget is split in
//! halves, down to a single item. A hook that can't be split gets a larger budget with each
//! failure. Hooks keep their order throughout. If the largest budget isn't enough, the hook is set
//! aside for an operator, and the instance continues without it.
//!
//! All of this begins with [`FEATURE_LEVEL_BOUNDED_HOOKS`]. Not here: running hooks and counting
//! failures (`hooks.rs`).

use std::sync::Arc;

use quorate_model::Code;

use super::ApplyContext;
use crate::{
    recipes::recipe_state::{InstanceFacts, Pending, Status},
    state::{FEATURE_LEVEL_BOUNDED_HOOKS, State},
    types::{
        effects::Child,
        recipe::{
            Export, FAULTS_MAX, HOOK_BUDGETS, HOOK_PORTION, HOOK_PORTION_BYTES, LostCall,
            SET_ASIDE_MAX,
        },
    },
};

/// The removed znodes and lost calls of one run of `on-session-closed`.
type Portion = (Vec<Child>, Vec<LostCall>);

/// Divides what a session has left into portions of at most [`HOOK_PORTION`] items and `bytes_max`
/// bytes. An item that is larger gets a portion of its own. There is at least one portion, which
/// may be empty.
pub(super) fn portions(removed: Vec<Child>, lost: Vec<LostCall>, bytes_max: usize) -> Vec<Portion> {
    let mut portions = Portions { full: Vec::new(), last: Portion::default(), bytes: 0, bytes_max };
    for child in removed {
        portions.make_room(child.name.len() + child.node.data.len());
        portions.last.0.push(child);
    }
    for call in lost {
        portions.make_room(call.tag.len() + call.note.len());
        portions.last.1.push(call);
    }

    portions.full.push(portions.last);
    portions.full
}

struct Portions {
    full: Vec<Portion>,
    last: Portion,
    /// The size of `last`.
    bytes: usize,
    bytes_max: usize,
}

impl Portions {
    /// Begins another portion if the last one has no room for an item of this size.
    fn make_room(&mut self, bytes: usize) {
        let items = self.last.0.len() + self.last.1.len();
        if items == HOOK_PORTION || items > 0 && self.bytes + bytes > self.bytes_max {
            self.full.push(std::mem::take(&mut self.last));
            self.bytes = 0;
        }
        self.bytes += bytes;
    }
}

/// Returns the two halves of a hook; `None` if it has fewer than two items.
fn halves(hook: &Export) -> Option<[Export; 2]> {
    let Export::SessionClosed { session, why, removed, lost } = hook else { return None };
    let half = (removed.len() + lost.len()) / 2;
    if half == 0 {
        return None;
    }

    let (first_removed, other_removed) = removed.split_at(half.min(removed.len()));
    let (first_lost, other_lost) = lost.split_at(half - first_removed.len());
    let halves = [(first_removed, first_lost), (other_removed, other_lost)];
    Some(halves.map(|(removed, lost)| Export::SessionClosed {
        session: *session,
        why: *why,
        removed: removed.to_vec(),
        lost: lost.to_vec(),
    }))
}

/// Whether a run that has failed with this code may succeed with a larger budget.
fn exceeds_budget(code: Code) -> bool {
    matches!(code, Code::OutOfFuel | Code::LimitExceeded)
}

impl State {
    /// The maximum size of a portion, in bytes.
    pub(super) fn hook_portion_bytes(&self) -> usize {
        if self.meta.feature_level >= FEATURE_LEVEL_BOUNDED_HOOKS {
            HOOK_PORTION_BYTES
        } else {
            usize::MAX
        }
    }

    /// Returns the budget of an instance's next hook, as a multiple of the usual one.
    pub(super) fn hook_budget(&self, instance: &InstanceFacts) -> u32 {
        if self.meta.feature_level < FEATURE_LEVEL_BOUNDED_HOOKS
            || !instance.last_fault.is_some_and(exceeds_budget)
        {
            return 1;
        }
        HOOK_BUDGETS[instance.faults.min(FAULTS_MAX - 1) as usize]
    }

    /// Replaces the first hook of an instance, which has failed with `code`, by its halves. Returns
    /// `false` if it can't be split, or if less work wouldn't help.
    pub(super) fn split_hook(
        &mut self,
        name: &Arc<str>,
        number: u64,
        hook: &Export,
        code: Code,
    ) -> bool {
        // A guest that runs out of memory traps.
        let may_be_too_large = exceeds_budget(code) || code == Code::Trapped;
        if self.meta.feature_level < FEATURE_LEVEL_BOUNDED_HOOKS || !may_be_too_large {
            return false;
        }
        let Some([first, second]) = halves(hook) else { return false };

        self.recipe_state.remove_pending(name, number);
        self.recipe_state.push_pending_front(name, Pending::Hook(second));
        self.recipe_state.push_pending_front(name, Pending::Hook(first));
        true
    }

    /// Takes the first hook of an instance, which has failed with `code`, out of the queue and
    /// keeps it. Returns `false` if it has attempts left, if its size isn't the problem, or if
    /// there is no room for it.
    pub(super) fn set_hook_aside(
        &mut self,
        name: &str,
        number: u64,
        hook: &Export,
        code: Code,
        context: &mut ApplyContext<'_>,
    ) -> bool {
        let Some((_, instance)) = self.recipe_state.instance(name) else { return false };
        let is_too_large = exceeds_budget(code) && instance.facts.faults + 1 >= FAULTS_MAX;
        let has_room = instance.set_aside.len() < SET_ASIDE_MAX;
        if self.meta.feature_level < FEATURE_LEVEL_BOUNDED_HOOKS || !is_too_large || !has_room {
            return false;
        }

        self.recipe_state.remove_pending(name, number);
        self.recipe_state.set_aside(name, Pending::SetAside { hook: hook.clone(), code });
        self.recipe_state.update(name, |facts| {
            facts.faults = 0;
            facts.last_fault = Some(code);
        });
        self.write_status(name, context);
        true
    }

    /// Resumes the instances that were suspended because a hook exceeded its budget. This happens
    /// once, when the cluster reaches the feature level from which such hooks succeed.
    pub(crate) fn resume_instances_with_large_hooks(&mut self, context: &mut ApplyContext<'_>) {
        let was_too_large = |facts: &InstanceFacts| {
            facts.status == Status::Suspended
                && facts.faults >= FAULTS_MAX
                && facts.last_fault.is_some_and(exceeds_budget)
        };
        let suspended =
            self.recipe_state.instances().filter(|(_, instance)| was_too_large(&instance.facts));
        let names: Vec<Arc<str>> = suspended.map(|(name, _)| Arc::clone(name)).collect();

        for name in names {
            self.recipe_state.update(&name, |facts| {
                facts.status = Status::Active;
                facts.faults = 0;
            });
            self.write_status(&name, context);
        }
    }
}
