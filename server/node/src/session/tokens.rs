//! Authenticates clients with a token: the token's secret is looked up in the replicated state,
//! or it is a JWT, which is verified with the keys of its issuer there.
//!
//! A token that this node doesn't know may have been created a moment ago on another node, so this
//! node catches up before it refuses one. Not here: what a token permits, and closing connections
//! when it is revoked (`deliver.rs`).

use std::{collections::BTreeMap, time::Duration};

use parking_lot::Mutex;
use quorate_common::{error::RequestError, jwt::Jwt};
use quorate_model::{Code, Identity};
use quorate_tree::{
    View,
    access::{Issuer, JWT, issuer_and_subject},
};
use sha2::{Digest, Sha256};
use tokio::time::Instant;

use crate::replication::read::Reader;

/// Maximum time that a node waits to catch up.
const DEADLINE: Duration = Duration::from_secs(5);

/// JWTs whose verification is remembered. They take about 200 bytes each.
const REMEMBERED_MAX: usize = 16_384;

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
    authenticate_by(reader, secret, |view| find(view, secret, wall_ms)).await
}

async fn authenticate_by(
    reader: &Reader,
    secret: &[u8],
    find: impl Fn(&View) -> Result<Option<TokenClient>, RequestError>,
) -> Result<TokenClient, RequestError> {
    let deadline = Instant::now() + DEADLINE;
    if let Some(known) = find(&*reader.view(deadline).await?)? {
        return Ok(known);
    }
    reader.barrier(deadline).await?;
    let unknown = if Jwt::decode(secret).is_some() { unknown_jwt } else { unknown_token };
    find(&*reader.view(deadline).await?)?.ok_or_else(unknown)
}

/// Remembers which JWTs are valid, because a device sends its token with each request, and checking
/// a signature takes longer than a write.
#[derive(Debug, Default)]
pub struct JwtCache(Mutex<Remembered>);

#[derive(Debug, Default)]
struct Remembered {
    /// By the hash of the token.
    clients: BTreeMap<[u8; 32], TokenClient>,
    /// Their issuers, as they were when the tokens were verified.
    issuers: BTreeMap<String, Issuer>,
}

impl Remembered {
    /// Returns the client of a token, unless that has expired or its issuer has changed.
    fn get(&self, view: &View, hash: &[u8; 32], wall_ms: u64) -> Option<TokenClient> {
        let client = self.clients.get(hash).filter(|client| wall_ms < client.expires_ms)?;
        let (name, _) = issuer_and_subject(&client.identity)?;
        (self.issuers.get(name)? == view.access().issuer(name)?).then(|| client.clone())
    }

    /// Remembers a client that was found in this view, if it has a JWT.
    fn insert(&mut self, view: &View, hash: [u8; 32], client: &TokenClient) {
        let Some((name, _)) = issuer_and_subject(&client.identity) else { return };
        let Some(issuer) = view.access().issuer(name) else { return };
        if self.issuers.get(name).is_some_and(|known| known != issuer) {
            *self = Self::default();
        }

        // The order of hashes is random, so any token may be the one that is forgotten.
        if self.clients.len() >= REMEMBERED_MAX {
            let next = self.clients.range(hash..).next().or(self.clients.first_key_value());
            let forgotten = next.map_or(hash, |(next, _)| *next);
            self.clients.remove(&forgotten);
        }
        self.issuers.entry(name.into()).or_insert_with(|| issuer.clone());
        self.clients.insert(hash, client.clone());
    }
}

impl JwtCache {
    /// As [`authenticate`], but a JWT is verified only the first time.
    pub async fn authenticate(
        &self,
        reader: &Reader,
        secret: &[u8],
        wall_ms: u64,
    ) -> Result<TokenClient, RequestError> {
        let hash = Sha256::digest(secret).into();
        let find_and_remember = |view: &View| {
            if let Some(client) = self.0.lock().get(view, &hash, wall_ms) {
                return Ok(Some(client));
            }
            let found = find(view, secret, wall_ms)?;
            Ok(found.inspect(|client| self.0.lock().insert(view, hash, client)))
        };
        authenticate_by(reader, secret, find_and_remember).await
    }
}
