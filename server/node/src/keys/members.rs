//! [`Directory`]: the names of the members, and the URLs at which etcd's clients reach them.
//!
//! Each node asks the others, and keeps the last answer of a member that is down. The URLs are not
//! in the log, so turning the port on changes neither the digest nor the format of snapshots. Not
//! here: the membership itself (`cluster/membership/`).

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use bytes::Bytes;
use futures::future::join_all;
use parking_lot::Mutex;
use quorate_etcd::Member;
use quorate_model::NodeId;
use quorate_raft as raft;
use tokio::time::{Instant, sleep};

use super::backend::NodeBackend;
use crate::{
    cluster::wire::{self, EtcdMember},
    node::NodeContext,
};

/// Time between two attempts to learn about a new member.
const RETRY_EVERY: Duration = Duration::from_millis(250);

/// Time between two questions to known members, which may have moved.
const REFRESH_EVERY: Duration = Duration::from_secs(5);

/// Maximum time for a member's answer.
const ASK_DEADLINE: Duration = Duration::from_secs(1);

/// What this node knows about the members.
pub(super) struct Directory {
    own: EtcdMember,
    peer_scheme: &'static str,
    others: Mutex<BTreeMap<NodeId, EtcdMember>>,
}

impl Directory {
    pub(super) fn new(context: &NodeContext) -> Self {
        let peer_scheme = if context.tls().peer().is_some() { "https" } else { "http" };
        Self { own: context.etcd_member(), peer_scheme, others: Mutex::default() }
    }

    /// Returns the members, ordered by id.
    pub(super) fn list(&self, handle: &raft::Handle) -> Vec<Member> {
        let others = self.others.lock();
        let convert = |seen: raft::MemberStatus| {
            let known = if seen.id == handle.id() { Some(&self.own) } else { others.get(&seen.id) };
            let name = known.map(|known| known.name.clone()).filter(|name| !name.is_empty());
            Member {
                id: seen.id.0,
                name: name.unwrap_or_else(|| format!("node-{}", seen.id)),
                peer_url: format!("{}://{}", self.peer_scheme, seen.member.peer),
                client_url: known.and_then(|known| known.url.clone()),
                is_learner: !seen.voter,
            }
        };
        handle.membership().members.into_iter().map(convert).collect()
    }
}

/// Keeps the directory up to date, if this node has a port for etcd's clients or keys are in use.
pub(super) async fn run(backend: Arc<NodeBackend>, has_port: bool) {
    let handle = &backend.consensus.handle;
    let peers = &handle.peers();
    let others = &backend.members.others;
    let mut refreshed = Instant::now();

    loop {
        if !has_port && !handle.newest_view().keys().is_used() {
            sleep(REFRESH_EVERY).await;
            continue;
        }

        let mut ids: Vec<_> = handle.membership().members.iter().map(|seen| seen.id).collect();
        others.lock().retain(|id, _| ids.contains(id));
        ids.retain(|id| *id != handle.id());
        if refreshed.elapsed() < REFRESH_EVERY {
            ids.retain(|id| !others.lock().contains_key(id));
        } else {
            refreshed = Instant::now();
        }

        let ask = |id| async move {
            let answer = peers.call(id, wire::ETCD_MEMBER, Bytes::new(), ASK_DEADLINE).await;
            if let Some(member) = answer.ok().and_then(|answer| wire::decode(&answer).ok()) {
                others.lock().insert(id, member);
            }
        };
        join_all(ids.into_iter().map(ask)).await;
        sleep(RETRY_EVERY).await;
    }
}
