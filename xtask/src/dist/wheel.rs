//! The wheel `quorate_server`: `pip install` puts the program beside Python's own. It contains no
//! Python.
//!
//! The name of the file says which glibc the program needs (PEP 600), so that pip refuses it where
//! it can't run. Not here: the Python SDK, which is the package `quorate`.

use std::{
    env::consts,
    fs::File as Output,
    io::{BufWriter, Write},
    rc::Rc,
};

use anyhow::Result;
use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use sha2::{Digest, Sha256};
use zip::{CompressionMethod, ZipWriter, write::SimpleFileOptions};

use super::{Effort, HOME, Release, SUMMARY, VERSION, archive::File};

const NAME: &str = "quorate_server";

/// Makes `quorate_server-VERSION-py3-none-PLATFORM.whl`.
pub(super) fn make(release: &Release) -> Result<()> {
    let (major, minor) = release.binary.needs.glibc;
    let tag = format!("py3-none-manylinux_{major}_{minor}_{}", consts::ARCH);
    let info = format!("{NAME}-{VERSION}.dist-info");
    let text = |text: String| -> Rc<[u8]> { text.into_bytes().into() };
    let metadata = format!(
        "Metadata-Version: 2.4\nName: {}\nVersion: {VERSION}\nSummary: {SUMMARY}\nLicense-Expression: Apache-2.0\n\
         License-File: LICENSE\nProject-URL: Source, {HOME}\nDescription-Content-Type: text/markdown\n\n\
         `quorate dev` starts a cluster of three nodes on this machine.\n",
        NAME.replace('_', "-")
    );
    let wheel = format!(
        "Wheel-Version: 1.0\nGenerator: cargo xtask dist\nRoot-Is-Purelib: false\nTag: {tag}\n"
    );
    let mut files = vec![
        File::program(
            format!("{NAME}-{VERSION}.data/scripts/quorate"),
            release.binary.bytes.clone(),
        ),
        File::new(format!("{info}/licenses/LICENSE"), release.contents.licence.clone()),
        File::new(format!("{info}/METADATA"), text(metadata)),
        File::new(format!("{info}/WHEEL"), text(wheel)),
    ];
    files.extend(release.contents.interpreters_below(&format!("{NAME}-{VERSION}.data/data/share")));

    let record = format!("{info}/RECORD");
    let mut lines = String::new();
    for File { path, data, .. } in &files {
        let data = data.as_deref().unwrap_or_default();
        lines += &format!(
            "{path},sha256={},{}\n",
            URL_SAFE_NO_PAD.encode(Sha256::digest(data)),
            data.len()
        );
    }
    files.push(File::new(record.clone(), text(format!("{lines}{record},,\n"))));

    let method = if release.effort == Effort::Small {
        CompressionMethod::Deflated
    } else {
        CompressionMethod::Stored
    };
    let out = Output::create(release.folder.join(format!("{NAME}-{VERSION}-{tag}.whl")))?;
    let mut archive = ZipWriter::new(BufWriter::new(out));
    for file in &files {
        // pip makes a program executable if its mode in the archive is.
        let options =
            SimpleFileOptions::default().compression_method(method).unix_permissions(file.mode);
        archive.start_file(&file.path, options)?;
        archive.write_all(file.data.as_deref().unwrap_or_default())?;
    }
    archive.finish()?.flush()?;
    Ok(())
}
