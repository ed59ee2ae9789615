//! [`Request`]: the request of a call. It is kept until it is answered, so that it can be sent
//! again.
//!
//! A `get` or a `set` needs no allocation of its own here. Not here: when a request is sent
//! (`calls.rs`).

use bytes::BytesMut;
use quorate_model::{Code, Write, Xid, Zxid};
use quorate_proto::{
    convert::{Op, encode_request},
    direct::{self, FrequentOp},
    v1,
};

use crate::types::trace::TraceParent;

/// A request, before or after it was sent.
pub(crate) enum Request {
    Frequent(Xid, FrequentOp),
    /// Boxed, because it is large, and is moved through several queues.
    Other(Box<v1::Request>),
}

impl From<Op> for Request {
    #[inline]
    fn from(op: Op) -> Self {
        match op.try_into() {
            Ok(frequent) => Self::Frequent(Xid(0), frequent),
            Err(op) => Self::Other(Box::new(encode_request(Xid(0), op))),
        }
    }
}

impl From<Write> for Request {
    fn from(write: Write) -> Self {
        Op::Write { seq: 0, write }.into()
    }
}

impl Request {
    /// Returns a request that belongs to a distributed trace.
    pub(crate) fn traced(op: Op, trace: TraceParent) -> Self {
        Self::Other(Box::new(v1::Request { trace: trace.to_bytes(), ..encode_request(Xid(0), op) }))
    }

    /// Returns its id; 0 before it is sent.
    pub(super) fn xid(&self) -> u64 {
        match self {
            Self::Frequent(xid, _) => xid.0,
            Self::Other(request) => request.xid,
        }
    }

    /// Returns the number of a write that was sent; otherwise 0.
    pub(super) fn seq(&self) -> u64 {
        match self {
            Self::Frequent(_, FrequentOp::Set { seq, .. }) => *seq,
            Self::Frequent(_, FrequentOp::Get { .. }) => 0,
            Self::Other(request) => request.seq,
        }
    }

    /// Sets its id and its number, which is 0 for a read.
    pub(super) fn set_numbers(&mut self, new_xid: u64, new_seq: u64) {
        match self {
            Self::Frequent(Xid(xid), FrequentOp::Set { seq, .. }) => {
                (*xid, *seq) = (new_xid, new_seq)
            }
            Self::Frequent(Xid(xid), FrequentOp::Get { .. }) => *xid = new_xid,
            Self::Other(request) => (request.xid, request.seq) = (new_xid, new_seq),
        }
    }

    pub(super) fn is_write(&self) -> bool {
        match self {
            Self::Frequent(_, op) => matches!(op, FrequentOp::Set { .. }),
            Self::Other(request) => matches!(request.op, Some(v1::request::Op::Write(_))),
        }
    }

    /// Returns its write, unless it is a frequent request or a read.
    fn other_write(&self) -> Option<&v1::write::Write> {
        let Self::Other(request) = self else { return None };
        let Some(v1::request::Op::Write(write)) = &request.op else { return None };
        write.write.as_ref()
    }

    pub(super) fn is_close(&self) -> bool {
        matches!(self.other_write(), Some(v1::write::Write::CloseSession(_)))
    }

    /// Whether it creates an ephemeral znode; for a transaction, in either of its branches.
    pub(super) fn creates_ephemeral(&self) -> bool {
        use v1::{step::Step as S, write::Write as W};
        let is_ephemeral = |create: &v1::Create| create.mode() == v1::CreateMode::Ephemeral;
        let step_creates = |step: &v1::Step| match &step.step {
            Some(S::Create(create) | S::CreateIfAbsent(create)) => is_ephemeral(create),
            _ => false,
        };

        match self.other_write() {
            Some(W::Create(create)) => is_ephemeral(create),
            Some(W::Multi(multi)) => multi.steps.iter().any(step_creates),
            Some(W::Txn(txn)) => txn.then.iter().chain(&txn.or_else).any(step_creates),
            _ => false,
        }
    }

    /// Returns the number of the call that this write cancels.
    pub(super) fn withdraws(&self) -> Option<u64> {
        match self.other_write()? {
            v1::write::Write::Cancel(cancel) => Some(cancel.seq),
            _ => None,
        }
    }

