//! What differs between two documents with flags, flag by flag.
//!
//! Not here: whether the documents are valid. One that isn't JSON is compared as text.

use std::collections::{BTreeMap, BTreeSet};

use quorate_flags::FlagSet;
use serde_json::{Map, Value, json};
use similar::{ChangeTag, TextDiff};

use crate::printable;

/// Unchanged lines that are shown around a change.
const CONTEXT_LINES: usize = 3;

/// Something that differs: a flag, a shared rule, or the metadata of the set.
#[derive(Debug, PartialEq)]
pub struct Difference {
    /// A flag's name, `$evaluators/NAME`, or `metadata`.
    pub name: String,
    /// `None`: it is new.
    pub old: Option<Value>,
    /// `None`: it was removed.
    pub new: Option<Value>,
}

/// The names of flags that differ; of all flags if one of the documents has none that can be read.
pub fn changed_flags(old: &[u8], new: &[u8]) -> Vec<String> {
    let read = |document| FlagSet::parse(document).unwrap_or_default();
    read(new).changed_since(&read(old))
}

/// Everything that differs, by name: first flags, then shared rules and metadata.
pub fn differences(old: &[u8], new: &[u8]) -> Vec<Difference> {
    let read =
        |document: &[u8]| serde_json::from_str::<Value>(&quorate_flags::text(document).ok()?).ok();
    let (Some(old_root), Some(new_root)) = (read(old), read(new)) else {
        let text =
            |document: &[u8]| Some(Value::String(String::from_utf8_lossy(document).into_owned()));
        return if old == new {
            vec![]
        } else {
            vec![Difference { name: "document".into(), old: text(old), new: text(new) }]
        };
    };

    let old_flags = flags(&old_root);
    let new_flags = flags(&new_root);
    let names = changed_flags(old, new).into_iter();
    let mut found: Vec<Difference> = names
        .map(|name| Difference {
            old: old_flags.get(name.as_str()).copied().cloned(),
            new: new_flags.get(name.as_str()).copied().cloned(),
            name,
        })
        .collect();

    let part = |name: String, old: Option<&Value>, new: Option<&Value>| {
        (old != new).then(|| Difference { name, old: old.cloned(), new: new.cloned() })
    };
    let none = Map::new();
    let rules = |root| {
        Value::as_object(Value::get(root, "$evaluators").unwrap_or(&Value::Null)).unwrap_or(&none)
    };
    let old_rules = rules(&old_root);
    let new_rules = rules(&new_root);
    let names: BTreeSet<&String> = old_rules.keys().chain(new_rules.keys()).collect();
    found.extend(names.into_iter().filter_map(|name| {
        part(format!("$evaluators/{name}"), old_rules.get(name), new_rules.get(name))
    }));
    found.extend(part("metadata".into(), old_root.get("metadata"), new_root.get("metadata")));
    found
}

/// The definitions in a document by name.
fn flags(root: &Value) -> BTreeMap<&str, &Value> {
    match root.get("flags") {
        Some(Value::Object(flags)) => {
            flags.iter().map(|(name, flag)| (name.as_str(), flag)).collect()
        }
        Some(Value::Array(flags)) => {
            flags.iter().filter_map(|flag| Some((flag.get("key")?.as_str()?, flag))).collect()
        }
        _ => BTreeMap::new(),
    }
}

impl Difference {
    fn kind(&self) -> &'static str {
        match (&self.old, &self.new) {
            (None, _) => "added",
            (_, None) => "removed",
            (old, new) if old == new => "changed by a shared rule",
            _ => "changed",
        }
    }

    /// Returns the difference as JSON, for programs.
    pub fn to_json(&self) -> Value {
        json!({"name": self.name, "change": self.kind(), "old": self.old, "new": self.new})
    }

    /// Returns the name and the lines that differ, for people.
    pub fn to_text(&self) -> String {
        let lines = |value: &Option<Value>| match value {
            None => String::new(),
            Some(Value::String(text)) => text.clone(),
            Some(value) => format!("{value:#}"),
        };
        let old = lines(&self.old);
        let new = lines(&self.new);

        let mut text = format!("{}: {}\n", printable::line(&self.name), self.kind());
        let difference = TextDiff::from_lines(&old, &new);
        for (index, group) in difference.grouped_ops(CONTEXT_LINES).iter().enumerate() {
            if index > 0 {
                text += "  ...\n";
            }
            for change in group.iter().flat_map(|op| difference.iter_changes(op)) {
                let sign = match change.tag() {
                    ChangeTag::Delete => '-',
                    ChangeTag::Insert => '+',
                    ChangeTag::Equal => ' ',
                };
                text += &format!("{sign} {}\n", change.value().trim_end_matches(['\r', '\n']));
            }
        }
        text
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn differences_are_shown_by_flag() {
        let flag = |default: &str| {
            json!({
                "state": "ENABLED",
                "variants": {"on": true, "off": false},
                "defaultVariant": default,
            })
        };
        let old =
            json!({"flags": {"same": flag("on"), "checkout": flag("off"), "gone": flag("on")}})
                .to_string();
        let new = json!({"flags": {"new": flag("on"), "checkout": flag("on"), "same": flag("on")}})
            .to_string();
        let found = differences(old.as_bytes(), new.as_bytes());
        let kinds: Vec<_> =
            found.iter().map(|difference| (difference.name.as_str(), difference.kind())).collect();
        assert_eq!(kinds, [("checkout", "changed"), ("gone", "removed"), ("new", "added")]);
        let text = found[0].to_text();
        assert!(text.starts_with("checkout: changed\n"), "{text}");
        assert!(
            text.contains("\n-   \"defaultVariant\": \"off\"\n+   \"defaultVariant\": \"on\"\n"),
            "{text}"
        );
        assert_eq!(differences(old.as_bytes(), old.as_bytes()), []);
    }

    #[test]
    fn a_shared_rule_changes_the_flags_that_refer_to_it() {
        let document = |plan: &str| {
            let flag = json!({
                "state": "ENABLED",
                "variants": {"a": 1, "b": 2},
                "targeting": {"if": [{"$ref": "staff"}, "a", "b"]},
            });
            json!({"flags": {"x": flag}, "$evaluators": {"staff": {"==": [{"var": "plan"}, plan]}}})
                .to_string()
        };
        let found = differences(document("pro").as_bytes(), document("free").as_bytes());
        let kinds: Vec<_> =
            found.iter().map(|difference| (difference.name.as_str(), difference.kind())).collect();
        assert_eq!(kinds, [("x", "changed by a shared rule"), ("$evaluators/staff", "changed")]);
    }

    #[test]
    fn what_is_no_json_is_compared_as_text() {
        let found = differences(b"a\nb\n", b"{}");
        assert_eq!(found[0].to_text(), "document: changed\n- a\n- b\n+ {}\n");
    }
}
