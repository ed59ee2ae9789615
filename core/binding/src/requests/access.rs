//! Requests about access: grants, roles, tokens, the audit log.
//!
//! Identities and grants are texts, as the command line has them: `x509:CN=billing`,
//! `write:/billing`. Not here: connecting (`admin.rs`).

use futures::{FutureExt, TryStreamExt};
use quorate_client::{
    admin::{Holder, Token, grant_text, identity_text},
    model::access::Grant,
};
use serde_json::{Value, json};

use super::{Args, Handler, admin::admin, request, requests, to_json};
use crate::{
    client::Connection,
    values::{Failure, Result},
};

fn grant(text: &str) -> Result<Grant> {
    text.parse().map_err(|why: quorate_client::model::access::GrantError| {
        Failure::argument("grant", &why.to_string())
    })
}

fn grants(args: &Args) -> Result<Vec<Grant>> {
    args.texts("grants")?.unwrap_or_default().iter().map(|text| grant(text)).collect()
}

/// 0 stands for no end.
fn expiry(expires_ms: u64) -> Option<u64> {
    Some(expires_ms).filter(|ms| *ms > 0)
}

fn holder(holder: &Holder) -> Value {
    json!({
        "identity": identity_text(holder.identity.as_ref()),
        "grants": holder.grants.iter().map(grant_text).collect::<Vec<_>>(),
        "roles": holder.roles,
    })
}

fn token(token: &Token) -> Value {
    json!({
        "name": token.name,
        "grants": token.grants.iter().map(grant_text).collect::<Vec<_>>(),
        "expires_ms": expiry(token.expires_ms),
        "note": token.note,
    })
}

requests! { NAMES, TABLE,
    "admin.who_am_i" => request!(|client, args| {
        let result = admin(client, args)?.who_am_i().await?;
        let identities = result.identities.iter().map(|identity| identity_text(Some(identity)));
        json!({
            "identities": identities.collect::<Vec<_>>(),
            "grants": result.grants.iter().map(grant_text).collect::<Vec<_>>(),
            "roles": result.roles,
            "administrator": result.administrator,
            "grants_required": result.grants_required,
        })
    }),
    "admin.access" => request!(|client, args| {
        let result = admin(client, args)?.access().await?;
        json!({
            "grants_required": result.grants_required,
            "holders": result.holders.iter().map(holder).collect::<Vec<_>>(),
            "tokens": result.tokens.iter().map(token).collect::<Vec<_>>(),
        })
    }),
    "admin.test_access" => request!(|client, args| {
        let identity = args.optional_text("identity")?;
        let wanted = grant(&args.text("grant")?)?;
        let result = admin(client, args)?.test_access(identity.as_deref(), &wanted).await?;
        json!({
            "granted": result.granted,
            "grants_required": result.grants_required,
            "acl_refuses": result.acl_refuses,
        })
    }),
    "admin.require_grants" => request!(|client, args| {
        admin(client, args)?.require_grants(args.flag("required")?).await?.0.to_string()
    }),
    "admin.grant" => request!(|client, args| {
        admin(client, args)?.grant(&args.text("identity")?, &grants(args)?).await?.0.to_string()
    }),
    "admin.revoke" => request!(|client, args| {
        admin(client, args)?.revoke(&args.text("identity")?, &grants(args)?).await?.0.to_string()
    }),
    "admin.create_role" => request!(|client, args| {
        admin(client, args)?.create_role(&args.text("role")?, &grants(args)?).await?.0.to_string()
    }),
    "admin.remove_role" => request!(|client, args| {
        admin(client, args)?.remove_role(&args.text("role")?).await?.0.to_string()
    }),
    "admin.give_role" => request!(|client, args| {
        admin(client, args)?
            .give_role(&args.text("role")?, &args.text("identity")?)
            .await?
            .0
            .to_string()
    }),
    "admin.take_role" => request!(|client, args| {
        admin(client, args)?
            .take_role(&args.text("role")?, &args.text("identity")?)
            .await?
            .0
            .to_string()
    }),
    "admin.create_token" => request!(|client, args| {
        let valid = args.duration("valid_ms")?;
        let note = args.optional_text("note")?.unwrap_or_default();
        let created = admin(client, args)?
            .create_token(&args.text("name")?, &grants(args)?, valid, &note)
            .await?;
        json!({"secret": created.secret, "expires_ms": expiry(created.expires_ms)})
    }),
    "admin.revoke_token" => request!(|client, args| {
        admin(client, args)?.revoke_token(&args.text("name")?).await?.0.to_string()
    }),
    "admin.audit" => request!(|client, args| {
        let last = u32::try_from(args.optional_number("last")?.unwrap_or(0)).unwrap_or(u32::MAX);
        let lines: Vec<String> =
            admin(client, args)?.audit(last, false).await?.try_collect().await?;
        lines.iter().filter_map(|line| serde_json::from_str(line).ok()).collect::<Vec<Value>>()
    }),
}
pub(super) const ACCESS_NAMES: &[&str] = NAMES;
pub(super) const ACCESS_REQUESTS: &[(&str, Handler)] = TABLE;
