//! A document in the form that flagd sends to its providers.
//!
//! Providers accept less than files may have. None reads flags in an array. The one for Python
//! refuses a whole document if a flag has a property such as `description`, and misreads some
//! shared rules.
//!
//! Not here: whether the flags are valid. What can't be converted is passed on.

use std::{borrow::Cow, collections::BTreeMap};

use serde_json::value::{RawValue, to_raw_value};

use crate::{MAX_BYTES, references::Size, set::FlagSet, text::Members};

/// The properties of a flag that all providers know.
const KNOWN: [&str; 5] = ["state", "variants", "defaultVariant", "targeting", "metadata"];

/// Shared rules are copied into flags until the copies have this size. The message then stays
/// below the 4 MiB that gRPC's clients accept by default.
const COPIES_MAX: Size = Size { values: 50_000, bytes: MAX_BYTES / 4 };

/// Values stay text, so that numbers keep their digits.
type Object<'a> = BTreeMap<String, Cow<'a, RawValue>>;

impl FlagSet {
    /// Returns the text from which this set was parsed, as flagd's providers need it: with flags by
    /// name, without unknown properties in them, and with shared rules in the place of references.
    /// A text that is like that already stays as it is.
    pub fn text_for_providers<'a>(&self, text: &'a str) -> Cow<'a, str> {
        let Some(mut root) = object(text) else { return text.into() };
        let mut is_changed = root.get("flags").is_some_and(|flags| flags.get().starts_with('['));

        let mut copied = Size::default();
        let mut flags = BTreeMap::new();
        for (name, definition) in self.definitions() {
            let Some(mut flag) = object(definition.get()) else {
                flags.insert(name, definition.to_owned());
                continue;
            };

            let count = flag.len();
            flag.retain(|property, _| KNOWN.contains(&property.as_str()));
            is_changed |= flag.len() != count;

            if let Some(targeting) = flag.get_mut("targeting")
                && let Some(resolved) = self.without_references(targeting, &mut copied)
            {
                *targeting = Cow::Owned(resolved);
                is_changed = true;
            }
            flags.insert(name, raw(&flag));
        }
        if !is_changed {
            return text.into();
        }

        root.insert("flags".into(), Cow::Owned(raw(&flags)));
        if copied.check(COPIES_MAX).is_ok() {
            root.remove("$evaluators");
        }
        raw(&root).get().to_owned().into()
    }

    /// Returns a rule with shared rules in the place of its references. `None`: it has none, they
    /// are wrong, or `copied` has reached its limit.
    fn without_references(&self, rule: &RawValue, copied: &mut Size) -> Option<Box<RawValue>> {
        // With an escape, `$ref` can be written in other ways.
        let may_refer = rule.get().contains("$ref") || rule.get().contains("\\u");
        if !may_refer || self.evaluators.is_empty() || copied.check(COPIES_MAX).is_err() {
            return None;
        }

        let (resolved, size) = self.resolve(&serde_json::from_str(rule.get()).ok()?);
        copied.add(size);
        copied.check(COPIES_MAX).ok()?;
        Some(raw(&resolved.ok()?))
    }
}

/// Returns the properties of a JSON object. If one occurs twice, the last one counts.
fn object(text: &str) -> Option<Object<'_>> {
    let Members(members) = serde_json::from_str(text).ok()?;
    let properties = members.into_iter().map(|(name, value)| (name, Cow::Borrowed(value)));
    text.trim_start().starts_with('{').then(|| properties.collect())
}

fn raw(value: &impl serde::Serialize) -> Box<RawValue> {
    to_raw_value(value).expect("JSON with texts as names is always serializable")
}
