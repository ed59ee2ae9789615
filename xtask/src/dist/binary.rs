//! The binary that all packages contain, without its symbols, and what it needs from the system.
//!
//! The symbols stay useful: the binary names their file, and gdb finds it in the same folder. Not
//! here: building the binary (`step.rs`).

use std::{fs, path::Path, process::Command, rc::Rc};

use anyhow::{Context, Result, ensure};

use super::Effort;
use crate::step;

/// A program without symbols.
pub(super) struct Binary {
    pub(super) path: std::path::PathBuf,
    pub(super) bytes: Rc<[u8]>,
    pub(super) needs: Needs,
}

/// What a program needs from the system.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Needs {
    /// The oldest glibc that has all functions, as major and minor version.
    pub(super) glibc: (u32, u32),
    /// Names of shared libraries, such as `libc.so.6`.
    pub(super) libraries: Vec<String>,
    /// The path of the loader.
    pub(super) loader: String,
}

/// Writes the symbols of a program to a file, and the program without them, but with compiled
/// recipes, to `work`.
pub(super) fn split(built: &Path, work: &Path, symbols: &Path, effort: Effort) -> Result<Binary> {
    ensure!(
        built.is_file(),
        "{} isn't there; leave --binary out to build it, or name a binary of the server",
        built.display()
    );
    ensure!(
        step::has("objcopy") && step::has("readelf"),
        "`objcopy` or `readelf` is missing: install binutils"
    );

    let stripped = work.join("stripped");
    let path = work.join("quorate");
    let mut keep = Command::new("objcopy");
    keep.arg("--only-keep-debug");
    if effort == Effort::Small {
        keep.arg("--compress-debug-sections");
    }
    keep.arg(built).arg(symbols);
    step::run(keep)?;

    let mut strip = Command::new("objcopy");
    let mut link = std::ffi::OsString::from("--add-gnu-debuglink=");
    link.push(symbols);
    strip.arg("--strip-all").arg(link).arg(built).arg(&stripped);
    step::run(strip)?;

    let mut readelf = Command::new("readelf");
    readelf
        .env("LC_ALL", "C")
        .args(["--wide", "--dynamic", "--program-headers", "--version-info"])
        .arg(&stripped);
    let needs = needs(&String::from_utf8_lossy(&step::read(readelf)?))
        .with_context(|| format!("{} is no program for Linux with glibc", built.display()))?;

    step::precompile(&stripped, &path)?;
    let bytes = fs::read(&path)?.into();
    Ok(Binary { path, bytes, needs })
}

/// Finds out from readelf's output what a program needs. `None`: it doesn't need glibc.
fn needs(elf: &str) -> Option<Needs> {
    let mut needs = Needs::default();
    for line in elf.lines() {
        if let Some((_, library)) = line.split_once("(NEEDED)") {
            needs.libraries.push(library.split(['[', ']']).nth(1)?.to_owned());
        } else if let Some((_, loader)) = line.split_once("Requesting program interpreter: ") {
            needs.loader = loader.trim_end_matches(']').to_owned();
        } else if let Some((_, version)) = line.split_once("Name: GLIBC_") {
            let version = version.split_whitespace().next()?;
            // Private versions, such as GLIBC_PRIVATE, have no numbers, and no program may need
            // them.
            let (major, minor) = version.split_once('.')?;
            // A third number, as in 2.2.5, is older than all that are supported.
            let minor = minor.split('.').next()?;
            needs.glibc = needs.glibc.max((major.parse().ok()?, minor.parse().ok()?));
        }
    }
    (needs.glibc.0 > 0 && !needs.loader.is_empty()).then_some(needs)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_newest_glibc_that_a_function_needs_counts() {
        let elf = "  INTERP 0x000318\n      [Requesting program interpreter: /lib64/ld-linux-x86-64.so.2]\n\
                   0x01 (NEEDED)   Shared library: [libgcc_s.so.1]\n 0x01 (NEEDED)   Shared library: [libc.so.6]\n\
                   000000: Version: 1  File: libc.so.6  Cnt: 3\n  0x0010:   Name: GLIBC_2.9  Flags: none  Version: 4\n\
                   0x0020:   Name: GLIBC_2.34  Flags: none  Version: 5\n  0x0030:   Name: GLIBC_2.2.5  Flags: none\n";
        let wanted = Needs {
            glibc: (2, 34),
            libraries: vec!["libgcc_s.so.1".into(), "libc.so.6".into()],
            loader: "/lib64/ld-linux-x86-64.so.2".into(),
        };
        assert_eq!(needs(elf), Some(wanted));
        assert_eq!(needs("There is no dynamic section in this file.\n"), None);
    }
}
