//! `Guard`: checks the permission that each call of the client port needs, and logs the result.
//!
//! Calls that are not listed here need the permission `admin`, so that a new call is restricted
//! until it is listed. Not here: which clients have a permission (`access.rs`), and the checks
//! while a call runs (`revocation.rs`).

use std::{
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
};

use http::{HeaderMap, Request, Response};
use quorate_common::{audit, auth::Caller, error::RequestError};
use quorate_model::{Code, Identity, Zxid, access::Permission};
use tonic::body::Body;

use super::{
    access::{self, Requester},
    revocation::Permit,
    service::{About, status},
};
use crate::{http::flags::SyncService, node::NodeContext};

/// Calls that need no permission: those of sessions, which are checked in apply; those that read
/// feature flags, which are checked per flag set; those that show the cluster's status; and those
/// by which clients ask about themselves.
const OPEN_CALLS: &[&str] = &[
    "/quorate.v1.Session/",
    "/flagd.sync.v1.FlagSyncService/",
    "/quorate.v1.Cluster/Status",
    "/quorate.v1.Recipes/List",
    "/quorate.v1.Access/WhoAmI",
    "/quorate.v1.Access/Test",
    "/grpc.reflection.v1.ServerReflection/",
];

/// Permissions of the other calls; if two entries match, the first one applies.
const NEEDS: &[(&str, Permission)] = &[
    ("/quorate.v1.Cluster/SaveSnapshot", Permission::Backup),
    ("/quorate.v1.Cluster/Record", Permission::Backup),
    ("/quorate.v1.Cluster/FollowLog", Permission::Backup),
    ("/quorate.v1.Cluster/ListSessions", Permission::Sessions),
    ("/quorate.v1.Cluster/CloseSession", Permission::Sessions),
    ("/quorate.v1.Cluster/Init", Permission::Members),
    ("/quorate.v1.Cluster/AddMember", Permission::Members),
    ("/quorate.v1.Cluster/PromoteMember", Permission::Members),
    ("/quorate.v1.Cluster/RemoveMember", Permission::Members),
    ("/quorate.v1.Cluster/ReplaceMember", Permission::Members),
    ("/quorate.v1.Cluster/TransferLeader", Permission::Members),
    ("/quorate.v1.Cluster/JoinToken", Permission::Members),
    ("/quorate.v1.Cluster/Debug", Permission::Members),
    ("/quorate.v1.Cluster/Clock", Permission::Members),
    ("/quorate.v1.Cluster/TestHost", Permission::Members),
    ("/quorate.v1.Recipes/", Permission::Recipes),
    ("/quorate.v1.Access/", Permission::Access),
];

/// Calls with a permission whose response is a stream. It ends when the client loses that
/// permission. A single response is always sent, because the call itself may have removed the
/// permission.
const STREAMS: &[&str] = &[
    "/quorate.v1.Cluster/SaveSnapshot",
    "/quorate.v1.Cluster/Record",
    "/quorate.v1.Cluster/FollowLog",
    "/quorate.v1.Access/Audit",
];

fn matches(path: &str, call: &str) -> bool {
    if call.ends_with('/') { path.starts_with(call) } else { path == call }
}

/// Returns the permission that a call needs; `None`: it needs none.
pub fn permission_of(path: &str) -> Option<Permission> {
    if OPEN_CALLS.iter().any(|call| matches(path, call)) {
        return None;
    }
    let found = NEEDS.iter().find(|(call, _)| matches(path, call));
    Some(found.map_or(Permission::Admin, |(_, permission)| *permission))
}

/// A service that checks the permission before it passes a call on.
#[derive(Clone, Debug)]
pub(crate) struct Guard<S> {
    inner: S,
    context: Arc<NodeContext>,
}

impl<S> Guard<S> {
    /// Wraps a service.
    pub(crate) fn new(inner: S, context: Arc<NodeContext>) -> Self {
        Self { inner, context }
    }
}

/// Authenticates the sender of a call, and checks its permission. Refusals are written to the audit
/// log.
///
/// Errors: `AuthFailed`, `NoAuth`; errors that prevent this node from catching up.
pub async fn check(
    context: &NodeContext,
    caller: &Caller,
    headers: &HeaderMap,
    call: &str,
) -> Result<Requester, RequestError> {
    let refused = |sender: Option<&Requester>, error: &RequestError| {
        log_call(context, caller, sender, call, ("", Some(error.code)));
    };

    let sender = access::requester(context, caller, headers)
        .await
        .inspect_err(|error| refused(None, error))?;
    if let Some(permission) = permission_of(call) {
        access::permit(context, &sender, permission)
            .await
            .inspect_err(|error| refused(Some(&sender), error))?;
    }

    Ok(sender)
}

