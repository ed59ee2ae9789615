//! Authentication of etcd's clients: by certificate, by the password of one of etcd's users, or by
//! a token of Quorate.
//!
//! A user's token is signed with the hash of its password. All nodes have that hash, so a token
//! needs no log entry and works on every node, and it ends when the password changes. Not here:
//! what a client may do (`core/tree/src/state/key_rights.rs`).

use std::{num::NonZeroU32, sync::Arc};

use base64::{
    Engine,
    engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD},
};
use quorate_common::auth::{self, of_credential};
use quorate_keys::{Caller, Error, PasswordHash, Users};
use quorate_model::Identity;
use quorate_tree::{
    ADMINISTRATOR, View,
    access::{ETCD, named},
};
use ring::{hmac, pbkdf2};
use sha2::{Digest as _, Sha256};
use tokio::sync::Semaphore;

use super::REQUEST_DEADLINE;
use crate::{cluster::admin::access::check_certificate, node::NodeContext};

/// The beginning of a user's token. The name, the end of its validity and the signature follow.
const TOKEN_PREFIX: &str = "etcd.";

/// How long a user's token is valid, in ms. Clients then authenticate again by themselves.
const TOKEN_VALID_MS: u64 = 60 * 60 * 1000;

/// Rounds of PBKDF2 for new passwords. They take about as long as etcd's bcrypt.
const ITERATIONS: NonZeroU32 = NonZeroU32::new(200_000).expect("it is not 0");

/// One password is hashed at a time, so that wrong passwords can't occupy all cores.
static HASHING: Semaphore = Semaphore::const_new(1);

/// Returns who calls, from the connection and the metadata `token` or `authorization`.
///
/// Errors: `InvalidToken`. As in etcd, a token isn't refused while keys need no permissions.
pub(super) fn caller(
    context: &NodeContext,
    connection: &auth::Caller,
    token: Option<&str>,
) -> Result<Caller, Error> {
    check_certificate(context, connection).map_err(|_| Error::InvalidToken)?;
    let mut caller = Caller {
        user: connection.certificate.as_ref().and_then(|it| common_name(&it.subject)),
        password_version: None,
        identities: connection.identities().map_err(|_| Error::InvalidToken)?,
    };

    if let Some(token) = token.filter(|token| !token.is_empty()) {
        let view = context.active().ok_or(Error::Stopped)?.handle.newest_view();
        let wall_ms = context.seams().clock.wall_ms();
        let is_valid = add_credential(&mut caller, &view, token, wall_ms).is_some();
        if !is_valid && (view.keys().users().is_enabled() || view.access().is_required()) {
            return Err(Error::InvalidToken);
        }
    }

    let options = context.options();
    if options.superuser.as_ref().is_some_and(|superuser| caller.identities.contains(superuser)) {
        caller.identities.push(Identity::new("super", ""));
    }

    let identities = named(&caller.identities.as_slice().into());
    let is_administrator = if connection.is_forwarded() {
        options.insecure || options.administrators.include_by_identity(connection, &identities)
    } else {
        options.administrators.include(connection, &identities)
    };
    if is_administrator {
        caller.identities.push(Identity::new(ADMINISTRATOR, ""));
    }
    Ok(caller)
}

/// Returns the identities by which the audit log names a caller, with that of its user.
pub(super) fn identities_for_audit(caller: &Caller) -> Vec<Identity> {
    let identities = named(&caller.identities.as_slice().into());
    let proved = identities.iter().filter(|identity| identity.scheme != ADMINISTRATOR).cloned();
    proved.chain(caller.user.iter().map(|name| Identity::new(ETCD, name))).collect()
}

/// Adds what a credential proves to the caller. Returns `None` if it is invalid.
fn add_credential(caller: &mut Caller, view: &View, credential: &str, wall_ms: u64) -> Option<()> {
    let (scheme, secret) = credential.split_once(' ').unwrap_or(("bearer", credential));
    let secret = secret.trim();

    if scheme.eq_ignore_ascii_case("basic") {
        caller.identities.push(of_credential("digest", &STANDARD.decode(secret).ok()?).ok()?);
    } else if secret.starts_with(TOKEN_PREFIX) {
        let (name, password_version) = verify_token(view.keys().users(), secret, wall_ms)?;
        caller.user = Some(name);
        caller.password_version = Some(password_version);
    } else {
        let found = view.access().token_of(&Sha256::digest(secret).into());
        let (name, token) = found.filter(|(_, token)| !token.is_over(wall_ms))?;
        caller.identities.push(token.identity(name));
    }
    Some(())
}

/// Returns the common name in a subject that is written as in RFC 2253.
fn common_name(subject: &str) -> Option<String> {
    let mut attribute = String::new();
    let mut letters = subject.chars().chain([',']);
    while let Some(letter) = letters.next() {
        match letter {
            '\\' => attribute.extend(letters.next()),
            ',' | '+' => match attribute.strip_prefix("CN=") {
                Some(name) => return Some(name.to_owned()).filter(|name| !name.is_empty()),
                None => attribute.clear(),
            },
            _ => attribute.push(letter),
        }
    }
    None
}

fn signing_key(password: &PasswordHash) -> hmac::Key {
    hmac::Key::new(hmac::HMAC_SHA256, &password.hash)
}

