//! The forward link between a follower and the leader, both ends of it.
//!
//! A follower keeps one stream to the leader and sends it proposals, requests for read barriers,
//! and the sessions that were active. The leader answers barriers and active sessions, but not
//! proposals: the follower answers those when it applies them itself. When a link breaks, the
//! [`Route`] changes, and the waiting requests propose again what was in flight.
//!
//! Not here: replication and votes (`server/raft/src/network.rs`), the queue of proposals
//! (`propose.rs`).

use std::{
    collections::HashMap,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use futures::{StreamExt, future::BoxFuture, stream::BoxStream};
use parking_lot::Mutex;
use quorate_model::{NodeId, SessionId};
use quorate_raft as raft;
use quorate_tree::command;
use serde::{Deserialize, Serialize};
use tokio::{
    sync::{mpsc, oneshot, watch},
    time::timeout,
};
use tokio_stream::wrappers::UnboundedReceiverStream;

use crate::{
    replication::{
        propose::{Proposer, Route},
        read::Contact,
    },
    session::expiry::{Expiry, RELAY_MS},
};

/// The name of this module in the log and in `log.level`.
const LOG_TARGET: &str = "quorate_server::peer";

/// Maximum size of the proposals in one frame, in bytes. More are sent in further frames, so that a
/// frame stays far below the decode limit.
const FRAME_MAX_BYTES: usize = 1024 * 1024;

/// Either end closes a link on which nothing has arrived for this long: the follower sends active
/// sessions ten times a second, and the leader answers them. Proposals that were delayed for longer
/// are proposed again, and must not arrive late.
const SILENCE_MAX: Duration = Duration::from_secs(3);

/// Pause between two attempts to reach the same leader.
const RECONNECT: Duration = Duration::from_millis(20);

/// A message from a follower to the leader.
#[derive(Debug, Serialize, Deserialize)]
pub enum ToLeader {
    /// Unstamped commands, in order.
    Propose(Vec<Bytes>),
    /// A request for a read barrier, with its number.
    Barrier(u64),
    /// The sessions that were active since the last relay.
    Touch {
        /// Number of the relay.
        round: u64,
        /// The active sessions.
        sessions: Vec<SessionId>,
    },
}

/// A message from the leader to a follower.
#[derive(Debug, Serialize, Deserialize)]
pub enum FromLeader {
    /// The answer to a request for a barrier.
    Barrier {
        /// The number of the request.
        id: u64,
        /// The log index that the follower has to apply before it reads; `None` if this node does
        /// not lead.
        index: Option<u64>,
    },
    /// The leader has received a relay, and its leadership is confirmed.
    Touched {
        /// Number of the relay.
        round: u64,
    },
}

/// An open forward link.
#[derive(Clone, Debug)]
pub struct Link {
    frames: mpsc::UnboundedSender<Bytes>,
    barriers: Arc<Mutex<HashMap<u64, oneshot::Sender<Option<u64>>>>>,
    next: Arc<AtomicU64>,
}

impl Link {
    /// Sends one message. Proposals are split into frames of bounded size.
    pub fn send(&self, message: ToLeader) {
        if let ToLeader::Propose(bodies) = message {
            let mut frame = Vec::new();
            let mut bytes = 0;
            for body in bodies {
                bytes += body.len();
                frame.push(body);
                if bytes >= FRAME_MAX_BYTES {
                    self.send_frame(&ToLeader::Propose(std::mem::take(&mut frame)));
                    bytes = 0;
                }
            }
            if !frame.is_empty() {
                self.send_frame(&ToLeader::Propose(frame));
            }
        } else {
            self.send_frame(&message);
        }
    }

    fn send_frame(&self, message: &ToLeader) {
        // A broken link is noticed by its reader, which changes the route.
        let _ = self.frames.send(encode(message));
    }

    /// Asks the leader for a barrier; returns `None` if it does not lead or the link broke.
    pub async fn barrier(&self) -> Option<u64> {
        let id = self.next.fetch_add(1, Ordering::Relaxed);
        let (sender, index) = oneshot::channel();
        self.barriers.lock().insert(id, sender);
        self.send_frame(&ToLeader::Barrier(id));
        let index = index.await.ok().flatten();
        self.barriers.lock().remove(&id);
        index
    }
}

fn encode<T: Serialize>(message: &T) -> Bytes {
    Bytes::from(postcard::to_stdvec(message).expect("writing into memory cannot fail"))
}

/// Keeps the route to the leader up to date until the node closes, with a link if another node
/// leads.
pub async fn run_link(
    node: NodeId,
    handle: raft::Handle,
    peers: raft::Peers,
    route: watch::Sender<Route>,
    relay: Arc<Relay>,
) {
    let mut leadership = handle.leadership();
    let mut epoch = 0;
    loop {
        let now = *leadership.borrow_and_update();
        epoch += 1;
        let leader = now.leader;
        let Some(target) = leader.filter(|&leader| leader != node) else {
            route.send_replace(Route { epoch, term: now.term, leader, link: None });
            if leadership.changed().await.is_err() {
                return;
            }
            continue;
        };

        let (frames, outbound) = mpsc::unbounded_channel();
        let link = Link { frames, barriers: Arc::default(), next: Arc::new(AtomicU64::new(1)) };
        let connected = tokio::select! { biased;
            changed = leadership.changed() => {
                if changed.is_err() { return; }
                continue;
            }
            connected = open_link(&peers, target, outbound) => connected,
        };

        if let Ok(mut inbound) = connected {
            route.send_replace(Route { epoch, term: now.term, leader, link: Some(link.clone()) });
            loop {
                tokio::select! { biased;
                    changed = leadership.changed() => {
                        if changed.is_err() { return; }
                        let new = *leadership.borrow();
                        if new.leader != leader || new.term != now.term { break; }
                    }
                    frame = timeout(SILENCE_MAX, inbound.next()) => match frame
                        .ok()
                        .flatten()
                        .and_then(|frame| postcard::from_bytes(&frame).ok())
                    {
                        Some(FromLeader::Barrier { id, index }) => {
                            if let Some(sender) = link.barriers.lock().remove(&id) {
                                let _ = sender.send(index);
                            }
                        }
                        Some(FromLeader::Touched { round }) => relay.confirmed(round),
                        None => break,
                    }
                }
            }
            // Dropping the senders wakes the requests that wait for a barrier on this link.
            link.barriers.lock().clear();
        }

        epoch += 1;
        route.send_replace(Route { epoch, term: now.term, leader, link: None });
        tokio::time::sleep(RECONNECT).await;
    }
}

/// Boxed, because the compiler cannot prove that the bare future is `Send` inside a `select`.
fn open_link(
    peers: &raft::Peers,
    leader: NodeId,
    outbound: mpsc::UnboundedReceiver<Bytes>,
) -> BoxFuture<'static, Result<BoxStream<'static, Bytes>, raft::PeerError>> {
    let peers = peers.clone();
    Box::pin(async move { peers.forward(leader, UnboundedReceiverStream::new(outbound)).await })
}

/// Reports active sessions to the leader, and lets connections acknowledge their clients' pings
/// (rules.md 13).
#[derive(Debug)]
pub struct Relay {
    node: NodeId,
    handle: raft::Handle,
    expiry: Arc<Expiry>,
    registry: Arc<crate::session::registry::Registry>,
    contact: Arc<Contact>,
    lease: Duration,
}

impl Relay {
    /// Creates the relay of one node. `lease`: the longest election timeout.
    pub fn new(
        node: NodeId,
        handle: raft::Handle,
        expiry: Arc<Expiry>,
        registry: Arc<crate::session::registry::Registry>,
        contact: Arc<Contact>,
        lease: Duration,
    ) -> Self {
        Self { node, handle, expiry, registry, contact, lease }
    }

    /// Records active sessions as the leader. Returns `true` if the leadership is confirmed, so
    /// that the pings may be acknowledged.
    pub fn touch_sessions(&self, sessions: &[SessionId]) -> bool {
        if self.expiry.term().is_none() {
            return false;
        }
        self.expiry.touched(sessions);
        self.handle.quorum_ack_age().is_some_and(|age| age < self.lease)
    }

    fn confirmed(&self, round: u64) {
        self.contact.confirm();
        for (connection, number) in self.expiry.confirmed(round) {
            self.registry.pong(connection, number);
        }
    }

    /// Reports active sessions every [`RELAY_MS`], until the node closes.
    pub async fn run(self: Arc<Self>, proposer: Proposer) {
        let routes = proposer.routes();
        let mut tick = tokio::time::interval(Duration::from_millis(RELAY_MS));
        tick.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        let mut round = 0;

        loop {
            tick.tick().await;
            if routes.has_changed().is_err() {
                return;
            }

            round += 1;
            let sessions = self.expiry.relay(round);
            let (leader, link) = {
                let route = routes.borrow();
                (route.leader, route.link.clone())
            };

            if leader == Some(self.node) {
                if self.touch_sessions(&sessions) {
                    self.confirmed(round);
                } else {
                    self.expiry.undelivered(round);
                }
            } else if let Some(link) = link {
                link.send(ToLeader::Touch { round, sessions });
            } else {
                self.expiry.undelivered(round);
            }
        }
    }
}

/// Runs the leader's end of a forward link: reads messages and returns the stream of answers.
pub fn serve(
    mut inbound: BoxStream<'static, Bytes>,
    handle: raft::Handle,
    proposer: Proposer,
    relay: Arc<Relay>,
) -> BoxStream<'static, Bytes> {
    let (answers, outbound) = mpsc::unbounded_channel();
    tokio::spawn(async move {
        let mut decoder = command::Decoder::default();
        while let Ok(Some(frame)) = timeout(SILENCE_MAX, inbound.next()).await {
            match postcard::from_bytes(&frame) {
                Ok(ToLeader::Propose(bodies)) => {
                    for body in bodies {
                        // A command that does not decode would stop every node at apply, so it must
                        // not enter the log (rules.md 3). A follower admitted it before, so the
                        // peer is broken, not a client.
                        let admitted = decoder.decode(&body).map_err(|error| error.to_string());
                        match admitted.and_then(|command| command::check_limits(&command.body)) {
                            Ok(()) => proposer.send(body),
                            Err(error) => tracing::error!(
                                target: LOG_TARGET,
                                error,
                                "a peer forwarded bytes that are not a command; \
                                                                  they are dropped"
                            ),
                        }
                    }
                }
                Ok(ToLeader::Barrier(id)) => {
                    let handle = handle.clone();
                    let answers = answers.clone();
                    tokio::spawn(async move {
                        let index = handle.read_index().await.ok();
                        let _ = answers.send(encode(&FromLeader::Barrier { id, index }));
                    });
                }
                Ok(ToLeader::Touch { round, sessions }) => {
                    if relay.touch_sessions(&sessions) {
                        let _ = answers.send(encode(&FromLeader::Touched { round }));
                    }
                }
                Err(error) => {
                    tracing::warn!(
                        target: LOG_TARGET,
                        %error,
                        "a peer sent a frame that does not decode; its link is closed"
                    );
                    return;
                }
            }

            if answers.is_closed() {
                return;
            }
        }
    });

    UnboundedReceiverStream::new(outbound).boxed()
}
