//! Checks the memory for znodes each second: beyond `limits.data_bytes` this node accepts only
//! writes that make the state smaller.
//!
//! All data are in memory. If a cluster accepts writes until the kernel kills its nodes, it loses
//! all of them at about the same time, since they have the same state. So set the same limit on
//! every node, below what the smallest machine has. Not here: quotas of single znodes (core/tree).

use crate::node::{Active, NodeContext};

/// The name of this module in the log and in `log.level`.
const LOG_TARGET: &str = "quorate_server::cluster::memory";

/// Approximate memory of a znode without its data, in bytes.
const ZNODE_BYTES: u64 = 300;

/// Whether the memory for znodes is beyond the limit. Once it is, it has to fall a twentieth below
/// the limit, or the result would change with each write.
fn is_full(was_full: bool, used: u64, limit: u64) -> bool {
    limit > 0 && used >= if was_full { limit - limit / 20 } else { limit }
}

/// Checks the state, informs the proposer, and returns a notice for operators if the limit is
/// reached.
pub(crate) fn watch(context: &NodeContext, active: &Active) -> Option<String> {
    let limit = context.options().data_bytes_max;
    if limit == 0 {
        return None;
    }

    let (znodes, data_bytes) = active.handle.state_size();
    let used = data_bytes + ZNODE_BYTES * znodes;
    let proposer = active.registry.proposer();
    let was_full = proposer.is_full();
    let full = is_full(was_full, used, limit);
    let size = format!("znodes take {used} bytes of memory, limit {limit} (limits.data_bytes)");

    if full != was_full {
        tracing::warn!(
            target: LOG_TARGET,
            node = %active.identity.node,
            full,
            used,
            limit,
            "memory for znodes"
        );
        proposer.set_full(full.then(|| {
            format!("{size}: only deletes are accepted; delete znodes or raise the limit")
        }));
    }

    if full {
        return Some(format!(
            "{size}: only deletes are accepted; delete znodes, or raise the limit on every node"
        ));
    }
    (used >= limit - limit / 10)
        .then(|| format!("{size}: at the limit only deletes will be accepted"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_limit_of_memory_holds_until_some_is_free_again() {
        assert!(!is_full(false, 99, 100) && is_full(false, 100, 100));
        assert!(is_full(true, 95, 100) && !is_full(true, 94, 100));
        assert!(!is_full(false, u64::MAX, 0), "0 is no limit");
    }
}
