# `promtool test rules alerts.test.yml`: nothing fires while all is well, and then each alert fires once, although two servers report it.
rule_files:
  - alerts.yml

tests:
  - interval: 1m
    input_series:
      - { series: 'runi_last_run_failed{instance="a", scenario="s"}', values: 0x20 1x20 }
      - { series: 'runi_last_run_failed{instance="b", scenario="s"}', values: 0x20 1x20 }
      - { series: 'runi_last_run_failed_checks{instance="a", kind="freshness"}', values: 0x20 1x20 }
      - { series: 'runi_last_run_failed_checks{instance="a", kind="assert"}', values: 1x41 }
      - { series: 'runi_last_run_quarantined_ratio{instance="a", stage="good"}', values: 0.05x41 }
      # The first run of a stage counts too.
      - { series: 'runi_last_run_quarantined_ratio{instance="a", stage="new"}', values: _x21 0.5x20 }
      - { series: 'runi_schedule_late_seconds{instance="a", scenario="s"}', values: 0x20 60+60x20 }
      - { series: 'runi_longest_wait_seconds{instance="a", herd="h"}', values: 2400+60x41 }
      # One run continues, one ends, and one is killed.
      - { series: 'runi_active_heartbeat_timestamp_seconds{instance="a", scenario="r"}', values: 0+60x41 }
      - { series: 'runi_active_heartbeat_timestamp_seconds{instance="a", scenario="s"}', values: 0+60x10 stale }
      - { series: 'runi_active_heartbeat_timestamp_seconds{instance="a", scenario="t"}', values: 0+60x20 1200x20 }
      - { series: 'runi_budget_used_ratio{instance="a", herd="h", limit="warn"}', values: 0.99x20 1.3x20 }
      - { series: 'runi_budget_used_ratio{instance="b", herd="h", limit="warn"}', values: 0.99x20 1.3x20 }
      - { series: 'runi_budget_used_ratio{instance="a", herd="h", limit="stop"}', values: 0.8x20 1x20 }
      - { series: 'runi_dataset_status{instance="a", dataset="d", status="good"}', values: 1x41 }
      - { series: 'runi_dataset_status{instance="a", dataset="e", status="missing"}', values: _x21 1x20 }
      - { series: 'runi_dataset_status{instance="b", dataset="e", status="missing"}', values: _x21 1x20 }
      - { series: 'runi_dataset_status{instance="a", dataset="f", status="failed", root_cause="e"}', values: _x21 1x20 }
      # The gaps of a backfill close in time.
      - { series: 'runi_dataset_missing_intervals{instance="a", dataset="d"}', values: 0x10 3x10 0x19 }
      - { series: 'runi_dataset_missing_intervals{instance="a", dataset="e"}', values: 0x20 1x20 }
      - { series: 'runi_dataset_anomalies{instance="a", dataset="d"}', values: 0x20 1x20 }
      - { series: 'runi_gitops_state{instance="a", branch="main", state="applied"}', values: 1x20 stale }
      - { series: 'runi_gitops_state{instance="a", branch="main", state="failed"}', values: _x21 1x12 stale }
      - { series: 'runi_gitops_state{instance="a", branch="main", state="unreachable"}', values: _x34 1x7 }
      - { series: 'up{job="runi", instance="c"}', values: 1x20 0x20 }
      # An election is no reason for an alert.
      - { series: 'runi_server_leads{instance="a"}', values: 1x18 0x22 }
      - { series: 'runi_server_leads{instance="b"}', values: 0x20 1 0x19 }
      - { series: 'runi_agents{instance="a", state="missing"}', values: 0x20 1x20 }
      - { series: 'runi_server_disk_full{instance="a"}', values: 0x20 1x20 }
      - { series: 'runi_telemetry_messages_total{instance="a", outcome="sent"}', values: 0+1x41 }
      - { series: 'runi_telemetry_messages_total{instance="a", outcome="dropped"}', values: 0x20 1+1x20 }
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 20m
        exp_samples: []
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 40m
        exp_samples:
          - { labels: '{alertname="RuniRunFailed"}', value: 1 }
          - { labels: '{alertname="RuniDatasetUnhealthy"}', value: 1 }
          - { labels: '{alertname="RuniUpstreamUnhealthy"}', value: 1 }
          - { labels: '{alertname="RuniIntervalsMissing"}', value: 1 }
          - { labels: '{alertname="RuniUnusualRun"}', value: 1 }
          - { labels: '{alertname="RuniGitOpsSyncFailed"}', value: 1 }
          - { labels: '{alertname="RuniScheduleLate"}', value: 1 }
          - { labels: '{alertname="RuniDataIsOld"}', value: 1 }
          - { labels: '{alertname="RuniManyRowsQuarantined"}', value: 1 }
          - { labels: '{alertname="RuniRunsWait"}', value: 1 }
          - { labels: '{alertname="RuniRunKilled"}', value: 1 }
          - { labels: '{alertname="RuniBudgetWarning"}', value: 1 }
          - { labels: '{alertname="RuniBudgetUsedUp"}', value: 1 }
          - { labels: '{alertname="RuniServerUnreachable"}', value: 1 }
          - { labels: '{alertname="RuniNoLeader"}', value: 1 }
          - { labels: '{alertname="RuniNodeMissing"}', value: 1 }
          - { labels: '{alertname="RuniDiskFull"}', value: 1 }
          - { labels: '{alertname="RuniTelemetryDropped"}', value: 1 }

  - interval: 1m
    external_labels: { runi_url: "https://runi.example.com" }
    input_series:
      - { series: 'runi_gitops_state{instance="a", workspace="shop", environment="prod", state="waiting"}', values: 1x1500 }
    alert_rule_test:
      - { alertname: RuniGitOpsAwaitsApproval, eval_time: 23h, exp_alerts: [] }
      - alertname: RuniGitOpsAwaitsApproval
        eval_time: 1441m
        exp_alerts:
          - exp_labels: { severity: info, workspace: shop, environment: prod, state: waiting }
            exp_annotations:
              summary: "A commit of shop has awaited approval for prod for a day."
              dashboard: "https://runi.example.com/dashboard/plans.html"
