//! Tests what an operator does and sees: restarts, drains, limits on moves, rules that can't be
//! kept.

use crate::support::{STRATEGIES, apply, group, member, resource};
use quorate_planner::{
    Member, NOBODY, Plan, Problem, Reason, Rule, Standing, Strategy, Violation, plan,
};

/// Plans and applies the plans, until nothing is left to do.
fn settle(problem: &mut Problem) -> Plan {
    loop {
        let next = plan(problem);
        apply(problem, &next);
        if !next.more {
            return next;
        }
    }
}

/// Returns a settled group whose members are in this many zones.
fn settled(
    members: u16,
    zones: u16,
    strategy: Strategy,
    partitions: usize,
    replicas: u8,
) -> Problem {
    let mut problem = group(members, vec![resource(1, strategy, partitions, replicas)]);
    for member in &mut problem.members {
        member.zones = vec![member.number % zones];
    }
    problem.resources[0].spread = u8::from(zones > 1);
    settle(&mut problem);
    problem
}

fn held(problem: &Problem, number: u16) -> usize {
    let owners = problem.resources.iter().flat_map(|resource| &resource.owners);
    owners.filter(|owner| **owner == number).count()
}

#[test]
fn a_restart_within_the_grace_moves_nothing() {
    for strategy in STRATEGIES {
        let mut problem = settled(6, 3, strategy, 30, 3);
        for at in 0..6 {
            problem.members[at].standing = Standing::Away;
            assert_eq!(plan(&problem).changes, [], "{strategy:?}");
            problem.members[at].standing = Standing::Present;
            assert_eq!(plan(&problem).changes, [], "{strategy:?}");
        }
    }
}

#[test]
fn a_drained_member_gives_away_everything_and_nothing_else_moves() {
    for strategy in [Strategy::Sticky, Strategy::Weighted] {
        let mut problem = settled(6, 1, strategy, 60, 1);
        problem.members[2].standing = Standing::Drained;
        let drain = plan(&problem);
        assert_eq!(drain.after.moves, 10, "{strategy:?}");
        assert!(
            drain.changes.iter().all(|change| change.reason == Reason::Drained),
            "{:?}",
            drain.changes
        );
        apply(&mut problem, &drain);
        assert_eq!(held(&problem, 3), 0, "{strategy:?}");
    }
}

#[test]
fn a_replica_stays_on_a_drained_member_if_no_other_can_have_it() {
    let mut problem = settled(3, 3, Strategy::Sticky, 4, 3);
    problem.members[0].standing = Standing::Drained;
    let drain = plan(&problem);
    assert!(
        drain.changes.iter().all(|change| change.reason == Reason::Leaders),
        "{:?}",
        drain.changes
    );
    let violation =
        Violation { resource: 1, rule: Rule::Members, partitions: 4, wanted: 3, available: 2 };
    assert_eq!(drain.violations, [violation]);
}

#[test]
fn a_lost_leader_is_replaced_by_a_member_that_has_the_partition() {
    let mut problem = settled(6, 1, Strategy::Sticky, 30, 3);
    let before = problem.resources[0].clone();
    let lost = problem.members.remove(3).number;
    settle(&mut problem);
    for partition in (0..30).filter(|partition| before.owners_of(*partition)[0] == lost) {
        let leader = problem.resources[0].owners_of(partition)[0];
        assert!(before.owners_of(partition).contains(&leader), "{partition}: {leader}");
    }
}

#[test]
fn recovery_is_not_limited_and_drains_come_before_balance() {
    let mut problem = settled(5, 1, Strategy::Sticky, 50, 1);
    problem.moves_max = 4;
    problem.members.remove(0);
    problem.members[0].standing = Standing::Drained;
    problem.members.push(member(6));
    let first = plan(&problem);
    let because = |reason| first.changes.iter().filter(|change| change.reason == reason).count();
    assert_eq!(
        (because(Reason::Unassigned), because(Reason::Drained), because(Reason::Balance)),
        (10, 4, 0)
    );
    assert!(first.more);

    problem.moving = 4;
    apply(&mut problem, &first);
    let wait = plan(&problem);
    assert!(wait.more && wait.changes.is_empty(), "{wait:?}");

    problem.moving = 0;
    settle(&mut problem);
    assert_eq!(held(&problem, 2), 0);
}

#[test]
fn nothing_is_balanced_while_a_group_is_frozen() {
    for strategy in STRATEGIES {
        let mut problem = settled(5, 1, strategy, 50, 2);
        problem.frozen = true;
        problem.members.push(member(6));
        assert_eq!(plan(&problem).changes, [], "{strategy:?}");
        problem.members.remove(0);
        let recovery = plan(&problem);
        assert_eq!((recovery.after.moves, recovery.after.unassigned), (20, 0), "{strategy:?}");
    }
}

