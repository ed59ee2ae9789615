//! [`World`]: one run with clients, a network, two nodes and a leader, in simulated time.
//!
//! The clients' session code, the state machine, the host and the component are the real ones.
//! Simulated are: the network (frames arrive in order, but late or not at all), the listener of a
//! node (it keeps the writes of each session in order, and proposes them again after a change of
//! the leader), the log (a proposal in flight during a change of the leader is committed late or
//! not at all, and in both cases proposed again), and the leader's clock, timers and session
//! expiry. Each node applies entries at its own pace. The oracle checks the result of the first
//! node that applies an entry, and the other one must get the same digest.
//!
//! A run has three parts. First, clients begin calls while faults occur. Then there are no more
//! faults, and all calls are finished. At last, all sessions are closed. Not here: consensus itself
//! (`server/sim` has it), reads, watches.

mod clients;
mod faults;
mod log;
mod network;

use std::collections::{BTreeMap, VecDeque};

use quorate_client::machine::Machine;
use quorate_model::{Read, SessionId, Write, Zxid};
use quorate_proto::v1;
use quorate_tree::{Body, Command, Digest, State, Subject as Asker};
use serde_json::Value;

use crate::{
    Scenario, Subject,
    oracle::{Oracle, Rule, Violation},
    random::Random,
};

/// Number of replicas, each with a listener.
const NODES: usize = 2;

/// Session timeout of clients, in ms.
const TIMEOUT_MS: u32 = 3_000;

/// How often the leader checks for expired sessions, in ms.
const SWEEP_MS: u64 = 250;

/// Maximum duration of the part with faults, in ms.
const ACTIVE_MAX_MS: u64 = 60_000;

/// Maximum duration of the part without faults, in which all calls must finish, in ms.
const CALM_MAX_MS: u64 = 120_000;

/// How long timers may continue after the last session, in ms.
const REST_MAX_MS: u64 = 600_000;

/// Maximum number of simultaneous calls of a client.
const CALLS_MAX: usize = 3;

enum Event {
    Client(usize),
    Dialled { conn: usize, up: bool },
    ToServer { conn: usize, frame: Box<v1::ClientFrame> },
    ToClient { conn: usize, frame: Box<v1::ServerFrame> },
    Propose { term: u64, body: Box<Body> },
    Apply { node: usize, upto: usize },
    Elected,
    Sweep,
    Wake,
    Fault,
    NodeUp(usize),
    ClientUp(usize),
}

struct Node {
    state: State,
    /// Number of applied entries.
    applied: usize,
    /// What a restart would find on the disk: a state and its number of entries.
    saved: (State, usize),
    up: bool,
    /// No entries are applied before this time.
    lags_until: u64,
}

/// A connection. Each of its two sides can end separately.
struct Conn {
    client: usize,
    node: usize,
    at_client: bool,
    at_server: bool,
    session: Option<(SessionId, u32)>,
    /// Writes without an answer, in order: number, xid, write.
    pending_writes: VecDeque<(u64, u64, Write)>,
    acked: u64,
    /// When the last frame in each direction and the last proposal arrive. Later ones can't
    /// overtake them.
    up_at: u64,
    down_at: u64,
    log_at: u64,
}

/// An open call.
struct OpenCall {
    action: usize,
    args: Value,
    /// The arguments and the reply of the call from which this one follows.
    after: Option<(Value, Value)>,
    withdraw_at: Option<u64>,
    withdrawn: bool,
}

/// An action that is going to follow a successful call.
struct Next {
    actions: Vec<usize>,
    args: Value,
    reply: Value,
    at: u64,
}

struct Client {
    machine: Option<Machine>,
    conn: Option<usize>,
    session: Option<SessionId>,
    open_calls: BTreeMap<u64, OpenCall>,
    next: Vec<Next>,
    begin_at: u64,
    paused_until: u64,
    /// When the client's next event is due.
    wakes_at: u64,
    closing: bool,
    closed: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum Phase {
    Active,
    Calm,
    Closing,
    Over,
}

pub(crate) struct World<'a> {
    subject: &'a Subject,
    scenario: Scenario,
    random: Random,
    now: u64,
    events: BTreeMap<(u64, u64), Event>,
    number: u64,
    nodes: Vec<Node>,
    conns: Vec<Conn>,
    clients: Vec<Client>,
    /// Term and command of each entry.
    log: Vec<(u64, Command)>,
    digests: Vec<Digest>,
    term: u64,
    has_leader: bool,
    /// Sessions as the leader knows them: generation, and time of the last ping.
    touched: BTreeMap<SessionId, (u32, u64)>,
    wake_at: u64,
    waking: bool,
    oracle: Oracle<'a>,
    phase: Phase,
    phase_since: u64,
    steps_left: u32,
    calls: u64,
    fresh: u64,
    violation: Option<Violation>,
    trace: Option<Vec<String>>,
}

