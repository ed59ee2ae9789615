//! Text of documents as people save them, and places in it.

use std::{borrow::Cow, fmt};

use serde::{
    Deserialize, Deserializer,
    de::{MapAccess, SeqAccess, Visitor},
};
use serde_json::value::RawValue;

/// Something wrong in a document.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Problem {
    /// The line, from 1.
    pub line: usize,
    /// The column, from 1.
    pub column: usize,
    /// JSON pointer of the value; empty for the whole document.
    pub pointer: String,
    /// What is wrong and what was expected.
    pub message: String,
}

impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "line {}, column {}", self.line, self.column)?;
        if !self.pointer.is_empty() {
            write!(f, ", {}", self.pointer)?;
        }
        write!(f, ": {}", self.message)
    }
}

impl std::error::Error for Problem {}

/// The document as text. Editors on Windows save UTF-16 and byte order marks; both are accepted.
///
/// Errors: it is neither UTF-8 nor UTF-16.
pub fn text(document: &[u8]) -> Result<Cow<'_, str>, Problem> {
    let units = |pair: fn([u8; 2]) -> u16| -> Vec<u16> {
        document[2..]
            .chunks(2)
            .map(|bytes| pair([bytes[0], bytes.get(1).copied().unwrap_or_default()]))
            .collect()
    };
    let wide = match document {
        [0xFF, 0xFE, ..] => Some(units(u16::from_le_bytes)),
        [0xFE, 0xFF, ..] => Some(units(u16::from_be_bytes)),
        _ => None,
    };
    if let Some(wide) = wide {
        return String::from_utf16(&wide).map(Cow::Owned).map_err(|_| {
            let message = "the text is not valid UTF-16; save the file as UTF-8".to_owned();
            Problem { line: 1, column: 1, pointer: String::new(), message }
        });
    }

    let document = document.strip_prefix(b"\xEF\xBB\xBF").unwrap_or(document);
    std::str::from_utf8(document).map(Cow::Borrowed).map_err(|error| {
        let (line, column) =
            line_and_column(&String::from_utf8_lossy(&document[..error.valid_up_to()]));
        let message = "the text is not UTF-8; save the file as UTF-8".to_owned();
        Problem { line, column, pointer: String::new(), message }
    })
}

/// A syntax error of the JSON parser, which counts columns in bytes.
pub(crate) fn syntax_problem(text: &str, error: &serde_json::Error) -> Problem {
    let lines = text.split_inclusive('\n').take(error.line().saturating_sub(1));
    let line_start: usize = lines.map(str::len).sum();
    let at = text.floor_char_boundary(line_start + error.column().saturating_sub(1));
    let (line, column) = line_and_column(&text[..at]);

    let message = error.to_string();
    let message = message.rsplit_once(" at line ").map_or(message.as_str(), |(message, _)| message);
    let advice = match message {
        _ if text[at..].starts_with(['/', '#']) => {
            "JSON has no comments; use a property such as \"$comment\""
        }
        _ if text.trim_start().starts_with("flags:") => {
            "this is YAML, which only `quorate flags` reads: `set` publishes it as JSON"
        }
        "trailing comma" => "expected another value after the comma, or no comma",
        "recursion limit exceeded" => "expected at most 127 levels of objects and arrays",
        "key must be a string" => "expected a name in double quotes",
        _ => "",
    };

    let message =
        format!("not valid JSON: {message}{}{advice}", if advice.is_empty() { "" } else { "; " });
    Problem { line, column, pointer: String::new(), message }
}

/// The problem at a JSON pointer, with its place in the text.
pub(crate) fn problem_at(text: &str, pointer: &str, message: impl Into<String>) -> Problem {
    let (line, column) = line_and_column(&text[..offset_of(text, pointer)]);
    Problem { line, column, pointer: pointer.to_owned(), message: message.into() }
}

/// The position after a text.
fn line_and_column(before: &str) -> (usize, usize) {
    let line_start = before.rfind('\n').map_or(0, |at| at + 1);
    (before.matches('\n').count() + 1, before[line_start..].chars().count() + 1)
}

/// Returns a name for a message: its beginning if it is long.
pub(crate) fn shortened(name: &str) -> Cow<'_, str> {
    const SHOWN_MAX_BYTES: usize = 200;
    if name.len() <= SHOWN_MAX_BYTES {
        return name.into();
    }
    format!("{}...", &name[..name.floor_char_boundary(SHOWN_MAX_BYTES)]).into()
}

/// A JSON pointer with one more step.
pub(crate) fn step(pointer: &str, name: &str) -> String {
    format!("{pointer}/{}", name.replace('~', "~0").replace('/', "~1"))
}

/// Where a value begins. If there is no such value, the last one on the way to it.
fn offset_of(text: &str, pointer: &str) -> usize {
    let mut found = text.trim_start();
    for name in pointer.split('/').skip(1) {
        let name = name.replace("~1", "/").replace("~0", "~");
        let Ok(Members(members)) = serde_json::from_str(found) else { break };
        // If a name occurs twice, the last value counts.
        match members.iter().rfind(|(member, _)| *member == name) {
            Some((_, value)) => found = value.get(),
            None => break,
        }
    }
    found.as_ptr() as usize - text.as_ptr() as usize
}

/// The members of an object, or the elements of an array under their numbers. Any other value has
/// none.
pub(crate) struct Members<'a>(pub(crate) Vec<(String, &'a RawValue)>);

impl<'de> Deserialize<'de> for Members<'de> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct Visit;
        impl<'de> Visitor<'de> for Visit {
            type Value = Members<'de>;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("an object or an array")
            }

            fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Self::Value, A::Error> {
                let mut members = Vec::new();
                while let Some(member) = map.next_entry()? {
                    members.push(member);
                }
                Ok(Members(members))
            }

            fn visit_seq<A: SeqAccess<'de>>(self, mut seq: A) -> Result<Self::Value, A::Error> {
                let mut members = Vec::new();
                while let Some(element) = seq.next_element()? {
                    members.push((members.len().to_string(), element));
                }
                Ok(Members(members))
            }
        }
        deserializer.deserialize_any(Visit)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_is_read_as_editors_save_it() {
        let plain = "{\"ä\": 1}";
        let little: Vec<u8> = [0xFF, 0xFE]
            .into_iter()
            .chain(plain.encode_utf16().flat_map(u16::to_le_bytes))
            .collect();
        let big: Vec<u8> = [0xFE, 0xFF]
            .into_iter()
            .chain(plain.encode_utf16().flat_map(u16::to_be_bytes))
            .collect();
        let marked = format!("\u{feff}{plain}").into_bytes();
        for saved in [plain.as_bytes(), &marked, &little, &big] {
            assert_eq!(text(saved).expect("text"), plain);
        }
        let problem = text(b"{\n\"a\xE4\"}").expect_err("Latin-1");
        assert_eq!((problem.line, problem.column), (2, 3), "{problem}");
    }

    #[test]
    fn a_problem_names_the_line_of_its_value() {
        let document = " {\n  \"a/b\": [1,\n    {\"c\": 2}]\n}";
        let place = |pointer: &str| {
            let problem = problem_at(document, pointer, "wrong");
            (problem.line, problem.column)
        };
        assert_eq!(place("/a~1b/1/c"), (3, 11));
        assert_eq!(place("/a~1b/1/missing"), (3, 5));
        assert_eq!(place(""), (1, 2));
    }
}
