//! [`Pacing`]: limits how much work in recipes one client has in the log, so that others never wait
//! for much of it.
//!
//! All writes share the apply thread, and a call that uses all its fuel holds that thread for some
//! milliseconds. So a client has only as many calls in the log as fit into [`LOG_FUEL`], judged by
//! the fuel of its latest calls. If its expensive calls take more than about a quarter of the apply
//! thread, it has one call in the log at a time. Its other calls wait on this node (`pending.rs`),
//! and its sessions take turns. Nothing is refused.
//!
//! All sessions with the same address, token and certificate are one [`Client`], so more sessions
//! get no more places. Calls of a closed connection count until they are applied.
//!
//! Not here: the fuel of one call, which is part of the replicated state machine.

use std::{
    collections::{BTreeMap, VecDeque},
    sync::{Arc, Weak},
    time::Duration,
};

use parking_lot::Mutex;
use quorate_model::{Identity, SessionId};
use quorate_tree::{
    access::{JWT, TOKEN},
    recipe::RUN_FUEL,
};
use tokio::time::Instant;

use super::pending::PendingWrites;
use crate::replication::propose::Proposer;

/// The expected fuel of one client's calls in the log: some 30 ms of the apply thread.
const LOG_FUEL: u64 = 8 * RUN_FUEL;

/// Maximum number of one client's calls in the log, however cheap its latest ones were.
const CALLS_MAX: usize = 512;

/// The latest call counts for this fraction of the mean fuel: 1/8.
const MEAN_CALLS: u64 = 8;

/// A call is expensive from this much fuel on, whether it succeeds or not.
const EXPENSIVE_FUEL: u64 = RUN_FUEL / 4;

/// The debt for a call that uses all its fuel: about four times as long as it runs.
const RUN_DEBT: Duration = Duration::from_millis(14);

/// A client with more debt has one call in the log at a time. It allows a burst of eight calls that
/// use all their fuel.
const DEBT_ALLOWED: Duration = RUN_DEBT.saturating_mul(8);

/// A client is slowed down for at most this long after its last expensive call.
const DEBT_MAX: Duration = Duration::from_secs(5);

/// A call of a closed connection that is not applied within this time was lost, and counts no
/// longer.
const ABANDONED_FOR: Duration = Duration::from_secs(2);

/// The clients of this node.
#[derive(Debug, Default)]
pub(super) struct Pacing {
    clients: Mutex<BTreeMap<Vec<Identity>, Arc<Client>>>,
    /// Calls in the log whose connection is closed, by session and number.
    abandoned: Mutex<BTreeMap<(SessionId, u64), Abandoned>>,
}

#[derive(Debug)]
struct Abandoned {
    client: Arc<Client>,
    since: Instant,
}

impl Pacing {
    /// Returns the client of a connection. Digest identities don't count, because a client can
    /// invent any number.
    pub(super) fn client(&self, identities: &[Identity]) -> Arc<Client> {
        let counts =
            |identity: &&Identity| matches!(identity.scheme.as_str(), "ip" | "x509" | JWT | TOKEN);
        let mut key: Vec<Identity> = identities.iter().filter(counts).cloned().collect();
        key.sort_unstable();

        self.clients.lock().entry(key).or_insert_with(|| Arc::new(Client::new())).clone()
    }

    /// Takes over the calls that a closed connection has in the log.
    pub(super) fn abandon(
        &self,
        proposer: &Proposer,
        client: &Arc<Client>,
        session: SessionId,
        calls: Vec<u64>,
    ) {
        for seq in calls {
            let call = Abandoned { client: client.clone(), since: Instant::now() };
            // The session's previous connection may have left the same call.
            let replaced = self.abandoned.lock().insert((session, seq), call);
            if let Some(replaced) = replaced {
                replaced.client.leave(proposer);
            }
        }
    }

    /// Handles an applied write of a session that has no connection to this node.
    pub(super) fn applied_without_connection(
        &self,
        proposer: &Proposer,
        session: SessionId,
        seq: u64,
        fuel: u64,
    ) {
        let call = self.abandoned.lock().remove(&(session, seq));
        if let Some(Abandoned { client, .. }) = call {
            client.count_fuel(fuel);
            client.leave(proposer);
        }
    }

