//! The content of a snapshot: the facts of the state, its sessions, its znodes, its history, from
//! version 2 on the records of recipes, and from version 4 on grants, roles and tokens, from
//! version 5 on the issuers of JWTs, and from version 6 on the keys, in this order.
//!
//! Writing and reading are side by side, field for field. Znodes come in the order of a walk (each
//! before its children, siblings by name) with their depth and name only, so that the reader builds
//! each parent's list of children in one go and checks order and uniqueness on the way. An ACL is
//! written where it is first used and numbered from then on.
//!
//! Reading computes the terms of the digest in the same pass. Not here: framing (`block.rs`).

use std::{collections::BTreeMap, io, sync::Arc};

use bytes::Bytes;
use quorate_model::{
    Acl, EventKind, Identity, NodeId, Permissions, PluginId, SessionId, Stat, Zxid, limits,
    path::{self, name_of},
};
use serde::{Serialize, de::DeserializeOwned};
use sha2::{Digest as _, Sha256};

use super::{
    SnapshotError, VERSION, VERSION_FIRST, VERSION_GRANTS, VERSION_ISSUERS, VERSION_MIGRATIONS,
    VERSION_RECIPES,
    block::{BlockReader, BlockWriter},
    key_space,
};
use crate::{
    recipes::{
        migration::Migration,
        recipe_state::{
            Plugin, RecipeState, Restored, RestoredInstance, RestoredMigration, Upload,
        },
        scope::EVENT_MAX_BYTES,
    },
    state::{Meta, State},
    types::{applied::Change, recipe::HOOK_PORTION, trust::KEYS_MAX},
    znodes::{
        access::{Access, Callers, Holding, Issuer, Token},
        acl::AclList,
        history::{self, History},
        session::{Recorded, RecordedBody, Session, Sessions, decode},
        tree::{Loaded, Tree},
        znode::{Data, Extras, Kind, TtlMs, Znode, data_hash},
    },
};

/// `auth` entries grow when they are expanded, so a stored list may be longer than one that is
/// sent.
const ACL_STORED_MAX: usize = limits::ACL_MAX_ENTRIES * limits::IDENTITIES_MAX;

/// The greatest zxid, because zxids are signed numbers for ZooKeeper clients.
const ZXID_MAX: u64 = i64::MAX as u64;

fn invalid(what: impl Into<String>) -> SnapshotError {
    SnapshotError::Content(what.into())
}

// ---- writing

struct Writer<'a, 'b> {
    out: &'a mut BlockWriter<'b>,
    acls: BTreeMap<Arc<[Acl]>, u64>,
    /// The list written last, with its number. Most znodes have the same ACL as the znode before
    /// them.
    last_acl: Option<(Arc<[Acl]>, u64)>,
}

/// Returns the oldest version of the format that can represent this state.
pub(super) fn version_of(state: &State) -> u32 {
    if state.key_space.is_used() {
        return VERSION;
    }
    if state.access.issuers().len() > 0 {
        return VERSION_ISSUERS;
    }
    if !state.access.is_empty() {
        return VERSION_GRANTS;
    }
    if state.recipe_state.keys().len() > 0
        || state.recipe_state.instances().any(|(_, instance)| instance.migration.is_some())
    {
        return VERSION_MIGRATIONS;
    }
    let recipes = !state.recipe_state.is_empty()
        || state.sessions.iter().any(|(_, session)| session.ticket != 0)
        || state.history.all().any(|change| change.payload.is_some());
    if recipes { VERSION_RECIPES } else { VERSION_FIRST }
}

