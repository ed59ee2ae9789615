//! [`RequestBody`]: the body of a gRPC request, with a time limit and a common memory limit for its
//! messages.
//!
//! tonic keeps what has arrived of a message until it is complete. So a message must be complete 15
//! s after its first byte, and large ones count as the node's partial frames, as on the native port
//! without HTTP/2 (`protocol/native/plain.rs`). Not here: the maximum length of a message, which
//! tonic checks.

use std::{
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
};

use bytes::Bytes;
use hyper::body::{Frame, SizeHint};
use quorate_common::partial::{FRAME_DEADLINE, PartialFrame, PartialFrames, SMALL_BYTES};
use tokio::time::{Instant, Sleep, sleep_until};
use tonic::{Status, body::Body};

/// Size of the header of a message: whether it is compressed, and its length.
const HEAD_BYTES: usize = 5;

/// The current position of a byte stream within gRPC's messages.
#[derive(Debug, Default)]
struct Position {
    /// The header of the current message, and how many of its bytes have arrived.
    head: [u8; HEAD_BYTES],
    head_bytes: usize,
    /// The bytes of the current message that have arrived, and those that are still missing.
    arrived: usize,
    missing: usize,
}

impl Position {
    fn advance(&mut self, mut data: &[u8]) {
        while !data.is_empty() {
            let count = if self.missing == 0 {
                let count = data.len().min(HEAD_BYTES - self.head_bytes);
                self.head[self.head_bytes..][..count].copy_from_slice(&data[..count]);
                self.head_bytes += count;
                if self.head_bytes == HEAD_BYTES {
                    let [_, length @ ..] = self.head;
                    (self.head_bytes, self.missing) = (0, u32::from_be_bytes(length) as usize);
                }
                count
            } else {
                let count = data.len().min(self.missing);
                (self.arrived, self.missing) = (self.arrived + count, self.missing - count);
                count
            };

            if self.missing == 0 {
                self.arrived = 0;
            }
            data = &data[count..];
        }
    }

    fn is_within(&self) -> bool {
        self.missing > 0 || self.head_bytes > 0
    }
}

/// A request's body on its way to tonic.
pub(crate) struct RequestBody {
    body: Body,
    partials: Arc<PartialFrames>,
    partial: Option<PartialFrame>,
    position: Position,
    /// Set while a message is incomplete and no data arrive.
    deadline: Option<Pin<Box<Sleep>>>,
    /// When the current message began.
    begun: Option<Instant>,
}

impl RequestBody {
    pub(crate) fn new(body: Body, partials: Arc<PartialFrames>) -> Self {
        Self {
            body,
            partials,
            partial: None,
            position: Position::default(),
            deadline: None,
            begun: None,
        }
    }
}

impl hyper::body::Body for RequestBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let this = &mut *self;
        if this.position.arrived > SMALL_BYTES {
            let Position { arrived, missing, .. } = this.position;
            let partial =
                this.partial.get_or_insert_with(|| this.partials.begin(arrived + missing));
            if let Err(given_up) = ready!(partial.poll_more(cx, arrived)) {
                return Poll::Ready(Some(Err(Status::resource_exhausted(given_up.to_string()))));
            }
        }

        let Poll::Ready(frame) = Pin::new(&mut this.body).poll_frame(cx) else {
            let Some(begun) = this.begun else { return Poll::Pending };
            let deadline =
                this.deadline.get_or_insert_with(|| Box::pin(sleep_until(begun + FRAME_DEADLINE)));
            ready!(deadline.as_mut().poll(cx));
            return Poll::Ready(Some(Err(Status::deadline_exceeded(
                "a message did not arrive within 15 s",
            ))));
        };

        if let Some(Ok(frame)) = &frame
            && let Some(data) = frame.data_ref()
        {
            this.position.advance(data);
            this.deadline = None;
            if this.position.arrived <= SMALL_BYTES {
                this.partial = None;
            }
            this.begun = this.position.is_within().then(|| this.begun.unwrap_or_else(Instant::now));
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_are_followed_however_they_are_cut() {
        let bytes: Vec<u8> =
            [&[0, 0, 0, 0, 3, 1, 2, 3][..], &[0, 0, 0, 0, 0], &[0, 0, 0, 1, 0]].concat();
        for piece in 1..bytes.len() {
            let mut position = Position::default();
            assert!(!position.is_within());
            bytes.chunks(piece).for_each(|piece| position.advance(piece));
            assert_eq!(
                (position.missing, position.arrived, position.is_within()),
                (256, 0, true),
                "{piece}"
            );
            position.advance(&[7; 255]);
            assert_eq!((position.missing, position.arrived), (1, 255));
            position.advance(&[7]);
            assert!(!position.is_within() && position.arrived == 0);
        }
    }
}
