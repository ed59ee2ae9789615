//! The commands that also talk to other systems: `bench` and `migrate`, with their client for
//! ZooKeeper's protocol.
//!
//! Not here: anything of a node. Like the commands of `quorate_cli`, these are clients.

#![forbid(unsafe_code)]
// The types of nested futures are deep, and how deep the compiler recurses into them depends on
// what it has cached.
#![recursion_limit = "256"]

pub mod bench;
pub mod migrate;
mod zookeeper;
