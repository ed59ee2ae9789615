//! A deterministic simulator of a cluster with one recipe.
//!
//! The component runs unchanged on the real host (`plugins/host`), in the real state machine
//! (`core/tree`), and is called by the real session code of the client (rules.md 21). Everything
//! around them is simulated from a seed: clients, network, listeners, a log with changes of the
//! leader, restarts and snapshots. After every entry, an oracle checks the rules. A run is
//! determined by its [`Scenario`], its [`Plan`] and the component: with the same three, the log is
//! the same on every machine, byte for byte.
//!
//! | to | read |
//! |---|---|
//! | write a plan | docs/recipes/simulator.md, `plan.rs` |
//! | know what is checked | `oracle.rs` |
//! | know what happens to a cluster here | `world.rs` |
//! | run a recipe step by step, without faults | `bench.rs` |
//! | know how hooks get a full portion | `portion.rs` |
//!
//! Not here: consensus and real listeners (`server/sim` and the server's own tests have them),
//! threads, and clocks, except for the costs.

#![forbid(unsafe_code)]

mod bench;
mod cost;
mod oracle;
mod plan;
mod portion;
mod random;
mod world;

use std::{cell::Cell, sync::Arc};

use bytes::Bytes;
use quorate_model::{Zxid, limits::PLUGIN_CHUNK_MAX_BYTES};
use quorate_plugin_host::{Admitted, Host};
use quorate_tree::{
    Body, Command, FEATURE_LEVEL_LATEST, Origin, OriginReply, RecipeCommand, Stamp, State,
    recipe::{Descriptor, Recipes},
};

pub use bench::{Bench, BenchError, Called, Usage};
pub use cost::{Card, Cost, Meter};
pub use oracle::{Rule, Violation};
pub use plan::{Action, Ends, Grant, Plan};
pub use portion::Portions;
pub use world::Run;

/// The replicated time at which every run begins, in ms.
const TICK_MS: u64 = 1_000;

/// The time of day at which every run begins, in ms since 1970.
const WALL_MS: u64 = 1_800_000_000_000;

/// Number of seeds to try for each step towards a smaller failure.
const SEEDS_TRIED: u64 = 60;

/// Why the simulation can't start.
#[derive(Debug, thiserror::Error)]
pub enum SimError {
    /// This machine can't run recipes.
    #[error("{0}")]
    Node(String),
    /// The host refuses the component.
    #[error("the component is refused: {0}")]
    Refused(String),
    /// The instance can't be created, because its `init` failed.
    #[error("no instance: {0}")]
    Instance(String),
    /// The plan is invalid.
    #[error("sim.toml: {0}")]
    Plan(String),
}

/// The kinds of faults in a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Faults {
    /// Leaders fail. Proposals are lost, delayed and repeated.
    pub leaders: bool,
    /// Connections are interrupted.
    pub connections: bool,
    /// Client processes are killed, and their sessions expire.
    pub clients: bool,
    /// Clients are paused, sometimes for longer than their session timeout.
    pub pauses: bool,
    /// Clients cancel calls.
    pub cancels: bool,
    /// Nodes are killed and recover from the log.
    pub nodes: bool,
    /// A node lags behind.
    pub lags: bool,
    /// States are written to snapshots and read again.
    pub snapshots: bool,
}

impl Faults {
    /// All kinds of faults.
    pub const ALL: Self = Self {
        leaders: true,
        connections: true,
        clients: true,
        pauses: true,
        cancels: true,
        nodes: true,
        lags: true,
        snapshots: true,
    };

    /// The names of the faults on the command line.
    pub const NAMES: [&'static str; 8] =
        ["leaders", "connections", "clients", "pauses", "cancels", "nodes", "lags", "snapshots"];

    /// Returns the fault with this name.
    pub fn by_name(&mut self, name: &str) -> Option<&mut bool> {
        Some(match name {
            "leaders" => &mut self.leaders,
            "connections" => &mut self.connections,
            "clients" => &mut self.clients,
            "pauses" => &mut self.pauses,
            "cancels" => &mut self.cancels,
            "nodes" => &mut self.nodes,
            "lags" => &mut self.lags,
            "snapshots" => &mut self.snapshots,
            _ => return None,
        })
    }

    fn any(mut self) -> bool {
        Self::NAMES.iter().any(|name| self.by_name(name).is_some_and(|on| *on))
    }
}

/// The parameters of a run, besides the component and its plan.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Scenario {
    /// Determines all random decisions.
    pub seed: u64,
    /// Number of clients, at least one.
    pub clients: u32,
    /// Number of calls that clients begin.
    pub steps: u32,
    /// The faults that can occur.
    pub faults: Faults,
}

