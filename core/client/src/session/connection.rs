//! The connection of a session: which host, Hello and Welcome, pings, and what follows when it
//! breaks.
//!
//! Not here: sockets. The session's owner makes the connections that are requested.

use std::collections::VecDeque;

use bytes::Bytes;
use quorate_model::{Code, SessionId};
use quorate_proto::{PROTOCOL, v1};

use super::{
    Call, Session,
    types::{Action, State},
};
use crate::types::{
    error::Error,
    hosts::{Hosts, TOKEN},
};

/// How this client names itself to a node.
pub(crate) const CLIENT_NAME: &str = concat!("quorate-rust/", env!("CARGO_PKG_VERSION"));

/// How long the first attempt at each host may take, with the TLS handshake, in ms.
const DIAL_FIRST_MS: u64 = 2_000;

/// Shortest wait for the answer to a Hello that opens a session, in ms: the cluster may be electing
/// a leader.
const OPEN_MIN_MS: u64 = 2_000;

/// How the session is connected.
pub(super) struct Connection {
    pub(super) hosts: Hosts,
    pub(super) link: Link,
    /// Why the last connection, or attempt, failed.
    pub(super) last_failure: String,
    /// Number of the last ping.
    pub(super) last_ping: u64,
}

pub(super) enum Link {
    /// There is no connection, and none will be tried.
    Off,
    /// The next attempt is at `until`.
    Waiting { until: u64 },
    /// A connection is being made; given up at `until`.
    Dialing { until: u64 },
    /// Connected; Hello goes out as soon as it can.
    Greeting { hello_at: Option<u64>, until: u64 },
    /// Connected, and the Welcome has arrived.
    Up(Up),
}

pub(super) struct Up {
    /// The link is known to have worked at this time: send time of the Hello or of the last ping
    /// that was acknowledged.
    pub(super) alive_at: u64,
    pub(super) next_ping: u64,
    /// Number and send time, oldest first.
    pub(super) pings: VecDeque<(u64, u64)>,
    /// Whether the node answers echoes.
    pub(super) echoes: bool,
}

/// What identifies the session to the cluster.
#[derive(Default)]
pub(super) struct Identity {
    pub(super) live: Option<LiveSession>,
    pub(super) nonce: [u8; 16],
    pub(super) secret: [u8; 32],
    /// When a Hello with this nonce was first sent.
    pub(super) opened_at: Option<u64>,
    /// The cluster that the session is in; empty before the first answer.
    pub(super) cluster: Bytes,
}

/// A session that exists.
#[derive(Clone, Copy)]
pub(super) struct LiveSession {
    pub(super) id: SessionId,
    pub(super) timeout_ms: u64,
    /// Send time of the last acknowledged ping, or of the Hello that opened it.
    pub(super) extended_at: u64,
}

impl<C: Call> Session<C> {
    /// Reports that the requested connection is established.
    pub(crate) fn connected(&mut self, now: u64) {
        if matches!(self.connection.link, Link::Dialing { .. }) {
            let third = self.timeout_ms() / 3;
            let wait = if self.identity.live.is_some() { third } else { third.max(OPEN_MIN_MS) };
            self.connection.link =
                Link::Greeting { hello_at: None, until: now.saturating_add(wait) };
        }
    }

    /// Replaces the token for the next Hello.
    pub(crate) fn renew_token(&mut self, token: String) {
        self.config.credentials.retain(|(scheme, _)| scheme != TOKEN);
        self.config.credentials.push((TOKEN.into(), token.into()));
    }

    /// Reports that the connection is lost, or could not be made.
    pub(crate) fn disconnected(&mut self, now: u64, why: &str) {
        if !matches!(self.connection.link, Link::Off | Link::Waiting { .. }) {
            let wait = self.hosts_failed(why);
            self.drop_connection(now, wait);
        }
    }

    /// Whether a request or a ping is unanswered, at a node that can show by an echo that it is
    /// alive.
    pub(crate) fn awaits_echoing_node(&self) -> bool {
        let Link::Up(up) = &self.connection.link else { return false };
        up.echoes && (!up.pings.is_empty() || self.calls.free.len() < self.calls.slots.len())
    }

    pub(crate) fn hosts(&self) -> &Hosts {
        &self.connection.hosts
    }

    /// Drops the connection to a node that was found silent, and connects to `other`.
    pub(crate) fn move_to(&mut self, now: u64, other: &str) {
        if matches!(self.connection.link, Link::Up(_)) {
            let wait = self.hosts_failed("it has stopped answering");
            self.connection.hosts.select(other);
            self.drop_connection(now, wait);
        }
    }

    /// How long the next attempt to connect may take, in ms. It doubles with each round in which
    /// all hosts have failed, for slow links. It is at most a third of the timeout, so that another
    /// host can be tried before the session ends.
    pub(super) fn dial_limit_ms(&self) -> u64 {
        let grown = DIAL_FIRST_MS << self.connection.hosts.failed_rounds().min(16);
        grown.min(self.timeout_ms() / 3).max(1)
    }

