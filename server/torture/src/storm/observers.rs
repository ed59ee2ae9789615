//! Clients that only observe: the limit of the semaphore, the leader of the election, and the
//! members of the group.
//!
//! A stream that breaks is started again, as a user's program would do. Not here: guards
//! (`loads.rs`).

use std::{
    collections::BTreeSet,
    sync::{Arc, Mutex},
};

use anyhow::{Context, Result, ensure};
use futures::StreamExt;
use quorate_client::{Client, model::Zxid, recipes::group::Change};
use tokio::time::sleep;

use super::loads::{Outcome, PAUSE, PERMITS, lock_ignoring_poison, outcome};
use crate::load::Progress;

/// Reads the number of taken permits, again and again.
pub(crate) async fn semaphore(client: Client, progress: Arc<Progress>) -> Result<()> {
    let semaphore = client.semaphore("s");
    while !progress.stopped() {
        if let Outcome::Done(state) = outcome(semaphore.state().await)? {
            ensure!(
                state.limit == PERMITS,
                "the semaphore has {} permits, not {PERMITS}",
                state.limit
            );
            ensure!(
                state.used <= state.limit,
                "{} permits of {} are taken",
                state.used,
                state.limit
            );
        }

        if let Outcome::Done(holders) = outcome(semaphore.holders().await)? {
            let permits: u64 = holders.iter().filter_map(|holder| holder.permits).sum();
            ensure!(permits <= PERMITS, "{permits} permits of {PERMITS} are held: {holders:?}");
            progress.acknowledged();
        }
        sleep(PAUSE).await;
    }

    client.close().await;
    Ok(())
}

/// Follows the leader of the election, and checks that fencing tokens never decrease.
pub(crate) async fn election(client: Client, progress: Arc<Progress>) -> Result<()> {
    let election = client.election("e");
    let mut last = Zxid(0);
    while !progress.stopped() {
        let mut stream = election.observe();
        loop {
            let item = tokio::select! {
                item = stream.next() => item,
                () = progress.until(|| progress.stopped()) => None,
            };
            let Some(item) = item else { break };
            let Outcome::Done(state) = outcome(item)? else { break };
            let Some(leader) = state.leader else { continue };

            ensure!(
                leader.token >= last,
                "the leader of {} was reported after that of {last}",
                leader.token
            );
            last = leader.token;
            progress.acknowledged();
        }
        sleep(PAUSE).await;
    }

    client.close().await;
    Ok(())
}

/// The members of the group, as an observer knows them.
pub(crate) type KnownMembers = Arc<Mutex<BTreeSet<String>>>;

/// Follows the members of the group until it is stopped.
pub(crate) async fn group(
    client: Client,
    progress: Arc<Progress>,
    known_members: KnownMembers,
) -> Result<()> {
    let group = client.group("g");
    while !progress.stopped() {
        let mut stream = group.observe();
        loop {
            let item = tokio::select! {
                item = stream.next() => item,
                () = progress.until(|| progress.stopped()) => None,
            };
            let Some(item) = item else { break };
            let Outcome::Done(change) = outcome(item).context("the group's observer")? else {
                break;
            };

            let mut known_members = lock_ignoring_poison(&known_members);
            match change {
                Change::Members(members) => {
                    *known_members = members.into_iter().map(|member| member.id).collect()
                }
                Change::Joined(member) => drop(known_members.insert(member.id)),
                Change::Updated(member) => {
                    ensure!(
                        known_members.contains(&member.id),
                        "{} was updated, and had not joined",
                        member.id
                    );
                }
                Change::Left(member, why) => {
                    ensure!(
                        known_members.remove(&member.id),
                        "{} left ({why}), and had not joined",
                        member.id
                    );
                }
            }
            progress.acknowledged();
        }
        sleep(PAUSE).await;
    }

    client.close().await;
    Ok(())
}
