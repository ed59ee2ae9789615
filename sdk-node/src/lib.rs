//! The native part of `quorate` for Node: converts arguments, makes a call of `quorate-binding`,
//! converts the result.
//!
//! - `results.rs`: how results reach JavaScript's thread, and how calls are cancelled.
//! - `client.rs`: the client with its operations, and watches.
//! - `lease.rs`: what a session holds. `table.rs`: who owns which partition. `flags.rs`: feature
//!   flags. `service.rs`: the loops of long-running services.
//! - `options.rs` and `values.rs`: options, and results with errors.
//!
//! Not here: promises, checks of arguments and everything else that JavaScript expresses better
//! (`lib/`); coordination, which is the client's work.

use napi_derive::napi;

pub mod client;
pub mod flags;
pub mod lease;
pub mod options;
pub mod results;
pub mod service;
pub mod settings;
pub mod table;
pub mod values;

/// The names of requests, leases, requests of leases, and streams. Tests check that the public API
/// reaches all of them.
#[napi(catch_unwind)]
pub fn names() -> Vec<Vec<&'static str>> {
    use quorate_binding::{LEASE_REQUESTS, LEASES, REQUESTS, STREAMS};
    vec![REQUESTS.concat(), LEASES.to_vec(), LEASE_REQUESTS.to_vec(), STREAMS.to_vec()]
}

/// Panics, so that a test can check how panics are reported.
#[cfg(debug_assertions)]
#[napi(catch_unwind)]
pub fn panic_for_test(message: String) {
    panic!("{message}");
}
