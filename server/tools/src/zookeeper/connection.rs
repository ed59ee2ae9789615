//! [`Connection`]: one socket with a session, and one buffer for each direction.
//!
//! The owner appends requests, and transfers data with [`Connection::exchange`]. Many requests are
//! sent with one write, and many replies received with one read. Cancelling a future loses nothing.
//! Not here: matching replies to requests (`client.rs` and `bench` do that), time limits, retries.

use std::io;

use bytes::{Buf, Bytes, BytesMut};
use quorate_jute::{
    ConnectRequest, ConnectResponse, ReplyHeader, RequestHeader, begin_frame,
    codes::PASSWORD_BYTES, end_frame, take_frame,
};
use quorate_resolver::Resolver;
use tokio::{
    io::{AsyncReadExt, Interest},
    net::TcpStream,
};

/// Maximum size of a reply, in bytes: enough for a list of some million children.
const REPLY_MAX_BYTES: usize = 256 * 1024 * 1024;

/// Size of a reply's header, in bytes.
const HEADER_BYTES: usize = 16;

/// Free space in the buffer before each read, in bytes.
const READ_BYTES: usize = 64 * 1024;

/// What a client remembers about its session.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Session {
    /// Id of the session; 0 if there is none yet.
    pub(crate) id: i64,
    /// The password from the server, for attaching the session again.
    pub(crate) password: Bytes,
    /// Session timeout in ms: first the requested one, then that of the server.
    pub(crate) timeout_ms: i32,
    /// The greatest zxid in a reply so far.
    pub(crate) last_zxid: i64,
}

/// A socket with its buffers.
#[derive(Debug)]
pub(crate) struct Connection {
    stream: TcpStream,
    input: BytesMut,
    output: BytesMut,
}

impl Connection {
    /// Connects, and opens the session or attaches it again. Writes the server's values into
    /// `session`. A read-only server is accepted, too.
    ///
    /// Errors: no connection; `NotConnected` if the session has expired; `UnexpectedEof` if the
    /// server closes the connection without an answer, for example because it is behind what the
    /// session has seen.
    pub(crate) async fn open(host: &str, session: &mut Session) -> io::Result<Self> {
        let stream = Resolver::system().connect(host).await?;
        stream.set_nodelay(true)?;
        let mut connection = Self { stream, input: BytesMut::new(), output: BytesMut::new() };

        let password = match session.id {
            0 => Bytes::from_static(&[0; PASSWORD_BYTES]),
            _ => session.password.clone(),
        };
        let at = begin_frame(&mut connection.output);
        let request = ConnectRequest {
            protocol_version: 0,
            last_zxid_seen: session.last_zxid,
            timeout_ms: session.timeout_ms,
            session: session.id,
            password,
            read_only: Some(true),
        };
        request.encode(&mut connection.output);
        end_frame(&mut connection.output, at);

        let frame = loop {
            connection.exchange().await?;
            if let Some(frame) = connection.next_frame()? {
                break frame;
            }
        };
        let reply = ConnectResponse::decode(&frame).map_err(invalid)?;
        if reply.session == 0 {
            return Err(io::Error::new(io::ErrorKind::NotConnected, "the session is over"));
        }

        (session.id, session.password, session.timeout_ms) =
            (reply.session, reply.password, reply.timeout_ms);
        Ok(connection)
    }

    /// Appends a request; `body` writes its record.
    pub(crate) fn push(&mut self, xid: i32, op: i32, body: impl FnOnce(&mut BytesMut)) {
        let at = begin_frame(&mut self.output);
        RequestHeader { xid, op }.encode(&mut self.output);
        body(&mut self.output);
        end_frame(&mut self.output, at);
    }

    /// Sends and receives data, until something was received.
    ///
    /// Errors: `UnexpectedEof` at the end of the connection; else those of the socket.
    pub(crate) async fn exchange(&mut self) -> io::Result<()> {
        self.input.reserve(READ_BYTES);
        loop {
            self.write_some()?;
            let read = if self.output.is_empty() {
                self.stream.read_buf(&mut self.input).await?
            } else {
                // The server may only continue to read after it has sent its replies, so both
                // directions are served.
                self.stream.ready(Interest::READABLE | Interest::WRITABLE).await?;
                match self.stream.try_read_buf(&mut self.input) {
                    Err(error) if error.kind() == io::ErrorKind::WouldBlock => continue,
                    other => other?,
                }
            };
            return if read == 0 { Err(io::ErrorKind::UnexpectedEof.into()) } else { Ok(()) };
        }
    }

    /// Writes as much as the socket accepts.
    fn write_some(&mut self) -> io::Result<()> {
        while !self.output.is_empty() {
            match self.stream.try_write(&self.output) {
                Ok(written) => self.output.advance(written),
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => break,
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    /// Returns the next frame if it was received completely.
    ///
    /// Errors: `InvalidData` for an impossible length.
    pub(crate) fn next_frame(&mut self) -> io::Result<Option<Bytes>> {
        take_frame(&mut self.input, REPLY_MAX_BYTES).map_err(invalid)
    }

    /// Returns the header of the next reply if that was received completely. The record is skipped.
    ///
    /// Errors: `InvalidData` for an impossible length.
    pub(crate) fn take_header(&mut self) -> io::Result<Option<ReplyHeader>> {
        let Some(length) = self.input.first_chunk::<4>().map(|bytes| i32::from_be_bytes(*bytes))
        else {
            return Ok(None);
        };
        let length = usize::try_from(length)
            .ok()
            .filter(|length| (HEADER_BYTES..=REPLY_MAX_BYTES).contains(length));
        let length = length.ok_or_else(|| invalid("a reply's length makes no sense"))?;
        if self.input.len() < 4 + length {
            return Ok(None);
        }

        self.input.advance(4);
        let mut header = &self.input[..HEADER_BYTES];
        let header =
            ReplyHeader { xid: header.get_i32(), zxid: header.get_i64(), error: header.get_i32() };
        self.input.advance(length);
        Ok(Some(header))
    }
}

/// Returns the error for data that aren't valid in ZooKeeper's protocol.
pub(super) fn invalid(why: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, why)
}
