//! `cargo xtask`: the repository's own commands, one file each.
//!
//! There are commands to run before a commit (`fix`, `verify`), the command for fresh machines and
//! CI (`test`), the one that builds the committed components (`plugins`), the one that makes the
//! packages (`dist`), and long runs that are started by hand (`torture`, `sim`, `systems`,
//! `gaps`, `peers`, `compare`, `sdk-bench`, `planner-bench`, `member-bench`). Every command works
//! in any folder of the repository.
//!
//! Not here: anything for users of Quorate, who have the `quorate` binary.

mod console;
mod debian;
mod dist;
mod etcd;
mod etcd_api;
mod fix;
mod interpreters;
mod limits;
mod notes;
mod packages;
mod peers;
mod planner_bench;
mod plugins;
mod recipe_bench;
mod reuse;
mod runs;
mod sdk;
mod step;
mod strace;
mod systems;
mod test;
mod tidy;
mod tools;
mod verify;
mod zookeeper;

use std::process::ExitCode;

use clap::{Parser, Subcommand};

/// The repository's own commands.
#[derive(Debug, Parser)]
#[command(name = "cargo xtask", arg_required_else_help = true)]
struct Args {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Runs the tests of Rust, Python and Node, and installs what they need. Needs no root.
    Test(test::Args),
    /// Installs the tools of all checks into `target/tools`, without running any.
    Tools,
    /// Runs the checks that are named, or all of them.
    Verify(verify::Args),
    /// Compares all dependencies with the database of security advisories, which it downloads.
    Advisories,
    /// Formats, applies clippy's suggestions, and regenerates tables in the docs.
    Fix,
    /// Checks which modules import each other, forbidden names, the comments at the top of files,
    /// line lengths, and links in the docs.
    Tidy,
    /// Builds the committed recipe components from their sources, or compares them byte by byte.
    Plugins(plugins::Args),
    /// Builds the interpreters for recipes in TypeScript and Python, in `target/share`.
    Interpreters(interpreters::Args),
    /// Builds the native part of the Swift SDK and writes its Swift sources, for
    /// `swift build --package-path sdk-swift`.
    Swift,
    /// Builds packages that install without Rust, in `target/dist`.
    Dist(dist::Args),
    /// Kills real nodes under load, and checks that no acknowledged write is lost or applied twice.
    Torture(runs::Torture),
    /// Runs the simulation of whole clusters with random seeds.
    Sim(runs::Sim),
    /// Installs Kubernetes, Patroni, CoreDNS and etcdctl, and runs them on three nodes whose leader
    /// is killed.
    Systems(systems::Args),
    /// Measures how long a cluster is unavailable when its leader is killed or silent, how long a
    /// node needs to restart, the memory for a million znodes, and how steady the write throughput
    /// is while they are created and afterwards.
    Gaps(runs::Gaps),
    /// Measures an assignment with a thousand members that join at the same time, and a tenth of
    /// which is killed.
    MemberBench(runs::Members),
    /// Compares Quorate with ZooKeeper and etcd under the same loads in alternating rounds, and
    /// prints the tables.
    Peers(peers::Args),
    /// Compares two builds or settings of Quorate under the same loads at the same time, and prints
    /// the table.
    Compare(peers::compare::Args),
    /// Compares the SDKs with the Rust client, kazoo and the packages etcd3, and prints the tables.
    SdkBench(sdk::bench::Args),
    /// Compares the partition planner with the assignor of Kafka's group coordinator, and prints
    /// the tables.
    PlannerBench(planner_bench::Args),
    /// Compares the rate limiter in Rust, TypeScript and Python, and prints the table.
    RecipeBench(recipe_bench::Args),
}

fn main() -> ExitCode {
    let result = match Args::parse().command {
        Command::Test(args) => test::run(&args),
        Command::Tools => test::tools(),
        Command::Verify(args) => verify::run(&args),
        Command::Advisories => verify::advisories(),
        Command::Fix => fix::run(),
        Command::Tidy => tidy::run(),
        Command::Plugins(args) => plugins::run(&args),
        Command::Interpreters(args) => interpreters::run(&args),
        Command::Swift => sdk::swift::generate(),
        Command::Dist(args) => dist::run(&args),
        Command::Torture(args) => runs::torture(&args),
        Command::Sim(args) => runs::sim(&args),
        Command::Systems(args) => systems::run(&args),
        Command::Gaps(args) => runs::gaps(&args),
        Command::MemberBench(args) => runs::members(&args),
        Command::Peers(args) => peers::run(&args),
        Command::Compare(args) => peers::compare::run(&args),
        Command::SdkBench(args) => sdk::bench::run(&args),
        Command::PlannerBench(args) => planner_bench::run(&args),
        Command::RecipeBench(args) => recipe_bench::run(&args),
    };
    match result {
        Ok(()) => ExitCode::SUCCESS,
        // The summary has named the failures, and its totals stay the last line.
        Err(error) if error.is::<verify::StepsFailed>() => ExitCode::FAILURE,
        Err(error) => {
            eprintln!("xtask: {error:#}");
            ExitCode::FAILURE
        }
    }
}
