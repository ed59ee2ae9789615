//! Sessions, with what they hold. All of it needs the permission `sessions`.

use axum::{
    Json,
    extract::{Path, Query, State},
};
use quorate_common::{
    error::RequestError,
    json::{self, id},
};
use quorate_model::{Code, SessionId};
use quorate_proto::v1;
use serde::Deserialize;
use serde_json::{Value, json};

use super::{Answer, Console, Refused, Visitor, parse_id, writes::Change};
use crate::cluster::admin::{guard, service};

/// Number of sessions in a page.
const SESSIONS_PAGE: u32 = 200;

/// Number of ephemeral znodes that are named for each session of a page, and for a single session.
const HOLDS_IN_PAGE: usize = 4;
const HOLDS_OF_ONE: usize = 500;

const SESSION_ID: &str = "the id of a session";

#[derive(Deserialize)]
pub(super) struct SessionsQuery {
    after: Option<String>,
    limit: Option<u32>,
}

/// Returns a page of the sessions, in order of their ids.
pub(super) async fn list(
    State(console): State<Console>,
    visitor: Visitor,
    Query(query): Query<SessionsQuery>,
) -> Answer {
    let after = parse_id(query.after.as_deref().unwrap_or("0"), SESSION_ID)?;
    let page = page(&console, &visitor, after, query.limit.unwrap_or(SESSIONS_PAGE)).await?;
    let sessions = rows(&console, &page.sessions, HOLDS_IN_PAGE).await?;
    Ok(Json(json!({"sessions": sessions, "more": page.more, "zxid": id(page.zxid)})))
}

/// Returns one session.
pub(super) async fn one(
    State(console): State<Console>,
    visitor: Visitor,
    Path(session): Path<String>,
) -> Answer {
    let session = parse_id(&session, SESSION_ID)?;
    let mut page = page(&console, &visitor, session.saturating_sub(1), 1).await?;
    page.sessions.retain(|found| found.id == session);

    let row = rows(&console, &page.sessions, HOLDS_OF_ONE).await?.pop();
    let ended = || RequestError::new(Code::UnknownSession, format!("session {session} has ended"));
    Ok(Json(row.ok_or_else(ended)?))
}

async fn page(
    console: &Console,
    visitor: &Visitor,
    after: u64,
    limit: u32,
) -> Result<v1::ListSessionsReply, Refused> {
    let call = "/quorate.v1.Cluster/ListSessions";
    guard::check(&console.context, &visitor.caller, &visitor.headers, call).await?;
    Ok(service::sessions(&*console.context.require_active()?, after, limit).await?)
}

/// Returns each session with up to `limit` of its ephemeral znodes.
async fn rows(
    console: &Console,
    sessions: &[v1::SessionInfo],
    limit: usize,
) -> Result<Vec<Value>, Refused> {
    let ids = sessions.iter().map(|session| SessionId(session.id)).collect();
    let paths = service::ephemerals(&*console.context.require_active()?, ids, limit).await?;

    let row = |(session, paths): (&v1::SessionInfo, Vec<String>)| {
        let mut row = json::session(session);
        row["holds"] = paths.into();
        row
    };
    Ok(sessions.iter().zip(paths).map(row).collect())
}

#[derive(Deserialize)]
pub(super) struct Close {
    session: String,
}

/// Ends a session.
pub(super) async fn close(change: Change<Close>) -> Answer {
    let Change { console: Console { context, .. }, visitor, request, .. } = &change;
    let session = SessionId(parse_id(&request.session, SESSION_ID)?);

    let call = "/quorate.v1.Cluster/CloseSession";
    let sender = guard::check(context, &visitor.caller, &visitor.headers, call).await?;
    let closed = service::close_session(&*context.require_active()?, session).await;
    let refused = closed.as_ref().err().map(|error| error.code);
    let about = format!("session {session}");
    guard::log_call(context, &visitor.caller, Some(&sender), call, (&about, refused));

    Ok(Json(json!({"session": id(session.0), "zxid": id(closed?)})))
}
