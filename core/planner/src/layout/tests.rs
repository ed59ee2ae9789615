//! Tests the hand-over with events in any order, and the encoding of records.

use super::*;
use crate::NOBODY;

/// splitmix64 (Steele et al. 2014).
pub(super) struct Random(pub(super) u64);

impl Random {
    pub(super) fn below(&mut self, bound: u64) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut z = self.0;
        z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        (z ^ (z >> 31)) % bound
    }
}

/// In any order of events: an available leader is replaced only after it was asked to release and
/// did so, each leader has its own epoch, and in the end, available targets have the partition.
#[test]
fn no_order_of_events_gives_an_epoch_two_leaders_or_leaves_a_partition_without_one() {
    const MEMBERS: u16 = 5;
    for seed in 0..4000 {
        let mut random = Random(seed);
        let replicas = 1 + random.below(3) as u8;
        let mut entry = Entry::new(replicas);
        let mut presences = [Presence::Present; MEMBERS as usize + 1];
        let mut zxid = 1;
        for _ in 0..60 {
            zxid += 1;
            let before = entry;
            let member = 1 + random.below(u64::from(MEMBERS)) as u16;
            let mut asked_to_release = false;
            match random.below(6) {
                0 => {
                    presences[usize::from(member)] =
                        [Presence::Present, Presence::Away, Presence::Gone]
                            [random.below(3) as usize];
                }
                1 => {
                    let mut members: Vec<u16> = (1..=MEMBERS).collect();
                    let targets: Vec<u16> = (0..replicas)
                        .map(|_| members.remove(random.below(members.len() as u64) as usize))
                        .collect();
                    entry.retarget(&targets);
                }
                2 | 3 => {
                    entry.joined(member);
                }
                _ => {
                    let presence = |number: u16| presences[usize::from(number)];
                    asked_to_release = entry.released(&presence, zxid);
                }
            }

            let presence = |number: u16| presences[usize::from(number)];
            entry.advance(&presence, zxid);
            check(&before, &entry, &presence, asked_to_release, zxid, seed);
            let again = entry;
            entry.advance(&presence, zxid + 1);
            assert_eq!(again, entry, "seed {seed}: advancing again changes nothing");
        }

        // All members are present, confirm and release. The partition must settle as planned.
        presences = [Presence::Present; MEMBERS as usize + 1];
        let presence = |number: u16| presences[usize::from(number)];
        let targets: Vec<u16> = (1..=u16::from(replicas)).collect();
        entry.retarget(&targets);
        for _ in 0..20 {
            zxid += 1;
            entry.advance(&presence, zxid);
            let joining: Vec<u16> = entry.joining().collect();
            joining
                .into_iter()
                .for_each(|member| assert!(entry.joined(member), "seed {seed}: it was waited for"));
            entry.advance(&presence, zxid);
            entry.released(&presence, zxid);
        }
        assert!(entry.is_settled(), "seed {seed}: {entry:?}");
        assert_eq!(entry.leader(), Some(1), "seed {seed}");
    }
}

fn check(
    before: &Entry,
    after: &Entry,
    presence: &impl Fn(u16) -> Presence,
    released: bool,
    zxid: u64,
    seed: u64,
) {
    assert!(after.epoch >= before.epoch, "seed {seed}: epochs never go back");
    if after.leader().is_some() && after.leader() != before.leader() {
        assert_eq!(
            after.epoch, zxid,
            "seed {seed}: another leader, another epoch: {before:?} {after:?}"
        );
    }
    if let Some(leader) = before.leader() {
        if presence(leader) == Presence::Present && !released {
            assert_eq!(
                after.leader(),
                Some(leader),
                "seed {seed}: it was not asked, or has not released"
            );
        }
    }
    if let Some(leader) = after.leader() {
        assert_eq!(presence(leader), Presence::Present, "seed {seed}: the leader is present");
    }

    let mut members: Vec<u16> =
        after.holders().iter().copied().filter(|member| *member != NOBODY).collect();
    members.sort_unstable();
    members.dedup();
    let places = after.holders().iter().filter(|member| **member != NOBODY).count();
    assert_eq!(members.len(), places, "seed {seed}: nobody has it twice: {before:?} {after:?}");

    let here = |members: &[u16]| {
        members.iter().any(|member| *member != NOBODY && presence(*member) == Presence::Present)
    };
    if here(after.holders()) {
        assert!(after.leader().is_some(), "seed {seed}: who has it leads: {before:?} {after:?}");
    }
}

#[test]
fn a_follower_is_added_before_one_is_removed_and_the_leader_goes_last() {
    let presence = |_: u16| Presence::Present;
    let mut entry = Entry::new(2);
    entry.retarget(&[1, 2]);
    entry.advance(&presence, 10);
    assert_eq!(
        (entry.leader(), entry.epoch, entry.is_settled()),
        (Some(1), 10, true),
        "nothing is there to be copied"
    );

    entry.retarget(&[3, 4]);
    entry.advance(&presence, 11);
    assert_eq!(entry.joining().collect::<Vec<_>>(), [3, 4]);
    assert!(entry.joined(3) && entry.is_held_by(2) && !entry.is_revoked());

    entry.advance(&presence, 12);
    assert!(entry.is_revoked() && entry.leader() == Some(1), "it leads until it has released");
    assert!(entry.released(&presence, 13));
    assert_eq!((entry.leader(), entry.epoch), (Some(3), 13));
    assert!(entry.joined(4));

    entry.advance(&presence, 14);
    assert_eq!((entry.is_settled(), entry.epoch), (true, 13));
    assert!(!entry.is_held_by(1) && !entry.is_held_by(2));
}

