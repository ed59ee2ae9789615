//! Authentication of requests that carry their credentials (administration over gRPC, and HTTP),
//! their permissions, and the `Access` service: grants, roles, tokens, the audit log.
//!
//! A permission is checked in a state that has everything that was acknowledged before, so that a
//! grant or its removal takes effect on all nodes at once. Changes are checked again in apply. Not
//! here: what a change does (core/tree `access/`).

use std::{pin::Pin, sync::Arc, time::Duration};

use base64::{
    Engine,
    engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD},
};
use futures::{Stream, StreamExt, stream};
use http::{HeaderMap, HeaderValue, header::AUTHORIZATION};
use quorate_common::{
    auth::{Caller, has_proxy_header, of_credential},
    error::RequestError,
};
use quorate_model::{
    Code, Identity,
    access::{Grant, Permission},
    limits::COMMAND_MAX_BYTES,
};
use quorate_proto::v1;
use quorate_tree::{
    Access, AccessOrder, Body, Origin, OriginReply, View,
    access::{Holding, Issuer, JWT, ROLE, TOKEN, issuer_and_subject, named},
    command::encode_body,
};
use sha2::{Digest as _, Sha256};
use tokio::{sync::broadcast::error::RecvError, time::Instant};
use tonic::{Request, Response, Status};

use super::{
    issuers,
    service::{about, status},
};
use crate::node::{Active, NodeContext};

/// A change is applied within this time, or the client gets an error with the reason.
const DEADLINE: Duration = Duration::from_secs(10);

/// Default number of audit log entries that are returned.
const AUDIT_LAST: usize = 20;

/// Number of random bytes in a token's secret.
const SECRET_BYTES: usize = 32;

/// The sender of a request.
#[derive(Clone, Debug)]
pub struct Requester {
    /// The sender's identities for the log, where a token's identity also names the entry that
    /// created the token.
    pub logged: Arc<[Identity]>,
    /// The sender's identities for all other uses.
    pub identities: Arc<[Identity]>,
    /// Whether this node's configuration or socket lets the sender administrate without a grant.
    pub is_administrator: bool,
    /// When the first of its tokens expires, in ms since the Unix epoch; `u64::MAX`: never.
    pub expires_ms: u64,
}

impl Requester {
    /// Checks that its tokens are still valid.
    ///
    /// Errors: `AuthFailed`.
    pub fn check_credentials(&self, access: &Access, wall_ms: u64) -> Result<(), RequestError> {
        let is_revoked = |identity| access.is_revoked(identity, wall_ms);
        if wall_ms < self.expires_ms && !self.logged.iter().any(is_revoked) {
            return Ok(());
        }
        let text = "the token was revoked or has expired; connect with another one";
        Err(RequestError::new(Code::AuthFailed, text))
    }

    /// Returns the identities for a command in the log. This node vouches for clients that its
    /// configuration lets administrate, by adding the super user's identity.
    fn by(&self) -> Arc<[Identity]> {
        let super_user = self.is_administrator.then(|| Identity::new("super", ""));
        super_user.into_iter().chain(self.logged.iter().cloned()).collect()
    }
}

