//! Determines who publishes a flag set, and which grants are missing.
//!
//! Not here: granting them (`access.rs`).

use quorate_client::{
    Client,
    model::access::{Grant, Permission},
};
use quorate_common::audit::without_secret;

use super::history::Set;
use crate::{
    Globals, access, context,
    exit::{Exit, Failure, Outcome},
};

/// Returns the identities that the client has proved. If the cluster only knows an address, returns
/// the local user and host.
pub(super) async fn current_identity(client: &Client) -> Outcome<String> {
    let proven = proven_identities(client).await?;
    if !proven.is_empty() {
        return Ok(proven.join(" "));
    }
    let user = ["USER", "LOGNAME"]
        .iter()
        .find_map(|name| std::env::var(name).ok().filter(|user| !user.is_empty()));
    let user = user.unwrap_or_else(|| format!("uid-{}", rustix::process::getuid().as_raw()));
    Ok(format!("{user}@{}", rustix::system::uname().nodename().to_string_lossy()))
}

/// Returns the identities that a client has proved, without those that follow from its address.
async fn proven_identities(client: &Client) -> Outcome<Vec<String>> {
    let identities = client.who_am_i().await?;
    let proven =
        identities.iter().filter(|identity| !["ip", "world"].contains(&identity.scheme.as_str()));
    Ok(proven.map(without_secret).collect())
}

/// If grants for the set or its history are missing, replaces a refusal by an error that names
/// them.
pub(super) async fn explained<T>(
    globals: &Globals,
    set: &Set,
    needed: &[Permission],
    done: Outcome<T>,
) -> Outcome<T> {
    let Err(failure) = done else { return done };
    if failure.exit != Exit::Denied {
        return Err(failure);
    }
    let (Ok(admin), Ok(target)) = (access::admin(globals), context::target(globals)) else {
        return Err(failure);
    };

    let namespace = target.namespace.trim_end_matches('/');
    let mut missing = Vec::new();
    for path in [set.path(), set.history("")] {
        for permission in needed {
            let Ok(grant) = Grant::new(*permission, &format!("{namespace}{path}")) else {
                continue;
            };
            match admin.test_access(None, &grant).await {
                Ok(result) if result.grants_required && !result.granted => missing.push(grant),
                _ => {}
            }
        }
    }

    if missing.is_empty() {
        return Err(failure);
    }

    let grants: Vec<String> = missing.iter().map(Grant::to_string).collect();
    let grants = format!("these grants for {}: {}", set.name, grants.join(", "));
    let Grant { permission, path } = &missing[0];
    let text = match proven_identities(&set.client).await.unwrap_or_default().last() {
        Some(identity) => format!(
            "{identity} needs {grants}. An administrator can add them, for example with `quorate \
             access grant {identity} {permission} {path}`"
        ),
        None => format!("this needs {grants}. Connect with a token or a certificate that has them"),
    };
    Err(Failure { text, ..failure })
}
