//! The replies to `get` and `set`.

use bytes::BytesMut;
use prost::{DecodeError, Message};
use quorate_model::{Answer, Reply, SessionId, Stat, Xid, Zxid};

use super::fields::{
    Reader, Writer, data_size, field_size, from_zigzag, length_key, number_key, number_size,
    read_first, to_zigzag,
};
use crate::{
    convert::{Body, Replied},
    frame::Decode,
    v1,
};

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
    let (stat_key, stat, data) = match content {
        Frequent::Node(data, stat) => (NODE_STAT, stat, data),
        Frequent::Set(stat) => (WRITE_REPLY_SET, stat, None),
    };

    let numbers = stat_numbers(stat);
    let stat_size = numbers.into_iter().map(number_size).sum();
    let inner_size = data_size(data) + field_size(stat_size);
    let (body_key, body_size) = match content {
        Frequent::Set(_) => (REPLY_WRITE, inner_size),
        Frequent::Node(..) => (REPLY_READ, field_size(inner_size)),
    };

    let mut reply = Writer::append(
        FRAME_REPLIES,
        number_size(xid) + number_size(zxid) + field_size(body_size),
        out,
    );
    reply.number(REPLY_XID, xid);
    reply.number(REPLY_ZXID, zxid);
    reply.length(body_key, body_size);
    if let Frequent::Node(..) = content {
        reply.length(ANSWER_NODE, inner_size);
        reply.data(NODE_DATA, data);
    }

    reply.length(stat_key, stat_size);
    for (field, number) in (1..).zip(numbers) {
        reply.number(number_key(field), number);
    }
}

fn stat_numbers(stat: &Stat) -> [u64; STAT_FIELDS] {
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

    let [version, cversion, aversion] = [version, cversion, aversion].map(to_zigzag);
    let owner = ephemeral_owner.0;
    let length = data_length.into();
    let children = num_children.into();
    [czxid.0, mzxid.0, pzxid.0, ctime, mtime, version, cversion, aversion, owner, length, children]
}

/// A frequent reply. It is never a refusal.
#[derive(Debug, PartialEq)]
pub struct Answered {
    /// As in [`Replied`].
    pub xid: Xid,
    /// As in [`Replied`].
    pub zxid: Zxid,
    /// The result of the `get` or `set`.
    pub body: Body,
}

impl From<Answered> for Replied {
    fn from(Answered { xid, zxid, body }: Answered) -> Self {
        Self { xid, zxid, result: Ok(body) }
    }
}

/// A decoded `ServerFrame`.
#[derive(Debug, Default, PartialEq)]
pub struct Received {
    /// The frequent replies at the beginning of the frame.
    pub first_replies: Vec<Answered>,
    /// Everything else, including later replies.
    pub rest: v1::ServerFrame,
}

impl Decode for Received {
    fn from_bytes(bytes: &[u8]) -> Result<Self, DecodeError> {
        let (first_replies, rest) = read_first(bytes, FRAME_REPLIES, read_reply);
        Ok(Self { first_replies, rest: v1::ServerFrame::decode(rest)? })
    }
}

#[inline]
fn read_reply(mut reply: Reader<'_>) -> Option<Answered> {
    let xid = Xid(reply.number(REPLY_XID)?);
    let zxid = Zxid(reply.number(REPLY_ZXID)?);
    let body = if reply.is_at(REPLY_WRITE) {
        Body::Write(Reply::Set {
            stat: read_stat(reply.last_field(REPLY_WRITE)?.last_field(WRITE_REPLY_SET)?)?,
        })
    } else {
        let mut node = reply.last_field(REPLY_READ)?.last_field(ANSWER_NODE)?;
        let data = node.data(NODE_DATA)?;
        Body::Read(Answer::Node { data, stat: read_stat(node.last_field(NODE_STAT)?)? })
    };
    Some(Answered { xid, zxid, body })
}

#[inline(always)]
fn read_stat(mut fields: Reader<'_>) -> Option<Stat> {
    let stat = Stat {
        czxid: Zxid(fields.number(number_key(1))?),
        mzxid: Zxid(fields.number(number_key(2))?),
        pzxid: Zxid(fields.number(number_key(3))?),
        ctime: fields.number(number_key(4))?,
        mtime: fields.number(number_key(5))?,
        version: from_zigzag(fields.number(number_key(6))?)?,
        cversion: from_zigzag(fields.number(number_key(7))?)?,
        aversion: from_zigzag(fields.number(number_key(8))?)?,
        ephemeral_owner: SessionId(fields.number(number_key(9))?),
        data_length: fields.number(number_key(10))?.try_into().ok()?,
        num_children: fields.number(number_key(11))?.try_into().ok()?,
    };
    fields.end().map(|()| stat)
}
