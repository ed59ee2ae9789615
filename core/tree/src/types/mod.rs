//! The first layer: commands, results and other values that all layers share. It uses no other
//! layer.

pub(crate) mod access;
pub mod applied;
pub mod command;
pub mod config;
pub(crate) mod digest;
pub(crate) mod effects;
pub mod keys;
#[cfg(feature = "mutants")]
pub mod mutants;
pub(crate) mod recipe;
pub mod trust;
#[cfg(test)]
pub(crate) mod work_test;
