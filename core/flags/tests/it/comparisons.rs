//! Comparisons of different types, and of missing attributes.

use quorate_flags::{Context, FlagSet, Kind};
use serde_json::{Value, json};

/// Each value, and how it compares with each value of this table in turn: `=` strictly equal, `~`
/// loosely equal, `<`, `>`, or `.` for none of these. These are the results of the library
/// diegoholiveira/jsonlogic 3.10.2, with which flagd evaluates.
const PAIRS: [(&str, &str); 17] = [
    ("null", "=.<.<<>...<<....."),
    ("false", ".=<~<<>~~~<<....."),
    ("true", ">>=>~<>>>><<....."),
    ("0", ".~<=<<>~~~<<....."),
    ("1", ">>~>=<>>>><<....."),
    ("42", ">>>>>=>>>>~~....."),
    ("-1.5", "<<<<<<=<<<<<....."),
    (r#""""#, ".~<~<<>=<<<<<<..."),
    (r#"" ""#, ".~<~<<>>=<<<<<..."),
    (r#""0""#, ".~<~<<>>>=<<<<..."),
    (r#""42""#, ">>>>>~>>>>=><<..."),
    (r#""4.2e1""#, ">>>>>~>>>><=<<..."),
    (r#""abc""#, ".......>>>>>=<..."),
    (r#""true""#, ".......>>>>>>=..."),
    ("[]", "................."),
    ("[1]", "................."),
    ("{}", "................."),
];

/// Each operator, and the signs of the table for which it is true.
const OPERATORS: [(&str, &str); 8] = [
    ("===", "="),
    ("!==", "~<>."),
    ("==", "=~"),
    ("!=", "<>."),
    ("<", "<"),
    ("<=", "<=~"),
    (">", ">"),
    (">=", ">=~"),
];

fn holds(test: &Value, context: &str) -> bool {
    let targeting = json!({"if": [test, "yes", "no"]});
    let variants = json!({"yes": true, "no": false});
    let flag = json!({"state": "ENABLED", "variants": variants, "targeting": targeting});
    let flags = FlagSet::parse(json!({"flags": {"f": flag}}).to_string().as_bytes()).expect("JSON");

    let context = Context::from_json(context).expect("an object");
    let found = flags.evaluate("f", Kind::Boolean, &context, 0);
    found.unwrap_or_else(|error| panic!("{test}: {error}")).value == Some(&Value::Bool(true))
}

#[test]
fn all_pairs_of_types_compare_as_in_flagd() {
    for (left, signs) in PAIRS {
        assert_eq!(signs.len(), PAIRS.len());
        for ((right, _), sign) in PAIRS.into_iter().zip(signs.chars()) {
            let context = format!(r#"{{"a": {left}, "b": {right}}}"#);
            let literal: Value = serde_json::from_str(right).expect("JSON");

            for (operator, true_for) in OPERATORS {
                for second in [&json!({"var": "b"}), &literal] {
                    let test = json!({operator: [{"var": "a"}, second]});
                    assert_eq!(holds(&test, &context), true_for.contains(sign), "{test} {context}");
                }
            }
        }
    }
}

#[test]
fn a_value_of_another_type_spoils_no_other_branch() {
    let either = json!({"or": [{"==": [{"var": "id"}, 42]}, {"==": [{"var": "plan"}, "pro"]}]});
    assert!(holds(&either, r#"{"id": "guest", "plan": "pro"}"#));

    let between = json!({"<=": [1, {"var": "x"}, 10]});
    for (x, expected) in [("1", true), ("\"10\"", true), ("11", false), ("\"abc\"", false)] {
        assert_eq!(holds(&between, &format!(r#"{{"x": {x}}}"#)), expected, "{x}");
    }

    // The engine has shortcuts for comparisons in loops.
    let any_zero = json!({"some": [{"var": "list"}, {"==": [{"var": ""}, 0]}]});
    assert!(!holds(&any_zero, r#"{"list": [null, "abc"]}"#));
    assert!(holds(&any_zero, r#"{"list": ["abc", "0"]}"#));
}

#[test]
fn a_missing_attribute_equals_only_null() {
    for other in [json!(0), json!(""), json!(false)] {
        assert!(!holds(&json!({"==": [{"var": "absent"}, other]}), "{}"), "{other}");
    }
    assert!(holds(&json!({"==": [{"var": "absent"}, null]}), "{}"));
}

#[test]
fn large_ids_are_compared_with_all_their_digits() {
    let id = 1_234_567_890_123_456_789_i64;
    let tests = [("in", json!([id])), ("==", json!(id)), ("===", json!(id)), (">=", json!(id))];
    for (operator, second) in tests {
        let test = json!({operator: [{"var": "id"}, second]});
        assert!(holds(&test, r#"{"id": 1234567890123456789}"#), "{test}");
        assert!(!holds(&test, r#"{"id": 1234567890123456788}"#), "{test}");
    }
    assert!(!holds(&json!({"==": [{"var": "id"}, id]}), r#"{"id": "1234567890123456788"}"#));
}