/// The result of a run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Run {
    /// Number of entries in the log.
    pub entries: usize,
    /// Duration in simulated ms.
    pub ms: u64,
    /// Number of calls by all clients.
    pub calls: u64,
    /// Number of calls that didn't follow from others.
    pub begun: u32,
    /// Digest of the last state. It is the same for the same scenario and component.
    pub digest: Digest,
    /// The first broken rule.
    pub violation: Option<Violation>,
    /// The log as text, if it was requested.
    pub trace: Vec<String>,
}

impl<'a> World<'a> {
    pub(crate) fn new(subject: &'a Subject, scenario: Scenario, trace: bool) -> Self {
        let mut random = Random::new(scenario.seed);
        // The first random numbers of similar seeds resemble each other, so one is skipped.
        random.next();

        let node = || Node {
            state: subject.base.clone(),
            applied: 0,
            saved: (subject.base.clone(), 0),
            up: true,
            lags_until: 0,
        };
        let mut world = Self {
            subject,
            scenario,
            random,
            now: 0,
            events: BTreeMap::new(),
            number: 0,
            nodes: (0..NODES).map(|_| node()).collect(),
            conns: Vec::new(),
            clients: Vec::new(),
            log: Vec::new(),
            digests: Vec::new(),
            term: 2,
            has_leader: true,
            touched: BTreeMap::new(),
            wake_at: u64::MAX,
            waking: false,
            oracle: Oracle::new(&subject.plan, &subject.instance),
            phase: Phase::Active,
            phase_since: 0,
            steps_left: scenario.steps,
            calls: 0,
            fresh: 0,
            violation: None,
            trace: trace.then(Vec::new),
        };

        for client in 0..scenario.clients as usize {
            let begin_at = world.random.below(500);
            world.clients.push(Client {
                machine: None,
                conn: None,
                session: None,
                open_calls: BTreeMap::new(),
                next: Vec::new(),
                begin_at,
                paused_until: 0,
                wakes_at: u64::MAX,
                closing: false,
                closed: false,
            });
            world.revive(client);
        }

        world.at(SWEEP_MS, Event::Sweep);
        if scenario.faults.any() {
            let first = world.random.below(400);
            world.at(first, Event::Fault);
        }
        world
    }

    /// Runs until the end, or until a rule is broken.
    pub(crate) fn run(mut self) -> Run {
        while self.violation.is_none() && self.phase != Phase::Over {
            let Some(((at, _), event)) = self.events.pop_first() else { break };
            self.now = at;
            self.event(event);
        }
        if self.violation.is_none() {
            self.finish();
        }

        let latest = self.latest();
        Run {
            entries: self.log.len(),
            ms: self.now,
            calls: self.calls,
            begun: self.scenario.steps - self.steps_left,
            digest: self.nodes[latest].state.digest(),
            violation: self.violation,
            trace: self.trace.unwrap_or_default(),
        }
    }

    fn at(&mut self, at: u64, event: Event) {
        self.number += 1;
        self.events.insert((at, self.number), event);
    }

    fn broken(&mut self, (rule, what): (Rule, String)) {
        let zxid = Zxid(self.subject.index + self.digests.len() as u64);
        if self.violation.is_none() {
            self.add_trace(|| format!("broken: {rule:?}: {what}"));
            self.violation = Some(Violation { rule, what, zxid, at_ms: self.now });
        }
    }

    fn add_trace(&mut self, what: impl FnOnce() -> String) {
        if let Some(trace) = &mut self.trace {
            trace.push(format!("{:>7} ms  {}", self.now, what()));
        }
    }

    fn latest(&self) -> usize {
        (0..NODES).max_by_key(|&node| self.nodes[node].applied).unwrap_or(0)
    }

    fn event(&mut self, event: Event) {
        match event {
            Event::Client(client) => {
                if self.clients[client].wakes_at <= self.now {
                    self.clients[client].wakes_at = u64::MAX;
                }
                self.drive(client);
            }
            Event::Dialled { conn, up } => {
                let client = self.conns[conn].client;
                if self.conns[conn].at_client && self.clients[client].conn == Some(conn) {
                    let now = self.now;
                    let Some(machine) = &mut self.clients[client].machine else { return };
                    if up && self.nodes[self.conns[conn].node].up {
                        self.conns[conn].at_server = true;
                        machine.connected(now);
                    } else {
                        machine.disconnected(now, "refused");
                        self.conns[conn].at_client = false;
                        self.clients[client].conn = None;
                    }
                    self.drive(client);
                }
            }
            Event::ToServer { conn, frame } => {
                if self.conns[conn].at_server {
                    self.serve(conn, *frame);
                }
            }
            Event::ToClient { conn, frame } => {
                let client = self.conns[conn].client;
                if !self.conns[conn].at_client || self.clients[client].conn != Some(conn) {
                    return;
                }
                if self.clients[client].paused_until > self.now {
                    let until = self.clients[client].paused_until;
                    return self.at(until, Event::ToClient { conn, frame });
                }

                let over = frame.goodbye.is_some();
                let now = self.now;
                if let Some(machine) = &mut self.clients[client].machine {
                    machine.receive(now, *frame);
                }
                if over {
                    self.conns[conn].at_client = false;
                }
                self.drive(client);
            }
            Event::Propose { term, body } => {
                // The leader may have failed since it got the proposal. Then the proposal is either
                // in the log of the next leader, or lost.
                if term != self.term && (!self.has_leader || self.random.once_in(2)) {
                    return;
                }
                if self.has_leader {
                    self.commit(*body);
                } else if self.random.once_in(2) {
                    let later = self.now + self.random.between(50, 600);
                    self.at(later, Event::Propose { term, body });
                }
            }
            Event::Apply { node, upto } => self.catch_up(node, upto),
            Event::Elected => self.elected(),
            Event::Sweep => self.sweep(),
            Event::Wake => self.wake(),
            Event::Fault => self.fault(),
            Event::NodeUp(node) => self.restart(node),
            Event::ClientUp(client) => self.revive(client),
        }
    }

