//! The observations of a simulation, and the results that the log should have given: [`Run`] and
//! [`Replay`].
//!
//! Clients record each operation with its position in real time, its outcome (an unknown outcome
//! does not count as "not done") and the zxid of its answer. The committed log is read from the
//! nodes' own disks, which resolves unknown outcomes. [`Replay`] then applies that log with
//! core/tree and answers every read again at its zxid: with a zxid in each answer, checking is a
//! sort and a merge, not a search.
//!
//! Not here: the checks (`invariants`).

use std::{
    collections::{BTreeMap, BTreeSet},
    hash::{DefaultHasher, Hash, Hasher},
    sync::atomic::{AtomicU64, Ordering},
};

use bytes::Bytes;
use parking_lot::Mutex;
use quorate_client::{Client, State as ClientState};
use quorate_model::{
    Answer, Code, Event, Read, Refusal, Reply, Retry, SessionId, Step, Write, Zxid,
    limits::SESSION_TIMEOUT_MAX_MS,
};
use quorate_tree::{
    Body, Change, Command, Digest, SessionNews, State, Subject, Verdict, command::zxid_of,
    recipe::NoRecipes,
};

/// An operation of a client.
#[derive(Clone, Debug)]
pub enum Operation {
    /// A write; except for deletes, its data have a unique tag.
    Write(Write),
    /// A read, and whether it was linearizable.
    Read(Read, bool),
}

/// The outcome of an operation.
#[derive(Clone, Debug)]
pub enum Outcome {
    /// It is unknown whether the operation was applied.
    Unknown,
    /// It was certainly not applied: not sent, or there was no leader.
    NotDone(Code),
    /// The cluster refused it.
    Refused(Code),
    /// The write was applied.
    Wrote(Zxid, Reply),
    /// The answer to a read.
    Answered(Zxid, Answer),
}

impl Outcome {
    /// Returns the zxid of an answer.
    pub fn zxid(&self) -> Option<Zxid> {
        match self {
            Outcome::Wrote(zxid, _) | Outcome::Answered(zxid, _) => Some(*zxid),
            _ => None,
        }
    }

    /// Converts an error to an outcome.
    pub fn of(error: &quorate_client::Error) -> Self {
        match error.retry() {
            Retry::Unknown => Outcome::Unknown,
            Retry::Safe => Outcome::NotDone(error.code()),
            Retry::Never => Outcome::Refused(error.code()),
        }
    }
}

/// One operation of one client. Positions in real time are numbers of one counter: the runtime has
/// one thread, so they order everything.
#[derive(Clone, Debug)]
pub struct Record {
    /// Number of the client.
    pub client: usize,
    /// The client's session when it sent the operation.
    pub session: Option<SessionId>,
    /// Position of the call.
    pub start: u64,
    /// Position of the answer; `u64::MAX`: there was none.
    pub end: u64,
    /// The operation.
    pub operation: Operation,
    /// The outcome.
    pub outcome: Outcome,
}

/// The events of one watch.
#[derive(Clone, Debug)]
pub struct WatchLog {
    /// The watched path; the watch includes all descendants.
    pub path: String,
    /// The watch starts after this change.
    pub from: (Zxid, u32),
    /// What the watch got, in order: an event, or the zxid of a `Resync`.
    pub items: Vec<Result<Event, Zxid>>,
}

/// Collects the observations while the simulation runs.
#[derive(Default)]
pub struct Oracle {
    now: AtomicU64,
    seen: Mutex<Run>,
    /// Clients that rely on their sessions, by number.
    clients: Mutex<BTreeMap<usize, Client>>,
    /// Maximum difference between clocks, in per cent of a session's timeout.
    drift: Mutex<u64>,
}

/// All observations of a run.
#[derive(Clone, Debug, Default)]
pub struct Run {
    /// The committed log: index, then term and payload.
    pub log: BTreeMap<u64, (u64, Bytes)>,
    /// Operations, in the order of their calls.
    pub records: Vec<Record>,
    /// All watches.
    pub watches: Vec<WatchLog>,
    /// The leaders of each term.
    pub leaders: BTreeMap<u64, BTreeSet<usize>>,
    /// The digests that nodes had after an entry, and a node for each.
    pub digests: BTreeMap<Zxid, BTreeMap<String, usize>>,
    /// Cases in which two different entries were committed at one index.
    pub splits: Vec<String>,
    /// Sessions that were ended while their clients could still rely on them.
    pub early: Vec<String>,
    /// The state of every node at the end.
    pub finals: Vec<Final>,
    /// What did not recover in time after all faults were removed.
    pub stuck: Vec<String>,
    /// Behaviour of nodes that no fault explains.
    pub complaints: Vec<String>,
    /// The faults, for the reader of the result.
    pub faults: Vec<String>,
}

