//! Downloads packages of Debian stable with the tools for the tests, and unpacks them without
//! installing them.
//!
//! apt runs with its own package lists, and checks every package against Debian's signed index.
//! Nothing outside the given folder is changed, no script of a package runs, and no root rights are
//! needed.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context, Result, bail};

use crate::step;

/// Debian 13 has ZooKeeper 3.9 and Curator 5, rustc 1.85 with a wasm32 library, and clang 19.
const SUITE: &str = "trixie";

/// Debian's keys. On another system they are in the package `debian-archive-keyring`.
const KEYS: &str = "/usr/share/keyrings/debian-archive-keyring.gpg";

/// Whether Debian's packages can be installed and run with `chroot` here: on a Debian system as
/// root.
pub(crate) fn can_run() -> bool {
    let is_root =
        || Command::new("id").arg("-u").output().is_ok_and(|output| output.stdout == b"0\n");
    cfg!(target_os = "linux") && step::has("apt-get") && is_root()
}

/// Whether [`install`] has completed in `home`.
pub(crate) fn is_installed(home: &Path) -> bool {
    home.join("packages.txt").is_file()
}

/// Installs packages into `home/root`, unless they are there, and returns that folder. `unpack`
/// fills it and returns the list of packages. An interrupted installation begins again.
pub(crate) fn install(
    home: &Path,
    what: &str,
    unpack: impl FnOnce(&Path) -> Result<String>,
) -> Result<PathBuf> {
    let root = home.join("root");
    if is_installed(home) {
        return Ok(root);
    }

    println!("installing {what} into {}", home.display());
    if home.exists() {
        fs::remove_dir_all(home)?;
    }
    fs::create_dir_all(&root)?;

    let installed = unpack(&root).with_context(|| {
        format!("can't install {what}; that needs apt (on Debian or Ubuntu), and its mirror once")
    })?;
    fs::write(home.join("packages.txt"), installed)?;
    Ok(root)
}

/// Writes a script that can be executed.
pub(crate) fn write_script(script: &Path, text: &str) -> Result<()> {
    fs::write(script, text)?;
    let mut executable = Command::new("chmod");
    executable.arg("755").arg(script);
    step::run(executable)
}

/// Downloads these packages into `home` and unpacks them into `root`, where dpkg then lists them as
/// installed. Returns the list of packages with checksums. Their dependencies are not added.
pub(crate) fn unpack(home: &Path, root: &Path, packages: &[&str]) -> Result<String> {
    unpack_by(&["download"], home, root, packages)
}

/// As [`unpack`], with everything that the packages depend on.
pub(crate) fn unpack_with_dependencies(
    home: &Path,
    root: &Path,
    packages: &[&str],
) -> Result<String> {
    let install = ["install", "--download-only", "--no-install-recommends", "--assume-yes"];
    unpack_by(&install, home, root, packages)
}

/// Downloads the files of a source package into a folder below `home`, and returns that folder.
pub(crate) fn download_source(home: &Path, package: &str) -> Result<PathBuf> {
    download("deb-src", &["source", "--download-only"], &home.join("apt"), &[package])
}

