//! [`Addresses`]: the address of each member.
//!
//! Addresses are in the membership in the log. A member that was started at another address reports
//! the new one itself, and this node connects to the reported address until the membership has it,
//! too. Otherwise a cluster whose nodes have all moved could never elect the leader that has to
//! record the new addresses. A report applies only to the entry that it corrects, so a later
//! membership always wins.
//!
//! A node that catches up passes through old memberships, in which the leader may have another
//! address. [`LeaderAddress`] records at which address the leader was really found.
//!
//! Not here: which reports are accepted (`cluster/membership/moving.rs` of the node), connections
//! (`network.rs`).

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use parking_lot::Mutex;
use quorate_model::NodeId;
use tokio::time::Instant;

use crate::types::Member;

/// Time before an address at which the leader wasn't found is tried again.
const PROBE_PAUSE: Duration = Duration::from_secs(1);

#[derive(Default)]
pub(super) struct Addresses {
    /// The addresses that this node connects to.
    reached: ArcSwap<BTreeMap<NodeId, Member>>,
    sources: Mutex<Sources>,
}

#[derive(Default)]
struct Sources {
    /// The addresses in the membership.
    recorded: BTreeMap<NodeId, Member>,
    reported: BTreeMap<NodeId, Report>,
}

/// An address that a member reported itself.
struct Report {
    instead_of: Member,
    reached: Member,
}

impl Addresses {
    /// Returns all members with the addresses that this node connects to.
    pub(super) fn all(&self) -> Arc<BTreeMap<NodeId, Member>> {
        self.reached.load_full()
    }

    /// Returns the address of a member's peer port.
    pub(super) fn peer(&self, id: NodeId) -> Option<String> {
        self.reached.load().get(&id).map(|member| member.peer.clone())
    }

    /// Replaces all recorded members by those of a new membership.
    pub(super) fn record_all(&self, members: BTreeMap<NodeId, Member>) {
        self.change(|sources| sources.recorded = members);
    }

    /// Records a single member whose membership is not known here as a whole yet.
    pub(super) fn record(&self, id: NodeId, member: &Member) {
        if self.sources.lock().recorded.get(&id) != Some(member) {
            self.change(|sources| drop(sources.recorded.insert(id, member.clone())));
        }
    }

    /// Stores the address that a member reported. Ignored for a node that is not a member.
    pub(super) fn report(&self, id: NodeId, reached: Member) {
        self.change(|sources| {
            if let Some(instead_of) = sources.recorded.get(&id).cloned() {
                sources.reported.insert(id, Report { instead_of, reached });
            }
        });
    }

    fn change(&self, change: impl FnOnce(&mut Sources)) {
        let mut sources = self.sources.lock();
        change(&mut sources);
        let Sources { recorded, reported } = &mut *sources;
        reported.retain(|id, report| {
            recorded
                .get(id)
                .is_some_and(|known| *known == report.instead_of && *known != report.reached)
        });
        let mut all = recorded.clone();
        all.extend(reported.iter().map(|(id, report)| (*id, report.reached.clone())));
        self.reached.store(Arc::new(all));
    }
}

/// The address at which the leader has accepted a connection of this node. Only there does a
/// refused connection show that the leader has failed.
#[derive(Default)]
pub(super) struct LeaderAddress(Mutex<Option<Probe>>);

/// The last attempt to connect to a leader.
struct Probe {
    term: u64,
    address: String,
    began: Instant,
    is_accepted: bool,
}

impl LeaderAddress {
    /// Returns whether the caller should connect to the leader of a term at this address now.
    pub(super) fn begin_probe(&self, term: u64, address: &str) -> bool {
        let mut last = self.0.lock();
        let is_needless = last.as_ref().is_some_and(|last| {
            let is_same = last.term == term && last.address == address;
            last.term > term || is_same && (last.is_accepted || last.began.elapsed() < PROBE_PAUSE)
        });
        if !is_needless {
            *last = Some(Probe {
                term,
                address: address.to_owned(),
                began: Instant::now(),
                is_accepted: false,
            });
        }
        !is_needless
    }

    /// Records that the leader of a term has accepted a connection.
    pub(super) fn confirm(&self, term: u64, address: &str) {
        if let Some(probe) =
            self.0.lock().as_mut().filter(|probe| probe.term == term && probe.address == address)
        {
            probe.is_accepted = true;
        }
    }

    /// Returns the address at which the leader of a term was found.
    pub(super) fn confirmed(&self, term: u64) -> Option<String> {
        let last = self.0.lock();
        last.as_ref()
            .filter(|probe| probe.term == term && probe.is_accepted)
            .map(|probe| probe.address.clone())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(peer: &str) -> Member {
        Member { peer: peer.into(), ..Member::default() }
    }

    #[test]
    fn a_report_counts_until_the_membership_has_changed() {
        let node = NodeId(2);
        let addresses = Addresses::default();
        let peer = || addresses.peer(node);
        addresses.report(node, at("x:1"));
        assert_eq!(peer(), None, "it is no member");

        addresses.record_all([(node, at("a:1"))].into());
        addresses.report(node, at("b:1"));
        assert_eq!(peer().as_deref(), Some("b:1"));
        addresses.record(node, &at("a:1"));
        addresses.record(NodeId(3), &at("c:1"));
        assert_eq!(peer().as_deref(), Some("b:1"), "the membership says nothing new of it");

        addresses.record_all([(node, at("b:1"))].into());
        addresses.record_all([(node, at("a:1"))].into());
        assert_eq!(
            peer().as_deref(),
            Some("a:1"),
            "it went back, and an old report does not come back to life"
        );

        addresses.report(node, at("b:1"));
        addresses.report(node, at("a:1"));
        assert_eq!(peer().as_deref(), Some("a:1"), "it took its report back");
        addresses.report(node, at("b:1"));
        addresses.record_all([(node, at("d:1"))].into());
        assert_eq!(peer().as_deref(), Some("d:1"));

        addresses.record_all(BTreeMap::new());
        assert_eq!(peer(), None);
    }
}
