//! Converts model values to messages and back.
//!
//! Every value has a message. A message becomes a value or a [`Malformed`] that names the field. If
//! a message has no counterpart in the model (a request, a reply, a watch), the value is declared
//! here: [`Op`], [`Replied`], [`Order`], [`WatchMessage`]. Values are moved: nothing is copied
//! unless its shape changes. `Bytes` received by gRPC are slices of the receive buffer and keep all
//! of it in memory, so copy them before you store them for long.
//!
//! Not here: limits and the validity of paths, which are checked where a request is admitted. Only
//! numbers that have no value in the model (an unknown mode, permission or code) are refused here.

mod events;
mod reads;
mod writes;

use std::{borrow::Cow, fmt};

use bytes::Bytes;
use quorate_model::{
    Acl, Answer, Code, Event, Identity, Permissions, Read, Refusal, Reply, SessionId, Stat,
    WatchKind, WatchMode, Write, Xid, Zxid,
};

use crate::v1;

pub use events::{decode_event, encode_event};
pub use writes::{Completed, decode_completion, encode_completion};

/// A message that has no meaning in the model.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("malformed message: {field}: {problem}")]
pub struct Malformed {
    /// The message and field, named as in the .proto file.
    pub field: &'static str,
    /// What is wrong with it.
    pub problem: Cow<'static, str>,
}

impl Malformed {
    fn missing(field: &'static str) -> Self {
        Self { field, problem: "is missing, or of a kind that this version does not know".into() }
    }

    fn number(field: &'static str, number: impl fmt::Display) -> Self {
        Self { field, problem: format!("{number} is unknown to this version").into() }
    }

    /// The code of the answer to the peer.
    pub fn code(&self) -> Code {
        Code::MarshallingError
    }
}

impl v1::ServerFrame {
    /// Returns the only frame of a connection that is refused, with the code's own text.
    pub fn goodbye(code: Code) -> Self {
        Self::goodbye_because(code, code.text().into())
    }

    /// Returns the only frame of a connection that is refused, with this message.
    pub fn goodbye_because(code: Code, message: String) -> Self {
        let goodbye = v1::Goodbye { code: code.number(), message, endpoints: Vec::new() };
        Self { goodbye: Some(goodbye), ..Self::default() }
    }
}

/// The operation of a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Op {
    /// A change.
    Write {
        /// Its number within the session: 1, 2, 3 ...
        seq: u64,
        /// The change.
        write: Write,
    },
    /// A read.
    Read {
        /// The read.
        read: Read,
        /// `true`: reads the node's own state; `false`: linearizable.
        local: bool,
        /// The node must have applied this much before it answers.
        min_zxid: Zxid,
    },
}

/// The content of a successful reply.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Body {
    /// The reply to a write.
    Write(Reply),
    /// The answer to a read.
    Read(Answer),
}

/// A refusal, with a detail for users.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Refused {
    /// Code and step.
    pub refusal: Refusal,
    /// Details for users; may be empty.
    pub detail: String,
}

impl<R: Into<Refusal>> From<R> for Refused {
    fn from(refusal: R) -> Self {
        Self { refusal: refusal.into(), detail: String::new() }
    }
}

/// A reply, and the request that it belongs to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Replied {
    /// The request.
    pub xid: Xid,
    /// The zxid of the entry of a write, or of the state that a read shows; 0 if there is neither.
    pub zxid: Zxid,
    /// The result of the request.
    pub result: Result<Body, Refused>,
}

/// A client's order for a watch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Order {
    /// Chosen by the client, unique on its connection.
    pub id: u64,
    /// The znode's path.
    pub path: String,
    /// How long the watch lasts, and whether it includes the znodes below.
    pub mode: WatchMode,
    /// Reports every change after this one; an index of `None` means that all changes of the entry
    /// have been seen. `None`: from now on.
    pub from: Option<(Zxid, Option<u32>)>,
    /// Whether data is wanted, as of delivery.
    pub with_values: bool,
    /// For one-shot watches: which of ZooKeeper's two tables.
    pub kind: WatchKind,
    /// Whether changes of ACLs are reported.
    pub acl_events: bool,
}

/// A message to a watch.
#[derive(Clone, Debug, PartialEq, Eq)]
// Nearly all of them are changes, so a box would cost an allocation for each.
#[allow(clippy::large_enum_variant)]
pub enum WatchMessage {
    /// A change.
    Changed {
        /// The change.
        event: Event,
        /// Data and stat as of delivery, if they were asked for and the znode exists.
        value: Option<(Option<Bytes>, Stat)>,
    },
    /// The watch is armed: every change after this will be reported.
    Established(Zxid),
    /// Changes up to this one may have been missed; the watch continues after it.
    Resync(Zxid),
    /// The watch is over.
    Ended(Code),
    /// No change up to this is missing.
    Progress(Zxid),
}

// ---- secrets ----

impl fmt::Debug for v1::OpenSession {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("OpenSession").field("timeout_ms", &self.timeout_ms).finish_non_exhaustive()
    }
}

impl fmt::Debug for v1::AttachSession {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("AttachSession").field("session", &self.session).finish_non_exhaustive()
    }
}

impl fmt::Debug for v1::CreateTokenReply {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("CreateTokenReply")
            .field("expires_ms", &self.expires_ms)
            .finish_non_exhaustive()
    }
}

impl fmt::Debug for v1::Credential {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Credential").field("scheme", &self.scheme).finish_non_exhaustive()
    }
}

// ---- small parts ----

fn to_data(data: Option<Bytes>) -> Option<v1::Data> {
    data.map(|bytes| v1::Data { bytes })
}

fn data(data: Option<v1::Data>) -> Option<Bytes> {
    data.map(|data| data.bytes)
}

