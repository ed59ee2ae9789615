//! Parked calls of recipes, their answers, and notices. Each is acknowledged after it has arrived.
//!
//! Not here: sending a call to the cluster (`calls.rs`).

use std::collections::{BTreeMap, BTreeSet};

use quorate_model::{CallAnswer, Code, Notice, Reply, Write, Zxid};
use quorate_proto::convert::{Body, Completed};

use super::{
    Call, Session,
    calls::{Pending, pending},
    types::{Done, Output},
};
use crate::types::error::Error;

/// Calls and notices of recipes, and what is not acknowledged yet.
pub(super) struct ParkedCalls<C> {
    /// Parked calls by their number.
    pub(super) calls: BTreeMap<u64, Parked<C>>,
    /// Answers that came before the reply that their call is parked.
    pub(super) early: BTreeMap<u64, (Zxid, CallAnswer)>,
    /// Numbers of calls whose answers have come, not acknowledged yet.
    pub(super) arrived: BTreeSet<u64>,
    /// Whether a write that only acknowledges waits to be sent.
    pub(super) acking: bool,
    /// The last notice passed on, and the last one acknowledged.
    pub(super) noticed: (Zxid, u32),
    pub(super) noticed_acked: (Zxid, u32),
}

impl<C> Default for ParkedCalls<C> {
    fn default() -> Self {
        Self {
            calls: BTreeMap::new(),
            early: BTreeMap::new(),
            arrived: BTreeSet::new(),
            acking: false,
            noticed: (Zxid(0), 0),
            noticed_acked: (Zxid(0), 0),
        }
    }
}

/// A call that the cluster has parked.
pub(super) struct Parked<C> {
    pub(super) call: Option<C>,
    pub(super) handle: u64,
    pub(super) about: String,
    pub(super) deadline: u64,
    /// Why it is being cancelled, if it is.
    pub(super) withdrawing: Option<Withdrawing>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Withdrawing {
    ByCaller,
    ByDeadline,
}

impl<C: Call> Session<C> {
    /// Cancels a call of a recipe. Its result is `Cancelled`, or its answer if that was faster.
    pub(crate) fn withdraw(&mut self, handle: u64) {
        if let Some(at) = self.calls.queue.iter().position(|pending| pending.handle == handle) {
            if let Some(pending) = self.calls.queue.remove(at) {
                let error = Error::not_done(Code::Cancelled, pending.request.about(), "");
                self.finish(pending.call, Err(error));
            }
        } else if let Some(pending) =
            self.calls.slots.iter_mut().flatten().find(|pending| pending.handle == handle)
        {
            pending.withdrawn = true;
        } else if let Some((&seq, _)) =
            self.parked.calls.iter().find(|(_, parked)| parked.handle == handle)
        {
            self.withdraw_parked(seq, Withdrawing::ByCaller, u64::MAX);
        }
    }

    /// Asks the cluster to cancel a parked call, once.
    pub(super) fn withdraw_parked(&mut self, seq: u64, why: Withdrawing, deadline: u64) {
        let Some(parked) = self.parked.calls.get_mut(&seq) else { return };
        if deadline != u64::MAX || parked.withdrawing.is_none() {
            parked.deadline = deadline;
            self.calls.next_deadline = self.calls.next_deadline.min(deadline);
        }
        if parked.withdrawing.replace(why).is_none() {
            self.calls.queue.push_back(pending(Write::Cancel { seq }, None, u64::MAX));
        }
    }

    /// Handles the answer to a parked call.
    pub(super) fn complete(&mut self, completed: Completed) {
        let Completed { seq, zxid, answer } = completed;
        self.last_zxid = self.last_zxid.max(zxid);
        if let Some(parked) = self.parked.calls.remove(&seq) {
            self.parked.arrived.insert(seq);
            self.finish(parked.call, Ok(Done { zxid, body: Body::Write(Reply::Called(answer)) }));
        } else if self
            .calls
            .slots
            .iter()
            .flatten()
            .any(|pending| pending.request.is_write() && pending.request.seq() == seq)
        {
            self.parked.early.insert(seq, (zxid, answer));
        } else {
            self.parked.arrived.insert(seq);
        }
    }

    /// Handles the cluster's reply to a cancellation.
    pub(super) fn handle_cancel_reply(&mut self, seq: u64, result: &Result<Done, Error>) {
        let Some(parked) = self.parked.calls.remove(&seq) else { return };
        let result = match result {
            Ok(Done {
                body: Body::Write(Reply::Cancelled { answer: Some((zxid, answer)) }),
                ..
            }) => Ok(Done { zxid: *zxid, body: Body::Write(Reply::Called(answer.clone())) }),
            Ok(_) => Err(match parked.withdrawing {
                Some(Withdrawing::ByDeadline) => Error::not_done(
                    Code::OperationTimeout,
                    parked.about,
                    "it was still waiting for its turn",
                ),
                _ => Error::not_done(Code::Cancelled, parked.about, ""),
            }),
            Err(error) => Err(Error::unknown(error.code(), parked.about, error.detail())),
        };
        self.finish(parked.call, result);
    }

    /// Passes on a notice from a recipe, once.
    pub(super) fn notice(&mut self, notice: Notice) {
        let at = (notice.zxid, notice.index);
        self.last_zxid = self.last_zxid.max(notice.zxid);
        if at > self.parked.noticed {
            self.parked.noticed = at;
            self.outputs.push_back(Output::Notice(notice));
        }
    }

    /// Whether something waits to be acknowledged.
    pub(super) fn has_acks(&self) -> bool {
        !self.parked.arrived.is_empty() || self.parked.noticed > self.parked.noticed_acked
    }

    /// Handles the reply that a call is parked: its number is answered, its caller still waits.
    pub(super) fn park(&mut self, pending: Pending<C>) {
        let Pending { request, call, deadline, handle, withdrawn, .. } = pending;
        let seq = request.seq();
        let unwanted = withdrawn || call.as_ref().is_none_or(Call::is_abandoned);
        self.calls.next_deadline = self.calls.next_deadline.min(deadline);
        let parked = Parked { call, handle, about: request.about(), deadline, withdrawing: None };
        self.parked.calls.insert(seq, parked);
        if let Some((zxid, answer)) = self.parked.early.remove(&seq) {
            self.complete(Completed { seq, zxid, answer });
        } else if unwanted {
            self.withdraw_parked(seq, Withdrawing::ByCaller, u64::MAX);
        }
    }
}
