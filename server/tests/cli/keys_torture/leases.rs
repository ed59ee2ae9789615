//! Real nodes are killed and stopped while clients keep leases alive, and abandon others.
//!
//! A holder counts the TTL from the moment at which it sent a keep-alive. On a busy machine it may
//! lose its lease, but never before that deadline. Not here: partitions and clocks (`server/sim`).

use std::{
    cell::Cell,
    collections::BTreeMap,
    path::Path,
    time::{Duration, Instant},
};

use anyhow::{Result, ensure};
use clap::Parser;
use futures::future::join_all;
use prost::Message;
use quorate_cli::{
    exit::{Exit, Outcome},
    keys::Connection,
};
use quorate_etcd_proto::etcdserverpb::{request_op::Request, *};
use quorate_keys::{KeyRange, LeaseId};
use quorate_server::cli::Cli;
use quorate_torture::cluster::{Cluster, NODES};
use tokio::time::sleep;

use super::history;
use crate::{
    dev::BINARY,
    support::{eventually, until},
};

/// The TTL of all leases: the shortest one.
const TTL: Duration = Duration::from_secs(2);

/// The pause between two renewals of the holder that begins at each node, in ms.
const PAUSES_MS: [u64; NODES] = [50, 200, 700];

/// A client that goes to the next node when a call has failed.
struct Client<'a> {
    endpoints: &'a [String],
    node: usize,
}

impl Client<'_> {
    async fn call<Q, A>(&mut self, method: &'static str, request: Q) -> Outcome<A>
    where
        Q: Message + Clone + 'static,
        A: Message + Default + 'static,
    {
        let endpoint = &self.endpoints[self.node];
        let cli =
            Cli::parse_from(["quorate", "--endpoints", endpoint, "--timeout", "1s", "version"]);
        let call =
            async { Connection::to_cluster(&cli.globals, 0).await?.call(method, request).await };
        call.await.inspect_err(|_| self.change_node())
    }

    fn change_node(&mut self) {
        self.node = (self.node + 1) % NODES;
    }

    /// Grants a lease with two keys. Returns its id, and the time until which it must exist.
    async fn grant(&mut self) -> Outcome<(LeaseId, Instant)> {
        let deadline = Instant::now() + TTL;
        let request = LeaseGrantRequest { id: 0, ttl: TTL.as_secs() as i64 };
        let LeaseGrantResponse { id, .. } =
            self.call("/etcdserverpb.Lease/LeaseGrant", request).await?;

        let put = |name| {
            let put =
                PutRequest { key: format!("{id}/{name}").into(), lease: id, ..<_>::default() };
            RequestOp { request: Some(Request::RequestPut(put)) }
        };
        let txn = TxnRequest { success: vec![put("a"), put("b")], ..TxnRequest::default() };
        let _: TxnResponse = self.call("/etcdserverpb.KV/Txn", txn).await?;
        Ok((id, deadline))
    }

    /// Returns whether a lease still has its keys. It must have both or none.
    async fn has_keys(&mut self, id: LeaseId) -> Outcome<bool> {
        let KeyRange { key, end } = KeyRange::prefix(format!("{id}/").as_bytes());
        let request = RangeRequest { key, range_end: end, ..RangeRequest::default() };
        let read: RangeResponse = self.call("/etcdserverpb.KV/Range", request).await?;
        assert_ne!(read.count, 1, "lease {id} has lost one of its keys");
        Ok(read.count > 0)
    }

    /// Renews a lease and moves its deadline. Returns whether it and its keys still exist.
    async fn renew(&mut self, id: LeaseId, deadline: &mut Instant) -> Outcome<bool> {
        let sent = Instant::now();
        let answer: LeaseKeepAliveResponse =
            self.call("/etcdserverpb.Lease/LeaseKeepAlive", LeaseKeepAliveRequest { id }).await?;
        if answer.ttl == 0 {
            return Ok(false);
        }

        *deadline = sent + TTL;
        self.has_keys(id).await
    }

    /// Returns the position of the leader among the endpoints.
    async fn leader(&mut self) -> usize {
        until("a node leads", async || {
            self.change_node();
            let status = self.call("/etcdserverpb.Maintenance/Status", StatusRequest {}).await;
            status.is_ok_and(|status: StatusResponse| {
                status.header.is_some_and(|header| header.member_id == status.leader)
            })
        })
        .await;
        self.node
    }
}

