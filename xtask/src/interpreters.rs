//! `cargo xtask interpreters`: builds QuickJS and MicroPython for WebAssembly, and bundles Sucrase.
//!
//! `quorate recipe build` needs them for recipes in TypeScript and Python. They go into
//! `target/share/quorate/interpreters`, where a program in `target/debug` finds them, as an
//! installed one does in `share`. The same sources give the same bytes on every machine, and only
//! their checksums are committed. A part is built again only if its inputs have changed.
//!
//! Not here: downloading (`interpreters/sources.rs`), and our own C code (`plugins/script`).

mod checks;
pub(crate) mod sources;

use std::{
    collections::BTreeSet,
    fs,
    panic::resume_unwind,
    path::{Path, PathBuf},
    process::Command,
    thread,
};

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use sha2::{Digest, Sha256};

use crate::{plugins, sdk, step, verify::Report};

/// The folder of the results, below `share`.
pub(crate) const FOLDER: &str = "quorate/interpreters";

/// The results, whose checksums are committed.
const PROGRAMS: [&str; 3] = ["javascript.wasm", "python.wasm", "typescript.js"];

/// The file with the licences of everything in them.
pub(crate) const LICENCES: &str = "LICENSES.txt";

const SUMS: &str = "plugins/script/SHA256SUMS";

/// The size of a recipe's stack, in bytes. It is part of the initial memory.
const STACK_BYTES: u32 = 65_536;

/// Arguments of `cargo xtask interpreters`.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Compare with the committed checksums instead of writing them.
    #[arg(long)]
    check: bool,
}

/// Runs the command.
pub(crate) fn run(args: &Args) -> Result<()> {
    let folder = build()?;
    println!("the interpreters are in {}", folder.display());
    if args.check { check() } else { Ok(fs::write(step::root().join(SUMS), checksums()?)?) }
}

/// The step `scripts`: builds the interpreters, compares them with their checksums, and runs the
/// linters and the tests of `plugins/script`.
pub(crate) fn verify(report: &mut Report) -> Result<()> {
    build()?;
    check()?;
    checks::run(report)
}

/// Compares the results of [`build`] with the committed checksums.
fn check() -> Result<()> {
    let built = checksums()?;
    ensure!(
        fs::read_to_string(step::root().join(SUMS))? == built,
        "{SUMS} differs from what the sources give; `cargo xtask interpreters` writes it:\n{built}"
    );
    Ok(())
}

/// Returns the name and the content of each file that packages need. Builds them if necessary.
pub(crate) fn files() -> Result<Vec<(&'static str, Vec<u8>)>> {
    let folder = build()?;
    let names = PROGRAMS.into_iter().chain([LICENCES]);
    names.map(|name| Ok((name, fs::read(folder.join(name))?))).collect()
}

/// Builds what is missing or outdated, and returns the folder with the results.
pub(crate) fn build() -> Result<PathBuf> {
    plugins::install()?;
    sdk::node::require_node()?;
    step::require(
        step::has("make") && step::has("python3"),
        "building MicroPython needs `make` and `python3`",
    )?;
    let sources = sources::install()?;

    let build_python = || cached("python", &["common", "python"], |at| link_python(&sources, at));
    let build_javascript = || {
        let quickjs =
            cached("quickjs", &["javascript/patches"], |at| compile_quickjs(&sources, at))?;
        cached("javascript", &["common", "javascript"], |at| {
            link_javascript(&sources, &quickjs, at)
        })
    };
    let (javascript, python) = thread::scope(|scope| {
        let python = scope.spawn(build_python);
        (build_javascript(), python.join().unwrap_or_else(|panic| resume_unwind(panic)))
    });
    let typescript = cached("typescript", &["javascript/tools"], bundle_sucrase)?;

    let folder = output();
    fs::create_dir_all(&folder)?;
    for (work, name) in [&javascript?, &python?, &typescript].into_iter().zip(PROGRAMS) {
        place(&folder.join(name), &fs::read(work.join(name))?)?;
    }
    place(&folder.join(LICENCES), licences(&sources, &typescript)?.as_bytes())?;
    Ok(folder)
}

fn output() -> PathBuf {
    step::target().join("share").join(FOLDER)
}

/// Our own sources.
fn script() -> PathBuf {
    step::root().join("plugins/script")
}

fn sha256(bytes: &[u8]) -> String {
    hex::encode(Sha256::digest(bytes))
}

fn checksums() -> Result<String> {
    let line = |name| Ok(format!("{}  {name}\n", sha256(&fs::read(output().join(name))?)));
    PROGRAMS.into_iter().map(line).collect()
}

/// Writes a file, unless it has this content: a test may be reading it.
fn place(path: &Path, bytes: &[u8]) -> Result<()> {
    if !fs::read(path).is_ok_and(|old| old == bytes) {
        fs::write(path, bytes)?;
    }
    Ok(())
}

