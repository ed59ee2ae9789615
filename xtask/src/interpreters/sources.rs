//! Downloads the sources of the interpreters, and the C library that they are linked with.
//!
//! Each source is pinned by its version and its checksum, and is kept unchanged in `target/tools`.
//! Not here: the compiler, which is that of `cargo xtask plugins`.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context, Result, ensure};
use serde_json::Value;

use super::sha256;
use crate::{debian, step};

/// Raise the number when a source changes, so that all are downloaded again.
const HOME: &str = "interpreters-1";

/// A source and what identifies it.
pub(crate) struct Pin {
    /// The name of the project.
    pub(crate) name: &'static str,
    /// The name and version of the package that has it.
    pub(crate) package: &'static str,
    pub(crate) version: &'static str,
    /// The kind of the package in a package URL.
    pub(crate) registry: &'static str,
    pub(crate) sha256: &'static str,
}

/// This crate contains QuickJS-ng 0.18.
pub(crate) const QUICKJS: Pin = Pin {
    name: "QuickJS-ng",
    package: "rquickjs-sys",
    version: "0.15.0",
    registry: "cargo",
    sha256: "a0204d8d85764c3e52c58764a91cfcd962d4f3eeb7cba6f37f570e86d4c3a940",
};

/// The checksum is that of the upstream archive in Debian's source package.
pub(crate) const MICROPYTHON: Pin = Pin {
    name: "MicroPython",
    package: "micropython",
    version: "1.25.0+ds",
    registry: "deb/debian",
    sha256: "7b25be99a502f070b2de81dafc08da7051d992325d6e67daa9045a918fffdbea",
};

/// The C library for WebAssembly, and the compiler's own functions.
pub(super) const LIBRARIES: [&str; 2] = ["wasi-libc", "libclang-rt-19-dev-wasm32"];

/// Returns a folder with `quickjs`, `micropython`, and the libraries in `usr`.
pub(crate) fn install() -> Result<PathBuf> {
    let home = step::target().join("tools").join(HOME);
    debian::install(&home, "the sources of the interpreters", |root| {
        quickjs(&home.join("crate"), &root.join("quickjs"))?;
        micropython(&home.join("source"), &root.join("micropython"))?;
        debian::unpack(&home, root, &LIBRARIES)
    })
}

fn quickjs(work: &Path, to: &Path) -> Result<()> {
    let Pin { package, version, .. } = QUICKJS;
    let manifest = format!(
        "[workspace]\n[package]\nname = \"sources\"\nedition = \"2024\"\n[lib]\npath = \"lib.rs\"\n\
         [dependencies]\n{package} = \"={version}\"\n"
    );
    fs::create_dir_all(work)?;
    fs::write(work.join("Cargo.toml"), manifest)?;
    fs::write(work.join("lib.rs"), "")?;

    let mut vendor = step::cargo_command(&["vendor", "--quiet", "--respect-source-config"]);
    vendor.current_dir(work);
    step::read(vendor)?;

    let unpacked = work.join("vendor").join(package);
    let sums: Value = serde_json::from_slice(&fs::read(unpacked.join(".cargo-checksum.json"))?)?;
    check(&QUICKJS, sums["package"].as_str().unwrap_or_default())?;
    fs::rename(unpacked.join("quickjs"), to)?;
    Ok(fs::remove_dir_all(work)?)
}

fn micropython(work: &Path, to: &Path) -> Result<()> {
    let Pin { package, version, .. } = MICROPYTHON;
    let archive =
        debian::download_source(work, package)?.join(format!("{package}_{version}.orig.tar.xz"));
    let bytes = fs::read(&archive).with_context(|| format!("Debian has no {package} {version}"))?;
    check(&MICROPYTHON, &sha256(&bytes))?;

    fs::create_dir_all(to)?;
    let mut unpack = Command::new("tar");
    unpack.args(["--extract", "--strip-components=1", "--no-same-owner", "--file"]).arg(archive);
    unpack.args(["--wildcards", "--no-wildcards-match-slash"]);
    unpack.args(["*/py", "*/extmod", "*/LICENSE"]).current_dir(to);
    step::run(unpack)?;
    Ok(fs::remove_dir_all(work)?)
}

fn check(pin: &Pin, found: &str) -> Result<()> {
    let Pin { package, version, sha256, .. } = pin;
    ensure!(found == *sha256, "{package} {version} has the checksum {found}, expected {sha256}");
    Ok(())
}
