//! [`State`]: everything that is replicated, in one value.
//!
//! A clone is O(1) and shares structure with the original, which is how read views and snapshots
//! are taken. A clone that is kept costs memory for the parts that change meanwhile, so views are
//! published once per applied batch and old ones are dropped.
//!
//! Writes enter only through [`State::apply`] (`apply.rs`), reads only through [`State::view`]
//! (`query.rs`). `zxid_base` changes in two places only: `Body::Init`, and [`State::rebase`] on a
//! state that leaves its cluster.

pub(crate) mod apply;
pub(crate) mod calls;
pub(crate) mod key_rights;
mod key_space;
mod levels;
mod migration;
pub(crate) mod query;
pub mod snapshot;

use quorate_model::{Identity, Permissions, SessionId, Zxid, access::Permission, limits};

use crate::{
    recipes::recipe_state::RecipeState,
    state::{key_space::KeySpace, query::View},
    types::{
        applied::Verdict,
        config::{CONFIG_PATH, Config},
        digest::{Digest, Term},
        recipe::CloseReason,
    },
    znodes::{
        access::{Access, Callers},
        acl,
        edit::{Context, Edit},
        history::History,
        session::{Session, Sessions},
        tree::Tree,
    },
};

/// The feature level of a fresh state (rules.md 5).
pub const FEATURE_LEVEL_INITIAL: u32 = 1;

/// From this level on, the log may set `/zookeeper/config` ([`crate::Body::Config`]) and the
/// trusted keys, and contain signed components; and a migration may take several entries.
pub const FEATURE_LEVEL_SIGNED_RECIPES: u32 = 2;

/// From this level on, a session with the maximum number of waiting calls can still make calls that
/// never park, so that it can release what it holds. And an instance without a component is
/// notified of the sessions that ended once it has a component again.
pub const FEATURE_LEVEL_RELEASE_WHEN_FULL: u32 = 3;

/// From this level on, the leader may pass the result of a planner to recipes
/// ([`crate::RecipeCommand::Propose`]).
pub const FEATURE_LEVEL_PLANNING: u32 = 4;

/// From this level on, the log may change grants, roles and tokens ([`crate::Body::Access`]), and
/// ACLs may name tokens.
pub const FEATURE_LEVEL_GRANTS: u32 = 5;

/// From this level on, a hook that is too large for one run is split, gets more fuel or is set
/// aside, components may ask what is left of their budget, and a guard may depend on a second
/// znode.
pub const FEATURE_LEVEL_BOUNDED_HOOKS: u32 = 6;

/// From this level on, the log may contain grants by name, and create isolated namespaces.
pub const FEATURE_LEVEL_NAMES: u32 = 7;

/// From this level on, the log may contain issuers of JWTs, the identities of their users, and the
/// permissions `settings` and `evaluate`.
pub const FEATURE_LEVEL_ISSUERS: u32 = 8;

/// From this level on, the log may change the keys behind etcd's API ([`crate::Body::Keys`]).
pub const FEATURE_LEVEL_KEYS: u32 = 9;

/// The highest feature level that this build supports.
pub const FEATURE_LEVEL_LATEST: u32 = FEATURE_LEVEL_KEYS;

/// The basic facts of the state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Meta {
    pub(crate) last_zxid: Zxid,
    pub(crate) zxid_base: u64,
    pub(crate) cluster: Option<u128>,
    pub(crate) feature_level: u32,
    pub(crate) tick_ms: u64,
    pub(crate) wall_ms: u64,
}

impl Meta {
    fn term(&self) -> Digest {
        Term::new(b'm')
            .u64(self.last_zxid.0)
            .u64(self.zxid_base)
            .u32(self.cluster.is_some().into())
            .u128(self.cluster.unwrap_or_default())
            .u32(self.feature_level)
            .u64(self.tick_ms)
            .u64(self.wall_ms)
            .finish()
    }
}

/// Sizes of a state.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct StateStats {
    /// Number of znodes, including the built-in ones.
    pub znodes: usize,
    /// Bytes of their data.
    pub data_bytes: u64,
    /// Number of open sessions.
    pub sessions: usize,
    /// Number of ephemeral znodes.
    pub ephemerals: usize,
    /// Number of changes in the history.
    pub history_changes: usize,
    /// Bytes of the history.
    pub history_bytes: usize,
}

/// The replicated state.
#[derive(Clone)]
pub struct State {
    pub(crate) meta: Meta,
    pub(crate) tree: Tree,
    pub(crate) sessions: Sessions,
    pub(crate) history: History,
    pub(crate) recipe_state: RecipeState,
    pub(crate) access: Access,
    key_space: KeySpace,
    /// A cache; not replicated.
    pub(crate) callers: Callers,
}

