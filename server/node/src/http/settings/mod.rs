//! The settings of users over HTTP: `POST /v1/settings/{app}/sync`, `/erase`, `/users` and
//! `/devices`.
//!
//! docs/settings-protocol.md describes the messages. The routes are on the HTTP port, on the
//! listener for devices, and on the client port, so that the SDKs need no second address. A request
//! needs the permission `settings` for its document, also while it waits.
//!
//! Not here: merging (`core/settings`), rate limits (`http/devices.rs`).

pub mod exchange;
mod service;

use std::{sync::Arc, time::Duration};

use axum::{
    Extension, Json, Router,
    body::{Body, to_bytes},
    extract::{ConnectInfo, Path, State},
    http::{HeaderMap, StatusCode, header},
    response::{IntoResponse, Response},
    routing::post,
};
use quorate_client::settings::protocol::{
    DEFAULT_USER, Id, SyncRequest, SyncResponse, check_app, check_user,
};
use quorate_common::{access::explain, audit, auth::Caller, error::RequestError};
use quorate_model::{
    Answer, Code, Identity, ListChildren, Read, Zxid,
    access::{Grant, Permission, escape_subject, unescape_subject},
    namespace::RECIPES_ROOT,
};
use quorate_settings::{DOCUMENTS, RECIPES, Request, SCHEMAS};
use quorate_tree::{Subject, View, access::issuer_and_subject};
use serde_json::{Value, json};
use tokio::time::{Instant, sleep_until, timeout};

use crate::{
    cluster::admin::access::{Requester, requester},
    node::{Active, NodeContext},
};
use exchange::{Exchange, Stored};
pub use service::Service;

/// The standard instance.
const INSTANCE: &str = "settings";

/// Greatest size of a request, in bytes.
const BODY_MAX_BYTES: usize = 512 * 1024;

/// Time for a request to arrive, and for this node to catch up.
const DEADLINE: Duration = Duration::from_secs(10);

/// Longest wait for a change.
const WAIT_MAX: Duration = Duration::from_secs(60);

/// Calls for one request. One is repeated if it had too little fuel, or if other devices have
/// changed the document since the check against the schema.
const ATTEMPTS_MAX: usize = 8;

/// Users in one page.
const PAGE_MAX: u32 = 1_000;

/// Returns the routes, for a router of any state.
pub(super) fn router<S: Clone + Send + Sync + 'static>(node: Arc<NodeContext>) -> Router<S> {
    Router::new().route("/v1/settings/{app}/{action}", post(handle)).with_state(node)
}

/// Returns the response for a request that was not carried out.
pub(super) fn refuse(error: RequestError) -> Response {
    let status = match error.code {
        Code::AuthFailed => Some(StatusCode::UNAUTHORIZED),
        Code::Throttled => Some(StatusCode::TOO_MANY_REQUESTS),
        _ => None,
    };
    let mut response = super::refuse(error);
    *response.status_mut() = status.unwrap_or(response.status());
    response
}

/// The sender of a request, if its listener has checked the token already.
#[derive(Clone)]
pub(super) struct Authenticated(pub(super) Result<Requester, RequestError>);

/// Returns the sender of a request. The body isn't read yet, so strangers on the internet can't
/// fill the memory with theirs.
async fn authenticate(
    node: &NodeContext,
    caller: &Caller,
    headers: &HeaderMap,
    known: Option<Extension<Authenticated>>,
) -> Result<Requester, RequestError> {
    let sender = match known {
        Some(Extension(Authenticated(sender))) => sender?,
        None => requester(node, caller, headers).await?,
    };
    if caller.is_device() && sender.identities.is_empty() {
        return Err(needs_token());
    }
    Ok(sender)
}

fn needs_token() -> RequestError {
    RequestError::new(Code::AuthFailed, "the request needs a token: Authorization: Bearer TOKEN")
}

