//! One connection: opens its session, then reads requests and writes replies and notifications.
//!
//! One task per connection. A round reads what has arrived, gets the newest view, drains the
//! outbox, answers what can be answered, and writes. It gets the view before it drains the outbox,
//! so that every event that the view shows is sent before any answer from it. Requests wait in one
//! queue. The front one is answered when its write was applied, or, if it is a read, as soon as it
//! is at the front and the view is not older than anything the client was sent ([`Driver::floor`]).
//!
//! Limits: the size of a frame, the queue, the session's unanswered writes, the bytes not yet
//! written; at each of them reading stops. If a frame is not complete after 15 s, or a client reads
//! nothing for as long, the connection is closed. Not here: the answers to reads (`reads.rs`), the
//! form of a reply to a write (`codes.rs`). Source: ZooKeeper server/NIOServerCnxn.java;
//! server/ZooKeeperServer.java `processConnectRequest`, `processPacket`.

mod handshake;
mod replies;
mod requests;

use std::{
    collections::VecDeque,
    mem::{self, MaybeUninit},
    pin::Pin,
    sync::{Arc, atomic::Ordering::Relaxed},
    task::{Context, Poll},
    time::Duration,
};

use bytes::{Bytes, BytesMut};
use quorate_common::{auth::Caller, error::RequestError};
use quorate_jute::{Request, RequestHeader};
use quorate_model::{Code, Refusal, Reply, SessionId, Zxid, limits};
use quorate_seam::Stream;
use quorate_tree::Subject;
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    sync::oneshot,
    time::{Instant, Sleep, sleep_until},
};

use super::{
    ZooKeeperService,
    codes::Form,
    monitor::{ConnectionStats, Counted, Latency},
};
use crate::session::{handle::Connection, outbox::Out};

pub(super) use handshake::run;

/// Maximum time for the first frame, and for each later one from its first byte; also how long a
/// client may read nothing.
const STUCK: Duration = Duration::from_secs(15);

/// How long this node may need to reach the state that a client has seen, before the client has to
/// try another node.
const CATCH_UP: Duration = Duration::from_millis(500);

/// Number of bytes that are read at once.
const READ_BYTES: usize = 16 * 1024;

/// Number of unwritten bytes at which no more requests are answered.
const OUTPUT_HIGH_BYTES: usize = 256 * 1024;

/// An empty buffer that is larger than this is freed, because most connections are idle.
const KEEP_BYTES: usize = 16 * 1024;

/// Maximum number of waiting requests.
const QUEUE_MAX: usize = 1_000;

/// Number of rounds before other tasks run.
const ROUNDS: usize = 16;

/// Minimum time between two reports to the leader that a session is active.
const ACTIVITY_EVERY: Duration = Duration::from_millis(50);

/// Pause before another attempt, if this node has too many unanswered writes.
const TRY_AGAIN: Duration = Duration::from_millis(5);

/// A request in the queue.
enum Slot {
    /// A write that was submitted.
    Write {
        xid: i32,
        seq: u64,
        form: Form,
        since: Instant,
        done: Option<(Zxid, Result<Reply, Refusal>)>,
    },
    /// A `sync` that waits for its barrier.
    Sync { xid: i32, number: u64, path: Option<String>, done: Option<(Zxid, Option<Code>)> },
    /// A read; answered when it is at the front.
    Read { xid: i32, request: Request, since: Instant },
    /// A `reconfig` in progress; it then becomes a read of the new configuration.
    Reconfig {
        xid: i32,
        since: Instant,
        result: oneshot::Receiver<Result<Zxid, RequestError>>,
        done: Option<Result<Zxid, RequestError>>,
    },
    /// An error that was found at once.
    Error { xid: i32, error: i32 },
    /// A step of SASL, which is not configured.
    Sasl { xid: i32 },
    /// An operation that does not exist: answered, then the connection is closed.
    Unknown { xid: i32 },
}