pub(super) fn write(state: &State, version: u32, out: &mut BlockWriter<'_>) -> io::Result<()> {
    let mut writer = Writer { out, acls: BTreeMap::new(), last_acl: None };
    let Meta { last_zxid, zxid_base, cluster, feature_level, tick_ms, wall_ms } = state.meta;
    writer.out.numbers([last_zxid.0, zxid_base, feature_level.into(), tick_ms, wall_ms])?;
    match cluster {
        None => writer.out.bytes(&[0])?,
        Some(id) => {
            writer.out.bytes(&[1])?;
            writer.out.bytes(&id.to_le_bytes())?;
        }
    }

    writer.out.number(state.sessions.len() as u64)?;
    for (id, session) in state.sessions.iter() {
        writer.session(id, session, version)?;
    }

    for node in state.tree.walk("/") {
        writer.znode(node)?;
    }
    writer.out.number(0)?;

    let (zxid, index) = state.history.forgotten();
    writer.out.numbers([zxid.0, index.into(), state.history.len() as u64])?;
    state.history.all().try_for_each(|change| writer.change(change))?;

    if version >= 2 {
        writer.recipe_state(&state.recipe_state, version)?;
    }
    if version >= 4 {
        writer.access(&state.access, version)?;
    }
    if version >= 6 { key_space::write(&state.key_space, out) } else { Ok(()) }
}

impl Writer<'_, '_> {
    fn session(&mut self, id: SessionId, session: &Session, version: u32) -> io::Result<()> {
        let Session { generation, timeout_ms, node, acked, .. } = *session;
        self.out.numbers([id.0, generation.into(), timeout_ms.into(), node.0, acked])?;
        if version >= 2 {
            self.out.number(session.ticket)?;
        }
        self.out.bytes(&session.nonce.to_le_bytes())?;
        self.out.bytes(&session.secret_hash)?;

        self.out.number(session.ring.len() as u64)?;
        for Recorded { zxid, body } in &session.ring {
            self.out.number(zxid.0)?;
            match body {
                RecordedBody::Full(bytes) => {
                    self.out.bytes(&[0])?;
                    self.out.sized(bytes)?;
                }
                RecordedBody::Hash(hash) => {
                    self.out.bytes(&[1])?;
                    self.out.bytes(&hash.to_le_bytes())?;
                }
            }
        }
        Ok(())
    }

    fn znode(&mut self, node: &Znode) -> io::Result<()> {
        let depth = if &*node.path == "/" {
            0
        } else {
            node.path.bytes().filter(|byte| *byte == b'/').count()
        };
        self.out.number(depth as u64 + 1)?;
        self.out.sized(name_of(&node.path).as_bytes())?;

        match node.kind() {
            Kind::Persistent => self.out.bytes(&[0])?,
            Kind::Ephemeral(owner) => {
                self.out.bytes(&[1])?;
                self.out.number(owner.0)?;
            }
            Kind::Container { since } => {
                self.out.bytes(&[2])?;
                self.out.number(since)?;
            }
            Kind::Ttl { ttl, since } => {
                self.out.bytes(&[3])?;
                self.out.numbers([ttl.ms(), since])?;
            }
        }

        self.acl(&node.acl.entries)?;
        // Zxids and times are written as differences to czxid and ctime: most are 0, which takes
        // one byte.
        self.out.numbers([
            node.czxid.0,
            node.mzxid.0.wrapping_sub(node.czxid.0),
            node.pzxid.0.wrapping_sub(node.czxid.0),
            node.ctime,
            node.mtime.wrapping_sub(node.ctime),
            (node.version as u32).into(),
            (node.aversion as u32).into(),
            node.created.into(),
            node.num_children().into(),
            node.data.as_ref().map_or(0, |data| data.len() as u64 + 1),
        ])?;
        self.out.bytes(node.data.as_deref().unwrap_or_default())
    }

