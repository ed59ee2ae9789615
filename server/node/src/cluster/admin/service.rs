//! The peer calls of other nodes (besides those of consensus), and the `Cluster` service for
//! administrators. Adapters: they decode, call the responsible module, and encode.
//!
//! Not here: who may administrate (`guard.rs`, `access.rs`).

use std::{io, pin::Pin, sync::Arc, time::Duration};

use bytes::Bytes;
use futures::{Stream, stream::BoxStream};
use quorate_common::{error::RequestError, listener::Accepted};
use quorate_model::{Code, NodeId, SessionId};
use quorate_proto::v1;
use quorate_raft::{self as raft, Member, PeerHandler};
use quorate_seam::BoxFuture;
use quorate_tree::{Body, OriginReply};
use tokio::time::Instant;
use tonic::{Request, Response, Status};
use tower::util::MapRequestLayer;

use super::{guard::Guard, request_body::RequestBody};
use crate::{
    cluster::{
        membership::init,
        wire::{self, Promise},
    },
    http::flags::SyncService,
    keys::Mount,
    node::{Active, NodeContext},
    replication::{leader::read_state, peer},
};

/// Maximum time that an administrator's command may take to be applied.
const ADMIN_DEADLINE: Duration = Duration::from_secs(10);

/// Maximum number of sessions in one page.
const SESSIONS_PAGE_MAX: u32 = 1_000;

/// Answers calls of other nodes, and accepts their forward links once this node is active.
pub struct PeerCalls {
    context: std::sync::Weak<NodeContext>,
}

impl PeerCalls {
    /// Holds only a weak reference, so that it does not keep the node running.
    pub fn new(context: std::sync::Weak<NodeContext>) -> Self {
        Self { context }
    }

    async fn answer(&self, from: NodeId, kind: u32, data: Bytes) -> Result<Bytes, RequestError> {
        let context = self.context.upgrade().ok_or(Code::Closing)?;
        match kind {
            wire::INFO => Ok(wire::encode(&context.info().await)),
            wire::PROMISE => {
                let promise: Promise = wire::decode(&data)?;
                init::promise(&context, promise).await?;
                Ok(Bytes::new())
            }
            wire::JOIN => {
                crate::cluster::membership::joining::join(&context, wire::decode(&data)?).await?;
                Ok(Bytes::new())
            }
            wire::ADMIN => {
                let answer = crate::cluster::membership::members::handle_request(
                    &context,
                    wire::decode(&data)?,
                )
                .await;
                Ok(wire::encode(&answer.map_err(wire::Refused::from)))
            }
            wire::ADDRESS_REPORT => {
                let answer = crate::cluster::membership::moving::handle_report(
                    &context,
                    from,
                    wire::decode(&data)?,
                )
                .await;
                Ok(wire::encode(&answer.map_err(wire::Refused::from)))
            }
            wire::MEMBERS => Ok(wire::encode(&crate::cluster::membership::joining::members(
                &*context.require_active()?,
            ))),
            wire::COMPILED => {
                let recipes = crate::recipes::engine::host()
                    .map_err(|why| RequestError::new(Code::NotCompiled, why))?;
                Ok(wire::encode(&recipes.is_ready(wire::decode(&data)?)))
            }
            wire::ZOOKEEPER => Ok(wire::encode(&context.zookeeper_advertised())),
            wire::ABILITIES => {
                Ok(wire::encode(&crate::cluster::health::rounds::abilities(context.options())))
            }
            wire::GRANTS_REQUIRED => Ok(wire::encode(&context.options().grants_required)),
            wire::NAME => Ok(wire::encode(&context.options().name)),
            wire::PLAN_FAILURES => {
                Ok(wire::encode(&context.require_active()?.plan_failures.warnings()))
            }
            wire::CLIENT_ADDRESSES => {
                let sessions: Vec<SessionId> = wire::decode(&data)?;
                Ok(wire::encode(&super::clients::addresses_here(
                    &*context.require_active()?,
                    &sessions,
                )))
            }
            wire::LEASES => {
                let requests: Vec<wire::LeaseRequest> = wire::decode(&data)?;
                let active = context.require_active()?;
                Ok(wire::encode(&active.keys.answer_about_leases(&requests).await))
            }
            wire::ETCD_MEMBER => Ok(wire::encode(&context.etcd_member())),
            wire::STATUS => Ok(wire::encode(&node_status(&*context.require_active()?).await?)),
            other => Err(RequestError::new(
                Code::Unimplemented,
                format!("peer call {other} is not known to this version"),
            )),
        }
    }
}

