//! Applies an [`AccessOrder`]: changes grants, roles and tokens, or refuses the change.
//!
//! The permission to make them is checked here, in the state before the change. A node adds the
//! identity `super` for clients that may administer the cluster by the node's configuration or its
//! socket. Only these can remove the last administrator's grants, since they can undo it.

use std::sync::Arc;

use quorate_model::{
    Code, Failure, Identity, Zxid,
    access::{Grant, Permission},
    limits,
};

use super::{Access, ETCD, Holding, JWT, Permissions, ROLE, TOKEN, Token, issuer_and_subject};
use crate::{
    types::{
        access::{AccessOrder, NAME_MAX_BYTES, is_name},
        recipe::failed,
    },
    znodes::acl,
};

/// Maximum number of grants in a cluster; each permission on each path counts.
pub const GRANTS_MAX: usize = 10_000;

/// Maximum number of tokens in a cluster.
pub const TOKENS_MAX: usize = 10_000;

/// Maximum number of identities and roles that have grants or roles.
const HOLDERS_MAX: usize = GRANTS_MAX;

/// Greatest length of a token's note, in bytes.
pub const NOTE_MAX_BYTES: usize = 256;

fn check_name(what: &str, name: &str) -> Result<(), Failure> {
    let form = format!(
        "{name:?} is no name of a {what}: 1 to {NAME_MAX_BYTES} letters, digits, '-', '_' and '.'"
    );
    if is_name(name) { Ok(()) } else { Err(failed(Code::BadArguments, form)) }
}

fn role(name: &str) -> Identity {
    Identity::new(ROLE, name)
}

impl Access {
    /// Applies a change on behalf of a client with these identities.
    ///
    /// After: if it fails, nothing has changed.
    ///
    /// Errors: `NoAuth` without the permission `access`; `BadArguments` for invalid arguments;
    /// `NotFound`, `Conflict` and `LimitExceeded`. Each message names the next step.
    pub(crate) fn order(
        &mut self,
        order: &AccessOrder,
        by: &[Identity],
        zxid: Zxid,
        wall_ms: u64,
    ) -> Result<(), Failure> {
        if !self.allows(by, Permission::Access, "/") {
            return Err(failed(
                Code::NoAuth,
                "the permission access is needed, and was taken away meanwhile",
            ));
        }

        let before = self.clone();
        let is_superuser = by.iter().any(|identity| identity.scheme == "super");
        let result = self.change(order, zxid, wall_ms).and_then(|()| {
            if !is_superuser && before.has_administrator() && !self.has_administrator() {
                return Err(failed(
                    Code::Conflict,
                    "no identity would be left that may manage access; grant access to another \
                     identity first, or do it through the socket admin.sock in a node's data \
                     directory",
                ));
            }
            self.within_limits(&before)
        });

        if result.is_err() {
            *self = before;
        }
        result
    }

    fn within_limits(&self, before: &Self) -> Result<(), Failure> {
        let sizes = |access: &Self| [access.0.count, access.0.holders.len(), access.0.tokens.len()];
        let limits =
            [("grants", GRANTS_MAX), ("identities and roles", HOLDERS_MAX), ("tokens", TOKENS_MAX)];
        for ((now, before), (what, limit)) in sizes(self).into_iter().zip(sizes(before)).zip(limits)
        {
            if now > limit && now > before {
                let next = "revoke some first, or grant a role or a path further up instead";
                return Err(failed(
                    Code::LimitExceeded,
                    format!("{now} {what}, limit {limit}; {next}"),
                ));
            }
        }
        Ok(())
    }

    fn change(&mut self, order: &AccessOrder, zxid: Zxid, wall_ms: u64) -> Result<(), Failure> {
        match order {
            AccessOrder::Require(required) => self.require(*required),
            AccessOrder::Grant { to, grants } => {
                let to = self.holder(to)?;
                self.add(&to, grants)?;
            }
            AccessOrder::Revoke { from, grants } => self.revoke(from, grants)?,
            AccessOrder::CreateRole { role: name, grants } => self.create_role(name, grants)?,
            AccessOrder::RemoveRole { role: name } => self.remove_role(name)?,
            AccessOrder::Give { role: name, to } => self.give_role(name, to)?,
            AccessOrder::Take { role: name, from } => self.take_role(name, from)?,
            AccessOrder::CreateToken { token: name, hash, grants, expires_ms, note } => {
                let token = Token {
                    hash: *hash,
                    created: zxid,
                    expires_ms: *expires_ms,
                    note: note.clone(),
                };
                self.create_token(name, token, grants, wall_ms)?;
            }
            AccessOrder::PutIssuer { name, issuer } => self.put_issuer(name, issuer)?,
            AccessOrder::RemoveIssuer { name } => self.remove_issuer(name)?,
            AccessOrder::RenewKeys { name, url, keys } => self.renew_keys(name, url, keys)?,
            AccessOrder::RevokeToken { token: name } => {
                if self.token(name).is_none() {
                    let text = format!("there is no token {name}; `quorate token ls` shows them");
                    return Err(failed(Code::NotFound, text));
                }
                self.revoke_token(name);
            }
        }
        Ok(())
    }

