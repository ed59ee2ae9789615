//! What a client may do with the keys of etcd's API: the sum of etcd's roles and Quorate's grants.
//!
//! Keys need permissions if AuthEnable was called, or if the cluster requires grants. Without
//! either, every client can create etcd's users. So no such user, not even `root`, ever gets a
//! permission for the cluster: only its grants for keys count. Not here: how a client authenticates
//! (`server/node/src/keys/auth.rs`), and what each request needs (`core/keys`).

use quorate_keys::{Allowed, Caller, Error, KeyRange, PermissionKind, ROOT, Rights, User, Users};
use quorate_model::{Identity, access::Permission};

use crate::{
    state::{State, query::View},
    znodes::access::{Access, ETCD, named},
};

/// The scheme by which a node vouches that its configuration lets a client administrate. That gives
/// it no keys, just as it gives no znodes.
pub const ADMINISTRATOR: &str = "administrator";

impl State {
    /// Returns what a client may do with the keys.
    ///
    /// Errors: `InvalidToken` if its token or password has ended.
    pub fn key_rights(&self, caller: &Caller) -> Result<Rights, Error> {
        rights(&self.access, self.keys().users(), caller, self.wall_ms())
    }
}

impl View {
    /// Returns the same as [`State::key_rights`].
    pub fn key_rights(&self, caller: &Caller) -> Result<Rights, Error> {
        rights(&self.access, self.keys().users(), caller, self.wall_ms)
    }
}

fn rights(access: &Access, users: &Users, caller: &Caller, wall_ms: u64) -> Result<Rights, Error> {
    if caller.identities.iter().any(|identity| access.is_revoked(identity, wall_ms)) {
        return Err(Error::InvalidToken);
    }

    let identities = named(&caller.identities.as_slice().into());
    let has_scheme = |scheme| identities.iter().any(|identity| identity.scheme == scheme);
    if has_scheme("super") {
        return Ok(Rights::all());
    }

    let is_granted = |permission| access.grants(&identities, permission, "/");
    let administrates = |permission| has_scheme(ADMINISTRATOR) || is_granted(permission);
    let has_backup = administrates(Permission::Backup);
    let has_members = administrates(Permission::Members);
    if !users.is_enabled() && !access.is_required() {
        return Ok(Rights { has_backup, has_members, ..Rights::all() });
    }

    let user = user_of(users, caller)?;
    let has_root_role = user.is_some_and(|user| user.roles.contains(ROOT));
    let as_user = caller.user.iter().map(|name| Identity::new(ETCD, name));
    let with_user: Vec<Identity> = identities.iter().cloned().chain(as_user).collect();

    let allowed = |permission, kind| {
        let prefixes = access.key_prefixes(&with_user, permission);
        if has_root_role || prefixes.iter().any(String::is_empty) {
            return Allowed::Everything;
        }
        let granted = prefixes.iter().map(|prefix| KeyRange::prefix(prefix.as_bytes()));
        Allowed::ranges(granted.chain(ranges_of_roles(users, user, kind)).collect())
    };
    let read = allowed(Permission::ReadKeys, PermissionKind::Read);
    let write = allowed(Permission::WriteKeys, PermissionKind::Write);

    let is_empty = |allowed: &Allowed| *allowed == Allowed::Ranges(Vec::new());
    let has_credential = caller.user.is_some() || has_scheme("token") || has_scheme("digest");
    Ok(Rights {
        is_root: write == Allowed::Everything,
        is_anonymous: !has_credential && is_empty(&read) && is_empty(&write),
        manages_users: match access.is_required() {
            true => administrates(Permission::Access),
            false => has_root_role || is_granted(Permission::Access),
        },
        read,
        write,
        has_backup,
        has_members,
    })
}

/// Returns the caller's user, if it has one whose roles count.
fn user_of<'a>(users: &'a Users, caller: &Caller) -> Result<Option<&'a User>, Error> {
    let user = caller.user.as_deref().and_then(|name| users.user(name));
    let user = user.filter(|_| users.is_enabled());

    let current_version = user.map(|user| user.password_version);
    if caller.password_version.is_some() && caller.password_version != current_version {
        return Err(Error::InvalidToken);
    }
    Ok(user)
}

/// Returns the ranges in which a user's roles allow reading, or writing.
fn ranges_of_roles(
    users: &Users,
    user: Option<&User>,
    kind: PermissionKind,
) -> impl Iterator<Item = KeyRange> {
    let roles = user.into_iter().flat_map(|user| &user.roles).filter_map(|name| users.role(name));
    roles
        .flat_map(|role| role.permissions())
        .filter(move |permission| [kind, PermissionKind::ReadWrite].contains(&permission.kind))
        .map(|permission| permission.range)
}
