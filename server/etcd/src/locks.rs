//! The services Lock and Election, with the keys that etcd's Go client uses for the same purposes.
//!
//! A candidate's key is the name, `/` and its lease in hexadecimal. The lowest `create_revision`
//! wins, and each waiter watches only its predecessor and its own key. As in etcd, the errors of
//! the key space have the code Unknown here. Not here: Quorate's recipes, which don't see keys.

use bytes::Bytes;
use quorate_etcd_proto::{
    Code, Status,
    v3electionpb::{
        CampaignRequest, CampaignResponse, LeaderKey, LeaderRequest, LeaderResponse,
        ProclaimRequest, ProclaimResponse, ResignRequest, ResignResponse,
    },
    v3lockpb::{LockRequest, LockResponse, UnlockRequest, UnlockResponse},
};
use quorate_keys::{
    Compare, CompareResult, CompareTarget, DeleteRequest, Error, KeyRange, Keys, LeaseId,
    Operation, Outcome, PutRequest, RangeRequest, Response, Revision, Rights, Txn, TxnResult,
    Version, Write,
};
use tokio::{sync::oneshot, task::coop::consume_budget};

use crate::{
    body::Sink,
    call::Call,
    kv::{txn_result, unexpected_outcome},
};

/// The TTL in seconds of the lease that a candidate without one gets.
const DEFAULT_TTL_S: i64 = 60;

/// The ids of a waiter's two watches.
const OWN_KEY: i64 = 0;
const PREDECESSOR: i64 = 1;

fn unknown(error: Error) -> Status {
    Status::new(Code::Unknown, error.to_string())
}

fn not_leader() -> Status {
    Status::new(Code::Unknown, "election: not leader")
}

pub(crate) async fn lock(call: Call, request: LockRequest) -> Result<LockResponse, Status> {
    call.check_size(&request).map_err(unknown)?;
    let expired = Status::new(Code::Unknown, "mutex: session is expired");
    let (winner, revision) =
        compete(&call, request.name, request.lease, None).await?.ok_or(expired)?;
    Ok(LockResponse { header: Some(call.header(revision)), key: winner.key })
}

pub(crate) async fn unlock(call: Call, request: UnlockRequest) -> Result<UnlockResponse, Status> {
    call.check_size(&request).map_err(unknown)?;
    let (revision, _) = write(&call, Txn::of(deletion(request.key))).await?;
    Ok(UnlockResponse { header: Some(call.header(revision)) })
}

pub(crate) async fn campaign(
    call: Call,
    request: CampaignRequest,
) -> Result<CampaignResponse, Status> {
    call.check_size(&request).map_err(unknown)?;
    let won = compete(&call, request.name, request.lease, Some(request.value)).await?;
    let (leader, revision) = won.ok_or_else(not_leader)?;
    Ok(CampaignResponse { header: Some(call.header(revision)), leader: Some(leader) })
}

pub(crate) async fn proclaim(
    call: Call,
    request: ProclaimRequest,
) -> Result<ProclaimResponse, Status> {
    call.check_size(&request).map_err(unknown)?;
    let leader = request.leader.ok_or_else(missing_leader)?;
    let (revision, result) = write(&call, if_current(&leader, put(&leader, request.value))).await?;
    if !result.succeeded {
        return Err(not_leader());
    }
    Ok(ProclaimResponse { header: Some(call.header(revision)) })
}

pub(crate) async fn resign(call: Call, request: ResignRequest) -> Result<ResignResponse, Status> {
    call.check_size(&request).map_err(unknown)?;
    let leader = request.leader.ok_or_else(missing_leader)?;
    let (revision, _) = write(&call, resignation(&leader)).await?;
    Ok(ResignResponse { header: Some(call.header(revision)) })
}

fn missing_leader() -> Status {
    Status::new(Code::Unknown, "\"leader\" field must be provided")
}

pub(crate) async fn leader(call: Call, request: LeaderRequest) -> Result<LeaderResponse, Status> {
    let (keys, rights) = call.latest().await.map_err(unknown)?;
    let leader = oldest(&keys, &rights, &candidates(&request.name), keys.revision()).await?;
    let leader = leader.ok_or(Status::new(Code::Unknown, "election: no leader"))?;
    Ok(LeaderResponse { header: Some(call.header(keys.revision())), kv: Some((&leader).into()) })
}

