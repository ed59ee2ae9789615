//! [`Bench`]: one instance of a recipe in the real state machine, with sessions and a clock that a
//! test controls.
//!
//! After each operation it does what a leader would do next: it runs hooks and timers that are due,
//! removes expired znodes, and makes plans. Not here: faults (`world.rs`), and the protocol of
//! `quorate recipe bench`, through which other languages use it.

use std::{
    collections::BTreeMap,
    mem,
    ops::RangeInclusive,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use bytes::Bytes;
use quorate_model::{
    Acks, Call, CallAnswer, Code, EventKind, Failure, Identity, PluginId, Query, Reply, SessionId,
    Write, Zxid, limits::PLUGIN_CHUNK_MAX_BYTES,
};
use quorate_plugin_host::{Admitted, Host};
use quorate_tree::{
    Applied, Body, Caller, Command, FEATURE_LEVEL_LATEST, Origin, OriginReply, RecipeCommand,
    Stamp, State, Subject, Verdict,
    command::OpenSession,
    recipe::{Export, NodeFault, RECIPES_ROOT, Ran, Recipes, Scope},
};

use crate::{TICK_MS, cost::name_of};

/// Maximum number of entries at one moment of time. A recipe that needs more never comes to rest.
const ENTRIES_AT_ONCE_MAX: u32 = 10_000;

/// Number of expired znodes that one entry removes.
const REAP_BATCH: usize = 1_000;

/// Why an operation of a [`Bench`] has failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BenchError {
    /// The recipe or the state machine has refused it, as they would in a cluster.
    #[error("{0}")]
    Refused(#[from] Failure),
    /// A hook or a plan has failed. In a cluster, no caller would see this.
    #[error("{export} has failed: {failure}")]
    Hook {
        /// The name of the export, such as `on-timer`.
        export: String,
        /// Its error.
        failure: Failure,
    },
    /// The test has asked for something impossible, or this machine can't run the recipe.
    #[error("{0}")]
    Other(String),
}

/// The immediate result of a call.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Called {
    /// The recipe has answered.
    Reply(Bytes),
    /// The call waits. [`Bench::answer`] takes this id.
    Waiting(Zxid),
}

/// One run of an export.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Usage {
    /// The export, such as `call hit` or `on-timer`.
    pub export: String,
    /// The fuel that it has used.
    pub fuel: u64,
    /// The number of its calls of host functions.
    pub host_calls: u32,
}

/// What the runs of the current operation have done.
#[derive(Debug, Default)]
struct Record {
    largest: Option<Usage>,
    /// The latest hook that has failed.
    failed_hook: Option<(String, Failure)>,
}

/// Runs recipes, and records their costs and the errors that the state doesn't keep.
#[derive(Debug)]
struct Recorder {
    host: Host,
    record: Mutex<Record>,
}

impl Recorder {
    fn record(&self) -> MutexGuard<'_, Record> {
        self.record.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Recipes for Recorder {
    fn epochs(&self) -> RangeInclusive<u32> {
        self.host.epochs()
    }

    fn prepare(&self, plugin: PluginId, component: &Arc<[u8]>) {
        self.host.prepare(plugin, component);
    }

    // Other benches share the host, and may still use the component.
    fn forget(&self, _plugin: PluginId) {}

    fn run(
        &self,
        plugin: PluginId,
        component: &Arc<[u8]>,
        export: &Export,
        scope: Scope,
    ) -> (Scope, Result<Ran, NodeFault>) {
        let (scope, ran) = self.host.run(plugin, component, export, scope);
        let Ok(Ran { result, fuel }) = &ran else { return (scope, ran) };

        let mut record = self.record();
        if record.largest.as_ref().is_none_or(|largest| largest.fuel < *fuel) {
            let host_calls = scope.calls_made();
            record.largest = Some(Usage { export: name_of(export), fuel: *fuel, host_calls });
        }

        let is_hook = matches!(
            export,
            Export::SessionClosed { .. } | Export::CallLost(_) | Export::Timer { .. }
        );
        if is_hook && let Err(stop) = result {
            record.failed_hook = Some((name_of(export), stop.clone().failure()));
        }
        (scope, ran)
    }
}

/// What a client keeps for its session.
#[derive(Clone, Debug, Default)]
struct Client {
    generation: u32,
    seq: u64,
    /// What the next call acknowledges.
    acks: Acks,
}

/// A cluster of one state machine. A clone continues from the same state on its own.
#[derive(Clone)]
pub struct Bench {
    recipes: Arc<Recorder>,
    state: State,
    now_ms: u64,
    instance: String,
    clients: BTreeMap<SessionId, Client>,
    /// The session and the number of the write of each call that has had to wait.
    parked: BTreeMap<Zxid, (SessionId, u64)>,
    answers: BTreeMap<(SessionId, u64), CallAnswer>,
    /// For each group, the change of its request that was last planned.
    planned: BTreeMap<String, Zxid>,
    events: Vec<(String, Bytes)>,
    notices: Vec<(SessionId, Bytes)>,
    usage: Usage,
}

impl Bench {
    /// Returns a cluster in which a component of this host is installed, without an instance.
    ///
    /// Errors: the state machine refuses the component.
    pub fn new(host: &Host, component: &Admitted) -> Result<Self, BenchError> {
        let mut bench = Self {
            recipes: Arc::new(Recorder { host: host.clone(), record: Mutex::default() }),
            state: State::new(),
            now_ms: TICK_MS,
            instance: component.descriptor.name.clone(),
            clients: BTreeMap::new(),
            parked: BTreeMap::new(),
            answers: BTreeMap::new(),
            planned: BTreeMap::new(),
            events: Vec::new(),
            notices: Vec::new(),
            usage: Usage::default(),
        };

        bench.apply(Body::Init { cluster: 7, zxid_base: 0 });
        bench.apply(Body::SetFeature { level: FEATURE_LEVEL_LATEST, origin: Origin::default() });
        bench.install(component)?;
        Ok(bench)
    }

