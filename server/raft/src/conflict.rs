//! Finds leaders that lack entries which this node knows to be committed.
//!
//! That happens only after a majority of the nodes was started on old copies of its data. openraft
//! takes it for granted that every leader has the committed entries. Without this check it would
//! confirm entries that this node does not store, or stop the node.
//!
//! Not here: the reaction to such a leader (`server/node/src/cluster/health/rounds.rs`).

use crate::types::{AppendRequest, LogId, Vote};

/// The last entry that this node knew to be committed when a leader's term began on a line.
#[derive(Debug, Default)]
pub(super) struct Committed(Option<(Vote, Option<LogId>)>);

impl Committed {
    /// Returns the entry for a leader's vote, if it was set. What is committed later comes from
    /// that leader itself.
    pub(super) fn of(&self, vote: &Vote) -> Option<Option<&LogId>> {
        self.0.as_ref().filter(|(known, _)| known == vote).map(|(_, committed)| committed.as_ref())
    }

    pub(super) fn set(&mut self, vote: Vote, committed: Option<LogId>) {
        self.0 = Some((vote, committed));
    }
}

/// Returns whether a log that contains the entry `id` lacks the entry `committed`: terms never
/// decrease within a log.
pub(super) fn lacks(id: &LogId, committed: &LogId) -> bool {
    id.index <= committed.index && id > committed
}

/// Returns whether the log of a request's sender lacks the entry `committed`.
pub(super) fn sender_lacks(request: &AppendRequest, committed: &LogId) -> bool {
    let up_to = request.entries.partition_point(|entry| entry.log_id.index <= committed.index);
    let last =
        request.entries[..up_to].last().map(|entry| &entry.log_id).or(request.prev_log_id.as_ref());
    last.is_some_and(|last| lacks(last, committed))
}

#[cfg(test)]
mod tests {
    use openraft::entry::RaftEntry;

    use super::*;
    use crate::types::{Entry, EntryPayload, log_id};

    fn request(prev: Option<(u64, u64)>, entries: &[(u64, u64)]) -> AppendRequest {
        AppendRequest {
            vote: Vote::new_committed(9, quorate_model::NodeId(1)),
            prev_log_id: prev.map(|(term, index)| log_id(term, index)),
            entries: entries
                .iter()
                .map(|&(term, index)| Entry::new(log_id(term, index), EntryPayload::Blank))
                .collect(),
            leader_commit: None,
        }
    }

    #[test]
    fn a_later_term_at_a_committed_index_is_a_conflict() {
        let committed = log_id(2, 10);
        for (prev, entries, expected) in [
            (None, &[][..], false),
            (Some((1, 5)), &[][..], false),
            (Some((2, 10)), &[(3, 11)][..], false),
            (Some((2, 8)), &[(2, 9), (2, 10), (3, 11)][..], false),
            (Some((3, 11)), &[(3, 12)][..], false),
            (Some((3, 8)), &[][..], true),
            (Some((3, 10)), &[(3, 11)][..], true),
            (Some((2, 8)), &[(2, 9), (3, 10), (3, 11)][..], true),
            (None, &[(1, 0), (3, 1)][..], true),
        ] {
            assert_eq!(
                sender_lacks(&request(prev, entries), &committed),
                expected,
                "{prev:?} {entries:?}"
            );
        }
    }

    #[test]
    fn the_committed_entry_is_asked_for_once_per_leader() {
        let first = Vote::new_committed(1, quorate_model::NodeId(1));
        let second = Vote::new_committed(2, quorate_model::NodeId(1));
        let mut committed = Committed::default();
        assert_eq!(committed.of(&first), None);
        committed.set(first, Some(log_id(1, 5)));
        assert_eq!(committed.of(&first), Some(Some(&log_id(1, 5))));
        assert_eq!(committed.of(&second), None);
    }
}
