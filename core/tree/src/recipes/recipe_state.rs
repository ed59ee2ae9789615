//! [`RecipeState`]: the replicated state of recipes that is not in znodes: components, instances,
//! tickets, timers, notices.
//!
//! | part | holds |
//! |---|---|
//! | keys | public keys whose signatures of components are trusted |
//! | plugins | admitted components by the hash of their bytes, with their descriptors |
//! | instances | name -> component, status, timers, parked calls, pending hooks and calls, hooks set aside, migration |
//! | tickets | (session, seq) -> a deferred call: waiting to run, parked, or answered and not acknowledged |
//! | notices | messages of recipes to a session, until acknowledged |
//!
//! Every record is one term of the digest: the hash of its key and its postcard bytes. Indexes
//! (which timer is due, which instance has something to run) are derived from the records and are
//! in neither digest nor snapshot. Each mutator keeps both up to date. A clone is O(1).
//!
//! Not here: what calls do (`state/calls.rs`), what a run may access (`scope.rs`), znodes.

mod answers;
mod contents;
mod records;

use std::sync::Arc;

use bytes::Bytes;
use imbl::{OrdMap, OrdSet};
use quorate_model::{EventKind, Failure, PluginId, SessionId, Zxid};
use xxhash_rust::xxh3::xxh3_128;

use crate::{
    recipes::migration::{Migration, MigrationFacts, Step},
    types::{
        digest::{Digest, Term, record},
        recipe::{Interest, RECIPES_ROOT},
        trust::Key,
    },
    znodes::tree::Tree,
};
use records::{NoticeKey, TicketKey, pending_record};

pub(crate) use contents::{Restored, RestoredInstance, RestoredMigration};
pub(crate) use records::{Instance, Pending, StoredNotice, Ticket, TicketState, Timer, Upload};
pub use records::{InstanceFacts, Plugin, Status};

/// By how much the numbers of pending runs are raised to make room before the first one. This is so
/// much that it happens only once until all of them have run.
const PENDING_GAP: u64 = 1 << 32;

/// The records of recipes, with their indexes; see the module documentation.
#[derive(Clone, Default)]
pub(crate) struct RecipeState {
    /// The engine epoch; 0 if it was never set, which counts as the first.
    epoch: u32,
    /// Keys whose signatures are trusted.
    keys: OrdSet<Key>,
    plugins: OrdMap<PluginId, Arc<Plugin>>,
    upload: Option<Arc<Upload>>,
    instances: OrdMap<Arc<str>, Arc<Instance>>,
    tickets: OrdMap<TicketKey, Arc<Ticket>>,
    notices: OrdMap<NoticeKey, Arc<StoredNotice>>,
    digest: Digest,
    // Indexes.
    parked: OrdMap<Zxid, TicketKey>,
    deadlines: OrdSet<(u64, Zxid)>,
    due: OrdSet<(u64, Arc<str>, Arc<str>)>,
    busy: OrdSet<Arc<str>>,
    /// Instances whose migration is under way.
    migrating: OrdSet<Arc<str>>,
    /// Instances that are notified of the end of every session.
    session_end_listeners: OrdSet<Arc<str>>,
}

/// Selects a component of an instance.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Component {
    /// The current one.
    Current,
    /// The current one, or the previous one if there is none.
    CurrentOrLast,
}

impl RecipeState {
    /// Whether there are no records.
    pub(crate) fn is_empty(&self) -> bool {
        self.epoch == 0
            && self.keys.is_empty()
            && self.plugins.is_empty()
            && self.upload.is_none()
            && self.instances.is_empty()
            && self.tickets.is_empty()
            && self.notices.is_empty()
    }

    pub(crate) fn digest(&self) -> Digest {
        let mut digest = self.digest;
        if self.epoch != 0 {
            digest.add(Term::new(b'E').u32(self.epoch).finish());
        }
        self.keys.iter().for_each(|key| digest.add(Term::new(b'k').hashed(key).finish()));
        if let Some(upload) = &self.upload {
            let Upload { plugin, author, descriptor, total, bytes } = &**upload;
            digest.add(record(b'u', &(plugin, total), &(author, descriptor, xxh3_128(bytes))));
        }
        digest
    }

    // ---- engine and components

    pub(crate) fn epoch(&self) -> u32 {
        self.epoch.max(crate::types::recipe::EPOCH_FIRST)
    }

    /// The epoch as it was set; 0 if it never was.
    pub(crate) fn epoch_set(&self) -> u32 {
        self.epoch
    }

