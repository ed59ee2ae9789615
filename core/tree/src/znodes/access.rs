//! [`Access`]: who may do what beyond the ACLs of znodes: grants, roles, tokens, and whether grants
//! are required at all.
//!
//! Grants only add permissions, so their order doesn't matter. A role holds grants like an
//! identity, with the scheme `role`; every identity that has the role gets its grants.
//! [`needs_of_write`] and [`needs_of_read`] list the permissions that a request needs. They are
//! checked before anything is looked up, so that a refusal reveals nothing about the tree. The ACL
//! of the znode is checked afterwards as well.
//!
//! Only the hash of a token's secret is stored. In the log, the identity of a client with a token
//! also names the entry that created the token ([`Token::identity`]), so a revoked token stays
//! revoked when a new one gets its name.
//!
//! A clone is O(1). Not here: changes (`access/changes.rs`), the cache of callers' permissions
//! (`access/callers.rs`), and which names a request is about (`access/names.rs`).

// `core::net` only parses addresses. `std::net` is banned in this crate because it can also open
// sockets.
use core::net::IpAddr;
use std::{
    borrow::Cow,
    collections::{BTreeMap, BTreeSet, btree_map::Entry},
    sync::Arc,
};

use imbl::{OrdMap, OrdSet};
use quorate_model::{
    Identity, Query, Read, Step, Write, Zxid,
    access::{Grant, Permission},
    namespace, path,
};
use serde::{Deserialize, Serialize};
use smallvec::SmallVec;

use crate::{
    types::{
        digest::{Digest, Term, record},
        recipe::RECIPES_ROOT,
    },
    znodes::acl,
};

mod callers;
mod changes;
mod issuers;
pub(crate) mod names;
#[cfg(test)]
mod tests;

pub use crate::types::access::{AccessOrder, Issuer, NAME_MAX_BYTES};
pub(crate) use callers::{Callers, Rights};
pub use changes::{GRANTS_MAX, NOTE_MAX_BYTES, TOKENS_MAX};
pub use issuers::issuer_and_subject;
pub use names::{grant_for_read, grants_for_call};

/// The scheme under which roles hold grants.
pub const ROLE: &str = "role";

/// The scheme of clients with a token.
pub const TOKEN: &str = "token";

/// The scheme of clients with a JWT.
pub const JWT: &str = "jwt";

/// The scheme of etcd's users. Only their grants for keys count.
pub const ETCD: &str = "etcd";

/// Up to this many paths, checking each one is faster than looking up every ancestor.
const FEW_PATHS: usize = 8;

/// No grant names a longer beginning of a key than this, in bytes.
const KEY_MAX_BYTES: usize = 200;

/// Length of the hash prefix by which tokens are indexed, in bytes.
const FINGERPRINT_BYTES: usize = 8;

/// A set of permissions, one bit each.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Permissions(u32);

impl Permissions {
    fn bit(permission: Permission) -> u32 {
        1 << permission as u32
    }

    fn has(self, permission: Permission) -> bool {
        self.0 & (Self::bit(permission) | Self::bit(Permission::Admin)) != 0
    }

    fn each(self) -> impl Iterator<Item = Permission> {
        Permission::each().filter(move |permission| self.0 & Self::bit(*permission) != 0)
    }
}

/// The grants and roles of one identity or role.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Holding {
    /// By path, or by name. Only paths begin with a slash.
    grants: BTreeMap<Arc<str>, Permissions>,
    roles: BTreeSet<Arc<str>>,
}

impl Holding {
    /// Its own grants, without those of its roles.
    pub fn grants(&self) -> impl Iterator<Item = Grant> {
        self.grants.iter().flat_map(|(path, permissions)| {
            permissions.each().map(|permission| Grant { permission, path: path.to_string() })
        })
    }

    /// The names of its roles.
    pub fn roles(&self) -> impl Iterator<Item = &str> {
        self.roles.iter().map(|role| &**role)
    }

    /// Whether it has a permission at a path, or for a name, by any kind of grant.
    fn allows(&self, permission: Permission, path: &str) -> bool {
        match permission {
            Permission::Namespace => {
                self.has_exactly(permission, path) || self.has_at(Permission::Admin, "/")
            }
            _ if permission.has_key_prefix() => {
                let key = path.strip_suffix('*').unwrap_or(path);
                self.key_prefixes(permission).any(|prefix| key.starts_with(prefix))
            }
            _ if permission.has_name() => {
                self.has_for_name(permission, path)
                    || self.allows(Permission::Call, &instance_root_of(permission, path))
            }
            _ => self.has_at(permission, path) || self.has_by_name(permission, path),
        }
    }

