//! Measures an assignment with many members: all of them join within a second, and later a tenth is
//! lost at once.
//!
//! The members are sessions of real clients, in ten processes (`src/bin/members.rs`); one of those
//! is killed. Meanwhile other clients write, and their p99 latency is compared with that without
//! the loss.
//!
//! It prints numbers for people and has no pass or fail. Not here: the planner alone
//! (`cargo xtask planner-bench`).

use std::{
    collections::BTreeMap,
    path::Path,
    process::Stdio,
    time::{Duration, Instant},
};

use anyhow::{Context, Result, ensure};
use quorate_client::{
    Client,
    recipes::assignment::{
        Assignment, ResourceSettings, Table, TableState, planner::layout::Entry,
    },
};
use tokio::{
    io::{AsyncBufReadExt, AsyncWriteExt, BufReader},
    process::{Child, Command},
    time::{sleep, timeout},
};

use crate::{
    cluster::{Cluster, NODES},
    gaps::{Load, TIMEOUT, bench, host, start},
};

/// Name of the group, which has one resource.
pub const GROUP: &str = "many";
const RESOURCE: &str = "r";

const PROCESSES: u32 = 10;

/// Benchmark of the other clients, run before a process is killed, and again around the kill.
const WRITES: [&str; 7] = ["put", "--clients", "8", "--outstanding", "1", "--seconds", "10"];

/// Time from the start of those writes to the kill.
const WARM_UP: Duration = Duration::from_secs(2);

/// The measurements.
#[derive(Clone, Copy, Debug)]
pub struct Settled {
    /// Time from the first join until the last member is in the table.
    pub joined: Duration,
    /// Time from the first join until all members have their partitions.
    pub shared: Duration,
    /// Number of plans that this took.
    pub plans: usize,
    /// Time from the end of the last lost session until every partition has an owner.
    pub owned: Duration,
    /// Time from the end of the last lost session until all replicas are replaced and the load is
    /// even.
    pub even: Duration,
    /// Writes of other clients without a loss, and around the loss.
    pub writes: [Load; 2],
}

/// Runs the benchmark once.
///
/// Errors: a cluster does not start, or a group does not settle.
pub async fn run(quorate: &Path, dir: &Path, members: u32, partitions: u32) -> Result<Settled> {
    let cluster = start(quorate, dir).await?;
    let client = Client::builder()
        .never_reopen()
        .operation_timeout(TIMEOUT)
        .connect(&cluster.target())
        .await?;

    let group = client.assignment(GROUP);
    let settings =
        ResourceSettings { partitions: Some(partitions), replicas: Some(3), ..Default::default() };
    group.create(RESOURCE, &settings).await?;
    let mut table = group.table().await?;

    for node in 0..NODES {
        // The long timeout is needed because each node compiles the recipe first.
        let client = Client::builder()
            .never_reopen()
            .operation_timeout(TIMEOUT)
            .connect(&cluster.endpoint(node))
            .await?;
        client.query("assignment", "groups", "{}").local().await?;
    }

    let mut processes = Vec::new();
    for process in 0..PROCESSES {
        processes.push(start_members(&cluster, process, members / PROCESSES).await?);
    }

    let begun = Instant::now();
    for process in &mut processes {
        process.stdin.as_mut().context("piped")?.write_all(b"join\n").await?;
    }
    wait_for(&mut table, |state| present(state) == members as usize)
        .await
        .context("not all members have joined")?;
    let joined = begun.elapsed();
    wait_for(&mut table, is_even).await.context("the partitions are not shared")?;
    let shared = begun.elapsed();
    let plans = planned(&group).await?;

    let hosts: Vec<String> = (0..NODES).map(|node| host(&cluster, node)).collect();
    let calm = bench(quorate, &hosts, &WRITES).await?;
    let loss = async {
        sleep(WARM_UP).await;
        processes.remove(0).kill().await?;
        let left = (members - members / PROCESSES) as usize;
        wait_for(&mut table, |state| present(state) == left)
            .await
            .context("the sessions do not end")?;
        let ended = Instant::now();
        wait_for(&mut table, is_owned).await.context("partitions are without an owner")?;
        let owned = ended.elapsed();
        wait_for(&mut table, is_even).await.context("the load is not even")?;
        anyhow::Ok((owned, ended.elapsed()))
    };

    let (around, loss) = tokio::join!(bench(quorate, &hosts, &WRITES), loss);
    let (owned, even) = loss?;
    Ok(Settled { joined, shared, plans, owned, even, writes: [calm, around?] })
}

/// Starts a process with members that are connected and ready to join.
async fn start_members(cluster: &Cluster, process: u32, count: u32) -> Result<Child> {
    let program = std::env::current_exe()?.with_file_name("members");
    let mut command = Command::new(&program);
    command.args([cluster.target(), (process * count).to_string(), count.to_string()]);
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).kill_on_drop(true);
    let mut child =
        command.spawn().with_context(|| format!("cannot start {}", program.display()))?;
    let mut ready = String::new();
    let mut output = BufReader::new(child.stdout.take().context("piped")?);
    timeout(TIMEOUT, output.read_line(&mut ready))
        .await
        .context("the members do not connect")??;
    ensure!(ready == "ready\n", "the members have ended: {ready:?}");
    Ok(child)
}

async fn wait_for(table: &mut Table, condition: impl FnMut(&TableState) -> bool) -> Result<()> {
    let waited = timeout(TIMEOUT, table.wait_for(condition)).await;
    Ok(waited.with_context(|| describe(&table.now()))??)
}

/// Describes a group that does not settle, for the error message.
fn describe(state: &TableState) -> String {
    let partitions: Vec<Entry> =
        state.resource(RESOURCE).into_iter().flat_map(|stored| stored.partitions()).collect();
    let moving: Vec<&Entry> = partitions.iter().filter(|entry| !entry.is_complete()).collect();
    let members = present(state);
    let led = leaders(state);
    let least = led.values().min();
    let most = led.values().max();
    let first = moving.first();
    format!(
        "{members} members, each leads {least:?} to {most:?}; {} partitions move, such as \
         {first:?}",
        moving.len()
    )
}

fn present(state: &TableState) -> usize {
    state.members.values().filter(|member| member.present).count()
}

fn is_owned(state: &TableState) -> bool {
    let owns = |leader| state.members.get(&leader).is_some_and(|member| member.present);
    let mut partitions =
        state.resource(RESOURCE).into_iter().flat_map(|stored| stored.partitions());
    partitions.all(|entry| entry.leader().is_some_and(owns))
}

/// Whether all replicas are on their planned members, and the numbers of partitions that two
/// members lead differ by less than two.
fn is_even(state: &TableState) -> bool {
    let mut partitions =
        state.resource(RESOURCE).into_iter().flat_map(|stored| stored.partitions());
    let led = leaders(state);
    let difference = led.values().max().zip(led.values().min()).map(|(most, least)| most - least);
    partitions.all(|entry| entry.is_complete())
        && difference.is_some_and(|difference| difference < 2)
}

/// Returns how many partitions each member leads.
fn leaders(state: &TableState) -> BTreeMap<u16, usize> {
    let mut led: BTreeMap<u16, usize> = state.members.keys().map(|member| (*member, 0)).collect();
    for leader in state
        .resource(RESOURCE)
        .into_iter()
        .flat_map(|stored| stored.partitions())
        .filter_map(|entry| entry.leader())
    {
        *led.entry(leader).or_default() += 1;
    }
    led
}

async fn planned(group: &Assignment) -> Result<usize> {
    Ok(group.info().await?.plans.len())
}
