//! Connects to a genuine etcd, with TLS and as one of its users.
//!
//! Not here: the calls (`connection.rs`).

use std::{path::PathBuf, sync::Arc};

use clap::Args;
use quorate_client::{
    tls::{self, Tls},
    transport::{Connect, Tcp},
};
use quorate_etcd_proto::etcdserverpb::{AuthenticateRequest, RangeRequest};

use super::Connection;
use crate::{
    Globals, admin,
    exit::{Exit, Failure, Outcome},
};

/// How to connect to a genuine etcd.
#[derive(Clone, Debug, Default, Args)]
pub struct EtcdAccess {
    /// TLS: the CA (PEM file) that signed etcd's certificates.
    #[arg(long, value_name = "FILE")]
    etcd_ca: Option<PathBuf>,
    /// TLS: a client certificate (PEM file) for etcd.
    #[arg(long, value_name = "FILE", requires_all = ["etcd_ca", "etcd_key"])]
    etcd_cert: Option<PathBuf>,
    /// TLS: the private key of that certificate (PEM file).
    #[arg(long, value_name = "FILE", requires = "etcd_cert")]
    etcd_key: Option<PathBuf>,
    /// A user of etcd, with its password.
    #[arg(long, value_name = "NAME:PASSWORD", env = "ETCDCTL_USER", hide_env_values = true)]
    etcd_user: Option<String>,
}

impl EtcdAccess {
    fn tls(&self) -> Option<Tls> {
        let tls = Tls::new().ca_file(self.etcd_ca.as_ref()?).offer_http2();
        Some(match (&self.etcd_cert, &self.etcd_key) {
            (Some(cert), Some(key)) => tls.cert_file(cert).key_file(key),
            _ => tls,
        })
    }

    fn user(&self) -> Outcome<Option<AuthenticateRequest>> {
        let Some(user) = &self.etcd_user else { return Ok(None) };
        let form = || Failure::usage("--etcd-user has the form NAME:PASSWORD");
        let (name, password) = user.split_once(':').ok_or_else(form)?;
        Ok(Some(AuthenticateRequest { name: name.into(), password: password.into() }))
    }

    /// Returns which flags may be missing, if a server closes the connection.
    fn tls_hint(&self) -> &'static str {
        match (&self.etcd_ca, &self.etcd_cert) {
            (None, _) => "; if it uses TLS, add --etcd-ca",
            (_, None) => "; if it requires a client certificate, add --etcd-cert and --etcd-key",
            _ => "",
        }
    }
}

impl Connection {
    /// Connects to the first of etcd's servers that answers a read. They are separated by commas.
    ///
    /// Errors: Unreachable, Denied; Usage for invalid addresses or files.
    pub async fn to_etcd(globals: &Globals, servers: &str, access: &EtcdAccess) -> Outcome<Self> {
        let tls = access.tls();
        if tls.is_none() && servers.contains("https://") {
            return Err(Failure::usage("https needs --etcd-ca, the CA of etcd's certificates"));
        }
        let connector = tls::connector(tls, Arc::new(Tcp))?;
        let hosts = servers.split(',').map(etcd_address).collect::<Outcome<Vec<_>>>()?;

        let mut tried = Vec::new();
        for host in hosts {
            match open(globals, &connector, host, access.user()?).await {
                Err(failure) if failure.exit == Exit::Unreachable => tried.push(failure.text),
                opened => return opened,
            }
        }

        let nothing_listens = tried.iter().all(|why| why.contains("connection refused"));
        let hint = if nothing_listens { "" } else { access.tls_hint() };
        let tried = tried.join("; ");
        Err(Failure::new(Exit::Unreachable, format!("etcd can't be reached: {tried}{hint}")))
    }
}

async fn open(
    globals: &Globals,
    connector: &Arc<dyn Connect>,
    host: String,
    user: Option<AuthenticateRequest>,
) -> Outcome<Connection> {
    let node = admin::node(connector, &host, globals.timeout()).await?;
    let mut connection = Connection::over(node, Some(host), globals.timeout());
    if let Some(user) = user {
        connection.log_in(user).await?;
    }

    // A server that hangs, has no leader or expects TLS still accepts connections.
    let probe = RangeRequest { key: "\0".into(), count_only: true, ..RangeRequest::default() };
    connection.range(probe).await?;
    Ok(connection)
}

/// Returns `HOST:PORT` for an address as etcd's tools accept it.
fn etcd_address(text: &str) -> Outcome<String> {
    let address = text.trim().trim_start_matches("https://").trim_start_matches("http://");
    let address = address.trim_end_matches('/');

    let parsed = address.parse::<http::uri::Authority>().ok().filter(|it| !it.host().is_empty());
    match parsed.as_ref().map(|parsed| (parsed.port_u16(), parsed.host())) {
        Some((Some(_), _)) => Ok(address.to_owned()),
        Some((None, host)) if host == address => Ok(format!("{host}:2379")),
        _ => Err(Failure::usage(format!("{text:?} is no address of etcd; expected HOST:PORT"))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_are_accepted_as_etcds_tools_write_them() {
        for text in ["e1:2379", "http://e1:2379", " https://e1:2379/", "e1"] {
            assert_eq!(etcd_address(text).expect(text), "e1:2379");
        }
        assert_eq!(etcd_address("[::1]").expect("an address"), "[::1]:2379");
        for wrong in ["", ":2379", "e1:port", "e1:2379/prefix", "e1:99999"] {
            assert_eq!(etcd_address(wrong).expect_err(wrong).exit, Exit::Usage);
        }
    }
}