/// Returns the folder of a part. `build` fills it, unless it has done so with the same inputs: the
/// files in these folders of `plugins/script`, and this command.
fn cached(name: &str, inputs: &[&str], build: impl FnOnce(&Path) -> Result<()>) -> Result<PathBuf> {
    let mut files = BTreeSet::new();
    for folder in inputs {
        for entry in fs::read_dir(script().join(folder))? {
            files.insert(entry?.path());
        }
    }

    let mut hash = Sha256::new();
    hash.update(include_bytes!("interpreters.rs"));
    hash.update(include_bytes!("interpreters/sources.rs"));
    hash.update(include_bytes!("../../plugins/build/src/unwind.rs"));
    for file in files.iter().filter(|file| file.is_file()) {
        hash.update(fs::read(file)?);
    }
    let stamp = hex::encode(hash.finalize());

    let work = step::target().join("interpreters").join(name);
    if fs::read_to_string(work.join("stamp")).is_ok_and(|old| old == stamp) {
        return Ok(work);
    }

    println!("building {name} for recipes");
    if work.exists() {
        fs::remove_dir_all(&work)?;
    }
    fs::create_dir_all(&work)?;
    build(&work).with_context(|| format!("cannot build {name}"))?;
    fs::write(work.join("stamp"), stamp)?;
    Ok(work)
}

/// Copies the sources of a project into `work`, and applies the patches in a file of ours.
fn copy_patched(sources: &Path, project: &str, patches: &str, work: &Path) -> Result<()> {
    let mut copy = Command::new("cp");
    copy.arg("--recursive").arg(sources.join(project)).arg(work);
    step::run(copy)?;

    let patches: toml::Table = fs::read_to_string(script().join(patches))?.parse()?;
    for patch in patches.get("patch").and_then(toml::Value::as_array).into_iter().flatten() {
        let field = |name| patch.get(name).and_then(toml::Value::as_str).context(name);
        let file = field("file")?;
        let old = field("old")?;
        let text = fs::read_to_string(work.join(file))?;
        let count = text.matches(old).count();
        ensure!(count == 1, "a patch doesn't fit: {file} has {old:?} {count} times");
        fs::write(work.join(file), text.replace(old, field("new")?))?;
    }
    Ok(())
}

fn tool(name: &str) -> PathBuf {
    plugins::home().join("bin").join(name)
}

/// Returns the flags for all C files. Warnings in the headers of QuickJS aren't ours.
fn flags(sources: &Path) -> Vec<String> {
    let fixed = "--target=wasm32-wasi -O2 -DNDEBUG -D_GNU_SOURCE -mbulk-memory \
                 -mnontrapping-fptoint -mno-reference-types";
    let mut flags: Vec<String> = fixed.split_whitespace().map(str::to_owned).collect();
    flags.extend([
        format!("-DSTACK_BYTES={STACK_BYTES}"),
        format!("--sysroot={}", sources.join("usr").display()),
        format!("-isystem{}", sources.join("usr/include/wasm32-wasi").display()),
        format!("-isystem{}", sources.join("quickjs").display()),
        format!("-I{}", script().join("common").display()),
    ]);
    flags
}

/// Compiles a C file to an object in `work`, and returns that.
fn compile(sources: &Path, file: &Path, more: &[&str], work: &Path) -> Result<PathBuf> {
    let object = work.join(file.file_name().context("a source has a name")?).with_extension("o");
    let mut clang = Command::new(tool("clang"));
    clang.args(flags(sources)).args(more).arg("-c").arg(file).arg("-o").arg(&object);
    step::run(clang)?;
    Ok(object)
}

/// Links objects with the allocator and the C library. The stack comes first in the memory, so that
/// an overflow traps.
fn link(sources: &Path, objects: &[PathBuf], more: &[&str], module: &Path) -> Result<()> {
    let work = module.parent().context("a module has a folder")?;
    let heap = compile(sources, &script().join("common/heap.c"), &["-fno-builtin"], work)?;

    let mut link = Command::new(tool("wasm-ld"));
    link.args(["-flavor", "wasm", "--no-entry", "--strip-all", "--stack-first"]);
    link.arg(format!("-zstack-size={STACK_BYTES}"));
    // Without the export of the constructors, the linker would call them in every other export.
    link.args(["--export=__wasm_call_ctors", "--export=__stack_pointer"]).args(more);
    link.args(objects).arg(heap).arg(sources.join("usr/lib/wasm32-wasi/libc.a"));
    link.arg(sources.join("usr/lib/llvm-19/lib/clang/19/lib/wasi/libclang_rt.builtins-wasm32.a"));
    link.arg("-o").arg(module);
    step::run(link)
}

const QUICKJS_FILES: [&str; 4] = ["quickjs", "dtoa", "libregexp", "libunicode"];

fn compile_quickjs(sources: &Path, work: &Path) -> Result<()> {
    copy_patched(sources, "quickjs", "javascript/patches/quickjs.toml", work)?;
    for name in QUICKJS_FILES {
        compile(sources, &work.join(format!("quickjs/{name}.c")), &["-w"], work)?;
    }
    Ok(fs::remove_dir_all(work.join("quickjs"))?)
}

