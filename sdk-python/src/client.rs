//! [`Client`]: one method for each method of `quorate_binding::Client`.

use std::collections::BTreeMap;

use pyo3::{IntoPyObjectExt, prelude::*};
use quorate_binding as binding;

use crate::{
    calls::{Call, start},
    errors::exception,
    flags::Flags,
    leases::Lease,
    options::{ConnectOptions, CreateOptions, Step, create_options, steps},
    services::Service,
    streams::Documents,
    values::{Data, IntoPython},
};

/// Returns the names that `request`, `acquire`, `lease_request` and `observe` accept.
#[pyfunction]
pub(crate) fn request_names() -> BTreeMap<&'static str, Vec<&'static str>> {
    BTreeMap::from([
        ("request", binding::REQUESTS.concat()),
        ("acquire", binding::LEASES.to_vec()),
        ("lease_request", binding::LEASE_REQUESTS.to_vec()),
        ("observe", binding::STREAMS.to_vec()),
    ])
}

/// A connection to a cluster, with its session.
#[pyclass(frozen, module = "quorate._native")]
pub(crate) struct Client(binding::Client);

impl IntoPython for binding::Client {
    fn into_python(self, py: Python<'_>) -> PyResult<Py<PyAny>> {
        Client(self).into_py_any(py)
    }
}

#[pymethods]
impl Client {
    #[staticmethod]
    fn connect(py: Python<'_>, target: Option<String>, options: ConnectOptions) -> PyResult<Call> {
        start(py, || binding::Client::connect(target, options.into()))
    }

    #[staticmethod]
    fn connect_lazy(
        py: Python<'_>,
        target: Option<String>,
        options: ConnectOptions,
    ) -> PyResult<Self> {
        binding::Client::connect_lazy(target, options.into())
            .map(Self)
            .map_err(|failure| exception(py, failure))
    }

    fn get(&self, py: Python<'_>, path: String, local: bool) -> PyResult<Call> {
        start(py, || self.0.get(path, local))
    }

    fn exists(&self, py: Python<'_>, path: String, local: bool) -> PyResult<Call> {
        start(py, || self.0.exists(path, local))
    }

    fn create(
        &self,
        py: Python<'_>,
        path: String,
        data: Data,
        options: CreateOptions,
    ) -> PyResult<Call> {
        start(py, || self.0.create(path, data.0, create_options(options)))
    }

    fn set(
        &self,
        py: Python<'_>,
        path: String,
        data: Data,
        version: Option<i32>,
    ) -> PyResult<Call> {
        start(py, || self.0.set(path, data.0, version))
    }

    fn create_null(&self, py: Python<'_>, path: String, options: CreateOptions) -> PyResult<Call> {
        start(py, || self.0.create(path, None, create_options(options)))
    }

    fn set_null(&self, py: Python<'_>, path: String, version: Option<i32>) -> PyResult<Call> {
        start(py, || self.0.set(path, None, version))
    }

    fn add_digest(&self, py: Python<'_>, user: String, password: String) -> PyResult<Call> {
        start(py, || self.0.add_digest(user, password))
    }

    fn delete(&self, py: Python<'_>, path: String, version: Option<i32>) -> PyResult<Call> {
        start(py, || self.0.delete(path, version))
    }

    #[expect(clippy::too_many_arguments, reason = "keyword arguments of the Python layer")]
    fn children(
        &self,
        py: Python<'_>,
        path: String,
        prefix: Option<String>,
        after: Option<String>,
        page_size: Option<u32>,
        with_stat: bool,
        with_data: bool,
        local: bool,
    ) -> PyResult<Call> {
        let options =
            binding::ChildrenOptions { prefix, after, page_size, with_stat, with_data, local };
        start(py, || self.0.children(path, options))
    }

    fn get_acl(&self, py: Python<'_>, path: String) -> PyResult<Call> {
        start(py, || self.0.get_acl(path))
    }

    fn set_acl(
        &self,
        py: Python<'_>,
        path: String,
        acl: Vec<String>,
        version: Option<i32>,
    ) -> PyResult<Call> {
        start(py, || self.0.set_acl(path, acl, version))
    }

