//! Compares the state with a naive model, which was written from the description of ZooKeeper's
//! semantics and from the rules of sessions, not from the implementation.
//!
//! The model keeps one sorted map of znodes, finds children and counts quotas by scanning it, and
//! undoes a failed multi by restoring an old copy of everything. After each entry these must be
//! equal: everything in [`Applied`] (replies, changes with their stats and ACLs, changes of
//! sessions), every znode with its children, every session with its recorded answers, what is due,
//! the history, and the answers to random reads. `invariants()` holds after every entry. The seed
//! is in every message; `SEED=n` runs that one alone.

#[path = "model/acl.rs"]
mod acl;
#[path = "model/answers.rs"]
mod answers;

use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_model::{
    Acl, Code, Compare, Create, CreateMode, EventKind, Identity, NodeId, Permissions, Refusal,
    Reply, SessionId, Stat, Step, StepReply, Write, Zxid,
};
use quorate_tree::{
    Applied, Change, SessionNews, State, Verdict, config::Server, generate::Generator,
};

use acl::{in_block, may, stored_acl};

const SEEDS: u64 = 40;

const ENTRIES: usize = 250;

const READ: u8 = 1;

const WRITE: u8 = 2;

const CREATE: u8 = 4;

const DELETE: u8 = 8;

const ADMIN: u8 = 16;

#[derive(Clone, Debug, PartialEq)]
enum Lifetime {
    Forever,
    Session(SessionId),
    Container,
    Ttl(u64),
}

#[derive(Clone, Debug)]
struct Node {
    data: Option<Bytes>,
    acl: Vec<Acl>,
    czxid: Zxid,
    mzxid: Zxid,
    pzxid: Zxid,
    ctime: u64,
    mtime: u64,
    version: i32,
    aversion: i32,
    /// Creates and deletes of children.
    cversion: i32,
    /// Children ever created: the next suffix.
    suffix: i32,
    lifetime: Lifetime,
    /// Tick of creation or of the last set.
    touched: u64,
}

#[derive(Clone, Debug)]
struct Client {
    generation: u32,
    timeout_ms: u32,
    node: NodeId,
    ticket: u64,
    nonce: u128,
    secret_hash: [u8; 32],
    last_seq: u64,
    /// The entry and the result of each recorded answer; the result is `None` if it was too large
    /// to keep.
    answers: BTreeMap<u64, (Zxid, Option<Result<Reply, Refusal>>)>,
}

struct Model {
    nodes: BTreeMap<String, Node>,
    clients: BTreeMap<SessionId, Client>,
    cluster: Option<u128>,
    feature: u32,
    wall: u64,
    tick: u64,
    zxid: Zxid,
    changes: Vec<Change>,
}

/// The caller of one write.
struct WriteContext<'a> {
    session: SessionId,
    identities: &'a [Identity],
}

// Paths.

fn parent(path: &str) -> String {
    match path.rsplit_once('/') {
        Some(("", _)) | None => "/".into(),
        Some((parent, _)) => parent.into(),
    }
}

fn below(path: &str, top: &str) -> bool {
    path != top && (top == "/" || path.starts_with(&format!("{top}/")))
}

fn valid(path: &str) -> bool {
    let forbidden =
        |unit: u16| matches!(unit, 0..=0x1f | 0x7f..=0x9f | 0xd800..=0xf8ff | 0xfff0..=0xffff);
    let elements =
        || path[1..].split('/').all(|name| !name.is_empty() && name != "." && name != "..");
    path.len() <= 4096
        && path.starts_with('/')
        && (path == "/" || elements())
        && !path.encode_utf16().any(forbidden)
}

/// Count, bytes, hard count, hard bytes; -1 is none.
fn limits_of(text: &[u8]) -> [i64; 4] {
    let mut limits = [-1; 4];
    for part in String::from_utf8_lossy(text).replace(',', ";").split(';') {
        let mut fields = part.split('=');
        let (Some(key), Some(Ok(value))) = (fields.next(), fields.next().map(str::parse)) else {
            continue;
        };
        if let Some(at) = ["count", "bytes", "countHardLimit", "byteHardLimit"]
            .iter()
            .position(|known| *known == key)
        {
            limits[at] = value;
        }
    }
    limits
}

