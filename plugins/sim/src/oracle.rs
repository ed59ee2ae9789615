//! [`Oracle`]: checks every entry of the log when it is first applied, and reports broken rules.
//!
//! It identifies calls by their session and number. It knows from the plan what they grant and
//! release, and it tracks who holds what, and who waits for what. [`Rule`] lists what it checks
//! after each entry. It only follows the order of the log, so the result doesn't depend on when
//! clients get their answers. Not here: the state itself, except for the information in
//! [`StateSummary`].

use std::collections::{BTreeMap, BTreeSet};

use quorate_model::{CallAnswer, Code, Reply, SessionId, Write, Zxid};
use quorate_tree::{Applied, Body, Command, SessionNews, Verdict};
use serde_json::Value;

use crate::plan::{Action, Grant, Plan, Variables};

/// The rules that can be broken.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Rule {
    /// More was granted for a key than its limit allows.
    Exclusion,
    /// A fencing token isn't the zxid of its grant.
    Fencing,
    /// A later call in a queue was granted before an earlier one.
    Order,
    /// A call is still waiting although what it waits for is available; or a call is waiting or
    /// something is held after all clients have finished.
    LostWakeup,
    /// Something remains after all sessions have ended.
    Bounded,
    /// A call failed in a way that its plan does not allow.
    Failed,
    /// A client got an answer that isn't in the log, or didn't get one that is.
    Told,
    /// The states of two replicas differ, or a state changes by a restart or a snapshot.
    Replicas,
    /// The recipe's own query `invariant` reports an error, or a hook has failed.
    Own,
}

/// A broken rule.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{rule:?}: {what} (entry {zxid}, {at_ms} ms)")]
pub struct Violation {
    /// The broken rule.
    pub rule: Rule,
    /// A sentence about what happened.
    pub what: String,
    /// The entry after which it was noticed.
    pub zxid: Zxid,
    /// The time in the run, in ms.
    pub at_ms: u64,
}

/// Information about the state after an entry.
pub(crate) struct StateSummary {
    /// Whether hooks or calls are waiting to run, or a timer is due.
    pub(crate) busy: bool,
}

/// What a session holds under one owner.
#[derive(Clone, Debug)]
struct Holding {
    keys: Vec<String>,
    units: u64,
    limit: u64,
    shared: bool,
    token: Value,
}

/// A waiting call.
#[derive(Clone, Debug)]
struct Waiting {
    action: usize,
    args: Value,
    /// Position among all calls that have ever waited.
    place: u64,
    lines: Vec<String>,
    requested: Option<Holding>,
}

type Number = (SessionId, u64);

/// Checks the log. See the description of this module.
pub(crate) struct Oracle<'a> {
    plan: &'a Plan,
    instance: &'a str,
    holdings: BTreeMap<(SessionId, String), Holding>,
    waiting: BTreeMap<Number, Waiting>,
    places: u64,
    /// The highest call number of each session so far. Repeated calls aren't checked again.
    seen: BTreeMap<SessionId, u64>,
    /// Answers in the log that their clients haven't received yet, by session and entry.
    undelivered_answers: BTreeMap<(SessionId, Zxid), Vec<CallAnswer>>,
    ended: BTreeSet<SessionId>,
}

/// A call that has succeeded.
struct Success {
    number: Number,
    /// Its position among the actions of the plan.
    action: usize,
    args: Value,
    reply: Value,
}

fn text(value: &Value) -> Option<String> {
    match value {
        Value::Null => None,
        Value::String(text) => Some(text.clone()),
        other => Some(other.to_string()),
    }
}

fn texts(value: &Value) -> Vec<String> {
    match value {
        Value::Array(list) => list.iter().filter_map(text).collect(),
        single => text(single).into_iter().collect(),
    }
}

