//! Keeps the keys of JWT issuers current.
//!
//! The keys are part of the replicated state, so they stay if their URL can't be reached, also over
//! restarts. The leader fetches them regularly, and any node when a token has an unknown key. Not
//! here: verifying tokens (`session/tokens.rs`).

use std::{sync::Weak, time::Duration};

use quorate_common::{error::RequestError, jwt};
use quorate_model::{Code, Identity};
use quorate_proto::v1;
use quorate_tree::{AccessOrder, access::Issuer};
use tokio::time::{Instant, sleep};

use super::access::carry_out;
use crate::node::{Active, NodeContext};

/// The name of this module in the log and in `log.level`.
const LOG_TARGET: &str = "quorate_server::cluster::issuers";

/// Time between two fetches of the leader.
const EVERY: Duration = Duration::from_secs(60);

/// Shortest time between two fetches for unknown keys. Anyone can send such tokens.
const PAUSE: Duration = Duration::from_secs(5);

/// When this node last fetched keys because of a token.
#[derive(Debug, Default)]
pub struct LastFetch(parking_lot::Mutex<Option<Instant>>);

/// Runs until the node closes.
pub async fn run(context: Weak<NodeContext>) {
    loop {
        sleep(EVERY).await;
        let Some(active) = context.upgrade().and_then(|context| context.active()) else { return };
        let is_leader = active.handle.leadership().borrow().is_leader;
        if is_leader {
            renew(&active, None).await;
        }
    }
}

/// Fetches the keys of a refused token's issuer if none of them has signed it, unless keys were
/// fetched a moment ago. Returns whether they have changed.
pub(super) async fn renew_for(active: &Active, token: &[u8], wall_ms: u64) -> bool {
    let is_paused = |last: &Option<Instant>| last.is_some_and(|last| last.elapsed() < PAUSE);
    if is_paused(&active.last_key_fetch.0.lock()) {
        return false;
    }

    // Tokens expire all the time. They must not delay the fetch for one with a new key.
    let Some(token) = jwt::Jwt::decode(token) else { return false };
    let may_have_new_key = |(_, issuer): (&str, &Issuer)| {
        !issuer.url.is_empty()
            && token.is_from(&issuer.issuer, &issuer.audience)
            && token.verify(&issuer.keys, wall_ms) == Ok(None)
    };
    let view = active.reader.view(Instant::now() + PAUSE).await;
    if !view.is_ok_and(|view| view.access().issuers().any(may_have_new_key)) {
        return false;
    }

    {
        let mut last = active.last_key_fetch.0.lock();
        if is_paused(&last) {
            return false;
        }
        *last = Some(Instant::now());
    }
    renew(active, Some(&token)).await
}

async fn renew(active: &Active, only_for: Option<&jwt::Jwt<'_>>) -> bool {
    let Ok(view) = active.reader.view(Instant::now() + PAUSE).await else { return false };
    let access = view.access().clone();
    drop(view);

    let issuers: Vec<_> = access.issuers().filter(|(_, issuer)| !issuer.url.is_empty()).collect();
    let mut has_changed = false;
    for (name, issuer) in issuers {
        if only_for.is_some_and(|token| !token.is_from(&issuer.issuer, &issuer.audience)) {
            continue;
        }
        let renewed = match jwt::fetch_keys(&issuer.url, &issuer.ca).await {
            Ok(keys) if keys == issuer.keys => continue,
            Ok(keys) => {
                let url = issuer.url.clone();
                let order = AccessOrder::RenewKeys { name: name.into(), url, keys };
                let by = [Identity::new("super", "")].into();
                carry_out(active, order, by).await.map_err(|error| error.to_string())
            }
            Err(why) => Err(why),
        };
        match renewed {
            Ok(()) => has_changed = true,
            Err(why) => tracing::warn!(target: LOG_TARGET, name, why, "an issuer keeps its keys"),
        }
    }
    has_changed
}

/// Checks the keys of a new issuer, or fetches them.
///
/// Errors: `BadArguments` if there are no usable keys.
pub(super) async fn load_keys(issuer: &mut Issuer) -> Result<(), RequestError> {
    let keys = match issuer.url.as_str() {
        "" => jwt::read_keys(&issuer.keys).map_err(|why| format!("the file of keys: {why}")),
        url => jwt::fetch_keys(url, &issuer.ca).await,
    };
    issuer.keys = keys.map_err(|why| RequestError::new(Code::BadArguments, why))?;
    Ok(())
}

pub(super) fn message_of((name, issuer): (&str, &Issuer)) -> v1::Issuer {
    let Issuer { issuer, audience, keys, url, ca, claims } = issuer.clone();
    v1::Issuer { name: name.into(), issuer, audience, keys, url, ca, claims }
}