#[test]
fn a_pinned_partition_is_led_by_its_member_whatever_else_happens() {
    for strategy in STRATEGIES {
        let mut problem = settled(5, 5, strategy, 20, 2);
        problem.resources[0].tags = 1;
        problem.members.iter_mut().for_each(|member| member.tags = u64::from(member.number != 3));
        problem.resources[0].pins = vec![(7, 3), (8, 3), (9, 77)];
        let pinned = settle(&mut problem);
        assert_eq!(
            (problem.resources[0].owners_of(7)[0], problem.resources[0].owners_of(8)[0]),
            (3, 3),
            "{strategy:?}"
        );
        assert_eq!(held(&problem, 3), 2);
        let unknown =
            Violation { resource: 1, rule: Rule::Pin, partitions: 1, wanted: 1, available: 0 };
        assert_eq!(pinned.violations, [unknown], "{strategy:?}");
    }
}

#[test]
fn replicas_share_a_zone_only_if_the_spread_is_soft() {
    let mut problem = settled(6, 2, Strategy::Sticky, 10, 3);
    let hard = plan(&problem);
    assert_eq!(hard.after.unassigned, 10);
    let violation =
        Violation { resource: 1, rule: Rule::Spread, partitions: 10, wanted: 3, available: 2 };
    assert_eq!(hard.violations, [violation]);
    problem.resources[0].spread_soft = true;
    let soft = settle(&mut problem);
    assert_eq!((soft.after.unassigned, soft.violations.len()), (0, 0));
    // With a third zone, replicas that share a zone move there.
    problem.members.extend((7..10).map(|number| Member { zones: vec![5], ..member(number) }));
    settle(&mut problem);
    assert_eq!(held(&problem, 7) + held(&problem, 8) + held(&problem, 9), 10);
}

#[test]
fn a_tolerance_keeps_partitions_where_they_are() {
    let mut problem = settled(10, 1, Strategy::Sticky, 200, 1);
    problem.resources[0].tolerance = 20;
    // Each member has 20 partitions, so two more and two fewer are a difference of ten hundredths.
    let from: Vec<usize> =
        (0..200).filter(|at| problem.resources[0].owners[*at] == 1).take(2).collect();
    from.iter().for_each(|at| problem.resources[0].owners[*at] = 2);
    assert_eq!(plan(&problem).changes, []);
    problem.resources[0].tolerance = 5;
    assert_eq!(plan(&problem).after.moves, 2);
}

#[test]
fn members_get_partitions_in_proportion_to_their_shares() {
    for strategy in STRATEGIES {
        let mut problem = group(3, vec![resource(1, strategy, 60, 1)]);
        problem.members[1].share = 4;
        problem.members[2].share = 0;
        settle(&mut problem);
        assert_eq!([1, 2, 3].map(|number| held(&problem, number)), [12, 48, 0], "{strategy:?}");
    }
}

#[test]
fn a_range_is_contiguous_and_round_robin_takes_turns() {
    let problem = settled(3, 1, Strategy::Range, 7, 1);
    assert_eq!(problem.resources[0].owners, [1, 1, 1, 2, 2, 3, 3]);
    let problem = settled(3, 1, Strategy::RoundRobin, 7, 1);
    assert_eq!(problem.resources[0].owners, [1, 2, 3, 1, 2, 3, 1]);
}

#[test]
fn capacity_is_kept_and_the_numbers_are_reported() {
    let mut problem = group(2, vec![resource(1, Strategy::Weighted, 4, 1)]);
    problem.resources[0].weights = vec![vec![5, 5, 5, 5]];
    problem.members.iter_mut().for_each(|member| member.capacity = vec![Some(8)]);
    let full = settle(&mut problem);
    assert_eq!(problem.resources[0].owners.iter().filter(|owner| **owner == NOBODY).count(), 2);
    assert_eq!(
        full.violations,
        [Violation { resource: 1, rule: Rule::Capacity, partitions: 2, wanted: 5, available: 3 }]
    );
}

#[test]
fn resources_that_are_apart_share_the_members() {
    for sizes in [[10, 10], [30, 10], [1, 40]] {
        let resources =
            [1, 2].map(|id| resource(id, Strategy::Sticky, sizes[usize::from(id) - 1], 1));
        let mut problem = group(8, resources.to_vec());
        problem.resources[0].apart = vec![2];
        let first = settle(&mut problem);
        assert_eq!((first.after.unassigned, first.violations.len()), (0, 0), "{sizes:?} {first:?}");
        let on = |at: usize, number: u16| problem.resources[at].owners.contains(&number);
        assert!((1..9).all(|number| !(on(0, number) && on(1, number))), "{problem:?}");
        let most = (1..9).map(|number| held(&problem, number)).max();
        assert!(most <= Some(sizes.iter().sum::<usize>().div_ceil(8) + 5), "{most:?} {problem:?}");
    }
}
