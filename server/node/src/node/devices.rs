//! Starts the listener for devices, and the settings on the client port.
//!
//! Not here: what they serve (`http/devices.rs`).

use std::{io, sync::Arc};

use quorate_common::{listener::Accepted, tls::Tls};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

use super::{NodeContext, StartError, unusable};
use crate::{config, http::devices};

/// Connections of the client port that wait to be served.
const BACKLOG_MAX: usize = 64;

impl NodeContext {
    /// The address that the listener for devices is bound to, if there is one.
    pub fn devices_address(&self) -> Option<&str> {
        self.devices.get().map(String::as_str)
    }

    /// Binds and serves the listener for devices, if it is configured.
    pub(super) async fn serve_devices(self: &Arc<Self>) -> Result<(), StartError> {
        let address = &self.options.listen_devices;
        if address.is_empty() {
            return Ok(());
        }

        // Older phones have no TLS 1.3.
        let config::Devices { cert, key, .. } = self.options.devices.clone();
        let client =
            config::TlsClient { cert, key, min_version: "1.2".into(), ..Default::default() };
        let files = config::Tls { client, peer: Default::default(), ..self.options.tls.clone() };
        let tls = Tls::load(&files).map_err(|error| {
            StartError::Unusable(error.to_string().replace("tls.client.", "devices."))
        })?;

        let taken = format!("devices address {address} cannot be bound; is the port taken?");
        let listener = self.seams.net.listen(address).await.map_err(unusable(taken))?;
        self.devices.get_or_init(|| listener.local_addr());
        self.spawn(devices::serve(self.clone(), listener, tls.client()));
        self.spawn(async move { tls.watch().await });
        Ok(())
    }

    /// Serves settings on the connections that are sent to the result.
    pub(super) fn serve_settings(self: &Arc<Self>) -> mpsc::Sender<io::Result<Accepted>> {
        let (sender, accepted) = mpsc::channel(BACKLOG_MAX);
        self.spawn(devices::serve_client_port(self.clone(), ReceiverStream::new(accepted)));
        sender
    }
}