/// Prints the flags of `quorate recipe sim` that repeat this run.
impl std::fmt::Display for Scenario {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "--seed {} --clients {} --steps {}", self.seed, self.clients, self.steps)?;
        let mut faults = self.faults;
        let off: Vec<&str> = Faults::NAMES
            .into_iter()
            .filter(|name| faults.by_name(name).is_some_and(|on| !*on))
            .collect();
        if off.is_empty() { Ok(()) } else { write!(f, " --without {}", off.join(",")) }
    }
}

/// A component and its plan, prepared for many runs.
pub struct Subject {
    plan: Plan,
    instance: String,
    recipes: Arc<dyn Recipes>,
    meter: Meter,
    descriptor: Descriptor,
    has_invariant: bool,
    /// A state in which the instance exists. `index` is its last entry.
    base: State,
    index: u64,
    tick_ms: u64,
}

impl Subject {
    /// Admits a component like a cluster does, and creates an instance.
    ///
    /// Errors: the component is refused, or its `init` fails.
    pub fn new(component: &[u8], plan: Plan) -> Result<Self, SimError> {
        let host =
            Host::new(Arc::new(|_, _, _| {})).map_err(|fault| SimError::Node(fault.to_string()))?;
        Self::on(&host, component, plan, Arc::new(host.clone()))
    }

    /// Like [`Subject::new`], with an existing host. `recipes` runs the exports: it is the host
    /// itself, or a wrapper.
    ///
    /// Errors: as [`Subject::new`].
    pub fn on(
        host: &Host,
        component: &[u8],
        plan: Plan,
        recipes: Arc<dyn Recipes>,
    ) -> Result<Self, SimError> {
        let admitted = host.admit(component).map_err(|refused| SimError::Refused(refused.0))?;
        let instance = admitted.descriptor.name.clone();
        let has_invariant =
            admitted.descriptor.method("invariant").is_some_and(|method| method.read_only);

        let mut subject = Self {
            meter: Meter::new(Arc::clone(&recipes), &instance),
            instance,
            recipes,
            descriptor: admitted.descriptor.clone(),
            has_invariant,
            base: State::new(),
            index: 0,
            tick_ms: TICK_MS,
            plan,
        };
        subject.install_component(&admitted)?;
        Ok(subject)
    }

    fn install_component(&mut self, admitted: &Admitted) -> Result<(), SimError> {
        self.apply(Body::Init { cluster: 7, zxid_base: 0 })?;
        if self.plans() {
            self.apply(Body::SetFeature {
                level: FEATURE_LEVEL_LATEST,
                origin: Origin::default(),
            })?;
        }

        let bytes = Bytes::copy_from_slice(&admitted.component);
        for start in (0..bytes.len()).step_by(PLUGIN_CHUNK_MAX_BYTES) {
            let piece = bytes.slice(start..(start + PLUGIN_CHUNK_MAX_BYTES).min(bytes.len()));
            self.order(RecipeCommand::PutPlugin {
                plugin: admitted.plugin,
                author: admitted.author,
                descriptor: admitted.descriptor.clone(),
                offset: start as u64,
                total: bytes.len() as u64,
                bytes: piece,
            })?;
        }

        self.order(RecipeCommand::Activate {
            instance: self.instance.clone(),
            plugin: admitted.plugin,
            config: self.plan.config.clone().into(),
            new: true,
        })
    }

    fn order(&mut self, order: RecipeCommand) -> Result<(), SimError> {
        self.apply(Body::Recipe { order, origin: Origin::default() })
    }

