//! Measures how long a cluster accepts no writes when the leader is killed or stops answering, and
//! how long a killed node with a million znodes needs to restart. Also measures the memory of such
//! a node, the speed of writes while it is filled, and writes under full load while snapshots are
//! written and the log is purged.
//!
//! One client writes without pause, one write at a time, through a follower. The gap of a round is
//! the longest time between two acknowledged writes around the fault, so parallel requests can't
//! make it look shorter. A leader that stops answering is simulated with SIGSTOP: connections stay
//! open without an answer, as behind a cut cable.
//!
//! It prints numbers for people and has no pass or fail. Not here: a client of the node that stops
//! answering, which notices it by its pings after up to two thirds of its session's timeout; other
//! products (`cargo xtask peers` measures them).

use std::{
    fs,
    path::Path,
    process::Stdio,
    time::{Duration, Instant},
};

use anyhow::{Context, Result, bail, ensure};
use quorate_client::{Client, admin::Admin};
use serde_json::Value;
use tokio::{
    process::Command,
    sync::watch,
    task::JoinHandle,
    time::{sleep, timeout},
};

use crate::cluster::{Cluster, NODES};

/// Maximum time of each step on a working machine.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(120);

/// Duration of the writes before a fault, so that the cluster is in its normal state.
const WARM_UP: Duration = Duration::from_millis(1500);

/// Pause between two checks.
const PAUSE: Duration = Duration::from_millis(20);

const PATH: &str = "/gaps";

/// A cluster is filled in this many equal parts, each measured separately.
const TENTHS: u64 = 10;

/// Number of parents of the znodes that fill a cluster.
const PARENTS: u64 = 1_000;

/// What happens to the leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// It is killed with SIGKILL.
    Killed,
    /// It is paused with SIGSTOP.
    Silent,
}

/// Runs rounds with a fault of the leader; returns the gap of each.
///
/// Errors: a cluster does not start or does not recover.
pub async fn leader(
    quorate: &Path,
    dir: &Path,
    fault: Fault,
    rounds: u32,
) -> Result<Vec<Duration>> {
    let mut cluster = start(quorate, dir).await?;
    let mut gaps = Vec::new();
    for round in 1..=rounds {
        let leader = wait_until_healthy(&cluster).await?;
        // Only followers, so that the client need not reconnect, and the result shows the cluster
        // alone.
        let hosts: Vec<String> =
            (1..NODES).map(|step| host(&cluster, (leader + step) % NODES)).collect();
        let (stop, writer) = write(&format!("quorate://{}", hosts.join(","))).await?;
        sleep(WARM_UP).await;

        match fault {
            Fault::Killed => cluster.kill(leader)?,
            Fault::Silent => cluster.pause(leader)?,
        }
        let at = Instant::now();

        // Wait until the cluster accepts writes again, and a little longer.
        wait_for(async || Ok(other_leader(&cluster, leader).await))
            .await
            .context("no other node leads")?;
        sleep(2 * WARM_UP).await;

        let _ = stop.send(true);
        let acked = timeout(TIMEOUT, writer).await.context("the client does not finish")???;
        let gap = longest_gap(&acked, at).context("nothing was acknowledged after the fault")?;
        println!("   round {round}: {} ms, {} writes", gap.as_millis(), acked.len());
        gaps.push(gap);

        match fault {
            Fault::Killed => cluster.restart_killed()?,
            Fault::Silent => cluster.resume(leader)?,
        }
    }
    Ok(gaps)
}

/// Starts a cluster with default settings, including the standard recipes.
pub(crate) async fn start(quorate: &Path, dir: &Path) -> Result<Cluster> {
    let cluster = Cluster::start_with(quorate, dir, NODES, &[None; NODES], TIMEOUT, &[]).await?;
    Admin::new(&cluster.target())?.timeout(TIMEOUT).standard_recipes().await?;
    Ok(cluster)
}

/// The result of one run of `quorate bench`.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Load {
    /// Operations per second.
    pub rate: f64,
    /// Latency in ms: median, 99th percentile, 99.9th percentile, maximum.
    pub millis: [f64; 4],
    /// Number of failed operations.
    pub failed: u64,
}

/// The result of sets under full load, with many znodes in the cluster.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Steady {
    /// The result of the benchmark.
    pub load: Load,
    /// Number of snapshots that all nodes together wrote meanwhile.
    pub snapshots: usize,
    /// Number of new terms; 0 without an election.
    pub terms: u64,
}

/// The measurements of a cluster with many znodes.
#[derive(Clone, Debug)]
pub struct Large {
    /// The filling, in ten parts.
    pub filling: Vec<Load>,
    /// Resident memory of each node in bytes, and its maximum.
    pub memory: Vec<(u64, u64)>,
    /// Times from the start of a killed node to the first linearizable read through it.
    pub restarts: Vec<Duration>,
    /// Sets under full load, after all that.
    pub steady: Steady,
}