    /// Writes the number of a list, counted from 1; or 0 and the list itself if it is new.
    fn acl(&mut self, acl: &Arc<[Acl]>) -> io::Result<()> {
        if let Some((last, number)) = &self.last_acl
            && Arc::ptr_eq(last, acl)
        {
            return self.out.number(*number);
        }

        let next = self.acls.len() as u64 + 1;
        let known = self.acls.get(acl).copied();
        self.last_acl = Some((Arc::clone(acl), known.unwrap_or(next)));
        if let Some(number) = known {
            return self.out.number(number);
        }

        self.acls.insert(Arc::clone(acl), next);
        self.out.numbers([0, acl.len() as u64])?;
        for entry in acl.iter() {
            self.out.bytes(&[entry.permissions.0])?;
            self.out.sized(entry.identity.scheme.as_bytes())?;
            self.out.sized(entry.identity.id.as_bytes())?;
        }
        Ok(())
    }

    fn change(&mut self, change: &Change) -> io::Result<()> {
        self.out.numbers([change.zxid.0, change.index.into()])?;
        self.out.bytes(&[history::kind_tag(change.kind), change.parent_acl.is_some().into()])?;
        self.out.sized(change.path.as_bytes())?;
        let Stat { czxid, mzxid, pzxid, ctime, mtime, version, cversion, aversion, .. } =
            change.stat;
        self.out.numbers([czxid.0, mzxid.0, pzxid.0, ctime, mtime])?;
        self.out.numbers([version, cversion, aversion].map(|number| (number as u32).into()))?;
        let Stat { ephemeral_owner, data_length, num_children, .. } = change.stat;
        self.out.numbers([ephemeral_owner.0, data_length.into(), num_children.into()])?;
        self.acl(&change.acl)?;
        change.parent_acl.as_ref().map_or(Ok(()), |acl| self.acl(acl))?;
        change.payload.as_ref().map_or(Ok(()), |payload| self.out.sized(payload))
    }

    fn record(&mut self, record: &impl Serialize) -> io::Result<()> {
        self.out.sized(&postcard::to_stdvec(record).map_err(io::Error::other)?)
    }

    fn recipe_state(&mut self, recipe_state: &RecipeState, version: u32) -> io::Result<()> {
        let contents = recipe_state.contents();
        self.out.number(contents.epoch().into())?;
        self.out.number(recipe_state.plugin_count() as u64)?;
        for (id, plugin) in recipe_state.plugins() {
            self.out.bytes(&id.0)?;
            self.out.bytes(&plugin.author)?;
            self.record(&plugin.descriptor)?;
            self.out.sized(&plugin.component)?;
        }

        match recipe_state.upload() {
            None => self.out.bytes(&[0])?,
            Some(upload) => {
                self.out.bytes(&[1])?;
                self.out.bytes(&upload.plugin.0)?;
                self.out.bytes(&upload.author)?;
                self.record(&upload.descriptor)?;
                self.out.number(upload.total)?;
                self.out.sized(&upload.bytes)?;
            }
        }

        self.out.number(recipe_state.instance_count() as u64)?;
        for (name, instance) in recipe_state.instances() {
            self.out.sized(name.as_bytes())?;
            self.record(&instance.facts)?;
            self.out.number(instance.timers.len() as u64)?;
            for (timer, what) in &instance.timers {
                self.record(&(timer, &**what))?;
            }
            self.out.number(instance.pending_records().count() as u64)?;
            for (number, pending) in instance.pending_records() {
                self.record(&(number, pending))?;
            }
            if version >= 3 {
                self.migration(instance.migration.as_deref())?;
            }
        }

        self.out.number(contents.tickets().len() as u64)?;
        contents.tickets().try_for_each(|ticket| self.record(&**ticket))?;
        self.out.number(contents.notices().len() as u64)?;
        contents.notices().try_for_each(|(key, note)| self.record(&(key, &**note)))?;

        if version >= 3 {
            self.out.number(recipe_state.keys().len() as u64)?;
            recipe_state.keys().try_for_each(|key| self.out.bytes(key))?;
        }
        Ok(())
    }
}

