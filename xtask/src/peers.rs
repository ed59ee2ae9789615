//! `cargo xtask peers`: compares Quorate with ZooKeeper and etcd, in one run with the same loads.
//!
//! Three nodes of each run on loopback, and are warmed up first. Each load runs on all clusters
//! within seconds, round after round, and the order alternates, because the speed of a shared
//! machine changes from minute to minute. The processes of ZooKeeper and etcd are stopped while
//! another system is measured. Those of Quorate finish their snapshots first, and then need about a
//! hundredth of a processor. The client is `quorate bench`, and the complete results of its runs
//! are written as JSON lines, with the limits of the machine before and after each. Only the part
//! `etcd-api` has a program of its own, `server/etcd-tests/bench`.
//!
//! Not here: a quiet machine. The measured limits show how quiet it was.

mod clusters;
pub(crate) mod compare;
mod failover;
mod footprint;
mod loads;
mod tables;

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    io::Write,
    path::PathBuf,
};

use anyhow::{Context, Result, ensure};
use clap::ValueEnum;
use serde_json::{Value, json};

use crate::{etcd_api, packages::free_ports, sdk, step, zookeeper};
use clusters::Cluster;
use loads::{LOADS, Load, Part, Side, System};
use tables::{Reports, median};

/// After how many ticks of 2 s ZooKeeper gives up a silent node, in its sample configuration.
const SYNC_LIMIT_USUAL: u32 = 5;

/// The same for clusters that are stopped while other systems are measured.
const SYNC_LIMIT_FOR_PAUSES: u32 = 60;

/// Arguments of `cargo xtask peers`.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Number of rounds for each load. Each round measures all clusters.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..=99))]
    rounds: u32,
    /// Duration of each measurement, in seconds.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..=6))]
    seconds: u32,
    /// Duration of writing and of reading before the first round, in seconds. A JVM that has just
    /// started has half its speed.
    #[arg(long, default_value_t = 7, value_parser = clap::value_parser!(u32).range(1..=600))]
    warm_up: u32,
    /// Number of sessions to hold on one node, with ten watches each; 0 skips this part.
    #[arg(long, default_value_t = 10_000, value_parser = clap::value_parser!(u32).range(0..=20_000))]
    sessions: u32,
    /// Number of znodes or keys with which the memory of a node is measured.
    #[arg(long, default_value_t = 1_000_000, value_parser = clap::value_parser!(u32).range(200_000..))]
    znodes: u32,
    /// Number of keys of 2 KB that the part etcd-api lists.
    #[arg(long, default_value_t = 50_000, value_parser = clap::value_parser!(u32).range(100..=200_000))]
    objects: u32,
    /// The parts to measure.
    #[arg(long, value_enum, value_delimiter = ',', default_values_t = Part::value_variants().to_vec())]
    parts: Vec<Part>,
    /// Run only loads whose name contains this text, such as "1x1" or "read".
    #[arg(long, default_value = "")]
    only: String,
    /// The first of fifty ports for ZooKeeper and etcd.
    #[arg(long, default_value_t = 22_800, value_parser = clap::value_parser!(u16).range(1024..=65_000))]
    base_port: u16,
    /// Measure this binary of Quorate instead of building one.
    #[arg(long, value_name = "FILE")]
    binary: Option<PathBuf>,
    /// Also measure this other binary of Quorate, to see what a change has gained or lost.
    #[arg(long, value_name = "FILE")]
    baseline: Option<PathBuf>,
    /// Leave out ZooKeeper and etcd, to have time for more rounds.
    #[arg(long)]
    quorate_only: bool,
}

/// Runs all measurements and prints the tables.
pub(crate) fn run(args: &Args) -> Result<()> {
    if args.parts != [Part::EtcdApi] {
        zookeeper::install()?;
    }

    let home = step::target().join("peers");
    fs::create_dir_all(&home)?;
    let program = home.join("quorate");
    step::precompile(&args.binary.clone().map_or_else(step::shipped, Ok)?, &program)?;
    let results = home.join("results.jsonl");
    let comparison = Comparison { args, program, home, results: fs::File::create(&results)? };

    let (degraded, whole): (Vec<Part>, _) =
        args.parts.iter().partition(|part| **part == Part::Degraded);
    let mut tables = comparison.compare(&whole)? + &comparison.compare(&degraded)?;
    if args.parts.contains(&Part::Failover) {
        tables += &comparison.failover()?;
    }
    if args.parts.contains(&Part::Footprint) {
        tables += &comparison.footprint()?;
    }
    if args.parts.contains(&Part::Recipes) {
        tables += &comparison.recipes()?;
    }
    if args.sessions > 0 && args.parts.contains(&Part::Hold) {
        tables += &comparison.hold()?;
    }
    if args.parts.contains(&Part::EtcdApi) && !args.quorate_only {
        tables += &comparison.etcd_api()?;
    }

    println!("{tables}\nevery run as JSON: {}", results.display());
    Ok(())
}

