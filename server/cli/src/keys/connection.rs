//! [`Connection`]: a small client of etcd's API, for a node of Quorate or for etcd itself.
//!
//! Not here: retries. A write whose answer is lost may have happened, so only the user can repeat
//! it.

use std::{path::PathBuf, sync::Arc, time::Duration};

use clap::Args;
use futures::Stream;
use http::uri::PathAndQuery;
use prost::Message;
use quorate_client::{
    hosts::{self, Target},
    tls::{self, Tls},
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

/// How to connect to a genuine etcd.
#[derive(Clone, Debug, Default, Args)]
pub struct EtcdAccess {
    /// TLS: the CA (PEM file) that signed etcd's certificates.
    #[arg(long, value_name = "FILE")]
    etcd_ca: Option<PathBuf>,
    /// TLS: a client certificate (PEM file) for etcd.
    #[arg(long, value_name = "FILE", requires_all = ["etcd_ca", "etcd_key"])]
    etcd_cert: Option<PathBuf>,
    /// TLS: the private key of that certificate (PEM file).
    #[arg(long, value_name = "FILE", requires = "etcd_cert")]
    etcd_key: Option<PathBuf>,
    /// A user of etcd, with its password.
    #[arg(long, value_name = "NAME:PASSWORD", env = "ETCDCTL_USER", hide_env_values = true)]
    etcd_user: Option<String>,
}

impl EtcdAccess {
    fn tls(&self) -> Option<Tls> {
        let tls = Tls::new().ca_file(self.etcd_ca.as_ref()?);
        Some(match (&self.etcd_cert, &self.etcd_key) {
            (Some(cert), Some(key)) => tls.cert_file(cert).key_file(key),
            _ => tls,
        })
    }
}

/// A connection to one server. Clones share it.
#[derive(Clone)]
pub struct Connection {
    grpc: Grpc<Node>,
    /// The token of one of etcd's users.
    token: Option<AsciiMetadataValue>,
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

    /// Connects to the first of etcd's servers that answers. They are separated by commas.
    ///
    /// Errors: Unreachable, Denied; Usage for invalid addresses or files.
    pub async fn to_etcd(globals: &Globals, servers: &str, access: &EtcdAccess) -> Outcome<Self> {
        let tls = access.tls();
        if tls.is_none() && servers.contains("https://") {
            return Err(Failure::usage("https needs --etcd-ca, the CA of etcd's certificates"));
        }

        let connector = tls::connector(tls, Arc::new(Tcp))?;
        let hosts = servers.split(',').map(etcd_address).collect::<Outcome<Vec<_>>>()?;
        let (host, node) =
            dial_any(&connector, &hosts, globals.timeout()).await.map_err(|tried| {
                Failure::new(Exit::Unreachable, format!("etcd can't be reached: {tried}"))
            })?;

        let mut connection = Self::over(node, Some(host), globals.timeout());
        if let Some(user) = &access.etcd_user {
            connection.token = Some(connection.authenticate(user).await?);
        }
        Ok(connection)
    }

    fn over(node: Node, etcd: Option<String>, timeout: Duration) -> Self {
        let grpc = Grpc::new(node).max_decoding_message_size(usize::MAX);
        Self { grpc, token: None, etcd, timeout }
    }

    async fn authenticate(&self, user: &str) -> Outcome<AsciiMetadataValue> {
        let form = || Failure::usage("--etcd-user has the form NAME:PASSWORD");
        let (name, password) = user.split_once(':').ok_or_else(form)?;

        let request = AuthenticateRequest { name: name.into(), password: password.into() };
        let answer: AuthenticateResponse =
            self.call("/etcdserverpb.Auth/Authenticate", request).await?;
        answer.token.parse().map_err(|_| Failure::failed("etcd has returned an invalid token"))
    }

    /// The time limit for one answer.
    pub(super) fn timeout(&self) -> Duration {
        self.timeout
    }

    fn request<T>(&self, message: T) -> Request<T> {
        let mut request = Request::new(message);
        if let Some(token) = &self.token {
            request.metadata_mut().insert("token", token.clone());
        }
        request
    }

    async fn ready(&self) -> Outcome<Grpc<Node>> {
        let mut grpc = self.grpc.clone();
        grpc.ready().await.map_err(|error| self.failure(Status::from_error(error)))?;
        Ok(grpc)
    }

    /// Calls a method that has one answer.
    ///
    /// Errors: the server's refusal; Unreachable.
    pub async fn call<Q, A>(&self, method: &'static str, message: Q) -> Outcome<A>
    where
        Q: Message + 'static,
        A: Message + Default + 'static,
    {
        let path = PathAndQuery::from_static(method);
        let mut grpc = self.ready().await?;
        let answer = grpc.unary(self.request(message), path, ProstCodec::default());

        // The connection's own time limit ends with the headers of the answer.
        let answer = tokio::time::timeout(self.timeout, answer).await;
        let answer = answer.unwrap_or_else(|_| Err(Status::cancelled("Timeout expired")));
        Ok(answer.map_err(|status| self.failure(status))?.into_inner())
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
        let answer = self.ready().await?.streaming(request, path, ProstCodec::default()).await;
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
        let is = |error: Error| status.message() == error.to_string();
        let is_denied = is(Error::UserEmpty) || is(Error::PermissionDenied);
        let (exit, name) = match status.code() {
            _ if is_denied || is(Error::AuthFailed) => (Some(Exit::Denied), None),
            _ if is(Error::Compacted) => (Some(Exit::NotFound), Some(COMPACTED)),
            _ if is(Error::UserExists) || is(Error::RoleExists) => (None, Some(EXISTS)),
            Code::OutOfRange => (Some(Exit::Usage), None),
            Code::FailedPrecondition => (Some(Exit::Conflict), None),
            _ => (None, None),
        };

        let hint = match &self.etcd {
            Some(_) if is_denied => "; name a user with the role root by --etcd-user",
            Some(_) => "",
            None if is_denied => "; `quorate access grant` gives read-keys and write-keys",
            None if is(Error::NotCapable) => "; upgrade all nodes first",
            None if is(Error::NoSpace) => "; delete keys and compact, or raise etcd.quota_bytes",
            None if is(Error::RequestTooLarge) => "; the limit is the setting etcd.request_bytes",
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

/// Returns the revision in the header of an answer.
pub fn revision_of(header: Option<ResponseHeader>) -> Revision {
    header.map_or(0, |header| header.revision)
}

/// Returns `HOST:PORT` for an address as etcd's tools accept it.
fn etcd_address(text: &str) -> Outcome<String> {
    let address = text.trim().trim_start_matches("https://").trim_start_matches("http://");
    let address = address.trim_end_matches('/');

    let parsed = address.parse::<http::uri::Authority>().ok().filter(|it| !it.host().is_empty());
    match parsed.as_ref().map(|parsed| (parsed.port_u16(), parsed.host())) {
        Some((Some(_), _)) => Ok(address.to_owned()),
        Some((None, host)) if host == address => Ok(format!("{host}:2379")),
        _ => Err(Failure::usage(format!("{text:?} is no address of etcd; expected HOST:PORT"))),
    }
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_are_accepted_as_etcds_tools_write_them() {
        for text in ["e1:2379", "http://e1:2379", " https://e1:2379/", "e1"] {
            assert_eq!(etcd_address(text).expect(text), "e1:2379");
        }
        assert_eq!(etcd_address("[::1]").expect("an address"), "[::1]:2379");
        for wrong in ["", ":2379", "e1:port", "e1:2379/prefix", "e1:99999"] {
            assert_eq!(etcd_address(wrong).expect_err(wrong).exit, Exit::Usage);
        }
    }
}
