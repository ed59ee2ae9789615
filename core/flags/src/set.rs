//! [`FlagSet`]: a document that apps can use.
//!
//! A document is divided into flags when it is parsed. Each flag is read when it is used first, so
//! that an app starts quickly even if it uses few of a thousand flags.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Deref,
    sync::{
        OnceLock,
        atomic::{AtomicUsize, Ordering},
    },
};

use serde_json::{Map, Value, value::RawValue};

use crate::{
    budget::{Budget, TEXT_BYTES_PER_STEP},
    fractional::HashVersion,
    metering::Rule,
    references::{DOCUMENT_MAX, Size, resolve},
    text::{Members, Problem, problem_at, shortened, step, syntax_problem, text},
};

/// Steps for compiling one value of a rule.
const COMPILE_STEPS: u64 = 32;

/// The flags of a document.
#[derive(Debug, Default)]
pub struct FlagSet {
    flags: BTreeMap<String, Definition>,
    pub(crate) evaluators: Map<String, Value>,
    metadata: Map<String, Value>,
    /// The size of the compiled rules that are kept, in values and in bytes.
    compiled_values: AtomicUsize,
    compiled_bytes: AtomicUsize,
}

/// A flag as it is written.
#[derive(Debug)]
struct Definition {
    text: Box<RawValue>,
    /// Its number, if the document has its flags in an array.
    index: Option<usize>,
    flag: OnceLock<Flag>,
}

/// One flag.
#[derive(Debug)]
pub(crate) struct Flag {
    pub(crate) disabled: bool,
    pub(crate) variants: Map<String, Value>,
    pub(crate) default_variant: Option<String>,
    /// The rule as it is written, unless it is empty.
    pub(crate) targeting: Option<Value>,
    pub(crate) metadata: Map<String, Value>,
    /// Why the flag can't be evaluated.
    pub(crate) broken: Option<String>,
    /// The rule as it is evaluated.
    compiled: OnceLock<Result<Rule, String>>,
}

/// The compiled targeting of a flag.
pub(crate) enum Compiled<'a> {
    /// The set keeps it.
    Kept(&'a Rule),
    /// It is for one evaluation, because the set has no room for it.
    Temporary(Box<Rule>),
}

impl Deref for Compiled<'_> {
    type Target = Rule;

    fn deref(&self) -> &Rule {
        match self {
            Self::Kept(rule) => rule,
            Self::Temporary(rule) => rule,
        }
    }
}

impl FlagSet {
    /// Reads a document. A flag that is defined wrongly fails when it is evaluated;
    /// [`check`](crate::check()) reports it before.
    ///
    /// Errors: the document isn't JSON, or has no `flags`.
    pub fn parse(document: &[u8]) -> Result<Self, Problem> {
        let text = text(document)?;
        Self::from_text(&text)
    }

    pub(crate) fn from_text(text: &str) -> Result<Self, Problem> {
        let problem = |message: &str| problem_at(text, "", message);
        let root = match serde_json::from_str(text) {
            Ok(Members(root)) if text.trim_start().starts_with('{') => root,
            Err(error) if !error.is_data() => return Err(syntax_problem(text, &error)),
            _ => return Err(problem("expected an object with the property \"flags\"")),
        };

        // If a property occurs twice, the last one counts.
        let property = |name: &str| {
            root.iter().rfind(|(property, _)| property == name).map(|(_, value)| value.get())
        };
        let flags = property("flags")
            .ok_or_else(|| problem("expected an object with the property \"flags\""))?;
        let Ok(Members(members)) = serde_json::from_str(flags) else {
            return Err(problem_at(text, "/flags", "expected an object of flags by name"));
        };

        let listed = flags.starts_with('[');
        let definition = |(index, (name, text)): (usize, (String, &RawValue))| {
            let name = if listed { key(text)? } else { name };
            Some((
                name,
                Definition {
                    text: text.to_owned(),
                    index: listed.then_some(index),
                    flag: OnceLock::new(),
                },
            ))
        };
        let object = |name: &str| {
            property(name).and_then(|text| serde_json::from_str(text).ok()).unwrap_or_default()
        };

        Ok(Self {
            flags: members.into_iter().enumerate().filter_map(definition).collect(),
            evaluators: object("$evaluators"),
            metadata: object("metadata"),
            ..Self::default()
        })
    }

