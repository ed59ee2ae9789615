//! One direction of a simulated connection: bytes with a time of arrival, in order, never lost.
//!
//! Guarantees, as with TCP: if the direction is cut, bytes wait and arrive after the heal; the end
//! of the stream comes after all bytes; a reset is noticed at once, unless the direction is cut.
//! Not here: which directions are cut.

use std::collections::VecDeque;
use std::task::Waker;
use tokio::time::Instant;

/// Maximum number of bytes on the way in one direction before the writer has to wait, like the size
/// of socket buffers.
pub(super) const WINDOW: usize = 1 << 20;

#[derive(Debug)]
pub(super) struct Pipe {
    /// Index of the sending host, and of the receiving one.
    pub(super) from: usize,
    pub(super) to: usize,
    pub(super) chunks: VecDeque<(Instant, Vec<u8>)>,
    /// Number of bytes of the first chunk that were already read.
    pub(super) read: usize,
    pub(super) bytes: usize,
    /// When the reader sees that the writer has closed, after all chunks.
    pub(super) end: Option<Instant>,
    /// Whether the connection was reset by a failed host.
    pub(super) reset: bool,
    /// Whether the reading end is closed.
    pub(super) reader_gone: bool,
    pub(super) last_arrival: Instant,
    pub(super) reader: Option<Waker>,
    pub(super) writer: Option<Waker>,
}

impl Pipe {
    pub(super) fn new(from: usize, to: usize) -> Pipe {
        Pipe {
            from,
            to,
            chunks: VecDeque::new(),
            read: 0,
            bytes: 0,
            end: None,
            reset: false,
            reader_gone: false,
            last_arrival: Instant::now(),
            reader: None,
            writer: None,
        }
    }

    pub(super) fn wake(&mut self) {
        [self.reader.take(), self.writer.take()].into_iter().flatten().for_each(Waker::wake);
    }

    /// Moves bytes that have arrived into `buf`; returns how many.
    pub(super) fn take(&mut self, now: Instant, buf: &mut tokio::io::ReadBuf<'_>) -> usize {
        let before = buf.filled().len();
        while let Some((arrival, chunk)) = self.chunks.front()
            && *arrival <= now
            && buf.remaining() > 0
        {
            let n = buf.remaining().min(chunk.len() - self.read);
            buf.put_slice(&chunk[self.read..self.read + n]);
            self.read += n;
            self.bytes -= n;
            if self.read == chunk.len() {
                self.chunks.pop_front();
                self.read = 0;
            }
        }

        let count = buf.filled().len() - before;
        if count > 0
            && let Some(writer) = self.writer.take()
        {
            writer.wake();
        }
        count
    }
}
