//! ZooKeeper's `reconfig`, as changes of the membership: the leader's part.
//!
//! The checks have ZooKeeper's order: another reconfig in progress, the version, the servers'
//! syntax, a quorum of the new voters, the permission to write `/zookeeper/config`. Then new
//! servers are added as learners and catch up, and all votes are given and removed in one joint
//! change. A leader that is to be removed hands over before anything is changed, and the request is
//! sent to the new leader.
//!
//! A server is identified by its number, or, if no member has it, by its peer address; a new one
//! gets a new number (rules.md 1). Requests that the membership can't express are refused: a member
//! at another address, a voter that becomes an observer, several addresses of one server. Ports for
//! elections and clients are parsed and ignored: there is no election port, and each node reports
//! its own client port (`config.rs`).
//!
//! Not here: whether a listener accepts such requests, and the encoding of the reply
//! (`protocol/zookeeper`). Source: ZooKeeper server/PrepRequestProcessor.java `OpCode.reconfig`;
//! server/quorum/QuorumPeer.java `QuorumServer`.

use std::{
    collections::BTreeSet,
    sync::{Arc, Weak},
    time::Duration,
};

use futures::future::join_all;
use quorate_common::error::RequestError;
use quorate_model::{Code, Identity, NodeId, Zxid};
use quorate_raft::MemberStatus;
use quorate_tree::FEATURE_LEVEL_SIGNED_RECIPES;
use tokio::{
    sync::oneshot,
    time::{Instant, timeout},
};

use super::{
    config,
    members::{self, CHANGE_DEADLINE},
};
use crate::{
    cluster::{health::status, wire::LeaderRequest},
    node::{Active, NodeContext},
    protocol::zookeeper::{Reconfig, Reconfigure},
    replication::leader::read_state,
};

/// The name of this module in the log and in `log.level`.
const LOG_TARGET: &str = "quorate_server::cluster::reconfig";

/// If the lock is not free within this time, another reconfig is in progress; a mere check of the
/// lock is shorter.
const LOCK_DEADLINE: Duration = Duration::from_millis(100);

/// Maximum time to wait for another change of membership.
const CHANGING_DEADLINE: Duration = Duration::from_secs(5);

/// Maximum time for the leader to confirm its leadership and to apply what was committed.
const BARRIER_DEADLINE: Duration = Duration::from_secs(10);

/// Maximum time for the node that received the request to apply the result.
const REACH_DEADLINE: Duration = Duration::from_secs(10);

/// Maximum time for a new cluster to reach the feature level that all its members support, and the
/// time between two checks.
const LEVEL_DEADLINE: Duration = Duration::from_secs(10);
const LEVEL_EVERY: Duration = Duration::from_millis(50);

/// Passes `reconfig` requests of a node's ZooKeeper port to the cluster.
pub struct ReconfigForwarder {
    context: Weak<NodeContext>,
}

impl ReconfigForwarder {
    /// Holds only a weak reference, so that it does not keep the node running.
    pub fn new(context: Weak<NodeContext>) -> Self {
        Self { context }
    }
}

impl Reconfigure for ReconfigForwarder {
    fn begin(&self, request: Reconfig) -> oneshot::Receiver<Result<Zxid, RequestError>> {
        let (sender, result) = oneshot::channel();
        if let Some(context) = self.context.upgrade() {
            let of_task = context.clone();
            // In a task of its own, so that a change is finished even if the client disconnects.
            context.spawn(async move {
                let _ = sender.send(carry_out(&of_task, request).await);
            });
        }
        result
    }
}

/// Carries out a `reconfig` from any node. Returns the zxid from which on this node shows the
/// result.
///
/// Errors: ZooKeeper's codes; `NoLeader` if there was no leader in time, `OperationTimeout` if it
/// may still happen.
pub async fn carry_out(
    context: &Arc<NodeContext>,
    request: Reconfig,
) -> Result<Zxid, RequestError> {
    let active = context.require_active()?;
    wait_for_level(&active).await?;

    let version =
        members::send_to_leader(context, LeaderRequest::Reconfig(request), CHANGE_DEADLINE).await?;
    let zxid = Zxid(version.parse().map_err(|_| RequestError::from(Code::MarshallingError))?);

    let mut applied = active.handle.applied();
    let reached = async { while active.handle.zxid() < zxid && applied.changed().await.is_ok() {} };
    timeout(REACH_DEADLINE, reached).await.map_err(|_| {
        let here = active.handle.zxid();
        RequestError::new(
            Code::OperationTimeout,
            format!("it was done, but this node is at zxid {here}, before {zxid}"),
        )
    })?;
    Ok(zxid)
}

