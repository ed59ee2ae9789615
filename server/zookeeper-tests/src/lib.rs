//! Tests the ZooKeeper port against the real ZooKeeper server and real clients.
//!
//! | file | what it is |
//! |---|---|
//! | [`genuine`] | a real ZooKeeper server as a process of the test |
//! | [`bytes`] | jute as raw bytes, implemented a second time on purpose: the same mistake can't be in both ends |
//! | [`request`] | all requests as bytes, and the form of their replies |
//! | [`reply`] | splits a reply into named fields |
//! | [`pair`] | sends the same bytes to two servers and compares what they send |
//! | [`tools`] | finds the programs that `cargo xtask tools` has installed |
//!
//! The scripts and the random sequences are in `tests/differential`, the real clients in
//! `tests/clients`. The allowed differences, with reasons, are one table in
//! `tests/differential/main.rs`, repeated in docs/zookeeper.md.
//!
//! It deliberately does not use the server's own codec (core/jute).

#![forbid(unsafe_code)]

pub mod bytes;
pub mod genuine;
pub mod pair;
pub mod reply;
pub mod request;
pub mod tools;
