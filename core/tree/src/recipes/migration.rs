//! [`Migration`]: moves an instance to a component with another layout of its state.
//!
//! The new component's `migrate` runs step by step, as many steps in an entry as fit, on a *draft*:
//! a copy of the instance's znodes with the changes of the steps so far. What the steps did is kept
//! as their effects, which are all applied in the entry of the last step. Until then they are
//! invisible, and the old component answers queries from the unchanged state. If a step fails or
//! the migration exceeds its limits, the instance keeps its state, component and status.
//!
//! Calls and timers wait meanwhile. What the server itself removes (the ephemerals and parked calls
//! of a session that ends, znodes whose TTL ends) is removed at once. The old component runs the
//! hooks for it, because the state still has its layout. Then the migration restarts, since its
//! steps may have read what is gone.
//!
//! The effects are records, in digest and snapshot. The draft is derived from them and from the
//! tree, and is in neither. Not here: what starts and continues a migration (`state/migration.rs`).

use std::sync::Arc;

use bytes::Bytes;
use imbl::{OrdMap, OrdSet};
use quorate_model::{Code, Failure, PluginId, SessionId, Zxid};
use serde::{Deserialize, Serialize};

use crate::{
    recipes::{
        recipe_state::{Instance, Status},
        scope::EarlierEffects,
    },
    types::effects::{Effect, Lifetime},
    znodes::{
        edit::{Context, Edit},
        tree::Tree,
    },
};

/// Progress of a migration. After a failure it is kept until the next activation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MigrationFacts {
    /// The new component.
    pub to: PluginId,
    /// The version of the state before the migration.
    pub from: u32,
    /// The instance's status before, and again if it fails.
    pub was: Status,
    /// Number of steps so far, including those of discarded drafts.
    pub steps: u64,
    /// How often it had to restart.
    pub restarts: u64,
    /// Why it failed; `None` while it is under way.
    pub failure: Option<Failure>,
    /// The cursor for the next step.
    pub(crate) cursor: Option<Bytes>,
    /// Number of effects in the draft.
    pub(crate) writes: u64,
    /// Bytes of these effects.
    pub(crate) bytes: u64,
}

impl MigrationFacts {
    pub(crate) fn new(to: PluginId, from: u32, was: Status) -> Self {
        Self {
            to,
            from,
            was,
            steps: 0,
            restarts: 0,
            failure: None,
            cursor: None,
            writes: 0,
            bytes: 0,
        }
    }
}

/// What one step did, and when.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Step {
    pub(crate) zxid: Zxid,
    pub(crate) wall_ms: u64,
    pub(crate) tick_ms: u64,
    pub(crate) effects: Vec<Effect>,
}

impl Step {
    /// The number of effects and their bytes, as they count against the limits.
    pub(crate) fn size(&self) -> (u64, u64) {
        let bytes: usize = self.effects.iter().map(Effect::bytes).sum();
        (self.effects.len() as u64, bytes as u64)
    }
}

/// One migration; see the module documentation.
#[derive(Clone)]
pub(crate) struct Migration {
    pub(crate) facts: MigrationFacts,
    /// Steps that did something, by their numbers.
    pub(crate) steps: OrdMap<u64, Arc<Step>>,
    // Derived from the steps.
    draft: Option<Tree>,
    earlier: EarlierEffects,
    /// Sessions that own znodes which a step created.
    owners: OrdSet<SessionId>,
}

impl Migration {
    pub(crate) fn new(facts: MigrationFacts) -> Self {
        Self {
            facts,
            steps: OrdMap::new(),
            draft: None,
            earlier: EarlierEffects::default(),
            owners: OrdSet::new(),
        }
    }

    pub(crate) fn is_under_way(&self) -> bool {
        self.facts.failure.is_none()
    }

    /// Whether a restart would discard anything. Only the facts are checked, because they are the
    /// same on all nodes.
    pub(crate) fn has_begun(&self) -> bool {
        self.facts.cursor.is_some() || self.facts.writes > 0
    }

    /// Whether the draft has a znode of a session.
    pub(crate) fn owns(&self, session: SessionId) -> bool {
        self.owners.contains(&session)
    }

    /// Adds what a step did. The caller updates the facts and the draft.
    pub(crate) fn push(&mut self, number: u64, step: Step, instance: &Instance) {
        for effect in &step.effects {
            self.earlier.note(effect, &instance.timers);
            if let Effect::Create { life: Lifetime::Ephemeral(session), .. } = effect {
                self.owners.insert(*session);
            }
        }
        self.steps.insert(number, Arc::new(step));
    }

    /// Rebuilds the draft from its records: the current tree with the effects of the steps.
    ///
    /// Errors: a step cannot be repeated, so the records contradict the tree.
    pub(crate) fn rebuild_draft(&self, tree: &Tree, root: &str) -> Result<Tree, Code> {
        let mut draft = tree.without_quotas();
        for step in self.steps.values() {
            let context = Context::of_server(step.zxid, step.wall_ms, step.tick_ms);
            let mut edit = Edit::new(&mut draft, context);
            step.effects
                .iter()
                .try_for_each(|effect| repeat(&mut edit, root, step.tick_ms, effect))?;
        }
        Ok(draft)
    }
}

/// Applies an effect of a step to a tree. Effects that don't change the tree are skipped.
pub(crate) fn repeat(
    edit: &mut Edit<'_>,
    root: &str,
    tick_ms: u64,
    effect: &Effect,
) -> Result<(), Code> {
    match effect {
        Effect::Create { path, data, life } => {
            edit.create_for_recipe(path, false, data, life.kind(tick_ms), root).map(drop)
        }
        Effect::Set { path, data } => edit.set(path, Some(data), -1).map(drop),
        Effect::Delete { path } => edit.delete(path, -1),
        _ => Ok(()),
    }
}

impl Migration {
    /// Discards what the steps did.
    pub(crate) fn clear(&mut self) {
        (self.steps, self.draft) = (OrdMap::new(), None);
        (self.earlier, self.owners) = (EarlierEffects::default(), OrdSet::new());
        (self.facts.cursor, self.facts.writes, self.facts.bytes) = (None, 0, 0);
    }

    pub(crate) fn set_draft(&mut self, draft: Tree) {
        self.draft = Some(draft);
    }

    /// The tree with the changes of the steps; `None` before the first one.
    pub(crate) fn draft(&self) -> Option<&Tree> {
        self.draft.as_ref()
    }

    pub(crate) fn earlier(&self) -> &EarlierEffects {
        &self.earlier
    }

    pub(crate) fn owners(&self) -> &OrdSet<SessionId> {
        &self.owners
    }
}
