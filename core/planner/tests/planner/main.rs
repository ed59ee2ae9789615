//! Tests of whole plans.
//!
//! | to | read |
//! |---|---|
//! | see what an operator can expect | `operations.rs`, `group.rs` |
//! | see how partitions are explained | `questions.rs` |
//! | see what events do to a group | `simulation.rs` |
//! | see what holds for every plan | `properties.rs`, which tries random problems |

mod flow;
mod group;
mod operations;
mod properties;
mod questions;
mod simulation;
mod support;
