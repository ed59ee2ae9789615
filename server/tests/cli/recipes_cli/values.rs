//! Tests values that pass through recipes: the command line and the Rust client return them byte
//! for byte, and programs that work with JSON get and put the same values as before.

use std::{
    io::Write,
    process::{Command, Output, Stdio},
};

use quorate_client::{
    Client,
    recipes::{Payload, json, queue::Item},
};
use serde_json::Value;

use super::{Running, Setup};
use crate::dev::BINARY;

const TEXTS: &[&str] = &[
    "1.10",
    "12345678901234567890123",
    r#"{"b":1,"a":2}"#,
    r#"{"id":12345678901234567890123}"#,
    r#"{"a":1,"a":2}"#,
    r#""quoted""#,
    "[1, 2]",
    "1e3",
    " 5",
    "null",
    r#""\u00e9""#,
    "{\n  \"zone\": \"a\"\n}\n",
    "line\n",
    "42\n",
    "text",
    "",
];

/// Runs a command with this standard input.
fn run_with(setup: &Setup, arguments: &[&str], input: &[u8]) -> Output {
    let mut command = Command::new(BINARY);
    command.args(["--endpoints", &setup.cluster.endpoints]).args(arguments);
    let mut child =
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().expect("the binary runs");
    child.stdin.take().expect("piped").write_all(input).expect("it reads");
    let output = child.wait_with_output().expect("ours");
    assert!(output.status.success(), "{arguments:?}");
    output
}

#[test]
fn what_is_put_comes_back_byte_for_byte() {
    let setup = Setup::new(&["--nodes", "1"]);
    let bytes = [b"\xff\xfe\0\n".as_slice(), b"caf\xe9"];
    for value in TEXTS.iter().map(|text| text.as_bytes()).chain(bytes) {
        let what = String::from_utf8_lossy(value);
        run_with(&setup, &["queue", "put", "jobs", "-"], value);
        let output = setup.cluster.run(&["queue", "take", "jobs", "--timeout", "30s", "--", "cat"]);
        assert_eq!(output.stdout, value, "{what}: a command's input");

        run_with(&setup, &["counter", "value", "set", "v", "-"], value);
        assert_eq!(
            setup.cluster.run(&["counter", "value", "get", "v", "--raw"]).stdout,
            value,
            "{what}"
        );
        assert_eq!(
            setup.cluster.run(&["counter", "value", "get", "v"]).stdout,
            [value, b"\n"].concat(),
            "{what}"
        );
    }

    // As an argument, and printed again.
    for text in TEXTS {
        setup.cluster.json(&["queue", "put", "jobs", text]);
        let output = setup.cluster.run(&["queue", "take", "jobs", "--timeout", "30s"]);
        assert_eq!(String::from_utf8_lossy(&output.stdout), format!("{text}\n"));
    }
}

#[test]
fn metadata_and_reasons_are_shown_as_they_were_given() {
    let setup = Setup::new(&["--nodes", "1"]);
    let version = "12345678901234567890.10";
    let object = r#"{"b": 1.10, "a": 2}"#;
    for (command, meta) in [("lock", version), ("semaphore", object)] {
        let flags =
            ["run", "a", "--meta", meta, "--", "sh", "-c", &setup.command_until_go_file(command)]
                .map(str::to_owned);
        let flags: Vec<&str> = flags.iter().map(String::as_str).collect();
        let running = Running::start(&setup.cluster, &[&[command][..], &flags].concat());
        setup.written(command);
        let text =
            String::from_utf8(setup.cluster.run(&[command, "show", "a"]).stdout).expect("text");
        assert!(text.contains(meta), "{text}");

        // Programs get JSON with all digits.
        let json =
            String::from_utf8(setup.cluster.run(&[command, "show", "a", "-o", "json"]).stdout)
                .expect("text");
        let expected = if command == "lock" { version } else { r#"{"a":2,"b":1.10}"# };
        assert!(json.contains(&format!("\"meta\":{expected}")), "{json}");
        assert!(serde_json::from_str::<Value>(&json).is_ok());

        setup.go(command);
        assert_eq!(running.code(), Some(7));
    }
}

#[test]
fn values_are_json_only_on_request() {
    let setup = Setup::new(&["--nodes", "1"]);
    assert!(setup.refused(2, &["queue", "put", "jobs", "--json", "{"]).contains("not JSON"));
    let take = |put: &[&str], flags: &[&str]| {
        setup.cluster.json(&[&["queue", "put", "jobs"], put].concat());
        let output =
            setup.cluster.run(&[&["queue", "take", "jobs", "--timeout", "30s"], flags].concat());
        String::from_utf8(output.stdout).expect("text")
    };
    assert_eq!(take(&["--json", r#"{ "b": 1.10, "a": "x" }"#], &[]), "{\"a\":\"x\",\"b\":1.10}\n");
    assert_eq!(take(&["text"], &["--json"]), "\"text\"\n");
    assert_eq!(take(&["[1, 2]"], &["--json", "--", "cat"]), "[1,2]");
    let item: Value = serde_json::from_str(&take(&[r#"{"n": 1}"#], &["-o", "json"])).expect("JSON");
    assert_eq!(item["data"], json!({"n": 1}), "as it always was");
}

#[tokio::test]
async fn programs_get_the_json_that_they_and_the_command_line_put() {
    let setup = Setup::new(&["--nodes", "1"]);
    let client = Client::connect(&setup.cluster.endpoints).await.expect("it answers");
    let queue = client.queue("jobs");
    for text in TEXTS {
        // A value from the command line: programs get its meaning as JSON, and the bytes are
        // unchanged.
        setup.cluster.json(&["queue", "put", "jobs", text]);
        let job = queue.take().await.expect("an item");
        let meaning = serde_json::from_str(text).unwrap_or(Value::Null);
        let meaning = if meaning.is_null() { json!(text) } else { meaning };
        assert_eq!((job.data(), &*job.payload().to_bytes()), (&meaning, text.as_bytes()), "{text}");

        job.ack().await.expect("ours");
        // A value from a program: an equal value is returned, and text stays text.
        for value in [meaning.clone(), json!(text), json!({"nested": meaning})] {
            queue.put(Item::new(value.clone())).await.expect("there is space");
            let job = queue.take().await.expect("an item");
            assert_eq!(job.data(), &value);
            job.ack().await.expect("ours");
        }

        let shared = client.shared_value("v");
        shared.set(Payload::text(text), None).await.expect("set");
        assert_eq!(shared.get_as::<Payload>().await.expect("set").value, Some(Payload::text(text)));
        assert_eq!(shared.get().await.expect("set").value, Some(Payload::text(text).to_value()));
    }
}
