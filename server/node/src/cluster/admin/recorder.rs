//! Sends recordings: a snapshot of this node and the entries that it has applied since.
//!
//! A process sends one at a time, because the entries of a recording stay in memory until they are
//! sent, even if the log has purged them meanwhile. Not here: the format (`recording.rs`), how it
//! is used (`server/src/replay.rs`, which needs no node).

use std::{io, sync::Arc};

use bytes::{Bytes, BytesMut};
use futures::{Stream, StreamExt, stream};
use quorate_common::error::RequestError;
use quorate_model::Code;
use quorate_proto::v1;
use quorate_raft::Recorded;
use quorate_seam::{File, Open};
use tokio::sync::{Semaphore, SemaphorePermit};
use tonic::Status;

use crate::{
    node::{Active, NodeContext},
    recipes::recording::{self, Entry, Head},
};

/// Size of one chunk, in bytes; an entry is not split, so a chunk may be larger.
const CHUNK_BYTES: usize = 256 * 1024;

/// Number of recordings that this process sends at the same time.
static UNDER_WAY: Semaphore = Semaphore::const_new(1);

/// A recording that is being sent.
struct Outgoing {
    head: Option<Bytes>,
    snapshot: Option<Arc<dyn File>>,
    snapshot_bytes: u64,
    snapshot_at: u64,
    entries: std::vec::IntoIter<Entry>,
    sent: u64,
    total: u64,
    _permit: SemaphorePermit<'static>,
}

impl Outgoing {
    fn piece(&mut self) -> io::Result<Option<Bytes>> {
        if let Some(head) = self.head.take() {
            return Ok(Some(head));
        }

        if let Some(file) = &self.snapshot
            && self.snapshot_at < self.snapshot_bytes
        {
            let length = CHUNK_BYTES.min((self.snapshot_bytes - self.snapshot_at) as usize);
            // A positioned read of a page-cached file: short enough for the runtime.
            let mut piece = vec![0; length];
            file.read_exact_at(&mut piece, self.snapshot_at)?;
            self.snapshot_at += length as u64;
            return Ok(Some(piece.into()));
        }

        let mut piece = BytesMut::new();
        while piece.len() < CHUNK_BYTES
            && let Some(entry) = self.entries.next()
        {
            recording::put(&mut piece, &entry);
        }
        Ok(Some(piece.freeze()).filter(|piece| !piece.is_empty()))
    }
}

/// Sends the longest recording that this node can make.
///
/// Errors: `Overloaded` while another one is sent; `DataInconsistency` if there is nothing to
/// record, or the disk fails.
pub async fn record(
    context: &Arc<NodeContext>,
    active: &Arc<Active>,
) -> Result<impl Stream<Item = Result<v1::RecordingChunk, Status>> + Send + use<>, RequestError> {
    let permit = UNDER_WAY.try_acquire().map_err(|_| {
        RequestError::new(
            Code::Overloaded,
            "this node sends a recording already; ask again, or another node",
        )
    })?;

    let failed = |error: String| {
        RequestError::new(Code::DataInconsistency, format!("the recording failed: {error}"))
    };
    let recorded = active.handle.recorded().await.map_err(|error| failed(error.to_string()))?;
    let Recorded { snapshot, entries, zxid, digest } = recorded;

    // Kept open, because a newer snapshot may replace the file meanwhile.
    let file = snapshot
        .as_ref()
        .map(|snapshot| context.seams().disk.open(snapshot.path(), Open::Read))
        .transpose();
    let file = file.map_err(|error| failed(error.to_string()))?;

    let snapshot_bytes = snapshot.as_ref().map_or(0, |snapshot| snapshot.length());
    let head = Head {
        cluster: active.handle.cluster(),
        snapshot_bytes,
        first: snapshot.as_ref().map_or(0, |snapshot| snapshot.index() + 1),
        entries: entries.len() as u64,
        zxid,
        digest,
    }
    .encode();

    let outgoing = Outgoing {
        total: head.len() as u64
            + snapshot_bytes
            + entries.iter().map(recording::length_of).sum::<u64>(),
        head: Some(head),
        snapshot: file,
        snapshot_bytes,
        snapshot_at: 0,
        entries: entries.into_iter(),
        sent: 0,
        _permit: permit,
    };

    let chunks = stream::unfold(Some(outgoing), |outgoing| async {
        let mut outgoing = outgoing?;
        match outgoing.piece() {
            Ok(None) => None,
            Ok(Some(data)) => {
                let chunk =
                    v1::RecordingChunk { offset: outgoing.sent, total: outgoing.total, data };
                outgoing.sent += chunk.data.len() as u64;
                Some((Ok(chunk), Some(outgoing)))
            }
            Err(error) => Some((Err(Status::internal(error.to_string())), None)),
        }
    });
    Ok(chunks.boxed())
}
