//! [`Users`]: etcd's users and roles, and whether authentication is enabled.
//!
//! They concern only the key space: the role `root` is no administrator of the cluster. Not here:
//! hashing passwords and signing tokens, which the node does outside apply.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use bytes::Bytes;
use imbl::OrdMap;
use serde::{Deserialize, Serialize};

use crate::{Error, KeyRange, term};

/// The name of the user and of the role that may do everything with keys.
pub const ROOT: &str = "root";

/// Greatest length of the name of a user or a role, and of each end of a permitted range, in bytes.
pub const NAME_MAX_BYTES: usize = 1024;

/// Greatest number of users, and of roles.
pub const USERS_MAX: usize = 10_000;

/// Greatest number of roles of one user.
pub const ROLES_OF_USER_MAX: usize = 100;

/// Greatest number of permissions of one role.
pub const PERMISSIONS_OF_ROLE_MAX: usize = 1000;

/// A password as PBKDF2 with HMAC-SHA-256.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PasswordHash {
    /// The number of rounds.
    pub iterations: u32,
    /// Random bytes.
    pub salt: [u8; 16],
    /// The result.
    pub hash: [u8; 32],
}

/// What a role may do with a range of keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum PermissionKind {
    /// Reading and watching.
    Read,
    /// Putting and deleting.
    Write,
    /// Both.
    ReadWrite,
}

/// One permission of a role.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Permission {
    /// What is allowed.
    pub kind: PermissionKind,
    /// The keys.
    pub range: KeyRange,
}

/// One of etcd's users.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct User {
    /// `None` if it can only authenticate with a certificate.
    pub password: Option<PasswordHash>,
    /// The entry that has set the password. A token names it, and ends when it changes.
    pub password_version: u64,
    /// The names of its roles.
    pub roles: BTreeSet<String>,
}

/// One of etcd's roles.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Role {
    /// By first key and end.
    permissions: BTreeMap<(Bytes, Bytes), PermissionKind>,
}

impl Role {
    /// Its permissions, in the order of their first keys.
    pub fn permissions(&self) -> impl Iterator<Item = Permission> {
        self.permissions.iter().map(|((key, end), kind)| Permission {
            kind: *kind,
            range: KeyRange { key: key.clone(), end: end.clone() },
        })
    }
}

/// A change of users or roles.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum UserChange {
    /// From now on, keys need permissions.
    Enable,
    /// Keys need no permissions, unless the cluster requires grants.
    Disable,
    /// Creates a user.
    AddUser {
        /// Its name.
        name: String,
        /// `None` for a user who can only authenticate with a certificate.
        password: Option<PasswordHash>,
    },
    /// Deletes a user.
    DeleteUser {
        /// Its name.
        name: String,
    },
    /// Sets a user's password, and ends its tokens.
    ChangePassword {
        /// The user.
        name: String,
        /// The new password.
        password: PasswordHash,
    },
    /// Gives a user a role.
    GrantRole {
        /// The user.
        user: String,
        /// The role.
        role: String,
    },
    /// Removes a role from a user.
    RevokeRole {
        /// The user.
        user: String,
        /// The role.
        role: String,
    },
    /// Creates a role.
    AddRole {
        /// Its name.
        name: String,
    },
    /// Deletes a role, and removes it from all users.
    DeleteRole {
        /// Its name.
        name: String,
    },
    /// Gives a role a permission, or replaces the one that it has for the same range.
    GrantPermission {
        /// The role.
        role: String,
        /// The permission.
        permission: Permission,
    },
    /// Removes the permission that a role has for exactly this range.
    RevokePermission {
        /// The role.
        role: String,
        /// The range.
        range: KeyRange,
    },
}

impl UserChange {
    pub(crate) fn validate(&self) -> Result<(), Error> {
        let (what, bytes) = match self {
            Self::AddUser { name, .. } | Self::AddRole { name } => ("name", name.len()),
            Self::GrantPermission { permission: Permission { range, .. }, .. } => {
                ("key", range.key.len().max(range.end.len()))
            }
            _ => return Ok(()),
        };
        if bytes > NAME_MAX_BYTES {
            return Err(Error::Refused(format!(
                "{what} too long: {bytes} bytes, limit {NAME_MAX_BYTES}; use a shorter one"
            )));
        }
        Ok(())
    }
}

