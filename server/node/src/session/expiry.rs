//! [`Expiry`]: records which sessions are active, and decides which of them expire.
//!
//! Expiry is decided by the leader but is an ordinary command (rules.md 15). Activity of sessions
//! is not logged: each node collects its active sessions and relays them to the leader at most
//! every 100 ms. The leader confirms a relay only while its own last quorum-acknowledged heartbeat
//! is younger than a lease, and only then is a ping acknowledged (rules.md 13). So the client's
//! deadline (sending of an acknowledged ping + timeout) always comes before the leader's (receipt +
//! timeout).
//!
//! Time is the boot clock: it counts suspension, and wall clocks are not used. A new leader gives
//! every session a lease and a full timeout: the previous leader may not know of it yet, and
//! confirms relays until its own lease ends. A leader whose own tick was late adds the gap to all
//! deadlines. So a session may expire late, but never early.
//!
//! Not here: the relay itself (`peer.rs`), the log.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    sync::Arc,
};

use parking_lot::Mutex;
use quorate_model::SessionId;
use quorate_seam::Clock;
use quorate_tree::State;
use tokio::sync::Notify;

/// Time between two relays, and between two checks of the deadlines, in ms (rules.md 13: at most
/// every 100 ms).
pub const RELAY_MS: u64 = 100;

/// Maximum number of sessions that one entry expires; a mass expiry is spread over several, so that
/// none of them is large.
pub const EXPIRE_BATCH: usize = 500;

/// A relay that the leader has not confirmed for this many rounds, one second, is sent again.
const RESEND_AFTER_ROUNDS: u64 = 10;

/// A confirmation of the leader is accepted for this many rounds: 6.4 s.
const ROUNDS_MAX: u64 = 64;

/// Maximum number of pings that are kept while there is no leader.
const PINGS_MAX: usize = 100_000;

/// A tick that is later than this, in ms, shows that this process was delayed, and so perhaps every
/// relay to it.
const LATE_TICK_MS: u64 = 3 * RELAY_MS;

#[derive(Debug, Default)]
struct Deadlines {
    /// The term for which the deadlines hold; `None` while not leader.
    term: Option<u64>,
    sessions: HashMap<SessionId, Watched>,
    order: BTreeSet<(u64, SessionId)>,
    last_tick: u64,
}

#[derive(Clone, Copy, Debug)]
struct Watched {
    generation: u32,
    timeout_ms: u32,
    deadline: u64,
}

#[derive(Debug, Default)]
struct Activity {
    sessions: BTreeSet<SessionId>,
    pings: Vec<Ping>,
}

/// A ping that waits for the leader's confirmation.
#[derive(Clone, Copy, Debug)]
struct Ping {
    session: SessionId,
    connection: u64,
    number: u64,
}

/// The sessions that were active on this node, and on the leader the deadlines of all sessions.
#[derive(Debug)]
pub struct Expiry {
    clock: Arc<dyn Clock>,
    lease_ms: u64,
    deadlines: Mutex<Deadlines>,
    activity: Mutex<Activity>,
    relayed: Mutex<BTreeMap<u64, Vec<Ping>>>,
    /// Fires when recipes have something to run, so that the leader need not wait for its next
    /// tick.
    busy: Notify,
}

impl Expiry {
    /// Starts without active sessions. `lease_ms`: how long a leader confirms relays after a quorum
    /// has last acknowledged it.
    pub fn new(clock: Arc<dyn Clock>, lease_ms: u64) -> Self {
        Self {
            clock,
            lease_ms,
            deadlines: Mutex::default(),
            activity: Mutex::default(),
            relayed: Mutex::default(),
            busy: Notify::new(),
        }
    }

    /// Fires after entries that left work for recipes.
    pub fn busy(&self) -> &Notify {
        &self.busy
    }

    /// Records that a session was active on this node.
    pub fn record_activity(&self, session: SessionId) {
        self.activity.lock().sessions.insert(session);
    }

    /// Records a ping. Its number is returned by [`Expiry::confirmed`] when the leader has
    /// confirmed the relay.
    pub fn pinged(&self, session: SessionId, connection: u64, number: u64) {
        let mut activity = self.activity.lock();
        activity.sessions.insert(session);
        activity.pings.push(Ping { session, connection, number });
    }

    /// Returns the sessions that were active since the last call, for relay number `round`.
    pub fn relay(&self, round: u64) -> Vec<SessionId> {
        let mut relayed = self.relayed.lock();
        // An unconfirmed round may have been lost with its link, or the leader's lease had ended:
        // its pings are sent again with this round. A client whose ping stays unanswered would
        // close a working connection.
        if let Some(unconfirmed) =
            round.checked_sub(RESEND_AFTER_ROUNDS).and_then(|unconfirmed| relayed.get(&unconfirmed))
        {
            self.keep_pings(unconfirmed.clone());
        }

        while relayed
            .first_key_value()
            .is_some_and(|(first, _)| first.saturating_add(ROUNDS_MAX) <= round)
        {
            relayed.pop_first();
        }

        let activity = std::mem::take(&mut *self.activity.lock());
        if !activity.pings.is_empty() {
            relayed.insert(round, activity.pings);
        }
        activity.sessions.into_iter().collect()
    }

