//! [`Client`], and the streams that it returns: [`Watch`] and [`JsonStream`].
//!
//! Each operation returns the number under which its result is delivered (`results.rs`).
//!
//! Not here: defaults and checks of arguments, which are in `lib/client.js`.

use napi::bindgen_prelude::*;
use napi_derive::napi;
use quorate_binding::{self as binding, Batches};

use crate::{
    lease::Lease,
    options::{ChildrenOptions, ConnectOptions, CreateOptions, Step, WatchOptions},
    results::{IntoJs, ResultQueue},
    service::Service,
    values::CallError,
};

/// A connection to a cluster, with its session.
#[napi]
pub struct Client(pub(crate) binding::Client);

fn steps(steps: Vec<Step>) -> Vec<binding::Step> {
    steps.into_iter().map(Into::into).collect()
}

#[napi]
impl Client {
    /// Connects, and waits for the session.
    #[napi(catch_unwind)]
    pub fn connect(queue: &ResultQueue, target: Option<String>, options: ConnectOptions) -> u32 {
        queue.deliver(binding::Client::connect(target, options.into()))
    }

    /// Connects in the background.
    #[napi(catch_unwind)]
    pub fn connect_lazy(
        target: Option<String>,
        options: ConnectOptions,
    ) -> Either<Client, CallError> {
        match binding::Client::connect_lazy(target, options.into()) {
            Ok(client) => Either::A(Self(client)),
            Err(failure) => Either::B(failure.into()),
        }
    }

    /// Reads a znode.
    #[napi(catch_unwind)]
    pub fn get(&self, queue: &ResultQueue, path: String, local: bool) -> u32 {
        queue.deliver(self.0.get(path, local))
    }

    /// Returns the stat, if there is such a znode.
    #[napi(catch_unwind)]
    pub fn exists(&self, queue: &ResultQueue, path: String, local: bool) -> u32 {
        queue.deliver(self.0.exists(path, local))
    }

    /// Creates a znode.
    #[napi(catch_unwind)]
    pub fn create(
        &self,
        queue: &ResultQueue,
        path: String,
        data: BufferSlice<'_>,
        options: CreateOptions,
    ) -> u32 {
        queue.deliver(self.0.create(path, data.to_vec(), options.into()))
    }

    /// Replaces a znode's data.
    #[napi(catch_unwind)]
    pub fn set(
        &self,
        queue: &ResultQueue,
        path: String,
        data: BufferSlice<'_>,
        version: Option<i32>,
    ) -> u32 {
        queue.deliver(self.0.set(path, data.to_vec(), version))
    }

    /// Deletes a znode.
    #[napi(catch_unwind)]
    pub fn delete(&self, queue: &ResultQueue, path: String, version: Option<i32>) -> u32 {
        queue.deliver(self.0.delete(path, version))
    }

    /// Lists one page of children.
    #[napi(catch_unwind)]
    pub fn children(&self, queue: &ResultQueue, path: String, options: ChildrenOptions) -> u32 {
        queue.deliver(self.0.children(path, options.into()))
    }

    /// Reads an ACL.
    #[napi(catch_unwind)]
    pub fn get_acl(&self, queue: &ResultQueue, path: String) -> u32 {
        queue.deliver(self.0.get_acl(path))
    }

    /// Replaces an ACL.
    #[napi(catch_unwind)]
    pub fn set_acl(
        &self,
        queue: &ResultQueue,
        path: String,
        acl: Vec<String>,
        version: Option<i32>,
    ) -> u32 {
        queue.deliver(self.0.set_acl(path, acl, version))
    }

    /// Runs a transaction.
    #[napi(catch_unwind)]
    pub fn txn(
        &self,
        queue: &ResultQueue,
        when: Vec<Step>,
        then: Vec<Step>,
        or_else: Vec<Step>,
    ) -> u32 {
        queue.deliver(self.0.txn(steps(when), steps(then), steps(or_else)))
    }

    /// Watches a znode or a subtree.
    #[napi(catch_unwind)]
    pub fn watch(&self, queue: &ResultQueue, path: String, options: WatchOptions) -> u32 {
        queue.deliver(self.0.watch(path, options.into()))
    }

    /// Calls a method of a recipe.
    #[napi(catch_unwind)]
    pub fn call(
        &self,
        queue: &ResultQueue,
        instance: String,
        method: String,
        args: BufferSlice<'_>,
        timeout_ms: Option<i64>,
    ) -> u32 {
        let timeout_ms = timeout_ms.and_then(|ms| u64::try_from(ms).ok());
        queue.deliver(self.0.call(&instance, &method, args.to_vec(), timeout_ms))
    }

    /// Runs a read-only method of a recipe.
    #[napi(catch_unwind)]
    pub fn query(
        &self,
        queue: &ResultQueue,
        instance: String,
        method: String,
        args: BufferSlice<'_>,
        local: bool,
    ) -> u32 {
        queue.deliver(self.0.query(&instance, &method, args.to_vec(), local))
    }

