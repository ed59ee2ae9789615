//! The codec of arguments, replies and state: JSON in which each value has exactly one encoding.
//!
//! Encoded values are UTF-8 without spaces. The keys of objects are sorted by their bytes and never
//! repeated, and only characters that need it are escaped. Integers are exact from -2^63 to 2^64-1;
//! other numbers are kept as text and never computed with. Decoding accepts any JSON of up to 32
//! levels without repeated keys. Errors say at which byte the input is invalid.
//!
//! Fields that a recipe only stores can be declared [`Opaque`]. They are checked, but not decoded.
//!
//! Not here: floats, and conversion to other types. Use [`Args`](crate::Args) to take the fields of
//! arguments.

use crate::{opaque, Failure, JSON_DEPTH_MAX};

/// Names of fields, at any depth, whose values a recipe only stores. They become [`Json::Raw`]
/// instead of being decoded, which needs a small part of the fuel. A `null` stays [`Json::Null`].
pub type Opaque = &'static [&'static str];

/// Maximum size of a caller's input whose opaque fields get the canonical encoding, in bytes. In
/// larger input that could use up the call's fuel, so they are kept as the caller has written them.
const CONVERTED_MAX_BYTES: usize = 2048;

/// A JSON value.
#[derive(Clone, Debug, PartialEq, Eq, Default)]
pub enum Json {
    /// `null`
    #[default]
    Null,
    /// `true`, `false`
    Bool(bool),
    /// An integer that isn't negative.
    Uint(u64),
    /// A negative integer.
    Int(i64),
    /// Any other number, as text.
    Number(String),
    /// Text.
    Text(String),
    /// A list.
    List(Vec<Json>),
    /// An object, sorted by key.
    Object(Vec<(String, Json)>),
    /// An encoded value, which is written unchanged. Decoding returns it only for [`Opaque`]
    /// fields.
    Raw(Vec<u8>),
}

/// Creates an object from these fields. Fields with [`Json::Null`] are left out, because null means
/// missing.
pub fn object<const N: usize>(fields: [(&str, Json); N]) -> Json {
    let mut fields: Vec<(String, Json)> = fields
        .into_iter()
        .filter(|(_, value)| *value != Json::Null)
        .map(|(name, value)| (name.into(), value))
        .collect();
    sort(&mut fields);
    Json::Object(fields)
}

/// An unstable sort is sufficient, because names are unique. A stable sort would be a fifth of a
/// small component.
fn sort(fields: &mut [(String, Json)]) {
    fields.sort_unstable_by(|a, b| a.0.cmp(&b.0));
}

macro_rules! from {
    ($($type:ty, $value:ident => $json:expr;)*) => {
        $(impl From<$type> for Json {
            fn from($value: $type) -> Json {
                $json
            }
        })*
    };
}

from! {
    bool, value => Json::Bool(value);
    u64, value => Json::Uint(value);
    u32, value => Json::Uint(u64::from(value));
    i64, value => u64::try_from(value).map_or(Json::Int(value), Json::Uint);
    &str, value => Json::Text(value.into());
    String, value => Json::Text(value);
    Vec<Json>, value => Json::List(value);
}

impl<T: Into<Json>> From<Option<T>> for Json {
    fn from(value: Option<T>) -> Json {
        value.map_or(Json::Null, Into::into)
    }
}

impl Json {
    /// Returns a field of an object, or `Null` if there is none.
    #[must_use]
    pub fn get(&self, name: &str) -> &Json {
        const NULL: &Json = &Json::Null;
        match self {
            Json::Object(fields) => fields
                .binary_search_by(|(key, _)| key.as_str().cmp(name))
                .map_or(NULL, |at| &fields[at].1),
            _ => NULL,
        }
    }

    /// Sets a field of an object; `Null` removes it. Does nothing if this isn't an object.
    pub fn set(&mut self, name: &str, value: impl Into<Json>) {
        let Json::Object(fields) = self else { return };
        let value = value.into();
        match (fields.binary_search_by(|(key, _)| key.as_str().cmp(name)), value) {
            (Ok(at), Json::Null) => drop(fields.remove(at)),
            (Err(_), Json::Null) => {}
            (Ok(at), value) => fields[at].1 = value,
            (Err(at), value) => fields.insert(at, (name.into(), value)),
        }
    }