    /// The names of all flags, in order.
    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.flags.keys().map(String::as_str)
    }

    /// The metadata of the whole set.
    pub fn metadata(&self) -> &Map<String, Value> {
        &self.metadata
    }

    /// Returns the metadata of a flag together with those of the set. The flag's own have
    /// precedence.
    pub fn merged_metadata(&self, of_flag: &Map<String, Value>) -> Map<String, Value> {
        let mut merged = self.metadata.clone();
        merged.extend(of_flag.clone());
        merged
    }

    /// Returns what `fractional` hashes in a flag.
    ///
    /// Errors: the metadata name an unknown version.
    pub(crate) fn hash_version(&self, flag: &Flag) -> Result<HashVersion, String> {
        match HashVersion::of(&flag.metadata)? {
            Some(version) => Ok(version),
            None => Ok(HashVersion::of(&self.metadata)?.unwrap_or(HashVersion::V2)),
        }
    }

    /// All flags as they are written, in the order of their names.
    pub(crate) fn definitions(&self) -> impl Iterator<Item = (&str, &RawValue)> {
        self.flags.iter().map(|(name, definition)| (name.as_str(), &*definition.text))
    }

    /// The names of flags that are new, gone, or defined differently than in another version of the
    /// document, in order.
    pub fn changed_since(&self, older: &Self) -> Vec<String> {
        let same_evaluators = self.evaluators == older.evaluators;
        let same_hash = HashVersion::of(&self.metadata) == HashVersion::of(&older.metadata);
        let mut compared = Size::default();
        let mut same = |name: &str| match (self.flags.get(name), older.flags.get(name)) {
            (Some(new), Some(old)) => {
                let same_rules = same_evaluators || !new.has_references();
                (new.text.get() == old.text.get() && same_rules && same_hash)
                    || self.has_same_meaning(new.flag(), older, old.flag(), &mut compared)
            }
            _ => false,
        };

        let names: BTreeSet<&str> = self.names().chain(older.names()).collect();
        names.into_iter().filter(|name| !same(name)).map(str::to_owned).collect()
    }

    /// Whether two flags of two documents always have the same value and metadata. `compared` is
    /// the size of the rules that were compared before. Beyond the size of two valid documents,
    /// flags with targeting count as different.
    fn has_same_meaning(&self, new: &Flag, older: &Self, old: &Flag, compared: &mut Size) -> bool {
        let limit = Size { values: 2 * DOCUMENT_MAX.values, bytes: 2 * DOCUMENT_MAX.bytes };
        if compared.check(limit).is_err() && (new.targeting.is_some() || old.targeting.is_some()) {
            return false;
        }
        if new.targeting.is_some() && self.hash_version(new) != older.hash_version(old) {
            return false;
        }

        let mut rule = |set: &Self, flag: &Flag| {
            let (resolved, size) = set.resolve(flag.targeting.as_ref()?);
            compared.add(size);
            Some(resolved)
        };
        (new.disabled, &new.variants, &new.default_variant, &new.metadata, &new.broken)
            == (old.disabled, &old.variants, &old.default_variant, &old.metadata, &old.broken)
            && rule(self, new) == rule(older, old)
    }

    /// A flag with its name.
    pub(crate) fn flag(&self, name: &str) -> Option<(&str, &Flag)> {
        let (name, definition) = self.flags.get_key_value(name)?;
        Some((name, definition.flag()))
    }

    /// The JSON pointer of a flag in its document.
    pub(crate) fn pointer(&self, name: &str) -> String {
        match self.flags.get(name).and_then(|definition| definition.index) {
            Some(index) => step("/flags", &index.to_string()),
            None => step("/flags", name),
        }
    }

    /// Returns the targeting rule of a flag, ready to be evaluated.
    ///
    /// The set keeps as many rules as a valid document can have. Those of a larger document, which
    /// was published without a check, are compiled for each evaluation, at the expense of `budget`.
    pub(crate) fn compiled<'a>(
        &self,
        flag: &'a Flag,
        rule: &Value,
        budget: &mut Budget,
    ) -> Result<Compiled<'a>, String> {
        let kept = |rule: &'a Result<Rule, String>| {
            rule.as_ref().map(Compiled::Kept).map_err(Clone::clone)
        };
        if let Some(rule) = flag.compiled.get() {
            return kept(rule);
        }

        let (resolved, size) = self.resolve(rule);
        let compiled = resolved.and_then(|rule| {
            Rule::compile(rule, self.hash_version(flag)?).map_err(|error| {
                format!("the targeting is invalid: {}", shortened(&error.to_string()))
            })
        });
        if self.reserve(size) {
            let mut is_first = false;
            let rule = flag.compiled.get_or_init(|| {
                is_first = true;
                compiled
            });
            if !is_first {
                // Another thread has compiled the same rule meanwhile.
                self.release(size);
            }
            return kept(rule);
        }

        budget.spend(size.values as u64 * COMPILE_STEPS + size.bytes as u64 / TEXT_BYTES_PER_STEP);
        compiled.map(|rule| Compiled::Temporary(rule.into()))
    }

    /// Counts a rule among those that are kept. Returns `false` if there is no room for it.
    fn reserve(&self, size: Size) -> bool {
        let total = Size {
            values: self.compiled_values.fetch_add(size.values, Ordering::Relaxed) + size.values,
            bytes: self.compiled_bytes.fetch_add(size.bytes, Ordering::Relaxed) + size.bytes,
        };
        total.check(DOCUMENT_MAX).inspect_err(|_| self.release(size)).is_ok()
    }

    fn release(&self, size: Size) {
        self.compiled_values.fetch_sub(size.values, Ordering::Relaxed);
        self.compiled_bytes.fetch_sub(size.bytes, Ordering::Relaxed);
    }

    /// Returns a rule with the shared rules in the place of references, and the size of what was
    /// copied.
    pub(crate) fn resolve(&self, rule: &Value) -> (Result<Value, String>, Size) {
        let (resolved, size) = resolve(&self.evaluators, rule);
        (resolved.map_err(|error| error.to_string()), size)
    }
}