    /// The prefixes of the keys for which it has a permission.
    fn key_prefixes(&self, permission: Permission) -> impl Iterator<Item = &str> {
        // Only `admin` has no `*`, and it is for all keys.
        let granted = self.grants.iter().filter(move |(_, found)| found.has(permission));
        granted.map(|(pattern, _)| pattern.strip_suffix('*').unwrap_or_default())
    }

    /// Whether a grant by name allows reading, writing or calling at a path.
    fn has_by_name(&self, permission: Permission, path: &str) -> bool {
        let space = namespace::of_znode(path).or_else(|| namespace::of_recipe_znode(path));
        let has_namespace = |space| self.has_exactly(Permission::Namespace, space);
        let has_name = |needed: Grant| self.has_for_name(needed.permission, &needed.path);

        match permission {
            Permission::Read => {
                space.is_some_and(has_namespace) || grant_for_read(path).is_some_and(has_name)
            }
            // Its path names an app and a user, and no znode.
            Permission::Settings => false,
            _ => permission.has_path() && space.is_some_and(has_namespace),
        }
    }

    fn has_exactly(&self, permission: Permission, name: &str) -> bool {
        self.grants.get(name).is_some_and(|found| found.has(permission))
    }

    /// Whether it has a grant for this name, or for a beginning of it within its namespace.
    fn has_for_name(&self, permission: Permission, name: &str) -> bool {
        let key_begins = name.find('/').map_or(0, |slash| slash + 1);
        if self.grants.len() <= FEW_PATHS {
            let matches = |pattern: &str| match pattern.strip_suffix('*') {
                Some(beginning) => beginning.len() >= key_begins && name.starts_with(beginning),
                None => pattern == name,
            };
            return self.grants.iter().any(|(pattern, found)| {
                found.0 & Permissions::bit(permission) != 0 && matches(pattern)
            });
        }

        let ends = key_begins..=name.len().min(key_begins + KEY_MAX_BYTES);
        let mut beginnings = ends.filter_map(|end| name.get(..end));
        self.has_exactly(permission, name)
            || beginnings.any(|beginning| self.has_exactly(permission, &format!("{beginning}*")))
    }

    /// Whether it has a grant for any name of a recipe in a namespace, or outside of namespaces.
    fn has_any_name(&self, permission: Permission, space: Option<&str>) -> bool {
        let bits = Permissions::bit(permission) | Permissions::bit(Permission::Break);
        self.grants.iter().any(|(name, found)| {
            found.0 & bits != 0 && name.split_once('/').map(|(space, _)| space) == space
        })
    }

    /// Whether it has a grant at a path or above it.
    fn has_at(&self, permission: Permission, path: &str) -> bool {
        if self.grants.len() <= FEW_PATHS {
            return self
                .grants
                .iter()
                .any(|(above, found)| found.has(permission) && path::is_under(path, above));
        }
        std::iter::successors(Some(path), |path| path::parent_of(path))
            .any(|at| self.grants.get(at).is_some_and(|found| found.has(permission)))
    }

    fn count(&self) -> usize {
        self.grants.values().map(|found| found.0.count_ones() as usize).sum()
    }
}

/// Returns the root of the instance in which a permission by name is used; for `break`, that of the
/// locks.
fn instance_root_of(permission: Permission, name: &str) -> String {
    let recipe = if permission == Permission::Break { Permission::Lock } else { permission };
    match name.split_once('/') {
        Some((space, _)) => path::join(RECIPES_ROOT, &namespace::instance_in(space, recipe.name())),
        None => path::join(RECIPES_ROOT, recipe.name()),
    }
}

/// Whether these holdings together have grants by name for all that a call is about.
fn have_names_of_call(
    holdings: &[impl AsRef<Holding>],
    instance: &str,
    method: &str,
    args: &[u8],
) -> bool {
    let is_held = |needed: &Grant| {
        let has = |holding: &Holding| holding.has_for_name(needed.permission, &needed.path);
        holdings.iter().any(|holding| has(holding.as_ref()))
    };
    let needed = grants_for_call(instance, method, args);
    !needed.is_empty() && needed.iter().all(is_held)
}

