//! Tests properties of all plans with random problems.
//!
//! The message of a failure contains the seed, and `Random(seed)` creates the same problem again.

use crate::flow::placeable;
use crate::support::{Random, STRATEGIES, apply, broken, group, nonsense, random_group, resource};
use quorate_planner::{Change, Member, NOBODY, Problem, Resource, Standing, Strategy, plan};

#[test]
fn planning_again_changes_nothing() {
    for seed in 0..4_000 {
        let mut problem = random_group(&mut Random(seed));
        let given = problem.clone();
        let mut plans = 0;
        loop {
            let first = plan(&problem);
            apply(&mut problem, &first);
            if !first.more {
                break;
            }
            plans += 1;
            if plans > 100 || first.changes.is_empty() {
                assert!(
                    problem.moves_max > 0,
                    "seed {seed}: more to do without a limit: {given:?}"
                );
                break;
            }
        }

        let again = plan(&problem);
        assert!(again.changes.is_empty(), "seed {seed}: {:?} after {given:?}", again.changes);
    }
}

#[test]
fn rules_hold_or_are_named() {
    for seed in 0..4_000 {
        let mut problem = random_group(&mut Random(seed));
        let given = problem.clone();
        let plan = plan(&problem);
        apply(&mut problem, &plan);
        let named = |id: u16, rule| {
            plan.violations.iter().any(|known| known.resource == id && known.rule == rule)
        };
        for (at, resource) in
            problem.resources.iter().enumerate().filter(|(_, resource)| resource.replicas > 0)
        {
            for partition in 0..resource.partitions() {
                for (replica, owner) in resource.owners_of(partition).iter().enumerate() {
                    let reported =
                        plan.violations.iter().any(|known| known.resource == resource.id);
                    assert!(
                        *owner != NOBODY || reported,
                        "seed {seed}: an empty place is not reported: {given:?}"
                    );

                    let known = given.members.iter().find(|member| member.number == *owner);
                    let is_new = !given.resources[at].owners_of(partition).contains(owner);
                    let present = known.is_none_or(|member| member.standing == Standing::Present);
                    assert!(
                        present || !is_new,
                        "seed {seed}: {owner} gets partition {partition}: {given:?}"
                    );

                    for rule in broken(&problem, at, partition, replica) {
                        let soft = rule == quorate_planner::Rule::Spread && resource.spread_soft;
                        let may = soft
                            || named(resource.id, rule)
                            || !present
                            || given.frozen
                            || plan.more;
                        assert!(
                            may,
                            "seed {seed}: {rule:?} of {partition} for {owner}: {plan:?} {given:?}"
                        );
                    }
                }
            }
        }
    }
}

/// Returns the difference between the member with the most replicas or leaderships and the one with
/// the fewest.
fn difference(problem: &Problem, resource: &Resource, leaders: bool) -> usize {
    let step = if leaders { usize::from(resource.replicas) } else { 1 };
    let count = |member: &Member| {
        resource.owners.iter().step_by(step).filter(|owner| **owner == member.number).count()
    };
    let counts = || problem.members.iter().map(count);
    counts().max().unwrap_or(0) - counts().min().unwrap_or(0)
}

#[test]
fn members_differ_by_one_replica_and_one_leadership() {
    for seed in 0..1_500 {
        let random = &mut Random(seed);
        let members = random.below(12) as u16 + 1;
        let replicas = random.below(u64::from(members).min(4)) as u8 + 1;
        let strategies = &STRATEGIES[..3];
        let mut resources = vec![];
        for id in 1..=random.below(4) as u16 {
            resources.push(resource(
                id,
                random.pick(strategies),
                random.below(40) as usize,
                replicas,
            ));
        }

        let mut problem = group(members, resources);
        for _ in 0..3 {
            let plan = plan(&problem);
            apply(&mut problem, &plan);
            assert_eq!(plan.after.unassigned, 0, "seed {seed}");
            for resource in &problem.resources {
                for leaders in [false, true] {
                    assert!(
                        difference(&problem, resource, leaders) <= 1,
                        "seed {seed}, {leaders}: {problem:#?}"
                    );
                }
            }

            // Before the next plan, a member is lost or joins.
            if random.once_in(2) && problem.members.len() > usize::from(replicas) {
                let lost = random.below(problem.members.len() as u64) as usize;
                problem.members.remove(lost);
            } else {
                let next = problem.members.last().map_or(1, |member| member.number + 1);
                problem.members.push(crate::support::member(next));
            }
        }
    }
}

