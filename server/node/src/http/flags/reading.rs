//! [`Reading`]: one client that reads a flag set, once or as long as its stream is open.
//!
//! It needs the same permissions as on the other endpoints: credentials, grants and the ACL. They
//! are checked before each document that it receives, and whenever one of them has changed. So a
//! stream ends when its token is revoked or expires.
//!
//! Not here: the protocols.

use std::{sync::Arc, time::Duration};

use http::HeaderMap;
use quorate_common::{access::explain, audit, auth::Caller, error::RequestError, jwt::Jwt};
use quorate_flags::{FLAGS_ROOT, SET_NAME_RULE, is_set_name};
use quorate_model::{
    Code, Identity, Permissions, Read, Stat, Zxid,
    access::{Grant, Permission},
};
use quorate_tree::{
    Subject, View,
    access::{issuer_and_subject, needs_of_read},
};
use serde_json::Value;
use tokio::{
    sync::{OwnedSemaphorePermit, watch},
    time::{Instant, sleep, timeout},
};

use super::{Document, Sets, Version, super_user};
use crate::{
    cluster::admin::access::{Requester, credentials, requester},
    node::NodeContext,
};

/// Maximum time for a node to catch up or to read a document.
const DEADLINE: Duration = Duration::from_secs(5);

/// Maximum time between two checks whether the credentials of an open stream have expired: the
/// clock may be set meanwhile.
const EXPIRY_CHECK: Duration = Duration::from_secs(60);

/// Maximum number of flag sets that an error message lists.
const LISTED_MAX: usize = 20;

/// A client that reads a flag set.
pub(super) struct Reading {
    sets: Arc<Sets>,
    client: Client,
    path: String,
    versions: watch::Receiver<Version>,
    sent: Option<Arc<Document>>,
    /// The claims that the issuer of its JWT fixes.
    fixed_claims: Vec<String>,
    /// Counts an open stream for the limit of this node.
    _place: Option<OwnedSemaphorePermit>,
}

struct Client {
    caller: Caller,
    sender: Requester,
    /// The generation of the TLS files with which its certificate was last checked.
    trusted: Option<u64>,
    /// The name of the protocol in the audit log.
    action: &'static str,
}

impl Reading {
    /// Starts reading the set that a selector names; without a selector, the only set that the
    /// client may read.
    ///
    /// Errors: `AuthFailed`, `NoAuth`; `BadArguments` for an invalid or missing selector; `NoNode`
    /// if there is no set.
    pub(super) async fn begin(
        context: &NodeContext,
        caller: Caller,
        headers: &HeaderMap,
        selector: &str,
        action: &'static str,
    ) -> Result<Self, RequestError> {
        let active = context.require_active()?;
        let sets = active.flags.clone();
        let sender = match requester(context, &caller, headers).await {
            Ok(sender) => sender,
            Err(error) => {
                let identities = caller.identities().unwrap_or_default();
                log_refusal(&sets, &identities, &caller, action, "", error.code);
                return Err(error);
            }
        };

        let mut client = Client { caller, sender, trusted: None, action };
        let view = active.reader.view(Instant::now() + DEADLINE).await?;
        let name = match name_of(selector)? {
            Some(name) => name,
            None => client.only_set(&view)?,
        };

        let path = format!("{FLAGS_ROOT}/{name}");
        client.check(&sets, &view, &path)?;
        let jwt = client.sender.identities.iter().find_map(issuer_and_subject);
        let issuer = jwt.and_then(|(issuer, _)| view.access().issuer(issuer));
        let fixed_claims = issuer.map(|issuer| issuer.claims.clone()).unwrap_or_default();
        let versions = sets.follow(&name);
        Ok(Self { versions, sets, client, path, sent: None, fixed_claims, _place: None })
    }

    /// Returns the fields of the context that the client's JWT decides, each with its claim if the
    /// token has it.
    pub(super) fn fixed_context(&self, headers: &HeaderMap) -> Vec<(String, Option<Value>)> {
        let tokens = credentials(headers).unwrap_or_default();
        let jwt = tokens.iter().filter(|(scheme, _)| *scheme == "token");
        let Some(jwt) = jwt.filter_map(|(_, token)| Jwt::decode(token)).next() else {
            return Vec::new();
        };

        let field = |claim: &String| {
            let field = if claim == "sub" { "targetingKey" } else { claim };
            (field.to_owned(), jwt.claim(claim).cloned())
        };
        self.fixed_claims.iter().map(field).collect()
    }

