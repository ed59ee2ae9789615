//! Values that users pass to other clients through a recipe: queue items, shared values, metadata
//! and reasons.
//!
//! Values are bytes, and are returned unchanged. Programs that work with JSON (`-o json`, the Rust
//! client) see the JSON value if the text is valid JSON, with all its digits, and otherwise a
//! string. With `--json`, only valid JSON is accepted.

use std::{
    ffi::{OsStr, OsString},
    io::Read,
    os::unix::ffi::OsStrExt,
};

use quorate_client::recipes::{META_MAX_BYTES, Payload};
use serde::{Serialize, Serializer, ser::SerializeMap};
use serde_json::value::{RawValue, to_raw_value};

use crate::{
    Globals,
    exit::{Failure, Outcome},
    output::Output,
};

/// Returns the bytes of an argument; `-` reads standard input.
///
/// Errors: standard input can't be read.
fn bytes(argument: &OsStr) -> Outcome<Vec<u8>> {
    if argument != "-" {
        return Ok(argument.as_bytes().into());
    }
    let mut bytes = Vec::new();
    std::io::stdin().read_to_end(&mut bytes)?;
    Ok(bytes)
}

/// Returns a value unchanged. If it is too large only because it is JSON with whitespace, it is
/// stored without whitespace and with sorted fields.
///
/// Errors: standard input can't be read.
pub(super) fn payload(globals: &Globals, argument: &OsStr, limit: usize) -> Outcome<Payload> {
    let bytes = bytes(argument)?;
    let payload = Payload::bytes(&bytes);
    if payload.stored_len() > limit
        && let Some(json) =
            std::str::from_utf8(&bytes).ok().and_then(|text| Payload::json(text).ok())
        && json.stored_len() <= limit
    {
        let text = "quorate: the value is too large in its original form; it is stored as JSON \
                    without whitespace, with sorted fields";
        globals.output().remark(text);
        return Ok(json);
    }
    Ok(payload)
}

/// Returns a value that must be JSON.
///
/// Errors: Usage if it isn't.
pub(super) fn json(argument: &OsStr) -> Outcome<Payload> {
    let bytes = bytes(argument)?;
    let text = std::str::from_utf8(&bytes)
        .map_err(|_| Failure::usage("not JSON: the value is not UTF-8"))?;
    Ok(Payload::json(text)?)
}

/// Returns metadata or a reason.
///
/// Errors: standard input can't be read.
pub(super) fn meta(globals: &Globals, argument: &OsStr) -> Outcome<Payload> {
    payload(globals, argument, META_MAX_BYTES)
}

/// Like [`meta`], for an optional flag.
pub(super) fn optional_meta(
    globals: &Globals,
    argument: &Option<OsString>,
) -> Outcome<Option<Payload>> {
    argument.as_deref().map(|argument| meta(globals, argument)).transpose()
}

/// Returns the description of a holder for other clients. By default this is the host and process
/// id, with which the process can be found, and the name of its command.
pub(super) fn holder_meta(
    globals: &Globals,
    argument: &Option<OsString>,
    command: &[OsString],
) -> Outcome<Payload> {
    if let Some(argument) = argument {
        return meta(globals, argument);
    }
    let host = rustix::system::uname().nodename().to_string_lossy().into_owned();
    let mut description = serde_json::json!({"host": host, "pid": std::process::id()});
    if let Some(name) = command.first().and_then(|path| std::path::Path::new(path).file_name()) {
        description["program"] = name.to_string_lossy().into();
    }
    Ok(description.into())
}

/// How a value is printed.
#[derive(Clone, Copy, Debug, Default, clap::Args)]
pub struct Form {
    /// Print JSON on one line, with strings in quotes.
    #[arg(long)]
    json: bool,
    /// Print only the bytes, without a newline.
    #[arg(long, conflicts_with = "json")]
    raw: bool,
}

impl Form {
    /// Returns the bytes for the standard input of a command.
    pub(super) fn bytes(self, payload: &Payload) -> Vec<u8> {
        if self.json { payload.to_json().into_bytes() } else { payload.to_bytes().into_owned() }
    }

    /// Prints a value, with a newline unless `raw` is set.
    ///
    /// Errors: standard output is closed.
    pub(super) fn print(self, output: Output, payload: &Payload) -> Outcome {
        let mut bytes = self.bytes(payload);
        if self.raw {
            return output.raw(&bytes);
        }
        bytes.push(b'\n');
        output.data(&bytes)
    }
}

/// Returns a value for a line of text: unchanged, except that JSON loses its line breaks.
pub(super) fn text(payload: &Payload) -> String {
    let text = String::from_utf8_lossy(&payload.to_bytes()).into_owned();
    if text.contains('\n') && !payload.to_value().is_string() { payload.to_json() } else { text }
}

/// An object of a result. Payloads in it are JSON for programs and text for people.
#[derive(Clone, Debug)]
pub(super) struct Row {
    output: Output,
    fields: Vec<(&'static str, Box<RawValue>)>,
}

impl Row {
    pub(super) fn new(output: Output) -> Self {
        Self { output, fields: Vec::new() }
    }

    pub(super) fn with(mut self, name: &'static str, value: impl Serialize) -> Self {
        self.fields.push((name, to_raw_value(&value).expect("values are always serializable")));
        self
    }

    pub(super) fn with_payload(self, name: &'static str, payload: Option<&Payload>) -> Self {
        let json = self.output.is_json();
        match payload {
            Some(payload) if json => {
                let value =
                    RawValue::from_string(payload.to_json()).expect("a payload's JSON is JSON");
                self.with(name, value)
            }
            payload => self.with(name, payload.filter(|payload| !payload.is_null()).map(text)),
        }
    }

    /// Returns the object as JSON on one line, for streams of results.
    pub(super) fn to_line(&self) -> String {
        serde_json::to_string(self).expect("rows are always serializable")
    }
}

impl Serialize for Row {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut map = serializer.serialize_map(Some(self.fields.len()))?;
        for (name, value) in &self.fields {
            map.serialize_entry(name, value)?;
        }
        map.end()
    }
}
