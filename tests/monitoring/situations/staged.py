"""Each situation as rows that are aged instead of waited for, beside the row of a worker with ten threads."""

from collections import Counter

import pytest
from django.conf import settings

from tenantfair import policy, runs
from tenantfair.db import Database
from tenantfair.exceptions import BacklogFull
from tenantfair.models import AuditEntry, Batch, Progress, Run, WorkerStatus
from tenantfair.monitoring import activity
from tenantfair.periodic import fire_due
from tenantfair.runs.upkeep.expiring import expire_in_batches
from tenantfair.testing import drain
from tests.contrib.celery import project
from tests.monitoring.situations.table import DAY, MINUTE, NEW, OTHERS, RARE, TASK, customers
from tests.monitoring.situations.tasks import BROKEN_SCHEDULE
from tests.support import tasks
from tests.support.factories import claim, worker_status
from tests.support.monitoring.blockers import held_lock, open_plan_change, read_only
from tests.support.monitoring.figures import add_runs, ago, were_due

ERRORS = [{"exception_class_path": "builtins.OSError", "traceback": ""}]


def complete(tenants, each):
    add_runs(tenants, each, "completed", task_path=TASK, finished_at=ago(10))
    activity.record(activity.Tally(completed=len(tenants) * each))


def fail(each, tenants=("acme",), task=TASK):
    add_runs(tenants, each, "failed", task_path=task, finished_at=ago(5), errors=ERRORS)
    activity.record(activity.Tally(failures=Counter({(task, "builtins.OSError"): len(tenants) * each})))


def took(seconds, until):
    """Let 20 runs of the task have taken so long, and have completed `until` seconds ago."""
    times = {"last_attempted_at": ago(until + seconds), "finished_at": ago(until)}
    add_runs(OTHERS, 4, "completed", task_path=TASK, **times)


def pile_up(tenants, each, **columns):
    """Let runs have arrived for five minutes, while the backlog has grown for ten."""
    for minutes in range(5):
        add_runs(tenants, each, wake_at=ago(minutes * MINUTE), **columns)
    were_due(range(0, 300, 30))


