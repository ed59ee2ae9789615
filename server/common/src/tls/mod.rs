//! [`Tls`]: encrypted connections, and the certificate of the other side.
//!
//! There are two endpoints, each with its own certificate and CA: clients (`[tls.client]`: the
//! native port, the ZooKeeper port, and optionally the HTTP port) and peers (`[tls.peer]`). Between
//! peers both sides always show a certificate of the peers' CA, and it must name the member that
//! its holder claims to be ([`Certificate::is_valid_for`]). A client's certificate, if it shows
//! one, becomes an identity of scheme `x509` (`auth.rs`).
//!
//! Files are read again every `tls.reload_ms` and on SIGHUP. If they changed and are valid, new
//! connections use the new files, and open connections continue. If they are invalid, the old ones
//! stay in use, and log and `cluster status` say why. The remaining validity is a metric, and a
//! warning from 30 days on.
//!
//! The first byte of a connection shows whether it uses TLS: TLS begins with 0x16, HTTP/2 with `P`,
//! ZooKeeper's requests with the high byte of a length, which is 0, and its four-letter words with
//! a letter. So one port serves both while clients are moved to TLS (`tls.client.plain_too`), as
//! with ZooKeeper's own port unification. A second, secure port would have to be configured in
//! every client and opened in every firewall.
//!
//! A list of revoked certificates (`tls.client.crl`, `tls.peer.crl`) applies to new connections,
//! and to clients that are already connected: [`TlsEndpoint::trusts`] checks them again when the
//! files change.
//!
//! Not here: permissions (`auth.rs`, and the state machine), deadlines of connections
//! (`listener.rs`). TLS uses the system's randomness, wall clock and file system directly:
//! simulations run without it.

use std::{
    collections::BTreeSet,
    fmt, io,
    path::Path,
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicI64, AtomicU64, Ordering},
    },
    task::{Context, Poll},
    time::Duration,
};

use arc_swap::ArcSwap;
use parking_lot::Mutex;
use quorate_client::tls::explained;
use quorate_model::NodeId;
use quorate_seam::{Stream, linger};
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, ReadBuf},
    sync::mpsc,
    time::timeout,
};
use tokio_rustls::{
    TlsAcceptor, TlsConnector,
    rustls::{
        ClientConfig, HandshakeKind, ServerConfig,
        client::verify_server_name,
        crypto::ring,
        pki_types::{CertificateDer, ServerName, UnixTime},
        server::{ParsedCertificate, WebPkiClientVerifier, danger::ClientCertVerifier},
        sign::SingleCertAndKey,
        version::{TLS12, TLS13},
    },
};

mod files;
mod issue;
mod subject;
#[cfg(any(test, feature = "testing"))]
pub mod testing;
mod verify;

use crate::config;

pub use files::in_pem as certificates;
pub use issue::{Authority, Issued, authority};
pub use subject::{Certificate, MEMBERS_MAX, date};

/// The name of this module in the log and in `log.level`.
const LOG_TARGET: &str = "quorate_server::tls";

/// Maximum number of accepted certificates that an endpoint remembers.
const TRUSTED_MAX: usize = 20_000;

/// The first byte of a TLS connection.
const TLS_HANDSHAKE: u8 = 0x16;

/// A TLS record with the alert "unexpected message", so that a client without TLS can show why the
/// connection was closed.
const ALERT: [u8; 7] = [0x15, 3, 3, 0, 2, 2, 10];

/// Maximum time for a handshake.
const HANDSHAKE_DEADLINE: Duration = Duration::from_secs(10);

/// Maximum number of connections that have finished their handshake and wait to be accepted.
const READY_MAX: usize = 64;

/// Remaining days of a certificate at which the log shows another warning.
const WARN_DAYS: [i64; 4] = [30, 7, 1, 0];

/// What is wrong with a certificate, a key or a CA, and what to do.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct TlsError(String);

/// The endpoints for clients and for peers.
#[derive(Debug, Default)]
pub struct Tls {
    client: Option<Arc<TlsEndpoint>>,
    peer: Option<Arc<TlsEndpoint>>,
    http: bool,
    reload: Duration,
}

/// The protocol inside TLS.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ApplicationProtocol {
    /// gRPC.
    Http2,
    /// The console, metrics and the JSON API.
    Http1,
    /// ZooKeeper's own protocol, which clients do not announce in the handshake.
    ZooKeeper,
    /// etcd's API: gRPC, and JSON over either version of HTTP.
    Etcd,
}

