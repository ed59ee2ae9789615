//! The commands of `recipe` for authors: create, build, check, inspect, test and simulate a recipe.
//!
//! They work on files and need no cluster. For Rust, `build` and `test` run the cargo on the search
//! path, in the recipe's folder; `script.rs` has the other languages. `check`, `inspect` and `sim`
//! use the same host and state machine as nodes.
//! Not here: installing a component (`recipe install`).

use std::{
    fs,
    io::BufRead as _,
    path::{Path, PathBuf},
    process::{Command, Stdio},
    sync::Arc,
};

use clap::Subcommand;
use quorate_cli::{
    Globals,
    exit::{Failure, Outcome},
};
use quorate_plugin_host::{Admitted, Host, Log};
use quorate_recipe_build::script::{Language, Manifest, stubs};
use serde_json::{Value, json};

pub use super::simulate::SimArgs;
use super::{
    bench,
    script::{self, Project},
    simulate::{SEEDS_DEFAULT, sim},
};

/// The compilation target of recipes.
const TARGET: &str = "wasm32-unknown-unknown";

/// The environment variable that tells cargo which linker to use for this target.
const LINKER: &str = "CARGO_TARGET_WASM32_UNKNOWN_UNKNOWN_LINKER";

/// Components above this size get a warning, in bytes. The standard recipes have about half of it.
const LARGE_BYTES: usize = 256 * 1024;

/// Commands for authors of recipes.
#[derive(Clone, Debug, Subcommand)]
pub enum Commands {
    /// Create a folder with a new recipe, which builds and passes its tests.
    ///
    /// Example: quorate recipe new my-recipe --lang ts
    New {
        /// Name of the recipe: lower-case letters, digits and -.
        name: String,
        /// The language.
        #[arg(long, value_enum, default_value = "rust")]
        lang: Lang,
    },
    /// Compile a recipe to its component, NAME.wasm in its folder.
    ///
    /// Example: quorate recipe build
    Build {
        /// The recipe's folder.
        #[arg(default_value = ".")]
        folder: PathBuf,
    },
    /// Check a component like a node does, and warn about likely mistakes.
    ///
    /// Example: quorate recipe check my-recipe.wasm
    Check {
        /// The component; by default that of the recipe in this folder.
        file: Option<PathBuf>,
    },
    /// Show the methods and requirements of a component.
    ///
    /// Example: quorate recipe inspect my-recipe.wasm
    Inspect {
        /// The component; by default that of the recipe in this folder.
        file: Option<PathBuf>,
    },
    /// Run the tests of a recipe, build it, and simulate it with 100 seeds.
    ///
    /// Example: quorate recipe test
    Test {
        /// The recipe's folder.
        #[arg(default_value = ".")]
        folder: PathBuf,
    },
    /// Run a component in simulated clusters with failures, one for each seed, and check its rules.
    ///
    /// The rules are in sim.toml in the recipe's folder. A failure is reduced to a smaller one, and
    /// printed with the flags that repeat it.
    ///
    /// Example: quorate recipe sim --seeds 10000
    Sim(SimArgs),
    /// Print a typed client class for a recipe that was written in TypeScript or Python.
    ///
    /// TypeScript programs need none: they use client.recipe<typeof myRecipe>("my-recipe").
    ///
    /// Example: quorate recipe stubs --lang py > my_recipe_client.py
    #[allow(rustdoc::invalid_html_tags, reason = "the comment is the help of a command")]
    Stubs {
        /// The component; by default that of the recipe in this folder.
        file: Option<PathBuf>,
        /// The language of the client.
        #[arg(long, value_enum)]
        lang: ClientLang,
    },
    /// Run recipes for the test benches of Node and Python, which start this command themselves.
    ///
    /// It answers each line of JSON on standard input with one line on standard output.
    ///
    /// Example: quorate recipe bench < requests.jsonl
    Bench,
}

/// The language of a generated client.
#[derive(Clone, Copy, Debug, clap::ValueEnum)]
pub enum ClientLang {
    /// Python
    #[value(alias = "python")]
    Py,
    /// Swift
    Swift,
}

/// The language of a new recipe.
#[derive(Clone, Copy, Debug, clap::ValueEnum)]
pub enum Lang {
    /// Rust
    Rust,
    /// TypeScript
    #[value(alias = "typescript")]
    Ts,
    /// A subset of Python
    #[value(alias = "python")]
    Py,
}

