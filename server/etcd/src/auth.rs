//! The service Auth: etcd's users and roles.
//!
//! A password is hashed before it is proposed, so it never enters the log. Not here: what a user
//! may do (`core/tree`), and tokens (the node).

use quorate_etcd_proto::{
    Status,
    authpb::{self, permission::Type},
    etcdserverpb::{self as pb, ResponseHeader},
};
use quorate_keys::{
    Error, KeyRange, PasswordHash, Permission, PermissionKind, ROOT, UserChange, Write,
};

use crate::call::Call;

async fn apply(call: &Call, change: UserChange) -> Result<Option<ResponseHeader>, Error> {
    let written = call.write(Write::Users(change)).await?;
    Ok(Some(call.header(written.revision)))
}

/// Hashes a password. The permission is checked first, because that takes much time.
async fn hash(call: &Call, password: String, hashed: &str) -> Result<PasswordHash, Error> {
    call.latest().await?.1.check_users()?;
    if password.is_empty() && !hashed.is_empty() {
        let text = "hashes of etcd's passwords can't be used: send the password";
        return Err(Error::Refused(text.to_owned()));
    }
    call.backend().hash_password(password).await
}

pub(crate) async fn status(
    call: Call,
    _: pb::AuthStatusRequest,
) -> Result<pb::AuthStatusResponse, Status> {
    call.backend().barrier().await?;
    let keys = call.backend().keys();
    Ok(pb::AuthStatusResponse {
        header: Some(call.header(keys.revision())),
        enabled: keys.users().is_enabled(),
        auth_revision: keys.users().revision(),
    })
}

pub(crate) async fn authenticate(
    call: Call,
    request: pb::AuthenticateRequest,
) -> Result<pb::AuthenticateResponse, Status> {
    call.backend().barrier().await?;
    let token = call.backend().authenticate(request.name, request.password).await?;
    Ok(pb::AuthenticateResponse { header: call.current_header(), token })
}

pub(crate) async fn enable(
    call: Call,
    _: pb::AuthEnableRequest,
) -> Result<pb::AuthEnableResponse, Status> {
    let change = UserChange::Enable;
    Ok(pb::AuthEnableResponse { header: apply(&call, change).await? })
}

pub(crate) async fn disable(
    call: Call,
    _: pb::AuthDisableRequest,
) -> Result<pb::AuthDisableResponse, Status> {
    let change = UserChange::Disable;
    Ok(pb::AuthDisableResponse { header: apply(&call, change).await? })
}

pub(crate) async fn add_user(
    call: Call,
    request: pb::AuthUserAddRequest,
) -> Result<pb::AuthUserAddResponse, Status> {
    let password = match request.options {
        Some(options) if options.no_password => None,
        _ => Some(hash(&call, request.password, &request.hashed_password).await?),
    };
    let change = UserChange::AddUser { name: request.name, password };
    Ok(pb::AuthUserAddResponse { header: apply(&call, change).await? })
}

pub(crate) async fn delete_user(
    call: Call,
    request: pb::AuthUserDeleteRequest,
) -> Result<pb::AuthUserDeleteResponse, Status> {
    let change = UserChange::DeleteUser { name: request.name };
    Ok(pb::AuthUserDeleteResponse { header: apply(&call, change).await? })
}

pub(crate) async fn change_password(
    call: Call,
    request: pb::AuthUserChangePasswordRequest,
) -> Result<pb::AuthUserChangePasswordResponse, Status> {
    let password = hash(&call, request.password, &request.hashed_password).await?;
    let change = UserChange::ChangePassword { name: request.name, password };
    Ok(pb::AuthUserChangePasswordResponse { header: apply(&call, change).await? })
}

pub(crate) async fn grant_role(
    call: Call,
    request: pb::AuthUserGrantRoleRequest,
) -> Result<pb::AuthUserGrantRoleResponse, Status> {
    let change = UserChange::GrantRole { user: request.user, role: request.role };
    Ok(pb::AuthUserGrantRoleResponse { header: apply(&call, change).await? })
}

pub(crate) async fn revoke_role(
    call: Call,
    request: pb::AuthUserRevokeRoleRequest,
) -> Result<pb::AuthUserRevokeRoleResponse, Status> {
    let change = UserChange::RevokeRole { user: request.name, role: request.role };
    Ok(pb::AuthUserRevokeRoleResponse { header: apply(&call, change).await? })
}