fn next_version(version: i32) -> i32 {
    if version.wrapping_add(1) == -1 { 0 } else { version.wrapping_add(1) }
}

fn expect(version: i32, current: i32) -> Result<(), Code> {
    if version == -1 || version == current { Ok(()) } else { Err(Code::BadVersion) }
}

impl Model {
    fn new() -> Self {
        let mut nodes = BTreeMap::new();
        // The built-in znodes are children of their parents, but don't count as created children.
        for (path, acl, children) in [
            ("/", Acl::open(), 1),
            ("/zookeeper", Acl::open(), 2),
            ("/zookeeper/quota", Acl::open(), 0),
            ("/zookeeper/config", Acl::read_only(), 0),
        ] {
            let node = Node {
                data: Some(Bytes::new()),
                acl,
                czxid: Zxid(0),
                mzxid: Zxid(0),
                pzxid: Zxid(0),
                ctime: 0,
                mtime: 0,
                version: 0,
                aversion: if path == "/zookeeper/config" { -1 } else { 0 },
                cversion: -children,
                suffix: 0,
                lifetime: Lifetime::Forever,
                touched: 0,
            };
            nodes.insert(path.to_owned(), node);
        }

        Self {
            nodes,
            clients: BTreeMap::new(),
            cluster: None,
            feature: 1,
            wall: 0,
            tick: 0,
            zxid: Zxid(0),
            changes: Vec::new(),
        }
    }

    fn children(&self, path: &str) -> Vec<String> {
        self.nodes.keys().filter(|other| *other != "/" && parent(other) == path).cloned().collect()
    }

    fn stat(&self, path: &str) -> Stat {
        let node = &self.nodes[path];
        Stat {
            czxid: node.czxid,
            mzxid: node.mzxid,
            pzxid: node.pzxid,
            ctime: node.ctime,
            mtime: node.mtime,
            version: node.version,
            cversion: node.cversion,
            aversion: node.aversion,
            ephemeral_owner: if let Lifetime::Session(owner) = node.lifetime {
                owner
            } else {
                SessionId(0)
            },
            data_length: node.data.as_ref().map_or(0, |data| data.len() as u32),
            num_children: self.children(path).len() as u32,
        }
    }

    fn record_change(&mut self, kind: EventKind, path: &str, stat: Stat, acl: &[Acl]) {
        let moves = matches!(kind, EventKind::Created | EventKind::Deleted);
        self.changes.push(Change {
            zxid: self.zxid,
            index: self.changes.len() as u32,
            kind,
            path: path.into(),
            stat,
            acl: acl.into(),
            parent_acl: moves.then(|| self.nodes[&parent(path)].acl.clone().into()),
            payload: None,
        });
    }

    fn need(&self, path: &str, writer: &WriteContext<'_>, wanted: u8) -> Result<(), Code> {
        if may(&self.nodes[path].acl, writer.identities, wanted) {
            Ok(())
        } else {
            Err(Code::NoAuth)
        }
    }

    // Quotas.

    fn usage(&self, top: &str) -> (i64, i64) {
        let mine = self.nodes.iter().filter(|(path, _)| *path == top || below(path, top));
        mine.fold((0, 0), |(count, bytes), (_, node)| {
            (count + 1, bytes + node.data.as_ref().map_or(0, |data| data.len() as i64))
        })
    }

    fn limits(&self, path: &str) -> Option<[i64; 4]> {
        if path == "/"
            || path == "/zookeeper"
            || below(path, "/zookeeper")
            || !path.starts_with('/')
        {
            return None;
        }
        let node = self.nodes.get(&format!("/zookeeper/quota{path}/zookeeper_limits"))?;
        Some(limits_of(node.data.as_deref().unwrap_or_default()))
    }

