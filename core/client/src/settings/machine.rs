//! The state machine of a device: [`State`] is what its store has, [`Run`] what one start of the
//! app knows besides. There is no I/O and no clock here.
//!
//! Several runs may share a state, if each step reads and writes it under a lock. Responses may be
//! lost, repeated or late. The app sees the defaults, then the confirmed values, then the outbox.
//!
//! This API is for simulations, and is not stable. Not here: when requests are sent (`sync.rs`).

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use quorate_model::Code;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::{
    protocol::{
        Change, EDITS_MAX, Edit, Id, KEYS_MAX, Loss, Operation, REQUEST_MAX_BYTES, Refusal,
        SyncRequest, SyncResponse, Uncertain, Values, check_edits, code_named, normalize,
    },
    values::{apply_checked, apply_if_possible},
};

/// Changes that may wait in the outbox, and their size in bytes.
const OUTBOX_MAX: usize = 1_000;
const OUTBOX_MAX_BYTES: usize = 1024 * 1024;

/// Conflicts, and problems, that are kept until the app reads them. Older ones are dropped.
const REPORTS_MAX: usize = 128;

/// Stands for the run of an edit that was merged into a value of others.
const ANY_RUN: u32 = 0;

/// The clocks of a device.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Now {
    /// The time of day, in ms since 1970. It may be wrong, and may jump.
    pub wall_ms: i64,
    /// A clock that never jumps, in ms. It is comparable only within one run.
    pub steady_ms: u64,
}

/// An edit of this device that has lost against a later one of another device.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Conflict {
    /// The key.
    pub key: String,
    /// The value of this device; `None` if it had removed the key.
    #[serde(default, skip_serializing_if = "Option::is_none", deserialize_with = "present")]
    pub mine: Option<Value>,
    /// The value that counts; `None` if the key has none.
    #[serde(default, skip_serializing_if = "Option::is_none", deserialize_with = "present")]
    pub theirs: Option<Value>,
}

/// Reads a field that is there, so that `null` stays a value.
fn present<'de, D: serde::Deserializer<'de>>(from: D) -> Result<Option<Value>, D::Error> {
    Value::deserialize(from).map(Some)
}

/// Something that the app should know: a change that was dropped, or a store that was replaced.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Problem {
    code: String,
    /// What has happened, as a sentence for users.
    pub message: String,
    /// The edits that were dropped, if any.
    pub edits: Vec<Edit>,
}

impl Problem {
    /// `BadArguments` or `LimitExceeded`: the cluster has refused the edits. `Unknown`: it may or
    /// may not have them. `NotFound`: the settings were erased. `DataInconsistency`: the store was
    /// damaged. `Conflict`: the store is a copy.
    pub fn code(&self) -> Code {
        code_named(&self.code)
    }
}

/// A change in the outbox.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct Pending {
    device: Id,
    run: Id,
    made: Now,
    /// Its age is filled in when it is sent.
    change: Change,
}

/// The cluster's time in a response, and the device's when that arrived.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Contact {
    cluster_ms: i64,
    at: Now,
}

/// What a store has.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct State {
    device: Id,
    last_number: u64,
    cluster: String,
    /// The confirmed document.
    version: Id,
    values: Values,
    /// The keys whose confirmed values this store has made, with the low half of the run's id.
    authored: BTreeMap<String, u32>,
    /// The state of the cluster in which the device has last found the document erased.
    erased_at: Id,
    /// The values of the keys that stay on this device.
    local: Values,
    outbox: VecDeque<Pending>,
    schema_version: Id,
    schema: Option<Value>,
    /// The last response that has changed the document.
    contact: Option<Contact>,
    conflicts: VecDeque<Conflict>,
    problems: VecDeque<Problem>,
}

impl State {
    /// Returns the number of changes that the cluster hasn't confirmed.
    pub fn pending(&self) -> usize {
        self.outbox.len()
    }

    /// Removes the oldest conflict that the app hasn't read.
    pub fn take_conflict(&mut self) -> Option<Conflict> {
        self.conflicts.pop_front()
    }

    /// Removes the oldest problem that the app hasn't read.
    pub fn take_problem(&mut self) -> Option<Problem> {
        self.problems.pop_front()
    }

    /// Returns the numbers of unread conflicts and problems.
    pub(super) fn unread(&self) -> [usize; 2] {
        [self.conflicts.len(), self.problems.len()]
    }

    /// Keeps a problem for the app.
    pub(super) fn report(&mut self, code: Code, message: impl Into<String>, edits: Vec<Edit>) {
        let problem = Problem { code: code.name().into(), message: message.into(), edits };
        push_bounded(&mut self.problems, problem);
    }

