//! Runs recipes: components of the world `quorate:recipe/recipe`, for the state machine.
//!
//! [`Host`] implements [`Recipes`]. It promises: within one engine epoch, the same component,
//! export and scope give the same result, effects and fuel on every node and machine. A guest can't
//! use more than its fuel, its memory and its turn. Errors of this node are reported as such, and
//! never as errors of the guest.
//!
//! | to | read |
//! |---|---|
//! | know what keeps nodes equal | `engine.rs`, `module.rs` |
//! | follow a run | `call.rs`, then `imports.rs` |
//! | know when an instance serves another run | `reset.rs`, `instances.rs` |
//! | know who is responsible for an error | `error.rs` |
//! | see which compiled components a node stores | `cache.rs`, `user_cache.rs` |
//!
//! Each component is compiled once, on a separate thread, and runs wait for it. This is the only
//! crate that uses wasmtime. Not here: the log, instances, and what effects do (`core/tree`);
//! async, WASI, time.

mod bindings;
mod cache;
mod call;
mod engine;
mod error;
mod imports;
mod instances;
mod loader;
mod module;
mod reset;
mod user_cache;

use std::{
    collections::{BTreeMap, VecDeque},
    ops::RangeInclusive,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicU64, Ordering},
    },
    thread,
};

use parking_lot::{Condvar, Mutex, MutexGuard};
use quorate_model::{PluginId, limits};
use quorate_tree::recipe::{Descriptor, EPOCH_FIRST, Export, NodeFault, Ran, Recipes, Scope};
use sha2::{Digest, Sha256};
use wasmtime::{
    Engine,
    component::{Component, Linker},
};

use crate::instances::{Guest, Idle};
pub use cache::Cache;
pub use engine::RUNS_MAX;
pub use loader::Loader;
pub use module::{Refused, feature_level};
pub use user_cache::UserCache;

/// The engine epochs that this build can run. The last one is defined by `engine.rs` and
/// `module.rs`.
pub const EPOCHS: RangeInclusive<u32> = EPOCH_FIRST..=EPOCH_FIRST;

/// Stack size of a thread that runs recipes, in bytes: four times as much as a guest may use.
pub const STACK_BYTES: usize = 32 * 1024 * 1024;

/// Receives the log lines of recipes: instance, level (0 error to 3 debug), text.
pub type Log = dyn Fn(&str, u8, &str) + Send + Sync;

/// A component that was checked and can be replicated.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Admitted {
    /// The hash of `component`.
    pub plugin: PluginId,
    /// SHA-256 of the original component, before it was rewritten.
    pub author: [u8; 32],
    /// The rewritten component, as it is stored in the log.
    pub component: Arc<[u8]>,
    /// The component's description of itself.
    pub descriptor: Descriptor,
}

/// The compilation state of a component.
#[derive(Clone)]
enum Ready {
    Compiling,
    Done(Arc<call::Ready>),
    Failed(String),
}

/// All known components, and those that wait for compilation.
#[derive(Default)]
struct Components {
    known: BTreeMap<PluginId, Ready>,
    waiting: VecDeque<(PluginId, Arc<[u8]>)>,
    /// Whether the compiler's thread is running.
    compiling: bool,
    /// Number of runs that wait for a component.
    awaited: usize,
}

struct Inner {
    engine: Engine,
    linker: Linker<Guest>,
    log: Arc<Log>,
    components: Mutex<Components>,
    compiled: Condvar,
    idle: Idle,
    /// Whether instances are reset and used again.
    reuses: bool,
    /// Number of running queries. It is limited, so that apply can always run.
    queries: Mutex<u32>,
    /// The cache for compiled components, if one was set.
    cache: OnceLock<Arc<dyn Cache>>,
    /// The cache that is shared with the user's other processes. It is read if `cache` lacks a
    /// component.
    user_cache: Option<UserCache>,
    /// Number of times that the compiler was run.
    compilations: AtomicU64,
}

/// The engine with its compiled components. Clones share both.
#[derive(Clone)]
pub struct Host(Arc<Inner>);

impl std::fmt::Debug for Host {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Host")
            .field("components", &self.0.components.lock().known.len())
            .finish_non_exhaustive()
    }
}

