//! The third layer: the records of recipes, what one run may access, and the port to the engine.

pub(crate) mod migration;
pub(crate) mod port;
pub(crate) mod recipe_state;
pub(crate) mod scope;
