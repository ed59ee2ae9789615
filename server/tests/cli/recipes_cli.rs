//! Tests the commands of the recipes with real processes: commands under locks, permits and
//! leadership, with holders and leaders that are killed; queues, barriers, counters, groups;
//! components; and refused input.
//!
//! Every test starts its own cluster, and kills its own processes by their ids. The tests only
//! check JSON, exit codes and the effects of commands, but not the output for people.

mod commands;
mod shadow;
mod terminal;
mod values;

use std::{
    fs,
    io::Write,
    path::{Path, PathBuf},
    process::{Child, ExitStatus, Stdio},
};

use rustix::process::{Signal, kill_process};
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::{
    dev,
    dev::{Dev, pid},
    support::wait,
};

/// A running `quorate` process, which is killed when this value is dropped.
struct Running(Child);

impl Running {
    fn start(cluster: &Dev, arguments: &[&str]) -> Self {
        let mut command = dev::with_default_signals();
        command
            .args(["--endpoints", &cluster.endpoints])
            .args(arguments)
            .env_remove("QUORATE_AUTH");
        Self(command.stdin(Stdio::null()).stdout(Stdio::piped()).spawn().expect("the binary runs"))
    }

    fn ended(mut self) -> ExitStatus {
        wait("the command exits", || self.0.try_wait().expect("ours").is_some());
        self.0.wait().expect("ours")
    }

    fn code(self) -> Option<i32> {
        self.ended().code()
    }