fn check_count(what: &str, count: usize, limit: usize) -> Result<(), Error> {
    if count >= limit {
        return Err(Error::Refused(format!(
            "too many {what}: the limit is {limit}; remove one first"
        )));
    }
    Ok(())
}

/// etcd's users and roles. A clone is O(1).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Users {
    pub(crate) is_enabled: bool,
    /// The number of changes so far.
    pub(crate) changes: u64,
    users: OrdMap<String, Arc<User>>,
    roles: OrdMap<String, Arc<Role>>,
    /// The sum of the terms of all users and roles.
    pub(crate) digest: u128,
}

impl Users {
    /// Whether AuthEnable was called.
    pub fn is_enabled(&self) -> bool {
        self.is_enabled
    }

    /// The `authRevision` of AuthStatus: 1, and one more for each change.
    pub fn revision(&self) -> u64 {
        self.changes + 1
    }

    /// The user with this name.
    pub fn user(&self, name: &str) -> Option<&User> {
        self.users.get(name).map(|user| &**user)
    }

    /// The role with this name. A user can have the role [`ROOT`] even if it wasn't created.
    pub fn role(&self, name: &str) -> Option<&Role> {
        self.roles.get(name).map(|role| &**role)
    }

    /// All users, by name.
    pub fn users(&self) -> impl ExactSizeIterator<Item = (&str, &User)> {
        self.users.iter().map(|(name, user)| (name.as_str(), &**user))
    }

    /// All roles, by name.
    pub fn roles(&self) -> impl ExactSizeIterator<Item = (&str, &Role)> {
        self.roles.iter().map(|(name, role)| (name.as_str(), &**role))
    }

    pub(crate) fn set_user(&mut self, name: &str, user: Option<User>) {
        replace(&mut self.users, &mut self.digest, b'u', name, user);
    }

    pub(crate) fn set_role(&mut self, name: &str, role: Option<Role>) {
        replace(&mut self.roles, &mut self.digest, b'r', name, role);
    }

    fn user_to_change(&self, name: &str) -> Result<User, Error> {
        self.user(name).cloned().ok_or(Error::UserNotFound)
    }

    fn role_to_change(&self, name: &str) -> Result<Role, Error> {
        self.role(name).cloned().ok_or(Error::RoleNotFound)
    }

    /// Refuses the removal of `root` while authentication is enabled.
    fn protect_root(&self, name: &str) -> Result<(), Error> {
        if self.is_enabled && name == ROOT { Err(Error::InvalidAuthManagement) } else { Ok(()) }
    }

    /// Makes a change. A refusal changes nothing.
    pub(crate) fn change(&mut self, change: &UserChange, zxid: u64) -> Result<(), Error> {
        change.validate()?;

        match change {
            // As in etcd, these don't count as changes.
            UserChange::Enable => return self.enable(),
            UserChange::Disable if !self.is_enabled => return Ok(()),
            UserChange::GrantRole { user, role }
                if self.user(user).is_some_and(|user| user.roles.contains(role)) =>
            {
                return Ok(());
            }

            UserChange::Disable => self.is_enabled = false,
            UserChange::AddUser { name, password } => {
                self.add_user(name, password.clone(), zxid)?
            }
            UserChange::DeleteUser { name } => {
                self.protect_root(name)?;
                self.user(name).ok_or(Error::UserNotFound)?;
                self.set_user(name, None);
            }
            UserChange::ChangePassword { name, password } => {
                let mut user = self.user_to_change(name)?;
                user.password = Some(password.clone());
                user.password_version = zxid;
                self.set_user(name, Some(user));
            }
            UserChange::GrantRole { user, role } => self.grant_role(user, role)?,
            UserChange::RevokeRole { user, role } => self.revoke_role(user, role)?,
            UserChange::AddRole { name } => self.add_role(name)?,
            UserChange::DeleteRole { name } => self.delete_role(name)?,
            UserChange::GrantPermission { role, permission } => self.permit(role, permission)?,
            UserChange::RevokePermission { role: name, range } => {
                let mut role = self.role_to_change(name)?;
                let limits = (range.key.clone(), range.end.clone());
                role.permissions.remove(&limits).ok_or(Error::PermissionNotGranted)?;
                self.set_role(name, Some(role));
            }
        }

        self.changes += 1;
        Ok(())
    }

