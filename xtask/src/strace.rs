//! Installs strace, with which the tests make the disks of real nodes fail. It is this machine's
//! own, or Debian's in `target/tools`.
//!
//! Debian's strace runs with its own loader. So it works on a system with other libraries, and the
//! traced programs don't inherit those of strace. Not here: the permission to trace, which only the
//! machine can give, and the tests themselves (server/torture).

use std::{fs, process::Command};

use anyhow::{Context, Result};

use crate::{debian, step};

/// The folder in which the tests look for strace (server/torture/src/strace.rs). Raise the number
/// when the packages change, so that they are installed again.
const HOME: &str = "strace-1";

/// strace and the libraries that it loads.
const PACKAGES: [&str; 5] = ["libc6", "libgcc-s1", "liblzma5", "libunwind8", "strace"];

/// Installs strace, unless this machine has it.
pub(crate) fn install() -> Result<()> {
    let home = step::target().join("tools").join(HOME);
    let list = home.join("packages.txt");
    if list.is_file() || step::has("strace") {
        return Ok(());
    }
    step::require(
        step::has("apt-get"),
        "strace is missing, and so is apt, which would install it",
    )?;

    println!("installing strace into {}", home.display());
    if home.exists() {
        fs::remove_dir_all(&home)?;
    }
    let root = home.join("root");
    fs::create_dir_all(&root)?;
    let packages = debian::unpack(&home, &root, &PACKAGES)
        .context("cannot fetch Debian's strace; apt needs its mirror once")?;

    let libraries = root.join("usr/lib").join(format!("{}-linux-gnu", std::env::consts::ARCH));
    let bin = home.join("bin");
    fs::create_dir_all(&bin)?;
    debian::script(
        &root,
        &bin.join("strace"),
        &libraries.display().to_string(),
        "strace",
        "bin/strace",
        "",
    )?;
    fs::write(list, packages)?;
    Ok(())
}

/// Installs strace, and checks that it may trace.
pub(crate) fn provide() -> Result<()> {
    install()?;

    let installed = step::target().join("tools").join(HOME).join("bin/strace");
    let program = if installed.is_file() { installed } else { "strace".into() };
    let traced = Command::new(program).arg("true").output();
    step::require(
        traced.is_ok_and(|output| output.status.success()),
        "strace may not trace here; allow ptrace (kernel.yama.ptrace_scope, the container's capability SYS_PTRACE)",
    )
}
