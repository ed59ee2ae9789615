//! Parses the arguments, writes and reads of scripts.

use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_model::{
    Acl, Compare, Create, CreateMode, Identity, ListChildren, Permissions, Read, Step, Write, Zxid,
};
use quorate_tree::WatcherId;

/// Words of a command: in order, and by key.
pub(super) struct Args<'a> {
    pub(super) plain: Vec<&'a str>,
    pub(super) keyed: BTreeMap<&'a str, &'a str>,
}

impl<'a> Args<'a> {
    /// Keys are those of this list; any other word with `=` in it is plain (a path may have one).
    pub(super) fn parse(text: &'a str) -> Self {
        const KEYS: &[&str] = &[
            "version", "acl", "ttl", "timeout", "nonce", "secret", "seq", "gen", "acked", "after",
            "limit", "prefix", "since", "created", "term", "node",
        ];
        let mut plain = Vec::new();
        let mut keyed = BTreeMap::new();
        for arg in text.split_whitespace() {
            match arg.split_once('=') {
                Some((key, value)) if KEYS.contains(&key) => {
                    keyed.insert(key, value);
                }
                _ => plain.push(arg),
            }
        }
        Self { plain, keyed }
    }

    pub(super) fn arg(&self, at: usize) -> String {
        expand(self.plain.get(at).unwrap_or_else(|| panic!("word {at} is missing")))
    }

    pub(super) fn flag(&self, flag: &str) -> bool {
        self.plain.contains(&flag)
    }

    pub(super) fn number<T: std::str::FromStr>(&self, key: &str) -> Option<T> {
        self.keyed.get(key).map(|text| number(text))
    }
}

pub(super) fn number<T: std::str::FromStr>(text: &str) -> T {
    text.parse().unwrap_or_else(|_| panic!("{text:?} is no number here"))
}

/// `{x*9}` is nine x, `\0` a NUL, `\u{1}` a character; `""` is nothing.
pub(super) fn expand(arg: &str) -> String {
    if arg == "\"\"" {
        return String::new();
    }
    let mut text = arg.replace("\\0", "\0");
    while let Some(at) = text.find("\\u{") {
        let end = at + text[at..].find('}').expect("\\u{ ends with }");
        let code = u32::from_str_radix(&text[at + 3..end], 16).expect("hexadecimal digits");
        text.replace_range(at..=end, &char::from_u32(code).expect("a character").to_string());
    }
    while let Some(star) = text.find('*') {
        let from = text[..star].rfind('{').expect("{ before *");
        let end = star + text[star..].find('}').expect("} after *");
        let run = text[from + 1..star].repeat(number(&text[star + 1..end]));
        text.replace_range(from..=end, &run);
    }
    text
}

fn data(arg: &str) -> Option<Bytes> {
    (arg != "null").then(|| Bytes::from(expand(arg)))
}

pub(super) fn identity(arg: &str) -> Identity {
    let (scheme, id) = arg.split_once(':').unwrap_or((arg, ""));
    Identity::new(scheme, id)
}

/// `world:anyone:r,digest:joe:h:cdrwa`; `none` is an empty list, `?` as permissions an unknown bit.
fn acl(text: &str) -> Vec<Acl> {
    if text == "none" {
        return Vec::new();
    }
    let entry = |text: &str| {
        let (id, letters) = text.rsplit_once(':').expect("an ACL is scheme:id:permissions");
        let permissions = if letters == "?" {
            Permissions(32)
        } else {
            Permissions::parse(letters).expect("cdrwa")
        };
        Acl { permissions, identity: identity(id) }
    };
    text.split(',').map(entry).collect()
}

pub(super) fn watcher(text: &str) -> WatcherId {
    let (connection, watch) = text.split_once('.').expect("CONNECTION.WATCH");
    WatcherId { connection: number(connection), watch: number(watch) }
}

fn create(args: &Args<'_>) -> Create {
    let mode = match args.number("ttl") {
        Some(ms) => CreateMode::Ttl(ms),
        None if args.flag("ephemeral") => CreateMode::Ephemeral,
        None if args.flag("container") => CreateMode::Container,
        None => CreateMode::Persistent,
    };
    let value =
        args.plain.get(1).filter(|arg| !["ephemeral", "container", "sequential"].contains(arg));
    Create {
        path: args.arg(0),
        data: data(value.unwrap_or(&"x")),
        acl: args.keyed.get("acl").map_or_else(Acl::open, |text| acl(text)),
        mode,
        sequential: args.flag("sequential"),
    }
}

