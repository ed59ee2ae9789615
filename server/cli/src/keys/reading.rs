//! Reads that take several answers: [`Pages`] of a range at one revision, and a [`Watch`].
//!
//! Not here: connecting again, which the commands decide.

use futures::channel::mpsc;
use quorate_etcd_proto::{
    etcdserverpb::{
        RangeRequest, WatchCreateRequest, WatchProgressRequest, WatchRequest, WatchResponse,
        watch_request::RequestUnion,
    },
    mvccpb::{Event, KeyValue},
};
use quorate_keys::{Error, KeyRange, Revision};
use tonic::{Status, Streaming};

use super::{Connection, range_request, revision_of};
use crate::exit::Outcome;

/// Number of keys in a page.
const PAGE_KEYS: i64 = 500;

/// The keys of a range, in pages that all show the same revision.
pub struct Pages<'a> {
    connection: &'a Connection,
    /// `None` after the last page.
    request: Option<RangeRequest>,
    revision: Revision,
}

impl<'a> Pages<'a> {
    /// Reads at `revision`, or at the current one for 0.
    pub fn new(connection: &'a Connection, range: &KeyRange, revision: Revision) -> Self {
        let request = RangeRequest { limit: PAGE_KEYS, ..range_request(range) };
        Self { connection, request: Some(request), revision }
    }

    /// The revision that is read. If it wasn't given, it is known after the first page.
    pub fn revision(&self) -> Revision {
        self.revision
    }

    /// Returns the next page, which is never empty; `None` at the end.
    ///
    /// Errors: the revision has been compacted meanwhile; those of the connection.
    pub async fn next(&mut self) -> Outcome<Option<Vec<KeyValue>>> {
        let Some(request) = self.request.take() else { return Ok(None) };
        let request = RangeRequest { revision: self.revision, ..request };
        let answer = self.connection.range(request.clone()).await?;
        if self.revision == 0 {
            self.revision = revision_of(answer.header);
        }

        let Some(last) = answer.kvs.last() else { return Ok(None) };
        let key = [&last.key[..], &[0]].concat().into();
        self.request = answer.more.then_some(RangeRequest { key, ..request });
        Ok(Some(answer.kvs))
    }
}

/// One watch on a stream of its own.
pub struct Watch {
    connection: Connection,
    requests: mpsc::UnboundedSender<WatchRequest>,
    answers: Streaming<WatchResponse>,
    reached: Revision,
}

impl Watch {
    /// Watches the changes from the revision `start` on, or from now on for 0. Events have the
    /// previous versions.
    ///
    /// Errors: a missing permission; those of the connection.
    pub async fn open(connection: &Connection, range: &KeyRange, start: Revision) -> Outcome<Self> {
        let create = RequestUnion::CreateRequest(WatchCreateRequest {
            key: range.key.clone(),
            range_end: range.end.clone(),
            start_revision: start,
            prev_kv: true,
            ..WatchCreateRequest::default()
        });
        let (requests, sent) = mpsc::unbounded();
        send(&requests, create);

        let answers = connection.stream("/etcdserverpb.Watch/Watch", sent).await?;
        let mut watch = Self { connection: connection.clone(), requests, answers, reached: 0 };
        let created = watch.receive().await?;
        watch.reached = if start > 0 { start - 1 } else { revision_of(created.header) };
        Ok(watch)
    }

    /// The revision up to which all events have been returned.
    pub fn reached(&self) -> Revision {
        self.reached
    }

    /// Returns the events of the next revisions. It returns none if the server only reports
    /// progress.
    ///
    /// Errors: the next revision has been compacted; Unreachable if the server has fallen silent.
    pub async fn next(&mut self) -> Outcome<Vec<Event>> {
        let answer = self.receive().await?;
        let last = answer.events.last().and_then(|event| event.kv.as_ref());
        let reached = last.map_or(revision_of(answer.header), |version| version.mod_revision);
        self.reached = self.reached.max(reached);
        Ok(answer.events)
    }

    async fn receive(&mut self) -> Outcome<WatchResponse> {
        // A server that has nothing to report must still answer a progress request.
        let patience = self.connection.timeout();
        let mut received = tokio::time::timeout(patience, self.answers.message()).await;
        if received.is_err() {
            send(&self.requests, RequestUnion::ProgressRequest(WatchProgressRequest {}));
            received = tokio::time::timeout(patience, self.answers.message()).await;
        }

        let refusal = match received {
            Ok(Ok(Some(answer))) if answer.compact_revision != 0 => {
                Status::out_of_range(Error::Compacted.to_string())
            }
            Ok(Ok(Some(answer))) if answer.canceled => {
                let reason = &answer.cancel_reason;
                Status::unknown(reason.rsplit_once("desc = ").map_or(&reason[..], |(_, text)| text))
            }
            Ok(Ok(Some(answer))) => return Ok(answer),
            Ok(Ok(None)) => Status::unavailable("the server has ended the watch"),
            Ok(Err(status)) => status,
            Err(_) => Status::unavailable("the server doesn't answer"),
        };
        Err(self.connection.failure(refusal))
    }
}

fn send(requests: &mpsc::UnboundedSender<WatchRequest>, request: RequestUnion) {
    // If the stream has ended, the next read reports why.
    let _ = requests.unbounded_send(WatchRequest { request_union: Some(request) });
}