/// A secret that authenticates a client.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Token {
    /// SHA-256 of the secret.
    pub hash: [u8; 32],
    /// The entry that created it.
    pub created: Zxid,
    /// When it expires, in ms since the Unix epoch, by the replicated clock.
    pub expires_ms: Option<u64>,
    /// The operator's note on what it is for.
    pub note: String,
}

impl Token {
    /// The identity that a client with this token has in the log.
    pub fn identity(&self, name: &str) -> Identity {
        Identity::new(TOKEN, format!("{name}@{}", self.created.0))
    }

    /// Whether it has expired.
    pub fn is_over(&self, wall_ms: u64) -> bool {
        self.expires_ms.is_some_and(|expires_ms| wall_ms >= expires_ms)
    }
}

/// Grants, roles and tokens; see the module documentation.
#[derive(Clone, Default)]
pub struct Access(Arc<Inner>);

#[derive(Clone)]
struct Inner {
    /// Whether reading, writing and calling need a grant.
    required: bool,
    holders: OrdMap<Identity, Arc<Holding>>,
    tokens: OrdMap<Arc<str>, Arc<Token>>,
    issuers: OrdMap<Arc<str>, Arc<Issuer>>,
    digest: Digest,
    // Derived from the records above.
    by_fingerprint: OrdSet<([u8; FINGERPRINT_BYTES], Arc<str>)>,
    /// Prefix lengths of the address blocks that have grants, with their numbers; `true` stands for
    /// IPv4.
    blocks: BTreeMap<(bool, u32), usize>,
    count: usize,
    /// `world:anyone`, whose grants every client has.
    anyone: Identity,
}

impl Default for Inner {
    fn default() -> Self {
        Self {
            required: false,
            holders: OrdMap::new(),
            tokens: OrdMap::new(),
            issuers: OrdMap::new(),
            digest: Digest::default(),
            by_fingerprint: OrdSet::new(),
            blocks: BTreeMap::new(),
            count: 0,
            anyone: Identity::new("world", "anyone"),
        }
    }
}

fn holder_term(identity: &Identity, holding: &Holding) -> Digest {
    record(b'a', identity, holding)
}

fn token_term(name: &str, token: &Token) -> Digest {
    record(b'T', &name, token)
}

fn fingerprint(hash: &[u8; 32]) -> [u8; FINGERPRINT_BYTES] {
    std::array::from_fn(|at| hash[at])
}

/// Compares in a time that doesn't depend on where two hashes differ.
fn is_same(left: &[u8; 32], right: &[u8; 32]) -> bool {
    left.iter().zip(right).fold(0, |different, (a, b)| different | (a ^ b)) == 0
}

impl Access {
    /// Whether reading, writing and calling need a grant; administration always does.
    pub fn is_required(&self) -> bool {
        self.0.required
    }

    /// Whether there are no grants, roles or tokens, and grants are not required.
    pub(crate) fn is_empty(&self) -> bool {
        let Inner { required, holders, tokens, issuers, .. } = &*self.0;
        !required && holders.is_empty() && tokens.is_empty() && issuers.is_empty()
    }

    /// Identities and roles that have grants or roles, in order.
    pub fn holders(&self) -> impl ExactSizeIterator<Item = (&Identity, &Holding)> {
        self.0.holders.iter().map(|(identity, holding)| (identity, &**holding))
    }

    /// The grants and roles of one identity or role.
    pub fn holding(&self, holder: &Identity) -> Option<&Holding> {
        self.0.holders.get(holder).map(|holding| &**holding)
    }

    /// All tokens, by name.
    pub fn tokens(&self) -> impl ExactSizeIterator<Item = (&str, &Token)> {
        self.0.tokens.iter().map(|(name, token)| (&**name, &**token))
    }

    /// The token with this name.
    pub fn token(&self, name: &str) -> Option<&Token> {
        self.0.tokens.get(name).map(|token| &**token)
    }

    /// The token whose secret has this hash.
    pub fn token_of(&self, hash: &[u8; 32]) -> Option<(&str, &Token)> {
        let fingerprint = fingerprint(hash);
        let alike = self
            .0
            .by_fingerprint
            .range((fingerprint, Arc::from(""))..)
            .take_while(|(other, _)| *other == fingerprint);
        let mut found = alike.filter_map(|(_, name)| self.0.tokens.get_key_value(name));
        found.find(|(_, token)| is_same(&token.hash, hash)).map(|(name, token)| (&**name, &**token))
    }

