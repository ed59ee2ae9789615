//! `part drain`, `pin`, `freeze` and `maintenance`: decisions of operators about members and
//! partitions.
//!
//! Not here: the moves that follow. The planner on the leader makes them.

use clap::ValueEnum;
use quorate_client::recipes::assignment::{Assignment, TableState};

use super::{Instance, Target, write};
use crate::{
    Globals, connect,
    exit::{Failure, Outcome},
};

/// Arguments of `drain`.
#[derive(Clone, Debug, clap::Args)]
pub struct Drain {
    #[command(flatten)]
    target: Target,
    /// Id of the member.
    member: String,
    /// Assign partitions to the member again.
    #[arg(long)]
    undo: bool,
    /// Wait until the member has no partitions, without a limit or for at most --timeout.
    #[arg(long, conflicts_with = "undo")]
    wait: bool,
}

/// Arguments of `pin`.
#[derive(Clone, Debug, clap::Args)]
pub struct Pin {
    #[command(flatten)]
    target: Target,
    /// Number of the partition, from 0.
    partition: u32,
    /// Id of the member that is to lead the partition.
    #[arg(required_unless_present = "remove")]
    member: Option<String>,
    /// Remove the pin.
    #[arg(long, conflicts_with = "member")]
    remove: bool,
}

/// Arguments of `freeze`.
#[derive(Clone, Debug, clap::Args)]
pub struct Freeze {
    #[command(flatten)]
    target: Target,
    /// Allow moves for balance again.
    #[arg(long)]
    undo: bool,
}

/// Arguments of `maintenance`.
#[derive(Clone, Debug, clap::Args)]
pub struct Maintenance {
    /// Begin or end maintenance.
    #[arg(value_enum)]
    state: Switch,
    /// The group; by default all groups.
    group: Option<String>,
    #[command(flatten)]
    instance: Instance,
}

/// Whether maintenance is on.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Switch {
    /// Begin maintenance.
    On,
    /// End maintenance.
    Off,
}

/// Returns the number of replicas that a member has.
fn has(state: &TableState, member: &str) -> usize {
    let number = state.members.values().find(|known| known.id == member).map(|known| known.number);
    let Some(number) = number else { return 0 };
    let entries = state.snapshot.resources.iter().flat_map(|stored| stored.partitions());
    entries.filter(|entry| entry.is_held_by(number)).count()
}

/// Waits until a member has no partitions.
async fn wait_until_drained(assignment: &Assignment, member: &str) -> Outcome {
    Ok(assignment.table().await?.wait_for(|state| has(state, member) == 0).await?)
}

pub(super) async fn drain(globals: &Globals, args: Drain) -> Outcome {
    let Drain { target, member, undo, wait } = args;
    let group = &target.name.group;
    write(globals, &target.instance, group, async |assignment| {
        let done =
            if undo { assignment.undrain(&member).await } else { assignment.drain(&member).await };
        Ok(done?)
    })
    .await?;

    if !wait {
        if !undo {
            globals.output().remark(&format!(
                "{member} gives its partitions to others; `quorate part members {group}` shows how \
                 many are left"
            ));
        }
        return Ok(());
    }

    let client = connect::reader(globals).await?;
    let assignment = target.group(&client);
    let drained = wait_until_drained(&assignment, &member);
    let Some(timeout) = globals.timeout else { return drained.await };
    match tokio::time::timeout(timeout, drained).await {
        Ok(done) => done,
        Err(_) => {
            let left = has(&assignment.read_for_planning().await?, &member);
            let next = format!("`quorate part why {group} PARTITION` says what keeps one there");
            Err(Failure::failed(format!(
                "{member} still has {left} replicas after {timeout:?}; {next}"
            )))
        }
    }
}

pub(super) async fn pin(globals: &Globals, args: Pin) -> Outcome {
    let Pin { target, partition, member, remove: _ } = args;
    write(globals, &target.instance, &target.name.group, async |assignment| {
        let resource = target.find_resource(assignment).await?;
        Ok(assignment.pin(&resource, partition, member.as_deref()).await?)
    })
    .await
}

pub(super) async fn freeze(globals: &Globals, args: Freeze) -> Outcome {
    let Freeze { target, undo } = args;
    write(globals, &target.instance, &target.name.group, async |assignment| {
        Ok(assignment.freeze(target.name.resource.as_deref(), !undo).await?)
    })
    .await
}

pub(super) async fn maintenance(globals: &Globals, args: Maintenance) -> Outcome {
    let Maintenance { state, group, instance } = args;
    let client = connect::writer(globals).await?;
    let on = state == Switch::On;

    let done = async {
        let groups = match group {
            Some(group) => vec![group],
            None => instance.group(&client, "").groups().await?,
        };
        for group in &groups {
            instance.group(&client, group).maintenance(on).await?;
        }
        Ok(groups)
    };

    let done: Outcome<Vec<String>> = done.await;
    client.close().await;
    let groups = done?;

    let names = if groups.is_empty() { "there is no group".into() } else { groups.join(", ") };
    globals.output().remark(&format!("maintenance {}: {names}", if on { "on" } else { "off" }));
    Ok(())
}
