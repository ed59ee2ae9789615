//! A small cluster of message brokers on Quorate: topics with replicated partitions, producers, and
//! a consumer group.
//!
//! | to | read |
//! |---|---|
//! | see how a broker uses the assignment | `broker.rs` |
//! | see why a stale leader does no harm | `partition.rs` |
//! | see the consumer group | `consumer.rs` |
//! | see what is killed, and what is checked | `scenario.rs` |
//!
//! Usage: `example-broker-cluster TARGET [FAULTS]` runs the whole example. It starts the processes
//! `broker` and `consumer` itself.

mod broker;
mod consumer;
mod log;
mod partition;
mod scenario;
mod wire;

use std::{path::Path, time::Duration};

use anyhow::{Result, bail};
use quorate_client::recipes::assignment::Member;

/// The group of the brokers. Each topic is one of its resources.
const BROKERS: &str = "brokers";

/// The group of the consumers.
const REPORT: &str = "report";

/// The parent of the topics. Each topic is a znode with its settings.
const TOPICS: &str = "/topics";

/// Session timeout: how long a process that was killed keeps its partitions.
const SESSION: Duration = Duration::from_secs(3);

/// How long to wait for a broker that was killed. If it had the only complete log of a partition,
/// the partition has no leader until the broker is back. After this time, another broker would
/// begin with an empty log. So this is longer than it takes to restart a broker.
const GRACE: Duration = Duration::from_secs(3600);

const USAGE: &str = "usage: example-broker-cluster TARGET [FAULTS]";

#[tokio::main]
async fn main() -> Result<()> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let arguments: Vec<&str> = arguments.iter().map(String::as_str).collect();
    match arguments[..] {
        ["broker", target, id, dir] => broker::run(target, id, Path::new(dir)).await,
        ["consumer", target, id] => consumer::run(target, id).await,
        [target] if target.contains(':') => scenario::run(target, 4).await,
        [target, faults] if target.contains(':') => scenario::run(target, faults.parse()?).await,
        _ => bail!(USAGE),
    }
}

/// Returns the address of a broker, which it published when it joined.
fn address_of(member: &Member) -> String {
    member
        .meta
        .as_ref()
        .map(|meta| String::from_utf8_lossy(&meta.to_bytes()).into_owned())
        .unwrap_or_default()
}