#[test]
fn a_new_member_gets_its_part_and_nothing_else_moves() {
    for seed in 0..1_500 {
        let random = &mut Random(seed);
        let members = random.below(12) as u16 + 1;
        let replicas = random.below(u64::from(members).min(4)) as u8 + 1;
        let mut problem = group(
            members,
            vec![resource(1, Strategy::Sticky, random.below(100) as usize, replicas)],
        );
        let first = plan(&problem);

        apply(&mut problem, &first);
        problem.members.push(crate::support::member(members + 1));
        let joined = plan(&problem);
        let most = problem.resources[0].owners.len().div_ceil(usize::from(members) + 1);
        assert!(
            joined.after.moves as usize <= most,
            "seed {seed}: {} of {most}",
            joined.after.moves
        );
    }
}

#[test]
fn when_a_member_is_lost_only_its_replicas_move() {
    let mut others = 0;
    for seed in 0..1_500 {
        let random = &mut Random(seed);
        let replicas = random.below(3) as u8 + 1;
        let members = u16::from(replicas) + 1 + random.below(12) as u16;
        let mut problem = group(
            members,
            vec![resource(1, Strategy::Sticky, random.below(100) as usize, replicas)],
        );
        let first = plan(&problem);

        apply(&mut problem, &first);
        let lost = problem.members.remove(random.below(u64::from(members)) as usize).number;
        let had = problem.resources[0].owners.iter().filter(|owner| **owner == lost).count();
        let after = plan(&problem);
        others += usize::from(after.after.moves as usize != had);
        assert!(
            replicas > 1 || after.after.moves as usize == had,
            "seed {seed}: {} of {had}",
            after.after.moves
        );
    }
    assert!(others < 50, "{others}");
}

#[test]
fn empty_places_go_to_the_members_with_the_fewest_replicas() {
    for seed in 0..1_500 {
        let random = &mut Random(seed);
        let members = random.below(9) + 1;
        let resources =
            [1, 2].map(|id| resource(id, Strategy::Sticky, random.below(60) as usize, 1));
        let mut problem = group(members as u16, resources.to_vec());

        // Without balancing, the replicas stay as uneven as they are. Only the second resource has
        // empty places.
        problem.frozen = true;
        for (at, resource) in problem.resources.iter_mut().enumerate() {
            for owner in &mut resource.owners {
                let most = random.below(members) + 1;
                *owner = random.below(most) as u16 + u16::from(at == 0);
            }
        }

        let plan = plan(&problem);
        apply(&mut problem, &plan);
        let held = |number: u16| {
            problem.resources[1].owners.iter().filter(|owner| **owner == number).count()
        };
        let total = |number: u16| {
            held(number) + problem.resources[0].owners.iter().filter(|o| **o == number).count()
        };
        assert_eq!(plan.after.unassigned, 0, "seed {seed}");

        for change in &plan.changes {
            let to = change.owners[0];
            for other in 1..=members as u16 {
                let fewer = (held(other) + 1, total(other) + 1) < (held(to), total(to));
                assert!(!fewer, "seed {seed}: {to} has more than {other}: {plan:?} {problem:?}");
            }
        }
    }
}

#[test]
fn nonsense_is_planned_without_a_panic() {
    for seed in 0..4_000 {
        let problem = nonsense(&mut Random(seed));
        let planned = std::panic::catch_unwind(|| plan(&problem));
        assert!(planned.is_ok(), "seed {seed}: {problem:?}");
    }
}

#[test]
fn every_replica_that_can_have_a_member_gets_one() {
    for seed in 0..1_500 {
        let random = &mut Random(seed);
        let mut problem = random_group(random);
        problem.frozen = false;
        problem.moves_max = 0;
        for member in &mut problem.members {
            member.capacity.clear();
            member.standing = Standing::Present;
        }

        for resource in &mut problem.resources {
            resource.owners.fill(NOBODY);
            resource.apart.clear();
            resource.pins.clear();
            resource.spread = resource.spread.min(1);
        }

        for step in 0..4 {
            let plan = plan(&problem);
            let places: usize =
                problem.resources.iter().map(|resource| resource.owners.len()).sum();
            let placed = places as u32 - plan.after.unassigned;
            assert_eq!(
                placed,
                placeable(&problem),
                "seed {seed}, step {step}: {plan:?} {problem:?}"
            );

            apply(&mut problem, &plan);
            // A member is lost, and another one gets a higher maximum.
            if !problem.members.is_empty() && random.once_in(2) {
                problem.members.remove(random.below(problem.members.len() as u64) as usize);
            }
            if let Some(member) = problem.members.first_mut() {
                member.max = member.max.map(|max| max + 3);
            }
        }
    }
}

