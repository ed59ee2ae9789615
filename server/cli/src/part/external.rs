//! [`ExternalPlanner`]: runs the planner of a user for `part simulate`.
//!
//! Its command is started once. It reads each problem as a line of JSON, and answers with a line.
//! As in a cluster, changes that break a hard rule are refused, and the built-in planner assigns
//! the partitions that are left without a member. Not here: the events (`simulate.rs`).

use std::{
    collections::BTreeMap,
    io::{self, BufRead, BufReader, Write},
    process::{Child, Command, Stdio},
    sync::mpsc::{self, Receiver, RecvTimeoutError, Sender},
    thread,
    time::{Duration, Instant},
};

use quorate_client::recipes::assignment::{
    self as named, PartitionView, ResourceProblem,
    planner::{self, Change, Member, NOBODY, Plan, Problem, Reason, Resource, Rule, Standing},
};
use serde_json::Value;

use super::scenario::SimulatedGroup;

/// Time limit for one plan, as the default of `plan_with`.
const TIME_LIMIT: Duration = Duration::from_secs(30);

/// How long the command may take to exit after its last plan.
const EXIT_TIME: Duration = Duration::from_secs(2);

/// A running command that makes plans.
pub(super) struct ExternalPlanner {
    child: Child,
    /// Dropping this closes the command's input.
    problems: Option<Sender<String>>,
    answers: Receiver<io::Result<String>>,
    /// Number of refused changes by rule.
    pub(super) refused: BTreeMap<&'static str, u32>,
}

impl ExternalPlanner {
    /// Starts a command with `sh`.
    pub(super) fn start(command: &str) -> io::Result<Self> {
        let mut shell = Command::new("sh");
        shell.args(["-c", command]).stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut child = shell.spawn()?;
        let mut input = child.stdin.take().expect("it is piped");
        let output = child.stdout.take().expect("it is piped");

        // Threads use the pipes, so that the time limit also holds if the command doesn't read.
        let (problems, unsent) = mpsc::channel::<String>();
        thread::spawn(move || unsent.iter().try_for_each(|line| input.write_all(line.as_bytes())));
        let (read, answers) = mpsc::sync_channel(1);
        thread::spawn(move || BufReader::new(output).lines().try_for_each(|line| read.send(line)));

        Ok(Self { child, problems: Some(problems), answers, refused: BTreeMap::new() })
    }

    /// Plans a group: the external resources with the command, and the others as usual.
    ///
    /// Errors: why the command has made no valid plan.
    pub(super) fn plan(
        &mut self,
        names: &SimulatedGroup,
        problem: &Problem,
    ) -> Result<Plan, String> {
        let question = named_problem(names, problem);
        let mut planned = problem.clone();
        let mut changes = BTreeMap::new();
        if !question.resources.is_empty() && question.available().next().is_some() {
            let wanted = self.ask(&question)?;
            let wanted = self.changes_of(names, problem, &wanted)?;
            changes = self.apply_allowed(&mut planned, wanted);
        }

        let built_in = planner::plan(&planned);
        changes.extend(built_in.changes.into_iter().map(|change| (key(&change), change)));
        let plan = planner::evaluate(problem, changes.into_values().collect());
        Ok(Plan { violations: built_in.violations, more: built_in.more, ..plan })
    }

    fn ask(&self, problem: &named::Problem) -> Result<named::Plan, String> {
        // If the command has closed its input, the missing answer is reported.
        if let Some(problems) = &self.problems {
            let _ = problems.send(format!("{}\n", to_json(problem)));
        }

        let line = match self.answers.recv_timeout(TIME_LIMIT) {
            Ok(line) => line.map_err(|error| format!("its answer can't be read: {error}"))?,
            Err(RecvTimeoutError::Disconnected) => {
                return Err("it has ended without an answer; it must answer every line".into());
            }
            Err(RecvTimeoutError::Timeout) => {
                return Err(format!("no answer within {TIME_LIMIT:?}; does it flush its output?"));
            }
        };
        serde_json::from_str(line.trim_start_matches('\u{feff}')).map_err(|error| {
            let example = r#"[{"resource":"orders","partition":0,"members":["w1"]}]"#;
            format!("its answer is no plan: {error}; expected one line such as {example}")
        })
    }

