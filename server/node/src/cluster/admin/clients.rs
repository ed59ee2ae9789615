//! Finds the addresses of the clients of sessions. Only the node that a client is connected to
//! knows its address.

use std::{collections::BTreeMap, time::Duration};

use futures::future::join_all;
use quorate_model::{NodeId, SessionId};
use quorate_proto::v1;

use crate::{cluster::wire, node::Active};

/// If a node doesn't answer within this time, the addresses of its clients are left out.
const ASK_DEADLINE: Duration = Duration::from_secs(1);

/// Returns the client addresses of those sessions that are connected to this node.
pub(crate) fn addresses_here(active: &Active, sessions: &[SessionId]) -> Vec<(SessionId, String)> {
    let address =
        |session: &SessionId| Some((*session, active.registry.holder(*session)?.peer.to_string()));
    sessions.iter().filter_map(address).collect()
}

/// Adds the client addresses to sessions; asks the other nodes for theirs.
pub(crate) async fn add_addresses(active: &Active, sessions: &mut [v1::SessionInfo]) {
    let mut by_node: BTreeMap<NodeId, Vec<SessionId>> = BTreeMap::new();
    for session in &*sessions {
        by_node.entry(NodeId(session.node)).or_default().push(SessionId(session.id));
    }

    let answers = by_node.into_iter().map(|(node, sessions)| async move {
        if node == active.identity.node {
            return addresses_here(active, &sessions);
        }
        let answer = active
            .peers
            .call(node, wire::CLIENT_ADDRESSES, wire::encode(&sessions), ASK_DEADLINE)
            .await;
        answer.ok().and_then(|answer| wire::decode(&answer).ok()).unwrap_or_default()
    });

    let mut known: BTreeMap<SessionId, String> =
        join_all(answers).await.into_iter().flatten().collect();
    for session in sessions {
        session.address = known.remove(&SessionId(session.id)).unwrap_or_default();
    }
}
