//! Calls: writes are numbered and kept until they are answered; refused ones are sent again; late
//! ones are given up.
//!
//! A refusal that came from no log entry (its zxid is 0) used no number. If its code allows a
//! retry, the write is sent again until its deadline. Otherwise its number is given to an empty
//! multi, because later writes wait for it. Not here: parked calls (`parked.rs`).

use std::{collections::VecDeque, hint::black_box};

use bytes::BytesMut;
use quorate_model::{
    Code, Reply, Retry, Zxid,
    limits::{SESSION_CALLS_MAX, SESSION_WINDOW},
};
use quorate_proto::{
    convert::{Body, Malformed, Refused, Replied},
    direct::Answered,
};

use super::{
    Call, Session,
    parked::Withdrawing,
    request::Request,
    types::{Done, Output, State},
};
use crate::types::error::Error;

/// Maximum number of unanswered requests of one client; more wait here. A node accepts no more from
/// one connection.
pub const IN_FLIGHT_MAX: usize = 1_000;

/// The low bits of an xid are its index in the table of unanswered requests.
const SLOT_BITS: u32 = 10;

/// Requests, or watch orders, in one frame.
pub(super) const FRAME_MAX_REQUESTS: usize = 256;

/// A frame takes no further request once it holds this many bytes. One large write may exceed it.
const FRAME_FULL_BYTES: usize = 256 * 1024;

/// How long a call that is past its deadline waits until the cluster says whether it was answered,
/// in ms.
pub(super) const WITHDRAW_GRACE_MS: u64 = 5_000;

const _: () = assert!(IN_FLIGHT_MAX <= 1 << SLOT_BITS);
const _: () = assert!(SESSION_WINDOW == 128, "the bits of `Calls::answered` are one window");

/// The calls of a session that have no result yet.
pub(super) struct Calls<C> {
    /// Not sent yet.
    pub(super) queue: VecDeque<Pending<C>>,
    /// In flight; the low bits of an xid are the index.
    pub(super) slots: Vec<Option<Pending<C>>>,
    pub(super) free: Vec<usize>,
    pub(super) xids: u64,
    /// Number of the last write sent.
    pub(super) last_seq: u64,
    /// All writes up to this are answered.
    pub(super) acked: u64,
    /// Bit n: write `acked + 1 + n` is answered.
    pub(super) answered: u128,
    /// Xids to be sent again, before anything of the queue.
    pub(super) resend: VecDeque<u64>,
    /// Xids that were refused for now.
    pub(super) refused: Vec<u64>,
    pub(super) refused_writes: usize,
    pub(super) retry_at: Option<u64>,
    pub(super) retry_round: u32,
    /// No call's deadline is before this.
    pub(super) next_deadline: u64,
}

impl<C> Default for Calls<C> {
    fn default() -> Self {
        Self {
            queue: VecDeque::new(),
            slots: Vec::new(),
            free: Vec::new(),
            xids: 0,
            last_seq: 0,
            acked: 0,
            answered: 0,
            resend: VecDeque::new(),
            refused: Vec::new(),
            refused_writes: 0,
            retry_at: None,
            retry_round: 0,
            next_deadline: u64::MAX,
        }
    }
}

impl<C> Calls<C> {
    /// Queues a call.
    pub(super) fn add(&mut self, pending: Pending<C>) {
        self.next_deadline = self.next_deadline.min(pending.deadline);
        self.queue.push_back(pending);
    }
}

/// One call: waiting for its turn, or in flight.
pub(super) struct Pending<C> {
    pub(super) request: Request,
    /// `None` if no caller waits, but the number must still be answered.
    pub(super) call: Option<C>,
    pub(super) deadline: u64,
    /// The last answer was a refusal for now, and it was not sent again since.
    pub(super) refused: Option<Code>,
    /// The Welcome showed that this number is used: the write was applied, whatever a node answers
    /// since.
    pub(super) is_applied: bool,
    /// An empty multi that replaces a write that was given up.
    pub(super) filler: bool,
    /// For a call of a recipe: the handle with which its caller cancels it; 0 for everything else.
    pub(super) handle: u64,
    /// Its caller has cancelled it.
    pub(super) withdrawn: bool,
}

impl<C: Call> Session<C> {
    /// As [`Session::submit_call`], without a handle.
    #[cfg(test)]
    pub(crate) fn submit(&mut self, request: impl Into<Request>, call: C, deadline: u64) {
        self.submit_call(request, call, deadline, 0);
    }

