//! The end of a session, and what follows it.
//!
//! After a loss, calls of the old session get a final result, and a new session is opened if
//! [`Reopen`] says so. Otherwise the state stays [`State::Lost`], and calls are refused. Watches
//! need no session, so they continue in both cases: a client that stays lost connects without a
//! session for them, and for the reads that belong to them. They end only if the client is closed,
//! or if its credentials are refused.
//!
//! Not here: noticing a loss (`connection.rs`, `calls.rs` and [`Session::tick`]).

use quorate_model::Code;

use super::{
    Call, Session,
    calls::{Pending, closed},
    connection::Link,
    parked::ParkedCalls,
    types::{Action, Output, Reopen, State, WatchUpdate},
};
use crate::types::error::Error;

/// Why a client stays lost although it didn't ask for that.
const HAD_EPHEMERALS: &str = "this client opens no new session by itself, because the old one had \
    created ephemeral znodes: call `reopen`, or connect with the option `reopen`";

impl<C: Call> Session<C> {
    /// The state as readers see it that need no session. It differs from [`Session::state`] while
    /// the client stays lost.
    pub(crate) fn reader_state(&self) -> State {
        match (&self.connection.link, self.state) {
            (Link::Up(_), State::Lost) => State::Connected,
            (_, State::Lost) if self.reads_while_lost => State::Connecting,
            (_, state) => state,
        }
    }

    /// Opens a session if there is none: after [`State::Lost`], and also during a pause.
    pub(crate) fn reopen(&mut self, now: u64) {
        if self.state == State::Lost {
            self.begin_new_session();
        }
        if self.state == State::Connecting {
            self.resume(now);
        }
    }

    /// Connects without a session, if the client is lost and hasn't done that yet.
    pub(crate) fn connect_for_readers(&mut self) {
        if self.state == State::Lost && !self.reads_while_lost {
            self.reads_while_lost = true;
            self.connect_unless_paused();
        }
    }

    /// Returns why watches and their reads are refused, if they are. Otherwise it makes sure that
    /// they get a connection.
    pub(super) fn admit_reader(&mut self) -> Option<Error> {
        let end_reason = self.end_reason.as_ref()?;
        let is_refused = end_reason.code() == Code::AuthFailed && !self.reads_while_lost;
        if self.state == State::Closed || is_refused {
            return Some(end_reason.clone());
        }

        self.connect_for_readers();
        None
    }

    /// Handles the end of the session. If it was being closed, it is closed, and no new session
    /// replaces it.
    pub(super) fn handle_loss(&mut self, now: u64, error: Error) {
        if self.closing {
            return self.end(State::Closed, Error::never(Code::ClientClosed, "", ""));
        }
        if error.code() == Code::AuthFailed {
            return self.end(State::Lost, error);
        }

        // A create without an answer may have taken place.
        let mut unanswered = self.calls.slots.iter().flatten();
        let had_ephemerals =
            self.has_ephemerals || unanswered.any(|pending| pending.request.creates_ephemeral());
        let error = match self.config.reopen {
            Reopen::UnlessEphemerals if had_ephemerals => error.with_remark(HAD_EPHEMERALS),
            Reopen::Never => error,
            Reopen::Always | Reopen::UnlessEphemerals => {
                self.end_calls(State::Lost, error);
                self.begin_new_session();
                self.connect_unless_paused();
                return self.tick(now);
            }
        };

        self.end_calls(State::Lost, error);
        if !self.watches.all.is_empty() {
            self.connect_for_readers();
        }
    }

    /// Ends the session: all calls and watches get a final result.
    pub(super) fn end(&mut self, state: State, error: Error) {
        self.end_calls(state, error.clone());

        for (watch, _) in std::mem::take(&mut self.watches.all) {
            let update = match error.code() {
                Code::ClientClosed => WatchUpdate::Ended,
                _ => WatchUpdate::Failed(error.clone()),
            };
            self.outputs.push_back(Output::WatchUpdate { watch, update });
        }
    }

    /// Forgets the numbers and secrets of the lost session.
    fn begin_new_session(&mut self) {
        self.disconnect();
        self.end_reason = None;
        self.has_ephemerals = false;
        self.reads_while_lost = false;

        self.generate_secrets();
        self.calls.last_seq = 0;
        self.calls.acked = 0;
        self.calls.answered = 0;
        self.parked = ParkedCalls::default();

        self.set_state(State::Connecting);
    }

    /// Makes a connection attempt due, so that the next [`Session::tick`] starts it.
    fn connect_unless_paused(&mut self) {
        if !self.is_paused {
            self.connection.link = Link::Waiting { until: 0 };
        }
    }

    /// Closes the connection, and plans no other.
    pub(super) fn disconnect(&mut self) {
        if !matches!(self.connection.link, Link::Off) {
            self.actions.push_back(Action::Disconnect);
        }
        self.connection.link = Link::Off;
        self.clear_connection_state();
    }

    /// Ends the session, and gives all calls a final result.
    fn end_calls(&mut self, state: State, error: Error) {
        self.disconnect();
        self.identity.live = None;
        self.reads_while_lost = false;
        // The connection for readers can be refused, too. That is no second loss.
        if self.state != state {
            self.set_state(state);
        }

        for parked in std::mem::take(&mut self.parked.calls).into_values() {
            self.finish(
                parked.call,
                Err(Error::unknown(Code::Unknown, parked.about, error.to_string())),
            );
        }

        let slots = std::mem::take(&mut self.calls.slots);
        self.calls.free.clear();
        let mut sent: Vec<Pending<C>> = slots.into_iter().flatten().collect();
        sent.sort_unstable_by_key(|pending| pending.request.xid());
        for pending in sent {
            let about = pending.request.about();
            let result = match (pending.request.is_close(), pending.request.is_write()) {
                (true, _) if error.code() == Code::ClientClosed => Ok(closed()),
                (_, true) => Err(Error::unknown(Code::Unknown, about, error.to_string())),
                (_, false) => Err(Error::not_done(error.code(), about, error.detail())),
            };
            self.finish(pending.call, result);
        }

        for pending in std::mem::take(&mut self.calls.queue) {
            let result = if pending.request.is_close() && error.code() == Code::ClientClosed {
                Ok(closed())
            } else {
                Err(Error::not_done(error.code(), pending.request.about(), error.detail()))
            };
            self.finish(pending.call, result);
        }

        self.calls.next_deadline = u64::MAX;
        self.end_reason = Some(error);
    }
}