/// Fills a cluster with `count` znodes of 100 bytes, waits, restarts one node several times, and
/// then sets znodes for the duration `load`. This comes last, because a later restart would have to
/// read its log.
///
/// Errors: as [`leader`].
pub async fn large(
    quorate: &Path,
    dir: &Path,
    count: u64,
    wait: Duration,
    load: Duration,
    rounds: u32,
) -> Result<Large> {
    let mut cluster = start(quorate, dir).await?;
    let part = count.div_ceil(TENTHS).to_string();
    let parents = (PARENTS / TENTHS).to_string();
    let mut filling = Vec::new();
    for _ in 0..TENTHS {
        filling.push(
            full(quorate, &cluster, &["create", "--keep", "--count", &part, "--parents", &parents])
                .await?,
        );
    }

    sleep(wait).await;
    let mut memory = Vec::new();
    for node in 0..NODES {
        memory.push(memory_of(cluster.pid(node).context("a node is not there")?)?);
    }

    let mut restarts = Vec::new();
    for round in 1..=rounds {
        let node = (wait_until_healthy(&cluster).await? + 1) % NODES;
        cluster.kill(node)?;
        let begun = Instant::now();
        cluster.restart_killed()?;
        let target = cluster.endpoint(node);
        wait_for(async || {
            let Ok(client) =
                Client::builder().never_reopen().operation_timeout(TIMEOUT).connect(&target).await
            else {
                return Ok(None);
            };
            client.get("/").await?;
            Ok(Some(()))
        })
        .await
        .context("the node does not restart")?;
        println!("   round {round}: {} ms", begun.elapsed().as_millis());
        restarts.push(begun.elapsed());
    }

    wait_until_healthy(&cluster).await?;
    let snapshots = snapshots(&cluster)?;
    let term = term(&cluster).await?;
    let load =
        full(quorate, &cluster, &["put", "--keep", "--seconds", &load.as_secs().to_string()])
            .await?;
    let snapshots = self::snapshots(&cluster)?.saturating_sub(snapshots);
    let steady =
        Steady { load, snapshots, terms: self::term(&cluster).await?.saturating_sub(term) };
    Ok(Large { filling, memory, restarts, steady })
}

/// Runs a benchmark with 64 connections and 16 open requests each, spread over all nodes.
async fn full(quorate: &Path, cluster: &Cluster, load: &[&str]) -> Result<Load> {
    let hosts: Vec<String> = (0..NODES).map(|node| host(cluster, node)).collect();
    bench(quorate, &hosts, &[load, &["--clients", "64", "--outstanding", "16"]].concat()).await
}

/// Runs `quorate bench` on these nodes.
pub(crate) async fn bench(quorate: &Path, hosts: &[String], load: &[&str]) -> Result<Load> {
    let mut bench = Command::new(quorate);
    bench.arg("bench").args(load).args(["--timeout", "60s", "-o", "json"]);
    bench.args(["--target", &hosts.join(",")]).stdin(Stdio::null());
    let output = bench.output().await.context("cannot run the benchmark")?;
    ensure!(
        output.status.success(),
        "the benchmark failed: {}",
        String::from_utf8_lossy(&output.stderr).trim()
    );
    parse_report(&output.stdout)
}

fn parse_report(report: &[u8]) -> Result<Load> {
    let report: Value =
        serde_json::from_slice(report).context("the benchmark's report is no JSON")?;
    let field = |name: &str| {
        report[name].as_f64().with_context(|| format!("no {name} in the benchmark's report"))
    };
    let mut millis = [0.0; 4];
    for (millis, name) in millis.iter_mut().zip(["p50_us", "p99_us", "p999_us", "max_us"]) {
        *millis = field(name)? / 1e3;
    }
    Ok(Load { rate: field("ops_per_second")?, millis, failed: field("failed")? as u64 })
}

/// Returns the number of snapshots that the nodes have logged.
fn snapshots(cluster: &Cluster) -> Result<usize> {
    (0..NODES).map(|node| Ok(cluster.log(node)?.matches("snapshot written").count())).sum()
}

async fn term(cluster: &Cluster) -> Result<u64> {
    Ok(Admin::new(&cluster.target())?.timeout(TIMEOUT).status().await?.term)
}

/// Returns the median.
#[must_use]
pub fn median_duration(mut of: Vec<Duration>) -> Option<Duration> {
    of.sort_unstable();
    of.get(of.len() / 2).copied()
}

/// Returns the median; 0 for an empty list.
#[must_use]
pub fn median(mut of: Vec<f64>) -> f64 {
    of.sort_unstable_by(f64::total_cmp);
    of.get(of.len() / 2).copied().unwrap_or_default()
}

