//! `part create`, `configure`, `weigh` and `delete`: resources, groups and their settings.
//!
//! Only the syntax of values is checked here. The recipe checks their limits, and its errors name
//! them.

use std::{ffi::OsString, io::Read, os::unix::ffi::OsStrExt, time::Duration};

use quorate_client::recipes::{
    Payload,
    assignment::{GroupSettings, ResourceSettings},
};
use quorate_model::Code;

use super::{Target, write};
use crate::{
    Globals,
    access::admin,
    duration,
    exit::{Exit, Failure, Outcome},
};

/// Arguments of `create`.
#[derive(Clone, Debug, clap::Args)]
pub struct Create {
    #[command(flatten)]
    target: Target,
    /// Number of partitions. It can be increased later, but not decreased.
    #[arg(long, value_name = "N")]
    partitions: u32,
    /// Succeed without a change if the resource exists.
    #[arg(long)]
    if_absent: bool,
    #[command(flatten)]
    settings: Settings,
    #[command(flatten)]
    group: GroupFlags,
}

/// Arguments of `configure`.
#[derive(Clone, Debug, clap::Args)]
pub struct Configure {
    #[command(flatten)]
    target: Target,
    /// Number of partitions. It can't be decreased.
    #[arg(long, value_name = "N")]
    partitions: Option<u32>,
    #[command(flatten)]
    settings: Settings,
    #[command(flatten)]
    group: GroupFlags,
}

/// Settings of a resource.
#[derive(Clone, Debug, clap::Args)]
pub struct Settings {
    /// Number of replicas of each partition; by default 1.
    #[arg(long, value_name = "N")]
    replicas: Option<u8>,
    /// How members are chosen: sticky (the default), weighted, range, round-robin, or external for
    /// a planner of your own.
    #[arg(long)]
    strategy: Option<String>,
    /// Place the replicas of a partition in different zones of this level: region, zone, rack or
    /// none.
    #[arg(long, value_name = "LEVEL")]
    spread: Option<String>,
    /// If there are too few zones, whether replicas may share one (true) or stay unassigned
    /// (false).
    #[arg(long, value_name = "BOOL", num_args = 0..=1, default_missing_value = "true")]
    spread_soft: Option<bool>,
    /// Tags that members must have, separated by commas; '' for none.
    #[arg(long, value_name = "TAGS", value_delimiter = ',')]
    tags: Option<Vec<String>>,
    /// Tags of members that are preferred as leaders, separated by commas.
    #[arg(long, value_name = "TAGS", value_delimiter = ',')]
    near: Option<Vec<String>>,
    /// Maximum number of replicas of this resource on one member; 0: no limit.
    #[arg(long, value_name = "N")]
    member_max: Option<u32>,
    /// How uneven the load may be before partitions are moved for balance, in percent of the mean;
    /// by default 0.
    #[arg(long, value_name = "PERCENT")]
    tolerance: Option<u32>,
    /// Resources of the group that must not be on the same member as this one, separated by commas.
    #[arg(long, value_name = "RESOURCES", value_delimiter = ',')]
    apart: Option<Vec<String>>,
    /// Keep each partition on the members that have the partition with the same number of this
    /// resource; '' for none.
    #[arg(long, value_name = "RESOURCE")]
    together: Option<String>,
    /// Names of the replica states with the number of replicas in each, instead of one leader and
    /// followers. The first state must have 1.
    #[arg(long, value_name = "NAME=N", value_delimiter = ',', value_parser = state)]
    states: Option<Vec<(String, u8)>>,
    /// Data for the application about the resource: JSON or text; - reads standard input.
    #[arg(long, value_name = "VALUE")]
    config: Option<OsString>,
}

