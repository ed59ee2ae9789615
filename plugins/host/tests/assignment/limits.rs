//! Each limit of the recipe refuses one more by name, and the calls that `shapes.rs` doesn't make
//! work at theirs.

use quorate_model::Code;
use quorate_planner::layout::{Entry, Proposal, Retarget};
use serde_json::{Value, json};

use super::stage::{Stage, merged};

/// Checks that a call is refused with a sentence that has these words.
#[track_caller]
fn assert_refused(stage: &mut Stage, method: &str, args: Value, words: &str) {
    let failure = stage
        .try_call(stage.operator, method, &merged(json!({"group": "g"}), args))
        .expect_err(words);
    assert!(matches!(failure.code, Code::LimitExceeded | Code::BadArguments), "{failure:?}");
    assert!(failure.detail.contains(words), "{failure:?}");
}

fn names(count: usize, bytes: usize) -> Vec<String> {
    (0..count).map(|at| format!("{at:0bytes$}")).collect()
}

#[test]
fn resources_and_their_names_are_limited() {
    let mut stage = Stage::new();
    let resources = names(1_000, 4);
    resources.iter().for_each(|name| stage.create("g", name, json!({"partitions": 1})));
    assert_refused(
        &mut stage,
        "create",
        json!({"resource": "r", "partitions": 1}),
        "resources in this group: limit 1000",
    );

    let configure = |more: Value| merged(json!({"resource": "0999"}), more);
    assert_refused(
        &mut stage,
        "configure",
        configure(json!({"apart": resources[..17]})),
        "`apart`: limit 16",
    );
    assert_refused(
        &mut stage,
        "configure",
        configure(json!({"partitions": 32_769})),
        "from 1 to 32768",
    );
    assert_refused(&mut stage, "configure", configure(json!({"replicas": 8})), "from 1 to 7");
    assert_refused(
        &mut stage,
        "configure",
        configure(json!({"partitions": 21_429, "replicas": 7})),
        "limit 21428",
    );
    assert_refused(
        &mut stage,
        "configure",
        configure(json!({"states": vec![("s", 1); 8]})),
        "states: limit 7",
    );
    assert_refused(
        &mut stage,
        "configure",
        configure(json!({"config": vec![0; 2_048]})),
        "4097 bytes, limit 4096",
    );

    // Names of quotes need the most fuel in answers.
    let quoted = |at: usize| format!("{}{at:04}", "\"".repeat(188));
    (0..512).for_each(|at| stage.create("h", &quoted(at), json!({"partitions": 1})));
    assert_refused(
        &mut stage,
        "create",
        json!({"group": "h", "resource": "r", "partitions": 1}),
        "limit 98304 bytes",
    );
    let pages = stage.pages("group", json!({"group": "h"}));
    let listed: Vec<&Value> =
        pages.iter().flat_map(|page| page["resources"].as_array().expect("names")).collect();
    assert!(listed.into_iter().eq(&(0..512).map(|at| json!(quoted(at))).collect::<Vec<_>>()));
}

#[test]
fn members_and_what_they_name_are_limited() {
    let mut stage = Stage::new();
    stage.create("g", "r", json!({"partitions": 1}));
    let member = |more: Value| merged(json!({"id": "one more"}), more);
    assert_refused(&mut stage, "join", member(json!({"tags": names(65, 2)})), "limit 64");
    assert_refused(&mut stage, "join", member(json!({"tags": names(33, 128)})), "limit 4096 bytes");
    assert_refused(&mut stage, "join", member(json!({"zone": "z".repeat(201)})), "limit 200");
    assert_refused(
        &mut stage,
        "join",
        member(json!({"limits": {"a": 1, "b": 1, "c": 1, "d": 1}})),
        "limit 4",
    );
    assert_refused(&mut stage, "join", member(json!({"tags": vec![0; 5_000]})), "1000 values");
    assert_refused(&mut stage, "join", member(json!({"meta": vec![0; 200_000]})), "limit 4096");

    let zone = |at: usize| format!("{}", at % 2_048);
    for at in 0..2_000 {
        stage.join(
            "g",
            &format!("m{at}"),
            json!({"region": zone(3 * at), "zone": zone(3 * at + 1), "rack": zone(3 * at + 2)}),
        );
    }
    assert_refused(
        &mut stage,
        "join",
        member(json!({"rack": "new"})),
        "zones in this group: limit 2048",
    );
    assert_refused(&mut stage, "join", member(json!({})), "limit 2000");
}

#[test]
fn only_tags_that_are_in_use_count() {
    let mut stage = Stage::new();
    stage.create("g", "r", json!({"partitions": 1, "tags": ["ssd"]}));
    stage.join("g", "stays", json!({"tags": ["ssd", "old"]}));

    for build in 0..70 {
        let session = stage.join("g", "w", json!({"tags": [format!("build-{build}")]}));
        stage.expire(&[session]);
        stage.run_timers();
        stage.plan("g");
    }

    assert_eq!(stage.unowned("g"), 0);
    assert_eq!(stage.query("resource", &json!({"group": "g", "resource": "r"}))["tags"][0], "ssd");
    assert_eq!(stage.list("members", json!({"group": "g"}))[0]["tags"], json!(["ssd", "old"]));
    stage.check_invariant();
}

