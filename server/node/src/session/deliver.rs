//! [`Delivery`]: sends the results of applied entries to the connections of this node, on the apply
//! thread, in log order.
//!
//! Step 9 in the path of a write. For each entry, events come first, then the reply, then changes
//! of sessions. After each batch, when the new view is published, [`wake_writers`] wakes all
//! connections with something to send, once, on the network's thread. After an entry that answers a
//! parked call they are woken at once. If a reply leaves before the view of its state is published,
//! later reads wait for that view (`Outbox::delivered_up_to`). Space for replies was reserved at
//! admission, so nothing here can fail or wait.
//!
//! Not here: decisions; the state machine has made all of them.

use std::sync::{Arc, atomic::Ordering};

use parking_lot::Mutex;
use quorate_model::{Code, SessionId, Zxid};
use quorate_raft::Deliver;
use quorate_tree::{Applied, OriginReply, SessionNews, State, Verdict};
use tokio::sync::{mpsc, watch};

use super::{
    documents::Waiting, expiry::Expiry, handle::Connection, outbox::Out, registry::Registry,
    watches::Watches,
};
use crate::{replication::propose::Ticks, session::points::Points};

/// The name of this module in the log and in `log.level`.
const LOG_TARGET: &str = "quorate_server::session::deliver";

/// What the services for feature flags have to check for changes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct FlagChanges {
    /// Zxid of the last entry that changed a flag set or the permissions of clients.
    pub zxid: Zxid,
    /// Number of changes of grants, roles, tokens or the trust in certificates.
    pub credentials: u64,
}

/// The name of [`FlagChanges`] in 0.1.0.
#[deprecated(since = "0.2.0", note = "renamed to `FlagChanges`")]
pub type FlagNews = FlagChanges;

/// Receives the results of the state machine.
#[derive(Debug)]
pub struct Delivery {
    registry: Arc<Registry>,
    watches: Arc<Mutex<Watches>>,
    expiry: Arc<Expiry>,
    ticks: Arc<Ticks>,
    points: Arc<Points>,
    dirty: Vec<Arc<Connection>>,
    concerned: mpsc::UnboundedSender<Vec<Arc<Connection>>>,
    flags: watch::Sender<FlagChanges>,
    waiting: Arc<Waiting>,
}

impl Delivery {
    /// Creates the sink. `concerned` passes connections with something to send to [`wake_writers`];
    /// `flags` notifies the services for feature flags.
    pub fn new(
        registry: Arc<Registry>,
        watches: Arc<Mutex<Watches>>,
        expiry: Arc<Expiry>,
        ticks: Arc<Ticks>,
        points: Arc<Points>,
        concerned: mpsc::UnboundedSender<Vec<Arc<Connection>>>,
        flags: watch::Sender<FlagChanges>,
    ) -> Self {
        let waiting = Arc::default();
        Self {
            registry,
            watches,
            expiry,
            ticks,
            points,
            dirty: Vec::new(),
            concerned,
            flags,
            waiting,
        }
    }

    /// Returns the devices that it wakes when their settings change.
    pub fn waiting(&self) -> Arc<Waiting> {
        self.waiting.clone()
    }

    fn report_flags(&self, zxid: Zxid, credentials_changed: bool) {
        self.flags.send_modify(|change| {
            change.zxid = zxid;
            change.credentials += u64::from(credentials_changed);
        });
    }

    fn touch(&mut self, connection: Arc<Connection>) {
        if connection.mark_dirty() {
            self.dirty.push(connection);
        }
    }

    fn wake(&mut self) {
        if !self.dirty.is_empty() {
            // Fails only while the node closes, and closing notifies its connections.
            let _ = self.concerned.send(std::mem::take(&mut self.dirty));
        }
    }

    /// Charges the fuel of a write to its client, and returns the session's connection if it is on
    /// this node.
    fn charge(&self, session: SessionId, seq: u64, fuel: u64) -> Option<Arc<Connection>> {
        let connection = self.registry.holder(session);
        match &connection {
            Some(connection) => connection.count_fuel(fuel),
            None => self.registry.applied_without_connection(session, seq, fuel),
        }
        connection
    }

