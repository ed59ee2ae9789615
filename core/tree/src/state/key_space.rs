//! [`KeySpace`]: the keys behind etcd's API with the positions of their writers, and how commands
//! are applied to them.
//!
//! A write runs exactly once, because only the next number of a writer's current incarnation runs.
//! Its result isn't recorded: the node that has proposed it answers when it applies the entry.
//! A key space that was never used adds nothing to the digest.
//!
//! Not here: keys, revisions and leases themselves (core/keys).

use imbl::OrdMap;
use quorate_keys::{Caller, Context, Keys, Outcome, Write};
use quorate_model::{NodeId, Zxid};

use crate::{
    state::{FEATURE_LEVEL_KEYS, State},
    types::{
        digest::{Digest, Term},
        keys::{KEY_SPACE, KeyCommand, KeyOutcome, KeyWriteId, KeyWriter, LeaseChange},
    },
};

/// The replicated part of etcd's API.
#[derive(Clone, Default)]
pub(crate) struct KeySpace {
    pub(crate) keys: Keys,
    /// One for each node that has ever written.
    pub(crate) writers: OrdMap<NodeId, KeyWriter>,
}

impl KeySpace {
    pub(crate) fn is_used(&self) -> bool {
        self.keys.is_used() || !self.writers.is_empty()
    }

    pub(crate) fn digest(&self) -> Digest {
        if !self.is_used() {
            return Digest::default();
        }

        let mut digest = Term::new(b'K').u128(self.keys.digest()).finish();
        for (node, KeyWriter { incarnation, nonce, last }) in &self.writers {
            digest.add(
                Term::new(b'W').u64(node.0).u64(incarnation.0).u64(*nonce).u64(*last).finish(),
            );
        }
        digest
    }

    /// Raises the revision above all that clients of the old cluster have seen.
    pub(crate) fn rebase(&mut self, step: u64) {
        if self.is_used() {
            self.keys.rebase(step);
            self.writers.clear();
        }
    }

    fn writer(&self, node: NodeId) -> KeyWriter {
        self.writers.get(&node).copied().unwrap_or_default()
    }

    fn open(&mut self, node: NodeId, replaces: Zxid, opened: KeyWriter) -> KeyOutcome {
        if self.writer(node).incarnation == replaces {
            self.writers.insert(node, opened);
        }
        KeyOutcome::Opened { node, writer: self.writer(node) }
    }
}

impl State {
    /// The keys behind etcd's API.
    pub fn keys(&self) -> &Keys {
        &self.key_space.keys
    }

    /// The position of a node's writes to the keys.
    pub fn key_writer(&self, node: NodeId) -> KeyWriter {
        self.key_space.writer(node)
    }

    /// Applies a command of an entry in `term`.
    pub(super) fn apply_to_keys(
        &mut self,
        space: u32,
        command: &KeyCommand,
        term: u64,
    ) -> KeyOutcome {
        if space != KEY_SPACE || self.meta.feature_level < FEATURE_LEVEL_KEYS {
            return KeyOutcome::Other;
        }

        // Every entry frees a little, so that a compaction keeps up with any rate of writes.
        self.free_keys();

        let keys = &mut self.key_space.keys;
        match command {
            KeyCommand::Write { id, caller, quota_bytes, write } => {
                self.write_keys(*id, caller, *quota_bytes, write)
            }
            KeyCommand::Open { node, replaces, nonce } => {
                let opened = KeyWriter { incarnation: self.meta.last_zxid, nonce: *nonce, last: 0 };
                self.key_space.open(*node, *replaces, opened)
            }
            KeyCommand::Expire { term: decided, .. } if *decided != term => KeyOutcome::Other,
            KeyCommand::Expire { leases, .. } => {
                for (id, granted) in leases {
                    keys.expire(*id, granted.0);
                }
                KeyOutcome::Expired(leases.iter().map(|(id, _)| *id).collect())
            }
            KeyCommand::Renew(leases) => {
                for (id, granted) in leases {
                    keys.renew(*id, granted.0);
                }
                KeyOutcome::Other
            }
            KeyCommand::Tick => {
                keys.tick();
                KeyOutcome::Other
            }
            KeyCommand::Compact(revision) => {
                // This fails if a client has compacted further in the meantime.
                let _ = keys.compact(*revision);
                KeyOutcome::Other
            }
        }
    }

    /// Frees a part of the compacted history. Returns `None` if there is none.
    pub(super) fn free_keys(&mut self) -> Option<KeyOutcome> {
        let keys = &mut self.key_space.keys;
        keys.has_garbage().then(|| {
            keys.free();
            KeyOutcome::Other
        })
    }

    fn write_keys(
        &mut self,
        id: KeyWriteId,
        caller: &Caller,
        quota_bytes: u64,
        write: &Write,
    ) -> KeyOutcome {
        let Some(writer) = self.key_space.writers.get_mut(&id.node) else {
            return KeyOutcome::Other;
        };
        #[cfg(feature = "mutants")]
        if crate::types::mutants::is_on(crate::types::mutants::Mutant::DoubleApply)
            && id.number <= writer.last
        {
            let rights = &quorate_keys::Rights::all();
            let _ = self.key_space.keys.write(write, &Context { zxid: 0, rights, quota_bytes });
        }
        if writer.incarnation != id.incarnation || id.number <= writer.last {
            return KeyOutcome::Other;
        }
        if id.number - writer.last > 1 {
            return KeyOutcome::Early(id);
        }
        writer.last = id.number;

        let zxid = self.meta.last_zxid.0;
        let result = self.key_rights(caller).and_then(|rights| {
            self.key_space.keys.write(write, &Context { zxid, rights: &rights, quota_bytes })
        });

        let leases = match (write, result.as_ref().map(|written| &written.outcome)) {
            (_, Ok(Outcome::Granted { id, .. })) | (Write::Revoke { id }, Ok(_)) => {
                LeaseChange::One(*id)
            }
            (Write::Import(_), Ok(_)) => LeaseChange::Any,
            _ => LeaseChange::None,
        };
        KeyOutcome::Written { id, result: Box::new(result), leases }
    }
}