fn steps(text: &str) -> Vec<Step> {
    text.split(" ; ").map(str::trim).filter(|step| !step.is_empty()).map(step).collect()
}

pub(super) fn step(text: &str) -> Step {
    let (command, rest) = text.split_once(' ').unwrap_or((text, ""));
    let args = Args::parse(rest);
    let version = args.number("version").unwrap_or(-1);
    match command {
        "create" => Step::Create(create(&args)),
        "createifabsent" => Step::CreateIfAbsent(create(&args)),
        "delete" => Step::Delete { path: args.arg(0), version },
        "deleteif" => {
            Step::DeleteIfUnchanged { path: args.arg(0), mzxid: Zxid(number(&args.arg(1))) }
        }
        "set" => Step::Set { path: args.arg(0), data: data(args.plain[1]), version },
        "check" => Step::Check { path: args.arg(0), version },
        "checkabsent" => Step::CheckAbsent { path: args.arg(0) },
        "guard" => Step::Guard { path: args.arg(0), token: Zxid(number(&args.arg(1))) },
        "raise" => Step::RaiseCounter { path: args.arg(0), created: number(&args.arg(1)) },
        other => panic!("no such step: {other:?}"),
    }
}

fn compare(text: &str) -> Compare {
    let args = Args::parse(text);
    let path = args.arg(1);
    match args.plain[0] {
        "exists" => Compare::Exists(path),
        "absent" => Compare::Absent(path),
        "version" => Compare::Version(path, number(&args.arg(2))),
        "mzxid" => Compare::Mzxid(path, Zxid(number(&args.arg(2)))),
        "czxid" => Compare::Czxid(path, Zxid(number(&args.arg(2)))),
        "data" => Compare::Data(path, Bytes::from(args.arg(2))),
        "kids" => Compare::NumChildren(path, number(&args.arg(2))),
        other => panic!("no such comparison: {other:?}"),
    }
}

pub(super) fn write(line: &str) -> Write {
    let (command, rest) = line.split_once(' ').unwrap_or((line, ""));
    let args = Args::parse(rest);
    let version = args.number("version").unwrap_or(-1);

    match command {
        "create" => Write::Create(create(&args)),
        "delete" => Write::Delete { path: args.arg(0), version },
        "set" => Write::Set { path: args.arg(0), data: data(args.plain[1]), version },
        "setacl" => Write::SetAcl { path: args.arg(0), acl: acl(args.plain[1]), version },
        "deltree" => {
            Write::DeleteTree { path: args.arg(0), limit: args.number("limit").unwrap_or(10_000) }
        }
        // `multi 3 check /` repeats one step
        "multi" => {
            match rest.split_once(' ').and_then(|(count, text)| Some((count.parse().ok()?, text))) {
                Some((count, text)) => Write::Multi(vec![step(text); count]),
                None => Write::Multi(steps(rest)),
            }
        }
        "txn" => {
            let (compares, branches) = rest.split_once('?').expect("txn COMPARE ? STEPS : STEPS");
            let (then, or_else) = branches.split_once(" :").unwrap_or((branches, ""));
            let compares = compares.split(" ; ").map(str::trim).filter(|text| !text.is_empty());
            Write::Txn {
                compare: compares.map(compare).collect(),
                then: steps(then),
                or_else: steps(or_else),
            }
        }
        "close" => Write::CloseSession,
        other => panic!("no such write: {other:?}"),
    }
}

pub(super) fn read(line: &str) -> Read {
    let (command, rest) = line.split_once(' ').unwrap_or((line, ""));
    let args = Args::parse(rest);

    match command {
        "get" => Read::Get(args.arg(0)),
        "exists" => Read::Exists(args.arg(0)),
        "getacl" => Read::GetAcl(args.arg(0)),
        "ephemerals" => Read::Ephemerals(args.arg(0)),
        "count" => Read::CountDescendants(args.arg(0)),
        "quota" => Read::Quota(args.arg(0)),
        "whoami" => Read::WhoAmI,
        "sync" => Read::Sync,
        "multiread" => {
            Read::Multi(rest.split(" ; ").filter(|text| !text.is_empty()).map(read).collect())
        }
        "ls" => Read::Children(ListChildren {
            path: args.arg(0),
            after: args.keyed.get("after").map(|text| expand(text)),
            limit: args.number("limit").unwrap_or(0),
            prefix: args.keyed.get("prefix").map(|text| expand(text)),
            with_stat: args.flag("stat"),
            with_data: args.flag("data"),
        }),
        other => panic!("no such read: {other:?}"),
    }
}
