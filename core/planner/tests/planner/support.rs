//! Random problems, the application of a plan, and an independent check of the rules.

use quorate_planner::{Member, NOBODY, Plan, Problem, Resource, Rule, Standing, Strategy};

/// splitmix64: small, seeded, and the same everywhere.
pub(crate) struct Random(pub(crate) u64);

impl Random {
    pub(crate) fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9E37_79B9_7F4A_7C15);
        let mixed = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
        mixed ^ (mixed >> 31)
    }

    /// Returns a number below `end`, or 0.
    pub(crate) fn below(&mut self, end: u64) -> u64 {
        self.next() % end.max(1)
    }

    /// Returns true in one of `n` cases.
    pub(crate) fn once_in(&mut self, n: u64) -> bool {
        self.below(n) == 0
    }

    pub(crate) fn pick<T: Copy>(&mut self, of: &[T]) -> T {
        of[self.below(of.len() as u64) as usize]
    }
}

pub(crate) const STRATEGIES: [Strategy; 4] =
    [Strategy::Range, Strategy::RoundRobin, Strategy::Sticky, Strategy::Weighted];

/// Returns a member without any limit.
pub(crate) fn member(number: u16) -> Member {
    Member {
        number,
        standing: Standing::Present,
        share: 1,
        max: None,
        capacity: vec![],
        zones: vec![],
        tags: 0,
    }
}

/// Returns a group with the members 1 to `members`.
pub(crate) fn group(members: u16, resources: Vec<Resource>) -> Problem {
    Problem { members: (1..=members).map(member).collect(), resources, ..Problem::default() }
}

/// Returns a resource without owners.
pub(crate) fn resource(id: u16, strategy: Strategy, partitions: usize, replicas: u8) -> Resource {
    Resource {
        id,
        strategy,
        replicas,
        owners: vec![NOBODY; partitions * usize::from(replicas)],
        ..Resource::default()
    }
}

/// Applies a plan.
pub(crate) fn apply(problem: &mut Problem, plan: &Plan) {
    for change in &plan.changes {
        let found = problem.resources.iter_mut().find(|resource| resource.id == change.resource);
        let resource = found.expect("a plan names resources of the problem");
        let first = change.partition as usize * usize::from(resource.replicas);
        resource.owners[first..first + usize::from(resource.replicas)]
            .copy_from_slice(&change.owners);
    }
}

/// Returns small groups with all rules. Each rule is so rare that most problems have a solution.
pub(crate) fn random_group(random: &mut Random) -> Problem {
    let count = random.below(9) as u16;
    let shares = random.once_in(4);
    let zones = random.below(5) + 1;
    let away = random.once_in(3);
    let drained = random.once_in(3);
    let limits = random.once_in(3);
    let tags = random.once_in(3);
    let members = (1..=count).map(|number| Member {
        standing: match random.below(5) {
            0 if away => Standing::Away,
            1 if drained => Standing::Drained,
            _ => Standing::Present,
        },
        share: if shares { random.below(4) as u32 } else { 1 },
        max: (limits && random.once_in(2)).then(|| random.below(12) as u32),
        capacity: if limits && random.once_in(2) {
            vec![Some(random.below(30)), None]
        } else {
            vec![]
        },
        zones: vec![(u64::from(number) % zones) as u16, random.below(2) as u16],
        tags: if tags { random.below(4) } else { 3 },
        ..member(number)
    });
    let members: Vec<Member> = members.collect();
    let resources = (1..=random.below(4) as u16).map(|id| {
        let replicas = random.below(4) as u8;
        let partitions = random.below(13) as usize;
        let owned = random.below(3);
        let owners = (0..partitions * usize::from(replicas)).map(|_| match owned {
            0 => NOBODY,
            _ => random.below(u64::from(count) + 2) as u16,
        });
        Resource {
            owners: owners.collect(),
            weights: if random.once_in(3) {
                vec![(0..partitions).map(|_| random.below(9) as u32).collect()]
            } else {
                vec![]
            },
            pins: if random.once_in(5) {
                vec![(random.below(13) as u32, random.below(9) as u16)]
            } else {
                vec![]
            },
            spread: random.below(3) as u8,
            spread_soft: random.once_in(2),
            tags: if random.once_in(3) { 1 } else { 0 },
            near: if random.once_in(3) { 2 } else { 0 },
            member_max: random.once_in(5).then(|| random.below(9) as u32),
            apart: if random.once_in(5) { vec![random.below(4) as u16] } else { vec![] },
            tolerance: if random.once_in(4) { random.below(50) as u32 } else { 0 },
            ..resource(id, random.pick(&STRATEGIES), 0, replicas)
        }
    });
    let resources = resources.collect();

    Problem {
        steps_in: false,
        members,
        resources,
        moves_max: if random.once_in(4) { random.below(6) as u32 } else { 0 },
        moving: if random.once_in(8) { random.below(4) as u32 } else { 0 },
        frozen: random.once_in(8),
    }
}

