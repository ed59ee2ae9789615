//! Converts failures to Python exceptions.
//!
//! Not here: the exception classes, which are written in Python (`quorate/errors.py`). That module
//! registers a function which creates the exceptions.

use std::any::Any;

use pyo3::{exceptions::PyRuntimeError, prelude::*, sync::PyOnceLock};
use quorate_binding::{self as binding, Failure};

static FACTORY: PyOnceLock<Py<PyAny>> = PyOnceLock::new();

/// Returns name, number, retry and text of every error code.
#[pyfunction]
pub(crate) fn error_codes() -> Vec<(&'static str, i32, &'static str, &'static str)> {
    binding::error_codes()
        .into_iter()
        .map(|code| (code.name, code.number, code.retry, code.text))
        .collect()
}

/// Registers the function that creates an exception from (code, retry, subject, step, detail,
/// message).
#[pyfunction]
pub(crate) fn set_error_factory(py: Python<'_>, factory: Py<PyAny>) {
    // This fails if the Python module is loaded a second time. Then the first classes stay in use.
    let _ = FACTORY.set(py, factory);
}

pub(crate) fn exception(py: Python<'_>, failure: Failure) -> PyErr {
    let Failure { code, retry, subject, step, detail, message } = failure;
    let Some(factory) = FACTORY.get(py) else { return PyRuntimeError::new_err(message) };
    match factory.call1(py, (code, retry, subject, step, detail, message)) {
        Ok(exception) => PyErr::from_value(exception.into_bound(py)),
        Err(error) => error,
    }
}

/// Converts a panic to a failure. Otherwise it would be an exception that `except Exception`
/// doesn't catch.
pub(crate) fn panicked(panic: &(dyn Any + Send)) -> Failure {
    let text = panic.downcast_ref::<&str>().map(|text| (*text).to_owned());
    let detail = text.or_else(|| panic.downcast_ref::<String>().cloned()).unwrap_or_default();
    Failure {
        code: "InternalError".into(),
        retry: "unknown",
        subject: String::new(),
        step: None,
        message: format!("the client has a bug: {detail}"),
        detail,
    }
}