/// An accepted connection, after the handshake if it uses TLS.
pub struct Secured {
    /// The decrypted stream.
    pub stream: Stream,
    /// The other side's certificate; `None` for an unencrypted connection and for a client without
    /// a certificate.
    pub certificate: Option<Arc<Certificate>>,
}

impl fmt::Debug for Secured {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Secured").field("certificate", &self.certificate).finish_non_exhaustive()
    }
}

/// A TLS endpoint: a certificate with its key and CA, and the rustls configurations that use them.
pub struct TlsEndpoint {
    files: Files,
    loaded: ArcSwap<Loaded>,
    /// How often new files were loaded.
    generation: AtomicU64,
    /// Why changed files were not loaded, if they are invalid.
    reload_error: Mutex<Option<String>>,
    /// The last value of [`WARN_DAYS`] that was logged.
    warned: AtomicI64,
}

enum Files {
    Client(config::TlsClient),
    Peer(config::TlsPeer),
}

struct Loaded {
    fingerprint: files::Fingerprint,
    certificate: Certificate,
    http2: Arc<ServerConfig>,
    http1: Arc<ServerConfig>,
    any_http: Arc<ServerConfig>,
    plain: Arc<ServerConfig>,
    /// Verifies certificates of clients, if they are requested.
    clients: Option<Arc<dyn ClientCertVerifier>>,
    /// Hashes of the chains that `clients` has accepted, so that a request needs no verification of
    /// signatures.
    trusted: Mutex<BTreeSet<files::Fingerprint>>,
    /// The configuration for connections to other nodes; only for peers.
    dial: Option<Arc<ClientConfig>>,
    key_warning: Option<String>,
}

impl fmt::Debug for TlsEndpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TlsEndpoint").field("name", &self.files.name()).finish_non_exhaustive()
    }
}

impl Tls {
    /// Reads the files in the configuration.
    ///
    /// Errors: the first file that cannot be used, in one sentence.
    pub fn load(config: &config::Tls) -> Result<Self, TlsError> {
        let client = config
            .client
            .is_on()
            .then(|| TlsEndpoint::open(Files::Client(config.client.clone())))
            .transpose()?;
        let peer = config
            .peer
            .is_on()
            .then(|| TlsEndpoint::open(Files::Peer(config.peer.clone())))
            .transpose()?;

        Ok(Self {
            client,
            peer,
            http: config.http,
            reload: Duration::from_millis(config.reload_ms),
        })
    }

    /// Returns the endpoint for native and ZooKeeper clients; `None`: they connect without TLS.
    pub fn client(&self) -> Option<Arc<TlsEndpoint>> {
        self.client.clone()
    }

    /// Returns the endpoint for peers; `None`: they connect without TLS.
    pub fn peer(&self) -> Option<Arc<TlsEndpoint>> {
        self.peer.clone()
    }

    /// Returns the endpoint for the HTTP port; `None`: it has no TLS.
    pub fn http(&self) -> Option<Arc<TlsEndpoint>> {
        self.client.clone().filter(|_| self.http)
    }

    /// Whether any certificate is configured.
    pub fn is_on(&self) -> bool {
        self.client.is_some() || self.peer.is_some()
    }

    /// Reads the files again, and uses them if they changed and are valid.
    pub fn reload(&self) {
        for endpoint in self.endpoints() {
            endpoint.reload();
        }
    }

    /// Reloads the files at intervals; never returns.
    pub async fn watch(&self) {
        let mut tick = tokio::time::interval(self.reload);
        tick.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        loop {
            tick.tick().await;
            self.reload();
        }
    }

    /// Returns the name of each endpoint and the expiry of its certificate, in seconds since 1970.
    pub fn expiries(&self) -> Vec<(&'static str, i64)> {
        self.endpoints()
            .map(|endpoint| (endpoint.files.label(), endpoint.loaded.load().certificate.not_after))
            .collect()
    }

    /// Returns warnings for operators: certificates about to expire, invalid new files, keys that
    /// other users may read.
    pub fn warnings(&self) -> Vec<String> {
        self.endpoints().flat_map(|endpoint| endpoint.warnings(files::now())).collect()
    }

    fn endpoints(&self) -> impl Iterator<Item = &Arc<TlsEndpoint>> {
        self.client.iter().chain(&self.peer)
    }
}

