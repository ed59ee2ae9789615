//! Administration of recipes: the `Recipes` service, and the installation of the standard recipes
//! in a new cluster.
//!
//! Any node accepts any call. It checks the component itself, writes its bytes to the log in
//! pieces, and asks the voters whether they have compiled it before it activates the instance:
//! recipes are compiled outside the apply thread, so that an activation delays no other command.
//! Each step is harmless to repeat. The leader adds the standard recipes to the log once, before
//! the engine epoch is set (rules.md 24); a newer binary changes none of them by itself.
//!
//! Not here: what a command does (core/tree), which components are accepted (plugins/host).

use std::{
    sync::{Arc, LazyLock, Weak},
    time::Duration,
};

use bytes::Bytes;
use futures::{StreamExt, future::join_all, stream};
use quorate_common::error::RequestError;
use quorate_model::{Code, Failure, NodeId, PluginId, limits::PLUGIN_CHUNK_MAX_BYTES, namespace};
use quorate_proto::v1;
use quorate_tree::{
    Body, FEATURE_LEVEL_SIGNED_RECIPES, OriginReply, RecipeCommand, State, View, recipe,
    recipe::EPOCH_FIRST,
};
use sha2::{Digest as _, Sha256};
use tokio::{task::spawn_blocking, time::Instant};
use tonic::{Request, Response, Status};

use super::{
    namespaces,
    service::{about, status},
};
use crate::{
    cluster::{membership::levels, wire},
    node::{Active, NodeContext},
    recipes::{
        engine::{self, Admitted},
        signature,
        standard::STANDARD,
    },
    replication::leader::read_state,
};

/// The name of this module in the log and in `log.level`.
const LOG_TARGET: &str = "quorate_server::cluster::recipes";

/// A command is applied within this time, or the client gets an error with the reason.
const COMMAND_DEADLINE: Duration = Duration::from_secs(20);

/// Maximum time for the voters to compile a component: a large one on a small machine takes
/// seconds.
const COMPILE_DEADLINE: Duration = Duration::from_secs(60);

/// Time before the second check whether the voters have compiled it. It is short, because they may
/// have it in a cache.
const COMPILED_AGAIN_FIRST: Duration = Duration::from_millis(5);

/// Longest time between two such checks.
const COMPILED_AGAIN: Duration = Duration::from_millis(50);

/// Maximum time for one voter's answer to such a check; a voter that does not answer is ignored.
const COMPILED_DEADLINE: Duration = Duration::from_secs(2);

/// Time between two checks of the leader whether the standard recipes are installed. A new cluster
/// waits for it.
const STANDARD_EVERY: Duration = Duration::from_millis(25);

/// Time after which the leader tries again to install them.
const STANDARD_RETRY: Duration = Duration::from_millis(500);

/// How long a node isn't ready because the standard recipes are missing. A cluster that can't
/// install them still serves znodes.
const STANDARD_AWAITED_MAX: Duration = Duration::from_secs(120);

type Answer<T> = Result<Response<T>, Status>;

#[derive(Clone, Debug)]
struct RecipeService {
    context: Arc<NodeContext>,
}

/// Returns the `Recipes` service for the client port.
pub fn service(
    context: Arc<NodeContext>,
) -> impl tonic::codegen::Service<
    http::Request<tonic::body::Body>,
    Response = http::Response<tonic::body::Body>,
    Error = std::convert::Infallible,
    Future: Send + 'static,
> + tonic::server::NamedService
+ Clone
+ Send
+ Sync
+ 'static {
    v1::recipes_server::RecipesServer::new(RecipeService { context })
        .max_decoding_message_size(quorate_proto::FRAME_MAX_BYTES)
        .max_encoding_message_size(quorate_proto::FRAME_MAX_BYTES)
}

fn request_error(failure: Failure) -> RequestError {
    let detail =
        if failure.detail.is_empty() { failure.code.text().to_owned() } else { failure.detail };
    RequestError::new(failure.code, detail)
}

/// Proposes a command and waits until it is applied.
pub(crate) async fn propose_command(
    active: &Active,
    order: RecipeCommand,
) -> Result<(), RequestError> {
    let deadline = Instant::now() + COMMAND_DEADLINE;
    let make = |origin| Body::Recipe { order: order.clone(), origin };
    match levels::propose_and_wait(active, deadline, make).await? {
        OriginReply::Failed(failure) => Err(request_error(failure)),
        OriginReply::Refused(code) => Err(code.into()),
        _ => Ok(()),
    }
}

