//! [`Outbox`]: the bounded queue of messages to one connection, in order.
//!
//! The apply thread and the read tasks push; the connection's writer drains. Events and write
//! replies are pushed by apply in log order, and a read's answer is pushed only after the view it
//! was read from was published, which is after the events of that view were pushed: so no reply
//! overtakes an event that it shows (rules.md 16). A reply always fits, because the number of
//! replies is bounded at admission. An event may not fit: then its watch falls behind, and gets the
//! missing events from the history later.
//!
//! Step 10 in the path of a write. Not here: encoding.

use std::{
    collections::VecDeque,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    task::{Context, Poll, Waker},
};

use parking_lot::Mutex;
use quorate_common::counters::Meters;
use quorate_model::{Answer, CallAnswer, Code, EventKind, Notice, Refusal, Reply, Stat, Zxid};
use quorate_tree::{Change, Value};
use tokio::{sync::Notify, time::Instant};

/// Maximum size of the events that wait for one connection: 1 MiB, estimated. The history has the
/// rest. A single event may be larger, as a znode's value can be.
pub const EVENTS_MAX_BYTES: usize = 1024 * 1024;

/// Size of waiting replies at which no further request is read from the connection, in bytes.
pub const REPLIES_HIGH_BYTES: usize = 4 * 1024 * 1024;

/// Approximate size of a message without its paths and values, in bytes.
const MESSAGE_BYTES: usize = 128;

/// A message to a watch.
#[derive(Clone, Debug)]
pub enum WatchMessage {
    /// A change.
    Changed {
        /// The change.
        change: Arc<Change>,
        /// The kind of event for this watch: a child's change is `ChildrenChanged` of the parent.
        kind: EventKind,
        /// Stat or value that the event includes, if any.
        details: Option<Arc<EventDetails>>,
    },
    /// The watch is active: it receives every change after this zxid.
    Established(Zxid),
    /// Changes up to this zxid may have been missed; the watch continues after it.
    Resync(Zxid),
    /// The watch has ended, for this reason.
    Ended(Code),
    /// All events up to this zxid have been sent.
    Progress(Zxid),
}

/// What an event shows of its znode besides the change itself, as of when the event was queued.
#[derive(Clone, Debug, Default)]
pub struct EventDetails {
    /// For `ChildrenChanged`: the parent's stat; the change itself is the child's.
    pub parent: Stat,
    /// Data and stat, for a watch that requested them and may read them.
    pub value: Option<Value>,
}

/// Values above this size are not copied into [`Nodes`], in bytes.
const NODES_VALUE_MAX_BYTES: usize = 1024;

/// The answers to several `get`s of small values. The values share one buffer, so that none needs
/// an allocation.
#[derive(Clone, Debug)]
pub struct Nodes {
    /// Zxid of the state that was read.
    pub zxid: Zxid,
    /// The id of each request, the length of its value unless that is null, and the stat.
    answers: Vec<(u64, Option<u32>, Stat)>,
    values: Vec<u8>,
    /// Number of answers for which the first one reserves memory.
    expected: usize,
}

impl Nodes {
    /// Returns an empty list that expects this many answers.
    pub fn new(zxid: Zxid, expected: usize) -> Self {
        Self { zxid, answers: Vec::new(), values: Vec::new(), expected }
    }

    /// Adds an answer. Returns `false` instead if its value is large.
    #[inline]
    pub fn add(&mut self, xid: u64, value: Option<&[u8]>, stat: Stat) -> bool {
        let bytes = value.unwrap_or_default();
        if bytes.len() > NODES_VALUE_MAX_BYTES {
            return false;
        }
        if self.answers.is_empty() {
            self.answers.reserve_exact(self.expected);
            self.values.reserve_exact(self.expected * bytes.len());
        }
        self.answers.push((xid, value.map(|value| value.len() as u32), stat));
        self.values.extend_from_slice(bytes);
        true
    }

    /// Returns the number of answers.
    pub fn count(&self) -> usize {
        self.answers.len()
    }

