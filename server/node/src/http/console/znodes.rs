//! Znodes: their ACLs, and creating, changing and deleting them.
//!
//! A flag set is changed only with the checks and the history of `flags.rs`. Not here: reading data
//! and children (`http/mod.rs`).

use axum::{
    Json,
    extract::{Query, State},
};
use base64::{Engine, engine::general_purpose::STANDARD};
use quorate_common::json::{self, stat};
use quorate_flags::FLAGS_ROOT;
use quorate_model::namespace;
use serde::Deserialize;
use serde_json::json;

use super::{Answer, Console, Refused, Visitor, bad_request, client, flags, writes::Change};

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

/// Returns the namespace, and the rest of the path, of a znode that is `/flags` or below it.
fn in_flags(path: &str) -> Option<(Option<&str>, &str)> {
    let name = namespace::of_znode(path);
    let inside = path.strip_prefix(&name.map(namespace::root).unwrap_or_default())?;
    let rest = inside.strip_prefix(FLAGS_ROOT)?;
    let rest = if rest.is_empty() { rest } else { rest.strip_prefix('/')? };
    Some((name, rest))
}

fn refuse_flags(path: &str) -> Result<(), Refused> {
    if in_flags(path).is_none() {
        return Ok(());
    }
    Err(bad_request(format!(
        "{path} belongs to the feature flags, which are checked and have a history; use the screen \
         Flags"
    )))
}

#[derive(Deserialize)]
pub(super) struct Create {
    path: String,
    data: String,
}

/// Creates a persistent znode whose parent exists.
pub(super) async fn create(change: Change<Create>) -> Answer {
    refuse_flags(&change.request.path)?;
    change
        .make(|client, Create { path, data }| async move {
            client.create(&path, data).await?;
            Ok(json!({"path": path}))
        })
        .await
}

#[derive(Deserialize)]
pub(super) struct Set {
    path: String,
    data: String,
    /// `utf8` or `base64`.
    encoding: String,
    /// The version that the user has seen; without it, any.
    version: Option<i32>,
}

/// Sets the data of a znode. Those of a flag set are published as its new version.
pub(super) async fn set(change: Change<Set>) -> Answer {
    let Set { path, data, encoding, .. } = &change.request;
    let data = match encoding.as_str() {
        "utf8" => data.clone().into_bytes(),
        "base64" => STANDARD
            .decode(data)
            .map_err(|error| bad_request(format!("data is not base64: {error}")))?,
        other => return Err(bad_request(format!("encoding {other:?}: expected utf8 or base64"))),
    };

    let path = path.clone();
    if let Some((namespace, set)) = in_flags(&path)
        && quorate_flags::is_set_name(set)
    {
        let console = change.console.clone();
        let publish = |client, Set { version, .. }| async move {
            flags::publish_znode(&console, client, set, data.into(), version).await
        };
        let Json(about) = change.make_in(namespace, publish).await?;
        return Ok(Json(json!({"path": path, "stat": about})));
    }

    refuse_flags(&path)?;
    change
        .make(|client, Set { path, version, .. }| async move {
            let about = client.set(&path, data).version(version.unwrap_or(-1)).await?;
            Ok(json!({"path": path, "stat": stat(&about)}))
        })
        .await
}

#[derive(Deserialize)]
pub(super) struct Delete {
    path: String,
    /// The version that the user has seen. Without it, the znode is deleted with all below it.
    version: Option<i32>,
}

/// Deletes a znode.
pub(super) async fn delete(change: Change<Delete>) -> Answer {
    refuse_flags(&change.request.path)?;
    change
        .make(|client, Delete { path, version }| async move {
            let deleted = match version {
                Some(version) => client.delete(&path).version(version).await.map(|()| 1),
                None => client.delete_tree(&path).await,
            };
            Ok(json!({"path": path, "deleted": deleted?}))
        })
        .await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flags_are_recognised_in_all_namespaces() {
        assert_eq!(in_flags("/flags"), Some((None, "")));
        assert_eq!(in_flags("/flags/.history/app"), Some((None, ".history/app")));
        assert_eq!(in_flags("/quorate/namespaces/prod/flags/app"), Some((Some("prod"), "app")));
        for path in ["/", "/flagstaff", "/shop/flags", "/quorate/namespaces/flags", ""] {
            assert_eq!(in_flags(path), None, "{path}");
        }
    }
}
