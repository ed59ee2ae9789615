//! [`Machine`]: the session machine that this client ships, for simulators that play the network
//! and the cluster.
//!
//! It does what a [`Client`](crate::Client) does below its futures: connects, opens a session,
//! numbers writes, sends them again after a lost connection, waits for parked calls, cancels them.
//! Time is in ms of the caller's own clock; randomness comes from a seed. The same seed and input
//! give the same frames.
//!
//! Feature `machine`; this API is not stable. Not here: watches, reads, sockets, TLS.

use bytes::Bytes;
use quorate_model::{Call as RecipeCall, Notice, Reply, SessionId, Write, Zxid};
use quorate_proto::v1;

use crate::{
    session::{Action, Call, Config, Output, Reopen, Session, State, mismatch},
    types::{
        error::{Error, Result},
        hosts::{Hosts, Jitter},
    },
};

/// A caller that never stops waiting.
struct Caller(u64);

impl Call for Caller {
    fn is_abandoned(&self) -> bool {
        false
    }
}

/// What the simulator must do with the connection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ConnectionAction {
    /// Connect to this host, then call [`Machine::connected`] or [`Machine::disconnected`].
    Connect(String),
    /// Drop the connection, without calling [`Machine::disconnected`].
    Disconnect,
}

/// What the machine reports to its user.
#[derive(Debug)]
pub enum Report {
    /// The state has changed.
    State(State),
    /// A call has finished.
    Answered {
        /// The number that it was made with.
        call: u64,
        /// The recipe's reply with the entry that gave it, or why there is none.
        result: Result<(Zxid, Bytes)>,
    },
    /// A notice from a recipe to this session.
    Notice(Notice),
    /// The session is closed, after [`Machine::close`].
    Closed,
}

/// A session without I/O.
pub struct Machine(Session<Caller>);

impl Machine {
    /// Creates a machine that connects to one of `hosts` (at least one) and opens a session of
    /// `timeout_ms`. After a loss it opens a new one. `seed` decides the order of hosts, the waits,
    /// and the session's nonce and secret.
    pub fn new(hosts: Vec<String>, timeout_ms: u32, seed: u64, now: u64) -> Self {
        let mut draws = Jitter::new(!seed);
        let entropy = Box::new(move |bytes: &mut [u8]| bytes.fill_with(|| draws.below(256) as u8));
        let config = Config {
            timeout_ms,
            sessionless: false,
            reopen: Reopen::Always,
            credentials: Vec::new(),
            cluster: Bytes::new(),
        };
        Self(Session::new(config, Hosts::new(hosts, seed), entropy, now))
    }

    /// Makes a call that must be answered until `deadline`. `number` must not be 0, and must be
    /// new.
    pub fn call(&mut self, number: u64, call: RecipeCall, deadline: u64) {
        self.0.submit_call(Write::Call(call), Caller(number), deadline, number);
    }

    /// Cancels a call. It still gets a result: that it was cancelled, or its answer if that was
    /// faster.
    pub fn withdraw(&mut self, number: u64) {
        self.0.withdraw(number);
    }

    /// Closes the session, for good.
    pub fn close(&mut self, deadline: u64) {
        self.0.close(Caller(0), deadline);
    }

    /// The id of the session, once there is one.
    pub fn session(&self) -> Option<SessionId> {
        self.0.id()
    }

    /// Reports that the requested connection is established.
    pub fn connected(&mut self, now: u64) {
        self.0.connected(now);
    }

    /// Reports that the connection is lost, or could not be made.
    pub fn disconnected(&mut self, now: u64, why: &str) {
        self.0.disconnected(now, why);
    }

    /// Processes a frame that arrived.
    pub fn receive(&mut self, now: u64, frame: v1::ServerFrame) {
        self.0.receive(now, frame);
    }

    /// Handles timeouts after time has passed.
    pub fn tick(&mut self, now: u64) {
        self.0.tick(now);
    }

    /// The latest time at which [`Machine::tick`] must be called; `u64::MAX` if it needn't be.
    pub fn wake_at(&self, now: u64) -> u64 {
        self.0.wake_at(now)
    }

    /// Returns the next thing to do with the connection, until there is nothing more.
    pub fn next_action(&mut self) -> Option<ConnectionAction> {
        Some(match self.0.action()? {
            Action::Connect(host) => ConnectionAction::Connect(host),
            Action::Disconnect => ConnectionAction::Disconnect,
        })
    }

    /// Returns the next report for the user, until there is nothing more.
    pub fn next_report(&mut self) -> Option<Report> {
        loop {
            match self.0.output()? {
                Output::State(state) => return Some(Report::State(state)),
                Output::Notice(notice) => return Some(Report::Notice(notice)),
                Output::Done { call: Caller(0), .. } => return Some(Report::Closed),
                Output::Done { call: Caller(call), result } => {
                    let result = result.and_then(|done| match done.write()? {
                        (Reply::Called(Ok(reply)), zxid) => Ok((zxid, reply)),
                        (Reply::Called(Err(failure)), _) => {
                            Err(Error::refused(failure.code.into(), String::new(), failure.detail))
                        }
                        _ => Err(mismatch()),
                    });
                    return Some(Report::Answered { call, result });
                }
                // This machine has no watches.
                Output::WatchUpdate { .. } => {}
            }
        }
    }

    /// Returns the next frame for the connection, if there is something to send.
    pub fn frame(&mut self, now: u64) -> Option<v1::ClientFrame> {
        if self.0.wants_to_send(now) { self.0.frame(now) } else { None }
    }
}
