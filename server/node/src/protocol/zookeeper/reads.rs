//! Answers reads, and registers the watches that they set.
//!
//! Each read is answered from one published view. A watch is registered only if that view shows
//! every change whose events were sent before, so that no change is lost between the read and the
//! watch; otherwise the read waits for the next view.
//!
//! Not here: when a read is answered (`connection.rs`), permissions (core/tree). Source: ZooKeeper
//! server/FinalRequestProcessor.java; server/DataTree.java `setWatches`.

use std::sync::Arc;

use bytes::{BufMut, BytesMut};
use quorate_common::counters::Op;
use quorate_jute::{
    ClientInfo, MultiResult, Request, Response, SetWatches, WatcherEvent,
    codes::{RECONFIG_DISABLED, SYNC_CONNECTED, add_watch, event, watcher, xid as special},
    put,
};
use quorate_model::{Answer, Code, EventKind, Identity, Read, Stat, WatchKind, WatchMode, Zxid};
use quorate_tree::{Subject, View};

use super::{AdapterServices, codes};
use crate::session::handle::Connection;

/// The name of this module in the log and in `log.level`.
const LOG_TARGET: &str = "quorate_server::protocol::zookeeper::reads";

/// The result of trying to answer a read.
pub(super) enum Tried {
    /// The reply is appended; the code says why, if it is a refusal.
    Answered(Option<Code>),
    /// The read has to be tried again with a view that shows this zxid.
    Later(Zxid),
}

/// The view, and the client that reads from it.
pub(super) struct Reader<'a> {
    pub(super) services: &'a AdapterServices,
    pub(super) connection: &'a Arc<Connection>,
    pub(super) subject: &'a Subject,
    pub(super) view: &'a View,
}

/// Mode and kind of a one-shot data watch.
const DATA: (WatchMode, WatchKind) = (WatchMode::OneShot, WatchKind::Data);
const CHILDREN: (WatchMode, WatchKind) = (WatchMode::OneShot, WatchKind::Children);
/// Mode and kind of a persistent watch; its kind is ignored.
const PERSISTENT: (WatchMode, WatchKind) = (WatchMode::Persistent, WatchKind::Data);
const RECURSIVE: (WatchMode, WatchKind) = (WatchMode::PersistentRecursive, WatchKind::Data);

/// Returns the protocol's number of an event kind.
pub(super) fn event_number(kind: EventKind) -> Option<i32> {
    match kind {
        EventKind::Created => Some(event::CREATED),
        EventKind::Deleted => Some(event::DELETED),
        EventKind::DataChanged => Some(event::DATA_CHANGED),
        EventKind::ChildrenChanged => Some(event::CHILDREN_CHANGED),
        // ZooKeeper has no such events, and its watches don't request them.
        EventKind::AclChanged | EventKind::Emitted => None,
    }
}

/// Returns the operation as which a read is counted.
pub(super) fn op(request: &Request) -> Op {
    match request {
        Request::GetData { .. } => Op::Get,
        Request::Exists { .. } => Op::Exists,
        Request::GetChildren { .. } | Request::GetChildren2 { .. } => Op::Children,
        Request::GetAcl { .. } => Op::GetAcl,
        Request::GetEphemerals { .. } => Op::Ephemerals,
        Request::GetAllChildrenNumber { .. } => Op::CountDescendants,
        Request::MultiRead(_) => Op::MultiRead,
        Request::WhoAmI => Op::WhoAmI,
        // Watches, and requests that are always refused.
        _ => Op::Watch,
    }
}

/// Returns the path of a read.
pub(super) fn path_of(request: &Request) -> &str {
    match request {
        Request::GetData { path, .. }
        | Request::Exists { path, .. }
        | Request::GetChildren { path, .. }
        | Request::GetChildren2 { path, .. }
        | Request::GetAcl { path }
        | Request::GetAllChildrenNumber { path } => path,
        _ => "",
    }
}

/// Appends a notification.
pub(super) fn put_event(out: &mut BytesMut, zxid: i64, kind: i32, path: &str) {
    let event = WatcherEvent { kind, state: SYNC_CONNECTED, path: path.to_owned() };
    codes::put_reply(out, special::NOTIFICATION, zxid, |out| event.encode(out));
}

