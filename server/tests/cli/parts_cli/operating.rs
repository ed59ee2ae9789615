//! Tests what operators do with groups and queues: set offsets, find members that hang, stop the
//! last member, and empty a queue. Also simulations with a planner of the user.

use std::{fs, process::Command};

use rustix::process::Signal;
use serde_json::{Value, json};

use super::{BINARY, Setup, count, wait};

fn column(rows: &Value, name: &str) -> Value {
    rows.as_array().expect("rows").iter().map(|row| row[name].clone()).collect()
}

#[test]
fn offsets_are_set_with_and_without_an_owner() {
    let setup = Setup::new(&[]);
    let stored = |name| column(&setup.part(&["offsets", "ls", "orders"]), name);
    setup.does(&["create", "orders", "--partitions", "2"]);
    setup.does(&["offsets", "set", "orders", "900", "--all"]);
    assert_eq!(stored("offset"), json!([900, 900]));
    setup.refused(2, &["offsets", "set", "orders", "0"]);
    setup.refused(6, &["offsets", "set", "orders", "0", "--partition", "2"]);

    // The owner can't undo a rewind, and is asked to start again.
    let _w1 = setup.join("w1", &[], &["./worker.sh"]);
    let rows = setup.settled(&["w1"]);
    let epoch = rows[1]["epoch"].as_str().expect("text");
    let acquired = || setup.text("worker.sh.w1").matches("acquire").count();
    wait("the first orders", || acquired() == 2);
    setup.does(&["offsets", "set", "orders", "5", "--partition", "1"]);
    setup.refused(4, &["offsets", "commit", "orders", "1", "901", "--epoch", epoch]);
    assert_eq!(stored("offset"), json!([900, 5]));
    wait("the order to start again", || acquired() == 3);

    setup.does(&["offsets", "end", "orders", "1", "50"]);
    setup.does(&["offsets", "end", "orders", "1", "20"]);
    assert_eq!(stored("end")[1], 50);
    setup.does(&["offsets", "end", "orders", "1", "20", "--reset"]);
    assert_eq!(stored("end")[1], 20);
}

#[test]
fn a_member_that_confirms_nothing_is_shown_and_expelled_after_the_limit() {
    let setup = Setup::new(&[]);
    setup.does(&["create", "orders", "--partitions", "4"]);
    let hung = setup.join("hung", &[], &["sh", "-c", "while read -r line; do :; done"]);
    wait("it is shown", || setup.part(&["describe", "orders"])["members"][0]["unconfirmed"] == 4);

    // The exit code is that of the worker, which gets SIGTERM.
    setup.does(&["configure", "orders", "--confirm-within", "1s"]);
    assert_eq!(hung.code(), Some(143));
    assert_eq!(setup.part(&["members", "orders"]), json!([]));

    setup.does(&["configure", "orders", "--confirm-within", "0s"]);
    let _w1 = setup.join("w1", &[], &["./worker.sh"]);
    assert_eq!(count(&setup.settled(&["w1"]), "w1"), 4);
}

#[test]
fn the_last_member_stops_although_it_drains_and_comes_back_for_work() {
    let setup = Setup::new(&[]);
    setup.does(&["create", "orders", "--partitions", "4"]);
    let flags = ["--drain", "--grace", "1h"];
    let first = setup.join("w1", &flags, &["./worker.sh"]);
    wait("its orders", || setup.text("worker.sh.w1").lines().count() == 4);
    first.send(Signal::TERM);
    first.code();

    let _second = setup.join("w1", &flags, &["./worker.sh"]);
    wait("it is back", || setup.part(&["members", "orders"])[0]["state"] == "present");
    assert_eq!(count(&setup.settled(&["w1"]), "w1"), 4);
}

#[test]
fn describe_shows_the_states_in_use_and_that_a_planner_is_missing() {
    let setup = Setup::new(&[]);
    let flags = ["--replicas", "2", "--strategy", "external", "--step-in", "1m"];
    setup.does(&[&["create", "orders", "--partitions", "2"], &flags[..]].concat());

    let described = setup.part(&["describe", "orders"]);
    assert_eq!(described["resources"][0]["states"], json!(["leader=1", "follower=1"]));
    assert_eq!(described["planner"], Value::Null);
    assert_eq!(described["planner_due"], "orders was created");
    assert_eq!(described["step_in_ms"], 60_000);
}

