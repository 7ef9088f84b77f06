"""Each situation on real workers. Only days are aged instead of waited for."""

import signal
from datetime import timedelta

import pytest
from django.db.models import F

from tenantfair import policy, runs
from tenantfair.db import Database
from tenantfair.exceptions import BacklogFull
from tenantfair.models import AuditEntry, Batch, Run, WorkerStatus
from tests.contrib.celery import project
from tests.monitoring.situations import tasks
from tests.monitoring.situations.site import STALL, STANDSTILL
from tests.monitoring.situations.table import NEW, OTHERS, TASK, customers
from tests.support.db.rows import connect
from tests.support.monitoring.blockers import held_lock
from tests.support.monitoring.figures import add_runs, ago

# Longer than any test.
ENDLESS = 600
LLM = {"queue_name": "llm"}
# The seconds of a two-minute report.
REPORT = 2 * STALL


def complete(site, tenants, each, **kwargs):
    site.enqueue(tenants, each, **kwargs)
    site.watch_all_end()


def age_finished_runs(**age):
    columns = ("last_attempted_at", "finished_at")
    Run.objects.update(**{column: F(column) - timedelta(**age) for column in columns})


def lock(site, statement):
    """Hold a lock in another session for the rest of the test."""
    session = site.enter_context(connect(application_name="migrate"))
    site.enter_context(session.transaction(force_rollback=True))
    session.execute(statement)


def lock_a_table(site, tenants):
    site.start_worker()
    complete(site, tenants, 4, then="query")
    lock(site, "LOCK TABLE auth_group")
    site.enqueue(tenants, 20, then="query")


def kill(*workers):
    """Kill the workers, and let them have been silent for a minute."""
    for worker in workers:
        worker.end()
    WorkerStatus.objects.update(
        **{name: F(name) - timedelta(minutes=1) for name in ("started_at", "seen_at")}
    )


def give_back_new_runs(site):
    old = site.start_worker()
    add_runs(OTHERS, 12, task_path=NEW)
    site.watch_runs(60, claim_abandons__gt=0)
    return old


def drain_an_import(site):
    site.enqueue(["acme"], 5000, seconds=0.5)
    site.feed(1, ["acme"])
    site.watch_a_wait_of(3.2 * STANDSTILL)


# Incidents


def a_queue_has_no_worker(site):
    site.start_worker("--queue=default")
    site.enqueue(["acme"], options=LLM)


def claims_are_blocked(site):
    site.start_worker()
    lock(site, "SELECT FROM tenantfair_policy FOR NO KEY UPDATE")
    site.enqueue(OTHERS, 3)


def all_threads_hang(site):
    site.start_worker("--reserve=0")
    site.enqueue(["acme"], 20, seconds=ENDLESS)
    site.watch_runs(20, claim_token__isnull=False)
    site.enqueue(["acme", *OTHERS], 16)


def a_table_has_just_been_locked(site):
    lock_a_table(site, OTHERS)


def a_table_is_locked_under_five_tenants(site):
    lock_a_table(site, OTHERS)


def a_table_is_locked_under_eight_tenants(site):
    lock_a_table(site, customers(8))


def a_mail_server_hangs(site):
    site.start_worker()
    site.enqueue(OTHERS, 20, seconds=ENDLESS)


def a_vendor_only_answers_429(site):
    site.start_worker()
    complete(site, OTHERS, 1, options=LLM)
    site.feed(1, OTHERS, options=LLM, then="429")


def the_worker_is_killed_again_and_again(site):
    site.configure(LEASE_SECONDS=5)
    site.enqueue(OTHERS, seconds=ENDLESS)
    for starts in (1, 2):
        worker = site.start_worker()
        site.watch_runs(len(OTHERS), claim_attempts=starts)
        worker.end()


def each_new_worker_is_killed(site):
    for _ in range(3):
        kill(site.start_worker())
    site.start_worker()