    fn quota(&self, path: &str, more: i64, bytes: i64) -> Result<(), Code> {
        if below(path, "/zookeeper") || path == "/zookeeper" {
            return Ok(());
        }
        let mut at = path.to_owned();
        while at != "/" {
            if let Some([_, _, hard_count, hard_bytes]) = self.limits(&at) {
                let (count, sum) = self.usage(&at);
                if hard_count >= 0 && more > 0 && count + more > hard_count {
                    return Err(Code::QuotaExceeded);
                }
                if hard_bytes >= 0 && bytes > 0 && sum + bytes > hard_bytes {
                    return Err(Code::QuotaExceeded);
                }
            }
            at = parent(&at);
        }
        Ok(())
    }

    // The operations, in the order of checks.

    fn create(
        &mut self,
        create: &Create,
        writer: &WriteContext<'_>,
    ) -> Result<(String, Stat), Code> {
        if let CreateMode::Ttl(ms) = create.mode
            && (ms == 0 || ms >= 1 << 40)
        {
            return Err(Code::BadArguments);
        }

        if !create.path.contains('/') || create.path.contains('\0') {
            return Err(Code::BadArguments);
        }
        let acl = stored_acl(&create.acl, writer.identities)?;
        let above = parent(&create.path);
        let suffix = self.nodes.get(&above).ok_or(Code::NoNode)?.suffix;
        self.need(&above, writer, CREATE)?;
        let path = if create.sequential {
            format!("{}{suffix:010}", create.path)
        } else {
            create.path.clone()
        };

        if !valid(&path) {
            return Err(Code::BadArguments);
        }
        if self.nodes.contains_key(&path) {
            return Err(Code::NodeExists);
        }
        if matches!(self.nodes[&above].lifetime, Lifetime::Session(_)) {
            return Err(Code::NoChildrenForEphemerals);
        }
        self.quota(&path, 1, create.data.as_ref().map_or(0, |data| data.len() as i64))?;

        let zxid = self.zxid;
        let node = Node {
            data: create.data.clone(),
            acl: acl.clone(),
            czxid: zxid,
            mzxid: zxid,
            pzxid: zxid,
            ctime: self.wall,
            mtime: self.wall,
            version: 0,
            aversion: 0,
            cversion: 0,
            suffix: 0,
            lifetime: match create.mode {
                CreateMode::Persistent => Lifetime::Forever,
                CreateMode::Ephemeral => Lifetime::Session(writer.session),
                CreateMode::Container => Lifetime::Container,
                CreateMode::Ttl(ms) => Lifetime::Ttl(ms),
            },
            touched: self.tick,
        };

        self.nodes.insert(path.clone(), node);
        let above = self.nodes.get_mut(&above).unwrap();
        above.cversion = above.cversion.wrapping_add(1);
        above.suffix = above.suffix.wrapping_add(1);
        above.pzxid = zxid;
        let stat = self.stat(&path);
        self.record_change(EventKind::Created, &path, stat, &acl);
        Ok((path, stat))
    }

    /// The checks that a delete does before it looks for the znode itself.
    fn may_delete(&self, path: &str, writer: &WriteContext<'_>) -> Result<(), Code> {
        let special = matches!(path, "/" | "/zookeeper" | "/zookeeper/quota" | "/zookeeper/config");
        if special || !path.contains('/') || path.contains('\0') {
            return Err(Code::BadArguments);
        }
        if !self.nodes.contains_key(&parent(path)) {
            return Err(Code::NoNode);
        }
        self.need(&parent(path), writer, DELETE)
    }

    fn delete(&mut self, path: &str, version: i32, writer: &WriteContext<'_>) -> Result<(), Code> {
        self.may_delete(path, writer)?;
        let node = self.nodes.get(path).ok_or(Code::NoNode)?;
        expect(version, node.version)?;
        if !self.children(path).is_empty() {
            return Err(Code::NotEmpty);
        }
        self.remove(path);
        Ok(())
    }

    fn remove(&mut self, path: &str) {
        let stat = self.stat(path);
        let node = self.nodes.remove(path).unwrap();
        let above = self.nodes.get_mut(&parent(path)).unwrap();
        above.cversion = above.cversion.wrapping_add(1);
        above.pzxid = self.zxid;
        self.record_change(EventKind::Deleted, path, stat, &node.acl);
    }

