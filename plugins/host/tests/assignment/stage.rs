//! [`Stage`]: an instance of the assignment recipe, for which the test is the log, the leader and
//! all clients.
//!
//! Any run that is stopped by the host fails the test, and so does a hook that fails.

use std::{
    collections::BTreeMap,
    ops::RangeInclusive,
    sync::{Arc, Mutex},
};

use bytes::Bytes;
use quorate_model::{Call, Failure, PluginId, Query, Reply, SessionId, Write};
use quorate_planner::layout::{Entry, Group, PAGE_PARTITIONS, Settings, entry_bytes};
use quorate_tree::{
    Body, FEATURE_LEVEL_LATEST, Origin, RecipeCommand, Subject,
    recipe::{Export, NodeFault, Ran, Recipes, Scope, Stop},
};
use serde_json::{Value, json};

use crate::common::{self, Bench, reply};

const CURRENT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../recipes/assignment/assignment.wasm");

/// Version 1.0.0 of the recipe, which clusters keep until an operator activates another one.
const RELEASED: &[u8] = include_bytes!("../../../../server/tests/released/05db317/assignment.wasm");

/// The instance's root.
pub(crate) const ROOT: &str = "/quorate/recipes/assignment";

/// The host, with the number of runs of each kind and their highest fuel.
struct Metered {
    /// The component whose runs are checked and counted.
    checked: PluginId,
    runs: Mutex<BTreeMap<String, (u32, u64)>>,
}

impl Drop for Metered {
    fn drop(&mut self) {
        for (name, (runs, fuel)) in self.runs.get_mut().iter().flat_map(|runs| runs.iter()) {
            println!("{name:>20}: {runs:>6} runs, at most {fuel:>10} fuel");
        }
    }
}

impl Recipes for Metered {
    fn epochs(&self) -> RangeInclusive<u32> {
        common::host().epochs()
    }

    fn prepare(&self, plugin: PluginId, component: &Arc<[u8]>) {
        common::host().prepare(plugin, component);
    }

    fn forget(&self, plugin: PluginId) {
        common::host().forget(plugin);
    }

    fn run(
        &self,
        plugin: PluginId,
        component: &Arc<[u8]>,
        export: &Export,
        scope: Scope,
    ) -> (Scope, Result<Ran, NodeFault>) {
        let (scope, ran) = common::host().run(plugin, component, export, scope);
        let Some(Ran { result, fuel }) = ran.as_ref().ok().filter(|_| plugin == self.checked)
        else {
            return (scope, ran);
        };

        let (name, may_refuse) = match export {
            Export::Call { method, .. } | Export::Query { method, .. } => (method.as_str(), true),
            Export::Plan { .. } => ("plan", false),
            Export::SessionClosed { .. } => ("on-session-closed", false),
            Export::Timer { .. } => ("on-timer", false),
            _ => ("other", false),
        };
        let is_refusal = may_refuse && matches!(result, Err(Stop::Failure(_)));
        assert!(result.is_ok() || is_refusal, "{name}: {result:?} after {fuel} fuel");

        let mut runs = self.runs.lock().expect("whole");
        let (count, most) = runs.entry(name.to_owned()).or_default();
        (*count, *most) = (*count + 1, (*most).max(*fuel));
        (scope, ran)
    }
}

/// An instance of the recipe.
pub(crate) struct Stage {
    pub(crate) bench: Bench,
    pub(crate) operator: SessionId,
    current: PluginId,
}

/// Returns an object with the fields of both.
pub(crate) fn merged(mut one: Value, other: Value) -> Value {
    let Value::Object(other) = other else { panic!("{other} is no object") };
    one.as_object_mut().expect("an object").extend(other);
    one
}

impl Stage {
    pub(crate) fn new() -> Stage {
        Stage::starting_with(None)
    }

    /// Starts with version 1.0.0, whose runs may fail.
    pub(crate) fn released() -> Stage {
        Stage::starting_with(Some(RELEASED))
    }

