//! `cargo xtask dist`: makes everything that users can install, in `target/dist`.
//!
//! All packages of the server contain the same binary. It is built once, and its symbols go into a
//! file of their own. Cargo uses the same folder for the profile `dist`; packages are the files
//! whose names have a version. At the end come an SBOM and the checksums of all files. One file
//! here for each format.
//!
//! Not here: the packages of the SDKs (`sdk.rs`), uploading, and packages for other platforms than
//! this one (.github/workflows/release.yml runs this command on each of them).

use std::{
    env::consts,
    fs,
    path::{Path, PathBuf},
    rc::Rc,
};

use anyhow::{Context, Result, bail, ensure};
use sha2::{Digest, Sha256};

use crate::{sdk, step};

mod archive;
pub(crate) mod base;
mod binary;
mod contents;
mod deb;
mod image;
mod npm;
mod sbom;
mod wheel;

use binary::Binary;
use contents::Contents;

/// The version of all packages.
pub(crate) const VERSION: &str = env!("CARGO_PKG_VERSION");

const SUMMARY: &str =
    "Distributed locks, leader election, queues and configuration: the server and its command line";
const HOME: &str = "https://github.com/quorate/quorate";

/// Arguments of `cargo xtask dist`.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// What to package; by default everything.
    #[command(subcommand)]
    what: Option<What>,
}

#[derive(Debug, clap::Subcommand)]
enum What {
    /// The server with its command line: archive, Debian package, wheel, npm package, container
    /// image, Helm chart.
    Server {
        /// Package this binary instead of building one.
        #[arg(long, value_name = "FILE")]
        binary: Option<PathBuf>,
    },
    /// The SDKs.
    Sdks,
}

/// How much time compressing may take.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Effort {
    /// As little as possible, for tests.
    Fast,
    /// Minutes, for small packages.
    Small,
}

/// Everything that the formats need to know.
struct Release {
    binary: Binary,
    contents: Contents,
    effort: Effort,
    /// Where the packages go.
    folder: PathBuf,
    /// For temporary files.
    work: PathBuf,
}

/// The names that package formats have for this machine's processor.
struct Processor {
    debian: &'static str,
    /// In Go, and so for containers.
    go: &'static str,
    node: &'static str,
}

impl Processor {
    fn this() -> Result<Self> {
        Ok(match consts::ARCH {
            "x86_64" => Self { debian: "amd64", go: "amd64", node: "x64" },
            "aarch64" => Self { debian: "arm64", go: "arm64", node: "arm64" },
            other => {
                bail!("there are no packages for {other}; build from source (docs/installation.md)")
            }
        })
    }
}

/// Makes the packages that were asked for.
pub(crate) fn run(args: &Args) -> Result<()> {
    check_features()?;
    let folder = step::target().join("dist");
    fs::create_dir_all(&folder)?;

    match &args.what {
        None => {
            // Packages of an earlier version would match the patterns in the docs, such as
            // `quorate_*.deb`.
            for (name, _) in packages_in(&folder)? {
                fs::remove_file(folder.join(name))?;
            }
            server(&step::shipped()?, &folder, Effort::Small)?;
            sdk::make_packages(&folder)?;
        }
        Some(What::Server { binary }) => {
            let binary = binary.clone().map_or_else(step::shipped, Ok)?;
            server(&binary, &folder, Effort::Small)?;
        }
        Some(What::Sdks) => sdk::make_packages(&folder)?,
    }

    write_checksums(&folder)?;
    println!("packages are in {}:", folder.display());
    for (name, bytes) in packages_in(&folder)? {
        println!("  {:>7.1} MB  {name}", bytes as f64 / 1e6);
    }
    Ok(())
}

/// Packages a binary of the server into `folder`.
///
/// Errors: a missing tool or binary, with the next step.
pub(crate) fn server(built: &Path, folder: &Path, effort: Effort) -> Result<()> {
    ensure!(
        cfg!(target_os = "linux"),
        "the server runs only on Linux; here, `cargo xtask dist sdks` makes the SDKs"
    );

    fs::create_dir_all(folder)?;
    let work = step::target().join("dist-work");
    if work.exists() {
        fs::remove_dir_all(&work)?;
    }
    fs::create_dir_all(&work)?;

    let symbols = folder.join(format!("quorate-{VERSION}-{}-{}.debug", consts::OS, consts::ARCH));
    let binary = binary::split(built, &work, &symbols, effort)?;
    let contents = contents::collect(&binary, &work)?;
    let release =
        Release { binary, contents, effort, folder: folder.to_path_buf(), work: work.clone() };

    archive::make(&release)?;
    deb::make(&release).context("the Debian package can't be made")?;
    wheel::make(&release)?;
    npm::make(&release)?;
    image::make(&release).context("the container image can't be made")?;
    archive::make_chart(&release)?;
    sbom::write(&folder.join(format!("quorate-{VERSION}-linux-{}.cdx.json", consts::ARCH)))?;
    Ok(fs::remove_dir_all(work)?)
}

