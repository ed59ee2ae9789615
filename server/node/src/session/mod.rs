//! Sessions on this node: attached sessions, their requests, and the replies and events that they
//! still have to receive.
//!
//! The replicated part of a session (timeout, generation, recorded replies, ephemerals) is in
//! `core/tree`. This module has the local part: the connection, its unanswered writes, its waiting
//! reads and its watches. Steps 4, 9 and 10 in the path of a write. It guarantees: first-in
//! first-out per session (`handle.rs`); an event of zxid z leaves before any reply that shows state
//! z or later (`outbox.rs`, `deliver.rs`); replies are created on the node to which the session is
//! attached.
//!
//! Not here: wire formats (`protocol/`), consensus (`server/raft/src/`), any decision about
//! permissions or order of the log.

pub mod connection_memory;
pub mod deliver;
pub mod documents;
pub mod expiry;
pub mod handle;
mod missed;
pub mod outbox;
mod pacing;
mod pending;
pub mod points;
pub mod queries;
pub mod reads;
pub mod registry;
pub mod tokens;
pub mod watches;
mod work;
pub mod writes;
