//! Access: who the caller is; tokens, grants, roles and issuers; the audit log.
//!
//! Not here: any check of permissions. The service `Access` makes them, as for the command line.

use std::time::Duration;

use axum::{
    Json,
    extract::{Query, State},
};
use futures::TryStreamExt;
use quorate_client::admin::{Admin, Holder, Issuer, Token, identity_text};
use quorate_common::audit::without_secret;
use quorate_model::access::{Grant, Permission};
use quorate_proto::v1;
use serde::Deserialize;
use serde_json::{Value, json};

use super::{Answer, Console, Refused, Visitor, bad_request, client, writes::Change};
use crate::cluster::admin::{access, guard};

/// Number of entries of the audit log that are shown.
const AUDIT_ENTRIES: u32 = 200;

/// Returns who the caller is, and the secret that its changes have to repeat.
pub(super) async fn who_am_i(State(console): State<Console>, visitor: Visitor) -> Answer {
    let call = "/quorate.v1.Access/WhoAmI";
    let sender = guard::check(&console.context, &visitor.caller, &visitor.headers, call).await?;
    let about = access::describe(&console.context, &sender).await?;
    Ok(Json(json!({
        "identities": sender.identities.iter().map(without_secret).collect::<Vec<_>>(),
        "roles": about.roles,
        "grants": grants(&about.grants),
        "administrator": about.administrator,
        "grants_required": about.grants_required,
        "can_change": console.context.options().console,
        "csrf": &*console.csrf,
    })))
}

fn grants(grants: &[v1::Grant]) -> Value {
    grants.iter().map(|grant| json!({"permission": grant.permission, "path": grant.path})).collect()
}

/// Lists all tokens, grants, roles and issuers, and the permissions that exist.
pub(super) async fn list(State(console): State<Console>, visitor: Visitor) -> Answer {
    let all = client::admin(&console.context, &visitor)?.access().await?;

    let holder = |holder: &Holder| {
        let identity = identity_text(holder.identity.as_ref());
        json!({"identity": identity, "grants": grants(&holder.grants), "roles": holder.roles})
    };
    let token = |token: &Token| {
        json!({
            "name": token.name,
            "grants": grants(&token.grants),
            "expires_ms": Some(token.expires_ms).filter(|ms| *ms > 0),
            "note": token.note,
        })
    };
    let issuer = |known: &Issuer| {
        let Issuer { name, issuer, audience, url, .. } = known;
        json!({"name": name, "issuer": issuer, "audience": audience, "url": url})
    };

    Ok(Json(json!({
        "grants_required": all.grants_required,
        "holders": all.holders.iter().map(holder).collect::<Value>(),
        "tokens": all.tokens.iter().map(token).collect::<Value>(),
        "issuers": all.issuers.iter().map(issuer).collect::<Value>(),
        "permissions": Permission::each().map(Permission::name).collect::<Value>(),
    })))
}

#[derive(Deserialize)]
pub(super) struct TestQuery {
    identity: String,
    /// As on the command line, such as `read:/shop`.
    grant: String,
}

/// Returns whether an identity has a grant.
pub(super) async fn test(
    State(console): State<Console>,
    visitor: Visitor,
    Query(query): Query<TestQuery>,
) -> Answer {
    let grant = parse_grant(&query.grant)?;
    let admin = client::admin(&console.context, &visitor)?;
    let tested = admin.test_access(Some(&query.identity), &grant).await?;
    Ok(Json(json!({
        "granted": tested.granted,
        "grants_required": tested.grants_required,
        "acl_refuses": tested.acl_refuses,
    })))
}

/// Returns the last entries of this node's audit log, oldest first.
pub(super) async fn audit(State(console): State<Console>, visitor: Visitor) -> Answer {
    let admin = client::admin(&console.context, &visitor)?;
    let lines: Vec<String> = admin.audit(AUDIT_ENTRIES, false).await?.try_collect().await?;
    let entries: Value =
        lines.iter().flat_map(|line| serde_json::from_str::<Value>(line)).collect();
    Ok(Json(json!({"entries": entries})))
}

/// A change of access. Grants are written as on the command line.
#[derive(Deserialize)]
#[serde(tag = "action", rename_all = "kebab-case")]
pub(super) enum Order {
    CreateToken { name: String, grants: Vec<String>, days: Option<u32>, note: String },
    RevokeToken { name: String },
    Grant { identity: String, grant: String },
    Revoke { identity: String, grant: String },
    CreateRole { name: String, grants: Vec<String> },
    RemoveRole { name: String },
    GiveRole { name: String, identity: String },
    TakeRole { name: String, identity: String },
    AddIssuer { name: String, issuer: String, audience: String, url: String, keys: String },
    RemoveIssuer { name: String },
}

/// Changes tokens, grants, roles or issuers. Only the answer for a new token has content: its
/// secret.
pub(super) async fn change(change: Change<Order>) -> Answer {
    let admin = client::admin(&change.console.context, &change.visitor)?;
    carry_out(&admin, change.request).await.map(Json)
}

async fn carry_out(admin: &Admin, order: Order) -> Result<Value, Refused> {
    let changed = match order {
        Order::CreateToken { name, grants, days, note } => {
            let valid = days.map(|days| Duration::from_secs(u64::from(days) * 86_400));
            let created = admin.create_token(&name, &new_grants(&grants)?, valid, &note).await?;
            return Ok(json!({"secret": created.secret}));
        }
        Order::RevokeToken { name } => admin.revoke_token(&name).await,
        Order::Grant { identity, grant } => admin.grant(&identity, &new_grants(&[grant])?).await,
        Order::Revoke { identity, grant } => admin.revoke(&identity, &[parse_grant(&grant)?]).await,
        Order::CreateRole { name, grants } => admin.create_role(&name, &new_grants(&grants)?).await,
        Order::RemoveRole { name } => admin.remove_role(&name).await,
        Order::GiveRole { name, identity } => admin.give_role(&name, &identity).await,
        Order::TakeRole { name, identity } => admin.take_role(&name, &identity).await,
        Order::AddIssuer { name, issuer, audience, url, keys } => {
            admin
                .add_issuer(Issuer { name, issuer, audience, url, keys, ..Issuer::default() })
                .await
        }
        Order::RemoveIssuer { name } => admin.remove_issuer(&name).await,
    };
    changed?;
    Ok(json!({}))
}

fn parse_grant(text: &str) -> Result<Grant, Refused> {
    text.parse::<Grant>().map_err(|why| bad_request(why.to_string()))
}

/// Parses grants, and refuses those that would never allow anything.
fn new_grants(texts: &[String]) -> Result<Vec<Grant>, Refused> {
    let parse = |text: &String| {
        let grant = parse_grant(text)?;
        grant.check_can_match().map_err(|why| bad_request(why.to_string()))?;
        Ok(grant)
    };
    texts.iter().map(parse).collect()
}
