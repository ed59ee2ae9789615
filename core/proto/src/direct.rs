//! Encodes and decodes the two most frequent replies, to `get` and to `set`, without the generated messages.
//!
//! Generated code builds four nested messages for each of them, and computes their sizes again on each level. The bytes
//! are the same here. Whatever differs from what [`put_reply`] writes is left to the generated code, so it alone decides
//! what is malformed. Not here: all other replies (`convert.rs`).

use bytes::{Bytes, BytesMut};
use prost::{DecodeError, Message};
use quorate_model::{Answer, Reply, SessionId, Stat, Xid, Zxid};

use crate::{
    convert::{Body, Replied},
    frame::Decode,
    v1,
};

/// Returns the key of a field that is a number.
const fn number_key(field: u8) -> u8 {
    field << 3
}

/// Returns the key of a field that begins with its length.
const fn length_key(field: u8) -> u8 {
    field << 3 | 2
}

// The fields in session.proto, named after their messages.
const FRAME_REPLIES: u8 = length_key(2);
const REPLY_XID: u8 = number_key(1);
const REPLY_ZXID: u8 = number_key(2);
const REPLY_WRITE: u8 = length_key(6);
const REPLY_READ: u8 = length_key(7);
const WRITE_REPLY_SET: u8 = length_key(3);
const ANSWER_NODE: u8 = length_key(1);
const NODE_DATA: u8 = length_key(1);
const NODE_STAT: u8 = length_key(2);
const DATA_BYTES: u8 = length_key(1);

/// Number of fields of a stat. They are numbered from 1.
const STAT_FIELDS: usize = 11;

/// The content of a frequent reply.
#[derive(Clone, Copy, Debug)]
pub enum Frequent<'a> {
    /// The data and the stat of a znode that was read.
    Node(Option<&'a [u8]>, &'a Stat),
    /// The stat of a znode that was set.
    Set(&'a Stat),
}

/// Appends a reply to an encoded `ServerFrame`.
pub fn put_reply(Xid(xid): Xid, Zxid(zxid): Zxid, content: Frequent<'_>, out: &mut BytesMut) {
    let (Frequent::Node(_, stat) | Frequent::Set(stat)) = content;
    let mut tail = Fields::new();
    // A stat is shorter than 128 bytes, so its length takes one byte, which is set afterwards.
    tail.length(if matches!(content, Frequent::Set(_)) { WRITE_REPLY_SET } else { NODE_STAT }, 0);
    for (field, number) in (1..).zip(stat_numbers(stat)) {
        tail.number(number_key(field), number);
    }
    tail.bytes[1] = (tail.end - 2) as u8;

    let mut head = Fields::new();
    let mut begin_reply = |key: u8, body: usize| {
        head.length(FRAME_REPLIES, number_size(xid) + number_size(zxid) + field_size(body));
        head.number(REPLY_XID, xid);
        head.number(REPLY_ZXID, zxid);
        head.length(key, body);
    };
    let mut value = &[][..];
    match content {
        Frequent::Set(_) => begin_reply(REPLY_WRITE, tail.end),
        Frequent::Node(data, _) => {
            value = data.unwrap_or_default();
            let data_size = data.map(|data| if data.is_empty() { 0 } else { field_size(data.len()) });
            let node_size = data_size.map_or(0, field_size) + tail.end;
            begin_reply(REPLY_READ, field_size(node_size));
            head.length(ANSWER_NODE, node_size);
            if let Some(size) = data_size {
                head.length(NODE_DATA, size);
            }
            if !value.is_empty() {
                head.length(DATA_BYTES, value.len());
            }
        }
    }
    out.extend_from_slice(&head.bytes[..head.end]);
    out.extend_from_slice(value);
    out.extend_from_slice(&tail.bytes[..tail.end]);
}

fn stat_numbers(stat: &Stat) -> [u64; STAT_FIELDS] {
    let zigzag = |number: i32| u64::from(((number << 1) ^ (number >> 31)).cast_unsigned());
    let Stat {
        czxid,
        mzxid,
        pzxid,
        ctime,
        mtime,
        version,
        cversion,
        aversion,
        ephemeral_owner,
        data_length,
        num_children,
    } = *stat;
    let [version, cversion, aversion] = [version, cversion, aversion].map(zigzag);
    let (owner, length, children) = (ephemeral_owner.0, data_length.into(), num_children.into());
    [czxid.0, mzxid.0, pzxid.0, ctime, mtime, version, cversion, aversion, owner, length, children]
}

fn varint_size(number: u64) -> usize {
    (number | 1).ilog2() as usize / 7 + 1
}

/// Returns the size of a field with this number.
fn number_size(number: u64) -> usize {
    if number == 0 { 0 } else { 1 + varint_size(number) }
}

/// Returns the size of a field whose content has this size.
fn field_size(content: usize) -> usize {
    1 + varint_size(content as u64) + content
}

/// Encoded fields, on the stack. There is room for a stat with its key and length.
struct Fields {
    bytes: [u8; 128],
    end: usize,
}

impl Fields {
    fn new() -> Self {
        Self { bytes: [0; 128], end: 0 }
    }

