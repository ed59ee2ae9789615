//! The feature level that each command needs (rules.md 5).
//!
//! A node of an older release stops at a command that it can't decode. So a command may enter the
//! log only when the cluster has reached its level; the server checks that for every proposal. The
//! matches here have no wildcard and name every field of a variant, so a new command doesn't
//! compile until it has a level. The structs inside the variants are frozen like all formats: a new
//! field needs a new variant.
//!
//! Not here: what apply does differently from a level on. Apply reads the level from the state.

#![deny(clippy::wildcard_enum_match_arm)]

use quorate_model::{
    Compare, Step, Write,
    access::{Grant, Permission},
    namespace,
};

use crate::{
    state::{
        FEATURE_LEVEL_GRANTS, FEATURE_LEVEL_INITIAL, FEATURE_LEVEL_ISSUERS, FEATURE_LEVEL_KEYS,
        FEATURE_LEVEL_NAMES, FEATURE_LEVEL_PLANNING, FEATURE_LEVEL_SIGNED_RECIPES,
    },
    types::{
        access::AccessOrder,
        command::{Body, RecipeCommand},
        keys::KeyCommand,
    },
    znodes::access::{ETCD, JWT},
};

impl Body {
    /// Returns the lowest feature level at which all nodes understand this command.
    pub fn feature_level(&self) -> u32 {
        match self {
            Body::Write { caller: _, write } => of_write(write),
            Body::Open(_)
            | Body::Attach(_)
            | Body::Expire { term: _, sessions: _ }
            | Body::Kill { session: _, origin: _ }
            | Body::Reap(_)
            | Body::Tick
            | Body::SetFeature { level: _, origin: _ }
            | Body::Init { cluster: _, zxid_base: _ }
            | Body::Wake => FEATURE_LEVEL_INITIAL,
            Body::Recipe { order, origin: _ } => of_recipe_command(order),
            Body::Config { servers: _, origin: _ } => FEATURE_LEVEL_SIGNED_RECIPES,
            Body::Access { order, by: _, origin: _ } => of_access_change(order),
            Body::Keys { space: _, command } => of_key_command(command),
        }
    }
}

fn of_key_command(command: &KeyCommand) -> u32 {
    match command {
        KeyCommand::Write { id: _, caller: _, quota_bytes: _, write: _ }
        | KeyCommand::Open { node: _, replaces: _, nonce: _ }
        | KeyCommand::Expire { term: _, leases: _ }
        | KeyCommand::Renew(_)
        | KeyCommand::Tick
        | KeyCommand::Compact(_) => FEATURE_LEVEL_KEYS,
    }
}

fn of_write(write: &Write) -> u32 {
    match write {
        Write::Create(_)
        | Write::Delete { path: _, version: _ }
        | Write::Set { path: _, data: _, version: _ }
        | Write::SetAcl { path: _, acl: _, version: _ }
        | Write::DeleteTree { path: _, limit: _ }
        | Write::CloseSession
        | Write::Call(_)
        | Write::Cancel { seq: _ }
        | Write::Acknowledge(_) => FEATURE_LEVEL_INITIAL,
        Write::Multi(steps) => highest(steps.iter().map(of_step)),
        Write::Txn { compare, then, or_else } => {
            highest(then.iter().chain(or_else).map(of_step).chain(compare.iter().map(of_compare)))
        }
    }
}

fn highest(levels: impl Iterator<Item = u32>) -> u32 {
    levels.max().unwrap_or(FEATURE_LEVEL_INITIAL)
}

fn of_step(step: &Step) -> u32 {
    match step {
        Step::Create(_)
        | Step::CreateIfAbsent(_)
        | Step::Delete { path: _, version: _ }
        | Step::DeleteIfUnchanged { path: _, mzxid: _ }
        | Step::Set { path: _, data: _, version: _ }
        | Step::Check { path: _, version: _ }
        | Step::CheckAbsent { path: _ }
        | Step::Guard { path: _, token: _ }
        | Step::RaiseCounter { path: _, created: _ } => FEATURE_LEVEL_INITIAL,
    }
}

