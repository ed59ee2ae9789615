//! Sends replies in the order of their requests, and notifications before any reply that shows what
//! they report.

use std::{
    mem::{self},
    time::Duration,
};

use quorate_common::{audit, counters::Outcome};
use quorate_jute::{Request, Response, codes::xid as special};
use quorate_model::{Code, EventKind, path::parent_of};
use quorate_tree::{View, config::CONFIG_PATH};
use tokio::time::Instant;

use super::{Driver, OUTPUT_HIGH_BYTES, Slot};
use crate::{
    protocol::zookeeper::{
        codes,
        reads::{self, Reader, Tried, event_number, put_event},
    },
    session::outbox::{Out, WatchMessage},
};

/// The name of this module in the log and in `log.level`.
const LOG_TARGET: &str = "quorate_server::protocol::zookeeper::connection::replies";

impl<'a> Driver<'a> {
    /// Whether there is work that nothing else will wake this task for.
    pub(super) fn answerable(&self) -> bool {
        let front = self.queue.front().is_some_and(|front| match front {
            Slot::Write { done, .. } => done.is_some(),
            Slot::Sync { done, .. } => done.is_some(),
            Slot::Reconfig { done, .. } => done.is_some(),
            Slot::Read { .. } => !self.stalled,
            Slot::Error { .. } | Slot::Sasl { .. } | Slot::Unknown { .. } => true,
        });

        let frame = !self.full()
            && self.input.first_chunk::<4>().is_some_and(|length| {
                usize::try_from(i32::from_be_bytes(*length))
                    .is_ok_and(|length| self.input.len() >= 4 + length)
            });
        front || frame
    }

    pub(super) fn handle_message(&mut self, out: Out) {
        match out {
            Out::Written { xid: number, zxid, result, .. } => {
                self.answered = number;
                let waiting = self.queue.iter_mut().find_map(|slot| match slot {
                    Slot::Write { seq, done, .. } if *seq == number => Some(done),
                    _ => None,
                });
                if let Some(done) = waiting {
                    *done = Some((zxid, result));
                }
                // Written before the events that follow in the outbox.
                self.answer_writes();
            }
            Out::Answered { xid: answered, zxid, result, .. } => {
                let waiting = self.queue.iter_mut().find_map(|slot| match slot {
                    Slot::Sync { number, done, .. } if *number == answered => Some(done),
                    _ => None,
                });
                if let Some(done) = waiting {
                    *done = Some((zxid, result.err().map(|refusal| refusal.code)));
                }
            }
            Out::Watch { message: WatchMessage::Changed { change, kind, .. }, .. } => {
                self.floor = self.floor.max(change.zxid);
                let path = match kind {
                    EventKind::ChildrenChanged => parent_of(&change.path).unwrap_or("/"),
                    _ => &change.path,
                };
                if let Some(number) = event_number(kind) {
                    self.notified += 1;
                    put_event(&mut self.output, change.zxid.as_i64(), number, path);
                }
            }
            // A ZooKeeper connection asks for none of these messages.
            Out::Nodes(_)
            | Out::Watch { .. }
            | Out::Completed { .. }
            | Out::Notice(_)
            | Out::Echo => {}
            Out::Pong(_) => {
                let zxid = self.floor.max(self.applied);
                self.floor = zxid;
                codes::put_error(&mut self.output, special::PING, zxid.as_i64(), 0);
            }
            Out::Goodbye { .. } => self.ending = true,
        }
    }

