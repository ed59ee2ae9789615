//! Everything that is wrong in a document, for those who publish it.

use std::collections::BTreeSet;

use serde_json::{Map, Value};

use crate::{
    MAX_BYTES,
    fractional::{HASH_PROPERTY, HashVersion},
    references::ReferenceCheck,
    rules::{Report, check_results, check_rule, one_of},
    set::FlagSet,
    text::{Members, Problem, problem_at, step, syntax_problem, text},
};

/// The properties that have a meaning. Others are allowed, for comments and tools, unless they look
/// like a typing error.
const ROOT_PROPERTIES: &[&str] = &["flags", "$evaluators", "metadata", "$schema"];
const FLAG_PROPERTIES: &[&str] =
    &["state", "variants", "defaultVariant", "targeting", "metadata", "key"];

/// Problems that are reported at once.
const PROBLEMS_MAX: usize = 100;

/// Reads a document, and accepts only what is correct in every part.
///
/// Errors: all problems in the order of their places, at most 100.
pub fn check(document: &[u8]) -> Result<FlagSet, Vec<Problem>> {
    let text = text(document).map_err(|problem| vec![problem])?;
    if text.len() > MAX_BYTES {
        let message = format!(
            "the document has {} bytes; expected at most {MAX_BYTES}: split it into several sets",
            text.len()
        );
        return Err(vec![problem_at("", "", message)]);
    }
    let root: Value =
        serde_json::from_str(&text).map_err(|error| vec![syntax_problem(&text, &error)])?;

    let mut found = Vec::new();
    let mut report = |pointer: &str, message: String| {
        if found.len() < PROBLEMS_MAX {
            found.push((pointer.to_owned(), message));
        }
    };
    check_duplicates(&text, "", &mut report);
    check_root(&root, &mut report);
    if found.is_empty() {
        return FlagSet::from_text(&text).map_err(|problem| vec![problem]);
    }

    let mut problems: Vec<Problem> =
        found.into_iter().map(|(pointer, message)| problem_at(&text, &pointer, message)).collect();
    problems.sort_by_key(|problem| (problem.line, problem.column));
    Err(problems)
}

/// Reports properties that occur twice in an object, because parsers silently drop one of them.
fn check_duplicates(text: &str, pointer: &str, report: &mut Report<'_>) {
    let Ok(Members(members)) = serde_json::from_str(text) else { return };
    let mut names: Vec<&str> = members.iter().map(|(name, _)| name.as_str()).collect();
    names.sort_unstable();
    for same in names.chunk_by(|left, right| left == right).filter(|same| same.len() > 1) {
        report(
            &step(pointer, same[0]),
            format!("{:?} is defined {} times; expected it once", same[0], same.len()),
        );
    }
    for (name, value) in members.iter().filter(|(_, value)| value.get().starts_with(['{', '['])) {
        check_duplicates(value.get(), &step(pointer, name), report);
    }
}

fn check_root(root: &Value, report: &mut Report<'_>) {
    let Value::Object(members) = root else {
        return report(
            "",
            format!("expected an object with the property \"flags\", found {}", type_of(root)),
        );
    };
    check_names(members, ROOT_PROPERTIES, "", report);
    check_metadata(members.get("metadata"), "", report);

    let none = Map::new();
    let shared = match members.get("$evaluators") {
        None => &none,
        Some(Value::Object(shared)) => shared,
        Some(other) => {
            report(
                "/$evaluators",
                format!("expected an object of rules by name, found {}", type_of(other)),
            );
            &none
        }
    };
    for (name, rule) in shared {
        check_rule(shared, rule, &step("/$evaluators", name), report);
    }

    let mut references = ReferenceCheck::new(shared, report);
    match members.get("flags") {
        Some(Value::Object(flags)) => {
            for (name, flag) in flags {
                let pointer = step("/flags", name);
                if name.is_empty() {
                    report(&pointer, "a flag needs a name".into());
                }
                check_flag(&mut references, flag, &pointer, report);
            }
        }
        Some(Value::Array(flags)) => {
            let mut keys = BTreeSet::new();
            for (index, flag) in flags.iter().enumerate() {
                let pointer = step("/flags", &index.to_string());
                match flag.get("key").and_then(Value::as_str).filter(|key| !key.is_empty()) {
                    Some(key) if !keys.insert(key) => {
                        report(
                            &step(&pointer, "key"),
                            format!("the flag {key:?} is defined twice; expected it once"),
                        );
                    }
                    Some(_) => {}
                    None => report(
                        &pointer,
                        "a flag in an array needs the property \"key\" with its name".into(),
                    ),
                }
                check_flag(&mut references, flag, &pointer, report);
            }
        }
        Some(other) => report(
            "/flags",
            format!("expected an object of flags by name, found {}", type_of(other)),
        ),
        None => report(
            "",
            "the property \"flags\" is missing; expected an object of flags by name".into(),
        ),
    }
}

