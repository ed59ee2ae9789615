//! [`Mailbox`]: receives the results for one event loop, and passes on several of them at a time.
//!
//! The runtime's thread never takes Python's global lock, and holds no Python objects. It writes a
//! byte to a socket pair when the first result arrives, and the event loop reads the other end. Not
//! here: the futures, which belong to the event loop.

use std::{
    collections::HashSet,
    io::{Read, Write},
    os::{fd::AsRawFd, unix::net::UnixStream},
    sync::{Arc, Mutex},
};

use pyo3::{intern, prelude::*, types::PyDict};
use quorate_binding::ProcessBound;

use crate::{
    calls::{Outcome, lock},
    errors::exception,
};

#[derive(Default)]
struct Arrivals {
    last_id: u64,
    /// The numbers of the awaited calls. Other results are dropped.
    expected: HashSet<u64>,
    results: Vec<(u64, Outcome)>,
}

/// The part of a mailbox that the runtime's thread uses.
pub(crate) struct Inbox {
    arrivals: Mutex<Arrivals>,
    wake: UnixStream,
}

impl Inbox {
    /// Returns the number for the result of a new call.
    pub(crate) fn expect(&self) -> u64 {
        let mut arrivals = lock(&self.arrivals);
        arrivals.last_id += 1;
        let id = arrivals.last_id;
        arrivals.expected.insert(id);
        id
    }

    pub(crate) fn push(&self, id: u64, outcome: Outcome) {
        let mut arrivals = lock(&self.arrivals);
        if !arrivals.expected.remove(&id) {
            // Dropped after the mutex was unlocked, because dropping a result may release a
            // distributed lock.
            drop(arrivals);
            return;
        }
        let wake = arrivals.results.is_empty();
        arrivals.results.push((id, outcome));
        drop(arrivals);
        if wake {
            // This fails if the socket's buffer is full. Then the event loop wakes up anyway.
            let _ = (&self.wake).write(&[1]);
        }
    }

    /// Drops the result of a call that isn't awaited any more.
    pub(crate) fn discard(&self, id: u64) {
        let mut arrivals = lock(&self.arrivals);
        arrivals.expected.remove(&id);
        let found = arrivals.results.iter().position(|(arrived, _)| *arrived == id);
        let result = found.map(|at| arrivals.results.remove(at));
        drop(arrivals);
        drop(result);
    }

    fn take_all(&self) -> Vec<(u64, Outcome)> {
        std::mem::take(&mut lock(&self.arrivals).results)
    }

    fn close(&self) {
        let mut arrivals = lock(&self.arrivals);
        arrivals.expected.clear();
        let results = std::mem::take(&mut arrivals.results);
        drop(arrivals);
        drop(results);
    }
}

/// The results for one event loop.
#[pyclass(frozen, weakref, module = "quorate._native")]
pub(crate) struct Mailbox {
    inbox: ProcessBound<Arc<Inbox>>,
    reader: UnixStream,
}

impl Mailbox {
    pub(crate) fn inbox(&self, py: Python<'_>) -> PyResult<Arc<Inbox>> {
        self.inbox.get().cloned().map_err(|failure| exception(py, failure))
    }
}

fn settle(py: Python<'_>, future: &Bound<'_, PyAny>, outcome: Outcome) -> PyResult<()> {
    if future.call_method0(intern!(py, "done"))?.is_truthy()? {
        return Ok(());
    }
    match outcome(py) {
        Ok(value) => future.call_method1(intern!(py, "set_result"), (value,))?,
        Err(error) => future.call_method1(intern!(py, "set_exception"), (error.into_value(py),))?,
    };
    Ok(())
}

#[pymethods]
impl Mailbox {
    #[new]
    fn new() -> PyResult<Self> {
        let (wake, reader) = UnixStream::pair()?;
        wake.set_nonblocking(true)?;
        reader.set_nonblocking(true)?;
        let inbox = Inbox { arrivals: Mutex::default(), wake };
        Ok(Self { inbox: ProcessBound::new(Arc::new(inbox)), reader })
    }

    /// Returns the socket that becomes readable when there are results.
    fn fileno(&self) -> i32 {
        self.reader.as_raw_fd()
    }

    /// Passes all available results to their futures, by their numbers.
    fn deliver(&self, py: Python<'_>, futures: &Bound<'_, PyDict>) -> PyResult<()> {
        // This fails if an earlier call has already read the byte.
        let _ = (&self.reader).read(&mut [0; 64]);
        for (id, outcome) in self.inbox(py)?.take_all() {
            let Some(future) = futures.get_item(id)? else { continue };
            futures.del_item(id)?;
            if let Err(error) = settle(py, &future, outcome) {
                // Only reported, so that the other futures still get their results.
                error.write_unraisable(py, Some(&future));
            }
        }
        Ok(())
    }
}

impl Drop for Mailbox {
    fn drop(&mut self) {
        if let Ok(inbox) = self.inbox.get() {
            inbox.close();
        }
    }
}
