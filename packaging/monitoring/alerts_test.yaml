# Cases for the alert rules: each alert fires when it should, and none does in a healthy cluster.
# `cargo xtask verify packages` runs them with promtool.
rule_files: [alerts.yaml]
evaluation_interval: 1m
tests:
  - name: a healthy cluster
    interval: 1m
    input_series:
      - &running
        series: 'quorate_up'
        values: '1x1460'
      - series: 'quorate_raft_has_leader'
        values: '1x90'
      - series: 'quorate_raft_fault_margin'
        values: '1x90'
      - series: 'quorate_digest_split'
        values: '0x90'
      - series: 'quorate_disk_low'
        values: '0x90'
      - series: 'quorate_disk_free_bytes'
        values: '1000000000x90'
      - series: 'quorate_part_plan_failing'
        values: '0x90'
      - series: 'quorate_part_unowned_partitions'
        values: '0x90'
      - series: 'quorate_part_moving_partitions'
        values: '0x90'
      - series: 'quorate_part_lag'
        values: '5000x90'
      - series: 'quorate_queue_ready_items'
        values: '200x90'
      - series: 'quorate_queue_oldest_ready_seconds'
        values: '30x90'
      - series: 'quorate_queue_dead_letters'
        values: '0x90'
      - series: 'quorate_lock_oldest_waiter_seconds'
        values: '5x90'
      - series: 'quorate_backlogs_incomplete'
        values: '0x90'
      - series: 'quorate_raft_leader_changes_total'
        values: '1x90'
      - series: 'quorate_raft_follower_lag_entries{peer="2"}'
        values: '3x90'
      - series: 'quorate_requests_total{code="Ok"}'
        values: '0+100x90'
      - series: 'quorate_build_info{version="1"}'
        values: '1x90'
      - series: 'quorate_cert_expiry_timestamp_seconds'
        values: '8640000x90'
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 80m
        exp_samples: []
  - name: a cluster of one node has no spare node, and needs none
    interval: 1m
    input_series:
      - *running
      - series: 'quorate_raft_fault_margin'
        values: '0x20'
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 10m
        exp_samples: []
  - name: all nodes are down, and the alert for the first of them goes on
    interval: 1m
    input_series:
      - series: 'quorate_up{instance="a"}'
        values: '1x2 stale'
      - series: 'quorate_up{instance="b"}'
        values: '1x10 stale'
      - series: 'quorate_up{instance="c"}'
        values: '1x10 stale'
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 30m
        exp_samples:
          - labels: '{alertname="QuorateAllNodesDown"}'
            value: 1
          - labels: '{alertname="QuorateNodeDown"}'
            value: 1
  - name: no node has ever reported metrics
    interval: 1m
    input_series: []
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 5m
        exp_samples:
          - labels: '{alertname="QuorateAllNodesDown"}'
            value: 1
  - name: QuorateNoLeader
    interval: 1m
    input_series:
      - *running
      - series: 'quorate_raft_has_leader'
        values: '0x10'
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 5m
        exp_samples:
          - labels: '{alertname="QuorateNoLeader"}'
            value: 1
  - name: QuorateDataMismatch
    interval: 1m
    input_series:
      - *running
      # No client tries to write.
      - series: 'quorate_digest_split'
        values: '0x3 1x10'
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 5m
        exp_samples:
          - labels: '{alertname="QuorateDataMismatch"}'
            value: 1
  - name: QuorateDiskLow
    interval: 1m
    input_series:
      - *running
      - series: 'quorate_disk_low'
        values: '1x10'
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 1m
        exp_samples:
          - labels: '{alertname="QuorateDiskLow"}'
            value: 1
  - name: QuorateNoSpareNode
    interval: 1m
    input_series:
      - *running
      - series: 'quorate_raft_fault_margin'
        values: '1x5 0x10'
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 10m
        exp_samples:
          - labels: '{alertname="QuorateNoSpareNode"}'
            value: 1
  - name: QuorateGroupWithoutPlan
    interval: 1m
    input_series:
      - *running
      - series: 'quorate_part_plan_failing'
        values: '1x10'
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 5m
        exp_samples:
          - labels: '{alertname="QuorateGroupWithoutPlan"}'
            value: 1
  - name: QuoratePartitionsWithoutOwner
    interval: 1m
    input_series:
      - *running
      - series: 'quorate_part_unowned_partitions'
        values: '2x10'
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 5m
        exp_samples:
          - labels: '{alertname="QuoratePartitionsWithoutOwner"}'
            value: 1
  - name: QuorateRecipeFailing
    interval: 1m
    input_series:
      - *running
      - series: 'quorate_recipe_failing{instance="a",recipe="lock",status="suspended",reason="Trapped"}'
        values: '1x10'
      - series: 'quorate_recipe_failing{instance="b",recipe="lock",status="suspended",reason="Trapped"}'
        values: '1x10'
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 5m
        exp_samples:
          - labels: '{alertname="QuorateRecipeFailing"}'
            value: 1
  - name: QuorateNodeDown
    interval: 1m
    input_series:
      - series: 'quorate_up{instance="a"}'
        values: '1x20'
      - series: 'quorate_up{instance="b"}'
        values: '1x5 stale _x14'
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 15m
        exp_samples:
          - labels: '{alertname="QuorateNodeDown"}'
            value: 1
  - name: QuorateLeaderChanges
    interval: 1m
    input_series:
      - *running
      - series: 'quorate_raft_leader_changes_total'
        values: '0+1x20'
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 15m
        exp_samples:
          - labels: '{alertname="QuorateLeaderChanges"}'
            value: 1
  - name: QuorateDiskSlow
    interval: 1m
    input_series:
      - *running
      - series: 'quorate_wal_fsync_seconds_bucket{le="0.262144"}'
        values: '0x20'
      - series: 'quorate_wal_fsync_seconds_bucket{le="1.048576"}'
        values: '0+10x20'
      - series: 'quorate_wal_fsync_seconds_bucket{le="+Inf"}'
        values: '0+10x20'
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 15m
        exp_samples:
          - labels: '{alertname="QuorateDiskSlow"}'
            value: 1
  - name: QuorateDiskFills
    interval: 1m
    input_series:
      - *running
      - series: 'quorate_disk_free_bytes'
        values: '1000000000-2000000x460'
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 450m
        exp_samples:
          - labels: '{alertname="QuorateDiskFills"}'
            value: 1
  - name: QuorateRequestsRefused
    interval: 1m
    input_series:
      - *running
      - series: 'quorate_requests_total{code="Overloaded"}'
        values: '0+5x20'
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 15m
        exp_samples:
          - labels: '{alertname="QuorateRequestsRefused"}'
            value: 1
  - name: QuorateRequestsSlow
    interval: 1m
    input_series:
      - *running
      - series: 'quorate_request_seconds_bucket{le="1.048576"}'
        values: '0x30'
      - series: 'quorate_request_seconds_bucket{le="2.097152"}'
        values: '0+10x30'
      - series: 'quorate_request_seconds_bucket{le="+Inf"}'
        values: '0+10x30'
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples:
          - labels: '{alertname="QuorateRequestsSlow"}'
            value: 1
  - name: QuorateFollowerBehind
    interval: 1m
    input_series:
      - *running
      - series: 'quorate_raft_follower_lag_entries{peer="2"}'
        values: '20000x20'
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 15m
        exp_samples:
          - labels: '{alertname="QuorateFollowerBehind"}'
            value: 1
  - name: QuoratePartitionMovesStuck
    interval: 1m
    input_series:
      - *running
      - series: 'quorate_part_moving_partitions'
        values: '1x80'
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 70m
        exp_samples:
          - labels: '{alertname="QuoratePartitionMovesStuck"}'
            value: 1
  - name: QuorateQueueItemsOld
    interval: 1m
    input_series:
      - *running
      - series: 'quorate_queue_oldest_ready_seconds{recipe="queue",queue="mails"}'
        values: '0+60x30'
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 25m
        exp_samples:
          - labels: '{alertname="QuorateQueueItemsOld"}'
            value: 1
  - name: QuorateQueueLong
    interval: 1m
    input_series:
      - *running
      - series: 'quorate_queue_ready_items{recipe="queue@prod",queue="mails"}'
        values: '90000x20'
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 15m
        exp_samples:
          - labels: '{alertname="QuorateQueueLong"}'
            value: 1
  - name: QuorateDeadLetters
    interval: 1m
    input_series:
      - *running
      - series: 'quorate_queue_dead_letters{recipe="queue",queue="mails"}'
        values: '1x20'
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 15m
        exp_samples:
          - labels: '{alertname="QuorateDeadLetters"}'
            value: 1
  - name: QuorateLockWaitsLong
    interval: 1m
    input_series:
      - *running
      - series: 'quorate_lock_oldest_waiter_seconds{recipe="lock"}'
        values: '0+60x30'
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 25m
        exp_samples:
          - labels: '{alertname="QuorateLockWaitsLong"}'
            value: 1
  - name: QuorateGroupLagGrows
    interval: 1m
    input_series:
      - *running
      - series: 'quorate_part_lag{group="shop"}'
        values: '0+100x80'
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 70m
        exp_samples:
          - labels: '{alertname="QuorateGroupLagGrows"}'
            value: 1
  - name: QuorateBacklogsIncomplete
    interval: 1m
    input_series:
      - *running
      - series: 'quorate_backlogs_incomplete'
        values: '1x80'
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 70m
        exp_samples:
          - labels: '{alertname="QuorateBacklogsIncomplete"}'
            value: 1
  - name: QuorateVersionsDiffer
    interval: 1m
    input_series:
      - *running
      - series: 'quorate_build_info{version="1"}'
        values: '1x1460'
      - series: 'quorate_build_info{version="2"}'
        values: '1x1460'
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 1450m
        exp_samples:
          - labels: '{alertname="QuorateVersionsDiffer"}'
            value: 1
  - name: a certificate expires tomorrow
    interval: 1m
    input_series:
      - *running
      - series: 'quorate_cert_expiry_timestamp_seconds'
        values: '86400x80'
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 70m
        exp_samples:
          - labels: '{alertname="QuorateCertificateExpiresSoon"}'
            value: 1
          - labels: '{alertname="QuorateCertificateExpires"}'
            value: 1