impl Reader<'_> {
    fn zxid(&self) -> i64 {
        self.view.zxid().as_i64()
    }

    /// Tries to answer a read.
    pub(super) fn answer(&self, xid: i32, request: &Request, out: &mut BytesMut) -> Tried {
        match self.try_answer(xid, request, out) {
            Ok(()) => Tried::Answered(None),
            Err(Unanswered::Later(zxid)) => Tried::Later(zxid),
            Err(Unanswered::Number(error)) => {
                codes::put_error(out, xid, self.zxid(), error);
                Tried::Answered(Some(Code::from_number(error).unwrap_or(Code::Unimplemented)))
            }
        }
    }

    fn try_answer(
        &self,
        xid: i32,
        request: &Request,
        out: &mut BytesMut,
    ) -> Result<(), Unanswered> {
        let zxid = self.zxid();
        let reply = |out: &mut BytesMut, response: Response| {
            codes::put_reply(out, xid, zxid, |out| response.encode(out))
        };

        match request {
            Request::GetData { path, watch } => {
                self.found(path, *watch, DATA)?;
                self.view.with_data(self.subject, znode_path(path), |data, stat| {
                    codes::put_reply(out, xid, zxid, |out| {
                        put::buffer(out, data);
                        put::stat(out, &stat);
                    });
                })?;
            }
            Request::Exists { path, watch } => {
                if path.contains('\0') {
                    return Err(Code::BadArguments.into());
                }
                let stat = self.view.stat(self.subject, znode_path(path));
                if *watch && matches!(stat, Ok(_) | Err(Code::NoNode)) {
                    self.register(path, DATA)?;
                }
                let stat = stat?;
                codes::put_reply(out, xid, zxid, |out| put::stat(out, &stat));
            }
            Request::GetChildren { path, watch } => {
                self.found(path, *watch, CHILDREN)?;
                let (names, _) = self.view.names(self.subject, znode_path(path))?;
                codes::put_reply(out, xid, zxid, |out| put::texts(out, names));
            }
            Request::GetChildren2 { path, watch } => {
                self.found(path, *watch, CHILDREN)?;
                let (names, stat) = self.view.names(self.subject, znode_path(path))?;
                codes::put_reply(out, xid, zxid, |out| {
                    put::texts(out, names);
                    put::stat(out, &stat);
                });
            }
            Request::GetAcl { path } => match self.query(&Read::GetAcl(znode_path(path).into()))? {
                Answer::Acl { acl, stat } => reply(out, Response::Acl { acl, stat }),
                _ => return Err(Code::MarshallingError.into()),
            },
            Request::GetEphemerals { prefix } => match self.query(&Read::Ephemerals("/".into()))? {
                Answer::Ephemerals(mut paths) => {
                    if !matches!(prefix.trim(), "" | "/") {
                        paths.retain(|path| path.starts_with(prefix.as_str()));
                    }
                    reply(out, Response::Names(paths));
                }
                _ => return Err(Code::MarshallingError.into()),
            },
            Request::GetAllChildrenNumber { path } => {
                match self.query(&Read::CountDescendants(znode_path(path).into()))? {
                    Answer::Count(count) => reply(out, Response::Number(count as i32)),
                    _ => return Err(Code::MarshallingError.into()),
                }
            }
            Request::MultiRead(reads) => self.multi_read(xid, reads, out),
            Request::WhoAmI => {
                let clients = self.subject.identities.iter().map(client_info).collect();
                reply(out, Response::Who(clients));
            }
            Request::AddWatch { path, mode } => {
                let persistent = *mode == add_watch::PERSISTENT;
                self.register(path, if persistent { PERSISTENT } else { RECURSIVE })?;
                codes::put_reply(out, xid, zxid, |out| out.put_i32(0));
            }
            Request::CheckWatches { path, kind } => {
                self.check_watches(path, *kind)?;
                codes::put_error(out, xid, zxid, 0);
            }
            Request::RemoveWatches { path, kind } => {
                self.remove_watches(path, *kind)?;
                codes::put_error(out, xid, zxid, 0);
            }
            Request::SetWatches(request) | Request::SetWatches2(request) => {
                self.set_watches(request, out)?;
                codes::put_error(out, xid, zxid, 0);
            }
            Request::Reconfig { .. } => return Err(Unanswered::Number(RECONFIG_DISABLED)),
            // Other requests are not reads, and are handled elsewhere.
            _ => return Err(Code::Unimplemented.into()),
        }
        Ok(())
    }

    /// Appends the reply to a multi-read.
    fn multi_read(&self, xid: i32, reads: &[Request], out: &mut BytesMut) {
        // A write among them ends the list; the results before it are still returned.
        let results: Vec<_> = reads.iter().map_while(|read| self.one_of_many(read)).collect();
        let error = if results.len() == reads.len() { 0 } else { Code::MarshallingError.number() };
        let response = Response::Multi(results);
        codes::put_partial(out, xid, self.zxid(), error, |out| response.encode(out));
    }

    /// Checks that the connection has a watch of this `type` on the path.
    fn check_watches(&self, path: &str, kind: i32) -> Result<(), Unanswered> {
        let watches = self.services.watches.lock();
        let id = self.connection.id;
        if !lists(kind).iter().any(|(mode, kind)| watches.registered(id, path, *mode, *kind)) {
            return Err(Code::NoWatcher.into());
        }
        Ok(())
    }

    /// Removes the connection's watches of this `type` on the path; there must be one.
    fn remove_watches(&self, path: &str, kind: i32) -> Result<(), Unanswered> {
        let mut watches = self.services.watches.lock();
        let id = self.connection.id;
        let removed =
            lists(kind).iter().filter(|(mode, kind)| watches.unregister(id, path, *mode, *kind));
        if removed.count() == 0 {
            return Err(Code::NoWatcher.into());
        }
        Ok(())
    }

    fn query(&self, read: &Read) -> Result<Answer, Unanswered> {
        self.view.query(self.subject, read).map_err(|refusal| refusal.code.into())
    }

    /// Registers the watch of a read, if the client may read the znode and it exists.
    fn found(
        &self,
        path: &str,
        watch: bool,
        list: (WatchMode, WatchKind),
    ) -> Result<(), Unanswered> {
        if watch {
            self.view.stat(self.subject, znode_path(path))?;
            self.register(path, list)?;
        }
        Ok(())
    }

    fn register(&self, path: &str, (mode, kind): (WatchMode, WatchKind)) -> Result<(), Unanswered> {
        let mut watches = self.services.watches.lock();
        let delivered = watches.delivered_up_to();
        let seen = self.view.zxid();
        if delivered > seen {
            return Err(Unanswered::Later(delivered));
        }
        watches.register(self.connection, seen, path, mode, kind).map_err(|error| {
            tracing::warn!(target: LOG_TARGET, peer = %self.connection.peer, "{error}");
            Unanswered::from(error.code)
        })
    }

    /// Sends the events that the client has missed. Paths without one are watched.
    fn set_watches(&self, request: &SetWatches, out: &mut BytesMut) -> Result<(), Unanswered> {
        // Signed, like the client's value: below 0 is before every change.
        let since = request.relative_zxid;
        let mut watches = self.services.watches.lock();
        let delivered = watches.delivered_up_to();
        let seen = self.view.zxid();
        if delivered > seen {
            return Err(Unanswered::Later(delivered));
        }

        let changed = |stat: Option<Stat>, last: fn(&Stat) -> Zxid, kind: i32| match stat {
            None => Some(event::DELETED),
            Some(stat) if last(&stat).as_i64() > since => Some(kind),
            Some(_) => None,
        };

        let mut each = |paths: &[String],
                        list: (WatchMode, WatchKind),
                        missed: &dyn Fn(&str) -> Option<i32>| {
            for path in paths {
                // A client without read permission gets no event for the path, but its watch is
                // registered.
                match missed(path).filter(|_| self.view.may_read(self.subject, znode_path(path))) {
                    Some(kind) => put_event(out, -1, kind, path),
                    None => watches.register(self.connection, seen, path, list.0, list.1)?,
                }
            }
            Ok(())
        };

        let view = self.view;
        let all = each(&request.data, DATA, &|path| {
            changed(view.peek(znode_path(path)), |stat| stat.mzxid, event::DATA_CHANGED)
        })
        .and_then(|()| {
            each(&request.exist, DATA, &|path| view.peek(znode_path(path)).map(|_| event::CREATED))
        })
        .and_then(|()| {
            let missed = |path: &str| {
                changed(view.peek(znode_path(path)), |stat| stat.pzxid, event::CHILDREN_CHANGED)
            };
            each(&request.child, CHILDREN, &missed)
        })
        .and_then(|()| each(&request.persistent, PERSISTENT, &|_| None))
        .and_then(|()| each(&request.recursive, RECURSIVE, &|_| None));

        all.map_err(|error: quorate_common::error::RequestError| {
            tracing::warn!(target: LOG_TARGET, peer = %self.connection.peer, "{error}");
            Unanswered::from(error.code)
        })
    }

    fn one_of_many(&self, read: &Request) -> Option<MultiResult> {
        let result = match read {
            Request::GetData { path, .. } => {
                self.view.with_data(self.subject, znode_path(path), |data, stat| {
                    MultiResult::Data { data: data.map(bytes::Bytes::copy_from_slice), stat }
                })
            }
            Request::GetChildren { path, .. } => self
                .view
                .names(self.subject, znode_path(path))
                .map(|(names, _)| MultiResult::Children(names.map(str::to_owned).collect())),
            _ => return None,
        };
        Some(result.unwrap_or_else(|code| MultiResult::Error(code.number())))
    }
}