/// Runs a command of apt in `work`, with the index of this kind. Returns the folder of its files.
fn download(kind: &str, action: &[&str], work: &Path, packages: &[&str]) -> Result<PathBuf> {
    let lists = work.join("lists");
    let cache = work.join("cache");
    let debs = work.join("debs");
    for dir in [lists.join("partial"), cache.clone(), debs.join("partial")] {
        fs::create_dir_all(dir)?;
    }
    if !Path::new(KEYS).is_file() {
        bail!("{KEYS} is missing; the package debian-archive-keyring has it");
    }

    let sources = work.join("sources.list");
    fs::write(&sources, format!("{kind} [signed-by={KEYS}] {} {SUITE} main\n", mirror()))?;
    let status = work.join("status");
    fs::write(&status, "")?;

    let apt = |action: &[&str]| {
        let mut apt = Command::new("apt-get");
        apt.current_dir(&debs).args([
            "-qq",
            "-o",
            "APT::Sandbox::User=root",
            "-o",
            "Acquire::Retries=3",
        ]);
        apt.args(["-o", "Acquire::Languages=none", "-o", "Dir::Etc::SourceParts=/dev/null"]);
        for (key, path) in [
            ("Dir::Etc::SourceList", &sources),
            ("Dir::State::Lists", &lists),
            ("Dir::State::Status", &status),
            ("Dir::Cache", &cache),
            ("Dir::Cache::Archives", &debs),
        ] {
            apt.arg("-o").arg(format!("{key}={}", path.display()));
        }
        // There is no other user of these folders, and nothing is installed.
        apt.args(["-o", "Debug::NoLocking=1"]).args(action);
        apt
    };

    step::run(apt(&["update"]))?;
    let mut download = apt(action);
    download.args(packages);
    step::run(download)?;
    Ok(debs)
}

/// Unpacks what this command of apt downloads.
fn unpack_by(action: &[&str], home: &Path, root: &Path, packages: &[&str]) -> Result<String> {
    let work = home.join("apt");
    let debs = download("deb", action, &work, packages)?;

    let mut files: Vec<PathBuf> =
        fs::read_dir(&debs)?.map(|entry| Ok(entry?.path())).collect::<Result<_>>()?;
    files.retain(|file| file.extension().is_some_and(|end| end == "deb"));
    files.sort();
    let mut installed = String::new();
    for file in &files {
        let mut unpack = Command::new("dpkg-deb");
        unpack.arg("--extract").arg(file).arg(root);
        step::run(unpack)?;
        let mut describe = Command::new("dpkg-deb");
        describe.arg("--field").arg(file);
        installed += &format!(
            "Status: install ok installed\n{}\n",
            String::from_utf8(step::read(describe)?)?
        );
    }

    fs::create_dir_all(root.join("var/lib/dpkg"))?;
    fs::write(root.join("var/lib/dpkg/status"), installed)?;

    let sums = Command::new("sha256sum")
        .current_dir(&debs)
        .args(files.iter().filter_map(|file| file.file_name()))
        .output()?;
    fs::remove_dir_all(&work)?;
    Ok(String::from_utf8(sums.stdout)?)
}

/// Writes a script that starts a program in `root` with Debian's own loader and `libraries`,
/// independent of the libraries of this system.
pub(crate) fn script(
    root: &Path,
    script: &Path,
    libraries: &str,
    called: &str,
    program: &str,
    arguments: &str,
) -> Result<()> {
    let usr = root.join("usr");
    let loaders = fs::read_dir(usr.join("lib64")).or_else(|_| fs::read_dir(usr.join("lib")))?;
    let mut loaders = loaders.filter_map(|entry| Some(entry.ok()?.path()));
    let is_loader = |path: &PathBuf| {
        path.file_name().is_some_and(|name| name.to_string_lossy().starts_with("ld-linux"))
    };
    let loader =
        loaders.find(is_loader).context("Debian's loader is not among what was unpacked")?;

    let text = format!(
        "#!/bin/sh\nexec '{}' --library-path '{libraries}' --argv0 {called} '{}' {arguments} \"$@\"\n",
        loader.display(),
        usr.join(program).display()
    );
    if fs::read_to_string(script).is_ok_and(|old| old == text) {
        return Ok(());
    }
    write_script(script, &text)
}

/// Returns the Debian mirror that apt uses on this machine, if it is a Debian system.
fn mirror() -> String {
    let named =
        fs::read_to_string("/etc/apt/sources.list.d/debian.sources").ok().and_then(|text| {
            let line = text.lines().find(|line| line.starts_with("URIs:"))?;
            line.split_whitespace().nth(1).map(str::to_owned)
        });
    named.unwrap_or_else(|| "http://deb.debian.org/debian".into())
}
