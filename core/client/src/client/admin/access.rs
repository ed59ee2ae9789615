//! Grants, roles, tokens and the audit log.
//!
//! Identities are texts: `x509:CN=billing`, `token:phone`, `ip:10.0.0.0/8`, `digest:ann:HASH`,
//! `world:anyone`, and `role:ops` for a role that gets or loses grants. Not here: what a grant
//! means (`quorate_model::access`).

use std::{future::Future, time::Duration};

use futures::{Stream, StreamExt};
use quorate_model::{Identity, Zxid, access::Grant};
use quorate_proto::{
    FRAME_MAX_BYTES,
    v1::{
        self, AuditRequest, ChangeAccessRequest, CreateTokenRequest, ListAccessRequest,
        TestAccessRequest, WhoAmIRequest, access_client::AccessClient,
        change_access_request::Change,
    },
};
use tonic::{Response, Status};

pub use quorate_proto::v1::{
    CreateTokenReply, Holder, Issuer, ListAccessReply, TestAccessReply, Token, WhoAmIReply,
};

use super::{Admin, error_of, lock};
use crate::{
    transport::Node,
    types::error::{Error, Result},
};

fn identity(text: &str) -> Result<v1::Identity> {
    match text.split_once(':') {
        Some((scheme, id)) if !scheme.is_empty() => {
            Ok(v1::Identity { scheme: scheme.into(), id: id.into() })
        }
        _ => Err(Error::argument(
            text,
            "an identity has the form scheme:id, such as x509:CN=billing or token:phone",
        )),
    }
}

fn grants(grants: &[Grant]) -> Vec<v1::Grant> {
    let message = |grant: &Grant| v1::Grant {
        permission: grant.permission.name().into(),
        path: grant.path.clone(),
    };
    grants.iter().map(message).collect()
}

/// An identity as text.
pub fn identity_text(identity: Option<&v1::Identity>) -> String {
    identity.map(|who| Identity::new(&*who.scheme, &*who.id).to_string()).unwrap_or_default()
}

/// A grant as text: `read:/config`, or `members`.
pub fn grant_text(grant: &v1::Grant) -> String {
    if matches!(grant.path.as_str(), "" | "/") {
        grant.permission.clone()
    } else {
        [&grant.permission, ":", &grant.path].concat()
    }
}

impl Admin {
    /// The identities of this client, its roles and its grants.
    pub async fn who_am_i(&self) -> Result<WhoAmIReply> {
        self.access_call(|mut node| async move { node.who_am_i(WhoAmIRequest {}).await }).await
    }

    /// Whether an identity has a grant. `None` asks about this client itself, which needs no
    /// permission.
    pub async fn test_access(&self, who: Option<&str>, grant: &Grant) -> Result<TestAccessReply> {
        let identity = who.map(identity).transpose()?;
        let grant = grants(std::slice::from_ref(grant)).pop();
        let request = TestAccessRequest { identity, grant };
        self.access_call(move |mut node| async move { node.test(request).await }).await
    }

    /// All grants, roles and tokens.
    pub async fn access(&self) -> Result<ListAccessReply> {
        self.access_call(|mut node| async move { node.list(ListAccessRequest {}).await }).await
    }

    /// Sets whether reading, writing and calling need a grant.
    ///
    /// Errors: `Conflict` if the configuration of the nodes sets it.
    pub async fn require_grants(&self, required: bool) -> Result<Zxid> {
        self.change_access(Change::RequireGrants(required)).await
    }

    /// Gives grants to an identity or a role.
    ///
    /// Errors: `BadArguments` for an identity that no client can have; `NotFound` for a role or a
    /// token that doesn't exist.
    pub async fn grant(&self, to: &str, allowed: &[Grant]) -> Result<Zxid> {
        let holder =
            Holder { identity: Some(identity(to)?), grants: grants(allowed), roles: Vec::new() };
        self.change_access(Change::Grant(holder)).await
    }

    /// Removes grants from an identity or a role.
    ///
    /// Errors: `NotFound` for a grant that it doesn't have; `Conflict` if no identity could manage
    /// access any more.
    pub async fn revoke(&self, from: &str, allowed: &[Grant]) -> Result<Zxid> {
        let holder =
            Holder { identity: Some(identity(from)?), grants: grants(allowed), roles: Vec::new() };
        self.change_access(Change::Revoke(holder)).await
    }

    /// Creates a role: a named set of grants.
    ///
    /// Errors: `Conflict` if there is one with this name.
    pub async fn create_role(&self, name: &str, allowed: &[Grant]) -> Result<Zxid> {
        self.change_access(Change::CreateRole(v1::Role {
            name: name.into(),
            grants: grants(allowed),
        }))
        .await
    }

