//! Shared rules: `$evaluators` in a document, and the places in targeting that refer to them by
//! `$ref`.
//!
//! A reference is replaced by a copy of the shared rule before the targeting is compiled. The size
//! of the result is limited, since a few rules that refer to each other could otherwise fill the
//! memory.

use std::fmt;

use serde_json::{Map, Value, json};

use crate::{
    rules::Report,
    text::{shortened, step},
};

/// The size of rules, with the shared rules that they refer to.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Size {
    pub(crate) values: usize,
    /// Bytes of their texts and names.
    pub(crate) bytes: usize,
}

/// The greatest size of the targeting of one flag.
pub(crate) const TARGETING_MAX: Size = Size { values: 100_000, bytes: 8 * 1024 * 1024 };

/// The same for all flags of a document. Each value takes some 50 bytes in an app that uses all
/// flags.
pub(crate) const DOCUMENT_MAX: Size = Size { values: 1_000_000, bytes: 128 * 1024 * 1024 };

impl Size {
    /// Adds another size.
    pub(crate) fn add(&mut self, other: Self) {
        self.values = self.values.saturating_add(other.values);
        self.bytes = self.bytes.saturating_add(other.bytes);
    }

    /// Fails if this size is above a limit.
    pub(crate) fn check(self, limit: Self) -> Result<(), ReferenceError> {
        if self.values > limit.values {
            return Err(ReferenceError::TooManyValues);
        }
        if self.bytes > limit.bytes {
            return Err(ReferenceError::TooManyBytes);
        }
        Ok(())
    }
}

/// How deep targeting may be nested, with the shared rules that it refers to: as deep as a
/// document.
const MAX_DEPTH: usize = 128;

/// Why a reference can't be replaced.
#[derive(Debug)]
pub(crate) enum ReferenceError {
    /// `$evaluators` has no rule of this name.
    Missing(String),
    /// The rule of this name refers to itself, perhaps through others.
    Circular(String),
    /// The result has too many values.
    TooManyValues,
    /// The result has too much text.
    TooManyBytes,
    /// The result is nested too deep.
    TooDeep,
}

impl fmt::Display for ReferenceError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Missing(name) => write!(f, "$evaluators has no rule {:?}", shortened(name)),
            Self::Circular(name) => {
                write!(
                    f,
                    "the shared rule {:?} refers to itself; expected other rules only",
                    shortened(name)
                )
            }
            Self::TooManyValues => write!(
                f,
                "the targeting has too many values, with the shared rules that it refers to; \
                 expected at most {} in a flag and {} in a document",
                TARGETING_MAX.values, DOCUMENT_MAX.values
            ),
            Self::TooManyBytes => write!(
                f,
                "the targeting has too much text, with the shared rules that it refers to; \
                 expected at most {} bytes in a flag and {} in a document",
                TARGETING_MAX.bytes, DOCUMENT_MAX.bytes
            ),
            Self::TooDeep => write!(
                f,
                "the targeting is nested too deep, with the shared rules that it refers to; \
                 expected at most {MAX_DEPTH} levels"
            ),
        }
    }
}

/// The name in a reference to a shared rule.
pub(crate) fn reference(value: &Value) -> Option<&str> {
    let object = value.as_object()?;
    object.get("$ref").filter(|_| object.len() == 1)?.as_str()
}

/// Returns a rule with the shared rules in the place of references, and the size of what was
/// copied, also on failure.
pub(crate) fn resolve(
    shared: &Map<String, Value>,
    rule: &Value,
) -> (Result<Value, ReferenceError>, Size) {
    let mut resolver = Resolver { shared, active: Vec::new(), size: Size::default() };
    let resolved = resolver.resolve(rule, 0);
    (resolved, resolver.size)
}

struct Resolver<'a> {
    shared: &'a Map<String, Value>,
    /// The shared rules that are being copied, each of which refers to the next one.
    active: Vec<&'a str>,
    /// The size of what has been copied.
    size: Size,
}

impl<'a> Resolver<'a> {
    fn resolve(&mut self, rule: &Value, depth: usize) -> Result<Value, ReferenceError> {
        let bytes = match rule {
            Value::String(text) => text.len(),
            Value::Object(members) => {
                reference(rule).map_or_else(|| members.keys().map(String::len).sum(), str::len)
            }
            _ => 0,
        };
        self.size.add(Size { values: 1, bytes });
        self.size.check(TARGETING_MAX)?;

        if depth > MAX_DEPTH {
            return Err(ReferenceError::TooDeep);
        }
        if let Some(name) = reference(rule) {
            let shared: &'a Map<String, Value> = self.shared;
            let (name, rule) = shared
                .get_key_value(name)
                .ok_or_else(|| ReferenceError::Missing(name.to_owned()))?;
            if self.active.contains(&name.as_str()) {
                return Err(ReferenceError::Circular(name.clone()));
            }
            self.active.push(name);
            let resolved = self.resolve(rule, depth + 1)?;
            self.active.pop();
            return Ok(resolved);
        }
        Ok(match rule {
            Value::Array(items) => Value::Array(
                items.iter().map(|item| self.resolve(item, depth + 1)).collect::<Result<_, _>>()?,
            ),
            Value::Object(members) => {
                let members = members
                    .iter()
                    .map(|(name, value)| Ok((name.clone(), self.resolve(value, depth + 1)?)));
                Value::Object(members.collect::<Result<_, ReferenceError>>()?)
            }
            other => other.clone(),
        })
    }
}

/// Checks the references of a document.
pub(crate) struct ReferenceCheck<'a> {
    pub(crate) shared: &'a Map<String, Value>,
    /// The size of the rules that have been checked.
    total: Size,
}

impl<'a> ReferenceCheck<'a> {
    /// Reports the shared rules that refer to themselves.
    pub(crate) fn new(shared: &'a Map<String, Value>, report: &mut Report<'_>) -> Self {
        let mut check = Self { shared, total: Size::default() };
        for name in shared.keys() {
            check.can_resolve(&json!({"$ref": name}), &step("/$evaluators", name), report);
        }
        check
    }

    /// Whether the references in a rule can be replaced. Reports it if the result is too large.
    pub(crate) fn can_resolve(
        &mut self,
        rule: &Value,
        pointer: &str,
        report: &mut Report<'_>,
    ) -> bool {
        if self.total.check(DOCUMENT_MAX).is_err() {
            // It was reported with the rule that made the document too large.
            return false;
        }
        let (resolved, size) = resolve(self.shared, rule);
        self.total.add(size);

        match self.total.check(DOCUMENT_MAX).and(resolved) {
            Ok(_) => return true,
            // It has been reported with the place of the reference.
            Err(ReferenceError::Missing(_)) => {}
            // It is reported once, at the shared rule.
            Err(ReferenceError::Circular(name)) if pointer != step("/$evaluators", &name) => {}
            Err(error) => report(pointer, error.to_string()),
        }
        false
    }
}
