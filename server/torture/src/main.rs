//! `torture`: the command line of this crate; `cargo xtask torture` builds and starts it.
//!
//! Some options run a benchmark instead. Prints the seed before and the counts after the run. The
//! exit code is 1 if a write was lost, doubled or stale, or a step hung; then the nodes' data and
//! logs are kept, and their place is printed.

use std::{
    path::{Path, PathBuf},
    process::ExitCode,
    time::{Duration, SystemTime},
};

use anyhow::Result;
use clap::{Parser, ValueEnum};
use quorate_torture::{
    Settings,
    absent::{self, Cost},
    gaps::{self, Load, Steady},
    ledger::Report,
    members::{self, Settled},
    run, storm,
    strace::{self, Seen},
};

/// Kills real nodes under load and checks that no write is lost.
#[derive(Debug, Parser)]
struct Args {
    /// The server's binary.
    #[arg(long)]
    quorate: PathBuf,
    /// Kills, each followed by a recovery under load; one in four kills all three nodes at once.
    #[arg(long, default_value_t = 200)]
    rounds: u32,
    /// Clients that write at the same time.
    #[arg(long, default_value_t = 8)]
    clients: u32,
    /// Use all standard recipes instead of plain writes; besides kills, there are changes of
    /// leader, snapshots and ended sessions; --clients is the number for each recipe.
    #[arg(long, conflicts_with_all = ["fsync_delay", "fsync_error"])]
    recipes: bool,
    /// Instead of kills: each fdatasync takes so many ms longer on two of three nodes (strace), and
    /// no write may be faster.
    #[arg(long, value_name = "MS", conflicts_with_all = ["rounds", "fsync_error"])]
    fsync_delay: Option<u64>,
    /// Instead of kills: the n-th fdatasync of a node's log fails (strace), and the node must exit.
    #[arg(long, value_name = "N", conflicts_with = "rounds")]
    fsync_error: Option<u32>,
    /// Benchmark: time without writes when the leader is killed or stops answering, --rounds times.
    #[arg(long, value_enum, conflicts_with_all = ["fsync_delay", "fsync_error", "recipes"])]
    gap: Option<Gap>,
    /// Benchmark: create so many znodes; prints speed, memory, the evenness of later writes, and
    /// the restart time of a killed node, --rounds times.
    #[arg(
        long,
        value_name = "COUNT",
        conflicts_with_all = ["fsync_delay", "fsync_error", "recipes", "gap"]
    )]
    large: Option<u64>,
    /// Benchmark: writes while a follower is down, compared with a cluster from which it was
    /// removed.
    #[arg(long, conflicts_with_all = ["fsync_delay", "fsync_error", "recipes", "gap", "large"])]
    absent: bool,
    /// Benchmark: an assignment with so many members that join within a second; then a tenth of
    /// them is killed.
    #[arg(
        long,
        value_name = "COUNT",
        conflicts_with_all = ["fsync_delay", "fsync_error", "recipes", "gap", "large", "absent"]
    )]
    members: Option<u32>,
    /// With --members: number of partitions, with three replicas each.
    #[arg(long, default_value_t = 10_000, requires = "members")]
    partitions: u32,
    /// With --large: seconds of sets under full load; with --absent: seconds of a round on each
    /// cluster.
    #[arg(long, default_value_t = 60)]
    load: u64,
    /// Seed for the kills; taken from the clock by default. The machine's timing is not repeated.
    #[arg(long)]
    seed: Option<u64>,
}

/// What happens to the leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Gap {
    /// It is killed.
    Killed,
    /// It stops answering, and its connections stay open.
    Silent,
}

/// Pause after filling, so that snapshots are written and unused memory is freed.
const SETTLE_TIME: Duration = Duration::from_secs(60);

fn print_durations(what: &str, of: Vec<Duration>) {
    let ms = |of: Option<Duration>| of.map_or(0, |of| of.as_millis());
    let least = of.iter().min().copied();
    let most = of.iter().max().copied();
    let rounds = of.len();
    println!(
        "{what}: median {} ms, {} to {} ms, {rounds} rounds",
        ms(gaps::median_duration(of)),
        ms(least),
        ms(most)
    );
}

fn print_load(what: &str, Load { rate, millis: [p50, p99, p999, most], failed }: Load) {
    println!(
        "{what}: {rate:.0} ops/s, p50 {p50:.1} ms, p99 {p99:.1} ms, p999 {p999:.1} ms, at most \
         {most:.1} ms, {failed} failed"
    );
}

