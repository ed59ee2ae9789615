//! What an operator sees and does when a recipe stops working: the reports of a suspended instance,
//! and a recovery that leaves out the end of the log.
//!
//! The component is plugins/host/tests/guests/basic.wat. Its method `x` makes its hooks trap. In
//! looping.wasm it makes them run out of fuel.

use std::{
    io::{Read, Write},
    net::TcpStream,
    path::Path,
    process::{Command, Output},
};

use serde_json::Value;

use crate::{
    serve::{BINARY, Serve},
    support::wait,
};

const BASIC: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../plugins/host/tests/guests/basic.wasm");

const LOOPING: &str =
    concat!(env!("CARGO_MANIFEST_DIR"), "/../plugins/host/tests/guests/looping.wasm");

fn start_with_basic(data: &Path) -> Serve {
    start_with(BASIC, data)
}

fn start_with(component: &str, data: &Path) -> Serve {
    let node = Serve::start(data, "true", &[]);
    node.succeeds(&["cluster", "init", "--single", "--timeout", "60s"]);
    node.succeeds(&["recipe", "install", component, "--timeout", "60s"]);
    node.succeeds(&["recipe", "activate", "basic", "--timeout", "60s"]);
    node
}

fn stdout(node: &Serve, arguments: &[&str]) -> String {
    String::from_utf8(node.run(arguments).stdout).expect("text")
}

fn metrics(node: &Serve) -> String {
    let mut stream = TcpStream::connect(&node.http).expect("it listens");
    stream.write_all(b"GET /metrics HTTP/1.0\r\nHost: localhost\r\n\r\n").expect("it reads");
    let mut page = String::new();
    stream.read_to_string(&mut page).expect("it answers");
    page
}

#[test]
fn a_suspended_instance_is_reported_everywhere_with_its_reason() {
    let dir = tempfile::tempdir().expect("a folder");
    let mut node = start_with_basic(dir.path());
    assert!(stdout(&node, &["check"]).contains("no instance is suspended"));

    node.succeeds(&["call", "basic", "x", "{}"]);
    node.succeeds(&["call", "basic", "own", "{}"]);
    let suspended = "recipe instance basic is suspended: its hook for the end of session";
    wait("the log has it", || node.log().iter().any(|line| line.contains(suspended)));

    let check = node.run(&["check"]);
    let findings = String::from_utf8_lossy(&check.stdout);
    assert_eq!(check.status.code(), Some(2), "{findings}");
    assert!(findings.contains(suspended) && findings.contains("Trapped"), "{findings}");
    assert!(stdout(&node, &["cluster", "status", "-o", "json"]).contains(suspended));
    assert!(metrics(&node).contains(
        r#"quorate_recipe_failing{recipe="basic",status="suspended",reason="Trapped"} 1"#
    ));

    node.succeeds(&["recipe", "deactivate", "basic"]);
    node.wait_for("a recipe instance is no longer suspended or degraded");
    assert!(stdout(&node, &["check"]).contains("no instance is suspended"));
    assert!(!metrics(&node).contains("quorate_recipe_failing"));
}

#[test]
fn a_hook_that_is_set_aside_is_reported_everywhere_and_calls_run() {
    let dir = tempfile::tempdir().expect("a folder");
    let node = start_with(LOOPING, dir.path());
    node.succeeds(&["call", "basic", "x", "{}"]);
    node.succeeds(&["call", "basic", "own", "{}"]);
    let set_aside = "has failed with OutOfFuel; it is set aside (1 of at most 32), and calls run";
    wait("the log has it", || node.log().iter().any(|line| line.contains(set_aside)));

    node.succeeds(&["call", "basic", "echo", "{}"]);
    let check = node.run(&["check"]);
    let findings = String::from_utf8_lossy(&check.stdout);
    assert_eq!(check.status.code(), Some(2), "{findings}");
    assert!(findings.contains("basic is degraded: its hook for the end of session"), "{findings}");
    assert!(stdout(&node, &["cluster", "status", "-o", "json"]).contains(set_aside));
    let listed = stdout(&node, &["recipe", "describe", "basic", "-o", "json"]);
    assert!(listed.contains("degraded") && listed.contains("OutOfFuel"), "{listed}");
    let metric = r#"quorate_recipe_failing{recipe="basic",status="degraded",reason="OutOfFuel"} 1"#;
    assert!(metrics(&node).contains(metric));
}

fn recover(data: &Path, flags: &[&str]) -> Output {
    let mut command = Command::new(BINARY);
    command.args(["recover", "--force-new-cluster", "--data"]).arg(data).args(flags);
    command.output().expect("the binary runs")
}

#[test]
fn a_recovery_keeps_what_came_before_an_entry() {
    let dir = tempfile::tempdir().expect("a folder");
    let node = start_with_basic(dir.path());
    node.succeeds(&["create", "/before", "kept"]);
    node.succeeds(&["create", "/at", "gone"]);
    node.succeeds(&["create", "/after", "gone"]);
    // In a cluster that was never restored, the zxid is the index of the entry.
    let stat: Value =
        serde_json::from_str(&stdout(&node, &["stat", "/at", "-o", "json"])).expect("JSON");
    let entry = stat["czxid"].as_str().expect("a zxid").to_owned();
    drop(node);

    for (flags, problem) in
        [(["--stop-before", "99999"], "the log ends before"), (["--suspend", "nothing"], "nothing")]
    {
        let refused = recover(dir.path(), &flags);
        assert!(String::from_utf8_lossy(&refused.stderr).contains(problem), "{refused:?}");
        assert!(!refused.status.success() && !dir.path().join("before-recover-1").exists());
    }

    let recovered = recover(dir.path(), &["--stop-before", &entry, "--suspend", "basic"]);
    assert!(recovered.status.success(), "{recovered:?}");
    let node = Serve::start(dir.path(), "true", &[]);
    assert_eq!(stdout(&node, &["get", "/before", "--timeout", "60s"]).trim(), "kept");
    assert!(
        !node.run(&["get", "/at"]).status.success()
            && !node.run(&["get", "/after"]).status.success()
    );
    assert!(stdout(&node, &["check"]).contains("basic is suspended by an operator"));
}