/// Checks a component on a blocking thread, because that compiles it.
pub(crate) async fn admit(component: Bytes) -> Result<Admitted, RequestError> {
    let host = engine::host().map_err(|why| RequestError::new(Code::PluginRefused, why))?;
    let admitted = spawn_blocking(move || host.admit(&component)).await;
    let admitted = admitted
        .map_err(|_| RequestError::new(Code::PluginRefused, "admission failed on this node"))?;
    admitted.map_err(|refused| RequestError::new(Code::PluginRefused, refused.to_string()))
}

/// Writes an accepted component to the log, piece by piece, with its signature if it has one.
pub(crate) async fn install(
    active: &Active,
    admitted: &Admitted,
    signature: &Bytes,
) -> Result<(), RequestError> {
    // An older node would store the component, and stop at its first run.
    let needed = engine::feature_level(&admitted.component);
    levels::require(active, needed, Instant::now() + COMMAND_DEADLINE).await?;

    let component = Bytes::copy_from_slice(&admitted.component);
    // Below that level, only this node's own check protects the cluster.
    let level = read_state(&active.handle, State::feature_level).await.ok_or(Code::Closing)?;
    let stores_signatures = level >= FEATURE_LEVEL_SIGNED_RECIPES;

    for offset in (0..component.len()).step_by(PLUGIN_CHUNK_MAX_BYTES) {
        let end = component.len().min(offset + PLUGIN_CHUNK_MAX_BYTES);
        let plugin = admitted.plugin;
        let author = admitted.author;
        let descriptor = admitted.descriptor.clone();
        let bytes = component.slice(offset..end);
        let offset = offset as u64;
        let total = component.len() as u64;

        let piece = match signature.is_empty() || !stores_signatures {
            true => RecipeCommand::PutPlugin { plugin, author, descriptor, offset, total, bytes },
            false => {
                let signature = signature.clone();
                RecipeCommand::PutSigned {
                    signature,
                    plugin,
                    author,
                    descriptor,
                    offset,
                    total,
                    bytes,
                }
            }
        };
        propose_command(active, piece).await?;
    }
    Ok(())
}

/// Waits until every voter that answers has compiled a component.
///
/// Errors: `NotCompiled`, naming the voters that have not.
async fn wait_until_compiled(active: &Active, plugin: PluginId) -> Result<(), RequestError> {
    let deadline = Instant::now() + COMPILE_DEADLINE;
    let own = active.identity.node;
    let mut pause = COMPILED_AGAIN_FIRST;
    loop {
        let members = active.handle.membership().members;
        let voters = members.into_iter().filter(|seen| seen.voter).map(|seen| seen.id);
        let checks = voters.map(|voter| async move {
            let ready = if voter == own {
                engine::host().ok().map(|host| host.is_ready(plugin))
            } else {
                let answer = active
                    .peers
                    .call(voter, wire::COMPILED, wire::encode(&plugin), COMPILED_DEADLINE)
                    .await;
                answer.ok().and_then(|answer| wire::decode::<bool>(&answer).ok())
            };
            (voter, ready)
        });

        let missing: Vec<NodeId> = join_all(checks)
            .await
            .into_iter()
            .filter(|(_, ready)| *ready == Some(false))
            .map(|(id, _)| id)
            .collect();

        if missing.is_empty() {
            return Ok(());
        }

        if Instant::now() >= deadline {
            return Err(RequestError::new(
                Code::NotCompiled,
                format!("component {plugin}: nodes {missing:?} have not compiled it yet"),
            ));
        }

        tokio::time::sleep(pause).await;
        pause = COMPILED_AGAIN.min(pause * 2);
    }
}

/// Returns a view of everything that was acknowledged before.
pub(super) async fn view(active: &Active) -> Result<Arc<View>, RequestError> {
    let deadline = Instant::now() + COMMAND_DEADLINE;
    active.reader.barrier(deadline).await?;
    active.reader.view(deadline).await
}

fn plugin_of(text: &str) -> Result<PluginId, RequestError> {
    PluginId::parse(text).ok_or_else(|| {
        RequestError::new(
            Code::BadArguments,
            format!("{text:?} is no hash of a component: 64 hex digits"),
        )
    })
}

