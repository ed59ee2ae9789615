//! [`Admin`]: typed calls to administer the cluster: its members, sessions, backups, recipes and
//! access.
//!
//! Calls are unary and need no session. Any node accepts any of them, and passes on what only the
//! leader can do. Hosts are tried in random order until one answers. A host that is starting or
//! closing has done nothing, so the next one is tried. Otherwise a call that changes something is
//! never sent twice: once a host has received it, a failure is `Unknown`, and the status shows
//! whether it happened.
//!
//! Not here: what the answers mean; the messages document it (`cluster.proto`).

use std::{
    future::Future,
    sync::{Arc, Mutex},
    time::Duration,
};

use futures::{Stream, StreamExt};
use quorate_model::{Code, NodeId, PluginId, Retry, SessionId, Zxid};
use quorate_proto::{
    FRAME_MAX_BYTES,
    v1::{cluster_client::ClusterClient, recipes_client::RecipesClient},
};
use tonic::Status;

use quorate_proto::v1::{
    ActivateRequest, AddMemberRequest, CloseSessionRequest, InitRequest, InstallReply,
    InstallRequest, InstanceReply, InstanceRequest, JoinTokenRequest, ListRecipesRequest,
    ListSessionsRequest, MemberRequest, PluginRequest, ReplaceMemberRequest, SaveSnapshotRequest,
    StatusRequest,
};
pub use quorate_proto::v1::{
    InitReply, Instance, JoinTokenReply, ListRecipesReply, ListSessionsReply, Member, MemberReply,
    Method, Migration, Plugin, SessionInfo, SnapshotChunk, StatusReply,
};

mod access;
mod namespaces;
pub use access::{
    CreateTokenReply, Holder, Issuer, ListAccessReply, TestAccessReply, Token, WhoAmIReply,
    grant_text, identity_text,
};

use crate::{
    session::mismatch,
    transport::{Node, Tcp, describe, dial_within},
    types::{
        connect::Connect,
        error::{Error, Result},
        hosts::{self, Hosts, TOKEN, Target},
        sync::lock,
        tls::{self, Tls},
    },
};

/// How long a call may take by default: changes of membership wait for replication.
pub const ADMIN_TIMEOUT_DEFAULT: Duration = Duration::from_secs(60);

/// How long connecting to one host may take.
const DIAL_TIMEOUT: Duration = Duration::from_secs(2);

/// How often to check whether the standard recipes are installed.
const STANDARD_POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Status of an instance whose state is being migrated to another layout.
pub const MIGRATING: &str = "migrating";

/// How often to check the progress of a migration.
const MIGRATION_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// A handle to the cluster's administration.
#[derive(Clone)]
pub struct Admin {
    inner: Arc<Inner>,
    timeout: Duration,
    credentials: Vec<(String, String)>,
}

struct Inner {
    hosts: Vec<String>,
    connector: Arc<dyn Connect>,
    /// The host that answered last.
    current: Mutex<Option<(String, Node)>>,
}

impl std::fmt::Debug for Admin {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Admin").field("hosts", &self.inner.hosts).finish_non_exhaustive()
    }
}

impl Admin {
    /// Creates a handle from a connection string. It connects with the first call. Namespace and
    /// timeout in the string are ignored.
    ///
    /// Errors: `BadArguments` for a bad connection string, and for certificates that cannot be
    /// used.
    pub fn new(target: &str) -> Result<Self> {
        Self::with_connector(target, Arc::new(Tcp))
    }

    /// As [`Admin::new`], with certificates that override those of the connection string.
    ///
    /// Errors: as [`Admin::new`].
    pub fn with_tls(target: &str, certificates: Tls) -> Result<Self> {
        let Target { hosts, .. } = Target::parse(target)?;
        Ok(Self::with_hosts(target, hosts, tls::connector(Some(certificates), Arc::new(Tcp))?))
    }

    /// As [`Admin::new`], but connects through `connector` instead of TCP. If the connection string
    /// asks for TLS, it is used on top.
    pub fn with_connector(target: &str, connector: Arc<dyn Connect>) -> Result<Self> {
        let Target { hosts, tls, .. } = Target::parse(target)?;
        Ok(Self::with_hosts(target, hosts, tls::connector(tls, connector)?))
    }

