//! The I/O of a session: one task per client, one connection at a time, over a pluggable
//! [`Connect`]. It speaks plain frames (`quorate_proto::frame`). The administrative services use
//! gRPC (`transport/grpc.rs`).
//!
//! Calls reach the task through a channel and are combined into one frame per wake-up, so batches
//! grow with the load and no call waits for a batch to fill. A call needs no task and no timer. The
//! task ends when the client is closed and its last handle is dropped. Dropping the last handle
//! closes the session if possible.
//!
//! [`Connect`], [`Clock`] and the entropy of `Builder::entropy` are the only access to the outside,
//! so that a simulation can run the client as it ships. Sleeping is tokio's, which a simulation
//! pauses.
//!
//! Not here: decisions. The session (`session.rs`) decides when to connect, what to send and what a
//! reply means. The check whether the node has gone silent is in `transport/silence.rs`.

use std::{
    collections::HashMap,
    io,
    pin::Pin,
    sync::{
        Arc, Mutex,
        atomic::{AtomicU64, Ordering},
    },
    task::{Context, Poll, ready},
    time::Duration,
};

use bytes::{Buf, BytesMut};
use futures::{
    StreamExt,
    future::{BoxFuture, poll_fn},
};
use quorate_model::{Code, Notice, SessionId};
use quorate_proto::{
    direct::Received,
    frame::{self, Frames},
};
use quorate_resolver::Resolver;
use tokio::{
    io::AsyncWrite,
    sync::{broadcast, mpsc, oneshot, watch},
    time::{Instant, sleep_until},
};
use tokio_util::codec::Framed;

use crate::{
    session::{Action, Call, Config, Done, Entropy, Output, Request, Session, State, WatchRequest},
    transport::{queue::Queue, silence::SilenceCheck, socket::Socket},
    types::{
        error::Error,
        hosts::{Hosts, TokenFile, UNIX},
        namespace::Namespace,
        sync::lock,
    },
};

mod clock;
#[cfg(feature = "admin")]
mod grpc;
pub mod http;
pub(crate) mod queue;
mod silence;
mod socket;
pub use clock::{BootClock, Clock};
#[cfg(feature = "admin")]
pub use grpc::{Node, dial, dial_within};

pub use crate::types::connect::{Connect, Io};

/// No further frame is built while this many bytes wait for the connection, so that waiting calls
/// can still be combined.
const OUTPUT_HIGH_BYTES: usize = 64 * 1024;

/// Number of commands that the task takes at once.
const BATCH_MAX: usize = 1024;

/// How often a host may accept a connection and stay silent before it counts as unreachable.
const SILENT_MAX: usize = 2;

/// How long the task continues after the last handle is dropped, to end the session, in ms.
const LINGER_MS: u64 = 2_000;

/// TCP, without Nagle's delay.
#[derive(Clone, Copy, Debug, Default)]
pub struct Tcp;

impl Connect for Tcp {
    fn connect<'a>(&'a self, host: &'a str) -> BoxFuture<'a, io::Result<Box<dyn Io>>> {
        Box::pin(async move {
            #[cfg(unix)]
            if let Some(path) = host.strip_prefix(UNIX) {
                return Ok(
                    Box::new(Socket(tokio::net::UnixStream::connect(path).await?)) as Box<dyn Io>
                );
            }
            let stream = Resolver::system().connect(host).await?;
            stream.set_nodelay(true)?;
            Ok(Box::new(Socket(stream)) as Box<dyn Io>)
        })
    }

    fn resolve<'a>(&'a self, host: &'a str) -> BoxFuture<'a, io::Result<()>> {
        Box::pin(async move {
            if host.starts_with(UNIX) {
                return Ok(());
            }
            Resolver::system().resolve(host).await.map(drop)
        })
    }
}

/// The sessions in which a call is valid.
#[derive(Clone, Copy)]
pub(crate) enum Scope {
    /// The one that the client has, or opens next.
    Current,
    Only(SessionId),
    /// A read that belongs to a watch, and needs no session.
    Watch,
}