    /// Creates the instance with this configuration, or switches it to another component and runs
    /// its migration.
    ///
    /// Errors: `init` or the migration fails, or the state versions don't fit.
    pub fn activate(&mut self, component: &Admitted, config: Bytes) -> Result<(), BenchError> {
        self.operate(|bench| {
            bench.install(component)?;
            let instance = bench.instance.clone();
            let plugin = component.plugin;
            bench.order(RecipeCommand::Activate { instance, plugin, config, new: false })
        })?;

        let instance = self.state.instance(&self.instance);
        let unchanged = instance.filter(|instance| instance.facts.plugin != Some(component.plugin));
        let failure = unchanged.and_then(|instance| instance.migration?.failure);
        failure.map_or(Ok(()), |failure| Err(failure.into()))
    }

    /// Opens a session. It never expires by itself.
    ///
    /// Errors: the state machine refuses it.
    pub fn session(&mut self) -> Result<SessionId, BenchError> {
        let applied = self.apply(Body::Open(OpenSession {
            nonce: self.state.last_zxid().0.into(),
            secret_hash: [0; 32],
            timeout_ms: 10_000,
            origin: Origin::default(),
        }));
        let Some(&(_, OriginReply::Opened { session, generation, .. })) = applied.origins.first()
        else {
            return Err(BenchError::Other("no session can be opened".into()));
        };

        self.clients.insert(session, Client { generation, ..Client::default() });
        Ok(session)
    }

    /// Calls a method.
    ///
    /// Errors: the recipe's failure, or that of a hook which has run with it.
    pub fn call(
        &mut self,
        session: SessionId,
        method: &str,
        args: Bytes,
    ) -> Result<Called, BenchError> {
        self.operate(|bench| {
            let acks = mem::take(&mut bench.client(session)?.acks);
            let call = Call { instance: bench.instance.clone(), method: method.into(), args, acks };
            if let Reply::Called(answer) = bench.write(session, Write::Call(call))? {
                return Ok(Called::Reply(answer?));
            }

            let id = bench.state.last_zxid();
            let seq = bench.client(session)?.seq;
            bench.parked.insert(id, (session, seq));
            Ok(Called::Waiting(id))
        })
    }

    /// Calls a read-only method.
    ///
    /// Errors: the recipe's failure.
    pub fn query(&mut self, method: &str, args: Bytes) -> Result<Bytes, BenchError> {
        self.operate(|bench| {
            let query = Query { instance: bench.instance.clone(), method: method.into(), args };
            let ran = bench.state.view().run_query(&*bench.recipes, &Subject::default(), &query);
            let answer = ran.map_err(|fault| BenchError::Other(fault.to_string()))?;
            Ok(answer.map_err(|refusal| Failure::from(refusal.code))??)
        })
    }

    /// Returns the reply of a call that has had to wait; `None` while it still waits.
    ///
    /// Errors: the call has failed, or its session has ended before the answer.
    pub fn answer(&self, call: Zxid) -> Result<Option<Bytes>, BenchError> {
        let (session, seq) = self.find_parked(call)?;
        match self.answers.get(&(session, seq)) {
            Some(answer) => Ok(Some(answer.clone()?)),
            None if self.clients.contains_key(&session) => Ok(None),
            None => Err(Failure::from(Code::SessionExpired).into()),
        }
    }