    fn starting_with(other: Option<&[u8]>) -> Stage {
        let mut bench = Bench::quick();
        bench.apply(Body::SetFeature { level: FEATURE_LEVEL_LATEST, origin: Origin::default() });
        let current = bench.install(&std::fs::read(CURRENT).expect("it is committed")).plugin;
        let plugin = other.map_or(current, |component| bench.install(component).plugin);

        bench.recipes = Arc::new(Metered { checked: current, runs: Mutex::default() });
        bench.done(RecipeCommand::Activate {
            instance: "assignment".into(),
            plugin,
            config: Bytes::new(),
            new: true,
        });
        let operator = bench.open();
        Stage { bench, operator, current }
    }

    /// Activates the current version.
    pub(crate) fn upgrade(&mut self) {
        let plugin = self.current;
        self.bench.done(RecipeCommand::Activate {
            instance: "assignment".into(),
            plugin,
            config: Bytes::new(),
            new: false,
        });
    }

    pub(crate) fn call_bytes(
        &mut self,
        session: SessionId,
        method: &str,
        args: Vec<u8>,
    ) -> Result<Value, Failure> {
        let call = Call {
            instance: "assignment".into(),
            method: method.into(),
            args: args.into(),
            ..Call::default()
        };
        match reply(&self.bench.write(session, Write::Call(call))) {
            Ok(Reply::Called(answer)) => {
                answer.map(|bytes| serde_json::from_slice(&bytes).expect("JSON"))
            }
            other => panic!("{method}: {other:?}"),
        }
    }

    pub(crate) fn try_call(
        &mut self,
        session: SessionId,
        method: &str,
        args: &Value,
    ) -> Result<Value, Failure> {
        self.call_bytes(session, method, args.to_string().into_bytes())
    }

    #[track_caller]
    pub(crate) fn call(&mut self, session: SessionId, method: &str, args: &Value) -> Value {
        match self.try_call(session, method, args) {
            Ok(reply) => reply,
            Err(failure) => panic!("{method}: {failure:?}"),
        }
    }

    /// Makes a call for which the session doesn't matter.
    #[track_caller]
    pub(crate) fn operate(&mut self, method: &str, args: &Value) -> Value {
        self.call(self.operator, method, args)
    }

    #[track_caller]
    pub(crate) fn create(&mut self, group: &str, resource: &str, settings: Value) {
        self.operate("create", &merged(json!({"group": group, "resource": resource}), settings));
    }

    /// Joins in a new session.
    #[track_caller]
    pub(crate) fn join(&mut self, group: &str, id: &str, description: Value) -> SessionId {
        let session = self.bench.open();
        self.call(session, "join", &merged(json!({"group": group, "id": id}), description));
        session
    }

    /// Ends sessions in one entry.
    pub(crate) fn expire(&mut self, sessions: &[SessionId]) {
        self.bench.apply(Body::Expire {
            term: 1,
            sessions: sessions.iter().map(|session| (*session, 1)).collect(),
        });
    }

    pub(crate) fn query(&self, method: &str, args: &Value) -> Value {
        let query = Query {
            instance: "assignment".into(),
            method: method.into(),
            args: args.to_string().into(),
        };
        let result =
            self.bench.state.view().run_query(&*self.bench.recipes, &Subject::default(), &query);
        let answer =
            result.expect("this node is healthy").expect("the query is known").expect(method);
        serde_json::from_slice(&answer).expect("JSON")
    }

    /// Returns all answers of a query that has pages.
    pub(crate) fn pages(&self, method: &str, mut args: Value) -> Vec<Value> {
        let mut pages = Vec::new();
        loop {
            let page = self.query(method, &args);
            let next = page["next"].clone();
            pages.push(page);
            if next.is_null() {
                return pages;
            }
            assert_ne!(args["after"], next, "{method} makes no progress");
            args["after"] = next;
        }
    }

    /// Returns all items of a query whose list has the query's name, in pages as large as they may
    /// be.
    pub(crate) fn list(&self, method: &str, args: Value) -> Vec<Value> {
        let pages = self.pages(method, merged(args, json!({"limit": 1_000})));
        pages.iter().flat_map(|page| page[method].as_array().expect("a list").clone()).collect()
    }