/// Runs a command for authors.
///
/// Errors: Usage for an invalid name, folder or file; Failed if a tool fails, a component is
/// refused, or a seed fails.
pub fn run(globals: &Globals, command: Commands) -> Outcome {
    match command {
        Commands::New { name, lang } => new(globals, &name, lang),
        Commands::Build { folder } => build(globals, &folder).map(drop),
        Commands::Check { file } => {
            check(globals, &file.map_or_else(|| component_of(Path::new(".")), Ok)?)
        }
        Commands::Inspect { file } => {
            inspect(globals, &file.map_or_else(|| component_of(Path::new(".")), Ok)?)
        }
        Commands::Test { folder } => test(globals, &folder),
        Commands::Sim(args) => sim(globals, &args),
        Commands::Stubs { file, lang } => {
            print_stubs(globals, &file.map_or_else(|| component_of(Path::new(".")), Ok)?, lang)
        }
        Commands::Bench => bench::run(),
    }
}

fn new(globals: &Globals, name: &str, lang: Lang) -> Outcome {
    let files = match lang {
        Lang::Rust => quorate_recipe_build::scaffold(name),
        Lang::Ts => quorate_recipe_build::scaffold_script(name, Language::TypeScript),
        Lang::Py => quorate_recipe_build::scaffold_script(name, Language::Python),
    };
    let files = files.map_err(|why| Failure::usage(why.to_string()))?;
    let folder = Path::new(name);
    if folder.exists() {
        return Err(Failure::usage(format!(
            "{name} is there already; choose another name, or remove it"
        )));
    }

    for (path, text) in files {
        let path = folder.join(path);
        fs::create_dir_all(path.parent().unwrap_or(folder))?;
        fs::write(&path, text)?;
    }

    globals.output().remark(&format!("next: cd {name} && quorate recipe test"));
    globals.output().show(&json!({"recipe": name, "folder": folder.display().to_string()}))
}

/// Returns the name of the package in a folder, from its Cargo.toml.
fn package_of(folder: &Path) -> Outcome<String> {
    let path = folder.join("Cargo.toml");
    let text = fs::read_to_string(&path).map_err(|error| {
        Failure::usage(format!(
            "{}: {error}; name the recipe's folder, or begin one with `quorate recipe new`",
            path.display()
        ))
    })?;
    let manifest: toml::Table = toml::from_str(&text)
        .map_err(|error| Failure::usage(format!("{}: {error}", path.display())))?;
    let name = manifest
        .get("package")
        .and_then(|package| package.get("name"))
        .and_then(toml::Value::as_str);
    name.map(str::to_owned)
        .ok_or_else(|| Failure::usage(format!("{}: it names no package", path.display())))
}

/// Returns the path of the component for the recipe in a folder. It may not exist yet.
pub(super) fn component_of(folder: &Path) -> Outcome<PathBuf> {
    if let Some(project) = Project::find(folder)? {
        return Ok(project.component());
    }

    // Packages in this repository have a prefix that their components don't have.
    let package = package_of(folder)?;
    let short = package.strip_prefix("quorate-recipe-").unwrap_or(&package);
    Ok(folder.join(format!("{short}.wasm")))
}

fn cargo(folder: &Path) -> Command {
    let mut cargo = Command::new("cargo");
    cargo.current_dir(folder);
    cargo
}

fn no_cargo(error: &std::io::Error) -> Failure {
    Failure::failed(format!(
        "cannot start cargo: {error}; a recipe in Rust needs a Rust toolchain, https://rustup.rs"
    ))
}

/// Returns the folder with the compiler's libraries. Runs in the recipe's folder, which may select
/// a toolchain.
fn libraries(folder: &Path, target: &[&str]) -> Option<PathBuf> {
    let mut rustc = Command::new("rustc");
    let printed =
        rustc.args(["--print", "target-libdir"]).args(target).current_dir(folder).output().ok()?;
    Some(PathBuf::from(String::from_utf8_lossy(&printed.stdout).trim()))
        .filter(|folder| folder.is_dir())
}

/// Uses the system's linker if the compiler has none of its own, as on Debian, and the user hasn't
/// chosen one.
fn set_linker(build: &mut Command, folder: &Path) {
    let own =
        libraries(folder, &[]).and_then(|libraries| Some(libraries.parent()?.join("bin/rust-lld")));
    if std::env::var_os(LINKER).is_none() && !own.is_some_and(|linker| linker.exists()) {
        build.env(LINKER, "wasm-ld");
    }
}

fn build(globals: &Globals, folder: &Path) -> Outcome<PathBuf> {
    let component = component_of(folder)?;
    let bytes = compile(folder)?;

    fs::write(&component, &bytes)?;
    globals.output().show(&json!({
        "component": component.display().to_string(),
        "bytes": bytes.len(),
        "sha256": quorate_recipe_build::sha256(&bytes),
    }))?;
    Ok(component)
}

