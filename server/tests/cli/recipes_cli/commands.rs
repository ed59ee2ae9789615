//! Tests commands that run while a lock or something similar is held. It is held until the last
//! process of the command's group has exited, even if processes are stopped, frozen or killed.
//! Signals are passed on to the command.

use std::{
    fs,
    net::TcpListener,
    process::{Command, Stdio},
};

use rustix::process::Signal;
use serde_json::json;

use super::{Running, Setup, wait_for_exit};
use crate::{
    dev::{self, BINARY},
    support::wait,
};

/// Returns a shell command that starts a worker in the background and exits. The worker writes its
/// process id to the file `name`, and runs until the file `<name>.go` exists.
fn leaves_worker(setup: &Setup, name: &str) -> String {
    let file = setup.file(name).display().to_string();
    let go = setup.file(&format!("{name}.go")).display().to_string();
    format!(
        "sh -c 'trap \"\" TERM; echo $$ > {file}.new; mv {file}.new {file}; while [ ! -e {go} ]; \
         do sleep 0.05; done' & while [ ! -e {file} ]; do sleep 0.05; done"
    )
}

#[test]
fn what_is_held_is_held_until_the_whole_process_group_is_gone() {
    let setup = Setup::new(&["--nodes", "1"]);
    setup.cluster.json(&["queue", "put", "jobs", "x"]);
    let commands: [(&str, &[&str]); 6] = [
        ("lock", &["lock", "run", "a"]),
        ("semaphore", &["semaphore", "run", "a", "--limit", "1"]),
        ("elect", &["elect", "run", "a"]),
        ("queue", &["queue", "take", "jobs"]),
        ("group", &["group", "join", "g", "--id", "w"]),
        ("barrier", &["barrier", "run", "a", "--parties", "1"]),
    ];
    let started = commands.map(|(name, arguments)| {
        let command = leaves_worker(&setup, name);
        (name, Running::start(&setup.cluster, &[arguments, &["--", "sh", "-c", &command]].concat()))
    });

    for (name, _) in &started {
        setup.written(name);
    }

    // The first processes of the groups have exited, or will in a moment.
    assert_eq!(setup.code(&["lock", "run", "a", "--timeout", "1s", "--", "true"]), Some(1));
    assert_eq!(setup.code(&["semaphore", "run", "a", "--timeout", "1s", "--", "true"]), Some(1));
    assert_eq!(setup.cluster.json(&["queue", "show", "jobs"])["in_flight"], 1);
    assert_eq!(setup.cluster.json(&["group", "show", "g"])[0]["id"], "w");

    for (name, running) in started {
        setup.go(name);
        assert_eq!(running.code(), Some(0), "{name}: the exit code is that of the first process");
    }
    assert_eq!(setup.code(&["lock", "run", "a", "--timeout", "30s", "--", "true"]), Some(0));
    assert_eq!(
        setup.code(&["queue", "take", "jobs", "--timeout", "1s"]),
        Some(1),
        "it is acknowledged"
    );
}

#[test]
fn workers_that_ignore_sigterm_are_killed_before_another_holds_the_lock() {
    let setup = Setup::new(&["--nodes", "1"]);
    let run = |key: &str, name: &str| {
        let command = format!("{}; wait", leaves_worker(&setup, name));
        let running = Running::start(
            &setup.cluster,
            &["lock", "run", key, "--ttl", "3s", "--", "sh", "-c", &command],
        );
        let worker: i32 = setup.written(name).parse().expect("a pid");
        (running, worker)
    };

    // SIGTERM stops the shell, but not its worker, so the lock is still held.
    let (obedient, _) = run("a", "finish");
    obedient.send(Signal::TERM);
    assert_eq!(setup.code(&["lock", "run", "a", "--timeout", "1s", "--", "true"]), Some(1));

    setup.go("finish");
    assert_eq!(obedient.code(), Some(143));

    // The lock is broken: the worker is killed soon afterwards.
    let (broken, worker) = run("a", "broken");
    setup.cluster.json(&["lock", "break", "a", "--reason", "repair"]);
    wait_for_exit(worker);
    assert_eq!(broken.code(), Some(143));

    // The connection to the cluster is lost: the worker is killed, although `quorate` can't find
    // out whether the session has expired.
    let (cut, worker) = run("a", "cut");
    let node = dev::pid(setup.cluster.pids[0]);
    rustix::process::kill_process(node, Signal::STOP).expect("it runs");
    wait_for_exit(worker);
    rustix::process::kill_process(node, Signal::CONT).expect("it runs");
    assert_eq!(cut.code(), Some(143));
}

