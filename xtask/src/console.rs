//! The web console and `quorate/web` in a real browser:
//! `server/console-tests`, with Debian's Chromium and nginx.
//!
//! Chromium and all that it needs are unpacked into `target/tools` and run with `chroot`, so that
//! nothing is installed on the machine. Playwright drives it; its version is fixed in
//! `server/console-tests/package-lock.json`. The linter and the type checker are those of the Node
//! SDK.
//!
//! Not here: the routes, which are tested in Rust (`server/tests/cluster/console.rs`).

use std::{
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context, Result};

use crate::{
    debian,
    sdk::{self, node},
    step,
    verify::{Report, run_tests},
};

/// Raise the number when the packages or the script change, so that they are installed again.
const CHROMIUM: &str = "chromium-1";

/// Like [`CHROMIUM`], for the proxy.
const NGINX: &str = "nginx-1";

/// The files with tests that the step `console` runs.
const TESTS: &[&str] =
    &["console.test.mjs", "console-actions.test.mjs", "console-texts.test.mjs", "web.test.mjs"];

/// Without fonts there would be no text.
const PACKAGES: &[&str] = &["chromium", "fonts-dejavu-core"];

/// Starts Chromium. The mounts belong to its process alone. Profiles in `/tmp` are those of this
/// machine.
const START: &str = r#"#!/bin/sh
exec unshare --mount --propagation private sh -euc '
for folder in dev proc sys tmp; do mount --rbind "/$folder" "$0/$folder"; done
exec chroot "$0" /usr/lib/chromium/chromium "$@"
' "$(dirname "$0")/root" "$@"
"#;

fn package() -> PathBuf {
    step::root().join("server/console-tests")
}

/// The folder with Playwright.
fn packages() -> PathBuf {
    step::target().join("tools").join("console-1")
}

/// Installs Playwright, Chromium and nginx into `target/tools`, unless they are there.
pub(crate) fn install_tools() -> Result<()> {
    install_packages()?;
    install_chromium()?;
    install_nginx().map(drop)
}

fn install_packages() -> Result<()> {
    node::install_tools()?;
    node::install(&package(), &packages())
}

/// Returns the program that starts Chromium.
fn install_chromium() -> Result<PathBuf> {
    let home = step::target().join("tools").join(CHROMIUM);
    let script = home.join("start.sh");
    if !debian::is_installed(&home) && !debian::can_run() {
        step::require(
            step::has("chromium"),
            "Chromium is missing, and installing it needs Debian's apt and root",
        )?;
        return Ok("chromium".into());
    }
    debian::install(&home, "Chromium", |root| {
        debian::write_script(&script, START)?;
        debian::unpack_with_dependencies(&home, root, PACKAGES)
    })?;
    Ok(script)
}

/// Returns the program that starts nginx.
fn install_nginx() -> Result<PathBuf> {
    let home = step::target().join("tools").join(NGINX);
    if !debian::is_installed(&home) && !step::has("apt-get") {
        step::require(step::has("nginx"), "nginx is missing, and installing it needs apt")?;
        return Ok("nginx".into());
    }

    let unpack = |root: &Path| debian::unpack_with_dependencies(&home, root, &["nginx"]);
    let root = debian::install(&home, "nginx", unpack)?;
    let libraries = root.join("usr/lib").join(format!("{}-linux-gnu", std::env::consts::ARCH));
    let script = home.join("start.sh");
    debian::script(&root, &script, &libraries.display().to_string(), "nginx", "sbin/nginx", "")?;
    Ok(script)
}

/// Returns the full path of a program on the search path, because Playwright needs it.
fn full_path(program: &Path) -> Result<PathBuf> {
    if program.is_absolute() {
        return Ok(program.to_owned());
    }
    let folders = std::env::var_os("PATH").unwrap_or_default();
    let found = std::env::split_paths(&folders)
        .map(|folder| folder.join(program))
        .find(|path| path.is_file());
    found.with_context(|| format!("{} is not on the search path", program.display()))
}

/// Runs the linter and the type checker on the page and its tests, then the tests in Chromium.
pub(crate) fn verify(report: &mut Report) -> Result<()> {
    let mut tests = tests(TESTS)?;
    tests.env("QUORATE_NGINX", install_nginx()?);
    node::lint(&package(), &[".", "../node/src/http/console/page"])?;
    run_tests("console", tests, report)
}

/// Installs the tools, builds the server, and returns the command that runs these files of tests.
pub(crate) fn tests(files: &[&str]) -> Result<Command> {
    install_packages()?;
    node::link(&packages().join("node_modules"), &package())?;
    let chromium = install_chromium()?;
    let built = sdk::build()?;

    let mut tests = node::command("node", &package(), &["--test", "--test-reporter=spec"]);
    tests.args(files);
    tests.env("QUORATE_BIN", built.join("quorate")).env("QUORATE_CHROMIUM", full_path(&chromium)?);
    Ok(tests)
}
