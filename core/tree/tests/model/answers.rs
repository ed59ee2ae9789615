//! The naive model's answers to commands and reads.

use std::{collections::BTreeMap, sync::Arc};

use bytes::Bytes;
use quorate_model::{Answer, ChildEntry, Code, Identity, Read, Refusal, SessionId, Stat};
use quorate_tree::{
    Applied, Body, Command, OriginReply, State, Subject, Verdict,
    command::{Attach, OpenSession},
    generate::Entry,
};

use super::{ADMIN, Client, Lifetime, Model, READ, attached, below, may};

impl Model {
    pub(super) fn apply(&mut self, entry: &Entry) -> Applied {
        self.zxid = entry.zxid;
        let mut applied = Applied { zxid: entry.zxid, ..Applied::default() };
        let Some(Command { stamp, body }) = &entry.command else { return applied };
        self.wall = self.wall.max(stamp.wall_ms);
        self.tick = self.tick.max(stamp.tick_ms);

        match body {
            Body::Write { caller, write } => {
                let verdict = self.numbered(caller, write, &mut applied);
                applied.reply = Some((caller.session, caller.seq, verdict));
            }
            Body::Open(open) => {
                let reply = self.open(open, &mut applied);
                applied.origins.push((open.origin, reply));
            }
            Body::Attach(list) => {
                for attach in list {
                    let reply = self.attach(attach, &mut applied);
                    applied.origins.push((attach.origin, reply));
                }
            }
            Body::Expire { term, sessions } if *term == entry.term => {
                let current = |(id, generation): &&(SessionId, u32)| {
                    self.clients.get(id).is_some_and(|client| client.generation == *generation)
                };
                let ending: Vec<SessionId> =
                    sessions.iter().filter(current).map(|(id, _)| *id).collect();
                for id in ending {
                    self.end(id, true, &mut applied);
                    self.remove_ephemerals(id);
                }
            }
            Body::Expire { .. } => {}
            Body::Kill { session, origin } => {
                let known = self.clients.contains_key(session);
                self.end(*session, true, &mut applied);
                self.remove_ephemerals(*session);
                let reply = if known {
                    OriginReply::Done
                } else {
                    OriginReply::Refused(Code::SessionExpired)
                };
                applied.origins.push((*origin, reply));
            }
            Body::Reap(paths) => {
                for path in paths {
                    if self.due(path) {
                        self.remove(path);
                    }
                }
            }
            Body::Tick => {}
            Body::SetFeature { level, origin } => {
                let raised = *level > self.feature;
                self.feature = self.feature.max(*level);
                let reply = if raised {
                    OriginReply::Done
                } else {
                    OriginReply::Refused(Code::BadArguments)
                };
                applied.origins.push((*origin, reply));
            }
            Body::Init { cluster, .. } => self.cluster = self.cluster.or(Some(*cluster)),
            Body::Wake => {}
            Body::Recipe { .. } => panic!("the model has no recipes"),
            // `grants.rs` tests this with a model of its own.
            Body::Access { .. } | Body::Keys { .. } => panic!("the generator creates none"),
            Body::Config { servers, origin } => {
                let known = self.feature >= 2;
                if known {
                    self.configure(servers);
                }
                let reply = if known {
                    OriginReply::Done
                } else {
                    OriginReply::Refused(Code::Unimplemented)
                };
                applied.origins.push((*origin, reply));
            }
        }

        applied.changes = std::mem::take(&mut self.changes).into_iter().map(Arc::new).collect();
        applied
    }

    fn open(&mut self, open: &OpenSession, applied: &mut Applied) -> OriginReply {
        let known =
            self.clients.iter().find(|(_, client)| client.nonce == open.nonce).map(|(id, _)| *id);

        match known {
            Some(id) if self.clients[&id].secret_hash != open.secret_hash => {
                OriginReply::Refused(Code::AuthFailed)
            }
            None if !(1_000..=300_000).contains(&open.timeout_ms) => {
                OriginReply::Refused(Code::BadArguments)
            }
            _ => {
                let id = known.unwrap_or(SessionId(self.zxid.0));
                if known.is_none() {
                    let client = Client {
                        generation: 1,
                        timeout_ms: open.timeout_ms,
                        node: open.origin.node,
                        ticket: 0,
                        nonce: open.nonce,
                        secret_hash: open.secret_hash,
                        last_seq: 0,
                        answers: BTreeMap::new(),
                    };
                    applied.sessions.push(attached(id, &client));
                    self.clients.insert(id, client);
                }

                let Client { generation, timeout_ms, last_seq, .. } = self.clients[&id];
                OriginReply::Opened { session: id, generation, timeout_ms, last_seq }
            }
        }
    }

