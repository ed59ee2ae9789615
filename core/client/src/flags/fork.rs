//! Flags in a forked process.
//!
//! The child has its parent's memory, but none of its threads. A lock that one of them held stays
//! held, so nothing here takes one. Documents are parsed again, because a set compiles its flags
//! on first use, and a thread may have been doing that.
//!
//! Not here: noticing the fork, and the child's own client (`core/binding`).

use std::{sync::Arc, time::Duration};

use quorate_flags::FlagSet;

use super::{Confirmed, Flags, Opening, Values};
use crate::client::Client;

impl Flags {
    /// Returns the options of these flags for a process that was forked from the one that has
    /// opened them. The new flags begin with the values and the context that these had at the fork.
    ///
    /// `client` is one that the child has made. The child must neither use nor drop the original.
    pub fn after_fork(&self, client: &Client) -> Opening {
        let values = self.shared.latest.load_full();
        Opening {
            client: client.for_watch(),
            options: self.shared.options.clone(),
            context: (*values.context).clone(),
            inherited: Some(values),
        }
    }
}

impl Values {
    /// Returns a copy with a set of its own and without defaults. No change is reported to it, so
    /// it ages from `now_ms` on.
    pub(super) fn copy(&self, now_ms: u64) -> Self {
        let confirmed = match self.confirmed {
            Some(Confirmed::Now) => Some(Confirmed::At(now_ms, Duration::ZERO)),
            other => other,
        };
        Self { set: parsed(&self.document), defaults: None, confirmed, ..self.clone() }
    }
}

/// Returns the flags of a document that was parsed before; `None` for an empty one.
pub(super) fn parsed(document: &[u8]) -> Option<Arc<FlagSet>> {
    FlagSet::parse(document).ok().map(Arc::new)
}
