//! The znodes of an instance, as its recipe reads and writes them.

use std::{ops::Bound, sync::Arc};

use bytes::Bytes;
use quorate_model::{Code, Stat, limits, path};

use super::types::{LIST_MAX, Mode, RESERVED, RunContext};
use super::{Answered, Scope};
use crate::{
    types::effects::{Child, Effect, Lifetime, NODE_BYTES, Node, OverLimit, TreeError},
    znodes::{
        edit::{Context, Edit},
        tree::Tree,
        znode::Znode,
    },
};

impl Scope {
    // ---- tree

    /// Converts a path relative to the instance's root to a full path.
    pub(super) fn resolve(&self, relative: &str) -> Result<String, TreeError> {
        if relative.is_empty() {
            return Ok(self.instance.facts.root.to_string());
        }
        if relative.starts_with('@') {
            return Err(TreeError::OutOfScope);
        }
        let full = [&self.instance.facts.root, "/", relative].concat();
        path::validate(&full).map_err(|_| TreeError::BadPath)?;
        Ok(full)
    }

    /// Does the same for a change. Refuses the root, and znodes that only the server writes.
    pub(super) fn resolve_own(&self, relative: &str) -> Result<String, TreeError> {
        if self.mode != Mode::Write {
            return Err(TreeError::ReadOnly);
        }
        let full = self.resolve(relative)?;
        if relative.is_empty() || RESERVED.contains(&relative.split('/').next().unwrap_or_default())
        {
            return Err(TreeError::OutOfScope);
        }
        Ok(full)
    }

    pub(crate) fn node(znode: &Znode) -> Node {
        Node { data: znode.bytes().unwrap_or_default(), stat: znode.stat() }
    }

    /// Reads a znode.
    pub fn get(&mut self, relative: &str) -> Answered<Node> {
        self.charge_call()?;
        let full = match self.resolve(relative) {
            Ok(full) => full,
            Err(error) => return Ok(Err(error)),
        };
        let Some(node) = self.tree.get(&full).map(|znode| Self::node(znode)) else {
            return Ok(Err(TreeError::NoNode));
        };
        self.charge_read(NODE_BYTES + node.data.len())?;
        Ok(Ok(node))
    }

    /// The stat of a znode, if there is one.
    pub fn exists(&mut self, relative: &str) -> Answered<Option<Stat>> {
        self.charge_call()?;
        self.charge_read(NODE_BYTES)?;
        Ok(self.resolve(relative).map(|full| self.tree.get(&full).map(|znode| znode.stat())))
    }

    /// Creates a znode.
    pub fn create(&mut self, relative: &str, data: Bytes, life: Lifetime) -> Answered<Stat> {
        self.charge_call()?;
        self.charge_written(data.len())?;
        Ok(self
            .resolve_own(relative)
            .and_then(|full| self.create_at(full, false, data, life).map(|(_, stat)| stat)))
    }

    /// Creates a znode whose name is the prefix and its parent's counter with ten digits, and
    /// returns that name.
    pub fn create_sequential(
        &mut self,
        prefix: &str,
        data: Bytes,
        life: Lifetime,
    ) -> Answered<String> {
        self.charge_call()?;
        self.charge_written(data.len())?;
        if self.mode != Mode::Write {
            return Ok(Err(TreeError::ReadOnly));
        }

        // The prefix alone need not be a valid path: it may end in a slash.
        if prefix.starts_with('@')
            || RESERVED.contains(&prefix.split('/').next().unwrap_or_default())
        {
            return Ok(Err(TreeError::OutOfScope));
        }

        let full = format!("{}/{prefix}", self.instance.facts.root);
        Ok(self.create_at(full, true, data, life).map(|(path, _)| path::name_of(&path).to_owned()))
    }

    pub(super) fn create_at(
        &mut self,
        full: String,
        sequential: bool,
        data: Bytes,
        life: Lifetime,
    ) -> Result<(Arc<str>, Stat), TreeError> {
        let kind = match life {
            Lifetime::Ephemeral(session) if self.sessions.get(session).is_none() => {
                return Err(TreeError::NoSession);
            }
            Lifetime::Ttl(ms) if !(1..=limits::TTL_MAX_MS).contains(&ms) => {
                return Err(TreeError::TooLarge);
            }
            life => life.kind(self.run_context.tick_ms),
        };

        self.charge_write(data.len())?;
        let root = Arc::clone(&self.instance.facts.root);
        let created =
            self.edit(|edit| edit.create_for_recipe(&full, sequential, &data, kind, &root))?;
        self.effects.push(Effect::Create { path: Arc::clone(&created.0), data, life });
        Ok(created)
    }

    /// Sets data; with a `version`, only if the znode still has it.
    pub fn set(&mut self, relative: &str, data: Bytes, version: Option<u32>) -> Answered<Stat> {
        self.charge_call()?;
        self.charge_written(data.len())?;
        let (full, version) = match (self.resolve_set(relative), expected(version)) {
            (Err(error), _) | (_, Err(error)) => return Ok(Err(error)),
            (Ok(full), Ok(version)) => (full, version),
        };
        Ok(self.charge_write(data.len()).and_then(|()| {
            let stat = self.edit(|edit| edit.set(&full, Some(&data), version))?;
            self.effects.push(Effect::Set { path: full.into(), data });
            Ok(stat)
        }))
    }

    /// As [`Scope::resolve_own`], but the root has data that the recipe may set.
    pub(super) fn resolve_set(&self, relative: &str) -> Result<String, TreeError> {
        if relative.is_empty() && self.mode == Mode::Write {
            self.resolve("")
        } else {
            self.resolve_own(relative)
        }
    }

