//! `migrate --from-etcd`: copies the keys of a live etcd, with their revisions and leases.
//!
//! | step | what it does |
//! |---|---|
//! | `--plan` | counts keys and leases, and checks that they fit; changes nothing |
//! | `--copy` | copies the keys at one revision, then the later changes under their own revisions |
//! | `--verify` | compares both sides at the revision that the copy has reached |
//! | `--cutover` | copies the last changes, the leases and the roles, compares, and allows writes |
//! | `--abort` | discards an unfinished copy |
//!
//! There is no record of progress: a copy is continued if it equals the source at its own revision,
//! and is begun again otherwise. So every step can be repeated after any interruption. The source
//! is only read. Not here: copying and comparing (`etcd/copy.rs`), and users (`etcd/users.rs`).

mod copy;
mod users;

use std::time::Duration;

use clap::ArgGroup;
use quorate_cli::{
    Globals,
    exit::{Exit, Failure, Outcome},
    keys::{COMPACTED, Connection, EtcdAccess},
};
use quorate_etcd_proto::{
    etcdserverpb::{StatusRequest, StatusResponse},
    migration::import_request::Step,
};
use serde_json::json;

use copy::Migration;

/// The pause before both sides are connected again, while changes are followed.
const RECONNECT_PAUSE: Duration = Duration::from_secs(1);

/// Arguments of `migrate --from-etcd`.
#[derive(Clone, Debug, clap::Args)]
#[command(group(
    ArgGroup::new("step").required(true).args(["plan", "copy", "verify", "cutover", "abort"])
))]
pub struct EtcdArgs {
    /// Servers of etcd as HOST:PORT, separated by commas.
    source: String,
    /// Count the keys and leases, and check that they fit; change nothing.
    #[arg(long)]
    plan: bool,
    /// Copy all keys, and exit when the copy has caught up. Clients can't write to it yet.
    #[arg(long)]
    copy: bool,
    /// Compare the copy with the source; exit code 4 if they differ.
    #[arg(long)]
    verify: bool,
    /// Copy the latest changes, the leases and the roles, compare both sides, and let clients
    /// write. Refused while clients still write to the source.
    #[arg(long)]
    cutover: bool,
    /// Discard an unfinished copy.
    #[arg(long)]
    abort: bool,
    /// After the copy, follow the changes until interrupted.
    #[arg(long, conflicts_with_all = ["plan", "verify", "cutover", "abort"])]
    follow: bool,
    /// How long no client may have written to the source before a cutover.
    #[arg(long, default_value = "5s", value_parser = quorate_cli::duration)]
    settle: Duration,
    #[command(flatten)]
    access: EtcdAccess,
}

pub(super) async fn run(globals: &Globals, args: &EtcdArgs) -> Outcome {
    if args.abort {
        let target = Connection::to_cluster(globals, 0).await?;
        copy::import(&target, Step::Abort(true)).await?;
        globals.output().remark("The copy is discarded, and clients can write keys again.");
        return Ok(());
    }

    let migration = connect(globals, args, 0).await?;
    match (args.plan, args.copy, args.verify) {
        (true, ..) => plan(&migration).await,
        (_, true, _) if args.follow => tokio::select! {
            ended = follow(globals, args, migration) => ended,
            () = super::copy::wait_for_stop_signal() => Ok(()),
        },
        (_, true, _) => copy_once(&migration).await,
        (.., true) => verify(&migration).await,
        _ => cutover(&migration, args.settle).await,
    }
}

async fn connect(globals: &Globals, args: &EtcdArgs, node: usize) -> Outcome<Migration> {
    Ok(Migration {
        source: Connection::to_etcd(globals, &args.source, &args.access).await?,
        target: Connection::to_cluster(globals, node).await?,
        output: globals.output(),
    })
}

fn conflict(text: impl Into<String>) -> Failure {
    Failure::new(Exit::Conflict, text)
}

async fn status(server: &Connection) -> Outcome<StatusResponse> {
    server.call("/etcdserverpb.Maintenance/Status", StatusRequest {}).await
}

async fn plan(migration: &Migration) -> Outcome {
    let (revision, keys) = migration.source.revision_and_count().await?;
    let source = status(&migration.source).await?;
    let quota = status(&migration.target).await?.db_size_quota;
    let bytes = migration.measure_source(revision).await?;

    migration.output.show(&json!({
        "version": source.version,
        "revision": revision.to_string(),
        "keys": keys,
        "leases": migration.source.leases(false).await?.len(),
        "bytes": bytes,
        "quota_bytes": quota,
    }))?;

    migration.check_target().await?;
    if bytes >= quota.unsigned_abs() {
        return Err(conflict("the keys don't fit; raise etcd.quota_bytes on all nodes"));
    }
    Ok(())
}

async fn copy_once(migration: &Migration) -> Outcome {
    migration.copy().await?;
    migration.show_target().await?;
    migration.output.remark("Next: stop the clients that write to etcd, and run --cutover.");
    Ok(())
}

/// Copies and follows, also through failures of nodes on either side and compactions of the source.
async fn follow(globals: &Globals, args: &EtcdArgs, mut migration: Migration) -> Outcome {
    let output = globals.output();
    let mut node = 0;
    loop {
        let following = async {
            let revision = migration.copy().await?;
            output.remark(&format!("Copied revision {revision}; following until interrupted."));
            migration.catch_up(revision, i64::MAX).await
        };
        match following.await {
            Err(failure) if failure.exit == Exit::Unreachable || failure.name == COMPACTED => {
                output.remark(&format!("Connecting again: {failure}."));
            }
            ended => return ended.map(drop),
        }

        migration = loop {
            node += 1;
            tokio::time::sleep(RECONNECT_PAUSE).await;
            match connect(globals, args, node).await {
                Err(failure) if failure.exit == Exit::Unreachable => {}
                connected => break connected?,
            }
        };
    }
}

async fn verify(migration: &Migration) -> Outcome {
    let (revision, _) = migration.target.revision_and_count().await?;

    // Both sides are empty at the first revision, so a comparison there would always succeed.
    if revision == 1 && migration.source.revision_and_count().await?.0 > 1 {
        return Err(conflict("nothing has been copied yet; run --copy"));
    }
    migration.require_equal(revision).await?;
    migration.show_target().await
}

async fn cutover(migration: &Migration, settle: Duration) -> Outcome {
    let copied = migration.copy().await?;
    tokio::time::sleep(settle).await;
    let settled = migration.catch_up_unless_written(copied).await?;
    migration.require_equal(settled).await?;

    let advice = users::copy(&migration.source, &migration.target).await?;
    migration.copy_leases().await?;
    let revision = migration.catch_up_unless_written(settled).await?;
    copy::import(&migration.target, Step::Finish(revision)).await?;

    migration.show_target().await?;
    migration
        .output
        .remark("Done. Stop etcd, and start its clients with this cluster's addresses.");
    if let Some(advice) = advice {
        migration.output.remark(&advice);
    }
    Ok(())
}
