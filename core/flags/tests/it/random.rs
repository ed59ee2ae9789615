//! Generated documents: every document that `check` accepts can be evaluated, and nothing panics.
//!
//! The seed is fixed, so that a run is repeatable; proptest prints the smallest document that
//! fails.

use std::cell::Cell;

use proptest::{
    collection::vec,
    prelude::*,
    sample::select,
    test_runner::{Config, RngAlgorithm, TestRng, TestRunner},
};
use quorate_flags::{Context, FlagSet, Kind, check};
use serde_json::{Map, Value, json};

const KINDS: [Kind; 6] =
    [Kind::Boolean, Kind::String, Kind::Integer, Kind::Float, Kind::Object, Kind::Any];

/// Operators, and how many arguments they get.
const OPERATORS: &[(&str, usize)] = &[
    ("var", 1),
    ("var", 2),
    ("missing", 2),
    ("missing_some", 2),
    ("if", 1),
    ("if", 2),
    ("if", 3),
    ("if", 4),
    ("==", 2),
    ("===", 2),
    ("!=", 2),
    ("!==", 2),
    (">", 2),
    (">=", 2),
    ("<", 2),
    ("<", 3),
    ("<=", 3),
    ("!", 1),
    ("!!", 1),
    ("or", 2),
    ("and", 3),
    ("in", 2),
    ("+", 1),
    ("+", 3),
    ("-", 1),
    ("-", 2),
    ("*", 2),
    ("/", 2),
    ("%", 2),
    ("max", 2),
    ("min", 3),
    ("cat", 2),
    ("substr", 2),
    ("substr", 3),
    ("merge", 2),
    ("map", 2),
    ("filter", 2),
    ("reduce", 3),
    ("all", 2),
    ("some", 2),
    ("none", 2),
    ("starts_with", 2),
    ("ends_with", 2),
    ("sem_ver", 3),
    ("fractional", 3),
];

fn runner(cases: u32) -> TestRunner {
    let config = Config { cases, failure_persistence: None, ..Config::default() };
    TestRunner::new_with_rng(config, TestRng::deterministic_rng(RngAlgorithm::ChaCha))
}

fn scalar() -> impl Strategy<Value = Value> {
    let texts = [
        "",
        "on",
        "off",
        "a",
        "a.b",
        "0",
        "targetingKey",
        "$flagd.timestamp",
        "current",
        "accumulator",
        "v1.2",
        "ü",
        "^",
    ];
    let numbers = [0, 1, -1, 2, i64::MIN, i64::MAX, 1 << 53];

    prop_oneof![
        Just(Value::Null),
        any::<bool>().prop_map(Value::from),
        select(numbers.to_vec()).prop_map(Value::from),
        any::<f64>().prop_map(Value::from),
        select(vec![json!(u64::MAX), json!(0.5), json!(-0.0), json!(1e308)]),
        select(texts.to_vec()).prop_map(Value::from),
        ".{0,3}".prop_map(Value::from),
    ]
}

/// A rule that is mostly written correctly.
fn rule() -> impl Strategy<Value = Value> {
    scalar().prop_recursive(4, 40, 4, |inner| {
        let bucket = (select(&["on", "off"][..]), 0_u32..50)
            .prop_map(|(name, weight)| json!([name, weight]));
        prop_oneof![
            1 => vec(inner.clone(), 0..4).prop_map(Value::from),
            1 => inner.clone().prop_map(|single| json!({"var": single})),
            1 => select(&["staff", "rest"][..]).prop_map(|name| json!({"$ref": name})),
            1 => (inner.clone(), vec(bucket, 1..4)).prop_map(|(key, mut buckets)| {
                buckets.insert(0, json!({"cat": [key, "salt"]}));
                json!({"fractional": buckets})
            }),
            8 => (select(OPERATORS), vec(inner, 4)).prop_map(|((operator, count), arguments)| {
                json!({operator: arguments[..count]})
            }),
        ]
    })
}

fn context() -> impl Strategy<Value = Context> {
    let name = select(&["a", "on", "targetingKey", "$flagd", "", "0", "ü"][..]);
    vec((name, rule()), 0..5).prop_map(|fields| {
        Context::from(
            fields.into_iter().map(|(name, value)| (name.to_owned(), value)).collect::<Map<_, _>>(),
        )
    })
}

/// Uses a flag in every way, and returns the code of its error.
fn use_flag(flags: &FlagSet, name: &str, context: &Context) -> Option<&'static str> {
    flags.explain(name, context, u64::MAX);
    KINDS
        .into_iter()
        .filter_map(|kind| flags.evaluate(name, kind, context, 0).err())
        .map(|error| error.code())
        .next()
}

#[test]
fn whatever_check_accepts_can_be_evaluated() {
    let accepted = Cell::new(0);
    let rules = (rule(), rule(), rule(), rule(), context());
    let result = runner(1500).run(&rules, |(condition, other, staff, rest, context)| {
        let targeting = json!({"if": [condition, "on", {"!": other}, "off", null]});
        let flag = json!({
            "state": "ENABLED",
            "variants": {"on": 1, "off": 2},
            "defaultVariant": "on",
            "targeting": targeting,
        });
        let document =
            json!({"flags": {"flag": flag}, "$evaluators": {"staff": staff, "rest": rest}})
                .to_string();
        if let Ok(flags) = check(document.as_bytes()) {
            accepted.set(accepted.get() + 1);
            prop_assert_ne!(
                use_flag(&flags, "flag", &context),
                Some("PARSE_ERROR"),
                "{}",
                document
            );
            prop_assert!(
                flags
                    .changed_since(&FlagSet::parse(document.as_bytes()).expect("well-formed"))
                    .is_empty()
            );
        }
        Ok(())
    });

    result.unwrap_or_else(|error| panic!("{error}"));
    assert!(
        accepted.get() > 300,
        "only {} documents were accepted, which proves little",
        accepted.get()
    );
}

#[test]
fn no_document_makes_parse_panic() {
    let names = [
        "flags",
        "$evaluators",
        "metadata",
        "state",
        "variants",
        "defaultVariant",
        "targeting",
        "key",
        "$ref",
        "if",
    ];
    let json = scalar().prop_recursive(6, 60, 6, move |inner| {
        let members = vec((select(names.to_vec()), inner.clone()), 0..6);
        prop_oneof![
            vec(inner, 0..4).prop_map(Value::from),
            members.prop_map(|members| members
                .into_iter()
                .map(|(name, value)| (name.to_owned(), value))
                .collect()),
        ]
    });
    let result =
        runner(1500).run(&(json, any::<usize>(), any::<u8>()), |(json, position, byte)| {
            let document =
                json!({"flags": json, "$evaluators": json["flags"], "metadata": json["metadata"]})
                    .to_string();
            let mut damaged = document.clone().into_bytes();
            let position = position % damaged.len();
            damaged[position] = byte;
            for document in
                [json.to_string().as_bytes(), document.as_bytes(), &damaged, &damaged[..position]]
            {
                let accepted = check(document).is_ok();
                let Ok(flags) = FlagSet::parse(document) else {
                    prop_assert!(!accepted);
                    continue;
                };
                for name in flags.names() {
                    use_flag(&flags, name, &Context::default());
                }
            }

            Ok(())
        });

    result.unwrap_or_else(|error| panic!("{error}"));
}