    /// Removes a childless znode; with a `version`, only if the znode still has it.
    pub fn delete(&mut self, relative: &str, version: Option<u32>) -> Answered<()> {
        self.charge_call()?;
        let (full, version) = match (self.resolve_own(relative), expected(version)) {
            (Err(error), _) | (_, Err(error)) => return Ok(Err(error)),
            (Ok(full), Ok(version)) => (full, version),
        };
        Ok(self.charge_write(0).and_then(|()| {
            self.edit(|edit| edit.delete(&full, version))?;
            self.effects.push(Effect::Delete { path: full.into() });
            Ok(())
        }))
    }

    /// Removes a znode and everything below it, and returns how many znodes were removed. If that
    /// is more than the run may still write, it returns `TooLarge` and removes nothing.
    pub fn delete_tree(&mut self, relative: &str) -> Answered<u32> {
        self.charge_call()?;
        let full = match self.resolve_own(relative) {
            Ok(full) => full,
            Err(error) => return Ok(Err(error)),
        };
        let Some(top) = self.tree.get(&full).map(|node| Arc::clone(&node.path)) else {
            return Ok(Err(TreeError::NoNode));
        };

        let left = self.budget.writes as usize;
        let to_delete = self.tree.deepest_first(&top, left + 1);
        if to_delete.len() > left {
            return Ok(Err(TreeError::TooLarge));
        }
        self.budget.writes -= to_delete.len() as u32;
        let count = to_delete.len() as u32;

        for path in to_delete {
            if let Err(error) = self.edit(|edit| edit.delete(&path, -1)) {
                return Ok(Err(error));
            }
            self.effects.push(Effect::Delete { path });
        }
        Ok(Ok(count))
    }

    /// Returns names of children after `after`, ordered by bytes, at most `limit`.
    pub fn children(
        &mut self,
        relative: &str,
        after: Option<&str>,
        limit: u32,
    ) -> Answered<Vec<String>> {
        self.charge_call()?;
        self.page(relative, after, limit, |path, _| {
            (path::name_of(path).to_owned(), path::name_of(path).len())
        })
    }

    /// As [`Scope::children`], with data and stat of each child.
    pub fn scan(
        &mut self,
        relative: &str,
        after: Option<&str>,
        limit: u32,
    ) -> Answered<Vec<Child>> {
        self.charge_call()?;
        self.page(relative, after, limit, |path, tree| {
            let node = tree.get(path).map(|znode| Self::node(znode));
            // The list of children is derived from the znodes, so the znode exists.
            let node = node.unwrap_or(Node { data: Bytes::new(), stat: Stat::default() });
            let name = path::name_of(path).to_owned();
            let bytes = NODE_BYTES + name.len() + node.data.len();
            (Child { name, node }, bytes)
        })
    }

    pub(super) fn page<T>(
        &mut self,
        relative: &str,
        after: Option<&str>,
        limit: u32,
        mut item: impl FnMut(&str, &Tree) -> (T, usize),
    ) -> Answered<Vec<T>> {
        let full = match self.resolve(relative) {
            Ok(full) => full,
            Err(error) => return Ok(Err(error)),
        };
        if self.tree.get(&full).is_none() {
            return Ok(Err(TreeError::NoNode));
        }

        let after = after.map(|name| path::join(&full, name));
        let start = after.as_deref().map_or(Bound::Unbounded, Bound::Excluded);
        let mut found = Vec::new();
        let mut bytes = 0;
        if let Some(children) = self.tree.children(&full) {
            for path in children
                .range::<_, str>((start, Bound::Unbounded))
                .take(limit.min(LIST_MAX) as usize)
            {
                let (found_item, size) = item(path, &self.tree);
                bytes += size;
                if bytes > self.budget.read {
                    return Err(OverLimit);
                }
                found.push(found_item);
            }
        }

        self.charge_read(bytes)?;
        Ok(Ok(found))
    }

    pub(super) fn charge_write(&mut self, bytes: usize) -> Result<(), TreeError> {
        if bytes > limits::DATA_MAX_BYTES {
            return Err(TreeError::TooLarge);
        }
        self.budget.writes = self.budget.writes.checked_sub(1).ok_or(TreeError::TooLarge)?;
        Ok(())
    }

    pub(super) fn edit<T>(
        &mut self,
        change: impl FnOnce(&mut Edit<'_>) -> Result<T, Code>,
    ) -> Result<T, TreeError> {
        let RunContext { zxid, wall_ms, tick_ms, .. } = self.run_context;
        let context = Context::of_server(zxid, wall_ms, tick_ms);
        let mut edit = Edit::resume(
            &mut self.tree,
            context,
            std::mem::take(&mut self.changes),
            Some(std::mem::take(&mut self.undo)),
        );

        let result = change(&mut edit);
        (self.changes, self.undo) = edit.pause();
        result.map_err(tree_error)
    }
}

/// Converts an expected version from the WIT to [`Edit`], where -1 means any version. No znode of a
/// recipe has that version.
fn expected(version: Option<u32>) -> Result<i32, TreeError> {
    match version.map(|version| version as i32) {
        None => Ok(-1),
        Some(-1) => Err(TreeError::BadVersion),
        Some(version) => Ok(version),
    }
}

fn tree_error(code: Code) -> TreeError {
    match code {
        Code::NoNode => TreeError::NoNode,
        Code::NodeExists => TreeError::NodeExists,
        Code::BadVersion => TreeError::BadVersion,
        Code::NotEmpty => TreeError::NotEmpty,
        Code::NoChildrenForEphemerals => TreeError::NoChildrenForEphemerals,
        Code::SessionExpired => TreeError::NoSession,
        Code::QuotaExceeded => TreeError::Quota,
        // The other codes are about the path.
        _ => TreeError::BadPath,
    }
}