    /// Submits a call. Its result comes as an [`Output::Done`], now or later, or from
    /// [`Session::receive_frame`]. [`Session::withdraw`] cancels it by `handle`, if that is not 0.
    pub(crate) fn submit_call(
        &mut self,
        request: impl Into<Request>,
        call: C,
        deadline: u64,
        handle: u64,
    ) {
        let pending = Pending { handle, ..pending(request, Some(call), deadline) };
        let error = match &self.end_reason {
            Some(end_reason) => {
                Some(end_reason.clone().map_about(|_| Some(pending.request.about())))
            }
            None if self.closing => {
                Some(Error::never(Code::ClientClosed, pending.request.about(), ""))
            }
            None if self.config.sessionless && pending.request.is_write() => Some(Error::argument(
                pending.request.about(),
                "a client without a session only reads and watches",
            )),
            None => None,
        };

        match error {
            Some(error) => self.finish(pending.call, Err(error)),
            None => self.calls.add(pending),
        }
    }

    /// Submits a read that belongs to a watch. Unlike other calls it is answered while the client
    /// stays lost.
    pub(crate) fn submit_for_watch(&mut self, request: Request, call: C, deadline: u64) {
        if self.end_reason.is_none() || request.is_write() || self.admit_reader().is_some() {
            return self.submit_call(request, call, deadline, 0);
        }
        self.calls.add(pending(request, Some(call), deadline));
    }

    pub(super) fn finish(&mut self, call: Option<C>, result: Result<Done, Error>) {
        if let Some(call) = call {
            self.outputs.push_back(Output::Done { call, result });
        }
    }

    pub(super) fn may_send(&self, next: &Pending<C>) -> bool {
        let slot = !self.calls.free.is_empty() || self.calls.slots.len() < IN_FLIGHT_MAX;
        let window = !next.request.is_write()
            || self.calls.last_seq - self.calls.acked < SESSION_WINDOW as u64;
        slot && window && self.calls.refused_writes == 0
    }

    /// Appends requests to a frame: first those to be sent again, then those that wait. Returns
    /// their number.
    pub(super) fn fill(&mut self, out: &mut BytesMut) -> usize {
        let mut count = 0;
        let start = out.len();
        let full = |count, size| count >= FRAME_MAX_REQUESTS || size - start >= FRAME_FULL_BYTES;
        while !full(count, out.len())
            && let Some(xid) = self.calls.resend.pop_front()
        {
            let Some(pending) = self.calls.slots[slot_of(xid)]
                .as_mut()
                .filter(|pending| pending.request.xid() == xid)
            else {
                continue;
            };
            pending.refused = None;
            pending.request.put(self.last_zxid, out);
            count += 1;
        }

        while self.calls.resend.is_empty()
            && !full(count, out.len())
            && let Some(next) = self.calls.queue.front()
        {
            if next.call.as_ref().is_some_and(Call::is_abandoned) && !next.request.is_close() {
                self.calls.queue.pop_front();
                continue;
            }
            if !self.may_send(next) {
                break;
            }

            let Some(mut next) = self.calls.queue.pop_front() else { break };
            let slot = self.calls.free.pop().unwrap_or_else(|| {
                self.calls.slots.push(None);
                self.calls.slots.len() - 1
            });
            self.calls.xids += 1;
            if let Some(acks) = next.request.acks() {
                acks.calls = self.parked.arrived.iter().copied().take(SESSION_CALLS_MAX).collect();
                self.parked.arrived.retain(|seq| acks.calls.binary_search(seq).is_err());
                (acks.notices_zxid, acks.notices_index) =
                    (self.parked.noticed.0.0, self.parked.noticed.1);
                self.parked.noticed_acked = self.parked.noticed;
                self.parked.acking = false;
            }

            let is_write = next.request.is_write();
            self.calls.last_seq += u64::from(is_write);
            let xid = (self.calls.xids << SLOT_BITS) | slot as u64;
            next.request.set_numbers(xid, if is_write { self.calls.last_seq } else { 0 });
            next.request.put(self.last_zxid, out);
            count += 1;
            self.calls.slots[slot] = Some(next);
        }
        count
    }

    /// Ends the calls of these replies, up to the first that is not a `get` or `set` with a caller.
    /// Returns their callers.
    pub(super) fn take_frequent(&mut self, replies: &[Answered]) -> Vec<C> {
        // The calls have left the processor's cache while they waited. This short loop reads all
        // parts of each, so that the loads overlap.
        let is_frequent = |reply: &&Answered| match self.calls.slots.get(slot_of(reply.xid.0)) {
            Some(Some(
                pending @ Pending { request: Request::Frequent(xid, _), call: Some(_), .. },
            )) => {
                black_box((pending.deadline, pending.withdrawn));
                *xid == reply.xid
            }
            _ => false,
        };

        let count = replies.iter().take_while(is_frequent).count();
        let mut callers = Vec::with_capacity(count);
        // The slot is empty if a frame has the same reply twice.
        callers.extend(
            replies[..count]
                .iter()
                .map_while(|reply| self.take_answered(slot_of(reply.xid.0), reply.zxid.0)?.call),
        );
        callers
    }

