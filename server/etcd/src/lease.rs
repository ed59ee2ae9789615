//! The service Lease.
//!
//! A keep-alive is answered only after the leader has confirmed it, and the stream is read on
//! meanwhile. Not here: deadlines and expiry, which are the leader's.

use bytes::Bytes;
use futures::{StreamExt, stream::FuturesOrdered};
use quorate_etcd_proto::{
    Answer, LeaseState, Status,
    etcdserverpb::{
        LeaseGrantRequest, LeaseGrantResponse, LeaseKeepAliveRequest, LeaseKeepAliveResponse,
        LeaseLeasesRequest, LeaseLeasesResponse, LeaseRevokeRequest, LeaseRevokeResponse,
        LeaseStatus, LeaseTimeToLiveRequest,
    },
};
use quorate_keys::{Error, KeyRange, Keys, LeaseId, Outcome, Rights, Write};
use tokio::task::coop::consume_budget;

use crate::{body::Sink, call::Call, requests::Requests};

/// The keep-alives of one stream that may wait for the leader at once.
const OPEN_KEEP_ALIVES_MAX: usize = 1_024;

pub(crate) async fn grant(
    call: Call,
    request: LeaseGrantRequest,
) -> Result<LeaseGrantResponse, Status> {
    let written = call.write(Write::Grant { id: request.id, ttl: request.ttl }).await?;
    let Outcome::Granted { id, ttl } = written.outcome else {
        return Err(crate::kv::unexpected_outcome());
    };
    let header = Some(call.header(written.revision));
    Ok(LeaseGrantResponse { header, id, ttl, error: String::new() })
}

pub(crate) async fn revoke(
    call: Call,
    request: LeaseRevokeRequest,
) -> Result<LeaseRevokeResponse, Status> {
    let written = call.write(Write::Revoke { id: request.id }).await?;
    Ok(LeaseRevokeResponse { header: Some(call.header(written.revision)) })
}

/// Answers in the order of the requests. After the client has closed its half, it answers what is
/// open and ends.
pub(crate) async fn keep_alive(
    call: Call,
    mut requests: Requests,
    sink: Sink,
) -> Result<(), Status> {
    let mut open = FuturesOrdered::new();
    let mut is_reading = true;
    loop {
        let has_room = open.len() < OPEN_KEEP_ALIVES_MAX;
        tokio::select! { biased;
            Some(renewed) = open.next() => sink.send(&renewed?).await?,
            request = requests.next::<LeaseKeepAliveRequest>(), if is_reading && has_room => {
                match request? {
                    Some(request) => open.push_back(renew(&call, request.id)),
                    None => is_reading = false,
                }
            }
            else => return Ok(()),
        }
    }
}

async fn renew(call: &Call, id: LeaseId) -> Result<LeaseKeepAliveResponse, Error> {
    let (keys, rights) = call.local().await?;
    check_keys(&keys, id, &rights, Rights::check_write).await?;
    drop(keys);

    let ttl = call.backend().keep_alive(id).await?;
    Ok(LeaseKeepAliveResponse { header: call.current_header(), id, ttl })
}

pub(crate) async fn time_to_live(
    call: Call,
    request: LeaseTimeToLiveRequest,
) -> Result<Answer, Status> {
    let id = request.id;
    let (keys, rights) = call.latest().await?;
    if request.keys {
        check_keys(&keys, id, &rights, Rights::check_read).await?;
    }

    let mut state = LeaseState { id, seconds_left: -1, granted_ttl: 0, keys: Vec::new() };
    if let Some(lease) = keys.lease(id)
        && let Some(seconds_left) = call.backend().time_to_live(id).await?
    {
        state.seconds_left = seconds_left;
        state.granted_ttl = lease.ttl();
        for version in lease.keys().take_while(|_| request.keys) {
            state.keys.push(version.clone());
            consume_budget().await;
        }
    }
    Ok(Answer::time_to_live(call.format, &call.header(keys.revision()), state))
}

pub(crate) async fn list(call: Call, _: LeaseLeasesRequest) -> Result<LeaseLeasesResponse, Status> {
    let (keys, rights) = call.latest().await?;
    let mut leases = Vec::new();
    for (id, _) in keys.leases() {
        check_keys(&keys, id, &rights, Rights::check_read).await?;
        leases.push(LeaseStatus { id });
        consume_budget().await;
    }
    Ok(LeaseLeasesResponse { header: Some(call.header(keys.revision())), leases })
}

/// Checks a permission for each key of a lease.
async fn check_keys(
    keys: &Keys,
    id: LeaseId,
    rights: &Rights,
    check: fn(&Rights, &KeyRange) -> Result<(), Error>,
) -> Result<(), Error> {
    if check(rights, &KeyRange::all()).is_ok() {
        return Ok(());
    }

    let Some(lease) = keys.lease(id) else { return Ok(()) };
    for version in lease.keys() {
        check(rights, &KeyRange::single(Bytes::copy_from_slice(version.key())))?;
        consume_budget().await;
    }
    Ok(())
}
