//! The files of a new recipe, which `quorate recipe new` writes.
//!
//! The project builds and passes its tests without changes and without a network, because it
//! contains the guest crate, or the library and the test bench of its language.
//!
//! Not here: writing the files. The caller does that, and checks whether the folder exists.

use anyhow::{Result, bail};

use crate::script::Language;

/// The files of the template by path. Names of the recipe in them are replaced.
const TEMPLATE: &[(&str, &str)] = &[
    ("Cargo.toml", include_str!("../template/Cargo.toml.in")),
    (".cargo/config.toml", include_str!("../template/.cargo/config.toml")),
    (".gitignore", include_str!("../template/gitignore")),
    ("README.md", include_str!("../template/README.md")),
    ("sim.toml", include_str!("../template/sim.toml")),
    ("src/lib.rs", include_str!("../template/src/lib.rs")),
];

/// The files of a recipe in TypeScript.
const TYPESCRIPT: &[(&str, &str)] = &[
    ("package.json", include_str!("../template-ts/package.json.in")),
    ("tsconfig.json", include_str!("../template-ts/tsconfig.json.in")),
    (".gitignore", "node_modules/\n*.wasm\n"),
    ("README.md", include_str!("../template-ts/README.md")),
    ("sim.toml", include_str!("../template-ts/sim.toml")),
    ("src/my-recipe.ts", include_str!("../template-ts/src/my-recipe.ts")),
    ("test/my-recipe.test.mjs", include_str!("../template-ts/test/my-recipe.test.mjs")),
    ("quorate-recipe/recipe.d.ts", include_str!("../../../sdk-node/types/authoring.d.ts")),
    ("quorate-recipe/bench.cjs", include_str!("../../../sdk-node/lib/bench.js")),
    ("quorate-recipe/bench.d.cts", include_str!("../../../sdk-node/types/bench.d.ts")),
];

/// The files of a recipe in Python.
const PYTHON: &[(&str, &str)] = &[
    ("pyproject.toml", include_str!("../template-py/pyproject.toml.in")),
    (".gitignore", "__pycache__/\n*.wasm\n"),
    ("README.md", include_str!("../template-py/README.md")),
    ("sim.toml", include_str!("../template-ts/sim.toml")),
    ("src/my_recipe.py", include_str!("../template-py/src/my_recipe.py")),
    ("tests/test_my_recipe.py", include_str!("../template-py/tests/test_my_recipe.py")),
    ("quorate_recipe/__init__.py", include_str!("../../script/python/quorate_recipe/__init__.py")),
    ("quorate_recipe/testing.py", include_str!("../../script/python/quorate_recipe/testing.py")),
];

macro_rules! guest {
    ($($file:literal),* $(,)?) => {
        &[$((concat!("quorate-guest/", $file), include_str!(concat!("../../guest/", $file)))),*]
    };
}

/// The files of the guest crate, which are copied unchanged.
const GUEST: &[(&str, &str)] = guest![
    "Cargo.toml",
    "src/agenda.rs",
    "src/arena.rs",
    "src/args.rs",
    "src/bindings.rs",
    "src/budget.rs",
    "src/dispatch.rs",
    "src/imports.rs",
    "src/json.rs",
    "src/lib.rs",
    "src/line.rs",
    "src/names.rs",
    "src/native.rs",
    "src/opaque.rs",
    "src/opaque/automaton.rs",
    "src/page.rs",
    "src/runtime.rs",
    "src/testing.rs",
    "src/testing/world.rs",
    "src/types.rs",
    "src/wasm.rs",
];

/// Returns the files of a new recipe with this name: the path in the project's folder, and the
/// text.
///
/// # Errors
/// If the name is not 1 to 64 lower-case letters, digits and single `-`, beginning with a letter.
pub fn scaffold(name: &str) -> Result<Vec<(String, String)>> {
    let mut files = with_name(TEMPLATE, name)?;
    files.extend(GUEST.iter().map(|(path, text)| ((*path).to_owned(), (*text).to_owned())));
    Ok(files)
}

/// As [`scaffold`], for a recipe in TypeScript or Python.
///
/// # Errors
/// As [`scaffold`].
pub fn scaffold_script(name: &str, language: Language) -> Result<Vec<(String, String)>> {
    match language {
        Language::TypeScript => with_name(TYPESCRIPT, name),
        Language::Python => with_name(PYTHON, name),
    }
}

pub(crate) fn check_name(name: &str) -> Result<()> {
    let good = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-';
    let begins = name.starts_with(|c: char| c.is_ascii_lowercase());
    if !begins
        || name.len() > 64
        || !name.chars().all(good)
        || name.ends_with('-')
        || name.contains("--")
    {
        bail!(
            "a recipe's name is 1 to 64 lower-case letters, digits and single `-`, beginning with a letter: `{name}`"
        );
    }
    Ok(())
}

/// Returns the files of a template, with this name in their paths and texts.
fn with_name(template: &[(&str, &str)], name: &str) -> Result<Vec<(String, String)>> {
    check_name(name)?;

    let capitalized = name.split('-').map(|part| part[..1].to_uppercase() + &part[1..]);
    let snake = name.replace('-', "_");
    let camel = capitalized.collect::<String>();
    let named = |text: &str| {
        text.replace("my-recipe", name).replace("my_recipe", &snake).replace("MyRecipe", &camel)
    };

    Ok(template.iter().map(|(path, text)| (named(path), named(text))).collect())
}

#[cfg(test)]
mod tests {
    use std::{collections::BTreeSet, fs, path::Path, process::Command};

    use super::*;

    #[test]
    fn a_new_recipe_passes_its_tests_without_a_network() {
        let dir = tempfile::tempdir().expect("a folder");
        for (path, text) in scaffold("page-hits").expect("a good name") {
            let path = dir.path().join(path);
            fs::create_dir_all(path.parent().expect("a file has a folder"))
                .expect("folders are made");
            fs::write(path, text).expect("files are written");
        }
        let mut test = Command::new(std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
        test.args(["test", "--offline", "--quiet"]).current_dir(dir.path());
        test.env("CARGO_TARGET_DIR", dir.path().join("target")).env_remove("RUSTFLAGS");
        let output = test.output().expect("cargo starts");
        let stdout = String::from_utf8_lossy(&output.stdout);
        assert!(output.status.success(), "{stdout}{}", String::from_utf8_lossy(&output.stderr));
        assert!(stdout.contains("4 passed"), "{stdout}");
    }

    #[test]
    fn every_file_of_the_guest_crate_is_part_of_it() {
        let guest = Path::new(env!("CARGO_MANIFEST_DIR"))
            .parent()
            .expect("the folder `plugins`")
            .join("guest");
        let mut there = BTreeSet::from(["quorate-guest/Cargo.toml".to_owned()]);
        for folder in ["src", "src/opaque", "src/testing"] {
            for entry in fs::read_dir(guest.join(folder)).expect("the folder is read") {
                let name = entry.expect("an entry").file_name().to_string_lossy().into_owned();
                if name.contains('.') {
                    there.insert(format!("quorate-guest/{folder}/{name}"));
                }
            }
        }
        let packed: BTreeSet<String> = GUEST.iter().map(|(path, _)| (*path).to_owned()).collect();
        assert_eq!(packed, there);
    }

    #[test]
    fn names_that_no_crate_can_have_are_refused() {
        for bad in ["", "A", "1a", "a--b", "a-", "a_b", "ä", "a/b", &"a".repeat(65)] {
            assert!(scaffold(bad).is_err(), "{bad}");
        }
    }
}