/// Returns the path of the znode: the root can also be written as an empty path.
fn znode_path(path: &str) -> &str {
    if path.is_empty() { "/" } else { path }
}

/// Why a read is not answered with a record.
enum Unanswered {
    Later(Zxid),
    Number(i32),
}

impl From<Code> for Unanswered {
    fn from(code: Code) -> Self {
        // The codes of reads all have a number.
        Self::Number(codes::number(code).unwrap_or(Code::Unimplemented.number()))
    }
}

/// Returns the watch lists for a `type` of removeWatches and checkWatches.
fn lists(kind: i32) -> &'static [(WatchMode, WatchKind)] {
    match kind {
        watcher::CHILDREN => &[CHILDREN],
        watcher::DATA => &[DATA],
        watcher::PERSISTENT => &[PERSISTENT],
        watcher::PERSISTENT_RECURSIVE => &[RECURSIVE],
        watcher::ANY => &[DATA, CHILDREN, PERSISTENT, RECURSIVE],
        // Other values don't decode.
        _ => &[],
    }
}

/// Returns an identity without its secret part.
fn client_info(identity: &Identity) -> ClientInfo {
    let user = match identity.scheme.as_str() {
        "digest" => identity.id.split(':').next().unwrap_or_default(),
        "super" => "",
        _ => &identity.id,
    };
    ClientInfo { scheme: identity.scheme.clone(), user: user.to_owned() }
}