    /// Whether the token behind an identity in the log still exists and has not expired.
    pub fn is_valid(&self, logged: &Identity, wall_ms: u64) -> bool {
        self.named_by(logged).is_some_and(|(_, token)| !token.is_over(wall_ms))
    }

    /// Whether an identity in the log comes from a token that has ended, or from a removed issuer.
    pub fn is_revoked(&self, logged: &Identity, wall_ms: u64) -> bool {
        match issuer_and_subject(logged) {
            Some((issuer, _)) => self.issuer(issuer).is_none(),
            None => logged.scheme == TOKEN && !self.is_valid(logged, wall_ms),
        }
    }

    /// Returns the token that an identity in the log refers to.
    fn named_by(&self, logged: &Identity) -> Option<(&Arc<str>, &Arc<Token>)> {
        let (name, created) = logged.id.rsplit_once('@')?;
        self.0
            .tokens
            .get_key_value(name)
            .filter(|(_, token)| created.parse() == Ok(token.created.0))
    }

    /// Whether a client with these identities has a permission at a path. While grants are not
    /// required, only administration needs one.
    pub fn allows(&self, identities: &[Identity], permission: Permission, path: &str) -> bool {
        !self.0.required && !permission.is_administrative()
            || self.grants(identities, permission, path)
    }

    /// Whether a client with these identities may make a query, by a grant for the instance or by
    /// name.
    pub(crate) fn allows_query(&self, identities: &[Identity], query: &Query) -> bool {
        let Query { instance, method, args } = query;
        self.allows(identities, Permission::Call, &path::join(RECIPES_ROOT, instance))
            || have_names_of_call(&self.holdings(identities), instance, method, args)
    }

    /// Whether a client with these identities may make any call of an instance.
    pub(crate) fn allows_some_call(&self, identities: &[Identity], instance: &str) -> bool {
        let (_, space) = namespace::split_instance(instance);
        let has_any_name = |permission| {
            let holdings = self.holdings(identities);
            holdings.iter().any(|holding| holding.has_any_name(permission, space))
        };
        self.allows(identities, Permission::Call, &path::join(RECIPES_ROOT, instance))
            || names::permission_of(instance).is_some_and(has_any_name)
    }

    /// Whether these identities have a grant for this, even where none is required.
    pub fn grants(&self, identities: &[Identity], permission: Permission, path: &str) -> bool {
        identities.iter().any(|identity| identity.scheme == "super")
            || self.holdings(identities).iter().any(|holding| holding.allows(permission, path))
    }

    /// Returns the prefixes of the keys for which these identities have a permission.
    pub(crate) fn key_prefixes(
        &self,
        identities: &[Identity],
        permission: Permission,
    ) -> Vec<String> {
        let holdings = self.holdings(identities);
        let prefixes = holdings.iter().flat_map(|holding| holding.key_prefixes(permission));
        prefixes.map(str::to_owned).collect()
    }

    /// Returns the holdings of these identities and of their roles.
    fn holdings(&self, identities: &[Identity]) -> SmallVec<[Arc<Holding>; 4]> {
        let inner = &*self.0;
        let mut found: SmallVec<[&Arc<Holding>; 4]> =
            inner.holders.get(&inner.anyone).into_iter().collect();
        for identity in identities {
            match identity.scheme.as_str() {
                "ip" => {
                    let Ok(address) = identity.id.parse::<IpAddr>() else { continue };
                    let blocks = inner
                        .blocks
                        .keys()
                        .filter_map(|(v4, bits)| acl::block_of(address, *v4, *bits));
                    found.extend(
                        blocks.filter_map(|block| inner.holders.get(&Identity::new("ip", block))),
                    );
                }
                // The grants of `world:anyone` are in the list already, and no client can be a
                // role.
                "world" | ROLE | JWT => {}
                _ => found.extend(inner.holders.get(identity)),
            }
        }

        // Roles have no roles, so one pass is enough.
        for at in 0..found.len() {
            let holding = found[at];
            let roles = holding.roles.iter().map(|role| Identity::new(ROLE, &**role));
            found.extend(roles.filter_map(|role| inner.holders.get(&role)));
        }

        let of_jwts = identities.iter().flat_map(|identity| self.holdings_of_jwt(identity));
        found.into_iter().cloned().chain(of_jwts).collect()
    }

