//! The one encoding in which recipes store JSON, as `plugins/guest/src/json.rs` writes it: no
//! blanks, fields sorted by the bytes of their names, only those characters escaped that must be,
//! numbers as they were written.
//!
//! Not here: JSON values. Text is converted to text, so that no number passes through a float.

use std::fmt::{self, Write as _};

use serde::{
    Deserialize, Deserializer,
    de::{MapAccess, Visitor},
};
use serde_json::value::RawValue;

/// Recipes accept 32 levels, and a payload is up to four levels below the arguments that it comes
/// with.
const DEPTH_MAX: usize = 28;

type Field<'a> = (String, &'a RawValue);

/// Returns the encoding of a JSON text. `None` if it is not JSON, or if recipes refuse it because a
/// field is given twice or it is nested too deep.
pub(super) fn encoded(json: &str) -> Option<String> {
    let mut out = String::with_capacity(json.len());
    write(serde_json::from_str::<&RawValue>(json).ok()?.get(), 0, &mut out)?;
    Some(out)
}

/// The encoding of an object with these fields.
pub(super) fn object(fields: Vec<Field<'_>>) -> Option<String> {
    let mut out = String::new();
    write_object(fields, 0, &mut out)?;
    Some(out)
}

/// The encoding of a text as a JSON string.
pub(super) fn string(text: &str) -> String {
    let mut out = String::with_capacity(text.len() + 2);
    write_string(text, &mut out);
    out
}

/// Returns the fields of an object as they are written; `None` if it is no object.
pub(super) fn fields(json: &str) -> Option<Vec<Field<'_>>> {
    struct Fields<'a>(Vec<Field<'a>>);

    impl<'de> Deserialize<'de> for Fields<'de> {
        fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
            struct All;

            impl<'de> Visitor<'de> for All {
                type Value = Fields<'de>;

                fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                    f.write_str("an object")
                }

                fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Fields<'de>, A::Error> {
                    let mut all = Vec::new();
                    while let Some(field) = map.next_entry()? {
                        all.push(field);
                    }
                    Ok(Fields(all))
                }
            }

            deserializer.deserialize_map(All)
        }
    }

    serde_json::from_str::<Fields<'_>>(json).ok().map(|fields| fields.0)
}

fn write(json: &str, depth: usize, out: &mut String) -> Option<()> {
    if depth > DEPTH_MAX {
        return None;
    }

    match json.as_bytes().first()? {
        b'{' => write_object(fields(json)?, depth, out)?,
        b'[' => {
            out.push('[');
            for (at, item) in
                serde_json::from_str::<Vec<&RawValue>>(json).ok()?.into_iter().enumerate()
            {
                if at > 0 {
                    out.push(',');
                }
                write(item.get(), depth + 1, out)?;
            }
            out.push(']');
        }
        b'"' => write_string(&serde_json::from_str::<String>(json).ok()?, out),
        _ if json == "-0" => out.push('0'),
        _ => out.push_str(json),
    }
    Some(())
}

fn write_object(mut fields: Vec<Field<'_>>, depth: usize, out: &mut String) -> Option<()> {
    fields.sort_by(|a, b| a.0.cmp(&b.0));
    if fields.windows(2).any(|pair| pair[0].0 == pair[1].0) {
        return None;
    }
    out.push('{');
    for (at, (name, value)) in fields.into_iter().enumerate() {
        if at > 0 {
            out.push(',');
        }
        write_string(&name, out);
        out.push(':');
        write(value.get(), depth + 1, out)?;
    }
    out.push('}');
    Some(())
}

fn write_string(text: &str, out: &mut String) {
    out.push('"');
    for c in text.chars() {
        match c {
            '"' => out.push_str("\\\""),
            '\\' => out.push_str("\\\\"),
            '\n' => out.push_str("\\n"),
            '\r' => out.push_str("\\r"),
            '\t' => out.push_str("\\t"),
            '\0'..='\x1f' => {
                write!(out, "\\u{:04x}", u32::from(c)).expect("text can always be written to")
            }
            c => out.push(c),
        }
    }
    out.push('"');
}
