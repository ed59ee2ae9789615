//! The requests `get` and `set`, without a trace context.

use bytes::{Bytes, BytesMut};
use prost::{DecodeError, Message};
use quorate_model::{Read, Write, Xid, Zxid};

use super::fields::{
    Fields, Reader, data_size, field_size, from_zigzag, length_key, number_key, number_size, read_first, to_zigzag,
};
use crate::{convert::Op, frame::Decode, v1};

// The fields in session.proto, named after their messages.
const FRAME_REQUESTS: u8 = length_key(2);
const REQUEST_XID: u8 = number_key(1);
const REQUEST_SEQ: u8 = number_key(2);
const REQUEST_WRITE: u8 = length_key(3);
const REQUEST_READ: u8 = length_key(4);
const REQUEST_LOCAL: u8 = number_key(5);
const REQUEST_MIN_ZXID: u8 = number_key(6);
const READ_GET: u8 = length_key(1);
const WRITE_SET: u8 = length_key(3);
const SET_PATH: u8 = length_key(1);
const SET_DATA: u8 = length_key(2);
const SET_VERSION: u8 = number_key(3);

/// The operation of a request that is encoded here.
#[derive(Clone, Copy)]
enum Parts<'a> {
    Get(&'a str),
    Set { path: &'a str, data: Option<&'a [u8]>, version: u64 },
}

impl<'a> Parts<'a> {
    fn of(request: &'a v1::Request) -> Option<Self> {
        match request.op.as_ref().filter(|_| request.trace.is_empty())? {
            v1::request::Op::Read(v1::Read { read: Some(v1::read::Read::Get(path)) }) => Some(Self::Get(path)),
            v1::request::Op::Write(v1::Write {
                write: Some(v1::write::Write::Set(v1::Set { path, data, version })),
            }) if !path.is_empty() => {
                Some(Self::Set { path, data: data.as_ref().map(|data| &data.bytes[..]), version: to_zigzag(*version) })
            }
            _ => None,
        }
    }

    /// Returns the size of the content of `Read.get` or `Write.set`.
    fn size(self) -> usize {
        match self {
            Self::Get(path) => path.len(),
            Self::Set { path, data, version } => field_size(path.len()) + data_size(data) + number_size(version),
        }
    }
}

/// Returns the size of a request whose operation has a content of this size.
fn size_with(request: &v1::Request, content: usize) -> usize {
    let numbers = [request.xid, request.seq, request.local.into(), request.min_zxid];
    numbers.into_iter().map(number_size).sum::<usize>() + field_size(field_size(content))
}

/// Returns the size of an encoded request.
pub fn request_size(request: &v1::Request) -> usize {
    Parts::of(request).map_or_else(|| request.encoded_len(), |parts| size_with(request, parts.size()))
}

/// Appends any request to an encoded `ClientFrame`, so that the request need not be copied into a frame first.
pub fn put_request(request: &v1::Request, out: &mut BytesMut) {
    let Some(parts) = Parts::of(request) else {
        let at = out.len();
        out.resize(at + field_size(request.encoded_len()), FRAME_REQUESTS);
        // A slice takes single bytes faster than a buffer that could grow.
        return request.encode_length_delimited(&mut &mut out[at + 1..]).expect("room was made for it");
    };
    let (content, mut head, mut tail) = (parts.size(), Fields::new(), Fields::new());
    head.length(FRAME_REQUESTS, size_with(request, content));
    head.number(REQUEST_XID, request.xid);
    head.number(REQUEST_SEQ, request.seq);
    match parts {
        Parts::Get(path) => {
            head.length(REQUEST_READ, field_size(content));
            head.length(READ_GET, content);
            out.extend_from_slice(head.bytes());
            out.extend_from_slice(path.as_bytes());
        }
        Parts::Set { path, data, version } => {
            head.length(REQUEST_WRITE, field_size(content));
            head.length(WRITE_SET, content);
            head.length(SET_PATH, path.len());
            let mut before_data = Fields::new();
            before_data.begin_data(SET_DATA, data);
            for part in [head.bytes(), path.as_bytes(), before_data.bytes(), data.unwrap_or_default()] {
                out.extend_from_slice(part);
            }
            tail.number(SET_VERSION, version);
        }
    }
    tail.number(REQUEST_LOCAL, request.local.into());
    tail.number(REQUEST_MIN_ZXID, request.min_zxid);
    out.extend_from_slice(tail.bytes());
}

/// The operation of a frequent request. It is smaller than an [`Op`], so a list of them is cheaper.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FrequentOp(Operation);

#[derive(Clone, Debug, PartialEq, Eq)]
enum Operation {
    Get { path: String, local: bool, min_zxid: Zxid },
    Set { seq: u64, path: String, data: Option<Bytes>, version: i32 },
}

impl From<FrequentOp> for Op {
    #[inline]
    fn from(FrequentOp(operation): FrequentOp) -> Self {
        match operation {
            Operation::Get { path, local, min_zxid } => Self::Read { read: Read::Get(path), local, min_zxid },
            Operation::Set { seq, path, data, version } => {
                Self::Write { seq, write: Write::Set { path, data, version } }
            }
        }
    }
}

/// A decoded `ClientFrame`.
#[derive(Debug, Default, PartialEq)]
pub struct Requested {
    /// The frequent requests at the beginning of the frame.
    pub first_requests: Vec<(Xid, FrequentOp)>,
    /// Everything else, including later requests.
    pub rest: v1::ClientFrame,
}

impl From<v1::ClientFrame> for Requested {
    fn from(rest: v1::ClientFrame) -> Self {
        Self { first_requests: Vec::new(), rest }
    }
}

impl Decode for Requested {
    fn from_bytes(bytes: &[u8]) -> Result<Self, DecodeError> {
        let (first_requests, rest) = read_first(bytes, FRAME_REQUESTS, read_request);
        Ok(Self { first_requests, rest: v1::ClientFrame::decode(rest)? })
    }
}

#[inline]
fn read_request(mut request: Reader<'_>) -> Option<(Xid, FrequentOp)> {
    let (xid, seq) = (Xid(request.number(REQUEST_XID)?), request.number(REQUEST_SEQ)?);
    let operation = if seq == 0 {
        let path = request.field(REQUEST_READ)?.last_field(READ_GET)?;
        let (local, min_zxid) = (request.number(REQUEST_LOCAL)? != 0, Zxid(request.number(REQUEST_MIN_ZXID)?));
        request.end()?;
        Operation::Get { path: path.into_text()?, local, min_zxid }
    } else {
        let mut set = request.last_field(REQUEST_WRITE)?.last_field(WRITE_SET)?;
        let (path, data, version) = (set.field(SET_PATH)?, set.data(SET_DATA)?, from_zigzag(set.number(SET_VERSION)?)?);
        set.end()?;
        Operation::Set { seq, path: path.into_text()?, data, version }
    };
    Some((xid, FrequentOp(operation)))
}
