//! The form in which flagd's providers get a document. The real ones run in `examples/frameworks`.

use quorate_flags::FlagSet;
use serde_json::{Value, json};

fn converted(document: &str) -> String {
    let flags = FlagSet::parse(document.as_bytes()).expect("well-formed");
    flags.text_for_providers(document).into_owned()
}

fn converted_json(document: &Value) -> Value {
    serde_json::from_str(&converted(&document.to_string())).expect("JSON")
}

#[test]
fn a_plain_document_stays_as_it_is() {
    let document = " {\"flags\": {\"b\": {\"state\": \"ENABLED\"}, \"a\": 7}, \"$comment\": 1.0}\n";
    assert_eq!(converted(document), document);
}

#[test]
fn flags_in_an_array_get_their_names_and_keep_their_digits() {
    let document = r#"{"flags": [{"key": "a", "description": "x", "variants": {"v": 1.10}}]}"#;
    assert_eq!(converted(document), r#"{"flags":{"a":{"variants":{"v": 1.10}}}}"#);
    assert_eq!(converted(r#"{"flags": []}"#), r#"{"flags":{}}"#);
}

#[test]
fn shared_rules_are_copied_into_the_flags() {
    let shared = json!({"inner": {"var": "ü"}, "outer": {"!": {"$ref": "inner"}}});
    let document = json!({"flags": {"a": {"targeting": {"$ref": "outer"}}}, "$evaluators": shared});
    let expected = json!({"flags": {"a": {"targeting": {"!": {"var": "ü"}}}}});
    assert_eq!(converted_json(&document), expected);
}

#[test]
fn shared_rules_stay_where_their_copies_would_be_too_large() {
    let flag = json!({"targeting": {"$ref": "long"}});
    let flags: Value = (0..1_000).map(|number| (number.to_string(), flag.clone())).collect();
    let shared = json!({"long": {"in": [{"var": "id"}, "x".repeat(100_000)]}});

    let sent = converted_json(&json!({"flags": flags, "$evaluators": shared}));
    assert_eq!((&sent["flags"]["999"], &sent["$evaluators"]), (&flag, &shared));
    assert!(sent.to_string().len() < 500_000);
}