    /// Returns the text, if this is text.
    #[must_use]
    pub fn as_text(&self) -> Option<&str> {
        if let Json::Text(text) = self {
            Some(text)
        } else {
            None
        }
    }

    /// Returns the integer, if this is one and not negative.
    #[must_use]
    pub fn as_u64(&self) -> Option<u64> {
        if let Json::Uint(number) = self {
            Some(*number)
        } else {
            None
        }
    }

    /// Returns the integer, if this is one that an `i64` can contain.
    #[must_use]
    pub fn as_i64(&self) -> Option<i64> {
        match self {
            Json::Uint(number) => i64::try_from(*number).ok(),
            Json::Int(number) => Some(*number),
            _ => None,
        }
    }

    /// Returns the boolean, if this is one.
    #[must_use]
    pub fn as_bool(&self) -> Option<bool> {
        if let Json::Bool(value) = self {
            Some(*value)
        } else {
            None
        }
    }

    /// Returns the items, if this is a list.
    #[must_use]
    pub fn as_list(&self) -> Option<&[Json]> {
        if let Json::List(items) = self {
            Some(items)
        } else {
            None
        }
    }

    /// Encodes this value. Equal values have the same encoding.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let mut out = Vec::with_capacity(128);
        self.write(&mut out);
        out
    }

    fn write(&self, out: &mut Vec<u8>) {
        match self {
            Json::Null => out.extend_from_slice(b"null"),
            Json::Bool(true) => out.extend_from_slice(b"true"),
            Json::Bool(false) => out.extend_from_slice(b"false"),
            Json::Uint(number) => write_number(*number, 1, out),
            Json::Int(number) => {
                if *number < 0 {
                    out.push(b'-');
                }
                write_number(number.unsigned_abs(), 1, out);
            }
            Json::Number(text) => out.extend_from_slice(text.as_bytes()),
            Json::Raw(bytes) => out.extend_from_slice(bytes),
            Json::Text(text) => write_text(text, out),
            Json::List(items) => {
                out.push(b'[');
                for (at, item) in items.iter().enumerate() {
                    if at > 0 {
                        out.push(b',');
                    }
                    item.write(out);
                }
                out.push(b']');
            }
            Json::Object(fields) => {
                out.push(b'{');
                for (at, (name, value)) in fields.iter().enumerate() {
                    if at > 0 {
                        out.push(b',');
                    }
                    write_text(name, out);
                    out.push(b':');
                    value.write(out);
                }
                out.push(b'}');
            }
        }
    }

    /// Decodes a single value, after which nothing may follow.
    ///
    /// # Errors
    /// `BadArguments`, which says what was expected at which byte.
    pub fn decode(bytes: &[u8]) -> Result<Json, Failure> {
        Json::decode_with(bytes, &[])
    }

    /// As [`decode`](Json::decode), but the opaque fields are only checked.
    ///
    /// # Errors
    /// The same as for [`decode`](Json::decode).
    pub fn decode_with(bytes: &[u8], opaque: Opaque) -> Result<Json, Failure> {
        Reader::new(bytes, Undecoded::Checked(opaque)).all()
    }

    /// Decodes state that the recipe has written itself.
    ///
    /// # Errors
    /// `Internal`, because no one else writes there.
    pub fn stored(bytes: &[u8]) -> Result<Json, Failure> {
        Json::stored_with(bytes, &[])
    }

    /// As [`stored`](Json::stored), but the opaque fields are only copied.
    ///
    /// # Errors
    /// The same as for [`stored`](Json::stored).
    pub fn stored_with(bytes: &[u8], opaque: Opaque) -> Result<Json, Failure> {
        Reader::new(bytes, Undecoded::Copied(opaque)).all().map_err(unreadable)
    }

    /// As [`stored`](Json::stored), but all fields of the object are only copied.
    pub(crate) fn stored_fields(bytes: &[u8]) -> Result<Json, Failure> {
        Reader::new(bytes, Undecoded::All).all().map_err(unreadable)
    }
}

fn unreadable(why: Failure) -> Failure {
    Failure::internal(format!("stored state can't be decoded: {}", why.detail))
}

/// Number of digits of the greatest `u64`. Numbers are converted without Rust's formatting code,
/// which would be the largest part of a small component.
pub(crate) const NUMBER_MAX_DIGITS: usize = 20;

