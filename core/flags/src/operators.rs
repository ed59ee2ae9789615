//! The operators that flagd adds to JSONLogic. With arguments that they can't use they return null,
//! so that the flag's default variant counts.

use std::{cmp::Ordering, sync::LazyLock};

use datalogic_rs::{
    ArenaExt, CustomOperator, DataValue, Engine, Result, bumpalo::Bump, operator::EvalContext,
};
use semver::Version;

use crate::{budget::charge_read, metering};

/// The greatest sum of the weights of `fractional`.
const TOTAL_WEIGHT_MAX: i64 = i32::MAX as i64;

/// Evaluates all rules. It has no state.
pub(crate) static ENGINE: LazyLock<Engine> = LazyLock::new(|| {
    metering::add_operators(Engine::builder())
        .add_operator("fractional", Fractional)
        .add_operator("sem_ver", SemVer)
        .add_operator("starts_with", TextTest(|text, part| text.starts_with(part)))
        .add_operator("ends_with", TextTest(|text, part| text.ends_with(part)))
        .build()
});

/// Distributes subjects over buckets by a hash: the same subject always gets the same bucket.
struct Fractional;

impl CustomOperator for Fractional {
    fn evaluate<'a>(
        &self,
        args: &[&'a DataValue<'a>],
        context: &mut EvalContext<'_, 'a>,
        arena: &'a Bump,
    ) -> Result<&'a DataValue<'a>> {
        // The targeting key is hashed although it is no argument.
        if !matches!(args.first(), Some(DataValue::String(_))) {
            let root = context.root_input();
            for part in ["targetingKey", "$flagd"].into_iter().filter_map(|name| root.get(name)) {
                charge_read(part)?;
            }
        }

        Ok(bucket(args, context.root_input()).unwrap_or_else(|| arena.null()))
    }
}

/// The chosen bucket's result.
fn bucket<'a>(args: &[&'a DataValue<'a>], root: &DataValue<'_>) -> Option<&'a DataValue<'a>> {
    let (first, rest) = args.split_first()?;
    let (key, buckets) = match first {
        DataValue::String(key) => ((*key).to_owned(), rest),
        DataValue::Null => (default_key(root)?, rest),
        _ => (default_key(root)?, args),
    };

    let mut total = 0;
    let mut weighted = Vec::with_capacity(buckets.len());
    for bucket in buckets {
        let (result, weight) = match bucket.as_array()? {
            [result] => (result, 1),
            // A computed weight may be negative or have decimals.
            [result, weight] => {
                (result, weight.as_f64()?.clamp(0.0, TOTAL_WEIGHT_MAX as f64) as i64)
            }
            _ => return None,
        };
        total += weight;
        weighted.push((result, total));
    }
    if !(1..=TOTAL_WEIGHT_MAX).contains(&total) {
        return None;
    }

    // Scales the 32-bit hash to a number below the total weight.
    let chosen = (i64::from(hash(key.as_bytes())) * total) >> 32;
    weighted.into_iter().find(|&(_, end)| chosen < end).map(|(result, _)| result)
}

/// The flag's key and the targeting key. Without a targeting key there is no subject to distribute.
fn default_key(root: &DataValue<'_>) -> Option<String> {
    let targeting_key = root.get("targetingKey")?.as_str().filter(|key| !key.is_empty())?;
    let flag_key =
        root.get("$flagd").and_then(|flagd| flagd.get("flagKey")).and_then(DataValue::as_str);
    Some(flag_key.unwrap_or_default().to_owned() + targeting_key)
}

/// MurmurHash3 for x86 with 32 bits and seed 0, which all implementations of flagd use.
fn hash(mut bytes: &[u8]) -> u32 {
    murmur3::murmur3_32(&mut bytes, 0).expect("reading from memory cannot fail")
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_hash_is_that_of_other_implementations() {
        for (text, expected) in
            [("", 0), ("hello", 0x248B_FA47), ("foo", 0xF6A5_C420), ("ab", 0x9BBF_D75F)]
        {
            assert_eq!(hash(text.as_bytes()), expected, "{text:?}");
        }
    }
}
