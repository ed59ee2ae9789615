//! Protocol adapters: they convert bytes to requests and answers to bytes, and decide nothing.
//!
//! An adapter reads frames, passes requests to `session/`, and writes the messages of the outbox.
//! It has no retries, order or permissions of its own (ARCHITECTURE.md, invariant 5). This file has
//! what all adapters share: it opens and attaches sessions through the log, and waits until this
//! node has applied what a client has seen.

pub mod native;
pub mod zookeeper;

use std::{ops::Deref, sync::Arc, time::Duration};

use parking_lot::Mutex;
use quorate_common::{audit, auth::Caller, counters::Proto, error::RequestError};
use quorate_model::{Code, Identity, SessionId, Zxid};
use quorate_raft as raft;
use quorate_seam::{Clock, Random};
use quorate_tree::{
    Body as Command, Origin, OriginReply,
    command::{Attach, OpenSession},
};
use sha2::{Digest, Sha256};
use tokio::time::{Instant, timeout_at};
use tokio_util::sync::CancellationToken;

use crate::session::{
    expiry::Expiry, handle::Connection, reads::Reads, registry::Registry, watches::Watches,
};

/// Maximum time for opening or attaching a session, including elections.
const ATTACH_DEADLINE: Duration = Duration::from_secs(10);

/// The services of the node that an adapter needs.
#[derive(Clone)]
pub struct AdapterServices {
    /// Connections and sessions.
    pub registry: Arc<Registry>,
    /// Reads.
    pub reads: Reads,
    /// Watches.
    pub watches: Arc<Mutex<Watches>>,
    /// Records which sessions are active, and pings.
    pub expiry: Arc<Expiry>,
    /// Consensus.
    pub handle: raft::Handle,
    /// The clock by which tokens and certificates expire.
    pub clock: Arc<dyn Clock>,
    /// Creates secrets of sessions for clients that create none.
    pub random: Arc<dyn Random>,
    /// Fires when the node drains.
    pub closing: CancellationToken,
}

impl AdapterServices {
    /// Closes every connection when the node drains, so that the clients connect to another node.
    pub async fn close_when_draining(self) {
        self.closing.cancelled().await;
        for connection in self.registry.connections() {
            connection.outbox.close(Code::Closing, "the node is closing; connect to another");
        }
    }

    /// Registers a connection until the returned value is dropped.
    ///
    /// Errors: `Overloaded` if the node has too many connections, `Closing` if it drains.
    fn register(
        &self,
        proto: Proto,
        caller: &Caller,
        client: String,
        identities: Vec<Identity>,
    ) -> Result<RegisteredConnection, RequestError> {
        let connection =
            self.registry.connect(proto, caller.address.clone(), client, identities)?;
        if let Some(certificate) = &caller.certificate {
            connection.set_certificate(certificate);
        }
        let registered = RegisteredConnection { services: self.clone(), connection };

        // Checked after the registration: if the node closes all connections later, this one is
        // among them.
        if self.closing.is_cancelled() { Err(Code::Closing.into()) } else { Ok(registered) }
    }

    /// Opens a session for a connection, through the log.
    ///
    /// Errors: `BadArguments` for a secret of another length than 16 to 64 bytes or a timeout
    /// beyond its limits, `AuthFailed` for a known nonce with another secret, `NoLeader` after ten
    /// seconds.
    pub async fn open(
        &self,
        connection: &Arc<Connection>,
        nonce: u128,
        secret: &[u8],
        timeout_ms: u32,
    ) -> Result<(), RequestError> {
        let secret_hash = hash_secret(secret)?;
        let make = |origin| Command::Open(OpenSession { nonce, secret_hash, timeout_ms, origin });
        self.propose_and_attach(connection, make).await
    }

    /// Proposes a command that opens or attaches a session. It fails early if this node is out of
    /// service and no election ends that in time: the client can then connect to another node.
    async fn propose_and_attach(
        &self,
        connection: &Arc<Connection>,
        make: impl Fn(Origin) -> Command,
    ) -> Result<(), RequestError> {
        let attached = self.registry.propose_and_wait(
            Some(connection),
            Instant::now() + ATTACH_DEADLINE,
            make,
        );
        tokio::select! {
            biased;
            reply = attached => check_attached(reply?),
            () = self.reads.reader().out_of_service() => Err(self.registry.proposer().no_leader()),
        }
    }

    /// Attaches a connection to a session, through the log; the session's previous connection is
    /// closed.
    ///
    /// Errors: `SessionExpired`, `AuthFailed` for the wrong secret, `NoLeader` after ten seconds.
    pub async fn attach(
        &self,
        connection: &Arc<Connection>,
        session: SessionId,
        secret: &[u8],
    ) -> Result<(), RequestError> {
        let secret_hash = hash_secret(secret)?;
        let make = |origin| Command::Attach(vec![Attach { session, secret_hash, origin }]);
        self.propose_and_attach(connection, make).await
    }
}

impl AdapterServices {
    /// Writes a connection that was refused for its credentials to the audit log.
    fn refused(&self, caller: &Caller, error: &RequestError) {
        if error.code == Code::AuthFailed {
            let identities = caller.identities().unwrap_or_default();
            let event = audit::Event::AuthFailed;
            let refused = Some(error.code);
            let address = &*caller.address;
            let action = "connect";
            let zxid = Zxid(0);
            let entry = audit::Entry {
                event,
                identities: &identities,
                address,
                action,
                path: "",
                refused,
                zxid,
            };
            self.registry.meters().audit.log(entry);
        }
    }
}

/// A registered connection. Dropping this removes it, even if the client disconnects while its
/// session is being opened.
struct RegisteredConnection {
    services: AdapterServices,
    connection: Arc<Connection>,
}

impl Deref for RegisteredConnection {
    type Target = Arc<Connection>;

    fn deref(&self) -> &Arc<Connection> {
        &self.connection
    }
}

impl Drop for RegisteredConnection {
    fn drop(&mut self) {
        self.services.registry.disconnect(&self.connection);
        // Queued on the apply thread, so that it runs after the watches that the client has just
        // requested.
        let watches = self.services.watches.clone();
        let id = self.connection.id;
        self.services.handle.on_state(Box::new(move |_| watches.lock().remove_connection(id)));
    }
}

fn check_attached(reply: OriginReply) -> Result<(), RequestError> {
    match reply {
        OriginReply::Opened { .. } | OriginReply::Attached { .. } => Ok(()),
        OriginReply::Refused(code) => Err(RequestError::from(code)),
        OriginReply::Done | OriginReply::Failed(_) => {
            unreachable!("opening and attaching are never answered so")
        }
    }
}

fn hash_secret(secret: &[u8]) -> Result<[u8; 32], RequestError> {
    if !(16..=64).contains(&secret.len()) {
        return Err(RequestError::new(
            Code::BadArguments,
            "a session secret must have 16 to 64 bytes",
        ));
    }
    Ok(Sha256::digest(secret).into())
}

/// Waits until this node has applied what a client has seen.
///
/// Errors: `Behind` at the deadline.
async fn reach(handle: &raft::Handle, zxid: Zxid, deadline: Instant) -> Result<(), RequestError> {
    let mut applied = handle.applied();
    while handle.zxid() < zxid {
        if timeout_at(deadline, applied.changed()).await.is_err() {
            return Err(RequestError::new(
                Code::Behind,
                format!(
                    "this node has applied zxid {}, the client has seen {zxid}; try another node",
                    handle.zxid()
                ),
            ));
        }
    }
    Ok(())
}