impl PeerHandler for PeerCalls {
    fn call(&self, from: NodeId, kind: u32, data: Bytes) -> BoxFuture<'_, Result<Bytes, Status>> {
        Box::pin(async move { self.answer(from, kind, data).await.map_err(status) })
    }

    fn forward(
        &self,
        _from: NodeId,
        incoming: BoxStream<'static, Bytes>,
    ) -> BoxStream<'static, Bytes> {
        match self.context.upgrade().and_then(|context| context.active()) {
            Some(active) => peer::serve(
                incoming,
                active.handle.clone(),
                active.registry.proposer().clone(),
                active.relay.clone(),
            ),
            None => Box::pin(futures::stream::empty()),
        }
    }
}

async fn node_status(active: &Active) -> Result<wire::NodeStatus, RequestError> {
    let state = read_state(&active.handle, |state| (state.last_zxid(), state.digest()))
        .await
        .ok_or(Code::Closing)?;
    Ok(crate::cluster::health::status::own_status(active, state.0.0, state.1))
}

/// Converts an error to a gRPC status. The message begins with name and number of the code, for
/// people and programs.
pub fn status(error: RequestError) -> Status {
    let message = format!("{} ({}): {}", error.code.name(), error.code.number(), error.detail);
    match error.code {
        Code::NotInitialized | Code::NoLeader | Code::Closing | Code::Overloaded | Code::Behind => {
            Status::unavailable(message)
        }
        Code::BadArguments | Code::MarshallingError | Code::TooLarge | Code::PluginRefused => {
            Status::invalid_argument(message)
        }
        Code::NoNode
        | Code::UnknownSession
        | Code::SessionExpired
        | Code::UnknownInstance
        | Code::UnknownPlugin => Status::not_found(message),
        Code::NoAuth | Code::AuthFailed => Status::permission_denied(message),
        Code::Unimplemented => Status::unimplemented(message),
        _ => Status::failed_precondition(message),
    }
}

/// The object of a call, for the audit log.
#[derive(Clone, Debug)]
pub(crate) struct About(pub(crate) String);

/// Returns an answer with the object of the call, for the audit log.
pub(crate) fn about<T>(reply: T, text: impl Into<String>) -> Response<T> {
    let mut response = Response::new(reply);
    response.extensions_mut().insert(About(text.into()));
    response
}

