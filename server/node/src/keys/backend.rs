//! [`NodeBackend`]: the node as the services of server/etcd see it.
//!
//! It passes each request to the responsible module, and converts the node's errors to etcd's.
//! Not here: those modules.

use std::sync::{Arc, Weak};

use bytes::Bytes;
use futures::{FutureExt, StreamExt, TryStreamExt, future::ready, stream::BoxStream};
use quorate_common::error::RequestError;
use quorate_etcd::{Alarm, AlarmKind, Backend, Identity, Member, NodeStatus, Pending};
use quorate_keys::{Caller, Error, Keys, LeaseId, PasswordHash, Rights, Write, Written};
use quorate_model::{Code, NodeId};
use quorate_tree::FEATURE_LEVEL_KEYS;
use tokio::{sync::watch, time::Instant};

use super::{
    Consensus, LOG_TARGET, REQUEST_DEADLINE, auth, barrier::Barrier, compaction, health::Calls,
    leases::Leases, members::Directory, upgrade, writer::Writer,
};
use crate::{
    cluster::{
        health::status,
        membership::{
            levels,
            members::{MembershipChange, carry_out},
        },
        wire::LeaseRequest,
    },
    config,
    node::{Active, NodeContext},
};

/// The parts of the key space's service.
pub(super) struct NodeBackend {
    pub(super) context: Weak<NodeContext>,
    pub(super) consensus: Consensus,
    pub(super) settings: config::Etcd,
    /// Changes after each view with other keys or permissions.
    pub(super) published: watch::Sender<()>,
    pub(super) writer: Writer,
    pub(super) barrier: Barrier,
    pub(super) leases: Leases,
    pub(super) members: Directory,
    pub(super) calls: Calls,
    pub(super) compaction: compaction::Progress,
}

/// Converts an error of the node. etcd's clients compare the texts, so the details are left out.
pub(super) fn error_of(error: RequestError) -> Error {
    match error.code {
        Code::Closing => Error::Stopped,
        Code::Unimplemented => Error::NotCapable,
        Code::Overloaded => Error::TooManyRequests,
        _ => Error::TimedOut,
    }
}

/// Logs the details of an error, and converts it.
fn logged(error: RequestError) -> Error {
    tracing::warn!(target: LOG_TARGET, %error, "a request of an etcd client has failed");
    error_of(error)
}

impl NodeBackend {
    fn active(&self) -> Result<Arc<Active>, Error> {
        upgrade(&self.context)?.active().ok_or(Error::Stopped)
    }

    /// Returns when all members understand commands for the keys.
    async fn require_level(&self) -> Result<(), Error> {
        if self.consensus.handle.feature_level() >= FEATURE_LEVEL_KEYS {
            return Ok(());
        }
        let active = self.active()?;
        let deadline = Instant::now() + REQUEST_DEADLINE;
        // Boxed, so that this rare case doesn't enlarge the future of every write.
        Box::pin(levels::require(&active, FEATURE_LEVEL_KEYS, deadline)).await.map_err(logged)
    }

    async fn ask_leader(&self, request: LeaseRequest) -> Result<Option<i64>, Error> {
        self.require_level().await?;
        self.leases.ask(request).await
    }
}

impl Backend for NodeBackend {
    fn keys(&self) -> Keys {
        self.consensus.handle.newest_view().keys().clone()
    }

    fn published(&self) -> watch::Receiver<()> {
        self.published.subscribe()
    }

    fn has_leader(&self) -> bool {
        self.consensus.reader.in_service()
    }

    fn identity(&self) -> Identity {
        let handle = &self.consensus.handle;
        let term = handle.leadership().borrow().term;
        Identity { cluster: ((handle.cluster() >> 64) as u64).max(1), node: handle.id().0, term }
    }

    fn rights(&self, caller: &Caller) -> Result<Rights, Error> {
        self.consensus.handle.newest_view().key_rights(caller)
    }

    fn barrier(&self) -> Pending<'_, ()> {
        self.barrier.pass().boxed()
    }

    fn write(&self, caller: Caller, write: Write) -> Pending<'_, Written> {
        Box::pin(async move {
            match self.consensus.proposer.write_refusal() {
                Some(Code::DiskLow) if write.needs_space() => return Err(Error::NoSpace),
                Some(Code::DiskLow) | None => {}
                Some(_) => return Err(Error::Corrupt),
            }
            self.require_level().await?;
            self.writer.write(caller, write).await
        })
    }

    fn keep_alive(&self, lease: LeaseId) -> Pending<'_, i64> {
        Box::pin(async move { Ok(self.ask_leader(LeaseRequest::Renew(lease)).await?.unwrap_or(0)) })
    }

    fn time_to_live(&self, lease: LeaseId) -> Pending<'_, Option<i64>> {
        self.ask_leader(LeaseRequest::SecondsLeft(lease)).boxed()
    }

    fn status(&self) -> NodeStatus {
        let handle = &self.consensus.handle;
        let progress = handle.metrics();
        let leader = handle.leadership().borrow().leader;
        let members = handle.membership().members;
        NodeStatus {
            leader: leader.filter(|_| self.has_leader()).map(|leader| leader.0),
            committed_index: progress.committed.max(progress.applied),
            applied_index: progress.applied,
            is_learner: !members.iter().any(|seen| seen.id == handle.id() && seen.voter),
            quota_bytes: self.settings.quota_bytes,
        }
    }

    fn members(&self) -> Vec<Member> {
        self.members.list(&self.consensus.handle)
    }

    fn alarms(&self) -> Vec<Alarm> {
        let refusal = self.consensus.proposer.write_refusal();
        let is_full = self.keys().bytes() >= self.settings.quota_bytes;
        let kinds = [
            (is_full || refusal == Some(Code::DiskLow)).then_some(AlarmKind::NoSpace),
            (refusal == Some(Code::DigestSplit)).then_some(AlarmKind::Corrupt),
        ];

        let node = self.consensus.handle.id().0;
        kinds.into_iter().flatten().map(|kind| Alarm { node, kind }).collect()
    }

    fn snapshot(&self) -> Pending<'_, BoxStream<'static, Result<Bytes, Error>>> {
        Box::pin(async move {
            let chunks = status::snapshot(&upgrade(&self.context)?, &self.active()?)
                .map_ok(|chunk| chunk.data)
                .try_filter(|data| ready(!data.is_empty()))
                .map_err(|status| logged(RequestError::new(Code::Closing, status.message())));
            Ok(chunks.boxed())
        })
    }

    fn move_leader(&self, target: u64) -> Pending<'_, ()> {
        Box::pin(async move {
            let change = MembershipChange::Transfer(NodeId(target));
            carry_out(&upgrade(&self.context)?, change).await.map_err(logged)
        })
    }

    fn authenticate(&self, name: String, password: String) -> Pending<'_, String> {
        Box::pin(async move { auth::authenticate(&upgrade(&self.context)?, name, password).await })
    }

    fn hash_password(&self, password: String) -> Pending<'_, PasswordHash> {
        Box::pin(async move { auth::hash_password(&upgrade(&self.context)?, password).await })
    }
}