impl Writer<'_, '_> {
    fn access(&mut self, access: &Access, version: u32) -> io::Result<()> {
        self.out.bytes(&[access.is_required().into()])?;
        self.out.number(access.holders().len() as u64)?;
        access.holders().try_for_each(|holder| self.record(&holder))?;
        self.out.number(access.tokens().len() as u64)?;
        access.tokens().try_for_each(|token| self.record(&token))?;
        if version >= 5 {
            self.out.number(access.issuers().len() as u64)?;
        }
        access.issuers().try_for_each(|issuer| self.record(&issuer))
    }

    fn migration(&mut self, migration: Option<&Migration>) -> io::Result<()> {
        let Some(migration) = migration else { return self.out.bytes(&[0]) };
        self.out.bytes(&[1])?;
        self.record(&migration.facts)?;
        self.out.number(migration.steps.len() as u64)?;
        migration.steps.iter().try_for_each(|(number, step)| self.record(&(number, &**step)))
    }
}

// ---- reading

struct Reader<'a, 'b> {
    input: &'a mut BlockReader<'b>,
    acls: Vec<Arc<AclList>>,
    tree: Tree,
}

/// A znode whose children are being read.
struct Parent {
    node: Znode,
    /// The number of children that the snapshot gives for it.
    num_children: u32,
    children: Vec<Arc<str>>,
}

pub(super) fn read(input: &mut BlockReader<'_>) -> Result<State, SnapshotError> {
    let mut reader = Reader { input, acls: Vec::new(), tree: Tree::empty() };
    let meta = reader.meta()?;
    let sessions = reader.sessions()?;
    reader.znodes()?;
    let history = reader.history()?;

    sessions.invariants(meta.last_zxid).map_err(invalid)?;
    history.invariants(meta.last_zxid).map_err(invalid)?;
    let recipe_state =
        if reader.input.version >= 2 { reader.recipe_state()? } else { RecipeState::default() };
    let access = if reader.input.version >= 4 { reader.access()? } else { Access::default() };
    let Reader { tree, .. } = reader;
    let key_space = if input.version >= 6 { key_space::read(input)? } else { Default::default() };

    recipe_state.invariants().map_err(invalid)?;
    if let Some(orphan) = recipe_state.owners().find(|owner| sessions.get(*owner).is_none()) {
        return Err(invalid(format!("tickets of session {orphan}, which is not open")));
    }
    if let Some((name, _)) =
        recipe_state.instances().find(|(_, instance)| tree.get(&instance.facts.root).is_none())
    {
        return Err(invalid(format!("instance {name} has no root")));
    }
    if let Some(orphan) = tree.owners().find(|owner| sessions.get(**owner).is_none()) {
        return Err(invalid(format!("ephemerals of session {orphan}, which is not open")));
    }

    let callers = Callers::default();
    let mut state =
        State { meta, tree, sessions, history, recipe_state, access, key_space, callers };
    state.rebuild_drafts().map_err(invalid)?;
    Ok(state)
}

impl Reader<'_, '_> {
    fn meta(&mut self) -> Result<Meta, SnapshotError> {
        let last_zxid = Zxid(self.input.number()?);
        let zxid_base = self.input.number()?;
        if last_zxid.0 > ZXID_MAX || zxid_base > ZXID_MAX {
            return Err(invalid(format!(
                "zxid {last_zxid} or base {zxid_base} is above {ZXID_MAX}"
            )));
        }
        let feature_level = self.input.number32()?;
        let tick_ms = self.input.number()?;
        let wall_ms = self.input.number()?;
        let cluster = match self.input.byte()? {
            0 => None,
            1 => Some(u128::from_le_bytes(self.array()?)),
            tag => return Err(invalid(format!("cluster tag {tag}"))),
        };
        Ok(Meta { last_zxid, zxid_base, cluster, feature_level, tick_ms, wall_ms })
    }

    fn array<const N: usize>(&mut self) -> Result<[u8; N], SnapshotError> {
        Ok(self.input.take(N)?.try_into().expect("take returns as many bytes as asked for"))
    }

