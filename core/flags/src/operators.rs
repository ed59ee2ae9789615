//! The engine, and the operators that flagd adds to JSONLogic. With arguments that they can't use
//! they return null, so that the flag's default variant counts.
//!
//! Not here: `fractional` (`fractional.rs`), and comparisons (`comparisons.rs`).

use std::{cmp::Ordering, sync::LazyLock};

use datalogic_rs::{
    ArenaExt, CustomOperator, DataValue, Engine, Logic, Result, bumpalo::Bump,
    operator::EvalContext,
};
use semver::Version;
use serde_json::Value;

use crate::{
    comparisons::{self, is_comparison, own_name, rename_operators},
    fractional::{Fractional, HashVersion},
    metering,
};

/// Evaluates all rules. It has no state.
pub(crate) static ENGINE: LazyLock<Engine> = LazyLock::new(|| {
    comparisons::add_operators(metering::add_operators(Engine::builder()))
        .add_operator("fractional", Fractional(HashVersion::V2))
        .add_operator(own_name("fractional"), Fractional(HashVersion::V3))
        .add_operator("sem_ver", SemVer)
        .add_operator("starts_with", TextTest(|text, part| text.starts_with(part)))
        .add_operator("ends_with", TextTest(|text, part| text.ends_with(part)))
        .build()
});

/// Compiles a rule with our comparisons, and with this version of `fractional`.
///
/// Errors: the engine refuses it.
pub(crate) fn compile(mut rule: Value, hash: HashVersion) -> Result<Logic> {
    let is_replaced = |operator: &str| {
        is_comparison(operator) || (operator == "fractional" && hash == HashVersion::V3)
    };
    rename_operators(&mut rule, &is_replaced);
    ENGINE.compile(&rule)
}

/// Compares semantic versions.
struct SemVer;

impl CustomOperator for SemVer {
    fn evaluate<'a>(
        &self,
        args: &[&'a DataValue<'a>],
        _: &mut EvalContext<'_, 'a>,
        arena: &'a Bump,
    ) -> Result<&'a DataValue<'a>> {
        let result = match args {
            [left, operator, right] => compare(left, operator, right),
            _ => None,
        };
        Ok(result.map_or_else(|| arena.null(), |result| arena.bool(result)))
    }
}

fn compare(left: &DataValue<'_>, operator: &DataValue<'_>, right: &DataValue<'_>) -> Option<bool> {
    let left = version(left)?;
    let right = version(right)?;
    let order = left.cmp_precedence(&right);
    Some(match operator.as_str()? {
        "=" => order == Ordering::Equal,
        "!=" => order != Ordering::Equal,
        "<" => order == Ordering::Less,
        "<=" => order != Ordering::Greater,
        ">" => order == Ordering::Greater,
        ">=" => order != Ordering::Less,
        "^" => left.major == right.major,
        "~" => (left.major, left.minor) == (right.major, right.minor),
        _ => return None,
    })
}

/// The version in a text or number. It may begin with `v`, and minor and patch version may be
/// missing.
fn version(value: &DataValue<'_>) -> Option<Version> {
    match value {
        DataValue::String(text) => parse_version(text),
        DataValue::Number(number) => match number.as_i64() {
            Some(number) => parse_version(&number.to_string()),
            None => parse_version(&number.as_f64().to_string()),
        },
        _ => None,
    }
}

/// As [`version`].
pub(crate) fn parse_version(text: &str) -> Option<Version> {
    let text = text.strip_prefix(['v', 'V']).unwrap_or(text);
    let numbers = text.find(['-', '+']).unwrap_or(text.len());
    let missing = match text[..numbers].matches('.').count() {
        0 => ".0.0",
        1 => ".0",
        _ => "",
    };
    Version::parse(&format!("{}{missing}{}", &text[..numbers], &text[numbers..])).ok()
}

/// Tests a text for a part at one end.
struct TextTest(fn(&str, &str) -> bool);

impl CustomOperator for TextTest {
    fn evaluate<'a>(
        &self,
        args: &[&'a DataValue<'a>],
        _: &mut EvalContext<'_, 'a>,
        arena: &'a Bump,
    ) -> Result<&'a DataValue<'a>> {
        Ok(match args {
            [DataValue::String(text), DataValue::String(part)] => arena.bool((self.0)(text, part)),
            _ => arena.null(),
        })
    }
}