    fn set(
        &mut self,
        path: &str,
        data: &Option<Bytes>,
        version: i32,
        writer: &WriteContext<'_>,
    ) -> Result<Stat, Code> {
        if !valid(path) {
            return Err(Code::BadArguments);
        }
        let node = self.nodes.get(path).ok_or(Code::NoNode)?.clone();
        self.need(path, writer, WRITE)?;
        let length = |data: &Option<Bytes>| data.as_ref().map_or(0, |data| data.len() as i64);
        self.quota(path, 0, length(data) - length(&node.data))?;
        expect(version, node.version)?;

        let new = Node {
            data: data.clone(),
            version: next_version(node.version),
            mzxid: self.zxid,
            mtime: self.wall,
            touched: self.tick,
            ..node.clone()
        };

        self.nodes.insert(path.into(), new);
        let stat = self.stat(path);
        self.record_change(EventKind::DataChanged, path, stat, &node.acl);
        Ok(stat)
    }

    fn set_acl(
        &mut self,
        path: &str,
        acl: &[Acl],
        version: i32,
        writer: &WriteContext<'_>,
    ) -> Result<Stat, Code> {
        if !valid(path) {
            return Err(Code::BadArguments);
        }
        let acl = stored_acl(acl, writer.identities)?;
        let aversion = self.nodes.get(path).ok_or(Code::NoNode)?.aversion;
        self.need(path, writer, ADMIN)?;
        expect(version, aversion)?;

        let node = self.nodes.get_mut(path).unwrap();
        let before = std::mem::replace(&mut node.acl, acl);
        node.aversion = next_version(aversion);
        let stat = self.stat(path);
        self.record_change(EventKind::AclChanged, path, stat, &before);
        Ok(stat)
    }

    /// A znode's subtree, every znode after all below it.
    fn deepest_first(&self, path: &str, found: &mut Vec<String>) {
        self.children(path).iter().for_each(|child| self.deepest_first(child, found));
        found.push(path.into());
    }

    fn delete_tree(
        &mut self,
        path: &str,
        limit: u32,
        writer: &WriteContext<'_>,
    ) -> Result<Reply, Code> {
        if limit == 0 || limit > 10_000 {
            return Err(Code::BadArguments);
        }
        self.may_delete(path, writer)?;
        if !self.nodes.contains_key(path) {
            return Err(Code::NoNode);
        }
        let mut going = Vec::new();
        self.deepest_first(path, &mut going);
        going.truncate(limit as usize);
        going.iter().try_for_each(|path| self.need(&parent(path), writer, DELETE))?;
        going.iter().for_each(|path| self.remove(path));
        Ok(Reply::DeletedTree { deleted: going.len() as u32, more: self.nodes.contains_key(path) })
    }

    /// Whether a znode exists. Refuses if the caller may not read it.
    fn sees(&self, path: &str, writer: &WriteContext<'_>) -> Result<bool, Code> {
        if !self.nodes.contains_key(path) {
            return Ok(false);
        }
        self.need(path, writer, READ).map(|()| true)
    }

