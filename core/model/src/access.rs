//! Grants: what an identity may do beyond the ACLs of znodes.
//!
//! A [`Grant`] is one permission on a path and on everything below it. Administrative permissions
//! concern the whole cluster, so their path is `/`. A grant by name has a name instead of a path:
//! that of a lock or a queue, the beginning of such names, or that of a namespace. Not here: who
//! has which grants, and what a request needs (`core/tree`).

use std::{fmt, str::FromStr};

use serde::{Deserialize, Serialize};

use crate::{
    namespace::{self, RECIPES_ROOT},
    path,
};

/// Greatest length of the name of a lock, a queue or a group, in bytes.
const KEY_MAX_BYTES: usize = 200;

/// What a grant allows.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Permission {
    /// Reading znodes, and watching them.
    Read,
    /// Creating, changing and deleting znodes.
    Write,
    /// Calling recipe instances.
    Call,
    /// Adding and removing nodes.
    Members,
    /// Snapshots and recordings, which contain all data.
    Backup,
    /// Listing and closing sessions.
    Sessions,
    /// Installing, suspending and upgrading recipes.
    Recipes,
    /// Managing grants, roles and tokens, and reading the audit log.
    Access,
    /// All of these.
    Admin,
    /// Acquiring, releasing and observing locks, by name.
    Lock,
    /// Using semaphores, by name.
    Semaphore,
    /// Campaigning in elections and observing them, by name.
    Election,
    /// Using barriers, gates and latches, by name.
    Barrier,
    /// Using queues, by name.
    Queue,
    /// Using counters, shared values and rate limits, by name.
    Counter,
    /// Joining and observing groups, by name.
    Group,
    /// Using groups that share partitions, by name.
    Assignment,
    /// Breaking locks, deposing leaders and expelling members of groups, by name.
    Break,
    /// Reading, writing and calling in an isolated namespace, by its name.
    Namespace,
    /// Reading, changing and erasing the settings of users. The path is `/APP/USER`.
    Settings,
    /// Getting the values of flags by OFREP, without reading their rules.
    Evaluate,
    /// Reading and watching the keys of etcd's API that begin with a prefix.
    ReadKeys,
    /// Putting and deleting the keys of etcd's API that begin with a prefix.
    WriteKeys,
}

impl Permission {
    /// Those for paths and for the whole cluster, in the order of the documentation.
    pub const ALL: [Self; 9] = [
        Self::Read,
        Self::Write,
        Self::Call,
        Self::Members,
        Self::Backup,
        Self::Sessions,
        Self::Recipes,
        Self::Access,
        Self::Admin,
    ];

    /// Those that are granted by name.
    pub const BY_NAME: [Self; 10] = [
        Self::Lock,
        Self::Semaphore,
        Self::Election,
        Self::Barrier,
        Self::Queue,
        Self::Counter,
        Self::Group,
        Self::Assignment,
        Self::Break,
        Self::Namespace,
    ];

    /// Those that the listener for devices knows.
    pub const FOR_DEVICES: [Self; 2] = [Self::Settings, Self::Evaluate];

    /// Those for the keys of etcd's API.
    pub const FOR_KEYS: [Self; 2] = [Self::ReadKeys, Self::WriteKeys];

    /// Returns every permission.
    pub fn each() -> impl Iterator<Item = Self> {
        Self::ALL.into_iter().chain(Self::BY_NAME).chain(Self::FOR_DEVICES).chain(Self::FOR_KEYS)
    }

    /// Its name, as users write it.
    pub fn name(self) -> &'static str {
        match self {
            Self::Read => "read",
            Self::Write => "write",
            Self::Call => "call",
            Self::Members => "members",
            Self::Backup => "backup",
            Self::Sessions => "sessions",
            Self::Recipes => "recipes",
            Self::Access => "access",
            Self::Admin => "admin",
            Self::Lock => "lock",
            Self::Semaphore => "semaphore",
            Self::Election => "election",
            Self::Barrier => "barrier",
            Self::Queue => "queue",
            Self::Counter => "counter",
            Self::Group => "group",
            Self::Assignment => "assignment",
            Self::Break => "break",
            Self::Namespace => "namespace",
            Self::Settings => "settings",
            Self::Evaluate => "evaluate",
            Self::ReadKeys => "read-keys",
            Self::WriteKeys => "write-keys",
        }
    }

    /// Whether it concerns paths.
    pub fn has_path(self) -> bool {
        matches!(self, Self::Read | Self::Write | Self::Call | Self::Settings | Self::Evaluate)
    }

    /// Whether it is granted by name.
    pub fn has_name(self) -> bool {
        Self::BY_NAME.contains(&self)
    }

    /// Whether it is granted for a prefix of keys.
    pub fn has_key_prefix(self) -> bool {
        Self::FOR_KEYS.contains(&self)
    }

    /// Whether it concerns the whole cluster. Such a permission is needed even while grants are not
    /// required.
    pub fn is_administrative(self) -> bool {
        !self.has_path() && !self.has_name() && !self.has_key_prefix()
    }
}