    fn attach(&mut self, attach: &Attach, applied: &mut Applied) -> OriginReply {
        match self.clients.get_mut(&attach.session) {
            None => OriginReply::Refused(Code::SessionExpired),
            Some(client) if client.secret_hash != attach.secret_hash => {
                OriginReply::Refused(Code::AuthFailed)
            }
            Some(client) => {
                let repeated = client.ticket != 0
                    && (client.node, client.ticket) == (attach.origin.node, attach.origin.ticket);
                if !repeated {
                    client.generation += 1;
                    (client.node, client.ticket) = (attach.origin.node, attach.origin.ticket);
                    applied.sessions.push(attached(attach.session, client));
                }

                let Client { generation, timeout_ms, last_seq, .. } = *client;
                OriginReply::Attached { session: attach.session, generation, timeout_ms, last_seq }
            }
        }
    }

    // Reads.

    /// Data and stat as readers see them: a `zookeeper_stats` node shows the current usage.
    pub(super) fn data_and_stat(&self, path: &str) -> (Option<Bytes>, Stat) {
        let mut stat = self.stat(path);
        let counted = path
            .strip_prefix("/zookeeper/quota")
            .and_then(|rest| rest.strip_suffix("/zookeeper_stats"));
        match counted.filter(|counted| self.limits(counted).is_some()) {
            Some(counted) => {
                let (count, bytes) = self.usage(counted);
                let text = format!("count={count},bytes={bytes}");
                stat.data_length = text.len() as u32;
                (Some(Bytes::from(text)), stat)
            }
            None => (self.nodes[path].data.clone(), stat),
        }
    }

    pub(super) fn query(&self, subject: &Subject, read: &Read) -> Result<Answer, Refusal> {
        let find = |path: &str, wanted: u8| match self.nodes.get(path) {
            None => Err(Code::NoNode),
            Some(node) if may(&node.acl, &subject.identities, wanted) => Ok(node),
            Some(_) => Err(Code::NoAuth),
        };
        Ok(match read {
            Read::Get(path) => {
                find(path, READ)?;
                let (data, stat) = self.data_and_stat(path);
                Answer::Node { data, stat }
            }
            Read::Exists(path) => match find(path, READ) {
                Err(Code::NoNode) => Answer::Exists(None),
                other => other.map(|_| Answer::Exists(Some(self.data_and_stat(path).1)))?,
            },
            Read::Children(list) => {
                find(&list.path, READ)?;
                let mut entries = Vec::new();
                for child in self.children(&list.path) {
                    let name = child.rsplit('/').next().unwrap_or_default().to_owned();
                    let (data, stat) = self.data_and_stat(&child);
                    let readable = may(&self.nodes[&child].acl, &subject.identities, READ);
                    entries.push(ChildEntry {
                        name,
                        stat: (list.with_stat && readable).then_some(stat),
                        data: data.filter(|_| list.with_data && readable),
                    });
                }

                entries.sort_by(|a, b| a.name.as_bytes().cmp(b.name.as_bytes()));
                entries.retain(|entry| list.after.as_ref().is_none_or(|after| entry.name > *after));
                entries.retain(|entry| {
                    list.prefix.as_ref().is_none_or(|prefix| entry.name.starts_with(prefix))
                });
                let limit = if list.limit == 0 { 10_000 } else { list.limit as usize };
                let more = entries.len() > limit;
                entries.truncate(limit);
                Answer::Children { entries, stat: self.data_and_stat(&list.path).1, more }
            }
            Read::GetAcl(path) => {
                let mut acl = find(path, READ | ADMIN)?.acl.clone();
                if !may(&acl, &subject.identities, ADMIN) {
                    for entry in acl.iter_mut().filter(|entry| entry.identity.scheme == "digest") {
                        let user =
                            entry.identity.id.split(':').next().unwrap_or_default().to_owned();
                        entry.identity.id = user + ":x";
                    }
                }
                Answer::Acl { acl, stat: self.data_and_stat(path).1 }
            }
            Read::Ephemerals(top) => {
                let mine = self.nodes.iter().filter(|(path, node)| {
                    let owned = matches!(node.lifetime, Lifetime::Session(owner) if Some(owner) == subject.session);
                    owned && (*path == top || below(path, top))
                });
                Answer::Ephemerals(mine.map(|(path, _)| path.clone()).collect())
            }
            Read::CountDescendants(path) => {
                find(path, READ)?;
                Answer::Count(self.usage(path).0 as u64 - 1)
            }
            Read::Quota(path) => {
                find(&format!("/zookeeper/quota{path}/zookeeper_limits"), READ)?;
                let limits = self.limits(path).ok_or(Code::NoNode)?;
                let (count, bytes) = self.usage(path);
                Answer::Quota {
                    count: count as u64,
                    bytes: bytes as u64,
                    count_limit: limits[0],
                    bytes_limit: limits[1],
                    count_hard_limit: limits[2],
                    bytes_hard_limit: limits[3],
                }
            }
            Read::Multi(reads) => {
                let read_one = |read: &Read| match read {
                    Read::Multi(_) => Err(Code::BadArguments.into()),
                    read => self.query(subject, read),
                };
                Answer::Multi(reads.iter().map(read_one).collect())
            }
            Read::WhoAmI => Answer::WhoAmI(subject.identities.to_vec()),
            Read::Sync => Answer::Synced,
            Read::Query(_) => return Err(Code::Unimplemented.into()),
        })
    }

