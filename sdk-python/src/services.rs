//! [`Service`]: a loop of the client whose functions Python runs.
//!
//! Not here: running and cancelling them, which `_service.py` does.

use pyo3::prelude::*;
use quorate_binding as binding;

use crate::{
    calls::{Call, start},
    errors::exception,
    leases::{Job, Lease},
    streams::Documents,
};

/// A running loop. Dropping it stops the loop.
#[pyclass(frozen, module = "quorate._native")]
pub(crate) struct Service(pub(crate) binding::Service);

#[pymethods]
impl Service {
    fn events(&self, py: Python<'_>) -> PyResult<Documents> {
        self.0.events().map(Documents).map_err(|failure| exception(py, failure))
    }

    fn job(&self, task: u32) -> Option<Job> {
        self.0.job(task).map(Job)
    }

    fn lease(&self, task: u32) -> Option<Lease> {
        self.0.lease(task).map(Lease)
    }

    fn owns(&self, task: u32) -> bool {
        self.0.owns(task)
    }

    fn request(&self, py: Python<'_>, task: u32, name: &str, args: &str) -> PyResult<Call> {
        start(py, || self.0.request(task, name, args))
    }

    fn finish(&self, task: u32, outcome: &str, detail: String) {
        self.0.finish(task, outcome, detail);
    }

    fn stop(&self, now: bool) {
        self.0.stop(now);
    }
}