fn link_javascript(sources: &Path, quickjs: &Path, work: &Path) -> Result<()> {
    let own = script().join("javascript/interpreter.c");
    let mut objects = vec![compile(sources, &own, &["-Wall", "-Werror"], work)?];
    objects.extend(QUICKJS_FILES.map(|name| quickjs.join(format!("{name}.o"))));
    link(sources, &objects, &[], &work.join("javascript.wasm"))
}

fn link_python(sources: &Path, work: &Path) -> Result<()> {
    copy_patched(sources, "micropython", "python/patches.toml", work)?;
    let port = script().join("python");
    for name in ["mpconfigport.h", "interpreter.c", "compatible.c"] {
        fs::copy(port.join(name), work.join(name))?;
    }

    let mut make = Command::new("make");
    make.args(["--silent", "--jobs=2", "--file"]).arg(port.join("micropython.mk"));
    make.args(["TOP=micropython", "objects"]).arg(format!("PORT={}", port.display()));
    make.arg(format!("CC={}", tool("clang").display()));
    make.arg(format!("WASM_CFLAGS={}", flags(sources).join(" "))).current_dir(work);
    // Otherwise its version would have today's date, and the commit of the enclosing repository.
    make.env("SOURCE_DATE_EPOCH", "0").env("MICROPY_GIT_TAG", "v1.25.0");
    make.env("MICROPY_GIT_HASH", "none").env_remove("CFLAGS").env_remove("MAKEFLAGS");
    step::read(make)?;

    let mut objects = Vec::new();
    for folder in ["build", "build/py", "build/extmod"] {
        for entry in fs::read_dir(work.join(folder))? {
            objects.push(entry?.path());
        }
    }
    objects.retain(|file| file.extension().is_some_and(|extension| extension == "o"));
    objects.sort();
    objects.push(compile(sources, &port.join("longjmp.c"), &["-Wall", "-Werror"], work)?);
    // Both languages convert floats with this file of QuickJS.
    objects.push(compile(sources, &sources.join("quickjs/dtoa.c"), &["-w"], work)?);

    let linked = work.join("linked.wasm");
    link(sources, &objects, &["--export=unwinding"], &linked)?;

    // With the features of the whole workspace, so that its dependencies aren't compiled again.
    let helper = "quorate-recipe-build";
    let build = ["build", "--locked", "--quiet", "--workspace", "--bin", helper];
    step::run(step::cargo_command(&build))?;
    let mut unwind = Command::new(step::target().join("debug").join(helper));
    unwind.arg("--unwind").arg(linked).arg(work.join("python.wasm"));
    step::run(unwind)?;

    for folder in ["build", "micropython"] {
        fs::remove_dir_all(work.join(folder))?;
    }
    Ok(())
}

/// Bundles `transform.js` with Sucrase, and collects the licences of the packages in the bundle.
fn bundle_sucrase(work: &Path) -> Result<()> {
    let tools = script().join("javascript/tools");
    sdk::node::install(&tools, work)?;
    fs::copy(tools.join("transform.js"), work.join("transform.js"))?;

    let arguments = [
        "transform.js",
        "--bundle",
        "--minify",
        "--log-level=warning",
        "--metafile=bundled.json",
        "--outfile=typescript.js",
    ];
    step::run(sdk::node::command(work.join("node_modules/.bin/esbuild"), work, &arguments))?;

    let bundled: Value = serde_json::from_slice(&fs::read(work.join("bundled.json"))?)?;
    let inputs = bundled["inputs"].as_object().context("esbuild lists its inputs")?;
    let packages: BTreeSet<&str> = inputs.keys().filter_map(|file| package_of(file)).collect();
    let mut text = String::new();
    for package in packages {
        text += &licence(package, &work.join("node_modules").join(package).join("LICENSE"))?;
    }
    fs::write(work.join(LICENCES), text)?;
    Ok(fs::remove_dir_all(work.join("node_modules"))?)
}

/// Returns the npm package to which a file belongs.
fn package_of(file: &str) -> Option<&str> {
    let inside = file.strip_prefix("node_modules/")?;
    let (end, _) = inside.match_indices('/').nth(usize::from(inside.starts_with('@')))?;
    Some(&inside[..end])
}

fn licence(name: &str, file: &Path) -> Result<String> {
    let text = fs::read_to_string(file).with_context(|| format!("the licence of {name}"))?;
    Ok(format!("==== {name} ====\n\n{}\n\n", text.trim_end()))
}

fn licences(sources: &Path, typescript: &Path) -> Result<String> {
    let mut text = licence(sources::QUICKJS.name, &sources.join("quickjs/LICENSE"))?;
    text += &licence(sources::MICROPYTHON.name, &sources.join("micropython/LICENSE"))?;
    for library in sources::LIBRARIES {
        text += &licence(library, &sources.join("usr/share/doc").join(library).join("copyright"))?;
    }
    Ok(text + &fs::read_to_string(typescript.join(LICENCES))?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_belong_to_their_packages() {
        assert_eq!(package_of("node_modules/sucrase/dist/index.js"), Some("sucrase"));
        assert_eq!(package_of("node_modules/@scope/name/index.js"), Some("@scope/name"));
        assert_eq!(package_of("transform.js"), None);
    }
}
