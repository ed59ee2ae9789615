//! Loads a recipe in TypeScript or JavaScript, with the files that it imports, into QuickJS.
//!
//! Each file becomes a function with the file's own name and line numbers. So a stack on a node
//! names the author's source. Not here: finding imported files (`resolve.rs`).

use std::{
    collections::{BTreeMap, BTreeSet},
    path::Path,
};

use anyhow::{Context, Result};
use serde::Deserialize;

use super::{Engine, Interpreters, Loaded, read_source, resolve, step};

/// The name under which recipes import the library, and its source.
const LIBRARY: (&str, &str) =
    ("quorate/recipe", include_str!("../../../../sdk-node/lib/authoring.js"));

/// The code that loads the files and calls their methods.
const RUNTIME: (&str, &str) =
    ("quorate/runtime", include_str!("../../../script/javascript/runtime/runtime.js"));

/// A file after its types were removed.
#[derive(Deserialize)]
struct Transformed {
    code: String,
    imports: Vec<String>,
}

pub(super) fn load(
    folder: &Path,
    entry: &Path,
    interpreters: &Interpreters,
    engine: &dyn Engine,
) -> Result<Loaded> {
    let interpreter = interpreters.read("javascript.wasm")?;
    let mut compiler = engine.instantiate(&interpreter)?;
    compiler.enlarge_stack()?;
    step(&mut *compiler, "prepare", "typescript.js", &interpreters.read("typescript.js")?)?;

    let mut instance = engine.instantiate(&interpreter)?;
    let mut add = |compiler: &mut dyn super::Instance, name: &str, parameters: &str, code: &str| {
        // On the first line, so that all lines keep their numbers.
        let function = format!("(function ({parameters}) {{{code}\n}})");
        let bytecode = step(compiler, "compile", name, function.as_bytes())?;
        step(&mut *instance, "add", name, &bytecode)
    };
    add(&mut *compiler, RUNTIME.0, "entry, imports", RUNTIME.1)?;
    add(&mut *compiler, LIBRARY.0, "exports, require, module", LIBRARY.1)?;

    let folder = folder.canonicalize().with_context(|| folder.display().to_string())?;
    let main = folder.join(entry);
    let main = main.canonicalize().with_context(|| main.display().to_string())?;
    let mut seen = BTreeSet::from([main.clone()]);
    let mut waiting = vec![main.clone()];
    let mut imports: BTreeMap<String, BTreeMap<String, String>> = BTreeMap::new();
    while let Some(file) = waiting.pop() {
        let name = resolve::name_of(&file, &folder);
        let json = step(&mut *compiler, "transform", &name, read_source(&file)?.as_bytes())?;
        let transformed: Transformed = serde_json::from_slice(&json).context(name.clone())?;
        add(&mut *compiler, &name, "exports, require, module", &transformed.code)?;

        for specifier in transformed.imports.into_iter().filter(|it| it != LIBRARY.0) {
            // The runtime reports a file that isn't found, with the line that imports it.
            let Some(found) = resolve::import(&specifier, &file) else { continue };
            let found_name = resolve::name_of(&found, &folder);
            imports.entry(name.clone()).or_default().insert(specifier, found_name);
            if seen.insert(found.clone()) {
                waiting.push(found);
            }
        }
    }

    let imports = serde_json::to_vec(&imports)?;
    let manifest = step(&mut *instance, "start", &resolve::name_of(&main, &folder), &imports)?;
    Ok(Loaded { interpreter, instance, manifest })
}
