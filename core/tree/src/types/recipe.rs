//! What a component is asked and answers: its exports, their results, its description, and the
//! limits of runs.
//!
//! Not here: what a run changes (`effects.rs`), and how components run (the port in
//! `recipes/port.rs`).

use bytes::Bytes;
use quorate_model::{Code, Failure, SessionId, Zxid, limits};
use serde::{Deserialize, Serialize};

use crate::types::effects::Child;

/// All instances have their roots below this; ordinary writes there are refused (rules.md 20).
pub const RECIPES_ROOT: &str = quorate_model::namespace::RECIPES_ROOT;

/// The data of a recipe's znode begin with this if a guard on it also needs another znode of the
/// instance. The path of that znode follows, from the instance's root (rules.md 20).
pub(crate) const DEPENDS_ON: &[u8] = b"quorate:depends-on:";

/// The first engine epoch. An epoch identifies the engine, its settings, the cost table, the WIT
/// and the rewriting of components (rules.md 25).
pub const EPOCH_FIRST: u32 = 1;

/// Fuel of one run. A usual call takes 3 to 5 thousand, so a small change in costs affects only
/// runaway calls.
pub const RUN_FUEL: u64 = 2_000_000;

/// Fuel of one plan. Plans run outside of the log, so only the leader's time limits them: some
/// seconds.
pub const PLAN_FUEL: u64 = 2_000_000_000;

/// Fuel of one entry, hooks included. A run begins only while a whole [`RUN_FUEL`] is left.
pub const ENTRY_FUEL: u64 = 10_000_000;

/// Maximum number of runs in one entry, however little fuel they take.
pub const ENTRY_RUNS: u32 = 4_096;

/// Maximum number of removed znodes and lost calls in one run of `on-session-closed`.
pub const HOOK_PORTION: usize = 32;

/// Maximum size of the paths, data, tags and notes in one run of `on-session-closed`, in bytes,
/// unless it has only one item. A recipe's work depends on these bytes more than on the number of
/// items.
pub const HOOK_PORTION_BYTES: usize = 16 * 1024;

/// The budgets of a hook that can't be split and has exceeded its budget, as multiples of the usual
/// one, by the number of its failures. The last one takes about half a second. The standard recipes
/// of 0.1.0 need it at their limits.
pub const HOOK_BUDGETS: [u32; FAULTS_MAX as usize] = [1, 4, 16, 64, 128];

/// Number of failures in a row after which a hook is set aside, or its instance is suspended.
pub const FAULTS_MAX: u32 = 5;

/// Maximum number of hooks that one instance keeps set aside. With more, the fault isn't that of a
/// single key, and the instance is suspended.
pub const SET_ASIDE_MAX: usize = 32;

/// Maximum number of steps of one migration, including repeated ones, so that a migration without
/// progress ends.
pub const MIGRATION_STEPS_MAX: u64 = 100_000;

/// Maximum number of effects of one migration. They are applied in one entry, and the history holds
/// as many changes.
pub const MIGRATION_WRITES_MAX: u64 = limits::HISTORY_MAX_CHANGES as u64;

/// Maximum size of these effects in bytes. They are kept in memory and in snapshots until the last
/// step.
pub const MIGRATION_MAX_BYTES: u64 = 64 * 1024 * 1024;

/// Greatest cursor of a migration, in bytes.
pub const CURSOR_MAX_BYTES: usize = 4 * 1024;

/// An export of a component, with its arguments.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Export {
    /// Runs when an instance is created.
    Init,
    /// A client's call.
    Call {
        /// The method.
        method: String,
        /// Its arguments.
        args: Bytes,
    },
    /// A client's query.
    Query {
        /// The method.
        method: String,
        /// Its arguments.
        args: Bytes,
    },
    /// Runs after the server has removed the ephemerals and calls of a session that ended.
    SessionClosed {
        /// The session.
        session: SessionId,
        /// How it ended.
        why: CloseReason,
        /// The session's ephemeral znodes in this instance, as they were. Names are paths from the
        /// instance's root.
        removed: Vec<Child>,
        /// The session's parked calls in this instance.
        lost: Vec<LostCall>,
    },
    /// Runs after a parked call ended without an answer from the recipe.
    CallLost(LostCall),
    /// Runs when a timer fires.
    Timer {
        /// Its name.
        name: String,
        /// The payload that was set with it.
        payload: Bytes,
    },
    /// Migrates the state from another version to the component's.
    Migrate {
        /// The state's version.
        from: u32,
        /// The cursor that the previous step returned; `None` for the first step.
        cursor: Option<Bytes>,
    },
    /// A query that plans, on the leader only; it never changes the state.
    Plan {
        /// The method.
        method: String,
        /// Its arguments.
        args: Bytes,
    },
}

