# Alert rules for Prometheus. Every worker and web process reports the same gauges, so the rules take their maximum.
# If one Prometheus watches several projects, add the label that tells them apart to each `by (...)`.
groups:
  - name: tenantfair
    rules:
      - alert: TenantfairMetricsMissing
        expr: absent(tenantfair_database_up)
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: No process serves the gauges of tenantfair.
          description: If only workers serve them, every worker is down.

      - alert: TenantfairDatabaseDown
        expr: max by (database) (tenantfair_database_up) == 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: No process can read the database {{ $labels.database }}.
          description: The log event gauges_failed has the reason.

      - alert: TenantfairNoWorker
        expr: max by (database) (tenantfair_live_workers) == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: No worker is alive on {{ $labels.database }}.
          description: Look at the exit codes and logs of the workers.

      - alert: TenantfairQueueUnserved
        expr: >-
          max by (database) (tenantfair_longest_wait_seconds{cause="no_worker"}) > 120
          and max by (database) (tenantfair_live_workers) > 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: Runs on {{ $labels.database }} wait in a queue that no worker serves.
          description: manage.py tenantfair_health names the queue.

      - alert: TenantfairTenantStalled
        expr: >-
          max by (database) (tenantfair_longest_stall_seconds) > 300
          and max by (database) (tenantfair_live_workers) > 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: A tenant on {{ $labels.database }} has not been served for {{ $value | humanizeDuration }}.
          description: No limit holds it back. Long tasks may hold every thread, or claims may be failing.

      - alert: TenantfairWorkersBehind
        expr: max by (database) (tenantfair_longest_wait_seconds{cause=~"workers_full|awaiting_turn"}) > 900
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: A run on {{ $labels.database }} has waited for a thread for {{ $value | humanizeDuration }}.
          description: Add workers, or cap the tenant that has the backlog.

      - alert: TenantfairLeasesExpired
        expr: max by (database) (tenantfair_expired_leases) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: Expired leases on {{ $labels.database }} are not being recovered.
          description: manage.py tenantfair_leases lists them.

      - alert: TenantfairRunsPoisoned
        expr: max by (database) (tenantfair_runs{state="poisoned"}) > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: Runs on {{ $labels.database }} are poisoned.
          description: Their task may kill its worker. Retry or cancel them in the admin.

      - alert: TenantfairTicksFailing
        expr: >-
          sum(increase(tenantfair_periodic_ticks_total{result="failed"}[1h])) > 10
          or sum(increase(tenantfair_periodic_runs_total{result="blocked"}[1h])) > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: Periodic tasks get no runs.
          description: The log events periodic_failed and periodic_blocked name them.

      - alert: TenantfairListenerDown
        expr: max by (database) (tenantfair_listeners{state="down"}) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: A worker on {{ $labels.database }} gets no notifications.
          description: It finds work by polling. Behind a transaction pooler, set LISTEN_DATABASE.

      - alert: TenantfairRunsFailing
        expr: >-
          sum(increase(tenantfair_task_outcomes_total{outcome="failed"}[10m])) >= 5
          and sum(increase(tenantfair_task_outcomes_total{outcome="failed"}[10m]))
          > 0.05 * sum(increase(tenantfair_task_outcomes_total{outcome=~"completed|failed"}[10m]))
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: More than 5 % of the runs fail for good.
          description: The admin's dashboard groups the failures by task and error.

      - alert: TenantfairRunsAbandoned
        expr: sum(increase(tenantfair_task_outcomes_total{outcome="abandoned"}[1h])) > 0
        for: 90m
        labels: {severity: warning}
        annotations:
          summary: Workers keep meeting tasks that they cannot import, or arguments that do not fit.
          description: The log event run_abandoned names the task.

      - alert: TenantfairClaimsRefused
        expr: sum by (result) (increase(tenantfair_claim_calls_total{result!="ok"}[5m])) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: Claims keep ending with {{ $labels.result }}.
          description: Run manage.py tenantfair_doctor.

      - alert: TenantfairLeasesLost
        expr: sum(increase(tenantfair_fences_lost_total[1h])) > 10
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: Workers lose runs that they are executing.
          description: Unless those runs were cancelled, LEASE_SECONDS is too short or hosts stall.

      - alert: TenantfairWakeupsLost
        expr: sum(increase(tenantfair_lost_wakeups_total[1h])) > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: A write has bypassed the triggers of tenantfair.
          description: Counts may be wrong. Run manage.py tenantfair_doctor.
