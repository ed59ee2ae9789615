//! Replays: runs a recording twice, once as the cluster ran it, and once with another component for
//! one instance. The result names the first entry for which clients would see something else.
//!
//! Both runs use the real state machine and engine. What is compared is what clients can see of
//! each entry: answers, answers of parked calls, notices, events. Of failures only the code is
//! compared, since their text is for people. Znodes, timers and fuel may differ. The instance has
//! the other component from the start of the recording, or from its creation, and keeps it whatever
//! the recording activates later. The first run must reach the digest that the cluster had: if this
//! build does not reproduce the recording, the comparison proves nothing.
//!
//! A migration that the cluster ran over several entries is finished at once in the other run. The
//! outputs of both runs during the migration are compared when the cluster has finished it; which
//! calls had to wait is ignored.
//!
//! Not here: entries that only the other component would have caused. The log decides when timers,
//! deadlines and hooks run, so a timer that the other component sets for an earlier time runs with
//! the next such entry.

use std::path::Path;

use bytes::Bytes;
use quorate_model::{CallAnswer, EventKind, Failure, PluginId, Reply, SessionId, Write, Zxid};
use quorate_node::{
    node::offline::{self, OfflineError},
    recipes::{
        engine::{self, Admitted, STACK_BYTES},
        recording::{Head, Reader, RecordingError},
    },
};
use quorate_tree::{
    Applied, Body, Command, OriginReply, RecipeCommand, State, Verdict,
    command::{Decoder, zxid_of},
    recipe::{InstanceInfo, Plugin, Recipes, Status},
};

/// What a recording contains.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Facts {
    /// The header.
    pub head: Head,
    /// The entries start from the state after this zxid.
    pub from: Zxid,
}

/// The result of a replay.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Report {
    /// The recording's content.
    pub facts: Facts,
    /// Name of the instance.
    pub instance: String,
    /// The component that the instance had at the end of the recording.
    pub recorded: Option<PluginId>,
    /// The component that was compared with it.
    pub against: PluginId,
    /// Number of compared calls of the instance.
    pub calls: u64,
    /// The first entry with different output, if there is one.
    pub divergence: Option<Divergence>,
}

/// An entry with different output in the two runs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Divergence {
    /// Zxid of the entry.
    pub zxid: Zxid,
    /// Kind of the entry: `call`, `cancel`, `write`, `wake`, `activate`, ...; `upgrade` is the
    /// change to the other component before the first entry.
    pub what: &'static str,
    /// The session that sent the command, if there is one.
    pub session: Option<SessionId>,
    /// Method and arguments, if the entry is a call.
    pub call: Option<(String, Bytes)>,
    /// Outputs that only the recorded run has.
    pub recorded: Vec<VisibleOutput>,
    /// Outputs that only the run with the other component has.
    pub against: Vec<VisibleOutput>,
}

/// One output of an entry that clients can see.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum VisibleOutput {
    /// The answer to a call, sent at once or after the call was parked.
    Answer {
        /// The session that made the call.
        session: SessionId,
        /// Number of the write that is answered.
        seq: u64,
        /// The answer.
        answer: CallAnswer,
    },
    /// A call is parked: it will be answered later.
    Parked {
        /// The session that made the call.
        session: SessionId,
        /// Number of the call.
        seq: u64,
    },
    /// The answer to a write that is not a call.
    Written {
        /// The session that sent the write.
        session: SessionId,
        /// Number of the write.
        seq: u64,
        /// The answer as text.
        text: String,
    },
    /// A notice to a session.
    Notice {
        /// The session that receives it.
        session: SessionId,
        /// Content of the notice; `None`: some notices were lost.
        payload: Option<Bytes>,
    },
    /// An event on a topic.
    Event {
        /// Path of the topic.
        path: String,
        /// Content of the event.
        payload: Bytes,
    },
    /// The result of an activation of the instance.
    Activated(Result<(), Failure>),
}

