//! [`Connect`]: makes connections; TCP, TLS and simulated networks implement it.

use std::io;

use futures::{FutureExt, future::BoxFuture};
use tokio::io::{AsyncRead, AsyncWrite};

/// A connection: bytes both ways.
pub trait Io: AsyncRead + AsyncWrite + Send + Unpin + 'static {}
impl<T: AsyncRead + AsyncWrite + Send + Unpin + 'static> Io for T {}

/// Makes connections.
pub trait Connect: Send + Sync + 'static {
    /// Connects to `host:port`. Dropping the future cancels that; the name is still looked up for
    /// the next attempt.
    fn connect<'a>(&'a self, host: &'a str) -> BoxFuture<'a, io::Result<Box<dyn Io>>>;
    /// Whether connections are encrypted, so that only the other side can read what is sent.
    fn is_encrypted(&self) -> bool {
        false
    }
    /// Waits until the host's address is known, so that [`Connect::connect`] needs no time for it:
    /// a name server may take longer than a connection may.
    ///
    /// Errors: the name is not known.
    fn resolve<'a>(&'a self, _host: &'a str) -> BoxFuture<'a, io::Result<()>> {
        std::future::ready(Ok(())).boxed()
    }
}