    /// Counts this client as an open stream.
    ///
    /// Errors: `Overloaded` if the node has too many.
    pub(super) fn reserve_stream(mut self) -> Result<Self, RequestError> {
        let place = self.sets.streams.clone().try_acquire_owned();
        let text =
            "this node has too many open streams (limits.connections); connect to another node";
        self._place = Some(place.map_err(|_| RequestError::new(Code::Overloaded, text))?);
        Ok(self)
    }

    /// Returns the current document; `None`: the set has never been valid since this node began to
    /// read it.
    ///
    /// Errors: why the client may not read it, or no longer; `Behind` if this node is too busy;
    /// `Closing`.
    pub(super) async fn current(&mut self) -> Result<Option<Arc<Document>>, RequestError> {
        let timeout_error = |_| {
            RequestError::new(Code::Behind, "this node is too busy to read the flag set; try again")
        };
        timeout(DEADLINE, self.newest()).await.map_err(timeout_error)?
    }

    /// Returns the next document that the client doesn't have yet; the first one at once.
    ///
    /// Errors: as of [`Reading::current`]; then the stream has ended.
    pub(super) async fn next(&mut self) -> Result<Arc<Document>, RequestError> {
        loop {
            if let Some(document) = self.newest().await?
                && self.sent.as_ref().is_none_or(|sent| !Arc::ptr_eq(sent, &document))
            {
                self.sent = Some(document.clone());
                return Ok(document);
            }
            self.changed().await?;
        }
    }

    async fn newest(&mut self) -> Result<Option<Arc<Document>>, RequestError> {
        loop {
            let version = self.versions.borrow_and_update().clone();
            if let Some(view) = self.sets.reader.view_at(Zxid(0)) {
                let stat = self.client.check(&self.sets, &view, &self.path)?;

                // An older version is served only to clients that its own ACL allowed to read it.
                let is_newest = match stat {
                    Some(stat) => version.since == stat.mzxid,
                    None => version.since > Zxid(0) && !version.exists,
                };
                let subject = self.client.subject();
                if is_newest
                    && (version.is_present
                        || view.allows(&version.acl, &subject, Permissions::READ))
                {
                    return Ok(version.document);
                }
                if is_newest {
                    return Ok(None);
                }
            }

            self.changed().await?;
        }
    }

    /// Resolves when the document or the client's permissions have to be checked again.
    async fn changed(&mut self) -> Result<(), RequestError> {
        let expires = self.client.expires_in(&self.sets);
        tokio::select! { biased;
            () = self.sets.closing.cancelled() => Err(Code::Closing.into()),
            changed = self.versions.changed() => changed.map_err(|_| Code::Closing.into()),
            () = sleep(expires) => Ok(()),
        }
    }
}

impl Client {
    fn subject(&self) -> Subject {
        Subject { session: None, identities: self.sender.identities.clone() }
    }

    /// Returns the grant that the client lacks. For values without their rules `evaluate` is
    /// enough, and a device always needs that.
    fn missing(&self, view: &View, path: &str) -> Option<Grant> {
        let identities = &self.sender.identities;
        if self.action == "ofrep" && view.access().grants(identities, Permission::Evaluate, path) {
            return None;
        }
        if self.caller.is_device() {
            return Some(Grant { permission: Permission::Evaluate, path: path.into() });
        }
        view.access().missing(identities, &needs_of_read(&Read::Get(path.to_owned())))
    }

    /// Returns the stat of a set, if grants and ACL allow the client to use it.
    fn stat(&self, view: &View, path: &str) -> Result<Stat, Code> {
        if self.missing(view, path).is_some()
            || view.acl_refuses(&self.sender.identities, Permission::Read, path)
        {
            return Err(Code::NoAuth);
        }
        view.peek(path).ok_or(Code::NoNode)
    }

    /// Checks whether the client may read a znode now. Returns the stat; `None`: there is no such
    /// znode.
    fn check(
        &mut self,
        sets: &Sets,
        view: &View,
        path: &str,
    ) -> Result<Option<Stat>, RequestError> {
        let checked = self.known(sets, view).and_then(|()| match self.stat(view, path) {
            Ok(stat) => Ok(Some(stat)),
            Err(Code::NoNode) => Ok(None),
            Err(code) => {
                let missing = self.missing(view, path);
                Err(RequestError::new(
                    code,
                    explain(&self.sender.identities, missing.as_ref(), path),
                ))
            }
        });
        checked.inspect_err(|error| {
            log_refusal(sets, &self.sender.identities, &self.caller, self.action, path, error.code);
        })
    }