#[test]
fn a_queue_is_peeked_at_purged_and_revived() {
    let setup = Setup::new(&[]);
    let run = |line: &str| setup.cluster.run(&line.split(' ').collect::<Vec<_>>()).status.code();
    let json = |line: &str| setup.cluster.json(&line.split(' ').collect::<Vec<_>>());
    for line in [
        "configure q --attempts 1",
        "put q one",
        "put q two",
        "put q urgent --priority 5",
        "put q later --delay 1h",
    ] {
        assert_eq!(run(&format!("queue {line}")), Some(0), "{line}");
    }
    assert_eq!(column(&json("queue peek q"), "data"), json!(["urgent", "one", "two"]));
    assert_eq!(column(&json("queue peek q --max 1"), "data"), json!(["urgent"]));

    for _ in 0..2 {
        assert_eq!(run("queue take q -- false"), Some(1));
    }
    assert_eq!(json("queue purge q"), json!({"purged": 2}));
    assert_eq!(run("queue dead revive q"), Some(2));
    assert_eq!(json("queue dead revive q --all"), json!({"revived": 2}));
    assert_eq!(column(&json("queue peek q"), "data"), json!(["urgent", "one"]));

    assert_eq!(json("queue purge q"), json!({"purged": 2}));
    assert_eq!(run("queue rm q"), Some(0));
    assert_eq!(run("queue peek q"), Some(6));
}

const SCENARIO: &str = r#"
resources = [{ name = "r", partitions = 2 }]
members = [{ id = "a", zone = "z" }, { id = "b", max = 1 }]
events = [{ lose = "a" }]
"#;

/// Records the problems, and wants both partitions on `b`, which has room for one.
const PLANNER: &str = r#"while read -r line; do
    echo "$line" >> problems
    printf '[{"resource":"r","partition":0,"members":["b"]},'
    echo '{"resource":"r","partition":1,"members":["b"]}]'
done"#;

#[test]
fn a_scenario_is_simulated_with_the_planner_of_a_user() {
    let dir = tempfile::tempdir().expect("a folder");
    fs::write(dir.path().join("s.toml"), SCENARIO).expect("writable");
    let run = |planner: &str| {
        let mut command = Command::new(BINARY);
        command.args(["part", "simulate", "s.toml", "-o", "json", "--planner", planner]);
        command.current_dir(dir.path()).output().expect("it runs")
    };

    let output = run(PLANNER);
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let rows: Value = serde_json::from_slice(&output.stdout).expect("JSON");
    assert_eq!(column(&rows, "refused"), json!([{"max": 1}, {"max": 1}]));
    assert_eq!(column(&rows, "moves"), json!([2, 0]));
    assert_eq!(column(&rows, "unassigned"), json!([0, 1]));

    let problems = fs::read_to_string(dir.path().join("problems")).expect("written");
    let problems: Vec<Value> = problems.lines().map(|line| line.parse().expect("JSON")).collect();
    let partitions = json!([
        {"epoch": "1", "leader": "b", "members": ["b"], "partition": 0},
        {"epoch": "1", "members": [], "partition": 1},
    ]);
    let after_the_loss = json!({
        "inputs": "0",
        "members": [{"drained": false, "id": "b", "max": 1, "number": 2, "present": true}],
        "resources": [{"partitions": partitions, "replicas": 1, "resource": "r", "weights": {}}],
    });
    assert_eq!(problems[0]["members"][0]["zone"], "z");
    assert_eq!(problems[1..], [after_the_loss]);

    for (planner, expected) in [
        ("true", "ended without an answer"),
        ("echo hello", "its answer is no plan"),
        (r#"echo '[{"resource":"r","partition":2,"members":[]}]'"#, "partition 2 of `r`"),
    ] {
        let output = run(planner);
        let message = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.code(), Some(1), "{message}");
        assert!(message.contains("at `start`") && message.contains(expected), "{message}");
    }
}
