//! [`Payload`]: data that clients share through a recipe: an item of a queue, a shared value,
//! metadata, a reason.
//!
//! Recipes store JSON in one encoding: without blanks, the fields of objects sorted. A payload is
//! any bytes, and they come back as they were stored. The same payload is also a JSON [`Value`] for
//! programs that work with JSON: bytes that are valid JSON have that meaning, any other text is a
//! string. So a text is stored as follows, and `docs/recipes/README.md` says the same to authors of
//! other clients:
//!
//! | bytes | stored as |
//! |---|---|
//! | JSON that is written exactly as recipes write it, but no string: `5`, `1.10`, `{"a":1}` | that JSON |
//! | text that is not JSON, and `null` | a string |
//! | JSON in any other form: `[1, 2]`, `"quoted"` | `{"$text":"[1, 2]"}` |
//! | the same for an object of up to 4 KiB: `{"b":1, "a":2}` | `{"$text":"{\"b\":1, \"a\":2}","a":2,"b":1}` |
//! | bytes that are no UTF-8 | `{"base64":"..."}` |
//!
//! The fields of an object are stored beside its text for readers that do not know `$text`.
//!
//! Not here: types beyond JSON's own.

use std::{borrow::Cow, fmt};

use base64::{Engine, engine::general_purpose::STANDARD as BASE64};
use quorate_model::{SessionId, Zxid};
use serde::{Deserialize, Deserializer, Serialize, Serializer, de::Error as _, ser::Error as _};
use serde_json::{Value, value::RawValue};

use super::META_MAX_BYTES;
use crate::types::error::{Error, Result};

#[path = "payload/encoding.rs"]
mod encoding;

/// The field with the original text.
const TEXT: &str = "$text";

/// The field with bytes that are not text, in base64.
const BYTES: &str = "base64";

/// Any bytes, text or JSON that clients share through a recipe.
///
/// ```
/// use quorate_client::recipes::{Payload, json};
///
/// let version = Payload::text("1.10");
/// assert_eq!(&*version.to_bytes(), b"1.10");
/// assert_eq!(version.to_value(), json!(1.10), "for programs that work with JSON");
/// assert_eq!(Payload::from(json!({"zone": "a"})), Payload::text(r#"{"zone":"a"}"#));
/// ```
#[derive(Clone, PartialEq, Eq, Hash)]
pub struct Payload {
    /// The JSON that is stored.
    stored: Box<str>,
}

impl Payload {
    /// Creates a payload from text, which comes back as it is written here.
    pub fn text(text: impl AsRef<str>) -> Self {
        let text = text.as_ref();
        if !matches!(
            serde_json::from_str(text),
            Ok(Value::Bool(_)
                | Value::Number(_)
                | Value::String(_)
                | Value::Array(_)
                | Value::Object(_))
        ) {
            return Self::string(text);
        }

        let encoded = encoding::encoded(text);
        match encoded {
            // Only if reading it returns the same text. It doesn't for a string, and for an object
            // that has a meaning here.
            Some(encoded)
                if encoded == text
                    && *Self::from_stored(&encoded).to_bytes() == *text.as_bytes() =>
            {
                Self::from_stored(&encoded)
            }
            encoded => Self::with_original(text, encoded.as_deref()),
        }
    }

    /// Creates a payload from any bytes.
    pub fn bytes(bytes: impl AsRef<[u8]>) -> Self {
        match std::str::from_utf8(bytes.as_ref()) {
            Ok(text) => Self::text(text),
            Err(_) => Self::from_stored(&format!("{{\"{BYTES}\":\"{}\"}}", BASE64.encode(bytes))),
        }
    }