    /// Returns the first grant that a request needs and these identities don't have.
    pub fn missing(&self, identities: &[Identity], needs: &[Need<'_>]) -> Option<Grant> {
        let need =
            needs.iter().find(|need| !self.allows(identities, need.permission, &need.path))?;
        Some(Grant { permission: need.permission, path: need.path.to_string() })
    }

    /// Returns the grant to recommend for a missing one: by name where that is enough, because the
    /// path of a lease changes with each holder, and a whole instance is more than was asked for.
    pub fn advise(&self, identities: &[Identity], missing: &Grant, by_name: Vec<Grant>) -> Grant {
        let for_read =
            grant_for_read(&missing.path).filter(|_| missing.permission == Permission::Read);
        let mut narrower = by_name
            .into_iter()
            .filter(|needed| !self.grants(identities, needed.permission, &needed.path));
        narrower.next().or(for_read).unwrap_or_else(|| missing.clone())
    }

    /// Whether an identity is left that may manage grants. Tokens that expire don't count.
    fn has_administrator(&self) -> bool {
        self.0.holders.iter().any(|(identity, _)| {
            let lasts = match identity.scheme.as_str() {
                ROLE => false,
                TOKEN => self.token(&identity.id).is_some_and(|token| token.expires_ms.is_none()),
                _ => true,
            };
            lasts && self.can_manage_access(identity)
        })
    }

    /// Whether a holder may manage grants, by its own grants or by a role.
    fn can_manage_access(&self, holder: &Identity) -> bool {
        let can_manage_access = |holding: &Arc<Holding>| holding.allows(Permission::Access, "/");
        let Some(holding) = self.0.holders.get(holder) else { return false };
        let role = |role: &Arc<str>| {
            self.0.holders.get(&Identity::new(ROLE, &**role)).is_some_and(can_manage_access)
        };
        can_manage_access(holding) || holding.roles.iter().any(role)
    }

    // ---- records, and the indexes derived from them

    pub(crate) fn digest(&self) -> Digest {
        let mut digest = self.0.digest;
        if self.0.required {
            digest.add(Term::new(b'M').finish());
        }
        digest
    }

    pub(crate) fn recompute_digest(&self) -> Digest {
        let mut digest = Digest::default();
        self.0
            .holders
            .iter()
            .for_each(|(identity, holding)| digest.add(holder_term(identity, holding)));
        self.0.tokens.iter().for_each(|(name, token)| digest.add(token_term(name, token)));
        self.issuers().for_each(|(name, issuer)| digest.add(record(b'J', &name, issuer)));
        if self.0.required {
            digest.add(Term::new(b'M').finish());
        }
        digest
    }

    pub(crate) fn invariants(&self) -> Result<(), String> {
        let count: usize = self.0.holders.values().map(|holding| holding.count()).sum();
        let mut again = Self::default();
        for (identity, holding) in self.holders() {
            again.set_holding(identity, Some(holding.clone()));
        }
        for (name, token) in self.tokens() {
            again.set_token(name, Some(token.clone()));
        }
        let same = again.0.blocks == self.0.blocks
            && again.0.by_fingerprint == self.0.by_fingerprint
            && count == self.0.count;
        if same { Ok(()) } else { Err("an index of grants is not what the grants say".into()) }
    }

    pub(crate) fn require(&mut self, required: bool) {
        Arc::make_mut(&mut self.0).required = required;
    }

    /// Replaces the grants and roles of a holder; `None` removes them.
    pub(crate) fn set_holding(&mut self, holder: &Identity, holding: Option<Holding>) {
        let inner = Arc::make_mut(&mut self.0);
        let block = Some(holder)
            .filter(|holder| holder.scheme == "ip")
            .and_then(|holder| acl::length_of(&holder.id));

        if let Some(old) = inner.holders.remove(holder) {
            inner.digest.sub(holder_term(holder, &old));
            inner.count -= old.count();
            if let Some(Entry::Occupied(mut holders)) = block.map(|block| inner.blocks.entry(block))
            {
                *holders.get_mut() -= 1;
                if *holders.get() == 0 {
                    holders.remove();
                }
            }
        }

        if let Some(holding) = holding {
            inner.digest.add(holder_term(holder, &holding));
            inner.count += holding.count();
            inner.holders.insert(holder.clone(), Arc::new(holding));
            if let Some(block) = block {
                *inner.blocks.entry(block).or_default() += 1;
            }
        }
    }

    /// Replaces the token with this name; `None` removes it.
    pub(crate) fn set_token(&mut self, name: &str, token: Option<Token>) {
        let inner = Arc::make_mut(&mut self.0);
        if let Some(old) = inner.tokens.remove(name) {
            inner.digest.sub(token_term(name, &old));
            inner.by_fingerprint.remove(&(fingerprint(&old.hash), name.into()));
        }
        if let Some(token) = token {
            inner.digest.add(token_term(name, &token));
            inner.by_fingerprint.insert((fingerprint(&token.hash), name.into()));
            inner.tokens.insert(name.into(), Arc::new(token));
        }
    }
}

/// Returns identities from the log in their public form, where a token has only its name.
pub fn named(logged: &Arc<[Identity]>) -> Arc<[Identity]> {
    if logged.iter().all(|identity| identity.scheme != TOKEN) {
        return Arc::clone(logged);
    }
    let named = |identity: &Identity| match identity.id.rsplit_once('@') {
        Some((name, _)) if identity.scheme == TOKEN => Identity::new(TOKEN, name),
        _ => identity.clone(),
    };
    logged.iter().map(named).collect()
}

/// A permission that a request needs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Need<'a> {
    /// The index of the multi's step that needs it.
    pub step: Option<u32>,
    /// The permission.
    pub permission: Permission,
    /// The path at which it is needed.
    pub path: Cow<'a, str>,
}

