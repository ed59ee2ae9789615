//! A client of this node that acts for the sender of an HTTP request.
//!
//! It is the Rust client, connected by memory instead of a socket. The node treats the connection
//! like one of the client port: it has the sender's address and certificate, and the client sends
//! the credentials of the request. Reads open no session. A change opens one, and closes it
//! afterwards.
//!
//! Not here: any permission; the node checks them as for all clients.

use std::{io, sync::Arc, time::Duration};

use axum::http::HeaderMap;
use futures::{FutureExt, future::BoxFuture};
use quorate_client::{
    Builder, Client,
    admin::Admin,
    transport::{Connect, Io},
};
use quorate_common::auth::Caller;
use quorate_model::namespace;
use tokio::io::duplex;

use super::{Refused, Visitor, bad_request};
use crate::{
    cluster::admin::{access::credentials, in_process},
    node::NodeContext,
    protocol::native::{Native, plain},
};

/// Number of bytes on their way in each direction.
const BUFFER_BYTES: usize = 64 * 1024;

/// Maximum time of a request, so that the page shows an error soon.
const DEADLINE: Duration = Duration::from_secs(8);

/// A name for this node that means this machine, because tokens are not sent to others without TLS.
const HERE: &str = "localhost";

struct InProcess {
    native: Native,
    caller: Caller,
}

impl Connect for InProcess {
    fn connect<'a>(&'a self, _: &'a str) -> BoxFuture<'a, io::Result<Box<dyn Io>>> {
        let (near, far) = duplex(BUFFER_BYTES);
        tokio::spawn(plain::run(Ok(self.native.clone()), self.caller.clone(), Box::new(far)));
        std::future::ready(Ok(Box::new(near) as Box<dyn Io>)).boxed()
    }
}

/// Connects to the services for administration.
struct Administration {
    context: Arc<NodeContext>,
    caller: Caller,
    headers: HeaderMap,
}

impl Connect for Administration {
    fn connect<'a>(&'a self, _: &'a str) -> BoxFuture<'a, io::Result<Box<dyn Io>>> {
        let near = in_process::connect(self.context.clone(), self.caller.clone(), &self.headers);
        std::future::ready(Ok(Box::new(near) as Box<dyn Io>)).boxed()
    }
}

/// Returns a client for grants, roles, tokens and the audit log.
pub(super) fn admin(context: &Arc<NodeContext>, visitor: &Visitor) -> Result<Admin, Refused> {
    let Visitor { caller, headers } = visitor;
    let connector = Administration {
        context: context.clone(),
        caller: caller.clone(),
        headers: headers.clone(),
    };
    Ok(Admin::with_connector(HERE, Arc::new(connector))?.timeout(DEADLINE))
}

/// Returns a client without a session, for reads and watches.
///
/// Errors: `AuthFailed` for credentials that aren't valid; this node belongs to no cluster, or has
/// too many connections.
pub(super) async fn reader(context: &NodeContext, visitor: &Visitor) -> Result<Client, Refused> {
    reader_in(context, visitor, None).await
}

/// As [`reader`], in an isolated namespace if one is named.
pub(super) async fn reader_in(
    context: &NodeContext,
    visitor: &Visitor,
    namespace: Option<&str>,
) -> Result<Client, Refused> {
    Ok(builder(context, visitor)?.sessionless().connect(&target(namespace)?).await?)
}

/// Returns a client with a session of its own, which the caller closes.
///
/// Errors: as [`reader`].
pub(super) async fn writer_in(
    context: &NodeContext,
    visitor: &Visitor,
    namespace: Option<&str>,
) -> Result<Client, Refused> {
    Ok(builder(context, visitor)?.connect(&target(namespace)?).await?)
}

fn target(namespace: Option<&str>) -> Result<String, Refused> {
    let Some(name) = namespace else { return Ok(HERE.into()) };
    // Unchecked, the name could add other parameters to the connection string, such as files.
    namespace::check_name(name).map_err(bad_request)?;
    Ok(format!("{HERE}?namespace={name}"))
}

fn builder(context: &NodeContext, visitor: &Visitor) -> Result<Builder, Refused> {
    let active = context.require_active()?;
    let connector = InProcess { native: active.native.clone(), caller: visitor.caller.clone() };
    let mut builder =
        Client::builder().connector(Arc::new(connector)).operation_timeout(DEADLINE).fail_fast();
    for (scheme, secret) in credentials(&visitor.headers)? {
        builder = builder.credential(scheme, secret);
    }
    Ok(builder)
}
