//! [`Edit`]: one entry's changes to the tree, with every check in ZooKeeper's order.
//!
//! Each operation checks first and changes last, so a refused one leaves no trace. A list of steps
//! (multi, transaction) keeps what it replaced, and [`Edit::rollback`] restores it. This includes
//! counters and indexes, because undoing uses the tree's only mutator.
//!
//! Clients rely on the order of checks, because it decides which refusal they get. Not here:
//! sessions and recorded answers (`session.rs`), and who gets which change (`state/apply.rs`
//! returns the changes).
//!
//! Source: ZooKeeper server/PrepRequestProcessor.java `pRequest2Txn`.

use std::sync::Arc;

use bytes::Bytes;
use quorate_model::{
    Acl, Code, Compare, Create, CreateMode, EventKind, Identity, Permissions, Refusal, Reply,
    SessionId, Stat, Step, StepReply, Write, Zxid, limits, path,
};
use smallvec::SmallVec;

use crate::{
    types::{
        applied::Change,
        config::{CONFIG_PATH, Config, Server},
        digest::Digest,
        recipe::{DEPENDS_ON, RECIPES_ROOT},
    },
    znodes::{
        acl::{self, AclList},
        history,
        tree::Tree,
        znode::{Data, Extras, Kind, Znode, data_hash, kind_of, next_version},
    },
};

/// Who changes the tree, and when.
#[derive(Clone, Copy)]
pub(crate) struct Context<'a> {
    pub(crate) zxid: Zxid,
    pub(crate) wall_ms: u64,
    pub(crate) tick_ms: u64,
    pub(crate) session: SessionId,
    pub(crate) identities: &'a [Identity],
    /// Whether the server or a recipe makes the change. Then no ACL is checked, and the subtrees of
    /// instances may change.
    pub(crate) server: bool,
    /// Whether ACLs may name tokens.
    pub(crate) tokens: bool,
    /// Whether a guard also checks the znode that the guarded one depends on.
    pub(crate) dependent_guards: bool,
}

impl Context<'static> {
    /// The context of a change that no client asked for.
    pub(crate) fn of_server(zxid: Zxid, wall_ms: u64, tick_ms: u64) -> Self {
        Self {
            zxid,
            wall_ms,
            tick_ms,
            session: SessionId(0),
            identities: &[],
            server: true,
            tokens: false,
            dependent_guards: false,
        }
    }
}

/// The changes of an entry so far, each with its digest term.
pub(crate) type Changed = SmallVec<[(Arc<Change>, Digest); 1]>;

/// A path, and the znode that it had before.
pub(crate) type Replaced = (Arc<str>, Option<Arc<Znode>>);

/// The tree while an entry changes it.
pub(crate) struct Edit<'a> {
    tree: &'a mut Tree,
    context: Context<'a>,
    /// The changes so far, each with its digest term.
    pub(crate) changes: Changed,
    /// What was replaced so far; kept only where a later step may be refused.
    undo: Option<Vec<Replaced>>,
}

/// Whether a znode can never be deleted.
///
/// Source: ZooKeeper server/PrepRequestProcessor.java `isSpecialPath`.
fn is_special(path: &str) -> bool {
    matches!(path, "/" | "/zookeeper" | "/zookeeper/quota" | CONFIG_PATH)
}

/// Returns the parent by the last slash, before the whole path is checked. Refuses a path that has
/// no slash, or a NUL.
fn parent_by_slash(path: &str) -> Result<&str, Code> {
    match path.rfind('/') {
        _ if path.contains('\0') => Err(Code::BadArguments),
        None => Err(Code::BadArguments),
        Some(0) => Ok("/"),
        Some(at) => Ok(&path[..at]),
    }
}

fn valid(path: &str) -> Result<(), Code> {
    path::validate(path).map_err(|_| Code::BadArguments)
}

fn expect(version: i32, current: i32) -> Result<(), Code> {
    if version == -1 || version == current { Ok(()) } else { Err(Code::BadVersion) }
}

impl<'a> Edit<'a> {
    pub(crate) fn new(tree: &'a mut Tree, context: Context<'a>) -> Self {
        Self { tree, context, changes: SmallVec::new(), undo: None }
    }

