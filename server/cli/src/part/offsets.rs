//! `part offsets`: how far the work on each partition has got. Commits are fenced by the epoch of
//! the partition's owner.
//!
//! Not here: the meaning of an offset, and the data that it refers to.

use clap::Subcommand;
use quorate_client::recipes::assignment::{Assignment, Offset, TableState};
use serde_json::{Value, json};

use super::{Target, not_found, resources, show::check_partition, show_rows, write};
use crate::{Globals, connect, exit::Outcome};

/// Commands of `part offsets`.
#[derive(Clone, Debug, Subcommand)]
pub enum Commands {
    /// Store the offset up to which a partition was processed.
    ///
    /// It is refused (exit code 4) if the partition has another epoch than --epoch, or if the
    /// offset is lower than the stored one. Without --epoch, the current epoch is read first, which
    /// doesn't protect from a change of owners.
    ///
    /// Example: quorate part offsets commit orders 17 4711
    Commit {
        /// Group and resource.
        #[command(flatten)]
        target: Target,
        /// Number of the partition, from 0.
        partition: u32,
        /// The offset.
        offset: u64,
        /// The epoch in which the work was done, from the order to the member.
        #[arg(long)]
        epoch: Option<u64>,
        /// Allow a lower offset than the stored one.
        #[arg(long)]
        rewind: bool,
    },
    /// Set the offset of one partition or of all, whether consumers run or not.
    ///
    /// A partition with an owner gets a new epoch. So the owner can't commit over the new offset,
    /// and starts again from it.
    ///
    /// Example: quorate part offsets set orders 0 --all
    #[command(group = clap::ArgGroup::new("which").required(true).args(["partition", "all"]))]
    Set {
        /// Group and resource.
        #[command(flatten)]
        target: Target,
        /// The offset.
        offset: u64,
        /// Number of the partition, from 0.
        #[arg(long, value_name = "N")]
        partition: Option<u32>,
        /// Set the offsets of all partitions.
        #[arg(long)]
        all: bool,
    },
    /// Store the end of a partition, from which its lag is calculated.
    ///
    /// Example: quorate part offsets end orders 17 5000
    End {
        /// Group and resource.
        #[command(flatten)]
        target: Target,
        /// Number of the partition, from 0.
        partition: u32,
        /// The offset after the last one. It is ignored if it is lower than the stored one.
        offset: u64,
        /// Allow a lower end than the stored one, for a source that was created again.
        #[arg(long)]
        reset: bool,
    },
    /// List offsets, ends and lags of all partitions.
    ///
    /// Example: quorate part offsets ls orders
    Ls {
        /// Group and resource.
        #[command(flatten)]
        target: Target,
    },
}

fn row(of: Offset) -> Value {
    json!({"partition": of.partition, "offset": of.offset, "end": of.end, "lag": of.lag})
}

/// Returns the epoch of a partition's owner, with the name of the resource.
///
/// Errors: NotFound if there is no such partition, or it never had an owner.
async fn epoch(assignment: &Assignment, target: &Target, partition: u32) -> Outcome<(String, u64)> {
    let state: TableState = assignment.read_for_planning().await?;
    let resource = target.resource(&resources(&state))?;
    let count = state.resource(&resource).map_or(0, |stored| stored.settings.partitions);
    check_partition(&resource, partition, count)?;
    let epoch = state.partition(&resource, partition).map_or(0, |view| view.epoch);
    if epoch == 0 {
        let next = "`quorate part offsets set` needs no owner";
        return Err(not_found(format!(
            "partition {partition} of {resource} has had no owner yet; {next}"
        )));
    }
    Ok((resource, epoch))
}

/// Runs an `offsets` command.
///
/// Errors: Conflict for another epoch or a lower offset; NotFound for an unknown partition.
pub async fn run(globals: &Globals, command: Commands) -> Outcome {
    match command {
        Commands::Commit { target, partition, offset, epoch, rewind } => {
            write(globals, &target.instance, &target.name.group, async |assignment| {
                let (resource, epoch) = match epoch {
                    Some(epoch) => (target.find_resource(assignment).await?, epoch),
                    None => self::epoch(assignment, &target, partition).await?,
                };
                let offsets = [(partition, offset, epoch)];
                let done = if rewind {
                    assignment.rewind(&resource, &offsets).await
                } else {
                    assignment.commit(&resource, &offsets).await
                };
                Ok(done?)
            })
            .await
        }
        Commands::Set { target, offset, partition, all: _ } => {
            write(globals, &target.instance, &target.name.group, async |assignment| {
                let resource = target.find_resource(assignment).await?;
                match partition {
                    Some(at) => assignment.set_offsets(&resource, &[(at, offset)]).await?,
                    None => assignment.set_all_offsets(&resource, offset).await?,
                }
                Ok(())
            })
            .await
        }
        Commands::End { target, partition, offset, reset } => {
            write(globals, &target.instance, &target.name.group, async |assignment| {
                let resource = target.find_resource(assignment).await?;
                let ends = [(partition, offset)];
                if reset {
                    return Ok(assignment.reset_ends(&resource, &ends).await?);
                }
                Ok(assignment.ends(&resource, &ends).await?)
            })
            .await
        }
        Commands::Ls { target } => {
            let client = connect::reader(globals).await?;
            let assignment = target.group(&client);
            let offsets = assignment.offsets(&target.find_resource(&assignment).await?).await?;
            show_rows(globals.output(), offsets.into_iter().map(row).collect())
        }
    }
}
