//! Measures the cost of a failed member: the same load on a cluster with a killed follower and on
//! one from which that follower was removed.
//!
//! Both clusters run side by side and get the load in turn, so that a slow moment of the machine
//! affects both. Meanwhile the warnings in the leader's log are counted: a failed member must not
//! fill the log.
//!
//! It prints numbers for people and has no pass or fail. Not here: the time until another node
//! leads (`gaps.rs`).

use std::{path::Path, time::Duration};

use anyhow::{Context, Result};
use quorate_client::admin::Admin;
use quorate_model::NodeId;

use crate::{
    cluster::{Cluster, NODES},
    gaps::{TIMEOUT, bench, host, start, wait_until_healthy},
};

/// The measurements of both clusters.
#[derive(Clone, Debug, Default)]
pub struct Cost {
    /// Writes per second of the cluster with a failed member, by round.
    pub failed: Vec<f64>,
    /// Writes per second of the cluster without that member, by round.
    pub removed: Vec<f64>,
    /// Number of warnings and errors that the first cluster's leader has logged since the member
    /// failed.
    pub warnings: usize,
}

/// Runs `rounds` of duration `load` on each cluster.
///
/// Errors: a cluster does not start, or a benchmark fails.
pub async fn run(quorate: &Path, dir: &Path, rounds: u32, load: Duration) -> Result<Cost> {
    let mut failed = start(quorate, &dir.join("failed")).await?;
    let removed = start(quorate, &dir.join("removed")).await?;

    let leader = wait_until_healthy(&failed).await?;
    let down = (leader + 1) % NODES;
    let logged = |failed: &Cluster| -> Result<usize> {
        Ok(failed
            .log(leader)?
            .lines()
            .filter(|line| line.contains(" WARN ") || line.contains(" ERROR "))
            .count())
    };
    let before = logged(&failed)?;
    failed.kill(down)?;

    let without = (wait_until_healthy(&removed).await? + 1) % NODES;
    remove(&removed, without).await?;

    let mut cost = Cost::default();
    let seconds = load.as_secs().to_string();
    for _ in 0..rounds {
        for (cluster, absent, rates) in
            [(&failed, down, &mut cost.failed), (&removed, without, &mut cost.removed)]
        {
            let hosts: Vec<String> =
                (0..NODES).filter(|node| *node != absent).map(|node| host(cluster, node)).collect();
            let writes = ["put", "--clients", "16", "--outstanding", "1", "--seconds", &seconds];
            rates.push(bench(quorate, &hosts, &writes).await?.rate);
        }
    }

    cost.warnings = logged(&failed)? - before;
    Ok(cost)
}

async fn remove(cluster: &Cluster, node: usize) -> Result<()> {
    let admin = Admin::new(&cluster.target())?.timeout(TIMEOUT);
    let members = admin.status().await?.members;
    let address = host(cluster, node);
    let member =
        members.iter().find(|member| member.client_address == address).context("no such member")?;
    admin.remove_member(NodeId(member.id)).await?;
    Ok(())
}
