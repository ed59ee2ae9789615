//! Measures plans and prints one line for each: topics, partitions, members, event, microseconds,
//! moves, and the greatest difference between members. `cargo xtask planner-bench` runs this beside
//! Kafka's assignor and prints the tables.
//!
//! Without arguments, groups with 10,000 partitions that have three replicas are measured, by count
//! and by weight. Otherwise, arguments are topics, partitions of each, and members, for each group;
//! partitions have one replica then, as in Kafka.

use std::{
    hint::black_box,
    time::{Duration, Instant},
};

use quorate_planner::{Member, NOBODY, Problem, Resource, Standing, Strategy, plan};

/// Warm-up time of each plan before it is measured.
const WARM_UP: Duration = Duration::from_millis(500);

/// Measured runs of each plan. The median is printed.
const RUNS: usize = 31;

fn main() {
    let sizes: Vec<u16> = std::env::args().skip(1).filter_map(|size| size.parse().ok()).collect();
    for size in sizes.chunks_exact(3) {
        let group = group(size[0], usize::from(size[1]), size[2], 1, Strategy::Sticky);
        measure_events(&format!("{} {} {}", size[0], size[1], size[2]), group);
    }
    if sizes.is_empty() {
        measure_events("count", group(1, 10_000, 200, 3, Strategy::Sticky));
        measure_events("weight", group(1, 10_000, 200, 3, Strategy::Weighted));
        // The first plan is made with a few members. All others join after it.
        let mut group = group(1, 10_000, 24, 3, Strategy::Sticky);
        measure("grown first", &mut group);
        group.members = (1..=1_000).map(member).collect();
        measure("grown joined", &mut group);
    }
}

fn member(number: u16) -> Member {
    // Three zones, for groups whose partitions have three replicas.
    let zones = vec![number % 3];
    Member {
        number,
        standing: Standing::Present,
        share: 1,
        max: None,
        capacity: vec![],
        zones,
        tags: 0,
    }
}

fn group(
    topics: u16,
    partitions: usize,
    members: u16,
    replicas: u8,
    strategy: Strategy,
) -> Problem {
    let resource = |id| Resource {
        id,
        strategy,
        replicas,
        owners: vec![NOBODY; partitions * usize::from(replicas)],
        // The heaviest partition weighs a thousand times as much as the lightest.
        weights: vec![
            (0..partitions as u32).map(|at| 1 + at.wrapping_mul(2_654_435_761) % 1_000).collect(),
        ],
        spread: u8::from(replicas > 1),
        ..Resource::default()
    };

    let resources = (1..=topics).map(resource).collect();
    Problem { members: (1..=members).map(member).collect(), resources, ..Problem::default() }
}

fn measure_events(name: &str, mut group: Problem) {
    let count = group.members.len() as u16;
    measure(&format!("{name} first"), &mut group);
    measure(&format!("{name} again"), &mut group);
    group.members.retain(|member| member.number != count / 2);
    measure(&format!("{name} lost"), &mut group);
    group.members.push(member(count + 1));
    measure(&format!("{name} joined"), &mut group);
}

/// Measures a plan, then applies it.
fn measure(name: &str, group: &mut Problem) {
    let start = Instant::now();
    while start.elapsed() < WARM_UP {
        black_box(plan(black_box(group)));
    }

    let mut times = Vec::with_capacity(RUNS);
    for _ in 0..RUNS {
        let start = Instant::now();
        black_box(plan(black_box(group)));
        times.push(start.elapsed());
    }
    times.sort();

    let plan = plan(group);
    for change in &plan.changes {
        let resource = &mut group.resources[usize::from(change.resource) - 1];
        let first = change.partition as usize * change.owners.len();
        resource.owners[first..first + change.owners.len()].copy_from_slice(&change.owners);
    }

    println!("{name} {} {} {}", times[RUNS / 2].as_micros(), plan.after.moves, difference(group));
}

/// Returns how much more the most loaded member has than the least loaded one: replicas, or
/// hundredths of the mean.
fn difference(group: &Problem) -> u64 {
    let weighted = group.resources.iter().any(|resource| resource.strategy == Strategy::Weighted);
    let mut loads = vec![0_u64; usize::from(u16::MAX) + 1];
    for resource in &group.resources {
        for partition in 0..resource.partitions() {
            for owner in resource.owners_of(partition) {
                loads[usize::from(*owner)] +=
                    if weighted { u64::from(resource.weight(0, partition)) } else { 1 };
            }
        }
    }
    let loads = || group.members.iter().map(|member| loads[usize::from(member.number)]);
    let difference = loads().max().unwrap_or(0) - loads().min().unwrap_or(0);
    if weighted {
        difference * 100 * group.members.len() as u64 / loads().sum::<u64>().max(1)
    } else {
        difference
    }
}
