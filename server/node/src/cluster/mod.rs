//! Creates the cluster, changes its members, and reports their status.
//!
//! Everything that changes membership goes through consensus; everything else that nodes ask each
//! other is a peer call. Not here: elections and replication (`quorate_raft`), the state's own
//! commands.

pub mod admin;
pub mod health;
pub mod membership;
#[cfg(test)]
mod tests;
pub mod wire;
