//! The session service without HTTP/2: the same frames on a connection of their own
//! (`quorate_proto::frame`).
//!
//! Steps 3 and 11 in the path of a write, for Quorate's own clients; all others can use the gRPC
//! stream (`native.rs`). Each connection has one task, which incoming data and the outbox wake. A
//! round handles the frames that have arrived, then writes the messages of the outbox. While a
//! client does not read its answers, its requests are not read either. It is disconnected after 30
//! s of that, or if it sends nothing for five minutes. A frame must arrive within 15 s, and the
//! memory for all large ones is bounded (`server/common/src/partial.rs`).
//!
//! Not here: the meaning of a frame, and the content of the answers (`native.rs`).

use std::{
    future::poll_fn,
    io,
    mem::{self, MaybeUninit},
    pin::{Pin, pin},
    task::{Context, Poll, ready},
    time::Duration,
};

use bytes::{Buf, BytesMut};
use futures::{SinkExt, StreamExt, TryStreamExt};
use quorate_common::{
    auth::Caller,
    partial::{FRAME_DEADLINE, PartialFrame, SMALL_BYTES},
};
use quorate_model::{Code, limits};
use quorate_proto::{
    CLIENT_FRAME_MAX_BYTES, HELLO_MAX_BYTES,
    direct::Requested,
    frame::{self, Frames, WholeFrame},
    v1,
};
use quorate_seam::{Stream, linger};
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    task::JoinSet,
    time::{Instant, Sleep, sleep_until, timeout},
};
use tokio_util::codec::Framed;

use super::{Native, Outgoing, hello};
use crate::protocol::{RegisteredConnection, RequestError};

/// Time between two checks whether a client is still alive.
const CHECK_EVERY: Duration = Duration::from_secs(15);

/// Number of checks without a frame after which a client is disconnected: it pings three times per
/// session timeout.
const SILENT_CHECKS_MAX: u32 = limits::SESSION_TIMEOUT_MAX_MS / 1000 / CHECK_EVERY.as_secs() as u32;

/// Number of bytes that are read at once.
const READ_BYTES: usize = 16 * 1024;

/// Number of unwritten bytes at which nothing more is encoded or read.
const OUTPUT_HIGH_BYTES: usize = 256 * 1024;

/// If a connection has had at most this many frames or writes since the last check, it frees its
/// buffers after each one. Otherwise ten thousand devices that follow a znode would each keep a
/// copy of it.
const FEW: u32 = 64;

/// Number of frames that are handled in one round, and number of rounds before other tasks run.
const FRAMES: usize = 32;
const ROUNDS: usize = 16;

type Line = Framed<Stream, Frames<v1::ClientFrame>>;

/// Serves connections until the task is stopped, which closes them all. `service` is called for
/// each; if it returns an error, the client gets it as a goodbye.
pub async fn serve(
    accepted: impl futures::Stream<Item = (Caller, Stream)>,
    service: impl Fn() -> Result<Native, RequestError>,
) {
    let mut accepted = pin!(accepted);
    let mut tasks = JoinSet::new();
    loop {
        tokio::select! { biased;
            next = accepted.next() => match next {
                Some((caller, io)) => drop(tasks.spawn(run(service(), caller, io))),
                None => return,
            },
            Some(_) = tasks.join_next() => {}
        }
    }
}

/// Serves one connection until it ends. If `native` is an error, the client gets it as a goodbye.
pub async fn run(native: Result<Native, RequestError>, caller: Caller, io: Stream) {
    let mut line = Line::new(io, Frames::default());
    line.codec_mut().limit(HELLO_MAX_BYTES);
    let hello = hello(&mut (&mut line).map_err(|error| error.to_string())).await;

    match native {
        Ok(native) => {
            let (connection, outgoing) = native.greet(&caller, hello).await;
            let mut codec = Frames::default();
            codec.limit(CLIENT_FRAME_MAX_BYTES);
            let mut driver = Driver {
                native,
                connection,
                codec,
                input: mem::take(line.read_buffer_mut()),
                frame_started: None,
                partial: None,
                line: &mut line,
                outgoing,
                reading_stopped: false,
                over: false,
                clock: Box::pin(sleep_until(Instant::now() + CHECK_EVERY)),
                next_check: Instant::now() + CHECK_EVERY,
                frames: 1,
                writes: 1,
                quiet: 0,
            };
            poll_fn(|cx| driver.poll(cx)).await;
            drop(driver.connection);
        }
        Err(RequestError { code, detail }) => {
            drop(
                timeout(CHECK_EVERY, line.send(v1::ServerFrame::goodbye_because(code, detail)))
                    .await,
            );
        }
    }

    let _ = timeout(CHECK_EVERY, linger(line.into_inner())).await;
}