    /// Whether connections are made without a session.
    fn is_sessionless(&self) -> bool {
        self.config.sessionless || self.reads_while_lost
    }

    pub(super) fn generate_secrets(&mut self) {
        (self.entropy)(&mut self.identity.nonce);
        (self.entropy)(&mut self.identity.secret);
        self.identity.opened_at = None;
    }

    pub(super) fn hello(&mut self, now: u64) -> v1::Hello {
        let secret = |secret: &[u8]| Bytes::copy_from_slice(secret);
        let kind = match self.identity.live {
            _ if self.is_sessionless() => v1::hello::Kind::Sessionless(true),
            Some(live) => v1::hello::Kind::Attach(v1::AttachSession {
                session: live.id.0,
                secret: secret(&self.identity.secret),
            }),
            None => {
                // The deadline of a session counts from the first Hello that may have opened it. If
                // that Hello is old already, its session is left to expire, so that the new one has
                // most of its time left.
                let third = self.timeout_ms() / 3;
                if self.identity.opened_at.is_some_and(|at| now >= at.saturating_add(third)) {
                    self.generate_secrets();
                }
                self.identity.opened_at.get_or_insert(now);
                v1::hello::Kind::Open(v1::OpenSession {
                    nonce: secret(&self.identity.nonce),
                    secret: secret(&self.identity.secret),
                    timeout_ms: self.config.timeout_ms,
                })
            }
        };

        let credential = |(scheme, auth): &(String, Bytes)| v1::Credential {
            scheme: scheme.clone(),
            auth: auth.clone(),
        };
        v1::Hello {
            protocol: PROTOCOL,
            client: CLIENT_NAME.into(),
            last_zxid: self.last_zxid.0,
            kind: Some(kind),
            credentials: self.config.credentials.iter().map(credential).collect(),
            cluster: if self.config.cluster.is_empty() {
                &self.identity.cluster
            } else {
                &self.config.cluster
            }
            .clone(),
        }
    }

    /// Handles an answer from another cluster at the same place. A cluster that was restored from a
    /// backup looks like this. The session is lost, and watches get a resync there. If it is an
    /// unrelated cluster, its zxids are behind what this client has seen. A client that accepts
    /// only one cluster is closed.
    pub(super) fn handle_wrong_cluster(&mut self, now: u64, detail: String) {
        let error = Error::never(Code::WrongCluster, self.connection.hosts.current(), detail);
        if !self.config.cluster.is_empty() {
            return self.end(State::Closed, error);
        }
        self.identity.cluster = Bytes::new();
        if self.is_sessionless() {
            let wait = self.hosts_failed(&error.to_string());
            self.drop_connection(now, wait);
        } else {
            self.handle_loss(now, error);
        }
    }

    /// When an unanswered ping makes the connection count as silent: one third of the timeout to
    /// send it, one third to answer.
    pub(super) fn silent_at(&self, up: &Up) -> u64 {
        up.alive_at.saturating_add(2 * self.timeout_ms() / 3)
    }

    pub(super) fn last_failure_suffix(&self) -> String {
        if self.connection.last_failure.is_empty() {
            String::new()
        } else {
            format!("; last failure: {}", self.connection.last_failure)
        }
    }

    pub(super) fn hosts_failed(&mut self, why: &str) -> u64 {
        self.connection.last_failure = format!("{}: {why}", self.connection.hosts.current());
        self.connection.hosts.failed()
    }

    /// Drops the connection; the next attempt is after `wait` ms.
    pub(super) fn drop_connection(&mut self, now: u64, wait: u64) {
        self.actions.push_back(Action::Disconnect);
        self.connection.link = Link::Waiting { until: now.saturating_add(wait) };
        self.clear_connection_state();
        if self.state == State::Connected {
            self.set_state(State::Suspended);
        }
        if wait == 0 {
            self.tick(now);
        }
    }

    /// Clears everything that was valid on the old connection only.
    pub(super) fn clear_connection_state(&mut self) {
        self.calls.resend.clear();
        self.calls.refused.clear();
        self.calls.refused_writes = 0;
        self.watches.rewatch.clear();
        self.calls.retry_at = None;
        self.watches.wires.clear();
        self.watches.orders.clear();
        self.watches.unwatch.clear();
    }