    /// Compares everything that can be seen of the state.
    pub(super) fn compare(&self, state: &State) -> Result<(), String> {
        let view = state.view();
        let all = Subject { session: None, identities: Arc::from([Identity::new("super", "")]) };
        let same = |read: Read| match (view.query(&all, &read), self.query(&all, &read)) {
            (theirs, ours) if theirs == ours => Ok(()),
            (theirs, ours) => Err(format!("{read:?}\n state {theirs:?}\n model {ours:?}")),
        };

        same(Read::CountDescendants("/".into()))?;
        for path in self.nodes.keys() {
            same(Read::Get(path.clone()))?;
            same(Read::GetAcl(path.clone()))?;
            same(Read::Children(quorate_model::ListChildren {
                path: path.clone(),
                ..Default::default()
            }))?;
        }

        let theirs: Vec<SessionId> = state.sessions().map(|(id, _)| id).collect();
        if theirs != self.clients.keys().copied().collect::<Vec<_>>() {
            return Err(format!("sessions: state {theirs:?}, model {:?}", self.clients.keys()));
        }
        for (id, session) in state.sessions() {
            let client = &self.clients[&id];
            let theirs = (session.generation, session.timeout_ms, session.node, session.last_seq);
            let ours = (client.generation, client.timeout_ms, client.node, client.last_seq);
            if theirs != ours {
                return Err(format!("session {id}: state {theirs:?}, model {ours:?}"));
            }
            for seq in client.last_seq.saturating_sub(130)..client.last_seq + 2 {
                let ours = client.answers.get(&seq).map(|(zxid, result)| match result {
                    Some(result) => Verdict::Answered { zxid: *zxid, result: result.clone() },
                    None => Verdict::Ignored(Code::ResultTooOld),
                });
                if state.recorded(id, seq) != ours {
                    let theirs = state.recorded(id, seq);
                    return Err(format!(
                        "session {id}, answer {seq}: state {theirs:?}, model {ours:?}"
                    ));
                }
            }
        }

        let due: Vec<String> = self.nodes.keys().filter(|path| self.due(path)).cloned().collect();
        if state.due(usize::MAX) != due {
            return Err(format!("due: state {:?}, model {due:?}", state.due(usize::MAX)));
        }
        let theirs = (state.cluster(), state.feature_level());
        let ours = (self.cluster, self.feature);
        if theirs != ours {
            return Err(format!("cluster and feature level: state {theirs:?}, model {ours:?}"));
        }
        Ok(())
    }
}