fn hex(bytes: [u8; 32]) -> String {
    PluginId(bytes).to_string()
}

fn plugin_message(
    id: PluginId,
    author: [u8; 32],
    bytes: usize,
    descriptor: &recipe::Descriptor,
) -> v1::Plugin {
    let method = |method: &recipe::Method| v1::Method {
        name: method.name.clone(),
        read_only: method.read_only,
        may_park: method.may_park,
        doc: method.doc.clone(),
    };
    v1::Plugin {
        id: id.to_string(),
        author_hash: hex(author),
        name: descriptor.name.clone(),
        version: descriptor.version.clone(),
        state_version: descriptor.state_version,
        min_state_version: descriptor.min_state_version,
        methods: descriptor.methods.iter().map(method).collect(),
        bytes: bytes as u64,
    }
}

/// Returns the author's hash of the standard component that this build contains for an instance, if
/// the instance has another one (rules.md 24): a newer build does not replace it by itself, but
/// reports the difference.
fn shipped(info: &recipe::InstanceInfo, view: &View) -> Option<[u8; 32]> {
    // Computed once, because clients that wait for a new cluster ask for the list again and again.
    static HASHES: LazyLock<Vec<[u8; 32]>> =
        LazyLock::new(|| STANDARD.iter().map(|(_, bytes)| Sha256::digest(bytes).into()).collect());

    let (own_name, _) = namespace::split_instance(&info.name);
    let position = STANDARD.iter().position(|(name, _)| *name == own_name)?;
    let has = view.plugin(info.facts.plugin?)?.author;
    let ours = HASHES[position];
    (has != ours).then_some(ours)
}

fn instance_message(info: recipe::InstanceInfo, view: &View) -> v1::Instance {
    let shipped = shipped(&info, view).map(hex).unwrap_or_default();
    let status = info.status_name();
    let facts = info.facts;
    let id = |plugin: Option<PluginId>| plugin.map(|plugin| plugin.to_string()).unwrap_or_default();

    v1::Instance {
        name: info.name,
        root: facts.root.to_string(),
        plugin: id(facts.plugin),
        previous: id(facts.previous),
        status: status.into(),
        state_version: facts.state_version,
        parked: info.parked as u64,
        timers: info.timers as u64,
        pending: info.pending as u64,
        faults: facts.faults,
        last_fault: facts.last_fault.map(|code| code.name().to_owned()).unwrap_or_default(),
        migration: info.migration.map(migration_message),
        shipped,
    }
}

fn migration_message(facts: recipe::MigrationFacts) -> v1::Migration {
    let failure = facts.failure.map(request_error);
    v1::Migration {
        to: facts.to.to_string(),
        from_version: facts.from,
        steps: facts.steps,
        restarts: facts.restarts,
        failure: failure.as_ref().map_or(0, |error| error.code.number()),
        detail: failure.map(|error| error.to_string()).unwrap_or_default(),
    }
}

/// Returns the instance of this name, or all of them, and their components.
///
/// Errors: `UnknownInstance`; this node belongs to no cluster, or can't catch up.
pub async fn list(context: &NodeContext, name: &str) -> Result<v1::ListRecipesReply, RequestError> {
    let view = view(&*context.require_active()?).await?;
    let matching = view.instances().filter(|info| name.is_empty() || info.name == name);
    let instances: Vec<_> = matching.map(|info| instance_message(info, &view)).collect();
    if !name.is_empty() && instances.is_empty() {
        let detail = format!("{name}: {}", Code::UnknownInstance.text());
        return Err(RequestError::new(Code::UnknownInstance, detail));
    }

    let used = |id: &PluginId| {
        let id = id.to_string();
        name.is_empty()
            || instances.iter().any(|instance| instance.plugin == id || instance.previous == id)
    };
    let plugins = view
        .plugins()
        .filter(|(id, _)| used(id))
        .map(|(id, plugin)| {
            plugin_message(id, plugin.author, plugin.component.len(), &plugin.descriptor)
        })
        .collect();

    let zxid = view.zxid().0;
    let epoch = view.engine_epoch();
    let standard_pending = context.options().standard_recipes && epoch < EPOCH_FIRST;
    Ok(v1::ListRecipesReply { instances, plugins, zxid, epoch, standard_pending })
}

impl RecipeService {
    fn active(&self) -> Result<Arc<Active>, Status> {
        self.context.require_active().map_err(status)
    }

