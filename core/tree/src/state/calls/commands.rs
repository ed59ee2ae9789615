//! Administrative changes to recipes: components, instances, activations, migrations.

use std::sync::Arc;

use bytes::Bytes;
use quorate_model::{Code, Failure, PluginId, limits, namespace, path};
use sha2::{Digest as _, Sha256};

use super::{ApplyContext, PROPOSE, queries::status_name};
use crate::{
    recipes::{
        port::Recipes,
        recipe_state::{InstanceFacts, Plugin, Status, Upload},
    },
    state::{FEATURE_LEVEL_NAMES, FEATURE_LEVEL_PLANNING, FEATURE_LEVEL_SIGNED_RECIPES, State},
    types::{
        applied::Applied,
        command::RecipeCommand,
        recipe::{Export, RECIPES_ROOT, Stop, failed},
        trust::{self, SignatureError},
    },
    znodes::edit::Edit,
};

/// Whether this is a valid name of an instance: one element of a path that never needs quoting.
fn valid_name(name: &str) -> bool {
    let plain = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_' | b'.');
    (1..=limits::INSTANCE_NAME_MAX_BYTES).contains(&name.len())
        && name.bytes().all(plain)
        && !name.starts_with('.')
}

impl State {
    /// Applies a command of an operator, or refuses it.
    pub(crate) fn apply_recipe_command(
        &mut self,
        command: &RecipeCommand,
        context: &mut ApplyContext<'_>,
        applied: &mut Applied,
    ) -> Result<(), Failure> {
        // What an older build cannot do is refused until all members can, the same on all nodes
        // (rules.md 5).
        let has_signed_recipes = self.meta.feature_level >= FEATURE_LEVEL_SIGNED_RECIPES;

        match command {
            RecipeCommand::PutSigned { .. } | RecipeCommand::Trust { .. }
                if !has_signed_recipes =>
            {
                Err(failed(
                    Code::Unimplemented,
                    "a member of the cluster is of a release without replicated trust; upgrade it \
                     first",
                ))
            }
            RecipeCommand::PutPlugin { plugin, author, descriptor, offset, total, bytes } => {
                let upload = Upload::new(*plugin, *author, descriptor, *total);
                self.put_plugin(upload, *offset, bytes, &[], context)
            }
            RecipeCommand::PutSigned {
                signature,
                plugin,
                author,
                descriptor,
                offset,
                total,
                bytes,
            } => {
                let upload = Upload::new(*plugin, *author, descriptor, *total);
                self.put_plugin(upload, *offset, bytes, signature, context)
            }
            RecipeCommand::Trust { keys } => self.set_trusted_keys(keys),
            RecipeCommand::RemovePlugin { plugin } => self.uninstall(*plugin, context),
            RecipeCommand::Activate { instance, plugin, config, new } => {
                self.atomically(context, applied, |state, context, applied| {
                    if *new && state.recipe_state.instance(instance).is_some() {
                        return Err(Code::InstanceExists.into());
                    }
                    state.activate(instance, *plugin, config, context, applied)?;
                    if !has_signed_recipes
                        && state
                            .recipe_state
                            .instance(instance)
                            .is_some_and(|(_, found)| found.migrates())
                    {
                        return Err(failed(
                            Code::OutOfFuel,
                            "the migration takes more than one entry, and a member of the cluster \
                             is of a release that cannot do that; upgrade it first",
                        ));
                    }
                    Ok(())
                })
            }
            RecipeCommand::Suspend { instance } => self.suspend(instance, context, applied),
            RecipeCommand::Resume { instance } => self.resume(instance, context),
            RecipeCommand::Deactivate { instance } => self.deactivate(instance, context, applied),
            RecipeCommand::Remove { instance } => {
                self.status_of(instance)?;
                self.remove_instance(instance, context, applied);
                Ok(())
            }
            RecipeCommand::Propose { instance, args } => {
                self.propose(instance, args, context, applied)
            }
            RecipeCommand::CreateNamespace { name } => self.create_namespace(name, context),
            RecipeCommand::RemoveNamespace { name } => self.remove_namespace(name, context),
            RecipeCommand::SetEpoch { epoch } => {
                if *epoch <= self.recipe_state.epoch_set() {
                    return Err(failed(
                        Code::BadArguments,
                        format!("the epoch is {} already", self.recipe_state.epoch()),
                    ));
                }
                self.recipe_state.set_epoch(*epoch);
                Ok(())
            }
        }
    }

