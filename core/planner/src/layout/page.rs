//! [`Entry`]: one partition, as it is stored in a page of the recipe's state and sent in events
//! about changes.
//!
//! A page is a znode with [`PAGE_PARTITIONS`] entries of equal length. An entry has the epoch (8
//! bytes), flags (1), its origin (1), the members that were removed in this epoch (2), the targets
//! (2 bytes for each replica) and the holders (one more, so that a follower is added before one is
//! removed). All members begin at even offsets, so [`next_with`] can compare several at once. Not
//! here: how an entry changes (`handover.rs`).

use crate::NOBODY;

/// Number of partitions in one page.
pub const PAGE_PARTITIONS: u32 = 256;

/// Maximum number of replicas of a partition.
pub const REPLICAS_MAX: u8 = 7;

/// The leader was asked to release the partition.
pub(crate) const REVOKED: u8 = 1;
/// The first holder doesn't lead. It is unavailable, and is waited for.
pub(crate) const VACANT: u8 = 2;
/// There is a znode for `guard`.
const GUARDED: u8 = 4;

/// The offset at which the targets and holders of an entry begin.
pub const PLACES: usize = 12;

/// Returns the size of one entry in bytes.
#[must_use]
pub fn entry_bytes(replicas: u8) -> usize {
    PLACES + 2 + 4 * usize::from(replicas)
}

/// Returns the first entry of a page, starting at `from`, that may name a member. It may be one
/// that doesn't, because its epoch can contain the same number.
#[must_use]
pub fn next_with(member: u16, page: &[u8], replicas: u8, from: usize) -> Option<usize> {
    const ONES: u64 = 0x0001_0001_0001_0001;
    let pattern = u64::from(member) * ONES;
    let length = entry_bytes(replicas);
    let page = page.get(from * length..)?;

    let mut rest = page;
    while let Some((block, more)) = rest.split_first_chunk::<32>() {
        // This sets the highest bit of each equal number. Other bits can be wrong only next to an
        // equal number.
        let equal = |at: usize| {
            let differs =
                block[at..].first_chunk().map_or(0, |eight| u64::from_le_bytes(*eight)) ^ pattern;
            differs.wrapping_sub(ONES) & !differs
        };
        if (equal(0) | equal(8) | equal(16) | equal(24)) & (ONES << 15) != 0 {
            break;
        }
        rest = more;
    }

    let found = rest.chunks_exact(2).position(|two| two == member.to_le_bytes())?;
    Some(from + (page.len() - rest.len() + 2 * found) / length)
}

/// Returns a page with another number of replicas. Each entry is what [`Entry::resized`] returns,
/// for less fuel.
#[must_use]
pub fn resize_page(page: &[u8], before: u8, after: u8) -> Vec<u8> {
    let targets = 2 * usize::from(before.min(after));
    let old_holders = PLACES + 2 * usize::from(before);
    let new_holders = PLACES + 2 * usize::from(after);

    let mut resized = vec![0; page.len() / entry_bytes(before) * entry_bytes(after)];
    for (old, new) in
        page.chunks_exact(entry_bytes(before)).zip(resized.chunks_exact_mut(entry_bytes(after)))
    {
        new[..PLACES + targets].copy_from_slice(&old[..PLACES + targets]);
        new[PLACES - 2..PLACES].copy_from_slice(&u16::MAX.to_le_bytes());
        new[new_holders..new_holders + targets + 2]
            .copy_from_slice(&old[old_holders..old_holders + targets + 2]);
    }
    resized
}

/// One partition.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Entry {
    /// The zxid of the entry that made the current leader the leader, or 0 if there was no leader
    /// yet.
    pub epoch: u64,
    /// The plan that has chosen the targets: 0 for the built-in planner, otherwise a number of
    /// [`plan_names`](super::plan_names).
    pub origin: u8,
    pub(crate) flags: u8,
    pub(crate) replicas: u8,
    /// Members that lost the partition, or the place for it, in this epoch. The bit is their number
    /// modulo 16.
    pub(crate) removed: u16,
    pub(crate) targets: [u16; REPLICAS_MAX as usize],
    pub(crate) holders: [u16; REPLICAS_MAX as usize + 1],
}

impl Entry {
    /// Returns a partition that no member has had yet.
    #[must_use]
    pub fn new(replicas: u8) -> Entry {
        Entry { replicas: replicas.clamp(1, REPLICAS_MAX), ..Entry::default() }
    }

    /// Reads an entry. Missing bytes count as 0.
    #[must_use]
    pub fn read(bytes: &[u8], replicas: u8) -> Entry {
        let mut entry = Entry::new(replicas);
        let Some((&[ref epoch @ .., flags, origin, low, high], places)) =
            bytes.split_first_chunk::<PLACES>()
        else {
            return entry;
        };
        entry.epoch = u64::from_le_bytes(*epoch);
        entry.origin = origin;
        (entry.flags, entry.removed) = (flags, u16::from_le_bytes([low, high]));
        let mut members = places.chunks_exact(2).map(|two| u16::from_le_bytes([two[0], two[1]]));
        let count = usize::from(entry.replicas);
        for place in entry.targets[..count].iter_mut().chain(&mut entry.holders[..=count]) {
            *place = members.next().unwrap_or(NOBODY);
        }
        entry
    }

