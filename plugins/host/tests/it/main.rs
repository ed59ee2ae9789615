//! The host with real components. The assignment recipe is tested by `tests/large_group.rs`.

mod cache;
mod committed;
#[path = "../common/mod.rs"]
mod common;
mod golden;
mod hostile;
mod recipes;
mod reuse;
mod standard;
mod standard_limits;
