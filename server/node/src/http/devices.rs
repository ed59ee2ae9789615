//! The listener for devices on the internet, and the settings on the client port.
//!
//! The listener serves settings and OFREP, and nothing else. Only a token identifies a client here,
//! never its address, and every request needs a grant. Each identity has a rate limit, and all
//! together have one. Clients without a token have a second one, so that they can't use up that of
//! the users. A refusal is delayed, so that a connection can't send many of them.
//!
//! Not here: the answers (`settings/`, `flags/ofrep.rs`).

use std::{collections::HashMap, io, sync::Arc, time::Duration};

use axum::{
    Router,
    extract::{ConnectInfo, Request, State},
    http::{HeaderValue, StatusCode, header},
    middleware::{self, Next},
    response::{IntoResponse, Response},
};
use futures::Stream;
use parking_lot::Mutex;
use quorate_common::{
    auth::{Caller, of_address},
    error::RequestError,
    listener::{self, Accepted, Peers},
    tls::{ApplicationProtocol, TlsEndpoint},
};
use quorate_model::{Code, Identity};
use quorate_seam::Listener;
use tokio::time::{Instant, sleep};

use super::{
    flags::{ofrep, origins},
    mark_forwarded, server, settings,
};
use crate::{
    cluster::admin::access::{Requester, requester},
    node::{NodeContext, descriptors},
};

/// How long a refusal is delayed.
const REFUSAL_DELAY: Duration = Duration::from_millis(250);

/// A rate may be exceeded by the requests of this time, at once.
const BURST: Duration = Duration::from_secs(5);

/// The time up to which each identity, and all together, have used their rate.
struct Rates {
    users: HashMap<Arc<[Identity]>, Instant>,
    all_users: Instant,
    all_anonymous: Instant,
    swept: Instant,
}

struct Limiter {
    node: Arc<NodeContext>,
    rates: Mutex<Rates>,
}

impl Limiter {
    /// Counts a request. One that its own limit refuses doesn't count for all.
    fn admit(&self, caller: &Caller, sender: &Requester) -> Result<(), RequestError> {
        // Clients without a token are limited by their address.
        let is_anonymous = sender.identities.is_empty();
        let identities: Arc<[Identity]> = match is_anonymous {
            true => [of_address(&caller.address)].into(),
            false => sender.identities.clone(),
        };

        let limits = &self.node.options().devices;
        let now = Instant::now();
        let mut rates = self.rates.lock();
        if now > rates.swept + BURST {
            rates.users.retain(|_, used| *used > now);
            rates.swept = now;
        }

        let next = |used: Instant, rate: u32, key: &str| {
            let next = used.max(now) + Duration::from_secs(1) / rate.max(1);
            let text = || format!("more than {rate} requests per second ({key}); try again later");
            (next <= now + BURST)
                .then_some(next)
                .ok_or_else(|| RequestError::new(Code::Throttled, text()))
        };
        let used = rates.users.get(&identities).copied().unwrap_or(now);
        let is_shared = is_anonymous && limits.behind_proxy;
        let own = if is_shared { now } else { next(used, limits.user_rate, "devices.user_rate")? };
        let all = if is_anonymous { &mut rates.all_anonymous } else { &mut rates.all_users };
        *all = next(*all, limits.total_rate, "devices.total_rate")?;
        rates.users.insert(identities, own);
        Ok(())
    }
}

async fn limit(
    State(limiter): State<Arc<Limiter>>,
    ConnectInfo(caller): ConnectInfo<Caller>,
    mut request: Request,
    next: Next,
) -> Response {
    // The route reports a token that isn't valid.
    let sender = requester(&limiter.node, &caller, request.headers()).await;
    let admitted = sender.as_ref().map_or(Ok(()), |sender| limiter.admit(&caller, sender));
    request.extensions_mut().insert(settings::Authenticated(sender));

    let mut response = match admitted {
        Ok(()) => next.run(request).await,
        Err(error) => settings::refuse(error),
    };
    if response.status() == StatusCode::TOO_MANY_REQUESTS {
        response.headers_mut().insert(header::RETRY_AFTER, HeaderValue::from_static("1"));
    }
    response
}

async fn delay_refusals(request: Request, next: Next) -> Response {
    let response = next.run(request).await;
    if response.status().is_client_error() {
        sleep(REFUSAL_DELAY).await;
    }
    response
}

/// Serves the listener for devices until the node closes.
pub async fn serve(
    node: Arc<NodeContext>,
    listener: Box<dyn Listener>,
    tls_endpoint: Option<Arc<TlsEndpoint>>,
) {
    let now = Instant::now();
    let rates =
        Mutex::new(Rates { users: HashMap::new(), all_users: now, all_anonymous: now, swept: now });
    let limiter = Arc::new(Limiter { node: node.clone(), rates });
    let app = settings::router(node.clone())
        .merge(ofrep::routes(node.clone()))
        .layer(middleware::from_fn_with_state(limiter, limit))
        .layer(middleware::from_fn_with_state(node.clone(), origins::answer))
        .layer(middleware::from_fn(delay_refusals));

    let meters = node.meters().clone();
    // Devices must leave descriptors for the other clients, too.
    let reserved = 2 * descriptors::reserved_from_clients(node.options());
    let protocol = ApplicationProtocol::Http1;
    let peers = if node.options().devices.behind_proxy { Peers::Proxies } else { Peers::Clients };
    let accepted = listener::connections_from(
        peers,
        listener,
        tls_endpoint,
        protocol,
        meters.clone(),
        reserved,
    );
    let limit = node.options().devices.connections;
    server::serve_accepted(
        accepted,
        (limit, meters),
        app,
        node.closing().clone(),
        Caller::of_device,
    )
    .await;
}

/// Serves settings on the connections of the client port that speak HTTP/1.
pub async fn serve_client_port(
    node: Arc<NodeContext>,
    accepted: impl Stream<Item = io::Result<Accepted>>,
) {
    // This port doesn't check the header Host, so no web page may use it.
    let refuse_pages = async |request: Request, next: Next| {
        if request.headers().contains_key(header::ORIGIN) {
            return (StatusCode::FORBIDDEN, "web pages use the HTTP port\n").into_response();
        }
        next.run(request).await
    };
    let app: Router = settings::router(node.clone())
        .layer(middleware::map_request(mark_forwarded))
        .layer(middleware::from_fn(refuse_pages));

    let limit = (node.options().connections_max, node.meters().clone());
    server::serve_accepted(accepted, limit, app, node.closing().clone(), |caller| caller).await;
}
