//! Tests that modules have the names of 0.1.0 in `log.level` and in events, whichever crate they
//! are in now.

use serde_json::Value;

use crate::serve::Serve;

#[test]
fn filters_and_events_use_the_module_names_of_the_first_release() {
    let data = tempfile::tempdir().expect("a directory");
    let level = "log.level=off,quorate_server::cli=info,quorate_server::raft::opening=info,\
                 quorate_server::session=debug";
    let mut node = Serve::start(data.path(), "true", &["--set", level]);

    node.succeeds(&["cluster", "init", "--single"]);
    node.succeeds(&["create", "/a", "1"]);

    assert_eq!(node.wait_for("serving")["target"], "quorate_server::cli::serve");
    assert_eq!(node.wait_for("leader known")["target"], "quorate_server::raft::opening");
    assert_eq!(node.wait_for("session closed")["target"], "quorate_server::session::deliver");

    let selected =
        ["quorate_server::cli", "quorate_server::raft::opening", "quorate_server::session"];
    for event in node.log().iter().filter_map(|line| serde_json::from_str::<Value>(line).ok()) {
        let target = event["target"].as_str().expect("every event has a target");
        assert!(selected.iter().any(|name| target.starts_with(name)), "{event}");
    }
}
