# Add this file to rule_files. fold:problem has a series for each node with a problem, which the board shows too. An alert counts
# the nodes with one problem, and names up to five. With "offset", it counts only those that had it that long ago as well.
# The labels namespace and job keep environments apart. Either may be absent.
groups:
  - name: fold
    rules:
      - record: fold:problem
        expr: fold_state{state="stopped"} == 1
        labels: {problem: FoldStopped}
      # A hook that has returned from a call of over 10 s is slow. Its next call gets 15 min to return too.
      - record: fold:slow_hook
        expr: increase(fold_flush_duration_seconds_count{part="hook"}[15m])
          > ignoring (le) increase(fold_flush_duration_seconds_bucket{part="hook", le=~"10(\\.0)?"}[15m])
      - record: fold:problem
        expr: fold_flush_busy_seconds > 30 unless fold:slow_hook
        labels: {problem: FoldHookStuck}
      - record: fold:problem
        expr: fold_flush_failures > 0 unless ignoring (state) fold_state{state="stopped"} == 1
        labels: {problem: FoldFlushFailing}
      # A node that has just started gets ten minutes to catch up.
      - record: fold:problem
        expr: fold_behind_seconds > 60 and fold_flush_failures == 0 and ignoring (state) (fold_state{state=~"live|hydrating"} == 1
          or (fold_state{state="stuck"} == 1 and ignoring (state) max without (part) (fold:slow_hook)))
          unless (fold_behind_seconds <= 600 and ignoring (state) fold_state{state="hydrating"} == 1)
        labels: {problem: FoldBehind}
      - record: fold:problem
        expr: fold_watch_up == 0 unless ignoring (state) fold_state{state="stopped"} == 1
        labels: {problem: FoldWatchDown}
      - record: fold:problem
        expr: fold_mass_delete_timestamp_seconds > 0 and time() - fold_mass_delete_timestamp_seconds < 900
        labels: {problem: FoldMassDelete}
      - record: fold:problem
        expr: fold_rejected_keys > 0
        labels: {problem: FoldRejected}
      # increase() misses what a process counts before its first scrape. The other two terms find a new instance, and one that
      # was restarted. A new instance reads the old records too, so it counts only if it has more than its peers had.
      - record: fold:problem
        expr: increase(fold_set_aside_total[15m]) > 0
          or (fold_set_aside_total > 0 unless last_over_time(fold_set_aside_total[1h] offset 15m)
            unless fold_set_aside_total <= on (namespace, job, bucket, fold) group_left max by (namespace, job, bucket, fold) (fold_set_aside_total offset 15m))
          or (fold_set_aside_total > 0 and ignoring (part) resets(fold_flush_duration_seconds_count{part="commit"}[15m]) > 0)
        labels: {problem: FoldSetAside}
      - record: fold:problem
        expr: increase(fold_unmatched_total[15m]) > 0
          or (fold_unmatched_total > 0 unless last_over_time(fold_unmatched_total[1h] offset 15m)
            unless fold_unmatched_total <= on (namespace, job, bucket, fold) group_left max by (namespace, job, bucket, fold) (fold_unmatched_total offset 15m))
          or (fold_unmatched_total > 0 and ignoring (part) resets(fold_flush_duration_seconds_count{part="commit"}[15m]) > 0)
        labels: {problem: FoldUnmatched}
      - record: fold:problem
        expr: fold_store_free_bytes < 512 * 2^20 or fold_store_free_bytes < fold_store_capacity_bytes / 20
        labels: {problem: FoldDiskLow}
      # This is for the board. The alert warns earlier, and once for the whole bucket.
      - record: fold:problem
        expr: fold_condition{condition="bucket_full"} == 1
        labels: {problem: FoldBucketFilling}
      # Conflicts, refused values and canceled calls are the program's business. One failure is no share.
      - record: fold:failed_writes
        expr: sum without (table, outcome) (increase(fold_writes_total{outcome=~"not_written|unknown"}[5m]))
      - record: fold:problem
        expr: fold:failed_writes > 1.5 and fold:failed_writes > 0.1 * sum without (table, outcome) (increase(fold_writes_total{outcome!="canceled"}[5m]))
        labels: {problem: FoldWritesFailing}
      # A node has had no failure for five minutes, or nine in ten of its writes have got an answer in the last two.
      - record: fold:healthy_writes
        expr: fold:failed_writes == 0
          or sum without (table, outcome) (increase(fold_writes_total{outcome=~"stored|not_applied|conflict"}[2m]))
            > 9 * sum without (table, outcome) (increase(fold_writes_total{outcome=~"not_written|unknown"}[2m]))
      - record: fold:problem
        expr: fold_store_damaged == 1
        labels: {problem: FoldStoreDamaged}
      - record: fold:problem
        expr: fold_export_at_risk == 1 or fold_export_failures >= 3
        labels: {problem: FoldExportOld}
      - record: fold:problem
        expr: fold_unconfirmed_rows > 0
        labels: {problem: FoldUnconfirmed}
      - record: fold:problem
        expr: fold_audit_pending == 1 unless fold_audit_routine == 1
        labels: {problem: FoldAuditPending}
      - record: fold:problem
        expr: fold_fleet_joined == 0 and fold_watch_up == 1
        labels: {problem: FoldNotInFleet}
      # FoldExportOld covers the exports, and FoldNotInFleet the roster of a node that has not joined.
      - record: fold:problem
        expr: fold_side_failing{part!~"roster|export"} == 1 or (fold_side_failing{part="roster"} == 1 and ignoring (part) fold_fleet_joined == 1)
        labels: {problem: FoldSideFailing}
      - record: fold:problem
        expr: fold_session_registrations_failing > 0 and fold_watch_up == 1
        labels: {problem: FoldRegistrationFailing}
      - record: fold:problem
        expr: fold_reconcile_failing_keys > 0 or fold_reconcile_after_first_pass_failing == 1 or fold_reconcile_busy_seconds > 600
        labels: {problem: FoldReconcileFailing}
      # A strict node is also uncounted while it starts and while NATS is down. The second term finds the one that only lacks its roster.
      - record: fold:problem
        expr: fold_condition{alert="FoldImpaired"} == 1
          or (fold_condition{condition="uncounted"} == 1
            and ignoring (condition, alert) fold_watch_up == 1
            and ignoring (condition, alert, state) fold_state{state="live"} == 1)
        labels: {problem: FoldImpaired}
      - record: fold:problem
        expr: last_over_time(fold_ready[1d]) and on (namespace, job, instance) up == 0
        labels: {problem: FoldNodesMissing}

      # During a deployment some node is always away. So these rules count a node as missing only once it has been away for 4 min.
      - record: fold:roster_nodes
        expr: min by (namespace, job, bucket) (min_over_time(fold_fleet_nodes[4m]))
      - record: fold:scraped_nodes
        expr: count by (namespace, job, bucket) (last_over_time(fold_fleet_joined[4m]))
      - record: fold:own_roster_nodes
        expr: max by (namespace, job, bucket) (fold_fleet_nodes) <= count by (namespace, job, bucket) (fold_fleet_joined == 1)
      # Jobs share a fleet if each has only a part of the roster, and the parts add up to it. If each of them has had a whole
      # roster of that size to itself, they are several fleets that have lost nodes.
      - record: fold:shared_roster_nodes
        expr: (fold:roster_nodes > fold:scraped_nodes)
          == on (namespace, bucket) group_left sum by (namespace, bucket) (fold:scraped_nodes < fold:roster_nodes)
          and on (namespace, bucket) (fold:roster_nodes > fold:scraped_nodes unless fold:roster_nodes == last_over_time(fold:own_roster_nodes[7d]))
      # The roster has more nodes than its jobs scrape, or else a target that had a fold is down. A new job gets 4 min to
      # show whether it is a part of another job's fleet.
      - record: fold:missing_nodes
        expr: (
            (fold:roster_nodes and last_over_time(fold:shared_roster_nodes[6h]))
              - on (namespace, bucket) group_left sum by (namespace, bucket) (fold:scraped_nodes and last_over_time(fold:shared_roster_nodes[6h]))
            or (fold:roster_nodes - fold:scraped_nodes and fold:roster_nodes offset 4m)
          ) > 0
          or count by (namespace, job, bucket) (fold:problem{problem="FoldNodesMissing"} and on (namespace, job, instance) max_over_time(up[4m]) == 0)

      - alert: FoldStopped
        expr: count by (namespace, job, bucket, fold, problem) (fold:problem{problem="FoldStopped"} and fold:problem offset 1m)
        labels: {severity: critical}
        annotations:
          summary: Fold {{ $labels.fold }} has stopped, on {{ $value }} of its nodes
          nodes: &nodes '{{ range $i, $n := printf "count by (instance) (fold:problem{problem=%q, namespace=%q, job=%q, bucket=%q, fold=%q})" $labels.problem $labels.namespace $labels.job $labels.bucket $labels.fold | query | sortByLabel "instance" }}{{ if lt $i 5 }}{{ if $i }} {{ end }}{{ $n.Labels.instance }}{{ end }}{{ end }}'
          description: It serves stale reads. If the bucket was re-created, its rows may be the last copy, which a node in memory loses at a restart. fold status shows the error and a hint.
          runbook_url: https://github.com/typedfold/fold/blob/main/docs/guides/operating.md#foldstopped

      - alert: FoldHookStuck
        expr: count by (namespace, job, bucket, fold, problem, part) (fold:problem{problem="FoldHookStuck"})
        labels: {severity: critical}
        annotations:
          summary: Fold {{ $labels.fold }} is stuck in a {{ $labels.part }}, on {{ $value }} of its nodes
          nodes: *nodes
          description: Nothing is applied until the call returns.
          runbook_url: https://github.com/typedfold/fold/blob/main/docs/guides/operating.md#foldhookstuck

      - alert: FoldFlushFailing
        expr: count by (namespace, job, bucket, fold, problem) (fold:problem{problem="FoldFlushFailing"} and fold:problem offset 1m)
        labels: {severity: critical}
        annotations:
          summary: Fold {{ $labels.fold }} cannot commit, on {{ $value }} of its nodes
          nodes: *nodes
          description: A hook or the store keeps failing. fold status shows the error.
          runbook_url: https://github.com/typedfold/fold/blob/main/docs/guides/operating.md#foldflushfailing

      - alert: FoldBehind
        expr: count by (namespace, job, bucket, fold, problem) (fold:problem{problem="FoldBehind"})
        labels: {severity: warning}
        annotations:
          summary: Fold {{ $labels.fold }} is more than a minute behind, on {{ $value }} of its nodes
          nodes: *nodes
          description: It applies updates, but has a backlog.
          runbook_url: https://github.com/typedfold/fold/blob/main/docs/guides/operating.md#foldbehind

      # A short burst of failures, as in an election, has left the window after five minutes. Writes that succeed
      # between two bursts start the six minutes anew.
      - alert: FoldWritesFailing
        expr: count by (namespace, job, bucket, fold, problem) (fold:problem{problem="FoldWritesFailing"} and fold:problem offset 6m
          unless ignoring (problem) last_over_time(fold:healthy_writes[6m]))
        labels: {severity: critical}
        annotations:
          summary: Writes to fold {{ $labels.fold }} fail, on {{ $value }} of its nodes
          nodes: *nodes
          description: Over a tenth of their writes are not stored, or have an unknown outcome. The program's errors name the cause.
          runbook_url: https://github.com/typedfold/fold/blob/main/docs/guides/operating.md#foldwritesfailing

      - alert: FoldWatchDown
        expr: count by (namespace, job, bucket, fold, problem) (fold:problem{problem="FoldWatchDown"} and fold:problem offset 2m
          and ignoring (problem) max_over_time(fold_watch_up[2m]) == 0)
        labels: {severity: critical}
        annotations:
          summary: Fold {{ $labels.fold }} receives no updates, on {{ $value }} of its nodes
          nodes: *nodes
          description: NATS is unreachable or refuses the node, or a repair is running. Reads may be stale.
          runbook_url: https://github.com/typedfold/fold/blob/main/docs/guides/operating.md#foldwatchdown

      # fold apply changes up to 30% of the rows without --force. The next two alerts are only warnings for a change of that size.
      - record: fold:moderate_change
        expr: 0 < max by (namespace, job, bucket, table) (max_over_time(fold_changed_ratio{window="1h"}[20m])) < 2 / 3
          unless max by (namespace, job, bucket, table) (max_over_time(fold_changed_ratio{window="1m"}[20m])) > 1 / 3

      - alert: FoldMassDelete
        expr: count by (namespace, job, bucket, fold, problem, table) (fold:problem{problem="FoldMassDelete"})
        labels:
          severity: &by_share '{{ if printf "fold:moderate_change{namespace=%q, job=%q, bucket=%q, table=%q}" $labels.namespace $labels.job $labels.bucket $labels.table | query }}warning{{ else }}critical{{ end }}'
        annotations:
          summary: Fold {{ $labels.fold }} applied a mass delete in table {{ $labels.table }}, on {{ $value }} of its nodes
          nodes: *nodes
          description: If that was a mistake, put the rows back before the last artifact that has them is pruned.
          runbook_url: https://github.com/typedfold/fold/blob/main/docs/guides/operating.md#foldmassdelete

      - alert: FoldMassChange
        expr: time() - max by (namespace, job, bucket, table) (fold_mass_change_timestamp_seconds > 0) < 900
        labels: {severity: *by_share}
        annotations:
          summary: A large share of table {{ $labels.table }} in bucket {{ $labels.bucket }} was overwritten or deleted
          description: If that was a mistake, stop the writer and revert it.
          runbook_url: https://github.com/typedfold/fold/blob/main/docs/guides/operating.md#foldmasschange

      - alert: FoldRejected
        expr: count by (namespace, job, bucket, fold, problem, table) (fold:problem{problem="FoldRejected"} and fold:problem offset 1m)
        labels: {severity: warning}
        annotations:
          summary: Fold {{ $labels.fold }} has rejected values in table {{ $labels.table }}, on {{ $value }} of its nodes
          nodes: *nodes
          description: These rows are stale or missing. /rejected lists their keys.
          runbook_url: https://github.com/typedfold/fold/blob/main/docs/guides/operating.md#foldrejected

      - alert: FoldSetAside
        expr: count by (namespace, job, bucket, fold, problem) (fold:problem{problem="FoldSetAside"})
        labels: {severity: warning}
        annotations:
          summary: Projection {{ $labels.fold }} has set records aside, on {{ $value }} of its nodes
          nodes: *nodes
          description: These records have no effect on its rows. /rejected lists their numbers.
          runbook_url: https://github.com/typedfold/fold/blob/main/docs/guides/operating.md#foldsetaside

      - alert: FoldUnmatched
        expr: count by (namespace, job, bucket, fold, problem) (fold:problem{problem="FoldUnmatched"})
        labels: {severity: info}
        annotations:
          summary: Fold {{ $labels.fold }} receives keys of no table, on {{ $value }} of its nodes
          nodes: *nodes
          description: A writer uses another schema. The status page shows the keys.
          runbook_url: https://github.com/typedfold/fold/blob/main/docs/guides/operating.md#foldunmatched

      - alert: FoldStoreDamaged
        expr: count by (namespace, job, bucket, fold, problem) (fold:problem{problem="FoldStoreDamaged"})
        labels: {severity: critical}
        annotations:
          summary: Fold {{ $labels.fold }} has a damaged store, on {{ $value }} of its nodes
          nodes: *nodes
          description: The node is not ready. Check its disk, and restart it.
          runbook_url: https://github.com/typedfold/fold/blob/main/docs/guides/operating.md#foldstoredamaged

      # This covers every condition that has no alert of its own.
      - alert: FoldImpaired
        expr: count by (namespace, job, bucket, fold, problem, condition) (fold:problem{problem="FoldImpaired"} and fold:problem offset 1m)
        labels:
          severity: '{{ if eq $labels.condition "not_unique" }}warning{{ else }}critical{{ end }}'
        annotations:
          summary: Fold {{ $labels.fold }} has the condition {{ $labels.condition }}, on {{ $value }} of its nodes
          nodes: *nodes
          description: These nodes cannot do all of their work. fold status shows the cause and a hint.
          runbook_url: https://github.com/typedfold/fold/blob/main/docs/guides/operating.md#foldimpaired

      - alert: FoldDiskLow
        expr: count by (namespace, job, bucket, fold, problem) (fold:problem{problem="FoldDiskLow"} and fold:problem offset 1m)
        labels: {severity: warning}
        annotations:
          summary: Fold {{ $labels.fold }} is running out of disk, on {{ $value }} of its nodes
          nodes: *nodes
          description: Less than 5% or 512 MiB is free. By default, commits fail below 256 MiB.
          runbook_url: https://github.com/typedfold/fold/blob/main/docs/guides/operating.md#folddisklow

      - alert: FoldExportOld
        expr: count by (namespace, job, bucket, fold, problem) (fold:problem{problem="FoldExportOld"} and fold:problem offset 1m)
        labels: {severity: warning}
        annotations:
          summary: Fold {{ $labels.fold }} has no recent export, on {{ $value }} of its nodes
          nodes: *nodes
          description: A node that falls behind the bucket's retention may not be restorable.
          runbook_url: https://github.com/typedfold/fold/blob/main/docs/guides/operating.md#foldexportold

      - alert: FoldUnconfirmed
        expr: count by (namespace, job, bucket, fold, problem) (fold:problem{problem="FoldUnconfirmed"} and fold:problem offset 5m)
        labels: {severity: warning}
        annotations:
          summary: Fold {{ $labels.fold }} serves rows that may have been deleted or changed, on {{ $value }} of its nodes
          nodes: *nodes
          description: It missed updates that the bucket has evicted. An unaffected node corrects the rows. If all nodes are affected, run fold confirm on one of them.
          runbook_url: https://github.com/typedfold/fold/blob/main/docs/guides/operating.md#foldunconfirmed

      - alert: FoldAuditPending
        expr: count by (namespace, job, bucket, fold, problem) (fold:problem{problem="FoldAuditPending"} and fold:problem offset 1h)
        labels: {severity: warning}
        annotations:
          summary: Fold {{ $labels.fold }} has had a pending audit for an hour, on {{ $value }} of its nodes
          nodes: *nodes
          description: It may have missed a delete. If the bucket evicts and all nodes are affected, fold confirm ends the alert. Run it on one node. If busy keys cause the alert under a size limit, one key that is rarely written prevents it.
          runbook_url: https://github.com/typedfold/fold/blob/main/docs/guides/operating.md#foldauditpending

      - alert: FoldNotInFleet
        expr: count by (namespace, job, bucket, fold, problem) (fold:problem{problem="FoldNotInFleet"} and fold:problem offset 5m)
        labels: {severity: warning}
        annotations:
          summary: The fleet heartbeats of fold {{ $labels.fold }} fail, on {{ $value }} of its nodes
          nodes: *nodes
          description: fold wait may not wait for these nodes. fold status shows the reason.
          runbook_url: https://github.com/typedfold/fold/blob/main/docs/guides/operating.md#foldnotinfleet

      - alert: FoldSideFailing
        expr: count by (namespace, job, bucket, fold, problem, part) (fold:problem{problem="FoldSideFailing"} and fold:problem offset 2m)
        labels: {severity: warning}
        annotations:
          summary: Fold {{ $labels.fold }} has a background task that fails ({{ $labels.part }}), on {{ $value }} of its nodes
          nodes: *nodes
          description: Sessions, elections, repairs or Render may fail. fold status shows the error and a hint.
          runbook_url: https://github.com/typedfold/fold/blob/main/docs/guides/operating.md#foldsidefailing

      - alert: FoldRegistrationFailing
        expr: count by (namespace, job, bucket, fold, problem) (fold:problem{problem="FoldRegistrationFailing"} and fold:problem offset 2m)
        labels: {severity: warning}
        annotations:
          summary: Fold {{ $labels.fold }} has a session that cannot register its rows, on {{ $value }} of its nodes
          nodes: *nodes
          description: Its rows may be missing. fold status shows the error.
          runbook_url: https://github.com/typedfold/fold/blob/main/docs/guides/operating.md#foldregistrationfailing

      - alert: FoldReconcileFailing
        expr: count by (namespace, job, bucket, fold, problem, table) (fold:problem{problem="FoldReconcileFailing"})
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: Reconcile of table {{ $labels.table }} of fold {{ $labels.fold }} fails or hangs, on {{ $value }} of its nodes
          nodes: *nodes
          description: The outside work of some rows is not done. fold status shows the keys and their errors.
          runbook_url: https://github.com/typedfold/fold/blob/main/docs/guides/operating.md#foldreconcilefailing

      # No candidate sees a leader, or the leaders' work keeps failing, or the candidates of the last day are all gone or cut off.
      # A node without fold_elections is of an older release. It may hold the fence without a metric that says so.
      - alert: FoldNoLeader
        expr: max by (namespace, job, bucket, election) (fold_election_has_leader and ignoring (election) fold_watch_up == 1) == 0
          or (
            sum by (namespace, job, bucket, election) (increase(fold_election_work_failures_total[2m])) > 0
            and sum by (namespace, job, bucket, election) (increase(fold_election_work_failures_total[15m])) >= 3
          )
          or (
            max by (namespace, job, bucket, election) (last_over_time(fold_election_has_leader{election!="(others)"}[1d]))
            unless on (namespace, job, bucket, election) fold_election_has_leader == 1
            unless on (namespace, job, bucket, election) label_replace(fold_watch_up == 1 unless fold_elections, "election", "(fence)", "", "")
          )
        for: 3m
        labels: {severity: critical}
        annotations:
          summary: Election {{ $labels.election }} of bucket {{ $labels.bucket }} has no working leader
          description: The candidates are gone or cannot campaign, or their work keeps failing. fold top --bucket shows them.
          runbook_url: https://github.com/typedfold/fold/blob/main/docs/guides/operating.md#foldnoleader

      - alert: FoldNodesMissing
        expr: fold:missing_nodes
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: Bucket {{ $labels.bucket }} is missing {{ $value }} of its nodes
          description: These nodes are dead, or cut off and serving old rows. fold top --bucket names them.
          runbook_url: https://github.com/typedfold/fold/blob/main/docs/guides/operating.md#foldnodesmissing

      - alert: FoldBucketFilling
        expr: max by (namespace, job, bucket) (fold_bucket_used_ratio) > 0.8
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: Bucket {{ $labels.bucket }} is {{ $value | humanizePercentage }} full
          description: At its limit it refuses writes. Deleted keys take room too, and fold bucket check shows how much.
          runbook_url: https://github.com/typedfold/fold/blob/main/docs/guides/operating.md#foldbucketfilling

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

      # The first term finds a target that is down, and the second a job whose targets have all left service discovery.
      - alert: NovaDown
        expr: (last_over_time(nova_ready[1d]) and on (namespace, job, instance) up == 0)
          or on (namespace, job) (group by (namespace, job) (last_over_time(nova_ready[1d])) unless on (namespace, job) nova_ready)
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: nova is down on {{ if $labels.instance }}{{ $labels.instance }}{{ else }}all of its instances{{ end }}
          description: Prometheus cannot scrape it. Unless another nova server runs, no stream can be read or written.
          runbook_url: https://github.com/typedfold/fold/blob/main/docs/guides/operating.md#novadown