/// Serves gRPC on the client port until the node closes: sessions of clients in other languages,
/// administration, etcd's services, reflection.
pub async fn serve_clients(
    context: Arc<NodeContext>,
    incoming: impl Stream<Item = io::Result<Accepted>>,
) {
    let reflection = tonic_reflection::server::Builder::configure()
        .register_encoded_file_descriptor_set(quorate_proto::DESCRIPTORS)
        .build_v1()
        .expect("the descriptors were compiled with this crate");

    let services = ClientServices { context: context.clone() };
    let guarded = context.clone();
    let mounted = context.clone();
    let sessions = v1::session_server::SessionServer::new(services.clone())
        .max_decoding_message_size(quorate_proto::CLIENT_FRAME_MAX_BYTES)
        .max_encoding_message_size(usize::MAX);
    let partials = context.meters().partial.clone();
    let bounded = move |request: http::Request<tonic::body::Body>| {
        request.map(|body| tonic::body::Body::new(RequestBody::new(body, partials.clone())))
    };

    let served = tonic::transport::Server::builder()
        .tcp_nodelay(true)
        .http2_keepalive_interval(Some(Duration::from_secs(10)))
        .http2_keepalive_timeout(Some(Duration::from_secs(5)))
        .http2_max_pending_accept_reset_streams(Some(20))
        .max_concurrent_streams(Some(256))
        .layer(MapRequestLayer::new(bounded))
        .layer(tower::layer::layer_fn(move |others| Mount { others, context: mounted.clone() }))
        .layer(tower::layer::layer_fn(move |service| Guard::new(service, guarded.clone())))
        .add_service(sessions)
        .add_service(v1::cluster_server::ClusterServer::new(services))
        .add_service(super::recipes::service(context.clone()))
        .add_service(super::access::service(context.clone()))
        .add_service(SyncService::new(context.clone()))
        .add_service(reflection)
        .serve_with_incoming(incoming)
        .await;

    if let Err(error) = served {
        context.fail(format!("the client listener ended: {error}"));
    }
}

/// The services of the client port; before the node is active, they return the reason.
#[derive(Clone, Debug)]
struct ClientServices {
    context: Arc<NodeContext>,
}

#[tonic::async_trait]
impl v1::session_server::Session for ClientServices {
    type AttachStream = Pin<Box<dyn Stream<Item = Result<v1::ServerFrame, Status>> + Send>>;

    async fn attach(
        &self,
        request: Request<tonic::Streaming<v1::ClientFrame>>,
    ) -> Result<Response<Self::AttachStream>, Status> {
        match self.context.require_active() {
            Ok(active) => {
                let outgoing = v1::session_server::Session::attach(&active.native, request).await?;
                Ok(outgoing.map(|stream| Box::pin(stream) as Self::AttachStream))
            }
            Err(RequestError { code, detail }) => {
                let goodbye = v1::ServerFrame::goodbye_because(code, detail);
                Ok(Response::new(Box::pin(futures::stream::iter([Ok(goodbye)]))))
            }
        }
    }
}

impl ClientServices {
    fn active(&self) -> Result<Arc<Active>, Status> {
        self.context.require_active().map_err(status)
    }
}

/// Converts a member for administrators, without the values that only the member itself knows.
pub fn member(handle: &raft::Handle, seen: raft::MemberStatus) -> v1::Member {
    let leader = handle.leadership().borrow().leader;
    let role = if !seen.voter {
        "learner"
    } else if leader == Some(seen.id) {
        "leader"
    } else {
        "follower"
    };

    let Member { peer, client, http } = seen.member;
    v1::Member {
        id: seen.id.0,
        peer_address: peer,
        client_address: client,
        http_address: http,
        role: role.into(),
        lag_entries: seen
            .matched
            .map_or(0, |matched| handle.metrics().last_log.saturating_sub(matched)),
        ..Default::default()
    }
}

/// Returns the sessions after an id, in order, with the addresses of their clients; `limit` 0: a
/// full page.
///
/// Errors: this node can't catch up, or closes.
pub async fn sessions(
    active: &Active,
    after: u64,
    limit: u32,
) -> Result<v1::ListSessionsReply, RequestError> {
    active.reader.barrier(Instant::now() + ADMIN_DEADLINE).await?;
    let limit = match limit {
        0 => SESSIONS_PAGE_MAX,
        limit => limit.min(SESSIONS_PAGE_MAX),
    } as usize;

    let listed = read_state(&active.handle, move |state| {
        let mut sessions: Vec<_> = state
            .sessions()
            .filter(|(id, _)| id.0 > after)
            .take(limit + 1)
            .map(|(id, session)| v1::SessionInfo {
                id: id.0,
                timeout_ms: session.timeout_ms,
                node: session.node.0,
                generation: session.generation,
                last_seq: session.last_seq,
                ephemerals: state.ephemerals_of(id) as u64,
                address: String::new(),
            })
            .collect();
        let more = sessions.len() > limit;
        sessions.truncate(limit);
        v1::ListSessionsReply { sessions, more, zxid: state.last_zxid().0 }
    });

    let mut reply = listed.await.ok_or(Code::Closing)?;
    super::clients::add_addresses(active, &mut reply.sessions).await;
    Ok(reply)
}

