//! The server: one binary, with protocol adapters around the state machine.
//!
//! Modules in the order in which a write passes them (ARCHITECTURE.md): `protocol` decodes, `session` admits, `propose`
//! sends to the leader, `raft` makes durable and applies (`core/tree`), `session` delivers, `protocol` encodes. Reads
//! take a shorter path through `read`. `node` creates all of these; `cluster` creates the cluster and changes its
//! members; `cli` is a client like any other.

#![forbid(unsafe_code)]
// The types of nested futures are deep, and how deep the compiler recurses into them depends on what it has cached.
#![recursion_limit = "256"]

pub mod access;
pub mod audit;
pub mod auth;
pub mod cli;
pub mod cluster;
pub mod config;
mod console;
pub mod descriptors;
pub mod directory;
pub mod engine;
pub mod error;
pub mod flags;
pub mod http;
mod http_server;
pub mod identity;
pub mod json;
pub mod leader;
pub mod listener;
pub mod log_filter;
pub mod meters;
pub mod metrics;
pub mod monitoring;
pub mod node;
pub mod offline;
pub mod partial;
pub mod partitions;
pub mod peer;
pub mod printable;
pub mod propose;
pub mod protocol;
pub mod raft;
pub mod read;
pub mod recent_log;
pub mod recording;
pub mod replay;
pub mod session;
pub mod signature;
pub mod standard;
#[cfg(feature = "testing")]
pub mod testing;
pub mod tls;
pub mod traces;
pub mod warnings;
pub mod zoo_cfg;