    /// Returns the confirmed values with the outbox on top.
    fn shared_values(&self) -> Values {
        let mut values = self.values.clone();
        for pending in &self.outbox {
            apply_if_possible(&mut values, &pending.change.edits);
        }
        values
    }

    /// Forgets the versions and times of the previous cluster. The outbox is replayed.
    fn change_cluster(&mut self, cluster: &str) {
        self.cluster = cluster.into();
        self.version = Id(0);
        self.authored.clear();
        self.erased_at = Id(0);
        self.schema_version = Id(0);
        self.schema = None;
        self.contact = None;
        for Pending { change, .. } in &mut self.outbox {
            change.base = Id(0);
            change.checked = Id(0);
            change.time_ms = None;
        }
    }

    fn erase(&mut self, at: Id) {
        let cluster = std::mem::take(&mut self.cluster);
        let Self { device, last_number, schema_version, .. } = *self;
        let schema = self.schema.take();
        *self = Self {
            device,
            last_number,
            cluster,
            erased_at: at,
            schema_version,
            schema,
            ..Self::default()
        };
        self.report(Code::NotFound, "the settings of this user were erased", Vec::new());
    }

    /// Removes the changes that the cluster has handled, and reports those that it hasn't applied.
    /// Returns the values that the device would have if no other device had changed any.
    fn acknowledge(&mut self, response: &SyncResponse, values: &Values) -> Values {
        let mut own = self.values.clone();
        for pending in std::mem::take(&mut self.outbox) {
            let Change { number, edits, .. } = &pending.change;
            let handled = response.runs.iter().find(|handled| {
                (response.device, handled.run) == (pending.device, pending.run)
                    && *number <= handled.last
            });
            let Some(handled) = handled else {
                self.outbox.push_back(pending);
                continue;
            };

            match handled.outcomes.iter().find(|outcome| outcome.number == *number) {
                None => {
                    apply_if_possible(&mut own, edits);
                    for Edit { op, key, .. } in edits {
                        let replaces = matches!(op, Operation::Set | Operation::Remove);
                        let run = if replaces { pending.run.0 as u32 } else { ANY_RUN };
                        self.authored.insert(key.clone(), run);
                    }
                }
                Some(outcome) if outcome.code == Code::Conflict.name() => {
                    let mut mine = own.clone();
                    apply_if_possible(&mut mine, edits);
                    for key in edits.iter().map(|edit| &edit.key).collect::<BTreeSet<_>>() {
                        self.report_conflict(key, &mine, values);
                    }
                }
                Some(outcome) => {
                    self.report(code_named(&outcome.code), &outcome.message, edits.clone());
                }
            }
        }
        own
    }

    /// Reports the values of this store that were replaced by edits that hadn't seen them. `own` is
    /// the result of [`State::acknowledge`].
    fn report_losses(&mut self, losses: &[Loss], own: &Values, values: &Values) {
        for (key, run) in std::mem::take(&mut self.authored) {
            let is_lost = |loss: &Loss| {
                loss.version > self.version
                    && loss.key.as_ref().is_none_or(|lost| *lost == key)
                    && (loss.run == run || loss.run == ANY_RUN || run == ANY_RUN)
            };

            if own.get(&key) == values.get(&key) {
                self.authored.insert(key, run);
            } else if losses.iter().any(is_lost) {
                self.report_conflict(&key, own, values);
            } else if run == ANY_RUN {
                // Others add to a list or a counter, and it still has this store's part.
                self.authored.insert(key, run);
            }
        }

        // Removed keys must not pile up.
        if self.authored.len() > 2 * KEYS_MAX {
            self.authored.retain(|key, _| values.contains_key(key));
        }
    }

    fn report_conflict(&mut self, key: &str, mine: &Values, theirs: &Values) {
        let mine = mine.get(key).cloned();
        let theirs = theirs.get(key).cloned();
        if mine != theirs {
            push_bounded(&mut self.conflicts, Conflict { key: key.into(), mine, theirs });
        }
    }
}

fn push_bounded<T>(reports: &mut VecDeque<T>, report: T) {
    if reports.len() == REPORTS_MAX {
        reports.pop_front();
    }
    reports.push_back(report);
}

/// One start of an app.
#[derive(Clone, Debug)]
pub struct Run {
    id: Id,
    /// The id for the device, if its store has none or is a copy.
    spare_device: Id,
    defaults: Values,
    local_keys: BTreeSet<String>,
    /// The last response in this run, with its cluster.
    contact: Option<(String, Contact)>,
}

