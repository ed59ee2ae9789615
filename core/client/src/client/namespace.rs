//! What a client reports about its namespace: that an isolated one doesn't exist, and that a plain
//! prefix doesn't apply to recipes.
//!
//! Not here: the mapping of paths and names (`types/namespace.rs`).

use std::sync::atomic::Ordering;

use quorate_model::{Code, Read, namespace};

use crate::{
    client::{
        Client, Consistency,
        awaited::{Awaited, Options},
    },
    types::error::{Error, Result},
};

impl Client {
    /// The name of the isolated namespace that this client is in, if it is in one.
    pub fn namespace(&self) -> Option<&str> {
        self.inner.namespace.isolated()
    }

    /// Returns a warning if the connection string has a plain path, which locks and queues ignore.
    /// Only the first call returns it. A client that has used a recipe before has logged it.
    pub fn take_namespace_warning(&self) -> Option<String> {
        let prefix = self.inner.namespace.plain_prefix()?;
        if self.inner.has_warned.swap(true, Ordering::Relaxed) {
            return None;
        }

        let first = prefix.split('/').nth(1).filter(|name| namespace::check_name(name).is_ok());
        let name = first.unwrap_or("NAME");
        Some(format!(
            "the path {prefix} of the connection string applies to znodes only: locks, queues, \
             elections and groups are shared with all other paths. To have separate ones, run \
             `quorate namespace create {name}` and connect with ?namespace={name}"
        ))
    }

    /// Returns the name of an instance as the cluster knows it.
    pub(crate) fn full_instance(&self, instance: &str) -> String {
        if let Some(warning) = self.take_namespace_warning() {
            tracing::warn!("{warning}");
        }
        self.inner.namespace.full_instance(instance)
    }

    /// Adds the next step to the error of a call whose instance the namespace doesn't have.
    pub(crate) fn in_namespace(&self, error: Error) -> Error {
        match self.namespace() {
            Some(name) if error.code() == Code::UnknownInstance => error.with_remark(&format!(
                "`quorate namespace create {name}` creates the namespace, and adds the recipes \
                 that it is missing"
            )),
            _ => error,
        }
    }

    /// Checks that the isolated namespace exists, if there is one and the client may read its root.
    ///
    /// Errors: `NotFound`.
    pub(super) async fn check_namespace(&self) -> Result<()> {
        let Some(name) = self.namespace() else { return Ok(()) };

        let mut exists = Awaited::new(self.clone());
        let options = Options::from(self.inner.operation_timeout);
        exists.start_read(
            Read::Exists(namespace::root(name)),
            Consistency::Linearizable,
            options,
        )?;

        match exists.await.and_then(|done| done.read()) {
            Ok((quorate_model::Answer::Exists(None), _)) => {
                let detail = format!(
                    "there is no namespace {name}; create it with `quorate namespace create {name}`"
                );
                Err(Error::never(Code::NotFound, "", detail))
            }
            _ => Ok(()),
        }
    }
}