async fn handle(
    State(node): State<Arc<NodeContext>>,
    ConnectInfo(caller): ConnectInfo<Caller>,
    Path((app, action)): Path<(String, String)>,
    known: Option<Extension<Authenticated>>,
    headers: HeaderMap,
    body: Body,
) -> Response {
    let answered = async {
        let sender = authenticate(&node, &caller, &headers, known).await;
        let sender = sender.inspect_err(|error| log(&node, &caller, &[], "", Some(error.code)))?;

        let body = read_body(&headers, body).await?;
        let call = Call::new(&node, caller, sender, app, &body)?;
        match action.as_str() {
            "sync" => Ok(Json(call.sync(body).await?).into_response()),
            "erase" => Ok(Json(call.erase().await?).into_response()),
            "users" => Ok(Json(call.users(body["after"].as_str()).await?).into_response()),
            "devices" => Ok(Json(call.devices().await?).into_response()),
            _ => {
                let text = "the actions are sync, erase, users and devices";
                Err(RequestError::new(Code::NotFound, text))
            }
        }
    };
    answered.await.unwrap_or_else(refuse)
}

fn bad_request(text: impl Into<String>) -> RequestError {
    RequestError::new(Code::BadArguments, text.into())
}

async fn read_body(headers: &HeaderMap, body: Body) -> Result<Value, RequestError> {
    // A web page can send other types without asking first.
    let kind = headers.get(header::CONTENT_TYPE).and_then(|kind| kind.to_str().ok());
    if !kind.is_some_and(|kind| kind.starts_with("application/json")) {
        return Err(bad_request("the header Content-Type must be application/json"));
    }

    let read = timeout(DEADLINE, to_bytes(body, BODY_MAX_BYTES)).await;
    let late = |_| RequestError::new(Code::OperationTimeout, "the request took more than 10 s");
    let bytes = read.map_err(late)?.map_err(|_| {
        RequestError::new(Code::TooLarge, format!("a request has up to {BODY_MAX_BYTES} bytes"))
    })?;
    match serde_json::from_slice(&bytes) {
        Ok(body @ Value::Object(_)) => Ok(body),
        Ok(_) => Err(bad_request("expected a JSON object")),
        Err(why) => Err(bad_request(format!("expected JSON: {why}"))),
    }
}

/// One authenticated request.
struct Call<'a> {
    node: &'a NodeContext,
    active: Arc<Active>,
    caller: Caller,
    sender: Requester,
    app: String,
    /// The name of the user's znode, and its segment in grants.
    user: String,
}

impl<'a> Call<'a> {
    fn new(
        node: &'a NodeContext,
        caller: Caller,
        sender: Requester,
        app: String,
        body: &Value,
    ) -> Result<Self, RequestError> {
        let active = node.require_active()?;
        let subject = sender.identities.iter().find_map(issuer_and_subject);
        let user = match &body["user"] {
            Value::Null => subject.map_or(DEFAULT_USER, |(_, subject)| subject),
            user => user.as_str().ok_or_else(|| bad_request("`user` must be text"))?,
        };
        check_app(&app).and(check_user(user)).map_err(|(_, text)| bad_request(text))?;
        let user = escape_subject(user);
        Ok(Self { node, active, caller, sender, app, user })
    }

    fn granted_path(&self) -> String {
        format!("/{}/{}", self.app, self.user)
    }

    /// Returns a view in which the sender has the permission for a path. A grant may be so new that
    /// this node has to catch up first.
    async fn permitted_view(&self, path: &str) -> Result<Arc<View>, RequestError> {
        let reader = &self.active.reader;
        let deadline = Instant::now() + DEADLINE;
        let view = reader.view(deadline).await?;
        if self.check(&view, path).is_ok() {
            return Ok(view);
        }

        reader.barrier(deadline).await?;
        let view = reader.view(deadline).await?;
        let refused = |error: &RequestError| {
            log(self.node, &self.caller, &self.sender.identities, path, Some(error.code));
        };
        self.check(&view, path).inspect_err(refused).map(|()| view)
    }

    fn check(&self, view: &View, path: &str) -> Result<(), RequestError> {
        self.sender.check_credentials(view.access(), self.node.seams().clock.wall_ms())?;

        // The user of a JWT needs a grant even while other clients don't.
        let identities = &self.sender.identities;
        let needs_grant = view.access().is_required()
            || self.caller.is_device()
            || identities.iter().any(|identity| issuer_and_subject(identity).is_some());
        if !needs_grant || view.access().grants(identities, Permission::Settings, path) {
            return Ok(());
        }
        if identities.is_empty() {
            return Err(needs_token());
        }
        let missing = Grant { permission: Permission::Settings, path: path.into() };
        Err(RequestError::new(Code::NoAuth, explain(identities, Some(&missing), path)))
    }

