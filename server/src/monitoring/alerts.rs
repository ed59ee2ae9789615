//! Alert rules for Prometheus.
//!
//! `packaging/monitoring/alerts_test.yaml` has a case for each of them, which `promtool` runs.

use std::fmt::Write;

/// An alert.
#[derive(Clone, Copy, Debug)]
pub struct Alert {
    /// Its name.
    pub name: &'static str,
    /// `critical`: clients are affected, or data are in danger. `warning`: act within a day.
    pub severity: &'static str,
    /// The condition, in Prometheus' query language.
    pub expression: &'static str,
    /// How long the condition must hold.
    pub lasts: &'static str,
    /// What has happened.
    pub summary: &'static str,
    /// What to do.
    pub action: &'static str,
}

const CRITICAL: &str = "critical";
const WARNING: &str = "warning";

/// All alerts, the most urgent ones first.
pub const ALERTS: &[Alert] = &[
    Alert {
        name: "QuorateAllNodesDown",
        severity: CRITICAL,
        // Every other rule needs a series of a running node, now or earlier.
        expression: "absent(quorate_up)",
        lasts: "1m",
        summary: "No node reports metrics",
        action: "Start the nodes. If they are running, check that Prometheus reaches them",
    },
    Alert {
        name: "QuorateNoLeader",
        severity: CRITICAL,
        expression: "quorate_raft_has_leader == 0",
        lasts: "15s",
        summary: "{{ $labels.instance }} knows no leader and can't serve requests",
        action: "Run `quorate check`. Start nodes that are down, and check the network between \
                 them",
    },
    Alert {
        name: "QuorateDataMismatch",
        severity: CRITICAL,
        expression: "quorate_digest_split == 1",
        lasts: "0s",
        summary: "The nodes' data differ and no majority agrees, so writes are stopped",
        action: "Delete no data directory, and follow `When states differ` in docs/members.md",
    },
    Alert {
        name: "QuorateDiskLow",
        severity: CRITICAL,
        expression: "quorate_disk_low == 1",
        lasts: "0s",
        summary: "The disk of {{ $labels.instance }} is nearly full",
        action: "Free space. If a majority of the nodes is affected, the cluster only accepts \
                 deletes",
    },
    Alert {
        name: "QuorateNoSpareNode",
        severity: CRITICAL,
        // A cluster of one or two nodes never has a spare one.
        expression: "quorate_raft_fault_margin <= 0 and \
                     max_over_time(quorate_raft_fault_margin[7d]) > 0",
        lasts: "1m",
        summary: "The next node that fails stops all writes",
        action: "Run `quorate member ls`, and start or replace the missing node",
    },
    Alert {
        name: "QuorateGroupWithoutPlan",
        severity: CRITICAL,
        expression: "quorate_part_plan_failing > 0",
        lasts: "1m",
        summary: "No plan can be made for the group {{ $labels.group }}, so its partitions get no \
                  new owners",
        action: "Run `quorate part describe`: it shows the reason",
    },
    Alert {
        name: "QuoratePartitionsWithoutOwner",
        severity: CRITICAL,
        expression: "quorate_part_unowned_partitions > 0",
        lasts: "1m",
        summary: "{{ $value }} partitions of the group {{ $labels.group }} have no owner",
        action: "Run `quorate part why`: there may be too few members",
    },
    Alert {
        name: "QuorateRecipeFailing",
        severity: CRITICAL,
        expression: "max by (recipe, status, reason) (quorate_recipe_failing) > 0",
        lasts: "1m",
        summary: "The recipe instance {{ $labels.recipe }} is {{ $labels.status }}: \
                  {{ $labels.reason }}",
        action: "Run `quorate check`: it names the hook that fails, and the next step",
    },
    Alert {
        name: "QuorateCertificateExpiresSoon",
        severity: CRITICAL,
        expression: "quorate_cert_expiry_timestamp_seconds - time() < 3 * 86400",
        lasts: "0s",
        summary: "A certificate of {{ $labels.instance }} expires within three days",
        action: "Create a new one with `quorate cert node`. Nodes read it without a restart",
    },
    Alert {
        name: "QuorateCertificateExpires",
        severity: WARNING,
        expression: "quorate_cert_expiry_timestamp_seconds - time() < 21 * 86400",
        lasts: "1h",
        summary: "A certificate of {{ $labels.instance }} expires within three weeks",
        action: "Create a new one with `quorate cert node`. Nodes read it without a restart",
    },
    Alert {
        name: "QuorateNodeDown",
        severity: WARNING,
        // The count of no series is empty, not 0.
        expression: "(count(quorate_up) or vector(0)) < max_over_time(count(quorate_up)[1d:1m])",
        lasts: "5m",
        summary: "Fewer nodes report metrics than before",
        action: "Start or replace the missing node. The alert ends after a day if you have \
                 removed it",
    },
    Alert {
        name: "QuorateLeaderChanges",
        severity: WARNING,
        expression: "increase(quorate_raft_leader_changes_total[15m]) > 3",
        lasts: "0s",
        summary: "The leader changes repeatedly",
        action: "Look for a slow disk, a slow network or a machine without free CPU time",
    },
    Alert {
        name: "QuorateDiskSlow",
        severity: WARNING,
        expression: "histogram_quantile(0.99, rate(quorate_wal_fsync_seconds_bucket[5m])) > 0.5",
        lasts: "5m",
        summary: "The 99th percentile of disk sync times on {{ $labels.instance }} is above 0.5 s",
        action: "Give the data directory a disk of its own, or replace the disk",
    },
    Alert {
        name: "QuorateDiskFills",
        severity: WARNING,
        expression: "predict_linear(quorate_disk_free_bytes[6h], 86400) < 0",
        lasts: "1h",
        summary: "The disk of {{ $labels.instance }} will be full within a day",
        action: "Free space or enlarge the disk",
    },
    Alert {
        name: "QuorateRequestsRefused",
        severity: WARNING,
        expression: "sum by (instance, code) \
                     (rate(quorate_requests_total{code=~\"NoLeader|Overloaded\"}[5m])) > 0",
        lasts: "5m",
        summary: "{{ $labels.instance }} refuses requests with {{ $labels.code }}",
        action: "Look the code up in docs/errors.md",
    },
    Alert {
        name: "QuorateRequestsSlow",
        severity: WARNING,
        expression: "histogram_quantile(0.99, sum by (instance, le) \
                     (rate(quorate_request_seconds_bucket[5m]))) > 1",
        lasts: "10m",
        summary: "The 99th percentile of request times on {{ $labels.instance }} is above 1 s",
        action: "Look at the dashboard: the disk, the CPU time and the size of requests",
    },
    Alert {
        name: "QuorateFollowerBehind",
        severity: WARNING,
        expression: "quorate_raft_follower_lag_entries > 10000",
        lasts: "10m",
        summary: "Node {{ $labels.peer }} is {{ $value }} log entries behind",
        action: "Check its disk and its connection to the leader",
    },
    Alert {
        name: "QuoratePartitionMovesStuck",
        severity: WARNING,
        expression: "quorate_part_moving_partitions > 0",
        lasts: "1h",
        summary: "Partitions of the group {{ $labels.group }} have been moving for an hour",
        action: "Run `quorate part describe`: a member may not confirm that it has given a \
                 partition up",
    },
    Alert {
        name: "QuorateQueueItemsOld",
        severity: WARNING,
        expression: "max by (recipe, queue) (quorate_queue_oldest_ready_seconds) > 900",
        lasts: "5m",
        summary: "An item of the queue {{ $labels.queue }} has been ready for over 15 minutes",
        action: "Run `quorate queue show`, and check that its workers are running",
    },
    Alert {
        name: "QuorateQueueLong",
        severity: WARNING,
        // A queue has room for 100,000 items by default.
        expression: "max by (recipe, queue) (quorate_queue_ready_items) > 80000",
        lasts: "10m",
        summary: "The queue {{ $labels.queue }} has {{ $value }} ready items",
        action: "Add workers before the queue is full and puts have to wait",
    },
    Alert {
        name: "QuorateDeadLetters",
        severity: WARNING,
        expression: "max by (recipe, queue) (quorate_queue_dead_letters) > 0",
        lasts: "5m",
        summary: "The queue {{ $labels.queue }} has {{ $value }} dead letters",
        action: "Read why they have failed, correct that, and revive or discard them",
    },
    Alert {
        name: "QuorateLockWaitsLong",
        severity: WARNING,
        expression: "max by (recipe) (quorate_lock_oldest_waiter_seconds) > 900",
        lasts: "5m",
        summary: "A client has been waiting for a lock of {{ $labels.recipe }} for over 15 minutes",
        action: "Run `quorate lock ls`: a holder may hang",
    },
    Alert {
        name: "QuorateGroupLagGrows",
        severity: WARNING,
        expression: "min_over_time(quorate_part_lag[10m]) > \
                     max_over_time(quorate_part_lag[10m] offset 20m)",
        lasts: "30m",
        summary: "The lag of the group {{ $labels.group }} keeps growing",
        action: "Run `quorate part describe`: members may hang, or there may be too few",
    },
    Alert {
        name: "QuorateBacklogsIncomplete",
        severity: WARNING,
        expression: "max(quorate_backlogs_incomplete) > 0",
        lasts: "1h",
        summary: "Some queues or locks are missing in the metrics, so their alerts can't fire",
        action: "Delete queues that are not in use; docs/monitoring.md has the limits",
    },
    Alert {
        name: "QuorateVersionsDiffer",
        severity: WARNING,
        expression: "count(count by (version) (quorate_build_info)) > 1",
        lasts: "1d",
        summary: "The nodes have been running different versions for a day",
        action: "Finish the upgrade (docs/upgrades.md)",
    },
];

/// Returns the rules as a file for Prometheus.
pub fn rules() -> String {
    let mut text = String::from(
        "# Alert rules for Prometheus: add the file to `rule_files`.\n\
         # Written by `quorate monitoring alerts`.\n\
         groups:\n\
         \x20 - name: quorate\n\
         \x20   rules:\n",
    );

    for Alert { name, severity, expression, lasts, summary, action } in ALERTS {
        // Every JSON string is also one in YAML.
        let quoted = |text: &str| serde_json::Value::from(text).to_string();
        let expression = quoted(expression);
        let summary = quoted(summary);
        let action = quoted(action);
        // Writing into a string can't fail.
        let _ = write!(
            text,
            "      - alert: {name}\n\
             \x20       expr: {expression}\n\
             \x20       for: {lasts}\n\
             \x20       labels:\n\
             \x20         severity: {severity}\n\
             \x20       annotations:\n\
             \x20         summary: {summary}\n\
             \x20         description: {action}\n"
        );
    }
    text
}
