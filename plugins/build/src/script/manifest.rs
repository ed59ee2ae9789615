//! [`Manifest`]: what a script declares about itself, with the arguments of its methods.
//!
//! The descriptor of the contract and the help for each method are made from it, in the same way
//! for both languages. It stays in the component as a custom section, which nodes remove. Not here:
//! checking the arguments of a call, which the script's library does.

use anyhow::{Result, ensure};
use serde::Deserialize;
use serde_json::{Value, json};
use wasmparser::{Parser, Payload};

/// The name of the custom section.
pub(super) const SECTION: &str = "quorate-manifest";

/// The declarations of a script.
#[derive(Clone, Debug, Deserialize)]
pub struct Manifest {
    pub(super) name: String,
    version: String,
    state_version: u32,
    min_state_version: u32,
    pub(super) methods: Vec<Method>,
    wants: Vec<Want>,
    sessions: Option<Sessions>,
}

#[derive(Clone, Debug, Deserialize)]
pub(super) struct Method {
    pub(super) name: String,
    pub(super) kind: Kind,
    pub(super) doc: String,
    /// `None`: the method gets its arguments as bytes.
    pub(super) fields: Option<Vec<Field>>,
}

#[derive(Clone, Copy, Debug, Deserialize, PartialEq, Eq)]
#[serde(rename_all = "lowercase")]
pub(super) enum Kind {
    Call,
    Waits,
    Query,
}

/// An argument of a method.
#[derive(Clone, Debug, Deserialize)]
pub(super) struct Field {
    pub(super) name: String,
    #[serde(rename = "type")]
    pub(super) kind: Type,
    /// The allowed values in words, such as "an integer from 1 to 10".
    pub(super) expected: String,
    pub(super) required: bool,
    default: Option<Value>,
}

/// The type of an argument.
#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Type {
    Text,
    Integer,
    Number,
    Boolean,
    Json,
    List(Box<Type>),
}

#[derive(Clone, Debug, Deserialize)]
struct Want {
    name: String,
    rights: Vec<Right>,
    doc: String,
}

/// In the order of the contract's flags.
#[derive(Clone, Copy, Debug, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Right {
    Read,
    Create,
    Write,
    Delete,
}

/// The sessions whose end the recipe is notified of, in the order of the contract.
#[derive(Clone, Copy, Debug, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Sessions {
    All,
    Touched,
}

impl Manifest {
    pub(super) fn parse(json: &[u8]) -> Result<Self> {
        // Through a value, so that errors name no position in JSON that the author never sees.
        let manifest: Self = serde_json::from_value(serde_json::from_slice(json)?)?;
        let Self { name, state_version, min_state_version, methods, .. } = &manifest;
        crate::scaffold::check_name(name)?;
        ensure!(!methods.is_empty(), "the recipe has no method");
        ensure!(
            min_state_version <= state_version,
            "the oldest state version, {min_state_version}, is above the current one, \
             {state_version}"
        );
        Ok(manifest)
    }

    /// Returns the manifest of a component, if it was built from a script.
    #[must_use]
    pub fn of(component: &[u8]) -> Option<Self> {
        Parser::new(0).parse_all(component).map_while(Result::ok).find_map(
            |payload| match payload {
                Payload::CustomSection(found) if found.name() == SECTION => {
                    Self::parse(found.data()).ok()
                }
                _ => None,
            },
        )
    }

    /// Returns the descriptor as the interpreters read it: lists in the order of the contract.
    pub(super) fn descriptor(&self) -> Value {
        let method = |method: &Method| {
            let is = |kind| u8::from(method.kind == kind);
            json!([method.name, is(Kind::Query), is(Kind::Waits), method.help()])
        };
        let want = |want: &Want| {
            let rights = want.rights.iter().fold(0, |bits, right| bits | 1 << *right as u8);
            json!([want.name, rights, want.doc])
        };

        json!([
            self.name,
            self.version,
            self.state_version,
            self.min_state_version,
            self.methods.iter().map(method).collect::<Value>(),
            self.wants.iter().map(want).collect::<Value>(),
            u8::from(self.sessions.is_some()),
            self.sessions.map_or(0, |sessions| sessions as u8),
        ])
    }
}

impl Method {
    /// Returns the line that `quorate recipe describe` shows.
    pub(super) fn help(&self) -> String {
        let arguments = match self.fields.as_deref() {
            None => "bytes".to_owned(),
            Some([]) => "no arguments".to_owned(),
            Some(fields) => fields.iter().map(Field::help).collect::<Vec<_>>().join(", "),
        };

        let doc = self.doc.split_whitespace().collect::<Vec<_>>().join(" ");
        if doc.is_empty() { arguments } else { format!("{arguments} -> {doc}") }
    }
}

impl Field {
    fn help(&self) -> String {
        let mark = if self.required { "" } else { "?" };
        let default = self.default.as_ref().map(|value| format!("; default {value}"));
        format!("{}{mark} ({}{})", self.name, self.expected, default.unwrap_or_default())
    }
}