/// Returns up to `limit` ephemeral znodes of each session, in the order of the sessions.
///
/// Errors: this node closes.
pub(crate) async fn ephemerals(
    active: &Active,
    sessions: Vec<SessionId>,
    limit: usize,
) -> Result<Vec<Vec<String>>, RequestError> {
    let listed = read_state(&active.handle, move |state| {
        let paths = |session| state.first_ephemeral_paths(session, limit);
        sessions.into_iter().map(paths).collect()
    });
    Ok(listed.await.ok_or(Code::Closing)?)
}

/// Ends a session, and returns the zxid of the state without it.
///
/// Errors: `UnknownSession`; `NoLeader` after ten seconds.
pub async fn close_session(active: &Active, session: SessionId) -> Result<u64, RequestError> {
    let deadline = Instant::now() + ADMIN_DEADLINE;
    match crate::cluster::membership::levels::propose_and_wait(active, deadline, |origin| {
        Body::Kill { session, origin }
    })
    .await?
    {
        OriginReply::Refused(code) => {
            Err(RequestError::new(code, format!("session {session}: {}", code.text())))
        }
        _ => Ok(active.handle.zxid().0),
    }
}

type Answer<T> = Result<Response<T>, Status>;

#[tonic::async_trait]
impl v1::cluster_server::Cluster for ClientServices {
    type FollowLogStream = Pin<Box<dyn Stream<Item = Result<v1::LogBatch, Status>> + Send>>;
    type RecordStream = Pin<Box<dyn Stream<Item = Result<v1::RecordingChunk, Status>> + Send>>;
    type SaveSnapshotStream = Pin<Box<dyn Stream<Item = Result<v1::SnapshotChunk, Status>> + Send>>;

    async fn status(&self, _: Request<v1::StatusRequest>) -> Answer<v1::StatusReply> {
        crate::cluster::health::status::status(&self.context)
            .await
            .map(Response::new)
            .map_err(status)
    }

    async fn init(&self, request: Request<v1::InitRequest>) -> Answer<v1::InitReply> {
        let identity =
            init::init(&self.context, request.into_inner().single).await.map_err(status)?;
        let active = self.active()?;
        // Before the first election is over, the members are unknown.
        let _ = active.reader.barrier(Instant::now() + ADMIN_DEADLINE).await;
        let members =
            crate::cluster::health::status::status(&self.context).await.map_err(status)?.members;
        Ok(Response::new(v1::InitReply {
            cluster: identity.cluster.to_be_bytes().to_vec().into(),
            members,
        }))
    }

    async fn add_member(&self, request: Request<v1::AddMemberRequest>) -> Answer<v1::MemberReply> {
        let request = request.into_inner();
        let text = request.peer_address.clone();
        self.membership(
            crate::cluster::membership::members::MembershipChange::Add {
                peer: request.peer_address,
                voter: request.voter,
            },
            text,
        )
        .await
    }

    async fn promote_member(&self, request: Request<v1::MemberRequest>) -> Answer<v1::MemberReply> {
        let node = NodeId(request.into_inner().id);
        self.membership(
            crate::cluster::membership::members::MembershipChange::Promote(node),
            format!("node {node}"),
        )
        .await
    }

    async fn remove_member(&self, request: Request<v1::MemberRequest>) -> Answer<v1::MemberReply> {
        let node = NodeId(request.into_inner().id);
        self.membership(
            crate::cluster::membership::members::MembershipChange::Remove(node),
            format!("node {node}"),
        )
        .await
    }

