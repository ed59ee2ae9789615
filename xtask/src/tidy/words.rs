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

/// Released names that contain such a word, and so can't change: the word, and the files with it.
const FROZEN: &[(&str, &[&str])] = &[];

/// Returns an error for each refused word in a file.
pub(super) fn check(file: &str, text: &str) -> Vec<String> {
    if file == file!() {
        return Vec::new();
    }

    let is_frozen =
        |word: &str| FROZEN.iter().any(|(frozen, files)| *frozen == word && files.contains(&file));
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
