//! Copies etcd's roles and users. Passwords can't be read from etcd, so the users get none.
//!
//! Not here: enabling authentication, which would lock the users out until they have passwords.

use quorate_cli::{
    exit::Outcome,
    keys::{Connection, EXISTS},
};
use quorate_etcd_proto::{
    authpb::UserAddOptions,
    etcdserverpb::{
        AuthRoleAddRequest, AuthRoleGetRequest, AuthRoleGetResponse,
        AuthRoleGrantPermissionRequest, AuthRoleListRequest, AuthRoleListResponse,
        AuthUserAddRequest, AuthUserGetRequest, AuthUserGetResponse, AuthUserGrantRoleRequest,
        AuthUserListRequest, AuthUserListResponse,
    },
};
use quorate_keys::ROOT;

/// Copies all roles and users. Returns what the operator still has to do, if there are users.
pub(super) async fn copy(source: &Connection, target: &Connection) -> Outcome<Option<String>> {
    let roles: AuthRoleListResponse =
        source.call("/etcdserverpb.Auth/RoleList", AuthRoleListRequest {}).await?;
    for role in roles.roles {
        copy_role(source, target, role).await?;
    }

    let users: AuthUserListResponse =
        source.call("/etcdserverpb.Auth/UserList", AuthUserListRequest {}).await?;
    for user in &users.users {
        copy_user(source, target, user).await?;
    }

    let advice = format!(
        "{} users were copied without their passwords, and authentication was not enabled. Set the \
         passwords with `etcdctl user passwd`, then run `etcdctl auth enable`.",
        users.users.len()
    );
    Ok((!users.users.is_empty()).then_some(advice))
}

/// Makes a change. If its user or role exists, an earlier attempt has made it.
async fn change(
    target: &Connection,
    method: &'static str,
    request: impl prost::Message + Clone + 'static,
) -> Outcome {
    match target.call::<_, ()>(method, request).await {
        Err(failure) if failure.name == EXISTS => Ok(()),
        done => done,
    }
}

async fn copy_role(source: &Connection, target: &Connection, name: String) -> Outcome {
    change(target, "/etcdserverpb.Auth/RoleAdd", AuthRoleAddRequest { name: name.clone() }).await?;
    if name == ROOT {
        return Ok(());
    }

    let request = AuthRoleGetRequest { role: name.clone() };
    let role: AuthRoleGetResponse = source.call("/etcdserverpb.Auth/RoleGet", request).await?;
    for permission in role.perm {
        let grant = AuthRoleGrantPermissionRequest { name: name.clone(), perm: Some(permission) };
        change(target, "/etcdserverpb.Auth/RoleGrantPermission", grant).await?;
    }
    Ok(())
}

async fn copy_user(source: &Connection, target: &Connection, name: &str) -> Outcome {
    let add = AuthUserAddRequest {
        name: name.into(),
        options: Some(UserAddOptions { no_password: true }),
        ..AuthUserAddRequest::default()
    };
    change(target, "/etcdserverpb.Auth/UserAdd", add).await?;

    let request = AuthUserGetRequest { name: name.into() };
    let user: AuthUserGetResponse = source.call("/etcdserverpb.Auth/UserGet", request).await?;
    for role in user.roles {
        let grant = AuthUserGrantRoleRequest { user: name.into(), role };
        change(target, "/etcdserverpb.Auth/UserGrantRole", grant).await?;
    }
    Ok(())
}