    #[inline]
    fn put(&mut self, key: u8, mut number: u64) {
        self.bytes[self.end] = key;
        let mut at = self.end + 1;
        while number >= 0x80 {
            self.bytes[at] = number as u8 | 0x80;
            (at, number) = (at + 1, number >> 7);
        }
        self.bytes[at] = number as u8;
        self.end = at + 1;
    }

    /// Adds a number. Protobuf leaves out zeros.
    fn number(&mut self, key: u8, number: u64) {
        if number != 0 {
            self.put(key, number);
        }
    }

    fn length(&mut self, key: u8, length: usize) {
        self.put(key, length as u64);
    }
}

/// A decoded `ServerFrame`.
#[derive(Debug, Default, PartialEq)]
pub struct Received {
    /// The frequent replies at the beginning of the frame.
    pub first_replies: Vec<Replied>,
    /// Everything else, including later replies.
    pub rest: v1::ServerFrame,
}

impl From<v1::ServerFrame> for Received {
    fn from(rest: v1::ServerFrame) -> Self {
        Self { first_replies: Vec::new(), rest }
    }
}

impl Decode for Received {
    fn from_bytes(mut bytes: &[u8]) -> Result<Self, DecodeError> {
        let (mut first_replies, mut reader) = (Vec::new(), Reader(bytes));
        while let Some(reply) = reader.field(FRAME_REPLIES).and_then(read_reply) {
            if first_replies.is_empty() {
                // Replies in a frame tend to have the same size. A wrong estimate must not take much memory.
                first_replies.reserve((bytes.len() / (bytes.len() - reader.0.len()) + 1).min(256));
            }
            first_replies.push(reply);
            bytes = reader.0;
        }
        Ok(Self { first_replies, rest: v1::ServerFrame::decode(bytes)? })
    }
}

fn read_reply(mut reply: Reader<'_>) -> Option<Replied> {
    let (xid, zxid) = (Xid(reply.number(REPLY_XID)?), Zxid(reply.number(REPLY_ZXID)?));
    let body = if reply.is_at(REPLY_WRITE) {
        Body::Write(Reply::Set { stat: read_stat(reply.last_field(REPLY_WRITE)?.last_field(WRITE_REPLY_SET)?)? })
    } else {
        let mut node = reply.last_field(REPLY_READ)?.last_field(ANSWER_NODE)?;
        let mut data = None;
        if node.is_at(NODE_DATA) {
            data = Some(match node.field(NODE_DATA)? {
                Reader([]) => Bytes::new(),
                field => Bytes::copy_from_slice(field.last_field(DATA_BYTES)?.0),
            });
        }
        Body::Read(Answer::Node { data, stat: read_stat(node.last_field(NODE_STAT)?)? })
    };
    Some(Replied { xid, zxid, result: Ok(body) })
}

fn read_stat(mut fields: Reader<'_>) -> Option<Stat> {
    let mut number = |field| fields.number(number_key(field));
    let signed = |zigzag: u64| u32::try_from(zigzag).ok().map(|n| (n >> 1).cast_signed() ^ -(n & 1).cast_signed());
    let stat = Stat {
        czxid: Zxid(number(1)?),
        mzxid: Zxid(number(2)?),
        pzxid: Zxid(number(3)?),
        ctime: number(4)?,
        mtime: number(5)?,
        version: signed(number(6)?)?,
        cversion: signed(number(7)?)?,
        aversion: signed(number(8)?)?,
        ephemeral_owner: SessionId(number(9)?),
        data_length: number(10)?.try_into().ok()?,
        num_children: number(11)?.try_into().ok()?,
    };
    fields.0.is_empty().then_some(stat)
}

/// Reads fields in the expected order. `None`: the bytes are something else.
struct Reader<'a>(&'a [u8]);

impl Reader<'_> {
    fn is_at(&self, key: u8) -> bool {
        self.0.first() == Some(&key)
    }

    /// Reads the number after the next key. It has at most 63 bits, so it can't overflow.
    #[inline]
    fn varint(&mut self) -> Option<u64> {
        let mut number = 0;
        for at in 0..9 {
            let byte = *self.0.get(1 + at)?;
            number |= u64::from(byte & 0x7f) << (7 * at);
            if byte < 0x80 {
                self.0 = &self.0[2 + at..];
                return Some(number);
            }
        }
        None
    }

    /// Reads a number; 0 if another field is next.
    #[inline]
    fn number(&mut self, key: u8) -> Option<u64> {
        if self.is_at(key) { self.varint() } else { Some(0) }
    }

    fn field(&mut self, key: u8) -> Option<Self> {
        let length = self.is_at(key).then(|| self.varint())??;
        let (content, rest) = self.0.split_at_checked(length.try_into().ok()?)?;
        self.0 = rest;
        Some(Self(content))
    }

    fn last_field(mut self, key: u8) -> Option<Self> {
        self.field(key).filter(|_| self.0.is_empty())
    }
}

/// Appends a request to an encoded `ClientFrame`, so that the request need not be copied into a frame first.
pub fn put_request(request: &v1::Request, out: &mut BytesMut) {
    const FRAME_REQUESTS: u8 = length_key(2);
    let at = out.len();
    out.resize(at + field_size(request.encoded_len()), FRAME_REQUESTS);
    // A slice takes single bytes faster than a buffer that could grow.
    request.encode_length_delimited(&mut &mut out[at + 1..]).expect("room was made for it");
}