    fn text(&mut self, what: &str, limit: usize) -> Result<String, SnapshotError> {
        let bytes = self.input.sized(what, limit)?;
        Ok(std::str::from_utf8(bytes)
            .map_err(|_| invalid(format!("{what} is not UTF-8")))?
            .to_owned())
    }

    fn sessions(&mut self) -> Result<Sessions, SnapshotError> {
        let mut sessions = Sessions::default();
        let mut before = SessionId(0);
        for _ in 0..self.input.number()? {
            let (id, session) = self.session()?;
            if id <= before {
                return Err(invalid(format!("session {id} follows {before}")));
            }
            sessions.insert(id, session);
            before = id;
        }
        Ok(sessions)
    }

    fn session(&mut self) -> Result<(SessionId, Session), SnapshotError> {
        let id = SessionId(self.input.number()?);
        let generation = self.input.number32()?;
        let timeout_ms = self.input.number32()?;
        let node = NodeId(self.input.number()?);
        let acked = self.input.number()?;
        let ticket = if self.input.version >= 2 { self.input.number()? } else { 0 };
        let nonce = u128::from_le_bytes(self.array()?);
        let secret_hash = self.array()?;

        let len = self.input.number()?;
        if len > limits::SESSION_WINDOW as u64 || acked > ZXID_MAX {
            return Err(invalid(format!("session {id} has {len} records after {acked}")));
        }

        let mut session = Session {
            generation,
            timeout_ms,
            node,
            ticket,
            last_seq: acked + len,
            acked,
            nonce,
            secret_hash,
            ring: Default::default(),
            ring_bytes: 0,
        };

        for _ in 0..len {
            let zxid = Zxid(self.input.number()?);
            let body = match self.input.byte()? {
                0 => {
                    let bytes =
                        self.input.sized("recorded answer", limits::SESSION_REPLIES_MAX_BYTES)?;
                    session.ring_bytes += bytes.len();
                    if decode(bytes).is_none() {
                        return Err(invalid(format!(
                            "a recorded answer of session {id} can't be decoded"
                        )));
                    }
                    RecordedBody::Full(bytes.into())
                }
                1 => RecordedBody::Hash(u64::from_le_bytes(self.array()?)),
                tag => return Err(invalid(format!("record tag {tag}"))),
            };
            session.ring.push_back(Recorded { zxid, body });
        }
        Ok((id, session))
    }

    fn znodes(&mut self) -> Result<(), SnapshotError> {
        let mut open: Vec<Parent> = Vec::new();
        let mut path = String::new();
        let mut limited = Vec::new();
        let mut loaded = Loaded::default();
        let mut first = true;

        loop {
            let tag = self.input.number()?;
            // The depth of a znode is the number of its ancestors, all of which are open. The end
            // of the list counts as above the root.
            let depth = tag.saturating_sub(1);
            if depth > open.len() as u64 || (depth == 0) != (first || tag == 0) || first && tag == 0
            {
                return Err(invalid(format!(
                    "a znode of depth {depth} below {} ancestors",
                    open.len()
                )));
            }

            while open.len() as u64 > depth
                && let Some(parent) = open.pop()
            {
                let limits_node = Arc::clone(&parent.node.path);
                if self.close(parent, &mut loaded)? {
                    limited.push(limits_node);
                }
            }
            if tag == 0 {
                break;
            }
            first = false;

            let name = self.input.sized("name", limits::PATH_MAX_BYTES)?;
            let name = std::str::from_utf8(name).map_err(|_| invalid("a name is not UTF-8"))?;
            path.clear();
            if let Some(parent) = open.last() {
                path.push_str(if &*parent.node.path == "/" { "" } else { &parent.node.path });
            }
            path.push('/');
            path.push_str(name);
            check_path(&path, name, depth)?;

            let shared: Arc<str> = Arc::from(path.as_str());
            if let Some(parent) = open.last_mut() {
                if parent.children.last().is_some_and(|before| *before >= shared) {
                    return Err(invalid(format!("{path:?} is not after its sibling")));
                }
                parent.children.push(Arc::clone(&shared));
            }

            let (node, num_children) = self.znode(shared)?;
            open.push(Parent { node, num_children, children: Vec::new() });
        }

        self.tree.load_all(loaded);
        limited.iter().for_each(|limits_node| self.tree.load_quota(limits_node));
        Ok(())
    }