fn assert_not_early(id: LeaseId, deadline: Instant) {
    let left = deadline.saturating_duration_since(Instant::now());
    assert!(left.is_zero(), "lease {id} has ended {left:?} before its client's deadline");
}

/// Keeps a lease alive until the test is over, and counts the confirmed renewals.
async fn hold(mut client: Client<'_>, pause: Duration, renewals: &Cell<usize>, over: &Cell<bool>) {
    let mut held = None;
    while !over.get() {
        let Some((id, deadline)) = &mut held else {
            held = client.grant().await.ok();
            sleep(Duration::from_millis(20)).await;
            continue;
        };

        match client.renew(*id, deadline).await {
            Ok(true) => {
                renewals.update(|count| count + 1);
                sleep(pause).await;
            }
            Ok(false) => {
                assert_not_early(*id, *deadline);
                held = None;
            }
            Err(failure) => {
                assert!(matches!(failure.exit, Exit::Unreachable | Exit::Failed), "{failure}");
                sleep(Duration::from_millis(20)).await;
            }
        }
    }
}

#[derive(Clone, Copy)]
enum Fault {
    KillLeader,
    StopLeader,
    KillAll,
}

/// Abandons a lease, causes a fault, and waits until that lease has ended. The holders' leases
/// then exist only because of their renewals.
async fn outlast(fault: Fault, cluster: &mut Cluster, client: &mut Client<'_>) -> Result<()> {
    let mut granted = None;
    until("a lease is granted", async || {
        granted = client.grant().await.ok();
        granted.is_some()
    })
    .await;
    let (id, deadline) = granted.expect("the wait has ended");

    let leader = client.leader().await;
    match fault {
        Fault::KillLeader => cluster.kill(leader)?,
        Fault::StopLeader => cluster.pause(leader)?,
        Fault::KillAll => cluster.kill_all()?,
    }
    cluster.restart_killed()?;
    client.change_node();

    until("the lease ends", async || matches!(client.has_keys(id).await, Ok(false))).await;
    assert_not_early(id, deadline);

    // By now, all deadlines of a stopped leader have passed.
    cluster.resume(leader)
}

#[tokio::test]
async fn no_lease_ends_before_its_deadline_and_abandoned_ones_end_with_their_keys() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let mut cluster = Cluster::start(Path::new(BINARY), dir.path()).await?;
    let endpoints: Vec<String> = (0..NODES).map(|node| cluster.endpoint(node)).collect();
    let client = |node| Client { endpoints: &endpoints, node };
    let renewals = PAUSES_MS.map(|_| Cell::new(0));
    let over = Cell::new(false);

    let all_renew = async |times| {
        renewals.iter().for_each(|count| count.set(0));
        until("all holders renew", async || renewals.iter().all(|count| count.get() >= times))
            .await;
    };
    let faults = async {
        for fault in [Fault::KillLeader, Fault::KillAll, Fault::StopLeader] {
            all_renew(1).await;
            outlast(fault, &mut cluster, &mut client(0)).await?;
        }

        // The holders must still be there to notice it if the former leader ends their leases.
        all_renew(2).await;
        anyhow::Ok(())
    };
    let ending_faults = async {
        let result = faults.await;
        over.set(true);
        result
    };
    let holders = PAUSES_MS.into_iter().enumerate().map(|(number, pause)| {
        hold(client(number), Duration::from_millis(pause), &renewals[number], &over)
    });
    tokio::join!(ending_faults, join_all(holders)).0?;

    for endpoint in &endpoints {
        check_that_all_have_ended(endpoint).await?;
    }
    cluster.check_alive()
}

/// Waits until a node has no leases. Each must have taken both its keys with it in one revision.
async fn check_that_all_have_ended(endpoint: &str) -> Result<()> {
    let last = eventually("all leases end", || async {
        let connection = super::connect(endpoint).await.map_err(|error| error.to_string())?;
        match (connection.leases(false).await, connection.revision_and_count().await) {
            (Ok(leases), Ok((revision, 0))) if leases.is_empty() => Ok(revision),
            left => Err(format!("{left:?}")),
        }
    })
    .await;

    let mut revisions: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for version in eventually("the history is read", || history(endpoint, last)).await {
        let lease = version.key.slice(..version.key.len() - 1);
        revisions.entry(lease).or_default().push(version.mod_revision);
    }
    for (lease, found) in revisions {
        let is_whole = matches!(found[..], [_, _, first, second] if first == second);
        ensure!(is_whole, "the keys {lease:?} have changed at {found:?}");
    }
    Ok(())
}
