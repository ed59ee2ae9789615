//! The Python SDK: its tools, tests and package.
//!
//! pytest, mypy, ruff, maturin and kazoo come from PyPI, with the versions and checksums of
//! `sdk-python/requirements-test.txt`. They are kept in `target/tools`.
//!
//! Not here: Python itself, which the machine must have. Without it the checks are skipped, but
//! never in CI.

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

/// The library that cargo builds, and the name under which Python loads it.
const LIBRARY: &str =
    if cfg!(target_os = "macos") { "libsdk_python.dylib" } else { "libsdk_python.so" };
const MODULE: &str = "python/quorate/_native.abi3.so";

/// Succeeds if Python is new enough and can make virtual environments.
const CHECK: &str = "import ensurepip, sys, venv; sys.exit(sys.version_info < (3, 11))";

fn package() -> PathBuf {
    step::root().join("sdk-python")
}

/// The folder with the tools.
fn tools() -> PathBuf {
    step::target().join("tools").join("python-1")
}

/// Checks that this machine has Python.
pub(crate) fn require_python() -> Result<()> {
    let found = Command::new("python3")
        .args(["-c", CHECK])
        .output()
        .is_ok_and(|output| output.status.success());
    step::require(
        found,
        "`python3` is missing or too old: the Python SDK needs 3.11 or later with the module venv",
    )
}

/// A tool that runs in the package's folder. Its caches are in `target/tools`.
pub(crate) fn tool(name: &str, args: &[&str]) -> Command {
    let mut command = Command::new(tools().join("bin").join(name));
    let caches = tools().join("caches");
    command.args(args).current_dir(package());
    for (variable, folder) in
        [("MYPY_CACHE_DIR", "mypy"), ("RUFF_CACHE_DIR", "ruff"), ("PYTHONPYCACHEPREFIX", "python")]
    {
        command.env(variable, caches.join(folder));
    }
    command
}

/// Installs pytest, mypy, ruff, maturin and kazoo into `target/tools`, unless these versions are
/// there.
pub(crate) fn install_tools() -> Result<()> {
    require_python()?;
    install(&package().join("requirements-test.txt"), &tools())
}

/// Makes a virtual environment in `home` with the packages of the file `wanted`, unless these
/// versions are there.
pub(super) fn install(wanted: &Path, home: &Path) -> Result<()> {
    let requirements = fs::read(wanted)?;
    let installed = home.join("installed.txt");
    if fs::read(&installed).is_ok_and(|present| present == requirements) {
        return Ok(());
    }

    println!("installing Python packages for tests into {}", home.display());
    let mut venv = Command::new("python3");
    venv.args(["-m", "venv", "--clear"]).arg(home);
    step::run(venv)?;

    let options = ["--quiet", "--disable-pip-version-check", "--no-input", "--no-deps"];
    let mut install = Command::new(home.join("bin/python"));
    install.args(["-m", "pip", "install"]);
    install.args(options).args(["--require-hashes", "--only-binary=:all:", "-r"]).arg(wanted);
    step::run(install).context("can't install Python packages for tests; pip needs PyPI once")?;
    fs::write(installed, requirements)?;
    Ok(())
}

/// The tests that need a virtual display, and so root.
const DESKTOP_TESTS: &str = "tests/test_desktop.py";

/// The step `python`: the linters, the type checker and the tests.
pub(crate) fn verify(report: &mut Report) -> Result<()> {
    let mut tests = pytest()?;
    step::run(tool("ruff", &["check", "--quiet"]))?;
    step::run(tool("ruff", &["format", "--check", "--quiet"]))?;
    step::run(tool("mypy", &["--no-error-summary"]))?;

    tests.args(["--ignore", DESKTOP_TESTS]);
    run_tests("python", tests, report)
}

/// The step `desktop`: the example with a window.
pub(crate) fn verify_desktop(report: &mut Report) -> Result<()> {
    let display = super::display::install_tools()?;
    let mut tests = pytest()?;
    tests.arg(DESKTOP_TESTS).env("QUORATE_TEST_DISPLAY", display);
    run_tests("desktop", tests, report)
}

/// Puts the native part that [`super::build`] makes into the package, and returns the command that
/// tests it.
pub(crate) fn pytest() -> Result<Command> {
    install_tools()?;
    let built = super::build()?;
    place_native_part(&built)?;

    // The summary names the tests that have failed or were skipped.
    let mut tests = tool("pytest", &["-p", "no:cacheprovider", "-rfEs"]);
    tests.env("QUORATE_BIN", built.join("quorate"));
    Ok(tests)
}

/// Copies the native part from the folder `built` into the package.
pub(crate) fn place_native_part(built: &Path) -> Result<()> {
    // A program that has loaded the old file keeps it.
    let new = package().join(format!("{MODULE}.new"));
    fs::copy(built.join(LIBRARY), &new)?;
    fs::rename(new, package().join(MODULE))?;
    Ok(())
}

/// Returns pip, which installs packages into other environments with `--python`.
pub(crate) fn pip() -> Result<Command> {
    install_tools()?;
    Ok(tool("python", &["-m", "pip", "--disable-pip-version-check", "--no-input"]))
}

/// Makes the wheel for this platform in `folder`. It installs without Rust.
pub(crate) fn make_package(folder: &Path) -> Result<()> {
    install_tools()?;
    let mut wheel = tool("maturin", &["build", "--profile", "dist", "--locked", "--out"]);
    // Without this variable maturin downloads a whole toolchain if it doesn't find cargo.
    wheel.arg(folder).env("MATURIN_NO_INSTALL_RUST", "1");
    step::run(wheel)
}
