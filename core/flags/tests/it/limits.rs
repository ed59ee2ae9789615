//! Tests that no rule and no context can make an evaluation or a check use unlimited time or
//! memory, and that large rules within the limits keep their results.

use quorate_flags::{Budget, Context, EvaluationError, FlagSet, Kind, MAX_BYTES, check};
use serde_json::{Map, Value, json};

const STEPS: &str = "too many steps, limit 10000000";
const BYTES: &str = "too much data, limit 33554432 bytes";

/// Returns a flag that is on if the condition is true.
fn flag(condition: &Value) -> Value {
    json!({
        "state": "ENABLED",
        "variants": {"on": true, "off": false},
        "targeting": {"if": [condition, "on", "off"]},
    })
}

fn document(flags: impl IntoIterator<Item = (String, Value)>, shared: &Value) -> Vec<u8> {
    let document = json!({"flags": Map::from_iter(flags), "$evaluators": shared}).to_string();
    assert!(document.len() <= MAX_BYTES, "{} bytes", document.len());
    document.into_bytes()
}

fn context(attributes: &Value) -> Context {
    Context::from_json(&attributes.to_string()).expect("an object")
}

fn evaluate(condition: &Value, attributes: &Value) -> Result<bool, EvaluationError> {
    let flags = FlagSet::parse(&document([("f".into(), flag(condition))], &json!({})))
        .expect("well-formed");
    let context = context(attributes);

    // It has the same limits, and must return, too.
    flags.explain("f", &context, 0);
    Ok(flags.evaluate("f", Kind::Boolean, &context, 0)?.value == Some(&Value::Bool(true)))
}

#[track_caller]
fn assert_stopped(condition: &Value, attributes: &Value, limit: &str) {
    match evaluate(condition, attributes) {
        Err(EvaluationError::Failed(message)) => assert!(message.contains(limit), "{message}"),
        other => panic!("{other:?}"),
    }
}

fn ones(count: usize) -> Value {
    json!({"many": vec![1; count]})
}

fn nested_all(levels: usize) -> Value {
    (0..levels).fold(json!(true), |body, _| json!({"all": [vec![1; 100], body]}))
}

/// Returns shared rules of which `r4` contains `leaf` 10,000 times.
fn four_levels(leaf: &Value) -> Value {
    let mut shared = json!({"r0": leaf});
    for level in 1..=4 {
        shared[format!("r{level}")] =
            json!({"or": vec![json!({"$ref": format!("r{}", level - 1)}); 10]});
    }
    shared
}

#[test]
fn rules_that_build_ever_larger_values_are_stopped() {
    let accumulator = json!({"var": "accumulator"});
    let reduce = |body: Value, first: Value| json!({"reduce": [{"var": "many"}, body, first]});

    let appended = json!({"in": [1, reduce(json!({"merge": [accumulator, [{"var": "current"}]]}), json!([]))]});
    assert_stopped(&appended, &ones(30_000), BYTES);
    assert_eq!(evaluate(&appended, &ones(1_000)), Ok(true));

    assert_stopped(
        &reduce(json!({"cat": [accumulator, accumulator]}), json!("x")),
        &ones(40),
        BYTES,
    );
    assert_stopped(
        &json!({"cat": [reduce(json!([accumulator, accumulator]), json!(1))]}),
        &ones(60),
        STEPS,
    );
    assert_stopped(
        &json!({"cat": [reduce(json!([accumulator]), json!(1))]}),
        &ones(30_000),
        "nested too deep",
    );
}

#[test]
fn rules_that_copy_much_without_a_loop_are_stopped() {
    for operator in ["cat", "merge", "missing"] {
        assert_stopped(
            &json!({operator: vec![json!({"var": "many"}); 20_000]}),
            &ones(30_000),
            BYTES,
        );
    }

    // Each level doubles the backslashes. The engine would compute this constant while it compiles.
    let escaped = (0..38).fold(json!("\""), |text, _| json!({"substr": [[text], 0]}));
    assert_stopped(&escaped, &json!({}), BYTES);
}

#[test]
fn rules_that_run_for_long_are_stopped() {
    assert_stopped(&nested_all(6), &json!({}), STEPS);
    assert_eq!(evaluate(&nested_all(3), &json!({})), Ok(true));

    let search = json!({"in": [2, {"var": "many"}]});
    assert_stopped(&json!({"or": vec![search; 10_000]}), &ones(30_000), STEPS);
    assert_stopped(
        &json!({"some": [{"var": "many"}, {"in": [2, {"val": [[2], "many"]}]}]}),
        &ones(30_000),
        STEPS,
    );
    assert_stopped(
        &json!({"some": [{"var": "many"}, {"in": [{"var": ""}, vec![2; 90_000]]}]}),
        &ones(30_000),
        STEPS,
    );

    let long_key = json!({"targetingKey": "k".repeat(30_000), "many": vec![1; 15_000]});
    assert_stopped(
        &json!({"all": [{"var": "many"}, {"fractional": [["a"], ["b"]]}]}),
        &long_key,
        STEPS,
    );

    let wide: Map<String, Value> =
        (0..6_000).map(|number| (format!("a{number}"), 1.into())).collect();
    assert_stopped(&json!({"missing": vec!["b"; 90_000]}), &wide.into(), STEPS);
}

