//! What `cargo xtask peers` measures: the loads, the sides that run them, and the targets.
//!
//! With 64 connections and 16 open requests each, the client has two threads on all sides, because
//! a single one would be the bottleneck. Not here: running the loads.

use Part::{Client, Degraded, Locks, Native, Port};

/// A part of the comparison, with its own table.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(super) enum Part {
    /// Quorate with ZooKeeper's protocol.
    Port,
    /// Quorate with its own protocol.
    Native,
    /// Quorate's client library and a minimal client of ZooKeeper's protocol, on the same nodes.
    Client,
    /// The locks of all systems, and ZooKeeper's recipe on Quorate.
    Locks,
    /// One follower of each cluster has failed.
    Degraded,
    /// How long writes stop when the leader is killed or goes silent.
    Failover,
    /// Memory of a node, and latency at a fixed rate while snapshots are taken.
    Footprint,
    /// CPU time of Quorate for calls of recipes, and for its first start.
    Recipes,
    /// Sessions and watches that are only kept open.
    Hold,
    /// Quorate with etcd's API and etcd 3.7, through etcd's Go client.
    EtcdApi,
}

impl Part {
    /// Returns the sides of the part's loads. The first one is compared with the others, and
    /// targets refer to the second.
    pub(super) fn sides(self) -> &'static [Side] {
        match self {
            Port => &[Side::Port, Side::ZooKeeper, Side::Etcd, Side::BaselinePort],
            Native | Degraded => &[Side::Native, Side::ZooKeeper, Side::Etcd, Side::Baseline],
            Self::Failover | Self::Footprint => &[Side::Native, Side::ZooKeeper, Side::Etcd],
            Client => &[Side::Native, Side::Port],
            Locks => &[Side::Native, Side::Port, Side::ZooKeeper, Side::Etcd, Side::Baseline],
            Self::Recipes | Self::Hold | Self::EtcdApi => &[],
        }
    }
}

/// A cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum System {
    ZooKeeper,
    Etcd,
    Quorate,
    /// Another build of Quorate.
    Baseline,
}

/// A cluster with one of its protocols.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Side {
    ZooKeeper,
    Etcd,
    BaselinePort,
    Port,
    Native,
    Baseline,
}

impl Side {
    pub(super) fn system(self) -> System {
        match self {
            Self::ZooKeeper => System::ZooKeeper,
            Self::Etcd => System::Etcd,
            Self::Port | Self::Native => System::Quorate,
            Self::BaselinePort | Self::Baseline => System::Baseline,
        }
    }

    /// Returns the value for `quorate bench --protocol`.
    pub(super) fn protocol(self) -> &'static str {
        match self {
            Self::ZooKeeper | Self::Port | Self::BaselinePort => "zookeeper",
            Self::Etcd => "etcd",
            Self::Native | Self::Baseline => "native",
        }
    }

    pub(super) fn name(self) -> &'static str {
        match self {
            Self::ZooKeeper => "ZooKeeper",
            Self::Etcd => "etcd",
            Self::Port => "Quorate's ZooKeeper port",
            Self::Native => "Quorate",
            Self::BaselinePort | Self::Baseline => "baseline",
        }
    }
}

/// A load with its targets.
pub(super) struct Load {
    pub(super) name: &'static str,
    /// Arguments of `quorate bench`.
    pub(super) flags: &'static str,
    /// The parts that have this load, each with the lowest acceptable ratio.
    targets: &'static [(Part, f64)],
    /// Whether the targets are operations per second instead of ratios.
    pub(super) targets_are_rates: bool,
}

impl Load {
    /// Returns the lowest acceptable ratio or rate; `None` if the part doesn't have this load.
    pub(super) fn target(&self, part: Part) -> Option<f64> {
        self.targets.iter().find(|(of, _)| *of == part).map(|(_, target)| *target)
    }

    /// Whether the result is a latency, which is better if it is lower.
    pub(super) fn is_latency(&self) -> bool {
        self.name.ends_with("p50 us")
    }
}

const fn load(name: &'static str, flags: &'static str, targets: &'static [(Part, f64)]) -> Load {
    Load { name, flags, targets, targets_are_rates: false }
}

/// Creating comes last, because it leaves more data in the faster systems.
pub(super) const LOADS: &[Load] = &[
    load("write 1x1, p50 us", "put --clients 1", &[(Port, 1.0), (Native, 1.0), (Degraded, 1.0)]),
    load("write 64x1, ops/s", "put --clients 64", &[(Port, 1.5), (Native, 1.5), (Degraded, 1.5)]),
    load(
        "write 64x16, ops/s",
        "put --clients 64 --outstanding 16 --threads 2",
        &[(Port, 3.0), (Native, 3.5), (Client, 1.0), (Degraded, 3.5)],
    ),
    load("local read 64x1, ops/s", "get --local --clients 64", &[(Port, 1.5)]),
    load(
        "local read 64x16, ops/s",
        "get --local --clients 64 --outstanding 16 --threads 2",
        &[(Port, 3.0), (Native, 4.0), (Client, 1.0)],
    ),
    load("linearizable read 64x1, ops/s", "get --linearizable --clients 64", &[(Native, 2.5)]),
    load(
        "linearizable read 64x16, ops/s",
        "get --linearizable --clients 64 --outstanding 16 --threads 2",
        &[(Native, 5.0), (Client, 1.0), (Degraded, 5.0)],
    ),
    load("mixed 64x1, ops/s", "mixed --local --clients 64", &[(Port, 1.5)]),
    load(
        "mixed 64x16, ops/s",
        "mixed --local --clients 64 --outstanding 16 --threads 2",
        &[(Port, 3.0)],
    ),
    load("watch fan-out to 1000, events/s", "watch --clients 1000", &[(Port, 1.5), (Native, 1.5)]),
    load("one lock, 1 contender, cycles/s", "lock --clients 1", &[(Locks, 2.0)]),
    load("one lock, 8 contenders, cycles/s", "lock --clients 8", &[(Locks, 2.0)]),
    load("one lock, 64 contenders, cycles/s", "lock --clients 64", &[(Locks, 2.0)]),
    Load {
        targets_are_rates: true,
        ..load("64 locks, 64 clients, cycles/s", "lock --clients 64 --keys 64", &[(Locks, 7800.0)])
    },
    load("create 64x1, ops/s", "create --clients 64", &[(Port, 1.5)]),
    load(
        "create 64x16, ops/s",
        "create --clients 64 --outstanding 16 --threads 2",
        &[(Port, 3.0), (Native, 3.0)],
    ),
];
