//! Replicated logs on top of the hand-over, as an application would write them. The test checks
//! that a new leader has every record that an earlier leader has acknowledged.
//!
//! The processes follow the rules for applications (docs/recipes/assignment.md): a leader waits for
//! all members of the partition and for those that have begun to copy, followers refuse older
//! epochs, and a follower confirms only what it has copied. All processes learn of changes late,
//! confirmations arrive late or never, and processes fail and return.

use super::{tests::Random, *};
use crate::NOBODY;

const MEMBERS: u16 = 4;

/// A confirmation that arrives some time after it was requested.
#[derive(Clone, Copy, Debug)]
struct Confirmation {
    member: u16,
    session: u64,
    epoch: u64,
}

/// A process that stores a replica.
#[derive(Clone, Debug, Default)]
struct Process {
    /// The partition, as far as the process knows it.
    table: Entry,
    /// The available members, as far as the process knows them.
    present: Vec<u16>,
    log: Vec<u64>,
    /// The newest epoch that it knows. It refuses records of older epochs.
    epoch: u64,
    /// The last epoch in which it has stopped leading.
    released: u64,
    /// Members that have begun to copy from it in this epoch.
    copying: Vec<u16>,
}

struct Cluster {
    entry: Entry,
    zxid: u64,
    presences: [Presence; MEMBERS as usize + 1],
    sessions: [u64; MEMBERS as usize + 1],
    processes: Vec<Process>,
    acknowledged: Vec<u64>,
    confirmations: Vec<Confirmation>,
}

fn is_named(entry: &Entry, member: u16) -> bool {
    entry.is_held_by(member) || entry.is_wanted_by(member)
}

impl Cluster {
    fn new(replicas: u8) -> Self {
        Self {
            entry: Entry::new(replicas),
            zxid: 1,
            presences: [Presence::Present; MEMBERS as usize + 1],
            sessions: [0; MEMBERS as usize + 1],
            processes: vec![Process::default(); MEMBERS as usize + 1],
            acknowledged: Vec::new(),
            confirmations: Vec::new(),
        }
    }

    /// Applies one entry of Quorate's log.
    fn change(&mut self, what: impl FnOnce(&mut Entry, &dyn Fn(u16) -> Presence, u64)) {
        self.zxid += 1;
        let presences = self.presences;
        let presence = |member: u16| presences[usize::from(member)];
        let before = self.entry;
        what(&mut self.entry, &presence, self.zxid);
        self.entry.advance(&presence, self.zxid);
        let had = before
            .holders()
            .iter()
            .filter(|member| **member != NOBODY && presence(**member) != Presence::Gone);
        if had.count() == 0 {
            // All members with the data are gone for good, so another one starts with an empty
            // partition.
            self.acknowledged.clear();
        }
    }

    /// Updates what a process knows about the partition.
    fn update_table(&mut self, member: u16) {
        let is_present = |member: &u16| self.presences[usize::from(*member)] == Presence::Present;
        let process = &mut self.processes[usize::from(member)];
        (process.table, process.present) = (self.entry, (1..=MEMBERS).filter(is_present).collect());
        if process.epoch < self.entry.epoch {
            process.epoch = self.entry.epoch;
            process.copying.clear();
        }
    }

    /// Copies a leader's log to another process. Returns `false` if that process refuses or can't
    /// be reached.
    fn copy(&mut self, leader: u16, to: u16) -> bool {
        let Process { table, log, .. } = self.processes[usize::from(leader)].clone();
        let follower = &mut self.processes[usize::from(to)];
        if follower.epoch > table.epoch || self.presences[usize::from(to)] != Presence::Present {
            return false;
        }
        if follower.epoch < table.epoch {
            (follower.epoch, follower.copying) = (table.epoch, Vec::new());
        }
        follower.log = log;
        true
    }

    /// Any process that considers itself the leader takes a record, and acknowledges it when all
    /// others have it.
    fn produce(&mut self, leader: u16, record: u64) {
        let process = &mut self.processes[usize::from(leader)];
        let leads = process.table.leader() == Some(leader) && process.epoch == process.table.epoch;
        if !leads || process.released == process.epoch {
            return;
        }
        process.log.push(record);
        let table = process.table;
        let present = &process.present;
        process.copying.retain(|member| is_named(&table, *member) && present.contains(member));
        let copying = process.copying.clone();
        let waited_for =
            table.holders().iter().copied().filter(|member| *member != NOBODY).chain(copying);
        let others: Vec<u16> = waited_for.filter(|member| *member != leader).collect();
        if others.into_iter().all(|other| self.copy(leader, other)) {
            self.acknowledged.push(record);
        }
    }

