//! Handles requests as they arrive: decodes, checks, and queues or submits them.

use std::{
    pin::Pin,
    sync::atomic::Ordering::Relaxed,
    task::{Context, Poll},
};

use bytes::{Buf, Bytes};
use quorate_common::{audit, auth, error::RequestError};
use quorate_jute::{DecodeError, Reader as Fields, Request, RequestHeader, codes::op, take_frame};
use quorate_model::{Code, Read, Write, Zxid};
use quorate_tree::{View, access::TOKEN};
use tokio::time::{Instant, sleep_until};

use super::{CATCH_UP, Driver, Slot, TRY_AGAIN};
use crate::{
    protocol::zookeeper::{
        Reconfig,
        codes::{self, Form},
    },
    session::tokens,
};

/// The name of this module in the log and in `log.level`.
const LOG_TARGET: &str = "quorate_server::protocol::zookeeper::connection::requests";

impl<'a> Driver<'a> {
    /// Handles the requests in the input.
    pub(super) fn take_requests(&mut self, cx: &mut Context<'_>, view: &View) {
        if let Some(again) = &mut self.again {
            if again.as_mut().poll(cx).is_pending() {
                return;
            }
            self.again = None;
        }

        if let Some((header, body)) = self.postponed.take() {
            self.request(header, body, view, cx);
        }
        if self.input.is_empty() || self.full() {
            return self.wait_again(cx);
        }

        // If a node has had no contact with a leader for a session's timeout, it stops answering
        // that session: on other nodes, the session may have ended and its locks may have new
        // owners.
        let services = &self.service.services;
        if services.reads.reader().contact().age_ms() > self.timeout_ms
            || self.connection.is_expired(services.clock.wall_ms())
        {
            return self.end();
        }

        while !self.full() {
            match take_frame(&mut self.input, self.service.settings.max_buffer_bytes) {
                Ok(None) => break,
                Ok(Some(frame)) => {
                    self.progressed = true;
                    match RequestHeader::decode(&mut Fields::new(&frame)) {
                        Ok(header) => self.request(header, frame, view, cx),
                        Err(_) => return self.end(),
                    }
                }
                Err(error) => {
                    tracing::debug!(
                        target: LOG_TARGET,
                        peer = %self.connection.peer,
                        %error,
                        "connection closed"
                    );
                    return self.end();
                }
            }
        }

        self.wait_again(cx);
    }

    /// Gets the results of `reconfig` requests. Called before the outbox is drained, so that their
    /// events leave before the replies.
    pub(super) fn poll_reconfigs(&mut self, cx: &mut Context<'_>) {
        for slot in &mut self.queue {
            if let Slot::Reconfig { result, done: done @ None, .. } = slot
                && let Poll::Ready(outcome) = Pin::new(result).poll(cx)
            {
                *done = Some(outcome.unwrap_or_else(|_| Err(Code::Closing.into())));
            }
        }
    }

    pub(super) fn reconfig(&mut self, xid: i32, request: Reconfig, cx: &mut Context<'_>) {
        let result = self.service.reconfigure.begin(request);
        self.queue.push_back(Slot::Reconfig { xid, since: Instant::now(), result, done: None });
        self.poll_reconfigs(cx);
    }

    pub(super) fn wait_again(&mut self, cx: &mut Context<'_>) {
        if let Some(again) = &mut self.again {
            // The timer was just set, so this poll only registers the waker.
            let _ = again.as_mut().poll(cx);
        }
    }

    pub(super) fn request(
        &mut self,
        header: RequestHeader,
        frame: Bytes,
        view: &View,
        cx: &mut Context<'_>,
    ) {
        let xid = header.xid;
        self.received += 1;
        self.last_xid = xid;

        let Some(request) = self.decode(&header, &frame, view) else { return };
        match request {
            Request::Ping => {
                self.service.services.expiry.pinged(self.session, self.connection.id, 0)
            }
            Request::Auth { scheme, auth, .. } => {
                if self.queue.is_empty() {
                    if !self.authenticate(xid, &scheme, &auth, view) {
                        self.postponed = Some((header, frame));
                        self.again = Some(Box::pin(sleep_until(Instant::now() + TRY_AGAIN)));
                    }
                } else {
                    // Earlier requests must be answered with the identities that the client had
                    // then.
                    self.postponed = Some((header, frame));
                }
            }
            Request::Sasl { .. } => self.queue_up(Slot::Sasl { xid }, view),
            Request::Sync { path } => {
                self.syncs += 1;
                let reads = &self.service.services.reads;
                reads.submit(
                    self.connection,
                    self.syncs,
                    Read::Sync,
                    false,
                    Zxid(0),
                    Instant::now(),
                );
                self.queue.push_back(Slot::Sync { xid, number: self.syncs, path, done: None });
            }
            Request::Reconfig { joining, leaving, new_members, config }
                if self.service.settings.reconfig_enabled =>
            {
                if self.queue.is_empty() {
                    let identities = self.subject.identities.to_vec();
                    let reconfig = Reconfig {
                        joining,
                        leaving,
                        members: new_members,
                        version: config,
                        identities,
                    };
                    self.reconfig(xid, reconfig, cx);
                } else {
                    // An earlier request may still change the permission for this one.
                    self.postponed = Some((header, frame));
                }
            }
            Request::Create(_)
            | Request::Create2(_)
            | Request::CreateContainer(_)
            | Request::CreateTtl(_)
            | Request::Delete { .. }
            | Request::SetData { .. }
            | Request::SetAcl { .. }
            | Request::Multi(_)
            | Request::CloseSession => match codes::write(request) {
                Ok((write, form)) => self.submit(header, frame, &write, form, view),
                Err(error) => self.queue_up(Slot::Error { xid, error }, view),
            },
            request if self.queue.is_empty() => {
                if !self.try_read(view, xid, &request, None) {
                    self.queue.push_back(Slot::Read { xid, request, since: Instant::now() });
                }
            }
            request => self.queue.push_back(Slot::Read { xid, request, since: Instant::now() }),
        }
    }

