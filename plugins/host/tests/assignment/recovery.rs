//! Work that doesn't fit into one run: it is fair among groups, fences former owners at once, and
//! takes over what version 1.0.0 of the recipe has left undone.

use quorate_model::{Code, Reply, SessionId, Step, Write, Zxid};
use quorate_tree::Body;
use serde_json::{Value, json};

use super::stage::{ROOT, Stage, merged};
use crate::common::reply;

/// Returns arguments about the resource `r` of the group `g`.
fn args(more: Value) -> Value {
    merged(json!({"group": "g", "resource": "r"}), more)
}

/// Makes one session the only member of many groups.
fn join_many(stage: &mut Stage, groups: &[String]) -> SessionId {
    let session = stage.bench.open();
    for group in groups {
        stage.create(group, "r", json!({"partitions": 12}));
        stage.call(session, "join", &json!({"group": group, "id": "w"}));
        stage.plan(group);
    }
    session
}

fn group_names(count: usize, bytes: usize) -> Vec<String> {
    (0..count).map(|at| format!("{at:0bytes$}")).collect()
}

#[test]
fn a_session_ends_that_is_a_member_of_many_groups() {
    let mut stage = Stage::new();
    let groups = group_names(100, 200);
    let session = join_many(&mut stage, &groups);

    stage.expire(&[session]);
    stage.check_invariant();
    assert!(stage.run_timers() < 10);

    for group in &groups {
        assert_eq!(
            (stage.unowned(group), stage.list("members", json!({"group": group})).len()),
            (12, 0)
        );
    }
}

#[test]
fn a_member_whose_loss_waits_for_a_timer_does_not_return_without_a_grace() {
    let mut stage = Stage::new();
    let groups = group_names(32, 2);
    let session = join_many(&mut stage, &groups);
    stage.expire(&[session]);
    assert_eq!(stage.unowned("31"), 0, "the hook has not reached this group");

    let reply = stage.operate("join", &json!({"group": "31", "id": "w"}));
    assert_eq!((&reply["returned"], stage.unowned("31")), (&json!(false), 12));
    stage.plan("31");
    assert_eq!(stage.unowned("31"), 0);
    stage.check_invariant();
}

#[test]
fn a_large_group_does_not_keep_a_small_one_waiting() {
    let mut stage = Stage::new();
    for (group, partitions, handover_ms) in [("large", 32_768, 1_000), ("small", 2, 1_001)] {
        stage.create(group, "r", json!({"partitions": partitions, "handover-ms": handover_ms}));
        for id in ["a", "b"] {
            stage.join(group, id, json!({}));
            stage.plan(group);
        }
    }

    // The deadlines of more than a hundred pieces pass just before that of the small group.
    stage.bench.tick_ms += 1_001;
    let revoked = |stage: &Stage, group: &str| {
        stage.all_entries(group).iter().filter(|entry| entry.is_revoked()).count()
    };
    for _ in 0..4 {
        stage.bench.apply(Body::Wake);
    }
    assert_eq!(revoked(&stage, "small"), 0);
    assert!(revoked(&stage, "large") > 4_000);

    stage.run_timers();
    assert_eq!(revoked(&stage, "large"), 0);
}

#[test]
fn the_entry_of_a_takeover_fences_all_partitions_of_the_old_process() {
    let mut stage = Stage::new();
    stage.create("g", "r", json!({"partitions": 8_000}));
    let old = stage.join("g", "w", json!({}));
    stage.plan("g");
    let before = stage.entries("g", "r");
    let place = |partition: usize| {
        args(json!({"id": "w", "partition": partition, "epoch": before[partition].epoch}))
    };

    let guarded_write = |partition: usize| {
        let guard = stage.call(old, "guard", &place(partition));
        let path = format!("{ROOT}/{}", guard["path"].as_str().expect("a path"));
        Write::Multi(vec![Step::Guard {
            path,
            token: Zxid(guard["token"].as_u64().expect("a token")),
        }])
    };
    let writes: Vec<Write> = (5_000..8_000).map(guarded_write).collect();
    assert!(matches!(reply(&stage.bench.write(old, writes[0].clone())), Ok(Reply::Multi(_))));

    let new = stage.join("g", "w", json!({"takeover": true}));
    assert_eq!(
        stage.entries("g", "r")[5_000].epoch,
        before[5_000].epoch,
        "the sweep has not come that far"
    );
    for write in writes {
        assert_eq!(reply(&stage.bench.write(old, write)), Err(Code::GuardFailed));
    }
    let commit = args(json!({"offsets": [[7_999, 1, before[7_999].epoch]]}));
    let refused =
        [(old, "commit", &commit), (new, "guard", &place(7_999)), (old, "guard", &place(7_999))];
    let codes = refused.map(|(session, method, args)| {
        stage.try_call(session, method, args).expect_err(method).code
    });
    assert_eq!(codes, [Code::StaleFence, Code::StaleFence, Code::NotOwner]);

    stage.run_timers();
    let after = stage.entries("g", "r");
    assert!(
        before
            .iter()
            .zip(&after)
            .all(|(before, after)| after.leader().is_some() && after.epoch > before.epoch)
    );
    stage.call(new, "commit", &args(json!({"offsets": [[7_999, 1, after[7_999].epoch]]})));
}

