//! What a session holds: leases, and items of queues.

use pyo3::{IntoPyObjectExt, prelude::*};
use quorate_binding as binding;

use crate::{
    calls::{Call, start},
    errors::exception,
    streams::Documents,
    values::IntoPython,
};

/// A lock, a permit, a leadership, a place at a barrier or a membership.
#[pyclass(frozen, module = "quorate._native")]
pub(crate) struct Lease(pub(crate) binding::Lease);

impl IntoPython for Option<binding::Lease> {
    fn into_python(self, py: Python<'_>) -> PyResult<Py<PyAny>> {
        self.map(Lease).into_py_any(py)
    }
}

#[pymethods]
impl Lease {
    #[getter]
    fn token(&self) -> u64 {
        self.0.token()
    }

    #[getter]
    fn paths(&self) -> Vec<String> {
        self.0.paths()
    }

    #[getter]
    fn holder(&self) -> String {
        self.0.holder()
    }

    #[getter]
    fn session(&self) -> u64 {
        self.0.session()
    }

    #[getter]
    fn rejoined(&self) -> bool {
        self.0.rejoined()
    }

    fn is_held(&self) -> bool {
        self.0.is_held()
    }

    fn time_left_ms(&self) -> u64 {
        self.0.time_left_ms()
    }

    fn retain(&self) {
        self.0.retain();
    }

    fn lost(&self, py: Python<'_>) -> PyResult<Call> {
        start(py, || self.0.lost())
    }

    fn release(&self, py: Python<'_>) -> PyResult<Call> {
        start(py, || self.0.release())
    }

    fn keep(&self, py: Python<'_>) -> PyResult<Call> {
        start(py, || self.0.keep())
    }

    fn orders(&self, py: Python<'_>) -> PyResult<Documents> {
        self.0.orders().map(Documents).map_err(|failure| exception(py, failure))
    }
}

/// An item of a queue that this session is processing.
#[pyclass(frozen, module = "quorate._native")]
pub(crate) struct Job(pub(crate) binding::Job);

impl IntoPython for Vec<binding::Job> {
    fn into_python(self, py: Python<'_>) -> PyResult<Py<PyAny>> {
        self.into_iter().map(Job).collect::<Vec<_>>().into_py_any(py)
    }
}

#[pymethods]
impl Job {
    #[getter]
    fn id(&self) -> String {
        self.0.id()
    }

    #[getter]
    fn token(&self) -> u64 {
        self.0.token()
    }

    #[getter]
    fn data(&self) -> String {
        self.0.data()
    }

    #[getter]
    fn priority(&self) -> u64 {
        self.0.priority()
    }

    #[getter]
    fn attempts(&self) -> u64 {
        self.0.attempts()
    }

    fn is_held(&self) -> bool {
        self.0.is_held()
    }

    fn time_left_ms(&self) -> u64 {
        self.0.time_left_ms()
    }

    fn extend(&self, py: Python<'_>) -> PyResult<Call> {
        start(py, || self.0.extend())
    }

    fn ack(&self, py: Python<'_>) -> PyResult<Call> {
        start(py, || self.0.ack())
    }

    #[staticmethod]
    fn ack_all(py: Python<'_>, jobs: Vec<Bound<'_, Self>>) -> PyResult<Call> {
        start(py, || binding::Job::ack_all(jobs.iter().map(|job| &job.get().0)))
    }

    fn nack(&self, py: Python<'_>, reason: &str, delay_ms: Option<u64>) -> PyResult<Call> {
        start(py, || self.0.nack(reason, delay_ms))
    }

    fn retain(&self) {
        self.0.retain();
    }

    fn keep_alive(&self) -> Option<String> {
        self.0.keep_alive()
    }

    fn lost(&self, py: Python<'_>) -> PyResult<Call> {
        start(py, || self.0.lost())
    }

    fn finish(&self, py: Python<'_>, outcome: &str, reason: String) -> PyResult<Call> {
        start(py, || self.0.finish(outcome, reason))
    }
}
