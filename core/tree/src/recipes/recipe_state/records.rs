//! The records of the [`RecipeState`]: plain data, each of them one term of the digest.

use std::sync::Arc;

use bytes::Bytes;
use imbl::{OrdMap, OrdSet};
use quorate_model::{CallAnswer, Code, PluginId, SessionId, Zxid};
use serde::{Deserialize, Serialize};

use crate::{
    recipes::migration::Migration,
    types::{
        digest::{Digest, record},
        effects::CallerView,
        recipe::{Descriptor, Export, Park, RECIPES_ROOT},
    },
};

/// An admitted component.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Plugin {
    /// SHA-256 of the component as its author provided it.
    pub author: [u8; 32],
    /// The component's description of itself.
    pub descriptor: Descriptor,
    /// The component itself.
    pub component: Arc<[u8]>,
}

/// A component that is still being uploaded.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Upload {
    pub(crate) plugin: PluginId,
    pub(crate) author: [u8; 32],
    pub(crate) descriptor: Descriptor,
    pub(crate) total: u64,
    pub(crate) bytes: Vec<u8>,
}

impl Upload {
    /// Returns an upload without any bytes so far.
    pub(crate) fn new(
        plugin: PluginId,
        author: [u8; 32],
        descriptor: &Descriptor,
        total: u64,
    ) -> Self {
        Self { plugin, author, descriptor: descriptor.clone(), total, bytes: Vec::new() }
    }
}

/// Whether an instance accepts calls.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Status {
    /// It accepts calls.
    Active,
    /// It refuses calls, because its hooks failed too often or an operator suspended it. It keeps
    /// its component.
    Suspended,
    /// It has no component.
    Inactive,
    /// Its state is being migrated to another component's layout. Calls wait, and the old component
    /// answers queries.
    Migrating,
}

/// The basic facts of an instance.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct InstanceFacts {
    /// The path of its root znode.
    pub root: Arc<str>,
    /// The configuration given at its creation.
    pub config: Bytes,
    /// Its component; `None` if it is inactive.
    pub plugin: Option<PluginId>,
    /// The previous component, for a rollback.
    pub previous: Option<PluginId>,
    /// The version of its znodes' layout.
    pub state_version: u32,
    /// Whether it accepts calls.
    pub status: Status,
    /// Number of hooks that failed in a row.
    pub faults: u32,
    /// Why the last one failed.
    pub last_fault: Option<Code>,
}

/// A timer: when it fires, in replicated ms, and the payload for its hook.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Timer {
    pub(crate) at_ms: u64,
    pub(crate) payload: Bytes,
}

/// A run that an instance has still to do.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Pending {
    /// A hook or a timer.
    Hook(Export),
    /// A call that had to wait; void if its ticket is gone.
    Call { session: SessionId, seq: u64 },
    /// A hook that has exceeded its largest budget with this code. It is in `Instance::set_aside`,
    /// never in the queue.
    SetAside { hook: Export, code: Code },
}

/// An instance, with its timers, calls and migration.
#[derive(Clone)]
pub(crate) struct Instance {
    pub(crate) facts: InstanceFacts,
    /// Parked calls by the entry that parked them.
    pub(crate) parked: OrdSet<Zxid>,
    pub(crate) by_tag: OrdSet<(Arc<str>, Zxid)>,
    pub(crate) timers: OrdMap<Arc<str>, Arc<Timer>>,
    /// Hooks and calls to run, by a number that only gives their order.
    pub(crate) pending: OrdMap<u64, Arc<Pending>>,
    /// Number of calls in `pending`.
    pub(crate) queued: usize,
    /// Hooks that wait for an operator, the oldest first. The position of each is the number of its
    /// record.
    pub(crate) set_aside: Vec<Arc<Pending>>,
    /// The migration that is under way, or the last one if it failed.
    pub(crate) migration: Option<Arc<Migration>>,
}

impl Instance {
    pub(crate) fn new(facts: InstanceFacts) -> Self {
        Self {
            facts,
            parked: OrdSet::new(),
            by_tag: OrdSet::new(),
            timers: OrdMap::new(),
            pending: OrdMap::new(),
            queued: 0,
            set_aside: Vec::new(),
            migration: None,
        }
    }

    /// Returns a placeholder for runs that belong to no instance.
    pub(crate) fn placeholder() -> Self {
        Self::new(InstanceFacts {
            root: Arc::from(RECIPES_ROOT),
            config: Bytes::new(),
            plugin: None,
            previous: None,
            state_version: 0,
            status: Status::Inactive,
            faults: 0,
            last_fault: None,
        })
    }

    /// The records of its queue and of the hooks that are set aside, with their numbers.
    pub(crate) fn pending_records(&self) -> impl Iterator<Item = (u64, &Pending)> {
        let queue = self.pending.iter().map(|(number, pending)| (*number, &**pending));
        queue.chain((0..).zip(self.set_aside.iter().map(|hook| &**hook)))
    }

    pub(crate) fn runs(&self) -> bool {
        self.facts.status == Status::Active
    }

    pub(crate) fn migrates(&self) -> bool {
        self.facts.status == Status::Migrating
    }

    /// Whether entries have something to run for this instance.
    pub(super) fn is_busy(&self) -> bool {
        self.migrates() || self.runs() && !self.pending.is_empty()
    }

    /// Whether the old component has hooks to run before the migration continues. If one of them
    /// fails, the rest is left to the new component.
    pub(crate) fn has_hooks_for_old_component(&self) -> bool {
        let was_active =
            self.migration.as_ref().is_some_and(|migration| migration.facts.was == Status::Active);
        was_active && self.facts.faults == 0 && self.pending.len() > self.queued
    }
}

/// A deferred call.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Ticket {
    pub(crate) session: SessionId,
    pub(crate) seq: u64,
    pub(crate) instance: Arc<str>,
    pub(crate) state: TicketState,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum TicketState {
    /// It has not run yet, because others come first.
    Queued { method: String, args: Bytes, caller: CallerView },
    /// It has run, and waits until the recipe answers it.
    Parked { id: Zxid, park: Park },
    /// It is answered, but its client has not acknowledged the answer.
    Answered { zxid: Zxid, answer: CallAnswer },
}

/// A notice to a session, kept until acknowledged.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct StoredNotice {
    pub(crate) instance: Arc<str>,
    pub(crate) payload: Option<Bytes>,
}

pub(super) type TicketKey = (SessionId, u64);

pub(super) type NoticeKey = (SessionId, Zxid, u32);

pub(super) fn pending_record(name: &str, number: u64, pending: &Pending) -> Digest {
    record(b'q', &(name, number), pending)
}