    /// Loads a znode whose children are all known; true if it is a limits node.
    fn close(&mut self, parent: Parent, loaded: &mut Loaded) -> Result<bool, SnapshotError> {
        let Parent { mut node, num_children, children } = parent;
        if children.len() != num_children as usize {
            return Err(invalid(format!(
                "{}: num_children {num_children} but {} children",
                node.path,
                children.len()
            )));
        }
        node.set_children(children);
        Ok(self.tree.load(node, loaded))
    }

    /// Reads a znode, and the number of children that the snapshot gives for it.
    fn znode(&mut self, path: Arc<str>) -> Result<(Znode, u32), SnapshotError> {
        let kind = match self.input.byte()? {
            0 => Kind::Persistent,
            1 => Kind::Ephemeral(SessionId(self.input.number()?)),
            2 => Kind::Container { since: self.input.number()? },
            3 => {
                let ms = self.input.number()?;
                let since = self.input.number()?;
                if ms > limits::TTL_MAX_MS {
                    return Err(invalid(format!(
                        "{path:?} has a TTL of {ms} ms, limit {}",
                        limits::TTL_MAX_MS
                    )));
                }
                Kind::Ttl { ttl: TtlMs::new(ms), since }
            }
            tag => return Err(invalid(format!("kind {tag} of {path:?}"))),
        };

        let acl = self.acl()?;
        let input = &mut *self.input;
        let czxid = input.number()?;
        let mzxid = czxid.wrapping_add(input.number()?);
        let pzxid = czxid.wrapping_add(input.number()?);
        let ctime = input.number()?;
        let mtime = ctime.wrapping_add(input.number()?);
        let version = input.number32()? as i32;
        let aversion = input.number32()? as i32;
        let created = input.number32()?;
        let num_children = input.number32()?;
        if matches!(kind, Kind::Ephemeral(_)) && num_children > 0 {
            return Err(invalid(format!("{path:?} is ephemeral and has children")));
        }

        let data = match input.number()? {
            0 => None,
            more if more - 1 > limits::DATA_MAX_BYTES as u64 => {
                return Err(invalid(format!(
                    "{path:?} has {} bytes, limit {}",
                    more - 1,
                    limits::DATA_MAX_BYTES
                )));
            }
            more => Some(input.take(more as usize - 1)?),
        };
        let data_hash = data_hash(data);
        let data = data.map(Data::from);

        let czxid = Zxid(czxid);
        let mzxid = Zxid(mzxid);
        let pzxid = Zxid(pzxid);
        let node = Znode {
            path,
            data,
            data_hash,
            acl,
            czxid,
            mzxid,
            pzxid,
            ctime,
            mtime,
            version,
            aversion,
            created,
            extras: Extras::of(kind),
        };
        Ok((node, num_children))
    }

    fn acl(&mut self) -> Result<Arc<AclList>, SnapshotError> {
        match self.input.number()? {
            0 => {}
            number => {
                let known = usize::try_from(number - 1).ok().and_then(|at| self.acls.get(at));
                return known.cloned().ok_or_else(|| invalid(format!("ACL {number} is not known")));
            }
        }

        let len = self.input.number()?;
        if !(1..=ACL_STORED_MAX as u64).contains(&len) {
            return Err(invalid(format!("an ACL of {len} entries")));
        }

        let mut entries = Vec::new();
        for _ in 0..len {
            let permissions = Permissions(self.input.byte()?);
            let scheme = self.text("ACL scheme", limits::ACL_ID_MAX_BYTES)?;
            let id = self.text("ACL id", limits::ACL_ID_MAX_BYTES)?;
            entries.push(Acl { permissions, identity: Identity { scheme, id } });
        }
        let list = self.tree.acls.intern(entries);
        self.acls.push(Arc::clone(&list));
        Ok(list)
    }