    /// Cancels a call, unless it has its answer.
    ///
    /// Errors: no call has this id, or a hook fails.
    pub fn cancel(&mut self, call: Zxid) -> Result<(), BenchError> {
        let (session, seq) = self.find_parked(call)?;
        if self.answers.contains_key(&(session, seq)) {
            return Ok(());
        }

        self.operate(|bench| {
            bench.write(session, Write::Cancel { seq })?;
            bench.answers.entry((session, seq)).or_insert_with(|| Err(Code::Cancelled.into()));
            Ok(())
        })
    }

    /// Ends a session as its client does.
    ///
    /// Errors: it isn't open, or a hook fails.
    pub fn close(&mut self, session: SessionId) -> Result<(), BenchError> {
        self.operate(|bench| {
            bench.write(session, Write::CloseSession)?;
            bench.clients.remove(&session);
            Ok(())
        })
    }

    /// Ends a session as its timeout does.
    ///
    /// Errors: it isn't open, or a hook fails.
    pub fn expire(&mut self, session: SessionId) -> Result<(), BenchError> {
        self.operate(|bench| {
            bench.client(session)?;
            bench.clients.remove(&session);
            bench.apply(Body::Kill { session, origin: Origin::default() });
            Ok(())
        })
    }

    /// Lets time pass. Each timer and deadline is handled at its own time.
    ///
    /// Errors: a hook fails. Then the time stops there.
    pub fn advance(&mut self, ms: u64) -> Result<(), BenchError> {
        let end = self.now_ms.saturating_add(ms);
        self.operate(|bench| {
            while bench.now_ms < end {
                let next = bench.state.next_wake().unwrap_or(end);
                bench.now_ms = next.clamp(bench.now_ms + 1, end);
                bench.apply(Body::Tick);
                bench.settle()?;
            }
            Ok(())
        })
    }

    /// Returns the replicated time, in ms.
    pub fn now_ms(&self) -> u64 {
        self.now_ms
    }

    /// Returns the data of a znode. The path is relative to the instance.
    pub fn data(&self, path: &str) -> Option<Bytes> {
        let path = format!("{}/{path}", self.root());
        self.state.view().peek_data(path.trim_end_matches('/')).map(Bytes::copy_from_slice)
    }

    /// Returns the sorted paths of the recipe's znodes, without the server's `status`.
    pub fn paths(&self) -> Vec<String> {
        let view = self.state.view();
        let root = self.root();
        let mut paths = Vec::new();
        let mut parents = vec![root.clone()];
        while let Some(parent) = parents.pop() {
            for name in view.peek_names(&parent) {
                let path = format!("{parent}/{name}");
                paths.push(path[root.len() + 1..].to_owned());
                parents.push(path);
            }
        }

        paths.retain(|path| path != "status");
        paths.sort();
        paths
    }

    /// Returns the topic and the payload of each event since this was last called.
    pub fn take_events(&mut self) -> Vec<(String, Bytes)> {
        mem::take(&mut self.events)
    }

    /// Returns the session and the payload of each notice since this was last called.
    pub fn take_notices(&mut self) -> Vec<(SessionId, Bytes)> {
        mem::take(&mut self.notices)
    }

    /// Returns the most expensive run of the last operation in which the recipe has run.
    pub fn usage(&self) -> &Usage {
        &self.usage
    }

    fn root(&self) -> String {
        format!("{RECIPES_ROOT}/{}", self.instance)
    }

    fn client(&mut self, session: SessionId) -> Result<&mut Client, BenchError> {
        let missing = || BenchError::Other(format!("the session {} is not open", session.0));
        self.clients.get_mut(&session).ok_or_else(missing)
    }

    fn find_parked(&self, call: Zxid) -> Result<(SessionId, u64), BenchError> {
        let missing = || BenchError::Other(format!("no waiting call has had the id {}", call.0));
        self.parked.get(&call).copied().ok_or_else(missing)
    }

    /// Runs an operation, and then everything that it has made due.
    fn operate<T>(
        &mut self,
        operation: impl FnOnce(&mut Self) -> Result<T, BenchError>,
    ) -> Result<T, BenchError> {
        *self.recipes.record() = Record::default();
        let result = operation(self);
        let settled = self.settle();

        if let Some(largest) = self.recipes.record().largest.take() {
            self.usage = largest;
        }
        settled.and(result)
    }

    fn settle(&mut self) -> Result<(), BenchError> {
        for _ in 0..ENTRIES_AT_ONCE_MAX {
            self.check_hooks()?;

            let expired = self.state.due(REAP_BATCH);
            if !expired.is_empty() {
                self.apply(Body::Reap(expired));
            } else if self.state.next_wake().is_some_and(|due| due <= self.now_ms) {
                self.apply(Body::Wake);
            } else if !self.plan()? {
                return Ok(());
            }
        }

        Err(BenchError::Other(format!(
            "the recipe is still busy after {ENTRIES_AT_ONCE_MAX} log entries at the same time; \
             look for a timer that sets itself again for now"
        )))
    }

