//! The Debian package, made with `dpkg-deb`.
//!
//! The scripts that run at installation and removal are in packaging/debian, the unit in
//! packaging/systemd. The package depends on the glibc that the binary needs, so that apt refuses
//! it on older systems. Not here: a repository for apt.

use std::{fs, process::Command, rc::Rc};

use anyhow::{Result, bail, ensure};

use super::{
    Effort, HOME, Processor, Release, SUMMARY, VERSION,
    archive::{File, unpack},
    binary::Needs,
    source, timestamp,
};
use crate::step;

/// Scripts that dpkg runs.
const SCRIPTS: [&str; 3] = ["postinst", "prerm", "postrm"];

/// Makes `quorate_VERSION_PROCESSOR.deb`.
pub(super) fn make(release: &Release) -> Result<()> {
    ensure!(step::has("dpkg-deb"), "`dpkg-deb` is missing: install the package dpkg");
    let processor = Processor::this()?.debian;

    let mut files = vec![
        File::program("usr/bin/quorate", release.binary.bytes.clone()),
        File::new(
            "usr/lib/systemd/system/quorate.service",
            source("packaging/systemd/quorate.service")?,
        ),
        File::new("etc/quorate/quorate.toml", source("packaging/quorate.toml")?),
        File::new("usr/share/doc/quorate/copyright", release.contents.licence.clone()),
    ];
    files.extend(release.contents.below("usr/share", "vendor-completions"));

    let size: usize = files
        .iter()
        .filter_map(|file| file.data.as_ref())
        .map(|data| data.len().div_ceil(1024))
        .sum();
    let control = format!(
        "Package: quorate\nVersion: {VERSION}\nArchitecture: {processor}\nMaintainer: The Quorate developers <{HOME}>\n\
         Installed-Size: {size}\nDepends: {}\nSection: net\nPriority: optional\nHomepage: {HOME}\n\
         Description: coordination server with locks, leader election and queues\n {SUMMARY}.\n",
        dependencies(&release.binary.needs)?
    );
    let text = |text: String| -> Rc<[u8]> { text.into_bytes().into() };
    files.push(File::new("DEBIAN/control", text(control)));
    // dpkg keeps the administrator's version of these files.
    files.push(File::new("DEBIAN/conffiles", text("/etc/quorate/quorate.toml\n".into())));
    for script in SCRIPTS {
        files.push(File::program(
            format!("DEBIAN/{script}"),
            source(&format!("packaging/debian/{script}"))?,
        ));
    }

    let root = release.work.join("deb");
    fs::create_dir_all(&root)?;
    unpack(&files, &root)?;
    let mut build = Command::new("dpkg-deb");
    build.arg("--root-owner-group").env("SOURCE_DATE_EPOCH", timestamp().to_string());
    match release.effort {
        // Older versions of Debian can't read zstd.
        Effort::Small => build.arg("-Zxz"),
        Effort::Fast => build.arg("-Znone"),
    };
    build
        .arg("--build")
        .arg(&root)
        .arg(release.folder.join(format!("quorate_{VERSION}_{processor}.deb")));
    step::run(build)
}

/// Returns the packages that the program and the scripts need.
fn dependencies(needs: &Needs) -> Result<String> {
    let (major, minor) = needs.glibc;
    // `passwd` has useradd, for the user of the service.
    let mut packages = vec![format!("libc6 (>= {major}.{minor})"), "passwd".into()];
    for library in &needs.libraries {
        match library.split(".so").next().unwrap_or_default() {
            "libc" | "libm" | "libdl" | "libpthread" | "librt" | "ld-linux-x86-64"
            | "ld-linux-aarch64" => {}
            "libgcc_s" => packages.push("libgcc-s1".into()),
            _ => bail!(
                "no package is known for {library}: add it here, or link the library statically"
            ),
        }
    }
    Ok(packages.join(", "))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dependencies_follow_from_the_binary() {
        let needs = |libraries: &[&str]| Needs {
            glibc: (2, 34),
            libraries: libraries.iter().map(|name| (*name).to_owned()).collect(),
            loader: "/lib64/ld-linux-x86-64.so.2".into(),
        };
        let found = dependencies(&needs(&["libgcc_s.so.1", "libm.so.6", "libc.so.6"]))
            .expect("known libraries");
        assert_eq!(found, "libc6 (>= 2.34), passwd, libgcc-s1");
        let refused = dependencies(&needs(&["libssl.so.3"])).expect_err("no package for it");
        assert!(refused.to_string().contains("libssl.so.3"), "{refused}");
    }
}
