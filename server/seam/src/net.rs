//! Network connections: listen, accept, connect, and a byte stream for tokio.
//!
//! Guarantees: a name is resolved at each connect, so a peer may move; Nagle's algorithm is off on
//! every stream; if the other end disappears without closing, the stream fails after some minutes,
//! even if nothing is written to it. Not here: TLS, deadlines (the caller's), framing, and traits
//! that a certain server library needs.

use quorate_resolver::Resolver;
use rustix::net::sockopt;
use std::fmt::Debug;
use std::fs::Permissions;
use std::future::Future;
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::{DirBuilderExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::pin::Pin;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

use crate::open_files_max;

/// Number of reads of 1 KiB each for data that the other side has already sent, before the
/// connection is closed.
const LINGER_READS_MAX: usize = 64;

/// Time without data after which the system checks whether the other end of an accepted connection
/// is still there, and the time between two such checks: after nine without an answer the
/// connection fails.
const ALIVE_AFTER: Duration = Duration::from_secs(60);
const ALIVE_EVERY: Duration = Duration::from_secs(15);

/// A boxed future that may move between threads.
pub type BoxFuture<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// The traits of a stream.
pub trait Io: AsyncRead + AsyncWrite + Unpin + Send + Sync {}
impl<T: AsyncRead + AsyncWrite + Unpin + Send + Sync> Io for T {}

/// A connection, in both directions.
pub type Stream = Box<dyn Io>;

/// Closes a connection so that the last message arrives. If there were unread data of the other
/// side, the system would reset the connection, and data on the way would be lost. Has no deadline
/// of its own.
pub async fn linger(mut stream: Stream) {
    if stream.shutdown().await.is_err() {
        return;
    }
    let mut rest = [0; 1024];
    for _ in 0..LINGER_READS_MAX {
        if !matches!(stream.read(&mut rest).await, Ok(1..)) {
            return;
        }
    }
}

/// The server's access to the network. Addresses are `host:port`.
pub trait Net: Send + Sync + Debug {
    /// Listens on an address; with port 0 the system chooses the port, see
    /// [`Listener::local_addr`].
    fn listen<'a>(&'a self, addr: &'a str) -> BoxFuture<'a, io::Result<Box<dyn Listener>>>;
    /// Listens on a Unix socket that only this user can open, and replaces one that an earlier
    /// process has left. Its connections have no address.
    ///
    /// Errors: those of the system; `Unsupported` if there are no Unix sockets.
    fn listen_local<'a>(&'a self, _path: &'a Path) -> BoxFuture<'a, io::Result<Box<dyn Listener>>> {
        Box::pin(std::future::ready(Err(io::ErrorKind::Unsupported.into())))
    }
    /// Resolves the name and connects. Has no deadline of its own.
    fn connect<'a>(&'a self, addr: &'a str) -> BoxFuture<'a, io::Result<Stream>>;
    /// Waits until the name is resolved, so that [`Net::connect`] needs no time for that: a name
    /// server may be slower than the time limit of a connection. Does nothing if there are no name
    /// servers.
    ///
    /// Errors: the name is unknown.
    fn resolve<'a>(&'a self, _addr: &'a str) -> BoxFuture<'a, io::Result<()>> {
        Box::pin(std::future::ready(Ok(())))
    }
}

/// A listening socket; closes when dropped.
pub trait Listener: Send + Debug {
    /// Returns the bound address, `host:port` with the actual port.
    fn local_addr(&self) -> String;
    /// Returns the next connection and its peer's address. Cancel safe.
    ///
    /// Errors: `QuotaExceeded` for a connection that was closed at once, see
    /// [`Listener::keep_free`]; those of the system.
    fn accept(&mut self) -> BoxFuture<'_, io::Result<(Stream, String)>>;
    /// Sets how many file descriptors connections must leave free in this process; connections
    /// beyond that are closed at once. A log that cannot open its next file is worse than a client
    /// that has to connect to another node. If the limit is small, at most half of it is kept free.
    /// A simulated network has no descriptors.
    fn keep_free(&mut self, _descriptors: u64) {}
}

/// Whether a new descriptor is one of those that are kept free. The system always uses the lowest
/// free number, so all below it are in use.
fn is_reserved(descriptor: u64, limit: u64, reserved: u64) -> bool {
    descriptor >= limit.saturating_sub(reserved.min(limit / 2))
}

/// The system's TCP.
#[derive(Debug, Clone, Copy, Default)]
pub struct SystemNet;

impl Net for SystemNet {
    fn listen<'a>(&'a self, addr: &'a str) -> BoxFuture<'a, io::Result<Box<dyn Listener>>> {
        Box::pin(async move {
            let socket = tokio::net::TcpListener::bind(addr).await?;
            Ok(Box::new(SystemListener::new(socket)?) as Box<dyn Listener>)
        })
    }

    fn listen_local<'a>(&'a self, path: &'a Path) -> BoxFuture<'a, io::Result<Box<dyn Listener>>> {
        Box::pin(async move {
            // Created in a directory that other users cannot enter, so that no one connects before
            // its mode is set.
            let closed = path.with_extension("new");
            let _ = std::fs::remove_dir_all(&closed);
            std::fs::DirBuilder::new().mode(0o700).create(&closed)?;
            let hidden = closed.join("sock");
            let socket = tokio::net::UnixListener::bind(&hidden)?;
            std::fs::set_permissions(&hidden, Permissions::from_mode(0o600))?;
            std::fs::rename(&hidden, path)?;
            std::fs::remove_dir(&closed)?;
            Ok(Box::new(LocalListener { socket, path: path.to_owned() }) as Box<dyn Listener>)
        })
    }

    fn connect<'a>(&'a self, addr: &'a str) -> BoxFuture<'a, io::Result<Stream>> {
        Box::pin(async move {
            let stream = Resolver::system().connect(addr).await?;
            stream.set_nodelay(true)?;
            Ok(Box::new(stream) as Stream)
        })
    }

    fn resolve<'a>(&'a self, addr: &'a str) -> BoxFuture<'a, io::Result<()>> {
        Box::pin(async move { Resolver::system().resolve(addr).await.map(drop) })
    }
}

/// A listening TCP socket.
#[derive(Debug)]
pub struct SystemListener {
    socket: tokio::net::TcpListener,
    addr: String,
    /// Number of descriptors that connections must leave free.
    reserved: u64,
}

impl SystemListener {
    /// Wraps a socket that is already listening.
    ///
    /// Errors: the socket has no address.
    pub fn new(socket: tokio::net::TcpListener) -> io::Result<Self> {
        let addr = socket.local_addr()?.to_string();
        Ok(Self { socket, addr, reserved: 0 })
    }
}

impl Listener for SystemListener {
    fn local_addr(&self) -> String {
        self.addr.clone()
    }

    fn accept(&mut self) -> BoxFuture<'_, io::Result<(Stream, String)>> {
        Box::pin(async move {
            let (stream, peer) = self.socket.accept().await?;
            let descriptor = u64::try_from(stream.as_raw_fd()).unwrap_or(0);
            let limit = open_files_max();
            if self.reserved > 0 && is_reserved(descriptor, limit, self.reserved) {
                return Err(io::Error::new(
                    io::ErrorKind::QuotaExceeded,
                    format!(
                        "{descriptor} of {limit} files are open, and the rest is kept for the log \
                         and peers"
                    ),
                ));
            }

            stream.set_nodelay(true)?;
            sockopt::set_socket_keepalive(&stream, true)?;
            sockopt::set_tcp_keepidle(&stream, ALIVE_AFTER)?;
            sockopt::set_tcp_keepintvl(&stream, ALIVE_EVERY)?;
            Ok((Box::new(stream) as Stream, peer.to_string()))
        })
    }

    fn keep_free(&mut self, descriptors: u64) {
        self.reserved = descriptors;
    }
}