#[test]
fn pins_are_limited_and_can_be_moved_at_the_limit() {
    let mut stage = Stage::new();
    let quotes = "\"".repeat(192);
    let few_quotes = &quotes[..24];
    for (resource, id, count, words) in [
        ("r", "a", 1_024, "limit 1024"),
        ("s", &quotes, 128, "24576 bytes"),
        ("t", few_quotes, 1_024, "limit 1024"),
    ] {
        stage.create("g", resource, json!({"partitions": 2_000}));
        stage.join("g", id, json!({}));
        let pin = |partition: usize, id: &str| json!({"group": "g", "resource": resource, "partition": partition, "id": id});
        (0..count).for_each(|partition| drop(stage.operate("pin", &pin(partition, id))));

        assert_refused(&mut stage, "pin", pin(count, id), words);
        stage.operate("pin", &pin(0, "a"));
        let pins = &stage.query("resource", &json!({"group": "g", "resource": resource}))["pins"];
        assert_eq!((&pins["0"], &pins["1"]), (&json!("a"), &json!(id)));
    }
}

#[test]
fn lists_that_are_too_long_or_too_scattered_are_refused_by_name() {
    let mut stage = Stage::new();
    stage.create("g", "r", json!({"partitions": 32_768, "replicas": 3}));
    stage.join("g", "a", json!({}));
    stage.plan("g");
    let entries = stage.entries("g", "r");
    let list = |field: &str, items: Vec<Value>| json!({"resource": "r", field: items});

    for count in [501, 30_000] {
        let offsets = (0..count).map(|at| json!([at, 1, entries[at].epoch])).collect();
        assert_refused(&mut stage, "commit", list("offsets", offsets), "limit 500");
        assert_refused(
            &mut stage,
            "ends",
            list("offsets", vec![json!([0, 1]); count]),
            "limit 500",
        );
    }
    assert_refused(&mut stage, "weigh", list("weights", vec![json!(1); 4_097]), "limit 4096");
    assert_refused(
        &mut stage,
        "confirm",
        list("partitions", vec![json!([0, 1]); 151]),
        "limit 150",
    );

    let last_of_each_page = || (255..32_768).step_by(256);
    let ends = last_of_each_page().map(|at| json!([at, 1])).collect();
    stage.operate("ends", &merged(json!({"group": "g"}), list("offsets", ends)));
    let offsets = last_of_each_page().map(|at: usize| json!([at, 1, entries[at].epoch])).collect();
    assert_refused(&mut stage, "commit", list("offsets", offsets), "limit 16 pages");
}

#[test]
fn the_replicas_of_4096_partitions_are_changed_in_a_group_with_the_longest_names() {
    let mut stage = Stage::new();
    let resources = names(1_000, 98);
    resources.iter().for_each(|name| stage.create("g", name, json!({"partitions": 1})));
    let configure = |more: Value| merged(json!({"group": "g", "resource": resources[0]}), more);
    stage.operate(
        "configure",
        &configure(json!({"partitions": 4_096, "replicas": 6, "config": vec![0; 2_047]})),
    );
    for (at, zones) in names(162, 200).chunks(3).enumerate() {
        stage.join(
            "g",
            &format!("m{at}"),
            json!({"region": zones[0], "zone": zones[1], "rack": zones[2]}),
        );
    }
    stage.plan("g");

    for replicas in [7, 1, 7] {
        let expected: Vec<Entry> =
            stage.entries("g", &resources[0]).iter().map(|entry| entry.resized(replicas)).collect();
        stage.operate("configure", &configure(json!({"replicas": replicas})));
        assert!(stage.entries("g", &resources[0]) == expected);
    }
    assert_refused(
        &mut stage,
        "configure",
        configure(json!({"partitions": 4_097, "replicas": 2})),
        "limit 4096",
    );
}

#[test]
fn a_foreign_proposal_is_applied_as_far_as_one_call_can() {
    let mut stage = Stage::new();
    names(150, 3)
        .iter()
        .for_each(|name| stage.create("g", name, json!({"partitions": 256, "replicas": 3})));
    names(3, 1).iter().for_each(|id| _ = stage.join("g", id, json!({})));
    let mut propose = |place: fn(u16) -> (u16, u32)| {
        let change = |(resource, partition)| Retarget {
            resource,
            partition,
            epoch: 0,
            targets: vec![1, 2, 3],
        };
        let changes = (0..150).map(place).map(change).collect();
        let proposal = Proposal {
            group: "g".into(),
            cause: "\u{1}".repeat(9_000),
            last: true,
            changes,
            ..Proposal::default()
        };
        let reply =
            stage.call_bytes(stage.operator, "propose", proposal.encode()).expect("a proposal");
        (reply["applied"].as_u64().expect("a count"), reply["outdated"].as_u64().expect("a count"))
    };

    assert_eq!(propose(|at| (0, at.into())), (150, 0));
    let (applied, outdated) = propose(|at| (at, 255));
    assert!(applied >= 16 && applied + outdated == 150, "{applied} applied, {outdated} outdated");
    assert_eq!(stage.unowned("g") as u64, 150 * 256 - 150 - applied);
}

#[test]
fn limits_on_members_hold_across_the_parts_of_a_plan_and_after_numbers_are_used_again() {
    let mut stage = Stage::new();
    names(4, 1).iter().for_each(|name| stage.create("g", name, json!({"partitions": 25_000})));
    let small = stage.join("g", "small", json!({"max": 1_000}));
    stage.join("g", "large", json!({}));
    let share_of_first =
        |stage: &Stage| stage.all_entries("g").iter().filter(|entry| entry.is_wanted_by(1)).count();

    stage.plan("g");
    assert_eq!((stage.unowned("g"), share_of_first(&stage)), (0, 1_000));

    stage.expire(&[small]);
    stage.run_timers();
    stage.join("g", "next", json!({"limits": {"load": 700}}));
    stage.plan("g");
    assert_eq!((stage.unowned("g"), share_of_first(&stage)), (0, 700));
}
