//! Feature flags. Evaluation doesn't wait for the network. Only the first values from the cluster
//! can be awaited.

use pyo3::prelude::*;
use quorate_binding as binding;

use crate::{
    calls::{Call, start},
    errors::exception,
    streams::Documents,
};

/// Value, variant, reason, error code, error message, source, age in ms, metadata. Value and
/// metadata are JSON.
type Evaluated = (
    Option<String>,
    Option<String>,
    &'static str,
    Option<&'static str>,
    String,
    &'static str,
    Option<u64>,
    String,
);

/// The flags of an app.
#[pyclass(frozen, module = "quorate._native")]
pub(crate) struct Flags(pub(crate) binding::Flags);

#[pymethods]
impl Flags {
    fn snapshot(&self, py: Python<'_>) -> PyResult<FlagSnapshot> {
        self.0.snapshot().map(FlagSnapshot).map_err(|failure| exception(py, failure))
    }

    fn set_context(&self, py: Python<'_>, json: &str) -> PyResult<()> {
        self.0.set_context(json).map_err(|failure| exception(py, failure))
    }

    fn status(&self, py: Python<'_>) -> PyResult<String> {
        self.0.status().map_err(|failure| exception(py, failure))
    }

    fn wait_until_live(&self, py: Python<'_>, timeout_ms: u64) -> PyResult<Call> {
        start(py, || self.0.wait_until_live(timeout_ms))
    }

    fn changes(&self, py: Python<'_>) -> PyResult<Documents> {
        self.0.changes().map(Documents).map_err(|failure| exception(py, failure))
    }

    fn staleness(&self, py: Python<'_>) -> PyResult<Documents> {
        self.0.staleness().map(Documents).map_err(|failure| exception(py, failure))
    }

    fn problems(&self, py: Python<'_>) -> PyResult<Documents> {
        self.0.problems().map(Documents).map_err(|failure| exception(py, failure))
    }
}

/// All flags at one moment.
#[pyclass(frozen, module = "quorate._native")]
pub(crate) struct FlagSnapshot(binding::FlagSnapshot);

#[pymethods]
impl FlagSnapshot {
    fn evaluate(
        &self,
        py: Python<'_>,
        name: &str,
        kind: &str,
        context: Option<&str>,
    ) -> PyResult<Evaluated> {
        let found =
            self.0.evaluate(name, kind, context).map_err(|failure| exception(py, failure))?;
        let binding::Evaluated {
            value,
            variant,
            reason,
            error_code,
            error_message,
            source,
            age_ms,
            metadata,
        } = found;
        Ok((value, variant, reason, error_code, error_message, source, age_ms, metadata))
    }

    fn take_refusal(&self) -> Option<String> {
        self.0.take_refusal()
    }

    fn names(&self, py: Python<'_>) -> PyResult<Vec<String>> {
        self.0.names().map_err(|failure| exception(py, failure))
    }
}
