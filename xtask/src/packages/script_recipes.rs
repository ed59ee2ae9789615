//! Writes a recipe as a user does who has only Node or only Python: installs the server's package
//! in a system with nothing else, and types the commands of the manual.
//!
//! Not here: what scripts can do, which `plugins/script/tests` covers.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context, Result, ensure};

use super::{
    Place, copy, quiet,
    running::{DEV, Root, with_dev},
};
use crate::{debian, dist::base, step};

/// npm comes from its own registry, because Debian's package depends on Python.
const NPM: &str = "npm@10.9.2";

/// A user's machine, and what is different on it.
pub(super) struct Machine {
    /// The folder in `target/tools`. Raise its number when the packages change.
    tools: &'static str,
    debian_packages: &'static [&'static str],
    /// The value of `--lang`.
    language: &'static str,
    /// The beginning and the end of the name of the server's package.
    package: (&'static str, &'static str),
    /// Installs the package, which is the only file in `/packages`.
    install: &'static str,
    test: &'static str,
    /// The program of the other language.
    missing: &'static str,
}

pub(super) const NODE: Machine = Machine {
    tools: "only-node-1",
    debian_packages: &["nodejs"],
    language: "ts",
    package: ("quorate-server-", ".tgz"),
    install: "npm install --global --offline /packages/*",
    test: "npm test",
    missing: "python3",
};

pub(super) const PYTHON: Machine = Machine {
    tools: "only-python-2",
    debian_packages: &["python3", "python3-pip", "python3-pytest"],
    language: "py",
    package: ("quorate_server-", ".whl"),
    install: "python3 -m venv --without-pip --system-site-packages /environment \
              && python -m pip install --no-index /packages/*",
    test: "pytest",
    missing: "node",
};

impl Machine {
    /// Installs the system, unless it is there, and returns its root.
    pub(super) fn install_tools(&self) -> Result<PathBuf> {
        let home = step::target().join("tools").join(self.tools);
        debian::install(&home, "a system with one language", |root| {
            let installed = base::unpack_with(&home, root, self.debian_packages)?;
            if root.join("usr/bin/node").exists() {
                install_npm(root)?;
            } else {
                list_authorities(root)?;
            }
            Ok(installed)
        })
    }

    /// Takes the template from `recipe new` to a call in a cluster.
    pub(super) fn check(&self, place: &Place) -> Result<()> {
        let root = Root { path: place.work.join(self.tools), read_only: false };
        copy(&self.install_tools()?, &root.path)?;
        let run = |line: &str| quiet(shell(&root, line));
        for program in [self.missing, "cc", "clang", "cargo"] {
            ensure!(run(&format!("command -v {program}")).is_err(), "the system has {program}");
        }

        let package = place.package(self.package.0, self.package.1)?;
        let name = package.file_name().context("a package has a name")?;
        fs::create_dir(root.path.join("packages"))?;
        fs::copy(&package, root.path.join("packages").join(name))?;
        run(self.install)?;

        run(&format!("quorate recipe new limiter --lang {}", self.language))?;
        run(&format!("cd limiter && {}", self.test))?;
        run("cd limiter && quorate recipe build && quorate recipe sim --seeds 1000")?;

        let log = place.work.join(format!("{}.log", self.tools));
        with_dev(&log, shell(&root, &format!("exec quorate {}", DEV.join(" "))), |ready| {
            let endpoint = ready["endpoints"][0].as_str().context("it names its address")?;
            let run = |line: &str| {
                let mut command = shell(&root, &format!("cd limiter && {line}"));
                command.env("QUORATE_ENDPOINTS", endpoint);
                quiet(command)
            };

            run("quorate recipe install limiter.wasm && quorate recipe activate limiter")?;
            let answer = run(r#"quorate call limiter hit '{"key":"ann"}' --output json"#)?;
            ensure!(answer.contains(r#""allowed":true"#), "unexpected answer {answer}");
            Ok(())
        })
    }
}

fn install_npm(root: &Path) -> Result<()> {
    let mut install = Command::new("npm");
    install
        .args(["install", "--global", "--ignore-scripts", NPM, "--prefix"])
        .arg(root.join("usr"));
    quiet(install).map(drop)
}

/// Does what the package ca-certificates does when it is installed. pip doesn't start without it.
fn list_authorities(root: &Path) -> Result<()> {
    let mut certificates = Vec::new();
    for entry in fs::read_dir(root.join("usr/share/ca-certificates/mozilla"))? {
        certificates.extend(fs::read(entry?.path())?);
    }

    let folder = root.join("etc/ssl/certs");
    fs::create_dir_all(&folder)?;
    Ok(fs::write(folder.join("ca-certificates.crt"), certificates)?)
}

/// Returns a command that runs a line of the shell in the user's home folder.
fn shell(root: &Root, line: &str) -> Command {
    let script = format!("export HOME=/root PATH=/environment/bin:$PATH; cd; {line}");
    root.command("root:root", &["sh", "-c", &script])
}