    /// Returns the id of each request, with the value and the stat.
    pub fn iter(&self) -> impl Iterator<Item = (u64, Option<&[u8]>, &Stat)> {
        let mut values = &self.values[..];
        self.answers.iter().map(move |(xid, length, stat)| {
            (*xid, length.and_then(|length| values.split_off(..length as usize)), stat)
        })
    }
}

/// One message to the client.
#[derive(Clone, Debug)]
pub enum Out {
    /// The reply to a write.
    Written {
        /// Id of the request.
        xid: u64,
        /// Zxid of the write's entry.
        zxid: Zxid,
        /// Result of the write.
        result: Result<Reply, Refusal>,
        /// Details of a refusal, if there are any besides its code; else empty.
        detail: String,
    },
    /// The answer to a read, or the error of any request.
    Answered {
        /// Id of the request.
        xid: u64,
        /// Zxid of the state that was read.
        zxid: Zxid,
        /// Result of the read.
        result: Result<Answer, Refusal>,
        /// Details of the error or refusal, if there are any besides its code; else empty.
        detail: String,
    },
    /// The answers to several reads.
    Nodes(Nodes),
    /// An event of a watch.
    Watch {
        /// The client's id of the watch.
        watch: u64,
        /// The message.
        message: WatchMessage,
    },
    /// The answer to a parked call.
    Completed {
        /// Number of the write with the call.
        seq: u64,
        /// Zxid of the entry that answered it.
        zxid: Zxid,
        /// The recipe's answer.
        answer: CallAnswer,
    },
    /// A notice from a recipe to this session.
    Notice(Notice),
    /// The answer to a ping, with its number.
    Pong(u64),
    /// Shows a client of the native protocol that this node is alive.
    Echo,
    /// The last message before the connection is closed.
    Goodbye {
        /// The reason.
        code: Code,
        /// The reason as a sentence.
        message: String,
    },
}

impl Out {
    /// Returns the approximate memory that the message uses, in bytes.
    pub fn weight(&self) -> usize {
        let body = match self {
            Out::Written { result: Ok(Reply::Called(Ok(reply))), .. } => reply.len(),
            Out::Written { .. } | Out::Pong(_) | Out::Echo | Out::Goodbye { .. } => 0,
            Out::Answered { result: Ok(answer), .. } => answer_weight(answer),
            Out::Answered { .. } => 0,
            Out::Nodes(nodes) => nodes.values.capacity() + nodes.answers.capacity() * MESSAGE_BYTES,
            Out::Completed { answer, .. } => answer.as_ref().map_or(0, |reply| reply.len()),
            Out::Notice(notice) => notice.payload.as_ref().map_or(0, |payload| payload.len()),
            Out::Watch { message: WatchMessage::Changed { change, details, .. }, .. } => {
                let value =
                    details.as_ref().and_then(|details| details.value.as_ref()?.data.as_ref());
                let payload = change.payload.as_ref().map_or(0, |payload| payload.len());
                change.path.len() + 64 + payload + value.map_or(0, |data| data.len())
            }
            Out::Watch { .. } => 0,
        };
        body + MESSAGE_BYTES
    }
}

fn answer_weight(answer: &Answer) -> usize {
    match answer {
        Answer::Node { data, .. } => data.as_ref().map_or(0, |data| data.len()),
        Answer::Children { entries, .. } => entries
            .iter()
            .map(|e| e.name.len() + 100 + e.data.as_ref().map_or(0, |d| d.len()))
            .sum(),
        Answer::Queried(Ok(reply)) => reply.len(),
        Answer::Ephemerals(paths) => paths.iter().map(|path| path.len() + 24).sum(),
        Answer::Multi(answers) => {
            answers.iter().map(|answer| 32 + answer.as_ref().map_or(0, answer_weight)).sum()
        }
        _ => 0,
    }
}

#[derive(Debug, Default)]
struct Inner {
    items: VecDeque<Out>,
    reply_bytes: usize,
    event_bytes: usize,
    /// When the oldest waiting event was queued.
    events_since: Option<Instant>,
    waker: Option<Waker>,
    /// No message will be added; those in the queue are still sent.
    closed: bool,
    /// The writer has ended; new messages are dropped.
    dropped: bool,
}