    /// Removes a call in flight that has its final reply.
    #[inline(always)]
    fn take_answered(&mut self, slot: usize, zxid: u64) -> Option<Pending<C>> {
        self.advance_last_zxid(zxid);
        self.connection.hosts.succeeded();
        let pending = self.calls.slots[slot].take()?;
        self.calls.free.push(slot);
        if pending.request.is_write() {
            self.calls.retry_round = 0;
            let answered =
                self.calls.answered | 1 << (pending.request.seq() - self.calls.acked - 1);
            self.calls.answered = answered.unbounded_shr(answered.trailing_ones());
            self.calls.acked += u64::from(answered.trailing_ones());
        }
        Some(pending)
    }

    pub(super) fn reply(
        &mut self,
        now: u64,
        xid: u64,
        zxid: u64,
        reply: Result<Replied, Malformed>,
    ) {
        let slot = slot_of(xid);
        // Nothing is found for a read that was given up, or that was answered before the connection
        // was lost.
        let Some(pending) = self.calls.slots.get_mut(slot).and_then(Option::as_mut) else { return };
        if pending.request.xid() != xid {
            return;
        }

        let is_write = pending.request.is_write();
        let result = match reply {
            Ok(Replied { result: Ok(body), .. }) => Ok(Done { zxid: Zxid(zxid), body }),
            Ok(Replied { result: Err(Refused { refusal, detail }), .. }) => match refusal.code {
                Code::SessionMoved => {
                    let wait = self
                        .hosts_failed(refusal.code.text())
                        .max(self.connection.hosts.jitter().backoff(2));
                    return self.drop_connection(now, wait);
                }
                Code::SessionExpired | Code::UnknownSession if self.identity.live.is_some() => {
                    return self.handle_loss(now, Error::never(refusal.code, "", detail));
                }
                // These conditions may last long, so the caller gets the error at once. But a
                // cancellation waits, because otherwise a later grant would have no owner.
                Code::DiskLow | Code::DigestSplit | Code::NotReadOnly
                    if is_write && !pending.is_applied && pending.request.withdraws().is_none() =>
                {
                    return self.give_up(now, slot, Error::not_done(refusal.code, "", detail));
                }
                code if code.retry() == Retry::Safe => return self.retry_later(now, slot, code),
                // It was answered before, so the number is used.
                code @ (Code::Stale | Code::ResultTooOld) => {
                    Err(Error::refused(code.into(), pending.request.about(), detail))
                }
                code if is_write && pending.is_applied && zxid == 0 => {
                    Err(Error::unknown(code, pending.request.about(), detail))
                }
                code if pending.filler && zxid == 0 => return self.retry_later(now, slot, code),
                _ if is_write && zxid == 0 => {
                    return self.give_up(now, slot, Error::refused(refusal, String::new(), detail));
                }
                code if code.retry() == Retry::Unknown && !is_write => {
                    Err(Error::not_done(code, pending.request.about(), detail))
                }
                code => {
                    let detail = if detail.is_empty() {
                        pending.request.explanation(code).into()
                    } else {
                        detail
                    };
                    Err(Error::refused(refusal, pending.request.about(), detail))
                }
            },
            Err(malformed) => Err(Error::unknown(
                malformed.code(),
                pending.request.about(),
                malformed.to_string(),
            )),
        };

        let Some(pending) = self.take_answered(slot, zxid) else { return };
        let may_be_applied = !result.as_ref().is_err_and(|error| error.retry() != Retry::Unknown);
        self.has_ephemerals |= may_be_applied && pending.request.creates_ephemeral();
        if let Some(seq) = pending.request.withdraws() {
            return self.handle_cancel_reply(seq, &result);
        }
        if let Ok(Done { body: Body::Write(Reply::Parked), .. }) = result {
            return self.park(pending);
        }

        let closed = pending.request.is_close() && result.is_ok();
        self.finish(pending.call, result);
        if closed {
            self.end(State::Closed, Error::never(Code::ClientClosed, "", ""));
        }
    }

    /// Handles a call in flight that was refused for now.
    pub(super) fn retry_later(&mut self, now: u64, slot: usize, code: Code) {
        let Some(pending) = &mut self.calls.slots[slot] else { return };
        if pending.refused.replace(code).is_none() {
            self.calls.refused.push(pending.request.xid());
            self.calls.refused_writes += usize::from(pending.request.is_write());
        }
        if self.calls.retry_at.is_none() {
            let wait = self.connection.hosts.jitter().backoff(self.calls.retry_round + 1);
            self.calls.retry_at = Some(now.saturating_add(wait));
        }
    }

