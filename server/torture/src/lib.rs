//! Kills real processes under load, and checks that no acknowledged write is lost and none is
//! applied twice.
//!
//! Three nodes run as processes of their own. Clients write without pause: increments (a versioned
//! set of a shared counter) and sequential creates, which the client library retries on any node
//! that answers. Meanwhile nodes are killed with SIGKILL, a random one or all at once, and started
//! again. At the end every node is read. Each counter's version must equal the number of
//! acknowledged increments plus those with an unknown outcome that were applied. Every acknowledged
//! create must exist once, under the acknowledged name, and there must be no other znodes.
//!
//! There is also a test of all standard recipes under the same faults ([`storm`]), one with slow or
//! failing disks by strace ([`strace`]), and benchmarks of recovery ([`gaps`]), of a cluster with a
//! failed member ([`absent`]) and of an assignment with many members ([`members`]).
//!
//! Not here: faults below the process (torn writes, partitions, clocks); `server/sim` simulates
//! those, by seed.

#![forbid(unsafe_code)]

pub mod absent;
pub mod cluster;
pub mod gaps;
pub mod ledger;
mod load;
pub mod members;
mod random;
pub mod storm;
pub mod strace;
pub mod upgrade;

use std::{path::PathBuf, sync::Arc, time::Duration};

use anyhow::{Context, Result, bail, ensure};
use quorate_client::Client;
use tokio::{task::JoinSet, time::timeout};

use cluster::{Cluster, NODES};
use ledger::{Report, Tally};
use load::Progress;
use random::Random;

/// Maximum time without an acknowledged write while a majority is running. Elections take a second
/// or two; on a busy machine they take longer. A test that hangs would never end.
const STALL: Duration = Duration::from_secs(90);

/// Maximum number of writes per round, so that a fast machine does not fill its disk in two hundred
/// rounds.
const WRITES_PER_ROUND: u64 = 2_000;

/// The options of a run.
#[derive(Clone, Debug)]
pub struct Settings {
    /// The `quorate` binary.
    pub quorate: PathBuf,
    /// Directory for the nodes' data and logs; created if it doesn't exist.
    pub dir: PathBuf,
    /// Number of rounds, each with a kill.
    pub rounds: u32,
    /// Number of writing clients, at least two; even ones increment, odd ones create.
    pub clients: u32,
    /// Seed that decides which nodes are killed, and after how many writes.
    pub seed: u64,
}

/// Runs all rounds and checks the result.
///
/// Errors: the first write that is lost, doubled or stale, or a step that hangs; the nodes' logs
/// stay in `dir`.
pub async fn run(settings: &Settings) -> Result<Report> {
    ensure!(
        settings.clients >= 2,
        "clients: {} given, two at least: one increments, one creates",
        settings.clients
    );

    let mut random = Random::new(settings.seed);
    let mut cluster = Cluster::start(&settings.quorate, &settings.dir).await?;
    load::prepare(&connect(&cluster.target()).await?).await?;

    let progress = Arc::new(Progress::default());
    let mut tasks = JoinSet::new();
    for id in 0..settings.clients {
        let client = Client::builder().reopen().operation_timeout(Duration::from_secs(5));
        let client = client.connect_lazy(&cluster.target())?;
        tasks.spawn(load::run(
            id,
            client,
            progress.clone(),
            Random::new(settings.seed ^ u64::from(id + 1)),
        ));
    }

    let mut report = Report::default();
    for round in 0..settings.rounds {
        progress.allow(WRITES_PER_ROUND);
        wait_for_writes(&progress, 1 + random.below(400), &mut tasks)
            .await
            .with_context(|| format!("before kill {round}"))?;

        report.rounds += 1;
        if random.below(4) == 0 {
            cluster.kill_all()?;
            report.kills += NODES as u32;
            cluster.restart_killed()?;
        } else {
            let node = random.below(NODES as u64) as usize;
            cluster.kill(node)?;
            report.kills += 1;
            wait_for_writes(&progress, 1 + random.below(200), &mut tasks).await.with_context(
                || {
                    format!(
                        "round {round}: node {} is killed; the other two must continue",
                        node + 1
                    )
                },
            )?;
            cluster.restart_killed()?;
        }
        cluster.check_alive()?;
    }

    progress.stop();
    let mut tallies = Vec::new();
    let all_done = async {
        while let Some(done) = tasks.join_next().await {
            tallies.push(done.context("a client panicked")??);
        }
        anyhow::Ok(())
    };
    timeout(STALL, all_done).await.context("the clients did not finish with all nodes up")??;
    tallies.sort_by_key(|tally: &Tally| tally.client);
    tallies.iter().for_each(|tally| report.add(tally));

    for node in 0..NODES {
        let client = connect(&cluster.endpoint(node)).await?;
        let found = load::read_all(&client)
            .await
            .with_context(|| format!("reading through node {}", node + 1))?;
        ledger::check(&tallies, &found).with_context(|| format!("as node {} sees it", node + 1))?;
    }
    Ok(report)
}

/// Waits for more acknowledged writes. If a client ends early, it has found an error.
async fn wait_for_writes(
    progress: &Progress,
    more: u64,
    tasks: &mut JoinSet<Result<Tally>>,
) -> Result<()> {
    tokio::select! {
        reached = timeout(STALL, progress.reach(more)) => {
            reached.with_context(|| {
                let acked = progress.acked();
                format!("no progress within {} s: {acked} writes acknowledged", STALL.as_secs())
            })
        }
        Some(ended) = tasks.join_next() => match ended.context("a client panicked")? {
            Ok(tally) => bail!("client {} ended early", tally.client),
            Err(found) => Err(found),
        },
    }
}

async fn connect(target: &str) -> Result<Client> {
    let builder = Client::builder().never_reopen().operation_timeout(STALL);
    builder.connect(target).await.with_context(|| format!("cannot connect to {target}"))
}
