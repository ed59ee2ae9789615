//! Tests `recipe shadow` with real processes: beside live calls, while nodes fail, and at the limit
//! of a node. The comparison itself is tested in `server/src/replay_test.rs`.

use std::fs::{self, File};

use rustix::process::{Signal, kill_process};
use serde_json::{Value, json};

use super::{Running, Setup};
use crate::{
    dev::{self, pid},
    support::wait,
};

const COUNTER: &str =
    concat!(env!("CARGO_MANIFEST_DIR"), "/../plugins/recipes/counter/counter.wasm");
const BROKEN_LOCK: &str =
    concat!(env!("CARGO_MANIFEST_DIR"), "/../plugins/sim/broken-lock/broken-lock.wasm");

impl Setup {
    /// Starts a shadow run whose output goes to the files `name` and `name.err`, and waits until
    /// it compares.
    fn shadow(&self, name: &str, arguments: &[&str]) -> Running {
        let file = |name: &str| File::create(self.file(name)).expect("writable");
        let mut command = dev::with_default_signals();
        command.args(["--endpoints", &self.cluster.endpoints, "recipe", "shadow"]).args(arguments);
        command.env_remove("QUORATE_AUTH").stdout(file(name)).stderr(file(&format!("{name}.err")));

        let running = Running(command.spawn().expect("the binary runs"));
        self.wait_for_remark(name, "comparing the calls");
        running
    }

    fn wait_for_remark(&self, name: &str, remark: &str) {
        wait(remark, || self.text(&format!("{name}.err")).contains(remark));
    }

    fn json_lines(&self, name: &str) -> Vec<Value> {
        self.text(name).lines().map(|line| serde_json::from_str(line).expect("JSON")).collect()
    }
}

#[test]
fn a_shadow_run_compares_every_call_although_its_node_is_killed() {
    compares_every_call_after(Signal::KILL);
}

#[test]
fn a_shadow_run_compares_every_call_although_its_node_hangs() {
    compares_every_call_after(Signal::STOP);
}

fn compares_every_call_after(signal: Signal) {
    let setup = Setup::new(&[]);
    let (_, others) = setup.cluster.endpoints.split_once(',').expect("three nodes");
    let add = || {
        let added = dev::quorate(others, &["counter", "add", "n", "1", "--timeout", "60s"]);
        assert!(added.status.success(), "{}", String::from_utf8_lossy(&added.stderr));
    };

    // The command uses the first node that it can reach.
    let shadow = setup.shadow("same", &["counter", COUNTER, "--calls", "4", "-o", "json"]);
    add();
    let node = pid(setup.cluster.pids[0]);
    kill_process(node, signal).expect("it runs");
    (0..3).for_each(|_| add());

    let code = shadow.code();
    if signal == Signal::STOP {
        kill_process(node, Signal::KILL).expect("it is only paused");
    }
    assert_eq!(code, Some(0), "{}", setup.text("same.err"));
    assert!(setup.text("same.err").contains("continuing with"));

    let [summary] = &setup.json_lines("same")[..] else { panic!("{}", setup.text("same")) };
    assert_eq!((&summary["calls"], &summary["differences"]), (&json!(4), &json!(0)));
    let function = &summary["functions"][0];
    assert_eq!((&function["function"], &function["runs"]), (&json!("call add"), &json!(4)));
    assert!(function["active_fuel"].as_u64() > Some(0), "{function}");
    assert_eq!(function["shadow_fuel"], function["active_fuel"]);
}

#[test]
fn a_shadow_run_reports_differences_and_changes_nothing() {
    let setup = Setup::new(&["--nodes", "1"]);
    let components = setup.cluster.json(&["recipe", "list"]);
    let as_json = setup.shadow("json", &["lock", BROKEN_LOCK, "--calls", "24", "-o", "json"]);
    let as_text = setup.shadow("text", &["lock", BROKEN_LOCK]);

    for _ in 0..12 {
        assert_eq!(setup.code(&["lock", "run", "a", "--", "true"]), Some(0));
    }
    assert_eq!(as_json.code(), Some(1));
    assert_eq!(setup.cluster.json(&["recipe", "list"]), components);

    let lines = setup.json_lines("json");
    let printed = lines.iter().filter(|line| line["divergence"]["method"] == "acquire");
    assert_eq!(printed.count(), 10);
    let functions = lines.last().and_then(|summary| summary["functions"].as_array());
    let acquire = &functions.expect("a summary")[0];
    assert_eq!(
        (&acquire["function"], &acquire["differences"]),
        (&json!("call acquire"), &json!(12))
    );

    setup.wait_for_remark("text", "only counted");
    as_text.send(Signal::INT);
    assert_eq!(as_text.code(), Some(1));
    let text = setup.text("text");
    assert!(text.contains("entry that differs") && text.contains("call acquire"), "{text}");
}

#[test]
fn a_node_serves_four_shadow_runs_and_wrong_input_is_refused() {
    let setup = Setup::new(&["--nodes", "1"]);
    let briefly = ["recipe", "shadow", "counter", COUNTER, "--duration", "1ms"];
    let start = |number: u32| setup.shadow(&number.to_string(), &["counter", COUNTER]);
    let mut running: Vec<Running> = (0..4).map(start).collect();

    let refused = setup.cluster.run(&briefly);
    let message = String::from_utf8_lossy(&refused.stderr);
    assert!(!refused.status.success() && message.contains("4 shadow runs already"), "{message}");

    running.pop();
    wait("a killed run frees its place", || setup.code(&briefly) == Some(0));

    let unknown = setup.refused(6, &["recipe", "shadow", "conter", COUNTER]);
    assert!(unknown.contains("no instance conter") && unknown.contains("counter"), "{unknown}");

    let text = setup.file("text.wasm").display().to_string();
    fs::write(&text, "no component").expect("writable");
    assert!(setup.refused(2, &["recipe", "shadow", "counter", &text]).contains("would refuse it"));
}