/// Writes a number in decimal, with leading zeros up to this width.
pub(crate) fn write_number(mut number: u64, width: usize, out: &mut Vec<u8>) {
    let mut digits = [b'0'; NUMBER_MAX_DIGITS];
    let mut at = NUMBER_MAX_DIGITS;
    while number > 0 {
        at -= 1;
        digits[at] += (number % 10) as u8;
        number /= 10;
    }
    out.extend_from_slice(&digits[at.min(NUMBER_MAX_DIGITS - width)..]);
}

/// Returns how many of the first bytes need no escape: no quote, backslash or control character.
///
/// It tests eight bytes at a time, with the usual trick with borrows (Hacker's Delight 6-1). Each
/// instruction costs fuel, and payloads are most of what a recipe reads and writes.
pub(crate) fn plain(bytes: &[u8]) -> usize {
    const ONES: u64 = 0x0101_0101_0101_0101;
    const HIGH: u64 = 0x8080_8080_8080_8080;
    let zero = |word: u64| word.wrapping_sub(ONES) & !word;
    let special = |word: u64| {
        let control = word.wrapping_sub(ONES * 0x20) & !word;
        (zero(word ^ (ONES * 0x22)) | zero(word ^ (ONES * 0x5c)) | control) & HIGH != 0
    };

    let mut at = 0;
    while let Some(chunk) = bytes.get(at..at + 8) {
        if special(u64::from_le_bytes(chunk.try_into().unwrap_or([0; 8]))) {
            break;
        }
        at += 8;
    }
    let rest = bytes[at..].iter().take_while(|byte| !matches!(byte, b'"' | b'\\' | 0..=0x1f));
    at + rest.count()
}

fn write_text(text: &str, out: &mut Vec<u8>) {
    const HEX: &[u8; 16] = b"0123456789abcdef";
    out.push(b'"');
    let mut rest = text.as_bytes();
    loop {
        let (as_it_is, after) = rest.split_at(plain(rest));
        out.extend_from_slice(as_it_is);
        let Some((&byte, after)) = after.split_first() else { break };
        match byte {
            b'"' => out.extend_from_slice(b"\\\""),
            b'\\' => out.extend_from_slice(b"\\\\"),
            b'\n' => out.extend_from_slice(b"\\n"),
            b'\r' => out.extend_from_slice(b"\\r"),
            b'\t' => out.extend_from_slice(b"\\t"),
            _ => {
                out.extend_from_slice(b"\\u00");
                out.extend([HEX[usize::from(byte >> 4)], HEX[usize::from(byte & 15)]]);
            }
        }
        rest = after;
    }
    out.push(b'"');
}

/// Returns an encoded value without decoding it. Null means missing, so it is recognised.
fn raw(bytes: &[u8]) -> Json {
    if bytes == b"null" {
        Json::Null
    } else {
        Json::Raw(bytes.into())
    }
}

/// The fields that a [`Reader`] doesn't decode.
#[derive(Clone, Copy)]
enum Undecoded {
    /// These fields of a caller's input.
    Checked(Opaque),
    /// These fields of stored state.
    Copied(Opaque),
    /// All fields of stored state.
    All,
}

struct Reader<'a> {
    bytes: &'a [u8],
    at: usize,
    undecoded: Undecoded,
}

