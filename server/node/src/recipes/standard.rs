//! The standard recipes that this build contains: name of the instance, and the component as its
//! author built it.
//!
//! They are written to the log when the cluster is created, and are replicated from then on
//! (rules.md 24): the cluster runs what is in the log, not what this build contains.

/// Name and bytes of each standard recipe.
pub const STANDARD: &[(&str, &[u8])] = &[
    ("lock", include_bytes!("../../../../plugins/recipes/lock/lock.wasm")),
    ("semaphore", include_bytes!("../../../../plugins/recipes/semaphore/semaphore.wasm")),
    ("election", include_bytes!("../../../../plugins/recipes/election/election.wasm")),
    ("barrier", include_bytes!("../../../../plugins/recipes/barrier/barrier.wasm")),
    ("queue", include_bytes!("../../../../plugins/recipes/queue/queue.wasm")),
    ("counter", include_bytes!("../../../../plugins/recipes/counter/counter.wasm")),
    ("group", include_bytes!("../../../../plugins/recipes/group/group.wasm")),
    ("assignment", include_bytes!("../../../../plugins/recipes/assignment/assignment.wasm")),
    ("settings", include_bytes!("../../../../plugins/recipes/settings/settings.wasm")),
];
