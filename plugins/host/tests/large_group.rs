//! Tests the assignment recipe with real fuel. No call, query, hook, timer or plan may run out of
//! it, or exceed another limit of the host. This file has the size for which the recipe is
//! designed: a thousand members, ten thousand partitions with three replicas, and the loss of a
//! tenth of the members at the same time. `assignment/` has the limits.
//!
//! `--nocapture` prints the maximum fuel of each kind of run. Not here: the logic
//! (plugins/recipes/assignment).

mod assignment;
mod common;

use quorate_model::SessionId;
use serde_json::json;

use assignment::stage::Stage;

const MEMBERS: usize = 1_000;
const PARTITIONS: usize = 10_000;

/// Creates a group without members.
fn group() -> Stage {
    let mut stage = Stage::new();
    stage.create("g", "r", json!({"partitions": PARTITIONS, "replicas": 3, "spread": "zone"}));
    stage
}

fn join(stage: &mut Stage, members: std::ops::Range<usize>) -> Vec<SessionId> {
    let join = |at: usize| {
        let zone = ["a", "b", "c", "d"][at % 4];
        stage.join("g", &format!("w{at}"), json!({"zone": zone, "meta": format!("10.0.0.1:{at}")}))
    };
    members.map(join).collect()
}

/// Returns the number of partitions that have a leader.
fn led(stage: &Stage) -> usize {
    let partitions = stage.list("partitions", json!({"group": "g", "resource": "r"}));
    partitions.iter().filter(|partition| partition["leader"].is_string()).count()
}

#[test]
fn a_thousand_members_share_ten_thousand_partitions_and_a_tenth_of_them_is_lost() {
    let mut stage = group();
    let members = join(&mut stage, 0..MEMBERS);
    let pieces = stage.plan_once("g");
    assert_eq!(led(&stage), PARTITIONS, "one plan for all who came, in {pieces} calls");

    stage.expire(&members[..MEMBERS / 10]);
    let entries = stage.run_timers();
    assert!(entries < 30, "{entries} entries after the loss");

    // For a few partitions, all three members were lost. They get new ones only with the next plan.
    let recovered = led(&stage);
    assert!(
        recovered > PARTITIONS * 99 / 100,
        "{recovered} are led by another replica after {entries} entries"
    );
    stage.plan_once("g");
    assert_eq!(led(&stage), PARTITIONS);
    println!("{pieces} calls for the first plan, {entries} entries after the loss");
}

/// The first plan is made when only the first members are there. The next one has to move nearly
/// all replicas to others.
#[test]
fn members_who_come_later_get_their_share() {
    let mut stage = group();
    join(&mut stage, 0..24);
    stage.plan_once("g");
    join(&mut stage, 24..MEMBERS);
    stage.plan_once("g");

    assert_eq!(
        led(&stage),
        PARTITIONS,
        "each is led by the first members until the others have copied it"
    );
    assert!(!stage.wants_plan("g"), "one plan was enough");
}
