//! [`Acknowledgements`]: when a quorum last accepted this node as the leader.
//!
//! Reads and the answers to pings depend on it (rules.md 13, 14). What counts is the time when the
//! answered request was sent: even if the peer has voted for another node since, it had not done so
//! when the request arrived. openraft keeps such times, too, but it takes an answer as one to all
//! requests so far that end at the same entry, including those that the peer had not received when
//! it answered. So a delayed answer could confirm a read that came after another leader's writes.
//!
//! Not here: the requests themselves; openraft decides when they are sent.

use std::collections::{BTreeMap, BTreeSet};

use quorate_model::NodeId;
use tokio::{sync::watch, time::Instant};

/// For each peer, the term of its newest answer, and when the answered request was sent.
#[derive(Debug)]
pub(super) struct Acknowledgements {
    me: NodeId,
    peers: watch::Sender<BTreeMap<NodeId, (u64, Instant)>>,
}

impl Acknowledgements {
    pub(super) fn new(me: NodeId) -> Self {
        Self { me, peers: watch::Sender::default() }
    }

    /// Records that a peer accepted a request that the leader of `term` sent at `sent`.
    pub(super) fn note(&self, peer: NodeId, term: u64, sent: Instant) {
        self.peers.send_modify(|peers| {
            let newest = peers.entry(peer).or_insert((term, sent));
            *newest = (term, sent).max(*newest);
        });
    }

    /// Returns the latest time at which a quorum of each of these groups accepted this node as the
    /// leader of `term`.
    pub(super) fn since(&self, term: u64, groups: &[BTreeSet<NodeId>]) -> Option<Instant> {
        since(&self.peers.borrow(), self.me, term, groups)
    }

    /// Waits until that time is not before `earliest`.
    pub(super) async fn wait(&self, term: u64, groups: &[BTreeSet<NodeId>], earliest: Instant) {
        let confirmed = |peers: &BTreeMap<_, _>| {
            since(peers, self.me, term, groups).is_some_and(|moment| moment >= earliest)
        };
        // This can't fail: `self` keeps the sender.
        let _ = self.peers.subscribe().wait_for(confirmed).await;
    }
}

fn since(
    peers: &BTreeMap<NodeId, (u64, Instant)>,
    me: NodeId,
    term: u64,
    groups: &[BTreeSet<NodeId>],
) -> Option<Instant> {
    let moment = |node: &NodeId| match peers.get(node) {
        _ if *node == me => Some(Instant::now()),
        Some((then, sent)) if *then == term => Some(*sent),
        _ => None,
    };

    let of_group = |group: &BTreeSet<NodeId>| {
        let mut moments: Vec<Option<Instant>> = group.iter().map(moment).collect();
        moments.sort_unstable_by(|a, b| b.cmp(a));
        moments.get(group.len() / 2).copied().flatten()
    };

    // `None` is the minimum: every group needs a quorum.
    groups.iter().map(of_group).min().flatten()
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn a_majority_of_every_group_counts_and_only_in_the_term() {
        let acknowledgements = Acknowledgements::new(NodeId(1));
        let group = |ids: &[u64]| ids.iter().copied().map(NodeId).collect::<BTreeSet<_>>();
        let begun = Instant::now() - Duration::from_secs(1);
        let at = |ms| begun + Duration::from_millis(ms);
        let three = group(&[1, 2, 3]);
        let five = group(&[1, 2, 3, 4, 5]);
        assert!(
            acknowledgements.since(7, &[group(&[1])]) >= Some(begun),
            "alone it is its own quorum"
        );
        assert_eq!(acknowledgements.since(7, std::slice::from_ref(&three)), None);

        acknowledgements.note(NodeId(2), 7, at(20));
        acknowledgements.note(NodeId(2), 7, at(10));
        assert_eq!(
            acknowledgements.since(7, std::slice::from_ref(&three)),
            Some(at(20)),
            "a late answer takes nothing back"
        );
        assert_eq!(acknowledgements.since(8, std::slice::from_ref(&three)), None);
        assert_eq!(acknowledgements.since(7, &[three.clone(), five.clone()]), None);

        acknowledgements.note(NodeId(4), 7, at(5));
        assert_eq!(acknowledgements.since(7, &[three.clone(), five]), Some(at(5)));
        acknowledgements.note(NodeId(2), 6, at(90));
        assert_eq!(
            acknowledgements.since(7, &[three]),
            Some(at(20)),
            "what came of an older term is older"
        );
        assert_eq!(
            acknowledgements.since(7, &[group(&[2, 3, 4])]),
            Some(at(5)),
            "a leader that is no voter needs the others"
        );
    }
}