/// Waits until the cluster has the feature level for `reconfig`. A new cluster reaches it within a
/// second or two.
///
/// Errors: a member has an older release, which as the leader would not understand the request.
async fn wait_for_level(active: &Active) -> Result<(), RequestError> {
    let deadline = Instant::now() + LEVEL_DEADLINE;
    while config_version(active, &[]).await?.is_none() {
        let own = active.identity.node;
        let others = active
            .handle
            .membership()
            .members
            .into_iter()
            .map(|seen| seen.id)
            .filter(|id| *id != own);
        let statuses = join_all(others.map(|id| status::status_of(active, id))).await;

        let is_old =
            statuses.iter().flatten().any(|status| status.levels.1 < FEATURE_LEVEL_SIGNED_RECIPES);
        if is_old || Instant::now() >= deadline {
            return Err(too_old());
        }
        tokio::time::sleep(LEVEL_EVERY).await;
    }
    Ok(())
}

/// Returns the version of `/zookeeper/config`, and whether these identities may write it; `None`
/// below the level for `reconfig`.
async fn config_version(
    active: &Active,
    identities: &[Identity],
) -> Result<Option<(Zxid, bool)>, RequestError> {
    let identities = identities.to_vec();
    let version = read_state(&active.handle, move |state| {
        let known = state.feature_level() >= FEATURE_LEVEL_SIGNED_RECIPES;
        known.then(|| (state.config().version, state.may_configure(&identities)))
    });
    version.await.ok_or_else(|| Code::Closing.into())
}

fn too_old() -> RequestError {
    RequestError::new(
        Code::Unimplemented,
        "a member of the cluster runs a release without reconfig; upgrade it first",
    )
}

/// Carries out a `reconfig` as the leader. Returns the resulting version, as a number.
pub(crate) async fn lead(
    context: &Arc<NodeContext>,
    active: &Active,
    request: Reconfig,
) -> Result<String, RequestError> {
    let Ok(_reconfiguring) = timeout(LOCK_DEADLINE, active.admission.reconfiguring.lock()).await
    else {
        return Err(Code::ReconfigInProgress.into());
    };

    active.reader.barrier(Instant::now() + BARRIER_DEADLINE).await?;
    let Some((version, allowed)) = config_version(active, &request.identities).await? else {
        return Err(too_old());
    };
    if request.version != -1 && request.version != version.as_i64() {
        return Err(RequestError::new(
            Code::BadVersion,
            format!(
                "the configuration has version {:x}, not {:x}; read it again",
                version.0, request.version
            ),
        ));
    }

    let members = active.handle.membership().members;
    let plan = Plan::of(&request, &members)?;
    plan.quorum(active, &members)?;
    if !allowed {
        return Err(RequestError::new(
            Code::NoAuth,
            "a reconfig needs the permission to write /zookeeper/config, which the super user has \
             and gives with setAcl",
        ));
    }

    if plan.removed.contains(&active.identity.node) {
        let successor = members::successor_among(active, |node| !plan.removed.contains(&node))
            .ok_or(Code::NewConfigNoQuorum)?;
        active.handle.transfer_leader(successor).await.map_err(members::request_error)?;
        return Err(Code::NoLeader.into());
    }

    tracing::info!(target: LOG_TARGET, node = %active.identity.node, ?plan, "reconfig");
    plan.carry_out(context, active).await?;
    let version = match config_version(active, &[]).await? {
        Some((version, _)) => version,
        None => return Err(too_old()),
    };
    Ok(version.0.to_string())
}

/// The changes of membership that a request needs.
#[derive(Debug, Default, PartialEq, Eq)]
struct Plan {
    /// Peer addresses of servers that are not members yet, and whether they are to vote.
    added: Vec<(String, bool)>,
    /// Learners that get a vote.
    promoted: BTreeSet<NodeId>,
    /// Members that are removed.
    removed: BTreeSet<NodeId>,
}