    /// Converts a plan to numbers, without the partitions that stay as they are.
    fn changes_of(
        &mut self,
        names: &SimulatedGroup,
        problem: &Problem,
        plan: &named::Plan,
    ) -> Result<Vec<Change>, String> {
        let mut changes = Vec::new();
        for ((name, partition), ids) in plan.by_partition() {
            let is_meant = |resource: &&Resource| {
                resource.external && names.resource_name(resource.id) == name
            };
            let resource = problem.resources.iter().find(is_meant);
            let resource = resource
                .ok_or_else(|| format!("the plan names `{name}`, which is not in the problem"))?;
            let count = resource.partitions();
            if partition as usize >= count {
                return Err(format!(
                    "the plan names partition {partition} of `{name}`, which has {count}"
                ));
            }

            let replicas = usize::from(resource.replicas);
            let owners: Option<Vec<u16>> = ids.iter().map(|id| names.number_of(id)).collect();
            let Some(mut owners) = owners.filter(|owners| owners.len() <= replicas) else {
                self.refuse(Rule::Members);
                continue;
            };
            owners.resize(replicas, NOBODY);
            if owners != resource.owners_of(partition as usize) {
                let owners = owners.into_iter().collect();
                let reason = Reason::Balance;
                changes.push(Change { resource: resource.id, partition, owners, reason });
            }
        }
        Ok(changes)
    }

    /// Applies the changes that keep the hard rules, and returns them.
    fn apply_allowed(
        &mut self,
        problem: &mut Problem,
        mut waiting: Vec<Change>,
    ) -> BTreeMap<(u16, u32), Change> {
        let mut loads = Loads::of(problem);
        let mut applied = BTreeMap::new();

        // A change can need the room that a later one makes.
        loop {
            let count = applied.len();
            let mut refused = Vec::new();
            for change in waiting {
                if let Err(rule) = loads.admit(problem, &change) {
                    refused.push((change, rule));
                    continue;
                }
                planner::apply(problem, std::slice::from_ref(&change));
                applied.insert(key(&change), change);
            }

            if applied.len() == count {
                refused.into_iter().for_each(|(_, rule)| self.refuse(rule));
                return applied;
            }
            waiting = refused.into_iter().map(|(change, _)| change).collect();
        }
    }

    fn refuse(&mut self, rule: Rule) {
        *self.refused.entry(rule.name()).or_default() += 1;
    }
}

impl Drop for ExternalPlanner {
    fn drop(&mut self) {
        self.problems = None;
        let deadline = Instant::now() + EXIT_TIME;
        while matches!(self.child.try_wait(), Ok(None)) && Instant::now() < deadline {
            thread::sleep(Duration::from_millis(5));
        }
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

fn key(change: &Change) -> (u16, u32) {
    (change.resource, change.partition)
}

/// What the members have, for the rules about limits.
#[derive(Default)]
struct Loads(BTreeMap<(u16, Measure), u64>);

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Measure {
    Replicas,
    ReplicasOf(u16),
    /// Scenarios have weights only in the first dimension.
    Weight,
}

/// Returns what one replica of a partition adds to a member.
fn amounts(resource: &Resource, partition: usize) -> [(Measure, u64); 3] {
    let weight = resource.weights.first().and_then(|weights| weights.get(partition));
    let weight = weight.map_or(1, |weight| u64::from(*weight));
    [(Measure::Replicas, 1), (Measure::ReplicasOf(resource.id), 1), (Measure::Weight, weight)]
}

impl Loads {
    fn of(problem: &Problem) -> Self {
        let mut loads = Self::default();
        for resource in &problem.resources {
            for partition in 0..resource.partitions() {
                loads.shift(&[], resource.owners_of(partition), amounts(resource, partition));
            }
        }
        loads
    }

    fn shift(&mut self, from: &[u16], to: &[u16], amounts: [(Measure, u64); 3]) {
        for (measure, amount) in amounts {
            to.iter().for_each(|member| *self.0.entry((*member, measure)).or_default() += amount);
            from.iter().for_each(|member| *self.0.entry((*member, measure)).or_default() -= amount);
        }
    }

    /// Counts a change, or returns the rule that it would break.
    fn admit(&mut self, problem: &Problem, change: &Change) -> Result<(), Rule> {
        let resource = problem.resources.iter().find(|resource| resource.id == change.resource);
        let resource = resource.ok_or(Rule::Members)?;
        let before = resource.owners_of(change.partition as usize);
        let amounts = amounts(resource, change.partition as usize);

        for member in new_members(problem, resource, before, &change.owners)? {
            let limits = [
                (member.max.map(u64::from), Rule::Max),
                (resource.member_max.map(u64::from), Rule::Max),
                (member.capacity.first().copied().flatten(), Rule::Capacity),
            ];
            for ((measure, amount), (limit, rule)) in amounts.into_iter().zip(limits) {
                let load = self.0.get(&(member.number, measure)).copied().unwrap_or(0);
                if limit.is_some_and(|limit| load + amount > limit) {
                    return Err(rule);
                }
            }
        }
        self.shift(before, &change.owners, amounts);
        Ok(())
    }
}

/// Checks the rules about a single partition, and returns the members that didn't have it before.
fn new_members<'a>(
    problem: &'a Problem,
    resource: &Resource,
    before: &[u16],
    owners: &[u16],
) -> Result<Vec<&'a Member>, Rule> {
    let find = |number: &u16| problem.members.iter().find(|member| member.number == *number);
    let members = owners.iter().filter(|number| **number != NOBODY).map(find);
    let members: Vec<&Member> = members.collect::<Option<_>>().ok_or(Rule::Members)?;
    if members.is_empty() && before.iter().any(|number| find(number).is_some()) {
        return Err(Rule::Members);
    }

