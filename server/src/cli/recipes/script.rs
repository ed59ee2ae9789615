//! Recipes in TypeScript and Python on the command line: finds a folder's script, and builds it.
//!
//! A project names its main file in `package.json` or `pyproject.toml`. Not here: the steps of a
//! build (`plugins/build`).

use std::{
    env, fs, io,
    path::{Path, PathBuf},
    process::Command,
    thread,
};

use quorate_cli::exit::{Failure, Outcome};
use quorate_plugin_host::{Loader, STACK_BYTES, UserCache};
use quorate_recipe_build::{
    COMPONENT_MAX_BYTES,
    script::{self, Engine, Error, Instance, Interpreters, Language},
};
use serde_json::Value;

use super::author;

/// A node adds code to a component. Above this size in bytes, that may exceed the limit.
const NEAR_LIMIT_BYTES: usize = COMPONENT_MAX_BYTES / 4 * 3;

/// A folder with a script.
#[derive(Clone, Debug)]
pub(super) struct Project {
    language: Language,
    folder: PathBuf,
    /// The main file, relative to the folder.
    entry: PathBuf,
}

impl Project {
    /// Returns the project in a folder; `None` if no file there names a script.
    ///
    /// Errors: Usage if one of these files can't be parsed.
    pub(super) fn find(folder: &Path) -> Outcome<Option<Self>> {
        if folder.join("Cargo.toml").is_file() {
            return Ok(None);
        }

        let package = settings(&folder.join("package.json"), |text| serde_json::from_str(text))?;
        let python = settings(&folder.join("pyproject.toml"), |text| toml::from_str(text))?;
        let named = [
            (Language::TypeScript, &package["quorate"]["recipe"]),
            (Language::Python, &python["tool"]["quorate"]["recipe"]),
        ];
        let found = named.into_iter().find_map(|(language, entry)| {
            Some(Self { language, folder: folder.to_owned(), entry: entry.as_str()?.into() })
        });

        if found.is_none() && !(package.is_null() && python.is_null()) {
            return Err(Failure::usage(format!(
                "{} names no recipe: add \"quorate\": {{\"recipe\": \"src/NAME.ts\"}} to \
                 package.json, or `recipe = \"src/NAME.py\"` to [tool.quorate] in pyproject.toml",
                folder.display()
            )));
        }
        Ok(found)
    }

    /// Returns the name of the main file, written like that of a recipe.
    pub(super) fn name(&self) -> String {
        self.entry.file_stem().unwrap_or_default().to_string_lossy().replace('_', "-")
    }

    /// Returns the path of the component, which has the name of the main file.
    pub(super) fn component(&self) -> PathBuf {
        self.folder.join(format!("{}.wasm", self.name()))
    }

    /// Returns the command for the project's own tests. Their benches use this program.
    pub(super) fn test_command(&self) -> Outcome<Command> {
        let mut command = Command::new(self.runner());
        if self.language == Language::TypeScript {
            command.arg("test");
        }
        command.env("QUORATE_BIN", env::current_exe()?).current_dir(&self.folder);
        Ok(command)
    }

    /// Returns the error for a test command that can't be started.
    pub(super) fn missing_runner(&self, error: &io::Error) -> Failure {
        let advice = match self.language {
            Language::TypeScript => "the tests need Node 20 or later",
            Language::Python => "get it with `pip install pytest`",
        };
        Failure::failed(format!("cannot start {}: {error}; {advice}", self.runner()))
    }

    fn runner(&self) -> &'static str {
        match self.language {
            Language::TypeScript => "npm",
            Language::Python => "pytest",
        }
    }

    /// Returns the component.
    ///
    /// Errors: Failed, with the place in the script or the limit.
    pub(super) fn build(&self) -> Outcome<Vec<u8>> {
        let component = with_large_stack(|| {
            let engine = Loaders(user_cache());
            let interpreters = Interpreters::of_this_program();
            script::build(self.language, &self.folder, &self.entry, &interpreters, &engine)
                .map_err(|why| Failure::failed(format!("{why:#}")))
        })?;

        // Admission takes seconds, so smaller components don't wait for it here.
        if component.len() > NEAR_LIMIT_BYTES {
            author::admit(&component)?;
        }
        Ok(component)
    }
}

/// Returns the user's cache of compiled code, if it can be used.
pub(super) fn user_cache() -> Option<UserCache> {
    UserCache::open(&UserCache::folder()?).ok()
}

/// Runs a function on a thread whose stack is large enough for WebAssembly.
pub(super) fn with_large_stack<T: Send>(work: impl FnOnce() -> Outcome<T> + Send) -> Outcome<T> {
    thread::scope(|scope| {
        let running = thread::Builder::new().stack_size(STACK_BYTES).spawn_scoped(scope, work)?;
        running.join().map_err(|_| Failure::failed("the command has crashed; see above"))?
    })
}

/// Parses a file with settings. One that doesn't exist has none.
fn settings<E: std::fmt::Display>(
    file: &Path,
    parse: impl Fn(&str) -> Result<Value, E>,
) -> Outcome<Value> {
    let Ok(text) = fs::read_to_string(file) else { return Ok(Value::Null) };
    parse(text.trim_start_matches('\u{feff}'))
        .map_err(|error| Failure::usage(format!("{}: {error}", file.display())))
}

/// Connects the build, which knows no engine, with that of the host.
struct Loaders(Option<UserCache>);

struct Running(Loader);

impl Engine for Loaders {
    fn instantiate(&self, module: &[u8]) -> Result<Box<dyn Instance>, Error> {
        Ok(Box::new(Running(Loader::new(module, self.0.as_ref()).map_err(Error::msg)?)))
    }
}

impl Instance for Running {
    fn enlarge_stack(&mut self) -> Result<(), Error> {
        self.0.enlarge_stack().map_err(Error::msg)
    }

    fn call(&mut self, export: &str, first: &[u8], second: &[u8]) -> Result<usize, Error> {
        self.0.call(export, first, second).map_err(Error::msg)
    }

    fn memory(&self) -> &[u8] {
        self.0.memory()
    }
}
