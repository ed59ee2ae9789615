//! `migrate`: copies everything from a live ZooKeeper ensemble to this cluster, while the clients
//! of the ensemble continue.
//!
//! | step | what it does | file |
//! |---|---|---|
//! | `--plan` | counts znodes, and lists those that can't be copied and why; changes nothing | `plan.rs` |
//! | `--copy` | copies, then follows the changes until it is stopped | `copy.rs` |
//! | `--verify` | compares data, ACLs, children and counters in both directions | `pass.rs` |
//! | `--cutover` | copies the last changes, compares, names the next steps; refused if anything differs | `cutover.rs` |
//!
//! All steps use the same comparison (`pass.rs`): a copy is a comparison that removes the
//! differences. So every step can be repeated after any interruption. The only state is a record
//! about the migration (`record.rs`), which is a znode of this cluster, so any machine can
//! continue.
//!
//! The source is accessed over ZooKeeper's own protocol (`source.rs`) and is only read. Not here:
//! sessions and their ephemeral znodes (clients create them again), zxids, versions and times of
//! znodes; the migration from etcd (`etcd.rs`).

mod copy;
mod cutover;
mod etcd;
mod pass;
mod plan;
mod record;
mod source;
mod target;

use std::time::Duration;

use clap::{ArgGroup, Subcommand};
use quorate_cli::{
    Globals,
    exit::{Failure, Outcome},
};
use quorate_model::path;

use crate::zookeeper;
pub use etcd::EtcdArgs;
use record::Record;

/// Paths to show for each kind of finding; the others are counted. JSON output has ten times as
/// many.
const SHOWN_MAX: usize = 20;

/// Commands of `migrate`.
#[derive(Clone, Debug, Subcommand)]
pub enum Commands {
    /// Copy a live ZooKeeper ensemble over its own protocol. The ensemble is only read.
    ///
    /// First run --plan, then --copy and let it run. Then stop the clients that write, and run
    /// --cutover. After an interruption, repeat the same command to continue. The credentials of
    /// --auth are used for both sides; they must allow reading everything in the source.
    ///
    /// Example: quorate migrate zookeeper zk1:2181,zk2:2181 --plan
    Zookeeper(Args),
    /// Copy the keys of a live etcd, with their revisions and leases. etcd is only read.
    ///
    /// First run --copy. Then stop the clients that write, and run --cutover. After an
    /// interruption, repeat the same command. This cluster's keys must never have been written.
    ///
    /// Example: quorate migrate --from-etcd e1:2379 --copy
    #[command(long_flag = "from-etcd")]
    Etcd(EtcdArgs),
}

/// Arguments of `migrate zookeeper`.
#[derive(Clone, Debug, clap::Args)]
#[command(group(ArgGroup::new("step").required(true).args(["plan", "copy", "verify", "cutover"])))]
pub struct Args {
    /// Servers of the source as HOST:PORT, separated by commas. Append /PATH to copy only that part
    /// of the tree.
    source: String,
    /// Path of this cluster to which the source's root is copied.
    #[arg(long, default_value = "/")]
    at: String,
    /// Count the znodes, and list those that can't be copied; change nothing.
    #[arg(long)]
    plan: bool,
    /// Copy everything, then follow the changes until interrupted.
    #[arg(long)]
    copy: bool,
    /// Compare both sides and print what differs; exit code 4 if anything does.
    #[arg(long)]
    verify: bool,
    /// Copy the latest changes, compare both sides, and switch to this cluster. Refused while the
    /// source still changes.
    #[arg(long)]
    cutover: bool,
    /// Copy once and exit, without following the changes.
    #[arg(long, conflicts_with_all = ["plan", "verify", "cutover"])]
    once: bool,
    /// Keep other znodes of this cluster below --at.
    #[arg(long)]
    merge: bool,
    /// Leave out this path of the source and everything below it; repeat the flag for several.
    #[arg(long, value_name = "PATH")]
    skip: Vec<String>,
    /// Create this path (PATH/* for its children) as a container. ZooKeeper doesn't report which
    /// znodes are containers.
    #[arg(long, value_name = "PATH")]
    container: Vec<String>,
    /// Create this path (PATH/* for its children) with a TTL, such as /jobs/*=10m. ZooKeeper
    /// doesn't report TTLs.
    #[arg(long, value_name = "PATH=TIME")]
    ttl: Vec<String>,
    /// While following changes: how often to compare all stats, which finds changes of ACLs.
    #[arg(long, default_value = "60s", value_parser = quorate_cli::duration)]
    sweep: Duration,
    /// How long the source must stay unchanged before a cutover.
    #[arg(long, default_value = "5s", value_parser = quorate_cli::duration)]
    settle: Duration,
    /// Give up if one side can't be reached for this long.
    #[arg(long, default_value = "60s", value_parser = quorate_cli::duration)]
    patience: Duration,
}