#[test]
fn by_weight_the_most_loaded_member_has_a_tenth_more_than_the_mean_at_most() {
    for seed in 0..300 {
        let random = &mut Random(seed);
        let members = random.below(12) as u16 + 3;
        let replicas = random.below(3) as u8 + 1;
        let partitions = usize::from(members) * 10;
        let mut weighted = resource(1, Strategy::Weighted, partitions, replicas);

        // The heaviest partitions weigh a hundred times as much as the lightest.
        weighted.weights = vec![(0..partitions).map(|_| 1 + random.below(100) as u32).collect()];
        let mut problem = group(members, vec![weighted]);
        for step in 0..6 {
            let plan = plan(&problem);
            assert!(plan.after.imbalance <= 110, "seed {seed}, step {step}: {:?}", plan.after);
            apply(&mut problem, &plan);
            if step % 2 == 0 && problem.members.len() > usize::from(replicas) {
                problem.members.remove(random.below(problem.members.len() as u64) as usize);
            } else {
                problem.members.push(crate::support::member(members + step + 1));
            }
        }
    }
}

#[test]
fn no_more_replicas_move_than_may() {
    for seed in 0..4_000 {
        let random = &mut Random(seed);
        let mut problem = random_group(random);
        problem.moves_max = random.below(6) as u32 + 1;
        problem.moving = random.below(4) as u32;

        // If members were full, recovery would move the replicas of others, which is allowed.
        problem
            .members
            .iter_mut()
            .for_each(|member| (member.max, member.capacity) = (None, vec![]));
        problem.resources.iter_mut().for_each(|resource| resource.member_max = None);
        let plan = plan(&problem);
        let is_there = |owner: &&u16| problem.members.iter().any(|member| member.number == **owner);
        let left = |change: &Change| {
            let resource = problem.resources.iter().find(|resource| resource.id == change.resource);
            let before = resource
                .expect("a plan names resources of the problem")
                .owners_of(change.partition as usize);
            let mut before: Vec<&u16> = before.iter().filter(is_there).collect();
            before.sort_unstable();
            before.dedup();
            before.iter().filter(|owner| !change.owners.contains(owner)).count()
        };

        let left: usize = plan.changes.iter().map(left).sum();
        let may = problem.moves_max.saturating_sub(problem.moving) as usize;
        assert!(left <= may, "seed {seed}: {left} of {may}: {plan:?} {problem:?}");
    }
}

#[test]
fn no_single_move_makes_members_more_even() {
    for seed in 0..1_500 {
        let random = &mut Random(seed);
        let mut problem = random_group(random);
        problem.resources.truncate(1);
        problem
            .members
            .iter_mut()
            .for_each(|member| (member.share, member.standing) = (1, Standing::Present));
        (problem.frozen, problem.moves_max) = (false, 0);
        for resource in &mut problem.resources {
            (resource.strategy, resource.tolerance, resource.pins) = (Strategy::Sticky, 0, vec![]);
        }

        let plan = plan(&problem);
        apply(&mut problem, &plan);
        let Some(resource) = problem.resources.first().filter(|resource| resource.replicas > 0)
        else {
            continue;
        };
        let held = |number: u16| resource.owners.iter().filter(|owner| **owner == number).count();
        for (place, from) in resource.owners.iter().enumerate().filter(|(_, from)| **from != NOBODY)
        {
            let partition = place / usize::from(resource.replicas);
            let fewer =
                problem.members.iter().filter(|member| held(member.number) + 2 <= held(*from));
            for to in fewer.filter(|member| !resource.owners_of(partition).contains(&member.number))
            {
                let mut moved = problem.clone();
                moved.resources[0].owners[place] = to.number;
                let rules = broken(&moved, 0, partition, place % usize::from(resource.replicas));
                assert!(
                    !rules.is_empty(),
                    "seed {seed}: {partition} from {from} to {}: {problem:?}",
                    to.number
                );
            }
        }
    }
}
