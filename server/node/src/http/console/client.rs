//! A client of this node that acts for the sender of an HTTP request.
//!
//! It is the Rust client, connected by memory instead of a socket. The node treats the connection
//! like one of the client port: it has the sender's address and certificate, and the client sends
//! the credentials of the request. Reads open no session. A change opens one, and closes it
//! afterwards.
//!
//! Not here: any permission; the node checks them as for all clients.

use std::{io, sync::Arc, time::Duration};

use futures::{FutureExt, future::BoxFuture};
use quorate_client::{
    Client, Error,
    transport::{Connect, Io},
};
use quorate_common::auth::Caller;
use tokio::io::duplex;

use super::{Refused, Visitor};
use crate::{
    cluster::admin::access::credentials,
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

/// Returns a client without a session, for reads and watches.
///
/// Errors: `AuthFailed` for credentials that aren't valid; this node belongs to no cluster, or has
/// too many connections.
pub(super) async fn reader(context: &NodeContext, visitor: &Visitor) -> Result<Client, Refused> {
    connect(context, visitor, true).await
}

/// Makes a change with a session of its own.
///
/// Errors: as [`reader`], and those of the change.
pub(super) async fn change<T, F: Future<Output = Result<T, Error>> + Send>(
    context: &NodeContext,
    visitor: &Visitor,
    change: impl FnOnce(Client) -> F + Send,
) -> Result<T, Refused> {
    let client = connect(context, visitor, false).await?;
    let done = change(client.clone()).await;
    client.close().await;
    Ok(done?)
}

async fn connect(
    context: &NodeContext,
    visitor: &Visitor,
    reads_only: bool,
) -> Result<Client, Refused> {
    let active = context.require_active()?;
    let connector = InProcess { native: active.native.clone(), caller: visitor.caller.clone() };
    let mut builder =
        Client::builder().connector(Arc::new(connector)).operation_timeout(DEADLINE).fail_fast();
    for (scheme, secret) in credentials(&visitor.headers)? {
        builder = builder.credential(scheme, secret);
    }
    if reads_only {
        builder = builder.sessionless();
    }
    Ok(builder.connect(HERE).await?)
}