    /// Reports a hook that has just failed, unless the host has only split its portion.
    fn check_hooks(&self) -> Result<(), BenchError> {
        let failed = self.recipes.record().failed_hook.take();
        match failed.filter(|_| !self.state.instance_problems().is_empty()) {
            Some((export, failure)) => Err(BenchError::Hook { export, failure }),
            None => Ok(()),
        }
    }

    /// Plans one request that has changed. Returns whether there was one.
    fn plan(&mut self) -> Result<bool, BenchError> {
        let view = self.state.view();
        let mut requests = view.planning_requests().into_iter();
        let Some((instance, group, changed)) =
            requests.find(|(_, group, changed)| self.planned.get(group) != Some(changed))
        else {
            return Ok(false);
        };

        let args = serde_json::json!({ "group": group }).to_string().into();
        self.planned.insert(group, changed);
        let failed = |export: &str, failure| BenchError::Hook { export: export.into(), failure };
        let plan = view.plan(&*self.recipes, &instance, args);
        let plan = plan.map_err(|fault| BenchError::Other(fault.to_string()))?;
        let plan = plan.map_err(|failure| failed("plan", failure))?;

        // Each proposal follows its length.
        let mut rest = &plan[..];
        while let Some((length, after)) = rest.split_first_chunk() {
            let split = after.split_at_checked(u32::from_le_bytes(*length) as usize);
            let (args, after) = split.ok_or(BenchError::Other("the plan is cut off".into()))?;
            let args = plan.slice_ref(args);
            self.order(RecipeCommand::Propose { instance: instance.clone(), args })?;
            rest = after;
        }
        Ok(true)
    }

    fn install(&mut self, admitted: &Admitted) -> Result<(), BenchError> {
        if self.state.has_plugin(admitted.plugin) {
            return Ok(());
        }

        for (index, piece) in admitted.component.chunks(PLUGIN_CHUNK_MAX_BYTES).enumerate() {
            self.order(RecipeCommand::PutPlugin {
                plugin: admitted.plugin,
                author: admitted.author,
                descriptor: admitted.descriptor.clone(),
                offset: (index * PLUGIN_CHUNK_MAX_BYTES) as u64,
                total: admitted.component.len() as u64,
                bytes: Bytes::copy_from_slice(piece),
            })?;
        }
        Ok(())
    }

    fn order(&mut self, order: RecipeCommand) -> Result<(), BenchError> {
        let applied = self.apply(Body::Recipe { order, origin: Origin::default() });
        match applied.origins.into_iter().next() {
            Some((_, OriginReply::Failed(failure))) => Err(failure.into()),
            Some((_, OriginReply::Refused(code))) => Err(Failure::from(code).into()),
            _ => Ok(()),
        }
    }

    fn write(&mut self, session: SessionId, write: Write) -> Result<Reply, BenchError> {
        write.check_limits().map_err(|detail| Failure { code: Code::LimitExceeded, detail })?;

        let client = self.client(session)?;
        client.seq += 1;
        let caller = Caller {
            session,
            generation: client.generation,
            seq: client.seq,
            acked: client.seq - 1,
            identities: [Identity::new("ip", "127.0.0.1")].into(),
        };

        let code = match self.apply(Body::Write { caller, write }).reply {
            Some((_, _, Verdict::Answered { result: Ok(reply), .. })) => return Ok(reply),
            Some((_, _, Verdict::Answered { result: Err(refusal), .. })) => refusal.code,
            Some((_, _, Verdict::Ignored(code))) => code,
            None => Code::SessionExpired,
        };
        Err(Failure::from(code).into())
    }

    /// Applies one entry, and keeps what clients would receive.
    fn apply(&mut self, body: Body) -> Applied {
        let zxid = Zxid(self.state.last_zxid().0 + 1);
        let stamp =
            Stamp { wall_ms: 1_800_000_000_000 + self.now_ms, tick_ms: self.now_ms, seed: zxid.0 };
        let mut applied = self.state.apply(zxid, 1, &Command { stamp, body }, &*self.recipes);

        for (session, seq, _, answer) in applied.completions.drain(..) {
            self.answers.insert((session, seq), answer);
            self.clients.entry(session).and_modify(|client| client.acks.calls.push(seq));
        }

        for (session, notice) in applied.notices.drain(..) {
            let position = (notice.zxid, notice.index);
            self.clients.entry(session).and_modify(|client| client.acks.notices = position);
            self.notices.extend(notice.payload.map(|payload| (session, payload)));
        }

        for change in applied.changes.iter().filter(|change| change.kind == EventKind::Emitted) {
            let topics = format!("{}/events/", self.root());
            let topic = change.path.strip_prefix(&topics).unwrap_or(&change.path);
            self.events.push((topic.to_owned(), change.payload.clone().unwrap_or_default()));
        }
        applied
    }
}
