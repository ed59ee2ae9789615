//! The data types of Quorate, which the client, the server and the plugins share.
//!
//! Everything here is plain data: a [`ZnodePath`], a [`Stat`], an [`Acl`], the requests of a client
//! ([`Write`], [`Read`]), their results ([`Reply`], [`Answer`], [`Event`]), and the reasons for a
//! refusal ([`Code`], [`Refusal`]). Each value means the same on every machine and in every
//! language.
//!
//! Not here: I/O, clocks, randomness, async, state, and any other crate of the workspace.

#![forbid(unsafe_code)]

pub mod access;
pub mod acl;
mod check;
pub mod error;
pub mod event;
pub mod id;
pub mod limits;
pub mod namespace;
pub mod op;
pub mod path;
pub mod recipe;
pub mod stat;

pub use acl::{Acl, Identity, Permissions};
pub use error::{Code, Refusal, Retry};
pub use event::{Event, EventKind, WatchKind, WatchMode};
pub use id::{NodeId, SessionId, Xid, Zxid};
pub use op::{
    Answer, ChildEntry, Compare, Create, CreateMode, ListChildren, Read, Reply, Step, StepReply,
    Write,
};
pub use path::{PathError, ZnodePath};
pub use recipe::{Acks, Call, CallAnswer, Failure, Notice, PluginId, Query};
pub use stat::Stat;
