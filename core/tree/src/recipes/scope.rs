//! [`Scope`]: everything that one run of a recipe may access: the instance's own subtree, its
//! parked calls and timers.
//!
//! It is an owned value, so that a host can keep it beside the guest while it runs. Writes to the
//! tree change the tree in the scope, each recorded with what it replaced, and are undone together.
//! Everything else is recorded as an [`Effect`] and applied only if the run succeeds. The list of
//! effects is the run's whole write set, in order. It can be encoded, and it is what is compared
//! when runs are compared between machines.
//!
//! Every answer depends only on the state and the entry: children are ordered by their bytes, time
//! is replicated time, randomness comes from the entry's seed.
//!
//! Not here: fuel (the host charges it), and how the effects are applied (`state/calls.rs`).

mod types;
mod znodes;

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Bound,
    sync::Arc,
};

use bytes::Bytes;
use quorate_model::{CallAnswer, SessionId, Zxid, limits, path};

use crate::{
    recipes::recipe_state::{Instance, RecipeState},
    types::{
        effects::{
            CallerView, Effect, NODE_BYTES, OverLimit, ParkedCall, Remaining, TimerError, TreeError,
        },
        recipe::{Export, clip},
    },
    znodes::{
        edit::{Changed, Replaced},
        session::Sessions,
        tree::Tree,
    },
};

pub(crate) use types::{
    CHANGES_FACTOR_MAX, COMPLETES_MAX, EVENT_MAX_BYTES, EVENTS_MAX, EarlierEffects, HOST_CALLS_MAX,
    LIST_MAX, Mode, NOTE_MAX_BYTES, READ_MAX_BYTES, RunContext, TIMER_MAX_BYTES, TIMER_SETS_MAX,
    TIMERS_RESERVED, TimerReserve, WRITE_MAX_BYTES, WRITES_MAX,
};

/// What is left of each limit.
#[derive(Clone, Copy)]
struct Budget {
    calls: u32,
    read: usize,
    written: usize,
    writes: u32,
    events: u32,
    completes: u32,
    timers: u32,
}

/// The scope of one run; see the module documentation.
pub struct Scope {
    mode: Mode,
    pub(crate) tree: Tree,
    sessions: Sessions,
    recipe_state: RecipeState,
    name: Arc<str>,
    instance: Arc<Instance>,
    run_context: RunContext,
    pub(crate) changes: Changed,
    undo: Vec<Replaced>,
    pub(crate) effects: Vec<Effect>,
    completed: BTreeSet<Zxid>,
    timers: BTreeMap<Arc<str>, bool>,
    timer_count: usize,
    /// Whether the run may use the timers that are reserved beyond the limit for work that must go
    /// on.
    timer_reserve: TimerReserve,
    /// The budget of this run as a multiple of the usual one.
    budget_factor: u32,
    earlier: EarlierEffects,
    random: u64,
    budget: Budget,
}

type Answered<T> = Result<Result<T, TreeError>, OverLimit>;

impl Scope {
    pub(crate) fn new(
        mode: Mode,
        tree: Tree,
        sessions: Sessions,
        recipe_state: RecipeState,
        instance: (Arc<str>, Arc<Instance>),
        run_context: RunContext,
        changes: Changed,
    ) -> Self {
        let random = run_context.seed;
        let timer_count = instance.1.timers.len();

        Self {
            mode,
            tree,
            sessions,
            recipe_state,
            name: instance.0,
            instance: instance.1,
            run_context,
            changes,
            undo: Vec::new(),
            effects: Vec::new(),
            completed: BTreeSet::new(),
            timers: BTreeMap::new(),
            timer_count,
            timer_reserve: TimerReserve::None,
            budget_factor: 1,
            earlier: EarlierEffects::default(),
            random,
            budget: Budget {
                calls: HOST_CALLS_MAX,
                read: READ_MAX_BYTES,
                written: WRITE_MAX_BYTES,
                writes: WRITES_MAX,
                events: EVENTS_MAX,
                completes: COMPLETES_MAX,
                timers: TIMER_SETS_MAX,
            },
        }
    }

