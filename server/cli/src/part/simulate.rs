//! `part simulate`: shows the effect of restarts, failures and new members on a group, without a
//! cluster.
//!
//! It uses the same planner as clusters do. Time isn't simulated, because the duration of a move
//! depends on the application.

use std::path::PathBuf;

use quorate_client::recipes::assignment::planner::{self, Outcome as Result, Simulation, simulate};
use serde_json::{Value, json};

use super::{
    scenario::{self, SimulatedGroup, at_line},
    show_rows,
};
use crate::{
    Globals,
    exit::{Exit, Failure, Outcome},
};

/// Arguments of `simulate`.
#[derive(Clone, Debug, clap::Args)]
pub struct Simulate {
    /// The scenario, a TOML file; - reads standard input. docs/recipes/assignment-cli.md has the
    /// format.
    scenario: PathBuf,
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

/// Runs a scenario.
///
/// Errors: Usage, with line and field; NotFound if the file doesn't exist.
pub(super) fn run(globals: &Globals, args: Simulate) -> Outcome {
    let path = args.scenario;
    let text = match path.to_str() {
        Some("-") => std::io::read_to_string(std::io::stdin()),
        _ => std::fs::read_to_string(&path),
    };
    let text = text.map_err(|error| {
        let exit = if error.kind() == std::io::ErrorKind::NotFound {
            Exit::NotFound
        } else {
            Exit::Failed
        };
        Failure::new(exit, format!("{}: {error}", path.display()))
    })?;

    let wrong = |why: String| Failure::usage(format!("{}: {why}", path.display()));
    let (mut simulated, events) = scenario::read(&text).map_err(wrong)?;

    let Simulation { start, end, .. } = simulate(&simulated.problem, &[]);
    simulated.problem = end;
    let mut rows = vec![row(&simulated, "start", &[start])];
    for (at, event) in events {
        let name = event.describe();
        let events = simulated.events(event).map_err(|why| wrong(at_line(&text, &at, &why)))?;
        let Simulation { outcomes, end, .. } = simulate(&simulated.problem, &events);
        simulated.problem = end;
        rows.push(row(&simulated, &name, &outcomes));
    }

    let output = globals.output();
    show_rows(output, rows)?;
    if !output.is_json() {
        output.remark(&format!("\n{LEGEND}"));
    }
    Ok(())
}
