//! The settings of a user. Values and events are JSON.

use pyo3::prelude::*;
use quorate_binding as binding;

use crate::{
    calls::{Call, start},
    errors::exception,
    streams::Documents,
};

/// The settings of one user.
#[pyclass(frozen, weakref, module = "quorate._native")]
pub(crate) struct Settings(pub(crate) binding::Settings);

#[pymethods]
impl Settings {
    fn open(&self, py: Python<'_>) -> PyResult<Call> {
        start(py, || self.0.open())
    }

    /// Other threads run meanwhile, because an update waits for the disk.
    fn request(&self, py: Python<'_>, name: &str, argument: &str) -> PyResult<String> {
        py.detach(|| self.0.request(name, argument)).map_err(|failure| exception(py, failure))
    }

    fn stream(&self, py: Python<'_>, name: &str) -> PyResult<Documents> {
        self.0.stream(name).map(Documents).map_err(|failure| exception(py, failure))
    }

    fn flush(&self, py: Python<'_>, timeout_ms: u64) -> PyResult<Call> {
        start(py, || self.0.flush(timeout_ms))
    }
}