impl Default for State {
    fn default() -> Self {
        Self::new()
    }
}

impl State {
    /// Returns a fresh state: `/`, `/zookeeper`, `/zookeeper/quota`, `/zookeeper/config`; zxid 0,
    /// no cluster.
    pub fn new() -> Self {
        let meta = Meta {
            last_zxid: Zxid(0),
            zxid_base: 0,
            cluster: None,
            feature_level: FEATURE_LEVEL_INITIAL,
            tick_ms: 0,
            wall_ms: 0,
        };
        Self {
            meta,
            tree: Tree::fresh(),
            sessions: Sessions::default(),
            history: History::new((Zxid(0), 0)),
            recipe_state: RecipeState::default(),
            access: Access::default(),
            key_space: KeySpace::default(),
            callers: Callers::default(),
        }
    }

    /// Skips an entry without a command (blank, membership): only the last zxid changes.
    pub fn skip(&mut self, zxid: Zxid) {
        self.advance(zxid);
    }

    /// Sets the last zxid. Panics if the entry is out of order, because this node is faulty then
    /// and must not continue.
    pub(crate) fn advance(&mut self, zxid: Zxid) {
        assert!(zxid > self.meta.last_zxid, "entry {zxid} applied after {}", self.meta.last_zxid);
        self.meta.last_zxid = zxid;
    }

    /// Returns a read view of this state, in O(1).
    pub fn view(&self) -> View {
        View::new(self)
    }

    /// The last entry applied.
    pub fn last_zxid(&self) -> Zxid {
        self.meta.last_zxid
    }

    /// The number that is added to every log index to get a zxid (rules.md 7).
    pub fn zxid_base(&self) -> u64 {
        self.meta.zxid_base
    }

    /// The cluster's id, once it is initialised.
    pub fn cluster(&self) -> Option<u128> {
        self.meta.cluster
    }

    /// The feature level, which decides what the log may contain (rules.md 5).
    pub fn feature_level(&self) -> u32 {
        self.meta.feature_level
    }

    /// The replicated time, in ms.
    pub fn tick_ms(&self) -> u64 {
        self.meta.tick_ms
    }

    /// The greatest wall clock stamped so far, ms since the Unix epoch.
    pub fn wall_ms(&self) -> u64 {
        self.meta.wall_ms
    }

    /// The digest of the whole state, kept up to date by every change.
    pub fn digest(&self) -> Digest {
        self.sum([
            self.tree.digest(),
            self.sessions.digest(),
            self.history.digest(),
            self.recipe_state.digest(),
            self.access.digest(),
        ])
    }

    /// Recomputes the digest from scratch, in time proportional to the state.
    pub fn recompute_digest(&self) -> Digest {
        self.sum([
            self.tree.recompute_digest(),
            self.sessions.recompute_digest(),
            self.history.recompute_digest(),
            self.recipe_state.recompute_digest(),
            self.access.recompute_digest(),
        ])
    }

    fn sum(&self, parts: [Digest; 5]) -> Digest {
        let mut digest = self.meta.term();
        // The invariants of the keys recompute their own digest.
        digest.add(self.key_space.digest());
        parts.into_iter().for_each(|part| digest.add(part));
        digest
    }

    /// Checks everything that must always hold, in time proportional to the state; for tests, after
    /// every apply.
    ///
    /// Errors: a message about the first thing that is wrong.
    pub fn invariants(&self) -> Result<(), String> {
        self.tree.invariants()?;
        self.sessions.invariants(self.meta.last_zxid)?;
        self.history.invariants(self.meta.last_zxid)?;
        self.recipe_state.invariants()?;
        self.access.invariants()?;
        self.keys().invariants()?;

        if let Some(orphan) =
            self.recipe_state.owners().find(|owner| self.sessions.get(*owner).is_none())
        {
            return Err(format!("tickets or notices of session {orphan}, which is not open"));
        }
        if let Some((lost, _)) = self
            .recipe_state
            .instances()
            .find(|(_, instance)| self.tree.get(&instance.facts.root).is_none())
        {
            return Err(format!("instance {lost} has no root"));
        }
        if let Some(orphan) = self.tree.owners().find(|owner| self.sessions.get(**owner).is_none())
        {
            return Err(format!("ephemerals of session {orphan}, which is not open"));
        }
        self.draft_invariants()?;

        let digest = self.digest();
        let recomputed = self.recompute_digest();
        if digest != recomputed {
            return Err(format!("digest {digest}, recomputed {recomputed}"));
        }
        Ok(())
    }

    /// Grants, roles and tokens.
    pub fn access(&self) -> &Access {
        &self.access
    }

