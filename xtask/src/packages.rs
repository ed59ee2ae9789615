//! The step `packages` of `cargo xtask verify`: makes the packages of the server from the binary of
//! the tests, installs each of them in a clean place, and uses it there.
//!
//! Debian's package and the container image run with `chroot`, in copies of a small Debian system
//! and of the image's own files. Mounts belong to the process that needs them, so none is left.
//! Servers listen on free ports of 127.0.0.1.
//!
//! Not here: making the packages (`dist.rs`), and systemd and Docker themselves, which run in no
//! test: the service is started like its unit says.

mod chart;
mod debian_package;
mod image;
mod monitoring;
mod programs;
mod running;
mod script_recipes;

use std::{
    fs,
    panic::resume_unwind,
    path::{Path, PathBuf},
    process::Command,
    thread,
    time::Instant,
};

use anyhow::{Context, Result, ensure};

use crate::{
    debian,
    dist::{self, Effort, base},
    sdk, step,
    verify::Report,
};

pub(crate) use running::free_ports;

/// Installs the system in which the tests run.
pub(crate) fn install_tools() -> Result<()> {
    step::require(
        debian::can_run(),
        "the packages are made and tested on Debian or Ubuntu, as root",
    )?;
    base::install()?;
    script_recipes::NODE.install_tools()?;
    script_recipes::PYTHON.install_tools()?;
    monitoring::install()?;
    chart::install().map(drop)
}

/// Makes and tests all packages.
pub(crate) fn verify(report: &mut Report) -> Result<()> {
    timed("no feature for tests is turned on", dist::check_features)?;
    install_tools()?;
    let built = sdk::build()?;

    let place = Place { work: step::target().join("packages-test") };
    if place.work.exists() {
        fs::remove_dir_all(&place.work)?;
    }

    timed("all packages are made", || {
        dist::server(&built.join("quorate"), &place.dist(), Effort::Fast)
    })?;
    timed("no other processor has a package of the same name", || check_names(&place))?;
    timed("the checksums are right", || {
        // One small file is enough to know that other programs understand the list.
        let folder = place.folder("checksums")?;
        fs::copy(
            place.package("quorate-helm-", ".tgz")?,
            folder.join(format!("quorate-helm-{}.tgz", dist::VERSION)),
        )?;
        dist::write_checksums(&folder)?;
        let mut check = Command::new("sha256sum");
        check.args(["--check", "--strict", dist::CHECKSUMS]).current_dir(folder);
        quiet(check).map(drop)
    })?;
    timed("the unit and the chart are valid", || {
        debian_package::check_unit(&place, report)?;
        chart::check(&place, report)
    })?;
    timed("the alert rules", || monitoring::check(&place, &built.join("quorate")))?;

    // Half of the time is waiting, so two tests run at the same time.
    thread::scope(|scope| {
        let debian = scope.spawn(|| {
            timed("the Debian package", || debian_package::check(&place))?;
            timed("a recipe with only Node", || script_recipes::NODE.check(&place))
        });
        let others = timed("the archive", || programs::archive(&place))
            .and_then(|()| timed("the wheel", || programs::wheel(&place)))
            .and_then(|()| timed("the npm package", || programs::npm(&place)))
            .and_then(|()| timed("the container image", || image::check(&place)))
            .and_then(|()| {
                timed("a recipe with only Python", || script_recipes::PYTHON.check(&place))
            });
        let debian = debian.join().unwrap_or_else(|panic| resume_unwind(panic));
        others.and(debian)
    })?;

    Ok(fs::remove_dir_all(&place.work)?)
}

/// Checks that every package but the chart has the processor in its name. A release has the
/// packages of all platforms in one folder.
fn check_names(place: &Place) -> Result<()> {
    let parts = ["x86_64", "amd64", "x64", "aarch64", "arm64", "quorate-helm-"];
    for entry in fs::read_dir(place.dist())? {
        let name = entry?.file_name().to_string_lossy().into_owned();
        ensure!(parts.iter().any(|&part| name.contains(part)), "{name} names no processor");
    }
    Ok(())
}

fn timed(what: &str, check: impl FnOnce() -> Result<()>) -> Result<()> {
    let start = Instant::now();
    check().with_context(|| what.to_owned())?;
    println!("  {what}: {:.1} s", start.elapsed().as_secs_f64());
    Ok(())
}

/// The folder of a run.
struct Place {
    work: PathBuf,
}

impl Place {
    fn dist(&self) -> PathBuf {
        self.work.join("dist")
    }

    /// Returns a new folder.
    fn folder(&self, name: &str) -> Result<PathBuf> {
        let folder = self.work.join(name);
        fs::create_dir_all(&folder)?;
        Ok(folder)
    }

    /// Returns the package whose name begins and ends like this.
    fn package(&self, beginning: &str, end: &str) -> Result<PathBuf> {
        let mut found = Vec::new();
        for entry in fs::read_dir(self.dist())? {
            let name = entry?.file_name().to_string_lossy().into_owned();
            if name.starts_with(beginning) && name.ends_with(end) {
                found.push(name);
            }
        }
        ensure!(found.len() == 1, "expected one package {beginning}*{end}, found {found:?}");
        Ok(self.dist().join(&found[0]))
    }
}

/// Runs a command and returns what it prints. The error has all its output.
fn quiet(mut command: Command) -> Result<String> {
    let shown = step::show(&command);
    let output = command.output().with_context(|| format!("cannot start `{shown}`"))?;
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    let errors = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "`{shown}` failed: {}\n{text}{errors}", output.status);
    Ok(text)
}

/// Copies a folder with everything in it. The copy takes no space where the file system can share
/// it.
fn copy(from: &Path, to: &Path) -> Result<()> {
    let mut copy = Command::new("cp");
    copy.args(["--archive", "--reflink=auto"]).arg(from).arg(to);
    quiet(copy).map(drop)
}

/// Returns a command that unpacks a tar archive with its modes and owners.
fn unpack(archive: &Path, folder: &Path) -> Command {
    let mut tar = Command::new("tar");
    tar.args(["--extract", "--preserve-permissions", "--same-owner", "--file"]).arg(archive);
    tar.arg("--directory").arg(folder);
    tar
}
