//! Tests of payloads: what a value becomes when it is stored and read again, also by programs of
//! the last release.
//!
//! Not here: values that pass through a server (`server/tests/cli/recipes_cli`).

use serde_json::json;

use super::*;

/// Returns how a program of the last release, which had no payloads, read a text that the command
/// line had stored.
fn meaning_before(text: &str) -> Value {
    serde_json::from_str(text).unwrap_or_else(|_| text.into())
}

const TEXTS: &[&str] = &[
    "1.10",
    "12345678901234567890123",
    "89014103211118510720",
    r#"{"b":1,"a":2}"#,
    r#"{"a":1,"b":2}"#,
    r#"{"id":12345678901234567890123}"#,
    r#"{"a":1,"a":2}"#,
    r#""quoted""#,
    "[1, 2]",
    "[1,2]",
    "1e3",
    "-0",
    "-0.0",
    "1e999",
    " 5",
    "5",
    "5\n",
    "line\n",
    "line",
    "",
    "\n",
    "true",
    r#""\u00e9""#,
    "é",
    "\u{8}\u{c}\0",
    r#"["\b"]"#,
    "{\n  \"zone\": \"a\"\n}\n",
    r#"{"$text":"5"}"#,
    r#"{"$text":"[1, 2]"}"#,
    r#"{"$text":"{\"a\": 1}","a":1}"#,
    r#"{"$text":"{\"a\": 1}","a":2}"#,
    r#"{"$text":"no JSON"}"#,
    r#"{"$text":5}"#,
    r#"{"base64":"/w=="}"#,
    r#"{"base64":"aGk="}"#,
    r#"{"base64":"aGk=","x":1}"#,
    "{}",
    "{ }",
    "{",
];

#[test]
fn text_comes_back_byte_for_byte_and_means_what_it_meant() {
    for &text in TEXTS {
        let payload = Payload::text(text);
        assert_eq!(String::from_utf8_lossy(&payload.to_bytes()), text, "{payload:?}");
        assert_eq!(payload.to_value(), meaning_before(text), "{text} is {payload:?}");
        let sent: Payload =
            serde_json::from_str(&serde_json::to_string(&payload).expect("JSON")).expect("JSON");
        assert_eq!(sent, payload);
        // A recipe encodes what it is given, and must not change it.
        assert_eq!(encoding::encoded(&payload.stored).as_deref(), Some(&*payload.stored), "{text}");
    }
    // The last release refused `null`.
    assert_eq!(*Payload::text("null").to_bytes(), *b"null");
    assert_eq!(Payload::text("null").to_value(), json!("null"));
}

#[test]
fn bytes_come_back() {
    for bytes in [&b"\xff\xfe\0"[..], b"caf\xe9", b"text", b"1.10", b""] {
        assert_eq!(*Payload::bytes(bytes).to_bytes(), *bytes);
    }
    assert_eq!(
        Payload::bytes(b"\xff").to_value(),
        json!({"base64": "/w=="}),
        "as other clients have it"
    );
}

#[test]
fn values_come_back_equal() {
    for text in TEXTS {
        for value in [meaning_before(text), json!(text), json!({"nested": meaning_before(text)})] {
            assert_eq!(Payload::from(value.clone()).to_value(), value, "{text}");
        }
    }
    assert!(Payload::from(Value::Null).is_null() && Payload::default().to_value().is_null());
}

#[test]
fn readers_that_know_nothing_of_it_find_the_fields_of_an_object() {
    let seen =
        |text: &str| serde_json::from_str::<Value>(&Payload::text(text).stored).expect("JSON");
    let mut object = seen(r#"{ "zone": "a", "port": 80 }"#);
    assert!(object.as_object_mut().expect("an object").remove("$text").is_some());
    assert_eq!(object, json!({"port": 80, "zone": "a"}));
    assert_eq!(seen("1.10"), json!(1.1), "a number as before");
    // A large object is not stored twice, because that would take too much space.
    let large = format!("{{ \"a\": \"{}\" }}", "x".repeat(3000));
    assert_eq!(seen(&large), json!({"$text": large}));
    assert_eq!(*Payload::text(&large).to_bytes(), *large.as_bytes());
}

#[test]
fn json_keeps_its_digits_and_not_its_layout() {
    let json = |text: &str| Payload::json(text).expect("JSON");
    assert_eq!(
        json(r#" { "b": 1.10, "a": 12345678901234567890123 } "#).to_json(),
        r#"{"a":12345678901234567890123,"b":1.10}"#
    );
    assert_eq!((json("\"x\"").to_value(), json("\"x\"").to_bytes().len()), (json!("x"), 1));
    assert_eq!(json(r#"{"$text":"5"}"#).to_value(), json!({"$text": "5"}));
    for bad in ["{", "", "x", r#"{"a":1,"a":2}"#, &"[".repeat(40)] {
        assert!(Payload::json(bad).is_err(), "{bad}");
    }
    assert_eq!(Payload::text("[1, 2.50]").to_json(), "[1,2.50]");
    assert_eq!(Payload::text("a b").to_json(), "\"a b\"");
    assert_eq!(Payload::text(r#"{"a":1,"a":2}"#).to_json(), r#"{"a":2}"#);
}

#[test]
fn what_is_nested_too_deep_for_recipes_is_kept_as_text() {
    let deep = format!("{}{}", "[".repeat(60), "]".repeat(60));
    assert_eq!(*Payload::text(&deep).to_bytes(), *deep.as_bytes());
    assert!(Payload::text(&deep).stored.starts_with("{\"$text\""));
}
