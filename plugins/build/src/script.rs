//! Builds a component from a recipe in TypeScript, JavaScript or Python.
//!
//! The script is loaded into its interpreter, which is a WebAssembly module. The memory after that
//! becomes the module's initial memory, so top-level code runs once, here, and never on a node.
//!
//! Promises: the same sources and interpreters give the same bytes, in any folder. Not here:
//! running WebAssembly (the caller passes an [`Engine`]), and the interpreters (`plugins/script`).

mod javascript;
mod manifest;
mod python;
mod resolve;
mod snapshot;
pub mod stubs;

use std::{
    env, fs,
    path::{Path, PathBuf},
};

use anyhow::{Context, Result, anyhow, bail};
use wasm_encoder::{ComponentSection, CustomSection};

use crate::COMPONENT_MAX_BYTES;
pub use anyhow::Error;
pub use manifest::Manifest;

/// The variable that names the folder of the interpreters.
pub const INTERPRETERS_VARIABLE: &str = "QUORATE_INTERPRETERS";

/// The beginning of the names of an interpreter's steps. The number changes with their meaning.
const STEP_PREFIX: &str = "build:1:";

/// The language of a script.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Language {
    /// TypeScript, and JavaScript.
    TypeScript,
    /// The subset of Python that MicroPython has.
    Python,
}

/// Runs the interpreters.
pub trait Engine {
    /// Returns a new instance of a module, with the stack that the module has for itself.
    ///
    /// # Errors
    /// If the module can't run.
    fn instantiate(&self, module: &[u8]) -> Result<Box<dyn Instance>>;
}

/// A running interpreter.
pub trait Instance {
    /// Gives it a large stack outside of its heap.
    ///
    /// # Errors
    /// If it isn't an interpreter.
    fn enlarge_stack(&mut self) -> Result<()>;

    /// Calls an export with two strings. Returns the address of its result.
    ///
    /// # Errors
    /// If the export is missing, traps or doesn't end.
    fn call(&mut self, export: &str, first: &[u8], second: &[u8]) -> Result<usize>;

    /// Returns its memory.
    fn memory(&self) -> &[u8];
}

/// The folder with the interpreters.
#[derive(Clone, Debug)]
pub struct Interpreters(PathBuf);

impl Interpreters {
    /// Returns the folder that [`INTERPRETERS_VARIABLE`] names, or else the one that packages
    /// install with this program.
    #[must_use]
    pub fn of_this_program() -> Self {
        let named = env::var_os(INTERPRETERS_VARIABLE).filter(|folder| !folder.is_empty());
        Self(named.map(PathBuf::from).unwrap_or_else(|| {
            let program = env::current_exe().unwrap_or_default();
            let prefix = program.ancestors().nth(2).unwrap_or(Path::new("/usr"));
            prefix.join("share/quorate/interpreters")
        }))
    }

    fn read(&self, name: &str) -> Result<Vec<u8>> {
        let file = self.0.join(name);
        fs::read(&file).map_err(|error| {
            anyhow!(
                "the interpreter is missing: {}: {error}; the packages of the server contain it \
                 (`quorate-server` for pip and npm), and in a checkout `cargo xtask interpreters` \
                 builds it; {INTERPRETERS_VARIABLE} names another folder",
                file.display()
            )
        })
    }
}

/// A script after it was loaded.
struct Loaded {
    interpreter: Vec<u8>,
    instance: Box<dyn Instance>,
    /// What the script has declared, as JSON.
    manifest: Vec<u8>,
}

/// Builds the recipe whose main file is `entry`, a path below `folder`.
///
/// # Errors
/// An error in the script, with its file and line; a declaration that is invalid; a component that
/// is too large; missing interpreters.
pub fn build(
    language: Language,
    folder: &Path,
    entry: &Path,
    interpreters: &Interpreters,
    engine: &dyn Engine,
) -> Result<Vec<u8>> {
    let Loaded { interpreter, mut instance, manifest: json } = match language {
        Language::TypeScript => javascript::load(folder, entry, interpreters, engine)?,
        Language::Python => python::load(folder, entry, interpreters, engine)?,
    };
    let manifest = Manifest::parse(&json).with_context(|| entry.display().to_string())?;

    let descriptor = manifest.descriptor().to_string();
    let used = call(&mut *instance, "seal", descriptor.as_bytes(), b"")?.length;
    let memory = instance.memory().get(..used).context("the interpreter is damaged")?;
    let module = snapshot::with_memory(&interpreter, memory)?;
    if module.len() > COMPONENT_MAX_BYTES {
        bail!(
            "component too large: {} bytes, limit {COMPONENT_MAX_BYTES}; {used} of them are the \
             memory after the top-level code: import less, or keep large data in znodes",
            module.len()
        );
    }

    let mut component = crate::component(&module)?;
    CustomSection { name: manifest::SECTION.into(), data: json.into() }
        .append_to_component(&mut component);
    Ok(component)
}

/// What a step returns: a part of the interpreter's memory.
struct StepResult {
    failed: bool,
    address: usize,
    length: usize,
}

fn call(
    instance: &mut dyn Instance,
    name: &str,
    first: &[u8],
    second: &[u8],
) -> Result<StepResult> {
    let at = instance.call(&format!("{STEP_PREFIX}{name}"), first, second)?;
    let word = |index: usize| {
        let bytes = instance.memory().get(at + 4 * index..).and_then(<[u8]>::first_chunk);
        bytes.map(|bytes| u32::from_le_bytes(*bytes) as usize).context("the interpreter is damaged")
    };
    Ok(StepResult { failed: word(0)? != 0, address: word(1)?, length: word(2)? })
}

/// Runs a step of a build in the interpreter. If it fails, the error is the script's exception.
fn step(instance: &mut dyn Instance, name: &str, first: &str, second: &[u8]) -> Result<Vec<u8>> {
    let StepResult { failed, address, length } = call(instance, name, first.as_bytes(), second)?;
    let data = instance.memory().get(address..address + length);
    let data = data.context("the interpreter is damaged")?;
    if failed {
        bail!("{}", String::from_utf8_lossy(data).trim_end());
    }
    Ok(data.to_vec())
}

/// Reads a source file, in the same form whichever editor has saved it.
fn read_source(file: &Path) -> Result<String> {
    let bytes = fs::read(file).with_context(|| file.display().to_string())?;
    let text = String::from_utf8(bytes)
        .map_err(|_| anyhow!("{}: not UTF-8; save it in that encoding", file.display()))?;
    let text = text.trim_start_matches('\u{feff}').replace("\r\n", "\n");
    Ok(if text.ends_with('\n') { text } else { text + "\n" })
}
