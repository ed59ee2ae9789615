//! Converts the [`RecipeState`] to and from the records of a snapshot, and checks its indexes
//! against the records.

use std::sync::Arc;

use imbl::{OrdMap, OrdSet};
use quorate_model::{PluginId, SessionId, Zxid};

use super::RecipeState;
use super::records::{
    Instance, InstanceFacts, NoticeKey, Pending, Plugin, Status, StoredNotice, Ticket, TicketState,
    Timer, Upload, pending_record,
};
use crate::{
    recipes::migration::{Migration, MigrationFacts, Step},
    types::{
        digest::Digest,
        recipe::{FAULTS_MAX, SET_ASIDE_MAX},
        trust::Key,
    },
};

impl RecipeState {
    // ---- as a whole

    /// The records, in the order in which a snapshot holds them.
    pub(crate) fn contents(&self) -> Contents<'_> {
        Contents { recipe_state: self }
    }

    /// Builds the state from its records.
    ///
    /// Errors: a message about the first record that contradicts another.
    pub(crate) fn restore(records: Restored) -> Result<Self, String> {
        let Restored { epoch, plugins, upload, instances, tickets, notices, keys } = records;
        let mut recipe_state = Self { epoch, keys, ..Self::default() };
        for (id, plugin) in plugins {
            recipe_state.put_plugin(id, plugin);
        }
        recipe_state.set_upload(upload);

        let mut migrations = Vec::new();
        for RestoredInstance { name, facts, timers, pending, migration } in instances {
            if recipe_state.instances.contains_key(&name) {
                return Err(format!("instance {name} occurs twice"));
            }
            recipe_state.add_instance(Arc::clone(&name), facts);
            for (timer, what) in timers {
                recipe_state.set_timer(&name, &timer, what);
            }
            for (number, item) in pending {
                match item {
                    Pending::SetAside { .. } => recipe_state.set_aside(&name, item),
                    Pending::Hook(_) | Pending::Call { .. } => {
                        recipe_state.insert_pending(&name, number, item)
                    }
                }
            }
            migrations.extend(migration.map(|migration| (name, migration)));
        }

        for ticket in tickets {
            recipe_state.put_ticket(ticket);
        }

        // After the parked calls, because adding those restarts migrations.
        for (name, (facts, steps)) in migrations {
            let Some((_, instance)) = recipe_state.instance(&name) else { continue };
            let mut migration = Migration::new(facts);
            for (number, step) in steps {
                if number > migration.facts.steps
                    || migration.steps.get_max().is_some_and(|(last, _)| *last >= number)
                {
                    return Err(format!(
                        "the migration of instance {name}: step {number} is out of order"
                    ));
                }
                migration.push(number, step, instance);
            }
            recipe_state.put_migration(&name, migration);
        }

        for (key, note) in notices {
            recipe_state.digest.add(Self::notice_term(&key, &note));
            if recipe_state.notices.insert(key, Arc::new(note)).is_some() {
                return Err(format!("a notice of session {} occurs twice", key.0));
            }
        }
        Ok(recipe_state)
    }

    pub(crate) fn recompute_digest(&self) -> Digest {
        let keys = self.keys.clone();
        let upload = self.upload.clone();
        let mut fresh = Self { epoch: self.epoch, keys, upload, ..Self::default() };

        let mut sum = Digest::default();
        self.plugins.iter().for_each(|(id, plugin)| sum.add(Self::plugin_term(*id, plugin)));
        for (name, instance) in &self.instances {
            sum.add(Self::facts_term(name, &instance.facts));
            instance
                .timers
                .iter()
                .for_each(|(timer, what)| sum.add(Self::timer_term(name, timer, what)));
            instance
                .pending_records()
                .for_each(|(number, item)| sum.add(pending_record(name, number, item)));
            instance
                .migration
                .iter()
                .for_each(|migration| sum.add(Self::migration_term(name, migration)));
        }
        self.tickets.values().for_each(|ticket| sum.add(Self::ticket_term(ticket)));
        self.notices.iter().for_each(|(key, note)| sum.add(Self::notice_term(key, note)));

        fresh.digest = sum;
        fresh.digest()
    }

    /// Checks every index against the records.
    pub(crate) fn invariants(&self) -> Result<(), String> {
        let mut parked = OrdMap::new();
        let mut deadlines = OrdSet::new();
        let mut due = OrdSet::new();
        let mut busy = OrdSet::new();
        let mut migrating = OrdSet::new();
        let mut by_instance: OrdMap<Arc<str>, OrdSet<Zxid>> = OrdMap::new();
        for (key, ticket) in &self.tickets {
            if *key != (ticket.session, ticket.seq) {
                return Err(format!("a ticket of {} is kept as {key:?}", ticket.session));
            }
            if let TicketState::Parked { id, park } = &ticket.state {
                parked.insert(*id, *key);
                deadlines.extend(park.deadline_ms.map(|at| (at, *id)));
                by_instance.entry(Arc::clone(&ticket.instance)).or_default().insert(*id);
            }
        }

        for (name, instance) in &self.instances {
            if instance.parked != by_instance.remove(name).unwrap_or_default()
                || instance.by_tag.len() != instance.parked.len()
            {
                return Err(format!(
                    "instance {name}: its parked calls are not those of the tickets"
                ));
            }

            if instance.runs() {
                due.extend(
                    instance
                        .timers
                        .iter()
                        .map(|(timer, what)| (what.at_ms, Arc::clone(name), Arc::clone(timer))),
                );
                if !instance.pending.is_empty() {
                    busy.insert(Arc::clone(name));
                }
            }

            let under_way =
                instance.migration.as_ref().filter(|migration| migration.is_under_way());
            if under_way.is_some() != instance.migrates() {
                return Err(format!("instance {name}: its status is {:?}", instance.facts.status));
            }
            if let Some(migration) = under_way {
                migrating.insert(Arc::clone(name));
                busy.insert(Arc::clone(name));
                self.check_migration(name, instance, migration)?;
            }

            let queued = instance
                .pending
                .values()
                .filter(|item| matches!(***item, Pending::Call { .. }))
                .count();
            if queued != instance.queued || instance.facts.faults > FAULTS_MAX {
                return Err(format!(
                    "instance {name}: {queued} calls wait, counted {}",
                    instance.queued
                ));
            }
            if instance.set_aside.len() > SET_ASIDE_MAX {
                return Err(format!(
                    "instance {name}: {} hooks are set aside",
                    instance.set_aside.len()
                ));
            }
            if instance.runs()
                && instance.facts.plugin.is_none_or(|plugin| !self.plugins.contains_key(&plugin))
            {
                return Err(format!("instance {name} runs without a component"));
            }
        }

        if let Some((stray, _)) = by_instance.get_min() {
            return Err(format!("parked calls of {stray}, which is no instance"));
        }
        let stored =
            (self.parked.clone(), self.deadlines.clone(), self.due.clone(), self.busy.clone());
        if (parked, deadlines, due, busy) != stored || migrating != self.migrating {
            return Err("the indexes of recipes are not those of their records".into());
        }
        Ok(())
    }

    /// Checks the values derived from a migration's steps against the steps.
    pub(super) fn check_migration(
        &self,
        name: &str,
        instance: &Instance,
        migration: &Migration,
    ) -> Result<(), String> {
        let wrong = |what: &str| Err(format!("the migration of instance {name}: {what}"));
        let facts = &migration.facts;
        if !self.plugins.contains_key(&facts.to) {
            return wrong("its component is not installed");
        }

        let mut again = Migration::new(facts.clone());
        for (number, step) in &migration.steps {
            again.push(*number, (**step).clone(), instance);
        }
        if again.earlier() != migration.earlier() || again.owners() != migration.owners() {
            return wrong("what is kept of its steps is not what they did");
        }

        let effects: usize = migration.steps.values().map(|step| step.effects.len()).sum();
        if effects as u64 != facts.writes || facts.was == Status::Migrating {
            return wrong("its facts contradict its steps");
        }
        Ok(())
    }

    /// Sessions that have tickets or notices.
    pub(crate) fn owners(&self) -> impl Iterator<Item = SessionId> {
        self.tickets.keys().map(|key| key.0).chain(self.notices.keys().map(|key| key.0))
    }
}