/// The queue of messages to one connection.
#[derive(Debug, Default)]
pub struct Outbox {
    inner: Mutex<Inner>,
    /// Whether an event didn't fit, so that a watch fell behind; checked when the queue has been
    /// drained.
    pub behind: AtomicBool,
    /// Zxid of the newest state that a queued message shows.
    newest_delivered: AtomicU64,
    room_available: Notify,
    meters: Arc<Meters>,
}

impl Outbox {
    /// Creates an empty queue.
    pub fn new(meters: Arc<Meters>) -> Self {
        Self { meters, ..Self::default() }
    }

    /// Queues a reply, pong or goodbye; it always fits. Call [`Outbox::wake`] after the last of a
    /// batch.
    pub fn push(&self, out: Out) {
        let mut inner = self.inner.lock();
        if inner.closed || inner.dropped {
            return;
        }
        if let Out::Written { zxid, .. }
        | Out::Completed { zxid, .. }
        | Out::Notice(Notice { zxid, .. }) = &out
        {
            self.newest_delivered.fetch_max(zxid.0, Ordering::Release);
        }
        inner.reply_bytes += out.weight();
        inner.closed = matches!(out, Out::Goodbye { .. });
        inner.items.push_back(out);
    }

    /// Queues an event. Returns `false` if it doesn't fit: then the watch has to catch up later.
    #[must_use]
    pub fn push_event(&self, watch: u64, message: WatchMessage) -> bool {
        self.push_event_within(EVENTS_MAX_BYTES, watch, message)
    }

    /// As [`Outbox::push_event`] with another bound, for protocols whose clients cannot catch up.
    #[must_use]
    pub fn push_event_within(&self, max_bytes: usize, watch: u64, message: WatchMessage) -> bool {
        let out = Out::Watch { watch, message };
        let weight = out.weight();

        let mut inner = self.inner.lock();
        if inner.closed || inner.dropped {
            return true;
        }
        if inner.event_bytes > 0 && inner.event_bytes + weight > max_bytes {
            // Set before the queue can be drained: afterwards, no task would check it.
            self.behind.store(true, Ordering::Relaxed);
            return false;
        }

        if let Out::Watch { message: WatchMessage::Changed { change, .. }, .. } = &out {
            self.newest_delivered.fetch_max(change.zxid.0, Ordering::Release);
        }
        if inner.event_bytes == 0 {
            inner.events_since = Some(Instant::now());
        }
        inner.event_bytes += weight;
        inner.items.push_back(out);
        true
    }

    /// Returns the zxid of the newest write or change that the client is sent: no later answer may
    /// show an older state.
    pub fn delivered_up_to(&self) -> Zxid {
        Zxid(self.newest_delivered.load(Ordering::Acquire))
    }

    /// Wakes the connection's writer.
    pub fn wake(&self) {
        let waker = self.inner.lock().waker.take();
        if let Some(waker) = waker {
            waker.wake();
        }
    }

    /// Queues a goodbye, only once, and wakes the writer.
    pub fn close(&self, code: Code, message: impl Into<String>) {
        self.push(Out::Goodbye { code, message: message.into() });
        self.wake();
    }

    /// Moves all queued messages into `out`; returns `Ready(false)` if there will be no more.
    pub fn poll_drain(&self, cx: &mut Context<'_>, out: &mut VecDeque<Out>) -> Poll<bool> {
        let mut inner = self.inner.lock();
        if inner.items.is_empty() {
            if inner.closed || inner.dropped {
                return Poll::Ready(false);
            }
            if !inner.waker.as_ref().is_some_and(|waker| waker.will_wake(cx.waker())) {
                inner.waker = Some(cx.waker().clone());
            }
            return Poll::Pending;
        }

        std::mem::swap(&mut inner.items, out);
        inner.reply_bytes = 0;
        inner.event_bytes = 0;
        let events_since = inner.events_since.take();
        drop(inner);

        if let Some(since) = events_since {
            self.meters.delivery.time(since.elapsed());
        }
        self.room_available.notify_waiters();
        Poll::Ready(true)
    }

