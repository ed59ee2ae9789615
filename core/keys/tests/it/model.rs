//! Random writes, compared with a model that keeps a whole map for each revision.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use quorate_keys::{
    Error, KeyRange, KeyValue, Keys, LeaseId, Operation, RangeRequest, Revision, Rights, SortOrder,
    SortTarget, Txn, Write,
};
use rand_xoshiro::{
    SplitMix64,
    rand_core::{RngCore, SeedableRng},
};

use crate::support::{all_at, delete, put, reloaded, run, write};

type Map = BTreeMap<Bytes, KeyValue>;

struct Model {
    /// By revision. Those that are compacted are dropped.
    states: BTreeMap<Revision, Map>,
    events: Vec<(KeyValue, Option<KeyValue>)>,
    leases: BTreeSet<LeaseId>,
    boundary: Revision,
}

impl Model {
    fn revision(&self) -> Revision {
        *self.states.keys().next_back().unwrap()
    }

    fn apply(&mut self, operations: &[Operation]) {
        let revision = self.revision() + 1;
        let mut map = self.states[&self.revision()].clone();
        let events_before = self.events.len();

        for operation in operations {
            match operation {
                Operation::Put(put) => {
                    let previous = map.get(&put.key).cloned();
                    let version = KeyValue {
                        key: put.key.clone(),
                        value: put.value.clone(),
                        create_revision: previous
                            .as_ref()
                            .map_or(revision, |it| it.create_revision),
                        mod_revision: revision,
                        version: previous.as_ref().map_or(1, |it| it.version + 1),
                        lease: put.lease,
                    };
                    map.insert(put.key.clone(), version.clone());
                    self.events.push((version, previous));
                }
                Operation::Delete(delete) => {
                    for (key, previous) in map.extract_if(.., |key, _| delete.range.contains(key)) {
                        let deletion =
                            KeyValue { key, mod_revision: revision, ..Default::default() };
                        self.events.push((deletion, Some(previous)));
                    }
                }
                Operation::Range(_) | Operation::Txn(_) => {}
            }
        }

        if self.events.len() > events_before {
            self.states.insert(revision, map);
        }
    }
}

struct Run {
    random: SplitMix64,
    key_count: u64,
    keys: Keys,
    model: Model,
}

impl Run {
    fn below(&mut self, limit: u64) -> u64 {
        self.random.next_u64() % limit
    }

    fn key(&mut self) -> String {
        let number = self.below(self.key_count);
        format!("/{}", number * 7919 % 10_007)
    }

    fn range(&mut self) -> KeyRange {
        match self.below(8) {
            0 => KeyRange { key: self.key().into(), end: self.key().into() },
            1 => KeyRange { key: self.key().into(), ..KeyRange::all() },
            2 | 3 => KeyRange::prefix(self.key().as_bytes()),
            _ => KeyRange::single(self.key()),
        }
    }

    fn readable_revision(&mut self) -> Revision {
        let lowest = self.model.boundary.max(1);
        lowest + self.below((self.model.revision() - lowest + 1) as u64) as Revision
    }

    fn txn(&mut self) {
        let mut operations = Vec::new();
        if self.below(6) == 0 {
            operations.push(delete(self.range()));
        } else {
            let count = 1 + self.below((self.key_count / 4).min(100));
            let distinct: BTreeSet<String> = (0..count).map(|_| self.key()).collect();
            let lease = self.below(8).saturating_sub(4) as LeaseId;
            let value = "v".repeat(self.below(4) as usize);
            operations.extend(distinct.iter().rev().map(|key| put(key, &value, lease)));
        }

        let needs_lease = |operation: &Operation| matches!(operation, Operation::Put(it) if it.lease != 0 && !self.model.leases.contains(&it.lease));
        let is_refused = operations.iter().any(needs_lease);
        let txn = Txn { success: operations.clone(), ..Txn::default() };
        let result = write(&mut self.keys, Write::Txn(txn));

        assert_eq!(result.err(), is_refused.then_some(Error::LeaseNotFound));
        if !is_refused {
            self.model.apply(&operations);
        }
    }

    fn grant_or_revoke(&mut self) {
        let id = 1 + self.below(3) as LeaseId;
        if self.model.leases.insert(id) {
            write(&mut self.keys, Write::Grant { id, ttl: 100 }).unwrap();
            return;
        }

        write(&mut self.keys, Write::Revoke { id }).unwrap();
        self.model.leases.remove(&id);
        let current = self.model.states[&self.model.revision()].values();
        let attached = current.filter(|version| version.lease == id);
        let deletions: Vec<_> =
            attached.map(|it| delete(KeyRange::single(it.key.clone()))).collect();
        self.model.apply(&deletions);
    }

    fn compact(&mut self) {
        let revision = self.readable_revision();
        let expected = (revision == self.model.boundary).then_some(Error::Compacted);
        assert_eq!(self.keys.compact(revision).err(), expected);

        self.model.boundary = revision;
        self.model.states = self.model.states.split_off(&revision);
        self.model.events.retain(|(version, _)| version.mod_revision >= revision);
    }

