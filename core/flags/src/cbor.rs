//! The bytes that version 3 of `fractional` hashes: a value in deterministic CBOR (RFC 8949,
//! section 4.2.1), with whole numbers as integers.
//!
//! These bytes decide users' variants, so they must never change. The test has each form that the
//! library chooses.

use ciborium::Value;
use datalogic_rs::{DataValue, datavalue::NumberValue};

/// 2^64, the first whole number that is no integer of CBOR.
const UNSIGNED_END: f64 = 18_446_744_073_709_551_616.0;

/// Returns the bytes of a value.
pub(crate) fn encoded(value: &DataValue<'_>) -> Vec<u8> {
    let mut bytes = Vec::new();
    ciborium::into_writer(&normalised(value), &mut bytes).expect("writing to memory cannot fail");
    bytes
}

fn normalised(value: &DataValue<'_>) -> Value {
    match value {
        DataValue::Null => Value::Null,
        DataValue::Bool(is_true) => Value::Bool(*is_true),
        DataValue::Number(number) => normalised_number(*number),
        DataValue::String(text) => Value::from(*text),
        DataValue::Array(items) => Value::Array(items.iter().map(normalised).collect()),
        DataValue::Object(members) => {
            // This is the order of the encoded names, which begin with their length.
            let mut members: Vec<_> = members.iter().collect();
            members.sort_by_key(|(name, _)| (name.len(), *name));

            let entries = members.iter().map(|(name, member)| ((*name).into(), normalised(member)));
            Value::Map(entries.collect())
        }
    }
}

fn normalised_number(number: NumberValue) -> Value {
    let float = number.as_f64();
    match number.as_i64() {
        Some(integer) => integer.into(),
        None if float.fract() == 0.0 && (0.0..UNSIGNED_END).contains(&float) => {
            (float as u64).into()
        }
        None => Value::Float(float),
    }
}

#[cfg(test)]
mod tests {
    use datalogic_rs::bumpalo::Bump;

    use super::*;

    #[test]
    fn values_have_their_shortest_form() {
        let cases = [
            ("23", "17"),
            ("24", "1818"),
            ("1000.0", "1903e8"),
            ("1000000", "1a000f4240"),
            ("1e19", "1b8ac7230489e80000"),
            ("-1", "20"),
            ("-9223372036854775808", "3b7fffffffffffffff"),
            ("1.5", "f93e00"),
            ("-0.00006103515625", "f98400"),
            ("5.9604644775390625e-8", "f90001"),
            ("100000.5", "fa47c35040"),
            ("18446744073709551616.0", "fa5f800000"),
            ("1.1", "fb3ff199999999999a"),
            (r#"["ü", true, false, null]"#, "8462c3bcf5f4f6"),
            (r#"{"aa": 1, "b": []}"#, "a261628062616101"),
        ];

        for (json, expected) in cases {
            let arena = Bump::new();
            let bytes = encoded(&DataValue::from_str(json, &arena).expect("JSON"));
            let hex: String = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
            assert_eq!(hex, expected, "{json}");
        }
    }
}
