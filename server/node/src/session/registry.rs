//! [`Registry`]: all client connections of this node, and the commands without a session that wait
//! for their result.
//!
//! Connections are opened and closed by the network tasks; sessions are attached and ended by the
//! apply thread, so that a node admits nothing for a session before it has applied its own attach
//! (rules.md 12). One task proposes unanswered writes again after a change of leader, a reported
//! gap, or a second without progress.
//!
//! Not here: the order of writes within a session (`handle.rs`).

use std::{
    collections::{BTreeMap, HashMap},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use parking_lot::Mutex;
use quorate_common::{
    counters::{Bound, Meters, Proto},
    error::RequestError,
};
use quorate_model::{Code, Identity, NodeId, SessionId};
use quorate_tree::{Body, Origin, OriginReply};
use tokio::{
    sync::{mpsc, oneshot, watch},
    time::{Instant, sleep_until},
};

use super::{handle::Connection, pacing::Pacing};
use crate::replication::propose::Proposer;

/// Unanswered writes are proposed again when their session has had no progress for this long.
const PROPOSE_AGAIN_AFTER: Duration = Duration::from_millis(1_000);

/// A command without a session is proposed again after this long, or at once when the route to the
/// leader changes.
const REPEAT_AFTER: Duration = Duration::from_secs(4);

/// Pause between two rounds of proposing again: the cause of the first has mostly ended by then,
/// and one round handles many reported gaps.
const RETRY_PAUSE: Duration = Duration::from_millis(5);

/// The caller that waits for a command without a session.
#[derive(Debug)]
pub struct Waiter {
    /// The connection to attach, if the command opens or attaches a session.
    pub connection: Option<Arc<Connection>>,
    /// Receives the result.
    pub reply: oneshot::Sender<OriginReply>,
}

/// All client connections of this node.
#[derive(Debug)]
pub struct Registry {
    node: NodeId,
    proposer: Proposer,
    /// The identity of the super user, to whom no ACL applies.
    superuser: Option<Identity>,
    connections: Mutex<BTreeMap<u64, Arc<Connection>>>,
    sessions: Mutex<HashMap<SessionId, Arc<Connection>>>,
    tickets: Mutex<HashMap<u64, Waiter>>,
    pacing: Pacing,
    next: AtomicU64,
    connections_max: usize,
    meters: Arc<Meters>,
    gaps: mpsc::UnboundedSender<SessionId>,
}

impl Registry {
    /// Creates an empty registry and the receiver for [`Registry::run`]. `first` is the first
    /// ticket: draw it at random, so that commands of an earlier run of this process are not
    /// mistaken for new ones. Connections beyond `connections_max` are refused.
    pub fn new(
        node: NodeId,
        proposer: Proposer,
        superuser: Option<Identity>,
        first: u64,
        connections_max: usize,
        meters: Arc<Meters>,
    ) -> (Arc<Self>, mpsc::UnboundedReceiver<SessionId>) {
        let (gaps, receiver) = mpsc::unbounded_channel();
        let registry = Self {
            node,
            proposer,
            superuser,
            connections: Mutex::default(),
            sessions: Mutex::default(),
            tickets: Mutex::default(),
            pacing: Pacing::default(),
            next: AtomicU64::new(first | 1),
            connections_max,
            meters,
            gaps,
        };
        (Arc::new(registry), receiver)
    }

    /// Returns the id of this node.
    pub fn node(&self) -> NodeId {
        self.node
    }

    /// Returns the proposer, which takes commands to the log.
    pub fn proposer(&self) -> &Proposer {
        &self.proposer
    }

    /// Returns the node's counters and timings.
    pub fn meters(&self) -> &Arc<Meters> {
        &self.meters
    }

    /// Registers a new connection.
    ///
    /// Errors: `Overloaded` when the node has too many.
    pub fn connect(
        &self,
        proto: Proto,
        peer: String,
        client: String,
        identities: Vec<Identity>,
    ) -> Result<Arc<Connection>, RequestError> {
        let mut connections = self.connections.lock();
        if connections.len() >= self.connections_max {
            self.meters.throttle(Bound::Connections);
            return Err(RequestError::new(
                Code::Overloaded,
                format!(
                    "too many connections on this node: limit {} (limits.connections); try another \
                     node",
                    self.connections_max
                ),
            ));
        }

        let id = self.next.fetch_add(1, Ordering::Relaxed);
        let meters = self.meters.clone();
        let connection = Connection::new(id, self.node, proto, peer, client, identities, meters);
        let connection =
            Arc::new(connection.superuser(self.superuser.clone()).paced_by(&self.pacing));
        connections.insert(id, connection.clone());
        Ok(connection)
    }

    /// Removes a connection; its session continues until its timeout.
    pub fn disconnect(&self, connection: &Arc<Connection>) {
        self.connections.lock().remove(&connection.id);
        if let Some(attached) = connection.attached() {
            let mut sessions = self.sessions.lock();
            if sessions.get(&attached.session).is_some_and(|holder| holder.id == connection.id) {
                sessions.remove(&attached.session);
            }
        }
        connection.abandon_calls(&self.proposer, &self.pacing);
        connection.release(&self.proposer);
    }

    /// Handles an applied write of a session that has no connection to this node, and may have had
    /// one.
    pub(super) fn applied_without_connection(&self, session: SessionId, seq: u64, fuel: u64) {
        self.pacing.applied_without_connection(&self.proposer, session, seq, fuel);
    }

    /// Frees the places of calls that closed connections have lost.
    pub(super) fn sweep_pacing(&self) {
        self.pacing.sweep(&self.proposer);
    }

    /// Returns the connection to which a session is attached, if it is on this node.
    pub fn holder(&self, session: SessionId) -> Option<Arc<Connection>> {
        self.sessions.lock().get(&session).cloned()
    }

    /// Attaches a session to a connection, on the apply thread, unless the connection was closed.
    /// The session's previous connection on this node is notified and detached.
    pub fn attach(&self, session: SessionId, connection: &Arc<Connection>) {
        // Locked until the end, so that the connection cannot be removed in between and keep the
        // session.
        let connections = self.connections.lock();
        if !connections.contains_key(&connection.id) {
            return;
        }
        let before = self.sessions.lock().insert(session, connection.clone());
        drop(connections);
        if let Some(before) = before.filter(|before| before.id != connection.id) {
            before
                .outbox
                .close(Code::SessionMoved, "the session was attached to another connection");
            before.abandon_calls(&self.proposer, &self.pacing);
        }
    }

    /// Closes the connection of a session that has ended or moved to another node.
    pub fn detach(&self, session: SessionId, code: Code) {
        let connection = self.sessions.lock().remove(&session);
        if let Some(connection) = connection {
            connection.outbox.close(code, code.text());
            connection.abandon_calls(&self.proposer, &self.pacing);
        }
    }

    /// Answers a ping of a connection.
    pub fn pong(&self, connection: u64, number: u64) {
        let connection = self.connections.lock().get(&connection).cloned();
        if let Some(connection) = connection {
            connection.outbox.push(super::outbox::Out::Pong(number));
            connection.wake();
        }
    }

    /// Returns all connections, in the order in which they were opened.
    pub fn connections(&self) -> Vec<Arc<Connection>> {
        self.connections.lock().values().cloned().collect()
    }

    /// Returns the sessions that are attached to this node, in order.
    pub fn attached(&self) -> Vec<(SessionId, Arc<Connection>)> {
        let mut all: Vec<_> = self.sessions.lock().iter().map(|(id, c)| (*id, c.clone())).collect();
        all.sort_by_key(|(id, _)| *id);
        all
    }

    /// Returns the number of connections.
    pub fn count(&self) -> usize {
        self.connections.lock().len()
    }

    /// Returns the caller that waits for a command, if it still waits.
    pub fn take_ticket(&self, origin: Origin) -> Option<Waiter> {
        if origin.node != self.node { None } else { self.tickets.lock().remove(&origin.ticket) }
    }

    /// Reports that a session's number was skipped in the log.
    pub fn report_gap(&self, session: SessionId) {
        // Fails only while the node closes, and then no request waits.
        let _ = self.gaps.send(session);
    }

    /// Proposes a command without a session, and waits until this node has applied it. `make` gets
    /// the command's ticket. The command is proposed again when it may have been lost, so it must
    /// be harmless to repeat.
    ///
    /// Errors: `NoLeader` at the deadline (the result is then unknown for commands that are not
    /// repeatable).
    pub async fn propose_and_wait(
        &self,
        connection: Option<&Arc<Connection>>,
        deadline: Instant,
        make: impl Fn(Origin) -> Body,
    ) -> Result<OriginReply, RequestError> {
        let origin = Origin { node: self.node, ticket: self.next.fetch_add(1, Ordering::Relaxed) };
        let (reply, mut result) = oneshot::channel();
        self.tickets
            .lock()
            .insert(origin.ticket, Waiter { connection: connection.cloned(), reply });
        // Removes the ticket even if the caller drops this future.
        let _ticket =
            scopeguard::guard(origin.ticket, |ticket| drop(self.tickets.lock().remove(&ticket)));

        let body = quorate_tree::command::encode_body(&make(origin)).freeze();
        let mut routes = self.proposer.routes();

        loop {
            routes.borrow_and_update();
            self.proposer.send(body.clone());
            let again = (Instant::now() + REPEAT_AFTER).min(deadline);
            tokio::select! { biased;
                result = &mut result => {
                    return result.map_err(|_| RequestError::from(Code::Closing));
                }
                // Without routes this node has stopped: trying again would loop without end.
                changed = routes.changed() => if changed.is_err() {
                    return Err(RequestError::from(Code::Closing));
                },
                () = sleep_until(again) => {}
            }
            if Instant::now() >= deadline {
                return Err(self.proposer.no_leader());
            }
        }
    }

    fn propose_all_again(&self) {
        for (_, connection) in self.attached() {
            connection.propose_again(&self.proposer, None);
        }
    }

    /// Proposes again what may have been lost: on each change of leadership, on reported gaps, and
    /// after a second without progress. Runs until the node closes.
    pub async fn run(
        self: Arc<Self>,
        mut gaps: mpsc::UnboundedReceiver<SessionId>,
        mut lost: watch::Receiver<u64>,
    ) {
        let mut routes = self.proposer.routes();
        let mut sweep = tokio::time::interval(PROPOSE_AGAIN_AFTER / 2);
        sweep.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        let mut reported = Vec::new();

        loop {
            tokio::select! { biased;
                changed = routes.changed() => {
                    if changed.is_err() { return; }
                    routes.borrow_and_update();
                    self.propose_all_again();
                }
                changed = lost.changed() => {
                    if changed.is_err() { return; }
                    // Consensus refused proposals, perhaps because it is overloaded: wait a moment.
                    tokio::time::sleep(RETRY_PAUSE).await;
                    lost.borrow_and_update();
                    self.propose_all_again();
                }
                count = gaps.recv_many(&mut reported, 4096) => {
                    if count == 0 { return; }
                    // Every later write of the session reports the same gap: once is enough.
                    reported.sort_unstable();
                    reported.dedup();
                    for session in reported.drain(..) {
                        if let Some(connection) = self.holder(session) {
                            connection.propose_again(&self.proposer, None);
                        }
                    }
                    tokio::time::sleep(RETRY_PAUSE).await;
                }
                _ = sweep.tick() => {
                    self.sweep_pacing();
                    let since = Instant::now() - PROPOSE_AGAIN_AFTER;
                    for (_, connection) in self.attached() {
                        connection.propose_again(&self.proposer, Some(since));
                    }
                }
            }
        }
    }
}