/// Starts a task that writes without pause until it is stopped; it returns the time of each
/// acknowledgement.
async fn write(target: &str) -> Result<(watch::Sender<bool>, JoinHandle<Result<Vec<Instant>>>)> {
    let client =
        Client::builder().never_reopen().operation_timeout(TIMEOUT).connect(target).await?;
    client.ensure_path(PATH).await?;
    let (stop, stopped) = watch::channel(false);
    let writer = tokio::spawn(async move {
        let mut acked = Vec::new();
        while !*stopped.borrow() {
            client.set(PATH, "x".repeat(100)).await?;
            acked.push(Instant::now());
        }
        client.close().await;
        Ok(acked)
    });
    Ok((stop, writer))
}

/// Returns the longest time between two acknowledgements of which the second is not before `at`.
fn longest_gap(acked: &[Instant], at: Instant) -> Option<Duration> {
    let around = acked.windows(2).filter(|two| two[1] >= at);
    around.map(|two| two[1].saturating_duration_since(two[0])).max()
}

pub(crate) fn host(cluster: &Cluster, node: usize) -> String {
    cluster.endpoint(node).trim_start_matches("quorate://").to_owned()
}

/// Waits until all nodes answer and name the same leader, and returns its number, from 0: a leader
/// that was paused may still assume that it leads.
pub(crate) async fn wait_until_healthy(cluster: &Cluster) -> Result<usize> {
    wait_for(async || {
        let mut leaders = Vec::new();
        for node in 0..NODES {
            let Ok(status) =
                Admin::new(&cluster.endpoint(node))?.timeout(Duration::from_secs(5)).status().await
            else {
                return Ok(None);
            };
            if status.members.len() != NODES
                || !status.members.iter().all(|member| member.reachable)
            {
                return Ok(None);
            }

            let leader = status.members.iter().find(|member| member.id == status.leader);
            leaders.push(leader.and_then(|leader| {
                (0..NODES).find(|at| host(cluster, *at) == leader.client_address)
            }));
        }
        leaders.dedup();
        Ok(if let [leader] = leaders[..] { leader } else { None })
    })
    .await
    .context("the cluster is not healthy")
}

/// Returns `Some` if the other nodes have a new leader.
async fn other_leader(cluster: &Cluster, old: usize) -> Option<()> {
    let other =
        Admin::new(&cluster.endpoint((old + 1) % NODES)).ok()?.timeout(Duration::from_secs(1));
    let status = other.status().await.ok()?;
    let leader = status.members.iter().find(|member| member.id == status.leader)?;
    (leader.client_address != host(cluster, old)).then_some(())
}

async fn wait_for<T>(mut check: impl AsyncFnMut() -> Result<Option<T>>) -> Result<T> {
    let deadline = Instant::now() + TIMEOUT;
    loop {
        if let Some(found) = check().await? {
            return Ok(found);
        }
        if Instant::now() > deadline {
            bail!("not within {} s", TIMEOUT.as_secs());
        }
        sleep(PAUSE).await;
    }
}

/// Returns the resident memory of a process in bytes, now and at its maximum.
fn memory_of(pid: u32) -> Result<(u64, u64)> {
    let status = fs::read_to_string(format!("/proc/{pid}/status"))
        .context("no process status: is this Linux?")?;
    let field = |name: &str| -> Result<u64> {
        let line = status
            .lines()
            .find_map(|line| line.strip_prefix(name))
            .with_context(|| format!("no {name}"))?;
        let number = line.split_whitespace().next().context("no number")?;
        Ok(number.parse::<u64>()? * 1024)
    };
    Ok((field("VmRSS:")?, field("VmHWM:")?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_gap_is_the_longest_that_ends_after_the_fault() {
        let start = Instant::now();
        let at = |ms| start + Duration::from_millis(ms);
        let acked = [at(0), at(900), at(910), at(1000), at(1300), at(1310)];
        assert_eq!(longest_gap(&acked, at(905)), Some(Duration::from_millis(300)));
        assert_eq!(longest_gap(&acked, at(1400)), None);
    }

    #[test]
    fn a_report_without_a_figure_is_named() {
        let report = r#"{"ops_per_second":2.5,"p50_us":1000,"p99_us":2000,"p999_us":3000,"max_us":4500,"failed":1}"#;
        let load = parse_report(report.as_bytes()).expect("complete");
        assert_eq!(load, Load { rate: 2.5, millis: [1.0, 2.0, 3.0, 4.5], failed: 1 });
        let refused =
            parse_report(report.replace("p999_us", "other").as_bytes()).expect_err("not complete");
        assert_eq!(refused.to_string(), "no p999_us in the benchmark's report");
    }

    #[test]
    fn the_median_is_in_the_middle() {
        let of = [3, 1, 2].map(Duration::from_secs).to_vec();
        assert_eq!(median_duration(of), Some(Duration::from_secs(2)));
        assert_eq!(median_duration(Vec::new()), None);
    }
}
