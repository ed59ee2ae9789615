//! [`Client`]: the calls of etcd's gRPC API that the loads need.
//!
//! Names of methods and numbers of fields are those of etcd's `rpc.proto` and `v3lock.proto`. Not
//! here: fields that the loads don't use. They are skipped in answers, which keeps the client
//! cheap.

use std::time::Duration;

use bytes::Bytes;
use futures::{
    StreamExt,
    stream::{self, BoxStream},
};
use http::uri::PathAndQuery;
use prost::Message;
use quorate_cli::exit::{Exit, Failure, Outcome};
use tonic::{
    Request, Status,
    client::Grpc,
    transport::{Channel, Endpoint},
};
use tonic_prost::ProstCodec;

#[derive(Message)]
struct Put {
    #[prost(string, tag = "1")]
    key: String,
    #[prost(bytes = "bytes", tag = "2")]
    value: Bytes,
}

/// A key or a range of keys. Reads, deletes and watches name them with the same fields.
#[derive(Message)]
struct Range {
    #[prost(string, tag = "1")]
    key: String,
    #[prost(string, tag = "2")]
    end: String,
    #[prost(bool, tag = "7")]
    serializable: bool,
}

#[derive(Message)]
struct Found {
    #[prost(int64, tag = "4")]
    count: i64,
}

#[derive(Message)]
struct GrantedLease {
    #[prost(int64, tag = "2")]
    id: i64,
}

#[derive(Message)]
struct Lock {
    #[prost(string, tag = "1")]
    name: String,
    #[prost(int64, tag = "2")]
    lease: i64,
}

#[derive(Message)]
struct Locked {
    #[prost(bytes = "bytes", tag = "2")]
    key: Bytes,
}

#[derive(Message)]
struct Watch {
    #[prost(message, optional, tag = "1")]
    create: Option<Range>,
}

#[derive(Message)]
struct Watched {
    #[prost(message, repeated, tag = "11")]
    events: Vec<()>,
}

/// One connection to a server.
pub(super) struct Client {
    grpc: Grpc<Channel>,
    host: String,
}

impl Client {
    /// Connects. `timeout` applies to this and to each call.
    ///
    /// Errors: Usage for an invalid address; Unreachable.
    pub(super) async fn connect(host: &str, timeout: Duration) -> Outcome<Self> {
        let endpoint = Endpoint::from_shared(format!("http://{host}"))
            .ok()
            .filter(|at| at.uri().port().is_some());
        let endpoint = endpoint
            .ok_or_else(|| Failure::usage(format!("{host:?} is no address; write HOST:PORT")))?;
        let channel = endpoint.connect_timeout(timeout).timeout(timeout).connect().await.map_err(
            |error| {
                let error = anyhow::Error::from(error);
                Failure::new(
                    Exit::Unreachable,
                    format!("{host}: {}; is etcd running there?", error.root_cause()),
                )
            },
        )?;
        Ok(Self { grpc: Grpc::new(channel), host: host.into() })
    }

    fn failure(&self, status: &Status) -> Failure {
        Failure::failed(
            format!("etcd at {}: {:?} {}", self.host, status.code(), status.message()).trim_end(),
        )
    }

    async fn ready(&self) -> Outcome<Grpc<Channel>> {
        let mut grpc = self.grpc.clone();
        grpc.ready().await.map_err(|error| self.failure(&Status::from_error(error.into())))?;
        Ok(grpc)
    }

    /// Calls a method. A number or bytes as the request stand for a message that has them as its
    /// first field.
    async fn call<A>(&self, method: &'static str, request: impl Message + 'static) -> Outcome<A>
    where
        A: Message + Default + 'static,
    {
        let method = PathAndQuery::from_static(method);
        let answer =
            self.ready().await?.unary(Request::new(request), method, ProstCodec::default()).await;
        Ok(answer.map_err(|status| self.failure(&status))?.into_inner())
    }

    pub(super) async fn put(&self, key: &str, value: &Bytes) -> Outcome {
        self.call("/etcdserverpb.KV/Put", Put { key: key.into(), value: value.clone() }).await
    }

    /// Reads a key that must exist. `serializable` is etcd's term for a local read.
    pub(super) async fn get(&self, key: &str, serializable: bool) -> Outcome {
        let range = Range { key: key.into(), serializable, ..Range::default() };
        match self.call("/etcdserverpb.KV/Range", range).await? {
            Found { count: 1 } => Ok(()),
            Found { .. } => Err(self.failure(&Status::not_found(key))),
        }
    }

    /// Deletes all keys that begin with `root` and a slash.
    pub(super) async fn delete_below(&self, root: &str) -> Outcome {
        // `0` is the character after `/`.
        let range = Range { key: format!("{root}/"), end: format!("{root}0"), ..Range::default() };
        self.call("/etcdserverpb.KV/DeleteRange", range).await
    }

    /// Returns the id of a new lease.
    pub(super) async fn grant_lease(&self, seconds: u64) -> Outcome<i64> {
        self.call("/etcdserverpb.Lease/LeaseGrant", seconds).await.map(|GrantedLease { id }| id)
    }

    pub(super) async fn revoke_lease(&self, lease: i64) -> Outcome {
        self.call("/etcdserverpb.Lease/LeaseRevoke", lease).await
    }

    /// Waits for a lock, and returns the key that releases it.
    pub(super) async fn lock(&self, name: &str, lease: i64) -> Outcome<Bytes> {
        self.call("/v3lockpb.Lock/Lock", Lock { name: name.into(), lease })
            .await
            .map(|Locked { key }| key)
    }

    pub(super) async fn unlock(&self, key: Bytes) -> Outcome {
        self.call("/v3lockpb.Lock/Unlock", key).await
    }

    /// Watches a key, and returns the number of events in each message.
    pub(super) async fn watch(&self, key: &str) -> Outcome<BoxStream<'static, usize>> {
        let create = Watch { create: Some(Range { key: key.into(), ..Range::default() }) };
        let requests = Request::new(stream::iter([create]).chain(stream::pending()));
        let method = PathAndQuery::from_static("/etcdserverpb.Watch/Watch");
        let answers = self
            .ready()
            .await?
            .streaming(requests, method, ProstCodec::<Watch, Watched>::default())
            .await;
        let mut answers = answers.map_err(|status| self.failure(&status))?.into_inner();
        // The first message confirms the watch.
        answers.message().await.map_err(|status| self.failure(&status))?;
        Ok(answers.map(|answer| answer.map_or(0, |answer| answer.events.len())).boxed())
    }
}
