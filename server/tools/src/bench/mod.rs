//! `bench`: measures throughput and latency of a cluster, and compares them with the limits of its
//! machine.
//!
//! The load is a closed loop: each client is one connection (spread over all nodes) with a fixed
//! number of open requests, or with a schedule (`pace.rs`). Failed requests are counted separately,
//! never as operations. The limits of the machine (an fdatasync, a loopback round trip) are
//! measured before and after, which shows whether something else disturbed the machine. CPU time
//! and memory of the servers are read from /proc.
//!
//! The loads of recipes use the same client API as programs do; for comparison, there is also
//! ZooKeeper's own lock recipe. The other loads work with all protocols. The client for ZooKeeper's
//! protocol does so little work that the servers are measured, a real ZooKeeper included, and not
//! the client. Not here: several benchmarking processes, verdicts.

use std::{path::PathBuf, time::Duration};

use clap::ValueEnum;
use quorate_cli::{
    Globals, duration,
    exit::{Failure, Outcome},
};
use serde_json::{Value, json};

mod contend;
mod devices;
mod etcd;
mod floor;
mod grants;
mod hosts;
mod native;
mod pace;
mod run;
mod zookeeper;

/// The operation that the clients repeat.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Load {
    /// Set the data of znodes, a separate znode for each open request.
    Put,
    /// Read the data of znodes.
    Get,
    /// Create znodes.
    Create,
    /// Read nine times, then set once.
    Mixed,
    /// Set one znode that every client watches; an operation is one delivered event.
    Watch,
    /// Open a session and close it.
    Session,
    /// Acquire a lock and release it, without waiting for the answer to the release; both together
    /// are one operation. With --keys 1 all clients compete for one lock. With ZooKeeper's
    /// protocol, this is ZooKeeper's lock recipe.
    Lock,
    /// Campaign in an election and resign.
    Elect,
    /// Put an item into a queue, take one and acknowledge it.
    Queue,
    /// Call a recipe: add to a counter.
    Call,
    /// Open sessions with watches and keep them for the given time; an operation is one session or
    /// one watch. Only with ZooKeeper's protocol.
    Hold,
}

/// The protocol between clients and servers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub enum Protocol {
    /// Quorate's own protocol. Reads are linearizable, except with --local.
    #[default]
    Native,
    /// ZooKeeper's protocol, for any server that supports it. Reads return the state of the
    /// connected server, as in ZooKeeper, except with --linearizable.
    Zookeeper,
    /// The API v3 of etcd, without TLS, to compare a cluster of etcd with one of Quorate. Reads are
    /// linearizable, except with --local.
    Etcd,
}

/// Default time of the load before the measurement.
const WARM_UP: Duration = Duration::from_secs(1);

/// Arguments of `bench`.
#[derive(Clone, Debug, clap::Args)]
#[command(
    after_help = "Example: quorate bench put --clients 64 --outstanding 16 --seconds 10 -o json"
)]
pub struct Args {
    /// The operation that the clients repeat.
    load: Load,
    /// The protocol between clients and servers.
    #[arg(long, value_enum, default_value_t)]
    protocol: Protocol,
    /// The servers, separated by commas; clients are spread over them. Takes precedence over
    /// --endpoints. Required for the protocols of ZooKeeper and etcd.
    #[arg(long, value_name = "HOST:PORT,...")]
    target: Option<String>,
    /// Number of connections.
    #[arg(
        long,
        short,
        default_value_t = 64,
        value_parser = clap::value_parser!(u32).range(1..=20_000)
    )]
    clients: u32,
    /// Open requests of each connection; a session has at most 128 writes in flight.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=1024))]
    outstanding: u32,
    /// Operations per second of all clients together, instead of as many as possible. The latency
    /// of a late operation counts from the time at which it was due. For put, get, create and
    /// mixed.
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..=10_000_000))]
    #[arg(conflicts_with_all = ["outstanding", "grants"])]
    rate: Option<u32>,
    /// Number of locks, elections, queues or counters; clients are spread over them.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=20_000))]
    keys: u32,
    /// Size of each value, in bytes.
    #[arg(
        long,
        short,
        default_value_t = 100,
        value_parser = clap::value_parser!(u32).range(0..=1_048_576)
    )]
    size: u32,
    /// Duration of the measurement, in seconds.
    #[arg(long, default_value_t = 10)]
    seconds: u64,
    /// Stop after this many operations instead of after --seconds.
    #[arg(long)]
    count: Option<u64>,
    /// Run the load for this long before the measurement. By default 1s; with --count there is
    /// none, so that only the given number of operations is done.
    #[arg(long, value_parser = duration)]
    warm_up: Option<Duration>,
    /// Read the state of the connected node, which may be outdated.
    #[arg(long, conflicts_with = "linearizable")]
    local: bool,
    /// Reads return everything that was acknowledged before; with ZooKeeper's protocol, each one is
    /// a sync and a read.
    #[arg(long)]
    linearizable: bool,
    /// Number of watches of each session, for `hold`.
    #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u32).range(0..=1_000))]
    watches: u32,
    /// Change the access mode of the cluster twice per second, with this many grants, and compare
    /// the writes per second of both modes. Needs the permission access.
    #[arg(
        long,
        value_parser = clap::value_parser!(u32).range(1..=9_000),
        conflicts_with_all = ["protocol", "count"]
    )]
    grants: Option<u32>,
    /// Connect this many devices that follow a flag set, and compare the load without and with
    /// them. Needs the permission to write below /flags.
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..=20_000))]
    #[arg(conflicts_with_all = ["protocol", "count", "grants"])]
    devices: Option<u32>,
    /// Number of client threads; connections are spread over them.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=64))]
    threads: u32,
    /// Number of parents; created znodes are spread over them.
    #[arg(
        long,
        default_value_t = 1_000,
        value_parser = clap::value_parser!(u32).range(1..=1_000_000)
    )]
    parents: u32,
    /// Keep the znodes after the measurement.
    #[arg(long)]
    keep: bool,
    /// Process ids, separated by commas: show the CPU time and the memory of these processes.
    #[arg(long, value_delimiter = ',')]
    pids: Vec<u32>,
    /// Directory in which to measure fdatasync; it should be on the disk with the servers' data.
    #[arg(long, default_value = ".")]
    dir: PathBuf,
}