fn of_compare(compare: &Compare) -> u32 {
    match compare {
        Compare::Exists(_)
        | Compare::Absent(_)
        | Compare::Version(_, _)
        | Compare::Mzxid(_, _)
        | Compare::Czxid(_, _)
        | Compare::Data(_, _)
        | Compare::NumChildren(_, _) => FEATURE_LEVEL_INITIAL,
    }
}

fn of_recipe_command(order: &RecipeCommand) -> u32 {
    match order {
        RecipeCommand::Activate { instance, plugin: _, config: _, new: _ }
            if instance.contains(namespace::SEPARATOR) =>
        {
            FEATURE_LEVEL_NAMES
        }
        RecipeCommand::PutPlugin {
            plugin: _,
            author: _,
            descriptor: _,
            offset: _,
            total: _,
            bytes: _,
        }
        | RecipeCommand::RemovePlugin { plugin: _ }
        | RecipeCommand::Activate { instance: _, plugin: _, config: _, new: _ }
        | RecipeCommand::Suspend { instance: _ }
        | RecipeCommand::Resume { instance: _ }
        | RecipeCommand::Deactivate { instance: _ }
        | RecipeCommand::Remove { instance: _ }
        | RecipeCommand::SetEpoch { epoch: _ } => FEATURE_LEVEL_INITIAL,
        RecipeCommand::PutSigned {
            signature: _,
            plugin: _,
            author: _,
            descriptor: _,
            offset: _,
            total: _,
            bytes: _,
        }
        | RecipeCommand::Trust { keys: _ } => FEATURE_LEVEL_SIGNED_RECIPES,
        RecipeCommand::Propose { instance: _, args: _ } => FEATURE_LEVEL_PLANNING,
        RecipeCommand::CreateNamespace { name: _ } | RecipeCommand::RemoveNamespace { name: _ } => {
            FEATURE_LEVEL_NAMES
        }
    }
}

fn of_access_change(order: &AccessOrder) -> u32 {
    match order {
        AccessOrder::PutIssuer { name: _, issuer: _ }
        | AccessOrder::RemoveIssuer { name: _ }
        | AccessOrder::RenewKeys { name: _, url: _, keys: _ } => FEATURE_LEVEL_ISSUERS,
        AccessOrder::Grant { to: holder, grants: _ }
        | AccessOrder::Revoke { from: holder, grants: _ }
        | AccessOrder::Give { role: _, to: holder }
        | AccessOrder::Take { role: _, from: holder }
            if holder.scheme == ETCD =>
        {
            FEATURE_LEVEL_KEYS
        }
        AccessOrder::Grant { to: _, grants } | AccessOrder::Revoke { from: _, grants }
            if grants.iter().any(|grant| grant.permission.has_key_prefix()) =>
        {
            FEATURE_LEVEL_KEYS
        }
        // An older node would refuse these with another message.
        AccessOrder::Grant { to: holder, grants: _ }
        | AccessOrder::Revoke { from: holder, grants: _ }
        | AccessOrder::Give { role: _, to: holder }
        | AccessOrder::Take { role: _, from: holder }
            if holder.scheme == JWT =>
        {
            FEATURE_LEVEL_ISSUERS
        }
        AccessOrder::Grant { to: _, grants }
        | AccessOrder::Revoke { from: _, grants }
        | AccessOrder::CreateRole { role: _, grants }
        | AccessOrder::CreateToken { token: _, hash: _, grants, expires_ms: _, note: _ } => {
            grants.iter().map(of_grant).max().unwrap_or(FEATURE_LEVEL_GRANTS)
        }
        AccessOrder::Require(_)
        | AccessOrder::RemoveRole { role: _ }
        | AccessOrder::Give { role: _, to: _ }
        | AccessOrder::Take { role: _, from: _ }
        | AccessOrder::RevokeToken { token: _ } => FEATURE_LEVEL_GRANTS,
    }
}

fn of_grant(grant: &Grant) -> u32 {
    if grant.permission.has_key_prefix() {
        FEATURE_LEVEL_KEYS
    } else if Permission::FOR_DEVICES.contains(&grant.permission) {
        FEATURE_LEVEL_ISSUERS
    } else if grant.permission.has_name() {
        FEATURE_LEVEL_NAMES
    } else {
        FEATURE_LEVEL_GRANTS
    }
}
