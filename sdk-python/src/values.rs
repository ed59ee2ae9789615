//! Converts results to plain Python objects, and data from Python.
//!
//! Records are tuples in the order of their fields. The Python code converts them to dataclasses.

use std::convert::Infallible;

use pyo3::{
    IntoPyObjectExt,
    exceptions::PyTypeError,
    prelude::*,
    types::{PyByteArray, PyBytes, PyMemoryView, PyTuple},
};
use quorate_binding as binding;

/// A result that can be converted to a Python object.
pub(crate) trait IntoPython: Send + 'static {
    fn into_python(self, py: Python<'_>) -> PyResult<Py<PyAny>>;
}

macro_rules! plain_values {
    ($($type:ty),*) => {$(
        impl IntoPython for $type {
            fn into_python(self, py: Python<'_>) -> PyResult<Py<PyAny>> {
                self.into_py_any(py)
            }
        }
    )*};
}
plain_values!((), bool, String, Option<String>, Vec<String>);

fn bytes(py: Python<'_>, data: Option<impl AsRef<[u8]>>) -> Option<Bound<'_, PyBytes>> {
    data.map(|data| PyBytes::new(py, data.as_ref()))
}

fn stat<'py>(py: Python<'py>, stat: &binding::Stat) -> PyResult<Bound<'py, PyTuple>> {
    (
        stat.czxid,
        stat.mzxid,
        stat.pzxid,
        stat.ctime_ms,
        stat.mtime_ms,
        stat.version,
        stat.cversion,
        stat.aversion,
        stat.ephemeral_owner,
        stat.data_length,
        stat.num_children,
    )
        .into_pyobject(py)
}

fn optional_stat<'py>(
    py: Python<'py>,
    value: Option<&binding::Stat>,
) -> PyResult<Option<Bound<'py, PyTuple>>> {
    value.map(|value| stat(py, value)).transpose()
}

fn node(py: Python<'_>, node: binding::Node) -> PyResult<Py<PyAny>> {
    (node.path, bytes(py, node.data), stat(py, &node.stat)?).into_py_any(py)
}

impl IntoPython for binding::Stat {
    fn into_python(self, py: Python<'_>) -> PyResult<Py<PyAny>> {
        stat(py, &self)?.into_py_any(py)
    }
}

impl IntoPython for Option<binding::Stat> {
    fn into_python(self, py: Python<'_>) -> PyResult<Py<PyAny>> {
        optional_stat(py, self.as_ref())?.into_py_any(py)
    }
}

impl IntoPython for binding::Node {
    fn into_python(self, py: Python<'_>) -> PyResult<Py<PyAny>> {
        node(py, self)
    }
}

impl IntoPython for (Vec<binding::Node>, bool) {
    fn into_python(self, py: Python<'_>) -> PyResult<Py<PyAny>> {
        let nodes: PyResult<Vec<_>> = self.0.into_iter().map(|entry| node(py, entry)).collect();
        (nodes?, self.1).into_py_any(py)
    }
}

impl IntoPython for (Vec<String>, binding::Stat) {
    fn into_python(self, py: Python<'_>) -> PyResult<Py<PyAny>> {
        (self.0, stat(py, &self.1)?).into_py_any(py)
    }
}

impl IntoPython for (Vec<u8>, u64) {
    fn into_python(self, py: Python<'_>) -> PyResult<Py<PyAny>> {
        (PyBytes::new(py, &self.0), self.1).into_py_any(py)
    }
}

impl IntoPython for (bool, Vec<binding::StepResult>) {
    fn into_python(self, py: Python<'_>) -> PyResult<Py<PyAny>> {
        let step = |step: binding::StepResult| {
            let value = optional_stat(py, step.stat.as_ref())?;
            (step.kind, step.path, value).into_py_any(py)
        };
        let steps: PyResult<Vec<_>> = self.1.into_iter().map(step).collect();
        (self.0, steps?).into_py_any(py)
    }
}

impl IntoPython for Vec<binding::Change> {
    fn into_python(self, py: Python<'_>) -> PyResult<Py<PyAny>> {
        let change = |change: binding::Change| {
            let binding::Change { kind, path, zxid, index, data, stat } = change;
            (kind, path, zxid, index, bytes(py, data), optional_stat(py, stat.as_ref())?)
                .into_py_any(py)
        };
        self.into_iter().map(change).collect::<PyResult<Vec<_>>>()?.into_py_any(py)
    }
}

/// Data from Python: `bytes`, `bytearray` or `memoryview`. Text and lists of numbers are refused.
pub(crate) struct Data(pub(crate) Vec<u8>);

impl<'py> FromPyObject<'_, 'py> for Data {
    type Error = PyErr;

    fn extract(object: Borrowed<'_, 'py, PyAny>) -> PyResult<Self> {
        if let Ok(bytes) = object.cast::<PyBytes>() {
            return Ok(Self(bytes.as_bytes().to_vec()));
        }
        if let Ok(bytes) = object.cast::<PyByteArray>() {
            return Ok(Self(bytes.to_vec()));
        }
        if object.cast::<PyMemoryView>().is_ok() {
            return Ok(Self(
                object.call_method0("tobytes")?.cast::<PyBytes>()?.as_bytes().to_vec(),
            ));
        }
        let found = object.get_type().name()?;
        Err(PyTypeError::new_err(format!("data must be bytes, not {found}; text needs .encode()")))
    }
}

impl<'py> IntoPyObject<'py> for Data {
    type Target = PyBytes;
    type Output = Bound<'py, PyBytes>;
    type Error = Infallible;

    fn into_pyobject(self, py: Python<'py>) -> Result<Self::Output, Infallible> {
        Ok(PyBytes::new(py, &self.0))
    }
}
