//! One call: who makes it, how it is answered, and the steps that most methods share.
//!
//! Not here: which method a path names (`routes.rs`).

use std::{
    ops::Deref,
    sync::{Arc, OnceLock},
    time::Duration,
};

use http::HeaderMap;
use quorate_etcd_proto::{Code, Format, Status, etcdserverpb::ResponseHeader};
use quorate_keys::{Caller, Error, Keys, Revision, Rights, Write, Written};
use tokio::time::{Instant, sleep, sleep_until};

use crate::{Backend, Finished, Peer, Shared};

/// How often a call that requires a leader checks that the node is still in service.
const LEADER_CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// A call. Its clones are the same call.
#[derive(Clone)]
pub(crate) struct Call(Arc<Details>);

pub(crate) struct Details {
    pub(crate) shared: Arc<Shared>,
    pub(crate) format: Format,
    method: &'static str,
    peer: Arc<dyn Peer>,
    token: Option<String>,
    caller: OnceLock<Caller>,
    requires_leader: bool,
    started: Instant,
    deadline: Option<Instant>,
}

impl Deref for Call {
    type Target = Details;

    fn deref(&self) -> &Details {
        &self.0
    }
}

impl Call {
    pub(crate) fn new(
        shared: Arc<Shared>,
        peer: Arc<dyn Peer>,
        method: &'static str,
        format: Format,
        headers: &HeaderMap,
    ) -> Call {
        let first_of = |names: &[&str]| names.iter().find_map(|name| headers.get(*name));
        let token = first_of(&["token", "authorization", "grpc-metadata-token"]).map(|value| {
            let token = String::from_utf8_lossy(value.as_bytes());
            token.strip_prefix("Bearer ").unwrap_or(&token).to_owned()
        });
        let requires_leader = first_of(&["hasleader", "grpc-metadata-hasleader"])
            .is_some_and(|value| value == "true");

        let started = Instant::now();
        let timeout =
            first_of(&["grpc-timeout"]).and_then(|value| parse_timeout(value.to_str().ok()?));
        Call(Arc::new(Details {
            shared,
            format,
            method,
            peer,
            token: token.filter(|token| !token.is_empty()),
            caller: OnceLock::new(),
            requires_leader,
            started,
            deadline: timeout.and_then(|timeout| started.checked_add(timeout)),
        }))
    }

    pub(crate) fn backend(&self) -> &dyn Backend {
        &*self.shared.backend
    }

    pub(crate) fn header(&self, revision: Revision) -> ResponseHeader {
        let identity = self.backend().identity();
        ResponseHeader {
            cluster_id: identity.cluster,
            member_id: identity.node,
            revision,
            raft_term: identity.term,
        }
    }

    /// Returns a header with the node's present revision.
    pub(crate) fn current_header(&self) -> Option<ResponseHeader> {
        Some(self.header(self.backend().keys().revision()))
    }

    /// Returns who calls. Refused credentials are checked again after a barrier, because another
    /// node may have issued the token from a newer state.
    pub(crate) async fn caller(&self) -> Result<&Caller, Error> {
        if let Some(caller) = self.caller.get() {
            return Ok(caller);
        }

        let mut caller = self.peer.caller(self.token.as_deref());
        if caller.is_err() && self.token.is_some() {
            self.backend().barrier().await?;
            caller = self.peer.caller(self.token.as_deref());
        }
        let caller = caller?;
        Ok(self.caller.get_or_init(|| caller))
    }

    /// Returns what the caller may do now.
    pub(crate) async fn rights(&self) -> Result<Rights, Error> {
        self.backend().rights(self.caller().await?)
    }

    /// Returns a view that includes every write that was answered before, and the rights in it.
    pub(crate) async fn latest(&self) -> Result<(Keys, Rights), Error> {
        self.backend().barrier().await?;
        self.local().await
    }

    /// Returns this node's view, which may be stale, and the rights in it.
    pub(crate) async fn local(&self) -> Result<(Keys, Rights), Error> {
        let rights = self.rights().await?;
        rights.check_authenticated()?;
        Ok((self.backend().keys(), rights))
    }

    pub(crate) async fn write(&self, write: Write) -> Result<Written, Error> {
        write.validate()?;
        self.backend().write(self.caller().await?.clone(), write).await
    }

    /// Refuses a write whose request has more bytes than the limit.
    pub(crate) fn check_size(&self, request: &impl prost::Message) -> Result<(), Error> {
        if request.encoded_len() > self.shared.options.request_bytes {
            return Err(Error::RequestTooLarge);
        }
        Ok(())
    }

    /// Runs a part of the call, unless its deadline passes, the node stops, or it requires a leader
    /// and there is none.
    pub(crate) async fn run<T>(
        &self,
        work: impl Future<Output = Result<T, Status>>,
    ) -> Result<T, Status> {
        let lacks_leader = || self.requires_leader && !self.backend().has_leader();
        if lacks_leader() {
            return Err(Error::NoLeader.into());
        }

        let leader_lost = async {
            while !lacks_leader() {
                sleep(LEADER_CHECK_INTERVAL).await;
            }
        };
        let expired = async { sleep_until(self.deadline.unwrap_or(self.started)).await };
        tokio::select! { biased;
            result = work => result,
            () = self.shared.closing.cancelled() => Err(Error::Stopped.into()),
            () = leader_lost, if self.requires_leader => Err(Error::NoLeader.into()),
            () = expired, if self.deadline.is_some() => {
                Err(Status::new(Code::DeadlineExceeded, "context deadline exceeded"))
            }
        }
    }

    /// Runs a part of the call that may never end by itself, unless the node drains.
    pub(crate) async fn until_draining<T>(
        &self,
        work: impl Future<Output = Result<T, Status>>,
    ) -> Result<T, Status> {
        self.shared.draining.run_until_cancelled(work).await.ok_or(Error::Stopped)?
    }

    /// Reports the call to the node.
    pub(crate) fn report(&self, code: Code) {
        self.peer.finished(&Finished {
            method: self.method,
            caller: self.caller.get(),
            code: code as u8,
            elapsed: self.started.elapsed(),
        });
    }

    /// Reports an open stream once more if it is refused something, for the audit log.
    pub(crate) fn report_denial(&self, status: &Status) {
        if matches!(status.code, Code::PermissionDenied | Code::Unauthenticated) {
            self.report(status.code);
        }
    }
}

/// Reads the header `grpc-timeout`: a number and a letter for its unit.
fn parse_timeout(text: &str) -> Option<Duration> {
    let (number, unit) = text.split_at_checked(text.len().checked_sub(1)?)?;
    let unit = match unit {
        "H" => Duration::from_secs(3_600),
        "M" => Duration::from_secs(60),
        "S" => Duration::from_secs(1),
        "m" => Duration::from_millis(1),
        "u" => Duration::from_micros(1),
        "n" => Duration::from_nanos(1),
        _ => return None,
    };
    unit.checked_mul(number.parse().ok()?)
}
