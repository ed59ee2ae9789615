//! The messages of the HTTP protocol for settings, and the limits of their contents. Devices and
//! nodes use the same types. docs/settings-protocol.md describes them for other clients.

use std::{collections::BTreeMap, fmt};

use quorate_model::Code;
pub use quorate_settings::{
    COUNTER_MAX, DOCUMENT_MAX_BYTES, EDITS_MAX, KEY_MAX_BYTES, KEYS_MAX, REQUEST_MAX_BYTES,
    SCHEMA_MAX_BYTES, VALUE_MAX_BYTES,
};
use serde::{Deserialize, Serialize};
use serde_json::Value;

/// The user of a request that names none and has no JWT.
pub const DEFAULT_USER: &str = "default";

/// All changes of staff come from this device, so that they don't push out the user's own.
pub const STAFF_DEVICE: Id = Id(1);

/// Greatest length of the name of an app, in bytes.
pub const APP_MAX_BYTES: usize = 128;

/// Greatest length of the name of a user, in bytes.
pub const USER_MAX_BYTES: usize = 256;

/// Greatest depth of lists and objects in a value.
const DEPTH_MAX: usize = 32;

/// Keys with their values.
pub type Values = BTreeMap<String, Value>;

/// Why something is refused: a code, and a sentence for users.
pub type Refusal = (Code, String);

/// A version or an id. It is text in JSON, because JavaScript loses digits of large numbers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Id(pub u64);

impl TryFrom<String> for Id {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        text.parse().map(Self).or(Err("expected the decimal digits of a number of 64 bits"))
    }
}

impl From<Id> for String {
    fn from(id: Id) -> Self {
        id.0.to_string()
    }
}

/// What an edit does.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Operation {
    /// Replaces the value.
    Set,
    /// Removes the key, so that its default counts again.
    Remove,
    /// Appends the value to a list, unless the list has it.
    Add,
    /// Removes the value from a list.
    Discard,
    /// Adds the value to a whole number.
    Increment,
}

/// An edit of one key.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Edit {
    /// What it does.
    pub op: Operation,
    /// The key.
    pub key: String,
    /// The new value, the element, or the amount.
    #[serde(default)]
    pub value: Value,
    /// The list or number to begin with if the key has no value. A device fills in the default.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub initial: Option<Value>,
}

impl Edit {
    fn new(op: Operation, key: &str, value: Value) -> Self {
        Self { op, key: key.into(), value, initial: None }
    }

    /// Replaces the value of a key.
    pub fn set(key: &str, value: impl Into<Value>) -> Self {
        Self::new(Operation::Set, key, value.into())
    }

    /// Removes a key.
    pub fn remove(key: &str) -> Self {
        Self::new(Operation::Remove, key, Value::Null)
    }

    /// Adds an element to a list that is used as a set.
    pub fn add(key: &str, element: impl Into<Value>) -> Self {
        Self::new(Operation::Add, key, element.into())
    }

    /// Removes an element from a list.
    pub fn discard(key: &str, element: impl Into<Value>) -> Self {
        Self::new(Operation::Discard, key, element.into())
    }

    /// Adds to a whole number.
    pub fn increment(key: &str, by: i64) -> Self {
        Self::new(Operation::Increment, key, by.into())
    }

    /// Gives equal values the same JSON: sorted fields, and no `.0` after whole numbers.
    pub fn normalize(&mut self) {
        normalize(&mut self.value);
        self.initial.iter_mut().for_each(normalize);
    }

    /// Returns the bytes that it counts for in a request.
    pub fn size(&self) -> usize {
        self.key.len() + size(&self.value) + self.initial.as_ref().map_or(0, size)
    }
}

/// Gives equal values the same JSON.
pub(super) fn normalize(value: &mut Value) {
    match value {
        Value::Array(items) => items.iter_mut().for_each(normalize),
        Value::Object(fields) => {
            fields.sort_keys();
            fields.values_mut().for_each(normalize);
        }
        Value::Number(number) if number.is_f64() => {
            let float = number.as_f64().unwrap_or(f64::NAN);
            if float.fract() == 0.0 && float.abs() <= COUNTER_MAX as f64 {
                *value = (float as i64).into();
            }
        }
        _ => {}
    }
}

/// Returns the length of a value's JSON.
pub(super) fn size(value: &Value) -> usize {
    value.to_string().len()
}

fn is_deeper(value: &Value, limit: usize) -> bool {
    let inner = |inner: &Value| is_deeper(inner, limit - 1);
    match value {
        Value::Array(items) => limit == 0 || items.iter().any(inner),
        Value::Object(fields) => limit == 0 || fields.values().any(inner),
        _ => false,
    }
}

/// Checks the size and the depth of a value.
pub(super) fn check_value(key: &str, value: &Value) -> Result<(), Refusal> {
    if is_deeper(value, DEPTH_MAX) {
        let text = format!("the value of {key:?} is nested too deeply, limit {DEPTH_MAX} levels");
        return Err((Code::TooLarge, text));
    }
    let bytes = size(value);
    if bytes > VALUE_MAX_BYTES {
        let text = format!(
            "the value of {key:?} has {bytes} bytes, limit {VALUE_MAX_BYTES}; store it elsewhere"
        );
        return Err((Code::TooLarge, text));
    }
    Ok(())
}