    fn step(&mut self, step: &Step, writer: &WriteContext<'_>) -> Result<StepReply, Code> {
        match step {
            Step::Create(create) => {
                self.create(create, writer).map(|(path, stat)| StepReply::Created { path, stat })
            }
            Step::CreateIfAbsent(create) if create.sequential => Err(Code::BadArguments),
            Step::CreateIfAbsent(create) => match self.create(create, writer) {
                Ok((path, stat)) => Ok(StepReply::Created { path, stat }),
                Err(Code::NodeExists) => {
                    self.need(&create.path, writer, READ)?;
                    Ok(StepReply::Existed { stat: self.stat(&create.path) })
                }
                Err(code) => Err(code),
            },
            Step::Delete { path, version } => {
                self.delete(path, *version, writer).map(|()| StepReply::Deleted)
            }
            Step::DeleteIfUnchanged { path, mzxid } => {
                match self.may_delete(path, writer) {
                    Err(Code::NoNode) => return Ok(StepReply::Kept),
                    other => other?,
                }
                match self.nodes.get(path) {
                    Some(node) if node.mzxid == *mzxid => {
                        self.delete(path, -1, writer).map(|()| StepReply::Deleted)
                    }
                    _ => Ok(StepReply::Kept),
                }
            }
            Step::Set { path, data, version } => {
                self.set(path, data, *version, writer).map(|stat| StepReply::Set { stat })
            }
            Step::Check { path, version } => {
                if !valid(path) {
                    return Err(Code::BadArguments);
                }
                if !self.sees(path, writer)? {
                    return Err(Code::NoNode);
                }
                expect(*version, self.nodes[path].version).map(|()| StepReply::Checked)
            }
            Step::CheckAbsent { path } => {
                if self.sees(path, writer)? {
                    Err(Code::NodeExists)
                } else {
                    Ok(StepReply::Checked)
                }
            }
            Step::Guard { path, token } => {
                if self.sees(path, writer)? && self.nodes[path].czxid == *token {
                    Ok(StepReply::Checked)
                } else {
                    Err(Code::GuardFailed)
                }
            }
            Step::RaiseCounter { path, created } => {
                if !valid(path) {
                    return Err(Code::BadArguments);
                }
                self.nodes.get(path).ok_or(Code::NoNode)?;
                self.need(path, writer, ADMIN)?;

                let node = self.nodes.get_mut(path).expect("found just now");
                let more = created.wrapping_sub(node.suffix as u32);
                let counted = node.suffix as u32;
                if *created > counted {
                    node.suffix = *created as i32;
                    node.cversion = node.cversion.wrapping_add(more.wrapping_mul(2) as i32);
                }
                Ok(StepReply::Set { stat: self.stat(path) })
            }
        }
    }

    fn steps(
        &mut self,
        steps: &[Step],
        writer: &WriteContext<'_>,
    ) -> Result<Vec<StepReply>, Refusal> {
        if steps.len() > 65_536 {
            return Err(Code::LimitExceeded.into());
        }
        let before = self.nodes.clone();
        let mut replies = Vec::new();
        for (at, step) in steps.iter().enumerate() {
            match self.step(step, writer) {
                Ok(reply) => replies.push(reply),
                Err(code) => {
                    self.nodes = before;
                    self.changes.clear();
                    return Err(Refusal { code, step: Some(at as u32) });
                }
            }
        }
        Ok(replies)
    }

    fn holds(&self, compare: &[Compare], writer: &WriteContext<'_>) -> Result<bool, Code> {
        if compare.len() > 128 {
            return Err(Code::LimitExceeded);
        }
        let mut all = true;
        for comparison in compare {
            let path = comparison.path();
            let exists = self.sees(path, writer)?;
            let is = |test: &dyn Fn(&Node) -> bool| exists && test(&self.nodes[path]);
            all &= match comparison {
                Compare::Exists(_) => exists,
                Compare::Absent(_) => !exists,
                Compare::Version(_, version) => is(&|node| node.version == *version),
                Compare::Mzxid(_, zxid) => is(&|node| node.mzxid == *zxid),
                Compare::Czxid(_, zxid) => is(&|node| node.czxid == *zxid),
                Compare::Data(_, data) => is(&|node| node.data.as_ref() == Some(data)),
                Compare::NumChildren(_, count) => {
                    exists && self.children(path).len() == *count as usize
                }
            };
        }

        Ok(all)
    }

    fn write(&mut self, write: &Write, writer: &WriteContext<'_>) -> Result<Reply, Refusal> {
        Ok(match write {
            Write::Create(create) => {
                self.create(create, writer).map(|(path, stat)| Reply::Created { path, stat })?
            }
            Write::Delete { path, version } => {
                self.delete(path, *version, writer).map(|()| Reply::Deleted)?
            }
            Write::Set { path, data, version } => {
                self.set(path, data, *version, writer).map(|stat| Reply::Set { stat })?
            }
            Write::SetAcl { path, acl, version } => {
                self.set_acl(path, acl, *version, writer).map(|stat| Reply::Set { stat })?
            }
            Write::Multi(steps) => Reply::Multi(self.steps(steps, writer)?),
            Write::Txn { compare, then, or_else } => {
                let succeeded = self.holds(compare, writer)?;
                Reply::Txn {
                    succeeded,
                    steps: self.steps(if succeeded { then } else { or_else }, writer)?,
                }
            }
            Write::DeleteTree { path, limit } => self.delete_tree(path, *limit, writer)?,
            Write::CloseSession => Reply::Closed,
            Write::Call(_) | Write::Cancel { .. } | Write::Acknowledge(_) => {
                panic!("the model has no recipes")
            }
        })
    }

