//! Reads the messages of a call from its body: frames of gRPC, or JSON values.
//!
//! A message that is too long is refused before it is read. Not here: what a message means.

use std::time::Duration;

use bytes::{Buf, Bytes, BytesMut};
use futures::{StreamExt, stream::BoxStream};
use prost::{Message, Name};
use quorate_etcd_proto::{
    Code, FRAME_HEAD_BYTES, Format, Status, etcdserverpb::TxnRequest, from_json,
};
use quorate_keys::Error;
use serde::de::IgnoredAny;
use tokio::time::timeout;

/// The time in which a client must send the only message of a call.
const MESSAGE_DEADLINE: Duration = Duration::from_secs(30);

/// JSON may be this much longer than protobuf, because of base64 and the names of the fields.
const JSON_FACTOR: usize = 2;

/// The limit of a JSON message in a stream. It is parsed again whenever more of it arrives.
const JSON_STREAMED_BYTES_MAX: usize = 64 << 10;

/// The compares and operations of a transaction at all depths. One level of nesting allows 24,768.
const TXN_PARTS_MAX: usize = 32_768;

/// The body of a call.
pub(crate) struct Requests {
    /// `None` in the stream means that the body has failed.
    body: Option<BoxStream<'static, Option<Bytes>>>,
    buffer: BytesMut,
    format: Format,
    /// The limit of one message in protobuf, in bytes.
    pub(crate) limit: usize,
}

impl Requests {
    pub(crate) fn new(
        body: BoxStream<'static, Option<Bytes>>,
        format: Format,
        limit: usize,
    ) -> Self {
        Requests { body: Some(body), buffer: BytesMut::new(), format, limit }
    }

    /// Returns the only message of a call. In JSON, an empty body is an empty message.
    pub(crate) async fn only<M: Message + Name + Default>(&mut self) -> Result<M, Status> {
        let reading = async {
            if self.format == Format::Grpc {
                let missing = || Status::new(Code::Internal, "the call has no request message");
                return self.next().await?.ok_or_else(missing);
            }

            while self.read_more().await? {
                self.check_json_length(self.limit * JSON_FACTOR)?;
            }
            match self.buffer.split().trim_ascii() {
                [] => Ok(M::default()),
                json => from_json(json),
            }
        };
        let late = |_| Status::new(Code::DeadlineExceeded, "the request was not sent within 30 s");
        timeout(MESSAGE_DEADLINE, reading).await.map_err(late)?
    }

    /// Returns the next message, or `None` after the client has closed its half. Cancel safe.
    pub(crate) async fn next<M: Message + Name + Default>(&mut self) -> Result<Option<M>, Status> {
        loop {
            let message = match self.format {
                Format::Grpc => self.take_frame()?,
                Format::Json | Format::JsonLines => self.take_json()?,
            };
            if message.is_some() {
                return Ok(message);
            }

            if !self.read_more().await? {
                return match self.format {
                    _ if self.buffer.is_empty() => Ok(None),
                    Format::Grpc => Err(Status::new(Code::Internal, "unexpected EOF")),
                    _ => Err(Status::new(Code::InvalidArgument, "unexpected EOF")),
                };
            }
        }
    }

    /// Appends the next bytes to the buffer. Returns false at the end of the body.
    async fn read_more(&mut self) -> Result<bool, Status> {
        let Some(body) = &mut self.body else { return Ok(false) };
        match body.next().await {
            Some(Some(bytes)) => self.buffer.extend_from_slice(&bytes),
            Some(None) => return Err(Status::new(Code::Canceled, "context canceled")),
            None => self.body = None,
        }
        Ok(self.body.is_some())
    }

    fn take_frame<M: Message + Name + Default>(&mut self) -> Result<Option<M>, Status> {
        let Some(mut head) = self.buffer.get(..FRAME_HEAD_BYTES) else { return Ok(None) };
        if head.get_u8() != 0 {
            let text = "compressed messages are not supported: turn compression off in the client";
            return Err(Status::new(Code::Unimplemented, text));
        }
        let length = head.get_u32() as usize;
        if length > self.limit {
            return Err(too_long(length, self.limit));
        }
        if self.buffer.len() < FRAME_HEAD_BYTES + length {
            return Ok(None);
        }

        self.buffer.advance(FRAME_HEAD_BYTES);
        let message = self.buffer.split_to(length).freeze();
        if M::NAME == TxnRequest::NAME && TxnRequest::has_more_parts_than(&message, TXN_PARTS_MAX) {
            return Err(Error::TooManyOperations.into());
        }
        M::decode(message).map(Some).map_err(|error| {
            Status::new(Code::Internal, format!("grpc: error unmarshalling request: {error}"))
        })
    }

    fn take_json<M: Message + Name + Default>(&mut self) -> Result<Option<M>, Status> {
        let mut values =
            serde_json::Deserializer::from_slice(&self.buffer).into_iter::<IgnoredAny>();
        match values.next() {
            Some(Ok(_)) => {
                let length = values.byte_offset();
                from_json(&self.buffer.split_to(length)).map(Some)
            }
            Some(Err(error)) if error.is_eof() => {
                self.check_json_length(JSON_STREAMED_BYTES_MAX).map(|()| None)
            }
            Some(Err(error)) => Err(Status::new(Code::InvalidArgument, error.to_string())),
            // There is only white space.
            None => {
                self.buffer.clear();
                Ok(None)
            }
        }
    }

    fn check_json_length(&self, limit: usize) -> Result<(), Status> {
        if self.buffer.len() > limit { Err(too_long(self.buffer.len(), limit)) } else { Ok(()) }
    }
}

/// Returns the error of gRPC's own limit, by whose text clients recognise it.
fn too_long(length: usize, limit: usize) -> Status {
    let text = format!("grpc: received message larger than max ({length} vs. {limit})");
    Status::new(Code::ResourceExhausted, text)
}