struct Comparison<'a> {
    args: &'a Args,
    /// The release build of Quorate.
    program: PathBuf,
    home: PathBuf,
    results: fs::File,
}

impl Comparison<'_> {
    /// Starts a cluster with the usual settings.
    fn start(&self, system: System, nodes: u16) -> Result<Cluster> {
        self.start_with(system, nodes, SYNC_LIMIT_USUAL)
    }

    /// Starts a cluster. `sync_limit` is ZooKeeper's setting of that name.
    fn start_with(&self, system: System, nodes: u16, sync_limit: u32) -> Result<Cluster> {
        let data = self.home.join(format!("data-{system:?}").to_lowercase());
        let base = self.args.base_port;
        let addresses = |first| {
            (1..=nodes).map(|node| format!("127.0.0.1:{}", base + first + node)).collect::<Vec<_>>()
        };
        match system {
            System::ZooKeeper => Cluster::zookeeper(&self.program, &data, nodes, base, sync_limit),
            System::Etcd => Cluster::etcd(&self.program, &data, &addresses(30), &addresses(40)),
            System::Quorate => Cluster::quorate(&self.program, &data, nodes, &[]),
            System::Baseline => Cluster::quorate(
                self.args.baseline.as_ref().context("no baseline")?,
                &data,
                nodes,
                &[],
            ),
        }
    }

    fn has(&self, side: Side) -> bool {
        match side.system() {
            System::Quorate => true,
            System::Baseline => self.args.baseline.is_some(),
            System::ZooKeeper | System::Etcd => !self.args.quorate_only,
        }
    }

    /// Runs a load once, and stores its report.
    fn measure(&self, cluster: &Cluster, side: Side, flags: &str) -> Result<Value> {
        let report = cluster
            .bench(side.protocol(), &format!("{flags} --seconds {} --keep", self.args.seconds))?;
        self.store(side, cluster.nodes.len(), flags, &report)?;
        if side.system() >= System::Quorate {
            cluster.wait_until_idle()?;
        }
        Ok(report)
    }

    fn store(&self, side: Side, nodes: usize, flags: &str, report: &Value) -> Result<()> {
        println!(
            "{flags}: {side:?}: {} per second, {} failed",
            report["ops_per_second"], report["failed"]
        );
        let line =
            json!({"side": format!("{side:?}"), "nodes": nodes, "flags": flags, "result": report});
        Ok(writeln!(&self.results, "{line}")?)
    }

    /// Returns the sides that run a load in any of these parts.
    fn sides(&self, load: &Load, parts: &[Part]) -> BTreeSet<Side> {
        let parts = parts
            .iter()
            .filter(|part| load.name.contains(&self.args.only) && load.target(**part).is_some());
        parts.flat_map(|part| part.sides()).copied().filter(|side| self.has(*side)).collect()
    }

    /// Measures the loads of these parts on new clusters, and returns their tables.
    fn compare(&self, parts: &[Part]) -> Result<String> {
        let all_sides = LOADS.iter().flat_map(|load| self.sides(load, parts));
        let mut clusters = BTreeMap::new();
        for (system, side) in
            all_sides.map(|side| (side.system(), side)).collect::<BTreeMap<_, _>>()
        {
            let mut cluster = self.start_with(system, 3, SYNC_LIMIT_FOR_PAUSES)?;
            // Only a JVM gets faster with time.
            let seconds = if system == System::ZooKeeper { self.args.warm_up } else { 1 };
            for load in ["put", "get"] {
                cluster.bench(
                    side.protocol(),
                    &format!("{load} --outstanding 16 --seconds {seconds} --keep"),
                )?;
            }
            if parts.contains(&Part::Degraded) {
                cluster.kill_follower()?;
            }
            clusters.insert(system, cluster);
        }

        // The other systems' nodes are paused during a measurement, so that they use no CPU time.
        let mut reports = Reports::new();
        for load in LOADS {
            let mut sides: Vec<Side> = self.sides(load, parts).into_iter().collect();
            for _ in 0..self.args.rounds {
                for &side in &sides {
                    for (system, cluster) in clusters.range(..System::Quorate) {
                        cluster.signal(if *system == side.system() { "CONT" } else { "STOP" })?;
                    }
                    let report = self.measure(&clusters[&side.system()], side, load.flags)?;
                    reports.entry((load.name, side)).or_default().push(report);
                }
                sides.reverse();
            }
        }

        let table = |part: &Part| match part {
            Part::Client | Part::Locks => {
                tables::comparison(*part, &reports) + &tables::cpu_times(*part, &reports)
            }
            _ => tables::comparison(*part, &reports),
        };
        Ok(parts.iter().map(table).collect())
    }

    /// Measures the CPU time of a node for calls of recipes and for plain writes under the same
    /// load, and for its first start.
    fn recipes(&self) -> Result<String> {
        // The name, the arguments, and the number of calls in one operation.
        const CALLS: [(&str, &str, f64); 5] = [
            ("write 64x1, us", "put", 1.0),
            ("call of a counter 64x1, us", "call --keys 64", 1.0),
            ("call of a lock 64x1, us", "lock --keys 64", 2.0),
            ("write 64x16, us", "put --outstanding 16", 1.0),
            ("call of a counter 64x16, us", "call --keys 64 --outstanding 16", 1.0),
        ];

        let mut sides: Vec<Side> =
            [Side::Native, Side::Baseline].into_iter().filter(|side| self.has(*side)).collect();
        let mut figures: BTreeMap<_, Vec<f64>> = BTreeMap::new();
        for _ in 0..self.args.rounds {
            for &side in &sides {
                let seconds = self.start(side.system(), 1)?.cpu_seconds()?;
                figures.entry(("first start, s", side)).or_default().push(seconds);
                let cluster = self.start(side.system(), 3)?;
                for (name, flags, calls) in CALLS {
                    let all_nodes = tables::servers_cpu_us(&self.measure(&cluster, side, flags)?);
                    figures.entry((name, side)).or_default().push(all_nodes / 3.0 / calls);
                }
            }
            sides.reverse();
        }

        let rows = figures.into_iter().map(|((name, side), all)| {
            format!("| {name} | {} | {:.2} |\n", side.name(), median(all))
        });
        Ok(format!(
            "\n| CPU time of one node | side | |\n|---|---|--:|\n{}",
            rows.collect::<String>()
        ))
    }

    /// Compares etcd's API on Quorate with etcd 3.7.
    fn etcd_api(&self) -> Result<String> {
        let flags = [
            format!("-rounds={}", self.args.rounds),
            format!("-duration={}s", self.args.seconds),
            format!("-objects={}", self.args.objects),
            format!("-only={}", self.args.only),
            format!("-folder={}", self.home.display()),
        ];
        etcd_api::compare(&self.program, &flags)
    }

    /// Measures many sessions and watches on one node.
    fn hold(&self) -> Result<String> {
        let sessions = self.args.sessions;
        let mut table = format!(
            "\n| {sessions} sessions, {} watches, one node | opened in, s | RSS before, MB | RSS with them, MB |\n\
             |---|--:|--:|--:|\n",
            sessions * 10
        );

        for side in [Side::ZooKeeper, Side::Port].into_iter().filter(|side| self.has(*side)) {
            let cluster = self.start(side.system(), 1)?;
            let before = rss(cluster.nodes[0].pid)? / 1_000_000;
            let report =
                self.measure(&cluster, side, &format!("hold --clients {sessions} --watches 10"))?;
            let after =
                report["processes"][0]["rss_bytes"].as_u64().context("no memory in the report")?
                    / 1_000_000;
            let name = side.name();
            let failed = &report["failed"];
            let seconds = &report["seconds"];
            table += &format!("| {name}, {failed} failed | {seconds} | {before} | {after} |\n");
        }
        Ok(table)
    }
}

