//! [`NativeClient`]: each method calls the same method of the binding's client.

use std::sync::Arc;

use quorate_binding::{self as binding, ChildrenOptions, CreateOptions, Stat, Step, WatchOptions};

use crate::{
    Cancellation, cancellable,
    error::Result,
    lease::{NativeJob, NativeLease},
    service::NativeService,
    stream::{NativeChanges, NativeItems},
    table::NativeTable,
    uncancellable,
    values::{AclAndStat, ChildrenPage, ConnectOptions, Node, Reply, TxnResult},
};

/// A connection with its session.
#[derive(uniffi::Object)]
pub struct NativeClient(pub(crate) binding::Client);

#[uniffi::export]
impl NativeClient {
    /// Connects, and waits for the session.
    #[uniffi::constructor]
    pub async fn connect(
        target: Option<String>,
        options: ConnectOptions,
        cancellation: Arc<Cancellation>,
    ) -> Result<Arc<Self>> {
        let connect = binding::Client::connect(target, options.into());
        Ok(Arc::new(Self(cancellable(&cancellation, connect).await?)))
    }

    /// Connects in the background.
    #[uniffi::constructor]
    pub fn connect_lazy(target: Option<String>, options: ConnectOptions) -> Result<Arc<Self>> {
        Ok(Arc::new(Self(binding::Client::connect_lazy(target, options.into())?)))
    }

    /// Reads a znode.
    pub async fn get(
        &self,
        path: String,
        local: bool,
        cancellation: Arc<Cancellation>,
    ) -> Result<Node> {
        Ok(cancellable(&cancellation, self.0.get(path, local)).await?.into())
    }

    /// Returns the stat, if there is such a znode.
    pub async fn exists(
        &self,
        path: String,
        local: bool,
        cancellation: Arc<Cancellation>,
    ) -> Result<Option<Stat>> {
        cancellable(&cancellation, self.0.exists(path, local)).await
    }

    /// Creates a znode.
    pub async fn create(
        &self,
        path: String,
        data: Vec<u8>,
        options: CreateOptions,
        cancellation: Arc<Cancellation>,
    ) -> Result<Node> {
        Ok(cancellable(&cancellation, self.0.create(path, data, options)).await?.into())
    }

    /// Replaces a znode's data.
    pub async fn set(
        &self,
        path: String,
        data: Vec<u8>,
        version: Option<i32>,
        cancellation: Arc<Cancellation>,
    ) -> Result<Stat> {
        cancellable(&cancellation, self.0.set(path, data, version)).await
    }

    /// Deletes a znode.
    pub async fn delete(
        &self,
        path: String,
        version: Option<i32>,
        cancellation: Arc<Cancellation>,
    ) -> Result<()> {
        cancellable(&cancellation, self.0.delete(path, version)).await
    }

    /// Returns a page of children.
    pub async fn children(
        &self,
        path: String,
        options: ChildrenOptions,
        cancellation: Arc<Cancellation>,
    ) -> Result<ChildrenPage> {
        let (children, more) = cancellable(&cancellation, self.0.children(path, options)).await?;
        Ok(ChildrenPage { children: children.into_iter().map(Into::into).collect(), more })
    }

    /// Reads an ACL.
    pub async fn get_acl(
        &self,
        path: String,
        cancellation: Arc<Cancellation>,
    ) -> Result<AclAndStat> {
        let (acl, stat) = cancellable(&cancellation, self.0.get_acl(path)).await?;
        Ok(AclAndStat { acl, stat })
    }

    /// Replaces an ACL.
    pub async fn set_acl(
        &self,
        path: String,
        acl: Vec<String>,
        version: Option<i32>,
        cancellation: Arc<Cancellation>,
    ) -> Result<Stat> {
        cancellable(&cancellation, self.0.set_acl(path, acl, version)).await
    }

    /// Runs a transaction.
    pub async fn txn(
        &self,
        when: Vec<Step>,
        then: Vec<Step>,
        or_else: Vec<Step>,
        cancellation: Arc<Cancellation>,
    ) -> Result<TxnResult> {
        let (succeeded, steps) =
            cancellable(&cancellation, self.0.txn(when, then, or_else)).await?;
        Ok(TxnResult { succeeded, steps: steps.into_iter().map(Into::into).collect() })
    }

