//! `sim`: simulations from the command line; `cargo xtask sim -- ...` builds and runs it.
//!
//! Prints a line per run, and for each violation the sentence, the faults before it and the command
//! that repeats it. Exit code 1 if there was a violation. `RUST_LOG` shows the logs of the nodes.
//!
//! There are no parallel runs; start several with different ranges.

use std::{process::ExitCode, time::Instant};

use clap::Parser;
use quorate_sim::{Plan, faults::Mix, keys};

/// Simulates whole clusters under faults.
#[derive(Debug, Parser)]
struct Args {
    /// One seed.
    #[arg(long, conflicts_with = "seeds")]
    seed: Option<u64>,
    /// A range of seeds, the last one excluded: `0..100`.
    #[arg(long, default_value = "0..8", value_parser = range)]
    seeds: std::ops::Range<u64>,
    /// Only this mix of faults: none, partition, crash, pause, disk, clock, leader, all. By default
    /// the seed chooses.
    #[arg(long)]
    mix: Option<Mix>,
    /// Approximate number of operations in one run.
    #[arg(long, default_value_t = 400)]
    ops: usize,
    /// Use keys, leases and watches of etcd's API instead of znodes.
    #[arg(long)]
    keys: bool,
    /// Run each seed twice, and compare the traces.
    #[arg(long)]
    twice: bool,
    /// Print all faults, even without a violation.
    #[arg(long)]
    verbose: bool,
}

fn range(text: &str) -> Result<std::ops::Range<u64>, String> {
    let ends =
        text.split_once("..").and_then(|(from, to)| Some(from.parse().ok()?..to.parse().ok()?));
    ends.ok_or_else(|| format!("`{text}` is no range of seeds; write 0..100"))
}

fn main() -> ExitCode {
    let args = Args::parse();
    tracing_subscriber::fmt()
        .with_env_filter(tracing_subscriber::EnvFilter::from_default_env())
        .with_writer(std::io::stderr)
        .without_time()
        .init();

    let seeds = args.seed.map_or(args.seeds.clone(), |seed| seed..seed + 1);
    let simulate = if args.keys { keys::simulate } else { quorate_sim::simulate };
    let mut runs = 0;
    let mut bad = 0;
    let begun = Instant::now();
    for seed in seeds {
        let mut plan = Plan { ops: args.ops, ..Plan::of(seed) };
        plan.mix = args.mix.unwrap_or(plan.mix);

        let start = Instant::now();
        let verdict = simulate(&plan);
        runs += 1;

        let outcome = if verdict.violations.is_empty() { "ok" } else { "VIOLATED" };
        println!(
            "seed {seed} {}: {outcome}; {}; {:.2} s; trace {:016x}",
            plan.mix,
            verdict.summary,
            start.elapsed().as_secs_f64(),
            verdict.trace
        );

        if args.twice {
            let again = simulate(&plan).trace;
            println!(
                "  again: {}",
                if again == verdict.trace { "the same trace" } else { "ANOTHER trace" }
            );
        }

        if args.verbose || !verdict.violations.is_empty() {
            verdict.faults.iter().for_each(|fault| println!("  fault: {fault}"));
        }
        if !verdict.violations.is_empty() {
            bad += 1;
            verdict.violations.iter().for_each(|violation| println!("  {violation}"));
            println!(
                "  replay: cargo xtask sim -- --seed {seed} --mix {} --ops {}{}",
                plan.mix,
                plan.ops,
                if args.keys { " --keys" } else { "" }
            );
        }
    }

    println!("{runs} runs, {bad} violated, {:.1} s", begun.elapsed().as_secs_f64());
    if bad == 0 { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}