/// Runs a step of a migration.
///
/// Errors: Usage, Unreachable, Denied; Conflict if this cluster has other data, or anything
/// differs.
pub async fn run(globals: &Globals, command: Commands) -> Outcome {
    let args = match command {
        Commands::Zookeeper(args) => args,
        Commands::Etcd(args) => return etcd::run(globals, &args).await,
    };

    let job = Job::new(&args)?;
    match (args.plan, args.copy, args.verify) {
        (true, ..) => plan::run(globals, &args, &job).await,
        (_, true, _) => copy::run(globals, &args, &job).await,
        (.., true) => cutover::verify(globals, &args, &job).await,
        _ => cutover::run(globals, &args, &job).await,
    }
}

/// What to copy, and to which path.
#[derive(Clone, Debug)]
struct Job {
    source: zookeeper::Target,
    record: Record,
}

impl Job {
    fn new(args: &Args) -> Outcome<Self> {
        let source = zookeeper::Target::parse(&args.source)?;
        let valid =
            |path: &str| path::validate(path).map_err(|error| Failure::usage(error.to_string()));
        valid(&args.at)?;
        if path::is_under(&args.at, "/zookeeper") || path::is_under(&source.root, "/zookeeper") {
            return Err(Failure::usage(
                "/zookeeper belongs to the servers themselves and is not moved",
            ));
        }

        let mut ttls = Vec::new();
        for text in &args.ttl {
            let parsed = text
                .rsplit_once('=')
                .and_then(|(path, time)| Some((path, quorate_cli::duration(time).ok()?)));
            let (path, time) = parsed.filter(|(_, time)| !time.is_zero()).ok_or_else(|| {
                Failure::usage(format!("{text:?} is no PATH=TIME, such as /jobs/*=10m"))
            })?;
            ttls.push((path.to_owned(), u64::try_from(time.as_millis()).unwrap_or(u64::MAX)));
        }

        for path in args.container.iter().chain(ttls.iter().map(|(path, _)| path)) {
            valid(path.strip_suffix("/*").filter(|path| !path.is_empty()).unwrap_or(path))?;
        }
        args.skip.iter().try_for_each(|path| valid(path))?;

        let mut skip = args.skip.clone();
        skip.sort();
        let record = Record {
            source: source.to_string(),
            at: args.at.clone(),
            merge: args.merge,
            skip,
            containers: args.container.clone(),
            ttls,
            ..Record::default()
        };
        Ok(Self { source, record })
    }

    /// Returns the path in this cluster for a path of the source; `None` if it isn't copied.
    fn target_path(&self, source: &str) -> Option<String> {
        if !path::is_under(source, &self.source.root) {
            return None;
        }
        let below = match self.source.root.as_str() {
            "/" => source,
            root => &source[root.len()..],
        };
        Some(match (self.record.at.as_str(), below) {
            (at, "" | "/") => at.to_owned(),
            ("/", below) => below.to_owned(),
            (at, below) => format!("{at}{below}"),
        })
    }

    /// Whether a path of the source is left out, because it belongs to the servers or by --skip.
    fn left_out(&self, source: &str) -> bool {
        path::is_under(source, "/zookeeper")
            || self.record.skip.iter().any(|skipped| path::is_under(source, skipped))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn job(source: &str, at: &str) -> Job {
        let source = zookeeper::Target::parse(source).expect("well-formed");
        Job {
            source,
            record: Record { at: at.into(), skip: vec!["/b/c".into()], ..Record::default() },
        }
    }

    #[test]
    fn paths_are_placed() {
        for (source, at, path, placed) in [
            ("h:1", "/", "/", Some("/")),
            ("h:1", "/", "/a/b", Some("/a/b")),
            ("h:1", "/x", "/", Some("/x")),
            ("h:1", "/x", "/a", Some("/x/a")),
            ("h:1/a", "/", "/a", Some("/")),
            ("h:1/a", "/", "/a/b", Some("/b")),
            ("h:1/a", "/x", "/a/b", Some("/x/b")),
            ("h:1/a", "/x", "/ab", None),
        ] {
            assert_eq!(
                job(source, at).target_path(path).as_deref(),
                placed,
                "{source} {at} {path}"
            );
        }
    }

    #[test]
    fn what_is_left_out() {
        let job = job("h:1", "/");
        assert!(
            job.left_out("/zookeeper/config") && job.left_out("/b/c") && job.left_out("/b/c/d")
        );
        assert!(!job.left_out("/b/cd") && !job.left_out("/") && !job.left_out("/zookeepers"));
    }
}