    pub(crate) fn set_epoch(&mut self, epoch: u32) {
        self.epoch = epoch;
    }

    pub(crate) fn keys(&self) -> impl ExactSizeIterator<Item = &Key> {
        self.keys.iter()
    }

    pub(crate) fn set_keys(&mut self, keys: OrdSet<Key>) {
        self.keys = keys;
    }

    pub(crate) fn plugin(&self, id: PluginId) -> Option<&Arc<Plugin>> {
        self.plugins.get(&id)
    }

    pub(crate) fn plugins(&self) -> impl Iterator<Item = (PluginId, &Arc<Plugin>)> {
        self.plugins.iter().map(|(id, plugin)| (*id, plugin))
    }

    pub(crate) fn plugin_count(&self) -> usize {
        self.plugins.len()
    }

    fn plugin_term(id: PluginId, plugin: &Plugin) -> Digest {
        // The id is the hash of the bytes.
        record(b'p', &id, &(plugin.author, &plugin.descriptor))
    }

    pub(crate) fn put_plugin(&mut self, id: PluginId, plugin: Plugin) {
        self.remove_plugin(id);
        self.digest.add(Self::plugin_term(id, &plugin));
        self.plugins.insert(id, Arc::new(plugin));
    }

    pub(crate) fn remove_plugin(&mut self, id: PluginId) -> Option<Arc<Plugin>> {
        let plugin = self.plugins.remove(&id)?;
        self.digest.sub(Self::plugin_term(id, &plugin));
        Some(plugin)
    }

    /// Whether an instance uses a component, migrates to it, or may roll back to it.
    pub(crate) fn needs(&self, id: PluginId) -> bool {
        self.instances.values().any(|instance| {
            let migration =
                instance.migration.as_ref().filter(|migration| migration.is_under_way());
            [
                instance.facts.plugin,
                instance.facts.previous,
                migration.map(|migration| migration.facts.to),
            ]
            .contains(&Some(id))
        })
    }

    pub(crate) fn upload(&self) -> Option<&Arc<Upload>> {
        self.upload.as_ref()
    }

    pub(crate) fn set_upload(&mut self, upload: Option<Upload>) {
        self.upload = upload.map(Arc::new);
    }

    pub(crate) fn take_upload(&mut self) -> Option<Upload> {
        self.upload
            .take()
            .map(|upload| Arc::try_unwrap(upload).unwrap_or_else(|shared| (*shared).clone()))
    }

    /// Returns the upload for a change in place; it is copied first if a view shares it.
    pub(crate) fn upload_mut(&mut self) -> Option<&mut Upload> {
        self.upload.as_mut().map(Arc::make_mut)
    }

    // ---- instances

    pub(crate) fn instance(&self, name: &str) -> Option<(&Arc<str>, &Arc<Instance>)> {
        self.instances.get_key_value(name)
    }

    pub(crate) fn instances(&self) -> impl Iterator<Item = (&Arc<str>, &Arc<Instance>)> {
        self.instances.iter()
    }

    pub(crate) fn instance_count(&self) -> usize {
        self.instances.len()
    }

    fn facts_term(name: &str, facts: &InstanceFacts) -> Digest {
        record(b'i', &name, facts)
    }

    pub(crate) fn add_instance(&mut self, name: Arc<str>, facts: InstanceFacts) {
        self.digest.add(Self::facts_term(&name, &facts));
        self.instances.insert(Arc::clone(&name), Arc::new(Instance::new(facts)));
        self.index_instance(&name);
    }

    /// Removes an instance with its timers, its migration, and the hooks and calls that it had
    /// still to run. The caller handles its tickets.
    pub(crate) fn remove_instance(&mut self, name: &str) {
        let Some((name, instance)) = self.instances.remove_with_key(name) else { return };
        self.digest.sub(Self::facts_term(&name, &instance.facts));
        for (timer, what) in &instance.timers {
            self.digest.sub(record(b'w', &(&*name, timer), &**what));
            self.due.remove(&(what.at_ms, Arc::clone(&name), Arc::clone(timer)));
        }
        for (number, pending) in instance.pending_records() {
            self.digest.sub(pending_record(&name, number, pending));
        }
        if let Some(migration) = &instance.migration {
            self.digest.sub(Self::migration_term(&name, migration));
        }

        self.busy.remove(&name);
        self.migrating.remove(&name);
        self.session_end_listeners.remove(&name);
    }

