//! Starts the listener for etcd's clients.
//!
//! Not here: what it serves (`keys/port.rs`).

use std::sync::Arc;

use quorate_common::{listener, tls::ApplicationProtocol};

use super::{NodeContext, StartError, descriptors, reachable_address, unusable};
use crate::{cluster::wire::EtcdMember, keys};

impl NodeContext {
    /// The address that the etcd port is bound to, if there is one.
    pub fn etcd_address(&self) -> Option<&str> {
        self.etcd.get().map(String::as_str)
    }

    /// Returns this node's row in etcd's list of members.
    pub(crate) fn etcd_member(&self) -> EtcdMember {
        let scheme = if self.tls.client().is_some() { "https" } else { "http" };
        let url = self.etcd_address().map(|bound| {
            let address =
                reachable_address(&self.options.advertise_etcd, bound, &self.address.client);
            format!("{scheme}://{address}")
        });
        EtcdMember { name: self.options.name.clone(), url }
    }

    /// Binds and serves the etcd port, if it is configured.
    pub(super) async fn serve_etcd(self: &Arc<Self>) -> Result<(), StartError> {
        let address = &self.options.listen_etcd;
        if address.is_empty() {
            return Ok(());
        }

        let taken = format!("etcd address {address} cannot be bound; is the port taken?");
        let listener = self.seams.net.listen(address).await.map_err(unusable(taken))?;
        self.etcd.get_or_init(|| listener.local_addr());

        let accepted = listener::connections(
            listener,
            self.tls.client(),
            ApplicationProtocol::Etcd,
            self.meters.clone(),
            descriptors::reserved_from_clients(&self.options),
        );
        self.spawn(keys::serve(self.clone(), accepted));
        Ok(())
    }
}