impl Run {
    /// Starts a run. `random` has two numbers that no other run gets.
    pub fn new(random: [u64; 2], mut defaults: Values, local_keys: BTreeSet<String>) -> Self {
        defaults.values_mut().for_each(normalize);
        Self { id: Id(random[0]), spare_device: Id(random[1]), defaults, local_keys, contact: None }
    }

    /// Returns the values that the app sees.
    pub fn values(&self, state: &State) -> Values {
        let is_local = |key: &String| self.local_keys.contains(key);
        let shared = state.shared_values().into_iter().filter(|(key, _)| !is_local(key));
        let local = state.local.clone().into_iter().filter(|(key, _)| is_local(key));
        self.defaults.clone().into_iter().chain(shared).chain(local).collect()
    }

    /// Returns when this run, or else the store, last had a response, in ms since 1970.
    pub fn last_sync_ms(&self, state: &State) -> Option<i64> {
        let own = self.contact.as_ref().map(|(_, contact)| *contact);
        own.or(state.contact).map(|contact| contact.at.wall_ms)
    }

    /// Makes one atomic change. If it fails, the state is as before.
    ///
    /// Errors: `BadArguments` for a value of the wrong type or against the schema; `TooLarge` and
    /// `LimitExceeded` for the limits of values, documents and the outbox.
    pub fn edit(&self, state: &mut State, mut edits: Vec<Edit>, now: Now) -> Result<(), Refusal> {
        for edit in &mut edits {
            let merges = !matches!(edit.op, Operation::Set | Operation::Remove);
            edit.initial = self.defaults.get(&edit.key).filter(|_| merges).cloned();
        }
        check_edits(&edits)?;
        edits.iter_mut().for_each(Edit::normalize);
        let (local_edits, edits): (Vec<_>, Vec<_>) =
            edits.into_iter().partition(|edit| self.local_keys.contains(&edit.key));

        let mut local = state.local.clone();
        apply_checked(&mut local, &local_edits, None)?;
        if !edits.is_empty() {
            apply_checked(&mut state.shared_values(), &edits, state.schema.as_ref())?;
            self.enqueue(state, edits, now)?;
        }
        state.local = local;
        Ok(())
    }

    fn enqueue(&self, state: &mut State, edits: Vec<Edit>, now: Now) -> Result<(), Refusal> {
        // A slider sets one key many times. Whether or not the cluster gets the earlier value, the
        // later one replaces it.
        let replaces_last =
            match (&edits[..], state.outbox.back().map(|last| &last.change.edits[..])) {
                ([new], Some([old])) => {
                    new.key == old.key && new.op == Operation::Set && old.op == Operation::Set
                }
                _ => false,
            };
        let kept = state.outbox.len() - usize::from(replaces_last);

        let waiting = state.outbox.iter().take(kept).flat_map(|pending| &pending.change.edits);
        if kept >= OUTBOX_MAX
            || waiting.chain(&edits).map(Edit::size).sum::<usize>() > OUTBOX_MAX_BYTES
        {
            let text = format!(
                "too many changes wait for the cluster, limits {OUTBOX_MAX} and \
                 {OUTBOX_MAX_BYTES} bytes; connect first"
            );
            return Err((Code::LimitExceeded, text));
        }

        if state.device == Id(0) {
            state.device = self.spare_device;
        }
        state.last_number += 1;
        let change = Change {
            number: state.last_number,
            base: state.version,
            checked: state.version,
            age_ms: 0,
            time_ms: self.cluster_time_ms(state, now),
            edits,
        };
        state.outbox.truncate(kept);
        state.outbox.push_back(Pending { device: state.device, run: self.id, made: now, change });
        Ok(())
    }

    /// Estimates the cluster's time from the last response. The cluster takes the earlier of this
    /// and what the age says, so a clock that jumps once can't make an edit look later.
    fn cluster_time_ms(&self, state: &State, now: Now) -> Option<i64> {
        if let Some((_, own)) = self.contact.as_ref().filter(|(id, _)| *id == state.cluster) {
            let passed = now.steady_ms.saturating_sub(own.at.steady_ms);
            return Some(own.cluster_ms.saturating_add_unsigned(passed));
        }

        let stored = state.contact?;
        // If the clock went back since then, only the age says when the edit was made.
        let passed = u64::try_from(now.wall_ms.saturating_sub(stored.at.wall_ms)).ok()?;
        Some(stored.cluster_ms.saturating_add_unsigned(passed))
    }

