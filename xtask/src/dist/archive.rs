//! Tar archives: the one with everything, for any Linux, and the one with the Helm chart.
//!
//! All archives of packages are written here, with the same owner and time for every file, so that
//! the same files give the same bytes. Not here: which files other formats contain.

use std::{
    collections::BTreeSet,
    env::consts,
    fs,
    io::Write,
    path::Path,
    process::{Command, Stdio},
    rc::Rc,
};

use anyhow::{Context, Result, ensure};
use flate2::{Compression, GzBuilder};
use tar::{Builder, EntryType, Header};

use super::{Effort, Release, VERSION, source, timestamp};
use crate::{step, tidy};

/// Where the archive's unit expects the binary. The Debian package has it in `/usr/bin`.
const LOCAL_BINARY: &str = "/usr/local/bin/quorate";
pub(super) const UNIT_BINARY: &str = "/usr/bin/quorate";

/// A file or folder in a package.
#[derive(Clone, Debug)]
pub(super) struct File {
    /// The path in the package, without a slash at the beginning.
    pub(super) path: String,
    pub(super) mode: u32,
    /// User and group.
    pub(super) owner: u64,
    /// `None` for a folder.
    pub(super) data: Option<Rc<[u8]>>,
}

impl File {
    pub(super) fn new(path: impl Into<String>, data: Rc<[u8]>) -> Self {
        Self { path: path.into(), mode: 0o644, owner: 0, data: Some(data) }
    }

    pub(super) fn program(path: impl Into<String>, data: Rc<[u8]>) -> Self {
        Self { mode: 0o755, ..Self::new(path, data) }
    }

    pub(super) fn folder(path: impl Into<String>, mode: u32, owner: u64) -> Self {
        Self { path: path.into(), mode, owner, data: None }
    }
}

/// Makes `quorate-VERSION-linux-PROCESSOR.tar.zst`. Its folders are those of `/usr/local`.
pub(super) fn make(release: &Release) -> Result<()> {
    ensure!(step::has("zstd"), "`zstd` is missing: install the package zstd");

    let name = format!("quorate-{VERSION}-linux-{}", consts::ARCH);
    let unit = String::from_utf8(source("packaging/systemd/quorate.service")?.to_vec())?;
    let mut files = vec![
        File::new("README", source("packaging/archive/README")?),
        File::new("LICENSE", release.contents.licence.clone()),
        File::new("quorate.toml", source("packaging/quorate.toml")?),
        File::program("bin/quorate", release.binary.bytes.clone()),
        File::new(
            "lib/systemd/system/quorate.service",
            unit.replace(UNIT_BINARY, LOCAL_BINARY).into_bytes().into(),
        ),
    ];
    files.extend(release.contents.below("share", "site-functions"));
    for file in &mut files {
        file.path = format!("{name}/{}", file.path);
    }

    let mut compress = Command::new("zstd");
    let level = if release.effort == Effort::Small { "-12" } else { "-1" };
    compress
        .args(["--quiet", "--force", "--threads=0", level, "-o"])
        .arg(release.folder.join(format!("{name}.tar.zst")));
    let mut zstd = compress.stdin(Stdio::piped()).spawn().context("cannot start zstd")?;
    let input = zstd.stdin.take().context("zstd has an input")?;
    // Dropping the input ends it.
    drop(write_tar(input, &files)?);

    let status = zstd.wait()?;
    ensure!(status.success(), "zstd failed: {status}");
    Ok(())
}

/// Makes `quorate-helm-VERSION.tgz`, which `helm install` accepts.
pub(super) fn make_chart(release: &Release) -> Result<()> {
    const CHART: &str = "packaging/helm/";
    let mut files = Vec::new();
    for path in tidy::files(&step::root())? {
        if let Some(inside) = path.strip_prefix(CHART) {
            files.push(File::new(inside, source(&path)?));
        }
    }
    let packed = gzip(&tar(&files)?, release.effort)?;
    Ok(fs::write(release.folder.join(format!("quorate-helm-{VERSION}.tgz")), packed)?)
}

/// Returns a tar archive.
pub(super) fn tar(files: &[File]) -> Result<Vec<u8>> {
    write_tar(Vec::new(), files)
}

fn write_tar<W: Write>(out: W, files: &[File]) -> Result<W> {
    let mut archive = Builder::new(out);
    let time = timestamp();
    let mut folders = BTreeSet::new();
    for file in files {
        for (at, _) in file.path.match_indices('/') {
            // Otherwise the mode of the folder would depend on the system that unpacks the archive.
            let above = &file.path[..at];
            if !files.iter().any(|other| other.path == above) && folders.insert(above) {
                append(&mut archive, &File::folder(above, 0o755, 0), time)?;
            }
        }
        append(&mut archive, file, time)?;
    }
    Ok(archive.into_inner()?)
}

fn append<W: Write>(archive: &mut Builder<W>, file: &File, time: u64) -> Result<()> {
    let mut header = Header::new_gnu();
    header.set_mode(file.mode);
    header.set_uid(file.owner);
    header.set_gid(file.owner);
    header.set_mtime(time);
    let data = file.data.as_deref().unwrap_or_default();
    header.set_size(data.len() as u64);
    header.set_entry_type(if file.data.is_some() {
        EntryType::Regular
    } else {
        EntryType::Directory
    });
    archive.append_data(&mut header, &file.path, data).with_context(|| file.path.clone())
}

/// Compresses bytes.
pub(super) fn gzip(bytes: &[u8], effort: Effort) -> Result<Vec<u8>> {
    let level = if effort == Effort::Small { Compression::default() } else { Compression::none() };
    let mut compressed = GzBuilder::new().write(Vec::new(), level);
    compressed.write_all(bytes)?;
    Ok(compressed.finish()?)
}

/// Writes files below a folder, with their modes.
pub(super) fn unpack(files: &[File], folder: &Path) -> Result<()> {
    // Through tar, because it also sets the modes of folders, whatever this process's mask is.
    let mut archive = tar::Archive::new(std::io::Cursor::new(tar(files)?));
    archive.set_preserve_permissions(true);
    archive.set_preserve_mtime(true);
    Ok(archive.unpack(folder)?)
}
