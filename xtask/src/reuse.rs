//! Lets a checkout reuse what another one has built in the same target directory.
//!
//! Cargo compiles a crate again when a file is newer than the last build, and in a new clone all
//! files are new. In the directory of `.ci/run`, where nothing else builds, files with the content
//! of the last run get their time of that run back, so that only changes are compiled. In any other
//! directory, all crates of another checkout are compiled again.
//!
//! Not here: the dependencies. Cargo reuses them in any case, because their files have the same
//! paths.

use std::{
    collections::BTreeMap,
    fs,
    hash::{DefaultHasher, Hash, Hasher},
    path::Path,
    time::{Duration, SystemTime},
};

use anyhow::{Context, Result};
use serde_json::{Value, json};

use crate::{step, tidy};

/// Set by `.ci/run` if only it builds in the target directory.
const ONLY_CI_BUILDS: &str = "QUORATE_TARGET_OF_CI";

/// Tests look for their files below this path. It is compiled in, and cargo doesn't notice when it
/// changes.
const COMPILED_IN: &str = "CARGO_MANIFEST_DIR";

/// The state of a checkout at its last run: its path, and the hash and time of each file.
#[derive(Debug, Default, PartialEq, Eq)]
struct Checkout {
    root: String,
    files: BTreeMap<String, (u64, Duration)>,
}

impl Checkout {
    fn parse(text: &str) -> Option<Self> {
        let note: Value = serde_json::from_str(text).ok()?;
        let file = |(name, entry): (&String, &Value)| {
            let time = Duration::new(entry[1].as_u64()?, entry[2].as_u64()?.try_into().ok()?);
            Some((name.clone(), (entry[0].as_u64()?, time)))
        };
        let files = note["files"].as_object()?.iter().map(file).collect::<Option<_>>()?;
        Some(Self { root: note["root"].as_str()?.into(), files })
    }

    fn to_json(&self) -> String {
        let file = |(name, (hash, time)): (&String, &(u64, Duration))| {
            (name.clone(), json!([hash, time.as_secs(), time.subsec_nanos()]))
        };
        json!({"root": self.root, "files": self.files.iter().map(file).collect::<serde_json::Map<_, _>>()}).to_string()
    }
}

/// Sets the times of all source files for the target directory, if another checkout has used it
/// last.
pub(crate) fn set_file_times() -> Result<()> {
    let root = step::root();
    let target = step::target();
    fs::create_dir_all(&target)?;
    let only_ci = std::env::var_os(ONLY_CI_BUILDS).is_some();
    set_times(
        &root,
        &tidy::files(&root)?,
        &target.join("checkout.json"),
        only_ci,
        SystemTime::now(),
    )
}

fn set_times(
    root: &Path,
    files: &[String],
    note: &Path,
    only_ci: bool,
    now: SystemTime,
) -> Result<()> {
    let last =
        fs::read_to_string(note).ok().and_then(|text| Checkout::parse(&text)).unwrap_or_default();
    let here = root.display().to_string();
    // Without a note, `cargo run` may have built this checkout here, and that build must stay
    // valid.
    if last.root.is_empty() && !only_ci {
        return Ok(fs::write(note, Checkout { root: here, ..last }.to_json())?);
    }

    let moved = last.root != here;
    if !moved && !only_ci {
        return Ok(());
    }

    let now = now.duration_since(SystemTime::UNIX_EPOCH)?;
    let mut current = Checkout { root: here, files: BTreeMap::new() };
    for file in files {
        // Files that were deleted, but not from git's index, can't be read.
        let Ok(content) = fs::read(root.join(file)) else { continue };
        let mut hasher = DefaultHasher::new();
        content.hash(&mut hasher);
        let hash = hasher.finish();
        let has_path = file.ends_with(".rs")
            && content.windows(COMPILED_IN.len()).any(|at| at == COMPILED_IN.as_bytes());
        let kept =
            last.files.get(file).filter(|(old, _)| only_ci && *old == hash && !(moved && has_path));
        let time = kept.map_or(now, |(_, time)| *time);

        let opened = fs::File::options().append(true).open(root.join(file));
        opened
            .and_then(|opened| opened.set_modified(SystemTime::UNIX_EPOCH + time))
            .with_context(|| file.clone())?;
        current.files.insert(file.clone(), (hash, time));
    }

    Ok(fs::write(note, current.to_json())?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_changed_files_are_new_in_the_next_clone() {
        let home = std::env::temp_dir().join(format!("quorate-reuse-{}", std::process::id()));
        let files = ["same.rs", "changed.rs", "with_path.rs"].map(String::from);
        let at = |seconds| SystemTime::UNIX_EPOCH + Duration::from_secs(seconds);

        let clone = |name: &str, changed: &str, only_ci: bool, now: u64| {
            let root = home.join(name);
            fs::create_dir_all(&root).expect("writable");
            for (file, text) in files.iter().zip(["a", changed, "env!(\"CARGO_MANIFEST_DIR\")"]) {
                fs::write(root.join(file), text).expect("writable");
            }
            set_times(&root, &files, &home.join("note"), only_ci, at(now)).expect("writable");
            files.each_ref().map(|file| {
                fs::metadata(root.join(file)).and_then(|file| file.modified()).expect("there")
            })
        };

        assert_ne!(
            clone("fresh", "b", false, 500)[0],
            at(500),
            "the build of `cargo run` is reused"
        );
        assert_eq!(clone("first", "b", true, 1_000), [at(1_000); 3]);
        assert_eq!(clone("second", "c", true, 2_000), [at(1_000), at(2_000), at(2_000)]);
        assert_eq!(clone("second", "b", true, 3_000), [at(1_000), at(3_000), at(2_000)]);
        assert_eq!(clone("third", "b", false, 4_000), [at(4_000); 3], "others may have built here");
        fs::remove_dir_all(home).expect("ours");
    }
}