    let is_new = |member: &Member| !before.contains(&member.number);
    let levels = if resource.spread_soft { 0 } else { usize::from(resource.spread) };
    for (at, member) in members.iter().enumerate() {
        let is_repeated = members[..at].iter().any(|other| other.number == member.number);
        if is_repeated || (is_new(member) && member.standing != Standing::Present) {
            return Err(Rule::Members);
        }
        if is_new(member) && member.tags & resource.tags != resource.tags {
            return Err(Rule::Tags);
        }

        let shares_zone = |other: &&Member| {
            other.zones[..levels] == member.zones[..levels] && (is_new(member) || is_new(other))
        };
        if levels > 0 && members[..at].iter().any(shares_zone) {
            return Err(Rule::Spread);
        }
    }
    Ok(members.into_iter().filter(|member| is_new(member)).collect())
}

/// Returns the problem as `plan_with` passes it to a planner.
fn named_problem(names: &SimulatedGroup, problem: &Problem) -> named::Problem {
    let members: BTreeMap<u16, named::Member> =
        problem.members.iter().map(|member| (member.number, names.described(member))).collect();

    let view = |resource: &Resource, partition: usize| {
        let owners = || resource.owners_of(partition).iter().filter_map(|owner| members.get(owner));
        PartitionView {
            partition: partition as u32,
            epoch: u64::from(resource.owners_of(partition).iter().any(|owner| *owner != NOBODY)),
            leader: owners().find(|member| member.present).map(|member| member.id.clone()),
            members: owners().map(|member| member.id.clone()).collect(),
            targets: None,
        }
    };
    let resources = problem.resources.iter().filter(|resource| resource.external).map(|resource| {
        let weights = resource.weights.first().map(|weights| ("load".into(), weights.clone()));
        ResourceProblem {
            resource: names.resource_name(resource.id).to_owned(),
            replicas: resource.replicas,
            partitions: (0..resource.partitions()).map(|at| view(resource, at)).collect(),
            weights: weights.into_iter().collect(),
        }
    });
    named::Problem::new(members.values().cloned().collect(), resources.collect())
}

/// Returns the JSON that the SDKs read: fields are sorted, and epochs are text.
fn to_json(problem: &named::Problem) -> Value {
    let mut json = serde_json::to_value(problem).expect("problems have text as keys");
    for resource in json["resources"].as_array_mut().into_iter().flatten() {
        for partition in resource["partitions"].as_array_mut().into_iter().flatten() {
            partition["epoch"] = partition["epoch"].to_string().into();
        }
    }
    json.sort_all_objects();
    json
}
