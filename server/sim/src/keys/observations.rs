//! [`Observations`]: all that the clients of keys have sent and seen, and the history of the nodes.
//!
//! Not here: making them (`workload.rs`) and judging them (`checks`).

use std::collections::BTreeMap;

use quorate_etcd_proto::{
    etcdserverpb::{TxnRequest, TxnResponse, request_op::Request, response_op::Response},
    mvccpb::Event,
};
use quorate_keys::{Error, KeyRange};
use tokio::time::Instant;

use super::{
    client::Failure,
    history::{History, is_deletion},
};

#[derive(Default)]
pub(super) struct Observations {
    pub(super) history: History,
    /// Reads and writes in the order in which they ended. A Put or a Range is a transaction here.
    pub(super) operations: Vec<Operation>,
    /// The requested boundaries, and the revisions in the answers.
    pub(super) compactions: Vec<Exchange<i64, i64>>,
    pub(super) watchers: BTreeMap<usize, Watcher>,
    /// The leases whose grant was answered, by id.
    pub(super) leases: BTreeMap<i64, Lease>,
    /// The refusals for which no client has given a reason.
    pub(super) unexpected: Vec<String>,
}

/// A call that has ended.
#[derive(Debug)]
pub(super) struct Exchange<Q, A> {
    pub(super) begun: Instant,
    pub(super) ended: Instant,
    pub(super) request: Q,
    pub(super) result: Result<A, Failure>,
}

pub(super) type Operation = Exchange<TxnRequest, TxnResponse>;

/// What a watcher has received, over all its connections.
pub(super) struct Watcher {
    pub(super) range: KeyRange,
    pub(super) received: Vec<(Instant, Watched)>,
}

#[derive(Debug)]
pub(super) enum Watched {
    /// The events of one message; there is at least one.
    Events(Vec<Event>),
    Progress(i64),
    /// The watch was cancelled with this boundary.
    Compacted(i64),
}

pub(super) struct Lease {
    /// The time until which its holder has relied on it.
    pub(super) deadline: Instant,
    /// When a node has answered that it doesn't exist.
    pub(super) denied: Option<Instant>,
}

impl<Q, A> Exchange<Q, A> {
    /// Whether it is certain that the request has changed nothing.
    pub(super) fn is_refused(&self) -> bool {
        matches!(self.result, Err(Failure::Refused(_)))
    }

    pub(super) fn is_refused_with(&self, error: Error) -> bool {
        self.result.as_ref().is_err_and(|failure| failure.is(error))
    }
}

impl Operation {
    /// Returns the revision in the header of the answer.
    pub(super) fn revision(&self) -> Option<i64> {
        Some(self.result.as_ref().ok()?.header.unwrap_or_default().revision)
    }

    /// Whether the answer says that keys have changed.
    pub(super) fn has_written(&self) -> bool {
        let mut responses = self.result.iter().flat_map(|answer| &answer.responses);
        responses.any(|operation| match &operation.response {
            Some(Response::ResponsePut(_)) => true,
            Some(Response::ResponseDeleteRange(delete)) => delete.deleted > 0,
            _ => false,
        })
    }

    /// Returns the revision that it reads, if it names one. Such a request has no conditions.
    pub(super) fn named_revision(&self) -> Option<i64> {
        self.request.success.iter().find_map(|operation| match &operation.request {
            Some(Request::RequestRange(read)) if read.revision > 0 => Some(read.revision),
            _ => None,
        })
    }
}

impl Watched {
    /// Returns the first revision that the watcher asks for after this message.
    pub(super) fn next_revision(&self) -> i64 {
        match self {
            Watched::Events(events) => {
                let last = events.last().and_then(|event| event.kv.as_ref());
                last.map_or(0, |version| version.mod_revision) + 1
            }
            Watched::Progress(revision) => revision + 1,
            Watched::Compacted(boundary) => *boundary,
        }
    }
}

impl Watcher {
    /// Returns the first revision that it hasn't seen.
    pub(super) fn next_revision(&self) -> i64 {
        self.received.last().map_or(1, |(_, message)| message.next_revision())
    }

    /// Returns each message with its time, and the revision that the watcher needed next then.
    pub(super) fn messages(&self) -> impl Iterator<Item = (i64, Instant, &Watched)> {
        self.received.iter().scan(1, |next, (time, message)| {
            Some((std::mem::replace(next, message.next_revision()), *time, message))
        })
    }
}

impl Observations {
    pub(super) fn answered(&self) -> usize {
        self.operations.iter().filter(|operation| operation.result.is_ok()).count()
    }

    /// Returns the boundaries of the compactions that may have happened by this time.
    pub(super) fn possible_boundaries(&self, time: Instant) -> impl Iterator<Item = i64> {
        let begun = self.compactions.iter().filter(move |call| call.begun <= time);
        begun.filter(|call| !call.is_refused()).map(|call| call.request)
    }

    /// Returns the highest boundary that was acknowledged before this time, or 0.
    pub(super) fn certain_boundary(&self, time: Instant) -> i64 {
        let ended = self.compactions.iter().filter(|call| call.ended < time);
        ended.filter(|call| call.result.is_ok()).map(|call| call.request).max().unwrap_or(0)
    }

    /// Counts the cases that the checks are about. A check proves nothing in a run without them.
    pub(super) fn cases(&self) -> BTreeMap<&'static str, usize> {
        let calls = |is_case: fn(&Operation) -> bool| {
            self.operations.iter().filter(|call| is_case(call)).count()
        };
        let received = self.watchers.values().flat_map(|watcher| &watcher.received);
        let cancelled = received.filter(|(_, message)| matches!(message, Watched::Compacted(_)));
        let revisions = || self.history.iter().map(|(_, revision)| &revision.changes);
        let deleting = revisions().filter(|changes| changes.iter().any(is_deletion));

        BTreeMap::from([
            ("swaps", calls(|call| !call.request.compare.is_empty() && call.has_written())),
            ("conflicts", calls(|call| call.result.as_ref().is_ok_and(|txn| !txn.succeeded))),
            ("old reads", calls(|call| call.named_revision().is_some() && call.result.is_ok())),
            ("compacted reads", calls(|call| call.is_refused_with(Error::Compacted))),
            ("compactions", self.compactions.iter().filter(|call| call.result.is_ok()).count()),
            ("cancelled watches", cancelled.count()),
            ("revisions of several keys", revisions().filter(|changes| changes.len() > 1).count()),
            ("deletions", deleting.count()),
            ("leases", self.leases.len()),
        ])
    }
}
