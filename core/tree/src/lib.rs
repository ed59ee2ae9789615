//! The replicated state machine: pure, synchronous, deterministic.
//!
//! Every node applies the committed log to a [`State`], entry by entry, and all nodes are equal
//! after each entry: same tree, same sessions, same answers, same [`Digest`]. Everything that
//! ZooKeeper clients can observe (stats, versions, the order of checks) is decided here and nowhere
//! else.
//!
//! The code has four layers, each in a folder. A layer uses only itself and the ones before it;
//! `cargo xtask tidy` checks that.
//!
//! | layer | contents |
//! |---|---|
//! | `types` | commands, results and other shared values |
//! | `znodes` | the tree with ACLs, grants, quotas, history and watches, and the sessions |
//! | `recipes` | the records of recipes, and what one run may access |
//! | `state` | [`State`], which owns everything else and is the only way in |
//!
//! Where to start:
//!
//! | to | read |
//! |---|---|
//! | follow a write | [`State::apply`] in `state/apply.rs`, then `znodes/edit.rs` for what it does to the tree |
//! | follow a read | [`State::view`], then [`View::query`] in `state/query.rs` |
//! | see inputs and outputs | [`command`], [`applied`] |
//! | know who may do what | [`acl`] for each znode, [`access`] for grants, roles and tokens |
//! | know why no write is applied twice | `znodes/session.rs` |
//! | follow a call of a recipe | `state/calls.rs`, then [`recipe::Scope`]; [`recipe::Recipes`] is the port to the engine |
//! | follow the migration of an instance's state | `recipes/migration.rs`, then `state/migration.rs` |
//! | follow a write of etcd's API | [`keys`], then `state/key_space.rs` |
//! | know which watches get a change | [`watch`], [`History`] |
//! | save, send or check a state | [`snapshot`], docs/snapshot-format.md |
//!
//! ```
//! use quorate_model::{Answer, Code, Read};
//! use quorate_tree::{Body, Command, Stamp, State, Subject, command::zxid_of, recipe::NoRecipes};
//!
//! let mut state = State::new();
//! let init = Command { stamp: Stamp::default(), body: Body::Init { cluster: 7, zxid_base: 0 } };
//! state.apply(zxid_of(state.zxid_base(), 1), 1, &init, &NoRecipes);
//!
//! let view = state.view();
//! let missing = view.query(&Subject::default(), &Read::Get("/config".into()));
//! assert_eq!(missing.unwrap_err().code, Code::NoNode);
//! let exists = view.query(&Subject::default(), &Read::Exists("/config".into()));
//! assert_eq!(exists, Ok(Answer::Exists(None)));
//! ```
//!
//! Invariants, checked by [`State::invariants`] after every apply in tests:
//!
//! 1. Every znode but the root has its parent; a parent's `num_children` is the number of its
//!    children; an ephemeral has none, and its session is open.
//! 2. Every index (children, ephemerals, due znodes, quotas) and every count matches the znodes.
//! 3. A session has exactly the answers `acked + 1 ..= last_seq`, within its limits.
//! 4. The history is in order, without gaps above its horizon, within its limits.
//! 5. Every index of recipes and of grants matches their records; tickets belong to open sessions.
//! 6. The incrementally updated digest equals the one recomputed from scratch.
//!
//! Not here: I/O, clocks, randomness, threads, logging, floats, `std`'s hash maps, globals
//! (`clippy.toml` bans them); raft, protocols and deadlines, which are the server's. The refusal of
//! a write is a result like any other. An entry out of order is not, and panics.

#![forbid(unsafe_code)]

mod recipes;
mod state;
mod types;
mod znodes;

#[cfg(feature = "generate")]
pub mod generate;
pub mod recipe;
mod renamed;

#[cfg(feature = "mutants")]
pub use types::mutants;
pub use {command::RecipeOrder, renamed::*};
pub use {
    state::{
        FEATURE_LEVEL_BOUNDED_HOOKS, FEATURE_LEVEL_GRANTS, FEATURE_LEVEL_INITIAL,
        FEATURE_LEVEL_ISSUERS, FEATURE_LEVEL_KEYS, FEATURE_LEVEL_LATEST, FEATURE_LEVEL_NAMES,
        FEATURE_LEVEL_PLANNING, FEATURE_LEVEL_RELEASE_WHEN_FULL, FEATURE_LEVEL_SIGNED_RECIPES,
        State, StateStats, key_rights::ADMINISTRATOR, query::View, snapshot,
    },
    types::{
        access::AccessOrder,
        applied::{
            self, Applied, Change, Changes, OriginReply, SessionNews, Subject, Value, Verdict,
        },
        command::{self, Body, Caller, Command, Origin, RecipeCommand, Stamp},
        config,
        digest::Digest,
        keys, trust,
    },
    znodes::{
        access::{self, Access},
        acl,
        history::History,
        session::Session,
        tree::set_key_seed,
        watch::{self, WatchCounts, WatchRequest, WatchTable, WatcherId},
    },
};