    /// Creates a payload from the text of a JSON value. Numbers keep all their digits; blanks and
    /// the order of fields are not kept.
    ///
    /// Errors: `BadArguments`: not JSON, or a field is given twice, or nested too deep.
    pub fn json(text: &str) -> Result<Self> {
        serde_json::from_str::<&RawValue>(text)
            .map_err(|why| Error::argument("value", format!("not JSON: {why}")))?;
        let encoded = encoding::encoded(text).ok_or_else(|| {
            Error::argument(
                "value",
                "JSON that no recipe stores: a field is given twice, or it is nested too deep",
            )
        })?;
        Ok(Self::from_stored(&encoded).escaped())
    }

    /// Returns the original bytes. For a JSON value these are its JSON text, for a string its
    /// characters.
    pub fn to_bytes(&self) -> Cow<'_, [u8]> {
        if self.stored.starts_with('"') {
            return self.as_string().map_or(Cow::Borrowed(self.stored.as_bytes()), |text| {
                Cow::Owned(text.into_bytes())
            });
        }
        let written = self.original_text().map(String::into_bytes).or_else(|| self.decoded_bytes());
        written.map_or(Cow::Borrowed(self.stored.as_bytes()), Cow::Owned)
    }

    /// Returns the JSON value; text that is not JSON becomes a string. Numbers beyond 64 bits are
    /// rounded: [`Payload::to_json`] has all digits.
    pub fn to_value(&self) -> Value {
        let json = self.original_text();
        let json = json.as_deref().unwrap_or(&self.stored);
        serde_json::from_str(json).unwrap_or_else(|_| json.into())
    }

    /// Returns JSON text on one line, with all digits of its numbers.
    pub fn to_json(&self) -> String {
        match self.original_text() {
            // Text without an encoding, such as an object with a field given twice, gets the
            // meaning that other readers give it.
            Some(text) => encoding::encoded(&text).unwrap_or_else(|| self.to_value().to_string()),
            None => self.stored.to_string(),
        }
    }

    /// Returns its size as it is stored, in bytes.
    pub fn stored_len(&self) -> usize {
        self.stored.len()
    }

    /// Whether it is JSON's `null`, which stands for nothing.
    pub fn is_null(&self) -> bool {
        &*self.stored == "null"
    }

    fn from_stored(json: &str) -> Self {
        Self { stored: json.into() }
    }

    fn string(text: &str) -> Self {
        Self::from_stored(&encoding::string(text))
    }

    fn with_original(text: &str, encoded: Option<&str>) -> Self {
        let text = encoding::string(text);
        let alone = format!("{{\"{TEXT}\":{text}}}");
        let fields =
            encoded.and_then(|encoded| encoded.strip_prefix('{')).filter(|fields| *fields != "}");
        let both =
            fields.and_then(|fields| encoding::encoded(&format!("{{\"{TEXT}\":{text},{fields}")));
        Self::from_stored(&both.filter(|both| both.len() <= META_MAX_BYTES).unwrap_or(alone))
    }

    /// Stores JSON that looks like an encoded text as a text itself, so that it isn't taken for
    /// another text.
    fn escaped(self) -> Self {
        if self.original_text().is_some() { Self::with_original(&self.stored, None) } else { self }
    }

    fn as_string(&self) -> Option<String> {
        serde_json::from_str(&self.stored).ok()
    }

    /// Returns the original text, if it is stored beside its meaning. An object that only looks
    /// like that has other fields than its text, and stays an object.
    fn original_text(&self) -> Option<String> {
        let mut fields = encoding::fields(&self.stored).filter(|_| self.stored.contains(TEXT))?;
        let at = fields.iter().position(|(name, _)| name == TEXT)?;
        let text: String = serde_json::from_str(fields.remove(at).1.get()).ok()?;
        serde_json::from_str::<&RawValue>(&text).ok()?;
        (fields.is_empty() || encoding::encoded(&text)? == encoding::object(fields)?)
            .then_some(text)
    }

    fn decoded_bytes(&self) -> Option<Vec<u8>> {
        let fields = encoding::fields(&self.stored)
            .filter(|fields| fields.len() == 1 && fields[0].0 == BYTES)?;
        let bytes = BASE64.decode(serde_json::from_str::<String>(fields[0].1.get()).ok()?).ok()?;
        std::str::from_utf8(&bytes).is_err().then_some(bytes)
    }
}

