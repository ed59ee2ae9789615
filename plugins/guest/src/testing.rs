//! A test bench for recipes: a host in memory, where the test controls sessions, time and parked
//! calls.
//!
//! A [`Bench`] runs the recipe's own code natively, one call at a time. Each call is a log entry:
//! if it fails, it is undone. If a session is closed, its ephemeral znodes and parked calls are
//! removed before the hook runs. Deadlines pass and timers fire when the test advances the time. A
//! call that exceeds the contract's limits fails the test. Such a test takes microseconds and is
//! meant for a recipe's logic; `quorate recipe sim` runs the component in the real host.
//!
//! Not here: limits of fuel and memory, which only components have; other clients that use the same
//! tree.

mod world;

use std::{marker::PhantomData, mem};

#[allow(deprecated)]
pub use world::Told;
pub(crate) use world::World;
pub use world::{Cost, Emitted};

use crate::{
    dispatch::{self, Encoded},
    host, CallId, CloseReason, Closed, Failure, FailureCode, Interest, Json, LostReason, Node,
    Recipe, SessionId, Zxid,
};

/// Maximum number of removed znodes and lost calls that one run of a hook gets.
const PORTION: usize = 32;

/// The immediate result of a call.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Called {
    /// The answer.
    Reply(Json),
    /// The call is parked.
    Parked(CallId),
    /// The call has failed.
    Failed(Failure),
}

impl Called {
    /// Returns the answer. Panics if there is none.
    #[track_caller]
    pub fn reply(self) -> Json {
        match self {
            Called::Reply(reply) => reply,
            other => panic!("no reply but {other:?}"),
        }
    }

    /// Returns the parked call. Panics if the call isn't parked.
    #[track_caller]
    pub fn parked(self) -> CallId {
        match self {
            Called::Parked(call) => call,
            other => panic!("not parked but {other:?}"),
        }
    }

    /// Returns the kind of failure. Panics if the call hasn't failed.
    #[track_caller]
    pub fn failed(self) -> FailureCode {
        match self {
            Called::Failed(why) => why.code,
            other => panic!("not refused but {other:?}"),
        }
    }
}

/// A test bench with one instance of a recipe.
#[derive(Debug)]
pub struct Bench<R> {
    world: World,
    recipe: PhantomData<R>,
}

impl<R: Recipe> Default for Bench<R> {
    fn default() -> Self {
        Bench::new("")
    }
}

impl<R: Recipe> Bench<R> {
    /// Creates an instance with this configuration.
    ///
    /// # Panics
    /// If the recipe refuses the configuration.
    #[must_use]
    pub fn new(config: &str) -> Bench<R> {
        let mut bench =
            Bench { world: World::new(R::describe().name, config), recipe: PhantomData };
        bench.run("init", None, R::init).expect("the instance is made");
        bench
    }

    /// Runs `work` as one log entry. If it fails, everything that it did is undone.
    fn run<T>(
        &mut self,
        what: &str,
        caller: Option<SessionId>,
        work: impl FnOnce() -> Result<T, Failure>,
    ) -> Result<T, Failure> {
        let mut world = mem::take(&mut self.world);
        world.begin(what, caller, false);
        let (mut world, result) = host::within(world, work);
        world.end(result.is_ok());
        self.world = world;
        result
    }

    /// Opens a session.
    pub fn session(&mut self) -> SessionId {
        self.world.zxid += 1;
        self.world.sessions.insert(self.world.zxid);
        self.world.zxid
    }

    /// Calls a method in a session. The arguments are JSON text.
    ///
    /// # Panics
    /// If the session is closed, the method isn't declared correctly, or the call exceeds a limit
    /// of the contract.
    #[track_caller]
    pub fn call(&mut self, session: SessionId, method: &str, args: &str) -> Called {
        self.call_bytes(session, method, args.as_bytes())
    }

