//! What targeting rules know about a user, a device or a request.

use datalogic_rs::datavalue::OwnedDataValue;
use serde_json::{Map, Value};

use crate::budget::text_steps;

/// Number of names that a lookup compares in one step.
const NAMES_PER_STEP: u64 = 4;

/// Attributes by name. `targetingKey` identifies the subject; `fractional` uses it.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Context {
    pub(crate) fields: Vec<(String, OwnedDataValue)>,
    size: Size,
}

/// What it costs to use a value in a rule.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
struct Size {
    /// The steps for reading all of it.
    steps: u64,
    /// The greatest number of names that the lookup of a path compares.
    names: u64,
}

impl Size {
    fn of(value: &OwnedDataValue) -> Self {
        match value {
            OwnedDataValue::String(text) => Self { steps: text_steps(text), names: 0 },
            OwnedDataValue::Array(items) => {
                items.iter().map(Self::of).fold(Self { steps: 1, names: 0 }, Self::beside)
            }
            OwnedDataValue::Object(members) => Self::of_members(members),
            _ => Self { steps: 1, names: 0 },
        }
    }

    fn of_members(members: &[(String, OwnedDataValue)]) -> Self {
        let values =
            members.iter().map(|(_, value)| Self::of(value)).fold(Self::default(), Self::beside);
        let name_steps: u64 = members.iter().map(|(name, _)| text_steps(name)).sum();

        Self { steps: values.steps + name_steps, names: values.names + members.len() as u64 }
    }

    /// Returns the size of two values in one list or object. A path leads into only one of them.
    fn beside(self, other: Self) -> Self {
        Self { steps: self.steps + other.steps, names: self.names.max(other.names) }
    }
}

impl Context {
    /// The context in a JSON object.
    ///
    /// Errors: the text is not a JSON object.
    pub fn from_json(text: &str) -> Result<Self, String> {
        match serde_json::from_str(text) {
            Ok(Value::Object(fields)) => Ok(Self::from(fields)),
            Ok(_) => Err("a context is a JSON object, such as {\"targetingKey\": \"ann\"}".into()),
            Err(error) => Err(format!("the context is not valid JSON: {error}")),
        }
    }

    /// This context with the attributes of another one, which replace those of the same name.
    #[must_use]
    pub fn with(&self, other: &Self) -> Self {
        let unchanged = self
            .fields
            .iter()
            .filter(|(name, _)| !other.fields.iter().any(|(newer, _)| newer == name));
        Self::new(unchanged.chain(&other.fields).cloned().collect())
    }

    fn new(fields: Vec<(String, OwnedDataValue)>) -> Self {
        Self { size: Size::of_members(&fields), fields }
    }

    /// Returns the steps for reading all attributes.
    pub(crate) fn steps(&self) -> u64 {
        self.size.steps
    }

    /// Returns the most steps that it takes to look up one attribute.
    pub(crate) fn lookup_steps(&self) -> u64 {
        self.size.names / NAMES_PER_STEP
    }
}

impl From<Map<String, Value>> for Context {
    fn from(fields: Map<String, Value>) -> Self {
        Self::new(
            fields
                .iter()
                .map(|(name, value)| (name.clone(), OwnedDataValue::from(value)))
                .collect(),
        )
    }
}
