//! Changes of a znode and of everything below it, as server-sent events.
//!
//! | event | data |
//! |---|---|
//! | `ready` | the zxid from which on every change is reported |
//! | `change` | zxid, kind and path of a change that the caller may see, and the znode's stat |
//! | `resync` | changes may have been missed: read again |
//! | `refused` | the stream has ended, and why; for example because the token was revoked |
//!
//! `after` continues a stream after a zxid. Browsers read it by `fetch`, because `EventSource`
//! can't send credentials.

use std::{convert::Infallible, time::Duration};

use axum::{
    extract::{Query, State},
    response::{
        IntoResponse, Response,
        sse::{Event, KeepAlive, Sse},
    },
};
use futures::{StreamExt, stream};
use quorate_client::{Error, WatchItem};
use quorate_common::json::{id, stat};
use quorate_model::{EventKind, Zxid};
use serde::Deserialize;
use serde_json::{Value, json};

use super::{Console, Refused, Visitor, bad_request, client};

/// Interval of comments in a stream without events, by which both sides notice that the other has
/// gone.
const KEEP_ALIVE: Duration = Duration::from_secs(15);

#[derive(Deserialize)]
pub(super) struct ChangesQuery {
    path: Option<String>,
    after: Option<String>,
}

fn event(name: &str, data: &Value) -> Event {
    Event::default().event(name).data(data.to_string())
}

fn kind(kind: EventKind) -> &'static str {
    match kind {
        EventKind::Created => "created",
        EventKind::Deleted => "deleted",
        EventKind::DataChanged => "data",
        EventKind::ChildrenChanged => "children",
        EventKind::AclChanged => "acl",
        EventKind::Emitted => "event",
    }
}

fn event_of(item: Result<WatchItem, Error>) -> Event {
    match item {
        Ok(WatchItem::Event { event: change, .. }) => {
            let data = json!({
                "zxid": id(change.zxid.0),
                "kind": kind(change.kind),
                "path": change.path,
                "stat": stat(&change.stat),
            });
            event("change", &data)
        }
        Ok(WatchItem::Resync { zxid }) => event("resync", &json!({"zxid": id(zxid.0)})),
        Err(error) => {
            let Refused(error) = error.into();
            event("refused", &json!({"code": error.code.name(), "detail": error.detail}))
        }
    }
}

/// Starts a stream of changes.
pub(super) async fn changes(
    State(console): State<Console>,
    visitor: Visitor,
    Query(query): Query<ChangesQuery>,
) -> Result<Response, Refused> {
    let client = client::reader(&console.context, &visitor).await?;
    let path = query.path.as_deref().unwrap_or("/");
    // Any client may watch, but gets only events that its permissions allow. Silence would not say
    // which one is missing.
    client.exists(path).await?;

    let mut watching = client.watch(path).recursive().acl_events();
    if let Some(after) = &query.after {
        let zxid =
            after.parse().map_err(|_| bad_request(format!("after={after:?}: expected a zxid")))?;
        watching = watching.from(Zxid(zxid));
    }
    let watch = watching.await?;

    let ready = event("ready", &json!({"zxid": id(watch.established().0)}));
    let closing = console.context.closing().clone().cancelled_owned();
    let events = stream::iter([ready])
        .chain(watch.map(event_of))
        .take_until(closing)
        .map(Ok::<_, Infallible>);
    // Without this header, nginx would keep events back until its buffer is full.
    let unbuffered = [("x-accel-buffering", "no")];
    Ok((unbuffered, Sse::new(events).keep_alive(KeepAlive::new().interval(KEEP_ALIVE)))
        .into_response())
}