    fn set_trusted_keys(&mut self, keys: &[trust::Key]) -> Result<(), Failure> {
        if keys.len() > trust::KEYS_MAX {
            let count = keys.len();
            let limit = trust::KEYS_MAX;
            return Err(failed(
                Code::LimitExceeded,
                format!("{count} trusted keys, limit {limit}"),
            ));
        }

        self.recipe_state.set_keys(keys.iter().copied().collect());
        Ok(())
    }

    /// Removes a component that no instance needs.
    fn uninstall(&mut self, plugin: PluginId, context: &ApplyContext<'_>) -> Result<(), Failure> {
        if self.recipe_state.needs(plugin) {
            return Err(failed(Code::Conflict, "an instance uses it, or may roll back to it"));
        }

        self.recipe_state.remove_plugin(plugin).ok_or(Failure::from(Code::UnknownPlugin))?;
        context.recipes.forget(plugin);
        Ok(())
    }

    /// Makes an instance refuse calls. It keeps its component.
    fn suspend(
        &mut self,
        instance: &str,
        context: &mut ApplyContext<'_>,
        applied: &mut Applied,
    ) -> Result<(), Failure> {
        self.status_of(instance)?;
        if self
            .recipe_state
            .instance(instance)
            .is_some_and(|(_, found)| found.facts.plugin.is_none())
        {
            return Err(Code::Inactive.into());
        }

        self.stop_migration(instance, applied);
        self.recipe_state.update(instance, |facts| facts.status = Status::Suspended);
        self.answer_queued(instance, Code::Suspended, applied);
        self.write_status(instance, context);
        Ok(())
    }

    /// Lets an instance accept calls again, and retries the hooks that were set aside.
    fn resume(&mut self, instance: &str, context: &mut ApplyContext<'_>) -> Result<(), Failure> {
        match self.status_of(instance)? {
            Status::Inactive => return Err(Code::Inactive.into()),
            Status::Migrating => {
                return Err(failed(
                    Code::Conflict,
                    "it is migrating, and takes calls when that has ended",
                ));
            }
            Status::Active | Status::Suspended => {}
        }

        self.recipe_state.update(instance, |facts| {
            facts.status = Status::Active;
            facts.faults = 0;
        });
        self.recipe_state.requeue_set_aside(instance);
        self.write_status(instance, context);
        Ok(())
    }

    /// Removes the component from an instance, and remembers it for a rollback.
    fn deactivate(
        &mut self,
        instance: &str,
        context: &mut ApplyContext<'_>,
        applied: &mut Applied,
    ) -> Result<(), Failure> {
        self.status_of(instance)?;

        self.stop_migration(instance, applied);
        self.recipe_state.update(instance, |facts| {
            facts.previous = facts.plugin.take().or(facts.previous);
            facts.status = Status::Inactive;
        });
        self.answer_queued(instance, Code::Inactive, applied);
        self.write_status(instance, context);
        Ok(())
    }

    /// Calls `propose` without a caller. The call is never queued, because the leader proposes
    /// again if it is refused.
    pub(super) fn propose(
        &mut self,
        instance: &str,
        args: &Bytes,
        context: &mut ApplyContext<'_>,
        applied: &mut Applied,
    ) -> Result<(), Failure> {
        if self.meta.feature_level < FEATURE_LEVEL_PLANNING {
            return Err(failed(
                Code::Unimplemented,
                "a member of the cluster is of a release without planners",
            ));
        }

        self.run_pending(instance, context, applied);
        let (name, found) =
            self.recipe_state.instance(instance).ok_or(Failure::from(Code::UnknownInstance))?;
        let name = Arc::clone(name);
        let has = |plugin: &Plugin| {
            plugin.descriptor.method(PROPOSE).is_some_and(|method| !method.read_only)
        };
        if found.facts.status != Status::Active
            || !found
                .facts
                .plugin
                .and_then(|id| self.recipe_state.plugin(id))
                .is_some_and(|plugin| has(plugin))
        {
            return Err(failed(Code::Unsupported, format!("{instance} takes no proposals now")));
        }

        if found.migrates() || !found.pending.is_empty() || context.called || !context.may_run() {
            return Err(failed(
                Code::Conflict,
                format!("{instance} has something else to do first"),
            ));
        }

        let export = Export::Call { method: PROPOSE.into(), args: args.clone() };
        self.run(&name, &export, None, context, applied).map(drop).map_err(Stop::failure)
    }

    pub(super) fn status_of(&self, instance: &str) -> Result<Status, Failure> {
        let (_, found) =
            self.recipe_state.instance(instance).ok_or(Failure::from(Code::UnknownInstance))?;
        Ok(found.facts.status)
    }

