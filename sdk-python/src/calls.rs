//! [`Call`]: an operation that was started, and whose result is awaited once, by an event loop or a
//! blocked thread.
//!
//! Not here: how results reach an event loop, which is in `mailbox.rs`.

use std::{
    panic::{AssertUnwindSafe, catch_unwind},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use pyo3::{exceptions::PyRuntimeError, intern, prelude::*};
use quorate_binding::{self as binding, Canceller, ProcessBound};

use crate::{
    errors::{exception, panicked},
    mailbox::{Inbox, Mailbox},
    values::IntoPython,
};

/// A result that is converted to a Python object when Python takes it. If it is dropped before,
/// that releases what was granted.
pub(crate) type Outcome = Box<dyn FnOnce(Python<'_>) -> PyResult<Py<PyAny>> + Send>;

/// A `quorate_binding::Call` of any type.
trait Operation: Send {
    fn on_done(self: Box<Self>, done: Box<dyn FnOnce(Outcome) + Send>) -> Canceller;
    fn wait(self: Box<Self>, py: Python<'_>) -> PyResult<Py<PyAny>>;
}

impl<T: IntoPython> Operation for binding::Call<T> {
    fn on_done(self: Box<Self>, done: Box<dyn FnOnce(Outcome) + Send>) -> Canceller {
        binding::Call::on_done(*self, move |result| {
            done(Box::new(move |py| match result {
                Ok(value) => value.into_python(py),
                Err(failure) => Err(exception(py, failure)),
            }));
        })
    }

    fn wait(self: Box<Self>, py: Python<'_>) -> PyResult<Py<PyAny>> {
        // Only the main thread handles signals. Any other must leave the interpreter alone, which
        // may be shutting down.
        let handles_signals = is_main_thread(py).unwrap_or(true);
        let check_signals = || {
            let checked = handles_signals.then(|| Python::try_attach(|py| py.check_signals()));
            checked.flatten().unwrap_or(Ok(()))
        };

        match py.detach(|| binding::Call::wait(*self, check_signals))? {
            Ok(value) => value.into_python(py),
            Err(failure) => Err(exception(py, failure)),
        }
    }
}

fn is_main_thread(py: Python<'_>) -> PyResult<bool> {
    let threading = py.import(intern!(py, "threading"))?;
    let main = threading.call_method0(intern!(py, "main_thread"))?.getattr(intern!(py, "ident"))?;
    main.eq(threading.call_method0(intern!(py, "get_ident"))?)
}

enum State {
    Started(Box<dyn Operation>),
    Awaited { inbox: Arc<Inbox>, id: u64, canceller: Canceller },
    Finished,
}

/// An operation that was already started. Dropping it cancels the operation.
#[pyclass(frozen, module = "quorate._native")]
pub(crate) struct Call(ProcessBound<Mutex<State>>);

pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Starts an operation. A panic during the start is converted to an exception.
pub(crate) fn start<T: IntoPython>(
    py: Python<'_>,
    operation: impl FnOnce() -> binding::Call<T>,
) -> PyResult<Call> {
    match catch_unwind(AssertUnwindSafe(operation)) {
        Ok(call) => Ok(Call(ProcessBound::new(Mutex::new(State::Started(Box::new(call)))))),
        Err(panic) => Err(exception(py, panicked(&*panic))),
    }
}

/// Panics, so that a test can check how panics are reported.
#[cfg(debug_assertions)]
#[pyfunction]
pub(crate) fn panicking_call(py: Python<'_>) -> PyResult<Call> {
    start::<()>(py, || panic!("a test wants it"))
}

impl Call {
    fn take(&self, py: Python<'_>) -> PyResult<Box<dyn Operation>> {
        let mut state = lock(self.0.get().map_err(|failure| exception(py, failure))?);
        match std::mem::replace(&mut *state, State::Finished) {
            State::Started(operation) => Ok(operation),
            awaited => {
                *state = awaited;
                Err(PyRuntimeError::new_err("a call can be awaited only once"))
            }
        }
    }
}

#[pymethods]
impl Call {
    /// Sends the result to a mailbox. Returns the number that it will have there.
    fn deliver_to(&self, py: Python<'_>, mailbox: &Mailbox) -> PyResult<u64> {
        let inbox = mailbox.inbox(py)?;
        let operation = self.take(py)?;
        let id = inbox.expect();
        let receiver = inbox.clone();
        let canceller = operation.on_done(Box::new(move |outcome| receiver.push(id, outcome)));
        if let Ok(state) = self.0.get() {
            *lock(state) = State::Awaited { inbox, id, canceller };
        }
        Ok(id)
    }

    /// Blocks this thread until the result is available. Ctrl-C cancels the operation.
    fn wait(&self, py: Python<'_>) -> PyResult<Py<PyAny>> {
        self.take(py)?.wait(py)
    }

    /// Cancels the operation. If the result has already arrived, it is dropped immediately, which
    /// releases what was granted. Otherwise it could stay forever, because its event loop may not
    /// run again.
    fn cancel(&self) {
        let Ok(state) = self.0.get() else { return };
        let state = std::mem::replace(&mut *lock(state), State::Finished);
        if let State::Awaited { inbox, id, canceller } = state {
            inbox.discard(id);
            canceller.cancel();
        }
    }
}

impl Drop for Call {
    fn drop(&mut self) {
        self.cancel();
    }
}
