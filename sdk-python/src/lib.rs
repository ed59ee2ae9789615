//! The native part of the Python package `quorate`: it converts arguments, calls `quorate-binding`,
//! and converts the results.
//!
//! Every method that needs the cluster returns a [`Call`](calls::Call) that was already started.
//! The Python code either awaits it through the [`Mailbox`](mailbox::Mailbox) of its event loop, or
//! blocks a thread until it is done. So the same methods work for asyncio and for threads.
//!
//! Not here: named results, context managers and everything else that users see, which is written
//! in Python; Windows, whose event loops can't watch a socket pair.

use pyo3::prelude::*;

mod calls;
mod client;
mod errors;
mod flags;
mod leases;
mod mailbox;
mod options;
mod services;
mod settings;
mod streams;
mod tables;
mod values;

#[pymodule]
fn _native(module: &Bound<'_, PyModule>) -> PyResult<()> {
    module.add_class::<calls::Call>()?;
    module.add_class::<client::Client>()?;
    module.add_class::<flags::FlagSnapshot>()?;
    module.add_class::<flags::Flags>()?;
    module.add_class::<leases::Job>()?;
    module.add_class::<leases::Lease>()?;
    module.add_class::<mailbox::Mailbox>()?;
    module.add_class::<services::Service>()?;
    module.add_class::<settings::Settings>()?;
    module.add_class::<streams::Changes>()?;
    module.add_class::<streams::Documents>()?;
    module.add_class::<tables::Table>()?;
    module.add("VERSION", env!("CARGO_PKG_VERSION"))?;
    module.add_function(wrap_pyfunction!(client::request_names, module)?)?;
    module.add_function(wrap_pyfunction!(errors::error_codes, module)?)?;
    module.add_function(wrap_pyfunction!(errors::set_error_factory, module)?)?;
    #[cfg(debug_assertions)]
    module.add_function(wrap_pyfunction!(calls::panicking_call, module)?)?;
    Ok(())
}
