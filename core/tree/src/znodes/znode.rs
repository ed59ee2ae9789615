//! [`Znode`]: one element of the tree as it is stored.
//!
//! Other holders of a znode (a view, a snapshot, an undo list) never see it change: `Tree::update`
//! copies it if it is shared, and changes it in place otherwise.
//!
//! Not here: any rule of who may change what (`edit.rs`).

use std::sync::Arc;

use bytes::Bytes;
use quorate_model::{CreateMode, SessionId, Stat, Zxid, limits};
use xxhash_rust::xxh3::xxh3_64;

use crate::{
    types::digest::{Digest, Term},
    znodes::acl::AclList,
};

/// How long a znode exists, and from when that is counted.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Kind {
    #[default]
    Persistent,
    Ephemeral(SessionId),
    /// `since`: replicated tick (ms) of creation or of the last set.
    Container {
        since: u64,
    },
    /// As [`Kind::Container`], and the TTL.
    Ttl {
        ttl: TtlMs,
        since: u64,
    },
}

/// A TTL in ms, at most 2^40 - 1, in five bytes. So a [`Kind`] takes 16 bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct TtlMs([u8; 5]);

const _: () = assert!(size_of::<Kind>() == 16 && limits::TTL_MAX_MS == (1 << 40) - 1);

impl TtlMs {
    /// Before: `ms` is at most [`limits::TTL_MAX_MS`]; higher bits are cut off.
    pub(crate) fn new(ms: u64) -> Self {
        let [a, b, c, d, e, ..] = ms.to_le_bytes();
        Self([a, b, c, d, e])
    }

    pub(crate) fn ms(self) -> u64 {
        let [a, b, c, d, e] = self.0;
        u64::from_le_bytes([a, b, c, d, e, 0, 0, 0])
    }
}

/// Paths in the order of their bytes.
pub(crate) type Paths = imbl::OrdSet<Arc<str>>;

/// The data of a znode. This `Arc` has one count instead of two.
pub(crate) type Data = triomphe::Arc<[u8]>;

/// The stored fields of one znode.
#[derive(Clone, Debug)]
pub(crate) struct Znode {
    pub(crate) path: Arc<str>,
    /// `None` is ZooKeeper's null. Copied from the command, so that it doesn't keep a log buffer in
    /// memory.
    pub(crate) data: Option<Data>,
    pub(crate) data_hash: u64,
    pub(crate) acl: Arc<AclList>,
    pub(crate) czxid: Zxid,
    pub(crate) mzxid: Zxid,
    pub(crate) pzxid: Zxid,
    pub(crate) ctime: u64,
    pub(crate) mtime: u64,
    pub(crate) version: i32,
    pub(crate) aversion: i32,
    /// Children ever created, modulo 2^32: the counter of sequential names.
    pub(crate) created: u32,
    /// `None` for a persistent znode without children, which most znodes are.
    pub(crate) extras: Option<Box<Extras>>,
}

const _: () =
    assert!(size_of::<Znode>() <= 112, "with its counts it fits an allocator's class of 128 bytes");

/// The fields that few znodes need.
#[derive(Clone, Debug, Default)]
pub(crate) struct Extras {
    kind: Kind,
    /// Full paths of the children. Never an empty list.
    children: Option<Box<Paths>>,
    /// The next znode whose path has the same key in the tree. Not part of the replicated state.
    next_same_key: Option<Arc<Znode>>,
}

impl Extras {
    /// Returns the extras of a new znode, if it needs any.
    pub(crate) fn of(kind: Kind) -> Option<Box<Self>> {
        (kind != Kind::Persistent).then(|| Box::new(Self { kind, ..Self::default() }))
    }

    fn is_needed(&self) -> bool {
        self.kind != Kind::Persistent || self.children.is_some() || self.next_same_key.is_some()
    }
}

impl Znode {
    pub(crate) fn kind(&self) -> Kind {
        self.extras.as_ref().map_or(Kind::Persistent, |extras| extras.kind)
    }

    /// Full paths of the children; `None` instead of an empty list.
    pub(crate) fn children(&self) -> Option<&Paths> {
        self.extras.as_ref()?.children.as_deref()
    }

    /// The next znode whose path has the same key in the tree; very few znodes have one.
    pub(crate) fn next_same_key(&self) -> Option<&Arc<Znode>> {
        self.extras.as_ref()?.next_same_key.as_ref()
    }

    pub(crate) fn next_same_key_mut(&mut self) -> Option<&mut Arc<Znode>> {
        self.extras.as_mut()?.next_same_key.as_mut()
    }

    pub(crate) fn set_next_same_key(&mut self, next: Option<Arc<Znode>>) {
        self.change_extras(|extras| extras.next_same_key = next);
    }

    /// Sets the tick from which the life of a container or TTL znode counts.
    pub(crate) fn restart_lifetime(&mut self, tick_ms: u64) {
        let kind = self.extras.as_mut().map(|extras| &mut extras.kind);
        if let Some(Kind::Container { since } | Kind::Ttl { since, .. }) = kind {
            *since = tick_ms;
        }
    }

    fn change_extras(&mut self, change: impl FnOnce(&mut Extras)) {
        change(self.extras.get_or_insert_default());
        self.extras.take_if(|extras| !extras.is_needed());
    }

