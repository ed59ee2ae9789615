//! [`Instance`]: one recipe on the real engine, with the leader's part of running what is due.

use std::{
    fs,
    ops::RangeInclusive,
    path::Path,
    sync::{Arc, Mutex},
};

use bytes::Bytes;
use quorate_model::{Call, Code, PluginId, Query, Reply, SessionId, Write};
use quorate_plugin_host::{Admitted, Host};
use quorate_tree::{
    Body, FEATURE_LEVEL_LATEST, Origin, RecipeCommand, Subject,
    recipe::{Export, InstanceInfo, NodeFault, Ran, Recipes, Scope},
};
use serde_json::Value;

use crate::common::{self, Bench};

/// Number of entries after which the work of hooks and timers counts as endless.
const WAKES_MAX: usize = 5_000;

/// Runs recipes, and fails the test if a run exceeds its budget or a hook fails.
struct Strict {
    host: Host,
    seed: u64,
}

impl Recipes for Strict {
    fn epochs(&self) -> RangeInclusive<u32> {
        self.host.epochs()
    }

    fn prepare(&self, plugin: PluginId, component: &Arc<[u8]>) {
        self.host.prepare(plugin, component);
    }

    fn forget(&self, plugin: PluginId) {
        self.host.forget(plugin);
    }

    fn run(
        &self,
        id: PluginId,
        bytes: &Arc<[u8]>,
        export: &Export,
        scope: Scope,
    ) -> (Scope, Result<Ran, NodeFault>) {
        let (scope, ran) = self.host.run(id, bytes, export, scope);
        let what = match export {
            Export::Call { method, args } | Export::Query { method, args } => {
                format!("{method} ({} bytes)", args.len())
            }
            Export::SessionClosed { removed, .. } => {
                format!("the end of a session with {} znodes", removed.len())
            }
            other => format!("{other:?}"),
        };

        let Ran { result, fuel } = ran.as_ref().expect("the node has no fault");
        assert!(result.is_ok(), "seed {}: {what} failed after {fuel} fuel: {result:?}", self.seed);
        (scope, ran)
    }
}

/// Admits a component. Each one is compiled only once for all tests.
fn admitted(file: &str) -> Admitted {
    static ADMITTED: Mutex<Vec<(String, Admitted)>> = Mutex::new(Vec::new());

    let mut known = ADMITTED.lock().expect("admission doesn't panic");
    if let Some((_, admitted)) = known.iter().find(|(name, _)| name == file) {
        return admitted.clone();
    }
    let bytes =
        fs::read(Path::new(env!("CARGO_MANIFEST_DIR")).join(file)).expect("it is committed");
    let admitted = common::host().admit(&bytes).expect("it is admitted");
    known.push((file.to_owned(), admitted.clone()));
    admitted
}

/// An instance of a recipe in a state of its own.
pub(crate) struct Instance {
    pub(crate) bench: Bench,
    name: String,
    sessions: Vec<SessionId>,
}

impl Instance {
    /// Starts with the committed component of a standard recipe. Every run must succeed.
    pub(crate) fn standard(name: &str, seed: u64) -> Self {
        let mut instance =
            Self::new(name, &format!("../recipes/{name}/{name}.wasm"), FEATURE_LEVEL_LATEST);
        instance.bench.recipes = Arc::new(Strict { host: common::host(), seed });
        instance
    }

    /// Starts with a component whose file is given relative to this crate, at this feature level.
    pub(crate) fn new(name: &str, file: &str, level: u32) -> Self {
        let mut instance =
            Self { bench: Bench::quick(), name: name.to_owned(), sessions: Vec::new() };
        instance.raise_level(level);
        instance.activate(file);
        instance
    }

    /// Installs a component, and switches the instance to it.
    pub(crate) fn activate(&mut self, file: &str) {
        let Admitted { plugin, author, component, descriptor } = admitted(file);
        let bytes = Bytes::copy_from_slice(&component);
        let total = bytes.len() as u64;
        self.bench.done(RecipeCommand::PutPlugin {
            plugin,
            author,
            descriptor,
            offset: 0,
            total,
            bytes,
        });

        self.bench.done(RecipeCommand::Activate {
            instance: self.name.clone(),
            plugin,
            config: Bytes::new(),
            new: false,
        });

        self.settle();
    }

    pub(crate) fn raise_level(&mut self, level: u32) {
        self.bench.apply(Body::SetFeature { level, origin: Origin::default() });
        self.settle();
    }

    pub(crate) fn info(&self) -> InstanceInfo {
        self.bench.state.instance(&self.name).expect("it exists")
    }

