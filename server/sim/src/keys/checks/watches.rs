//! The properties of watches. Each message is judged by the revision that its watcher needed next.
//!
//! Not here: that the watchers arrive at the last revision, which the run waits for.

use std::ops::Range;

use quorate_etcd_proto::mvccpb::{Event, KeyValue};
use tokio::time::Instant;

use crate::keys::{
    history::is_deletion,
    observations::{Observations, Watched, Watcher},
};

/// Returns the changes of a watcher's keys in these revisions.
fn changes<'a>(
    seen: &'a Observations,
    watcher: &'a Watcher,
    revisions: Range<i64>,
) -> impl Iterator<Item = &'a KeyValue> {
    let revisions = revisions.map_while(|number| seen.history.get(number));
    let all = revisions.flat_map(|revision| &revision.changes);
    all.filter(|change| watcher.range.contains(&change.key))
}

/// Events continue the history: in order, once, without gaps, and in whole revisions.
pub(super) fn all_events(seen: &Observations) -> Result<(), String> {
    for (number, watcher) in &seen.watchers {
        for (next, time, message) in watcher.messages() {
            let Watched::Events(events) = message else { continue };
            let expected: Vec<_> = changes(seen, watcher, next..message.next_revision()).collect();

            let is_right = events.len() == expected.len()
                && events.iter().zip(&expected).all(|pair| is_event_of(seen, pair, time));
            if !is_right {
                return Err(format!(
                    "from {next}, watcher {number} got {events:?}, not {expected:?}"
                ));
            }
        }
    }
    Ok(())
}

/// Whether an event reports this change. Only at the boundary may it lack the previous version.
fn is_event_of(seen: &Observations, (event, change): (&Event, &&KeyValue), time: Instant) -> bool {
    let is_at_boundary = || seen.possible_boundaries(time).any(|at| at == change.mod_revision);
    let has_previous = event.prev_kv.as_ref() == seen.history.previous(change);

    event.kv.as_ref() == Some(change)
        && event.r#type == i32::from(is_deletion(change))
        && (has_previous || (event.prev_kv.is_none() && is_at_boundary()))
}

/// A notification neither overtakes an event nor goes back.
pub(super) fn progress(seen: &Observations) -> Result<(), String> {
    for (number, watcher) in &seen.watchers {
        for (next, _, message) in watcher.messages() {
            let Watched::Progress(reported) = *message else { continue };
            let overtaken = changes(seen, watcher, next..reported + 1).next();
            if overtaken.is_some() || !(next - 1..=seen.history.newest()).contains(&reported) {
                return Err(format!(
                    "watcher {number} needed {next} and got {reported}, skipping {overtaken:?}"
                ));
            }
        }
    }
    Ok(())
}

/// A watch is cancelled only if it is behind the boundary, and a client has asked for that one.
pub(super) fn cancellation(seen: &Observations) -> Result<(), String> {
    for (number, watcher) in &seen.watchers {
        for (next, time, message) in watcher.messages() {
            let Watched::Compacted(boundary) = *message else { continue };
            if boundary <= next || seen.possible_boundaries(time).all(|at| at != boundary) {
                return Err(format!(
                    "watcher {number} needed {next}, and was cancelled with the boundary {boundary}"
                ));
            }
        }
    }
    Ok(())
}