    fn apply(&mut self, body: Body) -> Result<(), SimError> {
        self.index += 1;
        let stamp = Stamp { wall_ms: WALL_MS, tick_ms: TICK_MS, seed: self.index };
        let applied =
            self.base.apply(Zxid(self.index), 1, &Command { stamp, body }, &*self.recipes);
        match applied.origins.into_iter().next() {
            Some((_, OriginReply::Failed(failure))) => Err(SimError::Instance(failure.to_string())),
            _ => Ok(()),
        }
    }

    /// Whether the leader makes plans for this recipe.
    fn plans(&self) -> bool {
        self.descriptor.method("plan").is_some_and(|method| method.read_only)
    }

    /// Returns the component's description of itself.
    pub fn descriptor(&self) -> &Descriptor {
        &self.descriptor
    }

    /// Returns the scenario for a seed: clients and calls within the limits of the plan, and all
    /// kinds of faults.
    pub fn scenario(&self, seed: u64) -> Scenario {
        let mut random = random::Random::new(!seed);
        let clients = random.between(1, self.plan.clients.into()) as u32;
        Scenario {
            seed,
            clients,
            steps: random.between(1, self.plan.steps.into()) as u32,
            faults: Faults::ALL,
        }
    }

    /// Runs a scenario. With `trace`, the result contains the log as text.
    pub fn run(&self, scenario: Scenario, trace: bool) -> Run {
        world::World::new(self, scenario, trace).run()
    }

    /// Ends sessions that have made many calls, so that `on-session-closed` gets full portions.
    ///
    /// Errors: a hook has failed, and a smaller portion wouldn't help.
    pub fn run_full_portions(&self) -> Result<Portions, Violation> {
        portion::run(self)
    }

    /// Returns the costs of all runs so far.
    pub fn card(&self) -> Card {
        self.meter.card()
    }

    /// Reduces a failing scenario to a smaller one that breaks the same rule, with fewer clients,
    /// calls and kinds of faults. `tries` limits the number of runs. A scenario that doesn't fail
    /// is returned unchanged.
    pub fn shrink(&self, scenario: Scenario, tries: u32) -> Scenario {
        let Some(rule) = self.run(scenario, false).violation.map(|violation| violation.rule) else {
            return scenario;
        };

        let breaks = |candidate: Scenario| {
            let run = self.run(candidate, false);
            run.violation.is_some_and(|broken| broken.rule == rule).then_some(run.begun)
        };
        let left = Cell::new(tries);
        // A smaller run has different random numbers anyway, so other seeds are as good as the
        // first one.
        let fails = |candidate: Scenario, seeds: u64| {
            (0..seeds).find_map(|offset| {
                left.set(left.get().checked_sub(1)?);
                let candidate = Scenario { seed: scenario.seed.wrapping_add(offset), ..candidate };
                // Calls after the failure usually don't contribute to it, so they are omitted if
                // the failure still occurs.
                let fewer = Scenario { steps: breaks(candidate)?.max(1), ..candidate };
                Some(if breaks(fewer).is_some() { fewer } else { candidate })
            })
        };

        let is_same = |left: &Scenario, right: &Scenario| {
            Scenario { seed: 0, ..*left } == Scenario { seed: 0, ..*right }
        };

        let mut best = scenario;
        loop {
            let before = best;
            for steps in [best.steps / 4, best.steps / 2, best.steps.saturating_sub(1)] {
                if steps > 0 && steps < best.steps {
                    best = fails(Scenario { steps, ..best }, SEEDS_TRIED).unwrap_or(best);
                }
            }

            for name in Faults::NAMES {
                let mut faults = best.faults;
                let Some(on) = faults.by_name(name).filter(|on| **on) else { continue };
                *on = false;
                best = fails(Scenario { faults, ..best }, SEEDS_TRIED).unwrap_or(best);
            }

            for clients in [best.clients / 2, best.clients.saturating_sub(1)] {
                if clients > 0 && clients < best.clients {
                    best = fails(Scenario { clients, ..best }, SEEDS_TRIED).unwrap_or(best);
                }
            }

            if is_same(&best, &before) || left.get() == 0 {
                return best;
            }
        }
    }
}