/// Runs one connection.
struct Driver<'a> {
    service: &'a ZooKeeperService,
    connection: &'a Arc<Connection>,
    session: SessionId,
    /// Session timeout, in ms. Without contact to a leader for this long, this node must not
    /// answer.
    timeout_ms: u64,
    /// Session and identities, for permission checks.
    subject: Subject,
    /// Address and certificate of the client.
    caller: &'a Caller,
    io: Stream,
    /// Data that have arrived: an incomplete frame, or requests that are not handled yet.
    input: BytesMut,
    /// Data to write, from offset `written` on.
    output: BytesMut,
    written: usize,
    queue: VecDeque<Slot>,
    inbox: VecDeque<Out>,
    /// A request that cannot be handled yet: an auth or reconfig after other requests, a write that
    /// a waiting read would show too early, or a write beyond the node's limit.
    postponed: Option<(RequestHeader, Bytes)>,
    /// Set while a write waits for the node's limit, or an unknown token for this node to catch up.
    again: Option<Pin<Box<Sleep>>>,
    /// How long this node tries to find such a token.
    token_until: Option<Instant>,
    /// Numbers of the last submitted write and of the last answered one.
    submitted: u64,
    answered: u64,
    /// Number of the last `sync`.
    syncs: u64,
    /// The newest state that the client was sent: no answer may come from an older view.
    floor: Zxid,
    /// Whether the read at the front waits for a newer view.
    stalled: bool,
    /// The zxid that this view has to show.
    required_zxid: Zxid,
    /// The last applied zxid when this round began.
    applied: Zxid,
    /// Whether the client has closed its session: later requests are not read.
    leaving: bool,
    /// Whether no more is read; the connection is closed when all that can be answered is written.
    ending: bool,
    /// Whether a frame was handled or bytes were written since the timer was set.
    progressed: bool,
    stuck: Option<Pin<Box<Sleep>>>,
    last_activity: Instant,
    counted: Counted<'a>,
    /// Number of requests received, and of notifications written.
    received: u64,
    notified: u64,
    last_xid: i32,
    latency: Latency,
}

impl<'a> Driver<'a> {
    fn new(
        service: &'a ZooKeeperService,
        connection: &'a Arc<Connection>,
        caller: &'a Caller,
        io: Stream,
        input: BytesMut,
        output: BytesMut,
    ) -> Option<Self> {
        let attached = connection.attached()?;
        Some(Self {
            service,
            connection,
            session: attached.session,
            timeout_ms: attached.timeout_ms.into(),
            subject: connection.subject(),
            caller,
            io,
            input,
            output,
            written: 0,
            queue: VecDeque::new(),
            inbox: VecDeque::new(),
            postponed: None,
            again: None,
            token_until: None,
            submitted: attached.last_seq,
            answered: attached.last_seq,
            syncs: 0,
            floor: Zxid(0),
            stalled: false,
            required_zxid: Zxid(0),
            applied: Zxid(0),
            leaving: false,
            ending: false,
            progressed: false,
            stuck: None,
            last_activity: Instant::now(),
            counted: service.traffic.enter(ConnectionStats::new(
                connection.peer.clone(),
                attached.session,
                attached.timeout_ms.into(),
            )),
            // The handshake counts as a request.
            received: 1,
            notified: 0,
            last_xid: 0,
            latency: Latency::default(),
        })
    }

    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        for _ in 0..ROUNDS {
            // The task may only sleep if the socket and the outbox have registered to wake it.
            let mut waits = false;
            match self.fill(cx) {
                Poll::Ready(Some(())) => {}
                Poll::Ready(None) => return Poll::Ready(()),
                Poll::Pending => waits = true,
            }

            let service = self.service;
            self.poll_reconfigs(cx);
            // Both are read before the outbox is drained, so that no reply shows more than the
            // events before it.
            self.applied = service.services.handle.zxid();
            let view = service.services.handle.newest_view();
            let drained = self.drain(cx);

            self.stalled = false;
            self.answer(&view);
            self.take_requests(cx, &view);
            drop(view);
            self.count();

            let Ok(emptied) = self.flush(cx) else { return Poll::Ready(()) };
            if self.ending && emptied && !self.stalled && !self.answerable() {
                return Poll::Ready(());
            }

            // A closed outbox does not wake this task any more.
            let goes_on =
                self.stalled && (self.ending || self.caught_up()) || emptied && self.answerable();
            if goes_on || !waits && !self.full() || !drained && self.pending() < OUTPUT_HIGH_BYTES {
                continue;
            }
            return self.check_progress(cx);
        }

