//! A virtual display for the tests of programs with windows: Debian's Xvfb, in `target/tools`.
//!
//! Xvfb starts another program by its full path, so it runs with `chroot` in the folder that has
//! its packages. Its sockets are in this machine's `/tmp`, where programs look for them.
//!
//! Not here: the libraries of the programs with windows, which this machine must have.

use std::path::PathBuf;

use anyhow::Result;

use crate::{debian, step};

/// Raise the number when the packages or the script change, so that they are installed again.
const TOOLS: &str = "display-1";

/// Xvfb with all that it loads and starts.
const PACKAGES: &str = "\
    base-files dash libaudit1 libbrotli1 libbsd0 libbz2-1.0 libc6 libcap-ng0 libcap2 libfontenc1 libfreetype6 libgcc-s1 \
    libgl1 libglvnd0 libglx0 liblzma5 libmd0 libnettle8t64 libpcre2-8-0 libpixman-1-0 libpng16-16t64 libselinux1 \
    libsystemd0 libunwind8 libx11-6 libxau6 libxcb1 libxdmcp6 libxfont2 libxkbfile1 x11-xkb-utils xkb-data xvfb zlib1g";

/// Starts a display, and prints its number when it is ready. The mounts belong to its process
/// alone.
const START: &str = r#"#!/bin/sh
exec unshare --mount --propagation private sh -euc '
mount --rbind /dev "$0/dev"
mount --rbind /tmp "$0/tmp"
exec chroot "$0" /usr/bin/Xvfb -displayfd 1 -screen 0 640x400x24
' "$(dirname "$0")/root"
"#;

/// Installs Xvfb into `target/tools`, and returns the script that starts it.
pub(crate) fn install_tools() -> Result<PathBuf> {
    let home = step::target().join("tools").join(TOOLS);
    let script = home.join("start.sh");
    step::require(debian::can_run(), "a virtual display needs Debian's apt and root")?;
    debian::install(&home, "a virtual display", |root| {
        debian::write_script(&script, START)?;
        debian::unpack(&home, root, &PACKAGES.split_whitespace().collect::<Vec<_>>())
    })?;
    Ok(script)
}