#[test]
fn large_rules_and_contexts_of_real_programs_are_evaluated() {
    let users: Vec<String> =
        (0..30_000).map(|number| format!("user-{number}@example.org")).collect();
    let last = json!({"email": users[29_999], "aliases": users[29_900..]});
    assert_eq!(evaluate(&json!({"in": [{"var": "email"}, users]}), &last), Ok(true));
    assert_eq!(
        evaluate(&json!({"all": [{"var": "aliases"}, {"in": [{"var": ""}, users]}]}), &last),
        Ok(true)
    );

    let each: Vec<Value> =
        users[20_000..].iter().map(|user| json!({"==": [{"var": "email"}, user]})).collect();
    assert_eq!(evaluate(&json!({"or": each}), &last), Ok(true));

    let sum = json!({"reduce": [{"var": "many"}, {"+": [{"var": "accumulator"}, {"var": "current"}]}, 0]});
    assert_eq!(evaluate(&json!({"==": [sum, 30_000]}), &ones(30_000)), Ok(true));
}

#[test]
fn references_are_counted_in_bytes() {
    let shared = four_levels(&json!({"in": [{"var": "id"}, "x".repeat(400_000)]}));
    let document = document([("f".into(), flag(&json!({"$ref": "r4"})))], &shared);

    let problems = check(&document).expect_err("is too large");
    assert!(
        problems.iter().all(|problem| problem.message.contains("too much text")),
        "{problems:?}"
    );
    assert!(problems.iter().any(|problem| problem.pointer == "/flags/f/targeting"), "{problems:?}");

    let flags = FlagSet::parse(&document).expect("well-formed");
    let error = flags.evaluate("f", Kind::Any, &Context::default(), 0).expect_err("is too large");
    assert!(error.to_string().contains("at most 8388608 bytes in a flag"), "{error}");
}

#[test]
fn a_document_beyond_the_total_size_is_refused_by_the_check_but_apps_still_evaluate_it() {
    let shared = json!({"listed": {"in": [{"var": "id"}, "x".repeat(800_000)]}});
    let flags = (0..200).map(|number| (format!("f{number}"), flag(&json!({"$ref": "listed"}))));
    let document = document(flags, &shared);

    let problems = check(&document).expect_err("is too large");
    assert!(
        matches!(&problems[..], [only] if only.message.contains("134217728 in a document")),
        "{problems:?}"
    );

    let flags = FlagSet::parse(&document).expect("well-formed");
    let context = context(&json!({"id": "x"}));
    for name in flags.names() {
        assert_eq!(
            flags.evaluate(name, Kind::Any, &context, 0).expect("evaluates").variant,
            Some("on")
        );
    }
}

#[test]
fn flags_share_the_budget_of_an_answer() {
    let slow = (0..20).map(|number| (format!("slow-{number:02}"), flag(&nested_all(6))));
    let fixed = json!({"state": "ENABLED", "variants": {"on": true}, "defaultVariant": "on"});
    let others = [("slow-00-quick".to_owned(), flag(&json!(true))), ("static".to_owned(), fixed)];
    let flags = FlagSet::parse(&document(slow.chain(others), &json!({}))).expect("well-formed");

    let mut budget = Budget::default();
    let mut evaluate = |name| {
        flags.evaluate_within(name, Kind::Any, &Context::default(), 0, &mut budget).map(drop)
    };
    let results: Map<String, Value> = flags
        .names()
        .map(|name| (name.into(), evaluate(name).err().map(|error| error.to_string()).into()))
        .collect();

    let error = |name: &str| results[name].as_str().unwrap_or_default();
    assert!(error("slow-00").contains(STEPS), "{results:?}");
    assert!(error("slow-19").contains("limit 50000000; ask for this flag alone"), "{results:?}");
    assert_eq!((error("slow-00-quick"), error("static")), ("", ""));
}

#[test]
fn comparing_two_documents_is_limited() {
    let version = |unused: u32| {
        let mut shared = four_levels(&json!("x"));
        shared["unused"] = unused.into();
        let flags = (100..300).map(|number| (format!("f{number}"), flag(&json!({"$ref": "r4"}))));
        FlagSet::parse(&document(flags, &shared)).expect("well-formed")
    };

    // The rules are equal. Beyond the limit they are not compared any more, and count as changed.
    let changed = version(2).changed_since(&version(1));
    assert!(
        !changed.contains(&"f100".to_owned()) && changed.contains(&"f299".to_owned()),
        "{changed:?}"
    );
}

#[test]
fn problems_stay_short_however_many_and_long_the_names_are() {
    let missing = (0..25_000).map(|number| (format!("r{number}"), json!({"$ref": "x"})));
    let shared: Map<String, Value> =
        [("a".repeat(100_000), true.into())].into_iter().chain(missing).collect();

    let problems = check(&document([], &shared.into())).expect_err("has missing references");
    assert_eq!(problems.len(), 100);
    assert!(
        problems
            .iter()
            .all(|problem| problem.message.len() < 500 && problem.message.contains("24991 others"))
    );
}
