//! The bytes that version 3 of `fractional` hashes: a value in deterministic CBOR (RFC 8949,
//! section 4.2.1), with whole numbers as integers.
//!
//! These bytes decide users' variants, so they must never change. Not here: decoding, and CBOR's
//! types that JSON doesn't have.

use datalogic_rs::{DataValue, datavalue::NumberValue};

// The major types, in the upper three bits of a value's first byte.
const UNSIGNED: u8 = 0x00;
const NEGATIVE: u8 = 0x20;
const TEXT: u8 = 0x60;
const ARRAY: u8 = 0x80;
const MAP: u8 = 0xA0;

const FALSE: u8 = 0xF4;
const TRUE: u8 = 0xF5;
const NULL: u8 = 0xF6;
const FLOAT_16: u8 = 0xF9;
const FLOAT_32: u8 = 0xFA;
const FLOAT_64: u8 = 0xFB;

/// 2^64, the first whole number that is no integer of CBOR.
const UNSIGNED_END: f64 = 18_446_744_073_709_551_616.0;

/// Appends a value.
pub(crate) fn put_value(bytes: &mut Vec<u8>, value: &DataValue<'_>) {
    match value {
        DataValue::Bool(is_true) => bytes.push(if *is_true { TRUE } else { FALSE }),
        DataValue::Number(number) => put_number(bytes, *number),
        DataValue::String(text) => put_text(bytes, text),
        DataValue::Array(items) => {
            put_head(bytes, ARRAY, items.len() as u64);
            items.iter().for_each(|item| put_value(bytes, item));
        }
        DataValue::Object(members) => {
            // This is the order of the encoded names, which begin with their length.
            let mut members: Vec<_> = members.iter().collect();
            members.sort_by_key(|(name, _)| (name.len(), *name));

            put_head(bytes, MAP, members.len() as u64);
            for (name, member) in members {
                put_text(bytes, name);
                put_value(bytes, member);
            }
        }
        DataValue::Null => bytes.push(NULL),
    }
}

fn put_text(bytes: &mut Vec<u8>, text: &str) {
    put_head(bytes, TEXT, text.len() as u64);
    bytes.extend_from_slice(text.as_bytes());
}

/// Appends a major type with its number, in the shortest form.
fn put_head(bytes: &mut Vec<u8>, major: u8, number: u64) {
    let (information, length) = match number {
        0..24 => (number as u8, 0),
        24..=0xFF => (24, 1),
        0x100..=0xFFFF => (25, 2),
        0x1_0000..=0xFFFF_FFFF => (26, 4),
        _ => (27, 8),
    };
    bytes.push(major | information);
    bytes.extend_from_slice(&number.to_be_bytes()[8 - length..]);
}

fn put_number(bytes: &mut Vec<u8>, number: NumberValue) {
    let float = number.as_f64();
    match number.as_i64() {
        Some(integer @ 0..) => put_head(bytes, UNSIGNED, integer.unsigned_abs()),
        Some(integer) => put_head(bytes, NEGATIVE, integer.unsigned_abs() - 1),
        None if float.fract() == 0.0 && (0.0..UNSIGNED_END).contains(&float) => {
            put_head(bytes, UNSIGNED, float as u64);
        }
        None => put_float(bytes, float),
    }
}

/// Appends a number in the shortest of the three forms that loses nothing.
fn put_float(bytes: &mut Vec<u8>, number: f64) {
    let single = number as f32;
    if f64::from(single) != number {
        bytes.push(FLOAT_64);
        bytes.extend_from_slice(&number.to_be_bytes());
    } else if let Some(half) = half_precision(single) {
        bytes.push(FLOAT_16);
        bytes.extend_from_slice(&half.to_be_bytes());
    } else {
        bytes.push(FLOAT_32);
        bytes.extend_from_slice(&single.to_be_bytes());
    }
}

/// Returns the 16 bits of a finite number, if they hold it exactly.
fn half_precision(number: f32) -> Option<u16> {
    let bits = number.to_bits();
    let sign = (bits >> 16) & 0x8000;
    let exponent = ((bits >> 23) & 0xFF) as i32 - 127;
    let fraction = bits & 0x7F_FFFF;

    let magnitude = match exponent {
        // The fraction has 10 bits instead of 23.
        -14..=15 if fraction.is_multiple_of(1 << 13) => {
            ((exponent + 15).unsigned_abs() << 10) | (fraction >> 13)
        }
        // Smaller numbers are multiples of 2^-24.
        -24..=-15 => {
            let multiple = number.abs() * 16_777_216.0;
            (multiple.fract() == 0.0).then_some(multiple as u32)?
        }
        _ => return None,
    };
    u16::try_from(sign | magnitude).ok()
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
            let mut bytes = Vec::new();
            put_value(&mut bytes, &DataValue::from_str(json, &arena).expect("JSON"));
            let hex: String = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
            assert_eq!(hex, expected, "{json}");
        }
    }
}