/// Authenticates the sender of a request by its connection and its headers.
///
/// Errors: `AuthFailed` for a header that holds no valid credential, and for a token or a
/// certificate that isn't valid.
pub async fn requester(
    context: &NodeContext,
    caller: &Caller,
    headers: &HeaderMap,
) -> Result<Requester, RequestError> {
    let wall_ms = context.seams().clock.wall_ms();
    let mut logged = caller.identities()?;
    check_certificate(context, caller)?;
    if caller.is_device() && headers.get_all(AUTHORIZATION).iter().count() > 1 {
        return Err(RequestError::new(Code::AuthFailed, "a device sends one token"));
    }

    let mut expires_ms = u64::MAX;
    for value in headers.get_all(AUTHORIZATION) {
        logged.push(match credential(value)? {
            Credential::Digest(_) if caller.is_device() => {
                return Err(RequestError::new(Code::AuthFailed, "only tokens are accepted here"));
            }
            Credential::Digest(secret) => of_credential("digest", &secret)?,
            Credential::Token(secret) => {
                let active = context.require_active()?;
                let secret = secret.as_bytes();
                let mut known = active.jwts.authenticate(&active.reader, secret, wall_ms).await;
                if known.is_err() && issuers::renew_for(&active, secret, wall_ms).await {
                    known = active.jwts.authenticate(&active.reader, secret, wall_ms).await;
                }
                let known = known?;
                expires_ms = expires_ms.min(known.expires_ms);
                known.identity
            }
        });
    }

    // The super user has every permission.
    let superuser = context.options().superuser.as_ref();
    if superuser.is_some_and(|superuser| logged.contains(superuser)) {
        logged.push(Identity::new("super", ""));
    }
    let logged: Arc<[Identity]> = logged.into();
    let identities = named(&logged);

    let options = context.options();
    // A proxy on this machine may connect from an address that isn't loopback, so its headers count
    // in any case.
    let is_administrator = if caller.is_forwarded() || has_proxy_header(headers) {
        options.insecure || options.administrators.include_by_identity(caller, &identities)
    } else {
        options.administrators.include(caller, &identities)
    };
    let is_administrator = is_administrator && !caller.is_device();
    Ok(Requester { logged, identities, is_administrator, expires_ms })
}

/// Checks whether the certificate of an open connection, if it has one, is still valid.
///
/// Errors: `AuthFailed` if it has expired or was revoked.
pub fn check_certificate(context: &NodeContext, caller: &Caller) -> Result<(), RequestError> {
    let Some(certificate) = &caller.certificate else { return Ok(()) };
    let refused = |why: &str| {
        RequestError::new(Code::AuthFailed, format!("the certificate of this connection {why}"))
    };

    let expires_ms = u64::try_from(certificate.not_after).unwrap_or(0).saturating_mul(1_000);
    if expires_ms <= context.seams().clock.wall_ms() {
        return Err(refused("has expired; connect with a new one"));
    }

    let Some(endpoint) = context.tls().client() else { return Ok(()) };
    endpoint.trusts(certificate).map_err(|why| refused(&format!("is not accepted any more: {why}")))
}

/// Returns the credentials in the headers of a request, each as the scheme and the secret of the
/// native protocol.
///
/// Errors: `AuthFailed` for a header of another form.
pub fn credentials(headers: &HeaderMap) -> Result<Vec<(&'static str, Vec<u8>)>, RequestError> {
    let parse = |value: &HeaderValue| -> Result<_, RequestError> {
        Ok(match credential(value)? {
            Credential::Digest(secret) => ("digest", secret),
            Credential::Token(secret) => (TOKEN, secret.into_bytes()),
        })
    };
    headers.get_all(AUTHORIZATION).iter().map(parse).collect()
}

enum Credential {
    Digest(Vec<u8>),
    Token(String),
}

/// Parses a header `Authorization`: `Basic` with `user:password` in base64, or `Bearer` with a
/// token.
fn credential(value: &HeaderValue) -> Result<Credential, RequestError> {
    let read = || {
        let (scheme, secret) = value.to_str().ok()?.split_once(' ')?;
        match scheme.to_ascii_lowercase().as_str() {
            "basic" => Some(Credential::Digest(STANDARD.decode(secret.trim()).ok()?)),
            "bearer" => Some(Credential::Token(secret.trim().to_owned())),
            _ => None,
        }
    };

    let form = "the header Authorization has the form: Bearer and a token, or Basic and base64 of \
        user:password";
    read().ok_or_else(|| RequestError::new(Code::AuthFailed, form))
}