    fn txn(
        &self,
        py: Python<'_>,
        when: Vec<Step>,
        then: Vec<Step>,
        or_else: Vec<Step>,
    ) -> PyResult<Call> {
        start(py, || self.0.txn(steps(when), steps(then), steps(or_else)))
    }

    #[expect(clippy::too_many_arguments, reason = "keyword arguments of the Python layer")]
    fn watch(
        &self,
        py: Python<'_>,
        path: String,
        recursive: bool,
        one_shot: String,
        since: Option<u64>,
        since_index: Option<u32>,
        with_values: bool,
        acl_changes: bool,
    ) -> PyResult<Call> {
        let options = binding::WatchOptions {
            recursive,
            one_shot,
            since,
            since_index,
            with_values,
            acl_changes,
        };
        start(py, || self.0.watch(path, options))
    }

    fn call(
        &self,
        py: Python<'_>,
        instance: &str,
        method: &str,
        args: Data,
        timeout_ms: Option<u64>,
    ) -> PyResult<Call> {
        start(py, || self.0.call(instance, method, args.0, timeout_ms))
    }

    fn query(
        &self,
        py: Python<'_>,
        instance: &str,
        method: &str,
        args: Data,
        local: bool,
    ) -> PyResult<Call> {
        start(py, || self.0.query(instance, method, args.0, local))
    }

    fn request(&self, py: Python<'_>, name: &str, args: &str) -> PyResult<Call> {
        start(py, || self.0.request(name, args))
    }

    fn acquire(&self, py: Python<'_>, name: &str, args: &str) -> PyResult<Call> {
        start(py, || self.0.acquire(name, args))
    }

    fn lease_request(
        &self,
        py: Python<'_>,
        lease: &Lease,
        name: &str,
        args: &str,
    ) -> PyResult<Call> {
        start(py, || self.0.lease_request(&lease.0, name, args))
    }

    fn take_jobs(&self, py: Python<'_>, args: &str) -> PyResult<Call> {
        start(py, || self.0.take_jobs(args))
    }

    fn table(&self, py: Python<'_>, args: &str) -> PyResult<Call> {
        start(py, || self.0.table(args))
    }

    fn serve(&self, py: Python<'_>, name: &str, args: &str) -> PyResult<Service> {
        self.0.serve(name, args).map(Service).map_err(|failure| exception(py, failure))
    }

    fn take_namespace_warning(&self) -> Option<String> {
        self.0.take_namespace_warning()
    }

    fn observe(&self, py: Python<'_>, name: &str, args: &str) -> PyResult<Documents> {
        self.0.observe(name, args).map(Documents).map_err(|failure| exception(py, failure))
    }

    fn settings(
        &self,
        py: Python<'_>,
        app: &str,
        options: &str,
    ) -> PyResult<crate::settings::Settings> {
        let settings = self.0.settings(app, options);
        settings.map(crate::settings::Settings).map_err(|failure| exception(py, failure))
    }

    fn flags(
        &self,
        py: Python<'_>,
        set: &str,
        cache: Option<String>,
        cache_owner: Option<String>,
        context: Option<String>,
        defaults: Option<Data>,
    ) -> PyResult<Flags> {
        let defaults = defaults.map(|document| document.0);
        let options = binding::FlagsOptions { cache, cache_owner, context, defaults };
        self.0.flags(set, options).map(Flags).map_err(|failure| exception(py, failure))
    }

    fn pause(&self) {
        self.0.pause();
    }

    fn resume(&self) {
        self.0.resume();
    }

    fn traced(&self, py: Python<'_>, parent: &str) -> PyResult<Self> {
        self.0.traced(parent).map(Self).map_err(|failure| exception(py, failure))
    }

    fn close(&self, py: Python<'_>) -> PyResult<Call> {
        start(py, || self.0.close())
    }

    #[getter]
    fn state(&self) -> &'static str {
        self.0.state()
    }

    #[getter]
    fn session(&self) -> u64 {
        self.0.session()
    }

    #[getter]
    fn session_timeout_ms(&self) -> u64 {
        self.0.session_timeout_ms()
    }

    #[getter]
    fn last_zxid(&self) -> u64 {
        self.0.last_zxid()
    }
}
