//! Grants by name: which lock, queue or group a call or a read is about.
//!
//! They apply to the instances that have the names of the standard recipes, such as `lock` and
//! `lock@prod`. The names of a call are read from its arguments, by a scanner of our own: its
//! result decides in apply, so it must be the same in every release. It has to be right only for
//! valid JSON, because the recipe refuses everything else.
//!
//! Not here: who has which grants (`access.rs`).

use quorate_model::{
    access::{Grant, Permission},
    namespace,
};

/// A standard recipe, as far as grants by name have to know it.
struct Kind {
    permission: Permission,
    /// The fields of the arguments that contain names.
    fields: &'static [&'static str],
    /// The folders of the instance whose children have those names.
    folders: &'static [&'static str],
    /// The method that takes something away from another client.
    breaks: Option<&'static str>,
}

const KINDS: [Kind; 8] = [
    Kind {
        permission: Permission::Lock,
        fields: &["key", "keys"],
        folders: &["k"],
        breaks: Some("break"),
    },
    Kind { permission: Permission::Semaphore, fields: &["key"], folders: &["k"], breaks: None },
    Kind {
        permission: Permission::Election,
        fields: &["key"],
        folders: &["k"],
        breaks: Some("depose"),
    },
    Kind {
        permission: Permission::Barrier,
        fields: &["key"],
        folders: &["w", "d", "g", "l"],
        breaks: None,
    },
    Kind { permission: Permission::Queue, fields: &["key"], folders: &["q"], breaks: None },
    Kind {
        permission: Permission::Counter,
        fields: &["key"],
        folders: &["n", "v", "b", "i"],
        breaks: None,
    },
    Kind {
        permission: Permission::Group,
        fields: &["group"],
        folders: &["g"],
        breaks: Some("expel"),
    },
    Kind {
        permission: Permission::Assignment,
        fields: &["group"],
        folders: &["g", "planning"],
        breaks: None,
    },
];

/// The folder below which every instance has its topics, which are named like its keys.
const EVENTS: &str = "events";

/// The method of `assignment` whose arguments are binary: a version, and the group with its length.
const PROPOSE: &str = "propose";

/// The first byte of a proposal of an elected planner, whose token (8 bytes) precedes the version.
const PLANNER_MARK: u8 = 0x81;

/// The version of the proposals whose group can be read.
const PROPOSAL_VERSION: u8 = 1;

/// The name that only a grant for all names matches.
const ALL_NAMES: &str = "*";

/// A call with more names than this needs a grant for all names. A lock has at most 16 keys.
const NAMES_MAX: usize = 32;

/// Returns the standard recipe and the namespace of an instance.
fn kind_of(instance: &str) -> Option<(&'static Kind, Option<&str>)> {
    let (recipe, space) = namespace::split_instance(instance);
    Some((KINDS.iter().find(|kind| kind.permission.name() == recipe)?, space))
}

fn grant(permission: Permission, space: Option<&str>, name: &str) -> Grant {
    let path = space.map_or_else(|| name.to_owned(), |space| format!("{space}/{name}"));
    Grant { permission, path }
}

/// Returns the permission by name that an instance is used with.
pub(crate) fn permission_of(instance: &str) -> Option<Permission> {
    kind_of(instance).map(|(kind, _)| kind.permission)
}

/// Returns the grants by name that together allow a call or a query; none if the instance isn't a
/// standard one.
pub fn grants_for_call(instance: &str, method: &str, args: &[u8]) -> Vec<Grant> {
    let Some((kind, space)) = kind_of(instance) else { return Vec::new() };
    let permission = if kind.breaks == Some(method) { Permission::Break } else { kind.permission };

    let names = match method {
        PROPOSE => proposed_group(args).map(|group| vec![group.to_owned()]),
        _ => Scanner(args).texts_of(kind.fields),
    };
    // With a slash, a name could pass for one in a namespace.
    let is_usable = |names: &Vec<String>| {
        (1..=NAMES_MAX).contains(&names.len()) && names.iter().all(|name| !name.contains('/'))
    };

    let names = names.filter(is_usable).unwrap_or_else(|| vec![ALL_NAMES.to_owned()]);
    names.iter().map(|name| grant(permission, space, name)).collect()
}

/// Returns the grant by name that allows reading at a path, if there is one.
pub fn grant_for_read(path: &str) -> Option<Grant> {
    let (instance, rest) = namespace::split_recipe_path(path)?;
    let (kind, space) = kind_of(instance)?;

    let mut elements = rest.split('/').skip(1);
    let folder = elements.next()?;
    let name = elements.next().unwrap_or(ALL_NAMES);
    (folder == EVENTS || kind.folders.contains(&folder))
        .then(|| grant(kind.permission, space, name))
}

fn proposed_group(args: &[u8]) -> Option<&str> {
    let proposal = if args.first() == Some(&PLANNER_MARK) { args.get(9..)? } else { args };
    let (length, rest) = proposal.strip_prefix(&[PROPOSAL_VERSION])?.split_first_chunk()?;
    let length = usize::try_from(u32::from_le_bytes(*length)).ok()?;
    std::str::from_utf8(rest.get(..length)?).ok()
}

/// The part of a JSON text that wasn't read yet.
struct Scanner<'a>(&'a [u8]);

