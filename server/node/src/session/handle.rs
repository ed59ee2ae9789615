//! [`Connection`] and [`Attached`]: one client as this node sees it, and its writes in order.
//!
//! Admission (step 4 in the path of a write): the client numbers its writes. A write is kept here
//! as encoded bytes until this node has applied it and answers it, and is proposed again, in order,
//! whenever it may have been lost (rules.md 11). A read waits for the writes that its session sent
//! before it. The number of unanswered writes is bounded; beyond that, a write is refused with a
//! code.
//!
//! Not here: what a write does (core/tree), when to propose again (`registry.rs`), how many calls
//! are in the log at once (`pacing.rs`), the protocols.

use std::{
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use parking_lot::{Mutex, RwLock};
use quorate_common::{
    access::explain,
    audit,
    auth::Certificate,
    counters::{Bound, Meters, Op, Outcome, Proto},
    error::RequestError,
    traces::{self, Contexts},
};
use quorate_model::{
    Code, Identity, NodeId, Refusal, SessionId, Write, Zxid, access::Grant, limits,
};
use quorate_tree::{
    Access, Body, Command, Subject, Verdict,
    access::{self, Need},
    command,
};
use tokio::time::Instant;

use super::{
    outbox::{Out, Outbox},
    pacing::{Client, Pacing},
    pending::{Pending, PendingWrites},
};
use crate::replication::propose::{Effect, Proposer};

/// The name of this module in the log and in `log.level`.
const LOG_TARGET: &str = "quorate_server::session::handle";

/// Maximum number of unanswered reads of one connection, besides its unanswered writes.
pub const READS_MAX: u64 = 1_000;

/// A request that took at least this long is logged.
const SLOW: Duration = Duration::from_secs(1);

/// One client connected to this node.
#[derive(Debug)]
pub struct Connection {
    /// Unique on this node.
    pub id: u64,
    /// The id of the node, for the log.
    pub node: NodeId,
    /// The client's protocol.
    pub proto: Proto,
    /// The client's address, for operators.
    pub peer: String,
    /// The client's name for itself, for operators.
    pub client: String,
    /// Messages that wait to be sent.
    pub outbox: Outbox,
    /// Number of reads that are admitted and not yet answered.
    pub reads: AtomicU64,
    identities: RwLock<Identities>,
    /// The client's certificate.
    certificate: OnceLock<Arc<Certificate>>,
    /// When a token or the certificate expires, in ms since the Unix epoch.
    expires_ms: AtomicU64,
    /// The identity of the super user, to whom no ACL applies.
    superuser: Option<Identity>,
    dirty: AtomicBool,
    traced: Contexts,
    attached: OnceLock<Attached>,
    /// The client whose places in the log its calls use; `None`: they are not paced.
    paced_as: Option<Arc<Client>>,
    meters: Arc<Meters>,
}

/// The identities of a client.
#[derive(Clone, Debug)]
struct Identities {
    /// For commands in the log, where a token's identity also names the entry that created the
    /// token.
    logged: Arc<[Identity]>,
    /// For all other uses.
    named: Arc<[Identity]>,
}

impl From<Vec<Identity>> for Identities {
    fn from(logged: Vec<Identity>) -> Self {
        let logged: Arc<[Identity]> = logged.into();
        Self { named: access::named(&logged), logged }
    }
}

/// A session attached to a connection of this node.
#[derive(Debug)]
pub struct Attached {
    /// Id of the session.
    pub session: SessionId,
    /// The generation that this attach started.
    pub generation: u32,
    /// Session timeout, in ms.
    pub timeout_ms: u32,
    /// The highest number of a write that was applied before the attach.
    pub last_seq: u64,
    pending_writes: Arc<Mutex<PendingWrites>>,
}

/// What admission needs to know about a write whose command is encoded.
#[derive(Clone, Copy, Debug)]
pub(super) struct Encoded {
    pub(super) xid: u64,
    seq: u64,
    pub(super) op: Op,
    effect: Effect,
    /// Size of the command.
    pub(super) bytes: usize,
}

impl Encoded {
    pub(super) fn new(xid: u64, seq: u64, write: &Write, bytes: usize) -> Self {
        Self { xid, seq, op: write.into(), effect: write.into(), bytes }
    }

    /// Returns the number of the write that follows this one.
    pub(super) fn next_seq(&self) -> Option<u64> {
        self.seq.checked_add(1)
    }
}

/// Why writes were not admitted.
#[derive(Debug)]
pub(super) enum NotAdmitted {
    /// One of them was admitted before, and is not answered yet.
    Duplicate,
    /// They would exceed a limit for unanswered writes.
    Throttled(Bound, RequestError),
    Refused(RequestError),
}

/// Returns the error for a write on a connection without a session.
pub(super) fn no_session() -> RequestError {
    RequestError::new(Code::UnknownSession, "a write needs a session: this connection has none")
}

impl Connection {
    /// Creates a connection without a session.
    pub fn new(
        id: u64,
        node: NodeId,
        proto: Proto,
        peer: String,
        client: String,
        identities: Vec<Identity>,
        meters: Arc<Meters>,
    ) -> Self {
        Self {
            id,
            node,
            proto,
            peer,
            client,
            identities: RwLock::new(identities.into()),
            certificate: OnceLock::new(),
            expires_ms: AtomicU64::new(u64::MAX),
            superuser: None,
            outbox: Outbox::new(meters.clone()),
            reads: AtomicU64::new(0),
            dirty: AtomicBool::new(false),
            traced: Contexts::default(),
            attached: OnceLock::new(),
            paced_as: None,
            meters,
        }
    }

    /// Returns the node's counters and timings.
    pub fn meters(&self) -> &Meters {
        &self.meters
    }

    /// Counts a finished request, and logs it if it was slow. `code` is `None` for success.
    pub fn ended(
        &self,
        xid: u64,
        zxid: Zxid,
        op: Op,
        outcome: Outcome,
        code: Option<Code>,
        took: Duration,
    ) {
        self.meters.request(self.proto, op, outcome, code, took);

        if self.meters.traces.is_on() {
            let session = self.attached().map_or(SessionId(0), |attached| attached.session);
            self.meters
                .traces
                .record(&self.traced, traces::Request { xid, op, session, zxid, code, took });
        }

        if took >= SLOW {
            let node = self.node;
            let session = self.attached().map_or(SessionId(0), |attached| attached.session);
            let op = op.label();
            let code = code.map_or("Ok", Code::name);
            let ms = took.as_millis() as u64;
            tracing::warn!(
                target: LOG_TARGET,
                %node,
                %session,
                xid,
                %zxid,
                op,
                code,
                ms,
                "slow request"
            );
        }
    }

    /// Remembers the trace context that a request carries, until [`Connection::ended`].
    pub fn trace(&self, xid: u64, context: &[u8]) {
        self.meters.traces.remember(&self.traced, xid, context);
    }

    /// Sets the identity of the super user.
    pub fn superuser(mut self, superuser: Option<Identity>) -> Self {
        let identities =
            with_super_identity(self.identities.get_mut().logged.to_vec(), superuser.as_ref());
        *self.identities.get_mut() = identities.into();
        self.superuser = superuser;
        self
    }

    /// Has its calls paced together with those of the same client.
    pub(super) fn paced_by(mut self, pacing: &Pacing) -> Self {
        self.paced_as = Some(pacing.client(&self.logged()));
        self
    }

    /// Records the fuel that recipes have used for one of its writes. Call it before
    /// [`Connection::answer`].
    pub(super) fn count_fuel(&self, fuel: u64) {
        if let Some(client) = &self.paced_as {
            client.count_fuel(fuel);
        }
    }

    /// Hands its calls in the log over to `pacing`, because the connection gets no more answers.
    pub(super) fn abandon_calls(&self, proposer: &Proposer, pacing: &Pacing) {
        let (Some(attached), Some(client)) = (self.attached(), &self.paced_as) else { return };
        let calls = attached.pending_writes.lock().stop_pacing();
        pacing.abandon(proposer, client, attached.session, calls);
    }

    /// Attaches a session; called once, on the apply thread, when the attach is applied.
    pub fn attach(&self, session: SessionId, generation: u32, timeout_ms: u32, last_seq: u64) {
        let pending_writes = PendingWrites::new(self.paced_as.clone());
        let attached = Attached { session, generation, timeout_ms, last_seq, pending_writes };
        assert!(self.attached.set(attached).is_ok(), "a connection is attached once");
    }

    /// Returns the attached session, if there is one.
    pub fn attached(&self) -> Option<&Attached> {
        self.attached.get()
    }

    /// Returns session and identities, for permission checks of reads and watches.
    pub fn subject(&self) -> Subject {
        Subject {
            session: self.attached().map(|a| a.session),
            identities: self.identities.read().named.clone(),
        }
    }

    /// Returns the identities for commands in the log.
    pub fn logged(&self) -> Arc<[Identity]> {
        self.identities.read().logged.clone()
    }

    /// Stores the client's certificate, and its expiry.
    pub fn set_certificate(&self, certificate: &Arc<Certificate>) {
        // This can't fail: it is called only once, when the client connects.
        let _ = self.certificate.set(certificate.clone());
        self.expires_at(u64::try_from(certificate.not_after).unwrap_or(0).saturating_mul(1_000));
    }

    /// The name of [`Self::set_certificate`] in 0.1.0.
    #[deprecated(since = "0.2.0", note = "renamed to `set_certificate`")]
    pub fn show(&self, certificate: &Arc<Certificate>) {
        self.set_certificate(certificate)
    }

    /// Returns the client's certificate, if it has one.
    pub fn certificate(&self) -> Option<&Arc<Certificate>> {
        self.certificate.get()
    }

    /// Sets when a credential of the client expires, in ms since the Unix epoch. The earliest one
    /// counts.
    pub fn expires_at(&self, ms: u64) {
        self.expires_ms.fetch_min(ms, Ordering::Relaxed);
    }

    /// Whether a credential of the client has expired.
    pub fn is_expired(&self, wall_ms: u64) -> bool {
        wall_ms >= self.expires_ms.load(Ordering::Relaxed)
    }

    /// The name of [`Self::is_expired`] in 0.1.0.
    #[deprecated(since = "0.2.0", note = "renamed to `is_expired`")]
    pub fn is_over(&self, wall_ms: u64) -> bool {
        self.is_expired(wall_ms)
    }

    /// Returns the code with which the connection is closed when its credentials end. JWTs are
    /// short-lived, so their clients are asked to connect again, and keep their session with a new
    /// one.
    pub fn code_at_expiry(&self) -> Code {
        let has_jwt = self.logged().iter().any(|identity| identity.scheme == access::JWT);
        if has_jwt { Code::Closing } else { Code::AuthFailed }
    }

    /// Closes the connection, because its credentials are no longer valid.
    pub fn close_unauthenticated(&self, why: &str) {
        let event = audit::Event::AuthFailed;
        self.audit(event, "connection", "", Some(Code::AuthFailed), Zxid(0));
        self.outbox.close(self.code_at_expiry(), why);
        self.wake();
    }

    /// Writes an action of this client to the audit log.
    pub fn audit(
        &self,
        event: audit::Event,
        action: &str,
        path: &str,
        refused: Option<Code>,
        zxid: Zxid,
    ) {
        let identities = self.identities.read().named.clone();
        let identities = &*identities;
        let address = &*self.peer;
        self.meters.audit.log(audit::Entry {
            event,
            identities,
            address,
            action,
            path,
            refused,
            zxid,
        });
    }

    /// Returns why a request was refused: a missing grant, or else an ACL. Also writes the refusal
    /// to the audit log.
    pub fn refused(&self, op: Op, needs: &[Need<'_>], granted: &Access, zxid: Zxid) -> String {
        self.refused_call(op, needs, Vec::new(), granted, zxid)
    }

    /// As [`Connection::refused`], for a request that these grants by name would allow as well.
    pub(crate) fn refused_call(
        &self,
        op: Op,
        needs: &[Need<'_>],
        by_name: Vec<Grant>,
        granted: &Access,
        zxid: Zxid,
    ) -> String {
        let identities = self.identities.read().named.clone();
        let missing = granted.missing(&identities, needs);
        let path =
            missing.as_ref().map(|grant| &*grant.path).or(needs.first().map(|need| &*need.path));
        let path = path.unwrap_or("/");
        self.audit(audit::Event::Denied, op.label(), path, Some(Code::NoAuth), zxid);

        let advised = missing.as_ref().map(|missing| granted.advise(&identities, missing, by_name));
        explain(&identities, advised.as_ref(), path)
    }

    /// Adds an authenticated identity; it applies to all requests from now on.
    ///
    /// Errors: `LimitExceeded` beyond [`limits::IDENTITIES_MAX`].
    pub fn authenticate(&self, identity: Identity) -> Result<(), RequestError> {
        let mut identities = self.identities.write();
        if identities.logged.contains(&identity) {
            return Ok(());
        }
        if identities.logged.len() >= limits::IDENTITIES_MAX {
            return Err(RequestError::new(
                Code::LimitExceeded,
                format!("too many identities on one connection: limit {}", limits::IDENTITIES_MAX),
            ));
        }
        let more = identities.logged.iter().cloned().chain([identity]).collect();
        *identities = with_super_identity(more, self.superuser.as_ref()).into();
        Ok(())
    }

    /// Marks the connection as having something to send; call it after filling the outbox. Returns
    /// `true` the first time since [`Connection::wake`]: then the caller must call that.
    pub fn mark_dirty(&self) -> bool {
        !self.dirty.swap(true, Ordering::Relaxed)
    }

    /// Wakes the connection's writer.
    pub fn wake(&self) {
        self.dirty.store(false, Ordering::Relaxed);
        self.outbox.wake();
    }

    /// Admits a write and proposes it.
    ///
    /// Errors: `UnknownSession` without a session, `TooLarge` beyond a limit (the connection has to
    /// be closed: the number is not used up, and the client is broken), `Overloaded` if too many
    /// writes of the session or the node are unanswered, `DiskLow` or `DigestSplit` while the node
    /// refuses writes (none of these uses up the number).
    pub fn submit(
        &self,
        proposer: &Proposer,
        xid: u64,
        seq: u64,
        acked: u64,
        write: &Write,
    ) -> Result<(), RequestError> {
        let attached = self.attached().ok_or_else(no_session)?;
        write.check_limits().map_err(|what| RequestError::new(Code::TooLarge, what))?;

        let body = command::encode_write(
            attached.session,
            attached.generation,
            seq,
            acked,
            &self.logged(),
            write,
        );
        self.admit(proposer, Encoded::new(xid, seq, write, body.len()), body, Instant::now())
    }

    /// As [`Connection::submit`], for a write that is encoded.
    pub(super) fn admit(
        &self,
        proposer: &Proposer,
        write: Encoded,
        body: Bytes,
        since: Instant,
    ) -> Result<(), RequestError> {
        match self.admit_all(proposer, &[write], body, since) {
            Ok(()) | Err(NotAdmitted::Duplicate) => Ok(()),
            Err(NotAdmitted::Refused(error)) => Err(error),
            Err(NotAdmitted::Throttled(bound, error)) => {
                self.meters.throttle(bound);
                Err(error)
            }
        }
    }

    /// Admits and proposes writes with consecutive numbers: all or none. `bodies` has their
    /// commands, one after another.
    pub(super) fn admit_all(
        &self,
        proposer: &Proposer,
        writes: &[Encoded],
        mut bodies: Bytes,
        since: Instant,
    ) -> Result<(), NotAdmitted> {
        let attached = self.attached().ok_or_else(|| NotAdmitted::Refused(no_session()))?;
        let (Some(first), Some(last)) = (writes.first(), writes.last()) else { return Ok(()) };

        let mut pending_writes = attached.pending_writes.lock();
        let index = pending_writes.index_from(first.seq);
        if pending_writes.unanswered().get(index).is_some_and(|pending| pending.seq <= last.seq) {
            return Err(NotAdmitted::Duplicate);
        }

        // Checked before the order of numbers: writes after a refused one skip its number, and must
        // get the same error.
        let effect = writes.iter().fold(first.effect, |effect, write| effect.max(write.effect));
        proposer.admits(effect).map_err(NotAdmitted::Refused)?;
        let next = pending_writes.submitted.max(attached.last_seq) + 1;
        if first.seq > next {
            let detail = format!("write number {} skips {next}; send {next} first", first.seq);
            return Err(NotAdmitted::Refused(RequestError::new(Code::OutOfOrder, detail)));
        }

        if pending_writes.unanswered().len() + writes.len() > limits::SESSION_WINDOW {
            let detail = format!("too many unanswered writes: limit {}", limits::SESSION_WINDOW);
            return Err(NotAdmitted::Throttled(
                Bound::Window,
                RequestError::new(Code::Overloaded, detail),
            ));
        }
        proposer
            .reserve(bodies.len())
            .map_err(|error| NotAdmitted::Throttled(Bound::Bytes, error))?;

        self.meters.write_bytes.add(bodies.len() as u64);
        if pending_writes.unanswered().is_empty() {
            pending_writes.progress = Some(since);
        }
        pending_writes.submitted = pending_writes.submitted.max(last.seq);
        for (index, &Encoded { xid, seq, op, bytes, .. }) in (index..).zip(writes) {
            let body = bodies.split_to(bytes);
            // Under the lock, so that a concurrent re-proposal cannot put a later number in front
            // of this one for good.
            pending_writes.insert(
                proposer,
                index,
                Pending { seq, xid, op, since, body, has_place: false },
            );
        }
        Ok(())
    }

    /// Handles the result of one of the session's writes, on the apply thread. Returns `true` if
    /// its writes have to be proposed again.
    pub fn answer(
        &self,
        proposer: &Proposer,
        seq: u64,
        verdict: Verdict,
        (applied, granted): (Zxid, &Access),
    ) -> bool {
        let Some(attached) = self.attached() else { return false };
        let mut pending_writes = attached.pending_writes.lock();

        let (zxid, result) = match verdict {
            Verdict::Answered { zxid, result } => (zxid, result.map_err(Ok)),
            Verdict::Ignored(Code::OutOfOrder) => return pending_writes.index_of(seq).is_some(),
            // A late copy of a write from the session's previous connection. If the session had
            // been taken from this connection, the attach that took it would have closed the
            // connection.
            Verdict::Ignored(Code::SessionMoved) => return false,
            Verdict::Ignored(code) => (applied, Err(Err(code))),
        };

        let Some(pending) = pending_writes.remove(seq) else { return false };
        let now = Instant::now();
        pending_writes.progress = Some(now);
        drop(pending_writes);

        proposer.release(pending.body.len());
        if let Some(client) = self.paced_as.as_ref().filter(|_| pending.has_place) {
            client.leave(proposer);
        }

        let xid = pending.xid;
        let (outcome, code) = match &result {
            Ok(_) => (Outcome::Done, None),
            Err(Ok(refusal)) => (Outcome::Refused, Some(refusal.code)),
            Err(Err(code)) => (Outcome::Trouble, Some(*code)),
        };
        self.ended(xid, zxid, pending.op, outcome, code, now - pending.since);

        let mut detail = String::new();
        if code == Some(Code::NoAuth) || self.meters.audit.has_writes() {
            detail = self.audited(&pending, zxid, code, granted);
        }

        match result {
            Ok(reply) => self.outbox.push(Out::Written {
                xid,
                zxid,
                result: Ok(reply),
                detail: String::new(),
            }),
            Err(Ok(refusal)) => {
                self.outbox.push(Out::Written { xid, zxid, result: Err(refusal), detail })
            }
            Err(Err(code @ Code::SessionExpired)) => {
                self.outbox.push(Out::Goodbye { code, message: code.text().into() });
            }
            Err(Err(code)) => self.outbox.push(Out::Written {
                xid,
                zxid,
                result: Err(Refusal::from(code)),
                detail,
            }),
        }
        false
    }

    /// Writes the result of a write to the audit log. Returns an explanation if it was refused for
    /// a missing permission.
    fn audited(
        &self,
        pending: &Pending,
        zxid: Zxid,
        code: Option<Code>,
        granted: &Access,
    ) -> String {
        // This node encoded the command itself, so it decodes.
        let Ok(Command { body: Body::Write { write, .. }, .. }) = Command::decode(&pending.body)
        else {
            return String::new();
        };

        let needs = access::needs_of_write(&write);
        if code == Some(Code::NoAuth) {
            let by_name = match &write {
                Write::Call(call) => {
                    access::grants_for_call(&call.instance, &call.method, &call.args)
                }
                _ => Vec::new(),
            };
            return self.refused_call(pending.op, &needs, by_name, granted, zxid);
        }
        let path = needs.first().map_or("", |need| &need.path);
        self.audit(audit::Event::Write, pending.op.label(), path, code, zxid);
        String::new()
    }

    /// Returns the number up to which writes have to be answered before a read that arrives now.
    pub fn submitted(&self) -> u64 {
        self.attached().map_or(0, |attached| attached.pending_writes.lock().submitted)
    }

    /// Counts a write that [`Connection::submit`] refused as finished.
    pub fn count_refused(&self, xid: u64, op: Op, error: &RequestError) {
        self.ended(xid, Zxid(0), op, Outcome::Trouble, Some(error.code), Duration::ZERO);
    }

    /// The name of [`Self::count_refused`] in 0.1.0.
    #[deprecated(since = "0.2.0", note = "renamed to `count_refused`")]
    pub fn turned_away(&self, xid: u64, op: Op, error: &RequestError) {
        self.count_refused(xid, op, error)
    }

    /// Whether all writes up to a number are answered.
    pub fn answered_through(&self, seq: u64) -> bool {
        seq == 0
            || self.attached().is_none_or(|attached| {
                attached
                    .pending_writes
                    .lock()
                    .unanswered()
                    .front()
                    .is_none_or(|first| first.seq > seq)
            })
    }

    /// Proposes all unanswered writes again, in order. With `stale`, only if nothing was answered
    /// since then.
    pub fn propose_again(&self, proposer: &Proposer, stale: Option<Instant>) {
        let Some(attached) = self.attached() else { return };
        let mut pending_writes = attached.pending_writes.lock();
        if pending_writes.unanswered().is_empty()
            || stale.is_some_and(|since| pending_writes.progress.is_some_and(|last| last > since))
        {
            return;
        }
        pending_writes.progress = Some(Instant::now());
        pending_writes.propose_again(proposer);
    }

    /// Returns the number of requests that were admitted and not yet answered.
    pub fn inflight(&self) -> u64 {
        let writes =
            self.attached().map_or(0, |attached| attached.pending_writes.lock().unanswered().len());
        writes as u64 + self.reads.load(Ordering::Relaxed)
    }

    /// Returns the numbers of the unanswered writes, in order.
    pub fn unanswered(&self) -> Vec<u64> {
        self.attached().map_or_else(Vec::new, |attached| {
            attached.pending_writes.lock().unanswered().iter().map(|pending| pending.seq).collect()
        })
    }

    /// Drops the unanswered writes of a closed connection. The state keeps their results for the
    /// client's next connection.
    pub fn release(&self, proposer: &Proposer) {
        self.outbox.drop_all();
        if let Some(attached) = self.attached() {
            for pending in attached.pending_writes.lock().take_all() {
                proposer.release(pending.body.len());
            }
        }
    }
}

/// Adds the identity that has every permission, if the super user's is among them. The super user's
/// own identity stays, because `auth` in an ACL means that one; it is replaced only if there is no
/// space for both.
fn with_super_identity(
    mut identities: Vec<Identity>,
    superuser: Option<&Identity>,
) -> Vec<Identity> {
    let super_user = Identity::new("super", "");
    let at = superuser
        .and_then(|superuser| identities.iter().position(|identity| identity == superuser));
    match at.filter(|_| !identities.contains(&super_user)) {
        Some(at) if identities.len() < limits::IDENTITIES_MAX => identities.insert(at, super_user),
        Some(at) => identities[at] = super_user,
        None => {}
    }
    identities
}

#[cfg(test)]
mod tests {
    use quorate_model::Reply;
    use tokio::sync::watch;

    use super::*;

    #[test]
    fn a_late_copy_of_another_connection_s_write_is_not_this_one_s() {
        let (proposer, _queue) = Proposer::new(watch::channel(Default::default()).1, 1 << 20);
        let connection = Connection::new(
            1,
            NodeId(1),
            Proto::Native,
            String::new(),
            String::new(),
            Vec::new(),
            Arc::default(),
        );

        connection.attach(SessionId(1), 2, 10_000, 4);
        let write = Write::Delete { path: "/a".into(), version: -1 };
        connection.submit(&proposer, 7, 5, 0, &write).expect("admitted");
        assert!(!connection.answer(
            &proposer,
            5,
            Verdict::Ignored(Code::SessionMoved),
            (Zxid(8), &Access::default())
        ));
        assert_eq!((connection.unanswered(), connection.outbox.is_closed()), (vec![5], false));

        let verdict = Verdict::Answered { zxid: Zxid(9), result: Ok(Reply::Deleted) };
        assert!(!connection.answer(&proposer, 5, verdict, (Zxid(9), &Access::default())));
        assert_eq!(
            (connection.unanswered(), connection.outbox.delivered_up_to()),
            (vec![], Zxid(9))
        );
    }

    /// With `OutOfOrder` instead, the client would send the second write again and again, and
    /// report the wrong error.
    #[test]
    fn while_writes_are_refused_each_gets_the_reason() {
        let (proposer, _queue) = Proposer::new(watch::channel(Default::default()).1, 1 << 20);
        let connection = Connection::new(
            1,
            NodeId(1),
            Proto::Native,
            String::new(),
            String::new(),
            Vec::new(),
            Arc::default(),
        );

        connection.attach(SessionId(1), 2, 10_000, 4);
        proposer.refuse_writes(Some(Code::DigestSplit));
        let write = Write::Delete { path: "/a".into(), version: -1 };
        for seq in [5, 6] {
            let error = connection.submit(&proposer, seq, seq, 4, &write).expect_err("held");
            assert_eq!(error.code, Code::DigestSplit, "{seq}");
        }

        proposer.refuse_writes(None);
        assert_eq!(
            connection.submit(&proposer, 6, 6, 4, &write).expect_err("a gap").code,
            Code::OutOfOrder
        );
    }

    #[test]
    fn only_the_super_user_gets_the_super_identity() {
        let root = Identity::new("digest", "super:h");
        let ann = Identity::new("digest", "ann:h");
        let super_user = Identity::new("super", "");
        let connection = |identities: Vec<Identity>, superuser: Option<&Identity>| {
            Connection::new(
                1,
                NodeId(1),
                Proto::Native,
                String::new(),
                String::new(),
                identities,
                Arc::default(),
            )
            .superuser(superuser.cloned())
        };

        let identities_of = |connection: &Connection| connection.subject().identities.to_vec();
        assert_eq!(
            identities_of(&connection(vec![root.clone()], None)),
            std::slice::from_ref(&root)
        );
        assert_eq!(
            identities_of(&connection(vec![ann.clone()], Some(&root))),
            std::slice::from_ref(&ann)
        );
        assert_eq!(
            identities_of(&connection(vec![root.clone()], Some(&root))),
            [super_user.clone(), root.clone()]
        );

        let later = connection(vec![ann], Some(&root));
        later.authenticate(root.clone()).expect("is within the limit");
        later.authenticate(Identity::new("digest", "bob:h")).expect("is within the limit");
        assert_eq!(
            identities_of(&later).iter().filter(|identity| **identity == super_user).count(),
            1
        );

        let mut many: Vec<Identity> = (1..limits::IDENTITIES_MAX)
            .map(|number| Identity::new("digest", format!("{number}:h")))
            .collect();
        many.push(root.clone());
        let full = identities_of(&connection(many, Some(&root)));
        assert!(full.len() == limits::IDENTITIES_MAX && full.contains(&super_user));
    }
}
