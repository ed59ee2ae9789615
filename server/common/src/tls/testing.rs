//! [`Certificates`] for tests, like those of `quorate cert`. Behind the feature `testing`.

use std::{fs::Permissions, os::unix::fs::PermissionsExt, path::PathBuf, time::Duration};

use tempfile::TempDir;

use crate::{
    config,
    tls::{self, Authority, Issued},
};

/// Two CAs and the certificates that they sign, as files in a directory that is removed when this
/// is dropped.
pub struct Certificates {
    dir: TempDir,
    peers: Authority,
    clients: Authority,
}

/// Long enough that there is no warning about expiry.
const VALID: Duration = Duration::from_secs(100 * 86_400);

impl Certificates {
    /// Creates the CAs.
    pub fn new() -> Self {
        let dir = TempDir::new().expect("a folder");
        let write_authority = |name: &str| {
            let ca = tls::authority(name, VALID).expect("a CA");
            std::fs::write(dir.path().join(format!("{name}.crt")), &ca.cert).expect("a file");
            Authority::read(&ca.cert, &ca.key).expect("what was made")
        };

        let peers = write_authority("peer-ca");
        let clients = write_authority("client-ca");
        let none = clients.revoked(None, &[]).expect("an empty list");
        std::fs::write(dir.path().join("client-ca.crl"), none).expect("a file");
        Self { dir, peers, clients }
    }

    /// Returns the certificates of a node, valid for this machine.
    pub fn node(&self, member: u64) -> config::Tls {
        let hosts = ["localhost".to_owned(), "127.0.0.1".to_owned()];
        let (cert, key) = self
            .issue(&format!("node-{member}-peer"), |peers, _| peers.peer(member, &hosts, VALID));
        let peer = config::TlsPeer {
            cert,
            key,
            ca: self.dir.path().join("peer-ca.crt"),
            crl: PathBuf::new(),
        };

        let (cert, key) = self.issue(&format!("node-{member}-client"), |_, clients| {
            clients.server(member, &hosts, VALID)
        });
        let crl = self.dir.path().join("client-ca.crl");
        let client = config::TlsClient {
            cert,
            key,
            ca: self.client_ca(),
            crl,
            ..config::TlsClient::default()
        };
        config::Tls { peer, client, ..config::Tls::default() }
    }

    /// Returns certificate and key of a client.
    pub fn client(&self, name: &str) -> (PathBuf, PathBuf) {
        self.issue(name, |_, clients| clients.client(name, VALID))
    }

    /// Revokes the certificate of a client. Nodes notice it when they read their files again.
    pub fn revoke(&self, name: &str) {
        let pem = std::fs::read(self.dir.path().join(format!("{name}.crt"))).expect("it was made");
        let own = tls::certificates(&pem).expect("a certificate").remove(0).to_vec();
        let list = self.clients.revoked(None, &[own]).expect("a list");
        std::fs::write(self.dir.path().join("client-ca.crl"), list).expect("a file");
    }

    /// Returns the file with the CA of the client ports.
    pub fn client_ca(&self) -> PathBuf {
        self.dir.path().join("client-ca.crt")
    }

    /// Writes the certificate that `request` gets from the CAs (of nodes, of clients), and returns
    /// the files of certificate and key.
    pub fn issue(
        &self,
        name: &str,
        request: impl FnOnce(&Authority, &Authority) -> Result<Issued, String>,
    ) -> (PathBuf, PathBuf) {
        let Issued { cert, key } = request(&self.peers, &self.clients).expect("well-formed");
        let files = ["crt", "key"].map(|end| self.dir.path().join(format!("{name}.{end}")));
        for (file, text) in files.iter().zip([cert, key]) {
            std::fs::write(file, text).expect("a file");
            std::fs::set_permissions(file, Permissions::from_mode(0o600)).expect("ours");
        }
        let [cert, key] = files;
        (cert, key)
    }
}

impl Default for Certificates {
    fn default() -> Self {
        Self::new()
    }
}
