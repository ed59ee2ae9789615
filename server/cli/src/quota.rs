//! `quota`: limits for the znodes below a path, like zkCli's listquota, setquota and delquota.

use clap::Subcommand;
use quorate_client::QuotaLimits;
use quorate_model::Code;
use serde_json::json;

use crate::{
    Globals, connect,
    exit::{Exit, Failure, Outcome},
};

/// Commands of `quota`.
#[derive(Clone, Debug, Subcommand)]
pub enum Commands {
    /// Show the usage below a path, and its limits.
    ///
    /// Example: quorate quota ls /app
    Ls {
        /// The path that has the quota.
        path: String,
    },
    /// Set the limits of a path. Limits that aren't given are removed.
    ///
    /// Example: quorate quota set /app --count-hard 10000 --bytes 50000000
    Set {
        /// The path to limit.
        path: String,
        /// Soft limit for the number of znodes; exceeding it only causes a warning.
        #[arg(long)]
        count: Option<u64>,
        /// Soft limit for the size of all data, in bytes; exceeding it only causes a warning.
        #[arg(long)]
        bytes: Option<u64>,
        /// Hard limit for the number of znodes; more are refused.
        #[arg(long)]
        count_hard: Option<u64>,
        /// Hard limit for the size of all data, in bytes; more are refused.
        #[arg(long)]
        bytes_hard: Option<u64>,
    },
    /// Remove all limits of a path.
    ///
    /// Example: quorate quota rm /app
    Rm {
        /// The path that has the quota.
        path: String,
    },
}

/// Runs a `quota` command.
///
/// Errors: NotFound if there is no quota; Denied.
pub async fn run(globals: &Globals, command: Commands) -> Outcome {
    let (path, limits) = match command {
        Commands::Ls { path } => {
            let quota =
                connect::reader(globals).await?.quota(&path).await.map_err(|error| match error
                    .code()
                {
                    // This means that there is no quota. The path itself may exist.
                    Code::NoNode => Failure::new(
                        Exit::NotFound,
                        format!("{path}: it has no quota; `quorate quota set` gives it one"),
                    ),
                    _ => error.into(),
                })?;
            return globals.output().show(&json!({
                "path": path,
                "count": quota.count,
                "bytes": quota.bytes,
                "count_limit": quota.limits.count,
                "bytes_limit": quota.limits.bytes,
                "count_hard_limit": quota.limits.count_hard,
                "bytes_hard_limit": quota.limits.bytes_hard,
            }));
        }
        Commands::Set { path, count, bytes, count_hard, bytes_hard } => {
            let limits = QuotaLimits { count, bytes, count_hard, bytes_hard };
            if limits == QuotaLimits::default() {
                return Err(Failure::usage(
                    "no limit is named; to lift all limits use `quorate quota rm`",
                ));
            }
            (path, limits)
        }
        Commands::Rm { path } => (path, QuotaLimits::default()),
    };

    let client = connect::writer(globals).await?;
    let set = client.set_quota(&path, limits).await;
    client.close().await;
    Ok(set?)
}