/// Returns the name that recipes use for a code.
fn name_of(code: Code) -> String {
    let mut name = String::new();
    for (at, c) in code.name().char_indices() {
        if c.is_ascii_uppercase() && at > 0 {
            name.push('-');
        }
        name.push(c.to_ascii_lowercase());
    }
    match name.as_str() {
        "limit-exceeded" => "limit".into(),
        "recipe-failed" => "internal".into(),
        _ => name,
    }
}

impl<'a> Oracle<'a> {
    pub(crate) fn new(plan: &'a Plan, instance: &'a str) -> Self {
        Self {
            plan,
            instance,
            holdings: BTreeMap::new(),
            waiting: BTreeMap::new(),
            places: 0,
            seen: BTreeMap::new(),
            undelivered_answers: BTreeMap::new(),
            ended: BTreeSet::new(),
        }
    }

    /// Returns the action of a call: the first one with this method that has all its arguments.
    fn action_of(&self, method: &str, args: &Value) -> Option<usize> {
        let has = |action: &Action| {
            args.as_object()
                .is_some_and(|args| args.keys().all(|name| action.args.contains_key(name)))
        };
        self.plan.actions.iter().position(|action| action.method == method && has(action))
    }

    /// Checks one entry.
    ///
    /// Errors: the broken rule.
    pub(crate) fn check_entry(
        &mut self,
        command: &Command,
        applied: &Applied,
        state: &StateSummary,
    ) -> Result<(), (Rule, String)> {
        self.remove_ended(applied);

        let immediate = self.check_write(command, applied)?;
        let mut successes = self.check_completions(applied)?;
        if let Some(immediate) = immediate {
            self.check_no_waiter_is_passed(&immediate)?;
            successes.push(immediate);
        }
        for success in successes {
            self.record_grant(success, applied.zxid)?;
        }

        self.exclusion()?;
        if !state.busy {
            self.wakeups()?;
        }
        Ok(())
    }

    /// Forgets the grants that a recipe has reported as lost, and everything of ended sessions.
    fn remove_ended(&mut self, applied: &Applied) {
        for (session, notice) in &applied.notices {
            let fields = notice
                .payload
                .as_deref()
                .and_then(|payload| serde_json::from_slice::<Value>(payload).ok());
            if let Some(fields) = fields.filter(|fields| fields.get("lost").is_some()) {
                for owner in ["holder", "id"].iter().filter_map(|field| text(&fields[*field])) {
                    self.remove_lost((*session, owner), &text(&fields["key"]).unwrap_or_default());
                }
            }
        }

        for news in &applied.sessions {
            if let SessionNews::Ended { session, .. } = news {
                self.holdings.retain(|(owner, _), _| owner != session);
                self.waiting.retain(|(owner, _), _| owner != session);
                self.undelivered_answers.retain(|(owner, _), _| owner != session);
                self.ended.insert(*session);
            }
        }
    }

    /// Follows the write of an entry. Returns its call, if that has succeeded without waiting.
    fn check_write(
        &mut self,
        command: &Command,
        applied: &Applied,
    ) -> Result<Option<Success>, (Rule, String)> {
        if let Body::Write { caller, .. } = &command.body
            && let Some((_, _, Verdict::Answered { zxid, result })) = &applied.reply
            && *zxid == applied.zxid
            && *result != Ok(Reply::Parked)
            && self.seen.get(&caller.session).is_some_and(|seen| *seen >= caller.seq)
        {
            return Err((
                Rule::Told,
                format!("call {} of session {} ran twice", caller.seq, caller.session),
            ));
        }

        let mut own = None;
        if let Body::Write { caller, write } = &command.body
            && let Some((_, _, Verdict::Answered { zxid, result })) = &applied.reply
            && self.seen.get(&caller.session).is_none_or(|seen| *seen < caller.seq)
        {
            let number = (caller.session, caller.seq);
            if !self.ended.contains(&caller.session) {
                self.seen.insert(caller.session, caller.seq);
            }

            match write {
                Write::Call(call) if call.instance == self.instance => {
                    let args: Value = serde_json::from_slice(&call.args).unwrap_or(Value::Null);
                    let action = self.action_of(&call.method, &args);
                    let action =
                        action.ok_or((Rule::Failed, format!("{} is in no plan", call.method)))?;
                    match result {
                        Ok(Reply::Parked) => self.park(number, action, args),
                        Ok(Reply::Called(answer)) => {
                            self.undelivered_answers
                                .entry((caller.session, *zxid))
                                .or_default()
                                .push(answer.clone());
                            let reply = self.reply_of_success(action, &args, answer)?;
                            if let Some(reply) = reply {
                                self.remove_released(caller.session, action, &args, &reply);
                                own = Some(Success { number, action, args, reply });
                            }
                        }
                        Ok(other) => {
                            return Err((Rule::Failed, format!("a call was answered {other:?}")));
                        }
                        Err(refusal) => {
                            return Err((
                                Rule::Failed,
                                format!("{} was refused: {}", call.method, refusal.code),
                            ));
                        }
                    }
                }
                Write::Cancel { seq } => {
                    // If the call was already answered, that answer is delivered with the reply to
                    // the cancellation.
                    if let Ok(Reply::Cancelled { answer: None }) = result {
                        self.waiting.remove(&(caller.session, *seq));
                    }
                }
                _ => {}
            }
        }
        Ok(own)
    }

