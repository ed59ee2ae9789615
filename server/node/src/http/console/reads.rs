//! Reads that belong to no recipe: the caller's identity, ACLs, sessions.

use axum::{
    Json,
    extract::{Query, State},
};
use quorate_common::{
    audit::without_secret,
    json::{self, id, stat},
};
use serde::Deserialize;
use serde_json::{Value, json};

use super::{Answer, Console, Visitor, bad_request, client};
use crate::cluster::admin::{access, guard, service};

/// Number of sessions in a page.
const SESSIONS_PAGE: u32 = 200;

/// Returns who the caller is, and the secret that its changes have to repeat.
pub(super) async fn who_am_i(State(console): State<Console>, visitor: Visitor) -> Answer {
    let call = "/quorate.v1.Access/WhoAmI";
    let sender = guard::check(&console.context, &visitor.caller, &visitor.headers, call).await?;
    let about = access::describe(&console.context, &sender).await?;
    let grants = about
        .grants
        .iter()
        .map(|grant| json!({"permission": grant.permission, "path": grant.path}));
    Ok(Json(json!({
        "identities": sender.identities.iter().map(without_secret).collect::<Vec<_>>(),
        "roles": about.roles,
        "grants": grants.collect::<Vec<_>>(),
        "administrator": about.administrator,
        "grants_required": about.grants_required,
        "can_change": console.context.options().console,
        "csrf": &*console.csrf,
    })))
}

#[derive(Deserialize)]
pub(super) struct AclQuery {
    path: Option<String>,
}

/// Returns the ACL of a znode. Hashes of passwords are masked.
pub(super) async fn acl(
    State(console): State<Console>,
    visitor: Visitor,
    Query(query): Query<AclQuery>,
) -> Answer {
    let path = query.path.unwrap_or_else(|| "/".into());
    let (acl, about) = client::reader(&console.context, &visitor).await?.get_acl(&path).await?;
    Ok(Json(json!({"path": path, "acl": json::acl(&acl), "stat": stat(&about)})))
}

#[derive(Deserialize)]
pub(super) struct SessionsQuery {
    after: Option<String>,
    limit: Option<u32>,
}

/// Returns a page of the sessions, in order of their ids.
pub(super) async fn sessions(
    State(console): State<Console>,
    visitor: Visitor,
    Query(query): Query<SessionsQuery>,
) -> Answer {
    let call = "/quorate.v1.Cluster/ListSessions";
    guard::check(&console.context, &visitor.caller, &visitor.headers, call).await?;
    let after = query.after.as_deref().unwrap_or("0");
    let after = after
        .parse()
        .map_err(|_| bad_request(format!("after={after:?}: expected the id of a session")))?;
    let limit = query.limit.unwrap_or(SESSIONS_PAGE);
    let page = service::sessions(&*console.context.require_active()?, after, limit).await?;
    let sessions: Vec<Value> = page.sessions.iter().map(json::session).collect();
    Ok(Json(json!({"sessions": sessions, "more": page.more, "zxid": id(page.zxid)})))
}
