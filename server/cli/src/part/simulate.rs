//! `part simulate`: shows the effect of restarts, failures and new members on a group, without a
//! cluster.
//!
//! It uses the same planner as clusters do. Time isn't simulated, because the duration of a move
//! depends on the application.

use std::{
    fs::File,
    io::{self, Read},
    path::{Path, PathBuf},
};

use quorate_client::recipes::assignment::planner::{
    self, Event, Outcome as Result, Plan, Problem, simulate_with,
};
use serde_json::{Value, json};

use super::{
    external::ExternalPlanner,
    scenario::{self, SimulatedGroup, at_line},
    show_rows,
};
use crate::{
    Globals,
    exit::{Exit, Failure, Outcome},
};

/// Maximum size of a scenario, in bytes.
const FILE_MAX_BYTES: u64 = 16 * 1024 * 1024;

/// Arguments of `simulate`.
#[derive(Clone, Debug, clap::Args)]
pub struct Simulate {
    /// The scenario, a TOML file; - reads standard input. docs/recipes/assignment-cli.md has the
    /// format.
    scenario: PathBuf,
    /// A shell command that plans the resources whose strategy is external or not given. It reads
    /// each problem as a line of JSON, and answers with a line; see docs/planners.md.
    #[arg(long, value_name = "COMMAND")]
    planner: Option<String>,
}

/// Explains the columns.
const LEGEND: &str = "\
unavailable: partitions that had no running member right after the event, until they were assigned again
moves: replicas that got another member; leader_moves: leaders that changed without a move
unassigned: replicas without a member in the end; imbalance: load of the most loaded member, in % of its fair share";

fn row(simulated: &SimulatedGroup, event: &str, outcomes: &[Result]) -> Value {
    let sum = |number: fn(&Result) -> u32| outcomes.iter().map(number).sum::<u32>();
    let last = outcomes.last();
    let problems: Vec<String> = last.map_or_else(Vec::new, |last| {
        let text = |violation: &planner::Violation| {
            let planner::Violation { resource, rule, partitions, wanted, available } = violation;
            let name = simulated.resource_name(*resource);
            format!(
                "{name}: {} ({partitions} partitions, wanted {wanted}, available {available})",
                rule.name()
            )
        };
        last.violations.iter().map(text).collect()
    });

    json!({
        "event": event,
        "members": simulated.problem.members.len(),
        "unavailable": outcomes.iter().map(|outcome| outcome.unavailable).max().unwrap_or(0),
        "moves": sum(|outcome| outcome.moves),
        "leader_moves": sum(|outcome| outcome.leader_moves),
        "plans": sum(|outcome| outcome.plans),
        "unassigned": last.map_or(0, |last| last.after.unassigned),
        "imbalance": last.map_or(100, |last| last.after.imbalance),
        "leader_imbalance": last.map_or(100, |last| last.after.leader_imbalance),
        "problems": problems,
    })
}

/// Simulates the events of one row; without events, the first assignment.
fn step(
    simulated: &mut SimulatedGroup,
    mut external: Option<&mut ExternalPlanner>,
    name: &str,
    events: Option<&[Event]>,
) -> Outcome<Value> {
    // `simulate_with` begins with a plan, which an earlier row has made already.
    let mut is_settled = events.is_some();
    let mut failure = None;
    let mut plan = |problem: &Problem| match &mut external {
        None => planner::plan(problem),
        Some(_) if std::mem::take(&mut is_settled) || failure.is_some() => Plan::default(),
        Some(external) => external.plan(simulated, problem).unwrap_or_else(|why| {
            failure = Some(why);
            Plan::default()
        }),
    };
    let simulation = simulate_with(&simulated.problem, events.unwrap_or_default(), &mut plan);
    if let Some(why) = failure {
        return Err(Failure::failed(format!("the planner has failed at `{name}`: {why}")));
    }

    simulated.problem = simulation.end;
    let outcomes = if events.is_some() { simulation.outcomes } else { vec![simulation.start] };
    let mut row = row(simulated, name, &outcomes);
    if let Some(external) = external {
        let refused = std::mem::take(&mut external.refused);
        row["refused"] = json!((!refused.is_empty()).then_some(refused));
    }
    Ok(row)
}

/// Reads a file, or standard input for `-`.
fn read_scenario(path: &Path) -> io::Result<String> {
    let source: Box<dyn Read> = match path.to_str() {
        Some("-") => Box::new(io::stdin()),
        _ => Box::new(File::open(path)?),
    };

    let text = io::read_to_string(source.take(FILE_MAX_BYTES + 1))?;
    if text.len() as u64 > FILE_MAX_BYTES {
        let why = format!("too large, limit {FILE_MAX_BYTES} bytes; use `count` for many members");
        return Err(io::Error::other(why));
    }
    Ok(text)
}

/// Runs a scenario.
///
/// Errors: Usage, with line and field; NotFound if the file doesn't exist.
pub(super) fn run(globals: &Globals, args: Simulate) -> Outcome {
    let path = args.scenario;
    let text = read_scenario(&path).map_err(|error| {
        let exit =
            if error.kind() == io::ErrorKind::NotFound { Exit::NotFound } else { Exit::Failed };
        Failure::new(exit, format!("{}: {error}", path.display()))
    })?;

    let wrong = |why: String| Failure::usage(format!("{}: {why}", path.display()));
    let (mut simulated, events) = scenario::read(&text, args.planner.is_some()).map_err(wrong)?;
    if args.planner.is_some() && !simulated.problem.resources.iter().any(|one| one.external) {
        return Err(wrong(
            "the planner has nothing to plan; give a resource the strategy \"external\"".into(),
        ));
    }
    let mut external = args.planner.as_deref().map(ExternalPlanner::start).transpose()?;

    let mut rows = vec![step(&mut simulated, external.as_mut(), "start", None)?];
    for (at, event) in events {
        let name = event.describe();
        let events = simulated.events(event).map_err(|why| wrong(at_line(&text, &at, &why)))?;
        rows.push(step(&mut simulated, external.as_mut(), &name, Some(&events))?);
    }

    let output = globals.output();
    show_rows(output, rows)?;
    if !output.is_json() {
        output.remark(&format!("\n{LEGEND}"));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_endless_file_is_refused() {
        let refused = read_scenario(Path::new("/dev/zero")).expect_err("too large");
        assert!(refused.to_string().contains("limit 16777216 bytes"), "{refused}");
    }
}