/// A request of a handle to the task. A timeout begins when the task takes the command, so that the
/// clock is read only once for many calls.
pub(crate) enum Command {
    /// `handle`: cancels a recipe's call later; 0 for everything else.
    Submit {
        request: Request,
        waiter: Waiter,
        timeout_ms: u64,
        handle: u64,
        scope: Scope,
    },
    Withdraw(u64),
    Watch {
        id: u64,
        request: Box<WatchRequest>,
        queue: Arc<Queue>,
    },
    Unwatch(u64),
    ResumeWatch(u64),
    Close {
        waiter: Waiter,
        timeout_ms: u64,
    },
    Reopen,
    ConnectForReaders,
    Pause,
    Resume,
    AddDigest(bytes::Bytes, oneshot::Sender<Result<(), Error>>),
}

/// Receives the result of a call.
pub(crate) type Waiter = oneshot::Sender<Result<Done, Error>>;

impl Call for Waiter {
    fn is_abandoned(&self) -> bool {
        self.is_closed()
    }
}

/// The state, and how often a session was lost so far, so that no reader misses a loss that was
/// soon followed by a new session.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct SessionStatus {
    pub(crate) state: State,
    pub(crate) losses: u64,
}

/// What handles read without asking the task.
pub(crate) struct Shared {
    pub(crate) status: watch::Sender<SessionStatus>,
    /// The state as readers see it that need no session, such as flags. It counts no losses.
    pub(crate) reader_status: watch::Sender<SessionStatus>,
    pub(crate) last_zxid: AtomicU64,
    /// The id of the session; 0 if there is none.
    pub(crate) session: AtomicU64,
    /// The cluster's id; zeros before the first connection.
    pub(crate) cluster: Mutex<[u8; 16]>,
    pub(crate) timeout_ms: AtomicU64,
    /// The deadline of the session; `u64::MAX` if there is none.
    pub(crate) deadline: AtomicU64,
    /// Notices from recipes to this session.
    pub(crate) notices: broadcast::Sender<Notice>,
    /// Why the last connection failed, and the error that all calls get now, if there is one.
    pub(crate) last_failure: Mutex<(String, Option<Error>)>,
    pub(crate) clock: Arc<dyn Clock>,
    /// Whether every host was tried and none answered: not reachable, or the connection was closed
    /// at once.
    pub(crate) unreachable: watch::Sender<bool>,
}

/// The task of one client.
pub(crate) struct Driver {
    pub(crate) config: Config,
    pub(crate) entropy: Entropy,
    pub(crate) shared: Arc<Shared>,
    pub(crate) commands: mpsc::UnboundedReceiver<Command>,
    pub(crate) connector: Arc<dyn Connect>,
    pub(crate) namespace: Namespace,
    pub(crate) hosts: Hosts,
    /// Number of hosts in the connection string.
    pub(crate) host_count: usize,
    pub(crate) token_file: Option<TokenFile>,
}

/// The connection to a node, in each of its stages.
#[derive(Default)]
enum Wire {
    #[default]
    None,
    Dialing(BoxFuture<'static, io::Result<Box<dyn Io>>>),
    Up(Framed<Box<dyn Io>, Frames<Received>>),
}

impl Wire {
    /// Returns the connection after the session has asked to connect or to disconnect.
    fn after(action: Action, connector: &Arc<dyn Connect>) -> Self {
        match action {
            Action::Connect(host) => {
                tracing::debug!(%host, "connecting");
                let connector = connector.clone();
                Self::Dialing(Box::pin(async move { connector.connect(&host).await }))
            }
            Action::Disconnect => Self::None,
        }
    }

    /// Encodes the frames that the session has to send. Returns whether the output buffer became
    /// full before all of them were encoded.
    fn fill_output(&mut self, session: &mut Session<Waiter>, now: u64) -> bool {
        let Self::Up(framed) = self else { return false };
        while session.wants_to_send(now) {
            if framed.write_buffer().len() >= OUTPUT_HIGH_BYTES {
                return true;
            }
            if !frame::put_with(framed.write_buffer_mut(), |out| session.encode_frame(now, out)) {
                break;
            }
        }
        false
    }