    /// Continues with an entry's changes. `undo`: what a recipe's run has replaced so far, if that
    /// is to be kept.
    pub(crate) fn resume(
        tree: &'a mut Tree,
        context: Context<'a>,
        changes: Changed,
        undo: Option<Vec<Replaced>>,
    ) -> Self {
        Self { tree, context, changes, undo }
    }

    /// Returns the values with which [`Edit::resume`] continues.
    pub(crate) fn pause(self) -> (Changed, Vec<Replaced>) {
        (self.changes, self.undo.unwrap_or_default())
    }

    /// Applies one write of a session, all of it or nothing.
    pub(crate) fn write(&mut self, write: &Write) -> Result<Reply, Refusal> {
        match write {
            Write::Create(create) => {
                Ok(self.create(create).map(|(path, stat)| Reply::Created { path, stat })?)
            }
            Write::Delete { path, version } => {
                Ok(self.delete(path, *version).map(|()| Reply::Deleted)?)
            }
            Write::Set { path, data, version } => {
                Ok(self.set(path, data.as_deref(), *version).map(|stat| Reply::Set { stat })?)
            }
            Write::SetAcl { path, acl, version } => {
                Ok(self.set_acl(path, acl, *version).map(|stat| Reply::Set { stat })?)
            }
            Write::Multi(steps) => self.steps(steps).map(Reply::Multi),
            Write::Txn { compare, then, or_else } => {
                let succeeded = self.compare(compare)?;
                let steps = self.steps(if succeeded { then } else { or_else })?;
                Ok(Reply::Txn { succeeded, steps })
            }
            Write::DeleteTree { path, limit } => Ok(self.delete_tree(path, *limit)?),
            // These need more than the tree; `state/apply.rs` handles them.
            Write::CloseSession | Write::Call(_) | Write::Cancel { .. } | Write::Acknowledge(_) => {
                Err(Code::Unimplemented.into())
            }
        }
    }

    /// Refuses a change in the subtree of a recipe's instance, which only the recipe may change
    /// (rules.md 20).
    fn check_not_recipe_subtree(&self, path: &str) -> Result<(), Code> {
        if self.context.server || !path::is_under(path, RECIPES_ROOT) {
            Ok(())
        } else {
            Err(Code::NoAuth)
        }
    }

    fn require(&self, node: &Znode, wanted: Permissions) -> Result<(), Code> {
        if self.context.server {
            return Ok(());
        }
        if acl::allows(&node.acl.entries, self.context.identities, wanted) {
            Ok(())
        } else {
            Err(Code::NoAuth)
        }
    }

    fn find(&self, path: &str) -> Result<Arc<Znode>, Code> {
        self.tree.get(path).cloned().ok_or(Code::NoNode)
    }

    /// Returns a znode that the caller may read: `None` if it is missing, `NoAuth` if it is
    /// unreadable.
    fn readable(&self, path: &str) -> Result<Option<&Znode>, Code> {
        let Some(node) = self.tree.get(path) else { return Ok(None) };
        self.require(node, Permissions::READ)?;
        Ok(Some(node))
    }

    fn replace(&mut self, path: &Arc<str>, new: Option<Arc<Znode>>) {
        let old = self.tree.replace(path, new);
        if let Some(undo) = &mut self.undo {
            undo.push((Arc::clone(path), old));
        }
    }

    /// Changes a znode that was found before, and returns it.
    fn update(&mut self, path: &str, change: impl FnOnce(&mut Znode)) -> Arc<Znode> {
        if let (Some(undo), Some(old)) = (&mut self.undo, self.tree.get(path)) {
            undo.push((Arc::clone(&old.path), Some(Arc::clone(old))));
        }
        self.tree.update(path, change).expect("it was found in this operation")
    }

    fn record_event(&mut self, kind: EventKind, node: &Znode, parent_acl: Option<&AclList>) {
        self.record_for_readers(&node.acl, kind, node, parent_acl);
    }