    /// Changes the facts of an instance.
    pub(crate) fn update(&mut self, name: &str, change: impl FnOnce(&mut InstanceFacts)) {
        let Some(instance) = self.instances.get_mut(name).map(Arc::make_mut) else { return };
        let was_running = instance.runs();
        self.digest.sub(Self::facts_term(name, &instance.facts));
        change(&mut instance.facts);
        self.digest.add(Self::facts_term(name, &instance.facts));

        let name: Arc<str> = name.into();
        if instance.runs() != was_running {
            self.index_timers(&name);
        }
        self.index_instance(&name);
    }

    /// Updates the index of due timers for an instance. Timers of an instance that isn't active are
    /// never due.
    fn index_timers(&mut self, name: &Arc<str>) {
        let Some(instance) = self.instances.get(name) else { return };
        for (timer, what) in &instance.timers {
            let key = (what.at_ms, Arc::clone(name), Arc::clone(timer));
            if instance.runs() {
                self.due.insert(key);
            } else {
                self.due.remove(&key);
            }
        }
    }

    /// Updates the other indexes for an instance.
    fn index_instance(&mut self, name: &Arc<str>) {
        let Some(instance) = self.instances.get(name) else { return };
        for (index, belongs) in
            [(&mut self.busy, instance.is_busy()), (&mut self.migrating, instance.migrates())]
        {
            if belongs {
                index.insert(Arc::clone(name));
            } else {
                index.remove(name);
            }
        }

        let plugin = instance.facts.plugin.and_then(|plugin| self.plugins.get(&plugin));
        if plugin.is_some_and(|plugin| plugin.descriptor.session_closed == Some(Interest::All)) {
            self.session_end_listeners.insert(Arc::clone(name));
        } else {
            self.session_end_listeners.remove(name);
        }
    }

    /// Whether a component of an instance wants to be notified when a session ends that the
    /// instance knows.
    pub(crate) fn wants_session_ends(&self, name: &str, component: Component) -> bool {
        let facts = self.instances.get(name).map(|instance| &instance.facts);
        let plugin = facts.and_then(|facts| match component {
            Component::Current => facts.plugin,
            Component::CurrentOrLast => facts.plugin.or(facts.previous),
        });
        plugin
            .and_then(|plugin| self.plugins.get(&plugin))
            .is_some_and(|p| p.descriptor.session_closed.is_some())
    }

    /// Instances that are notified of the end of every session, in order.
    pub(crate) fn session_end_listeners(&self) -> impl Iterator<Item = &Arc<str>> {
        self.session_end_listeners.iter()
    }

    // ---- pending hooks and calls

    pub(crate) fn push_pending(&mut self, name: &str, pending: Pending) {
        let Some((name, instance)) = self.instance(name) else { return };
        let number = instance.pending.get_max().map_or(0, |(last, _)| last + 1);
        let name = Arc::clone(name);
        self.insert_pending(&name, number, pending);
    }

    /// Adds a run before all others of an instance.
    pub(crate) fn push_pending_front(&mut self, name: &Arc<str>, pending: Pending) {
        let Some(instance) = self.instances.get(name) else { return };
        let mut first = instance.pending.get_min().map_or(PENDING_GAP, |(first, _)| *first);

        if first == 0 {
            // The last run moves first, so that no number is used twice.
            let waiting = instance.pending.clone();
            for (number, run) in waiting.iter().rev() {
                self.remove_pending(name, *number);
                self.insert_pending(name, number + PENDING_GAP, Pending::clone(run));
            }
            first = PENDING_GAP;
        }
        self.insert_pending(name, first - 1, pending);
    }

    fn insert_pending(&mut self, name: &Arc<str>, number: u64, pending: Pending) {
        let Some(instance) = self.instances.get_mut(name).map(Arc::make_mut) else { return };
        self.digest.add(pending_record(name, number, &pending));
        instance.queued += usize::from(matches!(pending, Pending::Call { .. }));
        instance.pending.insert(number, Arc::new(pending));
        if instance.is_busy() {
            self.busy.insert(Arc::clone(name));
        }
    }

    pub(crate) fn first_pending(&self, name: &str) -> Option<(u64, Arc<Pending>)> {
        let (number, pending) = self.instances.get(name)?.pending.get_min()?;
        Some((*number, Arc::clone(pending)))
    }

