//! What belongs to one process: [`runtime`], [`ProcessBound`] and `PerProcess`.
//!
//! A forked child has a copy of its parent's memory and none of its threads. New clients work
//! there, because the runtime is made again. Clients of the parent are refused, because two
//! processes must never use one session.

use std::{future::pending, sync::OnceLock};

use tokio::runtime::{Builder, Handle};

use crate::values::{Failure, Result};

struct ProcessRuntime {
    pid: u32,
    handle: Handle,
    /// Of a child that was forked from this process.
    child: OnceLock<Box<Self>>,
}

impl ProcessRuntime {
    fn start(pid: u32) -> Self {
        let runtime = Builder::new_current_thread()
            .enable_all()
            .build()
            .expect("the operating system has a poller");
        let handle = runtime.handle().clone();
        let run = move || runtime.block_on(pending::<()>());
        std::thread::Builder::new()
            .name("quorate".into())
            .spawn(run)
            .expect("the operating system gives a thread");
        Self { pid, handle, child: OnceLock::new() }
    }
}

/// The tokio runtime of this process. It has one thread, named `quorate`, which starts with the
/// first call.
pub fn runtime() -> &'static Handle {
    static FIRST: OnceLock<ProcessRuntime> = OnceLock::new();
    let pid = std::process::id();
    let mut runtime = FIRST.get_or_init(|| ProcessRuntime::start(pid));
    while runtime.pid != pid {
        runtime = runtime.child.get_or_init(|| Box::new(ProcessRuntime::start(pid)));
    }
    &runtime.handle
}

/// A value that only the process which made it may use or drop.
///
/// Dropping it in a forked child does nothing: its mutexes may have been locked at the fork, and
/// its tasks run in the parent.
pub struct ProcessBound<T> {
    value: Option<T>,
    pid: u32,
}

impl<T> ProcessBound<T> {
    /// Binds a value to this process.
    pub fn new(value: T) -> Self {
        Self { value: Some(value), pid: std::process::id() }
    }

    /// The value.
    ///
    /// Errors: `Forked` in any other process.
    pub fn get(&self) -> Result<&T> {
        self.value.as_ref().filter(|_| self.pid == std::process::id()).ok_or_else(Failure::forked)
    }
}

/// In a forked child, the copy is as unusable as the original.
impl<T: Clone> Clone for ProcessBound<T> {
    fn clone(&self) -> Self {
        Self { value: self.get().ok().cloned(), pid: self.pid }
    }
}

impl<T> Drop for ProcessBound<T> {
    fn drop(&mut self) {
        if self.pid != std::process::id() {
            std::mem::forget(self.value.take());
        }
    }
}

/// A value that each forked child makes again for itself, from that of its parent.
pub(crate) struct PerProcess<T> {
    own: ProcessBound<T>,
    /// Of a child that was forked from this process.
    child: OnceLock<Box<Self>>,
}

impl<T> PerProcess<T> {
    pub(crate) fn new(value: T) -> Self {
        Self { own: ProcessBound::new(value), child: OnceLock::new() }
    }

    /// Returns the value of this process. `inherit` makes it from the parent's, and must not take a
    /// lock of that one.
    pub(crate) fn get(&self, inherit: impl Fn(&T) -> T) -> &T {
        let pid = std::process::id();
        let mut current = self;
        loop {
            let value = current.own.value.as_ref().expect("it is taken only when it is dropped");
            if current.own.pid == pid {
                return value;
            }
            current = current.child.get_or_init(|| Box::new(Self::new(inherit(value))));
        }
    }
}
