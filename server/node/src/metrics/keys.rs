//! The metrics of the keys behind etcd's API.
//!
//! Not here: how their values are collected (`keys/health.rs`).

use std::fmt;

use prometheus_client::{encoding::DescriptorEncoder, metrics::MetricType, registry::Unit};
use quorate_common::counters::Distribution;

use super::export::{HistogramValues, encode_gauge};

/// The state of the keys, as the metrics report it.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct KeyNumbers {
    /// Number of keys.
    pub keys: u64,
    /// Size of the keys with their history.
    pub bytes: u64,
    /// Size of the keys without their history.
    pub live_bytes: u64,
    /// The limit of `bytes`.
    pub quota_bytes: u64,
    /// The current revision.
    pub revision: u64,
    /// The oldest revision that can be read.
    pub compacted_revision: u64,
    /// Number of leases.
    pub leases: u64,
    /// Watches on this node.
    pub watches: u64,
    /// Those whose clients read too slowly.
    pub lagging_watches: u64,
    /// Number of calls, by method and gRPC code.
    pub requests: Vec<((&'static str, u8), u64)>,
    /// Their duration, in us.
    pub request_us: Distribution,
}

pub(super) fn encode(out: &mut DescriptorEncoder<'_>, now: &KeyNumbers) -> fmt::Result {
    let bytes = Some(&Unit::Bytes);
    let gauges = [
        ("etcd_keys", "Number of keys of etcd's API", None, now.keys),
        ("etcd_size", "Size of the keys with their history", bytes, now.bytes),
        ("etcd_live_size", "Size of the keys without their history", bytes, now.live_bytes),
        (
            "etcd_quota",
            "Size of keys and history at which puts are refused",
            bytes,
            now.quota_bytes,
        ),
        ("etcd_revision", "Current revision of the keys", None, now.revision),
        (
            "etcd_compacted_revision",
            "Revision of the last compaction",
            None,
            now.compacted_revision,
        ),
        ("etcd_leases", "Number of leases", None, now.leases),
        ("etcd_watches", "Watches of keys on this node", None, now.watches),
        ("etcd_lagging_watches", "Watches of keys that lag behind", None, now.lagging_watches),
    ];
    for (name, help, unit, value) in gauges {
        encode_gauge(out, name, help, unit, value)?;
    }

    let help = "Calls of etcd's clients, by method and gRPC code";
    let mut family = out.encode_descriptor("etcd_requests", help, None, MetricType::Counter)?;
    for ((method, code), count) in &now.requests {
        let labels = [("method", (*method).to_owned()), ("code", code.to_string())];
        family
            .encode_family(&labels)?
            .encode_counter::<prometheus_client::encoding::NoLabelSet, _, u64>(count, None)?;
    }

    let help = "Time to answer a call of an etcd client, or to open its stream";
    let unit = Some(&Unit::Seconds);
    let histogram =
        out.encode_descriptor("etcd_request_duration", help, unit, MetricType::Histogram)?;
    HistogramValues::seconds(&now.request_us).encode(histogram)
}