def pauses_are_forgotten(site):
    site.start_worker()
    policy.pause("acme")
    policy.pause_task(TASK)
    site.enqueue(["acme"], 3, options={"run_after": ago(3 * 86_400)})
    AuditEntry.objects.update(at=F("at") - timedelta(days=3))


def batches_stay_open(site):
    site.start_worker()
    runs.enqueue_batch([runs.NewRun(task=tasks.work, tenant_id="acme", kwargs={"then": "wait"})])
    site.watch_runs(1, status="waiting")
    Batch.objects.update(enqueued_at=F("enqueued_at") - timedelta(days=3))


def one_task_begins_to_break_for_everybody(site):
    site.start_worker()
    complete(site, OTHERS, 1, failures=1)


def one_task_breaks_for_everybody(site):
    site.start_worker()
    complete(site, OTHERS, 4)
    complete(site, OTHERS, 2, failures=1)


def a_rare_task_breaks_on_a_busy_site(site):
    site.start_worker()
    complete(site, customers(8), 1, task=tasks.invoice)
    complete(site, OTHERS, 960)


def a_small_tenant_only_fails(site):
    site.start_worker()
    complete(site, OTHERS, 60)
    complete(site, ["acme"], 6, failures=1)


def a_task_kills_its_process(site):
    site.configure(MAX_ATTEMPTS=2)
    site.start_worker()
    complete(site, OTHERS, 31)
    site.enqueue(["acme"], then="crash")


def a_celery_task_fails_in_a_loop(site):
    site.start_worker()
    for _ in range(10):
        project.again.delay("word", max_retries=1000, countdown=2)


def a_celery_task_is_not_registered(site):
    site.start_worker()
    project.app.send_task("shop.gone")


def a_busy_task_cannot_be_imported(site):
    give_back_new_runs(site)


def the_tenants_function_raises(site):
    site.configure(PERIODIC=tasks.BROKEN_SCHEDULE)
    site.start_worker()


def all_runs_of_a_task_expire(site):
    policy.synchronize()
    policy.pause("acme")
    site.enqueue(["acme"], 366, options={"expires": "1s"})
    site.start_worker()
    site.watch_all_end()
    policy.resume("acme")


def twice_the_capacity_arrives_for_ten_minutes(site):
    site.start_worker("--reserve=0")
    site.feed(8, OTHERS, seconds=1)


def a_vendor_becomes_30_times_slower(site):
    site.start_worker()
    complete(site, OTHERS, 4, seconds=0.05)
    age_finished_runs(hours=1)
    site.feed(4, OTHERS, seconds=1.5)


def a_task_enqueues_itself_twice(site):
    site.start_worker()
    site.enqueue(["acme"], seconds=0.5, then="multiply")
    site.feed(0.5, OTHERS)


def a_shared_rate_is_far_too_low(site):
    site.configure(QUEUE_LIMITS={"llm": {"rate": "5/h"}})
    site.start_worker()
    site.feed(1, ["acme", *OTHERS], options=LLM)


def a_quota_refuses_enqueues(site):
    site.start_worker()
    policy.configure("acme", max_backlog=10)
    site.enqueue(["acme"], 10, seconds=ENDLESS)
    with pytest.raises(BacklogFull):
        site.enqueue(["acme"])


