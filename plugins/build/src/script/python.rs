//! Loads a recipe in Python into MicroPython.
//!
//! The recipe can import the modules and packages in the folder of its main file, and our library.
//! Only what it does import becomes part of the component. Not here: packages from pip.

use std::{fs, path::Path};

use anyhow::{Context, Result, anyhow};

use super::{Engine, Interpreters, Loaded, read_source, step};

macro_rules! library {
    ($($folder:literal, $file:literal;)*) => {
        &[$(($file, include_str!(concat!("../../../script/python/", $folder, $file)))),*]
    };
}

/// The library for authors, and the parts of the standard library that MicroPython lacks.
const LIBRARY: &[(&str, &str)] = library![
    "", "quorate_recipe/__init__.py";
    "library/", "__future__.py";
    "library/", "_class_hook.py";
    "library/", "bisect.py";
    "library/", "collections/__init__.py";
    "library/", "collections/abc.py";
    "library/", "dataclasses.py";
    "library/", "enum.py";
    "library/", "functools.py";
    "library/", "itertools.py";
    "library/", "json.py";
    "library/", "typing.py";
];

const IMPORT_ADVICE: &str = "a recipe can import its own files, quorate_recipe, and array, \
    binascii, bisect, collections, dataclasses, enum, functools, heapq, itertools, json, math, \
    struct and typing; packages from pip don't run";

pub(super) fn load(
    folder: &Path,
    entry: &Path,
    interpreters: &Interpreters,
    engine: &dyn Engine,
) -> Result<Loaded> {
    let main = folder.join(entry);
    let root = main.parent().context("the recipe's file has no folder")?;
    let name = main.file_name().unwrap_or_default().to_string_lossy();

    let mut files = vec![(name.to_string(), read_source(&main)?)];
    collect(root, "", &mut files)?;

    // Of two files with one name, the interpreter uses the later one. So a project's own copy of
    // the library, which is for editors and may be older, has no effect.
    let interpreter = interpreters.read("python.wasm")?;
    let mut instance = engine.instantiate(&interpreter)?;
    let own = files.iter().map(|(path, source)| (path.as_str(), source.as_str()));
    let (library, standard) = LIBRARY.split_at(1);
    for (path, source) in standard.iter().copied().chain(own).chain(library.iter().copied()) {
        step(&mut *instance, "add", path, source.as_bytes())?;
    }

    let manifest = step(&mut *instance, "start", &name, b"").map_err(|error| {
        let is_import = error.to_string().starts_with("ImportError: no module");
        if is_import { anyhow!("{error}\n{IMPORT_ADVICE}") } else { error }
    })?;
    Ok(Loaded { interpreter, instance, manifest })
}

/// Adds the modules in a folder, and those of its packages. `prefix` is the folder's own path.
fn collect(folder: &Path, prefix: &str, files: &mut Vec<(String, String)>) -> Result<()> {
    let entries = fs::read_dir(folder).with_context(|| folder.display().to_string())?;
    let mut paths = entries.map(|entry| Ok(entry?.path())).collect::<Result<Vec<_>>>()?;
    paths.sort();

    for path in paths {
        let name = format!("{prefix}{}", path.file_name().unwrap_or_default().display());
        if path.join("__init__.py").is_file() {
            collect(&path, &format!("{name}/"), files)?;
        } else if name.ends_with(".py") && path.is_file() {
            files.push((name, read_source(&path)?));
        }
    }
    Ok(())
}
