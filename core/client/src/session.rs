//! [`Session`]: the client's side of a session as a state machine without I/O: no sockets, no
//! clock, no tasks.
//!
//! Its owner reports what happened (a call was made, a frame came, the connection broke, time
//! passed). The machine returns what to do: an [`Action`] for the connection, a frame to send,
//! [`Output`]s for callers, and the time at which it must be woken. Time is in ms of any clock that
//! doesn't stop; randomness is passed in.
//!
//! Guarantees, each with a test of its name in `session/tests.rs`:
//!
//! - Writes are numbered 1, 2, 3 ... in the order of the calls, without a gap, at most
//!   [`SESSION_WINDOW`] of them unanswered. After a lost connection each is sent again under its
//!   number, so it happens at most once.
//! - A write whose number may have been used is kept until it is answered, even if no caller waits
//!   for it.
//! - [`State::Lost`] comes at the session's deadline by this machine's clock: the send time of the
//!   last acknowledged ping + timeout. That is before the cluster ends the session (rules.md 13).
//! - A watch continues after a reconnect from the last change that it reported, and reports no
//!   change twice.
//! - A change of state is reported before any result that belongs to the new state.
//! - A parked call is answered once, by the cluster's answer or by the result of cancelling it;
//!   each answer is acknowledged.
//!
//! This file coordinates the others: frames in, frames out, and time. Not here: sockets, clocks and
//! tasks.

use std::collections::VecDeque;

use bytes::BytesMut;
use prost::Message;
use quorate_model::{Acks, Code, SessionId, Write, Zxid};
use quorate_proto::{
    convert,
    direct::{Answered, Received},
    v1,
};

use crate::types::{error::Error, hosts::Hosts};

mod calls;
mod connection;
mod credentials;
mod loss;
mod parked;
mod request;
#[cfg(test)]
mod tests;
mod types;
mod watches;

pub use calls::IN_FLIGHT_MAX;
use calls::{Calls, FRAME_MAX_REQUESTS, closed, pending};
pub(crate) use connection::CLIENT_NAME;
use connection::{Connection, Identity, Link};
use parked::ParkedCalls;
pub(crate) use request::Request;
pub use types::State;
pub(crate) use types::{
    Action, Call, Config, Done, Entropy, Output, Position, Reopen, WatchRequest, WatchUpdate,
    mismatch,
};
use watches::Watches;

/// Number of unacknowledged answers at which an acknowledgement is sent without a call that carries
/// it.
const ACKS_WAITING: usize = 64;

/// The state machine of one session.
pub(crate) struct Session<C> {
    config: Config,
    entropy: Entropy,
    state: State,
    /// Why the session has ended, if it has.
    end_reason: Option<Error>,
    closing: bool,
    is_paused: bool,
    /// Whether the program has created an ephemeral znode in this session. Those of recipes don't
    /// count.
    has_ephemerals: bool,
    /// Whether the client stays lost, and connects without a session for its watches.
    reads_while_lost: bool,
    last_zxid: Zxid,
    connection: Connection,
    identity: Identity,
    calls: Calls<C>,
    parked: ParkedCalls<C>,
    watches: Watches,
    actions: VecDeque<Action>,
    outputs: VecDeque<Output<C>>,
}

impl<C: Call> Session<C> {
    pub(crate) fn new(config: Config, hosts: Hosts, entropy: Entropy, now: u64) -> Self {
        let connection = Connection {
            hosts,
            link: Link::Waiting { until: now },
            last_failure: String::new(),
            last_ping: 0,
        };
        let mut session = Self {
            config,
            entropy,
            state: State::Connecting,
            end_reason: None,
            closing: false,
            is_paused: false,
            has_ephemerals: false,
            reads_while_lost: false,
            last_zxid: Zxid(0),
            connection,
            identity: Identity::default(),
            calls: Calls::default(),
            parked: ParkedCalls::default(),
            watches: Watches::default(),
            actions: VecDeque::new(),
            outputs: VecDeque::new(),
        };

        session.generate_secrets();
        session.tick(now);
        session
    }

    pub(crate) fn state(&self) -> State {
        self.state
    }

    pub(crate) fn id(&self) -> Option<SessionId> {
        self.identity.live.map(|live| live.id)
    }

    pub(crate) fn last_zxid(&self) -> Zxid {
        self.last_zxid
    }

    /// The id of the cluster that the connection is to, or was; empty before the first one.
    pub(crate) fn cluster(&self) -> &[u8] {
        &self.identity.cluster
    }

    /// The negotiated session timeout, or the requested one while there is no session; in ms.
    pub(crate) fn timeout_ms(&self) -> u64 {
        self.identity.live.map_or(self.config.timeout_ms.into(), |live| live.timeout_ms)
    }

    /// When the session is lost unless a ping is acknowledged before.
    pub(crate) fn deadline(&self) -> Option<u64> {
        self.identity.live.map(|live| live.extended_at.saturating_add(live.timeout_ms))
    }

    /// Why the session has ended, if it has.
    pub(crate) fn end_reason(&self) -> Option<&Error> {
        self.end_reason.as_ref()
    }