    /// `acl` decides who may see the change. For a deletion or a change of ACL it is the old one,
    /// so that clients that can't see the znode any more still get the event.
    fn record_for_readers(
        &mut self,
        acl: &AclList,
        kind: EventKind,
        node: &Znode,
        parent_acl: Option<&AclList>,
    ) {
        let change = Change {
            zxid: self.context.zxid,
            index: self.changes.len() as u32,
            kind,
            path: Arc::clone(&node.path),
            stat: node.stat(),
            acl: Arc::clone(&acl.entries),
            parent_acl: parent_acl.map(|acl| Arc::clone(&acl.entries)),
            payload: None,
        };

        let term = history::term(&change, acl.hash, parent_acl.map(|acl| acl.hash));
        self.changes.push((Arc::new(change), term));
    }

    /// Creates one znode and returns its path and stat.
    ///
    /// After: the parent's count of children and its pzxid have advanced.
    ///
    /// Errors: in this order: BadArguments (mode, then slash or NUL), InvalidAcl, NoNode (parent),
    /// NoAuth (CREATE on the parent), BadArguments (whole path), NodeExists,
    /// NoChildrenForEphemerals, QuotaExceeded.
    fn create(&mut self, create: &Create) -> Result<(String, Stat), Code> {
        if let CreateMode::Ttl(ms) = create.mode
            && !(1..=limits::TTL_MAX_MS).contains(&ms)
        {
            return Err(Code::BadArguments);
        }

        let parent_path = parent_by_slash(&create.path)?;
        let acl =
            self.tree.acls.admit(&create.acl, self.context.identities, self.context.tokens)?;
        let parent = self.tree.get(parent_path).ok_or(Code::NoNode)?;
        self.require(parent, Permissions::CREATE)?;
        let parent_acl = Arc::clone(&parent.acl);
        let parent_kind = parent.kind();

        let path: Arc<str> = if create.sequential {
            format!("{}{:010}", create.path, parent.created as i32).into()
        } else {
            create.path.as_str().into()
        };
        self.check_not_recipe_subtree(&path)?;
        valid(&path)?;
        if self.tree.get(&path).is_some() {
            return Err(Code::NodeExists);
        }
        if matches!(parent_kind, Kind::Ephemeral(_)) {
            return Err(Code::NoChildrenForEphemerals);
        }

        let data = create.data.as_deref();
        let kind = kind_of(create.mode, self.context.session, self.context.tick_ms);
        self.place(path, data, acl, kind, parent_path, parent_acl)
    }

    /// Creates one znode of a recipe, with the ACL of the instance's root.
    ///
    /// Errors: in this order: NoNode (parent), BadArguments (path), NodeExists,
    /// NoChildrenForEphemerals, QuotaExceeded.
    pub(crate) fn create_for_recipe(
        &mut self,
        path: &str,
        sequential: bool,
        data: &[u8],
        kind: Kind,
        root: &str,
    ) -> Result<(Arc<str>, Stat), Code> {
        let parent_path = parent_by_slash(path)?;
        let parent = self.tree.get(parent_path).ok_or(Code::NoNode)?;
        let parent_acl = Arc::clone(&parent.acl);
        let parent_kind = parent.kind();

        let full: Arc<str> = if sequential {
            format!("{path}{:010}", parent.created as i32).into()
        } else {
            path.into()
        };
        valid(&full)?;
        if self.tree.get(&full).is_some() {
            return Err(Code::NodeExists);
        }
        if matches!(parent_kind, Kind::Ephemeral(_)) {
            return Err(Code::NoChildrenForEphemerals);
        }

        let acl = Arc::clone(&self.find(root)?.acl);
        let (_, stat) =
            self.place(Arc::clone(&full), Some(data), acl, kind, parent_path, parent_acl)?;
        Ok((full, stat))
    }

    pub(crate) fn has(&self, path: &str) -> bool {
        self.tree.get(path).is_some()
    }

    /// Creates one persistent znode that every client may read.
    ///
    /// Errors: as [`Edit::create_for_recipe`].
    pub(crate) fn create_for_server(&mut self, path: &str, data: &[u8]) -> Result<(), Code> {
        self.create_unchecked(path, data, Acl::read_only())
    }