    /// Checks that the parked calls which an entry answers were waiting, and were first in their
    /// lines. Returns those that have succeeded.
    fn check_completions(&mut self, applied: &Applied) -> Result<Vec<Success>, (Rule, String)> {
        let mut successes = Vec::new();
        for (session, seq, zxid, answer) in &applied.completions {
            self.undelivered_answers.entry((*session, *zxid)).or_default().push(answer.clone());
            let Some(waiting) = self.waiting.remove(&(*session, *seq)) else {
                return Err((
                    Rule::Told,
                    format!("call {seq} of session {session} was answered, and does not wait"),
                ));
            };

            if let Some(reply) = self.reply_of_success(waiting.action, &waiting.args, answer)? {
                let earlier = |(_, other): &(&Number, &Waiting)| {
                    other.place < waiting.place
                        && other.lines.iter().any(|line| waiting.lines.contains(line))
                };
                if let Some(((passed, _), other)) = self.waiting.iter().find(earlier) {
                    return Err((
                        Rule::Order,
                        format!(
                            "{} of session {session} was granted {} before session {passed}, which came earlier: {}",
                            self.plan.actions[waiting.action].name, waiting.args, other.args
                        ),
                    ));
                }

                self.remove_released(*session, waiting.action, &waiting.args, &reply);
                let Waiting { action, args, .. } = waiting;
                successes.push(Success { number: (*session, *seq), action, args, reply });
            }
        }
        Ok(successes)
    }

    /// Checks that no call waits in the lines of a call that got a new grant without waiting.
    fn check_no_waiter_is_passed(&self, success: &Success) -> Result<(), (Rule, String)> {
        let Success { number, action, args, reply } = success;
        if let Some(grant) = &self.plan.actions[*action].grant
            && let Some((owner, holding)) = holding_of(grant, args, reply)
            && !self.holdings.contains_key(&(number.0, owner))
        {
            let lines = lines(grant, args, &holding.keys);
            let passed = self
                .waiting
                .values()
                .find(|other| other.lines.iter().any(|line| lines.contains(line)));
            if let Some(passed) = passed {
                let what = format!("{args} was granted at once, passing {}", passed.args);
                return Err((Rule::Order, what));
            }
        }
        Ok(())
    }

    /// Records what a call was granted, and checks that a new grant has the token of this entry.
    fn record_grant(&mut self, success: Success, zxid: Zxid) -> Result<(), (Rule, String)> {
        let Success { number: (session, _), action, args, reply } = success;
        if self.ended.contains(&session) {
            return Ok(());
        }
        let Some(grant) = &self.plan.actions[action].grant else { return Ok(()) };
        let Some((owner, holding)) = holding_of(grant, &args, &reply) else { return Ok(()) };

        let before =
            self.holdings.get(&(session, owner.clone())).map(|holding| holding.token.clone());
        if !holding.token.is_null()
            && before.as_ref() != Some(&holding.token)
            && holding.token.as_u64() != Some(zxid.0)
        {
            let what = format!("a grant of entry {} has the token {}: {args}", zxid, holding.token);
            return Err((Rule::Fencing, what));
        }

        self.holdings.insert((session, owner), holding);
        Ok(())
    }

