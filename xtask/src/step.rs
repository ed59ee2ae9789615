//! Runs other programs. Each command is printed, and if it fails, the error names it.
//!
//! Everything runs in the repository's root with the locked dependencies and the default target
//! directory, so that all commands share one build. Not here: the commands themselves (`verify.rs`,
//! `fix.rs`).

use std::{
    ffi::{OsStr, OsString},
    fmt,
    path::{Path, PathBuf},
    process::{Command, Stdio},
};

use anyhow::{Context, Result, bail};

/// The repository's root.
pub(crate) fn root() -> PathBuf {
    // Cargo sets the variable for `cargo run`. The compiled-in value is for a binary that was
    // started by hand.
    let manifest =
        std::env::var_os("CARGO_MANIFEST_DIR").unwrap_or_else(|| env!("CARGO_MANIFEST_DIR").into());
    let manifest = PathBuf::from(manifest);
    manifest.parent().map_or_else(|| manifest.clone(), Path::to_path_buf)
}

/// The target directory, which cargo's own variable can change.
pub(crate) fn target() -> PathBuf {
    std::env::var_os("CARGO_TARGET_DIR")
        .map_or_else(|| root().join("target"), |dir| root().join(dir))
}

/// The cargo that has started this program.
pub(crate) fn cargo() -> OsString {
    std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into())
}

/// Whether this is CI, where missing tools are errors and nothing is skipped.
pub(crate) fn in_ci() -> bool {
    std::env::var("CI").is_ok_and(|value| value == "true" || value == "1")
}

/// The error of a check that needs something that this machine lacks. The check is skipped, except
/// in CI.
#[derive(Debug)]
pub(crate) struct Missing(String);

impl Missing {
    pub(crate) fn new(why: impl Into<String>) -> Self {
        Self(why.into())
    }
}

impl fmt::Display for Missing {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(&self.0)
    }
}

impl std::error::Error for Missing {}

/// Fails with [`Missing`] unless something is present.
pub(crate) fn require(is_present: bool, why: &str) -> Result<()> {
    if is_present { Ok(()) } else { Err(Missing::new(why).into()) }
}

/// Makes the nodes of a test share their compiled recipes in the target directory, instead of the
/// user's cache.
pub(crate) fn use_test_cache(command: &mut Command) {
    command.env("QUORATE_CACHE_DIR", target().join("test-cache"));
}

/// Returns a cargo command for the repository's root.
pub(crate) fn cargo_command(args: &[&str]) -> Command {
    let mut command = cargo_tool(cargo());
    command.args(args);
    command
}

/// Returns a command for cargo, or for a program that starts it. It doesn't inherit the variables
/// that `cargo run` has set for this program, because they would make build scripts run again.
pub(crate) fn cargo_tool(program: impl AsRef<OsStr>) -> Command {
    let mut command = Command::new(program);
    command.current_dir(root());
    for (name, _) in std::env::vars_os() {
        let ours = name.to_str().is_some_and(|name| {
            name.starts_with("CARGO_MANIFEST_") || name.starts_with("CARGO_PKG_")
        });
        if ours {
            command.env_remove(name);
        }
    }
    command
}

/// Builds the server as it is packaged, and returns its path.
pub(crate) fn shipped() -> Result<PathBuf> {
    run(cargo_command(&[
        "build",
        "--locked",
        "--profile",
        "dist",
        "--package",
        "quorate-server",
        "--bin",
        "quorate",
    ]))?;
    Ok(target().join("dist/quorate"))
}

/// Writes a copy of the server that contains the compiled standard recipes, as in the packages.
pub(crate) fn precompile(server: &Path, copy: &Path) -> Result<()> {
    if copy.exists() {
        std::fs::remove_file(copy)?;
    }
    let mut precompile = Command::new(server);
    precompile.args(["debug", "precompile"]).arg(copy);
    read(precompile).map(drop)
}

/// Whether this machine has a program.
pub(crate) fn has(tool: &str) -> bool {
    let found =
        Command::new(tool).arg("--version").stdout(Stdio::null()).stderr(Stdio::null()).status();
    found.is_ok_and(|status| status.success())
}

/// Runs a command and checks that it succeeds.
pub(crate) fn run(mut command: Command) -> Result<()> {
    let command_line = show(&command);
    let status = command.status().with_context(|| format!("cannot start `{command_line}`"))?;
    if !status.success() {
        bail!("`{command_line}` failed: {status}");
    }
    Ok(())
}

/// Returns a command as it would be typed.
pub(crate) fn show(command: &Command) -> String {
    let program = Path::new(command.get_program()).file_name().unwrap_or(command.get_program());
    let mut line = program.to_string_lossy().into_owned();
    for arg in command.get_args() {
        line.push(' ');
        line.push_str(&arg.to_string_lossy());
    }
    line
}

/// Runs a command and returns what it prints to standard output.
pub(crate) fn read(mut command: Command) -> Result<Vec<u8>> {
    let shown = show(&command);
    let output = command
        .stderr(Stdio::inherit())
        .output()
        .with_context(|| format!("cannot start `{shown}`"))?;
    if !output.status.success() {
        bail!("`{shown}` failed: {}", output.status);
    }
    Ok(output.stdout)
}