    /// As [`Edit::create_for_server`], for an empty znode that every client may change.
    pub(crate) fn create_for_clients(&mut self, path: &str) -> Result<(), Code> {
        self.create_unchecked(path, &[], Acl::open())
    }

    fn create_unchecked(&mut self, path: &str, data: &[u8], acl: Vec<Acl>) -> Result<(), Code> {
        let parent_path = parent_by_slash(path)?;
        let parent = self.tree.get(parent_path).ok_or(Code::NoNode)?;
        let parent_acl = Arc::clone(&parent.acl);
        let parent_kind = parent.kind();
        if self.has(path) {
            return Err(Code::NodeExists);
        }
        if matches!(parent_kind, Kind::Ephemeral(_)) {
            return Err(Code::NoChildrenForEphemerals);
        }
        let acl = self.tree.acls.intern(acl);
        self.place(path.into(), Some(data), acl, Kind::Persistent, parent_path, parent_acl)
            .map(|_| ())
    }

    /// Adds a new znode to the tree, after all checks but the quota.
    fn place(
        &mut self,
        path: Arc<str>,
        data: Option<&[u8]>,
        acl: Arc<AclList>,
        kind: Kind,
        parent_path: &str,
        parent_acl: Arc<AclList>,
    ) -> Result<(String, Stat), Code> {
        if self.tree.over_quota(&path, 1, data.map_or(0, |data| data.len() as i64)) {
            return Err(Code::QuotaExceeded);
        }

        let Context { zxid, wall_ms, .. } = self.context;
        let node = Arc::new(Znode {
            path: Arc::clone(&path),
            data: data.map(Data::from),
            data_hash: data_hash(data),
            acl,
            czxid: zxid,
            mzxid: zxid,
            pzxid: zxid,
            ctime: wall_ms,
            mtime: wall_ms,
            version: 0,
            aversion: 0,
            created: 0,
            extras: Extras::of(kind),
        });

        self.replace(&path, Some(Arc::clone(&node)));
        self.update(parent_path, |parent| {
            parent.add_child(Arc::clone(&path));
            parent.created = parent.created.wrapping_add(1);
            parent.pzxid = zxid;
        });

        self.record_event(EventKind::Created, &node, Some(&parent_acl));
        Ok((path.as_ref().to_owned(), node.stat()))
    }

    /// Deletes one childless znode.
    ///
    /// Errors: in this order: BadArguments (special path), NoNode (parent), NoAuth (DELETE on the
    /// parent), NoNode, BadVersion, NotEmpty.
    pub(crate) fn delete(&mut self, path: &str, version: i32) -> Result<(), Code> {
        let node = self.deletable(path)?.ok_or(Code::NoNode)?;
        expect(version, node.version)?;
        if node.children().is_some() {
            return Err(Code::NotEmpty);
        }
        self.remove(&node);
        Ok(())
    }

    /// The checks that a delete does before it looks at the znode itself.
    fn deletable(&self, path: &str) -> Result<Option<Arc<Znode>>, Code> {
        let parent = parent_by_slash(path)?;
        if is_special(path) {
            return Err(Code::BadArguments);
        }
        let parent = self.tree.get(parent).ok_or(Code::NoNode)?;
        self.require(parent, Permissions::DELETE)?;
        self.check_not_recipe_subtree(path)?;
        Ok(self.tree.get(path).cloned())
    }

    /// Removes a childless znode without any checks.
    pub(crate) fn remove(&mut self, node: &Znode) {
        self.replace(&node.path, None);
        let zxid = self.context.zxid;
        // Only the root has no parent, and it can't be deleted.
        let parent = path::parent_of(&node.path).map(|parent| {
            self.update(parent, |parent| {
                parent.remove_child(&node.path);
                parent.pzxid = zxid;
            })
        });
        self.record_event(EventKind::Deleted, node, parent.as_ref().map(|parent| &*parent.acl));
    }

    /// Removes all ephemerals of a session, in the order of their paths.
    pub(crate) fn remove_ephemerals(&mut self, session: SessionId) {
        for path in self.tree.ephemerals(session).cloned().unwrap_or_default().iter() {
            if let Some(node) = self.tree.get(path).cloned() {
                self.remove(&node);
            }
        }
    }