#[test]
fn an_unavailable_member_is_waited_for_and_a_removed_one_is_not() {
    let mut entry = Entry::new(1);
    entry.retarget(&[1]);
    entry.advance(&|_| Presence::Present, 10);
    entry.advance(&|_| Presence::Away, 11);
    assert_eq!((entry.leader(), entry.epoch), (None, 10));
    entry.advance(&|_| Presence::Present, 12);
    assert_eq!(
        (entry.leader(), entry.epoch),
        (Some(1), 12),
        "back, with an epoch that fences what it did before"
    );
    let one_is_gone = |member: u16| if member == 1 { Presence::Gone } else { Presence::Present };
    entry.advance(&one_is_gone, 13);
    assert_eq!((entry.leader(), entry.targets()), (None, &[NOBODY][..]));
    entry.retarget(&[2]);
    entry.advance(&one_is_gone, 14);
    assert_eq!((entry.leader(), entry.epoch), (Some(2), 14));
}

#[test]
fn a_member_is_found_at_any_position_of_a_page() {
    let mut random = Random(7);
    for replicas in 1..=REPLICAS_MAX {
        let mut page = Vec::new();
        let mut named = Vec::new();
        for at in 0..PAGE_PARTITIONS as usize {
            let mut entry = Entry::new(replicas);
            let targets: Vec<u16> =
                (1..=u16::from(replicas)).map(|one| 10 * one + random.below(9) as u16).collect();
            entry.retarget(&targets);
            entry.advance(&|_| Presence::Present, 1 + random.below(90));
            entry.append(&mut page);
            if entry.is_wanted_by(10 * u16::from(replicas)) {
                named.push(at);
            }
        }

        let mut found = Vec::new();
        let mut next = 0;
        while let Some(at) = next_with(10 * u16::from(replicas), &page, replicas, next) {
            if Entry::read(&page[at * entry_bytes(replicas)..], replicas)
                .is_held_by(10 * u16::from(replicas))
            {
                found.push(at);
            }
            next = at + 1;
        }
        assert_eq!(found, named, "{replicas} replicas");
        assert!(named.len() > 10);
    }
}

#[test]
fn records_come_back_as_they_were_and_damaged_ones_are_refused() {
    let mut entry = Entry::new(3);
    entry.retarget(&[1, 2, 3]);
    entry.advance(&|_| Presence::Present, 7);
    let delta = Delta { resource: 4, replicas: 3, entries: vec![(0, entry), (999, Entry::new(3))] };
    assert_eq!(Delta::decode(&delta.encode()), Ok(delta.clone()));

    let retarget = Retarget { resource: 1, partition: 70_000, epoch: 9, targets: vec![1, 2] };
    let proposal = Proposal {
        group: "orders".into(),
        inputs: 5,
        last: true,
        cause: "w1 joined".into(),
        changes: vec![retarget],
        ..Proposal::default()
    };
    assert_eq!(Proposal::decode(&proposal.encode()), Ok(proposal.clone()));

    let group = Group {
        inputs: 3,
        maintenance: Maintenance::Automatic,
        more: true,
        resources: vec!["orders".into(), String::new()],
        dimensions: vec!["load".into()],
        ..Group::default()
    };
    assert_eq!(Group::decode(&group.encode()), Ok(group.clone()));

    let settings = Settings {
        partitions: 64,
        replicas: 2,
        spread_soft: true,
        pins: vec![(3, "w1".into())],
        states: vec![("leader".into(), 1), ("follower".into(), 1)],
        config: b"{}".to_vec(),
        ..Settings::default()
    };
    assert_eq!(Settings::decode(&settings.encode()), Ok(settings.clone()));
    assert_eq!(
        (settings.state(0), settings.state(1), settings.state(5)),
        ("leader", "follower", "follower")
    );

    // A delta that is cut after an entry is a valid shorter one. All other cuts are refused.
    let cuts = |bytes: Vec<u8>| (0..bytes.len()).map(move |length| bytes[..length].to_vec());
    assert!(cuts(proposal.encode()).all(|cut| Proposal::decode(&cut).is_err()));
    assert!(cuts(group.encode()).all(|cut| Group::decode(&cut).is_err()));
    assert!(cuts(settings.encode()).all(|cut| Settings::decode(&cut).is_err()));
    assert_eq!(cuts(delta.encode()).filter(|cut| Delta::decode(cut).is_ok()).count(), 2);

    let seat = Seat {
        standing: Some(crate::Standing::Drained),
        away: true,
        share: 4,
        max: 9,
        zones: [0, 1, 2],
        tags: 5,
        capacity: [u64::MAX, 1, 2, 3],
    };
    let mut roster = Vec::new();

    seat.write(&mut roster, 2);
    assert_eq!(Seat::read(&roster, 2), seat);
    assert_eq!((Seat::read(&roster, 1).standing, Seat::read(&roster, 3).standing), (None, None));
    assert_eq!((presence(&roster, 2), presence(&roster, 1)), (Presence::Away, Presence::Gone));
}