    /// Returns the instance that has the app's documents.
    fn instance(&self, view: &View) -> String {
        let own = view.peek_data(&format!("{RECIPES_ROOT}/{INSTANCE}/{RECIPES}/{}", self.app));
        own.map_or(INSTANCE.into(), |name| String::from_utf8_lossy(name).into_owned())
    }

    fn folder(&self, view: &View) -> String {
        format!("{RECIPES_ROOT}/{}/{DOCUMENTS}/{}", self.instance(view), self.app)
    }

    fn now_ms(&self) -> i64 {
        i64::try_from(self.active.stamper.tick_ms()).unwrap_or(i64::MAX)
    }

    fn stored<'v>(&self, view: &'v View) -> Stored<'v> {
        let path = format!("{}/{}", self.folder(view), self.user);
        let stat = view.peek(&path);
        Stored {
            zxid: view.zxid().0,
            time_ms: self.now_ms(),
            version: stat.map_or(0, |stat| stat.mzxid.0),
            created: stat.map_or(0, |stat| stat.czxid.0),
            data: view.peek_data(&path).unwrap_or_default(),
        }
    }

    /// Returns the version and the JSON of the app's schema.
    fn schema<'v>(&self, view: &'v View) -> Option<(Zxid, &'v [u8])> {
        let path = format!("{RECIPES_ROOT}/{INSTANCE}/{SCHEMAS}/{}", self.app);
        Some((view.peek(&path)?.mzxid, view.peek_data(&path)?))
    }

    async fn sync(&self, body: Value) -> Result<SyncResponse, RequestError> {
        let request: SyncRequest =
            serde_json::from_value(body).map_err(|why| bad_request(why.to_string()))?;
        let cluster = format!("{:032x}", self.active.handle.cluster());
        let mut exchange = Exchange::new(request, &cluster, self.now_ms())?;

        let request = exchange.request();
        let has_changes = !request.changes.is_empty();
        let waits = !has_changes && request.wait_ms > 0;
        // A node that is behind the device would take the document for an erased one.
        if self.active.reader.zxid() < Zxid(request.version.0) || !has_changes && !waits {
            self.active.reader.barrier(Instant::now() + DEADLINE).await?;
        }

        if has_changes {
            self.commit(&mut exchange).await?;
        } else if waits {
            self.wait(request).await?;
        }

        let view = self.permitted_view(&self.granted_path()).await?;
        let mut response = exchange.response(self.stored(&view))?;
        if let Some((version, json)) = self.schema(&view) {
            response.schema_version = Id(version.0);
            if response.schema_version != exchange.request().schema_version {
                response.schema = serde_json::from_slice(json).ok();
            }
        }
        Ok(response)
    }

    async fn commit(&self, exchange: &mut Exchange) -> Result<(), RequestError> {
        let service = &self.active.settings;
        for _ in 0..ATTEMPTS_MAX {
            let view = self.permitted_view(&self.granted_path()).await?;
            let instance = self.instance(&view);
            let mut expected = None;
            if let Some((version, json)) = self.schema(&view) {
                let stored = self.stored(&view);
                exchange.check_schema(&*service.schema(version, json)?, stored)?;
                expected = Some(stored.version);
            }
            drop(view);

            let arguments =
                Request { app: &self.app, user: &self.user, expected, ..exchange.arguments() };
            let reply = service.call(&instance, "sync", arguments.encode()).await;
            if reply.as_ref().is_err_and(|error| error.code == Code::OutOfFuel) {
                exchange.reduce();
                continue;
            }

            let reply = reply?;
            self.catch_up().await?;
            if reply["outdated"] != true {
                return Ok(());
            }
        }
        Err(RequestError::new(Code::Overloaded, "other devices change these settings; try again"))
    }

    /// Waits until views show the last call. Its reply can be faster than its view.
    async fn catch_up(&self) -> Result<(), RequestError> {
        self.view_at(self.active.settings.last_zxid()).await
    }

    async fn view_at(&self, zxid: Zxid) -> Result<(), RequestError> {
        let reader = &self.active.reader;
        let mut viewed = reader.viewed();
        let published = async {
            loop {
                viewed.mark_unchanged();
                if reader.view_at(zxid).is_some() || viewed.changed().await.is_err() {
                    return;
                }
            }
        };
        timeout(DEADLINE, published).await.map_err(|_| Code::Behind.into())
    }

    /// Waits until the document has another version than the device, or the time is over.
    async fn wait(&self, request: &SyncRequest) -> Result<(), RequestError> {
        let wall_ms = self.node.seams().clock.wall_ms();
        let valid_ms = self.sender.expires_ms.saturating_sub(wall_ms).saturating_add(1);
        let end =
            Instant::now() + Duration::from_millis(request.wait_ms.min(valid_ms)).min(WAIT_MAX);

        let granted = self.granted_path();
        let folder = self.folder(&*self.permitted_view(&granted).await?);
        let mut waiter = self.active.waiting.add(format!("{folder}/{}", self.user));
        // Entries that are being applied now may have missed the waiter.
        let (applied, done) = tokio::sync::oneshot::channel();
        self.active.handle.on_state(Box::new(move |state| {
            let _ = applied.send(state.last_zxid());
        }));
        let mut zxid = done.await.map_err(|_| RequestError::from(Code::Closing))?;

        loop {
            self.view_at(zxid).await?;
            if self.stored(&*self.permitted_view(&granted).await?).version != request.version.0 {
                return Ok(());
            }
            tokio::select! {
                changed = waiter.changed() => zxid = changed,
                () = self.node.closing().cancelled() => return Err(Code::Closing.into()),
                () = sleep_until(end) => break,
            }
        }

        // A node without a leader would never report a change.
        if self.active.reader.in_service() { Ok(()) } else { Err(Code::NoLeader.into()) }
    }

    async fn erase(&self) -> Result<Value, RequestError> {
        let path = self.granted_path();
        let instance = self.instance(&*self.permitted_view(&path).await?);
        let args = json!({"app": self.app, "user": self.user}).to_string();
        let reply = self.active.settings.call(&instance, "erase", args.into()).await?;
        log(self.node, &self.caller, &self.sender.identities, &path, None);
        Ok(reply)
    }

    async fn devices(&self) -> Result<Value, RequestError> {
        self.active.reader.barrier(Instant::now() + DEADLINE).await?;
        let view = self.permitted_view(&self.granted_path()).await?;
        self.stored(&view).devices()
    }

    async fn users(&self, after: Option<&str>) -> Result<Value, RequestError> {
        self.active.reader.barrier(Instant::now() + DEADLINE).await?;
        let view = self.permitted_view(&format!("/{}", self.app)).await?;
        let list = ListChildren {
            path: self.folder(&view),
            after: after.map(escape_subject),
            limit: PAGE_MAX,
            ..ListChildren::default()
        };

        let node = Subject { session: None, identities: [Identity::new("super", "")].into() };
        let Ok(Answer::Children { entries, more, .. }) = view.query(&node, &Read::Children(list))
        else {
            return Ok(json!({"users": [], "more": false}));
        };
        let users: Vec<_> = entries.iter().map(|entry| unescape_subject(&entry.name)).collect();
        Ok(json!({"users": users, "more": more}))
    }
}

/// Writes a refusal or an erasure to the audit log.
fn log(
    node: &NodeContext,
    caller: &Caller,
    identities: &[Identity],
    path: &str,
    refused: Option<Code>,
) {
    let (event, action) = match refused {
        None => (audit::Event::Admin, "settings erase"),
        Some(Code::NoAuth) => (audit::Event::Denied, "settings"),
        Some(_) => (audit::Event::AuthFailed, "settings"),
    };
    let address = &*caller.address;
    let entry = audit::Entry { event, identities, address, action, path, refused, zxid: Zxid(0) };
    node.meters().audit.log(entry);
}
