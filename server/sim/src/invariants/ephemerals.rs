//! A session is not ended while its client may rely on it, and its ephemeral znodes are removed
//! with it.
//!
//! Source: rules.md 13 and 15. The client itself reports whether it may rely on its session:
//! connected or suspended, with time left. That no ephemeral outlives its session is checked in
//! every state of the replayed log, and by `State::invariants` on every node (`node_state`).

use crate::oracle::{Replay, Run};

pub(super) fn check(run: &Run, replay: &Replay) -> Vec<String> {
    let mut found = run.early.clone();
    for (session, _) in replay.state.sessions() {
        // Only if the run has finished: a stuck run is reported by another check.
        if run.stuck.is_empty() {
            found.push(format!("session {session} is still open after all clients have left"));
        }
    }
    found
}