/// Settings of a group.
#[derive(Clone, Debug, clap::Args)]
pub struct GroupFlags {
    /// Setting of the group: time limit for an owner to release a partition; by default 30s.
    #[arg(long, value_name = "TIME", value_parser = duration)]
    handover: Option<Duration>,
    /// Setting of the group: maximum number of replicas that move at the same time; 0: no limit.
    #[arg(long, value_name = "N")]
    moves_max: Option<u32>,
    /// Setting of the group: begin maintenance automatically when more members than this are lost;
    /// 0: never.
    #[arg(long, value_name = "N")]
    lost_max: Option<u32>,
    /// Setting of the group: how long partitions without an owner wait for an external planner,
    /// before the built-in one assigns them; by default 10s.
    #[arg(long, value_name = "TIME", value_parser = duration)]
    step_in: Option<Duration>,
    /// Setting of the group: a member that hasn't confirmed an order after this time is expelled;
    /// at least 1s, by default 0s: never.
    #[arg(long, value_name = "TIME", value_parser = duration)]
    confirm_within: Option<Duration>,
}

/// Arguments of `weigh`.
#[derive(Clone, Debug, clap::Args)]
pub struct Weigh {
    #[command(flatten)]
    target: Target,
    /// Whole numbers, one for each partition from 0 on, separated by commas or spaces; - reads
    /// standard input.
    weights: String,
    /// Dimension of the weights. The strategy `weighted` balances `load`; other dimensions count
    /// only for the limits of members.
    #[arg(long, value_name = "NAME", default_value = "load")]
    dimension: String,
}

/// Arguments of `delete`.
#[derive(Clone, Debug, clap::Args)]
pub struct Delete {
    #[command(flatten)]
    target: Target,
    /// Delete the group even if it has several resources.
    #[arg(long)]
    all: bool,
}

fn state(text: &str) -> Result<(String, u8), String> {
    let parts =
        text.split_once('=').and_then(|(name, count)| Some((name.to_owned(), count.parse().ok()?)));
    parts.ok_or_else(|| "expected NAME=N, such as leader=1,follower=2".into())
}

/// Converts `''` to an empty list instead of a list with an empty name.
fn names(list: Option<Vec<String>>) -> Option<Vec<String>> {
    list.map(|names| names.into_iter().filter(|name| !name.is_empty()).collect())
}

impl Settings {
    fn read(self, partitions: Option<u32>) -> Outcome<ResourceSettings> {
        let config = match self.config {
            Some(text) if text == "-" => {
                let mut bytes = Vec::new();
                std::io::stdin().read_to_end(&mut bytes)?;
                Some(Payload::bytes(&bytes))
            }
            Some(text) => Some(Payload::bytes(text.as_bytes())),
            None => None,
        };

        Ok(ResourceSettings {
            partitions,
            replicas: self.replicas,
            strategy: self.strategy,
            spread: self.spread,
            spread_soft: self.spread_soft,
            tags: names(self.tags),
            near: names(self.near),
            member_max: self.member_max,
            tolerance: self.tolerance,
            apart: names(self.apart),
            together: self.together,
            states: self.states,
            config,
        })
    }
}

impl GroupFlags {
    fn read(&self) -> Option<GroupSettings> {
        let to_ms = |time: Duration| u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
        let settings = GroupSettings {
            handover_ms: self.handover.map(to_ms),
            moves_max: self.moves_max,
            lost_max: self.lost_max,
            step_in_ms: self.step_in.map(to_ms),
            confirm_ms: self.confirm_within.map(to_ms),
            ..GroupSettings::default()
        };
        Some(settings).filter(|settings| *settings != GroupSettings::default())
    }
}

