"""Incidents and healthy situations, with what each must show.

A problem is red: the service fails. A warning is amber: one tenant's trouble, dropped work, a trend, or a
stop that may still be long work. `staged.py` and `live.py` each have a function for each of `SITUATIONS`.
"""

from typing import NamedTuple

from tests.monitoring.situations import tasks

MINUTE, DAY = 60, 86_400
TASK, RARE = tasks.work.module_path, tasks.invoice.module_path
# Only workers of a later version have it.
NEW = f"{tasks.__name__}.newsletter"
OTHERS = ["globex", "hooli", "initech", "umbrella", "wonka"]


def customers(number):
    return [f"customer-{each}" for each in range(number)]


class Situation(NamedTuple):
    name: str
    problems: list[str]
    warnings: list[str]
    # The alerts that fire if it lasts, without the prefix of their names.
    alerts: list[str]
    # Words of the banner.
    words: list[str]


def red(name, problems, alerts, *words, warnings=""):
    return Situation(name, problems.split(), warnings.split(), alerts.split(), list(words))


def amber(name, warnings, alerts, *words):
    return red(name, "", alerts, *words, warnings=warnings)


def green(name):
    return red(name, "", "")


INCIDENTS = [
    # Nothing moves
    red("a_queue_has_no_worker", "queue_unserved", "QueueUnserved", '"llm"'),
    red("claims_are_blocked", "stalled", "TenantStalled", "tenantfair_doctor"),
    red("all_threads_hang", "stalled", "TenantStalled", "acme", TASK, "pause it"),
    amber("a_table_has_just_been_locked", "stalled", "WorkersBehind", "wait for a lock", "'migrate'"),
    red("a_table_is_locked_under_five_tenants", "stalled", "TenantStalled", "wait for a lock", "'migrate'"),
    red("a_table_is_locked_under_eight_tenants", "stalled", "TenantStalled", "wait for a lock", "'migrate'"),
    red("a_mail_server_hangs", "stalled", "TenantStalled", TASK, "pause their task", "standstill"),
    red(
        "a_vendor_only_answers_429",
        "stalled",
        "TenantStalled LongPause",
        '"llm" keeps being paused',
        TASK,
        warnings="queues_paused",
    ),
    red(
        "the_worker_is_killed_again_and_again",
        "no_worker stalled expired_leases",
        "NoWorker LeasesExpired",
        TASK,
    ),
    amber("each_new_worker_is_killed", "workers_dying", "WorkersDying", "keep dying"),
    amber("pauses_are_forgotten", "tasks_paused tenants_paused", "LongPause", "acme", TASK, "3 d"),
    amber("batches_stay_open", "old_batch", "BatchOld", "acme", "3 d"),
    # Runs fail
    amber("one_task_begins_to_break_for_everybody", "runs_failing", "TenantFailing", TASK),
    red(
        "one_task_breaks_for_everybody",
        "failures_rising runs_failing",
        "RunsFailing",
        f"{TASK}: OSError",
        TASK,
    ),
    red("a_rare_task_breaks_on_a_busy_site", "runs_failing", "RunsFailing", f"{RARE}: OSError"),
    amber("a_small_tenant_only_fails", "runs_failing", "TenantFailing", "acme", TASK),
    red("a_task_kills_its_process", "runs_poisoned", "RunsPoisoned", "acme", TASK),
    red("a_celery_task_fails_in_a_loop", "retry_loop", "RetryLoop", "shop.again: ValueError"),
    red("a_celery_task_is_not_registered", "task_not_runnable", "RunsAbandoned", "shop.gone"),
    red(
        "a_busy_task_cannot_be_imported", "task_not_runnable", "TaskUnrunnable RunsAbandoned", "cannot import"
    ),
    red("the_tenants_function_raises", "schedule_not_firing", "TicksFailing", "digest: ConnectionError"),
    amber("all_runs_of_a_task_expire", "runs_expired", "RunsExpired", "366", "acme", TASK),
    # Too much work
    amber(
        "twice_the_capacity_arrives_for_ten_minutes",
        "workers_behind",
        "WorkersBehind",
        "grows by",
        "Add workers",
    ),
    amber("a_vendor_becomes_30_times_slower", "workers_behind", "WorkersBehind", "times as long", TASK),
    amber("a_task_enqueues_itself_twice", "workers_behind", "WorkersBehind", "grows by", "acme"),
    amber(
        "a_shared_rate_is_far_too_low",
        "long_at_cap",
        "LongAtLimit",
        '"llm" has reached its shared rate limit',
    ),
    amber("a_quota_refuses_enqueues", "quota_full", "QuotaFull", "acme", "10 of 10"),
    amber("connections_are_exhausted", "connections_scarce", "ConnectionsScarce", "run out of connections"),
]
HEALTHY = [
    green("idle"),
    red("scaled_to_zero_with_nothing_due", "no_worker", "NoWorker", "No worker is running"),
    amber("a_rolling_deployment", "workers_retiring", "", "stopped or replaced"),
    green("a_deployment_kills_all_workers"),
    red("a_rolling_deployment_adds_a_busy_task", "task_not_runnable", "RunsAbandoned", "cannot import"),
    green("a_large_customer_is_removed"),
    # Some runs fail
    green("some_attempts_are_retried"),
    green("bad_input_fails_3_of_203"),
    amber("bad_input_fails_6_of_66", "runs_failing", "TenantFailing", "acme", TASK),
    green("one_webhook_of_201_retries"),
    green("celery_tasks_poll"),
    # Runs wait
    green("an_import_drains_at_its_cap"),
    green("an_import_drains_on_all_threads"),
    green("calls_wait_behind_a_shared_rate"),
    amber("a_vendor_throttles", "queues_paused", "LongPause", '"llm"'),
    green("three_hundred_tenants_send_short_reports"),
    green("one_tenant_has_30_long_exports"),
    amber("thirty_tenants_send_their_first_long_reports", "stalled", "WorkersBehind", "may be stalled", TASK),
    amber("a_web_request_is_blocked_beside_long_reports", "stalled", "WorkersBehind", "may be stalled", TASK),
    green("thirty_tenants_send_long_reports_as_every_night"),
    green("thirty_tenants_send_long_reports_with_progress"),
]
SITUATIONS = INCIDENTS + HEALTHY
# A service that processes documents and sends webhooks. These are only staged.
STAGED_ONLY = [
    green("uploads_wait_at_a_cap"),
    green("approvals_wait"),
    green("one_endpoint_is_down"),
    green("documents_snooze_and_complete"),
    green("a_run_is_cancelled_each_minute"),
    amber("one_customers_files_are_corrupt", "runs_failing", "TenantFailing", "acme", TASK),
    red("an_api_key_is_revoked", "failures_rising runs_failing", "RunsFailing", TASK),
    red("every_webhook_retries", "retry_loop", "RetryLoop", TASK),
    red("workers_lack_a_new_task", "task_not_runnable", "RunsAbandoned", "shop.new"),
    amber("most_login_codes_expire", "runs_expired", "RunsExpired", "15", "acme", TASK),
    amber("all_documents_snooze_endlessly", "runs_snoozing", "RunsSnoozing", "keep snoozing", TASK),
    red("the_database_is_read_only", "no_worker stalled", "NoWorker", "is read-only"),
    red("a_plan_change_is_left_open", "stalled", "TenantStalled", "acme", "application 'billing'"),
    amber("endpoints_are_slow", "long_at_cap", "LongAtLimit", "serial key", "acme"),
]
