//! Upgrades from the released binaries. Sessions, locks and other recipes of native clients and of
//! ZooKeeper's clients must survive a rolling upgrade under load, and clients and nodes of both
//! versions must work together.
//!
//! Not here: the steps of the upgrade and the checks of its writes (`quorate_torture::upgrade`),
//! files of earlier releases (`released.rs`).

mod mixed;
mod stuck;

use std::{
    fs,
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use quorate_client::{Client, recipes::queue::Item};
use quorate_jute::{Request, codes::create::EPHEMERAL};
use quorate_torture::{
    cluster::Cluster,
    upgrade::{self, Settings},
};

use crate::{
    released::shared_file,
    support::raw::{Raw, create},
};

const NEW: &str = env!("CARGO_BIN_EXE_quorate");

/// Unpacks the binary of a release into `dir`.
fn unpack(release: &str, dir: &Path) -> Result<PathBuf> {
    let packed = shared_file(release, "quorate.zst");

    // Another program writes the file. If this one did, a child that another test starts meanwhile
    // would inherit the open file, and the binary couldn't be run.
    let binary = dir.join(format!("quorate-{release}"));
    let unpacked = dir.join("unpacked");
    zstd::stream::copy_decode(fs::File::open(packed)?, fs::File::create(&unpacked)?)?;
    ensure!(
        Command::new("cp").arg(&unpacked).arg(&binary).status()?.success(),
        "cannot copy the binary"
    );
    fs::set_permissions(&binary, fs::Permissions::from_mode(0o755))?;
    Ok(binary)
}

/// Runs a command of one version against one node, and returns its output.
fn output(binary: &Path, cluster: &Cluster, node: usize, arguments: &[&str]) -> Result<String> {
    let mut command = Command::new(binary);
    command
        .args(["--endpoints", &cluster.endpoint(node)])
        .args(arguments)
        .env_remove("QUORATE_AUTH");
    let output = command.output()?;
    let error = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "{} {arguments:?}: {error}", binary.display());
    Ok(String::from_utf8(output.stdout)?.trim().to_owned())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs ../shared/released"]
async fn a_rolling_upgrade_from_0e1b707_loses_nothing() -> Result<()> {
    upgrade_from("0e1b707").await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs ../shared/released"]
async fn a_rolling_upgrade_from_05db317_loses_nothing() -> Result<()> {
    upgrade_from("05db317").await
}

async fn upgrade_from(release: &str) -> Result<()> {
    let dir = tempfile::tempdir()?;
    let old = unpack(release, dir.path())?;
    let new = PathBuf::from(NEW);
    let settings = Settings { old: old.clone(), new: new.clone(), dir: dir.path().to_path_buf() };
    let mut held = None;
    let mut zookeeper: Option<(i64, Bytes)> = None;
    upgrade::run(&settings, async |cluster, upgraded| {
        // What a client of the new version got from nodes of the old one stays its own.
        if held.is_none() {
            let client = Client::connect(&cluster.target()).await?;
            let lock = client.lock("upgrade").acquire().await?;
            let leader = client.election("upgrade").id("first").campaign().await?;
            client.queue("upgrade").put(Item::new("job")).await?;
            client.create("/ephemeral", "").ephemeral().await?;
            held = Some((client, lock, leader));
        }

        let (client, lock, leader) = held.as_ref().expect("set above");
        ensure!(
            !lock.is_lost() && !leader.is_lost(),
            "{upgraded} nodes upgraded: lost {:?}",
            lock.loss()
        );
        ensure!(
            client.lock("upgrade").holders().await?.len() == 1,
            "{upgraded} nodes upgraded: no holder"
        );

        let owner = client.get("/ephemeral").await?.stat.ephemeral_owner;
        ensure!(Some(owner) == client.session_id(), "{upgraded} nodes upgraded: another session");

        // A ZooKeeper client connects to the next node with the same session.
        let at = upgraded % 3;
        let (session, password) = zookeeper.take().unwrap_or((0, Bytes::from_static(&[0; 16])));
        let mut raw = Raw::hello(cluster.zookeeper(at), session, password).await?;
        ensure!(
            session == 0 || raw.session == session,
            "{upgraded} nodes upgraded: ZooKeeper's session has expired"
        );
        if session == 0 {
            raw.request(create("/zookeeper-client", EPHEMERAL))
                .await?
                .ok()
                .context("cannot create")?;
        }

        let found =
            raw.request(Request::Exists { path: "/zookeeper-client".into(), watch: false }).await?;
        ensure!(
            found.is_ok(),
            "{upgraded} nodes upgraded: the ephemeral znode of ZooKeeper's client is gone"
        );
        zookeeper = Some((raw.session, raw.password.clone()));

        // Commands of both versions, against every node.
        for node in 0..3 {
            for binary in [&old, &new] {
                output(binary, cluster, node, &["lock", "run", "short", "--", "true"])?;
                output(binary, cluster, node, &["counter", "add", "steps", "1"])?;
                ensure!(
                    output(binary, cluster, node, &["ls", "/"])?.contains("ephemeral"),
                    "no znode"
                );
            }
        }

        if upgraded == 3 {
            let (client, lock, leader) = held.take().expect("set above");
            let job = client.queue("upgrade").take().await?;
            ensure!(job.data() == "job", "another job: {}", job.data());
            job.ack().await?;
            lock.release().await?;
            leader.release().await?;
            client.close().await;
        }

        Ok(())
    })
    .await
}