    fn revoke(&mut self, from: &Identity, grants: &[Grant]) -> Result<(), Failure> {
        // An identity that can't get grants any more may still have some.
        let from = canonical(from).unwrap_or_else(|_| from.clone());
        let mut holding = self.holding(&from).cloned().unwrap_or_default();

        for grant in checked(grants)? {
            let found = holding
                .grants
                .get_mut(&*grant.path)
                .filter(|found| found.0 & Permissions::bit(grant.permission) != 0);
            let Some(found) = found else {
                let text =
                    format!("{from} has no grant {grant}; `quorate access ls` shows what it has");
                return Err(failed(Code::NotFound, text));
            };
            found.0 &= !Permissions::bit(grant.permission);
        }

        holding.grants.retain(|_, found| found.0 != 0);
        self.put(&from, holding);
        Ok(())
    }

    fn create_role(&mut self, name: &str, grants: &[Grant]) -> Result<(), Failure> {
        check_name("role", name)?;
        if self.holding(&role(name)).is_some() {
            return Err(failed(
                Code::Conflict,
                format!("the role {name} exists; add to it with access grant role:{name}"),
            ));
        }

        self.set_holding(&role(name), Some(Holding::default()));
        self.add(&role(name), grants)
    }

    /// Removes a role, also from the identities that have it.
    fn remove_role(&mut self, name: &str) -> Result<(), Failure> {
        self.known_role(name)?;
        self.set_holding(&role(name), None);

        let members = self.holders().filter(|(_, holding)| holding.roles.contains(name));
        let members: Vec<_> =
            members.map(|(identity, holding)| (identity.clone(), holding.clone())).collect();
        for (identity, mut holding) in members {
            holding.roles.remove(name);
            self.put(&identity, holding);
        }
        Ok(())
    }

    fn give_role(&mut self, name: &str, to: &Identity) -> Result<(), Failure> {
        self.known_role(name)?;
        let to = self.holder(to)?;
        if to.scheme == ROLE {
            return Err(failed(
                Code::BadArguments,
                "a role can't have roles; give it to identities",
            ));
        }

        let mut holding = self.holding(&to).cloned().unwrap_or_default();
        holding.roles.insert(name.into());
        self.put(&to, holding);
        Ok(())
    }

    fn take_role(&mut self, name: &str, from: &Identity) -> Result<(), Failure> {
        let from = canonical(from).unwrap_or_else(|_| from.clone());
        let mut holding = self.holding(&from).cloned().unwrap_or_default();
        if !holding.roles.remove(name) {
            let text =
                format!("{from} doesn't have the role {name}; `quorate role ls` shows who has it");
            return Err(failed(Code::NotFound, text));
        }

        self.put(&from, holding);
        Ok(())
    }

    /// Creates a token. It replaces an expired one with the same name.
    fn create_token(
        &mut self,
        name: &str,
        token: Token,
        grants: &[Grant],
        wall_ms: u64,
    ) -> Result<(), Failure> {
        check_name("token", name)?;
        if token.note.len() > NOTE_MAX_BYTES {
            let text = format!("a note of {} bytes, limit {NOTE_MAX_BYTES}", token.note.len());
            return Err(failed(Code::BadArguments, text));
        }
        if token.is_over(wall_ms) {
            return Err(failed(
                Code::BadArguments,
                "the token would have expired already; choose a later time",
            ));
        }

        let expired = self.token(name).is_some_and(|old| old.is_over(wall_ms));
        if self.token(name).is_some() && !expired {
            return Err(failed(
                Code::Conflict,
                format!("the token {name} exists; revoke it first"),
            ));
        }

        self.revoke_token(name);
        self.set_token(name, Some(token));
        if !grants.is_empty() {
            self.add(&Identity::new(TOKEN, name), grants)?;
        }
        Ok(())
    }

