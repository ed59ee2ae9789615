//! Tests `quorate part` with real processes: the commands as users type them, workers and
//! `part join` processes that are killed, and invalid input.
//!
//! Every test starts its own cluster, and kills its own processes by their ids. Not here: all
//! orders of events (plugins/recipes/assignment), the client (assignment.rs).

mod operating;

use std::{
    fs,
    os::unix::fs::PermissionsExt,
    path::PathBuf,
    process::{Child, Command, Stdio},
    time::Instant,
};

use rustix::process::{Signal, kill_process};
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::{
    dev,
    dev::{BINARY, Dev, pid},
    support::{TIMEOUT, wait},
};

/// Writes each order with its own process id to a file, and confirms it.
const WORKER: &str = r#"#!/bin/sh
echo "$QUORATE_MEMBER in $QUORATE_GROUP is $$"
while read -r line; do
    echo "$line" >> "$0.$QUORATE_MEMBER"
    echo "$line"
done
"#;

/// A cluster, and a folder with a worker.
struct Setup {
    dir: TempDir,
    cluster: Dev,
}

/// A running member. It is killed together with its worker when this value is dropped.
struct Member(Child);

impl Drop for Member {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

impl Member {
    fn send(&self, signal: Signal) {
        kill_process(pid(self.0.id().try_into().expect("a pid")), signal).expect("it runs");
    }

    fn code(mut self) -> Option<i32> {
        wait("the member stops", || self.0.try_wait().expect("ours").is_some());
        self.0.wait().expect("ours").code()
    }
}

impl Setup {
    fn new(flags: &[&str]) -> Self {
        let dir = tempfile::tempdir().expect("a folder");
        let worker = dir.path().join("worker.sh");
        fs::write(&worker, WORKER).expect("writable");
        fs::set_permissions(&worker, fs::Permissions::from_mode(0o755)).expect("ours");
        let cluster = Dev::start(&dir.path().join("data"), flags, true);
        Self { dir, cluster }
    }