    /// Gives up a write in flight that certainly did not happen and never will; its number must
    /// still be used.
    pub(super) fn give_up(&mut self, now: u64, slot: usize, error: Error) {
        let Some(pending) = &mut self.calls.slots[slot] else { return };
        let about = pending.request.about();
        let call = pending.call.take();
        pending.filler = true;
        pending.deadline = u64::MAX;
        if let Some(acks) = pending.request.acks() {
            self.parked.arrived.extend(acks.calls.iter());
            self.parked.noticed_acked = (Zxid(0), 0);
        }
        let code = error.code();
        let withdraws = pending.request.withdraws();
        pending.request.replace_by_filler();
        if let Some(seq) = withdraws {
            self.handle_cancel_reply(seq, &Err(error.clone()));
        }
        self.finish(call, Err(error.map_about(|_| Some(about))));
        self.retry_later(now, slot, code);
    }

    /// Ends the calls whose deadline has passed.
    pub(super) fn expire(&mut self, now: u64) {
        let detail = match self.state {
            State::Connected => String::new(),
            _ => format!("no connection to the cluster{}", self.last_failure_suffix()),
        };

        let mut next = u64::MAX;
        let mut overdue = Vec::new();
        let mut waiting = VecDeque::with_capacity(self.calls.queue.len());
        for pending in std::mem::take(&mut self.calls.queue) {
            if pending.deadline > now {
                next = next.min(pending.deadline);
                waiting.push_back(pending);
            } else {
                overdue.push(pending);
            }
        }
        self.calls.queue = waiting;

        let closing = overdue.iter().any(|pending| pending.request.is_close());
        for pending in overdue {
            let error =
                Error::not_done(Code::OperationTimeout, pending.request.about(), detail.clone());
            let result = if pending.request.is_close() { Ok(closed()) } else { Err(error) };
            self.finish(pending.call, result);
        }

        let mut closing = closing;
        for slot in 0..self.calls.slots.len() {
            let Some(pending) = &mut self.calls.slots[slot] else { continue };
            if pending.deadline > now {
                next = next.min(pending.deadline);
                continue;
            }
            let about = pending.request.about();
            match (pending.request.is_write(), pending.refused) {
                _ if pending.request.is_close() => {
                    let call = pending.call.take();
                    closing = true;
                    self.finish(call, Ok(closed()));
                }
                (true, Some(code)) if !pending.is_applied => {
                    let refused = Error::not_done(code, about, "not done before its deadline");
                    self.give_up(now, slot, refused);
                }
                (true, _) => {
                    pending.deadline = u64::MAX;
                    let call = pending.call.take();
                    self.finish(
                        call,
                        Err(Error::unknown(Code::OperationTimeout, about, detail.clone())),
                    );
                }
                (false, refused) => {
                    let code = refused.unwrap_or(Code::OperationTimeout);
                    let call = pending.call.take();
                    self.calls.slots[slot] = None;
                    self.calls.free.push(slot);
                    self.finish(call, Err(Error::not_done(code, about, detail.clone())));
                }
            }
        }

        let late: Vec<u64> = self
            .parked
            .calls
            .iter()
            .filter(|(_, p)| p.deadline <= now)
            .map(|(seq, _)| *seq)
            .collect();
        for seq in late {
            let Some(parked) = self.parked.calls.get_mut(&seq) else { continue };
            if parked.withdrawing.is_some() {
                // The cluster doesn't answer the cancellation in time. The request stays, so that
                // the call is still cancelled in the end.
                parked.deadline = u64::MAX;
                let call = parked.call.take();
                let about = parked.about.clone();
                self.finish(
                    call,
                    Err(Error::unknown(Code::OperationTimeout, about, detail.clone())),
                );
            } else {
                self.withdraw_parked(
                    seq,
                    Withdrawing::ByDeadline,
                    now.saturating_add(WITHDRAW_GRACE_MS),
                );
            }
        }

        self.calls.next_deadline = self
            .parked
            .calls
            .values()
            .map(|parked| parked.deadline)
            .min()
            .unwrap_or(u64::MAX)
            .min(next);

        if closing {
            // The cluster ends the session by itself, when its timeout has passed.
            self.end(State::Closed, Error::never(Code::ClientClosed, "", ""));
        }
    }
}

pub(super) fn pending<C>(
    request: impl Into<Request>,
    call: Option<C>,
    deadline: u64,
) -> Pending<C> {
    Pending {
        request: request.into(),
        call,
        deadline,
        refused: None,
        is_applied: false,
        filler: false,
        handle: 0,
        withdrawn: false,
    }
}

pub(super) fn slot_of(xid: u64) -> usize {
    (xid & ((1 << SLOT_BITS) - 1)) as usize
}

pub(super) fn closed() -> Done {
    Done { zxid: Zxid(0), body: Body::Write(Reply::Closed) }
}
