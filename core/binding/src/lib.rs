//! The part that the Python, Node and Swift SDKs share: plain values, cancellation, streams in
//! batches.
//!
//! The Rust client has builders, futures that start when they are polled, and guards that are
//! consumed. Other languages can't express these. This crate offers the same features with calls
//! that start at once, records with public fields, and handles that several owners may share. An
//! SDK converts arguments, makes a call, and converts the result.
//!
//! - [`Client`] has a typed method for each operation on znodes, because these are frequent and
//!   carry bytes.
//! - [`Client::request`], [`Client::acquire`], [`Client::take_jobs`] and [`Client::observe`] reach
//!   everything else by name, with JSON for arguments and results. [`REQUESTS`], [`LEASES`],
//!   [`LEASE_REQUESTS`] and [`STREAMS`] list the names; each SDK tests that its users can reach all
//!   of them. A new recipe needs no change in the native parts of the SDKs.
//! - [`Client::serve`] starts a loop of a long-running service, whose functions the SDK runs.
//! - [`Flags`] are the feature flags and settings of an app, also without a network.
//! - [`Settings`] are those of one user, on all devices.
//! - [`Table`] answers at once who owns a partition, and [`Lease::orders`] returns what a member
//!   has to do with its own.
//!
//! Not here: coordination, which is the client's work; everything that one language does
//! differently from the others.

#![forbid(unsafe_code)]

mod assignment;
mod call;
mod client;
mod flags;
mod job;
mod lease;
mod options;
mod process;
mod requests;
mod service;
mod settings;
mod stream;
mod values;

pub use assignment::Table;
pub use call::{Call, Canceller};
pub use client::Client;
pub use flags::{Evaluated, FlagSnapshot, Flags, FlagsOptions};
pub use job::Job;
pub use lease::Lease;
pub use options::{ChildrenOptions, ConnectOptions, CreateOptions, TlsOptions, WatchOptions};
pub use process::{ProcessBound, runtime};
pub use requests::{LEASE_REQUESTS, LEASES, REQUESTS, STREAMS};
pub use service::{SERVICES, Service};
pub use settings::Settings;
pub use stream::Batches;
pub use values::{Change, ErrorCode, Failure, Node, Result, Stat, Step, StepResult, error_codes};
