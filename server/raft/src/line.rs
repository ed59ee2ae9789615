//! A line: a permanent connection between two nodes that carries frames in both directions, without
//! gRPC.
//!
//! Steps 5 and 6 in the path of a write use lines: replication, and commands that a follower
//! forwards to the leader. The first frame has the purpose of the line and the sender. The receiver
//! answers with an empty frame of the same kind, or with a refusal. After that, both sides send
//! frames at any time. The bytes are those of `quorate_proto::frame`, on the port that the peers'
//! gRPC uses, too. Not here: which node may connect to which (`server.rs`), and timeouts: each use
//! of a line has its own.

use std::io;

use bytes::Bytes;
use futures::{SinkExt, StreamExt};
use quorate_proto::{frame::Frames, v1::Frame};
use quorate_seam::Stream;
use tokio_util::codec::Framed;

use crate::network::{frame, kind};

/// The frames of a line, in both directions.
pub(super) type Line = Framed<Stream, Frames<Frame>>;

/// Opens a line on a new connection. Has no timeout of its own.
///
/// Errors: `PermissionDenied` with the peer's own sentence if it refuses; otherwise those of the
/// connection.
pub(super) async fn open(stream: Stream, kind: u32, hello: Bytes) -> io::Result<Line> {
    let mut line = Line::new(stream, Frames::default());
    line.send(frame(kind, hello)).await?;
    match line.next().await.transpose()? {
        Some(answer) if answer.kind == kind => Ok(line),
        Some(answer) if answer.kind == kind::REFUSED => Err(io::Error::new(
            io::ErrorKind::PermissionDenied,
            String::from_utf8_lossy(&answer.data).into_owned(),
        )),
        Some(answer) => Err(io::Error::other(format!(
            "a line of kind {kind} was answered by kind {}",
            answer.kind
        ))),
        None => Err(io::Error::new(
            io::ErrorKind::UnexpectedEof,
            "the peer closed the connection without an answer",
        )),
    }
}