/// The records that a snapshot contains.
pub(crate) struct Contents<'a> {
    pub(super) recipe_state: &'a RecipeState,
}

impl<'a> Contents<'a> {
    pub(crate) fn epoch(&self) -> u32 {
        self.recipe_state.epoch
    }

    pub(crate) fn tickets(&self) -> impl ExactSizeIterator<Item = &'a Arc<Ticket>> {
        self.recipe_state.tickets.values()
    }

    pub(crate) fn notices(
        &self,
    ) -> impl ExactSizeIterator<Item = (&'a NoticeKey, &'a Arc<StoredNotice>)> {
        self.recipe_state.notices.iter()
    }
}

/// The records read from a snapshot.
#[derive(Default)]
pub(crate) struct Restored {
    pub(crate) epoch: u32,
    pub(crate) plugins: Vec<(PluginId, Plugin)>,
    pub(crate) upload: Option<Upload>,
    pub(crate) instances: Vec<RestoredInstance>,
    pub(crate) tickets: Vec<Ticket>,
    pub(crate) notices: Vec<(NoticeKey, StoredNotice)>,
    pub(crate) keys: OrdSet<Key>,
}

/// One instance read from a snapshot.
pub(crate) struct RestoredInstance {
    pub(crate) name: Arc<str>,
    pub(crate) facts: InstanceFacts,
    pub(crate) timers: Vec<(Arc<str>, Timer)>,
    pub(crate) pending: Vec<(u64, Pending)>,
    pub(crate) migration: Option<RestoredMigration>,
}

/// A migration read from a snapshot: its facts, and its steps with their numbers.
pub(crate) type RestoredMigration = (MigrationFacts, Vec<(u64, Step)>);
