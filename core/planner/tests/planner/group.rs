//! Tests several resources in one group: each of them is balanced, and so are all of them together.

use crate::support::{Random, apply, group, member, resource};
use quorate_planner::{Problem, Strategy, plan};

fn totals(problem: &Problem) -> Vec<usize> {
    let owners = || problem.resources.iter().flat_map(|resource| &resource.owners);
    let held = |number: u16| owners().filter(|owner| **owner == number).count();
    problem.members.iter().map(|member| held(member.number)).collect()
}

fn spread(counts: &[usize]) -> usize {
    counts.iter().max().unwrap_or(&0) - counts.iter().min().unwrap_or(&0)
}

#[test]
fn resources_with_one_partition_go_to_different_members() {
    for strategy in crate::support::STRATEGIES {
        let mut problem = group(10, (1..=20).map(|id| resource(id, strategy, 1, 1)).collect());
        let first = plan(&problem);
        apply(&mut problem, &first);
        assert_eq!(totals(&problem), [2; 10], "{strategy:?}");
    }
}

/// The replicas that move are chosen one after the other. So in a few groups, one or two replicas
/// more than necessary move.
#[test]
fn a_new_member_gets_its_part_of_many_small_resources() {
    let mut too_many = 0;
    for seed in 0..1_000 {
        let random = &mut Random(seed);
        let members = random.below(12) as u16 + 2;
        let count = random.below(30) as u16 + 1;
        let resources = (1..=count)
            .map(|id| resource(id, Strategy::Sticky, random.below(8) as usize, 1))
            .collect();
        let mut problem = group(members, resources);
        let first = plan(&problem);

        apply(&mut problem, &first);
        assert!(spread(&totals(&problem)) <= 1, "seed {seed}");
        problem.members.push(member(members + 1));
        let joined = plan(&problem);
        let replicas: usize = problem.resources.iter().map(|resource| resource.owners.len()).sum();
        let most = replicas.div_ceil(usize::from(members) + 1);
        let moves = joined.after.moves as usize;
        assert!(moves <= most + 2, "seed {seed}: {moves} of {most}");

        too_many += usize::from(moves > most);
        apply(&mut problem, &joined);
        assert!(spread(&totals(&problem)) <= 1, "seed {seed}");
    }
    assert!(too_many < 20, "{too_many}");
}