    /// Forgets lost calls of closed connections, and clients that have neither a connection nor
    /// debt.
    pub(super) fn sweep(&self, proposer: &Proposer) {
        let now = Instant::now();
        let is_lost =
            |_: &(SessionId, u64), call: &mut Abandoned| now >= call.since + ABANDONED_FOR;
        let lost: Vec<_> = self.abandoned.lock().extract_if(.., is_lost).collect();
        for (_, call) in lost {
            call.client.leave(proposer);
        }

        self.clients
            .lock()
            .retain(|_, client| Arc::strong_count(client) > 1 || client.0.lock().paid_at > now);
    }
}

/// The calls of all sessions of one client. A session's [`PendingWrites`] are locked before its
/// client, never after it.
#[derive(Debug)]
pub(super) struct Client(Mutex<Calls>);

#[derive(Debug)]
struct Calls {
    in_log: usize,
    /// The moving average of the fuel of its calls.
    mean_fuel: u64,
    /// When its debt for expensive calls will be paid.
    paid_at: Instant,
    /// The sessions that hold a call back, in the order of their turns.
    waiting: VecDeque<Weak<Mutex<PendingWrites>>>,
}

impl Calls {
    /// Whether another call fits into the log.
    fn has_room(&self) -> bool {
        if self.in_log == 0 {
            return true;
        }
        let fits = self.in_log < CALLS_MAX && (self.in_log as u64 + 1) * self.mean_fuel <= LOG_FUEL;
        fits && self.paid_at <= Instant::now() + DEBT_ALLOWED
    }
}

impl Client {
    /// Creates a client whose calls are expected to be expensive until it has made some.
    fn new() -> Self {
        Self(Mutex::new(Calls {
            in_log: 0,
            mean_fuel: RUN_FUEL,
            paid_at: Instant::now(),
            waiting: VecDeque::new(),
        }))
    }

    /// Takes a place in the log for a call. If there is none, returns `false`; the session is then
    /// resumed at its turn.
    pub(super) fn enter_or_wait(&self, pending_writes: &Weak<Mutex<PendingWrites>>) -> bool {
        let mut calls = self.0.lock();
        let enters = calls.waiting.is_empty() && calls.has_room();
        if enters {
            calls.in_log += 1;
        } else {
            calls.waiting.push_back(pending_writes.clone());
        }
        enters
    }

    /// Frees the place of a call, and gives all free places to waiting sessions. The caller holds
    /// no lock of any [`PendingWrites`].
    pub(super) fn leave(&self, proposer: &Proposer) {
        let mut calls = self.0.lock();
        calls.in_log -= 1;

        while !calls.waiting.is_empty() && calls.has_room() {
            let Some(pending_writes) =
                calls.waiting.pop_front().and_then(|pending_writes| pending_writes.upgrade())
            else {
                continue;
            };
            calls.in_log += 1;
            drop(calls);

            let has_entered = pending_writes.lock().resume(proposer);
            calls = self.0.lock();
            if !has_entered {
                calls.in_log -= 1;
            }
        }
    }

    /// Records the fuel that an entry of this client has used.
    pub(super) fn count_fuel(&self, fuel: u64) {
        // A refused or repeated call has not run, and says nothing about the next ones.
        if fuel == 0 {
            return;
        }
        let mut calls = self.0.lock();
        calls.mean_fuel = (calls.mean_fuel * (MEAN_CALLS - 1) + fuel) / MEAN_CALLS;

        if fuel >= EXPENSIVE_FUEL {
            let now = Instant::now();
            let debt = Duration::from_micros(RUN_DEBT.as_micros() as u64 * fuel / RUN_FUEL);
            calls.paid_at = (calls.paid_at.max(now) + debt).min(now + DEBT_MAX);
        }
    }
}

#[cfg(test)]
#[path = "pacing_test.rs"]
mod tests;
