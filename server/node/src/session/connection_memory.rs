//! Limits the memory that all client connections of this node use together, for watches and for
//! queued output.
//!
//! Each connection has limits of its own, but a thousand connections below them can use more memory
//! than the machine has. Beyond the common limit, the connection that uses most is closed. Its
//! session continues, and its client reconnects to this node or another. Not here: requests that
//! are arriving (`server/common/src/partial.rs`), unanswered writes (`propose.rs`).

use std::{sync::Arc, time::Duration};

use parking_lot::Mutex;
use quorate_model::Code;

use super::{handle::Connection, registry::Registry, watches::Watches};

/// The name of this module in the log and in `log.level`.
const LOG_TARGET: &str = "quorate_server::session::connection_memory";

/// Time between two checks. Each queue has its own bound, and a million watches take longer than
/// this to register.
const EVERY: Duration = Duration::from_secs(1);

/// Approximate memory of one watch with its path, in bytes.
const WATCH_BYTES: usize = 250;

/// Enforces the limit, in bytes, until the task is stopped.
pub async fn run(registry: Arc<Registry>, watches: Arc<Mutex<Watches>>, limit: usize) {
    let mut tick = tokio::time::interval(EVERY);
    tick.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    loop {
        tick.tick().await;

        let connections = registry.connections();
        let queued: usize = connections.iter().map(|connection| connection.outbox.bytes()).sum();
        if queued + watches.lock().registered_total() * WATCH_BYTES <= limit {
            continue;
        }

        let usage = {
            let watches = watches.lock();
            let memory_of = |connection: &Arc<Connection>| {
                connection.outbox.bytes() + watches.registered_by(connection.id) * WATCH_BYTES
            };
            connections
                .iter()
                .map(|connection| (memory_of(connection), connection.clone()))
                .collect()
        };

        for (bytes, connection) in over_limit(usage, limit) {
            let node = connection.node;
            let peer = &connection.peer;
            tracing::warn!(
                target: LOG_TARGET,
                %node,
                peer,
                bytes,
                limit,
                "connections use too much memory: the largest one was closed"
            );
            let message = format!(
                "the watches and queues of all connections use more than {limit} bytes \
                 (limits.connection_bytes), and this connection uses most"
            );
            connection.outbox.close(Code::Overloaded, message);
        }
    }
}

/// Returns the largest connections whose removal brings the total below the limit.
fn over_limit<T>(mut memory: Vec<(usize, T)>, limit: usize) -> Vec<(usize, T)> {
    memory.sort_by_key(|(bytes, _)| std::cmp::Reverse(*bytes));
    let mut sum: usize = memory.iter().map(|(bytes, _)| bytes).sum();
    let go = memory.iter().take_while(|(bytes, _)| {
        let goes = sum > limit;
        sum -= bytes;
        goes
    });
    let count = go.count();
    memory.truncate(count);
    memory
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_connections_that_use_most_are_closed_first() {
        assert_eq!(over_limit(vec![(10, 'a'), (50, 'b'), (30, 'c')], 90), []);
        assert_eq!(over_limit(vec![(10, 'a'), (50, 'b'), (30, 'c')], 89), [(50, 'b')]);
        assert_eq!(over_limit(vec![(10, 'a'), (50, 'b'), (30, 'c')], 39), [(50, 'b'), (30, 'c')]);
    }
}