fn rss(pid: u32) -> Result<u64> {
    let status = fs::read_to_string(format!("/proc/{pid}/status"))?;
    let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:")).context("no VmRSS")?;
    Ok(line.split_whitespace().next().context("no number")?.parse::<u64>()? * 1024)
}

/// The step `etcd` of `cargo xtask verify`: each load of `quorate bench` completes on a real etcd,
/// and others are refused.
pub(crate) fn verify() -> Result<()> {
    crate::etcd::install()?;
    let program = sdk::build()?.join("quorate");
    let [address, peer] = free_ports()?;
    let cluster = Cluster::etcd(&program, &step::target().join("etcd-test"), &[address], &[peer])?;
    for load in ["put", "get", "get --local", "create", "mixed", "watch", "lock", "lock --keys 3"] {
        let report =
            cluster.bench("etcd", &format!("{load} --clients 3 --outstanding 2 --count 90"))?;
        ensure!(
            report["ops"].as_u64() >= Some(90) && report["failed"] == 0,
            "`quorate bench {load}`: {report}"
        );
    }
    let paced = cluster.bench("etcd", "put --clients 3 --rate 100 --count 30")?;
    ensure!(paced["ops"] == 30 && paced["failed"] == 0, "`quorate bench put --rate`: {paced}");
    ensure!(cluster.bench("etcd", "queue").is_err(), "etcd has no queues, but the load ran");
    Ok(())
}
