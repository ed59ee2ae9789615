//! The program `quorate`: the list of its commands, and those that run a node or work on its files.
//!
//! The node is `quorate_node`, consensus is `quorate_raft`, and most commands are in `quorate_cli`
//! (ARCHITECTURE.md). This crate exports their modules under the paths that they had in 0.1.0.

#![forbid(unsafe_code)]
// The types of nested futures are deep, and how deep the compiler recurses into them depends on
// what it has cached.
#![recursion_limit = "256"]

pub mod cli;
pub mod monitoring;
#[cfg(test)]
mod released_paths_test;
pub mod replay;
pub mod zoo_cfg;

pub use quorate_common::{
    access, audit, auth, error, json, listener, meters, partial, printable, tls, traces,
};
#[cfg(feature = "testing")]
pub use quorate_node::testing;
pub use quorate_node::{
    cluster::health::warnings,
    config::{self, log_filter},
    http::{self, flags},
    metrics,
    node::{self, descriptors, directory, identity, offline},
    protocol, recent_log,
    recipes::{engine, partitions, recording, signature, standard},
    replication::{leader, peer, propose, read},
    session,
};
pub use quorate_raft as raft;

/// Creates the cluster, changes its members, and reports their status.
pub mod cluster {
    pub use quorate_node::{
        cluster::{
            admin::{access, credentials, guard, recipes, recorder, service},
            health::{digests, numbers, rounds, status},
            membership::{config, init, joining, members, moving, reconfig},
            wire,
        },
        recipes::{plan_failures, planning},
    };
}
