//! The services over real HTTP connections in memory, with the real key space behind them.
//!
//! Time is paused, so a wait that nothing can end fails at once. Not here: replication, and the
//! comparison with etcd (`server/etcd-tests`).

mod backend;
mod client;
mod gateway;
mod kv;
mod leases;
mod locks;
mod maintenance;
mod transport;
mod watches;
