//! The listener of a simulated node, and its answers to clients.

use quorate_model::{Code, NodeId, SessionId, Xid, Zxid};
use quorate_proto::{
    convert::{self, Completed, Op, Refused, Replied, decode_request, encode_completion},
    v1,
};
use quorate_tree::{
    Applied, Body, Origin, OriginReply, SessionNews, Verdict,
    command::{Attach, OpenSession},
};

use super::{Conn, Event, World};
use crate::oracle::Rule;

impl<'a> World<'a> {
    // ---- a node's listener

    pub(super) fn serve(&mut self, conn: usize, frame: v1::ClientFrame) {
        let node = self.conns[conn].node;
        if let Some(hello) = frame.hello {
            let origin = Origin { node: NodeId(node as u64 + 1), ticket: conn as u64 + 1 };
            let hash = |secret: &[u8]| {
                let mut hash = [0; 32];
                hash[..secret.len().min(32)].copy_from_slice(&secret[..secret.len().min(32)]);
                hash
            };

            match hello.kind {
                Some(v1::hello::Kind::Open(open)) => {
                    let mut nonce = [0; 16];
                    nonce.copy_from_slice(&open.nonce[..16]);
                    let open = OpenSession {
                        nonce: u128::from_le_bytes(nonce),
                        secret_hash: hash(&open.secret),
                        timeout_ms: open.timeout_ms,
                        origin,
                    };
                    self.propose(conn, Body::Open(open));
                }
                Some(v1::hello::Kind::Attach(attach)) => {
                    let attach = Attach {
                        session: SessionId(attach.session),
                        secret_hash: hash(&attach.secret),
                        origin,
                    };
                    self.propose(conn, Body::Attach(vec![attach]));
                }
                _ => {}
            }
        }

        let Some(attached) = self.conns[conn].session else { return };
        self.conns[conn].acked = self.conns[conn].acked.max(frame.acked);
        for request in frame.requests {
            let xid = request.xid;
            match decode_request(request) {
                Ok((_, Op::Write { seq, write })) => {
                    self.conns[conn].pending_writes.push_back((seq, xid, write.clone()));
                    self.propose_write(conn, attached, seq, frame.acked, write);
                }
                Ok(_) => {}
                Err(malformed) => self.broken((
                    Rule::Told,
                    format!("a client sent what cannot be read: {malformed}"),
                )),
            }
        }

        if frame.ping != 0 && self.has_leader {
            if let Some(touched) = self.touched.get_mut(&attached.0) {
                touched.1 = self.now;
            }
            self.send(conn, v1::ServerFrame { pong: frame.ping, ..Default::default() });
        }
    }

    pub(super) fn send(&mut self, conn: usize, frame: v1::ServerFrame) {
        let at = (self.now + self.random.between(1, 8)).max(self.conns[conn].down_at);
        self.conns[conn].down_at = at;
        self.at(at, Event::ToClient { conn, frame: Box::new(frame) });
    }

    pub(super) fn goodbye(&mut self, conn: usize, code: Code) {
        self.conns[conn].at_server = false;
        let goodbye = v1::Goodbye { code: code.number(), ..Default::default() };
        self.send(conn, v1::ServerFrame { goodbye: Some(goodbye), ..Default::default() });
    }

    pub(super) fn attached(&self, node: usize, session: SessionId) -> Option<usize> {
        self.conns.iter().rposition(|conn| {
            conn.at_server
                && conn.node == node
                && conn.session.is_some_and(|(attached, _)| attached == session)
        })
    }