    fn with_hosts(target: &str, hosts: Vec<String>, connector: Arc<dyn Connect>) -> Self {
        let inner = Inner { hosts, connector, current: Mutex::default() };
        let admin = Self {
            inner: Arc::new(inner),
            timeout: ADMIN_TIMEOUT_DEFAULT,
            credentials: Vec::new(),
        };
        let from_file = hosts::TokenFile::of(target).and_then(|file| file.read().ok());
        match from_file.as_deref().or(hosts::token_of(target)) {
            Some(token) => admin.credential(TOKEN, token),
            None => admin,
        }
    }

    /// Adds a credential, as [`Builder::credential`](crate::Builder::credential) takes it: `token`
    /// and its secret, or `digest` and `user:password`.
    pub fn credential(mut self, scheme: &str, secret: &str) -> Self {
        let secret = if scheme == TOKEN { secret.trim() } else { secret };
        self.credentials.push((scheme.into(), secret.into()));
        self
    }

    /// Sets another time limit for each call.
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.timeout = timeout;
        self
    }

    /// Returns the status of the cluster, as the node that answers sees it.
    pub async fn status(&self) -> Result<StatusReply> {
        self.call(|mut node| async move { node.status(StatusRequest {}).await }).await
    }

    /// Initialises the cluster with the peers that the answering node was started with; `single`:
    /// with that node alone.
    ///
    /// Errors: a node is initialised already, promised to another cluster, unreachable, or lists
    /// other peers.
    pub async fn init(&self, single: bool) -> Result<InitReply> {
        self.call(move |mut node| async move { node.init(InitRequest { single }).await }).await
    }

    /// Adds the node that listens for peers at `peer_address` as a learner. With `voter`, it
    /// becomes a voter when it has caught up.
    pub async fn add_member(&self, peer_address: &str, voter: bool) -> Result<MemberReply> {
        let peer_address = peer_address.to_owned();
        self.call(move |mut node| async move {
            node.add_member(AddMemberRequest { peer_address, voter }).await
        })
        .await
    }

    /// Makes a learner a voter.
    pub async fn promote_member(&self, id: NodeId) -> Result<MemberReply> {
        self.call(
            move |mut node| async move { node.promote_member(MemberRequest { id: id.0 }).await },
        )
        .await
    }

    /// Removes a member from the cluster.
    pub async fn remove_member(&self, id: NodeId) -> Result<MemberReply> {
        self.call(
            move |mut node| async move { node.remove_member(MemberRequest { id: id.0 }).await },
        )
        .await
    }

    /// Replaces member `old` by member `new`, in one change.
    pub async fn replace_member(&self, old: NodeId, new: NodeId) -> Result<MemberReply> {
        let request = ReplaceMemberRequest { old: old.0, new: new.0 };
        self.call(move |mut node| async move { node.replace_member(request).await }).await
    }

    /// Makes another voter the leader: `to`, or any.
    pub async fn transfer_leader(&self, to: Option<NodeId>) -> Result<MemberReply> {
        let request = MemberRequest { id: to.unwrap_or_default().0 };
        self.call(move |mut node| async move { node.transfer_leader(request).await }).await
    }

    /// Returns a one-time token with which a new node joins. It is a secret.
    pub async fn join_token(&self) -> Result<JoinTokenReply> {
        self.call(|mut node| async move { node.join_token(JoinTokenRequest {}).await }).await
    }

    /// Sessions after `after`, in order of their ids, `limit` at most (0: the server's page).
    pub async fn sessions(&self, after: SessionId, limit: u32) -> Result<ListSessionsReply> {
        let request = ListSessionsRequest { after: after.0, limit };
        self.call(move |mut node| async move { node.list_sessions(request).await }).await
    }

    /// Ends the session of any client now, and deletes its ephemeral znodes. Returns the zxid of
    /// the entry.
    pub async fn close_session(&self, session: SessionId) -> Result<Zxid> {
        let request = CloseSessionRequest { session: session.0 };
        let reply =
            self.call(move |mut node| async move { node.close_session(request).await }).await?;
        Ok(Zxid(reply.zxid))
    }

    /// A backup as a stream of chunks in order; [`SnapshotChunk`] says where each belongs. It is
    /// complete only if the stream ends without an error at its `total`.
    pub async fn save_snapshot(
        &self,
    ) -> Result<impl Stream<Item = Result<SnapshotChunk>> + Send + Unpin + use<>> {
        let chunks = self
            .call(|mut node| async move { node.save_snapshot(SaveSnapshotRequest {}).await })
            .await?;
        let host =
            lock(&self.inner.current).as_ref().map(|(host, _)| host.clone()).unwrap_or_default();
        Ok(chunks.map(move |chunk| chunk.map_err(|status| error_of(&host, &status))))
    }

    /// Installs a component: the node that answers checks it, then its bytes are written to the
    /// log. Repeating it is harmless.
    ///
    /// Errors: `PluginRefused` with the reason; `TooLarge`; `LimitExceeded` for one component too
    /// many.
    pub async fn install(&self, component: impl Into<bytes::Bytes>) -> Result<Plugin> {
        self.install_signed(component, bytes::Bytes::new()).await
    }

    /// As [`Admin::install`], with a signature: public key (32 bytes) and ed25519 signature (64
    /// bytes), as `quorate recipe sign` makes them; empty for none.
    ///
    /// Errors: also `PluginRefused` if the signature doesn't match this component, or the node
    /// doesn't trust its key.
    pub async fn install_signed(
        &self,
        component: impl Into<bytes::Bytes>,
        signature: impl Into<bytes::Bytes>,
    ) -> Result<Plugin> {
        let request = InstallRequest { component: component.into(), signature: signature.into() };
        let reply: InstallReply =
            self.recipes(move |mut node| async move { node.install(request).await }).await?;
        reply.plugin.ok_or_else(mismatch)
    }

    /// Removes a component.
    ///
    /// Errors: `UnknownPlugin`; `Conflict` while an instance uses it or may roll back to it.
    pub async fn uninstall(&self, plugin: PluginId) -> Result<Plugin> {
        let plugin = plugin.to_string();
        let reply: InstallReply = self
            .recipes(move |mut node| async move { node.uninstall(PluginRequest { plugin }).await })
            .await?;
        reply.plugin.ok_or_else(mismatch)
    }

    /// Creates an instance of a component, or upgrades the instance to it; `config` is for a new
    /// instance only. If the migration of its state takes more than one entry, the instance is
    /// `migrating` afterwards, and [`Admin::migrated`] waits for it.
    ///
    /// Errors: `UnknownPlugin`; `NotCompiled` while a live voter has not compiled it; `Conflict` if
    /// the component cannot continue from the instance's state; the error of the recipe's `init`.
    pub async fn activate(
        &self,
        instance: &str,
        plugin: PluginId,
        config: impl Into<bytes::Bytes>,
    ) -> Result<Instance> {
        let request = ActivateRequest {
            instance: instance.into(),
            plugin: plugin.to_string(),
            like: String::new(),
            config: config.into(),
        };
        self.instance(move |mut node| async move { node.activate(request).await }).await
    }

    /// Creates an instance of the component that the instance `like` has.
    ///
    /// Errors: as [`Admin::activate`]; `UnknownInstance`, `InstanceExists`.
    pub async fn create_instance(
        &self,
        instance: &str,
        like: &str,
        config: impl Into<bytes::Bytes>,
    ) -> Result<Instance> {
        let request = ActivateRequest {
            instance: instance.into(),
            plugin: String::new(),
            like: like.into(),
            config: config.into(),
        };
        self.instance(move |mut node| async move { node.activate(request).await }).await
    }

    /// Waits until no migration of an instance is under way, and returns the instance. Calls
    /// `report` with the progress. The migration also continues if this future is dropped.
    ///
    /// Errors: why the last migration failed, which leaves the instance unchanged;
    /// `UnknownInstance`; `OperationTimeout`, or the last error, when the time limit for a call is
    /// over.
    pub async fn migrated(
        &self,
        instance: &str,
        mut report: impl FnMut(&Migration),
    ) -> Result<Instance> {
        let since = tokio::time::Instant::now();
        loop {
            let last_error = match self.list_recipes(Some(instance)).await {
                Ok(listed) => {
                    let found = listed.instances.into_iter().next().ok_or_else(mismatch)?;
                    match &found.migration {
                        Some(migration) if migration.failure != 0 => {
                            let code =
                                Code::from_number(migration.failure).unwrap_or(Code::RecipeFailed);
                            return Err(Error::never(code, instance, migration.detail.clone()));
                        }
                        Some(migration) if found.status == MIGRATING => report(migration),
                        _ => return Ok(found),
                    }
                    Error::not_done(
                        Code::OperationTimeout,
                        instance,
                        "it is still migrating; the migration continues",
                    )
                }
                Err(error) if error.retry() == Retry::Never => return Err(error),
                Err(error) => error,
            };

            if since.elapsed() >= self.timeout {
                return Err(last_error);
            }
            tokio::time::sleep(MIGRATION_POLL_INTERVAL).await;
        }
    }

    /// Returns an instance to its previous component. An instance that is migrating keeps its
    /// current one.
    ///
    /// Errors: `UnknownInstance`; `Conflict` if there is no previous component, or it cannot
    /// continue from the instance's state.
    pub async fn rollback(&self, instance: &str) -> Result<Instance> {
        let request = InstanceRequest { instance: instance.into() };
        self.instance(move |mut node| async move { node.rollback(request).await }).await
    }

    /// Suspends an instance: it refuses calls until [`Admin::resume`]. Locks and other grants stay
    /// held.
    pub async fn suspend(&self, instance: &str) -> Result<Instance> {
        let request = InstanceRequest { instance: instance.into() };
        self.instance(move |mut node| async move { node.suspend(request).await }).await
    }

    /// Resumes a suspended instance; hooks that failed are tried again.
    pub async fn resume(&self, instance: &str) -> Result<Instance> {
        let request = InstanceRequest { instance: instance.into() };
        self.instance(move |mut node| async move { node.resume(request).await }).await
    }

    /// Removes the component from an instance: calls are refused with `Inactive`, the subtree
    /// stays.
    pub async fn deactivate(&self, instance: &str) -> Result<Instance> {
        let request = InstanceRequest { instance: instance.into() };
        self.instance(move |mut node| async move { node.deactivate(request).await }).await
    }

    /// Removes an instance with its subtree, parked calls and timers.
    pub async fn remove_instance(&self, instance: &str) -> Result<Instance> {
        let request = InstanceRequest { instance: instance.into() };
        self.instance(move |mut node| async move { node.remove(request).await }).await
    }

    /// Returns all components and instances, or one instance.
    pub async fn list_recipes(&self, instance: Option<&str>) -> Result<ListRecipesReply> {
        let request = ListRecipesRequest { instance: instance.unwrap_or_default().into() };
        self.recipes(move |mut node| async move { node.list(request).await }).await
    }

    /// Waits until the standard recipes are installed, which is soon after the cluster was
    /// initialised. Returns at once if they are, or if none are wanted.
    ///
    /// Errors: `OperationTimeout`, or the last error, when the time limit for a call is over.
    pub async fn standard_recipes(&self) -> Result<()> {
        let since = tokio::time::Instant::now();
        let mut last_error =
            Error::not_done(Code::OperationTimeout, "", "the standard recipes are not there yet");
        loop {
            match self.list_recipes(None).await {
                Ok(listed) if !listed.standard_pending => return Ok(()),
                Ok(_) => {}
                Err(error) if error.retry() == Retry::Never => return Err(error),
                Err(error) => last_error = error,
            }
            if since.elapsed() >= self.timeout {
                return Err(last_error);
            }
            tokio::time::sleep(STANDARD_POLL_INTERVAL).await;
        }
    }

    async fn instance<F>(
        &self,
        make_call: impl FnOnce(RecipesClient<Node>) -> F + Clone,
    ) -> Result<Instance>
    where
        F: Future<Output = Result<tonic::Response<InstanceReply>, Status>>,
    {
        self.recipes(make_call).await?.instance.ok_or_else(mismatch)
    }

    async fn recipes<R, F>(
        &self,
        make_call: impl FnOnce(RecipesClient<Node>) -> F + Clone,
    ) -> Result<R>
    where
        F: Future<Output = Result<tonic::Response<R>, Status>>,
    {
        self.request(|node| {
            let limit = |client: RecipesClient<Node>| {
                client
                    .max_decoding_message_size(FRAME_MAX_BYTES)
                    .max_encoding_message_size(FRAME_MAX_BYTES)
            };
            make_call(limit(RecipesClient::new(node)))
        })
        .await
    }

    async fn call<R, F>(
        &self,
        make_call: impl FnOnce(ClusterClient<Node>) -> F + Clone,
    ) -> Result<R>
    where
        F: Future<Output = Result<tonic::Response<R>, Status>>,
    {
        self.request(|node| {
            make_call(ClusterClient::new(node).max_decoding_message_size(FRAME_MAX_BYTES))
        })
        .await
    }

    async fn request<R, F>(&self, make_call: impl FnOnce(Node) -> F + Clone) -> Result<R>
    where
        F: Future<Output = Result<tonic::Response<R>, Status>>,
    {
        let mut tried = Vec::new();
        let mut refusal = None;
        loop {
            let (host, node) = match self.node(&tried).await {
                Ok(found) => found,
                // The refusal of the last host says more than that no other host answers.
                Err(error) => return Err(refusal.unwrap_or(error)),
            };

            let node = self
                .credentials
                .iter()
                .fold(node, |node, (scheme, secret)| node.credential(scheme, secret));
            if node.withholds_token() {
                return Err(hosts::unsafe_token(&host));
            }

            let error = match tokio::time::timeout(self.timeout, make_call.clone()(node)).await {
                Ok(Ok(response)) => return Ok(response.into_inner()),
                Ok(Err(status)) => error_of(&host, &status),
                Err(_) => {
                    let detail = format!("no answer within {} s", self.timeout.as_secs());
                    Error::unknown(Code::OperationTimeout, host.clone(), detail)
                }
            };

            // The connection may be broken, so the next call looks for a working host.
            lock(&self.inner.current).take();
            if !matches!(error.code(), Code::Behind | Code::Closing) {
                return Err(error);
            }
            tried.push(host);
            refusal = Some(error);
        }
    }

    /// Returns the host that answered last, or the first that accepts a connection, but none of
    /// `tried`.
    async fn node(&self, tried: &[String]) -> Result<(String, Node)> {
        if let Some(known) =
            lock(&self.inner.current).clone().filter(|(host, _)| !tried.contains(host))
        {
            return Ok(known);
        }

        let mut seed = [0; 8];
        getrandom::fill(&mut seed)
            .map_err(|error| Error::not_done(Code::ConnectionLoss, "", error.to_string()))?;
        let mut hosts = Hosts::new(self.inner.hosts.clone(), u64::from_le_bytes(seed));

        let mut failures = Vec::new();
        for _ in 0..self.inner.hosts.len() {
            let host = hosts.current().to_owned();
            if tried.contains(&host) {
                hosts.failed();
                continue;
            }
            match dial_within(self.inner.connector.clone(), host.clone(), None, DIAL_TIMEOUT).await
            {
                Ok(node) => {
                    *lock(&self.inner.current) = Some((host.clone(), node.clone()));
                    return Ok((host, node));
                }
                Err(why) => failures.push(format!("{host}: {why}")),
            }
            hosts.failed();
        }
        Err(Error::not_done(Code::ConnectionLoss, self.inner.hosts.join(","), failures.join("; ")))
    }
}