    /// Continues the I/O that is under way. `full`: there is more to send than the output buffer
    /// had room for.
    fn poll(&mut self, cx: &mut Context<'_>, full: bool) -> Poll<Wake> {
        match self {
            Self::None => Poll::Pending,
            Self::Dialing(dialing) => dialing.as_mut().poll(cx).map(Wake::Dialed),
            Self::Up(framed) => {
                let mut output = std::mem::take(framed.write_buffer_mut());
                let flushed = poll_send(framed.get_mut(), &mut output, cx);
                *framed.write_buffer_mut() = output;
                if full && matches!(flushed, Poll::Ready(Ok(()))) {
                    return Poll::Ready(Wake::Writable);
                }

                match (framed.poll_next_unpin(cx), flushed) {
                    // The last frame of the node is more useful than the error that it receives
                    // nothing any more.
                    (Poll::Pending, Poll::Ready(Err(error))) => {
                        Poll::Ready(Wake::Frame(Some(Err(error))))
                    }
                    (frame, _) => frame.map(Wake::Frame),
                }
            }
        }
    }
}

/// Writes all of `output`. `Framed` would use vectored writes, which cost the system more.
fn poll_send(
    io: &mut Box<dyn Io>,
    output: &mut BytesMut,
    cx: &mut Context<'_>,
) -> Poll<io::Result<()>> {
    while !output.is_empty() {
        match ready!(Pin::new(&mut *io).poll_write(cx, output))? {
            0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
            written => output.advance(written),
        }
    }
    Pin::new(io).poll_flush(cx)
}

// There is only one at a time, briefly and on the stack.
#[allow(clippy::large_enum_variant)]
enum Wake {
    Commands,
    NoHandles,
    Dialed(io::Result<Box<dyn Io>>),
    Frame(Option<io::Result<Received>>),
    Writable,
    /// The connected node was compared with others; with the host to move to, if there is one.
    Compared(Option<String>),
    Time,
}

/// Counts the attempts to connect since a node last answered.
#[derive(Default)]
struct Failures {
    /// Attempts since the last connection.
    attempts: usize,
    /// Connections on which the node didn't answer.
    silent: usize,
}

impl Failures {
    /// Counts an action of the session, before it changes the wire.
    fn count(&mut self, action: &Action, wire: &Wire) {
        match (action, wire) {
            (Action::Connect(_), _) => self.attempts += 1,
            // The cluster may be electing a leader, so this counts less than no connection.
            (Action::Disconnect, Wire::Up(_)) => {
                self.attempts = 0;
                self.silent += 1;
            }
            (Action::Disconnect, _) => {}
        }
    }

    /// Whether all hosts count as unreachable.
    fn include_all(&self, host_count: usize) -> bool {
        self.attempts >= host_count || self.silent >= SILENT_MAX * host_count
    }
}

impl Driver {
    /// The task of a client that has no connection of its own: it only waits to be closed.
    pub(crate) async fn idle(mut self) {
        let _close = self.commands.recv().await;
        for status in [&self.shared.status, &self.shared.reader_status] {
            status.send_modify(|status| status.state = State::Closed);
        }
    }

