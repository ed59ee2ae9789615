//! The operator `fractional`, which distributes subjects over buckets by a hash.
//!
//! flagd has changed what it hashes. A flag keeps version 2 unless its document asks for another,
//! so that no user of an existing rollout gets another variant. With arguments that it can't use,
//! the operator returns null, and the flag's default variant counts.

use std::cell::Cell;

use datalogic_rs::{
    ArenaExt, CustomOperator, DataValue, Result, bumpalo::Bump, operator::EvalContext,
};
use serde_json::{Map, Value};

use crate::{
    budget::{charge_copy, charge_read},
    cbor,
};

/// The property of a flag's or a set's metadata that selects the version of the hash.
pub(crate) const HASH_PROPERTY: &str = "fractionalHash";

/// The greatest sum of the weights.
const TOTAL_WEIGHT_MAX: i64 = i32::MAX as i64;

const KEY_IS_NO_TEXT: &str = "the targetingKey is not a text; pass it as one";
const VALUE_IS_NO_TEXT: &str = "the value to hash is not a text; pass it as one, or use \"cat\"";

thread_local! {
    /// Why the evaluation on this thread has left a subject without a bucket. The engine passes no
    /// state to operators.
    static WARNING: Cell<Option<&'static str>> = const { Cell::new(None) };
}

/// Returns why a subject got no bucket since the last call, if the type of its key was the reason.
pub(crate) fn take_warning() -> Option<&'static str> {
    WARNING.take()
}

/// What is hashed, by flagd's numbers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum HashVersion {
    /// A text, in UTF-8.
    V2,
    /// Any value, in CBOR.
    V3,
}

impl HashVersion {
    /// Returns the version that metadata select, if they do.
    ///
    /// Errors: they name an unknown one.
    pub(crate) fn of(metadata: &Map<String, Value>) -> std::result::Result<Option<Self>, String> {
        let Some(version) = metadata.get(HASH_PROPERTY) else { return Ok(None) };
        match version.as_u64() {
            Some(2) => Ok(Some(Self::V2)),
            Some(3) => Ok(Some(Self::V3)),
            _ => Err(format!("{HASH_PROPERTY:?} has an unknown value; expected the number 2 or 3")),
        }
    }
}

/// The operator. The same subject always gets the same bucket.
pub(crate) struct Fractional(pub(crate) HashVersion);

type Arguments<'a, 'b> = &'b [&'a DataValue<'a>];

impl CustomOperator for Fractional {
    fn evaluate<'a>(
        &self,
        args: &[&'a DataValue<'a>],
        context: &mut EvalContext<'_, 'a>,
        arena: &'a Bump,
    ) -> Result<&'a DataValue<'a>> {
        let root = context.root_input();
        match args.first() {
            Some(DataValue::String(_)) => {}
            Some(object @ DataValue::Object(_)) if self.0 == HashVersion::V3 => {
                charge_copy(object)?;
            }
            // The targeting key is hashed although it is no argument.
            _ => {
                for part in ["targetingKey", "$flagd"].iter().filter_map(|name| root.get(*name)) {
                    charge_read(part)?;
                }
            }
        }

        let subject = match self.0 {
            HashVersion::V2 => text_subject(args, root),
            HashVersion::V3 => cbor_subject(args, root),
        };
        let chosen = subject.and_then(|(bytes, buckets)| bucket(hash(&bytes), buckets));
        Ok(chosen.unwrap_or_else(|| arena.null()))
    }
}

/// Returns the bytes that version 2 hashes, and the buckets.
fn text_subject<'a, 'b>(
    args: Arguments<'a, 'b>,
    root: &DataValue<'_>,
) -> Option<(Vec<u8>, Arguments<'a, 'b>)> {
    let default = || default_keys(root).map(|keys| keys.concat().into_bytes());
    let (first, rest) = args.split_first()?;
    match first {
        DataValue::String(key) => Some((key.as_bytes().to_vec(), rest)),
        DataValue::Null => Some((default()?, rest)),
        DataValue::Array(_) => Some((default()?, args)),
        _ => {
            WARNING.set(Some(VALUE_IS_NO_TEXT));
            None
        }
    }
}

/// Returns the bytes that version 3 hashes, and the buckets.
fn cbor_subject<'a, 'b>(
    args: Arguments<'a, 'b>,
    root: &DataValue<'_>,
) -> Option<(Vec<u8>, Arguments<'a, 'b>)> {
    let (first, rest) = args.split_first()?;
    match first {
        DataValue::Null => None,
        DataValue::Array(_) => {
            let keys = default_keys(root)?.map(DataValue::String);
            Some((cbor::encoded(&DataValue::Array(&keys)), args))
        }
        value => Some((cbor::encoded(value), rest)),
    }
}

/// The flag's key and the targeting key. Without a targeting key there is no subject to distribute.
fn default_keys<'a>(root: &'a DataValue<'a>) -> Option<[&'a str; 2]> {
    let targeting_key = match root.get("targetingKey")? {
        DataValue::Null | DataValue::String("") => return None,
        DataValue::String(key) => key,
        _ => {
            WARNING.set(Some(KEY_IS_NO_TEXT));
            return None;
        }
    };
    let flag_key =
        root.get("$flagd").and_then(|flagd| flagd.get("flagKey")).and_then(DataValue::as_str);
    Some([flag_key.unwrap_or_default(), targeting_key])
}

/// The result of the bucket for a hash.
fn bucket<'a>(hash: u32, buckets: Arguments<'a, '_>) -> Option<&'a DataValue<'a>> {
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
    let chosen = (i64::from(hash) * total) >> 32;
    weighted.into_iter().find(|&(_, end)| chosen < end).map(|(result, _)| result)
}

/// MurmurHash3 for x86 with 32 bits and seed 0, which all implementations of flagd use.
fn hash(mut bytes: &[u8]) -> u32 {
    murmur3::murmur3_32(&mut bytes, 0).expect("reading from memory cannot fail")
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
