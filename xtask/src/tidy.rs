//! `cargo xtask tidy`: checks the repository's rules: imports, forbidden names, comments at the top
//! of files, `unwrap`, words, lengths, and links.
//!
//! The rules are tables (`tidy/rules.rs`). The source code is read by a small lexer
//! (`tidy/source.rs`), the docs by `tidy/links.rs`. Every error names the file, the line and what
//! to do instead. It checks all files that git tracks or would track. The tests at the end of each
//! file use sources in memory.

mod lengths;
mod links;
mod modules;
mod rules;
mod source;
mod words;

use std::{
    collections::{BTreeMap, BTreeSet},
    path::Path,
    process::Command,
};

use anyhow::{Context, Result, bail};
use rules::{BANS, CRATES, EXCEPTIONS, GENERATED, LAYERS};
use serde_json::Value;

use crate::{limits, step};

/// Checks the repository.
pub(crate) fn run() -> Result<()> {
    let root = step::root();
    let mut complaints = Vec::new();
    let mut used = BTreeSet::new();
    let files = files(&root)?;

    for file in &files {
        let Ok(text) = std::fs::read_to_string(root.join(file)) else { continue };
        // The checksums in `go.sum` contain words by chance.
        if GENERATED.contains(&file.as_str()) || file.ends_with("/go.sum") {
            continue;
        }
        if [".rs", ".py", ".js", ".ts", ".swift"].iter().any(|end| file.ends_with(end)) {
            complaints.extend(lengths::check_file(file, &text));
        }
        complaints.extend(words::check(file, &text));
        if file.ends_with(".rs") {
            complaints.extend(check_source(file, &text, &mut used));
            links::check_cited(file, &text, &files, &mut complaints);
        } else if file.ends_with(".md") {
            let read = |path: &str| {
                let path = root.join(path);
                // Images aren't text, and no names are looked up in them.
                let text = || {
                    std::fs::read(&path)
                        .ok()
                        .map(|bytes| String::from_utf8(bytes).unwrap_or_default())
                };
                if path.is_dir() { Some(String::new()) } else { text() }
            };
            links::check(file, &text, &read, &mut complaints);
        }
    }

    for (at, exception) in EXCEPTIONS.iter().enumerate() {
        if !used.contains(&at) && files.iter().any(|file| file == exception.file) {
            let rules::Exception { file, name, why } = exception;
            complaints.push(format!(
                "xtask/src/tidy/rules.rs: no code needs `{name}` in {file} any more ({why})"
            ));
        }
    }

    let mut metadata = step::cargo_command(&["metadata", "--format-version", "1", "--locked"]);
    let metadata = metadata.output().context("cannot start cargo metadata")?;
    if !metadata.status.success() {
        bail!("cargo metadata failed: {}", String::from_utf8_lossy(&metadata.stderr).trim());
    }
    complaints.extend(check_crates(&serde_json::from_slice(&metadata.stdout)?));
    complaints.extend(limits::check(&root).unwrap_or_else(|why| Some(format!("{why:#}"))));

    for complaint in &complaints {
        println!("{complaint}");
    }
    match complaints.len() {
        0 => {
            println!("{} files are tidy", files.len());
            Ok(())
        }
        count => bail!("{count} complaints"),
    }
}

/// Every file that git tracks or would track.
pub(crate) fn files(root: &Path) -> Result<Vec<String>> {
    let mut git = Command::new("git");
    git.args(["ls-files", "--cached", "--others", "--exclude-standard"]).current_dir(root);
    let listed = git.output().context("cannot start git")?;
    if !listed.status.success() {
        bail!("git ls-files failed: {}", String::from_utf8_lossy(&listed.stderr).trim());
    }
    Ok(String::from_utf8(listed.stdout)?.lines().map(str::to_owned).collect())
}

