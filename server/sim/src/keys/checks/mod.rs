//! Compares what the clients of keys have seen with the history of the nodes.
//!
//! Every answer has a revision, so linearizability needs no search. Each violation begins with the
//! name of its property. Not here: how the observations are made (`workload.rs`).

mod calls;
mod watches;

use super::{history::is_deletion, observations::Observations};

type Check = fn(&Observations) -> Result<(), String>;

const CHECKS: [(&str, Check); 11] = [
    ("same_history", same_history),
    ("written_once", calls::written_once),
    ("atomic", calls::atomic),
    ("results", calls::results),
    ("linearizable", calls::linearizable),
    ("boundary", calls::boundary),
    ("all_events", watches::all_events),
    ("progress", watches::progress),
    ("cancellation", watches::cancellation),
    ("lease_deadline", lease_deadline),
    ("known_errors", known_errors),
];

/// Returns the first violation of each property.
pub(super) fn check(seen: &Observations) -> Vec<String> {
    let violation = |(name, check): (&str, Check)| {
        check(seen).err().map(|message| format!("{name}: {message}"))
    };
    CHECKS.into_iter().filter_map(violation).collect()
}

/// All nodes have the same changes from their boundary on, also after a snapshot or a restart.
fn same_history(seen: &Observations) -> Result<(), String> {
    seen.history.disagreement.clone().map_or(Ok(()), Err)
}

/// No node deletes a lease's keys or denies the lease while its holder may still rely on it.
fn lease_deadline(seen: &Observations) -> Result<(), String> {
    let deletions = seen.history.iter().flat_map(|(_, revision)| {
        let deleted = revision.changes.iter().filter(|change| is_deletion(change));
        deleted.filter_map(|change| Some((seen.history.previous(change)?.lease, revision.seen)))
    });
    let denials = seen.leases.iter().filter_map(|(id, lease)| Some((*id, lease.denied?)));

    for (id, ended) in deletions.chain(denials) {
        if let Some(lease) = seen.leases.get(&id).filter(|lease| ended < lease.deadline) {
            return Err(format!("lease {id:x} has ended {:?} too early", lease.deadline - ended));
        }
    }
    Ok(())
}

/// A fault makes a node unavailable, and causes no other error.
fn known_errors(seen: &Observations) -> Result<(), String> {
    seen.unexpected.first().cloned().map_or(Ok(()), Err)
}
