//! The JSON forms that the command line and the HTTP API return. They are defined in the client, so
//! that its SDKs use the same. Those that only operators see are here.
//!
//! Not here: tables (`server/cli/src/output.rs`), HTTP codes (`server/node/src/http/mod.rs`).

use quorate_proto::v1;
use serde_json::{Value, json};

pub use quorate_client::json::*;

pub mod partitions;

/// A session, as operators see it.
pub fn session(session: &v1::SessionInfo) -> Value {
    json!({
        "id": id(session.id),
        "timeout_ms": session.timeout_ms,
        "node": id(session.node),
        "generation": session.generation,
        "last_seq": id(session.last_seq),
        "ephemerals": session.ephemerals,
        "address": Some(&session.address).filter(|address| !address.is_empty()),
    })
}
