//! [`Partition`]: one replica of a partition, as leader or follower.
//!
//! A record is acknowledged when every member that could be the next leader has stored it. A
//! follower refuses records of an older epoch. Otherwise, a leader that was paused and continues
//! later could write to the logs of its successor. Not here: the choice of the leader, which the
//! assignment makes (`broker.rs`).

use std::{
    collections::{BTreeMap, BTreeSet},
    path::Path,
};

use anyhow::{Result, bail};
use quorate_client::recipes::assignment::Table;

use crate::{
    log::{Log, Record},
    wire::{Place, Reply, Request, ask},
};

#[derive(Debug)]
pub(crate) struct Partition {
    log: Log,
    /// The newest epoch that this replica knows of.
    epoch: u64,
    is_leader: bool,
    /// Records before this offset are on all replicas.
    committed: usize,
    /// Only on the leader: the offset up to which each follower's log is known to be equal.
    agreed: BTreeMap<String, usize>,
    /// Only on the leader: followers that are still copying. New records already wait for them.
    copying: BTreeSet<String>,
}

impl Partition {
    /// Opens the log. `epoch` is the newest one in the table. Before its last stop, this broker may
    /// have promised to refuse all older ones.
    pub(crate) fn open(path: &Path, epoch: u64) -> Result<Self> {
        let log = Log::open(path)?;
        let (agreed, copying) = Default::default();
        Ok(Self { log, epoch, is_leader: false, committed: 0, agreed, copying })
    }

    pub(crate) fn lead(&mut self, epoch: u64) {
        self.begin(epoch);
        self.is_leader = epoch == self.epoch;
    }

    pub(crate) fn stop_leading(&mut self, epoch: u64) {
        self.begin(epoch);
        self.is_leader &= epoch < self.epoch;
    }

    fn begin(&mut self, epoch: u64) {
        if epoch > self.epoch {
            (self.epoch, self.is_leader) = (epoch, false);
            self.agreed.clear();
            self.copying.clear();
        }
    }

    pub(crate) fn resign(&mut self) {
        self.is_leader = false;
    }

    fn check(&self, place: &Place) -> Result<()> {
        if !self.is_leader || place.epoch != self.epoch {
            bail!("epoch {} is not led here; the newest known is {}", place.epoch, self.epoch);
        }
        Ok(())
    }

    /// Stores a record once, even if it is sent several times.
    pub(crate) async fn produce(
        &mut self,
        place: &Place,
        mut record: Record,
        table: &Table,
        own: &str,
    ) -> Result<Reply> {
        self.check(place)?;
        let offset = match self.log.find(record.producer, record.sequence) {
            Some(offset) => offset,
            None => {
                record.epoch = self.epoch;
                self.log.append(record)?;
                self.log.records.len() - 1
            }
        };
        self.replicate(place, table, own).await?;
        Ok(Reply::Done { offset })
    }

    pub(crate) async fn fetch(
        &mut self,
        place: &Place,
        offset: usize,
        table: &Table,
        own: &str,
    ) -> Result<Reply> {
        self.check(place)?;
        if self.committed < self.log.records.len() {
            self.replicate(place, table, own).await?;
        }
        let records =
            self.log.records[..self.committed].iter().skip(offset).take(100).cloned().collect();
        Ok(Reply::Records { records })
    }

    pub(crate) async fn follow(
        &mut self,
        place: &Place,
        follower: String,
        table: &Table,
        own: &str,
    ) -> Result<Reply> {
        self.check(place)?;

        // The table may be older than the order that the follower has received.
        table.refresh().await?;
        let is_named = table
            .now()
            .partition(&place.topic, place.partition)
            .is_some_and(|seen| seen.names(&follower));
        if !is_named {
            bail!("{follower} is not to copy this partition any more");
        }

        self.copying.insert(follower);
        self.replicate(place, table, own).await?;
        Ok(Reply::Done { offset: self.committed })
    }

