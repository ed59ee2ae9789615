//! [`Deadlines`]: on the leader, the time at which each lease ends.
//!
//! As with sessions, a lease may end late but never early: a new leader adds the time for which the
//! old one may still confirm keep-alives, and a leader that was stalled adds the gap. Short leases
//! get a full TTL from a new leader. Long ones keep what the log says is left, so that elections
//! don't keep them forever. A lease whose expiry was proposed is never renewed again.
//!
//! Not here: the log and the other nodes (`leases.rs`).

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use parking_lot::Mutex;
use quorate_keys::{Keys, LeaseId, TICK_S};
use quorate_model::Zxid;
use quorate_seam::Clock;
use quorate_tree::keys::GrantedLease;

/// Renewals of leases with a longer TTL are logged, and a tick is logged at this interval; in ms.
const LONG_MS: u64 = TICK_S as u64 * 1_000;

/// Added to each deadline, in ms, because etcd's clients count the TTL from the answer.
const ANSWER_MS: u64 = 200;

/// A check that comes later than this, in ms, shows that this process was stalled.
const LATE_CHECK_MS: u64 = 300;

/// Maximum number of leases that one entry ends.
const EXPIRE_BATCH: usize = 500;

#[derive(Clone, Copy)]
struct Watched {
    granted: Zxid,
    ttl_ms: u64,
    deadline: u64,
    is_ending: bool,
}

#[derive(Default)]
struct Table {
    /// The term for which the deadlines hold; `None` while this node doesn't lead.
    term: Option<u64>,
    leases: BTreeMap<LeaseId, Watched>,
    order: BTreeSet<(u64, LeaseId)>,
    /// Number of leases above [`LONG_MS`].
    long: usize,
    last_check: u64,
    last_tick: u64,
}

/// A lease that was renewed.
pub(super) struct Renewed {
    pub(super) ttl_seconds: i64,
    /// Set if the renewal must be logged before it is confirmed.
    pub(super) to_log: Option<GrantedLease>,
}

/// The deadlines of all leases, by the boot clock.
pub(super) struct Deadlines {
    clock: Arc<dyn Clock>,
    leader_lease_ms: u64,
    table: Mutex<Table>,
}

impl Deadlines {
    pub(super) fn new(clock: Arc<dyn Clock>, leader_lease_ms: u64) -> Self {
        Self { clock, leader_lease_ms, table: Mutex::default() }
    }

    /// Returns the term for which this node keeps deadlines.
    pub(super) fn term(&self) -> Option<u64> {
        self.table.lock().term
    }

    /// Forgets all deadlines, because this node doesn't lead.
    pub(super) fn follow(&self) {
        *self.table.lock() = Table::default();
    }

    /// Sets all deadlines. This node leads in `term`, and has applied its own first entry.
    pub(super) fn lead(&self, term: u64, keys: &Keys) {
        let now = self.clock.boot_ms();
        let mut table =
            Table { term: Some(term), last_check: now, last_tick: now, ..Table::default() };

        // During a migration from etcd, the source times the leases.
        for (id, lease) in keys.leases().take_while(|_| !keys.is_importing()) {
            let ttl_ms = milliseconds(lease.ttl());
            let left_ms = milliseconds(lease.ttl_after_election(keys.ticks()));
            let deadline = now + self.leader_lease_ms + left_ms + ANSWER_MS;
            let granted = Zxid(lease.granted());
            table.insert(id, Watched { granted, ttl_ms, deadline, is_ending: false });
        }

        *self.table.lock() = table;
    }

    /// Sets all deadlines again, if this node leads.
    pub(super) fn reload(&self, keys: &Keys) {
        if let Some(term) = self.term() {
            self.lead(term, keys);
        }
    }

    /// Follows the state for leases that may have been granted or ended, if this node leads.
    pub(super) fn update(&self, keys: &Keys, ids: &[LeaseId]) {
        let mut table = self.table.lock();
        if table.term.is_none() {
            return;
        }

        for &id in ids {
            let Some(lease) = keys.lease(id) else {
                table.remove(id);
                continue;
            };
            let granted = Zxid(lease.granted());
            if table.leases.get(&id).is_none_or(|known| known.granted != granted) {
                let ttl_ms = milliseconds(lease.ttl());
                let deadline = self.clock.boot_ms() + ttl_ms + ANSWER_MS;
                table.insert(id, Watched { granted, ttl_ms, deadline, is_ending: false });
            }
        }
    }

    /// Gives a lease its full TTL. Returns `None` if it has ended or is about to.
    pub(super) fn renew(&self, id: LeaseId) -> Option<Renewed> {
        let mut table = self.table.lock();
        let lease = *table.leases.get(&id).filter(|lease| !lease.is_ending)?;
        let deadline = lease.deadline.max(self.clock.boot_ms() + lease.ttl_ms + ANSWER_MS);
        table.insert(id, Watched { deadline, ..lease });

        let to_log = (lease.ttl_ms > LONG_MS).then_some((id, lease.granted));
        Some(Renewed { ttl_seconds: (lease.ttl_ms / 1_000) as i64, to_log })
    }

    /// Returns the whole seconds that a lease has left; `None` if it has ended.
    pub(super) fn seconds_left(&self, id: LeaseId) -> Option<i64> {
        let lease = *self.table.lock().leases.get(&id)?;
        let left_ms = lease.deadline.saturating_sub(self.clock.boot_ms() + ANSWER_MS);
        Some(if lease.is_ending { 0 } else { (left_ms.min(lease.ttl_ms) / 1_000) as i64 })
    }

