# Add this file to rule_files. A process that is down reports nothing, so keep your own alert on up == 0.
groups:
  - name: fold
    rules:
      - alert: FoldStopped
        expr: fold_state{state="stopped"} == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: Fold {{ $labels.fold }} on {{ $labels.instance }} has stopped
          description: It serves stale reads. fold status shows the error and a hint.
          runbook_url: https://github.com/typedfold/fold/blob/main/docs/guides/operating.md#foldstopped

      - alert: FoldHookStuck
        expr: fold_flush_busy_seconds > 30
        labels: {severity: critical}
        annotations:
          summary: Fold {{ $labels.fold }} on {{ $labels.instance }} is stuck in a {{ $labels.part }}
          description: Nothing is applied until the call returns.
          runbook_url: https://github.com/typedfold/fold/blob/main/docs/guides/operating.md#foldhookstuck

      - alert: FoldFlushFailing
        expr: fold_flush_failures > 0 unless ignoring (state) fold_state{state="stopped"} == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: Fold {{ $labels.fold }} on {{ $labels.instance }} cannot commit
          description: A hook or the store keeps failing. fold status shows the error.
          runbook_url: https://github.com/typedfold/fold/blob/main/docs/guides/operating.md#foldflushfailing

      - alert: FoldBehind
        expr: fold_behind_seconds > 60 and fold_flush_failures == 0 and ignoring (state) fold_state{state=~"live|hydrating"} == 1
        labels: {severity: warning}
        annotations:
          summary: Fold {{ $labels.fold }} on {{ $labels.instance }} is more than a minute behind
          description: It applies updates, but has a backlog.
          runbook_url: https://github.com/typedfold/fold/blob/main/docs/guides/operating.md#foldbehind

      - alert: FoldWatchDown
        expr: fold_watch_up == 0 unless ignoring (state) fold_state{state="stopped"} == 1
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: Fold {{ $labels.fold }} on {{ $labels.instance }} receives no updates
          description: NATS is unreachable, or a repair is running. Reads may be stale.
          runbook_url: https://github.com/typedfold/fold/blob/main/docs/guides/operating.md#foldwatchdown

      - alert: FoldMassDelete
        expr: fold_mass_delete_timestamp_seconds > 0 and time() - fold_mass_delete_timestamp_seconds < 900
        labels: {severity: critical}
        annotations:
          summary: Fold {{ $labels.fold }} on {{ $labels.instance }} applied a mass delete in table {{ $labels.table }}
          description: If that was a mistake, put the rows back before the last artifact that has them is pruned.
          runbook_url: https://github.com/typedfold/fold/blob/main/docs/guides/operating.md#foldmassdelete

      - alert: FoldMassChange
        expr: time() - max by (bucket, table) (fold_mass_change_timestamp_seconds > 0) < 900
        labels: {severity: critical}
        annotations:
          summary: A large share of table {{ $labels.table }} in bucket {{ $labels.bucket }} was overwritten or deleted
          description: If that was a mistake, stop the writer and revert it.
          runbook_url: https://github.com/typedfold/fold/blob/main/docs/guides/operating.md#foldmasschange

      - alert: FoldRejected
        expr: fold_rejected_keys > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: Fold {{ $labels.fold }} on {{ $labels.instance }} has rejected values in table {{ $labels.table }}
          description: These rows are stale or missing. /rejected lists their keys.
          runbook_url: https://github.com/typedfold/fold/blob/main/docs/guides/operating.md#foldrejected

      # increase() misses what a process counts before its first scrape. The other two terms find a new instance, and one that
      # was restarted.
      - alert: FoldSetAside
        expr: increase(fold_set_aside_total[15m]) > 0 or (fold_set_aside_total > 0 unless last_over_time(fold_set_aside_total[1h] offset 15m)) or (fold_set_aside_total > 0 and ignoring (part) resets(fold_flush_duration_seconds_count{part="commit"}[15m]) > 0)
        labels: {severity: warning}
        annotations:
          summary: Projection {{ $labels.fold }} on {{ $labels.instance }} has set records aside
          description: They have no effect on its rows. /rejected lists their numbers.
          runbook_url: https://github.com/typedfold/fold/blob/main/docs/guides/operating.md#foldsetaside

      - alert: FoldUnmatched
        expr: increase(fold_unmatched_total[15m]) > 0 or (fold_unmatched_total > 0 unless last_over_time(fold_unmatched_total[1h] offset 15m)) or (fold_unmatched_total > 0 and ignoring (part) resets(fold_flush_duration_seconds_count{part="commit"}[15m]) > 0)
        labels: {severity: info}
        annotations:
          summary: Fold {{ $labels.fold }} on {{ $labels.instance }} receives keys of no table
          description: A writer uses another schema. The status page shows the keys.
          runbook_url: https://github.com/typedfold/fold/blob/main/docs/guides/operating.md#foldunmatched

      - alert: FoldDiskLow
        expr: fold_store_free_bytes < 512 * 2^20 or fold_store_free_bytes < fold_store_capacity_bytes / 20
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: Fold {{ $labels.fold }} on {{ $labels.instance }} is running out of disk
          description: Less than 5% or 512 MiB is free. By default, commits fail below 256 MiB.
          runbook_url: https://github.com/typedfold/fold/blob/main/docs/guides/operating.md#folddisklow

      - alert: FoldExportOld
        expr: fold_export_at_risk == 1 or fold_export_failures >= 3
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: Fold {{ $labels.fold }} on {{ $labels.instance }} has no recent export
          description: A node that falls behind the bucket's retention may not be restorable.
          runbook_url: https://github.com/typedfold/fold/blob/main/docs/guides/operating.md#foldexportold

      - alert: FoldUnconfirmed
        expr: fold_unconfirmed_rows > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: Fold {{ $labels.fold }} on {{ $labels.instance }} serves rows that may have been deleted or changed
          description: It missed updates that the bucket has evicted. An artifact from another node settles them.
          runbook_url: https://github.com/typedfold/fold/blob/main/docs/guides/operating.md#foldunconfirmed

      - alert: FoldAuditPending
        expr: fold_audit_pending == 1
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: Fold {{ $labels.fold }} on {{ $labels.instance }} has had a pending audit for an hour
          description: It may have missed a delete.
          runbook_url: https://github.com/typedfold/fold/blob/main/docs/guides/operating.md#foldauditpending

  - name: nova
    rules:
      - alert: NovaNotReady
        expr: nova_ready == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: nova on {{ $labels.instance }} is not ready
          description: NATS is unreachable, or a stream cannot be written. /readyz has the reason.
          runbook_url: https://github.com/typedfold/fold/blob/main/docs/guides/operating.md#novanotready
