//! Runs migrations: starts them, continues them entry by entry, and completes or abandons them.
//!
//! `recipes/migration.rs` describes how a migration works, and has its records.

use std::sync::Arc;

use quorate_model::{Code, Failure, PluginId};

use crate::{
    recipes::{
        migration::{MigrationFacts, Step, repeat},
        recipe_state::Status,
        scope::{Mode, Scope},
    },
    state::{State, calls::ApplyContext},
    types::{
        applied::Applied,
        recipe::{
            Done, Export, MIGRATION_MAX_BYTES, MIGRATION_STEPS_MAX, MIGRATION_WRITES_MAX, failed,
        },
    },
    znodes::{edit::Changed, tree::Tree},
};

impl State {
    /// Starts the migration of an instance to another component; [`State::step`] continues it.
    pub(crate) fn begin_migration(
        &mut self,
        name: &str,
        to: PluginId,
        from: u32,
        was: Status,
        context: &mut ApplyContext<'_>,
    ) {
        self.recipe_state.begin_migration(name, MigrationFacts::new(to, from, was));
        self.write_status(name, context);
    }

    /// Abandons a migration that is under way. The instance gets its earlier status back.
    pub(crate) fn stop_migration(&mut self, name: &str, applied: &mut Applied) {
        if let Some(migration) = self.recipe_state.end_migration(name)
            && migration.is_under_way()
        {
            self.recipe_state.update(name, |facts| facts.status = migration.facts.was);
            self.answer_queued(name, Code::Suspended, applied);
        }
    }

    /// Runs the next step of an instance's migration, and completes the migration after the last
    /// step.
    ///
    /// Before: it is under way, and there is fuel for a run.
    pub(crate) fn step(
        &mut self,
        name: &Arc<str>,
        context: &mut ApplyContext<'_>,
        applied: &mut Applied,
    ) {
        let done = self.run_step(name, context).and_then(|last| {
            if last {
                self.atomically(context, applied, |state, context, applied| {
                    state.switch(name, context, applied)
                })
            } else {
                Ok(())
            }
        });

        if let Err(failure) = done {
            self.recipe_state.fail_migration(name, failure);
            self.answer_queued(name, Code::Suspended, applied);
            self.write_status(name, context);
        }
    }

    /// Runs one step on the draft; returns true if it was the last one.
    fn run_step(
        &mut self,
        name: &Arc<str>,
        context: &mut ApplyContext<'_>,
    ) -> Result<bool, Failure> {
        let (_, instance) =
            self.recipe_state.instance(name).expect("the caller has checked that it exists");
        let instance = Arc::clone(instance);
        let migration =
            Arc::clone(instance.migration.as_ref().expect("the caller has checked that it exists"));
        let facts = &migration.facts;
        // The text of a failure is kept in `MigrationFacts`, so it is part of the digest. Changing
        // one needs a new feature level.
        if facts.steps >= MIGRATION_STEPS_MAX {
            return Err(failed(
                Code::LimitExceeded,
                format!(
                    "the migration took {MIGRATION_STEPS_MAX} steps and began anew {} times; a \
                     step should do more, or ends of sessions disturb it: activate again when \
                     fewer come and go",
                    facts.restarts
                ),
            ));
        }

        let draft = migration.draft().cloned().unwrap_or_else(|| self.tree.without_quotas());
        let run_context = context.next_run_context(&self.meta, None);
        let mut scope = Scope::new(
            Mode::Write,
            draft,
            self.sessions.clone(),
            self.recipe_state.clone(),
            (Arc::clone(name), Arc::clone(&instance)),
            run_context,
            Changed::new(),
        );
        scope.follow(migration.earlier().clone());

        let export = Export::Migrate { from: facts.from, cursor: facts.cursor.clone() };
        let (scope, result) = self.launch(name, facts.to, &export, scope, context);
        let cursor = match result.map_err(crate::types::recipe::Stop::failure)? {
            Done::More(cursor) => Some(cursor),
            _ => None,
        };

        let (draft, _, effects) = scope.into_parts();
        let step = Step {
            zxid: self.meta.last_zxid,
            wall_ms: self.meta.wall_ms,
            tick_ms: self.meta.tick_ms,
            effects,
        };
        let (writes, bytes) = step.size();
        if facts.writes + writes > MIGRATION_WRITES_MAX || facts.bytes + bytes > MIGRATION_MAX_BYTES
        {
            return Err(failed(
                Code::LimitExceeded,
                format!(
                    "the migration changes more than {MIGRATION_WRITES_MAX} things or \
                     {MIGRATION_MAX_BYTES} bytes; have the component take both layouts, or have \
                     less state"
                ),
            ));
        }

        let last = cursor.is_none();
        self.recipe_state.put_step(name, step, (writes, bytes), cursor, draft);
        Ok(last)
    }