fn measure(
    quorate: &Path,
    (gap, large, absent): (Option<Gap>, Option<u64>, bool),
    load: Duration,
    rounds: u32,
) -> Result<()> {
    let dir = tempfile::Builder::new().prefix("quorate-torture-").tempdir()?;
    let runtime =
        tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build()?;

    if let Some(gap) = gap {
        let (fault, what) = match gap {
            Gap::Killed => (gaps::Fault::Killed, "leader killed"),
            Gap::Silent => (gaps::Fault::Silent, "leader silent"),
        };
        print_durations(what, runtime.block_on(gaps::leader(quorate, dir.path(), fault, rounds))?);
    }

    if absent {
        let Cost { failed, removed, warnings } =
            runtime.block_on(absent::run(quorate, dir.path(), rounds, load))?;
        let share = gaps::median(
            failed.iter().zip(&removed).map(|(failed, removed)| 100.0 * failed / removed).collect(),
        );
        let failed = gaps::median(failed);
        let removed = gaps::median(removed);
        println!(
            "writes with a failed follower: median {failed:.0}/s; with that follower removed: \
             {removed:.0}/s"
        );
        println!(
            "median of the rounds' ratios: {share:.0} %; the leader has logged {warnings} warnings \
             since"
        );
    }

    if let Some(count) = large {
        let seen =
            runtime.block_on(gaps::large(quorate, dir.path(), count, SETTLE_TIME, load, rounds))?;
        for (tenth, load) in (1..).zip(&seen.filling) {
            print_load(&format!("creates, tenth {tenth} of {count}"), *load);
        }
        for (node, (now, most)) in (1..).zip(&seen.memory) {
            println!(
                "node {node}: {} MB resident {} s after {count} creates, at most {} MB",
                now / 1_000_000,
                SETTLE_TIME.as_secs(),
                most / 1_000_000
            );
        }
        print_durations("restart", seen.restarts);
        let Steady { load: sets, snapshots, terms } = seen.steady;
        print_load(&format!("sets for {} s", load.as_secs()), sets);
        println!("meanwhile {snapshots} snapshots written, {terms} elections");
    }
    Ok(())
}

fn measure_members(quorate: &Path, members: u32, partitions: u32, rounds: u32) -> Result<()> {
    let runtime =
        tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build()?;
    println!("{members} members, {partitions} partitions with 3 replicas; seconds");
    for _ in 0..rounds {
        let dir = tempfile::Builder::new().prefix("quorate-torture-").tempdir()?;
        let Settled { joined, shared, plans, owned, even, writes: [calm, around] } =
            runtime.block_on(members::run(quorate, dir.path(), members, partitions))?;
        println!(
            "all joined after {:.2}, partitions shared after {:.2}, {plans} plans",
            joined.as_secs_f64(),
            shared.as_secs_f64()
        );
        println!(
            "a tenth lost: all partitions owned after {:.2}, even after {:.2}",
            owned.as_secs_f64(),
            even.as_secs_f64()
        );
        print_load("other clients' writes, calm", calm);
        print_load("other clients' writes, around the loss", around);
    }
    Ok(())
}

/// Runs a test with a disk fault from strace.
fn disk(run: impl AsyncFnOnce(&Path) -> Result<Seen>) -> Result<ExitCode> {
    let mut dir = tempfile::Builder::new().prefix("quorate-torture-").tempdir()?;
    let runtime =
        tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build()?;
    match runtime.block_on(run(dir.path())) {
        Ok(Seen { acked, quickest, injected }) => {
            println!(
                "{acked} acked, the quickest after {quickest:?}; {injected} calls changed by strace"
            );
            println!("nothing was acknowledged before it was synced");
            Ok(ExitCode::SUCCESS)
        }
        Err(found) => {
            dir.disable_cleanup(true);
            eprintln!("torture: {found:#}; data and logs are kept in {}", dir.path().display());
            Ok(ExitCode::FAILURE)
        }
    }
}

fn show(report: &Report) {
    let Report { rounds, kills, acked, unknown, resolved } = report;
    println!(
        "{rounds} rounds, {kills} kills, {acked} acked, {unknown} unknown, {resolved} resolved as \
         happened"
    );
    println!("nothing acknowledged was lost, nothing was applied twice");
}

fn main() -> Result<ExitCode> {
    let Args {
        quorate,
        rounds,
        clients,
        recipes,
        seed,
        fsync_delay,
        fsync_error,
        gap,
        large,
        absent,
        members,
        partitions,
        load,
    } = Args::parse();

    if let Some(members) = members {
        return measure_members(&quorate, members, partitions, rounds).map(|()| ExitCode::SUCCESS);
    }
    if gap.is_some() || large.is_some() || absent {
        return measure(&quorate, (gap, large, absent), Duration::from_secs(load), rounds)
            .map(|()| ExitCode::SUCCESS);
    }
    if let Some(ms) = fsync_delay {
        return disk(async |dir| {
            strace::run_delay(&quorate, dir, Duration::from_millis(ms), 30).await
        });
    }
    if let Some(nth) = fsync_error {
        return disk(async |dir| strace::run_error(&quorate, dir, nth).await);
    }

    let seed = seed.unwrap_or_else(|| {
        SystemTime::now()
            .duration_since(SystemTime::UNIX_EPOCH)
            .map_or(0, |now| now.subsec_nanos().into())
    });
    let mut dir = tempfile::Builder::new().prefix("quorate-torture-").tempdir()?;
    println!("seed {seed}, {rounds} rounds, {clients} clients");
    let settings = Settings { quorate, dir: dir.path().to_path_buf(), rounds, clients, seed };

    let runtime =
        tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build()?;
    let ran = if recipes {
        runtime
            .block_on(storm::run(&settings))
            .map(|storm| println!("{storm:#?}\nevery recipe kept its promises"))
    } else {
        runtime.block_on(run(&settings)).map(|report| show(&report))
    };

    match ran {
        Ok(()) => Ok(ExitCode::SUCCESS),
        Err(found) => {
            dir.disable_cleanup(true);
            eprintln!(
                "torture: {found:#}\nseed {seed}; data and logs are kept in {}",
                dir.path().display()
            );
            Ok(ExitCode::FAILURE)
        }
    }
}
