//! [`Awaited`]: passes one request to the client's task, and waits for its result. Every type of
//! call contains one.
//!
//! Not here: paths and the namespace (`client.rs`), the types of results (`calls.rs`).

use std::{
    pin::Pin,
    task::{Context, Poll, ready},
    time::Duration,
};

use quorate_model::{Code, Read, SessionId, Write, Zxid, limits::COMMAND_MAX_BYTES};
use quorate_proto::convert::Op;
use tokio::sync::oneshot;

use crate::{
    client::{Client, Consistency},
    session::{Done, Request},
    transport::{Command, Scope, Waiter},
    types::error::{Error, Result},
};

/// The result of a request. It stays pending until a request is started, and after it has returned
/// the result.
pub(crate) struct Awaited {
    pub(crate) client: Client,
    result: Option<oneshot::Receiver<Result<Done>>>,
}

/// The options of a request.
#[derive(Clone, Copy)]
pub(crate) struct Options {
    pub(crate) timeout: Duration,
    /// A handle other than 0 can cancel the call later.
    pub(crate) handle: u64,
    /// If given, the call is valid in that session only.
    pub(crate) session: Option<SessionId>,
}

impl From<Duration> for Options {
    fn from(timeout: Duration) -> Self {
        Self { timeout, handle: 0, session: None }
    }
}

impl Awaited {
    pub(crate) fn new(client: Client) -> Self {
        Self { client, result: None }
    }

    /// Whether a request was started, and its result was not returned yet.
    pub(crate) fn is_under_way(&self) -> bool {
        self.result.is_some()
    }

    /// Sends a write as it is, without applying the namespace.
    ///
    /// Errors: `TooLarge` beyond the limits. They apply to what the cluster receives, because a
    /// node closes the connection of a client that sends more.
    #[inline(always)]
    pub(crate) fn start_write(&mut self, write: Write, options: Options) -> Result<()> {
        let checked = write.check_limits();
        self.start(Op::Write { seq: 0, write }, checked, options)
    }

    /// As [`Awaited::start_write`], for a read.
    #[inline(always)]
    pub(crate) fn start_read(
        &mut self,
        read: Read,
        how: Consistency,
        options: Options,
    ) -> Result<()> {
        let checked = if let Read::Query(query) = &read { query.check_limits() } else { Ok(()) };
        self.start(
            Op::Read { read, local: how == Consistency::Local, min_zxid: Zxid(0) },
            checked,
            options,
        )
    }

    /// Closes the session.
    pub(crate) fn start_close(&mut self, timeout: Duration) -> Result<()> {
        self.submit(|waiter| Command::Close { waiter, timeout_ms: whole_ms(timeout) })
    }

    // Inlined, so that the request is built in place instead of being copied from one function to
    // the next.
    #[inline(always)]
    fn start(&mut self, op: Op, checked: Result<(), String>, options: Options) -> Result<()> {
        let request = match self.client.trace {
            Some(trace) => Request::traced(op, trace),
            None => op.into(),
        };
        if let Err(what) = checked.and_then(|()| check_size(&request)) {
            return Err(self.too_large(&request, what));
        }

        let Options { timeout, handle, session } = options;
        let scope = session.map_or(self.client.scope, Scope::Only);
        self.submit(|waiter| Command::Submit {
            request,
            waiter,
            timeout_ms: whole_ms(timeout),
            handle,
            scope,
        })
    }

    #[inline(always)]
    fn submit(&mut self, command: impl FnOnce(Waiter) -> Command) -> Result<()> {
        let (waiter, result) = oneshot::channel();
        self.client.send(command(waiter))?;
        self.result = Some(result);
        Ok(())
    }

    #[cold]
    fn too_large(&self, request: &Request, mut what: String) -> Error {
        let namespace = &self.client.inner.namespace;
        let space = namespace.full("/");
        let about = request.about();
        if space != "/" {
            what += &format!("; paths count with the namespace {space}");
        }
        Error::never(Code::TooLarge, namespace.short(&about).unwrap_or(about), what)
    }

    /// Returns the result when it has arrived.
    #[inline(always)]
    pub(crate) fn poll_done(&mut self, context: &mut Context<'_>) -> Poll<Result<Done>> {
        let Some(receiver) = &mut self.result else { return Poll::Pending };
        let result = ready!(Pin::new(receiver).poll(context));
        self.result = None;
        Poll::Ready(result.unwrap_or_else(|_| {
            Err(Error::unknown(Code::ConnectionLoss, "", "the client's runtime has ended"))
        }))
    }
}

impl Future for Awaited {
    type Output = Result<Done>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Result<Done>> {
        self.poll_done(context)
    }
}

/// Checks the size of a request whose parts are within their limits.
#[inline]
fn check_size(request: &Request) -> Result<(), String> {
    // One path and one value always fit.
    let Request::Other(request) = request else { return Ok(()) };
    match prost::Message::encoded_len(request) {
        0..=COMMAND_MAX_BYTES => Ok(()),
        size => Err(format!(
            "the request takes {size} bytes, the limit is {COMMAND_MAX_BYTES}; store it in parts"
        )),
    }
}

/// Returns the error for a command that is sent after the client's runtime has ended.
pub(super) fn task_ended() -> Error {
    Error::never(Code::ClientClosed, "", "its runtime has ended")
}

fn whole_ms(time: Duration) -> u64 {
    time.as_millis().try_into().unwrap_or(u64::MAX)
}