pub(super) async fn create(globals: &Globals, args: Create) -> Outcome {
    let Create { target, partitions, if_absent, settings, group } = args;
    let settings = settings.read(Some(partitions))?;
    let name = target.name.clone();
    let resource = name.resource.as_deref().unwrap_or(&name.group);

    let is_created = write(globals, &target.instance, &name.group, async |assignment| {
        let create = async || match if_absent {
            true => assignment.create_if_absent(resource, &settings).await,
            false => assignment.create(resource, &settings).await.map(|()| true),
        };
        let is_created = match create().await {
            // A new cluster may still be installing the recipe.
            Err(error) if error.code() == Code::UnknownInstance => {
                admin(globals)?.standard_recipes().await.map_err(|_| error)?;
                create().await?
            }
            created => created?,
        };
        if !is_created {
            return Ok(false);
        }

        if let Some(settings) = group.read() {
            assignment.configure_group(&settings).await?;
        }
        Ok(true)
    })
    .await?;

    if !is_created {
        globals.output().remark(&format!("{}/{resource} exists; nothing is changed", name.group));
        return Ok(());
    }
    let next = format!("members join with `quorate part join {} --id NAME -- COMMAND`", name.group);
    globals
        .output()
        .remark(&format!("{}/{resource} has {partitions} partitions; {next}", name.group));
    Ok(())
}

pub(super) async fn configure(globals: &Globals, args: Configure) -> Outcome {
    let Configure { target, partitions, settings, group } = args;
    let settings = settings.read(partitions)?;
    let group = group.read();
    let of_resource = settings != ResourceSettings::default();
    if !of_resource && group.is_none() {
        return Err(Failure::usage(
            "no setting is given; `quorate part configure --help` lists them",
        ));
    }

    write(globals, &target.instance, &target.name.group, async |assignment| {
        if of_resource {
            assignment.configure(&target.find_resource(assignment).await?, &settings).await?;
        }
        if let Some(settings) = group {
            assignment.configure_group(&settings).await?;
        }
        Ok(())
    })
    .await
}

pub(super) async fn weigh(globals: &Globals, args: Weigh) -> Outcome {
    let Weigh { target, mut weights, dimension } = args;
    if weights == "-" {
        weights.clear();
        std::io::stdin().read_to_string(&mut weights)?;
    }
    let weights = self::weights(&weights)?;
    write(globals, &target.instance, &target.name.group, async |assignment| {
        let resource = target.find_resource(assignment).await?;
        Ok(assignment.weigh(&resource, &dimension, &weights).await?)
    })
    .await
}

fn weights(text: &str) -> Outcome<Vec<u32>> {
    let texts = text.split(|c: char| c == ',' || c.is_whitespace()).filter(|text| !text.is_empty());
    let read = |(at, text): (usize, &str)| {
        let wrong = |_| {
            Failure::usage(format!(
                "weight {at} is `{text}`: expected a whole number up to {}",
                u32::MAX
            ))
        };
        text.parse::<u32>().map_err(wrong)
    };
    let weights: Vec<u32> = texts.enumerate().map(read).collect::<Outcome<_>>()?;
    if weights.is_empty() {
        Err(Failure::usage("no weights are given; expected such as 10,10,250"))
    } else {
        Ok(weights)
    }
}

pub(super) async fn delete(globals: &Globals, args: Delete) -> Outcome {
    let Delete { target, all } = args;
    write(globals, &target.instance, &target.name.group, async |assignment| {
        let group = assignment.group();
        if let Some(resource) = &target.name.resource {
            return Ok(assignment.delete(resource).await?);
        }

        let resources = assignment.info().await?.resources;
        if resources.len() > 1 && !all {
            let names = resources.join(", ");
            let next = format!(
                "--all deletes them all, `quorate part delete {group}/{}` only one",
                resources[0]
            );
            return Err(Failure::new(
                Exit::Conflict,
                format!("the group `{group}` has several resources: {names}; {next}"),
            ));
        }
        Ok(assignment.delete_group().await?)
    })
    .await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn weights_may_have_commas_or_lines_between_them() {
        assert_eq!(weights("10, 20\n30\n").ok(), Some(vec![10, 20, 30]));
        assert!(weights("1,x").expect_err("no number").text.contains("weight 1 is `x`"));
        assert!(weights(" ").is_err() && weights("-1").is_err());
        assert_eq!(state("leader=1"), Ok(("leader".into(), 1)));
        assert!(state("leader").is_err() && state("leader=x").is_err());
    }
}
