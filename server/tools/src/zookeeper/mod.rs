//! A small client for ZooKeeper's wire protocol, for `bench` and `migrate`.
//!
//! | to | read |
//! |---|---|
//! | name servers | [`Target`] |
//! | move frames over one socket | [`Connection`] |
//! | send requests and get answers, also after reconnects | [`Client`] |
//!
//! Promises: requests are pipelined, replies are matched by xid and in order, and a session
//! continues after a reconnect as long as the server allows it. Not here: what bench and migrate
//! don't need, such as one-shot watches, SASL, TLS, and repeating writes.

mod client;
mod connection;
mod target;

pub(crate) use client::{Answer, Client, error_text};
pub(crate) use connection::{Connection, Session};
pub(crate) use target::Target;
