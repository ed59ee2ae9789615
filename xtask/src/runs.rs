//! `cargo xtask torture`, `sim`, `gaps` and `member-bench`: the long runs. Each of them is a crate
//! of its own.
//!
//! They build first and then start the program, so that the time of the build isn't part of the
//! run. Not here: what they check (`server/torture`, `server/sim`).

use std::process::Command;

use anyhow::Result;

use crate::step;

/// Kills real nodes under load and checks the results, or makes their disks fail.
#[derive(Debug, clap::Args)]
pub(crate) struct Torture {
    /// Number of kills, each followed by a recovery under load. One in four kills all three nodes
    /// at once.
    #[arg(long, default_value_t = 200)]
    rounds: u32,
    /// Number of clients that write at the same time. Half of them increment numbers, half create
    /// sequential znodes.
    #[arg(long, default_value_t = 8)]
    clients: u32,
    /// Test all standard recipes instead of plain writes. For a long run, use 40 rounds and 3
    /// clients for each recipe.
    #[arg(long, conflicts_with_all = ["fsync_delay", "fsync_error"])]
    recipes: bool,
    /// Seed for the order and time of the kills. Every run prints its seed.
    #[arg(long)]
    seed: Option<u64>,
    /// Instead of kills: delay fdatasync by this many ms on two of three nodes (with strace), for
    /// example 300.
    #[arg(long, value_name = "MS", conflicts_with = "fsync_error")]
    fsync_delay: Option<u64>,
    /// Instead of kills: let the n-th fdatasync of a node's log fail with EIO (with strace); 20 or
    /// more.
    #[arg(long, value_name = "N")]
    fsync_error: Option<u32>,
}

/// Measures how long a cluster is unavailable, how a failed member affects the others, the memory
/// for a million znodes, and how steady the write throughput is.
#[derive(Debug, clap::Args)]
pub(crate) struct Gaps {
    /// Number of rounds for each case: leader killed, leader silent, follower killed, and a node
    /// with many znodes killed and restarted.
    #[arg(long, default_value_t = 9)]
    rounds: u32,
    /// Number of znodes with 100 bytes, below 1,000 parents; 0 skips this part.
    #[arg(long, default_value_t = 1_000_000)]
    znodes: u64,
    /// Duration of writes under full load with these znodes, in seconds; 3600 shows an hour without
    /// an election.
    #[arg(long, default_value_t = 60)]
    load: u64,
}

/// Measures an assignment with many members: how long it needs after they join and after a tenth of
/// them is killed, and how that affects other clients.
#[derive(Debug, clap::Args)]
pub(crate) struct Members {
    /// Number of rounds, each with a new cluster. A round takes a minute.
    #[arg(long, default_value_t = 3)]
    rounds: u32,
    /// Number of members, which run in ten processes.
    #[arg(long, default_value_t = 1_000)]
    members: u32,
    /// Number of partitions, with three replicas each.
    #[arg(long, default_value_t = 10_000)]
    partitions: u32,
}

/// Runs the simulation with random seeds.
#[derive(Debug, clap::Args)]
pub(crate) struct Sim {
    /// Arguments of the simulation; `cargo xtask sim -- --help` lists them.
    #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
    args: Vec<String>,
}

/// Builds a program, and returns its command. No package is selected, so that the build of
/// `cargo run` is reused.
fn built(bin: &str) -> Result<Command> {
    step::run(step::cargo_command(&["build", "--locked", "--bin", bin]))?;
    let mut command = Command::new(step::target().join("debug").join(bin));
    command.current_dir(step::root());
    Ok(command)
}

/// Builds the server and the torture program, then runs it.
pub(crate) fn torture(args: &Torture) -> Result<()> {
    let server = built("quorate")?;
    let mut torture = built("torture")?;
    torture.arg("--quorate").arg(server.get_program());
    match (args.fsync_delay, args.fsync_error) {
        (Some(ms), _) => torture.args(["--fsync-delay", &ms.to_string()]),
        (None, Some(nth)) => torture.args(["--fsync-error", &nth.to_string()]),
        (None, None) => torture.args([
            "--rounds",
            &args.rounds.to_string(),
            "--clients",
            &args.clients.to_string(),
        ]),
    };

    if args.recipes {
        torture.arg("--recipes");
    }
    if let Some(seed) = args.seed {
        torture.args(["--seed", &seed.to_string()]);
    }
    step::run(torture)
}

/// Builds the server as it is released and the torture program, then measures.
pub(crate) fn gaps(args: &Gaps) -> Result<()> {
    let server = step::shipped()?;
    let torture = built("torture")?;
    let run = |flags: &[&str]| {
        let mut command = Command::new(torture.get_program());
        command
            .current_dir(step::root())
            .arg("--quorate")
            .arg(&server)
            .args(["--rounds", &args.rounds.to_string()]);
        command.args(flags);
        step::run(command)
    };

    run(&["--gap", "killed"])?;
    run(&["--gap", "silent"])?;
    run(&["--absent", "--load", "10"])?;
    match args.znodes {
        0 => Ok(()),
        znodes => run(&["--large", &znodes.to_string(), "--load", &args.load.to_string()]),
    }
}

/// Builds the server as it is released and the members, then measures.
pub(crate) fn members(args: &Members) -> Result<()> {
    let server = step::shipped()?;
    built("members")?;
    let mut torture = built("torture")?;
    torture.arg("--quorate").arg(&server);
    for (flag, value) in
        [("--members", args.members), ("--partitions", args.partitions), ("--rounds", args.rounds)]
    {
        torture.args([flag, &value.to_string()]);
    }
    step::run(torture)
}

/// Builds the simulation, then runs it.
pub(crate) fn sim(args: &Sim) -> Result<()> {
    let mut sim = built("sim")?;
    sim.args(&args.args);
    step::run(sim)
}
