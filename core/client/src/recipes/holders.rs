//! What others learn about a holder: its default metadata, and its name in a waiter's timeout.
//!
//! Not here: listing holders, which each recipe does.

use std::{ffi::OsStr, path::PathBuf, time::Duration};

use quorate_model::{Code, Retry, SessionId};
use serde_json::{Value, json};

use super::{Holder, Payload};
use crate::{
    client::Client,
    session::State,
    types::error::{Error, Result},
};

/// How much a timeout may be delayed by asking for the holders.
const LOOKUP_MAX: Duration = Duration::from_millis(250);

/// Returns the metadata of a holder that has none of its own: its host, process and program.
pub(super) fn default_meta() -> Payload {
    let program = std::env::args_os().next().map(PathBuf::from).unwrap_or_default();
    let program = program.file_name().map(OsStr::to_string_lossy);
    json!({"host": host_name(), "pid": std::process::id(), "program": program}).into()
}

#[cfg(any(target_os = "linux", target_os = "android", target_vendor = "apple"))]
fn host_name() -> Option<String> {
    Some(rustix::system::uname().nodename().to_string_lossy().into_owned())
}

#[cfg(not(any(target_os = "linux", target_os = "android", target_vendor = "apple")))]
fn host_name() -> Option<String> {
    std::env::var("COMPUTERNAME").ok()
}

/// If an error is the timeout of a wait, adds the text of `obstacle` to it. The error stays as it
/// is if that can't be read in time.
pub(super) async fn explain_timeout(
    client: &Client,
    error: Error,
    obstacle: impl Future<Output = Result<Option<String>>>,
) -> Error {
    let has_waited = (error.code(), error.retry()) == (Code::OperationTimeout, Retry::Safe);
    if !has_waited || client.state() != State::Connected {
        return error;
    }

    // Boxed, so that the future of every acquire doesn't have the size of this rare one.
    match tokio::time::timeout(LOOKUP_MAX, Box::pin(obstacle)).await {
        Ok(Ok(Some(text))) => error.with_remark(&text),
        _ => error,
    }
}

/// Returns a text that names the first holder of a key, or this client if it is among them.
pub(super) fn held_by(client: &Client, key: &str, holders: &[Holder]) -> Option<String> {
    let own = holders.iter().find(|holder| Some(holder.session) == client.session_id());
    let first = own.or(holders.first())?;
    let name = holder_name(client, first.session, first.meta.as_ref());

    Some(match holders.len() - 1 {
        0 => format!("{key:?} is held by {name}"),
        others => format!("{key:?} is held by {name} and {others} more"),
    })
}

/// Names a session, with its host and process if its metadata have them.
pub(super) fn holder_name(client: &Client, session: SessionId, meta: Option<&Value>) -> String {
    if Some(session) == client.session_id() {
        return "this client".into();
    }
    let process = meta.and_then(|meta| Some((meta["host"].as_str()?, meta["pid"].as_u64()?)));
    match process {
        Some((host, pid)) => format!("session {session} (host {host:?}, process {pid})"),
        None => format!("session {session}"),
    }
}
