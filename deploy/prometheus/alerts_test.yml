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
          - exp_labels: {instance: a, fold: edge, state: stopped, severity: critical}
            exp_annotations:
              summary: Fold edge on a has stopped
              description: It serves stale reads. fold status shows the error and a hint.
              runbook_url: https://github.com/typedfold/fold/blob/main/docs/guides/operating.md#foldstopped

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
          - exp_labels: {instance: a, fold: edge, part: hook, severity: critical}
            exp_annotations:
              summary: Fold edge on a is stuck in a hook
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
          - exp_labels: {instance: a, fold: edge, severity: critical}
            exp_annotations:
              summary: Fold edge on a cannot commit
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
          - exp_labels: {instance: a, fold: edge, severity: warning}
            exp_annotations:
              summary: Fold edge on a is more than a minute behind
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
          - exp_labels: {instance: a, fold: edge, severity: critical}
            exp_annotations:
              summary: Fold edge on a receives no updates
              description: NATS is unreachable, or a repair is running. Reads may be stale.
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
          - exp_labels: {instance: a, fold: edge, table: Route, severity: critical}
            exp_annotations:
              summary: Fold edge on a applied a mass delete in table Route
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
          - exp_labels: {instance: a, fold: edge, table: Route, severity: warning}
            exp_annotations:
              summary: Fold edge on a has rejected values in table Route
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
          - exp_labels: {instance: a, fold: ledger, severity: warning}
            exp_annotations:
              summary: Projection ledger on a has set records aside
              description: They have no effect on its rows. /rejected lists their numbers.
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
          - exp_labels: {instance: a, fold: edge, severity: info}
            exp_annotations:
              summary: Fold edge on a receives keys of no table
              description: A writer uses another schema. The status page shows the keys.
              runbook_url: https://github.com/typedfold/fold/blob/main/docs/guides/operating.md#foldunmatched

  # Counted before the first scrape: a is new at 20m, b restarts then with the same count, and c misses scrapes around 6m.
  - interval: 1m
    input_series:
      - {series: 'fold_set_aside_total{instance="a"}', values: _x20 1x20}
      - {series: 'fold_unmatched_total{instance="a"}', values: _x20 1x20}
      - {series: 'fold_set_aside_total{instance="b"}', values: 1x40}
      - {series: 'fold_unmatched_total{instance="b"}', values: 1x40}
      - {series: 'fold_flush_duration_seconds_count{instance="b", part="commit"}', values: 90x19 1x20}
      - {series: 'fold_set_aside_total{instance="c"}', values: 1x3 stale _x5 1x30}
      - {series: 'fold_unmatched_total{instance="c"}', values: 1x3 stale _x5 1x30}
    promql_expr_test:
      - expr: count by (instance) (ALERTS{alertname=~"FoldSetAside|FoldUnmatched"})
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
          - exp_labels: {instance: a, fold: edge, severity: warning}
            exp_annotations:
              summary: Fold edge on a is running out of disk
              description: Less than 5% or 512 MiB is free. By default, commits fail below 256 MiB.
              runbook_url: https://github.com/typedfold/fold/blob/main/docs/guides/operating.md#folddisklow
      - alertname: FoldDiskLow
        eval_time: 5m
        exp_alerts:
          - exp_labels: {instance: a, fold: edge, severity: warning}
            exp_annotations:
              summary: Fold edge on a is running out of disk
              description: Less than 5% or 512 MiB is free. By default, commits fail below 256 MiB.
              runbook_url: https://github.com/typedfold/fold/blob/main/docs/guides/operating.md#folddisklow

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
          - exp_labels: {instance: a, fold: edge, severity: warning}
            exp_annotations:
              summary: Fold edge on a has no recent export
              description: A node that falls behind the bucket's retention may not be restorable.
              runbook_url: https://github.com/typedfold/fold/blob/main/docs/guides/operating.md#foldexportold
      - alertname: FoldExportOld
        eval_time: 5m
        exp_alerts:
          - exp_labels: {instance: a, fold: edge, severity: warning}
            exp_annotations:
              summary: Fold edge on a has no recent export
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
          - exp_labels: {instance: a, fold: edge, severity: warning}
            exp_annotations:
              summary: Fold edge on a serves rows that may have been deleted or changed
              description: It missed updates that the bucket has evicted. An artifact from another node settles them.
              runbook_url: https://github.com/typedfold/fold/blob/main/docs/guides/operating.md#foldunconfirmed

  - interval: 15s
    input_series:
      - series: fold_audit_pending{instance="a", fold="edge"}
        values: 0 1x250
    alert_rule_test:
      - {alertname: FoldAuditPending, eval_time: 1h}
      - alertname: FoldAuditPending
        eval_time: 1h15s
        exp_alerts:
          - exp_labels: {instance: a, fold: edge, severity: warning}
            exp_annotations:
              summary: Fold edge on a has had a pending audit for an hour
              description: It may have missed a delete.
              runbook_url: https://github.com/typedfold/fold/blob/main/docs/guides/operating.md#foldauditpending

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
