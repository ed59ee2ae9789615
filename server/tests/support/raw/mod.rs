//! A client for ZooKeeper's protocol that sends exactly the bytes of a test, and returns the
//! replies.

#![allow(unreachable_pub, dead_code, reason = "each test uses its part of this module")]

use anyhow::{Result, bail, ensure};
use bytes::{Bytes, BytesMut};
use quorate_jute::{
    ConnectRequest, ConnectResponse, CreateRequest, Reader, ReplyHeader, Request, RequestHeader,
    Response, WatcherEvent, begin_frame, codes::xid, end_frame, take_frame,
};
use quorate_model::Acl;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
    time::timeout,
};

use crate::support::TIMEOUT;

pub struct Raw {
    pub socket: TcpStream,
    pub input: BytesMut,
    pub xid: i32,
    pub session: i64,
    pub password: Bytes,
}

/// A message from a server.
#[derive(Debug, PartialEq)]
pub enum Received {
    Event(i32, String),
    Reply(i32, Result<Response, i32>),
}

impl Raw {
    pub async fn dial(address: &str) -> Result<Self> {
        let socket = TcpStream::connect(address).await?;
        Ok(Self { socket, input: BytesMut::new(), xid: 0, session: 0, password: Bytes::new() })
    }

    /// Opens a session.
    pub async fn open(address: &str) -> Result<Self> {
        Self::hello(address, 0, Bytes::from_static(&[0; 16])).await
    }

    /// Opens or attaches a session.
    pub async fn hello(address: &str, session: i64, password: Bytes) -> Result<Self> {
        let mut raw = Self::dial(address).await?;
        let request = ConnectRequest {
            timeout_ms: 30_000,
            session,
            password,
            read_only: Some(false),
            ..Default::default()
        };
        let response = raw.handshake(&request).await?;
        raw.session = response.session;
        raw.password = response.password;
        Ok(raw)
    }

    pub async fn handshake(&mut self, request: &ConnectRequest) -> Result<ConnectResponse> {
        self.send(|out| request.encode(out)).await?;
        let Some(frame) = self.frame().await? else { bail!("closed instead of an answer") };
        Ok(ConnectResponse::decode(&frame)?)
    }

    pub async fn send(&mut self, record: impl FnOnce(&mut BytesMut)) -> Result<()> {
        let mut out = BytesMut::new();
        let at = begin_frame(&mut out);
        record(&mut out);
        end_frame(&mut out, at);
        Ok(self.socket.write_all(&out).await?)
    }

    /// Sends several requests at once, without waiting for answers.
    pub async fn pipeline(&mut self, requests: &[Request]) -> Result<()> {
        let mut out = BytesMut::new();
        for request in requests {
            self.xid += 1;
            let at = begin_frame(&mut out);
            RequestHeader { xid: self.xid, op: request.op() }.encode(&mut out);
            request.encode(&mut out);
            end_frame(&mut out, at);
        }
        Ok(self.socket.write_all(&out).await?)
    }

    /// Returns the next frame; `None` if the server has closed the connection.
    pub async fn frame(&mut self) -> Result<Option<Bytes>> {
        loop {
            if let Some(frame) = take_frame(&mut self.input, 1 << 24)? {
                return Ok(Some(frame));
            }
            match timeout(TIMEOUT, self.socket.read_buf(&mut self.input)).await? {
                Ok(0) => return Ok(None),
                Ok(_) => {}
                Err(error) if error.kind() == std::io::ErrorKind::ConnectionReset => {
                    return Ok(None);
                }
                Err(error) => return Err(error.into()),
            }
        }
    }

    /// Returns the next message. If it is a reply, it is decoded as one to `op`.
    pub async fn receive(&mut self, op: i32) -> Result<(ReplyHeader, Received)> {
        let Some(frame) = self.frame().await? else { bail!("closed instead of an answer to {op}") };
        let mut reader = Reader::new(&frame);
        let header = ReplyHeader::decode(&mut reader)?;
        let received = match (header.xid, header.error) {
            (xid::NOTIFICATION, _) => {
                let event = WatcherEvent::decode(&mut reader)?;
                Received::Event(event.kind, event.path)
            }
            (_, 0) => Received::Reply(header.xid, Ok(Response::decode(op, &mut reader)?)),
            (_, error) => Received::Reply(header.xid, Err(error)),
        };
        ensure!(reader.left() == 0 || header.error != 0, "bytes behind the record: {frame:?}");
        Ok((header, received))
    }

    /// Sends a request and returns its answer. No other message may arrive before it.
    pub async fn request(&mut self, request: Request) -> Result<Result<Response, i32>> {
        self.pipeline(std::slice::from_ref(&request)).await?;
        match self.receive(request.op()).await?.1 {
            Received::Reply(xid, result) if xid == self.xid => Ok(result),
            other => bail!("{other:?} instead of an answer to {request:?}"),
        }
    }

    pub async fn event(&mut self) -> Result<(i32, String)> {
        match self.receive(0).await?.1 {
            Received::Event(kind, path) => Ok((kind, path)),
            other => bail!("{other:?} instead of an event"),
        }
    }

    pub async fn closed(&mut self) -> Result<()> {
        match self.frame().await? {
            None => Ok(()),
            Some(frame) => bail!("{frame:?} instead of the end"),
        }
    }

    pub async fn make(&mut self, path: &str) -> Result<Result<Response, i32>> {
        self.request(create(path, 0)).await
    }
}

pub fn create(path: &str, flags: i32) -> Request {
    Request::Create(CreateRequest {
        path: path.into(),
        data: Some("x".into()),
        acl: Acl::open(),
        flags,
        ttl_ms: 0,
    })
}
