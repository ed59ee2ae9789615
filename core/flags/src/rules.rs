//! Whether a targeting rule is written correctly: operators, their arguments, and the variants that
//! it returns.

use serde_json::{Map, Value};

use crate::{
    operators::parse_version,
    references::reference,
    text::{shortened, step},
};

const ANY: usize = usize::MAX;

/// All operators with the least and the greatest number of their arguments.
const OPERATORS: &[(&str, usize, usize)] = &[
    ("var", 0, 2),
    ("missing", 0, ANY),
    ("missing_some", 2, 2),
    ("if", 1, ANY),
    ("==", 2, 2),
    ("===", 2, 2),
    ("!=", 2, 2),
    ("!==", 2, 2),
    (">", 2, 2),
    (">=", 2, 2),
    ("<", 2, 3),
    ("<=", 2, 3),
    ("!", 1, 1),
    ("!!", 1, 1),
    ("or", 1, ANY),
    ("and", 1, ANY),
    ("in", 2, 2),
    ("+", 1, ANY),
    ("-", 1, ANY),
    ("*", 2, ANY),
    ("/", 2, 2),
    ("%", 2, 2),
    ("max", 1, ANY),
    ("min", 1, ANY),
    ("cat", 1, ANY),
    ("substr", 2, 3),
    ("merge", 1, ANY),
    ("map", 2, 2),
    ("filter", 2, 2),
    ("reduce", 3, 3),
    ("all", 2, 2),
    ("some", 2, 2),
    ("none", 2, 2),
    ("starts_with", 2, 2),
    ("ends_with", 2, 2),
    ("sem_ver", 3, 3),
    ("fractional", 1, ANY),
];

/// The operators that always return true or false.
const TESTS: &[&str] = &[
    "==",
    "===",
    "!=",
    "!==",
    ">",
    ">=",
    "<",
    "<=",
    "!",
    "!!",
    "in",
    "all",
    "some",
    "none",
    "starts_with",
    "ends_with",
    "sem_ver",
];

/// What `sem_ver` compares by.
const VERSION_OPERATORS: [&str; 8] = ["=", "!=", ">", "<", ">=", "<=", "~", "^"];

/// Reports problems by pointer and message.
pub(crate) type Report<'a> = dyn FnMut(&str, String) + 'a;

/// The operator, its arguments, and the pointer of the first one. An argument that is no array
/// stands for itself.
fn operation<'a>(rule: &'a Value, pointer: &str) -> Option<(&'a str, &'a [Value], String, bool)> {
    let (operator, arguments) =
        rule.as_object().filter(|members| members.len() == 1)?.iter().next()?;
    let pointer = step(pointer, operator);
    Some(match arguments {
        Value::Array(list) => (operator, list, pointer, true),
        single => (operator, std::slice::from_ref(single), pointer, false),
    })
}

/// Reports what is wrong in a rule, or in a value that an operator gets.
pub(crate) fn check_rule(
    shared: &Map<String, Value>,
    rule: &Value,
    pointer: &str,
    report: &mut Report<'_>,
) {
    if let Value::Array(items) = rule {
        for (index, item) in
            items.iter().enumerate().filter(|(_, item)| item.is_array() || item.is_object())
        {
            check_rule(shared, item, &step(pointer, &index.to_string()), report);
        }
    }

    let Value::Object(members) = rule else { return };
    if let Some(name) = reference(rule) {
        if !shared.contains_key(name) {
            report(
                pointer,
                format!(
                    "$evaluators has no rule {name:?}; expected {}",
                    one_of(shared.keys().map(String::as_str))
                ),
            );
        }
        return;
    }

    let Some((operator, arguments, first, listed)) = operation(rule, pointer) else {
        return report(
            pointer,
            format!(
                "a rule is an object with one operator; this one has {} properties",
                members.len()
            ),
        );
    };
    let Some(&(_, least, greatest)) = OPERATORS.iter().find(|(name, ..)| *name == operator) else {
        let names = OPERATORS.iter().map(|(name, ..)| *name);
        let advice = match names
            .clone()
            .filter(|name| name.len() > 2)
            .find(|name| strsim::osa_distance(name, operator) <= 2)
        {
            _ if operator == "fractionalEvaluation" => "its name is now \"fractional\"".into(),
            Some(name) => format!("did you mean {name:?}?"),
            None => format!("expected {}", one_of(names)),
        };
        return report(pointer, format!("the operator {operator:?} is unknown; {advice}"));
    };

    let count = arguments.len();
    if !(least..=greatest).contains(&count) {
        let expected = match (least, greatest) {
            (least, ANY) => format!("at least {least}"),
            (least, greatest) if least == greatest => least.to_string(),
            (least, greatest) => format!("{least} to {greatest}"),
        };
        report(&first, format!("{operator:?} has {count} arguments; expected {expected}"));
    }

    let at = |index: usize| if listed { step(&first, &index.to_string()) } else { first.clone() };
    match operator {
        "var" => check_variable(arguments.first(), &at(0), report),
        "starts_with" | "ends_with" => {
            for (index, argument) in
                arguments.iter().enumerate().filter(|(_, argument)| !is_text_or_rule(argument))
            {
                report(&at(index), format!("{argument} is not a text; expected a text or a rule"));
            }
        }
        "sem_ver" => check_versions(arguments, &at, report),
        "fractional" => check_buckets(arguments, &at, report),
        _ => {}
    }

    for (index, argument) in arguments.iter().enumerate() {
        check_rule(shared, argument, &at(index), report);
    }
}