/// Checks the limits of a change that don't depend on the document.
///
/// Errors: `BadArguments` for a key that no document can have, `TooLarge`.
pub fn check_edits(edits: &[Edit]) -> Result<(), Refusal> {
    for Edit { key, value, initial, .. } in edits {
        if !(1..=KEY_MAX_BYTES).contains(&key.len()) {
            let text = format!("a key has {} bytes, expected 1 to {KEY_MAX_BYTES}", key.len());
            return Err((Code::BadArguments, text));
        }
        [value].into_iter().chain(initial).try_for_each(|value| check_value(key, value))?;
    }

    let bytes: usize = edits.iter().map(Edit::size).sum();
    if edits.len() > EDITS_MAX || bytes > REQUEST_MAX_BYTES {
        let text = format!(
            "the group has {} edits and {bytes} bytes, limits {EDITS_MAX} and {REQUEST_MAX_BYTES}; \
             split it",
            edits.len()
        );
        return Err((Code::TooLarge, text));
    }
    Ok(())
}

/// Checks the name of an app. A namespace comes before the name, with a colon.
///
/// Errors: `BadArguments`.
pub fn check_app(app: &str) -> Result<(), Refusal> {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.:".contains(&byte);
    if (1..=APP_MAX_BYTES).contains(&app.len())
        && app.bytes().all(is_plain)
        && !app.starts_with('.')
    {
        return Ok(());
    }
    let text = format!(
        "{app:?} is no name of an app; expected 1 to {APP_MAX_BYTES} letters, digits, '-', '_' and \
         '.', without '.' at the start"
    );
    Err((Code::BadArguments, text))
}

/// Checks the name of a user: any text of a limited length.
///
/// Errors: `BadArguments`.
pub fn check_user(user: &str) -> Result<(), Refusal> {
    if (1..=USER_MAX_BYTES).contains(&user.len()) {
        return Ok(());
    }
    let text = format!("the user has {} bytes, expected 1 to {USER_MAX_BYTES}", user.len());
    Err((Code::BadArguments, text))
}

/// Edits that are applied together, exactly once.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Change {
    /// Greater than the number of each earlier change of the device.
    pub number: u64,
    /// The version of the document that the device had when the user made the change.
    #[serde(default)]
    pub base: Id,
    /// A later version that certainly didn't contain the change.
    #[serde(default)]
    pub checked: Id,
    /// How long ago the user made the change.
    #[serde(default)]
    pub age_ms: u64,
    /// The cluster's time in the last response before the change, plus the time between the two.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub time_ms: Option<i64>,
    /// The edits, in order.
    pub edits: Vec<Edit>,
}

/// The request of a device: it sends changes, or waits for those of others.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct SyncRequest {
    /// Whose document; by default the subject of the JWT.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub user: Option<String>,
    /// The id of the device's store.
    pub device: Id,
    /// The cluster that the versions and times in this request come from.
    pub cluster: String,
    /// The version of the document that the device has; 0 if it has none.
    pub version: Id,
    /// The version of the schema that the device has; 0 if it has none.
    pub schema_version: Id,
    /// How long to wait for another version, if there are no changes.
    pub wait_ms: u64,
    /// The run of the app that has made the changes.
    pub run: Id,
    /// The oldest changes of the outbox.
    pub changes: Vec<Change>,
}

/// A change that was not applied.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Outcome {
    /// Its number.
    pub number: u64,
    /// The name of an error code: `Conflict`, `LimitExceeded` or `BadArguments`.
    pub code: String,
    /// Why, as a sentence for users.
    pub message: String,
}

/// The changes of one run that the cluster has handled.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Handled {
    /// The run.
    pub run: Id,
    /// The number of its last change.
    pub last: u64,
    /// Those that were not applied.
    pub outcomes: Vec<Outcome>,
}

/// The first changes of a request, of which the cluster no longer knows whether it has them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Uncertain {
    /// Their run.
    pub run: Id,
    /// The number of the last of them.
    pub through: u64,
    /// The cluster certainly doesn't have a change that is younger than this.
    pub age_ms: u64,
}

/// A value that was replaced by an edit that hadn't seen it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Loss {
    /// Its key; `None` if that may be any key.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key: Option<String>,
    /// The version of the document that has replaced it.
    pub version: Id,
    /// The low 32 bits of the id of the run that had made it; 0 if that may be any run.
    pub run: u32,
}

/// The state of a document, for one device.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct SyncResponse {
    /// The id of the cluster. It changes when a backup is restored.
    pub cluster: String,
    /// The state of the cluster that the response shows.
    pub zxid: Id,
    /// The cluster's time. It has no relation to the time of day.
    pub time_ms: i64,
    /// The version of the document; 0 if there is none.
    pub version: Id,
    /// Its first version; 0 if there is none.
    pub created: Id,
    /// All values, unless the device has this version.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub values: Option<Values>,
    /// The values that were replaced unseen since the version of the request.
    #[serde(default)]
    pub losses: Vec<Loss>,
    /// The device of the request.
    pub device: Id,
    /// Its latest runs.
    #[serde(default)]
    pub runs: Vec<Handled>,
    /// Set if nothing was applied because of these changes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub uncertain: Option<Uncertain>,
    /// The version of the app's schema; 0 if it has none.
    pub schema_version: Id,
    /// The schema, unless the device has this version.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub schema: Option<Value>,
}

impl fmt::Display for Id {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// Returns the code with this name; `Unknown` for one of a later release.
pub(super) fn code_named(name: &str) -> Code {
    Code::ALL.iter().copied().find(|code| code.name() == name).unwrap_or(Code::Unknown)
}