pub(crate) async fn add_role(
    call: Call,
    request: pb::AuthRoleAddRequest,
) -> Result<pb::AuthRoleAddResponse, Status> {
    let change = UserChange::AddRole { name: request.name };
    Ok(pb::AuthRoleAddResponse { header: apply(&call, change).await? })
}

pub(crate) async fn delete_role(
    call: Call,
    request: pb::AuthRoleDeleteRequest,
) -> Result<pb::AuthRoleDeleteResponse, Status> {
    let change = UserChange::DeleteRole { name: request.role };
    Ok(pb::AuthRoleDeleteResponse { header: apply(&call, change).await? })
}

pub(crate) async fn grant_permission(
    call: Call,
    request: pb::AuthRoleGrantPermissionRequest,
) -> Result<pb::AuthRoleGrantPermissionResponse, Status> {
    let granted = request.perm.ok_or(Error::PermissionNotGiven)?;
    let kind = match granted.perm_type.try_into().or(Err(Error::InvalidAuthManagement))? {
        Type::Read => PermissionKind::Read,
        Type::Write => PermissionKind::Write,
        Type::Readwrite => PermissionKind::ReadWrite,
    };
    let permission =
        Permission { kind, range: KeyRange { key: granted.key, end: granted.range_end } };

    let change = UserChange::GrantPermission { role: request.name, permission };
    Ok(pb::AuthRoleGrantPermissionResponse { header: apply(&call, change).await? })
}

pub(crate) async fn revoke_permission(
    call: Call,
    request: pb::AuthRoleRevokePermissionRequest,
) -> Result<pb::AuthRoleRevokePermissionResponse, Status> {
    let range = KeyRange { key: request.key, end: request.range_end };
    let change = UserChange::RevokePermission { role: request.role, range };
    Ok(pb::AuthRoleRevokePermissionResponse { header: apply(&call, change).await? })
}

/// Returns the roles of a user. Every user may read its own.
pub(crate) async fn user(
    call: Call,
    request: pb::AuthUserGetRequest,
) -> Result<pb::AuthUserGetResponse, Status> {
    let (keys, rights) = call.latest().await?;
    if call.caller().await?.user.as_ref() != Some(&request.name) {
        rights.check_users()?;
    }

    let user = keys.users().user(&request.name).ok_or(Error::UserNotFound)?;
    let roles = user.roles.iter().cloned().collect();
    Ok(pb::AuthUserGetResponse { header: Some(call.header(keys.revision())), roles })
}

/// Returns the permissions of a role. Every user may read those of its own roles.
pub(crate) async fn role(
    call: Call,
    request: pb::AuthRoleGetRequest,
) -> Result<pb::AuthRoleGetResponse, Status> {
    let (keys, rights) = call.latest().await?;
    let user = call.caller().await?.user.as_ref().and_then(|name| keys.users().user(name));
    if !user.is_some_and(|user| user.roles.contains(&request.role)) {
        rights.check_users()?;
    }

    let role = keys.users().role(&request.role).ok_or(Error::RoleNotFound)?;
    let perm = if request.role == ROOT {
        let range = KeyRange { key: Default::default(), ..KeyRange::all() };
        vec![to_message(Permission { kind: PermissionKind::ReadWrite, range })]
    } else {
        role.permissions().map(to_message).collect()
    };
    Ok(pb::AuthRoleGetResponse { header: Some(call.header(keys.revision())), perm })
}

fn to_message(permission: Permission) -> authpb::Permission {
    let kind = match permission.kind {
        PermissionKind::Read => Type::Read,
        PermissionKind::Write => Type::Write,
        PermissionKind::ReadWrite => Type::Readwrite,
    };
    let KeyRange { key, end } = permission.range;
    authpb::Permission { perm_type: kind.into(), key, range_end: end }
}

pub(crate) async fn users(
    call: Call,
    _: pb::AuthUserListRequest,
) -> Result<pb::AuthUserListResponse, Status> {
    let (keys, rights) = call.latest().await?;
    rights.check_users()?;

    let users = keys.users().users().map(|(name, _)| name.to_owned()).collect();
    Ok(pb::AuthUserListResponse { header: Some(call.header(keys.revision())), users })
}

pub(crate) async fn roles(
    call: Call,
    _: pb::AuthRoleListRequest,
) -> Result<pb::AuthRoleListResponse, Status> {
    let (keys, rights) = call.latest().await?;
    rights.check_users()?;

    let roles = keys.users().roles().map(|(name, _)| name.to_owned()).collect();
    Ok(pb::AuthRoleListResponse { header: Some(call.header(keys.revision())), roles })
}