/// Returns everything that is wrong with a Rust file. Adds the exceptions that the file needs to
/// `used`.
fn check_source(file: &str, text: &str, used: &mut BTreeSet<usize>) -> Vec<String> {
    let mut out = Vec::new();
    let mut complain = |line: usize, what: String| out.push(format!("{file}:{line}: {what}"));
    if !text.starts_with("//!") {
        complain(
            1,
            "the file has no comment at its top: begin it with `//!` and what the file does, and doesn't do".into(),
        );
    }

    for (at, line) in text.lines().enumerate() {
        if line.contains(concat!("FIX", "ME")) || line.contains(concat!("TO", "DO:")) {
            complain(
                at + 1,
                "unfinished work: finish it, or open an issue and write its number".into(),
            );
        }
    }

    let all = source::strip(text);
    lengths::check_comments(text, &mut complain);
    lengths::check_functions(text, &all, &mut complain);

    let code = source::without_tests(&all);
    let is_test = file.contains("/tests/")
        || file.ends_with("_test.rs")
        || file.ends_with("/tests.rs")
        || file.contains("/benches/");
    let code = if is_test { String::new() } else { code };
    for (at, line) in code.lines().enumerate() {
        if line.contains(".unwrap()") {
            complain(
                at + 1,
                "`unwrap` outside tests: use `expect(\"why it cannot fail\")`, or return the error"
                    .into(),
            );
        }
    }

    let mut excused = |name: &str| {
        let at = EXCEPTIONS.iter().position(|e| e.file == file && within(name, e.name));
        at.inspect(|at| {
            used.insert(*at);
        })
        .is_some()
    };

    let all_paths = source::paths(&all);
    let paths = source::paths(&code);
    let applies = |ban: &&rules::Ban| {
        ban.below.iter().any(|below| file.starts_with(below))
            && !ban.but.iter().any(|but| file.starts_with(but))
    };
    for ban in BANS.iter().filter(applies) {
        let (code, paths) = if ban.tests { (&all, &all_paths) } else { (&code, &paths) };
        let found = if ban.name.contains("::") {
            paths.iter().find(|(_, path)| within(path, ban.name)).map(|(line, _)| *line)
        } else {
            code.lines().position(|line| has_word(line, ban.name)).map(|at| at + 1)
        };
        if let Some(line) = found.filter(|_| !excused(ban.name)) {
            complain(line, format!("`{}` is banned here: {}", ban.name, ban.instead));
        }
    }

    modules::check_imports(file, &code, &paths, &mut excused, &mut complain);
    check_layers(file, &paths, &mut complain);
    check_log_targets(file, &code, &mut complain);
    out
}

/// The crates whose events have the module names of 0.1.0, which operators have in their filters
/// and alerts.
const LOGGING_CRATES: [&str; 3] = ["server/common/src/", "server/node/src/", "server/raft/src/"];

/// Checks that every event of these crates names its module itself.
fn check_log_targets(file: &str, code: &str, complain: &mut dyn FnMut(usize, String)) {
    if !LOGGING_CRATES.iter().any(|place| file.starts_with(place)) {
        return;
    }

    for start in ["error!(", "warn!(", "info!(", "debug!(", "trace!("] {
        for (at, _) in code.match_indices(start) {
            if !code[at + start.len()..].trim_start().starts_with("target: LOG_TARGET") {
                let line = 1 + code[..at].matches('\n').count();
                complain(
                    line,
                    "begin the event with `target: LOG_TARGET`, a name below `quorate_server`"
                        .into(),
                );
            }
        }
    }
}

/// Checks that a file in a layer uses no higher one, and nothing that the crate exports again at
/// its top.
fn check_layers(file: &str, paths: &[(usize, String)], complain: &mut dyn FnMut(usize, String)) {
    for (place, layers) in LAYERS {
        // A layer is a folder, with or without a file of the same name beside it.
        let own = file
            .strip_prefix(place)
            .map(|inside| inside.split('/').next().unwrap_or(inside).trim_end_matches(".rs"));
        let Some(own) = own.and_then(|own| layers.iter().position(|layer| *layer == own)) else {
            continue;
        };

        let lower = &layers[..=own];
        for (line, path) in paths {
            let Some(path) = path.strip_prefix("crate::") else { continue };
            if !lower.iter().any(|layer| within(path, layer)) {
                complain(
                    *line,
                    format!(
                        "`crate::{path}` is not in this layer or a lower one: {}",
                        lower.join(", ")
                    ),
                );
            }
        }
    }
}

/// Whether a path is equal to `beginning` or below it.
fn within(path: &str, beginning: &str) -> bool {
    path.strip_prefix(beginning).is_some_and(|rest| rest.is_empty() || rest.starts_with("::"))
}

fn has_word(line: &str, word: &str) -> bool {
    let is_part = |c: char| c.is_alphanumeric() || c == '_';
    line.match_indices(word).any(|(at, _)| {
        !line[..at].ends_with(is_part) && !line[at + word.len()..].starts_with(is_part)
    })
}