impl Files {
    fn name(&self) -> &'static str {
        match self {
            Self::Client(_) => "tls.client",
            Self::Peer(_) => "tls.peer",
        }
    }

    fn label(&self) -> &'static str {
        match self {
            Self::Client(_) => "client",
            Self::Peer(_) => "peer",
        }
    }

    fn paths(&self) -> [&Path; 4] {
        match self {
            Self::Client(files) => [&files.cert, &files.key, &files.ca, &files.crl],
            Self::Peer(files) => [&files.cert, &files.key, &files.ca, &files.crl],
        }
    }

    fn read(&self) -> Result<[Vec<u8>; 4], TlsError> {
        let [cert, key, ca, crl] = self.paths();
        let read = |key: &str, path: &Path| files::read(&format!("{}.{key}", self.name()), path);
        let optional = |key: &str, path: &Path| {
            if path.as_os_str().is_empty() { Ok(Vec::new()) } else { read(key, path) }
        };
        Ok([read("cert", cert)?, read("key", key)?, optional("ca", ca)?, optional("crl", crl)?])
    }

    fn load(&self, contents: &[Vec<u8>; 4]) -> Result<Loaded, TlsError> {
        let provider = Arc::new(ring::default_provider());
        let [cert_path, key_path, ca_path, crl_path] = self.paths();
        let [cert, key, ca, crl] = contents;
        let pair = files::pair(self.name(), (cert_path, cert), (key_path, key), &provider)?;
        let roots =
            if ca.is_empty() { None } else { Some(files::roots(self.name(), ca_path, ca)?) };

        let versions: &[_] = match self {
            Self::Client(files) if files.min_version == "1.2" => &[&TLS13, &TLS12],
            _ => &[&TLS13],
        };
        let optional = matches!(self, Self::Client(files) if !files.require_client_cert);
        let builder = ServerConfig::builder_with_provider(provider.clone())
            .with_protocol_versions(versions)
            .map_err(|error| TlsError(format!("{}: {error}", self.name())))?;

        let mut clients = None;
        let builder = match &roots {
            None => builder.with_no_client_auth(),
            Some(roots) => {
                let verifier =
                    WebPkiClientVerifier::builder_with_provider(roots.clone(), provider.clone())
                        .with_crls(files::revoked(self.name(), crl_path, crl)?)
                        // Without a list, no certificate of a CA counts as revoked. An outdated
                        // list is still used.
                        .allow_unknown_revocation_status();
                let verifier = if optional { verifier.allow_unauthenticated() } else { verifier };
                let verifier = verifier.build().map_err(|error| {
                    TlsError(format!("{}.ca: {}: {error}", self.name(), ca_path.display()))
                })?;
                clients = Some(verifier.clone());
                builder.with_client_cert_verifier(verifier)
            }
        };

        let dial = match (self, &roots) {
            (Self::Peer(_), Some(roots)) => {
                files::check_peer(&pair, ca_path, roots, &provider)?;
                let mut dial = ClientConfig::builder_with_provider(provider.clone())
                    .with_protocol_versions(&[&TLS13])
                    .map_err(|error| TlsError(format!("tls.peer: {error}")))?
                    .dangerous()
                    .with_custom_certificate_verifier(verify::ByAuthority::new(
                        roots.clone(),
                        provider,
                    ))
                    .with_client_cert_resolver(Arc::new(SingleCertAndKey::from(
                        pair.certified.clone(),
                    )));
                dial.alpn_protocols = vec![b"h2".to_vec()];
                Some(Arc::new(dial))
            }
            _ => None,
        };

        let plain = builder.with_cert_resolver(Arc::new(SingleCertAndKey::from(pair.certified)));
        let with_protocols = |names: &[&[u8]]| {
            let mut config = plain.clone();
            config.alpn_protocols = names.iter().map(|name| name.to_vec()).collect();
            Arc::new(config)
        };

        Ok(Loaded {
            fingerprint: files::fingerprint(&[cert, key, ca, crl]),
            certificate: pair.facts,
            http2: with_protocols(&[b"h2"]),
            http1: with_protocols(&[b"http/1.1"]),
            any_http: with_protocols(&[b"h2", b"http/1.1"]),
            plain: Arc::new(plain),
            clients,
            trusted: Mutex::default(),
            dial,
            key_warning: files::key_warning(key_path),
        })
    }
}