    /// Returns the age of a change. If the clock went back since another run made it, the change
    /// counts as older than all others.
    fn age_ms(&self, pending: &Pending, now: Now) -> u64 {
        const UNKNOWN_AGE_MS: u64 = 1 << 42;

        if pending.run == self.id {
            return now.steady_ms.saturating_sub(pending.made.steady_ms);
        }
        let age = now.wall_ms.saturating_sub(pending.made.wall_ms);
        u64::try_from(age).unwrap_or(UNKNOWN_AGE_MS).min(UNKNOWN_AGE_MS)
    }

    /// Returns the next request, with the oldest changes that belong to one run and fit.
    pub fn request(&self, state: &State, now: Now) -> SyncRequest {
        let mut request = SyncRequest {
            device: state.outbox.front().map_or(state.device, |first| first.device),
            run: state.outbox.front().map_or(self.id, |first| first.run),
            cluster: state.cluster.clone(),
            version: state.version,
            schema_version: state.schema_version,
            ..SyncRequest::default()
        };

        let mut edits = 0;
        let mut bytes = 0;
        for pending in &state.outbox {
            edits += pending.change.edits.len();
            bytes += pending.change.edits.iter().map(Edit::size).sum::<usize>();
            let is_same_run = (pending.device, pending.run) == (request.device, request.run);
            if !is_same_run || edits > EDITS_MAX || bytes > REQUEST_MAX_BYTES {
                break;
            }
            let age_ms = self.age_ms(pending, now);
            request.changes.push(Change { age_ms, ..pending.change.clone() });
        }
        request
    }

    /// Takes in a response. One that is older than the state changes nothing.
    pub fn receive(&mut self, state: &mut State, response: &SyncResponse, now: Now) {
        let is_same_cluster = response.cluster == state.cluster;
        if is_same_cluster && response.zxid < state.version.max(state.erased_at) {
            return;
        }
        // The values may contain changes of the outbox, and this response wouldn't confirm them.
        if state.outbox.front().is_some_and(|first| first.device != response.device) {
            return;
        }
        let values = match &response.values {
            Some(values) => values.clone(),
            None if is_same_cluster && response.version == state.version => state.values.clone(),
            None => return,
        };

        if !is_same_cluster {
            state.change_cluster(&response.cluster);
        }
        if state.version != Id(0) && (response.created == Id(0) || response.created > state.version)
        {
            state.erase(response.zxid);
        }

        let own = state.acknowledge(response, &values);
        state.report_losses(&response.losses, &own, &values);
        if let Some(uncertain) = &response.uncertain {
            self.resolve(state, uncertain, response.version, now);
        }
        self.detect_copy(state, response);

        if response.schema.is_some() || response.schema_version == Id(0) {
            state.schema_version = response.schema_version;
            state.schema.clone_from(&response.schema);
        }

        // The stored contact changes only with the document, so that waiting writes no file.
        let contact = Contact { cluster_ms: response.time_ms, at: now };
        if state.version != response.version || state.contact.is_none() {
            state.contact = Some(contact);
        }
        self.contact = Some((response.cluster.clone(), contact));
        state.version = response.version;
        state.values = values;
    }

    /// Keeps the uncertain changes that are certainly too young to have been applied. The others
    /// are dropped and reported, because sending them again could repeat them.
    fn resolve(&self, state: &mut State, uncertain: &Uncertain, version: Id, now: Now) {
        for mut pending in std::mem::take(&mut state.outbox) {
            if pending.run != uncertain.run || pending.change.number > uncertain.through {
                state.outbox.push_back(pending);
            } else if pending.run == self.id && self.age_ms(&pending, now) < uncertain.age_ms {
                pending.change.checked = version;
                state.outbox.push_back(pending);
            } else {
                let text = "the cluster no longer knows whether it has this change, because the \
                    device was away for long or its store is an old copy; check the values";
                state.report(Code::Unknown, text, pending.change.edits);
            }
        }
    }

    /// Gives the store an id of its own if the cluster has a change with a number that this store
    /// has never used.
    fn detect_copy(&mut self, state: &mut State, response: &SyncResponse) {
        let highest = response.runs.iter().map(|handled| handled.last).max().unwrap_or(0);
        if response.device != state.device || state.device == Id(0) || highest <= state.last_number
        {
            return;
        }

        self.spare_device = Id(self.spare_device.0.wrapping_add(self.id.0 | 1));
        state.device = self.spare_device;
        let text = "the store is a copy of another one, or was restored from a backup; it \
            continues as a new device";
        state.report(Code::Conflict, text, Vec::new());
    }
}
