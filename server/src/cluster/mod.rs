//! Creates the cluster, changes its members, and reports their status.
//!
//! Everything that changes membership goes through consensus; everything else that nodes ask each other is a peer call.
//! Not here: elections and replication (`raft/`), the state's own commands.

pub mod access;
mod clients;
pub mod config;
pub mod credentials;
mod debug;
pub mod digests;
mod disk;
pub mod guard;
mod host_check;
pub mod init;
mod instance_log;
pub mod joining;
mod levels;
pub mod members;
mod memory;
pub mod moving;
pub mod numbers;
pub mod plan_failures;
pub mod planning;
pub mod recipes;
pub mod reconfig;
pub mod recorder;
mod request_body;
mod revocation;
pub mod rounds;
pub mod service;
pub mod status;
#[cfg(test)]
mod tests;
pub mod wire;
