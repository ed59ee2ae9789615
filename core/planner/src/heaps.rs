//! [`Heaps`]: the members of each zone by load, the least loaded first.
//!
//! Each zone has its own heap. So a replica that must avoid some zones finds its member without
//! examining their members. Loads are keys here, and the caller decides what they mean.

/// A member's load as one number, because comparisons take most of the time. A smaller key means
/// less load.
pub(crate) type Key = u128;

/// Bits of the two loads in a key.
const LOAD_BITS: u32 = 52;

/// Combines two loads. The first one has priority, and `order` decides if both are equal.
pub(crate) fn key(first: u64, second: u64, order: u32) -> Key {
    let most = (1 << LOAD_BITS) - 1;
    let order_bits = u128::BITS - 2 * LOAD_BITS;
    let loads = (u128::from(first.min(most)) << LOAD_BITS) | u128::from(second.min(most));
    (loads << order_bits) | u128::from(order & ((1 << order_bits) - 1))
}

const ABSENT: u32 = u32::MAX;

#[derive(Default)]
pub(crate) struct Heaps {
    /// The heaps of all zones, one after the other.
    members: Vec<u16>,
    /// Where the heap of each zone begins, and how many members it has.
    zones: Vec<(usize, usize)>,
    zone: Vec<u16>,
    /// The position of each member in the heap of its zone.
    at: Vec<u32>,
    keys: Vec<Key>,
}

impl Heaps {
    /// Creates empty heaps for the members in these zones.
    pub(crate) fn reset(&mut self, count: usize, zones: impl Iterator<Item = u16>) {
        self.zone.clear();
        self.zone.extend(zones);
        self.zones.clear();
        self.zones.resize(count, (0, 0));
        for zone in &self.zone {
            self.zones[usize::from(*zone)].1 += 1;
        }
        let mut first = 0;
        for zone in &mut self.zones {
            let members = zone.1;
            *zone = (first, 0);
            first += members;
        }
        self.members.resize(self.zone.len(), 0);
        self.at.clear();
        self.at.resize(self.zone.len(), ABSENT);
        self.keys.resize(self.zone.len(), 0);
    }

    pub(crate) fn zones(&self) -> usize {
        self.zones.len()
    }

    pub(crate) fn key(&self, member: u16) -> Key {
        self.keys[usize::from(member)]
    }

    /// Adds a member, or changes its key.
    pub(crate) fn set(&mut self, member: u16, key: Key) {
        self.keys[usize::from(member)] = key;
        if self.at[usize::from(member)] == ABSENT {
            let zone = &mut self.zones[usize::from(self.zone[usize::from(member)])];
            let (first, at) = *zone;
            zone.1 += 1;
            self.put(first, at, member);
        }
        let (first, length) = self.zones[usize::from(self.zone[usize::from(member)])];
        let at = self.rise(first, self.at[usize::from(member)] as usize, member);
        self.sink(first, length, at, member);
    }

    /// Returns the least loaded member of a zone.
    pub(crate) fn first(&self, zone: usize) -> Option<u16> {
        let (first, length) = self.zones[zone];
        (length > 0).then(|| self.members[first])
    }

    /// Removes the least loaded member of a zone.
    pub(crate) fn pop(&mut self, zone: usize) {
        let (first, length) = self.zones[zone];
        if length > 0 {
            self.at[usize::from(self.members[first])] = ABSENT;
            self.zones[zone].1 = length - 1;
            if length > 1 {
                let last = self.members[first + length - 1];
                self.sink(first, length - 1, 0, last);
            }
        }
    }

    fn put(&mut self, first: usize, at: usize, member: u16) {
        self.members[first + at] = member;
        self.at[usize::from(member)] = at as u32;
    }

    fn rise(&mut self, first: usize, mut at: usize, member: u16) -> usize {
        while at > 0 {
            let above = self.members[first + (at - 1) / 2];
            if self.key(above) <= self.key(member) {
                break;
            }
            self.put(first, at, above);
            at = (at - 1) / 2;
        }
        self.put(first, at, member);
        at
    }

    fn sink(&mut self, first: usize, length: usize, mut at: usize, member: u16) {
        loop {
            let mut below = 2 * at + 1;
            if below >= length {
                break;
            }
            if below + 1 < length
                && self.key(self.members[first + below + 1]) < self.key(self.members[first + below])
            {
                below += 1;
            }

            let least = self.members[first + below];
            if self.key(member) <= self.key(least) {
                break;
            }
            self.put(first, at, least);
            at = below;
        }
        self.put(first, at, member);
    }
}
