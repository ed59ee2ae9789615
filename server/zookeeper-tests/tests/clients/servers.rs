//! The servers for the clients: nodes of Quorate inside this process, or a real ZooKeeper server to
//! check the tests themselves.
//!
//! Not here: real ZooKeeper ensembles.

use libtest_mimic::Failed;
use quorate_zookeeper_tests::{genuine::Genuine, tools::Tools};

use crate::ours::Ours;

/// Whether a real ZooKeeper server replaces Quorate.
pub(crate) fn tests_reference() -> bool {
    std::env::var_os("QUORATE_JUDGE_ITSELF").is_some()
}

/// Running servers.
pub(crate) enum Servers {
    /// Nodes of Quorate.
    Ours(Ours),
    /// A real ZooKeeper server.
    Genuine(Genuine),
}

impl Servers {
    /// Starts this many nodes.
    pub(crate) fn start(tools: &Tools, nodes: usize) -> Result<Self, Failed> {
        let started = if tests_reference() {
            Genuine::start(tools, "").map(Self::Genuine)
        } else {
            Ours::start(nodes).map(Self::Ours)
        };
        Ok(started.map_err(|error| format!("{error:#}"))?)
    }

    /// Returns the addresses of all nodes, running or not, as clients need them.
    pub(crate) fn hosts(&self) -> String {
        match self {
            Self::Ours(ours) => {
                ours.addresses().iter().map(ToString::to_string).collect::<Vec<_>>().join(",")
            }
            Self::Genuine(genuine) => genuine.address().to_string(),
        }
    }

    /// Stops the node that listens on this port, as a crash would.
    pub(crate) fn stop(&mut self, port: u16) -> Result<(), Failed> {
        match self {
            Self::Ours(ours) => Ok(ours.stop(port).map_err(|error| format!("{error:#}"))?),
            Self::Genuine(_) => Err(format!("the server on port {port} is the only one").into()),
        }
    }
}