impl VisibleOutput {
    /// Returns a copy without the text of failures, for comparing.
    fn without_text(&self) -> Self {
        let coded = |failure: &Failure| Failure { code: failure.code, detail: String::new() };
        match self {
            Self::Answer { session, seq, answer: Err(failure) } => {
                Self::Answer { session: *session, seq: *seq, answer: Err(coded(failure)) }
            }
            Self::Activated(Err(failure)) => Self::Activated(Err(coded(failure))),
            other => other.clone(),
        }
    }
}

/// Reads a recording as a replay would, without running anything.
///
/// Errors: `Unusable` if it cannot be opened or is no recording; `Damaged` with the place.
pub fn facts(file: &Path) -> Result<Facts, OfflineError> {
    let (mut reader, state) = begin(file)?;
    while reader.entry().map_err(|error| refused(file, error))?.is_some() {}
    Ok(Facts { head: *reader.head(), from: state.last_zxid() })
}

/// Replays a recording with `component`. `instance` is by default the instance with the component's
/// name.
///
/// Errors: as [`facts`]; `Unusable` for a component that a node would refuse and for an instance
/// that the recording does not have; `Damaged` if this build does not reproduce the recording.
pub fn replay(
    file: &Path,
    component: &[u8],
    instance: Option<&str>,
) -> Result<Report, OfflineError> {
    let host = engine::host().map_err(OfflineError::Unusable)?;
    let admitted = host
        .admit(component)
        .map_err(|why| OfflineError::Unusable(format!("a node would refuse it: {why}")))?;
    with(file, &admitted, instance.unwrap_or(&admitted.descriptor.name), &host)
}

fn with(
    file: &Path,
    admitted: &Admitted,
    instance: &str,
    recipes: &dyn Recipes,
) -> Result<Report, OfflineError> {
    // The thread has the same stack size as apply, because recipes may use that much.
    std::thread::scope(|scope| {
        let worker = std::thread::Builder::new().name("replay".into()).stack_size(STACK_BYTES);
        let worker = worker.spawn_scoped(scope, || run(file, admitted, instance, recipes));
        let worker = worker
            .map_err(|error| OfflineError::Damaged(format!("no thread for the replay: {error}")))?;
        let panicked = |_| {
            Err(OfflineError::Damaged(format!(
                "{}: an entry cannot be applied; see above",
                file.display()
            )))
        };
        worker.join().unwrap_or_else(panicked)
    })
}

fn refused(file: &Path, error: RecordingError) -> OfflineError {
    let text = format!("{}: {error}", file.display());
    match error {
        RecordingError::Io(_) | RecordingError::Magic | RecordingError::Version(_) => {
            OfflineError::Unusable(text)
        }
        _ => OfflineError::Damaged(text),
    }
}

fn begin(file: &Path) -> Result<(Reader<impl std::io::Read + use<>>, State), OfflineError> {
    let opened = offline::open(file).map_err(|error| refused(file, error.into()))?;
    let (reader, state) = Reader::begin(opened).map_err(|error| refused(file, error))?;
    let head = reader.head();
    if head.snapshot_bytes > 0 && state.cluster() != Some(head.cluster) {
        return Err(OfflineError::Damaged(format!(
            "{}: its snapshot is of another cluster",
            file.display()
        )));
    }
    Ok((reader, state))
}