impl TlsEndpoint {
    fn open(files: Files) -> Result<Arc<Self>, TlsError> {
        let loaded = files.load(&files.read()?)?;
        let endpoint = Self {
            files,
            loaded: ArcSwap::from_pointee(loaded),
            generation: AtomicU64::new(0),
            reload_error: Mutex::default(),
            warned: AtomicI64::new(i64::MAX),
        };
        for warning in endpoint.warnings(files::now()) {
            tracing::warn!(target: LOG_TARGET, "{warning}");
        }
        endpoint.log_expiry();
        Ok(Arc::new(endpoint))
    }

    /// Returns a number that increases when new files are loaded: a certificate that was trusted
    /// may no longer be.
    pub fn generation(&self) -> u64 {
        self.generation.load(Ordering::Relaxed)
    }

    /// Checks whether a connected client's certificate would still be accepted.
    ///
    /// Errors: why not.
    pub fn trusts(&self, certificate: &Certificate) -> Result<(), String> {
        let loaded = self.loaded.load();
        let (Some(verifier), [own, others @ ..]) = (&loaded.clients, &*certificate.chain) else {
            return Ok(());
        };
        let fingerprint =
            files::fingerprint(&certificate.chain.iter().map(Vec::as_slice).collect::<Vec<_>>());
        if files::now() < certificate.not_after && loaded.trusted.lock().contains(&fingerprint) {
            return Ok(());
        }

        let der = |bytes: &Vec<u8>| CertificateDer::from(bytes.clone());
        let others: Vec<_> = others.iter().map(der).collect();
        let verified = verifier.verify_client_cert(&der(own), &others, UnixTime::now());
        verified.map_err(|error| {
            explained(io::Error::new(io::ErrorKind::InvalidData, error)).to_string()
        })?;

        let mut trusted = loaded.trusted.lock();
        if trusted.len() >= TRUSTED_MAX {
            trusted.clear();
        }
        trusted.insert(fingerprint);
        Ok(())
    }

    /// Returns the certificate that this node shows on this endpoint.
    pub fn certificate(&self) -> Certificate {
        self.loaded.load().certificate.clone()
    }

    fn reload(&self) {
        let fresh = self.files.read().and_then(|contents| {
            let fingerprint = files::fingerprint(&contents.each_ref().map(Vec::as_slice));
            if fingerprint == self.loaded.load().fingerprint {
                Ok(None)
            } else {
                self.files.load(&contents).map(Some)
            }
        });

        let reload_error = match fresh {
            Ok(None) => None,
            Ok(Some(loaded)) => {
                let until = date(loaded.certificate.not_after);
                tracing::info!(
                    target: LOG_TARGET,
                    endpoint = self.files.name(),
                    subject = loaded.certificate.subject,
                    until,
                    "new certificates"
                );
                self.warned.store(i64::MAX, Ordering::Relaxed);
                self.loaded.store(Arc::new(loaded));
                self.generation.fetch_add(1, Ordering::Relaxed);
                None
            }
            Err(error) => {
                Some(format!("{error}; the certificate that was read before stays in use"))
            }
        };

        let mut before = self.reload_error.lock();
        if let Some(text) = &reload_error
            && before.as_ref() != Some(text)
        {
            tracing::warn!(target: LOG_TARGET, "{text}");
        }
        *before = reload_error;
        drop(before);
        self.log_expiry();
    }

    /// Logs the remaining validity of the certificate when it reaches another value of
    /// [`WARN_DAYS`].
    fn log_expiry(&self) {
        let now = files::now();
        let left = self.loaded.load().certificate.days_left(now);
        let Some(reached) = WARN_DAYS.into_iter().filter(|days| left < *days).min() else { return };
        if self.warned.fetch_min(reached, Ordering::Relaxed) > reached
            && let Some(text) = self.expiry_warning(now)
        {
            tracing::warn!(target: LOG_TARGET, "{text}");
        }
    }

    fn expiry_warning(&self, now: i64) -> Option<String> {
        let loaded = self.loaded.load();
        let ends = date(loaded.certificate.not_after);
        let path = self.files.paths()[0].display();
        match loaded.certificate.days_left(now) {
            left if left < 0 => Some(format!(
                "the certificate {path} expired on {ends}: no client or peer accepts it; renew it"
            )),
            left if left < WARN_DAYS[0] => Some(format!(
                "the certificate {path} expires in {left} days, on {ends}; write a new one there, \
                 it is taken without a restart"
            )),
            _ => None,
        }
    }

