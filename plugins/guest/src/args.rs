//! Arguments of a call: an object. The method takes its fields one by one, and none may be left at
//! the end.
//!
//! The optional field `v` is the version of the codec and of the method's arguments; only version 1
//! exists. Empty arguments mean an empty object. Errors name the field that is missing, unknown,
//! out of range or of the wrong type.

use crate::{context, key, Failure, Json, Opaque, Owner, META_MAX_BYTES, WAIT_MAX_MS};

/// The only version that exists.
const VERSION: u64 = 1;

/// The arguments that the method hasn't taken yet.
#[derive(Debug)]
pub struct Args {
    fields: Vec<(String, Json)>,
    /// Size of all arguments as the caller sent them, in bytes.
    size: usize,
}

impl Args {
    /// Decodes arguments.
    ///
    /// # Errors
    /// `BadArguments` if they aren't an object, or if their version isn't supported.
    pub fn decode(bytes: &[u8]) -> Result<Args, Failure> {
        Args::decode_with(bytes, &[])
    }

    /// As [`decode`](Args::decode), but the opaque fields are only checked.
    ///
    /// # Errors
    /// The same as for [`decode`](Args::decode).
    pub fn decode_with(bytes: &[u8], opaque: Opaque) -> Result<Args, Failure> {
        let value = if bytes.is_empty() {
            Json::Object(Vec::new())
        } else {
            Json::decode_with(bytes, opaque)?
        };
        let Json::Object(fields) = value else {
            return Err(Failure::bad_arguments(
                "arguments are a JSON object, such as {\"key\":\"a\"}",
            ));
        };

        let mut args = Args { fields, size: bytes.len() };
        match args.number("v", 1..=u64::MAX)? {
            None | Some(VERSION) => Ok(args),
            Some(other) => Err(Failure::bad_arguments(format!(
                "version {other} of the arguments; only version {VERSION} is supported"
            ))),
        }
    }

    /// Returns the fields of an object that was a part of these arguments, so that they can be
    /// taken in the same way.
    ///
    /// # Errors
    /// `BadArguments` if the value isn't an object.
    pub fn of(&self, value: Json) -> Result<Args, Failure> {
        match value {
            Json::Object(fields) => Ok(Args { fields, size: self.size }),
            _ => Err(Failure::bad_arguments("a list of objects is wanted")),
        }
    }

    /// Checks that the method has taken all fields.
    ///
    /// # Errors
    /// `BadArguments` with the name of a field that is left.
    pub fn finish(&self) -> Result<(), Failure> {
        match self.fields.first() {
            Some((name, _)) => Err(Failure::bad_arguments(format!("unknown argument `{name}`"))),
            None => Ok(()),
        }
    }

    /// Takes a field with any value. Returns `None` if it is missing or null.
    pub fn json(&mut self, name: &str) -> Option<Json> {
        let at = self.fields.iter().position(|(field, _)| field == name)?;
        Some(self.fields.remove(at).1).filter(|value| *value != Json::Null)
    }

    /// Takes a field with any value of at most 4 KiB. Use it for metadata that other clients can
    /// see.
    ///
    /// # Errors
    /// `BadArguments` if the value is larger.
    pub fn meta(&mut self, name: &str) -> Result<Option<Json>, Failure> {
        self.bounded(name, META_MAX_BYTES)
    }

    /// Takes a field with any value of at most `limit` bytes, encoded.
    ///
    /// # Errors
    /// `BadArguments` if the value is larger.
    pub fn bounded(&mut self, name: &str, limit: usize) -> Result<Option<Json>, Failure> {
        let value = self.json(name);
        // Encoding costs fuel. It isn't necessary if all arguments together are within the limit.
        if self.size <= limit {
            return Ok(value);
        }

        let length = |value: &Json| {
            if let Json::Raw(bytes) = value {
                bytes.len()
            } else {
                value.encode().len()
            }
        };
        match value.as_ref().map(length).filter(|length| *length > limit) {
            Some(length) => Err(Failure::bad_arguments(format!(
                "`{name}` too large: {length} bytes, limit {limit}"
            ))),
            None => Ok(value),
        }
    }

