//! How a partition passes from one member to another: it is assigned, revoked, released or lost.
//!
//! The rules, in order of priority:
//!
//! 1. One member leads at a time. Each new leader has a new epoch: the zxid of the entry that made
//!    it the leader.
//! 2. An available leader leads until it has released the partition, or until the deadline for that
//!    has passed. A revocation is never withdrawn, so a confirmation always belongs to the newest
//!    one.
//! 3. The next leader must have the partition already. Only if all members that had it are gone for
//!    good, another one starts with an empty partition. An unavailable member is waited for within
//!    its grace period.
//! 4. A follower is added before another one is removed.
//! 5. If a member was removed and has to copy the partition again, it does so in a new epoch. So it
//!    can't confirm its earlier copy: the leader hasn't waited for this member in between.
//!
//! These are pure functions of an entry. The recipe runs them on commit, and tests and simulations
//! run the same ones. Not here: deadlines, which the recipe manages.

use super::page::{Entry, REVOKED, VACANT};
use crate::NOBODY;

/// Whether a member is available.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Presence {
    /// It has a session.
    Present,
    /// It has no session, but is expected back.
    Away,
    /// It is no longer a member.
    Gone,
}

impl Entry {
    /// Assigns the partition to other members. [`advance`](Entry::advance) carries this out, step
    /// by step.
    pub fn retarget(&mut self, targets: &[u16]) {
        let before = self.targets;
        for (at, place) in self.targets[..usize::from(self.replicas)].iter_mut().enumerate() {
            *place = targets.get(at).copied().unwrap_or(NOBODY);
        }
        let now = self.targets;
        self.note_replaced(&before, &now);
    }

    /// Records the members that had a place before, and no longer have any.
    fn note_replaced(&mut self, before: &[u16], now: &[u16]) {
        for (before, _) in before.iter().zip(now).filter(|(before, now)| before != now) {
            self.note_removed(*before);
        }
    }

    /// Records a member that no longer has a place.
    fn note_removed(&mut self, member: u16) {
        if member != NOBODY && !self.is_wanted_by(member) && !self.is_held_by(member) {
            self.removed |= 1 << (member % 16);
        }
    }

    /// Goes as far as possible without a confirmation from a member. Repeating it changes nothing.
    pub fn advance(&mut self, presence: &impl Fn(u16) -> Presence, zxid: u64) {
        let is = |member: u16, wanted: Presence| member != NOBODY && presence(member) == wanted;
        let count = usize::from(self.replicas);

        // Most partitions need nothing: exactly the members that should have them do, and all are
        // present.
        if self.flags & (REVOKED | VACANT) == 0
            && self.holders[..count] == self.targets[..count]
            && self.holders[count] == NOBODY
            && self.holders[0] != NOBODY
            && self.targets[..count]
                .iter()
                .all(|target| *target == NOBODY || presence(*target) == Presence::Present)
        {
            return;
        }

        let named = (self.targets, self.holders);
        for place in self.targets[..count].iter_mut().chain(&mut self.holders[..=count]) {
            if *place != NOBODY && presence(*place) == Presence::Gone {
                *place = NOBODY;
            }
        }

        if !self.leader().is_some_and(|leader| is(leader, Presence::Present)) {
            self.elect(presence, zxid);
        }
        let Some(leader) = self.leader() else { return };
        if self.joining().any(|member| self.removed & 1 << (member % 16) != 0) {
            self.begin(zxid);
        }

        // An unavailable follower falls behind. It joins again when it is back.
        let targets = self.targets;
        let targets = &targets[..count];
        let complete = !self.joining().any(|member| is(member, Presence::Present));
        for place in &mut self.holders[1..=count] {
            if *place == leader
                || is(*place, Presence::Away)
                || complete && !targets.contains(place)
            {
                *place = NOBODY;
            }
        }

        let now = (self.targets, self.holders);
        self.note_replaced(&named.0[..count], &now.0);
        self.note_replaced(&named.1[..=count], &now.1);

        let next = targets.iter().copied().find(|target| is(*target, Presence::Present));
        if let Some(next) = next.filter(|next| *next != leader) {
            if self.replicas == 1 || self.is_held_by(next) {
                self.flags |= REVOKED;
            }
        }
    }

    /// Records that a member has copied the partition. Returns whether this was expected.
    pub fn joined(&mut self, member: u16) -> bool {
        if !self.joining().any(|joining| joining == member) || self.leader().is_none() {
            return false;
        }
        let places = 1..=usize::from(self.replicas);
        let free = places.clone().find(|at| self.holders[*at] == NOBODY);
        let place =
            free.or_else(|| places.clone().find(|at| !self.is_wanted_by(self.holders[*at])));
        if let Some(place) = place {
            let before = std::mem::replace(&mut self.holders[place], member);
            self.note_removed(before);
        }
        place.is_some()
    }

    /// Ends the current leader's epoch, after its release or the deadline. Returns whether a
    /// release was requested.
    pub fn released(&mut self, presence: &impl Fn(u16) -> Presence, zxid: u64) -> bool {
        if !self.is_revoked() {
            return false;
        }
        if self.replicas == 1 {
            // No other member has the partition, so the next target starts with it. This can be the
            // same member.
            let is_next =
                |target: &u16| *target != NOBODY && presence(*target) == Presence::Present;
            if let Some(next) = self.targets().iter().copied().find(is_next) {
                self.holders[0] = next;
            }
            self.begin(zxid);
        } else {
            self.elect(presence, zxid);
        }
        self.advance(presence, zxid);
        true
    }

    /// Begins a new epoch with the same leader, so that confirmations and fences of the current one
    /// no longer count.
    pub fn renew(&mut self, presence: &impl Fn(u16) -> Presence, zxid: u64) {
        if self.leader().is_some() {
            self.begin(zxid);
        }
        self.advance(presence, zxid);
    }

    fn begin(&mut self, zxid: u64) {
        (self.epoch, self.removed) = (zxid, 0);
        self.flags &= !(REVOKED | VACANT);
    }

    /// Chooses a leader among the members that are present, or leaves the partition vacant.
    fn elect(&mut self, presence: &impl Fn(u16) -> Presence, zxid: u64) {
        let is = |member: u16, wanted: Presence| member != NOBODY && presence(member) == wanted;
        let wanted = self
            .targets()
            .iter()
            .copied()
            .find(|target| is(*target, Presence::Present) && self.is_held_by(*target));
        let next = wanted.or_else(|| {
            self.holders().iter().copied().find(|holder| is(*holder, Presence::Present))
        });
        if let Some(next) = next {
            let place = self.holders.iter().position(|holder| *holder == next).unwrap_or_default();
            self.holders.swap(0, place);
            return self.begin(zxid);
        }

        let to_others = self.replicas == 1
            && self.targets().iter().any(|target| is(*target, Presence::Present));
        if let Some(away) =
            self.holders().iter().position(|holder| *holder != NOBODY).filter(|_| !to_others)
        {
            // This member has the partition. Either it comes back, or its grace period ends.
            self.holders.swap(0, away);
            self.flags = self.flags & !REVOKED | VACANT;
            return;
        }

        self.flags &= !(REVOKED | VACANT);
        self.holders = Default::default();
        let mut places = self.holders.iter_mut();
        let present = self.targets.iter().copied().filter(|target| is(*target, Presence::Present));
        let mut begins = false;
        for (place, member) in places.by_ref().zip(present) {
            *place = member;
            begins = true;
        }
        if begins {
            self.begin(zxid);
        }
    }
}
