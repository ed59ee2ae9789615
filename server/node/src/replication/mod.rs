//! The way from a session to consensus: proposals, read barriers, the link to the leader, and the
//! leader's duties.
//!
//! Not here: elections, the log and snapshots (`quorate_raft`).

pub mod leader;
pub mod peer;
pub mod propose;
pub mod read;