    /// Called when the leader has confirmed a round. Returns the (connection, number) of pings that
    /// may be answered.
    pub fn confirmed(&self, round: u64) -> Vec<(u64, u64)> {
        let confirmed = self.relayed.lock().remove(&round).unwrap_or_default();
        confirmed.into_iter().map(|ping| (ping.connection, ping.number)).collect()
    }

    /// Called when a round could not be delivered; its pings are sent with a later one. That is
    /// safe: the leader then counts the timeout from a later moment than the client does.
    pub fn undelivered(&self, round: u64) {
        let lost = self.relayed.lock().remove(&round);
        self.keep_pings(lost.unwrap_or_default());
    }

    fn keep_pings(&self, pings: Vec<Ping>) {
        let mut activity = self.activity.lock();
        for ping in pings {
            if activity.pings.len() >= PINGS_MAX {
                // Without a leader for so long, these clients have connected to another node.
                return;
            }
            activity.sessions.insert(ping.session);
            activity.pings.push(ping);
        }
    }

    /// Called on the leader: extends the deadlines of sessions that were active on any node.
    pub fn touched(&self, sessions: &[SessionId]) {
        let now = self.clock.boot_ms();
        let mut deadlines = self.deadlines.lock();
        for session in sessions {
            deadlines.push_back(*session, now);
        }
    }

    /// Called on every node when a session was opened or attached; the leader sets its deadline.
    pub fn attached(&self, session: SessionId, generation: u32, timeout_ms: u32) {
        let now = self.clock.boot_ms();
        let mut deadlines = self.deadlines.lock();
        if deadlines.term.is_some() {
            deadlines.watch(session, generation, timeout_ms, now);
        }
    }

    /// Called when a session ended.
    pub fn ended(&self, session: SessionId) {
        let mut deadlines = self.deadlines.lock();
        if let Some(watched) = deadlines.sessions.remove(&session) {
            deadlines.order.remove(&(watched.deadline, session));
        }
    }

    /// Called when a snapshot replaced the state.
    pub fn installed(&self, state: &State) {
        let term = self.deadlines.lock().term;
        if let Some(term) = term {
            self.lead(term, state);
        }
    }

    /// Called when this node leads in `term` and has applied its own first entry. Every session
    /// gets a full timeout from the end of the previous leader's lease.
    pub fn lead(&self, term: u64, state: &State) {
        let now = self.clock.boot_ms();
        let mut deadlines = self.deadlines.lock();
        *deadlines = Deadlines { term: Some(term), last_tick: now, ..Deadlines::default() };
        for (session, found) in state.sessions() {
            deadlines.watch(session, found.generation, found.timeout_ms, now + self.lease_ms);
        }
    }

    /// Called when this node does not lead.
    pub fn follow(&self) {
        *self.deadlines.lock() = Deadlines::default();
    }

    /// Returns the term for which this node keeps deadlines; `None` if it does not lead.
    pub fn term(&self) -> Option<u64> {
        self.deadlines.lock().term
    }

    /// Returns the sessions whose timeout has passed; the leader calls this every [`RELAY_MS`]. A
    /// session is returned again until it ends, because the proposal may have been lost.
    pub fn due(&self) -> Vec<(SessionId, u32)> {
        let now = self.clock.boot_ms();
        #[cfg(feature = "mutants")]
        let early = if quorate_tree::mutants::is_on(quorate_tree::mutants::Mutant::EarlyExpiry) {
            700
        } else {
            0
        };
        #[cfg(not(feature = "mutants"))]
        let early = 0;

        let mut deadlines = self.deadlines.lock();
        let gap = now.saturating_sub(deadlines.last_tick);
        deadlines.last_tick = now;
        if gap > LATE_TICK_MS {
            deadlines.shift(gap);
            return Vec::new();
        }

        deadlines
            .order
            .iter()
            .take_while(|(deadline, _)| *deadline <= now + early)
            .take(EXPIRE_BATCH)
            .filter_map(|(_, session)| {
                Some((*session, deadlines.sessions.get(session)?.generation))
            })
            .collect()
    }
}

impl Deadlines {
    fn watch(&mut self, session: SessionId, generation: u32, timeout_ms: u32, now: u64) {
        let deadline = now + u64::from(timeout_ms);
        if let Some(before) =
            self.sessions.insert(session, Watched { generation, timeout_ms, deadline })
        {
            self.order.remove(&(before.deadline, session));
        }
        self.order.insert((deadline, session));
    }

    fn push_back(&mut self, session: SessionId, now: u64) {
        let Some(watched) = self.sessions.get_mut(&session) else { return };
        self.order.remove(&(watched.deadline, session));
        watched.deadline = watched.deadline.max(now + u64::from(watched.timeout_ms));
        self.order.insert((watched.deadline, session));
    }