    fn file(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    fn text(&self, name: &str) -> String {
        fs::read_to_string(self.file(name)).unwrap_or_default()
    }

    /// Starts `part join orders`. Its output is written to a file with the name of the member.
    fn join(&self, id: &str, flags: &[&str], command: &[&str]) -> Member {
        let out = fs::File::create(self.file(id)).expect("writable");
        let mut join = Command::new("env");
        join.args(["--default-signal", BINARY, "--endpoints", &self.cluster.endpoints]);
        join.args(["part", "join", "orders"]).args(flags);
        if !flags.contains(&"--id") {
            join.args(["--id", id]);
        }
        join.arg("--").args(command);
        Member(
            join.current_dir(self.dir.path())
                .stdin(Stdio::null())
                .stdout(out)
                .spawn()
                .expect("the binary runs"),
        )
    }

    fn part(&self, arguments: &[&str]) -> Value {
        self.cluster.json(&[&["part"], arguments].concat())
    }

    /// Runs a command that must succeed.
    fn does(&self, arguments: &[&str]) {
        self.refused(0, arguments);
    }

    /// Runs a command that must exit with this code, and returns its standard error.
    fn refused(&self, code: i32, arguments: &[&str]) -> String {
        let output = self.cluster.run(&[&["part"], arguments].concat());
        let message = String::from_utf8(output.stderr).expect("text");
        assert_eq!(output.status.code(), Some(code), "{arguments:?}: {message}");
        message
    }

    /// Waits until every partition is led by one of these members and isn't moving.
    fn settled(&self, members: &[&str]) -> Vec<Value> {
        let mut rows = Vec::new();
        let is_good = |row: &Value| {
            row["moves_to"].is_null()
                && row["leader"].as_str().is_some_and(|leader| members.contains(&leader))
        };
        let deadline = Instant::now() + TIMEOUT;
        while rows.is_empty() || !rows.iter().all(is_good) {
            let bad = rows.iter().find(|row| !is_good(row));
            assert!(Instant::now() < deadline, "not settled on {members:?}: {bad:?}");
            rows = self.part(&["ls", "orders"]).as_array().expect("rows").clone();
        }
        rows
    }
}

fn count(rows: &[Value], member: &str) -> usize {
    rows.iter().filter(|row| row["leader"] == member).count()
}

/// Runs the commands of the documentation.
#[test]
fn partitions_are_created_worked_on_explained_and_moved_as_typed() {
    let setup = Setup::new(&[]);
    setup.does(&[
        "create",
        "orders",
        "--partitions",
        "64",
        "--replicas",
        "2",
        "--strategy",
        "sticky",
        "--spread",
        "zone",
    ]);
    let _w1 = setup.join("w1", &["--meta", "zone=a,capacity=4"], &["./worker.sh"]);
    let _w2 = setup.join("w2", &["--meta", "zone=b,capacity=4,address=h2:9092"], &["./worker.sh"]);
    let _w3 = setup.join("w3", &["--meta", "zone=b,capacity=4"], &["./worker.sh"]);
    wait("three members", || {
        setup.part(&["members", "orders"]).as_array().is_some_and(|members| members.len() == 3)
    });
    let rows = setup.settled(&["w1", "w2", "w3"]);
    assert_eq!(rows.len(), 64);
    // Each partition has a replica in both zones, and w1 is the only member in its zone.
    assert!(rows.iter().all(|row| {
        row["members"].as_array().is_some_and(|members| members.contains(&json!("w1")))
    }));
    // Other output of a worker is passed on, but its confirmations aren't.
    assert!(setup.text("w1").starts_with("w1 in orders is "), "{}", setup.text("w1"));
    assert_eq!(setup.text("w1").lines().count(), 1);

    let described = setup.part(&["describe", "orders"]);
    assert_eq!(described["resources"][0]["partitions"], 64);
    assert_eq!(described["members"].as_array().map(Vec::len), Some(3));
    let why = setup.part(&["why", "orders", "17"]);
    assert_eq!(
        (&why["condition"], why["members"].as_array().map(Vec::len)),
        (&json!("settled"), Some(2))
    );
    let route = setup.part(&["route", "orders", "--key", "customer-42"]);
    let partition = route["partition"]
        .as_u64()
        .and_then(|partition| usize::try_from(partition).ok())
        .expect("a number");
    assert_eq!(
        (&route["owner"], &route["epoch"]),
        (&rows[partition]["leader"], &rows[partition]["epoch"])
    );

    // `plan` changes nothing. Without w2, everything in zone b is on w3.
    let plan = setup.part(&["plan", "orders", "--drain", "w2"]);
    assert_eq!(plan["after"]["moves"], 32);
    assert!(
        plan["moves"]
            .as_array()
            .is_some_and(|moves| moves.iter().any(|one| one["reason"] == "drained"))
    );
    assert_eq!(setup.part(&["plan", "orders"])["moves"], json!([]));
    setup.does(&["stoppable", "orders", "w2"]);
    assert!(
        setup.refused(1, &["stoppable", "orders", "w1"]).contains("rules"),
        "its zone has no other member"
    );
    setup.does(&["drain", "orders", "w2", "--wait"]);
    setup.settled(&["w1", "w3"]);
    setup.does(&["drain", "orders", "w2", "--undo"]);
    let rows = setup.settled(&["w1", "w2", "w3"]);
    let other = if rows[17]["leader"] == "w1" { "w2" } else { "w1" };
    setup.does(&["pin", "orders", "17", other]);
    wait("the pin", || setup.part(&["ls", "orders"])[17]["leader"] == other);
    setup.does(&["pin", "orders", "17", "--remove"]);
    setup.does(&["freeze", "orders"]);
    setup.does(&["maintenance", "on"]);
    let groups = setup.part(&["ls"]);
    assert_eq!((&groups[0]["maintenance"], &groups[0]["frozen"]), (&json!("manual"), &json!(true)));
    setup.does(&["maintenance", "off"]);
    setup.does(&["freeze", "orders", "--undo"]);

    setup.does(&["offsets", "commit", "orders", "17", "4711"]);
    setup.does(&["offsets", "end", "orders", "17", "4800"]);
    let offset = json!({"partition": 17, "offset": 4711, "end": 4800, "lag": 89});
    assert_eq!(setup.part(&["offsets", "ls", "orders"])[17], offset);
    assert!(setup.refused(4, &["offsets", "commit", "orders", "17", "12"]).contains("4711"));
    setup.does(&["offsets", "commit", "orders", "17", "12", "--rewind"]);
    setup.refused(4, &["offsets", "commit", "orders", "17", "4712", "--epoch", "1"]);
}

#[test]
fn after_any_kill_others_get_the_partitions_and_no_worker_is_left() {
    let setup = Setup::new(&[]);
    setup.does(&["create", "orders", "--partitions", "10"]);
    let flags = ["--ttl", "2s"];
    let w1 = setup.join("w1", &flags, &["./worker.sh"]);
    let w2 = setup.join("w2", &flags, &["./worker.sh"]);
    let rows = {
        wait("both share", || {
            let rows = setup.settled(&["w1", "w2"]);
            count(&rows, "w1") == 5 && count(&rows, "w2") == 5
        });
        setup.settled(&["w1", "w2"])
    };
    let worker = |id: &str| -> i32 {
        let text = setup.text(id);
        text.lines()
            .next()
            .and_then(|line| line.rsplit(' ').next()?.parse().ok())
            .expect("it says its pid")
    };

    // `part join` is killed, and so is the cluster's leader: the worker is stopped, too.
    let orphan = worker("w1");
    kill_process(pid(setup.cluster.pids[setup.cluster.leader() - 1]), Signal::KILL)
        .expect("it runs");
    w1.send(Signal::KILL);
    let after = setup.settled(&["w2"]);
    assert!(!is_running(orphan), "the worker is killed before others get its partitions");

    for (before, after) in rows.iter().zip(&after).filter(|(before, _)| before["leader"] == "w1") {
        let epoch = |row: &Value| {
            row["epoch"].as_str().and_then(|epoch| epoch.parse::<u64>().ok()).expect("an epoch")
        };
        assert!(epoch(after) > epoch(before), "a new owner has a new epoch");
    }

    // The worker is killed: the member leaves, with the worker's exit code.
    let _w3 = setup.join("w3", &flags, &["./worker.sh"]);
    setup.settled(&["w2", "w3"]);
    kill_process(pid(worker("w2")), Signal::KILL).expect("it runs");
    assert_eq!(w2.code(), Some(137));
    setup.settled(&["w3"]);
}

fn is_running(raw: i32) -> bool {
    let stat = fs::read_to_string(format!("/proc/{raw}/stat")).unwrap_or_default();
    stat.rsplit_once(") ").is_some_and(|(_, rest)| !rest.starts_with('Z'))
}

#[test]
fn a_member_that_drains_hands_over_all_partitions_before_its_worker_stops() {
    let setup = Setup::new(&["--nodes", "1"]);
    setup.does(&["create", "orders", "--partitions", "10"]);
    let w1 = setup.join("w1", &["--drain"], &["./worker.sh"]);
    setup.settled(&["w1"]);
    let _w2 = setup.join("w2", &[], &["sh", "-c", "while read -r line; do echo \"$line\"; done"]);
    wait("w2 takes part", || count(&setup.settled(&["w1", "w2"]), "w2") == 5);
    w1.send(Signal::TERM);
    assert_eq!(w1.code(), Some(143));

    setup.settled(&["w2"]);
    let orders = setup.text("worker.sh.w1");
    let last = |partition: usize| {
        let name = format!("\"partition\":{partition},");
        orders.lines().rfind(|line| line.contains(&name)).unwrap_or_default().to_owned()
    };
    assert!(
        (0..10).all(|partition| last(partition).contains("release")),
        "each was released in good order:\n{orders}"
    );
}

#[test]
fn a_program_reads_the_orders_of_a_new_session_and_none_of_the_one_before() {
    let setup = Setup::new(&["--nodes", "1"]);
    setup.does(&["create", "orders", "--partitions", "10"]);
    let _w1 = setup.join("w1", &[], &["./worker.sh"]);
    let before = setup.settled(&["w1"]);
    let w1 = setup.join("w1-again", &["--id", "w1", "--takeover"], &[]);
    wait("its orders", || setup.text("w1-again").lines().count() >= 10);
    let orders = setup.text("w1-again");
    for line in orders.lines() {
        let order: Value = serde_json::from_str(line).expect("JSON");
        let partition = order["partition"]
            .as_u64()
            .and_then(|number| usize::try_from(number).ok())
            .expect("a number");
        assert_ne!(
            order["epoch"], before[partition]["epoch"],
            "the older session may still work in that epoch"
        );
    }

    w1.send(Signal::INT);
    assert_eq!(w1.code(), Some(0));
}

#[test]
fn a_restart_within_the_grace_moves_nothing() {
    let setup = Setup::new(&["--nodes", "1"]);
    setup.does(&["create", "orders", "--partitions", "10"]);
    let flags = ["--grace", "5m"];
    let w1 = setup.join("w1", &flags, &["./worker.sh"]);
    let _w2 = setup.join("w2", &flags, &["./worker.sh"]);
    wait("both share", || count(&setup.settled(&["w1", "w2"]), "w2") == 5);
    let leaders =
        |rows: Vec<Value>| rows.into_iter().map(|row| row["leader"].clone()).collect::<Vec<_>>();
    let before = leaders(setup.settled(&["w1", "w2"]));

    w1.send(Signal::TERM);
    assert_eq!(w1.code(), Some(143));
    let _w1 = setup.join("w1", &flags, &["./worker.sh"]);
    wait("w1 is back", || {
        setup
            .part(&["members", "orders"])
            .as_array()
            .is_some_and(|all| all.iter().all(|one| one["state"] == "present"))
    });
    assert_eq!(leaders(setup.settled(&["w1", "w2"])), before);
}

#[test]
fn what_is_refused_names_the_thing_and_the_next_step() {
    let setup = Setup::new(&["--nodes", "1"]);
    setup.does(&["create", "orders", "--partitions", "6"]);
    setup.does(&["create", "shop/a", "--partitions", "2"]);
    setup.does(&["create", "shop/b", "--partitions", "2"]);
    for (code, arguments, expected) in [
        (2, &["create", "x", "--partitions", "0"][..], "partitions"),
        (2, &["create", "x", "--partitions", "9", "--strategy", "fair"], "no strategy `fair`"),
        (2, &["create", "x", "--partitions", "9", "--spread", "moon"], "spread"),
        (2, &["create", "a/b/c", "--partitions", "9"], "GROUP/RESOURCE"),
        (4, &["create", "orders", "--partitions", "6"], "configure"),
        (4, &["configure", "orders", "--partitions", "5"], "none can be removed"),
        (2, &["configure", "orders"], "no setting"),
        (6, &["ls", "nothing"], "no group `nothing`"),
        (6, &["ls", "orders/x"], "it has orders"),
        (6, &["why", "orders", "6"], "from 0 to 5"),
        (2, &["why", "shop", "0"], "shop/a, shop/b"),
        (6, &["route", "orders", "--key", "k"], "no owner"),
        (6, &["plan", "orders", "--drain", "w9"], "no member `w9`"),
        (6, &["drain", "orders", "w9"], "no member `w9`"),
        (6, &["stoppable", "orders", "w9"], "no member `w9`"),
        (6, &["pin", "orders", "1", "w9"], "no member `w9`"),
        (6, &["offsets", "commit", "orders", "1", "5"], "no owner yet"),
        (2, &["weigh", "orders", "1,x"], "weight 1 is `x`"),
        (4, &["delete", "shop"], "--all"),
        (6, &["join", "nothing", "--id", "w1", "--", "true"], "no group `nothing`"),
        (2, &["join", "orders", "--id", "w1", "--meta", "capacity=x", "--", "true"], "capacity"),
        (127, &["join", "orders", "--id", "w1", "--", "./nothing"], "./nothing"),
    ] {
        let message = setup.refused(code, arguments);
        assert!(message.contains(expected), "{arguments:?}: {message}");
    }

    setup.does(&["delete", "shop", "--all"]);
    setup.does(&["delete", "orders"]);
    assert_eq!(setup.part(&["ls"]), json!([]));
}

#[test]
fn scenarios_are_simulated_without_a_cluster() {
    let example = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/recipes/scenario.toml");
    let run = |file: &str| {
        Command::new(BINARY)
            .args(["part", "simulate", file, "-o", "json"])
            .output()
            .expect("it runs")
    };

    let output = run(example);
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let rows: Value = serde_json::from_slice(&output.stdout).expect("JSON");
    let seen = |at: usize, name: &str| rows[at][name].clone();
    assert_eq!((seen(1, "event"), seen(1, "moves")), (json!("rolling restart"), json!(0)));
    assert_eq!((seen(3, "event"), seen(3, "unavailable")), (json!("lose zone b"), json!(0)));
    assert!(rows.as_array().is_some_and(|rows| rows.iter().all(|row| row["unassigned"] == 0)));

    let dir = tempfile::tempdir().expect("a folder");
    let file = dir.path().join("wrong.toml");
    let wrong = fs::read_to_string(example)
        .expect("it is there")
        .replace("lose-zone = \"b\"", "lose-zone = \"x\"");
    fs::write(&file, wrong).expect("writable");
    let output = run(&file.display().to_string());
    let message = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(2), "{message}");
    assert!(
        message.contains("wrong.toml: line 3") && message.contains("there are a, b, c"),
        "{message}"
    );
}

/// Version 1.0.0 of the recipe accepts a group that it can't plan.
#[test]
fn a_group_without_a_plan_is_reported_by_every_node_until_a_newer_recipe_plans_it() {
    let dir = tempfile::tempdir().expect("a folder");
    let cluster = Dev::start(&dir.path().join("data"), &[], false);
    let setup = Setup { dir, cluster };
    let activate = |component: &str| {
        let installed = setup.cluster.json(&[
            "recipe",
            "install",
            &format!("{}/{component}", env!("CARGO_MANIFEST_DIR")),
        ]);
        setup.cluster.json(&[
            "recipe",
            "activate",
            "assignment",
            "--component",
            installed["component"].as_str().expect("a hash"),
        ]);
    };
    activate("tests/released/05db317/assignment.wasm");
    for at in 0..4 {
        setup.does(&["create", &format!("orders/r{at}"), "--partitions", "25000"]);
    }
    let _member = setup.join("w", &[], &["cat"]);

    let warning = "the group `orders` of the recipe `assignment` has no plan: ";
    let output = |endpoint: &str, arguments: &[&str]| {
        let output = dev::quorate(endpoint, arguments);
        (output.status.code(), String::from_utf8(output.stdout).expect("text"))
    };
    let endpoints: Vec<&str> = setup.cluster.endpoints.split(',').collect();
    assert_eq!(endpoints.len(), 3);
    for endpoint in &endpoints {
        wait("the status warns", || output(endpoint, &["cluster", "status"]).1.contains(warning));
        let (code, findings) = output(endpoint, &["check"]);
        assert!(code == Some(1) && findings.contains(warning), "{code:?}: {findings}");
    }

    let reason = setup.part(&["describe", "orders"])["no_plan"].clone();
    assert!(
        reason
            .as_str()
            .is_some_and(|reason| reason.contains("activate") && !reason.starts_with(';')),
        "{reason}"
    );
    let why = setup.part(&["why", "orders/r0", "0"]);
    assert_eq!(
        (&why["no_plan"], &why["condition"]),
        (&reason, &json!("no owner yet: it waits for a plan"))
    );

    activate("../plugins/recipes/assignment/assignment.wasm");
    wait("the warning ends", || !output(endpoints[0], &["cluster", "status"]).1.contains(warning));
    wait("it has an owner", || setup.part(&["why", "orders/r0", "0"])["leader"] == "w");
}

#[test]
fn a_follower_that_has_replaced_another_counts_for_stoppable() {
    let setup = Setup::new(&[]);
    setup.does(&["create", "orders", "--partitions", "12", "--replicas", "2"]);
    let _first = ["w1", "w2"].map(|id| setup.join(id, &[], &["cat"]));
    let has_replicas = |id: &str| {
        let members = setup.part(&["members", "orders"]);
        members
            .as_array()
            .expect("rows")
            .iter()
            .any(|row| row["id"] == id && row["replicas"].as_u64() >= Some(8))
    };
    wait("two members have all", || has_replicas("w1") && has_replicas("w2"));

    let _third = setup.join("w3", &[], &["cat"]);
    wait("the third has its share", || has_replicas("w3"));
    setup.settled(&["w1", "w2", "w3"]);
    for id in ["w1", "w2", "w3"] {
        setup.does(&["stoppable", "orders", id]);
    }
}