    /// Number of calls that wait.
    pub(crate) fn parked(&self) -> usize {
        self.info().parked
    }

    /// Number of znodes that the recipe has created.
    pub(crate) fn znodes(&self) -> usize {
        // `/quorate`, `/quorate/recipes`, the instance's root and its status are the server's.
        self.bench.state.stats().znodes - quorate_tree::State::new().stats().znodes - 4
    }

    pub(crate) fn open(&mut self) -> SessionId {
        let session = self.bench.open();
        self.sessions.push(session);
        session
    }

    pub(crate) fn close(&mut self, session: SessionId) {
        self.sessions.retain(|open| *open != session);
        self.bench.write(session, Write::CloseSession);
        self.settle();
    }

    /// Ends all sessions, and checks the state.
    pub(crate) fn close_all(&mut self) {
        for session in self.sessions.clone() {
            self.close(session);
        }
        self.bench.state.invariants().expect("they hold");
    }

    /// Advances the time, and runs what is due.
    pub(crate) fn advance(&mut self, ms: u64) {
        self.bench.tick_ms += ms;
        self.settle();
    }

    /// Lets hooks pile up while `work` runs.
    pub(crate) fn while_suspended(&mut self, work: impl FnOnce(&mut Self)) {
        self.bench.done(RecipeCommand::Suspend { instance: self.name.clone() });
        work(self);
        self.bench.done(RecipeCommand::Resume { instance: self.name.clone() });
        self.settle();
    }

    /// Runs hooks and timers until none is due.
    fn settle(&mut self) {
        for _ in 0..WAKES_MAX {
            if self.bench.state.next_wake().is_none_or(|at| at > self.bench.tick_ms) {
                return;
            }
            self.bench.apply(Body::Wake);
        }
        panic!("the hooks and timers of {} don't end", self.name);
    }

    /// Calls a method, and runs what is due afterwards.
    pub(crate) fn send(
        &mut self,
        session: SessionId,
        method: &str,
        args: &str,
    ) -> Result<Reply, Code> {
        let args = Bytes::copy_from_slice(args.as_bytes());
        let call =
            Call { instance: self.name.clone(), method: method.into(), args, ..Call::default() };
        let reply = common::reply(&self.bench.write(session, Write::Call(call)));
        self.settle();
        reply
    }

    /// Calls a method that must answer at once.
    #[track_caller]
    pub(crate) fn call(&mut self, session: SessionId, method: &str, args: Value) -> Value {
        serde_json::from_str(&self.call_text(session, method, &encode(args)))
            .expect("a reply is JSON")
    }

    #[track_caller]
    pub(crate) fn call_text(&mut self, session: SessionId, method: &str, args: &str) -> String {
        match self.send(session, method, args) {
            Ok(Reply::Called(Ok(reply))) => {
                String::from_utf8(reply.into()).expect("a reply is text")
            }
            other => panic!("{method}: {other:?}"),
        }
    }

    /// Calls a method that must wait.
    #[track_caller]
    pub(crate) fn park(&mut self, session: SessionId, method: &str, args: Value) {
        assert_eq!(self.send(session, method, &encode(args)), Ok(Reply::Parked), "{method}");
    }

    pub(crate) fn query(&self, method: &str, args: Value) -> Value {
        let query =
            Query { instance: self.name.clone(), method: method.into(), args: encode(args).into() };
        let result =
            self.bench.state.view().run_query(&*self.bench.recipes, &Subject::default(), &query);
        let reply = result
            .expect("the node has no fault")
            .expect("the query is known")
            .expect("it is answered");
        serde_json::from_slice(&reply).expect("a reply is JSON")
    }

    /// Returns all entries of a list whose field has the name of its query. It asks for the largest
    /// pages.
    pub(crate) fn list(&self, method: &str, mut args: Value) -> Vec<Value> {
        args["limit"] = 1000.into();
        self.pages(method, method, args)
    }

    /// Returns the entries in `field` of all pages of a query.
    pub(crate) fn pages(&self, method: &str, field: &str, mut args: Value) -> Vec<Value> {
        let mut entries = Vec::new();
        loop {
            let page = self.query(method, args.clone());
            entries.extend(page[field].as_array().expect("a list").iter().cloned());
            if page["next"].is_null() {
                return entries;
            }
            args["after"] = page["next"].clone();
        }
    }
}

/// Encodes arguments as a client does: without the fields that are null.
fn encode(mut args: Value) -> String {
    args.as_object_mut().expect("arguments are an object").retain(|_, value| !value.is_null());
    args.to_string()
}
