//! Tests the assignment on the bench: plans, hand-over, lost and returning members, plans by
//! others, offsets.

use std::collections::{BTreeMap, BTreeSet};

use quorate_guest::{
    FailureCode, Json, SessionId,
    testing::{Bench, Called, Rng},
};
use quorate_planner::layout::{Group, Proposal, Retarget};

use super::Assignment;

type B = Bench<Assignment>;

/// Returns a bench with a group `g`, which has a resource `r` with these settings.
fn bench(settings: &str) -> B {
    let mut b = B::default();
    let s = b.session();
    b.call(s, "create", &format!(r#"{{"group":"g","resource":"r",{settings}}}"#)).reply();
    b
}

fn join(b: &mut B, id: &str, rest: &str) -> SessionId {
    let s = b.session();
    b.call(s, "join", &format!(r#"{{"group":"g","id":"{id}"{rest}}}"#)).reply();
    s
}

/// Runs the query `plan` and proposes the result, as the cluster's leader does. Returns the number
/// of changes.
fn plan(b: &mut B) -> u64 {
    let Json::Raw(bytes) = b.query("plan", r#"{"group":"g"}"#).expect("a plan") else {
        panic!("bytes")
    };
    let s = b.session();
    let mut rest = &bytes[..];
    let mut applied = 0;
    while !rest.is_empty() {
        let length = u32::from_le_bytes(rest[..4].try_into().expect("four")) as usize;
        let reply = b.call_bytes(s, "propose", &rest[4..4 + length]).reply();
        assert_eq!(reply.get("refused"), &Json::Null, "the planner keeps the rules");
        applied += reply.get("applied").as_u64().expect("a number");
        rest = &rest[4 + length..];
    }
    applied
}

/// Returns whether the leader has to make a plan.
fn is_plan_wanted(b: &B) -> bool {
    b.node("planning/g").is_some()
}

/// The leader, the epoch, the holders and the targets of a partition.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Seen {
    leader: Option<String>,
    epoch: u64,
    members: Vec<String>,
    targets: Option<Vec<String>>,
}

fn partitions(b: &mut B) -> Vec<Seen> {
    let reply =
        b.query("partitions", r#"{"group":"g","resource":"r","limit":1000}"#).expect("partitions");
    let reply = Json::decode(&reply.encode()).expect("JSON");
    let texts = |list: &Json| {
        let texts = list.as_list()?.iter().map(|id| id.as_text().unwrap_or("?").to_owned());
        Some(texts.collect::<Vec<String>>())
    };
    let one = |seen: &Json| Seen {
        leader: seen.get("leader").as_text().map(str::to_owned),
        epoch: seen.get("epoch").as_u64().unwrap_or_default(),
        members: texts(seen.get("members")).unwrap_or_default(),
        targets: texts(seen.get("targets")),
    };
    reply.get("partitions").as_list().expect("a list").iter().map(one).collect()
}

fn led_by(b: &mut B) -> BTreeMap<String, usize> {
    let mut count = BTreeMap::new();
    for leader in partitions(b).into_iter().filter_map(|seen| seen.leader) {
        *count.entry(leader).or_default() += 1;
    }
    count
}

/// Members confirm all requests until nothing is left to do. Returns the number of confirmations.
fn settle(b: &mut B, members: &[(&str, SessionId)]) -> usize {
    let mut confirmed = 0;
    for _ in 0..50 {
        let mut asked = false;
        for (at, seen) in partitions(b).into_iter().enumerate() {
            let Some(targets) = seen.targets else { continue };
            for (id, session) in members {
                let joins = targets.iter().any(|target| target == id)
                    && !seen.members.iter().any(|member| member == id);
                if joins || seen.leader.as_deref() == Some(id) {
                    let args = format!(
                        r#"{{"group":"g","id":"{id}","resource":"r","partitions":[[{at},{}]]}}"#,
                        seen.epoch
                    );
                    asked |= matches!(b.call(*session, "confirm", &args), Called::Reply(_));
                    confirmed += 1;
                }
            }
        }

        if is_plan_wanted(b) {
            asked |= plan(b) > 0;
        }
        if !asked {
            return confirmed;
        }
    }

    panic!("it does not settle: {:?}", partitions(b));
}

#[test]
fn members_share_the_partitions_and_a_lost_leader_is_replaced_in_the_entry_that_ends_its_session() {
    let mut b = bench(r#""partitions":12,"replicas":2"#);
    let s1 = join(&mut b, "a", "");
    join(&mut b, "b", "");
    join(&mut b, "c", "");
    assert!(is_plan_wanted(&b));
    assert_eq!(plan(&mut b), 12);
    assert!(!is_plan_wanted(&b), "one plan for what came together");
    assert_eq!(led_by(&mut b), BTreeMap::from([("a".into(), 4), ("b".into(), 4), ("c".into(), 4)]));
    let before = partitions(&mut b);
    b.close(s1);
    let zxid = b.zxid();
    for (before, after) in before.iter().zip(partitions(&mut b)) {
        assert!(after.leader.is_some() && after.leader.as_deref() != Some("a"), "{after:?}");
        let moved = before.leader.as_deref() == Some("a");
        assert_eq!(after.epoch, if moved { zxid } else { before.epoch }, "{before:?} {after:?}");
    }
    assert!(is_plan_wanted(&b), "replicas are missing");
}

#[test]
fn a_partition_is_handed_over_when_its_owner_has_released_it_or_at_the_deadline() {
    let mut b = bench(r#""partitions":4,"handover-ms":5000"#);
    let s1 = join(&mut b, "a", "");
    plan(&mut b);
    let s2 = join(&mut b, "b", "");
    assert_eq!(plan(&mut b), 2);
    assert_eq!(
        led_by(&mut b),
        BTreeMap::from([("a".into(), 4)]),
        "it goes on until it has released them"
    );

    let moving: Vec<usize> =
        (0..4).filter(|at| partitions(&mut b)[*at].targets.is_some()).collect();
    let epoch = partitions(&mut b)[moving[0]].epoch;
    let args = |epoch: u64| {
        format!(r#"{{"group":"g","id":"a","resource":"r","partitions":[[{},{epoch}]]}}"#, moving[0])
    };
    assert_eq!(b.call(s1, "confirm", &args(epoch + 1)).failed(), FailureCode::StaleFence);
    assert_eq!(b.call(s2, "confirm", &args(epoch)).failed(), FailureCode::NotOwner);

    b.call(s1, "confirm", &args(epoch)).reply();
    let after = partitions(&mut b);
    assert_eq!((after[moving[0]].leader.as_deref(), after[moving[0]].epoch), (Some("b"), b.zxid()));
    assert_eq!(after[moving[1]].leader.as_deref(), Some("a"));

    b.advance(4_999);
    assert_eq!(partitions(&mut b)[moving[1]].leader.as_deref(), Some("a"));
    b.advance(1);
    assert_eq!(
        partitions(&mut b)[moving[1]].leader.as_deref(),
        Some("b"),
        "it did not answer, and is fenced"
    );
    assert_eq!(b.call(s1, "confirm", &args(epoch)).failed(), FailureCode::StaleFence);
    assert_eq!(plan(&mut b), 0, "nothing changed, nothing moves");
}

#[test]
fn a_rolling_restart_within_the_grace_moves_nothing() {
    let mut b = bench(r#""partitions":9,"replicas":1"#);
    let grace = r#","grace-ms":10000"#;
    let mut sessions: Vec<SessionId> =
        ["a", "b", "c"].iter().map(|id| join(&mut b, id, grace)).collect();
    plan(&mut b);
    let members =
        |b: &mut B| partitions(b).into_iter().map(|seen| seen.members).collect::<Vec<_>>();
    let before = members(&mut b);

    for (at, id) in ["a", "b", "c"].into_iter().enumerate() {
        b.close(sessions[at]);
        assert_eq!(plan(&mut b), 0);
        b.advance(9_000);
        sessions[at] = join(&mut b, id, grace);
        assert_eq!(plan(&mut b), 0);
    }
    assert_eq!(members(&mut b), before);

    b.close(sessions[0]);
    b.advance(10_000);
    assert!(is_plan_wanted(&b), "its grace is over");
    assert_eq!(plan(&mut b), 3);
    assert_eq!(led_by(&mut b).values().sum::<usize>(), 9);
}

#[test]
fn a_drained_member_loses_all_and_no_partition_is_without_an_owner_meanwhile() {
    let mut b = bench(r#""partitions":10,"replicas":2"#);
    let members = ["a", "b", "c"].map(|id| (id, join(&mut b, id, "")));
    plan(&mut b);
    b.call(members[0].1, "drain", r#"{"group":"g","id":"a"}"#).reply();
    plan(&mut b);
    assert_eq!(led_by(&mut b).values().sum::<usize>(), 10);
    settle(&mut b, &members);
    let after = partitions(&mut b);
    assert!(
        after.iter().all(|seen| seen.members.len() == 2 && !seen.members.contains(&"a".into())),
        "{after:?}"
    );
    b.call(members[0].1, "drain", r#"{"group":"g","id":"a","undo":true}"#).reply();
    settle(&mut b, &members);
    assert!(led_by(&mut b)["a"] >= 3);
}

/// Proposes changes as any program can do it, in any language.
fn propose(b: &mut B, changes: &[(u32, u64, &[u16])]) -> Json {
    let retarget = |&(partition, epoch, targets): &(u32, u64, &[u16])| Retarget {
        resource: 0,
        partition,
        epoch,
        targets: targets.to_vec(),
    };
    let changes = changes.iter().map(retarget).collect();
    let proposal = Proposal {
        group: "g".into(),
        cause: "mine".into(),
        last: true,
        changes,
        ..Proposal::default()
    };
    let s = b.session();
    b.call_bytes(s, "propose", &proposal.encode()).reply()
}

#[test]
fn a_plan_of_others_is_carried_out_as_far_as_it_keeps_the_rules() {
    let mut b = bench(r#""partitions":6,"replicas":2,"spread":"zone""#);
    for (id, rest) in
        [("a", r#""zone":"x""#), ("b", r#""zone":"x""#), ("c", r#""zone":"y","max":2"#)]
    {
        join(&mut b, id, &format!(",{rest}"));
    }

    let reply = propose(
        &mut b,
        &[(0, 0, &[1, 3]), (1, 0, &[1, 2]), (2, 7, &[1, 3]), (3, 0, &[9, 3]), (4, 0, &[1, 1])],
    );
    assert_eq!(reply.encode(), br#"{"applied":1,"outdated":1,"refused":{"members":2,"spread":1}}"#);

    let seen = partitions(&mut b);
    assert_eq!((seen[0].leader.as_deref(), seen[0].members.len()), (Some("a"), 2));
    assert!(seen[1..].iter().all(|seen| seen.leader.is_none()));
    let reply = propose(&mut b, &[(1, 0, &[1, 3]), (2, 0, &[2, 3])]);
    assert_eq!(reply.encode(), br#"{"applied":1,"outdated":0,"refused":{"max":1}}"#);

    let s = b.session();
    b.call(s, "pin", r#"{"group":"g","resource":"r","partition":5,"id":"b"}"#).reply();
    let reply = propose(&mut b, &[(5, 0, &[1, 0])]);
    assert_eq!(reply.encode(), br#"{"applied":0,"outdated":0,"refused":{"pin":1}}"#);
    assert_eq!(b.call_bytes(s, "propose", b"nonsense").failed(), FailureCode::BadArguments);

    let group = b.query("group", r#"{"group":"g"}"#).expect("a group");
    let plans = Json::decode(&group.get("plans").encode()).expect("JSON");
    assert_eq!(plans.as_list().map(|plans| plans[0].get("cause").clone()), Some("mine".into()));
}

#[test]
fn what_had_moved_before_a_plan_arrived_is_planned_again() {
    let mut b = bench(r#""partitions":2,"replicas":2"#);
    for id in ["a", "b"] {
        join(&mut b, id, "");
    }
    assert!(is_plan_wanted(&b));

    let inputs =
        b.node("g/g").and_then(|node| Group::decode(&node.data).ok()).expect("a group").inputs;
    let mut planned = |changes: &[(u32, u64)]| {
        let retarget = |(partition, epoch): &(u32, u64)| Retarget {
            resource: 0,
            partition: *partition,
            epoch: *epoch,
            targets: vec![1, 2],
        };
        let changes = changes.iter().map(retarget).collect();
        let proposal =
            Proposal { group: "g".into(), inputs, last: true, changes, ..Proposal::default() };
        let s = b.session();
        b.call_bytes(s, "propose", &proposal.encode()).reply();
        is_plan_wanted(&b)
    };
    assert!(planned(&[(0, 0), (1, 99)]), "one partition was left out");
    assert!(!planned(&[(1, 0)]));
}

#[test]
fn offsets_are_fenced_by_the_partitions_epoch_and_go_forward() {
    let mut b = bench(r#""partitions":3"#);
    let s1 = join(&mut b, "a", "");
    plan(&mut b);
    let epoch = partitions(&mut b)[1].epoch;
    let commit = |b: &mut B, offset: u64, epoch: u64, rest: &str| {
        b.call(
            s1,
            "commit",
            &format!(r#"{{"group":"g","resource":"r","offsets":[[1,{offset},{epoch}]]{rest}}}"#),
        )
    };

    commit(&mut b, 4711, epoch, "").reply();
    assert_eq!(commit(&mut b, 4710, epoch, "").failed(), FailureCode::Conflict);
    commit(&mut b, 4710, epoch, r#","rewind":true"#).reply();
    assert_eq!(commit(&mut b, 5000, epoch - 1, "").failed(), FailureCode::StaleFence);

    b.call(s1, "ends", r#"{"group":"g","resource":"r","offsets":[[1,5000],[2,7]]}"#).reply();
    b.call(s1, "ends", r#"{"group":"g","resource":"r","offsets":[[1,4999]]}"#).reply();
    let offsets = b.query("offsets", r#"{"group":"g","resource":"r"}"#).expect("offsets");
    let expected = r#"{"offsets":[{"partition":0},{"end":5000,"lag":290,"offset":4710,"partition":1},{"end":7,"lag":7,"partition":2}]}"#;
    assert_eq!(String::from_utf8_lossy(&offsets.encode()), expected);
    assert_eq!(
        b.call(s1, "commit", r#"{"group":"g","resource":"r","offsets":[[9,1,1]]}"#).failed(),
        FailureCode::NotFound
    );
}

#[test]
fn the_znode_for_guard_goes_with_the_epoch() {
    let mut b = bench(r#""partitions":1,"replicas":2"#);
    let members = BTreeMap::from(["a", "b"].map(|id| (id.to_owned(), join(&mut b, id, ""))));
    plan(&mut b);
    let Seen { leader: Some(leader), epoch, .. } = partitions(&mut b)[0].clone() else {
        panic!("somebody leads")
    };
    let s1 = members[&leader];
    let other = if leader == "a" { "b" } else { "a" };
    let args =
        format!(r#"{{"group":"g","id":"{leader}","resource":"r","partition":0,"epoch":{epoch}}}"#);
    let reply = b.call(s1, "guard", &args).reply();
    let path = reply.get("path").as_text().expect("a path").to_owned();
    assert_eq!(b.node(&path).map(|node| node.stat.czxid), reply.get("token").as_u64());
    assert_eq!(b.call(s1, "guard", &args).reply(), reply, "asked again it is the same");

    b.call(s1, "pin", &format!(r#"{{"group":"g","resource":"r","partition":0,"id":"{other}"}}"#))
        .reply();
    plan(&mut b);
    let released =
        format!(r#"{{"group":"g","id":"{leader}","resource":"r","partitions":[[0,{epoch}]]}}"#);
    b.call(s1, "confirm", &released).reply();
    assert_eq!(partitions(&mut b)[0].leader.as_deref(), Some(other));
    assert_eq!(b.node(&path), None);
    assert_eq!(b.call(s1, "guard", &args).failed(), FailureCode::StaleFence);
}

#[test]
fn maintenance_begins_when_too_many_are_lost_and_assigns_only_what_has_no_owner() {
    let mut b = bench(r#""partitions":12,"replicas":2,"lost-max":1"#);
    let sessions: Vec<SessionId> =
        ["a", "b", "c", "d", "e"].iter().map(|id| join(&mut b, id, "")).collect();
    plan(&mut b);
    b.close(sessions[0]);
    b.close(sessions[1]);
    let group = b.query("group", r#"{"group":"g"}"#).expect("a group");
    assert_eq!(group.get("maintenance").as_text(), Some("automatic"));
    plan(&mut b);
    let seen = partitions(&mut b);
    assert!(seen.iter().all(|seen| seen.leader.is_some()), "{seen:?}");
    assert!(seen.iter().any(|seen| seen.members.len() == 1), "replicas stay missing: {seen:?}");
    join(&mut b, "a", "");
    join(&mut b, "b", "");
    let group = b.query("group", r#"{"group":"g"}"#).expect("a group");
    assert_eq!(group.get("maintenance"), &Json::Null, "as many as were lost are there again");
}

/// Members join, leave, fall silent, and confirm late or never, and plans arrive at any time. An
/// epoch always has one leader, a leader is always an available member, and in the end everything
/// is as planned.
#[test]
fn an_epoch_never_has_two_owners_and_everything_gets_one_in_the_end() {
    const IDS: [&str; 5] = ["a", "b", "c", "d", "e"];
    for seed in 0..60 {
        let mut rng = Rng::new(seed);
        let replicas = 1 + rng.below(3);
        let mut b = bench(&format!(r#""partitions":8,"replicas":{replicas},"handover-ms":300"#));
        let mut there: BTreeMap<&str, SessionId> = BTreeMap::new();
        let mut owners: BTreeMap<(usize, u64), String> = BTreeMap::new();
        for _ in 0..80 {
            let id = IDS[rng.below(5) as usize];
            match rng.below(9) {
                0 | 1 if !there.contains_key(id) => {
                    let grace = if rng.below(2) == 0 { "" } else { r#","grace-ms":500"# };
                    there.insert(id, join(&mut b, id, grace));
                }
                2 => {
                    if let Some(session) = there.remove(id) {
                        b.close(session);
                    }
                }
                3 if there.contains_key(id) => {
                    // Another process joins with the same id while the first one is still running.
                    there.insert(id, join(&mut b, id, r#","takeover":true"#));
                }
                4 => b.advance(rng.below(400)),
                5 if there.contains_key(id) => {
                    let undo = rng.below(2) == 0;
                    b.call(
                        there[id],
                        "drain",
                        &format!(r#"{{"group":"g","id":"{id}","undo":{undo}}}"#),
                    )
                    .reply();
                }
                6 => drop(plan(&mut b)),
                _ => {
                    if let Some(session) = there.get(id) {
                        let at = rng.below(8) as usize;
                        let epoch = partitions(&mut b)[at].epoch;
                        let args = format!(
                            r#"{{"group":"g","id":"{id}","resource":"r","partitions":[[{at},{epoch}]]}}"#
                        );
                        let _ = b.call(*session, "confirm", &args);
                    }
                }
            }

            for (at, seen) in partitions(&mut b).into_iter().enumerate() {
                let Some(leader) = seen.leader else { continue };
                assert!(there.contains_key(leader.as_str()), "seed {seed}: {leader} is not there");
                let owner = owners.entry((at, seen.epoch)).or_insert_with(|| leader.clone());
                assert_eq!(*owner, leader, "seed {seed}: epoch {} of partition {at}", seen.epoch);
                let members: BTreeSet<&String> = seen.members.iter().collect();
                assert_eq!(members.len(), seen.members.len(), "seed {seed}: nobody has it twice");
            }
        }

        for id in IDS {
            let session = *there.entry(id).or_insert_with(|| join(&mut b, id, ""));
            b.call(session, "drain", &format!(r#"{{"group":"g","id":"{id}","undo":true}}"#))
                .reply();
        }

        let members: Vec<(&str, SessionId)> =
            there.iter().map(|(id, session)| (*id, *session)).collect();
        settle(&mut b, &members);
        let seen = partitions(&mut b);
        assert!(
            seen.iter()
                .all(|seen| seen.leader.is_some() && seen.members.len() == replicas as usize),
            "{seen:?}"
        );
        assert_eq!(plan(&mut b), 0, "seed {seed}: planning again changes nothing");

        members.iter().for_each(|(_, session)| b.close(*session));
        b.advance(10_000);
        let s = b.session();
        b.call(s, "delete", r#"{"group":"g"}"#).reply();
        assert_eq!(b.paths(), ["g", "planning", "t"], "seed {seed}: nothing is left");
    }
}