/// A Unix socket; its file is removed when this is dropped.
#[derive(Debug)]
struct LocalListener {
    socket: tokio::net::UnixListener,
    path: PathBuf,
}

impl Listener for LocalListener {
    fn local_addr(&self) -> String {
        self.path.display().to_string()
    }

    fn accept(&mut self) -> BoxFuture<'_, io::Result<(Stream, String)>> {
        Box::pin(async move {
            let (stream, _) = self.socket.accept().await?;
            Ok((Box::new(stream) as Stream, String::new()))
        })
    }
}

impl Drop for LocalListener {
    fn drop(&mut self) {
        // If the file remains, the next start replaces it.
        let _ = std::fs::remove_file(&self.path);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    #[tokio::test]
    async fn a_local_socket_is_for_this_user_alone_and_replaces_a_stale_one() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("admin.sock");
        std::fs::write(&path, "").unwrap();
        let mut listener = SystemNet.listen_local(&path).await.unwrap();
        assert_eq!(std::fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
        let (client, accepted) =
            tokio::join!(tokio::net::UnixStream::connect(&path), listener.accept());
        let mut client = client.unwrap();
        let (mut server, peer) = accepted.unwrap();
        assert_eq!(peer, "");
        client.write_all(b"ping").await.unwrap();
        let mut buf = [0; 4];
        server.read_exact(&mut buf).await.unwrap();
        assert_eq!(&buf, b"ping");
        drop(listener);
        assert!(!path.exists());
    }

    #[tokio::test]
    async fn system_net_carries_bytes_and_refuses_a_closed_port() {
        let mut listener = SystemNet.listen("127.0.0.1:0").await.unwrap();
        let addr = listener.local_addr();
        let (client, accepted) = tokio::join!(SystemNet.connect(&addr), listener.accept());
        let mut client = client.unwrap();
        let (mut server, peer) = accepted.unwrap();
        assert!(peer.starts_with("127.0.0.1:"));
        client.write_all(b"ping").await.unwrap();
        let mut buf = [0; 4];
        server.read_exact(&mut buf).await.unwrap();
        assert_eq!(&buf, b"ping");
        drop(listener);
        assert_eq!(
            SystemNet.connect(&addr).await.err().unwrap().kind(),
            io::ErrorKind::ConnectionRefused
        );
    }

    #[test]
    fn descriptors_are_kept_at_the_end_of_the_limit() {
        assert!(!is_reserved(923, 1024, 100) && is_reserved(924, 1024, 100));
        assert!(
            !is_reserved(63, 128, 100) && is_reserved(64, 128, 100),
            "half of a small limit is for connections"
        );
        assert!(!is_reserved(1 << 40, u64::MAX, 100));
    }
}