impl Export {
    /// The fuel that a run of this export may use.
    pub fn fuel(&self) -> u64 {
        if let Export::Plan { .. } = self { PLAN_FUEL } else { RUN_FUEL }
    }
}

/// How a session ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum CloseReason {
    /// By timeout, or by an operator.
    Expired,
    /// By its client.
    Closed,
}

/// Why a parked call was lost.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum LostReason {
    /// Its session ended.
    SessionClosed,
    /// Its deadline passed.
    Deadline,
    /// Its caller cancelled it.
    Cancelled,
}

/// A parked call that ended without an answer.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LostCall {
    /// The entry that parked it.
    pub id: Zxid,
    /// The session that made it.
    pub session: SessionId,
    /// The tag under which it was parked.
    pub tag: String,
    /// The data that the recipe stored with it.
    pub note: Bytes,
    /// Why it is lost.
    pub reason: LostReason,
}

/// How a call is parked.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Park {
    /// The tag by which the recipe finds it again.
    pub tag: String,
    /// Its deadline in replicated ms; `None` if it waits until its session ends.
    pub deadline_ms: Option<u64>,
    /// Data that the recipe stores with the call.
    pub note: Bytes,
}

/// The result of an export that succeeded.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Done {
    /// A call or a query is answered.
    Reply(Bytes),
    /// A call is parked.
    Park(Park),
    /// A hook, `init` or the last step of a migration has finished.
    Through,
    /// A migration continues with this cursor.
    More(Bytes),
}

/// Why an export did not succeed. The guest caused it, so it is the same on every node. The run has
/// no effects.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Stop {
    /// The guest returned this failure.
    Failure(Failure),
    /// It trapped: unreachable code, a bad access, bad arithmetic, a call too deep, too much
    /// memory, a bad value.
    Trap,
    /// It used up its fuel.
    Fuel,
    /// It asked for more than one run may: host calls, bytes, writes.
    Limit,
}

impl Stop {
    /// Returns the failure that the caller gets.
    pub fn failure(self) -> Failure {
        match self {
            Stop::Failure(failure) => failure,
            Stop::Trap => Code::Trapped.into(),
            Stop::Fuel => Code::OutOfFuel.into(),
            Stop::Limit => Code::LimitExceeded.into(),
        }
    }
}

/// The outcome of one run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Ran {
    /// The result of the export.
    pub result: Result<Done, Stop>,
    /// The fuel that it used.
    pub fuel: u64,
}

/// Something is wrong with this node, not with the guest.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("this node cannot run the recipe: {0}")]
pub struct NodeFault(pub String);

/// One method, as its component describes it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Method {
    /// Its name.
    pub name: String,
    /// Whether it may be queried.
    pub read_only: bool,
    /// Whether it may park its calls.
    pub may_park: bool,
    /// A description for users.
    pub doc: String,
}

/// A component's description of itself. It is read once, when the component is admitted, and
/// stored.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Descriptor {
    /// Its name, for users.
    pub name: String,
    /// Its version, for users.
    pub version: String,
    /// The version of the state's layout that it writes.
    pub state_version: u32,
    /// The oldest layout that it can migrate.
    pub min_state_version: u32,
    /// All its methods.
    pub methods: Vec<Method>,
    /// Access that it asks for outside its own subtree.
    pub wants: Vec<Want>,
    /// The sessions whose end it is notified of; `None` for no sessions.
    pub session_closed: Option<Interest>,
}

impl Descriptor {
    /// The method of this name.
    pub fn method(&self, name: &str) -> Option<&Method> {
        self.methods.iter().find(|method| method.name == name)
    }
}

/// Access that a component asks for outside its instance's subtree.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Want {
    /// The name used in paths, as `@name/rest`.
    pub name: String,
    /// The sum of read 1, create 2, write 4 and delete 8.
    pub rights: u8,
    /// A description for users.
    pub doc: String,
}

/// The sessions whose end a recipe is notified of.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Interest {
    /// All sessions.
    All,
    /// Sessions that own a znode or a parked call in the instance.
    Touched,
}

/// A failure whose text is cut to the maximum length.
pub(crate) fn failed(code: Code, detail: impl Into<String>) -> Failure {
    let mut detail = detail.into();
    clip(&mut detail);
    Failure { code, detail }
}

/// Cuts a text to the maximum length of a failure's detail, between two characters.
pub(crate) fn clip(text: &mut String) {
    let mut end = text.len().min(limits::FAILURE_DETAIL_MAX_BYTES);
    while !text.is_char_boundary(end) {
        end -= 1;
    }
    text.truncate(end);
}