fn check_flag(
    references: &mut ReferenceCheck<'_>,
    flag: &Value,
    pointer: &str,
    report: &mut Report<'_>,
) {
    let Value::Object(members) = flag else {
        return report(
            pointer,
            format!("a flag is an object with \"state\" and \"variants\", found {}", type_of(flag)),
        );
    };
    check_names(members, FLAG_PROPERTIES, pointer, report);
    check_metadata(members.get("metadata"), pointer, report);

    match members.get("state") {
        Some(Value::String(state)) if state == "ENABLED" || state == "DISABLED" => {}
        Some(other) => report(
            &step(pointer, "state"),
            format!("expected \"ENABLED\" or \"DISABLED\", found {other}"),
        ),
        None => report(
            pointer,
            "the property \"state\" is missing; expected \"ENABLED\" or \"DISABLED\"".into(),
        ),
    }

    let at_variants = step(pointer, "variants");
    let variants = match members.get("variants") {
        Some(Value::Object(variants)) if !variants.is_empty() => variants,
        Some(other) => {
            return report(
                &at_variants,
                format!("expected an object with at least one variant, found {other}"),
            );
        }
        None => {
            return report(
                pointer,
                "the property \"variants\" is missing; expected an object of values by name".into(),
            );
        }
    };

    let first = variants.values().next().map(type_of).unwrap_or_default();
    for (name, value) in variants {
        let at = step(&at_variants, name);
        if name.is_empty() {
            report(&at, "a variant needs a name".into());
        }
        match type_of(value) {
            "null" => report(
                &at,
                "expected true or false, a text, a number or an object, found null".into(),
            ),
            "an array" => report(
                &at,
                "expected an object, found an array; put the array into an object".into(),
            ),
            kind if kind != first => {
                report(
                    &at,
                    format!(
                        "all variants of a flag have one type; expected {first} as in the first \
                         one, found {kind}"
                    ),
                );
            }
            _ => {}
        }
    }

    match members.get("defaultVariant") {
        None | Some(Value::Null) => {}
        Some(Value::String(name)) if variants.contains_key(name) => {}
        Some(other) => {
            let known = one_of(variants.keys().map(String::as_str));
            report(
                &step(pointer, "defaultVariant"),
                format!("the flag has no variant {other}; expected {known}"),
            );
        }
    }

    let at_targeting = step(pointer, "targeting");
    match members.get("targeting") {
        None => {}
        Some(Value::Object(rule)) if rule.is_empty() => {}
        Some(rule @ Value::Object(_)) => {
            check_rule(references.shared, rule, &at_targeting, report);
            if references.can_resolve(rule, &at_targeting, report) {
                check_results(references.shared, variants, rule, &at_targeting, report);
            }
        }
        Some(other) => report(
            &at_targeting,
            format!("expected an object with a rule, found {}", type_of(other)),
        ),
    }
}

/// Reports a property without a meaning whose name looks like one that has a meaning.
fn check_names(
    members: &Map<String, Value>,
    known: &[&str],
    pointer: &str,
    report: &mut Report<'_>,
) {
    for name in members.keys().filter(|name| !known.contains(&name.as_str())) {
        let close =
            |known: &&&str| strsim::osa_distance(&known.to_lowercase(), &name.to_lowercase()) <= 2;
        if let Some(closest) = known.iter().filter(|known| known.len() > 4).find(close) {
            report(
                &step(pointer, name),
                format!("the property {name:?} is unknown; did you mean {closest:?}?"),
            );
        }
    }
}

fn check_metadata(metadata: Option<&Value>, pointer: &str, report: &mut Report<'_>) {
    let at = step(pointer, "metadata");
    match metadata {
        None => {}
        Some(Value::Object(members)) => {
            if let Err(message) = HashVersion::of(members) {
                report(&step(&at, HASH_PROPERTY), message);
            }
            for (name, value) in members.iter().filter(|(_, value)| {
                !matches!(type_of(value), "a text" | "a number" | "true or false")
            }) {
                report(
                    &step(&at, name),
                    format!("expected a text, a number, true or false, found {}", type_of(value)),
                );
            }
        }
        Some(other) => report(&at, format!("expected an object, found {}", type_of(other))),
    }
}

fn type_of(value: &Value) -> &'static str {
    match value {
        Value::Null => "null",
        Value::Bool(_) => "true or false",
        Value::Number(_) => "a number",
        Value::String(_) => "a text",
        Value::Array(_) => "an array",
        Value::Object(_) => "an object",
    }
}