    /// Sends what a session must receive besides the replies to its writes: answers to parked
    /// calls, and notices. They are sent again after each attach until the client acknowledges them
    /// (rules.md 18, 23).
    fn send_pending(state: &State, session: SessionId, connection: &Connection) {
        let identities = connection.subject().identities;
        for (seq, zxid, answer) in state.answered(session) {
            let is_allowed = state.may_receive_answer(&identities, session, seq);
            let answer = if is_allowed { answer.clone() } else { Err(Code::NoAuth.into()) };
            connection.outbox.push(Out::Completed { seq, zxid, answer });
        }
        for notice in state
            .notices(session)
            .filter(|notice| state.may_receive_from(&identities, &notice.instance))
        {
            connection.outbox.push(Out::Notice(notice));
        }
    }

    /// Closes the connections of clients whose tokens were revoked.
    fn close_revoked(&self, state: &State) {
        for connection in self.registry.connections() {
            let logged = connection.logged();
            if logged.iter().any(|identity| state.access().is_revoked(identity, state.wall_ms())) {
                connection.close_unauthenticated("the token was revoked; connect with another one");
            }
        }
    }

    fn answer_origin(
        &mut self,
        state: &State,
        zxid: Zxid,
        origin: quorate_tree::Origin,
        reply: OriginReply,
    ) {
        let Some(waiter) = self.registry.take_ticket(origin) else { return };
        if let (
            Some(connection),
            OriginReply::Opened { session, generation, timeout_ms, last_seq }
            | OriginReply::Attached { session, generation, timeout_ms, last_seq },
        ) = (&waiter.connection, &reply)
        {
            connection.attach(*session, *generation, *timeout_ms, *last_seq);
            self.registry.attach(*session, connection);
            Self::send_pending(state, *session, connection);
            self.touch(connection.clone());

            let node = self.registry.node();
            let peer = &connection.peer;
            let client = &connection.client;
            match reply {
                OriginReply::Opened { .. } => {
                    tracing::info!(
                        target: LOG_TARGET,
                        %node,
                        %session,
                        %zxid,
                        peer,
                        client,
                        timeout_ms,
                        "session opened"
                    );
                }
                _ => {
                    tracing::info!(
                        target: LOG_TARGET,
                        %node,
                        %session,
                        %zxid,
                        peer,
                        client,
                        generation,
                        "session attached"
                    )
                }
            }
        }

        // The caller may have stopped waiting.
        let _ = waiter.reply.send(reply);
    }

    fn session_changed(&self, zxid: Zxid, change: &SessionNews) {
        let here = self.registry.node();
        let meters = self.registry.meters();
        match *change {
            SessionNews::Attached { session, generation, timeout_ms, node } => {
                if generation > 1 {
                    meters.sessions_moved.fetch_add(1, Ordering::Relaxed);
                }

                self.expiry.attached(session, generation, timeout_ms);
                let older = self.registry.holder(session).is_some_and(|connection| {
                    connection.attached().is_some_and(|attached| attached.generation < generation)
                });
                if older {
                    tracing::info!(
                        target: LOG_TARGET,
                        node = %here,
                        %session,
                        %zxid,
                        to = %node,
                        generation,
                        "session moved"
                    );
                    self.registry.detach(session, Code::SessionMoved);
                }
            }
            SessionNews::Ended { session, expired } => {
                if expired {
                    meters.sessions_expired.fetch_add(1, Ordering::Relaxed);
                }

                // Logged at `info` only on the node of the session and on the leader; the others
                // would log thousands of them.
                let concerned =
                    self.expiry.term().is_some() || self.registry.holder(session).is_some();
                match (expired, concerned) {
                    (true, true) => {
                        tracing::info!(
                            target: LOG_TARGET,
                            node = %here,
                            %session,
                            %zxid,
                            "session expired"
                        )
                    }
                    (false, true) => {
                        tracing::info!(
                            target: LOG_TARGET,
                            node = %here,
                            %session,
                            %zxid,
                            "session closed"
                        )
                    }
                    (..) => {
                        tracing::debug!(
                            target: LOG_TARGET,
                            node = %here,
                            %session,
                            %zxid,
                            expired,
                            "session ended"
                        )
                    }
                }

                self.expiry.ended(session);
                self.registry.detach(session, Code::SessionExpired);
            }
        }
    }
}