def hang(tenants, seconds):
    took(0.05, until=seconds + 1)
    hold_threads(tenants, 10 // len(tenants), seconds)
    WorkerStatus.objects.update(busy=10)
    add_runs(tenants, 20, task_path=TASK, wake_at=ago(seconds))


def lock_a_table(tenants, seconds):
    hang(tenants, seconds)
    return held_lock("LOCK TABLE auth_group", *["SELECT FROM auth_group"] * 10)


def give_back_new_runs():
    errors = [{"exception_class_path": "builtins.ImportError", "traceback": ""}]
    add_runs(OTHERS, 12, "scheduled", task_path=NEW, claim_abandons=1, errors=errors, enqueued_at=ago(MINUTE))


def refuse_calls(seconds):
    """Let the runs of the queue llm have met only 429 for so long, the last time just now."""
    add_runs("acme", 1, "completed", task_path=TASK, queue_name="llm", finished_at=ago(seconds))
    policy.pause_queue("llm", until="30s")
    times = {"started_at": ago(11 * MINUTE), "last_attempted_at": ago(1), "wake_at": ago(-30)}
    add_runs(OTHERS, 2, task_path=TASK, queue_name="llm", **times)


def hold_threads(tenants, each, seconds):
    add_runs(tenants, each, "claimed", task_path=TASK, claimed_at=ago(-DAY), last_attempted_at=ago(seconds))
    WorkerStatus.objects.update(busy=len(tenants) * each)


def drain_an_import(threads):
    Run.objects.bulk_create(
        Run(tenant_id="acme", task_path=TASK, wake_at=ago(40 * MINUTE)) for _ in range(5000)
    )
    # The tenant's everyday work goes on arriving.
    add_runs("acme")
    were_due(range(6200, 5000, -30))
    complete(["acme"], 30)
    hold_threads(["acme"], threads, 0)


# Incidents


def a_celery_task_fails_in_a_loop():
    errors = [{"exception_class_path": "builtins.ValueError", "traceback": ""}]
    add_runs(OTHERS, 2, "scheduled", task_path="celery:shop.again", failures=6, errors=errors)


def a_celery_task_is_not_registered():
    project.app.send_task("shop.gone")
    drain()


def a_busy_task_cannot_be_imported():
    add_runs(OTHERS, 1, "completed", task_path=NEW, finished_at=ago(2 * MINUTE))
    give_back_new_runs()


def a_mail_server_hangs():
    hang(OTHERS, 6 * MINUTE)


def each_new_worker_is_killed():
    for minutes in (1, 2, 3):
        worker_status(started_at=ago(minutes * MINUTE + 45), seen_at=ago(minutes * MINUTE))


def a_task_kills_its_process():
    add_runs("acme", 1, "poisoned", task_path=TASK, poisoned_at=ago(5))
    complete(OTHERS, 31)


def claims_are_blocked():
    add_runs(OTHERS, 3, wake_at=ago(3 * MINUTE))


def pauses_are_forgotten():
    policy.pause("acme")
    policy.pause_task(TASK)
    add_runs("acme", 3, wake_at=ago(3 * DAY))
    AuditEntry.objects.update(at=ago(3 * DAY))


def all_threads_hang():
    hold_threads(["acme"], 10, 26 * MINUTE)
    add_runs(["acme", *OTHERS], 16, wake_at=ago(25 * MINUTE))


def twice_the_capacity_arrives_for_ten_minutes():
    hold_threads(OTHERS, 2, 0)
    complete(OTHERS, 6)
    pile_up(OTHERS, 12)


def all_runs_of_a_task_expire():
    add_runs("acme", 366, task_path=TASK, expires_at=ago(1))
    assert sum(expire_in_batches(Database("default"))) == 366


def a_quota_refuses_enqueues():
    policy.configure("acme", max_backlog=10)
    hold_threads(["acme"], 10, 0)
    with pytest.raises(BacklogFull):
        runs.enqueue(tasks.echo, tenant_id="acme")


def batches_stay_open():
    for _ in range(2):
        runs.enqueue_batch([runs.NewRun(task=tasks.echo, tenant_id="acme")])
    Run.objects.update(status="waiting", wake_at=None)
    Batch.objects.update(enqueued_at=ago(3 * DAY))


def a_small_tenant_only_fails():
    complete(OTHERS, 60)
    fail(6)


def a_queue_has_no_worker():
    WorkerStatus.objects.update(queues=["default"])
    add_runs("acme", queue_name="llm", wake_at=ago(70))


def one_task_breaks_for_everybody():
    add_runs(OTHERS, 4, "completed", finished_at=ago(10))
    fail(2, OTHERS)


def one_task_begins_to_break_for_everybody():
    fail(1, OTHERS)


def a_rare_task_breaks_on_a_busy_site():
    fail(1, customers(8), RARE)
    completed = {"task_path": TASK, "status": "completed", "finished_at": ago(1)}
    Run.objects.bulk_create(Run(tenant_id="globex", **completed) for _ in range(4800))
    activity.record(activity.Tally(completed=4800))


def a_vendor_becomes_30_times_slower():
    took(0.5, until=60 * MINUTE)
    took(15, until=1)
    hold_threads(OTHERS, 2, 7)
    pile_up(OTHERS, 12)


def the_tenants_function_raises():
    settings.TENANTFAIR = settings.TENANTFAIR | {"PERIODIC": BROKEN_SCHEDULE}  # the fixture restores it
    fire_due(using="default", now=ago(5))
    fire_due(using="default")


def a_table_is_locked_under_eight_tenants():
    return lock_a_table(customers(8), 6 * MINUTE)


def a_table_is_locked_under_five_tenants():
    return lock_a_table(OTHERS, 6 * MINUTE)


def a_table_has_just_been_locked():
    return lock_a_table(OTHERS, 70)


def the_worker_is_killed_again_and_again():
    add_runs(OTHERS, 1, "claimed", task_path=TASK, claim_attempts=2, claimed_at=ago(4 * MINUTE))
    WorkerStatus.objects.update(seen_at=ago(4 * MINUTE))


def connections_are_exhausted():
    [limits] = Database("default").dicts("connection_limits", {"workers": []})
    WorkerStatus.objects.update(threads=limits["allowed"])


def a_shared_rate_is_far_too_low():
    policy.limit_queue("llm", rate="5/h", burst=1)
    pile_up(["acme", *OTHERS], 10, queue_name="llm")
    claim()


def a_vendor_only_answers_429():
    refuse_calls(11 * MINUTE)


def a_task_enqueues_itself_twice():
    hold_threads(["acme"], 10, 0)
    complete(["acme", *OTHERS], 6)
    pile_up(["acme"], 60)


# Healthy


def idle():
    pass


def bad_input_fails_3_of_203():
    complete(OTHERS, 40)
    fail(3)


def an_import_drains_at_its_cap():
    policy.put_override("acme", 4)
    drain_an_import(4)


def an_import_drains_on_all_threads():
    drain_an_import(10)


def bad_input_fails_6_of_66():
    complete(["acme", *OTHERS], 10)
    fail(6)


def one_webhook_of_201_retries():
    complete(OTHERS, 40)
    add_runs("acme", 1, "scheduled", task_path=TASK, failures=8, errors=ERRORS)


def celery_tasks_poll():
    for _ in range(5):
        project.poll.delay()
    for _ in range(5):
        Run.objects.update(wake_at=ago(1))
        assert len(drain()) == 5


def one_tenant_has_30_long_exports():
    hold_threads(["acme"], 10, 170)
    add_runs("acme", 20, wake_at=ago(170))


def a_rolling_deployment():
    hold_threads(["acme"], 1, 20)
    WorkerStatus.objects.update(is_draining=True)
    worker_status(threads=10, seen_at=ago(-DAY))


def calls_wait_behind_a_shared_rate():
    policy.limit_queue("llm", rate="20/m", burst=1)
    add_runs(OTHERS, 30, queue_name="llm", wake_at=ago(6 * MINUTE))
    claim()


def three_hundred_tenants_send_short_reports():
    took(5, until=1)
    hold_threads(customers(10), 1, 1)
    add_runs(customers(300)[10:], wake_at=ago(2 * MINUTE))


def scaled_to_zero_with_nothing_due():
    WorkerStatus.objects.all().delete()


def some_attempts_are_retried():
    add_runs(OTHERS, 40, "completed", task_path=TASK, finished_at=ago(10), failures=1, errors=ERRORS)
    add_runs(OTHERS, 2, "scheduled", task_path=TASK, failures=1, errors=ERRORS)
    activity.record(activity.Tally(starts=255, completed=200, retried=45))


def a_deployment_kills_all_workers():
    for number in range(40):
        worker_status(started_at=ago(DAY), seen_at=ago(MINUTE + 10 * number))


def a_rolling_deployment_adds_a_busy_task():
    give_back_new_runs()
    add_runs(OTHERS, 1, "completed", task_path=NEW, finished_at=ago(5))


def a_web_request_is_blocked_beside_long_reports():
    thirty_tenants_send_their_first_long_reports()
    return held_lock("LOCK TABLE auth_group", "SELECT FROM auth_group")


def a_large_customer_is_removed():
    Run.objects.bulk_create(Run(tenant_id="acme", task_path=TASK, wake_at=ago(60)) for _ in range(1500))
    assert runs.remove_tenant("acme").removed


def thirty_tenants_send_their_first_long_reports():
    hold_threads(customers(10), 1, 110)
    add_runs(customers(30)[10:], wake_at=ago(110))


def thirty_tenants_send_long_reports_as_every_night():
    took(120, until=DAY)
    thirty_tenants_send_their_first_long_reports()


def thirty_tenants_send_long_reports_with_progress():
    thirty_tenants_send_their_first_long_reports()
    run = Run.objects.exclude(claim_token=None).first()
    Progress.objects.create(claim_token=run.claim_token, run_id=run.run_id, done=1, reported_at=ago(1))


def a_vendor_throttles():
    refuse_calls(20)


# A service that processes documents and sends webhooks. A function may return a context that holds the state.


def uploads_wait_at_a_cap():
    policy.put_override("acme", 2)
    complete(["acme"], 5)
    hold_threads(["acme"], 2, 5)
    add_runs("acme", 300, wake_at=ago(10 * MINUTE))


def approvals_wait():
    end, times = ago(-DAY), {"started_at": ago(10 * MINUTE), "last_attempted_at": ago(MINUTE)}
    add_runs(OTHERS, 20, "waiting", **times)
    add_runs(OTHERS, 20, wake_at=end, wait_until=end, **times)


def send_webhooks(tenants, each, seconds):
    runs.enqueue_many(
        [runs.NewRun(task=tasks.echo, tenant_id=name, serial_key="hook") for name in tenants * each]
    )
    Run.objects.filter(finished_at=None).update(task_path=TASK, enqueued_at=ago(seconds))


def refuse_webhooks(tenants):
    send_webhooks(tenants, 5, 3 * MINUTE)
    first = Run.objects.filter(status="running")
    first.update(failures=5, errors=ERRORS, started_at=ago(3 * MINUTE), wake_at=ago(-DAY))


def one_endpoint_is_down():
    refuse_webhooks(["acme"])
    complete(OTHERS, 4)


def every_webhook_retries():
    add_runs(OTHERS, 40, "completed", task_path=TASK, finished_at=ago(4 * MINUTE))
    refuse_webhooks(["acme", *OTHERS])


def endpoints_are_slow():
    send_webhooks(["acme"], 297, 16 * MINUTE)
    complete(["acme"], 5)
    claim()


def all_documents_snooze_endlessly():
    took(5, until=11 * MINUTE)
    add_runs(OTHERS, 4, "scheduled", task_path=TASK, started_at=ago(10 * MINUTE), last_attempted_at=ago(1))


def documents_snooze_and_complete():
    all_documents_snooze_endlessly()
    complete(OTHERS, 1)


def a_run_is_cancelled_each_minute():
    complete(OTHERS, 2)
    for minutes in range(10):
        add_runs("acme", 1, "cancelled", task_path=TASK, finished_at=ago(minutes * MINUTE))


def one_customers_files_are_corrupt():
    complete(OTHERS, 4)
    fail(30)


def an_api_key_is_revoked():
    took(5, until=2 * MINUTE)
    fail(4, OTHERS)


def workers_lack_a_new_task():
    add_runs(OTHERS, task_path="shop.new")
    drain()


def most_login_codes_expire():
    complete(["acme"], 9)
    add_runs("acme", 15, task_path=TASK, expires_at=ago(1))
    assert sum(expire_in_batches(Database("default"))) == 15


def the_database_is_read_only():
    WorkerStatus.objects.update(seen_at=ago(2 * MINUTE))
    add_runs(OTHERS, wake_at=ago(2 * MINUTE))
    return read_only()


def a_plan_change_is_left_open():
    add_runs("acme", wake_at=ago(2 * MINUTE))
    return open_plan_change("acme")
