//! [`PartialFrames`]: limits the memory of all requests of a node that have only partly arrived.
//!
//! A frame may have 4 MiB, and each of thousands of clients may send all but the last byte of one.
//! So large frames share one limit: in the order in which they came, each is read to its end once
//! its whole length fits. The others wait, which TCP passes on to their clients. If a client stops
//! sending within its frame while other frames wait for memory, the frame is dropped after a
//! moment. Frames of ordinary size never wait. Not here: enforcing [`FRAME_DEADLINE`] (the protocol
//! adapters), and frames that are complete (`server/node/src/replication/propose.rs`).

use std::{
    collections::BTreeMap,
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    task::{Context, Poll},
    time::Duration,
};

use futures::task::AtomicWaker;
use parking_lot::Mutex;
use tokio::time::{Instant, Sleep, sleep_until};

/// A frame is not counted before more than this has arrived: most requests are smaller, and so
/// always get through.
pub const SMALL_BYTES: usize = 64 * 1024;

/// Maximum time from a frame's first byte to its last.
pub const FRAME_DEADLINE: Duration = Duration::from_secs(15);

/// Maximum size of all large frames of all connections together, in bytes.
const LIMIT_BYTES: usize = 32 * 1024 * 1024;

/// If other frames wait, a frame is dropped when its client has sent nothing for this long.
const STALE: Duration = Duration::from_millis(250);

/// The large frames that are arriving.
#[derive(Debug)]
pub struct PartialFrames {
    limit: usize,
    all: Mutex<All>,
}

#[derive(Debug, Default)]
struct All {
    next: u64,
    /// By number, so that the oldest is first.
    frames: BTreeMap<u64, Arriving>,
}

#[derive(Debug)]
struct Arriving {
    /// Length of the complete frame, in bytes.
    length: usize,
    /// Number of bytes that have arrived.
    arrived: usize,
    /// When bytes arrived last; `None` while the frame waits for memory and is not read.
    last_progress: Option<Instant>,
    reader: Arc<Reader>,
}

#[derive(Debug, Default)]
struct Reader {
    given_up: AtomicBool,
    waker: AtomicWaker,
}

/// The frame was dropped in favour of others.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("too many large requests are arriving at once, and this one has stalled; try again")]
pub struct FrameDropped;

impl Default for PartialFrames {
    fn default() -> Self {
        Self::new(LIMIT_BYTES)
    }
}

impl PartialFrames {
    fn new(limit: usize) -> Self {
        Self { limit, all: Mutex::default() }
    }

    /// Registers a frame that has become large, with its complete length.
    pub fn begin(self: &Arc<Self>, length: usize) -> PartialFrame {
        let reader = Arc::new(Reader::default());
        let mut all = self.all.lock();
        let number = all.next;
        all.next += 1;
        let arriving = Arriving {
            length,
            arrived: 0,
            last_progress: Some(Instant::now()),
            reader: reader.clone(),
        };
        all.frames.insert(number, arriving);
        PartialFrame { account: self.clone(), number, reader, look_again: None }
    }
}

impl All {
    fn remove(&mut self, number: u64) -> Option<Arriving> {
        let removed = self.frames.remove(&number)?;
        let waiting = self.frames.values().filter(|frame| frame.last_progress.is_none());
        waiting.for_each(|frame| frame.reader.waker.wake());
        Some(removed)
    }

    /// Drops all frames whose clients have stopped sending for too long.
    fn give_up_stale(&mut self, now: Instant) {
        let is_stale = |frame: &Arriving| {
            frame.last_progress.is_some_and(|last_progress| now - last_progress >= STALE)
        };
        let stale: Vec<u64> = self
            .frames
            .iter()
            .filter(|(_, frame)| is_stale(frame))
            .map(|(number, _)| *number)
            .collect();
        for removed in stale.into_iter().filter_map(|number| self.remove(number)) {
            removed.reader.given_up.store(true, Ordering::Release);
            removed.reader.waker.wake();
        }
    }

    /// Whether a frame may be read to its end: it fits together with the older ones, or is the
    /// oldest.
    fn has_room(&self, number: u64, limit: usize) -> bool {
        let mut sum = 0;
        for (&other, frame) in &self.frames {
            let first = sum == 0;
            sum += frame.length;
            if other == number {
                return first || sum <= limit;
            }
            if sum > limit {
                return false;
            }
        }
        false
    }
}