impl Reader<'_> {
    fn new(bytes: &[u8], undecoded: Undecoded) -> Reader<'_> {
        Reader { bytes, at: 0, undecoded }
    }

    /// Reads a single value, after which nothing may follow.
    fn all(mut self) -> Result<Json, Failure> {
        let value = self.value(0)?;
        self.space();
        if self.at < self.bytes.len() {
            Err(self.expected("the end"))
        } else {
            Ok(value)
        }
    }

    /// Reads the value of a field.
    fn field(&mut self, name: &str, depth: usize) -> Result<Json, Failure> {
        match self.undecoded {
            Undecoded::Checked(names) if names.contains(&name) => self.checked(depth),
            Undecoded::Copied(names) if names.contains(&name) => self.copied(),
            Undecoded::All => self.copied(),
            _ => self.value(depth),
        }
    }

    /// Takes a value with at most this many levels without decoding it, and returns its bytes.
    fn skip(&mut self, depth_max: usize) -> Result<&[u8], Failure> {
        self.space();
        let from = self.at;
        if !matches!(self.peek(), b'[' | b'{' | b'"') {
            self.value(0)?;
            return Ok(&self.bytes[from..self.at]);
        }

        let scanned = opaque::scan(self.bytes, from, depth_max);
        self.at = scanned.unwrap_or_else(|wrong| wrong);
        match scanned {
            Ok(end) => Ok(&self.bytes[from..end]),
            Err(_) => Err(self.expected("valid JSON of at most 32 levels")),
        }
    }

    /// Copies a value of stored state.
    fn copied(&mut self) -> Result<Json, Failure> {
        self.skip(opaque::DEPTH_MAX).map(raw)
    }

    /// Checks and copies a value of a caller.
    fn checked(&mut self, depth: usize) -> Result<Json, Failure> {
        if self.bytes.len() <= CONVERTED_MAX_BYTES {
            return self.converted(depth);
        }

        let bytes = self.skip((JSON_DEPTH_MAX + 1).saturating_sub(depth))?;
        match std::str::from_utf8(bytes) {
            Ok(_) => Ok(raw(bytes)),
            Err(_) => Err(self.expected("UTF-8")),
        }
    }

    /// Decodes a value with all its fields, and encodes it again.
    fn converted(&mut self, depth: usize) -> Result<Json, Failure> {
        let undecoded = std::mem::replace(&mut self.undecoded, Undecoded::Checked(&[]));
        let value = self.value(depth)?;
        self.undecoded = undecoded;
        Ok(raw(&value.encode()))
    }

    fn expected(&self, what: &str) -> Failure {
        Failure::bad_arguments(format!("not JSON: expected {what} at byte {}", self.at))
    }

    fn peek(&self) -> u8 {
        self.bytes.get(self.at).copied().unwrap_or(0)
    }

    fn space(&mut self) {
        while matches!(self.peek(), b' ' | b'\t' | b'\n' | b'\r') {
            self.at += 1;
        }
    }

    /// Skips spaces, then takes the next byte if it is this one. Returns whether it was.
    fn take(&mut self, byte: u8) -> bool {
        self.space();
        let found = self.peek() == byte;
        self.at += usize::from(found);
        found
    }

    fn word(&mut self, word: &str, value: Json) -> Result<Json, Failure> {
        if !self.bytes[self.at..].starts_with(word.as_bytes()) {
            return Err(self.expected("a value"));
        }
        self.at += word.len();
        Ok(value)
    }

    fn value(&mut self, depth: usize) -> Result<Json, Failure> {
        if depth > JSON_DEPTH_MAX {
            return Err(Failure::bad_arguments(format!(
                "JSON too deep: limit {JSON_DEPTH_MAX} levels"
            )));
        }
        self.space();
        match self.peek() {
            b'{' => self.object(depth),
            b'[' => self.list(depth),
            b'"' => self.text().map(Json::Text),
            b't' => self.word("true", Json::Bool(true)),
            b'f' => self.word("false", Json::Bool(false)),
            b'n' => self.word("null", Json::Null),
            _ => self.number(),
        }
    }

    fn list(&mut self, depth: usize) -> Result<Json, Failure> {
        self.at += 1;
        let mut items = Vec::new();
        if self.take(b']') {
            return Ok(Json::List(items));
        }
        loop {
            items.push(self.value(depth + 1)?);
            if self.take(b']') {
                return Ok(Json::List(items));
            }
            if !self.take(b',') {
                return Err(self.expected("`,` or `]`"));
            }
        }
    }

    fn object(&mut self, depth: usize) -> Result<Json, Failure> {
        self.at += 1;
        let mut fields: Vec<(String, Json)> = Vec::new();
        if self.take(b'}') {
            return Ok(Json::Object(fields));
        }

        loop {
            self.space();
            if self.peek() != b'"' {
                return Err(self.expected("a field's name"));
            }
            let name = self.text()?;
            if !self.take(b':') {
                return Err(self.expected("`:`"));
            }
            let value = self.field(&name, depth + 1)?;
            fields.push((name, value));
            if self.take(b'}') {
                break;
            }
            if !self.take(b',') {
                return Err(self.expected("`,` or `}`"));
            }
        }

        sort(&mut fields);
        match fields.windows(2).find(|pair| pair[0].0 == pair[1].0) {
            Some(pair) => {
                Err(Failure::bad_arguments(format!("the field `{}` is given twice", pair[0].0)))
            }
            None => Ok(Json::Object(fields)),
        }
    }

    fn digits(&mut self) -> Result<(), Failure> {
        let from = self.at;
        while self.peek().is_ascii_digit() {
            self.at += 1;
        }
        if self.at == from {
            Err(self.expected("a digit"))
        } else {
            Ok(())
        }
    }

    fn number(&mut self) -> Result<Json, Failure> {
        let from = self.at;
        let negative = self.peek() == b'-';
        self.at += usize::from(negative);
        let first = self.at;
        if !self.peek().is_ascii_digit() {
            return Err(self.expected("a value"));
        }
        self.digits()?;
        if self.bytes[first] == b'0' && self.at > first + 1 {
            self.at = first;
            return Err(self.expected("a number without leading zeros"));
        }
        let integer = self.at;

        if self.peek() == b'.' {
            self.at += 1;
            self.digits()?;
        }
        if matches!(self.peek(), b'e' | b'E') {
            self.at += 1;
            self.at += usize::from(matches!(self.peek(), b'+' | b'-'));
            self.digits()?;
        }

        let text = std::str::from_utf8(&self.bytes[from..self.at])
            .map_err(|_| self.expected("a number"))?;
        let exact = if self.at > integer {
            None
        } else if negative {
            // -0 becomes 0.
            text.parse::<i64>().ok().map(Json::from)
        } else {
            text.parse::<u64>().ok().map(Json::Uint)
        };
        Ok(exact.unwrap_or_else(|| Json::Number(text.into())))
    }

    fn text(&mut self) -> Result<String, Failure> {
        self.at += 1;
        let mut out = Vec::new();
        loop {
            let from = self.at;
            self.at += plain(&self.bytes[from..]);
            out.extend_from_slice(&self.bytes[from..self.at]);
            match self.peek() {
                b'"' => break,
                b'\\' => self.escape(&mut out)?,
                _ => return Err(self.expected("a character or `\"`")),
            }
        }

        self.at += 1;
        String::from_utf8(out).map_err(|_| self.expected("UTF-8"))
    }

    fn escape(&mut self, out: &mut Vec<u8>) -> Result<(), Failure> {
        self.at += 1;
        let plain = match self.peek() {
            b'n' => b'\n',
            b'r' => b'\r',
            b't' => b'\t',
            b'b' => 8,
            b'f' => 12,
            escaped @ (b'"' | b'\\' | b'/') => escaped,
            b'u' => {
                self.at += 1;
                let high = self.unit()?;
                let code = if (0xd800..0xdc00).contains(&high)
                    && self.bytes[self.at..].starts_with(b"\\u")
                {
                    self.at += 2;
                    let low = self.unit()?;
                    if !(0xdc00..0xe000).contains(&low) {
                        return Err(self.expected("the second half of a character"));
                    }
                    0x10000 + ((high - 0xd800) << 10) + (low - 0xdc00)
                } else {
                    high
                };
                let character = char::from_u32(code).ok_or_else(|| self.expected("a character"))?;
                out.extend_from_slice(character.encode_utf8(&mut [0; 4]).as_bytes());
                return Ok(());
            }
            _ => return Err(self.expected("an escape")),
        };
        out.push(plain);
        self.at += 1;
        Ok(())
    }

    /// Reads four hexadecimal digits.
    fn unit(&mut self) -> Result<u32, Failure> {
        let mut code = 0;
        for _ in 0..4 {
            let digit = char::from(self.peek())
                .to_digit(16)
                .ok_or_else(|| self.expected("four hexadecimal digits"))?;
            code = code * 16 + digit;
            self.at += 1;
        }
        Ok(code)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn round(text: &str) -> String {
        String::from_utf8(Json::decode(text.as_bytes()).expect(text).encode()).expect("UTF-8")
    }

    #[test]
    fn one_value_has_one_encoding() {
        for (given, wanted) in [
            (" { \"b\" : [ 1 , -2 ] , \"a\" : null } ", r#"{"a":null,"b":[1,-2]}"#),
            (r#""\u00e4\ud83d\ude00\u0001\/\b\n""#, "\"ä😀\\u0001/\\u0008\\n\""),
            ("18446744073709551615", "18446744073709551615"),
            ("-9223372036854775808", "-9223372036854775808"),
            ("18446744073709551616", "18446744073709551616"),
            ("-0", "0"),
            ("1.50e+3", "1.50e+3"),
            ("[]", "[]"),
            ("{}", "{}"),
        ] {
            assert_eq!(round(given), wanted);
            assert_eq!(round(wanted), wanted, "canonical text stays");
        }
    }

    #[test]
    fn what_is_no_json_is_refused_with_its_place() {
        for (given, place) in [
            ("", "a value at byte 0"),
            ("{\"a\":1,}", "a field's name at byte 7"),
            ("[1 2]", "`,` or `]` at byte 3"),
            ("01", "leading zeros at byte 0"),
            ("1.", "a digit at byte 2"),
            ("\"\\ud800x\"", "a character at byte 7"),
            ("\"a", "a character or `\"` at byte 2"),
            ("{} {}", "the end at byte 3"),
            ("tru", "a value at byte 0"),
            ("NaN", "a value at byte 0"),
        ] {
            let why = Json::decode(given.as_bytes()).expect_err(given);
            assert!(why.detail.contains(place), "{given}: {}", why.detail);
        }
        assert!(Json::decode(b"\"\xff\"").is_err());
        assert!(Json::decode(r#"{"a":1,"a":2}"#.as_bytes())
            .expect_err("twice")
            .detail
            .contains("`a` is given twice"));
    }

    #[test]
    fn text_of_any_length_and_content_comes_back() {
        for byte in 0..=255u32 {
            for length in 0..20 {
                for place in 0..length {
                    let special = char::from_u32(byte).expect("Latin-1");
                    let text: String =
                        (0..length).map(|at| if at == place { special } else { 'x' }).collect();
                    let json = Json::Text(text);
                    assert_eq!(Json::decode(&json.encode()).expect("our own"), json);
                }
            }
        }
    }

    #[test]
    fn depth_is_bounded() {
        let nested = |depth: usize| format!("{}{}", "[".repeat(depth), "]".repeat(depth));
        assert!(Json::decode(nested(33).as_bytes()).is_ok());
        assert!(Json::decode(nested(34).as_bytes())
            .expect_err("too deep")
            .detail
            .contains("limit 32"));
        assert!(Json::decode("[".repeat(1_000_000).as_bytes()).is_err());
    }

    #[test]
    fn opaque_fields_are_checked_but_not_decoded() {
        let data = |text: &str| {
            Json::decode_with(text.as_bytes(), &["data"]).map(|json| json.get("data").clone())
        };
        assert_eq!(data(r#"{"data":{"data":[1]}}"#), Ok(Json::Raw(br#"{"data":[1]}"#.into())));
        assert_eq!(
            data(r#"{"data": {"b": 1, "a": 2} }"#),
            Ok(Json::Raw(br#"{"a":2,"b":1}"#.into()))
        );
        assert_eq!(data(r#"{"data":null}"#), Ok(Json::Null));
        assert!(data(r#"{"data":{"a":1,"a":2}}"#)
            .expect_err("twice")
            .detail
            .contains("`a` is given twice"));
        assert!(data(r#"{"data":[1 2]}"#)
            .expect_err("no comma")
            .detail
            .contains("`,` or `]` at byte 11"));
        assert!(Json::decode_with(b"{\"data\":\"\xff\"}", &["data"]).is_err());

        let large = format!("[{}0]", "0, ".repeat(CONVERTED_MAX_BYTES));
        assert_eq!(
            data(&format!(r#"{{"data":{large}}}"#)),
            Ok(Json::Raw(large.clone().into_bytes()))
        );
        let text = [br#"{"data":""#, &[b'x'; CONVERTED_MAX_BYTES][..], b"\xff\"}"].concat();
        assert!(Json::decode_with(&text, &["data"]).expect_err("no text").detail.contains("UTF-8"));
        let cut = format!(r#"{{"data":{}}}"#, large.trim_end_matches(']'));
        assert!(data(&cut)
            .expect_err("no bracket")
            .detail
            .contains(&format!("at byte {}", cut.len() - 1)));
    }

    #[test]
    fn fields_are_set_and_removed_in_order() {
        let mut json = object([("b", 1u64.into()), ("a", Json::Null)]);
        json.set("a", "x");
        json.set("c", true);
        json.set("b", Json::Null);
        assert_eq!(json.encode(), br#"{"a":"x","c":true}"#);
        assert_eq!((json.get("a").as_text(), json.get("z")), (Some("x"), &Json::Null));
    }
}