    /// The open session with this id.
    pub fn session(&self, session: SessionId) -> Option<&Session> {
        self.sessions.get(session)
    }

    /// All open sessions, by id.
    pub fn sessions(&self) -> impl Iterator<Item = (SessionId, &Session)> {
        self.sessions.iter()
    }

    /// The recorded answer of a session's write, for replies after a snapshot was installed
    /// (rules.md 17).
    pub fn recorded(&self, session: SessionId, seq: u64) -> Option<Verdict> {
        self.sessions.recorded(session, seq)
    }

    /// The change history.
    pub fn history(&self) -> &History {
        &self.history
    }

    /// At most `limit` paths of container and TTL znodes that are due for removal, sorted. Reads an
    /// index, not the tree.
    pub fn due(&self, limit: usize) -> Vec<String> {
        let mut due: Vec<_> =
            self.tree.due(self.meta.tick_ms).take(limit).map(|path| path.to_string()).collect();
        due.sort_unstable();
        due
    }

    /// Whether any container or TTL znode waits for the replicated time to advance.
    pub fn has_timed(&self) -> bool {
        self.tree.due(u64::MAX).next().is_some()
    }

    /// Number of a session's ephemerals.
    pub fn ephemerals_of(&self, session: SessionId) -> usize {
        self.tree.ephemerals(session).map_or(0, |paths| paths.len())
    }

    /// Paths of a session's ephemerals, sorted.
    pub fn ephemeral_paths(&self, session: SessionId) -> Vec<String> {
        self.first_ephemeral_paths(session, usize::MAX)
    }

    /// Paths of a session's first ephemerals, sorted.
    pub fn first_ephemeral_paths(&self, session: SessionId, limit: usize) -> Vec<String> {
        let paths = self.tree.ephemerals(session).into_iter().flatten();
        paths.take(limit).map(|path| path.to_string()).collect()
    }

    /// Sizes, in O(1).
    pub fn stats(&self) -> StateStats {
        StateStats {
            znodes: self.tree.len(),
            data_bytes: self.tree.data_bytes(),
            sessions: self.sessions.len(),
            ephemerals: self.tree.ephemeral_count(),
            history_changes: self.history.len(),
            history_bytes: self.history.bytes(),
        }
    }

    /// Makes this the first state of another cluster: a restored backup, or what is left after a
    /// forced recovery.
    ///
    /// After:
    ///
    /// - All sessions and their ephemerals are gone, so old clients get Lost.
    /// - The history is empty with its horizon at the new base, so old watches get Resync.
    /// - Recipes have hooks waiting that report this to them.
    /// - Keys that were used are compacted at a revision that is [`limits::ZXID_BASE_STEP`] higher.
    /// - `last_zxid` = `zxid_base` = the greatest zxid seen + [`limits::ZXID_BASE_STEP`]. A log
    ///   that starts again at index 1 gives the next entry base + 1, one that continues at index n
    ///   gives base + n. Either is above every zxid and fencing token ever given, also above those
    ///   of entries that followed the backup, as long as they were fewer than the step.
    pub fn rebase(&mut self, cluster: u128) {
        let base = self.meta.last_zxid.0.saturating_add(limits::ZXID_BASE_STEP);
        let meta = self.meta;
        let sessions: Vec<SessionId> = self.sessions.iter().map(|(session, _)| session).collect();
        self.remove_session_calls(&sessions, CloseReason::Expired);

        let context = Context::of_server(Zxid(base), meta.wall_ms, meta.tick_ms);
        let mut edit = Edit::new(&mut self.tree, context);
        for session in sessions {
            edit.remove_ephemerals(session);
        }
        let changes = edit.changes;
        self.restart_affected_migrations(&changes, 0);

        self.key_space.rebase(limits::ZXID_BASE_STEP);
        self.sessions = Sessions::default();
        self.history = History::new((Zxid(base), u32::MAX));
        self.meta = Meta { last_zxid: Zxid(base), zxid_base: base, cluster: Some(cluster), ..meta };
    }
}

impl State {
    /// The content of `/zookeeper/config`.
    pub fn config(&self) -> Config {
        Config::read(
            self.tree.get(CONFIG_PATH).and_then(|node| node.data.as_deref()).unwrap_or_default(),
        )
    }

    /// Whether a client with these identities may change the members: by a grant, or because it may
    /// write this znode.
    pub fn may_configure(&self, identities: &[Identity]) -> bool {
        let acl = self.tree.get(CONFIG_PATH).map(|node| &node.acl.entries);
        let writes = acl.is_some_and(|acl| acl::allows(acl, identities, Permissions::WRITE));
        self.access.allows(identities, Permission::Members, "/")
            || writes && self.access.allows(identities, Permission::Write, CONFIG_PATH)
    }
}