    /// Returns the approximate size of the waiting messages, in bytes.
    pub fn bytes(&self) -> usize {
        let inner = self.inner.lock();
        inner.reply_bytes + inner.event_bytes
    }

    /// Whether few enough replies are queued that another request may be read.
    pub fn has_room(&self) -> bool {
        let inner = self.inner.lock();
        inner.reply_bytes < REPLIES_HIGH_BYTES || inner.closed || inner.dropped
    }

    /// Waits until few enough replies are queued that another request may be read.
    pub async fn wait_for_room(&self) {
        loop {
            let notified = self.room_available.notified();
            tokio::pin!(notified);
            notified.as_mut().enable();
            if self.has_room() {
                return;
            }
            notified.await;
        }
    }

    /// Drops all queued and future messages, because the connection has ended.
    pub fn drop_all(&self) {
        let mut inner = self.inner.lock();
        inner.dropped = true;
        inner.items = VecDeque::new();
        inner.waker = None;
        drop(inner);
        self.room_available.notify_waiters();
    }

    /// Whether no message can be sent any more.
    pub fn is_closed(&self) -> bool {
        let inner = self.inner.lock();
        inner.closed || inner.dropped
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::Bytes;
    use futures::task::noop_waker;

    fn drain(outbox: &Outbox) -> Option<VecDeque<Out>> {
        let waker = noop_waker();
        let mut items = VecDeque::new();
        match outbox.poll_drain(&mut Context::from_waker(&waker), &mut items) {
            Poll::Ready(true) => Some(items),
            Poll::Ready(false) => None,
            Poll::Pending => Some(VecDeque::new()),
        }
    }

    #[test]
    fn outbox_bounds_events_but_not_replies() {
        let outbox = Outbox::default();
        let mut pushed = 0;
        while outbox.push_event(1, WatchMessage::Progress(Zxid(1))) {
            pushed += 1;
        }
        assert!((EVENTS_MAX_BYTES / 256..=EVENTS_MAX_BYTES / 64).contains(&pushed), "{pushed}");
        outbox.push(Out::Pong(7));
        let items = drain(&outbox).expect("open");
        assert_eq!(items.len(), pushed + 1);
        assert!(matches!(items.back(), Some(Out::Pong(7))));
        assert!(
            outbox.behind.load(Ordering::Relaxed),
            "the writer learns that an event didn't fit"
        );
        assert!(outbox.push_event(1, WatchMessage::Progress(Zxid(2))), "draining frees space");
    }

    #[test]
    fn outbox_knows_the_newest_state_that_it_has_sent() {
        let outbox = Outbox::default();
        let notice = |zxid| {
            Out::Notice(Notice { zxid: Zxid(zxid), index: 0, instance: "i".into(), payload: None })
        };
        let messages = [
            Out::Written {
                xid: 1,
                zxid: Zxid(3),
                result: Ok(Reply::Deleted),
                detail: String::new(),
            },
            Out::Completed { seq: 1, zxid: Zxid(5), answer: Ok(Bytes::new()) },
            notice(7),
            notice(6),
            Out::Pong(9),
        ];

        let newest = messages.map(|out| {
            outbox.push(out);
            outbox.delivered_up_to().0
        });
        assert_eq!(newest, [3, 5, 7, 7, 7]);
    }

    #[test]
    fn outbox_sends_the_goodbye_last_and_only_once() {
        let outbox = Outbox::default();
        outbox.push(Out::Pong(1));
        outbox.close(Code::Closing, "bye");
        outbox.close(Code::SessionMoved, "again");
        outbox.push(Out::Pong(2));
        let items = drain(&outbox).expect("something is queued");
        assert_eq!(items.len(), 2);
        assert!(matches!(items.back(), Some(Out::Goodbye { code: Code::Closing, .. })));
        assert!(drain(&outbox).is_none(), "and then nothing");
    }
}