    /// The stat that clients see.
    pub(crate) fn stat(&self) -> Stat {
        Stat {
            czxid: self.czxid,
            mzxid: self.mzxid,
            pzxid: self.pzxid,
            ctime: self.ctime,
            mtime: self.mtime,
            version: self.version,
            cversion: self.created.wrapping_mul(2).wrapping_sub(self.num_children()) as i32,
            aversion: self.aversion,
            ephemeral_owner: self.owner().unwrap_or_default(),
            data_length: self.data_len() as u32,
            num_children: self.num_children(),
        }
    }

    pub(crate) fn num_children(&self) -> u32 {
        self.children().map_or(0, |children| children.len() as u32)
    }

    /// Gives a znode without children its list of them.
    pub(crate) fn set_children(&mut self, children: Vec<Arc<str>>) {
        if !children.is_empty() {
            self.change_extras(|extras| extras.children = Some(Box::new(children.into())));
        }
    }

    /// Adds a path to the list of children.
    pub(crate) fn add_child(&mut self, child: Arc<str>) {
        self.change_extras(|extras| drop(extras.children.get_or_insert_default().insert(child)));
    }

    /// Removes a path from the list of children.
    pub(crate) fn remove_child(&mut self, child: &Arc<str>) {
        self.change_extras(|extras| {
            if let Some(children) = &mut extras.children {
                children.remove(child);
            }
            extras.children.take_if(|children| children.is_empty());
        });
    }

    pub(crate) fn owner(&self) -> Option<SessionId> {
        match self.kind() {
            Kind::Ephemeral(owner) => Some(owner),
            _ => None,
        }
    }

    pub(crate) fn data_len(&self) -> usize {
        self.data.as_ref().map_or(0, |data| data.len())
    }

    /// The data for a reader.
    pub(crate) fn bytes(&self) -> Option<Bytes> {
        /// Below this, a copy costs less than the shared owner's bookkeeping.
        const COPY_BYTES: usize = 2048;
        self.data.as_ref().map(|data| {
            if data.len() <= COPY_BYTES {
                Bytes::copy_from_slice(data)
            } else {
                Bytes::from_owner(Data::clone(data))
            }
        })
    }

    /// Replaces the data, in place if the length is the same and no reader shares them.
    pub(crate) fn set_data(&mut self, data: Option<&[u8]>) {
        self.data_hash = data_hash(data);
        if let (Some(buffer), Some(data)) = (self.data.as_mut().and_then(Data::get_mut), data)
            && buffer.len() == data.len()
        {
            buffer.copy_from_slice(data);
        } else {
            self.data = data.map(Data::from);
        }
    }

    /// After which tick (ms) a container or TTL znode is due for removal; `None` while it has
    /// children and for others.
    ///
    /// Source: ZooKeeper server/ContainerManager.java `getCandidates`, with its default of
    /// `maxNeverUsedIntervalMs`: never.
    pub(crate) fn due(&self) -> Option<u64> {
        match self.kind() {
            _ if self.children().is_some() => None,
            Kind::Container { .. } if self.created > 0 => Some(0),
            // It never had a child. Its creator may be about to add one.
            Kind::Container { .. } => None,
            Kind::Ttl { ttl, since } => Some(since.saturating_add(ttl.ms())),
            Kind::Persistent | Kind::Ephemeral(_) => None,
        }
    }

    /// Returns the digest term of this znode.
    pub(crate) fn term(&self) -> Digest {
        let (tag, first, second) = match self.kind() {
            Kind::Persistent => (0, 0, 0),
            Kind::Ephemeral(owner) => (1, owner.0, 0),
            Kind::Container { since } => (2, since, 0),
            Kind::Ttl { ttl, since } => (3, since, ttl.ms()),
        };
        Term::new(b'n')
            .hashed(self.path.as_bytes())
            .u64(self.data_hash)
            .u32(self.data.as_ref().map_or(u32::MAX, |data| data.len() as u32))
            .u64(self.acl.hash)
            .u64(self.czxid.0)
            .u64(self.mzxid.0)
            .u64(self.pzxid.0)
            .u64(self.ctime)
            .u64(self.mtime)
            .u32(self.version as u32)
            .u32(self.aversion as u32)
            .u32(self.created)
            .u32(self.num_children())
            .u32(tag)
            .u64(first)
            .u64(second)
            .finish()
    }
}

/// The kind that a mode asks for.
pub(crate) fn kind_of(mode: CreateMode, session: SessionId, tick_ms: u64) -> Kind {
    match mode {
        CreateMode::Persistent => Kind::Persistent,
        CreateMode::Ephemeral => Kind::Ephemeral(session),
        CreateMode::Container => Kind::Container { since: tick_ms },
        CreateMode::Ttl(ms) => Kind::Ttl { ttl: TtlMs::new(ms), since: tick_ms },
    }
}

pub(crate) fn data_hash(data: Option<&[u8]>) -> u64 {
    data.map_or(0, xxh3_64)
}

/// The version after this one: wraps, and skips -1, which means "any" (ZOOKEEPER-4743).
pub(crate) fn next_version(version: i32) -> i32 {
    match version.wrapping_add(1) {
        -1 => 0,
        next => next,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn version_wraps_and_skips_minus_one() {
        assert_eq!([0, i32::MAX, -3, -2].map(next_version), [1, i32::MIN, -2, 0]);
    }
}
