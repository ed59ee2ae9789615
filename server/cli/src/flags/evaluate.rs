//! `flags eval`: the value of a flag, and the rule that decided.
//!
//! Not here: the evaluation itself (`core/flags`).

use std::time::SystemTime;

use quorate_common::printable;
use quorate_flags::{Context, FlagSet, Kind};
use serde_json::{Value, json};

use super::{
    arguments::{self, Eval},
    cell, current,
    history::Set,
    invalid, listed, read_definitions,
};
use crate::{
    Globals, connect,
    exit::{Exit, Failure, Outcome},
};

/// Evaluates a flag of a set or of a file.
///
/// Errors: Usage for an invalid context or document; NotFound for an unknown set or flag.
pub(super) async fn eval(globals: &Globals, Eval { names, context, file }: Eval) -> Outcome {
    let output = globals.output();
    let context = match &context {
        None => Context::default(),
        Some(json) => Context::from_json(json).map_err(|why| {
            Failure::usage(format!(
                "{why}; --context is what the rules know of the user, such as \
                 '{{\"targetingKey\":\"ann\"}}'"
            ))
        })?,
    };

    let (place, document, flag) = match (file, &names[..]) {
        (Some(file), [flag]) => {
            let document = read_definitions(&file)?.json;
            (file, document.into(), flag)
        }
        (None, [set, flag]) => {
            // For this command, every --context is for the user's attributes. A second one would
            // silently replace the first, which may have been meant as the name of a cluster.
            if count_occurrences("--context") > 1 {
                let next = "choose the cluster with `quorate context use NAME` or --endpoints";
                return Err(Failure::usage(format!(
                    "for `flags eval`, --context is what the rules know of the user; {next}"
                )));
            }

            let globals = Globals { context: None, ..globals.clone() };
            let name = arguments::set_name(set).map_err(Failure::usage)?;
            let set = Set { client: connect::reader(&globals).await?, name };
            let document = current(&set).await?;
            (set.name, document, flag)
        }
        (Some(_), _) => return Err(Failure::usage("with --file, give only the name of the flag")),
        (None, _) => {
            return Err(Failure::usage("give the flag set and the flag, or a file with --file"));
        }
    };

    let flags = FlagSet::parse(&document).map_err(|problem| invalid(&place, &[problem]))?;
    if !flags.names().any(|name| name == flag) {
        return Err(unknown_flag(&place, &flags, flag));
    }

    let now =
        SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default().as_secs();
    let (result, warning) = flags.evaluate_with_warning(flag, Kind::Any, &context, now);
    if let Some(warning) = warning {
        output.remark(&printable::line(&warning));
    }
    let result = result.map_err(|error| Failure::failed(printable::line(&error.to_string())))?;
    let decision = flags.explain(flag, &context, now);
    let (pointer, rule) = decision.map(|decision| (decision.pointer, decision.rule)).unzip();

    if output.is_json() {
        return output.show(&json!({
            "flag": flag,
            "value": result.value,
            "variant": result.variant,
            "reason": result.reason.name(),
            "rule": rule,
            "pointer": pointer,
        }));
    }

    // As JSON, so that the text "true" doesn't look like the value true.
    let text = |value: &Value| cell(&value.to_string());
    output.show(&json!({
        "value": result.value.map_or_else(|| "the default in the app's code".into(), text),
        "variant": result.variant.map(cell),
        "reason": result.reason.name(),
        "rule": rule.as_ref().map(text),
        "pointer": pointer.as_deref().map(cell),
    }))
}

fn unknown_flag(place: &str, flags: &FlagSet, unknown: &str) -> Failure {
    let nearest = flags.names().min_by_key(|name| strsim::osa_distance(name, unknown));
    let advice = match nearest {
        Some(name) if strsim::osa_distance(name, unknown) <= unknown.len().div_ceil(3) => {
            format!("did you mean {name:?}?")
        }
        Some(_) => {
            format!("there are {}", listed(&flags.names().map(str::to_owned).collect::<Vec<_>>()))
        }
        None => "there are none".into(),
    };
    Failure::new(Exit::NotFound, format!("{place} has no flag {unknown:?}; {advice}"))
}

/// How often a flag is given on this command line.
fn count_occurrences(flag: &str) -> usize {
    let is_flag = |argument: &str| {
        argument.strip_prefix(flag).is_some_and(|rest| rest.is_empty() || rest.starts_with('='))
    };
    std::env::args_os().filter(|argument| is_flag(&argument.to_string_lossy())).count()
}