    /// Decodes a request. If that fails, queues the error or ends the connection, and returns
    /// `None`.
    fn decode(&mut self, header: &RequestHeader, frame: &Bytes, view: &View) -> Option<Request> {
        /// Size of a request's header, in bytes.
        const HEADER_BYTES: usize = 8;

        let RequestHeader { xid, op } = *header;
        let mut body = frame.clone();
        body.advance(HEADER_BYTES);
        let decoded = match op {
            // Only valid inside a multi; older releases that may differ are not supported.
            op::CHECK => Err(DecodeError::Operation(op)),
            _ => Request::decode(op, &mut Fields::new(&body)),
        };

        match decoded {
            Ok(request) => return Some(request),
            Err(DecodeError::Operation(unknown)) if unknown == op => {
                self.queue_up(Slot::Unknown { xid }, view);
            }
            // An auth without credentials fails.
            Err(DecodeError::Null) if op == op::AUTH => {
                codes::put_error(&mut self.output, xid, 0, Code::AuthFailed.number());
                self.end();
            }
            // If credentials can't be decoded, the connection is closed.
            Err(_) if matches!(op, op::AUTH | op::SASL) => self.end(),
            Err(_) => {
                self.queue_up(Slot::Error { xid, error: Code::MarshallingError.number() }, view);
            }
        }
        None
    }

    /// Queues a request whose answer is ready as soon as it is at the front.
    pub(super) fn queue_up(&mut self, slot: Slot, view: &View) {
        self.queue.push_back(slot);
        if self.queue.len() == 1 {
            self.answer(view);
        }
    }

    pub(super) fn submit(
        &mut self,
        header: RequestHeader,
        frame: Bytes,
        write: &Write,
        form: Form,
        view: &View,
    ) {
        // An earlier read must not show this write, but the view that answers the read may be newer
        // than the write.
        let shows = |slot: &Slot| match slot {
            Slot::Read { request, .. } => codes::shows(request, write),
            _ => false,
        };
        if self.queue.iter().any(shows) {
            self.postponed = Some((header, frame));
            return;
        }

        let seq = self.submitted + 1;
        let proposer = self.service.services.registry.proposer();
        match self.connection.submit(proposer, seq, seq, self.answered, write) {
            Ok(()) => {
                self.submitted = seq;
                self.leaving = matches!(write, Write::CloseSession);
                self.queue.push_back(Slot::Write {
                    xid: header.xid,
                    seq,
                    form,
                    since: Instant::now(),
                    done: None,
                });
            }
            Err(failure) if failure.code == Code::Overloaded => {
                self.postponed = Some((header, frame));
                self.again = Some(Box::pin(sleep_until(Instant::now() + TRY_AGAIN)));
            }
            Err(failure) => {
                self.connection.count_refused(seq, write.into(), &failure);
                match codes::number(failure.code) {
                    Some(error) => self.queue_up(Slot::Error { xid: header.xid, error }, view),
                    None => self.end(),
                }
            }
        }
    }

    /// Looks a token up in the newest state of this node.
    pub(super) fn find_token(
        &self,
        secret: &[u8],
        view: &View,
    ) -> Result<Option<tokens::TokenClient>, RequestError> {
        let services = &self.service.services;
        let newest = services.handle.view(services.handle.zxid());
        tokens::find(
            newest.as_deref().map_or(view, |newest| newest),
            secret,
            services.clock.wall_ms(),
        )
    }

    /// Handles an auth request. Returns `false` if the credential is a token that this node doesn't
    /// know yet.
    pub(super) fn authenticate(
        &mut self,
        xid: i32,
        scheme: &str,
        credential: &[u8],
        view: &View,
    ) -> bool {
        let known = match scheme {
            TOKEN => match self.find_token(credential, view) {
                Ok(Some(known)) => {
                    self.connection.expires_at(known.expires_ms);
                    Ok(known.identity)
                }
                Ok(None) => {
                    let until = *self.token_until.get_or_insert_with(|| Instant::now() + CATCH_UP);
                    if Instant::now() < until {
                        return false;
                    }
                    Err(tokens::unknown_token())
                }
                Err(failure) => Err(failure),
            },
            scheme => auth::of_zookeeper(scheme, credential, self.caller),
        };

        self.token_until = None;
        match known.and_then(|identity| self.connection.authenticate(identity)) {
            Ok(()) => {
                self.subject = self.connection.subject();
                self.service.services.watches.lock().authenticated(self.connection);
                codes::put_error(&mut self.output, xid, 0, 0);
            }
            Err(failure) => {
                tracing::warn!(target: LOG_TARGET, peer = %self.connection.peer, "{failure}");
                self.service.services.registry.meters().auth_failures.fetch_add(1, Relaxed);
                self.connection.audit(
                    audit::Event::AuthFailed,
                    "auth",
                    "",
                    Some(failure.code),
                    Zxid(0),
                );
                codes::put_error(&mut self.output, xid, 0, Code::AuthFailed.number());
                self.end();
            }
        }
        true
    }
}