/// Checks whether the sender has a permission; a grant counts if it is in force on all nodes.
///
/// Errors: `NoAuth`, which names the caller and the ways to get the permission; errors that prevent
/// this node from catching up.
pub async fn permit(
    context: &NodeContext,
    sender: &Requester,
    permission: Permission,
) -> Result<(), RequestError> {
    if sender.is_administrator {
        return Ok(());
    }
    let refusal = || context.options().administrators.refusal(&sender.identities, permission);
    let Some(active) = context.active() else { return Err(refusal()) };
    let allowed = view(&active).await?.access().allows(&sender.identities, permission, "/");
    if allowed { Ok(()) } else { Err(refusal()) }
}

/// Returns a view of everything that was acknowledged before.
async fn view(active: &Active) -> Result<Arc<View>, RequestError> {
    let deadline = Instant::now() + DEADLINE;
    active.reader.barrier(deadline).await?;
    active.reader.view(deadline).await
}

/// Refuses a change that is larger than one write may be.
fn check_size(order: &AccessOrder, by: &Arc<[Identity]>) -> Result<(), RequestError> {
    let bytes = encode_body(&Body::Access {
        order: order.clone(),
        by: by.clone(),
        origin: Origin::default(),
    })
    .len();

    if bytes <= COMMAND_MAX_BYTES {
        return Ok(());
    }
    let detail = format!(
        "the change has {bytes} bytes, limit {COMMAND_MAX_BYTES}; send its grants in several \
         changes"
    );
    Err(RequestError::new(Code::TooLarge, detail))
}

/// Proposes a change and waits until it is applied.
pub(super) async fn carry_out(
    active: &Active,
    order: AccessOrder,
    by: Arc<[Identity]>,
) -> Result<(), RequestError> {
    let make = |origin| Body::Access { order: order.clone(), by: by.clone(), origin };
    match crate::cluster::membership::levels::propose_and_wait(
        active,
        Instant::now() + DEADLINE,
        make,
    )
    .await?
    {
        OriginReply::Failed(failure) => Err(RequestError::new(failure.code, failure.detail)),
        _ => Ok(()),
    }
}

#[derive(Clone, Debug)]
struct AccessService {
    context: Arc<NodeContext>,
}

/// Returns the `Access` service for the client port.
pub fn service(
    context: Arc<NodeContext>,
) -> v1::access_server::AccessServer<impl v1::access_server::Access + Clone> {
    v1::access_server::AccessServer::new(AccessService { context })
        .max_encoding_message_size(quorate_proto::FRAME_MAX_BYTES)
}

type Answer<T> = Result<Response<T>, Status>;

fn missing(what: &str) -> RequestError {
    RequestError::new(Code::MarshallingError, format!("{what} is missing"))
}

fn grant_of(grant: &v1::Grant) -> Result<Grant, RequestError> {
    let path = if grant.path.is_empty() { "/" } else { &grant.path };
    let grant = grant.permission.parse().and_then(|permission| Grant::new(permission, path));
    grant.map_err(|error| RequestError::new(Code::BadArguments, error.to_string()))
}

fn grants_of(grants: &[v1::Grant]) -> Result<Vec<Grant>, RequestError> {
    grants.iter().map(grant_of).collect()
}

/// As [`grants_of`], for grants that are added. One that can never match is refused.
fn new_grants_of(grants: &[v1::Grant]) -> Result<Vec<Grant>, RequestError> {
    let grants = grants_of(grants)?;
    let checked = grants.iter().try_for_each(Grant::check_can_match);
    checked.map_err(|error| RequestError::new(Code::BadArguments, error.to_string()))?;
    Ok(grants)
}

fn grant_message(grant: Grant) -> v1::Grant {
    v1::Grant { permission: grant.permission.name().into(), path: grant.path }
}

fn identity_of(identity: Option<v1::Identity>) -> Result<Identity, RequestError> {
    identity
        .map(|identity| Identity::new(identity.scheme, identity.id))
        .ok_or_else(|| missing("the identity"))
}

fn identity_message(identity: &Identity) -> v1::Identity {
    v1::Identity { scheme: identity.scheme.clone(), id: identity.id.clone() }
}