/// The permissions that a request needs.
pub type Needs<'a> = SmallVec<[Need<'a>; 1]>;

fn need(permission: Permission, path: &str) -> Need<'_> {
    Need { step: None, permission, path: Cow::Borrowed(path) }
}

/// The permission to call an instance.
fn call(instance: &str) -> Need<'static> {
    Need {
        step: None,
        permission: Permission::Call,
        path: path::join(RECIPES_ROOT, instance).into(),
    }
}

/// The path at which a create needs write permission. Of a sequential znode, only the parent is
/// known in advance.
fn place(create: &quorate_model::Create) -> &str {
    if create.sequential { path::parent_of(&create.path).unwrap_or("/") } else { &create.path }
}

fn needs_of_step(step: &Step) -> Need<'_> {
    match step {
        Step::Create(create) | Step::CreateIfAbsent(create) => {
            need(Permission::Write, place(create))
        }
        Step::Delete { path, .. }
        | Step::DeleteIfUnchanged { path, .. }
        | Step::Set { path, .. }
        | Step::RaiseCounter { path, .. } => need(Permission::Write, path),
        Step::Check { path, .. } | Step::CheckAbsent { path } | Step::Guard { path, .. } => {
            need(Permission::Read, path)
        }
    }
}

/// Returns the path if the write needs only write permission at one path, as most do.
fn only_path(write: &Write) -> Option<&str> {
    match write {
        Write::Create(create) => Some(place(create)),
        Write::Delete { path, .. }
        | Write::Set { path, .. }
        | Write::SetAcl { path, .. }
        | Write::DeleteTree { path, .. } => Some(path),
        _ => None,
    }
}

/// Returns the permissions that a write needs. For a transaction, these are the needs of both
/// branches.
pub fn needs_of_write(write: &Write) -> Needs<'_> {
    if let Some(path) = only_path(write) {
        return [need(Permission::Write, path)].into();
    }
    match write {
        Write::Multi(steps) => {
            let numbered = steps.iter().map(needs_of_step).zip(0..);
            numbered.map(|(need, number)| Need { step: Some(number), ..need }).collect()
        }
        Write::Txn { compare, then, or_else } => {
            let compared =
                compare.iter().map(|comparison| need(Permission::Read, comparison.path()));
            compared.chain(then.iter().chain(or_else).map(needs_of_step)).collect()
        }
        Write::Call(recipe_call) => [call(&recipe_call.instance)].into(),
        // The others need nothing, or have one path and are handled above.
        _ => Needs::new(),
    }
}

/// Returns the permissions that a read needs. A multi-read needs none itself, because each of its
/// reads is checked separately.
pub fn needs_of_read(read: &Read) -> Needs<'_> {
    match read {
        Read::Get(path)
        | Read::Exists(path)
        | Read::GetAcl(path)
        | Read::CountDescendants(path)
        | Read::Quota(path) => [need(Permission::Read, path)].into(),
        Read::Children(list) => [need(Permission::Read, &list.path)].into(),
        Read::Query(query) => [call(&query.instance)].into(),
        Read::Multi(_) | Read::Ephemerals(_) | Read::WhoAmI | Read::Sync => Needs::new(),
    }
}