    fn history(&mut self) -> Result<History, SnapshotError> {
        let mut history = History::new((Zxid(self.input.number()?), self.input.number32()?));
        let len = self.input.number()?;
        if len > limits::HISTORY_MAX_CHANGES as u64 {
            return Err(invalid(format!(
                "a history of {len} changes, limit {}",
                limits::HISTORY_MAX_CHANGES
            )));
        }

        for _ in 0..len {
            let zxid = Zxid(self.input.number()?);
            let index = self.input.number32()?;
            let kind = match self.input.byte()? {
                0 => EventKind::Created,
                1 => EventKind::Deleted,
                2 => EventKind::DataChanged,
                4 => EventKind::AclChanged,
                5 if self.input.version >= 2 => EventKind::Emitted,
                tag => return Err(invalid(format!("change of kind {tag}"))),
            };

            let with_parent = self.input.byte()?;
            let path = self.text("path", limits::PATH_MAX_BYTES)?;
            path::validate(&path).map_err(|error| invalid(error.to_string()))?;
            let stat = self.stat()?;
            let acl = self.acl()?;
            let parent = match with_parent {
                0 => None,
                1 => Some(self.acl()?),
                tag => return Err(invalid(format!("parent tag {tag}"))),
            };
            let payload = match kind {
                EventKind::Emitted => {
                    Some(Bytes::copy_from_slice(self.input.sized("payload", EVENT_MAX_BYTES)?))
                }
                _ => None,
            };

            let change = Change {
                zxid,
                index,
                kind,
                path: path.into(),
                stat,
                acl: Arc::clone(&acl.entries),
                parent_acl: parent.as_ref().map(|list| Arc::clone(&list.entries)),
                payload,
            };
            let term = history::term(&change, acl.hash, parent.map(|list| list.hash));
            history.push(Arc::new(change), term);
        }
        Ok(history)
    }

    fn stat(&mut self) -> Result<Stat, SnapshotError> {
        let input = &mut *self.input;
        Ok(Stat {
            czxid: Zxid(input.number()?),
            mzxid: Zxid(input.number()?),
            pzxid: Zxid(input.number()?),
            ctime: input.number()?,
            mtime: input.number()?,
            version: input.number32()? as i32,
            cversion: input.number32()? as i32,
            aversion: input.number32()? as i32,
            ephemeral_owner: SessionId(input.number()?),
            data_length: input.number32()?,
            num_children: input.number32()?,
        })
    }
}

/// Maximum size of a record of recipes: a hook with [`HOOK_PORTION`] full znodes, or a call with
/// full arguments.
const RECORD_MAX_BYTES: usize =
    (HOOK_PORTION + 1) * (limits::DATA_MAX_BYTES + limits::PATH_MAX_BYTES);

impl Reader<'_, '_> {
    fn record<T: DeserializeOwned>(&mut self, what: &str) -> Result<T, SnapshotError> {
        match postcard::take_from_bytes(self.input.sized(what, RECORD_MAX_BYTES)?) {
            Ok((record, [])) => Ok(record),
            _ => Err(invalid(format!("{what} can't be decoded"))),
        }
    }