    /// Applies a command and returns the resulting instance.
    async fn carry_out(&self, name: &str, change: RecipeCommand) -> Answer<v1::InstanceReply> {
        let active = self.active()?;
        propose_command(&active, change).await.map_err(status)?;
        self.instance_reply(&active, name).await
    }

    async fn instance_reply(&self, active: &Active, name: &str) -> Answer<v1::InstanceReply> {
        let view = view(active).await.map_err(status)?;
        let found = view
            .instances()
            .find(|info| info.name == name)
            .map(|info| instance_message(info, &view));
        // For a removed instance, only its name is returned.
        let removed = || v1::Instance { name: name.to_owned(), ..Default::default() };
        Ok(about(v1::InstanceReply { instance: Some(found.unwrap_or_else(removed)) }, name))
    }

    async fn known(&self, name: &str) -> Result<recipe::InstanceInfo, RequestError> {
        let active = self.context.require_active()?;
        let view = view(&active).await?;
        view.instances().find(|info| info.name == name).ok_or_else(|| {
            RequestError::new(
                Code::UnknownInstance,
                format!("{name}: {}", Code::UnknownInstance.text()),
            )
        })
    }

    async fn activate_component(
        &self,
        name: String,
        plugin: PluginId,
        config: Bytes,
        new: bool,
    ) -> Answer<v1::InstanceReply> {
        let active = self.active()?;
        wait_until_compiled(&active, plugin).await.map_err(status)?;
        let change = RecipeCommand::Activate { instance: name.clone(), plugin, config, new };
        self.carry_out(&name, change).await
    }
}

#[tonic::async_trait]
impl v1::recipes_server::Recipes for RecipeService {
    async fn install(&self, request: Request<v1::InstallRequest>) -> Answer<v1::InstallReply> {
        let active = self.active()?;
        let v1::InstallRequest { component, signature } = request.into_inner();
        let admitted = admit(component).await.map_err(status)?;
        signature::check(&self.context.options().trusted_keys, &admitted, &signature)
            .map_err(|why| status(RequestError::new(Code::PluginRefused, why)))?;
        install(&active, &admitted, &signature).await.map_err(status)?;
        let Admitted { plugin, author, component, descriptor } = admitted;
        let text = format!("component {plugin}");
        let plugin = plugin_message(plugin, author, component.len(), &descriptor);
        Ok(about(v1::InstallReply { plugin: Some(plugin) }, text))
    }

    async fn uninstall(&self, request: Request<v1::PluginRequest>) -> Answer<v1::InstallReply> {
        let active = self.active()?;
        let id = plugin_of(&request.into_inner().plugin).map_err(status)?;
        let view = view(&active).await.map_err(status)?;
        let found = view.plugin(id).map(|plugin| {
            plugin_message(id, plugin.author, plugin.component.len(), &plugin.descriptor)
        });
        propose_command(&active, RecipeCommand::RemovePlugin { plugin: id })
            .await
            .map_err(status)?;
        Ok(about(v1::InstallReply { plugin: found }, format!("component {id}")))
    }

    async fn activate(&self, request: Request<v1::ActivateRequest>) -> Answer<v1::InstanceReply> {
        let v1::ActivateRequest { instance, plugin, like, config } = request.into_inner();
        if like.is_empty() {
            let plugin = plugin_of(&plugin).map_err(status)?;
            return self.activate_component(instance, plugin, config, false).await;
        }
        let model = self.known(&like).await.map_err(status)?;
        let inactive = || {
            status(RequestError::new(Code::Inactive, format!("{like}: {}", Code::Inactive.text())))
        };
        let plugin = model.facts.plugin.ok_or_else(inactive)?;
        self.activate_component(instance, plugin, config, true).await
    }

    async fn rollback(&self, request: Request<v1::InstanceRequest>) -> Answer<v1::InstanceReply> {
        let name = request.into_inner().instance;
        let info = self.known(&name).await.map_err(status)?;
        let none = || {
            status(RequestError::new(Code::Conflict, format!("{name} has had no other component")))
        };
        // A migrating instance goes back to the component that it still has.
        let current = info.facts.plugin.filter(|_| info.facts.status == recipe::Status::Migrating);
        let previous = current.or(info.facts.previous).ok_or_else(none)?;
        self.activate_component(name, previous, Bytes::new(), false).await
    }