    // Sessions.

    /// docs/rules.md 11: open, generation, recorded, stale, next.
    fn numbered(
        &mut self,
        caller: &quorate_tree::Caller,
        write: &Write,
        applied: &mut Applied,
    ) -> Verdict {
        let id = caller.session;
        let Some(client) = self.clients.get(&id) else {
            return Verdict::Ignored(Code::SessionExpired);
        };
        if client.generation != caller.generation {
            return Verdict::Ignored(Code::SessionMoved);
        }
        match client.answers.get(&caller.seq) {
            Some((zxid, Some(result))) => {
                return Verdict::Answered { zxid: *zxid, result: result.clone() };
            }
            Some((_, None)) => return Verdict::Ignored(Code::ResultTooOld),
            None if caller.seq <= client.last_seq => return Verdict::Ignored(Code::Stale),
            None if caller.seq != client.last_seq + 1 => return Verdict::Ignored(Code::OutOfOrder),
            None => {}
        }

        let result = if *write == Write::CloseSession {
            self.end(id, false, applied);
            self.remove_ephemerals(id);
            Ok(Reply::Closed)
        } else {
            self.write(write, &WriteContext { session: id, identities: &caller.identities })
        };
        let zxid = self.zxid;

        if let Some(client) = self.clients.get_mut(&id) {
            client.last_seq = caller.seq;
            client.answers.retain(|seq, _| *seq > caller.acked && seq + 128 > caller.seq);
            let size = |result: &Result<Reply, Refusal>| postcard::to_stdvec(result).unwrap().len();
            let stored_bytes: usize = client
                .answers
                .values()
                .filter_map(|(_, stored_bytes)| stored_bytes.as_ref().map(size))
                .sum();
            let fits = stored_bytes + size(&result) <= 64 * 1024;
            client.answers.insert(caller.seq, (zxid, fits.then(|| result.clone())));
        }

        Verdict::Answered { zxid, result }
    }

    fn end(&mut self, id: SessionId, expired: bool, applied: &mut Applied) {
        if self.clients.remove(&id).is_some() {
            applied.sessions.push(SessionNews::Ended { session: id, expired });
        }
    }

    fn remove_ephemerals(&mut self, id: SessionId) {
        let owned = self.nodes.iter().filter(|(_, node)| node.lifetime == Lifetime::Session(id));
        let owned: Vec<String> = owned.map(|(path, _)| path.clone()).collect();
        owned.iter().for_each(|path| self.remove(path));
    }

    fn configure(&mut self, servers: &[Server]) {
        let mut lines: Vec<(u64, String)> = Vec::new();
        for Server { id, peer, voter, client } in servers {
            let port = peer.rsplit(':').next().unwrap().parse::<u32>().unwrap() + 1_000;
            let role = if *voter { "participant" } else { "observer" };
            let client = client.as_ref().map_or(String::new(), |client| format!(";{client}"));
            lines.push((id.0, format!("server.{id}={peer}:{port}:{role}{client}\n")));
        }

        lines.sort();
        let text: String = lines.into_iter().map(|(_, line)| line).collect();
        let node = self.nodes.get_mut("/zookeeper/config").unwrap();
        let before = String::from_utf8_lossy(node.data.as_deref().unwrap_or_default()).into_owned();
        let same = before.strip_prefix(&text).and_then(|rest| rest.strip_prefix("version="));
        if same.is_some_and(|version| version.bytes().all(|byte| byte.is_ascii_hexdigit())) {
            return;
        }
        node.data = Some(Bytes::from(format!("{text}version={:x}", self.zxid.0)));
        (node.version, node.mzxid, node.mtime) = (-1, self.zxid, self.wall);

        let acl = node.acl.clone();
        let stat = self.stat("/zookeeper/config");
        self.record_change(EventKind::DataChanged, "/zookeeper/config", stat, &acl);
    }

