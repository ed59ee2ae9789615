//! JSONLogic's comparisons, with the results of the flagd server when types differ.
//!
//! The engine's own comparisons fail for a text that is no number, and let a missing attribute
//! equal 0 and "". They can't be replaced under their names, so [`rename_operators`] gives them
//! others before a rule is compiled.
//!
//! Two things differ from flagd on purpose: integers of 64 bits are compared with all their digits,
//! and `in` converts no types, as in flagd's providers for Python and Node.

use std::cmp::Ordering;

use datalogic_rs::{
    ArenaExt, CustomOperator, DataValue, EngineBuilder, Result, bumpalo::Bump,
    datavalue::NumberValue, operator::EvalContext,
};
use serde_json::Value;

type Test = fn(&DataValue<'_>, &DataValue<'_>) -> bool;

/// The operators by their names in rules.
const COMPARISONS: [(&str, Test); 9] = [
    ("==", is_equal),
    ("!=", |left, right| !is_equal(left, right)),
    ("===", is_same),
    ("!==", |left, right| !is_same(left, right)),
    ("<", is_less),
    (">", |left, right| is_less(right, left)),
    ("<=", |left, right| is_less(left, right) || is_equal(left, right)),
    (">=", |left, right| is_less(right, left) || is_equal(left, right)),
    ("in", is_in),
];

/// Returns whether an operator of a rule is one of these.
pub(crate) fn is_comparison(operator: &str) -> bool {
    COMPARISONS.iter().any(|(name, _)| *name == operator)
}

/// Returns the name under which the engine knows our version of an operator.
pub(crate) fn own_name(operator: &str) -> String {
    format!("${operator}")
}

/// Adds the comparisons to the engine.
pub(crate) fn add_operators(builder: EngineBuilder) -> EngineBuilder {
    COMPARISONS.into_iter().fold(builder, |builder, (name, test)| {
        builder.add_operator(own_name(name), Comparison(test))
    })
}

/// Gives the selected operators of a rule their [`own_name`].
pub(crate) fn rename_operators(rule: &mut Value, is_selected: &impl Fn(&str) -> bool) {
    match rule {
        Value::Array(items) => {
            items.iter_mut().for_each(|item| rename_operators(item, is_selected));
        }
        Value::Object(members) => {
            for (operator, mut arguments) in std::mem::take(members) {
                rename_operators(&mut arguments, is_selected);
                let name = if is_selected(&operator) { own_name(&operator) } else { operator };
                members.insert(name, arguments);
            }
        }
        _ => {}
    }
}

/// True if the test holds for each argument and the next one, as in `1 <= x <= 10`.
struct Comparison(Test);

impl CustomOperator for Comparison {
    fn evaluate<'a>(
        &self,
        args: &[&'a DataValue<'a>],
        _: &mut EvalContext<'_, 'a>,
        arena: &'a Bump,
    ) -> Result<&'a DataValue<'a>> {
        let holds = args.len() > 1 && args.windows(2).all(|pair| (self.0)(pair[0], pair[1]));
        Ok(arena.bool(holds))
    }
}

fn is_equal(left: &DataValue<'_>, right: &DataValue<'_>) -> bool {
    match (left, right) {
        (DataValue::Null, DataValue::Null) => true,
        (DataValue::Null, _) | (_, DataValue::Null) => false,
        _ => order(left, right) == Some(Ordering::Equal),
    }
}

fn is_same(left: &DataValue<'_>, right: &DataValue<'_>) -> bool {
    std::mem::discriminant(left) == std::mem::discriminant(right) && is_equal(left, right)
}

fn is_less(left: &DataValue<'_>, right: &DataValue<'_>) -> bool {
    order(left, right) == Some(Ordering::Less)
}

fn is_in(part: &DataValue<'_>, whole: &DataValue<'_>) -> bool {
    match (part, whole) {
        (DataValue::String(part), DataValue::String(text)) => text.contains(part),
        (DataValue::Number(_), DataValue::Array(items)) => {
            items.iter().any(|item| is_same(part, item))
        }
        (_, DataValue::Array(items)) => items.iter().any(|item| item == part),
        _ => false,
    }
}

/// Compares two texts by their bytes, and everything else as numbers. `None`: one has no number.
fn order(left: &DataValue<'_>, right: &DataValue<'_>) -> Option<Ordering> {
    if let (DataValue::String(left), DataValue::String(right)) = (left, right) {
        return Some(left.cmp(right));
    }
    match (number(left)?, number(right)?) {
        (NumberValue::Integer(left), NumberValue::Integer(right)) => Some(left.cmp(&right)),
        (left, right) => left.as_f64().partial_cmp(&right.as_f64()),
    }
}

fn number(value: &DataValue<'_>) -> Option<NumberValue> {
    match value {
        DataValue::Number(number) => Some(*number),
        DataValue::Null => Some(NumberValue::Integer(0)),
        DataValue::Bool(is_true) => Some(NumberValue::Integer(i64::from(*is_true))),
        DataValue::String(text) if text.trim().is_empty() => Some(NumberValue::Integer(0)),
        DataValue::String(text) => {
            let integer = text.parse().ok().map(NumberValue::Integer);
            integer.or_else(|| text.parse().ok().map(NumberValue::Float))
        }
        _ => None,
    }
}
