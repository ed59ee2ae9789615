//! Commands with the names that zkCli uses. Most are hidden alternatives for `acl` and `quota`; two
//! have no other name.
//!
//! They accept zkCli's arguments and behave like zkCli: the limits of a quota are changed one by
//! one. Not here: zkCli's flags for watching and for stats (use `watch` and `stat`), and commands
//! that are only useful at a prompt (`connect`, `history`).

use clap::Subcommand;
use futures::StreamExt;
use quorate_client::{Client, QuotaLimits};
use quorate_model::{Code, SessionId, path};
use serde_json::{Value, json};

use crate::{Globals, acl, connect, exit::Outcome, output::id, quota};

/// Commands with zkCli's names.
#[derive(Clone, Debug, Subcommand)]
pub enum Commands {
    /// List the ephemeral znodes below a path, with their sessions.
    ///
    /// zkCli lists only those of its own session, but this command has no session.
    ///
    /// Example: quorate getEphemerals /services
    #[command(name = "getEphemerals")]
    GetEphemerals {
        /// Path of the topmost znode.
        #[arg(default_value = "/")]
        path: String,
    },
    /// Count the znodes below a path, at all depths.
    ///
    /// Example: quorate getAllChildrenNumber /app
    #[command(name = "getAllChildrenNumber")]
    GetAllChildrenNumber {
        /// Path of the topmost znode.
        #[arg(default_value = "/")]
        path: String,
    },
    /// Show a znode's ACL, like `acl get`.
    ///
    /// Example: quorate getAcl /app
    #[command(name = "getAcl", hide = true)]
    GetAcl {
        /// Path of the znode.
        path: String,
    },
    /// Replace a znode's ACL, like `acl set`.
    ///
    /// Example: quorate setAcl /app world:anyone:r
    #[command(name = "setAcl", hide = true)]
    SetAcl {
        /// Path of the znode.
        path: String,
        /// The entries as scheme:id:cdrwa, separated by commas.
        acl: String,
        /// Fail unless this is the version of the ACL (aversion).
        #[arg(short = 'v', default_value_t = -1, allow_negative_numbers = true)]
        version: i32,
    },
    /// Show the usage below a path and its limits, like `quota ls`.
    ///
    /// Example: quorate listquota /app
    #[command(name = "listquota", hide = true)]
    ListQuota {
        /// The path that has the quota.
        path: String,
    },
    /// Set limits of a path, like `quota set`. Limits that aren't given stay unchanged.
    ///
    /// Example: quorate setquota -N 10000 /app
    #[command(name = "setquota", hide = true)]
    SetQuota {
        /// Soft limit for the number of znodes; exceeding it only causes a warning.
        #[arg(short = 'n', required_unless_present_any = ["bytes", "count_hard", "bytes_hard"])]
        count: Option<u64>,
        /// Soft limit for the size of all data, in bytes; exceeding it only causes a warning.
        #[arg(short = 'b')]
        bytes: Option<u64>,
        /// Hard limit for the number of znodes; more are refused.
        #[arg(short = 'N')]
        count_hard: Option<u64>,
        /// Hard limit for the size of all data, in bytes; more are refused.
        #[arg(short = 'B')]
        bytes_hard: Option<u64>,
        /// The path to limit.
        path: String,
    },
    /// Remove the given limits of a path, or like `quota rm` all of them.
    ///
    /// Example: quorate delquota -n /app
    #[command(name = "delquota", hide = true)]
    DelQuota {
        /// Remove the soft limit for the number of znodes.
        #[arg(short = 'n')]
        count: bool,
        /// Remove the soft limit for the size of all data.
        #[arg(short = 'b')]
        bytes: bool,
        /// Remove the hard limit for the number of znodes.
        #[arg(short = 'N')]
        count_hard: bool,
        /// Remove the hard limit for the size of all data.
        #[arg(short = 'B')]
        bytes_hard: bool,
        /// The path that has the quota.
        path: String,
    },
}

/// Runs a command with zkCli's name.
///
/// Errors: those of the corresponding commands.
pub async fn run(globals: &Globals, command: Commands) -> Outcome {
    match command {
        Commands::GetEphemerals { path } => {
            let client = connect::reader(globals).await?;
            globals.output().show(&ephemerals(&client, path).await?)
        }
        Commands::GetAllChildrenNumber { path } => {
            let count = connect::reader(globals).await?.count(&path).await?;
            globals.output().show(&json!({"path": path, "count": count}))
        }
        Commands::GetAcl { path } => acl::run(globals, acl::Commands::Get { path }).await,
        Commands::SetAcl { path, acl, version } => {
            acl::run(globals, acl::Commands::Set { path, acl, version }).await
        }
        Commands::ListQuota { path } => quota::run(globals, quota::Commands::Ls { path }).await,
        Commands::SetQuota { count, bytes, count_hard, bytes_hard, path } => {
            change(globals, &path, |now| QuotaLimits {
                count: count.or(now.count),
                bytes: bytes.or(now.bytes),
                count_hard: count_hard.or(now.count_hard),
                bytes_hard: bytes_hard.or(now.bytes_hard),
            })
            .await
        }
        Commands::DelQuota { count, bytes, count_hard, bytes_hard, path } => {
            let all = !(count || bytes || count_hard || bytes_hard);
            let left = |limit: Option<u64>, named: bool| limit.filter(|_| !(all || named));
            change(globals, &path, |now| QuotaLimits {
                count: left(now.count, count),
                bytes: left(now.bytes, bytes),
                count_hard: left(now.count_hard, count_hard),
                bytes_hard: left(now.bytes_hard, bytes_hard),
            })
            .await
        }
    }
}

/// Changes the current limits of a path.
async fn change(
    globals: &Globals,
    path: &str,
    new: impl FnOnce(QuotaLimits) -> QuotaLimits,
) -> Outcome {
    let client = connect::writer(globals).await?;
    let changed = async {
        let now = match client.quota(path).await {
            Ok(quota) => quota.limits,
            Err(error) if error.code() == Code::NoNode => QuotaLimits::default(),
            Err(error) => return Err(error),
        };
        client.set_quota(path, new(now)).await
    };
    let changed = changed.await;
    client.close().await;
    Ok(changed?)
}

async fn ephemerals(client: &Client, top: String) -> Outcome<Vec<Value>> {
    let mut found = Vec::new();
    let mut waiting = vec![top.clone()];
    while let Some(parent) = waiting.pop() {
        let mut entries = client.children(&parent).with_stat().stream();
        while let Some(entry) = entries.next().await {
            let entry = match entry {
                Ok(entry) => entry,
                // The znode was deleted in the meantime, or can't be read.
                Err(error)
                    if parent != top && matches!(error.code(), Code::NoNode | Code::NoAuth) =>
                {
                    break;
                }
                Err(error) => return Err(error.into()),
            };

            let path = path::join(&parent, &entry.name);
            let stat = entry.stat.unwrap_or_default();
            if stat.ephemeral_owner != SessionId::default() {
                found.push((path, stat.ephemeral_owner));
            } else if stat.num_children > 0 {
                waiting.push(path);
            }
        }
    }

    found.sort();
    Ok(found
        .into_iter()
        .map(|(path, session)| json!({"path": path, "session": id(session.0)}))
        .collect())
}