    // ---- the parts of a run

    fn advance_phase(&mut self) {
        let idle = self.clients.iter().all(|client| {
            client.machine.is_some()
                && client.session.is_some()
                && client.open_calls.is_empty()
                && client.next.is_empty()
        });

        match self.phase {
            Phase::Active => {
                if self.steps_left == 0 || self.now > ACTIVE_MAX_MS {
                    self.phase = Phase::Calm;
                    self.phase_since = self.now;
                    self.add_trace(|| "nothing breaks from here on".into());
                    for client in 0..self.clients.len() {
                        self.drive(client);
                    }
                }
            }
            Phase::Calm => {
                let latest = self.latest();
                let state = &self.nodes[latest].state;
                let has_session = |client: &Client| {
                    client.session.is_some_and(|session| state.session(session).is_some())
                };
                let caught_up =
                    self.nodes.iter().all(|node| node.up && node.applied == self.log.len());
                let quiet = state.next_wake().is_none_or(|due| due > state.tick_ms());

                if idle
                    && caught_up
                    && quiet
                    && self.clients.iter().all(has_session)
                    && state.sessions().count() == self.clients.len()
                {
                    if let Err(broken) = self.oracle.check_nothing_left() {
                        return self.broken(broken);
                    }

                    self.phase = Phase::Closing;
                    self.phase_since = self.now;
                    self.add_trace(|| "all sessions are closed".into());
                    for client in 0..self.clients.len() {
                        self.clients[client].closing = true;
                        if let Some(machine) = &mut self.clients[client].machine {
                            machine.close(u64::MAX);
                        }
                        self.drive(client);
                    }
                } else if self.now > self.phase_since + CALM_MAX_MS {
                    let unanswered =
                        self.clients.iter().flat_map(|client| client.open_calls.values()).next();
                    let what = match unanswered {
                        Some(open_call) => format!(
                            "{} {} is not answered, {CALM_MAX_MS} ms after the last fault",
                            self.subject.plan.actions[open_call.action].method, open_call.args
                        ),
                        None => format!("no rest {CALM_MAX_MS} ms after the last fault"),
                    };
                    self.broken((Rule::LostWakeup, what));
                }
            }
            Phase::Closing => {
                let latest = self.latest();
                let state = &self.nodes[latest].state;
                let is_closed = state.sessions().next().is_none()
                    && self.clients.iter().all(|client| client.closed);
                let caught_up = self.nodes.iter().all(|node| node.applied == self.log.len());
                let quiet = state.next_wake().is_none();

                if is_closed && caught_up && (quiet || self.now > self.phase_since + REST_MAX_MS) {
                    self.phase = Phase::Over;
                } else if !is_closed && self.now > self.phase_since + CALM_MAX_MS {
                    self.broken((Rule::Told, "a session was closed, and is not".into()));
                }
            }
            Phase::Over => {}
        }
    }

    /// Checks the last state.
    fn finish(&mut self) {
        let latest = self.latest();
        let state = self.nodes[latest].state.clone();
        if let Err(wrong) = state.invariants() {
            return self.broken((Rule::Replicas, wrong));
        }
        if self.nodes.iter().any(|node| node.state.digest() != state.digest()) {
            return self.broken((Rule::Replicas, "the last states differ".into()));
        }

        let view = state.view();
        let Some(info) = view.instances().find(|info| info.name == self.subject.instance) else {
            return;
        };
        if info.parked + info.pending > 0 {
            let what = format!(
                "{} parked calls and {} hooks are left without a session",
                info.parked, info.pending
            );
            return self.broken((Rule::Bounded, what));
        }

        let root = info.facts.root.to_string();
        if let Some(most) = self.subject.plan.leaves
            && let Ok(quorate_model::Answer::Count(below)) =
                view.query(&Asker::default(), &Read::CountDescendants(root))
            && below as usize + 1 > most
        {
            let what = format!("{} znodes are left without a session, {most} may be", below + 1);
            self.broken((Rule::Bounded, what));
        }
    }
}