struct Driver<'a> {
    native: Native,
    /// `None` if the connection was refused: then the client only gets the reason.
    connection: Option<RegisteredConnection>,
    codec: Frames<v1::ClientFrame>,
    /// Data that have arrived and are not a complete frame yet.
    input: BytesMut,
    /// When the incomplete frame began; `None` if there is none.
    frame_started: Option<Instant>,
    /// Counts the incomplete frame, if it is large.
    partial: Option<PartialFrame>,
    line: &'a mut Line,
    outgoing: Outgoing,
    /// Whether no more data are read, because the client sent invalid ones.
    reading_stopped: bool,
    /// Whether there are no more messages to send.
    over: bool,
    clock: Pin<Box<Sleep>>,
    next_check: Instant,
    /// Number of frames that have arrived, and of writes, since the last check.
    frames: u32,
    writes: u32,
    /// Number of checks in a row without a frame.
    quiet: u32,
}

impl Driver<'_> {
    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        for _ in 0..ROUNDS {
            let Ok(all_read) = self.read(cx) else { return Poll::Ready(()) };
            let all_encoded = self.encode_messages(cx);
            let Ok(all_written) = self.write(cx) else { return Poll::Ready(()) };

            if self.over && all_written {
                return Poll::Ready(());
            }
            // If reading or encoding stopped because of its own limit, nothing will wake this task:
            // continue.
            if !all_written || all_read && all_encoded {
                return self.check_progress(cx);
            }
        }
        cx.waker().wake_by_ref();
        Poll::Pending
    }

    /// Returns the next frame; `None`: the client has disconnected.
    fn next(&mut self, cx: &mut Context<'_>) -> Poll<Option<io::Result<WholeFrame>>> {
        loop {
            if let Some(frame) = self.codec.whole_frame(&self.input).transpose() {
                (self.frame_started, self.partial) = (None, None);
                return Poll::Ready(Some(frame));
            }

            let arrived = self.input.len();
            if arrived > 0 {
                self.frame_started.get_or_insert_with(Instant::now);
            }
            if arrived > SMALL_BYTES {
                let partials = &self.native.services.registry.meters().partial;
                let missing = frame::missing(&self.input).unwrap_or(0);
                let partial = self.partial.get_or_insert_with(|| partials.begin(arrived + missing));
                match partial.poll_more(cx, arrived) {
                    // Reserved all at once: growing step by step would copy the data, and use twice
                    // the memory.
                    Poll::Ready(Ok(())) => self.input.reserve(missing),
                    Poll::Ready(Err(given_up)) => {
                        return Poll::Ready(Some(Err(io::Error::new(
                            io::ErrorKind::QuotaExceeded,
                            given_up,
                        ))));
                    }
                    Poll::Pending => {
                        // The frame waits for memory, not for the client, so its time limit starts
                        // again.
                        self.frame_started = Some(Instant::now());
                        return Poll::Pending;
                    }
                }
            }

            if arrived == 0 && self.frames <= FEW {
                self.input = BytesMut::new();
            }

            let mut space = [const { MaybeUninit::<u8>::uninit() }; READ_BYTES];
            let mut space = ReadBuf::uninit(&mut space);
            if let Err(error) = ready!(Pin::new(self.line.get_mut()).poll_read(cx, &mut space)) {
                return Poll::Ready(Some(Err(error)));
            }
            if space.filled().is_empty() {
                return Poll::Ready(None);
            }
            self.input.extend_from_slice(space.filled());
        }
    }

    /// Stops reading, and frees the data that have arrived.
    fn stop_reading(&mut self) {
        self.reading_stopped = true;
        (self.input, self.frame_started, self.partial) = (BytesMut::new(), None, None);
    }

    /// Handles frames. Returns `true` if no more have arrived, `false` if it stopped at a limit; an
    /// error: the client has disconnected.
    fn read(&mut self, cx: &mut Context<'_>) -> Result<bool, ()> {
        let Some(connection) = self.connection.as_deref().cloned() else { return Ok(true) };
        for _ in 0..FRAMES {
            if self.reading_stopped || self.over {
                return Ok(true);
            }
            // A client that sends requests faster than it reads answers has to wait until the
            // answers are sent.
            if !self.outgoing.queue.is_empty() || !connection.outbox.has_room() {
                self.frame_started = self.frame_started.map(|_| Instant::now());
                return Ok(false);
            }

            match self.next(cx) {
                Poll::Pending => return Ok(true),
                Poll::Ready(None) => return Err(()),
                Poll::Ready(Some(Ok(frame))) => {
                    self.frames = self.frames.saturating_add(1);
                    let handled = match Requested::from_bytes(frame.message(&self.input)) {
                        Ok(requested) => self.native.handle_frame(&connection, requested),
                        Err(error) => Err(RequestError::new(
                            Code::MarshallingError,
                            format!("frame refused: {error}"),
                        )),
                    };
                    frame.remove(&mut self.input);
                    if let Err(error) = handled {
                        connection.outbox.close(error.code, error.detail);
                        self.stop_reading();
                    }
                }
                Poll::Ready(Some(Err(error))) if error.kind() == io::ErrorKind::InvalidData => {
                    connection
                        .outbox
                        .close(Code::MarshallingError, format!("frame refused: {error}"));
                    self.stop_reading();
                }
                // The client did nothing wrong, and may connect again.
                Poll::Ready(Some(Err(error))) if error.kind() == io::ErrorKind::QuotaExceeded => {
                    connection.outbox.close(Code::Overloaded, error.to_string());
                    self.stop_reading();
                }
                Poll::Ready(Some(Err(_))) => return Err(()),
            }
        }
        Ok(false)
    }

    /// Encodes the messages of the outbox. Returns `true` if there are no more.
    fn encode_messages(&mut self, cx: &mut Context<'_>) -> bool {
        while self.line.write_buffer().len() < OUTPUT_HIGH_BYTES {
            match self.outgoing.poll_messages(cx) {
                Poll::Ready(true) => self.outgoing.put_frame(self.line.write_buffer_mut()),
                Poll::Ready(false) => {
                    self.over = true;
                    return true;
                }
                Poll::Pending => return true,
            }
        }
        false
    }

    /// Writes as much as the socket accepts. Returns `true` if everything is written. One buffer is
    /// written at a time, because vectored writes cost the system more.
    fn write(&mut self, cx: &mut Context<'_>) -> Result<bool, ()> {
        let mut output = std::mem::take(self.line.write_buffer_mut());
        let io = self.line.get_mut();
        let written = loop {
            if output.is_empty() {
                break Pin::new(&mut *io).poll_flush(cx);
            }
            match Pin::new(&mut *io).poll_write(cx, &output) {
                Poll::Ready(Ok(0)) => break Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                Poll::Ready(Ok(count)) => {
                    self.writes = self.writes.saturating_add(1);
                    output.advance(count);
                }
                stopped => break stopped.map_ok(drop),
            }
        };

        if output.is_empty() && self.writes <= FEW {
            output = BytesMut::new();
        }
        *self.line.write_buffer_mut() = output;

        match written {
            Poll::Ready(Ok(())) => Ok(true),
            Poll::Ready(Err(_)) => Err(()),
            Poll::Pending => Ok(false),
        }
    }

    /// Waits for the next check, and disconnects a client that does not respond.
    fn check_progress(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        loop {
            ready!(self.clock.as_mut().poll(cx));
            let now = Instant::now();
            if now >= self.next_check {
                self.quiet = if self.frames > 0 { 0 } else { self.quiet + 1 };
                let stuck = self.writes == 0 && !self.line.write_buffer().is_empty();
                if stuck || self.quiet >= SILENT_CHECKS_MAX {
                    return Poll::Ready(());
                }
                (self.frames, self.writes) = (0, 0);
                self.next_check = now + CHECK_EVERY;
            }

            // The time limit is checked only here, so that a frame that arrives at once needs no
            // timer.
            let frame_ends = self.frame_started.map(|frame_started| frame_started + FRAME_DEADLINE);
            if let Some(connection) = &self.connection
                && frame_ends.is_some_and(|ends| ends <= now)
            {
                connection
                    .outbox
                    .close(Code::OperationTimeout, "a frame did not arrive within 15 s");
                self.stop_reading();
                continue;
            }

            self.clock
                .as_mut()
                .reset(frame_ends.map_or(self.next_check, |ends| ends.min(self.next_check)));
        }
    }
}