/// Writes the result of a call to the audit log, with its object.
pub fn log_call(
    context: &NodeContext,
    caller: &Caller,
    sender: Option<&Requester>,
    call: &str,
    result: (&str, Option<Code>),
) {
    let identities = match sender {
        Some(sender) => sender.identities.clone(),
        None => caller.identities().unwrap_or_default().into(),
    };
    log_call_of(context, caller, &identities, call, result);
}

/// The same for a sender with these identities.
pub(crate) fn log_call_of(
    context: &NodeContext,
    caller: &Caller,
    identities: &[Identity],
    call: &str,
    (about, refused): (&str, Option<Code>),
) {
    let event = match refused {
        Some(Code::NoAuth) => audit::Event::Denied,
        Some(Code::AuthFailed) => audit::Event::AuthFailed,
        _ => audit::Event::Admin,
    };

    let action = call.trim_start_matches("/quorate.v1.");
    let zxid = context.active().map_or(Zxid(0), |active| active.handle.zxid());
    let address = &*caller.address;
    context.meters().audit.log(audit::Entry {
        event,
        identities,
        address,
        action,
        path: about,
        refused,
        zxid,
    });
}

/// Returns the code that the message of a refused call begins with: `Name (number): detail`.
fn refused(response: &Response<Body>) -> Option<Code> {
    let text = |name| response.headers().get(name).and_then(|value| value.to_str().ok());
    if text("grpc-status").is_none_or(|number| number == "0") {
        return None;
    }
    // A message is escaped in the header, except for its beginning.
    let number = text("grpc-message")?.split_once('(')?.1.split_once(')')?.0;
    Some(number.parse().ok().and_then(Code::from_number).unwrap_or(Code::Unknown))
}

impl<S> tower::Service<Request<Body>> for Guard<S>
where
    S: tower::Service<Request<Body>, Response = Response<Body>> + Clone + Send + 'static,
    S::Future: Send + 'static,
    S::Error: Send + 'static,
{
    type Response = Response<Body>;
    type Error = S::Error;
    type Future = Pin<Box<dyn Future<Output = Result<Self::Response, Self::Error>> + Send>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), Self::Error>> {
        self.inner.poll_ready(context)
    }

    fn call(&mut self, mut request: Request<Body>) -> Self::Future {
        let connection = request.extensions().get::<Caller>().cloned().unwrap_or_default();
        let caller = connection.of_request(request.uri(), request.headers());
        request.extensions_mut().insert(caller.clone());

        let call = request.uri().path().to_owned();
        if let Some(refusal) = SyncService::refusal_of_rpc_mode(&call) {
            return Box::pin(std::future::ready(Ok(refusal.into_http())));
        }
        let Some(permission) = permission_of(&call) else {
            // The connection may be older than the revocation of its certificate.
            if let Err(error) = access::check_certificate(&self.context, &caller) {
                log_call(&self.context, &caller, None, &call, ("", Some(error.code)));
                return Box::pin(std::future::ready(Ok(status(error).into_http())));
            }
            return Box::pin(self.inner.call(request));
        };

        // tower requires that the instance that reported being ready also gets the request.
        let next = self.inner.clone();
        let mut inner = std::mem::replace(&mut self.inner, next);
        let context = self.context.clone();
        Box::pin(async move {
            let sender = match check(&context, &caller, request.headers(), &call).await {
                Ok(sender) => sender,
                Err(error) => return Ok(status(error).into_http()),
            };
            request.extensions_mut().insert(sender.clone());
            let permit = Arc::new(Permit { context, caller, sender, call, permission });

            let response =
                inner.call(request.map(|body| permit.clone().guard_request(body))).await?;

            let about = response.extensions().get::<About>().map_or("", |about| &about.0);
            let refusal = refused(&response);
            log_call(
                &permit.context,
                &permit.caller,
                Some(&permit.sender),
                &permit.call,
                (about, refusal),
            );

            let is_stream = refusal.is_none() && STREAMS.contains(&permit.call.as_str());
            Ok(if is_stream { response.map(|body| permit.guard_response(body)) } else { response })
        })
    }
}

#[cfg(test)]
mod tests {
    use prost::Message;
    use prost_types::FileDescriptorSet;

    use super::*;

    #[test]
    fn every_stream_that_needs_a_permission_is_checked_while_it_runs() {
        let descriptors = FileDescriptorSet::decode(quorate_proto::DESCRIPTORS).expect("our own");
        let services = descriptors.file.iter().flat_map(|file| &file.service);

        for service in
            services.filter(|service| ["Cluster", "Recipes", "Access"].contains(&service.name()))
        {
            for method in &service.method {
                let call = format!("/quorate.v1.{}/{}", service.name(), method.name());
                assert_eq!(STREAMS.contains(&call.as_str()), method.server_streaming(), "{call}");
            }
        }
    }
}
