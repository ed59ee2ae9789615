//! [`Service`]: what the requests for settings on one node share.
//!
//! Devices have no session. Their changes are written in one session of this node, after the node
//! has checked their permission. To the pacing of calls they are therefore one client, and can't
//! crowd out the others.

use std::{
    collections::BTreeMap,
    io,
    sync::{Arc, OnceLock},
    time::Duration,
};

use futures::{FutureExt, future::BoxFuture};
use jsonschema::Validator;
use parking_lot::Mutex;
use quorate_client::{
    Client,
    transport::{Connect, Io},
};
use quorate_common::{auth::Caller, error::RequestError};
use quorate_model::{Code, Retry, Zxid};
use serde_json::Value;
use tokio_util::sync::CancellationToken;

use crate::protocol::native::{Native, plain};

/// Number of bytes on their way in each direction.
const BUFFER_BYTES: usize = 256 * 1024;

/// Time for one call, with an election.
const CALL_TIMEOUT: Duration = Duration::from_secs(10);

/// Compiled schemas that are kept.
const SCHEMAS_MAX: usize = 256;

/// Connects to this node by memory, with every permission.
struct InProcess {
    native: Native,
    closing: CancellationToken,
}

impl Connect for InProcess {
    fn connect<'a>(&'a self, _: &'a str) -> BoxFuture<'a, io::Result<Box<dyn Io>>> {
        if self.closing.is_cancelled() {
            return std::future::ready(Err(io::ErrorKind::ConnectionRefused.into())).boxed();
        }
        let (near, far) = tokio::io::duplex(BUFFER_BYTES);
        let caller = Caller { address: "settings".into(), certificate: None, operator: true };
        tokio::spawn(plain::run(Ok(self.native.clone()), caller, Box::new(far)));
        std::future::ready(Ok(Box::new(near) as Box<dyn Io>)).boxed()
    }
}

/// The session for the changes of devices, and the schemas of apps.
pub struct Service {
    connector: Arc<InProcess>,
    /// Opened for the first change.
    client: OnceLock<Client>,
    /// By the zxid that has stored them.
    schemas: Mutex<BTreeMap<Zxid, Arc<Validator>>>,
}

impl Service {
    /// Creates the service. It opens no session yet.
    pub fn new(native: Native, closing: CancellationToken) -> Self {
        let connector = Arc::new(InProcess { native, closing });
        Self { connector, client: OnceLock::new(), schemas: Mutex::default() }
    }

    /// Calls a recipe, and returns its reply.
    pub(super) async fn call(
        &self,
        instance: &str,
        method: &str,
        args: Vec<u8>,
    ) -> Result<Value, RequestError> {
        let client = self.client.get_or_init(|| {
            let builder = Client::builder().connector(self.connector.clone()).reopen();
            let client = builder.operation_timeout(CALL_TIMEOUT).connect_lazy("localhost");
            client.expect("this connection string is valid")
        });

        match client.call(instance, method, args).await {
            Ok(called) => Ok(serde_json::from_slice(&called.reply).unwrap_or_default()),
            Err(error) if error.code() == Code::UnknownInstance => {
                let text = format!(
                    "the cluster has no recipe {instance}; if an older release has created it, run \
                     `quorate recipe install --standard settings && quorate recipe activate \
                     settings`"
                );
                Err(RequestError::new(error.code(), text))
            }
            // The session is this node's business. Repeating a request is always safe.
            Err(error)
                if error.retry() == Retry::Unknown || error.code() == Code::SessionExpired =>
            {
                Err(RequestError::new(
                    Code::NoLeader,
                    "the change was not confirmed; send it again",
                ))
            }
            Err(error) => Err(RequestError::new(error.code(), error.detail())),
        }
    }

    /// Returns the zxid of the last call that was answered.
    pub(super) fn last_zxid(&self) -> Zxid {
        self.client.get().map_or(Zxid(0), Client::last_zxid)
    }

    /// Returns the validator of a stored schema.
    pub(super) fn schema(
        &self,
        version: Zxid,
        json: &[u8],
    ) -> Result<Arc<Validator>, RequestError> {
        if let Some(known) = self.schemas.lock().get(&version) {
            return Ok(known.clone());
        }

        let invalid = |why: String| {
            let text = format!("the app's schema is invalid: {why}; see `quorate settings schema`");
            RequestError::new(Code::DataInconsistency, text)
        };
        let schema = serde_json::from_slice(json).map_err(|why| invalid(why.to_string()))?;
        let validator =
            jsonschema::validator_for(&schema).map_err(|why| invalid(why.to_string()))?;

        let mut schemas = self.schemas.lock();
        if schemas.len() >= SCHEMAS_MAX {
            schemas.pop_first();
        }
        Ok(schemas.entry(version).or_insert(Arc::new(validator)).clone())
    }
}
