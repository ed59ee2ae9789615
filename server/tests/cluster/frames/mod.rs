//! A client for the native protocol that sends exactly the frames of a test, and returns those of
//! the node.

#![allow(unreachable_pub, dead_code, reason = "each test uses its part of this module")]

use std::collections::BTreeMap;

use bytes::Bytes;
use futures::{StreamExt, stream::BoxStream};
use quorate_model::Code;
use quorate_proto::{
    PROTOCOL,
    convert::{Body, Refused, Replied},
    frame::Frames,
    v1,
};
use quorate_server::testing::LocalCluster;
use tokio::{net::TcpStream, sync::mpsc, time::timeout};
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::codec::Framed;
use tonic::transport::Endpoint;

use crate::support::TIMEOUT;

/// The two protocols on the client port: plain frames, and a gRPC stream.
#[derive(Clone, Copy, Debug)]
pub enum Transport {
    Plain,
    Grpc,
}

pub const TRANSPORTS: [Transport; 2] = [Transport::Plain, Transport::Grpc];

/// The results of requests, by xid.
pub type Results = BTreeMap<u64, Result<Body, Refused>>;

pub struct Raw {
    pub frames: mpsc::Sender<v1::ClientFrame>,
    replies: BoxStream<'static, Option<v1::ServerFrame>>,
}

impl Raw {
    pub async fn open(address: &str, first: v1::ClientFrame) -> Self {
        Self::open_by(Transport::Plain, address, first).await
    }

    pub async fn open_by(transport: Transport, address: &str, first: v1::ClientFrame) -> Self {
        let (frames, outgoing) = mpsc::channel(16);
        frames.send(first).await.expect("is queued");
        let outgoing = ReceiverStream::new(outgoing);
        let replies = match transport {
            Transport::Plain => {
                let stream = TcpStream::connect(address).await.expect("connects");
                let (sink, replies) =
                    Framed::new(stream, Frames::<v1::ServerFrame>::default()).split();
                // Sending fails after the node has closed the connection. The reason is in the
                // replies.
                tokio::spawn(outgoing.map(Ok).forward(sink));
                replies.map(Result::ok).boxed()
            }
            Transport::Grpc => {
                let channel = Endpoint::from_shared(format!("http://{address}"))
                    .expect("an address")
                    .connect()
                    .await;
                let mut client = v1::session_client::SessionClient::new(channel.expect("connects"))
                    .max_encoding_message_size(usize::MAX)
                    .max_decoding_message_size(usize::MAX);
                client.attach(outgoing).await.expect("answers").into_inner().map(Result::ok).boxed()
            }
        };

        Self { frames, replies }
    }

    pub async fn next(&mut self) -> Option<v1::ServerFrame> {
        timeout(TIMEOUT, self.replies.next()).await.expect("answers in time").flatten()
    }

    /// Sends the requests in one frame, and returns their results.
    pub async fn exchange(&mut self, requests: Vec<v1::Request>) -> Results {
        let count = requests.len();
        let mut results = Results::new();
        self.frames
            .send(v1::ClientFrame { requests, ..Default::default() })
            .await
            .expect("is sent");
        while results.len() < count {
            for reply in self.next().await.expect("the connection stays open").replies {
                let Replied { xid, result, .. } = reply.try_into().expect("is valid");
                assert!(results.insert(xid.0, result).is_none(), "{xid:?} is answered twice");
            }
        }
        results
    }

    /// Reads until the goodbye, and returns its code.
    pub async fn goodbye(&mut self) -> Code {
        while let Some(frame) = self.next().await {
            if let Some(goodbye) = frame.goodbye {
                assert!(!goodbye.message.is_empty(), "says why");
                return Code::from_number(goodbye.code).expect("a known code");
            }
        }
        panic!("closed without a goodbye");
    }
}

/// Connects to the first node, and waits for its welcome.
pub async fn connect(cluster: &LocalCluster, transport: Transport, kind: v1::hello::Kind) -> Raw {
    let mut raw = Raw::open_by(transport, &address(cluster), frame(hello(kind))).await;
    assert!(raw.next().await.and_then(|frame| frame.welcome).is_some());
    raw
}

pub fn hello(kind: v1::hello::Kind) -> v1::Hello {
    v1::Hello { protocol: PROTOCOL, client: "test".into(), kind: Some(kind), ..Default::default() }
}

pub fn opening() -> v1::hello::Kind {
    v1::hello::Kind::Open(v1::OpenSession {
        nonce: Bytes::from_static(&[7; 16]),
        secret: Bytes::from_static(&[8; 32]),
        timeout_ms: 5_000,
    })
}

pub fn frame(hello: v1::Hello) -> v1::ClientFrame {
    v1::ClientFrame { hello: Some(hello), ..Default::default() }
}

pub fn set(xid: u64, seq: u64, data: Bytes) -> v1::Request {
    let write = v1::Set { path: "/a".into(), data: Some(v1::Data { bytes: data }), version: -1 };
    v1::Request {
        xid,
        seq,
        op: Some(v1::request::Op::Write(v1::Write { write: Some(v1::write::Write::Set(write)) })),
        ..Default::default()
    }
}

pub fn address(cluster: &LocalCluster) -> String {
    cluster.node(0).expect("runs").context().address().client
}