/// The name of a flag in an array.
fn key(flag: &RawValue) -> Option<String> {
    let Members(members) = serde_json::from_str(flag.get()).ok()?;
    let (_, key) = members.into_iter().rfind(|(name, _)| name == "key")?;
    serde_json::from_str(key.get()).ok()
}

impl Definition {
    fn flag(&self) -> &Flag {
        self.flag.get_or_init(|| Flag::new(serde_json::from_str(self.text.get())))
    }

    /// Whether the flag may refer to shared rules. With an escape, `$ref` can be written in other
    /// ways.
    fn has_references(&self) -> bool {
        self.text.get().contains("$ref") || self.text.get().contains("\\u")
    }
}

impl Flag {
    fn new(flag: serde_json::Result<Value>) -> Self {
        let mut broken = None;
        let mut fail = |message: &str| {
            broken.get_or_insert_with(|| message.to_owned());
        };
        let mut members = match flag {
            Ok(Value::Object(members)) => members,
            Ok(_) => Map::new(),
            Err(error) => {
                fail(&error.to_string());
                Map::new()
            }
        };

        let disabled = match members.get("state").and_then(Value::as_str) {
            Some("ENABLED") => false,
            Some("DISABLED") => true,
            _ => {
                fail("its state is neither \"ENABLED\" nor \"DISABLED\"");
                false
            }
        };

        let variants = match members.remove("variants") {
            Some(Value::Object(variants)) => variants,
            _ => {
                fail("it has no variants");
                Map::new()
            }
        };

        let default_variant = match members.remove("defaultVariant") {
            Some(Value::String(name)) => Some(name),
            None | Some(Value::Null) => None,
            Some(_) => {
                fail("its default variant is not a name");
                None
            }
        };

        let targeting = members
            .remove("targeting")
            .filter(|rule| !rule.is_null() && rule.as_object().is_none_or(|rule| !rule.is_empty()));
        let metadata = match members.remove("metadata") {
            Some(Value::Object(metadata)) => metadata,
            _ => Map::new(),
        };

        Self {
            disabled,
            variants,
            default_variant,
            targeting,
            metadata,
            broken,
            compiled: OnceLock::new(),
        }
    }
}
