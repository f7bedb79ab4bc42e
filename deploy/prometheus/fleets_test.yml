# promtool test rules fleets_test.yml. These tests have several environments, or a deployment.
rule_files: [alerts.yml]
evaluation_interval: 30s
tests:
  - name: a healthy job hides nothing
    interval: 1m
    input_series:
      - {series: 'fold_fleet_nodes{job="prod", instance="a", bucket="edge"}', values: 2x10}
      - {series: 'fold_fleet_joined{job="prod", instance="a", bucket="edge"}', values: 1x10}
      - {series: 'fold_watch_up{job="prod", instance="a", bucket="edge"}', values: 1x10}
      - {series: 'fold_election_has_leader{job="prod", instance="a", bucket="edge", election="dns"}', values: 0x10}
      - {series: 'fold_election_has_leader{job="prod", instance="a", bucket="edge", election="(fence)"}', values: 1 stale}
      - {series: 'fold_mass_change_timestamp_seconds{job="prod", instance="a", bucket="edge"}', values: 0x8 500}
      - {series: 'fold_elections{job="prod", instance="a", bucket="edge"}', values: 1x10}
      - {series: 'fold_fleet_nodes{job="staging", instance="a", bucket="edge"}', values: 1x10}
      - {series: 'fold_fleet_joined{job="staging", instance="a", bucket="edge"}', values: 1x10}
      - {series: 'fold_watch_up{job="staging", instance="a", bucket="edge"}', values: 1x10}
      - {series: 'fold_election_has_leader{job="staging", instance="a", bucket="edge", election="dns"}', values: 1x10}
      - {series: 'fold_election_has_leader{job="staging", instance="a", bucket="edge", election="(fence)"}', values: 1x10}
      - {series: 'fold_mass_change_timestamp_seconds{job="staging", instance="a", bucket="edge"}', values: 0x8 0}
    promql_expr_test:
      - expr: count by (alertname, job) (ALERTS{alertstate="firing"})
        eval_time: 10m
        exp_samples:
          - {labels: '{alertname="FoldNoLeader", job="prod"}', value: 2}
          - {labels: '{alertname="FoldNodesMissing", job="prod"}', value: 1}
          - {labels: '{alertname="FoldMassChange", job="prod"}', value: 1}

  - name: a healthy namespace hides nothing
    interval: 1m
    input_series:
      - {series: 'fold_fleet_nodes{namespace="prod", instance="a", bucket="edge"}', values: 2x10}
      - {series: 'fold_fleet_joined{namespace="prod", instance="a", bucket="edge"}', values: 1x10}
      - {series: 'fold_watch_up{namespace="prod", instance="a", bucket="edge"}', values: 1x10}
      - {series: 'fold_election_has_leader{namespace="prod", instance="a", bucket="edge", election="dns"}', values: 0x10}
      - {series: 'fold_election_has_leader{namespace="prod", instance="a", bucket="edge", election="(fence)"}', values: 1 stale}
      - {series: 'fold_mass_change_timestamp_seconds{namespace="prod", instance="a", bucket="edge"}', values: 0x8 500}
      - {series: 'fold_elections{namespace="prod", instance="a", bucket="edge"}', values: 1x10}
      - {series: 'fold_fleet_nodes{namespace="staging", instance="a", bucket="edge"}', values: 1x10}
      - {series: 'fold_fleet_joined{namespace="staging", instance="a", bucket="edge"}', values: 1x10}
      - {series: 'fold_watch_up{namespace="staging", instance="a", bucket="edge"}', values: 1x10}
      - {series: 'fold_election_has_leader{namespace="staging", instance="a", bucket="edge", election="dns"}', values: 1x10}
      - {series: 'fold_election_has_leader{namespace="staging", instance="a", bucket="edge", election="(fence)"}', values: 1x10}
      - {series: 'fold_mass_change_timestamp_seconds{namespace="staging", instance="a", bucket="edge"}', values: 0x8 0}
    promql_expr_test:
      - expr: count by (alertname, namespace) (ALERTS{alertstate="firing"})
        eval_time: 10m
        exp_samples:
          - {labels: '{alertname="FoldNoLeader", namespace="prod"}', value: 2}
          - {labels: '{alertname="FoldNodesMissing", namespace="prod"}', value: 1}
          - {labels: '{alertname="FoldMassChange", namespace="prod"}', value: 1}

  - name: two jobs share a fleet, which replaces a pod at 5m and loses one at 15m
    interval: 1m
    input_series:
      - {series: 'fold_fleet_joined{job="router", instance="a"}', values: 1x25}
      - {series: 'fold_fleet_nodes{job="router", instance="a"}', values: 3x25}
      - {series: 'fold_fleet_joined{job="router", instance="b"}', values: 1x4 stale}
      - {series: 'fold_fleet_joined{job="router", instance="c"}', values: _x5 1x9 stale}
      - {series: 'fold_fleet_joined{job="issuer", instance="d"}', values: 1x25}
      - {series: 'fold_fleet_nodes{job="issuer", instance="d"}', values: 3x25}
      - {series: 'fold_fleet_joined{job="staging", instance="e"}', values: 1x25}
      - {series: 'fold_fleet_nodes{job="staging", instance="e"}', values: 1x25}
    promql_expr_test:
      - expr: last_over_time(ALERTS{alertstate="firing"}[15m])
        eval_time: 15m
      - expr: sum by (job) (fold:missing_nodes)
        eval_time: 25m
        exp_samples:
          - {labels: '{job="router"}', value: 1}
          - {labels: '{job="issuer"}', value: 1}

  - name: two fleets of two lose a node each at 5m, and staging gets its node back at 20m
    interval: 1m
    input_series:
      - {series: 'fold_fleet_joined{job="prod", instance="a"}', values: 1x30}
      - {series: 'fold_fleet_nodes{job="prod", instance="a"}', values: 2x30}
      - {series: 'fold_fleet_joined{job="prod", instance="b"}', values: 1x4 stale}
      - {series: 'fold_fleet_joined{job="staging", instance="c"}', values: 1x30}
      - {series: 'fold_fleet_nodes{job="staging", instance="c"}', values: 2x30}
      - {series: 'fold_fleet_joined{job="staging", instance="d"}', values: 1x4 stale _x14 1x10}
    promql_expr_test:
      - expr: count by (job) (ALERTS{alertstate="firing", alertname="FoldNodesMissing"})
        eval_time: 15m
        exp_samples:
          - {labels: '{job="prod"}', value: 1}
          - {labels: '{job="staging"}', value: 1}
      - expr: count by (job) (ALERTS{alertstate="firing", alertname="FoldNodesMissing"})
        eval_time: 30m
        exp_samples:
          - {labels: '{job="prod"}', value: 1}

  - name: a canary job takes the place of one node at 5m
    interval: 1m
    input_series:
      - {series: 'fold_fleet_joined{job="router", instance="a"}', values: 1x20}
      - {series: 'fold_fleet_nodes{job="router", instance="a"}', values: 2x20}
      - {series: 'fold_fleet_joined{job="router", instance="b"}', values: 1x4 stale}
      - {series: 'fold_fleet_joined{job="canary", instance="c"}', values: _x5 1x15}
      - {series: 'fold_fleet_nodes{job="canary", instance="c"}', values: _x5 2x15}
    promql_expr_test:
      - expr: last_over_time(ALERTS{alertstate="firing"}[20m])
        eval_time: 20m

  - name: a rolling restart of NATS ends a node's watch twice, 2 min apart
    interval: 30s
    input_series:
      - {series: 'fold_watch_up{instance="a"}', values: 1x3 0 1x2 0 1x10}
    promql_expr_test:
      - expr: last_over_time(ALERTS{alertstate="firing"}[8m])
        eval_time: 8m

  - name: a strict node pages if it has lost its roster, but not while it starts
    interval: 1m
    input_series:
      - {series: 'fold_condition{job="lost", condition="uncounted"}', values: 1x5}
      - {series: 'fold_watch_up{job="lost"}', values: 1x5}
      - {series: 'fold_state{job="lost", state="live"}', values: 1x5}
      - {series: 'fold_condition{job="starts", condition="uncounted"}', values: 1x5}
      - {series: 'fold_watch_up{job="starts"}', values: 1x5}
      - {series: 'fold_state{job="starts", state="live"}', values: 0x5}
    promql_expr_test:
      - expr: count by (alertname, job, condition) (ALERTS{alertstate="firing"})
        eval_time: 5m
        exp_samples:
          - {labels: '{alertname="FoldImpaired", job="lost", condition="uncounted"}', value: 1}

  - name: a rolling restart keeps one host away for 8 min in all
    interval: 30s
    input_series:
      - {series: 'up{instance="a"}', values: 1x1 0x3 1x20}
      - {series: 'fold_ready{instance="a"}', values: 1x1 stale _x3 1x20}
      - {series: 'fold_fleet_joined{instance="a"}', values: 1x1 stale _x3 1x20}
      - {series: 'fold_fleet_nodes{instance="a"}', values: 4x1 stale _x3 4x20}
      - {series: 'up{instance="b"}', values: 1x5 0x3 1x20}
      - {series: 'fold_ready{instance="b"}', values: 1x5 stale _x3 1x20}
      - {series: 'fold_fleet_joined{instance="b"}', values: 1x5 stale _x3 1x20}
      - {series: 'fold_fleet_nodes{instance="b"}', values: 4x5 stale _x3 4x20}
      - {series: 'up{instance="c"}', values: 1x9 0x3 1x20}
      - {series: 'fold_ready{instance="c"}', values: 1x9 stale _x3 1x20}
      - {series: 'fold_fleet_joined{instance="c"}', values: 1x9 stale _x3 1x20}
      - {series: 'fold_fleet_nodes{instance="c"}', values: 4x9 stale _x3 4x20}
      - {series: 'up{instance="d"}', values: 1x13 0x3 1x20}
      - {series: 'fold_ready{instance="d"}', values: 1x13 stale _x3 1x20}
      - {series: 'fold_fleet_joined{instance="d"}', values: 1x13 stale _x3 1x20}
      - {series: 'fold_fleet_nodes{instance="d"}', values: 4x13 stale _x3 4x20}
    promql_expr_test:
      - expr: last_over_time(ALERTS{alertstate="firing"}[12m])
        eval_time: 12m

  - name: a new pod loads for minutes, and counts the old records again
    interval: 1m
    input_series:
      - {series: 'fold_set_aside_total{instance="old"}', values: 3x19 stale}
      - {series: 'fold_set_aside_total{instance="new"}', values: _x20 3x20}
      - {series: 'fold_unmatched_total{instance="old"}', values: 3x19 stale}
      - {series: 'fold_unmatched_total{instance="new"}', values: _x20 3x20}
      - {series: 'fold_behind_seconds{instance="new"}', values: _x20 0+60x20}
      - {series: 'fold_flush_failures{instance="new"}', values: _x20 0x20}
      - {series: 'fold_state{instance="new", state="hydrating"}', values: _x20 1x20}
    promql_expr_test:
      - expr: last_over_time(ALERTS{alertstate="firing"}[12m])
        eval_time: 30m
      - expr: count by (alertname) (ALERTS)
        eval_time: 32m
        exp_samples:
          - {labels: '{alertname="FoldBehind"}', value: 1}

  - name: a change of 30% of a table pages nobody
    interval: 1m
    input_series:
      - {series: 'fold_mass_change_timestamp_seconds{job="apply", table="Route"}', values: 0 55x20}
      - {series: 'fold_mass_delete_timestamp_seconds{job="apply", table="Route"}', values: 0 55x20}
      - {series: 'fold_changed_ratio{job="apply", table="Route", window="1m"}', values: 0 0.3 0x19}
      - {series: 'fold_changed_ratio{job="apply", table="Route", window="1h"}', values: 0 0.3x20}
      - {series: 'fold_mass_change_timestamp_seconds{job="fast", table="Route"}', values: 0 55x20}
      - {series: 'fold_mass_delete_timestamp_seconds{job="fast", table="Route"}', values: 0 55x20}
      - {series: 'fold_changed_ratio{job="fast", table="Route", window="1m"}', values: 0 0.5 0x19}
      - {series: 'fold_changed_ratio{job="fast", table="Route", window="1h"}', values: 0 0.5x20}
      - {series: 'fold_mass_change_timestamp_seconds{job="slow", table="Route"}', values: 0 55x20}
      - {series: 'fold_mass_delete_timestamp_seconds{job="slow", table="Route"}', values: 0 55x20}
      - {series: 'fold_changed_ratio{job="slow", table="Route", window="1m"}', values: 0 0.02 0x19}
      - {series: 'fold_changed_ratio{job="slow", table="Route", window="1h"}', values: 0 0.9x20}
      - {series: 'fold_mass_change_timestamp_seconds{job="no-journal", table="Route"}', values: 0x20}
      - {series: 'fold_mass_delete_timestamp_seconds{job="no-journal", table="Route"}', values: 0 55x20}
      - {series: 'fold_changed_ratio{job="no-journal", table="Route", window="1m"}', values: 0 0 0x19}
      - {series: 'fold_changed_ratio{job="no-journal", table="Route", window="1h"}', values: 0 0x20}
    promql_expr_test:
      - expr: count by (job, severity) (last_over_time(ALERTS[20m]))
        eval_time: 20m
        exp_samples:
          - {labels: '{job="apply", severity="warning"}', value: 2}
          - {labels: '{job="fast", severity="critical"}', value: 2}
          - {labels: '{job="slow", severity="critical"}', value: 2}
          - {labels: '{job="no-journal", severity="critical"}', value: 1}