    async fn replace_member(
        &self,
        request: Request<v1::ReplaceMemberRequest>,
    ) -> Answer<v1::MemberReply> {
        let request = request.into_inner();
        let old = NodeId(request.old);
        let new = NodeId(request.new);
        self.membership(
            crate::cluster::membership::members::MembershipChange::Replace { old, new },
            format!("node {old} by node {new}"),
        )
        .await
    }

    async fn transfer_leader(
        &self,
        request: Request<v1::MemberRequest>,
    ) -> Answer<v1::MemberReply> {
        let node = NodeId(request.into_inner().id);
        self.membership(
            crate::cluster::membership::members::MembershipChange::Transfer(node),
            format!("node {node}"),
        )
        .await
    }

    async fn join_token(&self, _: Request<v1::JoinTokenRequest>) -> Answer<v1::JoinTokenReply> {
        let token =
            crate::cluster::membership::members::token(&self.context).await.map_err(status)?;
        Ok(Response::new(v1::JoinTokenReply {
            token,
            valid_seconds: crate::cluster::membership::members::TOKEN_SECONDS,
        }))
    }

    async fn list_sessions(
        &self,
        request: Request<v1::ListSessionsRequest>,
    ) -> Answer<v1::ListSessionsReply> {
        let v1::ListSessionsRequest { after, limit } = request.into_inner();
        let reply = sessions(&*self.active()?, after, limit).await.map_err(status)?;
        Ok(Response::new(reply))
    }

    async fn close_session(
        &self,
        request: Request<v1::CloseSessionRequest>,
    ) -> Answer<v1::CloseSessionReply> {
        let active = self.active()?;
        let session = SessionId(request.into_inner().session);
        let zxid = close_session(&active, session).await.map_err(status)?;
        Ok(about(v1::CloseSessionReply { zxid }, format!("session {session}")))
    }

    async fn record(&self, _: Request<v1::RecordRequest>) -> Answer<Self::RecordStream> {
        let active = self.active()?;
        let chunks = super::recorder::record(&self.context, &active).await.map_err(status)?;
        Ok(Response::new(Box::pin(chunks)))
    }

    async fn follow_log(
        &self,
        request: Request<v1::FollowLogRequest>,
    ) -> Answer<Self::FollowLogStream> {
        let batches = super::log_stream::follow(&self.context, self.active()?, request.get_ref());
        Ok(Response::new(Box::pin(batches.map_err(status)?)))
    }

    async fn debug(&self, _: Request<v1::DebugRequest>) -> Answer<v1::DebugReply> {
        Ok(Response::new(super::debug::report(&self.context).await))
    }

    async fn clock(&self, _: Request<v1::ClockRequest>) -> Answer<v1::ClockReply> {
        Ok(Response::new(v1::ClockReply { time_ms: self.context.seams().clock.wall_ms() }))
    }

    async fn test_host(&self, _: Request<v1::TestHostRequest>) -> Answer<v1::TestHostReply> {
        super::host_check::test(&self.context).await.map(Response::new).map_err(status)
    }

    async fn save_snapshot(
        &self,
        _: Request<v1::SaveSnapshotRequest>,
    ) -> Answer<Self::SaveSnapshotStream> {
        let active = self.active()?;
        Ok(Response::new(Box::pin(crate::cluster::health::status::snapshot(
            &self.context,
            &active,
        ))))
    }
}

impl ClientServices {
    async fn membership(
        &self,
        change: crate::cluster::membership::members::MembershipChange,
        text: String,
    ) -> Answer<v1::MemberReply> {
        crate::cluster::membership::members::carry_out(&self.context, change)
            .await
            .map_err(status)?;
        let now = crate::cluster::health::status::status(&self.context).await.map_err(status)?;
        Ok(about(v1::MemberReply { members: now.members, leader: now.leader }, text))
    }
}
