//! The properties of reads, transactions and compactions.
//!
//! Not here: watches (`watches.rs`).

use std::collections::{BTreeMap, BTreeSet};

use quorate_etcd_proto::{etcdserverpb::request_op::Request, mvccpb::KeyValue};
use quorate_keys::Error;
use tokio::time::Instant;

use crate::keys::{
    history::{History, is_deletion},
    model::{self, Effect},
    observations::{Observations, Operation},
};

/// No value is in the history twice, and no two writes were acknowledged with one revision.
pub(super) fn written_once(seen: &Observations) -> Result<(), String> {
    let mut revisions = BTreeMap::new();
    for (number, revision) in seen.history.iter() {
        for put in revision.changes.iter().filter(|change| !is_deletion(change)) {
            if let Some(first) = revisions.insert((&put.key, &put.value), number) {
                return Err(format!("{:?} is at {first} and at {number}", put.value));
            }
        }
    }

    let mut acknowledged = BTreeSet::new();
    let writes = seen.operations.iter().filter(|call| call.has_written());
    match writes.filter_map(Operation::revision).find(|number| !acknowledged.insert(*number)) {
        Some(number) => Err(format!("two writes were acknowledged at {number}")),
        None => Ok(()),
    }
}

/// Each revision is the whole effect of one request, or the end of one lease. So a write with an
/// unknown outcome has obeyed its condition too, and a refused one has left nothing.
pub(super) fn atomic(seen: &Observations) -> Result<(), String> {
    let history = &seen.history;
    for (number, revision) in history.iter() {
        let changes = &revision.changes;
        let is_cause = |call: &Operation| {
            let is_possible = match call.revision() {
                Some(answered) => answered == number,
                None => !call.is_refused() && call.begun <= revision.seen && can_write(call),
            };
            is_possible
                && model::run(history, number - 1, &call.request)
                    .is_some_and(|effect| effect.changes == *changes)
        };

        if !is_end_of_lease(history, number, changes) && !seen.operations.iter().any(is_cause) {
            return Err(format!("no request explains revision {number}: {changes:?}"));
        }
    }
    Ok(())
}

fn can_write(call: &Operation) -> bool {
    let mut operations = call.request.success.iter();
    operations.any(|operation| !matches!(operation.request, Some(Request::RequestRange(_))))
}

/// Whether the changes delete exactly the keys of one lease, in their order.
fn is_end_of_lease(history: &History, number: i64, changes: &[KeyValue]) -> bool {
    let lease = history.previous(&changes[0]).map_or(0, |previous| previous.lease);
    let before = history.get(number - 1).into_iter().flat_map(|before| before.contents.values());
    let attached = before.filter(|version| version.lease == lease);
    lease != 0 && attached.map(|version| model::deletion(version, number)).eq(changes.to_vec())
}

/// Returns the revision that an answered call has found.
fn base(call: &Operation) -> Option<i64> {
    Some(call.revision()? - i64::from(call.has_written()))
}

/// Each answer is that of the model at its revision, and a write is in the history there.
pub(super) fn results(seen: &Observations) -> Result<(), String> {
    for call in &seen.operations {
        let (Ok(answer), Some(base)) = (&call.result, base(call)) else { continue };
        let written = seen.history.get(base + 1).filter(|_| call.has_written());
        let found = Effect {
            succeeded: answer.succeeded,
            responses: answer.responses.clone(),
            changes: written.map(|revision| revision.changes.clone()).unwrap_or_default(),
        };

        let expected = model::run(&seen.history, base, &call.request);
        if expected.as_ref() != Some(&found) {
            let request = &call.request;
            return Err(format!("after {base}, {request:?} did {found:?}, not {expected:?}"));
        }
    }
    Ok(())
}

/// No call is behind a revision that a client or a node had before it began.
pub(super) fn linearizable(seen: &Observations) -> Result<(), String> {
    let known_before = |time: Instant| {
        let earlier = seen.operations.iter().take_while(|other| other.ended < time);
        earlier.filter_map(Operation::revision).fold(seen.history.newest_before(time), i64::max)
    };

    for call in &seen.operations {
        let known = known_before(call.begun);
        if let Some(base) = base(call).filter(|base| *base < known) {
            return Err(format!("a call found revision {base} after {known} was known"));
        }
        if call.is_refused_with(Error::FutureRevision) && call.named_revision() <= Some(known) {
            return Err(format!("{:?} was in the future after {known} was known", call.request));
        }
    }

    for call in &seen.compactions {
        let known = known_before(call.begun);
        let is_behind = call.result.as_ref().is_ok_and(|revision| *revision < known);
        if is_behind || (call.is_refused_with(Error::FutureRevision) && call.request <= known) {
            return Err(format!("{call:?} after {known} was known"));
        }
    }
    Ok(())
}

/// A revision is refused as compacted if a compaction was acknowledged before, and only if one may
/// have happened. The boundary itself can be read, but not compacted again.
pub(super) fn boundary(seen: &Observations) -> Result<(), String> {
    for call in &seen.operations {
        let named = call.named_revision().unwrap_or(i64::MAX);
        let certain = seen.certain_boundary(call.begun);
        if call.result.is_ok() && named < certain {
            return Err(format!("revision {named} was read after a compaction at {certain}"));
        }

        let possible = seen.possible_boundaries(call.ended).max().unwrap_or(0);
        if call.is_refused_with(Error::Compacted) && named >= possible {
            return Err(format!("{:?} was refused with the boundary {possible}", call.request));
        }
    }

    for call in &seen.compactions {
        let certain = seen.certain_boundary(call.begun);
        let possible = seen.possible_boundaries(call.ended).max().unwrap_or(0);
        let is_right = match call.result {
            Ok(revision) => (certain + 1..=revision).contains(&call.request),
            Err(_) => !call.is_refused_with(Error::Compacted) || call.request <= possible,
        };
        if !is_right {
            return Err(format!("{call:?} with a boundary from {certain} to {possible}"));
        }
    }
    Ok(())
}