    pub(super) fn welcome(&mut self, now: u64, welcome: v1::Welcome) {
        let Link::Greeting { hello_at: Some(hello_at), .. } = self.connection.link else { return };
        let wanted = if self.config.cluster.is_empty() {
            &self.identity.cluster
        } else {
            &self.config.cluster
        };
        if !wanted.is_empty() && !welcome.cluster.is_empty() && welcome.cluster != *wanted {
            let detail = "it answers for another cluster than before; check the connection string";
            return self.handle_wrong_cluster(now, detail.into());
        }

        // A copy: the slice would keep the whole receive buffer alive.
        self.identity.cluster = Bytes::copy_from_slice(&welcome.cluster);
        if !self.is_sessionless() {
            match self.identity.live {
                None => {
                    self.identity.live = Some(LiveSession {
                        id: SessionId(welcome.session),
                        timeout_ms: u64::from(welcome.timeout_ms).max(1),
                        extended_at: self.identity.opened_at.unwrap_or(hello_at),
                    });
                }
                Some(live) if live.id.0 != welcome.session => {
                    let detail =
                        format!("asked for session {}, was given {}", live.id, welcome.session);
                    return self.handle_loss(
                        now,
                        Error::never(
                            Code::DataInconsistency,
                            self.connection.hosts.current(),
                            detail,
                        ),
                    );
                }
                Some(_) => {}
            }

            if welcome.last_seq < self.calls.acked || welcome.last_seq > self.calls.last_seq {
                let detail = format!(
                    "the cluster has applied writes up to {}, we sent up to {} and had answers up \
                     to {}",
                    welcome.last_seq, self.calls.last_seq, self.calls.acked
                );
                return self.handle_loss(
                    now,
                    Error::never(Code::DataInconsistency, self.connection.hosts.current(), detail),
                );
            }
        }

        self.advance_last_zxid(welcome.zxid);
        self.connection.hosts.learn(welcome.endpoints);
        // An attach does not extend the session, so a ping follows at once: its answer moves the
        // deadline.
        self.connection.link = Link::Up(Up {
            alive_at: hello_at,
            next_ping: now,
            pings: VecDeque::new(),
            echoes: welcome.echoes,
        });

        let mut again: Vec<u64> = Vec::new();
        for slot in 0..self.calls.slots.len() {
            let Some(pending) = &mut self.calls.slots[slot] else { continue };
            pending.refused = None;
            pending.is_applied =
                pending.request.is_write() && pending.request.seq() <= welcome.last_seq;
            if pending.request.is_write()
                || pending.call.as_ref().is_some_and(|call| !call.is_abandoned())
            {
                again.push(pending.request.xid());
            } else {
                self.calls.slots[slot] = None;
                self.calls.free.push(slot);
            }
        }

        again.sort_unstable();
        self.calls.resend = again.into();
        self.watches.orders = self.watches.all.keys().copied().collect();
        if !self.reads_while_lost {
            self.set_state(State::Connected);
        }
    }

    pub(super) fn pong(&mut self, number: u64) {
        let Link::Up(up) = &mut self.connection.link else { return };
        while let Some(&(ping, sent_at)) = up.pings.front()
            && ping <= number
        {
            up.pings.pop_front();
            up.alive_at = up.alive_at.max(sent_at);
            if let Some(live) = &mut self.identity.live {
                live.extended_at = live.extended_at.max(sent_at);
            }
        }
        self.connection.hosts.succeeded();
    }

    pub(super) fn goodbye(&mut self, now: u64, goodbye: v1::Goodbye) {
        self.connection.hosts.learn(goodbye.endpoints);
        let host = self.connection.hosts.current().to_owned();
        let code = Code::from_number(goodbye.code);
        let why = code.map_or_else(|| format!("code {}", goodbye.code), |code| code.text().into());
        let why =
            if goodbye.message.is_empty() { why } else { format!("{why}: {}", goodbye.message) };

        match code {
            Some(code @ (Code::SessionExpired | Code::UnknownSession)) => {
                if self.identity.live.is_some() {
                    self.handle_loss(now, Error::never(code, "", goodbye.message));
                } else {
                    // The session that a Hello had opened has ended before its Welcome arrived.
                    self.generate_secrets();
                    let wait = self.hosts_failed(&why);
                    self.drop_connection(now, wait);
                }
            }
            Some(code @ Code::AuthFailed) => {
                self.handle_loss(now, Error::never(code, host, goodbye.message))
            }
            Some(Code::WrongCluster) => self.handle_wrong_cluster(now, goodbye.message),
            Some(
                code @ (Code::NotInitialized
                | Code::Unimplemented
                | Code::MarshallingError
                | Code::BadArguments
                | Code::TooLarge),
            ) => self.end(State::Closed, Error::never(code, host, goodbye.message)),
            Some(Code::SessionMoved) => {
                // Only this client has the session, so an attempt that was given up has reached the
                // cluster late. Or another client has the secret; then the wait keeps both from
                // reconnecting all the time.
                let wait = self.hosts_failed(&why).max(self.connection.hosts.jitter().backoff(2));
                self.drop_connection(now, wait);
            }
            _ => {
                let wait = self.hosts_failed(&why);
                self.drop_connection(now, wait);
            }
        }
    }
}
