//! A dashboard for Grafana: an overview, and below it a panel for every metric.

use serde_json::{Value, json};

use super::{Metric, all_metrics};

/// Rows of the dashboard after the overview, and how the names of their metrics begin. The first
/// match counts; the last row takes the rest.
const ROWS: &[(&str, &[&str])] = &[
    ("Requests", &["request"]),
    ("Replication", &["raft_", "apply_"]),
    ("Disk", &["wal_", "db_", "disk_", "snapshot_"]),
    ("Clients", &["session", "connections", "watch", "ephemerals"]),
    ("Partitions", &["part_"]),
    ("Queues and locks", &["queue_", "lock_", "backlogs_"]),
    ("Data and process", &[""]),
];

/// Panels of the overview: title, expression, legend, unit.
const OVERVIEW: &[(&str, &str, &str, &str)] = &[
    ("Nodes with a leader", "sum(quorate_raft_has_leader{instance=~\"$instance\"})", "", "none"),
    ("Voters that may fail", "min(quorate_raft_fault_margin{instance=~\"$instance\"})", "", "none"),
    ("Sessions", "max(quorate_sessions{instance=~\"$instance\"})", "", "none"),
    (
        "Requests per second",
        "sum by (op) (rate(quorate_requests_total{instance=~\"$instance\"}[$__rate_interval]))",
        "{{op}}",
        "ops",
    ),
    (
        "Request time, 99th percentile",
        "histogram_quantile(0.99, sum by (op, le) \
         (rate(quorate_request_seconds_bucket{instance=~\"$instance\"}[$__rate_interval])))",
        "{{op}}",
        "s",
    ),
    (
        "Disk sync time, 99th percentile",
        "histogram_quantile(0.99, sum by (instance, le) \
         (rate(quorate_wal_fsync_seconds_bucket{instance=~\"$instance\"}[$__rate_interval])))",
        "{{instance}}",
        "s",
    ),
];

/// Columns of Grafana's grid, and the size of a panel.
const COLUMNS: u64 = 24;
const WIDTH: u64 = 8;
const HEIGHT: u64 = 7;

/// A query and its legend.
type Target = (String, String);

fn panel(id: u64, kind: &str, title: &str, about: &str, unit: &str, targets: &[Target]) -> Value {
    let targets: Vec<Value> = targets
        .iter()
        .zip('A'..)
        .map(|((expression, legend), name)| {
            json!({
                "expr": expression,
                "legendFormat": legend,
                "refId": name,
            })
        })
        .collect();
    json!({
        "id": id,
        "type": kind,
        "title": title,
        "description": about,
        "datasource": {"type": "prometheus", "uid": "${datasource}"},
        "fieldConfig": {
            "defaults": {"unit": unit, "min": if unit == "none" { Value::Null } else { json!(0) }},
            "overrides": [],
        },
        "targets": targets,
    })
}

/// Places panels from left to right, starting at line `y`. Returns the line below them.
fn place(panels: &mut [Value], mut y: u64) -> u64 {
    let per_line = (COLUMNS / WIDTH) as usize;
    for line in panels.chunks_mut(per_line) {
        for (panel, x) in line.iter_mut().zip((0..).step_by(WIDTH as usize)) {
            panel["gridPos"] = json!({"x": x, "y": y, "w": WIDTH, "h": HEIGHT});
        }
        y += HEIGHT;
    }
    y
}