/// Checks that the packages are built without the features that only tests may have.
pub(crate) fn check_features() -> Result<()> {
    for package in ["quorate-server", "sdk-python", "sdk-node", "sdk-swift"] {
        let mut tree =
            step::cargo_command(&["tree", "--locked", "--package", package, "--edges", "normal"]);
        tree.args(["--prefix", "none", "--format", "{p} {f}"]);
        if let Some(line) = with_test_feature(&String::from_utf8(step::read(tree)?)?) {
            bail!(
                "{package} would be packaged with a feature for tests: {line}; turn it on in dev-dependencies only"
            );
        }
    }
    Ok(())
}

/// Finds a crate of this project with a feature for tests, in lines such as
/// `quorate-tree v0.2.0 (/path) a,b`.
fn with_test_feature(tree: &str) -> Option<&str> {
    tree.lines().filter(|line| line.starts_with("quorate")).find(|line| {
        let features = line.rsplit(' ').next().unwrap_or_default();
        features.split(',').any(|feature| matches!(feature, "mutants" | "testing"))
    })
}

/// The name of the list of checksums.
pub(crate) const CHECKSUMS: &str = "SHA256SUMS";

/// Writes the checksums of all packages in the folder. `sha256sum --check SHA256SUMS` compares
/// them.
pub(crate) fn write_checksums(folder: &Path) -> Result<()> {
    let mut sums = String::new();
    for (name, _) in packages_in(folder)? {
        sums += &format!("{}  {name}\n", sha256(&fs::read(folder.join(&name))?));
    }
    Ok(fs::write(folder.join(CHECKSUMS), sums)?)
}

/// Whether a file is a package of any version, and not one of cargo's.
fn is_package(name: &str) -> bool {
    let has_version =
        name.as_bytes().windows(3).any(|at| matches!(at, [b'0'..=b'9', b'.', b'0'..=b'9']));
    name.starts_with("quorate") && has_version
}

/// Returns the names and sizes of the packages in a folder, sorted.
fn packages_in(folder: &Path) -> Result<Vec<(String, u64)>> {
    let mut files = Vec::new();
    for entry in fs::read_dir(folder)? {
        let entry = entry?;
        let name = entry.file_name().to_string_lossy().into_owned();
        if entry.file_type()?.is_file() && is_package(&name) {
            files.push((name, entry.metadata()?.len()));
        }
    }
    files.sort();
    Ok(files)
}

fn sha256(bytes: &[u8]) -> String {
    hex::encode(Sha256::digest(bytes))
}

/// Returns a file of the repository.
fn source(path: &str) -> Result<Rc<[u8]>> {
    Ok(fs::read(step::root().join(path)).with_context(|| path.to_owned())?.into())
}

/// Returns the time that files in packages have, in seconds since 1970: that of the last commit. So
/// the same sources give the same packages.
fn timestamp() -> u64 {
    let given = std::env::var("SOURCE_DATE_EPOCH").ok().and_then(|text| text.parse().ok());
    let committed = || {
        let mut log = std::process::Command::new("git");
        log.args(["log", "-1", "--format=%ct"]).current_dir(step::root());
        String::from_utf8(step::read(log).ok()?).ok()?.trim().parse().ok()
    };
    // Without git, as in an unpacked archive of the sources: the first day of 1980, the oldest that
    // ZIP files can have.
    given.or_else(committed).unwrap_or(315_532_800)
}

/// Returns [`timestamp`] as `2026-01-31T12:00:00Z`.
fn written_time() -> Result<String> {
    let mut date = std::process::Command::new("date");
    date.arg("--utc").arg(format!("--date=@{}", timestamp())).arg("+%Y-%m-%dT%H:%M:%SZ");
    Ok(String::from_utf8(step::read(date)?)?.trim().to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_files_of_cargo_are_no_packages() {
        for name in [
            "quorate_0.1.0_amd64.deb",
            "quorate-0.2.0.tgz",
            "quorate_server-0.2.0-py3-none-any.whl",
        ] {
            assert!(is_package(name), "{name}");
        }
        for name in [
            "quorate",
            "quorate.d",
            "quorate-recipe-build",
            "libquorate_swift.a",
            ".cargo-lock",
            CHECKSUMS,
        ] {
            assert!(!is_package(name), "{name}");
        }
    }

    #[test]
    fn features_for_tests_are_found() {
        let clean = "quorate-server v0.2.0 (/testing) \nother v1.0.0 testing\n";
        assert_eq!(with_test_feature(clean), None);
        for line in
            ["quorate-tree v0.2.0 (/a) generate,mutants", "quorate-server v0.2.0 (/a) testing"]
        {
            assert_eq!(with_test_feature(&format!("{clean}{line}\n")), Some(line));
        }
    }
}