fn run(
    file: &Path,
    admitted: &Admitted,
    instance: &str,
    recipes: &dyn Recipes,
) -> Result<Report, OfflineError> {
    let (mut reader, mut state) = begin(file)?;
    let damaged = |text: String| OfflineError::Damaged(format!("{}: {text}", file.display()));
    let facts = Facts { head: *reader.head(), from: state.last_zxid() };
    let mut trial = Trial::new(&state, admitted, instance, recipes);
    let mut decoder = Decoder::default();
    let mut calls = 0;
    let mut known = has(&state, instance);

    while let Some(entry) = reader.entry().map_err(|error| refused(file, error))? {
        let zxid = zxid_of(state.zxid_base(), entry.index);
        // Only the very first entry comes before all zxids.
        if zxid <= state.last_zxid() && (entry.index > 0 || !entry.command.is_empty()) {
            return Err(damaged(format!("entry {zxid} does not follow {}", state.last_zxid())));
        }

        if entry.command.is_empty() {
            if zxid > state.last_zxid() {
                state.skip(zxid);
                trial.skip(zxid);
            }
            continue;
        }

        let command = decoder
            .decode(&entry.command)
            .map_err(|error| damaged(format!("entry {zxid}: {error}")))?;
        let applied = state.apply(zxid, entry.term, &command, recipes);
        if trial.divergence.is_none() {
            calls += u64::from(is_call(&command, instance, &applied));
            trial.compare(
                entry.term,
                &command,
                &applied,
                state.instance(instance).as_ref(),
                recipes,
            );
        }
        known = known || has(&state, instance);
    }

    let Head { zxid, digest, cluster, .. } = facts.head;
    if (state.last_zxid(), state.digest()) != (zxid, digest) || state.cluster() != Some(cluster) {
        return Err(damaged(format!(
            "this build calculates digest {} at {}, the cluster had {digest} at {zxid}; replay it with the cluster's \
             version",
            state.digest(),
            state.last_zxid()
        )));
    }

    if !known {
        let view = state.view();
        let names: Vec<String> = view.instances().map(|instance| instance.name).collect();
        return Err(OfflineError::Unusable(format!(
            "{}: the recording has no instance {instance}; name one with --instance: {}",
            file.display(),
            if names.is_empty() { "there are none".into() } else { names.join(", ") }
        )));
    }

    let recorded = state.instance(instance).and_then(|instance| instance.facts.plugin);
    let divergence = trial.divergence;
    Ok(Report {
        facts,
        instance: instance.into(),
        recorded,
        against: admitted.plugin,
        calls,
        divergence,
    })
}

fn has(state: &State, instance: &str) -> bool {
    state.instance(instance).is_some()
}

fn is_call(command: &Command, instance: &str, applied: &Applied) -> bool {
    let ran = matches!(&applied.reply, Some((_, _, Verdict::Answered { zxid, .. })) if *zxid == applied.zxid);
    ran && matches!(&command.body, Body::Write { write: Write::Call(call), .. } if call.instance == instance)
}

/// The run with the other component.
struct Trial<'a> {
    state: State,
    instance: &'a str,
    plugin: PluginId,
    divergence: Option<Divergence>,
    /// Outputs of both runs that are not compared yet, while the instance migrates in the recording
    /// or has calls waiting from the migration.
    meantime: Option<(Vec<VisibleOutput>, Vec<VisibleOutput>)>,
}

impl<'a> Trial<'a> {
    fn new(begin: &State, admitted: &Admitted, instance: &'a str, recipes: &dyn Recipes) -> Self {
        let mut state = begin.clone();
        let Admitted { plugin: id, author, component, descriptor } = admitted.clone();
        let plugin = Plugin { author, descriptor, component };
        let activated = state.try_component(instance, id, plugin, recipes);
        let divergence = activated.err().map(|failure| Divergence {
            zxid: begin.last_zxid(),
            what: "upgrade",
            session: None,
            call: None,
            recorded: Vec::new(),
            against: vec![VisibleOutput::Activated(Err(failure))],
        });
        Self { state, instance, plugin: id, divergence, meantime: None }
    }

    fn skip(&mut self, zxid: Zxid) {
        self.state.skip(zxid);
    }