    /// Emits an event to the watches of a recipe's instance. Its path is below the instance's root,
    /// but there is no such znode.
    ///
    /// Before: the root exists.
    pub(crate) fn emit(&mut self, root: &str, topic: &str, payload: Bytes) {
        let Some(root) = self.tree.get(root) else { return };
        let Context { zxid, wall_ms, .. } = self.context;
        let stat = Stat {
            czxid: zxid,
            mzxid: zxid,
            pzxid: zxid,
            ctime: wall_ms,
            mtime: wall_ms,
            data_length: payload.len() as u32,
            ..Stat::default()
        };

        let change = Change {
            zxid,
            index: self.changes.len() as u32,
            kind: EventKind::Emitted,
            path: format!("{}/events/{topic}", root.path).into(),
            stat,
            acl: Arc::clone(&root.acl.entries),
            parent_acl: None,
            payload: Some(payload),
        };

        let term = history::term(&change, root.acl.hash, None);
        self.changes.push((Arc::new(change), term));
    }

    /// Removes a container or TTL znode if it is due at this entry's tick.
    pub(crate) fn reap(&mut self, path: &str) {
        let Some(node) = self.tree.get(path).cloned() else { return };
        if node.due().is_some_and(|after| after < self.context.tick_ms) {
            self.remove(&node);
        }
    }

    /// Sets data.
    ///
    /// Errors: in this order: BadArguments (path), NoNode, NoAuth (WRITE), QuotaExceeded,
    /// BadVersion.
    pub(crate) fn set(
        &mut self,
        path: &str,
        data: Option<&[u8]>,
        version: i32,
    ) -> Result<Stat, Code> {
        let Some(node) = self.tree.get(path) else {
            // Every path in the tree is valid, so only a missing one needs this check, which comes
            // first.
            valid(path)?;
            return Err(Code::NoNode);
        };

        self.require(node, Permissions::WRITE)?;
        self.check_not_recipe_subtree(path)?;
        if self.tree.over_quota(
            path,
            0,
            data.map_or(0, |data| data.len() as i64) - node.data_len() as i64,
        ) {
            return Err(Code::QuotaExceeded);
        }
        expect(version, node.version)?;

        let Context { zxid, wall_ms, tick_ms, .. } = self.context;
        let next = self.update(path, |node| {
            node.set_data(data);
            node.version = next_version(node.version);
            node.mzxid = zxid;
            node.mtime = wall_ms;
            node.restart_lifetime(tick_ms);
        });
        self.record_event(EventKind::DataChanged, &next, None);
        Ok(next.stat())
    }

    /// Writes the members to `/zookeeper/config`, unless they are unchanged. As in ZooKeeper, the
    /// znode has version -1 from then on.
    pub(crate) fn configure(&mut self, servers: &[Server]) {
        // It can't be deleted, so it exists.
        let Some(node) = self.tree.get(CONFIG_PATH) else { return };

        let Context { zxid, wall_ms, .. } = self.context;
        let before = node.data.as_deref().unwrap_or_default();
        let same =
            Config { servers: servers.to_vec(), version: Config::read(before).version }.text();
        if before == same.as_bytes() {
            return;
        }

        let text = Config { servers: servers.to_vec(), version: zxid }.text();
        let next = self.update(CONFIG_PATH, |node| {
            node.set_data(Some(text.as_bytes()));
            node.version = -1;
            node.mzxid = zxid;
            node.mtime = wall_ms;
        });
        self.record_event(EventKind::DataChanged, &next, None);
    }

    /// Sets the ACL; only `aversion` changes.
    ///
    /// Errors: in this order: BadArguments (path), InvalidAcl, NoNode, NoAuth (ADMIN), BadVersion.
    fn set_acl(&mut self, path: &str, acl: &[Acl], version: i32) -> Result<Stat, Code> {
        valid(path)?;
        let acl = self.tree.acls.admit(acl, self.context.identities, self.context.tokens)?;
        let node = self.tree.get(path).ok_or(Code::NoNode)?;
        self.require(node, Permissions::ADMIN)?;
        self.check_not_recipe_subtree(path)?;
        expect(version, node.aversion)?;
        let before = Arc::clone(&node.acl);
        let next = self.update(path, |node| {
            node.acl = acl;
            node.aversion = next_version(node.aversion);
        });
        self.record_for_readers(&before, EventKind::AclChanged, &next, None);
        Ok(next.stat())
    }

