//! Users' variants in rollouts, with both versions of the hash.

use quorate_flags::{Context, FlagSet, Kind, check};
use serde_json::{Value, json};

/// The variants of [`users`] in Quorate 0.1.0.
const VERSION_2: &str = "ecagcfahecddefdgdaafhahcdffdceefaadgbbhd";

/// The same in flagd's core 0.19.3.
const VERSION_3: &str = "cfgfheghgbgehbhfachfgedchacgacbaedacaadg";

/// Returns a document whose flag `f` has eight equal buckets. `key` is hashed, if there is one.
fn document(key: Option<Value>, of_set: &Value, of_flag: &Value) -> String {
    let variants: Value = ('a'..='h').map(|name| (name.to_string(), name.to_string())).collect();
    let buckets = ('a'..='h').map(|name| json!([name]));
    let targeting = json!({"fractional": key.into_iter().chain(buckets).collect::<Value>()});
    let flag = json!({
        "state": "ENABLED",
        "variants": variants,
        "targeting": targeting,
        "metadata": of_flag,
    });
    let plain = json!({"state": "ENABLED", "variants": {"a": 1}, "defaultVariant": "a"});
    json!({"flags": {"f": flag, "plain": plain}, "metadata": of_set}).to_string()
}

fn rollout(key: Option<Value>, of_set: &Value, of_flag: &Value) -> FlagSet {
    check(document(key, of_set, of_flag).as_bytes()).expect("valid")
}

fn context(attributes: &Value) -> Context {
    Context::from_json(&attributes.to_string()).expect("an object")
}

fn users() -> impl Iterator<Item = Value> {
    let named = |name| (0..20).map(move |n| json!({"targetingKey": format!("{name}-{n}")}));
    named("user").chain(named("jürgen"))
}

/// Returns the variant for each context, or `-` for none.
fn variants(flags: &FlagSet, contexts: impl Iterator<Item = Value>) -> String {
    let variant = |attributes| {
        let found = flags.evaluate("f", Kind::String, &context(&attributes), 0);
        found.expect("it is defined").variant.unwrap_or("-")
    };
    contexts.map(variant).collect()
}

#[test]
fn users_keep_their_variants_unless_the_document_selects_version_3() {
    let none = json!({});
    let two = json!({"fractionalHash": 2});
    let three = json!({"fractionalHash": 3});
    let cases = [
        (&none, &none, VERSION_2),
        (&three, &two, VERSION_2),
        (&three, &none, VERSION_3),
        (&none, &three, VERSION_3),
    ];

    for (of_set, of_flag, expected) in cases {
        assert_eq!(
            variants(&rollout(None, of_set, of_flag), users()),
            expected,
            "{of_set} {of_flag}"
        );
    }
}

#[test]
fn version_3_hashes_values_of_all_types_as_flagd_does() {
    let flags = rollout(Some(json!({"var": "x"})), &json!({"fractionalHash": 3}), &json!({}));
    let values =
        json!(["ann", 42, 42.0, -7, 0.5, 1.1, 1e19, 1e30, true, {"aa": [1, null], "b": "x"}]);
    let contexts = values.as_array().expect("a list").iter().map(|x| json!({"x": x}));
    assert_eq!(variants(&flags, contexts), "dccbeeeebg");
    assert_eq!(variants(&flags, users().take(1)), "-", "the attribute is missing");
}

#[test]
fn another_hash_changes_the_flags_with_targeting() {
    let none = json!({});
    let old = rollout(None, &none, &none);
    let changed = |of_set: Value| rollout(None, &of_set, &none).changed_since(&old);
    assert_eq!(changed(json!({"fractionalHash": 3})), ["f"]);
    assert_eq!(changed(json!({"fractionalHash": 2, "version": 7})), [""; 0]);
}

#[test]
fn an_unknown_hash_is_an_error() {
    let document = document(None, &json!({"fractionalHash": 4}), &json!({}));
    let problems = check(document.as_bytes()).expect_err("unknown");
    assert_eq!(problems[0].pointer, "/metadata/fractionalHash");

    let flags = FlagSet::parse(document.as_bytes()).expect("well-formed");
    let error = flags.evaluate("f", Kind::Any, &Context::default(), 0).expect_err("unknown");
    assert_eq!(error.code(), "PARSE_ERROR");
}

#[test]
fn a_key_that_is_no_text_gets_a_warning() {
    let none = json!({});
    let by_user = rollout(None, &none, &none);
    let by_attribute = rollout(Some(json!({"var": "x"})), &none, &none);
    let warning = |flags: &FlagSet, attributes: Value| {
        flags.evaluate_with_warning("f", Kind::Any, &context(&attributes), 0).1.unwrap_or_default()
    };

    assert!(warning(&by_user, json!({"targetingKey": 42})).contains("targetingKey is not a text"));
    assert!(warning(&by_attribute, json!({"x": 42})).contains("value to hash is not a text"));

    // An evaluation that doesn't ask for its warning leaves none to the next one.
    assert_eq!(variants(&by_user, [json!({"targetingKey": 42})].into_iter()), "-");
    assert_eq!(warning(&by_user, json!({"targetingKey": "ann"})), "");
    assert_eq!(warning(&by_user, json!({})), "", "an anonymous user is no mistake");
}

#[test]
fn the_old_name_of_the_operator_is_answered_with_the_new_one() {
    let old = document(None, &json!({}), &json!({})).replace("fractional", "fractionalEvaluation");
    let problems = check(old.as_bytes()).expect_err("unknown");
    assert!(problems[0].message.ends_with("its name is now \"fractional\""), "{problems:?}");
}