impl Plan {
    /// Converts a request into a plan.
    ///
    /// Errors: `BadArguments` and `MarshallingError`, where ZooKeeper has them.
    fn of(request: &Reconfig, members: &[MemberStatus]) -> Result<Self, RequestError> {
        let mut plan = Self::default();
        let mut named = BTreeSet::new();
        if let Some(list) = &request.members {
            // Clients may send the content of a file, with comments and the version that it was
            // written with.
            let is_server = |line: &&str| {
                !line.is_empty() && !line.starts_with(['#', '!']) && !line.starts_with("version=")
            };
            for line in list.split([',', '\n']).map(str::trim).filter(is_server) {
                plan.add_server(ServerSpec::read(line)?, members, &mut named)?;
            }
            if named.is_empty() && plan.added.is_empty() {
                return Err(bad("the list of new members is empty; name at least one"));
            }
            let all: BTreeSet<NodeId> = members.iter().map(|seen| seen.id).collect();
            plan.removed = all.difference(&named).copied().collect();
        } else {
            for number in listed(&request.leaving) {
                // Like ZooKeeper: an invalid number is an error, and the number of an unknown
                // server is ignored.
                let id = number.parse().map(NodeId).map_err(|_| {
                    RequestError::new(
                        Code::MarshallingError,
                        format!("{number:?} is not the number of a server"),
                    )
                })?;
                plan.removed.extend(members.iter().map(|seen| seen.id).filter(|seen| *seen == id));
            }
            for line in listed(&request.joining) {
                let server = ServerSpec::read(line)?;
                if !server.client {
                    return Err(bad(format!("{line:?} has no client port; expected {FORM}")));
                }
                plan.add_server(server, members, &mut named)?;
            }
            // A server that both leaves and joins in one request stays.
            plan.removed.retain(|id| !named.contains(id));
        }

        let stay =
            members.iter().filter(|seen| seen.voter && !plan.removed.contains(&seen.id)).count();
        if stay + plan.promoted.len() + plan.added.iter().filter(|(_, votes)| *votes).count() == 0 {
            return Err(bad(
                "no participant would be left; the new configuration needs one at least",
            ));
        }
        Ok(plan)
    }

    fn add_server(
        &mut self,
        server: ServerSpec,
        members: &[MemberStatus],
        named: &mut BTreeSet<NodeId>,
    ) -> Result<(), RequestError> {
        let ServerSpec { id, peer, votes, .. } = server;
        // zkCli converts the whole request to lower case.
        let is_same_peer = |other: &str| other.eq_ignore_ascii_case(&peer);
        let by_address = || members.iter().find(|seen| is_same_peer(&seen.member.peer));
        let Some(seen) = members.iter().find(|seen| seen.id == id).or_else(by_address) else {
            if self.added.iter().any(|(other, _)| is_same_peer(other)) {
                return Err(bad(format!("{peer} is listed twice; name each server once")));
            }
            self.added.push((peer, votes));
            return Ok(());
        };

        if !is_same_peer(&seen.member.peer) {
            return Err(bad(format!(
                "server.{id} is at {}, not at {peer}: a member keeps its address; start a new one \
                 there and remove this one",
                seen.member.peer
            )));
        }
        if !named.insert(seen.id) {
            return Err(bad(format!("{peer} is listed twice; name each server once")));
        }

        match (seen.voter, votes) {
            (true, false) => Err(bad(format!(
                "server.{} votes and cannot become an observer: remove it, then add an empty one \
                 as observer",
                seen.id
            ))),
            (false, true) => {
                self.promoted.insert(seen.id);
                Ok(())
            }
            _ => Ok(()),
        }
    }

    /// Checks that a quorum of the new voters answers; new servers are assumed to answer.
    ///
    /// Errors: `NewConfigNoQuorum` if too few do.
    fn quorum(&self, active: &Active, members: &[MemberStatus]) -> Result<(), RequestError> {
        let rest: Vec<&MemberStatus> = members
            .iter()
            .filter(|seen| {
                (seen.voter || self.promoted.contains(&seen.id)) && !self.removed.contains(&seen.id)
            })
            .collect();

        let added = self.added.iter().filter(|(_, votes)| *votes).count();
        let here = added + rest.iter().filter(|seen| members::answers(active, seen)).count();
        let voters = added + rest.len();
        if here > voters / 2 {
            return Ok(());
        }

        Err(RequestError::new(
            Code::NewConfigNoQuorum,
            format!(
                "only {here} of the {voters} participants of the new configuration answer; start \
                 the others first"
            ),
        ))
    }

