//! The Rust client of Quorate: sessions, exactly-once writes, resumable watches.
//!
//! ```no_run
//! use quorate_client::Client;
//!
//! # async fn example() -> quorate_client::Result<()> {
//! let client = Client::connect("quorate://localhost:2281").await?;
//! client.create("/motd", "hello").await?;
//! let node = client.get("/motd").await?;
//! client.set("/motd", "goodbye").version(node.stat.version).await?;
//! let mut changes = client.watch("/motd").with_values().await?;
//! while let Some(change) = changes.next().await {
//!     println!("{:?}", change?);
//! }
//! # Ok(())
//! # }
//! ```
//!
//! # Guarantees
//!
//! - **A write happens at most once**, and its result is returned once it is known, whatever
//!   happens to connections and nodes in between: it has a number within its session and is
//!   repeated under it. The outcome is [`Retry::Unknown`](model::Retry) only if the session ends
//!   first, or the call's own timeout. A call that fails with [`Retry::Safe`](model::Retry)
//!   certainly did not happen.
//! - **The writes of one client are applied in the order of the calls**, wherever it is connected,
//!   and a read shows every write that was called before it. A read that is not answered yet may
//!   also show a write that was called after it. Await the read first if that matters.
//! - **Reads are linearizable** by default. With `.local()` they may be older, but never older than
//!   what this client has seen.
//! - **A watch reports every change once, in order**, over reconnects, or returns
//!   [`WatchItem::Resync`]. An event arrives before any result that shows its change.
//! - **[`State::Lost`] comes before the cluster ends the session**, if necessary by this machine's
//!   own clock. After it, don't rely on a lock that was held.
//! - **A client outlives an outage.** It opens a new session, unless the old one had created
//!   ephemeral znodes (see [`Builder::reopen`]). Watches, observers, routing tables and flags
//!   continue in any case.
//!
//! # Where to start
//!
//! [`Client`] has a method per operation. [`Client::builder`] sets timeouts, credentials and other
//! options. [`Watch`] is a stream of changes. [`Error`] says what can be done about a failure.
//! `admin::Admin` administers the cluster.
//!
//! Inside there are layers. Each uses only itself and the ones before it, and `cargo xtask tidy`
//! checks that: `types` (errors, addresses, TLS), `session` (decides everything and does no I/O),
//! `transport` (does the I/O), `client` (the API), `recipes`, `flags` and `settings`.
//!
//! Features: `admin` adds the administration and the gRPC client that only it needs; `environment`
//! adds connecting by environment variables and by the contexts of the command line. Both are on by
//! default.
//!
//! # Examples
//!
//! A transaction, all or nothing:
//! ```no_run
//! use quorate_client::{Client, model::Compare, step};
//!
//! # async fn example(client: &Client) -> quorate_client::Result<()> {
//! let moved = client
//!     .txn()
//!     .when(Compare::Exists("/jobs/new/7".into()))
//!     .then(step::create("/jobs/running/7", "host-1"))
//!     .then(step::delete("/jobs/new/7"))
//!     .commit()
//!     .await?;
//! println!("{}", if moved.succeeded { "mine" } else { "another client was faster" });
//! # Ok(())
//! # }
//! ```
//! Errors say whether a call can be repeated:
//! ```no_run
//! use quorate_client::{Client, model::{Code, Retry}};
//!
//! # async fn example(client: &Client) -> quorate_client::Result<()> {
//! match client.create("/once", "").await {
//!     Ok(created) => println!("made at {}", created.stat.czxid),
//!     Err(error) if error.code() == Code::NodeExists => println!("it was there"),
//!     Err(error) if error.retry() == Retry::Unknown => {
//!         println!("check whether {} exists", error.about());
//!     }
//!     Err(error) => return Err(error),
//! }
//! # Ok(())
//! # }
//! ```
//! A program that holds an ephemeral znode follows the state of its session:
//! ```no_run
//! use quorate_client::{Client, State};
//!
//! # async fn example(client: &Client) -> quorate_client::Result<()> {
//! client.ensure_path("/services/web").await?;
//! client.create("/services/web/host-1", "10.0.0.1:80").ephemeral().await?;
//! let mut states = client.states();
//! while let Some(state) = states.next().await {
//!     if state == State::Lost {
//!         client.reopen().await?;
//!         client.create("/services/web/host-1", "10.0.0.1:80").ephemeral().await?;
//!     }
//! }
//! # Ok(())
//! # }
//! ```
//!
//! Connections are encrypted if the connection string has the form `quorates://h1,h2?ca=ca.crt`
//! (see [`tls`]), or by [`Builder::tls`].
//!
//! Feature flags that follow the cluster are in [`flags`], the settings of an app's user in
//! [`settings`]. Both work offline.
//!
//! Locks, elections, queues and other recipes are in [`recipes`]. [`Client::call`] calls any other
//! recipe. [`service`] has the loops that a long-running service needs around them.
//!
//! Not here: what recipes do, which is the cluster's, and the server.

#![forbid(unsafe_code)]

pub mod flags;
#[cfg(feature = "machine")]
pub mod machine;
pub mod recipes;
pub mod service;
pub mod settings;
pub mod transport;

mod client;
mod session;
mod types;

#[cfg(feature = "admin")]
pub use client::admin;
#[cfg(feature = "environment")]
pub use client::environment;
pub use {
    client::{
        Builder, Client, Consistency, OPERATION_TIMEOUT_DEFAULT, States,
        calls::*,
        recipe::{Called, Canceller, Notices, QueryCall, RecipeCall},
        watches::{Watch, Watching},
    },
    quorate_model as model,
    session::{IN_FLIGHT_MAX, State},
    transport::queue::{QUEUE_MAX_BYTES, QUEUE_MAX_ITEMS, WatchItem},
    types::{
        error::{self, Error, Result},
        hosts, json, text_file,
        tls::{self, Tls},
    },
};
