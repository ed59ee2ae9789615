//! flagd's own tests: the Gherkin suite for evaluators, and the examples of its JSON schemas.
//!
//! Neither is part of this project. They are read from `shared/outside/flagd` beside the workspace,
//! or from `flagd` in the folder that the environment variable `QUORATE_OUTSIDE` names.

use std::{
    fs,
    path::{Path, PathBuf},
};

use quorate_flags::{Context, FlagSet, Kind, check};
use serde_json::{Map, Value, json};

use crate::gherkin::{Scenario, scenarios};

/// How many scenarios the suite has, apart from the superseded ones. Fewer mean that some weren't
/// read.
const SCENARIOS: usize = 125;
/// The same for the examples of the schemas.
const SCHEMA_DOCUMENTS: usize = 37;

fn flagd(part: &str) -> PathBuf {
    let beside = || Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../shared/outside");
    let path = std::env::var_os("QUORATE_OUTSIDE")
        .map_or_else(beside, PathBuf::from)
        .join("flagd")
        .join(part);
    assert!(
        path.is_dir(),
        "{} is missing; QUORATE_OUTSIDE names the folder that contains flagd",
        path.display()
    );
    path
}

/// The files of a folder, in order.
fn files(folder: &Path) -> Vec<PathBuf> {
    let entries =
        fs::read_dir(folder).unwrap_or_else(|error| panic!("{}: {error}", folder.display()));
    let mut files: Vec<_> = entries.map(|entry| entry.expect("a readable folder").path()).collect();
    files.sort();
    files
}

#[test]
#[ignore = "needs ../shared/outside/flagd"]
fn all_scenarios_of_flagd_pass() {
    let suite = flagd("testbed/evaluator");
    let document =
        fs::read(suite.join("flags/testkit-flags.json")).expect("the flags of the suite");
    let flags = FlagSet::parse(&document).expect("well-formed");

    let mut run = 0;
    let mut failures = Vec::new();
    for file in files(&suite.join("gherkin")) {
        for scenario in scenarios(&fs::read_to_string(&file).expect("a feature")) {
            // Its hash has been replaced by that of fractional-v2.
            if scenario.tags.iter().any(|tag| tag == "@fractional-v1") {
                continue;
            }
            run += 1;
            if let Err(message) = run_scenario(&flags, &scenario) {
                failures.push(format!("{}: {}: {message}", file.display(), scenario.name));
            }
        }
    }

    assert!(
        failures.is_empty(),
        "{} of {run} scenarios fail:\n{}",
        failures.len(),
        failures.join("\n")
    );
    assert!(run >= SCENARIOS, "only {run} of {SCENARIOS} scenarios were run");
    println!("{run} scenarios passed");
}

/// What an app gets: the value, or its own default.
#[derive(Default)]
struct Outcome {
    value: Value,
    reason: &'static str,
    error: &'static str,
    metadata: Map<String, Value>,
}

fn run_scenario(flags: &FlagSet, scenario: &Scenario) -> Result<(), String> {
    let mut expected_type = String::new();
    let mut kind = Kind::Any;
    let mut key = String::new();
    let mut fallback = Value::Null;
    let mut context = Map::new();
    let mut outcome = Outcome::default();
    let expect = |what: &str, actual: &Value, expected: &Value| {
        let same = actual == expected
            || actual.as_f64().is_some_and(|number| Some(number) == expected.as_f64());
        if same { Ok(()) } else { Err(format!("the {what} is {actual}; expected {expected}")) }
    };

    for step in &scenario.steps {
        let (text, quoted) = split_quoted(&step.text);
        let quoted: Vec<&str> = quoted.iter().map(String::as_str).collect();
        match (text.as_str(), quoted.as_slice()) {
            ("an evaluator", []) => {}
            (text, [name, default])
                if text.ends_with("-flag with key _ and a fallback value _") =>
            {
                let type_name =
                    text.split(['-', ' ']).nth(1).expect("the article comes before the type");
                kind = type_name.to_lowercase().parse()?;
                expected_type = type_name.to_owned();
                (key, fallback) = ((*name).to_owned(), value(type_name, default));
            }
            (
                "a context containing a key _, with type _ and with value _",
                [name, type_name, text],
            ) => {
                context.insert((*name).to_owned(), value(type_name, text));
            }
            ("a context containing a targeting key with value _", [text]) => {
                context.insert("targetingKey".into(), json!(text));
            }
            (
                "a context containing a nested property with outer key _ and inner key _, with \
                 value _",
                [outer, inner, text],
            ) => {
                context.insert((*outer).to_owned(), json!({ *inner: text }));
            }
            ("the flag was evaluated with details", []) => {
                let context = Context::from(context.clone());
                outcome = match flags.evaluate(&key, kind, &context, 1_760_000_000) {
                    Ok(evaluation) => Outcome {
                        value: evaluation.value.unwrap_or(&fallback).clone(),
                        reason: evaluation.reason.name(),
                        error: "",
                        metadata: evaluation.metadata.clone(),
                    },
                    Err(error) => Outcome {
                        value: fallback.clone(),
                        error: error.code(),
                        ..Outcome::default()
                    },
                };
            }
            ("the resolved details value should be _", [text]) => {
                expect("value", &outcome.value, &value(&expected_type, text))?;
            }
            ("the reason should be _", [reason]) => {
                expect("reason", &json!(outcome.reason), &json!(reason))?
            }
            ("the error-code should be _", [code]) => {
                expect("error", &json!(outcome.error), &json!(code))?
            }
            ("the resolved metadata should contain", []) => {
                for row in step.table.iter().skip(1) {
                    let [name, type_name, text] = row.as_slice() else {
                        return Err(format!("unknown row: {row:?}"));
                    };
                    let actual = outcome.metadata.get(name).unwrap_or(&Value::Null);
                    expect(&format!("metadata {name:?}"), actual, &value(type_name, text))?;
                }
            }
            ("the resolved metadata is empty", []) => {
                expect("metadata", &json!(outcome.metadata), &json!({}))?;
            }
            _ => return Err(format!("the step {:?} is unknown", step.text)),
        }
    }

    Ok(())
}