/// While a machine swaps, or because of a debugger or `kill -STOP`, `quorate` can't check the
/// deadline.
#[test]
fn a_command_is_killed_before_another_holds_the_lock_of_its_frozen_parent() {
    let setup = Setup::new(&["--nodes", "1"]);
    let run = |ttl: &str, command: &str| {
        Running::start(
            &setup.cluster,
            &["lock", "run", "a", "--ttl", ttl, "--", "sh", "-c", command],
        )
    };

    let frozen = run("2s", &setup.command_until_go_file("old"));
    let (_, old) = setup.token_and_pid("old");
    frozen.send(Signal::STOP);
    let next = setup.file("next").display().to_string();
    let next =
        run("2s", &format!("if [ -d /proc/{old} ]; then echo both; else echo alone; fi > {next}"));
    assert_eq!(next.code(), Some(0));
    assert_eq!(setup.text("next"), "alone");

    frozen.send(Signal::CONT);
    assert_eq!(frozen.code(), Some(137));

    // `quorate` is stopped only for a moment: the command stops and continues together with it. On
    // a busy machine this may take seconds. The shell must not start a process in the meantime: if
    // one is stopped before it runs its program, the shell doesn't stop.
    let token_file = setup.file("short").display().to_string();
    let go = setup.file("short.go").display().to_string();
    let short = run(
        "1m",
        &format!(
            "mkfifo {go}; echo $QUORATE_FENCING_TOKEN $$ > {token_file}; read line < {go}; exit 7"
        ),
    );
    let (_, command) = setup.token_and_pid("short");
    let state = || fs::read_to_string(format!("/proc/{command}/stat")).unwrap_or_default();

    short.send(Signal::STOP);
    wait("the command is stopped", || state().contains(") T "));
    short.send(Signal::CONT);
    setup.go("short");
    assert_eq!(short.code(), Some(7));
}

#[test]
fn the_end_of_the_keeper_is_the_end_of_its_command() {
    let setup = Setup::new(&["--nodes", "1"]);
    let running = Running::start(
        &setup.cluster,
        &["lock", "run", "a", "--", "sh", "-c", &setup.command_until_go_file("x")],
    );
    let (_, command) = setup.token_and_pid("x");
    let stat = fs::read_to_string(format!("/proc/{command}/stat")).expect("it runs");
    let keeper = stat
        .rsplit_once(") ")
        .and_then(|(_, rest)| rest.split(' ').nth(1)?.parse().ok())
        .expect("a parent");
    rustix::process::kill_process(dev::pid(keeper), Signal::KILL).expect("it runs");
    wait_for_exit(command);
    assert_eq!(running.code(), Some(137));
}

#[test]
fn signals_are_passed_to_the_command_or_stay_ignored() {
    let setup = Setup::new(&["--nodes", "1"]);
    let file = |name: &str| setup.file(name).display().to_string();

    // Signals for which the command has a handler reach it, and stop nothing.
    let output_file = file("said");
    let traps = format!(
        "trap 'echo again > {output_file}' USR1; trap 'exit 4' ALRM; echo > {}; while :; do sleep \
         0.05; done",
        file("ready")
    );
    let running = Running::start(&setup.cluster, &["lock", "run", "a", "--", "sh", "-c", &traps]);
    setup.written("ready");
    running.send(Signal::USR1);
    assert_eq!(setup.written("said"), "again");

    running.send(Signal::ALARM);
    assert_eq!(running.code(), Some(4));

    // Like under `nohup`: neither `quorate` nor the command exits.
    let mut command = Command::new("env");
    command.args([
        "--ignore-signal=HUP",
        BINARY,
        "--endpoints",
        &setup.cluster.endpoints,
        "lock",
        "run",
        "a",
        "--",
        "sh",
        "-c",
    ]);

    let survives = format!("kill -HUP $$; {}", setup.command_until_go_file("nohup"));
    let running = Running(command.arg(survives).stdin(Stdio::null()).spawn().expect("it runs"));
    setup.written("nohup");
    running.send(Signal::HUP);
    setup.go("nohup");
    assert_eq!(running.code(), Some(7));
}

