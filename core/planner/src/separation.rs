//! Decides which members serve which resources, if the resources must be apart from each other.
//!
//! Otherwise the first resource would be spread over all members, and none would be left for the
//! others. Resources that are connected by `apart` form a set, and those of them that can be
//! together form a class. Each member serves one class of a set. The more replicas a class has, the
//! more members serve it.
//!
//! This decides only where replicas may go. `placing.rs` and `rules.rs` move them.

use crate::Standing;
use crate::state::{NONE, State};
use crate::tables::Apart;

/// The sets of a group, with their classes.
pub(crate) struct Separation {
    /// The set and the class of each resource.
    of: Vec<Option<(usize, u16)>>,
    /// For each set the class of each member, or [`NONE`] if it may serve any.
    members: Vec<Vec<u16>>,
    division: Division,
}

/// What a class has and needs.
#[derive(Clone, Copy, Default)]
struct Class {
    replicas: u64,
    /// The minimum number of members that it needs.
    least: u64,
    members: u64,
    wanted: u64,
}

impl Separation {
    pub(crate) fn new(resources: usize, members: usize, apart: &Apart) -> Separation {
        let mut of: Vec<Option<(usize, u16)>> = vec![None; resources];
        let mut sets = 0;
        let mut queue = Vec::new();

        for first in 0..resources {
            if of[first].is_some() || apart.from(first).next().is_none() {
                continue;
            }

            of[first] = Some((sets, 0));
            queue.push(first);
            while let Some(resource) = queue.pop() {
                for other in apart.from(resource) {
                    if of[other].is_none() {
                        // The first class without a resource that must be apart from this one.
                        let taken = |class: u16| {
                            apart.from(other).any(|next| of[next] == Some((sets, class)))
                        };
                        let class = (0..NONE).find(|class| !taken(*class)).unwrap_or(0);
                        of[other] = Some((sets, class));
                        queue.push(other);
                    }
                }
            }
            sets += 1;
        }

        Separation { of, members: vec![vec![NONE; members]; sets], division: Division::default() }
    }

    /// Returns whether a member serves the class of a resource.
    pub(crate) fn admits(&self, resource: usize, member: u16) -> bool {
        self.of[resource].is_none_or(|(set, class)| {
            let served = self.members[set][usize::from(member)];
            served == class || served == NONE
        })
    }
}

/// What is known about the members of a set, for each class.
#[derive(Default)]
struct Division {
    classes: Vec<Class>,
    /// Replicas of each class by member.
    held: Vec<u32>,
    /// Whether a member has the tags for any resource of a class.
    tagged: Vec<bool>,
    serves: Vec<u16>,
}

impl State<'_> {
    /// Divides the members among resources that must be apart.
    pub(crate) fn divide(&mut self) {
        // All sets and rounds use the same vectors, because the allocator of recipes doesn't reuse
        // memory.
        let mut division = core::mem::take(&mut self.separation.division);
        for set in 0..self.separation.members.len() {
            let mut planned =
                self.planned.clone().filter_map(|resource| self.separation.of[resource]);
            if planned.any(|(known, _)| known == set) && self.effort.allows(self.members.len()) {
                division = self.division(set, division);
                self.separation.members[set].copy_from_slice(&division.serves);
            }
        }
        self.separation.division = division;
    }

    fn division(&self, set: usize, mut division: Division) -> Division {
        let members = self.members.len();
        division.classes.clear();
        division.held.clear();
        division.tagged.clear();
        division.serves.clear();
        division.serves.resize(members, NONE);

        for (resource, part) in self.parts.iter().enumerate() {
            let class = match self.separation.of[resource] {
                Some((known, class)) if known == set => usize::from(class),
                _ => continue,
            };
            let classes = division.classes.len().max(class + 1);
            division.classes.resize(classes, Class::default());
            division.held.resize(classes * members, 0);
            division.tagged.resize(classes * members, false);
            let known = &mut division.classes[class];
            known.replicas += (part.partitions * part.replicas) as u64;
            known.least =
                known.least.max(if part.partitions > 0 { part.replicas as u64 } else { 0 });
            for member in 0..members {
                division.held[class * members + member] += self.tracked(resource, member as u16);
                division.tagged[class * members + member] |= self.has_tags(resource, member as u16);
            }
        }
        // A member serves the class of which it has the most replicas, unless it is drained.
        let there = |member: &usize| self.members[*member].standing != Standing::Drained;
        for member in (0..members).filter(there) {
            let held = |class: &usize| division.held[class * members + member];
            let most =
                (0..division.classes.len()).rev().max_by_key(held).filter(|class| held(class) > 0);
            if let Some(class) = most {
                division.serves[member] = class as u16;
                division.classes[class].members += 1;
            }
        }
        apportion(&mut division.classes, (0..members).filter(there).count());
        let present = |member: usize| self.members[member].standing == Standing::Present;
        while self.effort.allows(members / 2) && division.change(&present) {}
        division
    }
}

impl Division {
    /// Lets one more member serve a class that has too few members. The member has no class, or it
    /// has the fewest replicas of all members whose classes have too many.
    fn change(&mut self, present: &impl Fn(usize) -> bool) -> bool {
        let members = self.serves.len();
        for class in 0..self.classes.len() {
            if self.classes[class].members >= self.classes[class].wanted {
                continue;
            }

            let can = |member: &usize| {
                let known = self.classes.get(usize::from(self.serves[*member]));
                present(*member)
                    && known.is_none_or(|known| known.members > known.wanted)
                    && self.tagged[class * members + *member]
            };
            let held = |member: usize| match self.serves[member] {
                NONE => 0,
                class => self.held[usize::from(class) * members + member],
            };

            if let Some(member) =
                (0..members).filter(can).min_by_key(|member| (held(*member), *member))
            {
                if let Some(left) = self.classes.get_mut(usize::from(self.serves[member])) {
                    left.members -= 1;
                }
                self.classes[class].members += 1;
                self.serves[member] = class as u16;
                return true;
            }
        }
        false
    }
}

/// Calculates how many members each class should have: the minimum that it needs, and a part of the
/// rest in proportion to its replicas.
fn apportion(classes: &mut [Class], members: usize) {
    for _ in 0..members {
        let needs = classes.iter().position(|class| class.wanted < class.least);
        // The next member goes to the class with the most replicas for each member:
        // `replicas / (2 members + 1)`.
        let more = |one: &Class, other: &Class| {
            (one.replicas * (2 * other.wanted + 1)).cmp(&(other.replicas * (2 * one.wanted + 1)))
        };
        let largest = (0..classes.len()).rev().filter(|class| classes[*class].replicas > 0);
        let Some(next) =
            needs.or(largest.max_by(|one, other| more(&classes[*one], &classes[*other])))
        else {
            return;
        };
        classes[next].wanted += 1;
    }
}