impl Host {
    /// Creates an engine without components. If [`UserCache::VARIABLE`] names a usable folder, it
    /// uses that cache.
    ///
    /// Errors: this machine can't run it, with the engine's reason.
    pub fn new(log: Arc<Log>) -> Result<Self, NodeFault> {
        Self::with_user_cache(log, configured_user_cache())
    }

    /// As [`Host::new`], but with this cache or none, whatever the environment says.
    pub fn with_user_cache(
        log: Arc<Log>,
        user_cache: Option<UserCache>,
    ) -> Result<Self, NodeFault> {
        Ok(Self(Arc::new(Inner::new(log, user_cache)?)))
    }

    /// As [`Host::new`], but components are compiled as they are, and each run creates an instance.
    /// This gives the same results more slowly; tests compare the two.
    pub fn without_reuse(log: Arc<Log>) -> Result<Self, NodeFault> {
        Ok(Self(Arc::new(Inner { reuses: false, ..Inner::new(log, configured_user_cache())? })))
    }

    /// Returns how many components this engine has compiled, and not loaded from a cache.
    pub fn compilations(&self) -> u64 {
        self.0.compilations.load(Ordering::Relaxed)
    }

    /// Returns the number of instances that were reset and wait for another run.
    pub fn idle_instances(&self) -> usize {
        self.0.idle.count()
    }

    /// Uses this cache for compiled components from now on, and removes files of other engines from
    /// it. Only the first call has an effect, because a process has one engine even if it runs
    /// several nodes.
    pub fn keep_compiled(&self, cache: Arc<dyn Cache>) {
        if self.0.cache.set(cache.clone()).is_ok() {
            cache.retain(&cache::suffix(&self.0.engine));
        }
    }

    /// Checks and rewrites a component from an author, and reads its description. This takes as
    /// long as compiling.
    ///
    /// Errors: why the component is refused, for the person who installs it.
    pub fn admit(&self, author: &[u8]) -> Result<Admitted, Refused> {
        // The caller's stack may be too small.
        thread::scope(|scope| {
            let admitting =
                thread::Builder::new().name("recipe-admission".into()).stack_size(STACK_BYTES);
            match admitting.spawn_scoped(scope, || self.admit_here(author)) {
                Ok(admitting) => admitting
                    .join()
                    .unwrap_or_else(|_| Err(Refused("admission failed here".into()))),
                Err(error) => Err(Refused(format!("no thread to admit it: {error}"))),
            }
        })
    }

    fn admit_here(&self, author: &[u8]) -> Result<Admitted, Refused> {
        let component: Arc<[u8]> = module::admit(author)?.into();
        let plugin = PluginId(Sha256::digest(&component).into());
        let pre = self.0.compile(plugin, &component).map_err(Refused)?;
        let descriptor = match call::describe(&self.0.engine, &pre, &self.0.log) {
            Ok(Ok(descriptor)) => descriptor,
            Ok(Err(failure)) => return Err(Refused(format!("its `describe` failed: {failure}"))),
            Err(fault) => return Err(Refused(fault.to_string())),
        };
        check_descriptor(&descriptor)?;
        self.0.components.lock().known.insert(plugin, Ready::Done(Arc::new(pre)));
        Ok(Admitted { plugin, author: Sha256::digest(author).into(), component, descriptor })
    }

    /// Whether a run is waiting for its component to be compiled.
    pub fn is_awaited(&self) -> bool {
        self.0.components.lock().awaited > 0
    }

    /// Whether a component is compiled.
    pub fn is_ready(&self, plugin: PluginId) -> bool {
        matches!(self.0.components.lock().known.get(&plugin), Some(Ready::Done(_)))
    }
}

/// Compiles a component from an author for all processors of this architecture. Returns the id that
/// it has when it is admitted, and the bytes for [`Cache::precompiled`].
///
/// Errors: why the component is refused.
pub fn precompile(author: &[u8]) -> Result<(PluginId, Vec<u8>), Refused> {
    let component = module::admit(author)?;
    let plugin = PluginId(Sha256::digest(&component).into());
    let component =
        reset::add_export(&component).map_or(component, |resettable| resettable.component);
    let compiled =
        engine::portable_engine().and_then(|engine| engine.precompile_component(&component));
    let compiled = compiled.map_err(|error| Refused(format!("it does not compile: {error:#}")))?;
    Ok((plugin, cache::with_checksum(&compiled)))
}

fn configured_user_cache() -> Option<UserCache> {
    UserCache::open(&UserCache::configured_folder()?).ok()
}