impl fmt::Display for Permission {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// Why a text is not a permission or a grant, as a sentence for users.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct GrantError(String);

impl FromStr for Permission {
    type Err = GrantError;

    fn from_str(text: &str) -> Result<Self, GrantError> {
        Self::each().find(|permission| permission.name() == text).ok_or_else(|| {
            let known = Self::each().map(Self::name).collect::<Vec<_>>().join(", ");
            GrantError(format!("{text:?} is no permission; there are {known}"))
        })
    }
}

/// One permission on a path and on everything below it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Grant {
    /// What is allowed.
    pub permission: Permission,
    /// A valid path. For a grant by name, the name: `report`, `billing-*` for all names that begin
    /// like this, or `prod/report` in the namespace `prod`. For keys, the prefix followed by `*`.
    pub path: String,
}

impl Grant {
    /// Returns a grant, if it is valid.
    ///
    /// Errors: the path is invalid, or the permission concerns the whole cluster and the path is
    /// not `/`; a name is invalid.
    pub fn new(permission: Permission, path: &str) -> Result<Self, GrantError> {
        if permission.has_name() {
            return Self::by_name(permission, path);
        }
        if permission.has_key_prefix() {
            return Self::for_keys(permission, path);
        }

        if permission == Permission::Settings && !path.starts_with('/') && !path.is_empty() {
            return Self::new(permission, &format!("/{path}"));
        }

        path::validate(path).map_err(|error| {
            GrantError(format!("{path:?} is no path: {error}; expected one such as / or /billing"))
        })?;
        if !permission.has_path() && path != "/" {
            return Err(GrantError(format!(
                "{permission} concerns the whole cluster, not {path}; leave out the path"
            )));
        }
        Ok(Self { permission, path: path.to_owned() })
    }

    /// Returns a grant for the keys with a prefix, which may be followed by `*`.
    fn for_keys(permission: Permission, pattern: &str) -> Result<Self, GrantError> {
        let prefix = pattern.strip_suffix('*').unwrap_or(pattern);
        if pattern.is_empty() || prefix.len() > KEY_MAX_BYTES || prefix.contains(char::is_control) {
            return Err(GrantError(format!(
                "{pattern:?} is no prefix of keys; expected at most {KEY_MAX_BYTES} bytes without \
                 control characters, such as {permission}:/registry/, or {permission} alone for all \
                 keys"
            )));
        }
        Ok(Self { permission, path: format!("{prefix}*") })
    }

    /// Returns a grant by name. `/` stands for a name that was left out, and means all names.
    fn by_name(permission: Permission, name: &str) -> Result<Self, GrantError> {
        if permission == Permission::Namespace {
            namespace::check_name(name)
                .map_err(|why| GrantError(format!("{why}; write it like namespace:prod")))?;
            return Ok(Self { permission, path: name.to_owned() });
        }

        let name = if name == "/" { "*" } else { name };
        let (space, pattern) = name.split_once('/').map_or((None, name), |(a, b)| (Some(a), b));
        let key = pattern.strip_suffix('*').unwrap_or(pattern);

        let is_key = !matches!(pattern, "" | "." | "..")
            && key.len() <= KEY_MAX_BYTES
            && !key.contains(|letter: char| matches!(letter, '/' | '*') || letter.is_control());
        if !is_key || space.is_some_and(|space| namespace::check_name(space).is_err()) {
            return Err(GrantError(format!(
                "{permission}:{name} can never match; expected a name of at most {KEY_MAX_BYTES} \
                 bytes, such as {permission}:report, the beginning of names, such as \
                 {permission}:billing-*, or either in a namespace, such as {permission}:prod/report"
            )));
        }
        Ok(Self { permission, path: name.to_owned() })
    }

    /// Checks that some request can need this grant. Older releases accepted others, which can
    /// still be listed and revoked.
    ///
    /// Errors: why it can never match, and what to grant instead.
    pub fn check_can_match(&self) -> Result<(), GrantError> {
        let never = |why: &str| Err(GrantError(format!("{self} can never match: {why}")));
        let in_instance = namespace::split_recipe_path(&self.path);

        match (self.permission, in_instance) {
            (Permission::Call, Some((_, ""))) => Ok(()),
            (Permission::Call, Some((instance, _))) => never(&format!(
                "call is for a whole instance, such as call:{RECIPES_ROOT}/{instance}; one lock or \
                 queue is granted by name, such as lock:report or queue:mails"
            )),
            (Permission::Call, None) if !path::is_under(RECIPES_ROOT, &self.path) => {
                never(&format!(
                    "instances are below {RECIPES_ROOT}; grant call:{RECIPES_ROOT}/INSTANCE, or by \
                     name, such as lock:report or namespace:prod"
                ))
            }
            (Permission::Write, _) if path::is_under(&self.path, RECIPES_ROOT) => {
                never("only recipes write there; grant call, or by name, such as lock:report")
            }
            (Permission::Settings, _) if self.path.matches('/').count() > 2 => {
                never("expected APP, APP/USER or APP/{subject}; write a / in a user as %2F")
            }
            (Permission::Settings, _) if self.path.contains('*') => {
                never("grant the name of the app alone for all its users")
            }
            _ => Ok(()),
        }
    }
}

