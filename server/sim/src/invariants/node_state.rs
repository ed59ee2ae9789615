//! Every node's state is consistent at the end, and no node stopped or refused to start without a
//! reason.
//!
//! Source: core/tree `State::invariants`; rules.md 2 (only damaged data may be refused).

use crate::oracle::{Replay, Run};

pub(super) fn check(run: &Run, _: &Replay) -> Vec<String> {
    let mut found = run.complaints.clone();
    for last in &run.finals {
        if let Err(message) = &last.invariants {
            found.push(format!("n{}: {message}", last.node));
        }
    }
    found
}
