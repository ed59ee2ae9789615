//! The smallest Debian system in which packages can be installed, in `target/tools`. The container
//! image takes glibc from it, and the tests of the packages run in copies.
//!
//! Not here: programs for users. There isn't even an editor.

use std::{
    fs,
    path::{Path, PathBuf},
};

use anyhow::Result;

use crate::{debian, step};

/// Raise the number when the packages change, so that they are installed again.
const TOOLS: &str = "base-1";

/// dpkg and useradd, with all that they load and start.
const PACKAGES: &str = "\
    base-files base-passwd coreutils dash diffutils dpkg gcc-14-base libacl1 libattr1 libaudit1 libbsd0 libbz2-1.0 \
    libc-bin libc6 libcap-ng0 libcap2 libcrypt1 libgcc-s1 libgmp10 liblzma5 libmd0 libpam0g libpcre2-8-0 libselinux1 \
    libsemanage2 libsepol2 libssl3t64 libsystemd0 libzstd1 login.defs passwd tar zlib1g";

/// Installs the system, unless it is there, and returns its root.
///
/// Errors: no apt, or no connection to Debian's mirror.
pub(crate) fn install() -> Result<PathBuf> {
    let home = step::target().join("tools").join(TOOLS);
    debian::install(&home, "a small Debian system", |root| {
        let packages: Vec<&str> = PACKAGES.split_whitespace().collect();
        let installed = debian::unpack(&home, root, &packages)?;
        add_users(root)?;
        Ok(installed)
    })
}

/// Fills `root` with the same system, and with more packages and their dependencies. Returns the
/// list of packages.
pub(crate) fn unpack_with(home: &Path, root: &Path, more: &[&str]) -> Result<String> {
    let packages: Vec<&str> = PACKAGES.split_whitespace().chain(more.iter().copied()).collect();
    let installed = debian::unpack_with_dependencies(home, root, &packages)?;
    add_users(root)?;
    Ok(installed)
}

/// Does what the package base-passwd does when it is installed.
fn add_users(root: &Path) -> Result<()> {
    for file in ["passwd", "group"] {
        let master = root.join(format!("usr/share/base-passwd/{file}.master"));
        fs::copy(master, root.join("etc").join(file))?;
    }
    Ok(())
}
