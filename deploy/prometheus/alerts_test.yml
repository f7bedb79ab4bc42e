# promtool test rules alerts_test.yml. The series are synthetic. A check without exp_alerts expects none.
rule_files: [alerts.yml]
evaluation_interval: 15s
tests:
  - interval: 15s
    input_series:
      - series: fold_state{instance="a", fold="edge", state="stopped"}
        values: 0x3 1x20
      - series: fold_state{instance="a", fold="edge", state="live"}
        values: 1x3 0x20
    alert_rule_test:
      - {alertname: FoldStopped, eval_time: 1m45s}
      - alertname: FoldStopped
        eval_time: 2m
        exp_alerts:
          - exp_labels: {problem: FoldStopped, fold: edge, severity: critical}
            exp_annotations:
              summary: Fold edge has stopped, on 1 of its nodes
              nodes: a
              description: It serves stale reads. If the bucket was re-created, its rows may be the last copy, which a node in memory loses at a restart. fold status shows the error and a hint.
              runbook_url: https://github.com/typedfold/fold/blob/main/docs/guides/operating.md#foldstopped

  - interval: 15s
    input_series:
      - series: fold_store_damaged{instance="a", fold="edge"}
        values: 0x3 1x3
    alert_rule_test:
      - {alertname: FoldStoreDamaged, eval_time: 45s}
      - alertname: FoldStoreDamaged
        eval_time: 1m
        exp_alerts:
          - exp_labels: {problem: FoldStoreDamaged, fold: edge, severity: critical}
            exp_annotations:
              summary: Fold edge has a damaged store, on 1 of its nodes
              nodes: a
              description: The node is not ready. Check its disk, and restart it.
              runbook_url: https://github.com/typedfold/fold/blob/main/docs/guides/operating.md#foldstoredamaged

  - interval: 15s
    input_series:
      - series: fold_flush_busy_seconds{instance="a", fold="edge", part="hook"}
        values: 0+15x4 0
    alert_rule_test:
      - {alertname: FoldHookStuck, eval_time: 30s}
      - {alertname: FoldHookStuck, eval_time: 1m15s}
      - alertname: FoldHookStuck
        eval_time: 45s
        exp_alerts:
          - exp_labels: {problem: FoldHookStuck, fold: edge, part: hook, severity: critical}
            exp_annotations:
              summary: Fold edge is stuck in a hook, on 1 of its nodes
              nodes: a
              description: Nothing is applied until the call returns.
              runbook_url: https://github.com/typedfold/fold/blob/main/docs/guides/operating.md#foldhookstuck

  - interval: 15s
    input_series:
      - series: fold_flush_failures{instance="a", fold="edge"}
        values: 0+3x20
      - series: fold_state{instance="a", fold="edge", state="stopped"}
        values: 0x7 1x12
    alert_rule_test:
      - {alertname: FoldFlushFailing, eval_time: 1m}
      - {alertname: FoldFlushFailing, eval_time: 2m}
      - alertname: FoldFlushFailing
        eval_time: 1m15s
        exp_alerts:
          - exp_labels: {problem: FoldFlushFailing, fold: edge, severity: critical}
            exp_annotations:
              summary: Fold edge cannot commit, on 1 of its nodes
              nodes: a
              description: A hook or the store keeps failing. fold status shows the error.
              runbook_url: https://github.com/typedfold/fold/blob/main/docs/guides/operating.md#foldflushfailing

  - interval: 15s
    input_series:
      - series: fold_behind_seconds{instance="a", fold="edge"}
        values: 0+15x20
      - series: fold_flush_failures{instance="a", fold="edge"}
        values: 0x5 1 0x14
      - series: fold_state{instance="a", fold="edge", state="live"}
        values: 1x7 0x12
    alert_rule_test:
      - {alertname: FoldBehind, eval_time: 1m}
      - {alertname: FoldBehind, eval_time: 1m30s}
      - {alertname: FoldBehind, eval_time: 2m}
      - alertname: FoldBehind
        eval_time: 1m15s
        exp_alerts:
          - exp_labels: {problem: FoldBehind, fold: edge, severity: warning}
            exp_annotations:
              summary: Fold edge is more than a minute behind, on 1 of its nodes
              nodes: a
              description: It applies updates, but has a backlog.
              runbook_url: https://github.com/typedfold/fold/blob/main/docs/guides/operating.md#foldbehind

  - interval: 15s
    input_series:
      - series: fold_watch_up{instance="a", fold="edge"}
        values: 1 0x20
      - series: fold_state{instance="a", fold="edge", state="stopped"}
        values: 0x11 1x8
    alert_rule_test:
      - {alertname: FoldWatchDown, eval_time: 2m}
      - {alertname: FoldWatchDown, eval_time: 3m}
      - alertname: FoldWatchDown
        eval_time: 2m15s
        exp_alerts:
          - exp_labels: {problem: FoldWatchDown, fold: edge, severity: critical}
            exp_annotations:
              summary: Fold edge receives no updates, on 1 of its nodes
              nodes: a
              description: NATS is unreachable or refuses the node, or a repair is running. Reads may be stale.
              runbook_url: https://github.com/typedfold/fold/blob/main/docs/guides/operating.md#foldwatchdown

  - interval: 15s
    input_series:
      - series: fold_mass_delete_timestamp_seconds{instance="a", fold="edge", table="Route"}
        values: 0x3 55x80
    alert_rule_test:
      - {alertname: FoldMassDelete, eval_time: 45s}
      - {alertname: FoldMassDelete, eval_time: 16m}
      - alertname: FoldMassDelete
        eval_time: 1m
        exp_alerts:
          - exp_labels: {problem: FoldMassDelete, fold: edge, table: Route, severity: critical}
            exp_annotations:
              summary: Fold edge applied a mass delete in table Route, on 1 of its nodes
              nodes: a
              description: If that was a mistake, put the rows back before the last artifact that has them is pruned.
              runbook_url: https://github.com/typedfold/fold/blob/main/docs/guides/operating.md#foldmassdelete

  - interval: 15s
    input_series:
      - series: fold_mass_change_timestamp_seconds{instance="a", bucket="edge", table="Route"}
        values: 0x3 55x80
      - series: fold_mass_change_timestamp_seconds{instance="b", bucket="edge", table="Route"}
        values: 0x3 55x80
    alert_rule_test:
      - {alertname: FoldMassChange, eval_time: 45s}
      - {alertname: FoldMassChange, eval_time: 16m}
      - alertname: FoldMassChange
        eval_time: 1m
        exp_alerts:
          - exp_labels: {bucket: edge, table: Route, severity: critical}
            exp_annotations:
              summary: A large share of table Route in bucket edge was overwritten or deleted
              description: If that was a mistake, stop the writer and revert it.
              runbook_url: https://github.com/typedfold/fold/blob/main/docs/guides/operating.md#foldmasschange

  - interval: 15s
    input_series:
      - series: fold_rejected_keys{instance="a", fold="edge", table="Route"}
        values: 0 1x6 0
    alert_rule_test:
      - {alertname: FoldRejected, eval_time: 1m}
      - {alertname: FoldRejected, eval_time: 2m}
      - alertname: FoldRejected
        eval_time: 1m15s
        exp_alerts:
          - exp_labels: {problem: FoldRejected, fold: edge, table: Route, severity: warning}
            exp_annotations:
              summary: Fold edge has rejected values in table Route, on 1 of its nodes
              nodes: a
              description: These rows are stale or missing. /rejected lists their keys.
              runbook_url: https://github.com/typedfold/fold/blob/main/docs/guides/operating.md#foldrejected

  - interval: 15s
    input_series:
      - series: fold_set_aside_total{instance="a", fold="ledger"}
        values: 0x3 1x80
    alert_rule_test:
      - {alertname: FoldSetAside, eval_time: 45s}
      - {alertname: FoldSetAside, eval_time: 17m}
      - alertname: FoldSetAside
        eval_time: 1m
        exp_alerts:
          - exp_labels: {problem: FoldSetAside, fold: ledger, severity: warning}
            exp_annotations:
              summary: Projection ledger has set records aside, on 1 of its nodes
              nodes: a
              description: These records have no effect on its rows. /rejected lists their numbers.
              runbook_url: https://github.com/typedfold/fold/blob/main/docs/guides/operating.md#foldsetaside

  - interval: 15s
    input_series:
      - series: fold_unmatched_total{instance="a", fold="edge"}
        values: 5x83 6x80
    alert_rule_test:
      - {alertname: FoldUnmatched, eval_time: 20m45s}
      - {alertname: FoldUnmatched, eval_time: 37m}
      - alertname: FoldUnmatched
        eval_time: 21m
        exp_alerts:
          - exp_labels: {problem: FoldUnmatched, fold: edge, severity: info}
            exp_annotations:
              summary: Fold edge receives keys of no table, on 1 of its nodes
              nodes: a
              description: A writer uses another schema. The status page shows the keys.
              runbook_url: https://github.com/typedfold/fold/blob/main/docs/guides/operating.md#foldunmatched

  # Counted before the first scrape: a is new at 20m and has more than its peers, b restarts then with the same count, and c misses scrapes around 6m.
  - interval: 1m
    input_series:
      - {series: 'fold_set_aside_total{instance="a"}', values: _x20 2x20}
      - {series: 'fold_unmatched_total{instance="a"}', values: _x20 2x20}
      - {series: 'fold_set_aside_total{instance="b"}', values: 1x40}
      - {series: 'fold_unmatched_total{instance="b"}', values: 1x40}
      - {series: 'fold_flush_duration_seconds_count{instance="b", part="commit"}', values: 90x19 1x20}
      - {series: 'fold_set_aside_total{instance="c"}', values: 1x3 stale _x5 1x30}
      - {series: 'fold_unmatched_total{instance="c"}', values: 1x3 stale _x5 1x30}
    promql_expr_test:
      - expr: count by (instance) (fold:problem{problem=~"FoldSetAside|FoldUnmatched"})
        eval_time: 21m
        exp_samples: [{labels: '{instance="a"}', value: 2}, {labels: '{instance="b"}', value: 2}]
      - {expr: 'ALERTS{alertname=~"FoldSetAside|FoldUnmatched"}', eval_time: 19m}
      - {expr: 'ALERTS{alertname=~"FoldSetAside|FoldUnmatched"}', eval_time: 36m}

  - interval: 15s
    input_series:
      - series: fold_store_free_bytes{instance="a", fold="edge"}
        values: 6e9 4e9x6 6e8x7 5e8x8
      - series: fold_store_capacity_bytes{instance="a", fold="edge"}
        values: 1e11x7 1e9x16
    alert_rule_test:
      - {alertname: FoldDiskLow, eval_time: 1m}
      - {alertname: FoldDiskLow, eval_time: 3m45s}
      - alertname: FoldDiskLow
        eval_time: 1m15s
        exp_alerts:
          - exp_labels: {problem: FoldDiskLow, fold: edge, severity: warning}
            exp_annotations:
              summary: Fold edge is running out of disk, on 1 of its nodes
              nodes: a
              description: Less than 5% or 512 MiB is free. By default, commits fail below 256 MiB.
              runbook_url: https://github.com/typedfold/fold/blob/main/docs/guides/operating.md#folddisklow
      - alertname: FoldDiskLow
        eval_time: 5m
        exp_alerts:
          - exp_labels: {problem: FoldDiskLow, fold: edge, severity: warning}
            exp_annotations:
              summary: Fold edge is running out of disk, on 1 of its nodes
              nodes: a
              description: Less than 5% or 512 MiB is free. By default, commits fail below 256 MiB.
              runbook_url: https://github.com/typedfold/fold/blob/main/docs/guides/operating.md#folddisklow

  # The nodes of a bucket give one alert, whatever their folds are named. Cleaners keep the registry near the threshold.
  - interval: 1m
    input_series:
      - series: fold_bucket_used_ratio{instance="a", bucket="edge", fold="edge"}
        values: 0.7x4 0.85x19 0.1x5
      - series: fold_bucket_used_ratio{instance="b", bucket="edge", fold="routes"}
        values: 0.7x4 0.84x19 0.1x5
      - series: fold_bucket_used_ratio{instance="a", bucket="registry", fold="registry"}
        values: 0.7x9 0.81 0.7x9 0.81 0.7x8
    alert_rule_test:
      - {alertname: FoldBucketFilling, eval_time: 19m}
      - {alertname: FoldBucketFilling, eval_time: 25m}
      - alertname: FoldBucketFilling
        eval_time: 21m
        exp_alerts:
          - exp_labels: {bucket: edge, severity: warning}
            exp_annotations:
              summary: Bucket edge is 85% full
              description: At its limit it refuses writes. Deleted keys take room too, and fold bucket check shows how much.
              runbook_url: https://github.com/typedfold/fold/blob/main/docs/guides/operating.md#foldbucketfilling

  - interval: 15s
    input_series:
      - series: fold_export_at_risk{instance="a", fold="edge"}
        values: 0 1x6 0x20
      - series: fold_export_failures{instance="a", fold="edge"}
        values: 0x7 2x7 3x8
    alert_rule_test:
      - {alertname: FoldExportOld, eval_time: 1m}
      - {alertname: FoldExportOld, eval_time: 3m45s}
      - alertname: FoldExportOld
        eval_time: 1m15s
        exp_alerts:
          - exp_labels: {problem: FoldExportOld, fold: edge, severity: warning}
            exp_annotations:
              summary: Fold edge has no recent export, on 1 of its nodes
              nodes: a
              description: A node that falls behind the bucket's retention may not be restorable.
              runbook_url: https://github.com/typedfold/fold/blob/main/docs/guides/operating.md#foldexportold
      - alertname: FoldExportOld
        eval_time: 5m
        exp_alerts:
          - exp_labels: {problem: FoldExportOld, fold: edge, severity: warning}
            exp_annotations:
              summary: Fold edge has no recent export, on 1 of its nodes
              nodes: a
              description: A node that falls behind the bucket's retention may not be restorable.
              runbook_url: https://github.com/typedfold/fold/blob/main/docs/guides/operating.md#foldexportold

  - interval: 15s
    input_series:
      - series: fold_unconfirmed_rows{instance="a", fold="edge"}
        values: 0 3x30
    alert_rule_test:
      - {alertname: FoldUnconfirmed, eval_time: 5m}
      - alertname: FoldUnconfirmed
        eval_time: 5m15s
        exp_alerts:
          - exp_labels: {problem: FoldUnconfirmed, fold: edge, severity: warning}
            exp_annotations:
              summary: Fold edge serves rows that may have been deleted or changed, on 1 of its nodes
              nodes: a
              description: It missed updates that the bucket has evicted. An unaffected node corrects the rows. If all nodes are affected, run fold confirm on one of them.
              runbook_url: https://github.com/typedfold/fold/blob/main/docs/guides/operating.md#foldunconfirmed

  - interval: 15s
    input_series:
      - series: fold_audit_pending{instance="a", fold="edge"}
        values: 0 1x250
      - series: fold_audit_pending{instance="b", fold="edge"}
        values: 0 1x250
      - series: fold_audit_routine{instance="b", fold="edge"}
        values: 0 1x250
    alert_rule_test:
      - {alertname: FoldAuditPending, eval_time: 1h}
      - alertname: FoldAuditPending
        eval_time: 1h15s
        exp_alerts:
          - exp_labels: {problem: FoldAuditPending, fold: edge, severity: warning}
            exp_annotations:
              summary: Fold edge has had a pending audit for an hour, on 1 of its nodes
              nodes: a
              description: It may have missed a delete. If the bucket evicts and all nodes are affected, fold confirm ends the alert. Run it on one node, or without artifacts on each. If busy keys cause the alert under a size limit, one key that is rarely written prevents it.
              runbook_url: https://github.com/typedfold/fold/blob/main/docs/guides/operating.md#foldauditpending

  # One alert for three nodes. d and e restart one after the other, which is no outage.
  - interval: 1m
    input_series:
      - {series: 'fold_watch_up{instance="a", fold="edge"}', values: 1x9 0x9}
      - {series: 'fold_watch_up{instance="b", fold="edge"}', values: 1x9 0x9}
      - {series: 'fold_watch_up{instance="c", fold="edge"}', values: 1x9 0x9}
      - {series: 'fold_watch_up{instance="d", fold="edge"}', values: 1 0 0 1x16}
      - {series: 'fold_watch_up{instance="e", fold="edge"}', values: 1x2 0 0 1x14}
    alert_rule_test:
      - {alertname: FoldWatchDown, eval_time: 4m30s}
      - alertname: FoldWatchDown
        eval_time: 12m
        exp_alerts:
          - exp_labels: {problem: FoldWatchDown, fold: edge, severity: critical}
            exp_annotations:
              summary: Fold edge receives no updates, on 3 of its nodes
              nodes: a b c
              description: NATS is unreachable or refuses the node, or a repair is running. Reads may be stale.
              runbook_url: https://github.com/typedfold/fold/blob/main/docs/guides/operating.md#foldwatchdown

  # The heartbeats of a fail from 1m to 5m. The permit of b fails only briefly, and its other parts have their own alerts.
  # At 6m, b joins its fleet, and its roster still fails.
  - interval: 1m
    input_series:
      - {series: 'fold_side_failing{instance="a", fold="edge", part="heartbeats"}', values: 0 1x3 0x3}
      - {series: 'fold_side_failing{instance="b", fold="edge", part="permit"}', values: 0 1 0x6}
      - {series: 'fold_side_failing{instance="b", fold="edge", part="roster"}', values: 1x8}
      - {series: 'fold_side_failing{instance="b", fold="edge", part="export"}', values: 1x8}
      - {series: 'fold_fleet_joined{instance="b", fold="edge"}', values: 0x5 1x2}
    promql_expr_test:
      - expr: count by (part) (ALERTS{alertname="FoldSideFailing"})
        eval_time: 8m
        exp_samples:
          - {labels: '{part="roster"}', value: 1}
    alert_rule_test:
      - {alertname: FoldSideFailing, eval_time: 2m}
      - {alertname: FoldSideFailing, eval_time: 5m}
      - alertname: FoldSideFailing
        eval_time: 3m
        exp_alerts:
          - exp_labels: {problem: FoldSideFailing, part: heartbeats, fold: edge, severity: warning}
            exp_annotations:
              summary: Fold edge has a background task that fails (heartbeats), on 1 of its nodes
              nodes: a
              description: Sessions, elections, repairs or Render may fail. fold status shows the error and a hint.
              runbook_url: https://github.com/typedfold/fold/blob/main/docs/guides/operating.md#foldsidefailing

  # At 2m, b of "edge" leaves cleanly, b of "fleet" vanishes, the target of "alone" goes down, and c loses its name.
  - interval: 1m
    input_series:
      - {series: 'fold_fleet_nodes{instance="a", bucket="edge"}', values: 2x2 1x9}
      - {series: 'fold_fleet_joined{instance="a", bucket="edge"}', values: 1x12}
      - {series: 'fold_fleet_joined{instance="b", bucket="edge"}', values: 1 1 stale}
      - {series: 'fold_fleet_nodes{instance="a", bucket="fleet"}', values: 2x12}
      - {series: 'fold_fleet_joined{instance="a", bucket="fleet"}', values: 1x12}
      - {series: 'fold_fleet_joined{instance="b", bucket="fleet"}', values: 1 1 stale}
      - {series: 'fold_ready{instance="d", bucket="alone"}', values: 1 1 stale}
      - {series: 'up{instance="d"}', values: 1 1 0x10}
      - {series: 'fold_fleet_joined{instance="c", bucket="twins"}', values: 1 1 0x10}
      - {series: 'fold_watch_up{instance="c", bucket="twins"}', values: 1x12}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 6m}
      - expr: count by (alertname, bucket) (ALERTS{alertstate="firing"})
        eval_time: 8m
        exp_samples:
          - {labels: '{alertname="FoldNodesMissing", bucket="fleet"}', value: 1}
          - {labels: '{alertname="FoldNodesMissing", bucket="alone"}', value: 1}
          - {labels: '{alertname="FoldNotInFleet", bucket="twins"}', value: 1}

  - interval: 15s
    input_series:
      - series: nova_ready{instance="a"}
        values: 1 0x6 1
    alert_rule_test:
      - {alertname: NovaNotReady, eval_time: 1m}
      - {alertname: NovaNotReady, eval_time: 2m}
      - alertname: NovaNotReady
        eval_time: 1m15s
        exp_alerts:
          - exp_labels: {instance: a, severity: critical}
            exp_annotations:
              summary: nova on a is not ready
              description: NATS is unreachable, or a stream cannot be written. /readyz has the reason.
              runbook_url: https://github.com/typedfold/fold/blob/main/docs/guides/operating.md#novanotready

  # Each job is one situation: one of two servers is killed, the only one leaves service discovery, one restarts, and
  # a rollout replaces one. The last job is not nova.
  - interval: 30s
    input_series:
      - {series: 'nova_ready{job="killed", instance="a"}', values: 1 1 stale}
      - {series: 'up{job="killed", instance="a"}', values: 1 1 0x18}
      - {series: 'nova_ready{job="killed", instance="b"}', values: 1x20}
      - {series: 'up{job="killed", instance="b"}', values: 1x20}
      - {series: 'nova_ready{job="gone", instance="a"}', values: 1 1 stale}
      - {series: 'up{job="gone", instance="a"}', values: 1 1 stale}
      - {series: 'nova_ready{job="restarted", instance="a"}', values: 1 1 stale _ 1x16}
      - {series: 'up{job="restarted", instance="a"}', values: 1 1 0 0 1x16}
      - {series: 'nova_ready{job="replaced", instance="old"}', values: 1 1 stale}
      - {series: 'up{job="replaced", instance="old"}', values: 1 1 0 stale}
      - {series: 'nova_ready{job="replaced", instance="new"}', values: _ _ _ _ 1x16}
      - {series: 'up{job="replaced", instance="new"}', values: _ _ _ _ 1x16}
      - {series: 'up{job="other", instance="a"}', values: 1 1 0x18}
    promql_expr_test:
      - expr: count by (job, instance) (last_over_time(ALERTS{alertstate="firing"}[10m]))
        eval_time: 10m
        exp_samples:
          - {labels: '{job="killed", instance="a"}', value: 1}
          - {labels: '{job="gone"}', value: 1}
    alert_rule_test:
      - {alertname: NovaDown, eval_time: 2m30s}
      - alertname: NovaDown
        eval_time: 3m
        exp_alerts:
          - exp_labels: {job: killed, instance: a, severity: critical}
            exp_annotations:
              summary: nova is down on a
              description: Prometheus cannot scrape it. Unless another nova server runs, no stream can be read or written.
              runbook_url: https://github.com/typedfold/fold/blob/main/docs/guides/operating.md#novadown
          - exp_labels: {job: gone, severity: critical}
            exp_annotations:
              summary: nova is down on all of its instances
              description: Prometheus cannot scrape it. Unless another nova server runs, no stream can be read or written.
              runbook_url: https://github.com/typedfold/fold/blob/main/docs/guides/operating.md#novadown

  - interval: 1m
    input_series:
      - {series: 'fold_reconcile_failing_keys{instance="a", table="failing"}', values: 3x30}
      - {series: 'fold_reconcile_failing_keys{instance="a", table="recovered"}', values: 3x10 0x19}
      - {series: 'fold_reconcile_after_first_pass_failing{instance="a", table="orphans"}', values: 1x30}
      - {series: 'fold_reconcile_busy_seconds{instance="a", table="hung"}', values: 0+60x30}
      - {series: 'fold_reconcile_busy_seconds{instance="a", table="slow"}', values: 300x30}
    promql_expr_test:
      - expr: count by (alertname, table) (last_over_time(ALERTS{alertstate="firing"}[30m]))
        eval_time: 30m
        exp_samples:
          - {labels: '{alertname="FoldReconcileFailing", table="failing"}', value: 1}
          - {labels: '{alertname="FoldReconcileFailing", table="orphans"}', value: 1}
          - {labels: '{alertname="FoldReconcileFailing", table="hung"}', value: 1}

  # Each bucket is one situation.
  - interval: 1m
    input_series:
      - {series: 'fold_election_has_leader{instance="a", bucket="unfit", election="(fence)"}', values: 1 0x8 1x9}
      - {series: 'fold_election_has_leader{instance="b", bucket="unfit", election="(fence)"}', values: 1 0x18}
      - {series: 'fold_election_has_leader{instance="a", bucket="unfit", election="dns"}', values: 1x19}
      - {series: 'fold_election_has_leader{instance="a", bucket="handover", election="(fence)"}', values: 1x3 stale}
      - {series: 'fold_election_has_leader{instance="b", bucket="handover", election="(fence)"}', values: 1x3 0 1x15}
      - {series: 'fold_election_has_leader{instance="a", bucket="one-cut-off", election="(fence)"}', values: 0x19}
      - {series: 'fold_election_has_leader{instance="b", bucket="one-cut-off", election="(fence)"}', values: 1x19}
      - {series: 'fold_election_has_leader{instance="a", bucket="older-leader", election="(fence)"}', values: 1x19}
      - {series: 'fold_election_leading{instance="a", bucket="older-leader", election="(fence)"}', values: 0x19}
      - {series: 'fold_election_has_leader{instance="a", bucket="rolled-back", election="(fence)"}', values: 1 stale}
      - {series: 'fold_election_has_leader{instance="a", bucket="rolled-back", election="dns"}', values: 1 stale}
      - {series: 'fold_watch_up{instance="a", bucket="rolled-back"}', values: 1x19}
      - {series: 'fold_election_has_leader{instance="a", bucket="cut-off-from-older", election="(fence)"}', values: 0x19}
      - {series: 'fold_watch_up{instance="older", bucket="cut-off-from-older"}', values: 1x19}
      - {series: 'fold_watch_up{instance="a", bucket="unfit"}', values: 1x19}
      - {series: 'fold_elections{instance="a", bucket="unfit"}', values: 2x19}
      - {series: 'fold_watch_up{instance="older", bucket="unfit"}', values: 1x19}
      - {series: 'fold_election_has_leader{instance="a", bucket="gone", election="(fence)"}', values: 1 stale}
      - {series: 'fold_watch_up{instance="reader", bucket="gone"}', values: 1x19}
      - {series: 'fold_elections{instance="reader", bucket="gone"}', values: 0x19}
      - {series: 'fold_election_has_leader{instance="a", bucket="failing", election="(fence)"}', values: 1x19}
      - {series: 'fold_election_work_failures_total{instance="a", bucket="failing", election="(fence)"}', values: 0+2x9 18x9}
      - {series: 'fold_election_has_leader{instance="a", bucket="recovered", election="(fence)"}', values: 1x19}
      - {series: 'fold_election_work_failures_total{instance="a", bucket="recovered", election="(fence)"}', values: 0 0 4x17}
      - {series: 'fold_session_registrations_failing{instance="a", bucket="taken"}', values: 0 1x8 0x9}
      - {series: 'fold_watch_up{instance="a", bucket="taken"}', values: 1x19}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 2m}
      - expr: count by (alertname, bucket, election) (last_over_time(ALERTS{alertstate="firing"}[15m]))
        eval_time: 15m
        exp_samples:
          - {labels: '{alertname="FoldNoLeader", bucket="unfit", election="(fence)"}', value: 1}
          - {labels: '{alertname="FoldNoLeader", bucket="failing", election="(fence)"}', value: 1}
          - {labels: '{alertname="FoldNoLeader", bucket="gone", election="(fence)"}', value: 1}
          - {labels: '{alertname="FoldNoLeader", bucket="rolled-back", election="dns"}', value: 1}
          - {labels: '{alertname="FoldRegistrationFailing", bucket="taken"}', value: 1}
      - expr: count by (alertname, bucket, election) (ALERTS{alertstate="firing"})
        eval_time: 15m
        exp_samples:
          - {labels: '{alertname="FoldNoLeader", bucket="gone", election="(fence)"}', value: 1}
          - {labels: '{alertname="FoldNoLeader", bucket="rolled-back", election="dns"}', value: 1}

  - name: a condition without an alert of its own
    interval: 1m
    input_series:
      - {series: 'fold_condition{instance="a", condition="origin_lost", alert="FoldImpaired"}', values: 1x5}
      - {series: 'fold_condition{instance="a", condition="unusable", alert="FoldImpaired"}', values: 0x5}
      - {series: 'fold_condition{instance="a", condition="not_unique", alert="FoldImpaired"}', values: 1x5}
      - {series: 'fold_condition{instance="a", condition="catching_up"}', values: 1x5}
    promql_expr_test:
      - expr: count by (alertname, condition, severity) (ALERTS{alertstate="firing"})
        eval_time: 3m
        exp_samples:
          - {labels: '{alertname="FoldImpaired", condition="origin_lost", severity="critical"}', value: 1}
          - {labels: '{alertname="FoldImpaired", condition="not_unique", severity="warning"}', value: 1}

  # Only a and b keep failing. The others have conflicts, one failure, a short burst, and a small share.
  - interval: 15s
    input_series:
      - series: fold_writes_total{instance="a", fold="edge", table="Route", outcome="stored"}
        values: 5x80
      - series: fold_writes_total{instance="a", fold="edge", table="Route", outcome="not_written"}
        values: 0+3x80
      - series: fold_writes_total{instance="b", fold="edge", table="Route", outcome="stored"}
        values: 0+7x80
      - series: fold_writes_total{instance="b", fold="edge", table="Route", outcome="unknown"}
        values: 0+3x80
      - series: fold_writes_total{instance="c", fold="edge", table="Route", outcome="stored"}
        values: 0+1x80
      - series: fold_writes_total{instance="c", fold="edge", table="Route", outcome="conflict"}
        values: 0+9x80
      - series: fold_writes_total{instance="c", fold="edge", table="Route", outcome="not_written"}
        values: 0x80
      - series: fold_writes_total{instance="d", fold="edge", table="Route", outcome="stored"}
        values: 1x80
      - series: fold_writes_total{instance="d", fold="edge", table="Route", outcome="unknown"}
        values: 0x8 1x72
      - series: fold_writes_total{instance="e", fold="edge", table="Route", outcome="stored"}
        values: 0+1x80
      - series: fold_writes_total{instance="e", fold="edge", table="Route", outcome="unknown"}
        values: 0x8 30 60x71
      - series: fold_writes_total{instance="f", fold="edge", table="Route", outcome="stored"}
        values: 0+100x80
      - series: fold_writes_total{instance="f", fold="edge", table="Route", outcome="not_written"}
        values: 0+1x80
    alert_rule_test:
      - {alertname: FoldWritesFailing, eval_time: 5m}
      - alertname: FoldWritesFailing
        eval_time: 8m30s
        exp_alerts:
          - exp_labels: {problem: FoldWritesFailing, fold: edge, severity: critical}
            exp_annotations:
              summary: Writes to fold edge fail, on 2 of its nodes
              nodes: a b
              description: Over a tenth of their writes are not stored, or have an unknown outcome. The program's errors name the cause.
              runbook_url: https://github.com/typedfold/fold/blob/main/docs/guides/operating.md#foldwritesfailing

  # Each bucket is one node. Two bursts are 2, 4 or 6 min apart, beside two writes a minute or none. The callers of
  # "gave_up" cancel most calls. Only the last two keep failing: one writes every 2 min, and one beside canceled calls.
  - interval: 30s
    input_series:
      - {series: 'fold_writes_total{instance="two", bucket="two", outcome="stored"}', values: 0+1x80}
      - {series: 'fold_writes_total{instance="two", bucket="two", outcome="unknown"}', values: 0x19 2x3 4x56}
      - {series: 'fold_writes_total{instance="four", bucket="four", outcome="stored"}', values: 0+1x80}
      - {series: 'fold_writes_total{instance="four", bucket="four", outcome="unknown"}', values: 0x19 1 2x6 3 4x51}
      - {series: 'fold_writes_total{instance="six", bucket="six", outcome="stored"}', values: 0+1x80}
      - {series: 'fold_writes_total{instance="six", bucket="six", outcome="unknown"}', values: 0x19 2x11 4x48}
      - {series: 'fold_writes_total{instance="idle", bucket="idle", outcome="stored"}', values: 5x80}
      - {series: 'fold_writes_total{instance="idle", bucket="idle", outcome="unknown"}', values: 0x19 2x11 4x48}
      - {series: 'fold_writes_total{instance="gave_up", bucket="gave_up", outcome="stored"}', values: 0+1x80}
      - {series: 'fold_writes_total{instance="gave_up", bucket="gave_up", outcome="canceled"}', values: 0+50x80}
      - {series: 'fold_writes_total{instance="gave_up", bucket="gave_up", outcome="not_written"}', values: 0x80}
      - {series: 'fold_writes_total{instance="rare", bucket="rare", outcome="stored"}', values: 5x80}
      - {series: 'fold_writes_total{instance="rare", bucket="rare", outcome="not_written"}', values: 0x3 1x3 2x3 3x3 4x3 5x3 6x3 7x3 8x3 9x3 10x3 11x3 12x3 13x3 14x3 15x3 16x3 17x3 18x3 19x3}
      - {series: 'fold_writes_total{instance="mixed", bucket="mixed", outcome="canceled"}', values: 0+50x80}
      - {series: 'fold_writes_total{instance="mixed", bucket="mixed", outcome="not_written"}', values: 0+1x80}
    promql_expr_test:
      - expr: count by (bucket) (last_over_time(ALERTS{alertname="FoldWritesFailing"}[35m]))
        eval_time: 35m
        exp_samples:
          - {labels: '{bucket="rare"}', value: 1}
          - {labels: '{bucket="mixed"}', value: 1}

  # Each call of a slow hook takes a minute.
  - interval: 15s
    input_series:
      - series: fold_flush_busy_seconds{instance="a", fold="edge", part="hook"}
        values: 0+15x3 0+15x3 0+15x3
      - series: fold_flush_duration_seconds_count{instance="a", fold="edge", part="hook"}
        values: 5x3 6x3 7x3
      - series: fold_flush_duration_seconds_bucket{instance="a", fold="edge", part="hook", le="10"}
        values: 5x11
      - series: fold_behind_seconds{instance="a", fold="edge"}
        values: 0+15x11
      - series: fold_flush_failures{instance="a", fold="edge"}
        values: 0x11
      - series: fold_state{instance="a", fold="edge", state="stuck"}
        values: 1x11
    alert_rule_test:
      - {alertname: FoldHookStuck, eval_time: 2m45s}
      - alertname: FoldBehind
        eval_time: 2m45s
        exp_alerts:
          - exp_labels: {problem: FoldBehind, fold: edge, severity: warning}
            exp_annotations:
              summary: Fold edge is more than a minute behind, on 1 of its nodes
              nodes: a
              description: It applies updates, but has a backlog.
              runbook_url: https://github.com/typedfold/fold/blob/main/docs/guides/operating.md#foldbehind