    /// A member does what the table requires. Its confirmation arrives later.
    fn follow_table(&mut self, member: u16) {
        let Process { table, epoch, .. } = self.processes[usize::from(member)];
        let confirmation = Confirmation {
            member,
            session: self.sessions[usize::from(member)],
            epoch: table.epoch,
        };

        if table.leader() == Some(member) && table.is_revoked() {
            self.processes[usize::from(member)].released = table.epoch;
            self.confirmations.push(confirmation);
        } else if let Some(leader) =
            table.leader().filter(|_| table.joining().any(|joining| joining == member))
        {
            // The leader reads the newest table before it lets another member copy.
            self.update_table(leader);
            let known = &mut self.processes[usize::from(leader)];
            let leads = known.table.leader() == Some(leader)
                && known.epoch == epoch
                && table.epoch == epoch;
            if leads
                && is_named(&known.table, member)
                && self.presences[usize::from(leader)] == Presence::Present
            {
                known.copying.push(member);
                if self.copy(leader, member) {
                    self.confirmations.push(confirmation);
                }
            }
        }
    }

    fn confirm(&mut self, Confirmation { member, session, epoch }: Confirmation) {
        // A confirmation of an earlier process or session doesn't count for the current one.
        if session == self.sessions[usize::from(member)] && epoch == self.entry.epoch {
            self.change(|entry, presence, zxid| {
                let released = entry.leader() == Some(member) && entry.released(&presence, zxid);
                let _ = released || entry.joined(member);
            });
        }
    }

    /// Checks that the leader according to Quorate has all acknowledged records.
    fn check(&self, seed: u64) {
        let Some(leader) = self.entry.leader() else { return };
        let log = &self.processes[usize::from(leader)].log;
        let lost: Vec<&u64> =
            self.acknowledged.iter().filter(|record| !log.contains(record)).collect();
        assert!(lost.is_empty(), "seed {seed}: {leader} leads without {lost:?}: {:?}", self.entry);
    }
}

#[test]
fn every_leader_has_every_acknowledged_record() {
    let mut acknowledged = 0;
    for seed in 0..30_000 {
        let mut random = Random(seed);
        let mut cluster = Cluster::new(2 + random.below(2) as u8);

        for step in 0..150 {
            let member = 1 + random.below(u64::from(MEMBERS)) as u16;
            match random.below(16) {
                0 => {
                    let mut members: Vec<u16> = (1..=MEMBERS).collect();
                    let count = cluster.entry.targets().len();
                    let targets: Vec<u16> = (0..count)
                        .map(|_| members.remove(random.below(members.len() as u64) as usize))
                        .collect();
                    cluster.change(|entry, _, _| entry.retarget(&targets));
                }
                1 => {
                    let now = cluster.presences[usize::from(member)];
                    cluster.presences[usize::from(member)] = match (now, random.below(4)) {
                        (Presence::Present, 0) => Presence::Gone,
                        (Presence::Present, _) => Presence::Away,
                        _ => Presence::Present,
                    };
                    cluster.sessions[usize::from(member)] += 1;
                    cluster.change(|_, _, _| {});
                    cluster.update_table(member);
                }
                // The deadline for the release has passed.
                2 => cluster.change(|entry, presence, zxid| {
                    entry.released(&presence, zxid);
                }),
                3..=5 => cluster.update_table(member),
                6..=8 => cluster.follow_table(member),
                9..=11 if !cluster.confirmations.is_empty() => {
                    let next = random.below(cluster.confirmations.len() as u64) as usize;
                    let confirmation = cluster.confirmations.remove(next);
                    cluster.confirm(confirmation);
                }
                _ => cluster.produce(member, step),
            }
            cluster.check(seed);
        }
        acknowledged += cluster.acknowledged.len();
    }

    assert!(acknowledged > 3000, "records are acknowledged all the time: {acknowledged}");
}