/// Returns the one role in a message that grants or revokes it.
fn role_of(holder: v1::Holder) -> Result<(String, Identity), RequestError> {
    let role = <[String; 1]>::try_from(holder.roles)
        .map_err(|_| missing("the role, of which there is one at a time,"))?;
    let [role] = role;
    Ok((role, identity_of(holder.identity)?))
}

/// Converts a message to a change, and its description for the audit log.
fn change_of(
    change: v1::change_access_request::Change,
) -> Result<(AccessOrder, String), RequestError> {
    use v1::change_access_request::Change;
    let text_of =
        |grants: &[Grant]| grants.iter().map(ToString::to_string).collect::<Vec<_>>().join(" ");

    Ok(match change {
        Change::RequireGrants(required) => {
            let mode = if required { "granted" } else { "open" };
            (AccessOrder::Require(required), format!("mode {mode}"))
        }
        Change::Grant(holder) => {
            let grants = new_grants_of(&holder.grants)?;
            let to = identity_of(holder.identity)?;
            let text = format!(
                "grant {} {}",
                quorate_common::audit::without_secret(&to),
                text_of(&grants)
            );
            (AccessOrder::Grant { to, grants }, text)
        }
        Change::Revoke(holder) => {
            let grants = grants_of(&holder.grants)?;
            let from = identity_of(holder.identity)?;
            let text = format!(
                "revoke {} {}",
                quorate_common::audit::without_secret(&from),
                text_of(&grants)
            );
            (AccessOrder::Revoke { from, grants }, text)
        }
        Change::CreateRole(role) => {
            let grants = new_grants_of(&role.grants)?;
            let text = format!("create role {} {}", role.name, text_of(&grants));
            (AccessOrder::CreateRole { role: role.name, grants }, text)
        }
        Change::RemoveRole(role) => {
            (AccessOrder::RemoveRole { role: role.clone() }, format!("remove role {role}"))
        }
        Change::Give(holder) => {
            let (role, to) = role_of(holder)?;
            let text = format!("give role {role} {}", quorate_common::audit::without_secret(&to));
            (AccessOrder::Give { role, to }, text)
        }
        Change::Take(holder) => {
            let (role, from) = role_of(holder)?;
            let text = format!("take role {role} {}", quorate_common::audit::without_secret(&from));
            (AccessOrder::Take { role, from }, text)
        }
        Change::AddIssuer(v1::Issuer { name, issuer, audience, keys, url, ca, claims }) => {
            let text = format!("add issuer {name} {issuer}");
            let issuer = Issuer { issuer, audience, keys, url, ca, claims };
            (AccessOrder::PutIssuer { name, issuer }, text)
        }
        Change::RemoveIssuer(name) => {
            (AccessOrder::RemoveIssuer { name: name.clone() }, format!("remove issuer {name}"))
        }
        Change::RevokeToken(token) => {
            (AccessOrder::RevokeToken { token: token.clone() }, format!("revoke token {token}"))
        }
    })
}

/// Returns the grants and roles of identities, including the grants of the roles.
fn all_of(access: &Access, identities: &[Identity]) -> (Vec<v1::Grant>, Vec<String>) {
    let anyone = Identity::new("world", "anyone");
    let issuers = identities.iter().filter_map(issuer_and_subject);
    let all_users: Vec<_> =
        issuers.map(|(name, _)| Identity::new(JWT, format!("{name}:*"))).collect();
    let holders = identities.iter().chain([&anyone]).chain(&all_users);
    let own: Vec<&Holding> = holders.filter_map(|identity| access.holding(identity)).collect();
    let mut roles: Vec<String> =
        own.iter().flat_map(|holding| holding.roles()).map(str::to_owned).collect();
    roles.sort_unstable();
    roles.dedup();

    let by_role =
        roles.iter().filter_map(|role| access.holding(&Identity::new(ROLE, role.as_str())));
    let mut grants: Vec<Grant> =
        own.iter().copied().chain(by_role).flat_map(|holding| holding.grants()).collect();
    grants.sort_unstable();
    grants.dedup();
    (grants.into_iter().map(grant_message).collect(), roles)
}

