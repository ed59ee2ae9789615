//! A consumer: a member of the group `report`, which shares the partitions of the topic and commits
//! offsets.
//!
//! For each partition that it owns, it reads records from the partition's leader, prints them, and
//! commits the next offset with its epoch. If it has lost the partition, the commit is refused, and
//! it stops. Not here: exactly-once processing. If a commit is lost, its records are read again.

use std::{
    collections::BTreeMap,
    io::{Write, stdout},
    time::Duration,
};

use anyhow::{Result, bail};
use quorate_client::{
    Client,
    model::Code,
    recipes::assignment::{Assignment, Order, OrderKind, Table},
};
use serde::{Deserialize, Serialize};
use tokio::{sync::watch, task::JoinHandle, time::sleep};

use crate::{
    BROKERS, REPORT, SESSION,
    log::Record,
    wire::{Place, Reply, Request, ask},
};

/// A record that was processed, as a consumer prints it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Consumed {
    pub(crate) consumer: String,
    /// The epoch in which the consumer owns the partition.
    pub(crate) epoch: u64,
    pub(crate) partition: u32,
    pub(crate) offset: u64,
    pub(crate) record: Record,
}

/// Runs until it is killed.
pub(crate) async fn run(target: &str, id: &str) -> Result<()> {
    let client = Client::builder().reopen().timeout(SESSION).connect(target).await?;
    let brokers = client.assignment(BROKERS).table().await?;
    loop {
        if let Err(error) = work(&client, &brokers, id).await {
            eprintln!("{id}: {error:#}");
        }
        sleep(Duration::from_millis(100)).await;
    }
}

async fn work(client: &Client, brokers: &Table, id: &str) -> Result<()> {
    let group = client.assignment(REPORT);
    // After an outage, the previous session of this consumer may still have the id.
    let member = group.member(id).takeover().join().await?;

    let mut reading: BTreeMap<(String, u32), (watch::Sender<bool>, JoinHandle<()>)> =
        BTreeMap::new();
    while let Some(order) = member.next().await? {
        let key = (order.resource.clone(), order.partition);
        if let Some((stop, reader)) = reading.remove(&key) {
            // The processed records are committed before another consumer begins.
            stop.send_replace(true);
            reader.await?;
        }

        if order.kind == OrderKind::Acquire {
            let (stop, stopped) = watch::channel(false);
            let group = group.clone();
            let brokers = brokers.clone();
            let id = id.to_owned();
            let order = order.clone();
            let reader = tokio::spawn(async move {
                if let Err(error) = read(&group, &brokers, &id, &order, stopped).await {
                    eprintln!("{id}: partition {}: {error:#}", order.partition);
                }
            });
            reading.insert(key, (stop, reader));
        }

        member.confirm(&order).await?;
    }
    Ok(())
}

async fn read(
    group: &Assignment,
    brokers: &Table,
    id: &str,
    order: &Order,
    stopped: watch::Receiver<bool>,
) -> Result<()> {
    let topic = order.resource.as_str();
    let partition = order.partition;
    let epoch = order.epoch.0;

    let offsets = group.offsets(topic).await?;
    let mut offset = offsets
        .iter()
        .find(|known| known.partition == partition)
        .and_then(|known| known.offset)
        .unwrap_or(0);

    while !*stopped.borrow() {
        let leader = brokers.now().owner_of(topic, partition);
        let records = match leader {
            Some(leader) => {
                let place = Place { topic: topic.to_owned(), partition, epoch: leader.epoch.0 };
                let request = Request::Fetch { place, offset: usize::try_from(offset)? };
                match ask(&crate::address_of(&leader.member), &request).await {
                    Ok(Reply::Records { records }) => records,
                    // The leader is changing or has failed. The table will have the next one.
                    _ => Vec::new(),
                }
            }
            None => Vec::new(),
        };
        if records.is_empty() {
            sleep(Duration::from_millis(20)).await;
            continue;
        }

        for record in records {
            let consumed = Consumed { consumer: id.to_owned(), epoch, partition, offset, record };
            writeln!(stdout(), "{}", serde_json::to_string(&consumed)?)?;
            offset += 1;
        }

        match group.commit(topic, &[(partition, offset, epoch)]).await {
            Ok(()) => {}
            Err(error) if error.code() == Code::StaleFence => {
                bail!("it belongs to another consumer by now")
            }
            // The commit may have been stored. The next one will show.
            Err(error) => eprintln!("{id}: {error}"),
        }
    }
    Ok(())
}
