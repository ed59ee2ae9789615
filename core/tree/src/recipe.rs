//! [`Recipes`]: the port through which apply runs recipes, and the values that cross it.
//!
//! The host (`plugins/host`) implements it; tests have a native double. One run executes one export
//! of one component against a [`Scope`], and returns its result and the fuel that it used. Every
//! implementation must guarantee that the same component, export and scope give the same result,
//! effects and fuel on every machine.
//!
//! A *stop* is caused by the guest and is the same on every node; it is recorded. A [`NodeFault`]
//! is caused by this node (no memory, a component that does not compile): it is never recorded, and
//! the node stops (rules.md 25).
//!
//! Part of step 8 of a write in ARCHITECTURE.md. Not here: the engine that runs code, and what a
//! run's effects do to the state (`state/calls.rs`).

pub use crate::{
    recipes::{
        migration::MigrationFacts,
        port::{NoRecipes, Recipes},
        recipe_state::{InstanceFacts, Plugin, Status},
        scope::Scope,
    },
    state::calls::{InstanceInfo, InstanceProblem},
    types::{
        effects::{
            CallerView, Child, Effect, Lifetime, Node, OverLimit, ParkedCall, Remaining,
            TimerError, TreeError,
        },
        recipe::{
            CURSOR_MAX_BYTES, CloseReason, Descriptor, Done, ENTRY_FUEL, ENTRY_RUNS, EPOCH_FIRST,
            Export, FAULTS_MAX, HOOK_BUDGETS, HOOK_PORTION, HOOK_PORTION_BYTES, Interest, LostCall,
            LostReason, MIGRATION_MAX_BYTES, MIGRATION_STEPS_MAX, MIGRATION_WRITES_MAX, Method,
            NodeFault, PLAN_FUEL, Park, RECIPES_ROOT, RUN_FUEL, Ran, SET_ASIDE_MAX, Stop, Want,
        },
    },
};