    /// Why the last connection, or attempt, failed; empty if none did.
    pub(crate) fn last_failure(&self) -> &str {
        &self.connection.last_failure
    }

    /// Ends the session, after all earlier calls; `call` gets its result when it has ended, or at
    /// `deadline`.
    pub(crate) fn close(&mut self, call: impl Into<Option<C>>, deadline: u64) {
        let call = call.into();
        if self.end_reason.is_some() {
            self.finish(call, Ok(closed()));
            if self.state != State::Closed {
                self.end(State::Closed, Error::never(Code::ClientClosed, "", ""));
            }
        } else if self.closing {
            let error = Error::never(Code::ClientClosed, "", "it is being closed already");
            self.finish(call, Err(error));
        } else if self.identity.live.is_none() {
            self.closing = true;
            self.end(State::Closed, Error::never(Code::ClientClosed, "", ""));
            self.finish(call, Ok(closed()));
        } else {
            self.calls.add(pending(Write::CloseSession, call, deadline));
            self.closing = true;
        }
    }

    /// Closes the connection, and opens none until [`Session::resume`], even if the session is lost
    /// meanwhile.
    pub(crate) fn pause(&mut self) {
        self.is_paused = true;
        self.disconnect();
        if self.state == State::Connected {
            self.set_state(State::Suspended);
        }
    }

    /// Connects again after [`Session::pause`].
    pub(crate) fn resume(&mut self, now: u64) {
        self.is_paused = false;
        let needs_connection = self.end_reason.is_none() || self.reads_while_lost;
        if needs_connection && matches!(self.connection.link, Link::Off) {
            self.connection.link = Link::Waiting { until: now };
            self.tick(now);
        }
    }

    /// As [`Session::receive_frame`], but all results come as outputs.
    #[cfg(any(test, feature = "machine"))]
    pub(crate) fn receive(&mut self, now: u64, frame: v1::ServerFrame) {
        use quorate_proto::frame::Decode;
        let frame = Received::from_bytes(&frame.encode_to_vec()).expect("it was encoded just now");
        for (call, done) in self.receive_frame(now, frame).rev() {
            self.outputs.push_front(Output::Done { call, result: Ok(done) });
        }
    }

    /// Processes a frame from the node. Returns the results of `get` and `set` that come before all
    /// outputs.
    pub(crate) fn receive_frame(
        &mut self,
        now: u64,
        frame: Received,
    ) -> impl ExactSizeIterator<Item = (C, Done)> + DoubleEndedIterator + use<C> {
        let Received { mut first_replies, rest: frame } = frame;
        let mut callers = Vec::new();
        if let Some(welcome) = frame.welcome {
            self.welcome(now, welcome);
        }

        if matches!(self.connection.link, Link::Up(_)) {
            // Events first: a reply that shows a change comes after the change.
            for event in frame.events {
                self.event(now, event);
            }
            if frame.pong != 0 {
                self.pong(frame.pong);
            }

            if self.outputs.is_empty() {
                callers = self.take_frequent(&first_replies);
            }
            for reply in first_replies.drain(callers.len()..) {
                self.reply(now, reply.xid.0, reply.zxid.0, Ok(reply.into()));
            }
            for reply in frame.replies {
                self.reply(now, reply.xid, reply.zxid, reply.try_into());
            }

            // One that cannot be decoded stays unacknowledged. It is sent again after the next
            // attach, perhaps by another node.
            for completed in frame.completions.into_iter().flat_map(convert::decode_completion) {
                self.complete(completed);
            }
            for notice in frame.notices {
                self.notice(notice.into());
            }
        }

        if let Some(goodbye) = frame.goodbye
            && matches!(self.connection.link, Link::Up(_) | Link::Greeting { .. })
        {
            self.goodbye(now, goodbye);
        }

        callers
            .into_iter()
            .zip(first_replies)
            .map(|(call, Answered { zxid, body, .. })| (call, Done { zxid, body }))
    }

    pub(crate) fn action(&mut self) -> Option<Action> {
        self.actions.pop_front()
    }

    pub(crate) fn output(&mut self) -> Option<Output<C>> {
        self.outputs.pop_front()
    }

    /// Whether [`Session::encode_frame`] has something to send.
    pub(crate) fn wants_to_send(&self, now: u64) -> bool {
        match &self.connection.link {
            Link::Greeting { hello_at, .. } => hello_at.is_none(),
            Link::Up(up) => {
                now >= up.next_ping
                    || !self.watches.unwatch.is_empty()
                    || !self.watches.orders.is_empty()
                    || !self.calls.resend.is_empty()
                    || self.parked.arrived.len() >= ACKS_WAITING
                        && !self.parked.acking
                        && !self.closing
                    || self.calls.queue.front().is_some_and(|next| self.may_send(next))
            }
            _ => false,
        }
    }

