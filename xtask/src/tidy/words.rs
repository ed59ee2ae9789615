//! Refuses words that earlier versions used as private metaphors, in code and docs alike.
//!
//! It finds them in names too, such as `is_told` and `FrontDoor`. Not here: words that also have a
//! plain meaning in this project, such as "room" and "shell". Reviews have to find those.

/// Each word, and what to write instead.
const REFUSED: [(&str, &str); 8] = [
    ("anew", "again"),
    ("door", "listener or port"),
    ("house", "project or workspace"),
    ("papers", "docs"),
    ("rooms", "modules or crates"),
    ("told", "notified, reported or emitted"),
    ("trouble", "error"),
    ("wish", "request"),
];

/// Released names and texts that contain such a word, and so can't change: the word, and the
/// beginnings of the paths that have it.
const FROZEN: &[(&str, &[&str])] = &[
    ("anew", &["core/tree/src/state/migration.rs"]),
    (
        "door",
        &[
            "docs/reference/http.md",
            "server/node/src/metrics/export.rs",
            "server/tests/cli/cert.rs",
            "server/tests/cluster/tls.rs",
        ],
    ),
    (
        "told",
        &[
            "docs/recipes/simulator.md",
            "docs/recipes/upgrade.md",
            "plugins/guest/src/testing",
            "plugins/sim/",
            "server/src/cli/recipes/replay.rs",
        ],
    ),
    (
        "trouble",
        &[
            "core/client/src/client.rs",
            "core/client/src/transport.rs",
            "docs/reference/http.md",
            "server/common/src/audit.rs",
            "server/common/src/counters.rs",
            "server/common/src/error.rs",
            "server/node/src/cluster/admin/recipes.rs",
            "server/node/src/metrics/export.rs",
            "server/node/src/session/handle.rs",
            "server/node/src/session/reads.rs",
        ],
    ),
    ("wish", &["plugins/guest/src/line.rs"]),
];

/// The files that list these words.
const EXPLAINING: [&str; 3] = [file!(), "docs/glossary.md", "CHANGELOG.md"];

/// Returns an error for each refused word in a file.
pub(super) fn check(file: &str, text: &str) -> Vec<String> {
    if EXPLAINING.contains(&file) {
        return Vec::new();
    }

    let is_frozen = |word: &str| {
        FROZEN.iter().any(|(frozen, files)| {
            *frozen == word && files.iter().any(|path| file.starts_with(path))
        })
    };
    let mut complaints = Vec::new();
    for (at, line) in text.lines().enumerate() {
        for word in words(line) {
            let refused = REFUSED.iter().find(|(refused, _)| refused.eq_ignore_ascii_case(word));
            if let Some((word, instead)) = refused.filter(|(word, _)| !is_frozen(word)) {
                complaints.push(format!("{file}:{}: instead of `{word}`, write {instead}", at + 1));
            }
        }
    }
    complaints
}

/// Splits a line into words: at everything that isn't a letter, and inside of names in camel case.
fn words(line: &str) -> impl Iterator<Item = &str> {
    let continues = |left: &u8, right: &u8| {
        left.is_ascii_alphabetic()
            && right.is_ascii_alphabetic()
            && !(left.is_ascii_lowercase() && right.is_ascii_uppercase())
    };
    line.as_bytes().chunk_by(continues).filter_map(|word| std::str::from_utf8(word).ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn words_are_found_in_prose_and_in_names() {
        for line in ["It is told.", "fn is_told()", "struct WasTold;", "const TOLD: u8"] {
            let [complaint] = &check("a.rs", &format!("ä\n{line}"))[..] else { panic!("{line}") };
            assert!(complaint.starts_with("a.rs:2: instead of `told`, write"), "{complaint}");
        }
        assert!(check("a.rs", "Troubleshooting the warehouse").is_empty());
    }

    #[test]
    fn a_frozen_word_is_allowed_only_in_its_files() {
        assert!(check("plugins/guest/src/line.rs", "pub wish: Json").is_empty());
        assert_eq!(check("plugins/guest/src/line.rs", "told").len(), 1);
        assert_eq!(check("plugins/guest/src/lib.rs", "wish").len(), 1);
    }
}