/// Sends the leader, and then each new leader and each new value. A client that reads so slowly
/// that its position is compacted continues with the oldest revision that is left.
pub(crate) async fn observe(call: Call, request: LeaderRequest, sink: Sink) -> Result<(), Status> {
    let sink = sink.without_deadline();
    let range = candidates(&request.name);
    let subscription = call.shared.hub.subscribe();
    subscription.add(OWN_KEY, range.clone());

    let mut position = call.latest().await.map_err(unknown)?.0.revision();
    let mut sent = None;
    loop {
        let (keys, rights) = call.local().await.map_err(unknown)?;
        position = position.max(keys.boundary());
        let leader = oldest(&keys, &rights, &range, position).await?;
        let next = next_change(&keys, &range, position).await?;
        let seen = keys.revision();
        drop(keys);

        if let Some(leader) = leader.filter(|leader| sent != Some(leader.mod_revision())) {
            sent = Some(leader.mod_revision());
            let header = Some(call.header(position));
            sink.send(&LeaderResponse { header, kv: Some((&leader).into()) }).await?;
        }

        position = match next {
            Some(next) => next,
            None => loop {
                // A note may be about a change that was seen already, and hide a later one.
                let (view, notes) = subscription.take(0);
                match notes.get(&OWN_KEY) {
                    Some(noted) if view.revision() > seen => break seen.max(noted - 1),
                    _ => drop(view),
                }
                subscription.changed().await;
            },
        };
    }
}

/// Returns the first revision after `position` that changes a key in the range.
async fn next_change(
    keys: &Keys,
    range: &KeyRange,
    position: Revision,
) -> Result<Option<Revision>, Status> {
    for change in keys.changes_from(position + 1).map_err(unknown)? {
        if range.contains(change.version.key()) {
            return Ok(Some(change.revision()));
        }
        consume_budget().await;
    }
    Ok(None)
}

/// Adds a candidate and waits until it wins. Returns it with the revision at which it has won, or
/// `None` if its key was deleted before.
async fn compete(
    call: &Call,
    name: Bytes,
    lease: LeaseId,
    value: Option<Bytes>,
) -> Result<Option<(LeaderKey, Revision)>, Status> {
    let range = candidates(&name);
    call.rights().await.and_then(|rights| rights.check_read(&range)).map_err(unknown)?;

    // The key is written and removed by a task that outlives a cancelled call.
    let (entered, entry) = oneshot::channel();
    let (won, outcome) = oneshot::channel::<()>();
    let owner = call.clone();
    let keeper = tokio::spawn(async move {
        let candidate = enter(&owner, name, lease, value).await;
        let _ = entered.send(candidate.clone());
        if let (Ok(candidate), Err(_)) = (candidate, outcome.await) {
            // If this fails, the key ends with its lease.
            let _ = write(&owner, resignation(&candidate)).await;
        }
    });

    let candidate = entry.await.or(Err(Error::Stopped))??;
    match call.until_draining(wait_for_turn(call, &range, &candidate)).await {
        Ok(revision) => {
            let _ = won.send(());
            Ok(revision.map(|revision| (candidate, revision)))
        }
        // The key goes first. Otherwise the client could win with it through another node, and
        // then lose it.
        Err(status) => {
            drop(won);
            let _ = keeper.await;
            Err(status)
        }
    }
}