    /// Takes into account what earlier steps of a migration did to calls and timers. The tree has
    /// their other changes already.
    pub(crate) fn follow(&mut self, earlier: EarlierEffects) {
        self.timer_count =
            self.timer_count.saturating_add_signed(earlier.timer_count_change as isize);
        self.earlier = earlier;
    }

    /// Gives a run that has not begun a multiple of the usual budget.
    pub(crate) fn multiply_budget(&mut self, factor: u32) {
        self.budget_factor = factor;
        self.budget.calls *= factor;

        // What a run reads and changes stays in memory until the entry is applied, so these limits
        // grow less.
        let factor = factor.min(CHANGES_FACTOR_MAX);
        self.budget.read *= factor as usize;
        self.budget.written *= factor as usize;
        self.budget.writes *= factor;
        self.budget.events *= factor;
        self.budget.completes *= factor;
        self.budget.timers *= factor;
    }

    /// The fuel with which a run of this export begins.
    pub fn fuel(&self, export: &Export) -> u64 {
        export.fuel() * u64::from(self.budget_factor)
    }

    /// Lets a run that has not begun set timers beyond the limit of its instance.
    pub(crate) fn allow_timers(&mut self, reserve: TimerReserve) {
        self.timer_reserve = reserve;
    }

    /// Returns the scope for `describe`, which may access nothing: every host call ends the run.
    pub fn describe() -> Self {
        let run_context =
            RunContext { zxid: Zxid(0), wall_ms: 0, tick_ms: 0, seed: 0, caller: None };
        let instance = (Arc::from(""), Arc::new(Instance::placeholder()));
        let tree = Tree::empty();
        let sessions = Sessions::default();
        let recipe_state = RecipeState::default();
        Self::new(
            Mode::Describe,
            tree,
            sessions,
            recipe_state,
            instance,
            run_context,
            Changed::new(),
        )
    }

    /// The run's write set so far, in order.
    pub fn effects(&self) -> &[Effect] {
        &self.effects
    }

    /// Host calls of the run so far.
    pub fn calls_made(&self) -> u32 {
        HOST_CALLS_MAX * self.budget_factor - self.budget.calls
    }

    /// Undoes all changes that the run made to the tree. `changes`: the number of the entry's
    /// changes before the run.
    pub(crate) fn undo_changes(&mut self, changes: usize) {
        for (path, old) in std::mem::take(&mut self.undo).into_iter().rev() {
            self.tree.replace(&path, old);
        }
        self.changes.truncate(changes);
        self.effects.clear();
    }

    pub(crate) fn into_parts(self) -> (Tree, Changed, Vec<Effect>) {
        (self.tree, self.changes, self.effects)
    }

    // ---- context

    fn charge_call(&mut self) -> Result<(), OverLimit> {
        self.budget.calls = self.budget.calls.checked_sub(1).ok_or(OverLimit)?;
        if self.mode == Mode::Describe { Err(OverLimit) } else { Ok(()) }
    }

    /// Counts a host call that changes something besides the tree. It ends a query, because these
    /// calls have no error for that.
    fn charge_change(&mut self) -> Result<(), OverLimit> {
        self.charge_call()?;
        if self.mode == Mode::Write { Ok(()) } else { Err(OverLimit) }
    }

    fn charge_read(&mut self, bytes: usize) -> Result<(), OverLimit> {
        self.budget.read = self.budget.read.checked_sub(bytes).ok_or(OverLimit)?;
        Ok(())
    }

    fn charge_written(&mut self, bytes: usize) -> Result<(), OverLimit> {
        self.budget.written = self.budget.written.checked_sub(bytes).ok_or(OverLimit)?;
        Ok(())
    }

    /// The replicated time of the entry, in ms.
    pub fn now_ms(&mut self) -> Result<u64, OverLimit> {
        self.charge_call().map(|()| self.run_context.tick_ms)
    }

    /// The zxid of the entry; in a query, that of the last entry that it sees.
    pub fn zxid(&mut self) -> Result<Zxid, OverLimit> {
        self.charge_call().map(|()| self.run_context.zxid)
    }

