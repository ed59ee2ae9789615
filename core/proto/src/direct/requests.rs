//! The requests `get` and `set`, without a trace context.

use bytes::{Bytes, BytesMut};
use prost::{DecodeError, Message};
use quorate_model::{Read, Write, Xid, Zxid};

use super::fields::{
    Reader, Writer, data_size, field_size, from_zigzag, length_key, number_key, number_size,
    read_first, to_zigzag,
};
use crate::{convert::Op, v1};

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

/// The operation of a frequent request. It is much smaller than an [`Op`] or a `v1::Request`. `P`
/// is the type of its path: a node borrows it from the frame.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum FrequentOp<P = String> {
    /// [`Read::Get`].
    Get {
        /// The znode.
        path: P,
        /// As in [`Op::Read`].
        local: bool,
        /// As in [`Op::Read`].
        min_zxid: Zxid,
    },
    /// [`Write::Set`].
    Set {
        /// As in [`Op::Write`].
        seq: u64,
        /// The znode.
        path: P,
        /// Its new data.
        data: Option<Bytes>,
        /// The expected version; -1 for any.
        version: i32,
    },
}

impl FrequentOp {
    /// Appends the request to an encoded `ClientFrame`.
    pub fn put_request(&self, Xid(xid): Xid, out: &mut BytesMut) {
        match self {
            Self::Get { path, local, min_zxid } => {
                let local = u64::from(*local);
                let read_size = field_size(path.len());
                let size = number_size(xid)
                    + field_size(read_size)
                    + number_size(local)
                    + number_size(min_zxid.0);

                let mut request = Writer::append(FRAME_REQUESTS, size, out);
                request.number(REQUEST_XID, xid);
                request.length(REQUEST_READ, read_size);
                request.bytes(READ_GET, path.as_bytes());
                request.number(REQUEST_LOCAL, local);
                request.number(REQUEST_MIN_ZXID, min_zxid.0);
            }
            Self::Set { seq, path, data, version } => {
                let data = data.as_deref();
                let version = to_zigzag(*version);
                let path_size = if path.is_empty() { 0 } else { field_size(path.len()) };
                let set_size = path_size + data_size(data) + number_size(version);
                let size = number_size(xid) + number_size(*seq) + field_size(field_size(set_size));

                let mut request = Writer::append(FRAME_REQUESTS, size, out);
                request.number(REQUEST_XID, xid);
                request.number(REQUEST_SEQ, *seq);
                request.length(REQUEST_WRITE, field_size(set_size));
                request.length(WRITE_SET, set_size);
                if path_size > 0 {
                    request.bytes(SET_PATH, path.as_bytes());
                }
                request.data(SET_DATA, data);
                request.number(SET_VERSION, version);
            }
        }
    }
}

impl TryFrom<Op> for FrequentOp {
    /// An operation that is not frequent.
    type Error = Op;

    #[inline]
    fn try_from(op: Op) -> Result<Self, Op> {
        match op {
            Op::Read { read: Read::Get(path), local, min_zxid } => {
                Ok(Self::Get { path, local, min_zxid })
            }
            Op::Write { seq, write: Write::Set { path, data, version } } => {
                Ok(Self::Set { seq, path, data, version })
            }
            other => Err(other),
        }
    }
}

impl From<FrequentOp<&str>> for Op {
    #[inline]
    fn from(op: FrequentOp<&str>) -> Self {
        match op {
            FrequentOp::Get { path, local, min_zxid } => {
                Self::Read { read: Read::Get(path.into()), local, min_zxid }
            }
            FrequentOp::Set { seq, path, data, version } => {
                Self::Write { seq, write: Write::Set { path: path.into(), data, version } }
            }
        }
    }
}

/// Appends any request to an encoded `ClientFrame`, so that the request need not be copied into a
/// frame first.
pub fn put_request(request: &v1::Request, out: &mut BytesMut) {
    let at = out.len();
    out.resize(at + field_size(request.encoded_len()), FRAME_REQUESTS);
    // A slice takes single bytes faster than a buffer that could grow.
    request.encode_length_delimited(&mut &mut out[at + 1..]).expect("room was made for it");
}

/// A decoded `ClientFrame`.
#[derive(Debug, Default, PartialEq)]
pub struct Requested<'a> {
    /// The frequent requests at the beginning of the frame.
    pub first_requests: Vec<(Xid, FrequentOp<&'a str>)>,
    /// Everything else, including later requests.
    pub rest: v1::ClientFrame,
}

impl From<v1::ClientFrame> for Requested<'_> {
    fn from(rest: v1::ClientFrame) -> Self {
        Self { first_requests: Vec::new(), rest }
    }
}

impl<'a> Requested<'a> {
    /// Decodes the message in a frame.
    ///
    /// Errors: the bytes are not a valid `ClientFrame`.
    pub fn from_bytes(bytes: &'a [u8]) -> Result<Self, DecodeError> {
        let (first_requests, rest) = read_first(bytes, FRAME_REQUESTS, read_request);
        Ok(Self { first_requests, rest: v1::ClientFrame::decode(rest)? })
    }
}

#[inline]
fn read_request(mut request: Reader<'_>) -> Option<(Xid, FrequentOp<&str>)> {
    let xid = Xid(request.number(REQUEST_XID)?);
    let seq = request.number(REQUEST_SEQ)?;
    let op = if seq == 0 {
        let path = request.field(REQUEST_READ)?.last_field(READ_GET)?;
        let local = request.number(REQUEST_LOCAL)? != 0;
        let min_zxid = Zxid(request.number(REQUEST_MIN_ZXID)?);
        request.end()?;
        FrequentOp::Get { path: path.into_text()?, local, min_zxid }
    } else {
        let mut set = request.last_field(REQUEST_WRITE)?.last_field(WRITE_SET)?;
        let path = set.field(SET_PATH)?;
        let data = set.data(SET_DATA)?;
        let version = from_zigzag(set.number(SET_VERSION)?)?;
        set.end()?;
        FrequentOp::Set { seq, path: path.into_text()?, data, version }
    };
    Some((xid, op))
}
