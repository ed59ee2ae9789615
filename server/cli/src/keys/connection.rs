//! [`Connection`]: a small client of etcd's API, for a node of Quorate or for etcd itself.
//!
//! Not here: choosing a server of etcd (`etcd.rs`), and retries. A write whose answer is lost may
//! have happened, so only the user can repeat it.

use std::{
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use futures::Stream;
use http::uri::PathAndQuery;
use prost::Message;
use quorate_client::{
    hosts::{self, Target},
    tls,
    transport::{Connect, Node, Tcp},
};
use quorate_etcd_proto::etcdserverpb::{
    AuthenticateRequest, AuthenticateResponse, LeaseLeasesRequest, LeaseLeasesResponse,
    LeaseTimeToLiveRequest, LeaseTimeToLiveResponse, RangeRequest, RangeResponse, ResponseHeader,
};
use quorate_keys::{Error, LeaseId, Revision};
use tonic::{Code, Request, Status, Streaming, client::Grpc, metadata::AsciiMetadataValue};
use tonic_prost::ProstCodec;

use crate::{
    Globals, admin, connect, context,
    exit::{Exit, Failure, Outcome},
};

/// The name of the failure for a revision that has been compacted.
pub const COMPACTED: &str = "Compacted";

/// The name of the failure for a user or a role that exists already.
pub const EXISTS: &str = "Exists";

/// Number of leases that are asked for at the same time.
const LEASES_AT_ONCE: usize = 64;

/// How often the token is renewed for one call. A new token can expire before it is used.
const TOKEN_RENEWALS: usize = 3;

/// One of etcd's users. Its token expires, by default after five minutes.
struct Login {
    user: AuthenticateRequest,
    /// `None` while the server's authentication is off.
    token: Mutex<Option<AsciiMetadataValue>>,
}

impl Login {
    fn token(&self) -> MutexGuard<'_, Option<AsciiMetadataValue>> {
        self.token.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A connection to one server. Clones share it.
#[derive(Clone)]
pub struct Connection {
    grpc: Grpc<Node>,
    login: Option<Arc<Login>>,
    /// The address, if the server is a genuine etcd. Errors name it.
    etcd: Option<String>,
    timeout: Duration,
}

impl Connection {
    /// Connects to the cluster. `first` is the position of the endpoint that is tried first.
    ///
    /// Errors: Unreachable; Usage for invalid endpoints or credentials.
    pub async fn to_cluster(globals: &Globals, first: usize) -> Outcome<Self> {
        let Target { mut hosts, tls, .. } = context::target(globals)?;
        let count = hosts.len().max(1);
        hosts.rotate_left(first % count);

        let connector = tls::connector(tls, Arc::new(Tcp))?;
        let (host, node) =
            dial_any(&connector, &hosts, globals.timeout()).await.map_err(|tried| {
                let hint = connect::dev_hint(&hosts.join(","), &tried);
                Failure::new(Exit::Unreachable, format!("no node can be reached: {tried}{hint}"))
            })?;

        let credentials = connect::credentials(globals)?;
        let node = credentials.iter().fold(node, |node, (scheme, it)| node.credential(scheme, it));
        if node.withholds_token() {
            return Err(Failure::usage(format!("{host}: {}", hosts::UNSAFE_TOKEN)));
        }
        Ok(Self::over(node, None, globals.timeout()))
    }

    /// Uses an open connection. `etcd` is its address, if the server is a genuine etcd.
    pub(super) fn over(node: Node, etcd: Option<String>, timeout: Duration) -> Self {
        let grpc = Grpc::new(node).max_decoding_message_size(usize::MAX);
        Self { grpc, login: None, etcd, timeout }
    }

    /// Makes all further calls as one of etcd's users.
    pub(super) async fn log_in(&mut self, user: AuthenticateRequest) -> Outcome {
        let login = Login { user, token: Mutex::default() };
        self.renew_token(&login).await?;
        self.login = Some(Arc::new(login));
        Ok(())
    }

    async fn renew_token(&self, login: &Login) -> Outcome {
        let request = Request::new(login.user.clone());
        let answer = self.call_once("/etcdserverpb.Auth/Authenticate", request).await;
        *login.token() = match answer {
            Ok(AuthenticateResponse { token, .. }) => {
                Some(token.parse().map_err(|_| Failure::failed("etcd's token is invalid"))?)
            }
            // etcd's own clients go on without a token, too.
            Err(status) if is_error(&status, Error::AuthNotEnabled) => None,
            Err(status) => return Err(self.failure(status)),
        };
        Ok(())
    }

    /// The time limit for one answer.
    pub(super) fn timeout(&self) -> Duration {
        self.timeout
    }

    fn request<T>(&self, message: T) -> Request<T> {
        let mut request = Request::new(message);
        if let Some(token) = self.login.as_ref().and_then(|login| login.token().clone()) {
            request.metadata_mut().insert("token", token);
        }
        request
    }

    async fn ready(&self) -> Result<Grpc<Node>, Status> {
        let mut grpc = self.grpc.clone();
        grpc.ready().await.map_err(Status::from_error)?;
        Ok(grpc)
    }

    /// Calls a method that has one answer.
    ///
    /// Errors: the server's refusal; Unreachable.
    pub async fn call<Q, A>(&self, method: &'static str, message: Q) -> Outcome<A>
    where
        Q: Message + Clone + 'static,
        A: Message + Default + 'static,
    {
        let mut renewals = 0;
        loop {
            let answer = self.call_once(method, self.request(message.clone())).await;
            match (answer, &self.login) {
                // A call with an expired token has had no effect, so it can be repeated.
                (Err(status), Some(login))
                    if is_error(&status, Error::InvalidToken) && renewals < TOKEN_RENEWALS =>
                {
                    renewals += 1;
                    self.renew_token(login).await?;
                }
                (answer, _) => return answer.map_err(|status| self.failure(status)),
            }
        }
    }

    async fn call_once<Q, A>(&self, method: &'static str, request: Request<Q>) -> Result<A, Status>
    where
        Q: Message + 'static,
        A: Message + Default + 'static,
    {
        let path = PathAndQuery::from_static(method);
        let mut grpc = self.ready().await?;
        let answer = grpc.unary(request, path, ProstCodec::default());

        // The connection's own time limit ends with the headers of the answer.
        let answer = tokio::time::timeout(self.timeout, answer).await;
        Ok(answer.unwrap_or_else(|_| Err(Status::cancelled("Timeout expired")))?.into_inner())
    }

    /// Opens a stream in both directions. It ends if the server loses its leader.
    pub(super) async fn stream<Q, A>(
        &self,
        method: &'static str,
        messages: impl Stream<Item = Q> + Send + 'static,
    ) -> Outcome<Streaming<A>>
    where
        Q: Message + 'static,
        A: Message + Default + 'static,
    {
        let mut request = self.request(messages);
        request.metadata_mut().insert("hasleader", AsciiMetadataValue::from_static("true"));

        let path = PathAndQuery::from_static(method);
        let mut grpc = self.ready().await.map_err(|status| self.failure(status))?;
        let answer = grpc.streaming(request, path, ProstCodec::default()).await;
        Ok(answer.map_err(|status| self.failure(status))?.into_inner())
    }

    /// Calls Range.
    pub async fn range(&self, request: RangeRequest) -> Outcome<RangeResponse> {
        self.call("/etcdserverpb.KV/Range", request).await
    }

    /// Returns the current revision, and the number of all keys.
    pub async fn revision_and_count(&self) -> Outcome<(Revision, i64)> {
        let all = super::range_request(&quorate_keys::KeyRange::all());
        let answer = self.range(RangeRequest { count_only: true, ..all }).await?;
        Ok((revision_of(answer.header), answer.count))
    }

    /// Returns all leases that haven't ended, each with its keys if `keys` is set.
    pub async fn leases(&self, keys: bool) -> Outcome<Vec<LeaseTimeToLiveResponse>> {
        use futures::{StreamExt, TryStreamExt};

        let listed: LeaseLeasesResponse =
            self.call("/etcdserverpb.Lease/LeaseLeases", LeaseLeasesRequest {}).await?;
        let describe = |id: LeaseId| {
            self.call("/etcdserverpb.Lease/LeaseTimeToLive", LeaseTimeToLiveRequest { id, keys })
        };

        let calls = futures::stream::iter(listed.leases).map(|lease| describe(lease.id));
        let mut leases: Vec<LeaseTimeToLiveResponse> =
            calls.buffered(LEASES_AT_ONCE).try_collect().await?;
        leases.retain(|lease| lease.granted_ttl > 0);
        Ok(leases)
    }

    /// Converts an error of the server. etcd's texts are short, so the next step is added.
    pub(super) fn failure(&self, status: Status) -> Failure {
        let is = |error: Error| is_error(&status, error);
        let is_too_large =
            is(Error::RequestTooLarge) || status.message().contains("message larger than max");
        let is_denied = is(Error::UserEmpty) || is(Error::PermissionDenied);
        let (exit, name) = match status.code() {
            _ if is_denied || is(Error::AuthFailed) => (Some(Exit::Denied), None),
            _ if is(Error::Compacted) => (Some(Exit::NotFound), Some(COMPACTED)),
            _ if is(Error::UserExists) || is(Error::RoleExists) => (None, Some(EXISTS)),
            _ if is(Error::KeyNotFound) => (Some(Exit::NotFound), None),
            _ if is_too_large => (Some(Exit::Usage), None),
            Code::OutOfRange => (Some(Exit::Usage), None),
            Code::FailedPrecondition => (Some(Exit::Conflict), None),
            _ => (None, None),
        };

        let hint = match &self.etcd {
            Some(_) if is_denied => "; name a user with the role root by --etcd-user",
            Some(_) if is_too_large => "; raise etcd's --max-request-bytes",
            Some(_) => "",
            None if is_denied => "; `quorate access grant` gives read-keys and write-keys",
            None if is(Error::NotCapable) => "; all members must be upgraded and running",
            None if is(Error::NoSpace) => "; delete keys and compact, or raise etcd.quota_bytes",
            None if is(Error::KeyNotFound) => "; --keep-lease needs a key that exists",
            None if is(Error::Compacted) => "; only later revisions can be read",
            None if is_too_large => "; the limit is the setting etcd.request_bytes",
            None if is(Error::TimedOut) => "; a write may still happen",
            None if status.code() == Code::Unimplemented => "; this node's version has no keys",
            None => "",
        };

        let failure = admin::refused(status);
        let server = self.etcd.as_ref().map(|host| format!("etcd at {host}: ")).unwrap_or_default();
        let text = failure.text.trim_start_matches("etcdserver: ").trim_start_matches("quorate: ");
        let mut failure =
            Failure::new(exit.unwrap_or(failure.exit), format!("{server}{text}{hint}"));
        failure.name = name.unwrap_or(failure.name);
        failure
    }
}

/// Whether the server has answered with this error. etcd's errors are known by their texts.
fn is_error(status: &Status, error: Error) -> bool {
    status.message() == error.to_string()
}

/// Returns the revision in the header of an answer.
pub fn revision_of(header: Option<ResponseHeader>) -> Revision {
    header.map_or(0, |header| header.revision)
}

/// Connects to the first host that answers. The error says why each one has failed.
async fn dial_any(
    connector: &Arc<dyn Connect>,
    hosts: &[String],
    timeout: Duration,
) -> Result<(String, Node), String> {
    let mut tried = Vec::new();
    for host in hosts {
        match admin::node(connector, host, timeout).await {
            Ok(node) => return Ok((host.clone(), node)),
            Err(failure) => tried.push(failure.text),
        }
    }
    Err(tried.join("; "))
}
