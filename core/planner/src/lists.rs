//! [`Lists`]: for each member a list of numbers (places or partitions), linked through one vector.
//!
//! Not here: the meaning of the numbers.

use core::ops::Range;

use crate::state::NONE;

const END: u32 = u32::MAX;

pub(crate) struct Lists {
    /// How many numbers can be listed.
    numbers: usize,
    first: Vec<u32>,
    /// Allocated when something is listed, because many plans don't need it. The same is true of
    /// `previous`.
    next: Vec<u32>,
    previous: Vec<u32>,
    /// The numbers that are listed. Others are ignored.
    range: Range<usize>,
}

impl Lists {
    pub(crate) fn new(members: usize, numbers: usize) -> Lists {
        Lists {
            numbers,
            first: vec![END; members],
            next: Vec::new(),
            previous: Vec::new(),
            range: 0..0,
        }
    }

    pub(crate) fn clear(&mut self) {
        self.range = 0..0;
    }

    /// Returns whether all numbers are listed.
    pub(crate) fn has_all(&self) -> bool {
        self.range == (0..self.numbers)
    }

    /// Lists the numbers of a range by their members. Each member's numbers are in order.
    pub(crate) fn fill(&mut self, range: Range<usize>, members: &[u16]) {
        self.first.fill(END);
        self.next.resize(self.numbers, END);
        self.previous.resize(self.numbers, END);
        self.range = range.clone();
        for number in range.rev() {
            if members[number] != NONE {
                self.insert(number, members[number]);
            }
        }
    }

    pub(crate) fn insert(&mut self, number: usize, member: u16) {
        if self.range.contains(&number) {
            let first = &mut self.first[usize::from(member)];
            if *first != END {
                self.previous[*first as usize] = number as u32;
            }
            self.next[number] = *first;
            self.previous[number] = END;
            *first = number as u32;
        }
    }

    pub(crate) fn remove(&mut self, number: usize, member: u16) {
        if self.range.contains(&number) {
            let previous = self.previous[number];
            let next = self.next[number];
            match previous {
                END => self.first[usize::from(member)] = next,
                _ => self.next[previous as usize] = next,
            }
            if next != END {
                self.previous[next as usize] = previous;
            }
        }
    }

    pub(crate) fn first(&self, member: u16) -> Option<usize> {
        let first = self.first[usize::from(member)];
        (first != END).then_some(first as usize)
    }

    pub(crate) fn next(&self, number: usize) -> Option<usize> {
        let next = self.next[number];
        (next != END).then_some(next as usize)
    }
}