impl fmt::Debug for Payload {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.stored)
    }
}

/// `null`, which stands for nothing.
impl Default for Payload {
    fn default() -> Self {
        Self::from_stored("null")
    }
}

/// Converts JSON values, and everything that is one: text, numbers, lists. [`Payload::to_value`]
/// returns an equal value.
impl<T: Into<Value>> From<T> for Payload {
    fn from(value: T) -> Self {
        let json = value.into().to_string();
        let encoded = encoding::encoded(&json);
        Self { stored: encoded.unwrap_or(json).into() }.escaped()
    }
}

/// Writes the JSON as it is stored.
impl Serialize for Payload {
    fn serialize<S: Serializer>(&self, serializer: S) -> std::result::Result<S::Ok, S::Error> {
        RawValue::from_string(self.stored.to_string())
            .map_err(S::Error::custom)?
            .serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for Payload {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> std::result::Result<Self, D::Error> {
        let json = Box::<RawValue>::deserialize(deserializer).map_err(D::Error::custom)?;
        Ok(Self::from_stored(json.get()))
    }
}

/// A payload as JSON text, with all digits of its numbers: the form that the SDKs of other
/// languages read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JsonText(pub String);

impl Serialize for JsonText {
    fn serialize<S: Serializer>(&self, serializer: S) -> std::result::Result<S::Ok, S::Error> {
        RawValue::from_string(self.0.clone()).map_err(S::Error::custom)?.serialize(serializer)
    }
}

/// The types as which a program can read payloads: [`Payload`], JSON [`Value`], and [`JsonText`].
pub trait FromPayload: sealed::Sealed + Send + 'static {
    /// Converts a payload to this type.
    fn from_payload(payload: Payload) -> Self;
}

impl FromPayload for Payload {
    fn from_payload(payload: Payload) -> Self {
        payload
    }
}

impl FromPayload for Value {
    fn from_payload(payload: Payload) -> Self {
        payload.to_value()
    }
}

impl FromPayload for JsonText {
    fn from_payload(payload: Payload) -> Self {
        Self(payload.to_json())
    }
}

/// An id, or none.
pub(crate) trait Id {
    fn number(&self) -> Option<u64>;
}

impl Id for Zxid {
    fn number(&self) -> Option<u64> {
        Some(self.0)
    }
}

impl Id for SessionId {
    fn number(&self) -> Option<u64> {
        Some(self.0)
    }
}

impl<I: Id> Id for Option<I> {
    fn number(&self) -> Option<u64> {
        self.as_ref().and_then(I::number)
    }
}

/// Writes an id as text, as all our JSON does: many languages lose digits of large numbers.
pub(crate) fn id_as_text<S: Serializer>(
    id: &impl Id,
    serializer: S,
) -> std::result::Result<S::Ok, S::Error> {
    id.number().map(|number| number.to_string()).serialize(serializer)
}

mod sealed {
    pub trait Sealed {}
    impl Sealed for super::JsonText {}
    impl Sealed for super::Payload {}
    impl Sealed for super::Value {}
}

/// The default of a missing field.
pub(crate) fn null<P: FromPayload>() -> P {
    P::from_payload(Payload::default())
}

/// Reads a field as the type that the program has asked for.
pub(crate) fn read<'de, D: Deserializer<'de>, P: FromPayload>(
    deserializer: D,
) -> std::result::Result<P, D::Error> {
    Payload::deserialize(deserializer).map(P::from_payload)
}

/// Reads an optional field; `null` is `None`.
pub(crate) fn read_some<'de, D: Deserializer<'de>, P: FromPayload>(
    deserializer: D,
) -> std::result::Result<Option<P>, D::Error> {
    let payload = Payload::deserialize(deserializer)?;
    Ok((!payload.is_null()).then(|| P::from_payload(payload)))
}

#[cfg(test)]
#[path = "payload/tests.rs"]
mod tests;