    /// Sends the results of an entry to the clients that are connected to a node.
    pub(super) fn deliver(&mut self, node: usize, applied: &Applied) {
        for (origin, reply) in &applied.origins {
            if origin.node != NodeId(node as u64 + 1) {
                continue;
            }
            let conn = (origin.ticket as usize).wrapping_sub(1);
            if self.conns.get(conn).is_none_or(|conn| !conn.at_server || conn.session.is_some()) {
                continue;
            }

            match reply {
                OriginReply::Opened { session, generation, timeout_ms, last_seq }
                | OriginReply::Attached { session, generation, timeout_ms, last_seq } => {
                    self.conns[conn].session = Some((*session, *generation));
                    let welcome = v1::Welcome {
                        session: session.0,
                        generation: *generation,
                        timeout_ms: *timeout_ms,
                        last_seq: *last_seq,
                        zxid: applied.zxid.0,
                        node: node as u64 + 1,
                        ..Default::default()
                    };
                    self.send(
                        conn,
                        v1::ServerFrame { welcome: Some(welcome), ..Default::default() },
                    );
                    self.resend_unacknowledged(conn);
                }
                OriginReply::Refused(code) => self.goodbye(conn, *code),
                _ => {}
            }
        }

        if let Some((session, seq, verdict)) = &applied.reply
            && let Some(conn) = self.attached(node, *session)
        {
            self.reply(conn, *seq, verdict);
        }

        for (session, seq, zxid, answer) in &applied.completions {
            if let Some(conn) = self.attached(node, *session) {
                let completed = Completed { seq: *seq, zxid: *zxid, answer: answer.clone() };
                self.send(
                    conn,
                    v1::ServerFrame {
                        completions: vec![encode_completion(completed)],
                        ..Default::default()
                    },
                );
            }
        }

        for (session, notice) in &applied.notices {
            if let Some(conn) = self.attached(node, *session) {
                self.send(
                    conn,
                    v1::ServerFrame { notices: vec![notice.clone().into()], ..Default::default() },
                );
            }
        }

        for news in &applied.sessions {
            match *news {
                SessionNews::Attached { session, generation, .. } => {
                    let old = |conn: &Conn| {
                        conn.at_server
                            && conn.node == node
                            && conn
                                .session
                                .is_some_and(|(id, known)| id == session && known < generation)
                    };
                    let outdated: Vec<usize> =
                        (0..self.conns.len()).filter(|&conn| old(&self.conns[conn])).collect();
                    outdated.into_iter().for_each(|conn| self.goodbye(conn, Code::SessionMoved));
                }
                SessionNews::Ended { session, expired } => {
                    if let Some(conn) = self.attached(node, session).filter(|_| expired) {
                        self.goodbye(conn, Code::SessionExpired);
                    }
                }
            }
        }
    }

    /// Sends answers and notices again that the client hasn't acknowledged.
    pub(super) fn resend_unacknowledged(&mut self, conn: usize) {
        let Some((session, _)) = self.conns[conn].session else { return };
        let state = &self.nodes[self.conns[conn].node].state;
        let completed = |(seq, zxid, answer): (u64, Zxid, &quorate_model::CallAnswer)| {
            encode_completion(Completed { seq, zxid, answer: answer.clone() })
        };
        let completions: Vec<_> = state.answered(session).map(completed).collect();
        let notices: Vec<v1::Notice> = state.notices(session).map(Into::into).collect();
        if !completions.is_empty() || !notices.is_empty() {
            self.send(conn, v1::ServerFrame { completions, notices, ..Default::default() });
        }
    }

    pub(super) fn reply(&mut self, conn: usize, seq: u64, verdict: &Verdict) {
        let Some(at) = self.conns[conn].pending_writes.iter().position(|(other, ..)| *other == seq)
        else {
            return;
        };

        let xid = Xid(self.conns[conn].pending_writes[at].1);
        let replied = match verdict {
            Verdict::Answered { zxid, result } => {
                let result = result.clone().map(convert::Body::Write).map_err(Refused::from);
                Replied { xid, zxid: *zxid, result }
            }
            Verdict::Ignored(Code::OutOfOrder) => return,
            Verdict::Ignored(code @ (Code::SessionExpired | Code::SessionMoved)) => {
                return self.goodbye(conn, *code);
            }
            Verdict::Ignored(code) => {
                Replied { xid, zxid: Zxid(0), result: Err(Refused::from(*code)) }
            }
        };

        self.conns[conn].pending_writes.remove(at);
        self.send(conn, v1::ServerFrame { replies: vec![replied.into()], ..Default::default() });
    }
}
