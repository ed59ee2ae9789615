//! Tests series of events: restarts, a lost zone, new members and resources.

use quorate_planner::{Event, Member, Problem, Strategy, rolling_restart, simulate};

use crate::support::{Random, group, member, nonsense, resource};

/// Returns nine members in three zones, with 90 partitions that have two replicas each.
fn orders() -> Problem {
    let mut problem = group(9, vec![resource(1, Strategy::Sticky, 90, 2)]);
    problem.members.iter_mut().for_each(|member| member.zones = vec![member.number % 3]);
    problem.resources[0].spread = 1;
    problem
}

#[test]
fn a_rolling_restart_moves_nothing() {
    let simulation = simulate(&orders(), &rolling_restart(&orders()));
    assert_eq!((simulation.start.moves, simulation.outcomes.len()), (180, 9));
    for outcome in &simulation.outcomes {
        assert_eq!((outcome.moves, outcome.leader_moves, outcome.unavailable), (0, 0, 0));
        assert_eq!((outcome.after.unassigned, outcome.after.imbalance), (0, 100));
    }
}

#[test]
fn a_restart_that_takes_too_long_moves_the_replicas_there_and_back() {
    let simulation = simulate(&orders(), &[Event::SlowRestart(4)]);
    assert_eq!(simulation.outcomes[0].moves, 40);
    assert_eq!(simulation.outcomes[0].after.imbalance, 100);
}

#[test]
fn a_lost_zone_leaves_no_partition_without_a_member() {
    let more = (10..13).map(|number| Member { zones: vec![7], ..member(number) }).collect();
    let events = [
        Event::ZoneLoss(vec![1]),
        Event::Members(more),
        Event::Resource(resource(2, Strategy::Sticky, 9, 1)),
    ];
    let simulation = simulate(&orders(), &events);
    let [lost, joined, added] = &simulation.outcomes[..] else {
        panic!("three events have three outcomes")
    };
    assert_eq!((lost.unavailable, lost.moves, lost.after.unassigned), (0, 60, 0));
    assert_eq!((joined.moves, joined.after.imbalance), (60, 100));
    assert_eq!((added.moves, added.after.unassigned), (9, 0));
    assert_eq!((simulation.end.members.len(), simulation.end.resources.len()), (9, 2));
}

#[test]
fn without_replicas_a_lost_member_makes_partitions_unavailable_until_they_are_assigned() {
    let mut problem = orders();
    problem.resources = vec![resource(1, Strategy::Sticky, 90, 1)];
    let simulation = simulate(&problem, &[Event::Restart(1), Event::Loss(1)]);
    let seen: Vec<_> =
        simulation.outcomes.iter().map(|outcome| (outcome.unavailable, outcome.moves)).collect();
    assert_eq!(seen, [(10, 0), (10, 10)]);
}

#[test]
fn a_limit_on_moves_takes_several_plans() {
    let mut problem = orders();
    problem.moves_max = 5;
    let simulation = simulate(&problem, &[Event::Drain(1)]);
    let drained = &simulation.outcomes[0];
    assert_eq!((drained.moves, drained.plans), (20, 4));
}

#[test]
fn events_without_sense_have_no_effect() {
    let orders = orders();
    let events = [
        Event::Loss(77),
        Event::Drain(0),
        Event::Members(vec![member(1)]),
        Event::ZoneLoss(vec![1, 2, 3]),
    ];
    let simulation = simulate(&orders, &events);
    assert!(simulation.outcomes.iter().all(|outcome| outcome.moves == 0));
    for seed in 0..300 {
        let problem = nonsense(&mut Random(seed));
        let simulated = std::panic::catch_unwind(|| {
            simulate(&problem, &[Event::Restart(1), Event::SlowRestart(2)])
        });
        assert!(simulated.is_ok(), "seed {seed}: {problem:?}");
    }
}