/// Returns the rules that a replica breaks where it is, according to their definition.
pub(crate) fn broken(problem: &Problem, at: usize, partition: usize, replica: usize) -> Vec<Rule> {
    let resource = &problem.resources[at];
    let owners = resource.owners_of(partition);
    let find = |number: u16| problem.members.iter().find(|member| member.number == number);
    let Some(member) = find(owners[replica]) else { return vec![] };
    let held = |resource: &Resource| {
        resource.owners.iter().filter(|owner| **owner == member.number).count() as u64
    };
    let mut rules = vec![];
    let total: u64 = problem.resources.iter().map(held).sum();

    if member.max.is_some_and(|max| total > u64::from(max))
        || resource.member_max.is_some_and(|max| held(resource) > u64::from(max))
    {
        rules.push(Rule::Max);
    }

    for (dimension, capacity) in member.capacity.iter().enumerate() {
        let load = |resource: &Resource| -> u64 {
            let mine = (0..resource.partitions())
                .filter(|p| resource.owners_of(*p).contains(&member.number));
            mine.map(|partition| u64::from(resource.weight(dimension, partition))).sum()
        };
        let load: u64 = problem.resources.iter().map(load).sum();
        if capacity.is_some_and(|capacity| load > capacity)
            && resource.weight(dimension, partition) > 0
        {
            rules.push(Rule::Capacity);
        }
    }

    if resource.pins.contains(&(partition as u32, member.number)) {
        return rules;
    }
    if member.tags & resource.tags != resource.tags {
        rules.push(Rule::Tags);
    }
    let zone = |number: u16| {
        let zones = &find(number).expect("an owner is a member").zones;
        zones[..zones.len().min(usize::from(resource.spread))].to_vec()
    };

    let others =
        owners.iter().enumerate().filter(|(place, owner)| *place != replica && **owner != NOBODY);
    if resource.spread > 0
        && others.into_iter().any(|(_, owner)| zone(*owner) == zone(member.number))
    {
        rules.push(Rule::Spread);
    }

    let apart =
        |other: &Resource| other.apart.contains(&resource.id) || resource.apart.contains(&other.id);
    if problem
        .resources
        .iter()
        .any(|other| other.id != resource.id && apart(other) && held(other) > 0)
    {
        rules.push(Rule::Apart);
    }

    rules
}

/// Returns an invalid problem, whose numbers, lengths and sizes don't fit together.
pub(crate) fn nonsense(random: &mut Random) -> Problem {
    let members = (0..random.below(7)).map(|_| Member {
        number: random.below(6) as u16,
        standing: random.pick(&[Standing::Present, Standing::Away, Standing::Drained]),
        share: random.pick(&[0, 1, 7, u32::MAX]),
        max: random.pick(&[None, Some(0), Some(3), Some(u32::MAX)]),
        capacity: (0..random.below(4))
            .map(|_| random.pick(&[None, Some(0), Some(9), Some(u64::MAX)]))
            .collect(),
        zones: (0..random.below(4)).map(|_| random.pick(&[0, 1, u16::MAX])).collect(),
        tags: random.next(),
    });
    let members = members.collect();
    let resources = (0..random.below(5)).map(|_| Resource {
        external: false,
        together: None,
        id: random.below(4) as u16,
        strategy: random.pick(&STRATEGIES),
        replicas: random.pick(&[0, 1, 2, 3, 9, 255]),
        owners: (0..random.below(40))
            .map(|_| random.pick(&[0, 1, 2, 3, 4, 5, 6, 77, u16::MAX]))
            .collect(),
        weights: (0..random.below(4))
            .map(|_| (0..random.below(30)).map(|_| random.pick(&[0, 1, 5, u32::MAX])).collect())
            .collect(),
        pins: (0..random.below(4))
            .map(|_| (random.pick(&[0, 1, 2, 3, 50, u32::MAX]), random.below(8) as u16))
            .collect(),
        spread: random.pick(&[0, 1, 2, 255]),
        spread_soft: random.once_in(2),
        tags: random.pick(&[0, 1, u64::MAX]),
        near: random.pick(&[0, 1, u64::MAX]),
        member_max: random.pick(&[None, Some(0), Some(2), Some(u32::MAX)]),
        apart: (0..random.below(3)).map(|_| random.below(5) as u16).collect(),
        tolerance: random.pick(&[0, 10, u32::MAX]),
    });
    let resources = resources.collect();

    Problem {
        steps_in: false,
        members,
        resources,
        moves_max: random.pick(&[0, 0, 1, 5, u32::MAX]),
        moving: random.pick(&[0, 0, 2, u32::MAX]),
        frozen: random.once_in(5),
    }
}
