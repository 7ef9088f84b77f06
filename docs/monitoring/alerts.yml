# Alert rules for Prometheus. Every worker and web process reports the same gauges, so the rules take their maximum.
# tenantfair_problem and tenantfair_warning are what the dashboard's banner and tenantfair_health report.
# If one Prometheus watches several projects, add the label that tells them apart to each `by (...)` and `on (...)`.
# One reading can miss a trend or a sample, which must not end its alert. So once ALERTS says that such a rule fires, it
# uses max_over_time(). TenantfairWorkersBehind always does, because a slow backlog would otherwise keep restarting its wait.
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
        expr: max by (database) (tenantfair_problem{kind="no_worker"}) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: No worker is alive on {{ $labels.database }}.
          description: Unless manage.py tenantfair_health blames the database, look at the exit codes and logs of the workers.

      - alert: TenantfairQueueUnserved
        expr: max by (database) (tenantfair_problem{kind="queue_unserved"}) > 0
        for: 3m
        labels: {severity: critical}
        annotations:
          summary: Runs on {{ $labels.database }} wait in a queue that no worker serves.
          description: manage.py tenantfair_health names the queue.

      # A queue that keeps pausing itself looks healthy for a moment between two pauses.
      # The plain gauge is for scrapes that are more than a minute apart.
      - alert: TenantfairTenantStalled
        expr: >-
          max by (database) (max_over_time(tenantfair_problem{kind="stalled"}[1m]) or tenantfair_problem{kind="stalled"}) > 0
          unless max by (database) (tenantfair_problem{kind="no_worker"}) > 0
        for: 3m
        labels: {severity: critical}
        annotations:
          summary: Work on {{ $labels.database }} waits, and nothing moves.
          description: manage.py tenantfair_health --show-tenants names the lock, the standby, or the task and tenant that hold the threads.

      - alert: TenantfairQueueLate
        expr: >-
          max by (database, queue) (tenantfair_queue_late{level="problem"}) > 0
          or max by (database, queue) (max_over_time(tenantfair_queue_late{level="problem"}[2m])) > 0
          and on (database, queue) ALERTS{alertname="TenantfairQueueLate", alertstate="firing"}
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: The queue {{ $labels.queue }} on {{ $labels.database }} is late.
          description: Runs wait longer than QUEUE_MAX_WAIT. manage.py tenantfair_health names a lock or a task that causes it. If it names only the queue, add workers for that.

      - alert: TenantfairRunsFailing
        expr: max by (database) (tenantfair_problem{kind=~"runs_failing|failures_rising"}) > 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: Many runs on {{ $labels.database }}, or all runs of a task, fail permanently.
          description: The admin's dashboard groups the failures by task and error.

      - alert: TenantfairRetryLoop
        expr: >-
          max by (database) (tenantfair_problem{kind="retry_loop"}) > 0
          or max by (database) (max_over_time(tenantfair_problem{kind="retry_loop"}[2m])) > 0
          and on (database) ALERTS{alertname="TenantfairRetryLoop", alertstate="firing"}
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: Runs on {{ $labels.database }} fail again and again, and their task completes none.
          description: manage.py tenantfair_health names the task and its error.

      # In a rolling deployment the new workers complete runs of the task, so the gauge stays low.
      - alert: TenantfairTaskUnrunnable
        expr: >-
          max by (database) (tenantfair_unrunnable_runs) >= 50
          or max by (database) (max_over_time(tenantfair_unrunnable_runs[2m])) >= 50
          and on (database) ALERTS{alertname="TenantfairTaskUnrunnable", alertstate="firing"}
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: No worker on {{ $labels.database }} can run a busy task.
          description: manage.py tenantfair_health names the task and its error. Roll back, or deploy the fix.

      - alert: TenantfairWorkersBehind
        expr: max by (database) (max_over_time(tenantfair_warning{kind=~"workers_behind|stalled"}[3m])) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: The backlog on {{ $labels.database }} keeps growing, or does not drain.
          description: manage.py tenantfair_health --show-tenants names the lock, task or tenant that causes it. If it names only a queue, add workers for that.

      - alert: TenantfairTenantLate
        expr: >-
          max by (database, queue) (tenantfair_queue_late{level="warning"}) > 0
          or max by (database, queue) (max_over_time(tenantfair_queue_late{level="warning"}[2m])) > 0
          and on (database, queue) ALERTS{alertname="TenantfairTenantLate", alertstate="firing"}
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: One tenant is late in the queue {{ $labels.queue }} on {{ $labels.database }}.
          description: It may have flooded itself. manage.py tenantfair_health --show-tenants names it.

      - alert: TenantfairLongAtLimit
        expr: >-
          max by (database) (tenantfair_warning{kind="long_at_cap"}) > 0
          or max by (database) (max_over_time(tenantfair_warning{kind="long_at_cap"}[2m])) > 0
          and on (database) ALERTS{alertname="TenantfairLongAtLimit", alertstate="firing"}
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: A cap, a rate or a serial key on {{ $labels.database }} lets fewer runs start than arrive.
          description: The admin's dashboard names the limit.

      - alert: TenantfairLeasesExpired
        expr: max by (database) (tenantfair_problem{kind="expired_leases"}) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: Expired leases on {{ $labels.database }} are not being recovered.
          description: manage.py tenantfair_leases lists them.

      # The counter also shows crashes that hit a different worker each time. Its window is shorter
      # than `for`, so the crashes of one moment fire nothing.
      - alert: TenantfairWorkersDying
        expr: >-
          max(tenantfair_warning{kind="workers_dying"}) > 0
          or sum(increase(tenantfair_worker_events_total{event="crashed"}[4m])) >= 2
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: Workers keep being killed, or keep crashing.
          description: Check their logs and their memory limit. The admin lists the dead workers.

      - alert: TenantfairRunsPoisoned
        expr: max by (database) (tenantfair_problem{kind="runs_poisoned"}) > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: Runs on {{ $labels.database }} are poisoned.
          description: Their task may kill its worker. Retry or cancel them in the admin.

      - alert: TenantfairTicksFailing
        expr: max by (database) (tenantfair_problem{kind="schedule_not_firing"}) > 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: A periodic task on {{ $labels.database }} does not fire.
          description: manage.py tenantfair_health names it and its error.

      - alert: TenantfairPeriodicRunsFailing
        expr: max by (database) (tenantfair_problem{kind="schedule_failing"}) > 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: The runs of a periodic task on {{ $labels.database }} all fail.
          description: manage.py tenantfair_health names it and its error.

      - alert: TenantfairListenerDown
        expr: max by (database) (tenantfair_warning{kind="listener_down"}) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: A worker on {{ $labels.database }} gets no notifications.
          description: It finds work by polling. Behind a transaction pooler, set LISTEN_DATABASE.

      - alert: TenantfairConnectionsScarce
        expr: >-
          max by (database) (tenantfair_warning{kind="connections_scarce"}) > 0
          or max by (database) (max_over_time(tenantfair_warning{kind="connections_scarce"}[2m])) > 0
          and on (database) ALERTS{alertname="TenantfairConnectionsScarce", alertstate="firing"}
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: The server of {{ $labels.database }} may run out of connections.
          description: manage.py tenantfair_health names the limit. Raise it, run fewer threads or use a pooler.

      - alert: TenantfairOldSnapshot
        expr: >-
          max by (database) (tenantfair_warning{kind="old_snapshot"}) > 0
          or max by (database) (max_over_time(tenantfair_warning{kind="old_snapshot"}[2m])) > 0
          and on (database) ALERTS{alertname="TenantfairOldSnapshot", alertstate="firing"}
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: A long transaction slows the claims of busy tenants on {{ $labels.database }}.
          description: manage.py tenantfair_health names the session, standby or slot that holds vacuum back.

      - alert: TenantfairRunsAbandoned
        expr: >-
          max by (database) (tenantfair_problem{kind="task_not_runnable"}) > 0
          or max by (database) (max_over_time(tenantfair_problem{kind="task_not_runnable"}[2m])) > 0
          and on (database) ALERTS{alertname="TenantfairRunsAbandoned", alertstate="firing"}
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: Workers on {{ $labels.database }} cannot import a task, or its arguments do not fit.
          description: manage.py tenantfair_health names the task.

      - alert: TenantfairTenantFailing
        expr: >-
          max by (database) (tenantfair_warning{kind=~"runs_failing|retry_loop|schedule_not_firing|schedule_failing"}) > 0
          or max by (database) (max_over_time(tenantfair_warning{kind=~"runs_failing|retry_loop|schedule_not_firing|schedule_failing"}[2m])) > 0
          and on (database) ALERTS{alertname="TenantfairTenantFailing", alertstate="firing"}
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: One tenant or a few runs on {{ $labels.database }} keep failing.
          description: manage.py tenantfair_health --show-tenants names the tenant, the task and its error.

      - alert: TenantfairRunsSnoozing
        expr: >-
          max by (database) (tenantfair_warning{kind="runs_snoozing"}) > 0
          or max by (database) (max_over_time(tenantfair_warning{kind="runs_snoozing"}[2m])) > 0
          and on (database) ALERTS{alertname="TenantfairRunsSnoozing", alertstate="firing"}
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: Runs on {{ $labels.database }} keep snoozing, and their task completes none.
          description: manage.py tenantfair_health names the task.

      - alert: TenantfairRunsExpired
        expr: max by (database) (tenantfair_warning{kind="runs_expired"}) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: Runs on {{ $labels.database }} were cancelled because they did not start in time.
          description: manage.py tenantfair_health names the task.

      - alert: TenantfairQuotaFull
        expr: >-
          max by (database) (tenantfair_warning{kind="quota_full"}) > 0
          or max by (database) (max_over_time(tenantfair_warning{kind="quota_full"}[2m])) > 0
          and on (database) ALERTS{alertname="TenantfairQuotaFull", alertstate="firing"}
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: A tenant's backlog quota on {{ $labels.database }} is full, or nearly so.
          description: manage.py tenantfair_health --show-tenants names the tenant.

      - alert: TenantfairBatchOld
        expr: max by (database) (tenantfair_warning{kind="old_batch"}) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: A batch on {{ $labels.database }} has been open for over a day.
          description: manage.py tenantfair_health names it, and manage.py tenantfair_explain says what it waits for.

      - alert: TenantfairLongPause
        expr: max by (database) (tenantfair_warning{kind=~"domain_paused|queues_paused|tasks_paused|tenants_paused"}) > 0
        for: 1d
        labels: {severity: warning}
        annotations:
          summary: Work on {{ $labels.database }} has been paused for a day.
          description: manage.py tenantfair_health names the pause and its author.

      - alert: TenantfairClaimsRefused
        expr: sum by (result) (increase(tenantfair_claim_calls_total{result!="ok"}[5m])) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: Claims keep ending with {{ $labels.result }}.
          description: With lock_contention, the claims are saturated or a session holds the policy. Otherwise run manage.py tenantfair_doctor.

      - alert: TenantfairLeasesLost
        expr: sum(increase(tenantfair_fences_lost_total[1h])) > 10
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: Workers lose runs that they are executing.
          description: Unless those runs were cancelled, LEASE_SECONDS is too short or hosts stall.

      - alert: TenantfairHooksFailing
        expr: sum(increase(tenantfair_worker_events_total{event="hook_error"}[15m])) >= 5
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: Signal receivers or hooks keep raising errors.
          description: The workers' logs have the tracebacks.

      - alert: TenantfairWakeupsLost
        expr: sum(increase(tenantfair_lost_wakeups_total[1h])) > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: A write has bypassed the triggers of tenantfair.
          description: Counts may be wrong. Run manage.py tenantfair_doctor.