impl<'a> Scanner<'a> {
    /// Returns the texts in these fields of an object, each of which has a text or a list of texts.
    /// Returns `None` if the result could differ from what the recipe reads.
    fn texts_of(mut self, fields: &[&str]) -> Option<Vec<String>> {
        let mut texts = Vec::new();
        let mut depth = 0usize;
        let mut is_name_next = false;
        let mut is_wanted = false;

        while let Some((&byte, rest)) = self.0.split_first() {
            self.0 = rest;
            match byte {
                b'{' | b'[' => {
                    depth += 1;
                    is_name_next = depth == 1;
                }
                b'}' | b']' => depth = depth.checked_sub(1)?,
                b',' => is_name_next = depth == 1,
                b'"' if is_name_next => {
                    let field = unescape(self.rest_of_string()?)?;
                    is_wanted = fields.contains(&field.as_str());
                    is_name_next = false;
                }
                b'"' if is_wanted => texts.push(unescape(self.rest_of_string()?)?),
                b'"' => drop(self.rest_of_string()?),
                _ => {}
            }
        }
        Some(texts)
    }

    /// Reads up to and including the closing quote, and returns what was before it.
    fn rest_of_string(&mut self) -> Option<&'a [u8]> {
        let mut at = 0;
        loop {
            match self.0.get(at)? {
                b'"' => break,
                b'\\' => at += 2,
                _ => at += 1,
            }
        }

        let (text, rest) = self.0.split_at(at);
        self.0 = &rest[1..];
        Some(text)
    }
}

/// Decodes a string. Returns `None` for escapes other than those of a quote and a backslash, which
/// are the only ones that Quorate's clients write in a name.
fn unescape(raw: &[u8]) -> Option<String> {
    let mut text = Vec::with_capacity(raw.len());
    let mut bytes = raw.iter().copied();
    while let Some(byte) = bytes.next() {
        match byte {
            b'\\' => text.push(bytes.next().filter(|escaped| matches!(escaped, b'"' | b'\\'))?),
            _ => text.push(byte),
        }
    }
    String::from_utf8(text).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn needed(instance: &str, method: &str, args: impl AsRef<[u8]>) -> String {
        let grants = grants_for_call(instance, method, args.as_ref());
        grants.iter().map(ToString::to_string).collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn a_call_needs_a_grant_for_each_name_that_the_recipe_reads() {
        for (args, expected) in [
            (r#"{"holder":"1","key":"a"}"#, "lock:a"),
            (r#" { "keys" : [ "a", "b" ] , "mode" : "shared" } "#, "lock:a lock:b"),
            (r#"{"key":"a\"b\\"}"#, r#"lock:a"b\"#),
            (r#"{"meta":{"key":"mine"},"key":"other"}"#, "lock:other"),
            (r#"{"meta":["x","key"],"holder":"key","key":"other"}"#, "lock:other"),
            (r#"{"meta":"\",\"key\":\"mine","key":"other"}"#, "lock:other"),
            (r#"{"key":"mine","keys":["other"]}"#, "lock:mine lock:other"),
        ] {
            assert_eq!(needed("lock", "acquire", args), expected, "{args}");
        }
    }

    #[test]
    fn a_call_whose_names_are_uncertain_needs_a_grant_for_all_names() {
        for args in [
            "",
            "{}",
            "]",
            r#"{"key":"mine"#,
            r#"{"key":"prod/mine"}"#,
            r#"{"key":"\u006dine"}"#,
            r#"{"key":"mine","\u006beys":["other"]}"#,
        ] {
            assert_eq!(needed("lock", "acquire", args), "lock:*", "{args}");
        }
    }

    #[test]
    fn the_instance_and_the_method_choose_the_permission() {
        let args = r#"{"group":"g","key":"a"}"#;
        assert_eq!(needed("lock@prod", "break", args), "break:prod/a");
        assert_eq!(needed("election", "depose", args), "break:a");
        assert_eq!(needed("group", "expel", args), "break:g");
        assert_eq!(needed("assignment", "join", args), "assignment:g");
        assert_eq!(needed("assignment", "propose", b"\x01\x04\0\0\0shop..."), "assignment:shop");
        assert_eq!(needed("assignment", "propose", args), "assignment:*");
        assert_eq!(needed("limiter", "hit", args), "");
    }

    #[test]
    fn the_group_of_an_elected_planner_follows_its_token() {
        let needed = |args: &[u8]| needed("assignment", "propose", args);
        assert_eq!(needed(b"\x81\x04\0\0\0mine\x01\x04\0\0\0shop..."), "assignment:shop");
        assert_eq!(needed(b"\x81\x04\0\0\0mine"), "assignment:*");
        assert_eq!(needed(b"\x81\x04"), "assignment:*");
        assert_eq!(needed(b"\x80\x04\0\0\0mine\x01\x04\0\0\0shop..."), "assignment:*");
    }

    #[test]
    fn a_grant_allows_reading_only_the_znodes_of_its_name() {
        let needed = |below: &str| {
            grant_for_read(&format!("/quorate/recipes/{below}")).map(|grant| grant.to_string())
        };
        assert_eq!(needed("lock/k/report/h4.1").as_deref(), Some("lock:report"));
        assert_eq!(needed("queue@prod/events/mails").as_deref(), Some("queue:prod/mails"));
        assert_eq!(needed("queue/q").as_deref(), Some("queue:*"));
        for other in ["lock", "lock/status", "queue/t/mails", "limiter/k/report"] {
            assert_eq!(needed(other), None, "{other}");
        }
    }
}