    /// Does the same as [`call`](Bench::call), for arguments that aren't JSON.
    ///
    /// # Panics
    /// The same as for [`call`](Bench::call).
    #[track_caller]
    pub fn call_bytes(&mut self, session: SessionId, method: &str, args: &[u8]) -> Called {
        assert!(self.world.sessions.contains(&session), "session {session} is closed");
        let declared = R::describe().methods.iter().find(|declared| declared.name == method);
        assert!(!declared.is_some_and(|declared| declared.read_only), "`{method}` is a query");

        let result = self.run(method, Some(session), || dispatch::call::<R>(method, args));
        match result {
            Err(why) => Called::Failed(why),
            Ok(Encoded::Reply(reply)) => {
                assert!(declared.is_some(), "`{method}` works and is not declared");
                Called::Reply(Json::decode(&reply).expect("a reply is JSON"))
            }
            Ok(Encoded::Park(park)) => {
                assert!(
                    declared.is_some_and(|declared| declared.may_park),
                    "`{method}` parks, which is not declared"
                );
                let id = self.world.zxid;
                self.world.park(id, session, park);
                Called::Parked(id)
            }
        }
    }

    /// Runs a query. The arguments are JSON text.
    ///
    /// # Errors
    /// The recipe's failure.
    ///
    /// # Panics
    /// If the method succeeds but isn't declared as a query.
    #[track_caller]
    pub fn query(&mut self, method: &str, args: &str) -> Result<Json, Failure> {
        let mut world = mem::take(&mut self.world);
        world.begin(method, None, true);
        let (mut world, result) =
            host::within(world, || dispatch::query::<R>(method, args.as_bytes()));
        world.end(false);
        self.world = world;
        let declared = R::describe()
            .methods
            .iter()
            .any(|declared| declared.name == method && declared.read_only);
        assert!(declared || result.is_err(), "the query `{method}` works and is not declared");

        // A client decodes the parts that the recipe has only copied. An answer that is no JSON
        // stays as it is.
        result.map(|answer| match answer {
            Json::Raw(_) => answer,
            _ => Json::decode(&answer.encode()).unwrap_or(answer),
        })
    }

    /// Returns the answer of a parked call, if there is one.
    #[must_use]
    pub fn answer(&self, call: CallId) -> Option<&Result<Json, Failure>> {
        self.world.answers.get(&call)
    }

    /// Returns the reply of a parked call that has succeeded.
    ///
    /// # Panics
    /// If the call has failed or has no answer yet.
    #[track_caller]
    pub fn granted(&self, call: CallId) -> &Json {
        match self.answer(call) {
            Some(Ok(reply)) => reply,
            other => panic!("call {call} was not granted: {other:?}"),
        }
    }

    /// Returns whether a call is still parked.
    #[must_use]
    pub fn waits(&self, call: CallId) -> bool {
        self.world.parked.contains_key(&call)
    }

    /// Cancels a parked call. If it had succeeded before, this returns its answer.
    pub fn cancel(&mut self, call: CallId) -> Option<Result<Json, Failure>> {
        self.lose(call, LostReason::Cancelled, FailureCode::Conflict, "cancelled");
        self.world.answers.get(&call).filter(|answer| answer.is_ok()).cloned()
    }

    fn lose(&mut self, call: CallId, reason: LostReason, code: FailureCode, detail: &str) {
        let Some(lost) = self.world.lose(call, reason) else { return };
        self.world.answers.insert(call, Err(Failure { code, detail: detail.into() }));
        self.run("on-call-lost", None, || R::call_lost(&lost)).expect("hooks do not fail");
    }

    /// Ends a session as if its timeout had passed.
    pub fn close(&mut self, session: SessionId) {
        self.close_as(session, CloseReason::Expired);
    }

    /// Ends a session: removes its znodes and parked calls, then notifies the recipe.
    ///
    /// # Panics
    /// If a hook fails.
    pub fn close_as(&mut self, session: SessionId, why: CloseReason) {
        self.world.zxid += 1;
        self.world.sessions.remove(&session);
        let mut removed = self.world.remove_owned(session);
        let mut lost = self.world.lose_all(session);

        let wants = match R::describe().session_closed {
            None => false,
            Some(Interest::All) => true,
            Some(Interest::Touched) => !(removed.is_empty() && lost.is_empty()),
        };
        if !wants {
            return;
        }

        loop {
            let nodes: Vec<_> = removed.drain(..removed.len().min(PORTION)).collect();
            let calls: Vec<_> = lost.drain(..lost.len().min(PORTION - nodes.len())).collect();
            let closed = Closed { session, why, removed: nodes, lost: calls };
            self.run("on-session-closed", None, || R::session_closed(&closed))
                .expect("hooks do not fail");
            if removed.is_empty() && lost.is_empty() {
                return;
            }
        }
    }