    async fn carry_out(
        self,
        context: &Arc<NodeContext>,
        active: &Active,
    ) -> Result<(), RequestError> {
        let Self { added, mut promoted, mut removed } = self;
        for (peer, votes) in added {
            // As a learner: it gets its vote together with the others, not by asking for it.
            let (node, _, replaces) =
                members::add_as_learner(context, active, &peer, false, None).await?;
            if votes || replaces.is_some() {
                promoted.insert(node);
            }
            removed.extend(replaces);
        }

        for node in &promoted {
            members::caught_up(active, *node, CHANGE_DEADLINE / 2).await?;
        }

        let Ok(_changing) = timeout(CHANGING_DEADLINE, active.admission.changing.lock()).await
        else {
            return Err(Code::ReconfigInProgress.into());
        };

        let now = active.handle.membership();
        let votes = |node: &NodeId| now.members.iter().any(|seen| seen.id == *node && seen.voter);
        let is_member = |node: &NodeId| now.members.iter().any(|seen| seen.id == *node);
        let promoted: BTreeSet<NodeId> =
            promoted.into_iter().filter(|node| is_member(node) && !votes(node)).collect();
        let (voters, learners): (BTreeSet<NodeId>, BTreeSet<NodeId>) =
            removed.into_iter().filter(is_member).partition(votes);

        if !promoted.is_empty() || !voters.is_empty() {
            let removed_voters: Vec<NodeId> = voters.iter().copied().collect();
            let new_voters: Vec<NodeId> = promoted.iter().copied().collect();
            members::quorum_without(active, &removed_voters, &new_voters)?;
            active
                .handle
                .exchange(voters, promoted, now.index)
                .await
                .map_err(members::request_error)?;
        }
        for learner in learners {
            active.handle.remove(learner).await.map_err(members::request_error)?;
        }

        config::publish(context, active).await.map_err(|error| {
            RequestError::new(
                Code::OperationTimeout,
                format!("the members are changed, but /zookeeper/config is updated later: {error}"),
            )
        })
    }
}

/// The syntax of a server.
const FORM: &str = "server.N=host:port:port[:participant|observer];[host:]port";

/// A server as a client describes it.
#[derive(Debug, PartialEq, Eq)]
struct ServerSpec {
    id: NodeId,
    peer: String,
    votes: bool,
    /// Whether the description has a client port.
    client: bool,
}

impl ServerSpec {
    fn read(line: &str) -> Result<Self, RequestError> {
        let wrong = |what: &str| bad(format!("{line:?}: {what}; expected {FORM}"));
        let (key, value) = line.split_once('=').ok_or_else(|| wrong("there is no ="))?;
        let id = key.trim().strip_prefix("server.").and_then(|id| id.parse().ok()).map(NodeId);
        let id = id.ok_or_else(|| wrong("no server.N is named"))?;

        let (place, client) = match value.trim().split_once(';') {
            Some((place, client)) => (place, Some(client.trim())),
            None => (value.trim(), None),
        };
        if place.contains('|') {
            return Err(wrong(
                "several addresses of one server are not supported: a node has one peer address",
            ));
        }

        let (host, rest) = match place.strip_prefix('[').and_then(|rest| rest.split_once("]:")) {
            Some((host, rest)) => (format!("[{host}]"), rest),
            None => place
                .split_once(':')
                .map(|(host, rest)| (host.to_owned(), rest))
                .ok_or_else(|| wrong("no port"))?,
        };
        if host.is_empty() {
            return Err(wrong("there is no host"));
        }

        let mut parts = rest.split(':');
        let mut port = |what: &str| {
            parts
                .next()
                .and_then(|port| port.parse::<u16>().ok())
                .filter(|port| *port > 0)
                .ok_or_else(|| wrong(what))
        };
        let peer_port = port("the peer port is invalid")?;
        if port("the election port is invalid")? == peer_port {
            return Err(wrong("the peer port and the election port are the same"));
        }

        let votes = match parts.next() {
            None | Some("participant") => true,
            Some("observer") => false,
            Some(_) => return Err(wrong("the role is neither participant nor observer")),
        };
        if parts.next().is_some() {
            return Err(wrong("there is text after the role"));
        }

        if let Some(client) = client {
            let client_port = client.rsplit(':').next().and_then(|port| port.parse::<u16>().ok());
            client_port.ok_or_else(|| wrong("the client port is invalid"))?;
        }
        Ok(Self { id, peer: format!("{host}:{peer_port}"), votes, client: client.is_some() })
    }
}

/// Splits a list at commas; `None` gives no parts.
fn listed(list: &Option<String>) -> impl Iterator<Item = &str> {
    list.iter().flat_map(|list| list.split(',')).map(str::trim).filter(|part| !part.is_empty())
}