/// Returns the component of the recipe in a folder, whatever its language is.
pub(super) fn compile(folder: &Path) -> Outcome<Vec<u8>> {
    match Project::find(folder)? {
        Some(project) => project.build(),
        None => package_of(folder).and_then(|_| compile_rust(folder)),
    }
}

/// Returns the component of a recipe in Rust.
fn compile_rust(folder: &Path) -> Outcome<Vec<u8>> {
    if libraries(folder, &["--target", TARGET]).is_none() {
        return Err(Failure::failed(format!(
            "the compiler cannot build for {TARGET}: get the target with `rustup target add \
             {TARGET}`, or, with Debian's rustc, `apt install libstd-rust-dev-wasm32 lld`"
        )));
    }

    let mut build = cargo(folder);
    set_linker(&mut build, folder);
    build.args([
        "build",
        "--release",
        "--lib",
        "--target",
        TARGET,
        "--message-format=json-render-diagnostics",
    ]);
    let mut child = build.stdout(Stdio::piped()).spawn().map_err(|error| no_cargo(&error))?;

    let mut module = None;
    for line in child.stdout.take().into_iter().flat_map(|out| std::io::BufReader::new(out).lines())
    {
        let Ok(message) = serde_json::from_str::<Value>(&line?) else { continue };
        let files = message["filenames"].as_array().cloned().unwrap_or_default();
        let wasm = files.iter().filter_map(Value::as_str).find(|file| file.ends_with(".wasm"));
        module = wasm.map(PathBuf::from).or(module);
    }

    if !child.wait()?.success() {
        return Err(Failure::failed("the recipe does not compile"));
    }
    let module = module.ok_or_else(|| {
        Failure::failed(
            "cargo made no .wasm: the library wants `crate-type = [\"cdylib\", \"rlib\"]` in \
             Cargo.toml",
        )
    })?;

    quorate_recipe_build::component(&fs::read(&module)?)
        .map_err(|why| Failure::failed(format!("{why:#}")))
}

pub(super) fn read(file: &Path) -> Outcome<Vec<u8>> {
    fs::read(file).map_err(|error| {
        Failure::usage(format!(
            "{}: {error}; name a component, or make it with `quorate recipe build`",
            file.display()
        ))
    })
}

/// Returns a host that drops the log of recipes, and keeps compiled components in the user's cache.
pub(super) fn host() -> Outcome<Host> {
    host_with_log(Arc::new(|_, _, _| {}))
}

pub(super) fn host_with_log(log: Arc<Log>) -> Outcome<Host> {
    Host::with_user_cache(log, script::user_cache())
        .map_err(|fault| Failure::failed(fault.to_string()))
}

pub(super) fn admit(bytes: &[u8]) -> Outcome<Admitted> {
    admit_on(&host()?, bytes)
}

pub(super) fn admit_on(host: &Host, bytes: &[u8]) -> Outcome<Admitted> {
    host.admit(bytes)
        .map_err(|refused| Failure::failed(format!("a node would refuse it: {refused}")))
}

fn rights(rights: u8) -> String {
    let names = [(1, "read"), (2, "create"), (4, "write"), (8, "delete")];
    let named: Vec<&str> =
        names.iter().filter(|(bit, _)| rights & bit != 0).map(|(_, name)| *name).collect();
    named.join(" ")
}

fn inspect(globals: &Globals, file: &Path) -> Outcome {
    let bytes = read(file)?;
    let admitted = admit(&bytes)?;
    let descriptor = &admitted.descriptor;

    let methods: Vec<Value> = descriptor
        .methods
        .iter()
        .map(|method| {
            let kind = match (method.read_only, method.may_park) {
                (true, _) => "query",
                (_, true) => "call, waits",
                _ => "call",
            };
            json!({"method": method.name, "kind": kind, "about": method.doc})
        })
        .collect();

    let requirements: Vec<Value> = descriptor
        .wants
        .iter()
        .map(|requirement| {
            let name = format!("@{}", requirement.name);
            let rights = rights(requirement.rights);
            json!({"wants": name, "rights": rights, "about": requirement.doc})
        })
        .collect();

    let session_hook = descriptor
        .session_closed
        .map_or("none".into(), |which| format!("{which:?}").to_lowercase());
    let mut description = json!({
        "name": descriptor.name,
        "version": descriptor.version,
        "bytes": bytes.len(),
        "sha256": quorate_recipe_build::sha256(&bytes),
        "in_the_log": admitted.plugin.to_string(),
        "state_version": descriptor.state_version,
        "migrates_from": descriptor.min_state_version,
        "hears_of_ended_sessions": session_hook,
    });

    let output = globals.output();
    if output.is_json() {
        description["methods"] = methods.into();
        description["wants"] = requirements.into();
        return output.show(&description);
    }

    output.show(&description)?;
    for rows in [methods, requirements] {
        if !rows.is_empty() {
            output.line("")?;
            output.show(&rows)?;
        }
    }
    Ok(())
}

