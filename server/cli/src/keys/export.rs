//! `key export --to-etcd`: the way back to a genuine etcd.
//!
//! etcd's API can't set revisions. So the target must be empty and at a higher revision, which
//! makes clients read everything again, and keys are written in the order of their creation, which
//! keeps the order of locks. Not here: users and roles.

use std::collections::BTreeMap;

use quorate_etcd_proto::{
    etcdserverpb::{
        LeaseGrantRequest, LeaseGrantResponse, PutRequest, PutResponse, RequestOp, TxnRequest,
        TxnResponse, request_op,
    },
    mvccpb::KeyValue,
};
use quorate_keys::{KeyRange, Revision};
use serde_json::json;

use super::{Connection, EtcdAccess, Pages, batches};
use crate::{
    Globals,
    exit::{Exit, Failure, Outcome},
};

/// Number of keys in one transaction. etcd allows 128 by default.
const BATCH_KEYS: usize = 100;

pub(super) async fn run(globals: &Globals, servers: &str, access: &EtcdAccess) -> Outcome {
    let cluster = Connection::to_cluster(globals, 0).await?;
    let etcd = Connection::to_etcd(globals, servers, access).await?;
    let (revision, _) = cluster.revision_and_count().await?;
    check_target(&etcd, revision).await?;

    let mut keys = Vec::new();
    let mut pages = Pages::new(&cluster, &KeyRange::all(), revision);
    while let Some(page) = pages.next().await? {
        keys.extend(page);
    }
    keys.sort_by_key(|version| version.create_revision);

    let leases = cluster.leases(false).await?;
    let ttls: BTreeMap<_, _> = leases.iter().map(|lease| (lease.id, lease.granted_ttl)).collect();
    let (leased, plain): (Vec<_>, Vec<_>) = keys.into_iter().partition(|it| it.lease != 0);

    for batch in batches(&plain, BATCH_KEYS) {
        match batch {
            // A transaction around the largest key would be too large.
            [version] => put(&etcd, version).await?,
            _ => put_all(&etcd, batch).await?,
        }
    }

    // Leases come last, so that little of their time passes here. Each of their keys gets a
    // revision of its own, because that decides who holds a lock.
    let mut ungranted = ttls.clone();
    let mut exported = plain.len();
    for version in leased.iter().filter(|version| ttls.contains_key(&version.lease)) {
        if let Some(ttl) = ungranted.remove(&version.lease) {
            grant(&etcd, version.lease, ttl).await?;
        }
        match put(&etcd, version).await {
            Ok(()) => exported += 1,
            // The lease has ended in etcd, as it would have here.
            Err(failure) if failure.exit == Exit::NotFound => {}
            Err(failure) => return Err(failure),
        }
    }
    for (id, ttl) in ungranted {
        grant(&etcd, id, ttl).await?;
    }

    let output = globals.output();
    let (now, _) = cluster.revision_and_count().await?;
    if now != revision {
        output.remark(&format!(
            "The keys have changed meanwhile, from revision {revision} to {now}. That is harmless \
             only if leases have ended; otherwise stop the clients and export again."
        ));
    }
    output.show(&json!({"revision": revision.to_string(), "keys": exported, "leases": ttls.len()}))
}

async fn check_target(etcd: &Connection, ours: Revision) -> Outcome {
    let (revision, count) = etcd.revision_and_count().await?;
    let leases = etcd.leases(false).await?.len();

    let problem = if count > 0 || leases > 0 {
        format!("etcd has {count} keys and {leases} leases already")
    } else if revision <= ours {
        format!("etcd is at revision {revision}, so clients would see revisions go back")
    } else {
        return Ok(());
    };
    Err(Failure::new(
        Exit::Conflict,
        format!(
            "{problem}; start an empty one above revision {ours}, with `etcdutl snapshot restore \
             EMPTY.db --bump-revision {} --mark-compacted`",
            ours + 1_000_000
        ),
    ))
}

async fn grant(etcd: &Connection, id: i64, ttl: i64) -> Outcome {
    let request = LeaseGrantRequest { id, ttl };
    etcd.call::<_, LeaseGrantResponse>("/etcdserverpb.Lease/LeaseGrant", request).await.map(drop)
}

fn put_request(version: &KeyValue) -> PutRequest {
    let KeyValue { key, value, lease, .. } = version.clone();
    PutRequest { key, value, lease, ..PutRequest::default() }
}

async fn put(etcd: &Connection, version: &KeyValue) -> Outcome {
    let answer = etcd.call::<_, PutResponse>("/etcdserverpb.KV/Put", put_request(version)).await;
    answer.map(drop).map_err(|failure| {
        let key = String::from_utf8_lossy(&version.key);
        Failure::new(failure.exit, format!("the key {key:?} can't be written: {failure}"))
    })
}

async fn put_all(etcd: &Connection, versions: &[KeyValue]) -> Outcome {
    let operation = |version| RequestOp {
        request: Some(request_op::Request::RequestPut(put_request(version))),
    };

    let txn =
        TxnRequest { success: versions.iter().map(operation).collect(), ..TxnRequest::default() };
    etcd.call::<_, TxnResponse>("/etcdserverpb.KV/Txn", txn).await.map(drop)
}