/// Creates a candidate's key. An existing one keeps its place, and gets the new value.
async fn enter(
    call: &Call,
    name: Bytes,
    mut lease: LeaseId,
    value: Option<Bytes>,
) -> Result<LeaderKey, Status> {
    if lease == 0 {
        let written =
            call.write(Write::Grant { id: 0, ttl: DEFAULT_TTL_S }).await.map_err(unknown)?;
        let Outcome::Granted { id, .. } = written.outcome else { return Err(unexpected_outcome()) };
        lease = id;
    }
    let sign = if lease < 0 { "-" } else { "" };
    let key = [&name, format!("/{sign}{:x}", lease.unsigned_abs()).as_bytes()].concat().into();
    let mut candidate = LeaderKey { name, key, rev: 0, lease };

    let mut txn = if_current(&candidate, put(&candidate, value.clone().unwrap_or_default()));
    txn.failure.push(Operation::Range(RangeRequest::of(KeyRange::single(candidate.key.clone()))));
    let (revision, result) = write(call, txn).await?;
    let existing = match result.responses.first() {
        Some(Response::Range { rows, .. }) => rows.iter().next(),
        _ => None,
    };
    candidate.rev = existing.as_ref().map_or(revision, Version::create_revision);

    if let (Some(existing), Some(value)) = (existing, value)
        && existing.value() != value
    {
        write(call, if_current(&candidate, put(&candidate, value))).await?;
    }
    Ok(candidate)
}

/// Returns a revision in which the candidate is the oldest, or `None` if its key is gone.
async fn wait_for_turn(
    call: &Call,
    range: &KeyRange,
    candidate: &LeaderKey,
) -> Result<Option<Revision>, Status> {
    let subscription = call.shared.hub.subscribe();
    subscription.add(OWN_KEY, KeyRange::single(candidate.key.clone()));

    let mut has_waited = false;
    loop {
        // After a wait, the barrier keeps a node that is cut off from granting an expired lock.
        let view = if has_waited { call.latest().await } else { call.local().await };
        let (keys, rights) = view.map_err(unknown)?;
        if keys.get(&candidate.key).is_none_or(|own| own.create_revision() != candidate.rev) {
            return Ok(None);
        }

        let mut predecessor: Option<Version> = None;
        for other in keys.range(&RangeRequest::of(range.clone()), &rights).map_err(unknown)?.iter()
        {
            let nearest = predecessor.as_ref().map_or(0, Version::create_revision);
            if (nearest..candidate.rev).contains(&other.create_revision()) {
                predecessor = Some(other);
            }
            consume_budget().await;
        }
        let Some(predecessor) = predecessor else { return Ok(Some(keys.revision())) };
        drop(keys);

        subscription.remove(PREDECESSOR);
        subscription.add(PREDECESSOR, KeyRange::single(Bytes::copy_from_slice(predecessor.key())));
        let created = call.backend().keys().get(predecessor.key()).map(Version::create_revision);
        if created == Some(predecessor.create_revision()) {
            subscription.changed().await;
            subscription.take(0);
        }
        has_waited = true;
    }
}

/// Returns the key that was created first, as of a revision.
async fn oldest(
    keys: &Keys,
    rights: &Rights,
    range: &KeyRange,
    revision: Revision,
) -> Result<Option<Version>, Status> {
    let request = RangeRequest { revision, ..RangeRequest::of(range.clone()) };
    let mut oldest: Option<Version> = None;
    for version in keys.range(&request, rights).map_err(unknown)?.iter() {
        if oldest.as_ref().is_none_or(|old| version.create_revision() < old.create_revision()) {
            oldest = Some(version);
        }
        consume_budget().await;
    }
    Ok(oldest)
}

async fn write(call: &Call, txn: Txn) -> Result<(Revision, TxnResult), Status> {
    txn_result(call.write(Write::Txn(txn)).await.map_err(unknown)?)
}

fn candidates(name: &[u8]) -> KeyRange {
    KeyRange::prefix(&[name, b"/"].concat())
}

/// Returns a transaction that runs an operation unless the candidate's key has been replaced.
fn if_current(candidate: &LeaderKey, operation: Operation) -> Txn {
    let compare = Compare {
        range: KeyRange::single(candidate.key.clone()),
        result: CompareResult::Equal,
        target: CompareTarget::Create(candidate.rev),
    };
    Txn { compares: vec![compare], ..Txn::of(operation) }
}

fn resignation(candidate: &LeaderKey) -> Txn {
    if_current(candidate, deletion(candidate.key.clone()))
}

fn put(candidate: &LeaderKey, value: Bytes) -> Operation {
    let key = candidate.key.clone();
    Operation::Put(PutRequest { key, value, lease: candidate.lease, ..PutRequest::default() })
}

fn deletion(key: Bytes) -> Operation {
    Operation::Delete(DeleteRequest { range: KeyRange::single(key), prev_kv: false })
}