    /// Advances the time. Deadlines pass and timers fire in their order, and znodes with an expired
    /// TTL are removed.
    ///
    /// # Panics
    /// If a hook fails, or if timers set each other endlessly.
    pub fn advance(&mut self, ms: u64) {
        let until = self.world.now_ms + ms;
        for _ in 0..100_000 {
            let Some(at) = self.world.next_event(until) else {
                self.world.now_ms = until;
                return;
            };
            self.world.now_ms = at.max(self.world.now_ms);
            if let Some(call) = self.world.due_call() {
                self.lose(call, LostReason::Deadline, FailureCode::WouldBlock, "deadline");
            } else if let Some((name, payload)) = self.world.due_timer() {
                self.run("on-timer", None, || R::timer(&name, &payload))
                    .expect("timers do not fail");
            } else {
                self.world.expire_nodes();
            }
        }
        panic!("timers set each other without end");
    }

    /// Runs everything that is due now, such as work that a call has left to a timer.
    pub fn settle(&mut self) {
        self.advance(0);
    }

    /// Returns the replicated time, in ms.
    #[must_use]
    pub fn now_ms(&self) -> u64 {
        self.world.now_ms
    }

    /// Returns the zxid of the newest entry.
    #[must_use]
    pub fn zxid(&self) -> Zxid {
        self.world.zxid
    }

    /// Returns a znode, if it exists.
    #[must_use]
    pub fn node(&self, path: &str) -> Option<Node> {
        self.world.peek(path)
    }

    /// Returns all paths except the root's, sorted.
    #[must_use]
    pub fn paths(&self) -> Vec<String> {
        self.world.paths()
    }

    /// Returns the number of znodes, parked calls and timers, which the cluster has to store.
    #[must_use]
    pub fn size(&self) -> usize {
        self.world.size()
    }

    /// Returns how much the last run used the host.
    #[must_use]
    pub fn cost(&self) -> Cost {
        self.world.cost
    }

    /// Returns the events that were sent to clients since this was last called.
    pub fn emitted(&mut self) -> Vec<Emitted> {
        mem::take(&mut self.world.emitted)
    }

    /// The name of [`emitted`](Bench::emitted) in 0.1.0.
    #[deprecated(since = "0.2.0", note = "renamed to `emitted`")]
    pub fn told(&mut self) -> Vec<Emitted> {
        self.emitted()
    }

    /// Runs code of the test as one call in this session, to create state that no method creates.
    ///
    /// # Errors
    /// The failure that `work` returns. Its writes are undone then.
    pub fn script(
        &mut self,
        session: SessionId,
        work: impl FnOnce() -> Result<(), Failure>,
    ) -> Result<(), Failure> {
        self.run("script", Some(session), work)
    }
}

/// Random numbers for a test. The same seed gives the same numbers.
#[derive(Clone, Debug)]
pub struct Rng(u64);

impl Rng {
    /// Creates a generator with this seed.
    #[must_use]
    pub fn new(seed: u64) -> Rng {
        Rng(seed)
    }

    /// Returns 64 random bits (splitmix64, Steele et al. 2014).
    pub fn bits(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut z = self.0;
        z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        z ^ (z >> 31)
    }

    /// Returns a number below `bound`.
    pub fn below(&mut self, bound: u64) -> u64 {
        self.bits() % bound
    }

    /// Returns one of the items, or `None` if there are none.
    pub fn pick<'a, T>(&mut self, items: &'a [T]) -> Option<&'a T> {
        if items.is_empty() {
            None
        } else {
            items.get(self.below(items.len() as u64) as usize)
        }
    }
}