    /// Answers requests from the front of the queue, as far as possible.
    pub(super) fn answer(&mut self, view: &View) {
        while self.pending() < OUTPUT_HIGH_BYTES {
            let Some(front) = self.queue.front_mut() else { return };
            match front {
                Slot::Write { done: None, .. }
                | Slot::Sync { done: None, .. }
                | Slot::Reconfig { done: None, .. } => {
                    return;
                }
                Slot::Write { done: Some(_), .. } => {
                    self.answer_writes();
                    if self.ending {
                        return;
                    }
                    continue;
                }
                Slot::Sync { xid, path, done: Some((zxid, code)), .. } => match code {
                    None => {
                        self.floor = self.floor.max(*zxid);
                        let response = Response::Path(path.take());
                        codes::put_reply(&mut self.output, *xid, self.floor.as_i64(), |out| {
                            response.encode(out)
                        });
                    }
                    // There was no quorum: the client tries another server.
                    Some(_) => return self.end(),
                },
                Slot::Reconfig { xid, since, done: Some(done), .. } => match done {
                    // The reply has ZooKeeper's form: the new data of the configuration znode.
                    Ok(zxid) => {
                        self.floor = self.floor.max(*zxid);
                        let request = Request::GetData { path: CONFIG_PATH.into(), watch: false };
                        *front = Slot::Read { xid: *xid, request, since: *since };
                        continue;
                    }
                    Err(failure) => {
                        tracing::info!(
                            target: LOG_TARGET,
                            peer = %self.connection.peer,
                            reason = %failure,
                            "reconfig refused"
                        );
                        let Some(error) = codes::number(failure.code) else { return self.end() };
                        let zxid = self.floor.max(self.applied);
                        codes::put_error(&mut self.output, *xid, zxid.as_i64(), error);
                    }
                },
                // The client gets no more events, and the view may show changes without theirs: it
                // would assume that it has them.
                Slot::Read { .. } if self.ending => return self.end(),
                Slot::Read { xid, request, since } => {
                    let xid = *xid;
                    let since = *since;
                    let request = mem::replace(request, Request::Ping);
                    match self.try_read(view, xid, &request, Some(since)) {
                        true if self.ending => return,
                        true => {}
                        false => {
                            if let Some(Slot::Read { request: waiting, .. }) =
                                self.queue.front_mut()
                            {
                                *waiting = request;
                            }
                            return;
                        }
                    }
                }
                Slot::Error { xid, error } => {
                    let zxid = self.floor.max(self.applied);
                    codes::put_error(&mut self.output, *xid, zxid.as_i64(), *error);
                }
                Slot::Sasl { xid } => {
                    let response = Response::Token(None);
                    codes::put_reply(&mut self.output, *xid, 0, |out| response.encode(out));
                }
                Slot::Unknown { xid } => {
                    codes::put_error(&mut self.output, *xid, -1, Code::Unimplemented.number());
                    return self.end();
                }
            }

            self.queue.pop_front();
        }
    }

    /// Answers the writes at the front of the queue that were applied.
    pub(super) fn answer_writes(&mut self) {
        while let Some(Slot::Write { xid, form, since, done, .. }) = self.queue.front_mut() {
            let Some((zxid, result)) = done.take() else { return };
            self.latency.add(since.elapsed());
            // An earlier read may have shown a newer state than that of the write.
            self.floor = self.floor.max(zxid);
            if !codes::put_written(&mut self.output, *xid, self.floor.as_i64(), form, result) {
                return self.end();
            }
            self.queue.pop_front();
        }
    }

    /// Answers the read at the front of the queue. Returns `false` if it has to wait for a newer
    /// view.
    ///
    /// `since`: when it arrived; `None` if it has just arrived.
    pub(super) fn try_read(
        &mut self,
        view: &View,
        xid: i32,
        request: &Request,
        since: Option<Instant>,
    ) -> bool {
        // Then the next applied entries end with a new view.
        self.service.services.handle.want_view();
        self.required_zxid = self.floor.max(self.applied);
        if view.zxid() < self.required_zxid {
            self.stalled = true;
            return false;
        }

        let reader = Reader {
            services: &self.service.services,
            connection: self.connection,
            subject: &self.subject,
            view,
        };
        match reader.answer(xid, request, &mut self.output) {
            Tried::Answered(refused) => {
                let took = since.map_or(Duration::ZERO, |since| since.elapsed());
                let outcome = if refused.is_some() { Outcome::Refused } else { Outcome::Done };
                self.latency.add(took);
                let op = reads::op(request);
                self.connection.ended(
                    u64::from(xid as u32),
                    view.zxid(),
                    op,
                    outcome,
                    refused,
                    took,
                );

                if refused == Some(Code::NoAuth) {
                    let path = reads::path_of(request);
                    self.connection.audit(
                        audit::Event::Denied,
                        op.label(),
                        path,
                        refused,
                        view.zxid(),
                    );
                }
                self.floor = view.zxid();
                true
            }
            Tried::Later(zxid) => {
                self.floor = self.floor.max(zxid);
                self.required_zxid = self.floor;
                self.stalled = true;
                false
            }
        }
    }

    /// Sends no more answers; what is already in the output is still written.
    pub(super) fn end(&mut self) {
        self.ending = true;
        self.queue.clear();
        self.postponed = None;
    }
}