        cx.waker().wake_by_ref();
        Poll::Pending
    }

    /// Adds the numbers of this round to the connection's statistics.
    fn count(&mut self) {
        let line = &self.counted.line;
        let queued = self.queue.len() as u64;
        line.received.fetch_add(self.received, Relaxed);
        // Every request has either got one answer, or is still waiting.
        let before = line.queued.swap(queued, Relaxed);
        line.sent
            .fetch_add((self.received + before).saturating_sub(queued) + self.notified, Relaxed);
        (self.received, self.notified) = (0, 0);
        line.last_xid.store(self.last_xid.into(), Relaxed);
        line.last_zxid.store(self.floor.0, Relaxed);
        if self.latency.count > 0 {
            line.latency.lock().join(mem::take(&mut self.latency));
        }
    }

    /// Whether no further request can be handled now.
    fn full(&self) -> bool {
        self.ending
            || self.leaving
            || self.postponed.is_some()
            || self.queue.len() >= QUEUE_MAX
            || self.submitted - self.answered >= limits::SESSION_WINDOW as u64
            || self.pending() >= OUTPUT_HIGH_BYTES
    }

    fn pending(&self) -> usize {
        self.output.len() - self.written
    }

    /// Reads once, unless no request could be handled. Returns `None` if the client has
    /// disconnected.
    fn fill(&mut self, cx: &mut Context<'_>) -> Poll<Option<()>> {
        if self.full() {
            return Poll::Ready(Some(()));
        }

        let mut space = [const { MaybeUninit::<u8>::uninit() }; READ_BYTES];
        let mut space = ReadBuf::uninit(&mut space);
        match Pin::new(&mut self.io).poll_read(cx, &mut space) {
            Poll::Pending => return Poll::Pending,
            Poll::Ready(Err(_)) => return Poll::Ready(None),
            Poll::Ready(Ok(())) => {}
        }

        let arrived = space.filled();
        if arrived.is_empty() {
            return Poll::Ready(None);
        }
        if self.input.is_empty() {
            self.input = BytesMut::from(arrived);
        } else {
            self.input.extend_from_slice(arrived);
        }

        let now = Instant::now();
        if now - self.last_activity >= ACTIVITY_EVERY {
            self.last_activity = now;
            self.service.services.expiry.record_activity(self.session);
        }
        Poll::Ready(Some(()))
    }

    /// Handles the messages in the outbox. Returns `true` if there are no more, and the outbox will
    /// wake this task.
    fn drain(&mut self, cx: &mut Context<'_>) -> bool {
        while self.pending() < OUTPUT_HIGH_BYTES {
            let mut inbox = mem::take(&mut self.inbox);
            match self.connection.outbox.poll_drain(cx, &mut inbox) {
                Poll::Ready(true) => inbox.drain(..).for_each(|out| self.handle_message(out)),
                Poll::Ready(false) => {
                    self.ending = true;
                    return true;
                }
                Poll::Pending => {
                    self.inbox = inbox;
                    return true;
                }
            }
            if inbox.capacity() <= 64 {
                self.inbox = inbox;
            }
        }
        false
    }

    /// Writes as much as the socket accepts. Returns `true` if everything is written.
    fn flush(&mut self, cx: &mut Context<'_>) -> Result<bool, ()> {
        while self.written < self.output.len() {
            match Pin::new(&mut self.io).poll_write(cx, &self.output[self.written..]) {
                Poll::Ready(Ok(count)) if count > 0 => {
                    self.written += count;
                    self.progressed = true;
                }
                Poll::Ready(_) => return Err(()),
                Poll::Pending => return Ok(false),
            }
        }

        if self.written > 0 {
            self.written = 0;
            if self.output.capacity() > KEEP_BYTES {
                self.output = BytesMut::new();
            } else {
                self.output.clear();
            }
        }

        match Pin::new(&mut self.io).poll_flush(cx) {
            Poll::Ready(Ok(())) => Ok(true),
            Poll::Ready(Err(_)) => Err(()),
            Poll::Pending => Ok(false),
        }
    }

    /// Requests the view that the front read waits for. Returns whether it exists already;
    /// otherwise it wakes this task.
    fn caught_up(&mut self) -> bool {
        let services = &self.service.services;
        services.watches.lock().wait(self.connection);
        services.handle.view(self.required_zxid).is_some()
    }

    /// Closes the connection if there was no progress for [`STUCK`].
    fn check_progress(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        let waits = self.pending() > 0 || !self.input.is_empty() && !self.full();
        if !waits {
            self.stuck = None;
            return Poll::Pending;
        }

        let deadline = || Instant::now() + STUCK;
        match &mut self.stuck {
            Some(stuck) if self.progressed => stuck.as_mut().reset(deadline()),
            Some(_) => {}
            none => *none = Some(Box::pin(sleep_until(deadline()))),
        }
        self.progressed = false;
        match &mut self.stuck {
            Some(stuck) => stuck.as_mut().poll(cx),
            None => Poll::Pending,
        }
    }
}
