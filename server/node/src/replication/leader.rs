//! The tasks of the leader: it writes the first entry of a new cluster, expires sessions, removes
//! expired znodes, and wakes recipes whose timers are due.
//!
//! All of them are ordinary commands, checked again at apply. An expiry is proposed only after a
//! quorum has just confirmed the leadership, carries the term in which it was decided, and is never
//! forwarded (rules.md 15). Replicated time advances with any command; a tick is logged only if
//! timed znodes wait for it.
//!
//! Not here: the deadlines themselves (`session/expiry.rs`).

use std::{sync::Arc, time::Duration};

use quorate_raft as raft;
use quorate_tree::{Body, State, command};
use tokio::sync::oneshot;

use crate::{
    replication::propose::Stamper,
    session::expiry::{Expiry, RELAY_MS},
};

/// Time between two sweeps for TTL and container znodes, in relay periods: half a second.
const SWEEP_EVERY: u64 = 5;

/// Maximum number of znodes that one entry removes; bounds its apply time.
const REAP_BATCH: usize = 500;

/// Runs until the node closes.
pub async fn run(handle: raft::Handle, expiry: Arc<Expiry>, stamper: Arc<Stamper>, cluster: u128) {
    let leadership = handle.leadership();
    let mut tick = tokio::time::interval(Duration::from_millis(RELAY_MS));
    tick.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    let mut rounds = 0_u64;

    loop {
        let awake = tokio::select! { biased;
            _ = tick.tick() => false,
            () = expiry.busy().notified() => true,
        };
        if leadership.has_changed().is_err() {
            return;
        }

        let now = *leadership.borrow();
        if !now.is_leader {
            if expiry.term().is_some() {
                expiry.follow();
            }
            continue;
        }

        if expiry.term() != Some(now.term) {
            let expiry = expiry.clone();
            let term = now.term;
            let Some(is_initialized) = read_state(&handle, move |state| {
                expiry.lead(term, state);
                state.cluster().is_some()
            })
            .await
            else {
                return;
            };
            if !is_initialized {
                propose(&handle, &stamper, now.term, &Body::Init { cluster, zxid_base: 0 });
            }
            continue;
        }

        let now_ms = stamper.tick_ms();
        let Some(next) = read_state(&handle, |state| state.next_wake()).await else { return };
        // If this command is lost, it is proposed again in the next round; a wake without anything
        // to do changes nothing.
        if next.is_some_and(|at| at <= now_ms) {
            propose(&handle, &stamper, now.term, &Body::Wake);
        }
        if awake {
            continue;
        }

        rounds += 1;
        let due = expiry.due();
        if !due.is_empty() && handle.read_index().await.is_ok() {
            propose(&handle, &stamper, now.term, &Body::Expire { term: now.term, sessions: due });
        }

        if rounds.is_multiple_of(SWEEP_EVERY) {
            let Some((timed, due)) =
                read_state(&handle, |state| (state.has_timed(), state.due(REAP_BATCH))).await
            else {
                return;
            };
            if !due.is_empty() {
                propose(&handle, &stamper, now.term, &Body::Reap(due));
            } else if timed {
                propose(&handle, &stamper, now.term, &Body::Tick);
            }
        }
    }
}

/// Proposes a command of the leader itself; no client waits for its result.
pub fn propose(handle: &raft::Handle, stamper: &Stamper, term: u64, body: &Body) {
    let body = command::encode_body(body).freeze();
    handle.propose(vec![stamper.stamped(&body)], term);
}

/// Runs a function on the state, between two batches of apply. Returns `None` if the node closes.
pub async fn read_state<T: Send + 'static>(
    handle: &raft::Handle,
    read: impl FnOnce(&State) -> T + Send + 'static,
) -> Option<T> {
    let (sender, result) = oneshot::channel();
    handle.on_state(Box::new(move |state| {
        let _ = sender.send(read(state));
    }));
    result.await.ok()
}