fn print_stubs(globals: &Globals, file: &Path, lang: ClientLang) -> Outcome {
    let manifest = Manifest::of(&read(file)?).ok_or_else(|| {
        Failure::usage(format!(
            "{} declares no arguments; only a component that was built from TypeScript or Python \
             does",
            file.display()
        ))
    })?;

    let source = match lang {
        ClientLang::Py => stubs::python(&manifest),
        ClientLang::Swift => stubs::swift(&manifest),
    };
    let source = source.map_err(|why| Failure::failed(format!("{why:#}")))?;

    let output = globals.output();
    if output.is_json() {
        return output.show(&json!({ "source": source }));
    }
    output.raw(source.as_bytes())
}

/// Returns warnings about the size and the floats of a component. Those of a script are its
/// interpreter's, which the author can't change.
fn code_warnings(bytes: &[u8]) -> Outcome<Vec<String>> {
    let mut warnings = Vec::new();
    if Manifest::of(bytes).is_some() {
        return Ok(warnings);
    }

    if bytes.len() > LARGE_BYTES {
        warnings.push(format!(
            "it is large: {} bytes, and every node keeps and compiles it; `opt-level = \"s\"` and \
             `lto` help",
            bytes.len()
        ));
    }
    let floats = quorate_recipe_build::float_functions(bytes)
        .map_err(|why| Failure::failed(format!("{why:#}")))?;
    if floats > 0 {
        warnings.push(format!(
            "{floats} functions compute with floats: the same everywhere, but integers say what \
             they round"
        ));
    }
    Ok(warnings)
}

fn check(globals: &Globals, file: &Path) -> Outcome {
    let bytes = read(file)?;
    let admitted = admit(&bytes)?;
    let mut warnings = code_warnings(&bytes)?;

    let descriptor = &admitted.descriptor;
    for requirement in &descriptor.wants {
        warnings.push(format!(
            "it wants @{} ({}): {}",
            requirement.name,
            rights(requirement.rights),
            requirement.doc
        ));
    }
    for method in descriptor.methods.iter().filter(|method| method.doc.is_empty()) {
        warnings.push(format!("method {} has no description", method.name));
    }
    for method in descriptor.methods.iter().filter(|method| method.read_only && method.may_park) {
        warnings.push(format!(
            "method {} is read-only and cannot wait, but says that it may",
            method.name
        ));
    }

    if descriptor.name != file.file_stem().unwrap_or_default().to_string_lossy() {
        warnings.push(format!(
            "its file is {}, but it calls itself {}",
            file.display(),
            descriptor.name
        ));
    }

    let output = globals.output();
    if output.is_json() {
        return output.show(&json!({
            "component": file.display().to_string(),
            "admitted": true,
            "warnings": warnings,
        }));
    }
    output.line(&format!("{}: a node accepts it", file.display()))?;
    warnings.iter().try_for_each(|warning| output.line(&format!("warning: {warning}")))
}

fn test(globals: &Globals, folder: &Path) -> Outcome {
    let project = Project::find(folder)?;
    let (package, mut tests) = match &project {
        Some(project) => (project.name(), project.test_command()?),
        None => {
            let mut tests = cargo(folder);
            tests.arg("test");
            (package_of(folder)?, tests)
        }
    };
    if globals.output().is_json() {
        // Standard output is only for the result, which programs may read.
        tests.stdout(std::io::stderr());
    }
    let status = tests.status().map_err(|error| match &project {
        Some(project) => project.missing_runner(&error),
        None => no_cargo(&error),
    })?;
    if !status.success() {
        return Err(Failure::failed("the recipe's own tests fail"));
    }

    let component = build(globals, folder)?;
    if !folder.join("sim.toml").is_file() {
        globals.output().remark(
            "no sim.toml in the recipe's folder, so nothing is simulated; see \
             docs/recipes/simulator.md",
        );
        return Ok(());
    }

    sim(globals, &SimArgs::with_defaults(folder, &component))?;
    globals.output().remark(&format!(
        "{package}: its tests pass, a node accepts it, and {SEEDS_DEFAULT} simulated seeds hold; \
         next: `quorate recipe sim --seeds 10000`, then `quorate recipe install {}`",
        component.display()
    ));
    Ok(())
}
