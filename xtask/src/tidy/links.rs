//! Checks the docs: every relative link must have a target, and every function that a page names
//! must exist in the given file.
//!
//! In the tables of the pages in [`EXACT`], a cell with a `file.rs` followed by `names` means that
//! the file defines them: `Type::function`, `function`, or a type. Not here: links to other sites.

use std::path::Path;

/// Pages whose tables name functions and tests.
const EXACT: [&str; 2] = ["ARCHITECTURE.md", "docs/guarantee-tests.md"];

/// Checks one page. `read` returns a file of the repository by its path, or `None` if it doesn't
/// exist.
pub(super) fn check(
    file: &str,
    text: &str,
    read: &dyn Fn(&str) -> Option<String>,
    out: &mut Vec<String>,
) {
    let folder = Path::new(file).parent().and_then(Path::to_str).unwrap_or_default();
    let mut fenced = false;
    for (number, line) in text.lines().enumerate() {
        if line.trim_start().starts_with("```") {
            fenced = !fenced;
        }
        if fenced {
            continue;
        }

        let mut complain = |what: String| out.push(format!("{file}:{}: {what}", number + 1));
        for target in targets(line) {
            let target = target.split('#').next().unwrap_or_default();
            if target.is_empty() || target.contains("://") || target.starts_with("mailto:") {
                continue;
            }
            if read(&join(folder, target)).is_none() {
                complain(format!("the link `{target}` has no target"));
            }
        }

        if EXACT.contains(&file) {
            // Names refer to the file in the same cell of the table.
            line.split('|').for_each(|cell| named(cell, read, &mut complain));
        }
    }
}

/// Checks that the pages which comments of a source file refer to exist: beside the file, at the
/// top, or in `docs/`.
pub(super) fn check_cited(file: &str, text: &str, files: &[String], out: &mut Vec<String>) {
    let folder = Path::new(file).parent().and_then(Path::to_str).unwrap_or_default();
    for (number, line) in
        text.lines().enumerate().filter(|(_, line)| line.trim_start().starts_with("//"))
    {
        let part = |c: char| c.is_alphanumeric() || "-_./".contains(c);
        for word in line.split(|c| !part(c)).map(|word| word.trim_end_matches('.')) {
            let places = [
                join(folder, word),
                word.trim_start_matches("./").to_owned(),
                format!("docs/{word}"),
            ];
            if word.ends_with(".md") && !places.iter().any(|place| files.contains(place)) {
                out.push(format!(
                    "{file}:{}: there is no page `{word}`: write the reason itself, or name a page of docs/",
                    number + 1
                ));
            }
        }
    }
}

/// Checks the names in one cell, or in a line outside of tables.
fn named(line: &str, read: &dyn Fn(&str) -> Option<String>, complain: &mut dyn FnMut(String)) {
    let mut current: Option<(&str, String)> = None;
    for mark in line.split('`').skip(1).step_by(2) {
        if mark.ends_with(".rs") && mark.contains('/') {
            current = match read(mark) {
                Some(text) => Some((mark, text)),
                None => {
                    complain(format!("there is no file `{mark}`"));
                    None
                }
            };
        } else if let Some((file, text)) = &current
            && mark.chars().all(|c| c.is_alphanumeric() || c == '_' || c == ':')
        {
            let last = mark.rsplit("::").next().unwrap_or(mark);
            let kinds = ["fn", "struct", "enum", "trait", "mod", "const"];
            let is_defined = |word: &str| kinds.iter().any(|kind| defines(text, kind, word));
            let parent = mark.split("::").next().unwrap_or(mark);
            if !is_defined(last) || !(text.contains(parent)) {
                complain(format!("`{file}` has no `{mark}`"));
            }
        }
    }
}

fn defines(text: &str, kind: &str, word: &str) -> bool {
    let start = format!("{kind} {word}");
    text.match_indices(&start).any(|(at, _)| {
        !text[at + start.len()..].starts_with(|c: char| c.is_alphanumeric() || c == '_')
            && !text[..at].ends_with(|c: char| c.is_alphanumeric() || c == '_')
    })
}

/// Returns the targets of the links in a line.
fn targets(line: &str) -> impl Iterator<Item = &str> {
    line.match_indices("](").filter_map(move |(at, _)| {
        let rest = &line[at + 2..];
        Some(&rest[..rest.find(')')?])
    })
}

/// Returns a link's target as a path from the root.
fn join(folder: &str, target: &str) -> String {
    let mut parts: Vec<&str> = folder.split('/').filter(|part| !part.is_empty()).collect();
    for part in target.split('/') {
        match part {
            "" | "." => {}
            ".." => {
                parts.pop();
            }
            _ => parts.push(part),
        }
    }
    parts.join("/")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn complaints(file: &str, text: &str) -> Vec<String> {
        let files = [
            ("a/b.rs", "impl Client {\n    pub async fn create() {}\n}\nstruct Stop;"),
            ("docs/limits.md", ""),
        ];
        let read = |path: &str| {
            files.iter().find(|(name, _)| *name == path).map(|(_, text)| (*text).to_owned())
        };
        let mut out = Vec::new();
        check(file, text, &read, &mut out);
        out
    }

    #[test]
    fn links_that_lead_nowhere_are_named() {
        let text = "[a](limits.md#x) [b](../a/b.rs) [c](https://example.org) [d](#here)\n```\n[e](none)\n```\n[f](gone.md)";
        assert_eq!(
            complaints("docs/x.md", text),
            ["docs/x.md:5: the link `gone.md` has no target"]
        );
    }

    #[test]
    fn functions_that_moved_are_named() {
        let text = "| 1 | `a/b.rs` `Client::create` `Stop` | `Absent` |\n| 2 | `a/b.rs` `Client::creat` |\n| 3 | `a/c.rs` |\n`word`";
        assert_eq!(
            complaints("ARCHITECTURE.md", text),
            [
                "ARCHITECTURE.md:2: `a/b.rs` has no `Client::creat`",
                "ARCHITECTURE.md:3: there is no file `a/c.rs`"
            ]
        );
        assert!(
            complaints("README.md", "| `a/b.rs` `Client::creat` |").is_empty(),
            "only these pages are checked"
        );
    }

    #[test]
    fn a_cited_paper_is_there() {
        let files: Vec<String> =
            ["docs/rules.md", "README.md", "a/b/README.md"].map(String::from).into();
        let mut out = Vec::new();
        let text = "//! rules.md 3, docs/rules.md, README.md.\nlet x = \"none.md\";\n    /// See gone.md section 2.\n";
        check_cited("a/b/c.rs", text, &files, &mut out);
        assert_eq!(
            out,
            [
                "a/b/c.rs:3: there is no page `gone.md`: write the reason itself, or name a page of docs/"
            ]
        );
    }
}
