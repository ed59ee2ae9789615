//! File descriptors: how many this process may open, and how many of them are reserved from
//! clients.
//!
//! Every connection uses one, and so does every file of the log. A node without a free one cannot
//! open the next segment of its log, so all listeners close new connections before that point
//! (`quorate_seam::Listener::keep_free`). Not here: the limit of connections itself
//! (`session/registry.rs`).

use quorate_seam::raise_open_files_max;

use crate::{config::Config, node::NodeOptions};

/// Reserved for snapshots, connections between nodes, the identity, and the runtime's own files.
const RESERVED_ALWAYS: u64 = 96;

/// Connections between nodes may use most of the reserve, but not the part that files need.
const RESERVED_FROM_PEERS: u64 = 48;

/// Returns how many descriptors client connections must leave free: more where the log may have
/// more files.
pub fn reserved_from_clients(options: &NodeOptions) -> u64 {
    let log_bytes = options.snapshots.bytes.saturating_add(options.snapshots.keep_bytes);
    // The log may double in size while a snapshot is written.
    RESERVED_ALWAYS + 2 * log_bytes.div_ceil(options.log_segment_bytes.max(1))
}

/// Returns how many descriptors connections of other nodes must leave free.
pub fn reserved_from_peers(options: &NodeOptions) -> u64 {
    reserved_from_clients(options) - RESERVED_FROM_PEERS
}

/// Raises the limit of open files as far as possible, and lowers `limits.connections` to what fits
/// below it. Returns a warning if it had to lower them.
pub fn limit_connections(config: &mut Config) -> Option<String> {
    let limit = raise_open_files_max();
    let configured = config.limits.connections;
    config.limits.connections =
        connections_below(configured, limit, reserved_from_clients(&NodeOptions::from(&*config)));
    let possible = config.limits.connections;
    (possible < configured).then(|| {
        format!(
            "limits.connections is {configured}, but this process may open only {limit} files: it \
             accepts {possible} connections at most; raise the limit of open files (systemd: \
             LimitNOFILE, shell: ulimit -n)"
        )
    })
}

/// Returns how many of the wanted connections fit below a limit of open files.
fn connections_below(configured: u64, limit: u64, reserved: u64) -> u64 {
    configured.min(limit - reserved.min(limit / 2))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn connections_fit_below_the_limit_of_open_files() {
        assert_eq!(connections_below(20_000, u64::MAX, 100), 20_000);
        assert_eq!(connections_below(20_000, 1024, 100), 924);
        assert_eq!(connections_below(500, 1024, 100), 500);
        assert_eq!(
            connections_below(20_000, 64, 100),
            32,
            "half of a small limit is for connections"
        );
    }

    #[test]
    fn a_longer_log_keeps_more_descriptors() {
        let options = NodeOptions::new("x");
        let mut large = options.clone();
        large.snapshots.bytes = 64 << 30;
        assert_eq!(reserved_from_clients(&options), RESERVED_ALWAYS + 4);
        assert_eq!(reserved_from_clients(&large), RESERVED_ALWAYS + 2 * 1025);
        assert!(reserved_from_peers(&options) < reserved_from_clients(&options));
    }
}