    fn send(&self, signal: Signal) {
        kill_process(pid(self.0.id().try_into().expect("a pid")), signal).expect("it runs");
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// A cluster, and a folder for the output of commands.
struct Setup {
    dir: TempDir,
    cluster: Dev,
}

impl Setup {
    fn new(flags: &[&str]) -> Self {
        let dir = tempfile::tempdir().expect("a folder");
        let cluster = Dev::start(&dir.path().join("data"), flags, true);
        Self { dir, cluster }
    }

    fn file(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    fn text(&self, name: &str) -> String {
        fs::read_to_string(self.file(name)).unwrap_or_default().trim().to_owned()
    }

    /// Waits until a command has written a whole line to this file, and returns it.
    fn written(&self, name: &str) -> String {
        let written = || fs::read_to_string(self.file(name)).is_ok_and(|text| text.ends_with('\n'));
        wait(name, written);
        self.text(name)
    }

    /// Returns a command that writes its token and process id, and runs until the file `<name>.go`
    /// exists.
    fn command_until_go_file(&self, name: &str) -> String {
        let file = |end: &str| self.file(&format!("{name}{end}")).display().to_string();
        let out = file("");
        let go = file(".go");
        format!(
            "echo $QUORATE_FENCING_TOKEN $$ > {out}; while [ ! -e {go} ]; do sleep 0.05; done; \
             exit 7"
        )
    }

    fn go(&self, name: &str) {
        fs::write(self.file(&format!("{name}.go")), "").expect("writable");
    }

    /// Returns the token and process id that such a command has written.
    fn token_and_pid(&self, name: &str) -> (u64, i32) {
        let text = self.written(name);
        let (token, pid) = text.split_once(' ').expect("two numbers");
        (token.parse().expect("a token"), pid.parse().expect("a pid"))
    }

    fn code(&self, arguments: &[&str]) -> Option<i32> {
        self.cluster.run(arguments).status.code()
    }

    /// Runs a command that must exit with this code, and returns its standard error.
    fn refused(&self, code: i32, arguments: &[&str]) -> String {
        let output = self.cluster.run(arguments);
        let message = String::from_utf8(output.stderr).expect("text");
        assert_eq!(output.status.code(), Some(code), "{arguments:?}: {message}");
        message
    }

    /// Waits until a listing has this number of rows with a state.
    fn until(&self, arguments: &[&str], state: &str, count: usize) {
        wait(state, || {
            let output = self.cluster.run(&[arguments, &["-o", "json"]].concat());
            let rows: Value = serde_json::from_slice(&output.stdout).unwrap_or_default();
            rows.as_array().is_some_and(|rows| {
                rows.iter().filter(|row| row["state"] == state).count() == count
            })
        });
    }
}

/// Checks that docs/recipes/upgrade.md shows the difference that `replay` has printed, apart from
/// its numbers and the name of the host.
fn assert_is_on_page(printed: &str) {
    let without_numbers = |text: &str| text.replace(|c: char| c.is_ascii_digit(), "");
    let start = printed.find("first entry that differs").expect("a difference");
    let host = format!(r#""host":"{}""#, rustix::system::uname().nodename().to_string_lossy());
    let block = format!("```\n{}```", &printed[start..]).replace(&host, r#""host":"vm""#);

    let page = include_str!("../../../docs/recipes/upgrade.md");
    assert!(without_numbers(page).contains(&without_numbers(&block)), "{printed}");
}

/// Waits until a process has exited, even if its parent hasn't read the exit code.
fn wait_for_exit(raw: i32) {
    let ended = || {
        let stat = fs::read_to_string(format!("/proc/{raw}/stat")).unwrap_or_default();
        stat.rsplit_once(") ").is_none_or(|(_, rest)| rest.starts_with('Z'))
    };
    wait("the command ends", ended);
}

#[test]
fn commands_take_turns_while_holders_and_leaders_are_killed() {
    let setup = Setup::new(&[]);
    let show = ["lock", "show", "nightly"];
    let run = |name: &str| {
        let command = setup.command_until_go_file(name);
        Running::start(
            &setup.cluster,
            &["lock", "run", "nightly", "--ttl", "3s", "--", "sh", "-c", &command],
        )
    };
    let first = run("first");
    let (token, _) = setup.token_and_pid("first");
    let second = run("second");
    setup.until(&show, "waits", 1);
    let third = run("third");
    setup.until(&show, "waits", 2);
    assert_eq!(
        setup.code(&["lock", "run", "nightly", "--timeout", "1s", "--", "true"]),
        Some(1),
        "not in time"
    );

    kill_process(pid(setup.cluster.pids[setup.cluster.leader() - 1]), Signal::KILL)
        .expect("the leader runs");
    setup.go("first");
    assert_eq!(first.code(), Some(7), "the exit code is the command's");
    let (next, holder_pid) = setup.token_and_pid("second");
    assert!(next > token, "{next} after {token}");

    // The system kills its command as well, and its session expires a little later.
    second.send(Signal::KILL);
    let _ = second.ended();
    wait_for_exit(holder_pid);
    let (last, _) = setup.token_and_pid("third");
    assert!(last > next, "{last} after {next}");
    setup.go("third");
    assert_eq!(third.code(), Some(7));
    assert_eq!(setup.cluster.json(&show), json!([]), "nothing is left of it");
}

#[test]
fn commands_exit_before_another_client_gets_what_they_hold() {
    let setup = Setup::new(&["--nodes", "1"]);
    let exits_on = |name: &str, signal: &str| {
        let out = setup.file(name);
        let ready = setup.file(&format!("{name}.ready"));
        let trap = format!(
            "trap 'echo signalled > {}; exit 3' {signal}; echo $$ > {}",
            out.display(),
            ready.display()
        );
        format!("{trap}; while :; do sleep 0.05; done")
    };

    let run = |key: &str, command: &str| {
        Running::start(
            &setup.cluster,
            &["lock", "run", key, "--ttl", "3s", "--", "sh", "-c", command],
        )
    };

    // The lock is broken: the command gets SIGTERM and exits.
    let broken = run("a", &exits_on("broken", "TERM"));
    setup.written("broken.ready");
    let rows = setup.cluster.json(&["lock", "break", "a", "--reason", "repair"]);
    assert_eq!(
        (rows[0]["state"].as_str(), rows.as_array().map(Vec::len)),
        (Some("broken"), Some(1)),
        "{rows}"
    );
    assert_eq!(broken.code(), Some(3));
    assert_eq!(setup.text("broken"), "signalled");
    assert!(
        setup.refused(6, &["lock", "break", "a", "--reason", "x"]).contains("nobody holds `a`")
    );

    // The command ignores SIGTERM, so it is killed.
    let stubborn = run("a", &exits_on("stubborn", "INT").replace("trap", "trap '' TERM; trap"));
    setup.written("stubborn.ready");
    setup.cluster.json(&["lock", "break", "a", "--reason", "repair"]);
    assert_eq!(stubborn.code(), Some(137));

    // `quorate` is interrupted: the command gets the signal, and the lock is free at once.
    let interrupted = run("a", &exits_on("interrupted", "INT"));
    setup.written("interrupted.ready");
    interrupted.send(Signal::INT);
    assert_eq!(interrupted.code(), Some(3));
    assert_eq!(setup.code(&["lock", "run", "a", "--timeout", "30s", "--", "true"]), Some(0));

    // `quorate` is interrupted while it waits: it leaves the queue at once.
    let holder = run("a", &setup.command_until_go_file("holder"));
    setup.written("holder");
    let waiter = run("a", "true");
    setup.until(&["lock", "show", "a"], "waits", 1);
    waiter.send(Signal::INT);
    assert_eq!(waiter.code(), Some(130));

    setup.until(&["lock", "show", "a"], "waits", 0);
    // The connection to the cluster is lost: the command gets SIGTERM and is then killed, although
    // `quorate` can't find out whether the session has expired.
    let cut = run("b", &exits_on("cut", "INT").replace("trap", "trap '' TERM; trap"));
    let command: i32 = setup.written("cut.ready").parse().expect("a pid");
    let node = pid(setup.cluster.pids[0]);
    kill_process(node, Signal::STOP).expect("it runs");
    wait_for_exit(command);
    kill_process(node, Signal::CONT).expect("it runs");
    assert_eq!(cut.code(), Some(137));

    drop(holder);
    // `quorate` is killed: everything that the command has started is killed, too.
    let started = setup.file("started").display().to_string();
    let killed = run("c", &format!("sleep 600 & echo $! > {started}; wait"));
    let started = setup.written("started").parse().expect("a pid");
    killed.send(Signal::KILL);
    wait_for_exit(started);

    // Commands that can't be executed.
    assert_eq!(setup.code(&["lock", "run", "c", "--", "/no/such/command"]), Some(127));
    assert_eq!(setup.code(&["lock", "run", "c", "--", "/dev/null"]), Some(126));
}

#[test]
fn queues_hand_out_work_until_it_is_done() {
    let setup = Setup::new(&["--nodes", "1"]);
    for (data, flags) in [("low", &[][..]), ("high", &["--priority", "5"]), ("{\"n\":1}", &[])] {
        let put = setup.cluster.json(&[&["queue", "put", "jobs", data], flags].concat());
        assert_eq!((put["ids"].as_array().map(Vec::len), &put["duplicates"]), (Some(1), &json!(0)));
    }
    let again = ["queue", "put", "jobs", "once", "--dedup", "k", "--delay", "1h"];
    assert_eq!(setup.cluster.json(&again)["duplicates"], 0);
    assert_eq!(setup.cluster.json(&again)["duplicates"], 1);
    let stats = setup.cluster.json(&["queue", "show", "jobs"]);
    assert_eq!(
        (&stats["ready"], &stats["delayed"], &stats["in_flight"]),
        (&json!(3), &json!(1), &json!(0)),
        "{stats}"
    );

    // The item with the highest priority comes first. The command reads it from standard input, and
    // gets the token.
    let out = setup.file("out");
    let work = format!(
        "cat > {0}; echo \" $QUORATE_ITEM_ATTEMPT ${{QUORATE_FENCING_TOKEN:+token}}\" >> {0}",
        out.display()
    );
    let take = |command: &str| {
        setup.code(&["queue", "take", "jobs", "--timeout", "30s", "--", "sh", "-c", command])
    };
    assert_eq!(take(&work), Some(0));
    assert_eq!(setup.text("out"), "high 1 token");
    // After a failure without a delay, the item is the first one in the queue again.
    assert_eq!(stats["retry_delay_ms"], 1_000);
    setup.cluster.json(&["queue", "configure", "jobs", "--retry-delay", "0s"]);
    assert_eq!(take("exit 9"), Some(9));
    assert_eq!(take(&work), Some(0));
    assert_eq!(setup.text("out"), "low 2 token");
    // The process is killed while it has an item: its session expires, and the item can be taken
    // again.
    let killed = Running::start(
        &setup.cluster,
        &[
            "queue",
            "take",
            "jobs",
            "--ttl",
            "2s",
            "--",
            "sh",
            "-c",
            &setup.command_until_go_file("worker"),
        ],
    );
    setup.written("worker");
    assert_eq!(setup.cluster.json(&["queue", "show", "jobs"])["in_flight"], 1);
    killed.send(Signal::KILL);
    let _ = killed.ended();
    assert_eq!(take(&work), Some(0));
    assert_eq!(setup.text("out"), "{\"n\":1} 2 token");
    assert_eq!(
        setup.code(&["queue", "take", "jobs", "--timeout", "1s"]),
        Some(1),
        "nothing is ready"
    );

    // A waiting process gets the next item.
    let waiting = Running::start(&setup.cluster, &["queue", "take", "jobs", "-o", "json"]);
    let waits = || setup.cluster.json(&["queue", "show", "jobs"])["takers"] == 1;
    wait("a taker", waits);
    setup.cluster.json(&["queue", "put", "jobs", "late"]);
    let mut waiting = waiting;
    let mut message = String::new();
    std::io::Read::read_to_string(&mut waiting.0.stdout.take().expect("piped"), &mut message)
        .expect("text");
    let item: Value = serde_json::from_str(&message).expect("JSON");
    assert_eq!((&item["data"], &item["attempt"]), (&json!("late"), &json!(1)), "{item}");
    assert_eq!(waiting.code(), Some(0));

    // After too many attempts, the item becomes a dead letter with the reason. It can be put back
    // into the queue.
    assert_eq!(
        setup.cluster.json(&["queue", "configure", "bad", "--attempts", "1", "--max", "1"])["attempts"],
        1
    );
    setup.cluster.json(&["queue", "put", "bad", "x"]);
    assert_eq!(setup.code(&["queue", "put", "bad", "y", "--timeout", "1s"]), Some(1), "it is full");
    assert_eq!(setup.code(&["queue", "take", "bad", "--", "sh", "-c", "exit 4"]), Some(4));
    let dead = setup.cluster.json(&["queue", "dead", "ls", "bad"]);
    assert_eq!(
        (&dead[0]["data"], &dead[0]["reason"]),
        (&json!("x"), &json!("exit code 4")),
        "{dead}"
    );
    let id = dead[0]["id"].as_str().expect("an id");
    assert_eq!(setup.code(&["queue", "dead", "revive", "bad", id]), Some(0));
    assert_eq!(setup.code(&["queue", "dead", "rm", "bad", id]), Some(6), "it is an item again");
    assert_eq!(setup.code(&["queue", "rm", "bad"]), Some(4), "it is in use");
    assert_eq!(setup.code(&["queue", "take", "bad"]), Some(0));
    assert_eq!(setup.code(&["queue", "rm", "bad"]), Some(0));
    assert_eq!(setup.code(&["queue", "show", "bad"]), Some(6));
}

#[test]
fn the_candidate_with_the_higher_priority_is_next_and_observers_see_every_change() {
    let setup = Setup::new(&["--nodes", "1"]);
    let mut observer =
        Running::start(&setup.cluster, &["elect", "observe", "web", "--count", "3", "-o", "json"]);
    let mut observed = std::io::BufReader::new(observer.0.stdout.take().expect("piped"));
    let mut next = || {
        let mut line = String::new();
        std::io::BufRead::read_line(&mut observed, &mut line).expect("text");
        serde_json::from_str::<Value>(&line).unwrap_or_else(|error| panic!("{error}: {line:?}"))
    };
    assert_eq!(next()["leader"], Value::Null);

    let candidate = |name: &str, priority: &str| {
        let command = setup.command_until_go_file(name);
        let flags =
            ["--id", name, "--priority", priority, "--data", name, "--", "sh", "-c", &command];
        Running::start(&setup.cluster, &[&["elect", "run", "web"][..], &flags].concat())
    };
    let first = candidate("one", "0");
    let (token, _) = setup.token_and_pid("one");
    let seen = next();
    assert_eq!(
        (&seen["leader"]["data"], &seen["leader"]["token"]),
        (&json!("one"), &json!(token.to_string())),
        "{seen}"
    );

    let second = candidate("two", "0");
    setup.until(&["elect", "show", "web"], "waits", 1);
    let third = candidate("three", "7");
    setup.until(&["elect", "show", "web"], "waits", 2);

    let deposed = setup.cluster.json(&["elect", "resign", "web", "--reason", "repair"]);
    assert_eq!(deposed["id"], "one");
    assert_eq!(first.code(), Some(143), "it got SIGTERM");
    let seen = next();
    assert_eq!(
        (&seen["leader"]["id"], &seen["reason"]),
        (&json!("three"), &json!("repair")),
        "{seen}"
    );
    assert_eq!(observer.code(), Some(0));

    setup.go("three");
    assert_eq!(third.code(), Some(7));
    setup.written("two");
    setup.go("two");
    assert_eq!(second.code(), Some(7));
}

#[test]
fn a_command_waits_until_a_semaphore_has_enough_permits() {
    let setup = Setup::new(&["--nodes", "1"]);
    let permits = |name: &str| {
        let command = setup.command_until_go_file(name);
        let flags = ["--permits", "2", "--limit", "3", "--", "sh", "-c", &command];
        Running::start(&setup.cluster, &[&["semaphore", "run", "gpu"][..], &flags].concat())
    };

    let first = permits("gpu-1");
    setup.written("gpu-1");
    let second = permits("gpu-2");
    setup.until(&["semaphore", "show", "gpu"], "waits", 1);
    assert!(!setup.file("gpu-2").exists());
    assert!(
        setup
            .refused(4, &["semaphore", "run", "gpu", "--limit", "9", "--", "true"])
            .contains("has 3 permits")
    );
    assert!(
        setup
            .refused(1, &["semaphore", "run", "gpu", "--permits", "4", "--", "true"])
            .contains("4 permits")
    );

    assert_eq!(
        setup.cluster.json(&["semaphore", "resize", "gpu", "4"]),
        json!({"limit": 4, "used": 4})
    );
    setup.written("gpu-2");
    ["gpu-1", "gpu-2"].into_iter().for_each(|name| setup.go(name));
    assert_eq!((first.code(), second.code()), (Some(7), Some(7)));
}

#[test]
fn no_process_passes_a_barrier_before_all_are_waiting() {
    let setup = Setup::new(&["--nodes", "1"]);
    let party = || Running::start(&setup.cluster, &["barrier", "wait", "ready", "--parties", "3"]);
    let parties = [party(), party()];
    let waiting =
        || setup.cluster.json(&["barrier", "show", "ready"])["rendez_vous"]["waiting"] == 2;
    wait("two wait", waiting);
    assert!(
        setup.refused(4, &["barrier", "wait", "ready", "--parties", "2"]).contains("3 parties")
    );
    assert_eq!(party().code(), Some(0));
    parties.into_iter().for_each(|party| assert_eq!(party.code(), Some(0)));
    assert_eq!(
        setup.code(&["barrier", "wait", "ready", "--parties", "2", "--timeout", "1s"]),
        Some(1)
    );

    let inside = |name: &str| {
        let command = setup.command_until_go_file(name);
        Running::start(
            &setup.cluster,
            &["barrier", "run", "all", "--parties", "2", "--", "sh", "-c", &command],
        )
    };
    let both = [inside("in-1"), inside("in-2")];
    for name in ["in-1", "in-2"] {
        setup.written(name);
    }
    ["in-1", "in-2"].into_iter().for_each(|name| setup.go(name));
    both.into_iter().for_each(|one| assert_eq!(one.code(), Some(7)));

    assert_eq!(setup.code(&["barrier", "close", "gate"]), Some(0));
    assert_eq!(setup.code(&["barrier", "pass", "gate", "--timeout", "1s"]), Some(1));
    assert_eq!(setup.code(&["barrier", "open", "gate"]), Some(0));
    assert_eq!(setup.code(&["barrier", "pass", "gate"]), Some(0));

    assert_eq!(setup.code(&["barrier", "latch", "set", "l", "2"]), Some(0));
    assert_eq!(setup.cluster.json(&["barrier", "latch", "down", "l"]), json!({"count": 1}));
    let waiter = Running::start(&setup.cluster, &["barrier", "latch", "wait", "l"]);
    assert_eq!(setup.cluster.json(&["barrier", "latch", "down", "l"]), json!({"count": 0}));
    assert_eq!(waiter.code(), Some(0));
}

#[test]
fn observers_of_a_group_see_who_joins_and_leaves_and_why() {
    let setup = Setup::new(&["--nodes", "1"]);
    let mut observer = Running::start(
        &setup.cluster,
        &["group", "observe", "workers", "--count", "4", "-o", "json"],
    );
    let mut observed = std::io::BufReader::new(observer.0.stdout.take().expect("piped"));
    let mut next = || {
        let mut line = String::new();
        std::io::BufRead::read_line(&mut observed, &mut line).expect("text");
        serde_json::from_str::<Value>(&line).unwrap_or_else(|error| panic!("{error}: {line:?}"))
    };
    assert_eq!(next(), json!({"event": "members", "members": []}));

    let join = [
        "group",
        "join",
        "workers",
        "--id",
        "w1",
        "--meta",
        r#"{"zone":"a"}"#,
        "--tag",
        "blue",
        "--ttl",
        "2s",
    ];
    let member = Running::start(&setup.cluster, &join);
    let seen = next();
    assert_eq!(
        (&seen["event"], &seen["member"]["meta"]),
        (&json!("joined"), &json!({"zone": "a"})),
        "{seen}"
    );
    assert_eq!(setup.cluster.json(&["group", "show", "workers", "--tag", "blue"])[0]["id"], "w1");
    assert_eq!(setup.cluster.json(&["group", "show", "workers", "--tag", "red"]), json!([]));
    assert!(
        setup.refused(4, &["group", "join", "workers", "--id", "w1"]).contains("another session")
    );

    member.send(Signal::INT);
    assert_eq!(member.code(), Some(0));
    let seen = next();
    assert_eq!((&seen["event"], &seen["reason"]), (&json!("left"), &json!("left")), "{seen}");

    let member = Running::start(&setup.cluster, &join);
    assert_eq!(next()["event"], "joined");
    assert_eq!(observer.code(), Some(0));
    assert_eq!(setup.code(&["group", "expel", "workers", "w1", "--reason", "too slow"]), Some(0));
    assert_eq!(member.code(), Some(1), "the membership is lost");
}

#[test]
fn counters_calls_and_components() {
    let setup = Setup::new(&["--nodes", "1"]);
    assert_eq!(setup.cluster.json(&["counter", "add", "n", "5"]), json!({"value": 5}));
    assert_eq!(setup.cluster.json(&["counter", "add", "n", "-2"]), json!({"value": 3}));
    setup.refused(1, &["counter", "add", "n", "--max", "3"]);
    assert!(setup.refused(4, &["counter", "set", "n", "9", "--expect", "4"]).contains("it is 3"));
    assert_eq!(setup.code(&["counter", "set", "n", "9", "--expect", "3"]), Some(0));
    assert_eq!(setup.cluster.json(&["counter", "get", "n"]), json!({"value": 9}));
    assert_eq!(setup.code(&["counter", "rm", "n"]), Some(0));
    assert_eq!(setup.code(&["counter", "get", "n"]), Some(6));
    assert_eq!(
        setup.cluster.json(&["counter", "ids", "orders", "--count", "2"]),
        json!(["1", "2"])
    );
    let bucket = ["counter", "take", "api", "--capacity", "1", "--refill", "1", "--per", "1h"];
    assert_eq!(setup.cluster.json(&bucket), json!({"left": 0}));
    assert!(setup.refused(1, &bucket).contains("try again in"));
    let version = setup.cluster.json(&[
        "counter",
        "value",
        "set",
        "v",
        r#"{"rate":5}"#,
        "--version",
        "0",
    ])["version"]
        .clone();
    assert_eq!(
        setup.cluster.json(&["counter", "value", "get", "v"]),
        json!({"value": {"rate": 5}, "version": version})
    );
    assert_eq!(setup.code(&["counter", "value", "set", "v", "x", "--version", "1"]), Some(4));
    assert_eq!(setup.code(&["counter", "value", "rm", "v"]), Some(0));

    // `call` works with any method of any recipe.
    let called = setup.cluster.json(&["call", "counter", "add", r#"{"key":"c"}"#]);
    assert_eq!(called["reply"], json!({"previous": 0, "value": 1}));
    assert_eq!(
        setup.cluster.json(&["query", "counter", "get", r#"{"key":"c"}"#])["reply"],
        json!({"value": 1})
    );

    // The standard recipes are active. If the component of one is removed, its methods fail,
    // because nothing else implements them.
    let listed = setup.cluster.json(&["recipe", "list"]);
    let names: Vec<&str> = listed
        .as_array()
        .expect("rows")
        .iter()
        .map(|row| row["instance"].as_str().expect("a name"))
        .collect();
    let standard = "assignment barrier counter election group lock queue semaphore settings";
    assert_eq!(names.join(" "), standard);
    let described = setup.cluster.json(&["recipe", "describe", "lock"]);
    assert_eq!(
        (&described["status"], &described["component"]["name"]),
        (&json!("active"), &json!("lock")),
        "{described}"
    );
    assert!(
        described["methods"]
            .as_array()
            .is_some_and(|methods| methods.iter().any(|method| method["method"] == "acquire"))
    );
    let run = ["lock", "run", "a", "--", "true"];
    assert_eq!(setup.code(&run), Some(0));
    for (command, status, code) in [
        ("suspend", "suspended", 1),
        ("resume", "active", 0),
        ("deactivate", "inactive", 1),
        ("activate", "active", 0),
    ] {
        assert_eq!(setup.cluster.json(&["recipe", command, "lock"])["status"], status);
        assert_eq!(setup.code(&run), Some(code), "{command}");
    }
    // Another instance of the same component has its own locks.
    assert_eq!(
        setup.cluster.json(&["recipe", "instance", "create", "team", "--of", "lock"])["status"],
        "active"
    );
    assert_eq!(setup.code(&["lock", "run", "a", "--instance", "team", "--", "true"]), Some(0));
    assert_eq!(setup.code(&["recipe", "instance", "create", "team", "--of", "lock"]), Some(4));
    assert_eq!(setup.code(&["recipe", "instance", "rm", "team"]), Some(0));
    assert_eq!(setup.code(&["lock", "run", "a", "--instance", "team", "--", "true"]), Some(6));
    // A component that isn't one of the standard recipes.
    let component = concat!(env!("CARGO_MANIFEST_DIR"), "/../plugins/host/tests/guests/basic.wasm");
    let installed = setup.cluster.json(&["recipe", "install", component]);
    assert_eq!(installed["name"], "basic");
    assert_eq!(setup.cluster.json(&["recipe", "activate", "basic"])["status"], "active");
    assert_eq!(setup.cluster.run(&["call", "basic", "echo", "hello"]).stdout, b"hello\n");
    assert_eq!(setup.code(&["call", "basic", "bad"]), Some(1), "it traps");
    let hash = installed["component"].as_str().expect("a hash");
    assert_eq!(setup.code(&["recipe", "uninstall", &hash[..10]]), Some(4), "it is in use");
    assert_eq!(setup.code(&["recipe", "rollback", "basic"]), Some(4), "it has had no other");
    assert_eq!(setup.code(&["recipe", "instance", "rm", "basic"]), Some(0));
    assert_eq!(setup.code(&["recipe", "uninstall", &hash[..10]]), Some(0));
    assert_eq!(setup.code(&["recipe", "activate", "basic"]), Some(6));
}

#[test]
fn a_recording_says_what_an_upgrade_would_change() {
    let setup = Setup::new(&["--nodes", "1"]);
    assert_eq!(setup.code(&["lock", "run", "a", "--", "true"]), Some(0));
    assert_eq!(setup.code(&["counter", "add", "n", "5"]), Some(0));
    let file = |name: &str| setup.file(name).display().to_string();
    let component = |path: &str| format!("{}/../plugins/{path}", env!("CARGO_MANIFEST_DIR"));
    let log = file("log");
    let lock = component("recipes/lock/lock.wasm");
    let broken = component("sim/broken-lock/broken-lock.wasm");
    let recording = setup.cluster.json(&["recipe", "record", &log]);
    assert_eq!(recording["after"], "0", "the log has its beginning: {recording}");
    assert!(setup.refused(4, &["recipe", "record", &log]).contains("--force"));
    assert_eq!(setup.code(&["recipe", "record", &log, "--force"]), Some(0));

    // These commands need no cluster.
    let replay = |arguments: &[&str]| {
        dev::quorate("", &[&["recipe", "replay"], arguments, &["-o", "json"]].concat())
    };
    let json = |output: &std::process::Output| {
        serde_json::from_slice::<Value>(&output.stdout).expect("JSON")
    };
    let same = replay(&[&log, "--against", &lock]);
    assert_eq!(same.status.code(), Some(0), "{}", String::from_utf8_lossy(&same.stderr));
    let report = json(&same);
    assert_eq!(
        (&report["instance"], &report["divergence"]),
        (&json!("lock"), &Value::Null),
        "{report}"
    );
    assert!(
        report["calls"].as_u64() >= Some(2) && report["recorded"] == report["against"],
        "{report}"
    );
    let differs = replay(&[&log, "--against", &broken, "--instance", "lock"]);
    assert_eq!(differs.status.code(), Some(1));
    let found = json(&differs)["divergence"].clone();
    assert_eq!(
        (&found["entry"], &found["method"], &found["arguments"]["key"]),
        (&json!("call"), &json!("acquire"), &json!("a")),
        "{found}"
    );
    assert!(found["zxid"].is_string() && found["session"].is_string(), "{found}");
    let count = |run: &str| found[run].as_array().map_or(0, Vec::len);
    assert!(count("recorded") > 0 && count("against") > 0, "{found}");
    // The same result as text for people.
    let output =
        setup.cluster.run(&["recipe", "replay", &log, "--against", &broken, "--instance", "lock"]);
    assert_is_on_page(&String::from_utf8_lossy(&output.stdout));

    // Files that aren't recordings, and damaged recordings.
    let refused = |code: i32, arguments: &[&str], text: &str| {
        let message = setup.refused(code, &[&["recipe", "replay"], arguments].concat());
        assert!(message.contains(text), "{arguments:?}: {message}");
    };
    refused(2, &[&log, "--against", &broken], "no instance broken-lock");
    refused(2, &[&lock, "--against", &lock], "not a recording");
    refused(2, &[&log, "--against", &log], "a node would refuse it");
    refused(2, &["/no/such/file", "--against", &lock], "/no/such/file");
    let mut bytes = fs::read(&log).expect("a file");
    fs::write(&log, &bytes[..bytes.len() - 1]).expect("writable");
    refused(1, &[&log, "--against", &lock], "cut off in entry");
    let middle = bytes.len() / 2;
    bytes[middle] ^= 1;
    fs::write(&log, &bytes).expect("writable");
    refused(1, &[&log, "--against", &lock], "damaged at entry");
}

#[test]
fn only_signed_components_are_installed_where_keys_are_trusted() {
    let keys = tempfile::tempdir().expect("a folder");
    let file = |name: &str| keys.path().join(name).display().to_string();
    let local = |code: i32, arguments: &[&str]| {
        let output = dev::quorate("", &[&["recipe"], arguments, &["-o", "json"]].concat());
        assert_eq!(output.status.code(), Some(code), "{}", String::from_utf8_lossy(&output.stderr));
        serde_json::from_slice::<Value>(&output.stdout).unwrap_or_default()
    };
    let ours =
        local(0, &["keygen", &file("ours")])["public_key"].as_str().expect("a key").to_owned();
    local(0, &["keygen", &file("theirs")]);
    local(4, &["keygen", &file("ours")]);
    let component = file("basic.wasm");
    let basic = concat!(env!("CARGO_MANIFEST_DIR"), "/../plugins/host/tests/guests/basic.wasm");
    fs::copy(basic, &component).expect("a copy");
    local(2, &["sign", &component, "--key", &component]);

    let dir = tempfile::tempdir().expect("a folder");
    let cluster = Dev::trusting(&dir.path().join("data"), &["--nodes", "1"], &ours);
    let setup = Setup { dir, cluster };
    let install = ["recipe", "install", &component];
    assert!(setup.refused(2, &install).contains("is not signed"));
    local(0, &["sign", &component, "--key", &file("theirs")]);
    assert!(setup.refused(2, &install).contains("not in this node's recipes.trusted_keys"));
    assert_eq!(local(0, &["sign", &component, "--key", &file("ours")])["public_key"], ours);
    assert_eq!(setup.cluster.json(&install)["name"], "basic");
    // The signature isn't valid for another component.
    let lock = concat!(env!("CARGO_MANIFEST_DIR"), "/../plugins/recipes/lock/lock.wasm");
    let signature = format!("{component}.sig");
    assert!(
        setup
            .refused(2, &["recipe", "install", lock, "--signature", &signature])
            .contains("not of this component")
    );
    assert!(
        setup.refused(2, &["recipe", "install", lock, "--signature", lock]).contains("lock.wasm")
    );
    assert!(
        setup
            .refused(2, &["recipe", "install", lock, "--signature", &file("gone")])
            .contains("gone")
    );
}

#[test]
fn bad_input_is_refused_by_name() {
    let setup = Setup::new(&["--nodes", "1"]);
    let bad = |arguments: &[&str], text: &str| {
        let message = setup.refused(2, arguments);
        assert!(message.contains(text), "{arguments:?}: {message}");
    };

    let long = "k".repeat(201);
    bad(&["lock", "run", "a/b", "--", "true"], "contains '/'");
    bad(&["lock", "run", &long, "--", "true"], "201 bytes, limit 200");
    bad(&["lock", "run", "", "--", "true"], "not empty");
    bad(&["lock", "run", "a", "--also", "a", "--", "true"], "named twice");
    bad(&["lock", "run", "a", "--ttl", "10ms", "--", "true"], "1s to 5m");
    bad(&["lock", "run", "a", "--timeout", "10", "--", "true"], "with its unit");
    bad(&["lock", "run", "a", "--meta", &"m".repeat(5000), "--", "true"], "limit 4096");
    bad(&["lock", "run", "a"], "COMMAND");
    bad(&["elect", "run", "a", "--priority", "1000", "--", "true"], "0 to 999");
    bad(&["elect", "run", "a", "--id", "a b", "--", "true"], "64 letters");
    bad(&["semaphore", "run", "a", "--permits", "0", "--", "true"], "1 to 1000000000");
    bad(&["barrier", "wait", "a", "--parties", "0"], "1 to 10000");
    bad(&["queue", "put", "a", &"m".repeat(70_000)], "limit 32768");
    bad(&["group", "join", "a", "--id", "w/1"], "contains '/'");
    bad(&["call", "counter", "nothing"], "no such method");
    bad(&["call", "counter", "add", "{"], "not JSON");
    bad(&["call", "counter", "add", r#"{"key":"a","more":1}"#], "unknown argument `more`");
    assert!(setup.refused(6, &["call", "nothing", "add"]).contains("no such recipe instance"));
    assert!(setup.refused(6, &["recipe", "describe", "nothing"]).contains("nothing"));

    bad(&["recipe", "uninstall", "xyz"], "no hash");
    let not_one = setup.file("not.wasm");
    let write = |bytes: &[u8]| {
        fs::File::create(&not_one).and_then(|mut file| file.write_all(bytes)).expect("writable")
    };
    let path = |path: &Path| path.display().to_string();
    write(b"hello");
    bad(&["recipe", "install", &path(&not_one)], "component");
    write(&vec![0; 5 << 20]);
    bad(&["recipe", "install", &path(&not_one)], "limit 4194304");
    assert_eq!(setup.code(&["recipe", "install", "/no/such/file"]), Some(1));
}