    async fn suspend(&self, request: Request<v1::InstanceRequest>) -> Answer<v1::InstanceReply> {
        let instance = request.into_inner().instance;
        self.carry_out(&instance.clone(), RecipeCommand::Suspend { instance }).await
    }

    async fn resume(&self, request: Request<v1::InstanceRequest>) -> Answer<v1::InstanceReply> {
        let instance = request.into_inner().instance;
        self.carry_out(&instance.clone(), RecipeCommand::Resume { instance }).await
    }

    async fn deactivate(&self, request: Request<v1::InstanceRequest>) -> Answer<v1::InstanceReply> {
        let instance = request.into_inner().instance;
        self.carry_out(&instance.clone(), RecipeCommand::Deactivate { instance }).await
    }

    async fn remove(&self, request: Request<v1::InstanceRequest>) -> Answer<v1::InstanceReply> {
        let instance = request.into_inner().instance;
        self.carry_out(&instance.clone(), RecipeCommand::Remove { instance }).await
    }

    async fn list(&self, request: Request<v1::ListRecipesRequest>) -> Answer<v1::ListRecipesReply> {
        list(&self.context, &request.into_inner().instance).await.map(Response::new).map_err(status)
    }

    async fn create_namespace(
        &self,
        request: Request<v1::NamespaceRequest>,
    ) -> Answer<v1::NamespaceReply> {
        let name = request.into_inner().name;
        let instances = namespaces::create(&*self.active()?, &name).await.map_err(status)?;
        Ok(about(v1::NamespaceReply { instances }, format!("namespace {name}")))
    }

    async fn remove_namespace(
        &self,
        request: Request<v1::NamespaceRequest>,
    ) -> Answer<v1::NamespaceReply> {
        let name = request.into_inner().name;
        let instances = namespaces::remove(&*self.active()?, &name).await.map_err(status)?;
        Ok(about(v1::NamespaceReply { instances }, format!("namespace {name}")))
    }
}

/// Returns whether a new cluster is still installing the standard recipes, as far as this node can
/// see until the deadline.
pub(crate) async fn awaits_standard(
    context: &NodeContext,
    active: &Active,
    deadline: Instant,
) -> bool {
    context.options().standard_recipes
        && active.started.elapsed() < STANDARD_AWAITED_MAX
        && active.reader.view(deadline).await.is_ok_and(|view| view.engine_epoch() < EPOCH_FIRST)
}

/// Installs and activates the standard recipes, once per cluster; runs until that is done.
pub async fn standard(context: Weak<NodeContext>) {
    if STANDARD.is_empty() {
        return;
    }

    let mut tick = tokio::time::interval(STANDARD_EVERY);
    tick.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    loop {
        tick.tick().await;
        let Some(context) = context.upgrade() else { return };
        let Some(active) = context.active() else { continue };

        let known =
            read_state(&active.handle, |state| (state.cluster().is_some(), state.engine_epoch()))
                .await;
        let Some((is_initialized, epoch)) = known else { return };
        if epoch >= EPOCH_FIRST {
            return;
        }
        if !is_initialized || !active.handle.leadership().borrow().is_leader {
            continue;
        }

        if let Err(error) = set_up(&active).await {
            // The next round continues, as a new leader would.
            tracing::warn!(
                target: LOG_TARGET,
                node = %active.identity.node,
                trouble = %error,
                "the standard recipes are not all installed yet"
            );
            tick.reset_after(STANDARD_RETRY);
        }
    }
}

async fn set_up(active: &Active) -> Result<(), RequestError> {
    // The next component is admitted while the cluster stores and loads the current one.
    let admissions: Vec<_> =
        STANDARD.iter().map(|(_, component)| admit(Bytes::from_static(component))).collect();
    let mut admissions = stream::iter(admissions).buffered(2);

    for (name, _) in STANDARD {
        let Some(admitted) = admissions.next().await.transpose()? else { break };
        install(active, &admitted, &Bytes::new()).await?;
        wait_until_compiled(active, admitted.plugin).await?;
        let activation = RecipeCommand::Activate {
            instance: (*name).into(),
            plugin: admitted.plugin,
            config: Bytes::new(),
            new: false,
        };
        propose_command(active, activation).await?;
    }
    propose_command(active, RecipeCommand::SetEpoch { epoch: EPOCH_FIRST }).await
}