/// Converts a gRPC status. A node puts Quorate's own code in front of the message, as
/// `Name (number): detail`. Without it, the nearest code is used.
fn error_of(host: &str, status: &Status) -> Error {
    let own = status.message().split_once("): ").and_then(|(head, detail)| {
        let (name, number) = head.split_once(" (")?;
        let code = Code::from_number(number.parse().ok()?).filter(|code| code.name() == name)?;
        Some((code, detail.to_owned()))
    });
    let (code, detail) = own.unwrap_or_else(|| {
        let code = match status.code() {
            tonic::Code::InvalidArgument | tonic::Code::OutOfRange => Code::BadArguments,
            tonic::Code::Unimplemented => Code::Unimplemented,
            tonic::Code::PermissionDenied | tonic::Code::Unauthenticated => Code::AuthFailed,
            tonic::Code::ResourceExhausted => Code::LimitExceeded,
            tonic::Code::DeadlineExceeded => Code::OperationTimeout,
            _ => Code::ConnectionLoss,
        };
        (code, describe(status))
    });
    Error::refused(code.into(), host.to_owned(), detail)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_status_becomes_an_error_that_names_the_host() {
        let status = Status::failed_precondition(
            "WrongCluster (-1012): node 3 is promised to another cluster",
        );
        let error = error_of("h:1", &status);
        assert_eq!((error.code(), error.about()), (Code::WrongCluster, "h:1"));
        assert_eq!(error.detail(), "node 3 is promised to another cluster");
        let error = error_of("h:1", &Status::unavailable("gone"));
        assert_eq!((error.code(), error.retry()), (Code::ConnectionLoss, Retry::Unknown));
        assert_eq!(error_of("h:1", &Status::unimplemented("")).code(), Code::Unimplemented);
    }

    #[tokio::test]
    async fn a_failure_to_connect_names_every_host() {
        let closed = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let address = closed.local_addr().expect("bound").to_string();
        drop(closed);
        let error =
            Admin::new(&address).expect("well formed").status().await.expect_err("no node listens");
        assert_eq!(
            (error.code(), error.retry(), error.about()),
            (Code::ConnectionLoss, Retry::Safe, address.as_str())
        );
        assert!(error.to_string().contains("refused"), "{error}");
    }
}