    /// Watches a znode or a subtree.
    pub async fn watch(
        &self,
        path: String,
        options: WatchOptions,
        cancellation: Arc<Cancellation>,
    ) -> Result<Arc<NativeChanges>> {
        Ok(Arc::new(NativeChanges(cancellable(&cancellation, self.0.watch(path, options)).await?)))
    }

    /// Calls a method of a recipe.
    pub async fn call(
        &self,
        instance: String,
        method: String,
        args: Vec<u8>,
        timeout_ms: Option<u64>,
        cancellation: Arc<Cancellation>,
    ) -> Result<Reply> {
        let call = self.0.call(&instance, &method, args, timeout_ms);
        let (data, zxid) = cancellable(&cancellation, call).await?;
        Ok(Reply { data, zxid })
    }

    /// Runs a read-only method of a recipe.
    pub async fn query(
        &self,
        instance: String,
        method: String,
        args: Vec<u8>,
        local: bool,
        cancellation: Arc<Cancellation>,
    ) -> Result<Reply> {
        let query = self.0.query(&instance, &method, args, local);
        let (data, zxid) = cancellable(&cancellation, query).await?;
        Ok(Reply { data, zxid })
    }

    /// Makes a request by its name, with JSON for arguments and result.
    pub async fn request(
        &self,
        name: String,
        args: String,
        cancellation: Arc<Cancellation>,
    ) -> Result<String> {
        cancellable(&cancellation, self.0.request(&name, &args)).await
    }

    /// Waits for a lease.
    pub async fn acquire(
        &self,
        name: String,
        args: String,
        cancellation: Arc<Cancellation>,
    ) -> Result<Option<Arc<NativeLease>>> {
        let lease = cancellable(&cancellation, self.0.acquire(&name, &args)).await?;
        Ok(lease.map(|lease| Arc::new(NativeLease(lease))))
    }

    /// Makes a request that belongs to a lease.
    pub async fn lease_request(
        &self,
        lease: Arc<NativeLease>,
        name: String,
        args: String,
        cancellation: Arc<Cancellation>,
    ) -> Result<String> {
        cancellable(&cancellation, self.0.lease_request(&lease.0, &name, &args)).await
    }

    /// Waits for items of a queue.
    pub async fn take_jobs(
        &self,
        args: String,
        cancellation: Arc<Cancellation>,
    ) -> Result<Vec<Arc<NativeJob>>> {
        let jobs = cancellable(&cancellation, self.0.take_jobs(&args)).await?;
        Ok(jobs.into_iter().map(|job| Arc::new(NativeJob(job))).collect())
    }

    /// Reads a routing table, and keeps it up to date.
    pub async fn table(
        &self,
        args: String,
        cancellation: Arc<Cancellation>,
    ) -> Result<Arc<NativeTable>> {
        Ok(Arc::new(NativeTable(cancellable(&cancellation, self.0.table(&args)).await?)))
    }

    /// Starts a loop by its name.
    pub fn serve(&self, name: String, args: String) -> Result<Arc<NativeService>> {
        Ok(Arc::new(NativeService(self.0.serve(&name, &args)?)))
    }

    /// Returns the warning about a plain path in the connection string, once.
    pub fn take_namespace_warning(&self) -> Option<String> {
        self.0.take_namespace_warning()
    }

    /// Follows a stream by its name.
    pub fn observe(&self, name: String, args: String) -> Result<Arc<NativeItems>> {
        Ok(Arc::new(NativeItems(self.0.observe(&name, &args)?)))
    }

    /// Returns a client with the same session, whose requests belong to a distributed trace.
    pub fn traced(&self, parent: String) -> Result<Arc<Self>> {
        Ok(Arc::new(Self(self.0.traced(&parent)?)))
    }

    /// Closes the session.
    pub async fn close(&self) -> Result<()> {
        uncancellable(self.0.close()).await
    }

    /// Returns the state of the session.
    pub fn state(&self) -> String {
        self.0.state().into()
    }

    /// Returns the id of the session, or 0 without one.
    pub fn session(&self) -> u64 {
        self.0.session()
    }

    /// Returns the session timeout that the cluster has granted, in ms.
    pub fn session_timeout_ms(&self) -> u64 {
        self.0.session_timeout_ms()
    }

    /// Returns the newest zxid that this client has seen.
    pub fn last_zxid(&self) -> u64 {
        self.0.last_zxid()
    }
}
