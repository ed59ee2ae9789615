//! The npm package with the program for this processor, for `npx`. Node runs nothing in it.
//!
//! Not here: the package `quorate-server`, which picks one of these (`packaging/release`), and the
//! Node SDK, which is the package `quorate`.

use std::fs;

use anyhow::Result;
use serde_json::json;

use super::{
    HOME, Processor, Release, SUMMARY, VERSION,
    archive::{File, gzip, tar},
};

/// Makes `quorate-server-linux-PROCESSOR-VERSION.tgz`.
pub(super) fn make(release: &Release) -> Result<()> {
    let processor = Processor::this()?.node;
    let name = format!("quorate-server-linux-{processor}");
    let manifest = json!({
        "name": name,
        "version": VERSION,
        "description": SUMMARY,
        "license": "Apache-2.0",
        "homepage": HOME,
        "bin": { "quorate": "bin/quorate" },
        // npm refuses to install it elsewhere.
        "os": ["linux"],
        "cpu": [processor],
        "libc": ["glibc"],
    });

    let mut files = vec![
        File::new("package/package.json", serde_json::to_vec_pretty(&manifest)?.into()),
        File::new("package/LICENSE", release.contents.licence.clone()),
        File::program("package/bin/quorate", release.binary.bytes.clone()),
    ];
    files.extend(release.contents.interpreters_below("package/share"));

    let packed = gzip(&tar(&files)?, release.effort)?;
    Ok(fs::write(release.folder.join(format!("{name}-{VERSION}.tgz")), packed)?)
}