    /// Takes optional text.
    ///
    /// # Errors
    /// `BadArguments` if the value isn't text.
    pub fn text(&mut self, name: &str) -> Result<Option<String>, Failure> {
        match self.json(name) {
            None => Ok(None),
            Some(Json::Text(text)) => Ok(Some(text)),
            Some(_) => Err(Failure::bad_arguments(format!("`{name}` is text"))),
        }
    }

    /// Takes an optional integer, which must be in the range.
    ///
    /// # Errors
    /// `BadArguments` if the value isn't an integer or is out of range.
    pub fn number(
        &mut self,
        name: &str,
        range: std::ops::RangeInclusive<u64>,
    ) -> Result<Option<u64>, Failure> {
        match self.json(name) {
            None => Ok(None),
            Some(Json::Uint(number)) if range.contains(&number) => Ok(Some(number)),
            Some(_) => Err(Failure::bad_arguments(format!(
                "`{name}` is an integer from {} to {}",
                range.start(),
                range.end()
            ))),
        }
    }

    /// Takes an optional signed integer.
    ///
    /// # Errors
    /// `BadArguments` if the value isn't an integer of 64 bits.
    pub fn integer(&mut self, name: &str) -> Result<Option<i64>, Failure> {
        match self.json(name) {
            None => Ok(None),
            Some(value) => {
                let wrong = || Failure::bad_arguments(format!("`{name}` is an integer of 64 bits"));
                value.as_i64().map(Some).ok_or_else(wrong)
            }
        }
    }

    /// Takes an optional boolean. Returns false if it is missing.
    ///
    /// # Errors
    /// `BadArguments` if the value is neither true nor false.
    pub fn flag(&mut self, name: &str) -> Result<bool, Failure> {
        match self.json(name) {
            None => Ok(false),
            Some(Json::Bool(value)) => Ok(value),
            Some(_) => Err(Failure::bad_arguments(format!("`{name}` is true or false"))),
        }
    }

    /// Returns the value of a required field.
    ///
    /// # Errors
    /// `BadArguments` if the field was missing.
    pub fn need<T>(&self, name: &str, value: Option<T>) -> Result<T, Failure> {
        value.ok_or_else(|| Failure::bad_arguments(format!("`{name}` is missing")))
    }

    /// Takes a required key, which can be used as one segment of a path.
    ///
    /// # Errors
    /// `BadArguments` if the field is missing or isn't a valid key.
    pub fn key(&mut self, name: &str) -> Result<String, Failure> {
        let text = self.text(name)?;
        let text = self.need(name, text)?;
        key(name, &text)?;
        Ok(text)
    }

    /// Takes the field `holder`, an id that the client chooses for each acquire, and adds the
    /// caller's session.
    ///
    /// # Errors
    /// `BadArguments` if the field is missing or isn't a valid holder id.
    pub fn owner(&mut self) -> Result<Owner, Failure> {
        let holder = self.text("holder")?;
        let holder = self.need("holder", holder)?;
        Owner::new(context::session()?, &holder)
    }

    /// Takes the optional field `wait-ms`: how long the caller is willing to wait.
    ///
    /// # Errors
    /// `BadArguments` if it is longer than 30 days.
    pub fn wait(&mut self) -> Result<Wait, Failure> {
        Ok(match self.number("wait-ms", 0..=WAIT_MAX_MS)? {
            None => Wait::Forever,
            Some(0) => Wait::Never,
            Some(wait) => Wait::Until(context::now_ms().saturating_add(wait)),
        })
    }
}

/// How long a caller is willing to wait.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Wait {
    /// Not at all. The call fails with `would-block` instead.
    Never,
    /// Until this replicated time, in ms.
    Until(u64),
    /// Until its session ends.
    Forever,
}

impl Wait {
    /// Returns the deadline of the parked call in replicated ms, or `None` if it has no deadline.
    ///
    /// # Errors
    /// `WouldBlock` with the text of `busy`, if the caller isn't willing to wait.
    pub fn deadline(self, busy: impl FnOnce() -> String) -> Result<Option<u64>, Failure> {
        match self {
            Wait::Never => Err(Failure::would_block(busy())),
            Wait::Until(deadline) => Ok(Some(deadline)),
            Wait::Forever => Ok(None),
        }
    }
}