    /// Handles a notice that a session has lost something. If it holds several keys, it may have
    /// lost only one.
    fn remove_lost(&mut self, owner: (SessionId, String), key: &str) {
        let Some(holding) = self.holdings.get_mut(&owner) else { return };
        if holding.keys.len() > 1 && holding.keys.iter().any(|other| other == key) {
            holding.keys.retain(|other| other != key);
        } else {
            self.holdings.remove(&owner);
        }
    }

    fn park(&mut self, number: Number, action: usize, args: Value) {
        self.places += 1;
        let grant = self.plan.actions[action].grant.as_ref();
        let requested = grant
            .and_then(|grant| holding_of(grant, &args, &Value::Null))
            .map(|(_, requested)| requested);
        let keys = requested.as_ref().map(|requested| requested.keys.clone()).unwrap_or_default();
        let lines = grant.map(|grant| lines(grant, &args, &keys)).unwrap_or_default();
        self.waiting.insert(number, Waiting { action, args, place: self.places, lines, requested });
    }

    /// Returns the reply of a successful call; `None` for an allowed failure.
    ///
    /// Errors: a failure that the plan doesn't allow.
    fn reply_of_success(
        &self,
        action: usize,
        args: &Value,
        answer: &CallAnswer,
    ) -> Result<Option<Value>, (Rule, String)> {
        let action = &self.plan.actions[action];
        match answer {
            Ok(reply) => Ok(Some(serde_json::from_slice(reply).unwrap_or(Value::Null))),
            Err(failure) => {
                let name = name_of(failure.code);
                if action.may_fail.contains(&name) || name == "deadline-passed" {
                    return Ok(None);
                }
                Err((Rule::Failed, format!("{} {args}: {name}: {}", action.method, failure.detail)))
            }
        }
    }

    fn remove_released(&mut self, session: SessionId, action: usize, args: &Value, reply: &Value) {
        if let Some(ends) = &self.plan.actions[action].ends {
            for owner in texts(&Variables { args, reply }.value(&ends.owner)) {
                self.holdings.remove(&(session, owner));
            }
        }
    }

    /// Returns for each key the granted units, the limit, and the number of shared holders.
    fn used(&self) -> BTreeMap<&str, (u64, u64, usize)> {
        let mut used: BTreeMap<&str, (u64, u64, usize)> = BTreeMap::new();
        for holding in self.holdings.values() {
            for key in &holding.keys {
                let (units, limit, shared) = used.entry(key).or_default();
                *units += if holding.shared { 0 } else { holding.units };
                *limit = holding.limit;
                *shared += usize::from(holding.shared);
            }
        }
        used
    }

    fn exclusion(&self) -> Result<(), (Rule, String)> {
        for (key, (units, limit, shared)) in self.used() {
            if units > limit || units > 0 && shared > 0 {
                let holders: Vec<String> = self
                    .holdings
                    .iter()
                    .filter(|(_, holding)| holding.keys.iter().any(|other| other == key))
                    .map(|((session, owner), holding)| {
                        format!("{owner} of session {session} ({})", holding.token)
                    })
                    .collect();
                return Err((
                    Rule::Exclusion,
                    format!("{key:?} is held by {}", holders.join(" and ")),
                ));
            }
        }
        Ok(())
    }

