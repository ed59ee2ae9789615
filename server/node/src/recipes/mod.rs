//! What a node does for recipes outside the state machine: the engine, the standard components,
//! signatures, recordings and plans.
//!
//! Not here: calls and hooks (`core/tree`), the sandbox (`plugins/host`), installation
//! (`cluster/admin/recipes.rs`).

pub mod engine;
pub mod partitions;
pub mod plan_failures;
pub mod planning;
pub mod recording;
pub mod signature;
pub mod standard;
