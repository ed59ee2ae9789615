//! A rolling upgrade: replaces the binary of one node after the other, while clients write without
//! pause.
//!
//! The first node also goes back to the old version once, as an operator may do who has found a
//! problem. No write may be lost or applied twice. After the last node, the cluster switches to the
//! new feature level by itself, and the old version must refuse to start.
//!
//! Not here: sessions, recipes and clients of the old version, which the caller checks after each
//! step.

use std::{
    os::unix::process::ExitStatusExt,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use anyhow::{Context, Result, bail, ensure};
use quorate_client::{Client, admin::Admin};
use rustix::process::Signal;
use tokio::{
    task::JoinSet,
    time::{Instant, sleep, timeout},
};

use crate::{
    cluster::{Cluster, NODES},
    ledger,
    load::{self, Progress},
    random::Random,
};

/// Maximum time for a step: a node that starts compiles the installed recipes.
const TIMEOUT: Duration = Duration::from_secs(120);

/// Number of writing clients.
const CLIENTS: u32 = 4;

/// Number of writes that must succeed in each step.
const WRITES: u64 = 50;

/// The options of a run.
#[derive(Clone, Debug)]
pub struct Settings {
    /// The binary of the version that the cluster has at first.
    pub old: PathBuf,
    /// The binary of the version that it has at the end.
    pub new: PathBuf,
    /// Directory for the nodes' data and logs.
    pub dir: PathBuf,
}

/// Upgrades a cluster. `check` is called with the number of nodes of the new version: at first, and
/// after each node.
///
/// Errors: those of `check`; a step takes too long; a write is lost or was applied twice.
pub async fn run(
    settings: &Settings,
    mut check: impl AsyncFnMut(&Cluster, usize) -> Result<()>,
) -> Result<()> {
    let mut cluster =
        Cluster::start_with(&settings.old, &settings.dir, NODES, &[None; NODES], TIMEOUT, &[])
            .await?;
    let admin = Admin::new(&cluster.target())?.timeout(TIMEOUT);
    admin.standard_recipes().await?;
    let old_level = admin.status().await?.feature_level;
    load::prepare(&Client::connect(&cluster.target()).await?).await?;

    let progress = Arc::new(Progress::default());
    let mut tasks = JoinSet::new();
    for id in 0..CLIENTS {
        let client = Client::builder().reopen().operation_timeout(Duration::from_secs(5));
        let client = client.connect_lazy(&cluster.target())?;
        tasks.spawn(load::run(id, client, progress.clone(), Random::new(u64::from(id + 1))));
    }

    check(&cluster, 0).await?;
    for (node, binary) in
        [(0, &settings.new), (0, &settings.old), (0, &settings.new), (1, &settings.new)]
    {
        replace(&mut cluster, node, binary).await?;
        write(&progress).await?;
        check(&cluster, if binary == &settings.new { node + 1 } else { 0 }).await?;
    }

    replace(&mut cluster, 2, &settings.new).await?;
    wait_for_level(&admin, old_level + 1).await?;
    write(&progress).await?;
    check(&cluster, NODES).await?;

    refuses_old_version(&mut cluster, settings).await?;
    write(&progress).await?;

    progress.stop();
    let mut tallies = Vec::new();
    while let Some(done) =
        timeout(TIMEOUT, tasks.join_next()).await.context("the clients don't end")?
    {
        tallies.push(done??);
    }

    for node in 0..NODES {
        let found = load::read_all(&Client::connect(&cluster.endpoint(node)).await?).await?;
        ledger::check(&tallies, &found).with_context(|| format!("node {}", node + 1))?;
        ensure!(
            !cluster.log(node)?.contains("its state differs"),
            "the states of the nodes differ"
        );
    }
    Ok(())
}

/// Stops a node, starts it with another binary, and waits until it answers.
async fn replace(cluster: &mut Cluster, node: usize, binary: &Path) -> Result<()> {
    let step = || format!("node {} with {}", node + 1, binary.display());
    stop(cluster, node).await.with_context(step)?;
    cluster.set_binary(node, binary);
    cluster.restart_killed()?;

    let deadline = Instant::now() + TIMEOUT;
    loop {
        cluster.check_alive().with_context(step)?;
        // A linearizable read needs a leader, and the node must have caught up with it.
        if let Ok(Ok(client)) =
            timeout(Duration::from_secs(5), Client::connect(&cluster.endpoint(node))).await
        {
            let answer = client.get("/").await;
            client.close().await;
            if answer.is_ok() {
                return Ok(());
            }
        }
        ensure!(Instant::now() < deadline, "{} does not answer", step());
        sleep(Duration::from_millis(100)).await;
    }
}

async fn stop(cluster: &mut Cluster, node: usize) -> Result<()> {
    cluster.drain(node)?;
    let deadline = Instant::now() + TIMEOUT;
    loop {
        if let Some(status) = cluster.ended(node)? {
            // The released version ends with the signal itself.
            let stopped = status.success() || status.signal() == Some(Signal::TERM.as_raw());
            ensure!(stopped, "ended with {status}");
            return Ok(());
        }
        ensure!(Instant::now() < deadline, "does not stop");
        sleep(Duration::from_millis(20)).await;
    }
}

async fn write(progress: &Progress) -> Result<()> {
    timeout(TIMEOUT, progress.reach(WRITES)).await.context("the clients can't write")
}

async fn wait_for_level(admin: &Admin, level: u32) -> Result<()> {
    let deadline = Instant::now() + TIMEOUT;
    loop {
        if admin.status().await.is_ok_and(|status| status.feature_level >= level) {
            return Ok(());
        }
        ensure!(Instant::now() < deadline, "the feature level is not raised");
        sleep(Duration::from_millis(100)).await;
    }
}

/// Starts the old version on the data of an upgraded node: it must exit without a change. Then
/// starts the new one again.
async fn refuses_old_version(cluster: &mut Cluster, settings: &Settings) -> Result<()> {
    stop(cluster, 0).await?;
    cluster.set_binary(0, &settings.old);
    cluster.restart_killed()?;
    let deadline = Instant::now() + TIMEOUT;
    let status = loop {
        if let Some(status) = cluster.ended(0)? {
            break status;
        }
        if Instant::now() > deadline {
            bail!("the old version starts on data of the new one");
        }
        sleep(Duration::from_millis(20)).await;
    };
    ensure!(!status.success(), "the old version ended with {status}");
    cluster.set_binary(0, &settings.new);
    cluster.restart_killed()?;
    replace(cluster, 0, &settings.new).await
}