/// The state of a node at the end.
#[derive(Clone, Debug)]
pub struct Final {
    /// Number of the node.
    pub node: usize,
    /// Its last zxid.
    pub zxid: Zxid,
    /// Its digest.
    pub digest: String,
    /// The result of `State::invariants`.
    pub invariants: Result<(), String>,
}

impl Oracle {
    /// Returns the next position in real time.
    fn tick(&self) -> u64 {
        self.now.fetch_add(1, Ordering::Relaxed)
    }

    /// Records the start of an operation. Returns its number for [`Oracle::end`].
    pub fn begin(&self, client: usize, session: Option<SessionId>, operation: Operation) -> usize {
        let start = self.tick();
        let mut seen = self.seen.lock();
        seen.records.push(Record {
            client,
            session,
            start,
            end: u64::MAX,
            operation,
            outcome: Outcome::Unknown,
        });
        seen.records.len() - 1
    }

    /// Records the outcome of an operation.
    pub fn end(&self, number: usize, outcome: Outcome) {
        let end = self.tick();
        let record = &mut self.seen.lock().records[number];
        (record.end, record.outcome) = (end, outcome);
    }

    /// Records the start of a watch, and returns its number.
    pub fn watch(&self, path: &str, from: (Zxid, u32)) -> usize {
        let mut seen = self.seen.lock();
        seen.watches.push(WatchLog { path: path.to_owned(), from, items: Vec::new() });
        seen.watches.len() - 1
    }

    /// Records an event or a `Resync` of a watch.
    pub fn add_watch_item(&self, watch: usize, item: Result<Event, Zxid>) {
        self.seen.lock().watches[watch].items.push(item);
    }

    /// Returns the number of operations that have ended.
    pub fn ended(&self) -> usize {
        self.seen.lock().records.iter().filter(|record| record.end != u64::MAX).count()
    }

    /// Records that a client relies on its session from now on.
    pub fn rely_on_session(&self, number: usize, client: Client) {
        self.clients.lock().insert(number, client);
    }

    /// Records that a client ends its session itself.
    pub fn release_session(&self, number: usize) {
        self.clients.lock().remove(&number);
    }

    /// The name of [`Self::release_session`] in 0.1.0.
    #[deprecated(since = "0.2.0", note = "renamed to `release_session`")]
    pub fn let_go(&self, number: usize) {
        self.release_session(number)
    }

    /// Sets by how many per cent clocks may differ: a client may rely on its session that much too
    /// long.
    pub fn allow_drift(&self, percent: u64) {
        *self.drift.lock() = percent;
    }

    /// Records a fault, or another event that explains a run.
    pub fn note(&self, line: String) {
        tracing::info!(target: "sim", "{line}");
        self.seen.lock().faults.push(line);
    }

    /// Records that something did not recover in time.
    pub fn stuck(&self, line: String) {
        self.seen.lock().stuck.push(line);
    }

    /// Records the leader of a term.
    pub fn add_leader(&self, term: u64, node: usize) {
        self.seen.lock().leaders.entry(term).or_default().insert(node);
    }

    /// Observes a node's state, on its apply worker.
    pub fn observe_state(&self, node: usize, state: &State) {
        let zxid = state.last_zxid();
        self.seen.lock().digests.entry(zxid).or_default().insert(state.digest().to_string(), node);

        let drift = *self.drift.lock();
        for (number, client) in &*self.clients.lock() {
            let Some(session) = client.session_id() else { continue };
            let counted = matches!(client.state(), ClientState::Connected | ClientState::Suspended);
            if !counted || state.session(session).is_some() || zxid.0 < session.0 {
                continue;
            }

            let left = client.time_left().unwrap_or_default().as_millis() as u64;
            let timeout =
                (client.session_timeout().as_millis() as u64).min(SESSION_TIMEOUT_MAX_MS.into());
            if left > timeout * drift / 100 {
                let line = format!(
                    "session {session} of client {number} has ended on n{node} by zxid {zxid}; the \
                     client may count on it for {left} ms more"
                );
                let mut seen = self.seen.lock();
                if seen.early.last() != Some(&line) && seen.early.len() < 20 {
                    seen.early.push(line);
                }
            }
        }
    }

