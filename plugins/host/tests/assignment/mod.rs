//! The assignment recipe at its limits, on a state machine with the real engine.

mod limits;
mod recovery;
mod shapes;
pub(crate) mod stage;