def connections_are_exhausted(site):
    site.start_worker()
    [limits] = Database("default").dicts("connection_limits", {"workers": []})
    for _ in range(limits["allowed"] * 82 // 100):
        site.enter_context(connect())
    complete(site, ["acme"], 3, then="query")


# Healthy


def idle(site):
    site.start_worker()


def scaled_to_zero_with_nothing_due(site):
    worker = site.start_worker()
    worker.signal(signal.SIGTERM)
    assert worker.exit_code() == 0


def a_rolling_deployment(site):
    old = site.start_worker(f"--drain-timeout={ENDLESS}")
    site.enqueue(["acme"], seconds=ENDLESS)
    site.watch_runs(1, claim_token__isnull=False)
    site.start_worker()
    old.signal(signal.SIGTERM)
    site.enqueue(OTHERS, 4)
    site.watch_runs(20, status="completed")


def a_deployment_kills_all_workers(site):
    kill(site.start_worker(), site.start_worker())
    site.start_worker()


def a_rolling_deployment_adds_a_busy_task(site):
    old = give_back_new_runs(site)
    old.signal(signal.SIGTERM)
    assert old.exit_code() == 0
    Run.objects.update(wake_at=ago(-ENDLESS))
    site.start_worker(SITUATION_IS_DEPLOYED="yes")
    add_runs(OTHERS, task_path=NEW)
    site.watch_runs(len(OTHERS), status="completed")


def a_large_customer_is_removed(site):
    site.start_worker()
    site.enqueue(["acme"], 1500, seconds=0.5)
    site.watch_runs(20, status="completed")
    assert runs.remove_tenant("acme", timeout=timedelta(minutes=1)).removed


def some_attempts_are_retried(site):
    site.start_worker()
    site.enqueue(OTHERS, 9, failures=1, options={"retry_limit": 3})
    complete(site, OTHERS, 32)


def bad_input_fails_3_of_203(site):
    site.start_worker()
    complete(site, OTHERS, 40)
    complete(site, ["acme"], 3, failures=1)


def bad_input_fails_6_of_66(site):
    site.start_worker()
    complete(site, ["acme", *OTHERS], 10)
    complete(site, ["acme"], 6, failures=1)


def one_webhook_of_201_retries(site):
    site.start_worker()
    complete(site, OTHERS, 40)
    site.enqueue(["acme"], failures=100, options={"retry_limit": 100})
    site.watch_runs(1, failures=8)


def celery_tasks_poll(site):
    site.start_worker()
    for _ in range(5):
        project.poll.delay()
    for _ in range(5):
        site.watch_runs(5, wake_at__gt=ago(-10))
        Run.objects.update(wake_at=ago(0))
    site.watch_runs(5, wake_at__gt=ago(-10))


def an_import_drains_at_its_cap(site):
    site.start_worker()
    policy.put_override("acme", 4)
    drain_an_import(site)


def an_import_drains_on_all_threads(site):
    site.start_worker()
    drain_an_import(site)


def calls_wait_behind_a_shared_rate(site):
    site.configure(QUEUE_LIMITS={"llm": {"rate": "4/s"}})
    site.start_worker()
    complete(site, OTHERS, 30, options=LLM)


def a_vendor_throttles(site):
    site.start_worker()
    site.feed(1, OTHERS, options=LLM, then="429 once")
    site.watch(lambda: Run.objects.filter(enqueued_at__lt=ago(1.5 * STANDSTILL)).exists(), "it lasts")


def three_hundred_tenants_send_short_reports(site):
    site.start_worker()
    complete(site, customers(300), 1, seconds=2)


def one_tenant_has_30_long_exports(site):
    site.start_worker()
    site.enqueue(["acme"], 30, seconds=ENDLESS)
    site.watch_a_wait_of(1.2 * STANDSTILL)


def thirty_tenants_send_their_first_long_reports(site):
    site.start_worker()
    site.enqueue(customers(30), seconds=0.9 * STANDSTILL)


def a_web_request_is_blocked_beside_long_reports(site):
    site.enter_context(held_lock("LOCK TABLE auth_group", "SELECT FROM auth_group"))
    thirty_tenants_send_their_first_long_reports(site)


def thirty_tenants_send_long_reports_as_every_night(site):
    site.start_worker()
    complete(site, customers(20), 1, seconds=REPORT)
    age_finished_runs(days=1)
    complete(site, customers(30), 1, seconds=REPORT)


def thirty_tenants_send_long_reports_with_progress(site):
    site.start_worker()
    complete(site, customers(30), 1, seconds=REPORT, progress=True)
