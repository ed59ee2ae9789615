//! [`DeviceAccess`]: what requests without a session need from their client.
//!
//! Settings use HTTP, on the hosts of the connection string. These are client ports of nodes, or,
//! with the scheme `https` or `http`, listeners that serve only devices.

use std::sync::Arc;

use bytes::Bytes;
use tokio::sync::watch;

use crate::types::{connect::Connect, error::Error, hosts::TokenFile};

/// Whether a client uses the network.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Activity {
    Running,
    Paused,
    Closed,
}

/// Where a client connects to, and as whom.
pub(crate) struct DeviceAccess {
    pub(crate) hosts: Vec<String>,
    pub(crate) connector: Arc<dyn Connect>,
    pub(crate) credentials: Vec<(String, Bytes)>,
    pub(crate) token_file: Option<TokenFile>,
    /// Whether the hosts speak only HTTP, so that the client has no connection of its own.
    pub(crate) is_http_only: bool,
    pub(crate) activity: watch::Sender<Activity>,
}

impl DeviceAccess {
    /// Changes the activity, unless the client is closed.
    pub(crate) fn set_activity(&self, new: Activity) {
        self.activity.send_modify(|activity| {
            if *activity != Activity::Closed {
                *activity = new;
            }
        });
    }
}

/// Why a client with an HTTP address can't do anything else.
pub(crate) const SETTINGS_ONLY: &str = "a client with an http:// or https:// address has only \
    settings; connect to quorate://HOST for everything else";

pub(crate) fn settings_only() -> Error {
    Error::argument("", SETTINGS_ONLY)
}