/// A step with `_` in the place of each quoted text, and these texts.
fn split_quoted(step: &str) -> (String, Vec<String>) {
    const ESCAPED: &str = "\u{0}";
    let step = step.replace("\\\"", ESCAPED);
    let parts: Vec<&str> = step.split('"').collect();
    let text: Vec<&str> = parts.iter().step_by(2).copied().collect();
    (
        text.join("_"),
        parts.iter().skip(1).step_by(2).map(|part| part.replace(ESCAPED, "\"")).collect(),
    )
}

/// A value of the suite, which writes all of them as text.
fn value(type_name: &str, text: &str) -> Value {
    match type_name {
        "String" => json!(text),
        _ => serde_json::from_str(text)
            .unwrap_or_else(|error| panic!("{text:?} is no {type_name}: {error}")),
    }
}

#[test]
#[ignore = "needs ../shared/outside/flagd"]
fn check_agrees_with_the_schemas_of_flagd() {
    let tests = flagd("schemas/json/test");
    let mut run = 0;
    let mut failures = Vec::new();
    for (folder, correct) in
        ["flagd", "flags", "targeting"].iter().flat_map(|name| [(name, true), (name, false)])
    {
        for file in files(&tests.join(folder).join(if correct { "positive" } else { "negative" })) {
            run += 1;
            let mut document = fs::read(&file).expect("a document");
            if *folder == "targeting" {
                document = flag_with_rule(&serde_json::from_slice(&document).expect("a rule"));
            }

            // The schema for files allows only an object of flags. The daemon accepts an array,
            // too, and so do we.
            let correct = correct || file.ends_with("flags/negative/with-array-flags.json");
            match check(&document) {
                Ok(_) if !correct => failures.push(format!("{} is accepted", file.display())),
                Err(problems) if correct => {
                    failures.push(format!("{}: {problems:?}", file.display()))
                }
                Err(problems)
                    if *folder == "targeting"
                        && !problems[0].pointer.starts_with("/flags/flag/targeting/") =>
                {
                    failures.push(format!(
                        "{} has another problem than its rule: {problems:?}",
                        file.display()
                    ));
                }
                _ => {}
            }
        }
    }
    assert!(
        failures.is_empty(),
        "{} of {run} documents fail:\n{}",
        failures.len(),
        failures.join("\n")
    );
    assert!(run >= SCHEMA_DOCUMENTS, "only {run} of {SCHEMA_DOCUMENTS} documents were found");
    println!("{run} documents passed");
}

/// A document with a flag that has this targeting, and a variant for every text in it.
fn flag_with_rule(rule: &Value) -> Vec<u8> {
    fn add_texts(rule: &Value, variants: &mut Map<String, Value>) {
        match rule {
            Value::String(name) if !name.is_empty() => {
                drop(variants.insert(name.clone(), json!(0)))
            }
            Value::Array(items) => items.iter().for_each(|item| add_texts(item, variants)),
            Value::Object(members) => members.values().for_each(|item| add_texts(item, variants)),
            _ => {}
        }
    }
    let mut variants =
        Map::from_iter([("true".to_owned(), json!(0)), ("false".to_owned(), json!(0))]);
    add_texts(rule, &mut variants);
    let flag = json!({"state": "ENABLED", "variants": variants, "targeting": rule});
    json!({"flags": {"flag": flag}, "$evaluators": {"some-ref": {"!!": [true]}}})
        .to_string()
        .into_bytes()
}
