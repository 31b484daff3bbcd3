# Alerts for Prometheus. All servers have the same series of herds, so `max without (instance)` leaves one of each.
groups:
  - name: runi-herds
    rules:
      - alert: RuniRunFailed
        expr: max without (instance) (runi_last_run_failed) == 1
        labels: { severity: warning }
        annotations:
          summary: "The last run of {{ $labels.scenario }} in {{ $labels.environment }} has failed."
          description: "`runi runs why {{ $labels.scenario }} --env {{ $labels.environment }}` explains it."
      # The link opens the dataset on the dashboard. `runi_url` is an external label in `prometheus.yml`.
      - alert: RuniDatasetUnhealthy
        expr: max without (instance) (runi_dataset_status{status=~"failed|missing|stale", root_cause=""})
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.dataset }} in {{ $labels.environment }} is {{ $labels.status }}, and no upstream dataset explains it."
          dashboard: "{{ $externalLabels.runi_url }}/dashboard/dataset-{{ $labels.dataset_id }}.html"
      - alert: RuniUpstreamUnhealthy
        expr: max without (instance) (runi_dataset_status{root_cause!=""})
        for: 15m
        labels: { severity: info }
        annotations:
          summary: "{{ $labels.dataset }} in {{ $labels.environment }} is affected by a problem in {{ $labels.root_cause }}."
          dashboard: "{{ $externalLabels.runi_url }}/dashboard/dataset-{{ $labels.dataset_id }}.html"
      # A backfill loads intervals out of order, so its gaps get time to close.
      - alert: RuniIntervalsMissing
        expr: max without (instance) (runi_dataset_missing_intervals) > 0
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.dataset }} in {{ $labels.environment }} lacks {{ $value }} of its intervals."
          dashboard: "{{ $externalLabels.runi_url }}/dashboard/dataset-{{ $labels.dataset_id }}.html"
      - alert: RuniUnusualRun
        expr: max without (instance) (runi_dataset_anomalies) > 0
        labels: { severity: warning }
        annotations:
          summary: "The last run of {{ $labels.dataset }} in {{ $labels.environment }} has an unusual row count or quarantine rate."
          dashboard: "{{ $externalLabels.runi_url }}/dashboard/dataset-{{ $labels.dataset_id }}.html"
      - alert: RuniScheduleLate
        expr: max without (instance) (runi_schedule_late_seconds) > 0
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.scenario }} in {{ $labels.environment }} is late for its schedule."
          description: "`runi runs ps --late` says by how much, and why."
      - alert: RuniDataIsOld
        expr: max without (instance) (runi_last_run_failed_checks{kind="freshness"}) > 0
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.scenario }} has read data that is older than its contract allows."
          description: "Ask the owner of the source whether it still gets new rows."
      - alert: RuniManyRowsQuarantined
        expr: max without (instance) (runi_last_run_quarantined_ratio) > 0.1
        labels: { severity: warning }
        annotations:
          summary: "The stage {{ $labels.stage }} of {{ $labels.scenario }} has quarantined more than 10% of its rows in the last run."
          description: "Each row in the quarantine has its reasons."
      - alert: RuniRunsWait
        expr: max without (instance) (runi_longest_wait_seconds) > 3600
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "A run of the herd {{ $labels.herd }} has waited for more than an hour."
          description: "`runi runs ps` says what it waits for."
      # Only without a cluster. A killed `runi run` cannot remove its gauges from `RUNI_METRICS_FILE`.
      - alert: RuniRunKilled
        expr: time() - runi_active_heartbeat_timestamp_seconds > 300
        labels: { severity: warning }
        annotations:
          summary: "A run of {{ $labels.scenario }} in {{ $labels.environment }} has stopped reporting, and was probably killed."
          description: "Its other gauges are out of date. The next `runi run` of this scenario removes them."
      - alert: RuniBudgetWarning
        expr: max without (instance) (runi_budget_used_ratio{limit="warn"}) >= 1
        labels: { severity: warning }
        annotations:
          summary: "The herd {{ $labels.herd }} has reached the warning of its budget."
          description: "`runi cluster cost --herd {{ $labels.herd }}` shows what was expensive."
      - alert: RuniBudgetUsedUp
        expr: max without (instance) (runi_budget_used_ratio{limit="stop"}) >= 1
        labels: { severity: critical }
        annotations:
          summary: "The herd {{ $labels.herd }} has used up its budget, so its runs do not start."
          description: "Raise `stop` in `[budget]` of its file, and use `runi apply`."
  - name: runi-gitops
    rules:
      # Without `state`, the alert keeps firing when one problem follows another.
      - alert: RuniGitOpsSyncFailed
        expr: max without (instance, state) (runi_gitops_state{state!~"applied|waiting"})
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "The branch {{ $labels.branch }} of {{ $labels.workspace }} is not applied to {{ $labels.environment }}."
          description: "`runi cluster gitops list` shows the reason."
      - alert: RuniGitOpsAwaitsApproval
        expr: max without (instance) (runi_gitops_state{state="waiting"})
        for: 1d
        labels: { severity: info }
        annotations:
          summary: "A commit of {{ $labels.workspace }} has awaited approval for {{ $labels.environment }} for a day."
          dashboard: "{{ $externalLabels.runi_url }}/dashboard/plans.html"
  - name: runi-cluster
    rules:
      - alert: RuniServerUnreachable
        expr: up{job="runi"} == 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "Prometheus cannot read {{ $labels.instance }}."
          description: "The server is down, or the token has expired."
      - alert: RuniNoLeader
        expr: sum without (instance) (runi_server_leads) == 0
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: "The cluster has no leader, so no run starts."
          description: "A majority of its servers must be reachable."
      - alert: RuniNodeMissing
        expr: max without (instance) (runi_agents{state="missing"}) > 0
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "A node of the cluster is not connected."
          description: "`runi cluster status` names it."
      - alert: RuniDiskFull
        expr: runi_server_disk_full == 1
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "The disk of {{ $labels.instance }} is full."
          description: "Free some space, and the server goes on by itself."
      - alert: RuniTelemetryDropped
        expr: increase(runi_telemetry_messages_total{outcome="dropped"}[15m]) > 0
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} cannot deliver {{ $labels.signal }}."
          description: "The output of `runi up` names the receiver and the reason."