/// Returns the identities, grants and roles of a client.
///
/// Errors: this node belongs to no cluster, or can't catch up.
pub async fn describe(
    context: &NodeContext,
    sender: &Requester,
) -> Result<v1::WhoAmIReply, RequestError> {
    let view = view(&*context.require_active()?).await?;
    let (grants, roles) = all_of(view.access(), &sender.identities);
    Ok(v1::WhoAmIReply {
        identities: sender.identities.iter().map(identity_message).collect(),
        grants,
        roles,
        administrator: sender.is_administrator,
        grants_required: view.access().is_required(),
    })
}

impl AccessService {
    fn active(&self) -> Result<Arc<Active>, Status> {
        self.context.require_active().map_err(status)
    }

    /// Authenticates the sender of a call that needs no permission.
    async fn authenticate<T>(&self, request: &Request<T>) -> Result<Requester, Status> {
        let caller = request.extensions().get::<Caller>().cloned().unwrap_or_default();
        requester(&self.context, &caller, &request.metadata().clone().into_headers())
            .await
            .map_err(status)
    }

    async fn apply_change(
        &self,
        request: &http::Extensions,
        order: AccessOrder,
    ) -> Result<Arc<Active>, Status> {
        let active = self.active()?;
        // The guard has put it there.
        let by = request.get::<Requester>().map(Requester::by).unwrap_or_default();
        check_size(&order, &by).map_err(status)?;
        carry_out(&active, order, by).await.map_err(status)?;
        Ok(active)
    }
}

#[tonic::async_trait]
impl v1::access_server::Access for AccessService {
    type AuditStream = Pin<Box<dyn Stream<Item = Result<v1::AuditEntry, Status>> + Send>>;

    async fn who_am_i(&self, request: Request<v1::WhoAmIRequest>) -> Answer<v1::WhoAmIReply> {
        let sender = self.authenticate(&request).await?;
        describe(&self.context, &sender).await.map(Response::new).map_err(status)
    }

    async fn test(&self, request: Request<v1::TestAccessRequest>) -> Answer<v1::TestAccessReply> {
        let sender = self.authenticate(&request).await?;
        let v1::TestAccessRequest { identity, grant } = request.into_inner();
        let grant = grant.ok_or_else(|| status(missing("the grant")))?;
        let grant = grant_of(&grant).map_err(status)?;

        let identities = match identity {
            None => sender.identities.to_vec(),
            Some(identity) => {
                let identity = identity_of(Some(identity)).map_err(status)?;
                if !sender.identities.contains(&identity) {
                    permit(&self.context, &sender, Permission::Access).await.map_err(status)?;
                }
                vec![identity]
            }
        };

        let view = view(&*self.active()?).await.map_err(status)?;
        let required = view.access().is_required() || grant.permission.is_administrative();
        Ok(Response::new(v1::TestAccessReply {
            granted: view.access().grants(&identities, grant.permission, &grant.path),
            grants_required: required,
            acl_refuses: view.acl_refuses(&identities, grant.permission, &grant.path),
        }))
    }

    async fn list(&self, _: Request<v1::ListAccessRequest>) -> Answer<v1::ListAccessReply> {
        let view = view(&*self.active()?).await.map_err(status)?;
        let access = view.access();
        let grants = |holding: &Holding| holding.grants().map(grant_message).collect();

        let holders = access.holders().map(|(identity, holding)| v1::Holder {
            identity: Some(identity_message(identity)),
            grants: grants(holding),
            roles: holding.roles().map(str::to_owned).collect(),
        });
        let tokens = access.tokens().map(|(name, token)| v1::Token {
            name: name.to_owned(),
            grants: access.holding(&Identity::new(TOKEN, name)).map(grants).unwrap_or_default(),
            expires_ms: token.expires_ms.unwrap_or(0),
            note: token.note.clone(),
        });

        let holders = holders.collect();
        let tokens = tokens.collect();
        Ok(Response::new(v1::ListAccessReply {
            grants_required: access.is_required(),
            holders,
            tokens,
            issuers: access.issuers().map(issuers::message_of).collect(),
        }))
    }