    fn warnings(&self, now: i64) -> Vec<String> {
        let key = self.loaded.load().key_warning.clone();
        self.expiry_warning(now)
            .into_iter()
            .chain(key)
            .chain(self.reload_error.lock().clone())
            .collect()
    }

    /// Does the handshake on an accepted connection. Has no deadline of its own; [`Handshakes`] has
    /// one.
    ///
    /// Errors: a sentence that says why the other side is refused.
    pub async fn accept(
        &self,
        mut stream: Stream,
        protocol: ApplicationProtocol,
    ) -> io::Result<Secured> {
        let mut first = [0];
        if stream.read(&mut first).await? == 0 {
            return Err(io::Error::new(
                io::ErrorKind::UnexpectedEof,
                "it closed the connection without sending \
                                                                     anything",
            ));
        }

        let mut stream = with_first_byte(first[0], stream);
        if first[0] != TLS_HANDSHAKE {
            let plain_too = matches!(&self.files, Files::Client(files) if files.plain_too);
            if plain_too && protocol != ApplicationProtocol::Http1 {
                return Ok(Secured { stream, certificate: None });
            }
            // A client that speaks HTTP/2 or ZooKeeper's protocol cannot mistake this for an
            // answer, and closes.
            if stream.write_all(&ALERT).await.is_ok() {
                linger(stream).await;
            }
            return Err(io::Error::new(
                io::ErrorKind::InvalidData,
                "it speaks plain text, and this port speaks TLS",
            ));
        }

        let loaded = self.loaded.load_full();
        let config = match protocol {
            ApplicationProtocol::Http2 => &loaded.http2,
            ApplicationProtocol::Http1 => &loaded.http1,
            ApplicationProtocol::ZooKeeper => &loaded.plain,
            ApplicationProtocol::Etcd => &loaded.any_http,
        };
        let stream = match TlsAcceptor::from(config.clone()).accept(stream).into_fallible().await {
            Ok(stream) => stream,
            Err((error, stream)) => {
                linger(stream).await;
                return Err(explained(error));
            }
        };

        let session = stream.get_ref().1;
        let certificate = read_chain(session.peer_certificates())?;
        // rustls doesn't verify it again when a session is resumed: it may have expired or been
        // revoked since then.
        if let Some(certificate) = &certificate
            && session.handshake_kind() == Some(HandshakeKind::Resumed)
        {
            self.trusts(certificate)
                .map_err(|why| io::Error::new(io::ErrorKind::InvalidData, why))?;
        }

        Ok(Secured { stream: Box::new(stream), certificate: certificate.map(Arc::new) })
    }

    /// Does the handshake with a peer on a connection to `address`. The certificate must be valid
    /// for `node`, or, if no certain node is expected, for the address's host.
    ///
    /// Errors: a sentence that says why the peer is not trusted.
    pub async fn dial(
        &self,
        stream: Stream,
        address: &str,
        node: Option<NodeId>,
    ) -> io::Result<(Stream, Certificate)> {
        let Some(config) = self.loaded.load().dial.clone() else {
            return Err(io::Error::other("only peers are dialled"));
        };

        let host =
            address.rsplit_once(':').map_or(address, |(host, _)| host).trim_matches(['[', ']']);
        let name = ServerName::try_from(host.to_owned())
            .map_err(|_| io::Error::other(format!("{host} is no name of a host")))?;
        let stream =
            TlsConnector::from(config).connect(name.clone(), stream).await.map_err(explained)?;

        let chain = stream.get_ref().1.peer_certificates();
        let certificate =
            read_chain(chain)?.ok_or_else(|| io::Error::other("it showed no certificate"))?;
        // A peer whose certificate was revoked is refused. Peers use one certificate as client and
        // as server.
        self.trusts(&certificate).map_err(io::Error::other)?;

        match node {
            Some(node) if !certificate.is_valid_for(node) => {
                return Err(io::Error::other(format!(
                    "its certificate is for {}, not for member {node}",
                    members(&certificate)
                )));
            }
            Some(_) => {}
            None => {
                let parsed = ParsedCertificate::try_from(&chain.expect("one was shown")[0]);
                let verified = parsed.and_then(|parsed| verify_server_name(&parsed, &name));
                verified.map_err(|error| {
                    explained(io::Error::new(io::ErrorKind::InvalidData, error))
                })?;
            }
        }

        Ok((Box::new(stream), certificate))
    }
}