#[test]
fn the_entry_in_which_a_member_leaves_ends_all_its_guards() {
    let mut stage = Stage::new();
    stage.create("g", "r", json!({"partitions": 8_000}));
    let session = stage.join("g", "w", json!({}));
    stage.plan("g");
    let epoch = stage.entries("g", "r")[7_999].epoch;
    let guard =
        stage.call(session, "guard", &args(json!({"id": "w", "partition": 7_999, "epoch": epoch})));
    let path = format!("{ROOT}/{}", guard["path"].as_str().expect("a path"));
    let write = Write::Multi(vec![Step::Guard {
        path,
        token: Zxid(guard["token"].as_u64().expect("a token")),
    }]);
    assert!(matches!(reply(&stage.bench.write(session, write.clone())), Ok(Reply::Multi(_))));

    stage.call(session, "leave", &json!({"group": "g", "id": "w"}));
    assert_eq!(stage.entries("g", "r")[7_999].epoch, epoch, "the sweep has not come that far");
    assert_eq!(reply(&stage.bench.write(session, write)), Err(Code::GuardFailed));
}

#[test]
fn a_follower_that_confirms_before_the_sweep_of_its_takeover_is_not_removed_by_it() {
    let mut stage = Stage::new();
    stage.create("g", "r", json!({"partitions": 4_000, "replicas": 2}));
    for id in ["a", "b"] {
        stage.join("g", id, json!({}));
        stage.plan("g");
    }
    let new = stage.join("g", "b", json!({"takeover": true}));
    let confirm = |stage: &mut Stage| {
        let epoch = stage.entries("g", "r")[3_999].epoch;
        stage.call(new, "confirm", &args(json!({"id": "b", "partitions": [[3_999, epoch]]})))
    };

    assert_eq!(confirm(&mut stage), json!({"confirmed": 0, "stale": [3_999]}));
    assert_eq!(confirm(&mut stage), json!({"confirmed": 1}));
    assert!(stage.run_timers() > 0);
    assert!(stage.entries("g", "r")[3_999].is_held_by(2));
}

#[test]
fn a_name_can_be_used_again_when_its_znodes_are_removed() {
    let mut stage = Stage::new();
    let create = args(json!({"partitions": 32_768}));
    let ends: Vec<Value> = (0..128).map(|page| json!([page * 256, 1])).collect();

    for delete in [args(json!({})), json!({"group": "g"})] {
        let _ = stage.try_call(stage.operator, "create", &create);
        let member = stage.join("g", "w", json!({}));
        stage.plan("g");
        stage.operate("ends", &args(json!({"offsets": ends})));
        stage.call(member, "leave", &json!({"group": "g", "id": "w"}));

        stage.operate("delete", &delete);
        assert_eq!(
            stage.try_call(stage.operator, "create", &create).expect_err("too early").code,
            Code::WouldBlock
        );
        stage.run_timers();
        stage.operate("create", &create);
        assert!(stage.all_entries("g").iter().all(|entry| entry.epoch == 0));
    }
}

#[test]
fn groups_that_the_released_version_cannot_plan_get_owners_after_the_upgrade() {
    let mut stage = Stage::released();
    (0..4).for_each(|at| {
        stage.create("partitions", &format!("r{at}"), json!({"partitions": 25_000}))
    });
    // These names are longer together than the limit for new ones.
    (0..500)
        .for_each(|at| stage.create("resources", &format!("{at:x<200}"), json!({"partitions": 3})));
    let members = ["partitions", "resources"].map(|group| stage.join(group, "w", json!({})));
    assert!(stage.try_plan("partitions").is_err());

    // The hook for the second group runs out of fuel, again and again.
    stage.expire(&members[1..]);
    for _ in 0..10 {
        stage.bench.apply(Body::Wake);
    }

    stage.upgrade();
    stage.run_timers();
    stage.join("resources", "next", json!({}));
    for group in ["partitions", "resources"] {
        stage.plan(group);
        assert_eq!(
            (stage.unowned(group), stage.list("members", json!({"group": group})).len()),
            (0, 1)
        );
    }
    stage.check_invariant();
}

#[test]
fn sweeps_and_deadlines_of_the_released_version_are_completed_after_the_upgrade() {
    let mut stage = Stage::released();
    stage.create("g", "r", json!({"partitions": 3_000, "handover-ms": 1_000}));
    let [_, lost, away] = [("taken", None), ("lost", None), ("away", Some(1_000))]
        .map(|(id, grace)| stage.join("g", id, json!({"grace-ms": grace})));
    stage.plan("g");
    stage.join("g", "late", json!({}));
    stage.plan("g");

    stage.join("g", "taken", json!({"takeover": true}));
    let takeover = stage.bench.index;
    stage.expire(&[lost, away]);
    assert!(stage.has_work());

    stage.upgrade();
    stage.wait(1_000);
    stage.check_invariant();
    let entries = stage.entries("g", "r");
    assert!(
        entries
            .iter()
            .all(|entry| !entry.is_revoked()
                && (entry.leader().is_none() || entry.epoch >= takeover))
    );
    stage.plan("g");
    assert_eq!(stage.unowned("g"), 0);
}
