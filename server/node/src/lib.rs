//! A node of a cluster: protocol adapters around the replicated state machine.
//!
//! Modules in the order in which a write passes them (ARCHITECTURE.md): [`protocol`] decodes,
//! [`session`] admits, [`replication`] sends to the leader, `quorate_raft` makes durable and
//! applies (`core/tree`), [`session`] delivers, [`protocol`] encodes. [`node`] creates all of
//! these; [`cluster`] creates the cluster, changes its members and watches their health.
//!
//! Not here: the process around a node, with its command line and its log (`server/src`).

#![forbid(unsafe_code)]
// The types of nested futures are deep, and how deep the compiler recurses into them depends on
// what it has cached.
#![recursion_limit = "256"]

pub mod cluster;
pub mod config;
pub mod http;
pub mod keys;
pub mod metrics;
pub mod node;
pub mod protocol;
pub mod recent_log;
pub mod recipes;
pub mod replication;
pub mod session;
#[cfg(any(test, feature = "testing"))]
pub mod testing;