    fn due(&self, path: &str) -> bool {
        let Some(node) = self.nodes.get(path) else { return false };
        let idle = self.tick.saturating_sub(node.touched);
        self.children(path).is_empty()
            && match node.lifetime {
                // A container that never had a child stays, as in ZooKeeper by default.
                Lifetime::Container => node.suffix != 0,
                Lifetime::Ttl(ms) => idle > ms,
                Lifetime::Forever | Lifetime::Session(_) => false,
            }
    }
}

fn attached(session: SessionId, client: &Client) -> SessionNews {
    let Client { generation, timeout_ms, node, .. } = *client;
    SessionNews::Attached { session, generation, timeout_ms, node }
}

fn run(seed: u64, entries: usize) {
    let mut generator = Generator::new(seed);
    let mut state = State::new();
    let mut model = Model::new();
    for at in 0..entries {
        let entry = generator.entry();
        let before = state.last_zxid();
        let applied = entry.apply(&mut state);
        let place = || {
            format!(
                "seed {seed}, entry {at}: {:?}",
                entry.command.as_ref().map(|command| &command.body)
            )
        };

        let expected = model.apply(&entry);
        assert_eq!(applied, expected, "state left, model right; {}", place());
        state.invariants().unwrap_or_else(|wrong| panic!("{wrong}; {}", place()));
        model.compare(&state).unwrap_or_else(|wrong| panic!("{wrong}\n {}", place()));
        let changes: Vec<_> = state.history().after(before).cloned().collect();
        assert_eq!(
            changes,
            applied.changes.to_vec(),
            "the history ends with the changes of the entry; {}",
            place()
        );

        for _ in 0..3 {
            let (subject, read) = generator.read();
            let theirs = state.view().query(&subject, &read);
            let ours = model.query(&subject, &read);
            assert_eq!(
                theirs,
                ours,
                "state left, model right; {read:?} by {subject:?}; {}",
                place()
            );
        }

        generator.learn(&applied);
    }
}

#[test]
fn state_equals_the_naive_model() {
    match std::env::var("SEED") {
        Ok(seed) => run(seed.parse().expect("SEED is a number"), 4 * ENTRIES),
        Err(_) => (1..=SEEDS).for_each(|seed| run(seed, ENTRIES)),
    }
}

/// Checks the model's own arithmetic, so that it can't agree with the state by making the same
/// mistake.
#[test]
fn model_counts_as_the_page_says() {
    let mut model = Model::new();
    model.zxid = Zxid(1);
    let writer = WriteContext { session: SessionId(1), identities: &[] };
    let make = |path: &str| Create {
        path: path.into(),
        acl: Acl::open(),
        sequential: true,
        ..Create::default()
    };

    model.create(&Create { sequential: false, ..make("/q") }, &writer).unwrap();
    let names: Vec<String> =
        (0..3).map(|_| model.create(&make("/q/"), &writer).unwrap().0).collect();
    assert_eq!(names, ["/q/0000000000", "/q/0000000001", "/q/0000000002"]);
    model.delete("/q/0000000001", -1, &writer).unwrap();
    let stat = model.stat("/q");
    assert_eq!(
        (stat.cversion, stat.num_children),
        (4, 2),
        "3 creates + 1 delete, as observed on ZooKeeper"
    );
    assert_eq!(model.create(&make("/q/n-"), &writer).unwrap().0, "/q/n-0000000003");
    assert!(valid("/a/…") && !valid("/😀") && !valid("/a/") && !valid("a"));
    assert!(may(&Acl::read_only(), &[], READ) && !may(&Acl::read_only(), &[], WRITE));
    assert!(in_block("10.9.9.9", "10.0.0.0/8") && !in_block("11.0.0.1", "10.0.0.0/8"));
    assert_eq!(Permissions::ALL.0, READ | WRITE | CREATE | DELETE | ADMIN);
}