fn stat(stat: Option<v1::Stat>, field: &'static str) -> Result<Stat, Malformed> {
    stat.map(Stat::from).ok_or(Malformed::missing(field))
}

fn code(number: i32, field: &'static str) -> Result<Code, Malformed> {
    Code::from_number(number).ok_or_else(|| Malformed::number(field, number))
}

fn try_convert_all<A, B, E>(from: Vec<A>) -> Result<Vec<B>, E>
where
    B: TryFrom<A, Error = E>,
{
    from.into_iter().map(B::try_from).collect()
}

fn convert_all<A, B: From<A>>(from: Vec<A>) -> Vec<B> {
    from.into_iter().map(B::from).collect()
}

impl From<Stat> for v1::Stat {
    fn from(s: Stat) -> Self {
        Self {
            czxid: s.czxid.0,
            mzxid: s.mzxid.0,
            pzxid: s.pzxid.0,
            ctime: s.ctime,
            mtime: s.mtime,
            version: s.version,
            cversion: s.cversion,
            aversion: s.aversion,
            ephemeral_owner: s.ephemeral_owner.0,
            data_length: s.data_length,
            num_children: s.num_children,
        }
    }
}

impl From<v1::Stat> for Stat {
    fn from(s: v1::Stat) -> Self {
        Self {
            czxid: Zxid(s.czxid),
            mzxid: Zxid(s.mzxid),
            pzxid: Zxid(s.pzxid),
            ctime: s.ctime,
            mtime: s.mtime,
            version: s.version,
            cversion: s.cversion,
            aversion: s.aversion,
            ephemeral_owner: SessionId(s.ephemeral_owner),
            data_length: s.data_length,
            num_children: s.num_children,
        }
    }
}

impl From<Identity> for v1::Identity {
    fn from(identity: Identity) -> Self {
        Self { scheme: identity.scheme, id: identity.id }
    }
}

impl From<v1::Identity> for Identity {
    fn from(identity: v1::Identity) -> Self {
        Self { scheme: identity.scheme, id: identity.id }
    }
}

impl From<Acl> for v1::Acl {
    fn from(acl: Acl) -> Self {
        Self {
            permissions: acl.permissions.0.into(),
            scheme: acl.identity.scheme,
            id: acl.identity.id,
        }
    }
}

impl TryFrom<v1::Acl> for Acl {
    type Error = Malformed;
    fn try_from(acl: v1::Acl) -> Result<Self, Malformed> {
        let permissions = u8::try_from(acl.permissions)
            .ok()
            .map(Permissions)
            .filter(|&set| Permissions::ALL.contains(set))
            .ok_or_else(|| Malformed::number("Acl.permissions", acl.permissions))?;
        Ok(Self { permissions, identity: Identity { scheme: acl.scheme, id: acl.id } })
    }
}

// ---- requests and replies ----

/// Encodes a request.
pub fn encode_request(xid: Xid, op: Op) -> v1::Request {
    let xid = xid.0;
    let trace = Bytes::new();

    match op {
        Op::Write { seq, write } => v1::Request {
            xid,
            seq,
            op: Some(v1::request::Op::Write(write.into())),
            local: false,
            min_zxid: 0,
            trace,
        },
        Op::Read { read, local, min_zxid } => v1::Request {
            xid,
            seq: 0,
            op: Some(v1::request::Op::Read(read.into())),
            local,
            min_zxid: min_zxid.0,
            trace,
        },
    }
}

/// Decodes a request, and returns its xid and operation.
///
/// Errors: the field without a meaning; the caller still has the request's `xid` for the answer.
pub fn decode_request(request: v1::Request) -> Result<(Xid, Op), Malformed> {
    let op = match request.op.ok_or(Malformed::missing("Request.op"))? {
        v1::request::Op::Write(_) if request.seq == 0 => {
            return Err(Malformed {
                field: "Request.seq",
                problem: "a write's number begins with 1".into(),
            });
        }
        v1::request::Op::Write(write) => Op::Write { seq: request.seq, write: write.try_into()? },
        v1::request::Op::Read(read) => Op::Read {
            read: read.try_into()?,
            local: request.local,
            min_zxid: Zxid(request.min_zxid),
        },
    };
    Ok((Xid(request.xid), op))
}

impl From<Replied> for v1::Reply {
    fn from(replied: Replied) -> Self {
        let (error, step, detail, body) = match replied.result {
            Ok(Body::Write(reply)) => {
                (0, 0, String::new(), Some(v1::reply::Body::Write(reply.into())))
            }
            Ok(Body::Read(answer)) => {
                (0, 0, String::new(), Some(v1::reply::Body::Read(answer.into())))
            }
            Err(Refused { refusal, detail }) => {
                // A multi has at most 65,536 steps, so adding 1 to an index never overflows.
                let step = refusal.step.map_or(0, |step| step.saturating_add(1));
                (refusal.code.number(), step, detail, None)
            }
        };
        Self { xid: replied.xid.0, zxid: replied.zxid.0, error, step, detail, body }
    }
}

impl TryFrom<v1::Reply> for Replied {
    type Error = Malformed;
    fn try_from(reply: v1::Reply) -> Result<Self, Malformed> {
        let result = match reply.error {
            0 => Ok(match reply.body.ok_or(Malformed::missing("Reply.body"))? {
                v1::reply::Body::Write(reply) => Body::Write(reply.try_into()?),
                v1::reply::Body::Read(answer) => Body::Read(answer.try_into()?),
            }),
            number => Err(Refused {
                refusal: Refusal {
                    code: code(number, "Reply.error")?,
                    step: reply.step.checked_sub(1),
                },
                detail: reply.detail,
            }),
        };
        Ok(Self { xid: Xid(reply.xid), zxid: Zxid(reply.zxid), result })
    }
}