impl Deliver for Delivery {
    fn applied(&mut self, state: &State, applied: Applied) {
        if Points::is_point(&applied) {
            self.points.add(applied.zxid, state.digest());
        }

        if applied.access_changed
            || applied.changes.iter().any(|change| change.path.starts_with("/flags/"))
        {
            self.report_flags(applied.zxid, applied.access_changed);
        }

        self.waiting.applied(&applied);

        let mut granted = false;
        let reply = applied
            .reply
            .and_then(|reply| Some((self.charge(reply.0, reply.1, applied.fuel)?, reply)));
        if let Some((connection, _)) = &reply {
            // Added first, so that the client that waits for the reply is woken before a thousand
            // watchers. Its own events still come before the reply. It is added again below, when
            // the reply is in its outbox.
            self.touch(connection.clone());
        }

        if !applied.changes.is_empty() {
            let mut watches = self.watches.lock();
            for change in &applied.changes {
                watches.deliver(state, change, &mut self.dirty);
            }
        }

        if let Some((connection, (session, seq, verdict))) = reply {
            if connection.answer(
                self.registry.proposer(),
                seq,
                verdict,
                (applied.zxid, state.access()),
            ) {
                self.registry.report_gap(session);
            }
            self.touch(connection);
        }

        for (session, seq, zxid, mut answer) in applied.completions {
            if let Some(connection) = self.registry.holder(session) {
                if !state.may_receive_answer(&connection.subject().identities, session, seq) {
                    answer = Err(Code::NoAuth.into());
                }
                connection.outbox.push(Out::Completed { seq, zxid, answer });
                self.touch(connection);
                granted = true;
            }
        }

        for (session, notice) in applied.notices {
            if let Some(connection) = self.registry.holder(session)
                && state.may_receive_from(&connection.subject().identities, &notice.instance)
            {
                connection.outbox.push(Out::Notice(notice));
                self.touch(connection);
            }
        }

        for change in &applied.sessions {
            self.session_changed(applied.zxid, change);
        }
        if applied.access_changed {
            self.close_revoked(state);
        }
        for (origin, reply) in applied.origins {
            self.answer_origin(state, applied.zxid, origin, reply);
        }

        if granted {
            // Other calls may be queued behind the one that was answered, and the rest of the batch
            // may run recipes for long.
            self.wake();
        }
    }

    fn published(&mut self, state: &State) {
        self.ticks.applied(state.tick_ms());
        self.watches.lock().published(&mut self.dirty);
        self.wake();
        if state.next_wake() == Some(0) {
            self.expiry.busy().notify_one();
        }
    }

    fn installed(&mut self, state: &State) {
        self.ticks.applied(state.tick_ms());
        self.expiry.installed(state);
        self.close_revoked(state);
        self.report_flags(state.last_zxid(), true);
        self.waiting.wake_all(state.last_zxid());

        // Events first, as with an entry: no reply may leave before the events that the client has
        // missed.
        self.watches.lock().installed(state, &mut self.dirty);

        for (session, connection) in self.registry.attached() {
            let generation = connection.attached().map_or(0, |attached| attached.generation);
            match state.session(session) {
                None => self.registry.detach(session, Code::SessionExpired),
                Some(found) if found.generation != generation => {
                    self.registry.detach(session, Code::SessionMoved);
                }
                Some(_) => {
                    // The entries of these writes were skipped here, but the state has their
                    // recorded results.
                    for seq in connection.unanswered() {
                        if let Some(verdict @ Verdict::Answered { .. }) =
                            state.recorded(session, seq)
                        {
                            let seen = (state.last_zxid(), state.access());
                            connection.answer(self.registry.proposer(), seq, verdict, seen);
                        }
                    }
                    Self::send_pending(state, session, &connection);
                    self.touch(connection);
                }
            }
        }

        self.wake();
    }
}

/// Wakes the writers of connections. Run it on the writers' own runtime: a wake from another thread
/// is a system call, and one entry may concern thousands of connections.
pub async fn wake_writers(mut concerned: mpsc::UnboundedReceiver<Vec<Arc<Connection>>>) {
    while let Some(connections) = concerned.recv().await {
        connections.iter().for_each(|connection| connection.wake());
    }
}