fn bad(detail: impl Into<String>) -> RequestError {
    RequestError::new(Code::BadArguments, detail)
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_raft::Member;

    fn parse(line: &str) -> Result<(u64, String, bool, bool), Code> {
        let server = ServerSpec::read(line).map_err(|error| error.code)?;
        Ok((server.id.0, server.peer, server.votes, server.client))
    }

    #[test]
    fn a_server_is_read_as_zookeeper_reads_it() {
        let good = |id, peer: &str, votes, client| Ok((id, peer.to_owned(), votes, client));
        assert_eq!(parse("server.2=zk2:2888:3888;2181"), good(2, "zk2:2888", true, true));
        assert_eq!(
            parse("server.2 = zk2:2888:3888:participant;[::1]:2181"),
            good(2, "zk2:2888", true, true)
        );
        assert_eq!(parse("server.9=[::1]:2888:3888:observer"), good(9, "[::1]:2888", false, false));

        for bad in [
            "",
            "server.2",
            "2=zk:1:2;3",
            "server.x=zk:1:2;3",
            "server.2=zk",
            "server.2=zk:1",
            "server.2=:1:2;3",
            "server.2=zk:1:1;3",
            "server.2=zk:0:1;3",
            "server.2=zk:1:2:king;3",
            "server.2=zk:1:2:observer:x;3",
            "server.2=zk:1:2;x",
            "server.2=zk:1:2|zl:1:2;3",
        ] {
            assert_eq!(parse(bad), Err(Code::BadArguments), "{bad:?}");
        }
    }

    fn members() -> Vec<MemberStatus> {
        [(1, true), (2, true), (3, true), (4, false)]
            .map(|(id, voter)| MemberStatus {
                id: NodeId(id),
                member: Member { peer: format!("n{id}:1"), ..Member::default() },
                voter,
                matched: None,
                silent: None,
            })
            .to_vec()
    }

    fn plan(joining: &str, leaving: &str) -> Result<Plan, Code> {
        let some = |text: &str| (!text.is_empty()).then(|| text.to_owned());
        let request =
            Reconfig { joining: some(joining), leaving: some(leaving), ..Reconfig::default() };
        Plan::of(&request, &members()).map_err(|error| error.code)
    }

    fn plan_all(list: &str) -> Result<Plan, Code> {
        let request = Reconfig { members: Some(list.into()), ..Reconfig::default() };
        Plan::of(&request, &members()).map_err(|error| error.code)
    }

    fn ids(ids: &[u64]) -> BTreeSet<NodeId> {
        ids.iter().copied().map(NodeId).collect()
    }

    #[test]
    fn a_plan_lists_added_promoted_and_removed_servers() {
        assert_eq!(plan("", ""), Ok(Plan::default()), "nothing is no error");
        assert_eq!(
            plan("", "3, 9,4"),
            Ok(Plan { removed: ids(&[3, 4]), ..Plan::default() }),
            "no member has the id 9"
        );
        assert_eq!(plan("", "x"), Err(Code::MarshallingError));
        assert_eq!(plan("", "1,2,3"), Err(Code::BadArguments), "no voter would be left");
        assert_eq!(
            plan("server.4=n4:1:2;3", "1"),
            Ok(Plan { promoted: ids(&[4]), removed: ids(&[1]), ..Plan::default() })
        );
        assert_eq!(
            plan("server.7=n7:1:2;3,server.8=n8:1:2:observer;3", "").map(|plan| plan.added),
            { Ok(vec![("n7:1".to_owned(), true), ("n8:1".to_owned(), false)]) }
        );
        assert_eq!(plan("server.77=n1:1:2;3", ""), Ok(Plan::default()), "known by its address");
        assert_eq!(
            plan("server.1=n1:1:2;3", "1"),
            Ok(Plan::default()),
            "a server that leaves and joins stays"
        );

        for refused in [
            "server.7=n7:1:2",
            "server.1=n9:1:2;3",
            "server.1=n1:1:2:observer;3",
            "server.7=n7:1:2;3,server.8=n7:1:2;3",
            "server.1=n1:1:2;3,server.7=n1:1:2;3",
        ] {
            assert_eq!(plan(refused, ""), Err(Code::BadArguments), "{refused}");
        }
    }

    #[test]
    fn a_plan_of_all_members_removes_the_others() {
        let all = "# all\nserver.1=N1:1:2;3\nserver.4=n4:1:2:observer,server.7=n7:1:2\nversion=0";
        let expected =
            Plan { added: vec![("n7:1".into(), true)], removed: ids(&[2, 3]), ..Plan::default() };
        assert_eq!(plan_all(all), Ok(expected));
        assert_eq!(
            plan_all("server.4=n4:1:2:observer;3"),
            Err(Code::BadArguments),
            "no voter would be left"
        );
        assert_eq!(plan_all(" ,\n"), Err(Code::BadArguments));
        assert_eq!(plan_all("junk"), Err(Code::BadArguments));
    }
}