    fn shift(&mut self, by_ms: u64) {
        self.order = std::mem::take(&mut self.order)
            .into_iter()
            .map(|(at, session)| (at + by_ms, session))
            .collect();
        for (at, session) in &self.order {
            if let Some(watched) = self.sessions.get_mut(session) {
                watched.deadline = *at;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU64, Ordering};

    use quorate_model::{NodeId, Zxid};
    use quorate_tree::{Body, Command, Origin, Stamp, command::OpenSession, recipe::NoRecipes};

    use super::*;

    #[derive(Debug, Default)]
    struct Hand(AtomicU64);
    impl Clock for Hand {
        fn wall_ms(&self) -> u64 {
            0
        }
        fn boot_ms(&self) -> u64 {
            self.0.load(Ordering::Relaxed)
        }
    }

    fn leader() -> (Arc<Hand>, Expiry) {
        let hand = Arc::new(Hand::default());
        let expiry = Expiry::new(hand.clone(), 300);
        expiry.lead(1, &State::new());
        expiry.attached(SessionId(5), 1, 1_000);
        (hand, expiry)
    }

    fn tick_to(hand: &Hand, expiry: &Expiry, ms: u64) -> Vec<(SessionId, u32)> {
        let mut due = Vec::new();
        while hand.0.load(Ordering::Relaxed) < ms {
            hand.0.fetch_add(RELAY_MS, Ordering::Relaxed);
            due = expiry.due();
        }
        due
    }

    #[test]
    fn expiry_comes_a_full_timeout_after_the_last_touch() {
        let (hand, expiry) = leader();
        assert!(tick_to(&hand, &expiry, 900).is_empty());
        expiry.touched(&[SessionId(5)]);
        assert!(tick_to(&hand, &expiry, 1_800).is_empty());
        assert_eq!(tick_to(&hand, &expiry, 1_900), vec![(SessionId(5), 1)]);
        assert_eq!(
            tick_to(&hand, &expiry, 2_000),
            vec![(SessionId(5), 1)],
            "proposed again until it has ended"
        );
        expiry.ended(SessionId(5));
        assert!(tick_to(&hand, &expiry, 2_100).is_empty());
    }

    #[test]
    fn expiry_waits_for_the_lease_of_the_leader_before() {
        let (hand, expiry) = leader();
        let mut state = State::new();
        let origin = Origin { node: NodeId(1), ticket: 1 };
        let open =
            Body::Open(OpenSession { nonce: 1, secret_hash: [0; 32], timeout_ms: 5_000, origin });
        state.apply(Zxid(1), 1, &Command { stamp: Stamp::default(), body: open }, &NoRecipes);
        expiry.lead(2, &state);
        assert!(tick_to(&hand, &expiry, 5_200).is_empty());
        assert_eq!(tick_to(&hand, &expiry, 5_300).len(), 1);
    }

    #[test]
    fn expiry_waits_after_a_late_tick() {
        let (hand, expiry) = leader();
        hand.0.store(5_000, Ordering::Relaxed);
        assert!(expiry.due().is_empty(), "the leader itself was away for five seconds");
        assert!(tick_to(&hand, &expiry, 5_900).is_empty());
        assert_eq!(tick_to(&hand, &expiry, 6_000).len(), 1);
    }

    #[test]
    fn pings_are_answered_only_for_confirmed_rounds() {
        let (_, expiry) = leader();
        expiry.pinged(SessionId(5), 7, 42);
        assert_eq!(expiry.relay(1), vec![SessionId(5)]);
        assert!(expiry.confirmed(2).is_empty());
        assert_eq!(expiry.confirmed(1), vec![(7, 42)]);
        assert!(expiry.confirmed(1).is_empty());
        assert!(expiry.relay(2).is_empty());
    }

    #[test]
    fn pings_that_were_not_delivered_go_with_a_later_round() {
        let (_, expiry) = leader();
        expiry.pinged(SessionId(5), 7, 42);
        assert_eq!(expiry.relay(1), vec![SessionId(5)]);
        expiry.undelivered(1);
        assert!(expiry.confirmed(1).is_empty());
        assert_eq!(expiry.relay(2), vec![SessionId(5)]);

        for round in 3..2 + RESEND_AFTER_ROUNDS {
            assert!(expiry.relay(round).is_empty(), "the leader has time to answer");
        }
        assert_eq!(
            expiry.relay(2 + RESEND_AFTER_ROUNDS),
            vec![SessionId(5)],
            "perhaps it never came"
        );
        assert_eq!(expiry.confirmed(2), vec![(7, 42)], "a late confirmation counts");
        assert_eq!(expiry.confirmed(2 + RESEND_AFTER_ROUNDS), vec![(7, 42)]);

        expiry.pinged(SessionId(6), 8, 1);
        let first = 100;
        (first..=first + ROUNDS_MAX).for_each(|round| drop(expiry.relay(round)));
        assert!(expiry.confirmed(first).is_empty(), "given up, and sent again long since");
        assert_eq!(expiry.confirmed(first + 6 * RESEND_AFTER_ROUNDS), vec![(8, 1)]);
    }
}