impl Args {
    fn warm_up(&self) -> Duration {
        self.warm_up.unwrap_or(if self.count.is_some() { Duration::ZERO } else { WARM_UP })
    }

    /// Refuses a rate that the load can't keep.
    fn check_rate(&self) -> Outcome {
        let Some(rate) = self.rate else { return Ok(()) };
        if !matches!(self.load, Load::Put | Load::Get | Load::Create | Load::Mixed) {
            return Err(Failure::usage(
                "--rate works with put, get, create and mixed; leave it out for this load",
            ));
        }
        if rate < self.clients {
            return Err(Failure::usage(format!(
                "--rate {rate} is less than one operation per second for each of {} clients; use \
                 --clients {rate} or fewer",
                self.clients
            )));
        }
        Ok(())
    }

    /// Whether reads return the state of the connected server.
    fn local_reads(&self) -> bool {
        self.local || (self.protocol == Protocol::Zookeeper && !self.linearizable)
    }
}

/// Runs a benchmark.
///
/// Errors: Unreachable; Failed if no operation succeeded.
pub fn run(globals: &Globals, args: Args) -> Outcome {
    args.check_rate()?;
    if cfg!(debug_assertions) {
        globals.output().remark(
            "This build is not optimised, so its figures are several times too low. Measure with \
             `cargo build --profile dist --bin quorate`, and run target/dist/quorate as client and \
             server.",
        );
    }

    let endpoints = args.target.clone().or_else(|| globals.endpoints.clone());
    let globals = &Globals { endpoints, ..globals.clone() };
    if let Some(count) = args.grants {
        return grants::run(globals, &args, count);
    }
    if let Some(count) = args.devices {
        return devices::run(globals, &args, count);
    }

    let of_recipe = matches!(args.load, Load::Lock | Load::Elect | Load::Queue | Load::Call);
    let before = floor::measure(&args.dir)?;
    let tally = match args.protocol {
        Protocol::Zookeeper if of_recipe && args.load != Load::Lock => {
            return Err(Failure::usage(
                "recipes are called by the native protocol only; leave out --protocol",
            ));
        }
        Protocol::Zookeeper => zookeeper::run(globals, &args)?,
        Protocol::Etcd => etcd::run(globals, &args)?,
        Protocol::Native if args.load == Load::Hold => {
            return Err(Failure::usage(
                "`hold` speaks ZooKeeper's protocol only; add --protocol zookeeper --target HOSTS",
            ));
        }
        Protocol::Native => native::run(globals, &args)?,
    };
    let after = floor::measure(&args.dir)?;

    let micros = |quantile: f64| tally.latency.value_at_quantile(quantile) as f64 / 1e3;
    let ops = tally.latency.len();
    let rate = ops as f64 / tally.seconds;
    let mut report = json!({
        "load": args.load.to_possible_value().map(|value| value.get_name().to_owned()),
        "protocol": args.protocol.to_possible_value().map(|value| value.get_name().to_owned()),
        "clients": args.clients,
        "outstanding": args.outstanding,
        "size_bytes": args.size,
        "local": args.local_reads(),
        "seconds": rounded(tally.seconds),
        "ops": ops,
        "ops_per_second": rounded(rate),
        "failed": tally.failed,
        "p50_us": rounded(micros(0.5)),
        "p99_us": rounded(micros(0.99)),
        "p999_us": rounded(micros(0.999)),
        "max_us": rounded(tally.latency.max() as f64 / 1e3),
        "longest_gap_us": rounded(tally.longest_gap.as_secs_f64() * 1e6),
        "floor_before": before,
        "floor_after": after,
        "bench_cpu_seconds": rounded(tally.own_cpu),
        "processes": tally.processes,
    });

    if let Some(fields) = report.as_object_mut().filter(|_| of_recipe) {
        fields.insert("keys".into(), args.keys.into());
    }
    if let (Some(error), Some(fields)) = (&tally.first_error, report.as_object_mut()) {
        fields.insert("first_error".into(), Value::String(error.clone()));
    }

    globals.output().show(&report)?;
    match (ops, tally.first_error) {
        (0, Some(error)) => Err(Failure::failed(format!("not one operation succeeded: {error}"))),
        (0, None) => Err(Failure::failed("not one operation was finished")),
        _ => Ok(()),
    }
}

fn rounded(number: f64) -> f64 {
    (number * 1e3).round() / 1e3
}