    /// Makes a request by its name, with JSON for arguments and result.
    #[napi(catch_unwind)]
    pub fn request(&self, queue: &ResultQueue, name: String, args: String) -> u32 {
        queue.deliver(self.0.request(&name, &args))
    }

    /// Waits for a lease.
    #[napi(catch_unwind)]
    pub fn acquire(&self, queue: &ResultQueue, name: String, args: String) -> u32 {
        queue.deliver(self.0.acquire(&name, &args))
    }

    /// Makes a request that belongs to a lease.
    #[napi(catch_unwind)]
    pub fn lease_request(
        &self,
        queue: &ResultQueue,
        lease: &Lease,
        name: String,
        args: String,
    ) -> u32 {
        queue.deliver(self.0.lease_request(&lease.0, &name, &args))
    }

    /// Waits for items of a queue.
    #[napi(catch_unwind)]
    pub fn take_jobs(&self, queue: &ResultQueue, args: String) -> u32 {
        queue.deliver(self.0.take_jobs(&args))
    }

    /// Reads a routing table.
    #[napi(catch_unwind)]
    pub fn table(&self, queue: &ResultQueue, args: String) -> u32 {
        queue.deliver(self.0.table(&args))
    }

    /// Starts a loop by its name.
    #[napi(catch_unwind)]
    pub fn serve(&self, name: String, args: String) -> Either<Service, CallError> {
        match self.0.serve(&name, &args) {
            Ok(service) => Either::A(Service(service)),
            Err(failure) => Either::B(failure.into()),
        }
    }

    /// Returns the warning about a plain path in the connection string, once.
    #[napi(catch_unwind)]
    pub fn take_namespace_warning(&self) -> Option<String> {
        self.0.take_namespace_warning()
    }

    /// Follows a stream of JSON.
    #[napi(catch_unwind)]
    pub fn observe(&self, name: String, args: String) -> Either<JsonStream, CallError> {
        json_stream(self.0.observe(&name, &args))
    }

    /// Returns a client with the same session, whose requests belong to a distributed trace.
    #[napi(catch_unwind)]
    pub fn traced(&self, parent: String) -> Either<Client, CallError> {
        match self.0.traced(&parent) {
            Ok(client) => Either::A(Self(client)),
            Err(failure) => Either::B(failure.into()),
        }
    }

    /// Closes the session.
    #[napi(catch_unwind)]
    pub fn close(&self, queue: &ResultQueue) -> u32 {
        queue.deliver(self.0.close())
    }

    /// Returns the state of the session.
    #[napi(getter, catch_unwind)]
    pub fn state(&self) -> &'static str {
        self.0.state()
    }

    /// Returns the id of the session, or 0 without one.
    #[napi(getter, catch_unwind)]
    pub fn session(&self) -> BigInt {
        self.0.session().into()
    }

    /// Returns the session timeout that the cluster has granted, in ms.
    #[napi(getter, catch_unwind)]
    pub fn session_timeout_ms(&self) -> f64 {
        self.0.session_timeout_ms() as f64
    }

    /// Returns the newest zxid that this client has seen.
    #[napi(getter, catch_unwind)]
    pub fn last_zxid(&self) -> BigInt {
        self.0.last_zxid().into()
    }
}

/// Converts a stream, or the error if there is none.
pub(crate) fn json_stream(
    items: binding::Result<Batches<String>>,
) -> Either<JsonStream, CallError> {
    match items {
        Ok(items) => Either::A(JsonStream(items)),
        Err(failure) => Either::B(failure.into()),
    }
}

fn next_batch<T: Send + 'static>(batches: &Batches<T>, queue: &ResultQueue, max: u32) -> u32
where
    Vec<T>: IntoJs,
{
    queue.deliver(batches.next_batch(max as usize))
}

/// Changes of znodes.
#[napi]
pub struct Watch(pub(crate) Batches<binding::Change>);

#[napi]
impl Watch {
    /// Waits for changes. An empty list ends the stream.
    #[napi(catch_unwind)]
    pub fn next(&self, queue: &ResultQueue, max: u32) -> u32 {
        next_batch(&self.0, queue, max)
    }

    /// Ends the stream.
    #[napi(catch_unwind)]
    pub fn stop(&self) {
        self.0.stop();
    }
}

/// A stream whose items are JSON.
#[napi]
pub struct JsonStream(pub(crate) Batches<String>);

#[napi]
impl JsonStream {
    /// Waits for items. An empty list ends the stream.
    #[napi(catch_unwind)]
    pub fn next(&self, queue: &ResultQueue, max: u32) -> u32 {
        next_batch(&self.0, queue, max)
    }

    /// Ends the stream.
    #[napi(catch_unwind)]
    pub fn stop(&self) {
        self.0.stop();
    }
}
