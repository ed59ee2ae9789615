//! `recipe sim`: runs a component in simulated clusters, and reports a failure or the costs.
//!
//! Not here: the simulator (`quorate_recipe_sim`).

use std::{
    fs,
    path::{Path, PathBuf},
    sync::Arc,
    time::Instant,
};

use quorate_cli::{
    Globals,
    exit::{Failure, Outcome},
};
use quorate_recipe_sim::{Card, Faults, Plan, Portions, Run, Scenario, Subject};
use quorate_tree::recipe::RUN_FUEL;
use serde_json::{Value, json};

use super::author::{component_of, host, read};

/// Number of runs for reducing a failure to a smaller one.
const SHRINK_RUNS: u32 = 1_000;

/// Default number of seeds.
pub(super) const SEEDS_DEFAULT: u64 = 100;

/// Arguments of `recipe sim`.
#[derive(Clone, Debug, clap::Args)]
pub struct SimArgs {
    /// The recipe's folder.
    #[arg(default_value = ".")]
    folder: PathBuf,
    /// The component; by default the one in the folder.
    #[arg(long, value_name = "FILE")]
    component: Option<PathBuf>,
    /// Number of seeds.
    #[arg(long, value_name = "N", default_value_t = SEEDS_DEFAULT)]
    seeds: u64,
    /// The first seed.
    #[arg(long, value_name = "SEED", default_value_t = 1)]
    first: u64,
    /// Run only this seed, and print its log.
    #[arg(long, conflicts_with_all = ["seeds", "first"])]
    seed: Option<u64>,
    /// With --seed: number of clients.
    #[arg(
        long,
        value_name = "N",
        requires = "seed",
        value_parser = clap::value_parser!(u32).range(1..=64)
    )]
    clients: Option<u32>,
    /// With --seed: number of calls to begin.
    #[arg(
        long,
        value_name = "N",
        requires = "seed",
        value_parser = clap::value_parser!(u32).range(..=10_000)
    )]
    steps: Option<u32>,
    /// With --seed: leave out these failures: leaders, connections, clients, pauses, cancels,
    /// nodes, lags, snapshots.
    #[arg(long, value_name = "FAULTS", requires = "seed", value_delimiter = ',')]
    without: Vec<String>,
}

impl SimArgs {
    /// Returns the arguments of a simulation without flags.
    pub(super) fn with_defaults(folder: &Path, component: &Path) -> Self {
        Self {
            folder: folder.to_owned(),
            component: Some(component.to_owned()),
            seeds: SEEDS_DEFAULT,
            first: 1,
            seed: None,
            clients: None,
            steps: None,
            without: Vec::new(),
        }
    }
}

pub(super) fn sim(globals: &Globals, args: &SimArgs) -> Outcome {
    let path = args.folder.join("sim.toml");
    let text = fs::read_to_string(&path).map_err(|error| {
        Failure::usage(format!(
            "{}: {error}; it says what is simulated, see docs/recipes/simulator.md",
            path.display()
        ))
    })?;

    let wrong = |error: quorate_recipe_sim::SimError| Failure::failed(error.to_string());
    let plan = Plan::parse(&text).map_err(wrong)?;
    let file = args.component.clone().map_or_else(|| component_of(&args.folder), Ok)?;
    let host = host()?;
    let subject = Subject::on(&host, &read(&file)?, plan, Arc::new(host.clone())).map_err(wrong)?;

    if let Some(seed) = args.seed {
        return simulate_one(globals, &subject, args, seed);
    }

    let since = Instant::now();
    let mut calls = 0;
    let mut entries = 0;
    for seed in args.first..args.first.saturating_add(args.seeds) {
        let run = subject.run(subject.scenario(seed), false);
        calls += run.calls;
        entries += run.entries;
        if run.violation.is_some() {
            globals.output().remark(&format!("seed {seed} fails; reducing it to a small one ..."));
            let small = subject.shrink(subject.scenario(seed), SHRINK_RUNS);
            return failed(globals, &args.folder, small, &subject.run(small, true));
        }
    }

    let portions = run_full_portions(globals, &subject, &args.folder)?;

    let output = globals.output();
    let seconds = since.elapsed().as_secs_f64();
    if output.is_json() {
        let Portions { items, fuel, split_at } = portions;
        return output.show(&json!({
            "seeds": args.seeds,
            "calls": calls,
            "entries": entries,
            "cost": costs(&subject.card()),
            "full_portion": {"items": items, "fuel": fuel, "split_at": split_at},
        }));
    }
    output.line(&format!(
        "{} seeds hold: {calls} calls, {entries} entries, {seconds:.1} s",
        args.seeds
    ))?;
    output.line(subject.card().to_string().trim_end())?;
    portions_line(portions).map_or(Ok(()), |line| output.line(&line))
}