    /// Removes a subtree from the bottom up, at most `limit` znodes.
    ///
    /// Errors: BadArguments (limit, special path), NoNode, NoAuth (DELETE on the parent of each
    /// znode that would be removed now); then nothing is removed.
    fn delete_tree(&mut self, path: &str, limit: u32) -> Result<Reply, Code> {
        if !(1..=limits::DELETE_TREE_MAX).contains(&limit) {
            return Err(Code::BadArguments);
        }

        let top = self.deletable(path)?.ok_or(Code::NoNode)?;
        let to_delete = self.tree.deepest_first(&top.path, limit as usize);

        let mut checked: Option<&str> = None;
        for path in &to_delete {
            self.check_not_recipe_subtree(path)?;
            let parent = path::parent_of(path);
            if parent != checked {
                checked = parent;
                let parent = parent.and_then(|parent| self.tree.get(parent)).ok_or(Code::NoNode)?;
                self.require(parent, Permissions::DELETE)?;
            }
        }

        for path in &to_delete {
            let node = self.find(path)?;
            self.remove(&node);
        }
        Ok(Reply::DeletedTree {
            deleted: to_delete.len() as u32,
            more: self.tree.get(path).is_some(),
        })
    }

    /// Removes a whole subtree, without any checks and without a limit.
    pub(crate) fn remove_tree(&mut self, path: &str) {
        self.remove_part_of_tree(path, usize::MAX);
    }

    /// Removes at most `limit` znodes of a subtree, the deepest first, without any checks.
    pub(crate) fn remove_part_of_tree(&mut self, path: &str, limit: usize) {
        let Some(top) = self.tree.get(path).map(|node| Arc::clone(&node.path)) else { return };
        for path in self.tree.deepest_first(&top, limit) {
            if let Some(node) = self.tree.get(&path).cloned() {
                self.remove(&node);
            }
        }
    }

    /// Whether all comparisons hold. One unreadable znode refuses them all, so that the answer
    /// reveals nothing about it.
    fn compare(&self, compare: &[Compare]) -> Result<bool, Code> {
        if compare.len() > limits::TXN_MAX_COMPARES {
            return Err(Code::LimitExceeded);
        }

        let mut all = true;
        for comparison in compare {
            let node = self.readable(comparison.path())?;
            all &= match comparison {
                Compare::Exists(_) => node.is_some(),
                Compare::Absent(_) => node.is_none(),
                Compare::Version(_, version) => node.is_some_and(|node| node.version == *version),
                Compare::Mzxid(_, zxid) => node.is_some_and(|node| node.mzxid == *zxid),
                Compare::Czxid(_, zxid) => node.is_some_and(|node| node.czxid == *zxid),
                Compare::Data(_, data) => {
                    node.is_some_and(|node| node.data.as_deref() == Some(data.as_ref()))
                }
                Compare::NumChildren(_, count) => {
                    node.is_some_and(|node| node.num_children() == *count)
                }
            };
        }
        Ok(all)
    }

    /// Applies all steps under one zxid, or none. The refusal names the step.
    fn steps(&mut self, steps: &[Step]) -> Result<Vec<StepReply>, Refusal> {
        if steps.len() > limits::MULTI_MAX_STEPS {
            return Err(Code::LimitExceeded.into());
        }

        self.tree.begin_multi();
        let result = self.all_steps_or_none(steps);
        self.tree.end_multi();
        result
    }

    fn all_steps_or_none(&mut self, steps: &[Step]) -> Result<Vec<StepReply>, Refusal> {
        self.undo = Some(Vec::new());
        let mut replies = Vec::with_capacity(steps.len());
        for (index, step) in steps.iter().enumerate() {
            match self.step(step) {
                Ok(reply) => replies.push(reply),
                Err(code) => {
                    self.rollback();
                    return Err(Refusal { code, step: Some(index as u32) });
                }
            }
        }
        self.undo = None;
        Ok(replies)
    }