/// In the grants of a client with a JWT, a segment of a path that stands for its subject.
pub const SUBJECT: &str = "{subject}";

/// Returns a subject as one segment of a path. Different subjects get different segments, and none
/// has a character with a meaning in paths or grants: these are written as in URLs.
pub fn escape_subject(subject: &str) -> String {
    let mut escaped = String::with_capacity(subject.len());
    for (at, byte) in subject.bytes().enumerate() {
        let is_plain = byte.is_ascii_graphic() && !b"%/*{}".contains(&byte);
        if is_plain && (at, byte) != (0, b'.') {
            escaped.push(byte.into());
        } else {
            escaped += &format!("%{byte:02X}");
        }
    }
    escaped
}

/// Returns the subject of which [`escape_subject`] has made this segment.
pub fn unescape_subject(segment: &str) -> String {
    let mut parts = segment.split('%');
    let mut bytes = Vec::from(parts.next().unwrap_or_default());
    for (digits, rest) in parts.filter_map(|part| part.split_at_checked(2)) {
        bytes.extend(u8::from_str_radix(digits, 16));
        bytes.extend(rest.bytes());
    }
    String::from_utf8_lossy(&bytes).into_owned()
}

/// `read:/config`, or `members` if the path is `/`.
impl fmt::Display for Grant {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.path == "/" {
            self.permission.fmt(f)
        } else {
            write!(f, "{}:{}", self.permission, self.path)
        }
    }
}

impl FromStr for Grant {
    type Err = GrantError;

    fn from_str(text: &str) -> Result<Self, GrantError> {
        if let Some((permission, path)) = text.split_once(':') {
            return Self::new(permission.parse()?, path);
        }

        // Not all keys begin with a slash.
        let permission: Permission = text.parse()?;
        Self::new(permission, if permission.has_key_prefix() { "*" } else { "/" })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_grant_reads_as_it_is_written() {
        for text in ["read", "write:/billing", "call:/quorate/recipes/lock", "members", "admin"] {
            assert_eq!(text.parse::<Grant>().map(|grant| grant.to_string()).as_deref(), Ok(text));
        }
        assert_eq!("read:/".parse::<Grant>(), "read".parse());
        for (wrong, named) in [
            ("reed", "there are read, write"),
            ("read:", "is no path"),
            ("write:billing", "is no path"),
            ("write:/a/", "is no path"),
            ("backup:/billing", "whole cluster"),
        ] {
            let error = wrong.parse::<Grant>().expect_err(wrong);
            assert!(error.to_string().contains(named), "{wrong}: {error}");
        }
    }

    #[test]
    fn a_grant_by_name_reads_as_it_is_written() {
        let longest = format!("queue:{}", "q".repeat(KEY_MAX_BYTES));
        for text in ["lock:billing-*", "break:*", "queue:prod/a:b", "namespace:prod", &longest] {
            assert_eq!(text.parse::<Grant>().map(|grant| grant.to_string()).as_deref(), Ok(text));
        }
        assert_eq!("lock".parse::<Grant>(), "lock:*".parse());
    }

    #[test]
    fn a_grant_for_keys_names_a_prefix() {
        let read = |text: &str| text.parse::<Grant>().map(|grant| grant.to_string());
        for (text, stored) in [
            ("read-keys", "read-keys:*"),
            ("read-keys:/", "read-keys:/*"),
            ("write-keys:/registry//a:b", "write-keys:/registry//a:b*"),
        ] {
            assert_eq!(read(text).as_deref(), Ok(stored));
            assert_eq!(read(stored).as_deref(), Ok(stored));
        }

        assert!(read(&format!("read-keys:{}", "k".repeat(KEY_MAX_BYTES))).is_ok());
        for wrong in ["read-keys:", &format!("read-keys:{}", "k".repeat(KEY_MAX_BYTES + 1))] {
            assert!(read(wrong).expect_err(wrong).to_string().contains("no prefix of keys"));
        }
    }

    #[test]
    fn a_grant_that_can_never_match_is_refused() {
        let too_long = format!("queue:{}", "q".repeat(KEY_MAX_BYTES + 1));
        for wrong in ["lock:", "lock:a*b", "lock:/a", "lock:a/b/c", "lock:*/a", &too_long] {
            let error = wrong.parse::<Grant>().expect_err(wrong);
            assert!(error.to_string().contains("can never match"), "{wrong}: {error}");
        }
        assert!("namespace".parse::<Grant>().is_err());

        let check = |text: &str| text.parse::<Grant>().and_then(|grant| grant.check_can_match());
        for wrong in ["call:/billing", "call:/quorate/recipes/lock/k/a", "write:/quorate/recipes"] {
            assert!(check(wrong).is_err(), "{wrong}");
        }
        for right in ["call", "call:/quorate", "call:/quorate/recipes/lock", "write:/quorate"] {
            assert_eq!(check(right), Ok(()), "{right}");
        }
    }
}
