//! Authenticates clients with a token: the token's secret is looked up in the replicated state.
//!
//! A token that this node doesn't know may have been created a moment ago on another node, so this
//! node catches up before it refuses one. Not here: what a token permits, and closing connections
//! when it is revoked (`deliver.rs`).

use std::time::Duration;

use quorate_common::error::RequestError;
use quorate_model::{Code, Identity};
use quorate_tree::View;
use sha2::{Digest, Sha256};
use tokio::time::Instant;

use crate::replication::read::Reader;

/// Maximum time that a node waits to catch up.
const DEADLINE: Duration = Duration::from_secs(5);

/// A client with a valid token.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TokenClient {
    /// The client's identity, as the log has it.
    pub identity: Identity,
    /// When the token expires, in ms since the Unix epoch; `u64::MAX`: never.
    pub expires_ms: u64,
}

/// Looks up a secret in a view. Returns `None` if the token isn't known.
///
/// Errors: `AuthFailed` for a token that has expired.
pub fn find(view: &View, secret: &[u8], wall_ms: u64) -> Result<Option<TokenClient>, RequestError> {
    let Some((name, token)) = view.access().token_of(&Sha256::digest(secret).into()) else {
        return Ok(None);
    };
    if token.is_over(wall_ms) {
        let text = format!(
            "the token {name} has expired; make a new one with `quorate token create {name}`"
        );
        return Err(RequestError::new(Code::AuthFailed, text));
    }
    Ok(Some(TokenClient {
        identity: token.identity(name),
        expires_ms: token.expires_ms.unwrap_or(u64::MAX),
    }))
}

/// Returns the error for a token that isn't known.
pub fn unknown_token() -> RequestError {
    let text = "the token isn't known here: it was revoked, or is another cluster's; `quorate \
        token ls` shows the valid ones";
    RequestError::new(Code::AuthFailed, text)
}

/// Returns the client to which a secret belongs.
///
/// Errors: `AuthFailed`, and errors that prevent this node from catching up.
pub async fn authenticate(
    reader: &Reader,
    secret: &[u8],
    wall_ms: u64,
) -> Result<TokenClient, RequestError> {
    let deadline = Instant::now() + DEADLINE;
    if let Some(known) = find(&*reader.view(deadline).await?, secret, wall_ms)? {
        return Ok(known);
    }
    reader.barrier(deadline).await?;
    find(&*reader.view(deadline).await?, secret, wall_ms)?.ok_or_else(unknown_token)
}