    /// Applies an entry and compares its outputs. `recorded`: the instance after the entry in the
    /// recorded run.
    fn compare(
        &mut self,
        term: u64,
        command: &Command,
        applied: &Applied,
        recorded: Option<&InstanceInfo>,
        recipes: &dyn Recipes,
    ) {
        let zxid = applied.zxid;
        let activates = match &command.body {
            Body::Recipe {
                order: RecipeCommand::Activate { instance, config, new, .. },
                origin,
            } if instance == self.instance => {
                let instance = instance.clone();
                let config = config.clone();
                let order =
                    RecipeCommand::Activate { instance, plugin: self.plugin, config, new: *new };
                Some(Command {
                    stamp: command.stamp,
                    body: Body::Recipe { order, origin: *origin },
                })
            }
            _ => None,
        };

        let tried = self.state.apply(zxid, term, activates.as_ref().unwrap_or(command), recipes);
        let mut then = visible_outputs(applied);
        let mut now = visible_outputs(&tried);
        if let Err(failure) = self.state.finish_migration(self.instance, recipes) {
            now.push(VisibleOutput::Activated(Err(failure)));
        }

        let began = self.meantime.is_some();
        let migrates = recorded.is_some_and(|instance| instance.facts.status == Status::Migrating);
        if let Some((then_before, now_before)) = self.meantime.take() {
            then.splice(0..0, then_before);
            now.splice(0..0, now_before);
        }
        if migrates || began && recorded.is_some_and(|instance| instance.pending > 0) {
            self.meantime = Some((then, now));
            return;
        }

        if began {
            remove_answered_parks(&mut then);
            remove_answered_parks(&mut now);
            // A migration that failed in the cluster, too, changed nothing there.
            let failed = |instance: &InstanceInfo| {
                instance.migration.as_ref().is_some_and(|migration| migration.failure.is_some())
            };
            if recorded.is_some_and(failed) {
                now.retain(|output| !matches!(output, VisibleOutput::Activated(_)));
            }
        }

        let mut missing = without(&then, &now);
        let mut new = without(&now, &then);
        // An activation that was refused in the cluster, too, changed nothing there.
        if activates.is_some()
            && activated(applied).is_ok()
            && let Err(failure) = activated(&tried)
        {
            missing.push(VisibleOutput::Activated(Ok(())));
            new.push(VisibleOutput::Activated(Err(failure)));
        }

        if missing.is_empty() && new.is_empty() && order_of(&then) == order_of(&now) {
            return;
        }
        let (what, session, call) = describe_entry(command);
        self.divergence =
            Some(Divergence { zxid, what, session, call, recorded: missing, against: new });
    }
}

/// Returns all outputs of an entry, in order.
fn visible_outputs(applied: &Applied) -> Vec<VisibleOutput> {
    let mut all = Vec::new();
    if let Some((session, seq, verdict)) = &applied.reply {
        let session = *session;
        let seq = *seq;
        all.push(match verdict {
            Verdict::Answered { result: Ok(Reply::Called(answer)), .. } => {
                VisibleOutput::Answer { session, seq, answer: answer.clone() }
            }
            Verdict::Answered {
                result: Ok(Reply::Cancelled { answer: Some((_, answer)) }),
                ..
            } => VisibleOutput::Answer { session, seq, answer: answer.clone() },
            Verdict::Answered { result: Ok(Reply::Parked), .. } => {
                VisibleOutput::Parked { session, seq }
            }
            Verdict::Answered { result: Ok(reply), .. } => {
                VisibleOutput::Written { session, seq, text: format!("{reply:?}") }
            }
            Verdict::Answered { result: Err(refusal), .. } => {
                VisibleOutput::Written { session, seq, text: refusal.to_string() }
            }
            Verdict::Ignored(code) => {
                VisibleOutput::Written { session, seq, text: code.to_string() }
            }
        });
    }

    let completions = applied.completions.iter();
    all.extend(completions.map(|(session, seq, _, answer)| VisibleOutput::Answer {
        session: *session,
        seq: *seq,
        answer: answer.clone(),
    }));

    let notices = applied.notices.iter();
    all.extend(notices.map(|(session, notice)| VisibleOutput::Notice {
        session: *session,
        payload: notice.payload.clone(),
    }));

    let emitted = applied.changes.iter().filter(|change| change.kind == EventKind::Emitted);
    all.extend(emitted.map(|change| VisibleOutput::Event {
        path: change.path.to_string(),
        payload: change.payload.clone().unwrap_or_default(),
    }));
    all
}