    /// The caller; `None` in hooks and timers.
    pub fn caller(&mut self) -> Result<Option<CallerView>, OverLimit> {
        self.charge_call().map(|()| self.run_context.caller.clone())
    }

    /// The instance's name.
    pub fn instance(&mut self) -> Result<String, OverLimit> {
        self.charge_call().map(|()| self.name.to_string())
    }

    /// The instance's name, for diagnostics on this node. This doesn't count as a host call.
    pub fn instance_name(&self) -> &str {
        &self.name
    }

    /// The configuration that the instance was created with.
    pub fn config(&mut self) -> Result<Bytes, OverLimit> {
        self.charge_call()?;
        let config = self.instance.facts.config.clone();
        self.charge_read(config.len())?;
        Ok(config)
    }

    /// Whether a session is open.
    pub fn session_alive(&mut self, session: SessionId) -> Result<bool, OverLimit> {
        self.charge_call().map(|()| self.sessions.get(session).is_some())
    }

    /// Returns the next random number of the run.
    ///
    /// Source: Steele, Lea, Flood, "Fast splittable pseudorandom number generators" (splitmix64).
    pub fn random(&mut self) -> Result<u64, OverLimit> {
        self.charge_call()?;
        self.random = self.random.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut mixed = self.random;
        mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        Ok(mixed ^ (mixed >> 31))
    }

    /// What the run may still do.
    pub fn remaining(&mut self) -> Result<Remaining, OverLimit> {
        self.charge_call()?;
        Ok(Remaining {
            writes: self.budget.writes,
            events: self.budget.events,
            completions: self.budget.completes,
        })
    }

    /// Counts a line that the guest logged as a host call.
    pub fn charge_log_line(&mut self) -> Result<(), OverLimit> {
        self.budget.calls = self.budget.calls.checked_sub(1).ok_or(OverLimit)?;
        Ok(())
    }

    // ---- parked calls

    /// Answers a parked call of this instance; returns `false` if it is not parked any more.
    pub fn complete(&mut self, call: Zxid, mut answer: CallAnswer) -> Result<bool, OverLimit> {
        self.charge_change()?;
        match &mut answer {
            Ok(reply) if reply.len() > limits::CALL_REPLY_MAX_BYTES => return Err(OverLimit),
            Ok(reply) => self.charge_written(reply.len())?,
            Err(failure) => {
                clip(&mut failure.detail);
                self.charge_written(failure.detail.len())?;
            }
        }

        let is_answered =
            self.earlier.completed.contains(&call) || !self.instance.parked.contains(&call);
        if is_answered || !self.completed.insert(call) {
            return Ok(false);
        }

        self.budget.completes = self.budget.completes.checked_sub(1).ok_or(OverLimit)?;
        self.effects.push(Effect::Complete { call, answer });
        Ok(true)
    }

    /// Returns parked calls of this instance with numbers above `after`, in the order in which they
    /// were made, at most `limit`: those with this tag, or all.
    pub fn parked(
        &mut self,
        tag: Option<&str>,
        after: Option<Zxid>,
        limit: u32,
    ) -> Result<Vec<ParkedCall>, OverLimit> {
        self.charge_call()?;
        let after = after.unwrap_or_default();
        let mut found = Vec::new();
        let mut bytes = 0;

        let ids: Box<dyn Iterator<Item = Zxid> + '_> = match tag {
            None => Box::new(
                self.instance.parked.range((Bound::Excluded(after), Bound::Unbounded)).copied(),
            ),
            Some(tag) => {
                let tag: Arc<str> = tag.into();
                let from = (Bound::Excluded((Arc::clone(&tag), after)), Bound::Unbounded);
                let tagged = self.instance.by_tag.range(from).take_while(move |(of, _)| *of == tag);
                Box::new(tagged.map(|(_, id)| *id))
            }
        };