    /// Returns whether a deadline has passed. The leader calls this ten times a second.
    pub(super) fn check(&self) -> bool {
        let now = self.clock.boot_ms();
        let mut table = self.table.lock();
        let gap = now.saturating_sub(std::mem::replace(&mut table.last_check, now));
        if gap > LATE_CHECK_MS {
            table.postpone_soonest(now, gap);
        }
        table.order.first().is_some_and(|(deadline, _)| *deadline <= now)
    }

    /// Returns the leases that were due at the last check, and refuses their renewal from now on.
    /// They are returned again until they end, because the proposal may be lost.
    pub(super) fn begin_expiry(&self) -> Vec<GrantedLease> {
        let Table { order, leases, last_check, .. } = &mut *self.table.lock();
        let due = order.iter().take_while(|(deadline, _)| deadline <= last_check);
        due.take(EXPIRE_BATCH)
            .filter_map(|(_, id)| {
                let lease = leases.get_mut(id)?;
                lease.is_ending = true;
                Some((*id, lease.granted))
            })
            .collect()
    }

    /// Returns `true` once a minute while there are long leases.
    pub(super) fn take_tick(&self) -> bool {
        let now = self.clock.boot_ms();
        let mut table = self.table.lock();
        let is_due = table.long > 0 && now >= table.last_tick + LONG_MS;
        if is_due {
            table.last_tick = now;
        }
        is_due
    }
}

impl Table {
    fn insert(&mut self, id: LeaseId, lease: Watched) {
        self.remove(id);
        self.leases.insert(id, lease);
        self.order.insert((lease.deadline, id));
        self.long += usize::from(lease.ttl_ms > LONG_MS);
    }

    fn remove(&mut self, id: LeaseId) {
        if let Some(lease) = self.leases.remove(&id) {
            self.order.remove(&(lease.deadline, id));
            self.long -= usize::from(lease.ttl_ms > LONG_MS);
        }
    }

    /// Adds a stall to the deadlines of the next minute. The other leases have enough time for a
    /// keep-alive, and moving a million of them would cause the next stall.
    fn postpone_soonest(&mut self, now: u64, gap_ms: u64) {
        let soonest = self.order.iter().take_while(|(deadline, _)| *deadline <= now + LONG_MS);
        let leases: Vec<_> = soonest.map(|(_, id)| (*id, self.leases[id])).collect();
        for (id, lease) in leases {
            self.insert(id, Watched { deadline: lease.deadline + gap_ms, ..lease });
        }
    }
}

fn milliseconds(seconds: i64) -> u64 {
    u64::try_from(seconds).unwrap_or(0).saturating_mul(1_000)
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

    use quorate_keys::{Context, Rights, Write};

    use super::*;

    const LEADER_LEASE_MS: u64 = 1_000;

    #[derive(Debug, Default)]
    struct Hand(AtomicU64);

    impl Clock for Hand {
        fn wall_ms(&self) -> u64 {
            0
        }

        fn boot_ms(&self) -> u64 {
            self.0.load(Relaxed)
        }
    }

    /// Returns a new leader at time 0. Lease 1 was granted this many ticks ago.
    fn leader(ttl: i64, ticks: u64) -> (Arc<Hand>, Deadlines) {
        let mut keys = Keys::new();
        let context = Context { zxid: 5, rights: &Rights::all(), quota_bytes: u64::MAX };
        keys.write(&Write::Grant { id: 1, ttl }, &context).unwrap();
        (0..ticks).for_each(|_| keys.tick());

        let hand = Arc::new(Hand::default());
        let deadlines = Deadlines::new(hand.clone(), LEADER_LEASE_MS);
        deadlines.lead(1, &keys);
        (hand, deadlines)
    }

    /// Checks ten times a second, and returns the time at which a lease is due.
    fn run_until_due(hand: &Hand, deadlines: &Deadlines) -> u64 {
        while !deadlines.check() {
            hand.0.fetch_add(100, Relaxed);
        }
        hand.boot_ms()
    }

    #[test]
    fn a_new_leader_gives_short_leases_a_full_ttl_and_long_ones_the_rest() {
        for (ttl, ticks, left_ms) in [(5, 9, 5_000), (600, 4, 420_000), (600, 20, 60_000)] {
            let (hand, deadlines) = leader(ttl, ticks);
            assert_eq!(run_until_due(&hand, &deadlines), LEADER_LEASE_MS + left_ms + ANSWER_MS);
            assert_eq!(deadlines.take_tick(), ttl > TICK_S);
            assert!(!deadlines.take_tick());
        }
    }

    #[test]
    fn a_stall_of_the_leader_does_not_count() {
        let (hand, deadlines) = leader(5, 0);
        hand.0.store(30_000, Relaxed);
        assert_eq!(run_until_due(&hand, &deadlines), 35_000 + LEADER_LEASE_MS + ANSWER_MS);
    }

    #[test]
    fn a_lease_is_renewed_until_its_expiry_is_proposed() {
        let (hand, deadlines) = leader(5, 0);
        let first = run_until_due(&hand, &deadlines);
        assert!(deadlines.renew(1).is_some());
        assert_eq!(deadlines.begin_expiry(), []);

        assert_eq!(run_until_due(&hand, &deadlines), first + 5_000 + ANSWER_MS);
        assert_eq!(deadlines.begin_expiry(), [(1, Zxid(5))]);
        assert!(deadlines.renew(1).is_none());
    }
}
