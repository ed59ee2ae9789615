//! The issuers of JWTs, and the grants of the clients that they vouch for.
//!
//! Such a client is `jwt:ISSUER:SUBJECT`. It also has the grants of `jwt:ISSUER:*`, in which a
//! segment `{subject}` stands for its own subject. Not here: verifying tokens, which a node does
//! outside apply.

use std::{collections::BTreeMap, sync::Arc};

use quorate_model::{
    Code, Failure, Identity,
    access::{SUBJECT, escape_subject},
};

use super::{Access, Holding, Issuer, JWT, Permissions, ROLE};
use crate::types::{access::is_name, digest::record, recipe::failed};

/// Issuers of a cluster.
const ISSUERS_MAX: usize = 64;

/// Size of everything that is stored of one issuer, in bytes.
const ISSUER_MAX_BYTES: usize = 64 * 1024;

/// Returns the name of the issuer and the subject, if this is the identity of a client with a JWT.
pub fn issuer_and_subject(identity: &Identity) -> Option<(&str, &str)> {
    identity.id.split_once(':').filter(|_| identity.scheme == JWT)
}

impl Holding {
    /// Returns the grants with this subject in the place of `{subject}`.
    fn for_subject(self: &Arc<Self>, subject: &str) -> Arc<Self> {
        if !self.grants.keys().any(|path| path.contains(SUBJECT)) {
            return Arc::clone(self);
        }

        let subject = escape_subject(subject);
        let mut grants: BTreeMap<Arc<str>, Permissions> = BTreeMap::new();
        for (path, permissions) in &self.grants {
            let segments =
                path.split('/').map(|part| if part == SUBJECT { &subject } else { part });
            let path = segments.collect::<Vec<_>>().join("/");
            grants.entry(path.into()).or_default().0 |= permissions.0;
        }
        Arc::new(Self { grants, roles: Default::default() })
    }
}

impl Access {
    /// All issuers of JWTs, by name.
    pub fn issuers(&self) -> impl ExactSizeIterator<Item = (&str, &Issuer)> {
        self.0.issuers.iter().map(|(name, issuer)| (&**name, &**issuer))
    }

    /// The issuer with this name.
    pub fn issuer(&self, name: &str) -> Option<&Issuer> {
        self.0.issuers.get(name).map(|issuer| &**issuer)
    }

    /// Returns the holdings of a client with a JWT, with those of its roles.
    pub(super) fn holdings_of_jwt(&self, identity: &Identity) -> Vec<Arc<Holding>> {
        let Some((issuer, subject)) = issuer_and_subject(identity) else { return Vec::new() };
        let holders = &self.0.holders;
        let all = Identity::new(JWT, format!("{issuer}:*"));

        let own = [identity, &all].map(|holder| holders.get(holder));
        let roles = own.iter().flatten().flat_map(|holding| holding.roles.iter());
        let by_role = roles.filter_map(|role| holders.get(&Identity::new(ROLE, &**role)));
        let holdings = own.iter().flatten().copied().chain(by_role);
        holdings.map(|holding| holding.for_subject(subject)).collect()
    }

    /// Adds an issuer, or replaces the one with this name.
    pub(super) fn put_issuer(&mut self, name: &str, new: &Issuer) -> Result<(), Failure> {
        let Issuer { issuer, audience, keys, url, ca, claims } = new;
        let texts = [issuer, audience, keys, url, ca].into_iter().chain(claims);
        if !is_name(name) || issuer.is_empty() || audience.is_empty() {
            let text = "an issuer needs a name of letters, digits, '-', '_' and '.', and the \
                values of `iss` and `aud`";
            return Err(failed(Code::BadArguments, text));
        }
        let is_full = self.issuer(name).is_none() && self.0.issuers.len() >= ISSUERS_MAX;
        if is_full || texts.map(|text| text.len() + 1).sum::<usize>() > ISSUER_MAX_BYTES {
            let text =
                format!("a cluster has up to {ISSUERS_MAX} issuers of {ISSUER_MAX_BYTES} bytes");
            return Err(failed(Code::LimitExceeded, text));
        }

        let is_twin = |(other, known): &(&str, &Issuer)| {
            *other != name && known.issuer == *issuer && known.audience == *audience
        };
        if let Some((other, _)) = self.issuers().find(is_twin) {
            let text = format!("the issuer {other} has the same `iss` and `aud`; replace that one");
            return Err(failed(Code::Conflict, text));
        }
        self.set_issuer(name, Some(new.clone()));
        Ok(())
    }

    /// Replaces the keys of an issuer, if it still has them from this URL.
    pub(super) fn renew_keys(&mut self, name: &str, url: &str, keys: &str) -> Result<(), Failure> {
        let Some(issuer) = self.issuer(name).filter(|issuer| issuer.url == url) else {
            return Ok(());
        };
        self.put_issuer(name, &Issuer { keys: keys.into(), ..issuer.clone() })
    }

    /// Removes an issuer, with the grants and roles of its clients.
    pub(super) fn remove_issuer(&mut self, name: &str) -> Result<(), Failure> {
        self.known_issuer(name)?;
        self.set_issuer(name, None);

        let is_client =
            |holder: &&Identity| issuer_and_subject(holder).is_some_and(|(of, _)| of == name);
        let clients: Vec<Identity> = self.0.holders.keys().filter(is_client).cloned().collect();
        clients.iter().for_each(|client| self.set_holding(client, None));
        Ok(())
    }

    pub(super) fn known_issuer(&self, name: &str) -> Result<(), Failure> {
        let text = format!("there is no issuer {name}; add it with `quorate access issuer add`");
        self.issuer(name).map(drop).ok_or_else(|| failed(Code::NotFound, text))
    }

    /// Replaces the issuer with this name; `None` removes it.
    pub(crate) fn set_issuer(&mut self, name: &str, issuer: Option<Issuer>) {
        let inner = Arc::make_mut(&mut self.0);
        if let Some(old) = inner.issuers.remove(name) {
            inner.digest.sub(record(b'J', &name, &*old));
        }
        if let Some(issuer) = issuer {
            inner.digest.add(record(b'J', &name, &issuer));
            inner.issuers.insert(name.into(), Arc::new(issuer));
        }
    }
}