    /// Undoes all changes since the steps began, from the last to the first.
    fn rollback(&mut self) {
        for (path, old) in self.undo.take().into_iter().flatten().rev() {
            self.tree.replace(&path, old);
        }
        self.changes.clear();
    }

    fn step(&mut self, step: &Step) -> Result<StepReply, Code> {
        match step {
            Step::Create(create) => {
                self.create(create).map(|(path, stat)| StepReply::Created { path, stat })
            }
            Step::CreateIfAbsent(create) => {
                if create.sequential {
                    return Err(Code::BadArguments);
                }
                match self.create(create) {
                    Ok((path, stat)) => Ok(StepReply::Created { path, stat }),
                    Err(Code::NodeExists) => match self.readable(&create.path)? {
                        Some(node) => Ok(StepReply::Existed { stat: node.stat() }),
                        None => Err(Code::NodeExists),
                    },
                    Err(code) => Err(code),
                }
            }
            Step::Delete { path, version } => {
                self.delete(path, *version).map(|()| StepReply::Deleted)
            }
            Step::DeleteIfUnchanged { path, mzxid } => match self.deletable(path) {
                Ok(Some(node)) if node.mzxid == *mzxid => {
                    self.delete(path, -1)?;
                    Ok(StepReply::Deleted)
                }
                Ok(_) | Err(Code::NoNode) => Ok(StepReply::Kept),
                Err(code) => Err(code),
            },
            Step::Set { path, data, version } => {
                self.set(path, data.as_deref(), *version).map(|stat| StepReply::Set { stat })
            }
            Step::Check { path, version } => {
                valid(path)?;
                let node = self.readable(path)?.ok_or(Code::NoNode)?;
                expect(*version, node.version)?;
                Ok(StepReply::Checked)
            }
            Step::CheckAbsent { path } => match self.readable(path)? {
                Some(_) => Err(Code::NodeExists),
                None => Ok(StepReply::Checked),
            },
            Step::Guard { path, token } => match self.readable(path)? {
                Some(node) if node.czxid == *token && !self.has_lost_dependency(path, node) => {
                    Ok(StepReply::Checked)
                }
                _ => Err(Code::GuardFailed),
            },
            Step::RaiseCounter { path, created } => {
                self.raise_counter(path, *created).map(|stat| StepReply::Set { stat })
            }
        }
    }

    /// Whether a recipe's znode depends on another one that was deleted since. This lets a recipe
    /// end any number of guards with one write.
    fn has_lost_dependency(&self, path: &str, node: &Znode) -> bool {
        let dependency = node.data.as_deref().and_then(|data| data.strip_prefix(DEPENDS_ON));
        let Some(dependency) = dependency.filter(|_| self.context.dependent_guards) else {
            return false;
        };
        let below = path.strip_prefix(RECIPES_ROOT).and_then(|rest| rest.strip_prefix('/'));
        let Some((instance, _)) = below.and_then(|below| below.split_once('/')) else {
            return false;
        };

        let Ok(dependency) = std::str::from_utf8(dependency) else { return true };
        let found = self.tree.get(&format!("{RECIPES_ROOT}/{instance}/{dependency}"));
        found.is_none_or(|found| found.czxid > node.czxid)
    }

    /// Raises a znode's counter of created children. No event is sent, since no child was added or
    /// removed.
    ///
    /// Errors: in this order: BadArguments (path), NoNode, NoAuth (ADMIN).
    fn raise_counter(&mut self, path: &str, created: u32) -> Result<Stat, Code> {
        valid(path)?;
        let node = self.find(path)?;
        self.require(&node, Permissions::ADMIN)?;
        self.check_not_recipe_subtree(path)?;
        if created <= node.created {
            return Ok(node.stat());
        }
        let next = Znode { created, ..(*node).clone() };
        let stat = next.stat();
        self.replace(&node.path, Some(Arc::new(next)));
        Ok(stat)
    }
}