/// Removes the output `Parked` of calls that are answered in the same list.
fn remove_answered_parks(all: &mut Vec<VisibleOutput>) {
    let answered: Vec<(SessionId, u64)> = all
        .iter()
        .filter_map(|output| match output {
            VisibleOutput::Answer { session, seq, .. } => Some((*session, *seq)),
            _ => None,
        })
        .collect();
    all.retain(|output| match output {
        VisibleOutput::Parked { session, seq } => !answered.contains(&(*session, *seq)),
        _ => true,
    });
}

/// Returns the outputs in `all` that are missing in `others`. Duplicates are counted.
fn without(all: &[VisibleOutput], others: &[VisibleOutput]) -> Vec<VisibleOutput> {
    let mut others: Vec<VisibleOutput> = others.iter().map(VisibleOutput::without_text).collect();
    let new = |output: &&VisibleOutput| match others
        .iter()
        .position(|other| *other == output.without_text())
    {
        Some(at) => {
            others.swap_remove(at);
            false
        }
        None => true,
    };
    all.iter().filter(new).cloned().collect()
}

/// Returns the outputs whose order clients can see: notices by session, and events.
fn order_of(outputs: &[VisibleOutput]) -> Vec<&VisibleOutput> {
    let mut session_outputs: Vec<&VisibleOutput> = outputs
        .iter()
        .filter(|output| {
            matches!(output, VisibleOutput::Notice { .. } | VisibleOutput::Event { .. })
        })
        .collect();
    session_outputs.sort_by_key(|output| match output {
        VisibleOutput::Notice { session, .. } => *session,
        _ => SessionId(0),
    });
    session_outputs
}

/// Returns whether the activation in an entry succeeded.
fn activated(applied: &Applied) -> Result<(), Failure> {
    match applied.origins.first() {
        Some((_, OriginReply::Failed(failure))) => Err(failure.clone()),
        _ => Ok(()),
    }
}

/// Returns the kind of an entry, the session that sent it, and for a call its method and arguments.
fn describe_entry(command: &Command) -> (&'static str, Option<SessionId>, Option<(String, Bytes)>) {
    let (what, session) = match &command.body {
        Body::Write { caller, write } => {
            let what = match write {
                Write::Call(call) => {
                    return (
                        "call",
                        Some(caller.session),
                        Some((call.method.clone(), call.args.clone())),
                    );
                }
                Write::Cancel { .. } => "cancel",
                Write::CloseSession => "close",
                _ => "write",
            };
            (what, Some(caller.session))
        }
        Body::Expire { .. } => ("expire", None),
        Body::Kill { session, .. } => ("kill", Some(*session)),
        Body::Wake => ("wake", None),
        Body::Recipe { order: RecipeCommand::Activate { .. }, .. } => ("activate", None),
        Body::Recipe { .. } => ("order", None),
        _ => ("other", None),
    };
    (what, session, None)
}

#[cfg(test)]
mod tests {
    use std::{
        fs,
        path::PathBuf,
        sync::{
            Arc,
            atomic::{AtomicU8, Ordering},
        },
    };

    use bytes::BytesMut;
    use quorate_model::{Call, Code};
    use quorate_plugin_host::Host;
    use quorate_tree::{
        Caller, Digest, FEATURE_LEVEL_SIGNED_RECIPES, Origin, Stamp, command::OpenSession, snapshot,
    };
    use tempfile::TempDir;

    use super::*;
    use quorate_node::recipes::recording::{self, Entry};

    /// Applies entries on a single state and records them.
    struct Cluster {
        dir: TempDir,
        host: Host,
        basic: Admitted,
        state: State,
        index: u64,
        snapshot: Vec<u8>,
        first: u64,
        entries: Vec<Entry>,
    }