    async fn change(
        &self,
        request: Request<v1::ChangeAccessRequest>,
    ) -> Answer<v1::ChangeAccessReply> {
        let (_, extensions, v1::ChangeAccessRequest { change }) = request.into_parts();
        let change = change.ok_or_else(|| status(missing("the change")))?;
        let (mut order, text) = change_of(change).map_err(status)?;
        if let AccessOrder::PutIssuer { issuer, .. } = &mut order {
            issuers::load_keys(issuer).await.map_err(status)?;
        }

        if let AccessOrder::Require(required) = order
            && let Some(set) = self.context.options().grants_required
            && set != required
        {
            let text = "access.mode is set in the configuration of this node; change it there, on \
                every node";
            return Err(status(RequestError::new(Code::Conflict, text)));
        }

        let active = self.apply_change(&extensions, order).await?;
        Ok(about(v1::ChangeAccessReply { zxid: active.handle.zxid().0 }, text))
    }

    async fn create_token(
        &self,
        request: Request<v1::CreateTokenRequest>,
    ) -> Answer<v1::CreateTokenReply> {
        let (_, extensions, v1::CreateTokenRequest { name: token, grants, valid_ms, note }) =
            request.into_parts();
        let mut bytes = [0; SECRET_BYTES];
        self.context.seams().random.fill(&mut bytes);
        let secret = format!("qt_{}", URL_SAFE_NO_PAD.encode(bytes));
        let hash = Sha256::digest(&secret).into();

        let grants = new_grants_of(&grants).map_err(status)?;
        let expires_ms =
            (valid_ms > 0).then(|| self.context.seams().clock.wall_ms().saturating_add(valid_ms));
        let text = format!("create token {token}");
        let order = AccessOrder::CreateToken { token, hash, grants, expires_ms, note };
        self.apply_change(&extensions, order).await?;
        Ok(about(v1::CreateTokenReply { secret, expires_ms: expires_ms.unwrap_or(0) }, text))
    }

    async fn audit(&self, request: Request<v1::AuditRequest>) -> Answer<Self::AuditStream> {
        let v1::AuditRequest { last, follow } = request.into_inner();
        let last = if last == 0 { AUDIT_LAST } else { last as usize };
        let (last, live) = self.context.meters().audit.follow(last);
        let entry = |line: Arc<str>| Ok(v1::AuditEntry { json: line.as_ref().to_owned() });
        let last = stream::iter(last).map(entry);

        if !follow {
            return Ok(Response::new(Box::pin(last)));
        }

        let live = stream::unfold(live, |mut live| async move {
            loop {
                match live.recv().await {
                    Ok(line) => return Some((line, live)),
                    // The client reads more slowly than entries are added: it continues with the
                    // newest.
                    Err(RecvError::Lagged(_)) => {}
                    Err(RecvError::Closed) => return None,
                }
            }
        });

        let closing = self.context.closing().clone().cancelled_owned();
        Ok(Response::new(Box::pin(last.chain(live.map(entry)).take_until(closing))))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn credentials_are_read_from_headers() {
        let read = |text: &str| credential(&text.parse().expect("a header's value"));
        let basic = format!("Basic {}", STANDARD.encode("ann:secret"));
        assert!(matches!(read(&basic), Ok(Credential::Digest(secret)) if secret == b"ann:secret"));
        assert!(
            matches!(read("bearer qt_abc"), Ok(Credential::Token(secret)) if secret == "qt_abc")
        );
        for wrong in ["Basic nobody", "Digest x", "qt_abc"] {
            assert_eq!(
                read(wrong).err().map(|error| error.code),
                Some(Code::AuthFailed),
                "{wrong}"
            );
        }
    }
}