fn is_text_or_rule(argument: &Value) -> bool {
    argument.is_string() || argument.is_object()
}

fn check_variable(name: Option<&Value>, pointer: &str, report: &mut Report<'_>) {
    let added = name.and_then(Value::as_str).and_then(|name| name.strip_prefix("$flagd."));
    if let Some(name) = added.filter(|name| !["flagKey", "timestamp"].contains(name)) {
        report(
            pointer,
            format!(
                "there is no \"$flagd.{name}\"; expected \"$flagd.flagKey\" or \"$flagd.timestamp\""
            ),
        );
    }
}

fn check_versions(arguments: &[Value], at: &dyn Fn(usize) -> String, report: &mut Report<'_>) {
    for (index, argument) in arguments.iter().enumerate() {
        let (good, expected) = match index {
            1 => (
                argument.as_str().is_some_and(|operator| VERSION_OPERATORS.contains(&operator)),
                one_of(VERSION_OPERATORS.into_iter()),
            ),
            _ => (
                argument.is_object()
                    || argument.as_str().is_some_and(|text| parse_version(text).is_some()),
                "a version such as \"1.2.3\", or a rule".to_owned(),
            ),
        };
        if !good {
            report(
                &at(index),
                format!("{argument} can't be compared as a version; expected {expected}"),
            );
        }
    }
}

fn check_buckets(arguments: &[Value], at: &dyn Fn(usize) -> String, report: &mut Report<'_>) {
    let mut total: u64 = 0;
    for (index, argument) in arguments.iter().enumerate() {
        let weight = match argument.as_array().map(Vec::as_slice) {
            Some([_]) => Some(1),
            Some([_, weight]) if weight.is_object() => Some(0),
            Some([_, weight]) => match weight.as_u64() {
                Some(weight) => Some(weight),
                None => {
                    let message = format!(
                        "{weight} is not a weight; expected a whole number from 0, or a rule"
                    );
                    report(&step(&at(index), "1"), message);
                    continue;
                }
            },
            _ if index == 0 && argument.is_object() => Some(0),
            _ => None,
        };
        match weight {
            Some(weight) => total = total.saturating_add(weight),
            None => report(&at(index), "expected a bucket such as [\"on\", 25]".into()),
        }
    }

    if total > i32::MAX as u64 {
        report(&at(0), format!("the weights add up to {total}; expected at most {}", i32::MAX));
    }
}

/// Reports variants that a rule returns and that the flag doesn't have. No shared rule refers to
/// itself.
pub(crate) fn check_results(
    shared: &Map<String, Value>,
    variants: &Map<String, Value>,
    rule: &Value,
    pointer: &str,
    report: &mut Report<'_>,
) {
    if let Some((name, rule)) = reference(rule).and_then(|name| shared.get_key_value(name)) {
        // The shared rule may suit other flags, so the reference is what is wrong.
        let mut report_here = |_: &str, message: String| {
            report(pointer, format!("in the shared rule {:?}: {message}", shortened(name)))
        };
        return check_results(shared, variants, rule, pointer, &mut report_here);
    }

    let missing = |name: &str| !variants.contains_key(name);
    let known = || one_of(variants.keys().map(String::as_str));
    match rule {
        Value::String(name) if missing(name) => {
            report(pointer, format!("the flag has no variant {name:?}; expected {}", known()));
        }
        Value::Bool(name) if missing(&name.to_string()) => {
            report(pointer, format!("the flag has no variant \"{name}\"; expected {}", known()));
        }
        _ => {}
    }

    let Some((operator, arguments, first, _)) = operation(rule, pointer) else { return };
    match operator {
        "if" => {
            for (index, result) in arguments.iter().enumerate() {
                if index % 2 == 1 || (index + 1 == arguments.len() && index > 0) {
                    check_results(
                        shared,
                        variants,
                        result,
                        &step(&first, &index.to_string()),
                        report,
                    );
                }
            }
        }
        "fractional" => {
            for (index, bucket) in arguments.iter().enumerate() {
                if let Some(result) = bucket.get(0) {
                    check_results(
                        shared,
                        variants,
                        result,
                        &step(&step(&first, &index.to_string()), "0"),
                        report,
                    );
                }
            }
        }
        test if TESTS.contains(&test) && (missing("true") || missing("false")) => {
            let message = format!(
                "{test:?} returns true or false, and the flag has no variants of these names"
            );
            report(pointer, format!("{message}; use it in an \"if\", with {} as results", known()));
        }
        _ => {}
    }
}

/// Names for a message: the first ones if there are many.
pub(crate) fn one_of<'a>(names: impl ExactSizeIterator<Item = &'a str>) -> String {
    const SHOWN: usize = 10;
    let hidden = names.len().saturating_sub(SHOWN);
    let mut names: Vec<String> =
        names.take(SHOWN).map(|name| format!("{:?}", shortened(name))).collect();
    match (names.len(), hidden) {
        (0, _) => "none, since there are none".into(),
        (1, _) => names.remove(0),
        (_, 0) => format!("one of {}", names.join(", ")),
        _ => format!("one of {} and {hidden} others", names.join(", ")),
    }
}