    /// Returns the next frame for the connection.
    #[cfg(any(test, feature = "machine"))]
    pub(crate) fn frame(&mut self, now: u64) -> Option<v1::ClientFrame> {
        let mut bytes = BytesMut::new();
        self.encode_frame(now, &mut bytes);
        (!bytes.is_empty())
            .then(|| v1::ClientFrame::decode(bytes).expect("it was encoded just now"))
    }

    /// Appends the message of the next frame, if there is one.
    pub(crate) fn encode_frame(&mut self, now: u64, out: &mut BytesMut) {
        if let Some(rest) = self.next_frame(now, out) {
            rest.encode(out).expect("the buffer grows");
        }
    }

    /// Appends the requests of the next frame, and returns the rest of that frame.
    fn next_frame(&mut self, now: u64, out: &mut BytesMut) -> Option<v1::ClientFrame> {
        if let Link::Greeting { hello_at: hello_at @ None, .. } = &mut self.connection.link {
            *hello_at = Some(now);
            return Some(v1::ClientFrame { hello: Some(self.hello(now)), ..Default::default() });
        }

        let third = self.timeout_ms() / 3;
        let has_acks = self.has_acks();
        let Link::Up(up) = &mut self.connection.link else { return None };
        let mut frame = v1::ClientFrame::default();

        if !self.closing
            && !self.parked.acking
            && has_acks
            && (now >= up.next_ping || self.parked.arrived.len() >= ACKS_WAITING)
        {
            self.parked.acking = true;
            self.calls.queue.push_back(pending(
                Write::Acknowledge(Acks::default()),
                None,
                u64::MAX,
            ));
        }

        if now >= up.next_ping {
            self.connection.last_ping += 1;
            up.pings.push_back((self.connection.last_ping, now));
            up.next_ping = now.saturating_add(third.max(1));
            frame.ping = self.connection.last_ping;
        }

        frame.unwatch = std::mem::take(&mut self.watches.unwatch);
        while frame.watches.len() < FRAME_MAX_REQUESTS
            && let Some(watch) = self.watches.orders.pop_front()
        {
            frame.watches.extend(self.order(watch));
        }

        if self.fill(out) == 0 && frame == v1::ClientFrame::default() {
            return None;
        }
        frame.acked = self.calls.acked;
        Some(frame)
    }

    /// The latest time at which [`Session::tick`] must be called; `u64::MAX` if it needn't be.
    pub(crate) fn wake_at(&self, now: u64) -> u64 {
        let link = match &self.connection.link {
            Link::Off => u64::MAX,
            Link::Waiting { until } | Link::Dialing { until } | Link::Greeting { until, .. } => {
                *until
            }
            // A ping that is due waits for room on the connection, not for time.
            Link::Up(up) if now >= up.next_ping => self.silent_at(up),
            Link::Up(up) => up.next_ping.min(self.silent_at(up)),
        };
        link.min(self.deadline().unwrap_or(u64::MAX))
            .min(self.calls.next_deadline)
            .min(self.calls.retry_at.unwrap_or(u64::MAX))
    }

    /// Handles everything that is due by now.
    pub(crate) fn tick(&mut self, now: u64) {
        if self.deadline().is_some_and(|deadline| now >= deadline) {
            let detail = format!(
                "no ping was acknowledged for {} ms{}",
                self.timeout_ms(),
                self.last_failure_suffix()
            );
            self.handle_loss(now, Error::never(Code::SessionExpired, "", detail));
        }

        match &self.connection.link {
            Link::Waiting { until } if now >= *until => {
                self.connection.link =
                    Link::Dialing { until: now.saturating_add(self.dial_limit_ms()) };
                self.actions.push_back(Action::Connect(self.connection.hosts.current().to_owned()));
            }
            Link::Dialing { until } | Link::Greeting { until, .. } if now >= *until => {
                let wait = self.hosts_failed(match self.connection.link {
                    Link::Dialing { .. } => "no connection in time",
                    // A node has answered before, so the port is right.
                    _ if !self.identity.cluster.is_empty() => "connected, but no answer in time",
                    _ => {
                        "connected, but no answer in time; is it the port for clients, 2281 by \
                        default?"
                    }
                });
                self.drop_connection(now, wait);
            }
            Link::Up(up) if now >= self.silent_at(up) => {
                let wait = self.hosts_failed("pings stay unanswered");
                self.drop_connection(now, wait);
            }
            _ => {}
        }

        if now >= self.calls.next_deadline {
            self.expire(now);
        }

        if self.calls.retry_at.is_some_and(|at| now >= at) {
            self.calls.retry_at = None;
            self.calls.retry_round += 1;
            let mut again = std::mem::take(&mut self.calls.refused);
            again.sort_unstable();
            self.calls.refused_writes = 0;
            self.calls.resend.extend(again);
            self.watches.orders.extend(self.watches.rewatch.drain(..));
        }
    }

    pub(super) fn set_state(&mut self, state: State) {
        self.state = state;
        self.outputs.push_back(Output::State(state));
    }

    pub(super) fn advance_last_zxid(&mut self, zxid: u64) {
        self.last_zxid = self.last_zxid.max(Zxid(zxid));
    }
}