    fn enable(&mut self) -> Result<(), Error> {
        let root = self.user(ROOT).ok_or(Error::RootUserMissing)?;
        if !root.roles.contains(ROOT) {
            return Err(Error::RootRoleMissing);
        }

        self.is_enabled = true;
        Ok(())
    }

    fn add_user(
        &mut self,
        name: &str,
        password: Option<PasswordHash>,
        zxid: u64,
    ) -> Result<(), Error> {
        if name.is_empty() {
            return Err(Error::UserEmpty);
        }
        if self.users.contains_key(name) {
            return Err(Error::UserExists);
        }
        check_count("users", self.users.len(), USERS_MAX)?;

        self.set_user(
            name,
            Some(User { password, password_version: zxid, roles: BTreeSet::new() }),
        );
        Ok(())
    }

    fn grant_role(&mut self, name: &str, role: &str) -> Result<(), Error> {
        let mut user = self.user_to_change(name)?;
        if role != ROOT && !self.roles.contains_key(role) {
            return Err(Error::RoleNotFound);
        }
        check_count("roles of this user", user.roles.len(), ROLES_OF_USER_MAX)?;

        user.roles.insert(role.to_owned());
        self.set_user(name, Some(user));
        Ok(())
    }

    fn revoke_role(&mut self, name: &str, role: &str) -> Result<(), Error> {
        if role == ROOT {
            self.protect_root(name)?;
        }

        let mut user = self.user_to_change(name)?;
        if !user.roles.remove(role) {
            return Err(Error::RoleNotGranted);
        }
        self.set_user(name, Some(user));
        Ok(())
    }

    fn add_role(&mut self, name: &str) -> Result<(), Error> {
        if name.is_empty() {
            return Err(Error::RoleEmpty);
        }
        if self.roles.contains_key(name) {
            return Err(Error::RoleExists);
        }
        check_count("roles", self.roles.len(), USERS_MAX)?;

        self.set_role(name, Some(Role::default()));
        Ok(())
    }

    fn delete_role(&mut self, name: &str) -> Result<(), Error> {
        self.protect_root(name)?;
        self.role(name).ok_or(Error::RoleNotFound)?;
        self.set_role(name, None);

        for (holder, user) in
            self.users.clone().iter().filter(|(_, user)| user.roles.contains(name))
        {
            let mut user = User::clone(user);
            user.roles.remove(name);
            self.set_user(holder, Some(user));
        }
        Ok(())
    }

    fn permit(&mut self, name: &str, permission: &Permission) -> Result<(), Error> {
        if permission.range.key.is_empty() || permission.range.is_empty() {
            return Err(Error::InvalidAuthManagement);
        }

        let mut role = self.role_to_change(name)?;
        let count = role.permissions.len();
        let KeyRange { key, end } = permission.range.detached();
        if role.permissions.insert((key, end), permission.kind).is_none() {
            check_count("permissions of this role", count, PERMISSIONS_OF_ROLE_MAX)?;
        }
        self.set_role(name, Some(role));
        Ok(())
    }
}

/// Sets or removes a record, and keeps the digest up to date.
fn replace<T: Serialize>(
    records: &mut OrdMap<String, Arc<T>>,
    digest: &mut u128,
    domain: u8,
    name: &str,
    record: Option<T>,
) {
    if let Some(old) = records.remove(name) {
        *digest = digest.wrapping_sub(term(domain, &(name, &*old)));
    }
    if let Some(new) = record {
        *digest = digest.wrapping_add(term(domain, &(name, &new)));
        records.insert(name.to_owned(), Arc::new(new));
    }
}
