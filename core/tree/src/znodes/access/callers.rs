//! [`Callers`]: a cache of callers' permissions, so that a write doesn't search through the grants.
//!
//! The decoder creates the identity list of a caller once and reuses it, so the list's address
//! identifies the caller. Nothing here is replicated or visible to clients. A clone starts empty,
//! and every change of grants clears the cache.

use std::sync::Arc;

use quorate_model::{Code, Identity, Refusal, Write, access::Permission};

use super::{Access, Holding, TOKEN, have_names_of_call, needs_of_write, only_path};

/// Number of cached callers; a power of two.
const SLOTS: usize = 256;

/// The permissions of one caller.
pub(crate) struct Rights {
    /// The caller's identities in their public form, where a token has only its name.
    pub(crate) identities: Arc<[Identity]>,
    /// `None` if no grant is needed, so that only ACLs decide.
    holdings: Option<Vec<Arc<Holding>>>,
    /// When the first of its tokens expires, in replicated wall time (ms).
    until_ms: u64,
}

impl Rights {
    /// Checks that the caller's grants allow a write.
    ///
    /// Errors: `NoAuth`, with the step of a multi.
    pub(crate) fn check(&self, write: &Write) -> Result<(), Refusal> {
        let Some(holdings) = &self.holdings else { return Ok(()) };
        let allows = |permission: Permission, path: &str| {
            holdings.iter().any(|holding| holding.allows(permission, path))
        };
        if let Some(path) = only_path(write) {
            return if allows(Permission::Write, path) { Ok(()) } else { Err(Code::NoAuth.into()) };
        }

        let is_granted_by_name = || match write {
            Write::Call(call) => {
                have_names_of_call(holdings, &call.instance, &call.method, &call.args)
            }
            _ => false,
        };
        match needs_of_write(write).iter().find(|need| !allows(need.permission, &need.path)) {
            Some(_) if is_granted_by_name() => Ok(()),
            Some(need) => Err(Refusal { code: Code::NoAuth, step: need.step }),
            None => Ok(()),
        }
    }
}

impl Access {
    /// Returns the permissions of a caller, given its identities in the log.
    ///
    /// Errors: `AuthFailed` for a token that was revoked or has expired.
    fn rights(&self, logged: &Arc<[Identity]>, wall_ms: u64) -> Result<Rights, Code> {
        let mut identities = Arc::clone(logged);
        let mut until_ms = u64::MAX;
        if logged.iter().any(|identity| identity.scheme == TOKEN) {
            let mut named = Vec::with_capacity(logged.len());
            for identity in logged.iter() {
                if identity.scheme != TOKEN {
                    named.push(identity.clone());
                    continue;
                }
                let (name, token) = self.named_by(identity).ok_or(Code::AuthFailed)?;
                if token.is_over(wall_ms) {
                    return Err(Code::AuthFailed);
                }
                until_ms = until_ms.min(token.expires_ms.unwrap_or(u64::MAX));
                named.push(Identity::new(TOKEN, &**name));
            }
            identities = named.into();
        }

        let is_unrestricted =
            !self.is_required() || identities.iter().any(|identity| identity.scheme == "super");
        let holdings = (!is_unrestricted).then(|| self.holdings(&identities).into_vec());
        Ok(Rights { identities, holdings, until_ms })
    }
}

/// A caller's list of identities, with its permissions.
type CachedRights = (Arc<[Identity]>, Arc<Rights>);

/// The cache; see the module documentation.
#[derive(Default)]
pub(crate) struct Callers(Vec<Option<CachedRights>>);

impl Clone for Callers {
    fn clone(&self) -> Self {
        Self::default()
    }
}

impl Callers {
    /// Returns the same as [`Access::rights`], from the cache if possible.
    pub(crate) fn rights(
        &mut self,
        access: &Access,
        logged: &Arc<[Identity]>,
        wall_ms: u64,
    ) -> Result<Arc<Rights>, Code> {
        if self.0.is_empty() {
            self.0.resize(SLOTS, None);
        }

        // Lists are at least 64 bytes apart, so the lowest 6 bits of an address don't distinguish
        // them.
        let address = Arc::as_ptr(logged).cast::<u8>().addr();
        let place = &mut self.0[(address >> 6 ^ address >> 14) % SLOTS];
        match place {
            Some((known, rights)) if Arc::ptr_eq(known, logged) && wall_ms < rights.until_ms => {
                Ok(Arc::clone(rights))
            }
            _ => {
                let rights = Arc::new(access.rights(logged, wall_ms)?);
                *place = Some((Arc::clone(logged), Arc::clone(&rights)));
                Ok(rights)
            }
        }
    }

    /// Clears the cache, because the grants have changed.
    pub(crate) fn forget(&mut self) {
        self.0.clear();
    }
}
