//! The fields of the answers that contain keys: those of the service KV, events, and a lease.
//!
//! Tests compare them with the generated messages. Not here: how they are cut into pieces
//! (`answer.rs`).

use std::sync::Arc;

use bytes::Bytes;
use quorate_keys::{Change, LeaseId, Response, TxnResult, Version};

use crate::{
    Answer, Format, answer::List, etcdserverpb::ResponseHeader, fields::Item, mvccpb::KeyValue,
};

impl Answer {
    /// Returns the answer to a single Range, Put, DeleteRange or Txn.
    pub fn response(format: Format, header: &ResponseHeader, response: Response) -> Answer {
        Answer::build(format, |answer| answer.put_response(header, response))
    }

    /// Returns a `WatchResponse` with events. `fragment` says that the next one continues it.
    pub fn events(format: Format, header: &ResponseHeader, events: Events) -> Answer {
        let Events { watch_id, changes, with_previous, fragment } = events;
        Answer::build(format, |answer| {
            answer.fields().header(header);
            answer.fields().signed((2, "watch_id"), watch_id);
            answer.fields().flag((7, "fragment"), fragment);
            answer.list((11, "events"), List::Events { changes, with_previous });
        })
    }

    /// Returns a `RangeStreamResponse`. Only the last one has an `end`.
    pub fn range_part(
        format: Format,
        versions: Arc<[Version]>,
        keys_only: bool,
        end: Option<RangeEnd>,
    ) -> Answer {
        Answer::build(format, |answer| {
            answer.message((1, "range_response"), |answer| {
                if let Some(end) = &end {
                    answer.fields().header(&end.header);
                }
                answer.list((2, "kvs"), List::Versions { versions, keys_only });
                if let Some(end) = &end {
                    answer.fields().flag((3, "more"), end.more);
                    answer.fields().signed((4, "count"), end.count);
                }
            });
        })
    }

    /// Returns a `LeaseTimeToLiveResponse`.
    pub fn time_to_live(format: Format, header: &ResponseHeader, lease: LeaseState) -> Answer {
        Answer::build(format, |answer| {
            answer.fields().header(header);
            answer.fields().signed((2, "ID"), lease.id);
            answer.fields().signed((3, "TTL"), lease.seconds_left);
            answer.fields().signed((4, "grantedTTL"), lease.granted_ttl);
            answer.list((5, "keys"), List::Keys(lease.keys.into()));
        })
    }

    fn put_response(&mut self, header: &ResponseHeader, response: Response) {
        self.fields().header(header);
        match response {
            Response::Range { rows, .. } => {
                let more = rows.more();
                let count = rows.count();
                self.list((2, "kvs"), List::Rows(rows));
                self.fields().flag((3, "more"), more);
                self.fields().signed((4, "count"), count);
            }
            Response::Put { previous: None, .. } => {}
            Response::Put { previous: Some(previous), .. } => {
                self.fields().version((2, "prev_kv"), &previous);
            }
            Response::Delete { deleted, previous, .. } => {
                self.fields().signed((2, "deleted"), deleted);
                self.list((3, "prev_kvs"), List::Rows(previous));
            }
            Response::Txn(TxnResult { succeeded, responses }) => {
                self.fields().flag((2, "succeeded"), succeeded);
                self.messages((3, "responses"), responses, Answer::put_operation);
            }
        }
    }

    /// Adds the content of a `ResponseOp`. Its header has only the revision so far.
    fn put_operation(&mut self, response: Response) {
        let (field, revision) = match &response {
            Response::Range { revision, .. } => ((1, "response_range"), *revision),
            Response::Put { revision, .. } => ((2, "response_put"), *revision),
            Response::Delete { revision, .. } => ((3, "response_delete_range"), *revision),
            Response::Txn(_) => ((4, "response_txn"), 0),
        };
        let header = ResponseHeader { revision, ..ResponseHeader::default() };
        self.message(field, |answer| answer.put_response(&header, response));
    }
}

/// The events of one message to a watch.
pub struct Events {
    /// The id of the watch on its stream.
    pub watch_id: i64,
    /// The changes, in order.
    pub changes: Arc<[Change]>,
    /// Whether the watch has asked for previous versions.
    pub with_previous: bool,
    /// Whether the next message continues this one.
    pub fragment: bool,
}

/// What a client learns about a lease.
#[derive(Debug)]
pub struct LeaseState {
    /// Its id.
    pub id: LeaseId,
    /// The time until it ends; -1 if it doesn't exist.
    pub seconds_left: i64,
    /// The seconds that a keep-alive gives it.
    pub granted_ttl: i64,
    /// The versions whose keys are listed.
    pub keys: Vec<Version>,
}

/// What only the last part of a streamed range has.
#[derive(Debug, Clone, Copy)]
pub struct RangeEnd {
    /// The header of the whole answer.
    pub header: ResponseHeader,
    /// Whether the limit has left keys out.
    pub more: bool,
    /// The number of keys in the range.
    pub count: i64,
}

/// Returns the bytes that a change adds to a `WatchResponse` in protobuf.
pub fn event_len(change: &Change, with_previous: bool) -> usize {
    let previous = change.previous.clone().filter(|_| with_previous);
    let event = Item::Event { version: change.version.clone(), previous };
    crate::fields::nested_len(event.encoded_len())
}

impl From<&Version> for KeyValue {
    fn from(version: &Version) -> Self {
        KeyValue {
            key: Bytes::copy_from_slice(version.key()),
            create_revision: version.create_revision(),
            mod_revision: version.mod_revision(),
            version: version.version(),
            value: Bytes::copy_from_slice(version.value()),
            lease: version.lease(),
        }
    }
}
