//! Tests the container image: unpacks it as a container engine does, and runs it with a read-only
//! root and without rights.
//!
//! Not here: a container engine.

use std::{fs, path::Path};

use anyhow::{Context, Result, ensure};
use serde_json::Value;

use super::{
    Place, quiet,
    running::{DEV, Root, try_dev},
    unpack,
};

/// Unpacks the image, and runs `quorate dev` in it with the settings of the image.
pub(super) fn check(place: &Place) -> Result<()> {
    let layout = place.folder("image/layout")?;
    quiet(unpack(&place.package("quorate-", ".oci.tar")?, &layout))?;
    let read = |path: &Path| -> Result<Value> {
        Ok(serde_json::from_slice(&fs::read(path).with_context(|| path.display().to_string())?)?)
    };
    let blob = |reference: &Value| {
        let digest = reference["digest"].as_str().context("a blob has a digest")?;
        Ok::<_, anyhow::Error>(layout.join("blobs").join(digest.replace(':', "/")))
    };
    let manifest = read(&blob(&read(&layout.join("index.json"))?["manifests"][0])?)?;
    let config = &read(&blob(&manifest["config"])?)?["config"];
    let root = Root { path: place.folder("image/root")?, read_only: true };
    for layer in manifest["layers"].as_array().context("an image has layers")? {
        quiet(unpack(&blob(layer)?, &root.path))?;
    }
    // A container engine creates them if they are missing.
    for folder in ["proc", "dev"] {
        fs::create_dir_all(root.path.join(folder))?;
    }

    let user = config["User"].as_str().context("the image has a user")?;
    ensure!(!user.starts_with('0'), "the image runs as root");
    let program = config["Entrypoint"][0].as_str().context("the image has a program")?;
    let variables = config["Env"].as_array().context("the image has variables")?;
    let run = |arguments: &[&str]| {
        let mut command = root.command(user, &[&[program], arguments].concat());
        command.envs(variables.iter().filter_map(|variable| variable.as_str()?.split_once('=')));
        // `unshare` and `mount` are this machine's.
        command.env("PATH", "/usr/sbin:/usr/bin:/sbin:/bin");
        command
    };
    try_dev(&place.work.join("image.log"), run(&DEV), run)
}
