//! A node of release 05db317 that one call has stopped for good works again with this version.

use std::{path::Path, process::Command, time::Duration};

use anyhow::{Result, ensure};
use quorate_torture::cluster::{Cluster, WITHOUT_RECIPES};
use tokio::time::{Instant, sleep};

use super::{NEW, output, unpack};
use crate::support::TIMEOUT;

/// A recipe whose memory has a maximum. Its method `grow` asks for more.
const CAPPED: &str =
    concat!(env!("CARGO_MANIFEST_DIR"), "/../plugins/host/tests/guests/capped.wasm");

#[tokio::test]
#[ignore = "needs ../shared/released"]
async fn a_log_with_a_call_that_stopped_05db317_opens() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let old = unpack("05db317", dir.path())?;
    let mut cluster =
        Cluster::start_with(&old, dir.path(), 1, &[None], TIMEOUT, &WITHOUT_RECIPES).await?;
    output(&old, &cluster, 0, &["create", "/before", "kept"])?;
    output(&old, &cluster, 0, &["recipe", "install", CAPPED])?;
    output(&old, &cluster, 0, &["recipe", "activate", "basic"])?;

    let mut call = Command::new(&old);
    let mut call =
        call.args(["--endpoints", &cluster.endpoint(0), "call", "basic", "grow", "{}"]).spawn()?;
    let deadline = Instant::now() + TIMEOUT;
    while cluster.ended(0)?.is_none() && Instant::now() < deadline {
        sleep(Duration::from_millis(20)).await;
    }
    call.kill()?;
    call.wait()?;
    ensure!(cluster.log(0)?.contains("no memory for it"), "the call didn't stop the released node");

    let new = Path::new(NEW);
    cluster.set_binary(0, new);
    cluster.restart_killed()?;
    ensure!(output(new, &cluster, 0, &["get", "/before", "--timeout", "120s"])? == "kept");

    let error =
        output(new, &cluster, 0, &["call", "basic", "grow", "{}"]).expect_err("the call traps");
    ensure!(error.to_string().contains("trap"), "{error}");
    cluster.check_alive()
}
