//! The Node SDK: its tools, tests and packages.
//!
//! TypeScript, the types of Node and the linter come from npm, with the versions and checksums of
//! `sdk-node/tools/package-lock.json`. They are kept in `target/tools`.
//!
//! Not here: Node itself, which the machine must have. Without it the checks are skipped, but never
//! in CI.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context, Result};

use crate::{
    step,
    verify::{Report, run_tests},
};

/// The library that cargo builds, and the name under which the package loads it.
const LIBRARY: &str =
    if cfg!(target_os = "macos") { "libsdk_node.dylib" } else { "libsdk_node.so" };
const ADDON: &str = "quorate.node";

fn package() -> PathBuf {
    step::root().join("sdk-node")
}

/// The folder with the tools.
pub(crate) fn tools() -> PathBuf {
    step::target().join("tools").join("node-1")
}

/// Checks that this machine has Node.
pub(crate) fn require_node() -> Result<()> {
    let found = step::has("node") && step::has("npm");
    step::require(
        found,
        "`node` or `npm` is missing: the Node SDK and the web console's tests need 20.17 or later",
    )
}

pub(crate) fn command(program: impl AsRef<Path>, folder: &Path, args: &[&str]) -> Command {
    let mut command = Command::new(program.as_ref());
    command.args(args).current_dir(folder);
    command
}

/// Installs TypeScript and the linter into `target/tools`, unless these versions are there.
pub(crate) fn install_tools() -> Result<()> {
    require_node()?;
    install(&package().join("tools"), &tools())
}

/// Installs the packages of `wanted/package-lock.json` in `home`, unless these versions are there.
pub(crate) fn install(wanted: &Path, home: &Path) -> Result<()> {
    let lock = fs::read(wanted.join("package-lock.json"))?;
    // npm writes this file at the end of an installation.
    let installed = home.join("node_modules/.package-lock.json").is_file();
    if installed && fs::read(home.join("package-lock.json")).is_ok_and(|present| present == lock) {
        return Ok(());
    }
    println!("installing npm packages for tests into {}", home.display());
    fs::create_dir_all(home)?;
    fs::copy(wanted.join("package.json"), home.join("package.json"))?;
    fs::write(home.join("package-lock.json"), lock)?;
    let args = ["ci", "--ignore-scripts", "--no-audit", "--no-fund", "--loglevel=error"];
    step::run(command("npm", home, &args))
        .context("can't install npm packages for tests; npm needs its registry once")
}

/// Links the installed packages into the folder of a package that uses them.
pub(crate) fn link(modules: &Path, package: &Path) -> Result<()> {
    let link = package.join("node_modules");
    if fs::read_link(&link).is_ok_and(|linked| linked == modules) {
        return Ok(());
    }
    if link.is_symlink() {
        fs::remove_file(&link)?;
    }
    std::os::unix::fs::symlink(modules, &link)
        .with_context(|| format!("{} is in the way; remove it", link.display()))
}

/// Runs the linter and the type checker in the folder of a package.
pub(crate) fn lint(package: &Path, files: &[&str]) -> Result<()> {
    let modules = tools().join("node_modules");
    let mut linter =
        command(modules.join(".bin/biome"), package, &["check", "--error-on-warnings"]);
    linter.args(files);
    step::run(linter)?;
    let mut types =
        command(modules.join(".bin/tsc"), package, &["--project", "tsconfig.json", "--typeRoots"]);
    types.arg(modules.join("@types"));
    step::run(types)
}

/// Runs the linter, the type checker and the tests against the native part that [`super::build`]
/// makes.
pub(crate) fn verify(report: &mut Report) -> Result<()> {
    install_tools()?;
    let built = super::build()?;
    let package = package();
    let modules = tools().join("node_modules");
    place_native_part(&built)?;
    // The provider for OpenFeature needs OpenFeature's own package, as in an app.
    link(&modules, &package)?;

    lint(&package, &[])?;
    let mut tests = command("node", &package, &["test/run.js"]);
    tests.env("QUORATE_BIN", built.join("quorate"));
    run_tests("node", tests, report)
}

/// Copies the native part from the folder `built` into the package.
pub(crate) fn place_native_part(built: &Path) -> Result<()> {
    // A program that has loaded the old file keeps it.
    let new = package().join(format!("{ADDON}.new"));
    fs::copy(built.join(LIBRARY), &new)?;
    fs::rename(new, package().join(ADDON))?;
    Ok(())
}

/// Makes npm packages that install without Rust, in `folder`: `quorate`, and the native part for
/// this platform.
pub(crate) fn make_packages(folder: &Path) -> Result<()> {
    require_node()?;
    let args = [
        "rustc",
        "--locked",
        "--profile",
        "dist",
        "--package",
        "sdk-node",
        "--",
        "-C",
        "strip=symbols",
    ];
    step::run(step::cargo_command(&args))?;
    let mut pack = command("node", &package(), &["scripts/pack.js"]);
    pack.arg(step::target().join("dist").join(LIBRARY)).arg(folder);
    step::run(pack)
}
