//! The values that a run reads and writes, and the limits of one run.

use std::sync::Arc;

use imbl::{OrdMap, OrdSet};
use quorate_model::Zxid;

use crate::{
    recipes::recipe_state::Timer,
    types::effects::{CallerView, Effect, Lifetime},
    znodes::znode::{Kind, TtlMs},
};

/// Host calls of one run.
pub(crate) const HOST_CALLS_MAX: u32 = 10_000;

/// Bytes that one run may read.
pub(crate) const READ_MAX_BYTES: usize = 8 * 1024 * 1024;

/// Bytes that one run may write.
pub(crate) const WRITE_MAX_BYTES: usize = 1024 * 1024;

/// Znodes that one run may write.
pub(crate) const WRITES_MAX: u32 = 256;

/// Events and notices of one run.
pub(crate) const EVENTS_MAX: u32 = 64;

/// Greatest payload of an event or a notice, in bytes.
pub(crate) const EVENT_MAX_BYTES: usize = 64 * 1024;

/// Parked calls that one run may answer.
pub(crate) const COMPLETES_MAX: u32 = 64;

/// Greatest note of a parked call, in bytes.
pub(crate) const NOTE_MAX_BYTES: usize = 4 * 1024;

/// Greatest payload of a timer, in bytes.
pub(crate) const TIMER_MAX_BYTES: usize = 4 * 1024;

/// Timers that one run may set or cancel.
pub(crate) const TIMER_SETS_MAX: u32 = 256;

/// Maximum number of entries in one listing.
pub(crate) const LIST_MAX: u32 = 1_000;

/// Greatest multiple of the limits for reads and changes that a hook gets with a larger budget.
pub(crate) const CHANGES_FACTOR_MAX: u32 = 16;

/// Timers of an instance beyond its limit, so that calls which have used all timers can't make a
/// hook fail.
pub(crate) const TIMERS_RESERVED: usize = 10_000;

/// Which timers of a run may use [`TIMERS_RESERVED`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum TimerReserve {
    /// No timer.
    None,
    /// Those that are due at once. A call continues its work with them, and they are gone soon.
    DueNow,
    /// All timers, because the run is a hook.
    Any,
}

/// Children of an instance's root that only the server writes.
pub(super) const RESERVED: [&str; 2] = ["status", "events"];

impl Lifetime {
    /// Returns the kind of a znode that is created with this lifetime at this tick.
    pub(crate) fn kind(self, tick_ms: u64) -> Kind {
        match self {
            Lifetime::Persistent => Kind::Persistent,
            Lifetime::Ephemeral(session) => Kind::Ephemeral(session),
            Lifetime::Ttl(ms) => Kind::Ttl { ttl: TtlMs::new(ms), since: tick_ms },
        }
    }
}

/// Effects of earlier runs that are not applied yet. Each step of a migration takes those of the
/// steps before it into account.
#[derive(Clone, Default, PartialEq, Eq)]
pub(crate) struct EarlierEffects {
    /// Parked calls that they answered.
    pub(super) completed: OrdSet<Zxid>,
    /// Timers that they set (true) or cancelled (false).
    pub(super) timers: OrdMap<Arc<str>, bool>,
    /// By how much they change the number of timers.
    pub(super) timer_count_change: i64,
}

impl EarlierEffects {
    /// Adds an effect. `timers`: the timers that the instance has.
    pub(crate) fn note(&mut self, effect: &Effect, timers: &OrdMap<Arc<str>, Arc<Timer>>) {
        let (name, is_set) = match effect {
            Effect::Complete { call, .. } => {
                self.completed.insert(*call);
                return;
            }
            Effect::SetTimer { name, .. } => (name, true),
            Effect::CancelTimer { name } => (name, false),
            _ => return,
        };
        let was_set = self.timers.get(name).copied().unwrap_or_else(|| timers.contains_key(name));
        self.timer_count_change += i64::from(is_set) - i64::from(was_set);
        self.timers.insert(Arc::clone(name), is_set);
    }
}

/// What kind of run this is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Mode {
    /// A run from the log, which may change things.
    Write,
    /// A query: nothing may change.
    Read,
    /// `describe`: every host call ends the run.
    Describe,
}

/// Time, seed and caller of a run.
#[derive(Clone)]
pub(crate) struct RunContext {
    pub(crate) zxid: Zxid,
    pub(crate) wall_ms: u64,
    pub(crate) tick_ms: u64,
    /// Differs between the runs of one entry.
    pub(crate) seed: u64,
    pub(crate) caller: Option<CallerView>,
}