    /// Sends missing records to all followers. If one can't be reached, the record is acknowledged
    /// later: when the follower is back, or when the assignment has removed it.
    async fn replicate(&mut self, place: &Place, table: &Table, own: &str) -> Result<()> {
        let followers: BTreeMap<String, String> = {
            let now = table.now();
            let Some(seen) = now.partition(&place.topic, place.partition) else {
                bail!("there is no such partition")
            };
            // A table from before this epoch may lack a follower that could be the next leader.
            if seen.epoch != place.epoch {
                bail!("epoch {} is not in the table", place.epoch);
            }

            // Members that are unavailable or are going to lose the partition can't confirm that
            // they have copied everything.
            let is_present =
                |id: &String| now.members.values().any(|member| member.id == *id && member.present);
            self.copying.retain(|id| seen.names(id) && is_present(id));
            let all = seen.members.iter().chain(&self.copying).filter(|id| *id != own);
            let address = |id: &String| {
                now.members.values().find(|member| member.id == *id).map(crate::address_of)
            };
            all.map(|id| (id.clone(), address(id).unwrap_or_default())).collect()
        };

        // Each follower's log is searched backwards for the last record on which both agree.
        for (id, address) in followers {
            let mut offset = self.agreed.get(&id).copied().unwrap_or(self.log.records.len());
            loop {
                let epoch_before = self.log.epoch_before(offset);
                let records = self.log.records[offset..].to_vec();
                let append =
                    Request::Append { place: place.clone(), offset, epoch_before, records };
                match ask(&address, &append).await? {
                    Reply::Done { .. } => break,
                    Reply::Behind { offset: end } if end < offset => offset = end,
                    other => bail!("{id} did not take the records: {other:?}"),
                }
            }
            self.agreed.insert(id, self.log.records.len());
        }

        self.committed = self.log.records.len();
        Ok(())
    }

    /// Stores records from the leader. Removes records of an earlier leader that are in their
    /// place.
    pub(crate) fn append(
        &mut self,
        place: &Place,
        offset: usize,
        epoch_before: u64,
        records: Vec<Record>,
    ) -> Result<Reply> {
        if place.epoch < self.epoch {
            bail!("epoch {} is over, the newest is {}", place.epoch, self.epoch);
        }
        self.begin(place.epoch);

        if offset > self.log.records.len() {
            return Ok(Reply::Behind { offset: self.log.records.len() });
        }
        if self.log.epoch_before(offset) != epoch_before {
            return Ok(Reply::Behind { offset: offset - 1 });
        }

        for (at, record) in (offset..).zip(records) {
            if self.log.records.get(at) != Some(&record) {
                self.log.cut(at)?;
                self.log.append(record)?;
            }
        }
        Ok(Reply::Done { offset: self.log.records.len() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn record(epoch: u64, sequence: u64) -> Record {
        Record { epoch, producer: 1, sequence, value: "customer-1 pays 5".into() }
    }

    #[test]
    fn records_of_an_older_epoch_are_refused_also_after_a_restart() {
        let dir = tempfile::tempdir().expect("a directory");
        let path = dir.path().join("payments-0.log");
        let place = |epoch| Place { topic: "payments".into(), partition: 0, epoch };
        let mut partition = Partition::open(&path, 0).expect("opens");
        let taken = partition.append(&place(7), 0, 0, vec![record(7, 1)]).expect("taken");
        assert!(matches!(taken, Reply::Done { offset: 1 }), "{taken:?}");
        partition.append(&place(6), 0, 0, vec![record(6, 9)]).expect_err("another one leads");
        drop(partition);
        // At this time, the table shows that epoch 8 has begun.
        let mut partition = Partition::open(&path, 8).expect("opens");
        partition.append(&place(7), 0, 0, vec![record(7, 9)]).expect_err("another one leads");
        assert_eq!(partition.log.records, [record(7, 1)]);
        partition.append(&place(8), 0, 0, vec![record(8, 2)]).expect("taken");
        assert_eq!(partition.log.records, [record(8, 2)], "the leader's records replace others");
    }
}
