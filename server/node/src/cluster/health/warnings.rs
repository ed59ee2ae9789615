//! Writes the warnings in the status of a cluster that `quorate check` judges by their kind.
//!
//! Not here: finding the problems.

use quorate_model::NodeId;
use quorate_tree::recipe::{InstanceProblem, SET_ASIDE_MAX};

pub use quorate_common::warnings::*;

/// Maximum number of instances that get a warning of their own.
const INSTANCES_SHOWN: usize = 20;

/// Returns a warning for each instance, with the reason and the next step.
pub fn of_instances(problems: &[InstanceProblem]) -> Vec<String> {
    let mut warnings: Vec<String> =
        problems.iter().take(INSTANCES_SHOWN).map(of_instance).collect();
    if problems.len() > INSTANCES_SHOWN {
        let more = problems.len() - INSTANCES_SHOWN;
        warnings.push(format!(
            "{RECIPE_INSTANCE}list: {more} more are suspended or degraded; run `quorate recipe \
                 list`"
        ));
    }
    warnings
}

/// Returns the warning for one instance.
pub fn of_instance(problem: &InstanceProblem) -> String {
    let InstanceProblem { name, status, fault, hook, runs_calls, set_aside } = problem;
    let Some(fault) = fault else {
        return format!(
            "{RECIPE_INSTANCE}{name} is {status} by an operator and refuses all calls; run \
             `quorate recipe resume {name}`"
        );
    };

    let hook = hook.as_deref().unwrap_or("an event");
    let next_step = format!("activate a corrected version, or run `quorate recipe resume {name}`");
    let consequence = match *status {
        "degraded" if *runs_calls => {
            format!(
                "it is set aside ({set_aside} of at most {SET_ASIDE_MAX}), and calls run; to \
                 repeat it, {next_step}"
            )
        }
        "degraded" => "calls wait while it is tried again".to_owned(),
        _ => format!("all calls are refused; {next_step}"),
    };

    format!(
        "{RECIPE_INSTANCE}{name} is {status}: its hook for {hook} has failed with {}; \
         {consequence}",
        fault.name()
    )
}

/// Returns a warning if the members don't all support the same highest feature level.
pub fn of_releases(levels: &[(NodeId, u32)]) -> Option<String> {
    let newest = levels.iter().map(|(_, level)| *level).max()?;
    let older = levels.iter().filter(|(_, level)| *level < newest);
    let older: Vec<String> =
        older.map(|(node, level)| format!("node {node} has feature level {level}")).collect();
    if older.is_empty() {
        return None;
    }
    Some(format!(
        "{RELEASES_DIFFER}: {}, the newest has {newest}; finish the upgrade",
        older.join(", ")
    ))
}
