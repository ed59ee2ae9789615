//! Instances of components: their stores with the limits, and those that were reset and wait for
//! another run.
//!
//! A run can't tell whether its instance is new or was reset, not even by its fuel. So it doesn't
//! matter that nodes keep different instances. Not here: what a reset does (`reset.rs`), and the
//! run itself (`call.rs`).

use std::{collections::VecDeque, sync::Arc};

use parking_lot::Mutex;
use quorate_tree::recipe::Scope;
use wasmtime::{
    Engine, ResourceLimiter, Result, Store,
    component::{Component, ComponentExportIndex, Instance, InstancePre, TypedFunc},
};

use crate::{
    Log,
    bindings::{exports::quorate::recipe::handler::Outcome, quorate::recipe::types::Failure},
    engine::{HOST_CALL_MAX_BYTES, IDLE_MAX, MEMORY_MAX_BYTES, TABLE_MAX_ELEMENTS},
    error::{Capped, NoMemory},
};

/// The data of the host for a running guest.
pub(crate) struct Guest {
    /// `None` between runs.
    scope: Option<Scope>,
    caps: Caps,
    log: Arc<Log>,
    /// How many more lines it may log.
    lines: u32,
}

/// Maximum number of log lines in one run.
const LOG_MAX_LINES: u32 = 32;

impl Guest {
    pub(crate) fn scope(&mut self) -> &mut Scope {
        self.scope.as_mut().expect("a guest calls the host only during a run")
    }

    /// Writes a line to this node's log. Lines above the limit are dropped.
    pub(crate) fn log(&mut self, level: u8, text: &str) {
        if let (Some(left), Some(scope)) = (self.lines.checked_sub(1), &self.scope) {
            self.lines = left;
            (self.log)(scope.instance_name(), level, text);
        }
    }
}

/// Growth above the limits is a trap. If the guest got an error instead, it could behave
/// differently on machines with less memory.
struct Caps;

impl ResourceLimiter for Caps {
    fn memory_growing(&mut self, _: usize, desired: usize, maximum: Option<usize>) -> Result<bool> {
        check_growth(desired, maximum, MEMORY_MAX_BYTES)
    }

    fn memory_grow_failed(&mut self, error: wasmtime::Error) -> Result<()> {
        Err(NoMemory(error.to_string()).into())
    }

    fn table_growing(&mut self, _: usize, desired: usize, maximum: Option<usize>) -> Result<bool> {
        check_growth(desired, maximum, TABLE_MAX_ELEMENTS)
    }

    fn table_grow_failed(&mut self, error: wasmtime::Error) -> Result<()> {
        Err(NoMemory(error.to_string()).into())
    }
}

/// Refuses growth beyond the host's limit or the maximum that the module has declared. Growth that
/// passes this check can fail only because of the machine.
fn check_growth(desired: usize, declared: Option<usize>, limit: usize) -> Result<bool> {
    if desired > limit || declared.is_some_and(|declared| desired > declared) {
        return Err(Capped.into());
    }
    Ok(true)
}

/// A store with at most one instance.
pub(crate) struct Sandbox {
    pub(crate) store: Store<Guest>,
    /// The instance, and the fuel that creating it has used.
    instance: Option<(Instance, u64)>,
    /// The exports that are used most, so that their types are checked only once.
    pub(crate) call: Option<CallExport<'static>>,
    reset: Option<ResetExport<'static>>,
}

pub(crate) type CallExport<'a> = TypedFunc<(&'a str, &'a [u8]), (Result<Outcome, Failure>,)>;
type ResetExport<'a> = TypedFunc<(&'a [u8],), (bool,)>;

impl Sandbox {
    pub(crate) fn new(engine: &Engine, log: &Arc<Log>) -> Self {
        let mut store =
            Store::new(engine, Guest { scope: None, caps: Caps, log: Arc::clone(log), lines: 0 });
        store.limiter(|guest| &mut guest.caps);
        store.set_hostcall_fuel(HOST_CALL_MAX_BYTES);
        Self { store, instance: None, call: None, reset: None }
    }

    /// Begins a run. Every run pays for creating the instance, also if it exists already.
    pub(crate) fn begin(&mut self, scope: Scope, fuel: u64) {
        let guest = self.store.data_mut();
        (guest.scope, guest.lines) = (Some(scope), LOG_MAX_LINES);
        let fuel = fuel.saturating_sub(self.instance.map_or(0, |(_, used)| used));
        self.store.set_fuel(fuel).expect("the engine has fuel enabled");
    }

    /// Returns the instance, and creates it in the first run.
    ///
    /// Errors: a trap, or a fault of this node.
    pub(crate) fn instance(&mut self, component: &InstancePre<Guest>) -> Result<Instance> {
        if let Some((instance, _)) = self.instance {
            return Ok(instance);
        }
        let before = self.store.get_fuel()?;
        let instance = component.instantiate(&mut self.store)?;
        self.instance = Some((instance, before - self.store.get_fuel()?));
        Ok(instance)
    }

    /// Ends a run, and returns its scope and the fuel that is left.
    pub(crate) fn end(&mut self) -> (Scope, u64) {
        (
            self.store.data_mut().scope.take().expect("a run has begun"),
            self.store.get_fuel().unwrap_or_default(),
        )
    }

    /// Restores the initial state after a run that has returned. Returns `None` if that isn't
    /// possible.
    pub(crate) fn reset(mut self, export: &ComponentExportIndex, data: &[u8]) -> Option<Self> {
        let reset: ResetExport<'_> = match self.reset {
            Some(reset) => reset,
            None => {
                *self.reset.insert(self.instance?.0.get_typed_func(&mut self.store, export).ok()?)
            }
        };
        // The code is the host's own, and has no loop.
        self.store.set_fuel(u32::MAX.into()).ok()?;
        let (is_reset,) = reset.call(&mut self.store, (data,)).ok()?;
        is_reset.then_some(self)
    }
}

/// The instances that wait for another run, at most [`IDLE_MAX`]. The one that was used last is at
/// the front.
#[derive(Default)]
pub(crate) struct Idle(Mutex<VecDeque<(Component, Sandbox)>>);

impl Idle {
    /// Takes an instance of this very compilation: if the same bytes are compiled again, their
    /// exports have other indexes.
    pub(crate) fn take(&self, component: &Component) -> Option<Sandbox> {
        let mut idle = self.0.lock();
        let at = idle.iter().position(|(of, _)| of.image_range() == component.image_range())?;
        idle.remove(at).map(|(_, sandbox)| sandbox)
    }

    pub(crate) fn put(&self, component: &Component, sandbox: Sandbox) {
        let mut idle = self.0.lock();
        idle.push_front((component.clone(), sandbox));
        idle.truncate(IDLE_MAX as usize);
    }

    pub(crate) fn count(&self) -> usize {
        self.0.lock().len()
    }

    pub(crate) fn clear(&self) {
        self.0.lock().clear();
    }
}