    /// Returns the epoch and the leader of an entry without reading the rest, which needs much more
    /// fuel.
    #[must_use]
    #[inline]
    pub fn epoch_and_leader(bytes: &[u8]) -> (u64, Option<u16>) {
        let Some((&[ref epoch @ .., flags, _, _, _], places)) = bytes.split_first_chunk::<PLACES>()
        else {
            return (0, None);
        };

        // There is one more holder than there are targets.
        let holders = &places[places.len().saturating_sub(2) / 2..];
        let first = holders.first_chunk().map_or(NOBODY, |two| u16::from_le_bytes(*two));
        (
            u64::from_le_bytes(*epoch),
            Some(first).filter(|first| *first != NOBODY && flags & VACANT == 0),
        )
    }

    /// Writes the entry over bytes of [`entry_bytes`].
    pub fn write(&self, bytes: &mut [u8]) {
        self.update(bytes);
    }

    /// Writes the entry over its bytes. Returns whether they have changed.
    pub fn update(&self, bytes: &mut [u8]) -> bool {
        let mut head = [0; PLACES];
        head[..8].copy_from_slice(&self.epoch.to_le_bytes());
        head[8] = self.flags;
        head[9] = self.origin;
        head[10..].copy_from_slice(&self.removed.to_le_bytes());
        let mut changed = bytes[..PLACES] != head;
        bytes[..PLACES].copy_from_slice(&head);
        for (two, member) in
            bytes[PLACES..].chunks_exact_mut(2).zip(self.targets().iter().chain(self.holders()))
        {
            let [low, high] = member.to_le_bytes();
            changed |= two[0] != low || two[1] != high;
            (two[0], two[1]) = (low, high);
        }
        changed
    }

    /// Appends the entry.
    pub fn append(&self, to: &mut Vec<u8>) {
        let start = to.len();
        to.resize(start + entry_bytes(self.replicas), 0);
        self.write(&mut to[start..]);
    }

    /// Returns the same partition with another number of replicas. The first members keep it.
    #[must_use]
    pub fn resized(&self, replicas: u8) -> Entry {
        // Any member may have lost its place, so all bits are set.
        let mut entry = Entry {
            epoch: self.epoch,
            origin: self.origin,
            flags: self.flags,
            removed: u16::MAX,
            ..Entry::new(replicas)
        };
        let count = usize::from(entry.replicas);
        entry.targets[..count].copy_from_slice(&self.targets[..count]);
        entry.holders[..=count].copy_from_slice(&self.holders[..=count]);
        entry
    }

    /// Returns the members that have the partition now, the leader first if there is one.
    /// [`NOBODY`] is an empty place.
    #[must_use]
    pub fn holders(&self) -> &[u16] {
        &self.holders[..=usize::from(self.replicas)]
    }

    /// Returns the members that should have the partition, the leader first.
    #[must_use]
    pub fn targets(&self) -> &[u16] {
        &self.targets[..usize::from(self.replicas)]
    }

    /// Returns the leader, which is the partition's only owner.
    #[must_use]
    pub fn leader(&self) -> Option<u16> {
        Some(self.holders[0]).filter(|first| *first != NOBODY && self.flags & VACANT == 0)
    }

    /// Returns whether the leader was asked to release the partition.
    #[must_use]
    pub fn is_revoked(&self) -> bool {
        self.flags & REVOKED != 0
    }

    /// Returns whether there is a znode that `guard` can check.
    #[must_use]
    pub fn is_guarded(&self) -> bool {
        self.flags & GUARDED != 0
    }

    /// Records whether there is a znode that `guard` can check.
    pub fn set_guarded(&mut self, guarded: bool) {
        self.flags = self.flags & !GUARDED | if guarded { GUARDED } else { 0 };
    }

    /// Returns whether a member has the partition, as leader or follower.
    #[must_use]
    pub fn is_held_by(&self, member: u16) -> bool {
        member != NOBODY && self.holders().contains(&member)
    }

    /// Returns whether a member should have the partition.
    #[must_use]
    pub fn is_wanted_by(&self, member: u16) -> bool {
        member != NOBODY && self.targets().contains(&member)
    }

    /// Returns the members that should become followers and haven't confirmed yet. A partition with
    /// one replica has none, because its next owner starts when the current one has released it.
    pub fn joining(&self) -> impl Iterator<Item = u16> + '_ {
        let targets = if self.replicas > 1 { self.targets() } else { &[] };
        targets.iter().copied().filter(|member| *member != NOBODY && !self.is_held_by(*member))
    }

    /// Returns whether exactly the intended members have the partition, and the right one leads.
    #[must_use]
    pub fn is_settled(&self) -> bool {
        self.leader() == Some(self.targets[0])
            && !self.is_revoked()
            && self.joining().next().is_none()
            && self.holders().iter().all(|member| *member == NOBODY || self.is_wanted_by(*member))
    }

    /// Returns whether the partition is settled and has all its replicas.
    #[must_use]
    pub fn is_complete(&self) -> bool {
        self.is_settled() && !self.targets().contains(&NOBODY)
    }
}