    pub(crate) fn has_work(&self) -> bool {
        self.bench.state.next_wake().is_some_and(|due| due <= self.bench.tick_ms)
    }

    /// Runs hooks and timers until none is due. Returns the number of entries that this needed.
    pub(crate) fn run_timers(&mut self) -> usize {
        let mut entries = 0;
        while self.has_work() {
            self.bench.apply(Body::Wake);
            entries += 1;
            assert!(entries < 20_000, "it goes on without end");
        }
        entries
    }

    /// Lets time pass, and runs what becomes due.
    pub(crate) fn wait(&mut self, ms: u64) {
        self.bench.tick_ms += ms;
        self.run_timers();
    }

    pub(crate) fn wants_plan(&self, group: &str) -> bool {
        self.bench.state.view().peek(&format!("{ROOT}/planning/{group}")).is_some()
    }

    pub(crate) fn try_plan(&self, group: &str) -> Result<Bytes, Failure> {
        let args = json!({"group": group}).to_string().into();
        self.bench
            .state
            .view()
            .plan(&*self.bench.recipes, "assignment", args)
            .expect("this node is healthy")
    }

    /// Makes one plan like the leader does. Returns how many calls it needed.
    pub(crate) fn plan_once(&mut self, group: &str) -> usize {
        assert!(self.wants_plan(group), "something is to be planned");
        let mut rest = self.try_plan(group).expect("it plans");

        let mut pieces = 0;
        while !rest.is_empty() {
            let length = u32::from_le_bytes(rest[..4].try_into().expect("four"));
            let args = rest.split_to(4 + length as usize).slice(4..);
            self.bench.done(RecipeCommand::Propose { instance: "assignment".into(), args });
            pieces += 1;
        }
        pieces
    }

    /// Plans until the group is content.
    pub(crate) fn plan(&mut self, group: &str) {
        for _ in 0..300 {
            self.run_timers();
            if !self.wants_plan(group) {
                return;
            }
            self.plan_once(group);
        }
        panic!(
            "it plans without end: {}",
            self.query("group", &json!({"group": group}))["plans"][0]
        );
    }

    /// Returns the partitions of a resource as they are stored.
    pub(crate) fn entries(&self, group: &str, resource: &str) -> Vec<Entry> {
        let view = self.bench.state.view();
        let path = format!("{ROOT}/g/{group}/r/{resource}");
        let Settings { partitions, replicas, .. } =
            Settings::decode(view.peek_data(&path).expect("a resource")).expect("settings");

        let of_page = |number: u32| {
            let page = view.peek_data(&format!("{path}/p/{number:04}")).unwrap_or_default();
            let starts = (0..PAGE_PARTITIONS as usize).map(move |at| at * entry_bytes(replicas));
            starts.map(move |start| Entry::read(page.get(start..).unwrap_or_default(), replicas))
        };
        (0..).flat_map(of_page).take(partitions as usize).collect()
    }

    /// Returns the partitions of all resources of a group.
    pub(crate) fn all_entries(&self, group: &str) -> Vec<Entry> {
        let view = self.bench.state.view();
        let record = Group::decode(view.peek_data(&format!("{ROOT}/g/{group}")).expect("a group"))
            .expect("a record");
        record
            .resources
            .iter()
            .filter(|name| !name.is_empty())
            .flat_map(|name| self.entries(group, name))
            .collect()
    }

    /// Returns the number of a group's partitions that have no leader.
    pub(crate) fn unowned(&self, group: &str) -> usize {
        self.all_entries(group).iter().filter(|entry| entry.leader().is_none()).count()
    }

    /// Runs the recipe's own check over all groups.
    pub(crate) fn check_invariant(&self) {
        self.pages("invariant", json!({}));
    }

    /// Checks that the instance has no znode beside its folders.
    #[track_caller]
    pub(crate) fn assert_empty(&self) {
        let view = self.bench.state.view();
        for folder in ["g", "planning", "t", "w"] {
            assert_eq!(
                view.peek_names(&format!("{ROOT}/{folder}")).next(),
                None,
                "left in {folder}"
            );
        }
    }
}