    /// Records committed entries: those that a quorum of `logs` has, up to the greatest index that
    /// any node has applied. One disk alone proves nothing: a node may apply an entry before it has
    /// overwritten an older one on its disk.
    pub fn add_committed(&self, logs: &[Vec<quorate_wal::Entry>], applied: u64) {
        let mut copies: BTreeMap<u64, Vec<(&quorate_wal::Entry, usize)>> = BTreeMap::new();
        for entry in logs.iter().flatten().filter(|entry| entry.index <= applied) {
            let kinds = copies.entry(entry.index).or_default();
            match kinds.iter_mut().find(|(other, _)| *other == entry) {
                Some((_, holders)) => *holders += 1,
                None => kinds.push((entry, 1)),
            }
        }

        let quorum = logs.len() / 2 + 1;
        let seen = &mut *self.seen.lock();
        for (index, kinds) in copies {
            let Some((entry, _)) = kinds.into_iter().find(|(_, holders)| *holders >= quorum) else {
                continue;
            };
            match seen.log.get(&index) {
                Some((term, payload)) if (*term, payload) != (entry.term, &entry.payload) => {
                    let line = format!(
                        "entry {index} was committed in term {term}, and again, another, in term \
                         {}",
                        entry.term
                    );
                    if seen.splits.len() < 20 && !seen.splits.contains(&line) {
                        seen.splits.push(line);
                    }
                }
                Some(_) => {}
                None => drop(
                    seen.log.insert(index, (entry.term, Bytes::copy_from_slice(&entry.payload))),
                ),
            }
        }
    }

    /// Whether the committed log is known from its beginning to an index.
    pub fn knows(&self, index: u64) -> bool {
        let seen = self.seen.lock();
        let first = seen.log.first_key_value().map_or(u64::MAX, |(first, _)| *first);
        first <= 1
            && seen.log.last_key_value().is_some_and(|(last, _)| {
                *last >= index && last - first + 1 == seen.log.len() as u64
            })
    }

    /// Records the state of a node at the end, on its apply worker.
    pub fn finish(&self, node: usize, state: &State) {
        let zxid = state.last_zxid();
        let digest = state.digest().to_string();
        let mut seen = self.seen.lock();
        seen.finals.retain(|last| last.node != node);
        seen.finals.push(Final { node, zxid, digest, invariants: state.invariants() });
    }

    /// Returns the recorded states at the end.
    pub fn finals(&self) -> Vec<Final> {
        self.seen.lock().finals.clone()
    }

    /// Returns all observations.
    pub fn run(&self, complaints: Vec<String>) -> Run {
        let mut run = self.seen.lock().clone();
        run.complaints = complaints;
        run
    }
}

impl Run {
    /// Returns a hash of everything that happened, in order: equal for equal runs.
    pub fn trace(&self) -> u64 {
        let mut hasher = DefaultHasher::new();
        self.log.hash(&mut hasher);
        for record in &self.records {
            format!("{record:?}").hash(&mut hasher);
        }
        for watch in &self.watches {
            format!("{watch:?}").hash(&mut hasher);
        }
        self.faults.hash(&mut hasher);
        hasher.finish()
    }
}

/// The first time that a write in the log was executed, or refused.
#[derive(Clone, Debug)]
pub struct Effect {
    /// Zxid of the entry.
    pub zxid: Zxid,
    /// The result of the write.
    pub result: Result<Reply, Refusal>,
}