fn panel_of(metric: &Metric, id: u64) -> Value {
    let Metric { name, kind, labels, help } = metric;
    let chosen = "instance=~\"$instance\"";
    let legend: String = labels.iter().map(|label| format!(" {{{{{label}}}}}")).collect();
    let legend = format!("{{{{instance}}}}{legend}");
    let unit = match () {
        () if name.ends_with("_timestamp_seconds") || name.ends_with("_seconds") => "s",
        () if name.ends_with("_bytes") || name.ends_with("_bytes_total") => "bytes",
        () if kind == "counter" => "ops",
        () => "none",
    };

    let targets = match kind.as_str() {
        "histogram" => [("0.5", "median"), ("0.99", "p99")]
            .map(|(quantile, part)| {
                let rate = format!("rate({name}_bucket{{{chosen}}}[$__rate_interval])");
                let expression =
                    format!("histogram_quantile({quantile}, sum by (instance, le) ({rate}))");
                (expression, format!("{{{{instance}}}} {part}"))
            })
            .to_vec(),
        "counter" => vec![(format!("rate({name}{{{chosen}}}[$__rate_interval])"), legend)],
        _ if name.ends_with("_timestamp_seconds") => {
            vec![(format!("{name}{{{chosen}}} - time()"), legend)]
        }
        _ => vec![(format!("{name}{{{chosen}}}"), legend)],
    };

    let title = name.trim_start_matches("quorate_").trim_end_matches("_total").replace('_', " ");
    panel(id, "timeseries", &title, help, unit, &targets)
}

/// Returns the dashboard, which Grafana can import.
pub fn dashboard() -> Value {
    let mut ids = 1..;
    let mut next_id = || ids.next().unwrap_or_default();

    let of_overview = |(title, expression, legend, unit): &(&str, &str, &str, &str), id| {
        let kind = if legend.is_empty() { "stat" } else { "timeseries" };
        panel(id, kind, title, "", unit, &[((*expression).into(), (*legend).into())])
    };
    let mut panels: Vec<Value> =
        OVERVIEW.iter().map(|entry| of_overview(entry, next_id())).collect();
    let below = place(&mut panels, 0);

    let mut left = all_metrics();
    for ((title, beginnings), y) in ROWS.iter().zip(below..) {
        let is_in_row = |metric: &Metric| {
            let name = metric.name.trim_start_matches("quorate_");
            beginnings.iter().any(|beginning| name.starts_with(beginning))
        };
        let (here, rest) = left.into_iter().partition(is_in_row);
        left = rest;
        let here: Vec<Metric> = here;

        let mut inside: Vec<Value> =
            here.iter().map(|metric| panel_of(metric, next_id())).collect();
        place(&mut inside, y + 1);
        panels.push(json!({
            "id": next_id(),
            "type": "row",
            "title": title,
            "collapsed": true,
            "gridPos": {"x": 0, "y": y, "w": COLUMNS, "h": 1},
            "panels": inside,
        }));
    }

    json!({
        "uid": "quorate",
        "title": "Quorate",
        "tags": ["quorate"],
        "schemaVersion": 39,
        "editable": true,
        "refresh": "30s",
        "time": {"from": "now-3h", "to": "now"},
        "templating": {"list": [
            {
                "name": "datasource",
                "label": "Data source",
                "type": "datasource",
                "query": "prometheus",
            },
            {
                "name": "instance",
                "label": "Node",
                "type": "query",
                "datasource": {"type": "prometheus", "uid": "${datasource}"},
                "query": {"query": "label_values(quorate_up, instance)", "refId": "nodes"},
                "refresh": 2,
                "includeAll": true,
                "multi": true,
                "allValue": ".*",
                "current": {"text": "All", "value": "$__all"},
            },
        ]},
        "panels": panels,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn panels_have_different_ids_and_places() {
        let dashboard = dashboard();
        let panels = dashboard["panels"].as_array().expect("a list");
        let inside = panels.iter().filter_map(|row| row["panels"].as_array()).flatten();
        let all: Vec<&Value> = panels.iter().chain(inside).collect();
        let mut ids: Vec<u64> = all.iter().filter_map(|panel| panel["id"].as_u64()).collect();
        ids.sort_unstable();
        ids.dedup();
        assert_eq!(ids.len(), all.len());

        let rows: Vec<&str> = panels
            .iter()
            .filter(|panel| panel["type"] == "row")
            .filter_map(|row| row["title"].as_str())
            .collect();
        assert_eq!(rows, ROWS.iter().map(|(title, _)| *title).collect::<Vec<_>>());
        assert!(
            panels.iter().all(|row| row["type"] != "row" || row["panels"] != json!([])),
            "a row is empty"
        );
    }
}
