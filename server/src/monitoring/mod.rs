//! What monitoring systems need: the table of metrics, alert rules for Prometheus and a dashboard
//! for Grafana.
//!
//! `quorate monitoring` prints the rules and the dashboard. The dashboard has a panel for every
//! metric, so a new metric appears in it by itself. Not here: the values of the metrics
//! (`server/node/src/metrics/export.rs`).

pub mod alerts;
pub mod dashboard;

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use quorate_common::meters::{Bound, Meters, Op, Outcome, Proto};
use quorate_model::Code;
use quorate_node::{
    metrics::{self, KeyNumbers, Numbers},
    recipes::{
        backlogs::{Backlogs, LockCount, QueueCount},
        partitions::GroupCount,
    },
};

/// A metric, as `/metrics` describes it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Metric {
    /// Its name, without the endings of histograms.
    pub name: String,
    /// `counter`, `gauge` or `histogram`.
    pub kind: String,
    /// Its labels, without `le`.
    pub labels: Vec<String>,
    /// What it measures.
    pub help: String,
}

/// Returns all metrics, sorted by name.
pub fn all_metrics() -> Vec<Metric> {
    let mut found: BTreeMap<String, Metric> = BTreeMap::new();
    let text = page_with_every_metric();
    for line in text.lines() {
        if let Some((name, help)) =
            line.strip_prefix("# HELP ").and_then(|rest| rest.split_once(' '))
        {
            found.entry(name.into()).or_default().help = help.trim_end_matches('.').into();
        } else if let Some((name, kind)) =
            line.strip_prefix("# TYPE ").and_then(|rest| rest.split_once(' '))
        {
            let metric = found.entry(name.into()).or_default();
            (metric.name, metric.kind) = (name.into(), kind.into());
        } else if let Some((name, rest)) = line.split_once('{') {
            let family =
                ["_bucket", "_count", "_sum"].iter().find_map(|ending| name.strip_suffix(ending));
            let mut labels: Vec<&str> = rest
                .split("=\"")
                .map(|part| part.rsplit([',', '"']).next().unwrap_or_default())
                .collect();
            labels.pop();
            labels.retain(|label| *label != "le");
            found.entry(family.unwrap_or(name).into()).or_default().labels =
                labels.into_iter().map(str::to_owned).collect();
        }
    }

    found.into_values().collect()
}

/// The metrics of a node on which each of them has a value.
fn page_with_every_metric() -> String {
    let meters = Arc::new(Meters::default());
    meters.request(
        Proto::Native,
        Op::Set,
        Outcome::Refused,
        Some(Code::BadVersion),
        Duration::ZERO,
    );
    meters.throttle(Bound::Connections);
    meters.refuse_connection(Code::AuthFailed);

    let numbers = Numbers {
        lag: vec![(2, 7)],
        peers: vec![(2, 0.25)],
        certificates: vec![("peer", 1_800_000_000)],
        disk_free_bytes: Some(9),
        snapshot_age_seconds: Some(61),
        watches: vec![("children", 3)],
        groups: vec![GroupCount::default()],
        backlogs: Backlogs {
            queues: vec![QueueCount::default()],
            locks: vec![LockCount::default()],
            is_incomplete: false,
        },
        failing_recipes: vec![metrics::FailingRecipe::default()],
        keys: KeyNumbers { requests: vec![(("Range", 0), 5)], ..KeyNumbers::default() },
        ..Numbers::default()
    };

    metrics::to_text_format(&metrics::encode(Some(numbers), meters))
}

/// Returns the names of metrics in an expression of Prometheus.
#[cfg(test)]
fn names_in(expression: &str) -> Vec<String> {
    let words = expression.split(|letter: char| !letter.is_ascii_alphanumeric() && letter != '_');
    let names = words.filter(|word| word.starts_with("quorate_"));
    let family = |name: &str| {
        ["_bucket", "_count", "_sum"]
            .iter()
            .find_map(|end| name.strip_suffix(end))
            .map(str::to_owned)
    };
    names.map(|name| family(name).unwrap_or_else(|| name.into())).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn metrics_have_a_type_their_labels_and_a_meaning() {
        let all = all_metrics();
        assert!(all.len() > 50, "{all:?}");
        assert!(
            all.iter().all(|metric| !metric.kind.is_empty() && !metric.help.is_empty()),
            "{all:?}"
        );
        let requests =
            all.iter().find(|metric| metric.name == "quorate_request_seconds").expect("listed");
        assert_eq!(
            (requests.kind.as_str(), requests.labels.join(" ")),
            ("histogram", "op proto outcome".into())
        );
    }

    #[test]
    fn alerts_and_dashboard_use_existing_metrics() {
        let known: Vec<String> = all_metrics().into_iter().map(|metric| metric.name).collect();
        let dashboard = dashboard::dashboard().to_string();
        let rules = alerts::ALERTS.iter().map(|alert| alert.expression).collect::<String>();
        for name in names_in(&rules).into_iter().chain(names_in(&dashboard)) {
            assert!(known.contains(&name), "{name}");
        }
        assert!(known.iter().all(|name| dashboard.contains(name)), "a metric has no panel");
    }
}