fn issue_token(name: &str, password: &PasswordHash, expires_ms: u64) -> String {
    let claims = format!("{TOKEN_PREFIX}{}.{expires_ms}", URL_SAFE_NO_PAD.encode(name));
    let signature = hmac::sign(&signing_key(password), claims.as_bytes());
    format!("{claims}.{}", URL_SAFE_NO_PAD.encode(signature))
}

/// Returns the name and the version of the password of the user that a valid token belongs to.
fn verify_token(users: &Users, token: &str, wall_ms: u64) -> Option<(String, u64)> {
    let (claims, signature) = token.rsplit_once('.')?;
    let (name, expires_ms) = claims.strip_prefix(TOKEN_PREFIX)?.split_once('.')?;
    let name = String::from_utf8(URL_SAFE_NO_PAD.decode(name).ok()?).ok()?;

    let user = users.user(&name)?;
    let key = signing_key(user.password.as_ref()?);
    hmac::verify(&key, claims.as_bytes(), &URL_SAFE_NO_PAD.decode(signature).ok()?).ok()?;

    (wall_ms < expires_ms.parse().ok()?).then_some((name, user.password_version))
}

/// Runs PBKDF2 off the network thread.
async fn run_hashing<T: Send + 'static>(
    context: &NodeContext,
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, Error> {
    let turn = tokio::time::timeout(REQUEST_DEADLINE, HASHING.acquire()).await;
    let turn = turn.map_err(|_| Error::TooManyRequests)?;

    // The work keeps the turn, because it goes on even if the client cancels its call.
    let with_turn = move || {
        let _turn = turn;
        work()
    };
    Ok(context.seams().lanes.blocking(with_turn).await)
}

/// Checks a user's password, and returns a token.
///
/// Errors: `AuthNotEnabled`, `AuthFailed`, `NoPasswordUser`; those of the barrier.
pub(super) async fn authenticate(
    context: &Arc<NodeContext>,
    name: String,
    password: String,
) -> Result<String, Error> {
    let backend = context.active().ok_or(Error::Stopped)?.keys.backend();
    backend.barrier().await?;

    let users = backend.keys().users().clone();
    if !users.is_enabled() {
        return Err(Error::AuthNotEnabled);
    }
    let user = users.user(&name).ok_or(Error::AuthFailed)?;
    let stored = user.password.clone().ok_or(Error::NoPasswordUser)?;

    let PasswordHash { iterations, salt, hash } = stored;
    let iterations = NonZeroU32::new(iterations).ok_or(Error::AuthFailed)?;
    let verify = move || {
        pbkdf2::verify(pbkdf2::PBKDF2_HMAC_SHA256, iterations, &salt, password.as_bytes(), &hash)
    };
    run_hashing(context, verify).await?.map_err(|_| Error::AuthFailed)?;

    Ok(issue_token(&name, &stored, context.seams().clock.wall_ms() + TOKEN_VALID_MS))
}

/// Hashes a new password with a random salt.
pub(super) async fn hash_password(
    context: &Arc<NodeContext>,
    password: String,
) -> Result<PasswordHash, Error> {
    let mut salt = [0; 16];
    context.seams().random.fill(&mut salt);

    let derive = move || {
        let mut hash = [0; 32];
        pbkdf2::derive(
            pbkdf2::PBKDF2_HMAC_SHA256,
            ITERATIONS,
            &salt,
            password.as_bytes(),
            &mut hash,
        );
        PasswordHash { iterations: ITERATIONS.get(), salt, hash }
    };
    run_hashing(context, derive).await
}

#[cfg(test)]
mod tests {
    use quorate_keys::{Context, Keys, Rights, UserChange, Write};

    use super::*;

    #[test]
    fn the_common_name_is_found_among_other_attributes() {
        for (subject, name) in [
            ("CN=kube-apiserver", Some("kube-apiserver")),
            ("O=system:masters,CN=a\\,b+OU=c", Some("a,b")),
            ("O=x\\,CN=root", None),
            ("CN=,O=x", None),
        ] {
            assert_eq!(common_name(subject).as_deref(), name, "{subject}");
        }
    }

    #[test]
    fn a_token_ends_with_its_time_and_with_the_password() {
        let hash = |byte| PasswordHash { iterations: 1, salt: [0; 16], hash: [byte; 32] };
        let mut keys = Keys::new();
        let mut change = |change, zxid| {
            let context = Context { zxid, rights: &Rights::all(), quota_bytes: 0 };
            keys.write(&Write::Users(change), &context).expect("a valid change");
            keys.users().clone()
        };
        let users = change(UserChange::AddUser { name: "a.b".into(), password: Some(hash(1)) }, 7);

        let token = issue_token("a.b", &hash(1), 1000);
        assert_eq!(verify_token(&users, &token, 999), Some(("a.b".into(), 7)));
        assert_eq!(verify_token(&users, &token, 1000), None);
        assert_eq!(verify_token(&users, &token.replace(".1000.", ".2000."), 999), None);

        let users = change(UserChange::ChangePassword { name: "a.b".into(), password: hash(2) }, 8);
        assert_eq!(verify_token(&users, &token, 999), None);
    }
}
