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

pub mod shadow;

use std::path::Path;

use bytes::Bytes;
use quorate_model::{CallAnswer, EventKind, Failure, PluginId, Reply, SessionId, Write, Zxid};
use quorate_node::{
    node::offline::{self, OfflineError},
    recipes::{
        engine::{self, Admitted, STACK_BYTES},
        recording::{Entry, Head, Reader, RecordingError},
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
    let mut known = has_instance(&state, instance);

    while let Some(entry) = reader.entry().map_err(|error| refused(file, error))? {
        let done = apply_entry(&mut state, &mut decoder, &entry, recipes).map_err(damaged)?;
        let Some((command, applied)) = done else {
            trial.skip_to(state.last_zxid());
            continue;
        };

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
        known = known || has_instance(&state, instance);
    }

    let Head { zxid, digest, cluster, .. } = facts.head;
    if (state.last_zxid(), state.digest()) != (zxid, digest) || state.cluster() != Some(cluster) {
        return Err(damaged(format!(
            "this build calculates digest {} at {}, the cluster had {digest} at {zxid}; replay it \
             with the cluster's version",
            state.digest(),
            state.last_zxid()
        )));
    }

    if !known {
        return Err(OfflineError::Unusable(format!(
            "{}: the recording has no instance {instance}; name one with --instance: {}",
            file.display(),
            instance_names(&state)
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

/// Applies an entry as the cluster did. Returns `None` for an entry of consensus itself.
///
/// Errors: a sentence, if the entry is out of order or can't be decoded.
fn apply_entry(
    state: &mut State,
    decoder: &mut Decoder,
    entry: &Entry,
    recipes: &dyn Recipes,
) -> Result<Option<(Command, Applied)>, String> {
    let zxid = zxid_of(state.zxid_base(), entry.index);
    // Only the very first entry comes before all zxids.
    if zxid <= state.last_zxid() && (entry.index > 0 || !entry.command.is_empty()) {
        return Err(format!("entry {zxid} does not follow {}", state.last_zxid()));
    }

    if entry.command.is_empty() {
        if zxid > state.last_zxid() {
            state.skip(zxid);
        }
        return Ok(None);
    }

    let command =
        decoder.decode(&entry.command).map_err(|error| format!("entry {zxid}: {error}"))?;
    let applied = state.apply(zxid, entry.term, &command, recipes);
    Ok(Some((command, applied)))
}

/// Lists the instances for an error message.
fn instance_names(state: &State) -> String {
    let names: Vec<String> = state.view().instances().map(|instance| instance.name).collect();
    if names.is_empty() { "there are none".into() } else { names.join(", ") }
}

fn has_instance(state: &State, instance: &str) -> bool {
    state.instance(instance).is_some()
}

fn is_call(command: &Command, instance: &str, applied: &Applied) -> bool {
    let Some((_, _, Verdict::Answered { zxid, .. })) = &applied.reply else { return false };
    let Body::Write { write: Write::Call(call), .. } = &command.body else { return false };
    *zxid == applied.zxid && call.instance == instance
}

/// The run with the other component.
struct Trial<'a> {
    state: State,
    instance: &'a str,
    plugin: PluginId,
    divergence: Option<Divergence>,
    /// Outputs of both runs that are not compared yet, while the instance migrates in the recording
    /// or has calls waiting from the migration.
    deferred: Option<(Vec<VisibleOutput>, Vec<VisibleOutput>)>,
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
        Self { state, instance, plugin: id, divergence, deferred: None }
    }

    fn skip_to(&mut self, zxid: Zxid) {
        if zxid > self.state.last_zxid() {
            self.state.skip(zxid);
        }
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

        let began = self.deferred.is_some();
        let migrates = recorded.is_some_and(|instance| instance.facts.status == Status::Migrating);
        if let Some((then_before, now_before)) = self.deferred.take() {
            then.splice(0..0, then_before);
            now.splice(0..0, now_before);
        }
        if migrates || began && recorded.is_some_and(|instance| instance.pending > 0) {
            self.deferred = Some((then, now));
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
#[path = "replay_test.rs"]
mod tests;