fn check_descriptor(descriptor: &Descriptor) -> Result<(), Refused> {
    let refuse = |why: String| Err(Refused(format!("its `describe` says {why}")));
    if descriptor.min_state_version > descriptor.state_version {
        return refuse(format!(
            "min-state-version {} above its state-version {}",
            descriptor.min_state_version, descriptor.state_version
        ));
    }

    let methods = descriptor.methods.iter().map(|method| &method.name);
    let wants = descriptor.wants.iter().map(|want| &want.name);
    let names: Vec<&String> =
        [&descriptor.name, &descriptor.version].into_iter().chain(methods).chain(wants).collect();
    if let Some(long) = names.iter().find(|text| text.len() > limits::RECIPE_NAME_MAX_BYTES) {
        return refuse(format!(
            "a name of {} bytes, limit {}",
            long.len(),
            limits::RECIPE_NAME_MAX_BYTES
        ));
    }
    if let Some(bad) = names.iter().find(|text| text.contains(char::is_control)) {
        return refuse(format!("a name with control characters: {bad:?}"));
    }

    let docs = descriptor
        .methods
        .iter()
        .map(|method| &method.doc)
        .chain(descriptor.wants.iter().map(|want| &want.doc));
    let bytes: usize = docs.map(String::len).sum();
    if descriptor.methods.len() + descriptor.wants.len() > METHODS_MAX || bytes > DOCS_MAX_BYTES {
        return refuse(format!(
            "more than {METHODS_MAX} methods, or {DOCS_MAX_BYTES} bytes of documentation"
        ));
    }

    for (at, method) in descriptor.methods.iter().enumerate() {
        if descriptor.methods[..at].iter().any(|before| before.name == method.name) {
            return refuse(format!("method {} twice", method.name));
        }
    }
    Ok(())
}

/// Maximum number of methods and requirements in a component, which keeps its description small.
const METHODS_MAX: usize = 256;

/// Maximum size of the documentation in a description, in bytes.
const DOCS_MAX_BYTES: usize = 64 * 1024;

impl Inner {
    fn new(log: Arc<Log>, user_cache: Option<UserCache>) -> Result<Self, NodeFault> {
        let fault = |error: wasmtime::Error| NodeFault(format!("no engine: {error:#}"));
        let engine = engine::engine().map_err(fault)?;
        let mut linker = Linker::new(&engine);
        imports::link(&mut linker).map_err(fault)?;
        Ok(Self {
            engine,
            linker,
            log,
            components: Mutex::default(),
            compiled: Condvar::new(),
            idle: Idle::default(),
            reuses: true,
            queries: Mutex::default(),
            cache: OnceLock::new(),
            user_cache,
            compilations: AtomicU64::new(0),
        })
    }

    fn compile(&self, plugin: PluginId, component: &[u8]) -> Result<call::Ready, String> {
        let cache = self.cache.get().map(|cache| &**cache);
        let resettable = self.reuses.then(|| reset::add_export(component)).flatten();
        let component = match cache.and_then(|cache| cache::load(cache, &self.engine, plugin)) {
            Some(component) => component,
            None => {
                // The added export can exceed a limit, or have a name that is taken. That must not
                // refuse a component.
                let extended =
                    resettable.as_ref().and_then(|it| self.machine_code(&it.component).ok());
                let component = extended.map_or_else(|| self.machine_code(component), Ok);
                let component =
                    component.map_err(|error| format!("it does not compile: {error:#}"))?;
                if let Some(cache) = cache {
                    cache::store(cache, &self.engine, plugin, &component);
                }
                component
            }
        };

        let pre = self
            .linker
            .instantiate_pre(&component)
            .map_err(|error| format!("it does not fit this host: {error:#}"))?;
        call::Ready::new(&component, pre, resettable.map(|resettable| resettable.data))
            .map_err(|error| format!("it does not export what a recipe exports: {error:#}"))
    }

    /// Compiles exactly these bytes, unless the user's cache has the result.
    fn machine_code(&self, bytes: &[u8]) -> wasmtime::Result<Component> {
        let compile = || {
            self.compilations.fetch_add(1, Ordering::Relaxed);
            Component::new(&self.engine, bytes)
        };
        match &self.user_cache {
            Some(user_cache) => cache::load_or_compile(user_cache, &self.engine, bytes, compile),
            None => compile(),
        }
    }

