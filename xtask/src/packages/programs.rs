//! Tests of the packages that only contain the program: the archive, the wheel and the npm package.
//!
//! Each is installed with the program that users install it with, without a network, and then runs
//! `quorate dev`.

use std::{
    env::consts,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context, Result, ensure};

use super::{
    Place, quiet,
    running::{DEV, try_dev},
    unpack,
};
use crate::{dist::VERSION, sdk};

/// Unpacks the archive and looks whether everything is in it.
pub(super) fn archive(place: &Place) -> Result<()> {
    quiet(unpack(&place.package("quorate-", ".tar.zst")?, &place.folder("archive")?))?;
    let folder = unpacked(place);
    let version = command(&folder.join("bin/quorate"), &["--version"]);
    let version = quiet(version)?;
    ensure!(version.trim() == format!("quorate {VERSION}"), "unexpected version {version:?}");

    for file in [
        "LICENSE",
        "README",
        "quorate.toml",
        "lib/systemd/system/quorate.service",
        "share/bash-completion/completions/quorate",
        "share/fish/vendor_completions.d/quorate.fish",
        "share/man/man1/quorate.1.gz",
        "share/quorate/interpreters/LICENSES.txt",
        "share/quorate/interpreters/javascript.wasm",
        "share/quorate/interpreters/python.wasm",
        "share/quorate/interpreters/typescript.js",
        "share/zsh/site-functions/_quorate",
    ] {
        let size = folder.join(file).metadata().with_context(|| file.to_owned())?.len();
        ensure!(size > 0, "{file} is empty");
    }
    Ok(())
}

/// Installs the wheel into a virtual environment.
pub(super) fn wheel(place: &Place) -> Result<()> {
    sdk::python::require_python()?;
    let home = place.folder("wheel")?.join("environment");
    // Without pip: installing it takes longer than all the rest. That of the SDK's tools installs
    // the wheel.
    let mut create = Command::new("python3");
    create.args(["-m", "venv", "--without-pip"]).arg(&home);
    quiet(create)?;
    let mut install = sdk::python::pip()?;
    install.arg("--python").arg(home.join("bin/python"));
    install
        .args(["install", "--quiet", "--no-index"])
        .arg(place.package("quorate_server-", ".whl")?);
    quiet(install)?;
    let program = home.join("bin/quorate");
    try_dev(&place.work.join("wheel.log"), command(&program, &DEV), |arguments| {
        command(&program, arguments)
    })
}

/// Runs the npm package with `npx`, as the docs say.
pub(super) fn npm(place: &Place) -> Result<()> {
    sdk::node::require_node()?;
    let package = place.package("quorate-server-", ".tgz")?;
    let name = package.file_name().context("a package has a name")?.to_string_lossy();
    // npx takes an absolute path for a program.
    let mut dev = command(Path::new("npx"), &["--yes", &format!("./{name}")]);
    dev.args(DEV).current_dir(place.dist()).env("npm_config_cache", place.folder("npm")?);
    for (setting, value) in
        [("offline", "true"), ("update_notifier", "false"), ("loglevel", "error")]
    {
        dev.env(format!("npm_config_{setting}"), value);
    }
    // Starting npx takes seconds, so other commands use the program in the archive.
    let program = unpacked(place).join("bin/quorate");
    try_dev(&place.work.join("npm.log"), dev, |arguments| command(&program, arguments))
}

fn command(program: &Path, arguments: &[&str]) -> Command {
    let mut command = Command::new(program);
    command.args(arguments);
    command
}

/// Returns the folder in the archive after it was unpacked.
fn unpacked(place: &Place) -> PathBuf {
    place.work.join("archive").join(format!("quorate-{VERSION}-linux-{}", consts::ARCH))
}
