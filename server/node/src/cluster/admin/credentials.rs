//! Closes connections whose credentials are no longer valid: an expired token or certificate, a
//! revoked certificate.
//!
//! Their requests are refused from that moment on; this is for clients that send no requests but
//! have watches. Revoked tokens are part of the replicated state, and their connections are closed
//! when that is applied (`session/deliver.rs`); this closes those that were being opened at that
//! moment.

use std::{
    sync::{Arc, Weak},
    time::Duration,
};

use quorate_tree::access::{JWT, TOKEN};
use tokio::time::Instant;

use crate::{
    node::{Active, NodeContext},
    session::registry::Registry,
};

/// Time between two checks.
const EVERY: Duration = Duration::from_millis(500);

/// Runs until the node closes.
pub async fn run(context: Weak<NodeContext>, registry: Arc<Registry>) {
    let mut tick = tokio::time::interval(EVERY);
    tick.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);

    // The generation of the TLS files, and the newest connection that was checked with them.
    let mut checked_generation = None;
    let mut newest_checked = 0;
    loop {
        tick.tick().await;
        let Some(context) = context.upgrade() else { return };
        let wall_ms = context.seams().clock.wall_ms();

        // After a reload of the files, a certificate that was trusted may no longer be.
        let endpoint = context.tls().client();
        let generation = endpoint.as_ref().map(|endpoint| endpoint.generation());
        let changed =
            checked_generation.replace(generation).is_some_and(|before| before != generation);
        if changed && let Some(active) = context.active() {
            active.flags.check_credentials();
        }
        if changed {
            newest_checked = 0;
        }

        for connection in registry.connections() {
            // A new connection may have made its handshake before the files were read again.
            let is_unchecked = connection.id > newest_checked;
            newest_checked = newest_checked.max(connection.id);

            if connection.is_expired(wall_ms) {
                connection.close_unauthenticated(
                    "the token or the certificate of this connection has expired; connect with a \
                     new one",
                );
            } else if is_unchecked
                && let (Some(endpoint), Some(certificate)) = (&endpoint, connection.certificate())
                && let Err(why) = endpoint.trusts(certificate)
            {
                connection.close_unauthenticated(&format!(
                    "the certificate of this connection is not accepted any more: {why}"
                ));
            }
        }

        if let Some(active) = context.active() {
            close_revoked(&active, wall_ms).await;
        }
    }
}

/// Closes the connections whose tokens are no longer valid.
async fn close_revoked(active: &Active, wall_ms: u64) {
    let mut holders = Vec::new();
    for connection in active.registry.connections() {
        let logged = connection.logged();
        if logged.iter().any(|identity| [TOKEN, JWT].contains(&&*identity.scheme))
            && !connection.outbox.is_closed()
        {
            holders.push((connection, logged));
        }
    }
    if holders.is_empty() {
        return;
    }

    // The view is taken after the identities, so that it knows all of their tokens.
    let Ok(view) = active.reader.view(Instant::now() + EVERY).await else { return };
    for (connection, logged) in holders {
        if logged.iter().any(|identity| view.access().is_revoked(identity, wall_ms)) {
            connection.close_unauthenticated("the token was revoked; connect with another one");
        }
    }
}