/// The results that the committed log gives.
pub struct Replay {
    /// Executions of each write, by the tag in its data. There must not be more than one.
    pub effects: BTreeMap<Bytes, Vec<Effect>>,
    /// All applied writes, by zxid: session, write and reply.
    pub writes: BTreeMap<Zxid, (SessionId, Write, Result<Reply, Refusal>)>,
    /// All changes, in order.
    pub changes: Vec<std::sync::Arc<Change>>,
    /// The right answer to each answered read, by its position in [`Run::records`].
    pub answers: BTreeMap<usize, Result<Answer, Refusal>>,
    /// Digest after each entry.
    pub digests: BTreeMap<Zxid, Digest>,
    /// Why the log cannot be replayed, and inconsistencies of the states in between.
    pub broken: Vec<String>,
    /// The state after the last entry.
    pub state: State,
}

/// Returns the tag in the data of a workload's write.
pub fn tag(write: &Write) -> Option<&Bytes> {
    let of_steps = |steps: &'_ [Step]| {
        steps.iter().position(|step| matches!(step, Step::Create(_) | Step::Set { .. }))
    };
    match write {
        Write::Create(create) => create.data.as_ref(),
        Write::Set { data, .. } => data.as_ref(),
        Write::Multi(steps) | Write::Txn { then: steps, .. } => match &steps[of_steps(steps)?] {
            Step::Create(create) => create.data.as_ref(),
            Step::Set { data, .. } => data.as_ref(),
            _ => None,
        },
        _ => None,
    }
}

impl Replay {
    /// Replays the whole log.
    pub fn of(run: &Run) -> Self {
        let mut replay = Self {
            effects: BTreeMap::new(),
            writes: BTreeMap::new(),
            changes: Vec::new(),
            answers: BTreeMap::new(),
            digests: BTreeMap::new(),
            broken: Vec::new(),
            state: State::new(),
        };

        let mut reads: BTreeMap<Zxid, Vec<usize>> = BTreeMap::new();
        for (number, record) in run.records.iter().enumerate() {
            if let Outcome::Answered(zxid, _) = record.outcome {
                reads.entry(zxid).or_default().push(number);
            }
        }

        let first = run.log.first_key_value().map_or(0, |(index, _)| *index);
        if first > 1 {
            replay.broken.push(format!("the log is known from index {first} on only"));
        }

        for (expected, (&index, (term, payload))) in (first..).zip(&run.log) {
            if index != expected {
                replay.broken.push(format!("the log is not known between {expected} and {index}"));
                break;
            }
            replay.entry(index, *term, payload);
            let zxid = replay.state.last_zxid();
            for number in reads.remove(&zxid).unwrap_or_default() {
                let record = &run.records[number];
                if let Operation::Read(read, _) = &record.operation {
                    let subject = Subject { session: record.session, ..Subject::default() };
                    replay.answers.insert(number, replay.state.view().query(&subject, read));
                }
            }
        }

        if let Err(message) = replay.state.invariants() {
            replay.broken.push(message);
        }
        replay
    }

    fn entry(&mut self, index: u64, term: u64, payload: &Bytes) {
        let zxid = zxid_of(self.state.zxid_base(), index);
        // A blank entry has no bytes, and a membership begins with a byte that no command begins
        // with.
        if payload.first().is_none_or(|first| *first >= 0x80) {
            if zxid > self.state.last_zxid() {
                self.state.skip(zxid);
                self.digests.insert(zxid, self.state.digest());
            }
            return;
        }

        let command = match Command::decode(payload) {
            Ok(command) => command,
            Err(error) => {
                self.broken.push(format!("entry {index} does not decode: {error}"));
                return;
            }
        };

        let applied = self.state.apply(zxid, term, &command, &NoRecipes);
        self.digests.insert(zxid, self.state.digest());
        self.changes.extend(applied.changes);
        if let Some((session, _, Verdict::Answered { zxid: at, result })) = applied.reply
            && at == zxid
            && let Body::Write { write, .. } = command.body
        {
            if let Some(tag) = tag(&write) {
                self.effects
                    .entry(tag.clone())
                    .or_default()
                    .push(Effect { zxid, result: result.clone() });
            }
            self.writes.insert(zxid, (session, write, result));
        }

        for change in applied.sessions {
            if let SessionNews::Ended { session, .. } = change
                && self.state.ephemerals_of(session) > 0
            {
                self.broken.push(format!("session {session} ended at {zxid} and left ephemerals"));
            }
        }

        if index.is_multiple_of(64)
            && let Err(message) = self.state.invariants()
        {
            self.broken.push(format!("after entry {index}: {message}"));
        }
    }
}
