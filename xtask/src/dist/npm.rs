//! The npm package `quorate-server`, for `npx`. It contains the program itself and no JavaScript.
//!
//! Not here: the Node SDK, which is the package `quorate`.

use std::fs;

use anyhow::Result;
use serde_json::json;

use super::{
    HOME, Processor, Release, SUMMARY, VERSION,
    archive::{File, gzip, tar},
};

/// Makes `quorate-server-VERSION.tgz`.
pub(super) fn make(release: &Release) -> Result<()> {
    let manifest = json!({
        "name": "quorate-server",
        "version": VERSION,
        "description": SUMMARY,
        "license": "Apache-2.0",
        "homepage": HOME,
        "bin": { "quorate": "bin/quorate" },
        // npm refuses to install it elsewhere.
        "os": ["linux"],
        "cpu": [Processor::this()?.node],
        "libc": ["glibc"],
    });

    let files = [
        File::new("package/package.json", serde_json::to_vec_pretty(&manifest)?.into()),
        File::new("package/LICENSE", release.contents.licence.clone()),
        File::program("package/bin/quorate", release.binary.bytes.clone()),
    ];
    let packed = gzip(&tar(&files)?, release.effort)?;
    Ok(fs::write(release.folder.join(format!("quorate-server-{VERSION}.tgz")), packed)?)
}