    fn revoke_token(&mut self, name: &str) {
        self.set_token(name, None);
        self.set_holding(&Identity::new(TOKEN, name), None);
    }

    fn known_role(&self, name: &str) -> Result<(), Failure> {
        let text = || {
            format!(
                "there is no role {name}; make it with `quorate role create {name} PERMISSION...`"
            )
        };
        self.holding(&role(name)).map(drop).ok_or_else(|| failed(Code::NotFound, text()))
    }

    /// Returns the identity in the form under which its grants are stored, if it can have grants.
    fn holder(&self, identity: &Identity) -> Result<Identity, Failure> {
        let identity = canonical(identity)?;
        match identity.scheme.as_str() {
            ROLE => self.known_role(&identity.id)?,
            JWT => self.known_issuer(issuer_and_subject(&identity).map_or("", |(name, _)| name))?,
            TOKEN if self.token(&identity.id).is_none() => {
                let text = format!(
                    "there is no token {0}; make it with `quorate token create {0}`",
                    identity.id
                );
                return Err(failed(Code::NotFound, text));
            }
            _ => {}
        }
        Ok(identity)
    }

    fn add(&mut self, to: &Identity, grants: &[Grant]) -> Result<(), Failure> {
        let mut holding = self.holding(to).cloned().unwrap_or_default();
        for grant in checked(grants)? {
            let path: Arc<str> = grant.path.as_str().into();
            holding.grants.entry(path).or_default().0 |= Permissions::bit(grant.permission);
        }
        self.put(to, holding);
        Ok(())
    }

    /// Stores a holding. An identity without grants and roles is removed; a role without them
    /// stays.
    fn put(&mut self, holder: &Identity, holding: Holding) {
        let is_nothing = holding.grants.is_empty() && holding.roles.is_empty();
        self.set_holding(holder, (holder.scheme == ROLE || !is_nothing).then_some(holding));
    }
}

fn checked(grants: &[Grant]) -> Result<&[Grant], Failure> {
    if grants.is_empty() {
        return Err(failed(Code::BadArguments, "no permission is named"));
    }
    for grant in grants {
        Grant::new(grant.permission, &grant.path)
            .map_err(|error| failed(Code::BadArguments, error.to_string()))?;
    }
    Ok(grants)
}

/// Returns the canonical form of an identity that can get grants.
///
/// Errors: `BadArguments` for an identity that no client can have.
fn canonical(identity: &Identity) -> Result<Identity, Failure> {
    let Identity { scheme, id } = identity;
    let wrong = |expected: &str| {
        Err(failed(Code::BadArguments, format!("no client can be {identity}; expected {expected}")))
    };
    if id.len() > limits::ACL_ID_MAX_BYTES {
        return wrong(&format!("at most {} bytes behind the scheme", limits::ACL_ID_MAX_BYTES));
    }

    match scheme.as_str() {
        "ip" => match acl::canonical_block(id) {
            Some(block) => Ok(Identity::new("ip", block)),
            None => wrong("ip:ADDRESS or ip:ADDRESS/BITS"),
        },
        "x509" if id.contains('=') => Ok(identity.clone()),
        "x509" => wrong("x509: and the subject of a certificate, such as x509:CN=billing"),
        "digest" => match id.split_once(':') {
            // A hash has 28 characters. A plain password, which must not be logged, rarely has that
            // many.
            Some((user, hash)) if !user.is_empty() && hash.len() == 28 => Ok(identity.clone()),
            _ => Err(failed(
                Code::BadArguments,
                "a digest identity is digest:USER:HASH, as `quorate whoami --auth \
                 digest:USER:PASSWORD` shows it",
            )),
        },
        JWT => match issuer_and_subject(identity) {
            Some((_, subject)) if !subject.is_empty() => Ok(identity.clone()),
            _ => wrong("jwt:ISSUER:SUBJECT, or jwt:ISSUER:* for all its users"),
        },
        ETCD if !id.is_empty() => Ok(identity.clone()),
        ETCD => wrong("etcd: and the name of one of etcd's users"),
        "world" if id == "anyone" => Ok(identity.clone()),
        "world" => wrong("world:anyone"),
        ROLE | TOKEN if is_name(id) => Ok(identity.clone()),
        ROLE | TOKEN => wrong("a name of letters, digits, '-', '_' and '.'"),
        "super" => Err(failed(Code::BadArguments, "the super user may do everything already")),
        _ => wrong(
            "x509:SUBJECT, token:NAME, ip:ADDRESS, digest:USER:HASH, world:anyone or role:NAME",
        ),
    }
}