    /// Makes a change that leaves nothing behind if it fails.
    pub(crate) fn atomically(
        &mut self,
        context: &mut ApplyContext<'_>,
        applied: &mut Applied,
        change: impl FnOnce(&mut Self, &mut ApplyContext<'_>, &mut Applied) -> Result<(), Failure>,
    ) -> Result<(), Failure> {
        let tree = self.tree.clone();
        let recipe_state = self.recipe_state.clone();
        let changes = context.changes.len();
        let completions = applied.completions.len();
        let notices = applied.notices.len();

        let result = change(self, context, applied);
        if result.is_err() {
            self.tree = tree;
            self.recipe_state = recipe_state;
            context.changes.truncate(changes);
            applied.completions.truncate(completions);
            applied.notices.truncate(notices);
        }
        result
    }

    pub(super) fn put_plugin(
        &mut self,
        upload: Upload,
        offset: u64,
        bytes: &Bytes,
        signature: &[u8],
        context: &mut ApplyContext<'_>,
    ) -> Result<(), Failure> {
        let id = upload.plugin;
        if self.recipe_state.plugin(id).is_some() {
            return Ok(());
        }

        // Checked for each piece, although the node that proposed it should have checked it
        // already.
        let signed = trust::message(&upload.author, id, &upload.descriptor);
        let keys: Vec<trust::Key> = self.recipe_state.keys().copied().collect();
        trust::check(&keys, &signed, signature).map_err(|why| {
            let name = &upload.descriptor.name;
            let problem = match why {
                SignatureError::Unsigned => {
                    "is not signed, and the cluster's nodes trust only what is"
                }
                SignatureError::Malformed(_) | SignatureError::Wrong(_) => {
                    "has a signature that is not of it"
                }
                SignatureError::UntrustedKey(_) => {
                    "is signed with a key that the cluster's nodes do not trust"
                }
            };
            failed(
                Code::PluginRefused,
                format!("{name} {problem}; sign it with one of recipes.trusted_keys"),
            )
        })?;

        if upload.total > limits::PLUGIN_MAX_BYTES as u64
            || self.recipe_state.plugin_count() >= limits::PLUGINS_MAX
        {
            return Err(failed(
                Code::LimitExceeded,
                format!(
                    "{} bytes, limit {}; at most {} components",
                    upload.total,
                    limits::PLUGIN_MAX_BYTES,
                    limits::PLUGINS_MAX
                ),
            ));
        }

        let total = upload.total;
        let end = offset.saturating_add(bytes.len() as u64);
        let have = self
            .recipe_state
            .upload()
            .filter(|under_way| under_way.plugin == id)
            .map(|upload| upload.bytes.len() as u64);
        // A repeated piece. It has the same bytes, since the whole component has one hash.
        if have.is_some_and(|have| end <= have && have < total) {
            return Ok(());
        }

        if offset == 0 {
            self.recipe_state.set_upload(Some(upload));
        } else if self.recipe_state.upload().is_none_or(|under_way| {
            under_way.plugin != id || under_way.bytes.len() as u64 != offset
        }) {
            return Err(failed(
                Code::Conflict,
                "another component was begun meanwhile; install it again",
            ));
        }

        let Some(upload) = self.recipe_state.upload_mut() else {
            return Err(Code::Conflict.into());
        };
        upload.bytes.extend_from_slice(bytes);
        let have = upload.bytes.len() as u64;
        let total = upload.total;
        if have < total {
            return Ok(());
        }

        let Some(Upload { plugin, author, descriptor, bytes, .. }) =
            self.recipe_state.take_upload()
        else {
            return Err(Code::Conflict.into());
        };
        if have > total || <[u8; 32]>::from(Sha256::digest(&bytes)) != plugin.0 {
            return Err(failed(Code::PluginRefused, "its bytes are not those of its hash"));
        }

        let component: Arc<[u8]> = bytes.into();
        context.recipes.prepare(plugin, &component);
        self.recipe_state.put_plugin(plugin, Plugin { author, descriptor, component });
        Ok(())
    }

    pub(super) fn activate(
        &mut self,
        name: &str,
        plugin: PluginId,
        config: &Bytes,
        context: &mut ApplyContext<'_>,
        applied: &mut Applied,
    ) -> Result<(), Failure> {
        let installed =
            Arc::clone(self.recipe_state.plugin(plugin).ok_or(Failure::from(Code::UnknownPlugin))?);
        let version = installed.descriptor.state_version;
        let Some((_, instance)) = self.recipe_state.instance(name) else {
            return self.make_instance(name, plugin, version, config, context, applied);
        };
        let InstanceFacts { plugin: old, state_version: from, status, .. } = instance.facts;

        if status == Status::Migrating {
            let to = instance.migration.as_ref().map(|migration| migration.facts.to);
            if to == Some(plugin) {
                return Ok(());
            }
            if old != Some(plugin) {
                return Err(failed(
                    Code::Conflict,
                    "a migration to another component is under way; let it end, or stop it: roll \
                     back, or deactivate",
                ));
            }
            self.stop_migration(name, applied);
            self.write_status(name, context);
            return Ok(());
        }

        if old == Some(plugin) && status == Status::Active {
            return Ok(());
        }
        if from == version {
            self.switch_component(name, plugin, version, context);
            return Ok(());
        }

        if from < installed.descriptor.min_state_version {
            let oldest = installed.descriptor.min_state_version;
            return Err(failed(
                Code::Conflict,
                format!(
                    "the instance has state version {from}, the component takes {oldest} or later"
                ),
            ));
        }

        self.begin_migration(name, plugin, from, status, context);
        self.run_pending(name, context, applied);
        // A migration that fails in the same entry makes the activation fail.
        let migration =
            self.recipe_state.instance(name).and_then(|(_, instance)| instance.migration.as_ref());
        migration.and_then(|migration| migration.facts.failure.clone()).map_or(Ok(()), Err)
    }

    /// Switches an instance to a component whose layout its state has.
    pub(crate) fn switch_component(
        &mut self,
        name: &str,
        plugin: PluginId,
        version: u32,
        context: &mut ApplyContext<'_>,
    ) {
        self.recipe_state.end_migration(name);
        self.recipe_state.update(name, |facts| {
            if facts.plugin != Some(plugin) {
                facts.previous = facts
                    .plugin
                    .replace(plugin)
                    .or(facts.previous)
                    .filter(|before| *before != plugin);
            }

            facts.state_version = version;
            facts.status = Status::Active;
            facts.faults = 0;
            facts.last_fault = None;
        });

        self.recipe_state.requeue_set_aside(name);
        self.write_status(name, context);
    }

    /// Installs a component outside of the log, and switches the instance to it if the instance has
    /// a component. This is for replaying a recording with another component, never for the state
    /// of a node.
    ///
    /// After: a suspended instance is still suspended, and a migration that was under way is gone.
    /// `last_zxid` and the history are unchanged.
    ///
    /// Errors: those of an activation and of its migration; then the instance is unchanged.
    pub fn try_component(
        &mut self,
        instance: &str,
        id: PluginId,
        plugin: Plugin,
        recipes: &dyn Recipes,
    ) -> Result<(), Failure> {
        if self.recipe_state.plugin(id).is_none() {
            self.recipe_state.put_plugin(id, plugin);
        }

        let before = self.clone();
        let mut context = ApplyContext::new(recipes, 0);
        let mut applied = Applied::default();
        self.stop_migration(instance, &mut applied);
        let Some((_, found)) = self.recipe_state.instance(instance) else { return Ok(()) };
        let status = found.facts.status;
        if status == Status::Inactive || found.facts.plugin == Some(id) {
            return Ok(());
        }

        // The instance is suspended meanwhile, so that no pending hooks run here. The entries of
        // the recording run them.
        self.recipe_state.update(instance, |facts| facts.status = Status::Suspended);
        let result = self
            .activate(instance, id, &Bytes::new(), &mut context, &mut applied)
            .and_then(|()| self.finish_migration(instance, recipes));
        match result {
            Ok(()) => self.recipe_state.update(instance, |facts| facts.status = status),
            Err(_) => *self = before,
        }
        result
    }

    /// Runs an instance's migration to its end, outside of the log, as [`State::try_component`]
    /// does.
    ///
    /// Errors: why it failed.
    pub fn finish_migration(
        &mut self,
        instance: &str,
        recipes: &dyn Recipes,
    ) -> Result<(), Failure> {
        let found = |state: &Self| {
            state.recipe_state.instance(instance).map(|(_, found)| Arc::clone(found))
        };
        if !found(self).is_some_and(|found| found.migrates()) {
            return Ok(());
        }
        while found(self).is_some_and(|found| found.migrates()) {
            let mut context = ApplyContext::new(recipes, 0);
            let mut applied = Applied::default();
            self.run_one(instance, &mut context, &mut applied);
        }
        let migration = found(self).and_then(|found| found.migration.clone());
        migration.and_then(|migration| migration.facts.failure.clone()).map_or(Ok(()), Err)
    }

    pub(super) fn make_instance(
        &mut self,
        name: &str,
        plugin: PluginId,
        state_version: u32,
        config: &Bytes,
        context: &mut ApplyContext<'_>,
        applied: &mut Applied,
    ) -> Result<(), Failure> {
        let own_name = match namespace::split_instance(name) {
            (own_name, Some(space)) if self.meta.feature_level >= FEATURE_LEVEL_NAMES => {
                namespace::check_name(space).map_err(|why| failed(Code::BadArguments, why))?;
                own_name
            }
            _ => name,
        };
        if !valid_name(own_name) || name.len() > limits::INSTANCE_NAME_MAX_BYTES {
            let limit = limits::INSTANCE_NAME_MAX_BYTES;
            return Err(failed(
                Code::BadArguments,
                format!(
                    "an instance's name has 1 to {limit} letters, digits, '-', '_' and '.', the \
                     last not first"
                ),
            ));
        }
        if self.recipe_state.instance_count() >= limits::INSTANCES_MAX
            || config.len() > limits::INSTANCE_CONFIG_MAX_BYTES
        {
            let count = limits::INSTANCES_MAX;
            let size = limits::INSTANCE_CONFIG_MAX_BYTES;
            return Err(failed(
                Code::LimitExceeded,
                format!("at most {count} instances, {size} bytes of configuration"),
            ));
        }

        let root: Arc<str> = path::join(RECIPES_ROOT, name).into();
        let created = self.edit_as_server(context, |edit| {
            for path in ["/quorate", RECIPES_ROOT] {
                if !edit.has(path) {
                    edit.create_for_server(path, &[])?;
                }
            }
            edit.create_for_server(&root, &[])
        });
        created.map_err(|code| failed(code, format!("{root} cannot be made")))?;

        let facts = InstanceFacts {
            root,
            config: config.clone(),
            plugin: Some(plugin),
            previous: None,
            state_version,
            status: Status::Active,
            faults: 0,
            last_fault: None,
        };
        self.recipe_state.add_instance(name.into(), facts);
        self.write_status(name, context);
        self.run(name, &Export::Init, None, context, applied).map_err(Stop::failure)?;
        Ok(())
    }

    pub(super) fn remove_instance(
        &mut self,
        name: &str,
        context: &mut ApplyContext<'_>,
        applied: &mut Applied,
    ) {
        self.recipe_state.update(name, |facts| facts.status = Status::Inactive);
        self.answer_queued(name, Code::UnknownInstance, applied);

        let Some((_, instance)) = self.recipe_state.instance(name) else { return };
        let instance = Arc::clone(instance);
        for id in &instance.parked {
            if let Some(key) =
                self.recipe_state.parked(*id).map(|(ticket, _)| (ticket.session, ticket.seq))
            {
                self.complete(key, Err(Code::UnknownInstance.into()), applied);
            }
        }

        self.recipe_state.remove_instance(name);
        self.edit_as_server(context, |edit| edit.remove_tree(&instance.facts.root));
    }

    /// Writes an instance's status to the znode `status` below its root, where users and programs
    /// can read it.
    pub(crate) fn write_status(&mut self, name: &str, context: &mut ApplyContext<'_>) {
        let Some((_, instance)) = self.recipe_state.instance(name) else { return };
        let InstanceFacts { root, plugin, state_version, faults, last_fault, .. } = &instance.facts;
        let migration = instance.migration.as_ref().filter(|migration| migration.is_under_way());
        let text = format!(
            r#"{{"status":"{}","plugin":"{}","state_version":{state_version},"faults":{faults},"last_fault":"{}"{}}}"#,
            status_name(&instance.facts, instance.set_aside.len()),
            plugin.map(|plugin| plugin.to_string()).unwrap_or_default(),
            last_fault.map(Code::name).unwrap_or_default(),
            migration
                .map(|migration| format!(r#","migrating_to":"{}""#, migration.facts.to))
                .unwrap_or_default(),
        );

        let path = format!("{root}/status");
        // Only a quota can refuse this. What `describe` reports doesn't depend on this znode.
        let _ = self.edit_as_server(context, |edit: &mut Edit<'_>| {
            if edit.has(&path) {
                edit.set(&path, Some(text.as_bytes()), -1).map(|_| ())
            } else {
                edit.create_for_server(&path, text.as_bytes()).map(|_| ())
            }
        });
    }
}
