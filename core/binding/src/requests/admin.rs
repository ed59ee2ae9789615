//! Requests of the administration: members, sessions, and the components of recipes. Access has its
//! own (`access.rs`).
//!
//! They go to the cluster that the client is connected to, with its certificates and credentials,
//! or to `target`: another connection string.

use futures::FutureExt;
use quorate_client::{
    admin::{Admin, Instance, MemberReply, Plugin, SessionInfo},
    json::{known, members, status_value},
    model::{NodeId, PluginId, SessionId},
};
use serde_json::{Value, json};

use super::{Args, Handler, request, requests, to_json, with_options};
use crate::{
    client::Connection,
    values::{Failure, Result},
};

pub(super) fn admin(client: &Connection, args: &Args) -> Result<Admin> {
    let mut admin = match args.optional_text("target")? {
        Some(target) => Admin::new(&target)?,
        None => match client.options.tls.clone() {
            Some(tls) => Admin::with_tls(&client.target, tls.into_tls()?)?,
            None => Admin::new(&client.target)?,
        },
    };
    for (scheme, secret) in &client.options.credentials {
        admin = admin.credential(scheme, &String::from_utf8_lossy(secret));
    }
    Ok(with_options!(admin, args, "timeout_ms" duration timeout))
}

fn config(args: &Args) -> Result<String> {
    Ok(args.payload("config")?.map(|config| config.to_json()).unwrap_or_default())
}

requests! { NAMES, TABLE,
    "admin.status" => request!(|client, args| status_value(&admin(client, args)?.status().await?)),
    "admin.init" => request!(|client, args| {
        members(&admin(client, args)?.init(args.flag("single")?).await?.members)
    }),
    "admin.add_member" => request!(|client, args| {
        membership(
            &admin(client, args)?
                .add_member(&args.text("peer_address")?, args.flag("voter")?)
                .await?,
        )
    }),
    "admin.promote_member" => request!(|client, args| {
        membership(&admin(client, args)?.promote_member(node(args, "id")?).await?)
    }),
    "admin.remove_member" => request!(|client, args| {
        membership(&admin(client, args)?.remove_member(node(args, "id")?).await?)
    }),
    "admin.replace_member" => request!(|client, args| {
        membership(
            &admin(client, args)?.replace_member(node(args, "old")?, node(args, "new")?).await?,
        )
    }),
    "admin.transfer_leader" => request!(|client, args| {
        membership(
            &admin(client, args)?.transfer_leader(args.optional_number("to")?.map(NodeId)).await?,
        )
    }),
    "admin.join_token" => request!(|client, args| {
        let reply = admin(client, args)?.join_token().await?;
        json!({"join_token": reply.token, "valid_seconds": reply.valid_seconds})
    }),
    "admin.sessions" => request!(|client, args| {
        let after = SessionId(args.optional_number("after")?.unwrap_or(0));
        let limit = u32::try_from(args.optional_number("limit")?.unwrap_or(0)).unwrap_or(u32::MAX);
        let reply = admin(client, args)?.sessions(after, limit).await?;
        let to_value = |session: &SessionInfo| {
            json!({
                "session": session.id.to_string(),
                "timeout_ms": session.timeout_ms,
                "node": known(session.node),
                "ephemerals": session.ephemerals,
                "address": Some(&session.address).filter(|address| !address.is_empty()),
            })
        };
        json!({
            "sessions": reply.sessions.iter().map(to_value).collect::<Vec<_>>(),
            "more": reply.more,
        })
    }),
    "admin.close_session" => request!(|client, args| {
        admin(client, args)?.close_session(SessionId(args.number("session")?)).await?.0.to_string()
    }),
    "admin.standard_recipes" => request!(|client, args| {
        admin(client, args)?.standard_recipes().await?
    }),
    "admin.recipes" => request!(|client, args| {
        let reply =
            admin(client, args)?.list_recipes(args.optional_text("instance")?.as_deref()).await?;
        json!({
            "instances": reply.instances.iter().map(instance).collect::<Vec<_>>(),
            "components": reply.plugins.iter().map(component).collect::<Vec<_>>(),
        })
    }),
    "admin.install" => request!(|client, args| {
        // The path of a file, because components are too large for JSON.
        let file = args.text("file")?;
        let read = std::fs::read(&file);
        let bytes =
            read.map_err(|why| Failure::argument("file", &format!("{file} can't be read: {why}")))?;
        component(&admin(client, args)?.install(bytes).await?)
    }),
    "admin.uninstall" => request!(|client, args| {
        component(&admin(client, args)?.uninstall(plugin(args)?).await?)
    }),
    "admin.activate" => request!(|client, args| {
        instance(
            &admin(client, args)?
                .activate(&args.text("instance")?, plugin(args)?, config(args)?)
                .await?,
        )
    }),
    "admin.create_instance" => request!(|client, args| {
        instance(
            &admin(client, args)?
                .create_instance(&args.text("instance")?, &args.text("like")?, config(args)?)
                .await?,
        )
    }),
    "admin.wait_for_migration" => request!(|client, args| {
        instance(&admin(client, args)?.migrated(&args.text("instance")?, |_| {}).await?)
    }),
    "admin.rollback" => request!(|client, args| {
        instance(&admin(client, args)?.rollback(&args.text("instance")?).await?)
    }),
    "admin.suspend" => request!(|client, args| {
        instance(&admin(client, args)?.suspend(&args.text("instance")?).await?)
    }),
    "admin.resume" => request!(|client, args| {
        instance(&admin(client, args)?.resume(&args.text("instance")?).await?)
    }),
    "admin.deactivate" => request!(|client, args| {
        instance(&admin(client, args)?.deactivate(&args.text("instance")?).await?)
    }),
    "admin.remove_instance" => request!(|client, args| {
        instance(&admin(client, args)?.remove_instance(&args.text("instance")?).await?)
    }),
    "admin.namespaces" => request!(|client, args| {
        admin(client, args)?.namespaces().await?.into_keys().collect::<Vec<_>>()
    }),
    "admin.create_namespace" => request!(|client, args| {
        admin(client, args)?.create_namespace(&args.text("name")?).await.map(drop)?
    }),
    "admin.remove_namespace" => request!(|client, args| {
        admin(client, args)?.remove_namespace(&args.text("name")?).await.map(drop)?
    }),
}
pub(super) const ADMIN_NAMES: &[&str] = NAMES;
pub(super) const ADMIN_REQUESTS: &[(&str, Handler)] = TABLE;

fn node(args: &Args, name: &str) -> Result<NodeId> {
    Ok(NodeId(args.number(name)?))
}

fn plugin(args: &Args) -> Result<PluginId> {
    let text = args.text("component")?;
    PluginId::parse(&text)
        .ok_or_else(|| Failure::argument("component", &format!("{text:?} is not a component's id")))
}

fn membership(reply: &MemberReply) -> Value {
    json!({"leader": known(reply.leader), "members": members(&reply.members)})
}

fn instance(instance: &Instance) -> Value {
    json!({
        "instance": instance.name,
        "status": instance.status,
        "parked": instance.parked,
        "timers": instance.timers,
    })
}

fn component(plugin: &Plugin) -> Value {
    json!({
        "component": plugin.id,
        "name": plugin.name,
        "version": plugin.version,
        "bytes": plugin.bytes,
    })
}