    pub(crate) fn remove_pending(&mut self, name: &str, number: u64) {
        let Some(instance) = self.instances.get_mut(name).map(Arc::make_mut) else { return };
        let Some(pending) = instance.pending.remove(&number) else { return };
        instance.queued -= usize::from(matches!(*pending, Pending::Call { .. }));
        self.digest.sub(pending_record(name, number, &pending));
        if !instance.is_busy() {
            self.busy.remove(name);
        }
    }

    /// Keeps a [`Pending::SetAside`] outside of the instance's queue. The same record is kept only
    /// once, so that a timer that is set again and again doesn't use up the room.
    pub(crate) fn set_aside(&mut self, name: &str, hook: Pending) {
        let Some(instance) = self.instances.get_mut(name).map(Arc::make_mut) else { return };
        if instance.set_aside.iter().all(|known| **known != hook) {
            self.digest.add(pending_record(name, instance.set_aside.len() as u64, &hook));
            instance.set_aside.push(Arc::new(hook));
        }
    }

    /// Moves the hooks that were set aside to the front of the instance's queue, in their order.
    pub(crate) fn requeue_set_aside(&mut self, name: &str) {
        let Some(instance) = self.instances.get_mut(name).map(Arc::make_mut) else { return };
        let records = std::mem::take(&mut instance.set_aside);

        let name: Arc<str> = name.into();
        for (number, record) in records.iter().enumerate().rev() {
            self.digest.sub(pending_record(&name, number as u64, record));
            if let Pending::SetAside { hook, .. } = &**record {
                self.push_pending_front(&name, Pending::Hook(hook.clone()));
            }
        }
    }

    /// Instances that have something to run, in order.
    pub(crate) fn busy(&self) -> Vec<Arc<str>> {
        self.busy.iter().cloned().collect()
    }

    // ---- migrations

    /// The digest terms of a migration's facts and of all its steps.
    fn migration_term(name: &str, migration: &Migration) -> Digest {
        let mut sum = record(b'g', &name, &migration.facts);
        migration
            .steps
            .iter()
            .for_each(|(number, step)| sum.add(Self::step_term(name, *number, step)));
        sum
    }

    fn step_term(name: &str, number: u64, step: &Step) -> Digest {
        record(b'G', &(name, number), step)
    }

    /// Changes a migration and updates the digest.
    fn update_migration(&mut self, name: &str, change: impl FnOnce(&mut Migration)) {
        let Some(instance) = self.instances.get_mut(name).map(Arc::make_mut) else { return };
        let Some(migration) = instance.migration.as_mut().map(Arc::make_mut) else { return };
        self.digest.sub(Self::migration_term(name, migration));
        change(migration);
        self.digest.add(Self::migration_term(name, migration));
    }

    pub(crate) fn begin_migration(&mut self, name: &str, facts: MigrationFacts) {
        self.put_migration(name, Migration::new(facts));
        self.update(name, |facts| facts.status = Status::Migrating);
    }

    fn put_migration(&mut self, name: &str, migration: Migration) {
        self.end_migration(name);
        let Some(instance) = self.instances.get_mut(name).map(Arc::make_mut) else { return };
        self.digest.add(Self::migration_term(name, &migration));
        instance.migration = Some(Arc::new(migration));
    }

    /// Removes a migration, or the record of a failed one. The caller sets the instance's status.
    pub(crate) fn end_migration(&mut self, name: &str) -> Option<Arc<Migration>> {
        let migration = self.instances.get_mut(name).map(Arc::make_mut)?.migration.take()?;
        self.digest.sub(Self::migration_term(name, &migration));
        Some(migration)
    }

    /// Records the failure of a migration. The instance gets its earlier status back.
    pub(crate) fn fail_migration(&mut self, name: &str, failure: Failure) {
        let code = failure.code;
        self.update_migration(name, |migration| {
            migration.clear();
            migration.facts.failure = Some(failure);
        });
        let was = self
            .instances
            .get(name)
            .and_then(|instance| Some(instance.migration.as_ref()?.facts.was));
        self.update(name, |facts| {
            facts.status = was.unwrap_or(facts.status);
            facts.last_fault = Some(code);
        });
    }