    fn recipe_state(&mut self) -> Result<RecipeState, SnapshotError> {
        let mut records = Restored { epoch: self.input.number32()?, ..Restored::default() };
        for _ in 0..self.input.number()? {
            let id = PluginId(self.array()?);
            let author = self.array()?;
            let descriptor = self.record("descriptor")?;
            let component: Arc<[u8]> =
                self.input.sized("component", limits::PLUGIN_MAX_BYTES)?.into();
            if <[u8; 32]>::from(Sha256::digest(&component)) != id.0 {
                return Err(invalid(format!("component {id} has another hash")));
            }
            records.plugins.push((id, Plugin { author, descriptor, component }));
        }

        records.upload = match self.input.byte()? {
            0 => None,
            1 => Some(Upload {
                plugin: PluginId(self.array()?),
                author: self.array()?,
                descriptor: self.record("descriptor")?,
                total: self.input.number()?,
                bytes: self.input.sized("component", limits::PLUGIN_MAX_BYTES)?.to_vec(),
            }),
            tag => return Err(invalid(format!("upload tag {tag}"))),
        };

        for _ in 0..self.input.number()? {
            let name: Arc<str> = self.text("instance", limits::INSTANCE_NAME_MAX_BYTES)?.into();
            let facts = self.record("instance")?;
            let mut timers = Vec::new();
            let mut pending = Vec::new();
            for _ in 0..self.input.number()? {
                timers.push(self.record("timer")?);
            }
            for _ in 0..self.input.number()? {
                pending.push(self.record("hook")?);
            }
            let migration = if self.input.version >= 3 { self.migration()? } else { None };
            records.instances.push(RestoredInstance { name, facts, timers, pending, migration });
        }

        for _ in 0..self.input.number()? {
            records.tickets.push(self.record("ticket")?);
        }
        for _ in 0..self.input.number()? {
            records.notices.push(self.record("notice")?);
        }

        if self.input.version >= 3 {
            for _ in 0..self.input.number()? {
                if records.keys.len() >= KEYS_MAX || records.keys.insert(self.array()?).is_some() {
                    return Err(invalid(format!(
                        "a trusted key occurs twice, or there are more than {KEYS_MAX}"
                    )));
                }
            }
        }

        RecipeState::restore(records).map_err(invalid)
    }

    fn access(&mut self) -> Result<Access, SnapshotError> {
        let mut access = Access::default();
        match self.input.byte()? {
            0 => {}
            1 => access.require(true),
            tag => return Err(invalid(format!("grants tag {tag}"))),
        }

        for _ in 0..self.input.number()? {
            let (identity, holding): (Identity, Holding) = self.record("grants")?;
            if access.holding(&identity).is_some() {
                return Err(invalid(format!("{identity} has grants twice")));
            }
            access.set_holding(&identity, Some(holding));
        }

        for _ in 0..self.input.number()? {
            let (name, token): (String, Token) = self.record("token")?;
            if access.token(&name).is_some() {
                return Err(invalid(format!("token {name} occurs twice")));
            }
            access.set_token(&name, Some(token));
        }

        let issuers = if self.input.version >= 5 { self.input.number()? } else { 0 };
        for _ in 0..issuers {
            let (name, issuer): (String, Issuer) = self.record("issuer")?;
            access.set_issuer(&name, Some(issuer));
        }
        Ok(access)
    }

    fn migration(&mut self) -> Result<Option<RestoredMigration>, SnapshotError> {
        match self.input.byte()? {
            0 => return Ok(None),
            1 => {}
            tag => return Err(invalid(format!("migration tag {tag}"))),
        }
        let facts = self.record("migration")?;
        let mut steps = Vec::new();
        for _ in 0..self.input.number()? {
            steps.push(self.record("step of a migration")?);
        }
        Ok(Some((facts, steps)))
    }
}

/// Checks a path. The parent's path was checked before, so only the new element is checked
/// character by character.
fn check_path(path: &str, name: &str, depth: u64) -> Result<(), SnapshotError> {
    let plain = |byte: u8| (0x20..0x7f).contains(&byte) && byte != b'/';
    let good = match depth {
        0 => name.is_empty(),
        _ if path.len() > limits::PATH_MAX_BYTES || matches!(name, "" | "." | "..") => false,
        _ => name.bytes().all(plain) || !name.contains('/') && path::validate(path).is_ok(),
    };
    if good { Ok(()) } else { Err(invalid(format!("{path:?} is not a valid path"))) }
}