        for id in ids {
            if found.len() >= limit.min(LIST_MAX) as usize {
                break;
            }
            if self.completed.contains(&id) || self.earlier.completed.contains(&id) {
                continue;
            }
            let Some((ticket, park)) = self.recipe_state.parked(id) else { continue };
            bytes += NODE_BYTES + park.tag.len() + park.note.len();
            found.push(ParkedCall {
                id,
                session: ticket.session,
                tag: park.tag.clone(),
                deadline_ms: park.deadline_ms,
                note: park.note.clone(),
            });
            if bytes > self.budget.read {
                return Err(OverLimit);
            }
        }

        self.charge_read(bytes)?;
        Ok(found)
    }

    // ---- timers

    /// Sets a timer, or replaces the one with this name.
    pub fn set_timer(
        &mut self,
        name: &str,
        at_ms: u64,
        payload: Bytes,
    ) -> Result<Result<(), TimerError>, OverLimit> {
        self.charge_change()?;
        self.charge_written(payload.len() + name.len())?;
        self.budget.timers = self.budget.timers.checked_sub(1).ok_or(OverLimit)?;

        if payload.len() > TIMER_MAX_BYTES
            || name.is_empty()
            || name.len() > limits::RECIPE_NAME_MAX_BYTES
        {
            return Ok(Err(TimerError::TooLarge));
        }
        // A timer for the current tick is allowed, and fires in an entry of its own.
        if at_ms < self.run_context.tick_ms {
            return Ok(Err(TimerError::TooSoon));
        }

        if !self.has_timer(name) {
            let uses_reserve = match self.timer_reserve {
                TimerReserve::None => false,
                TimerReserve::DueNow => at_ms == self.run_context.tick_ms,
                TimerReserve::Any => true,
            };
            let limit = limits::TIMERS_MAX + if uses_reserve { TIMERS_RESERVED } else { 0 };
            if self.timer_count >= limit {
                return Ok(Err(TimerError::TooMany));
            }
            self.timer_count += 1;
        }

        let name: Arc<str> = name.into();
        self.timers.insert(Arc::clone(&name), true);
        self.effects.push(Effect::SetTimer { name, at_ms, payload });
        Ok(Ok(()))
    }

    /// Cancels a timer; returns `false` if there is none with this name.
    pub fn cancel_timer(&mut self, name: &str) -> Result<bool, OverLimit> {
        self.charge_change()?;
        self.budget.timers = self.budget.timers.checked_sub(1).ok_or(OverLimit)?;
        if !self.has_timer(name) {
            return Ok(false);
        }
        self.timer_count -= 1;
        let name: Arc<str> = name.into();
        self.timers.insert(Arc::clone(&name), false);
        self.effects.push(Effect::CancelTimer { name });
        Ok(true)
    }

    fn has_timer(&self, name: &str) -> bool {
        let known = self.timers.get(name).or_else(|| self.earlier.timers.get(name));
        known.copied().unwrap_or_else(|| self.instance.timers.contains_key(name))
    }

    // ---- events

    /// Emits an event to all clients that watch the instance.
    pub fn emit(&mut self, topic: &str, payload: Bytes) -> Result<(), OverLimit> {
        self.charge_change()?;
        self.charge_event(payload.len())?;
        let full = format!("{}/events/{topic}", self.instance.facts.root);
        if topic.contains('/')
            || topic.len() > limits::RECIPE_NAME_MAX_BYTES
            || path::validate(&full).is_err()
        {
            return Err(OverLimit);
        }
        self.effects.push(Effect::Emit { topic: topic.to_owned(), payload });
        Ok(())
    }

    /// Sends a notice to one session; does nothing if the session is not open.
    pub fn notify(&mut self, session: SessionId, payload: Bytes) -> Result<(), OverLimit> {
        self.charge_change()?;
        self.charge_event(payload.len())?;
        if self.sessions.get(session).is_some() {
            self.effects.push(Effect::Notify { session, payload });
        }
        Ok(())
    }

    fn charge_event(&mut self, bytes: usize) -> Result<(), OverLimit> {
        if bytes > EVENT_MAX_BYTES {
            return Err(OverLimit);
        }
        self.charge_written(bytes)?;
        self.budget.events = self.budget.events.checked_sub(1).ok_or(OverLimit)?;
        Ok(())
    }
}