    pub(crate) async fn run(self) {
        let Self { config, entropy, shared, mut commands, connector, namespace, hosts, .. } = self;
        let host_count = self.host_count;
        let mut session = Session::new(config, hosts, entropy, shared.clock.now_ms());
        let mut wire = Wire::default();
        let mut watches: HashMap<u64, Arc<Queue>> = HashMap::new();
        let mut batch = Vec::new();
        let mut handles_left = true;
        let mut armed = u64::MAX;
        let mut failures = Failures::default();
        let mut silence = SilenceCheck::Idle;
        let timer = sleep_until(Instant::now());
        tokio::pin!(timer);

        loop {
            while let Some(action) = session.action() {
                failures.count(&action, &wire);
                wire = Wire::after(action, &connector);
            }

            publish(&mut session, &shared, &namespace, &mut watches);
            if failures.include_all(host_count) && matches!(wire, Wire::None) {
                shared
                    .unreachable
                    .send_if_modified(|unreachable| !std::mem::replace(unreachable, true));
            }
            if !handles_left && session.state() == State::Closed {
                return;
            }

            let now = shared.clock.now_ms();
            let full = wire.fill_output(&mut session, now);
            match &mut wire {
                Wire::Up(framed) if session.awaits_echoing_node() => {
                    silence.advance(now, framed.write_buffer_mut(), session.hosts(), &connector);
                }
                _ => silence = SilenceCheck::Idle,
            }

            let wake_at = session.wake_at(now).min(silence.wake_at());
            if wake_at < armed {
                armed = wake_at;
                timer
                    .as_mut()
                    .reset(Instant::now() + Duration::from_millis(wake_at.saturating_sub(now)));
            }
            let wake = tokio::select! {
                taken = commands.recv_many(&mut batch, BATCH_MAX), if handles_left => {
                    if taken > 0 { Wake::Commands } else { Wake::NoHandles }
                }
                wake = poll_fn(|cx| wire.poll(cx, full)) => wake,
                other = poll_fn(|cx| silence.poll(cx)) => Wake::Compared(other),
                () = &mut timer, if armed != u64::MAX => Wake::Time,
            };

            let now = shared.clock.now_ms();
            match wake {
                Wake::NoHandles => {
                    handles_left = false;
                    session.close(None, now.saturating_add(LINGER_MS));
                }
                Wake::Commands => {
                    for command in batch.drain(..) {
                        perform(&mut session, command, now, &mut watches);
                    }
                }
                Wake::Dialed(Ok(io)) => {
                    wire = Wire::Up(Framed::new(io, Frames::default()));
                    // If the file can't be read now, the last token may still be valid.
                    if let Some(Ok(token)) = self.token_file.as_ref().map(TokenFile::read) {
                        session.renew_token(token);
                    }
                    session.connected(now);
                }
                Wake::Frame(Some(Ok(frame))) => {
                    failures = Failures::default();
                    silence = SilenceCheck::Idle;
                    let results = session.receive_frame(now, frame);
                    update_shared(&session, &shared);
                    results.for_each(|(waiter, done)| answer(waiter, Ok(done)));
                }
                Wake::Dialed(Err(error)) | Wake::Frame(Some(Err(error))) => {
                    wire = Wire::None;
                    session.disconnected(now, &describe(&error));
                }
                Wake::Frame(None) => {
                    wire = Wire::None;
                    session.disconnected(now, "the server closed the connection");
                }
                Wake::Compared(Some(other)) => {
                    silence = SilenceCheck::Idle;
                    session.move_to(now, &other);
                }
                Wake::Compared(None) => silence.compared(now),
                Wake::Writable => {}
                Wake::Time => armed = u64::MAX,
            }

            if now >= session.wake_at(now) {
                session.tick(now);
            }
        }
    }
}

/// Passes a result to its caller, unless that has stopped waiting.
fn answer(waiter: Waiter, result: Result<Done, Error>) {
    let _ = waiter.send(result);
}

fn perform(
    session: &mut Session<Waiter>,
    command: Command,
    now: u64,
    watches: &mut HashMap<u64, Arc<Queue>>,
) {
    match command {
        Command::Submit { request, waiter, scope: Scope::Only(wanted), .. }
            if session.id() != Some(wanted) =>
        {
            let error = Error::never(Code::SessionExpired, request.about(), "");
            answer(waiter, Err(error));
        }
        Command::Submit { request, waiter, timeout_ms, scope: Scope::Watch, .. } => {
            session.submit_for_watch(request, waiter, now.saturating_add(timeout_ms));
        }
        Command::Submit { request, waiter, timeout_ms, handle, .. } => {
            session.submit_call(request, waiter, now.saturating_add(timeout_ms), handle);
        }
        Command::Withdraw(handle) => session.withdraw(handle),
        Command::Watch { id, request, queue } => {
            watches.insert(id, queue);
            session.watch(id, *request);
        }
        Command::Unwatch(id) => {
            watches.remove(&id);
            session.end_watch(id);
        }
        Command::ResumeWatch(id) => {
            if let Some(queue) = watches.get(&id) {
                session.resume_watch(id, queue.resume());
            }
        }
        Command::Close { waiter, timeout_ms } => {
            session.close(Some(waiter), now.saturating_add(timeout_ms))
        }
        Command::Reopen => session.reopen(now),
        Command::ConnectForReaders => session.connect_for_readers(),
        Command::AddDigest(secret, done) => drop(done.send(session.add_digest(now, secret))),
        Command::Pause => session.pause(),
        Command::Resume => session.resume(now),
    }
}

/// Stores the numbers that handles read. Call it before passing on a result, so that they are at
/// least as new.
fn update_shared(session: &Session<Waiter>, shared: &Shared) {
    shared.last_zxid.store(session.last_zxid().0, Ordering::Release);
    shared.session.store(session.id().map_or(0, |id| id.0), Ordering::Release);
    shared.timeout_ms.store(session.timeout_ms(), Ordering::Release);
    shared.deadline.store(session.deadline().unwrap_or(u64::MAX), Ordering::Release);
}

/// Passes on everything that the session has for its callers: a change of state before the results
/// that follow it.
fn publish(
    session: &mut Session<Waiter>,
    shared: &Shared,
    namespace: &Namespace,
    watches: &mut HashMap<u64, Arc<Queue>>,
) {
    update_shared(session, shared);
    while let Some(output) = session.output() {
        match output {
            Output::State(state) => {
                tracing::debug!(
                    ?state,
                    session = session.id().map_or(0, |id| id.0),
                    trouble = session.last_failure(),
                    "state"
                );
                *lock(&shared.last_failure) =
                    (session.last_failure().into(), session.end_reason().cloned());
                if let Ok(cluster) = session.cluster().try_into() {
                    *lock(&shared.cluster) = cluster;
                }
                shared.status.send_modify(|status| {
                    status.state = state;
                    status.losses += u64::from(state == State::Lost);
                });
            }
            Output::Done { call, result } => {
                answer(
                    call,
                    result.map_err(|error| error.map_about(|about| namespace.short(about))),
                );
            }
            Output::Notice(mut notice) => {
                if let Some(short) = namespace.short_instance(&notice.instance) {
                    notice.instance = short.into();
                }
                // An error means that there is no listener.
                let _ = shared.notices.send(notice);
            }
            Output::WatchUpdate { watch, update } => {
                if let Some(queue) = watches.get(&watch)
                    && !queue.push(update, namespace)
                {
                    session.halt_watch(watch);
                }
            }
        }
    }

    let reader_state = session.reader_state();
    if shared.reader_status.borrow().state != reader_state {
        lock(&shared.last_failure).1 = session.end_reason().cloned();
        shared.reader_status.send_modify(|status| status.state = reader_state);
    }

    // It never becomes empty again.
    if !session.last_failure().is_empty() {
        session.last_failure().clone_into(&mut lock(&shared.last_failure).0);
    }
}

/// Returns the innermost cause, which is the most specific one.
pub(crate) fn describe(error: &(dyn std::error::Error + 'static)) -> String {
    let mut inner = error;
    while let Some(source) = inner.source() {
        inner = source;
    }
    #[cfg(feature = "admin")]
    if let Some(status) = inner.downcast_ref::<tonic::Status>() {
        return format!("{}: {}", status.code().description(), status.message());
    }
    let text = inner.to_string();
    let mut letters = text.chars();
    letters.next().map_or_else(String::new, |first| first.to_lowercase().chain(letters).collect())
}
