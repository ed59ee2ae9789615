//! What consensus, the node and the command line share: TLS, listeners, callers and their errors,
//! counters, traces, the audit log, and the forms in which results are printed.
//!
//! Not here: the state machine, consensus and the engine for recipes. This crate depends on none of
//! them.

#![forbid(unsafe_code)]

pub mod access;
pub mod audit;
pub mod auth;
pub mod config;
pub mod counters;
pub mod error;
pub mod flags;
pub mod json;
pub mod jwt;
pub mod listener;
pub mod partial;
pub mod plans;
pub mod printable;
pub mod tls;
pub mod traces;
pub mod warnings;

/// The name of [`counters`] in 0.1.0.
pub use counters as meters;
