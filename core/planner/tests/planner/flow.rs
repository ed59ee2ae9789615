//! Calculates how many replicas can be placed at all: a maximum flow, with the simplest method.
//!
//! Not here: capacity and resources that must be apart. With them, an exact answer would take too
//! long.

use std::collections::BTreeMap;

use quorate_planner::{Problem, Standing};

/// A point that replicas pass on their way to a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Point {
    Source,
    Partition(usize, usize),
    Zone(usize, usize, u16),
    Held(usize, u16),
    Member(u16),
    Sink,
}

/// Returns the maximum number of replicas that available members can have.
pub(crate) fn placeable(problem: &Problem) -> u32 {
    let mut edges: BTreeMap<Point, BTreeMap<Point, u32>> = BTreeMap::new();
    let mut edge = |from: Point, to: Point, capacity: u32| {
        edges.entry(from).or_default().insert(to, capacity);
        edges.entry(to).or_default().entry(from).or_insert(0);
    };

    for member in problem.members.iter().filter(|member| member.standing == Standing::Present) {
        edge(Point::Member(member.number), Point::Sink, member.max.unwrap_or(u32::MAX));
        for (at, resource) in problem.resources.iter().enumerate() {
            if member.tags & resource.tags != resource.tags {
                continue;
            }
            edge(
                Point::Held(at, member.number),
                Point::Member(member.number),
                resource.member_max.unwrap_or(u32::MAX),
            );
            for partition in 0..resource.partitions() {
                edge(Point::Source, Point::Partition(at, partition), u32::from(resource.replicas));
                let spread = resource.spread > 0 && !resource.spread_soft;
                let zone = if spread { member.zones[0] } else { member.number };
                edge(Point::Partition(at, partition), Point::Zone(at, partition, zone), 1);
                edge(Point::Zone(at, partition, zone), Point::Held(at, member.number), 1);
            }
        }
    }

    let mut flow = 0;
    loop {
        let mut came: BTreeMap<Point, Point> = BTreeMap::new();
        let mut queue = vec![Point::Source];
        let mut next = 0;
        while next < queue.len() && !came.contains_key(&Point::Sink) {
            let point = queue[next];
            next += 1;
            for (to, capacity) in edges.get(&point).into_iter().flatten() {
                if *capacity > 0 && *to != Point::Source && !came.contains_key(to) {
                    came.insert(*to, point);
                    queue.push(*to);
                }
            }
        }

        if !came.contains_key(&Point::Sink) {
            return flow;
        }
        let mut point = Point::Sink;
        while let Some(from) = came.get(&point).copied() {
            *edges.get_mut(&from).and_then(|to| to.get_mut(&point)).expect("the edge was used") -=
                1;
            let back = edges
                .get_mut(&point)
                .and_then(|to| to.get_mut(&from))
                .expect("each edge has one back");
            *back = back.saturating_add(1);
            point = from;
        }

        flow += 1;
    }
}