#[cfg(test)]
mod tests {
    use std::{
        collections::VecDeque,
        task::{Context, Waker},
    };

    use quorate_model::{Acl, Create, NodeId, WatchKind, WatchMode, Write};
    use quorate_seam::SystemClock;
    use quorate_tree::{
        Body, Caller, Command, Origin, Stamp, command::OpenSession, recipe::NoRecipes,
    };
    use tokio::sync::watch;

    use super::*;
    use crate::{
        replication::propose::Proposer,
        session::{outbox::WatchMessage, watches::WatchSpec},
    };
    use quorate_common::counters::{Meters, Proto};

    /// A client of either protocol watches a znode and creates it; the node receives the entry as
    /// part of a snapshot.
    #[test]
    fn rule_17_what_a_snapshot_skipped_is_sent_before_the_reply_that_shows_it() {
        let meters = Arc::<Meters>::default();
        let (proposer, _queue) = Proposer::new(watch::channel(Default::default()).1, 1 << 20);
        let (registry, _gaps) =
            Registry::new(NodeId(1), proposer.clone(), None, 1, 9, meters.clone());
        let watches = Arc::new(Mutex::new(Watches::new(meters)));
        let clock = Arc::new(SystemClock);
        let expiry = Expiry::new(clock.clone(), 0);
        let ticks = Ticks::new(clock);
        let (concerned, _woken) = mpsc::unbounded_channel();
        let expiry = expiry.into();
        let ticks = ticks.into();
        let flags = watch::Sender::default();
        let mut delivery = Delivery::new(
            registry.clone(),
            watches.clone(),
            expiry,
            ticks,
            Arc::default(),
            concerned,
            flags,
        );
        let mut state = State::new();
        let apply = |state: &mut State, body| {
            let command = Command { stamp: Stamp::default(), body };
            state.apply(state.last_zxid().next(), 1, &command, &NoRecipes);
        };

        for (nonce, proto, path) in [(1, Proto::Native, "/n"), (2, Proto::ZooKeeper, "/z")] {
            let origin = Origin { node: NodeId(1), ticket: 1 };
            apply(
                &mut state,
                Body::Open(OpenSession { nonce, secret_hash: [0; 32], timeout_ms: 10_000, origin }),
            );
            let session = SessionId(state.last_zxid().0);
            let connection = registry
                .connect(proto, String::new(), String::new(), Vec::new())
                .expect("is within the limit");

            connection.attach(session, 1, 10_000, 0);
            registry.attach(session, &connection);
            let mode = WatchMode::OneShot;
            let kind = WatchKind::Data;
            let seen = state.last_zxid();
            if proto == Proto::Native {
                let path = path.into();
                let with_values = false;
                let spec = WatchSpec {
                    id: 1,
                    path,
                    mode,
                    kind,
                    after: None,
                    acl_events: false,
                    with_values,
                };
                watches.lock().add(&state, &connection, spec);
            } else {
                watches
                    .lock()
                    .register(&connection, seen, path, mode, kind)
                    .expect("is within the limit");
            }

            let write =
                Write::Create(Create { path: path.into(), acl: Acl::open(), ..Create::default() });
            connection.submit(&proposer, 1, 1, 0, &write).expect("admitted");
            let caller = Caller { session, generation: 1, seq: 1, acked: 0, identities: [].into() };
            apply(&mut state, Body::Write { caller, write });
        }

        delivery.installed(&state);
        let messages = registry.connections().into_iter().map(|connection| {
            let mut out = VecDeque::new();
            let _ = connection.outbox.poll_drain(&mut Context::from_waker(Waker::noop()), &mut out);
            let name = |out| match out {
                Out::Watch { message: WatchMessage::Established(_), .. } => "established",
                Out::Watch { message: WatchMessage::Changed { .. }, .. } => "created",
                Out::Written { .. } => "reply",
                Out::Goodbye { .. } => "goodbye",
                other => panic!("{other:?}"),
            };
            out.into_iter().map(name).collect::<Vec<_>>()
        });

        // ZooKeeper's client asks for missed events since the last zxid that it saw, so a reply
        // would hide the event.
        assert_eq!(
            messages.collect::<Vec<_>>(),
            [vec!["established", "created", "reply"], vec!["goodbye"]]
        );
    }
}
