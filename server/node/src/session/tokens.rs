//! Authenticates clients with a token: the token's secret is looked up in the replicated state,
//! or it is a JWT, which is verified with the keys of its issuer there.
//!
//! A token that this node doesn't know may have been created a moment ago on another node, so this
//! node catches up before it refuses one. Not here: what a token permits, and closing connections
//! when it is revoked (`deliver.rs`).

use std::time::Duration;

use quorate_common::{error::RequestError, jwt::Jwt};
use quorate_model::{Code, Identity};
use quorate_tree::{View, access::JWT};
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
    if let Some(jwt) = Jwt::decode(secret) {
        return verify(view, &jwt, wall_ms);
    }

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

/// Verifies a JWT. Returns `None` if its issuer or its key isn't known.
fn verify(view: &View, jwt: &Jwt<'_>, wall_ms: u64) -> Result<Option<TokenClient>, RequestError> {
    let issuers = view.access().issuers();
    for (name, issuer) in issuers.filter(|(_, known)| jwt.is_from(&known.issuer, &known.audience)) {
        let verified = jwt.verify(&issuer.keys, wall_ms);
        if let Some(verified) = verified.map_err(|why| RequestError::new(Code::AuthFailed, why))? {
            let identity = Identity::new(JWT, format!("{name}:{}", verified.subject));
            return Ok(Some(TokenClient { identity, expires_ms: verified.expires_ms }));
        }
    }
    Ok(None)
}

fn unknown_jwt() -> RequestError {
    let text = "the JWT is not signed by a known issuer with its `iss` and `aud`; `quorate access \
        issuer ls` shows them";
    RequestError::new(Code::AuthFailed, text)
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
    let unknown = if Jwt::decode(secret).is_some() { unknown_jwt } else { unknown_token };
    find(&*reader.view(deadline).await?, secret, wall_ms)?.ok_or_else(unknown)
}