#[test]
fn a_signal_ends_a_command_that_is_still_connecting() {
    // This server accepts connections, but never answers.
    let silent = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let address = silent.local_addr().expect("bound").to_string();
    for (signal, code) in [(Signal::INT, 130), (Signal::TERM, 143)] {
        for arguments in [
            &["lock", "run", "a", "--", "true"][..],
            &["queue", "put", "a", "x"],
            &["barrier", "pass", "a"],
        ] {
            let mut command = dev::with_default_signals();
            let child = command
                .args(["--endpoints", &address])
                .args(arguments)
                .stdin(Stdio::null())
                .spawn();
            let running = Running(child.expect("the binary runs"));
            let _connection = silent.accept().expect("the command connects");
            running.send(signal);
            assert_eq!(running.code(), Some(code), "{arguments:?}");
        }
    }
}

#[test]
fn a_consumer_continues_after_any_exit_code_and_stops_when_it_is_asked_to() {
    let setup = Setup::new(&["--nodes", "1"]);
    for item in ["255", "kill", "last"] {
        setup.cluster.json(&["queue", "put", "jobs", item]);
    }
    setup.cluster.json(&["queue", "configure", "jobs", "--attempts", "1"]);
    let ready = setup.file("ready").display().to_string();

    // On SIGTERM, the command finishes its work and exits with 0, like services do.
    let work = format!(
        "read item; case $item in 255) exit 255;; kill) kill -KILL $$;; esac; \
         trap 'exit 0' TERM; echo > {ready}; while :; do sleep 0.05; done"
    );
    let consumer = Running::start(
        &setup.cluster,
        &["queue", "take", "jobs", "--forever", "--", "sh", "-c", &work],
    );

    setup.written("ready");
    consumer.send(Signal::TERM);
    assert_eq!(consumer.code(), Some(0));
    let stats = setup.cluster.json(&["queue", "show", "jobs"]);
    assert_eq!(
        (&stats["dead"], &stats["ready"], &stats["in_flight"]),
        (&json!(2), &json!(0), &json!(0)),
        "{stats}"
    );
}

#[test]
fn a_stopped_consumer_uses_no_attempt_and_a_failed_one_waits_for_the_retry_delay() {
    let setup = Setup::new(&["--nodes", "1"]);
    let settings = setup.cluster.json(&[
        "queue",
        "configure",
        "jobs",
        "--retry-delay",
        "10m",
        "--retry-delay-max",
        "20m",
    ]);
    assert_eq!(
        (&settings["retry_delay_ms"], &settings["retry_delay_max_ms"]),
        (&json!(600_000), &json!(1_200_000))
    );
    setup.cluster.json(&["queue", "put", "jobs", "x"]);

    let work = format!("echo > {}; exec sleep 600", setup.file("ready").display());
    let consumer =
        Running::start(&setup.cluster, &["queue", "take", "jobs", "--", "sh", "-c", &work]);
    setup.written("ready");
    consumer.send(Signal::TERM);
    assert_eq!(consumer.code(), Some(143));

    let take = ["queue", "take", "jobs", "--timeout", "30s"];
    let exit_with_attempt = ["--", "sh", "-c", "exit $((10 + QUORATE_ITEM_ATTEMPT))"];
    assert_eq!(
        setup.code(&[&take[..], &["--retry-after", "0s"], &exit_with_attempt].concat()),
        Some(11)
    );
    assert_eq!(setup.code(&[&take[..], &exit_with_attempt].concat()), Some(12));

    let stats = setup.cluster.json(&["queue", "show", "jobs"]);
    assert_eq!(
        (&stats["ready"], &stats["delayed"], &stats["dead_dropped"]),
        (&json!(0), &json!(1), &json!(0))
    );
}