    impl Cluster {
        fn new() -> Self {
            let host = engine::host().expect("this machine runs components");
            let basic = host
                .admit(include_bytes!("../../plugins/host/tests/guests/basic.wasm"))
                .expect("admitted");
            let mut cluster = Self {
                dir: tempfile::tempdir().expect("a folder"),
                host,
                basic,
                state: State::new(),
                index: 0,
                snapshot: Vec::new(),
                first: 0,
                entries: vec![Entry { index: 0, term: 1, command: Bytes::new() }],
            };

            cluster.apply(Body::Init { cluster: 7, zxid_base: 0 });
            let Admitted { plugin, author, component, descriptor } = cluster.basic.clone();
            let total = component.len() as u64;
            let bytes = Bytes::copy_from_slice(&component);
            cluster.order(RecipeCommand::PutPlugin {
                plugin,
                author,
                descriptor,
                offset: 0,
                total,
                bytes,
            });

            cluster.order(RecipeCommand::Activate {
                instance: "it".into(),
                plugin,
                config: Bytes::new(),
                new: true,
            });

            cluster
        }

        fn apply(&mut self, body: Body) -> Applied {
            self.index += 1;
            let command = Command { stamp: Stamp { wall_ms: 1, tick_ms: 1, seed: 5 }, body };
            self.entries.push(Entry { index: self.index, term: 1, command: command.encode() });
            // The engine needs as large a stack as in apply.
            let state = &mut self.state;
            let host = &self.host;
            let zxid = Zxid(self.index);
            std::thread::scope(|scope| {
                let apply = || state.apply(zxid, 1, &command, host);
                let worker =
                    std::thread::Builder::new().stack_size(STACK_BYTES).spawn_scoped(scope, apply);
                worker.expect("a thread").join().expect("it applies")
            })
        }

        fn order(&mut self, order: RecipeCommand) {
            let applied = self.apply(Body::Recipe { order, origin: Origin::default() });
            assert_eq!(applied.origins[0].1, OriginReply::Done);
        }

        fn open(&mut self) -> SessionId {
            let nonce = self.index.into();
            let open = OpenSession {
                nonce,
                secret_hash: [1; 32],
                timeout_ms: 10_000,
                origin: Origin::default(),
            };
            self.apply(Body::Open(open));
            SessionId(self.index)
        }

        fn call(&mut self, session: SessionId, method: &str, args: &'static [u8]) -> Applied {
            let seq = self.state.session(session).map_or(1, |session| session.last_seq + 1);
            let caller =
                Caller { session, generation: 1, seq, acked: seq - 1, identities: Arc::default() };
            let args = Bytes::from_static(args);
            let write = Write::Call(Call {
                instance: "it".into(),
                method: method.into(),
                args,
                ..Call::default()
            });
            self.apply(Body::Write { caller, write })
        }

        /// Starts the recording with a snapshot of the current state.
        fn snapshot(&mut self) {
            self.snapshot.clear();
            snapshot::write(&self.state, b"", &mut self.snapshot, &mut |_| {})
                .expect("memory takes it");
            self.entries.clear();
            self.first = self.index + 1;
        }

        fn record(&self, digest: Digest) -> PathBuf {
            let head = Head {
                cluster: 7,
                snapshot_bytes: self.snapshot.len() as u64,
                first: self.first,
                entries: self.entries.len() as u64,
                zxid: self.state.last_zxid(),
                digest,
            };
            let mut out = BytesMut::from(&head.encode()[..]);
            out.extend_from_slice(&self.snapshot);
            self.entries.iter().for_each(|entry| recording::put(&mut out, entry));
            let file = self.dir.path().join("log");
            fs::write(&file, out).expect("writable");
            file
        }

        fn replay(&self, against: &Admitted) -> Report {
            with(&self.record(self.state.digest()), against, "it", &self.host)
                .expect("a sound recording")
        }

        /// Parks a call and has another session answer it. Returns both sessions and the zxid of
        /// the answering entry.
        fn serve(&mut self) -> (SessionId, SessionId, Zxid) {
            let waiter = self.open();
            let server = self.open();
            self.call(waiter, "park", b"");
            let served = self.call(server, "free", b"{\"n\":1}");
            assert_eq!(served.completions.len(), 1, "{served:?}");
            (waiter, server, served.zxid)
        }
    }