    /// Applies the effects of all steps, and switches the instance to its new component.
    ///
    /// Errors: a quota refuses a change; the caller takes back the rest.
    fn switch(
        &mut self,
        name: &Arc<str>,
        context: &mut ApplyContext<'_>,
        applied: &mut Applied,
    ) -> Result<(), Failure> {
        let migration =
            self.recipe_state.end_migration(name).expect("the caller has checked that it exists");
        let (_, instance) =
            self.recipe_state.instance(name).expect("the caller has checked that it exists");
        let root = Arc::clone(&instance.facts.root);
        let to = migration.facts.to;
        let version = self
            .recipe_state
            .plugin(to)
            .expect("a component in use stays installed")
            .descriptor
            .state_version;

        let tick_ms = self.meta.tick_ms;
        for effect in migration.steps.values().flat_map(|step| &step.effects) {
            let repeated =
                self.edit_as_server(context, |edit| repeat(edit, &root, tick_ms, effect));
            repeated
                .map_err(|code| failed(code, "what the migration writes does not fit there"))?;
            self.perform(name, effect.clone(), context, applied);
        }

        self.switch_component(name, to, version, context);
        Ok(())
    }

    /// Restarts the migrations of instances whose znodes were changed; the first `before` changes
    /// are skipped.
    pub(crate) fn restart_affected_migrations(&mut self, changes: &Changed, before: usize) {
        if self.recipe_state.has_migrations() {
            for (change, _) in changes.iter().skip(before) {
                self.recipe_state.restart_migration_at(change.kind, &change.path);
            }
        }
    }

    /// Rebuilds the drafts after a snapshot was read.
    ///
    /// Errors: a message about the first one whose records contradict the tree.
    pub(crate) fn rebuild_drafts(&mut self) -> Result<(), String> {
        for name in self.recipe_state.migrating() {
            let draft = self.rebuild_draft(&name)?;
            self.recipe_state.set_draft(&name, draft);
        }
        Ok(())
    }

    fn rebuild_draft(&self, name: &str) -> Result<Tree, String> {
        let known = self
            .recipe_state
            .instance(name)
            .and_then(|(_, instance)| Some((instance, instance.migration.as_ref()?)));
        let (instance, migration) =
            known.ok_or_else(|| format!("instance {name} has no migration"))?;
        let draft = migration.rebuild_draft(&self.tree, &instance.facts.root);
        draft.map_err(|code| format!("the migration of instance {name} cannot be repeated: {code}"))
    }

    /// Checks each draft against its records.
    pub(crate) fn draft_invariants(&self) -> Result<(), String> {
        for name in self.recipe_state.migrating() {
            let recomputed = self.rebuild_draft(&name)?;
            let stored = self.recipe_state.instance(&name).and_then(|(_, instance)| {
                let draft = instance.migration.as_ref()?.draft()?;
                Some((draft, &instance.facts.root))
            });
            if let Some((draft, root)) = stored
                && draft.sum_under(root) != recomputed.sum_under(root)
            {
                return Err(format!("the draft of instance {name} is not what its steps made"));
            }
        }
        Ok(())
    }
}

#[cfg(test)]
#[path = "migration_test.rs"]
mod tests;
