//! The parts of a node's configuration that other crates need: the settings of TLS, and
//! [`ConfigError`].
//!
//! Not here: the other settings, and how they are read (`server/node/src/config.rs`).

use std::{
    net::SocketAddr,
    path::{Path, PathBuf},
};

use serde::Deserialize;

/// Certificates.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
pub struct Tls {
    /// Certificates for the client ports.
    pub client: TlsClient,
    /// Certificates for the peer port.
    pub peer: TlsPeer,
    /// Whether the HTTP port has TLS.
    pub http: bool,
    /// Time between two checks of the certificate files, in ms.
    pub reload_ms: u64,
}

/// TLS for clients; an empty path is not set.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
pub struct TlsClient {
    /// Certificate with its chain.
    pub cert: PathBuf,
    /// Private key.
    pub key: PathBuf,
    /// CA that signs clients' certificates.
    pub ca: PathBuf,
    /// List of revoked client certificates.
    #[serde(default)]
    pub crl: PathBuf,
    /// Whether clients without a certificate are refused.
    pub require_client_cert: bool,
    /// `1.2` or `1.3`.
    pub min_version: String,
    /// Whether clients without TLS are accepted on the same ports.
    pub plain_too: bool,
}

/// TLS between nodes; an empty path is not set.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
pub struct TlsPeer {
    /// Certificate with its chain.
    pub cert: PathBuf,
    /// Private key.
    pub key: PathBuf,
    /// CA that signs the nodes' certificates.
    pub ca: PathBuf,
    /// List of revoked node certificates.
    #[serde(default)]
    pub crl: PathBuf,
}

impl Default for Tls {
    fn default() -> Self {
        Self {
            client: TlsClient::default(),
            peer: TlsPeer::default(),
            http: false,
            reload_ms: 10_000,
        }
    }
}

impl Tls {
    /// Uses files from `folder`, the directory of the configuration file, if they are not in the
    /// working directory.
    pub fn look_in(&mut self, folder: &Path) {
        let client = &mut self.client;
        let peer = &mut self.peer;
        let files = [&mut client.cert, &mut client.key, &mut client.ca, &mut client.crl];
        for file in
            files.into_iter().chain([&mut peer.cert, &mut peer.key, &mut peer.ca, &mut peer.crl])
        {
            let beside = folder.join(&*file);
            if !file.as_os_str().is_empty() && !file.exists() && beside.exists() {
                *file = beside;
            }
        }
    }

    /// Checks that the files and settings belong together.
    ///
    /// Errors: the keys that contradict each other.
    pub fn check(&self) -> Result<(), ConfigError> {
        let fail = |text: &str| Err(ConfigError(text.into()));
        let is_set = |path: &PathBuf| !path.as_os_str().is_empty();
        let TlsClient { cert, key, ca, require_client_cert, plain_too, .. } = &self.client;

        if is_set(cert) != is_set(key) {
            return fail("tls.client.cert and tls.client.key belong together; set both or none");
        }
        if !is_set(cert) && (is_set(ca) || *require_client_cert || *plain_too || self.http) {
            return fail(
                "TLS for clients needs a certificate; set tls.client.cert and tls.client.key",
            );
        }
        if !is_set(ca) && is_set(&self.client.crl) {
            return fail(
                "tls.client.crl revokes clients' certificates, and none are asked for; set \
                 tls.client.ca",
            );
        }
        if *require_client_cert && !is_set(ca) {
            return fail(
                "tls.client.require_client_cert needs the CA of the clients' certificates; set \
                 tls.client.ca",
            );
        }

        let TlsPeer { cert, key, ca, .. } = &self.peer;
        if is_set(cert) != is_set(key) || is_set(cert) != is_set(ca) {
            return fail(
                "tls.peer.cert, tls.peer.key and tls.peer.ca belong together; set all of them or \
                 none",
            );
        }
        Ok(())
    }
}

impl TlsClient {
    /// Whether clients connect with TLS.
    pub fn is_on(&self) -> bool {
        !self.cert.as_os_str().is_empty()
    }
}

impl TlsPeer {
    /// Whether nodes connect with TLS.
    pub fn is_on(&self) -> bool {
        !self.cert.as_os_str().is_empty()
    }
}

/// One sentence: what is wrong with the configuration, where, and what to do.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct ConfigError(pub String);

/// Whether an address can be reached only from this machine.
pub fn is_loopback(address: &str) -> bool {
    match address.parse::<SocketAddr>() {
        Ok(address) => address.ip().is_loopback(),
        Err(_) => address.rsplit_once(':').is_some_and(|(host, _)| host == "localhost"),
    }
}
