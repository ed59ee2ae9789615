//! Tests why a partition is at its members, and whether a member can stop.

use quorate_planner::{
    Affected, NOBODY, Obstacle, Problem, Resource, Rule, Standing, Stoppable, Strategy, Violation,
    Why, explain, stoppable,
};

use crate::support::{Random, group, nonsense, resource};

/// Returns a group with three replicas of one partition on members 1 to 3, and seven more members.
fn orders() -> Problem {
    let mut problem =
        group(10, vec![Resource { owners: vec![1, 2, 3], ..resource(7, Strategy::Sticky, 0, 3) }]);
    for member in &mut problem.members {
        member.zones = vec![member.number];
    }
    problem.resources[0].spread = 1;
    problem
}

#[test]
fn owners_are_explained() {
    let mut problem = orders();
    let why = |problem: &Problem| {
        let explanation = explain(problem, 7, 0).expect("the partition is there");
        explanation.owners.iter().map(|owner| owner.why).collect::<Vec<_>>()
    };
    assert_eq!(why(&problem), [Why::Balance; 3]);
    problem.members[0].tags = 4;
    problem.resources[0].near = 4;
    assert_eq!(why(&problem), [Why::Near, Why::Balance, Why::Balance]);
    problem.members[1].standing = Standing::Away;
    problem.members[2].standing = Standing::Drained;
    assert_eq!(why(&problem), [Why::Alone, Why::Away, Why::Drained]);
    problem.resources[0].pins = vec![(0, 1)];
    problem.resources[0].owners = vec![1, 77, NOBODY];
    assert_eq!(why(&problem), [Why::Pinned, Why::Lost, Why::Empty]);
}

#[test]
fn each_other_member_is_kept_out_by_a_rule_with_its_numbers() {
    let mut problem = orders();
    problem.members.iter_mut().for_each(|member| member.tags = 0b11);
    problem.resources[0].tags = 0b11;
    problem.resources[0].apart = vec![8];
    problem.resources[0].weights = vec![vec![1], vec![40]];
    problem.resources.push(Resource { owners: vec![5, 6], ..resource(8, Strategy::Sticky, 0, 1) });
    problem.resources.push(Resource { owners: vec![9, 9], ..resource(9, Strategy::Sticky, 0, 1) });
    problem.members[3].standing = Standing::Away;
    problem.members[5].tags = 0b10;
    problem.members[6].zones = vec![2];
    problem.members[7].capacity = vec![None, Some(30)];
    problem.members[8].max = Some(2);

    let explanation = explain(&problem, 7, 0).expect("the partition is there");
    let obstacles: Vec<(u16, Obstacle)> =
        explanation.others.iter().map(|other| (other.member, other.obstacle)).collect();
    let expected = [
        (4, Obstacle::Away),
        (5, Obstacle::Apart { resource: 8 }),
        (6, Obstacle::Tags { missing: 0b01 }),
        (7, Obstacle::Spread { member: 2 }),
        (8, Obstacle::Capacity { dimension: 1, wanted: 40, available: 30 }),
        (9, Obstacle::Max { replicas: 2, max: 2 }),
        // It has no replica of resource 8, but is reserved for it.
        (10, Obstacle::Apart { resource: 8 }),
    ];
    assert_eq!(obstacles, expected);

    let others = explain(&orders(), 7, 0).expect("the partition is there").others;
    assert!(others.iter().all(|other| other.obstacle == Obstacle::None));
    assert_eq!((explain(&problem, 7, 1), explain(&problem, 6, 0)), (None, None));
}

#[test]
fn a_member_is_safe_to_stop_if_others_have_its_partitions() {
    let mut problem = orders();
    assert_eq!(
        stoppable(&problem, 1),
        Stoppable {
            reduced: vec![Affected { resource: 7, partitions: 1 }],
            ..Stoppable::default()
        }
    );
    problem.members[1].standing = Standing::Away;
    problem.members[2].standing = Standing::Away;
    let last = stoppable(&problem, 1);
    assert_eq!(last.unavailable, [Affected { resource: 7, partitions: 1 }]);
    assert!(!last.is_safe());
    assert_eq!(stoppable(&problem, 77), Stoppable::default());
}

#[test]
fn stopping_names_the_rules_that_cannot_be_kept_any_more() {
    let mut problem = orders();
    problem.members.truncate(4);
    assert!(stoppable(&problem, 1).is_safe());
    problem.members.truncate(3);
    let violation =
        Violation { resource: 7, rule: Rule::Members, partitions: 1, wanted: 3, available: 2 };
    assert_eq!(stoppable(&problem, 1).violations, [violation]);
}

#[test]
fn nonsense_is_explained_without_a_panic() {
    for seed in 0..1_000 {
        let random = &mut Random(seed);
        let problem = nonsense(random);
        let resource = random.below(5) as u16;
        let partition = random.below(9) as u32;
        let member = random.below(8) as u16;
        let asked = std::panic::catch_unwind(|| {
            explain(&problem, resource, partition);
            stoppable(&problem, member);
        });
        assert!(asked.is_ok(), "seed {seed}: {problem:?}");
    }
}
