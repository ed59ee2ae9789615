//! What an edit does to the values on a device, and what a device can check before it sends one.
//!
//! The check of the schema knows only the simplest keywords, at the top level of a value. A whole
//! validator would be larger than the rest of the client; the node has one.

use quorate_model::Code;
use serde_json::Value;

use super::protocol::{
    COUNTER_MAX, DOCUMENT_MAX_BYTES, Edit, KEYS_MAX, Operation, Refusal, Values, check_value,
    normalize, size,
};

/// Applies edits in order. If one fails, the earlier ones stay applied.
pub(super) fn apply(values: &mut Values, edits: &[Edit]) -> Result<(), Refusal> {
    for edit in edits {
        match edited(values.get(&edit.key).or(edit.initial.as_ref()), edit)? {
            Some(value) => values.insert(edit.key.clone(), value),
            None => values.remove(&edit.key),
        };
    }
    Ok(())
}

/// Applies all edits, or none if one fails: the cluster will refuse that change.
pub(super) fn apply_if_possible(values: &mut Values, edits: &[Edit]) {
    let present = |edit: &Edit| Some((edit.key.clone(), values.get(&edit.key)?.clone()));
    let mut touched: Values = edits.iter().filter_map(present).collect();
    if apply(&mut touched, edits).is_ok() {
        edits.iter().for_each(|edit| drop(values.remove(&edit.key)));
        values.extend(touched);
    }
}

fn edited(present: Option<&Value>, edit: &Edit) -> Result<Option<Value>, Refusal> {
    let Edit { op, key, value, .. } = edit;
    let wrong = |expected: &str| {
        (Code::BadArguments, format!("the value of {key:?} is no {expected}; set it to one first"))
    };

    Ok(Some(match op {
        Operation::Set => value.clone(),
        Operation::Remove => return Ok(None),
        Operation::Add | Operation::Discard => {
            let list = present.map(|list| list.as_array().ok_or_else(|| wrong("list")));
            let mut list = list.transpose()?.cloned().unwrap_or_default();
            if *op == Operation::Discard {
                list.retain(|element| element != value);
            } else if !list.contains(value) {
                list.push(value.clone());
            }
            list.into()
        }
        Operation::Increment => {
            let start = present.map_or(Some(0), Value::as_i64);
            let start = start.ok_or_else(|| wrong("whole number"))?;
            let not_whole = || (Code::BadArguments, format!("{value} is no whole number"));
            let sum = start.checked_add(value.as_i64().ok_or_else(not_whole)?);
            let beyond = || {
                (
                    Code::LimitExceeded,
                    format!("{key:?} would be beyond plus or minus {COUNTER_MAX}"),
                )
            };
            sum.filter(|sum| (-COUNTER_MAX..=COUNTER_MAX).contains(sum)).ok_or_else(beyond)?.into()
        }
    }))
}

/// Applies edits if the result is within the limits of a document and, as far as can be seen here,
/// matches the schema. Otherwise the values are left partly edited.
pub(super) fn apply_checked(
    values: &mut Values,
    edits: &[Edit],
    schema: Option<&Value>,
) -> Result<(), Refusal> {
    let bytes_of = |values: &Values| -> usize {
        values.iter().map(|(key, value)| key.len() + size(value)).sum()
    };
    // Edits of other devices can take a device's values beyond a limit. They may shrink then.
    let keys_max = KEYS_MAX.max(values.len());
    let bytes_max = DOCUMENT_MAX_BYTES.max(bytes_of(values));
    apply(values, edits)?;

    for (key, value) in edits.iter().filter_map(|edit| values.get_key_value(&edit.key)) {
        check_value(key, value)?;
        if let Some(expected) = schema.and_then(|schema| violation(schema, key, value)) {
            let text = format!("the schema refuses this value of {key:?}: {expected}");
            return Err((Code::BadArguments, text));
        }
    }

    let bytes = bytes_of(values);
    if values.len() > keys_max || bytes > bytes_max {
        let text = format!(
            "the settings would have {} keys and {bytes} bytes, limits {KEYS_MAX} and \
             {DOCUMENT_MAX_BYTES}; remove some keys",
            values.len()
        );
        return Err((Code::LimitExceeded, text));
    }
    Ok(())
}

/// Returns what the schema expects, if it certainly refuses a value.
fn violation(schema: &Value, key: &str, value: &Value) -> Option<String> {
    // In older drafts, a reference makes the keywords beside it void.
    let is_plain = |schema: &Value| schema.get("$ref").is_none();
    let Some(rule) = schema["properties"].get(key).filter(|_| is_plain(schema)) else {
        let is_closed = schema["additionalProperties"] == false
            && schema.get("patternProperties").is_none()
            && is_plain(schema);
        return is_closed.then(|| "it has no such key".into());
    };
    if !is_plain(rule) {
        return None;
    }

    let length = value.as_str().map(|text| text.chars().count() as f64);
    let count = value.as_array().map(|list| list.len() as f64);
    let is_above =
        |actual: Option<f64>, limit: Option<f64>| actual.zip(limit).is_some_and(|(a, l)| a > l);
    let breaks = |keyword: &str, expected: &Value| match keyword {
        "type" => match expected.as_array() {
            Some(names) => !names.iter().any(|name| has_type(value, name)),
            None => !has_type(value, expected),
        },
        "enum" => {
            let mut allowed = expected.clone();
            normalize(&mut allowed);
            allowed.as_array().is_some_and(|allowed| !allowed.contains(value))
        }
        "minimum" => is_above(expected.as_f64(), value.as_f64()),
        "maximum" => is_above(value.as_f64(), expected.as_f64()),
        "minLength" => is_above(expected.as_f64(), length),
        "maxLength" => is_above(length, expected.as_f64()),
        "maxItems" => is_above(count, expected.as_f64()),
        _ => false,
    };

    let (keyword, expected) =
        rule.as_object()?.iter().find(|(keyword, expected)| breaks(keyword, expected))?;
    Some(format!("expected {keyword} {expected}"))
}

fn has_type(value: &Value, name: &Value) -> bool {
    match name.as_str().unwrap_or_default() {
        "null" => value.is_null(),
        "boolean" => value.is_boolean(),
        "string" => value.is_string(),
        "number" => value.is_number(),
        "integer" => value.as_f64().is_some_and(|number| number.fract() == 0.0),
        "array" => value.is_array(),
        "object" => value.is_object(),
        _ => true,
    }
}