    /// Returns the same component under another id, with a changed descriptor. The id is a new one
    /// each time: the tests share an engine, which finds compiled components by their ids.
    fn other(
        basic: &Admitted,
        change: impl FnOnce(&mut quorate_tree::recipe::Descriptor),
    ) -> Admitted {
        static COUNT: AtomicU8 = AtomicU8::new(0);
        let mut other = Admitted { plugin: PluginId([9; 32]), ..basic.clone() };
        other.plugin.0[0] = COUNT.fetch_add(1, Ordering::Relaxed);
        change(&mut other.descriptor);
        other
    }

    #[test]
    fn the_same_behaviour_differs_nowhere() {
        let mut cluster = Cluster::new();
        cluster.serve();
        for from_snapshot in [false, true] {
            if from_snapshot {
                cluster.snapshot();
                cluster.serve();
            }
            for against in [cluster.basic.clone(), other(&cluster.basic, |_| {})] {
                let report = cluster.replay(&against);
                assert_eq!((report.calls, report.divergence), (2, None), "{from_snapshot}");
                assert_eq!(
                    (report.recorded, report.against),
                    (Some(cluster.basic.plugin), against.plugin)
                );
            }
        }
    }

    #[test]
    fn the_first_entry_that_differs_is_named_with_both_answers() {
        let mut cluster = Cluster::new();
        cluster.snapshot();
        let (waiter, server, served) = cluster.serve();
        let without_free = other(&cluster.basic, |descriptor| {
            descriptor.methods.retain(|method| method.name != "free")
        });
        let divergence = cluster.replay(&without_free).divergence.expect("it has no such method");
        assert_eq!(
            (divergence.zxid, divergence.what, divergence.session),
            (served, "call", Some(server))
        );
        assert_eq!(divergence.call, Some(("free".into(), Bytes::from_static(b"{\"n\":1}"))));

        let answer = |session, answer| VisibleOutput::Answer { session, seq: 1, answer };
        assert_eq!(
            divergence.recorded,
            [
                answer(server, Ok(Bytes::from_static(b"1"))),
                answer(waiter, Ok(Bytes::from_static(b"{\"n\":1}")))
            ]
        );

        let text = Code::UnknownMethod.to_string();
        assert_eq!(divergence.against, [VisibleOutput::Written { session: server, seq: 1, text }]);
    }

    #[test]
    fn a_refused_migration_is_a_divergence() {
        let mut cluster = Cluster::new();
        let newer = other(&cluster.basic, |descriptor| {
            (descriptor.state_version, descriptor.min_state_version) = (9, 9)
        });
        cluster.serve();
        // The instance is created with the new component, so there is nothing to migrate.
        assert_eq!(cluster.replay(&newer).divergence, None);
        cluster.snapshot();
        let (_, _, last) = cluster.serve();
        let divergence =
            cluster.replay(&newer).divergence.expect("a version that it cannot migrate");
        assert_eq!(divergence.what, "upgrade");
        assert!(divergence.zxid < last);
        let [VisibleOutput::Activated(Err(failure))] = &divergence.against[..] else {
            panic!("{divergence:?}")
        };
        assert_eq!(failure.code, Code::Conflict);
    }

