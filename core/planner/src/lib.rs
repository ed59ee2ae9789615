//! Partition assignment without I/O: takes the description of a group, and returns a plan.
//!
//! | to | read |
//! |---|---|
//! | know the planner's input | `problem.rs` |
//! | know its result | `plan.rs` |
//! | explain a partition, or ask whether a member can stop | `explain.rs`, `stoppable.rs` |
//! | try a series of events without a cluster | `simulate.rs` |
//! | know the order in which a plan is made | `planner.rs` |
//! | know what happens with `external` and `together` | `delegated.rs` |
//! | add or change a rule | `state/checks.rs` (checks), `rules.rs` (repair), `violations.rs` (reports) |
//! | change how members are balanced | `counts.rs`, `weights.rs`, `order.rs` (range, round robin), `leaders.rs` |
//! | read the recipe's state, or follow a hand-over | `layout` |
//!
//! The crate has no dependency and no state, and computes with integers only. So it gives the same
//! result natively and in WebAssembly, where the assignment recipe runs it. Not here: sessions,
//! timers and znodes, which the recipe manages (`plugins/recipes/assignment`).

mod cost;
mod counts;
mod delegated;
mod effort;
mod explain;
mod filling;
mod heaps;
pub mod layout;
mod leaders;
mod lists;
mod order;
mod owners;
mod placing;
mod plan;
mod planner;
mod problem;
mod rules;
mod search;
mod separation;
mod simulate;
mod state;
mod stoppable;
mod tables;
mod violations;
mod weights;

pub use delegated::{anchor_of, apply, evaluate};
pub use effort::Bounds;
pub use explain::{Explanation, Obstacle, Other, Owner, Why, explain};
pub use owners::Owners;
pub use plan::{Change, Cost, Plan, Reason, Violation};
pub use planner::{plan, plan_within};
pub use problem::{Member, NOBODY, Problem, Resource, Rule, Standing, Strategy};
pub use simulate::{Event, Outcome, Simulation, rolling_restart, simulate, simulate_with};
pub use stoppable::{Affected, Stoppable, stoppable};