/// Counts one frame until this is dropped.
#[derive(Debug)]
pub struct PartialFrame {
    account: Arc<PartialFrames>,
    number: u64,
    reader: Arc<Reader>,
    /// Set while the frame waits for memory.
    look_again: Option<Pin<Box<Sleep>>>,
}

impl PartialFrame {
    /// Returns whether more of the frame may be read, now that `arrived` bytes have arrived. Wakes
    /// the task when that changes.
    ///
    /// Errors: the frame was dropped; the caller has to discard what has arrived.
    pub fn poll_more(
        &mut self,
        cx: &mut Context<'_>,
        arrived: usize,
    ) -> Poll<Result<(), FrameDropped>> {
        self.reader.waker.register(cx.waker());
        if self.reader.given_up.load(Ordering::Acquire) {
            return Poll::Ready(Err(FrameDropped));
        }

        let now = Instant::now();
        let mut all = self.account.all.lock();
        let Some(frame) = all.frames.get_mut(&self.number) else {
            return Poll::Ready(Err(FrameDropped));
        };
        if frame.arrived != arrived || frame.last_progress.is_none() {
            (frame.arrived, frame.last_progress) = (arrived, Some(now));
        }

        let limit = self.account.limit;
        if !all.has_room(self.number, limit) {
            all.give_up_stale(now);
        }
        if all.has_room(self.number, limit) {
            self.look_again = None;
            return Poll::Ready(Ok(()));
        }

        let Some(frame) = all.frames.get_mut(&self.number) else {
            return Poll::Ready(Err(FrameDropped));
        };
        frame.last_progress = None;
        drop(all);
        let again = self.look_again.insert(Box::pin(sleep_until(now + STALE)));
        // The timer was just set, so this poll only registers the waker.
        let _ = again.as_mut().poll(cx);
        Poll::Pending
    }
}

impl Drop for PartialFrame {
    fn drop(&mut self) {
        self.account.all.lock().remove(self.number);
    }
}

#[cfg(test)]
mod tests {
    use futures::task::noop_waker;

    use super::*;

    fn more(frame: &mut PartialFrame, bytes: usize) -> Poll<Result<(), FrameDropped>> {
        frame.poll_more(&mut Context::from_waker(&noop_waker()), bytes)
    }

    const GOES_ON: Poll<Result<(), FrameDropped>> = Poll::Ready(Ok(()));

    #[tokio::test(start_paused = true)]
    async fn frames_are_read_to_their_end_in_order_as_far_as_they_fit() {
        let account = Arc::new(PartialFrames::new(100));
        let mut old = account.begin(60);
        let mut second = account.begin(40);
        let mut new = account.begin(20);
        assert_eq!((more(&mut old, 10), more(&mut second, 10)), (GOES_ON, GOES_ON));
        assert_eq!(more(&mut new, 10), Poll::Pending, "it does not fit");
        drop(second);
        assert_eq!((more(&mut new, 10), more(&mut old, 50)), (GOES_ON, GOES_ON));
        drop((old, new));
        assert_eq!(more(&mut account.begin(200), 10), GOES_ON, "the oldest always fits");
    }

    #[tokio::test(start_paused = true)]
    async fn a_client_that_stops_within_its_frame_gives_way_to_others() {
        let account = Arc::new(PartialFrames::new(100));
        let mut stopped: Vec<_> = (0..2).map(|_| account.begin(50)).collect();
        for frame in &mut stopped {
            assert_eq!(more(frame, 49), GOES_ON);
        }
        let mut good = account.begin(30);
        assert_eq!(more(&mut good, 20), Poll::Pending);
        tokio::time::sleep(STALE).await;
        assert_eq!(more(&mut good, 20), GOES_ON);
        for frame in &mut stopped {
            assert_eq!(more(frame, 49), Poll::Ready(Err(FrameDropped)));
        }
        tokio::time::sleep(STALE).await;
        assert_eq!(more(&mut account.begin(60), 60), GOES_ON);
        assert_eq!(more(&mut good, 20), GOES_ON, "no frame waits, so a slow client is not dropped");
    }
}