    /// Checks that no call is waiting that is first in all its queues and could be granted.
    fn wakeups(&self) -> Result<(), (Rule, String)> {
        if self.waiting.is_empty() {
            return Ok(());
        }

        let mut first: BTreeMap<&str, u64> = BTreeMap::new();
        for waiting in self.waiting.values() {
            for line in &waiting.lines {
                let place = first.entry(line).or_insert(waiting.place);
                *place = (*place).min(waiting.place);
            }
        }

        let used = self.used();
        for ((session, _), waiting) in &self.waiting {
            let Some(requested) = &waiting.requested else { continue };
            let leads = !waiting.lines.is_empty()
                && waiting.lines.iter().all(|line| first[line.as_str()] == waiting.place);
            let is_free = requested.keys.iter().all(|key| {
                let (units, _, shared) = used.get(key.as_str()).copied().unwrap_or_default();
                if requested.shared {
                    units == 0
                } else {
                    shared == 0 && units + requested.units <= requested.limit
                }
            });
            if leads && is_free && !requested.keys.is_empty() {
                return Err((
                    Rule::LostWakeup,
                    format!("session {session} waits, is first and would fit: {}", waiting.args),
                ));
            }
        }
        Ok(())
    }

    /// Records that a client has received an answer.
    ///
    /// Errors: the answer isn't in the log.
    pub(crate) fn answer_delivered(
        &mut self,
        session: SessionId,
        zxid: Zxid,
        answer: &CallAnswer,
    ) -> Result<(), (Rule, String)> {
        if self.ended.contains(&session) {
            return Ok(());
        }

        let list = self.undelivered_answers.entry((session, zxid)).or_default();
        match list.iter().position(|logged| logged == answer) {
            Some(at) => {
                drop(list.remove(at));
                if list.is_empty() {
                    self.undelivered_answers.remove(&(session, zxid));
                }
                Ok(())
            }
            None => Err((
                Rule::Told,
                format!(
                    "session {session} got an answer of entry {zxid} that is not in the log, or got it twice: {answer:?}"
                ),
            )),
        }
    }

    /// Checks that nothing is waiting or held after all clients have finished.
    pub(crate) fn check_nothing_left(&self) -> Result<(), (Rule, String)> {
        if let Some(((session, _), waiting)) = self.waiting.iter().next() {
            let what = format!("session {session} waits although all is over: {}", waiting.args);
            return Err((Rule::LostWakeup, what));
        }

        if let Some(((session, owner), holding)) = self.holdings.iter().next() {
            let what = format!(
                "{owner} of session {session} holds {:?} although its client has let go",
                holding.keys
            );
            return Err((Rule::LostWakeup, what));
        }

        for ((session, zxid), answers) in &self.undelivered_answers {
            if let Some(reply) = answers.iter().find_map(|answer| answer.as_ref().ok()) {
                let what = format!(
                    "session {session} never got the answer of entry {zxid}: {}",
                    String::from_utf8_lossy(reply)
                );
                return Err((Rule::Told, what));
            }
        }
        Ok(())
    }
}

/// Returns the owner and what a grant gives to it, from the arguments and the reply; `None` if it
/// has no keys.
fn holding_of(grant: &Grant, args: &Value, reply: &Value) -> Option<(String, Holding)> {
    let variables = Variables { args, reply };
    let keys = texts(&variables.value(&grant.keys));
    let owner = text(&variables.value(&grant.owner)).unwrap_or_default();
    let number = |value: &Value| variables.value(value).as_u64().unwrap_or(1);
    let shared = grant
        .shared
        .as_ref()
        .is_some_and(|(left, right)| variables.value(left) == variables.value(right));
    let holding = Holding {
        keys,
        units: number(&grant.units),
        limit: number(&grant.limit),
        shared,
        token: variables.value(&grant.token),
    };
    (!holding.keys.is_empty() || reply.is_null()).then_some((owner, holding))
}

fn lines(grant: &Grant, args: &Value, keys: &[String]) -> Vec<String> {
    match &grant.line {
        Value::Null => keys.to_vec(),
        Value::Bool(_) => Vec::new(),
        line => texts(&Variables { args, reply: &Value::Null }.value(line)),
    }
}