    /// Returns the acknowledgements that it carries, or can carry.
    pub(super) fn acks(&mut self) -> Option<&mut v1::Acks> {
        let Self::Other(request) = self else { return None };
        let Some(v1::request::Op::Write(write)) = &mut request.op else { return None };
        match write.write.as_mut()? {
            v1::write::Write::Call(call) => Some(call.acks.get_or_insert_default()),
            v1::write::Write::Acknowledge(acks) => Some(acks),
            _ => None,
        }
    }

    /// Replaces a write by an empty multi with the same id and number.
    pub(super) fn replace_by_filler(&mut self) {
        let xid = self.xid();
        let seq = self.seq();
        *self = Write::Multi(Vec::new()).into();
        self.set_numbers(xid, seq);
    }

    /// Appends it to a frame. A local read must not show an older state than `last_zxid`, which
    /// this client has seen.
    pub(super) fn put(&mut self, last_zxid: Zxid, out: &mut BytesMut) {
        match self {
            Self::Frequent(xid, op) => {
                if let FrequentOp::Get { local: true, min_zxid, .. } = op {
                    *min_zxid = last_zxid;
                }
                op.put_request(*xid, out);
            }
            Self::Other(request) => {
                if request.local {
                    request.min_zxid = last_zxid.0;
                }
                direct::put_request(request, out);
            }
        }
    }

    /// Returns what a code alone doesn't say about this request; empty where it says enough.
    pub(super) fn explanation(&self, code: Code) -> &'static str {
        use v1::write::Write as W;
        match (code, self.other_write()) {
            (Code::NoNode, Some(W::Create(_))) => "its parent doesn't exist; create that first",
            (Code::BadArguments, Some(W::Delete(_) | W::DeleteTree(_))) => {
                "the root and the system's own znodes can't be deleted"
            }
            _ => "",
        }
    }

    /// Returns the path or the recipe's method that errors of this request name.
    pub(crate) fn about(&self) -> String {
        match self {
            Self::Frequent(_, FrequentOp::Get { path, .. } | FrequentOp::Set { path, .. }) => {
                path.clone()
            }
            Self::Other(request) => first_path(request),
        }
    }
}

/// Returns the path that a request is about; of several, the first.
fn first_path(request: &v1::Request) -> String {
    use v1::{read::Read as R, write::Write as W};

    fn step(step: &v1::Step) -> &str {
        use v1::step::Step as S;
        match &step.step {
            Some(S::Create(create) | S::CreateIfAbsent(create)) => &create.path,
            Some(S::Delete(delete)) => &delete.path,
            Some(S::DeleteIfUnchanged(delete)) => &delete.path,
            Some(S::Set(set)) => &set.path,
            Some(S::Check(check)) => &check.path,
            Some(S::CheckAbsent(path)) => path,
            Some(S::Guard(guard)) => &guard.path,
            Some(S::RaiseCounter(raise)) => &raise.path,
            None => "",
        }
    }

    fn of_read(read: &v1::Read) -> &str {
        match &read.read {
            Some(
                R::Get(path)
                | R::Exists(path)
                | R::GetAcl(path)
                | R::Ephemerals(path)
                | R::CountDescendants(path)
                | R::Quota(path),
            ) => path,
            Some(R::Children(list)) => &list.path,
            Some(R::Multi(multi)) => multi.reads.first().map_or("", of_read),
            Some(R::Query(query)) => &query.instance,
            Some(R::WhoAmI(_) | R::Sync(_)) | None => "",
        }
    }

    let path = match &request.op {
        Some(v1::request::Op::Write(write)) => match &write.write {
            Some(W::Create(create)) => &create.path,
            Some(W::Delete(delete)) => &delete.path,
            Some(W::Set(set)) => &set.path,
            Some(W::SetAcl(set)) => &set.path,
            Some(W::Multi(multi)) => multi.steps.first().map_or("", step),
            Some(W::Txn(txn)) => txn
                .compare
                .first()
                .map(|compare| compare.path.as_str())
                .or_else(|| txn.then.first().map(step))
                .unwrap_or_default(),
            Some(W::DeleteTree(delete)) => &delete.path,
            Some(W::Call(call)) => return format!("{}.{}", call.instance, call.method),
            Some(W::CloseSession(_) | W::Cancel(_) | W::Acknowledge(_)) | None => "",
        },
        Some(v1::request::Op::Read(read)) => of_read(read),
        None => "",
    };
    path.to_owned()
}