fn run_full_portions(globals: &Globals, subject: &Subject, folder: &Path) -> Outcome<Portions> {
    let violation = match subject.run_full_portions() {
        Ok(portions) => return Ok(portions),
        Err(violation) => violation,
    };

    let what = format!("{:?}: {}", violation.rule, violation.what);
    let repeat = format!("quorate recipe sim {} --seeds 0", folder.display());
    if globals.output().is_json() {
        globals.output().show(&json!({"violation": what, "log": [], "repeat_with": repeat}))?;
    }
    Err(Failure::failed(format!("{what}; again: {repeat}")))
}

/// Describes the largest portions; `None` if sessions leave nothing for the hook.
fn portions_line(Portions { items, fuel, split_at }: Portions) -> Option<String> {
    match split_at {
        _ if items == 0 => None,
        None => Some(format!(
            "on-session-closed with {items} items needs up to {fuel} of {RUN_FUEL} fuel"
        )),
        Some(too_many) => Some(format!(
            "warning: on-session-closed can't handle {too_many} items in one run; a node then \
             splits the portion and runs the hook again, which delays calls"
        )),
    }
}

fn simulate_one(globals: &Globals, subject: &Subject, args: &SimArgs, seed: u64) -> Outcome {
    let mut scenario = subject.scenario(seed);
    scenario.clients = args.clients.unwrap_or(scenario.clients);
    scenario.steps = args.steps.unwrap_or(scenario.steps);
    for name in &args.without {
        let known =
            || Failure::usage(format!("no fault {name:?}; there are {}", Faults::NAMES.join(", ")));
        *scenario.faults.by_name(name).ok_or_else(known)? = false;
    }

    let run = subject.run(scenario, true);
    if run.violation.is_some() {
        return failed(globals, &args.folder, scenario, &run);
    }

    let output = globals.output();
    if output.is_json() {
        let cost = costs(&subject.card());
        return output
            .show(&json!({"digest": run.digest.to_string(), "log": run.trace, "cost": cost}));
    }
    run.trace.iter().try_for_each(|line| output.line(line))?;
    output.line(&format!("holds; digest {}", run.digest))?;
    output.line(subject.card().to_string().trim_end())
}

fn costs(card: &Card) -> Value {
    let row = |(export, cost): (&String, &quorate_recipe_sim::Cost)| {
        let pair = |(sum, most): (u64, u64)| json!({"mean": sum / cost.runs.max(1), "most": most});
        json!({
            "export": export,
            "runs": cost.runs,
            "fuel": pair(cost.fuel),
            "host_calls": pair(cost.host_calls),
            "micros": pair(cost.micros),
        })
    };
    card.0.iter().map(row).collect()
}

fn failed(globals: &Globals, folder: &Path, scenario: Scenario, run: &Run) -> Outcome {
    let output = globals.output();
    let what = run.violation.as_ref().map_or_else(String::new, ToString::to_string);
    let repeat = format!("quorate recipe sim {} {scenario}", folder.display());
    if output.is_json() {
        output.show(&json!({"violation": what, "log": run.trace, "repeat_with": repeat}))?;
    } else {
        run.trace.iter().try_for_each(|line| output.line(line))?;
    }
    Err(Failure::failed(format!("{what}; again: {repeat}")))
}