    fn check_range(&mut self) {
        let request = RangeRequest {
            revision: self.readable_revision(),
            limit: self.below(3).pow(3) as i64,
            sort_target: [SortTarget::Key, SortTarget::Create][self.below(2) as usize],
            sort_order: [SortOrder::None, SortOrder::Descend][self.below(2) as usize],
            min_mod_revision: self.below(2) as i64 * self.readable_revision(),
            ..RangeRequest::of(self.range())
        };

        let state = self.model.states[&request.revision].values();
        let mut expected: Vec<_> =
            state.filter(|it| request.range.contains(&it.key)).cloned().collect();
        let count = expected.len() as i64;
        expected.retain(|version| version.mod_revision >= request.min_mod_revision);
        match (request.sort_target, request.sort_order) {
            (SortTarget::Create, SortOrder::Descend) => {
                expected.sort_by_key(|it| -it.create_revision)
            }
            (SortTarget::Create, _) => expected.sort_by_key(|it| it.create_revision),
            (_, SortOrder::Descend) => expected.reverse(),
            _ => {}
        }
        let more = request.limit > 0 && expected.len() > request.limit as usize;
        expected.truncate(if more { request.limit as usize } else { usize::MAX });

        let rows = self.keys.range(&request, &Rights::all()).unwrap();
        let found: Vec<KeyValue> = rows.iter().map(|version| (&version).into()).collect();
        assert_eq!((found, rows.count(), rows.more()), (expected, count, more), "{request:?}");
    }

    fn check_changes(&mut self) {
        let from = self.readable_revision();
        let boundary = self.model.boundary;
        let events = self.model.events.iter().filter(|(version, _)| version.mod_revision >= from);
        let expected = events.map(|(version, previous)| {
            (version.clone(), previous.clone().filter(|_| version.mod_revision > boundary))
        });

        let changes = self.keys.changes_from(from).unwrap();
        let found = changes.map(|it| ((&it.version).into(), it.previous.as_ref().map(Into::into)));
        assert!(found.eq(expected), "the changes from {from}");
        assert_eq!(self.keys.changes_from(boundary - 1).err(), Some(Error::Compacted));
    }
}

fn run_against_model(seed: u64, key_count: u64, steps: usize) {
    let model = Model {
        states: BTreeMap::from([(1, Map::new())]),
        events: Vec::new(),
        leases: BTreeSet::new(),
        boundary: -1,
    };
    let mut run =
        Run { random: SplitMix64::seed_from_u64(seed), key_count, keys: Keys::new(), model };
    let mut hashes = BTreeMap::new();

    for step in 0..steps {
        match run.below(20) {
            0 | 1 => run.grant_or_revoke(),
            2 => run.compact(),
            3 | 4 => run.keys.free(),
            5 => run.keys = reloaded(&run.keys),
            _ => run.txn(),
        }

        assert_eq!(run.keys.invariants(), Ok(()), "seed {seed}, step {step}");
        assert_eq!(run.keys.revision(), run.model.revision(), "seed {seed}, step {step}");
        run.check_range();
        run.check_changes();

        // The hash of a revision doesn't depend on what has happened since.
        hashes.insert(run.keys.revision(), run.keys.hash(0));
        let revision = run.readable_revision();
        assert_eq!(run.keys.hash(revision), *hashes.get(&revision).unwrap_or(&Keys::new().hash(0)));
    }
}

#[test]
fn a_few_keys_with_long_histories_match_the_model() {
    (0..20).for_each(|seed| run_against_model(seed, 8, 200));
}

#[test]
fn a_deep_index_matches_the_model() {
    (0..2).for_each(|seed| run_against_model(seed, 3000, 150));
}

#[test]
fn a_snapshot_in_the_middle_of_a_compaction_ends_in_the_same_state() {
    let mut keys = Keys::new();
    for number in 0..5000 {
        run(&mut keys, put(&format!("/{number}"), "value", 0)).unwrap();
    }
    let earlier = keys.clone();
    run(&mut keys, delete(KeyRange::prefix(b"/"))).unwrap();
    keys.compact(keys.revision()).unwrap();

    let mut portions = 0;
    while keys.has_garbage() {
        let mut loaded = reloaded(&keys);
        loaded.free();
        keys.free();
        assert_eq!(loaded.digest(), keys.digest());
        portions += 1;
    }
    assert_eq!((portions, keys.bytes()), (5, 0));

    // The deletions at the boundary can still be watched (etcd's issues 18089 and 19179).
    assert_eq!(keys.changes_from(keys.boundary()).unwrap().count(), 5000);
    assert_eq!(all_at(&earlier, 0).unwrap().len(), 5000, "a clone is unaffected");

    run(&mut keys, put("/next", "", 0)).unwrap();
    keys.compact(keys.revision()).unwrap();
    while keys.has_garbage() {
        keys.free();
        assert_eq!(keys.invariants(), Ok(()));
    }
    assert_eq!(keys.records().count(), 3, "the header, one version and its change");
}