    /// Compiles all waiting components, one after the other, because each compilation already uses
    /// all processors.
    fn compile_all(&self) {
        loop {
            let next = {
                let mut components = self.components.lock();
                let next = components.waiting.pop_front();
                components.compiling = next.is_some();
                next
            };
            let Some((plugin, component)) = next else { return };

            let ready = match self.compile(plugin, &component) {
                Ok(pre) => Ready::Done(Arc::new(pre)),
                Err(why) => Ready::Failed(why),
            };
            // If the component was removed or admitted in the meantime, its state isn't changed.
            if let Some(known @ Ready::Compiling) = self.components.lock().known.get_mut(&plugin) {
                *known = ready;
            }
            self.compiled.notify_all();
        }
    }

    /// Returns a compiled component. If it isn't compiled yet, moves it to the front and waits.
    fn ready(&self, plugin: PluginId) -> Result<Arc<call::Ready>, NodeFault> {
        let mut components = self.components.lock();
        if let Some(Ready::Done(pre)) = components.known.get(&plugin) {
            return Ok(Arc::clone(pre));
        }
        components.awaited += 1;
        let ready = self.wait_for(plugin, &mut components);
        components.awaited -= 1;
        ready
    }

    fn wait_for(
        &self,
        plugin: PluginId,
        components: &mut MutexGuard<'_, Components>,
    ) -> Result<Arc<call::Ready>, NodeFault> {
        if let Some(at) = components.waiting.iter().position(|(waiting, _)| *waiting == plugin) {
            components.waiting.swap(0, at);
        }
        loop {
            match components.known.get(&plugin) {
                Some(Ready::Done(pre)) => return Ok(Arc::clone(pre)),
                Some(Ready::Failed(why)) => {
                    return Err(NodeFault(format!("component {plugin}: {why}")));
                }
                Some(Ready::Compiling) if components.compiling => self.compiled.wait(components),
                Some(Ready::Compiling) => {
                    components.compiling = true;
                    MutexGuard::unlocked(components, || self.compile_all());
                }
                None => return Err(NodeFault(format!("component {plugin} was never given to it"))),
            }
        }
    }
}

impl Recipes for Host {
    fn epochs(&self) -> RangeInclusive<u32> {
        EPOCHS
    }

    fn prepare(&self, plugin: PluginId, component: &Arc<[u8]>) {
        let mut components = self.0.components.lock();
        if components.known.contains_key(&plugin) {
            return;
        }
        components.known.insert(plugin, Ready::Compiling);
        components.waiting.push_back((plugin, Arc::clone(component)));
        if components.compiling {
            return;
        }
        let inner = Arc::clone(&self.0);
        let compiler = thread::Builder::new().name("recipe-compiler".into());
        // If the system can't start another thread, the first run that needs the component compiles
        // it.
        components.compiling = compiler.spawn(move || inner.compile_all()).is_ok();
    }

    fn forget(&self, plugin: PluginId) {
        if let Some(cache) = self.0.cache.get() {
            cache.remove(&cache::name(&self.0.engine, plugin));
        }
        self.0.idle.clear();
        let mut components = self.0.components.lock();
        components.known.remove(&plugin);
        components.waiting.retain(|(waiting, _)| *waiting != plugin);
        // Wakes up runs that are waiting for this component, so that they fail.
        self.0.compiled.notify_all();
    }

    fn run(
        &self,
        plugin: PluginId,
        component: &Arc<[u8]>,
        export: &Export,
        scope: Scope,
    ) -> (Scope, Result<Ran, NodeFault>) {
        self.prepare(plugin, component);
        let pre = match self.0.ready(plugin) {
            Ok(pre) => pre,
            Err(fault) => return (scope, Err(fault)),
        };

        if let Export::Query { .. } = export {
            // Queries can use at most half of the slots, so that apply always finds one.
            let mut queries = self.0.queries.lock();
            if *queries >= RUNS_MAX / 2 {
                return (scope, Err(NodeFault("too many queries at once; ask again".into())));
            }
            *queries += 1;
            drop(queries);

            let ran = call::run(&self.0.idle, &pre, export, scope, &self.0.log);
            *self.0.queries.lock() -= 1;
            return ran;
        }

        call::run(&self.0.idle, &pre, export, scope, &self.0.log)
    }
}
