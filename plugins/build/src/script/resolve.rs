//! Finds the file that an `import` names, like a bundler for browsers does.
//!
//! It knows relative paths, `node_modules`, and the fields `exports`, `module` and `main` of a
//! package. Not here: Node's own modules, `#imports`, and the `paths` of a tsconfig.json.

use std::path::{Path, PathBuf};

use serde_json::Value;

use super::read_source;

const EXTENSIONS: [&str; 7] = ["ts", "mts", "cts", "js", "mjs", "cjs", "json"];

/// The conditions of `exports` that apply, the best one first. `node` is not among them.
const CONDITIONS: [&str; 4] = ["browser", "import", "require", "default"];

/// Returns the file that `specifier` means in the file `from`.
pub(super) fn import(specifier: &str, from: &Path) -> Option<PathBuf> {
    let folder = from.parent()?;
    let found = if specifier.starts_with(['.', '/']) {
        file_or_folder(&folder.join(specifier))
    } else {
        in_package(specifier, folder)
    };
    found?.canonicalize().ok()
}

/// Returns the path of a file as seen from the recipe's folder. Both paths are canonical.
pub(super) fn name_of(file: &Path, folder: &Path) -> String {
    let mut above = folder.ancestors().enumerate();
    let inside = above.find_map(|(up, common)| Some((up, file.strip_prefix(common).ok()?)));
    let (up, rest) = inside.unwrap_or((0, file));
    format!("{}{}", "../".repeat(up), rest.display())
}

fn file(path: &Path) -> Option<PathBuf> {
    // TypeScript imports `a.ts` under the name that its compiler would give it, `a.js`.
    let extension = path.extension().unwrap_or_default().to_string_lossy();
    let typed = extension.strip_suffix("js").map(|rest| path.with_extension(format!("{rest}ts")));
    let completed = EXTENSIONS.map(|extension| path.with_added_extension(extension));
    [path.to_owned()].into_iter().chain(typed).chain(completed).find(|found| found.is_file())
}

fn file_or_folder(path: &Path) -> Option<PathBuf> {
    file(path).or_else(|| {
        let manifest = manifest(path);
        let named = ["module", "main"].into_iter().filter_map(|field| manifest[field].as_str());
        let mut mains = named.chain(["index"]).map(|main| path.join(main));
        mains.find_map(|main| file(&main).or_else(|| file(&main.join("index"))))
    })
}

fn manifest(package: &Path) -> Value {
    let text = read_source(&package.join("package.json")).unwrap_or_default();
    serde_json::from_str(&text).unwrap_or_default()
}

fn in_package(specifier: &str, folder: &Path) -> Option<PathBuf> {
    let slash = specifier.match_indices('/').nth(usize::from(specifier.starts_with('@')));
    let (name, rest) = specifier.split_at(slash.map_or(specifier.len(), |(at, _)| at));
    let mut places = folder.ancestors().map(|above| above.join("node_modules").join(name));
    let package = places.find(|package| package.is_dir())?;

    let subpath = format!(".{rest}");
    match &manifest(&package)["exports"] {
        Value::Null => file_or_folder(&package.join(subpath)),
        exports => file(&package.join(exported(exports, &subpath)?)),
    }
}

/// Returns the target of a subpath, such as `.` or `./a`, in the `exports` of a package.
fn exported(exports: &Value, subpath: &str) -> Option<String> {
    let by_path = exports.as_object().filter(|map| map.keys().any(|key| key.starts_with('.')));
    let Some(by_path) = by_path else {
        return target(exports).filter(|_| subpath == ".").map(str::to_owned);
    };
    if let Some(exact) = by_path.get(subpath) {
        return target(exact).map(str::to_owned);
    }

    // Of several patterns, the one with the longest beginning counts.
    let matches = by_path.iter().filter_map(|(pattern, value)| {
        let (before, after) = pattern.split_once('*')?;
        Some((before.len(), subpath.strip_prefix(before)?.strip_suffix(after)?, value))
    });
    let (_, matched, value) = matches.max_by_key(|(length, ..)| *length)?;
    Some(target(value)?.replace('*', matched))
}

fn target(value: &Value) -> Option<&str> {
    match value {
        Value::Array(choices) => choices.iter().find_map(target),
        Value::Object(map) => CONDITIONS.iter().find_map(|name| target(map.get(*name)?)),
        other => other.as_str(),
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn imports_are_found_as_a_bundler_finds_them() {
        let temporary = tempfile::tempdir().expect("a folder");
        let root = temporary.path().canonicalize().expect("it exists");
        let exports = r#"{"exports": {
            ".": {"node": "./node.js", "import": {"types": "./a.d.ts", "default": "./a.js"}},
            "./parts/*": "./lib/*.js"
        }}"#;
        for (path, text) in [
            ("app/src/util.ts", ""),
            ("app/src/more/index.ts", ""),
            ("node_modules/old/package.json", "\u{feff}{\"main\": \"lib\"}"),
            ("node_modules/old/lib/index.js", ""),
            ("node_modules/@new/one/package.json", exports),
            ("node_modules/@new/one/a.js", ""),
            ("node_modules/@new/one/lib/b.js", ""),
        ] {
            fs::create_dir_all(root.join(path).parent().expect("a folder")).expect("writable");
            fs::write(root.join(path), text).expect("writable");
        }

        for (specifier, expected) in [
            ("./util", Some("src/util.ts")),
            ("./util.js", Some("src/util.ts")),
            ("./more", Some("src/more/index.ts")),
            ("old", Some("../node_modules/old/lib/index.js")),
            ("@new/one", Some("../node_modules/@new/one/a.js")),
            ("@new/one/parts/b", Some("../node_modules/@new/one/lib/b.js")),
            ("@new/one/a.js", None),
            ("node:fs", None),
        ] {
            let found = import(specifier, &root.join("app/src/main.ts"));
            let name = found.map(|file| name_of(&file, &root.join("app")));
            assert_eq!(name.as_deref(), expected, "{specifier}");
        }
    }
}