    /// Stores what a step did. `size`: the number of its effects and their bytes.
    pub(crate) fn put_step(
        &mut self,
        name: &str,
        step: Step,
        size: (u64, u64),
        cursor: Option<Bytes>,
        draft: Tree,
    ) {
        let Some(instance) = self.instances.get_mut(name).map(Arc::make_mut) else { return };
        let Some(mut shared) = instance.migration.take() else { return };
        let migration = Arc::make_mut(&mut shared);

        self.digest.sub(record(b'g', &name, &migration.facts));
        migration.facts.steps += 1;
        migration.facts.cursor = cursor;
        migration.facts.writes += size.0;
        migration.facts.bytes += size.1;
        self.digest.add(record(b'g', &name, &migration.facts));

        if !step.effects.is_empty() {
            self.digest.add(Self::step_term(name, migration.facts.steps, &step));
            migration.push(migration.facts.steps, step, instance);
        }

        migration.set_draft(draft);
        instance.migration = Some(shared);
    }

    pub(crate) fn set_draft(&mut self, name: &str, draft: Tree) {
        self.update_migration(name, |migration| migration.set_draft(draft));
    }

    pub(crate) fn has_migrations(&self) -> bool {
        !self.migrating.is_empty()
    }

    /// Instances whose migration is under way, in order.
    pub(crate) fn migrating(&self) -> Vec<Arc<str>> {
        self.migrating.iter().cloned().collect()
    }

    /// Restarts a migration, because something that its steps may have read has changed.
    pub(crate) fn restart_migration(&mut self, name: &str) {
        if !self.migrating.contains(name) {
            return;
        }
        self.update_migration(name, |migration| {
            migration.facts.restarts += u64::from(migration.has_begun());
            migration.clear();
        });
    }

    /// Does the same for the instance to which a changed znode belongs. An emitted event changes no
    /// znode.
    pub(crate) fn restart_migration_at(&mut self, kind: EventKind, path: &str) {
        if kind == EventKind::Emitted {
            return;
        }
        let below = path.strip_prefix(RECIPES_ROOT).and_then(|rest| rest.strip_prefix('/'));
        if let Some(name) = below.and_then(|below| below.split('/').next()) {
            self.restart_migration(name);
        }
    }

    /// Does the same for instances whose drafts have znodes of a session that ends.
    pub(crate) fn restart_migrations_of_session(&mut self, session: SessionId) {
        for name in self.migrating() {
            let migration =
                self.instances.get(&name).and_then(|instance| instance.migration.as_ref());
            if migration.is_some_and(|migration| migration.owns(session)) {
                self.restart_migration(&name);
            }
        }
    }

    // ---- timers

    fn timer_term(name: &str, timer: &str, what: &Timer) -> Digest {
        record(b'w', &(name, timer), what)
    }

    pub(crate) fn set_timer(&mut self, name: &Arc<str>, timer: &Arc<str>, what: Timer) {
        self.cancel_timer(name, timer);
        let Some(instance) = self.instances.get_mut(name).map(Arc::make_mut) else { return };
        self.digest.add(Self::timer_term(name, timer, &what));
        if instance.runs() {
            self.due.insert((what.at_ms, Arc::clone(name), Arc::clone(timer)));
        }
        instance.timers.insert(Arc::clone(timer), Arc::new(what));
    }

    pub(crate) fn cancel_timer(&mut self, name: &Arc<str>, timer: &Arc<str>) -> Option<Arc<Timer>> {
        let what = self.instances.get_mut(name).map(Arc::make_mut)?.timers.remove(timer)?;
        self.digest.sub(Self::timer_term(name, timer, &what));
        self.due.remove(&(what.at_ms, Arc::clone(name), Arc::clone(timer)));
        Some(what)
    }

    /// Due timers of active instances, ordered by time.
    pub(crate) fn due_timers(&self, tick_ms: u64, limit: usize) -> Vec<(Arc<str>, Arc<str>)> {
        let due = self.due.iter().take_while(|(at, ..)| *at <= tick_ms).take(limit);
        due.map(|(_, name, timer)| (Arc::clone(name), Arc::clone(timer))).collect()
    }

    /// Parked calls whose deadline has passed, ordered by deadline.
    pub(crate) fn due_calls(&self, tick_ms: u64, limit: usize) -> Vec<TicketKey> {
        let due = self.deadlines.iter().take_while(|(at, _)| *at <= tick_ms).take(limit);
        due.filter_map(|(_, id)| self.parked.get(id).copied()).collect()
    }

    /// When something has to run, in replicated ms: 0 for now; `None` if no timer or deadline is
    /// set.
    pub(crate) fn next_wake(&self) -> Option<u64> {
        if !self.busy.is_empty() {
            return Some(0);
        }
        let timer = self.due.get_min().map(|(at, ..)| *at);
        let deadline = self.deadlines.get_min().map(|(at, _)| *at);
        timer.into_iter().chain(deadline).min()
    }
}