    /// Removes a role; the identities that have it lose its grants.
    ///
    /// Errors: `NotFound`; `Conflict` if no identity could manage access any more.
    pub async fn remove_role(&self, name: &str) -> Result<Zxid> {
        self.change_access(Change::RemoveRole(name.into())).await
    }

    /// Gives a role to an identity.
    ///
    /// Errors: `NotFound` for a role or a token that doesn't exist.
    pub async fn give_role(&self, role: &str, to: &str) -> Result<Zxid> {
        let holder =
            Holder { identity: Some(identity(to)?), grants: Vec::new(), roles: vec![role.into()] };
        self.change_access(Change::Give(holder)).await
    }

    /// Takes a role from an identity.
    ///
    /// Errors: `NotFound` if it doesn't have it; `Conflict` if no identity could manage access any
    /// more.
    pub async fn take_role(&self, role: &str, from: &str) -> Result<Zxid> {
        let holder = Holder {
            identity: Some(identity(from)?),
            grants: Vec::new(),
            roles: vec![role.into()],
        };
        self.change_access(Change::Take(holder)).await
    }

    /// Creates a token. Only the reply has its secret; the cluster stores a hash. Without `valid`
    /// it never expires.
    ///
    /// Errors: `BadArguments` if `valid` is zero; `Conflict` if there is one with this name.
    pub async fn create_token(
        &self,
        name: &str,
        allowed: &[Grant],
        valid: Option<Duration>,
        note: &str,
    ) -> Result<CreateTokenReply> {
        if valid.is_some_and(|valid| valid.is_zero()) {
            return Err(Error::argument(
                name,
                "the token would expire at once; choose a time such as 90 days, or no limit",
            ));
        }

        let valid_ms =
            valid.map_or(0, |valid| u64::try_from(valid.as_millis()).unwrap_or(u64::MAX).max(1));
        let request = CreateTokenRequest {
            name: name.into(),
            grants: grants(allowed),
            valid_ms,
            note: note.into(),
        };
        self.access_call(move |mut node| async move { node.create_token(request).await }).await
    }

    /// Revokes a token: it stops working at once, on open connections too.
    ///
    /// Errors: `NotFound`; `Conflict` if no identity could manage access any more.
    pub async fn revoke_token(&self, name: &str) -> Result<Zxid> {
        self.change_access(Change::RevokeToken(name.into())).await
    }

    /// Accepts the JWTs of an issuer, or replaces the issuer with this name.
    ///
    /// Errors: `BadArguments` if it has no usable keys; `Conflict` if another one has the same
    /// `iss` and `aud`.
    pub async fn add_issuer(&self, issuer: Issuer) -> Result<Zxid> {
        self.change_access(Change::AddIssuer(issuer)).await
    }

    /// Removes an issuer with the grants of its users. Its tokens stop working at once.
    ///
    /// Errors: `NotFound`.
    pub async fn remove_issuer(&self, name: &str) -> Result<Zxid> {
        self.change_access(Change::RemoveIssuer(name.into())).await
    }

    /// Returns the last entries of the audit log of the node that answers, as JSON; `last` of 0
    /// means 20. With `follow`, the stream continues with new entries.
    pub async fn audit(
        &self,
        last: u32,
        follow: bool,
    ) -> Result<impl Stream<Item = Result<String>> + Send + Unpin + use<>> {
        let request = AuditRequest { last, follow };
        let entries =
            self.access_call(move |mut node| async move { node.audit(request).await }).await?;
        let host =
            lock(&self.inner.current).as_ref().map(|(host, _)| host.clone()).unwrap_or_default();
        Ok(entries.map(move |entry| {
            entry.map(|entry| entry.json).map_err(|status| error_of(&host, &status))
        }))
    }

    async fn change_access(&self, change: Change) -> Result<Zxid> {
        let request = ChangeAccessRequest { change: Some(change) };
        let reply =
            self.access_call(move |mut node| async move { node.change(request).await }).await?;
        Ok(Zxid(reply.zxid))
    }

    async fn access_call<R, F>(
        &self,
        make_call: impl FnOnce(AccessClient<Node>) -> F + Clone,
    ) -> Result<R>
    where
        F: Future<Output = Result<Response<R>, Status>>,
    {
        self.request(|node| {
            make_call(AccessClient::new(node).max_decoding_message_size(FRAME_MAX_BYTES))
        })
        .await
    }
}