    /// Checks whether the client's credentials are still valid.
    fn known(&mut self, sets: &Sets, view: &View) -> Result<(), RequestError> {
        let refused = |text: String| Err(RequestError::new(Code::AuthFailed, text));
        let wall_ms = sets.clock.wall_ms();
        self.sender.check_credentials(view.access(), wall_ms)?;

        let Some(certificate) = &self.caller.certificate else { return Ok(()) };
        if expiry_ms(certificate.not_after) <= wall_ms {
            return refused(
                "the certificate of this connection has expired; connect with a new one".into(),
            );
        }

        let generation = sets.tls_endpoint.as_ref().map(|tls_endpoint| tls_endpoint.generation());
        if std::mem::replace(&mut self.trusted, generation) != generation
            && let Some(tls_endpoint) = &sets.tls_endpoint
            && let Err(why) = tls_endpoint.trusts(certificate)
        {
            return refused(format!(
                "the certificate of this connection is not accepted any more: {why}"
            ));
        }
        Ok(())
    }

    /// Returns the time until its credentials may have expired.
    fn expires_in(&self, sets: &Sets) -> Duration {
        let tokens = Some(self.sender.expires_ms).filter(|ms| *ms != u64::MAX).into_iter();
        let certificate =
            self.caller.certificate.as_ref().map(|certificate| expiry_ms(certificate.not_after));
        let Some(first) = tokens.chain(certificate).min() else { return Duration::MAX };
        Duration::from_millis(first.saturating_sub(sets.clock.wall_ms())).min(EXPIRY_CHECK)
    }

    /// Returns the name of the only set that the client may read.
    fn only_set(&self, view: &View) -> Result<String, RequestError> {
        let super_user = super_user();
        let names = view.names(&super_user, FLAGS_ROOT).map(|(names, _)| names);
        let may_read = |name: &&str| self.stat(view, &format!("{FLAGS_ROOT}/{name}")).is_ok();
        let found = names.into_iter().flatten().filter(|name| is_set_name(name)).filter(may_read);
        let mut found: Vec<&str> = found.take(LISTED_MAX + 1).collect();

        match &*found {
            [only] => Ok((*only).to_owned()),
            [] => {
                let text = "there is no flag set that you may read; `quorate flags set NAME FILE` \
                    creates one";
                Err(RequestError::new(Code::NoNode, text))
            }
            _ => {
                if found.len() > LISTED_MAX {
                    found[LISTED_MAX] = "...";
                }
                let text = format!(
                    "there are several flag sets, choose one of them: {}",
                    found.join(", ")
                );
                Err(RequestError::new(Code::BadArguments, text))
            }
        }
    }
}

/// Converts seconds since 1970 to ms.
fn expiry_ms(not_after: i64) -> u64 {
    u64::try_from(not_after).unwrap_or(0).saturating_mul(1_000)
}

fn log_refusal(
    sets: &Sets,
    identities: &[Identity],
    caller: &Caller,
    action: &str,
    path: &str,
    code: Code,
) {
    let event = if code == Code::NoAuth { audit::Event::Denied } else { audit::Event::AuthFailed };
    let address = &*caller.address;
    let refused = Some(code);
    let zxid = Zxid(0);
    sets.meters.audit.log(audit::Entry { event, identities, address, action, path, refused, zxid });
}

/// Returns the name in a selector: `app`, `flagSetId=app` or `/flags/app`; `None` for an empty one.
fn name_of(selector: &str) -> Result<Option<String>, RequestError> {
    let selector = selector.trim();
    let name = selector
        .strip_prefix("flagSetId=")
        .or(selector.strip_prefix("/flags/"))
        .unwrap_or(selector);
    if selector.is_empty() || is_set_name(name) {
        return Ok((!selector.is_empty()).then(|| name.to_owned()));
    }
    let text = format!("{selector:?} selects no flag set; expected its name, of {SET_NAME_RULE}");
    Err(RequestError::new(Code::BadArguments, text))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn selectors_have_three_forms() {
        for selector in ["app", "flagSetId=app", "/flags/app", " app "] {
            assert_eq!(
                name_of(selector).expect("well-formed").as_deref(),
                Some("app"),
                "{selector}"
            );
        }
        assert_eq!(name_of("").expect("well-formed"), None);

        for wrong in [
            ".history",
            "flagSetId=",
            "/flags/",
            "/other/app",
            "a/b",
            "source=app",
            &"a".repeat(129),
        ] {
            assert_eq!(name_of(wrong).expect_err("is refused").code, Code::BadArguments, "{wrong}");
        }
    }
}