/// Returns the members in a certificate, as text.
pub fn members(certificate: &Certificate) -> String {
    let ids: Vec<String> = certificate.members.iter().map(u64::to_string).collect();
    match ids.len() {
        0 => "no member".into(),
        1 => format!("member {}", ids[0]),
        _ => format!("members {}", ids.join(", ")),
    }
}

fn read_chain(chain: Option<&[CertificateDer<'_>]>) -> io::Result<Option<Certificate>> {
    let Some(chain @ [own, ..]) = chain else { return Ok(None) };
    let read =
        Certificate::read(own).map_err(|why| io::Error::new(io::ErrorKind::InvalidData, why))?;
    Ok(Some(Certificate { chain: chain.iter().map(|one| one.to_vec()).collect(), ..read }))
}

/// Runs handshakes beside an accept loop, so that a slow client delays no other. `T` is data that
/// belongs to a connection, such as its count for its source; it is dropped with the connection.
pub struct Handshakes<T> {
    endpoint: Arc<TlsEndpoint>,
    protocol: ApplicationProtocol,
    done: mpsc::Sender<(Secured, T)>,
    ready: mpsc::Receiver<(Secured, T)>,
}

impl<T: Send + 'static> Handshakes<T> {
    /// Starts without handshakes.
    pub fn new(endpoint: Arc<TlsEndpoint>, protocol: ApplicationProtocol) -> Self {
        let (done, ready) = mpsc::channel(READY_MAX);
        Self { endpoint, protocol, done, ready }
    }

    /// Starts a handshake that may take at most ten seconds. If it fails, that is logged and the
    /// connection is closed.
    pub fn begin(&self, stream: Stream, peer: String, with: T) {
        let endpoint = self.endpoint.clone();
        let protocol = self.protocol;
        let done = self.done.clone();

        tokio::spawn(async move {
            match timeout(HANDSHAKE_DEADLINE, endpoint.accept(stream, protocol)).await {
                // Fails only if the listener was dropped.
                Ok(Ok(secured)) => drop(done.send((secured, with)).await),
                // Nodes connect without sending anything to check whether the port is open.
                Ok(Err(error)) if error.kind() == io::ErrorKind::UnexpectedEof => {
                    tracing::debug!(
                        target: LOG_TARGET,
                        %peer,
                        endpoint = endpoint.files.name(),
                        reason = %error,
                        "TLS handshake failed"
                    );
                }
                Ok(Err(error)) => {
                    tracing::info!(
                        target: LOG_TARGET,
                        %peer,
                        endpoint = endpoint.files.name(),
                        reason = %error,
                        "TLS handshake failed"
                    )
                }
                Err(_) => {
                    tracing::info!(
                        target: LOG_TARGET,
                        %peer,
                        endpoint = endpoint.files.name(),
                        "no TLS handshake within 10 s: closed"
                    )
                }
            }
        });
    }

    async fn next(&mut self) -> (Secured, T) {
        self.ready.recv().await.expect("the sender is kept")
    }
}

/// Returns the next connection after its handshake; `None` at once without [`Handshakes`]. Cancel
/// safe.
pub async fn next<T: Send + 'static>(
    handshakes: &mut Option<Handshakes<T>>,
) -> Option<(Secured, T)> {
    match handshakes {
        Some(handshakes) => Some(handshakes.next().await),
        None => None,
    }
}

impl<T> fmt::Debug for Handshakes<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Handshakes").field("endpoint", &self.endpoint).finish_non_exhaustive()
    }
}

/// Returns a stream that first yields `first`, a byte that was read to detect the protocol.
pub fn with_first_byte(first: u8, stream: Stream) -> Stream {
    Box::new(Rewound { first: Some(first), stream })
}

struct Rewound {
    first: Option<u8>,
    stream: Stream,
}

impl AsyncRead for Rewound {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if buf.remaining() > 0
            && let Some(first) = self.first.take()
        {
            buf.put_slice(&[first]);
            return Poll::Ready(Ok(()));
        }
        Pin::new(&mut self.stream).poll_read(cx, buf)
    }
}

impl AsyncWrite for Rewound {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(cx, buf)
    }
    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(cx, bufs)
    }
    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }
    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }
    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

#[cfg(test)]
#[path = "tests.rs"]
mod tests;