/// Returns what is wrong with the dependencies between crates, from the output of `cargo metadata`.
fn check_crates(metadata: &Value) -> Vec<String> {
    let empty = Vec::new();
    let list = |value: &'_ Value| value.as_array().cloned().unwrap_or_default();
    let packages = metadata["packages"].as_array().unwrap_or(&empty);
    let members: BTreeSet<&str> = metadata["workspace_members"]
        .as_array()
        .unwrap_or(&empty)
        .iter()
        .filter_map(Value::as_str)
        .collect();
    let names: BTreeMap<&str, &str> =
        packages.iter().filter_map(|p| Some((p["id"].as_str()?, p["name"].as_str()?))).collect();
    let ours: BTreeSet<&str> = members.iter().filter_map(|id| names.get(id).copied()).collect();

    let mut edges: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for node in list(&metadata["resolve"]["nodes"]) {
        let normal = |dep: &&Value| {
            dep["dep_kinds"]
                .as_array()
                .is_some_and(|kinds| kinds.iter().any(|k| k["kind"].is_null()))
        };
        let to = node["deps"]
            .as_array()
            .unwrap_or(&empty)
            .iter()
            .filter(normal)
            .filter_map(|dep| dep["pkg"].as_str());
        edges.insert(
            node["id"].as_str().unwrap_or_default().to_owned(),
            to.map(str::to_owned).collect(),
        );
    }

    let mut out = Vec::new();
    for id in members {
        let Some(&name) = names.get(id) else { continue };
        let Some(row) = CRATES.iter().find(|row| row.name == name) else {
            out.push(format!("{name}: this crate has no row in xtask/src/tidy/rules.rs: add one"));
            continue;
        };

        let direct = edges.get(id).into_iter().flatten().filter_map(|to| names.get(to.as_str()));
        for &to in direct {
            let allowed = if ours.contains(to) {
                row.internal.contains(&to)
            } else {
                row.external.is_none_or(|only| only.contains(&to))
            };
            if !allowed {
                out.push(format!(
                    "{name} may not depend on {to}: see \"Dependencies\" in ARCHITECTURE.md"
                ));
            }
        }

        let mut reached = BTreeSet::new();
        let mut queue = vec![id.to_owned()];
        while let Some(next) = queue.pop() {
            queue.extend(
                edges
                    .get(&next)
                    .into_iter()
                    .flatten()
                    .filter(|to| reached.insert((*to).clone()))
                    .cloned(),
            );
        }
        let reached: BTreeSet<&str> =
            reached.iter().filter_map(|id| names.get(id.as_str()).copied()).collect();
        for never in row.never.iter().filter(|never| reached.contains(*never)) {
            out.push(format!("{name} must not depend on {never}, not even indirectly"));
        }
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    fn complaints(file: &str, text: &str) -> Vec<String> {
        check_source(file, text, &mut BTreeSet::new())
    }

    #[test]
    fn a_missing_head_comment_and_long_comments_are_reported() {
        let text = format!("use a::b;\n// {}\n// {}\n", "ä".repeat(97), "ä".repeat(98));
        let got = complaints("core/model/src/x.rs", &text);
        assert_eq!(got.len(), 2, "{got:?}");
        assert!(
            got[0].starts_with("core/model/src/x.rs:1: the file has no comment at its top"),
            "{got:?}"
        );
        assert_eq!(got[1], "core/model/src/x.rs:3: a comment of 101 columns, limit 100");
    }

    #[test]
    fn unwrap_is_for_tests_only() {
        let text = "//! Head.\nfn f() {\n    a.unwrap(); // b.unwrap()\n}\n#[cfg(test)]\nmod tests {\n    c.unwrap();\n}\n";
        let got = complaints("core/model/src/x.rs", text);
        assert_eq!(got.len(), 1, "{got:?}");
        assert!(got[0].starts_with("core/model/src/x.rs:3: `unwrap`"), "{got:?}");
        assert!(complaints("core/model/tests/x.rs", text).is_empty());
    }

    #[test]
    fn openraft_is_named_in_one_crate_only() {
        let text = "//! Head. openraft in words is fine.\nuse openraft::Raft;\n";
        let got = complaints("server/node/src/replication/read.rs", text);
        assert!(
            got.iter().any(|c| c
                .starts_with("server/node/src/replication/read.rs:2: `openraft` is banned here")),
            "{got:?}"
        );
        assert!(complaints("server/raft/src/lib.rs", text).is_empty());
    }

    #[test]
    fn the_state_machine_knows_no_clock_and_no_hash_order() {
        let text = "//! Head.\nuse std::{collections::{BTreeMap, HashMap}, time::SystemTime};\nfn f(x: f64) {}\n";
        let got = complaints("core/tree/src/x.rs", text);
        for name in ["std::collections::HashMap", "std::time::SystemTime", "f64"] {
            assert!(
                got.iter().any(|c| c.contains(&format!("`{name}` is banned"))),
                "{name}: {got:?}"
            );
        }
        assert!(complaints("core/client/src/x.rs", text).is_empty());
    }

    #[test]
    fn modules_import_by_the_table() {
        let text = "//! Head.\nuse super::registry::Registry;\nuse crate::{config::Config, replication::propose::Proposer};\n\
                    fn f(x: crate::protocol::native::N, y: quorate_raft::Handle) {}\n";
        let got = complaints("server/node/src/session/x.rs", text);
        assert_eq!(got.len(), 2, "{got:?}");
        assert!(
            got[0].contains(
                "4: server/node/src/session/ may not import `crate::protocol::native::N`"
            ),
            "{got:?}"
        );
        assert!(got[1].contains("may not name `quorate_raft`"), "{got:?}");
        assert!(complaints("server/node/src/node.rs", text).is_empty());

        let relative = "//! Head.\nuse super::protocol::N;\nuse super::super::a;\n";
        let hidden = complaints("server/node/src/session/mod.rs", relative);
        assert_eq!(hidden.len(), 3, "{hidden:?}");
        assert!(
            complaints("server/node/src/strange.rs", "//! Head.\nuse a::b;\n")[0]
                .contains("is in no row")
        );
    }

    #[test]
    fn events_of_the_node_name_their_module() {
        let text = "//! Head.\nfn f() {\n    tracing::warn!(\n        target: LOG_TARGET, a);\n    tracing::info!(b);\n}\n";
        let got = complaints("server/raft/src/x.rs", text);
        assert_eq!(got.len(), 1, "{got:?}");
        assert!(
            got[0].starts_with("server/raft/src/x.rs:5: begin the event with `target"),
            "{got:?}"
        );
        assert!(complaints("core/client/src/x.rs", text).is_empty());
    }

    #[test]
    fn layers_use_only_lower_ones() {
        let text = "//! Head.\nuse crate::{\n    types::Digest,\n    state::State,\n};\nfn f(x: crate::Command) {}\n\
                    #[cfg(test)]\nmod tests {\n    use crate::state::State;\n}\n";
        let got = complaints("core/tree/src/znodes/x.rs", text);
        assert_eq!(got.len(), 2, "{got:?}");
        assert!(
            got[0].contains(
                "`crate::state::State` is not in this layer or a lower one: types, znodes"
            ),
            "{got:?}"
        );
        assert!(complaints("core/tree/src/lib.rs", text).is_empty());
    }

    #[test]
    fn crates_depend_by_the_table() {
        let package = |name: &str| serde_json::json!({"id": name, "name": name});
        let dep = |name: &str, kind: Value| serde_json::json!({"pkg": name, "dep_kinds": [{"kind": kind}]});
        let names = ["quorate-model", "quorate-tree", "quorate-new", "bytes", "tokio", "proptest"];
        let metadata = serde_json::json!({
            "packages": names.map(package),
            "workspace_members": ["quorate-model", "quorate-tree", "quorate-new"],
            "resolve": {"nodes": [
                {"id": "quorate-model", "deps": [dep("bytes", Value::Null), dep("quorate-tree", Value::Null)]},
                {"id": "quorate-tree", "deps": [dep("bytes", Value::Null), dep("proptest", "dev".into())]},
                {"id": "bytes", "deps": [dep("tokio", Value::Null)]},
                {"id": "proptest", "deps": []},
            ]},
        });

        assert_eq!(
            check_crates(&metadata),
            [
                "quorate-model may not depend on quorate-tree: see \"Dependencies\" in ARCHITECTURE.md",
                "quorate-model must not depend on tokio, not even indirectly",
                "quorate-new: this crate has no row in xtask/src/tidy/rules.rs: add one",
                "quorate-tree must not depend on tokio, not even indirectly",
            ]
        );
    }
}