    #[test]
    fn a_migration_over_several_entries_differs_by_what_it_does_alone() {
        let mut cluster = Cluster::new();
        cluster.apply(Body::SetFeature {
            level: FEATURE_LEVEL_SIGNED_RECIPES,
            origin: Origin::default(),
        });

        let moving = include_bytes!("../../plugins/host/tests/guests/moving.wasm");
        let moving = cluster.host.admit(moving).expect("admitted");
        let Admitted { plugin, author, component, descriptor } = moving.clone();
        let total = component.len() as u64;
        let bytes = Bytes::copy_from_slice(&component);
        cluster.order(RecipeCommand::PutPlugin {
            plugin,
            author,
            descriptor,
            offset: 0,
            total,
            bytes,
        });

        let session = cluster.open();
        let before = cluster.state.clone();
        let activate = RecipeCommand::Activate {
            instance: "it".into(),
            plugin,
            config: Bytes::new(),
            new: false,
        };

        cluster.order(activate.clone());
        cluster.call(session, "echo", b"meanwhile");
        let migrates = |cluster: &Cluster| {
            cluster.state.instance("it").expect("there").facts.status == Status::Migrating
        };
        assert!(migrates(&cluster));

        while cluster.state.next_wake() == Some(0) {
            cluster.apply(Body::Wake);
        }
        cluster.call(session, "echo", b"afterwards");
        let without_echo =
            other(&moving, |descriptor| descriptor.methods.retain(|method| method.name != "echo"));
        assert_eq!(cluster.replay(&moving).divergence, None);
        assert_eq!(
            cluster.replay(&cluster.basic.clone()).divergence,
            None,
            "with the old one there is nothing to bring over"
        );

        let divergence = cluster.replay(&without_echo).divergence.expect("it answers nothing");
        assert_eq!(divergence.recorded.len(), 1, "{divergence:?}");

        // A recording that begins in the middle of the migration.
        (cluster.state, cluster.index) = (before.clone(), before.last_zxid().0);
        cluster.order(activate);
        cluster.call(session, "echo", b"meanwhile");
        assert!(migrates(&cluster));

        cluster.snapshot();
        while cluster.state.next_wake() == Some(0) {
            cluster.apply(Body::Wake);
        }
        assert_eq!(cluster.replay(&moving).divergence, None);

        cluster.call(session, "echo", b"afterwards");
        let divergence =
            cluster.replay(&without_echo).divergence.expect("it answers the later one not");
        assert_eq!((divergence.what, divergence.zxid), ("call", cluster.state.last_zxid()));
    }

    #[test]
    fn an_instance_keeps_its_status_under_another_component() {
        let mut cluster = Cluster::new();
        cluster.order(RecipeCommand::Suspend { instance: "it".into() });
        cluster.snapshot();
        let session = cluster.open();
        cluster.call(session, "echo", b"suspended");
        cluster.order(RecipeCommand::Deactivate { instance: "it".into() });
        cluster.call(session, "echo", b"inactive");
        let plugin = cluster.basic.plugin;

        cluster.order(RecipeCommand::Activate {
            instance: "it".into(),
            plugin,
            config: Bytes::new(),
            new: false,
        });

        cluster.call(session, "echo", b"active");
        let same = other(&cluster.basic, |_| {});
        assert_eq!(cluster.replay(&same).divergence, None);

        // An inactive instance migrates when it is activated.
        cluster.order(RecipeCommand::Deactivate { instance: "it".into() });
        cluster.snapshot();
        cluster.order(RecipeCommand::Activate {
            instance: "it".into(),
            plugin,
            config: Bytes::new(),
            new: false,
        });

        let called = cluster.call(session, "echo", b"again").zxid;
        let without_echo = other(&cluster.basic, |descriptor| {
            descriptor.methods.retain(|method| method.name != "echo")
        });
        assert_eq!(
            cluster.replay(&without_echo).divergence.map(|divergence| divergence.zxid),
            Some(called)
        );
    }

    #[test]
    fn what_cannot_be_replayed_is_refused() {
        let mut cluster = Cluster::new();
        cluster.serve();
        let file = cluster.record(Digest(1, 2));
        let refused = with(&file, &cluster.basic, "it", &cluster.host).expect_err("another digest");
        assert!(refused.to_string().contains("this build calculates digest"), "{refused}");
        let file = cluster.record(cluster.state.digest());
        let refused =
            with(&file, &cluster.basic, "nothing", &cluster.host).expect_err("no such instance");
        assert!(
            refused.to_string().contains("no instance nothing; name one with --instance: it"),
            "{refused}"
        );
        assert!(replay(&file, b"hello", None).is_err(), "no component");
        assert!(matches!(facts(&file.with_extension("gone")), Err(OfflineError::Unusable(_))));
    }
}
