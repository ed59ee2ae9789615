//! Sends the log to a client while this node applies it, for `quorate recipe shadow`.
//!
//! A stream reads the next batch only when the client has taken the previous one, and doesn't keep
//! the log from being purged. So a slow client costs no memory and delays no write; its stream ends
//! instead. Not here: the state that the entries start from (`recorder.rs`).

use std::{sync::Arc, time::Duration};

use futures::{Stream, StreamExt, stream};
use quorate_common::error::RequestError;
use quorate_model::Code;
use quorate_proto::v1;
use quorate_raft::{AppliedEntries, RecordedEntry};
use tokio::sync::{Semaphore, SemaphorePermit};
use tonic::Status;

use crate::node::{Active, NodeContext};

/// Maximum number of streams of one process. Each one sends everything that the node applies.
const STREAMS_MAX: usize = 4;

/// The pause of a stream that has sent all entries, so that a busy node sends few large batches.
const PAUSE: Duration = Duration::from_millis(20);

static STREAMS: Semaphore = Semaphore::const_new(STREAMS_MAX);

/// The position of a stream.
struct Cursor {
    active: Arc<Active>,
    next_index: u64,
    has_caught_up: bool,
    _permit: SemaphorePermit<'static>,
}

impl Cursor {
    async fn next_batch(&mut self) -> Result<v1::LogBatch, Status> {
        if self.has_caught_up {
            tokio::time::sleep(PAUSE).await;
        }

        let applied = self.active.handle.applied_from(self.next_index).await;
        let applied = applied.map_err(|error| Status::unavailable(error.to_string()))?;
        let Some(AppliedEntries { entries, digest }) = applied else {
            return Err(Status::out_of_range(format!(
                "this node's log no longer has entry {}",
                self.next_index
            )));
        };

        self.next_index += entries.len() as u64;
        self.has_caught_up = digest.is_some();
        let encode = |RecordedEntry { index, term, command }| v1::LogEntry { index, term, command };
        Ok(v1::LogBatch {
            entries: entries.into_iter().map(encode).collect(),
            digest: digest.map(|digest| digest.to_string()).unwrap_or_default(),
        })
    }
}

/// Returns the stream of applied entries. It ends when the node stops, or with `OUT_OF_RANGE` if
/// the next entry is purged.
///
/// Errors: `BadArguments` for another cluster; `Overloaded` if there are too many streams.
pub(super) fn follow(
    context: &NodeContext,
    active: Arc<Active>,
    request: &v1::FollowLogRequest,
) -> Result<impl Stream<Item = Result<v1::LogBatch, Status>> + Send + use<>, RequestError> {
    if request.cluster[..] != active.handle.cluster().to_be_bytes() {
        return Err(RequestError::new(
            Code::BadArguments,
            "this node belongs to another cluster, or the cluster was restored; start again",
        ));
    }

    let permit = STREAMS.try_acquire().map_err(|_| {
        let text = format!(
            "this node sends its log to {STREAMS_MAX} shadow runs already, which is the limit; \
             end one, or ask another node"
        );
        RequestError::new(Code::Overloaded, text)
    })?;

    let next_index = request.first_index;
    let cursor = Cursor { active, next_index, has_caught_up: false, _permit: permit };
    let batches = stream::try_unfold(cursor, |mut cursor| async {
        let batch = cursor.next_batch().await?;
        Ok(Some((batch, cursor)))
    });
    Ok(batches.take_until(context.closing().clone().cancelled_owned()))
}
