//! Options from Python: a dict for connecting, and tuples for frequent operations.
//!
//! Not here: defaults and the names of options, which are the keyword arguments in the Python code.

use pyo3::prelude::*;
use quorate_binding as binding;

use crate::values::Data;

/// Options of a connection, as a dict with all of these keys.
#[derive(FromPyObject)]
#[pyo3(from_item_all)]
pub(crate) struct ConnectOptions {
    context: Option<String>,
    timeout_ms: Option<u64>,
    operation_timeout_ms: Option<u64>,
    connect_timeout_ms: Option<u64>,
    sessionless: bool,
    reopen: Option<bool>,
    background: bool,
    credentials: Vec<(String, Data)>,
    cluster: Option<Data>,
    tls: Option<TlsOptions>,
}

#[derive(FromPyObject)]
#[pyo3(from_item_all)]
struct TlsOptions {
    ca_file: Option<String>,
    ca_pem: Option<Data>,
    cert_file: Option<String>,
    cert_pem: Option<Data>,
    key_file: Option<String>,
    key_pem: Option<Data>,
    server_name: Option<String>,
}

impl From<TlsOptions> for binding::TlsOptions {
    fn from(tls: TlsOptions) -> Self {
        let data = |data: Option<Data>| data.map(|data| data.0);
        Self {
            ca_file: tls.ca_file,
            ca_pem: data(tls.ca_pem),
            cert_file: tls.cert_file,
            cert_pem: data(tls.cert_pem),
            key_file: tls.key_file,
            key_pem: data(tls.key_pem),
            server_name: tls.server_name,
        }
    }
}

impl From<ConnectOptions> for binding::ConnectOptions {
    fn from(options: ConnectOptions) -> Self {
        Self {
            context: options.context,
            timeout_ms: options.timeout_ms,
            operation_timeout_ms: options.operation_timeout_ms,
            connect_timeout_ms: options.connect_timeout_ms,
            sessionless: options.sessionless,
            reopen: options.reopen == Some(true),
            never_reopen: options.reopen == Some(false),
            background: options.background,
            credentials: options
                .credentials
                .into_iter()
                .map(|(scheme, secret)| (scheme, secret.0))
                .collect(),
            cluster: options.cluster.map(|id| id.0),
            tls: options.tls.map(Into::into),
        }
    }
}

/// Mode, time to live in ms, whether to append a number to the name, ACL.
pub(crate) type CreateOptions = (String, u64, bool, Vec<String>);

pub(crate) fn create_options(
    (mode, ttl_ms, sequential, acl): CreateOptions,
) -> binding::CreateOptions {
    binding::CreateOptions { mode, ttl_ms, sequential, acl }
}

/// Kind, path, data, number, options of a new znode.
pub(crate) type Step = (String, String, Option<Data>, Option<u64>, Option<CreateOptions>);

pub(crate) fn steps(steps: Vec<Step>) -> Vec<binding::Step> {
    let step = |(kind, path, data, number, create): Step| binding::Step {
        kind,
        path,
        data: data.map(|data| data.0),
        number,
        create: create.map(create_options),
    };
    steps.into_iter().map(step).collect()
}
