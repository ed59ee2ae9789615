//! [`Owners`]: the members of one partition in a plan.
//!
//! It can be read like a slice. A first assignment lists all partitions, and allocating a vector
//! for each of them would take most of the time. Not here: changing the members.

use core::{fmt, ops::Deref};

/// Up to this many members need no allocation. Most partitions have no more, and the type doesn't
/// become larger.
const FEW: usize = 3;

/// The members of a partition, the leader first.
#[derive(Clone, PartialEq, Eq)]
pub struct Owners(Held);

#[derive(Clone, PartialEq, Eq)]
enum Held {
    /// The members are the first `count` of the array.
    Few {
        count: u8,
        members: [u16; FEW],
    },
    Many(Box<[u16]>),
}

impl Deref for Owners {
    type Target = [u16];

    fn deref(&self) -> &[u16] {
        match &self.0 {
            Held::Few { count, members } => &members[..usize::from(*count)],
            Held::Many(members) => members,
        }
    }
}

impl FromIterator<u16> for Owners {
    #[inline]
    fn from_iter<I: IntoIterator<Item = u16>>(all: I) -> Owners {
        let mut all = all.into_iter();
        let mut count = 0;
        let mut members = [0; FEW];
        while let Some(member) = all.next() {
            let Some(place) = members.get_mut(count) else {
                return Owners(Held::Many(
                    members.into_iter().chain([member]).chain(all).collect(),
                ));
            };
            *place = member;
            count += 1;
        }
        Owners(Held::Few { count: count as u8, members })
    }
}

impl fmt::Debug for Owners {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.iter()).finish()
    }
}
